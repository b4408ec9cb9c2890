/*
 * Changes of a run's owner other than the immediate failover after a death (uv_failover.c).
 *
 *   POST /v1/peer/adopt   a leaving owner asks the node that has its replicas to adopt the runs
 *   POST /v1/peer/copies  before a node adopts the runs of an owner that has been gone for a while,
 *                         it asks all members for later records, because its replica may be stale
 */
#include <string.h>

#include "agent/runs/replicas/uv_replicas.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/code_probe.h"
#include "common/insist.h"

enum { ANSWER_MS = 30 * 1000, CHECK_MS = 3000 };

struct adopting {
    struct node *node;
    runs_adopted_fn *fn;
    void *arg;
    size_t pending, adopted;
    bool owner_asked; /* the runs' owner has requested the adoption */
    bool unanswered;  /* some member has not responded */
    size_t len;
    struct peer_about v[PEER_MSG_CHECK_MAX];
    uint32_t owners[PEER_MSG_CHECK_MAX];
    bool ended[PEER_MSG_CHECK_MAX];
    /* The member that find_preferred_new_owner() names for each run; 0: none. */
    uint32_t defers_to[PEER_MSG_CHECK_MAX];
};

static struct adopting *create_adoption_request(struct node *n, runs_adopted_fn *fn, void *arg)
{
    struct adopting *a = base_open(&n->scope, sizeof *a, NULL);

    a->node = n;
    a->fn = fn;
    a->arg = arg;
    a->pending = 1;
    return a;
}

static void record_adoption_result(void *arg, bool adopted)
{
    struct adopting *a = arg;
    runs_adopted_fn *fn = a->fn;

    a->adopted += adopted ? 1 : 0;
    if (--a->pending == 0) {
        const size_t len = a->adopted;
        arg = a->arg;
        (void)scope_end(scope_of(a));
        if (fn != NULL) {
            fn(arg, len);
        }
    }
}

/* Adopts the runs of which no member has a later record. If a member has not responded, ended runs
 * are left for later; unfinished runs cannot wait. */
static void adopt_runs_without_newer_record(struct adopting *a)
{
    a->pending = 1;
    for (size_t i = 0; i < a->len; i++) {
        const uint32_t released = a->owner_asked ? a->v[i].attempt : 0;
        if (!a->v[i].known && !(a->unanswered && a->ended[i]) &&
            runs_failover_adopt_run(a->node, a->v[i].id, a->owners[i], released,
                                    record_adoption_result, a)) {
            a->pending++;
        }
    }
    record_adoption_result(a, false);
}

/* ---- runs of an absent owner ---- */

static void on_run_states_response(void *arg, const struct peer_call_end *end)
{
    struct adopting *a = arg;
    struct peer_about said[PEER_MSG_CHECK_MAX];
    size_t len = 0;

    if (end->rc != 0 ||
        peer_parse_attempt_list(end->text, said, PEER_MSG_CHECK_MAX, &len, NULL) != 0 ||
        len != a->len) {
        a->unanswered = true;
        len = 0;
    }
    for (size_t i = 0; i < len; i++) {
        a->v[i].known = a->v[i].known || (said[i].known && ulid_eq(said[i].id, a->v[i].id));
    }
    if (--a->pending == 0) {
        adopt_runs_without_newer_record(a);
    }
}

/* Asks member m whether it has later records of the runs. It reports a run as known if its record
 * has at least the epoch in the request, so the request has epoch + 1. Only the run's owner and the
 * member in defers_to are asked with the same epoch: their record wins even if it is not later. */
static void query_member_run_states(struct adopting *a, const struct member *m)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);
    struct peer_about asked[PEER_MSG_CHECK_MAX];

    for (size_t i = 0; i < a->len; i++) {
        asked[i] = a->v[i];
        asked[i].epoch += m->id == a->owners[i] || m->id == a->defers_to[i] ? 0 : 1;
        asked[i].outbox = asked[i].epoch != a->v[i].epoch ? asked[i].outbox : 0;
    }
    peer_write_attempt_list(&body, asked, a->len);
    a->pending++;
    peer_post(a->node, scope_of(a), m->name, "/v1/peer/copies", &body, CHECK_MS,
              on_run_states_response, a);
}

static void query_all_member_run_states(struct adopting *a)
{
    LIST_EACH (pos, member_list(a->node)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->alive && !m->hidden) {
            query_member_run_states(a, m);
        }
    }
    if (--a->pending == 0) {
        adopt_runs_without_newer_record(a);
    }
}

/* Returns the live replica node that should adopt an ended run instead of this node, or 0. That
 * applies if the run's record no longer lists this node: the replica here may then lack the run's
 * output, and may show sent call-backs as unsent. A leaving node gets 0 and adopts the run itself,
 * because the other node would first wait until roster_is_valid_replica_node() is false for the
 * absent owner. */
static uint32_t find_preferred_new_owner(const struct node *n, const struct run *run)
{
    if (!run_is_ended(run) || runs_is_node_leaving(n) ||
        runs_id_list_contains(run->replica_nodes, run->replica_nodes_len, n->id32)) {
        return 0;
    }
    for (size_t i = 0; i < run->replica_nodes_len; i++) {
        if (member_find_live_by_id(n, run->replica_nodes[i]) != NULL) {
            return run->replica_nodes[i];
        }
    }
    return 0;
}

void runs_adopt_unless_newer_record(struct node *n, const struct run *runs, size_t len,
                                    runs_adopted_fn *fn, void *arg)
{
    struct adopting *a = create_adoption_request(n, fn, arg);

    REQUIRE(len >= 1 && len <= PEER_MSG_CHECK_MAX);
    a->len = len;
    for (size_t i = 0; i < len; i++) {
        a->v[i] = (struct peer_about){ runs[i].id, runs[i].epoch, runs[i].attempt,
                                       .open_round = job_replica_get_open_round(&runs[i]) };
        a->owners[i] = run_owner(&runs[i]);
        a->ended[i] = run_is_ended(&runs[i]);
        a->v[i].outbox = a->ended[i] ? runs[i].outbox.version : 0;
        CODE_PROBE_IF(
            failover_from_surplus_replica_in_leave,
            runs_is_node_leaving(n) && a->ended[i] &&
                !runs_id_list_contains(runs[i].replica_nodes, runs[i].replica_nodes_len, n->id32));
        a->defers_to[i] = find_preferred_new_owner(n, &runs[i]);
    }
    query_all_member_run_states(a);
}

void runs_adopt_ownerless_runs(struct node *n, const struct peer_about *runs, size_t len)
{
    struct adopting *a = create_adoption_request(n, NULL, NULL);

    REQUIRE(len >= 1 && len <= PEER_MSG_CHECK_MAX);
    a->len = len;
    memcpy(a->v, runs, len * sizeof *runs);
    query_all_member_run_states(a);
}

/* ---- runs of a leaving owner ---- */

void runs_request_adoption(struct node *n, struct scope *scope, uint32_t member,
                           const struct peer_about *runs, size_t len, peer_call_fn *fn, void *arg)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);
    const char *name = member_get_name(n, member);

    peer_write_attempt_list(&body, runs, len);
    peer_post(n, scope, name != NULL ? name : "", "/v1/peer/adopt", &body, ANSWER_MS, fn, arg);
}

static void answer_adoption_request(void *arg, size_t adopted)
{
    struct query *q = arg;

    (void)buf_adds(&q->text, "{}");
    query_text(q);
}

void runs_serve_adoption_request(struct node *n, struct query *q, struct str from, struct str body)
{
    struct peer_about asked[PEER_MSG_CHECK_MAX];
    struct err e = { .code = 0 };
    size_t len = 0;

    if (peer_parse_attempt_list(body, asked, PEER_MSG_CHECK_MAX, &len, &e) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    if (runs_is_node_leaving(n)) {
        query_refuse(q, ANSWER_DRAINING,
                     "this node cannot take over runs: it is leaving the cluster");
        return;
    }
    struct adopting *a = create_adoption_request(n, answer_adoption_request, q);
    a->owner_asked = true;
    for (a->len = 0; a->len < len; a->len++) {
        a->v[a->len].id = asked[a->len].id;
        a->v[a->len].attempt = asked[a->len].attempt;
        a->owners[a->len] = cluster_hash_node_name(from);
    }
    adopt_runs_without_newer_record(a);
}
