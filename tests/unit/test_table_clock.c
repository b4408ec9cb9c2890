/* Clocks that are wrong, and that are set right. */
#include "tests/lib/cases.h"
#include "tests/lib/scenario.h"
#include "tests/lib/table_world.h"

enum { MINUTE = 60 * 1000 };

static void settle(struct world *w)
{
    assert_int_not_equal(world_run_until(w, 2 * MINUTE, world_converged, NULL), UINT64_MAX);
}

/* It starts with this clock. */
static void start_off(struct world *w, size_t node, int64_t off_ms)
{
    world_crash(w, node, false);
    w->nodes[node].wall_offset_ms = off_ms;
    world_start(w, node);
    world_run(w, 10000);
}

/* What most clocks say counts: a node whose own is wrong for good writes and reads with the others.
 */
TEST(one_clock_is_wrong)
{
    const int64_t offs[] = { 60 * MINUTE, -60 * MINUTE };

    for (size_t k = 0; k < 2; k++) {
        struct world *w = world_three((struct world_config){ .persist = true });
        start_off(w, 0, offs[k]);
        assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "1"), 0);
        assert_int_equal(world_put(w, 1, TABLE_JOB, "b", "1"), 0);
        world_run(w, MINUTE);
        for (size_t i = 0; i < 3; i++) {
            assert_true(world_has(w, i, TABLE_JOB, "", "a", "1"));
            assert_true(world_has(w, i, TABLE_JOB, "", "b", "1"));
        }
        w->nodes[0].wall_offset_ms = 0; /* set right at last */
        assert_int_equal(world_put(w, 0, TABLE_JOB, "b", "2"), 0);
        world_run(w, MINUTE);
        assert_int_equal(world_put(w, 1, TABLE_JOB, "a", "2"), 0);
        world_run(w, MINUTE);
        for (size_t i = 0; i < 3; i++) {
            assert_true(world_has(w, i, TABLE_JOB, "", "a", "2"));
            assert_true(world_has(w, i, TABLE_JOB, "", "b", "2"));
        }
        settle(w);
        world_free(w);
    }
}

/* Secrets are sealed anew this way, perhaps while a user changes them at another node. */
TEST(a_row_that_is_put_again_yields_to_an_earlier_write)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    assert_int_equal(world_put(w, 1, TABLE_JOB, "changed", "old"), 0);
    assert_int_equal(world_put(w, 1, TABLE_JOB, "kept", "old"), 0);
    world_run(w, MINUTE);
    assert_true(world_has(w, 0, TABLE_JOB, "", "changed", "old"));
    world_group(w, 1, 1);
    world_run(w, 1000);
    assert_int_equal(world_put(w, 1, TABLE_JOB, "changed", "new"), 0);
    world_run(w, 1000);
    assert_int_equal(world_put_again(w, 0, TABLE_JOB, "changed", "OLD"), 0);
    assert_int_equal(world_put_again(w, 0, TABLE_JOB, "kept", "OLD"), 0);
    world_heal(w);
    world_run(w, MINUTE);
    for (size_t i = 0; i < 3; i++) {
        assert_true(world_has(w, i, TABLE_JOB, "", "changed", "new"));
        assert_true(world_has(w, i, TABLE_JOB, "", "kept", "OLD"));
    }
    world_free(w);
}

/* Of two clocks nobody knows which is right. */
SCENARIO(clock_ahead)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    world_crash(w, 2, false);
    world_run(w, MINUTE);
    start_off(w, 0, 10 * MINUTE);
    assert_int_equal(world_put(w, 0, TABLE_JOB, "early", "0"), 0);
    world_run(w, 2 * MINUTE);
    assert_false(world_has(w, 1, TABLE_JOB, "", "early", "0"));
    assert_true(world_counters(w, 1).refused_skew > 0);
    /* Set right again, it dates anew what nobody took, and goes on. */
    w->nodes[0].wall_offset_ms = 0;
    world_start(w, 2);
    world_run(w, 10000);
    assert_int_equal(world_put(w, 0, TABLE_JOB, "late", "1"), 0);
    world_run(w, MINUTE);
    assert_true(world_has(w, 1, TABLE_JOB, "", "early", "0"));
    assert_true(world_has(w, 2, TABLE_JOB, "", "late", "1"));
    settle(w);
    world_free(w);
}

/* One of two nodes boots ahead and before its network. Rows arrive before the clocks are compared.
 */
TEST(a_write_that_was_dated_ahead_loses_to_a_later_one)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    world_crash(w, 2, false);
    world_group(w, 0, 1);
    w->nodes[0].is_inactive = true;
    start_off(w, 0, 30 * MINUTE);
    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "first"), 0);
    world_run(w, 2000);
    assert_int_equal(world_put(w, 1, TABLE_JOB, "a", "second"), 0);
    assert_int_equal(world_put(w, 1, TABLE_CAPABILITY, "", "cpu"), 0);
    world_heal(w);
    world_run(w, 6000);
    world_catch_up(w, 0, 1);
    world_run(w, 3000);
    assert_true(world_has(w, 0, TABLE_JOB, "", "a", "second"));
    assert_true(world_has(w, 1, TABLE_JOB, "", "a", "second"));
    world_free(w);
}

/* Node-owned rows are not dated anew when the clock is set right. */
TEST(a_node_owned_row_that_was_dated_ahead_does_not_date_later_writes)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    world_crash(w, 2, false);
    start_off(w, 0, 30 * MINUTE);
    assert_int_equal(world_put(w, 0, TABLE_CAPABILITY, "", "cpu"), 0);
    w->nodes[0].wall_offset_ms = 0;
    world_run(w, MINUTE);
    w->nodes[1].is_inactive = true;
    start_off(w, 1, -120 * MINUTE);
    world_catch_up(w, 1, 0);
    world_run(w, 3000);
    assert_int_equal(world_put(w, 0, TABLE_CAPABILITY, "", "cpus"), 0);
    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "1"), 0);
    world_run(w, MINUTE);
    assert_true(world_has(w, 1, TABLE_JOB, "", "a", "1"));
    world_free(w);
}

/* It was set right while the node was down: what the earlier life dated into the future holds up
 * nothing that comes after it. */
SCENARIO(clock_ahead_before_the_start)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    assert_int_equal(world_put(w, 0, TABLE_JOB, "before", "0"), 0);
    w->nodes[0].wall_offset_ms = 600 * MINUTE;
    assert_int_equal(world_put(w, 0, TABLE_JOB, "early", "1"), 0);
    world_run(w, 2000);
    world_crash(w, 0, false);
    w->nodes[0].wall_offset_ms = 0;
    world_start(w, 0);
    world_run(w, 10000);
    assert_int_equal(world_put(w, 0, TABLE_JOB, "late", "2"), 0);
    world_run(w, MINUTE);
    for (size_t i = 0; i < 3; i++) {
        assert_true(world_has(w, i, TABLE_JOB, "", "before", "0"));
        assert_true(world_has(w, i, TABLE_JOB, "", "early", "1"));
        assert_true(world_has(w, i, TABLE_JOB, "", "late", "2"));
    }
    settle(w);
    world_free(w);
}

/* All clocks were ahead, and were set right: what was written then gives way to what comes later,
 * whoever writes it, were they set at once or in turn, with or without a new start. */
TEST(all_clocks_ahead)
{
    for (unsigned how = 0; how < 16; how++) {
        struct world *w = world_three((struct world_config){ .persist = true });
        for (size_t i = 0; i < 3; i++) {
            w->nodes[i].wall_offset_ms = 600 * MINUTE;
        }
        assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "early"), 0);
        assert_int_equal(world_put(w, 0, TABLE_JOB, "b", "early"), 0);
        assert_int_equal(world_put(w, 0, TABLE_JOB, "c", "early"), 0);
        world_run(w, 10000);
        assert_true(world_has(w, 1, TABLE_JOB, "", "a", "early"));
        for (size_t i = 0; i < 3; i++) {
            w->nodes[i].wall_offset_ms = 0;
            world_run(w, (how & 8) != 0 ? 20000 : 0);
            if ((how & 1) != 0) {
                world_crash(w, i, false);
                world_start(w, i);
            }
        }
        world_run(w, (how & 2) == 0 ? MINUTE : (how & 1) != 0 ? 5000 : 10);
        size_t writer = (how & 4) != 0 ? 0 : 1;
        assert_int_equal(world_put(w, writer, TABLE_JOB, "a", "late"), 0);
        assert_int_equal(world_delete(w, writer, TABLE_JOB, "b"), 0);
        world_run(w, 2 * MINUTE);
        for (size_t i = 0; i < 3; i++) {
            struct table_row_view r;
            assert_true(world_has(w, i, TABLE_JOB, "", "a", "late"));
            assert_false(table_get(w->nodes[i].table, TABLE_JOB, STR(""), STR("b"), &r));
            assert_true(world_has(w, i, TABLE_JOB, "", "c", "early"));
        }
        settle(w);
        /* A new disk gets it, too. */
        world_crash(w, 2, true);
        world_start(w, 2);
        world_run(w, MINUTE);
        assert_true(world_has(w, 2, TABLE_JOB, "", "a", "late"));
        assert_true(world_has(w, 2, TABLE_JOB, "", "c", "early"));
        world_free(w);
    }
}

/* A node whose clock is behind still overwrites what it has seen. */
TEST(clock_behind)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "first"), 0);
    world_run(w, 2000);
    w->nodes[1].wall_offset_ms = -30 * 1000;
    assert_int_equal(world_put(w, 1, TABLE_JOB, "a", "second"), 0);
    world_run(w, 2000);
    for (size_t i = 0; i < 3; i++) {
        assert_true(world_has(w, i, TABLE_JOB, "", "a", "second"));
    }
    world_free(w);
}

/* A node that starts in 1970 keeps what it has and what it writes. */
TEST(clock_1970)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "1"), 0);
    world_run(w, 2000);
    world_crash(w, 0, false);
    w->nodes[0].wall_offset_ms = -1700000000000;
    world_start(w, 0);
    assert_true(world_has(w, 0, TABLE_JOB, "", "a", "1"));
    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "2"), 0);
    world_run(w, 5000);
    assert_true(world_has(w, 1, TABLE_JOB, "", "a", "2"));
    w->nodes[0].wall_offset_ms = 0;
    world_run(w, 5000);
    settle(w);
    assert_true(world_has(w, 0, TABLE_JOB, "", "a", "2"));
    world_free(w);
}
