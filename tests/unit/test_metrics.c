/* Prometheus text, the registry's bounds, live runs, memory faults. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/telemetry/telemetry.h"
#include "tests/lib/cases.h"

static struct telemetry_metrics *metrics_make(uint32_t jobs, uint32_t cells)
{
    struct telemetry_metrics *m = telemetry_metrics_new(jobs, cells, "1.2", "abc", 1, 2);

    return m;
}

static unsigned occurrences(const char *text, const char *what)
{
    unsigned n = 0;

    for (const char *p = text; (p = strstr(p, what)) != NULL; p++) {
        n++;
    }
    return n;
}

TEST(escaping)
{
    struct buf b = BUF_INIT(4096);
    const struct telemetry_label l[] = { { "a", STR("q\"b\\n\nend") },
                                         { "b", STR("\xff\xc3\xa9\xc3") },
                                         { "c", STR("") } };

    telemetry_prom_family(&b, "x_total", TELEMETRY_COUNTER, "one\\two\nthree");
    telemetry_prom_u64(&b, "x_total", l, 3, UINT64_MAX);
    telemetry_prom_seconds(&b, "s", NULL, 0, 0);
    telemetry_prom_seconds(&b, "s", NULL, 0, 1500000);
    telemetry_prom_seconds(&b, "s", NULL, 0, 10000000);
    telemetry_prom_seconds(&b, "s", NULL, 0, 1);
    assert_string_equal(buf_cstr(&b), "# HELP x_total one\\\\two\\nthree\n"
                                      "# TYPE x_total counter\n"
                                      "x_total{a=\"q\\\"b\\\\n\\nend\",b=\"?\xc3\xa9?\",c=\"\"} "
                                      "18446744073709551615\n"
                                      "s 0\ns 1.5\ns 10\ns 0.000001\n");
    buf_release(&b);
}

TEST(families_once)
{
    struct telemetry_metrics *m = metrics_make(0, 0);
    struct buf b = BUF_INIT(1 << 20);

    for (unsigned i = 0; i < 3; i++) {
        telemetry_count(m, TELEMETRY_RUNS_TOTAL, TELEMETRY_LABELS("a", "succeeded", "exit"), 1);
        telemetry_count(m, TELEMETRY_RUNS_TOTAL, TELEMETRY_LABELS("b", "failed", "oom"), 2);
    }
    telemetry_gauge(m, TELEMETRY_QUEUE_OLDEST, TELEMETRY_NO_LABELS, 2500000);
    assert_int_equal(
        telemetry_value(m, TELEMETRY_RUNS_TOTAL, TELEMETRY_LABELS("b", "failed", "oom")), 6);
    assert_int_equal(telemetry_value(m, TELEMETRY_RUNS_TOTAL, TELEMETRY_LABELS("b", "failed", "x")),
                     0);
    telemetry_metrics_write(m, &b);
    assert_int_equal(buf_error(&b), 0);
    const char *t = buf_cstr(&b);
    assert_int_equal(occurrences(t, "# TYPE agent_runs_total counter\n"), 1);
    assert_non_null(strstr(
        t, "agent_runs_total{job=\"a\",job_name=\"a\",state=\"succeeded\",reason=\"exit\"} 3\n"
           "agent_runs_total{job=\"b\",job_name=\"b\",state=\"failed\",reason=\"oom\"} 6\n"));
    assert_non_null(strstr(t, "\nagent_queue_oldest_seconds 2.5\n"));
    assert_non_null(strstr(t, "agent_build_info{version=\"1.2\",revision=\"abc\"} 1\n"));
    assert_non_null(strstr(t, "agent_metrics_dropped_total 0\n"));
    assert_null(strstr(t, "agent_queue_depth"));
    buf_release(&b);
    assert_null(telemetry_metrics_free(m));
}

TEST(histograms)
{
    struct telemetry_metrics *m = metrics_make(0, 0);
    struct buf b = BUF_INIT(1 << 20);
    const uint64_t us[] = { 1, 500, 501, 1000000, UINT64_MAX / 2 };

    for (size_t i = 0; i < 5; i++) {
        telemetry_observe_us(m, TELEMETRY_RUN_DURATION, TELEMETRY_LABELS("a"), us[i]);
    }
    telemetry_metrics_write(m, &b);
    const char *t = buf_cstr(&b);
    assert_non_null(strstr(t, "# TYPE agent_run_duration_seconds histogram\n"));
    assert_non_null(strstr(t, "_seconds_bucket{job=\"a\",job_name=\"a\",le=\"0.0005\"} 2\n"));
    assert_non_null(strstr(t, "_seconds_bucket{job=\"a\",job_name=\"a\",le=\"0.001\"} 3\n"));
    assert_non_null(strstr(t, "_seconds_bucket{job=\"a\",job_name=\"a\",le=\"0.5\"} 3\n"));
    assert_non_null(strstr(t, "_seconds_bucket{job=\"a\",job_name=\"a\",le=\"1\"} 4\n"));
    assert_non_null(strstr(t, "_seconds_bucket{job=\"a\",job_name=\"a\",le=\"43200\"} 4\n"));
    assert_non_null(strstr(t, "_seconds_bucket{job=\"a\",job_name=\"a\",le=\"+Inf\"} 5\n"));
    assert_non_null(strstr(t, "agent_run_duration_seconds_count{job=\"a\",job_name=\"a\"} 5\n"));
    assert_int_equal(occurrences(t, "agent_run_duration_seconds_bucket"), TELEMETRY_BUCKETS + 1);
    assert_int_equal(telemetry_value(m, TELEMETRY_RUN_DURATION, TELEMETRY_LABELS("a")), 5);
    buf_release(&b);
    (void)telemetry_metrics_free(m);
}

TEST(job_labels_bounded)
{
    struct telemetry_metrics *m = metrics_make(10, 0);
    struct buf b = BUF_INIT(1 << 20);
    char name[32];

    for (unsigned i = 0; i < 1000; i++) {
        (void)snprintf(name, sizeof(name), "job-%u", i);
        telemetry_count(m, TELEMETRY_RUNS_TOTAL, TELEMETRY_LABELS(name, "succeeded", "exit"), 1);
    }
    assert_int_equal(
        telemetry_value(m, TELEMETRY_RUNS_TOTAL, TELEMETRY_LABELS("other", "succeeded", "exit")),
        990);
    telemetry_forget_job(m, "job-3");
    telemetry_forget_job(m, "job-3");
    telemetry_forget_job(m, "job-500");
    telemetry_count(m, TELEMETRY_RUNS_TOTAL, TELEMETRY_LABELS("new", "succeeded", "exit"), 7);
    telemetry_metrics_write(m, &b);
    assert_int_equal(occurrences(buf_cstr(&b), "agent_runs_total{"), 11);
    assert_null(strstr(buf_cstr(&b), "job-3\""));
    assert_non_null(strstr(
        buf_cstr(&b), "{job=\"new\",job_name=\"new\",state=\"succeeded\",reason=\"exit\"} 7\n"));
    buf_release(&b);
    (void)telemetry_metrics_free(m);
}

TEST(cells_bounded)
{
    struct telemetry_metrics *m = metrics_make(0, 5);
    struct buf b = BUF_INIT(1 << 20);
    char name[400];

    memset(name, 'x', sizeof(name) - 1);
    name[sizeof(name) - 1] = '\0';
    for (unsigned i = 0; i < 9; i++) {
        name[0] = (char)('a' + i);
        telemetry_count(m, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS(name), 1);
    }
    telemetry_metrics_write(m, &b);
    assert_int_equal(occurrences(buf_cstr(&b), "agent_dropped_total{"), 5);
    assert_non_null(strstr(buf_cstr(&b), "agent_metrics_dropped_total 4\n"));
    buf_release(&b);
    (void)telemetry_metrics_free(m);
}

TEST(gauges_clear)
{
    struct telemetry_metrics *m = metrics_make(0, 0);

    telemetry_gauge(m, TELEMETRY_MEMBERS, TELEMETRY_LABELS("alive"), 3);
    telemetry_gauge(m, TELEMETRY_MEMBERS, TELEMETRY_LABELS("dead"), 1);
    telemetry_gauge_clear(m, TELEMETRY_MEMBERS);
    telemetry_gauge(m, TELEMETRY_MEMBERS, TELEMETRY_LABELS("alive"), 2);
    assert_int_equal(telemetry_value(m, TELEMETRY_MEMBERS, TELEMETRY_LABELS("alive")), 2);
    assert_int_equal(telemetry_value(m, TELEMETRY_MEMBERS, TELEMETRY_LABELS("dead")), 0);
    (void)telemetry_metrics_free(m);
}

static struct telemetry_sample sample(uint64_t cpu_us, uint64_t mem)
{
    return (struct telemetry_sample){
        .cpu_total_us = cpu_us, .mem_bytes = mem, .mem_inactive = mem / 4, .pids = 7
    };
}

/* The text of all container_* families. */
static const char *written(struct buf *b, const struct telemetry_metrics *m,
                           const struct telemetry_live *l, size_t n)
{
    buf_reset(b);
    assert_int_equal(telemetry_prom_live(b, m, l, n), 0);
    return buf_cstr(b);
}

#define LABELS(job) "{job=\"" job "\",job_name=\"" job "\"} "

TEST(live_runs)
{
    struct telemetry_metrics *m = metrics_make(2, 0);
    struct telemetry_live l[4] = { { .job = "a" }, { .job = "a" }, { .job = "b" }, { .job = "c" } };
    const struct telemetry_sample zero = { 0 };
    AUTO_BUF struct buf b = BUF_INIT(1 << 16);

    assert_string_equal(written(&b, m, NULL, 0), "");
    for (unsigned i = 0; i < 4; i++) {
        l[i].now = sample(1500000, 100 * (i + 1));
        l[i].processes = 2;
        l[i].start_wall_us = 1000000 * (int64_t)(10 - i);
        telemetry_use(m, l[i].job, &zero, &l[i].now, 0);
    }
    const char *t = written(&b, m, l, 4);
    assert_non_null(strstr(t, "container_cpu_usage_seconds_total" LABELS("a") "3\n"));
    assert_non_null(strstr(t, "container_memory_usage_bytes" LABELS("a") "300\n"));
    assert_non_null(strstr(t, "container_memory_working_set_bytes" LABELS("a") "225\n"));
    assert_non_null(strstr(t, "container_processes" LABELS("a") "4\n"));
    assert_non_null(strstr(t, "container_threads" LABELS("a") "14\n"));
    assert_non_null(strstr(t, "container_memory_usage_bytes" LABELS("other") "400\n"));
    assert_non_null(strstr(t, "container_start_time_seconds" LABELS("a") "9\n"));
    assert_int_equal(occurrences(t, "# TYPE container_memory_usage_bytes gauge"), 1);
    assert_null(strstr(t, "job=\"c\""));
    assert_null(strstr(t, "bandwidth")); /* nobody measures it */
    l[2].job = "other";                  /* a job of that name shares the series */
    t = written(&b, m, l, 4);
    assert_non_null(strstr(t, "container_memory_usage_bytes" LABELS("other") "700\n"));
    assert_int_equal(occurrences(t, "container_memory_usage_bytes{job=\"other\""), 1);
    (void)telemetry_metrics_free(m);
}

/* A counter that fell would be one that began anew, with all that it shows used at once. */
TEST(what_ended_runs_used_stays)
{
    struct telemetry_metrics *m = metrics_make(1, 0);
    const struct telemetry_sample zero = { 0 };
    const struct telemetry_sample long_run = sample(2000000, 0);
    const struct telemetry_sample short_run = sample(500000, 0);
    AUTO_BUF struct buf b = BUF_INIT(1 << 16);
    struct telemetry_live l = { .job = "a", .now = long_run };

    telemetry_use(m, "a", &zero, &long_run, 0);
    telemetry_use(m, "a", &zero, &short_run, 2);
    telemetry_use(m, "late", &zero, &short_run, 0);
    for (size_t live = 0; live <= 1; live++) {
        const char *t = written(&b, m, &l, live);
        assert_non_null(strstr(t, "container_cpu_usage_seconds_total" LABELS("a") "2.5\n"));
        assert_non_null(strstr(t, "container_cpu_usage_seconds_total" LABELS("other") "0.5\n"));
        assert_non_null(strstr(t, "container_oom_events_total" LABELS("a") "2\n"));
        assert_int_equal(occurrences(t, "container_processes" LABELS("a")), live);
    }
    telemetry_forget_job(m, "a");
    assert_null(strstr(written(&b, m, NULL, 0), "job=\"a\""));
    (void)telemetry_metrics_free(m);
}

TEST(no_kind_of_series_leaks)
{
    struct telemetry_metrics *m = telemetry_metrics_new(0, 0, "1", "r", 1, 2);

    telemetry_count(m, TELEMETRY_RUNS_TOTAL, TELEMETRY_LABELS("a", "failed", "oom"), 1);
    telemetry_observe_us(m, TELEMETRY_RUN_DURATION, TELEMETRY_LABELS("a"), 5);
    telemetry_gauge(m, TELEMETRY_RDT_RMIDS_FREE, TELEMETRY_NO_LABELS, 5);
    telemetry_forget_job(m, "a");
    (void)telemetry_metrics_free(m);
}
