/* Splits into equal halves with default settings, on whole nodes (tests/lib/virtual_script.h). */
#include "agent/cluster/uv_fitness.h"
#include "agent/node/problems/uv_list.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_snapshot.h"
#include "tests/lib/virtual_split.h"

#define LIMITED ",\"concurrency\":1"
#define ONCE ",\"retries\":{\"max\":0}"
#define ON_N1 ",\"require\":[\"node.name=n1\"]"

enum { REPAIR_S = 70, LEASE_S = 60, ALONE_S = 310, TIMES_MAX = 512 };

static void begin_cluster(uint32_t nodes, const char *document)
{
    script_begin(&(struct script_cluster){
        .seed = test_seed("equal halves"), .nodes = nodes, .replicas = nodes });
    script_set_repair_after(REPAIR_S);
    script_apply(0, document);
}

static bool is_second(size_t host)
{
    return fitness_is_in_second_half(virtual_hosts[host].node);
}

static void heal_split(void)
{
    virtual_split_end();
    SCRIPT_AWAIT(virtual_split_has_healed());
    script_pass(20);
}

static void restart(size_t host)
{
    script_power_off(host);
    virtual_node_start(&virtual_hosts[host]);
}

static void count_second_halves(void *arg, const struct problem *p)
{
    *(unsigned *)arg += p->code == PROBLEM_NODE_SECOND_HALF;
}

static unsigned count_problems(size_t host)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    unsigned count = 0;

    node_problems_each(virtual_hosts[host].node, count_second_halves, &count);
    (void)virtual_be(was);
    return count;
}

static struct {
    int64_t planned_us[TIMES_MAX];
    size_t len, repeated;
} executed;

static int record_planned_time(const struct virtual_execution *x, struct str payload,
                               struct buf *output)
{
    for (size_t i = 0; i < executed.len; i++) {
        executed.repeated += executed.planned_us[i] == x->planned_us;
    }
    assert_true(executed.len < TIMES_MAX);
    executed.planned_us[executed.len++] = x->planned_us;
    return 0;
}

SCENARIO(no_time_of_a_schedule_is_executed_twice)
{
    static const char *const names[] = { "a", "b", "c", "d" }; /* which node fires depends on it */

    for (unsigned i = 0; i < 2 * ARRAY_LEN(names); i++) {
        const uint32_t nodes = i < ARRAY_LEN(names) ? 2 : 4;
        char document[256];
        (void)snprintf(document, sizeof document,
                       "%s,\"triggers\":{\"schedules\":[{\"name\":\"%s\",\"run_every\":\"5s\","
                       "\"overlap\":\"%s\"}]}",
                       i % 4 < 3 ? "" : ONCE, names[i % 4], i % 4 < 3 ? "forbid" : "allow");
        executed.len = executed.repeated = 0;
        begin_cluster(nodes, document);
        virtual_jobs.run_min_us = virtual_jobs.run_max_us = 100000;
        virtual_program = record_planned_time;
        SCRIPT_AWAIT(executed.len == 2);
        script_pass(1 + i % 4);
        virtual_split_begin(nodes == 2 ? BIT(1) : BIT(2) | BIT(3));
        script_pass(3 * REPAIR_S);
        assert_true(executed.len > (3 * REPAIR_S - 2 * LEASE_S) / 5);
        assert_int_equal(count_problems(0), 0);
        assert_int_equal(count_problems(nodes - 1), 1);
        heal_split();
        assert_int_equal(count_problems(nodes - 1), 0);
        assert_int_equal(executed.repeated, 0);
        virtual_program = NULL;
        virtual_cluster_stop();
    }
}

SCENARIO(the_second_half_starts_only_runs_without_limits)
{
    static const char *const documents[] = { LIMITED, ONCE, ",\"rate\":\"100/1m\"", "" };

    for (size_t i = 0; i < ARRAY_LEN(documents); i++) {
        begin_cluster(2, documents[i]);
        virtual_split_begin(BIT(1));
        SCRIPT_AWAIT(is_second(1));
        const struct ulid id = script_accept(1, "").id;
        script_pass(3 * REPAIR_S);
        assert_int_equal(script_seen.starts, documents[i][0] == '\0');
        heal_split();
        SCRIPT_AWAIT(script_record(1, id).state == RUN_RUNNING);
        assert_int_equal(script_seen.starts, 1);
        virtual_cluster_stop();
    }
}

SCENARIO(a_run_that_the_first_half_has_executed_does_not_start_after_the_repair)
{
    for (size_t i = 0; i < 5; i++) {
        begin_cluster(2, i < 2 ? LIMITED : ONCE);
        /* The last run is due before its owner has noticed the split. */
        const struct ulid id = script_accept_delayed(i % 2 == 1 || i == 4, i < 4 ? 30 : 1).id;
        virtual_split_begin(BIT(1));
        SCRIPT_AWAIT(script_seen.starts == 1);
        script_finish(0);
        script_pass(3 * REPAIR_S);
        heal_split();
        script_pass(LEASE_S);
        assert_int_equal(script_seen.starts, 1);
        assert_int_equal(script_record(1, id).state, RUN_SUCCEEDED);
        virtual_cluster_stop();
    }
}

SCENARIO(a_limited_attempt_of_the_second_half_ends_before_the_next_begins)
{
    begin_cluster(2, LIMITED ",\"prefer\":[\"node.name=n1\"]");
    const struct ulid id = script_accept(1, "").id;
    SCRIPT_AWAIT(virtual_boxes_have(&virtual_hosts[1], id, true));
    script_pass(1);
    virtual_split_begin(BIT(1));
    SCRIPT_AWAIT(virtual_boxes_have(&virtual_hosts[0], id, true));
    assert_false(virtual_boxes_have(&virtual_hosts[1], id, true));
    virtual_cluster_stop();
}

SCENARIO(the_second_half_waits_through_a_restart_until_it_is_activated)
{
    begin_cluster(2, LIMITED);
    script_power_off(0);
    script_pass(3 * REPAIR_S);
    restart(1);
    script_pass(ALONE_S);
    (void)script_accept(1, "");
    script_pass(REPAIR_S);
    assert_int_equal(script_seen.starts, 0);
    struct virtual_host *was = virtual_be(&virtual_hosts[1]);
    fitness_stop_awaiting_nodes(virtual_hosts[1].node);
    (void)virtual_be(was);
    SCRIPT_AWAIT(script_seen.starts == 1);
    assert_int_equal(count_problems(1), 0);
    virtual_cluster_stop();
}

/* A reboot under systemd sends SIGQUIT, which is no good-bye. The node returns behind a split. */
SCENARIO(a_first_node_that_stops_in_order_leaves_the_limits_to_the_other)
{
    for (unsigned i = 0; i < 2; i++) {
        begin_cluster(2, LIMITED ON_N1);
        const struct ulid id = script_accept(1, "").id;
        SCRIPT_AWAIT(script_seen.starts == 1);
        (i == 0 ? virtual_node_quit : virtual_node_leave)(&virtual_hosts[0]);
        script_pass(LEASE_S + 10);
        assert_true(virtual_boxes_have(&virtual_hosts[1], id, true));
        script_finish(1);
        (void)script_accept(1, "");
        SCRIPT_AWAIT(script_seen.starts == 2);
        virtual_split_begin(BIT(0));
        virtual_node_start(&virtual_hosts[0]);
        script_pass(ALONE_S + REPAIR_S);
        assert_true(is_second(0) && !is_second(1));
        virtual_cluster_stop();
    }
}

static void start_behind_split(size_t host)
{
    virtual_node_start(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_sees(&virtual_hosts[1], &virtual_hosts[host]));
}

/* The third node returns after a good-bye. The second may restart beside it. */
SCENARIO(a_node_that_returns_to_the_second_half_brings_no_vote)
{
    for (unsigned i = 0; i < 2; i++) {
        begin_cluster(3, ONCE ",\"triggers\":{\"schedules\":[{\"run_every\":\"5s\"}]}");
        executed.len = executed.repeated = 0;
        virtual_jobs.run_min_us = virtual_jobs.run_max_us = 100000;
        virtual_program = record_planned_time;
        virtual_node_leave(&virtual_hosts[2]);
        script_pass(10);
        virtual_split_begin(BIT(1) | BIT(2));
        SCRIPT_AWAIT(is_second(1));
        script_pass(15);
        start_behind_split(2);
        if (i == 1) {
            script_pass(5);
            restart(1);
        }
        script_pass(ALONE_S + REPAIR_S);
        assert_int_equal(executed.repeated, 0);
        assert_true(executed.len > ALONE_S / 5);
        assert_true(is_second(1) && !is_second(0));
        assert_true(fitness_is_in_minority(virtual_hosts[2].node));
        heal_split();
        assert_false(is_second(1) || is_second(2));
        assert_int_equal(executed.repeated, 0);
        virtual_program = NULL;
        virtual_cluster_stop();
    }
}

/* The first node has not heard the good-bye, so it would be a minority. */
SCENARIO(a_node_that_stopped_after_a_crash_of_the_first_keeps_its_vote)
{
    begin_cluster(3, LIMITED);
    script_power_off(0);
    script_pass(15);
    virtual_node_leave(&virtual_hosts[2]);
    script_pass(2);
    struct virtual_host *was = virtual_be(&virtual_hosts[1]);
    (void)fitness_confirm_majority(virtual_hosts[1].node, UINT64_MAX);
    (void)virtual_be(was);
    SCRIPT_AWAIT(is_second(1));
    virtual_node_start(&virtual_hosts[2]);
    SCRIPT_AWAIT(!is_second(1) && fitness_is_active(virtual_hosts[2].node));
    virtual_cluster_stop();
}

static void stop_in_order(size_t host)
{
    virtual_node_leave(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
}

static bool is_active(size_t host)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    const bool active = fitness_is_active(virtual_hosts[host].node);

    (void)virtual_be(was);
    return active;
}

/* The hosts from `majority` on die. The others stop in turn, each after the last has been heard. */
static void stop_majority_beside_dead_nodes(uint32_t nodes, size_t majority)
{
    begin_cluster(nodes, LIMITED);
    script_set_repair_after(3600);
    for (size_t host = majority; host < nodes; host++) {
        script_power_off(host);
    }
    script_pass(30);
    virtual_snapshot_take(&virtual_hosts[0]);
    restart(0);
    SCRIPT_AWAIT(is_active(0));
    script_pass(5);
    for (size_t host = 0; host < majority; host++) {
        stop_in_order(host);
        script_pass(1);
    }
}

/* The dead nodes have heard no good-bye, so they count all nodes and would be a minority. */
SCENARIO(a_majority_that_has_stopped_beside_dead_nodes_goes_on_when_it_returns)
{
    for (unsigned i = 0; i < 6; i++) {
        const size_t majority = i < 3 ? 2 : 3;
        stop_majority_beside_dead_nodes(i < 3 ? 3 : 5, majority);
        for (size_t k = 0; k < majority; k++) { /* at once, or slowly in either order */
            virtual_node_start(&virtual_hosts[i % 3 == 2 ? majority - 1 - k : k]);
            script_pass(i % 3 == 0 ? 0 : 20);
        }
        for (size_t host = 0; host < majority; host++) {
            SCRIPT_AWAIT(is_active(host) && !is_second(host));
        }
        (void)script_accept(0, "");
        SCRIPT_AWAIT(script_seen.starts == 1);
        virtual_cluster_stop();
    }
}

/* The second node hears the good-bye of the first in its own last moments, or just misses it. */
SCENARIO(a_majority_that_stops_at_the_same_time_beside_a_dead_node_goes_on_when_it_returns)
{
    static const unsigned later_us[] = { 0, 500, 1000, 2000, 5000, 20000, 100000, 400000 };

    begin_cluster(3, LIMITED);
    script_set_repair_after(3600);
    script_power_off(2);
    for (size_t i = 0; i < 2 * ARRAY_LEN(later_us); i++) {
        script_pass(10);
        virtual_node_leave(&virtual_hosts[i % 2]);
        virtual_run(virtual_now_us() + later_us[i / 2]);
        stop_in_order(1 - i % 2);
        SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[i % 2]));
        virtual_node_start(&virtual_hosts[0]);
        virtual_node_start(&virtual_hosts[1]);
        SCRIPT_AWAIT(is_active(0) && is_active(1) && !is_second(0) && !is_second(1));
    }
    virtual_cluster_stop();
}

static void assert_that_the_first_two_wait(void)
{
    SCRIPT_AWAIT(virtual_node_sees(&virtual_hosts[1], &virtual_hosts[0]));
    script_pass(ALONE_S + REPAIR_S);
    assert_true(is_second(1));
    assert_false(is_active(0));
}

SCENARIO(a_node_that_stopped_beside_a_dead_node_has_no_vote_with_another_disk)
{
    for (unsigned i = 0; i < 2; i++) {
        stop_majority_beside_dead_nodes(3, 2);
        (i == 0 ? virtual_node_lose_disk : virtual_snapshot_revert)(&virtual_hosts[0]);
        virtual_node_start(&virtual_hosts[1]);
        virtual_node_start(&virtual_hosts[0]);
        assert_that_the_first_two_wait();
        virtual_cluster_stop();
    }
}

/* The third node returns, and goes on alone after the good-bye of one of the others. */
SCENARIO(a_node_that_stopped_beside_a_dead_node_has_no_vote_once_that_node_goes_on)
{
    for (size_t witness = 0; witness < 2; witness++) {
        stop_majority_beside_dead_nodes(3, 2);
        virtual_node_start(&virtual_hosts[2]);
        virtual_node_start(&virtual_hosts[witness]);
        SCRIPT_AWAIT(is_active(2) && is_active(witness));
        script_pass(5);
        stop_in_order(witness);
        script_pass(5);
        virtual_hosts[2].group = 1;
        virtual_node_start(&virtual_hosts[1]);
        virtual_node_start(&virtual_hosts[0]);
        assert_that_the_first_two_wait();
        assert_true(is_active(2));
        virtual_cluster_stop();
    }
}

/* The first half does not count the new nodes. The second may die beside them. */
SCENARIO(new_nodes_bring_the_second_half_no_vote)
{
    for (size_t added = 1; added <= 3; added++) {
        begin_cluster(2, ONCE ",\"triggers\":{\"schedules\":[{\"run_every\":\"5s\"}]}");
        executed.len = executed.repeated = 0;
        virtual_jobs.run_min_us = virtual_jobs.run_max_us = 100000;
        virtual_program = record_planned_time;
        script_pass(10);
        virtual_split_begin(BIT(1) | BIT(2) | BIT(3) | BIT(4));
        SCRIPT_AWAIT(is_second(1));
        for (size_t host = 2; host < 2 + added; host++) {
            start_behind_split(host);
        }
        if (added == 3) {
            script_power_off(1);
            script_pass(ALONE_S);
            virtual_node_start(&virtual_hosts[1]);
        }
        script_pass(ALONE_S + REPAIR_S);
        assert_int_equal(executed.repeated, 0);
        assert_true(is_second(1) && !is_second(0));
        assert_false(fitness_is_active(virtual_hosts[2].node));
        heal_split();
        SCRIPT_AWAIT(!is_second(1) && fitness_is_active(virtual_hosts[1 + added].node));
        assert_int_equal(executed.repeated, 0);
        virtual_program = NULL;
        virtual_cluster_stop();
    }
}

SCENARIO(a_new_node_goes_on_with_the_second_half_once_that_is_activated)
{
    begin_cluster(2, LIMITED);
    script_pass(10);
    script_power_off(0);
    SCRIPT_AWAIT(is_second(1));
    start_behind_split(2);
    script_pass(REPAIR_S);
    struct virtual_host *was = virtual_be(&virtual_hosts[1]);
    fitness_stop_awaiting_nodes(virtual_hosts[1].node);
    (void)virtual_be(was);
    SCRIPT_AWAIT(fitness_is_active(virtual_hosts[2].node));
    (void)script_accept(2, "");
    SCRIPT_AWAIT(script_seen.starts == 1);
    virtual_cluster_stop();
}

static int print_two_lines(const struct virtual_execution *x, struct str payload,
                           struct buf *output)
{
    return buf_adds(output, "a\nb\n");
}

/* A batch has no retries of its own, so the policy of its job has to decide. */
SCENARIO(the_second_half_fires_a_batch_if_it_may_start_the_runs_of_that_job)
{
    static const char *const documents[] = { "", ONCE, LIMITED };

    for (size_t i = 0; i < ARRAY_LEN(documents); i++) {
        char document[256];
        (void)snprintf(document, sizeof document,
                       "%s,\"triggers\":{\"after\":[{\"job\":\"job\",\"each\":\"line\"}]}",
                       documents[i]);
        begin_cluster(2, "");
        script_apply_named(0, "lines", document);
        virtual_jobs.run_min_us = virtual_jobs.run_max_us = 100000;
        virtual_program = print_two_lines;
        script_power_off(0);
        SCRIPT_AWAIT(is_second(1));
        const struct ulid id = script_accept(1, "").id;
        script_pass(30);
        const struct run root = script_record(1, id);
        assert_int_equal(run_has_open_outbox(&root), i != 0);
        assert_int_equal(script_seen.starts, i == 0 ? 3 : 1);
        virtual_program = NULL;
        virtual_cluster_stop();
    }
}
