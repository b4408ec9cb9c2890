/*
 * A node that leaves the cluster hands everything over before it stops.
 *
 *   roster: leaving ─┬─ attempts here end, or are stopped after the grace period
 *                    ├─ unfinished runs: a successor gets the replica, then adopts (batches last)
 *                    ├─ ended runs: the replica loop hands them over
 *                    └─ images: agent/supply
 *   nothing is left ─> POST /v1/peer/lacking: has each member replaced its replicas on this node,
 *                      and does some member have all jobs, tags, secrets and tokens?
 *
 * A member that has said yes gives this node no further replicas, and is not asked again. So a
 * leave needs no moment in which the whole cluster is calm.
 */
#include "agent/cluster/uv_ask.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/rendezvous.h"

enum {
    HAND_OVERS_MAX = 1024, /* unfinished runs that are handed over in one round */
    ASK_MS = 3000,
    SAY_MS = 10 * 1000, /* interval between two progress lines in the log */
};

struct runs_leave {
    struct node *node;
    void (*fn)(void *arg);
    void *arg;
    bool drained;
    bool ended, safe;
    size_t calls;  /* requests in flight: hand-overs and /v1/peer/lacking */
    bool is_asked; /* the members were asked since this node last handed a run over */
    /* the members that have responded since then that none of their runs lacks a replica */
    uint32_t done[MEMBER_IDS_MAX];
    size_t done_len;
    /* runs of other members that lack a replica, summed over the last complete set of responses */
    uint64_t elsewhere;
    uint64_t adding;  /* the sum for `elsewhere`, while the responses are still arriving */
    bool unconfirmed; /* some member has not yet responded that all its runs have enough replicas */
    bool has_rows;    /* some member had the same jobs, tags, secrets and tokens as this node */
    uint64_t without_room; /* unfinished runs whose payload no successor has room for */
    uint64_t say_ms;
};

void runs_leave_note_hand_over(struct node *n)
{
    struct runs_leave *l = n->replicas->leave;

    if (l != NULL) {
        l->is_asked = false;
        l->done_len = 0;
    }
}

/* ---- unfinished runs ---- */

/* The result is ignored: even without a response the successor may have adopted the runs, so they
 * stay marked (runs_remote.held), and the request is repeated. */
static void on_runs_handed_over(void *arg, const struct runs_moved *result)
{
    ((struct runs_leave *)arg)->calls--;
}

static bool has_unfinished_batch_runs(const struct node *n)
{
    LIST_EACH (pos, &n->replicas->list) {
        const struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        if (!c->ended && c->batch_index != 0) {
            return true;
        }
    }
    return false;
}

/* May this run be handed over now? Not while its attempt is on this node or is being placed. A
 * batch goes only after its runs, or its next owner would create the missing runs again. */
static bool may_hand_over_run(struct node *n, const struct run *run, bool batches)
{
    const struct runs_remote *remote = runs_find_remote_attempt(n, run->id);

    if (run_is_ended(run)) {
        return false;
    }
    if (run_is_batch(run)) {
        return batches;
    }
    if (run->launch_boot != 0 && run->state == RUN_PREPARING) {
        return false; /* its executor may still await this node's word, and could not start again */
    }
    return remote != NULL ? remote->state == REMOTE_TAKEN && !remote->ending
                          : run->state == RUN_QUEUED;
}

/* Chooses the run's next owner, preferring its existing replica nodes. Returns 0 while the chosen
 * node has not confirmed its replica. */
static uint32_t choose_successor(struct runs_leave *l, const struct run *run,
                                 const uint32_t *candidates, size_t count)
{
    struct node *n = l->node;
    uint32_t successors[MEMBER_IDS_MAX];
    const size_t len = runs_keep_nodes_with_room(n, run->id, candidates, count, successors);
    uint32_t id = 0;

    l->without_room += len == 0 && count != 0;
    for (size_t i = 0; i < run->replica_nodes_len && id == 0; i++) {
        id = runs_id_list_contains(successors, len, run->replica_nodes[i]) ? run->replica_nodes[i]
                                                                           : 0;
    }
    if (id == 0 && runs_get_replica_nodes(n, run->id, run_batch(run), run_get_pipeline(run),
                                          successors, len, &id, 1) == 1) {
        runs_replication_add_node(n, run->id, id);
    }
    return id != 0 && runs_replication_is_confirmed(n, run->id, id) ? id : 0;
}

static void hand_over_unfinished_runs(struct runs_leave *l, const uint32_t *successors,
                                      size_t count)
{
    struct node *n = l->node;
    const bool batches = runs_count_under_replicated(n) == 0 && !has_unfinished_batch_runs(n);
    struct peer_about runs[HAND_OVERS_MAX];
    uint32_t to[HAND_OVERS_MAX];
    struct run run;
    size_t len = 0;
    bool has_successor = false;

    l->without_room = 0;
    LIST_EACH (pos, &n->replicas->list) {
        const struct runs_replication *c = LIST_ITEM(pos, struct runs_replication, link);
        if (len < HAND_OVERS_MAX && !c->ended && c->run == NULL &&
            job_core_run(get_run_queue(n), c->id, &run) && may_hand_over_run(n, &run, batches)) {
            runs[len++] = (struct peer_about){ run.id, run.epoch, run.attempt, .known = false };
        }
    }
    for (size_t i = 0; i < len; i++) {
        to[i] = job_core_run(get_run_queue(n), runs[i].id, &run)
                    ? choose_successor(l, &run, successors, count)
                    : 0;
        struct runs_remote *remote = to[i] != 0 ? runs_find_remote_attempt(n, runs[i].id) : NULL;
        if (remote != NULL) {
            remote->held = true;
        }
        has_successor |= to[i] != 0;
    }
    if (has_successor) {
        l->calls++;
        runs_leave_note_hand_over(n);
        runs_request_adoptions(n, runs, to, len, on_runs_handed_over, l);
    }
}

/* ---- what other members still need from this node ---- */

/* Returns a hash of the shared table's rows that users write (jobs, tags, secrets, tokens and so
 * on). A leaving node compares it with a member's hash, to know that the member has these rows. */
static int64_t hash_user_written_rows(const struct node *n)
{
    struct table_row_view row;
    uint64_t sum = 0;

    for (unsigned type = 0; type < TABLE_TYPES; type++) {
        const struct table_type_info *info = table_type_info(type);
        struct table_walk walk = { .type = type };
        while (info != NULL && info->is_confirmed &&
               table_next(table_core(n->table), &walk, &row)) {
            sum += rendezvous_weight(row.clock ^ rendezvous_key(row.key), type);
        }
    }
    return (int64_t)(sum >> 12); /* 52 bits, so that a JSON number holds it exactly */
}

static bool write_count_request(void *arg, const struct member *m, struct buf *body)
{
    const struct runs_leave *l = arg;

    (void)buf_adds(body, "{}");
    return roster_is_valid_replica_node(l->node, m->id) &&
           (!l->has_rows || !runs_id_list_contains(l->done, l->done_len, m->id));
}

static bool read_missing_replica_count(void *arg, const struct cluster_reply *reply)
{
    struct runs_leave *l = arg;
    AUTO_JSON struct json_doc *doc = NULL;
    int64_t runs = -1;
    int64_t writes = -1;

    if (reply->kind == CLUSTER_ANSWERED &&
        json_parse(reply->text.p, reply->text.n, NULL, &doc, NULL) == 0) {
        (void)json_int(json_get(json_root(doc), "runs"), &runs);
        (void)json_int(json_get(json_root(doc), "writes"), &writes);
    }
    l->has_rows = l->has_rows || (writes >= 0 && writes == hash_user_written_rows(l->node));
    const bool is_done = runs_id_list_contains(l->done, l->done_len, reply->id);
    if (runs == 0 && !is_done && l->is_asked && l->done_len < ARRAY_LEN(l->done)) {
        l->done[l->done_len++] = reply->id;
    }
    l->adding += runs > 0 && !is_done ? (uint64_t)runs : 0;
    return runs >= 0 || is_done;
}

/* A missing member is not waited for: its runs have failed over, or their replicas here have kept
 * runs_failover_may_node_stop() false. */
static void on_missing_replicas_counted(void *arg, const struct cluster_tally *tally)
{
    struct runs_leave *l = arg;

    l->calls--;
    l->elsewhere = l->adding;
    l->unconfirmed = l->adding != 0 || tally->silent != 0;
}

static void request_missing_replica_counts(struct runs_leave *l)
{
    static const struct cluster_question question = { "/v1/peer/lacking", ASK_MS,
                                                      .write_request = write_count_request,
                                                      .on_reply = read_missing_replica_count,
                                                      .on_done = on_missing_replicas_counted };

    l->is_asked = true;
    l->adding = 0;
    l->calls++;
    cluster_ask_nodes(l->node, &l->node->scope, &question, l);
}

/* Tells a leaving node how many runs lack replicas here, except for runs without an owner: the
 * leaving node adopts those of which it has a replica. The count is valid only if it was made after
 * this node learned of the leave. */
void runs_serve_missing_replica_count(struct node *n, struct query *q, struct str from,
                                      struct str body)
{
    const uint64_t lacking = runs_count_under_replicated(n);
    struct json_w w;

    if (lacking == UINT64_MAX || roster_is_valid_replica_node(n, cluster_hash_node_name(from))) {
        query_refuse(q, ANSWER_STARTING,
                     "this node is still counting the runs that lack replicas; try again");
        return;
    }
    json_w_begin(&w, &q->text);
    json_kv_u64(&w, "runs",
                runs_count_under_replicated_with_owner(n) + runs_replication_count_unsent(n));
    json_kv_u64(&w, "writes", (uint64_t)hash_user_written_rows(n));
    json_w_end(&w);
    query_text(q);
}

/* ---- the progress of a leave ---- */

static size_t count_unfinished_runs(const struct node *n)
{
    struct job_counts counts;

    job_core_counts(get_run_queue(n), &counts);
    return counts.live;
}

enum awaited { AWAITS_NOBODY, AWAITS_RETURN, AWAITS_ROOM };

/* Is there a missing or unfit node that the roster has not given up yet
 * (roster_is_valid_replica_node()), and that could take everything over later? */
static enum awaited find_awaited_member(const struct node *n)
{
    uint32_t ids[MEMBER_IDS_MAX];
    const size_t len = roster_choose_replica_nodes(n, 0, n->id32, ids, MEMBER_IDS_MAX);
    enum awaited found = AWAITS_NOBODY;

    for (size_t i = 0; i < len; i++) {
        const struct member *m = member_find_live_by_id(n, ids[i]);
        if (m != NULL && m->fault == FITNESS_DISK) {
            return AWAITS_ROOM;
        }
        found = m == NULL || fitness_is_unfit(m->fitness) ? AWAITS_RETURN : found;
    }
    return found;
}

/* Is all that is left waiting for disk space on other nodes? */
static bool is_leave_awaiting_room(const struct node *n, const struct runs_leave_progress *left)
{
    const uint64_t refused = runs_count_without_room(n);
    uint32_t successors[MEMBER_IDS_MAX];

    if (runs_list_possible_successors(n, successors) == 0) {
        return find_awaited_member(n) == AWAITS_ROOM;
    }
    if (refused < left->ended_runs) {
        return false; /* some ended runs are still being copied */
    }
    return refused != 0 || (left->unfinished_runs != 0 && n->replicas->leave->without_room != 0);
}

void runs_get_leave_progress(const struct node *n, struct runs_leave_progress *ret)
{
    const struct runs_leave *l = n->replicas->leave;
    const uint64_t images = roster_get_missing_replicas(n, ROSTER_IMAGES);

    *ret = (struct runs_leave_progress){ .leaving = l != NULL };
    if (l != NULL) {
        ret->ended = l->ended;
        ret->safe = l->safe;
        ret->unfinished_runs = count_unfinished_runs(n);
        ret->ended_runs = runs_get_last_under_replicated_count(n);
        ret->awaits_room = is_leave_awaiting_room(n, ret);
        ret->replicas = l->elsewhere;
        ret->images = images != UINT64_MAX ? images : 0;
    }
    if (ret->ended) {
        runs_find_sole_volume(n, ret->volume);
    }
}

static void log_remaining_work(struct runs_leave *l, const char *what)
{
    struct runs_leave_progress p;

    runs_get_leave_progress(l->node, &p);
    l->say_ms = loop_now_ms(l->node->loop) + SAY_MS;
    log_warn("%s: %llu unfinished runs, %llu ended runs, %llu replicas and %llu images depend on "
             "this node",
             what, (unsigned long long)p.unfinished_runs, (unsigned long long)p.ended_runs,
             (unsigned long long)p.replicas, (unsigned long long)p.images);
}

static void finish_leave(struct runs_leave *l, bool safe)
{
    l->ended = true;
    l->safe = safe;
    if (safe) {
        log_info("everything is handed over: nothing depends on this node");
    } else {
        log_remaining_work(l, "no member can take everything over");
    }
    l->fn(l->arg);
}

static const char *explain_leave_wait(const struct runs_leave *l, size_t successors)
{
    struct node *n = l->node;

    return successors == 0 ? "the leave waits for a missing or unfit member"
           : runs_count_without_room(n) + l->without_room != 0
               ? "the leave waits for a member with room"
           : !l->drained ? "the leave waits for the runs that are executing on this node"
           : !runs_failover_may_node_stop(n) ? "the leave waits for the runs of an absent owner"
           : !runs_are_claims_replicated(n)
               ? "the leave waits until other nodes have its idempotency keys"
           : !l->is_asked   ? "the leave waits for the hand-over"
           : l->unconfirmed ? "the leave waits for the members to create new replicas"
                            : "the leave waits for a member to have the shared table";
}

void runs_leave_tick(struct node *n)
{
    struct runs_leave *l = n->replicas->leave;
    uint32_t successors[MEMBER_IDS_MAX];

    if (l == NULL || l->ended || l->calls != 0) {
        return;
    }
    if (base_is_runner(n)) {
        if (l->drained) {
            finish_leave(l, true);
        }
        return;
    }
    const size_t count = runs_list_possible_successors(n, successors);
    const uint64_t ended = runs_count_under_replicated(n);
    const uint64_t images = roster_get_missing_replicas(n, ROSTER_IMAGES);
    const bool is_empty = l->drained && count_unfinished_runs(n) == 0 && ended == 0 &&
                          images == 0 && runs_failover_may_node_stop(n) &&
                          runs_are_claims_replicated(n);

    if (loop_now_ms(n->loop) >= l->say_ms) {
        log_remaining_work(l, explain_leave_wait(l, count));
    }
    if (count == 0 && find_awaited_member(n) == AWAITS_NOBODY) {
        if (l->drained && ended != UINT64_MAX && images != UINT64_MAX) {
            finish_leave(l, false); /* not safe: at least the jobs and secrets exist only here */
        }
    } else if (!is_empty) {
        hand_over_unfinished_runs(l, successors, count);
    } else if (!l->is_asked || l->unconfirmed || !l->has_rows) {
        request_missing_replica_counts(l);
    } else {
        finish_leave(l, true);
    }
}

static void on_node_drained(void *arg)
{
    ((struct runs_leave *)arg)->drained = true;
}

void runs_leave_cluster(struct node *n, uint64_t grace_ms, void (*fn)(void *arg), void *arg)
{
    struct runs_leave *l = n->replicas->leave;

    if (l == NULL) {
        l = n->replicas->leave = scope_alloc(&n->scope, sizeof *l, NULL);
        *l = (struct runs_leave){ .node = n, .fn = fn, .arg = arg };
        l->say_ms = loop_now_ms(n->loop) + SAY_MS;
        roster_set_own_state(n, ROSTER_LEAVING);
    }
    if (!l->drained) {
        runs_drain_node(n, grace_ms, on_node_drained, l);
    }
}
