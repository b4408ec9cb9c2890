/*
 * warm - how long a run would wait for a worker of its job on each node. Pure.
 *
 * Nodes say that of the jobs that they used last (struct route_workers), in their load row and in
 * the answer to a probe. A node that does not name the job has to start a worker first.
 */
#ifndef AGENT_ROUTING_WARM_H
#define AGENT_ROUTING_WARM_H

#include "agent/routing/routing.h"

enum {
    ROUTE_INIT_GUESS_MS = 300, /* a small Python or Java program needs about so long */
    ROUTE_WORKER_TEXT_LEN = 12,
    ROUTE_WORKERS_TEXT_CAP = ROUTE_WORKERS_MAX * ROUTE_WORKER_TEXT_LEN + 1,
};

/* What the node says of the job with this hash. NULL: it does not name the job, or w is NULL. */
const struct route_worker *route_workers_find(const struct route_workers *w, uint32_t job);
/* Notes that the job has an idle worker. In a full list it takes the last place. */
void route_workers_set_idle(struct route_workers *w, uint32_t job);

/* Writes the first `max` jobs as text for other nodes. Each has twelve hex digits: eight of its
 * hash, two of its init time, two of its wait. Times keep their four highest bits and jobs are
 * sorted, so neither noise nor the order of use changes the text. */
void route_workers_format(const struct route_workers *w, size_t max,
                          char dst[ROUTE_WORKERS_TEXT_CAP]);
/* Reads such a text up to the first job that is not valid. */
void route_workers_parse(struct str text, struct route_workers *ret);

/* Fills in `warmth` of the verdicts that are ROUTE_FIT or ROUTE_BUSY, if the job has a worker. */
void route_warm_weigh(const struct route_request *req, const struct route_candidate *c, size_t n,
                      struct route_verdict *v);

#endif
