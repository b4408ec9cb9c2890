/* Nodes that meet for the first time, on whole nodes (tests/lib/virtual_script.h). */
#include "agent/cluster/uv_roster.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_split.h"

static void begin_cluster(uint32_t nodes)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("first join"), .nodes = nodes, .replicas = 2 });
}

static size_t count_jobs(size_t host)
{
    return table_count(table_core(virtual_hosts[host].node->table), TABLE_JOB);
}

static void start_with_job(size_t host, const char *job)
{
    virtual_split_begin(BIT(host));
    virtual_node_start(&virtual_hosts[host]);
    script_pass(5);
    script_apply_named(host, job, "");
    script_pass(5);
    virtual_split_end();
}

SCENARIO(two_sides_with_data_stay_apart_also_beside_an_empty_node)
{
    begin_cluster(2);
    script_apply_named(0, "real", "");
    start_with_job(2, "trial");
    SCRIPT_AWAIT(virtual_node_sees(&virtual_hosts[0], &virtual_hosts[2]));
    virtual_node_start(&virtual_hosts[3]);
    script_pass(60);
    for (size_t i = 0; i < 4; i++) {
        assert_int_equal(count_jobs(i), 1);
    }
    assert_int_equal(roster_count_replica_nodes(virtual_hosts[0].node) +
                         roster_count_replica_nodes(virtual_hosts[2].node),
                     4);
    assert_int_equal(roster_find_identity_problem(virtual_hosts[0].node), ROSTER_NO_DOUBT);
    virtual_cluster_stop();
}

SCENARIO(an_empty_cluster_takes_a_node_with_data)
{
    begin_cluster(2);
    start_with_job(2, "trial");
    SCRIPT_AWAIT(count_jobs(0) == 1 && count_jobs(1) == 1);
    virtual_cluster_stop();
}

SCENARIO(members_that_get_their_first_data_in_a_split_stay_one_cluster)
{
    begin_cluster(1);
    virtual_node_start(&virtual_hosts[1]);
    SCRIPT_AWAIT(roster_get_disk_id(virtual_hosts[0].node, virtual_hosts[1].node->id32) != 0 &&
                 roster_get_disk_id(virtual_hosts[1].node, virtual_hosts[0].node->id32) != 0);
    virtual_split_begin(BIT(1));
    script_apply_named(0, "one", "");
    script_apply_named(1, "other", "");
    script_pass(100);
    virtual_split_end();
    SCRIPT_AWAIT(count_jobs(0) == 2 && count_jobs(1) == 2);
    virtual_cluster_stop();
}

SCENARIO(a_member_returns_after_all_other_disks_were_replaced)
{
    begin_cluster(3);
    script_apply_named(0, "one", "");
    script_pass(5);
    script_power_off(2);
    for (size_t i = 0; i < 2; i++) {
        script_replace_disk(i);
        script_pass(30);
    }
    script_apply_named(0, "other", "");
    virtual_node_start(&virtual_hosts[2]);
    SCRIPT_AWAIT(count_jobs(2) == 2);
    virtual_cluster_stop();
}

static bool has_refused_member(size_t host)
{
    LIST_EACH (pos, member_list(virtual_hosts[host].node)) {
        if (LIST_ITEM(pos, struct member, link)->foreign) {
            return true;
        }
    }
    return false;
}

/* The job reaches the others before the origin's row and the roster's rows do. */
SCENARIO(data_that_comes_in_a_clusters_first_moment_parts_no_nodes)
{
    for (uint64_t seed = 1; seed <= 8; seed++) {
        script_begin(&(struct script_cluster){ .seed = seed, .nodes = 1, .replicas = 2 });
        for (size_t i = 1; i < 3; i++) {
            virtual_node_start(&virtual_hosts[i]);
            for (unsigned ms = 0;
                 ms < 9000 && !virtual_node_sees(&virtual_hosts[0], &virtual_hosts[i]); ms++) {
                virtual_run(virtual_now_us() + 1000);
            }
        }
        script_apply_named(0, "one", "");
        for (unsigned step = 0; step < 300; step++) {
            virtual_run(virtual_now_us() + 10000);
            assert_false(has_refused_member(0) || has_refused_member(1) || has_refused_member(2));
        }
        virtual_cluster_stop();
    }
}
