/* Profiles: sums that add up in any order, their bytes, the model made of them. */
#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <string.h>

#include "agent/routing/learn_json.h"
#include "common/insist.h"
#include "tests/lib/cases.h"
#include "tests/lib/learners.h"
#include "tests/lib/seed.h"

enum { MIB = 1024 * 1024 };

static struct route_row row_of(const char *job, uint32_t revision, const char *class_id,
                               const char *origin)
{
    struct route_row r = { .variant = revision,
                           .features = { .bits = ROUTE_HAS_AES, .llc_mib = 32, .ghz = 2.5F } };

    assert_int_equal(str_copy(r.job, sizeof r.job, str_of(job)), 0);
    assert_int_equal(str_copy(r.class_id, sizeof r.class_id, str_of(class_id)), 0);
    assert_int_equal(str_copy(r.origin, sizeof r.origin, str_of(origin)), 0);
    return r;
}

static const struct route_expected nothing = { .sd = 0 };

TEST(buckets_ascend_and_hold_their_bytes)
{
    for (uint16_t i = 1; i < ROUTE_MEMORY_BUCKETS; i++) {
        uint64_t top = route_memory_bucket_top(i);
        assert_true(top > route_memory_bucket_top((uint16_t)(i - 1)));
        assert_int_equal(route_memory_bucket(top), i);
        assert_int_equal(route_memory_bucket(top + 1),
                         i + 1 < ROUTE_MEMORY_BUCKETS ? i + 1 : ROUTE_MEMORY_BUCKETS - 1);
    }
    assert_true(route_memory_bucket_top(ROUTE_MEMORY_BUCKETS - 1) > 900ULL * 1024 * MIB);
    assert_int_equal(route_memory_bucket(0), 0);
    assert_int_equal(route_memory_bucket(UINT64_MAX), ROUTE_MEMORY_BUCKETS - 1);
    assert_int_equal(route_cores_bucket(route_cores_bucket_top(17)), 17);
}

TEST(histogram_stays_sorted_and_keeps_its_weight)
{
    struct route_hist h = { .n = 0 };
    struct rng r;
    double weight = 0;

    rng_init(&r, test_seed("hist"));
    for (int i = 0; i < 2000; i++) {
        route_hist_add(&h, (uint16_t)rng_below(&r, ROUTE_MEMORY_BUCKETS), 1);
        weight += 1;
        double sum = 0;
        for (uint32_t k = 0; k < h.n; k++) {
            assert_true(k == 0 || h.b[k].bucket > h.b[k - 1].bucket);
            sum += (double)h.b[k].weight;
        }
        assert_true(fabs(sum - weight) < 1e-3);
    }
    route_hist_scale(&h, 1e-12);
    assert_int_equal(h.n, 0);
}

TEST(quantile_counts_from_above)
{
    struct route_hist h = { .n = 0 };
    struct route_dense d = { .total = 0 };

    assert_int_equal(route_dense_quantile(&d, 0.99), 0);
    route_hist_add(&h, 10, 98);
    route_hist_add(&h, 50, 2);
    route_dense_add(&d, &h, 1);
    assert_int_equal(route_dense_quantile(&d, 0.99), 50);
    assert_int_equal(route_dense_quantile(&d, 0.95), 10);
    assert_int_equal(route_dense_quantile(&d, 0.5), 10);
}

TEST(row_survives_its_bytes)
{
    struct route_row r = row_of("enc/rypt:1", 7, "0123456789abcdef", "node-3");
    struct route_row back = { .variant = 0 };
    AUTO_BUF struct buf b = BUF_INIT(ROUTE_VALUE_MAX);
    char key[ROUTE_KEY_MAX];
    struct rng rng;

    rng_init(&rng, test_seed("row"));
    for (uint64_t i = 1; i <= 300; i++) {
        struct route_observation o = learners_took(1 + rng_below(&rng, 1000000));
        o.memory_need_bytes = rng_below(&rng, 4096ULL * MIB);
        o.outcome = (enum route_outcome)rng_below(&rng, ROUTE_OUTCOME_CUT + 1);
        o.size_bytes = rng_u64(&rng) >> rng_below(&rng, 64);
        o.ended_us = (int64_t)i;
        o.memory_limit_bytes = 64 * MIB;
        o.has_cache = true;
        o.cache_mean_bytes = rng_below(&rng, 64ULL * MIB);
        o.bandwidth_bytes = rng_u64(&rng) >> 8;
        route_row_add(
            &r, &o, i * 3,
            &(struct route_expected){ .memory_bytes = 1 + rng_below(&rng, 4096ULL * MIB) });
    }
    size_t n = route_row_key(&r, key);
    assert_string_equal(key, "7/0123456789abcdef/node-3/enc/rypt:1");
    assert_int_equal(route_row_key_parse((struct str){ key, n }, &back), 0);
    route_row_encode(&r, &b);
    assert_int_equal(buf_error(&b), 0);
    assert_int_equal(route_row_decode(buf_str(&b), &back, NULL), 0);
    assert_memory_equal(&back.time.y, &r.time.y, sizeof r.time.y);
    AUTO_BUF struct buf again = BUF_INIT(ROUTE_VALUE_MAX);
    route_row_encode(&back, &again);
    assert_int_equal(again.len, b.len);
    assert_memory_equal(again.data, b.data, b.len);
    assert_int_equal(back.runs, 300);
    assert_true(back.time.xx > 0 && back.memory_line.xy > 0 && back.fails > 0 && back.sized);
    /* Cut anywhere, or with one byte more, it is refused and nothing is touched. */
    for (size_t i = 0; i < b.len; i++) {
        struct route_row untouched = back;
        assert_int_equal(route_row_decode((struct str){ b.data, i }, &untouched, NULL), -EINVAL);
        assert_memory_equal(&untouched, &back, sizeof back);
    }
    assert_int_equal(buf_addc(&b, 0), 0);
    assert_int_equal(route_row_decode(buf_str(&b), &back, NULL), -EINVAL);
}

/* Ten runs of 2 s that needed 40 MiB, as release 0.3.0 (version 2) and those before wrote them. */
static void old_row(uint8_t version, struct buf *out)
{
    enum { SHARED_HEAD = 94 };
    struct route_row r = row_of("j", 1, "c", "n");
    const struct route_observation o = learners_took(2000000);
    AUTO_BUF struct buf now = BUF_INIT(ROUTE_VALUE_MAX);

    for (uint64_t i = 1; i <= 10; i++) {
        route_row_add(&r, &o, i, &nothing);
    }
    route_row_encode(&r, &now);
    assert_true(r.memory.n == 1 && r.cores.n == 1);
    (void)buf_add_u8(out, version);
    (void)buf_add(out, now.data + 1, SHARED_HEAD - 1);
    (void)buf_add_le32(out, 0x3e19999a); /* the margin, 0.15 */
    for (int i = 0; i < (version == 1 ? 1 : 6); i++) {
        (void)buf_add_le64(out, 0); /* the margin's tick, and the sums of the cache */
    }
    (void)buf_add(out, now.data + now.len - 14, 14); /* two histograms of one bucket */
}

TEST(rows_of_older_versions_are_read)
{
    for (uint8_t version = 1; version <= 2; version++) {
        struct route_learn *l = learners_new("me", "c", 0);
        struct route_candidate c = learners_at("n", "c", ROUTE_HAS_AES);
        AUTO_BUF struct buf b = BUF_INIT(ROUTE_VALUE_MAX);
        struct route_summary s;
        old_row(version, &b);
        assert_int_equal(route_learn_put(l, STR("7/c/n/j"), buf_str(&b), NULL), 0);
        assert_true(route_learn_summary(l, STR("j"), &(struct route_size_ask){ 0 }, &s));
        assert_true(s.newest.revision == 7 && s.newest.runs == 10);
        assert_in_range(s.size.p99_bytes, 40 * MIB, 43 * MIB);
        /* They know no sizes, so they hold for any; and the first run after them leans on them. */
        c.features = row_of("j", 1, "c", "n").features;
        learners_predict(l, "j", 1U << 31, 1 << 30, &c, 1);
        assert_in_range(c.run_us, 1950000, 2050000);
        b.data[0] = 4;
        assert_int_equal(route_learn_put(l, STR("7/c/n/j"), buf_str(&b), NULL), -EINVAL);
        route_learn_free(l);
    }
}

/* Numbers that no honest node writes. offset: of a double in the value (profile_codec.c). */
TEST(absurd_numbers_are_refused)
{
    static const double bad[] = { NAN, INFINITY, -INFINITY, -1, 1e6, 1e300 };
    struct route_row r = row_of("j", 1, "c", "n");
    enum { N_AT = 34, SUM_AT = 42, SQUARE_AT = 50 };
    AUTO_BUF struct buf b = BUF_INIT(ROUTE_VALUE_MAX);

    for (uint64_t i = 1; i <= 10; i++) {
        struct route_observation o = learners_took(2000000);
        route_row_add(&r, &o, i, &nothing);
    }
    route_row_encode(&r, &b);
    assert_int_equal(route_row_decode(buf_str(&b), &r, NULL), 0);
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        for (size_t at = N_AT; at <= SQUARE_AT; at += 8) {
            char saved[8];
            memcpy(saved, b.data + at, 8);
            memcpy(b.data + at, &bad[i], 8);
            /* A negative sum is one of times under a second; but not with these squares. */
            bool fine = at == SUM_AT && fabs(bad[i]) <= 1;
            assert_int_equal(route_row_decode(buf_str(&b), &r, NULL), fine ? 0 : -EINVAL);
            memcpy(b.data + at, saved, 8);
        }
    }
    /* S^2 <= n Q */
    double sum = 9.9;
    memcpy(b.data + SUM_AT, &sum, 8);
    assert_int_equal(route_row_decode(buf_str(&b), &r, NULL), -EINVAL);
}

TEST(odd_keys_are_refused)
{
    static const char *const bad[] = {
        "",         "1",      "1/c",    "1/c/n",    "1/c/n/",           "x/c/n/j",
        "01/c/n/j", "1//n/j", "1/c//j", "-1/c/n/j", "4294967296/c/n/j", "1/0123456789abcdef0/n/j"
    };
    struct route_row r;

    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(route_row_key_parse(str_of(bad[i]), &r), -EINVAL);
    }
}

/* Old knowledge fades by the job's own runs; no report weighs more than one run. */
TEST(decay_follows_the_runs)
{
    struct route_row r = row_of("j", 1, "c", "n");
    struct route_observation o = learners_took(1000000);

    for (uint64_t i = 1; i <= 5000; i++) {
        route_row_add(&r, &o, i, &nothing);
    }
    assert_true(r.time.n > 490 && r.time.n < 510);
    double before = r.time.n;
    route_row_age(&r, r.tick + 346);
    assert_true(fabs(r.time.n - before / 2) < 1e-9 * before);
    route_row_age(&r, r.tick + (1ULL << 40));
    assert_true(fabs(r.time.n - before / 64) < 1e-9 * before);
    route_row_age(&r, 1);
    assert_true(fabs(r.time.n - before / 64) < 1e-9 * before);
}

TEST(only_whole_successes_teach_time)
{
    struct route_row r = row_of("j", 1, "c", "n");
    struct route_observation o = learners_took(1000000);

    o.outcome = ROUTE_OUTCOME_FAILED;
    route_row_add(&r, &o, 1, &nothing);
    o.outcome = ROUTE_OUTCOME_OOM;
    route_row_add(&r, &o, 2, &nothing);
    o.outcome = ROUTE_OUTCOME_CUT;
    route_row_add(&r, &o, 3, &nothing);
    o.outcome = ROUTE_OUTCOME_OK;
    o.untimed = true;
    route_row_add(&r, &o, 4, &nothing);
    assert_true(r.time.n == 0 && r.time.y == 0);
    assert_int_equal(r.runs, 4);
    assert_int_equal(r.oom, 1);
    o.untimed = false;
    o.elapsed_us = UINT64_MAX;
    o.cpu_us = UINT64_MAX;
    o.memory_need_bytes = UINT64_MAX;
    route_row_add(&r, &o, 5, &(struct route_expected){ .sd = 0.125, .settled = true });
    /* Clipped to what was expected: bounded whatever is reported. */
    assert_true(r.time.n == 1 && r.time.y <= 0.5 + 1e-9);
    AUTO_BUF struct buf b = BUF_INIT(ROUTE_VALUE_MAX);
    route_row_encode(&r, &b);
    assert_int_equal(route_row_decode(buf_str(&b), &r, NULL), 0);
}

/* ---- the learner ---- */

static void profile_text(struct route_learn *l, const char *job, struct buf *out)
{
    struct route_size_ask ask = { .fixed_bytes = 0 };
    struct json_w w;

    buf_reset(out);
    json_w_init(&w, out, false);
    assert_true(route_learn_to_json(l, str_of(job), &ask, NULL, &w));
    assert_int_equal(buf_error(out), 0);
}

/* The same rows, in any order and again and again, are the same profile to the last bit. */
TEST(merge_in_any_order_gives_the_same_profile)
{
    enum { ROWS = 40 };
    struct route_row rows[ROWS];
    struct rng r;
    AUTO_BUF struct buf first = BUF_INIT(1 << 20);
    AUTO_BUF struct buf other = BUF_INIT(1 << 20);

    rng_init(&r, test_seed("merge"));
    for (size_t i = 0; i < ROWS; i++) {
        char class_id[20];
        char origin[20];
        (void)snprintf(class_id, sizeof class_id, "class%zu", i % 4);
        (void)snprintf(origin, sizeof origin, "node%zu", i);
        rows[i] = row_of("j", 3, class_id, origin);
        for (uint64_t k = 1 + rng_below(&r, 50); k > 0; k--) {
            struct route_observation o = learners_took(1 + rng_below(&r, 10000000));
            o.memory_need_bytes = rng_below(&r, 512 * MIB);
            route_row_add(&rows[i], &o, rows[i].tick + 1 + rng_below(&r, 30), &nothing);
        }
    }
    for (int round = 0; round < 20; round++) {
        struct route_learn *l = learners_new("me", "class0", 0);
        for (size_t i = ROWS; i-- > 1;) {
            size_t k = rng_below(&r, i + 1);
            struct route_row t = rows[i];
            rows[i] = rows[k];
            rows[k] = t;
        }
        for (size_t i = 0; i < ROWS; i++) {
            learners_pass_on(l, &rows[i]);
            /* Some rounds bring so many again that the prior is made from a part of them. */
            for (uint64_t k = rng_below(&r, 1 + (uint64_t)round); k > 0; k--) {
                learners_pass_on(l, &rows[rng_below(&r, i + 1)]);
            }
            if (rng_below(&r, 8) == 0) {
                (void)route_learn_model(l, STR("j"), 3);
            }
        }
        profile_text(l, "j", round == 0 ? &first : &other);
        if (round > 0) {
            assert_int_equal(first.len, other.len);
            assert_memory_equal(first.data, other.data, first.len);
            const struct route_posterior *p = route_learn_model(l, STR("j"), 3);
            assert_non_null(p);
        }
        route_learn_free(l);
    }
}

/* Two classes, one five times faster for this job: after some runs the expectation says so, and a
 * node without any knowledge of its own says it too, from the others' rows. */
TEST(what_one_node_measured_another_predicts)
{
    struct route_learn *fast = learners_new("a", "aes", ROUTE_HAS_AES);
    struct route_learn *slow = learners_new("b", "plain", 0);
    struct route_learn *third = learners_new("c", "plain", 0);
    struct route_candidate c[] = { learners_at("a", "aes", ROUTE_HAS_AES),
                                   learners_at("b", "plain", 0) };
    const struct route_row *row;
    struct rng r;

    rng_init(&r, 3);
    for (int i = 0; i < 30; i++) {
        struct route_observation o = learners_took(90000 + rng_below(&r, 20000));
        assert_int_equal(route_learn_observe(fast, STR("enc"), 1, &o, &row), 0);
        learners_pass_on(third, row);
        o = learners_took(450000 + rng_below(&r, 100000));
        assert_int_equal(route_learn_observe(slow, STR("enc"), 1, &o, &row), 0);
        learners_pass_on(third, row);
    }
    learners_predict(third, "enc", 1, 0, c, 2);
    assert_true(c[0].run_us > 90000 && c[0].run_us < 110000);
    assert_true(c[1].run_us > 450000 && c[1].run_us < 550000);
    assert_true(c[0].learned.class_runs > 25 && c[0].learned.spread < 0.1);
    /* A new revision starts from there, less sure. */
    learners_predict(third, "enc", 2, 0, c, 2);
    assert_true(c[0].run_us > 80000 && c[0].run_us < 120000);
    assert_true(c[1].run_us > 400000 && c[1].run_us < 600000);
    double inherited = c[0].learned.spread;
    learners_predict(third, "enc", 1, 0, c, 2);
    assert_true(c[0].learned.spread < inherited);
    /* The node dies, its rows stay; the table drops them, the knowledge goes. */
    assert_int_equal(route_learn_rows(third), 2);
    route_learn_remove(third, STR("1/aes/a/enc"));
    route_learn_remove(third, STR("1/plain/b/enc"));
    assert_int_equal(route_learn_rows(third), 0);
    struct route_newest newest;
    assert_false(route_learn_newest(third, STR("enc"), &newest));
    route_learn_free(fast);
    route_learn_free(slow);
    route_learn_free(third);
}

/* One origin that reports nonsense moves the profile of a class by a bounded amount. */
TEST(one_liar_does_little)
{
    struct route_learn *l = learners_new("me", "x", 0);
    struct route_candidate c = learners_at("n", "aes", ROUTE_HAS_AES);

    for (size_t k = 0; k < 5; k++) {
        char origin[8];
        (void)snprintf(origin, sizeof origin, "n%zu", k);
        struct route_row r = row_of("j", 1, "aes", origin);
        r.features = c.features;
        for (uint64_t i = 1; i <= 60; i++) {
            struct route_observation o = learners_took(k == 4 ? 1000000000000ULL : 100000);
            route_row_add(&r, &o, i, &nothing);
        }
        learners_pass_on(l, &r);
    }
    learners_predict(l, "j", 1, 0, &c, 1);
    assert_true(c.run_us > 90000 && c.run_us < 150000);
    route_learn_free(l);
}

TEST(own_row_comes_back_after_a_restart)
{
    struct route_learn *l = learners_new("a", "aes", ROUTE_HAS_AES);
    const struct route_row *row;
    struct route_observation o = learners_took(100000);
    AUTO_BUF struct buf b = BUF_INIT(ROUTE_VALUE_MAX);
    struct route_totals t;

    for (int i = 0; i < 10; i++) {
        assert_int_equal(route_learn_observe(l, STR("j"), 1, &o, &row), 0);
    }
    route_row_encode(row, &b);
    route_learn_free(l);
    l = learners_new("a", "aes", ROUTE_HAS_AES);
    assert_int_equal(route_learn_put(l, STR("1/aes/a/j"), buf_str(&b), NULL), 0);
    learners_observe(l, "j", 1, &o);
    /* The table's older echo changes nothing any more. */
    assert_int_equal(route_learn_put(l, STR("1/aes/a/j"), buf_str(&b), NULL), 0);
    assert_true(route_learn_totals(l, STR("j"), 1, &t));
    assert_int_equal(t.runs, 11);
    route_learn_free(l);
}

/* Rows can go, and with them runs that the job's clock was made of. */
TEST(a_row_fades_though_the_clock_went_back)
{
    struct route_learn *l = learners_new("a", "x", 0);
    struct route_learn *other = learners_new("b", "x", 0);
    struct route_row gone = row_of("j", 1, "x", "gone");
    struct route_observation o = learners_took(100000);
    char key[ROUTE_KEY_MAX];
    const struct route_row *row = NULL;

    gone.runs = gone.tick = 100000;
    learners_pass_on(l, &gone);
    o.outcome = ROUTE_OUTCOME_FAILED;
    learners_observe(l, "j", 1, &o);
    route_learn_remove(l, (struct str){ key, route_row_key(&gone, key) });
    o.outcome = ROUTE_OUTCOME_OK;
    for (int i = 0; i < 3000; i++) {
        assert_int_equal(route_learn_observe(l, STR("j"), 1, &o, &row), 0);
    }
    assert_true(row->time.n > 450 && row->time.n < 501);
    learners_pass_on(other, row); /* others take it */
    route_learn_free(l);
    route_learn_free(other);
}

/* Short runs stay on the slow class, which therefore looks fast in the whole job's profile. */
TEST(other_values_of_a_profile_key_do_not_decide_the_best_class)
{
    struct route_learn *slow = learners_new("a", "x", 0);
    struct route_learn *fast = learners_new("b", "y", 0);
    struct route_candidate c[] = { learners_at("a", "x", 0), learners_at("b", "y", 0) };
    const struct route_observation wee = learners_took(3000);
    const struct route_observation big_on_slow = learners_took(900000);
    const struct route_observation big_on_fast = learners_took(200000);

    for (int i = 0; i < 10; i++) {
        learners_observe(slow, "j#big", 1, &big_on_slow);
        learners_observe(slow, "j", 1, &big_on_slow);
        for (int k = 0; k < 6; k++) {
            learners_observe(slow, "j", 1, &wee);
        }
        learners_pass_on(slow, learners_observe(fast, "j#big", 1, &big_on_fast));
        learners_pass_on(slow, learners_observe(fast, "j", 1, &big_on_fast));
    }
    learners_predict(slow, "j#big", 1, 0, c, 2);
    assert_in_range(c[0].run_us, 750000, 1000000);
    assert_in_range(c[1].run_us, 180000, 240000);
    route_learn_free(slow);
    route_learn_free(fast);
}

/* A part begins with what is known of the whole, goes its own way, and there are only so many. */
TEST(parts_of_a_profile_are_bounded)
{
    struct route_learn *l = learners_new("a", "x", 0);
    struct route_observation slow = learners_took(1000000);
    struct route_observation quick = learners_took(10000);
    struct route_candidate c = learners_at("a", "x", 0);
    struct route_totals t;
    char name[ROUTE_JOB_CAP];

    assert_false(route_learn_totals(l, STR("j#big"), 1, &t));
    for (int i = 0; i < 40; i++) {
        learners_observe(l, "j", 1, &quick);
    }
    learners_predict(l, "j#big", 1, 0, &c, 1);
    assert_true(c.run_us > 5000 && c.run_us < 20000);
    assert_true(route_learn_totals(l, STR("j#big"), 1, &t));
    assert_true(t.runs == 0 && t.memory.total > 0 && t.memory.total <= 20.001);
    for (int i = 0; i < 40; i++) {
        learners_observe(l, "j#big", 1, &slow);
    }
    learners_predict(l, "j#big", 1, 0, &c, 1);
    assert_true(c.run_us > 500000);
    learners_predict(l, "j", 1, 0, &c, 1);
    assert_true(c.run_us < 20000);
    /* The whole changes: a part that leans on it does, too. */
    learners_observe(l, "j#new", 1, &quick);
    learners_predict(l, "j#new", 1, 0, &c, 1);
    uint64_t before = c.run_us;
    for (int i = 0; i < 40; i++) {
        learners_observe(l, "j", 1, &slow);
    }
    learners_predict(l, "j#new", 1, 0, &c, 1);
    assert_true(c.run_us > before);
    for (int i = 0; i < ROUTE_KEYS_MAX - 2; i++) {
        (void)snprintf(name, sizeof name, "j#%d", i);
        assert_true(route_learn_fits(l, str_of(name), 1));
        learners_observe(l, name, 1, &quick);
    }
    assert_false(route_learn_fits(l, STR("j#one-more"), 1));
    assert_true(route_learn_fits(l, STR("j#0"), 1) && route_learn_fits(l, STR("j"), 1));
    assert_true(route_learn_fits(l, STR("j#one-more"), 2) && route_learn_fits(l, STR("k#1"), 1));
    AUTO_BUF struct buf text = BUF_INIT(65536);
    const struct route_size_ask ask = { .first_bytes = 512 << 20, .node_max_bytes = 1U << 31 };
    struct json_w w;
    json_w_init(&w, &text, false);
    assert_true(route_learn_to_json(l, STR("j"), &ask, NULL, &w));
    assert_non_null(strstr(buf_cstr(&text), "\"keys\":[{\"key\":\"0\""));
    assert_non_null(strstr(buf_cstr(&text), "\"key\":\"big\",\"revision\":1,\"runs\":40"));
    route_learn_free(l);
}

/* Of a job whose memory nobody could measure: not what other jobs need, which no run gets. */
TEST(a_limit_is_shown_as_the_next_run_has_it)
{
    const struct route_size_ask ask = { .first_bytes = 512 * MIB };
    struct route_learn *l = learners_new("a", "x", 0);
    struct route_observation o = learners_took(1000);
    AUTO_BUF struct buf text = BUF_INIT(65536);
    struct json_w w;

    for (int i = 0; i < 10; i++) {
        char name[16];
        (void)snprintf(name, sizeof name, "j%d", i);
        learners_observe(l, name, 1, &o);
    }
    o.memory_need_bytes = 0;
    learners_observe(l, "tiny", 1, &o);
    json_w_init(&w, &text, false);
    assert_true(route_learn_to_json(l, STR("tiny"), &ask, NULL, &w));
    assert_non_null(strstr(buf_cstr(&text), "\"basis\":\"first\",\"memory_bytes\":536870912,"));
    route_learn_free(l);
}

TEST(health_is_learned_and_taken_off)
{
    struct route_learn *l = learners_new("slow", "x", 0);
    struct route_row other = row_of("j", 1, "x", "good");
    struct route_candidate c[] = { learners_at("slow", "x", 0), learners_at("good", "x", 0) };

    other.features = c[0].features;
    for (uint64_t i = 1; i <= 400; i++) {
        struct route_observation o = learners_took(100000);
        route_row_add(&other, &o, i, &nothing);
    }
    learners_pass_on(l, &other);
    for (int i = 0; i < 200; i++) {
        struct route_observation o = learners_took(i < 100 ? 100000 : 200000);
        learners_observe(l, "j", 1, &o);
    }
    double h = route_learn_health(l, STR("slow"));
    assert_true(h > 0.35 && h < 0.75);
    learners_predict(l, "j", 1, 0, c, 2);
    assert_true(c[0].run_us > c[1].run_us + c[1].run_us / 4);
    route_learn_health_put(l, STR("good"), NAN);
    route_learn_health_put(l, STR("good"), 1e9);
    assert_true(route_learn_health(l, STR("good")) == 0);
    route_learn_health_put(l, STR("good"), 0.01); /* within the dead zone */
    assert_true(route_learn_health(l, STR("good")) == 0);
    route_learn_health_put(l, STR("good"), 0.5);
    assert_true(route_learn_health(l, STR("good")) == 0.5);
    /* What was measured here stands against what the table has of it. */
    route_learn_health_put(l, STR("slow"), 0);
    assert_true(route_learn_health(l, STR("slow")) == h);
    route_learn_free(l);
    /* The next life begins with it: nothing slow is learned of the class meanwhile. */
    l = learners_new("slow", "x", 0);
    route_learn_health_put(l, STR("slow"), h);
    assert_true(route_learn_health_self(l) == h);
    route_learn_free(l);
}

static double read_profile_seconds(struct route_learn *l)
{
    AUTO_BUF struct buf text = BUF_INIT(8192);
    AUTO_JSON struct json_doc *doc = NULL;
    struct json_w w;
    double seconds = 0;

    json_w_begin(&w, &text);
    route_learn_classes_to_json(l, STR("j"), 1, NULL, &w);
    json_w_end(&w);
    assert_int_equal(json_parse(text.data, text.len, NULL, &doc, NULL), 0);
    assert_true(json_real(json_get(json_first(json_root(doc), "classes"), "seconds"), &seconds));
    return seconds;
}

TEST(a_profile_shows_the_time_that_the_nodes_of_a_class_take_now)
{
    struct route_learn *l = learners_new("slow", "x", 0);
    const struct route_observation o = learners_took(200000);
    struct route_row other = row_of("j", 1, "x", "good");

    route_learn_health_put(l, STR("slow"), route_ln(4));
    for (int i = 0; i < 5; i++) {
        learners_observe(l, "j", 1, &o);
    }
    assert_true(fabs(read_profile_seconds(l) - 0.2) < 0.03);
    /* Beside a node of normal speed, the slow node does not speak for its class. */
    const struct route_observation normal = learners_took(50000);
    route_row_add(&other, &normal, 6, &nothing);
    learners_pass_on(l, &other);
    assert_true(fabs(read_profile_seconds(l) - 0.05) < 0.01);
    route_learn_free(l);
}

/* Code that an image does not have makes nothing faster, until measurements say that it does. */
TEST(absent_code_is_worth_nothing)
{
    const struct route_query without_aes = { .job = STR("j"),
                                             .variant = 1,
                                             .absent = ROUTE_HAS_AES };
    struct route_learn *l = learners_new("a", "aes", ROUTE_HAS_AES);
    struct route_learn *other = learners_new("b", "plain", 0);
    const struct route_row *row;
    struct route_candidate c[] = { learners_at("a", "aes", ROUTE_HAS_AES),
                                   learners_at("b", "plain", 0) };

    learners_predict(l, "j", 1, 0, c, 2);
    double present = (double)c[1].run_us / (double)c[0].run_us;
    double unsure = c[1].learned.spread;
    route_learn_predict(l, &without_aes, c, 2);
    double absent = (double)c[1].run_us / (double)c[0].run_us;
    assert_true(present > 1.1 && absent > 0.99 && absent < 1.01);
    /* What was seen here says as much of the other class as of this one. */
    for (int i = 0; i < 30; i++) {
        struct route_observation o = learners_took(100000);
        learners_observe(l, "j", 1, &o);
    }
    route_learn_predict(l, &without_aes, c, 2);
    assert_true(c[1].run_us > 90000 && c[1].run_us < 112000);
    double sure = c[1].learned.spread;
    learners_predict(l, "j", 1, 0, c, 2); /* the same rows, asked otherwise */
    assert_true(c[1].learned.spread > 1.4 * sure && unsure > sure);
    for (int i = 0; i < 60; i++) {
        struct route_observation o = learners_took(400000);
        assert_int_equal(route_learn_observe(other, STR("j"), 1, &o, &row), 0);
        learners_pass_on(l, row);
    }
    route_learn_predict(l, &without_aes, c, 2);
    assert_true(c[1].run_us > 3 * c[0].run_us);
    route_learn_free(l);
    route_learn_free(other);
}

TEST(same_seed_same_draws)
{
    struct route_learn *l = learners_new("a", "aes", ROUTE_HAS_AES);
    struct route_candidate c[] = { learners_at("a", "aes", ROUTE_HAS_AES),
                                   learners_at("b", "plain", 0) };
    struct rng one;
    struct rng two;
    uint64_t first[2];

    struct route_observation o = learners_took(123456);
    learners_observe(l, "j", 1, &o);
    rng_init(&one, 5);
    rng_init(&two, 5);
    route_learn_predict(l, &(struct route_query){ .job = STR("j"), .variant = 1, .rng = &one }, c,
                        2);
    first[0] = c[0].run_us;
    first[1] = c[1].run_us;
    route_learn_predict(l, &(struct route_query){ .job = STR("j"), .variant = 1, .rng = &two }, c,
                        2);
    assert_int_equal(c[0].run_us, first[0]);
    assert_int_equal(c[1].run_us, first[1]);
    /* A known trace, so that another compiler or C library shows itself. */
    assert_int_equal(first[0], 123458);
    assert_int_equal(first[1], 109027);
    route_learn_free(l);
}
