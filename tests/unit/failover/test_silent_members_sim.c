/* A member's silence is not taken for "no", on whole nodes (tests/lib/virtual_script.h). */
#include <string.h>

#include "agent/cluster/uv_ask.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "agent/runs/retention/uv_delete.h"
#include "agent/runs/uv_runs.h"
#include "agent/triggers/uv_pipelines.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_split.h"

#define ONLY_ON(node) ",\"require\":[\"node.name=" node "\"]"
#define AFTER_JOB ",\"triggers\":{\"after\":[{\"job\":\"job\"}]}"

enum { HOUR_S = 3600, DEAD_S = 100, STRANDED_S = 15 };

static struct {
    bool came;
    struct answer_error error;
    struct ulid id;
} last;

static void begin_cluster(uint32_t nodes, uint32_t replicas, const char *document)
{
    script_begin(&(struct script_cluster){
        .seed = test_seed("silent_members"), .nodes = nodes, .replicas = replicas });
    script_apply(0, document);
}

static void on_text(void *arg, const struct answer_error *error, struct str text)
{
    last.came = true;
    last.error = error != NULL ? *error : (struct answer_error){ .code = ANSWER_OK };
}

static void on_record(void *arg, const struct answer_error *error, const struct run *run,
                      bool replayed)
{
    on_text(arg, error, STR(""));
    last.id = run != NULL ? run->id : last.id;
}

static struct node *begin_request(size_t host)
{
    last.came = false;
    (void)virtual_be(&virtual_hosts[host]);
    return virtual_hosts[host].node;
}

static enum answer_code await_answer(void)
{
    SCRIPT_AWAIT(last.came);
    return last.error.code;
}

static enum answer_code read_run(size_t host, struct ulid id)
{
    runs_get_record_from_any_node(begin_request(host), id, on_record, NULL);
    return await_answer();
}

static enum answer_code find_node_of_run(size_t host, struct ulid id)
{
    runs_find_node_of_run(begin_request(host), id, on_text, NULL);
    return await_answer();
}

static enum answer_code delete_run(size_t host, struct ulid id)
{
    runs_delete(begin_request(host), CALLER_NODE, id, on_text, NULL);
    return await_answer();
}

/* Returns an id with the same time and entry node, which no run has. */
static struct ulid mistype_id(struct ulid id)
{
    return ulid_plus(id, 1000);
}

/* ---- asking the members ---- */

enum { PAGES = 3 };

static struct {
    unsigned pages[SCRIPT_HOSTS];
    struct cluster_tally tally;
} asked;

static bool write_request(void *arg, const struct member *m, struct buf *body)
{
    return buf_adds(body, "{\"job\":\"job\"}") == 0;
}

/* Asks for further pages, of which n2 answers none. */
static bool ask_for_next_page(void *arg, const struct cluster_reply *reply)
{
    if (reply->kind == CLUSTER_ANSWERED && ++asked.pages[script_host_of(reply->id)] < PAGES) {
        (void)write_request(arg, NULL, reply->follow_up);
        script_intercept(0, 2, "hold", asked.pages[2] != 0 ? VIRTUAL_RESET : VIRTUAL_DELIVERED);
    }
    return true;
}

static void keep_tally(void *arg, const struct cluster_tally *tally)
{
    asked.tally = *tally;
    last.came = true;
}

SCENARIO(a_member_has_answered_only_when_its_last_page_has_come)
{
    const struct cluster_question question = { "/v1/peer/hold", 1000,
                                               .write_request = write_request,
                                               .on_reply = ask_for_next_page,
                                               .on_done = keep_tally };

    begin_cluster(3, 2, "");
    struct node *n = begin_request(0);
    cluster_ask_nodes(n, &n->scope, &question, NULL);
    SCRIPT_AWAIT(last.came);
    assert_int_equal(asked.pages[1], PAGES);
    assert_int_equal(asked.pages[2], 1);
    assert_int_equal(asked.tally.answered, 1);
    assert_int_equal(asked.tally.silent, 1);
    virtual_cluster_stop();
}

/* ---- reading a run ---- */

SCENARIO(a_node_that_is_cut_off_does_not_call_a_run_unknown)
{
    for (uint32_t replicas = 1; replicas <= 3; replicas++) {
        begin_cluster(3, replicas, "");
        script_set_minority_wait(HOUR_S);
        virtual_split_begin(BIT(2));
        const struct ulid id = script_accept(0, "").id;
        for (int round = 0; round < 2; round++) { /* the others are silent, and then missing */
            assert_int_equal(find_node_of_run(2, id), ANSWER_STARTING);
            assert_int_equal(read_run(2, id), ANSWER_STARTING);
            assert_int_not_equal(last.error.retry_after_s, 0);
            assert_non_null(strstr(last.error.detail, "'n0'"));
            script_pass(DEAD_S);
        }
        virtual_split_end();
        SCRIPT_AWAIT(virtual_split_has_healed());
        assert_int_equal(read_run(2, id), ANSWER_OK);
        virtual_cluster_stop();
    }
}

SCENARIO(a_run_that_a_node_accepts_while_it_is_cut_off_is_not_unknown)
{
    begin_cluster(3, 2, "");
    script_set_minority_wait(HOUR_S);
    virtual_split_begin(BIT(2));
    script_pass(DEAD_S);
    assert_int_equal(read_run(0, script_accept(2, "").id), ANSWER_STARTING);
    assert_non_null(strstr(last.error.detail, "'n2'"));
    virtual_cluster_stop();
}

SCENARIO(nor_is_it_unknown_if_the_clock_of_that_node_is_behind)
{
    begin_cluster(3, 2, "");
    script_set_minority_wait(HOUR_S);
    virtual_hosts[0].wall_off_us = 50 * 1000000;
    script_pass(60);
    virtual_split_begin(BIT(2));
    script_pass(25); /* less than the clocks differ */
    assert_false(virtual_node_sees(&virtual_hosts[0], &virtual_hosts[2]));
    assert_int_equal(read_run(0, script_accept(2, "").id), ANSWER_STARTING);
    virtual_cluster_stop();
}

SCENARIO(a_run_whose_copies_are_all_on_dead_nodes_is_not_unknown_while_they_count)
{
    begin_cluster(5, 2, "");
    const struct run run = script_accept(0, "");
    const size_t replica = script_host_of(script_record(0, run.id).replica_nodes[0]);
    const size_t reader = replica == 1 ? 2 : 1;
    script_power_off(replica);
    script_power_off(0);
    script_pass(DEAD_S);
    assert_int_equal(read_run(reader, run.id), ANSWER_STARTING);
    script_set_repair_after(1);
    script_pass(5);
    assert_int_equal(read_run(reader, run.id), ANSWER_UNKNOWN_RUN);
    virtual_cluster_stop();
}

SCENARIO(one_dead_node_of_three_leaves_unknown_ids_unknown)
{
    for (uint32_t replicas = 1; replicas <= 3; replicas++) {
        begin_cluster(3, replicas, "");
        const struct ulid of_live = mistype_id(script_accept(1, "").id);
        const struct ulid of_dead = mistype_id(script_accept(2, "").id);
        script_power_off(2);
        assert_int_equal(read_run(0, of_live), ANSWER_UNKNOWN_RUN);
        SCRIPT_AWAIT(!virtual_node_sees(&virtual_hosts[0], &virtual_hosts[2]));
        assert_int_equal(read_run(0, of_live), ANSWER_UNKNOWN_RUN);
        assert_int_equal(read_run(1, of_live), ANSWER_UNKNOWN_RUN);
        assert_int_equal(read_run(0, of_dead),
                         replicas == 1 ? ANSWER_STARTING : ANSWER_UNKNOWN_RUN);
        virtual_cluster_stop();
    }
}

/* ---- idempotency keys ---- */

SCENARIO(a_key_stays_with_the_run_of_a_silent_entry_node)
{
    struct script_answer second;

    begin_cluster(3, 1, "");
    const struct ulid id = script_accept(0, "key").id;
    script_pass(STRANDED_S);
    script_intercept(1, 0, "where", VIRTUAL_RESET);
    script_submit(1, "key", &second);
    SCRIPT_AWAIT(second.came);
    assert_int_equal(second.code, ANSWER_KEY_IN_FLIGHT);
    script_intercept(1, 0, "where", VIRTUAL_DELIVERED);
    assert_true(ulid_eq(script_accept(1, "key").id, id));
    virtual_cluster_stop();
}

SCENARIO(a_key_stays_with_a_run_whose_entry_node_is_dead_and_whose_new_owner_is_silent)
{
    struct script_answer second;

    begin_cluster(3, 2, "");
    const struct ulid id = script_accept(0, "key").id;
    const size_t owner = script_host_of(script_record(0, id).replica_nodes[0]);
    const size_t other = 3 - owner;
    script_intercept(owner, other, "replicate", VIRTUAL_RESET);
    script_intercept(other, owner, "where", VIRTUAL_RESET);
    script_power_off(0);
    script_pass(STRANDED_S);
    script_submit(other, "key", &second);
    SCRIPT_AWAIT(second.came);
    assert_int_equal(second.code, ANSWER_KEY_IN_FLIGHT);
    script_intercept(other, owner, "where", VIRTUAL_DELIVERED);
    assert_true(ulid_eq(script_accept(other, "key").id, id));
    virtual_cluster_stop();
}

/* ---- deleting a run ---- */

/* Deletes a run at n1, which cannot find out whether the run's batch or root exists. */
static void delete_beside_silent_members(struct ulid id)
{
    script_intercept(1, 0, "where", VIRTUAL_RESET);
    assert_int_equal(delete_run(1, id), ANSWER_STARTING);
    assert_non_null(strstr(last.error.detail, "'n0'"));
    script_intercept(1, 0, "where", VIRTUAL_DELIVERED);
    assert_int_equal(delete_run(1, id), ANSWER_CONFLICT);
}

/* Makes n1 forget its replica of a run, as if that run had other replica nodes. */
static void delete_replica(struct ulid id)
{
    script_intercept(0, 1, "replicate", VIRTUAL_RESET);
    runs_delete_replica(begin_request(1), id);
    SCRIPT_AWAIT(script_record(1, id).epoch == 0);
}

SCENARIO(a_run_is_not_deleted_alone_while_the_owner_of_its_batch_is_silent)
{
    begin_cluster(2, 2, ONLY_ON("n0"));
    const struct ulid batch = script_accept_batch(0, "{\"count\":1}").id;
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_finish(0);
    SCRIPT_AWAIT(script_record(1, batch).state == RUN_SUCCEEDED &&
                 script_record(1, ulid_plus(batch, 1)).state == RUN_SUCCEEDED);
    delete_replica(batch);
    delete_beside_silent_members(ulid_plus(batch, 1));
    virtual_cluster_stop();
}

static void on_began(const struct virtual_host *h, struct ulid run, uint32_t attempt)
{
    script_seen.starts++;
    last.id = run;
}

/* Lets the run that has started last end on n0, and returns the step that follows it. */
static struct ulid start_next_step(void)
{
    const unsigned starts = script_seen.starts;

    virtual_box_began = on_began;
    script_finish(0);
    SCRIPT_AWAIT(script_seen.starts == starts + 1);
    return last.id;
}

SCENARIO(a_step_is_not_deleted_while_the_owner_of_its_root_is_silent)
{
    begin_cluster(2, 2, ONLY_ON("n0"));
    script_apply_named(0, "step", ONLY_ON("n0") AFTER_JOB);
    script_apply_named(0, "end", ONLY_ON("n0") ",\"triggers\":{\"after\":[{\"job\":\"step\"}]}");
    const struct ulid root = script_accept(0, "").id;
    SCRIPT_AWAIT(script_seen.starts == 1);
    const struct ulid step = start_next_step();
    (void)start_next_step();
    script_pass(2);
    delete_replica(root);
    delete_beside_silent_members(step);
    virtual_cluster_stop();
}

/* ---- cancelling a pipeline ---- */

static bool has_pipeline_ended(struct ulid root)
{
    const struct run run = script_record(0, root);

    return run_find_pipeline_entry(&run)->state != RUN_OUTBOX_WAITING;
}

/* Starts a pipeline on n0, whose root has submitted a run at n2. That run executes on n1. */
static struct ulid start_pipeline_with_child(struct ulid *ret_child)
{
    begin_cluster(3, 3, ONLY_ON("n0"));
    script_apply_named(0, "step", ONLY_ON("n0") AFTER_JOB);
    script_apply_named(0, "child", ONLY_ON("n1"));
    const struct ulid root = script_accept(0, "").id;
    script_pass(2);
    const struct runs_submit_args args = { .job = STR("child"),
                                           .cause = { .run = root, .job = STR("job") } };
    runs_submit(begin_request(2), &args, on_record, NULL);
    assert_int_equal(await_answer(), ANSWER_OK);
    *ret_child = last.id;
    SCRIPT_AWAIT(script_seen.starts == 2);
    (void)start_next_step();
    return root;
}

SCENARIO(a_pipelines_cancel_reaches_a_submitted_run_that_is_about_to_fail_over)
{
    struct ulid child;
    const struct ulid root = start_pipeline_with_child(&child);

    virtual_node_leave(&virtual_hosts[2]);
    SCRIPT_AWAIT(!virtual_node_sees(&virtual_hosts[0], &virtual_hosts[2]));
    assert_int_equal(script_record(0, child).epoch, 1);
    pipelines_cancel(begin_request(0), CALLER_NODE, root, on_text, NULL);
    assert_int_equal(await_answer(), ANSWER_OK);
    SCRIPT_AWAIT(script_record(0, child).state == RUN_CANCELLED);
    SCRIPT_AWAIT(has_pipeline_ended(root));
    virtual_cluster_stop();
}

SCENARIO(a_pipelines_cancel_reaches_a_submitted_run_of_a_member_that_was_hidden)
{
    struct ulid child;
    const struct ulid root = start_pipeline_with_child(&child);

    script_intercept(0, 2, NULL, VIRTUAL_TLS_REFUSED);
    (void)read_run(0, mistype_id(root));
    assert_true(member_find(virtual_hosts[0].node, STR("n2"))->hidden);
    pipelines_cancel(begin_request(0), CALLER_NODE, root, on_text, NULL);
    assert_int_equal(await_answer(), ANSWER_OK);
    script_pass(10);
    script_intercept(0, 2, NULL, VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(script_record(2, child).state == RUN_CANCELLED);
    SCRIPT_AWAIT(has_pipeline_ended(root));
    virtual_cluster_stop();
}
