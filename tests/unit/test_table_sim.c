/*
 * Random worlds of a few shared tables: writes everywhere, loss, repetition, partitions, kill -9,
 * lost and restored disks, wrong clocks. At the end, with the faults off: all nodes know the same
 * rows, no write that was durable has lost against an older one, and nobody's rows but those of
 * members are left.
 *
 * TABLE_SIM_WORLDS=n plays more of them, TEST_SEED=n others.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/insist.h"
#include "tests/lib/cases.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/table_world.h"

enum { KEYS = 12, MINUTE = 60 * 1000 };

struct reported { /* what a node that others heard from holds about a key at least */
    uint64_t clock;
    char writer[32]; /* two writers can have the same clock: then the streams' ids decide */
    char value[32];
    bool deleted; /* somebody tried */
};

struct model {
    struct rng rng;
    struct reported keys[KEYS];
    unsigned written;
    bool disks_fail; /* then a write may be lost with the only disk that had it */
    struct world_disk *backup;
    size_t backup_of;
};

static const char *key_name(size_t i)
{
    static const char *const names[KEYS] = { "a", "b", "c", "d", "e", "f",
                                             "g", "h", "i", "j", "k", "l" };
    return names[i];
}

static size_t some_node(struct model *m, struct world *w)
{
    for (size_t i = 0; i < 100; i++) {
        size_t n = (size_t)rng_below(&m->rng, w->cfg.nodes);
        if (w->nodes[n].table != NULL) {
            return n;
        }
    }
    return SIZE_MAX;
}

/* Remembers what stands after a write: it will be durable when the node lives for 50 ms more. */
static void remember(struct model *m, struct world *w, size_t node, size_t key)
{
    struct table_row_view r;

    world_run(w, 60);
    if (w->nodes[node].table != NULL &&
        table_get(w->nodes[node].table, TABLE_JOB, STR(""), str_of(key_name(key)), &r) &&
        r.clock > m->keys[key].clock) {
        m->keys[key].clock = r.clock;
        assert_int_equal(str_copy(m->keys[key].writer, sizeof m->keys[key].writer, r.writer), 0);
        assert_true(r.value.n < sizeof m->keys[key].value);
        memcpy(m->keys[key].value, r.value.p, r.value.n);
        m->keys[key].value[r.value.n] = '\0';
    }
}

static void write_something(struct model *m, struct world *w)
{
    size_t node = some_node(m, w);
    size_t key = (size_t)rng_below(&m->rng, KEYS);
    char value[32];

    if (node == SIZE_MAX) {
        return;
    }
    (void)snprintf(value, sizeof value, "v%u", m->written++);
    switch (rng_below(&m->rng, 6)) {
    case 0:
        (void)world_put(w, node, TABLE_LOAD, "", value);
        break;
    case 1:
        (void)world_put(w, node, TABLE_IMAGE, key_name(key), value);
        break;
    case 2:
        (void)world_put(w, node, TABLE_PROFILE, key_name(key), value);
        break;
    case 3:
        if (rng_below(&m->rng, 2) != 0) {
            m->keys[key].deleted = true;
            (void)world_delete(w, node, TABLE_JOB, key_name(key));
        } else {
            (void)world_delete(w, node, TABLE_IMAGE, key_name(key));
        }
        break;
    default:
        (void)world_put(w, node, TABLE_JOB, key_name(key), value);
        remember(m, w, node, key);
        break;
    }
}

/* A backup is taken, or an old one comes back. */
static void disk_fault(struct model *m, struct world *w, size_t node)
{
    if (!m->disks_fail) {
        return;
    }
    if (m->backup == NULL) {
        m->backup = world_disk_copy(w, node);
        m->backup_of = node;
        return;
    }
    node = m->backup_of;
    if (w->nodes[node].table != NULL) {
        world_crash(w, node, true);
    }
    world_disk_restore(w, node, m->backup);
    m->backup = NULL;
    world_start(w, node);
}

static void disturb(struct model *m, struct world *w)
{
    size_t node = (size_t)rng_below(&m->rng, w->cfg.nodes);
    bool up = w->nodes[node].table != NULL;

    switch (rng_below(&m->rng, 8)) {
    case 0:
    case 1:
        if (up) {
            world_crash(w, node, m->disks_fail && rng_below(&m->rng, 3) == 0);
        } else {
            world_start(w, node);
        }
        break;
    case 5:
        disk_fault(m, w, node);
        break;
    case 2:
        world_group(w, node, (unsigned)rng_below(&m->rng, 2));
        break;
    case 3:
        world_heal(w);
        break;
    case 4:
        /* Within what others take: half of skew_max_ms either way. */
        w->nodes[node].wall_offset_ms = (int64_t)rng_below(&m->rng, 60000) - 30000;
        break;
    default:
        break;
    }
    world_run(w, rng_below(&m->rng, 3000));
}

static void check_end(struct model *m, struct world *w)
{
    uint64_t rows = world_rows_hash(w, 0);

    for (size_t i = 0; i < w->cfg.nodes; i++) {
        const struct table *t = w->nodes[i].table;
        assert_int_equal(world_rows_hash(w, i), rows);
        for (size_t k = 0; k < KEYS && !m->disks_fail; k++) {
            struct table_row_view r;
            if (m->keys[k].clock == 0) {
                continue;
            }
            bool there = table_get(t, TABLE_JOB, STR(""), str_of(key_name(k)), &r);
            assert_true(there || m->keys[k].deleted);
            if (there) {
                assert_true(r.clock >= m->keys[k].clock);
                if (r.clock == m->keys[k].clock && str_eqs(r.writer, m->keys[k].writer)) {
                    assert_true(str_eqs(r.value, m->keys[k].value));
                }
            }
        }
        struct table_counters c;
        table_counters(t, &c);
        assert_int_equal(c.refused_malformed, 0);
    }
}

static void play(uint64_t seed)
{
    struct model *m = calloc(1, sizeof *m);
    assert_non_null(m);
    rng_init(&m->rng, seed);
    m->disks_fail = rng_below(&m->rng, 3) == 0;
    struct world_config cfg = { .nodes = 2 + (size_t)rng_below(&m->rng, 7),
                                .seed = seed,
                                .loss_permille = (unsigned)rng_below(&m->rng, 300),
                                .repeat_permille = (unsigned)rng_below(&m->rng, 100),
                                .delay_min_ms = 1,
                                .delay_max_ms = 1 + rng_below(&m->rng, 300),
                                .persist = true };
    struct world *w = world_new(&cfg);

    for (size_t i = 0; i < cfg.nodes; i++) {
        world_start(w, i);
    }
    for (size_t i = 0; i < 120; i++) {
        write_something(m, w);
        world_run(w, rng_below(&m->rng, 200));
        if (rng_below(&m->rng, 6) == 0) {
            disturb(m, w);
        }
    }
    w->cfg.loss_permille = 0;
    world_heal(w);
    for (size_t i = 0; i < cfg.nodes; i++) {
        w->nodes[i].wall_offset_ms = 0;
        if (w->nodes[i].table == NULL) {
            world_start(w, i);
        }
    }
    world_run(w, 2 * MINUTE); /* clocks that were ahead, values that wait for their interval */
    uint64_t took = world_run_until(w, 2 * MINUTE, world_converged, NULL);
    if (took == UINT64_MAX) {
        print_message("world %llu: %zu nodes did not come to the same\n", (unsigned long long)seed,
                      cfg.nodes);
    }
    assert_int_not_equal(took, UINT64_MAX);
    check_end(m, w);
    if (m->backup != NULL) {
        world_disk_free(m->backup);
    }
    world_free(w);
    free(m);
}

/* n0 writes "b", gets its disk back from a backup, and writes `key` under the same version. */
static void reuse_version(const char *key)
{
    struct world *w = world_three((struct world_config){ .persist = true });

    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", "kept"), 0);
    world_run(w, 2000);
    struct world_disk *backup = world_disk_copy(w, 0);
    assert_int_equal(world_put(w, 0, TABLE_JOB, "b", "earlier"), 0);
    world_run(w, 2000);
    world_crash(w, 0, true);
    world_disk_restore(w, 0, backup);
    world_start(w, 0);
    assert_int_equal(world_put(w, 0, TABLE_JOB, key, "later"), 0);
    /* After another restart n0 cannot tell which of its rows are newer than the backup. */
    world_group(w, 0, 1);
    world_run(w, 2000);
    world_crash(w, 0, false);
    world_start(w, 0);
    world_heal(w);
    assert_int_not_equal(world_run_until(w, 2 * MINUTE, world_converged, NULL), UINT64_MAX);
    for (size_t i = 0; i < 3; i++) {
        assert_true(world_has(w, i, TABLE_JOB, "", key, "later"));
    }
    world_free(w);
}

SCENARIO(the_later_of_two_writes_of_a_key_with_one_version_stands)
{
    reuse_version("b");
}

SCENARIO(the_later_of_two_keys_with_one_version_stands)
{
    reuse_version("c");
}

SCENARIO(large_rows_are_resent_rarely_to_a_member_that_gets_only_datagrams)
{
    static char large[12 * 1024];
    struct world *w = world_three((struct world_config){ .seed = test_seed("table_sim") });

    memset(large, 'x', sizeof large - 1);
    w->nodes[2].drops_tcp = true;
    assert_int_equal(world_put(w, 0, TABLE_JOB, "a", large), 0);
    assert_int_equal(world_put(w, 1, TABLE_JOB, "b", large), 0);
    world_run(w, MINUTE);
    const uint64_t before = world_counters(w, 0).sent_reliable;
    world_run(w, 5 * MINUTE);
    assert_in_range(world_counters(w, 0).sent_reliable - before, 1, 5 * MINUTE / 4000 + 1);
    w->nodes[2].drops_tcp = false;
    assert_int_not_equal(world_run_until(w, 15000, world_converged, NULL), UINT64_MAX);
    world_free(w);
}

TEST(worlds)
{
    const char *text = getenv("TABLE_SIM_WORLDS");
    uint64_t worlds = 100;
    uint64_t seed = test_seed("table_sim");

    if (text != NULL) {
        assert_int_equal(str_u64(str_of(text), &worlds), 0);
    }
    for (uint64_t i = 0; i < worlds; i++) {
        play(seed + i);
    }
}
