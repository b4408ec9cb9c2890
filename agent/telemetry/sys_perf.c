/*
 * sys_perf - hardware performance counters of a process and all its descendants.
 */
#include <errno.h>
#include <linux/perf_event.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "agent/telemetry/telemetry.h"
#include "common/insist.h"
#include "common/sys/sys_fd.h"

void telemetry_perf_close(struct telemetry_perf *p)
{
    for (size_t i = 0; i < TELEMETRY_PERF_COUNTERS; i++) {
        p->fd[i] = fd_close(p->fd[i]);
    }
}

int telemetry_perf_open_events(pid_t pid, uint32_t type, const uint64_t *events,
                               struct telemetry_perf *ret, struct err *e)
{
    struct perf_event_attr attr = {
        .type = type,
        .size = sizeof(attr),
        .read_format = PERF_FORMAT_TOTAL_TIME_ENABLED | PERF_FORMAT_TOTAL_TIME_RUNNING,
        .inherit = 1, /* also count children that start later */
        .exclude_hv = 1,
    };
    int rc = 0;

    *ret = TELEMETRY_PERF_NONE;
    for (size_t i = 0; rc == 0 && i < TELEMETRY_PERF_COUNTERS; i++) {
        attr.config = events[i];
        ret->fd[i] = (int)syscall(SYS_perf_event_open, &attr, pid, -1, -1, PERF_FLAG_FD_CLOEXEC);
        rc = ret->fd[i] < 0 ? -errno : 0;
    }
    if (rc < 0) {
        telemetry_perf_close(ret);
        return err_set(e, rc, "cannot count a processor's cycles");
    }
    return 0;
}

int telemetry_perf_open(pid_t pid, struct telemetry_perf *ret, struct err *e)
{
    static const uint64_t events[TELEMETRY_PERF_COUNTERS] = { PERF_COUNT_HW_CPU_CYCLES,
                                                              PERF_COUNT_HW_INSTRUCTIONS,
                                                              PERF_COUNT_HW_CACHE_MISSES };
    return telemetry_perf_open_events(pid, PERF_TYPE_HARDWARE, events, ret, e);
}

/* Extrapolates a count from the time that its counter was running to the whole time that it was
 * enabled. The two differ if the processor has too few counters, so that the kernel multiplexes
 * them. */
static uint64_t scaled(uint64_t value, uint64_t enabled_ns, uint64_t running_ns)
{
    if (running_ns == 0 || running_ns >= enabled_ns) {
        return value;
    }
    return (uint64_t)((double)value * ((double)enabled_ns / (double)running_ns));
}

void telemetry_perf_read(const struct telemetry_perf *p, struct telemetry_reading *r)
{
    uint64_t *const to[TELEMETRY_PERF_COUNTERS] = { &r->cycles, &r->instructions,
                                                    &r->cache_misses };
    uint64_t got[TELEMETRY_PERF_COUNTERS][3]; /* value, ns enabled, ns running */

    for (size_t i = 0; i < ARRAY_LEN(to); i++) {
        if (p->fd[i] < 0 || read(p->fd[i], got[i], sizeof(got[i])) != (ssize_t)sizeof(got[i])) {
            return;
        }
    }
    for (size_t i = 0; i < ARRAY_LEN(to); i++) {
        *to[i] = scaled(got[i][0], got[i][1], got[i][2]);
    }
    r->has |= TELEMETRY_HAS_PERF;
}
