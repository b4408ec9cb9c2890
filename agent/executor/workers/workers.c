/* Records the events of pools, workers and waiting runs. decide.c derives the effects. */
#include "agent/executor/workers/workers.h"

#include "common/backoff.h"
#include "common/insist.h"

enum {
    SECOND_US = 1000000,
    PAUSE_FIRST_MS = 1000,
    PAUSE_MAX_MS = 60 * 1000,
    EARLY_US = 10 * SECOND_US, /* an exit this soon after the start counts as an early exit */
    NODE_RUN_US = 500,         /* about what a run costs the node itself */
    EARLY_EXITS = 3,
    RESUME_US = 10 * SECOND_US, /* a worker must ask for a payload this soon after a restart */
};

const char *worker_reason_name(enum worker_reason reason)
{
    static const char *const names[] = {
        [WORKER_LIVES] = "none",          [WORKER_IDLE] = "idle",
        [WORKER_ROOM] = "room",           [WORKER_MEMORY] = "memory",
        [WORKER_FULL] = "full",           [WORKER_MAX_RUNS] = "max_runs",
        [WORKER_REVISION] = "revision",   [WORKER_DRAIN] = "drain",
        [WORKER_ASKED] = "asked",         [WORKER_TIMEOUT] = "timeout",
        [WORKER_CANCELLED] = "cancelled", [WORKER_FAILED] = "failed",
        [WORKER_EXITED] = "exited",       [WORKER_LOST] = "lost",
    };

    REQUIRE((size_t)reason < ARRAY_LEN(names));
    return names[reason];
}

/* Updates an exponential moving average. */
static void learn(uint64_t *mean, uint64_t value)
{
    *mean = *mean == 0 ? value : *mean - *mean / 4 + value / 4;
}

/* ---- pools ---- */

void workers_init(struct workers *all)
{
    *all = (struct workers){ .len = 0 };
    list_init(&all->pools);
}

void worker_pool_init(struct worker_pool *p, struct workers *all)
{
    *p = (struct worker_pool){ .all = all, .concurrency = 1 };
    list_init(&p->workers);
    list_init(&p->waits);
    list_push_front(&all->pools, &p->link);
}

bool worker_pool_is_empty(const struct worker_pool *p)
{
    return list_empty(&p->workers) && list_empty(&p->waits);
}

void worker_pool_release(struct worker_pool *p)
{
    REQUIRE(worker_pool_is_empty(p));
    list_remove(&p->link);
}

void worker_pool_outdate(struct worker_pool *p)
{
    p->stale = true;
    p->due_us = 0;
}

/* ---- runs that wait ---- */

void worker_wait_begin(struct worker_wait *x, struct worker_pool *p, uint64_t now_us)
{
    REQUIRE(x->pool == NULL);
    x->pool = p;
    list_push_back(&p->waits, &x->link);
    if (p->waiting++ == 0) {
        const uint64_t pause = now_us - p->handed_us;
        const bool goes_on = pause < p->init_us && p->waiting_since_us <= p->handed_us;
        p->waiting_since_us = goes_on ? p->waiting_since_us + pause : now_us;
    }
    p->lingers = p->stale;
    list_remove(&p->link);
    list_push_front(&p->all->pools, &p->link);
}

void worker_wait_end(struct worker_wait *x)
{
    if (x->pool != NULL) {
        list_remove(&x->link);
        x->pool->waiting--;
        x->pool = NULL;
    }
}

/* ---- workers ---- */

void worker_add(struct worker *w, struct worker_pool *p, uint64_t now_us)
{
    *w = (struct worker){ .pool = p,
                          .size = p->size,
                          .started_us = now_us,
                          .used_us = now_us,
                          .wait_limit_us = now_us + p->init_timeout_us };
    list_push_back(&p->workers, &w->link);
    p->all->len++;
    p->spare = false;
}

void worker_resume(struct worker *w, uint32_t runs, uint32_t busy, uint64_t now_us)
{
    REQUIRE(w->state == WORKER_STARTING);
    w->state = WORKER_READY;
    /* Never count its exit as an early one: some Lambda clients exit when the agent does. */
    w->started_us = 0;
    w->runs = runs;
    w->busy = busy;
    w->wait_limit_us = now_us + RESUME_US;
    if (w->pool->max_runs != 0 && runs >= w->pool->max_runs) {
        w->reason = WORKER_MAX_RUNS;
    }
}

void worker_open(struct worker *w, uint32_t open, uint64_t init_us, uint64_t now_us)
{
    struct worker_pool *p = w->pool;

    if (w->state == WORKER_STARTING && open != 0) {
        w->state = WORKER_READY;
        w->used_us = p->waiting_since_us = now_us;
        p->failures = 0;
        learn(&p->init_us, init_us != 0 ? init_us : 1);
    }
    if (w->open != 0 && open == 0) {
        w->wait_limit_us = now_us + p->init_timeout_us;
    }
    w->open = open;
}

/* Has the pool a worker for each processor, and ends runs as fast as the node can handle them? */
static bool is_saturated(const struct worker_pool *p)
{
    uint32_t workers = 0;

    LIST_EACH (pos, &p->workers) {
        workers += LIST_ITEM(pos, struct worker, link)->reason == WORKER_LIVES;
    }
    return p->run_us < (uint64_t)workers * NODE_RUN_US && workers >= p->all->cpus;
}

void worker_done(struct worker *w, uint64_t took_us, uint64_t now_us)
{
    REQUIRE(w->busy > 0);
    w->busy--;
    w->used_us = now_us;
    w->wait_limit_us = now_us + w->pool->init_timeout_us;
    w->pool->early_exits = 0;
    if (took_us != 0) {
        learn(&w->pool->run_us, took_us);
    }
    if (took_us != 0 && is_saturated(w->pool)) {
        w->pool->waiting_since_us = now_us;
    }
}

void worker_retire(struct worker *w, enum worker_reason reason)
{
    if (w->reason == WORKER_LIVES) {
        w->reason = reason;
        w->pool->spare = w->pool->spare || reason == WORKER_FULL || reason == WORKER_MAX_RUNS;
    }
}

bool worker_is_filling(unsigned before_percent, unsigned now_percent)
{
    return now_percent > before_percent &&
           (now_percent > WORKER_FULL_PERCENT || 2 * now_percent - before_percent >= 100);
}

void worker_stop(struct worker *w, enum worker_reason reason)
{
    if (w->state != WORKER_ENDING) {
        w->reason = reason;
        w->state = WORKER_ENDING;
    }
}

void worker_remove(struct worker *w, uint64_t now_us)
{
    struct worker_pool *p = w->pool;

    if (w->state == WORKER_STARTING && w->reason == WORKER_LIVES) {
        w->reason = WORKER_FAILED;
    } else if (w->reason == WORKER_LIVES) {
        const bool early = w->runs == 0 && w->started_us != 0 && now_us - w->started_us < EARLY_US;
        w->reason = WORKER_EXITED;
        p->early_exits = early ? p->early_exits + 1 : 0;
    }
    const uint32_t times = w->reason == WORKER_FAILED ? ++p->failures
                           : w->reason == WORKER_EXITED && p->early_exits >= EARLY_EXITS
                               ? p->early_exits - EARLY_EXITS + 1
                               : 0;
    if (times != 0) {
        p->paused_until_us =
            now_us + 1000 * backoff_get_pause_ms(times, PAUSE_FIRST_MS, PAUSE_MAX_MS);
    }
    list_remove(&w->link);
    p->all->len--;
}
