/* A worker's limits other than memory: its disk, its files, /dev/shm, its caches and its processes.
 * Only the launcher can see into a sandbox, so it is asked after each failed run, and after each
 * run for which all counters were read (uv_worker_meter.c). A worker that has reached a limit, or
 * is about to, gets no more payloads.
 *
 * The worker's init samples a disk that nobody declared, and the launcher is asked for that before
 * a success counts. Short runs do not wait for the answer, because they had no time to fill the
 * disk. */
#include <sys/param.h>

#include "agent/executor/workers/uv_workers_internal.h"
#include "common/sys/sys.h"

enum {
    ANSWER_US = 1000 * 1000, /* how long an answered run waits for the launcher */
    /* After a run of this length the disk is read, so that the record has the run's peak. The limit
     * is lower on a learned disk, because the peak sizes the job's next disk. */
    SAMPLED_RUN_US = 20 * 1000,
    SAMPLED_LEARNED_RUN_US = 1000,
};

/* A cache that has been full since since_us counts as full. */
static bool ask(struct executor_worker *w, uint64_t since_us)
{
    const bool asked = w->rules.state == WORKER_READY &&
                       sandbox_client_ask_fullness(w->pool->node->launcher, w->facts.id, 1,
                                                   w->limits.on_disk, since_us) == 0;

    w->fill.asked += asked;
    w->fill.asked_us = sys_mono_us();
    return asked;
}

static bool needs_disk_sample(const struct invocation *v)
{
    const struct executor_worker *w = v->worker;
    const uint64_t now = v->result.ended_mono_us;
    const uint64_t long_us = w->limits.disk_learned ? SAMPLED_LEARNED_RUN_US : SAMPLED_RUN_US;

    return v->is_disk_unsaid &&
           (now >= w->fill.disk_safe_us || now - v->result.started_mono_us >= long_us);
}

void invocation_ask_limits(struct invocation *v)
{
    if (v->result.exit_code == 0 && !needs_disk_sample(v)) {
        return;
    }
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

static void note_disk(struct executor_worker *w, const struct sandbox_fullness *f)
{
    struct executor_worker_fill *fill = &w->fill;

    fill->disk_bytes = f->disk_bytes;
    fill->disk_files = f->disk_files;
    fill->disk_safe_us = fill->asked_us + f->disk_safe_us;
    LIST_EACH (pos, &w->runs) {
        struct invocation *v = LIST_ITEM(pos, struct invocation, link);
        v->result.disk_peak_bytes = MAX(v->result.disk_peak_bytes, f->disk_bytes);
        v->result.disk_peak_files = MAX(v->result.disk_peak_files, f->disk_files);
        if (v->is_disk_unsaid) {
            v->result.hits |= f->hits & (SANDBOX_HIT_DISK | SANDBOX_HIT_FILES);
        }
    }
}

static void explain_failure(struct invocation *v, const struct sandbox_fullness *f)
{
    v->result.hits |= f->hits;
    if (f->fullest_cache.percent > v->result.fullest_cache.percent) {
        v->result.fullest_cache = f->fullest_cache;
    }
    if (f->fullest_cache.percent >= SANDBOX_CACHE_FULL_PERCENT) {
        worker_retire(&v->worker->rules, WORKER_FULL); /* the end of this run removes the cache */
    }
}

void executor_worker_on_fullness(struct node *n, struct ulid id, const struct sandbox_fullness *f)
{
    struct executor_worker *w = executor_worker_find(n, id);
    bool full = (f->hits & ~SANDBOX_HIT_REFUSED) != 0;

    if (w == NULL) {
        return;
    }
    note_disk(w, f);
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
        if (v->result.exit_code != 0) {
            explain_failure(v, f);
        }
        /* A run waits until the launcher has answered all our requests, because an earlier
         * answer may predate its end. With concurrent runs there may always be a request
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
