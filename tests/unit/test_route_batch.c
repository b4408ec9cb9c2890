/* Single decisions about the runs of a batch. test_route_sim.c plays whole batches. */
#include "agent/routing/batch.h"
#include "tests/lib/cases.h"

enum { FAST, SLOW, NODES, SECOND_US = 1000000 };

struct scene {
    struct route_request req;
    struct route_candidate c[NODES];
    struct route_verdict v[NODES];
    struct route_decision d;
};

/* Each node has one processor. A run takes 1 s on the fast node, and 10 s on the slow node. */
static struct scene make_scene(uint32_t waiting)
{
    struct scene s = { .req = { .batch_waiting = waiting } };

    for (size_t i = 0; i < NODES; i++) {
        const uint64_t us = i == FAST ? SECOND_US : 10 * SECOND_US;
        s.c[i] = (struct route_candidate){
            .node = str_of(i == FAST ? "fast" : "slow"),
            .class_id = str_of(i == FAST ? "new" : "old"),
            .local = i == SLOW,
            .image_warm = true,
            .cpu_milli = 1000,
            .cpu_room_milli = 8000,
            .slots = 32,
            .slots_free = 32,
            .run_us = us,
            .learned = { .mean_us = us, .runs = 100, .class_runs = 50 },
        };
    }
    return s;
}

static void add_run(struct scene *s, size_t node, uint64_t age_us)
{
    route_batch_count_run(&s->c[node], age_us);
    s->c[node].cpu_held_milli += route_cores_of(&s->req);
}

static ptrdiff_t choose_node(struct scene *s)
{
    route_decide(&s->req, s->c, NODES, s->v, &s->d);
    assert_int_equal(s->d.waits_for_batch, s->d.chosen < 0);
    return s->d.chosen;
}

TEST(a_long_batch_takes_each_processor_once)
{
    struct scene s = make_scene(100);

    assert_int_equal(choose_node(&s), FAST);
    add_run(&s, FAST, 0);
    assert_int_equal(choose_node(&s), SLOW);
    add_run(&s, SLOW, 0);
    assert_int_equal(choose_node(&s), -1);
    s.req.batch_waiting = 0; /* a run of no batch does not wait for it */
    assert_int_equal(choose_node(&s), FAST);
}

TEST(the_last_runs_wait_for_the_fast_node_unless_its_run_hangs)
{
    struct scene s = make_scene(5);

    add_run(&s, FAST, 0);
    assert_int_equal(choose_node(&s), -1);
    assert_int_equal(s.d.hold, FAST);
    s.c[FAST].batch_mean_age_us = 10 * SECOND_US;
    assert_int_equal(choose_node(&s), SLOW);
}

TEST(runs_that_hang_on_all_processors_do_not_stop_the_batch)
{
    struct scene s = make_scene(100);

    add_run(&s, FAST, 6 * SECOND_US);
    add_run(&s, SLOW, 6 * SECOND_US);
    assert_int_equal(choose_node(&s), FAST);
    assert_true(s.v[SLOW].batch_full);
}

TEST(runs_that_mostly_wait_share_a_processor)
{
    struct scene s = make_scene(100);

    add_run(&s, FAST, 0);
    s.req.batch_cores_milli = 20;
    assert_int_equal(choose_node(&s), FAST);
}

TEST(the_limit_sends_no_run_to_a_node_where_the_job_fails)
{
    struct scene s = make_scene(100);

    add_run(&s, FAST, 0);
    s.c[SLOW].fails = ROUTE_FAILS_ALL;
    assert_int_equal(choose_node(&s), -1);
}

TEST(a_node_where_the_job_has_only_failed_gets_one_run_at_a_time)
{
    struct scene s = make_scene(100);

    s.req.batch_cores_milli = 2;
    s.c[SLOW].slots_free = 0;
    s.c[FAST].only_failed = true;
    assert_int_equal(choose_node(&s), FAST);
    add_run(&s, FAST, 0);
    assert_int_equal(choose_node(&s), -1);
    s.c[SLOW].only_failed = true; /* then no node is a better choice */
    assert_int_equal(choose_node(&s), FAST);
}

TEST(without_a_choice_there_is_no_limit)
{
    struct scene s = make_scene(100);

    add_run(&s, FAST, 0);
    s.c[SLOW].draining = true;
    assert_int_equal(choose_node(&s), FAST);
}

TEST(a_job_without_measurements_is_limited_only_briefly_and_only_between_classes)
{
    struct scene s = make_scene(100);

    for (size_t i = 0; i < NODES; i++) {
        s.c[i].learned.runs = 0;
        add_run(&s, i, 0);
    }
    struct scene alike = s;
    assert_int_equal(choose_node(&s), -1);
    s.c[FAST].batch_oldest_us = ROUTE_BATCH_UNKNOWN_US;
    assert_int_equal(choose_node(&s), FAST);
    alike.c[SLOW].class_id = alike.c[FAST].class_id;
    assert_int_equal(choose_node(&alike), FAST);
}

TEST(a_short_batch_does_not_wait_for_a_cold_start_on_an_equal_node)
{
    struct scene s = make_scene(10);

    s.c[SLOW].run_us = s.c[SLOW].learned.mean_us = SECOND_US;
    add_run(&s, FAST, 0);
    assert_int_equal(choose_node(&s), SLOW);
    s.c[SLOW].image_warm = false;
    s.c[SLOW].cold_us = 120 * SECOND_US;
    assert_int_equal(choose_node(&s), -1);
    s.req.batch_waiting = 1000;
    assert_int_equal(choose_node(&s), SLOW);
}

TEST(a_preferred_node_takes_runs_until_it_has_no_room)
{
    static const struct route_fact fact = { { "zone", 4 }, { "a", 1 } };
    const struct str prefer = STR("zone=a");
    struct scene s = make_scene(100);

    s.req.prefer = &prefer;
    s.req.prefer_len = s.c[FAST].facts_len = 1;
    s.c[FAST].facts = &fact;
    for (int i = 0; i < 8; i++) {
        assert_int_equal(choose_node(&s), FAST);
        add_run(&s, FAST, 0);
    }
    assert_int_equal(choose_node(&s), SLOW);
}
