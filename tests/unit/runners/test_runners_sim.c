/* Runners, on whole nodes: members that execute and keep nothing. */
#include "agent/cluster/uv_fitness.h"
#include "agent/cluster/uv_roster.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

#define ON_RUNNERS ",\"require\":[\"kind=runner\"],\"wait_for_node\":true"
#define LIMITED ",\"concurrency\":1,\"grace\":\"1h\""

enum { HOUR_S = 3600, LEASE_S = 60, RUNS = 12 };

static unsigned most_at_once;

static size_t count_programs(size_t host)
{
    return virtual_boxes_len(&virtual_hosts[host], true);
}

static void count_start(const struct virtual_host *h, struct ulid run, uint32_t attempt)
{
    unsigned live = 0;

    for (size_t i = 0; i < SCRIPT_HOSTS; i++) {
        live += (unsigned)count_programs(i);
    }
    script_seen.starts++;
    most_at_once = live > most_at_once ? live : most_at_once;
}

static void begin_cluster(uint32_t full_members, size_t runners, const char *document)
{
    script_begin(&(struct script_cluster){
        .seed = test_seed("runners"), .nodes = full_members, .replicas = 2 });
    script_set_minority_wait(HOUR_S);
    virtual_box_began = count_start;
    most_at_once = 0;
    for (size_t i = 0; i < runners; i++) {
        script_start_runner(full_members + i, "kind=runner");
    }
    script_apply(0, document);
    script_pass(5);
}

static struct node *get_node(size_t host)
{
    return virtual_hosts[host].node;
}

static uint32_t get_id(size_t host)
{
    return cluster_hash_node_name(str_of(virtual_hosts[host].name));
}

static bool is_in_roster(size_t host)
{
    struct table_row_view row;
    char key[32];

    (void)snprintf(key, sizeof key, ROSTER_KEY_NODE "%s", virtual_hosts[host].name);
    return table_get(table_core(get_node(0)->table), TABLE_ROSTER, STR(""), str_of(key), &row);
}

static size_t find_executor(size_t first)
{
    while (count_programs(first) == 0) {
        first++;
    }
    return first;
}

SCENARIO(a_runner_gets_no_replica_and_no_duty)
{
    uint32_t ids[MEMBER_IDS_MAX];
    char key[16];

    begin_cluster(2, 3, "");
    for (unsigned i = 0; i < RUNS; i++) {
        (void)snprintf(key, sizeof key, "key-%u", i);
        const struct run run = script_accept(0, key);
        assert_int_equal(script_record(1, run.id).epoch, 1);
        for (size_t runner = 2; runner < SCRIPT_HOSTS; runner++) {
            assert_int_equal(script_record(runner, run.id).epoch, 0);
        }
    }
    for (size_t i = 0; i < SCRIPT_HOSTS; i++) {
        assert_int_equal(member_list_schedulable_ids(get_node(i), ids, MEMBER_IDS_MAX), 2);
        assert_int_equal(roster_count_replica_nodes(get_node(i)), 2);
    }
    SCRIPT_AWAIT(count_programs(2) + count_programs(3) + count_programs(4) != 0);
    virtual_cluster_stop();
}

SCENARIO(runners_come_and_go_without_a_change_of_the_roster)
{
    struct roster_absent absent;
    size_t pos = 0;

    begin_cluster(2, 0, "");
    const uint64_t version = roster_get_version(get_node(0));
    for (size_t i = 2; i < SCRIPT_HOSTS; i++) {
        script_start_runner(i, NULL);
    }
    SCRIPT_AWAIT(is_in_roster(2) && is_in_roster(3) && is_in_roster(4));
    script_power_off(2);
    virtual_node_leave(&virtual_hosts[3]);
    virtual_node_hand_over(&virtual_hosts[4]);
    script_pass(20);
    assert_false(is_in_roster(3) || is_in_roster(4));
    assert_false(roster_next_absent_node(get_node(0), &pos, &absent));
    SCRIPT_AWAIT(!is_in_roster(2));
    assert_int_equal(roster_get_version(get_node(0)), version);
    virtual_cluster_stop();
}

SCENARIO(a_full_member_stays_active_when_all_runners_die)
{
    begin_cluster(1, 4, "");
    for (size_t i = 1; i < SCRIPT_HOSTS; i++) {
        script_power_off(i);
    }
    for (unsigned s = 0; s < LEASE_S; s++) {
        script_pass(1);
        assert_true(fitness_is_active(get_node(0)));
        assert_false(fitness_may_be_cut_off(get_node(0)));
    }
    (void)script_accept(0, "key");
    SCRIPT_AWAIT(count_programs(0) == 1);
    virtual_cluster_stop();
}

SCENARIO(a_starting_member_awaits_no_runner)
{
    begin_cluster(1, 3, "");
    for (size_t i = 0; i < 4; i++) {
        script_power_off(i);
    }
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    virtual_node_start(&virtual_hosts[0]);
    script_pass(5);
    assert_true(fitness_is_active(get_node(0)));
    virtual_cluster_stop();
}

SCENARIO(runners_give_a_lone_full_member_no_majority)
{
    begin_cluster(3, 2, "");
    virtual_hosts[0].group = virtual_hosts[3].group = virtual_hosts[4].group = 1;
    SCRIPT_AWAIT(fitness_is_in_minority(get_node(0)) && fitness_is_in_minority(get_node(3)));
    script_pass(LEASE_S);
    assert_true(fitness_is_active(get_node(1)) && fitness_is_active(get_node(2)));
    assert_true(fitness_is_in_minority(get_node(0)) && fitness_is_in_minority(get_node(4)));
    virtual_hosts[0].group = virtual_hosts[3].group = virtual_hosts[4].group = 0;
    SCRIPT_AWAIT(fitness_is_active(get_node(0)) && fitness_is_active(get_node(3)));
    virtual_cluster_stop();
}

SCENARIO(an_attempt_on_a_runner_outlives_its_owner)
{
    begin_cluster(3, 1, ON_RUNNERS LIMITED);
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(count_programs(3) == 1);
    script_power_off(0);
    script_pass(3 * (uint64_t)LEASE_S);
    assert_int_equal(script_seen.starts, 1);
    script_finish(3);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_SUCCEEDED &&
                 script_record(2, id).state == RUN_SUCCEEDED);
    virtual_cluster_stop();
}

/* ---- leases ---- */

SCENARIO(an_attempt_on_a_cut_off_runner_ends_before_its_run_starts_elsewhere)
{
    begin_cluster(1, 2, ON_RUNNERS LIMITED);
    (void)script_accept(0, "");
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_pass(20);
    virtual_hosts[find_executor(1)].group = 1;
    SCRIPT_AWAIT(script_seen.starts == 2);
    assert_int_equal(most_at_once, 1);
    virtual_cluster_stop();
}

SCENARIO(a_restarted_coordinator_waits_for_the_lease_of_a_cut_off_runner)
{
    begin_cluster(1, 2, ON_RUNNERS LIMITED);
    (void)script_accept(0, "");
    SCRIPT_AWAIT(script_seen.starts == 1);
    const size_t executor = find_executor(1);
    virtual_hosts[executor].group = 1;
    SCRIPT_AWAIT(member_find_live_by_id(get_node(0), get_id(executor)) == NULL);
    script_pass(2);
    virtual_node_kill(&virtual_hosts[0], false);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(script_seen.starts == 2);
    assert_int_equal(most_at_once, 1);
    virtual_cluster_stop();
}

SCENARIO(a_runner_renews_no_lease_that_the_owner_does_not_confirm)
{
    begin_cluster(2, 1, ON_RUNNERS LIMITED);
    (void)script_accept(0, "");
    SCRIPT_AWAIT(count_programs(2) == 1);
    script_pass(2 * (uint64_t)LEASE_S);
    assert_int_equal(script_seen.starts, 1);
    script_intercept(0, 2, "check", VIRTUAL_HELD);
    script_intercept(0, 2, "offer", VIRTUAL_RESET);
    script_pass(LEASE_S);
    assert_int_equal(count_programs(2), 0);
    virtual_cluster_stop();
}

SCENARIO(dead_runners_hold_up_no_other_limited_job)
{
    begin_cluster(2, 3, "");
    for (size_t i = 2; i < SCRIPT_HOSTS; i++) {
        script_power_off(i);
    }
    for (size_t i = 2; i < SCRIPT_HOSTS; i++) {
        SCRIPT_AWAIT(member_find_live_by_id(get_node(0), get_id(i)) == NULL);
    }
    assert_true(is_in_roster(2) && is_in_roster(3) && is_in_roster(4));
    script_apply(0, LIMITED);
    (void)script_accept(0, "");
    script_pass(5);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}
