/* The choice of replica nodes in a cluster with zones, on whole nodes (tests/lib/virtual_script.h).
 * n0 and n2 are in one zone, and n1 is alone in the other. */
#include "agent/runs/replicas/uv_replication.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

static void begin_cluster(void)
{
    script_begin_in_zones(&(struct script_cluster){ test_seed("zones"), 3, 2, 1 }, 2);
    script_apply(0, "");
    script_pass(5);
}

static size_t find_replica_host_of_new_run(void)
{
    return script_host_of(script_accept(0, "").replica_nodes[0]);
}

SCENARIO(a_slow_node_gets_replicas_if_no_other_zone_has_a_quick_node)
{
    begin_cluster();
    struct node *n = virtual_hosts[0].node;
    (void)virtual_be(&virtual_hosts[0]);
    runs_record_peer_latency(n, virtual_hosts[1].node->id32,
                             loop_now_ms(n->loop) - UINT64_C(2) * RUNS_SLOW_MS);
    assert_int_equal(find_replica_host_of_new_run(), 1);
    virtual_cluster_stop();
}

SCENARIO(submits_pass_over_a_node_of_another_zone_until_it_responds_again)
{
    begin_cluster();
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    (void)script_accept(0, ""); /* waits for the timeout */
    struct script_answer answer;
    script_submit(0, "", &answer);
    script_pass(1);
    assert_true(answer.came);
    assert_int_equal(script_host_of(answer.run.replica_nodes[0]), 2);
    script_intercept(0, 1, "replicate", VIRTUAL_DELIVERED);
    script_pass(20);
    assert_int_equal(find_replica_host_of_new_run(), 1);
    virtual_cluster_stop();
}
