/* Reports this node's workers to placement. */
#include "agent/executor/workers/uv_workers_internal.h"
#include "agent/routing/data.h"
#include "common/sys/sys.h"

static uint32_t ms_of(uint64_t us)
{
    return us / 1000 < UINT32_MAX ? (uint32_t)((us + 999) / 1000) : UINT32_MAX;
}

/* Fills *ret with each job's mean worker start time and expected wait. If a job has several pools,
 * the most recently used one is reported. */
void executor_workers_publish(struct node *n, struct route_workers *ret)
{
    const uint64_t now = sys_mono_us();

    ret->len = 0;
    LIST_EACH (pos, &workers_of(n)->rules.pools) {
        const struct executor_pool *p = LIST_ITEM(pos, struct executor_pool, rules.link);
        const uint32_t job = route_kind_hash(str_of(p->run.job));
        size_t at = 0;
        while (at < ret->len && ret->v[at].job != job) {
            at++;
        }
        if (at == ret->len && at < ROUTE_WORKERS_MAX && p->rules.init_us != 0 && !p->rules.stale) {
            ret->v[ret->len++] =
                (struct route_worker){ job, ms_of(p->rules.init_us),
                                       ms_of(worker_pool_wait_us(&p->rules, now)) };
        }
    }
}
