/* The leases of sandboxes (agent/executor/uv_sandbox_lease.c), on whole nodes. */
#include "agent/cluster/uv_fitness.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

/* The virtual program ignores the stop signal of a lease, and so would use all of this grace. */
#define STUBBORN ",\"grace\":\"1h\""
#define LIMITED ",\"concurrency\":1"
#define PREFERS_N1 ",\"prefer\":[\"node.name=n1\"]"
#define ONLY_ON_N1 ",\"require\":[\"node.name=n1\"]"

enum { SECOND_US = 1000000, HOUR_S = 3600, TWO_LEASES_S = 120 };

static unsigned most_at_once;

static size_t count_programs(size_t host)
{
    return virtual_boxes_len(&virtual_hosts[host], true);
}

static void count_start(const struct virtual_host *h, struct ulid run, uint32_t attempt)
{
    const unsigned live = (unsigned)(count_programs(0) + count_programs(1) + count_programs(2));

    script_seen.starts++;
    most_at_once = live > most_at_once ? live : most_at_once;
}

static void begin_cluster(uint64_t minority_wait_s, const char *document)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("sandbox lease"), .nodes = 3, .replicas = 2 });
    script_set_minority_wait(minority_wait_s);
    virtual_box_began = count_start;
    most_at_once = 0;
    script_apply(0, document);
    script_pass(15);
}

/* Submits a run at `owner`, and waits until it runs on n1. */
static struct ulid start_run_on_n1(size_t owner)
{
    const struct ulid id = script_accept(owner, "").id;

    SCRIPT_AWAIT(script_seen.starts == 1);
    assert_int_equal(count_programs(1), 1);
    return id;
}

static void quit_agent(size_t host)
{
    virtual_node_quit(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
}

static void stall_agent(size_t host, uint64_t seconds)
{
    virtual_hosts[host].hung_until_us = virtual_now_us() + seconds * SECOND_US;
}

static void expect_no_overlap(void)
{
    SCRIPT_AWAIT(script_seen.starts == 2);
    assert_int_equal(most_at_once, 1);
    virtual_cluster_stop();
}

/* With its agent stopped, only the lack of a lease lets a program live so long. */
static void expect_no_lease_on_n1(void)
{
    quit_agent(1);
    script_pass(TWO_LEASES_S);
    assert_int_equal(count_programs(1), 1);
    virtual_cluster_stop();
}

/* ---- the lease ends an attempt ---- */

SCENARIO(an_attempt_of_a_stopped_agent_ends_before_its_run_starts_elsewhere)
{
    begin_cluster(HOUR_S, STUBBORN LIMITED PREFERS_N1);
    (void)start_run_on_n1(1);
    script_pass(5);
    quit_agent(1);
    expect_no_overlap();
}

SCENARIO(a_remote_attempt_has_its_lease_from_its_start)
{
    begin_cluster(HOUR_S, STUBBORN LIMITED PREFERS_N1);
    (void)start_run_on_n1(0);
    virtual_node_kill(&virtual_hosts[1], false);
    expect_no_overlap();
}

SCENARIO(an_attempt_of_a_stalled_agent_ends_before_its_run_starts_elsewhere)
{
    begin_cluster(HOUR_S, STUBBORN LIMITED PREFERS_N1);
    (void)start_run_on_n1(0);
    stall_agent(1, TWO_LEASES_S);
    script_pass(TWO_LEASES_S);
    expect_no_overlap();
}

SCENARIO(an_agent_that_keeps_crashing_behind_a_split_does_not_renew)
{
    begin_cluster(HOUR_S, STUBBORN LIMITED PREFERS_N1);
    (void)start_run_on_n1(0);
    virtual_hosts[1].group = 1;
    for (unsigned i = 0; i < 20; i++) {
        quit_agent(1);
        virtual_node_start(&virtual_hosts[1]);
        script_pass(6);
    }
    expect_no_overlap();
}

SCENARIO(a_running_attempt_gets_a_lease_when_its_job_gets_a_limit)
{
    begin_cluster(HOUR_S, STUBBORN PREFERS_N1);
    (void)start_run_on_n1(0);
    script_apply(0, STUBBORN LIMITED PREFERS_N1);
    script_pass(5);
    quit_agent(1);
    expect_no_overlap();
}

SCENARIO(a_new_limit_gives_the_lease_without_waiting_for_a_tick)
{
    for (uint64_t phase_us = 0; phase_us < SECOND_US / 4; phase_us += SECOND_US / 8) {
        begin_cluster(HOUR_S, STUBBORN PREFERS_N1);
        (void)start_run_on_n1(0);
        virtual_run(virtual_now_us() + phase_us);
        script_apply(1, STUBBORN LIMITED PREFERS_N1);
        virtual_node_kill(&virtual_hosts[1], false);
        expect_no_overlap();
    }
}

SCENARIO(an_attempt_whose_lease_has_expired_is_lost_and_uses_no_retry)
{
    begin_cluster(HOUR_S, LIMITED ONLY_ON_N1);
    const struct ulid id = start_run_on_n1(1);
    for (size_t i = 0; i < 3; i++) { /* so that no node takes the run over */
        stall_agent(i, TWO_LEASES_S);
    }
    script_pass(TWO_LEASES_S);
    SCRIPT_AWAIT(script_seen.starts == 2);
    script_finish(1);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_SUCCEEDED);
    assert_int_equal(script_record(1, id).attempt, 2);
    assert_int_equal(script_record(1, id).retries, 0);
    virtual_cluster_stop();
}

SCENARIO(a_run_that_starts_once_is_lost_with_its_lease)
{
    begin_cluster(HOUR_S, LIMITED ONLY_ON_N1 ",\"retries\":{\"max\":0}");
    const struct ulid id = start_run_on_n1(1);
    for (size_t i = 0; i < 3; i++) {
        stall_agent(i, TWO_LEASES_S);
    }
    script_pass(TWO_LEASES_S);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_LOST);
    script_pass(TWO_LEASES_S);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

/* ---- the lease is renewed ---- */

SCENARIO(restarts_of_one_node_and_of_all_end_no_attempt)
{
    begin_cluster(HOUR_S, LIMITED ONLY_ON_N1);
    (void)start_run_on_n1(0);
    script_pass(TWO_LEASES_S);
    quit_agent(1);
    script_pass(1);
    virtual_node_start(&virtual_hosts[1]);
    script_pass(TWO_LEASES_S);
    for (size_t i = 0; i < 3; i++) { /* so that no node gives the attempt up */
        quit_agent(i);
    }
    script_pass(30);
    for (size_t i = 0; i < 3; i++) {
        virtual_node_start(&virtual_hosts[i]);
    }
    script_pass(TWO_LEASES_S);
    assert_int_equal(count_programs(1), 1);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_node_that_starts_beside_half_of_the_nodes_does_not_renew)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("sandbox lease"), .nodes = 2, .replicas = 2 });
    script_set_minority_wait(HOUR_S);
    script_apply(1, LIMITED ONLY_ON_N1);
    (void)start_run_on_n1(1);
    script_power_off(0);
    quit_agent(1);
    virtual_node_start(&virtual_hosts[1]);
    script_pass(TWO_LEASES_S);
    assert_int_equal(fitness_get_own_state(virtual_hosts[1].node), FITNESS_CATCHING_UP);
    assert_int_equal(count_programs(1), 0); /* the other node may be running the job */
    virtual_cluster_stop();
}

/* ---- there is no lease ---- */

SCENARIO(a_job_with_only_a_rate_has_no_lease)
{
    begin_cluster(HOUR_S, ",\"rate\":\"10/m\"" ONLY_ON_N1);
    (void)start_run_on_n1(0);
    expect_no_lease_on_n1();
}

SCENARIO(the_lease_is_lifted_when_the_job_loses_its_limit)
{
    begin_cluster(HOUR_S, LIMITED ONLY_ON_N1);
    (void)start_run_on_n1(0);
    script_apply(0, ONLY_ON_N1);
    script_pass(5);
    expect_no_lease_on_n1();
}

SCENARIO(the_lease_is_lifted_at_once_when_the_setting_is_reloaded_to_0)
{
    begin_cluster(HOUR_S, LIMITED ONLY_ON_N1);
    (void)start_run_on_n1(0);
    script_set_minority_wait(0);
    expect_no_lease_on_n1();
}

SCENARIO(an_agent_that_restarts_without_the_setting_lifts_the_lease)
{
    begin_cluster(HOUR_S, LIMITED ONLY_ON_N1);
    (void)start_run_on_n1(0);
    quit_agent(1);
    script_set_minority_wait(0);
    virtual_node_start(&virtual_hosts[1]);
    script_pass(5);
    expect_no_lease_on_n1();
}

SCENARIO(the_lease_is_lifted_when_the_other_nodes_have_left)
{
    begin_cluster(HOUR_S, LIMITED ONLY_ON_N1);
    (void)start_run_on_n1(1);
    for (size_t i = 0; i < 3; i += 2) {
        virtual_node_hand_over(&virtual_hosts[i]);
        SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[i]));
    }
    script_pass(5);
    expect_no_lease_on_n1();
}
