/* Faults while machines come and go, on whole nodes (tests/lib/virtual_script.h). */
#include "agent/cluster/uv_roster.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_split.h"

enum { LIFE_S = 4, RESTARTS = 4, DELAY_S = 3000 };

static void begin_cluster(uint32_t nodes)
{
    script_begin(&(struct script_cluster){ test_seed("churn"), nodes, 2, 1 });
    script_apply(0, "");
}

static void start_host(size_t host)
{
    virtual_node_start(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[host]));
}

SCENARIO(a_replica_node_that_keeps_restarting_takes_over_from_a_dead_owner)
{
    begin_cluster(5);
    const struct run run = script_accept_delayed(0, DELAY_S);
    const size_t replica = script_host_of(run.replica_nodes[0]);

    script_power_off(0);
    for (unsigned i = 0; i < RESTARTS; i++) {
        script_power_off(replica);
        start_host(replica);
        script_pass(LIFE_S);
    }
    assert_in_range(script_record(replica, run.id).epoch, 2, 2 + RESTARTS);
    virtual_cluster_stop();
}

SCENARIO(a_restarted_replica_node_leaves_a_restarting_owner_its_runs)
{
    begin_cluster(5);
    const struct run run = script_accept_delayed(0, DELAY_S);
    const size_t replica = script_host_of(run.replica_nodes[0]);

    script_power_off(replica);
    virtual_node_leave(&virtual_hosts[0]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    start_host(replica);
    script_pass(LIFE_S);
    assert_false(script_owns_run(replica, run.id));
    virtual_cluster_stop();
}

SCENARIO(an_end_that_a_dead_replica_node_missed_outlives_the_owner)
{
    struct script_answer answer;

    begin_cluster(5);
    const struct run run = script_accept_delayed(0, 60);
    const size_t replica = script_host_of(run.replica_nodes[0]);

    script_power_off(replica);
    script_cancel(0, run.id, &answer);
    SCRIPT_AWAIT(answer.came);
    assert_int_equal(answer.code, ANSWER_OK);
    script_pass(15);
    script_power_off(0);
    start_host(replica);
    script_pass(90);
    assert_int_equal(script_seen.starts, 0);
    assert_int_equal(script_record(replica, run.id).state, RUN_CANCELLED);
    virtual_cluster_stop();
}

/* The member with the lowest id records a leave, but a new member has not seen the goodbye. */
SCENARIO(a_leave_is_recorded_although_a_node_joins_at_once)
{
    uint32_t ids[SCRIPT_HOSTS];
    size_t lowest = 0;

    begin_cluster(SCRIPT_HOSTS);
    for (size_t i = 0; i < SCRIPT_HOSTS; i++) {
        ids[i] = virtual_hosts[i].node->id32;
        lowest = ids[i] < ids[lowest] ? i : lowest;
    }
    const size_t leaver = (lowest + 1) % SCRIPT_HOSTS;
    script_power_off(lowest); /* not yet declared dead, so no other member writes in its place */
    virtual_node_lose_disk(&virtual_hosts[lowest]);
    virtual_node_hand_over(&virtual_hosts[leaver]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[leaver]));
    start_host(lowest);
    script_pass(10);
    assert_int_equal(roster_get_node_state(virtual_hosts[lowest].node, ids[leaver]),
                     ROSTER_REMOVED);
    virtual_cluster_stop();
}

SCENARIO(a_joining_node_does_not_deny_that_a_job_exists)
{
    struct script_answer answer;

    begin_cluster(3);
    virtual_split_begin(BIT(3));
    start_host(3);
    script_submit(3, "", &answer);
    SCRIPT_AWAIT(answer.came);
    assert_int_equal(answer.code, ANSWER_STARTING);
    virtual_split_end();
    SCRIPT_AWAIT(virtual_split_has_healed());
    (void)script_accept(3, "");
    virtual_cluster_stop();
}

SCENARIO(a_leaving_node_adopts_nothing_from_an_owner_that_restarts)
{
    struct script_answer answer;

    begin_cluster(5);
    const struct run run = script_accept_delayed(0, DELAY_S);
    const size_t replica = script_host_of(run.replica_nodes[0]);

    script_cancel(0, run.id, &answer);
    SCRIPT_AWAIT(script_record(replica, run.id).state == RUN_CANCELLED);
    virtual_node_leave(&virtual_hosts[0]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    virtual_node_hand_over(&virtual_hosts[replica]);
    script_pass(LIFE_S);
    start_host(0);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[replica]));
    script_pass(10);
    assert_int_equal(script_record(0, run.id).epoch, 1);
    virtual_cluster_stop();
}

SCENARIO(two_adopters_of_an_ended_run_that_missed_each_other_leave_one_owner)
{
    struct script_answer answer;

    script_begin(&(struct script_cluster){ test_seed("churn"), 3, 3, 1 });
    script_apply(0, "");
    const struct run run = script_accept_delayed(0, DELAY_S);
    const size_t first = script_host_of(run.replica_nodes[0]);
    const size_t second = script_host_of(run.replica_nodes[1]);

    script_cancel(0, run.id, &answer);
    script_pass(10);
    script_power_off(0);
    script_intercept(first, second, "replicate", VIRTUAL_RESET);
    script_take_over(first, run.id);
    script_power_off(first);
    script_intercept(first, second, NULL, VIRTUAL_DELIVERED);
    script_pass(30);
    script_take_over(second, run.id);
    script_pass(10);
    start_host(first);
    SCRIPT_AWAIT(script_owns_run(first, run.id) != script_owns_run(second, run.id));
    virtual_cluster_stop();
}
