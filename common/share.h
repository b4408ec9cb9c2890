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

/* May the callers with one token prefix take `more` of a resource of size `capacity`? `used` is
 * what all callers hold, and `held` what this prefix holds. Shortcut: if the answer is true with
 * held = used, it is also true with the real `held`. */
bool share_admits(uint64_t capacity, uint64_t used, uint64_t held, uint64_t more);
/* Returns how much more the callers with one token prefix, who hold `held` of the `used` total, may
 * take if nobody else takes any. */
uint64_t share_left(uint64_t capacity, uint64_t used, uint64_t held);

struct share_pool {
    struct list claims;
    uint64_t used;
};

/* The amount that one holder has taken from a pool. Embed it in the holder's struct; a zeroed claim
 * holds nothing. */
struct share_claim {
    struct list link;
    struct share_pool *pool;
    const char *prefix;
    uint64_t amount;
};

/* Takes `amount` from the pool for a caller with this token prefix ("" for none), and records it in
 * *claim. Returns false if it is refused. The prefix string must stay valid until share_give(). */
bool share_take(struct share_pool *pool, uint64_t capacity, struct share_claim *claim,
                const char *prefix, uint64_t amount);
/* Transfers the amount held by `from` to the empty claim `to`. `prefix` must equal the old claim's
 * prefix, and stay valid as long as `to`. */
void share_move(struct share_claim *from, struct share_claim *to, const char *prefix);
void share_give(struct share_claim *claim); /* releases the claim; an empty claim is fine */

#endif
