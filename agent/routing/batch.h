/*
 * batch - keeps the runs of a batch unbound until a processor is free for them.
 *
 * Pure. A node accepts several runs for each processor, so that a short run does not queue behind
 * long runs. A batch gains nothing by that, and would end only when its slowest node has worked off
 * all those runs. So a batch holds no more than each node's processors, and its last runs do not
 * start on a node that would end them later than the faster nodes do.
 */
#ifndef AGENT_ROUTING_BATCH_H
#define AGENT_ROUTING_BATCH_H

#include "agent/routing/routing.h"

/* A job without measurements may compute or only wait. Between nodes of several classes its runs
 * count as one processor each for this long. Then the batch takes whatever room there is. */
enum { ROUTE_BATCH_UNKNOWN_US = 10 * 1000 * 1000 };

/* Adds to the candidate a run of the batch that was placed there age_us ago. A run that seems to
 * hang is left out, so that it does not hold up the batch. c->learned and the load must be set. */
void route_batch_count_run(struct route_candidate *c, uint64_t age_us);
/* Sets batch_full in the scored verdicts. Does nothing unless the run belongs to a batch. */
void route_batch_mark_full(const struct route_request *req, const struct route_candidate *c,
                           size_t n, struct route_verdict *v);
/* If other nodes would end all waiting runs of the batch before the candidate `chosen` has ended
 * this run, returns the one of those nodes with the least score. Otherwise returns -1. */
ptrdiff_t route_batch_find_sooner(const struct route_request *req, const struct route_candidate *c,
                                  size_t n, const struct route_verdict *v, size_t chosen);

#endif
