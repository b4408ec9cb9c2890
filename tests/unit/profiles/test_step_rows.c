/* The rows of workflow steps have limits of their own, and take nothing from jobs. */
#include <stdio.h>

#include "agent/routing/fold.h"
#include "tests/lib/cases.h"
#include "tests/lib/learners.h"

static void hear_run(struct route_learn *l, const char *name)
{
    const struct route_candidate at = learners_at("other", "x", 0);
    struct route_observation o = learners_took(1000000);

    o.ended_us = 1000000;
    route_learn_heard(l, str_of(name), 1, &at, &o);
}

static bool is_known(const struct route_learn *l, const char *name)
{
    struct route_newest newest;

    return route_learn_newest(l, str_of(name), &newest);
}

TEST(other_nodes_steps_evict_only_each_other)
{
    const struct route_learn_config cfg = { .node = "here", .class_id = "x", .rows_max = 2 };
    struct route_learn *l = NULL;
    char name[32];

    l = route_learn_new(&cfg);
    hear_run(l, "first");
    for (unsigned i = 0; i <= ROUTE_STEP_ROWS_MAX; i++) {
        (void)snprintf(name, sizeof name, "@s%u@a:1", i);
        hear_run(l, name);
    }
    hear_run(l, "second");
    assert_int_equal(route_learn_rows(l), 2 + ROUTE_STEP_ROWS_MAX);
    assert_true(is_known(l, "first") && is_known(l, "second") && is_known(l, name));
    assert_false(is_known(l, "@s0@a:1"));
    route_learn_free(l);
}

TEST(a_departed_nodes_steps_are_not_folded)
{
    struct route_learn *l = learners_new("here", "x", 0);
    const uint32_t present = route_fold_hash_node(STR("here"));
    const struct route_fold_args args = { &present, 1, 0 };
    AUTO_BUF struct buf folds = BUF_INIT(1 << 16);
    struct route_learn *departed = learners_new("departed", "x", 0);
    struct route_observation o = learners_took(1000000);

    o.ended_us = 1000000;
    learners_pass_on(l, learners_observe(departed, "@s@a:1", 1, &o));
    route_learn_make_folds(l, &args, &folds);
    assert_int_equal(folds.len, 0);
    learners_pass_on(l, learners_observe(departed, "job", 1, &o));
    route_learn_make_folds(l, &args, &folds);
    assert_int_not_equal(folds.len, 0);
    route_learn_free(departed);
    route_learn_free(l);
}
