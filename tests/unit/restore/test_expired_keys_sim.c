/* Idempotency keys whose runs retention has deleted, on whole nodes (tests/lib/virtual_script.h).
 */
#include "agent/runs/uv_runs.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

enum { DAY_S = 86400 };

/* Returns the id of a run with the key "key", which has ended and is deleted on all nodes. */
static struct ulid expire_keyed_run(uint32_t nodes, uint64_t age_s, uint64_t bytes)
{
    script_begin(&(struct script_cluster){ test_seed("expired keys"), nodes, 2, 1 });
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 100000;
    virtual_jobs.write_permille = 1000;
    script_apply(0, "");
    const struct ulid id = script_accept(0, "key").id;
    script_pass(15); /* a younger claim is not taken from its run anyway */
    runs_note_result_read(virtual_hosts[0].node, id);
    script_set_retention(age_s, bytes);
    for (size_t host = 0; host < nodes; host++) {
        SCRIPT_AWAIT(script_record(host, id).epoch == 0);
    }
    return id;
}

static void assert_key_names(size_t host, struct ulid id)
{
    const struct run run = script_accept(host, "key");

    assert_true(ulid_eq(run.id, id));
    assert_true(run.is_deleted);
    assert_int_equal(run.state, RUN_SUCCEEDED);
    assert_string_equal(run.job, "job");
}

SCENARIO(a_key_outlasts_retention_on_a_single_node)
{
    assert_key_names(0, expire_keyed_run(1, DAY_S, 1));
    virtual_cluster_stop();
}

SCENARIO(a_key_outlasts_retention_by_age_at_every_node)
{
    const struct ulid id = expire_keyed_run(5, 20, 0);

    for (size_t host = 0; host < 5; host++) {
        assert_key_names(host, id);
    }
    virtual_cluster_stop();
}

SCENARIO(a_key_outlasts_retention_by_size_and_the_death_of_the_owner)
{
    const struct ulid id = expire_keyed_run(4, DAY_S, 1);

    script_power_off(0);
    script_pass(30);
    for (size_t host = 1; host < 4; host++) {
        assert_key_names(host, id);
    }
    virtual_cluster_stop();
}

SCENARIO(such_a_key_outlasts_all_nodes_that_had_its_run)
{
    const struct ulid id = expire_keyed_run(2, DAY_S, 1);

    virtual_node_start(&virtual_hosts[2]);
    virtual_node_start(&virtual_hosts[3]);
    script_pass(20);
    for (size_t host = 0; host < 2; host++) {
        virtual_node_hand_over(&virtual_hosts[host]);
        SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
    }
    script_pass(20);
    assert_key_names(3, id);
    virtual_cluster_stop();
}
