/*
 * Reads a worker's counters. All of its cgroup files take longer to read than a short run takes, so
 * most short runs get a brief reading: processor time and memory. The other counters are read every
 * WHOLE_US, and at the end of a run that was long, failed, or made the worker grow.
 */
#include "agent/executor/workers/uv_workers_internal.h"
#include "common/sys/sys.h"

enum {
    WHOLE_US = 100000,
    SAME_US = 200, /* a reading younger than this is reused as the starting point of the next run */
    GROWN_BYTES = 1024 * 1024,
};

/* Adds to the metrics the use that is in no run's record: the growth, since the last reading of all
 * counters, of those counters that short runs did not read. */
static void count_skipped(struct executor_worker *w, const struct telemetry_reading *now)
{
    struct telemetry_meter meter;
    struct telemetry_sample used;

    telemetry_meter_init(&meter, &w->meter.whole, 0, false);
    telemetry_meter_add(&meter, now, 0, &used);
    used.cpu_total_us = 0;
    if ((w->meter.last.has & TELEMETRY_HAS_CPU_SPLIT) != 0) {
        used.cpu_user_us = used.cpu_system_us = used.throttled_us = used.nr_throttled = 0;
    }
    telemetry_use(w->pool->node->metrics, w->facts.job, &(struct telemetry_sample){ .has = 0 },
                  &used, 0);
}

static int read_counters(struct executor_worker *w, enum telemetry_depth depth,
                         struct telemetry_reading *ret)
{
    const int rc = telemetry_read(&w->fds, depth, ret);

    if (rc != 0) {
        *ret = (struct telemetry_reading){ .has = 0 };
        return rc;
    }
    const bool idled = list_empty(&w->runs) && w->cpu_us != 0 && ret->cpu_total_us > w->cpu_us;
    const uint64_t idle_us = idled ? ret->cpu_total_us - w->cpu_us : 0;
    w->facts.idle_cpu_us += idle_us;
    /* Count 0 too, so that the series exists for a job whose idle workers use no CPU. */
    if (idle_us != 0 || depth == TELEMETRY_ALL) {
        telemetry_count(w->pool->node->metrics, TELEMETRY_WORKER_IDLE_CPU_TOTAL,
                        TELEMETRY_LABELS(w->facts.job), idle_us);
    }
    w->cpu_us = w->facts.init_us != 0 ? ret->cpu_total_us : 0;
    w->facts.memory_bytes = ret->mem_bytes;
    if (ret->mem_peak_bytes > w->peak_bytes + w->base.mem_bytes) {
        w->peak_bytes = ret->mem_peak_bytes - w->base.mem_bytes;
    }
    return 0;
}

static void remember(struct executor_worker *w, const struct telemetry_reading *r, bool whole)
{
    w->meter.last = *r;
    w->meter.last_us = sys_mono_us();
    if (whole) {
        w->meter.whole = *r;
        w->meter.skipped = false;
    }
}

int executor_worker_measure(struct executor_worker *w, struct telemetry_reading *ret)
{
    const int rc = read_counters(w, TELEMETRY_ALL, ret);

    if (rc == 0 && list_empty(&w->runs)) {
        if (w->meter.skipped) {
            count_skipped(w, ret);
        }
        remember(w, ret, true);
    }
    return rc;
}

bool executor_worker_measure_begin(struct executor_worker *w, struct telemetry_reading *ret)
{
    struct executor_worker_meter *m = &w->meter;
    const uint64_t now = sys_mono_us();
    struct telemetry_reading brief = m->last;

    if (now >= m->whole_due_us ||
        (now - m->last_us > SAME_US && read_counters(w, TELEMETRY_BRIEF, &brief) != 0)) {
        m->whole_due_us = now + WHOLE_US;
        if (executor_worker_measure(w, ret) == 0) {
            remember(w, ret, true);
        }
        return true;
    }
    /* Only CPU time and memory were read. If the run turns out to be long, its other counters count
     * from the last reading of all counters. Those that break down CPU time would then be wrong, so
     * they are left out. */
    *ret = m->whole;
    if (m->skipped) {
        ret->has &= ~(uint32_t)(TELEMETRY_HAS_CPU_SPLIT | TELEMETRY_HAS_THROTTLE |
                                TELEMETRY_HAS_PSI_CPU | TELEMETRY_HAS_PERF);
    }
    ret->cpu_total_us = brief.cpu_total_us;
    ret->mem_peak_bytes = brief.mem_peak_bytes;
    if ((brief.has & TELEMETRY_HAS_CPU_SPLIT) != 0) {
        ret->has |= brief.has & (TELEMETRY_HAS_CPU_SPLIT | TELEMETRY_HAS_THROTTLE);
        ret->cpu_user_us = brief.cpu_user_us;
        ret->cpu_system_us = brief.cpu_system_us;
        ret->throttled_us = brief.throttled_us;
        ret->nr_throttled = brief.nr_throttled;
    }
    return false;
}

void executor_worker_measure_end(struct executor_worker *w, bool whole, uint64_t took_us,
                                 struct telemetry_reading *ret)
{
    whole = whole || took_us >= WHOLE_US || read_counters(w, TELEMETRY_BRIEF, ret) != 0 ||
            ret->mem_bytes > w->meter.whole.mem_bytes + GROWN_BYTES;
    if (!whole || read_counters(w, TELEMETRY_ALL, ret) == 0) {
        w->meter.skipped = true;
        remember(w, ret, whole);
    }
}
