/* Rounds of confirmation: when one has ended without a late member, every member has the rows. */
#include <stdio.h>
#include <string.h>

#include "tests/lib/cases.h"
#include "tests/lib/scenario.h"
#include "tests/lib/table_world.h"

static struct world *started(struct world_config cfg)
{
    struct world *w = world_new(&cfg);

    for (size_t i = 0; i < cfg.nodes; i++) {
        world_start(w, i);
    }
    world_run(w, 5000);
    return w;
}

static bool is_durable(struct world *w, void *arg)
{
    return w->nodes[*(size_t *)arg].waiting == NULL;
}

static bool is_over(struct world *w, void *arg)
{
    return !table_is_confirming(w->nodes[*(size_t *)arg].table);
}

/* Returns the virtual milliseconds that the round took. */
static uint64_t write_confirmed(struct world *w, size_t node, const char *key, const char *value)
{
    assert_int_equal(world_put(w, node, TABLE_JOB, key, value), 0);
    assert_int_not_equal(world_run_until(w, 1000, is_durable, &node), UINT64_MAX);
    const uint64_t began_ms = w->now_ms;
    world_confirm(w, node);
    while (!is_over(w, &node)) {
        assert_true(w->now_ms - began_ms <=
                    TABLE_CONFIRM_MS + (w->cfg.nodes > TABLE_CONFIRM_WINDOW ? 1000 : 10));
        world_run(w, 1);
    }
    return w->now_ms - began_ms;
}

static size_t holders(struct world *w, const char *key, const char *value)
{
    size_t n = 0;

    for (size_t i = 0; i < w->cfg.nodes; i++) {
        n += world_has(w, i, TABLE_JOB, "", key, value);
    }
    return n;
}

/* Values lie on both sides of what a datagram holds; other rows of the stream come in between. */
TEST(members_have_the_row_despite_loss)
{
    static char value[3000];

    for (uint64_t seed = 1; seed <= 10; seed++) {
        struct world *w = started((struct world_config){ .nodes = 5,
                                                         .seed = seed,
                                                         .loss_permille = 30,
                                                         .repeat_permille = 50,
                                                         .delay_min_ms = 1,
                                                         .delay_max_ms = 10,
                                                         .persist = true });
        for (unsigned i = 0; i < 40; i++) {
            const size_t node = (size_t)rng_below(&w->rng, 5);
            (void)snprintf(value, sizeof value, "%0*u", (int)rng_below(&w->rng, 2900), i);
            assert_int_equal(
                world_put(w, node, TABLE_SCHEDULE, "between", value + strlen(value) - 1), 0);
            (void)write_confirmed(w, node, "job", value);
            assert_int_equal(world_counters(w, node).unconfirmed, 0);
            assert_int_equal(holders(w, "job", value), 5);
        }
        world_free(w);
    }
}

SCENARIO(a_silent_member_delays_one_round)
{
    struct world *w = world_three((struct world_config){ .persist = true, .down_ms = 60000 });

    world_group(w, 2, 1);
    assert_true(write_confirmed(w, 0, "a", "1") >= TABLE_CONFIRM_MS);
    assert_true(write_confirmed(w, 0, "a", "2") < 100);
    assert_int_equal(world_counters(w, 0).unconfirmed, 1);
    assert_int_equal(holders(w, "a", "2"), 2);
    /* Once it has caught up, rounds wait for it again. */
    world_group(w, 2, 0);
    world_run(w, 15000);
    world_group(w, 2, 1);
    assert_true(write_confirmed(w, 0, "a", "3") >= TABLE_CONFIRM_MS);
    world_free(w);
}

TEST(a_member_that_is_declared_dead_ends_the_wait)
{
    struct world *w = world_three((struct world_config){ .persist = true, .down_ms = 500 });

    world_crash(w, 2, false);
    assert_true(write_confirmed(w, 0, "a", "1") < 1000);
    assert_int_equal(world_counters(w, 0).unconfirmed, 0);
    world_free(w);
}

TEST(a_series_of_writes_leaves_room_for_load)
{
    struct world *w = world_three((struct world_config){ .persist = true });
    char value[1000];

    for (unsigned i = 0; i < 500; i++) {
        (void)snprintf(value, sizeof value, "%0900u", i);
        (void)write_confirmed(w, 0, "job", value);
    }
    assert_int_equal(world_put(w, 0, TABLE_LOAD, "", "busy"), 0);
    world_run(w, 2000);
    assert_true(world_has(w, 1, TABLE_LOAD, w->nodes[0].name, "", "busy"));
    world_free(w);
}

TEST(a_large_cluster_waits_for_every_member)
{
    enum { NODES = TABLE_CONFIRM_WINDOW + 16 };
    struct world *w = started(
        (struct world_config){ .nodes = NODES, .seed = 1, .persist = true, .down_ms = 60000 });

    assert_true(write_confirmed(w, 0, "a", "1") < 100);
    assert_int_equal(holders(w, "a", "1"), NODES);
    /* More silent members than the window holds do not keep the others from being asked. */
    for (size_t i = 10; i < NODES; i++) {
        world_group(w, i, 1);
    }
    assert_true(write_confirmed(w, 0, "a", "2") >= TABLE_CONFIRM_MS);
    for (size_t i = 1; i < NODES; i++) {
        assert_int_equal(table_is_late(w->nodes[0].table, str_of(w->nodes[i].name)), i >= 10);
    }
    assert_int_equal(holders(w, "a", "2"), 10);
    world_free(w);
}

TEST(a_node_catches_up_with_a_member_that_keeps_writing)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct world *w = started((struct world_config){
            .nodes = 5, .seed = seed, .delay_max_ms = 150, .persist = true, .down_ms = 60000 });
        world_group(w, 3, 1);
        world_group(w, 4, 1);
        assert_int_equal(world_put(w, 0, TABLE_QUOTA, "team-", "{}"), 0);
        world_run(w, 40000);
        world_heal(w);
        for (unsigned ms = 0;
             table_read_comparison(w->nodes[4].table, str_of(w->nodes[1].name)).covered_ms == 0;
             ms++) {
            assert_true(ms < 5000);
            if (ms % 100 == 0) {
                char value[16];
                (void)snprintf(value, sizeof value, "%u", ms);
                assert_int_equal(world_put(w, 1, TABLE_SCHEDULE, "tick", value), 0);
                world_catch_up(w, 4, 1);
            }
            world_run(w, 1);
        }
        assert_true(world_has(w, 4, TABLE_QUOTA, "", "team-", "{}"));
        world_free(w);
    }
}

TEST(the_later_of_two_writes_wins_although_its_node_had_that_value)
{
    static const unsigned types[] = { TABLE_JOB, TABLE_QUOTA, TABLE_PAUSE };

    for (size_t t = 0; t < sizeof types / sizeof *types; t++) {
        struct world *w = world_three((struct world_config){ .persist = true, .down_ms = 60000 });
        assert_int_equal(world_put(w, 0, types[t], "a", "old"), 0);
        world_run(w, 1000);
        world_group(w, 2, 1);
        assert_int_equal(world_put(w, 0, types[t], "a", "new"), 0);
        world_run(w, 1000);
        assert_int_equal(world_put(w, 2, types[t], "a", "old"), 0);
        world_heal(w);
        world_run(w, 30000);
        for (size_t i = 0; i < 3; i++) {
            assert_true(world_has(w, i, types[t], "", "a", "old"));
        }
        world_free(w);
    }
}
