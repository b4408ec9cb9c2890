/*
 * replace - which runners give way to machines of a pool in which their runs cost less. Pure.
 *
 * route_scale_decide() sees only waiting runs, so by itself it keeps a busy runner of any pool. The
 * replacer sums, from one decision to the next, what each runner's running work would have saved in
 * every other pool. README.md, "Replacing runners", has the rules.
 *
 *   stays ─ its loss exceeds a boot ─> awaits machines ─ they join ─> replaced: takes no runs
 *     └──────── it is called off ────────────┴──── a waiting run fits no other machine ────┘
 */
#ifndef AGENT_ROUTING_REPLACE_H
#define AGENT_ROUTING_REPLACE_H

#include "agent/routing/scale.h"

/* Starts as all 0. Losing it only delays the next replacement. */
struct route_replacer {
    struct route_runner *runners; /* the machines of the previous step, ascending by name */
    size_t runners_len;
    uint64_t stepped_us;
    uint64_t pools_hash; /* of the names; the sums start anew when the pools change */
    uint64_t boot_us[ROUTE_SCALE_POOLS_MAX]; /* that the latest replacement took to join */
    unsigned trials[ROUTE_SCALE_POOLS_MAX];  /* replacements that were begun to measure the pool */
};
void route_replacer_release(struct route_replacer *r);

/* Runs of one kind that are on one machine now. */
struct route_running {
    size_t machine;
    uint64_t runs;
    const struct route_scale_work *work; /* its `runs` is not read */
};

struct route_replace_args {
    uint64_t now_us; /* of a clock that never goes back */
    const struct route_scale_args *scale;
    /* A machine that has runs which are not listed here is not judged. */
    const struct route_running *running;
    size_t running_len;
};

/* Call this before each route_scale_decide(), with the arrays that args->scale points to. Sets the
 * pools' `replacements`, and updates the machines' `is_replaced`. */
void route_replacer_step(struct route_replacer *r, const struct route_replace_args *args,
                         struct route_scale_pool *pools, struct route_scale_machine *machines);

#endif
