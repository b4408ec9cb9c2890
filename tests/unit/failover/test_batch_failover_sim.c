/* A batch that fails over to a node which lacks some of its runs, on whole nodes. */
#include "agent/runs/replicas/uv_ownership.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

static void finish_all_programs(void)
{
    for (size_t host = 0; host < 4; host++) {
        script_finish(host);
    }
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
    struct virtual_host *was = virtual_be(&virtual_hosts[successor]);
    runs_delete_replica(virtual_hosts[successor].node, line);
    (void)virtual_be(was);
    SCRIPT_AWAIT(script_record(successor, line).epoch == 0);
    SCRIPT_AWAIT(script_owns_run(successor, batch.id));
    for (unsigned s = 0; s < 30; s++) {
        script_pass(1);
        finish_all_programs();
    }
    assert_int_equal(script_record(successor, batch.id).state, RUN_SUCCEEDED);
    assert_int_equal(script_seen.starts, 3 + lost);
    virtual_cluster_stop();
}
