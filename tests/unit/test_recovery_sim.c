/* What survives when nodes return after an outage (tests/lib/virtual_cluster.h). */
#include <stdio.h>

#include "agent/base/uv_bodies.h"
#include "agent/cluster/uv_roster.h"
#include "agent/node/uv_node.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_cluster.h"

enum { NODES = 3, SECOND_US = 1000000, RUNS = 6 };

static struct virtual_cluster cluster;
static struct {
    struct ulid runs[RUNS];
    size_t runs_len;
    struct run record;
} seen;

static void pass_seconds(uint64_t seconds)
{
    virtual_run(virtual_now_us() + seconds * SECOND_US);
}

static void on_start(struct virtual_host *h)
{
}

/* Here and below, `hosts` has a digit for each host. */
static void start_nodes(const char *hosts)
{
    for (; *hosts != '\0'; hosts++) {
        virtual_node_start(&virtual_hosts[*hosts - '0']);
    }
}

static void cut_power(const char *hosts)
{
    for (; *hosts != '\0'; hosts++) {
        virtual_node_kill(&virtual_hosts[*hosts - '0'], true);
    }
    pass_seconds(3);
}

static void start_cluster(uint64_t run_seconds)
{
    if (virtual_hosts != NULL) {
        virtual_cluster_stop(); /* left by a case that failed */
    }
    memset(&seen, 0, sizeof seen);
    cluster = (struct virtual_cluster){ .seed = test_seed("recovery"),
                                        .nodes = NODES,
                                        .on_start = on_start };
    settings_defaults(&cluster.settings);
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs = (struct virtual_jobs){ .run_min_us = run_seconds * SECOND_US,
                                          .run_max_us = run_seconds * SECOND_US,
                                          .write_permille = 1000,
                                          .slots = RUNS };
    virtual_cluster_start(&cluster);
    start_nodes("012");
    pass_seconds(10);
}

static void on_accepted(void *arg, const struct answer_error *error, const struct run *run,
                        bool replayed)
{
    assert_null(error);
    seen.runs[seen.runs_len++] = run->id;
}

/* Submits RUNS runs at n0. Every second run executes there, and the others on n1. */
static void submit_runs(void)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    char text[128];

    for (unsigned i = 0; i < RUNS; i++) {
        (void)snprintf(text, sizeof text,
                       "{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\"],"
                       "\"require\":[\"node.name=n%u\"]}",
                       i % 2);
        const struct runs_submit_args s = { .document = str_of(text), .trigger = RUN_TRIGGER_API };
        runs_submit(virtual_hosts[0].node, &s, on_accepted, NULL);
    }
    (void)virtual_be(was);
    pass_seconds(20);
    assert_int_equal(seen.runs_len, RUNS);
}

static void on_record(void *arg, const struct answer_error *error, const struct run *run,
                      bool replayed)
{
    assert_null(error);
    seen.record = *run;
}

/* Returns the record of run number i, as n2 finds it. */
static const struct run *read_record(size_t i)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[2]);

    seen.record.attempt = 0;
    runs_get_record_from_any_node(virtual_hosts[2].node, seen.runs[i], on_record, NULL);
    (void)virtual_be(was);
    while (seen.record.attempt == 0) {
        virtual_run(virtual_now_us() + 1000);
    }
    return &seen.record;
}

/* ---- attempts ---- */

TEST(a_run_that_loses_power_is_retried_three_times_wherever_it_ran)
{
    start_cluster(600);
    submit_runs();
    for (unsigned cuts = 1; cuts <= 4; cuts++) {
        cut_power("012");
        start_nodes("012");
        pass_seconds(45);
        for (size_t i = 0; i < RUNS; i++) {
            const struct run *run = read_record(i);
            assert_int_equal(run->state, cuts <= 3 ? RUN_RUNNING : RUN_LOST);
            assert_int_equal(run->retries, cuts <= 3 ? cuts : 3);
        }
    }
    virtual_cluster_stop();
}

/* ---- the shared table ---- */

/* All nodes must be down. */
static void pass_days(int64_t days)
{
    for (size_t i = 0; i < NODES; i++) {
        virtual_hosts[i].wall_off_us += days * 86400 * SECOND_US;
    }
}

/* A NULL value deletes the row. */
static void write_secret(size_t host, const char *key, const char *value)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    struct table_shell *table = virtual_hosts[host].node->table;

    assert_int_equal(
        value != NULL
            ? table_write(table, TABLE_SECRET, str_of(key), str_of(value), NULL, NULL, NULL)
            : table_remove(table, TABLE_SECRET, str_of(key), NULL, NULL, NULL),
        0);
    (void)virtual_be(was);
    pass_seconds(2);
}

static void assert_secret(const char *key, const char *value)
{
    for (size_t i = 0; i < NODES; i++) {
        const struct table *table = table_core(virtual_hosts[i].node->table);
        struct table_row_view row;
        struct table_sizes sizes;
        const bool has = table_get(table, TABLE_SECRET, STR(""), str_of(key), &row);
        if (value != NULL ? !has || !str_eqs(row.value, value) : has) {
            fail_msg("n%zu has the wrong row '%s'", i, key);
        }
        table_sizes(table, &sizes);
        assert_true(sizes.settled);
    }
}

/* n2, n1 and n0 go down in this order, with writes in between. */
static void shut_down_in_turn(void)
{
    start_cluster(1);
    write_secret(0, "kept", "old");
    write_secret(0, "changed", "old");
    write_secret(1, "deleted", "old");
    write_secret(2, "recreated", "old");
    write_secret(2, "recreated", NULL);
    pass_seconds(110);
    cut_power("2");
    write_secret(1, "of-two", "new");
    write_secret(1, "short-lived", "new");
    cut_power("1");
    write_secret(0, "of-one", "new");
    write_secret(0, "changed", "new");
    write_secret(0, "recreated", "new");
    write_secret(0, "deleted", NULL);
    write_secret(0, "short-lived", NULL);
    cut_power("0");
}

static void assert_last_writes(void)
{
    assert_secret("of-one", "new");
    assert_secret("of-two", "new");
    assert_secret("kept", "old");
    assert_secret("changed", "new");
    assert_secret("recreated", "new");
    assert_secret("deleted", NULL);
    assert_secret("short-lived", NULL);
}

TEST(the_last_writes_survive_a_long_shutdown_in_any_order_of_return)
{
    static const char *const orders[][2] = { { "210", "" }, { "21", "0" }, { "20", "1" } };

    for (size_t i = 0; i < ARRAY_LEN(orders); i++) {
        shut_down_in_turn();
        pass_days(200);
        start_nodes(orders[i][0]);
        pass_seconds(15);
        start_nodes(orders[i][1]);
        pass_seconds(30);
        assert_last_writes();
        virtual_cluster_stop();
    }
}

TEST(the_last_writes_survive_when_only_the_last_node_was_down_for_too_long)
{
    shut_down_in_turn();
    pass_days(6);
    start_nodes("21");
    pass_seconds(10);
    cut_power("21");
    pass_days(2);
    start_nodes("210");
    pass_seconds(30);
    assert_last_writes();
    virtual_cluster_stop();
}

TEST(the_only_row_of_the_last_node_survives_restarts_of_the_others)
{
    start_cluster(1);
    pass_seconds(120);
    cut_power("21");
    write_secret(0, "only", "new");
    cut_power("0");
    pass_days(200);
    start_nodes("21");
    pass_seconds(130);
    cut_power("21");
    pass_days(3);
    start_nodes("210");
    pass_seconds(30);
    assert_secret("only", "new");
    virtual_cluster_stop();
}

/* n1 deletes every cluster-owned row that n0 has written. */
static void delete_rows_of_first(void)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[1]);
    struct table_shell *table = virtual_hosts[1].node->table;
    struct table_row_view row;

    for (unsigned type = 1; type < TABLE_TYPES; type++) {
        struct table_walk walk = { .type = type };
        while (table_next(table_core(table), &walk, &row)) {
            if (row.owner.n == 0 && str_eqs(row.writer, "n0")) {
                assert_int_equal(table_remove(table, type, row.key, NULL, NULL, NULL), 0);
                walk = (struct table_walk){ .type = type };
            }
        }
    }
    (void)virtual_be(was);
}

TEST(a_row_that_no_member_has_seen_survives_although_they_have_forgotten_its_stream)
{
    start_cluster(1);
    write_secret(0, "seen", "old");
    pass_seconds(120);
    virtual_hosts[0].group = 1;
    write_secret(0, "unseen", "new");
    pass_seconds(30);
    cut_power("0");
    virtual_hosts[0].group = 0;
    delete_rows_of_first();
    for (unsigned k = 0; k < 2; k++) { /* the empty stream expires, and then the tombstones */
        pass_seconds(k == 0 ? 620 : 70);
        cut_power("12");
        pass_days(4);
        start_nodes("12");
    }
    pass_seconds(10);
    start_nodes("0");
    pass_seconds(30);
    assert_secret("unseen", "new");
    assert_secret("seen", NULL);
    virtual_cluster_stop();
}

TEST(a_node_that_was_away_before_a_long_shutdown_revives_nothing)
{
    static const char *const orders[][2] = { { "01", "2" }, { "12", "0" } };

    for (size_t i = 0; i < ARRAY_LEN(orders); i++) {
        start_cluster(1);
        write_secret(0, "own", "old");
        write_secret(1, "other", "old");
        pass_seconds(120);
        cut_power("0");
        write_secret(2, "own", NULL);
        write_secret(2, "other", NULL);
        cut_power("12");
        for (unsigned k = 0; k < 2; k++) { /* the tombstones expire */
            pass_days(4);
            start_nodes("12");
            pass_seconds(10);
            cut_power("12");
        }
        pass_days(200);
        start_nodes(orders[i][0]);
        pass_seconds(100);
        start_nodes(orders[i][1]);
        pass_seconds(30);
        assert_secret("own", NULL);
        assert_secret("other", NULL);
        virtual_cluster_stop();
    }
}

/* ---- outputs ---- */

static bool has_output(size_t host, size_t i)
{
    const struct node *n = virtual_hosts[host].node;
    struct sandbox_output *o = NULL;
    const bool has = n != NULL && bodies_open_output(&n->dirs, seen.runs[i], 1, &o, NULL) == 0;

    (void)sandbox_output_free(o);
    return has;
}

static size_t count_outputs(size_t host)
{
    size_t count = 0;

    for (size_t i = 0; i < RUNS; i++) {
        count += has_output(host, i) ? 1 : 0;
    }
    return count;
}

/* Counts the runs that n1 or n2 owns with their output. The API and `after` jobs read it there. */
static size_t count_adopted_outputs(void)
{
    size_t count = 0;

    for (size_t i = 0; i < RUNS; i++) {
        const uint32_t owner = run_owner(read_record(i));
        for (size_t host = 1; host < NODES; host++) {
            count += has_output(host, i) && virtual_hosts[host].node->id32 == owner ? 1 : 0;
        }
    }
    return count;
}

/* n0 ends runs whose outputs are not replicated, and stays away until the runs are adopted. */
static void lose_owner_of_outputs(void)
{
    start_cluster(1);
    cluster.settings.store.replicate_output_bytes = 100; /* virtual jobs write 100 kB at most */
    cluster.settings.cluster.repair_after_ms = 10000;
    virtual_cluster_reload(&cluster.settings);
    submit_runs();
    assert_int_equal(count_outputs(0), RUNS);
    cut_power("0");
    pass_seconds(40);
    assert_int_equal(count_adopted_outputs(), 0);
}

TEST(outputs_return_with_their_node_and_stay_until_retention)
{
    lose_owner_of_outputs();
    start_nodes("0");
    pass_seconds(30);
    assert_int_equal(count_outputs(0), RUNS);
    assert_int_equal(count_adopted_outputs(), RUNS);
    assert_int_equal(roster_get_missing_replicas(virtual_hosts[0].node, ROSTER_RUNS), 0);
    cut_power("012");
    pass_days(8);
    start_nodes("012");
    pass_seconds(30);
    assert_int_equal(count_outputs(0) + count_outputs(1) + count_outputs(2), 0);
    virtual_cluster_stop();
}

static bool is_uploading;

static void on_sent(const struct virtual_host *from, const struct virtual_host *to,
                    const char *target, struct str body)
{
    is_uploading = is_uploading || str_starts(str_of(target), "/v1/peer/copy/");
}

TEST(outputs_return_although_their_node_crashes_while_it_sends_them)
{
    lose_owner_of_outputs();
    virtual_sent = on_sent;
    start_nodes("0");
    for (unsigned ms = 0; ms < 30000 && !is_uploading; ms++) {
        virtual_run(virtual_now_us() + 1000);
    }
    virtual_sent = NULL;
    cut_power("0");
    start_nodes("0");
    pass_seconds(30);
    assert_int_equal(count_outputs(0), RUNS);
    assert_int_equal(count_adopted_outputs(), RUNS);
    virtual_cluster_stop();
}

TEST(a_node_that_returns_only_to_leave_hands_its_outputs_over)
{
    for (uint64_t seconds = 2; seconds <= 4; seconds++) {
        lose_owner_of_outputs();
        start_nodes("0");
        pass_seconds(seconds);
        virtual_node_hand_over(&virtual_hosts[0]);
        pass_seconds(60);
        assert_true(virtual_node_is_down(&virtual_hosts[0]));
        assert_int_equal(count_adopted_outputs(), RUNS);
        virtual_cluster_stop();
    }
}

TEST(outputs_reach_the_next_owner_when_the_adopter_dies)
{
    lose_owner_of_outputs();
    start_nodes("0");
    pass_seconds(30);
    cut_power("1");
    pass_seconds(50);
    for (size_t i = 0; i < RUNS; i++) {
        assert_true(
            has_output(run_owner(read_record(i)) == virtual_hosts[0].node->id32 ? 0 : 2, i));
    }
    virtual_cluster_stop();
}
