/*
 * What starts jobs: web hooks, events, the list of triggers, and the secrets that verify hooks.
 *
 * A hook needs no token: its signature authorizes it. Its content is not examined before the
 * signature is verified, and a response never says whether the hook, its job or the signature was
 * wrong.
 */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/api/uv_api_reply.h"
#include "agent/triggers/cloudevent.h"
#include "agent/triggers/function_url.h"
#include "common/digest.h"
#include "common/mem.h"
#include "common/seal.h"
#include "common/text.h"

enum { HOOK_ORIGIN_MAX = 255, ECHO_MAX = 2048, QUERY_TIME_CAP = 64 };

size_t api_headers_of(const struct http1_head *head, struct http1_header dst[HTTP1_HEADERS_MAX])
{
    size_t n = head->headers_len < HTTP1_HEADERS_MAX ? head->headers_len : HTTP1_HEADERS_MAX;

    for (size_t i = 0; i < n; i++) {
        dst[i] = (struct http1_header){ head->headers[i].name, head->headers[i].value };
    }
    return n;
}

/* Like api_payload_ok(), for a body with events: its limit is http.max_event_bytes. */
static bool event_ok(struct api_call *c, int status)
{
    uint64_t max = c->api->node->settings.http.max_event_bytes;

    if (status == -EFBIG) {
        api_fail(c, 413, "body_too_large",
                 "the body is larger than %llu bytes (http.max_event_bytes)",
                 (unsigned long long)max);
    }
    return status != -EFBIG && api_payload_ok(c, status, max);
}

/* ---- hooks ---- */

void api_answer_hook(void *arg, const struct answer_error *error, const struct run *run,
                     bool replayed)
{
    struct api_call *c = arg;
    struct buf b = BUF_INIT(16 * ERR_TEXT_MAX);
    struct json_w w;

    if (error != NULL && error->code == ANSWER_ECHO) {
        api_send_text(c, 200, error->detail[0] == '{' ? "application/json" : "text/plain",
                      str_of(error->detail));
        return;
    }
    if (error != NULL && error->code != ANSWER_IGNORED) {
        api_fail_node(c, error);
        return;
    }
    json_w_begin(&w, &b);
    json_kv_bool(&w, "accepted", error == NULL);
    if (error != NULL) {
        json_kv_cstr(&w, "detail", error->detail);
        json_w_end(&w);
        api_send_json(c, 200, &b);
        return;
    }
    const char *id = ULID_TEXT(run->id);
    json_kv_cstr(&w, "id", id);
    if (replayed) {
        json_kv_bool(&w, "replayed", true);
        http_res_header(c->req, "Idempotency-Replayed", "true");
    }
    json_w_end(&w);
    http_res_headerf(c->req, "Location", "/v1/runs/%s", id);
    api_send_json(c, 202, &b);
}

static void refuse_path(struct api_call *c)
{
    api_fail(c, 404, "not_found", "a hook's path is /v1/hooks/JOB/HOOK");
}

/* Splits the path's parameter "JOB/HOOK". Returns false after sending a 404. */
static bool hook_names(struct api_call *c, struct str *ret_job, struct str *ret_hook)
{
    struct str path = str_of(c->param);
    ptrdiff_t slash = str_find(path, '/');

    if (slash < 1 || str_find(str_slice(path, (size_t)slash + 1, path.n), '/') >= 0) {
        refuse_path(c);
        return false;
    }
    *ret_job = str_slice(path, 0, (size_t)slash);
    *ret_hook = str_slice(path, (size_t)slash + 1, path.n);
    return true;
}

/* Describes the call of a hook from the request, without its headers and body. */
static struct triggers_hook_call call_of(const struct api_call *c)
{
    struct triggers_hook_call call = { .method = c->head->method,
                                       .query = c->head->query,
                                       .from = http_req_peer(c->req) };
    struct str names = str_of(c->param);
    size_t at = 0;

    (void)str_split(&names, '/', &call.job);
    (void)str_split(&names, '/', &call.hook);
    for (int slashes = 0; at < c->head->path.n; at++) { /* skip /v1/hooks/JOB/HOOK */
        if (c->head->path.p[at] == '/' && ++slashes == 5) {
            break;
        }
    }
    call.path = str_slice(c->head->path, at, SIZE_MAX);
    return call;
}

static struct triggers_hook_rules find_rules(const struct api_call *c)
{
    const struct triggers_hook_call call = call_of(c);

    return triggers_get_hook_http_options(c->api->node, &call);
}

/* Does the request go to the handler of an open function URL, which answers challenges itself? */
static bool is_for_handler(const struct api_call *c)
{
    const struct triggers_hook_rules rules = find_rules(c);

    return rules.is_open && rules.is_function_url && rules.serves;
}

static void refuse_method(struct api_call *c, const char *methods)
{
    AUTO_BUF struct buf allow = BUF_INIT(2 * strlen(methods) + 1);

    for (struct str rest = str_of(methods), one; str_split(&rest, ' ', &one);) {
        (void)buf_addf(&allow, "%s%.*s", allow.len != 0 ? ", " : "", STR_ARG(one));
    }
    http_res_header(c->req, "Allow", buf_cstr(&allow));
    api_fail(c, 405, "method_not_allowed", "method not allowed; this web hook accepts only %s",
             buf_cstr(&allow));
}

/* Answers the CORS preflight of a listed origin. Returns false for any other request. */
static bool answer_preflight(struct api_call *c, const char *methods)
{
    const struct str method = http1_header(c->head, "Access-Control-Request-Method");
    const struct str headers = http1_header(c->head, "Access-Control-Request-Headers");

    if (!c->has_listed_origin || !str_eqs(c->head->method, "OPTIONS") || method.n == 0) {
        return false;
    }
    if (method.n + headers.n > ECHO_MAX) {
        api_fail(c, 400, "bad_request",
                 "the CORS preflight request lists over %d bytes of header names", ECHO_MAX);
        return true;
    }
    if (!str_matches(method, str_of(methods))) {
        refuse_method(c, methods);
        return true;
    }
    http_res_headerf(c->req, "Access-Control-Allow-Methods", "%.*s", STR_ARG(method));
    if (headers.n != 0) {
        http_res_headerf(c->req, "Access-Control-Allow-Headers", "%.*s", STR_ARG(headers));
    }
    http_res_header(c->req, "Access-Control-Max-Age", "600");
    api_send_text(c, 204, NULL, STR(""));
    return true;
}

/* Responds and returns true if the call is not a POST to exactly /v1/hooks/JOB/HOOK. Only
 * some hooks accept another method or a longer path, and an unauthorized caller gets the same
 * response as for a hook that does not exist. Returns false, without responding, for a plain POST.
 */
static bool refuse_unusual(struct api_call *c, const struct triggers_hook_call *call)
{
    if (str_eqs(call->method, "OPTIONS")) {
        http_res_header(c->req, "Allow", "POST, GET, HEAD, OPTIONS");
        api_send_text(c, 204, NULL, STR(""));
        return true;
    }
    if (call->hook.n == 0 || call->path.n != 0) {
        refuse_path(c);
        return true;
    }
    if (!str_eqs(call->method, "POST")) {
        http_res_header(c->req, "Allow", "POST, OPTIONS");
        api_fail(c, 405, "method_not_allowed",
                 "method not allowed; use POST, or list the method under \"methods\" in "
                 "the web hook's trigger_options");
        return true;
    }
    return false;
}

/* Responds with the value of a query parameter, as text. Returns false if it is absent. */
static bool echo(struct api_call *c, const char *name)
{
    char text[ECHO_MAX + 1];

    if (http1_query(c->head->query, name, 0, text, sizeof text) != 0 || text[0] == '\0') {
        return false;
    }
    api_send_text(c, 200, "text/plain", str_of(text));
    return true;
}

static void hook_answered(void *arg, const struct answer_error *error, const struct run *run,
                          bool replayed)
{
    struct api_call *c = arg;
    const struct triggers_hook_call call = call_of(c);
    const struct triggers_hook_rules rules = find_rules(c);

    if (error != NULL && error->code == ANSWER_UNAUTHORIZED && refuse_unusual(c, &call)) {
        return;
    }
    if (error != NULL || rules.wait_ms == 0 || c->api->closing) {
        api_answer_hook(c, error, run, replayed);
        return;
    }
    if (rules.origins != NULL) { /* only a run's own response may be cached */
        http_res_header(c->req, "Vary", "Origin");
    }
    api_audit_accepted(c, run, 202);
    (void)str_copy(c->hook_tenant, sizeof c->hook_tenant,
                   str_of(base_tenant_of(c->api->node, call.job)));
    struct api_reply wanted = { .form = rules.is_function_url ? API_REPLY_FUNCTION_URL
                                                              : API_REPLY_HOOK_OUTPUT,
                                .wait_ms = rules.wait_ms };
    (void)str_copy(wanted.text, sizeof wanted.text, call.hook);
    api_reply_send(c, run, replayed, &wanted);
}

static void hook_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    struct http1_header headers[HTTP1_HEADERS_MAX];
    struct triggers_hook_call call = call_of(c);

    call.body = body;
    call.headers = headers;
    call.headers_len = api_headers_of(c->head, headers);
    const struct trigger_hook_request sent = { .headers = headers,
                                               .headers_len = call.headers_len };
    call.client = trigger_url_find_client_ip(&sent, str_of(call.from),
                                             c->api->node->settings.http.trusted_proxies);
    if (status == -EFBIG) {
        triggers_record_oversized_hook(c->api->node, &call);
    }
    if (!event_ok(c, status)) {
        return;
    }
    /* Echo validationToken, with which Microsoft Graph and SharePoint validate a hook's URL. This
     * is done for any name, so it does not reveal which hooks exist. */
    if (body.n == 0 && str_eqs(call.method, "POST") && call.path.n == 0 && !is_for_handler(c) &&
        (echo(c, "validationToken") || echo(c, "validationtoken"))) {
        return;
    }
    triggers_receive_hook(c->api->node, &call, hook_answered, c);
}

/* Guards a hook without a signature. Host is checked, or a web page could call it; and the node of
 * `agent dev` serves only its own user. Returns false after sending a 403. */
static bool page_may(struct api_call *c)
{
    uint32_t uid = 0;

    if (!find_rules(c).is_open) {
        return true;
    }
    /* In the user namespace of `agent dev`, its user has the id 0. */
    if (c->api->node->settings.is_rootless &&
        (!http_req_find_owner(c->req, c->api->opt.socket_diag, &uid) || uid != 0)) {
        api_fail(c, 403, "forbidden_host",
                 "only the user who started 'agent dev' can call its hooks without a signature");
        return false;
    }
    return api_host_may(c);
}

void api_hook(struct api_call *c)
{
    const struct triggers_hook_call call = call_of(c);
    const struct triggers_hook_rules rules = find_rules(c);

    if (!page_may(c) || answer_preflight(c, rules.methods)) {
        return;
    }
    if (!rules.serves && rules.is_open && rules.is_function_url) {
        refuse_method(c, rules.methods);
    } else if (rules.serves || !refuse_unusual(c, &call)) {
        http_req_read_all(c->req, c->api->node->settings.http.max_event_bytes, hook_body, c);
    }
}

/* Handles a GET on a hook's URL: either a sender's validation request, or a call of a hook that
 * accepts GET. WebSub and Meta validate with hub.verify_token, which must be the hook's secret or
 * one line of it. */
void api_hook_greet(struct api_call *c)
{
    const struct triggers_hook_call call = call_of(c);
    const bool may_ask = call.hook.n != 0 && call.path.n == 0 && !is_for_handler(c);
    char token[ECHO_MAX + 1] = "";

    if (!page_may(c)) {
        return;
    }
    if (!may_ask ||
        http1_query(c->head->query, "hub.challenge", 0, token, sizeof token) == -ENOENT) {
        /* Dropbox validates a hook's URL with ?challenge=. That is echoed for any name, so it does
         * not reveal which hooks exist. */
        if (!may_ask || !echo(c, "challenge")) {
            api_hook(c);
        }
        return;
    }
    (void)http1_query(c->head->query, "hub.verify_token", 0, token, sizeof token);
    if (!triggers_verify_hook_token(c->api->node, call.job, call.hook, str_of(token)) ||
        !echo(c, "hub.challenge")) {
        api_fail(c, 401, "unauthorized",
                 "there is no such hook, or hub.verify_token is not its secret");
    }
    mem_wipe(token, sizeof token);
}

static void sign_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    AUTO_BUF struct buf lines = BUF_INIT(16 * 1024);
    struct buf b = BUF_INIT(64 * 1024);
    struct str job;
    struct str hook;
    struct str rest;
    struct str line;
    struct json_w w;
    struct err e = { 0 };

    if (!event_ok(c, status) || !hook_names(c, &job, &hook)) {
        return;
    }
    const char *secret = triggers_get_hook_secret(c->api->node, job, hook);
    if (secret[0] != '\0' && !api_tenant_sees(c, secret)) {
        api_fail(c, 403, "forbidden", "the hook's secret does not belong to this tenant");
        return;
    }
    int rc = triggers_hook_sign(c->api->node, job, hook, body, &lines, &e);
    if (rc != 0) {
        api_fail(c, rc == -ENOENT ? 404 : 422, rc == -ENOENT ? "not_found" : "cannot_sign", "%s",
                 err_text(&e));
        return;
    }
    json_w_begin(&w, &b);
    json_kv_arr(&w, "headers");
    rest = buf_str(&lines);
    while (str_split(&rest, '\n', &line)) {
        json_w_str(&w, str_trim(line));
    }
    json_w_end(&w);
    json_w_end(&w);
    api_send_json(c, 200, &b);
}

void api_hook_sign(struct api_call *c)
{
    http_req_read_all(c->req, c->api->node->settings.http.max_event_bytes, sign_body, c);
}

/* ---- events ---- */

/* Parses the body's events into ret. Returns their number, or -Exxx. */
static int events_read(struct api_call *c, struct str body, struct trigger_cloudevent *ret,
                       struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct http1_header headers[HTTP1_HEADERS_MAX];
    enum trigger_event_mode mode =
        trigger_event_get_content_mode(http1_header(c->head, "Content-Type"));
    size_t n = 0;
    int made = 0;
    int rc;

    if (mode == TRIGGER_EVENT_BINARY) {
        n = api_headers_of(c->head, headers);
        rc = trigger_event_from_headers(headers, n, body, &ret[0], e);
        return rc == 0 ? 1 : rc;
    }
    rc = json_parse(body.p, body.n, &trigger_event_limits, &doc, e);
    if (rc != 0) {
        return rc;
    }
    const struct json *root = json_root(doc);
    if (mode == TRIGGER_EVENT_STRUCTURED) {
        rc = trigger_event_from_json(root, &ret[0], e);
        return rc == 0 ? 1 : rc;
    }
    if (root->type != JSON_ARRAY || root->count > TRIGGER_EVENT_BATCH_MAX) {
        return err_say(e, -EINVAL, "a batch of events must be a JSON array of at most %d events",
                       TRIGGER_EVENT_BATCH_MAX);
    }
    JSON_EACH (one, root) {
        rc = trigger_event_from_json(one, &ret[made], e);
        if (rc != 0) {
            (void)err_prefix(e, "event %d", made);
            for (int i = 0; i < made; i++) {
                trigger_event_release(&ret[i]);
            }
            return rc;
        }
        made++;
    }
    return made;
}

static void events_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    char wanted[RUN_JOB_CAP] = "";
    struct err e = { 0 };

    if (!event_ok(c, status)) {
        return;
    }
    struct trigger_cloudevent *events = mem_calloc(TRIGGER_EVENT_BATCH_MAX, sizeof *events);
    int n = events_read(c, body, events, &e);
    if (n < 0) {
        api_fail(c, 400, "bad_event", "%s", err_text(&e));
    } else {
        triggers_receive_events(c->api->node, &c->caller, str_of(api_tenant_jobs(c, wanted)),
                                c->head, events, (size_t)n, api_answer_accepted, c);
    }
    for (int i = 0; i < n; i++) {
        trigger_event_release(&events[i]);
    }
    mem_free(events);
}

void api_event_post(struct api_call *c)
{
    const enum trigger_event_mode mode =
        trigger_event_get_content_mode(http1_header(c->head, "Content-Type"));

    if (mode != TRIGGER_EVENT_BINARY && !api_encoding_ok(c)) {
        return;
    }
    if (mode == TRIGGER_EVENT_OTHER) {
        api_fail(c, 415, "unsupported_media_type",
                 "events must be sent as application/cloudevents+json, "
                 "application/cloudevents-batch+json, or with ce-* headers");
        return;
    }
    http_req_read_all(c->req, c->api->node->settings.http.max_event_bytes, events_body, c);
}

/* ---- the handshake of CloudEvents' HTTP WebHook specification, section 4 ---- */

/* Checks that the value of WebHook-Request-Origin is a host name. */
static bool origin_ok(struct str s)
{
    return s.n != 0 && s.n <= HOOK_ORIGIN_MAX && str_is_alnum_or(s, ".-:");
}

/* Answers the OPTIONS request with which a CloudEvents sender asks whether it may deliver here;
 * returns false for other requests. Every origin is allowed, because each delivery must carry its
 * own token or signature. So the handshake needs no token, and does not reveal which hooks exist.
 */
bool api_handshake(struct api_call *c)
{
    struct str origin = http1_header(c->head, "WebHook-Request-Origin");
    char text[HOOK_ORIGIN_MAX + 1];

    if (!str_eqs(c->head->method, "OPTIONS") ||
        !(str_eqs(c->head->path, "/v1/events") || str_starts(c->head->path, "/v1/hooks/")) ||
        !origin_ok(origin) || is_for_handler(c) || str_copy(text, sizeof text, origin) != 0) {
        return false;
    }
    api_headers(c);
    http_res_header(c->req, "WebHook-Allowed-Origin", text);
    if (http1_header(c->head, "WebHook-Request-Rate").p != NULL) {
        http_res_header(c->req, "WebHook-Allowed-Rate", "*");
    }
    http_res_header(c->req, "Allow", "POST, OPTIONS");
    http_res_send(c->req, 200, NULL, NULL, 0);
    return true;
}

/* ---- triggers ---- */

void api_trigger_list(struct api_call *c)
{
    static const char *const names[] = { "job", NULL };
    char job[RUN_JOB_CAP];

    if (api_query_known(c, names) && api_query_job(c, job)) {
        triggers_list(c->api->node, str_of(job), api_answer_text, c);
    }
}

/* Builds the headers of a test event. "Agent-Test-X-Event" becomes X-Event, and takes precedence
 * over the request's own X-Event. */
static size_t test_headers_of(const struct http1_head *head,
                              struct http1_header dst[HTTP1_HEADERS_MAX])
{
    static const char prefix[] = "agent-test-";
    struct http1_header all[HTTP1_HEADERS_MAX];
    size_t len = api_headers_of(head, all);
    size_t n = 0;

    for (int own = 0; own <= 1; own++) {
        for (size_t i = 0; i < len; i++) {
            struct str name = all[i].name;
            bool plain = !str_ieqs(str_slice(name, 0, sizeof prefix - 1), prefix);
            if (plain == (own != 0)) {
                name = plain ? name : str_slice(name, sizeof prefix - 1, name.n);
                dst[n++] = (struct http1_header){ name, all[i].value };
            }
        }
    }
    return n;
}

/* Sends the result of a trigger's test. Its member "parts" quotes conditions from the job's
 * document, so only a token with the read scope gets that. */
static void test_came(void *arg, const struct answer_error *error, struct str text)
{
    struct api_call *c = arg;

    api_answer_without(c, error, text, caller_has(&c->caller, TOKEN_READ) ? "" : "parts");
}

static void test_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    struct http1_header headers[HTTP1_HEADERS_MAX];
    struct triggers_input in = { .body = body, .headers = headers, .query = c->head->query };
    char topic[TRIGGER_TOPIC_MAX + 1];

    if (!event_ok(c, status) || !api_query_text(c, "topic", "a topic", topic, sizeof topic)) {
        return;
    }
    in.topic = str_of(topic);
    in.headers_len = test_headers_of(c->head, headers);
    triggers_test_trigger(c->api->node, str_of(c->param), &in, test_came, c);
}

void api_trigger_test(struct api_call *c)
{
    http_req_read_all(c->req, c->api->node->settings.http.max_event_bytes, test_body, c);
}

static void fire_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;

    if (event_ok(c, status)) {
        triggers_fire_manually(c->api->node, &c->caller, str_of(c->param), STR(""), c->head, body,
                               api_answer_hook, c);
    }
}

void api_trigger_fire(struct api_call *c)
{
    http_req_read_all(c->req, c->api->node->settings.http.max_event_bytes, fire_body, c);
}

/* Reads a required query parameter. Returns false after sending a 400. */
static bool read_query_time(struct api_call *c, const char *name, char dst[QUERY_TIME_CAP])
{
    if (http1_query(c->head->query, name, 0, dst, QUERY_TIME_CAP) != 0 || dst[0] == '\0') {
        api_fail(c, 400, "bad_request", "query parameter '%s' must be a time", name);
        return false;
    }
    return true;
}

void api_trigger_times(struct api_call *c)
{
    static const char *const names[] = { "from", "to", NULL };
    char from[QUERY_TIME_CAP];
    char to[QUERY_TIME_CAP];

    if (api_query_known(c, names) && read_query_time(c, "from", from) &&
        read_query_time(c, "to", to)) {
        triggers_list_past_schedule_times(c->api->node, str_of(c->param), str_of(from), str_of(to),
                                          api_answer_text, c);
    }
}

static void on_backfill_body(void *arg, struct http_req *req, int status, struct str body)
{
    static const char *const names[] = { "at", NULL };
    struct api_call *c = arg;
    char at[QUERY_TIME_CAP];

    if (event_ok(c, status) && api_query_known(c, names) && read_query_time(c, "at", at)) {
        triggers_fire_manually(c->api->node, &c->caller, str_of(c->param), str_of(at), c->head,
                               body, api_answer_hook, c);
    }
}

void api_trigger_backfill(struct api_call *c)
{
    http_req_read_all(c->req, c->api->node->settings.http.max_event_bytes, on_backfill_body, c);
}

void api_trigger_pause(struct api_call *c)
{
    triggers_set_paused(c->api->node, &c->caller, str_of(c->param), true, api_answer_text, c);
}

void api_trigger_resume(struct api_call *c)
{
    triggers_set_paused(c->api->node, &c->caller, str_of(c->param), false, api_answer_text, c);
}

/* ---- secrets ---- */

static bool secret_name_ok(struct api_call *c)
{
    if (!caller_has(&c->caller, TOKEN_ADMIN) && api_secret_is_reserved(str_of(c->param))) {
        api_fail(
            c, 403, "forbidden_scope",
            "'%.64s' is a login to a registry or a secret of the node, and needs the scope admin",
            c->param);
        return false;
    }
    if (job_name_ok(str_of(c->param))) {
        return true;
    }
    api_fail(c, 422, "bad_name",
             "a secret's name must consist of letters, digits, '.', '_', '-', and "
             "have at most %d characters",
             JOB_NAME_MAX);
    return false;
}

/* Returns the text of a body that is a JSON string, as generated clients send it, and any other
 * body as it is. */
static struct str unquote_secret(const struct api_call *c, struct str body, struct json_doc **doc)
{
    if (str_starts(body, "\"") &&
        str_starts(http1_header(c->head, "Content-Type"), "application/json") &&
        json_parse(body.p, body.n, NULL, doc, NULL) == 0) {
        (void)json_str(json_root(*doc), &body);
    }
    return body;
}

static void secret_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    AUTO_JSON struct json_doc *doc = NULL;

    if (!api_body_ok(c, status, CLUSTER_SECRET_MAX)) {
        return;
    }
    body = unquote_secret(c, text_unmarked(body), &doc);
    if (body.n == 0) {
        api_fail(c, 422, "empty", "a secret must have 1 to %d bytes", CLUSTER_SECRET_MAX);
        return;
    }
    struct err e = { .code = 0 };
    if (base_rows_admit(c->api->node, c->caller.prefix, TABLE_SECRET, str_of(c->param),
                        body.n + SEAL_OVERHEAD, &e) != 0) {
        api_fail(c, 507, "table_full", "%s", err_text(&e));
    } else {
        cluster_secret_put(c->api->node, str_of(c->param), body, api_answer_text, c);
    }
}

void api_secret_put(struct api_call *c)
{
    if (secret_name_ok(c)) {
        http_req_read_all(c->req, CLUSTER_SECRET_MAX, secret_body, c);
    }
}

void api_secret_delete(struct api_call *c)
{
    if (secret_name_ok(c)) {
        cluster_secret_delete(c->api->node, str_of(c->param), api_answer_text, c);
    }
}

static void secrets_came(void *arg, const struct answer_error *error, struct str text)
{
    struct api_call *c = arg;
    const struct api_tenant t = api_tenant_of(c);
    struct buf b = BUF_INIT(API_JSON_MAX);

    if (error != NULL || caller_has(&c->caller, TOKEN_ADMIN)) {
        api_answer_text(c, error, text);
        return;
    }
    api_tenant_show_secrets(&t, text, &b);
    api_send_json(c, 200, &b);
}

void api_secret_list(struct api_call *c)
{
    cluster_secret_list(c->api->node, secrets_came, c);
}
