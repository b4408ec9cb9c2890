#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/table/table_internal.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/table_world.h"

enum { MINUTE = 60 * 1000, DAY = 24 * 60 * MINUTE };

static void settle(struct world *w)
{
    assert_int_not_equal(world_run_until(w, 2 * MINUTE, world_converged, NULL), UINT64_MAX);
}

/* --- what a row is --- */

TEST(types)
{
    assert_int_equal(table_type_of(STR("job")), TABLE_JOB);
    assert_int_equal(table_type_of(STR("nothing")), 0);
    assert_null(table_type_info(0));
    assert_null(table_type_info(26));
    assert_int_equal(table_type_info(TABLE_PROFILE)->ownership, TABLE_PER_ORIGIN);
    assert_true(table_type_info(TABLE_SECRET)->is_private);
}

TEST(a_write_appears_everywhere)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    assert_int_equal(world_put(w, 0, TABLE_JOB, "resize", "{}"), 0);
    assert_int_equal(world_put(w, 1, TABLE_CAPABILITY, "", "cpu"), 0);
    assert_int_equal(world_put(w, 2, TABLE_PROFILE, "resize@1", "7"), 0);
    assert_true(world_has(w, 0, TABLE_JOB, "", "resize", "{}"));
    world_run(w, 1000);
    for (size_t i = 0; i < 3; i++) {
        assert_true(world_has(w, i, TABLE_JOB, "", "resize", "{}"));
        assert_true(world_has(w, i, TABLE_CAPABILITY, "n1", "", "cpu"));
        assert_true(world_has(w, i, TABLE_PROFILE, "n2", "resize@1", "7"));
        assert_int_equal(table_count(w->nodes[i].table, TABLE_JOB), 1);
        struct table_walk walk = { .type = TABLE_PROFILE, .owner = STR("n2") };
        struct table_row_view r;
        assert_true(table_next(w->nodes[i].table, &walk, &r));
        assert_true(str_eqs(r.writer, "n2"));
        assert_false(table_next(w->nodes[i].table, &walk, &r));
        walk = (struct table_walk){ .type = TABLE_PROFILE, .owner = STR("n1") };
        assert_false(table_next(w->nodes[i].table, &walk, &r));
    }
    world_free(w);
}

/* Nobody hears of a document before the disk of its writer has it. */
TEST(told_when_durable)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "1"), 0);
    world_crash(w, 0, false); /* at once: nothing is durable */
    world_run(w, 5000);
    assert_false(world_has(w, 1, TABLE_JOB, "", "a", "1"));
    world_start(w, 0);
    world_run(w, 5000);
    assert_false(world_has(w, 0, TABLE_JOB, "", "a", "1"));
    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "2"), 0);
    world_run(w, 30); /* longer than the disk takes */
    world_crash(w, 0, false);
    world_start(w, 0);
    world_run(w, 5000);
    assert_true(world_has(w, 0, TABLE_JOB, "", "a", "2"));
    assert_true(world_has(w, 2, TABLE_JOB, "", "a", "2"));
    world_free(w);
}

/* What waits for a disk that takes nothing makes no difference to others: nobody looks for it, and
 * nobody takes it for a mistake. */
TEST(a_stuck_disk)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    assert_int_equal(world_put(w, 1, TABLE_JOB, "a", "1"), 0);
    assert_int_equal(world_put(w, 1, TABLE_JOB, "b", "1"), 0);
    assert_int_equal(world_put(w, 0, TABLE_JOB, "c", "1"), 0);
    world_run(w, 2000);
    settle(w);
    w->nodes[0].stuck = true;
    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "2"), 0); /* another's row, and its own */
    assert_int_equal(world_put(w, 0, TABLE_JOB, "c", "2"), 0);
    world_run(w, 2 * MINUTE);
    assert_true(world_has(w, 0, TABLE_JOB, "", "a", "2"));
    assert_true(world_has(w, 1, TABLE_JOB, "", "a", "1"));
    for (size_t i = 0; i < 3; i++) {
        assert_int_equal(world_counters(w, i).repairs, 0);
        assert_int_equal(world_counters(w, i).streams_begun, i < 2 ? 1 : 0);
    }
    assert_true(world_converged(w, NULL));
    w->nodes[0].stuck = false;
    world_run(w, 10000);
    for (size_t i = 0; i < 3; i++) {
        assert_true(world_has(w, i, TABLE_JOB, "", "a", "2") &&
                    world_has(w, i, TABLE_JOB, "", "c", "2"));
    }
    assert_true(world_converged(w, NULL));
    world_free(w);
}

TEST(delete)
{
    struct world *w = world_three(
        (struct world_config){ .persist = true, .table = { .tombstone_ms = 10 * MINUTE } });

    assert_int_equal(world_delete(w, 0, TABLE_JOB, "a"), -ENOENT);
    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "1"), 0);
    world_run(w, 2000);
    world_crash(w, 2, false); /* it has the row and misses the deletion */
    assert_int_equal(world_delete(w, 1, TABLE_JOB, "a"), 0);
    assert_int_equal(world_delete(w, 1, TABLE_JOB, "a"), -ENOENT);
    world_run(w, 2000);
    assert_false(world_has(w, 0, TABLE_JOB, "", "a", "1"));
    assert_int_equal(table_count(w->nodes[0].table, TABLE_JOB), 0);
    world_start(w, 2);
    assert_true(world_has(w, 2, TABLE_JOB, "", "a", "1"));
    world_run(w, 5000);
    assert_false(world_has(w, 2, TABLE_JOB, "", "a", "1"));
    /* The tombstone goes in its time, on all of them, and the key can be used again. */
    world_run(w, 12 * MINUTE);
    for (size_t i = 0; i < 3; i++) {
        struct table_sizes s;
        table_sizes(w->nodes[i].table, &s);
        assert_int_equal(s.tombstones, 0);
        assert_int_equal(world_counters(w, i).expired, 1);
    }
    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "2"), 0);
    world_run(w, 2000);
    assert_true(world_has(w, 1, TABLE_JOB, "", "a", "2"));
    world_free(w);
}

TEST(node_rows_go)
{
    struct world *w = world_three((struct world_config){ .persist = true, .reap_ms = 20000 });

    assert_int_equal(world_put(w, 0, TABLE_CAPABILITY, "", "old"), 0);
    assert_int_equal(world_put(w, 0, TABLE_IMAGE, "busybox", "x"), 0);
    assert_int_equal(world_put(w, 0, TABLE_PROFILE, "j", "5"), 0);
    world_run(w, 2000);
    assert_true(world_has(w, 1, TABLE_IMAGE, "n0", "busybox", "x"));
    /* A new life has none of the old one's facts. */
    world_crash(w, 0, false);
    world_start(w, 0);
    assert_int_equal(world_put(w, 0, TABLE_CAPABILITY, "", "new"), 0);
    world_run(w, 3000);
    assert_true(world_has(w, 1, TABLE_CAPABILITY, "n0", "", "new"));
    assert_false(world_has(w, 1, TABLE_IMAGE, "n0", "busybox", "x"));
    /* A reaped one has none at all; what it learned stays. */
    world_crash(w, 0, false);
    world_run(w, 10000);
    assert_true(world_has(w, 1, TABLE_CAPABILITY, "n0", "", "new"));
    world_run(w, 30000);
    assert_false(world_has(w, 1, TABLE_CAPABILITY, "n0", "", "new"));
    assert_true(world_has(w, 2, TABLE_PROFILE, "n0", "j", "5"));
    world_free(w);
}

TEST(interval)
{
    struct world *w = world_three((struct world_config){ .persist = false });
    uint64_t before = w->nodes[1].changes;

    for (unsigned i = 0; i < 100; i++) {
        char value[16] = { (char)('a' + i % 26), (char)('a' + i / 26), '\0' };
        assert_int_equal(world_put(w, 0, TABLE_LOAD, "", value), 0);
        world_run(w, 50);
    }
    world_run(w, 3000);
    assert_true(world_has(w, 1, TABLE_LOAD, "n0", "", "vd"));
    assert_in_range(w->nodes[1].changes - before, 4, 8); /* 5 s: not a hundred */
    /* The same value again is not written. */
    before = w->nodes[1].changes;
    assert_int_equal(world_put(w, 0, TABLE_LOAD, "", "vd"), 0);
    world_run(w, 3000);
    assert_int_equal(w->nodes[1].changes, before);
    world_free(w);
}

static size_t runs_known(const struct world *w, size_t node)
{
    return table_count(w->nodes[node].table, TABLE_RUNS);
}

/* What yields is told at once while little else is, waits while much is, but not for ever. */
TEST(yielding)
{
    struct world *w = world_three((struct world_config){ .persist = false });
    char noise[500];

    assert_int_equal(world_put(w, 0, TABLE_RUNS, "", "a"), 0);
    world_run(w, 500);
    assert_true(world_has(w, 1, TABLE_RUNS, "n0", "", "a") &&
                world_has(w, 2, TABLE_RUNS, "n0", "", "a"));
    world_free(w);

    /* Much: documents and load, more than may be told. */
    w = world_three((struct world_config){ .persist = false, .table = { .bytes_per_s = 500 } });
    uint64_t began = w->now_ms;
    uint64_t told = 0;
    assert_int_equal(world_put(w, 0, TABLE_RUNS, "", "a"), 0);
    for (unsigned i = 0; told == 0 && i < 4000; i++) {
        memset(noise, 'a' + (int)(i % 26), sizeof noise);
        assert_int_equal(
            world_put_bytes(w, 0, TABLE_IMAGE, STR("i"), (struct str){ noise, sizeof noise }), 0);
        world_run(w, 50);
        told = runs_known(w, 0) != 0 ? w->now_ms - began : 0;
    }
    /* 3 members x 3 copies x 3,200 bytes by half of 500 bytes/s. */
    assert_in_range(told, 10 * 1000, 125 * 1000);
    world_free(w);
}

/* --- limits --- */

TEST(budgets)
{
    struct world *w = world_three((struct world_config){ .persist = false });
    struct table *t = w->nodes[0].table;
    struct table_effects fx;
    struct err e = { 0 };
    char *big = calloc(1, 300 * 1024);
    char key[300];

    assert_non_null(big);
    memset(key, 'k', sizeof key);
    assert_int_equal(table_put(t, w->now_ms, 1790000000000, TABLE_JOB, STR("j"),
                               (struct str){ big, 300 * 1024 }, &fx, &e),
                     -E2BIG);
    assert_non_null(
        strstr(err_text(&e), "job 'j' is too large for the cluster's shared state: 307200 bytes"));
    assert_int_equal(table_put(t, w->now_ms, 1790000000000, TABLE_JOB, (struct str){ key, 256 },
                               STR("x"), &fx, &e),
                     -EINVAL);
    assert_int_equal(table_put(t, w->now_ms, 1790000000000, TABLE_LOAD, STR(""), STR("x"), &fx, &e),
                     -EINVAL);
    assert_int_equal(
        table_put_node(t, w->now_ms, 1790000000000, TABLE_JOB, STR(""), STR("x"), &fx, &e),
        -EINVAL);
    int rc = 0;
    unsigned n = 0;
    for (; rc == 0 && n < 1000; n++) {
        (void)snprintf(key, sizeof key, "image-%u", n);
        rc = table_put_node(t, w->now_ms, 1790000000000, TABLE_IMAGE, str_of(key),
                            (struct str){ big, 4096 }, &fx, &e);
    }
    assert_int_equal(rc, -EDQUOT);
    assert_in_range(n, 252, 256);
    assert_non_null(strstr(err_text(&e), "the limit is 1048576"));
    /* What is there can still be changed and deleted. */
    assert_int_equal(table_put_node(t, w->now_ms, 1790000000000, TABLE_IMAGE, STR("image-0"),
                                    STR("small"), &fx, &e),
                     0);
    assert_int_equal(
        table_delete(t, w->now_ms, 1790000000000, TABLE_IMAGE, STR("image-1"), &fx, &e), 0);
    free(big);
    world_free(w);
}

/* Jobs come and go, and each leaves a profile: the one that has not run for longest makes room. */
TEST(profiles_make_room)
{
    struct world *w = world_three((struct world_config){ .persist = false });
    struct table *t = w->nodes[0].table;
    struct table_effects fx;
    struct err e = { 0 };
    char value[400] = "v";
    char key[32];

    for (unsigned i = 0; i < 3000; i++) {
        for (unsigned again = 0; again < 2; again++) { /* the second one waits for its interval */
            value[1] = (char)again;
            (void)snprintf(key, sizeof key, "profile-%u", i);
            assert_int_equal(table_put_node(t, w->now_ms, 1790000000000, TABLE_PROFILE, str_of(key),
                                            (struct str){ value, sizeof value }, &fx, &e),
                             0);
        }
    }
    assert_in_range(table_count(t, TABLE_PROFILE), 1500, 1950);
    table_flush(t, w->now_ms, 1790000000000, &fx);
    assert_in_range(table_count(t, TABLE_PROFILE), 1500, 1950);
    assert_true(table_get(t, TABLE_PROFILE, t->cfg.name, STR("profile-2999"), NULL));
    assert_false(table_get(t, TABLE_PROFILE, t->cfg.name, STR("profile-0"), NULL));
    /* That they were deleted is remembered for days, and takes room: it never takes all. */
    int rc = 0;
    for (unsigned i = 0; rc == 0 && i < 100000; i++) {
        (void)snprintf(key, sizeof key, "more-%u", i);
        rc = table_put_node(t, w->now_ms, 1790000000000, TABLE_PROFILE, str_of(key),
                            (struct str){ value, sizeof value }, &fx, &e);
    }
    assert_int_equal(rc, -EDQUOT);
    assert_in_range(table_count(t, TABLE_PROFILE), 900, 1050);
    world_free(w);
}

/* As many schedules as a node is made for keep their last firings. */
TEST(last_firings_fit)
{
    struct world *w = world_three((struct world_config){ .persist = false });
    struct table_effects fx;
    struct err e = { 0 };
    char key[32];

    for (unsigned i = 0; i < 100000; i++) {
        (void)snprintf(key, sizeof key, "many%u/s%u", i / 64, i % 64);
        assert_int_equal(
            table_put(w->nodes[0].table, w->now_ms, 1790000000000, TABLE_SCHEDULE, str_of(key),
                      STR("{\"planned_us\":1790000000000000,\"count\":1000,\"missed\":0}"), &fx,
                      &e),
            0);
    }
    world_free(w);
}

TEST(memory_max)
{
    struct world *w = world_three(
        (struct world_config){ .persist = false, .table = { .memory_max = 64 * 1024 } });
    char value[1000];
    char key[16];
    int rc = 0;

    memset(value, 'v', sizeof value);
    for (unsigned i = 0; rc == 0 && i < 100; i++) {
        (void)snprintf(key, sizeof key, "%u", i);
        rc = world_put_bytes(w, 0, TABLE_JOB, str_of(key), (struct str){ value, sizeof value });
    }
    assert_int_equal(rc, -ENOMEM);
    world_run(w, 5000);
    struct table_sizes s;
    table_sizes(w->nodes[1].table, &s);
    assert_in_range(s.rows, 40, 64);
    world_free(w);
}

TEST(profiles_leave_room_for_documents)
{
    struct world *w = world_three(
        (struct world_config){ .persist = false, .table = { .memory_max = 64 * 1024 } });
    struct table_row_view row;
    char value[1000];
    char key[16];

    memset(value, 'v', sizeof value);
    for (unsigned i = 0; i < 70; i++) {
        (void)snprintf(key, sizeof key, "%u", i);
        assert_int_equal(world_put_bytes(w, i < 35 ? 0 : 1, TABLE_PROFILE, str_of(key),
                                         (struct str){ value, sizeof value }),
                         0);
    }
    world_run(w, 30000);
    assert_int_equal(
        world_put_bytes(w, 1, TABLE_JOB, STR("j"), (struct str){ value, sizeof value }), 0);
    world_run(w, 10000);
    assert_true(table_get(w->nodes[2].table, TABLE_JOB, STR(""), STR("j"), &row));
    world_free(w);
}

/* A large document goes over connections and is not pushed to those who have it. */
TEST(large_document)
{
    struct world *w = world_three((struct world_config){ .persist = true });
    size_t n = 200 * 1024;
    char *big = malloc(n);

    assert_non_null(big);
    memset(big, 'x', n);
    assert_int_equal(world_put_bytes(w, 0, TABLE_JOB, STR("big"), (struct str){ big, n }), 0);
    world_run(w, 3000);
    for (size_t i = 1; i < 3; i++) {
        struct table_row_view r;
        assert_true(table_get(w->nodes[i].table, TABLE_JOB, STR(""), STR("big"), &r));
        assert_int_equal(r.value.n, n);
        assert_memory_equal(r.value.p, big, n);
    }
    struct table_counters c = world_counters(w, 0);
    assert_in_range(c.sent_bulk_bytes, n, 4 * n);
    free(big);
    world_free(w);
}

/* --- lives and disks --- */

TEST(lost_disk)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "1"), 0);
    world_run(w, 2000);
    world_crash(w, 0, true);
    world_start(w, 0);
    assert_int_equal(world_put(w, 0, TABLE_JOB, "b", "2"), 0);
    world_run(w, 5000);
    for (size_t i = 0; i < 3; i++) {
        assert_true(world_has(w, i, TABLE_JOB, "", "a", "1"));
        assert_true(world_has(w, i, TABLE_JOB, "", "b", "2"));
    }
    settle(w);
    world_free(w);
}

SCENARIO(restored_disk)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "1"), 0);
    world_run(w, 2000);
    struct world_disk *backup = world_disk_copy(w, 0);
    assert_int_equal(world_put(w, 0, TABLE_JOB, "b", "since"), 0);
    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "2"), 0);
    world_run(w, 2000);
    world_crash(w, 0, true);
    world_disk_restore(w, 0, backup);
    world_start(w, 0);
    /* It writes with numbers that it used before. */
    assert_int_equal(world_put(w, 0, TABLE_JOB, "c", "again"), 0);
    world_run(w, 30000);
    settle(w);
    for (size_t i = 0; i < 3; i++) {
        assert_true(world_has(w, i, TABLE_JOB, "", "a", "2"));
        assert_true(world_has(w, i, TABLE_JOB, "", "b", "since"));
        assert_true(world_has(w, i, TABLE_JOB, "", "c", "again"));
    }
    world_free(w);
}

/* The earlier life's clock was ahead: its epoch is greater than the new one's. */
SCENARIO(epoch_of_the_future)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    world_crash(w, 0, false);
    w->nodes[0].wall_offset_ms = 30 * MINUTE;
    world_start(w, 0);
    assert_int_equal(world_put(w, 0, TABLE_CAPABILITY, "", "old"), 0);
    world_run(w, 5000);
    assert_true(world_has(w, 1, TABLE_CAPABILITY, "n0", "", "old"));
    world_crash(w, 0, false);
    w->nodes[0].wall_offset_ms = 0;
    world_start(w, 0);
    assert_int_equal(world_put(w, 0, TABLE_CAPABILITY, "", "new"), 0);
    world_run(w, 20000);
    assert_true(world_has(w, 1, TABLE_CAPABILITY, "n0", "", "new"));
    assert_true(world_has(w, 2, TABLE_CAPABILITY, "n0", "", "new"));
    settle(w);
    world_free(w);
}

/* What a node learned outlives it, but not for ever; what one that lives learned stays. */
TEST(profiles_of_the_dead)
{
    struct world *w = world_three(
        (struct world_config){ .persist = true, .table = { .tombstone_ms = 5 * MINUTE } });

    assert_int_equal(world_put(w, 0, TABLE_PROFILE, "j", "5"), 0);
    assert_int_equal(world_put(w, 2, TABLE_PROFILE, "j", "6"), 0);
    world_run(w, 2000);
    world_crash(w, 0, false);
    world_run(w, 35 * MINUTE);
    for (size_t i = 1; i < 3; i++) {
        assert_true(world_has(w, i, TABLE_PROFILE, "n0", "j", "5"));
    }
    world_run(w, 10 * MINUTE);
    for (size_t i = 1; i < 3; i++) {
        assert_false(table_get(w->nodes[i].table, TABLE_PROFILE, STR("n0"), STR("j"), NULL));
        assert_true(world_has(w, i, TABLE_PROFILE, "n2", "j", "6"));
        assert_int_equal(world_counters(w, i).repairs, 0);
    }
    world_run(w, 60 * MINUTE);
    assert_true(world_has(w, 1, TABLE_PROFILE, "n2", "j", "6"));
    settle(w);
    world_free(w);
}

/* Limits may change while a node runs: a tombstone lives as long as the present one says. */
TEST(limits_change_while_it_runs)
{
    struct world *w = world_three(
        (struct world_config){ .persist = true, .table = { .tombstone_ms = 5 * MINUTE } });

    for (size_t i = 0; i < 3; i++) {
        table_set_limits(w->nodes[i].table, 60 * MINUTE, 100000);
    }
    assert_int_equal(world_put(w, 0, TABLE_JOB, "gone", "1"), 0);
    world_run(w, 5000);
    assert_int_equal(world_delete(w, 0, TABLE_JOB, "gone"), 0);
    world_run(w, 30 * MINUTE);
    struct table_sizes kept;
    table_sizes(w->nodes[1].table, &kept);
    for (size_t i = 0; i < 3; i++) {
        table_set_limits(w->nodes[i].table, 5 * MINUTE, 20000);
    }
    world_run(w, 30 * MINUTE);
    struct table_sizes swept;
    table_sizes(w->nodes[1].table, &swept);
    assert_int_equal(kept.tombstones, 1);
    assert_int_equal(swept.tombstones, 0);
    settle(w);
    world_free(w);
}

/* Away for longer than tombstones live: what was deleted meanwhile does not come back. */
SCENARIO(long_absence)
{
    struct world *w = world_three(
        (struct world_config){ .persist = true, .table = { .tombstone_ms = 5 * MINUTE } });

    assert_int_equal(world_put(w, 2, TABLE_JOB, "kept", "1"), 0);
    assert_int_equal(world_put(w, 2, TABLE_JOB, "gone", "1"), 0);
    world_run(w, 2000);
    world_crash(w, 2, false);
    assert_int_equal(world_delete(w, 0, TABLE_JOB, "gone"), 0);
    world_run(w, 30 * MINUTE);
    w->cfg.table.absent_ms = 30 * MINUTE;
    world_start(w, 2);
    assert_true(world_has(w, 2, TABLE_JOB, "", "gone", "1")); /* readable until somebody is heard */
    world_run(w, 30000);
    settle(w);
    for (size_t i = 0; i < 3; i++) {
        assert_true(world_has(w, i, TABLE_JOB, "", "kept", "1"));
        assert_false(world_has(w, i, TABLE_JOB, "", "gone", "1"));
    }
    struct table_sizes s;
    table_sizes(w->nodes[2].table, &s);
    assert_true(s.settled);
    world_free(w);
}

/* All were away as long: nobody knows better, everything stays. */
SCENARIO(long_absence_of_all)
{
    struct world *w = world_three(
        (struct world_config){ .persist = true, .table = { .tombstone_ms = 5 * MINUTE } });

    assert_int_equal(world_put(w, 2, TABLE_JOB, "kept", "1"), 0);
    world_run(w, 2000);
    for (size_t i = 0; i < 3; i++) {
        world_crash(w, i, i == 0); /* and one of them has a new disk */
    }
    world_run(w, 30 * MINUTE);
    w->cfg.table.absent_ms = 30 * MINUTE;
    for (size_t i = 0; i < 3; i++) {
        world_start(w, i);
    }
    world_run(w, 5 * MINUTE);
    for (size_t i = 0; i < 3; i++) {
        struct table_sizes s;
        assert_true(world_has(w, i, TABLE_JOB, "", "kept", "1"));
        table_sizes(w->nodes[i].table, &s);
        assert_true(s.settled);
    }
    world_free(w);
}

/* Equal versions, different rows: cannot happen; when it does it is mended. */
TEST(repair)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "1"), 0);
    assert_int_equal(world_put(w, 0, TABLE_JOB, "b", "1"), 0);
    world_run(w, 2000);
    struct table *t = w->nodes[1].table;
    struct table_row *r = table_row_find(t, TABLE_JOB, STR(""), STR("a"));
    assert_non_null(r);
    struct table_stream *s = r->stream;
    table_row_remove(t, r);
    table_stream_rehash(t, s);
    world_run(w, 2 * MINUTE);
    assert_true(world_has(w, 1, TABLE_JOB, "", "a", "1"));
    assert_true(world_counters(w, 1).repairs >= 1);
    settle(w);
    world_free(w);
}

/* --- merging --- */

struct captured {
    char *bytes[64];
    size_t len[64];
    size_t n;
};

/* Deltas of three writers about the same keys, in every order and repeated. */
static struct table *plain(const char *name)
{
    struct table_config cfg = { .name = str_of(name), .epoch = 1, .entropy = 5, .seed = 1 };
    struct table *t = NULL;

    cfg.entropy += (uint64_t)name[0];
    assert_int_equal(table_new(&cfg, &t, NULL), 0);
    return t;
}

static void event(struct table *t, struct table_event ev, struct captured *c)
{
    struct table_effects fx;

    ev.wall_ms = 1790000000000 + (int64_t)ev.now_ms;
    table_step(t, &ev, &fx);
    for (size_t i = 0; c != NULL && i < fx.n; i++) {
        if (fx.v[i].type == TABLE_FX_SEND && c->n < 64) {
            c->bytes[c->n] = test_malloc(fx.v[i].bytes.n);
            memcpy(c->bytes[c->n], fx.v[i].bytes.p, fx.v[i].bytes.n);
            c->len[c->n++] = fx.v[i].bytes.n;
        }
    }
}

static void capture_writer(const char *name, unsigned round, struct captured *c)
{
    static const char *const keys[] = { "a", "b", "c", "d" };
    struct table *t = plain(name);
    struct table_effects fx;
    uint64_t now = 1000 + 7 * round;

    event(t, (struct table_event){ .type = TABLE_EV_MEMBER, .peer = STR("r"), .speaks = true },
          NULL);
    for (size_t i = 0; i < 4; i++) {
        char value[8] = { name[0], (char)('0' + i), '\0' };
        now += 250;
        int64_t wall = 1790000000000 + (int64_t)now;
        if (i == 3) {
            (void)table_delete(t, now, wall, TABLE_JOB, STR("b"), &fx, NULL);
        }
        assert_int_equal(
            table_put(t, now, wall, TABLE_JOB, str_of(keys[i]), str_of(value), &fx, NULL), 0);
        event(t, (struct table_event){ .now_ms = now }, c);
    }
    table_free(t);
}

static uint64_t merged(const struct captured *c, const size_t *order, size_t n)
{
    struct table *t = plain("r");
    const char *names[] = { "x", "y", "z" };

    for (size_t i = 0; i < 3; i++) {
        event(t,
              (struct table_event){
                  .type = TABLE_EV_MEMBER, .peer = str_of(names[i]), .speaks = true },
              NULL);
    }
    for (size_t i = 0; i < n; i++) {
        event(t,
              (struct table_event){ .type = TABLE_EV_MESSAGE,
                                    .now_ms = 5000,
                                    .peer = STR("x"),
                                    .bytes = { c->bytes[order[i]], c->len[order[i]] } },
              NULL);
    }
    struct table_counters k;
    table_counters(t, &k);
    assert_int_equal(k.refused_malformed, 0);
    uint64_t root = t->planes[0].root;
    assert_true(table_get(t, TABLE_JOB, STR(""), STR("d"), NULL));
    assert_false(table_get(t, TABLE_JOB, STR(""), STR("b"), NULL));
    table_free(t);
    return root;
}

TEST(order_is_nothing)
{
    struct captured c = { .n = 0 };
    size_t order[128];
    struct rng rng;

    capture_writer("x", 0, &c);
    capture_writer("y", 1, &c);
    capture_writer("z", 2, &c);
    assert_in_range(c.n, 6, 40);
    rng_init(&rng, test_seed("table_order"));
    uint64_t root = 0;
    for (unsigned round = 0; round < 200; round++) {
        /* Everything twice: news and repetition. Gaps are filled by the second time around. */
        size_t n = 0;
        for (unsigned times = 0; times < 2; times++) {
            size_t from = n;
            for (size_t i = 0; i < c.n; i++) {
                order[n++] = i;
            }
            for (size_t i = n - 1; times == 0 && i > from; i--) {
                size_t k = from + (size_t)rng_below(&rng, i - from + 1);
                size_t tmp = order[i];
                order[i] = order[k];
                order[k] = tmp;
            }
        }
        uint64_t now = merged(&c, order, n);
        assert_true(round == 0 || now == root);
        root = now;
    }
    for (size_t i = 0; i < c.n; i++) {
        test_free(c.bytes[i]);
    }
}

/* --- bad messages, no memory --- */

TEST(bad_messages)
{
    struct captured c = { .n = 0 };
    struct rng rng;

    capture_writer("x", 0, &c);
    rng_init(&rng, test_seed("table_bad"));
    struct table *t = plain("r");
    event(t, (struct table_event){ .type = TABLE_EV_MEMBER, .peer = STR("x"), .speaks = true },
          NULL);
    for (size_t i = 0; i < c.n; i++) {
        for (size_t cut = 0; cut < c.len[i]; cut++) {
            char *copy = test_malloc(cut + 1);
            memcpy(copy, c.bytes[i], cut);
            event(t,
                  (struct table_event){ .type = TABLE_EV_MESSAGE,
                                        .now_ms = 5000,
                                        .peer = STR("x"),
                                        .bytes = { copy, cut } },
                  NULL);
            test_free(copy);
        }
    }
    assert_int_equal(table_count(t, TABLE_JOB), 0); /* a piece of a message is nothing */
    for (unsigned round = 0; round < 20000; round++) {
        size_t i = (size_t)rng_below(&rng, c.n);
        char *copy = test_malloc(c.len[i]);
        memcpy(copy, c.bytes[i], c.len[i]);
        copy[rng_below(&rng, c.len[i])] ^= (char)(1 << rng_below(&rng, 8));
        event(t,
              (struct table_event){ .type = TABLE_EV_MESSAGE,
                                    .now_ms = 5000 + round,
                                    .peer = STR("x"),
                                    .bytes = { copy, c.len[i] } },
              NULL);
        test_free(copy);
    }
    struct table_counters k;
    table_counters(t, &k);
    assert_true(k.refused_malformed > 1000);
    event(t,
          (struct table_event){ .type = TABLE_EV_MESSAGE,
                                .peer = STR("stranger"),
                                .bytes = { c.bytes[0], c.len[0] } },
          NULL);
    struct table_counters after;
    table_counters(t, &after);
    assert_int_equal(after.refused_stranger, k.refused_stranger + 1);
    for (size_t i = 0; i < c.n; i++) {
        test_free(c.bytes[i]);
    }
    table_free(t);
}

/* Returns a table with `rows` rows of node x. They arrived one at a time, so no step has needed
 * room for that many effects. */
static struct table *receive_node_rows(size_t rows)
{
    struct table *x = plain("x");
    struct table *r = plain("r");
    struct table_event ev = { .type = TABLE_EV_MEMBER, .peer = STR("r"), .speaks = true };
    struct table_effects fx;

    event(x, ev, NULL);
    ev.peer = STR("x");
    event(r, ev, NULL);
    ev.type = TABLE_EV_MESSAGE;
    for (size_t i = 0; i < rows; i++) {
        struct captured c = { .n = 0 };
        char key[24];
        (void)snprintf(key, sizeof key, "%zu", i);
        ev.now_ms += 2000;
        assert_int_equal(table_put_node(x, ev.now_ms, 1790000000000 + (int64_t)ev.now_ms,
                                        TABLE_IMAGE, str_of(key), STR("1"), &fx, NULL),
                         0);
        event(x, (struct table_event){ .now_ms = ev.now_ms }, &c);
        for (size_t k = 0; k < c.n; k++) {
            ev.bytes = (struct str){ c.bytes[k], c.len[k] };
            event(r, ev, NULL);
            test_free(c.bytes[k]);
        }
    }
    table_free(x);
    assert_int_equal(table_count(r, TABLE_IMAGE), rows);
    return r;
}

TEST(all_rows_of_a_reaped_member_are_reported)
{
    enum { ROWS = 100 };
    const struct table_event reap = { .type = TABLE_EV_MEMBER,
                                      .member = TABLE_MEMBER_REAPED,
                                      .peer = STR("x"),
                                      .now_ms = 2000 * ROWS,
                                      .wall_ms = 1790000000000 + 2000 * ROWS };
    struct table *t = receive_node_rows(ROWS);
    struct table_effects fx;
    size_t removed = 0;

    table_step(t, &reap, &fx);
    for (size_t i = 0; i < fx.n; i++) {
        removed += fx.v[i].type == TABLE_FX_CHANGED && str_eqs(fx.v[i].old.value, "1");
    }
    assert_int_equal(removed, ROWS);
    table_free(t);
}

/* Returns the table of "r", back from a long absence with a row of which its member "x" knows
 * nothing. *sync gets a message of "x". */
static struct table *return_with_unseen_row(unsigned type, struct captured *sync)
{
    const bool is_profile = type == TABLE_PROFILE;
    const struct table_config old = { .name = STR("r"),
                                      .epoch = 1790000000000000,
                                      .absent_ms = 2 * MINUTE,
                                      .tombstone_ms = MINUTE,
                                      .isolated_ms = is_profile ? 0 : 1 };
    struct table_record record = { .op = TABLE_STREAM_PUT,
                                   .stream = 7,
                                   .version = 1,
                                   .kind = table_kind_of(table_type_info(type)),
                                   .writer = STR("r"),
                                   .type = type,
                                   .owner = str_of(is_profile ? "r" : ""),
                                   .key = STR("unseen"),
                                   .value = STR("1"),
                                   .clock = (1790000000000ULL - 2ULL * MINUTE) << 16 };
    struct table_event up = { .type = TABLE_EV_MEMBER, .peer = STR("r"), .speaks = true };
    struct table *x = plain("x");
    struct table *r = NULL;

    event(x, up, sync);
    table_free(x);
    assert_int_equal(table_new(&old, &r, NULL), 0);
    assert_int_equal(table_load(r, 1790000000000, &record), 0);
    record.op = TABLE_ROW_PUT;
    assert_int_equal(table_load(r, 1790000000000, &record), 0);
    up.peer = STR("x");
    event(r, up, NULL);
    return r;
}

TEST(an_unseen_row_survives_a_repeated_sync)
{
    struct captured sync = { .n = 0 };
    struct table *t = return_with_unseen_row(TABLE_JOB, &sync);
    const struct table_event ev = { .type = TABLE_EV_MESSAGE,
                                    .peer = STR("x"),
                                    .bytes = { sync.bytes[0], sync.len[0] } };
    assert_int_equal(sync.n, 1);
    event(t, ev, NULL);
    event(t, ev, NULL);
    assert_false(t->stale);
    assert_true(table_get(t, TABLE_JOB, STR(""), STR("unseen"), NULL));
    test_free(sync.bytes[0]);
    table_free(t);
}

/* Equal seeds, equal traces. */
TEST(deterministic)
{
    uint64_t sent[2];
    uint64_t rows[2];

    for (size_t i = 0; i < 2; i++) {
        struct world *w =
            world_three((struct world_config){ .seed = 77, .persist = true, .loss_permille = 200 });
        for (size_t k = 0; k < 50; k++) {
            char value[16];
            (void)snprintf(value, sizeof value, "%zu", k);
            assert_int_equal(world_put(w, k % 3, TABLE_JOB, "k", value), 0);
            world_run(w, 100);
        }
        sent[i] = w->sent;
        rows[i] = world_root(w, 1);
        world_free(w);
    }
    assert_int_equal(sent[0], sent[1]);
    assert_int_equal(rows[0], rows[1]);
}

/* A node is in step with a member once their stable rows are equal. No profile need have arrived by
 * then, so a profile that the member seems to lack was not deleted. */
TEST(an_own_profile_survives_a_return)
{
    struct captured sync = { .n = 0 };
    struct table *t = return_with_unseen_row(TABLE_PROFILE, &sync);
    const struct table_event ev = { .type = TABLE_EV_MESSAGE,
                                    .peer = STR("x"),
                                    .bytes = { sync.bytes[0], sync.len[0] } };

    event(t, ev, NULL);
    assert_false(t->stale);
    assert_true(table_get(t, TABLE_PROFILE, STR("r"), STR("unseen"), NULL));
    test_free(sync.bytes[0]);
    table_free(t);
}
