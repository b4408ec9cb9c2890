/*
 * warm - how long a run would wait for a worker of its job on each node. Pure.
 *
 * Each node reports this wait for its most recently used jobs (struct route_workers), in its load
 * row and in the response to an offer. A node that does not list the job has to start a worker
 * first.
 */
#ifndef AGENT_ROUTING_WARM_H
#define AGENT_ROUTING_WARM_H

#include "agent/routing/routing.h"

enum {
    ROUTE_INIT_GUESS_MS = 300, /* about the start-up time of a small Python or Java program */
    ROUTE_WORKER_TEXT_LEN = 12,
    ROUTE_WORKERS_TEXT_CAP = ROUTE_WORKERS_MAX * ROUTE_WORKER_TEXT_LEN + 1,
};

/* Returns the node's entry for the job with this hash, or NULL if the job is not listed or w is
 * NULL. */
const struct route_worker *route_workers_find(const struct route_workers *w, uint32_t job);
/* Records that the job has an idle worker. If the list is full, the job replaces the last entry. */
void route_workers_set_idle(struct route_workers *w, uint32_t job);

/* Writes the first `max` jobs of the list as text for other nodes. Each job takes twelve hex
 * digits: eight for the hash of its name, two for its worker's start-up time and two for the wait
 * for a worker. Times keep only their four highest bits and jobs are sorted, so neither noise nor
 * the order of use changes the text. */
void route_workers_format(const struct route_workers *w, size_t max,
                          char dst[ROUTE_WORKERS_TEXT_CAP]);
/* Parses the text of route_workers_format(), up to the first invalid entry. */
void route_workers_parse(struct str text, struct route_workers *ret);

/* Estimates how long the run would wait for a worker on each candidate, in `warmth` of the verdicts
 * that are ROUTE_FIT or ROUTE_BUSY. Does nothing unless the job has a worker. */
void route_warm_weigh(const struct route_request *req, const struct route_candidate *c, size_t n,
                      struct route_verdict *v);
/* Has the candidate a worker of the job, idle or soon free? */
bool route_is_warm(const struct route_verdict *v);
/* The run goes to the candidate `chosen`. Returns a candidate of another class on which a worker
 * should start meanwhile, because later runs would gain more there than the start costs; or -1. */
ptrdiff_t route_warm_find_better(const struct route_request *req, const struct route_candidate *c,
                                 size_t n, const struct route_verdict *v, size_t chosen);

#endif
