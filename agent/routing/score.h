/*
 * score - what a run is expected to cost on each candidate.
 *
 * Pure. Under the learned policy a score is the time until the run would have ended there, plus
 * the delay that the run causes to the runs already there. So the least score adds the least to the
 * sum of all response times. Under the other policies a score is the candidate's load.
 */
#ifndef AGENT_ROUTING_SCORE_H
#define AGENT_ROUTING_SCORE_H

#include "agent/routing/routing.h"

/* Fills in the scores, `expected`, `trial` and `tie` of the verdicts that are ROUTE_FIT or
 * ROUTE_BUSY. Their data_us and warmth must be set. Returns false if run times were left out. */
bool route_score_candidates(const struct route_request *req, const struct route_candidate *c,
                            size_t n, struct route_verdict *v);
/* Returns the least difference between the expected run times on two candidates that is not
 * explained by the error of the estimates. */
double route_estimate_error_us(const struct route_candidate *a, const struct route_candidate *b);

#endif
