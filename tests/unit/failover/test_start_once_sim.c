/* A run with "retries": {"max": 0} starts once, on whole nodes (tests/lib/virtual_script.h). */
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

#define ONCE ",\"retries\":{\"max\":0}"
#define ONLY_ON(node) ",\"require\":[\"node.name=" node "\"]"

enum { SETTLE_S = 100 };

static void begin_cluster(uint32_t nodes, const char *document)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("start once"), .nodes = nodes, .replicas = 2 });
    script_apply(0, document);
}

/* Lets every attempt end that starts from now on, and checks the run's end on that host. */
static void expect_one_start(size_t host, struct ulid id, enum run_state end)
{
    for (unsigned second = 0; second < SETTLE_S; second++) {
        script_pass(1);
        for (size_t i = 0; end == RUN_SUCCEEDED && i < SCRIPT_HOSTS; i++) {
            script_finish(i);
        }
    }
    assert_int_equal(script_seen.starts, 1);
    assert_int_equal(script_record(host, id).state, end);
    virtual_cluster_stop();
}

static void cut_power_at_once(size_t host)
{
    virtual_node_kill(&virtual_hosts[host], true);
    virtual_hosts[host].writes_left = 0;
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
}

SCENARIO(an_offer_whose_answer_is_lost_starts_no_second_program)
{
    begin_cluster(2, ONCE ONLY_ON("n1"));
    script_intercept(0, 1, "offer", VIRTUAL_ANSWER_LOST);
    script_intercept(0, 1, "cancel", VIRTUAL_HELD);
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_seen.requests >= 2); /* the offer, and then its cancel */
    script_intercept(0, 1, "offer", VIRTUAL_HELD);
    script_pass(2);
    script_intercept(0, 1, "offer", VIRTUAL_DELIVERED);
    expect_one_start(0, id, RUN_SUCCEEDED);
}

SCENARIO(an_executor_that_misses_the_permission_asks_again)
{
    begin_cluster(2, ONCE ONLY_ON("n1"));
    script_intercept(1, 0, "started", VIRTUAL_ANSWER_LOST);
    const struct ulid id = script_accept(0, "").id;
    script_pass(2);
    script_intercept(1, 0, "started", VIRTUAL_DELIVERED);
    expect_one_start(0, id, RUN_SUCCEEDED);
}

SCENARIO(a_leaving_owner_keeps_the_run_until_its_executor_has_the_permission)
{
    begin_cluster(2, ONCE ONLY_ON("n1"));
    script_intercept(1, 0, "started", VIRTUAL_ANSWER_LOST);
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(1, id).launch_boot != 0);
    virtual_node_hand_over(&virtual_hosts[0]);
    script_pass(2);
    script_intercept(1, 0, "started", VIRTUAL_DELIVERED);
    expect_one_start(1, id, RUN_SUCCEEDED);
}

/* A power loss would leave no trace of the start. */
SCENARIO(the_program_waits_until_its_start_is_on_the_disk)
{
    begin_cluster(1, ONCE);
    virtual_hosts[0].unpack_delay_us = 1000000;
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(0, id).state == RUN_PREPARING);
    virtual_disk_set(&virtual_hosts[0], VIRTUAL_DISK_HANGS);
    script_pass(5);
    assert_int_equal(script_seen.starts, 0);
    virtual_disk_set(&virtual_hosts[0], VIRTUAL_DISK_WORKS);
    expect_one_start(0, id, RUN_SUCCEEDED);
}

SCENARIO(the_program_waits_until_the_successor_knows_of_its_start)
{
    begin_cluster(2, ONCE);
    script_set_minority_wait(0); /* the second of two nodes would start no such run */
    const struct ulid id = script_accept_delayed(0, 1).id;
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    script_pass(3);
    script_power_off(0);
    expect_one_start(1, id, RUN_SUCCEEDED);
}

/* Accepts a run on host 0 of three, and returns the host of its replica. */
static size_t accept_delayed_on_three_nodes(const char *document, unsigned seconds,
                                            struct ulid *ret)
{
    begin_cluster(3, document);
    const struct run run = script_accept_delayed(0, seconds);
    *ret = run.id;
    return script_host_of(run.replica_nodes[0]);
}

SCENARIO(a_replica_node_that_never_answers_does_not_strand_the_run)
{
    struct ulid id;
    const size_t silent = accept_delayed_on_three_nodes(ONCE ONLY_ON("n0"), 1, &id);

    script_intercept(0, silent, "replicate", VIRTUAL_HELD);
    expect_one_start(0, id, RUN_SUCCEEDED);
}

SCENARIO(the_program_waits_as_long_as_the_only_other_node_is_silent)
{
    begin_cluster(2, ONCE);
    const struct ulid id = script_accept_delayed(0, 1).id;
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    script_pass(60);
    assert_int_equal(script_seen.starts, 0);
    script_intercept(0, 1, "replicate", VIRTUAL_DELIVERED);
    expect_one_start(0, id, RUN_SUCCEEDED);
}

static void expect_no_start_after_owners_return(struct ulid id)
{
    script_pass(60);
    virtual_node_start(&virtual_hosts[0]);
    expect_one_start(0, id, RUN_LOST);
}

SCENARIO(a_successor_that_was_silent_learns_of_the_start_from_another_node)
{
    struct ulid id;
    const size_t silent =
        accept_delayed_on_three_nodes(ONCE ",\"wait_for_node\":true" ONLY_ON("n0"), 1, &id);

    script_intercept(0, silent, "replicate", VIRTUAL_HELD);
    SCRIPT_AWAIT(script_seen.starts == 1);
    cut_power_at_once(0);
    script_intercept(0, silent, "replicate", VIRTUAL_DELIVERED);
    expect_no_start_after_owners_return(id);
}

SCENARIO(a_successor_that_was_down_learns_of_the_start_from_another_node)
{
    struct ulid id;
    const size_t down =
        accept_delayed_on_three_nodes(ONCE ",\"wait_for_node\":true" ONLY_ON("n0"), 1, &id);

    script_power_off(down);
    SCRIPT_AWAIT(script_seen.starts == 1);
    cut_power_at_once(0);
    virtual_node_start(&virtual_hosts[down]);
    expect_no_start_after_owners_return(id);
}

SCENARIO(a_successor_knows_of_a_start_on_the_owner)
{
    begin_cluster(2, ONCE ",\"wait_for_node\":true" ONLY_ON("n0"));
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_seen.starts == 1);
    cut_power_at_once(0);
    SCRIPT_AWAIT(script_owns_run(1, id));
    virtual_node_start(&virtual_hosts[0]);
    expect_one_start(1, id, RUN_LOST);
}

SCENARIO(an_executor_that_loses_power_at_the_start_loses_the_run)
{
    begin_cluster(2, ONCE ONLY_ON("n1"));
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_seen.starts == 1);
    cut_power_at_once(1);
    virtual_node_start(&virtual_hosts[1]);
    expect_one_start(0, id, RUN_LOST);
}

/* The mark is stored, but the executor n1 has not heard so. */
static struct ulid mark_without_launch(void)
{
    begin_cluster(2, ONCE ",\"wait_for_node\":true" ONLY_ON("n1"));
    script_intercept(1, 0, "started", VIRTUAL_ANSWER_LOST);
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(0, id).launch_boot != 0);
    return id;
}

static void restart_executor(bool loses_power)
{
    virtual_node_kill(&virtual_hosts[1], loses_power);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[1]));
    script_intercept(1, 0, "started", VIRTUAL_DELIVERED);
    virtual_node_start(&virtual_hosts[1]);
}

SCENARIO(a_restarted_agent_knows_that_it_has_launched_nothing)
{
    const struct ulid id = mark_without_launch();
    restart_executor(false);
    expect_one_start(0, id, RUN_SUCCEEDED);
}

SCENARIO(a_restarted_machine_does_not_know_what_it_has_launched)
{
    const struct ulid id = mark_without_launch();
    restart_executor(true);
    SCRIPT_AWAIT(script_record(0, id).state == RUN_LOST);
    assert_int_equal(script_seen.starts, 0);
    virtual_cluster_stop();
}

SCENARIO(an_owner_does_not_know_what_it_had_launched_before_a_power_loss)
{
    begin_cluster(2, ONCE ONLY_ON("n0"));
    const struct ulid id = script_accept_delayed(0, 1).id;
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    SCRIPT_AWAIT(script_record(0, id).launch_boot != 0);
    cut_power_at_once(0);
    script_intercept(0, 1, "replicate", VIRTUAL_DELIVERED);
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(script_record(0, id).state == RUN_LOST);
    assert_int_equal(script_seen.starts, 0);
    virtual_cluster_stop();
}

SCENARIO(an_attempt_that_waits_for_its_image_survives_its_executor)
{
    begin_cluster(2, ONCE ",\"wait_for_node\":true" ONLY_ON("n1"));
    virtual_hosts[1].unpack_delay_us = 5000000;
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(0, id).state == RUN_PREPARING);
    script_power_off(1);
    SCRIPT_AWAIT(script_record(0, id).state != RUN_PREPARING);
    virtual_node_start(&virtual_hosts[1]);
    expect_one_start(0, id, RUN_SUCCEEDED);
}

SCENARIO(an_attempt_that_waits_for_its_image_survives_its_owner)
{
    begin_cluster(2, ONCE ONLY_ON("n1"));
    script_set_minority_wait(0);
    virtual_hosts[1].unpack_delay_us = 1000000;
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(1, id).state == RUN_PREPARING);
    script_power_off(0);
    expect_one_start(1, id, RUN_SUCCEEDED);
}

/* The owner would start the run in the seconds before it knows that it is in a minority. */
SCENARIO(an_owner_that_is_cut_off_leaves_the_start_to_the_majority)
{
    begin_cluster(3, ONCE);
    script_set_minority_wait(3600);
    script_pass(10);
    const struct ulid id = script_accept_delayed(0, 2).id;
    script_pass(1);
    virtual_hosts[0].group = 1;
    script_pass(SETTLE_S);
    virtual_hosts[0].group = 0;
    expect_one_start(0, id, RUN_SUCCEEDED);
}
