/* The rounds of a fan-in on whole nodes, which die or leave. */
#include <stdio.h>

#include "agent/jobs/uv_store.h"
#include "agent/runs/accepting/uv_firing.h"
#include "agent/table/uv_table.h"
#include "agent/triggers/after/round.h"
#include "agent/triggers/schedules/zone.h"
#include "agent/triggers/uv_triggers.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

enum { NODES = 3, PERIOD_US = 10000000, PERIODS_MAX = 64 };

static struct period {
    bool has_succeeded[2];
    struct ulid report; /* the run that has succeeded */
    struct run_inputs inputs;
    bool has_failed_report;
} periods[PERIODS_MAX];
/* A failover can give one planned time two runs. */
static struct success {
    struct ulid run;
    int64_t planned_us;
} successes[8 * PERIODS_MAX];
static size_t successes_len;
static int64_t first_period;
static bool is_read;

static int run_program(const struct virtual_execution *x, struct str payload, struct buf *output)
{
    return x->planned_us % (5 * PERIOD_US) == 0; /* every fifth run of `rates` fails */
}

static void pass_seconds(uint64_t seconds)
{
    for (; seconds != 0; seconds--) {
        script_pass(1);
        for (size_t host = 0; host < NODES; host++) {
            script_finish(host);
        }
    }
}

static void on_runs_found(void *arg, int status, struct job_store_found *found)
{
    assert_true(status == 0 && !found->more);
    for (const struct run *run = found->runs; run < found->runs + found->n; run++) {
        const int64_t index = run->scheduled_us / PERIOD_US - first_period;
        if (index < 0) {
            continue;
        }
        struct period *p = &periods[index];
        if (strcmp(run->job, "report") != 0 && run->state == RUN_SUCCEEDED) {
            p->has_succeeded[strcmp(run->job, "orders") == 0] = true;
            assert_true(successes_len < ARRAY_LEN(successes));
            successes[successes_len++] = (struct success){ run->id, run->scheduled_us };
        } else if (run->state == RUN_SUCCEEDED) {
            AUTO_CAUSE struct run_stored_cause cause = run_read_cause(run);
            assert_true(ulid_is_zero(p->report) || ulid_eq(p->report, run->id));
            p->report = run->id;
            p->inputs = cause.step.inputs;
        }
        p->has_failed_report |= run->reason == RUN_REASON_INPUT;
    }
    is_read = true;
}

static int64_t find_planned_time(struct ulid run)
{
    for (size_t i = 0; i < successes_len; i++) {
        if (ulid_eq(successes[i].run, run)) {
            return successes[i].planned_us;
        }
    }
    return 0;
}

static void check_periods(size_t len)
{
    static const struct run_filter filter = { .limit = JOB_STORE_LIST_MAX };

    for (size_t host = 0; host < NODES; host++) {
        struct node *n = virtual_hosts[host].node;
        is_read = false;
        job_store_find(n->store, &n->scope, &filter, NULL, on_runs_found, NULL);
        SCRIPT_AWAIT(is_read);
    }
    for (const struct period *p = periods; p < periods + len; p++) {
        const bool is_whole = p->has_succeeded[0] && p->has_succeeded[1];
        assert_int_equal(!ulid_is_zero(p->report), is_whole);
        assert_int_equal(p->has_failed_report, !is_whole);
        if (is_whole) {
            const int64_t start_us = (first_period + (p - periods)) * PERIOD_US;
            assert_int_equal(find_planned_time(p->inputs.runs[0]), start_us);
            assert_int_equal(find_planned_time(p->inputs.runs[1]), start_us + 3000000);
        }
    }
}

static void apply_report(const char *first)
{
    char more[128];

    (void)snprintf(more, sizeof more, ",\"triggers\":{\"after\":[{\"job\":[\"%s\",\"orders\"]}]}",
                   first);
    script_apply_named(0, "report", more);
}

/* `first` is "rates", or "converted", which follows that job. */
static void play_periods_while_nodes_die(const char *first)
{
    const uint64_t seed = test_seed("rounds");
    struct rng rng;

    rng_init(&rng, seed);
    script_begin(&(struct script_cluster){ seed, NODES, 2, 2 });
    virtual_program = run_program;
    script_apply_named(0, "rates", ",\"triggers\":{\"schedules\":[{\"cron\":\"0/10 * * * * *\"}]}");
    script_apply_named(0, "orders",
                       ",\"triggers\":{\"schedules\":[{\"cron\":\"3/10 * * * * *\"}]}");
    if (strcmp(first, "converted") == 0) {
        script_apply_named(0, first, ",\"triggers\":{\"after\":[{\"job\":\"rates\"}]}");
    }
    apply_report(first);
    memset(periods, 0, sizeof periods);
    successes_len = 0;
    first_period = virtual_wall_us(virtual_now_us()) / PERIOD_US + 2;
    for (size_t fault = 0; fault < 2 * NODES; fault++) {
        struct virtual_host *h = &virtual_hosts[fault % NODES];
        pass_seconds(10 + rng_below(&rng, 10));
        virtual_node_kill(h, rng_below(&rng, 2) == 0);
        pass_seconds(2 + rng_below(&rng, 20));
        virtual_node_start(h);
        SCRIPT_AWAIT(virtual_node_is_ready(h));
    }
    const int64_t len = virtual_wall_us(virtual_now_us()) / PERIOD_US - first_period;
    pass_seconds(60);
    check_periods((size_t)len);
    virtual_program = NULL;
    virtual_cluster_stop();
}

SCENARIO(each_period_has_one_round_while_nodes_die)
{
    play_periods_while_nodes_die("rates");
}

SCENARIO(a_job_that_only_follows_a_scheduled_job_is_paired_by_its_periods)
{
    play_periods_while_nodes_die("converted");
}

static void on_triggers_listed(void *arg, const struct answer_error *error, struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;

    assert_int_equal(json_parse(text.p, text.n, NULL, &doc, NULL), 0);
    *(uint64_t *)arg = json_count(json_first(json_root(doc), "triggers"), "skipped");
    is_read = true;
}

static uint64_t count_skips(size_t host)
{
    uint64_t count = 0;

    is_read = false;
    (void)virtual_be(&virtual_hosts[host]);
    triggers_list(virtual_hosts[host].node, STR("report"), on_triggers_listed, &count);
    (void)virtual_be(NULL);
    SCRIPT_AWAIT(is_read);
    return count;
}

SCENARIO(skipped_ends_stay_counted_when_their_node_is_gone)
{
    script_begin(&(struct script_cluster){ test_seed("rounds"), NODES, 2, 1 });
    script_apply(0, "");
    script_apply_named(0, "other", "");
    script_apply_named(0, "report", ",\"triggers\":{\"after\":[{\"job\":[\"job\",\"other\"]}]}");
    for (size_t i = 0; i < 3; i++) {
        (void)script_accept(2, "");
        pass_seconds(3);
    }
    assert_int_equal(count_skips(0), 2);
    virtual_node_leave(&virtual_hosts[2]);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[2]));
    for (size_t host = 0; host < 2; host++) {
        virtual_node_kill(&virtual_hosts[host], false);
        SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
        virtual_node_start(&virtual_hosts[host]);
    }
    script_pass(60);
    assert_int_equal(count_skips(0), 2);
    virtual_cluster_stop();
}

/* ---- keys that expire, and runs that cannot be found ---- */

static unsigned succeeded_reports, failed_reports;
static struct ulid last_rates;

static void count_report(void *arg, const struct run *run)
{
    if (strcmp(run->job, "report") == 0 && run_owner(run) == ((struct node *)arg)->id32) {
        succeeded_reports += run->state == RUN_SUCCEEDED;
        failed_reports += run->state == RUN_FAILED;
    } else if (strcmp(run->job, "rates") == 0) {
        last_rates = run->id;
    }
}

static void watch_reports(size_t host)
{
    struct node *n = virtual_hosts[host].node;

    assert_non_null(watch_run(n, NULL, count_report, n));
}

/* No run has a replica. */
static void begin_counting_reports(uint32_t nodes)
{
    script_begin(&(struct script_cluster){ test_seed("rounds"), nodes, 1, 1 });
    succeeded_reports = failed_reports = 0;
    last_rates = (struct ulid){ { 0 } };
    for (size_t host = 0; host < nodes; host++) {
        watch_reports(host);
    }
}

static void restart_host(size_t host)
{
    virtual_node_start(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[host]));
    watch_reports(host);
}

static void let_keys_expire(void)
{
    for (size_t host = 0; host < virtual_hosts_len; host++) {
        virtual_hosts[host].wall_off_us += (JOB_STORE_KEY_HOURS + 1) * INT64_C(3600000000);
    }
    script_pass(180);
}

static void apply_monthly_job_at(const char *name, int64_t unix_s)
{
    const struct trigger_civil c = trigger_convert_seconds_to_date(unix_s);
    char more[128];

    (void)snprintf(
        more, sizeof more,
        ",\"timeout\":\"72h\",\"triggers\":{\"schedules\":[{\"cron\":\"%d %d %d %d * *\"}]}",
        c.second, c.minute, c.hour, c.day);
    script_apply_named(0, name, more);
}

/* Gives the job a monthly schedule whose next time is so many seconds from now. */
static void apply_monthly_job(const char *name, int64_t seconds)
{
    apply_monthly_job_at(name, virtual_wall_us(virtual_now_us()) / 1000000 + seconds);
}

SCENARIO(an_end_that_returns_after_its_key_has_expired_does_not_start_its_round_again)
{
    begin_counting_reports(NODES);
    script_apply(0, "");
    apply_monthly_job("orders", 30);
    apply_report("job");
    (void)script_accept(2, "");
    pass_seconds(5);
    script_power_off(2);
    pass_seconds(60);
    assert_int_equal(succeeded_reports, 1);
    let_keys_expire();
    restart_host(2);
    pass_seconds(120);
    assert_int_equal(succeeded_reports, 1);
    virtual_cluster_stop();
}

SCENARIO(a_round_awaits_a_run_that_is_only_on_a_missing_node)
{
    size_t owner = 0;

    begin_counting_reports(NODES);
    apply_monthly_job("rates", 10);
    apply_monthly_job("orders", 40);
    apply_report("rates");
    script_pass(15);
    while (!script_owns_run(owner, last_rates)) {
        assert_true(++owner < NODES);
    }
    script_power_off(owner);
    pass_seconds(60);
    restart_host(owner);
    pass_seconds(60);
    assert_int_equal(failed_reports, 0);
    assert_int_equal(succeeded_reports, 1);
    virtual_cluster_stop();
}

/* `orders` ends before or after the key of `rates` expires. */
SCENARIO(a_round_awaits_a_run_that_outlasts_its_key)
{
    for (int hours = 0; hours <= JOB_STORE_KEY_HOURS + 1; hours += JOB_STORE_KEY_HOURS + 1) {
        begin_counting_reports(1);
        apply_monthly_job("rates", 10);
        apply_monthly_job("orders", hours * 3600 + (hours != 0 ? 240 : 20));
        apply_report("rates");
        script_pass(15);
        virtual_jobs.run_min_us = virtual_jobs.run_max_us = 100000;
        script_pass(15);
        let_keys_expire();
        script_pass(60);
        assert_int_equal(failed_reports + succeeded_reports, 0);
        pass_seconds(10);
        assert_int_equal(succeeded_reports, 1);
        virtual_cluster_stop();
    }
}

/* ---- backfills ---- */

static void on_fired(void *arg, const struct answer_error *error, const struct run *run,
                     bool replayed)
{
    assert_null(error);
}

static void backfill_schedule(const char *trigger, int64_t planned_us)
{
    static const struct http1_head head;
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);

    triggers_fire_manually(virtual_hosts[0].node, CALLER_NODE, str_of(trigger),
                           str_of(TIME_TEXT(planned_us)), &head, STR(""), on_fired, NULL);
    (void)virtual_be(was);
}

/* The round has "converted", which follows "rates" by way of "checked". Returns the planned time of
 * "rates". */
static int64_t begin_round_with_step(void)
{
    begin_counting_reports(1);
    script_apply_named(0, "checked", ",\"triggers\":{\"after\":[{\"job\":\"rates\"}]}");
    script_apply_named(0, "converted", ",\"triggers\":{\"after\":[{\"job\":\"checked\"}]}");
    const int64_t planned_us = (virtual_wall_us(virtual_now_us()) / 1000000 + 10) * 1000000;
    apply_monthly_job("rates", 10);
    apply_monthly_job("orders", 20);
    apply_report("converted");
    return planned_us;
}

SCENARIO(a_step_of_a_backfill_repeats_its_round_however_recent_the_time)
{
    const int64_t planned_us = begin_round_with_step();

    pass_seconds(40);
    assert_int_equal(succeeded_reports, 1);
    backfill_schedule("rates/schedule/0", planned_us);
    pass_seconds(20);
    assert_int_equal(succeeded_reports, 2);
    virtual_cluster_stop();
}

/* ---- a job that has the name of a deleted one ---- */

/* The time steps back, so that the new "job" is due at a time for which the deleted one has a run.
 * "orders" is due 10 s later. The row with the old schedule's last run comes back, as from a node
 * that has missed the deletion. */
static void begin_round_beside_deleted_run(void)
{
    begin_counting_reports(1);
    const int64_t planned_s = virtual_wall_us(virtual_now_us()) / 1000000 + 10;
    apply_monthly_job_at("job", planned_s);
    pass_seconds(55);
    assert_int_equal(script_seen.starts, 1);
    struct table_shell *table = virtual_hosts[0].node->table;
    const struct str key = STR("job/schedule/0");
    AUTO_BUF struct buf last = BUF_INIT(64);
    struct table_row_view row;
    assert_true(table_get(table_core(table), TABLE_FIRED, STR(""), key, &row));
    (void)buf_addstr(&last, row.value);
    script_delete_job(0);
    (void)virtual_be(&virtual_hosts[0]);
    assert_int_equal(table_write(table, TABLE_FIRED, key, buf_str(&last), NULL, NULL, NULL), 0);
    (void)virtual_be(NULL);
    virtual_hosts[0].wall_off_us -= 50 * 1000000;
    apply_monthly_job_at("job", planned_s);
    apply_monthly_job_at("orders", planned_s + 10);
    apply_report("job");
}

SCENARIO(a_round_awaits_the_run_of_its_job_and_not_that_of_a_deleted_job)
{
    begin_round_beside_deleted_run();
    SCRIPT_AWAIT(script_seen.starts == 2);
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 100000;
    /* The awaited run is then not its schedule's last run, so only its key leads to it. */
    backfill_schedule("job/schedule/0", virtual_wall_us(0) - 40 * INT64_C(86400000000));
    script_pass(40);
    assert_int_equal(failed_reports + succeeded_reports, 0);
    pass_seconds(10);
    assert_int_equal(succeeded_reports, 1);
    virtual_cluster_stop();
}

SCENARIO(a_round_fails_for_a_paused_time_although_a_deleted_job_has_a_run_for_it)
{
    begin_round_beside_deleted_run();
    script_pause_triggers(0, "job");
    pass_seconds(40);
    assert_int_equal(succeeded_reports, 0);
    assert_int_equal(failed_reports, 1);
    virtual_cluster_stop();
}

/* ---- a full table ---- */

static void count_problem(void *arg, const struct problem *p)
{
    ++*(unsigned *)arg;
}

/* Writes rows of ever smaller sizes, until not even one byte fits. */
static unsigned fill_rows_of_rounds(struct node *n)
{
    static const char value[TRIGGER_ROUND_BYTES_MAX];
    unsigned rows = 0;
    char key[16];

    for (size_t bytes = sizeof value; bytes != 0;) {
        (void)snprintf(key, sizeof key, "x:%u", rows);
        if (table_write(n->table, TABLE_SCHEDULE, str_of(key), (struct str){ value, bytes }, NULL,
                        NULL, NULL) == 0) {
            rows++;
        } else {
            bytes /= 2;
        }
    }
    return rows;
}

SCENARIO(ends_whose_row_cannot_be_written_are_a_problem_until_there_is_space)
{
    unsigned problems = 0;
    char key[16];

    begin_counting_reports(1);
    struct node *n = virtual_hosts[0].node;
    script_apply(0, "");
    apply_monthly_job("orders", 10);
    apply_report("job");
    (void)virtual_be(&virtual_hosts[0]);
    const unsigned rows = fill_rows_of_rounds(n);
    (void)script_accept(0, "");
    pass_seconds(30);
    (void)virtual_be(&virtual_hosts[0]);
    runs_report_overdue_firings(n, &(struct problem_sink){ count_problem, &problems, 1 });
    assert_int_equal(problems, 1);
    assert_int_equal(succeeded_reports, 0);
    (void)snprintf(key, sizeof key, "x:%u", rows / 2);
    assert_int_equal(table_remove(n->table, TABLE_SCHEDULE, str_of(key), NULL, NULL, NULL), 0);
    pass_seconds(10);
    assert_int_equal(succeeded_reports, 1);
    virtual_cluster_stop();
}
