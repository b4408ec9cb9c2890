#include "agent/triggers/schedules/pairing.h"
#include "tests/lib/cases.h"

static const int64_t hour_us = INT64_C(3600000000);
static const int64_t monday_us = INT64_C(1772409600000000); /* 2026-03-02T00:00:00Z */

/* Pairs the time of one of two schedules, given in hours since that Monday. */
static struct trigger_pairing pair(const char *first, const char *second, size_t own, int hour)
{
    const char *const texts[] = { first, second };
    struct trigger_schedule schedules[2] = { 0 };
    struct trigger_timetable jobs[2];
    struct str zone;

    for (size_t k = 0; k < 2; k++) {
        assert_int_equal(trigger_cron_parse(str_of(texts[k]), 0, &schedules[k].cron, &zone, NULL),
                         0);
        jobs[k] = (struct trigger_timetable){ &schedules[k], 1, { trigger_get_utc_zone() } };
    }
    return trigger_pair_times(jobs, 2, own, monday_us + hour * hour_us);
}

/* The two hours are one period, whichever job has ended and whichever is named first. */
static void assert_paired(const char *a, int a_hour, const char *b, int b_hour)
{
    const int64_t last_us = monday_us + (a_hour > b_hour ? a_hour : b_hour) * hour_us;

    assert_int_equal(pair(a, b, 0, a_hour).last_us, last_us);
    assert_int_equal(pair(a, b, 1, b_hour).last_us, last_us);
    assert_int_equal(pair(b, a, 0, b_hour).last_us, last_us);
    assert_int_equal(pair(b, a, 1, a_hour).last_us, last_us);
    assert_int_equal(pair(a, b, 0, a_hour).times[1].at_us, monday_us + b_hour * hour_us);
}

TEST(equally_frequent_schedules_pair_their_closest_times)
{
    assert_paired("0 1 * * *", 1, "0 2 * * *", 2);
    assert_paired("0 1 * * *", 1, "0 1 * * *", 1);
    assert_paired("0 23 * * *", -1, "0 1 * * *", 1);
    assert_paired("0 1 * * 1-5", 97, "0 2 * * 1-5", 98);
    assert_paired("0 0 * * mon", 0, "0 0 * * wed", 48);
    assert_paired("0 0 L * *", -48, "0 0 1 * *", -24);
    assert_paired("@every 24h", 0, "0 2 * * *", 2);
}

TEST(of_two_equally_close_times_that_of_the_same_day_is_taken)
{
    assert_paired("0 0 * * *", 0, "0 12 * * *", 12);
    assert_paired("0 7 * * *", 7, "0 19 * * *", 19);
}

TEST(a_more_frequent_job_is_not_paired)
{
    assert_int_equal(pair("0 * * * *", "0 2 * * *", 0, 1).paired, 2);
    assert_int_equal(pair("0 1 * * 1-5", "0 2 * * *", 1, 2).paired, 1);
    assert_int_equal(pair("0 * * * *", "0 2 * * *", 1, 2).last_us, monday_us + 2 * hour_us);
}

TEST(a_time_without_a_partner_has_no_period)
{
    assert_paired("0 1,2 * * *", 2, "0 3,12 * * *", 3);
    assert_int_equal(pair("0 1,2 * * *", "0 3,12 * * *", 0, 1).last_us, 0);
    assert_int_equal(pair("0 1,2 * * *", "0 3,12 * * *", 1, 12).last_us, 0);
}
