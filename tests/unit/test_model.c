/* The model with untidy jobs: sizes, edits, timeouts, and ends that the owner hears of first. */
#include <math.h>

#include "agent/routing/failures.h"
#include "agent/routing/learn_json.h"
#include "tests/lib/cases.h"
#include "tests/lib/learners.h"

enum { MB = 1000000, SECOND = 1000000 };

/* Two classes without any difference in their features; node a learns what b publishes. */
struct pair {
    struct route_learn *a, *b;
    struct route_candidate c[2];
};

static struct pair pair_new(void)
{
    return (struct pair){ learners_new("a", "x", 0),
                          learners_new("b", "y", 0),
                          { learners_at("a", "x", 0), learners_at("b", "y", 0) } };
}

static void pair_free(struct pair *p)
{
    route_learn_free(p->a);
    route_learn_free(p->b);
}

static void ran(struct pair *p, char node, uint32_t variant, uint64_t size_bytes, uint64_t us)
{
    struct route_observation o = learners_took(us);

    o.size_bytes = size_bytes;
    const struct route_row *row = learners_observe(node == 'a' ? p->a : p->b, "j", variant, &o);
    learners_pass_on(node == 'a' ? p->b : p->a, row);
}

/* The time on b over that on a. */
static double ratio(struct pair *p, uint32_t variant, uint64_t size_bytes)
{
    learners_predict(p->a, "j", variant, size_bytes, p->c, 2);
    return (double)p->c[1].run_us / (double)p->c[0].run_us;
}

TEST(a_large_payload_is_not_a_slow_class)
{
    struct pair p = pair_new();

    for (uint64_t i = 1; i <= 20; i++) {
        ran(&p, 'a', 1, i * MB, i * SECOND);
        ran(&p, 'b', 1, 30 * i * MB, 30 * i * SECOND);
    }
    assert_true(fabs(ratio(&p, 1, 100 * MB) - 1) < 0.1);
    assert_in_range(p.c[0].run_us, 90 * SECOND, 110 * SECOND);
    pair_free(&p);
}

TEST(a_long_first_run_is_not_the_doing_of_a_feature)
{
    struct route_learn *l = learners_new("a", "x", ROUTE_HAS_AES);
    struct route_candidate c[] = { learners_at("a", "x", ROUTE_HAS_AES), learners_at("b", "y", 0) };
    const struct route_observation o = learners_took(1800ULL * SECOND);

    learners_observe(l, "j", 1, &o);
    learners_predict(l, "j", 1, 0, c, 2);
    assert_true(c[1].run_us > c[0].run_us);
    route_learn_free(l);
}

TEST(ratios_between_classes_outlive_edits)
{
    struct pair p = pair_new();

    for (uint32_t variant = 1; variant <= 10; variant++) {
        ran(&p, variant % 2 != 0 ? 'a' : 'b', variant, 0, variant % 2 != 0 ? 5 * SECOND : SECOND);
    }
    assert_true(ratio(&p, 11, 0) < 0.5);
    /* A hundred times as slow, and only ever on b: that is not b's doing. */
    for (int i = 0; i < 5; i++) {
        ran(&p, 'b', 11, 0, 100 * SECOND);
    }
    assert_true(ratio(&p, 11, 0) < 0.5);
    assert_in_range(p.c[1].run_us, 90 * SECOND, 110 * SECOND);
    pair_free(&p);
}

TEST(a_node_keeps_the_rows_of_its_newest_variants)
{
    struct route_learn *l = learners_new("a", "x", 0);
    const struct route_observation o = learners_took(SECOND);
    char key[ROUTE_KEY_MAX];

    for (uint32_t variant = 1; variant <= ROUTE_VARIANTS_MAX; variant++) {
        learners_observe(l, "j", variant, &o);
        assert_int_equal(route_learn_surplus(l, STR("j"), key), 0);
    }
    learners_observe(l, "j", 100, &o);
    assert_int_not_equal(route_learn_surplus(l, STR("j"), key), 0);
    assert_string_equal(key, "1/x/a/j");
    route_learn_free(l);
}

TEST(a_timeout_is_a_time_of_at_least_so_much)
{
    struct pair p = pair_new();
    struct route_observation cut_off = learners_took(SECOND);

    cut_off.outcome = ROUTE_OUTCOME_TIMEOUT;
    for (int i = 0; i < 10; i++) {
        ran(&p, 'a', 1, 0, SECOND / 20);
        ran(&p, 'a', 1, 0, SECOND * 6 / 10);
        ran(&p, 'b', 1, 0, SECOND / 5);
        learners_pass_on(p.a, learners_observe(p.b, "j", 1, &cut_off));
    }
    assert_true(ratio(&p, 1, 0) > 1.5);
    pair_free(&p);
}

/* Short and long runs take turns, and nothing tells them apart. Node b is four times as slow, so
 * that the long ones exceed their timeout there. Returns how many of 30 did. */
static unsigned timeouts_of(uint64_t seed)
{
    struct pair p = pair_new();
    struct route_verdict v[2];
    struct route_decision d;
    struct rng rng;
    unsigned timeouts = 0;
    int64_t now_us = 0;

    rng_init(&rng, seed);
    p.c[1].local = true;
    for (int i = 0; i < 60; i++) {
        route_learn_predict(p.b, &(struct route_query){ STR("j"), 1, 0, 0, &rng }, p.c, 2);
        route_failures_mark(p.b, &(struct route_failures_query){ STR("j"), 1, false, now_us }, p.c,
                            2);
        route_decide(&(struct route_request){ .rng = &rng }, p.c, 2, v, &d);
        const uint64_t us = (i % 2 != 0 ? 600000U : 50000U) * (d.chosen == 1 ? 4 : 1);
        struct route_observation o = learners_took(us < SECOND ? us : SECOND);
        o.outcome = us < SECOND ? ROUTE_OUTCOME_OK : ROUTE_OUTCOME_TIMEOUT;
        o.ended_us = now_us += (int64_t)o.elapsed_us;
        timeouts += o.outcome == ROUTE_OUTCOME_TIMEOUT;
        learners_pass_on(p.b, learners_observe(d.chosen == 1 ? p.b : p.a, "j", 1, &o));
    }
    pair_free(&p);
    return timeouts;
}

TEST(long_runs_leave_the_node_on_which_they_time_out)
{
    unsigned all = 0;

    for (uint64_t seed = 0; seed < 200; seed++) {
        const unsigned timeouts = timeouts_of(seed);
        assert_in_range(timeouts, 0, 13);
        all += timeouts;
    }
    assert_in_range(all, 1, 200 * 5);
}

TEST(one_run_that_hangs_does_not_write_its_class_off)
{
    struct pair p = pair_new();
    struct route_observation hung = learners_took(3600ULL * SECOND);

    hung.outcome = ROUTE_OUTCOME_TIMEOUT;
    for (int i = 0; i < 10; i++) {
        ran(&p, 'a', 1, 0, SECOND);
    }
    learners_pass_on(p.a, learners_observe(p.b, "j", 1, &hung));
    assert_true(ratio(&p, 1, 0) < 3);
    pair_free(&p);
}

static uint64_t runs_known(struct route_learn *l)
{
    struct route_newest newest;

    assert_true(route_learn_newest(l, STR("j"), &newest));
    return newest.runs;
}

/* Whichever comes first, the peer's report or its row. */
TEST(an_end_on_a_peer_counts_at_once_and_only_once)
{
    struct pair p = pair_new();
    struct route_observation o = learners_took(SECOND);

    o.revision = 1;
    o.ended_us = 1;
    const struct route_row first = *learners_observe(p.b, "j", 1, &o);
    learners_pass_on(p.a, &first);
    route_learn_heard(p.a, STR("j"), 1, &p.c[1], &o);
    assert_int_equal(runs_known(p.a), 1);
    for (o.ended_us = 2; o.ended_us <= 5; o.ended_us++) {
        learners_observe(p.b, "j", 1, &o);
        route_learn_heard(p.a, STR("j"), 1, &p.c[1], &o);
        learners_pass_on(p.a, &first); /* a late copy takes nothing away */
        assert_int_equal(runs_known(p.a), o.ended_us);
    }
    learners_observe(p.b, "j", 1, &o); /* of another owner */
    learners_pass_on(p.a, route_learn_own(p.b, STR("j"), 1));
    assert_int_equal(runs_known(p.a), 6);
    pair_free(&p);
}

/* Of a burst only one run goes to a class that is expected to be slower. */
TEST(a_job_has_one_trial_at_a_time)
{
    struct pair p = pair_new();
    struct route_verdict v[2];
    struct route_decision d;
    struct rng rng;
    const struct route_query q = { .job = STR("j"), .variant = 1, .rng = &rng };
    unsigned trials = 0;

    rng_init(&rng, 1);
    p.c[1].features.ghz = 1;
    for (int i = 0; i < 60; i++) {
        ran(&p, 'a', 1, 0, SECOND);
    }
    for (int i = 0; i < 20; i++) {
        route_learn_predict(p.a, &q, p.c, 2);
        route_decide(&(struct route_request){ .rng = &rng }, p.c, 2, v, &d);
        if (v[d.chosen].trial) {
            assert_int_equal(d.basis, ROUTE_BASIS_EXPLORE);
            route_learn_trying(p.a, q.job, p.c[d.chosen].node);
            trials++;
        }
    }
    assert_int_equal(trials, 1);
    pair_free(&p);
}
