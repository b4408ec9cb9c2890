/* The full member's side of uv_api_forward.h: restores a request as the runner's client sent it. */
#include <errno.h>

#include "agent/api/uv_api_forward.h"

struct client_request {
    struct http1_head head;
    struct api_socket socket;
    struct http1_header headers[];
};

static int parse_socket(struct str text, struct api_socket *ret)
{
    struct str id = STR("");
    struct str kind = STR("");
    struct str job = STR("");

    (void)(str_split(&text, ' ', &id) && str_split(&text, ' ', &kind) &&
           str_split(&text, ' ', &job));
    ret->is_worker = str_eqs(kind, "worker");
    return ulid_parse(id, &ret->caller.run) == 0 && str_copy(ret->job, sizeof ret->job, job) == 0 &&
                   str_copy(ret->submits, sizeof ret->submits, text) == 0
               ? 0
               : -EINVAL;
}

/* A hook's job sees the headers, and a signature may cover them. */
static void restore_head(const struct http1_head *sent, struct str host, struct client_request *r)
{
    r->head = *sent;
    r->head.headers = r->headers;
    r->head.headers_len = 0;
    for (size_t i = 0; i < sent->headers_len; i++) {
        struct http1_header h = sent->headers[i];
        h.value = str_ieqs(h.name, "Host") ? host : h.value;
        if (!str_ieqs(h.name, API_CLIENT_HEADER) && !str_ieqs(h.name, API_CLIENT_RUN_HEADER) &&
            !str_ieqs(h.name, "Agent-Node")) {
            r->headers[r->head.headers_len++] = h;
        }
    }
}

/* Returns false after sending an error response. */
static bool check_runner(struct api_call *c, struct str name, struct str flags)
{
    const struct node *n = c->api->node;

    /* Without TLS a page in a browser could claim to be a runner. Only a page with a rebound name
     * can send these headers. */
    if (!http_req_is_tls(c->req) && !api_host_may(c)) {
        return false;
    }
    if (member_find(n, name) == NULL) {
        api_fail(c, 503, "unknown_peer", "node '%s' does not know the runner '%.*s' yet",
                 n->settings.node.name, STR_ARG(name));
        return false;
    }
    if (str_find(flags, API_CLIENT_NEEDS_TOKEN) >= 0 && c->api->tokens == NULL) {
        api_fail(c, 502, "node_unreachable",
                 "the runner asks for tokens, but node '%s' does not: give both the same [auth]",
                 n->settings.node.name);
        return false;
    }
    return true;
}

bool api_unwrap_forwarded(struct api_call *c)
{
    const struct str run = http1_header(c->head, API_CLIENT_RUN_HEADER);
    struct str rest = http1_header(c->head, API_CLIENT_HEADER);
    struct str address = STR("");
    struct str flags = STR("");
    struct str runner;

    if (rest.p == NULL || c->socket != NULL || !api_peer_name(c, &runner)) {
        return true;
    }
    (void)(str_split(&rest, ' ', &address) && str_split(&rest, ' ', &flags));
    if (!check_runner(c, runner, flags)) {
        return false;
    }
    struct client_request *r =
        scope_alloc(scope_of(c), sizeof *r + c->head->headers_len * sizeof r->headers[0], NULL);
    if (run.p != NULL && parse_socket(run, &r->socket) != 0) {
        api_fail(c, 400, "bad_request", API_CLIENT_RUN_HEADER " is not valid");
        return false;
    }
    restore_head(c->head, rest.p != NULL ? rest : STR(""), r);
    c->head = &r->head;
    c->socket = run.p != NULL ? &r->socket : NULL;
    c->has_runners_host = str_find(flags, API_CLIENT_HOST_KNOWN) >= 0;
    c->is_runners_own = str_find(flags, API_CLIENT_INNER) >= 0;
    (void)str_copy(c->runner, sizeof c->runner, runner);
    http_req_set_peer(c->req, address);
    return true;
}
