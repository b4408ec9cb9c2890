/*
 * batch - places the last runs of a batch, which ends only with its slowest run.
 *
 * Pure. The job's share (sharing.h) keeps a batch's runs queued until a processor is free for them.
 * The last runs do not start on a node that would end them later than the faster nodes do, and do
 * not leave processors idle.
 */
#ifndef AGENT_ROUTING_BATCH_H
#define AGENT_ROUTING_BATCH_H

#include "agent/routing/routing.h"

/* Adds to the candidate a run of the batch that was placed there age_us ago. A run that seems to
 * hang is left out, so that it does not hold up the batch. c->learned and the load must be set. */
void route_batch_count_run(struct route_candidate *c, uint64_t age_us);
/* Changes the scored verdicts for a run of a batch: admits the last runs, and limits the nodes on
 * which the job has only failed. */
void route_batch_adjust(const struct route_request *req, const struct route_candidate *c, size_t n,
                        struct route_verdict *v);
/* If other nodes would end all waiting runs of the batch before the candidate `chosen` has ended
 * this run, returns the one of those nodes with the least score. Otherwise returns -1. */
ptrdiff_t route_batch_find_sooner(const struct route_request *req, const struct route_candidate *c,
                                  size_t n, const struct route_verdict *v, size_t chosen);

#endif
