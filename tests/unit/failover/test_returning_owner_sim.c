/* A former owner returns, and does not know yet that its run was adopted. */
#include "agent/cluster/uv_fitness.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_split.h"

/* Returns a cancelled run of host 0. That host is down, and host 1 has adopted the run. */
static struct ulid make_adopted_run(int64_t clock_ahead_s)
{
    struct script_answer answer;

    script_begin(
        &(struct script_cluster){ .seed = test_seed("returning"), .nodes = 2, .replicas = 2 });
    script_set_repair_after(1);
    script_apply(0, "");
    const struct ulid id = script_accept_delayed(0, 600).id;
    virtual_hosts[0].wall_off_us = clock_ahead_s * 1000000;
    script_cancel(0, id, &answer);
    SCRIPT_AWAIT(answer.came && script_record(1, id).state == RUN_CANCELLED);
    script_power_off(0);
    virtual_hosts[0].wall_off_us = 0;
    SCRIPT_AWAIT(script_owns_run(1, id));
    return id;
}

/* Host 0 stays unaware of the adoption, because no record passes between the hosts. */
static enum answer_code retry_at_former_owner(struct ulid id)
{
    struct script_answer answer;

    script_intercept(0, 1, "replicate", VIRTUAL_RESET);
    script_intercept(1, 0, "replicate", VIRTUAL_RESET);
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[0]) &&
                 fitness_is_active(virtual_hosts[0].node));
    assert_true(script_owns_run(0, id));
    script_retry(0, id, &answer);
    SCRIPT_AWAIT(answer.came);
    script_intercept(0, 1, NULL, VIRTUAL_DELIVERED);
    script_intercept(1, 0, NULL, VIRTUAL_DELIVERED);
    return answer.code;
}

static void await_only_success(struct ulid id)
{
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_finish(0);
    script_finish(1);
    SCRIPT_AWAIT(script_record(0, id).state == RUN_SUCCEEDED &&
                 script_record(1, id).state == RUN_SUCCEEDED);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(an_adoption_alone_does_not_stop_a_retry)
{
    const struct ulid id = make_adopted_run(0);

    assert_int_equal(retry_at_former_owner(id), ANSWER_OK);
    await_only_success(id);
}

SCENARIO(a_retry_at_the_new_owner_stops_a_retry_at_the_former)
{
    const struct ulid id = make_adopted_run(0);
    struct script_answer answer;

    script_retry(1, id, &answer);
    SCRIPT_AWAIT(script_seen.starts == 1);
    assert_int_equal(retry_at_former_owner(id), ANSWER_CONFLICT);
    await_only_success(id);
}

static void note_user_retries(void *arg, const char *name, const struct run *run)
{
    *(int *)arg = run->user_retries;
}

/* An end has the time of its executor, which may be later than the owner's return. */
SCENARIO(a_former_owner_shows_a_retry_whatever_the_time_of_the_end)
{
    const struct ulid id = make_adopted_run(55);
    struct script_answer answer;
    static int user_retries = -1;

    script_retry(1, id, &answer);
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_intercept(0, 1, "replicate", VIRTUAL_RESET);
    script_intercept(1, 0, "replicate", VIRTUAL_RESET);
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[0]) &&
                 fitness_is_active(virtual_hosts[0].node));
    (void)virtual_be(&virtual_hosts[0]);
    runs_locate_run(virtual_hosts[0].node, &virtual_hosts[0].node->scope, id, note_user_retries,
                    &user_retries);
    SCRIPT_AWAIT(user_retries >= 0);
    assert_int_equal(user_retries, 1);
    virtual_cluster_stop();
}

/* n0 goes away with a run. Its only replica node takes the run over, and leaves. When n0 returns,
 * that node is back, but has dropped its surplus replica. */
static void return_to_witness_without_replica(bool is_cable_pulled)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("returning"), .nodes = 5, .replicas = 2 });
    script_set_minority_wait(3600);
    script_set_repair_after(1);
    script_apply(0, "");
    const struct run run = script_accept_delayed(0, 20);
    const size_t witness = script_host_of(run.replica_nodes[0]);
    is_cable_pulled ? virtual_split_begin(BIT(0)) : script_power_off(0);
    SCRIPT_AWAIT(script_seen.starts == 1);
    for (size_t host = 1; host < 5; host++) {
        script_finish(host);
    }
    SCRIPT_AWAIT(script_record(witness, run.id).state == RUN_SUCCEEDED);
    virtual_node_hand_over(&virtual_hosts[witness]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[witness]));
    virtual_node_start(&virtual_hosts[witness]);
    script_pass(30);
    (void)virtual_be(&virtual_hosts[witness]);
    assert_false(script_owns_run(witness, run.id));
    runs_delete_replica(virtual_hosts[witness].node, run.id);
    for (size_t host = 1; host < 5; host++) { /* no node sends its record unasked */
        script_intercept(host, 0, "replicate", VIRTUAL_RESET);
    }
    is_cable_pulled ? virtual_split_end() : virtual_node_start(&virtual_hosts[0]);
    script_pass(60);
    assert_int_equal(script_seen.starts, 1);
    assert_false(script_owns_run(0, run.id));
    virtual_cluster_stop();
}

SCENARIO(a_restarted_owner_asks_all_members_about_a_run_that_its_replica_node_lacks)
{
    return_to_witness_without_replica(false);
}

SCENARIO(so_does_an_owner_that_was_cut_off)
{
    return_to_witness_without_replica(true);
}

SCENARIO(a_replica_follows_an_owner_whose_clock_was_set_back)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("returning"), .nodes = 2, .replicas = 2 });
    script_apply(0, "");
    virtual_hosts[0].node->replicas->seq = UINT64_C(1) << 62; /* as if its clock had been ahead */
    const struct ulid id = script_accept_delayed(0, 30).id;
    virtual_node_kill(&virtual_hosts[0], false);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_RUNNING);
    assert_true(script_owns_run(0, id));
    virtual_cluster_stop();
}

static void restart_host(size_t host)
{
    virtual_node_kill(&virtual_hosts[host], false);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
    virtual_node_start(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[host]));
}

/* Each node has an end of its own, and takes the other for its replica node. */
SCENARIO(two_ends_meet_although_both_owners_have_restarted)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("returning"), .nodes = 2, .replicas = 2 });
    script_apply(0, "");
    const struct ulid id = script_accept_delayed(0, 20).id;
    struct script_answer answer;
    script_intercept(0, 1, "replicate", VIRTUAL_RESET);
    script_cancel(0, id, &answer);
    SCRIPT_AWAIT(script_record(0, id).state == RUN_CANCELLED);
    script_power_off(0);
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_finish(1);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_SUCCEEDED);
    restart_host(1);
    script_intercept(0, 1, NULL, VIRTUAL_DELIVERED);
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[0]) &&
                 script_owns_run(0, id) != script_owns_run(1, id));
    assert_int_equal(script_record(0, id).state, script_record(1, id).state);
    virtual_cluster_stop();
}

/* The replica node has the end from before the retry, so it asks for nothing. */
SCENARIO(the_end_of_a_retry_reaches_the_replica_node_after_a_restart)
{
    struct script_answer answer;

    script_begin(
        &(struct script_cluster){ .seed = test_seed("returning"), .nodes = 2, .replicas = 2 });
    script_apply(0, "");
    const struct ulid id = script_accept_delayed(0, 600).id;
    script_cancel(0, id, &answer);
    SCRIPT_AWAIT(answer.came && script_record(1, id).state == RUN_CANCELLED);
    script_power_off(1);
    script_pass(20);
    script_retry(0, id, &answer);
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_finish(0);
    SCRIPT_AWAIT(script_record(0, id).state == RUN_SUCCEEDED);
    restart_host(0);
    virtual_node_start(&virtual_hosts[1]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[1]) &&
                 script_record(1, id).state == RUN_SUCCEEDED);
    virtual_cluster_stop();
}

/* n0 goes away with a run. Its only replica node takes the run over, and leaves for good. */
static void return_after_witness_has_left(bool is_cable_pulled)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("returning"), .nodes = 5, .replicas = 2 });
    script_set_minority_wait(3600);
    script_set_repair_after(1);
    script_apply(0, "");
    const struct run run = script_accept_delayed(0, 20);
    const size_t witness = script_host_of(run.replica_nodes[0]);
    is_cable_pulled ? virtual_split_begin(BIT(0)) : script_power_off(0);
    SCRIPT_AWAIT(script_seen.starts == 1);
    for (size_t host = 1; host < 5; host++) {
        script_finish(host);
    }
    SCRIPT_AWAIT(script_record(witness, run.id).state == RUN_SUCCEEDED);
    virtual_node_hand_over(&virtual_hosts[witness]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[witness]));
    for (size_t host = 1; host < 5; host++) { /* no new replica node refuses its record in time */
        script_intercept(0, host, "replicate", VIRTUAL_RESET);
    }
    is_cable_pulled ? virtual_split_end() : virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[0]) && !script_owns_run(0, run.id));
    script_pass(30);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_restarted_owner_asks_all_members_if_its_replica_node_has_left)
{
    return_after_witness_has_left(false);
}

SCENARIO(an_owner_that_was_cut_off_asks_them_too)
{
    return_after_witness_has_left(true);
}
