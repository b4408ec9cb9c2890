/*
 * Makes sure that this node still owns a run and is not cut off, before a step that cannot be
 * undone: storing a failure, or starting a run that starts only once.
 *
 *   send the record to its replica nodes ─┬─ they keep it ─> the run is ours
 *                                         ├─ one refuses it ─> the run is given up
 *                                         └─ silence ─> half of the nodes answer a roll call
 *
 * A start also needs its record on another node, if one is alive: a successor that has missed the
 * record finds it there.
 */
#include "agent/runs/replicas/uv_replication.h"

enum { POLL_MS = 1, POLL_MAX_MS = 256 };
/* How long a failure and a start wait for a live replica node. */
enum { FAILURE_SILENCE_MS = 500, START_SILENCE_MS = 10 * 1000 };

struct confirmation {
    struct node *node;
    struct ulid id;
    uint32_t epoch;
    bool is_start;
    uint64_t since_ms, poll_ms;
    struct scope_timer timer;
    runs_confirmed_fn *fn;
    void *arg;
};

static bool is_ownership_certain(const struct confirmation *x)
{
    struct node *n = x->node;
    struct runs_replication *c = runs_replication_find(n, x->id);
    const uint64_t silence_ms = x->is_start ? START_SILENCE_MS : FAILURE_SILENCE_MS;
    unsigned confirmed = 0;
    unsigned unconfirmed = 0;

    if (fitness_get_own_state(n) == FITNESS_CATCHING_UP ||
        runs_find_awaited_replica(n, x->id) != 0) {
        return false;
    }
    for (unsigned i = 0; c != NULL && i < c->n; i++) {
        const struct runs_replication_at *h = &c->to[i];
        if (!h->drop && member_find_live_by_id(n, h->id) != NULL) {
            const bool has_record = h->has && h->comparison == RUNS_COMPARISON_NONE;
            confirmed += has_record;
            unconfirmed += !has_record;
        }
    }
    if (unconfirmed != 0 && loop_now_ms(n->loop) - x->since_ms < silence_ms) {
        return false;
    }
    if (x->is_start && confirmed == 0 && c != NULL && c->n != 0 &&
        (runs_add_next_replica_node(n, x->id) || unconfirmed != 0)) {
        return false;
    }
    return fitness_confirm_majority(n, confirmed != 0 && unconfirmed == 0 ? 0 : x->since_ms);
}

static void poll_ownership(void *arg)
{
    struct confirmation *x = arg;
    struct run now;
    const bool is_ours = job_core_run(get_run_queue(x->node), x->id, &now) && now.epoch == x->epoch;

    if (is_ours && !x->node->runs->stopping && !is_ownership_certain(x)) {
        x->poll_ms = x->poll_ms < POLL_MAX_MS ? 2 * x->poll_ms : x->poll_ms;
        scope_timer_start(scope_of(x), &x->timer, x->poll_ms, 0, poll_ownership, x);
        return;
    }
    (void)scope_end(scope_of(x));
    x->fn(x->arg, is_ours);
}

void runs_confirm_ownership(struct node *n, struct scope *scope, const struct run *run,
                            runs_confirmed_fn *fn, void *arg)
{
    struct confirmation *x = scope_open(scope, sizeof *x, NULL);
    struct runs_replication *c = runs_replication_find(n, run->id);

    *x = (struct confirmation){ .node = n,
                                .id = run->id,
                                .epoch = run->epoch,
                                .since_ms = loop_now_ms(n->loop),
                                .is_start = !run_is_ended(run),
                                .poll_ms = POLL_MS,
                                .fn = fn,
                                .arg = arg };
    if (c != NULL) {
        /* Only a node that has been away waits for absent replica nodes. */
        const bool was_doubted = c->is_doubted;
        runs_replication_verify_ownership(c);
        c->is_doubted = was_doubted;
    }
    scope_timer_start(scope_of(x), &x->timer, POLL_MS, 0, poll_ownership, x);
}
