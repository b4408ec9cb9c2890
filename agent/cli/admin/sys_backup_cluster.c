/* `agent backup --cluster`: the cluster's records and its images, through the API of one node. */
#include <errno.h>
#include <string.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/sys_cli.h"
#include "agent/image/image.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/sys/sys.h"

/* The limit on image blobs in one backup. A restore can find only 65,536 files in the archive, and
 * the pages of records count too. */
enum { BLOBS_MAX = 65000 };

struct saving {
    struct cli_ctx *ctx;
    struct backup *file;
    struct map blobs; /* the set of blob paths that are already in the archive */
    struct digest_ctx *hash;
    uint64_t left;        /* remaining bytes of the blob that is being copied */
    bool broken;          /* the archive is unusable: the last error aborts the backup */
    unsigned missing;     /* the number of images that are left out */
    bool lacks_schedules; /* those of /2 are left out */
};

static int put_entry(struct saving *s, const char *name, struct str content, struct err *e)
{
    const int rc = cli_backup_put_entry(s->file, name, content, e);

    s->broken = rc != 0;
    return rc;
}

/* ---- images ---- */

static int blob_note(struct saving *s, const char *path, struct err *e)
{
    char *copy = mem_strdup(path);
    const int rc = map_add(&s->blobs, str_of(copy), copy);

    if (rc != 0) {
        mem_free(copy);
        s->broken = true;
        return rc == -ENOBUFS
                   ? err_say(e, rc,
                             "a backup can hold at most %d image blobs (layers and manifests)",
                             BLOBS_MAX)
                   : err_set(e, rc, "cannot write the backup");
    }
    return 0;
}

static int blob_chunk(void *arg, struct str data, struct err *e)
{
    struct saving *s = arg;

    if (data.n > s->left) {
        return err_say(e, -EBADMSG, "the blob is longer than its manifest says");
    }
    s->left -= data.n;
    digest_ctx_update(s->hash, data.p, data.n);
    return cli_backup_put(s->file, data.p, data.n, e);
}

/* Copies the response body into the archive as an entry. A failure leaves the archive unusable. */
static int blob_copy(struct saving *s, const char head[BACKUP_BLOCK],
                     const struct image_descriptor *d, struct err *e)
{
    struct digest got;
    int rc = cli_backup_put(s->file, head, BACKUP_BLOCK, e);

    s->left = d->size;
    digest_ctx_reset(s->hash);
    rc = rc == 0 ? cli_http_drain(s->ctx->http, blob_chunk, s, e) : rc;
    digest_ctx_final(s->hash, &got);
    if (rc == 0 && (s->left != 0 || !digest_eq(&got, &d->digest))) {
        rc = err_say(e, -EBADMSG, "the node's copy does not match its digest");
    }
    rc = rc == 0 ? cli_backup_put_padding(s->file, d->size, e) : rc;
    s->broken = rc != 0;
    return rc;
}

static int save_blob(struct saving *s, const char *repository, const struct image_descriptor *d,
                     struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf answer = BUF_INIT(CLI_ANSWER_MAX);
    char path[IMAGE_BLOB_PATH_CAP];
    char text[DIGEST_TEXT_CAP];
    char head[BACKUP_BLOCK];

    if (map_get(&s->blobs, str_of(image_layout_blob(&d->digest, path))) != NULL) {
        return 0;
    }
    int rc = cli_backup_head(head, path, d->size, e);
    if (rc != 0) {
        return rc;
    }
    (void)buf_addf(&target, "/v2/%s/blobs/%s", repository, digest_format(&d->digest, text));
    const struct cli_request req = { .method = "GET", .target = buf_cstr(&target) };
    rc = cli_http_request(s->ctx->http, &req, e);
    const int status = rc == 0 ? cli_http_status(s->ctx->http) : 0;
    if (status == 200) {
        rc = blob_copy(s, head, d, e);
        return rc == 0 ? blob_note(s, path, e) : err_prefix(e, "blob %s", text);
    }
    rc = rc == 0 ? cli_http_body(s->ctx->http, &answer, e) : rc;
    if (rc != 0) {
        s->broken = true;
        return rc;
    }
    if (status == 404 && (image_layer_is_foreign(d) || d->has_urls)) {
        /* not an error: the layer lives in another registry, so a push may have left it out */
        return 0;
    }
    return cli_problem(status, buf_str(&answer), NULL, e);
}

/* Gets a manifest. If the node lacks it, the node is first asked to fetch the image from other
 * nodes. */
static int manifest_get(struct saving *s, const char *repository, const struct digest *d,
                        struct buf *out, struct err *e)
{
    AUTO_BUF struct buf get = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf fetch = BUF_INIT(CLI_TARGET_MAX);
    char text[DIGEST_TEXT_CAP];
    struct digest got;
    int status = 0;

    (void)buf_addf(&get, "/v2/%s/manifests/%s", repository, digest_format(d, text));
    (void)buf_addf(&fetch, "/v1/images/fetch?image=%s@%s", repository, text);
    const struct cli_request req = { .method = "GET", .target = buf_cstr(&get) };
    int rc = cli_http_call(s->ctx->http, &req, out, &status, e);
    if (rc == 0 && status != 200) {
        status = 0;
        buf_reset(out);
        rc = cli_call(s->ctx, "POST", buf_cstr(&fetch), STR(""), NULL, &status, e);
        if (rc != 0 && status != 0) {
            return rc;
        }
        rc = rc == 0 ? cli_http_call(s->ctx->http, &req, out, &status, e) : rc;
    }
    if (rc != 0) {
        s->broken = true;
        return rc;
    }
    if (status != 200) {
        return cli_problem(status, buf_str(out), NULL, e);
    }
    digest_of(d->algo, out->data, out->len, &got);
    return digest_eq(&got, d)
               ? 0
               : err_say(e, -EBADMSG, "the node's copy of %s does not match its digest", text);
}

static int save_manifest(struct saving *s, const char *repository, const struct digest *d,
                         unsigned depth, struct err *e);

/* Saves the manifests that the multi-platform index m lists. Some may never have been pushed or
 * pulled, so this succeeds if at least one was saved. */
static int save_platforms(struct saving *s, const char *repository, const struct image_manifest *m,
                          unsigned depth, struct err *e)
{
    bool any = m->entries_len == 0;
    int rc = 0;

    if (depth >= IMAGE_INDEX_DEPTH_MAX) {
        return err_say(e, -E2BIG, "the image's indexes (lists of platforms) are nested too deeply");
    }
    for (size_t i = 0; i < m->entries_len && !s->broken; i++) {
        rc = save_manifest(s, repository, &m->entries[i].digest, depth + 1, e);
        any = any || rc == 0;
    }
    return any && !s->broken ? 0 : rc;
}

/* Saves a manifest or index, and the blobs that it refers to. The manifest is written last, so a
 * manifest in the archive means a whole image. */
static int save_manifest(struct saving *s, const char *repository, const struct digest *d,
                         unsigned depth, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(IMAGE_MANIFEST_MAX);
    char path[IMAGE_BLOB_PATH_CAP];
    char head[BACKUP_BLOCK];
    struct image_manifest m;

    if (map_get(&s->blobs, str_of(image_layout_blob(d, path))) != NULL) {
        return 0;
    }
    /* Only checks that the path fits a tar header; that of a SHA-512 digest is too long. */
    int rc = cli_backup_head(head, path, 0, e);
    rc = rc == 0 ? manifest_get(s, repository, d, &text, e) : rc;
    rc = rc == 0 ? image_manifest_parse(buf_str(&text), STR(""), &m, e) : rc;
    if (rc != 0) {
        return rc;
    }
    rc = m.index ? save_platforms(s, repository, &m, depth, e)
                 : save_blob(s, repository, &m.config, e);
    for (size_t i = 0; rc == 0 && !m.index && i < m.entries_len; i++) {
        rc = save_blob(s, repository, &m.entries[i], e);
    }
    image_manifest_release(&m);
    rc = rc == 0 ? put_entry(s, path, buf_str(&text), e) : rc;
    return rc == 0 ? blob_note(s, path, e) : rc;
}

static int save_images(struct saving *s, const struct json *records, struct err *e)
{
    JSON_EACH (record, records) {
        struct image_ref ref;
        int rc = image_ref_parse(json_slice(record, "name"), &ref, e);
        if (rc != 0) {
            return rc;
        }
        rc = save_manifest(s, ref.repository, &ref.digest, 0, e);
        if (rc != 0 && s->broken) {
            return err_prefix(e, "image %s", IMAGE_REF_TEXT(&ref));
        }
        if (rc != 0) {
            (void)cli_fail(0, "image %s is left out: %s", IMAGE_REF_TEXT(&ref), e->text);
            s->missing++;
        }
    }
    return 0;
}

/* ---- records ---- */

static int page_get(struct saving *s, const char *kind, const char *after, struct buf *text,
                    struct json_doc **ret, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    char code[64];
    int status = 0;

    cli_target(&target, "/v1/backup/", str_of(kind), "");
    cli_target_add(&target, "after", after[0] != '\0' ? after : NULL);
    const struct cli_request req = { .method = "GET", .target = buf_cstr(&target) };
    int rc = cli_http_call(s->ctx->http, &req, text, &status, e);
    if (rc == 0 && status != 200) {
        rc = cli_problem(status, buf_str(text), code, e);
        if (strcmp(code, "no_tokens") != 0) {
            return rc;
        }
        /* A node without auth.tokens_file has no tokens. */
        buf_reset(text);
        rc = buf_adds(text, "{\"records\":[],\"next\":null}");
    }
    return rc == 0 ? cli_backup_page_parse(buf_str(text), ret, e) : rc;
}

static int save_kind(struct saving *s, const char *kind, size_t *ret_count, struct err *e)
{
    char after[IMAGE_REF_CAP] = "";
    int rc = 0;

    for (unsigned page = 0; rc == 0 && (page == 0 || after[0] != '\0'); page++) {
        AUTO_BUF struct buf text = BUF_INIT(CLI_ANSWER_MAX);
        AUTO_JSON struct json_doc *doc = NULL;
        char name[BACKUP_NAME_CAP];
        rc = page_get(s, kind, after, &text, &doc, e);
        if (rc != 0) {
            return rc;
        }
        const struct json *root = json_root(doc);
        const struct json *records = json_get(root, "records");
        if (page == 0 && json_count(root, "iron_schedules") != 0) {
            s->lacks_schedules = true;
            (void)cli_fail(0,
                           "%llu schedules that were made through the IronWorker API (/2) "
                           "are left out of the backup",
                           (unsigned long long)json_count(root, "iron_schedules"));
        }
        *ret_count += records->count;
        rc = put_entry(s, cli_backup_page_name(name, kind, page), buf_str(&text), e);
        rc = rc == 0 && strcmp(kind, "images") == 0 ? save_images(s, records, e) : rc;
        const struct str next = json_slice(root, "next");
        if (rc == 0 &&
            ((next.n != 0 && str_eqs(next, after)) || str_copy(after, sizeof after, next) != 0)) {
            rc = err_say(e, -EPROTO,
                         "the node's list of %s has an invalid cursor for its next page", kind);
        }
    }
    return rc;
}

int cli_backup_cluster(struct cli_ctx *ctx, struct backup *file, struct buf *summary,
                       unsigned *ret_missing, struct err *e)
{
    struct saving s = { .ctx = ctx, .file = file, .hash = digest_ctx_new(DIGEST_SHA256) };
    size_t counts[BACKUP_KINDS] = { 0 };
    int rc = 0;

    map_init(&s.blobs, BLOBS_MAX, sys_random_u64(), sys_random_u64());
    /* Save the kinds of records in reverse, jobs first: whatever a saved job needs existed before
     * the job, so it is saved too. */
    for (size_t i = BACKUP_KINDS; rc == 0 && i-- > 0;) {
        rc = save_kind(&s, cli_backup_kinds[i], &counts[i], e);
    }
    counts[BACKUP_IMAGES] -= s.missing;
    cli_backup_summary(summary, counts);
    map_release_with_values(&s.blobs);
    (void)digest_ctx_free(s.hash);
    *ret_missing = s.missing + (s.lacks_schedules ? 1 : 0);
    return rc;
}
