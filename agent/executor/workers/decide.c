/* Decides the next effect for pools and workers. README.md gives the reasons for the rules. */
#include "agent/executor/workers/workers.h"
#include "common/insist.h"

enum {
    SECOND_US = 1000000,
    LINGER_US = 2 * SECOND_US, /* how long an outdated pool's worker waits for another run */
    /* If a pool may start no worker for longer than this, its waiting runs fail instead of waiting.
     */
    BEARABLE_US = 5 * SECOND_US,
    LATE_US = 2 * SECOND_US, /* the longest delay expected of a scheduled run */
};

static uint64_t min_of(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t max_of(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static bool is_idle(const struct worker *w)
{
    return w->state == WORKER_READY && w->busy == 0;
}

/* ---- one pool ---- */

/* Counts of a pool's workers that still take payloads. */
struct census {
    uint32_t starting, ready;
    uint64_t runs_left;  /* runs that they can take before reaching max_runs */
    uint64_t moved_us;   /* when a ready worker last took or finished a run */
    struct worker *open; /* the worker that gets the next payload; NULL: none is free */
};

static struct census census_of(const struct worker_pool *p)
{
    struct census c = { .runs_left = p->max_runs == 0 ? UINT64_MAX : 0 };

    LIST_EACH (pos, &p->workers) {
        struct worker *w = LIST_ITEM(pos, struct worker, link);
        if (w->reason != WORKER_LIVES) {
            continue;
        }
        c.starting += w->state == WORKER_STARTING;
        c.ready += w->state == WORKER_READY;
        c.runs_left += p->max_runs != 0 ? p->max_runs - w->runs : 0;
        c.moved_us = max_of(c.moved_us, w->state == WORKER_READY ? w->used_us : 0);
        /* Prefer the most recently used worker, so that the others reach their idle timeout. */
        if (w->open != 0 && (c.open == NULL || w->used_us > c.open->used_us)) {
            c.open = w;
        }
    }
    return c;
}

bool worker_pool_serves(const struct worker_pool *p)
{
    const struct census c = census_of(p);

    return c.starting + c.ready != 0;
}

/* Estimates how long the last of `runs` queued runs waits for the existing workers. */
static uint64_t queue_us(const struct worker_pool *p, const struct census *c, uint64_t runs)
{
    return runs * p->run_us / ((uint64_t)(c->starting + c->ready) * p->concurrency);
}

uint64_t worker_pool_wait_us(const struct worker_pool *p, uint64_t now_us)
{
    const struct census c = census_of(p);

    if (c.open != NULL || c.ready == 0) {
        return c.open != NULL ? 0 : p->init_us;
    }
    return min_of(p->init_us, max_of(queue_us(p, &c, p->waiting + 1), now_us - c.moved_us));
}

/* Returns the number of waiting runs that no starting worker will take at once. */
static uint64_t uncovered(const struct worker_pool *p, const struct census *c)
{
    const uint64_t each = p->max_runs != 0 ? min_of(p->max_runs, p->concurrency) : p->concurrency;

    return p->waiting - min_of(p->waiting, c->starting * each);
}

/* Returns when another worker should start for the waiting runs; UINT64_MAX: never. */
static uint64_t wanted_at(const struct worker_pool *p, const struct census *c)
{
    const uint64_t runs = uncovered(p, c);

    /* A pool with devices starts no second worker, however long the first takes to become ready or
     * to end: two workers cannot share a device. */
    if (runs == 0 || (p->has_devices && !list_empty(&p->workers))) {
        return UINT64_MAX;
    }
    if (c->starting + c->ready == 0) {
        return 0;
    }
    /* Start no second worker until the first has shown that the program starts at all, and how long
     * that takes. */
    if (c->ready == 0 && (p->init_us == 0 || p->failures != 0)) {
        return UINT64_MAX;
    }
    if (p->waiting > c->runs_left || queue_us(p, c, runs) > p->init_us) {
        return 0;
    }
    /* init_us is how long a worker takes to start. If no worker has taken or finished a run for
     * that long, each waiting run gets a worker. If runs have waited that long in total, one more
     * worker starts. */
    return min_of(c->ready != 0 ? c->moved_us + p->init_us : UINT64_MAX,
                  c->starting == 0 ? p->waiting_since_us + p->init_us : UINT64_MAX);
}

/* Returns when a worker should start for the schedule's next run; UINT64_MAX: there is none. */
static uint64_t expected_at(const struct worker_pool *p, uint64_t now_us)
{
    const uint64_t lead = p->init_us + p->init_us / 2 + SECOND_US;

    return p->due_us <= now_us ? UINT64_MAX : p->due_us - min_of(p->due_us, lead);
}

/* Returns when a worker should start ahead of demand; UINT64_MAX: never. */
static uint64_t ahead_at(const struct worker_pool *p, const struct census *c, uint64_t now_us)
{
    if (p->stale || p->has_devices || p->all->draining || p->all->pressed || c->open != NULL ||
        c->starting > p->waiting) {
        return UINT64_MAX;
    }
    return p->spare ? 0 : c->ready == 0 && c->starting == 0 ? expected_at(p, now_us) : UINT64_MAX;
}

/* Returns when a worker without a run should end, and the reason in *ret. */
static uint64_t end_at(const struct worker *w, uint64_t now_us, enum worker_reason *ret)
{
    const struct worker_pool *p = w->pool;
    const bool unwanted = p->waiting == 0;

    if (w->state == WORKER_ENDING || w->busy != 0) {
        return UINT64_MAX;
    }
    *ret = w->reason != WORKER_LIVES      ? w->reason
           : unwanted && p->all->draining ? WORKER_DRAIN
           : unwanted && p->all->pressed  ? WORKER_MEMORY
                                          : WORKER_LIVES;
    if (*ret != WORKER_LIVES) {
        return 0;
    }
    if (unwanted && p->stale) {
        *ret = WORKER_REVISION;
        return p->lingers ? w->used_us + LINGER_US : 0;
    }
    if (w->open == 0) {
        *ret = w->state == WORKER_STARTING ? WORKER_FAILED : WORKER_LOST;
        return w->wait_limit_us;
    }
    *ret = WORKER_IDLE;
    const uint64_t at = max_of(w->used_us + p->idle_timeout_us, w->keep_until_us);
    return at >= expected_at(p, now_us) ? max_of(at, p->due_us + LATE_US) : at;
}

/* ---- the node ---- */

struct usage {
    struct worker_size size; /* of workers that are not ending */
    uint32_t idle, ending;
};

/* A worker that is starting ahead of demand counts as idle. */
static bool counts_as_idle(const struct worker *w)
{
    return is_idle(w) || (w->state == WORKER_STARTING && w->pool->waiting == 0);
}

enum resource { RESOURCE_SLOTS, RESOURCE_MEMORY, RESOURCE_DISK };

/* Returns how much of the resource a worker holds while it is idle; 0 if it is not idle. */
static uint64_t measure_idle(const struct worker *w, enum resource r)
{
    const uint64_t amounts[] = { 1, max_of(w->size.memory_bytes, 1), w->size.disk_bytes };

    return counts_as_idle(w) ? amounts[r] : 0;
}

static uint64_t measure_tenant(const struct workers *all, uint64_t tenant, enum resource r)
{
    uint64_t held = 0;

    LIST_EACH (at, &all->pools) {
        const struct worker_pool *p = LIST_ITEM(at, struct worker_pool, link);
        if (p->tenant == tenant) {
            LIST_EACH (pos, &p->workers) {
                held += measure_idle(LIST_ITEM(pos, struct worker, link), r);
            }
        }
    }
    return held;
}

/* Returns the longest idle worker of the tenant whose idle workers hold most of the resource, or
 * NULL if no idle worker holds any. */
static struct worker *choose_victim(const struct workers *all, enum resource r)
{
    struct worker *victim = NULL;
    uint64_t most = 0;

    LIST_EACH (at, &all->pools) {
        const struct worker_pool *p = LIST_ITEM(at, struct worker_pool, link);
        LIST_EACH (pos, &p->workers) {
            struct worker *w = LIST_ITEM(pos, struct worker, link);
            if (measure_idle(w, r) == 0) {
                continue;
            }
            const uint64_t held = victim != NULL && victim->pool->tenant == p->tenant
                                      ? most
                                      : measure_tenant(all, p->tenant, r);
            if (victim == NULL || held > most || (held == most && w->used_us < victim->used_us)) {
                victim = w;
                most = held;
            }
        }
    }
    return victim;
}

static struct usage usage_of(const struct workers *all)
{
    struct usage u = { .idle = 0 };

    LIST_EACH (at, &all->pools) {
        const struct worker_pool *p = LIST_ITEM(at, struct worker_pool, link);
        LIST_EACH (pos, &p->workers) {
            struct worker *w = LIST_ITEM(pos, struct worker, link);
            if (w->state == WORKER_ENDING) {
                u.ending++;
                continue;
            }
            u.size.memory_bytes += w->size.memory_bytes;
            u.size.disk_bytes += w->size.disk_bytes;
            u.idle += counts_as_idle(w);
        }
    }
    return u;
}

/* Returns the idle worker that must end so that the other workers and a new one of size `more` fit
 * on the node, or NULL if none must or can. */
static struct worker *yielder(const struct workers *all, const struct usage *u,
                              struct worker_size more)
{
    struct worker *w = NULL;

    if (u->size.disk_bytes + more.disk_bytes > all->capacity.disk_bytes) {
        w = choose_victim(all, RESOURCE_DISK);
    }
    if (w == NULL && u->size.memory_bytes + more.memory_bytes > all->capacity.memory_bytes) {
        w = choose_victim(all, RESOURCE_MEMORY);
    }
    return w == NULL && u->idle > all->idle_max ? choose_victim(all, RESOURCE_SLOTS) : w;
}

/* Returns true if another worker of the pool fits without displacing any. Only then does one start
 * before a run needs it. */
static bool fits_ahead(const struct worker_pool *p, const struct usage *u)
{
    const struct workers *all = p->all;

    return all->len < all->max && u->idle < all->idle_max &&
           u->size.memory_bytes + p->size.memory_bytes <= all->capacity.memory_bytes &&
           (p->size.disk_bytes == 0 ||
            u->size.disk_bytes + p->size.disk_bytes <= all->capacity.disk_bytes);
}

/* ---- effects ---- */

static bool end(struct worker *w, enum worker_reason reason, struct worker_effect *ret)
{
    worker_stop(w, reason);
    *ret = (struct worker_effect){ .type = WORKER_FX_END, .pool = w->pool, .worker = w };
    return true;
}

static struct worker_wait *take_first(struct worker_pool *p)
{
    struct worker_wait *x = LIST_ITEM(p->waits.next, struct worker_wait, link);

    worker_wait_end(x);
    return x;
}

static bool next_for_runs(struct worker_pool *p, uint64_t now_us, struct worker_effect *ret)
{
    const struct census c = census_of(p);
    struct worker *w = c.open;

    if (w != NULL) {
        w->open--;
        w->busy++;
        w->used_us = p->handed_us = now_us;
        w->keep_until_us = 0;
        if (++w->runs == p->max_runs) {
            worker_retire(w, WORKER_MAX_RUNS);
        }
        *ret = (struct worker_effect){ WORKER_FX_HAND, p, w, take_first(p) };
        return true;
    }
    if (c.starting + c.ready == 0 && p->paused_until_us > now_us + BEARABLE_US) {
        *ret = (struct worker_effect){ WORKER_FX_FAIL, p, NULL, take_first(p) };
        return true;
    }
    return false;
}

static bool next_end(struct worker_pool *p, uint64_t now_us, struct worker_effect *ret)
{
    LIST_EACH (pos, &p->workers) {
        struct worker *w = LIST_ITEM(pos, struct worker, link);
        enum worker_reason reason = WORKER_LIVES;
        if (end_at(w, now_us, &reason) <= now_us) {
            return end(w, reason, ret);
        }
        if (expected_at(p, now_us) <= now_us) {
            /* Keep the worker for the scheduled run that is about to come. The time is stored in
             * the worker, because p->due_us moves on to the next firing before that run arrives. */
            w->keep_until_us = p->due_us + LATE_US;
        }
    }
    return false;
}

/* Returns true, with the effect in *ret, if the pool should start a worker now or an idle worker
 * must first end to make space for it. A waiting run already has its reservation, so it goes before
 * idle workers. */
static bool next_start(struct worker_pool *p, const struct usage *u, uint64_t now_us,
                       struct worker_effect *ret)
{
    const struct census c = census_of(p);
    const struct workers *all = p->all;

    if (p->paused_until_us > now_us) {
        return false;
    }
    *ret = (struct worker_effect){ .type = WORKER_FX_START, .pool = p };
    if (wanted_at(p, &c) > now_us) {
        const bool ahead = ahead_at(p, &c, now_us) <= now_us && fits_ahead(p, u);
        p->spare = false; /* a retired worker is replaced now, or else only when a run needs one */
        return ahead;
    }
    struct worker *yields = all->len >= all->max && u->ending == 0
                                ? choose_victim(all, RESOURCE_SLOTS)
                                : yielder(all, u, p->size);
    if (yields != NULL) {
        return end(yields, WORKER_ROOM, ret);
    }
    return all->len < all->max;
}

bool workers_next(struct workers *all, uint64_t now_us, struct worker_effect *ret)
{
    LIST_EACH (pos, &all->pools) {
        struct worker_pool *p = LIST_ITEM(pos, struct worker_pool, link);
        if ((p->waiting != 0 && next_for_runs(p, now_us, ret)) || next_end(p, now_us, ret)) {
            return true;
        }
    }
    const struct usage u = usage_of(all);
    struct worker *yields = yielder(all, &u, (struct worker_size){ 0, 0 });
    if (yields != NULL) {
        return end(yields, WORKER_ROOM, ret);
    }
    /* Begin with the least recently used pool, so that a busy job does not take every freed
     * slot. */
    for (struct list *pos = all->pools.prev; pos != &all->pools; pos = pos->prev) {
        if (next_start(LIST_ITEM(pos, struct worker_pool, link), &u, now_us, ret)) {
            return true;
        }
    }
    return false;
}

uint64_t workers_deadline_us(const struct workers *all, uint64_t now_us)
{
    uint64_t next = UINT64_MAX;

    LIST_EACH (at, &all->pools) {
        const struct worker_pool *p = LIST_ITEM(at, struct worker_pool, link);
        const struct census c = census_of(p);
        const uint64_t starts[] = { wanted_at(p, &c), ahead_at(p, &c, now_us),
                                    expected_at(p, now_us) };
        for (size_t i = 0; i < ARRAY_LEN(starts); i++) {
            /* An overdue start waits for capacity. An event signals that, so it needs no
             * deadline. */
            const uint64_t start = max_of(starts[i], p->paused_until_us);
            next = start > now_us ? min_of(next, start) : next;
        }
        LIST_EACH (pos, &p->workers) {
            enum worker_reason reason;
            next = min_of(next, end_at(LIST_ITEM(pos, struct worker, link), now_us, &reason));
        }
    }
    return next;
}
