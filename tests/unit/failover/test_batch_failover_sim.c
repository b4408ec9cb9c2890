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

SCENARIO(the_lines_after_the_last_known_line_wait_for_a_node_that_restarts)
{
    play_line_on_missing_nodes(2, 3);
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
