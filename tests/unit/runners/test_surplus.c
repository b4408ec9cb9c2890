/* Placement with surplus runners. */
#include "agent/routing/data.h"
#include "agent/routing/routing.h"
#include "tests/lib/cases.h"

enum { FULL, A, B, C, NODES, DRAWS = 50, SECOND_US = 1000000 };

static const struct route_fact in_pool[] = { { .name = { "pool", 4 }, .value = { "spot", 4 } } };
static const struct str pool_rule[] = { { "pool=spot", 9 } };

static struct route_candidate nodes[NODES];
static struct route_verdict verdicts[NODES];
static struct route_request request;

static void set_time(size_t i, uint64_t seconds)
{
    nodes[i].run_us = nodes[i].learned.mean_us = seconds * SECOND_US;
}

/* A slow full member, and three fast surplus runners. */
static void reset_nodes(void)
{
    static const char *const names[] = { "full", "a", "b", "c" };

    for (size_t i = 0; i < NODES; i++) {
        nodes[i] = (struct route_candidate){ .node = str_of(names[i]),
                                             .local = i == FULL,
                                             .is_surplus = i != FULL,
                                             .image_warm = true,
                                             .memory_bytes = 1000,
                                             .memory_free_bytes = 1000,
                                             .cpu_milli = 2000,
                                             .slots = 4,
                                             .slots_free = 4,
                                             .class_id = i == FULL ? STR("old") : STR("new"),
                                             .learned = { .runs = 1000, .may_try = true },
                                             .facts = in_pool,
                                             .facts_len = i != FULL };
        set_time(i, i == FULL ? 10 : 1);
    }
    request = (struct route_request){ .job = STR("job") };
}

static void make_busy(size_t i)
{
    nodes[i].slots_free = 0;
    nodes[i].wait_us = 1000;
}

static struct route_decision decide(enum route_policy policy, struct rng *rng)
{
    struct route_decision d;

    request.policy = policy;
    request.rng = rng;
    route_decide(&request, nodes, NODES, verdicts, &d);
    return d;
}

static void assert_always_chosen(ptrdiff_t node)
{
    struct rng rng;

    rng_init(&rng, 1);
    for (unsigned i = 0; i < DRAWS; i++) {
        const struct route_decision d = decide((enum route_policy)(i % (ROUTE_RANDOM + 1)), &rng);
        assert_int_equal(d.chosen, node);
        assert_int_equal(d.start_ahead, -1);
        assert_false(verdicts[A].trial || verdicts[B].trial || verdicts[C].trial);
    }
}

TEST(a_node_with_room_goes_before_a_faster_and_preferred_surplus_runner)
{
    reset_nodes();
    request.prefer = pool_rule;
    request.prefer_len = 1;
    make_busy(B);
    assert_always_chosen(FULL);
    assert_int_equal(verdicts[A].kind, ROUTE_SURPLUS);
    assert_int_equal(verdicts[B].kind, ROUTE_SURPLUS);
    nodes[C].is_surplus = false;
    assert_always_chosen(C);
}

TEST(a_surplus_runner_gets_no_run_for_its_worker_and_no_worker_ahead)
{
    const struct route_workers idle = { .len = 1,
                                        .v = { { route_kind_hash(STR("job")), 500, 0 } } };

    reset_nodes();
    request.has_worker = true;
    nodes[A].workers = &idle;
    assert_always_chosen(FULL);
    nodes[A].workers = NULL;
    nodes[FULL].workers = &idle;
    assert_always_chosen(FULL);
}

TEST(runs_that_need_a_surplus_runner_fill_one_runner_after_the_other)
{
    reset_nodes();
    request.require = pool_rule;
    request.require_len = 1;
    nodes[A].slots_free = 1;
    assert_always_chosen(A);
    make_busy(A);
    assert_always_chosen(B);
    make_busy(B);
    make_busy(C);
    assert_true(decide(ROUTE_LEARNED, NULL).possible);
    assert_int_equal(verdicts[A].kind, ROUTE_BUSY);
}

TEST(among_surplus_runners_a_slow_class_goes_last)
{
    reset_nodes();
    nodes[FULL].slots_free = 0;
    set_time(A, 3);
    assert_always_chosen(B);
}

TEST(room_on_a_node_where_the_job_fails_does_not_count)
{
    reset_nodes();
    nodes[FULL].fails = ROUTE_FAILS_ALL;
    assert_int_equal(decide(ROUTE_LEARNED, NULL).chosen, A);
    make_busy(A);
    make_busy(B);
    make_busy(C);
    assert_int_equal(decide(ROUTE_LEARNED, NULL).hold, A);
}
