/* The runner's side of uv_api_forward.h. Bodies stream both ways with back-pressure. */
#include "agent/api/uv_api_forward.h"

#include <limits.h>

#include "common/loop/http_client.h"
#include "common/rendezvous.h"

enum {
    TRIES_MAX = 4,
    CHECK_MS = 1000,
    UNSENT_MAX = 1024 * 1024, /* more than the HTTP client queues before it asks for a pause */
};

struct forward {
    struct api_call *call;
    struct http_call *up;
    char member[RUN_NODE_CAP];
    uint32_t tried[TRIES_MAX]; /* the ids of members; the last is that of `member` */
    size_t tries;
    struct buf unsent; /* the body so far, for the next member, until a connection is open */
    bool has_body_ended;
};

/* ---- which requests, and to which member ---- */

static bool is_about_runner(const struct api_call *c)
{
    const struct str pattern = str_of(c->route->pattern);

    if (str_starts(pattern, "/v1/nodes/")) {
        return base_is_self(c->api->node, str_of(c->param)) && !str_eqs(c->head->method, "DELETE");
    }
    /* The status and the lists are also how the operator learns that no full member is there. */
    return str_among(pattern, "/ /ui/{file} /healthz /readyz /metrics /openapi.json /v1/status "
                              "/v1/problems /v1/nodes /v1/members /v1/table /v1/images/prune");
}

static bool is_served_by_runner(const struct api_call *c)
{
    const bool is_read = str_among(c->head->method, "GET HEAD");
    struct str peer;

    if (c->socket != NULL) {
        return false;
    }
    if (api_is_registry(c)) {
        return is_read && api_peer_name(c, &peer);
    }
    if (api_is_iron(c)) {
        return api_is_hop(c) && str_ends(c->head->path, "/progress");
    }
    if (c->route == NULL || c->route->is_hook) {
        return false;
    }
    /* Members ask about attempts and workers, and have caches deleted. */
    return is_about_runner(c) || (api_is_hop(c) && (is_read || c->route->merge == API_MERGE_ALL ||
                                                    c->route->reach == API_REACH_WORKER));
}

static bool was_tried(const struct forward *f, uint32_t id)
{
    for (size_t i = 0; i < f->tries; i++) {
        if (f->tried[i] == id) {
            return true;
        }
    }
    return false;
}

/* Members that accept runs come first. Among equals a runner always chooses the same member,
 * because the requests of an image's upload must reach one node. */
static uint64_t weigh_member(const struct node *n, const struct member *m)
{
    const uint64_t rank = (m->draining || fitness_is_unfit(m->fitness) ? 0U : 4U) +
                          (m->state == GOSSIP_SUSPECT ? 0U : 2U) +
                          (m->fitness == FITNESS_ACTIVE ? 1U : 0U);

    return rank << 61 | rendezvous_weight(n->id32, m->id) >> 3;
}

static const struct member *choose_member(const struct forward *f)
{
    const struct node *n = f->call->api->node;
    const struct member *best = NULL;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (!m->is_runner && member_takes_requests(m) && !was_tried(f, m->id) &&
            (best == NULL || weigh_member(n, m) > weigh_member(n, best))) {
            best = m;
        }
    }
    return f->tries < TRIES_MAX ? best : NULL;
}

/* ---- headers ---- */

static bool is_connection_header(struct str name)
{
    return str_iamong(name, "Connection Content-Length Keep-Alive Transfer-Encoding Upgrade");
}

static bool is_request_header_dropped(const struct api_call *c, struct str name)
{
    return is_connection_header(name) ||
           str_iamong(name, "Host Expect Agent-Hop Agent-Node Agent-Can-Wait " API_CLIENT_HEADER
                            " " API_CLIENT_RUN_HEADER) ||
           (c->socket != NULL && str_iamong(name, "Authorization X-Amz-Security-Token"));
}

static void add_request_headers(const struct api_call *c, struct http_call *up)
{
    const struct api_socket *s = c->socket;
    const char *address = http_req_peer(c->req);

    for (size_t i = 0; i < c->head->headers_len; i++) {
        const struct http1_header *h = &c->head->headers[i];
        if (!is_request_header_dropped(c, h->name)) {
            const struct str pieces[] = { h->name, STR(": "), h->value, STR("\r\n") };
            for (size_t k = 0; k < ARRAY_LEN(pieces); k++) {
                http_call_header_lines(up, pieces[k]);
            }
        }
    }
    http_call_headerf(up, API_CLIENT_HEADER, "%s %c%c%c %.*s", address[0] != '\0' ? address : "-",
                      api_is_host_known(c) ? API_CLIENT_HOST_KNOWN : '-',
                      http_req_is_inner(c->req) ? API_CLIENT_INNER : '-',
                      c->api->tokens != NULL ? API_CLIENT_NEEDS_TOKEN : '-',
                      STR_ARG(http1_header(c->head, "Host")));
    if (s != NULL) {
        http_call_headerf(up, API_CLIENT_RUN_HEADER, "%s %s %s %s", ULID_TEXT(s->caller.run),
                          s->is_worker ? "worker" : "run", s->job, s->submits);
    }
    peer_add_node_header(c->api->node, up);
}

/* ---- the response ---- */

static void resume_response(void *arg, struct http_req *req)
{
    const struct forward *f = arg;

    if (f->up != NULL) {
        http_call_resume(f->up);
    }
}

static void relay_head(void *arg, struct http_call *up, const struct http1_head *head)
{
    struct forward *f = arg;
    struct http_req *req = f->call->req;
    char name[HTTP1_HEAD_MAX];

    for (size_t i = 0; i < head->headers_len; i++) {
        const struct http1_header *h = &head->headers[i];
        if (!is_connection_header(h->name) && !str_iamong(h->name, "Date Server") &&
            str_copy(name, sizeof name, h->name) == 0) {
            http_res_headerf(req, name, "%.*s", STR_ARG(h->value));
        }
    }
    if (http1_header(head, "Agent-Answered-By").p == NULL) {
        http_res_header(req, "Agent-Answered-By", f->member);
    }
    http_res_begin_length(req, head->status >= 200 && head->status <= 599 ? head->status : 502,
                          head->has_length ? head->length : UINT64_MAX, resume_response, f);
}

static void relay_data(void *arg, struct http_call *up, struct str data)
{
    const struct forward *f = arg;

    if (!http_res_write(f->call->req, data.p, data.n)) {
        http_call_pause(up);
    }
}

/* The member may have acted on the request, so the status is not 503. */
static void fail_forward(struct forward *f, const char *why)
{
    struct api_call *c = f->call;

    f->up = http_call_cancel(f->up);
    api_due_clear(c);
    if (http_res_started(c->req)) {
        http_res_abort(c->req);
    } else {
        api_fail(c, 502, "node_unreachable", "node '%s': %s", f->member, why);
    }
}

static bool send_to_next_member(struct forward *f);

static void finish_forward(void *arg, struct http_call *up, int rc, int status, const char *why)
{
    struct forward *f = arg;

    f->up = NULL;
    api_due_clear(f->call);
    http_req_resume(f->call->req);
    if (rc == 0) {
        http_res_end(f->call->req);
    } else if (http_call_started(up) || http_res_started(f->call->req)) {
        fail_forward(f, why != NULL ? why : err_name(rc));
    } else {
        (void)send_to_next_member(f);
    }
}

/* Responses have no time limit, so gossip has to say that a silent member is gone. */
static void check_member(struct api_call *c)
{
    struct forward *f = c->state;

    if (member_find_live_by_id(c->api->node, f->tried[f->tries - 1]) != NULL) {
        api_due_set(c, CHECK_MS, check_member);
    } else if (http_call_started(f->up)) {
        fail_forward(f, "it is no longer a live member");
    } else {
        f->up = http_call_cancel(f->up);
        (void)send_to_next_member(f);
    }
}

/* ---- the request ---- */

static bool has_body(const struct http1_head *head)
{
    return head->chunked || head->has_length;
}

static void resume_body(void *arg, struct http_call *up)
{
    http_req_resume(((struct forward *)arg)->call->req);
}

static void send_body(void *arg, struct http_req *req, struct str data)
{
    struct forward *f = arg;

    if (f->up == NULL) {
        return;
    }
    if (http_call_started(f->up)) {
        buf_release(&f->unsent);
    } else {
        (void)buf_addstr(&f->unsent, data);
    }
    if (!http_call_write(f->up, data.p, data.n)) {
        http_req_pause(req);
    }
}

static void end_body(void *arg, struct http_req *req, int status)
{
    struct forward *f = arg;

    f->has_body_ended = true;
    if (f->up != NULL && status == 0) {
        http_call_write_end(f->up);
    } else if (f->up != NULL) {
        fail_forward(f, "the request's body could not be read");
    }
}

static struct http_call *create_call(struct forward *f, const struct member *m)
{
    struct api_call *c = f->call;
    const struct http1_head *head = c->head;
    const struct http_call_events events = { .on_head = relay_head,
                                             .on_data = relay_data,
                                             .on_drain = resume_body,
                                             .on_done = finish_forward,
                                             .arg = f,
                                             .scope = c->scope };
    const struct http_client_options options = {
        .per_host_max = (unsigned)c->api->node->settings.http.max_connections,
        .response_timeout_ms = UINT_MAX,
        .body_timeout_ms = UINT_MAX,
    };
    char method[64];
    char target[HTTP1_TARGET_MAX + 1];
    struct http_target to;

    if (buf_error(&f->unsent) != 0 || str_copy(method, sizeof method, head->method) != 0 ||
        str_copy(target, sizeof target, head->target) != 0 ||
        !peer_find_address(c->api->node, str_of(m->name), &to)) {
        return NULL;
    }
    if (c->api->forwarder == NULL) {
        c->api->forwarder = http_client_start(c->api->loop, &options);
    }
    return http_call_new(c->api->forwarder, &to, method, target, UINT64_MAX, &events);
}

/* Returns false after sending a 503: no member has got a byte of the request. */
static bool send_to_next_member(struct forward *f)
{
    struct api_call *c = f->call;
    const struct member *m = choose_member(f);

    if (m == NULL) {
        api_fail(c, 503, "node_unreachable",
                 "node '%s' is a runner, and reaches no full member that could take the request",
                 c->api->node->settings.node.name);
        return false;
    }
    if ((f->up = create_call(f, m)) == NULL) {
        /* Pool: each request has one call, and the member limits open requests per token prefix. */
        api_fail(c, 503, "queue_full", "the request cannot be forwarded to node '%s'", m->name);
        return false;
    }
    f->tried[f->tries++] = m->id;
    (void)str_copy(f->member, sizeof f->member, str_of(m->name));
    add_request_headers(c, f->up);
    if (has_body(c->head)) {
        http_call_body_stream(f->up, c->head->has_length ? c->head->length : UINT64_MAX);
    }
    http_call_send(f->up);
    if (f->unsent.len != 0 && !http_call_write(f->up, f->unsent.data, f->unsent.len)) {
        http_req_pause(c->req);
    }
    if (f->has_body_ended) {
        http_call_write_end(f->up);
    }
    api_due_set(c, CHECK_MS, check_member);
    return true;
}

static void release_forward(void *p)
{
    buf_release(&((struct forward *)p)->unsent);
}

bool api_forward_if_runner(struct api_call *c)
{
    if (!base_is_runner(c->api->node) || is_served_by_runner(c)) {
        return false;
    }
    if (c->runner[0] != '\0') { /* two runners must not pass a request back and forth */
        api_fail(c, 503, "node_unreachable", "node '%s' has become a runner",
                 c->api->node->settings.node.name);
        return true;
    }
    struct forward *f =
        c->socket == NULL || api_auth_may(c) ? api_state_new(c, sizeof *f, release_forward) : NULL;
    if (f == NULL) {
        return true;
    }
    f->call = c;
    buf_init(&f->unsent, UNSENT_MAX);
    api_audit_omit_record(c);
    if (send_to_next_member(f) && has_body(c->head)) {
        const struct http_body_sink sink = { .on_data = send_body, .on_end = end_body, .arg = f };
        http_req_read(c->req, UINT64_MAX, &sink);
    }
    return true;
}
