/*
 * How a cancel involves a run's replicas.
 *
 *   the owner is here:   the cancel is confirmed when a replica node has it, or after a timeout
 *   the owner is absent: each replica node records the cancel, and the first one takes the run over
 *                        at once. The run then ends as cancelled, and that record wins when the
 *                        owner returns.
 *   the owner changes:   a node that has stored a cancel keeps it when the new owner's record
 *                        arrives, and passes the cancel to that owner
 */
#include "agent/runs/accepting/uv_request.h"

enum { TICK_MS = 2, TICK_MAX_MS = 64, CONFIRM_MS = 1000, STORE_MS = 5000 };

/* ---- the owner is here ---- */

struct confirming {
    struct node *node;
    runs_confirmed_fn *fn;
    void *arg;
    struct scope_timer timer;
    uint64_t wait_ms, until_ms;
    size_t len; /* runs whose last change no replica node has confirmed yet */
    struct ulid ids[];
};

/* Also sends the run's last change at once, if that change still waits for others to join it. */
static bool check_replicas_confirmed(const struct node *n, struct ulid id)
{
    struct runs_replication *c = runs_replication_find(n, id);
    bool awaited = false;

    for (unsigned i = 0; c != NULL && i < c->n; i++) {
        if (member_find_live_by_id(n, c->to[i].id) == NULL) {
            continue;
        }
        if (c->to[i].has_end || (!c->to[i].dirty && !c->to[i].sending)) {
            return true;
        }
        if (c->to[i].dirty) {
            runs_queue_replica_send(&c->to[i], true);
        }
        awaited = true;
    }
    return !awaited;
}

static void poll_replica_acks(void *arg)
{
    struct confirming *x = arg;

    while (x->len != 0 && check_replicas_confirmed(x->node, x->ids[x->len - 1])) {
        x->len--;
    }
    if (x->len != 0 && loop_now_ms(x->node->loop) < x->until_ms) {
        scope_timer_start(scope_of(x), &x->timer, x->wait_ms, 0, poll_replica_acks, x);
        x->wait_ms = x->wait_ms < TICK_MAX_MS ? 2 * x->wait_ms : x->wait_ms;
        return;
    }
    (void)scope_end(scope_of(x));
    x->fn(x->arg, x->len == 0);
}

void runs_await_replicas(struct node *n, struct scope *scope, const struct ulid *ids, size_t len,
                         runs_confirmed_fn *fn, void *arg)
{
    struct confirming *x = scope_open(scope, sizeof *x + len * sizeof ids[0], NULL);

    *x = (struct confirming){ .node = n,
                              .fn = fn,
                              .arg = arg,
                              .wait_ms = TICK_MS,
                              .until_ms = loop_now_ms(n->loop) + CONFIRM_MS,
                              .len = len };
    memcpy(x->ids, ids, len * sizeof ids[0]);
    poll_replica_acks(x);
}

/* ---- passing a cancel to the node that owns the run now ---- */

void runs_send_cancel_to_owner(struct node *n, const struct run *replica)
{
    struct run cancelled = *replica;

    cancelled.cancel_asked = 1;
    runs_replication_send_record(n, &cancelled, run_owner(replica));
}

/* ---- the owner is absent ---- */

struct orphans {
    struct node *node;
    runs_orphans_fn *fn;
    void *arg;
    struct scope_timer timer;
    uint64_t until_ms; /* deadline for waiting until the runs' ends are stored */
    bool any_replica;
    size_t len;
    struct job_replica v[];
};

bool runs_is_orphaned_replica(const struct node *n, const struct run *replica)
{
    return !run_is_ended(replica) && run_owner(replica) != n->id32 &&
           member_find_live_by_id(n, run_owner(replica)) == NULL;
}

/* Waits until this node has taken the cancelled runs over, then calls x->fn with their count. A run
 * that a failover had read before the cancel was recorded is in the queue uncancelled, and is not
 * counted. */
static void await_failovers(void *arg)
{
    struct orphans *x = arg;
    struct runs_cancelled count = { 0, 0 };
    struct run now;

    for (size_t i = 0; i < x->len; i++) {
        const struct ulid id = x->v[i].run.id;
        if (x->node->replicas->is_adopting(x->node, id) ||
            (job_core_run(get_run_queue(x->node), id, &now) && run_is_ended(&now) &&
             loop_now_ms(x->node->loop) < x->until_ms)) {
            scope_timer_start(scope_of(x), &x->timer, TICK_MS, 0, await_failovers, x);
            return;
        }
    }
    for (size_t i = 0; i < x->len; i++) {
        const struct run *run = &x->v[i].run;
        if (!job_core_run(get_run_queue(x->node), run->id, &now) || now.cancel_asked) {
            count.batches += run_is_batch(run) ? 1 : 0;
            count.runs += !run_is_batch(run) && !run_is_of_batch(run) ? 1 : 0;
        }
    }
    (void)scope_end(scope_of(x));
    x->fn(x->arg, 0, count);
}

static void on_orphans_judged(void *arg, const struct runs_judged *result)
{
    struct orphans *x = arg;

    x->until_ms = loop_now_ms(x->node->loop) + STORE_MS;
    await_failovers(x);
}

static void on_cancels_stored(void *arg, int status)
{
    struct orphans *x = arg;
    struct node *n = x->node;
    uint32_t live[MEMBER_IDS_MAX];
    const size_t live_len = member_list_schedulable_ids(n, live, MEMBER_IDS_MAX);
    size_t taken = 0;

    if (status != 0) {
        (void)scope_end(scope_of(x));
        x->fn(x->arg, status, (struct runs_cancelled){ 0, 0 });
        return;
    }
    struct run *runs = scope_alloc(scope_of(x), x->len * sizeof *runs, NULL);
    for (size_t i = 0; i < x->len; i++) {
        const uint32_t first = job_replica_successor(&x->v[i].run, live, live_len);
        if (x->v[i].said == JOB_REPLICA_KEPT &&
            (x->any_replica || first == n->id32 || first == 0)) {
            runs[taken] = x->v[i].run;
            x->v[taken++].run = x->v[i].run;
        }
    }
    x->len = taken;
    n->replicas->judge(n, scope_of(x), runs, taken, RUNS_JUDGE_CANCEL, on_orphans_judged, x);
}

void runs_cancel_orphans(struct node *n, struct scope *scope, const struct run *const *replicas,
                         size_t len, bool any_replica, runs_orphans_fn *fn, void *arg)
{
    struct orphans *x = scope_open(scope, sizeof *x + len * sizeof x->v[0], NULL);

    *x =
        (struct orphans){ .node = n, .fn = fn, .arg = arg, .any_replica = any_replica, .len = len };
    for (size_t i = 0; i < len; i++) {
        x->v[i].run = *replicas[i];
        x->v[i].run.cancel_asked = 1;
        x->v[i].is_forwarded = true;
    }
    job_store_replicate(n->store, scope_of(x), x->v, len, on_cancels_stored, x);
}
