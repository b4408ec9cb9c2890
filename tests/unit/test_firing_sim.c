/* Scenarios of triggers on whole nodes. firing_end() makes the checks of tests/lib/virtual_due.h.
 */
#include <stdio.h>
#include <stdlib.h>

#include "agent/cluster/uv_fitness.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_firing.h"

static struct due_trigger *apply_trigger(const struct due_spec *spec)
{
    struct due_trigger *t = firing_add(spec);

    firing_apply(spec->job);
    script_pass(2);
    return t;
}

/* Plays two hours, or a week with SLOW=1. */
static void block_schedule_of_one_second(enum firing_fault fault)
{
    const uint32_t hours = getenv("SLOW") != NULL ? 7 * 24 : 2;
    const uint32_t seconds = hours * 3600;

    firing_begin(test_seed("firing"), 1, seconds + 10);
    (void)apply_trigger(&(struct due_spec){ .kind = DUE_SCHEDULE, .job = "a", .period_s = 1 });
    firing_begin_fault(fault, FIRING_ALL_HOSTS);
    script_pass(seconds);
    firing_end_fault();
    const struct due_totals sum = firing_end();
    printf("%zu times, %zu missed, %zu runs\n", sum.firings, sum.missed, sum.runs);
    assert_true(sum.firings > seconds);
    assert_int_equal(sum.skipped, 0);
    assert_in_range(sum.runs, 1, 100 + 2 * hours);
}

SCENARIO(a_schedule_without_its_image_accounts_for_every_time_in_few_runs)
{
    block_schedule_of_one_second(FIRING_NO_IMAGE);
}

SCENARIO(a_schedule_on_a_drained_node_accounts_for_every_time_in_few_runs)
{
    block_schedule_of_one_second(FIRING_DRAIN);
}

/* ---- edits and changes of owner ---- */

static const struct due_spec schedule = { .kind = DUE_SCHEDULE, .job = "a", .period_s = 5 };
static const struct due_spec sensor = { .kind = DUE_SENSOR, .job = "a", .threshold = 1 };

static void recover_cluster(void)
{
    firing_end_fault();
    SCRIPT_AWAIT(firing_has_recovered());
}

static void play_fault(enum firing_fault fault, unsigned hosts)
{
    firing_begin_fault(fault, hosts);
    recover_cluster();
}

static void publish_readings(struct due_trigger *t, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        firing_publish(t);
        virtual_run(virtual_now_us() + 20000);
    }
}

SCENARIO(triggers_after_one_job_share_their_pause_but_not_their_skips)
{
    struct due_spec after = { .kind = DUE_AFTER, .job = "next", .prior = "a" };

    firing_begin(test_seed("firing"), 1, 20);
    (void)apply_trigger(&after);
    after.on = DUE_ON_FAILED;
    firing_pause(apply_trigger(&after), true);
    (void)apply_trigger(&schedule);
    (void)firing_end();
}

SCENARIO(a_restart_does_not_skip_the_end_that_a_paused_fan_in_has_counted)
{
    firing_begin(test_seed("firing"), 1, 0);
    firing_apply("left");
    struct due_trigger *t = apply_trigger(&(struct due_spec){ .kind = DUE_FAN_IN, .job = "next" });
    assert_true(firing_submit("left"));
    script_pass(10);
    firing_pause(t, true);
    play_fault(FIRING_RESTART, FIRING_ALL_HOSTS);
    (void)firing_end();
}

SCENARIO(the_times_that_a_document_has_paused_stay_counted_after_a_restart)
{
    firing_begin(test_seed("firing"), 1, 30);
    struct due_trigger *t = apply_trigger(&schedule);
    t->spec.is_paused_by_document = true;
    firing_apply("a");
    script_pass(14);
    t->spec.is_paused_by_document = false;
    firing_apply("a");
    play_fault(FIRING_RESTART, FIRING_ALL_HOSTS);
    (void)firing_end();
}

/* The node with the faster clock owns the schedule. The seeds vary the node that resumes it. */
static void resume_with_clocks_apart(bool is_edit, uint32_t seconds)
{
    assert_int_equal(setenv("CLOCK_SKEW", "50", 1), 0);
    for (unsigned i = 0; i < 4; i++) {
        firing_begin(test_seed("firing") + i, 2, seconds);
        script_pass(30);
        struct due_trigger *t =
            apply_trigger(&(struct due_spec){ .kind = DUE_SCHEDULE, .job = "b", .period_s = 5 });
        for (int paused = 1; paused >= 0; paused--) {
            script_pass(60);
            if (is_edit) {
                t->spec.is_paused_by_document = paused;
                firing_apply("b");
            } else {
                firing_pause(t, paused);
            }
        }
        (void)firing_end();
    }
    assert_int_equal(unsetenv("CLOCK_SKEW"), 0);
}

SCENARIO(the_times_before_an_edit_are_counted_whatever_the_clock_that_dates_it)
{
    resume_with_clocks_apart(true, 240);
}

SCENARIO(all_nodes_count_the_last_times_as_skipped_whatever_their_clocks)
{
    resume_with_clocks_apart(false, 150);
}

SCENARIO(a_node_that_missed_a_deletion_counts_the_new_schedule_from_zero)
{
    firing_begin(test_seed("firing"), 2, 30);
    (void)apply_trigger(&schedule);
    script_pass(20);
    firing_begin_fault(FIRING_STOP, BIT(0));
    firing_delete_job("a");
    (void)apply_trigger(&schedule);
    recover_cluster();
    (void)firing_end();
}

SCENARIO(a_schedule_stays_paused_until_its_deletion_arrives)
{
    firing_begin(test_seed("firing"), 1, 30);
    (void)apply_trigger(&schedule);
    firing_pause_job("a", true);
    script_pass(12);
    (void)virtual_be(&virtual_hosts[0]); /* as a member does that has seen the deletion */
    assert_int_equal(
        table_remove(virtual_hosts[0].node->table, TABLE_PAUSE, STR("a"), NULL, NULL, NULL), 0);
    (void)virtual_be(NULL);
    script_pass(1);
    firing_delete_job("a");
    assert_int_equal(firing_end().runs, 0);
}

SCENARIO(the_next_owner_knows_that_a_sensor_was_just_armed)
{
    firing_begin(test_seed("firing"), 2, 0);
    struct due_trigger *t = apply_trigger(&sensor);
    publish_readings(t, 3);
    firing_begin_fault(FIRING_RESTART, BIT(t->readings[0].message.reader->i));
    publish_readings(t, 1);
    SCRIPT_AWAIT(t->readings[3].message.reader != NULL);
    recover_cluster();
    assert_int_equal(firing_end().runs, 2);
}

SCENARIO(a_node_that_was_cut_off_knows_that_its_sensor_was_armed_meanwhile)
{
    firing_begin(test_seed("firing"), 3, 0);
    struct due_trigger *t = apply_trigger(&sensor);
    publish_readings(t, 1);
    script_pass(2);
    const struct virtual_host *owner = t->readings[0].message.reader;
    firing_begin_fault(FIRING_SPLIT, BIT(owner->i));
    script_pass(10);
    publish_readings(t, 2);
    assert_ptr_not_equal(t->readings[2].message.reader, owner);
    recover_cluster();
    firing_apply(sensor.job); /* all nodes look at their filters at once */
    script_pass(5);
    publish_readings(t, 1);
    assert_ptr_equal(t->readings[3].message.reader, owner);
    assert_int_equal(firing_end().runs, 2);
}

SCENARIO(a_minority_that_has_missed_a_resume_leaves_the_next_reading_to_the_others)
{
    firing_begin(test_seed("firing"), 3, 0);
    struct due_trigger *t = apply_trigger(&(struct due_spec){ .kind = DUE_SENSOR, .job = "a" });
    publish_readings(t, 1);
    script_pass(10);
    const struct virtual_host *owner = t->readings[0].message.reader;
    firing_pause(t, true);
    firing_begin_fault(FIRING_SPLIT, BIT(owner->i));
    firing_pause(t, false);
    virtual_broker_cut(~BIT(owner->i)); /* so that no other node takes the session first */
    while (!fitness_is_in_minority(owner->node)) {
        virtual_run(virtual_now_us() + 1000);
    }
    publish_readings(t, 1);
    virtual_broker_cut(0);
    SCRIPT_AWAIT(t->readings[1].message.reader != NULL);
    assert_ptr_not_equal(t->readings[1].message.reader, owner);
    recover_cluster();
    assert_int_equal(firing_end().runs, 2);
}

SCENARIO(only_the_owner_reads_the_messages_that_queued_up_while_all_nodes_drained)
{
    firing_begin(test_seed("firing"), 4, 0);
    struct due_trigger *t = apply_trigger(&sensor);
    publish_readings(t, 1);
    firing_begin_fault(FIRING_DRAIN, FIRING_ALL_HOSTS);
    script_pass(5);
    publish_readings(t, 11);
    virtual_network.delay_max_us = 500000;
    recover_cluster();
    SCRIPT_AWAIT(t->readings[11].message.reader != NULL);
    virtual_network.delay_max_us = 1000;
    for (unsigned i = 0; i < t->inputs; i++) {
        assert_ptr_equal(t->readings[i].message.reader, t->readings[0].message.reader);
    }
    (void)firing_end();
}

static void require_completion(const struct virtual_execution *x)
{
    virtual_check(x->completed, "a run is stopped");
}

SCENARIO(the_next_owner_takes_the_run_of_a_time_for_no_earlier_run)
{
    for (unsigned i = 0; i < 4; i++) {
        const struct due_spec once = { .kind = DUE_SCHEDULE,
                                       .job = "a",
                                       .period_s = 20,
                                       .overlap = i < 2 ? DUE_FORBID : DUE_REPLACE };
        firing_begin(test_seed("firing"), 2, 25);
        virtual_jobs.run_min_us = virtual_jobs.run_max_us = 20 * DUE_SECOND_US;
        virtual_box_ended = require_completion;
        (void)apply_trigger(&once);
        while (firing_count_changes() == 0) {
            virtual_run(virtual_now_us() + 100);
        }
        virtual_disk_set(&virtual_hosts[i % 2], VIRTUAL_DISK_FAILS); /* the tally is not stored */
        firing_begin_fault(FIRING_CRASH, BIT(i % 2));
        virtual_disk_set(&virtual_hosts[i % 2], VIRTUAL_DISK_WORKS);
        recover_cluster();
        assert_int_equal(firing_end().runs, 1);
        virtual_box_ended = NULL;
    }
}

SCENARIO(a_time_that_fired_before_a_crash_is_not_skipped_by_a_pause_or_an_edit)
{
    for (unsigned i = 0; i < 4; i++) {
        firing_begin(test_seed("firing"), 2, 25);
        struct due_trigger *t =
            apply_trigger(&(struct due_spec){ .kind = DUE_SCHEDULE, .job = "a", .period_s = 20 });
        while (firing_count_changes() == 0) {
            virtual_run(virtual_now_us() + 100);
        }
        virtual_disk_set(&virtual_hosts[i % 2], VIRTUAL_DISK_FAILS); /* the tally is not stored */
        firing_begin_fault(FIRING_CRASH, BIT(i % 2));
        virtual_disk_set(&virtual_hosts[i % 2], VIRTUAL_DISK_WORKS);
        script_pass(1);
        if (i < 2) {
            firing_pause(t, true);
        } else {
            t->spec.period_s = 30;
            firing_apply("a");
        }
        script_pass(15);
        recover_cluster();
        assert_int_not_equal(firing_end().runs, 0);
    }
}

static const struct virtual_host *replicating;

static enum virtual_fate hold_replicas(const struct virtual_host *from,
                                       const struct virtual_host *to, const char *target)
{
    if (!str_eqs(str_of(target), "/v1/peer/replicate")) {
        return VIRTUAL_DELIVERED;
    }
    replicating = from;
    return VIRTUAL_HELD;
}

SCENARIO(a_firing_whose_run_reached_no_replica_does_not_run_beside_its_replacement)
{
    const struct due_spec once = { .kind = DUE_SCHEDULE, .job = "a", .period_s = 20 };

    for (unsigned i = 0; i < 2; i++) {
        firing_begin(test_seed("firing"), 2, 25);
        struct due_trigger *t = apply_trigger(i == 0 ? &sensor : &once);
        replicating = NULL;
        virtual_network.fate = hold_replicas;
        if (i == 0) {
            firing_publish(t);
        }
        SCRIPT_AWAIT(replicating != NULL);
        script_pass(1);
        firing_begin_fault(FIRING_CRASH, BIT(replicating->i));
        script_pass(30);
        virtual_network.fate = NULL;
        recover_cluster();
        assert_int_equal(firing_end().runs, 1);
    }
}

static enum virtual_fate hold_claims_and_replicas(const struct virtual_host *from,
                                                  const struct virtual_host *to, const char *target)
{
    return strstr(target, "/claim") != NULL ? VIRTUAL_RESET : hold_replicas(from, to, target);
}

/* The successor has missed the claim, so it chooses a new id, as that release always does. */
SCENARIO(a_firing_does_not_run_beside_its_replacement_by_the_previous_release)
{
    virtual_announced_level = PROTOCOL_0_6;
    firing_begin(test_seed("firing"), 2, 25);
    (void)apply_trigger(&(struct due_spec){ .kind = DUE_SCHEDULE, .job = "a", .period_s = 20 });
    replicating = NULL;
    virtual_network.fate = hold_claims_and_replicas;
    SCRIPT_AWAIT(replicating != NULL);
    script_pass(1);
    firing_begin_fault(FIRING_CRASH, BIT(replicating->i));
    script_pass(30);
    virtual_network.fate = NULL;
    recover_cluster();
    assert_int_equal(firing_end().runs, 1);
    virtual_announced_level = PROTOCOL_CURRENT;
}

SCENARIO(a_stored_firing_that_has_its_run_is_not_skipped_by_a_later_pause)
{
    firing_begin(test_seed("firing"), 2, 0);
    struct due_trigger *t = apply_trigger(&sensor);
    firing_publish(t);
    while (firing_count_changes() == 0) {
        virtual_run(virtual_now_us() + 100);
    }
    firing_begin_fault(FIRING_RESTART, BIT(t->readings[0].message.reader->i));
    firing_pause(t, true);
    script_pass(20);
    recover_cluster();
    assert_int_equal(firing_end().runs, 1);
}

/* At the end of the drain, a node takes over the firings of a writer that still seems drained. */
SCENARIO(two_nodes_that_skip_one_stored_firing_count_it_once)
{
    for (unsigned i = 0; i < 3; i++) {
        firing_begin(test_seed("firing") + i, 3, 0);
        struct due_trigger *t = apply_trigger(&(struct due_spec){ .kind = DUE_SENSOR, .job = "a" });
        firing_begin_fault(FIRING_DRAIN, FIRING_ALL_HOSTS);
        script_pass(5);
        publish_readings(t, 20);
        script_pass(5);
        virtual_network.delay_max_us = 500000;
        firing_end_fault();
        firing_pause(t, true);
        script_pass(10);
        virtual_network.delay_max_us = 1000;
        (void)firing_end();
    }
}

SCENARIO(nodes_that_end_a_drain_together_do_not_skip_a_time_for_each_other)
{
    const struct due_spec once = {
        .kind = DUE_SCHEDULE, .job = "a", .period_s = 20, .overlap = DUE_FORBID
    };

    firing_begin(test_seed("firing"), 4, 30);
    for (unsigned i = 0; i < 40; i++) {
        firing_add(&once)->spec.is_named = true;
    }
    firing_apply("a");
    firing_begin_fault(FIRING_DRAIN, FIRING_ALL_HOSTS);
    script_pass(25);
    virtual_network.delay_max_us = 200000;
    recover_cluster();
    script_pass(5);
    virtual_network.delay_max_us = 1000;
    assert_int_equal(firing_end().runs, 40);
}

SCENARIO(a_power_cut_neither_loses_nor_repeats_the_skip_of_a_step)
{
    firing_begin(test_seed("firing"), 1, 0);
    firing_apply("left");
    firing_pause(apply_trigger(&(struct due_spec){
                     .kind = DUE_AFTER, .job = "next", .prior = "left", .on = DUE_ON_ENDED }),
                 true);
    script_pass(2);
    virtual_hosts[0].disk_us = 20000;
    for (uint64_t after_us = 0; after_us < 36000; after_us += 3000) {
        assert_true(firing_submit("left"));
        while (!firing_has_submit_ended()) {
            virtual_run(virtual_now_us() + 100);
        }
        virtual_run(virtual_now_us() + after_us);
        play_fault(FIRING_POWER, FIRING_ALL_HOSTS);
    }
    assert_int_equal(firing_end().skipped, 12);
}

SCENARIO(a_step_that_starts_after_a_stop_and_a_resume_is_not_counted_as_skipped)
{
    firing_begin(test_seed("firing"), 2, 0);
    firing_apply("left");
    struct due_trigger *t = apply_trigger(&(struct due_spec){
        .kind = DUE_AFTER, .job = "next", .prior = "left", .on = DUE_ON_ENDED });
    for (unsigned i = 0; i < 8; i++) {
        firing_pause(t, true);
        script_pass(2);
        assert_true(firing_submit("left")); /* its end is the last thing before its node stops */
        firing_begin_fault(FIRING_STOP, FIRING_ALL_HOSTS);
        script_pass(20);
        recover_cluster();
        firing_pause(t, false);
        script_pass(20);
    }
    (void)firing_end();
}

SCENARIO(two_owners_of_a_pending_sensor_start_one_run)
{
    for (unsigned host = 0; host < 2; host++) {
        firing_begin(test_seed("firing"), 2, 0);
        struct due_trigger *t = apply_trigger(
            &(struct due_spec){ .kind = DUE_SENSOR, .job = "a", .threshold = 1, .for_s = 2 });
        for (unsigned i = 0; i < 3; i++) {
            firing_publish(t);
            script_pass(1);
        }
        virtual_network.delay_max_us = 400000; /* the last firings' rows do not reach the peer */
        virtual_run(virtual_now_us() / DUE_SECOND_US * DUE_SECOND_US + DUE_SECOND_US + 100);
        firing_begin_fault(FIRING_RESTART, BIT(host));
        virtual_network.delay_max_us = 1000;
        script_pass(30);
        recover_cluster();
        assert_int_equal(firing_end().runs, 3);
    }
}

/* A reading arrives just before its node begins to stop, or while the node says good-bye. */
SCENARIO(a_node_that_stops_hands_on_what_its_sensors_have_fired)
{
    for (unsigned is_late = 0; is_late < 2; is_late++) {
        firing_begin(test_seed("firing"), 2, 0);
        struct due_trigger *t = apply_trigger(&sensor);
        publish_readings(t, 4);
        script_pass(5);
        const uint32_t owner = t->readings[0].message.reader->i;
        virtual_hosts[owner].disk_us = 200000;
        if (!is_late) {
            publish_readings(t, 1);
        }
        virtual_node_leave(&virtual_hosts[owner]);
        while (virtual_node_sees(&virtual_hosts[1 - owner], &virtual_hosts[owner])) {
            virtual_run(virtual_now_us() + 100);
        }
        publish_readings(t, is_late);
        SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[owner]));
        publish_readings(t, 1);
        script_pass(10);
        virtual_node_start(&virtual_hosts[owner]);
        script_pass(20);
        assert_int_equal(firing_end().runs, 3);
    }
}

/* ---- the broker cannot be reached ---- */

/* Publishes four readings, of which two fire. Returns the host that has read them `seconds` later.
 */
static uint32_t find_listener(struct due_trigger *t, unsigned seconds)
{
    publish_readings(t, 4);
    assert_int_not_equal(t->inputs, 0);
    script_pass(seconds);
    const struct virtual_host *reader = t->readings[t->inputs - 1].message.reader;
    assert_non_null(reader);
    return reader->i;
}

SCENARIO(nodes_that_alone_miss_the_broker_step_back_and_return)
{
    firing_begin(test_seed("firing"), 3, 0);
    struct due_trigger *t = apply_trigger(&sensor);
    const uint32_t first = find_listener(t, 2);
    virtual_broker_cut(BIT(first));
    const uint32_t second = find_listener(t, 15);
    script_pass(600);
    assert_int_equal(virtual_broker_moves, 1);
    assert_true(triggers_has_stepped_back_from_broker(virtual_hosts[first].node));
    virtual_broker_cut(BIT(first) | BIT(second));
    assert_int_equal(find_listener(t, 15), 3 - first - second);
    virtual_broker_cut(0);
    script_pass(60);
    assert_int_equal(find_listener(t, 2), first);
    assert_false(triggers_has_stepped_back_from_broker(virtual_hosts[second].node));
    assert_int_equal(firing_end().runs, 8);
}

SCENARIO(a_node_that_has_stepped_back_listens_when_only_it_reaches_the_broker)
{
    firing_begin(test_seed("firing"), 2, 0);
    struct due_trigger *t = apply_trigger(&sensor);
    const uint32_t first = find_listener(t, 2);
    virtual_broker_cut(BIT(first));
    assert_int_equal(find_listener(t, 15), 1 - first);
    virtual_broker_cut(BIT(1 - first));
    assert_int_equal(find_listener(t, 15), first);
    assert_int_equal(firing_end().runs, 6);
}

SCENARIO(a_new_sensor_goes_to_a_node_that_reaches_the_broker)
{
    for (unsigned host = 0; host < 2; host++) {
        firing_begin(test_seed("firing"), 2, 0);
        virtual_broker_cut(BIT(host));
        script_pass(15);
        assert_int_equal(find_listener(apply_trigger(&sensor), 1), 1 - host);
        assert_int_equal(firing_end().runs, 2);
    }
}

SCENARIO(no_session_moves_while_the_broker_is_down_for_all_nodes)
{
    for (unsigned seconds = 1; seconds < 200; seconds += 1 + seconds / 2) {
        firing_begin(test_seed("firing") + seconds, 3, 0);
        struct due_trigger *t = apply_trigger(&sensor);
        virtual_broker_cut(FIRING_ALL_HOSTS);
        publish_readings(t, 4);
        script_pass(seconds);
        virtual_broker_cut(0);
        (void)find_listener(t, 40);
        assert_int_equal(virtual_broker_moves, 0);
        assert_int_equal(firing_end().runs, 4);
    }
}

SCENARIO(a_new_sensor_does_not_fire_for_the_reading_of_a_deleted_one)
{
    for (unsigned restarts = 0; restarts < 2; restarts++) {
        firing_begin(test_seed("firing"), 1, 0);
        firing_publish(apply_trigger(
            &(struct due_spec){ .kind = DUE_SENSOR, .job = "a", .threshold = 1, .for_s = 20 }));
        virtual_run(virtual_now_us() / DUE_SECOND_US * DUE_SECOND_US + 2 * DUE_SECOND_US + 100);
        firing_delete_job("a");
        (void)firing_add(&sensor);
        firing_apply("a");
        if (restarts != 0) {
            play_fault(FIRING_CRASH, FIRING_ALL_HOSTS);
        }
        script_pass(5);
        assert_int_equal(firing_end().runs, 0);
    }
}

SCENARIO(a_new_schedule_ignores_the_tally_that_a_crashed_node_had_for_a_deleted_one)
{
    for (unsigned host = 0; host < 2; host++) {
        firing_begin(test_seed("firing"), 2, 60);
        (void)apply_trigger(&(struct due_spec){ .kind = DUE_SCHEDULE, .job = "a", .period_s = 20 });
        while (firing_count_changes() == 0) {
            virtual_run(virtual_now_us() + 100);
        }
        virtual_hosts[host].firewall.out = VIRTUAL_GOSSIP_UDP | VIRTUAL_GOSSIP_TCP;
        script_pass(1);
        firing_begin_fault(FIRING_POWER, BIT(host));
        virtual_hosts[host].firewall.out = 0;
        firing_delete_job("a");
        (void)apply_trigger(&(struct due_spec){ .kind = DUE_SCHEDULE, .job = "a", .period_s = 20 });
        recover_cluster();
        (void)firing_end();
    }
}
