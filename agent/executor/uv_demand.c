/* Makes each running attempt's hold on the processors follow its measured demand. */
#include "agent/executor/spec.h"
#include "agent/executor/uv_executor_internal.h"
#include "common/sys/sys.h"

void executor_follow_demand(struct node *n)
{
    struct executor *x = n->executor;
    const uint64_t now = sys_mono_us();
    bool is_freed = false;

    LIST_EACH (pos, &x->attempts) {
        struct attempt *a = LIST_ITEM(pos, struct attempt, link);
        if (a->stage != ATTEMPT_RUNNING || now < a->started_us + TELEMETRY_DEMAND_US) {
            continue;
        }
        /* An attempt has no readings without cgroups, or in a worker that had another run first. It
         * then holds what its job's profile says, and a new job is bounded by the node's room. */
        if (a->delay.demand.is_measured || a->delay.at_us == 0) {
            is_freed |= capacity_follow_demand(x->capacity, a->run.id, a->delay.demand.milli,
                                               now - a->started_us);
        }
        if (a->has_more_weight && capacity_get_weight_times(x->capacity, a->run.id) == 1) {
            a->has_more_weight = false;
            (void)sandbox_client_set_weight(n->launcher, a->run.id, a->run.attempt,
                                            spec_compute_weight(&a->run.limits, 1));
        }
    }
    if (is_freed) {
        x->owner->capacity(n);
    }
}
