/* Deleting a paused job and cancelling all runs start no run (tests/lib/virtual_script.h). */
#include "agent/cluster/uv_cluster.h"
#include "agent/runs/uv_runs_internal.h"
#include "agent/table/uv_table.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

#define DELETED "its job was deleted while it was paused"
#define ONE_AT_A_TIME ",\"concurrency\":1"

static void begin_cluster(uint32_t nodes, uint32_t replicas, const char *document)
{
    script_begin(&(struct script_cluster){
        .seed = test_seed("cancel"), .nodes = nodes, .replicas = replicas });
    script_apply(0, document);
}

static void on_text(void *arg, const struct answer_error *error, struct str text)
{
    assert_null(error);
    ((struct script_answer *)arg)->came = true;
}

static void on_job(void *arg, const struct answer_error *error, const struct job *job, bool created,
                   bool changed)
{
    on_text(arg, error, STR(""));
}

static void on_run(void *arg, const struct answer_error *error, const struct run *run, bool again)
{
    on_text(arg, error, STR(""));
}

enum command { PAUSE, RESUME, DELETE, CANCEL_FIRST, CANCEL_NEXT };

static void run_command(size_t host, enum command command)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    struct node *n = virtual_hosts[host].node;
    struct script_answer answer = { .came = false };

    if (command == DELETE) {
        node_job_delete(n, STR("job"), 0, on_job, &answer);
    } else if (command == PAUSE || command == RESUME) {
        runs_set_job_paused(n, CALLER_NODE, STR("job"), command == PAUSE, on_text, &answer);
    } else {
        runs_cancel_job(n, STR("job"), false, command == CANCEL_FIRST, on_text, &answer);
    }
    (void)virtual_be(was);
    SCRIPT_AWAIT(answer.came);
}

static void await_cancel_by_deletion(size_t host, struct ulid id)
{
    SCRIPT_AWAIT(script_record(host, id).state == RUN_CANCELLED);
    const struct run run = script_record(host, id);
    assert_string_equal(run.detail, DELETED);
}

static void start_node(size_t host)
{
    virtual_node_start(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[host]));
}

/* ---- deleting a paused job ---- */

SCENARIO(a_deleted_paused_job_ends_its_waiting_runs_and_batches_on_every_node)
{
    begin_cluster(3, 2, ONE_AT_A_TIME);
    const struct ulid running = script_accept(0, "").id;
    SCRIPT_AWAIT(script_seen.starts == 1);
    run_command(1, PAUSE);
    const struct ulid waiting[] = { script_accept(0, "").id, script_accept(1, "").id,
                                    script_accept_batch(2, "{\"count\":500}").id };
    run_command(0, DELETE);
    for (size_t host = 0; host < 3; host++) {
        await_cancel_by_deletion(host, waiting[host]);
    }
    assert_int_equal(script_record(0, running).state, RUN_RUNNING);
    for (size_t host = 0; host < 3; host++) {
        script_finish(host);
    }
    SCRIPT_AWAIT(script_record(0, running).state == RUN_SUCCEEDED);
    script_pass(5);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_node_that_was_away_cancels_the_old_runs_of_a_job_that_was_applied_anew)
{
    begin_cluster(3, 1, "");
    run_command(0, PAUSE);
    const struct ulid old = script_accept(2, "").id;
    script_power_off(2);
    run_command(0, DELETE);
    script_apply(1, "");
    const struct ulid fresh = script_accept(1, "").id;
    SCRIPT_AWAIT(script_record(1, fresh).state == RUN_RUNNING);
    start_node(2);
    await_cancel_by_deletion(2, old);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(runs_that_fail_over_or_lose_their_attempt_after_the_deletion_do_not_start)
{
    begin_cluster(3, 3, ",\"require\":[\"node.name=n2\"]");
    const struct ulid running = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(0, running).state == RUN_RUNNING);
    run_command(0, PAUSE);
    const struct ulid waiting = script_accept(2, "").id;
    script_power_off(2);
    run_command(0, DELETE);
    await_cancel_by_deletion(0, waiting);
    start_node(2);
    await_cancel_by_deletion(0, running);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_restart_right_after_the_deletion_starts_nothing_but_a_retry_does)
{
    struct script_answer answer = { .came = false };

    begin_cluster(1, 1, "");
    run_command(0, PAUSE);
    const struct ulid id = script_accept(0, "").id;
    run_command(0, DELETE);
    script_power_off(0);
    start_node(0);
    await_cancel_by_deletion(0, id);
    assert_int_equal(script_seen.starts, 0);
    script_pass(1);
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    runs_retry(virtual_hosts[0].node, CALLER_NODE, id, false, on_run, &answer);
    (void)virtual_be(was);
    SCRIPT_AWAIT(answer.came && script_seen.starts == 1);
    virtual_cluster_stop();
}

SCENARIO(no_clock_decides_which_runs_a_deletion_cancels)
{
    for (int64_t off_s = -50; off_s <= 50; off_s += 100) {
        struct script_answer retried;
        begin_cluster(3, 1, "");
        virtual_hosts[2].wall_off_us = off_s * 1000000;
        run_command(0, PAUSE);
        const struct ulid old = script_accept(2, "").id;
        script_power_off(2);
        run_command(0, DELETE);
        script_apply(1, "");
        start_node(2);
        await_cancel_by_deletion(2, old);
        assert_int_equal(script_seen.starts, 0);
        script_retry(2, old, &retried);
        SCRIPT_AWAIT(script_record(2, old).state == RUN_RUNNING);
        virtual_cluster_stop();
    }
}

SCENARIO(a_deletion_meets_a_pause_from_the_other_side_of_a_split)
{
    begin_cluster(2, 1, "");
    virtual_hosts[1].group = 1;
    run_command(1, PAUSE);
    const struct ulid id = script_accept(1, "").id;
    run_command(0, DELETE);
    virtual_hosts[1].group = 0;
    await_cancel_by_deletion(1, id);
    assert_int_equal(script_seen.starts, 0);
    assert_false(runs_is_job_paused(virtual_hosts[1].node, "job"));
    virtual_cluster_stop();
}

SCENARIO(the_waiting_runs_of_a_job_that_was_resumed_before_its_deletion_start)
{
    begin_cluster(3, 1, "");
    run_command(0, PAUSE);
    const struct ulid id = script_accept(2, "").id;
    script_power_off(2);
    run_command(1, RESUME);
    run_command(0, DELETE);
    start_node(2);
    SCRIPT_AWAIT(script_record(2, id).state == RUN_RUNNING);
    virtual_cluster_stop();
}

SCENARIO(the_decision_expires_with_the_tombstones)
{
    begin_cluster(1, 1, "");
    run_command(0, PAUSE);
    run_command(0, DELETE);
    struct node *n = virtual_hosts[0].node;
    assert_int_equal(table_count(table_core(n->table), TABLE_PAUSE), 1);
    n->settings.table.tombstone_ms = 60 * 1000;
    script_pass(3600);
    assert_int_equal(table_count(table_core(n->table), TABLE_PAUSE), 0);
    virtual_cluster_stop();
}

/* ---- cancelling all runs ---- */

/* n0 has a running run, and n1 one that waits for its permit. Returns the latter. */
static struct ulid queue_behind_another_node(void)
{
    begin_cluster(3, 2, ONE_AT_A_TIME);
    (void)script_accept(0, "");
    SCRIPT_AWAIT(script_seen.starts == 1);
    const struct ulid id = script_accept(1, "").id;
    script_pass(1);
    return id;
}

SCENARIO(a_cancel_of_all_runs_frees_no_permit_for_a_node_that_it_reaches_later)
{
    const struct ulid id = queue_behind_another_node();

    run_command(0, CANCEL_FIRST);
    script_pass(3);
    run_command(1, CANCEL_NEXT);
    run_command(2, CANCEL_NEXT);
    assert_int_equal(script_record(1, id).state, RUN_CANCELLED);
    assert_int_equal(script_seen.starts, 1);
    (void)script_accept(1, "");
    script_pass(2);
    assert_int_equal(script_seen.starts, 2);
    virtual_cluster_stop();
}

SCENARIO(a_member_goes_on_if_the_cancel_never_reaches_it)
{
    const struct ulid id = queue_behind_another_node();

    run_command(0, CANCEL_FIRST);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_RUNNING);
    virtual_cluster_stop();
}

SCENARIO(a_cancelled_batch_frees_no_slot_for_waiting_runs)
{
    begin_cluster(1, 1, "");
    virtual_hosts[0].disk_us = 50000;
    (void)script_accept_batch(0, "{\"count\":50}");
    SCRIPT_AWAIT(script_seen.starts == virtual_jobs.slots);
    for (size_t i = 0; i < 8; i++) {
        (void)script_accept(0, "");
    }
    run_command(0, CANCEL_FIRST);
    script_pass(20);
    assert_int_equal(script_seen.starts, virtual_jobs.slots);
    assert_int_equal(virtual_boxes_len(&virtual_hosts[0], true), 0);
    virtual_cluster_stop();
}

/* A batch cancels its runs later than it is cancelled. The resume stands for a slot that becomes
 * free in between. */
SCENARIO(a_cancelled_batch_starts_none_of_its_own_runs)
{
    struct job_event cancel = { .type = JOB_EV_CANCEL };

    begin_cluster(1, 1, "");
    run_command(0, PAUSE);
    cancel.id = script_accept_batch(0, "{\"count\":200}").id;
    script_pass(1);
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    runs_process_job_event(virtual_hosts[0].node, &cancel);
    (void)virtual_be(was);
    run_command(0, RESUME);
    SCRIPT_AWAIT(script_record(0, cancel.id).state == RUN_CANCELLED);
    assert_int_equal(script_seen.starts, 0);
    virtual_cluster_stop();
}
