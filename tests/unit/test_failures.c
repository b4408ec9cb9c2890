/* Which nodes a job's failures count against, and for how long. */
#include <string.h>

#include "agent/routing/failures.h"
#include "tests/lib/cases.h"
#include "tests/lib/learners.h"
#include "tests/lib/seed.h"

enum { NODES = 4 };
#define SECOND INT64_C(1000000)

/* Node 0 is of one class, the three others of another. Every row is everywhere at once. */
struct cluster {
    struct route_learn *l[NODES];
    struct route_candidate c[NODES];
    int64_t now_us;
    const char *job;
    uint32_t variant;
};

static struct cluster cluster_new(void)
{
    static const char *const names[NODES] = { "a", "b", "c", "d" };
    struct cluster k = { .now_us = 1000 * SECOND, .job = "j", .variant = 1 };

    for (size_t i = 0; i < NODES; i++) {
        k.l[i] = learners_new(names[i], i == 0 ? "new" : "old", 0);
        k.c[i] = learners_at(names[i], i == 0 ? "new" : "old", 0);
    }
    return k;
}

static void cluster_free(struct cluster *k)
{
    for (size_t i = 0; i < NODES; i++) {
        route_learn_free(k->l[i]);
    }
}

static void ends(struct cluster *k, size_t node, enum route_outcome outcome, unsigned times)
{
    struct route_observation o = learners_took(1000);

    o.outcome = outcome;
    while (times-- > 0) {
        o.ended_us = ++k->now_us;
        const struct route_row *row = learners_observe(k->l[node], k->job, k->variant, &o);
        for (size_t i = 0; i < NODES; i++) {
            if (i != node) {
                learners_pass_on(k->l[i], row);
            }
        }
    }
}

/* A character for each node: '.' nothing, 's' others go first, 'A' others are waited for. */
static const char *marks(struct cluster *k)
{
    static char text[NODES + 1];
    const struct route_failures_query q = { str_of(k->job), k->variant, false, k->now_us };

    route_failures_mark(k->l[0], &q, k->c, NODES);
    for (size_t i = 0; i < NODES; i++) {
        text[i] = ".sA"[k->c[i].fails];
    }
    return text;
}

/* Any of the nodes that placement would take first. */
static size_t place(struct cluster *k, struct rng *rng)
{
    const char *text = marks(k);
    const char best = strchr(text, '.') != NULL ? '.' : strchr(text, 's') != NULL ? 's' : 'A';

    for (;;) {
        const size_t node = rng_below(rng, NODES);
        if (text[node] == best) {
            return node;
        }
    }
}

TEST(one_illegal_instruction_bars_the_class_until_the_next_image)
{
    struct cluster k = cluster_new();

    ends(&k, 1, ROUTE_OUTCOME_ILLEGAL, 1);
    assert_string_equal(marks(&k), ".AAA");
    k.now_us += 86400 * SECOND;
    ends(&k, 0, ROUTE_OUTCOME_OK, 3000);
    assert_string_equal(marks(&k), ".AAA");
    k.variant++;
    assert_string_equal(marks(&k), "....");
    cluster_free(&k);
}

TEST(a_class_goes_last_if_the_latest_variant_that_ran_there_only_failed)
{
    struct cluster k = cluster_new();
    struct route_candidate pool = learners_at("", "old", 0);

    ends(&k, 1, ROUTE_OUTCOME_FAILED, 3);
    ends(&k, 0, ROUTE_OUTCOME_OK, 5);
    for (int edit = 0; edit < 3; edit++) {
        k.variant++;
        assert_string_equal(marks(&k), ".sss");
        ends(&k, 0, ROUTE_OUTCOME_OK, 8);
    }
    route_failures_mark(
        k.l[0], &(struct route_failures_query){ .job = STR("j"), .variant = k.variant }, &pool, 1);
    assert_int_equal(pool.fails, ROUTE_FAILS_NONE);
    ends(&k, 0, ROUTE_OUTCOME_OK, 100);
    assert_string_equal(marks(&k), "....");
    ends(&k, 2, ROUTE_OUTCOME_FAILED, 1); /* one run shows that nothing has changed */
    assert_string_equal(marks(&k), ".sss");
    ends(&k, 3, ROUTE_OUTCOME_OK, 1);
    k.variant++;
    assert_string_equal(marks(&k), "....");
    cluster_free(&k);
}

TEST(a_variant_that_never_succeeded_leaves_no_mark_on_the_next)
{
    struct cluster k = cluster_new();

    ends(&k, 1, ROUTE_OUTCOME_FAILED, 3);
    k.variant++;
    assert_string_equal(marks(&k), "....");
    cluster_free(&k);
}

TEST(a_node_that_keeps_failing_is_avoided_and_tried_again_later)
{
    struct cluster k = cluster_new();

    ends(&k, 2, ROUTE_OUTCOME_FAILED, 2);
    assert_string_equal(marks(&k), "....");
    ends(&k, 2, ROUTE_OUTCOME_FAILED, 1); /* while the runs elsewhere have not ended yet */
    assert_string_equal(marks(&k), "..A.");
    k.now_us += 11 * SECOND;
    assert_string_equal(marks(&k), "..s.");
    ends(&k, 0, ROUTE_OUTCOME_OK, 18);
    assert_string_equal(marks(&k), "....");
    k.now_us += 60 * SECOND;
    ends(&k, 2, ROUTE_OUTCOME_FAILED, 1);
    k.now_us += 60 * SECOND;
    assert_string_equal(marks(&k), "..A.");
    ends(&k, 2, ROUTE_OUTCOME_OK, 1);
    assert_int_not_equal(marks(&k)[2], 'A');
    cluster_free(&k);
}

TEST(a_nightly_job_avoids_the_class_on_which_it_fails)
{
    struct cluster k = cluster_new();
    struct rng rng;
    unsigned failed = 0;
    bool has_succeeded = false; /* until then no node looks better, and the choice is by chance */

    rng_init(&rng, test_seed(__func__));
    for (int night = 0; night < 100; night++) {
        const size_t node = place(&k, &rng);
        ends(&k, node, node == 0 ? ROUTE_OUTCOME_OK : ROUTE_OUTCOME_FAILED, 1);
        has_succeeded |= node == 0;
        failed += has_succeeded && node != 0;
        k.now_us += 86400 * SECOND;
    }
    assert_in_range(failed, 1, 20); /* of 75, were they placed anywhere */
    cluster_free(&k);
}

TEST(timeouts_of_some_runs_count_against_their_node)
{
    struct cluster k = cluster_new();

    for (int i = 0; i < 8; i++) {
        ends(&k, 0, ROUTE_OUTCOME_OK, 3);
        ends(&k, 1, ROUTE_OUTCOME_TIMEOUT, 1);
        ends(&k, 1, ROUTE_OUTCOME_OK, 1);
    }
    assert_string_equal(marks(&k), ".s..");
    cluster_free(&k);
}

TEST(a_job_that_fails_everywhere_blames_nobody)
{
    struct cluster k = cluster_new();

    for (size_t i = 0; i < 3; i++) {
        ends(&k, i, ROUTE_OUTCOME_FAILED, 20);
    }
    assert_string_equal(marks(&k), "....");
    cluster_free(&k);
}

/* The seeds are fixed: one job in a hundred does blame a node for a while. */
TEST(failures_by_chance_seldom_blame_a_node)
{
    static const unsigned percents[] = { 1, 10, 50 };
    unsigned blamed = 0;
    struct rng rng;

    for (size_t seed = 0; seed < 12; seed++) {
        struct cluster k = cluster_new();
        rng_init(&rng, seed);
        for (int i = 0; i < 500; i++) {
            k.now_us += SECOND;
            blamed += marks(&k)[i % NODES] != '.';
            const size_t node = place(&k, &rng);
            const bool fails = rng_below(&rng, 100) < percents[seed % 3];
            ends(&k, node, fails ? ROUTE_OUTCOME_FAILED : ROUTE_OUTCOME_OK, 1);
        }
        cluster_free(&k);
    }
    assert_in_range(blamed, 0, 12 * 500 / 50);
}

TEST(a_node_that_breaks_three_jobs_is_broken)
{
    static const char *const jobs[] = { "one", "two", "three" };
    struct cluster k = cluster_new();

    for (size_t i = 0; i < 3; i++) {
        assert_false(route_failures_broken(k.l[2], k.now_us));
        k.job = jobs[i];
        ends(&k, 2, ROUTE_OUTCOME_FAILED, 3);
        assert_false(route_failures_broken(k.l[2], k.now_us)); /* it may be the job */
        ends(&k, 0, ROUTE_OUTCOME_OK, 2);
    }
    assert_true(route_failures_broken(k.l[2], k.now_us));
    assert_false(route_failures_broken(k.l[0], k.now_us));
    assert_false(route_failures_broken(k.l[2], k.now_us + 2 * 86400 * SECOND));
    ends(&k, 2, ROUTE_OUTCOME_OK, 1);
    assert_false(route_failures_broken(k.l[2], k.now_us));
    cluster_free(&k);
}

TEST(a_retry_leaves_the_node_that_failed_last_when_all_have_failed)
{
    struct cluster k = cluster_new();

    for (size_t turn = 0; turn < (size_t)2 * NODES; turn++) {
        ends(&k, turn % NODES, ROUTE_OUTCOME_FAILED, 1);
        for (size_t retry = 0; retry < 2; retry++) {
            const struct route_failures_query q = { str_of(k.job), k.variant, retry != 0,
                                                    k.now_us };
            route_failures_mark(k.l[0], &q, k.c, NODES);
            for (size_t i = 0; i < NODES; i++) {
                assert_int_equal(k.c[i].failed_last, retry != 0 && i == turn % NODES);
            }
        }
    }
    cluster_free(&k);
}

TEST(a_node_has_only_failed_until_its_first_success)
{
    struct cluster k = cluster_new();

    ends(&k, 1, ROUTE_OUTCOME_FAILED, 1);
    (void)marks(&k);
    assert_false(k.c[1].only_failed); /* the job has succeeded nowhere */
    ends(&k, 0, ROUTE_OUTCOME_OK, 5);
    assert_string_equal(marks(&k), "....");
    assert_true(k.c[1].only_failed && !k.c[0].only_failed && !k.c[2].only_failed);
    ends(&k, 1, ROUTE_OUTCOME_OK, 1);
    ends(&k, 1, ROUTE_OUTCOME_FAILED, 1);
    (void)marks(&k);
    assert_false(k.c[1].only_failed);
    cluster_free(&k);
}
