/*
 * Authorization: Host and Origin, tokens and their scopes. Each check shows its error status.
 *
 *   Origin (403) ─┬─ no tokens here, or an open route ─> Host (403) ──────────────┬─> handler
 *                 └─ otherwise ─> token (401) ─> scope (403) ─> prefix (403, 404) ┘
 *
 * Before all that, a node without tokens checks which local user holds the client's socket (403).
 *
 * Web hooks are sent to host names that a node does not know. So api_hook() checks Host only for
 * hooks without a signature: a page in a browser cannot sign. A hook's "origins" pass the check of
 * Origin.
 *
 * A JWT takes the place of a token (uv_api_login.h). A proxy may have added it for a browser's
 * cookie, so it counts only if no page of another origin has caused the request.
 *
 * AWS's SDKs put a signature in Authorization, which a node cannot verify because it stores only
 * the hashes of tokens. On Lambda's paths the token is therefore sent as the session token.
 *
 * A refusal says what the token lacks, and never reveals what exists: it is decided before any
 * lookup, and a run of somebody else's job gets the same response as one that does not exist.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_invoke.h"
#include "agent/api/uv_api_login.h"
#include "agent/base/uv_tenants.h"
#include "agent/cluster/uv_fitness.h"
#include "agent/node/problems/uv_list.h"
#include "common/digest.h"
#include "common/sys/sys.h"

/* -- refusals -- */

static void refuse(struct api_call *c, int status, const char *code, const char *fmt, ...)
    __attribute__((format(printf, 4, 5)));

static void refuse(struct api_call *c, int status, const char *code, const char *fmt, ...)
{
    char detail[512];
    va_list ap;
    va_start(ap, fmt);
    (void)vsnprintf(detail, sizeof(detail), fmt, ap);
    va_end(ap);
    c->api->auth_refused_total++;
    if (!api_is_registry(c)) {
        api_fail(c, status, code, "%s", detail);
        return;
    }
    struct http_req *req = c->req;
    const struct api_options *opt = &c->api->opt;
    /* Answer a request under /v2 in the registry's error format, if there is a callback for that.
     */
    if (opt->registry_error != NULL) {
        opt->registry_error(req, status, status == 401 ? "UNAUTHORIZED" : "DENIED", detail);
    } else {
        api_fail(c, status, code, "%s", detail);
    }
}

/* Sends a 401. Only the registry uses the Basic challenge, because a browser would ask its user for
 * a password and then send that automatically. */
static void refuse_token(struct api_call *c, bool given, const char *why)
{
    if (api_is_registry(c)) {
        http_res_header(c->req, "WWW-Authenticate", "Basic realm=\"agent\", charset=\"UTF-8\"");
    } else {
        http_res_header(c->req, "WWW-Authenticate",
                        given ? "Bearer realm=\"agent\", error=\"invalid_token\""
                              : "Bearer realm=\"agent\"");
    }
    refuse(c, 401, "unauthorized", "%s", why);
}

/* -- local users -- */

/* Without TLS, Agent-Node is all that a node's request needs: it could claim to be a runner's. */
static bool is_open_to_all_users(const struct api_call *c, const struct api_route *route)
{
    return route != NULL && (route->scopes == 0 || strcmp(route->pattern, "/metrics") == 0) &&
           http1_header(c->head, "Agent-Node").p == NULL;
}

/* A client that has hung up never sees its refusal. That loses nothing if it only wanted to read,
 * or if it is a node, which tries again. */
static void note_unknown_user(const struct api_call *c)
{
    if (!str_among(c->head->method, "GET HEAD") && http1_header(c->head, "Agent-Node").p == NULL) {
        c->api->node->refused_user = (struct node_refused_user){ NODE_USER_UNKNOWN, sys_wall_us() };
    }
}

bool api_local_user_may(struct api_call *c, const struct api_route *route)
{
    const struct api *a = c->api;
    uint32_t uid = 0;

    if (!api_checks_local_users(a)) {
        return true;
    }
    if (c->socket != NULL || http_req_is_inner(c->req) || is_open_to_all_users(c, route)) {
        return true;
    }
    if (!http_req_find_owner(c->req, a->opt.socket_diag, &uid)) {
        note_unknown_user(c);
        refuse(c, 403, "forbidden_user",
               "this node serves only users of its own machine, and none of them holds this "
               "connection; for other clients, set auth.tokens_file");
        return false;
    }
    if (!a->opt.admit_user(a->opt.arg, uid)) {
        refuse(c, 403, "forbidden_user",
               "this node does not serve the local user %u: use sudo, or add %u to local_users in "
               "the section [auth] of agent.conf and run 'sudo systemctl reload agent' (or start "
               "the node with --auth.local_users=%u)",
               uid, uid, uid);
        return false;
    }
    /* Requests with a credential are checked again at a reload. This one is no token's hash. */
    http_req_set_credential(c->req, (const uint8_t[HTTP_CREDENTIAL_BYTES]){ 0 });
    return true;
}

/* -- host and origin -- */

bool api_is_host_known(const struct api_call *c)
{
    const struct str host = http1_header(c->head, "Host");

    return host.n == 0 || c->has_runners_host || api_host_ok(&c->api->hosts, host) ||
           api_host_named(c->api->node->settings.http.names, host);
}

/* Checks the Host header, and returns false after sending a 403. This guards against DNS rebinding:
 * a web page must not reach a local node through a name of its own that resolves to our address. */
bool api_host_may(struct api_call *c)
{
    struct str host = http1_header(c->head, "Host");
    if (!api_is_host_known(c)) {
        api_fail(c, 403, "forbidden_host",
                 "this node does not accept the host name '%.*s'; use its address, or add "
                 "the name to http.names in agent.conf",
                 (int)(host.n < 200 ? host.n : 200), host.p);
        return false;
    }
    return true;
}

/* Does the request come from the dashboard behind a proxy that changes Host? Only a browser sets
 * Sec-Fetch-Site. Such a proxy also hides a rebound name, so the origin must be in http.names. */
static bool is_own_page(const struct api_call *c, struct str origin)
{
    const ptrdiff_t slash = str_find(origin, '/');

    return str_eqs(http1_header(c->head, "Sec-Fetch-Site"), "same-origin") && slash > 0 &&
           api_host_named(c->api->node->settings.http.names,
                          str_slice(origin, (size_t)slash + 2, origin.n));
}

/* Checks the Origin header, against cross-origin requests from web pages. Returns false after
 * sending a 403. */
bool api_origin_may(struct api_call *c)
{
    struct str origin = http1_header(c->head, "Origin");
    if (origin.p != NULL && !api_origin_ok(origin, http1_header(c->head, "Host")) &&
        !is_own_page(c, origin)) {
        api_fail(c, 403, "forbidden_origin",
                 "cross-origin requests from other web pages are refused");
        return false;
    }
    return true;
}

bool api_page_may(struct api_call *c)
{
    return api_origin_may(c) && api_host_may(c);
}

/* -- tokens -- */

/* Gets the value of the single header that carries the token. Returns false after sending a 401. */
static bool token_header(struct api_call *c, struct str *ret, bool *ret_is_session)
{
    bool aws = api_invoke_is_path(c->head->path);
    bool session = aws && http1_header(c->head, "X-Amz-Security-Token").p != NULL;
    const char *name = session ? "X-Amz-Security-Token" : "Authorization";
    struct str more;
    size_t i = 0;
    if (!http1_header_next(c->head, name, &i, ret) ||
        (aws && !session && str_starts(*ret, "AWS4-"))) {
        refuse_token(c, false,
                     aws ? "a token is needed: give it to the SDK as its session token "
                           "(AWS_SESSION_TOKEN)"
                         : "a token is needed: 'Authorization: Bearer TOKEN' (the client takes "
                           "'agent login', AGENT_TOKEN or --token-file)");
        return false;
    }
    if (http1_header_next(c->head, name, &i, &more)) {
        refuse_token(c, true,
                     session ? "there is more than one X-Amz-Security-Token header"
                             : "there is more than one Authorization header");
        return false;
    }
    *ret_is_session = session;
    return true;
}

/* Gets the rights that the request's JWT gives. Returns false after sending an error response. */
static bool admit_jwt(struct api_call *c, struct token *ret)
{
    /* Links, images and scripts are requested without Origin, but with this header. */
    const struct str site = http1_header(c->head, "Sec-Fetch-Site");
    struct err e = { .code = 0 };

    if (site.p != NULL && !str_among(site, "same-origin none")) {
        refuse(c, 403, "forbidden_origin",
               "a login does not count for requests that other web pages cause");
        return false;
    }
    const int rc = api_login_admit(c, ret, &e);
    if (rc == -EAGAIN) {
        http_res_header(c->req, "Retry-After", "10");
        api_fail(c, 503, "issuer_unreachable", "%s", err_text(&e));
    } else if (rc == -EPERM) {
        refuse(c, 403, "forbidden_scope", "%s", err_text(&e));
    } else if (rc != 0) {
        refuse_token(c, true, err_text(&e));
    }
    return rc == 0;
}

/* Root's login counts at its own node's port, and wherever that node forwards the request. Returns
 * the node whose login the request may have, or NULL for any. */
static const char *find_login_node(const struct api_call *c)
{
    struct str peer;

    if (c->runner[0] != '\0') {
        return c->runner;
    }
    return api_peer_name(c, &peer) ? NULL : c->api->node->settings.node.name;
}

/* Returns the request's token, or NULL after sending an error response. Root's login and a JWT are
 * in no table, and their rights are returned in *unlisted. */
static const struct token *token_of(struct api_call *c, struct token *unlisted)
{
    char text[TOKEN_TEXT_CAP] = "";
    uint8_t hash[TOKEN_HASH_BYTES];
    struct str value;
    bool is_session = false;
    if (!token_header(c, &value, &is_session)) {
        return NULL;
    }
    if (api_login_is_offered(c->api, c->head)) {
        return admit_jwt(c, unlisted) ? unlisted : NULL;
    }
    int rc = is_session ? str_copy(text, sizeof(text), value)
                        : token_from_header(value, api_is_registry(c), text);
    rc = rc == 0 ? token_text_check(str_of(text)) : rc;
    if (rc == 0) {
        token_hash(str_of(text), hash);
    }
    mem_wipe(text, sizeof(text));
    if (rc != 0) {
        refuse_token(
            c, true,
            rc == -EILSEQ
                ? "the token is mistyped: its checksum is wrong"
                : "the credentials are not an agent API token; such a token begins with agt_");
        return NULL;
    }
    const struct token *t = token_table_find(c->api->tokens, hash);
    const struct api_options *opt = &c->api->opt;
    if (t == NULL && opt->find_root != NULL &&
        opt->find_root(opt->arg, hash, find_login_node(c), unlisted)) {
        return unlisted;
    }
    if (t != NULL) {
        node_note_token_use(c->api->node, t);
    }
    if (t == NULL && fitness_awaits_first_data(c->api->node)) {
        api_fail(c, 503, "starting", "this node is joining its cluster, and has no tokens yet");
    } else if (t == NULL) {
        refuse_token(c, true, "the token is not known here (revoked, or of another node)");
    } else if (token_expired(t, sys_wall_us())) {
        refuse_token(c, true, "the token has expired");
        t = NULL;
    } else {
        http_req_set_credential(c->req, hash);
    }
    return t;
}

/* Sets c->caller to the run of c->socket. */
static void admit_run(struct api_call *c)
{
    const struct api_socket *s = c->socket;

    c->caller = (struct caller){ .lacks = TOKEN_ALL & ~(unsigned)(TOKEN_CALL | TOKEN_READ) };
    (void)snprintf(c->caller.name, sizeof c->caller.name, API_RUN_CALLER "%s",
                   ULID_TEXT(s->caller.run));
    (void)str_copy(c->caller.prefix, sizeof c->caller.prefix,
                   str_of(base_tenant_of(c->api->node, str_of(s->job))));
    c->caller.tenant = c->caller.prefix[0] != '\0';
    http_req_set_user(c->req, c->caller.name);
    http_req_set_group(c->req, c->caller.prefix);
}

/* Authorizes a request on a sandbox's socket, or returns false after sending a 401. The socket
 * accepts only that sandbox's token, and requires it even on a node without tokens. */
static bool socket_may(struct api_call *c)
{
    char text[TOKEN_TEXT_CAP] = "";
    struct str value;
    bool is_session = false;
    if (c->runner[0] != '\0') { /* the runner has checked the token */
        admit_run(c);
        return true;
    }
    if (!token_header(c, &value, &is_session)) {
        return false;
    }
    const int rc =
        is_session ? str_copy(text, sizeof(text), value) : token_from_header(value, false, text);
    const bool may = rc == 0 && strlen(text) == TOKEN_TEXT_LEN &&
                     mem_equal_ct(text, c->socket->caller.token, TOKEN_TEXT_LEN);
    mem_wipe(text, sizeof(text));
    if (may) {
        admit_run(c);
    } else {
        refuse_token(c, true, "this port takes only the token that the run has as AGENT_TOKEN");
    }
    return may;
}

/* Checks that the token has the scopes in `needs`, and returns false after sending a 403. The
 * registry needs any one of them; all other routes need all. */
static bool scope_may(struct api_call *c, const struct token *t, unsigned needs)
{
    AUTO_BUF struct buf names = BUF_INIT(256);
    unsigned lacks = 0;
    if (c->has_jwt && (needs & TOKEN_JOIN) != 0) {
        refuse(c, 403, "forbidden_scope",
               "a login cannot join a node, even with the scope admin: use a join token");
        return false;
    }
    if (api_is_registry(c)) {
        lacks = token_has(t, needs) ? 0 : needs;
    } else {
        for (unsigned bit = 1; bit <= needs; bit <<= 1) {
            lacks |= token_has(t, needs & bit) ? 0 : needs & bit;
        }
    }
    if (lacks == 0) {
        return true;
    }
    token_scopes_write(&names, lacks);
    refuse(c, 403, "forbidden_scope", "this needs a token with the scope %s, which '%s' lacks",
           buf_cstr(&names), t->name);
    return false;
}

static bool prefix_may(struct api_call *c, const struct token *t)
{
    char job[512];
    bool may = true;
    if (t->prefix[0] == '\0') {
        return true;
    }
    if (api_is_registry(c)) {
        may = api_registry_covers(t->prefix, c->head->path, c->head->query);
    } else if (c->route == NULL) {
        may = true; /* an unknown path gets its 404 later */
    } else if (t->tenant) {
        may = api_tenant_may(t->prefix, c->route, str_of(c->param), c->head->query);
    } else if (c->route->reach == API_REACH_ALL) {
        may = false;
    } else if (c->route->reach == API_REACH_JOB) {
        may = token_covers(t, str_of(c->param));
    } else if (c->route->reach == API_REACH_IMAGE) {
        /* Refuse a ':': the name could be a registry's HOST:PORT/ followed by any repository. */
        may = token_covers(t, str_of(c->param)) && str_find(str_of(c->param), ':') < 0;
    } else if (c->route->reach == API_REACH_QUERY) {
        may = http1_query(c->head->query, "job", 0, job, sizeof(job)) == 0 &&
              token_covers(t, str_of(job));
    }
    if (!may) {
        refuse(c, 403, "forbidden_scope", "the token '%s' is for names that begin with '%s' only",
               t->name, t->prefix);
    }
    return may;
}

/* Returns true if the request needs no token because it comes from a node with a certificate, which
 * fetches images or reads the output of one of its runs that executes here. */
static bool peer_may(const struct api_call *c)
{
    struct str name;
    bool reads = str_eqs(c->head->method, "GET") || str_eqs(c->head->method, "HEAD");
    bool own = str_eqs(http1_header(c->head, "Agent-Hop"), "guest");
    return reads && (own || api_is_registry(c)) && http_req_is_tls(c->req) &&
           api_peer_name(c, &name);
}

/* A hook's job can see the request's headers, and must not get the JWT that a proxy has added for
 * a visitor. Returns false after sending a 403. */
static bool hook_may(struct api_call *c)
{
    if (api_login_is_for_cluster(c)) {
        refuse(c, 403, "forbidden",
               "a web hook takes no login: let the proxy pass /v1/hooks/ on without one");
        return false;
    }
    return true;
}

bool api_auth_may(struct api_call *c)
{
    struct api *a = c->api;
    bool open = c->route != NULL && c->route->scopes == 0;
    if (c->socket != NULL) {
        return socket_may(c);
    }
    const bool is_hook = open && c->route->is_hook;
    if (!(is_hook && api_hook_admit_origin(c)) && !api_origin_may(c)) {
        return false;
    }
    if (api_is_inner(c) && (api_inner_token(c) == NULL || !api_peer_is_member(c))) {
        /* "Authorization: Inner" is checked even on a node without tokens, because the header may
         * be forwarded to other nodes. */
        return false;
    }
    if (peer_may(c)) {
        http_req_set_user(c->req, "peer");
        return api_peer_is_member(c);
    }
    if (is_hook) {
        return hook_may(c);
    }
    if (a->tokens == NULL || open) {
        return api_host_may(c);
    }
    if (c->route != NULL && c->route->scopes == TOKEN_JOIN && !api_join_may(c)) {
        return false;
    }
    struct token unlisted;
    const struct token *t = api_is_inner(c) ? &a->inner : token_of(c, &unlisted);
    if (t == NULL) {
        return false;
    }
    c->caller = caller_of(t);
    http_req_set_user(c->req, t->name);
    http_req_set_group(c->req, t->prefix);
    unsigned needs = api_is_registry(c) ? api_registry_scopes(c->head->method)
                     : c->route != NULL ? c->route->scopes
                                        : 0;
    if (t->tenant && c->route != NULL) {
        needs = api_tenant_scopes(c->route, t->scopes);
    }
    if (c->route != NULL && c->route->is_call && token_has(t, TOKEN_CALL)) {
        needs = 0;
    }
    if (api_route_is_preview(c->route, c->head->query) && token_has(t, TOKEN_READ)) {
        needs = 0;
    }
    struct api_invoke_wishes wishes;
    if (c->route != NULL && api_invoke_is_path(c->head->path) &&
        api_invoke_wishes(c->head, &wishes, NULL) == 0 && wishes.tail) {
        needs |= TOKEN_READ; /* the response includes the run's log */
    }
    return scope_may(c, t, needs) && prefix_may(c, t);
}
