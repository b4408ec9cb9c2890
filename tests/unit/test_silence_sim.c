/* Limits, keys and replicas at the moment when a node falls silent, on whole nodes
 * (tests/lib/virtual_cluster.h). */
#include <stdio.h>

#include "agent/cluster/uv_fitness.h"
#include "agent/gossip/gossip.h"
#include "agent/node/uv_node.h"
#include "agent/runs/leases/uv_limits.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "agent/runs/replicas/uv_replication.h"
#include "agent/runs/uv_runs_internal.h"
#include "tests/lib/cases.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

enum { NODES = 3, SECOND_US = 1000000, STEP_US = 50, STARTS_MAX = 32, PERIOD_S = 20 };
#define RATE ",\"rate\":\"1/20s\""

static struct {
    struct run accepted; /* the last run */
    size_t answers;
    uint64_t starts_us[STARTS_MAX]; /* of all attempts */
    size_t starts;
    const struct virtual_host *started_at;
} seen;

static void on_start(struct virtual_host *h)
{
}

static void on_began(const struct virtual_host *h, struct ulid run, uint32_t attempt)
{
    assert_true(seen.starts < STARTS_MAX);
    seen.starts_us[seen.starts++] = virtual_now_us();
    seen.started_at = h;
}

static void pass_seconds(uint64_t seconds)
{
    virtual_run(virtual_now_us() + seconds * SECOND_US);
}

static void await_starts(size_t starts)
{
    const uint64_t until_us = virtual_now_us() + 60 * (uint64_t)SECOND_US;

    while (seen.starts < starts) {
        assert_true(virtual_now_us() < until_us);
        virtual_run(virtual_now_us() + STEP_US);
    }
}

static void on_applied(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    virtual_check(error == NULL, "a document is refused: %s", error != NULL ? error->detail : "");
}

static void apply(struct virtual_host *h, const char *name, const char *more)
{
    struct virtual_host *was = virtual_be(h);
    char text[256];

    (void)snprintf(text, sizeof text, "{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\"]%s}",
                   more);
    node_job_put(h->node, CALLER_NODE, str_of(name), str_of(text), 0, on_applied, NULL);
    (void)virtual_be(was);
    pass_seconds(5);
}

static void on_accepted(void *arg, const struct answer_error *error, const struct run *run,
                        bool replayed)
{
    if (error == NULL) {
        seen.accepted = *run;
        seen.answers++;
    }
}

static void submit(struct virtual_host *h, const char *job, const char *key)
{
    const struct runs_submit_args s = { .job = str_of(job), .idempotency_key = str_of(key) };
    struct virtual_host *was = virtual_be(h);

    runs_submit(h->node, &s, on_accepted, NULL);
    (void)virtual_be(was);
}

/* Each node has one slot, and every program takes a second. */
static void begin(uint64_t replicas, const char *limits)
{
    static struct virtual_cluster cluster = { .nodes = NODES, .on_start = on_start };

    memset(&seen, 0, sizeof seen);
    settings_defaults(&cluster.settings);
    cluster.settings.store.replicas = replicas;
    cluster.settings.cluster.repair_after_ms = 30000;
    cluster.settings.cluster.minority_wait_ms = 0; /* the leases alone have to keep the limits */
    cluster.seed = test_seed("silence");
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs =
        (struct virtual_jobs){ .run_min_us = SECOND_US, .run_max_us = SECOND_US, .slots = 1 };
    virtual_box_began = on_began;
    virtual_cluster_start(&cluster);
    for (size_t i = 0; i < NODES; i++) {
        virtual_hosts[i].wall_off_us = 0;
        virtual_node_start(&virtual_hosts[i]);
    }
    pass_seconds(12);
    apply(&virtual_hosts[0], "filler", "");
    apply(&virtual_hosts[0], "job", limits);
}

static void assert_rate_held(void)
{
    assert_true(seen.starts != 0);
    for (size_t i = 1; i < seen.starts; i++) {
        assert_true(seen.starts_us[i] - seen.starts_us[i - 1] >= PERIOD_S * (uint64_t)SECOND_US);
    }
}

SCENARIO(a_permit_that_waited_for_room_lapses_in_a_stall)
{
    for (size_t i = 0; i < NODES; i++) {
        begin(1, RATE);
        struct virtual_host *owner = &virtual_hosts[i];
        for (size_t k = 0; k < NODES; k++) {
            submit(&virtual_hosts[k], "filler", "");
            await_starts(k + 1);
            virtual_boxes_prolong(&virtual_hosts[seen.started_at->i], 10 * (uint64_t)SECOND_US);
        }
        seen.starts = 0;
        submit(owner, "job", "");
        pass_seconds(2);
        /* The queue's next try is the first thing that the owner does after the stall. */
        const uint64_t left_ms =
            runs_core_get_deadline_ms(owner->node->runs->core) - virtual_now_us() / 1000;
        virtual_run(virtual_now_us() + (left_ms > 1 ? left_ms - 1 : 0) * 1000);
        owner->hung_until_us = virtual_now_us() + 45 * (uint64_t)SECOND_US;
        pass_seconds(38);
        submit(&virtual_hosts[(i + 1) % NODES], "job", "");
        pass_seconds(60);
        assert_int_equal(seen.starts, 2);
        assert_rate_held();
        virtual_cluster_stop();
    }
}

SCENARIO(the_lease_of_a_node_that_is_cut_off_does_not_begin_again_when_it_dies)
{
    for (size_t i = 0; i < NODES; i++) {
        begin(2, ",\"concurrency\":1");
        struct virtual_host *sick = &virtual_hosts[i];
        struct virtual_host *other = &virtual_hosts[(i + 1) % NODES];
        submit(sick, "job", "");
        await_starts(1);
        assert_ptr_equal(seen.started_at, sick);
        virtual_boxes_prolong(sick, 600 * (uint64_t)SECOND_US);
        virtual_disk_set(sick, VIRTUAL_DISK_FAILS);
        SCRIPT_AWAIT(member_find(other->node, str_of(sick->name))->is_cut_off);
        submit(other, "job", "");
        pass_seconds(40);
        virtual_node_kill(sick, true);
        pass_seconds(15);
        assert_int_equal(seen.starts, 1);
        pass_seconds(25);
        assert_true(seen.starts > 1);
        virtual_cluster_stop();
    }
}

TEST(an_executor_reports_a_start_that_its_dead_owner_never_heard_of)
{
    for (size_t i = 0; i < NODES; i++) {
        char more[128];
        (void)snprintf(more, sizeof more, RATE ",\"require\":[\"node.name=n%zu\"]",
                       (i + 1) % NODES);
        begin(2, more);
        submit(&virtual_hosts[i], "job", "");
        pass_seconds(2 * PERIOD_S); /* the next start is faster than the news of its placement */
        submit(&virtual_hosts[i], "job", "");
        await_starts(2);
        virtual_node_kill(&virtual_hosts[i], true);
        submit(&virtual_hosts[(i + 2) % NODES], "job", "");
        pass_seconds(90);
        assert_true(seen.starts >= 3);
        assert_rate_held();
        virtual_cluster_stop();
    }
}

/* One of the three nodes is owner, executor and coordinator at once. */
TEST(a_rate_counts_the_start_of_a_nodes_last_moment)
{
    for (size_t i = 0; i < NODES; i++) {
        char more[128];
        (void)snprintf(more, sizeof more, RATE ",\"prefer\":[\"node.name=n%zu\"]", i);
        begin(2, more);
        submit(&virtual_hosts[i], "job", "");
        submit(&virtual_hosts[i], "job", "");
        await_starts(2);
        assert_ptr_equal(seen.started_at, &virtual_hosts[i]);
        virtual_node_kill(&virtual_hosts[i], true);
        await_starts(3);
        assert_rate_held();
        virtual_cluster_stop();
    }
}

TEST(an_executor_that_restarts_does_not_begin_an_attempt_with_an_old_permit)
{
    struct run run = { .state = RUN_QUEUED };

    begin(2, RATE ",\"prefer\":[\"node.name=n1\"]");
    struct virtual_host *owner = &virtual_hosts[0];
    struct virtual_host *executor = &virtual_hosts[1];
    submit(owner, "job", "");
    for (unsigned i = 0; run.state == RUN_QUEUED; i++) {
        assert_true(i < 100000);
        virtual_run(virtual_now_us() + STEP_US);
        (void)(seen.answers != 0 &&
               job_core_run(runs_get_queue(owner->node), seen.accepted.id, &run));
    }
    assert_string_equal(run.node, "n1");
    virtual_node_kill(executor, true);
    assert_int_equal(seen.starts, 0);
    await_starts(1);
    virtual_node_start(executor);
    pass_seconds(30);
    assert_int_equal(seen.starts, 1);
    virtual_cluster_stop();
}

TEST(a_new_limit_counts_an_attempt_on_a_silent_node)
{
    for (size_t i = 0; i < NODES; i++) {
        char more[128];
        (void)snprintf(more, sizeof more, ",\"prefer\":[\"node.name=n%zu\"]", i);
        begin(2, more);
        struct virtual_host *silent = &virtual_hosts[i];
        struct virtual_host *other = &virtual_hosts[(i + 1) % NODES];
        submit(other, "job", "");
        await_starts(1);
        assert_ptr_equal(seen.started_at, silent);
        virtual_boxes_prolong(silent, 100 * (uint64_t)SECOND_US);
        silent->hung_until_us = virtual_now_us() + 45 * (uint64_t)SECOND_US;
        await_starts(2);
        apply(other, "job", ",\"concurrency\":1");
        submit(other, "job", "");
        virtual_run(silent->hung_until_us);
        assert_int_equal(seen.starts, 2);
        await_starts(3);
        assert_false(virtual_boxes_len(silent, true) > (seen.started_at == silent ? 1U : 0U));
        virtual_cluster_stop();
    }
}

TEST(a_node_that_returns_keeps_to_a_limit_that_it_has_missed)
{
    for (int restarts = 0; restarts < 2; restarts++) {
        begin(2, "");
        struct virtual_host *away = &virtual_hosts[1];
        const uint64_t back_us = virtual_now_us() + 40 * (uint64_t)SECOND_US;
        if (restarts != 0) {
            virtual_node_kill(away, false);
        } else {
            away->hung_until_us = back_us;
        }
        pass_seconds(15);
        apply(&virtual_hosts[0], "job", ",\"rate\":\"1/1h\"");
        submit(&virtual_hosts[0], "job", "");
        await_starts(1);
        virtual_run(back_us);
        if (restarts != 0) {
            virtual_node_start(away);
        }
        while (!virtual_node_is_ready(away)) {
            virtual_run(virtual_now_us() + STEP_US);
        }
        submit(away, "job", "");
        pass_seconds(20);
        assert_int_equal(seen.answers, 2);
        assert_int_equal(seen.starts, 1);
        virtual_cluster_stop();
    }
}

static struct virtual_host *host_of(uint32_t id)
{
    size_t i = 0;

    while (virtual_hosts[i].node == NULL || virtual_hosts[i].node->id32 != id) {
        assert_true(++i < NODES);
    }
    return &virtual_hosts[i];
}

/* Each node is the survivor in turn, so that it is the job's coordinator once. */
TEST(a_new_limit_waits_while_a_run_and_its_replica_are_silent)
{
    for (size_t i = 0; i < NODES; i++) {
        char more[128];
        (void)snprintf(more, sizeof more, ",\"prefer\":[\"node.name=n%zu\"]", (i + 1) % NODES);
        begin(2, more);
        struct virtual_host *survivor = &virtual_hosts[i];
        struct virtual_host *owner = &virtual_hosts[(i + 1) % NODES];
        do {
            pass_seconds(2);
            seen.starts = 0;
            submit(owner, "job", "");
            await_starts(1);
        } while (host_of(seen.accepted.replica_nodes[0]) == survivor);
        virtual_boxes_prolong(owner, 50 * (uint64_t)SECOND_US);
        owner->hung_until_us = virtual_now_us() + 45 * (uint64_t)SECOND_US;
        virtual_hosts[(i + 2) % NODES].hung_until_us = owner->hung_until_us;
        apply(survivor, "job", ",\"concurrency\":1");
        submit(survivor, "job", "");
        virtual_run(owner->hung_until_us);
        assert_int_equal(seen.starts, 1);
        await_starts(2);
        virtual_cluster_stop();
    }
}

TEST(a_restarted_coordinator_waits_while_a_run_without_a_replica_is_silent)
{
    const struct lease_job job = { .name = "job" };
    char more[128];

    begin(1, "");
    struct virtual_host *coordinator =
        host_of(lease_get_coordinator(virtual_hosts[0].node->runs->leases->core, &job));
    struct virtual_host *owner = &virtual_hosts[(coordinator->i + 1) % NODES];
    (void)snprintf(more, sizeof more, ",\"concurrency\":1,\"prefer\":[\"node.name=%s\"]",
                   owner->name);
    apply(owner, "job", more);
    submit(owner, "job", "");
    await_starts(1);
    virtual_boxes_prolong(owner, 60 * (uint64_t)SECOND_US);
    pass_seconds(2);
    virtual_node_kill(coordinator, false);
    pass_seconds(1);
    virtual_node_start(coordinator);
    SCRIPT_AWAIT(virtual_node_is_ready(coordinator) && fitness_is_active(coordinator->node));
    owner->hung_until_us = virtual_now_us() + 45 * (uint64_t)SECOND_US;
    submit(coordinator, "job", "");
    virtual_run(owner->hung_until_us);
    assert_int_equal(seen.starts, 1);
    await_starts(2);
    virtual_cluster_stop();
}

static bool has_run(const struct virtual_host *h, struct ulid id)
{
    struct run run;

    return h->node != NULL && job_core_run(runs_get_queue(h->node), id, &run);
}

/* The owner is not the coordinator, whose last start would be lost with it. */
TEST(a_start_counts_that_began_and_ended_while_its_owner_was_down)
{
    const struct lease_job job = { .name = "job" };

    begin(2, "");
    const struct virtual_host *coordinator =
        host_of(lease_get_coordinator(virtual_hosts[0].node->runs->leases->core, &job));
    struct virtual_host *owner = &virtual_hosts[(coordinator->i + 1) % NODES];
    char more[128];
    (void)snprintf(more, sizeof more, RATE ",\"require\":[\"node.name=%s\"]", owner->name);
    apply(owner, "job", more);
    submit(owner, "job", "");
    await_starts(1);
    submit(owner, "job", "");
    pass_seconds(5);
    while (virtual_boxes_len(owner, true) == 0) {
        virtual_run(virtual_now_us() + STEP_US);
    }
    virtual_node_kill(owner, false);
    for (unsigned ms = 0; !has_run(host_of(seen.accepted.replica_nodes[0]), seen.accepted.id);
         ms++) {
        assert_true(ms < 30000);
        virtual_run(virtual_now_us() + 1000);
    }
    virtual_node_start(owner);
    pass_seconds(60);
    assert_true(seen.starts >= 2);
    assert_rate_held();
    virtual_cluster_stop();
}

TEST(an_ended_run_lacks_replicas_until_a_holder_has_adopted_it)
{
    bool has_lacked = false;

    begin(3, "");
    submit(&virtual_hosts[0], "job", "");
    pass_seconds(10);
    struct virtual_host *first = host_of(seen.accepted.replica_nodes[0]);
    const struct virtual_host *second = host_of(seen.accepted.replica_nodes[1]);
    virtual_node_kill(&virtual_hosts[0], true);
    virtual_node_kill(first, true);
    pass_seconds(1);
    virtual_node_lose_disk(first);
    virtual_node_start(first);
    for (unsigned s = 0; s < 55; s++) {
        pass_seconds(1);
        has_lacked = has_lacked || runs_count_under_replicated(second->node) == 1;
    }
    assert_true(has_lacked);
    assert_int_equal(runs_count_under_replicated(second->node), 0);
    virtual_cluster_stop();
}

/* Gossip tells only that node that n0 is dead. */
static void tell_first_is_dead(struct virtual_host *h)
{
    const struct gossip_meta meta = { .level = PROTOCOL_CURRENT,
                                      .http_port = 8080,
                                      .boot = virtual_node_life(&virtual_hosts[0]) };
    struct gossip_view m = { .name = STR("n0"),
                             .addr = { .ip = { 10, 0, 0, 0 }, .len = 4 },
                             .state = GOSSIP_DEAD,
                             .ours = true };
    uint8_t text[GOSSIP_META_OWN_MAX];
    struct virtual_host *was = virtual_be(h);

    gossip_meta_write(&meta, text, &m.meta.n);
    m.meta.p = (const char *)text;
    cluster_on_member_changed(h->node, GOSSIP_DIED, &m);
    (void)virtual_be(was);
}

SCENARIO(a_repeated_key_is_not_answered_with_a_run_that_its_owner_may_still_refuse)
{
    begin(2, "");
    struct virtual_host *owner = &virtual_hosts[0];
    const struct list *accepting = &owner->node->replicas->list;
    submit(owner, "job", "key");
    for (unsigned i = 0; list_empty(accepting); i++) {
        assert_true(i < 100000);
        virtual_run(virtual_now_us() + 1);
    }
    const struct runs_replication *c = LIST_ITEM(accepting->next, struct runs_replication, link);
    struct virtual_host *holder = host_of(c->to[0].id);
    struct virtual_host *third = &virtual_hosts[NODES - holder->i];
    holder->cut_to = owner->i + 1; /* so the owner waits for the holder's answer */
    virtual_run(virtual_now_us() + SECOND_US / 10);
    tell_first_is_dead(third);
    submit(third, "job", "key");
    virtual_run(virtual_now_us() + SECOND_US / 2);
    assert_true(runs_is_acceptance_pending(owner->node, c->id));
    assert_int_equal(seen.answers, 0);
    virtual_cluster_stop();
}
