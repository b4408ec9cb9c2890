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
    struct scene s = { .req = {
                           .batch_waiting = waiting,
                           .cores_milli = 1000,
                           .turn = { .key = 1, .alone_us = SECOND_US, .is_of_batch = true } } };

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
    route_sharing_add(&s->c[node].sharing, &s->req, route_cores_of(&s->req));
    s->c[node].cpu_held_milli += route_cores_of(&s->req);
}

static ptrdiff_t choose_node(struct scene *s)
{
    route_decide(&s->req, s->c, NODES, s->v, &s->d);
    assert_int_equal(s->d.waits_for_job, s->d.chosen < 0);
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
    s.req.batch_waiting = 0; /* the job's single runs take turns too, but not another job's */
    assert_int_equal(choose_node(&s), -1);
    s.req.turn.key++;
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

TEST(a_single_run_waits_for_its_turn_on_a_much_faster_node)
{
    struct scene s = make_scene(0);

    add_run(&s, FAST, 0);
    assert_int_equal(choose_node(&s), -1);
    assert_int_equal(s.d.hold, FAST);
    s.req.waited_us = 10 * SECOND_US;
    assert_int_equal(choose_node(&s), SLOW);
}

TEST(the_last_runs_share_the_processors_unless_those_are_soon_free)
{
    struct scene s = make_scene(3);

    s.c[SLOW].draining = true;
    s.c[FAST].cpu_milli = 4000;
    for (int i = 0; i < 4; i++) {
        add_run(&s, FAST, 0);
    }
    assert_int_equal(choose_node(&s), FAST);
    assert_true(s.v[FAST].is_last);
    struct scene late = s, urgent = s, many = s;
    late.c[FAST].batch_mean_age_us = SECOND_US * 3 / 4;
    assert_int_equal(choose_node(&late), -1);
    urgent.req.turn.is_urgent = true;
    assert_int_equal(choose_node(&urgent), -1);
    many.req.batch_waiting = 4;
    assert_int_equal(choose_node(&many), -1);
}

TEST(runs_that_mostly_wait_share_a_processor)
{
    struct scene s = make_scene(100);

    s.req.cores_milli = 20;
    add_run(&s, FAST, 0);
    assert_int_equal(choose_node(&s), FAST);
}

TEST(runs_that_mostly_wait_spread_over_equal_nodes)
{
    struct scene s = make_scene(100);

    s.req.cores_milli = 30;
    s.c[SLOW].run_us = s.c[SLOW].learned.mean_us = SECOND_US;
    for (int i = 0; i < 32; i++) {
        add_run(&s, (size_t)choose_node(&s), 0);
    }
    assert_in_range(s.c[FAST].batch_runs, 14, 18);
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

    s.req.cores_milli = 2;
    s.c[SLOW].slots_free = 0;
    s.c[FAST].only_failed = true;
    assert_int_equal(choose_node(&s), FAST);
    add_run(&s, FAST, 0);
    assert_int_equal(choose_node(&s), -1);
    s.c[SLOW].only_failed = true; /* then no node is a better choice */
    assert_int_equal(choose_node(&s), FAST);
}

TEST(the_share_holds_without_a_choice_and_for_a_job_without_measurements)
{
    struct scene s = make_scene(100);

    s.req.cores_milli = 0;
    s.req.turn.alone_us = 0;
    s.c[FAST].learned.runs = 0;
    s.c[SLOW].draining = true;
    add_run(&s, FAST, 0);
    assert_int_equal(choose_node(&s), -1);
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

TEST(a_preferred_node_takes_runs_until_the_job_has_its_share)
{
    static const struct route_fact fact = { { "zone", 4 }, { "a", 1 } };
    const struct str prefer = STR("zone=a");
    struct scene s = make_scene(100);

    s.req.prefer = &prefer;
    s.req.prefer_len = s.c[FAST].facts_len = 1;
    s.c[FAST].facts = &fact;
    s.c[FAST].cpu_milli = 8000;
    for (int i = 0; i < 8; i++) {
        assert_int_equal(choose_node(&s), FAST);
        add_run(&s, FAST, 0);
    }
    assert_int_equal(choose_node(&s), SLOW);
}
