/*
 * share - the rule by which callers divide a limited resource, called a pool: callers are grouped
 * by their token's name prefix, and a prefix may take more while it holds less than what is free.
 * So one prefix alone gets about half, and the next gets half of the rest. A sixteenth of each pool
 * is reserved for callers without a prefix, who may also take everything that is free.
 *
 * Pure. A zeroed pool is empty, and a pool allocates nothing.
 */
#ifndef COMMON_SHARE_H
#define COMMON_SHARE_H

#include <stdbool.h>
#include <stdint.h>

#include "common/list.h"

/* May a prefix take `more`? `used` is the total of all callers, and `held` that of this prefix. If
 * held = used gives true, the caller need not compute the real `held`. */
bool share_admits(uint64_t capacity, uint64_t used, uint64_t held, uint64_t more);
/* Returns how much the prefix may still take, provided that no other caller takes any. */
uint64_t share_left(uint64_t capacity, uint64_t used, uint64_t held);

struct share_pool {
    struct list claims;
    uint64_t used;
};

/* One holder's part of the pool. Embed it in the holder; a zeroed claim holds nothing. */
struct share_claim {
    struct list link;
    struct share_pool *pool;
    const char *prefix;
    uint64_t amount;
};

/* Claims an amount for a prefix ("" for none). Returns false if it is refused. The prefix string
 * must stay valid until share_give(). */
bool share_take(struct share_pool *pool, uint64_t capacity, struct share_claim *claim,
                const char *prefix, uint64_t amount);
/* Transfers a claim from `from` to `to`. prefix is the same text, in the new holder's memory. */
void share_move(struct share_claim *from, struct share_claim *to, const char *prefix);
void share_give(struct share_claim *claim); /* releases the claim; an empty claim is fine */

#endif
