#include "common/share.h"

#include <string.h>

#include "common/insist.h"

static uint64_t free_for_prefixes(uint64_t capacity, uint64_t used)
{
    const uint64_t open = capacity - capacity / 16;

    return used < open ? open - used : 0;
}

bool share_admits(uint64_t capacity, uint64_t used, uint64_t held, uint64_t more)
{
    const uint64_t free = free_for_prefixes(capacity, used);

    return held < free && more <= free;
}

uint64_t share_left(uint64_t capacity, uint64_t used, uint64_t held)
{
    const uint64_t free = free_for_prefixes(capacity, used);

    return held < free ? (free - held + 1) / 2 : 0;
}

static uint64_t held_by(const struct share_pool *pool, const char *prefix)
{
    uint64_t held = 0;

    LIST_EACH (pos, &pool->claims) {
        const struct share_claim *c = LIST_ITEM(pos, struct share_claim, link);
        held += strcmp(c->prefix, prefix) == 0 ? c->amount : 0;
    }
    return held;
}

static void enter(struct share_pool *pool, struct share_claim *claim, const char *prefix,
                  uint64_t amount)
{
    REQUIRE(claim->pool == NULL);
    *claim = (struct share_claim){ .pool = pool, .prefix = prefix, .amount = amount };
    list_push_back(&pool->claims, &claim->link);
    pool->used += amount;
}

bool share_take(struct share_pool *pool, uint64_t capacity, struct share_claim *claim,
                const char *prefix, uint64_t amount)
{
    if (pool->claims.next == NULL) {
        list_init(&pool->claims);
    }
    const bool is_admitted =
        prefix[0] == '\0' ? pool->used + amount <= capacity
                          : share_admits(capacity, pool->used, pool->used, amount) ||
                                share_admits(capacity, pool->used, held_by(pool, prefix), amount);
    if (is_admitted) {
        enter(pool, claim, prefix, amount);
    }
    return is_admitted;
}

void share_move(struct share_claim *from, struct share_claim *to, const char *prefix)
{
    enter(from->pool, to, prefix, from->amount);
    share_give(from);
}

void share_give(struct share_claim *claim)
{
    if (claim->pool != NULL) {
        claim->pool->used -= claim->amount;
        list_remove(&claim->link);
        claim->pool = NULL;
    }
}
