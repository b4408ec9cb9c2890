/* A node returns with an earlier state of its disk (tests/lib/virtual_script.h). */
#include "agent/cluster/uv_roster.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "agent/runs/uv_runs.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_snapshot.h"

enum { DAY_S = 86400, RUNS = 6 };

static void begin_cluster(uint32_t nodes, uint32_t replicas, const char *more)
{
    script_begin(&(struct script_cluster){ test_seed("old disk"), nodes, replicas, 1 });
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 100000;
    virtual_jobs.write_permille = 1000; /* retention by size passes over replicas without bytes */
    script_apply(0, more);
    script_pass(15);
}

static void take_snapshot(size_t host)
{
    virtual_snapshot_take(&virtual_hosts[host]);
}

static void start_from_snapshot(size_t host, void (*put_back)(struct virtual_host *h))
{
    if (!virtual_node_is_down(&virtual_hosts[host])) {
        script_power_off(host);
    }
    put_back(&virtual_hosts[host]);
    virtual_node_start(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[host]));
}

static uint64_t get_disk_id(size_t host)
{
    const struct node *n = virtual_hosts[host].node;

    return roster_get_disk_id(n, n->id32);
}

static void await_success(size_t host, struct ulid id)
{
    SCRIPT_AWAIT(script_record(host, id).state == RUN_SUCCEEDED);
}

/* Lets the runs end, and lets retention delete them on the first `nodes` hosts. */
static void finish_and_forget(struct ulid id, size_t nodes)
{
    await_success(script_host_of(ulid_node(id)), id);
    script_pass(15);
    const size_t owner = script_host_of(ulid_node(id));
    for (uint32_t i = 0; i <= script_record(owner, id).batch_len; i++) {
        runs_note_result_read(virtual_hosts[owner].node, ulid_plus(id, i));
    }
    script_set_retention(DAY_S, 1);
    for (size_t host = 0; host < nodes; host++) {
        SCRIPT_AWAIT(script_record(host, id).epoch == 0);
    }
    script_set_retention(DAY_S, 0);
}

static void assert_ends_as_lost(size_t host, struct ulid id)
{
    const unsigned starts = script_seen.starts;

    SCRIPT_AWAIT(script_record(host, id).state == RUN_LOST || script_seen.starts != starts);
    script_pass(70);
    assert_int_equal(script_seen.starts, starts);
    const struct run run = script_record(host, id);
    assert_int_equal(run.state, RUN_LOST);
    assert_non_null(strstr(run.detail, "backup or snapshot"));
}

/* ---- the node is refilled ---- */

SCENARIO(a_reverted_node_gets_its_later_runs_and_replicas_back)
{
    struct ulid ids[RUNS];

    begin_cluster(2, 2, "");
    take_snapshot(0);
    for (size_t i = 0; i < RUNS; i++) {
        ids[i] = script_accept(i % 2, "").id;
        await_success(i % 2, ids[i]);
    }
    script_pass(15);
    start_from_snapshot(0, virtual_snapshot_revert);
    for (size_t i = 0; i < RUNS; i++) {
        await_success(0, ids[i]);
        assert_true(script_owns_run(0, ids[i]) || script_owns_run(1, ids[i]));
    }
    assert_int_equal(script_seen.starts, RUNS);
    virtual_cluster_stop();
}

/* n1 accepts and executes nothing, and so has no other reason to write a row. */
SCENARIO(a_reverted_node_that_has_only_stored_replicas_is_refilled)
{
    begin_cluster(2, 2, ",\"require\":[\"node.name=n0\"]");
    take_snapshot(1);
    const struct ulid id = script_accept(0, "").id;
    await_success(1, id);
    script_pass(15);
    start_from_snapshot(1, virtual_snapshot_revert);
    await_success(1, id);
    virtual_cluster_stop();
}

/* The zone is a reason to write the node's row before the members answer, and that row is the only
 * write that the node has lost. */
SCENARIO(a_reverted_node_that_starts_with_another_zone_is_refilled)
{
    begin_cluster(2, 2, ",\"require\":[\"node.name=n0\"]");
    take_snapshot(1);
    const struct ulid id = script_accept(0, "").id;
    await_success(1, id);
    script_pass(2);
    script_power_off(1);
    script_set_labels("zone=b");
    virtual_hosts[1].group = 1;
    start_from_snapshot(1, virtual_snapshot_revert);
    script_pass(1);
    virtual_hosts[1].group = 0;
    await_success(1, id);
    virtual_cluster_stop();
}

SCENARIO(a_snapshot_that_is_older_than_the_tombstones_of_the_table_is_noticed)
{
    begin_cluster(3, 3, "");
    script_set_table_tombstone(120);
    take_snapshot(1);
    const struct ulid id = script_accept(0, "").id;
    script_pass(300);
    start_from_snapshot(1, virtual_snapshot_revert);
    await_success(1, id);
    virtual_cluster_stop();
}

SCENARIO(a_crash_gives_no_new_disk_id)
{
    begin_cluster(2, 2, "");
    const uint64_t disk = get_disk_id(0);
    for (size_t i = 0; i < RUNS; i++) {
        (void)script_accept(0, "");
        script_pass(2 * i);
        script_power_off(0);
        virtual_node_start(&virtual_hosts[0]);
        SCRIPT_AWAIT(fitness_is_active(virtual_hosts[0].node));
    }
    script_pass(30);
    assert_int_equal(get_disk_id(0), disk);
    virtual_cluster_stop();
}

/* ---- its unfinished runs ---- */

static void play_forgotten_run(void (*put_back)(struct virtual_host *h))
{
    begin_cluster(3, 2, "");
    const struct ulid id = script_accept_delayed(0, 20).id;
    take_snapshot(0);
    finish_and_forget(id, 3);
    start_from_snapshot(0, put_back);
    assert_ends_as_lost(0, id);
    virtual_cluster_stop();
}

SCENARIO(a_forgotten_run_is_lost_after_a_revert)
{
    play_forgotten_run(virtual_snapshot_revert);
}

SCENARIO(a_forgotten_run_is_lost_after_a_restore)
{
    play_forgotten_run(virtual_snapshot_restore);
}

SCENARIO(a_forgotten_run_that_was_running_is_not_retried)
{
    begin_cluster(2, 2, "");
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 5000000;
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(0, id).state == RUN_RUNNING);
    take_snapshot(0);
    finish_and_forget(id, 2);
    start_from_snapshot(0, virtual_snapshot_revert);
    assert_ends_as_lost(0, id);
    virtual_cluster_stop();
}

/* The reverted node finds the attempt gone, and queues the next before it meets the replica. */
SCENARIO(an_end_comes_back_although_the_reverted_node_has_queued_a_further_attempt)
{
    begin_cluster(3, 2, ",\"require\":[\"node.name=n0\"]");
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 5000000;
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(0, id).state == RUN_RUNNING);
    take_snapshot(0);
    await_success(0, id);
    script_pass(15);
    virtual_hosts[0].group = 1;
    start_from_snapshot(0, virtual_snapshot_revert);
    SCRIPT_AWAIT(script_record(0, id).attempt == 2);
    virtual_hosts[0].group = 0;
    await_success(0, id);
    assert_int_equal(script_record(0, id).attempt, 1);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_forgotten_batch_starts_no_more_runs)
{
    begin_cluster(2, 2, "");
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 1000000;
    const struct ulid id =
        script_accept_batch(0, "{\"count\":20,\"batch\":{\"concurrency\":1}}").id;
    script_pass(4);
    take_snapshot(0);
    finish_and_forget(id, 2);
    start_from_snapshot(0, virtual_snapshot_revert);
    assert_ends_as_lost(0, id);
    virtual_cluster_stop();
}

SCENARIO(a_reverted_replica_node_takes_no_forgotten_run_over)
{
    begin_cluster(2, 2, "");
    const struct ulid id = script_accept_delayed(0, 20).id;
    take_snapshot(1);
    finish_and_forget(id, 2);
    start_from_snapshot(1, virtual_snapshot_revert);
    SCRIPT_AWAIT(script_record(1, id).epoch != 1);
    script_pass(70);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_run_waits_for_a_silent_replica_node_also_through_a_restart)
{
    begin_cluster(3, 2, "");
    const struct run run = script_accept_delayed(0, 20);
    const size_t replica = script_host_of(run.replica_nodes[0]);
    take_snapshot(0);
    finish_and_forget(run.id, 3);
    script_power_off(replica);
    start_from_snapshot(0, virtual_snapshot_revert);
    script_pass(20);
    script_power_off(0);
    virtual_node_start(&virtual_hosts[0]);
    script_pass(20);
    assert_int_equal(script_record(0, run.id).epoch, 1);
    assert_int_equal(script_record(0, run.id).state, RUN_QUEUED);
    virtual_node_start(&virtual_hosts[replica]);
    assert_ends_as_lost(0, run.id);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_replica_node_with_a_new_disk_says_nothing)
{
    begin_cluster(3, 2, "");
    const struct run run = script_accept_delayed(0, 20);
    const size_t replica = script_host_of(run.replica_nodes[0]);
    take_snapshot(0);
    script_power_off(0);
    script_replace_disk(replica);
    start_from_snapshot(0, virtual_snapshot_restore);
    await_success(0, run.id);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_run_that_its_replica_node_knows_goes_on_after_a_restore)
{
    begin_cluster(2, 2, "");
    const struct ulid id = script_accept_delayed(0, 20).id;
    take_snapshot(0);
    start_from_snapshot(0, virtual_snapshot_restore);
    await_success(0, id);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(an_end_whose_replica_has_moved_is_found)
{
    struct ulid ids[RUNS];
    unsigned moved = 0;

    begin_cluster(2, 2, "");
    for (size_t i = 0; i < RUNS; i++) {
        ids[i] = script_accept_delayed(0, 20).id;
    }
    take_snapshot(0);
    SCRIPT_AWAIT(script_seen.starts == RUNS);
    for (size_t host = 2; host < SCRIPT_HOSTS; host++) {
        virtual_node_start(&virtual_hosts[host]);
        script_intercept(host, 0, "copies", VIRTUAL_RESET); /* so n0 has to search */
    }
    script_pass(40);
    for (size_t i = 0; i < RUNS; i++) {
        moved += script_record(1, ids[i]).epoch == 0;
    }
    assert_int_not_equal(moved, 0);
    start_from_snapshot(0, virtual_snapshot_revert);
    for (size_t i = 0; i < RUNS; i++) {
        await_success(0, ids[i]);
    }
    assert_int_equal(script_seen.starts, RUNS);
    virtual_cluster_stop();
}

/* The owner crashes when its store has the run, and the replica node has not. */
static void crash_before_replication(void)
{
    static struct script_answer answer;

    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    script_submit(0, "", &answer);
    script_pass(1);
    script_power_off(0);
    script_pass(5);
    script_intercept(0, 1, "replicate", VIRTUAL_DELIVERED);
    virtual_node_start(&virtual_hosts[0]);
}

SCENARIO(a_run_without_a_replica_is_executed_after_a_crash)
{
    begin_cluster(2, 2, "");
    crash_before_replication();
    SCRIPT_AWAIT(script_seen.starts == 1);
    virtual_cluster_stop();
}

SCENARIO(a_crash_soon_after_a_restore_is_an_ordinary_crash_for_new_runs)
{
    begin_cluster(2, 2, "");
    take_snapshot(0);
    start_from_snapshot(0, virtual_snapshot_restore);
    script_pass(5);
    crash_before_replication();
    SCRIPT_AWAIT(script_seen.starts == 1);
    virtual_cluster_stop();
}

/* ---- several nodes are away ---- */

static void return_while_replica_node_is_down(void (*put_back)(struct virtual_host *h))
{
    begin_cluster(3, 2, "");
    script_set_repair_after(300);
    const struct run run = script_accept_delayed(0, 20);
    const size_t replica = script_host_of(run.replica_nodes[0]);
    take_snapshot(0);
    await_success(replica, run.id);
    script_pass(15);
    script_power_off(replica);
    start_from_snapshot(0, put_back);
    script_pass(60);
    virtual_node_start(&virtual_hosts[replica]);
    await_success(0, run.id);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_restored_node_does_not_take_the_place_of_a_missing_one)
{
    return_while_replica_node_is_down(virtual_snapshot_restore);
}

SCENARIO(a_reverted_node_does_not_take_the_place_of_a_missing_one)
{
    return_while_replica_node_is_down(virtual_snapshot_revert);
}

static bool has_job(size_t host, const char *name)
{
    struct table_row_view row;

    return table_get(table_core(virtual_hosts[host].node->table), TABLE_JOB, STR(""), str_of(name),
                     &row);
}

/* n0 writes again before it meets the only node that has its later writes. */
SCENARIO(a_restored_node_gets_its_later_writes_back_from_a_node_that_was_down)
{
    begin_cluster(3, 2, "");
    take_snapshot(0);
    take_snapshot(1);
    script_apply_named(0, "later", "");
    script_pass(5);
    for (size_t host = 0; host < 3; host++) {
        script_power_off(host);
    }
    start_from_snapshot(0, virtual_snapshot_restore);
    start_from_snapshot(1, virtual_snapshot_restore);
    script_pass(10);
    script_apply_named(0, "first", "");
    script_apply_named(0, "second", "");
    virtual_node_start(&virtual_hosts[2]);
    script_pass(10);
    for (size_t host = 0; host < 3; host++) {
        assert_true(has_job(host, "later") && has_job(host, "first") && has_job(host, "second"));
    }
    virtual_cluster_stop();
}

/* n0 has adopted the run from a node whose clock is ahead, so the id is later than the restore. */
SCENARIO(a_run_is_from_the_backup_whatever_the_clock_of_its_entry_node)
{
    begin_cluster(2, 2, "");
    virtual_hosts[1].wall_off_us = 55 * 1000000;
    const struct ulid id = script_accept_delayed(1, 600).id;
    script_take_over(0, id);
    take_snapshot(0);
    start_from_snapshot(0, virtual_snapshot_restore);
    const struct node *n = virtual_hosts[0].node;
    SCRIPT_AWAIT(runs_find_record_age(n, id) != OWNERSHIP_UNCHECKED);
    assert_int_equal(runs_find_record_age(n, id), OWNERSHIP_RESTORED);
    assert_int_equal(runs_find_record_age(n, script_accept_delayed(0, 600).id), OWNERSHIP_CURRENT);
    virtual_cluster_stop();
}

/* The second start leaves only the times to tell that the witness's disk is newer than the run. */
SCENARIO(a_new_disk_says_nothing_although_its_nodes_clock_is_behind)
{
    begin_cluster(2, 2, "");
    virtual_hosts[1].wall_off_us = -50 * 1000000;
    const struct run run = script_accept_delayed(0, 20);
    script_pass(1);
    script_replace_disk(1);
    script_pass(15);
    script_power_off(0);
    virtual_node_start(&virtual_hosts[0]);
    script_pass(15);
    const struct node *n = virtual_hosts[0].node;
    assert_true(roster_has_newer_disk(n, run.replica_nodes[0], run.id));
    assert_false(roster_has_newer_disk(n, run.replica_nodes[0], script_accept(0, "").id));
    assert_false(roster_has_newer_disk(n, n->id32, script_accept(1, "").id));
    virtual_cluster_stop();
}

static void ignore_answer(void *arg, const struct answer_error *error, const struct run *run,
                          bool replayed)
{
}

SCENARIO(an_end_of_another_revision_comes_back_with_its_document)
{
    struct script_answer answer = { .came = false };

    begin_cluster(2, 2, "");
    const struct ulid id = script_accept_delayed(0, 600).id;
    take_snapshot(0);
    script_cancel(0, id, &answer);
    SCRIPT_AWAIT(script_record(0, id).state == RUN_CANCELLED);
    script_apply(0, ",\"concurrency\":3");
    (void)virtual_be(&virtual_hosts[0]);
    runs_retry(virtual_hosts[0].node, CALLER_NODE, id, true, ignore_answer, NULL);
    await_success(1, id);
    script_pass(15);
    start_from_snapshot(0, virtual_snapshot_revert);
    SCRIPT_AWAIT(script_owns_run(1, id) && script_record(0, id).state == RUN_SUCCEEDED);
    assert_int_equal(script_record(0, id).revision, 2);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}
