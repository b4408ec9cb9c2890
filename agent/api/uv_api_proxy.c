/*
 * Forwards requests that another node must answer: those about its runs, or about the node itself.
 *
 *   client ─> this node ─ Agent-Hop ─> that node     (a second hop only after a run's failover)
 *
 * Bodies stream both ways with back-pressure. The client's token is forwarded and checked again
 * there: a request gains no rights by coming from a node.
 */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/api/uv_api_login.h"
#include "agent/api/uv_api_reply.h"
#include "common/loop/http_client.h"

struct proxy {
    struct api_call *call;
    struct http_call *up;
    char node[RUN_NODE_CAP];
    int status;
    bool is_login_refused; /* the other node does not accept a JWT that is valid here */
    bool body_left;        /* more of the request's body is still to come */
    void (*on_refused)(struct api_call *c); /* only for api_proxy_reply() */
};

static const char *const request_headers[] = {
    "Authorization", "Accept", "Content-Type",         "Idempotency-Key", "Range",
    "If-Match",      "Prefer", "X-Amz-Security-Token", "X-Amz-Log-Type",  "amz-sdk-invocation-id",
    "User-Agent"
};
static const char *const answer_headers[] = { "Location",
                                              "Content-Location",
                                              "ETag",
                                              "Agent-Missing",
                                              "Agent-Run",
                                              "Agent-State",
                                              "Retry-After",
                                              "Accept-Ranges",
                                              "Content-Range",
                                              "Preference-Applied",
                                              "Allow",
                                              "WWW-Authenticate",
                                              "Idempotency-Replayed",
                                              "x-amzn-RequestId",
                                              "X-Amzn-ErrorType",
                                              "X-Amz-Function-Error",
                                              "X-Amz-Executed-Version",
                                              "X-Amz-Log-Result" };

bool api_is_hop(const struct api_call *c)
{
    return http1_header(c->head, "Agent-Hop").p != NULL;
}

static void proxy_stop(struct api_call *c)
{
    if (http_res_started(c->req)) {
        http_res_abort(c->req);
    } else {
        struct proxy *p = c->state;
        p->up = http_call_cancel(p->up);
        api_fail(c, 503, "draining", "the node is stopping");
    }
}

static const char *text_of(struct str s, char *dst, size_t cap)
{
    return s.p != NULL && str_copy(dst, cap, s) == 0 ? dst : NULL;
}

static void answer_drained(void *arg, struct http_req *req)
{
    struct proxy *p = arg;
    if (p->up != NULL) {
        http_call_resume(p->up);
    }
}

static void begin_response(struct proxy *p, const struct http1_head *head)
{
    struct api_call *c = p->call;
    char type[256];
    p->status = head->status;
    http_res_header(c->req, "Agent-Answered-By", p->node);
    const char *content = text_of(http1_header(head, "Content-Type"), type, sizeof(type));
    if (str_eqs(c->head->method, "HEAD") && head->has_length) {
        http_res_send_length(c->req, head->status, content, head->length);
    } else if (head->status == 204 || str_eqs(c->head->method, "HEAD")) {
        http_res_send(c->req, head->status, content, NULL, 0);
    } else {
        http_res_begin(c->req, head->status, content, answer_drained, p);
    }
}

static void on_head(void *arg, struct http_call *up, const struct http1_head *head)
{
    struct proxy *p = arg;
    struct api_call *c = p->call;
    char value[6144]; /* X-Amz-Log-Result is 4 KiB in base64 */
    if (c->has_jwt && head->status == 401) {
        p->is_login_refused = true;
        return;
    }
    api_headers(c);
    for (size_t i = 0; i < ARRAY_LEN(answer_headers); i++) {
        const char *v = text_of(http1_header(head, answer_headers[i]), value, sizeof(value));
        if (v != NULL) {
            http_res_header(c->req, answer_headers[i], v);
        }
    }
    begin_response(p, head);
}

static void on_data(void *arg, struct http_call *up, struct str data)
{
    struct proxy *p = arg;
    if (p->status != 0 && p->status != 204 && !str_eqs(p->call->head->method, "HEAD") &&
        !http_res_write(p->call->req, data.p, data.n)) {
        http_call_pause(up);
    }
}

static void on_done(void *arg, struct http_call *up, int rc, int status, const char *why)
{
    struct proxy *p = arg;
    struct api_call *c = p->call;
    p->up = NULL;
    c->on_stop = NULL;
    bool streams = http_res_started(c->req);
    if (p->on_refused != NULL && p->status == 0) {
        p->on_refused(c);
    } else if (p->is_login_refused) {
        api_fail(
            c, 502, "node_unreachable",
            "node '%s' does not accept this login: it needs the same [issuers] and [logins] as this node",
            p->node);
    } else if (rc == 0 && p->status != 204 && !str_eqs(c->head->method, "HEAD")) {
        http_res_end(c->req);
    } else if (rc != 0 && streams) {
        http_res_abort(c->req);
    } else if (rc != 0) {
        api_fail(c, rc == -ETIMEDOUT ? 504 : 502, "node_unreachable", "node '%s': %s", p->node,
                 why != NULL ? why : err_name(rc));
    }
}

static void body_room(void *arg, struct http_call *up)
{
    struct proxy *p = arg;
    if (p->body_left) {
        http_req_resume(p->call->req);
    }
}

static void body_data(void *arg, struct http_req *req, struct str data)
{
    struct proxy *p = arg;
    if (p->up != NULL && !http_call_write(p->up, data.p, data.n)) {
        http_req_pause(req);
    }
}

static void body_end(void *arg, struct http_req *req, int status)
{
    struct proxy *p = arg;
    p->body_left = false;
    if (status == 0 && p->up != NULL) {
        http_call_write_end(p->up);
    } else if (status != 0 && !http_res_started(p->call->req)) {
        p->up = http_call_cancel(p->up);
        (void)api_body_ok(p->call, status, p->call->api->node->settings.http.max_body_bytes);
    }
}

/* Sends the client's request on to the other node. If `instead` is not NULL, these extra headers
 * (name, value, …, NULL) are sent in place of the body. */
static void send_up(struct proxy *p, const struct http_target *to, const char *const *instead)
{
    static const struct http_call_events none = {
        .on_head = on_head, .on_data = on_data, .on_drain = body_room, .on_done = on_done
    };
    struct api_call *c = p->call;
    struct http_call_events events = none;
    char text[2048];
    char target[HTTP1_TARGET_MAX + 1];
    bool body =
        instead == NULL && (c->head->chunked || (c->head->has_length && c->head->length > 0));
    const bool has_token = c->socket == NULL && !c->has_jwt;
    events.arg = p;
    events.scope = c->scope;
    (void)text_of(c->head->method, text, sizeof(text));
    if (str_copy(target, sizeof(target), c->head->target) != 0 || target[0] != '/') {
        /* Pool: no tenant can use up the outgoing calls, because each request has at most one, and
         * open requests are limited per token prefix. */
        api_fail(c, 503, "queue_full", "the request cannot be forwarded to the other node");
        return;
    }
    p->up =
        http_call_new(peer_get_stream_client(c->api->node), to, text, target, UINT64_MAX, &events);
    for (size_t i = 0; i < ARRAY_LEN(request_headers); i++) {
        const char *v = text_of(http1_header(c->head, request_headers[i]), text, sizeof(text));
        if (v != NULL && (has_token || !str_among(str_of(request_headers[i]),
                                                  "Authorization X-Amz-Security-Token"))) {
            http_call_header(p->up, request_headers[i], v);
        }
    }
    if (c->has_jwt) {
        api_login_forward(c, p->up);
    }
    /* From a run's socket: only this node knows the run's token and has checked it, so send the
     * run's rights instead. */
    if (c->socket != NULL) {
        http_call_headerf(p->up, "Authorization", API_INNER_SCHEME "read,submit %s %s",
                          c->caller.name, c->caller.prefix);
    }
    for (size_t i = 0; instead != NULL && instead[i] != NULL; i += 2) {
        http_call_header(p->up, instead[i], instead[i + 1]);
    }
    if (instead != NULL || api_prefer_wait(c->head, 1) > 0) {
        /* Allow the longest wait: the response comes only when the run has ended. */
        http_call_wait_limit(p->up, UINT16_MAX);
    }
    http_call_header(p->up, "X-Request-Id", c->request_id);
    http_call_header(p->up, "Agent-Hop", api_is_hop(c) ? "2" : "1");
    peer_add_node_header(c->api->node, p->up);
    if (body) {
        http_call_body_stream(p->up, c->head->has_length ? c->head->length : UINT64_MAX);
    }
    http_call_send(p->up);
    if (body) {
        const struct http_body_sink sink = { .on_data = body_data, .on_end = body_end, .arg = p };
        p->body_left = true;
        http_req_read(c->req, c->api->node->settings.http.max_body_bytes, &sink);
    }
}

void api_proxy(struct api_call *c, const char *node)
{
    api_proxy_instead(c, node, NULL);
}

void api_proxy_instead(struct api_call *c, const char *node, const char *const *headers)
{
    struct http_target to;
    if (!peer_find_address(c->api->node, str_of(node), &to)) {
        api_fail(c, 502, "node_unreachable", "node '%s' is not reachable now", node);
        return;
    }
    struct proxy *p = api_state_new(c, sizeof(*p), NULL);
    p->call = c;
    (void)str_copy(p->node, sizeof(p->node), str_of(node));
    c->on_stop = proxy_stop;
    send_up(p, &to, headers);
}

bool api_proxy_node(struct api_call *c)
{
    struct http_target to;
    if (base_is_self(c->api->node, str_of(c->param)) || api_is_hop(c) ||
        !peer_find_address(c->api->node, str_of(c->param), &to)) {
        return false;
    }
    api_proxy(c, c->param);
    return true;
}

/* Is this a header that the relaying node writes itself, or that is not for the client? */
static bool is_hop_header(struct str name)
{
    return str_iamong(name, "Connection Content-Length Content-Type Date Keep-Alive Server "
                            "Transfer-Encoding " API_REPLY_HEADER);
}

static void on_reply_head(void *arg, struct http_call *up, const struct http1_head *head)
{
    struct proxy *p = arg;
    char name[HTTP1_HEAD_MAX / 2];
    if (http1_header(head, API_REPLY_HEADER).p == NULL) {
        return;
    }
    api_due_clear(p->call);
    p->call->on_stop = api_abort;
    for (size_t i = 0; i < head->headers_len; i++) {
        if (!is_hop_header(head->headers[i].name) &&
            !api_hook_owns_header(p->call, head->headers[i].name) &&
            str_copy(name, sizeof name, head->headers[i].name) == 0) {
            http_res_headerf(p->call->req, name, "%.*s", STR_ARG(head->headers[i].value));
        }
    }
    begin_response(p, head);
}

void api_proxy_reply(struct api_call *c, struct str node, const char *target,
                     void (*on_refused)(struct api_call *c))
{
    struct node *n = c->api->node;
    struct proxy *p = scope_alloc(c->scope, sizeof(*p), NULL);
    const struct http_call_events events = { .on_head = on_reply_head,
                                             .on_data = on_data,
                                             .on_done = on_done,
                                             .arg = p,
                                             .scope = c->scope };
    struct http_target to;
    if (!peer_find_address(n, node, &to)) {
        on_refused(c);
        return;
    }
    p->up = http_call_new(peer_get_stream_client(n), &to, "GET", target, UINT64_MAX, &events);
    p->call = c;
    p->on_refused = on_refused;
    (void)str_copy(p->node, sizeof(p->node), node);
    http_call_wait_limit(p->up, UINT16_MAX);
    http_call_header(p->up, "X-Request-Id", c->request_id);
    peer_add_node_header(n, p->up);
    http_call_send(p->up);
}
