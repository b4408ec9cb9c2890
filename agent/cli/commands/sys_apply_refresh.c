/* `agent apply` waits until the node has pulled the images whose tags have moved upstream. */
#include <errno.h>
#include <unistd.h>

#include "agent/cli/commands/sys_apply.h"
#include "common/document.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    LINES_BYTES_MAX = 1024 * 1024,
    LOG_EVERY_MS = 10 * 1000, /* between two lines of progress, where none can be redrawn */
};

struct refreshing {
    struct str image;
    struct cli_progress progress;
    uint64_t next_log_ms, logged_total_bytes;
    struct buf rest;       /* of the response: a line that is not whole yet */
    struct json_doc *last; /* the last whole line */
};

static void release_refreshing(struct refreshing *x)
{
    cli_progress_clear(&x->progress);
    buf_release(&x->rest);
    json_free(x->last);
}

static void show_progress(struct refreshing *x, const struct json *status)
{
    AUTO_BUF struct buf text = BUF_INIT(4096);
    const uint64_t total = json_count(status, "total_bytes");
    char sizes[2][24];

    cli_text_safef(&text, "pulling the newer %.*s", STR_ARG(x->image));
    if (total != 0) {
        (void)buf_addf(&text, ": %s of %s",
                       str_fmt_size(sizes[0], sizeof sizes[0], json_count(status, "bytes")),
                       str_fmt_size(sizes[1], sizeof sizes[1], total));
    }
    if (x->progress.on) {
        cli_progress_show(&x->progress, buf_cstr(&text));
    } else if (sys_mono_ms() >= x->next_log_ms || total != x->logged_total_bytes) {
        (void)cli_fail(0, "%s", buf_cstr(&text));
        x->next_log_ms = sys_mono_ms() + LOG_EVERY_MS;
        x->logged_total_bytes = total;
    }
}

static int read_lines(void *arg, struct str data, struct err *e)
{
    struct refreshing *x = arg;

    for (size_t i = 0; i < data.n; i++) {
        if (buf_addc(&x->rest, data.p[i]) != 0) {
            return err_say(e, -EPROTO, "the node's answer has a line that is too long");
        }
        if (data.p[i] != '\n') {
            continue;
        }
        x->last = json_free(x->last);
        if (json_parse(x->rest.data, x->rest.len, NULL, &x->last, e) != 0) {
            return err_prefix(e, "the node's answer");
        }
        buf_reset(&x->rest);
        if (str_eqs(json_slice(json_root(x->last), "state"), "pulling")) {
            show_progress(x, json_root(x->last));
        }
    }
    return 0;
}

/* A value of cli_set.refreshed. An image that the node refuses is reported by a later request. */
struct refresh {
    bool is_done;
    char image[];
};

static struct str get_base(const struct cli_document *d)
{
    return json_slice(json_get(json_root(d->doc), "code"), "from");
}

/* `warning` gets the reason if the upstream could not be asked. */
static int read_refresh(struct cli_set *s, const struct cli_request *req, struct str image,
                        struct buf *warning, struct err *e)
{
    __attribute__((cleanup(release_refreshing))) struct refreshing x = {
        .image = image, .rest = BUF_INIT(LINES_BYTES_MAX)
    };
    int status = 0;

    cli_progress_init(&x.progress, cli_can_redraw(STDERR_FILENO));
    const int rc = cli_stream(s->ctx, req, read_lines, &x, &status, e);
    if (rc != 0) {
        return status / 100 == 4 ? 0 : rc;
    }
    const struct json *outcome = x.last != NULL ? json_root(x.last) : NULL;
    const struct str state = json_slice(outcome, "state");
    (void)buf_addstr(warning, json_slice(outcome, "detail"));
    if (!str_among(state, "current unanswered")) {
        return err_say(e, -EIO, "%s",
                       warning->len != 0 ? buf_cstr(warning) : "the node's answer ends too early");
    }
    ((struct refresh *)map_get(&s->refreshed, image))->is_done = true;
    return 0;
}

static int read_base_refresh(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                             struct err *e)
{
    const struct cli_set_item *x = item;
    const struct str from = get_base(x->document);
    AUTO_BUF struct buf warning = BUF_INIT(4096);

    if (read_refresh(x->set, req, from, &warning, e) != 0) {
        return cli_set_blame(x->document, err_prefix(e, "code: base image '%.*s'", STR_ARG(from)),
                             e);
    }
    if (warning.len != 0) {
        (void)cli_fail(0, "warning: job '%s': base image '%.*s': %s", x->document->name,
                       STR_ARG(from), buf_cstr(&warning));
    }
    return 0;
}

static int read_image_refresh(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                              struct err *e)
{
    const struct cli_set_item *x = item;
    const struct str image = json_slice(json_root(x->document->doc), "image");
    AUTO_BUF struct buf warning = BUF_INIT(4096); /* cli_warn_of_lacks() prints it for each job */

    if (read_refresh(x->set, req, image, &warning, e) != 0) {
        return cli_set_blame(x->document, err_prefix(e, "image '%.*s'", STR_ARG(image)), e);
    }
    return 0;
}

/* Asks the node to refresh `image`, which the document in `body` names, unless it was asked. */
static int request_refresh(struct cli_set *s, struct cli_document *d, struct str image,
                           struct str body, cli_window_fn *fn, struct err *e)
{
    if (image.n == 0 || map_get(&s->refreshed, image) != NULL) {
        return 0;
    }
    struct refresh *r = mem_zalloc(sizeof *r + image.n);
    memcpy(r->image, image.p, image.n);
    if (map_add(&s->refreshed, (struct str){ r->image, image.n }, r) != 0) {
        mem_free(r);
        return err_set(e, -ENOBUFS, "cannot store the name of an image");
    }
    const char *target = CLI_TARGET("/v1/jobs/", str_of(d->name), "/refresh");
    const struct cli_request req = {
        .method = "POST", .target = target, .type = "application/json", .body = body
    };
    cli_set_send(s, d, &req, fn);
    return 0;
}

int cli_set_refresh_base(struct cli_set *s, struct cli_document *d, struct err *e)
{
    AUTO_BUF struct buf body = BUF_INIT(CLI_DOCUMENTS_MAX);
    struct json_w w;

    json_w_begin(&w, &body);
    json_kv_str(&w, "image", get_base(d));
    json_w_end(&w);
    return request_refresh(s, d, get_base(d), buf_str(&body), read_base_refresh, e);
}

int cli_set_refresh_image(struct cli_set *s, struct cli_document *d, struct err *e)
{
    const struct str image = json_slice(json_root(d->doc), "image");
    AUTO_BUF struct buf body = BUF_INIT(CLI_DOCUMENTS_MAX);
    struct json_w w;

    json_w_init(&w, &body, false);
    document_write(&w, json_root(d->doc));
    return request_refresh(s, d, image, buf_str(&body), read_image_refresh, e);
}

bool cli_set_is_refreshed(const struct cli_set *s, struct str image)
{
    const struct refresh *r = map_get(&s->refreshed, image);

    return r != NULL && r->is_done;
}
