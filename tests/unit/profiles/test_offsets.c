/* What is learned below the class: of kinds of machines, and of single nodes. */
#include <stdio.h>

#include "agent/cluster/facts.h"
#include "agent/routing/fold.h"
#include "common/insist.h"
#include "tests/lib/cases.h"
#include "tests/lib/learners.h"

static struct route_candidate describe(const char *node, uint32_t kind)
{
    struct route_candidate c = learners_at(node, "class", 0);

    c.kind = kind;
    return c;
}

static uint64_t predict_ms(struct route_learn *l, uint32_t variant, struct route_candidate c)
{
    learners_predict(l, "j", variant, 0, &c, 1);
    return c.learned.mean_us / 1000;
}

/* The runs end on the peer, and the next run is then placed with that peer as a candidate. */
static void end_runs(struct route_learn *l, uint32_t variant, struct route_candidate at,
                     uint64_t ms, unsigned runs)
{
    struct route_observation o = learners_took(ms * 1000);

    o.created_us = variant;
    for (o.ended_us = 1; o.ended_us <= runs; o.ended_us++) {
        route_learn_heard(l, STR("j"), variant, &at, &o);
    }
    (void)predict_ms(l, variant, at);
}

TEST(a_new_node_starts_from_its_kind_and_a_new_kind_from_its_class)
{
    struct route_learn *l = learners_new("self", "class", 0);

    end_runs(l, 1, describe("a", 1), 900, 6);
    assert_int_equal(predict_ms(l, 1, describe("new", 2)), predict_ms(l, 1, describe("a", 1)));
    end_runs(l, 1, describe("b", 2), 300, 6);
    assert_in_range(predict_ms(l, 1, describe("new", 1)), 850, 950);
    assert_in_range(predict_ms(l, 1, describe("new", 2)), 280, 320);
    route_learn_free(l);
}

TEST(each_of_forty_kinds_has_its_own_time)
{
    struct route_learn *l = learners_new("self", "class", 0);
    char name[16];

    for (uint32_t kind = 1; kind <= 40; kind++) {
        (void)snprintf(name, sizeof name, "n%u", kind);
        end_runs(l, 1, describe(name, kind), 100 * kind, 6);
    }
    for (uint32_t kind = 1; kind <= 40; kind++) {
        assert_in_range(predict_ms(l, 1, describe("", kind)), 80 * kind, 125 * kind);
    }
    route_learn_free(l);
}

TEST(a_kind_keeps_its_time_when_its_nodes_are_folded)
{
    struct route_learn *l = learners_new("self", "class", 0);
    AUTO_BUF struct buf folds = BUF_INIT(64 * 1024);
    const uint32_t present = route_fold_hash_node(STR("self"));

    end_runs(l, 1, describe("a", 1), 900, 10);
    end_runs(l, 1, describe("b", 2), 300, 10);
    route_learn_make_folds(l, &(struct route_fold_args){ &present, 1, 0 }, &folds);
    const struct str all = buf_str(&folds);
    const size_t key_len = (uint8_t)all.p[0];
    assert_int_equal(route_learn_put_fold(l, str_slice(all, 1, key_len),
                                          str_slice(all, 3 + key_len, all.n), NULL),
                     0);
    assert_int_equal(route_learn_rows(l), 1);
    assert_in_range(predict_ms(l, 1, describe("", 1)), 750, 1000);
    assert_in_range(predict_ms(l, 1, describe("", 2)), 270, 360);
    route_learn_free(l);
}

TEST(an_edit_keeps_how_nodes_compare_and_blames_none_for_its_own_time)
{
    struct route_learn *l = learners_new("self", "class", 0);

    end_runs(l, 1, describe("a", 1), 900, 6);
    end_runs(l, 1, describe("b", 1), 300, 6);
    end_runs(l, 2, describe("b", 1), 9000, 3);
    assert_in_range(predict_ms(l, 2, describe("b", 1)), 8000, 10000);
    assert_in_range(predict_ms(l, 2, describe("a", 1)), 22000, 30000);
    end_runs(l, 3, describe("c", 1), 100, 3);
    assert_int_equal(predict_ms(l, 3, describe("c", 1)), predict_ms(l, 3, describe("new", 1)));
    route_learn_free(l);
}

TEST(a_node_that_was_always_slow_for_a_job_keeps_its_health)
{
    struct route_learn *l = learners_new("self", "class", 0);
    const struct route_observation o = learners_took(200000);

    end_runs(l, 1, describe("a", 1), 100, 100);
    for (int i = 0; i < 40; i++) {
        learners_observe(l, "j", 1, &o);
    }
    assert_true(route_learn_health(l, STR("self")) == 0);
    assert_in_range(predict_ms(l, 1, describe("self", 1)), 190, 210);
    assert_in_range(predict_ms(l, 1, describe("a", 1)), 95, 105);
    route_learn_free(l);
}

static uint32_t read_kind(const char *cpus, const char *pool, const char *device)
{
    const struct route_fact facts[] = { { STR(FACT_CPUS), str_of(cpus) },
                                        { STR(FACT_POOL), str_of(pool) },
                                        { STR("device.example.com/gpu"), STR("1") },
                                        { str_of(device), STR("1") } };
    struct facts_class class;

    facts_read_machine_class(facts, ARRAY_LEN(facts), &class);
    return class.kind;
}

TEST(size_pool_and_kinds_of_devices_make_a_kind_but_serial_numbers_do_not)
{
    const uint32_t kind = read_kind("8", "a", "device.example.com/gpu/GPU-1");

    assert_int_equal(kind, read_kind("8", "a", "device.example.com/gpu/GPU-2"));
    assert_int_not_equal(kind, read_kind("16", "a", "device.example.com/gpu/GPU-1"));
    assert_int_not_equal(kind, read_kind("8", "b", "device.example.com/gpu/GPU-1"));
    assert_int_not_equal(kind, read_kind("8", "a", "device.example.com/fpga"));
}
