/* Limits on whole nodes, while nodes leave or step back. */
#include <stdio.h>

#include "agent/runs/leases/uv_limits.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

static size_t find_coordinator(size_t host)
{
    const struct lease_job job = { .name = "job" };

    return script_host_of(
        lease_get_coordinator(virtual_hosts[host].node->runs->leases->core, &job));
}

static void apply_on_host(size_t host, const char *limit)
{
    char more[256];

    (void)snprintf(more, sizeof more, ",%s,\"require\":[\"node.name=n%zu\"]", limit, host);
    script_apply(host, more);
}

static void leave_cluster(size_t host)
{
    virtual_node_hand_over(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
    script_pass(2);
}

/* The run's record dates the start 40 seconds too early. */
SCENARIO(a_start_counts_for_its_period_after_its_node_and_two_coordinators_have_left)
{
    static const char rate[] = "\"rate\":\"1/60s\"";

    script_begin(&(struct script_cluster){ test_seed("lease"), 4, 2, 1 });
    script_pass(2);
    size_t host = (find_coordinator(0) + 1) % 4;
    virtual_hosts[host].wall_off_us = -40000000;
    apply_on_host(host, rate);
    (void)script_accept(host, "");
    SCRIPT_AWAIT(script_seen.starts == 1);
    const uint64_t started_us = virtual_now_us();
    script_finish(host);
    for (unsigned i = 0; i < 3; i++) {
        leave_cluster(host);
        while (virtual_node_is_down(&virtual_hosts[host])) {
            host = (host + 1) % 4;
        }
        host = find_coordinator(host);
    }
    apply_on_host(host, rate);
    (void)script_accept(host, "");
    virtual_run(started_us + 59000000);
    assert_int_equal(script_seen.starts, 1);
    SCRIPT_AWAIT(script_seen.starts == 2);
    virtual_cluster_stop();
}

/* The former owner counts the attempt for a lease, and tells each new session of that. */
SCENARIO(an_ended_attempt_holds_no_permit_after_its_executor_has_left)
{
    static const char limit[] = "\"concurrency\":1";

    script_begin(&(struct script_cluster){ test_seed("lease"), 3, 3, 1 });
    script_pass(2);
    const size_t executor = find_coordinator(0);
    const size_t owner = (executor + 1) % 3;
    const size_t successor = (executor + 2) % 3;
    apply_on_host(executor, limit);
    const struct ulid id = script_accept(owner, "").id;
    SCRIPT_AWAIT(script_record(successor, id).state == RUN_RUNNING);
    script_take_over(successor, id);
    SCRIPT_AWAIT(!script_owns_run(owner, id));
    script_finish(executor);
    SCRIPT_AWAIT(script_record(successor, id).state == RUN_SUCCEEDED);
    leave_cluster(executor);
    apply_on_host(owner, limit);
    (void)script_accept(owner, "");
    script_pass(10);
    assert_int_equal(script_seen.starts, 2);
    virtual_cluster_stop();
}

SCENARIO(an_attempt_on_an_unreachable_node_keeps_its_permit_for_one_lease)
{
    script_begin(&(struct script_cluster){ test_seed("lease"), 3, 2, 1 });
    script_pass(2);
    const size_t owner = find_coordinator(0);
    const size_t executor = (owner + 1) % 3;
    apply_on_host(executor, "\"concurrency\":1");
    const struct ulid id = script_accept(owner, "").id;
    SCRIPT_AWAIT(script_record(owner, id).state == RUN_RUNNING);
    apply_on_host(owner, "\"concurrency\":1");
    for (size_t i = 1; i < 3; i++) {
        script_intercept(executor, (executor + i) % 3, NULL, VIRTUAL_RESET);
        script_intercept((executor + i) % 3, executor, NULL, VIRTUAL_RESET);
    }
    struct script_answer answer;
    script_cancel(owner, id, &answer);
    SCRIPT_AWAIT(fitness_get_own_state(virtual_hosts[executor].node) == FITNESS_UNREACHABLE);
    (void)script_accept(owner, "");
    script_pass(55);
    assert_int_equal(script_seen.starts, 1);
    script_pass(20);
    assert_int_equal(script_seen.starts, 2);
    virtual_cluster_stop();
}

/* The coordinator is also the owner, so no other node has reported the attempt to it. */
SCENARIO(a_coordinator_that_restarts_while_an_executor_is_silent_waits_for_a_lease)
{
    static const uint64_t restart_after_s[] = { 1, 12, 40 };
    struct script_answer answer;

    for (size_t i = 0; i < ARRAY_LEN(restart_after_s); i++) {
        script_begin(&(struct script_cluster){ test_seed("lease"), 3, 3, 1 });
        script_pass(2);
        const size_t owner = find_coordinator(0);
        const size_t executor = (owner + 1) % 3;
        apply_on_host(executor, "\"concurrency\":1");
        const struct ulid id = script_accept(owner, "").id;
        SCRIPT_AWAIT(script_record(owner, id).state == RUN_RUNNING);
        apply_on_host(owner, "\"concurrency\":1");
        (void)script_accept(owner, "");
        const uint64_t silent_us = virtual_now_us();
        virtual_node_quit(&virtual_hosts[executor]);
        script_cancel(owner, id, &answer); /* or its next attempt would get the permit */
        script_pass(restart_after_s[i]);
        virtual_node_quit(&virtual_hosts[owner]);
        SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[owner]));
        virtual_node_start(&virtual_hosts[owner]);
        virtual_run(silent_us + 59000000);
        assert_int_equal(script_seen.starts, 1);
        SCRIPT_AWAIT(script_seen.starts == 2);
        virtual_cluster_stop();
    }
}

struct lost_placement {
    size_t owner, executor, other;
    struct ulid id;
    uint64_t started_us;
};

static void set_draining(size_t host, bool draining)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);

    runs_set_draining(virtual_hosts[host].node, draining);
    (void)virtual_be(was);
    script_pass(2);
}

/* An owner crashes before it has stored a placement, and stays down. The executor's reports of the
 * start are held. `other` is draining. */
static struct lost_placement lose_placement(const char *rate)
{
    char more[128];

    script_begin(&(struct script_cluster){ test_seed("lease"), 3, 1, 1 });
    script_pass(2);
    const size_t executor = find_coordinator(0);
    const size_t owner = (executor + 1) % 3;
    const size_t other = (executor + 2) % 3;
    (void)snprintf(more, sizeof more, ",%s,\"require\":[\"node.name!=n%zu\"]", rate, owner);
    script_apply(executor, more);
    set_draining(other, true);
    script_intercept(owner, executor, "lease", VIRTUAL_RESET);
    const struct ulid id = script_accept(owner, "").id;
    script_pass(1);
    virtual_disk_set(&virtual_hosts[owner], VIRTUAL_DISK_HANGS); /* the placement is not stored */
    script_intercept(owner, executor, NULL, VIRTUAL_DELIVERED);
    script_intercept(executor, owner, "started", VIRTUAL_HELD);
    SCRIPT_AWAIT(script_seen.starts == 1);
    const uint64_t started_us = virtual_now_us();
    virtual_node_kill(&virtual_hosts[owner], true);
    virtual_hosts[owner].writes_left = 0;
    virtual_disk_set(&virtual_hosts[owner], VIRTUAL_DISK_WORKS);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[owner]));
    return (struct lost_placement){ owner, executor, other, id, started_us };
}

/* The owner restarts, and hears of the attempt only while it is offering the run to the other node.
 * So it has the attempt stopped. That offer is still held when this returns. */
static void stop_lost_attempt(const struct lost_placement *x)
{
    set_draining(x->other, false);
    set_draining(x->executor, true);
    script_intercept(x->owner, x->executor, "check", VIRTUAL_RESET);
    script_intercept(x->owner, x->other, "offer", VIRTUAL_HELD);
    virtual_node_start(&virtual_hosts[x->owner]);
    SCRIPT_AWAIT(runs_find_remote_attempt(virtual_hosts[x->owner].node, x->id) != NULL);
    script_intercept(x->executor, x->owner, NULL, VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(!virtual_boxes_have(&virtual_hosts[x->executor], x->id, true));
}

SCENARIO(the_start_of_a_restored_placement_counts_after_its_executor_has_restarted)
{
    const struct lost_placement x = lose_placement("\"rate\":\"1/60s\"");

    virtual_node_start(&virtual_hosts[x.owner]);
    SCRIPT_AWAIT(script_record(x.owner, x.id).state == RUN_PREPARING);
    script_power_off(x.executor);
    virtual_node_start(&virtual_hosts[x.executor]);
    virtual_run(x.started_us + 59000000);
    assert_int_equal(script_seen.starts, 1);
    SCRIPT_AWAIT(script_seen.starts == 2);
    virtual_cluster_stop();
}

SCENARIO(the_start_of_a_lost_placement_counts_after_its_executor_has_restarted)
{
    const struct lost_placement x = lose_placement("\"rate\":\"2/60s\"");

    stop_lost_attempt(&x);
    script_intercept(x.owner, x.other, NULL, VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(script_seen.starts == 2);
    script_power_off(x.executor);
    virtual_node_start(&virtual_hosts[x.executor]);
    (void)script_accept(x.owner, "");
    virtual_run(x.started_us + 59000000);
    assert_int_equal(script_seen.starts, 2);
    SCRIPT_AWAIT(script_seen.starts == 3);
    virtual_cluster_stop();
}

SCENARIO(both_starts_count_when_a_restarted_owner_places_an_attempt_on_the_same_node_again)
{
    const struct lost_placement x = lose_placement("\"rate\":\"2/60s\"");

    stop_lost_attempt(&x);
    script_power_off(x.owner); /* now only the executor knows the first start */
    set_draining(x.executor, false);
    set_draining(x.other, true);
    virtual_node_start(&virtual_hosts[x.owner]);
    SCRIPT_AWAIT(script_seen.starts == 2);
    assert_int_equal(script_record(x.owner, x.id).attempt, 1);
    (void)script_accept(x.owner, "");
    virtual_run(x.started_us + 59000000);
    assert_int_equal(script_seen.starts, 2);
    SCRIPT_AWAIT(script_seen.starts == 3);
    virtual_cluster_stop();
}

SCENARIO(a_start_counts_when_a_successor_with_an_older_replica_replaces_its_record)
{
    script_begin(&(struct script_cluster){ test_seed("lease"), 3, 3, 1 });
    script_pass(2);
    const size_t owner = find_coordinator(0);
    const size_t stale = (owner + 1) % 3;
    const size_t current = (owner + 2) % 3;
    apply_on_host(owner, "\"rate\":\"1/60s\"");
    (void)script_accept(owner, "");
    const struct ulid id = script_accept(owner, "").id;
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_finish(owner);
    script_pass(55);
    script_intercept(owner, stale, "replicate", VIRTUAL_RESET);
    SCRIPT_AWAIT(script_record(current, id).state == RUN_RUNNING);
    const uint64_t started_us = virtual_now_us();
    script_power_off(owner);
    script_take_over(stale, id);
    SCRIPT_AWAIT(script_record(current, id).epoch == 2);
    struct script_answer answer;
    script_cancel(stale, id, &answer); /* it would keep the next permit, waiting for its node */
    apply_on_host(stale, "\"rate\":\"1/60s\"");
    (void)script_accept(stale, "");
    virtual_run(started_us + 50000000);
    assert_int_equal(script_seen.starts, 2);
    SCRIPT_AWAIT(script_seen.starts == 3);
    virtual_cluster_stop();
}
