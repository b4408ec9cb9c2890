/*
 * A failure ends a run only when its owner knows that it is not cut off. Programs fail on a machine
 * without a network, and such an end would win over the attempt that the majority has begun since.
 *
 *   a run fails ─> ask its replica nodes whether it is still ours ─┬─ yes ─> store the end
 *                                                                  ├─ no ─> the run is given up
 *                     half of the nodes answer a roll call <─ silence
 */
#include "agent/runs/replicas/uv_replication.h"
#include "common/code_probe.h"

enum { POLL_MS = 1, POLL_MAX_MS = 256, SILENCE_MS = 500 };

struct held_failure {
    struct node *node;
    struct ulid id;
    uint32_t epoch;
    uint64_t since_ms, poll_ms;
    struct scope_timer timer;
    runs_confirmed_fn *fn;
    void *arg;
};

bool runs_must_hold_failure(const struct node *n, const struct run *run)
{
    return run_has_ended_unsuccessfully(run) && run->state != RUN_CANCELLED &&
           run->replica_nodes_len != 0 && fitness_is_minority_wait_enabled(n);
}

static bool is_ownership_certain(const struct held_failure *x)
{
    struct node *n = x->node;
    const struct runs_replication *c = runs_replication_find(n, x->id);
    unsigned confirmed = 0;
    unsigned unconfirmed = 0;

    if (fitness_get_own_state(n) == FITNESS_CATCHING_UP ||
        runs_find_awaited_replica(n, x->id) != 0) {
        return false;
    }
    for (unsigned i = 0; c != NULL && i < c->n; i++) {
        if (member_find_live_by_id(n, c->to[i].id) != NULL) {
            confirmed += c->to[i].comparison == RUNS_COMPARISON_NONE;
            unconfirmed += c->to[i].comparison != RUNS_COMPARISON_NONE;
        }
    }
    if (unconfirmed != 0 && loop_now_ms(n->loop) - x->since_ms < SILENCE_MS) {
        return false;
    }
    return fitness_confirm_majority(n, confirmed != 0 && unconfirmed == 0 ? 0 : x->since_ms);
}

static void poll_ownership(void *arg)
{
    struct held_failure *x = arg;
    struct run now;
    const bool is_ours = job_core_run(get_run_queue(x->node), x->id, &now) && now.epoch == x->epoch;

    if (is_ours && !x->node->runs->stopping && !is_ownership_certain(x)) {
        x->poll_ms = x->poll_ms < POLL_MAX_MS ? 2 * x->poll_ms : x->poll_ms;
        scope_timer_start(scope_of(x), &x->timer, x->poll_ms, 0, poll_ownership, x);
        return;
    }
    CODE_PROBE_IF(failure_in_minority_dropped, !is_ours);
    (void)scope_end(scope_of(x));
    x->fn(x->arg, is_ours);
}

void runs_hold_failure(struct node *n, struct scope *scope, const struct run *run,
                       runs_confirmed_fn *fn, void *arg)
{
    struct held_failure *x = base_open(scope, sizeof *x, NULL);
    struct runs_replication *c = runs_replication_find(n, run->id);

    *x = (struct held_failure){ .node = n,
                                .id = run->id,
                                .epoch = run->epoch,
                                .since_ms = loop_now_ms(n->loop),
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
