#include <errno.h>
#include <stdio.h>

#include "agent/triggers/plan.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/insist.h"
#include "common/rendezvous.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"

#define S INT64_C(1000000)
#define T0 (INT64_C(1795651200) * S) /* 2026-11-26T00:00:00Z */

static struct trigger_set *set_of(const char *text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct trigger_set *set = NULL;
    struct trigger_problems problems;
    struct err e = { 0 };

    if (json_parse(text, strlen(text), NULL, &doc, &e) != 0) {
        fail_msg("%s", err_text(&e));
    }
    if (trigger_parse_set(triggers_kinds, json_root(doc), STR("report"), &set, &problems) != 0) {
        fail_msg("%s: %s", problems.items[0].field, problems.items[0].detail);
    }
    return set;
}

static struct trigger_plan *plan_new(uint32_t node)
{
    struct trigger_plan_config cfg = { .node = node, .max = 1000, .members_max = 100 };
    struct trigger_plan *p = trigger_plan_new(&cfg);

    return p;
}

static struct trigger_firing firing;
static const struct trigger_tally *tally;

static int put(struct trigger_plan *p, struct trigger_set *set, int64_t now)
{
    const struct trigger_zone *zones[] = { trigger_get_utc_zone(), trigger_get_utc_zone(),
                                           trigger_get_utc_zone() };

    trigger_plan_set_time(p, now, 0);
    return trigger_plan_set_job_schedules(p, STR("report"), set, zones);
}

static struct trigger_set *apply(const char *schedules, int64_t anchor)
{
    char text[512];

    (void)snprintf(text, sizeof text, "{\"schedules\":[%s]}", schedules);
    struct trigger_set *set = set_of(text);
    trigger_ids_read(set, STR("report"), NULL, 0, anchor, (struct trigger_origin){ 0 });
    return set;
}

static int job(struct trigger_plan *p, const char *schedules, int64_t anchor)
{
    struct trigger_set *set = apply(schedules, anchor);
    int rc = put(p, set, anchor);

    trigger_set_unref(set);
    return rc;
}

static bool tick_after(struct trigger_plan *p, int64_t now, uint64_t waited_ms)
{
    trigger_plan_set_time(p, now, waited_ms);
    if (!trigger_plan_pop_due_firing(p, &firing)) {
        return false;
    }
    assert_non_null(trigger_plan_find_due_schedule(p, &firing));
    trigger_plan_choose_firing_times(p, &firing);
    return true;
}

static bool tick(struct trigger_plan *p, int64_t now)
{
    return tick_after(p, now, 0);
}

static void finish(struct trigger_plan *p, enum trigger_outcome outcome)
{
    tally = trigger_plan_finish_firing(p, &firing, outcome);
    assert_non_null(tally);
}

static void hear(struct trigger_plan *p, int64_t now, int64_t last)
{
    trigger_plan_set_time(p, now, 0);
    trigger_plan_merge_firing_counts(p, STR("report"), STR("0"),
                                     &(struct trigger_tally){ .last_us = last });
}

static int64_t next(const struct trigger_plan *p)
{
    return trigger_plan_get_next_firing_us(p, STR("report"), STR("0"));
}

TEST(it_fires_in_time_and_once)
{
    struct trigger_plan *p = plan_new(1);

    assert_int_equal(trigger_plan_get_deadline_us(p), INT64_MAX);
    assert_int_equal(job(p, "{\"cron\":\"* * * * *\"}", T0), 0);
    assert_int_equal(trigger_plan_get_deadline_us(p), T0 + 60 * S);
    assert_false(tick(p, T0 + 59 * S));
    assert_true(tick(p, T0 + 60 * S));
    assert_int_equal(firing.first_us, T0 + 60 * S);
    assert_false(tick(p, T0 + 70 * S));
    finish(p, TRIGGER_ACCEPTED);
    assert_int_equal(tally->fired, 1);
    assert_int_equal(next(p), T0 + 120 * S);
    /* The clock goes back: nothing is fired again. */
    assert_false(tick(p, T0 - 3600 * S));
    trigger_plan_free(p);
}

TEST(only_its_owner_fires)
{
    static const uint32_t ids[] = { 11, 22, 33 };
    struct trigger_plan *p[3];
    uint32_t living[3];
    size_t left = 0;
    int again = 0;

    for (size_t i = 0; i < 3; i++) {
        p[left] = plan_new(ids[i]);
        trigger_plan_set_members(p[left], ids, 3);
        assert_int_equal(job(p[left], "{\"cron\":\"* * * * *\"}", T0), 0);
        if (tick(p[left], T0 + 60 * S)) {
            trigger_plan_free(p[left]); /* it dies before it has told anyone */
        } else {
            living[left++] = ids[i];
        }
    }
    assert_int_equal(left, 2);
    for (size_t i = 0; i < left; i++) {
        trigger_plan_set_members(p[i], living, left);
        if (tick(p[i], T0 + 66 * S)) {
            assert_int_equal(firing.first_us, T0 + 60 * S);
            again++;
        } else {
            hear(p[i], T0 + 67 * S, T0 + 60 * S);
            assert_int_equal(next(p[i]), T0 + 120 * S);
        }
        trigger_plan_free(p[i]);
    }
    assert_int_equal(again, 1);
}

/* Plays an outage from T0 to now. Each firing takes a fifth of a second. Returns how many of the
 * runs were subject to `overlap`. */
static unsigned play_outage(const char *schedule, int64_t now, uint64_t fired, uint64_t missed)
{
    struct trigger_plan *p = plan_new(1);
    unsigned missed_runs = 0;
    unsigned asked = 0;

    assert_int_equal(job(p, schedule, T0), 0);
    for (int64_t t = now; next(p) <= now; t += S / 5) {
        assert_true(tick(p, t));
        missed_runs += firing.missed != 0;
        asked += firing.overlap != TRIGGER_OVERLAP_ALLOW;
        finish(p, TRIGGER_ACCEPTED);
    }
    assert_int_equal(tally->fired, fired);
    assert_int_equal(tally->missed, missed);
    assert_int_equal(missed_runs, missed != 0);
    trigger_plan_free(p);
    return asked;
}

#define MINUTES(more) "{\"cron\":\"* * * * *\"" more "}"

TEST(what_was_missed_is_caught_up_as_asked)
{
    play_outage(MINUTES(""), T0 + 661 * S, 1, 10); /* the last one is still in time */
    play_outage(MINUTES(",\"start_deadline\":\"5s\""), T0 + 670 * S, 0, 11);
    play_outage(MINUTES(",\"catch_up\":\"one\",\"start_deadline\":\"5s\""), T0 + 670 * S, 1, 10);
    play_outage(MINUTES(",\"catch_up\":\"all\""), T0 + 661 * S, 11, 0);
    play_outage(MINUTES(",\"start_deadline\":\"3m\""), T0 + 661 * S, 1, 10);
}

TEST(times_that_are_made_up_for_do_not_overlap_each_other)
{
    const char *forbid = "{\"run_every\":10,\"catch_up\":\"all\",\"overlap\":\"forbid\"}";
    const char *replace = "{\"run_every\":10,\"catch_up\":\"all\",\"overlap\":\"replace\"}";

    assert_int_equal(play_outage(forbid, T0 + 10 * S, 1, 0), 1);
    assert_int_equal(play_outage(forbid, T0 + 51 * S, 5, 0), 0);
    assert_int_equal(play_outage(forbid, T0 + 501 * S, 50, 0), 0);
    assert_int_equal(play_outage(replace, T0 + 51 * S, 5, 0), 1);
}

TEST(late_times_obey_overlap_unless_all_are_made_up_for)
{
    const char *none = "{\"run_every\":10,\"overlap\":\"forbid\"}";
    const char *one = "{\"run_every\":10,\"catch_up\":\"one\",\"overlap\":\"replace\"}";

    assert_int_equal(play_outage(none, T0 + 51 * S, 5, 0), 5);
    assert_int_equal(play_outage(one, T0 + 51 * S, 5, 0), 5);
}

TEST(a_long_outage_is_no_storm)
{
    const int64_t week = INT64_C(7) * 86400;
    const int64_t year = INT64_C(366) * 86400;

    play_outage("{\"cron\":\"* * * * * *\",\"catch_up\":\"all\"}", T0 + week * S + S * 9 / 10, 100,
                (uint64_t)week - 100);
    play_outage("{\"run_every\":5,\"catch_up\":\"all\"}", T0 + year * S, 100,
                (uint64_t)year / 5 - 100);
    play_outage("{\"cron\":\"0 0 1 1 *\"}", T0 + year * S, 0, 1);
}

TEST(counting_and_searching_times_agree_with_walking_them)
{
    struct trigger_set *set =
        apply("{\"cron\":\"3,17,59 */7 * * * *\"},{\"cron\":\"*/9 5 1 * * *\"},"
              "{\"run_every\":77,\"end_at\":\"2026-11-26T02:00:00Z\"}",
              T0);
    const struct trigger_zone *utc = trigger_get_utc_zone();

    for (int64_t i = 0; i < 600; i++) {
        const struct trigger_schedule *s = &set->schedules[i % 3];
        const int64_t after = T0 + i * 7 * S / 2;
        const int64_t until = after + i * 13 * S;
        int64_t last[2] = { after, after };
        uint64_t count = 0;
        for (int64_t t = after; trigger_find_next_occurrence(s, utc, t, &t) && t <= until;
             count++) {
            last[1] = last[0];
            last[0] = t;
        }
        assert_int_equal(trigger_count_occurrences(s, utc, after, until), count);
        assert_int_equal(trigger_find_nth_last_occurrence(s, utc, after, until, 0), last[0]);
        assert_int_equal(trigger_find_nth_last_occurrence(s, utc, after, until, 1), last[1]);
    }
    trigger_set_unref(set);
}

TEST(a_firing_that_would_overlap_is_skipped_and_not_tried_again)
{
    struct trigger_plan *p = plan_new(1);

    assert_int_equal(job(p, MINUTES(",\"overlap\":\"forbid\""), T0), 0);
    assert_true(tick(p, T0 + 60 * S));
    finish(p, TRIGGER_OVERLAPPED);
    assert_int_equal(tally->overlapped_in_row, 1);
    assert_int_equal(trigger_plan_get_deadline_us(p), T0 + 120 * S);
    assert_true(tick(p, T0 + 120 * S));
    finish(p, TRIGGER_ACCEPTED);
    assert_int_equal(tally->overlapped, 1);
    assert_int_equal(tally->overlapped_in_row, 0);
    trigger_plan_free(p);
}

/* What was paused goes on in its own step, and the schedules beside it are left alone. */
TEST(let_go_again)
{
    struct trigger_plan *p = plan_new(1);
    struct trigger_set *set = apply("{\"cron\":\"@every 1h\"},{\"cron\":\"@every 1h\"}", T0);

    set->schedules[1].common.resumed_us = T0 + 5400 * S;
    assert_int_equal(put(p, set, T0 + 5400 * S), 0);
    assert_int_equal(next(p), T0 + 3600 * S);
    assert_int_equal(trigger_plan_get_next_firing_us(p, STR("report"), STR("1")), T0 + 7200 * S);
    assert_int_equal(trigger_plan_get_firing_counts(p, STR("report"), STR("0")).paused, 0);
    assert_int_equal(trigger_plan_get_firing_counts(p, STR("report"), STR("1")).paused, 1);
    trigger_set_unref(set);
    trigger_plan_free(p);
}

/* The clock showed another year for a while, and schedules fired there. */
TEST(a_wrong_clock_is_forgiven)
{
    const int64_t wrong = T0 + INT64_C(400) * 86400 * S;
    struct trigger_plan *p = plan_new(1);

    assert_int_equal(job(p, MINUTES(""), T0), 0);
    while (tick(p, wrong)) {
        finish(p, TRIGGER_ACCEPTED);
    }
    assert_int_equal(tally->last_us, wrong);
    assert_false(tick(p, T0 + 30 * S));
    assert_int_equal(next(p), T0 + 60 * S);
    /* It is said again by whoever kept it. */
    hear(p, T0 + 31 * S, wrong);
    assert_int_equal(next(p), T0 + 60 * S);
    trigger_plan_free(p);
}

/* Applied in that year: the interval does not wait for it. */
TEST(a_wrong_clock_holds_up_no_interval)
{
    const int64_t wrong = T0 + INT64_C(400) * 86400 * S + 20 * S;
    struct trigger_plan *p = plan_new(1);

    assert_int_equal(job(p, "{\"cron\":\"@every 60s\"}", wrong), 0);
    assert_false(tick(p, wrong));
    assert_int_equal(next(p), wrong + 60 * S);
    assert_false(tick(p, T0 + 30 * S));
    assert_int_equal(next(p), T0 + 80 * S);
    trigger_plan_free(p);
}

TEST(a_job_that_cannot_start_for_long_fails_seldom)
{
    struct trigger_plan *p = plan_new(1);
    int64_t now = T0;

    assert_int_equal(job(p, "{\"run_every\":1}", T0), 0);
    while (tick(p, now += S) && !firing.waits_for_job) {
        finish(p, TRIGGER_FAILED);
    }
    assert_int_equal(tally->fired, TRIGGER_PLAN_FAILURES);
    trigger_plan_set_time(p, now + 3600 * S, 0);
    trigger_plan_choose_firing_times(p, &firing);
    assert_false(firing.waits_for_job);
    assert_int_equal(firing.missed, 3600);
    trigger_plan_free(p);
}

/* At the limit a job's schedules can still be replaced by as many. */
TEST(replaced_at_the_limit)
{
    struct trigger_plan_config cfg = { .node = 1, .max = 2, .members_max = 1 };
    struct trigger_plan *p = trigger_plan_new(&cfg);

    assert_int_equal(job(p, "{\"cron\":\"@daily\"},{\"cron\":\"@weekly\"}", T0), 0);
    assert_int_equal(job(p, "{\"cron\":\"@hourly\"},{\"cron\":\"@weekly\"}", T0), 0);
    assert_int_equal(trigger_plan_get_deadline_us(p), T0 + 3600 * S);
    assert_int_equal(
        job(p, "{\"cron\":\"@daily\"},{\"cron\":\"@daily\"},{\"cron\":\"@daily\"}", T0), -ENOBUFS);
    assert_int_equal(trigger_plan_count_schedules(p), 2);
    trigger_plan_free(p);
}

TEST(bounds_of_a_schedule)
{
    struct trigger_plan *p = plan_new(1);

    assert_int_equal(job(p,
                         "{\"run_every\":\"10m\",\"start_at\":\"2026-11-26T01:00:00Z\","
                         "\"run_times\":2}",
                         T0),
                     0);
    assert_int_equal(trigger_plan_count_remaining_firings(p, STR("report"), STR("0")), 2);
    tick(p, T0 + 3600 * S);
    assert_int_equal(firing.first_us, T0 + 3600 * S);
    finish(p, TRIGGER_ACCEPTED);
    assert_int_equal(trigger_plan_count_remaining_firings(p, STR("report"), STR("0")), 1);
    tick(p, T0 + 4200 * S);
    finish(p, TRIGGER_ACCEPTED);
    assert_int_equal(trigger_plan_get_deadline_us(p), INT64_MAX);
    assert_int_equal(job(p, "{\"cron\":\"@daily\",\"end_at\":\"2026-11-26T12:00:00Z\"}", T0), 0);
    assert_int_equal(trigger_plan_get_deadline_us(p), INT64_MAX);
    assert_int_equal(job(p, "{\"cron\":\"@daily\",\"paused\":true}", T0), 0);
    assert_int_equal(trigger_plan_get_deadline_us(p), INT64_MAX);
    assert_int_equal(job(p, "{\"start_at\":\"2026-11-26T12:00:00Z\"}", T0), 0);
    assert_int_equal(trigger_plan_get_deadline_us(p), T0 + 43200 * S);
    assert_int_equal(put(p, NULL, T0), 0);
    assert_int_equal(trigger_plan_count_schedules(p), 0);
    trigger_plan_free(p);
}

TEST(jitter_spreads_and_stays)
{
    struct trigger_plan *p = plan_new(1);
    struct trigger_plan *q = plan_new(2);

    assert_int_equal(job(p, "{\"cron\":\"@daily\",\"jitter\":\"10m\"}", T0), 0);
    assert_int_equal(job(q, "{\"cron\":\"@daily\",\"jitter\":\"10m\"}", T0), 0);
    int64_t due = trigger_plan_get_deadline_us(p);
    assert_int_equal(due, trigger_plan_get_deadline_us(q));
    assert_true(due >= T0 + 86400 * S && due <= T0 + 87000 * S);
    tick(p, due);
    assert_int_equal(firing.first_us, T0 + 86400 * S);
    trigger_plan_free(p);
    trigger_plan_free(q);
}

TEST(a_new_set_replaces_the_schedules)
{
    struct trigger_plan *p = plan_new(1);

    assert_int_equal(job(p, "{\"cron\":\"@hourly\"}", T0), 0);
    struct trigger_set *set = apply("{\"cron\":\"@daily\"},{\"cron\":\"@weekly\"}", T0);
    assert_int_equal(trigger_plan_count_schedules(p), 1);
    assert_int_equal(trigger_plan_get_deadline_us(p), T0 + 3600 * S);
    assert_int_equal(put(p, set, T0), 0);
    assert_int_equal(trigger_plan_count_schedules(p), 2);
    trigger_set_unref(set);
    trigger_plan_free(p);
}

TEST(rendezvous_is_fair_and_moves_little)
{
    uint32_t ids[10];
    unsigned count[10] = { 0 };
    unsigned moved = 0;

    for (uint32_t i = 0; i < 10; i++) {
        ids[i] = i * 7919;
    }
    for (uint64_t k = 0; k < 10000; k++) {
        uint32_t three[3];
        uint32_t two[2];
        uint64_t key = rendezvous_key((struct str){ (const char *)&k, sizeof k });
        assert_int_equal(rendezvous_pick(key, ids, 10, three, 3), 3);
        assert_true(rendezvous_weight(key, three[0]) >= rendezvous_weight(key, three[1]));
        count[three[0] / 7919]++;
        /* The last one goes: only its keys move, to their second. */
        assert_int_equal(rendezvous_pick(key, ids, 9, two, 2), 2);
        if (two[0] != three[0]) {
            assert_int_equal(three[0], ids[9]);
            assert_int_equal(two[0], three[1]);
            moved++;
        }
    }
    assert_int_equal(moved, count[9]);
    for (size_t i = 0; i < 10; i++) {
        assert_true(count[i] > 800 && count[i] < 1200);
    }
}

/* ---- documents ---- */

static const struct {
    const char *text, *field, *says;
} bad_documents[] = {
    { "[]", "triggers", "must be an object" },
    { "{\"cron\":[]}", "triggers.cron", "not a known field" },
    { "{\"schedules\":{}}", "triggers.schedules", "must be an array" },
    { "{\"schedule\":[]}", "triggers.schedule", "did you mean \"schedules\"?" },
    { "{\"schedules\":[{\"cron\":\"@daily\",\"timeZone\":\"UTC\"}]}",
      "triggers.schedules[0].timeZone", "did you mean \"time_zone\"?" },
    { "{\"schedules\":[{\"cron\":\"@daily\",\"schedule\":\"\"}]}", "triggers.schedules[0].schedule",
      "did you mean \"cron\"?" },
    { "{\"schedules\":[{\"run_every\":60,\"crom\":\"\"}]}", "triggers.schedules[0].crom",
      "did you mean \"cron\"?" },
    { "{\"hooks\":[{\"verify\":\"none\",\"verfy\":\"\"}]}", "triggers.hooks[0].verfy",
      "did you mean \"verify\"?" },
    { "{\"schedules\":[{}]}", "triggers.schedules[0].cron", "needs its times" },
    { "{\"schedules\":[{\"cron\":\"30 2 31 2 *\"}]}", "triggers.schedules[0].cron", "29 days" },
    { "{\"schedules\":[{\"cron\":\"@daily\",\"overlap\":\"maybe\"}]}",
      "triggers.schedules[0].overlap", "allow, forbid, replace" },
    { "{\"schedules\":[{\"cron\":\"TZ=UTC @daily\",\"time_zone\":\"UTC\"}]}",
      "triggers.schedules[0].cron", "cannot be used together" },
    { "{\"schedules\":[{\"cron\":\"@daily\",\"name\":\"a\"},{\"cron\":\"@daily\",\"name\":"
      "\"a\"}]}",
      "triggers.schedules[1].name", "twice" },
    { "{\"hooks\":[{\"name\":\"h\"}]}", "triggers.hooks[0].verify", "is missing" },
    { "{\"hooks\":[{\"verify\":\"github\"}]}", "triggers.hooks[0].secret", "is missing" },
    { "{\"hooks\":[{\"verify\":\"none\",\"secret\":\"x\"}]}", "triggers.hooks[0].secret",
      "no use" },
    { "{\"hooks\":[{\"verify\":\"hmac\",\"secret\":\"x\"}]}", "triggers.hooks[0].verify",
      "header is missing" },
    { "{\"hooks\":[{\"verify\":\"none\",\"when\":\"payload =\"}]}", "triggers.hooks[0].when",
      "column" },
    { "{\"hooks\":[{\"verify\":\"none\",\"headers\":[\"Authorization\"]}]}",
      "triggers.hooks[0].headers", "secret" },
    { "{\"sensors\":[{\"mqtt\":\"a/#/b\",\"when\":\"value > 1\"}]}", "triggers.sensors[0].mqtt",
      "last level" },
    { "{\"sensors\":[{\"mqtt\":\"a\"}]}", "triggers.sensors[0].when", "is missing" },
    { "{\"sensors\":[{\"when\":\"value > 1\"}]}", "triggers.sensors[0]", "one of mqtt" },
    { "{\"events\":[{}]}", "triggers.events[0].type", "is missing" },
    { "{\"after\":[{\"job\":\"report\"}]}", "triggers.after[0].job", "never stop" },
    { "{\"after\":[{\"each\":\"line\"}]}", "triggers.after[0].job", "is missing" },
    { "{\"after\":[{\"job\":\"a\",\"each\":\"word\"}]}", "triggers.after[0].each", "line" },
    { "{\"after\":[{\"job\":[\"a\",\"b\"],\"each\":\"file\"}]}", "triggers.after[0].each",
      "for one job" },
    { "{\"after\":[{\"job\":\"a\",\"each\":\"line\",\"payload\":\"json\"}]}",
      "triggers.after[0].payload", "with each" },
    { "{\"after\":[{\"job\":\"a\",\"batch\":{}}]}", "triggers.after[0].batch", "without each" },
    { "{\"after\":[{\"job\":\"a\",\"each\":\"line\",\"batch\":{\"then\":\"b\"}}]}",
      "triggers.after[0].batch", "takes only" },
    { "{\"after\":[{\"job\":\"a\",\"each\":\"line\",\"batch\":{\"concurrency\":0}}]}",
      "triggers.after[0].batch", "from 1" },
    { "{\"after\":[{\"job\":\"a\",\"when\":\"topic\"}]}", "triggers.after[0].when", "topic" },
    { "{\"after\":[{\"job\":[\"a\",\"a\"],\"payload\":\"json\"}]}", "triggers.after[0].job",
      "twice" },
    { "{\"after\":[{\"pipeline\":\"report\"}]}", "triggers.after[0].pipeline", "never stop" },
    { "{\"after\":[{\"pipeline\":\"a\",\"job\":\"b\"}]}", "triggers.after[0].job",
      "with pipeline" },
    { "{\"after\":[{\"pipeline\":\"a\",\"when\":\"true\"}]}", "triggers.after[0].when",
      "with pipeline" },
    { "{\"after\":[{\"pipeline\":\"a\",\"on\":\"missed\"}]}", "triggers.after[0].on",
      "not for a pipeline" },
    { "{\"after\":[{\"jobs\":[\"a\",\"b\"],\"payload\":\"output\"}]}", "triggers.after[0].payload",
      "several outputs" },
};

TEST(bad_documents_are_named)
{
    for (size_t i = 0; i < ARRAY_LEN(bad_documents); i++) {
        AUTO_JSON struct json_doc *doc = NULL;
        struct trigger_set *set = NULL;
        struct trigger_problems problems = { 0 };
        struct err e = { 0 };
        assert_int_equal(
            json_parse(bad_documents[i].text, strlen(bad_documents[i].text), NULL, &doc, &e), 0);
        int rc = trigger_parse_set(triggers_kinds, json_root(doc), STR("report"), &set, &problems);
        if (rc != -EINVAL || problems.n != 1 ||
            strcmp(problems.items[0].field, bad_documents[i].field) != 0 ||
            strstr(problems.items[0].detail, bad_documents[i].says) == NULL) {
            fail_msg("%s: %d, %s: %s", bad_documents[i].text, rc, problems.items[0].field,
                     problems.items[0].detail);
        }
    }
}

/* The names that are offered are members. */
TEST(near_names_are_known)
{
    static const char *const schedules[] = { "name",      "time_zone",      "overlap",  "catch_up",
                                             "jitter",    "start_deadline", "start_at", "end_at",
                                             "run_times", "paused" };

    for (size_t i = 0; i < ARRAY_LEN(schedules); i++) {
        AUTO_JSON struct json_doc *doc = NULL;
        struct trigger_set *set = NULL;
        struct trigger_problems problems = { 0 };
        char text[128];
        (void)snprintf(text, sizeof text, "{\"schedules\":[{\"cron\":\"@daily\",\"%s\":{}}]}",
                       schedules[i]);
        assert_int_equal(json_parse(text, strlen(text), NULL, &doc, NULL), 0);
        assert_int_equal(
            trigger_parse_set(triggers_kinds, json_root(doc), STR("j"), &set, &problems), -EINVAL);
        assert_null(strstr(problems.items[0].detail, "not a known field"));
    }
}

TEST(a_whole_document)
{
    static const char text[] =
        "{\"schedules\":[{\"cron\":\"30 2 * * *\",\"time_zone\":\"Europe/Berlin\",\"overlap\":"
        "\"forbid\",\"catch_up\":\"one\",\"jitter\":\"5m\"},"
        "{\"name\":\"noon\",\"cron\":\"0 12 * * *\",\"time_zone\":\"Europe/Berlin\"},"
        "{\"run_every\":60}],"
        "\"hooks\":[{\"name\":\"github\",\"verify\":\"github\",\"secret\":\"gh-hook\",\"when\":"
        "\"payload.ref == 'refs/heads/main'\",\"headers\":[\"X-GitHub-Event\"]}],"
        "\"sensors\":[{\"name\":\"hot\",\"mqtt\":\"plant/+/temperature\",\"when\":\"value > 80\","
        "\"for\":\"30s\",\"rearm\":\"value < 75\"},{\"name\":\"pressure\",\"node\":\"memory."
        "pressure_some_avg10\",\"when\":\"value > 20\"}],"
        "\"events\":[{\"type\":\"com.example.*\"}],"
        "\"after\":[{\"job\":\"extract\",\"on\":\"succeeded\",\"payload\":\"output\"}]}";

    AUTO_JSON struct json_doc *doc = NULL;
    struct trigger_set *set = NULL;
    struct trigger_problems problems;
    struct err e = { 0 };
    assert_int_equal(json_parse(text, sizeof text - 1, NULL, &doc, &e), 0);
    int rc = trigger_parse_set(triggers_kinds, json_root(doc), STR("report"), &set, &problems);
    assert_int_equal(rc, 0);
    assert_int_equal(set->schedules_len, 3);
    assert_int_equal(set->schedules[0].jitter_ms, 300000);
    assert_string_equal(set->schedules[0].common.name, "0");
    assert_string_equal(set->schedules[0].text, "30 2 * * *");
    assert_string_equal(set->schedules[1].common.name, "noon");
    assert_string_equal(set->schedules[1].zone, "Europe/Berlin");
    assert_string_equal(set->schedules[1].text, "0 12 * * *");
    assert_string_equal(set->schedules[2].zone, "UTC");
    assert_string_equal(set->schedules[2].text, "@every 60s");
    assert_string_equal(set->hooks[0].secret, "gh-hook");
    assert_int_equal(set->sensors_len, 2);
    assert_true(set->sensors[0].rule.has_rearm);
    assert_true(set->after[0].payload);
    trigger_set_unref(set);
}

TEST(a_firing_heard_under_a_wrong_clock_is_forgotten_without_a_tick)
{
    struct trigger_plan *p = plan_new(1);

    assert_int_equal(job(p, "{\"cron\":\"* * * * *\"}", T0), 0);
    hear(p, T0 + 3600 * S, T0 + 3600 * S);
    tick(p, T0 + 10 * S);
    assert_int_equal(trigger_plan_get_deadline_us(p), T0 + 60 * S);
    trigger_plan_free(p);
}

TEST(times_that_fell_due_while_the_node_waited_fire_late)
{
    struct trigger_plan *p = plan_new(1);

    assert_int_equal(job(p, "{\"cron\":\"* * * * *\",\"catch_up\":\"none\"}", T0), 0);
    for (int64_t minute = 1; minute <= 4; minute++) {
        assert_true(tick_after(p, T0 + 290 * S, 280000));
        assert_int_equal(firing.missed, 0);
        assert_int_equal(firing.first_us, T0 + minute * 60 * S);
        finish(p, TRIGGER_ACCEPTED);
    }
    trigger_plan_free(p);
}
