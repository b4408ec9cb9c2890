/*
 * surplus - keeps runs away from the runners that their pools do not need (scale.h), so that those
 * become idle and leave. Pure.
 */
#ifndef AGENT_ROUTING_SURPLUS_H
#define AGENT_ROUTING_SURPLUS_H

#include "agent/routing/routing.h"

/* Gives surplus runners the verdict ROUTE_SURPLUS if another node has room. If only surplus runners
 * have room, one of them keeps its verdict. That is the same runner for each run of a job, or a
 * trickle of runs would keep them all. Call it before the candidates are scored. */
void route_exclude_surplus(const struct route_candidate *c, size_t n, struct route_verdict *v);

#endif
