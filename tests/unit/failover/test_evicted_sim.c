/* Retention on owners and replica nodes with different limits, on whole nodes. */
#include "agent/cluster/uv_roster.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "agent/runs/uv_runs.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

enum { RUNS = 20, OUTPUT_BYTES = 100000, SMALL_BYTES = 2 * OUTPUT_BYTES, DAY_S = 86400 };

static struct ulid runs[RUNS];
static int exit_code;
static size_t outputs = 1; /* a run writes OUTPUT_BYTES so many times */

static int write_output(const struct virtual_execution *x, struct str payload, struct buf *output)
{
    static const char zeros[OUTPUT_BYTES];

    for (size_t i = 0; i < outputs; i++) {
        assert_int_equal(buf_add(output, zeros, sizeof zeros), 0);
    }
    return exit_code;
}

/* Host 0 owns and executes all runs. */
static void run_on_first_host(int code)
{
    script_apply(0, ",\"require\":[\"node.name=n0\"]");
    virtual_program = write_output;
    exit_code = code;
    for (unsigned i = 0; i < RUNS; i++) {
        runs[i] = script_accept(0, "").id;
        SCRIPT_AWAIT(script_seen.starts == i + 1);
        script_finish(0);
        SCRIPT_AWAIT(script_record(0, runs[i]).ended_us != 0);
        runs_note_result_read(virtual_hosts[0].node, runs[i]);
    }
    script_pass(5);
}

static void run_all(uint32_t nodes, int code)
{
    script_begin(&(struct script_cluster){ test_seed("evicted"), nodes, 2, 1 });
    outputs = 1;
    run_on_first_host(code);
}

/* The hosts from 1 to last_full refuse every output of these runs. */
static void run_all_beside_full_disks(uint32_t nodes, size_t last_full)
{
    script_begin(&(struct script_cluster){ test_seed("evicted"), nodes, 2, 1 });
    for (size_t i = 1; i <= last_full; i++) {
        virtual_hosts[i].disk_room_bytes = 5 * OUTPUT_BYTES;
    }
    outputs = 12; /* so much that it follows the end */
    run_on_first_host(0);
}

static void limit_retention(size_t host, uint64_t bytes)
{
    virtual_hosts[host].retention_bytes = bytes;
    virtual_node_fill_disk(&virtual_hosts[host], false); /* reloads its settings */
}

static unsigned count_records(size_t host)
{
    unsigned count = 0;

    for (size_t i = 0; i < RUNS; i++) {
        count += script_record(host, runs[i]).epoch != 0;
    }
    return count;
}

static unsigned count_ends(size_t host)
{
    unsigned count = 0;

    for (size_t i = 0; i < RUNS; i++) {
        count += script_record(host, runs[i]).ended_us != 0;
    }
    return count;
}

static uint64_t count_lacking(void)
{
    return runs_count_under_replicated(virtual_hosts[0].node);
}

SCENARIO(evicted_replicas_count_as_lacking_until_their_node_has_room)
{
    run_all(2, 0);
    limit_retention(1, SMALL_BYTES);
    script_pass(70);
    assert_in_range(count_records(1), 1, 4);
    assert_int_equal(count_lacking(), RUNS - count_records(1));
    virtual_reset_traffic();
    script_pass(3600);
    assert_int_equal(count_lacking(), RUNS - count_records(1));
    assert_in_range(virtual_get_traffic(NULL).bytes, 0, OUTPUT_BYTES);
    limit_retention(1, 0);
    SCRIPT_AWAIT(count_records(1) == RUNS && count_lacking() == 0);
    virtual_cluster_stop();
}

SCENARIO(evicted_replicas_go_to_a_node_with_room)
{
    run_all(3, 0);
    limit_retention(1, SMALL_BYTES);
    script_pass(90);
    assert_in_range(count_records(1), 1, 4);
    for (size_t i = 0; i < RUNS; i++) {
        assert_true(script_record(1, runs[i]).epoch != 0 || script_record(2, runs[i]).epoch != 0);
    }
    assert_int_equal(count_lacking(), 0);
    virtual_cluster_stop();
}

SCENARIO(an_owner_learns_of_an_eviction_after_both_nodes_have_restarted)
{
    run_all(2, 0);
    script_intercept(1, 0, "evicted", VIRTUAL_RESET);
    limit_retention(1, SMALL_BYTES);
    SCRIPT_AWAIT(count_records(1) <= 4);
    script_power_off(0);
    script_power_off(1);
    script_intercept(1, 0, "evicted", VIRTUAL_DELIVERED);
    virtual_node_start(&virtual_hosts[0]);
    virtual_node_start(&virtual_hosts[1]);
    script_pass(60);
    assert_int_equal(count_lacking(), RUNS - count_records(1));
    virtual_cluster_stop();
}

SCENARIO(a_replica_that_is_evicted_while_its_move_goes_on_counts_as_lacking)
{
    run_all(2, 0);
    virtual_hosts[1].retention_bytes = SMALL_BYTES;
    script_replace_disk(1);
    virtual_hosts[1].disk_us = 400000;
    script_pass(120);
    assert_in_range(count_records(1), 1, 4);
    assert_int_equal(count_lacking(), RUNS - count_records(1));
    virtual_cluster_stop();
}

SCENARIO(replicas_go_when_their_owner_evicts_the_runs)
{
    run_all(2, 0);
    limit_retention(0, SMALL_BYTES);
    script_pass(70);
    assert_in_range(count_records(0), 1, 2);
    for (size_t i = 0; i < RUNS; i++) {
        assert_int_equal(script_record(1, runs[i]).epoch, script_record(0, runs[i]).epoch);
    }
    assert_int_equal(count_lacking(), 0);
    virtual_cluster_stop();
}

SCENARIO(a_run_that_its_owner_has_deleted_lacks_no_replica)
{
    run_all(2, 0);
    limit_retention(1, SMALL_BYTES);
    script_pass(70);
    assert_in_range(count_lacking(), 1, RUNS);
    limit_retention(0, SMALL_BYTES);
    SCRIPT_AWAIT(count_records(0) <= 2);
    script_pass(5);
    assert_int_equal(count_lacking(), 0);
    virtual_cluster_stop();
}

SCENARIO(the_evicted_replicas_of_an_absent_owner_count_as_lacking)
{
    run_all(3, 0);
    const unsigned before = count_records(1);
    script_power_off(0);
    script_pass(30);
    limit_retention(1, SMALL_BYTES);
    script_pass(70);
    assert_int_equal(roster_get_missing_replicas(virtual_hosts[1].node, ROSTER_RUNS),
                     before - count_records(1));
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(roster_get_missing_replicas(virtual_hosts[1].node, ROSTER_RUNS) == 0);
    SCRIPT_AWAIT(count_records(1) + count_records(2) == RUNS);
    virtual_cluster_stop();
}

static void note_answer(void *arg, const struct answer_error *error, const struct run *run,
                        bool replayed)
{
    *(int *)arg = error != NULL ? answer_code_status(error->code) : 200;
}

SCENARIO(a_run_without_a_replica_may_be_on_its_absent_owner)
{
    static int status;

    run_all(2, 0);
    limit_retention(1, SMALL_BYTES);
    script_pass(70);
    script_power_off(0);
    script_pass(100);
    (void)virtual_be(&virtual_hosts[1]);
    runs_get_record_from_any_node(virtual_hosts[1].node, runs[0], note_answer, &status);
    script_pass(5);
    assert_int_equal(status, 503);
    virtual_cluster_stop();
}

SCENARIO(a_leave_does_not_wait_for_replicas_that_fit_nowhere)
{
    run_all(3, 0);
    limit_retention(1, SMALL_BYTES);
    script_pass(90);
    virtual_node_hand_over(&virtual_hosts[2]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[2]));
    SCRIPT_AWAIT(count_lacking() == RUNS - count_records(1));
    virtual_cluster_stop();
}

SCENARIO(a_refused_result_goes_to_a_node_with_room)
{
    run_all_beside_full_disks(3, 1);
    SCRIPT_AWAIT(count_ends(2) == RUNS && count_lacking() == 0);
    script_pass(1);
    assert_int_equal(count_records(1), 0); /* it would take runs over without their results */
    virtual_cluster_stop();
}

SCENARIO(only_the_node_that_has_found_room_keeps_a_record)
{
    run_all_beside_full_disks(3, 2);
    script_pass(70);
    virtual_hosts[2].disk_room_bytes = 0;
    SCRIPT_AWAIT(count_lacking() == 0);
    script_pass(1);
    assert_int_equal(count_records(1), 0);
    for (size_t i = 0; i < RUNS; i++) {
        assert_int_equal(script_host_of(script_record(2, runs[i]).replica_nodes[0]), 2);
    }
    virtual_cluster_stop();
}

SCENARIO(refused_results_count_once_and_hold_up_no_other_nodes_leave)
{
    run_all_beside_full_disks(3, 2);
    SCRIPT_AWAIT(count_lacking() == RUNS);
    virtual_node_hand_over(&virtual_hosts[2]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[2]));
    SCRIPT_AWAIT(count_lacking() == RUNS);
    virtual_reset_traffic();
    script_pass(600);
    assert_in_range(virtual_get_traffic("copy").requests, 1, 30);
    virtual_hosts[1].disk_room_bytes = 0;
    SCRIPT_AWAIT(count_ends(1) == RUNS && count_lacking() == 0);
    virtual_cluster_stop();
}

SCENARIO(a_leave_hands_results_to_the_node_that_has_room)
{
    struct runs_leave_progress progress;

    run_all_beside_full_disks(3, 2);
    virtual_node_hand_over(&virtual_hosts[0]);
    script_pass(20);
    runs_get_leave_progress(virtual_hosts[0].node, &progress);
    assert_false(progress.ended);
    assert_true(progress.awaits_room && progress.ended_runs == RUNS);
    virtual_hosts[2].disk_room_bytes = 0;
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    for (size_t i = 0; i < RUNS; i++) {
        assert_true(script_owns_run(2, runs[i]));
    }
    virtual_cluster_stop();
}

SCENARIO(a_leave_waits_for_the_only_other_node_while_its_disk_is_full)
{
    struct runs_leave_progress progress;

    run_all(2, 0);
    virtual_node_fill_disk(&virtual_hosts[1], true);
    script_pass(30);
    virtual_node_hand_over(&virtual_hosts[0]);
    script_pass(60);
    assert_false(virtual_node_is_down(&virtual_hosts[0]));
    runs_get_leave_progress(virtual_hosts[0].node, &progress);
    assert_true(progress.awaits_room);
    virtual_node_fill_disk(&virtual_hosts[1], false);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    assert_true(script_owns_run(1, runs[0]));
    virtual_cluster_stop();
}

/* A run that prints without end takes all room, until it is stopped. */
SCENARIO(only_a_lasting_lack_of_room_evicts_runs_at_once)
{
    run_all(1, 0);
    virtual_hosts[0].disk_room_bytes = 1;
    script_pass(2);
    virtual_hosts[0].disk_room_bytes = 0;
    script_pass(5);
    assert_int_equal(count_records(0), RUNS);
    virtual_hosts[0].disk_room_bytes = 1;
    script_pass(10);
    assert_in_range(count_records(0), 0, RUNS - 1);
    virtual_cluster_stop();
}

SCENARIO(a_failed_run_keeps_its_replica_beyond_the_retention_of_successes)
{
    run_all(2, 1);
    script_set_retention(10, 0);
    script_pass(130);
    assert_int_equal(count_records(0), RUNS);
    assert_int_equal(count_records(1), RUNS);
    virtual_cluster_stop();
}
