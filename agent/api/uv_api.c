/* The dispatcher: authorizes each request and calls its handler. Also starts and closes the
 * server. */
#include <stdio.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_invoke.h"
#include "agent/api/uv_api_forward.h"
#include "agent/api/uv_api_login.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/version.h"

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

/* Runs when the request's memory is freed. Only then does it stop counting against the limit of
 * output readers, because its pool job may have run until now. */
static void call_release(void *arg)
{
    struct api_call *c = arg;
    share_give(&c->as_follower);
}

static struct api_call *call_new(struct api *a, struct http_req *req)
{
    struct api_call *c = scope_open(&a->scope, sizeof(*c), call_release);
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

void api_call_go(struct api_call *c)
{
#define HANDLER(method, path, handler, ...) handler,
    static void (*const handlers[])(struct api_call * c) = { API_ROUTES(HANDLER) };

    handlers[c->route - api_routes](c);
}

static void run_seen(void *arg, const struct answer_error *error, const struct run *run,
                     bool replayed)
{
    struct api_call *c = arg;
    bool hidden =
        error == NULL && (run->job[0] == '\0' || !str_starts(str_of(run->job), c->caller.prefix));
    if (error != NULL && error->code != ANSWER_UNKNOWN_RUN) {
        api_fail_node(c, error);
    } else if (error != NULL || hidden) {
        /* The same response for a run that does not exist and for one that the caller may not
         * see. */
        api_fail(c, 404, "unknown_run", "no run '%.64s'", c->param);
    } else {
        api_call_go(c);
    }
}

/* Calls the route's handler. If the path names a run and the token has a prefix, first checks that
 * the run's job has that prefix. */
static void go_if_visible(struct api_call *c)
{
    struct ulid id;
    if (c->caller.prefix[0] == '\0' || c->route->reach != API_REACH_RUN) {
        api_call_go(c);
    } else if (api_param_run(c, &id)) {
        runs_get(c->api->node, id, run_seen, c);
    }
}

static void located(void *arg, const struct answer_error *error, struct str name)
{
    struct api_call *c = arg;
    char node[RUN_NODE_CAP];
    if (error != NULL) {
        api_fail_node(c, error);
    } else if (name.n != 0 && str_copy(node, sizeof(node), name) == 0) {
        api_proxy(c, node);
    } else {
        go_if_visible(c);
    }
}

/* Starts routing a request about a run that is not in this node's queue, and returns true; returns
 * false for other requests. The request goes to the node that accepted the run (its entry node)
 * while that is alive. The entry node, or any node once it is gone, looks for the node that took
 * the run over. So there are at most two hops. */
bool api_proxy_run(struct api_call *c)
{
    struct node *n = c->api->node;
    char owner[RUN_NODE_CAP];
    struct str hop = http1_header(c->head, "Agent-Hop");
    struct ulid id;
    if (c->route->reach != API_REACH_RUN || (hop.p != NULL && !str_eqs(hop, "1")) ||
        ulid_parse_any(str_of(c->param), &id) != 0 ||
        (runs_is_in_local_queue(n, id) && !fitness_is_node_isolated(n))) {
        return false;
    }
    if (runs_is_in_local_queue(n, id)) {
        api_fail(c, 503, "unfit",
                 "node '%s' is unfit, and its record of this run may be outdated: ask another node",
                 n->settings.node.name);
    } else if (hop.p == NULL && runs_get_entry_node_name(n, id, owner)) {
        api_proxy(c, owner);
    } else {
        runs_find_node_of_run(n, id, located, c);
    }
    return true;
}

static void call_dispatch(struct api_call *c, enum api_found found, const struct api_match *m)
{
    if (found == API_FOUND && c->socket != NULL) {
        api_socket_go(c);
    } else if (found == API_FOUND) {
        if (!api_proxy_run(c)) {
            go_if_visible(c);
        }
    } else if (found == API_NO_METHOD) {
        http_res_header(c->req, "Allow", m->allow);
        if (str_eqs(c->head->method, "OPTIONS")) {
            api_headers(c);
            http_res_send(c->req, 204, NULL, NULL, 0);
        } else {
            api_fail(c, 405, "method_not_allowed", "method not allowed; use %s", m->allow);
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

/* Counts the request against its token prefix's share of the open requests, since waiting requests
 * hold connections. Returns false after sending a 429. The server itself enforces the total limit.
 */
static bool request_admit(struct api_call *c)
{
    const uint64_t most = c->api->node->settings.http.max_connections;

    if (share_take(&c->api->requests, most, &c->as_request, c->caller.prefix, 1) ||
        c->caller.prefix[0] == '\0') {
        return true;
    }
    http_res_header(c->req, "Retry-After", "1");
    api_fail(c, 429, "queue_full",
             "tokens with the prefix '%s' have used up their share of open requests "
             "(http.max_connections); try again later",
             c->caller.prefix);
    return false;
}

/* Tells a client that asks where it can go on when this node fails: at some full members, live ones
 * first, and last at this node. */
static void name_members(struct api_call *c)
{
    enum { NAMED_MAX = 4 };
    const struct node *n = c->api->node;
    AUTO_BUF struct buf names = BUF_INIT(4096);
    char own[SETTINGS_TEXT_MAX];
    size_t named = 0;

    for (int pass = 0; pass < 2; pass++) {
        LIST_EACH (pos, member_list(n)) {
            const struct member *m = LIST_ITEM(pos, struct member, link);
            if (m->alive == (pass == 0) && m->tls && !m->is_runner && !m->foreign &&
                named++ < NAMED_MAX) {
                (void)buf_addf(&names, strchr(m->host, ':') != NULL ? "[%s]:%u," : "%s:%u,",
                               m->host, m->port);
            }
        }
    }
    http_res_headerf(c->req, "Agent-Members", "%s%s", buf_cstr(&names),
                     cluster_get_own_address(n, own));
}

static void serve_call(struct api_call *c, enum api_found found, const struct api_match *m)
{
    const struct api *a = c->api;
    struct http_req *req = c->req;

    if (!api_auth_may(c) || !request_admit(c)) {
        return;
    }
    if (c->socket == NULL && c->caller.name[0] != '\0' &&
        http1_header(c->head, "Agent-Members").n != 0) {
        name_members(c);
    }
    if (c->socket == NULL && api_is_registry(c) && a->opt.registry != NULL) {
        if (!api_tenant_may_tag(c)) {
            return;
        }
        /* The registry takes the HTTP request over, so free our api_call first. */
        bool sees_all = c->caller.prefix[0] == '\0';
        http_req_set_arg(req, NULL, NULL);
        call_done(c, false);
        a->opt.registry(a->opt.registry_arg, req, sees_all);
        return;
    }
    call_dispatch(c, found, m);
}

/* Serves a request that has waited for the keys of its JWT's issuer. */
static void resume_call(struct api_call *c)
{
    struct api_match m;
    const enum api_found found = api_route_find(c->head->method, c->head->path, &m);

    serve_call(c, found, &m);
}

void api_request(struct api *a, struct http_req *req, const struct api_socket *socket)
{
    struct api_match m;
    struct api_call *c = call_new(a, req);
    c->socket = socket;
    const enum api_found found = api_route_find(c->head->method, c->head->path, &m);
    if (!api_local_user_may(c, m.route) || !api_unwrap_forwarded(c)) {
        return;
    }
    if (c->socket == NULL && api_is_peer(c)) {
        api_peer(c);
        return;
    }
    if (found == API_FOUND) {
        c->route = m.route;
        c->second = m.second;
        (void)str_copy(c->param, sizeof(c->param), str_of(m.param));
        if (api_invoke_is_path(c->head->path)) {
            api_invoke_aim(c);
        }
    } else if (m.route != NULL && m.route->is_hook) {
        c->route = m.route; /* a hook's caller has no token, and gets 400 instead of 401 */
    }
    if (api_forward_if_runner(c)) {
        return;
    }
    api_audit_begin(c);
    if (c->socket == NULL && api_is_iron(c) && a->opt.iron != NULL) {
        if (a->tokens != NULL ? api_origin_may(c) : api_page_may(c)) {
            http_req_set_arg(req, NULL, NULL);
            call_done(c, false);
            a->opt.iron(a->opt.arg, req, NULL);
        }
        return;
    }
    if ((c->socket == NULL && api_handshake(c)) || api_login_await_keys(c, resume_call)) {
        return;
    }
    serve_call(c, found, &m);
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
    if (api_trail_flush(&a->trail, a->node->settings.audit.max_bytes) < 0) {
        log_warn("audit: the last records could not be written");
    }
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
    if (a->forwarder != NULL) {
        a->servers++;
        http_client_close(TAKE(a->forwarder), api_server_gone, a);
        return;
    }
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
    api_tokens_start(a, opt->tokens);
    int rc = opt->keeps_trail ? api_audit_start(a, e) : 0;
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
    api_issuers_update(a);
    *ret = a;
    return 0;
}

void api_reload(struct api *a)
{
    const struct http_server_options opt = times(&a->node->settings.http);

    http_server_set_times(a->server, &opt);
    if (a->issuers != NULL || a->node->settings.issuers.lines[0] != '\0') {
        api_issuers_update(a);
        api_tokens_renew(a);
    }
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
