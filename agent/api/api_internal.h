/*
 * api_internal - what the uv_ files of agent/api share.
 *
 * A struct api_call is one request. It lives in a scope (common/loop/scope.h) that ends when the
 * request is over, and it is the `arg` of every call-back of node.h.
 *
 * A handler that waits keeps its data in c->state, from api_state_new(). A request has one state at
 * a time: a submit's, for example, and then that of the answer. Pool jobs and calls to other nodes
 * belong to the state's scope; the deadline, the watch and the node's answers end with it too.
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
    API_JSON_MAX = 64 * 1024 * 1024, /* one answer: a page of 1,000 runs is about 2 MiB */
    API_POLL_MS = 60,
    API_HEARTBEAT_MS = 15000,
};

struct api {
    struct loop_owner owner;
    struct scope scope; /* the parent of all requests */
    struct loop *loop;
    struct node *node;
    struct http_server *server;
    unsigned servers;      /* that have not closed yet: the node's own, and those of sockets */
    struct list sockets;   /* struct api_socket */
    struct list terminals; /* uv_api_terminals.c */
    struct api_options opt;
    struct api_hosts hosts;
    struct list calls;
    struct token_table *file_tokens; /* of auth.tokens_file; NULL: none are asked for */
    struct token_table *tokens;      /* those and the cluster's; NULL with the other */
    struct scope_timer expiry_timer;
    int64_t expiry_us; /* when the next of those tokens expires, UNIX time; 0: none does */
    uint64_t auth_refused_total;
    struct token inner; /* api_inner_token() */
    struct log_limit refused_limit;
    uint64_t join_busy_ms[256]; /* uv_api_keys.c: the rate of attempts to join, by address */
    struct api_trail trail;
    struct log_limit trail_limit;
    struct ulid_gen audit_ids;
    struct share_pool requests, event_clients, followers;
    uint64_t event_drops_total; /* readers that were too slow */
    uint64_t spool_next;
    unsigned spools; /* payloads on their way */
    char spool_salt[17];
    char server_name[64];
    void (*on_closed)(void *arg);
    void *closed_arg;
    bool closing; /* open requests may finish, but none may begin to wait */
};

#define API_RUN_CALLER "run:" /* before the id of a run that calls; no token's name has a colon */

/* The API on the loopback of one sandbox. It outlives its calls. */
struct api_socket {
    struct list link;
    struct api *api;
    struct api_run_caller caller;
    bool is_worker;
    char job[RUN_JOB_CAP];
    char submits[JOB_SUBMITS_MAX * (JOB_NAME_MAX + 1)]; /* patterns for str_matches() */
    int fd;                                             /* until the server has it */
    struct http_server *server;
};

struct api_call;
typedef void api_change_fn(struct api_call *c, const struct run *run);

struct api_call {
    struct api *api;
    struct http_req *req;
    const struct http1_head *head;
    const struct api_route *route;   /* NULL: the path is none, or the registry's */
    const struct api_socket *socket; /* NULL: it came to the node's own port */
    struct list link;
    struct scope_timer due;
    struct scope_defer due_now;
    void (*on_due)(struct api_call *c);
    struct watch *watch;
    api_change_fn *on_change;            /* of api_wait() */
    struct scope *scope;                 /* of the state; NULL: there is none */
    void *state;                         /* NULL also while api_state_work() has handed it over */
    void (*on_stop)(struct api_call *c); /* the server stops: answer now */
    char param[API_PARAM_CAP];           /* the path's parameter, decoded */
    struct str second;                   /* its second one, as it was sent */
    char request_id[API_REQUEST_ID_CAP];
    struct caller caller;
    bool failed; /* the answer is an error */
    struct share_claim as_request, as_event_client, as_follower;
    char hook_tenant[TOKEN_PREFIX_CAP]; /* a web hook has no token, and counts for its job's tenant
                                         */
};

/* -- uv_api_state.c: what a request holds while it waits -- */

/* Ends the present state and begins a new one: zeroed memory in a new c->scope, with release as for
 * scope_alloc(). NULL: answered with 503. */
void *api_state_new(struct api_call *c, size_t size, scope_fn *release);
/* Gives the request a place among those that read outputs. False: there is none for its prefix. */
bool api_reader_admit(struct api_call *c);
/* api_state_new() for a request that reads outputs, of which there are API_FOLLOWERS_MAX at most.
 */
void *api_reader_new(struct api_call *c, size_t size, scope_fn *release);
/* More memory of c->scope, such as a pool job. NULL: answered with 503. */
void *api_state_alloc(struct api_call *c, size_t size, scope_fn *release);
/* For a state that is a pool job as a whole: work(state) on a thread, then done(c). */
void api_state_work(struct api_call *c, scope_fn *work, scope_fn *done);
/* Nothing that the request has asked for calls back any more. The state's memory stays valid until
 * the code returns to the loop. */
void api_state_end(struct api_call *c);
/* Ends only the deadline, the watch and on_stop. */
void api_wait_end(struct api_call *c);
/* Calls fn once, after ms (0: in the next round of the loop); a second call replaces the first. */
void api_due_set(struct api_call *c, uint64_t ms, void (*fn)(struct api_call *c));
void api_due_clear(struct api_call *c);
/* on_stop of a stream: an answer that is not whole must not look whole. */
void api_abort(struct api_call *c);

/* -- uv_api_answer.c -- */

/* Sends and releases body; a body that found no memory becomes a 500. */
void api_send_json(struct api_call *c, int status, struct buf *body);
void api_send_text(struct api_call *c, int status, const char *type, struct str text);
/* A whole file or the range that was asked for; takes the descriptor over. -1: nothing. what: "the
 * output". */
void api_send_body(struct api_call *c, const struct body *body, const char *what);
/* The same for `total` bytes that begin at `at` in the file. */
void api_send_slice(struct api_call *c, int file, uint64_t at, uint64_t total, const char *what);
/* The headers that every answer has. api_send_… and api_fail… add them; streams do it themselves.
 */
void api_headers(struct api_call *c);
void api_headers_cached(struct api_call *c, const char *cache_control);
void api_fail(struct api_call *c, int status, const char *code, const char *fmt, ...)
    __attribute__((format(printf, 4, 5)));
void api_fail_node(struct api_call *c, const struct answer_error *error);
void api_fail_output_lost(struct api_call *c); /* 410 */
/* The path's parameter as a run id; false: answered with 404. */
bool api_param_run(struct api_call *c, struct ulid *ret);
/* The path's second parameter, decoded. False: answered with 400. */
bool api_param_second(struct api_call *c, char *dst, size_t cap);
/* Unknown query parameters are answered with 400 and false. */
bool api_query_known(struct api_call *c, const char *const *names);
/* An optional parameter as text, "" without one. False: answered with 400, "… is not " and what it
 * has to be. */
bool api_query_text(struct api_call *c, const char *name, const char *what, char *dst, size_t cap);
/* The body of a JSON document: checks the type, reads, hands over. Errors are answered. */
void api_read_json(struct api_call *c,
                   void (*on_body)(void *arg, struct http_req *req, int status, struct str body));
/* The status of on_body: true when it is 0, else answered. */
bool api_body_ok(struct api_call *c, int status, uint64_t max);
/* The run in JSON, 64 KiB or less. */
void api_send_run(struct api_call *c, int status, const struct run *run);
/* answer_run_fn that answers 200 with the run. */
void api_answer_run(void *arg, const struct answer_error *error, const struct run *run,
                    bool replayed);
/* answer_text_fn that answers 200 with the text. */
void api_answer_text(void *arg, const struct answer_error *error, struct str text);
/* The same without the members of the object whose names are among these words. */
void api_answer_without(struct api_call *c, const struct answer_error *error, struct str text,
                        const char *words);
/* api_answer_text() with 202. */
void api_answer_accepted(void *arg, const struct answer_error *error, struct str text);

/* Is the path /v2 or under it? */
bool api_is_registry(const struct api_call *c);
bool api_path_is_iron(struct str path);
bool api_is_iron(const struct api_call *c);

/* -- uv_api.c: the dispatcher, which no handler calls -- */

/* Passes the request on when another node owns the path's run. False: it is answered here. */
bool api_proxy_run(struct api_call *c);
/* Runs the operation of the route. */
void api_call_go(struct api_call *c);
/* Serves a request of the node's port (socket NULL) or of a sandbox's. */
void api_request(struct api *a, struct http_req *req, const struct api_socket *socket);
void api_server_gone(void *arg); /* arg: the api */

/* -- uv_api_sockets.c, uv_api_terminals.c: the sockets of sandboxes -- */

void api_sockets_start(struct api *a);
void api_sockets_stop(struct api *a, unsigned grace_ms);
/* Runs the route's operation if the run may ask for it. */
void api_socket_go(struct api_call *c);
void api_terminal_began(void *arg, const struct run *run, int fd);
void api_terminal_ended(struct api *a, struct ulid run, int exit_code);

/* -- uv_api_auth.c: who may -- */

/* False: answered. c->route and c->param are set when there is a route. */
bool api_auth_may(struct api_call *c);
/* Host and Origin alone, where no token is asked for. False: answered. */
bool api_page_may(struct api_call *c);
bool api_origin_may(struct api_call *c); /* Origin alone */

/* -- uv_api_audit.c -- */

int api_audit_start(struct api *a, struct err *e);
/* Before the caller is looked at. c->route is set if there is one. */
void api_audit_begin(struct api_call *c);
/* The request's run is durable, and its answer may take long. status: what the record says. */
void api_audit_accepted(struct api_call *c, const struct run *run, int status);
/* on_answer of the server. */
void api_audit(void *arg, const struct http_req *req, int status);
/* on_tls_failed of the server: a certificate that was refused belongs in the audit. */
void api_audit_tls(void *arg, const char *peer, int rc, const char *why);

/* -- uv_api_tenant.c: callers that are tenants; for all others these change nothing -- */

struct api_tenant api_tenant_of(const struct api_call *c);
/* May the caller know of the job or the secret of this name? */
bool api_tenant_sees(const struct api_call *c, const char *name);
/* Turns an empty job into all of the tenant's, as run_filter_has_job() wants it. Returns job. */
char *api_tenant_jobs(const struct api_call *c, char job[RUN_JOB_CAP]);
/* The jobs that a list is about: the query's `job`, else all that the caller sees. False: answered.
 */
bool api_query_job(struct api_call *c, char dst[RUN_JOB_CAP]);
/* tenant_check of struct node. */
int api_tenant_check_job(const struct node *n, const char *prefix, const struct job *job,
                         struct job_problems *problems, struct err *e);
/* Has the caller room for the tags that a request to the registry pushes? False: answered. */
bool api_tenant_may_tag(struct api_call *c);
/* As api_answer_text(); a tenant gets what `show` leaves of the text. */
void api_tenant_answer(struct api_call *c, const struct answer_error *error, struct str text,
                       void (*show)(const struct api_tenant *t, struct str text, struct buf *out));
/* Appends this node as the caller may see it. */
void api_self_write(const struct api_call *c, struct buf *out);

/* -- uv_api_iron.c: what /2 needs of this API -- */

/* Does the request name rights in place of a token? */
bool api_is_inner(const struct api_call *c);
/* These rights; valid until the next call. NULL: it may not name any, and is answered. */
const struct token *api_inner_token(struct api_call *c);
/* May the caller apply this document, as far as its "iron" goes? False: answered. */
bool api_iron_may(struct api_call *c, struct str document);

/* -- uv_api_peer.c: what nodes ask of each other -- */

bool api_is_peer(const struct api_call *c);
void api_peer(struct api_call *c);
/* The node that asks, as it is authenticated; false: it is none. */
bool api_peer_name(const struct api_call *c, struct str *ret);
/* A node's certificate alone makes no member: gossip, with its key, has to know the name. False: it
 * does not, and the call is answered. */
bool api_peer_is_member(struct api_call *c);

/* -- uv_api_proxy.c: what another node answers -- */

/* It comes from a node that passed it on: answered here or not at all. */
bool api_is_hop(const struct api_call *c);
/* The whole request goes to that node, its answer to the client. */
void api_proxy(struct api_call *c, const char *node);
/* The request goes there without its body, which has been read here, and with more headers: name,
 * value, name, value, NULL. The answer may take weeks. */
void api_proxy_instead(struct api_call *c, const char *node, const char *const *headers);
/* api_proxy(), when the path's node is another one. */
bool api_proxy_node(struct api_call *c);

/* -- uv_api_cluster.c: what all nodes answer together -- */

/* Sends the request to all members too, and answers with their documents and this node's (`own`),
 * merged as the route's row says. Releases own. A member that was asked so answers with own. */
void api_send_all(struct api_call *c, struct buf *own);
/* answer_text_fn that does the same with the text. */
void api_answer_all(void *arg, const struct answer_error *error, struct str text);
/* answer_text_fn for a status: takes the members' documents from the shared table. */
void api_answer_from_table(void *arg, const struct answer_error *error, struct str text);

/* -- uv_api_tokens.c: the cluster's tokens -- */

/* Takes the file's tokens over (NULL: nobody is asked), in every case. -ENOMEM. */
int api_tokens_start(struct api *a, struct token_table *tokens, struct err *e);
void api_tokens_stop(struct api *a);
/* Does this node ask for tokens? False: answered. */
bool api_tokens_in_use(struct api_call *c);
/* Answers a token's record of a backup. A token of that name or hash that exists stays as it is. */
void api_token_restore(struct api_call *c, struct str name, const struct json *value,
                       bool check_only);

/* -- the handlers of routes, and what they share -- */

#define API_DECLARE(method, path, handler, ...) void handler(struct api_call *c);
API_ROUTES(API_DECLARE)

/* uv_api_runs.c */
/* The path's run and the query's attempt (0: none is named). False: answered. */
bool api_param_attempt(struct api_call *c, struct ulid *ret_run, uint32_t *ret_attempt);
/* uv_api_submit.c */
/* The run is durable; the operation answers. hash is that of method, target and body. It
 * belongs to the submit's state. */
typedef void api_accepted_fn(struct api_call *c, const struct run *run, bool replayed,
                             const uint8_t hash[32]);
/* Submits the body to the job c->param for another operation, and answers refusals itself. With a
 * key (p != NULL, checked by the caller) the run's request_hash is api_request_keyed(). */
void api_submit_for(struct api_call *c, struct str key, api_accepted_fn *fn);
/* A request's hash that nobody can make without its idempotency key. -ENOMEM. */
int api_request_keyed(const uint8_t hash[32], struct str key, uint8_t ret[32]);
/* uv_api_invoke.c */
/* Turns c->param from a function's name or ARN into the job's name, before a token's prefix is held
 * against it. c->second becomes the qualifier. */
void api_invoke_aim(struct api_call *c);
/* Reads the filter of a list from the query. False: answered. */
bool api_runs_filter(struct api_call *c, struct run_filter *f);
/* uv_api_result.c: answers with the output of a run that was just accepted, once it has ended or in
 * a stream; after wait_ms with its record. type NULL: of a web hook, whose sender asked for none.
 */
void api_result(struct api_call *c, const struct run *run, uint64_t wait_ms, const char *type);
/* uv_api_function_url.c: the same for a web hook whose run writes the result of a function URL. */
void api_function_url_result(struct api_call *c, const struct run *run, uint64_t wait_ms,
                             struct str hook);
/* uv_api_batches.c */
void api_batch_send(struct api_call *c, int status, const struct run *batch);
/* uv_api_batch_output.c */
void api_outputs(struct api_call *c, struct ulid batch, enum sandbox_stream stream, bool follow);
/* The request's headers for the node; they point into head. */
size_t api_headers_of(const struct http1_head *head, struct http1_header dst[HTTP1_HEADERS_MAX]);

/* True: answered. A sender of events asks whether it may (CloudEvents' HTTP WebHook, section 4). */
bool api_handshake(struct api_call *c);
/* answer_run_fn of a web hook: 202 with the run's id, or 200 and why there is none. */
void api_answer_hook(void *arg, const struct answer_error *error, const struct run *run,
                     bool replayed);

/* -- uv_api_wait.c: a caller that waits for its run -- */

struct api_waiter {
    api_change_fn *on_change;
    void (*on_stop)(struct api_call *c);
    /* Finds an end that came before the wait began. NULL: this node's record is read. */
    void (*catch_up)(struct api_call *c);
};
/* Calls on_change for each later state of the run, and for its end even if that came before this
 * call. False: too many clients wait. api_wait_end() ends it. */
bool api_wait(struct api_call *c, const struct run *run, const struct api_waiter *waiter);

/* The first member of a pool job that reads an attempt's output. */
struct api_output {
    struct node_dirs dirs;
    struct ulid id;
    uint32_t attempt;
    scope_fn *read;             /* of the whole job */
    struct sandbox_output *out; /* the job's to free; stays open between reads */
    int rc;                     /* of opening it */
};
/* job_at: the address of the pointer to such a job, as for scope_work(). Opens the output, calls
 * read(job), then done(arg): inside this call when the output is in memory, else by the pool. */
void api_output_read(void *job_at, scope_fn *done, void *arg);

/* -- uv_api_spool.c: a payload on its way into spool/ -- */

struct digest_ctx;
/* Method and target: the first part of what tells a repeated request from another one. */
void api_request_hash(struct digest_ctx *hash, const struct http1_head *head);

struct api_payload {
    const char *name;  /* of the file in spool/; "": the body is empty, or in memory */
    struct str memory; /* valid during the callback */
    uint64_t bytes;
    uint8_t hash[32]; /* of method, target and body */
};
/* rc 0: the callee takes the file over. Else p is NULL. */
typedef void api_spooled_fn(struct api_call *c, int rc, const struct api_payload *p);
/* Reads the body into a file, in c->scope: when that ends first, the file is removed. A body that
 * cannot be read or is over max bytes is answered here. */
enum api_spool_as {
    API_SPOOL_PAYLOAD, /* a small body stays in memory; a file is not synced */
    API_SPOOL_FILE,    /* not synced */
    API_SPOOL_DURABLE,
};
void api_spool(struct api_call *c, uint64_t max, enum api_spool_as as, api_spooled_fn *fn);

/* -- uv_api_keys.c -- */
/* Asked before the token of a join is looked at. False: answered. */
bool api_join_may(struct api_call *c);
/* Answers with all keys of the cluster. */
void api_keyring_send(struct api_call *c);

#endif
