/* The roster and the claims of keys in clusters of whole nodes (tests/lib/virtual_cluster.h). */
#include <stdio.h>
#include <string.h>

#include "agent/node/node.h"
#include "agent/runs/uv_runs_internal.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_cluster.h"

enum { NODES = 9, KEYS = 150, SECOND_US = 1000000, REPAIR_S = 20 };

static struct ulid runs[KEYS];
static size_t answered, second_runs;

static void on_start(struct virtual_host *h)
{
}

static void pass_seconds(uint64_t seconds)
{
    virtual_run(virtual_now_us() + seconds * SECOND_US);
}

static void start_nodes(size_t from, size_t to)
{
    for (size_t i = from; i < to; i++) {
        virtual_node_start(&virtual_hosts[i]);
    }
}

static void begin(size_t nodes)
{
    static struct virtual_cluster cluster = { .nodes = NODES, .on_start = on_start };

    settings_defaults(&cluster.settings);
    cluster.settings.store.min_free_bytes = 0;
    cluster.settings.cluster.repair_after_ms = (uint64_t)REPAIR_S * 1000;
    cluster.seed = test_seed("roster");
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs = (struct virtual_jobs){ .run_min_us = 5000, .run_max_us = 50000, .slots = 3 };
    virtual_cluster_start(&cluster);
    start_nodes(0, nodes);
    pass_seconds(5);
    memset(runs, 0, sizeof runs);
    second_runs = 0;
}

static uint32_t id_of(size_t host)
{
    return cluster_hash_node_name(str_of(virtual_hosts[host].name));
}

/* ---- the roster ---- */

/* The members keep the rows of the node that has left for a while, so the tables differ. */
TEST(a_new_node_has_joined_although_another_has_just_left)
{
    begin(3);
    virtual_node_hand_over(&virtual_hosts[2]);
    while (!virtual_node_is_down(&virtual_hosts[2])) {
        pass_seconds(1);
    }
    start_nodes(3, 4);
    pass_seconds(6);
    assert_int_equal(roster_find_identity_problem(virtual_hosts[3].node), ROSTER_NO_DOUBT);
    virtual_cluster_stop();
}

TEST(a_missing_node_keeps_its_place_while_the_observer_is_off)
{
    begin(2);
    const uint64_t disk = roster_get_disk_id(virtual_hosts[0].node, id_of(1));
    assert_int_not_equal(disk, 0);
    virtual_node_kill(&virtual_hosts[0], true);
    virtual_node_kill(&virtual_hosts[1], true);
    pass_seconds(3600);
    start_nodes(0, 1);
    pass_seconds(REPAIR_S / 2);
    const struct node *n = virtual_hosts[0].node;
    const uint64_t version = roster_get_version(n);
    virtual_hosts[0].hung_until_us = virtual_now_us() + (uint64_t)100 * SECOND_US;
    pass_seconds(101);
    assert_true(roster_is_valid_replica_node(n, id_of(1)));
    assert_int_equal(roster_get_version(n), version);
    fitness_stop_awaiting_nodes(virtual_hosts[0].node);
    pass_seconds(1);
    assert_true(roster_is_valid_replica_node(n, id_of(1)));
    pass_seconds(REPAIR_S);
    assert_false(roster_is_valid_replica_node(n, id_of(1)));
    assert_int_not_equal(roster_get_version(n), version);

    virtual_node_lose_disk(&virtual_hosts[1]);
    start_nodes(1, 2);
    pass_seconds(8);
    assert_true(roster_is_valid_replica_node(n, id_of(1)));
    assert_true(roster_get_disk_id(n, id_of(1)) != disk && roster_get_disk_id(n, id_of(1)) != 0);
    virtual_cluster_stop();
}

TEST(a_missing_node_is_forgotten_a_day_after_the_repair)
{
    begin(2);
    struct virtual_host *h = &virtual_hosts[0];
    virtual_node_kill(&virtual_hosts[1], true);
    pass_seconds(150);
    h->wall_off_us += (int64_t)23 * 3600 * SECOND_US;
    pass_seconds(3);
    assert_int_equal(roster_get_node_state(h->node, id_of(1)), ROSTER_SERVING);
    h->wall_off_us += (int64_t)2 * 3600 * SECOND_US;
    pass_seconds(3);
    assert_null(roster_get_node_name(h->node, id_of(1)));
    virtual_cluster_stop();
}

static void on_waiting(void *arg, const struct answer_error *error, const struct run *run,
                       bool replayed)
{
    virtual_check(error == NULL, "no run: %s", error != NULL ? error->detail : "");
    if (error == NULL) {
        *(struct run *)arg = *run;
    }
}

static void submit_for_n1(struct run *ret)
{
    const struct runs_submit_args submit = {
        .document = STR("{\"image\":\"" VIRTUAL_IMAGE
                        "\",\"command\":[\"/job\"],\"require\":[\"node.name=n1\"]}"),
        .trigger = RUN_TRIGGER_API,
    };
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);

    runs_submit(virtual_hosts[0].node, &submit, on_waiting, ret);
    (void)virtual_be(was);
    pass_seconds(60);
}

static enum run_state state_now(struct run *run)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);

    runs_get_record_from_any_node(virtual_hosts[0].node, run->id, on_waiting, run);
    (void)virtual_be(was);
    pass_seconds(1);
    return (enum run_state)run->state;
}

static void on_removed(void *arg, const struct answer_error *error, struct str text)
{
    virtual_check(error == NULL, "the node is not removed");
}

TEST(a_run_waits_for_its_only_node_until_that_returns_or_is_removed)
{
    static struct run run;

    begin(2);
    virtual_node_kill(&virtual_hosts[1], true);
    pass_seconds(10);
    virtual_node_kill(&virtual_hosts[0], false); /* it forgets what n1 has told */
    pass_seconds(1);
    start_nodes(0, 1);
    pass_seconds(5);
    submit_for_n1(&run);
    assert_int_equal(state_now(&run), RUN_QUEUED);
    start_nodes(1, 2);
    pass_seconds(20);
    assert_int_equal(state_now(&run), RUN_SUCCEEDED);

    virtual_node_kill(&virtual_hosts[1], true);
    pass_seconds(10);
    submit_for_n1(&run);
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    roster_remove_node(virtual_hosts[0].node, STR("n1"), on_removed, NULL);
    (void)virtual_be(was);
    pass_seconds(10);
    assert_int_equal(state_now(&run), RUN_FAILED);
    assert_int_equal(run.reason, RUN_REASON_NO_MATCH);
    virtual_cluster_stop();
}

/* ---- keys ---- */

static void on_accepted(void *arg, const struct answer_error *error, const struct run *run,
                        bool replayed)
{
    struct ulid *first = arg;

    virtual_check(error == NULL, "a run is refused: %s", error != NULL ? error->detail : "");
    if (error == NULL) {
        answered++;
        second_runs += !ulid_is_zero(*first) && !ulid_eq(*first, run->id);
        *first = ulid_is_zero(*first) ? run->id : *first;
    }
}

/* Submits every key at each of these nodes, at the same moment. */
static void submit_keys(size_t from, size_t to)
{
    answered = 0;
    for (size_t i = 0; i < KEYS * (to - from); i++) {
        char key[16];
        struct virtual_host *h = &virtual_hosts[from + i / KEYS];
        (void)snprintf(key, sizeof key, "key%zu", i % KEYS);
        const struct runs_submit_args submit = {
            .document = STR("{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\"]}"),
            .trigger = RUN_TRIGGER_API,
            .idempotency_key = str_of(key),
        };
        struct virtual_host *was = virtual_be(h);
        runs_submit(h->node, &submit, on_accepted, &runs[i % KEYS]);
        (void)virtual_be(was);
    }
    pass_seconds(8);
    assert_int_equal(answered, KEYS * (to - from));
    assert_int_equal(second_runs, 0);
}

static bool sees_all(size_t host, size_t nodes)
{
    bool all = virtual_node_is_ready(&virtual_hosts[host]);

    for (size_t i = 0; i < nodes; i++) {
        all = all && virtual_node_sees(&virtual_hosts[host], &virtual_hosts[i]);
    }
    return all;
}

TEST(keys_hold_at_once_when_one_node_becomes_three_and_then_nine)
{
    begin(1);
    submit_keys(0, 1);
    for (size_t nodes = 3; nodes <= NODES; nodes *= 3) {
        start_nodes(nodes / 3, nodes);
        while (!sees_all(nodes - 1, nodes)) {
            virtual_run(virtual_now_us() + 1000);
        }
        submit_keys(nodes - 1, nodes);
    }
    virtual_cluster_stop();
}

TEST(keys_hold_when_all_their_first_arbiters_are_replaced)
{
    begin(4);
    submit_keys(0, 1); /* this node keeps the runs */
    for (size_t gone = 1; gone < 4; gone++) {
        start_nodes(3 + gone, 4 + gone);
        virtual_node_kill(&virtual_hosts[gone], true);
        pass_seconds(REPAIR_S + 15);
    }
    start_nodes(7, 9);
    pass_seconds(10);
    submit_keys(7, 9);
    virtual_cluster_stop();
}

static bool has_moved_claims(size_t host)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    const bool placed = runs_are_claims_replicated(virtual_hosts[host].node);

    (void)virtual_be(was);
    return placed;
}

TEST(claims_move_at_the_rate_of_repairs_but_not_in_a_leave)
{
    begin(1);
    virtual_hosts[0].node->settings.cluster.repair_bytes_per_s = 100;
    submit_keys(0, 1);
    start_nodes(1, 3);
    pass_seconds(10);
    submit_keys(2, 3);
    assert_false(has_moved_claims(0));

    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    roster_set_own_state(virtual_hosts[0].node, ROSTER_LEAVING);
    (void)virtual_be(was);
    pass_seconds(5);
    assert_true(has_moved_claims(0));
    virtual_cluster_stop();
}

TEST(a_leave_ends_while_two_arbiters_are_missing_and_they_get_the_claims_later)
{
    begin(4);
    for (size_t i = 0; i < 4; i++) {
        virtual_hosts[i].node->settings.cluster.repair_after_ms = 300000;
    }
    submit_keys(0, 1);
    virtual_node_kill(&virtual_hosts[2], true);
    virtual_node_kill(&virtual_hosts[3], true);
    pass_seconds(15);
    virtual_node_hand_over(&virtual_hosts[0]);
    pass_seconds(30);
    assert_true(virtual_node_is_down(&virtual_hosts[0]));
    assert_false(has_moved_claims(1));
    start_nodes(2, 4);
    pass_seconds(15);
    assert_true(has_moved_claims(1));
    submit_keys(2, 4);
    virtual_cluster_stop();
}

TEST(keys_hold_while_nodes_stand_still)
{
    begin(5);
    submit_keys(0, 2);
    for (size_t i = 3; i < 5; i++) {
        virtual_hosts[i].hung_until_us = virtual_now_us() + 2500000;
        submit_keys(2, 3);
    }
    submit_keys(2, 3);
    virtual_cluster_stop();
}
