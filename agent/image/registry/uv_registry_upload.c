/*
 * Upload sessions. Bytes from the client collect in `fill` while a pool job writes and hashes the
 * file's `chunk`. The two buffers are swapped when the job is done. While `fill` is full the
 * request is paused, so TCP flow control slows down a client that is faster than the disk.
 *
 *   POST ─► IDLE ─► RECEIVING (PATCH, PUT, POST?digest=) ─► IDLE        after a PATCH
 *                                                        └► FINISHING   after PUT or POST
 *
 * IDLE waits for the client (up to upload_age_ms), RECEIVING for the client or the disk, and
 * FINISHING for the disk. The session's scope ends after FINISHING, an error, a DELETE or expiry.
 */
#include <errno.h>
#include <string.h>

#include "agent/image/registry/registry_internal.h"
#include "agent/image/store/uv_blob_file.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { EXPIRY_EVERY_MS = 10000 };

enum upload_state { UPLOAD_IDLE, UPLOAD_RECEIVING, UPLOAD_FINISHING };

static const unsigned upload_next[] = {
    [UPLOAD_IDLE] = BIT(UPLOAD_RECEIVING),
    [UPLOAD_RECEIVING] = BIT(UPLOAD_IDLE) | BIT(UPLOAD_FINISHING),
    [UPLOAD_FINISHING] = 0,
};

struct image_upload {
    struct list link;
    struct image_registry *registry;
    struct image_blob_file *file; /* NULL while a pool job uses the file */
    enum upload_state state;
    char id[IMAGE_SESSION_LEN + 1];
    char repo[IMAGE_NAME_MAX + 1];
    struct share_claim place;
    char group[HTTP_GROUP_CAP];
    uint64_t offset;  /* the file's size after its last write */
    uint64_t last_ms; /* the time of the last request or write, for expiry */

    /* The request that is sending data to the session: */
    struct http_req *req; /* NULL: none, or the client has disconnected */
    bool finish;          /* the request completes the upload (PUT, or POST with a digest) */
    bool one_shot;        /* POST with a digest: the client never learns the session's id */
    bool paused;
    bool body_over;
    /* The file's size after this request, according to Content-Range; UINT64_MAX: not given. */
    uint64_t promise;
    struct buf fill;
};

static void upload_move(struct image_upload *u, enum upload_state to)
{
    INSIST(upload_next[u->state] & BIT(to));
    u->state = to;
}

/* ---- responses ---- */

static void session_headers(struct http_req *req, const struct image_upload *u)
{
    image_reg_headers(req);
    http_res_headerf(req, "Location", "/v2/%s/blobs/uploads/%s", u->repo, u->id);
    /* An empty upload is reported as "0-0" too, because "0--1" breaks Docker. */
    http_res_headerf(req, "Range", "0-%llu",
                     (unsigned long long)(u->offset > 0 ? u->offset - 1 : 0));
    http_res_header(req, "Docker-Upload-UUID", u->id);
}

/* Detaches the current request from the session and returns it (or NULL). The caller responds. */
static struct http_req *take_req(struct image_upload *u)
{
    struct http_req *req = TAKE(u->req);
    if (req != NULL) {
        http_req_set_arg(req, NULL, NULL);
    }
    return req;
}

/* ---- the end of a session ---- */

static void note(struct image_registry *r, uint64_t bytes)
{
    image_store_note_uploads(r->store, r->uploads_len, bytes);
}

static void upload_release(void *p)
{
    buf_release(&((struct image_upload *)p)->fill);
}

static void upload_end(struct image_upload *u)
{
    struct image_registry *r = u->registry;
    map_remove(&r->sessions, str_of(u->id));
    list_remove(&u->link);
    r->uploads_len--;
    share_give(&u->place);
    note(r, 0);
    scope_end(scope_of(u));
}

static void upload_fail(struct image_upload *u, int status, const char *text)
{
    struct http_req *req = take_req(u);
    if (req != NULL && (status == -EBADMSG || status == -EMSGSIZE)) {
        image_registry_error(req, 400, status == -EBADMSG ? "DIGEST_INVALID" : "SIZE_INVALID",
                             text);
    } else if (req != NULL) {
        image_reg_answer_failure(req, status, text);
    }
    upload_end(u);
}

/* ---- receiving ---- */

static void finish_done(void *arg)
{
    struct image_upload *u = arg;
    if (u->file->rc < 0) {
        upload_fail(u, u->file->rc, err_text(&u->file->error));
        return;
    }
    struct http_req *req = take_req(u);
    note(u->registry, u->offset);
    if (req != NULL) {
        image_reg_created_blob(req, u->repo, &u->file->want);
    }
    upload_end(u);
}

static void pump(struct image_upload *u);

static void write_done(void *arg)
{
    struct image_upload *u = arg;
    u->offset = u->file->size;
    u->last_ms = loop_now_ms(u->registry->loop);
    if (u->file->rc < 0) {
        upload_fail(u, u->file->rc, err_text(&u->file->error));
    } else {
        pump(u);
    }
}

/* Continues once all bytes received from the current request are in the file: commits the blob,
 * answers 202 and waits for the next request, or handles a wrong length or a disconnected client.
 */
static void received(struct image_upload *u)
{
    if (u->req == NULL) { /* the client disconnected; it can resume from the Range that we report */
        if (u->one_shot) {
            upload_end(u);
        } else {
            upload_move(u, UPLOAD_IDLE);
            buf_release(&u->fill);
            buf_release(&u->file->chunk);
        }
        return;
    }
    if (u->promise != UINT64_MAX && u->promise != u->offset) {
        upload_fail(u, -EMSGSIZE, "the body is not as long as its Content-Range says");
        return;
    }
    if (!u->finish) {
        struct http_req *req = take_req(u);
        upload_move(u, UPLOAD_IDLE);
        buf_release(&u->fill);
        buf_release(&u->file->chunk);
        session_headers(req, u);
        http_res_send(req, 202, NULL, NULL, 0);
        return;
    }
    upload_move(u, UPLOAD_FINISHING);
    SCOPE_WORK(&u->file, image_blob_file_commit, finish_done, u);
}

static void pump(struct image_upload *u)
{
    if (u->file == NULL) {
        return;
    }
    if (u->fill.len > 0 || u->file->need > 0) {
        struct buf empty = u->file->chunk;
        u->file->chunk = u->fill;
        u->fill = empty;
        SCOPE_WORK(&u->file, image_blob_file_write, write_done, u);
        if (u->paused && u->req != NULL) {
            u->paused = false;
            http_req_resume(u->req);
        }
    } else if (u->body_over || u->req == NULL) {
        received(u);
    }
}

static void body_data(void *arg, struct http_req *req, struct str data)
{
    struct image_upload *u = arg;
    int r = buf_addstr(&u->fill, data);
    if (r < 0) {
        upload_fail(u, -ENOMEM, "out of memory");
        return;
    }
    if (u->fill.len >= IMAGE_FILL_MAX && u->file == NULL) {
        u->paused = true;
        http_req_pause(req);
    }
    /* Collect small chunks first: a pool job is not worthwhile for less than this. */
    if (u->fill.len >= IMAGE_FILL_MAX / 2) {
        pump(u);
    }
}

static void body_end(void *arg, struct http_req *req, int status)
{
    struct image_upload *u = arg;
    if (status < 0) {
        upload_fail(u, status == -EFBIG ? -EFBIG : -EIO, "the blob is larger than allowed");
        return;
    }
    u->body_over = true;
    pump(u);
}

static void feeder_gone(void *arg, bool aborted)
{
    struct image_upload *u = arg;
    u->req = NULL;
    if (u->state == UPLOAD_RECEIVING) {
        pump(u);
    }
}

/* Starts to read the request's body into the session. */
static void receive(struct image_upload *u, struct http_req *req, bool finish, uint64_t promise)
{
    const struct http1_head *head = http_req_head(req);
    upload_move(u, UPLOAD_RECEIVING);
    u->req = req;
    u->finish = finish;
    u->promise = promise;
    u->paused = false;
    u->body_over = false;
    u->file->need = head->has_length ? head->length : 0;
    u->last_ms = loop_now_ms(u->registry->loop);
    buf_init(&u->fill, IMAGE_FILL_CAP);
    buf_init(&u->file->chunk, IMAGE_FILL_CAP);
    http_req_set_arg(req, u, feeder_gone);
    const struct http_body_sink sink = { .on_data = body_data, .on_end = body_end, .arg = u };
    http_req_read(req, u->registry->store->opt.blob_bytes_max - u->offset, &sink);
}

/* ---- opening ---- */

static void open_run(struct image_reg_job *job)
{
    struct image_store *s = job->store;
    if (job->mount) {
        job->status =
            image_blob_mount(s, job->from, job->route.ref.repository, &job->want, &job->error);
        if (job->status != -ENOENT) {
            return;
        }
        job->mount = false; /* the blob to reuse is not there: open an ordinary upload */
        job->error = (struct err){ 0 };
        job->want = (struct digest){ 0 };
    }
    job->status = image_store_room(s, 0, job->length, &job->error);
    if (job->status == 0) {
        job->status = image_upload_create(s, job->upload, &job->fd, &job->error);
    }
}

static struct image_upload *upload_new(struct image_reg_op *op)
{
    struct image_registry *r = op->registry;
    struct image_reg_job *job = op->job;
    struct image_upload *u = scope_open(scope_of(r), sizeof(*u), upload_release);
    u->registry = r;
    u->last_ms = loop_now_ms(r->loop);
    memcpy(u->id, job->upload, sizeof(u->id));
    memcpy(u->repo, job->route.ref.repository, sizeof(u->repo));
    u->file = image_blob_file_new(scope_of(u), r->store, u->repo, job->algo);
    if (map_add(&r->sessions, str_of(u->id), u) < 0) {
        scope_end(scope_of(u));
        return NULL;
    }
    memcpy(u->file->name, job->upload, sizeof(u->file->name));
    u->file->fd = fd_take(&job->fd);
    list_push_back(&r->uploads, &u->link);
    r->uploads_len++;
    memcpy(u->group, op->group, sizeof(u->group));
    (void)str_copy(u->file->prefix, sizeof(u->file->prefix), str_of(op->group));
    share_move(&op->place, &u->place, u->group);
    note(r, 0);
    return u;
}

static void open_answer(struct image_reg_op *op)
{
    struct image_reg_job *job = op->job;
    struct http_req *req = op->req;
    struct image_upload *u = NULL;
    if (req == NULL) {
        return;
    }
    if (job->status < 0) {
        image_reg_answer_error(req, &job->route, job->status, job->no_repo, err_text(&job->error));
    } else if (job->mount) {
        image_reg_created_blob(req, job->route.ref.repository, &job->want);
    } else if ((u = upload_new(op)) == NULL) {
        image_reg_answer_failure(req, -ENOMEM, "out of memory");
    } else if (job->want.algo != DIGEST_NONE) {
        op->req = NULL; /* ownership of the request passes to the session */
        u->file->want = job->want;
        u->one_shot = true;
        receive(u, req, true, UINT64_MAX);
    } else {
        session_headers(req, u);
        http_res_send(req, 202, NULL, NULL, 0);
    }
}

/* Parses an optional digest parameter of the query. Returns false after it has sent an error
 * response for a malformed digest. */
static bool take_digest(struct http_req *req, const char *name, struct digest *ret)
{
    char text[DIGEST_TEXT_CAP];
    struct err e = { 0 };
    int r = http1_query(http_req_head(req)->query, name, 0, text, sizeof(text));
    *ret = (struct digest){ 0 };
    if (r == -ENOENT) {
        return true;
    }
    if (r < 0 || digest_parse(str_of(text), ret, &e) < 0) {
        image_registry_error(req, 400, "DIGEST_INVALID", "a malformed or unknown digest");
        return false;
    }
    return true;
}

/* Parses the query of a POST: mount, from, digest and digest-algorithm. Returns false after it has
 * sent an error response. */
static bool take_wishes(struct image_reg_op *op, bool sees_all)
{
    struct http_req *req = op->req;
    char algo[16];
    if (!take_digest(req, "mount", &op->job->want)) {
        return false;
    }
    op->job->mount = op->job->want.algo != DIGEST_NONE;
    if (!op->job->mount && !take_digest(req, "digest", &op->job->want)) {
        return false;
    }
    if (!image_reg_query(req, "digest-algorithm", algo, sizeof(algo)) ||
        !image_reg_query(req, "from", op->job->from, sizeof(op->job->from))) {
        return false;
    }
    op->job->algo = op->job->want.algo != DIGEST_NONE ? op->job->want.algo : DIGEST_SHA256;
    if (algo[0] != '\0') {
        op->job->algo = strcmp(algo, "sha512") == 0   ? DIGEST_SHA512
                        : strcmp(algo, "sha256") == 0 ? DIGEST_SHA256
                                                      : DIGEST_NONE;
    }
    if (op->job->algo == DIGEST_NONE) {
        image_registry_error(req, 400, "UNSUPPORTED", "digest-algorithm must be sha256 or sha512");
        return false;
    }
    /* ?mount= asks to reuse a stored blob instead of uploading it. Treat it as an ordinary upload
     * if `from` is not a valid name, or if `from` is missing (any repository) and the client may
     * not see all repositories. */
    bool anybodys = op->job->mount && op->job->from[0] == '\0' && !sees_all;
    if (anybodys || (op->job->from[0] != '\0' && !image_name_ok(str_of(op->job->from)))) {
        op->job->mount = false;
        op->job->want = (struct digest){ 0 };
    }
    return true;
}

void image_reg_post_upload(struct image_registry *r, struct http_req *req,
                           const struct image_route *route, bool sees_all)
{
    struct image_reg_op *op = image_reg_op_new(r, req, route);
    (void)str_copy(op->group, sizeof(op->group), str_of(http_req_group(req)));
    if (!share_take(&r->places, r->store->opt.uploads_max, &op->place, op->group, 1)) {
        http_res_header(req, "Retry-After", "5");
        image_registry_error(req, 429, "TOOMANYREQUESTS", "too many uploads at a time");
        image_reg_op_free(op);
        return;
    }
    if (!take_wishes(op, sees_all)) {
        image_reg_op_free(op);
        return;
    }
    const struct http1_head *head = http_req_head(req);
    op->job->length = head->has_length ? head->length : 0;
    op->job->run = open_run;
    op->answer = open_answer;
    image_reg_op_start(op);
}

/* ---- requests to a session ---- */

static void out_of_order(struct http_req *req, const struct image_upload *u)
{
    session_headers(req, u);
    http_res_send(req, 416, NULL, NULL, 0);
}

/* Checks Content-Range against the session's offset, and sets *ret_promise to the offset at which
 * the body must end. Returns false after it has sent an error response. */
static bool take_range(struct http_req *req, const struct image_upload *u, uint64_t *ret_promise)
{
    const struct http1_head *head = http_req_head(req);
    struct str range = http1_header(head, "Content-Range");
    uint64_t from = 0;
    uint64_t to = 0;
    *ret_promise = UINT64_MAX;
    if (range.p == NULL) {
        return true;
    }
    if (image_chunk_range_parse(range, &from, &to) < 0) {
        image_registry_error(req, 400, "BLOB_UPLOAD_INVALID", "a malformed Content-Range");
        return false;
    }
    if (from != u->offset) {
        out_of_order(req, u);
        return false;
    }
    if (head->has_length && head->length != to - from + 1) {
        image_registry_error(req, 400, "SIZE_INVALID",
                             "Content-Range and Content-Length do not agree");
        return false;
    }
    *ret_promise = to + 1;
    return true;
}

static void put_session(struct image_upload *u, struct http_req *req)
{
    uint64_t promise = UINT64_MAX;
    struct digest want;
    if (!take_digest(req, "digest", &want)) {
        return;
    }
    if (want.algo == DIGEST_NONE) {
        image_registry_error(req, 400, "DIGEST_INVALID", "the digest is missing");
        return;
    }
    if (take_range(req, u, &promise)) {
        u->file->want = want;
        receive(u, req, true, promise);
    }
}

static void patch_session(struct image_upload *u, struct http_req *req)
{
    uint64_t promise = UINT64_MAX;
    if (take_range(req, u, &promise)) {
        receive(u, req, false, promise);
    }
}

void image_reg_session(struct image_registry *r, struct http_req *req,
                       const struct image_route *route)
{
    struct str method = http_req_head(req)->method;
    struct image_upload *u = map_get(&r->sessions, str_of(route->session));
    if (u == NULL || strcmp(u->repo, route->ref.repository) != 0) {
        image_registry_error(req, 404, "BLOB_UPLOAD_UNKNOWN", "no such upload");
    } else if (str_eqs(method, "GET")) {
        session_headers(req, u);
        http_res_send(req, 204, NULL, NULL, 0);
    } else if (u->state != UPLOAD_IDLE) {
        http_res_header(req, "Retry-After", "1");
        image_registry_error(req, 409, "BLOB_UPLOAD_INVALID",
                             "another request is sending to this upload");
    } else if (str_eqs(method, "PATCH")) {
        patch_session(u, req);
    } else if (str_eqs(method, "PUT")) {
        put_session(u, req);
    } else if (str_eqs(method, "DELETE")) {
        upload_end(u);
        image_reg_headers(req);
        http_res_send(req, 204, NULL, NULL, 0);
    } else {
        http_res_header(req, "Allow", "GET, PATCH, PUT, DELETE");
        image_registry_error(req, 405, "UNSUPPORTED", "this method is not supported here");
    }
}

/* ---- expiry of idle sessions ---- */

static void expire(void *arg)
{
    struct image_registry *r = arg;
    uint64_t now = loop_now_ms(r->loop);
    LIST_EACH_SAFE (l, &r->uploads) {
        struct image_upload *u = LIST_ITEM(l, struct image_upload, link);
        if (u->state == UPLOAD_IDLE && now - u->last_ms >= r->store->opt.upload_age_ms) {
            upload_end(u);
        }
    }
}

void image_reg_uploads_init(struct image_registry *r)
{
    uint64_t key[2];
    sys_random(key, sizeof(key));
    map_init(&r->sessions, r->store->opt.uploads_max, key[0], key[1]);
    list_init(&r->uploads);
    scope_timer_start(scope_of(r), &r->expiry, EXPIRY_EVERY_MS, EXPIRY_EVERY_MS, expire, r);
}
