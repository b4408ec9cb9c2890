/*
 * workers - decides which worker gets a payload, when another worker starts, and which one ends.
 *
 * A pool has the workers that can take the same payloads, and the runs that wait for one of them.
 * The caller reports events with the functions below. It then calls workers_next() for effects
 * until there are none, and calls it again at workers_deadline_us().
 *
 *   STARTING ── worker_open() ──> READY ── WORKER_FX_END ──> ENDING
 *       └────────── WORKER_FX_END ──────────────────────────────┘      worker_remove() from each
 *
 * Pure. Times are microseconds of a monotonic clock. The caller embeds these structs in its own. It
 * may read all members, but sets only those that are marked so. Nothing here allocates.
 */
#ifndef AGENT_EXECUTOR_WORKERS_WORKERS_H
#define AGENT_EXECUTOR_WORKERS_WORKERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/list.h"

/* A worker that uses more than this share of one of its limits has too little left for the next
 * run. */
enum { WORKER_FULL_PERCENT = 80 };

enum worker_state { WORKER_STARTING, WORKER_READY, WORKER_ENDING };

/* Why a worker ends. */
enum worker_reason {
    WORKER_LIVES,
    WORKER_IDLE,
    WORKER_ROOM,   /* a run or another worker needs its memory, disk or slot */
    WORKER_MEMORY, /* the machine is short of memory */
    WORKER_FULL,   /* it has reached one of its limits, or is about to */
    WORKER_MAX_RUNS,
    WORKER_REVISION, /* its job, image or secrets have changed */
    WORKER_DRAIN,
    WORKER_ASKED,
    WORKER_TIMEOUT, /* one of its runs timed out; WORKER_CANCELLED: one was cancelled */
    WORKER_CANCELLED,
    WORKER_FAILED, /* it did not become ready */
    WORKER_EXITED,
    WORKER_LOST, /* it does not ask for payloads any more, or cannot be reached */
};
const char *worker_reason_name(enum worker_reason reason); /* for example "max_runs" */

struct worker_size {
    uint64_t memory_bytes, disk_bytes;
};

/* All workers of a node. */
struct workers {
    struct list pools; /* most recently used first */
    uint32_t len;
    /* The caller sets these at any time. */
    uint32_t max;      /* most workers, including those that are ending */
    uint32_t idle_max; /* most workers without a run */
    /* the node's memory and disk, minus what runs without workers have reserved */
    struct worker_size capacity;
    bool draining, pressed;
    uint32_t cpus; /* the node's processors */
};

struct worker_pool {
    struct list link;
    struct workers *all;
    struct list workers, waits; /* both the oldest first */
    uint32_t waiting;
    /* Since when runs have been waiting without a new worker becoming ready. A short gap without
     * waiting runs moves it forward by the gap's length, and a saturated pool restarts it. */
    uint64_t waiting_since_us;
    uint64_t handed_us;       /* when a payload was last handed to a worker */
    uint64_t paused_until_us; /* no worker starts before this time */
    uint32_t failures;        /* consecutive failed starts */
    uint32_t early_exits;     /* consecutive workers that exited soon after their start */
    bool spare; /* a worker should start now, ahead of demand; the caller may set it */
    /* stale: worker_pool_outdate() was called. lingers: a run has still arrived since. */
    bool stale, lingers;
    /* The caller sets these after worker_pool_init(). */
    uint64_t tenant;   /* the same number for all pools of one tenant */
    uint32_t max_runs; /* 0: any number */
    uint32_t concurrency;
    /* its runs use devices: start a worker only for a waiting run, and only if there is no other
     * worker */
    bool has_devices;
    uint64_t idle_timeout_us, init_timeout_us;
    struct worker_size size; /* of the next worker */
    uint64_t due_us;         /* when the job's schedule fires next; 0: never */
    /* Moving means of start and run times; 0: not known. The caller may seed them from an earlier
     * pool. */
    uint64_t init_us, run_us;
};

struct worker {
    struct list link;
    struct worker_pool *pool;
    enum worker_state state;
    enum worker_reason reason; /* unless it is WORKER_LIVES, the worker gets no more payloads */
    uint32_t runs;             /* runs that it has been given */
    uint32_t busy;             /* of these, the unfinished ones */
    uint32_t open;             /* payloads that it would take now */
    struct worker_size size;
    uint64_t started_us;
    uint64_t used_us;       /* when it last became ready, got a run, or finished one */
    uint64_t keep_until_us; /* kept for a scheduled run until then, despite idle_timeout */
    /* The worker is ended at this time unless it has a run or asks for one. The caller may lower
     * it. */
    uint64_t wait_limit_us;
};

/* A run that waits for a worker. */
struct worker_wait {
    struct list link;
    struct worker_pool *pool; /* NULL: it does not wait */
};

void workers_init(struct workers *all);
void worker_pool_init(struct worker_pool *p, struct workers *all);
bool worker_pool_is_empty(const struct worker_pool *p);
void worker_pool_release(struct worker_pool *p); /* the pool must be empty */
/* Marks the pool as outdated: its workers end as soon as no run waits for them. */
void worker_pool_outdate(struct worker_pool *p);
/* Returns true if the pool has a worker that takes payloads or is starting. */
bool worker_pool_serves(const struct worker_pool *p);
/* Estimates how long a run that arrived now would wait for a worker. */
uint64_t worker_pool_wait_us(const struct worker_pool *p, uint64_t now_us);

void worker_wait_begin(struct worker_wait *x, struct worker_pool *p, uint64_t now_us);
void worker_wait_end(struct worker_wait *x); /* does nothing if x is not waiting */

/* Adds a starting worker to the pool. */
void worker_add(struct worker *w, struct worker_pool *p, uint64_t now_us);
/* Marks a worker that was just added as ready: it survived a restart of the agent. */
void worker_resume(struct worker *w, uint32_t runs, uint32_t busy, uint64_t now_us);
/* Records that the worker can take `open` payloads now. init_us is how long it took to start, and
 * is used only when the worker first becomes ready. */
void worker_open(struct worker *w, uint32_t open, uint64_t init_us, uint64_t now_us);
/* Records that one of the worker's runs is over. With took_us 0 the mean run time is not
 * updated. */
void worker_done(struct worker *w, uint64_t took_us, uint64_t now_us);
/* Retires the worker: it gets no more payloads, and ends when it has no run. If it has a reason to
 * end already, that one is kept. */
void worker_retire(struct worker *w, enum worker_reason reason);
/* Returns true if a worker is about to reach a limit, given its use of that limit between runs at
 * the previous check and now. Use that is high but has not grown does not count. */
bool worker_is_filling(unsigned before_percent, unsigned now_percent);
/* Records that the caller is ending the worker now, together with its runs. */
void worker_stop(struct worker *w, enum worker_reason reason);
/* Removes a worker that is gone, and sets w->reason if it has none. After WORKER_FAILED the pool
 * starts no worker for a while. */
void worker_remove(struct worker *w, uint64_t now_us);

enum worker_effect_type {
    WORKER_FX_HAND, /* `worker` gets the payload of `wait`, which waits no more */
    /* start a worker for `pool`: the caller calls worker_add(), or sets the pool's paused_until_us
     */
    WORKER_FX_START,
    WORKER_FX_END,  /* `worker` is to be stopped */
    WORKER_FX_FAIL, /* `wait` fails as the last start of `pool` did, and waits no more */
};
struct worker_effect {
    enum worker_effect_type type;
    struct worker_pool *pool;
    struct worker *worker;
    struct worker_wait *wait;
};
/* Returns the next effect in *ret, or false if there is nothing to do now. */
bool workers_next(struct workers *all, uint64_t now_us, struct worker_effect *ret);
/* Returns when to call workers_next() again after it has returned false. UINT64_MAX: only after an
 * event. */
uint64_t workers_deadline_us(const struct workers *all, uint64_t now_us);

#endif
