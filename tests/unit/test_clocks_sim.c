/* Triggers on nodes whose clocks differ by less than a minute (tests/lib/virtual_script.h). */
#include <stdio.h>

#include "agent/table/uv_table.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_broker.h"
#include "tests/lib/virtual_script.h"

enum { HOSTS = 3, SECONDS = 20, PERIOD_S = 2 };

SCENARIO(a_schedule_begins_when_it_is_applied_whatever_the_clock_there)
{
    for (size_t i = 0; i < 2 * (size_t)HOSTS; i++) {
        script_begin(&(struct script_cluster){ test_seed("clocks"), HOSTS, 2, 1 });
        virtual_hosts[i % HOSTS].wall_off_us = i < HOSTS ? 40000000 : -40000000;
        script_pass(90);
        script_apply(i % HOSTS, ",\"triggers\":{\"schedules\":[{\"cron\":\"*/2 * * * * *\"}]}");
        for (unsigned s = 0; s < SECONDS; s++) {
            script_pass(1);
            for (size_t host = 0; host < HOSTS; host++) {
                script_finish(host);
            }
        }
        assert_in_range(script_seen.starts, SECONDS / PERIOD_S - 1, SECONDS / PERIOD_S + 1);
        virtual_cluster_stop();
    }
}

/* One of the victims owns the schedule, so its failover adds to the step. */
SCENARIO(no_time_is_missed_when_a_death_moves_the_median_clock_forward)
{
    enum { NODES = 4, BEHIND_S = 58, WATCHED_S = 60 };

    for (size_t victim = 0; victim < NODES; victim++) {
        script_begin(&(struct script_cluster){ test_seed("clocks"), NODES, 2, 1 });
        for (size_t i = 0; i < NODES; i++) {
            virtual_hosts[(victim + i) % NODES].wall_off_us = i < 2 ? BEHIND_S * -1000000 : 0;
        }
        script_pass(90);
        script_apply(0, ",\"triggers\":{\"schedules\":[{\"cron\":\"*/2 * * * * *\"}]}");
        script_pass(1);
        script_power_off(victim);
        for (unsigned s = 0; s < WATCHED_S; s++) {
            script_pass(1);
            for (size_t i = 1; i < NODES; i++) {
                script_finish((victim + i) % NODES);
            }
        }
        assert_in_range(script_seen.starts, (WATCHED_S + BEHIND_S) / PERIOD_S - 2,
                        (WATCHED_S + BEHIND_S) / PERIOD_S + 2);
        virtual_cluster_stop();
    }
}

#define SCHEDULE(more) ",\"triggers\":{\"schedules\":[{\"cron\":\"*/2 * * * * *\"" more "}]}"

enum { STEP_US = 50 * 1000000 };

/* Programs end at once. */
static void begin_cluster(uint32_t nodes)
{
    script_begin(&(struct script_cluster){ test_seed("clocks"), nodes, 2, 1 });
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 100000;
}

static void move_all_clocks(int64_t by_us)
{
    for (size_t host = 0; host < SCRIPT_HOSTS; host++) {
        virtual_hosts[host].wall_off_us += by_us;
    }
}

/* While the time is ahead, the other nodes still leave the schedule to the victim that owns it. */
SCENARIO(a_due_time_fires_after_a_failover_during_which_the_time_stepped_back)
{
    for (size_t victim = 0; victim < HOSTS; victim++) {
        begin_cluster(HOSTS);
        script_apply(0, SCHEDULE(""));
        script_power_off(victim);
        move_all_clocks(STEP_US);
        script_pass(3);
        move_all_clocks(-STEP_US);
        script_pass(SECONDS);
        assert_true(script_seen.starts >= SECONDS / PERIOD_S);
        virtual_cluster_stop();
    }
}

/* ---- a trigger that has the id of a deleted one ---- */

enum removal { JOB_IS_DELETED, TRIGGERS_ARE_REMOVED, SCHEDULE_IS_REMOVED, REMOVALS };

static void remove_schedule(enum removal how)
{
    if (how == JOB_IS_DELETED) {
        script_delete_job(0);
    } else {
        script_apply(0, how == TRIGGERS_ARE_REMOVED ? "" : ",\"triggers\":{\"schedules\":[]}");
    }
}

static uint64_t count_firings(size_t host)
{
    return triggers_count_firings(virtual_hosts[host].node, "job", "0");
}

SCENARIO(a_new_schedule_does_not_count_the_runs_of_a_deleted_one_after_a_step_back)
{
    static const char *const documents[] = { SCHEDULE(""), SCHEDULE(",\"overlap\":\"forbid\"") };

    for (unsigned i = 0; i < REMOVALS * ARRAY_LEN(documents); i++) {
        begin_cluster(1);
        script_apply(0, documents[i / REMOVALS]);
        script_pass(60);
        remove_schedule(i % REMOVALS);
        move_all_clocks(-STEP_US);
        script_seen.starts = 0;
        script_apply(0, documents[i / REMOVALS]);
        SCRIPT_AWAIT(count_firings(0) == 5);
        script_pass(1);
        assert_int_equal(script_seen.starts, 5);
        virtual_cluster_stop();
    }
}

SCENARIO(overlap_applies_to_the_times_that_a_deleted_schedule_has_used_too)
{
    begin_cluster(1);
    script_apply(0, SCHEDULE(""));
    script_pass(60);
    script_delete_job(0);
    move_all_clocks(-STEP_US);
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 3600 * UINT64_C(1000000);
    script_apply(0, SCHEDULE(",\"overlap\":\"forbid\""));
    script_pass(SECONDS);
    assert_int_equal(count_firings(0), 1);
    virtual_cluster_stop();
}

/* Deletes the job, and applies it again after a step back. In between its old row comes back, as
 * from a node that has missed the deletion. */
static void recreate_job_beside_old_row(const char *document, enum table_type type, const char *key)
{
    struct table_shell *table = virtual_hosts[0].node->table;
    AUTO_BUF struct buf old = BUF_INIT(512);
    struct table_row_view row;

    assert_true(table_get(table_core(table), type, STR(""), str_of(key), &row));
    (void)buf_addstr(&old, row.value);
    script_delete_job(0);
    script_pass(3);
    move_all_clocks(-STEP_US);
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    assert_int_equal(table_write(table, type, str_of(key), buf_str(&old), NULL, NULL, NULL), 0);
    (void)virtual_be(was);
    script_seen.starts = 0;
    script_apply(0, document);
}

SCENARIO(a_new_schedule_does_not_take_the_row_of_a_deleted_one_after_a_step_back)
{
    begin_cluster(1);
    script_apply(0, SCHEDULE(""));
    script_pass(SECONDS);
    recreate_job_beside_old_row(SCHEDULE(""), TABLE_SCHEDULE, "job/0");
    SCRIPT_AWAIT(script_seen.starts == 5);
    assert_int_equal(count_firings(0), 5);
    virtual_cluster_stop();
}

static const char *const pause_keys[] = { "job", "job/schedule/0" };

static void remove_pause_row(size_t host, const char *key)
{
    struct table_shell *table = virtual_hosts[host].node->table;
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);

    assert_int_equal(table_remove(table, TABLE_PAUSE, str_of(key), NULL, NULL, NULL), 0);
    (void)virtual_be(was);
}

/* The row goes with its job, but nodes can hear of the row first. */
SCENARIO(the_removal_of_a_pause_does_not_resume_its_schedule_whatever_the_clocks)
{
    for (size_t i = 0; i < 2 * ARRAY_LEN(pause_keys); i++) {
        begin_cluster(HOSTS);
        virtual_hosts[0].wall_off_us = i < 2 ? -STEP_US : STEP_US;
        script_pass(90);
        script_apply(0, SCHEDULE(""));
        script_pause_triggers(0, pause_keys[i % 2]);
        script_pass(SECONDS);
        script_seen.starts = 0;
        remove_pause_row(1, pause_keys[i % 2]);
        script_pass(SECONDS);
        assert_int_equal(script_seen.starts, 0);
        virtual_cluster_stop();
    }
}

SCENARIO(a_new_schedule_goes_on_when_the_pause_of_a_deleted_one_is_removed_after_a_step_back)
{
    for (size_t i = 0; i < ARRAY_LEN(pause_keys); i++) {
        begin_cluster(1);
        script_apply(0, SCHEDULE(""));
        script_pause_triggers(0, pause_keys[i]);
        recreate_job_beside_old_row(SCHEDULE(""), TABLE_PAUSE, pause_keys[i]);
        script_pass(3);
        remove_pause_row(0, pause_keys[i]);
        SCRIPT_AWAIT(script_seen.starts != 0);
        virtual_cluster_stop();
    }
}

#define SENSOR(more) ",\"triggers\":{\"sensors\":[{\"mqtt\":\"t\",\"when\":\"value > 1\"" more "}]}"

static int accept_payload(const struct virtual_execution *x, struct str payload, struct buf *output)
{
    return 0;
}

static void publish_reading(struct virtual_message *m, const char *value)
{
    *m = (struct virtual_message){ .topic = "t" };
    (void)str_copy(m->payload, sizeof m->payload, str_of(value));
    SCRIPT_AWAIT(virtual_broker_has_subscriber("t"));
    virtual_program = accept_payload;
    virtual_broker_publish(m);
    script_pass(3);
    virtual_program = NULL;
}

SCENARIO(a_new_sensor_does_not_take_the_state_of_a_deleted_one_after_a_step_back)
{
    struct virtual_message messages[2];

    begin_cluster(1);
    script_apply(0, SENSOR(""));
    publish_reading(&messages[0], "2");
    recreate_job_beside_old_row(SENSOR(""), TABLE_SENSOR, "job/0/t");
    publish_reading(&messages[1], "2");
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

static int64_t get_sensors_creation_us(void)
{
    return triggers_find(virtual_hosts[0].node, STR("job"))->sensors[0].common.created_us;
}

/* Writes the row of a firing that an earlier process has left, and waits until that is finished. */
static void leave_firing(int64_t sensor_created_us)
{
    struct table_shell *table = virtual_hosts[0].node->table;
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    char row[256];

    (void)snprintf(row, sizeof row,
                   "{\"key\":\"sensor:%llx\",\"job\":\"job\",\"sensor\":\"0\",\"created_us\":%lld,"
                   "\"topic\":\"t\"}\n2",
                   (unsigned long long)sensor_created_us, (long long)sensor_created_us);
    assert_int_equal(table_write(table, TABLE_FIRING, STR("1/0"), str_of(row), NULL, NULL, NULL),
                     0);
    (void)virtual_be(was);
    SCRIPT_AWAIT(!table_get(table_core(table), TABLE_FIRING, STR(""), STR("1/0"), NULL));
    script_pass(3);
}

SCENARIO(a_new_sensor_does_not_take_the_waiting_firing_of_a_deleted_one_after_a_step_back)
{
    begin_cluster(1);
    script_apply(0, SENSOR(""));
    const int64_t deleted_us = get_sensors_creation_us();
    script_delete_job(0);
    move_all_clocks(-STEP_US);
    script_apply(0, SENSOR(""));
    virtual_program = accept_payload;
    leave_firing(deleted_us);
    assert_int_equal(script_seen.starts, 0);
    leave_firing(get_sensors_creation_us());
    assert_int_equal(script_seen.starts, 1);
    virtual_program = NULL;
    virtual_cluster_stop();
}

static void read_skips(void *arg, const struct answer_error *error, struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;

    assert_int_equal(json_parse(text.p, text.n, NULL, &doc, NULL), 0);
    *(uint64_t *)arg = json_count(json_first(json_root(doc), "triggers"), "skipped");
}

SCENARIO(a_new_sensor_does_not_take_the_skips_of_a_deleted_one_after_a_step_back)
{
    static const char *const values[] = { "2", "0", "2" };
    struct virtual_message messages[ARRAY_LEN(values)];
    static uint64_t skips = UINT64_MAX; /* static, or clang takes the wait for an endless loop */
    char key[64];

    begin_cluster(1);
    script_apply(0, SENSOR(",\"every\":\"1h\""));
    for (size_t i = 0; i < ARRAY_LEN(values); i++) {
        publish_reading(&messages[i], values[i]);
    }
    (void)snprintf(key, sizeof key, "job/sensor/0/%u", virtual_hosts[0].node->id32);
    recreate_job_beside_old_row(SENSOR(""), TABLE_FIRED, key);
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    triggers_list(virtual_hosts[0].node, STR("job"), read_skips, &skips);
    (void)virtual_be(was);
    SCRIPT_AWAIT(skips != UINT64_MAX);
    assert_int_equal(skips, 0);
    virtual_cluster_stop();
}

SCENARIO(replace_does_not_cancel_the_run_of_a_deleted_schedule)
{
    for (enum removal how = 0; how < REMOVALS; how++) {
        script_begin(&(struct script_cluster){ test_seed("clocks"), 1, 1, 1 });
        script_apply(0, SCHEDULE(",\"overlap\":\"forbid\""));
        SCRIPT_AWAIT(script_seen.starts == 1);
        remove_schedule(how);
        script_apply(0, SCHEDULE(",\"overlap\":\"replace\""));
        script_pass(SECONDS);
        assert_int_equal(script_seen.starts, 1);
        assert_int_equal(virtual_boxes_len(&virtual_hosts[0], true), 1);
        script_finish(0);
        SCRIPT_AWAIT(script_seen.starts == 3); /* the second run is replaced */
        virtual_cluster_stop();
    }
}
