/* Deleted runs on whole nodes (tests/lib/virtual_script.h). */
#include "agent/cluster/uv_fitness.h"
#include "agent/runs/replicas/uv_replication.h"
#include "agent/runs/retention/uv_delete.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

#define ONLY_ON(node) ",\"require\":[\"node.name=" node "\"]"

static void begin_cluster(uint32_t nodes, const char *document)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("delete"), .nodes = nodes, .replicas = nodes });
    script_apply(0, document);
}

static void on_deleted(void *arg, const struct answer_error *error, struct str text)
{
    *(struct script_answer *)arg =
        (struct script_answer){ .came = true, .code = error != NULL ? error->code : ANSWER_OK };
}

static enum answer_code delete_run(size_t host, struct ulid id)
{
    static const struct caller anybody;
    struct script_answer answer = { .came = false };
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);

    runs_delete(virtual_hosts[host].node, &anybody, id, on_deleted, &answer);
    (void)virtual_be(was);
    SCRIPT_AWAIT(answer.came);
    return answer.code;
}

static void await_state(size_t first, size_t last, struct ulid id, enum run_state state)
{
    for (size_t host = first; host <= last; host++) {
        SCRIPT_AWAIT(script_record(host, id).state == state);
    }
}

/* Submits a run at n0, and lets it succeed there. */
static struct ulid complete_run(size_t nodes)
{
    const struct ulid id = script_accept(0, "key").id;

    await_state(0, nodes - 1, id, RUN_RUNNING);
    assert_int_equal(delete_run(0, id), ANSWER_CONFLICT);
    script_finish(0);
    await_state(0, nodes - 1, id, RUN_SUCCEEDED);
    return id;
}

static void start_node(size_t host)
{
    struct virtual_host *h = &virtual_hosts[host];

    SCRIPT_AWAIT(virtual_node_is_down(h));
    virtual_node_start(h);
    SCRIPT_AWAIT(virtual_node_is_ready(h) && fitness_is_active(h->node));
}

static void assert_deleted(size_t host, struct ulid id)
{
    const struct run replayed = script_accept(host, "key");

    assert_true(ulid_eq(replayed.id, id) && replayed.is_deleted);
    assert_int_equal(script_record(host, id).epoch, 0);
    assert_false(runs_is_in_local_queue(virtual_hosts[host].node, id));
}

SCENARIO(the_key_of_a_lone_nodes_deleted_run_holds_after_a_restart_and_a_join)
{
    begin_cluster(1, "");
    const struct ulid id = complete_run(1);
    assert_int_equal(delete_run(0, id), ANSWER_OK);
    assert_int_equal(delete_run(0, id), ANSWER_UNKNOWN_RUN);
    script_power_off(0);
    start_node(0);
    assert_deleted(0, id);
    start_node(1);
    script_pass(20);
    assert_deleted(1, id);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_replica_that_missed_end_and_deletion_does_not_fail_over)
{
    begin_cluster(3, ONLY_ON("n0"));
    const struct ulid id = script_accept(0, "key").id;
    await_state(0, 2, id, RUN_RUNNING);
    script_power_off(2);
    script_finish(0);
    await_state(0, 1, id, RUN_SUCCEEDED);
    assert_int_equal(delete_run(0, id), ANSWER_OK);
    assert_int_equal(script_record(1, id).epoch, 0);
    script_power_off(0);
    start_node(2);
    script_pass(90);
    assert_deleted(1, id);
    assert_deleted(2, id);
    start_node(0);
    assert_deleted(0, id);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_former_owner_does_not_resume_a_run_that_its_successor_deleted)
{
    begin_cluster(2, ONLY_ON("n1"));
    const struct ulid id = script_accept(0, "key").id;
    await_state(0, 1, id, RUN_RUNNING);
    script_power_off(0);
    SCRIPT_AWAIT(script_owns_run(1, id));
    script_finish(1);
    await_state(1, 1, id, RUN_SUCCEEDED);
    assert_int_equal(delete_run(1, id), ANSWER_OK);
    start_node(0);
    script_pass(90);
    assert_deleted(0, id);
    assert_deleted(1, id);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_replica_node_deletes_the_run_of_a_missing_owner)
{
    begin_cluster(2, ONLY_ON("n0"));
    const struct ulid id = complete_run(2);
    script_power_off(0);
    assert_int_equal(delete_run(1, id), ANSWER_OK);
    start_node(0);
    assert_deleted(0, id);
    virtual_cluster_stop();
}

static void on_replicated(void *arg, const struct peer_call_end *end)
{
    *(bool *)arg = end->rc == 0;
}

SCENARIO(a_late_replica_does_not_bring_the_run_back)
{
    AUTO_BUF struct buf record = BUF_INIT(PEER_MSG_MAX);
    AUTO_BUF struct buf message = BUF_INIT(PEER_MSG_MAX);
    struct json_w w;
    struct script_answer answer = { .came = false };

    begin_cluster(2, ONLY_ON("n0"));
    const struct run run = script_record(0, complete_run(2));
    assert_int_equal(delete_run(0, run.id), ANSWER_OK);
    json_w_init(&w, &record, false);
    run_to_record(&w, &run);
    peer_replica_begin_message(&message);
    peer_replica_add_to_message(&message, run.id, PEER_REPLICA_FULL, buf_str(&record), STR("{}"),
                                STR(""), NULL);
    struct node *owner = virtual_hosts[0].node;
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    peer_post(owner, &owner->scope, "n1", "/v1/peer/replicate", &message,
              RUNS_REPLICATION_ANSWER_MS, on_replicated, &answer.came);
    (void)virtual_be(was);
    SCRIPT_AWAIT(answer.came);
    assert_deleted(1, run.id);
    virtual_cluster_stop();
}

SCENARIO(an_executor_drops_a_result_that_it_could_not_report)
{
    struct run attempt;

    begin_cluster(3, ONLY_ON("n2") ",\"retries\":{\"max\":0}");
    const struct ulid id = script_accept(0, "key").id;
    await_state(0, 2, id, RUN_RUNNING);
    virtual_node_kill(&virtual_hosts[2], false);
    await_state(0, 1, id, RUN_LOST);
    assert_int_equal(delete_run(0, id), ANSWER_OK);
    script_power_off(0);
    start_node(2);
    SCRIPT_AWAIT(!executor_remote_attempt(virtual_hosts[2].node, id, &attempt));
    assert_deleted(2, id);
    virtual_cluster_stop();
}

static bool finish_batch(struct ulid id)
{
    script_finish(0);
    return script_record(1, id).state == RUN_SUCCEEDED;
}

SCENARIO(a_batch_goes_with_all_its_runs_and_no_other)
{
    enum { COUNT = 140 }; /* more than the store deletes at once */

    begin_cluster(2, ONLY_ON("n0"));
    const struct ulid id = script_accept_batch(0, "{\"count\":140}").id;
    const struct ulid other = script_accept(0, "").id;
    SCRIPT_AWAIT(finish_batch(id));
    assert_int_equal(delete_run(0, ulid_plus(id, 1)), ANSWER_CONFLICT);
    assert_int_equal(delete_run(0, id), ANSWER_OK);
    for (size_t host = 0; host < 2; host++) {
        for (int64_t i = 0; i <= COUNT; i++) {
            SCRIPT_AWAIT(script_record(host, ulid_plus(id, i)).epoch == 0);
        }
        assert_int_equal(script_record(host, other).epoch, 1);
    }
    virtual_cluster_stop();
}

static size_t count_tombstones_at(int64_t days)
{
    script_power_off(0);
    virtual_hosts[0].wall_off_us = days * 86400 * 1000000;
    start_node(0);
    script_pass(2);
    return table_count(table_core(virtual_hosts[0].node->table), TABLE_DELETED);
}

SCENARIO(a_tombstone_expires_after_retention)
{
    begin_cluster(1, "");
    assert_int_equal(delete_run(0, complete_run(1)), ANSWER_OK);
    assert_int_equal(count_tombstones_at(6), 1);
    assert_int_equal(count_tombstones_at(40), 0);
    virtual_cluster_stop();
}
