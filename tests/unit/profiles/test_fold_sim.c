/* What nodes have learned outlives them, on whole nodes (tests/lib/virtual_script.h). */
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "agent/executor/uv_learn.h"
#include "agent/table/uv_table_internal.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_snapshot.h"
#include "tests/lib/virtual_split.h"

static void begin_cluster(uint32_t nodes)
{
    script_begin(
        &(struct script_cluster){ .seed = test_seed("fold"), .nodes = nodes, .replicas = 2 });
}

/* Lets a run of "job" end on that host, without the cost of a whole run. */
static void end_runs(size_t host, unsigned count)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    struct run run = { .job = "job", .revision = 1, .attempt = 1 };
    const struct job_result result = { .reason = RUN_REASON_EXIT };

    for (unsigned i = 0; i < count; i++) {
        learn_ended(virtual_hosts[host].node, &run, &result, NULL, NULL);
    }
    (void)virtual_be(was);
}

static uint64_t count_runs(size_t host)
{
    struct route_newest newest = { .runs = 0 };

    (void)route_learn_newest(learn_model(virtual_hosts[host].node), STR("job"), &newest);
    return newest.runs;
}

static size_t count_rows(size_t host, unsigned type)
{
    return table_count(table_core(virtual_hosts[host].node->table), type);
}

/* Waits until all running nodes have these numbers, and checks that they keep them. */
static void await_everywhere(uint64_t runs, size_t rows, size_t folds)
{
    for (unsigned pass = 0; pass < 2; pass++) {
        for (size_t i = 0; i < SCRIPT_HOSTS; i++) {
            SCRIPT_AWAIT(virtual_hosts[i].node == NULL ||
                         (count_runs(i) == runs && count_rows(i, TABLE_PROFILE) == rows &&
                          count_rows(i, TABLE_FOLD) == folds));
        }
        script_pass(pass == 0 ? 30 : 0);
    }
}

static void leave_cluster(size_t host)
{
    virtual_node_hand_over(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
}

static void start_node(size_t host)
{
    virtual_node_start(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[host]));
    script_pass(10);
}

static void ignore_answer(void *arg, const struct answer_error *error, struct str text)
{
}

static void forget_node(size_t at, size_t host)
{
    SCRIPT_AWAIT(!virtual_node_sees(&virtual_hosts[at], &virtual_hosts[host]));
    struct virtual_host *was = virtual_be(&virtual_hosts[at]);
    roster_remove_node(virtual_hosts[at].node, str_of(virtual_hosts[host].name), ignore_answer,
                       NULL);
    (void)virtual_be(was);
}

SCENARIO(a_leave_hands_over_the_rows_that_were_held_back)
{
    begin_cluster(3);
    end_runs(2, 1);
    end_runs(2, 4); /* these wait for the row's interval */
    leave_cluster(2);
    assert_int_equal(count_runs(0), 5);
    assert_int_equal(count_runs(1), 5);
    await_everywhere(5, 0, 1);
    virtual_cluster_stop();
}

SCENARIO(a_machine_comes_back_with_its_rows_or_without)
{
    begin_cluster(3);
    end_runs(2, 5);
    leave_cluster(2);
    await_everywhere(5, 0, 1);
    start_node(2);
    await_everywhere(5, 0, 1);
    end_runs(2, 2);
    await_everywhere(7, 1, 1);
    leave_cluster(2);
    await_everywhere(7, 0, 1);
    virtual_node_lose_disk(&virtual_hosts[2]);
    start_node(2);
    end_runs(2, 1);
    await_everywhere(8, 1, 1);
    virtual_cluster_stop();
}

SCENARIO(a_missing_machine_keeps_its_row_until_it_is_forgotten)
{
    begin_cluster(3);
    end_runs(2, 1);
    await_everywhere(1, 1, 0);
    script_power_off(2);
    script_pass(120);
    await_everywhere(1, 1, 0);
    forget_node(0, 2);
    await_everywhere(1, 0, 1);
    virtual_cluster_stop();
}

SCENARIO(both_sides_of_a_split_fold_each_other)
{
    begin_cluster(4);
    script_set_minority_wait(0);
    for (size_t i = 0; i < 4; i++) {
        end_runs(i, 1U << i);
    }
    await_everywhere(15, 4, 0);
    virtual_split_begin(BIT(2) | BIT(3));
    for (size_t i = 0; i < 4; i++) {
        forget_node(i ^ 2, i);
    }
    SCRIPT_AWAIT(count_rows(0, TABLE_FOLD) == 1 && count_rows(2, TABLE_FOLD) == 1);
    end_runs(0, 16);
    script_pass(20);
    virtual_split_end();
    SCRIPT_AWAIT(virtual_split_has_healed());
    await_everywhere(31, 1, 1);
    virtual_cluster_stop();
}

SCENARIO(a_long_absence_and_a_backup_bring_no_row_back)
{
    begin_cluster(5);
    script_set_table_tombstone(120);
    end_runs(4, 3);
    await_everywhere(3, 1, 0);
    script_pass(60);
    virtual_snapshot_take(&virtual_hosts[1]);
    script_power_off(2);
    leave_cluster(4);
    await_everywhere(3, 0, 1);
    script_pass(180);
    start_node(2);
    await_everywhere(3, 0, 1);
    script_power_off(1);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[1]));
    virtual_snapshot_restore(&virtual_hosts[1]);
    start_node(1);
    await_everywhere(3, 0, 1);
    virtual_cluster_stop();
}

SCENARIO(received_rows_share_a_commit_and_survive_a_stop)
{
    begin_cluster(2);
    script_pass(90); /* the nodes write their first rows of history */
    const uint64_t before = virtual_hosts[0].node->table->commits;
    for (unsigned i = 1; i <= 10; i++) {
        end_runs(1, 1);
        script_pass(12);
        assert_int_equal(count_runs(0), i);
    }
    assert_in_range(virtual_hosts[0].node->table->commits - before, 1, 3);
    script_power_off(1);
    virtual_node_quit(&virtual_hosts[0]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    virtual_node_start(&virtual_hosts[0]);
    assert_int_equal(count_runs(0), 10);
    virtual_cluster_stop();
}
