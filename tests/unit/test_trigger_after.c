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

TEST(a_job_that_is_named_twice_has_one_row)
{
    const struct trigger_after x = after(TRIGGER_AFTER_ENDED, "a", "b", "a");

    assert_int_equal(trigger_after_find_row(&x, "b"), 1);
    assert_int_equal(trigger_after_find_row(&x, "c"), 3);
    assert_int_equal(trigger_after_list_rows(&x), 3);
}

TEST(what_counts_for_another_document)
{
    const struct trigger_after x = after(TRIGGER_AFTER_ENDED, "a", "b", NULL);
    struct trigger_after y = x;

    y.payload = y.common.paused = true;
    assert_int_equal(trigger_after_hash_dependencies(&x), trigger_after_hash_dependencies(&y));
    y.on = TRIGGER_AFTER_FAILED;
    assert_int_not_equal(trigger_after_hash_dependencies(&x), trigger_after_hash_dependencies(&y));
    y = after(TRIGGER_AFTER_ENDED, "a", "b", "c");
    assert_int_not_equal(trigger_after_hash_dependencies(&x), trigger_after_hash_dependencies(&y));
    y = after(TRIGGER_AFTER_ENDED, "a", "c", NULL);
    assert_int_not_equal(trigger_after_hash_dependencies(&x), trigger_after_hash_dependencies(&y));
}
