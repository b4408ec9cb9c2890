/*
 * /v1/peer: requests between nodes (agent/cluster/peer_msg.h has the bodies).
 *
 *   POST /v1/peer/offer|cancel|check|probe     owner to executor
 *   POST /v1/peer/room                         owner to executor: a claim on capacity
 *   POST /v1/peer/started|end                  executor to owner
 *   GET  /v1/peer/payload/{run}                executor fetches a run's payload
 *   PUT  /v1/peer/output/{run}?attempt=&file=  executor uploads a file, before it reports the end
 *   GET  /v1/peer/stdout|files/{run}?attempt=&bytes=   a successor fetches an `after` job's input
 *   GET  /v1/peer/reply/{run}?form=&wait_ms=&text=     to the owner: the response to a replay
 *   POST /v1/peer/job-lock                     writer to coordinator (agent/node/README.md)
 *   POST /v1/peer/problems                     from the node that sends notifications
 *   POST /v1/peer/work                         from the node that scales the pools
 *   POST /v1/peer/replicate                    owner to replica nodes: records or hashes, as bytes
 *   PUT  /v1/peer/copy/{run}?attempt=&file=    owner to replica nodes: a file, before its record
 *   POST /v1/peer/link                         instead of that, if the node has the bytes
 *   POST /v1/peer/copies                       what has become of these replicated runs?
 *   POST /v1/peer/where                        which node has this run?
 *   POST /v1/peer/steps|pipeline               a pipeline's records; commands to their owners
 *   POST /v1/peer/claim                        which run has this idempotency key?
 *   POST /v1/peer/adopt|lacking|recheck        runs that change their owner (agent/runs/replicas)
 *   POST /v1/peer/evicted                      runs that retention has deleted for their size
 *   POST /v1/peer/lease                        member to coordinator: permits, as bytes
 *   POST /v1/peer/audit                        from a leaving node: a chunk of its audit trail
 *   GET  /v1/peer/keyring                      a managed cluster's keys, for any node certificate
 *
 * These routes are not for clients: they are not in openapi.json, and only nodes are served.
 */
#include <errno.h>
#include <string.h>

#include "agent/api/api_internal.h"
#include "agent/api/uv_api_reply.h"
#include "agent/base/uv_bodies.h"
#include "agent/cluster/peer_msg.h"
#include "common/loop/http_client.h"

enum { PEER_BODY_MAX = PEER_MSG_MAX };

static const struct {
    const char *name;
    enum node_ask ask;
} asks[] = {
    { "offer", NODE_ASK_OFFER },
    { "cancel", NODE_ASK_CANCEL },
    { "check", NODE_ASK_CHECK },
    { "started", NODE_ASK_STARTED },
    { "end", NODE_ASK_END },
    { "probe", NODE_ASK_PROBE },
    { "replicate", NODE_ASK_REPLICATE },
    { "link", NODE_ASK_LINK },
    { "copies", NODE_ASK_COPIES },
    { "where", NODE_ASK_WHERE },
    { "results", NODE_ASK_RESULTS },
    { "claim", NODE_ASK_CLAIM },
    { "lease", NODE_ASK_LEASE },
    { "room", NODE_ASK_ROOM },
    { "adopt", NODE_ASK_ADOPT },
    { "lacking", NODE_ASK_LACKING },
    { "recheck", NODE_ASK_RECHECK },
    { "evicted", NODE_ASK_EVICTED },
    { "hold", NODE_ASK_HOLD },
    { "steps", NODE_ASK_STEPS },
    { "pipeline", NODE_ASK_PIPELINE },
    { "problems", NODE_ASK_PROBLEMS },
    { "work", NODE_ASK_WORK },
    { "job-lock", NODE_ASK_JOB_LOCK },
};

bool api_is_peer(const struct api_call *c)
{
    return str_starts(c->head->path, "/v1/peer/");
}

bool api_peer_name(const struct api_call *c, struct str *ret)
{
    const struct settings *s = &c->api->node->settings;
    struct str name = http1_header(c->head, "Agent-Node");

    if (c->runner[0] != '\0') {
        return false;
    }
    if (http_req_is_tls(c->req)) {
        *ret = str_of(http_req_tls_name(c->req));
        return ret->n != 0 && ret->n < RUN_NODE_CAP;
    }
    bool open =
        c->api->tokens == NULL && (s->auth.insecure || settings_addr_is_loopback(s->http.listen));

    if (!open || name.n == 0 || name.n >= RUN_NODE_CAP) {
        return false;
    }
    *ret = name;
    return true;
}

bool api_peer_is_member(struct api_call *c)
{
    struct http_target target;
    struct str from;

    if (!api_peer_name(c, &from)) {
        return true;
    }
    const struct member *m = member_find(c->api->node, from);
    if (m != NULL && m->outdated) {
        api_fail(c, 403, "forbidden", MEMBER_OUTDATED_FORMAT, m->name);
        return false;
    }
    if (!http_req_is_tls(c->req) || base_is_self(c->api->node, from) ||
        peer_find_address(c->api->node, from, &target)) {
        return true;
    }
    /* A node that has just joined will be known in a moment, so ask it to retry. */
    c->api->auth_refused_total++;
    http_res_header(c->req, "Retry-After", "1");
    api_fail(c, 503, "unknown_peer", "node '%.*s' is not a known member of this cluster",
             STR_ARG(from));
    return false;
}

/* ---- POST requests ---- */

static void answered(void *arg, const struct answer_error *error, struct str text)
{
    api_answer_text(arg, error, text);
}

static void question_came(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    struct str from;
    if (!api_body_ok(c, status, PEER_BODY_MAX)) {
        return;
    }
    if (strcmp(c->param, "audit") == 0) {
        api_audit_take_chunk(c, body);
        return;
    }
    for (size_t i = 0; i < ARRAY_LEN(asks); i++) {
        if (strcmp(c->param, asks[i].name) == 0 && api_peer_name(c, &from)) {
            node_peer_asks(c->api->node, asks[i].ask, from, body, answered, c);
            return;
        }
    }
    api_fail(c, 404, "not_found", "another node requested an unknown path below /v1/peer");
}

/* ---- payloads ---- */

static void payload_send(struct api_call *c, struct str from)
{
    struct ulid id;
    uint64_t bytes = 0;
    if (!api_param_run(c, &id)) {
        return;
    }
    int fd = runs_open_payload_for_peer(c->api->node, from, id, &bytes);
    if (fd < 0) {
        api_fail(c, 404, "unknown_run", "no such run is assigned to the requesting node");
        return;
    }
    c->on_stop = NULL;
    api_headers(c);
    http_res_send_file(c->req, 200, "application/octet-stream", fd, 0, bytes);
}

/* ---- outputs ---- */

/* Sends an attempt's stdout or the tar file of its results, whichever node owns the run now. */
static void result_send(struct api_call *c, bool files)
{
    struct ulid id;
    uint64_t attempt = 0;
    uint64_t bytes = 0;
    if (!api_param_run(c, &id)) {
        return;
    }
    if (api_query_u64(c->head->query, "attempt", 1, RUN_ATTEMPT_MAX, 0, &attempt, NULL) != 0 ||
        api_query_u64(c->head->query, "bytes", 1, INT64_MAX, 0, &bytes, NULL) != 0 ||
        attempt == 0 || bytes == 0) {
        api_fail(c, 400, "bad_request", "the query parameters 'attempt' and 'bytes' are required");
        return;
    }
    const int fd = (files ? runs_open_result_archive
                          : bodies_open_stdout)(&c->api->node->dirs, id, (uint32_t)attempt, bytes);
    if (fd == -ENOENT) {
        api_fail(c, 404, "not_found", "this node does not have the whole file");
    } else if (fd < 0) {
        api_fail(c, 500, "internal", "the file cannot be opened: %s", err_name(fd));
    } else {
        c->on_stop = NULL;
        api_headers(c);
        http_res_send_file(c->req, 200, "application/octet-stream", fd, 0, bytes);
    }
}

struct put {
    struct ulid id;
    uint32_t attempt;
    bool copy; /* the file belongs to a replica of the run, and arrives before the run's record */
    char from[RUN_NODE_CAP];
    char file[32];
};

static void put_done(struct api_call *c, int rc, const struct api_payload *file)
{
    const struct put *p = c->state;
    if (rc == 0) {
        const char *name = file->name;
        rc = name[0] == '\0' ? 0
             : p->copy
                 ? runs_store_replica_file(c->api->node, p->id, p->attempt, str_of(p->file), name)
                 : runs_store_output_upload(c->api->node, str_of(p->from), p->id, p->attempt,
                                            str_of(p->file), name);
    }
    if (rc == -ESTALE) {
        api_fail(c, 409, "conflict", "this attempt is no longer assigned to the requesting node");
    } else if (rc == -ENOSPC || rc == -EDQUOT) {
        api_fail(c, 507, "disk_full", "there is no room for the file");
    } else if (rc != 0) {
        api_fail(c, 500, "internal", "the file could not be stored: %s", err_name(rc));
    } else {
        api_send_text(c, 200, "application/json", STR("{}\n"));
    }
}

static void file_take(struct api_call *c, struct str from, bool copy)
{
    struct answer_error error;
    struct put *p = api_state_new(c, sizeof(*p), NULL);
    struct err e;
    uint64_t attempt = 0;
    (void)str_copy(p->from, sizeof(p->from), from);
    if (!api_param_run(c, &p->id)) {
        return;
    }
    if (api_query_u64(c->head->query, "attempt", 1, RUN_ATTEMPT_MAX, 0, &attempt, &e) != 0 ||
        attempt == 0 || http1_query(c->head->query, "file", 0, p->file, sizeof(p->file)) != 0 ||
        !c->head->has_length) {
        api_fail(c, 400, "bad_request",
                 "Content-Length and the query parameters 'attempt' and 'file' are required");
        return;
    }
    p->attempt = (uint32_t)attempt;
    p->copy = copy;
    enum answer_code may =
        copy ? runs_check_replica_upload(c->api->node, str_of(p->file), c->head->length, &error)
             : runs_check_output_upload(c->api->node, from, p->id, p->attempt, str_of(p->file),
                                        c->head->length, &error);
    if (may != ANSWER_OK) {
        api_fail_node(c, &error);
        return;
    }
    api_spool(c, c->head->length, API_SPOOL_DURABLE, false, put_done);
}

/* ---- dispatch ---- */

/* If the path begins with "/v1/peer/WORD/", copies the rest into c->param and returns true. */
static bool rest_is(struct api_call *c, const char *word)
{
    struct str rest = str_slice(c->head->path, strlen("/v1/peer/"), c->head->path.n);
    size_t n = strlen(word);
    return str_starts(rest, word) && rest.n > n && rest.p[n] == '/' &&
           str_copy(c->param, sizeof(c->param), str_slice(rest, n + 1, rest.n)) == 0;
}

/* A member that has not yet learned that this node is a runner must not rely on its disk. */
static bool is_refused_by_runner(const struct api_call *c)
{
    const struct str rest = str_slice(c->head->path, strlen("/v1/peer/"), c->head->path.n);

    return base_is_runner(c->api->node) &&
           (str_starts(rest, "copy/") ||
            str_among(rest, "replicate link claim adopt audit job-lock"));
}

void api_peer(struct api_call *c)
{
    struct str from;
    if (!api_peer_name(c, &from)) {
        c->api->auth_refused_total++;
        api_fail(c, 403, "forbidden_peer", "only the cluster's nodes may use /v1/peer");
        return;
    }
    /* Without TLS, check Host and Origin: a page in a browser could claim to be a node. */
    if (!http_req_is_tls(c->req) && !api_page_may(c)) {
        return;
    }
    /* Skip the member check: a node that missed a key rotation cannot gossip until it has the new
     * keys. */
    if (http_req_is_tls(c->req) && str_eqs(c->head->method, "GET") &&
        str_eqs(c->head->path, "/v1/peer/keyring")) {
        api_keyring_send(c);
        return;
    }
    if (!api_peer_is_member(c)) {
        return;
    }
    http_req_set_user(c->req, "peer");
    if (is_refused_by_runner(c)) {
        api_fail(c, 409, "conflict", "node '%s' is a runner, and keeps no data",
                 c->api->node->settings.node.name);
    } else if (str_eqs(c->head->method, "POST") &&
               str_copy(c->param, sizeof(c->param),
                        str_slice(c->head->path, strlen("/v1/peer/"), c->head->path.n)) == 0) {
        http_req_read_all(c->req, PEER_BODY_MAX, question_came, c);
    } else if (str_eqs(c->head->method, "GET") && rest_is(c, "payload")) {
        payload_send(c, from);
    } else if (str_eqs(c->head->method, "GET") && rest_is(c, "stdout")) {
        result_send(c, false);
    } else if (str_eqs(c->head->method, "GET") && rest_is(c, "files")) {
        result_send(c, true);
    } else if (str_eqs(c->head->method, "GET") && rest_is(c, "reply")) {
        api_reply_serve(c);
    } else if (str_eqs(c->head->method, "PUT") && rest_is(c, "output")) {
        file_take(c, from, false);
    } else if (str_eqs(c->head->method, "PUT") && rest_is(c, "copy")) {
        file_take(c, from, true);
    } else {
        api_fail(c, 404, "not_found", "another node requested an unknown path below /v1/peer");
    }
}
