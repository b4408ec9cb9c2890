/* A batch that fails over to a node which lacks some of its runs, on whole nodes. */
#include "agent/runs/replicas/uv_ownership.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

static void finish_all_programs(void)
{
    for (size_t host = 0; host < SCRIPT_HOSTS; host++) {
        script_finish(host);
    }
}

static void delete_replica(size_t host, struct ulid id)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);

    runs_delete_replica(virtual_hosts[host].node, id);
    (void)virtual_be(was);
    SCRIPT_AWAIT(script_record(host, id).epoch == 0);
}

SCENARIO(a_succeeded_line_is_not_executed_again_by_a_successor_that_lacks_its_record)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("batch failover"), .nodes = 4, .replicas = 3 });
    script_apply(0, "");
    const struct run batch = script_accept_batch(0, "{\"count\":3,\"batch\":{\"concurrency\":1}}");
    const struct ulid line = ulid_plus(batch.id, 1);
    const size_t successor = script_host_of(batch.replica_nodes[0]);
    SCRIPT_AWAIT(script_seen.starts == 1);
    finish_all_programs();
    SCRIPT_AWAIT(script_seen.starts == 2 && script_record(successor, line).state == RUN_SUCCEEDED);
    script_pass(1);
    const unsigned lost = (unsigned)virtual_boxes_len(&virtual_hosts[0], true);
    script_power_off(0);
    /* The node with the record must not become a replica node of the repeated line. */
    script_intercept(successor, script_host_of(batch.replica_nodes[1]), "replicate", VIRTUAL_RESET);
    delete_replica(successor, line);
    SCRIPT_AWAIT(script_owns_run(successor, batch.id));
    for (unsigned s = 0; s < 30; s++) {
        script_pass(1);
        finish_all_programs();
    }
    assert_int_equal(script_record(successor, batch.id).state, RUN_SUCCEEDED);
    assert_int_equal(script_seen.starts, 3 + lost);
    virtual_cluster_stop();
}

/* The first line's records are on the owner, which dies, and on a node that is off for a while.
 * The successor lacks so many lines. */
static void play_line_on_missing_nodes(unsigned lacked, unsigned off_s)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("batch failover"), .nodes = 5, .replicas = 2 });
    script_apply(0, ",\"prefer\":[\"node.name=n0\"]");
    const struct run batch = script_accept_batch(0, "{\"count\":3,\"batch\":{\"concurrency\":1}}");
    const size_t former = script_host_of(batch.replica_nodes[0]);
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_finish(0);
    SCRIPT_AWAIT(script_seen.starts == 2);
    script_pass(1);
    const struct run first = script_record(0, ulid_plus(batch.id, 1));
    virtual_node_leave(&virtual_hosts[former]);
    SCRIPT_AWAIT(script_record(0, batch.id).replica_nodes[0] != batch.replica_nodes[0]);
    const size_t successor = script_host_of(script_record(0, batch.id).replica_nodes[0]);
    script_pass(1);
    script_power_off(0);
    for (unsigned i = 1; i <= lacked; i++) {
        delete_replica(successor, ulid_plus(batch.id, i));
    }
    SCRIPT_AWAIT(script_owns_run(successor, batch.id));
    script_pass(off_s);
    virtual_node_start(&virtual_hosts[former]);
    for (unsigned s = 0; s < 60; s++) {
        script_pass(1);
        finish_all_programs();
    }
    assert_int_equal(script_record(successor, batch.id).state, RUN_SUCCEEDED);
    for (size_t host = 1; host < SCRIPT_HOSTS; host++) {
        const struct run now = script_record(host, first.id);
        assert_true(now.epoch == 0 || now.ended_us == first.ended_us);
    }
    virtual_cluster_stop();
}

SCENARIO(a_line_before_a_known_line_waits_for_the_missing_nodes)
{
    play_line_on_missing_nodes(1, 60);
}

SCENARIO(the_lines_after_the_last_known_line_wait_for_the_missing_nodes)
{
    play_line_on_missing_nodes(2, 3);
    play_line_on_missing_nodes(2, 60);
}

/* Only the other replica node has the line, which may start once. It is lost if its executor is the
 * owner that dies. */
static void play_unfinished_line(size_t executor)
{
    char document[128];

    script_begin(
        &(struct script_cluster){ .seed = test_seed("batch failover"), .nodes = 4, .replicas = 3 });
    (void)snprintf(document, sizeof document,
                   ",\"retries\":{\"max\":0},\"prefer\":[\"node.name=n%zu\"]", executor);
    script_apply(0, document);
    const struct run batch = script_accept_batch(0, "{\"count\":2,\"batch\":{\"concurrency\":1}}");
    const struct ulid line = ulid_plus(batch.id, 1);
    const size_t successor = script_host_of(batch.replica_nodes[0]);
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_pass(1);
    script_power_off(0);
    delete_replica(successor, line);
    SCRIPT_AWAIT(script_owns_run(successor, batch.id));
    script_pass(90);
    for (unsigned s = 0; s < 30; s++) {
        script_pass(1);
        finish_all_programs();
    }
    assert_int_equal(script_record(successor, batch.id).state,
                     executor == 0 ? RUN_FAILED : RUN_SUCCEEDED);
    assert_int_equal(script_seen.starts, 2);
    virtual_cluster_stop();
}

SCENARIO(an_unfinished_line_is_not_created_again_by_a_successor_that_lacks_its_record)
{
    for (size_t executor = 0; executor < 4; executor++) {
        play_unfinished_line(executor);
    }
}

static int fail_program(const struct virtual_execution *x, struct str payload, struct buf *output)
{
    return 1;
}

/* In the retry, the first line fails again on a node whose clock is behind. Then the owner
 * restarts.
 */
SCENARIO(a_retried_batch_retries_each_line_once_whatever_the_clocks)
{
    struct script_answer answer;

    script_begin(
        &(struct script_cluster){ .seed = test_seed("batch failover"), .nodes = 2, .replicas = 2 });
    virtual_program = fail_program;
    script_apply(0, ",\"require\":[\"node.name=n1\"]");
    const struct ulid id = script_accept_batch(0, "{\"count\":3,\"batch\":{\"concurrency\":1}}").id;
    virtual_hosts[1].wall_off_us = 50 * 1000000;
    while (script_record(0, id).state != RUN_FAILED) {
        script_pass(1);
        script_finish(1);
    }
    virtual_hosts[1].wall_off_us = 0;
    script_retry(0, id, &answer);
    SCRIPT_AWAIT(script_seen.starts == 4);
    script_finish(1);
    SCRIPT_AWAIT(script_seen.starts == 5);
    script_pass(1);
    script_power_off(0);
    virtual_node_start(&virtual_hosts[0]);
    for (unsigned s = 0; s < 30; s++) {
        script_pass(1);
        script_finish(1);
    }
    for (unsigned i = 1; i <= 3; i++) {
        assert_int_equal(script_record(0, ulid_plus(id, i)).user_retries, 1);
    }
    assert_int_equal(script_record(0, id).state, RUN_FAILED);
    virtual_program = NULL;
    virtual_cluster_stop();
}

static unsigned started_programs;

static int fail_all_but_first_line_once(const struct virtual_execution *x, struct str payload,
                                        struct buf *output)
{
    return started_programs++ != 0 && x->attempt == 1;
}

static enum answer_code retry_run(struct ulid id)
{
    struct script_answer answer;

    script_retry(0, id, &answer);
    SCRIPT_AWAIT(answer.came);
    return answer.code;
}

/* Retention has deleted the line that succeeded. A failed line then succeeds by itself, on a clock
 * that is behind, and must not pass for the deleted line. */
SCENARIO(a_batch_that_lacks_a_succeeded_line_is_not_retried_whatever_the_clocks)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("batch failover"), .nodes = 1, .replicas = 1 });
    virtual_program = fail_all_but_first_line_once;
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 100000;
    script_set_retention(1, 0);
    script_apply(0, "");
    const struct ulid id = script_accept_batch(0, "{\"count\":3,\"batch\":{\"concurrency\":1}}").id;
    SCRIPT_AWAIT(script_record(0, id).state == RUN_FAILED);
    SCRIPT_AWAIT(script_record(0, ulid_plus(id, 1)).epoch == 0);
    script_set_retention(3600, 0);
    virtual_hosts[0].wall_off_us = -59 * 1000000;
    assert_int_equal(retry_run(ulid_plus(id, 2)), ANSWER_OK);
    SCRIPT_AWAIT(script_record(0, ulid_plus(id, 2)).state == RUN_SUCCEEDED);
    assert_true(script_record(0, ulid_plus(id, 2)).ended_us < script_record(0, id).ended_us);
    assert_int_equal(retry_run(id), ANSWER_CONFLICT);
    virtual_program = NULL;
    virtual_cluster_stop();
}
