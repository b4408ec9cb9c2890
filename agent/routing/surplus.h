/*
 * surplus - keeps runs away from the runners that their pools do not need (scale.h), so that those
 * become idle and leave, and from busy runners that are slow for the job. Pure.
 */
#ifndef AGENT_ROUTING_SURPLUS_H
#define AGENT_ROUTING_SURPLUS_H

#include "agent/routing/routing.h"

/* Gives surplus runners the verdict ROUTE_SURPLUS if another node has room. If only surplus runners
 * have room, one of them keeps its verdict. That is the same runner for each run of a job, or a
 * trickle of runs would keep them all. Call it before the candidates are scored. */
void route_exclude_surplus(const struct route_candidate *c, size_t n, struct route_verdict *v);

/* A class is compared with others once a job has more runs there than this, decayed. */
#define ROUTE_MEASURED_RUNS 2.5

/* What one run of a job takes on a node. */
struct route_effort {
    double time; /* in any unit; 0: not measured */
    double cost; /* time x price / processors; 0: the node has no price */
};
/* Of the nodes that could take the job's runs. Starts as all 0. */
struct route_best_efforts {
    struct route_effort fastest, cheapest;
};
void route_add_effort(struct route_best_efforts *best, struct route_effort effort);
/* Does the run take clearly more time than on one of the best nodes, and also cost clearly more, if
 * both have a price? */
bool route_is_effort_wasteful(const struct route_best_efforts *best, struct route_effort effort);

/* Gives the verdict ROUTE_SLOW_RUNNER to runners that leave when idle, have no free processor for
 * the run, and would be wasteful for it. So waiting jobs sort themselves onto the pools that suit
 * them. README.md, "Scaling", has the exceptions. Call it before route_exclude_surplus(). */
void route_exclude_slow_runners(const struct route_request *req, const struct route_candidate *c,
                                size_t n, struct route_verdict *v);

#endif
