/* Runners with cluster.leave_when_idle, on whole nodes. */
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

#define IN_POOL ",\"require\":[\"pool=spot\"],\"wait_for_node\":true,\"retries\":{\"max\":0}"

enum { IDLE_S = 30, LEAVE_S = 5 };

static void begin_cluster(size_t runners, const char *document)
{
    script_begin(&(struct script_cluster){ .seed = test_seed("idle"), .nodes = 1, .replicas = 1 });
    script_set_leave_when_idle(IDLE_S);
    for (size_t i = 1; i <= runners; i++) {
        script_start_runner(i, "pool=spot");
    }
    script_apply(0, document);
}

static bool has_left(size_t host)
{
    return virtual_hosts[host].has_left && virtual_node_is_down(&virtual_hosts[host]);
}

static size_t count_programs(size_t host)
{
    return virtual_boxes_len(&virtual_hosts[host], true);
}

SCENARIO(a_runner_that_gets_no_work_leaves)
{
    begin_cluster(1, "");
    script_pass(IDLE_S / 2);
    assert_false(virtual_hosts[1].has_left);
    script_pass(IDLE_S / 2 + LEAVE_S);
    assert_true(has_left(1));
    assert_false(virtual_node_sees(&virtual_hosts[0], &virtual_hosts[1]));
    assert_false(virtual_hosts[0].has_left);
    virtual_cluster_stop();
}

SCENARIO(a_runner_stays_until_the_owner_has_accepted_the_result)
{
    begin_cluster(1, IN_POOL);
    const struct ulid id = script_accept(0, "").id;
    script_pass(2 * (uint64_t)IDLE_S);
    assert_int_equal(count_programs(1), 1);
    script_intercept(1, 0, "end", VIRTUAL_RESET);
    script_finish(1);
    script_pass(3 * (uint64_t)IDLE_S);
    assert_false(virtual_hosts[1].node->draining);
    script_intercept(1, 0, "end", VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(script_record(0, id).state == RUN_SUCCEEDED);
    script_pass(IDLE_S - 1);
    assert_false(virtual_hosts[1].node->draining);
    SCRIPT_AWAIT(has_left(1));
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_result_for_a_missing_owner_keeps_a_runner_for_an_hour)
{
    begin_cluster(1, IN_POOL);
    (void)script_accept(0, "");
    SCRIPT_AWAIT(count_programs(1) == 1);
    script_power_off(0);
    script_finish(1);
    script_pass(3500);
    assert_false(virtual_hosts[1].has_left);
    script_pass(100 + IDLE_S + 3 * LEAVE_S);
    assert_true(has_left(1));
    virtual_cluster_stop();
}

SCENARIO(an_idle_runner_leaves_without_its_cluster)
{
    begin_cluster(2, "");
    virtual_hosts[1].group = 1;
    script_power_off(0);
    script_pass(1);
    virtual_hosts[3].is_runner = true;
    virtual_hosts[3].group = 2;
    virtual_node_start(&virtual_hosts[3]);
    script_pass(IDLE_S + 3 * LEAVE_S);
    assert_true(has_left(1) && has_left(2) && has_left(3));
    virtual_cluster_stop();
}

/* The job allows no retry, so the run succeeds only if the race with the leave has cost none. */
static void finish_on_next_runner(struct ulid id)
{
    SCRIPT_AWAIT(has_left(1));
    script_start_runner(2, "pool=spot");
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_finish(2);
    SCRIPT_AWAIT(script_record(0, id).state == RUN_SUCCEEDED);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_leaving_runner_refuses_an_offer)
{
    begin_cluster(1, IN_POOL);
    while (!virtual_hosts[1].node->draining) {
        virtual_run(virtual_now_us() + 1000);
    }
    finish_on_next_runner(script_accept(0, "").id);
}

SCENARIO(an_offer_that_the_leave_leaves_unanswered_costs_no_retry)
{
    begin_cluster(1, IN_POOL);
    script_intercept(0, 1, "offer", VIRTUAL_HELD);
    script_pass(IDLE_S - LEAVE_S);
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_seen.requests != 0);
    finish_on_next_runner(id);
}

/* ---- surplus runners ---- */

/* Submits a run of two seconds every five seconds, for several idle times. */
static void run_trickle(void)
{
    for (unsigned i = 0; i < 4 * IDLE_S / 5; i++) {
        const struct ulid id = script_accept(0, "").id;
        script_pass(2);
        for (size_t host = 0; host < SCRIPT_HOSTS; host++) {
            if (count_programs(host) != 0) {
                script_finish(host);
            }
        }
        script_pass(3);
        assert_int_equal(script_record(0, id).state, RUN_SUCCEEDED);
    }
}

static size_t count_staying_runners(void)
{
    size_t count = 0;

    for (size_t host = 1; host < SCRIPT_HOSTS; host++) {
        count += virtual_hosts[host].node != NULL;
    }
    return count;
}

SCENARIO(a_trickle_that_only_prefers_the_pool_keeps_no_runner)
{
    begin_cluster(4, ",\"prefer\":[\"pool=spot\"]");
    run_trickle();
    assert_int_equal(count_staying_runners(), 0);
    virtual_cluster_stop();
}

SCENARIO(a_trickle_that_requires_the_pool_keeps_one_runner)
{
    static struct settings at_random;

    begin_cluster(4, IN_POOL);
    at_random = virtual_hosts[0].node->settings;
    at_random.routing.policy = SETTINGS_POLICY_RANDOM;
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    node_reload(virtual_hosts[0].node, &at_random);
    (void)virtual_be(was);
    run_trickle();
    assert_int_equal(count_staying_runners(), 1);
    virtual_cluster_stop();
}

SCENARIO(a_runner_that_never_leaves_gets_the_runs_that_prefer_it)
{
    script_begin(&(struct script_cluster){ .seed = test_seed("idle"), .nodes = 1, .replicas = 1 });
    script_start_runner(1, "pool=spot");
    script_apply(0, ",\"prefer\":[\"pool=spot\"]");
    script_pass(IDLE_S);
    (void)script_accept(0, "");
    script_pass(2);
    assert_int_equal(count_programs(1), 1);
    virtual_cluster_stop();
}
