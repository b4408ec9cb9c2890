/* Uploads blobs and manifests through the registry API; see sys_upload.h. */
#include "agent/cli/push/sys_upload.h"

#include <errno.h>

enum {
    TARGET_MAX = 4096,
    SMALL_BYTES = 512 * 1024, /* takes about as long to send as a question to a distant node */
};

static int read_presence(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                         struct err *e)
{
    bool *ret_there = *(bool *const *)item;
    AUTO_BUF struct buf answer = BUF_INIT(64 * 1024);
    int status = 0;
    int rc = cli_http_call(ctx->http, req, &answer, &status, e);
    /* A response to HEAD has no error text. So a 403 is ignored here, and the upload reports the
     * reason. */
    if (rc == 0 && status != 200 && status != 404 && status != 403) {
        return cli_problem(status, buf_str(&answer), NULL, e);
    }
    *ret_there = status == 200;
    return rc;
}

void cli_upload_ask(struct cli_upload *u, struct cli_window *w, const struct digest *d,
                    bool *ret_there)
{
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);

    (void)buf_addf(&target, "/v2/%s/blobs/%s", u->ref.repository, DIGEST_TEXT(d));
    const struct cli_request req = { .method = "HEAD", .target = buf_cstr(&target) };
    u->blobs++;
    (void)cli_window_add(w, &req, read_presence, &ret_there, sizeof ret_there);
}

int cli_upload_has(struct cli_upload *u, const struct digest *d, bool *ret_there, struct err *e)
{
    struct cli_window w;

    cli_window_init(&w, u->ctx);
    cli_upload_ask(u, &w, d, ret_there);
    return cli_window_finish(&w, e);
}

/* Asks the registry to start the upload of blob d. Sets *ret_mounted if the node already had it in
 * another repository and has linked it into this one; otherwise location receives the URL path to
 * send it to. */
static int open_upload(struct cli_upload *u, const struct digest *d, struct buf *location,
                       bool *ret_mounted, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    AUTO_BUF struct buf answer = BUF_INIT(64 * 1024);
    char text[DIGEST_TEXT_CAP];
    int status = 0;
    (void)buf_addf(&target, "/v2/%s/blobs/uploads/?mount=%s", u->ref.repository,
                   digest_format(d, text));
    const struct cli_request req = { .method = "POST", .target = buf_cstr(&target) };
    int rc = cli_http_call(u->ctx->http, &req, &answer, &status, e);
    if (rc != 0) {
        return rc;
    }
    if (status != 201 && status != 202) {
        return cli_problem(status, buf_str(&answer), NULL, e);
    }
    *ret_mounted = status == 201;
    struct str where = cli_http_location(u->ctx->http);
    /* The Location header is an absolute URL or a path. Only the path is used. */
    if (str_starts(where, "http://")) {
        struct str rest = str_slice(where, 7, where.n);
        ptrdiff_t slash = str_find(rest, '/');
        where = slash >= 0 ? str_slice(rest, (size_t)slash, rest.n) : STR("/");
    }
    if (status == 202 && !str_starts(where, "/")) {
        return err_say(e, -EPROTO, "the node's response has no upload location");
    }
    (void)buf_addf(location, "%.*s%cdigest=%s", STR_ARG(where),
                   str_find(where, '?') >= 0 ? '&' : '?', text);
    return buf_error(location) == 0 ? 0 : err_say(e, -E2BIG, "the node's answer is too long");
}

struct sending {
    struct cli_upload *upload;
    cli_source_fn *source;
    void *source_arg;
    uint64_t done, total;
};

static ssize_t with_progress(void *arg, void *data, size_t n, struct err *e)
{
    struct sending *s = arg;
    struct cli_upload *u = s->upload;
    const ssize_t got = s->source(s->source_arg, data, n, e);
    s->done += got > 0 ? (uint64_t)got : 0;
    if (cli_progress_due(&u->progress)) {
        AUTO_BUF struct buf b = BUF_INIT(512);
        (void)buf_adds(&b, "pushing ");
        cli_progress_bar(&b, s->done, s->total);
        (void)buf_addf(&b, " %s of %s, blob %u", CLI_BYTES((double)s->done),
                       CLI_BYTES((double)s->total), u->blobs);
        cli_progress_show(&u->progress, buf_cstr(&b));
    }
    return got;
}

int cli_upload_blob(struct cli_upload *u, const struct digest *d, uint64_t size,
                    cli_source_fn *source, void *source_arg, struct err *e)
{
    AUTO_BUF struct buf location = BUF_INIT(TARGET_MAX);
    AUTO_BUF struct buf answer = BUF_INIT(64 * 1024);
    struct sending s = { .upload = u, .source = source, .source_arg = source_arg, .total = size };
    bool mounted = false;
    int status = 0;
    const bool is_at_once = u->saves_requests && size <= SMALL_BYTES;
    int rc = is_at_once ? buf_addf(&location, "/v2/%s/blobs/uploads/?digest=%s", u->ref.repository,
                                   DIGEST_TEXT(d))
                        : open_upload(u, d, &location, &mounted, e);
    if (rc != 0 || mounted) {
        return rc;
    }
    const struct cli_request req = { .method = is_at_once ? "POST" : "PUT",
                                     .target = buf_cstr(&location),
                                     .type = "application/octet-stream",
                                     .source = with_progress,
                                     .source_arg = &s,
                                     .has_length = true,
                                     .length = size };
    rc = cli_http_call(u->ctx->http, &req, &answer, &status, e);
    if (rc == 0 && status != 201) {
        rc = cli_problem(status, buf_str(&answer), NULL, e);
    }
    if (rc == 0) {
        u->blobs_new++;
        u->bytes_new += size;
    }
    return rc;
}

static ssize_t text_source(void *arg, void *data, size_t n, struct err *e)
{
    struct str *rest = arg;
    const struct str piece = str_slice(*rest, 0, n);
    if (piece.n != 0) {
        memcpy(data, piece.p, piece.n);
    }
    *rest = str_slice(*rest, piece.n, SIZE_MAX);
    return (ssize_t)piece.n;
}

int cli_upload_text(struct cli_upload *u, const struct digest *d, struct str text, struct err *e)
{
    bool there = false;
    /* The config of an image with a new layer is new too. */
    const int rc = u->saves_requests && u->blobs_new != 0 ? 0 : cli_upload_has(u, d, &there, e);
    return rc != 0 || there ? rc : cli_upload_blob(u, d, text.n, text_source, &text, e);
}

int cli_upload_manifest(struct cli_upload *u, struct str document, const char *type,
                        const char *reference, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    AUTO_BUF struct buf answer = BUF_INIT(64 * 1024);
    int status = 0;
    (void)buf_addf(&target, "/v2/%s/manifests/%s", u->ref.repository, reference);
    const struct cli_request req = {
        .method = "PUT", .target = buf_cstr(&target), .type = type, .body = document
    };
    int rc = cli_http_call(u->ctx->http, &req, &answer, &status, e);
    if (rc == 0 && status != 201) {
        rc = cli_problem(status, buf_str(&answer), NULL, e);
    }
    return rc == 0 ? 0 : err_prefix(e, "manifest %s", reference);
}

void cli_upload_report(struct cli_upload *u, const struct digest *d)
{
    struct buf *out = &u->ctx->out;
    cli_progress_clear(&u->progress);
    if (u->ctx->view.format == CLI_FORMAT_QUIET) {
        (void)buf_addf(out, "%s\n", DIGEST_TEXT(d));
    } else {
        (void)buf_addf(out, "%s %s, %u of %u blobs were new, %s sent\n", IMAGE_REF_TEXT(&u->ref),
                       DIGEST_TEXT(d), u->blobs_new, u->blobs, CLI_BYTES((double)u->bytes_new));
    }
    u->blobs = u->blobs_new = 0;
    u->bytes_new = 0;
}
