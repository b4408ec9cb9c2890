/* The rule behind the saved processor time, with figures that can be checked by hand. */
#include <math.h>

#include "agent/routing/savings.h"
#include "tests/lib/cases.h"

#define FAST "00000000000000aa"
#define SLOW "00000000000000bb"

/* A node of the class has had so many runs, each of that processor time; `to` hears of them. */
static void ran(struct route_learn *to, const char *class_id, const char *job, uint32_t revision,
                unsigned runs, uint64_t seconds)
{
    const struct route_learn_config cfg = { .node = class_id, .class_id = class_id };
    const struct route_observation o = { .elapsed_us = 10000000, .cpu_us = seconds * 1000000 };
    AUTO_BUF struct buf value = BUF_INIT(ROUTE_VALUE_MAX);
    const struct route_row *row = NULL;
    struct route_learn *there;
    char key[ROUTE_KEY_MAX];

    there = route_learn_new(&cfg);
    for (unsigned i = 0; i < runs; i++) {
        assert_int_equal(route_learn_observe(there, str_of(job), revision, &o, &row), 0);
    }
    route_row_encode(row, &value);
    size_t len = route_row_key(row, key);
    assert_int_equal(route_learn_put(to, (struct str){ key, len }, buf_str(&value), NULL), 0);
    route_learn_free(there);
}

static struct route_learn *learner(void)
{
    const struct route_learn_config cfg = { .node = "here", .class_id = FAST };
    struct route_learn *l = route_learn_new(&cfg);

    return l;
}

static struct route_savings with_slots(struct route_learn *l, uint64_t fast, uint64_t slow)
{
    struct route_fleet fleet = { .len = 0 };
    struct route_savings s;

    route_fleet_add(&fleet, STR(FAST), fast / 2);
    route_fleet_add(&fleet, STR(SLOW), slow);
    route_fleet_add(&fleet, STR(FAST), fast / 2);
    route_savings_of(l, &fleet, &s);
    return s;
}

TEST(the_runs_stand_against_the_same_runs_spread_by_slots)
{
    struct route_learn *l = learner();

    ran(l, FAST, "a", 1, 20, 1);
    ran(l, SLOW, "a", 1, 20, 3);
    struct route_savings s = with_slots(l, 2, 6);
    assert_true(s.jobs == 1 && s.runs == 40 && s.share.high - s.share.low < 0.1);
    assert_true(fabs(s.cpu_s - (20 * 1 + 20 * 3)) < 0.01);
    /* 10 runs of 1 s and 30 of 3 s. */
    assert_true(s.share.low < 0.2 && s.share.high > 0.2);
    assert_true(s.spread_cpu_s > 99 && s.spread_cpu_s < 100);
    assert_true(route_savings_share(&s) > 0.15 && route_savings_share(&s) < 0.2);
    s = with_slots(l, 4, 4); /* as they were spread */
    assert_true(route_savings_share(&s) <= 0);
    s = with_slots(l, 4, 0); /* one kind is left */
    assert_true(s.jobs == 0 && route_savings_share(&s) <= 0);
    route_learn_free(l);
}

TEST(classes_are_compared_within_each_value_of_a_profile_key)
{
    struct route_learn *l = learner();

    ran(l, FAST, "a#big", 1, 40, 20);
    ran(l, SLOW, "a#big", 1, 5, 60);
    ran(l, SLOW, "a#wee", 1, 290, 1);
    ran(l, FAST, "a", 1, 40, 20);
    ran(l, SLOW, "a", 1, 295, 2); /* the mean of both values */
    const struct route_savings s = with_slots(l, 4, 4);
    assert_true(s.jobs == 1 && s.runs == 335);
    assert_true(fabs(s.cpu_s - (800 + 300 + 290)) < 0.1);
    /* Spread, the big runs take 45 x 40 s, and the others between 190 and 290 s. */
    assert_in_range(s.spread_cpu_s, 1900, 2100);
    /* Most runs now have no value with a profile, so the values no longer describe the job. */
    ran(l, FAST, "a", 2, 1000, 20);
    assert_int_equal(with_slots(l, 4, 4).runs, 1335);
    route_learn_free(l);
}

TEST(few_runs_on_a_class_widen_the_interval)
{
    struct route_learn *l = learner();

    ran(l, FAST, "a", 1, 30, 1);
    ran(l, SLOW, "a", 1, 2, 3);
    struct route_savings s = with_slots(l, 4, 4);
    assert_true(s.share.high - s.share.low > 0.05 && route_savings_share(&s) > 0.25);
    route_learn_free(l);
}

TEST(a_class_whose_speed_has_changed_gets_a_wider_interval)
{
    struct route_learn *l = learner();

    ran(l, FAST, "a", 1, 60, 1);
    ran(l, SLOW, "a", 1, 20, 3);
    const struct route_savings before = with_slots(l, 4, 4);
    assert_true(route_savings_share(&before) > 0.2);
    route_learn_health_put(l, STR(FAST), 0.1); /* noise */
    assert_true(fabs(with_slots(l, 4, 4).share.low - before.share.low) < 1e-9);
    route_learn_health_put(l, STR(FAST), 1.5);
    const struct route_savings after = with_slots(l, 4, 4);
    assert_true(after.share.low < 0 && route_savings_share(&after) <= 0);
    route_learn_free(l);
}

TEST(several_runs_prove_a_very_large_ratio)
{
    struct route_learn *l = learner();

    ran(l, FAST, "a", 1, 24, 1);
    ran(l, SLOW, "a", 1, 4, 200);
    const struct route_savings s = with_slots(l, 4, 4);
    assert_true(fabs(route_savings_share(&s) - (1 - (24 + 4 * 200.0) / (14 + 14 * 200))) < 0.03);
    route_learn_free(l);
}

TEST(parts_and_one_offs_do_not_count_towards_the_first_20_runs)
{
    static const char *const names[] = { "young#large", "team/image:1" };
    struct route_learn *l = learner();

    for (size_t i = 0; i < 2; i++) {
        ran(l, FAST, names[i], 1, 30, 1);
        ran(l, SLOW, names[i], 1, 2, 3);
    }
    ran(l, FAST, "young", 1, 17, 1);
    ran(l, SLOW, "young", 1, 2, 3);
    assert_int_equal(with_slots(l, 4, 4).jobs, 0);
    ran(l, FAST, "young", 2, 1, 1); /* an edit does not begin the count again */
    assert_int_equal(with_slots(l, 4, 4).runs, 20);
    route_learn_free(l);
}

/* It may require what the others lack. */
TEST(a_job_saves_nothing_against_a_class_on_which_it_never_ran)
{
    struct route_learn *l = learner();

    ran(l, FAST, "a", 1, 30, 1);
    struct route_savings s = with_slots(l, 4, 4);
    assert_true(s.jobs == 1 && fabs(s.spread_cpu_s - 30) < 0.01);
    route_learn_free(l);
}

TEST(an_edit_is_not_taken_for_a_difference_between_classes)
{
    struct route_learn *l = learner();

    ran(l, SLOW, "a", 1, 10, 9);
    ran(l, FAST, "a", 2, 90, 1);
    struct route_savings s = with_slots(l, 4, 4);
    assert_true(route_savings_share(&s) <= 0);
    route_learn_free(l);
}

TEST(a_job_that_is_edited_before_each_run_counts)
{
    struct route_learn *l = learner();

    for (uint32_t i = 1; i <= 24; i++) {
        ran(l, i % 6 == 0 ? SLOW : FAST, "a", i, 1, i % 6 == 0 ? 4 : 1);
    }
    struct route_savings s = with_slots(l, 4, 4);
    assert_true(fabs(route_savings_share(&s) - (1 - 36.0 / 60)) < 0.05);
    route_learn_free(l);
}
