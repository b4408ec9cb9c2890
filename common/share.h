/*
 * share - the one rule by which prefixes divide a pool: a prefix may take more while it holds less
 * than what is still free. One prefix alone gets about half, and the next one half of the rest. A
 * sixteenth of each pool is for callers without a prefix, who may also take all that is free.
 *
 * Pure. A pool is all zero at first, and allocates nothing.
 */
#ifndef COMMON_SHARE_H
#define COMMON_SHARE_H

#include <stdbool.h>
#include <stdint.h>

#include "common/list.h"

/* used: by all callers; held: by this prefix. With held = used, true spares counting. */
bool share_admits(uint64_t capacity, uint64_t used, uint64_t held, uint64_t more);
/* How much the prefix may still take by that rule, if nobody else takes any. */
uint64_t share_left(uint64_t capacity, uint64_t used, uint64_t held);

struct share_pool {
    struct list claims;
    uint64_t used;
};

/* A member of whatever holds a part of the pool; all zero while it holds nothing. */
struct share_claim {
    struct list link;
    struct share_pool *pool;
    const char *prefix;
    uint64_t amount;
};

/* False: refused. prefix ("": none) has to stay valid until share_give(). */
bool share_take(struct share_pool *pool, uint64_t capacity, struct share_claim *claim,
                const char *prefix, uint64_t amount);
/* Another claim takes this one's place. prefix: the same text, in memory of the new holder. */
void share_move(struct share_claim *from, struct share_claim *to, const char *prefix);
void share_give(struct share_claim *claim); /* one that holds nothing is fine */

#endif
