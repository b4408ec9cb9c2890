/*
 * scale - how many machines each pool wants, and which runners it does not need. Pure.
 *
 * A pool is the nodes with one value of the label `pool`. The caller describes the pools, the live
 * machines and the waiting work; README.md, "Scaling", has the rules.
 */
#ifndef AGENT_ROUTING_SCALE_H
#define AGENT_ROUTING_SCALE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/routing/measure.h"
#include "common/str.h"

enum { ROUTE_SCALE_POOLS_MAX = 64 };
#define ROUTE_SCALE_NO_POOL SIZE_MAX
#define ROUTE_SCALE_UNFIT UINT64_MAX /* as a time: the runs cannot go there */

struct route_scale_pool {
    struct str name;
    unsigned maximum; /* 0: the pool is never grown */
    unsigned ordered; /* machines that were ordered and have not joined */
    /* Ordered or further machines that are to replace runners (replace.h). */
    unsigned replacements;
    bool is_late; /* an order was not delivered, so the pool gets no further demand */
    bool is_seen; /* false: no machine of the pool is remembered, and the rest is 0 */
    struct route_amount size;
    uint64_t price_milli; /* of one machine for an hour; 0: not set */
};

/* A live node that takes runs, or will when it has caught up. */
struct route_scale_machine {
    struct str name;
    size_t pool;    /* an index, or ROUTE_SCALE_NO_POOL */
    bool may_leave; /* a runner; a full member stays */
    bool leaves_when_idle;
    bool is_replaced; /* it gets no further runs, and leaves when its runs have ended */
    struct route_amount size;
    struct route_amount held; /* by the runs that are there now; each has one slot */
    uint64_t left_us;         /* the mean time that those runs still need; 0: not known */
    bool was_surplus;         /* by the previous decision */
};

/* Does a further run like those that the machine has fit into the rest of it? */
bool route_scale_has_room(const struct route_scale_machine *m);

/* Waiting runs that are alike, and could start now if there were room. */
struct route_scale_work {
    struct str job;
    uint64_t runs;
    struct route_amount each; /* what one run holds */
    /* The expected time of one run, for each pool and for each machine. 0: the job has never run.
     * For a pool that was never seen it is 0, unless a requirement on `pool` rules that pool out.
     */
    const uint64_t *pool_us;
    const uint64_t *machine_us;
    bool names_pools; /* it has a requirement on `pool`, so it is not just guessed to fit there */
    uint64_t measured_pools; /* bit i: the job has run on the kind of pool i */
};

struct route_scale_args {
    uint64_t horizon_us;
    const struct route_scale_pool *pools;
    size_t pools_len; /* at most ROUTE_SCALE_POOLS_MAX */
    const struct route_scale_machine *machines;
    size_t machines_len;
    const struct route_scale_work *work;
    size_t work_len;
};

/* Why a pool wants its number of machines. */
enum route_scale_reason {
    ROUTE_SCALE_IDLE,       /* no work needs a machine of the pool */
    ROUTE_SCALE_RUNNING,    /* its machines are busy, and enough for the waiting work */
    ROUTE_SCALE_REPLACING,  /* running work would cost less there than on another pool's runner */
    ROUTE_SCALE_WAITING,    /* waiting runs need more machines */
    ROUTE_SCALE_NEW_JOB,    /* the same, but a job that never ran at most doubles the pool */
    ROUTE_SCALE_TRIAL,      /* one machine, because the pool was never seen or measured */
    ROUTE_SCALE_AT_MAXIMUM, /* waiting runs could use more */
    ROUTE_SCALE_NO_MAXIMUM, /* the same, of a pool without a maximum */
    ROUTE_SCALE_LATE,       /* the same, of a pool with an overdue order */
};

struct route_scale_verdict {
    unsigned machines; /* that the pool has */
    unsigned wanted;   /* in all: the present, ordered and further machines that are needed */
    unsigned to_order; /* further machines */
    enum route_scale_reason reason;
    uint64_t runs; /* waiting runs that count for the pool's ordered and further machines */
    size_t work;   /* with `runs`: the index of the work that needs most of them */
};

/* Arrays of the caller, as long as those of the arguments. */
struct route_scale_result {
    struct route_scale_verdict *pools;
    /* For each machine: a runner beyond what the work needs. It gets a run only if no other node
     * has room, so it becomes idle and leaves. */
    bool *is_surplus;
    bool *fits_nowhere; /* for each work: no machine and no pool could take its runs */
};

/* The result does not depend on the order of the machines or of the work. */
void route_scale_decide(const struct route_scale_args *args, const struct route_scale_result *ret);

#endif
