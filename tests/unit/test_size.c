/* What a run holds and may use, by what its job's earlier runs needed. */
#include <math.h>

#include "tests/lib/cases.h"
#include "tests/lib/learners.h"
#include "tests/lib/seed.h"

enum { MIB = 1024 * 1024 };
static const struct route_expected nothing = { .sd = 0 };

static void memory_runs(struct route_learn *l, int n, uint64_t bytes)
{
    for (int i = 0; i < n; i++) {
        struct route_observation o = learners_took(100000);
        o.memory_need_bytes = bytes;
        learners_observe(l, "j", 1, &o);
    }
}

static struct route_size size_of(struct route_learn *l, uint64_t fixed, uint64_t size_bytes)
{
    struct route_size_ask ask = { .fixed_bytes = fixed,
                                  .size_bytes = size_bytes,
                                  .node_max_bytes = 4096ULL * MIB };
    struct route_totals t;
    struct route_size s;
    bool known = route_learn_totals(l, STR("j"), 1, &t);

    route_size_decide(known ? &t : NULL, &ask, &s);
    return s;
}

TEST(the_reservation_follows_what_was_used)
{
    struct route_learn *l = learners_new("a", "c", 0);
    struct route_size s = size_of(l, 0, 0);

    assert_int_equal(s.basis, ROUTE_SIZE_FIRST);
    assert_int_equal(s.limit_bytes, 512ULL * MIB);
    memory_runs(l, 1, 100 * MIB);
    s = size_of(l, 0, 0);
    assert_int_equal(s.basis, ROUTE_SIZE_LEARNED);
    assert_in_range(s.reserve_bytes, 185ULL * MIB, 195ULL * MIB); /* one run is little evidence */
    memory_runs(l, 200, 100 * MIB);
    s = size_of(l, 0, 0);
    assert_in_range(s.reserve_bytes, 100ULL * MIB, 106ULL * MIB);
    assert_int_equal(s.limit_bytes, 512ULL * MIB); /* a JVM sizes its heap by it */
    assert_int_equal(s.cores_milli, 1000);
    /* A user's limit wins; what was learned is shown, and counts for admission. */
    s = size_of(l, 512ULL * MIB, 0);
    assert_int_equal(s.basis, ROUTE_SIZE_FIXED);
    assert_int_equal(s.limit_bytes, 512ULL * MIB);
    assert_true(s.learned_bytes < 126ULL * MIB && s.reserve_bytes == s.learned_bytes);
    s = size_of(l, 64ULL * MIB, 0);
    assert_int_equal(s.limit_bytes, 64ULL * MIB);
    assert_int_equal(s.reserve_bytes, 64ULL * MIB);
    route_learn_free(l);
}

/* Where a run comes in says nothing of where it can run. */
TEST(who_needs_more_than_this_node_has_gets_it_elsewhere)
{
    struct route_size_ask ask = { .node_max_bytes = 1024ULL * MIB, .largest_bytes = 8192ULL * MIB };
    struct route_learn *l = learners_new("a", "c", 0);
    struct route_totals t;
    struct route_size s;

    memory_runs(l, 20, 1000 * MIB); /* with its margin a little more than there is here */
    assert_true(route_learn_totals(l, STR("j"), 1, &t));
    route_size_decide(&t, &ask, &s);
    assert_int_equal(s.limit_bytes, 1024ULL * MIB);
    memory_runs(l, 20, 3000ULL * MIB);
    assert_true(route_learn_totals(l, STR("j"), 1, &t));
    route_size_decide(&t, &ask, &s);
    assert_true(s.limit_bytes > 3000ULL * MIB && s.limit_bytes < 4096ULL * MIB);
    ask.largest_bytes = 0;
    route_size_decide(&t, &ask, &s);
    assert_int_equal(s.limit_bytes, 1024ULL * MIB);
    route_learn_free(l);
}

/* What set a run up counts in its processor time, too. */
TEST(short_runs_say_nothing_of_processors)
{
    struct route_row r = { .variant = 1 };
    struct route_observation o = learners_took(ROUTE_CORES_MIN_US - 1);

    o.cpu_us = 900 * ROUTE_CORES_MIN_US;
    route_row_add(&r, &o, 1, &nothing);
    assert_int_equal(r.cores.n, 0);
    o = learners_took(ROUTE_CORES_MIN_US);
    route_row_add(&r, &o, 2, &nothing);
    assert_int_equal(r.cores.n, 1);
    assert_true(r.weight > 1);
}

static void sized_run(struct route_learn *l, uint32_t variant, uint64_t size_mib, uint64_t need_mib)
{
    struct route_observation o = learners_took(100000);

    o.size_bytes = size_mib * MIB;
    o.memory_need_bytes = need_mib * MIB;
    learners_observe(l, "j", variant, &o);
}

TEST(the_reservation_follows_the_size_where_that_helps)
{
    struct route_learn *follows = learners_new("a", "c", 0);
    struct route_learn *constant = learners_new("a", "c", 0);
    struct rng rng;

    rng_init(&rng, test_seed(__func__));
    for (uint64_t i = 0; i < 40; i++) {
        const uint64_t mib = 1 + i % 4 * 25 + rng_below(&rng, 25);
        sized_run(follows, 1, mib, 20 + 3 * mib);
        sized_run(constant, 1, mib, 100 + rng_below(&rng, 10));
    }
    assert_in_range(size_of(follows, 0, 1 * MIB).reserve_bytes, 23ULL * MIB, 32ULL * MIB);
    const struct route_size large = size_of(follows, 0, 500ULL * MIB);
    assert_in_range(large.reserve_bytes, 1520ULL * MIB, 2000ULL * MIB);
    assert_true(large.by_size && large.limit_bytes == large.reserve_bytes);
    assert_in_range(size_of(constant, 0, 500ULL * MIB).reserve_bytes, 109ULL * MIB, 140ULL * MIB);
    route_learn_free(follows);
    route_learn_free(constant);
}

TEST(in_the_first_runs_a_larger_payload_reserves_in_proportion)
{
    struct route_learn *tiny = learners_new("a", "c", 0);
    struct route_learn *large = learners_new("a", "c", 0);
    struct route_observation o = learners_took(100000);

    o.size_bytes = 2;
    learners_observe(tiny, "j", 1, &o);
    assert_in_range(size_of(tiny, 0, 20).reserve_bytes, 70ULL * MIB, 85ULL * MIB); /* as for 2 */
    sized_run(large, 1, 10, 40);
    assert_in_range(size_of(large, 0, 30 * MIB).reserve_bytes, 220ULL * MIB, 235ULL * MIB);
    route_learn_free(tiny);
    route_learn_free(large);
}

/* A fixed limit is held in full until the new program has shown what it needs. */
TEST(a_new_variant_begins_with_what_the_others_needed)
{
    struct route_learn *l = learners_new("a", "c", 0);

    for (uint32_t variant = 2; variant < 32; variant++) {
        sized_run(l, variant, 0, 100);
    }
    assert_in_range(size_of(l, 0, 0).reserve_bytes, 104ULL * MIB, 115ULL * MIB);
    assert_int_equal(size_of(l, 1024ULL * MIB, 0).reserve_bytes, 1024ULL * MIB);
    memory_runs(l, 25, 30 * MIB);
    assert_in_range(size_of(l, 1024ULL * MIB, 0).reserve_bytes, 33ULL * MIB, 40ULL * MIB);
    route_learn_free(l);
}

TEST(a_kill_raises_the_next_reservation)
{
    struct route_learn *l = learners_new("a", "c", 0);

    memory_runs(l, 50, 100 * MIB);
    const struct route_size before = size_of(l, 0, 0);
    struct route_observation o = { .outcome = ROUTE_OUTCOME_OOM,
                                   .elapsed_us = 1000,
                                   .memory_limit_bytes = before.limit_bytes };
    learners_observe(l, "j", 1, &o);
    assert_true(size_of(l, 0, 0).reserve_bytes > before.limit_bytes);
    assert_false(size_of(l, 0, 0).needs_disk);
    o.files_killed = true;
    learners_observe(l, "j", 2, &o);
    assert_true(size_of(l, 0, 0).needs_disk);
    /* The same run again, at once: twice, then all that the node gives, then no more. */
    assert_int_equal(route_size_grow(1000ULL * MIB, 4096ULL * MIB), 2000ULL * MIB);
    assert_int_equal(route_size_grow(3000ULL * MIB, 4096ULL * MIB), 4096ULL * MIB);
    assert_int_equal(route_size_grow(4096ULL * MIB, 4096ULL * MIB), 0);
    assert_true(route_size_grow(UINT64_MAX - 5, 0) >= UINT64_MAX - 5);
    route_learn_free(l);
}

/* Whatever cache it holds, and however its time goes with that. */
TEST(only_high_bandwidth_makes_a_polluter)
{
    for (uint64_t bytes = 100 * MIB; bytes < 8192ULL * MIB; bytes *= 40) {
        struct route_learn *l = learners_new("a", "c", 0);
        for (uint64_t i = 1; i <= 30; i++) {
            struct route_observation o = learners_took(i * 100000);
            struct route_totals t;
            struct route_cache_use use;
            o.cpu_us = 500000;
            o.has_cache = true;
            o.cache_mean_bytes = i * MIB;
            o.bandwidth_bytes = bytes;
            learners_observe(l, "j", 1, &o);
            assert_true(route_learn_totals(l, STR("j"), 1, &t));
            route_cache_decide(&t, &use);
            assert_int_equal(use.class == ROUTE_CACHE_POLLUTER, bytes > 1024 * MIB && i > 8);
        }
        route_learn_free(l);
    }
}

TEST(page_cache_is_not_need)
{
    /* Few samples: the peak is believed. */
    assert_int_equal(route_memory_need(100, 20, 2, 1000), 100);
    assert_int_equal(route_memory_need(100, 0, 100, 1000), 100);
    /* The lower bound can be above a peak that was only sampled. */
    assert_int_equal(route_memory_need(100, 120, 1, 1000), 120);
    /* Filled to the limit by page cache. */
    assert_int_equal(route_memory_need(1000, 200, 50, 1000), 250);
    assert_int_equal(route_memory_need(400, 200, 50, 1000), 300);
}

TEST(a_large_run_counts_whenever_it_came)
{
    for (uint64_t growth = 0; growth < 2; growth++) {
        for (uint64_t large = 0; large < 10; large++) {
            struct route_learn *l = learners_new("a", "c", 0);
            for (uint64_t i = 0; i < 10; i++) {
                sized_run(l, 1, 1 + growth * i, i == large ? 400 : 10 + growth * i);
            }
            assert_in_range(size_of(l, 0, (1 + growth * 9) * MIB).reserve_bytes, 400ULL * MIB,
                            1000ULL * MIB);
            route_learn_free(l);
        }
    }
}

TEST(one_large_first_run_does_not_move_the_median_need)
{
    for (int small = 3; small <= 30; small++) {
        struct route_learn *l = learners_new("a", "c", 0);
        memory_runs(l, 1, 2000ULL * MIB);
        memory_runs(l, small, 50 * MIB);
        const struct route_size s = size_of(l, 0, 0);
        assert_true(s.learned_bytes >= 2000ULL * MIB);
        assert_in_range(s.median_bytes, s.least_bytes, 60 * MIB);
        route_learn_free(l);
    }
}

TEST(a_run_that_allows_no_retry_reserves_its_whole_limit)
{
    struct route_learn *l = learners_new("a", "c", 0);
    struct route_size_ask ask = { .has_no_retry = true };
    struct route_totals t;
    struct route_size s;

    memory_runs(l, 30, 20 * MIB);
    assert_true(route_learn_totals(l, STR("j"), 1, &t));
    route_size_decide(&t, &ask, &s);
    assert_int_equal(s.reserve_bytes, ROUTE_MEMORY_FIRST);
    ask.fixed_bytes = 300 * MIB;
    route_size_decide(&t, &ask, &s);
    assert_int_equal(s.reserve_bytes, 300 * MIB);
    route_learn_free(l);
}

TEST(the_margin_shrinks_unless_a_killed_run_gets_no_more_memory)
{
    for (uint64_t need = 20 * MIB; need < 2000ULL * MIB; need += need / 37) {
        struct route_learn *l = learners_new("a", "c", 0);
        struct route_totals t;
        struct route_size once;
        memory_runs(l, 10, need);
        memory_runs(l, 10, need + need / 500);
        assert_in_range(size_of(l, 0, 0).reserve_bytes, need, need + need / 10);
        assert_true(size_of(l, 4096ULL * MIB, 0).learned_bytes > need + need / 5);
        assert_true(route_learn_totals(l, STR("j"), 1, &t));
        route_size_decide(&t, &(struct route_size_ask){ .has_no_retry = true }, &once);
        assert_true(once.learned_bytes > need + need / 5);
        route_learn_free(l);
    }
}
