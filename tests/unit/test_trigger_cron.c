#include <errno.h>
#include <stdio.h>

#include "agent/triggers/hints.h"
#include "agent/triggers/schedules/cron.h"
#include "agent/triggers/schedules/plain.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"
#include "tests/lib/zone_rule.h"

#define BERLIN "CET-1CEST,M3.5.0,M10.5.0/3"

static struct trigger_zone *zone(const char *rule)
{
    struct trigger_zone *z = NULL;
    struct err e = { 0 };

    if (zone_of_rule(str_of(rule), &z, &e) != 0) {
        fail_msg("%s: %s", rule, err_text(&e));
    }
    return z;
}

static int64_t at(const char *text)
{
    int64_t us = 0;

    assert_int_equal(time_parse(str_of(text), &us), 0);
    return us / 1000000;
}

static struct trigger_cron cron(const char *text)
{
    struct trigger_cron c = { 0 };
    struct str z;
    struct err e = { 0 };

    if (trigger_cron_parse(str_of(text), 0, &c, &z, &e) != 0) {
        fail_msg("%s: %s", text, err_text(&e));
    }
    return c;
}

/* The instants after `from`, one after the other, are those of the list. */
static void fires(const char *expression, const struct trigger_zone *z, const char *from,
                  const char *const *list)
{
    struct trigger_cron c = cron(expression);
    int64_t t = at(from);

    for (; *list != NULL; list++) {
        char text[TIME_TEXT_CAP];
        int64_t next = 0;
        assert_true(trigger_cron_find_next_time(&c, z, 0, t, &next));
        if (next != at(*list)) {
            fail_msg("%s: %s, expected %s", expression, time_format(next * 1000000, text), *list);
        }
        t = next;
    }
}
#define LIST(...) ((const char *const[]){ __VA_ARGS__, NULL })

TEST(plain_expressions)
{
    const struct trigger_zone *utc = trigger_get_utc_zone();

    fires("*/15 * * * *", utc, "2026-01-01T00:00:00Z",
          LIST("2026-01-01T00:15:00Z", "2026-01-01T00:30:00Z"));
    fires("30 2 * * *", utc, "2026-12-31T02:30:00Z", LIST("2027-01-01T02:30:00Z"));
    fires("0 0 29 2 *", utc, "2026-01-01T00:00:00Z",
          LIST("2028-02-29T00:00:00Z", "2032-02-29T00:00:00Z"));
    fires("0 0 29 2 *", utc, "2096-03-01T00:00:00Z", LIST("2104-02-29T00:00:00Z"));
    /* Both day fields restricted: either. Here the 13th, and Fridays. */
    fires("0 12 13 * fri", utc, "2026-11-01T00:00:00Z",
          LIST("2026-11-06T12:00:00Z", "2026-11-13T12:00:00Z", "2026-11-20T12:00:00Z",
               "2026-11-27T12:00:00Z", "2026-12-04T12:00:00Z", "2026-12-11T12:00:00Z",
               "2026-12-13T12:00:00Z"));
    /* One that begins with a star: both. */
    fires("0 0 */2 * mon", utc, "2026-11-01T00:00:00Z",
          LIST("2026-11-09T00:00:00Z", "2026-11-23T00:00:00Z"));
    fires("0 0 * * 7", utc, "2026-11-26T00:00:00Z", LIST("2026-11-29T00:00:00Z"));
    fires("0 0 * JAN,mar sun-tue", utc, "2026-02-01T00:00:00Z",
          LIST("2026-03-01T00:00:00Z", "2026-03-02T00:00:00Z", "2026-03-03T00:00:00Z",
               "2026-03-08T00:00:00Z"));
    fires("*/20 59 23 31 12 *", utc, "2026-11-26T00:00:00Z",
          LIST("2026-12-31T23:59:00Z", "2026-12-31T23:59:20Z", "2026-12-31T23:59:40Z",
               "2027-12-31T23:59:00Z"));
    fires("10-30/10,45 8 * * *", utc, "2026-11-26T00:00:00Z",
          LIST("2026-11-26T08:10:00Z", "2026-11-26T08:20:00Z", "2026-11-26T08:30:00Z",
               "2026-11-26T08:45:00Z", "2026-11-27T08:10:00Z"));
    /* Five fields are no six with a seconds' one in front. */
    fires("0 1 * * *", utc, "2026-11-26T00:00:00Z",
          LIST("2026-11-26T01:00:00Z", "2026-11-27T01:00:00Z"));
    fires("0 0 1 * * *", utc, "2026-11-26T00:00:00Z",
          LIST("2026-11-26T01:00:00Z", "2026-11-27T01:00:00Z"));
    fires("@hourly", utc, "2026-11-26T00:00:00Z", LIST("2026-11-26T01:00:00Z"));
    fires("@yearly", utc, "2026-11-26T00:00:00Z", LIST("2027-01-01T00:00:00Z"));
    fires("@weekly", utc, "2026-11-26T00:00:00Z", LIST("2026-11-29T00:00:00Z"));
}

TEST(days_by_the_end_and_the_weeks_of_a_month)
{
    const struct trigger_zone *utc = trigger_get_utc_zone();

    fires("0 0 L * *", utc, "2027-12-31T12:00:00Z",
          LIST("2028-01-31T00:00:00Z", "2028-02-29T00:00:00Z", "2028-03-31T00:00:00Z"));
    fires("0 0 l-2,1 * *", utc, "2027-02-01T12:00:00Z",
          LIST("2027-02-26T00:00:00Z", "2027-03-01T00:00:00Z", "2027-03-29T00:00:00Z"));
    /* 31 January and 28 February 2027 are Sundays; 1 May is a Saturday. */
    fires("0 0 LW * *", utc, "2027-01-01T00:00:00Z",
          LIST("2027-01-29T00:00:00Z", "2027-02-26T00:00:00Z", "2027-03-31T00:00:00Z"));
    fires("0 0 1W,15W * *", utc, "2027-05-01T00:00:00Z",
          LIST("2027-05-03T00:00:00Z", "2027-05-14T00:00:00Z", "2027-06-01T00:00:00Z"));
    fires("0 0 31w * *", utc, "2027-01-30T00:00:00Z",
          LIST("2027-03-31T00:00:00Z", "2027-05-31T00:00:00Z"));
    fires("0 0 * * 5L", utc, "2027-01-01T00:00:00Z",
          LIST("2027-01-29T00:00:00Z", "2027-02-26T00:00:00Z"));
    fires("0 0 * * fri#2,7#5", utc, "2027-01-01T00:00:00Z",
          LIST("2027-01-08T00:00:00Z", "2027-01-31T00:00:00Z", "2027-02-12T00:00:00Z"));
    /* Either of two restricted fields, as ever. */
    fires("0 0 L * MON#1", utc, "2027-01-01T00:00:00Z",
          LIST("2027-01-04T00:00:00Z", "2027-01-31T00:00:00Z", "2027-02-01T00:00:00Z"));
}

TEST(lines_of_elsewhere)
{
    static const char *const rows[][2] = {
        { "0  0 * * *", "0  0 * * *" }, /* a document that stands as it is */
        { "0\t0\t*\t*\t*\r", "0 0 * * *" },
        { "0 12 ? * MON", "0 12 * * MON" },
        { "0 0 12 * * ?", "0 0 12 * * *" },
        { "0 0 12 ? * MON-FRI", "0 0 12 * * MON-FRI" },
        { "0 0 12 ? * 2", "0 0 12 ? * 2" },
        { "0 0 12 ? * 2 *", "0 0 12 * * MON" },
        { "0/5 14 * * *", "0-59/5 14 * * *" },
        { "5/15,1 1/2 2/3 feb/4 mon/2", "5-59/15,1 1-23/2 2-31/3 feb-12/4 mon-6/2" },
        { "0 0 * * SAT-SUN", "0 0 * * SAT,SUN" },
        { "0 0 * * FRI-MON", "0 0 * * FRI-6,0-MON" },
        { "0 0 * * 5-1/2", "0 0 * * 5,0" },
        { "0 22-5 * nov-feb *", "0 22-23,0-5 * nov-12,1-feb *" },
        { "10-5 * * * *", "10-5 * * * *" },
        { "0 0 ? * 1,", "0 0 * * 1," },
        { "CRON_TZ=Asia/Tokyo 0/5 * * * *", "CRON_TZ=Asia/Tokyo 0-59/5 * * * *" },
        { "cron(0 10 * * ? *)", "0 10 * * *" },
        { "cron(0/10 8 ? * 2-6 *)", "0-59/10 8 * * MON-FRI" },
        { "cron(0 8 ? * 6L,2#1 *)", "0 8 * * FRIL,MON#1" },
        { "cron(0 8 ? * 7-1 *)", "0 8 * * SAT,SUN" },
        { "cron(0 10 * * ? 2027)", "cron(0 10 * * ? 2027)" },
        { "rate(5 minutes)", "@every 5m" },
        { "rate(1 day)", "@every 1d" },
        { "at(2027-01-01T10:00:00)", "@at 2027-01-01T09:00:00.000000Z" },
        { "@at 2027-07-01 10:00", "@at 2027-07-01 10:00" },
        { "@at 2027-07-01T10:00", "@at 2027-07-01T08:00:00.000000Z" },
        { "@daily", "@daily" },
        { "", "" },
        { "CRON_TZ=", "CRON_TZ=" },
        { "\fTZ=UTC \f", "TZ=UTC" },
    };
    struct trigger_zone *z = zone(BERLIN);

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        AUTO_BUF struct buf out = BUF_INIT(512);
        trigger_normalize_cron(str_of(rows[i][0]), z, &out);
        assert_string_equal(buf_cstr(&out), rows[i][1]);
    }
    trigger_zone_free(z);
}

TEST(traps_are_named)
{
    static const char *const rows[][2] = {
        { "* */15 * * * *", "60 runs in each such minute; write 0 */15" },
        { "TZ=UTC * 0 3 * * *", "write 0 0" },
        { "*/90 * * * *", "'*/90' fires only once in each hour; write @every 90m" },
        { "0 0-59/90 * * * *", "@every 90m" },
        { "0 */36 * * *", "once in each day; write @every 36h" },
        { "*/60 * * * *", NULL },
        { "* * * * * *", NULL },
        { "*/10 30 * * * *", NULL },
        { "*/45 */5 */40 * *", NULL },
        { "0 9 1-7 * 1", "on each '1' of the week, too" },
        { "0 0 9 13 * fri", "day of month '13'" },
        { "0 9 */2 * mon", NULL },
        { "0 9 * * MON#1", NULL },
        { "@daily", NULL },
        { "@at 2026-11-26T12:00:00Z", NULL },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        AUTO_BUF struct buf out = BUF_INIT(512);
        trigger_warn_of_cron_mistake(str_of(rows[i][0]), &out);
        if (rows[i][1] == NULL ? out.len != 0 : strstr(buf_cstr(&out), rows[i][1]) == NULL) {
            fail_msg("%s: %s", rows[i][0], buf_cstr(&out));
        }
    }
}

TEST(times_of_elsewhere)
{
    static const char *const rows[][2] = {
        { "2027-01-01T10:00:00", "2027-01-01T09:00:00Z" },
        { "2027-07-01 10:00", "2027-07-01T08:00:00Z" },
        { "2027-01-01T10:00:00+0200", "2027-01-01T08:00:00Z" },
        { "2027-01-01T10:00-05", "2027-01-01T15:00:00Z" },
        { "2027-01-01T10:00:00.5Z", "2027-01-01T10:00:00Z" },
        { "2027-03-28T02:30:00", "2027-03-28T01:00:00Z" }, /* the clock skips it */
        { "2027-01-01", NULL },
        { "2027-01-01T", NULL },
        { "2027-01-01T10:00:00+", NULL },
        { "tomorrow", NULL },
        { "", NULL },
    };
    struct trigger_zone *z = zone(BERLIN);
    int64_t us;

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        assert_int_equal(trigger_parse_time_in_zone(str_of(rows[i][0]), z, &us),
                         rows[i][1] != NULL);
        if (rows[i][1] != NULL) {
            assert_int_equal(us / 1000000, at(rows[i][1]));
        }
    }
    assert_false(trigger_parse_time_in_zone(STR("2027-01-01T10:00:00"), NULL, &us));
    trigger_zone_free(z);
}

TEST(every_and_at)
{
    struct trigger_cron c = cron("@every 90s");
    int64_t t = 0;

    assert_true(trigger_cron_find_next_time(&c, trigger_get_utc_zone(), 1000, 1000, &t));
    assert_int_equal(t, 1090);
    assert_true(trigger_cron_find_next_time(&c, trigger_get_utc_zone(), 1000, 1089, &t));
    assert_int_equal(t, 1090);
    assert_true(trigger_cron_find_next_time(&c, trigger_get_utc_zone(), 1000, 5, &t));
    assert_int_equal(t, 1000);
    c = cron("@at 2026-11-26T12:00:00+01:00");
    assert_true(
        trigger_cron_find_next_time(&c, trigger_get_utc_zone(), 0, at("2026-11-26T10:59:59Z"), &t));
    assert_int_equal(t, at("2026-11-26T11:00:00Z"));
    assert_false(trigger_cron_find_next_time(&c, trigger_get_utc_zone(), 0, t, &t));
}

/* cron(8) of Debian, "Special considerations". Berlin 2026: 29 March and 25 October. */
TEST(daylight_saving)
{
    struct trigger_zone *z = zone(BERLIN);

    /* A skipped time comes once, at the change; two skipped ones are one. */
    fires("30 2 * * *", z, "2026-03-28T00:00:00Z",
          LIST("2026-03-28T01:30:00Z", "2026-03-29T01:00:00Z", "2026-03-30T00:30:00Z"));
    fires("0,30 2 * * *", z, "2026-03-28T12:00:00Z",
          LIST("2026-03-29T01:00:00Z", "2026-03-30T00:00:00Z", "2026-03-30T00:30:00Z"));
    fires("0 3 * * *", z, "2026-03-28T12:00:00Z",
          LIST("2026-03-29T01:00:00Z", "2026-03-30T01:00:00Z"));
    /* A time that is shown twice comes the first time only. */
    fires("30 2 * * *", z, "2026-10-24T12:00:00Z",
          LIST("2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"));
    fires("0,30 2 * * *", z, "2026-10-24T12:00:00Z",
          LIST("2026-10-25T00:00:00Z", "2026-10-25T00:30:00Z", "2026-10-26T01:00:00Z"));
    /* Also for who asks in the middle of the second showing. */
    fires("45 2 * * *", z, "2026-10-25T01:10:00Z", LIST("2026-10-26T01:45:00Z"));
    /* Intervals follow the clock as it is shown. */
    fires("*/30 * * * *", z, "2026-03-29T00:00:00Z",
          LIST("2026-03-29T00:30:00Z", "2026-03-29T01:00:00Z", "2026-03-29T01:30:00Z"));
    fires("15 * * * *", z, "2026-10-24T23:00:00Z",
          LIST("2026-10-24T23:15:00Z", "2026-10-25T00:15:00Z", "2026-10-25T01:15:00Z",
               "2026-10-25T02:15:00Z"));
    fires("*/30 2 * * *", z, "2026-10-24T12:00:00Z",
          LIST("2026-10-25T00:00:00Z", "2026-10-25T00:30:00Z", "2026-10-25T01:00:00Z",
               "2026-10-25T01:30:00Z", "2026-10-26T01:00:00Z"));
    fires("*/30 2 * * *", z, "2026-03-28T12:00:00Z",
          LIST("2026-03-30T00:00:00Z", "2026-03-30T00:30:00Z"));
    trigger_zone_free(z);
}

TEST(southern_and_odd_zones)
{
    /* Lord Howe: half an hour, in the south. */
    struct trigger_zone *z = zone("<+1030>-10:30<+11>-11,M10.1.0,M4.1.0");

    fires("15 2 * * *", z, "2026-10-02T20:00:00Z",
          LIST("2026-10-03T15:30:00Z", "2026-10-04T15:15:00Z"));
    fires("45 1 * * *", z, "2026-04-04T00:00:00Z",
          LIST("2026-04-04T14:45:00Z", "2026-04-05T15:15:00Z"));
    trigger_zone_free(z);
    z = zone("<-03>3");
    fires("0 0 * * *", z, "2026-01-01T00:00:00Z", LIST("2026-01-01T03:00:00Z"));
    trigger_zone_free(z);
}

/* Where the clock changes at midnight, a day has none or two of them; a schedule has one each. */
TEST(days_without_a_midnight)
{
    static const struct {
        const char *rule, *spring, *first, *second, *autumn, *third, *fourth;
    } rows[] = {
        { "CST5CDT,M3.2.0/0,M11.1.0/1", /* Havana */
          "2026-03-07T12:00:00Z", "2026-03-08T05:00:00Z", "2026-03-09T04:00:00Z",
          "2026-10-31T12:00:00Z", "2026-11-01T04:00:00Z", "2026-11-02T05:00:00Z" },
        { "<-04>4<-03>,M9.1.6/24,M4.1.6/24", /* Santiago */
          "2026-09-05T12:00:00Z", "2026-09-06T04:00:00Z", "2026-09-07T03:00:00Z",
          "2026-04-04T12:00:00Z", "2026-04-05T04:00:00Z", "2026-04-06T04:00:00Z" },
        { "EET-2EEST,M4.5.5/0,M10.5.4/24", /* Cairo */
          "2026-04-23T12:00:00Z", "2026-04-23T22:00:00Z", "2026-04-24T21:00:00Z",
          "2026-10-29T12:00:00Z", "2026-10-29T22:00:00Z", "2026-10-30T22:00:00Z" },
        { "IST-1GMT0,M10.5.0,M3.5.0/1", /* Dublin, whose winter is the exception: no change then */
          "2026-03-28T12:00:00Z", "2026-03-29T00:00:00Z", "2026-03-29T23:00:00Z",
          "2026-10-24T12:00:00Z", "2026-10-24T23:00:00Z", "2026-10-26T00:00:00Z" },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct trigger_zone *z = zone(rows[i].rule);
        fires("0 0 * * *", z, rows[i].spring, LIST(rows[i].first, rows[i].second));
        fires("0 0 * * *", z, rows[i].autumn, LIST(rows[i].third, rows[i].fourth));
        trigger_zone_free(z);
    }
}

/* Linux' clock does not count leap seconds: the times of such a zone are others. */
TEST(zones_with_leap_seconds_are_refused)
{
    uint8_t file[64] = "TZif";
    struct trigger_zone *z = NULL;
    struct err e = { 0 };

    file[31] = 1; /* leapcnt */
    file[39] = 1; /* typecnt */
    assert_int_equal(trigger_zone_parse(STR("x"), file, sizeof file, &z, &e), -EBADMSG);
    assert_non_null(strstr(err_text(&e), "leap seconds"));
}

TEST(hashed_fields)
{
    struct str unused;
    struct err e = { 0 };

    for (uint64_t h = 0; h < 500; h++) {
        struct trigger_cron c;
        uint64_t hash = h * UINT64_C(0x9e3779b97f4a7c15);
        assert_int_equal(trigger_cron_parse(STR("H H(1-5) H * *"), hash, &c, &unused, &e), 0);
        assert_int_equal(__builtin_popcountll(c.minutes), 1);
        assert_int_equal(__builtin_popcount(c.hours), 1);
        assert_true((c.hours & 0x3e) == c.hours);
        assert_true(c.days < BIT(29) && c.days > 1);
        assert_int_equal(trigger_cron_parse(STR("H/15 * * * *"), hash, &c, &unused, &e), 0);
        assert_int_equal(__builtin_popcountll(c.minutes), 4);
        /* A step beyond the range leaves one place in it, for every name. */
        assert_int_equal(trigger_cron_parse(STR("0 H/40 H(1-5)/9 * *"), hash, &c, &unused, &e), 0);
        assert_int_equal(__builtin_popcount(c.hours), 1);
        assert_int_equal(__builtin_popcount(c.days & 0x3e), 1);
    }
}

TEST(zones_that_are_none)
{
    static const char *const rows[][2] = {
        { "PST", "America/Los_Angeles" },
        { "cest", "Europe/Berlin" },
        { "UTC+2", "or Etc/GMT-2 for" },
        { "gmt-03:00", "or Etc/GMT+3 for" },
        { "+0200", "or Etc/GMT-2 for" },
        { "+05:30", "such as Europe/Berlin" },
        { "local", "such as" },
        { "Europe/Berlim", NULL },
        { "UTC+99", NULL },
        { "+", NULL },
        { "", NULL },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        AUTO_BUF struct buf out = BUF_INIT(256);
        bool is = trigger_add_time_zone_hint(str_of(rows[i][0]), &out);
        if (is != (rows[i][1] != NULL) || (is && strstr(buf_cstr(&out), rows[i][1]) == NULL)) {
            fail_msg("'%s': %s", rows[i][0], buf_cstr(&out));
        }
    }
}

TEST(bad_expressions)
{
    static const struct {
        const char *text;
        const char *says;
    } rows[] = {
        { "", "1 to 255" },
        { "* * * *", "4 fields" },
        { "* * * * * * *", "7 or more fields" },
        { "60 * * * *", "minute '60'" },
        { "* 24 * * *", "hour '24'" },
        { "* * 0 * *", "day of month '0'" },
        { "* * * 13 *", "jan to dec" },
        { "* * * * 8", "sun to sat" },
        { "5/15 * * * *", "needs a range" },
        { "*/0 * * * *", "a step must be 1 to 99" },
        { "10-5 * * * *", "runs backwards" },
        { "1, * * * *", "last comma" },
        { "x * * * *", "not a valid value" },
        { "1-x * * * *", "not a valid value" },
        { "H(1-5 * * * *", "write H" },
        { "30 2 31 2 *", "month 2 has 29 days" },
        { "0 0 31 4,6,9,11 *", "never fires" },
        { "@never", "expected @yearly" },
        { "@every 0s", "1s to 366d" },
        { "@every 1500ms", "whole seconds" },
        { "@at tomorrow", "2026-11-26" },
        { "CRON_TZ=../etc * * * * *", "time zone" },
        { "TZ=UTC", "missing after" },
        { "* * * * L", "not a valid value" },
        { "* * * * FRI#6", "not a valid value" },
        { "* * L-31 * *", "not a valid value" },
        { "* L * * *", "not a valid value" },
        { "0 0 * * * /usr/local/bin/backup.sh", "the program goes into `command`" },
        { "0 0 * * * root backup -v", "the program goes into `command`" },
        { "@daily backup", "the program goes into `command`" },
        { "0 0 12 * * FRII", "day of week 'FRII'" },
        { "0 0 12 ? * 2", "write names" },
        { "cron(0 10 * * ? 2027)", "start_at and end_at" },
        { "rate(soon)", "rate(5 minutes)" },
        { "daily", "has 1 field; expected minute" },
        { "Daily", "; write @daily" },
        { "every 5 minutes", "; write @every 5m" },
        { "*/5 * * * * UTC", "`time_zone`" },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct trigger_cron c;
        struct str z;
        struct err e = { 0 };
        int rc = trigger_cron_parse(str_of(rows[i].text), 0, &c, &z, &e);
        if (rc != -EINVAL || strstr(err_text(&e), rows[i].says) == NULL) {
            fail_msg("'%s': %d, %s", rows[i].text, rc, err_text(&e));
        }
    }
}

TEST(zone_in_front)
{
    struct trigger_cron c;
    struct str z;
    struct err e = { 0 };

    assert_int_equal(trigger_cron_parse(STR(" CRON_TZ=Europe/Berlin  0 5 * * *"), 0, &c, &z, &e),
                     0);
    assert_true(str_eqs(z, "Europe/Berlin"));
    assert_int_equal(c.hours, BIT(5));
}

TEST(calendar_round_trips)
{
    struct rng r;

    rng_init(&r, test_seed("calendar"));
    for (int i = 0; i < 20000; i++) {
        int64_t t =
            (int64_t)rng_below(&r, UINT64_C(8000) * 366 * 86400) - INT64_C(2000) * 365 * 86400;
        struct trigger_civil c = trigger_convert_seconds_to_date(t);
        assert_true(c.month >= 1 && c.month <= 12 && c.day >= 1 &&
                    c.day <= trigger_count_days_in_month(c.year, c.month));
        assert_int_equal(trigger_convert_date_to_seconds(&c), t);
    }
    assert_int_equal(trigger_get_weekday(at("2026-11-26T00:00:00Z")), 4);
    assert_int_equal(trigger_get_weekday(-1), 3);
}

/* By brute force: does the clock show a time that the fields name, at this instant? */
static bool shows(const struct trigger_cron *c, const struct trigger_zone *z, int64_t t)
{
    int64_t wall = t + trigger_zone_get_utc_offset(z, t).seconds;
    struct trigger_civil f = trigger_convert_seconds_to_date(wall);
    bool day = (c->days & BIT(f.day)) != 0;
    bool weekday = (c->weekdays & BIT(trigger_get_weekday(wall))) != 0;

    return f.second == 0 && (c->minutes >> f.minute & 1) != 0 && (c->hours & BIT(f.hour)) != 0 &&
           (c->months & BIT(f.month)) != 0 &&
           (c->day_star || c->weekday_star ? day && weekday : day || weekday);
}

static void random_field(struct rng *r, char *dst, size_t cap, unsigned max, unsigned min)
{
    unsigned a = min + (unsigned)rng_below(r, max - min + 1);
    unsigned b = a + (unsigned)rng_below(r, max - a + 1);

    switch (rng_below(r, 5)) {
    case 0:
        (void)snprintf(dst, cap, "*");
        break;
    case 1:
        (void)snprintf(dst, cap, "*/%u", 1 + (unsigned)rng_below(r, max));
        break;
    case 2:
        (void)snprintf(dst, cap, "%u", a);
        break;
    case 3:
        (void)snprintf(dst, cap, "%u-%u", a, b);
        break;
    default:
        (void)snprintf(dst, cap, "%u,%u", a, b);
        break;
    }
}

/* Intervals in a zone with changes, against every minute of a random stretch. */
TEST(intervals_agree_with_the_clock)
{
    struct trigger_zone *z = zone(BERLIN);
    struct rng r;
    int compared = 0;

    rng_init(&r, test_seed("intervals"));
    for (int round = 0; round < 300; round++) {
        char f[5][16];
        char text[96];
        struct trigger_cron c;
        struct str unused;
        struct err e = { 0 };
        random_field(&r, f[0], sizeof f[0], 59, 0);
        random_field(&r, f[1], sizeof f[1], 23, 0);
        random_field(&r, f[2], sizeof f[2], 28, 1);
        random_field(&r, f[3], sizeof f[3], 12, 1);
        random_field(&r, f[4], sizeof f[4], 6, 0);
        (void)snprintf(text, sizeof text, "%s %s %s %s %s", f[0], f[1], f[2], f[3], f[4]);
        if (trigger_cron_parse(str_of(text), 0, &c, &unused, &e) != 0 || !c.wild) {
            continue;
        }
        int64_t from = at(rng_below(&r, 2) ? "2026-03-28T00:00:00Z" : "2026-10-24T00:00:00Z");
        int64_t to = from + 3 * 86400;
        int64_t expected = from;
        for (int64_t t = from + 60; t <= to; t += 60) {
            if (!shows(&c, z, t)) {
                continue;
            }
            int64_t next = 0;
            assert_true(trigger_cron_find_next_time(&c, z, 0, expected, &next));
            if (next != t) {
                fail_msg("%s: %lld, expected %lld", text, (long long)next, (long long)t);
            }
            expected = next;
            compared++;
        }
    }
    assert_true(compared > 1000);
    trigger_zone_free(z);
}
