/* The rare ways of pipelines, on whole nodes (tests/lib/virtual_script.h). */
#include <string.h>

#include "agent/runs/replicas/uv_ownership.h"
#include "agent/triggers/uv_pipelines.h"
#include "agent/triggers/uv_triggers.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_split.h"

#define ONLY_ON(node) ",\"require\":[\"node.name=" node "\"]"
#define AFTER_JOB(more) ",\"triggers\":{\"after\":[{\"job\":\"job\"" more "}]}"

enum { SKEW_US = 50 * 1000000 };

static unsigned uploads; /* of outputs to replica nodes */

static void begin_cluster(uint32_t nodes, const char *job, const char *step)
{
    script_begin(&(struct script_cluster){
        .seed = test_seed("pipeline"), .nodes = nodes, .replicas = nodes });
    virtual_program = NULL;
    script_apply(0, job);
    script_apply_named(0, "step", step);
}

/* Submits a root at n0, and waits until its step runs. */
static struct ulid start_step(void)
{
    const unsigned starts = script_seen.starts;
    const struct ulid root = script_accept(0, "").id;

    SCRIPT_AWAIT(script_seen.starts == starts + 1);
    script_finish(0);
    SCRIPT_AWAIT(script_seen.starts == starts + 2);
    return root;
}

static void on_response(void *arg, const struct answer_error *error, struct str text)
{
    struct script_answer *answer = arg;

    answer->came = true;
    answer->code = error != NULL ? error->code : ANSWER_OK;
}

static enum answer_code cancel_pipeline(struct ulid root)
{
    struct script_answer answer = { .came = false };

    (void)virtual_be(&virtual_hosts[0]);
    pipelines_cancel(virtual_hosts[0].node, CALLER_NODE, root, on_response, &answer);
    SCRIPT_AWAIT(answer.came);
    return answer.code;
}

static enum answer_code retry_pipeline(struct ulid root)
{
    struct script_answer answer = { .came = false };

    (void)virtual_be(&virtual_hosts[0]);
    pipelines_retry(virtual_hosts[0].node, CALLER_NODE, root, false, on_response, &answer);
    SCRIPT_AWAIT(answer.came);
    return answer.code;
}

static enum run_state read_state(size_t host, struct ulid root)
{
    const struct run run = script_record(host, root);
    const struct run_outbox_entry *e = run_find_pipeline_entry(&run);

    return e == NULL || e->state == RUN_OUTBOX_WAITING ? RUN_RUNNING : (enum run_state)e->end;
}

static enum run_state await_end(size_t host, struct ulid root)
{
    SCRIPT_AWAIT(read_state(host, root) != RUN_RUNNING);
    return read_state(host, root);
}

/* ---- cancels and retries ---- */

SCENARIO(a_cancel_that_meets_the_end_is_confirmed_only_if_it_holds)
{
    unsigned refused = 0;

    begin_cluster(1, "", AFTER_JOB(""));
    for (uint64_t us = 0; us < 3000; us += 50) {
        const struct ulid root = start_step();
        script_finish(0);
        virtual_run(virtual_now_us() + us);
        if (cancel_pipeline(root) == ANSWER_OK) {
            assert_int_equal(await_end(0, root), RUN_CANCELLED);
        } else {
            refused++;
            assert_int_equal(await_end(0, root), RUN_SUCCEEDED);
        }
    }
    assert_true(refused != 0);
    virtual_cluster_stop();
}

SCENARIO(a_retry_takes_back_a_cancel_that_stopped_no_step)
{
    begin_cluster(2, ONLY_ON("n0"), ONLY_ON("n0") AFTER_JOB(""));
    const struct ulid root = start_step();
    script_intercept(0, 1, "replicate", VIRTUAL_HELD); /* the end waits for the replica */
    script_finish(0);
    script_pass(1);
    SCRIPT_AWAIT(cancel_pipeline(root) == ANSWER_OK); /* the first try begins a roll call */
    script_intercept(0, 1, "replicate", VIRTUAL_DELIVERED);
    assert_int_equal(await_end(0, root), RUN_CANCELLED);
    assert_int_equal(retry_pipeline(root), ANSWER_OK);
    assert_int_equal(await_end(0, root), RUN_SUCCEEDED);
    virtual_cluster_stop();
}

SCENARIO(a_successors_cancel_ends_the_run_only_with_its_program)
{
    struct script_answer answer = { .came = false };

    begin_cluster(3, ONLY_ON("n2"), AFTER_JOB(""));
    const struct ulid root = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(1, root).state == RUN_RUNNING);
    script_power_off(0);
    script_intercept(1, 2, "check", VIRTUAL_HELD);
    script_take_over(1, root);
    SCRIPT_AWAIT(script_owns_run(1, root));
    script_cancel(1, root, &answer);
    script_pass(1);
    script_intercept(1, 2, "check", VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(script_record(1, root).state == RUN_CANCELLED);
    const struct run end = script_record(1, root);
    assert_null(strstr(end.detail, "has no record"));
    virtual_cluster_stop();
}

static void on_drained(void *arg)
{
}

SCENARIO(a_refused_retry_leaves_the_pipeline_cancelled)
{
    begin_cluster(1, "", AFTER_JOB(""));
    const struct ulid root = start_step();
    assert_int_equal(cancel_pipeline(root), ANSWER_OK);
    assert_int_equal(await_end(0, root), RUN_CANCELLED);
    (void)virtual_be(&virtual_hosts[0]);
    runs_drain_node(virtual_hosts[0].node, 0, on_drained, NULL);
    assert_int_not_equal(retry_pipeline(root), ANSWER_OK);
    assert_int_equal(await_end(0, root), RUN_CANCELLED);
    virtual_cluster_stop();
}

SCENARIO(a_refused_retry_leaves_the_pipeline_cancelled_although_a_steps_clock_was_ahead)
{
    begin_cluster(2, ONLY_ON("n0"), ONLY_ON("n0") AFTER_JOB(""));
    virtual_hosts[1].wall_off_us = SKEW_US;
    script_pass(5);
    const struct ulid root = script_accept(1, "").id;
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_finish(0);
    SCRIPT_AWAIT(script_seen.starts == 2);
    virtual_node_hand_over(&virtual_hosts[1]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[1]));
    SCRIPT_AWAIT(cancel_pipeline(root) == ANSWER_OK);
    assert_int_equal(await_end(0, root), RUN_CANCELLED);
    (void)virtual_be(&virtual_hosts[0]);
    runs_drain_node(virtual_hosts[0].node, 0, on_drained, NULL);
    assert_int_not_equal(retry_pipeline(root), ANSWER_OK);
    assert_int_equal(await_end(0, root), RUN_CANCELLED);
    virtual_cluster_stop();
}

/* The first run of a batch succeeds at its second attempt, and the second run at its third. */
static int fail_at_first(const struct virtual_execution *x, struct str payload, struct buf *output)
{
    return script_seen.starts == 2 || script_seen.starts >= 5 ? 0 : 1;
}

SCENARIO(a_batch_is_retried_although_its_executors_clock_is_ahead)
{
    begin_cluster(2, ONLY_ON("n1") ",\"retries\":{\"max\":1,\"delay\":\"0s\"}", AFTER_JOB(""));
    virtual_hosts[1].wall_off_us = 2000000;
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 1000;
    virtual_program = fail_at_first;
    const struct ulid root =
        script_accept_batch(0, "{\"count\":2,\"batch\":{\"concurrency\":1}}").id;
    assert_int_equal(await_end(0, root), RUN_FAILED);
    assert_int_equal(retry_pipeline(root), ANSWER_OK);
    assert_int_equal(await_end(0, root), RUN_SUCCEEDED);
    virtual_cluster_stop();
}

/* ---- edits while a pipeline runs ---- */

/* While "step" runs, "last" is made to follow the root, which has ended. It belongs to the pipeline
 * only if it existed before, as a follower of "step". */
SCENARIO(only_a_job_that_is_older_than_the_pipeline_belongs_to_it_whatever_the_roots_clock)
{
    for (unsigned i = 0; i < 8; i++) {
        const bool is_older = i % 2 == 0;
        const size_t owner = i / 4; /* n1 takes the pipeline over */
        begin_cluster(3, ONLY_ON("n0"), ONLY_ON("n1") AFTER_JOB(""));
        virtual_hosts[0].wall_off_us = i % 4 < 2 ? -SKEW_US : SKEW_US;
        script_pass(90);
        if (is_older) {
            script_apply_named(1, "last", ",\"triggers\":{\"after\":[{\"job\":\"step\"}]}");
        }
        const struct ulid root = start_step();
        script_apply_named(1, "last", AFTER_JOB(""));
        if (owner != 0) {
            script_power_off(0);
            script_take_over(owner, root);
        }
        virtual_jobs.run_min_us = virtual_jobs.run_max_us = 1000;
        script_finish(1);
        assert_int_equal(await_end(owner, root), RUN_SUCCEEDED);
        assert_int_equal(script_seen.starts, is_older ? 3 : 2);
        virtual_cluster_stop();
    }
}

/* ---- backfills ---- */

static struct {
    struct ulid roots[3];
    int64_t day_us; /* the planned time of the last program that began */
    unsigned days;
} backfill;

static int check_order_of_days(const struct virtual_execution *x, struct str payload,
                               struct buf *output)
{
    assert_true(x->planned_us >= backfill.day_us);
    backfill.days += x->planned_us != backfill.day_us;
    backfill.day_us = x->planned_us;
    return 0;
}

static void on_day_fired(void *arg, const struct answer_error *error, const struct run *run,
                         bool replayed)
{
    assert_null(error);
    *(struct ulid *)arg = run->id;
}

SCENARIO(a_backfill_keeps_its_order_when_its_node_is_off_for_a_moment)
{
    static const char *const days[] = { "2026-01-01T03:00Z", "2026-01-02T03:00Z",
                                        "2026-01-03T03:00Z" };
    static const unsigned off_ms[] = { 500, 2000, 3500, 5000, 8000, 60000 };

    for (size_t i = 0; i < 3 * ARRAY_LEN(off_ms); i++) {
        const size_t owner = i % 3; /* one of them is the job's coordinator */
        begin_cluster(3,
                      ",\"triggers\":{\"schedules\":[{\"name\":\"d\",\"cron\":\"0 3 1 1 *\","
                      "\"overlap\":\"forbid\",\"overlap_of\":\"pipeline\"}]}",
                      AFTER_JOB(""));
        script_set_minority_wait(3600);
        script_pass(2);
        memset(&backfill, 0, sizeof backfill);
        virtual_program = check_order_of_days;
        virtual_jobs.run_min_us = virtual_jobs.run_max_us = 5000000;
        for (size_t k = 0; k < ARRAY_LEN(days); k++) {
            (void)virtual_be(&virtual_hosts[owner]);
            triggers_fire_manually(virtual_hosts[owner].node, CALLER_NODE, STR("job/d"),
                                   str_of(days[k]), &(struct http1_head){ .headers_len = 0 },
                                   STR(""), on_day_fired, &backfill.roots[k]);
            SCRIPT_AWAIT(!ulid_is_zero(backfill.roots[k]));
        }
        SCRIPT_AWAIT(script_seen.starts == 2);
        script_pass(1);
        log_debug("n%zu is off for %u ms", owner, off_ms[i / 3]);
        script_power_off(owner);
        virtual_run(virtual_now_us() + off_ms[i / 3] * 1000ULL);
        virtual_node_start(&virtual_hosts[owner]);
        SCRIPT_AWAIT(backfill.days == ARRAY_LEN(days));
        script_pass(60);
        virtual_cluster_stop();
    }
}

/* ---- replicas ---- */

SCENARIO(a_successor_that_has_missed_the_cancel_gets_it_from_another_replica)
{
    begin_cluster(3, ONLY_ON("n0"), ONLY_ON("n0") AFTER_JOB(""));
    const struct ulid root = start_step();
    const size_t successor = script_host_of(script_record(0, root).replica_nodes[0]);
    script_intercept(0, successor, "replicate", VIRTUAL_RESET);
    assert_int_equal(cancel_pipeline(root), ANSWER_OK);
    script_power_off(0);
    assert_int_equal(await_end(successor, root), RUN_CANCELLED);
    virtual_cluster_stop();
}

/* The successor adopts the root without the cancel, as if the other replica node were missing. */
SCENARIO(a_cancel_in_the_former_owners_outbox_reaches_the_new_owner)
{
    begin_cluster(3, ONLY_ON("n0"), ONLY_ON("n0") AFTER_JOB(""));
    const struct ulid root = start_step();
    script_pass(1);
    const size_t successor = script_host_of(script_record(0, root).replica_nodes[0]);
    script_intercept(0, successor, "replicate", VIRTUAL_RESET);
    assert_int_equal(cancel_pipeline(root), ANSWER_OK);
    script_power_off(0);
    script_take_over(successor, root);
    assert_int_equal(await_end(successor, root), RUN_CANCELLED);
    virtual_cluster_stop();
}

SCENARIO(a_step_that_reached_no_replica_does_not_run_beside_its_replacement)
{
    begin_cluster(2, "", AFTER_JOB(""));
    const struct ulid root = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(1, root).state == RUN_RUNNING);
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 1000;
    script_finish(0);
    script_finish(1);
    script_pass(1);
    script_power_off(0);
    script_intercept(0, 1, "replicate", VIRTUAL_DELIVERED);
    assert_int_equal(await_end(1, root), RUN_SUCCEEDED);
    const unsigned starts = script_seen.starts;
    virtual_node_start(&virtual_hosts[0]);
    script_pass(2ULL * CONTACT_ASK_MS / 1000);
    assert_int_equal(script_seen.starts, starts);
    assert_int_equal(read_state(1, root), RUN_SUCCEEDED);
    virtual_cluster_stop();
}

static struct ulid last_step;

/* Notes the step that begins. For the clean-up, checks that no attempt of that step is left. */
static int check_cleanup(const struct virtual_execution *x, struct str payload, struct buf *output)
{
    for (uint32_t i = 0; payload.n != 0 && i < virtual_hosts_len; i++) {
        assert_false(virtual_boxes_have(&virtual_hosts[i], last_step, true));
    }
    last_step = x->run;
    return 0;
}

/* Starts a step that n0 finishes behind a split, while the other side executes it again. */
static struct ulid finish_step_behind_split(void)
{
    const struct ulid root = start_step();
    const unsigned starts = script_seen.starts;

    assert_true(virtual_boxes_have(&virtual_hosts[0], last_step, true));
    script_pass(1);
    virtual_hosts[0].group = 1;
    SCRIPT_AWAIT(script_seen.starts == starts + 1);
    return root;
}

SCENARIO(the_cleanup_waits_until_a_steps_second_attempt_has_stopped)
{
    begin_cluster(3, ONLY_ON("n0"), ",\"prefer\":[\"node.name=n0\"]" AFTER_JOB(""));
    script_set_minority_wait(3600);
    script_apply_named(0, "tidy", ",\"triggers\":{\"after\":[{\"pipeline\":\"job\"}]}");
    virtual_program = check_cleanup;
    for (int i = 0; i < 4; i++) {
        (void)finish_step_behind_split();
        const unsigned starts = script_seen.starts;
        script_finish(0);
        script_pass(1);
        virtual_hosts[0].group = 0;
        SCRIPT_AWAIT(script_seen.starts == starts + 1 && virtual_split_has_healed());
        for (size_t host = 0; host < 3; host++) {
            script_finish(host);
        }
        script_pass(20);
    }
    virtual_cluster_stop();
}

SCENARIO(a_cancel_from_behind_a_split_does_not_change_a_success)
{
    struct script_answer answer;

    begin_cluster(3, ONLY_ON("n0"), ",\"prefer\":[\"node.name=n0\"]" AFTER_JOB(""));
    script_set_minority_wait(3600);
    virtual_program = check_cleanup;
    const struct ulid root = finish_step_behind_split();
    script_cancel(0, last_step, &answer);
    script_finish(1);
    script_finish(2);
    SCRIPT_AWAIT(read_state(1, root) == RUN_SUCCEEDED && answer.came);
    SCRIPT_AWAIT(script_record(0, last_step).state == RUN_CANCELLED);
    virtual_hosts[0].group = 0;
    SCRIPT_AWAIT(script_record(1, last_step).state == RUN_CANCELLED);
    script_pass(20);
    assert_int_equal(await_end(1, root), RUN_SUCCEEDED);
    virtual_cluster_stop();
}

SCENARIO(a_leaving_owner_confirms_no_cancel_that_its_successor_lacks)
{
    begin_cluster(2, ONLY_ON("n0"), ONLY_ON("n0") AFTER_JOB(""));
    const struct ulid root = start_step();
    script_intercept(1, 0, "replicate", VIRTUAL_HELD);
    virtual_node_hand_over(&virtual_hosts[0]);
    SCRIPT_AWAIT(script_owns_run(1, root));
    SCRIPT_AWAIT(cancel_pipeline(root) == ANSWER_OK);
    script_intercept(1, 0, "replicate", VIRTUAL_DELIVERED);
    assert_int_equal(await_end(1, root), RUN_CANCELLED);
    virtual_cluster_stop();
}

SCENARIO(a_cancel_that_a_leaving_owner_refuses_stops_no_step)
{
    begin_cluster(2, ONLY_ON("n0"), ONLY_ON("n0") AFTER_JOB(""));
    const struct ulid root = start_step();
    script_intercept(0, 1, "adopt", VIRTUAL_HELD);
    virtual_node_hand_over(&virtual_hosts[0]);
    script_pass(1);
    assert_int_equal(cancel_pipeline(root), ANSWER_STARTING);
    script_pass(2);
    script_finish(0);
    script_intercept(0, 1, "adopt", VIRTUAL_DELIVERED);
    assert_int_equal(await_end(1, root), RUN_SUCCEEDED);
    virtual_cluster_stop();
}

static int fail_twice(const struct virtual_execution *x, struct str payload, struct buf *output)
{
    return x->attempt <= 2 ? 1 : 0;
}

SCENARIO(a_batch_awaits_all_attempts_of_a_run_that_another_node_owns)
{
    begin_cluster(2, ONLY_ON("n0") ",\"retries\":{\"max\":3,\"delay\":\"0s\"}", AFTER_JOB(""));
    virtual_program = fail_twice;
    const struct ulid root = script_accept_batch(0, "{\"count\":1}").id;
    SCRIPT_AWAIT(script_record(1, ulid_plus(root, 1)).state == RUN_RUNNING);
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 1000;
    script_take_over(1, ulid_plus(root, 1));
    script_pass(1);
    script_finish(0);
    (void)await_end(0, root);
    assert_int_equal(script_record(0, root).state, RUN_SUCCEEDED);
    virtual_cluster_stop();
}

SCENARIO(the_owner_of_a_batch_keeps_the_replicas_of_its_runs)
{
    begin_cluster(2, ONLY_ON("n0"), AFTER_JOB(""));
    const struct ulid batch =
        script_accept_batch(0, "{\"count\":2,\"batch\":{\"concurrency\":1}}").id;
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_finish(0);
    SCRIPT_AWAIT(script_seen.starts == 2);
    script_take_over(1, batch);
    for (size_t host = 2; host < SCRIPT_HOSTS; host++) {
        virtual_node_start(&virtual_hosts[host]);
    }
    script_pass(30);
    assert_int_equal(script_record(1, ulid_plus(batch, 1)).state, RUN_SUCCEEDED);
    virtual_cluster_stop();
}

static int write_much(const struct virtual_execution *x, struct str payload, struct buf *output)
{
    static const char zeros[VIRTUAL_PAYLOAD_LARGE];

    return buf_add(output, zeros, sizeof zeros);
}

static void count_upload(const struct virtual_host *from, const struct virtual_host *to,
                         const char *target, struct str body)
{
    uploads += strstr(target, "file=stdout") != NULL || strstr(target, "file=payload") != NULL;
}

/* A replica node asks for the record of an open root once a minute. */
SCENARIO(the_output_of_a_root_is_sent_once_however_long_its_step_runs)
{
    begin_cluster(2, ONLY_ON("n0"), ONLY_ON("n0") AFTER_JOB(",\"payload\":\"output\""));
    virtual_program = write_much;
    virtual_sent = count_upload;
    (void)start_step();
    script_pass(3ULL * CONTACT_ASK_MS / 1000);
    assert_int_equal(uploads, 1);
    virtual_cluster_stop();
}
