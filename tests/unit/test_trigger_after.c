#include <string.h>

#include "agent/triggers/after/after.h"
#include "common/str.h"
#include "tests/lib/cases.h"

static struct trigger_after after(enum trigger_after_on on, const char *a, const char *b,
                                  const char *c)
{
    const char *const names[] = { a, b, c };
    struct trigger_after x = { .on = on };

    for (size_t i = 0; i < 3 && names[i] != NULL; i++) {
        (void)str_copy(x.jobs[x.jobs_len], sizeof x.jobs[0], str_of(names[i]));
        x.jobs_len++;
    }
    return x;
}

static struct ulid run(uint8_t n)
{
    return (struct ulid){ { n } };
}

TEST(ends_that_it_wants)
{
    const struct trigger_after good = after(TRIGGER_AFTER_SUCCEEDED, "a", "b", NULL);
    const struct trigger_after bad = after(TRIGGER_AFTER_FAILED, "a", NULL, NULL);
    const struct trigger_after any = after(TRIGGER_AFTER_ENDED, "a", NULL, NULL);

    assert_true(trigger_after_matches_outcome(&good, "a", TRIGGER_AFTER_SUCCEEDED) &&
                trigger_after_matches_outcome(&good, "b", TRIGGER_AFTER_SUCCEEDED));
    assert_false(trigger_after_matches_outcome(&good, "a", TRIGGER_AFTER_FAILED) ||
                 trigger_after_matches_outcome(&good, "c", TRIGGER_AFTER_SUCCEEDED));
    assert_true(trigger_after_matches_outcome(&bad, "a", TRIGGER_AFTER_FAILED));
    assert_false(trigger_after_matches_outcome(&bad, "a", TRIGGER_AFTER_SUCCEEDED));
    assert_true(trigger_after_matches_outcome(&any, "a", TRIGGER_AFTER_SUCCEEDED) &&
                trigger_after_matches_outcome(&any, "a", TRIGGER_AFTER_FAILED));
    assert_false(trigger_after_matches_outcome(&any, "", TRIGGER_AFTER_SUCCEEDED));
    assert_false(trigger_after_matches_outcome(&any, "a", TRIGGER_AFTER_MISSED));
    assert_false(trigger_after_matches_outcome(&bad, "a", TRIGGER_AFTER_MISSED));
}

TEST(a_fan_in_counts_each_job_once)
{
    const struct trigger_after x = after(TRIGGER_AFTER_ENDED, "a", "b", "c");
    struct trigger_after_count n = { 0 };

    for (uint8_t round = 0; round < 30; round += 10) {
        assert_int_equal(trigger_after_record_run_end(&x, "a", run(round), &n),
                         TRIGGER_AFTER_COUNTED);
        assert_int_equal(trigger_after_record_run_end(&x, "a", run(round), &n),
                         TRIGGER_AFTER_COUNTED);
        assert_int_equal(trigger_after_record_run_end(&x, "a", run(round + 1), &n),
                         TRIGGER_AFTER_AGAIN);
        assert_int_equal(trigger_after_record_run_end(&x, "c", run(round + 2), &n),
                         TRIGGER_AFTER_COUNTED);
        assert_int_equal(trigger_after_record_run_end(&x, "b", run(round + 3), &n),
                         TRIGGER_AFTER_ALL);
    }
    /* Named twice: one end is both. */
    const struct trigger_after twice = after(TRIGGER_AFTER_ENDED, "a", "a", NULL);
    assert_int_equal(trigger_after_record_run_end(&twice, "a", run(1), &n), TRIGGER_AFTER_ALL);
}

TEST(what_counts_for_another_document)
{
    const struct trigger_after x = after(TRIGGER_AFTER_ENDED, "a", "b", NULL);
    struct trigger_after y = x;

    y.payload = y.common.paused = true;
    assert_true(trigger_after_has_same_dependencies(&x, &y));
    y.on = TRIGGER_AFTER_FAILED;
    assert_false(trigger_after_has_same_dependencies(&x, &y));
    y = after(TRIGGER_AFTER_ENDED, "a", "b", "c");
    assert_false(trigger_after_has_same_dependencies(&x, &y));
    y = after(TRIGGER_AFTER_ENDED, "a", "c", NULL);
    assert_false(trigger_after_has_same_dependencies(&x, &y));
}
