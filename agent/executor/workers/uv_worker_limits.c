/* A worker's limits other than memory: its disk, its files, /dev/shm, its caches and its processes.
 * Only the launcher can see into a sandbox, so it is asked after each failed run, and after each
 * run for which all counters were read (uv_worker_meter.c). A worker that has reached a limit, or
 * is about to, gets no more payloads. */
#include "agent/executor/workers/uv_workers_internal.h"
#include "common/sys/sys.h"

enum { ANSWER_US = 1000 * 1000 }; /* how long a failed run waits for the launcher */

/* A cache that has been full since since_us counts as full. */
static bool ask(struct executor_worker *w, uint64_t since_us)
{
    const bool asked = w->rules.state == WORKER_READY &&
                       sandbox_client_ask_fullness(w->pool->node->launcher, w->facts.id, 1,
                                                   w->limits.on_disk, since_us) == 0;

    w->fill.asked += asked;
    return asked;
}

void invocation_ask_limits(struct invocation *v)
{
    if (ask(v->worker, v->result.started_mono_us)) {
        v->due_after_limits_us = v->due_us;
        v->due_us = sys_mono_us() + ANSWER_US;
    }
}

void executor_worker_check_limits(struct executor_worker *w, const struct telemetry_reading *r)
{
    if ((r->has & TELEMETRY_HAS_PIDS) != 0 && w->limits.pids != 0 && w->rules.busy == 1) {
        const uint8_t now =
            (uint8_t)(r->pids < w->limits.pids ? r->pids * 100 / w->limits.pids : 100);
        if (w->fill.pids_known && worker_is_filling(w->fill.pids_percent, now)) {
            worker_retire(&w->rules, WORKER_FULL);
        }
        w->fill.pids_percent = now;
        w->fill.pids_known = true;
    }
    if (w->rules.reason == WORKER_LIVES && w->rules.busy == 1) {
        (void)ask(w, UINT64_MAX);
    }
}

void executor_worker_on_fullness(struct node *n, struct ulid id, const struct sandbox_fullness *f)
{
    struct executor_worker *w = executor_worker_find(n, id);
    bool full = f->hits != 0;

    if (w == NULL) {
        return;
    }
    for (size_t i = 0; i < SANDBOX_FILLS; i++) {
        full = full || (w->fill.known && worker_is_filling(w->fill.percent[i], f->percent[i]));
        w->fill.percent[i] = f->percent[i];
    }
    w->fill.known = true;
    w->fill.asked -= w->fill.asked != 0;
    if (full) {
        worker_retire(&w->rules, WORKER_FULL);
    }
    LIST_EACH (pos, &w->runs) {
        struct invocation *v = LIST_ITEM(pos, struct invocation, link);
        if (v->due_after_limits_us == 0) {
            continue;
        }
        v->result.hits |= f->hits;
        if (f->fullest_cache.percent > v->result.fullest_cache.percent) {
            v->result.fullest_cache = f->fullest_cache;
        }
        if (f->fullest_cache.percent >= SANDBOX_CACHE_FULL_PERCENT) {
            worker_retire(&w->rules, WORKER_FULL); /* the end of this run removes the cache */
        }
        /* A failed run waits until the launcher has answered all our requests, because an earlier
         * answer may predate the failure. With concurrent runs there may always be a request
         * outstanding, so any answer will do. */
        if (w->fill.asked == 0 || v->reported.shared) {
            v->due_us = v->due_after_limits_us;
            v->due_after_limits_us = 0;
        }
    }
    if (w->facts.speaks == JOB_SPEAKS_LAMBDA) {
        lambda_tick(w);
    }
    executor_workers_poke(n);
}

void executor_workers_retire_job(struct node *n, const char *job)
{
    LIST_EACH (pos, &workers_of(n)->live) {
        struct executor_worker *w = LIST_ITEM(pos, struct executor_worker, link);
        if (str_eqs(str_of(w->facts.job), job)) {
            worker_retire(&w->rules, WORKER_FULL);
        }
    }
    executor_workers_poke(n);
}
