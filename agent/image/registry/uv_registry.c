/*
 * The registry's routing and responses, and the requests that need only one store operation.
 *
 * While a pool job runs, only its operation (struct image_reg_op) refers to the HTTP request. If
 * the client disconnects, the operation still runs to its end, but sends no response.
 */
#include "agent/image/uv_registry.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/image/origin.h"
#include "agent/image/registry/registry_internal.h"
#include "agent/image/store/uv_blob_file.h"
#include "common/form.h"
#include "common/json.h"
#include "common/mem.h"
#include "common/rendezvous.h"
#include "common/sys/sys.h"

enum { NAMES_DEFAULT = 1000, NAMES_MAX = 10000, REFERRERS_MAX = 1000, LIST_BYTES_MAX = 8 << 20 };

/* ---- responses ---- */

void image_reg_headers(struct http_req *req)
{
    http_res_header(req, "Docker-Distribution-API-Version", "registry/2.0");
}

void image_registry_error(struct http_req *req, int status, const char *code, const char *message)
{
    AUTO_BUF struct buf body = BUF_INIT(4096);
    struct json_w w;
    json_w_begin(&w, &body);
    json_kv_arr(&w, "errors");
    json_w_obj(&w);
    json_kv_cstr(&w, "code", code);
    json_kv_cstr(&w, "message", message);
    json_w_end(&w);
    json_w_end(&w);
    json_w_end(&w);
    image_reg_headers(req);
    http_res_send(req, status, "application/json", body.data, body.len);
}

static const char *unknown_code(enum image_route_kind kind, bool no_repo)
{
    if (kind == IMAGE_ROUTE_SESSION) {
        return "BLOB_UPLOAD_UNKNOWN";
    }
    if (kind == IMAGE_ROUTE_BLOB) {
        return "BLOB_UNKNOWN";
    }
    return kind == IMAGE_ROUTE_MANIFEST && !no_repo ? "MANIFEST_UNKNOWN" : "NAME_UNKNOWN";
}

void image_reg_answer_failure(struct http_req *req, int error, const char *text)
{
    switch (error) {
    case -E2BIG:
    case -EFBIG:
        image_registry_error(req, 413, "SIZE_INVALID", text);
        break;
    case -ENOSPC:
    case -EDQUOT:
        image_registry_error(req, 507, "DENIED", text);
        break;
    default:
        image_registry_error(req, 500, "UNKNOWN", text);
        break;
    }
}

void image_reg_answer_error(struct http_req *req, const struct image_route *route, int error,
                            bool no_repo, const char *text)
{
    switch (error) {
    case -ENOENT:
        image_registry_error(req, 404, unknown_code(route->kind, no_repo), text);
        break;
    case -ENXIO:
        image_registry_error(req, 404, "MANIFEST_BLOB_UNKNOWN", text);
        break;
    case -EINVAL:
    case -ENOTSUP:
        image_registry_error(req, 400, "MANIFEST_INVALID", text);
        break;
    case -EREMOTEIO: /* a pull from an upstream has failed */
        image_registry_error(req, 502, "UNKNOWN", text);
        break;
    default:
        image_reg_answer_failure(req, error, text);
        break;
    }
}

static void answer_list(struct http_req *req, const char *type, const struct buf *body)
{
    if (buf_error(body) < 0) {
        image_registry_error(req, 500, "UNKNOWN", "the list is too long");
        return;
    }
    image_reg_headers(req);
    http_res_send(req, 200, type, body->data, body->len);
}

bool image_reg_query(struct http_req *req, const char *name, char *dst, size_t cap)
{
    int r = http1_query(http_req_head(req)->query, name, 0, dst, cap);
    if (r == -ENOENT) {
        dst[0] = '\0';
        return true;
    }
    if (r < 0) {
        image_registry_error(req, 400, "UNSUPPORTED", "a malformed query");
    }
    return r == 0;
}

/* ---- operations ---- */

static void client_gone(void *arg, bool aborted)
{
    struct image_reg_op *op = arg;
    op->req = NULL;
    /* If the request waits for a pull from an upstream registry, let that finish, so that the
     * client's retry finds the image. One waiter keeps a pull alive, so drop this one if there is
     * another; a client that keeps reconnecting then adds no waiters. */
    if (op->pull != NULL && image_pull_shared(op->pull)) {
        image_pull_cancel(op->pull);
        image_reg_op_free(op);
    }
}

static void job_release(void *p)
{
    struct image_reg_job *job = p;
    /* Remove an upload's file if no upload session has taken it over. */
    if (job->fd >= 0 && job->upload[0] != '\0') {
        image_blob_file_discard(job->store, job->upload, fd_take(&job->fd));
    }
    fd_close(job->fd);
    buf_release(&job->body);
}

struct image_reg_op *image_reg_op_new(struct image_registry *r, struct http_req *req,
                                      const struct image_route *route)
{
    struct image_reg_op *op = scope_open(scope_of(r), sizeof(*op), NULL);
    op->job = scope_alloc(scope_of(op), sizeof(*op->job), job_release);
    op->registry = r;
    op->req = req;
    op->job->route = *route;
    op->head = str_eqs(http_req_head(req)->method, "HEAD");
    op->job->fd = -1;
    op->job->store = r->store;
    buf_init(&op->job->body, LIST_BYTES_MAX);
    http_req_set_arg(req, op, client_gone);
    return op;
}

void image_reg_op_free(struct image_reg_op *op)
{
    if (op->req != NULL) {
        http_req_set_arg(op->req, NULL, NULL);
    }
    share_give(&op->place);
    scope_end(scope_of(op));
}

static void op_work(void *p)
{
    struct image_reg_job *job = p;
    job->run(job);
}

static void manifest_run(struct image_reg_job *job);

static void op_answer(struct image_reg_op *op)
{
    op->answer(op);
    image_reg_op_free(op);
}

/* ---- pull-through from upstreams ---- */

static void pull_came(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct image_reg_op *op = arg;
    op->pull = NULL;
    op->job->error = (struct err){ 0 };
    if (rc == 0) {
        image_reg_op_start(op);
    } else {
        op->job->status = err_say(&op->job->error, rc == -ENOENT ? rc : -EREMOTEIO, "%s", why);
        op_answer(op);
    }
}

/* Starts a pull from an upstream registry if the requested manifest is not in the store and an
 * upstream serves its repository. Returns true if it started one. */
static bool pull_instead(struct image_reg_op *op)
{
    struct image_registry *r = op->registry;
    if (op->job->status != -ENOENT || op->job->route.kind != IMAGE_ROUTE_MANIFEST || op->pulled ||
        op->job->run != manifest_run || op->req == NULL ||
        !image_puller_has_listed_upstream(r->puller, op->job->route.ref.repository)) {
        return false;
    }
    op->pulled = true;
    return image_pull_start(r->puller, &op->job->route.ref, NULL, pull_came, op, &op->pull, NULL) ==
           0;
}

static void tags_confirmed(void *arg, const char *missing)
{
    struct image_reg_op *op = arg;
    if (op->req != NULL && missing[0] != '\0') {
        http_res_header(op->req, "Agent-Missing", missing);
    }
    op_answer(op);
}

static void op_done(void *arg)
{
    struct image_reg_op *op = arg;
    const struct image_registry *r = op->registry;
    if (r->hooks != NULL && op->report != NULL && op->report(op)) {
        r->hooks->confirm(r->hooks_arg, scope_of(op), tags_confirmed, op);
    } else if (!pull_instead(op)) {
        op_answer(op);
    }
}

void image_registry_proxy(struct image_registry *r, struct image_puller *puller)
{
    r->puller = puller;
}

void image_registry_hook(struct image_registry *r, const struct image_tag_hooks *hooks, void *arg)
{
    r->hooks = hooks;
    r->hooks_arg = arg;
}

void image_reg_op_start(struct image_reg_op *op)
{
    SCOPE_WORK(&op->job, op_work, op_done, op);
}

static void start(struct image_registry *r, struct http_req *req, const struct image_route *route,
                  void (*run)(struct image_reg_job *), void (*answer)(struct image_reg_op *))
{
    struct image_reg_op *op = image_reg_op_new(r, req, route);
    op->job->run = run;
    op->answer = answer;
    image_reg_op_start(op);
}

/* Returns true if the caller must not respond: the client is gone, or the job has failed and this
 * function has sent the error response. */
static bool answered(struct image_reg_op *op)
{
    if (op->req != NULL && op->job->status < 0) {
        image_reg_answer_error(op->req, &op->job->route, op->job->status, op->job->no_repo,
                               err_text(&op->job->error));
    }
    return op->req == NULL || op->job->status < 0;
}

/* ---- blobs ---- */

static int open_blob(struct image_reg_job *job, const struct digest *d)
{
    int fd = image_store_blob_open(job->store, d, &job->size);
    if (fd < 0) {
        return err_say(&job->error, fd, "the manifest's blob is missing on this node");
    }
    job->fd = fd;
    return 0;
}

static void blob_run(struct image_reg_job *job)
{
    uint64_t size = 0;
    job->status = image_blob_stat(job->store, job->route.ref.repository, &job->route.ref.digest,
                                  &size, &job->error);
    if (job->status == 0) {
        job->status = open_blob(job, &job->route.ref.digest);
    }
}

static void blob_headers(struct http_req *req, const struct digest *d)
{
    const char *text = DIGEST_TEXT(d);
    image_reg_headers(req);
    http_res_header(req, "Docker-Content-Digest", text);
    http_res_headerf(req, "ETag", "\"%s\"", text);
}

struct slot_transfer {
    struct image_registry *registry;
    uint64_t slot;
    const struct http_req *req;
    uint64_t unsent_bytes;
    struct scope_timer timer;
};

static void measure_slot_transfer(void *arg)
{
    struct slot_transfer *x = arg;
    const uint64_t unsent_bytes = http_res_count_unsent_file_bytes(x->req);
    image_slots_note_progress(&x->registry->slots, x->slot, x->unsent_bytes - unsent_bytes,
                              loop_now_ms(x->registry->loop));
    x->unsent_bytes = unsent_bytes;
}

static void end_slot_transfer(void *arg, bool aborted)
{
    struct slot_transfer *x = arg;
    image_slots_end_transfer(&x->registry->slots, x->slot, !aborted,
                             loop_now_ms(x->registry->loop));
    scope_end(scope_of(x));
}

/* Returns the name of the member that sent the request, if it can wait for a slot; else "". With
 * TLS only the certificate counts, so that other clients cannot take the members' slots. */
static struct str get_waiting_member(const struct http_req *req)
{
    const struct http1_head *head = http_req_head(req);
    if (http1_header(head, IMAGE_CAN_WAIT_HEADER).p == NULL) {
        return STR("");
    }
    return http_req_is_tls(req) ? str_of(http_req_tls_name(req)) : http1_header(head, "Agent-Node");
}

/* Takes a slot for a member's download of `len` bytes, if it needs one. The slot's record then
 * follows the request in op's place. Returns false after it has sent a refusal. */
static bool admit_download(struct image_reg_op *op, uint64_t len)
{
    struct image_registry *r = op->registry;
    const struct str member = get_waiting_member(op->req);
    if (op->head || len < IMAGE_LARGE_BYTES || member.n == 0) {
        return true;
    }
    /* Pool: only members take slots, each repository has at most three, and every slot expires. */
    struct slot_transfer *x = scope_open(scope_of(r), sizeof(*x), NULL);
    x->registry = r;
    x->slot =
        image_slots_begin_transfer(&r->slots, rendezvous_key(str_of(op->job->route.ref.repository)),
                                   rendezvous_key(member), loop_now_ms(r->loop));
    if (x->slot == 0) {
        scope_end(scope_of(x));
        http_res_header(op->req, IMAGE_BUSY_HEADER, "yes");
        image_registry_error(op->req, 429, "TOOMANYREQUESTS",
                             "this node is sending images to other members; ask another holder");
        return false;
    }
    x->req = op->req;
    x->unsent_bytes = len;
    scope_timer_start(scope_of(x), &x->timer, IMAGE_RATE_MS, IMAGE_RATE_MS, measure_slot_transfer,
                      x);
    http_req_set_arg(TAKE(op->req), x, end_slot_transfer);
    return true;
}

static void blob_answer(struct image_reg_op *op)
{
    static const char type[] = "application/octet-stream";
    struct http_req *req = op->req;
    uint64_t from = 0;
    uint64_t len = op->job->size;
    int status = 200;
    if (answered(op)) {
        return;
    }
    struct str range = http1_header(http_req_head(req), "Range");
    int r = range.p != NULL && !op->head ? image_range_parse(range, op->job->size, &from, &len)
                                         : -ENOENT;
    if (r != -ERANGE && !admit_download(op, len)) {
        return;
    }
    blob_headers(req, &op->job->route.ref.digest);
    http_res_header(req, "Accept-Ranges", "bytes");
    http_res_header(req, "Cache-Control", "max-age=31536000, immutable");
    if (r == -ERANGE) {
        http_res_headerf(req, "Content-Range", "bytes */%llu", (unsigned long long)op->job->size);
        http_res_send(req, 416, NULL, NULL, 0);
        return;
    }
    if (r == 0) {
        status = 206;
        http_res_headerf(req, "Content-Range", "bytes %llu-%llu/%llu", (unsigned long long)from,
                         (unsigned long long)(from + len - 1), (unsigned long long)op->job->size);
    }
    if (op->head) {
        http_res_send_length(req, 200, type, op->job->size);
        return;
    }
    image_store_note_download(op->registry->store, len);
    http_res_send_file(req, status, type, fd_take(&op->job->fd), from, len);
}

static void blob_delete_run(struct image_reg_job *job)
{
    job->status = image_blob_delete(job->store, job->route.ref.repository, &job->route.ref.digest,
                                    &job->error);
}

static void accepted_answer(struct image_reg_op *op)
{
    if (!answered(op)) {
        image_reg_headers(op->req);
        http_res_send(op->req, 202, NULL, NULL, 0);
    }
}

void image_reg_created_blob(struct http_req *req, const char *repo, const struct digest *d)
{
    const char *text = DIGEST_TEXT(d);
    image_reg_headers(req);
    http_res_headerf(req, "Location", "/v2/%s/blobs/%s", repo, text);
    http_res_header(req, "Docker-Content-Digest", text);
    http_res_send(req, 201, NULL, NULL, 0);
}

/* ---- manifests ---- */

static void manifest_run(struct image_reg_job *job)
{
    job->status =
        image_manifest_find(job->store, &job->route.ref, &job->info, &job->no_repo, &job->error);
    if (job->status == 0) {
        job->status = open_blob(job, &job->info.digest);
    }
}

static void manifest_answer(struct image_reg_op *op)
{
    if (answered(op)) {
        return;
    }
    blob_headers(op->req, &op->job->info.digest);
    if (op->head) {
        http_res_send_length(op->req, 200, op->job->info.media_type, op->job->size);
        return;
    }
    image_store_note_download(op->registry->store, op->job->size);
    http_res_send_file(op->req, 200, op->job->info.media_type, fd_take(&op->job->fd), 0,
                       op->job->size);
}

static void manifest_delete_run(struct image_reg_job *job)
{
    job->status = image_manifest_delete(job->store, &job->route.ref, &job->no_repo, &job->error);
}

static bool manifest_delete_notify(struct image_reg_op *op)
{
    const struct image_registry *r = op->registry;
    if ((op->job->status != 0 && op->job->status != -ENOENT) ||
        r->hooks->deleted(r->hooks_arg, &op->job->route.ref) == 0) {
        return false;
    }
    op->job->status = 0;
    return true;
}

static void manifest_delete(struct image_registry *r, struct http_req *req,
                            const struct image_route *route)
{
    struct image_reg_op *op = image_reg_op_new(r, req, route);
    op->job->run = manifest_delete_run;
    op->report = manifest_delete_notify;
    op->answer = accepted_answer;
    image_reg_op_start(op);
}

/* Returns the i-th tag of a manifest PUT as a reference. Its digest is set once the pool job has
 * hashed the manifest. */
static struct image_ref pushed_tag(const struct image_reg_op *op, size_t i)
{
    struct image_ref ref = op->job->route.ref;
    memcpy(ref.tag, op->job->tags[i], sizeof(ref.tag));
    ref.digest = op->job->info.digest;
    return ref;
}

/* Asks the check() hook whether there is capacity for the tags of a manifest PUT. Returns false
 * after it has sent an error response. */
static bool tags_have_room(struct image_reg_op *op)
{
    const struct image_registry *r = op->registry;
    for (size_t i = 0; r->hooks != NULL && i < op->job->tags_len; i++) {
        const struct image_ref ref = pushed_tag(op, i);
        int rc = r->hooks->check(r->hooks_arg, &ref, op->job->tags_len, &op->job->error);
        if (rc != 0) {
            image_reg_answer_failure(op->req, rc, err_text(&op->job->error));
            return false;
        }
    }
    return true;
}

/* Hashes the manifest. If the client gave a digest, uses its algorithm and verifies it; otherwise
 * uses SHA-256. */
static int check_digest(struct image_reg_job *job)
{
    struct str text = buf_str(&job->body);
    const struct digest *want = &job->route.ref.digest;
    enum digest_algo algo = want->algo != DIGEST_NONE ? want->algo : DIGEST_SHA256;
    digest_of(algo, text.p, text.n, &job->info.digest);
    if (want->algo != DIGEST_NONE && !digest_eq(want, &job->info.digest)) {
        return err_say(&job->error, -EBADMSG,
                       "the manifest does not match the digest in the request");
    }
    return 0;
}

static int put_manifest(struct image_reg_job *job, const struct image_manifest *m)
{
    const char *tags[IMAGE_TAGS_PER_PUT];
    /* Only a tagged image must be runnable. An untagged one may be one platform of an index. */
    int r = job->tags_len == 0 ? 0 : image_manifest_runs(job->store, m, &job->error);
    if (r < 0) {
        return r;
    }
    for (size_t i = 0; i < job->tags_len; i++) {
        tags[i] = job->tags[i];
    }
    return image_manifest_put(job->store, job->route.ref.repository, &job->info.digest,
                              buf_str(&job->body), m, tags, job->tags_len, &job->error);
}

static void manifest_put_run(struct image_reg_job *job)
{
    struct image_manifest m;
    job->status = image_store_room(job->store, 0, job->body.len, &job->error);
    if (job->status == 0) {
        job->status = check_digest(job);
    }
    if (job->status < 0) {
        return;
    }
    job->status = image_manifest_parse(buf_str(&job->body), str_of(job->type), &m, &job->error);
    if (job->status == 0) {
        job->has_subject = m.has_subject;
        job->subject = m.subject;
        job->size = image_manifest_count_blob_bytes(&m);
        job->status = put_manifest(job, &m);
        image_manifest_release(&m);
    } else if (job->status == -E2BIG) {
        job->status = -EINVAL; /* not a 413: the JSON is too deep or has too many values */
    }
}

static bool manifest_put_notify(struct image_reg_op *op)
{
    const struct image_registry *r = op->registry;
    const size_t pushed = op->job->status == 0 ? op->job->tags_len : 0;
    for (size_t i = 0; i < pushed; i++) {
        const struct image_ref ref = pushed_tag(op, i);
        r->hooks->pushed(r->hooks_arg, &ref, op->job->size);
    }
    return pushed != 0;
}

static void manifest_put_answer(struct image_reg_op *op)
{
    char text[DIGEST_TEXT_CAP];
    if (op->req != NULL && op->job->status == -EBADMSG) {
        image_registry_error(op->req, 400, "DIGEST_INVALID", err_text(&op->job->error));
        return;
    }
    if (answered(op)) {
        return;
    }
    struct http_req *req = op->req;
    image_reg_headers(req);
    if (op->job->has_subject) {
        http_res_header(req, "OCI-Subject", digest_format(&op->job->subject, text));
    }
    digest_format(&op->job->info.digest, text);
    http_res_headerf(req, "Location", "/v2/%s/manifests/%s", op->job->route.ref.repository, text);
    http_res_header(req, "Docker-Content-Digest", text);
    if (op->job->route.ref.tag[0] == '\0' && op->job->tags_len > 0) {
        AUTO_BUF struct buf list = BUF_INIT(IMAGE_TAGS_PER_PUT * (IMAGE_TAG_MAX + 2));
        for (size_t i = 0; i < op->job->tags_len; i++) {
            buf_addf(&list, "%s%s", i > 0 ? ", " : "", op->job->tags[i]);
        }
        http_res_header(req, "OCI-Tag", buf_cstr(&list));
    }
    http_res_send(req, 201, NULL, NULL, 0);
}

static void manifest_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct image_reg_op *op = arg;
    if (status == 0) {
        status = buf_addstr(&op->job->body, body);
    }
    if (status < 0) {
        char text[64];
        snprintf(text, sizeof(text), "the manifest is too large: at most %llu bytes",
                 (unsigned long long)op->registry->store->opt.manifest_bytes_max);
        image_registry_error(req, status == -EFBIG ? 413 : 500,
                             status == -EFBIG ? "SIZE_INVALID" : "UNKNOWN",
                             status == -EFBIG ? text : "out of memory");
        image_reg_op_free(op);
        return;
    }
    image_reg_op_start(op);
}

/* Collects the push's tags: the tag in the path, or ?tag=a&tag=b if the path has a digest. Returns
 * false after it has sent an error response. */
static bool take_tags(struct image_reg_op *op)
{
    struct str query = http_req_head(op->req)->query;
    if (op->job->route.ref.tag[0] != '\0') {
        memcpy(op->job->tags[0], op->job->route.ref.tag, sizeof(op->job->tags[0]));
        op->job->tags_len = 1;
        return true;
    }
    for (;;) {
        char tag[IMAGE_TAG_MAX + 1];
        int r = http1_query(query, "tag", op->job->tags_len, tag, sizeof(tag));
        if (r == -ENOENT) {
            return true;
        }
        if (r < 0 || !image_tag_ok(str_of(tag))) {
            image_registry_error(op->req, 400, "MANIFEST_INVALID", "a malformed tag");
            return false;
        }
        if (op->job->tags_len == IMAGE_TAGS_PER_PUT) {
            image_registry_error(op->req, 414, "MANIFEST_INVALID", "too many tags");
            return false;
        }
        memcpy(op->job->tags[op->job->tags_len++], tag, sizeof(tag));
    }
}

/* The client of a manifest PUT has disconnected. If no pool job is running (op->job is set), no
 * callback would free the operation later, so free it here. */
static void putter_gone(void *arg, bool aborted)
{
    struct image_reg_op *op = arg;
    op->req = NULL;
    if (op->job != NULL) {
        image_reg_op_free(op);
    }
}

static void put_manifest_request(struct image_registry *r, struct http_req *req,
                                 const struct image_route *route)
{
    struct image_reg_op *op = image_reg_op_new(r, req, route);
    http_req_set_arg(req, op, putter_gone);
    struct str type = http1_header(http_req_head(req), "Content-Type");
    if (str_copy(op->job->type, sizeof(op->job->type), type) < 0) {
        image_registry_error(req, 400, "MANIFEST_INVALID", "the Content-Type is too long");
        image_reg_op_free(op);
        return;
    }
    if (!take_tags(op) || !tags_have_room(op)) {
        image_reg_op_free(op);
        return;
    }
    op->job->run = manifest_put_run;
    op->report = manifest_put_notify;
    op->answer = manifest_put_answer;
    http_req_read_all(req, (size_t)r->store->opt.manifest_bytes_max, manifest_body, op);
}

/* ---- lists ---- */

static void names_run(struct image_reg_job *job)
{
    bool tags = job->route.kind == IMAGE_ROUTE_TAGS;
    struct json_w w;
    json_w_begin(&w, &job->body);
    if (tags) {
        json_kv_cstr(&w, "name", job->route.ref.repository);
    }
    json_kv_arr(&w, tags ? "tags" : "repositories");
    job->status = image_store_names(job->store, tags ? job->route.ref.repository : NULL, job->last,
                                    job->n, &w, job->next, &job->error);
    job->no_repo = true;
    json_w_end(&w);
    json_w_end(&w);
}

static void names_answer(struct image_reg_op *op)
{
    if (answered(op)) {
        return;
    }
    /* With n=0 the page is empty and gets no link to a next page. */
    if (op->job->next[0] != '\0' && op->job->n > 0) {
        bool tags = op->job->route.kind == IMAGE_ROUTE_TAGS;
        http_res_headerf(op->req, "Link", "</v2/%s%s?n=%llu&last=%s>; rel=\"next\"",
                         op->job->route.ref.repository, tags ? "/tags/list" : "_catalog",
                         (unsigned long long)op->job->n, op->job->next);
    }
    answer_list(op->req, "application/json", &op->job->body);
}

static void list_names(struct image_registry *r, struct http_req *req,
                       const struct image_route *route)
{
    char n[24];
    struct image_reg_op *op = image_reg_op_new(r, req, route);
    op->job->n = NAMES_DEFAULT;
    if (!image_reg_query(req, "n", n, sizeof(n)) ||
        !image_reg_query(req, "last", op->job->last, sizeof(op->job->last))) {
        image_reg_op_free(op);
        return;
    }
    if (n[0] != '\0' && str_u64(str_of(n), &op->job->n) < 0) {
        image_registry_error(req, 400, "UNSUPPORTED", "query parameter 'n' is not a number");
        image_reg_op_free(op);
        return;
    }
    op->job->n = op->job->n < NAMES_MAX ? op->job->n : NAMES_MAX;
    op->job->run = names_run;
    op->answer = names_answer;
    image_reg_op_start(op);
}

static void referrers_run(struct image_reg_job *job)
{
    struct json_w w;
    json_w_begin(&w, &job->body);
    json_kv_int(&w, "schemaVersion", 2);
    json_kv_cstr(&w, "mediaType", IMAGE_TYPE_OCI_INDEX);
    json_kv_arr(&w, "manifests");
    job->status =
        image_store_referrers(job->store, job->route.ref.repository, &job->route.ref.digest,
                              job->type, job->last, REFERRERS_MAX, &w, job->next, &job->error);
    json_w_end(&w);
    json_w_end(&w);
}

static void referrers_answer(struct image_reg_op *op)
{
    if (answered(op)) {
        return;
    }
    if (op->job->type[0] != '\0') {
        http_res_header(op->req, "OCI-Filters-Applied", "artifactType");
    }
    if (op->job->next[0] != '\0') {
        AUTO_BUF struct buf type = BUF_INIT(3 * IMAGE_MEDIA_TYPE_MAX);
        form_encode(&type, str_of(op->job->type));
        http_res_headerf(op->req, "Link", "</v2/%s/referrers/%s?last=%s%s%s>; rel=\"next\"",
                         op->job->route.ref.repository, DIGEST_TEXT(&op->job->route.ref.digest),
                         op->job->next, type.len > 0 ? "&artifactType=" : "", buf_cstr(&type));
    }
    answer_list(op->req, IMAGE_TYPE_OCI_INDEX, &op->job->body);
}

static void list_referrers(struct image_registry *r, struct http_req *req,
                           const struct image_route *route)
{
    struct image_reg_op *op = image_reg_op_new(r, req, route);
    if (!image_reg_query(req, "artifactType", op->job->type, sizeof(op->job->type)) ||
        !image_reg_query(req, "last", op->job->last, sizeof(op->job->last))) {
        image_reg_op_free(op);
        return;
    }
    op->job->run = referrers_run;
    op->answer = referrers_answer;
    image_reg_op_start(op);
}

/* ---- routes ---- */

static void method_not_allowed(struct http_req *req, const char *allow)
{
    http_res_header(req, "Allow", allow);
    image_registry_error(req, 405, "UNSUPPORTED", "this method is not supported here");
}

static void route_error(struct http_req *req, int error, const struct err *e)
{
    bool put = str_eqs(http_req_head(req)->method, "PUT");
    switch (error) {
    case -EINVAL:
        image_registry_error(req, 400, "NAME_INVALID", err_text(e));
        break;
    case -ENOMSG: /* an invalid tag: 400 for a push, otherwise simply not found */
        image_registry_error(req, put ? 400 : 404, put ? "MANIFEST_INVALID" : "MANIFEST_UNKNOWN",
                             err_text(e));
        break;
    case -EBADMSG:
        image_registry_error(req, 400, "DIGEST_INVALID", err_text(e));
        break;
    case -ESRCH:
        image_registry_error(req, 404, "BLOB_UPLOAD_UNKNOWN", err_text(e));
        break;
    default:
        image_registry_error(req, 404, "NAME_UNKNOWN", err_text(e));
        break;
    }
}

static void base(struct http_req *req)
{
    image_reg_headers(req);
    http_res_send(req, 200, "application/json", "{}", 2);
}

static void blob_request(struct image_registry *r, struct http_req *req,
                         const struct image_route *route, bool get, bool delete)
{
    if (get) {
        start(r, req, route, blob_run, blob_answer);
    } else if (delete) {
        start(r, req, route, blob_delete_run, accepted_answer);
    } else {
        method_not_allowed(req, "GET, HEAD, DELETE");
    }
}

static void manifest_request(struct image_registry *r, struct http_req *req,
                             const struct image_route *route, bool get, bool delete)
{
    if (get) {
        start(r, req, route, manifest_run, manifest_answer);
    } else if (delete) {
        manifest_delete(r, req, route);
    } else if (str_eqs(http_req_head(req)->method, "PUT")) {
        put_manifest_request(r, req, route);
    } else {
        method_not_allowed(req, "GET, HEAD, PUT, DELETE");
    }
}

void image_registry_handle(struct image_registry *r, struct http_req *req, bool sees_all)
{
    struct image_route route;
    struct err e = { 0 };
    const struct http1_head *head = http_req_head(req);
    int error = image_route_parse(head->path, &route, &e);
    if (error < 0) {
        route_error(req, error, &e);
        return;
    }
    bool get = str_eqs(head->method, "GET") || str_eqs(head->method, "HEAD");
    bool delete = str_eqs(head->method, "DELETE");
    switch (route.kind) {
    case IMAGE_ROUTE_BLOB:
        blob_request(r, req, &route, get, delete);
        break;
    case IMAGE_ROUTE_MANIFEST:
        manifest_request(r, req, &route, get, delete);
        break;
    case IMAGE_ROUTE_UPLOADS:
        if (str_eqs(head->method, "POST")) {
            image_reg_post_upload(r, req, &route, sees_all);
        } else {
            method_not_allowed(req, "POST");
        }
        break;
    case IMAGE_ROUTE_SESSION:
        image_reg_session(r, req, &route);
        break;
    case IMAGE_ROUTE_BASE:
    case IMAGE_ROUTE_CATALOG:
    case IMAGE_ROUTE_TAGS:
    case IMAGE_ROUTE_REFERRERS:
    default:
        if (!get) {
            method_not_allowed(req, "GET, HEAD");
        } else if (route.kind == IMAGE_ROUTE_BASE) {
            base(req);
        } else if (route.kind == IMAGE_ROUTE_REFERRERS) {
            list_referrers(r, req, &route);
        } else {
            list_names(r, req, &route);
        }
        break;
    }
}

/* ---- creating and ending the registry ---- */

static void registry_release(void *p)
{
    map_release(&((struct image_registry *)p)->sessions);
}

struct image_registry *image_registry_new(struct loop *l, struct image_store *store)
{
    struct image_registry *r = scope_open(scope_of(store), sizeof(*r), registry_release);
    r->store = store;
    r->loop = l;
    image_reg_uploads_init(r);
    return r;
}
