/*
 * savings - how much processor time the choice of nodes has saved. Pure.
 *
 * The actual runs are compared with the same runs spread over the node classes in proportion to
 * their slots, which is what placement would do without knowing about processors. README.md has the
 * rule.
 */
#ifndef AGENT_ROUTING_SAVINGS_H
#define AGENT_ROUTING_SAVINGS_H

#include "agent/routing/cost.h"

struct route_savings {
    uint64_t jobs, runs; /* the runs that had a choice of nodes, and their jobs */
    double cpu_s;        /* the processor seconds that these runs took */
    /* what they would have taken if spread over the classes in proportion to their slots */
    double spread_cpu_s;
    struct route_range share; /* of spread_cpu_s that was saved; negative: placement cost more */
};
void route_savings_of(const struct route_learn *l, const struct route_fleet *f,
                      struct route_savings *ret);

/* Returns the share to show to users: 0 if it is below 5 %, or if chance may explain it. */
double route_savings_share(const struct route_savings *s);
/* Writes the savings as an object, or null if the share is 0. */
void route_savings_to_json(const struct route_savings *s, struct json_w *w);

#endif
