/* Folds of departed nodes' rows, and which of a node's own rows are news. */
#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/routing/failures.h"
#include "agent/routing/fold.h"
#include "agent/routing/size.h"
#include "common/cur.h"
#include "common/insist.h"
#include "common/rng.h"
#include "tests/lib/cases.h"

#define JOB STR("job")
#define MIB (UINT64_C(1) << 20)

static int64_t now_us = 1000000;

static struct route_learn *make_learner(const char *node, const char *class_id)
{
    const struct route_learn_config cfg = { .node = node, .class_id = class_id };
    struct route_learn *l = route_learn_new(&cfg);

    return l;
}

static struct route_observation make_run(double seconds, uint64_t memory_bytes)
{
    return (struct route_observation){ .elapsed_us = (uint64_t)(seconds * 1e6),
                                       .cpu_us = (uint64_t)(seconds * 1e6),
                                       .memory_need_bytes = memory_bytes,
                                       .ended_us = now_us += 1000000 };
}

static const struct route_row *observe(struct route_learn *l, struct route_observation o)
{
    const struct route_row *row;

    assert_int_equal(route_learn_observe(l, JOB, 1, &o, &row), 0);
    return row;
}

/* Returns whether the receiver's folds have the whole row. */
static bool send_row(const struct route_row *row, struct route_learn *to)
{
    AUTO_BUF struct buf value = BUF_INIT(ROUTE_VALUE_MAX);
    char text[ROUTE_KEY_MAX];
    const struct str key = { text, route_row_key(row, text) };

    route_row_encode(row, &value);
    assert_int_equal(route_learn_put(to, key, buf_str(&value), NULL), 0);
    return route_learn_is_row_folded(to, key, buf_str(&value));
}

static void send_fold(const struct route_fold *f, struct route_learn *to)
{
    AUTO_BUF struct buf value = BUF_INIT(ROUTE_FOLD_VALUE_MAX);
    char text[ROUTE_KEY_MAX];

    route_fold_encode(f, &value);
    const struct str key = { text, route_row_key(&f->sum, text) };
    assert_int_equal(route_learn_put_fold(to, key, buf_str(&value), NULL), 0);
}

/* Folds the rows of all nodes but "here", and returns the number of folds. *ret is the last. */
static size_t fold_rows(struct route_learn *l, int64_t complete_us, struct route_fold *ret)
{
    const uint32_t present = route_fold_hash_node(STR("here"));
    AUTO_BUF struct buf out = BUF_INIT(1 << 16);
    size_t folds = 0;
    struct cur c;

    route_learn_make_folds(l, &(struct route_fold_args){ &present, 1, complete_us }, &out);
    for (cur_init(&c, out.data, out.len); cur_left(&c) != 0; folds++) {
        const struct str key = cur_bytes(&c, cur_u8(&c));
        assert_int_equal(route_fold_decode(key, cur_bytes(&c, cur_le16(&c)), ret, NULL), 0);
        send_fold(ret, l);
    }
    return folds;
}

/* Returns the row of a machine that has run the job so often, with this outcome. */
static struct route_row run_machine(unsigned number, const char *class_id, unsigned runs,
                                    enum route_outcome outcome)
{
    struct route_row row = { .runs = 0 };
    struct rng rng;
    char name[16];

    (void)snprintf(name, sizeof name, "m%u", number);
    struct route_learn *l = make_learner(name, class_id);
    rng_init(&rng, number);
    for (unsigned i = 0; i < runs; i++) {
        struct route_observation o = make_run((class_id[0] == 's' ? 3 : 1) * (1 + rng_unit(&rng)),
                                              (100 + rng_below(&rng, 200)) * MIB);
        o.outcome = outcome;
        row = *observe(l, o);
    }
    route_learn_free(l);
    return row;
}

static void add_machines(struct route_learn *l, unsigned from, unsigned to, const char *class_id)
{
    for (unsigned i = from; i < to; i++) {
        const struct route_row row = run_machine(i, class_id, 3, ROUTE_OUTCOME_OK);
        (void)send_row(&row, l);
    }
}

static uint64_t count_runs(const struct route_learn *l)
{
    struct route_newest newest = { .runs = 0 };

    (void)route_learn_newest(l, JOB, &newest);
    return newest.runs;
}

struct conclusions {
    struct route_candidate at[2];
    struct route_totals totals;
    struct route_size size;
};

static void conclude(struct route_learn *l, struct conclusions *ret)
{
    const struct route_size_ask ask = { .first_bytes = 256 * MIB, .node_max_bytes = 8192 * MIB };

    ret->at[0] = (struct route_candidate){ .node = STR("x"), .class_id = STR("fast") };
    ret->at[1] = (struct route_candidate){ .node = STR("y"), .class_id = STR("slow") };
    route_learn_predict(l, &(struct route_query){ .job = JOB, .variant = 1 }, ret->at, 2);
    route_failures_mark(
        l, &(struct route_failures_query){ .job = JOB, .variant = 1, .now_us = now_us }, ret->at,
        2);
    assert_true(route_learn_totals(l, JOB, 1, &ret->totals));
    route_size_decide(&ret->totals, &ask, &ret->size);
}

static void assert_near(double a, double b, double share)
{
    if (!(fabs(a - b) <= share * fabs(b))) {
        fail_msg("%g is not near %g", a, b);
    }
}

TEST(a_fold_of_120_machines_gives_what_their_rows_gave)
{
    struct route_learn *l = make_learner("here", "fast");
    struct conclusions before;
    struct conclusions after;
    struct route_fold f;

    add_machines(l, 0, 120, "fast");
    add_machines(l, 120, 240, "slow");
    conclude(l, &before);
    assert_int_equal(fold_rows(l, 0, &f), 2);
    assert_int_equal(fold_rows(l, 0, &f), 0);
    assert_int_equal(route_learn_rows(l), 2);
    conclude(l, &after);
    assert_int_equal(after.totals.runs, 720);
    assert_near(after.totals.weight, before.totals.weight, 1e-4);
    assert_near(after.totals.cpu_s, before.totals.cpu_s, 1e-4);
    for (size_t i = 0; i < 2; i++) {
        assert_near((double)after.at[i].run_us, (double)before.at[i].run_us, 1e-4);
        assert_near(after.at[i].learned.spread, before.at[i].learned.spread, 1e-3);
    }
    assert_near((double)after.size.p50_bytes, (double)before.size.p50_bytes, 0.06);
    assert_int_equal(after.size.limit_bytes, before.size.limit_bytes);
    route_learn_free(l);
}

TEST(a_class_keeps_its_failures)
{
    static const enum route_outcome outcomes[] = { ROUTE_OUTCOME_FAILED, ROUTE_OUTCOME_ILLEGAL };

    for (size_t k = 0; k < ARRAY_LEN(outcomes); k++) {
        struct route_learn *l = make_learner("here", "fast");
        struct conclusions before;
        struct conclusions after;
        struct route_fold f;
        add_machines(l, 0, 10, "fast");
        for (unsigned i = 10; i < 14; i++) {
            const struct route_row row = run_machine(i, "slow", 3, outcomes[k]);
            (void)send_row(&row, l);
        }
        conclude(l, &before);
        (void)fold_rows(l, 0, &f);
        conclude(l, &after);
        assert_int_not_equal(before.at[1].fails, ROUTE_FAILS_NONE);
        assert_int_equal(after.at[1].fails, before.at[1].fails);
        assert_int_equal(after.at[1].illegal_there, k == 1);
        assert_int_equal(after.at[0].fails, ROUTE_FAILS_NONE);
        route_learn_free(l);
    }
}

TEST(departed_machines_that_kept_failing_excuse_no_other_node)
{
    struct route_learn *l = make_learner("here", "fast");
    struct route_candidate here = { .node = STR("here"), .class_id = STR("fast") };
    struct route_observation o;
    struct route_fold f;

    add_machines(l, 0, 3, "slow");
    const struct route_row broken = run_machine(3, "slow", 20, ROUTE_OUTCOME_FAILED);
    (void)send_row(&broken, l);
    add_machines(l, 4, 5, "slow");
    (void)fold_rows(l, 0, &f);
    for (unsigned i = 0; i < 3; i++) {
        o = make_run(1, 0);
        o.outcome = ROUTE_OUTCOME_FAILED;
        (void)observe(l, o);
    }
    route_failures_mark(
        l, &(struct route_failures_query){ .job = JOB, .variant = 1, .now_us = now_us }, &here, 1);
    assert_int_equal(here.fails, ROUTE_FAILS_ALL);
    route_learn_free(l);
}

TEST(folds_that_overlap_are_merged_in_any_order)
{
    struct route_learn *l[2] = { make_learner("here", "c"), make_learner("here", "c") };
    struct route_fold f[2];

    add_machines(l[0], 0, 30, "fast");
    add_machines(l[1], 20, 40, "fast");
    (void)fold_rows(l[0], 0, &f[0]);
    (void)fold_rows(l[1], 0, &f[1]);
    for (size_t i = 0; i < 2; i++) {
        struct route_fold merged = f[i];
        assert_true(route_fold_merge(&merged, &f[1 - i]));
        assert_int_equal(merged.sum.runs, 120);
        assert_int_equal(merged.len, 40);
        assert_false(route_fold_merge(&merged, &f[0]) || route_fold_merge(&merged, &f[1]));
        route_learn_free(l[i]);
    }
}

TEST(a_machine_that_comes_back_adds_only_its_new_runs)
{
    struct route_learn *l = make_learner("here", "fast");
    struct route_learn *unaware = make_learner("m0", "fast");
    struct route_learn *wiped = make_learner("m1", "fast");
    const struct route_row old = run_machine(0, "fast", 3, ROUTE_OUTCOME_OK);
    struct route_fold f;

    (void)send_row(&old, l);
    add_machines(l, 1, 2, "fast");
    (void)fold_rows(l, 0, &f);
    assert_true(send_row(&old, l));
    assert_int_equal(count_runs(l), 6);

    (void)send_row(&old, unaware);
    assert_false(send_row(observe(unaware, make_run(1, 0)), l));
    assert_int_equal(count_runs(l), 7);
    send_fold(&f, unaware);
    assert_int_equal(count_runs(unaware), 7);
    assert_false(send_row(observe(unaware, make_run(1, 0)), l));
    assert_int_equal(count_runs(l), 8);

    send_fold(&f, wiped);
    assert_false(send_row(observe(wiped, make_run(1, 0)), l));
    assert_int_equal(count_runs(l), 9);
    assert_int_equal(fold_rows(l, 0, &f), 1);
    assert_int_equal(count_runs(l), 9);
    assert_int_equal(route_learn_rows(l), 1);
    route_learn_free(l);
    route_learn_free(unaware);
    route_learn_free(wiped);
}

TEST(a_late_report_of_a_folded_run_is_not_counted_again)
{
    struct route_learn *l = make_learner("here", "fast");
    const struct route_candidate at = { .node = STR("m0"), .class_id = STR("fast") };
    const struct route_observation early = make_run(1, 0);
    struct route_fold f;

    add_machines(l, 0, 1, "fast");
    (void)fold_rows(l, 0, &f);
    route_learn_heard(l, JOB, 1, &at, &early);
    assert_int_equal(count_runs(l), 3);
    route_learn_free(l);
}

TEST(the_list_stays_short_and_old_rows_still_count_once)
{
    struct route_learn *l = make_learner("here", "fast");
    const struct route_row own = *observe(l, make_run(1, 0));
    const struct route_row first = run_machine(1000, "fast", 3, ROUTE_OUTCOME_OK);
    struct route_fold early;
    struct route_fold f;

    (void)send_row(&first, l);
    (void)fold_rows(l, 0, &early);
    add_machines(l, 0, 200, "fast");
    while (fold_rows(l, 0, &f) != 0) {
    }
    assert_int_equal(route_learn_rows(l), 2 + 201 - ROUTE_FOLD_NODES); /* the others wait */
    for (unsigned from = 200; from < 1000; from += 50) {
        add_machines(l, from, from + 50, "fast");
        while (fold_rows(l, now_us, &f) != 0) {
            assert_in_range(f.len, 0, ROUTE_FOLD_NODES);
        }
        assert_int_equal(count_runs(l), 4 + 3 * (from + 50));
    }
    assert_int_equal(route_learn_rows(l), 1);
    assert_true(send_row(&first, l) && send_row(&own, l));
    assert_false(route_fold_merge(&f, &early));
    (void)observe(l, make_run(1, 0));
    assert_int_equal(count_runs(l), 3005);
    route_learn_free(l);
}

TEST(rows_have_version_5_only_for_what_was_learned_of_disks)
{
    struct route_row row = run_machine(0, "fast", 1, ROUTE_OUTCOME_OK);

    for (int i = 0; i < 2; i++) {
        AUTO_BUF struct buf value = BUF_INIT(ROUTE_VALUE_MAX);
        struct route_row back = { .variant = 0 };
        row.disk_time = (float)i;
        row.disk_need_bytes = i == 0 ? 1 << 30 : 0;
        route_row_encode(&row, &value);
        assert_int_equal(value.data[0], 5);
        assert_int_equal(route_row_decode(buf_str(&value), &back, NULL), 0);
        assert_int_equal(back.disk_time, i);
        assert_int_equal(back.disk_need_bytes, row.disk_need_bytes);
    }
}

TEST(rows_keep_version_3_unless_a_fold_has_a_part_of_them)
{
    struct route_row row = run_machine(0, "fast", 1, ROUTE_OUTCOME_OK);

    for (row.skipped = 0; row.skipped < 2; row.skipped++) {
        AUTO_BUF struct buf value = BUF_INIT(ROUTE_VALUE_MAX);
        struct route_row back = row;
        route_row_encode(&row, &value);
        assert_int_equal(value.data[0], 3 + row.skipped);
        assert_int_equal(route_row_decode(buf_str(&value), &back, NULL), 0);
        assert_int_equal(back.skipped, row.skipped);
    }
}

TEST(a_damaged_fold_is_refused_or_harmless)
{
    struct route_learn *l = make_learner("here", "fast");
    AUTO_BUF struct buf value = BUF_INIT(ROUTE_FOLD_VALUE_MAX);
    char text[ROUTE_KEY_MAX];
    struct route_fold f;
    struct route_fold back;

    add_machines(l, 0, 2, "fast");
    (void)fold_rows(l, 0, &f);
    route_fold_encode(&f, &value);
    const struct str key = { text, route_row_key(&f.sum, text) };
    for (size_t i = 0; i < value.len; i++) {
        assert_int_equal(route_fold_decode(key, (struct str){ value.data, i }, &back, NULL),
                         -EINVAL);
        value.data[i] = (char)~value.data[i];
        if (route_fold_decode(key, buf_str(&value), &back, NULL) == 0) {
            (void)route_fold_merge(&back, &f);
        }
        value.data[i] = (char)~value.data[i];
    }
    route_learn_free(l);
}

/* ---- news ---- */

static bool is_news(struct route_learn *l, struct route_observation o)
{
    (void)observe(l, o);
    return route_learn_take_unpublished(l, true) != NULL;
}

TEST(first_runs_and_changes_are_news_and_ordinary_runs_wait)
{
    struct route_learn *l = make_learner("here", "fast");
    struct route_observation o = make_run(1, 100 * MIB);
    unsigned news = 0;

    for (unsigned i = 0; i < 64; i++) {
        assert_true(is_news(l, o));
    }
    for (unsigned i = 0; i < 20; i++) {
        (void)is_news(l, o);
    }
    for (unsigned i = 0; i < 160; i++) {
        news += is_news(l, o);
    }
    assert_int_equal(news, 10);
    assert_non_null(route_learn_take_unpublished(l, false));
    assert_null(route_learn_take_unpublished(l, false));
    assert_true(is_news(l, make_run(3, 100 * MIB)));
    assert_true(is_news(l, make_run(1, 200 * MIB)));
    assert_false(is_news(l, o));
    o.outcome = ROUTE_OUTCOME_FAILED;
    assert_true(is_news(l, o));
    o.outcome = ROUTE_OUTCOME_OK;
    assert_true(is_news(l, o)); /* the failures have ended */
    assert_false(is_news(l, o));
    o.revision++;
    assert_true(is_news(l, o));
    route_learn_free(l);
}
