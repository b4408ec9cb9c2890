/* Resource limits. Raising a hard limit may be refused even to root: never an error. */
#include <errno.h>
#include <sys/resource.h>

#include "agent/sandbox/sys_sandbox.h"
#include "common/insist.h"

/* The wanted value, or what the hard limit allows. */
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

/* Half of what the sandbox may have: a job that fills its queue leaves room for init's orders. */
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
    /* Not 0: the host's core handler is started then all the same, as root, and not for 1. */
    rlimit_set(RLIMIT_CORE, l->core_bytes > 1 ? l->core_bytes : 1);
    rlimit_set(RLIMIT_MSGQUEUE, 819200);
    rlimit_set(RLIMIT_SIGPENDING, signals_max());
    if (limit_nproc) {
        /* Counted per id, and ids are the slot's own. */
        rlimit_set(RLIMIT_NPROC, l->pids);
    }
}

/* Drivers lock the memory that a device reads and writes. Locked pages count as the run's. */
void sandbox_rlimit_memlock(const struct sandbox_spec *s)
{
    const bool all = str_of(s->devices).n != 0 && s->limits.memory_bytes != 0;
    rlimit_set(RLIMIT_MEMLOCK, all ? s->limits.memory_bytes : 8u << 20);
}

/* Jobs have many ids, and the kernel counts by id: what it has for the namespace as a whole are the
 * soft limits of whoever makes it. What waits for init counts there, too. */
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
