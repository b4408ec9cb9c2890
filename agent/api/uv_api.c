/* The door: who asks, which route, how answers look. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_invoke.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/version.h"

/* -- answers -- */

void api_headers(struct api_call *c)
{
    char names[ROSTER_UNCONFIRMED_CAP];

    api_headers_cached(c, "no-store");
    if (c->route != NULL && c->route->is_write && !c->failed &&
        roster_unconfirmed(c->api->node, names)[0] != '\0') {
        http_res_header(c->req, "Agent-Missing", names);
    }
}

void api_headers_cached(struct api_call *c, const char *cache_control)
{
    http_res_header(c->req, "Cache-Control", cache_control);
    http_res_header(c->req, "X-Content-Type-Options", "nosniff");
    http_res_header(c->req, "X-Request-Id", c->request_id);
}

void api_send_text(struct api_call *c, int status, const char *type, struct str text)
{
    c->on_stop = NULL; /* it has its answer */
    c->failed = status >= 400;
    api_headers(c);
    http_res_send(c->req, status, type, text.p, text.n);
}

void api_send_json(struct api_call *c, int status, struct buf *body)
{
    if (buf_error(body) != 0) {
        buf_release(body);
        api_fail(c, 500, "internal", "the answer did not fit into memory");
        return;
    }
    (void)buf_addc(body, '\n');
    api_send_text(c, status, "application/json", buf_str(body));
    buf_release(body);
}

void api_send_body(struct api_call *c, const struct body *body, const char *what)
{
    const uint64_t total = body_size(body);
    const int fd = total != 0 ? body_open(body) : -1;

    if (total != 0 && fd < 0) {
        api_fail(c, 500, "internal", "%s could not be read: %s", what, err_name(fd));
    } else {
        api_send_slice(c, fd, 0, total, what);
    }
}

/* The file itself: known length, ranges, nothing in memory. */
void api_send_slice(struct api_call *c, int file, uint64_t at, uint64_t total, const char *what)
{
    static const char type[] = "application/octet-stream";
    AUTO_FD int fd = file;
    uint64_t from = 0;
    uint64_t len = total;
    enum api_range range = API_RANGE_WHOLE;
    struct str header = http1_header(c->head, "Range");
    if (header.p != NULL && str_eqs(c->head->method, "GET")) {
        range = api_range_parse(header, total, &from, &len);
    }
    http_res_header(c->req, "Accept-Ranges", "bytes");
    if (range == API_RANGE_BAD) {
        http_res_headerf(c->req, "Content-Range", "bytes */%llu", (unsigned long long)total);
        api_fail(c, 416, "range_not_satisfiable", "%s has %llu bytes", what,
                 (unsigned long long)total);
        return;
    }
    api_headers(c);
    if (range == API_RANGE_PART) {
        http_res_headerf(c->req, "Content-Range", "bytes %llu-%llu/%llu", (unsigned long long)from,
                         (unsigned long long)(from + len - 1), (unsigned long long)total);
    }
    int status = range == API_RANGE_PART ? 206 : 200;
    if (fd < 0) {
        http_res_send(c->req, status, type, NULL, 0);
    } else {
        http_res_send_file(c->req, status, type, fd_take(&fd), at + from, len);
    }
}

static void send_problem(struct api_call *c, int status, const char *code, const char *detail,
                         const struct job_problems *problems)
{
    struct api_field fields[JOB_PROBLEMS_MAX];
    struct buf body = BUF_INIT(256 * 1024);
    char path[512] = "";
    size_t n = 0;
    if (api_is_iron(c)) {
        api_iron_fail(c, status, detail);
        return;
    }
    if (api_invoke_is_path(c->head->path)) {
        api_invoke_fail(c, status, code, detail);
        return;
    }
    for (size_t i = 0; problems != NULL && i < problems->n && i < JOB_PROBLEMS_MAX; i++) {
        fields[n++] = (struct api_field){ problems->items[i].field, problems->items[i].detail };
    }
    struct str instance = str_slice(c->head->path, 0, sizeof(path) - 1);
    (void)str_copy(path, sizeof(path), instance);
    api_problem_write(&body, status, code, detail, path, c->request_id, fields, n);
    api_send_text(c, status, "application/problem+json", buf_str(&body));
    buf_release(&body);
}

void api_fail(struct api_call *c, int status, const char *code, const char *fmt, ...)
{
    char detail[1024];
    va_list ap;
    va_start(ap, fmt);
    (void)vsnprintf(detail, sizeof(detail), fmt, ap);
    va_end(ap);
    if (status == 503) {
        http_res_header(c->req, "Retry-After", "1");
    }
    send_problem(c, status, code, detail, NULL);
}

void api_fail_node(struct api_call *c, const struct answer_error *error)
{
    int status = answer_code_status(error->code);
    if (error->retry_after_s > 0 || status == 503) {
        http_res_headerf(c->req, "Retry-After", "%u",
                         error->retry_after_s > 0 ? error->retry_after_s : 1);
    }
    send_problem(c, status, answer_code_name(error->code), error->detail, error->problems);
}

enum { RUN_USUAL = 2000 }; /* bytes of a run's JSON */

void api_send_run(struct api_call *c, int status, const struct run *run)
{
    struct buf body = BUF_INIT(64 * 1024);
    struct json_w w;
    (void)buf_reserve(&body, RUN_USUAL);
    json_w_init(&w, &body, false);
    run_to_json(&w, run);
    api_send_json(c, status, &body);
}

void api_answer_run(void *arg, const struct answer_error *error, const struct run *run,
                    bool replayed)
{
    struct api_call *c = arg;
    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    api_send_run(c, 200, run);
}

void api_answer_text(void *arg, const struct answer_error *error, struct str text)
{
    struct api_call *c = arg;
    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    api_send_text(c, 200, "application/json", text);
}

void api_answer_without(struct api_call *c, const struct answer_error *error, struct str text,
                        const char *words)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    if (error != NULL || words[0] == '\0') {
        api_answer_text(c, error, text);
        return;
    }
    if (json_parse(text.p, text.n, NULL, &doc, NULL) != 0) {
        api_fail(c, 500, "internal", "the answer did not fit into memory");
        return;
    }
    json_w_begin(&w, &b);
    JSON_EACH (m, json_root(doc)) {
        if (!str_among(m->key, words)) {
            json_w_keystr(&w, m->key);
            json_w_value(&w, m);
        }
    }
    json_w_end(&w);
    api_send_json(c, 200, &b);
}

void api_answer_accepted(void *arg, const struct answer_error *error, struct str text)
{
    struct api_call *c = arg;
    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    struct buf b = BUF_INIT(API_JSON_MAX);
    (void)buf_addstr(&b, text);
    api_send_json(c, 202, &b);
}

/* -- what operations ask of requests -- */

bool api_param_run(struct api_call *c, struct ulid *ret)
{
    if (ulid_parse_any(str_of(c->param), ret) != 0) {
        api_fail(c, 404, "unknown_run", "no run '%.64s'", c->param);
        return false;
    }
    return true;
}

bool api_param_second(struct api_call *c, char *dst, size_t cap)
{
    size_t n = 0;
    dst[0] = '\0';
    if (c->second.n != 0 && http1_unescape(c->second, dst, cap, &n) != 0) {
        api_fail(c, 400, "bad_request",
                 "the path is not valid: a bad escape, or a name of more than %zu bytes", cap - 1);
        return false;
    }
    return true;
}

bool api_query_known(struct api_call *c, const char *const *names)
{
    struct err e;
    if (api_query_check(c->head->query, names, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return false;
    }
    return true;
}

bool api_query_text(struct api_call *c, const char *name, const char *what, char *dst, size_t cap)
{
    int rc = http1_query(c->head->query, name, 0, dst, cap);
    if (rc == -ENOENT) {
        dst[0] = '\0';
        return true;
    }
    if (rc != 0) {
        api_fail(c, 400, "bad_request", "query parameter '%s' is not %s", name, what);
    }
    return rc == 0;
}

bool api_body_ok(struct api_call *c, int status, uint64_t max)
{
    if (status == -EFBIG) {
        api_fail(c, 413, "body_too_large", "the body is larger than %llu bytes",
                 (unsigned long long)max);
    } else if (status != 0) {
        api_fail(c, 500, "internal", "the body could not be read: %s", err_name(status));
    }
    return status == 0;
}

void api_read_json(struct api_call *c,
                   void (*on_body)(void *arg, struct http_req *req, int status, struct str body))
{
    struct str type = http1_header(c->head, "Content-Type");
    /* What curl -d says when it is told nothing is let through, too. */
    if (!api_type_is_json(type) && !str_ieqs(type, "application/x-www-form-urlencoded")) {
        api_fail(c, 415, "unsupported_media_type", "the body must be application/json");
        return;
    }
    http_req_read_all(c->req, JOB_DOCUMENT_MAX, on_body, c);
}

/* -- requests -- */

static void call_done(void *arg, bool aborted)
{
    struct api_call *c = arg;
    list_remove(&c->link);
    share_give(&c->as_request);
    share_give(&c->as_event_client);
    api_state_end(c);
    (void)scope_end(scope_of(c));
}

/* A reader counts until its pool job has returned and its memory is freed. */
static void call_release(void *arg)
{
    struct api_call *c = arg;
    share_give(&c->as_follower);
}

static struct api_call *call_new(struct api *a, struct http_req *req)
{
    struct api_call *c = scope_open(&a->scope, sizeof(*c), call_release);
    if (c == NULL) {
        return NULL;
    }
    c->api = a;
    c->req = req;
    c->head = http_req_head(req);
    struct str id = http1_header(c->head, "X-Request-Id");
    (void)str_copy(c->request_id, sizeof(c->request_id),
                   api_request_id_ok(id) ? id : str_of(http_req_id(req)));
    list_push_back(&a->calls, &c->link);
    http_req_set_arg(req, c, call_done);
    return c;
}

bool api_is_registry(const struct api_call *c)
{
    struct str path = c->head->path;
    return str_eqs(path, "/v2") || str_starts(path, "/v2/");
}

void api_call_go(struct api_call *c)
{
#define HANDLER(method, path, handler, ...) handler,
    static void (*const handlers[])(struct api_call * c) = { API_ROUTES(HANDLER) };

    handlers[c->route - api_routes](c);
}

static void call_dispatch(struct api_call *c, enum api_found found, const struct api_match *m)
{
    if (found == API_FOUND && c->socket != NULL) {
        api_socket_go(c);
    } else if (found == API_FOUND) {
        if (!api_proxy_run(c)) {
            api_auth_go(c);
        }
    } else if (found == API_NO_METHOD) {
        http_res_header(c->req, "Allow", m->allow);
        if (str_eqs(c->head->method, "OPTIONS")) {
            api_headers(c);
            http_res_send(c->req, 204, NULL, NULL, 0);
        } else {
            api_fail(c, 405, "method_not_allowed", "allowed here: %s", m->allow);
        }
    } else if (found == API_BAD_PATH) {
        api_fail(c, 400, "bad_request",
                 "the path is not valid: a bad escape, a segment that is empty, '.' or '..', "
                 "or a name of more than %d bytes (a job's has %d at most)",
                 API_PARAM_CAP - 1, STR_NAME_MAX);
    } else {
        api_fail(c, 404, "not_found", "no such path; GET /openapi.json lists what there is");
    }
}

/* Requests that wait hold connections. The server keeps to the limit for all callers together. */
static bool request_admit(struct api_call *c)
{
    const uint64_t most = c->api->node->settings.http.max_connections;

    if (share_take(&c->api->requests, most, &c->as_request, c->caller.prefix, 1) ||
        c->caller.prefix[0] == '\0') {
        return true;
    }
    http_res_header(c->req, "Retry-After", "1");
    api_fail(c, 429, "queue_full", "'%s' has its share of open requests (http.max_connections)",
             c->caller.prefix);
    return false;
}

void api_request(struct api *a, struct http_req *req, const struct api_socket *socket)
{
    struct api_match m;
    struct api_call *c = call_new(a, req);
    if (c == NULL) {
        http_res_header(req, "Retry-After", "1");
        http_res_send(req, 503, NULL, NULL, 0);
        return;
    }
    c->socket = socket;
    if (socket == NULL && api_is_peer(c)) {
        api_peer(c);
        return;
    }
    if (socket == NULL && api_is_iron(c) && a->opt.iron != NULL) {
        api_audit_begin(c);
        if (a->tokens != NULL ? api_origin_may(c) : api_page_may(c)) {
            http_req_set_arg(req, NULL, NULL);
            call_done(c, false);
            a->opt.iron(a->opt.arg, req, NULL);
        }
        return;
    }
    enum api_found found = api_route_find(c->head->method, c->head->path, &m);
    if (found == API_FOUND) {
        c->route = m.route;
        c->second = m.second;
        (void)str_copy(c->param, sizeof(c->param), str_of(m.param));
        if (api_invoke_is_path(c->head->path)) {
            api_invoke_aim(c);
        }
    }
    api_audit_begin(c);
    if ((socket == NULL && api_handshake(c)) || !api_auth_may(c) || !request_admit(c)) {
        return;
    }
    if (socket == NULL && api_is_registry(c) && a->opt.registry != NULL) {
        if (!api_tenant_may_tag(c)) {
            return;
        }
        /* The registry sets its own arg: the call is not needed any more. */
        bool sees_all = c->caller.prefix[0] == '\0';
        http_req_set_arg(req, NULL, NULL);
        call_done(c, false);
        a->opt.registry(a->opt.registry_arg, req, sees_all);
        return;
    }
    call_dispatch(c, found, &m);
}

static void on_request(void *arg, struct http_req *req)
{
    api_request(arg, req, NULL);
}

/* -- start and end -- */

static void api_gone(struct loop_owner *o)
{
    struct api *a = CONTAINER_OF(o, struct api, owner);
    void (*on_closed)(void *arg) = a->on_closed;
    void *arg = a->closed_arg;
    a->node->tokens = NULL;
    (void)fd_close(a->trail.dir);
    (void)token_table_free(a->tokens);
    (void)token_table_free(a->file_tokens);
    mem_free(a);
    if (on_closed != NULL) {
        on_closed(arg);
    }
}

void api_server_gone(void *arg)
{
    struct api *a = arg;
    if (--a->servers != 0) {
        return;
    }
    INSIST(list_empty(&a->calls));
    a->server = NULL;
    (void)scope_end(&a->scope);
    loop_owner_close(&a->owner);
}

static struct http_server_options times(const struct settings_http *http)
{
    return (struct http_server_options){
        .header_timeout_ms = (unsigned)http->header_timeout_ms,
        .idle_timeout_ms = (unsigned)http->idle_timeout_ms,
        .body_timeout_ms = (unsigned)http->body_timeout_ms,
        .body_rate = (unsigned)http->body_rate,
    };
}

int api_start(const struct api_options *opt, struct api **ret, struct err *e)
{
    const struct settings_http *http = &opt->node->settings.http;
    struct api *a = mem_zalloc(sizeof(*a));
    uint64_t salt = 0;
    if (a == NULL) {
        (void)fd_close(opt->listen_fd);
        (void)token_table_free(opt->tokens);
        return err_set(e, -ENOMEM, "start the API");
    }
    a->opt = *opt;
    a->refused_limit = (struct log_limit){ .period_ms = 10000, .burst = 20 };
    a->node = opt->node;
    a->loop = opt->node->loop;
    list_init(&a->calls);
    list_init(&a->sockets);
    list_init(&a->terminals);
    a->servers = 1;
    api_hosts_init(&a->hosts, http->listen, http->advertise);
    sys_random(&salt, sizeof(salt));
    (void)snprintf(a->spool_salt, sizeof(a->spool_salt), "%016llx", (unsigned long long)salt);
    (void)snprintf(a->server_name, sizeof(a->server_name), "agent/%s", version_number);
    loop_owner_init(&a->owner, a->loop, api_gone);
    scope_init(&a->scope, &a->owner);
    struct http_server_options options = times(http);
    options.connections_max = (unsigned)http->max_connections;
    options.server_name = a->server_name;
    options.tls = opt->tls;
    const struct http_server_handler handler = {
        .on_request = on_request, .on_answer = api_audit, .on_tls_failed = api_audit_tls, .arg = a
    };
    a->trail.dir = -1;
    int rc = api_tokens_start(a, opt->tokens, e);
    rc = rc == 0 && opt->keeps_trail ? api_audit_start(a, e) : rc;
    if (rc == 0) {
        rc = http_server_start(a->loop->uv, opt->listen_fd, &options, &handler, &a->server, e);
    } else {
        (void)fd_close(opt->listen_fd);
    }
    if (rc != 0) {
        api_tokens_stop(a);
        api_server_gone(a);
        return rc;
    }
    api_sockets_start(a);
    *ret = a;
    return 0;
}

void api_reload(struct api *a)
{
    const struct http_server_options opt = times(&a->node->settings.http);

    http_server_set_times(a->server, &opt);
}

void api_close(struct api *a, unsigned grace_ms, void (*on_closed)(void *arg), void *arg)
{
    REQUIRE(!a->closing);
    a->closing = true;
    a->on_closed = on_closed;
    a->closed_arg = arg;
    api_tokens_stop(a);
    LIST_EACH_SAFE (it, &a->calls) {
        struct api_call *c = LIST_ITEM(it, struct api_call, link);
        if (c->on_stop != NULL) {
            c->on_stop(c);
        }
    }
    api_sockets_stop(a, grace_ms);
    http_server_close(a->server, grace_ms, api_server_gone, a);
}
