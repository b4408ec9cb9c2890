/*
 * workers - which worker gets a payload, when another one starts, and which one ends.
 *
 * A pool has the workers that could take the same payloads, and the runs that wait for one of them.
 * The caller tells what happens with the functions below, then asks workers_next() what to do until
 * that has nothing more, and asks again at workers_deadline_us().
 *
 *   STARTING ── worker_open() ──> READY ── WORKER_FX_END ──> ENDING
 *       └────────── WORKER_FX_END ──────────────────────────────┘      worker_remove() from each
 *
 * Pure. Times are microseconds of a monotonic clock. The structs are embedded in the caller's, who
 * reads their members and sets only those that say so. Nothing here allocates.
 */
#ifndef AGENT_EXECUTOR_WORKERS_WORKERS_H
#define AGENT_EXECUTOR_WORKERS_WORKERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/list.h"

enum { WORKER_FULL_PERCENT = 80 }; /* of a limit: a worker needs the rest for its next run */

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
    WORKER_TIMEOUT, /* of one of its runs; so is the next */
    WORKER_CANCELLED,
    WORKER_FAILED, /* it did not become ready */
    WORKER_EXITED,
    WORKER_LOST, /* it does not ask for payloads any more, or cannot be reached */
};
const char *worker_reason_name(enum worker_reason reason); /* "max_runs" */

struct worker_size {
    uint64_t memory_bytes, disk_bytes;
};

/* All workers of a node. */
struct workers {
    struct list pools; /* the one that was used last is first */
    uint32_t len;
    /* The caller sets these at any time. */
    uint32_t max;                /* workers, with those that are ending */
    uint32_t idle_max;           /* of them, without a run */
    struct worker_size capacity; /* what runs without workers leave */
    bool draining, pressed;
};

struct worker_pool {
    struct list link;
    struct workers *all;
    struct list workers, waits; /* both the oldest first */
    uint32_t waiting;
    /* Runs have waited since then, and no worker became ready. A short break moves it on by the
     * length of the break. */
    uint64_t waiting_since_us;
    uint64_t handed_us;       /* the last payload was */
    uint64_t paused_until_us; /* no worker starts before */
    uint32_t failures;        /* starts that failed in a row */
    uint32_t early_exits;     /* workers in a row that left by themselves soon after their start */
    bool spare;               /* a worker takes no more runs, and the next one is to start now */
    bool stale, lingers;      /* worker_pool_outdate(); a run has come since */
    /* The caller sets these after worker_pool_init(). */
    uint32_t max_runs; /* 0: any number */
    uint32_t concurrency;
    bool has_devices; /* a worker starts only for a run that waits, and when no other is there */
    uint64_t idle_timeout_us, init_timeout_us;
    struct worker_size size; /* of the next worker */
    uint64_t due_us;         /* a schedule fires then; 0: none does */
    /* Moving means; 0: not known. The caller may begin them with those of an earlier pool. */
    uint64_t init_us, run_us;
};

struct worker {
    struct list link;
    struct worker_pool *pool;
    enum worker_state state;
    enum worker_reason reason; /* not WORKER_LIVES: it gets no more payloads */
    uint32_t runs;             /* that it was handed */
    uint32_t busy;             /* of these, not done */
    uint32_t open;             /* payloads that it would take now */
    struct worker_size size;
    uint64_t started_us;
    uint64_t used_us;       /* it became ready, was handed a run, or finished one */
    uint64_t keep_until_us; /* it was started for a schedule: its idle_timeout waits */
    uint64_t wait_limit_us; /* it ends then, unless it has a run or asks for one; the caller may
                             lower it */
};

/* A run that waits for a worker. */
struct worker_wait {
    struct list link;
    struct worker_pool *pool; /* NULL: it does not wait */
};

void workers_init(struct workers *all);
void worker_pool_init(struct worker_pool *p, struct workers *all);
bool worker_pool_is_empty(const struct worker_pool *p);
void worker_pool_release(struct worker_pool *p); /* of an empty one */
/* Its workers end as soon as no run waits for them. */
void worker_pool_outdate(struct worker_pool *p);
/* Has it a worker that takes payloads, or will? */
bool worker_pool_serves(const struct worker_pool *p);
/* How long a run that came now would wait for a worker, about. */
uint64_t worker_pool_wait_us(const struct worker_pool *p, uint64_t now_us);

void worker_wait_begin(struct worker_wait *x, struct worker_pool *p, uint64_t now_us);
void worker_wait_end(struct worker_wait *x); /* does nothing to one that does not wait */

/* A worker starts. */
void worker_add(struct worker *w, struct worker_pool *p, uint64_t now_us);
/* One that was added is of an earlier life of the agent, and was ready then. */
void worker_resume(struct worker *w, uint32_t runs, uint32_t busy, uint64_t now_us);
/* It would take so many payloads now. init_us: how long it took to get here; counts the first time.
 */
void worker_open(struct worker *w, uint32_t open, uint64_t init_us, uint64_t now_us);
/* One of its runs is over. took_us 0: that says nothing of how long runs take. */
void worker_done(struct worker *w, uint64_t took_us, uint64_t now_us);
/* It gets no more payloads, and ends when it has no run. The first reason stays. */
void worker_retire(struct worker *w, enum worker_reason reason);
/* A worker rests at now_percent of one of its limits, and did at before_percent when it was last
 * looked at. Is it about to reach the limit? What it has held since its first run is no reason. */
bool worker_is_filling(unsigned before_percent, unsigned now_percent);
/* The caller ends it now, with its runs. */
void worker_stop(struct worker *w, enum worker_reason reason);
/* It is gone, and w->reason says why. After WORKER_FAILED the pool starts no other for a while. */
void worker_remove(struct worker *w, uint64_t now_us);

enum worker_effect_type {
    WORKER_FX_HAND,  /* `worker` gets the payload of `wait`, which waits no more */
    WORKER_FX_START, /* the caller calls worker_add() for `pool`, or sets its paused_until_us */
    WORKER_FX_END,   /* `worker` is to be stopped */
    WORKER_FX_FAIL,  /* `wait` fails as the last start of `pool` did, and waits no more */
};
struct worker_effect {
    enum worker_effect_type type;
    struct worker_pool *pool;
    struct worker *worker;
    struct worker_wait *wait;
};
/* False: there is nothing to do now. */
bool workers_next(struct workers *all, uint64_t now_us, struct worker_effect *ret);
/* After workers_next() said false. UINT64_MAX: time alone changes nothing. */
uint64_t workers_deadline_us(const struct workers *all, uint64_t now_us);

#endif
