/* Recovery in a cluster whose machines keep coming and going (tests/lib/virtual_script.h). */
#include "agent/cluster/uv_roster.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

enum { RUNS = 12, DEFAULT_REPAIR_AFTER_S = 300 };

static struct ulid runs[RUNS];
static unsigned callbacks_taken;

static void begin_cluster(uint32_t nodes, const char *document)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("churn"), .nodes = nodes, .replicas = 2 });
    script_set_repair_after(DEFAULT_REPAIR_AFTER_S);
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 1000;
    script_apply(0, document);
}

/* The first `owners` hosts accept the runs in turn. */
static void complete_runs(size_t owners)
{
    for (size_t i = 0; i < RUNS; i++) {
        runs[i] = script_accept(i % owners, "").id;
        SCRIPT_AWAIT(script_record(i % owners, runs[i]).state == RUN_SUCCEEDED);
    }
    script_pass(1);
}

static size_t count_records(struct ulid run)
{
    size_t count = 0;

    for (size_t host = 0; host < SCRIPT_HOSTS; host++) {
        count += !virtual_node_is_down(&virtual_hosts[host]) && script_record(host, run).epoch != 0;
    }
    return count;
}

static void assert_runs_replicated(void)
{
    for (size_t i = 0; i < RUNS; i++) {
        assert_in_range(count_records(runs[i]), 2, SCRIPT_HOSTS);
    }
}

static void stop_node(size_t host)
{
    virtual_node_leave(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
}

/* n4 restarts every eight seconds, as the nodes of a rolling upgrade do. */
static void restart_repeatedly(unsigned times)
{
    for (unsigned i = 0; i < times; i++) {
        stop_node(4);
        virtual_node_start(&virtual_hosts[4]);
        script_pass(8);
    }
}

static int answer_callback(const char *webhook_id, struct str body)
{
    if (!virtual_node_is_down(&virtual_hosts[0])) {
        return 503;
    }
    callbacks_taken++;
    return 204;
}

SCENARIO(callbacks_a_leave_and_the_repair_do_not_wait_for_the_last_restart)
{
    begin_cluster(4, ",\"callbacks\":[{\"url\":\"http://" VIRTUAL_RECEIVER "/\"}]");
    virtual_receive = answer_callback;
    complete_runs(1);
    script_power_off(0);
    virtual_node_start(&virtual_hosts[4]);
    script_pass(3);
    restart_repeatedly(3);
    assert_int_equal(callbacks_taken, RUNS);
    virtual_node_hand_over(&virtual_hosts[1]);
    restart_repeatedly(3);
    assert_true(virtual_node_is_down(&virtual_hosts[1]));
    assert_runs_replicated();
    virtual_cluster_stop();
    virtual_receive = NULL;
}

static void begin_old_cluster(void)
{
    begin_cluster(3, "");
    complete_runs(3);
    script_pass(60);
}

static void replace_machines(void)
{
    for (size_t old = 0; old < 2; old++) {
        virtual_node_start(&virtual_hosts[3 + old]);
        script_pass(15);
        stop_node(old);
    }
    script_pass(15);
    stop_node(2);
    script_pass(15);
    assert_runs_replicated();
    virtual_cluster_stop();
}

SCENARIO(ended_runs_outlast_machines_that_stop_after_their_replacements_have_joined)
{
    begin_old_cluster();
    replace_machines();
}

SCENARIO(ended_runs_outlast_machines_that_are_replaced_in_the_clusters_first_minute)
{
    begin_cluster(3, "");
    complete_runs(3);
    replace_machines();
}

SCENARIO(machines_are_replaced_by_machines_whose_clocks_are_behind)
{
    begin_cluster(3, "");
    complete_runs(3);
    virtual_hosts[3].wall_off_us = virtual_hosts[4].wall_off_us = -50 * 1000000;
    replace_machines();
}

SCENARIO(a_node_whose_clock_is_ahead_does_not_replace_a_node_of_the_same_setup)
{
    script_begin(&(struct script_cluster){ .seed = test_seed("churn"), .nodes = 2, .replicas = 2 });
    script_set_repair_after(DEFAULT_REPAIR_AFTER_S);
    virtual_hosts[2].wall_off_us = 55 * 1000000;
    virtual_node_start(&virtual_hosts[2]);
    script_pass(5);
    const uint32_t missing = virtual_hosts[1].node->id32;
    script_power_off(1);
    script_pass(60);
    assert_true(roster_is_valid_replica_node(virtual_hosts[0].node, missing));
    virtual_cluster_stop();
}

SCENARIO(ended_runs_outlast_machines_that_systemd_stops_before_their_replacements_join)
{
    begin_old_cluster();
    for (size_t old = 0; old < 2; old++) {
        virtual_node_quit(&virtual_hosts[old]);
        script_pass(30);
        virtual_node_start(&virtual_hosts[3 + old]);
        script_pass(15);
    }
    assert_runs_replicated();
    virtual_cluster_stop();
}

static void assert_reboot_changes_no_roster(size_t host, uint64_t seconds)
{
    const uint64_t version = roster_get_version(virtual_hosts[0].node);

    stop_node(host);
    script_pass(seconds);
    virtual_node_start(&virtual_hosts[host]);
    script_pass(15);
    assert_int_equal(roster_get_version(virtual_hosts[0].node), version);
}

SCENARIO(a_reboot_is_no_replacement)
{
    begin_old_cluster();
    assert_reboot_changes_no_roster(1, 60);
    assert_reboot_changes_no_roster(2, 60); /* n1 has started lately, but is not new */
    virtual_node_start(&virtual_hosts[3]);
    script_pass(15);
    assert_reboot_changes_no_roster(1, 3);
    script_pass(1800);
    assert_reboot_changes_no_roster(1, 60);
    virtual_cluster_stop();
}

SCENARIO(one_new_node_does_not_replace_two_missing_nodes)
{
    begin_old_cluster();
    virtual_node_start(&virtual_hosts[3]);
    script_pass(15);
    script_power_off(1);
    script_power_off(2);
    script_pass(60);
    assert_int_equal(roster_count_replica_nodes(virtual_hosts[0].node), 4);
    virtual_cluster_stop();
}

/* n1 adopts n0's runs in its first leave, and its replicas of them are surplus in the second. */
SCENARIO(a_former_owner_hears_from_a_replica_node_that_has_left_and_rejoined)
{
    begin_cluster(4, "");
    complete_runs(1);
    script_power_off(0);
    for (unsigned leaves = 0; leaves < 2; leaves++) {
        script_pass(10);
        virtual_node_hand_over(&virtual_hosts[1]);
        SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[1]));
        virtual_node_start(&virtual_hosts[1]);
    }
    script_pass(10);
    virtual_node_start(&virtual_hosts[0]);
    script_pass(30);
    for (size_t i = 0; i < RUNS; i++) {
        unsigned owners = 0;
        for (size_t host = 0; host < 4; host++) {
            owners += script_owns_run(host, runs[i]);
        }
        assert_int_equal(owners, 1);
    }
    virtual_cluster_stop();
}
