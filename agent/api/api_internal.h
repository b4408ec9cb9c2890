/*
 * api_internal - what the uv_ files of agent/api share.
 *
 * A struct api_call is one request. It lives in a scope (common/loop/scope.h) that ends when the
 * request is over, and it is the `arg` of every callback of node.h.
 *
 * A handler that waits keeps its data in c->state, from api_state_new(). A request has one state at
 * a time: for example that of a submit, and then that of the response. Pool jobs and calls to other
 * nodes belong to the state's scope. The deadline, the watch and pending callbacks from the node
 * end with the state too.
 */
#ifndef AGENT_API_INTERNAL_H
#define AGENT_API_INTERNAL_H

#include "agent/api/api.h"
#include "agent/api/api_routes.h"
#include "agent/api/api_tenant.h"
#include "agent/api/sys_trail.h"
#include "common/json.h"
#include "common/list.h"
#include "common/log.h"
#include "common/loop/scope.h"
#include "common/share.h"
#include "common/sys/sys_body.h"

enum {
    API_EVENT_CLIENTS_MAX = 256,
    API_FOLLOWERS_MAX = 1024,
    API_REQUEST_ID_CAP = 129,
    API_JSON_MAX = 64 * 1024 * 1024, /* largest response; a page of 1,000 runs is about 2 MiB */
    API_POLL_MS = 60,
    API_HEARTBEAT_MS = 15000,
};

/* The hand-over of the audit trail's acts in a leave (uv_api_audit_leave.c). */
struct api_audit_leave {
    bool has_begun, has_ended;
    struct err error; /* why acts stay on this node; its code is 0 if none do */
    unsigned failures;
    char receiver[RUN_NODE_CAP];
    struct api_trail_cursor cursor;
    struct scope_timer timer;
    void (*fn)(void *arg);
    void *arg;
};

struct api {
    struct loop_owner owner;
    struct scope scope; /* the parent of all requests */
    struct loop *loop;
    struct node *node;
    struct http_server *server;
    struct http_client *forwarder; /* a runner's calls to full members; NULL before the first */
    unsigned servers;      /* HTTP servers still open: the node's, and one per sandbox socket */
    struct list sockets;   /* struct api_socket */
    struct list terminals; /* the terminals of debug runs (uv_api_terminals.c) */
    struct api_options opt;
    struct api_hosts hosts;
    struct list calls;
    struct token_table *file_tokens; /* from auth.tokens_file; NULL: no token is required */
    /* file_tokens plus the cluster's tokens; NULL if file_tokens is NULL */
    struct token_table *tokens;
    struct scope_timer expiry_timer;
    int64_t expiry_us;           /* Unix time when the next of these tokens expires; 0: none does */
    struct api_issuers *issuers; /* NULL until the settings name an issuer */
    uint64_t auth_refused_total;
    struct token inner; /* the result of the last api_inner_token() */
    struct log_limit refused_limit;
    uint64_t join_busy_ms[256]; /* rate limit of join attempts, by address (uv_api_keys.c) */
    struct api_trail trail;
    struct scope_timer trail_timer; /* runs while the trail holds records in memory */
    struct log_limit trail_limit;
    struct ulid_gen audit_ids;
    struct api_audit_leave audit_leave;
    struct share_pool requests, event_clients, followers;
    uint64_t event_drops_total; /* event readers that were dropped for being too slow */
    uint64_t spool_next;
    struct receiver_pool *receivers; /* NULL before the first upload */
    char spool_salt[17];
    char server_name[64];
    void (*on_closed)(void *arg);
    void *closed_arg;
    bool closing; /* open requests may finish, but none may begin to wait */
};

/* When a run calls the API, its caller name is this prefix and the run's id. That cannot collide
 * with a token's name, which has no colon. */
#define API_RUN_CALLER "run:"

/* The API on the loopback of one sandbox. It outlives its requests. */
struct api_socket {
    struct list link;
    struct api *api;
    struct api_run_caller caller;
    bool is_worker;
    char job[RUN_JOB_CAP];
    /* the jobs that the run may start, as patterns for str_matches() */
    char submits[JOB_SUBMITS_MAX * (JOB_NAME_MAX + 1)];
    int fd; /* the listening socket, until the server takes it */
    struct http_server *server;
};

struct api_call;
typedef void api_change_fn(struct api_call *c, const struct run *run);

struct api_call {
    struct api *api;
    struct http_req *req;
    const struct http1_head *head;
    const struct api_route *route;   /* NULL: an unknown path, or one of the registry */
    const struct api_socket *socket; /* NULL: the request came to the node's own port */
    struct run *step; /* the step that a run asks about, while the pipeline's root is read */
    struct list link;
    struct scope_timer due;
    struct scope_defer due_now;
    void (*on_due)(struct api_call *c);
    struct watch *watch;
    api_change_fn *on_change; /* set by api_wait() */
    /* owns `state` and all that the handler waits for; NULL: there is no state */
    struct scope *scope;
    void *state; /* the handler's data; also NULL while api_state_work() has it on a pool thread */
    void (*on_stop)(struct api_call *c); /* called when the server stops: respond now */
    char param[API_PARAM_CAP];           /* the path's first parameter, decoded */
    struct str second;                   /* the path's second parameter, not decoded */
    char request_id[API_REQUEST_ID_CAP];
    struct caller caller;
    char runner[RUN_NODE_CAP]; /* the runner that forwarded the request (uv_api_forward.h), or "" */
    bool has_runners_host;     /* Host is a name of that runner */
    bool is_runners_own;       /* that runner's own process made the request */
    bool has_jwt;              /* the caller was admitted by a JWT and a rule of [logins] */
    /* while the request waits for an issuer's keys: that issuer, and what to call afterwards */
    const struct api_issuer *awaited_issuer;
    void (*on_keys)(struct api_call *c);
    bool failed;            /* the response is an error */
    bool has_listed_origin; /* the Origin of a call to a web hook is among its "origins" */
    struct share_claim as_request, as_event_client, as_follower;
    /* For a web hook, which has no token: the tenant of its job, against whose limits the request
     * counts. */
    char hook_tenant[TOKEN_PREFIX_CAP];
    struct {
        struct ulid run;
        const char *state; /* NULL: the response is not a partial result */
    } partial;             /* set by api_check_result() */
};

/* -- uv_api_state.c: what a request holds while it waits -- */

/* Allocates zeroed memory for the handler's data as c->state, in a new c->scope, with `release` as
 * for scope_alloc(). The request's previous state, if any, is ended first. Returns NULL after
 * sending a 503. */
void *api_state_new(struct api_call *c, size_t size, scope_fn *release);
/* Counts the request among those that read runs' outputs. Returns false if the callers with its
 * token's prefix have reached their share of API_FOLLOWERS_MAX. */
bool api_reader_admit(struct api_call *c);
/* api_state_new() for a request that reads outputs. At most API_FOLLOWERS_MAX such requests are
 * open. */
void *api_reader_new(struct api_call *c, size_t size, scope_fn *release);
/* Allocates more memory in c->scope, such as a pool job. Returns NULL after sending a 503. */
void *api_state_alloc(struct api_call *c, size_t size, scope_fn *release);
/* Uses the whole state as a pool job: runs work(state) on a pool thread, then done(c) on the
 * loop. */
void api_state_work(struct api_call *c, scope_fn *work, scope_fn *done);
/* Ends the state and cancels all of the request's pending callbacks. The state's memory stays valid
 * until control returns to the loop. */
void api_state_end(struct api_call *c);
/* Cancels the request's timer (api_due_set()), its watch on a run and on_stop, but keeps c->state.
 */
void api_wait_end(struct api_call *c);
/* Calls fn once, after ms (0: in the next round of the loop); a second call replaces the first. */
void api_due_set(struct api_call *c, uint64_t ms, void (*fn)(struct api_call *c));
void api_due_clear(struct api_call *c);
/* Breaks the connection. Streams use it as on_stop, so that a partial response does not look
 * complete. */
void api_abort(struct api_call *c);

/* -- uv_api_answer.c -- */

/* Sends and releases body. If the buffer has overflowed, it sends a 500 instead. */
void api_send_json(struct api_call *c, int status, struct buf *body);
void api_send_text(struct api_call *c, int status, const char *type, struct str text);
/* Call this before sending a run's output or files. If the run has not succeeded, and the request
 * does not ask for partial data, the data will be sent with the status 409. */
void api_check_result(struct api_call *c, const struct run *run);
/* Returns the status for that data, and adds the headers that explain a 409. */
int api_begin_result(struct api_call *c);
/* Sends the body, or the range that the request asks for. `what` names it in errors: "the
 * output". */
void api_send_body(struct api_call *c, const struct body *body, const char *what);
/* Like api_send_body(), for the `total` bytes at offset `at` of a file. Takes ownership of `file`;
 * -1 sends an empty body. */
void api_send_slice(struct api_call *c, int file, uint64_t at, uint64_t total, const char *what);
/* Adds the headers that every response has. api_send_… and api_fail… call this; streaming handlers
 * must call it themselves. */
void api_headers(struct api_call *c);
void api_headers_cached(struct api_call *c, const char *cache_control);
void api_fail(struct api_call *c, int status, const char *code, const char *fmt, ...)
    __attribute__((format(printf, 4, 5)));
void api_fail_node(struct api_call *c, const struct answer_error *error);
void api_fail_output_lost(struct api_call *c); /* sends a 410 */
/* Parses the path's parameter as a run id. Returns false after sending a 404. */
bool api_param_run(struct api_call *c, struct ulid *ret);
/* Decodes the path's second parameter. Returns false after sending a 400. */
bool api_param_second(struct api_call *c, char *dst, size_t cap);
/* Returns false after sending a 400 if the query has a parameter that is not in `names`. */
bool api_query_known(struct api_call *c, const char *const *names);
/* Reads an optional query parameter into dst, which is "" if it is absent. Returns false after
 * sending a 400 that says that the parameter "is not" `what`. */
bool api_query_text(struct api_call *c, const char *name, const char *what, char *dst, size_t cap);
/* Reads a JSON request body and passes it to on_body. Sends a 415 instead if the content type is
 * wrong. */
void api_read_json(struct api_call *c,
                   void (*on_body)(void *arg, struct http_req *req, int status, struct str body));
/* Checks the status with which reading the request body ended. Returns true if it is 0, and
 * otherwise sends an error response; `max` is the size limit that a 413 names. */
bool api_payload_ok(struct api_call *c, int status, uint64_t max);
/* Returns false after sending a 415 if the request has a Content-Encoding. */
bool api_encoding_ok(struct api_call *c);
/* Makes both checks. Use it for a body that the node itself reads. */
bool api_body_ok(struct api_call *c, int status, uint64_t max);
/* Sends the run as JSON, 64 KiB at most. */
void api_send_run(struct api_call *c, int status, const struct run *run);
/* An answer_run_fn that sends the run with status 200. */
void api_answer_run(void *arg, const struct answer_error *error, const struct run *run,
                    bool replayed);
/* An answer_text_fn that sends the JSON text with status 200. */
void api_answer_text(void *arg, const struct answer_error *error, struct str text);
/* Like api_answer_text(), but removes the object's members that the space-separated `words`
 * name. */
void api_answer_without(struct api_call *c, const struct answer_error *error, struct str text,
                        const char *words);
/* api_answer_text() with 202. */
void api_answer_accepted(void *arg, const struct answer_error *error, struct str text);
/* Sends a 410 and returns true if the run that a repeated request waits for was deleted. */
bool api_refuse_deleted(struct api_call *c, const struct run *run);

/* Is the path /v2 or under it? */
bool api_is_registry(const struct api_call *c);
bool api_path_is_iron(struct str path);
bool api_is_iron(const struct api_call *c);

/* -- uv_api.c: the dispatcher, which no handler calls -- */

/* Returns true if another node may own the run that the path names. The request is then forwarded
 * to that node, or dispatched here once the lookup has found none. Returns false if the caller must
 * handle it. */
bool api_proxy_run(struct api_call *c);
/* Calls the route's handler. */
void api_call_go(struct api_call *c);
/* Serves a request to the node's port (socket is NULL) or to a sandbox's socket. */
void api_request(struct api *a, struct http_req *req, const struct api_socket *socket);
void api_server_gone(void *arg); /* called when a server has closed; arg is the api */

/* -- uv_api_sockets.c, uv_api_terminals.c: the sockets of sandboxes -- */

void api_sockets_start(struct api *a);
void api_sockets_stop(struct api *a, unsigned grace_ms);
/* Calls the route's handler if the calling run is allowed to use it. */
void api_socket_go(struct api_call *c);
void api_terminal_began(void *arg, const struct run *run, int fd);
void api_terminal_ended(struct api *a, struct ulid run, int exit_code);

/* -- uv_api_auth.c: authorization -- */

/* A node without tokens serves only some of its machine's users. Returns false after sending a 403.
 * route is the one that the request's path names, or NULL. */
bool api_local_user_may(struct api_call *c, const struct api_route *route);
/* Authorizes the request, or returns false after sending an error response. c->route and c->param
 * must be set if there is a route. */
bool api_auth_may(struct api_call *c);
/* Checks only Host and Origin, for requests without a token. Returns false after sending a 403. */
bool api_page_may(struct api_call *c);
bool api_origin_may(struct api_call *c);          /* checks only Origin */
bool api_host_may(struct api_call *c);            /* checks only Host */
bool api_is_host_known(const struct api_call *c); /* the same, without a response */

/* -- uv_api_cors.c -- */

/* If the hook lists the request's Origin, adds the response's CORS headers and returns true. */
bool api_hook_admit_origin(struct api_call *c);
/* Has api_hook_admit_origin() decided this response header, so that a handler's is left out? */
bool api_hook_owns_header(const struct api_call *c, struct str name);

/* -- uv_api_audit.c -- */

int api_audit_start(struct api *a, struct err *e);
struct ulid api_audit_make_id(struct api *a, int64_t now_us);
/* Serves POST /v1/peer/audit: stores a chunk of a leaving node's acts durably. */
void api_audit_take_chunk(struct api_call *c, struct str chunk);
/* Marks the request for auditing if it needs a record. Call it before authorization, with c->route
 * set if there is one. */
void api_audit_begin(struct api_call *c);
/* The request gets no record here, because the node that it is forwarded to writes one. */
void api_audit_omit_record(struct api_call *c);
/* Writes the audit record as soon as the run is durable, because the response may come much later.
 * `status` goes into the record. */
void api_audit_accepted(struct api_call *c, const struct run *run, int status);
/* The server's on_answer callback: writes the record of a request when it is answered. */
void api_audit(void *arg, const struct http_req *req, int status);
/* The server's on_tls_failed callback: logs a refused certificate as an audit line. */
void api_audit_tls(void *arg, const char *peer, int rc, const char *why);

/* -- uv_api_tenant.c: restrictions for tenants; they do not affect other callers -- */

struct api_tenant api_tenant_of(const struct api_call *c);
/* Returns false if the caller is a tenant, and this name of a job or secret lacks its prefix. */
bool api_tenant_sees(const struct api_call *c, const char *name);
/* For a tenant, replaces an empty job filter with "PREFIX*" (see run_filter_has_job()). Returns
 * job. */
char *api_tenant_jobs(const struct api_call *c, char job[RUN_JOB_CAP]);
/* Reads a list's job filter: the query's `job`, or else all jobs that the caller may see. Returns
 * false after sending an error response. */
bool api_query_job(struct api_call *c, char dst[RUN_JOB_CAP]);
/* Checks that a job document uses only what belongs to the tenant with this prefix (see
 * api_tenant_check()). This is the tenant_check callback of struct node. */
int api_tenant_check_job(const struct node *n, const char *prefix, const struct job *job,
                         struct job_problems *problems, struct err *e);
/* For a registry request that pushes a tag: checks that the caller's share of the shared table has
 * space for it. Returns false after sending an error response. */
bool api_tenant_may_tag(struct api_call *c);
/* Like api_answer_text(), but a tenant gets the text filtered by `show`. */
void api_tenant_answer(struct api_call *c, const struct answer_error *error, struct str text,
                       void (*show)(const struct api_tenant *t, struct str text, struct buf *out));
/* Appends this node's JSON object, limited to what the caller may see. */
void api_self_write(const struct api_call *c, struct buf *out);

/* -- uv_api_iron.c: what IronWorker's API (/2) needs of this API -- */

/* Returns true if the request states its rights in "Authorization: Inner …" instead of sending a
 * token. The agent's own requests do that (see api_connect()). */
bool api_is_inner(const struct api_call *c);
/* Returns the rights that "Authorization: Inner …" states as a token, valid until the next call.
 * Returns NULL after sending a 401 if the sender may not claim them. */
const struct token *api_inner_token(struct api_call *c);
/* Checks that the caller may apply the document's "iron" section. Returns false after sending an
 * error response. */
bool api_iron_may(struct api_call *c, struct str document);

/* -- uv_api_peer.c: requests between nodes -- */

bool api_is_peer(const struct api_call *c);
void api_peer(struct api_call *c);
/* Gets the authenticated name of the node that sent the request. Returns false if the sender is not
 * a node, or is a runner that forwards its client's request. */
bool api_peer_name(const struct api_call *c, struct str *ret);
/* If the sender is a node, checks that gossip knows it as a member: a certificate alone is not
 * enough. Returns false after sending an error response. */
bool api_peer_is_member(struct api_call *c);

/* -- uv_api_proxy.c: forwarding requests to other nodes -- */

/* Returns true if another node forwarded the request, which is then to be answered here. */
bool api_is_hop(const struct api_call *c);
/* Forwards the whole request to that node, and relays its response to the client. */
void api_proxy(struct api_call *c, const char *node);
/* Like api_proxy(), but without the body, which has been read here, and with extra headers (name,
 * value, name, value, NULL). It waits for the response for as long as a run may take, even weeks.
 */
void api_proxy_instead(struct api_call *c, const char *node, const char *const *headers);
/* Forwards the request and returns true if the path names another node that is reachable. */
bool api_proxy_node(struct api_call *c);

/* -- uv_api_cluster.c: responses merged from all nodes -- */

/* Sends the request to all members, merges their responses with this node's (`own`) as MERGE() in
 * api_routes.h says, and sends the result. If the request came from another node that does so, it
 * sends just `own`. Releases own. */
void api_send_all(struct api_call *c, struct buf *own);
/* Writes "partial" with this node's name, if its own part of a list is incomplete. */
void api_write_own_partial(const struct api_call *c, struct json_w *w, bool is_incomplete);
/* Like api_send_all(), but the members get a GET of `target`, and fn gets the result, possibly
 * inside this call. It replaces c->state. */
struct api_gather {
    enum api_merge how; /* as in the route of `target` */
    const char *key;
    void (*fn)(void *arg, struct str merged);
    void *arg;
};
void api_get_from_all(struct api_call *c, const char *target, struct str own,
                      const struct api_gather *gather);
/* An answer_text_fn that does the same as api_send_all(), with the text as this node's part. */
void api_answer_all(void *arg, const struct answer_error *error, struct str text);
/* An answer_text_fn for the status: merges the text with the members' data from the shared
 * table. */
void api_answer_from_table(void *arg, const struct answer_error *error, struct str text);

/* -- uv_api_tokens.c: the cluster's tokens -- */

/* Sets up the accepted tokens: the cluster's, and `tokens` from auth.tokens_file. Takes ownership
 * of `tokens`; NULL means that no token is required. */
void api_tokens_start(struct api *a, struct token_table *tokens);
void api_tokens_stop(struct api *a);
/* Gathers the accepted tokens again, and ends the open requests that have lost their rights. */
void api_tokens_renew(struct api *a);
/* Has the open requests checked at that Unix time, at which a JWT expires. */
void api_tokens_note_expiry(struct api *a, int64_t at_us);
/* Returns true if this node requires tokens, and otherwise sends an error response. */
bool api_tokens_in_use(struct api_call *c);
/* Does the node admit clients by their local user, in place of tokens? */
bool api_checks_local_users(const struct api *a);
/* Restores one token from a backup, and responds. An existing token with that name or hash is left
 * unchanged. */
void api_token_restore(struct api_call *c, struct str name, const struct json *value,
                       struct node_restore_options options);

/* -- the handlers of routes, and what they share -- */

#define API_DECLARE(method, path, handler, ...) void handler(struct api_call *c);
API_ROUTES(API_DECLARE)

/* uv_api_jobs.c */
/* Writes the document with its revision, times and author into an open JSON object. */
void api_job_write_members(const struct api_call *c, struct json_w *w, const struct job *job);
/* Reads the revision in If-Match, or 0 if there is no such header. -EINVAL. */
int api_job_read_if_match(const struct api_call *c, uint32_t *ret, struct err *e);
/* uv_api_revisions.c */
void api_revisions_write(const struct api_call *c, struct buf *out, const struct job *const *jobs,
                         size_t len); /* this node's part of the list */
/* uv_api_runs.c */
/* Reads the run id from the path, and the attempt from the query (0 if absent). Returns false after
 * sending an error response. */
bool api_param_attempt(struct api_call *c, struct ulid *ret_run, uint32_t *ret_attempt);
/* uv_api_submit.c */
/* Called when the run is durable; the callback sends the response. `hash` covers method, target and
 * body, and lives as long as the submit's state. */
typedef void api_accepted_fn(struct api_call *c, const struct run *run, bool replayed,
                             const uint8_t hash[32]);
/* Submits the request body to the job c->param on behalf of another handler, and sends any error
 * response itself. With an idempotency key (key.p != NULL, validated by the caller), the run's
 * request_hash comes from api_request_keyed(). */
void api_submit_for(struct api_call *c, struct str key, api_accepted_fn *fn);
/* Combines a request's hash with its idempotency key, so that only someone with the key can compute
 * the result. */
void api_request_keyed(const uint8_t hash[32], struct str key, uint8_t ret[32]);
/* uv_api_invoke.c */
/* Turns c->param from a Lambda function's name or ARN into the job's name, and sets c->second to
 * the qualifier (the version after the name). This must happen before the token's prefix is
 * checked. */
void api_invoke_aim(struct api_call *c);
/* Reads the filter for a list of runs from the query. Returns false after sending an error
 * response. */
bool api_runs_filter(struct api_call *c, struct run_filter *f);
/* In uv_api_result.c: responds with the output of a run that was just accepted, whole when the run
 * has ended or as a stream. After wait_ms it sends the run's record instead. `type` is the content
 * type, or NULL for a web hook, whose sender names none. */
void api_result(struct api_call *c, const struct run *run, uint64_t wait_ms, const char *type);
/* In uv_api_function_url.c: like api_result(), for a web hook whose run outputs a Lambda function
 * URL result. */
void api_function_url_result(struct api_call *c, const struct run *run, uint64_t wait_ms,
                             struct str hook);
/* uv_api_batches.c */
void api_batch_send(struct api_call *c, int status, const struct run *batch);
/* uv_api_batch_output.c */
/* `is_result`: a followed stream breaks off unless it is the output of a batch that succeeds. */
void api_outputs(struct api_call *c, struct ulid batch, enum sandbox_stream stream, bool follow,
                 bool is_result);
/* Copies the request's headers into dst, and returns their number. The copies point into head. */
size_t api_headers_of(const struct http1_head *head, struct http1_header dst[HTTP1_HEADERS_MAX]);

/* Responds to the validation request of CloudEvents' HTTP WebHook specification (section 4).
 * Returns false if the request is not one. */
bool api_handshake(struct api_call *c);
/* The answer_run_fn for web hooks: sends 202 with the run's id, or 200 with the reason why no run
 * started. */
void api_answer_hook(void *arg, const struct answer_error *error, const struct run *run,
                     bool replayed);

/* -- uv_api_wait.c: a caller that waits for its run -- */

struct api_waiter {
    api_change_fn *on_change;
    void (*on_stop)(struct api_call *c);
    /* Checks whether the run ended before the wait began. If this is NULL, this node's record is
     * read. */
    void (*catch_up)(struct api_call *c);
};
/* Calls on_change for each later state of the run, and for its end even if that came before this
 * call. api_wait_end() ends the wait. Returns false if too many clients are waiting. */
bool api_wait(struct api_call *c, const struct run *run, const struct api_waiter *waiter);
/* Calls `answer` when the run in the path has ended, the time of "Prefer: wait" has passed, or the
 * server stops; without that header, at once. `answer` must call api_wait_end(). */
void api_wait_if_preferred(struct api_call *c, void (*answer)(struct api_call *c));
/* Calls `send` when the record may go to the client, which can be at once. A client that sees an
 * end fetches the output next, and a successor without that end would send another attempt's. So an
 * end with output or files waits until a replica has it, for a second at most. */
void api_await_replicated_end(struct api_call *c, const struct run *run,
                              void (*send)(struct api_call *c, const struct run *run));

/* What api_output_read() needs to open an attempt's output. It must be the first member of the
 * thread-pool job that reads the output. */
struct api_output {
    struct node_dirs dirs;
    struct ulid id;
    uint32_t attempt;
    scope_fn *read;             /* called with the enclosing pool job */
    struct sandbox_output *out; /* stays open between reads; the job must free it */
    int rc;                     /* the result of opening the output */
};
/* Opens the output, calls read(job), and then done(arg). This happens inside the call if the output
 * is in memory, and otherwise through the thread pool. job_at is the address of the pointer to the
 * job, as for scope_work(). */
void api_output_read(void *job_at, scope_fn *done, void *arg);

/* -- uv_api_spool.c: streaming a request body into spool/ -- */

struct digest_ctx;
/* Adds method and target to the hash that identifies a repeated request. The body follows. */
void api_request_hash(struct digest_ctx *hash, const struct http1_head *head);

struct api_payload {
    const char *name;  /* the file in spool/; "": the body is empty or in memory */
    struct str memory; /* valid during the callback */
    uint64_t bytes;
    uint8_t hash[32]; /* of method, target and body; all zero unless `hashes` was set */
};
/* Called when api_spool() has read the body. If rc is 0, ownership of the file passes to the
 * callback. Otherwise p is NULL. */
typedef void api_spooled_fn(struct api_call *c, int rc, const struct api_payload *p);
/* api_spool() reads the request body into a file, and calls fn. If c->scope ends first, the file is
 * removed. If the body cannot be read or exceeds max bytes, it sends the error response itself. */
enum api_spool_as {
    API_SPOOL_PAYLOAD, /* a small body stays in memory; a file is not synced */
    API_SPOOL_FILE,    /* always a file, not synced */
    API_SPOOL_DURABLE,
};
void api_spool(struct api_call *c, uint64_t max, enum api_spool_as as, bool hashes,
               api_spooled_fn *fn);

/* -- uv_api_keys.c -- */
/* For a node's request to join the cluster, before its token is checked: applies the rate limit,
 * and checks that this node is ready. Returns false after sending an error response. */
bool api_join_may(struct api_call *c);
/* Sends all of the cluster's keys as the response. */
void api_keyring_send(struct api_call *c);

#endif
