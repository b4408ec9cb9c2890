/*
 * failures - where a job fails that does not fail elsewhere. Pure.
 *
 * A node that breaks whatever it is given has room again at once, so without this it would get the
 * next run too, and the next. The evidence is in the rows of the job's variant (profile.h): it is
 * shared and durable, and a new image gets a new try. README.md has the rules.
 */
#ifndef AGENT_ROUTING_FAILURES_H
#define AGENT_ROUTING_FAILURES_H

#include "agent/routing/learn.h"

struct route_failures_query {
    struct str job; /* the whole job, not a part */
    uint32_t variant;
    bool is_retry;  /* any node whose last attempt failed goes last */
    int64_t now_us; /* wall clock */
};
/* Fills `fails`, `failed_last` and `illegal_there` of every candidate. */
void route_failures_mark(const struct route_learn *l, const struct route_failures_query *q,
                         struct route_candidate *candidates, size_t candidates_len);

/* Is this node broken: do three or more jobs fail here that succeed elsewhere? A job counts until
 * it succeeds here, for a day at most. */
bool route_failures_broken(const struct route_learn *l, int64_t now_us);

#endif
