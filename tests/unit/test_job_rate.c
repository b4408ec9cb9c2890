/* "10/m": rates as documents say them. */
#include <errno.h>
#include <string.h>

#include "agent/jobs/jobs.h"
#include "tests/lib/cases.h"

static const struct {
    const char *text;
    uint32_t starts;
    uint64_t period_ms;
    const char *normal;
} good[] = {
    { "10/m", 10, 60000, "10/m" },        { "5/s", 5, 1000, "5/s" },
    { "1/h", 1, 3600000, "1/h" },         { "100000/d", 100000, 86400000, "100000/d" },
    { "100/30s", 100, 30000, "100/30s" }, { "3/60s", 3, 60000, "3/m" },
    { "3/90s", 3, 90000, "3/90s" },       { "7/1500ms", 7, 1500, "7/1500ms" },
    { "2/24h", 2, 86400000, "2/d" },      { "6/min", 6, 60000, "6/m" },
    { "6/12h", 6, 43200000, "6/12h" },
};

TEST(rates_are_read_and_written)
{
    for (size_t i = 0; i < ARRAY_LEN(good); i++) {
        struct job_rate r = { 0 };
        struct job_rate again = { 0 };
        char text[JOB_RATE_CAP];
        struct err e = { 0 };
        if (job_rate_parse(str_of(good[i].text), &r, &e) != 0) {
            fail_msg("%s: %s", good[i].text, err_text(&e));
        }
        assert_int_equal(r.starts, good[i].starts);
        assert_int_equal(r.period_ms, good[i].period_ms);
        assert_string_equal(job_rate_text(&r, text), good[i].normal);
        assert_int_equal(job_rate_parse(str_of(text), &again, NULL), 0);
        assert_int_equal(again.starts, r.starts);
        assert_int_equal(again.period_ms, r.period_ms);
    }
}

static const struct {
    const char *text, *words;
} bad[] = {
    { "", "is not a rate" },
    { "10", "is not a rate" },
    { "/m", "is not a rate" },
    { "10/", "is not a rate" },
    { "10/60", "is not a rate" },
    { "-1/m", "is not a rate" },
    { "1.5/s", "is not a rate" },
    { "10/m/s", "is not a rate" },
    { "10/fortnight", "is not a rate" },
    { "10/99999999999999999999999999999999999s", "is not a rate" },
    { "0/m", "must allow at least 1 start; 'agent pause JOB' stops all starts" },
    { "100001/d", "at most 100000 starts" },
    { "99999999999999999999/d", "at most 100000 starts" },
    { "1/500ms", "1 s to 1 day" },
    { "1/2d", "1 s to 1 day" },
};

TEST(what_is_no_rate_is_told)
{
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        struct job_rate r = { 7, 7 };
        struct err e = { 0 };
        assert_int_equal(job_rate_parse(str_of(bad[i].text), &r, &e), -EINVAL);
        if (strstr(err_text(&e), bad[i].words) == NULL) {
            fail_msg("%s: %s", bad[i].text, err_text(&e));
        }
        assert_int_equal(r.starts, 7);
    }
}
