/*
 * Carries out the moves that the replica loop (uv_repair.c) asks for. A move gives an ended run
 * other replica nodes or another owner.
 *
 *   read the records ─┬─ replicate: send ─> confirmed ─> store the nodes ─> drop surplus replicas
 *                     ├─ hand over: send, large outputs too ─> confirmed ─> the successor adopts
 *                     ├─ send files: large outputs to the owner ─> confirmed ─> store that
 *                     └─ adopt: uv_judge.c
 *
 * The store lists a replica node only after that node has confirmed its replica. So after a crash
 * at any point, the replica loop's next pass over the store repeats the move.
 */
#include "agent/jobs/uv_store_replicas.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/insist.h"

enum {
    POLL_MS = 10,
    WAIT_LIMIT_MS = 10 * 1000, /* base timeout for a confirmation */
    /* the timeout grows by the time that the bytes take at this rate */
    SLOWEST_BYTES_PER_MS = 1000,
    RECORD_BYTES = 4096, /* estimated size of a record with its document */
};

struct item {
    struct moving *all;
    struct runs_move move;
    bool active; /* the record was read, and the move has not been abandoned */
    struct run run;
    struct run moved; /* the record with its new replica nodes */
};

struct moving {
    struct node *node;
    runs_moved_fn *fn;
    void *arg;
    struct runs_moved result;
    size_t pending; /* store and peer requests in flight */
    uint64_t deadline_ms;
    struct scope_timer poll;
    size_t len;
    struct item v[];
};

static void finish_moves_if_last_response(void *arg)
{
    struct moving *m = arg;

    if (--m->pending == 0) {
        (void)scope_end(scope_of(m));
        m->fn(m->arg, &m->result);
    }
}

/* ---- after the confirmations ---- */

/* Tells former replica nodes to drop their replicas. The node that first accepted the run keeps its
 * replica, since clients' requests for the run go there first. A missing node gets the record when
 * it returns, because it may have adopted the run. */
static void drop_surplus_replicas(struct node *n, const struct item *x)
{
    const struct run *now = &x->moved;

    for (size_t i = 0; i < x->run.replica_nodes_len; i++) {
        const uint32_t id = x->run.replica_nodes[i];
        const struct member *m = member_find_live_by_id(n, id);
        const bool may_return =
            roster_is_valid_replica_node(n, id) && !runs_is_in_local_queue(n, run_batch(now));
        if ((m == NULL && !may_return) ||
            runs_id_list_contains(now->replica_nodes, now->replica_nodes_len, id)) {
            continue;
        }
        if (m != NULL && id != ulid_node(now->id)) {
            runs_drop_replica_on_node(n, now, id);
        } else {
            /* Send the new record instead, which shows that node that it is no longer a replica
             * node. */
            runs_replication_send_record(n, now, id);
        }
    }
}

static bool should_send_large_files(const struct item *x)
{
    return x->move.kind == RUNS_MOVE_HAND_OVER || x->move.kind == RUNS_MOVE_SEND_FILES;
}

static void on_confirmation_stored(void *arg, int status)
{
    const struct item *x = arg;

    if (x->move.kind != RUNS_MOVE_HAND_OVER) {
        runs_end_replica_move(x->all->node, x->run.id);
        x->all->result.done += status == 0 ? 1 : 0;
    }
    if (x->move.kind == RUNS_MOVE_REPLICATE && status == 0) {
        drop_surplus_replicas(x->all->node, x);
    }
    finish_moves_if_last_response(x->all);
}

/* Stores the new replica nodes, or which node has the large files, so that they are sent only once.
 */
static void store_confirmation(struct moving *m, struct item *x)
{
    if (x->move.kind == RUNS_MOVE_REPLICATE) {
        x->moved = x->run;
        run_set_replica_nodes(&x->moved, x->move.to, x->move.to_len);
        m->pending++;
        job_store_set_replica_nodes(m->node->store, scope_of(m), &x->moved, 1,
                                    on_confirmation_stored, x);
    } else if (x->move.kind == RUNS_MOVE_SEND_FILES || runs_has_large_files(m->node, &x->run)) {
        m->pending++;
        job_store_note_files_sent(m->node->store, scope_of(m), x->run.id, x->move.to[0],
                                  on_confirmation_stored, x);
    }
}

static void on_runs_handed_over(void *arg, const struct runs_moved *result)
{
    struct moving *m = arg;

    m->result.done += result->done;
    m->result.refused = result->refused != 0 ? result->refused : m->result.refused;
    finish_moves_if_last_response(m);
}

static void hand_over_runs(struct moving *m)
{
    struct peer_about runs[RUNS_MOVES_MAX];
    uint32_t to[RUNS_MOVES_MAX];
    size_t len = 0;

    for (const struct item *x = m->v; x < m->v + m->len; x++) {
        if (x->active && x->move.kind == RUNS_MOVE_HAND_OVER) {
            runs[len] = (struct peer_about){ x->run.id, x->run.epoch, .attempt = x->run.attempt };
            to[len++] = x->move.to[0];
            runs_end_replica_move(m->node, x->run.id);
        }
    }
    if (len != 0) {
        m->pending++;
        runs_request_adoptions(m->node, runs, to, len, on_runs_handed_over, m);
    }
}

/* ---- waiting for the confirmations ---- */

/* Returns the first live node among the move's targets that has not confirmed its replica yet, or
 * 0. If a target is missing, the move is abandoned, unless that target already was a replica node
 * of the run. */
static uint32_t find_unconfirmed_target(struct node *n, struct item *x)
{
    for (size_t i = 0; i < x->move.to_len; i++) {
        const uint32_t id = x->move.to[i];
        if (runs_replication_is_confirmed(n, x->run.id, id)) {
            continue;
        }
        if (member_find_live_by_id(n, id) != NULL) {
            return id;
        }
        x->active = x->active && x->move.kind == RUNS_MOVE_REPLICATE &&
                    runs_id_list_contains(x->run.replica_nodes, x->run.replica_nodes_len, id);
    }
    return 0;
}

static void poll_replica_acks(void *arg)
{
    struct moving *m = arg;
    const bool is_late = loop_now_ms(m->node->loop) >= m->deadline_ms;
    bool waits = false;

    for (size_t i = 0; i < m->len; i++) {
        struct item *x = &m->v[i];
        if (!x->active) {
            continue;
        }
        const uint32_t slow = find_unconfirmed_target(m->node, x);
        if (slow != 0 && runs_replication_lacks_room(m->node, x->run.id, slow)) {
            x->active = false;
            runs_abandon_replica_move(m->node, &x->run);
        } else if (slow != 0 && is_late) {
            m->result.refused = slow;
            x->active = false;
            runs_end_replica_move(m->node, x->run.id);
        }
        waits = waits || (x->active && slow != 0);
    }
    if (waits) {
        return;
    }
    scope_timer_stop(&m->poll);
    for (size_t i = 0; i < m->len; i++) {
        if (m->v[i].active) {
            store_confirmation(m, &m->v[i]);
        }
    }
    hand_over_runs(m);
    finish_moves_if_last_response(m);
}

/* ---- sending ---- */

static uint64_t count_bytes_to_send(const struct node *n, const struct item *x)
{
    const struct run *r = &x->run;
    const uint64_t output = r->output_bytes + r->log_bytes + r->files_bytes;
    const bool is_whole = should_send_large_files(x) ||
                          runs_is_output_read_by_follower(n, r, false) ||
                          runs_is_output_read_by_follower(n, r, true);
    const uint64_t most = is_whole ? UINT64_MAX : n->settings.store.replicate_output_bytes;

    return (RECORD_BYTES + r->payload_bytes + (output < most ? output : most)) * x->move.to_len;
}

static void send_run(struct moving *m, struct item *x)
{
    x->active = runs_begin_replica_move(m->node, &x->run, x->move.to, x->move.to_len,
                                        should_send_large_files(x));
    m->result.bytes += x->active ? count_bytes_to_send(m->node, x) : 0;
}

static void on_runs_adopted(void *arg, const struct runs_judged *result)
{
    ((struct moving *)arg)->result.done += result->adopted;
    finish_moves_if_last_response(arg);
}

static void send_all_runs(struct moving *m)
{
    struct run *adopt = NULL;
    size_t adopt_len = 0;

    for (size_t i = 0; i < m->len; i++) {
        struct item *x = &m->v[i];
        if (x->active && x->move.kind != RUNS_MOVE_ADOPT) {
            send_run(m, x);
        } else if (x->active) {
            adopt = adopt != NULL ? adopt : scope_alloc(scope_of(m), m->len * sizeof *adopt, NULL);
            adopt[adopt_len++] = x->run;
            x->active = false;
        }
    }
    m->pending = 1;
    if (adopt_len != 0) {
        m->pending++;
        runs_judge_replicas(m->node, scope_of(m), adopt, adopt_len, RUNS_JUDGE_REPAIR,
                            on_runs_adopted, m);
    }
    m->deadline_ms =
        loop_now_ms(m->node->loop) + WAIT_LIMIT_MS + m->result.bytes / SLOWEST_BYTES_PER_MS;
    scope_timer_start(scope_of(m), &m->poll, POLL_MS, POLL_MS, poll_replica_acks, m);
}

static void on_record_read(void *arg, int status, const struct run *run, bool own)
{
    struct item *x = arg;
    const bool of_replica = x->move.kind == RUNS_MOVE_ADOPT || x->move.kind == RUNS_MOVE_SEND_FILES;

    x->active = status == 0 && run_is_ended(run) && own != of_replica;
    if (x->active) {
        x->run = *run;
    }
    if (--x->all->pending == 0) {
        send_all_runs(x->all);
    }
}

void runs_move_ended_runs(struct node *n, const struct runs_move *moves, size_t len,
                          runs_moved_fn *fn, void *arg)
{
    struct moving *m = scope_open(&n->scope, sizeof *m + len * sizeof m->v[0], NULL);

    REQUIRE(len >= 1 && len <= RUNS_MOVES_MAX);
    m->node = n;
    m->fn = fn;
    m->arg = arg;
    m->len = m->pending = len;
    for (size_t i = 0; i < len; i++) {
        m->v[i].all = m;
        m->v[i].move = moves[i];
        job_store_get_known(n->store, scope_of(m), moves[i].id, on_record_read, &m->v[i]);
    }
}
