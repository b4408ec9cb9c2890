/*
 * api_shares - how many elements each member is asked for, for a merged list of the newest. Pure.
 *
 * Each member is first asked for its share of the limit. A member is asked again if it has more
 * elements, and the merged list goes on past its last element. After API_SHARES_ROUNDS at most, the
 * merged list is the same as if each member had been asked for the whole limit.
 */
#ifndef AGENT_API_SHARES_H
#define AGENT_API_SHARES_H

#include "agent/api/api_merge.h"

enum { API_SHARES_ROUNDS = 4 };

/* A client's request for a merged list. Borrows its pointers. */
struct api_shares_args {
    enum api_merge how;
    const char *key;
    struct str target; /* the path and the query */
    size_t limit;
};

/* Are the members asked for shares, or once with the client's target? */
bool api_shares_are_used(const struct api_shares_args *a);
/* Writes into the empty `out` the target of the first round, in which `nodes` nodes take part. */
void api_shares_write_first_target(struct buf *out, const struct api_shares_args *a, size_t nodes);
/* Plans the next round after `rounds` rounds. Appends to targets[i], which is empty, the request
 * for part i if that member must be asked again. */
void api_shares_plan_round(const struct api_shares_args *a, const struct api_part *parts, size_t n,
                           unsigned rounds, struct buf *targets);
/* Appends the document that stands for two responses of one member. */
void api_shares_join_responses(struct buf *out, const struct api_shares_args *a,
                               const struct json *earlier, const struct json *later);

#endif
