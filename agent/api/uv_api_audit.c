/*
 * Auditing: a record in the trail for every change, every read of a run's data, and refusals; a
 * line in the log for most of these; and the search of the trail.
 *
 * A response is sent when its change is durable, so the record is written together with the
 * response. The server keeps such a request until then, even if its client has gone. A submit that
 * waits for its run gets its record when the run is accepted.
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_invoke.h"
#include "agent/api/uv_api_login.h"
#include "common/sys/sys.h"

enum { HELD_MAX = 8 << 20, FLUSH_MS = 250 };
/* A request whose record is due has the mark RECORD_DUE plus its enum api_audit_kind. */
enum mark { NO_RECORD, RECORD_WRITTEN, RECORD_DUE };

int api_audit_start(struct api *a, struct err *e)
{
    char path[SETTINGS_PATH_MAX + 16];

    (void)snprintf(path, sizeof path, "%s/db/audit", a->node->settings.node.data_dir);
    a->trail_limit = (struct log_limit){ .period_ms = 60000, .burst = 1 };
    a->audit_ids.node = a->node->id32;
    buf_init(&a->trail.held, HELD_MAX);
    a->trail.unchecked = a->node->settings.audit.max_bytes;
    const int rc = sys_mkdirs(AT_FDCWD, path, 0700, e);
    a->trail.dir = rc == 0 ? sys_open_dir(AT_FDCWD, path, false) : rc;
    return rc == 0 && a->trail.dir < 0 ? err_set(e, a->trail.dir, "cannot open '%s'", path) : rc;
}

/* ---- which requests ---- */

static bool is_read(struct str method)
{
    return str_among(method, "GET HEAD OPTIONS");
}

static bool is_submit(const struct http1_head *head)
{
    return str_eqs(head->method, "POST") &&
           (str_ends(head->path, "/runs") || str_ends(head->path, "/tasks") ||
            api_invoke_is_path(head->path));
}

static bool is_audited(const struct api_call *c)
{
    const struct str path = c->head->path;

    if (is_read(c->head->method)) {
        return str_eqs(c->head->method, "GET") &&
               (c->route != NULL ? c->route->shows_data
                                 : api_is_iron(c) && str_contains(path, "/tasks/"));
    }
    if (c->route != NULL && c->route->is_keystrokes) {
        return false;
    }
    /* Blob uploads are not audited: they have no visible effect until the manifest is pushed. */
    return !api_is_registry(c) || str_eqs(c->head->method, "DELETE") ||
           str_contains(path, "/manifests/");
}

/* Does a write to this path of IronWorker's API change codes, schedules or credentials? */
static bool is_iron_change(struct str path)
{
    struct str segment = STR("");

    for (int i = 0; i < 5; i++) { /* "/2/projects/ID/codes" */
        if (!str_split(&path, '/', &segment)) {
            return false;
        }
    }
    return str_among(segment, "codes schedules credentials") && !str_contains(path, "/cancel_all");
}

static enum api_audit_kind classify_request(const struct api_call *c)
{
    const unsigned scopes = c->route != NULL ? c->route->scopes : 0;

    if (api_route_is_preview(c->route, c->head->query)) {
        return API_AUDIT_CALL; /* a token that only reads must not displace the records of acts */
    }
    if ((scopes & (TOKEN_ADMIN | TOKEN_JOIN | TOKEN_SECRETS)) != 0) {
        return API_AUDIT_ADMIN;
    }
    const bool is_change = (scopes & (TOKEN_APPLY | TOKEN_PUSH)) != 0 || api_is_registry(c) ||
                           (api_is_iron(c) && is_iron_change(c->head->path));
    return is_change && !is_read(c->head->method) ? API_AUDIT_CHANGE : API_AUDIT_CALL;
}

/* A rejected request is no act, because any caller can send one. */
static enum api_audit_kind classify_record(const struct http_req *req, int status)
{
    return http_req_mark(req) < RECORD_DUE || status / 100 == 4
               ? API_AUDIT_CALL
               : (enum api_audit_kind)(http_req_mark(req) - RECORD_DUE);
}

void api_audit_begin(struct api_call *c)
{
    if (is_audited(c)) {
        http_req_set_mark(c->req, RECORD_DUE + (unsigned)classify_request(c));
        http_req_keep(c->req, !is_read(c->head->method));
    }
}

void api_audit_omit_record(struct api_call *c)
{
    http_req_set_mark(c->req, RECORD_WRITTEN);
}

/* ---- writing ---- */

static void report_write(struct api *a, int rc)
{
    unsigned unsaid = 0;

    if (rc < 0 && base_may_warn(a->node)) {
        log_warn("audit: a record could not be written: %s", err_name(rc));
    } else if (rc > 0 && log_limit_ok(&a->trail_limit, loop_now_ms(a->loop), &unsaid)) {
        log_info("audit: the trail has reached audit.max_bytes, and drops its oldest records");
    }
}

static void flush_held(void *arg)
{
    struct api *a = arg;

    if (!a->opt.is_disk_stalled(a->node)) {
        scope_timer_stop(&a->trail_timer);
        report_write(a, api_trail_flush(&a->trail, a->node->settings.audit.max_bytes));
    }
}

struct ulid api_audit_make_id(struct api *a, int64_t now_us)
{
    return ulid_next(&a->audit_ids, (uint64_t)now_us / 1000, sys_random_u64());
}

static void record(struct api *a, const struct http_req *req, int status, struct str made)
{
    const int64_t now_us = sys_wall_us();
    char subject[JWT_SUBJECT_MAX + 1];

    api_login_read_subject(a, req, subject);
    const struct api_audit_record r = {
        .kind = classify_record(req, status),
        .id = api_audit_make_id(a, now_us),
        .at_us = now_us,
        .node = a->node->settings.node.name,
        .token = http_req_user(req),
        .prefix = http_req_group(req),
        .subject = str_of(subject),
        .from = http_req_peer(req),
        .via = http_req_tls_name(req),
        .method = http_req_head(req)->method,
        .path = http_req_head(req)->path,
        .status = status,
        .made = made,
    };

    if (!a->opt.keeps_trail) {
        return;
    }
    if (a->opt.is_disk_stalled(a->node)) {
        report_write(a, api_trail_hold(&a->trail, &r));
        scope_timer_start(&a->scope, &a->trail_timer, FLUSH_MS, FLUSH_MS, flush_held, a);
        return;
    }
    flush_held(a);
    report_write(a, api_trail_append(&a->trail, a->node->settings.audit.max_bytes, &r));
}

static void act_done(struct api *a, const struct http_req *req, int status, struct str made)
{
    const struct http1_head *head = http_req_head(req);
    const char *user = http_req_user(req);
    const bool has_token = a->tokens != NULL && http_req_credential(req) != NULL;

    /* Skip requests that only serve another request, which has its own record: in-process requests
     * on behalf of IronWorker's API (unless a task called that on its sandbox's socket), and reads
     * that a member makes with its certificate. */
    if (http_req_is_inner(req) ? strcmp(user, "task") != 0
                               : !has_token && strcmp(user, "peer") == 0 && is_read(head->method)) {
        return;
    }
    record(a, req, status, made);
    if (!is_read(head->method) && !http_req_is_inner(req) &&
        (a->tokens != NULL || !is_submit(head))) {
        log_info("audit: '%s' from %s: %.*s %.*s: %d", user[0] != '\0' ? user : "anyone",
                 http_req_peer(req), STR_ARG(head->method),
                 STR_ARG(str_slice(head->path, 0, API_AUDIT_PATH_MAX)), status);
    }
}

void api_audit_accepted(struct api_call *c, const struct run *run, int status)
{
    char made[32 + ULID_TEXT_CAP];

    if (http_req_mark(c->req) >= RECORD_DUE) {
        (void)snprintf(made, sizeof made, "/v1/%s/%s", run_is_batch(run) ? "batches" : "runs",
                       ULID_TEXT(run->id));
        act_done(c->api, c->req, status, str_of(made));
    }
    http_req_set_mark(c->req, RECORD_WRITTEN);
    http_req_keep(c->req, false);
}

void api_audit(void *arg, const struct http_req *req, int status)
{
    struct api *a = arg;
    const struct http1_head *head = http_req_head(req);
    const bool is_refused =
        a->tokens != NULL &&
        (status == 401 || status == 403 || (status == 429 && str_eqs(head->path, "/v1/join")));
    unsigned dropped = 0;

    if (http_req_mark(req) == RECORD_WRITTEN) {
        return;
    }
    if (!is_refused || http_req_is_inner(req)) {
        if (http_req_mark(req) >= RECORD_DUE) {
            act_done(a, req, status, http_res_header_value(req, "Location"));
        }
        return;
    }
    const bool may_log = log_limit_ok(&a->refused_limit, loop_now_ms(a->loop), &dropped);
    /* A public issuer gives anybody a JWT, so one that no rule admits counts as no token. */
    const bool is_stranger = http_req_user(req)[0] == '\0' ||
                             (http_req_credential(req) == NULL && api_login_is_offered(a, head));
    if (may_log || !is_stranger) {
        record(a, req, status, STR(""));
    }
    if (may_log) {
        log_warn("audit: refused '%s' from %s: %.*s %.*s: %d (%u more were not logged)",
                 http_req_user(req), http_req_peer(req), STR_ARG(head->method),
                 STR_ARG(str_slice(head->path, 0, API_AUDIT_PATH_MAX)), status, dropped);
    }
}

void api_audit_tls(void *arg, const char *peer, int rc, const char *why)
{
    struct api *a = arg;
    unsigned dropped = 0;
    if (rc != -EACCES) {
        log_debug("TLS with %s: %s", peer, why); /* port scanners, or other TLS versions */
    } else if (log_limit_ok(&a->refused_limit, loop_now_ms(a->loop), &dropped)) {
        log_warn("audit: refused TLS from %s: %s (%u more were not logged)", peer, why, dropped);
    }
}

/* ---- the acts of a node that leaves ---- */

struct chunk_sync {
    int dir, file;
    int rc;
};

static void release_chunk(void *p)
{
    fd_close(((struct chunk_sync *)p)->file);
}

static void sync_chunk(void *p)
{
    struct chunk_sync *s = p;

    s->rc = fdatasync(s->file) == 0 && fsync(s->dir) == 0 ? 0 : -errno;
}

static void answer_chunk(void *arg)
{
    struct api_call *c = arg;
    const struct chunk_sync *s = c->state;

    if (s->rc == -EINVAL) {
        api_fail(c, 400, "bad_request", "the first line must name a file of the audit trail");
    } else if (s->rc < 0) {
        api_fail(c, 500, "internal", "the records could not be stored: %s", err_name(s->rc));
    } else {
        api_send_text(c, 200, "application/json", STR("{}\n"));
    }
}

void api_audit_take_chunk(struct api_call *c, struct str chunk)
{
    struct api *a = c->api;

    if (!a->opt.keeps_trail || a->audit_leave.has_begun || a->opt.is_disk_stalled(a->node)) {
        api_fail(c, 409, "conflict", "this node is leaving, or cannot write its audit trail");
        return;
    }
    struct chunk_sync *s = api_state_new(c, sizeof *s, release_chunk);
    *s = (struct chunk_sync){ .dir = a->trail.dir, .file = -1 };
    s->rc = api_trail_add_chunk(&a->trail, a->node->settings.audit.max_bytes, chunk,
                                api_audit_make_id(a, sys_wall_us()), &s->file);
    report_write(a, s->rc);
    if (s->rc < 0) {
        answer_chunk(c);
    } else {
        api_state_work(c, sync_chunk, answer_chunk);
    }
}

/* ---- searching ---- */

struct search {
    int dir;
    struct api_audit_filter filter;
    struct buf text;
    int rc;
};

static void search_release(void *p)
{
    buf_release(&((struct search *)p)->text);
}

static void search_work(void *p)
{
    struct search *s = p;

    s->rc = api_trail_search(s->dir, &s->filter, &s->text);
}

static void search_done(void *arg)
{
    struct api_call *c = arg;
    struct search *s = c->state;

    if (s->rc != 0) {
        api_fail(c, 500, "internal", "the audit trail could not be read: %s", err_name(s->rc));
    } else {
        api_send_all(c, &s->text);
    }
}

void api_audit_list(struct api_call *c)
{
    static const char *const names[] = {
        "token", "method", "path", "since", "before", "limit", NULL
    };
    struct search *s =
        api_query_known(c, names) ? api_state_new(c, sizeof *s, search_release) : NULL;
    char before[ULID_TEXT_CAP];
    struct err e = { .code = 0 };

    if (s == NULL) {
        return;
    }
    struct api_audit_filter *f = &s->filter;
    if (!api_query_text(c, "token", "a token's name", f->token, sizeof f->token) ||
        !api_query_text(c, "method", "a method", f->method, sizeof f->method) ||
        !api_query_text(c, "path", "a part of a path", f->text, sizeof f->text) ||
        !api_query_text(c, "before", "a record's id", before, sizeof before)) {
        return;
    }
    for (char *p = f->method; *p != '\0'; p++) {
        *p = (char)(*p >= 'a' && *p <= 'z' ? *p - 'a' + 'A' : *p);
    }
    if (before[0] != '\0' && ulid_parse(str_of(before), &f->before) != 0) {
        api_fail(c, 400, "bad_request", "query parameter 'before' is not a record's id");
    } else if (api_query_limit(c->head->query, &f->limit, &e) != 0 ||
               api_query_since(c->head->query, sys_wall_us(), &f->since_us, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", err_text(&e));
    } else {
        s->dir = c->api->trail.dir;
        buf_init(&s->text, API_JSON_MAX);
        api_state_work(c, search_work, search_done);
    }
}
