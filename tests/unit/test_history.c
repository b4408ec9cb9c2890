/* Days of nodes as rows, and their sums (agent/runs/reports/history.h). */
#include <errno.h>

#include "agent/runs/reports/history.h"
#include "tests/lib/cases.h"

enum { DAY = 20819, FIRST = DAY * HISTORY_QUARTERS }; /* 2027-01-01 */

static struct history_day busy_day(void)
{
    struct history_day d = { .class_id = "c1", .brand = "Xeon" };

    for (size_t i = 0; i < HISTORY_QUARTERS; i++) {
        d.quarters[i] = (struct history_quarter){ { 900 + i, i % 3, 0, 0, 0, 7000000, 8, i } };
    }
    return d;
}

TEST(a_day_comes_back_and_half_a_row_is_none)
{
    AUTO_BUF struct buf row = BUF_INIT(HISTORY_ROW_MAX);
    const struct history_day d = busy_day();
    struct history_day again;
    char key[HISTORY_KEY_CAP];
    int64_t day = 0;

    history_day_write(&d, &row);
    assert_in_range(row.len, 1, 1300);
    assert_int_equal(history_day_read(buf_str(&row), &again), 0);
    assert_memory_equal(again.quarters, d.quarters, sizeof d.quarters);
    for (size_t n = 0; n < row.len; n++) {
        assert_int_equal(history_day_read((struct str){ row.data, n }, &again), -EBADMSG);
    }
    assert_int_equal(history_parse_day_from_key(history_format_day_key("a", DAY, key), &day), 0);
    assert_string_equal(key, "a/2027-01-01");
    assert_int_equal(day, DAY);
}

TEST(a_thin_day_keeps_its_sums)
{
    AUTO_BUF struct buf row = BUF_INIT(HISTORY_ROW_MAX);
    struct history_quarter sums[2] = { { { 0 } } };
    struct history_day d = busy_day();
    struct history_day thin;

    d.thin = true;
    history_day_write(&d, &row);
    assert_in_range(row.len, 1, 100);
    assert_int_equal(history_day_read(buf_str(&row), &thin), 0);
    for (size_t i = 0; i < HISTORY_QUARTERS; i++) {
        history_merge_periods(&sums[0], &d.quarters[i]);
        history_merge_periods(&sums[1], &thin.quarters[i]);
    }
    assert_memory_equal(&sums[0], &sums[1], sizeof sums[0]);
}

/* Slots of two nodes add up; those of two days of one node do not. */
TEST(a_bucket_over_midnight)
{
    AUTO_BUF struct buf text = BUF_INIT(4096);
    const struct history_day d = busy_day();
    struct history_sum *s = NULL;
    struct json_w w;

    assert_int_equal(history_create_summary(FIRST, FIRST + HISTORY_BUCKETS_MAX, 1, &s), -E2BIG);
    assert_int_equal(history_create_summary(FIRST, FIRST, 5, &s), 0);
    assert_true(history_is_day_in_summary_range(s, DAY - 1) &&
                !history_is_day_in_summary_range(s, DAY + 1));
    history_add_day_to_summary(s, DAY - 1, &d);
    history_add_day_to_summary(s, DAY, &d);
    history_add_day_to_summary(s, DAY, &d);
    json_w_init(&w, &text, false);
    history_write_summary_json(s, &w);
    assert_non_null(strstr(text.data, "\"2026-12-31T23:00:00.000000Z\",\"succeeded\":5774,"));
    assert_non_null(strstr(text.data, "\"busy_seconds\":{\"c1\":42000"));
    assert_non_null(strstr(text.data, "\"slots\":{\"c1\":16},\"queued_max\":95}]"));
    history_free_summary(s);
}

TEST(the_peak_is_of_the_busiest_hour_or_of_a_shorter_history)
{
    const int64_t minute_us = 60000000;
    const int64_t began_us = minute_us * 15 * (FIRST + 8);
    struct history_day d = { .class_id = "c1" };
    struct history_sum *s = NULL;

    d.quarters[8].v[HISTORY_SLOTS] = 100;
    d.quarters[8].v[HISTORY_BUSY_MS] = 3600000;
    assert_int_equal(history_create_summary(FIRST, FIRST + HISTORY_QUARTERS, 1, &s), 0);
    history_add_day_to_summary(s, DAY, &d);
    assert_int_equal(
        (int)history_get_peak_hour_load(s, began_us + minute_us, began_us + 3 * minute_us), 30);
    /* A later restart does not shorten the history. */
    const int64_t restart_us = began_us + 29 * minute_us;
    assert_int_equal((int)history_get_peak_hour_load(s, restart_us, restart_us + minute_us), 2);
    d.quarters[11] = d.quarters[12] = d.quarters[8];
    history_add_day_to_summary(s, DAY, &d);
    assert_int_equal((int)history_get_peak_hour_load(s, restart_us, began_us + 600 * minute_us), 3);
    history_free_summary(s);
}
