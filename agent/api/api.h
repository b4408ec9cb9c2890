/*
 * api - the HTTP interface of a node: /v1, health, metrics, the dashboard, and the entry to the
 * image registry (/v2).
 *
 * It owns the HTTP server on one listening socket, finds the route (api_routes.h), authorizes the
 * request (Host, Origin, tokens and their scopes), and translates between HTTP and node.h. It
 * streams payloads into spool/, and outputs and logs out of runs/. It keeps no state that outlives
 * a request.
 */
#ifndef AGENT_API_API_H
#define AGENT_API_API_H

#include "agent/node/node.h"
#include "common/err.h"
#include "common/json.h"
#include "common/loop/http_server.h"
#include "common/token.h"

struct api;

enum { API_PROJECT_CAP = 65 };

/* A run that calls the API on its sandbox's loopback. */
struct api_run_caller {
    struct ulid run; /* the run's id, or the worker's if the sandbox is a worker */
    char token[TOKEN_TEXT_CAP];
    char project[API_PROJECT_CAP]; /* "iron.project" of its job; "": none */
    char prefix[TOKEN_PREFIX_CAP]; /* "iron.prefix" of its job */
};

struct api_options {
    struct node *node; /* outlives the api */
    int listen_fd;     /* ownership passes to the api, even on failure */
    /* Serves /v2/…, and owns the request from then on. With sees_all the caller may read every
     * repository; otherwise only those that the request names. If this is NULL, /v2 gives 404. */
    void (*registry)(void *arg, struct http_req *req, bool sees_all);
    void *registry_arg;
    /* Sends an error for a request under /v2 in the registry's own format, after any headers have
     * been added. If this is NULL, the usual error format is used. */
    void (*registry_error)(struct http_req *req, int status, const char *code, const char *message);
    /* Serves IronWorker's paths. It owns the request from then on, and checks the token itself.
     * `task` is NULL for a request to the node's port, whose Host and Origin are checked here. If
     * this callback is NULL, those paths give 404. */
    void (*iron)(void *arg, struct http_req *req, const struct api_run_caller *task);
    /* Writes a JSON array of the cluster's members as gossip sees them. NULL gives an empty
     * array. */
    void (*members)(void *arg, struct json_w *w);
    /* Writes the body of GET /v1/table: the rows of this type ("": all) after the cursor `after`
     * ("": from the start). -EINVAL: unknown type or invalid cursor. NULL gives an empty table. */
    int (*table)(void *arg, struct str type, struct str after, size_t limit, struct buf *out);
    /* Appends further metrics in Prometheus text format. May be NULL. */
    void (*metrics)(void *arg, struct buf *out);
    /* Schedules a drain, after which the node leaves the cluster and the process ends. A NULL
     * grace_ms means sandbox.grace, or an earlier call's value. Runs are stopped early enough for
     * their own grace to end within deadline_ms; UINT64_MAX: no deadline. If this callback is NULL,
     * the node cannot leave. */
    void (*leave)(void *arg, const uint64_t *grace_ms, uint64_t deadline_ms);
    /* Looks up the hash of a token that `tokens` lacks among root's logins. `node` is the node
     * whose login counts; NULL: that of any member. May be NULL. */
    bool (*find_root)(void *arg, const uint8_t *hash, const char *node, struct token *ret);
    /* Does a node without tokens serve this local user? NULL: it serves everybody. */
    bool (*admit_user)(void *arg, uint32_t uid);
    int socket_diag; /* to find a client's user: common/sys/sys_socket_owner.h. Borrowed */
    void *arg;       /* passed to iron, members, table, metrics, leave, find_root and admit_user */
    /* Write the audit trail into the node's data directory. Otherwise audit lines go only to the
     * log. */
    bool keeps_trail;
    /* While this returns true, audit records wait in memory. Needed with keeps_trail. */
    bool (*is_disk_stalled)(const struct node *n);
    /* NULL: plain HTTP. The server keeps a reference. */
    struct tls_context *tls;
    /* The accepted tokens. Ownership passes to the api, even on failure. NULL: no token is
     * required. */
    struct token_table *tokens;
};

/* Starts the server, with limits and names from the node's settings. Returns 0, -ENOMEM, or a libuv
 * error. */
int api_start(const struct api_options *opt, struct api **ret, struct err *e);
/* Replaces the tokens that come from auth.tokens_file, and takes ownership of `tokens`. Open
 * requests that were made with a removed token, or by a user whom admit_user now refuses, are
 * ended. */
void api_set_tokens(struct api *a, struct token_table *tokens);
/* Applies the connection timeouts from the node's reloaded settings. */
void api_reload(struct api *a);
/* The last step of a leave: moves the acts in the audit trail to a member that stays. Calls fn from
 * the loop when they have moved or cannot move; GET /v1/nodes/NODE/leave says which. Needs
 * keeps_trail. */
void api_audit_hand_over(struct api *a, void (*fn)(void *arg), void *arg);

/* ---- for code that translates another API into this one (uv_api_iron.c) ---- */

/* Looks up a token by its text, and binds req to it, so that the request ends when the token is
 * revoked or expires. On a node without tokens, *ret is an unnamed admin token. -EACCES: e says
 * what is wrong with the token. */
int api_token_find(struct api *a, struct http_req *req, struct str text, struct token *ret,
                   struct err *e);
/* Opens an in-process connection to this API (see http_server_connect()). Requests on it may state
 * their rights instead of a token: "Authorization: Inner SCOPES NAME [PREFIX]". Members trust that
 * header from each other, too. */
int api_connect(struct api *a);
#define API_INNER_SCHEME "Inner "

/* Stops accepting, gives open requests grace_ms to finish, and then closes them. Requests that
 * follow output, wait for a run or stream events end at once. on_closed is called last, from the
 * loop, after the api is freed. */
void api_close(struct api *a, unsigned grace_ms, void (*on_closed)(void *arg), void *arg);

#endif
