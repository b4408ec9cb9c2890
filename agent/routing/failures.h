/*
 * failures - finds the nodes on which a job fails although it works elsewhere. Pure.
 *
 * A node that fails every run has free capacity again at once, so without this check it would keep
 * attracting runs. The evidence is in the rows of the job's variant (profile.h), so it is shared
 * and durable. A new variant is barred from no node, but the classes on which earlier variants only
 * failed go last. README.md has the rules.
 */
#ifndef AGENT_ROUTING_FAILURES_H
#define AGENT_ROUTING_FAILURES_H

#include "agent/routing/learn.h"

struct route_failures_query {
    struct str job; /* the job's name, without a "#VALUE" suffix for a profile_key value */
    uint32_t variant;
    bool is_retry;  /* for a retry, any node whose last attempt failed is chosen last */
    int64_t now_us; /* wall clock */
};
/* Marks the candidate nodes on which the job keeps failing: fills in `fails`, `failed_last` and
 * `illegal_there` of every candidate. */
void route_failures_mark(const struct route_learn *l, const struct route_failures_query *q,
                         struct route_candidate *candidates, size_t candidates_len);

/* Is this node broken? It is if three or more jobs fail here but succeed elsewhere. A job counts
 * until it succeeds here, for a day at most. */
bool route_failures_broken(const struct route_learn *l, int64_t now_us);

#endif
