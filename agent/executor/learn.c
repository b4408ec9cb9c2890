#include "agent/executor/learn.h"

#include <stdio.h>

#include "agent/routing/size.h"

_Static_assert(RUN_JOB_CAP + 1 + RUN_PROFILE_CAP <= ROUTE_JOB_CAP, "a part's name fits");

struct str learn_name(const struct run *run, bool part, char dst[ROUTE_JOB_CAP])
{
    if (run->job[0] == '\0') {
        (void)str_copy(dst, ROUTE_JOB_CAP, str_slice(str_of(run->image), 0, ROUTE_JOB_CAP - 1));
    } else if (part && run->profile[0] != '\0') {
        (void)snprintf(dst, ROUTE_JOB_CAP, "%s#%s", run->job, run->profile);
    } else {
        (void)str_copy(dst, ROUTE_JOB_CAP, str_of(run->job));
    }
    return str_of(dst);
}

void learn_observation_of(const struct job_result *r, const struct telemetry_totals *t,
                          const struct run_limits *limits, struct route_observation *ret)
{
    struct route_observation o = { .outcome = ROUTE_OUTCOME_CUT,
                                   .elapsed_us = t->elapsed_us,
                                   .cpu_us = r->usage.cpu_total_us,
                                   .memory_limit_bytes = limits->memory_bytes,
                                   .read_bytes = r->usage.io_read_bytes,
                                   .write_bytes = r->usage.io_write_bytes,
                                   .io_ops = r->usage.io_read_ops + r->usage.io_write_ops };

    if (r->reason == RUN_REASON_EXIT) {
        o.outcome = r->exit_code == 0 ? ROUTE_OUTCOME_OK : ROUTE_OUTCOME_FAILED;
    } else if (r->reason == RUN_REASON_OOM) {
        o.outcome = ROUTE_OUTCOME_OOM;
    } else if (r->reason == RUN_REASON_SIGNAL) {
        o.outcome = ROUTE_OUTCOME_FAILED;
    }
    /* Both or neither: the mean and the bandwidth are divided by the same count of runs. */
    o.has_cache = (t->has & TELEMETRY_HAS_LLC) != 0 && (t->has & TELEMETRY_HAS_MBM) != 0;
    if (o.has_cache) {
        o.cache_mean_bytes = t->llc_mean_bytes;
        o.cache_max_bytes = t->llc_max_bytes;
        o.bandwidth_bytes = t->mbm_bytes;
    }
    /* Held back for more than a twentieth of its time: that was the quota, not the machine. */
    o.throttled = t->throttled_us > t->elapsed_us / 20;
    /* Nor is the time of a run that filled a cache the machine's. */
    o.throttled = o.throttled || r->usage.caches > RUN_CACHES_FOUND;
    if (t->mem_peak_bytes != 0) {
        o.memory_need_bytes = route_memory_need(t->mem_peak_bytes, t->mem_fixed_peak_bytes,
                                                t->samples, limits->memory_bytes);
    } else {
        o.memory_need_bytes = r->usage.memory_peak_bytes;
    }
    *ret = o;
}
