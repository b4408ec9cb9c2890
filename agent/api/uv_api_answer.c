/* Helpers for all handlers: responses, errors, and the parameters and bodies of requests. */
#include <errno.h>
#include <stdio.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_invoke.h"
#include "agent/cluster/uv_cluster.h"
#include "common/sys/sys.h"

bool api_is_registry(const struct api_call *c)
{
    struct str path = c->head->path;
    return str_eqs(path, "/v2") || str_starts(path, "/v2/");
}

bool api_is_iron(const struct api_call *c)
{
    return api_path_is_iron(c->head->path);
}

bool api_path_is_iron(struct str path)
{
    /* /2 is IronWorker's API; /1 and /3 are those of its siblings IronCache and IronMQ. */
    return str_starts(path, "/2/") || str_starts(path, "/1/") || str_starts(path, "/3/");
}

/* -- responses -- */

void api_headers(struct api_call *c)
{
    char names[ROSTER_UNCONFIRMED_CAP];

    api_headers_cached(c, "no-store");
    if (c->route != NULL && c->route->is_write && !c->failed &&
        roster_list_unconfirmed_nodes(c->api->node, names)[0] != '\0') {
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
    c->on_stop = NULL; /* the request has its response now */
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

static bool asks_for_partial_data(const struct api_call *c)
{
    static const char *const names[] = { "attempt", "follow", "from" };
    char value[32];

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if (http1_query(c->head->query, names[i], 0, value, sizeof value) != -ENOENT) {
            return true;
        }
    }
    /* The agent command reads the run's state itself. */
    return http1_header(c->head, "Range").p != NULL ||
           str_eqs(http1_header(c->head, "User-Agent"), "agent");
}

void api_check_result(struct api_call *c, const struct run *run)
{
    /* A node of 0.6.0 forwards neither User-Agent nor Agent-Run, by which clients tell this 409
     * from a problem document. */
    if (run->state != RUN_SUCCEEDED && !asks_for_partial_data(c) &&
        cluster_supports_protocol(c->api->node, PROTOCOL_0_7)) {
        c->partial.run = run->id;
        c->partial.state = run_state_name((enum run_state)run->state);
    }
}

int api_begin_result(struct api_call *c)
{
    if (c->partial.state == NULL) {
        return 200;
    }
    http_res_header(c->req, "Agent-Run", ULID_TEXT(c->partial.run));
    http_res_header(c->req, "Agent-State", c->partial.state);
    return 409;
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

/* Sends straight from the file, with a known length and support for ranges. */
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
        api_fail(c, 416, "range_not_satisfiable",
                 "the requested range cannot be served: %s has %llu bytes", what,
                 (unsigned long long)total);
        return;
    }
    api_headers(c);
    if (range == API_RANGE_PART) {
        http_res_headerf(c->req, "Content-Range", "bytes %llu-%llu/%llu", (unsigned long long)from,
                         (unsigned long long)(from + len - 1), (unsigned long long)total);
    }
    int status = range == API_RANGE_PART ? 206 : api_begin_result(c);
    if (fd < 0) {
        http_res_send(c->req, status, type, NULL, 0);
    } else {
        http_res_send_file(c->req, status, type, fd_take(&fd), at + from, len);
    }
}

static void fail_as_iron(struct api_call *c, int status, const char *detail)
{
    struct buf body = BUF_INIT(8192);
    struct json_w w;

    json_w_begin(&w, &body);
    json_kv_cstr(&w, "msg", detail);
    json_w_end(&w);
    api_send_text(c, status, "application/json", buf_str(&body));
    buf_release(&body);
}

static void fail_as_lambda(struct api_call *c, int status, const char *code, const char *detail)
{
    AUTO_BUF struct buf body = BUF_INIT(16 * 1024);
    struct api_invoke_error error = api_invoke_error(&body, status, code, detail);

    http_res_header(c->req, "X-Amzn-ErrorType", error.type);
    http_res_header(c->req, "x-amzn-RequestId", c->request_id);
    api_send_text(c, error.status, "application/json", buf_str(&body));
}

static void send_problem(struct api_call *c, int status, const char *code, const char *detail,
                         const struct job_problems *problems)
{
    struct api_field fields[JOB_PROBLEMS_MAX];
    struct buf body = BUF_INIT(256 * 1024);
    char path[512] = "";
    size_t n = 0;
    if (api_is_iron(c)) {
        fail_as_iron(c, status, detail);
        return;
    }
    if (api_invoke_is_path(c->head->path)) {
        fail_as_lambda(c, status, code, detail);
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

enum { RUN_USUAL = 2000 }; /* typical size of a run's JSON */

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
    json_w_members(&w, json_root(doc), words);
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

/* -- request parameters and bodies -- */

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

bool api_payload_ok(struct api_call *c, int status, uint64_t max)
{
    if (status == -EFBIG) {
        api_fail(c, 413, "body_too_large", "the body is larger than %llu bytes",
                 (unsigned long long)max);
    } else if (status != 0) {
        api_fail(c, 500, "internal", "the body could not be read: %s", err_name(status));
    }
    return status == 0;
}

bool api_encoding_ok(struct api_call *c)
{
    const bool is_encoded = http1_is_encoded(c->head->headers, c->head->headers_len);

    if (is_encoded) {
        api_fail(c, 415, "unsupported_media_type", HTTP1_ENCODED_TEXT);
    }
    return !is_encoded;
}

bool api_body_ok(struct api_call *c, int status, uint64_t max)
{
    return api_payload_ok(c, status, max) && api_encoding_ok(c);
}

void api_read_json(struct api_call *c,
                   void (*on_body)(void *arg, struct http_req *req, int status, struct str body))
{
    struct str type = http1_header(c->head, "Content-Type");
    /* Also accept the default content type of curl -d. */
    if (!api_type_is_json(type) && !str_ieqs(type, "application/x-www-form-urlencoded")) {
        api_fail(c, 415, "unsupported_media_type", "the body must be application/json");
        return;
    }
    http_req_read_all(c->req, JOB_DOCUMENT_MAX, on_body, c);
}
