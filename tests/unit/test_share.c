/* The rule by which prefixes divide a pool. */
#include <stdio.h>

#include "common/insist.h"
#include "common/share.h"
#include "tests/lib/cases.h"

enum { CAPACITY = 1024 };

static size_t take_all(struct share_pool *pool, struct share_claim *claims, const char *prefix)
{
    size_t taken = 0;

    while (share_take(pool, CAPACITY, &claims[pool->used], prefix, 1)) {
        taken++;
    }
    return taken;
}

TEST(each_prefix_gets_half_of_what_is_free_and_the_operator_a_sixteenth)
{
    static struct share_claim claims[CAPACITY + 1];
    static const size_t gets[] = { 480, 240, 120, 60, 30, 15, 8, 4, 2, 1, 0 };
    char prefixes[ARRAY_LEN(gets)][8];
    struct share_pool pool = { .used = 0 };

    for (size_t i = 0; i < ARRAY_LEN(gets); i++) {
        (void)snprintf(prefixes[i], sizeof prefixes[i], "t%zu-", i);
        assert_int_equal(share_left(CAPACITY, pool.used, 0), gets[i]);
        assert_int_equal(take_all(&pool, claims, prefixes[i]), gets[i]);
    }
    assert_int_equal(take_all(&pool, claims, ""), CAPACITY / 16);
    for (size_t i = 0; i < CAPACITY + 1; i++) {
        share_give(&claims[i]);
    }
    assert_int_equal(take_all(&pool, claims, prefixes[0]), gets[0]);
}
