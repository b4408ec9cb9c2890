#include <errno.h>
#include <string.h>

#include "agent/routing/real.h"
#include "agent/routing/routing.h"
#include "common/insist.h"
#include "common/rng.h"
#include "tests/lib/cases.h"

static const struct route_fact aes_facts[] = {
    { .name = { "cpu-cpuid.AESNI", 15 }, .value = { "true", 4 } },
    { .name = { "zone", 4 }, .value = { "rack-7", 6 } },
    { .name = { "cpus", 4 }, .value = { "8", 1 } },
    { .name = { "spot", 4 }, .value = { "false", 5 } },
};

static bool holds(const char *require)
{
    return route_require_holds(str_of(require), aes_facts, ARRAY_LEN(aes_facts));
}

TEST(requirements_hold_as_written)
{
    assert_true(holds("cpu-cpuid.AESNI"));
    assert_false(holds("cpu-cpuid.SHA"));
    assert_false(holds("spot"));
    assert_true(holds("zone=rack-7"));
    assert_false(holds("zone=rack-8"));
    assert_true(holds("zone!=rack-8"));
    assert_true(holds("nowhere!=x"));
    assert_true(holds("cpus>=8"));
    assert_false(holds("cpus>=9"));
    assert_false(holds("zone>=1"));
}

TEST(malformed_requirements_are_named)
{
    static const char *const bad[] = { "", "=x", "zone=", "zone<3", "cpus>=many", "a b", "zone==" };
    struct err e;

    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        bool well_formed = route_require_check(str_of(bad[i]), &e) == 0;
        /* "zone==" is the value "=": allowed. */
        assert_int_equal(well_formed, i == ARRAY_LEN(bad) - 1);
        if (!well_formed) {
            assert_true(err_text(&e)[0] != '\0');
            assert_false(holds(bad[i]));
        }
    }
}

static struct route_candidate node(const char *name, bool local, uint64_t wait_us)
{
    return (struct route_candidate){
        .node = str_of(name),
        .local = local,
        .image_warm = true,
        .memory_bytes = 1000,
        .memory_free_bytes = 1000,
        .cpu_milli = 2000,
        .slots = 4,
        .slots_free = 4,
        .wait_us = wait_us,
    };
}

TEST(a_retry_avoids_the_node_with_the_newest_failure)
{
    static const enum route_policy policies[] = { ROUTE_LEARNED, ROUTE_LEAST_LOADED };

    for (size_t p = 0; p < ARRAY_LEN(policies); p++) {
        for (size_t newest = 0; newest < 2; newest++) {
            struct route_candidate c[] = { node("a", true, 1000), node("b", false, 1000) };
            const struct route_request req = { .memory_bytes = 10, .policy = policies[p] };
            struct route_verdict v[2];
            struct route_decision d;

            c[0].fails = c[1].fails = ROUTE_FAILS_SOME;
            c[newest].failed_last = true;
            route_decide(&req, c, 2, v, &d);
            assert_int_equal(d.chosen, 1 - newest);
        }
    }
}

TEST(least_wait_wins_and_local_within_slack)
{
    struct route_candidate c[] = { node("a", false, 1000), node("b", true, 1015),
                                   node("c", false, 990) };
    struct route_request req = { .memory_bytes = 10 };
    struct route_verdict v[3];
    struct route_decision d;

    route_decide(&req, c, 3, v, &d);
    assert_int_equal(d.chosen, 2);
    assert_int_equal(d.basis, ROUTE_BASIS_WAIT);
    c[1].wait_us = 1000; /* 990 * 1.02 = 1009 */
    route_decide(&req, c, 3, v, &d);
    assert_int_equal(d.chosen, 1);
    assert_int_equal(d.basis, ROUTE_BASIS_LOCAL);
}

TEST(cold_images_and_learned_time_count)
{
    struct route_candidate c[] = { node("a", false, 100), node("b", false, 200) };
    struct route_request req = { 0 };
    struct route_verdict v[2];
    struct route_decision d;

    c[0].image_warm = false;
    c[0].cold_us = 500;
    route_decide(&req, c, 2, v, &d);
    assert_int_equal(d.chosen, 1);
    c[1].run_us = 5000;
    c[0].run_us = 500;
    route_decide(&req, c, 2, v, &d);
    assert_int_equal(d.chosen, 0);
}

TEST(filters_say_why)
{
    struct route_candidate c[] = { node("a", true, 0), node("b", false, 0), node("c", false, 0),
                                   node("d", false, 0), node("e", false, 0) };
    struct str require[] = { STR("cpu-cpuid.AESNI") };
    struct route_request req = {
        .memory_bytes = 500, .cpu_milli = 1500, .require = require, .require_len = 1
    };
    struct route_verdict v[5];
    struct route_decision d;

    for (size_t i = 0; i < 5; i++) {
        c[i].facts = aes_facts;
        c[i].facts_len = ARRAY_LEN(aes_facts);
    }
    c[0].facts_len = 0;
    c[1].draining = true;
    c[2].memory_bytes = 499;
    c[3].cpu_milli = 1000;
    route_decide(&req, c, 5, v, &d);
    assert_int_equal(v[0].kind, ROUTE_REQUIREMENT);
    assert_int_equal(v[1].kind, ROUTE_DRAINING);
    assert_int_equal(v[2].kind, ROUTE_TOO_MUCH_MEMORY);
    assert_int_equal(v[3].kind, ROUTE_TOO_MANY_CPUS);
    assert_int_equal(v[4].kind, ROUTE_FIT);
    assert_int_equal(d.chosen, 4);
    assert_int_equal(d.basis, ROUTE_BASIS_REQUIRE);
    c[4].slots_free = 0;
    route_decide(&req, c, 5, v, &d);
    assert_int_equal(d.chosen, -1);
    assert_true(d.possible);
    c[4].draining = true;
    route_decide(&req, c, 5, v, &d);
    assert_false(d.possible);
}

/* Of an index each node runs what suits it best, and must have what that one needs. */
TEST(an_index_is_several_images)
{
    struct route_candidate c[] = { node("a", true, 0),  node("b", false, 0), node("c", false, 0),
                                   node("d", false, 0), node("e", false, 0), node("f", false, 0) };
    struct route_request req = { .memory_bytes = 10,
                                 .platforms = { { STR("amd64"), 2, 0 }, { STR("amd64"), 3, 0 } },
                                 .platforms_len = 2 };
    static const uint8_t levels[] = { 1, 2, 3, 4, 0, 0 };
    struct route_verdict v[6];
    struct route_decision d;
    uint8_t level;

    for (size_t i = 0; i < 6; i++) {
        c[i].arch = i == 5 ? STR("arm64") : STR("amd64");
        c[i].isa = levels[i];
    }
    route_decide(&req, c, 6, v, &d);
    assert_int_equal(v[0].kind, ROUTE_ISA); /* the lowest is for v2 */
    assert_true(route_needs(&req, &c[0], &level));
    assert_int_equal(level, 2);
    for (size_t i = 1; i < 4; i++) {
        assert_int_equal(v[i].kind, ROUTE_FIT);
    }
    assert_int_equal(v[4].kind, ROUTE_FIT); /* it did not say what it has: never filtered */
    assert_int_equal(v[5].kind, ROUTE_OTHER_ARCH);
    assert_false(route_needs(&req, &c[5], &level));
    c[5].arch = STR("");
    route_decide(&req, c, 6, v, &d);
    assert_int_equal(v[5].kind, ROUTE_FIT);
    /* The program of the one that v2 machines run needs more than it is labelled with. */
    req.platforms[0].isa = 3;
    c[5].arch = STR("arm64");
    req.platforms[req.platforms_len++] = (struct route_platform){ STR("arm64"), 1, 0 };
    route_decide(&req, c, 6, v, &d);
    assert_int_equal(v[1].kind, ROUTE_ISA);
    assert_int_equal(v[2].kind, ROUTE_FIT);
    assert_int_equal(v[5].kind, ROUTE_FIT);
    /* And that of the one that v3 machines run, v4: they do not fall back to another. */
    req.platforms[0].isa = 0;
    req.platforms[1].isa = 4;
    route_decide(&req, c, 6, v, &d);
    assert_int_equal(v[1].kind, ROUTE_FIT);
    assert_int_equal(v[2].kind, ROUTE_ISA);
    assert_int_equal(v[3].kind, ROUTE_FIT);
}

/* The order in which candidates are given decides nothing. */
TEST(decision_ignores_order)
{
    uint64_t seed = 0x5eed;
    struct rng r;

    rng_init(&r, seed);
    print_message("seed %llu\n", (unsigned long long)seed);
    for (int round = 0; round < 2000; round++) {
        struct route_candidate c[6];
        struct route_candidate p[6];
        struct route_verdict v[6];
        struct route_decision d1;
        struct route_decision d2;
        static const char *const names[] = { "a", "b", "c", "d", "e", "f" };
        struct route_request req = { .memory_bytes = rng_below(&r, 1200) };
        for (size_t i = 0; i < 6; i++) {
            c[i] = node(names[i], i == 2, rng_below(&r, 4) * 50);
            c[i].slots_free = (unsigned)rng_below(&r, 3);
            p[i] = c[i];
        }
        for (size_t i = 5; i > 0; i--) {
            size_t j = rng_below(&r, i + 1);
            struct route_candidate t = p[i];
            p[i] = p[j];
            p[j] = t;
        }
        route_decide(&req, c, 6, v, &d1);
        route_decide(&req, p, 6, v, &d2);
        assert_int_equal(d1.possible, d2.possible);
        assert_int_equal(d1.chosen < 0, d2.chosen < 0);
        if (d1.chosen >= 0) {
            assert_true(str_eq(c[d1.chosen].node, p[d2.chosen].node));
        }
    }
}

TEST(json_names_the_choice)
{
    struct route_candidate c[] = { node("a", true, 0) };
    struct route_request req = { 0 };
    struct route_verdict v[1];
    struct route_decision d;
    AUTO_BUF struct buf out = BUF_INIT(4096);
    struct json_w w;

    route_decide(&req, c, 1, v, &d);
    json_w_init(&w, &out, false);
    route_to_json(&w, &req, c, 1, v, &d);
    assert_non_null(strstr(buf_cstr(&out), "\"basis\":\"local\""));
    assert_non_null(strstr(buf_cstr(&out), "\"verdict\":\"fit\""));
}

TEST(one_of_a_list_holds)
{
    static const char *const bad[] = { "zone in",        "zone in ()", "zone in (a,)",
                                       "zone in (a,,b)", "zone in ",   "zone within a" };
    struct err e;

    assert_true(holds("zone in (rack-6, rack-7)"));
    assert_true(holds("zone in rack-7"));
    assert_true(holds("zone in(rack-7,rack-9)"));
    assert_false(holds("zone in (rack-6, rack-77)"));
    assert_false(holds("nowhere in (a)"));
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(route_require_check(str_of(bad[i]), &e), -EINVAL);
    }
}

/* A user's wish stands above what was learned, however slow the node is. */
TEST(a_preference_wins_over_the_learned_time)
{
    static const struct route_fact old[] = { { { "gen", 3 }, { "old", 3 } } };
    struct str prefer = STR("gen=old");
    struct route_candidate c[] = { node("fast", false, 0), node("slow", false, 0) };
    struct route_request req = { .prefer = &prefer, .prefer_len = 1 };
    struct route_verdict v[2];
    struct route_decision d;

    c[0].run_us = 1000;
    c[1].run_us = 50000;
    c[1].facts = old;
    c[1].facts_len = 1;
    route_decide(&req, c, 2, v, &d);
    assert_int_equal(d.chosen, 1);
    assert_int_equal(d.basis, ROUTE_BASIS_PREFER);
    /* It is a wish: without room there the other one takes it. */
    c[1].slots_free = 0;
    route_decide(&req, c, 2, v, &d);
    assert_int_equal(d.chosen, 0);
    /* A pin is none. */
    struct route_request pinned = { .require = &prefer, .require_len = 1 };
    route_decide(&pinned, c, 2, v, &d);
    assert_int_equal(d.chosen, -1);
    assert_true(d.possible);
}

TEST(the_learned_time_decides)
{
    struct route_candidate c[] = { node("a", true, 0), node("b", false, 1000),
                                   node("c", false, 30000) };
    struct route_request req = { .memory_bytes = 1 };
    struct route_verdict v[3];
    struct route_decision d;

    c[0].run_us = c[0].learned.mean_us = 90000;
    c[1].run_us = c[1].learned.mean_us = 40000;
    c[2].run_us = c[2].learned.mean_us = 20000;
    route_decide(&req, c, 3, v, &d);
    assert_int_equal(d.chosen, 1);
    assert_int_equal(d.basis, ROUTE_BASIS_LEARNED);
    assert_int_equal(v[1].score_us, 41000);
    assert_int_equal(v[2].score_us, 50000);
    /* A draw that differs from what is expected is an exploration. */
    c[2].run_us = 10000;
    route_decide(&req, c, 3, v, &d);
    assert_int_equal(d.chosen, 2);
    assert_int_equal(d.basis, ROUTE_BASIS_EXPLORE);
}

TEST(the_delay_to_other_runs_counts)
{
    struct route_candidate c[] = { node("fast", false, 0), node("slow", false, 0) };
    const struct route_request req = { .cores_milli = 1000 };
    struct route_verdict v[2];
    struct route_decision d;

    c[0].run_us = c[0].learned.mean_us = 1000;
    c[1].run_us = c[1].learned.mean_us = 2000;
    c[0].cpu_held_milli = 2000;
    route_decide(&req, c, 2, v, &d);
    assert_int_equal(v[0].expected.run_us, 1500);
    assert_int_equal(v[0].expected.harm_us, 2 * 500);
    assert_int_equal(d.chosen, 1);
}

TEST(a_run_leaves_only_for_a_gain_beyond_the_error)
{
    struct route_candidate c[] = { node("a", true, 0), node("b", false, 0) };
    const struct route_request req = { .memory_bytes = 1 };
    struct route_verdict v[2];
    struct route_decision d;

    for (size_t i = 0; i < 2; i++) {
        c[i].class_id = c[i].node;
        c[i].run_us = i == 0 ? 110000 : 100000;
        c[i].learned = (struct route_learned){ .mean_us = c[i].run_us, .class_runs = 10 };
    }
    c[0].learned.ratio_spread = 0.06;
    route_decide(&req, c, 2, v, &d);
    assert_int_equal(d.chosen, 0);
    c[0].learned.ratio_spread = 0.03;
    route_decide(&req, c, 2, v, &d);
    assert_int_equal(d.chosen, 1);
    c[0].learned.output_bytes = c[1].learned.output_bytes = 2 << 20;
    route_decide(&req, c, 2, v, &d);
    assert_int_equal(d.chosen, 0);
}

TEST(neither_a_few_milliseconds_nor_noise_in_a_nodes_health_is_a_gain)
{
    static const struct {
        uint64_t here_us, there_us;
        double health;
        ptrdiff_t chosen;
    } cases[] = { { 14000, 8000, 0, 0 },
                  { 24000, 8000, 0, 1 },
                  { 1080000, 1000000, 0.077, 0 },
                  { 1300000, 1000000, 0.26, 1 } };
    struct route_candidate c[] = { node("a", true, 0), node("b", false, 0) };
    struct route_verdict v[2];
    struct route_decision d;

    c[1].forward_us = route_forward_us(0);
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        c[0].run_us = c[0].learned.mean_us = cases[i].here_us;
        c[1].run_us = c[1].learned.mean_us = cases[i].there_us;
        c[0].learned.health = cases[i].health;
        route_decide(&(struct route_request){ .memory_bytes = 1 }, c, 2, v, &d);
        assert_int_equal(d.chosen, cases[i].chosen);
    }
}

TEST(a_run_that_mostly_waits_leaves_only_a_much_slower_node)
{
    static const struct {
        uint32_t cores_milli;
        double health;
        ptrdiff_t chosen;
    } cases[] = { { 1000, 0.26, 1 }, { 20, 0.26, 0 }, { 20, 0.7, 1 } };
    struct route_candidate c[] = { node("a", true, 0), node("b", false, 0) };
    struct route_verdict v[2];
    struct route_decision d;

    c[1].forward_us = route_forward_us(0);
    c[1].run_us = c[1].learned.mean_us = 1000000;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        c[0].run_us = c[0].learned.mean_us = (uint64_t)(1e6 * route_exp(cases[i].health));
        c[0].learned.health = cases[i].health;
        route_decide(&(struct route_request){ .cores_milli = cases[i].cores_milli }, c, 2, v, &d);
        assert_int_equal(d.chosen, cases[i].chosen);
    }
}

TEST(an_entry_node_fetches_a_small_image_rather_than_forward_every_run)
{
    static const struct {
        double runs;
        uint64_t cold_us;
        ptrdiff_t chosen;
    } cases[] = { { 0, 170000, 1 }, { 2, 170000, 0 }, { 40, 330000, 0 }, { 200, 1100000, 1 } };
    struct route_candidate c[] = { node("a", true, 0), node("b", false, 0) };
    struct route_verdict v[2];
    struct route_decision d;

    c[0].image_warm = false;
    c[1].forward_us = route_forward_us(0);
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        c[0].cold_us = cases[i].cold_us;
        c[0].run_us = c[1].run_us = 10000;
        c[0].learned = (struct route_learned){ .mean_us = 10000, .runs = cases[i].runs };
        c[1].learned = c[0].learned;
        route_decide(&(struct route_request){ .image_bytes = 8 << 20 }, c, 2, v, &d);
        assert_int_equal(d.chosen, cases[i].chosen);
        /* An image of unknown size may be large. */
        route_decide(&(struct route_request){ .image_bytes = 0 }, c, 2, v, &d);
        assert_int_equal(d.chosen, 1);
    }
}

TEST(a_draw_forwards_a_short_run_only_to_a_class_with_few_runs)
{
    static const struct {
        uint64_t mean_us;
        uint32_t cores_milli;
        double class_runs, noise;
        ptrdiff_t chosen;
    } cases[] = { { 40000, 1000, 1, 0.1, 1 },
                  { 40000, 1000, 10, 0.8, 0 },
                  { 1000000, 20, 10, 0.1, 0 },
                  { 150000, 20, 3, 0.8, 1 },
                  { 1000000, 1000, 10, 0.1, 1 } };
    struct route_candidate c[] = { node("a", true, 0), node("b", false, 0) };
    struct route_verdict v[2];
    struct route_decision d;

    c[0].class_id = STR("old");
    c[1].class_id = STR("new");
    c[0].learned.ratio_spread = 0.3;
    c[1].forward_us = route_forward_us(0);
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        c[0].learned.mean_us = c[1].learned.mean_us = c[1].run_us = cases[i].mean_us;
        c[0].run_us = cases[i].mean_us * 3 / 2;
        c[1].learned.class_runs = cases[i].class_runs;
        c[1].learned.noise = cases[i].noise;
        route_decide(&(struct route_request){ .cores_milli = cases[i].cores_milli }, c, 2, v, &d);
        assert_int_equal(d.chosen, cases[i].chosen);
    }
}

TEST(a_much_better_busy_node_is_waited_for)
{
    struct route_candidate c[] = { node("busy", false, 10000), node("slow", true, 0) };
    struct route_request req = { .memory_bytes = 1 };
    struct route_verdict v[2];
    struct route_decision d;

    c[0].run_us = 10000;
    c[0].slots_free = 0;
    c[1].run_us = 100000;
    route_decide(&req, c, 2, v, &d);
    assert_int_equal(d.chosen, -1);
    assert_int_equal(d.hold, 0);
    assert_int_equal(d.basis, ROUTE_BASIS_HOLD);
    /* Not for longer than it gains, */
    req.waited_us = 300000;
    route_decide(&req, c, 2, v, &d);
    assert_int_equal(d.chosen, 1);
    /* nor for a small gain. */
    req.waited_us = 0;
    c[1].run_us = 15000;
    route_decide(&req, c, 2, v, &d);
    assert_int_equal(d.chosen, 1);
}

TEST(hard_filters_say_why)
{
    struct route_candidate c[] = { node("arm", false, 0), node("old", false, 0),
                                   node("no", false, 0), node("yes", false, 500) };
    struct route_request req = { .arch = STR("amd64"), .isa = 3 };
    struct route_verdict v[4];
    struct route_decision d;

    c[0].arch = STR("arm64");
    c[1].arch = c[2].arch = c[3].arch = STR("amd64");
    c[1].isa = 2;
    c[2].isa = c[3].isa = 3;
    c[2].refused = true;
    route_decide(&req, c, 4, v, &d);
    assert_int_equal(v[0].kind, ROUTE_OTHER_ARCH);
    assert_int_equal(v[1].kind, ROUTE_ISA);
    assert_int_equal(v[2].kind, ROUTE_REFUSED);
    assert_int_equal(d.chosen, 3);
    route_decide(&req, c, 3, v, &d);
    assert_int_equal(d.chosen, -1);
    assert_true(d.possible); /* the one that refused has room again some day */
    route_decide(&req, c, 2, v, &d);
    assert_false(d.possible);
}

/* A polluter is confined where it runs, so placement need not keep it apart from other runs. */
TEST(polluters_do_not_change_a_score)
{
    struct route_candidate c[] = { node("a", false, 0), node("b", false, 0) };
    const struct route_request req = { .pollutes = true };
    struct route_verdict v[2];
    struct route_decision d;

    c[0].run_us = c[1].run_us = 10000;
    c[0].polluters = 3;
    route_decide(&req, c, 2, v, &d);
    assert_int_equal(v[0].score_us, v[1].score_us);
}

TEST(policies_do_what_they_are_called)
{
    struct route_candidate c[] = { node("a", true, 0), node("b", false, 0), node("c", false, 0) };
    struct rng rng;
    struct route_request req = { .policy = ROUTE_LEAST_LOADED, .rng = &rng };
    struct route_verdict v[3];
    struct route_decision d;
    unsigned taken[3] = { 0 };

    rng_init(&rng, 1);
    c[0].slots_free = 2;
    c[1].slots_free = 3;
    c[2].slots_free = 1;
    c[0].run_us = 1; /* what is learned does not count here */
    route_decide(&req, c, 3, v, &d);
    assert_int_equal(d.chosen, 1);
    assert_int_equal(d.basis, ROUTE_BASIS_LEAST_LOADED);
    req.policy = ROUTE_RANDOM;
    for (int i = 0; i < 300; i++) {
        route_decide(&req, c, 3, v, &d);
        taken[d.chosen]++;
    }
    assert_true(taken[0] > 60 && taken[1] > 60 && taken[2] > 60);
    req.policy = ROUTE_POWER_OF_TWO;
    memset(taken, 0, sizeof taken);
    for (int i = 0; i < 300; i++) {
        route_decide(&req, c, 3, v, &d);
        taken[d.chosen]++;
    }
    /* The least loaded of three wins two pairs of three, the most loaded none. */
    assert_true(taken[1] > 150 && taken[0] > 60 && taken[2] == 0);
}

TEST(a_decision_shows_the_chosen_node_and_its_best_rivals)
{
    static const char *const names[] = { "a", "b", "c", "d", "e", "f", "g", "h", "i" };
    struct route_candidate c[ARRAY_LEN(names)];
    struct route_request req = { 0 };
    struct route_verdict v[ARRAY_LEN(names)];
    struct route_decision d;
    struct route_shown shown;

    for (size_t i = 0; i < ARRAY_LEN(c); i++) {
        c[i] = node(names[i], i == 0, 100000 * (ARRAY_LEN(c) - i));
        c[i].class_id = i == 2 ? STR("other") : STR("usual");
    }
    c[7].draining = true;
    route_decide(&req, c, ARRAY_LEN(c), v, &d);
    assert_int_equal(d.chosen, 8);
    route_pick_shown(c, ARRAY_LEN(c), v, &d, &shown);
    /* the local node, the only one of its class, the two fastest that can, and the chosen node */
    const size_t expected[] = { 0, 2, 5, 6, 8 };
    assert_int_equal(shown.len, ARRAY_LEN(expected));
    assert_memory_equal(shown.v, expected, sizeof expected);
    route_decide(&req, c, 3, v, &d);
    route_pick_shown(c, 3, v, &d, &shown);
    assert_int_equal(shown.len, 3);
}

/* Eight busy runs come to node a, and b, c and d are idle and alike. */
TEST(a_crowded_node_loses_to_an_idle_one)
{
    struct route_candidate c[] = { node("a", true, 0), node("b", false, 0), node("c", false, 0),
                                   node("d", false, 0) };
    struct route_request req = { .cores_milli = 1000 };
    struct route_verdict v[4];
    struct route_decision d;

    for (size_t i = 0; i < 4; i++) {
        c[i].run_us = 1000000;
    }
    for (int i = 0; i < 8; i++) {
        route_decide(&req, c, 4, v, &d);
        c[d.chosen].cpu_held_milli += 1000;
    }
    for (size_t i = 0; i < 4; i++) {
        assert_int_equal(c[i].cpu_held_milli, 2000);
    }
    /* A run that mostly waits stays on a full node, and leaves only one that is overloaded. */
    c[1].cpu_held_milli = 0;
    req.cores_milli = 10;
    route_decide(&req, c, 4, v, &d);
    assert_int_equal(d.chosen, 0);
    c[0].cpu_held_milli = 4000;
    route_decide(&req, c, 4, v, &d);
    assert_int_equal(d.chosen, 1);
}

TEST(processors_are_room)
{
    struct route_candidate c = node("a", true, 0);
    struct route_request req = { .cores_milli = 9000 };
    struct route_verdict v;
    struct route_decision d;

    c.cpu_room_milli = 8000;
    route_decide(&req, &c, 1, &v, &d);
    assert_int_equal(v.kind, ROUTE_FIT); /* an idle node takes any run */
    c.cpu_held_milli = 7500;
    req.cores_milli = 0;
    route_decide(&req, &c, 1, &v, &d);
    assert_int_equal(v.kind, ROUTE_BUSY);
    req.cores_milli = 500;
    route_decide(&req, &c, 1, &v, &d);
    assert_int_equal(v.kind, ROUTE_FIT);
}
