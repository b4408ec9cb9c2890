/* Sets rlimits. Even root may be refused a higher hard limit, so failures are ignored. */
#include <errno.h>
#include <sys/resource.h>

#include "agent/sandbox/sys_sandbox.h"
#include "common/insist.h"

/* Sets a limit to `want`, or to the current hard limit if raising that is refused. */
static void rlimit_set(__rlimit_resource_t which, uint64_t want)
{
    struct rlimit now;
    struct rlimit next = { .rlim_cur = (rlim_t)want, .rlim_max = (rlim_t)want };
    if (getrlimit(which, &now) < 0 || setrlimit(which, &next) == 0) {
        return;
    }
    if (next.rlim_max > now.rlim_max) {
        next.rlim_cur = now.rlim_max;
        next.rlim_max = now.rlim_max;
        (void)setrlimit(which, &next);
    }
}

/* The job's limit of pending signals: at most half of our own, so that a job that fills its queue
 * still leaves space for the launcher's orders to init. */
static uint64_t signals_max(void)
{
    enum { SIGNALS_MAX = 16384 };
    struct rlimit all;
    bool fewer = getrlimit(RLIMIT_SIGPENDING, &all) == 0 && all.rlim_cur / 2 < SIGNALS_MAX;
    return fewer ? (uint64_t)all.rlim_cur / 2 : SIGNALS_MAX;
}

void sandbox_rlimits_apply(const struct sandbox_limits *l, bool limit_nproc)
{
    rlimit_set(RLIMIT_NOFILE, l->nofile);
    /* The core limit is never 0: the kernel would still start the host's core handler, as root. A
     * limit of 1 prevents that. */
    rlimit_set(RLIMIT_CORE, l->core_bytes > 1 ? l->core_bytes : 1);
    rlimit_set(RLIMIT_MSGQUEUE, 819200);
    rlimit_set(RLIMIT_SIGPENDING, signals_max());
    if (limit_nproc) {
        /* RLIMIT_NPROC counts per user id, and each slot has its own ids. */
        rlimit_set(RLIMIT_NPROC, l->pids);
    }
}

/* Sets RLIMIT_MEMLOCK. A run with devices may lock all of its memory, because drivers lock the
 * pages that a device accesses. Locked pages are charged to the run. */
void sandbox_rlimit_memlock(const struct sandbox_spec *s)
{
    const bool all = str_of(s->devices).n != 0 && s->limits.memory_bytes != 0;
    rlimit_set(RLIMIT_MEMLOCK, all ? s->limits.memory_bytes : 8u << 20);
}

/* Lowers the caller's soft limits for pending signals and processes, before it creates a user
 * namespace. The kernel counts both per user id, and a job has many ids; the limit for a whole
 * namespace is its creator's soft limit. Signals queued for init count against it too. */
void sandbox_rlimits_of_namespace(uint64_t pids_max)
{
    enum { OF_INIT = 16 };
    const struct {
        __rlimit_resource_t which;
        uint64_t max;
    } limits[] = { { RLIMIT_SIGPENDING, signals_max() + OF_INIT }, { RLIMIT_NPROC, pids_max } };
    for (size_t i = 0; i < ARRAY_LEN(limits); i++) {
        struct rlimit now;
        if (limits[i].max != 0 && getrlimit(limits[i].which, &now) == 0 &&
            limits[i].max < now.rlim_cur) {
            now.rlim_cur = (rlim_t)limits[i].max;
            (void)setrlimit(limits[i].which, &now);
        }
    }
}

void sandbox_rlimit_raise_nofile(void)
{
    struct rlimit now;
    if (getrlimit(RLIMIT_NOFILE, &now) == 0) {
        rlimit_set(RLIMIT_NOFILE, now.rlim_max > 1048576 ? now.rlim_max : 1048576);
        if (getrlimit(RLIMIT_NOFILE, &now) == 0 && now.rlim_cur < now.rlim_max) {
            now.rlim_cur = now.rlim_max;
            (void)setrlimit(RLIMIT_NOFILE, &now);
        }
    }
}

void sandbox_rlimit_raise_core(void)
{
    const struct rlimit as_in_unit = { .rlim_cur = 1, .rlim_max = RLIM_INFINITY };
    struct rlimit now;
    if (getrlimit(RLIMIT_CORE, &now) == 0 && now.rlim_max == 0) {
        (void)setrlimit(RLIMIT_CORE, &as_in_unit);
    }
}
