/* The rare ways of replication and failover, on whole nodes (tests/lib/virtual_script.h). */
#include "agent/runs/replicas/uv_replicas.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

#define ONLY_ON(node) ",\"require\":[\"node.name=" node "\"]"
#define NO_RETRIES ",\"retries\":{\"max\":0}"
#define FOUR_IN_TURN "{\"count\":4,\"batch\":{\"concurrency\":1}}"

static void begin_cluster(uint32_t nodes, uint32_t replicas, const char *document)
{
    script_begin(&(struct script_cluster){
        .seed = test_seed("failover"), .nodes = nodes, .replicas = replicas });
    script_apply(0, document);
}

/* Submits a run at n0, and waits until its replica nodes know that it is running. */
static struct run start_run(void)
{
    const struct run run = script_accept(0, "");

    for (size_t i = 0; i < run.replica_nodes_len; i++) {
        SCRIPT_AWAIT(script_record(script_host_of(run.replica_nodes[i]), run.id).state ==
                     RUN_RUNNING);
    }
    return run;
}

static void await_leave(size_t host)
{
    virtual_node_hand_over(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
}

/* ---- replication ---- */

SCENARIO(a_replica_node_that_fails_during_the_acceptance_is_replaced)
{
    begin_cluster(3, 2, "");
    script_intercept(0, 1, "replicate", VIRTUAL_RESET);
    while (script_seen.requests == 0) { /* until n1 is a run's first choice */
        assert_int_equal(script_record(2, script_accept(0, "").id).epoch, 1);
    }
    virtual_cluster_stop();
}

SCENARIO(a_former_replica_node_is_listed_again_when_its_replacement_dies)
{
    begin_cluster(3, 2, ONLY_ON("n0"));
    const struct run run = start_run();
    const size_t first = script_host_of(run.replica_nodes[0]);
    script_power_off(first);
    SCRIPT_AWAIT(script_record(0, run.id).replica_nodes[0] != run.replica_nodes[0]);
    virtual_node_start(&virtual_hosts[first]);
    script_pass(10);
    script_power_off(script_host_of(script_record(0, run.id).replica_nodes[0]));
    SCRIPT_AWAIT(script_record(0, run.id).replica_nodes[0] == run.replica_nodes[0]);
    virtual_cluster_stop();
}

SCENARIO(a_replica_node_with_a_new_disk_gets_the_whole_run_again)
{
    begin_cluster(2, 2, ONLY_ON("n0"));
    const struct ulid id = start_run().id;
    script_replace_disk(1);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_RUNNING);
    virtual_cluster_stop();
}

/* ---- unfinished runs ---- */

SCENARIO(an_attempt_on_the_successor_goes_on)
{
    begin_cluster(2, 2, ONLY_ON("n1"));
    const struct ulid id = start_run().id;
    script_power_off(0);
    SCRIPT_AWAIT(script_owns_run(1, id));
    script_finish(1);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_SUCCEEDED);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

static void on_adopt_answered(void *arg, const struct runs_moved *result)
{
    *(bool *)arg = result->done == 1;
}

SCENARIO(a_hand_over_that_overtakes_the_news_of_the_leave_skips_no_attempt)
{
    bool answered = false;

    begin_cluster(2, 2, ONLY_ON("n0") ",\"concurrency\":1");
    (void)start_run();
    const struct run run = script_accept(0, "");
    const struct peer_about about = { run.id, run.epoch, run.attempt, .known = false };
    struct node *owner = virtual_hosts[0].node;
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    runs_request_adoptions(owner, &about, (uint32_t[]){ run.replica_nodes[0] }, 1,
                           on_adopt_answered, &answered);
    (void)virtual_be(was);
    SCRIPT_AWAIT(answered && !script_owns_run(0, run.id));
    script_finish(0);
    SCRIPT_AWAIT(script_record(1, run.id).state == RUN_RUNNING);
    assert_int_equal(script_record(1, run.id).attempt, 1);
    virtual_cluster_stop();
}

SCENARIO(an_attempt_on_a_third_node_goes_on)
{
    begin_cluster(3, 2, ONLY_ON("n2"));
    struct run run = start_run();
    while (script_host_of(run.replica_nodes[0]) != 1) {
        script_finish(2);
        run = start_run();
    }
    const unsigned starts = script_seen.starts;
    script_power_off(0);
    SCRIPT_AWAIT(script_owns_run(1, run.id));
    script_finish(2);
    SCRIPT_AWAIT(script_record(1, run.id).state == RUN_SUCCEEDED);
    assert_int_equal(script_seen.starts, starts);
    virtual_cluster_stop();
}

/* Starts an attempt on `executor`, while the run's first replica, on n1, still says `queued`. */
static struct ulid start_unreplicated_attempt(size_t executor)
{
    for (;;) {
        script_intercept(0, executor, "offer", VIRTUAL_HELD);
        const struct run run = script_accept(0, "");
        const bool is_on_n1 = script_host_of(run.replica_nodes[0]) == 1;
        script_intercept(0, 1, "replicate", is_on_n1 ? VIRTUAL_HELD : VIRTUAL_DELIVERED);
        script_intercept(0, executor, "offer", VIRTUAL_DELIVERED);
        SCRIPT_AWAIT(script_record(0, run.id).state == RUN_RUNNING);
        if (is_on_n1) {
            assert_int_equal(script_record(1, run.id).state, RUN_QUEUED);
            return run.id;
        }
        script_finish(executor);
        SCRIPT_AWAIT(script_record(2, run.id).state == RUN_SUCCEEDED);
    }
}

static void finish_unreplicated_attempt(size_t executor)
{
    begin_cluster(3, 2, executor == 1 ? ONLY_ON("n1") : ONLY_ON("n2"));
    const struct ulid id = start_unreplicated_attempt(executor);
    const unsigned starts = script_seen.starts;
    script_power_off(0);
    SCRIPT_AWAIT(script_owns_run(1, id) && script_record(1, id).state == RUN_RUNNING);
    script_finish(executor);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_SUCCEEDED);
    assert_int_equal(script_record(1, id).attempt, 1);
    assert_int_equal(script_seen.starts, starts);
    virtual_cluster_stop();
}

SCENARIO(an_unreplicated_attempt_on_the_successor_goes_on)
{
    finish_unreplicated_attempt(1);
}

SCENARIO(an_unreplicated_attempt_on_a_third_node_goes_on)
{
    finish_unreplicated_attempt(2);
}

SCENARIO(a_failover_waits_for_an_executor_that_is_slow_to_answer)
{
    begin_cluster(3, 2, ONLY_ON("n2"));
    const struct ulid id = start_unreplicated_attempt(2);
    const unsigned starts = script_seen.starts;
    script_intercept(1, 2, "check", VIRTUAL_HELD);
    script_power_off(0);
    SCRIPT_AWAIT(!virtual_node_sees(&virtual_hosts[1], &virtual_hosts[0]));
    script_pass(4);
    script_intercept(1, 2, "check", VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(script_owns_run(1, id) && script_record(1, id).state == RUN_RUNNING);
    assert_int_equal(script_record(1, id).attempt, 1);
    assert_int_equal(script_seen.starts, starts);
    virtual_cluster_stop();
}

SCENARIO(a_member_that_never_answers_does_not_prevent_a_failover)
{
    begin_cluster(3, 2, ONLY_ON("n2"));
    const struct ulid id = start_unreplicated_attempt(2);
    script_intercept(1, 2, "check", VIRTUAL_HELD);
    script_power_off(0);
    SCRIPT_AWAIT(script_owns_run(1, id));
    virtual_cluster_stop();
}

/* The owner answers the executor's report with "stale", as it does for a replicated attempt. */
SCENARIO(an_unreplicated_attempt_is_replaced_when_its_owner_is_back_with_a_new_disk)
{
    begin_cluster(3, 2, ONLY_ON("n2"));
    const struct ulid id = start_unreplicated_attempt(2);
    script_replace_disk(0);
    SCRIPT_AWAIT(script_owns_run(1, id) && script_record(1, id).state == RUN_RUNNING);
    assert_int_equal(script_record(1, id).retries, 0);
    script_finish(2);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_SUCCEEDED);
    virtual_cluster_stop();
}

SCENARIO(a_cancel_at_the_replica_node_stops_an_unreplicated_attempt)
{
    struct script_answer cancel;

    begin_cluster(3, 2, ONLY_ON("n2"));
    const struct ulid id = start_unreplicated_attempt(2);
    script_power_off(0);
    SCRIPT_AWAIT(!virtual_node_sees(&virtual_hosts[1], &virtual_hosts[0]));
    script_cancel(1, id, &cancel);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_CANCELLED);
    SCRIPT_AWAIT(!virtual_boxes_have(&virtual_hosts[2], id, true));
    virtual_cluster_stop();
}

/* n2 reports to the former owner n0, because the successor n1 has not reached n2 yet. */
static void report_to_former_owner(bool has_ended)
{
    begin_cluster(3, 2, ONLY_ON("n2"));
    const struct ulid id = start_unreplicated_attempt(2);
    const unsigned starts = script_seen.starts;
    script_intercept(0, 1, "replicate", VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_RUNNING);
    script_intercept(1, 2, "check", VIRTUAL_RESET);
    script_power_off(0);
    if (has_ended) {
        script_finish(2);
    }
    SCRIPT_AWAIT(script_owns_run(1, id));
    virtual_node_start(&virtual_hosts[0]);
    script_pass(10);
    script_intercept(1, 2, "check", VIRTUAL_DELIVERED);
    script_finish(2);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_SUCCEEDED || script_seen.starts != starts);
    assert_int_equal(script_seen.starts, starts);
    virtual_cluster_stop();
}

SCENARIO(a_former_owner_stops_no_attempt_that_the_successor_keeps)
{
    report_to_former_owner(false);
}

SCENARIO(a_former_owner_discards_no_result_that_the_successor_awaits)
{
    report_to_former_owner(true);
}

SCENARIO(a_run_fails_over_when_its_owner_is_back_at_once_with_a_new_disk)
{
    begin_cluster(2, 2, ONLY_ON("n1"));
    const struct ulid id = start_run().id;
    script_replace_disk(0);
    SCRIPT_AWAIT(script_owns_run(1, id));
    virtual_cluster_stop();
}

SCENARIO(the_second_replica_node_takes_over_when_the_first_has_a_new_disk)
{
    begin_cluster(3, 3, ONLY_ON("n0"));
    const struct run run = start_run();
    script_power_off(0);
    script_replace_disk(script_host_of(run.replica_nodes[0]));
    SCRIPT_AWAIT(script_owns_run(script_host_of(run.replica_nodes[1]), run.id));
    virtual_cluster_stop();
}

/* A cancel or a success there; for a failure see failover/test_minority_sim.c. */
SCENARIO(an_owner_that_was_cut_off_stops_its_attempt_if_the_other_side_needs_it_no_more)
{
    struct script_answer answer;

    begin_cluster(2, 2, ONLY_ON("n0"));
    const struct ulid id = start_run().id;
    virtual_hosts[0].group = 1;
    script_intercept(1, 0, "replicate", VIRTUAL_HELD); /* only a refusal tells n0 of the failover */
    SCRIPT_AWAIT(script_owns_run(1, id));
    script_cancel(1, id, &answer);
    SCRIPT_AWAIT(answer.came && script_record(1, id).state == RUN_CANCELLED);
    SCRIPT_AWAIT(!virtual_node_sees(&virtual_hosts[0], &virtual_hosts[1]));
    virtual_hosts[0].group = 0;
    SCRIPT_AWAIT(!virtual_boxes_have(&virtual_hosts[0], id, true));
    assert_false(script_owns_run(0, id));
    virtual_cluster_stop();
}

/* A stopped program takes a random time to exit, hence the rounds. */
SCENARIO(an_attempt_that_a_former_owner_is_stopping_keeps_its_permit)
{
    begin_cluster(2, 2, ONLY_ON("n0") NO_RETRIES ",\"concurrency\":1");
    struct ulid id = start_run().id;
    for (unsigned round = 0; round < 10; round++) {
        const struct ulid next = script_accept(0, "").id;
        script_take_over(1, id);
        SCRIPT_AWAIT(virtual_boxes_have(&virtual_hosts[0], next, true));
        assert_false(virtual_boxes_have(&virtual_hosts[0], id, true));
        SCRIPT_AWAIT(script_record(1, next).state == RUN_RUNNING);
        id = next;
    }
    virtual_cluster_stop();
}

/* n0 stores a cancel and dies before it has sent the cancel. When n0 is back, the two owners'
 * records travel only from host `sender`, so that host is the first to tell the other. */
static void cancel_at_former_owner(size_t sender)
{
    struct script_answer cancel;

    begin_cluster(2, 2, ONLY_ON("n1"));
    const struct ulid id = start_run().id;
    script_intercept(0, 1, "cancel", VIRTUAL_HELD);
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    script_intercept(1, 0, "replicate", VIRTUAL_HELD);
    script_cancel(0, id, &cancel);
    SCRIPT_AWAIT(script_record(0, id).cancel_asked);
    script_power_off(0);
    SCRIPT_AWAIT(script_owns_run(1, id));
    assert_false(script_record(1, id).cancel_asked);
    script_intercept(sender, 1 - sender, "replicate", VIRTUAL_DELIVERED);
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(script_record(0, id).epoch == 2);
    script_pass(10); /* the request that n0 sent as the owner times out */
    script_intercept(0, 1, "replicate", VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_CANCELLED);
    virtual_cluster_stop();
}

SCENARIO(a_cancel_at_the_former_owner_binds_the_new_owner)
{
    cancel_at_former_owner(0);
}

SCENARIO(a_cancel_at_the_former_owner_outlasts_the_new_owners_record)
{
    cancel_at_former_owner(1);
}

/* n1 begins to take a run over, and `host` gets a cancel a little later in each round. So the steps
 * of the two interleave in many ways. Returns how many cancels were refused. */
static unsigned cancel_during_failovers(size_t host)
{
    enum { RUNS = 40, LATER_US = 100 };
    struct script_answer cancels[RUNS];
    struct ulid ids[RUNS];
    unsigned refused = 0;

    begin_cluster(3, 3, ONLY_ON("n1") ",\"concurrency\":1");
    for (size_t i = 0; i < RUNS; i++) {
        ids[i] = script_accept(0, "").id;
    }
    virtual_node_leave(&virtual_hosts[0]); /* after a clean stop, failover waits for 10 s */
    SCRIPT_AWAIT(!virtual_node_sees(&virtual_hosts[host], &virtual_hosts[0]));
    for (size_t i = 0; i < RUNS; i++) {
        script_begin_take_over(1, ids[i]);
        virtual_run(virtual_now_us() + i * LATER_US);
        script_cancel(host, ids[i], &cancels[i]);
        SCRIPT_AWAIT(cancels[i].came);
    }
    for (size_t i = 0; i < RUNS; i++) {
        if (cancels[i].code == ANSWER_OK) {
            SCRIPT_AWAIT(script_record(1, ids[i]).state == RUN_CANCELLED);
        } else {
            assert_int_equal(cancels[i].code, ANSWER_STARTING);
            refused++;
        }
    }
    assert_true(refused < RUNS);
    virtual_cluster_stop();
    return refused;
}

SCENARIO(a_cancel_at_another_node_during_a_failover_holds_or_is_refused)
{
    assert_int_not_equal(cancel_during_failovers(2), 0);
}

SCENARIO(a_cancel_at_the_successor_during_a_failover_holds)
{
    assert_int_equal(cancel_during_failovers(1), 0);
}

SCENARIO(a_replica_node_that_wakes_as_the_owner_dies_does_not_revive_a_cancelled_run)
{
    struct script_answer cancel;

    begin_cluster(3, 2, "");
    const struct run run = script_accept_delayed(0, 30);
    const size_t frozen = script_host_of(run.replica_nodes[0]);
    const size_t other = 3 - frozen;
    virtual_hosts[frozen].hung_until_us = virtual_now_us() + 40 * UINT64_C(1000000);
    script_intercept(0, frozen, "replicate", VIRTUAL_RESET);
    SCRIPT_AWAIT(script_record(other, run.id).epoch == 1);
    script_cancel(0, run.id, &cancel);
    SCRIPT_AWAIT(script_record(other, run.id).state == RUN_CANCELLED);
    SCRIPT_AWAIT(virtual_now_us() >= virtual_hosts[frozen].hung_until_us);
    script_power_off(0);
    script_intercept(frozen, other, "replicate", VIRTUAL_HELD); /* or the refusal races the start */
    SCRIPT_AWAIT(script_record(frozen, run.id).state == RUN_CANCELLED || script_seen.starts != 0);
    assert_int_equal(script_seen.starts, 0);
    virtual_cluster_stop();
}

/* A member that does not answer makes the questions of the two successors overlap. */
SCENARIO(of_two_replicas_that_each_name_their_node_as_the_successor_one_takes_over)
{
    begin_cluster(4, 2, "");
    const struct run run = script_accept_delayed(0, 3600);
    const size_t former = script_host_of(run.replica_nodes[0]);
    script_intercept(0, former, "replicate", VIRTUAL_RESET);
    script_power_off(former);
    SCRIPT_AWAIT(script_record(0, run.id).replica_nodes[0] != run.replica_nodes[0]);
    const size_t present = script_host_of(script_record(0, run.id).replica_nodes[0]);
    const size_t silent = 6 - former - present;
    script_intercept(former, 0, "copies", VIRTUAL_RESET);
    virtual_node_start(&virtual_hosts[former]);
    script_pass(5);
    assert_int_equal(script_record(former, run.id).replica_nodes[0], run.replica_nodes[0]);
    script_intercept(former, silent, "copies", VIRTUAL_HELD);
    script_intercept(present, silent, "copies", VIRTUAL_HELD);
    script_intercept(former, present, "replicate", VIRTUAL_RESET); /* as in a larger cluster, */
    script_intercept(present, former, "replicate", VIRTUAL_RESET); /* the records do not meet */
    script_power_off(0);
    SCRIPT_AWAIT(script_owns_run(former, run.id) || script_owns_run(present, run.id));
    const size_t loser = script_owns_run(former, run.id) ? present : former;
    const uint64_t until_us = virtual_now_us() + 10 * UINT64_C(1000000);
    SCRIPT_AWAIT(script_owns_run(loser, run.id) || virtual_now_us() >= until_us);
    assert_false(script_owns_run(loser, run.id));
    virtual_cluster_stop();
}

SCENARIO(the_waiting_run_of_an_unfit_owner_starts_although_that_owner_answers)
{
    begin_cluster(3, 2, "");
    const struct run run = script_accept_delayed(0, 20);
    virtual_node_fill_disk(&virtual_hosts[0], true);
    SCRIPT_AWAIT(script_seen.starts == 1);
    assert_int_not_equal(script_record(script_host_of(run.replica_nodes[0]), run.id).epoch, 1);
    virtual_node_fill_disk(&virtual_hosts[0], false);
    virtual_cluster_stop();
}

SCENARIO(a_leave_does_not_wait_for_a_successor_that_has_died)
{
    begin_cluster(3, 3, "");
    const struct run run = script_accept_delayed(0, 3600);
    const size_t first = script_host_of(run.replica_nodes[0]);
    script_intercept(0, first, "adopt", VIRTUAL_HELD);
    virtual_node_hand_over(&virtual_hosts[0]);
    SCRIPT_AWAIT(script_seen.requests != 0);
    virtual_hosts[first].hung_until_us = virtual_now_us() + 25 * UINT64_C(1000000);
    script_pass(20);
    assert_true(script_owns_run(3 - first, run.id));
    script_pass(5);
    virtual_cluster_stop();
}

SCENARIO(a_stale_replica_of_a_later_epoch_does_not_revive_a_cancelled_run)
{
    struct script_answer cancel;

    begin_cluster(3, 2, ONLY_ON("n0"));
    const struct run run = start_run();
    const size_t successor = script_host_of(run.replica_nodes[0]);
    const size_t stale = 3 - successor;
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    script_intercept(0, 2, "replicate", VIRTUAL_HELD);
    script_cancel(0, run.id, &cancel);
    SCRIPT_AWAIT(script_record(0, run.id).state == RUN_CANCELLED);
    script_pass(20); /* the request that has only the cancel, without the end, times out */
    script_power_off(0);
    SCRIPT_AWAIT(script_record(stale, run.id).epoch == 2);
    script_power_off(stale);
    script_intercept(0, 1, NULL, VIRTUAL_DELIVERED);
    script_intercept(0, 2, NULL, VIRTUAL_DELIVERED);
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(script_record(successor, run.id).state == RUN_CANCELLED);
    assert_int_equal(script_record(successor, run.id).epoch, 1);
    script_pass(30);
    script_power_off(successor); /* forgets that the stale replica still lacks the end */
    virtual_node_start(&virtual_hosts[successor]);
    script_pass(10);
    /* An adoption would not be refused at once, and so would be seen. */
    script_intercept(stale, 0, "replicate", VIRTUAL_HELD);
    script_intercept(stale, successor, "replicate", VIRTUAL_HELD);
    virtual_node_start(&virtual_hosts[stale]);
    SCRIPT_AWAIT(script_record(stale, run.id).epoch != 2);
    assert_int_equal(script_record(stale, run.id).state, RUN_CANCELLED);
    virtual_cluster_stop();
}

SCENARIO(an_owner_that_yields_tells_a_replica_node_that_the_new_owner_does_not_know)
{
    struct ulid ids[8];

    begin_cluster(3, 2, ONLY_ON("n0"));
    for (size_t len = 0; len < ARRAY_LEN(ids);) {
        const struct run run = script_accept(0, "");
        ids[len] = run.id;
        len += script_host_of(run.replica_nodes[0]) == 1 ? 1 : 0;
    }
    script_pass(5);
    script_power_off(1);
    script_pass(20); /* n2 becomes the replica node */
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    script_intercept(2, 0, "copies", VIRTUAL_HELD); /* n2 would find out within a minute */
    virtual_node_start(&virtual_hosts[1]);
    script_pass(5);
    for (size_t i = 0; i < ARRAY_LEN(ids); i++) {
        script_take_over(1, ids[i]);
        SCRIPT_AWAIT(script_record(2, ids[i]).epoch == 2);
    }
    virtual_cluster_stop();
}

SCENARIO(an_executor_that_restarts_leaves_an_unstarted_attempt_to_its_owner)
{
    struct script_answer cancel;

    begin_cluster(2, 2, ONLY_ON("n1") NO_RETRIES);
    virtual_hosts[1].unpack_delay_us = 1000000; /* the power cut comes before both starts */
    const struct ulid cancelled = script_accept(0, "").id;
    const struct ulid wanted = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(0, wanted).state == RUN_PREPARING);
    script_power_off(1);
    assert_int_equal(script_seen.starts, 0);
    script_intercept(0, 1, "cancel", VIRTUAL_HELD);
    script_cancel(0, cancelled, &cancel);
    virtual_node_start(&virtual_hosts[1]);
    SCRIPT_AWAIT(script_record(0, wanted).state == RUN_RUNNING);
    script_pass(5);
    assert_int_equal(script_seen.starts, 1);
    assert_int_equal(script_record(0, cancelled).state, RUN_CANCELLED);
    virtual_cluster_stop();
}

/* A cancel at the second replica node takes the batch over, while the first takes over its run. */
SCENARIO(a_cancelled_batch_ends_although_another_node_owns_its_run)
{
    struct script_answer cancel;

    begin_cluster(3, 3, "");
    const struct run batch = script_accept_batch(0, FOUR_IN_TURN);
    const struct ulid run = ulid_plus(batch.id, 1);
    const size_t first = script_host_of(batch.replica_nodes[0]);
    const size_t second = script_host_of(batch.replica_nodes[1]);
    SCRIPT_AWAIT(script_record(first, run).state == RUN_RUNNING);
    SCRIPT_AWAIT(script_record(second, run).state == RUN_RUNNING);
    script_power_off(0);
    script_take_over(first, run);
    SCRIPT_AWAIT(script_record(second, run).epoch == 2);
    script_take_over(second, batch.id);
    script_cancel(second, batch.id, &cancel);
    SCRIPT_AWAIT(script_record(second, batch.id).state == RUN_CANCELLED);
    assert_int_equal(script_record(first, run).state, RUN_CANCELLED);
    virtual_cluster_stop();
}

SCENARIO(a_cancelled_batch_ends_although_its_run_fails_over_later)
{
    struct script_answer cancel;

    begin_cluster(2, 2, ONLY_ON("n1"));
    const struct run batch = script_accept_batch(0, FOUR_IN_TURN);
    const struct ulid run = ulid_plus(batch.id, 1);
    SCRIPT_AWAIT(script_record(1, run).state == RUN_RUNNING);
    script_power_off(0);
    script_take_over(1, batch.id);
    script_cancel(1, batch.id, &cancel);
    SCRIPT_AWAIT(script_record(1, batch.id).state == RUN_CANCELLED);
    assert_int_equal(script_record(1, run).state, RUN_CANCELLED);
    virtual_cluster_stop();
}

SCENARIO(an_attempt_whose_number_another_owner_has_used_costs_no_retry)
{
    begin_cluster(2, 2, ONLY_ON("n1") ",\"retries\":{\"max\":1}");
    script_intercept(0, 1, "offer", VIRTUAL_HELD);
    const struct ulid id = script_accept(0, "").id;

    /* n1 executes two attempts and keeps their directories, while its replica still says `queued`.
     */
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    script_intercept(0, 1, "offer", VIRTUAL_DELIVERED);
    virtual_hosts[1].defers_removals = true;
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 1000;
    virtual_jobs.fail_permille = 1000;
    SCRIPT_AWAIT(script_record(0, id).state == RUN_FAILED);
    assert_int_equal(script_seen.starts, 2);

    virtual_jobs.fail_permille = 0;
    script_power_off(0);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_SUCCEEDED);
    assert_int_equal(script_record(1, id).attempt, 3);
    assert_int_equal(script_record(1, id).retries, 0);
    virtual_cluster_stop();
}

/* ---- an owner that restarts before a failover ---- */

/* Starts an attempt on n1, and powers n0 off while n0's store still says `queued`. */
static struct ulid lose_placement(const char *document)
{
    begin_cluster(2, 2, document);
    script_intercept(0, 1, "offer", VIRTUAL_HELD);
    const struct ulid id = script_accept(0, "").id;
    virtual_disk_set(&virtual_hosts[0], VIRTUAL_DISK_HANGS);
    script_intercept(0, 1, "offer", VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(virtual_boxes_have(&virtual_hosts[1], id, true));
    virtual_node_kill(&virtual_hosts[0], true);
    virtual_hosts[0].writes_left = 0;
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    virtual_disk_set(&virtual_hosts[0], VIRTUAL_DISK_WORKS);
    return id;
}

static void restart_owner(void)
{
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(virtual_node_sees(&virtual_hosts[0], &virtual_hosts[1]) &&
                 virtual_hosts[0].node->ready);
}

static void finish_only_attempt(struct ulid id, unsigned starts)
{
    script_finish(1);
    SCRIPT_AWAIT(script_record(0, id).state == RUN_SUCCEEDED || script_seen.starts != starts);
    assert_int_equal(script_seen.starts, starts);
    assert_int_equal(script_record(0, id).attempt, 1);
    assert_int_equal(script_record(0, id).epoch, 1);
    virtual_cluster_stop();
}

/* The owner's requests are held, so it learns of the attempt only from the executor's report. */
static void report_to_restarted_owner(bool has_ended)
{
    const struct ulid id = lose_placement(ONLY_ON("n1"));
    const unsigned starts = script_seen.starts;

    if (has_ended) {
        script_finish(1);
    }
    script_intercept(0, 1, "check", VIRTUAL_HELD);
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    restart_owner();
    script_pass(3); /* a report that was refused just before is repeated after 2 s and a tick */
    assert_string_equal(script_record(0, id).node, "n1");
    script_intercept(0, 1, "check", VIRTUAL_DELIVERED);
    script_intercept(0, 1, "replicate", VIRTUAL_DELIVERED);
    finish_only_attempt(id, starts);
}

SCENARIO(an_owner_that_has_lost_a_placement_accepts_the_report_of_the_start)
{
    report_to_restarted_owner(false);
}

SCENARIO(an_owner_that_has_lost_a_placement_accepts_the_report_of_the_end)
{
    report_to_restarted_owner(true);
}

/* A second offer could go to any node, and the program would then run on two. */
SCENARIO(an_owner_that_has_lost_a_placement_finds_it_before_it_offers_the_run)
{
    const struct ulid id = lose_placement(ONLY_ON("n1"));
    const unsigned starts = script_seen.starts;

    script_intercept(1, 0, "started", VIRTUAL_HELD);
    script_intercept(0, 1, "offer", VIRTUAL_RESET);
    restart_owner();
    script_pass(2);
    assert_string_equal(script_record(0, id).node, "n1");
    script_intercept(1, 0, "started", VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(script_record(0, id).state == RUN_RUNNING);
    finish_only_attempt(id, starts);
}

SCENARIO(an_owner_that_has_lost_a_placement_waits_for_a_silent_executor)
{
    const struct ulid id = lose_placement(ONLY_ON("n1"));
    const unsigned starts = script_seen.starts;

    script_intercept(1, 0, "started", VIRTUAL_HELD);
    script_intercept(0, 1, "check", VIRTUAL_HELD);
    restart_owner();
    script_pass(4);
    assert_false(fitness_is_active(virtual_hosts[0].node));
    script_intercept(0, 1, "check", VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(fitness_is_active(virtual_hosts[0].node));
    assert_string_equal(script_record(0, id).node, "n1");
    script_intercept(1, 0, "started", VIRTUAL_DELIVERED);
    finish_only_attempt(id, starts);
}

SCENARIO(an_attempt_whose_placement_was_lost_counts_against_its_concurrency)
{
    const struct ulid first = lose_placement(ONLY_ON("n1") ",\"concurrency\":1");
    const unsigned starts = script_seen.starts;

    restart_owner();
    SCRIPT_AWAIT(script_record(0, first).state == RUN_RUNNING);
    const struct ulid second = script_accept(0, "").id;
    script_pass(90); /* longer than a lease */
    assert_int_equal(script_seen.starts, starts);
    script_finish(1);
    SCRIPT_AWAIT(script_record(0, second).state == RUN_RUNNING);
    assert_int_equal(script_record(0, first).state, RUN_SUCCEEDED);
    virtual_cluster_stop();
}

SCENARIO(a_cancel_stops_an_attempt_whose_placement_was_lost)
{
    const struct ulid id = lose_placement(ONLY_ON("n1"));
    struct script_answer cancel;

    script_intercept(1, 0, "started", VIRTUAL_HELD);
    script_intercept(0, 1, "offer", VIRTUAL_HELD);
    restart_owner();
    script_pass(1);
    script_cancel(0, id, &cancel);
    script_pass(1);
    assert_false(virtual_boxes_have(&virtual_hosts[1], id, true));
    assert_int_equal(script_record(0, id).state, RUN_CANCELLED);
    virtual_cluster_stop();
}

/* ---- ended runs ---- */

SCENARIO(a_node_leaves_with_a_surplus_replica_of_a_dead_owner)
{
    struct ulid ids[16];
    size_t surplus = 0;

    begin_cluster(2, 2, "");
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 1000;
    for (size_t i = 0; i < ARRAY_LEN(ids); i++) {
        ids[i] = script_accept(0, "").id;
        SCRIPT_AWAIT(script_record(1, ids[i]).state == RUN_SUCCEEDED);
    }
    /* n1 adopts the runs, and gives n2 the replicas. n0 returns, and keeps replicas too. */
    script_power_off(0);
    script_set_repair_after(10);
    virtual_node_start(&virtual_hosts[2]);
    for (size_t i = 0; i < ARRAY_LEN(ids); i++) {
        SCRIPT_AWAIT(script_record(2, ids[i]).epoch == 2);
    }
    script_set_repair_after(3600);
    virtual_node_start(&virtual_hosts[0]);
    for (size_t i = 0; i < ARRAY_LEN(ids); i++) {
        SCRIPT_AWAIT(script_record(0, ids[i]).epoch == 2);
        surplus += script_host_of(script_record(0, ids[i]).replica_nodes[0]) == 2;
    }
    assert_int_not_equal(surplus, 0);

    script_power_off(1);
    await_leave(0);
    for (size_t i = 0; i < ARRAY_LEN(ids); i++) {
        assert_true(script_owns_run(2, ids[i]));
    }
    virtual_cluster_stop();
}

SCENARIO(a_real_end_replaces_the_false_loss_that_its_owner_has_on_a_new_disk)
{
    begin_cluster(3, 3, ONLY_ON("n0") NO_RETRIES);
    script_set_minority_wait(0);
    const struct ulid id = start_run().id;
    virtual_hosts[1].group = 1;
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    script_finish(0);
    SCRIPT_AWAIT(script_record(2, id).state == RUN_SUCCEEDED);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_LOST);

    /* With its new disk n0 meets only n1, and afterwards only n2. */
    virtual_hosts[0].group = 1;
    script_replace_disk(0);
    SCRIPT_AWAIT(script_record(0, id).state == RUN_LOST);
    script_power_off(1);
    virtual_hosts[0].group = 0;
    SCRIPT_AWAIT(roster_get_disk_id(virtual_hosts[2].node, virtual_hosts[0].node->id32) ==
                 roster_get_disk_id(virtual_hosts[0].node, virtual_hosts[0].node->id32));

    await_leave(2);
    assert_true(script_owns_run(0, id));
    assert_int_equal(script_record(0, id).state, RUN_SUCCEEDED);
    virtual_cluster_stop();
}

static struct buf late_offer;

static void keep_first_offer(const struct virtual_host *from, const struct virtual_host *to,
                             const char *target, struct str body)
{
    if (late_offer.len == 0 && str_eqs(str_of(target), "/v1/peer/offer")) {
        (void)buf_addstr(&late_offer, body);
    }
}

static void on_late_answer(void *arg, const struct answer_error *error, struct str text)
{
    assert_null(error);
    assert_int_equal(peer_answer_parse(text, arg, NULL), 0);
}

SCENARIO(an_offer_that_arrives_after_its_cancel_is_refused)
{
    struct peer_answer answer = { .says = PEER_SAYS_TAKEN };

    begin_cluster(2, 2, ONLY_ON("n1"));
    buf_init(&late_offer, 65536);
    virtual_sent = keep_first_offer;
    script_intercept(0, 1, "offer", VIRTUAL_HELD);
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(0, id).attempt == 2);
    script_pass(1);
    struct virtual_host *was = virtual_be(&virtual_hosts[1]);
    node_peer_asks(virtual_hosts[1].node, NODE_ASK_OFFER, STR("n0"), buf_str(&late_offer),
                   on_late_answer, &answer);
    (void)virtual_be(was);
    script_pass(1);
    assert_int_equal(answer.says, PEER_SAYS_BUSY);
    virtual_cluster_stop();
    buf_release(&late_offer);
}
