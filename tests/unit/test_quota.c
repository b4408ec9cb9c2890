/* Quotas: their documents, the keeper's book, and the queue's side of an allowance. */
#include <errno.h>
#include <string.h>

#include "agent/runs/quota.h"
#include "common/rng.h"
#include "tests/lib/cases.h"

#define MIB (UINT64_C(1) << 20)

static const struct job_amount nothing;

static struct job_amount runs(uint64_t n, uint64_t mib)
{
    return (struct job_amount){ n, mib * MIB, 0 };
}

TEST(documents)
{
    static const char *const bad[] = { "",
                                       "[]",
                                       "{}",
                                       "{\"runs\":0}",
                                       "{\"runs\":-1}",
                                       "{\"runs\":\"2\"}",
                                       "{\"queued\":null}",
                                       "{\"memory\":\"1KiB\"}",
                                       "{\"disk\":-5}",
                                       "{\"cpus\":1}" };
    AUTO_BUF struct buf row = BUF_INIT(QUOTA_TEXT_MAX);
    struct quota q;
    struct quota again;
    struct err e;

    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(quota_parse(str_of(bad[i]), &q, &e), -EINVAL);
    }
    assert_int_equal(quota_parse(STR("{\"runs\":3,\"memory\":\"2GiB\",\"disk\":0}"), &q, &e), 0);
    assert_true(q.active.runs == 3 && q.active.memory_bytes == 2048 * MIB);
    assert_true(q.active.disk_bytes == 0 && q.queued == QUOTA_NONE);
    quota_row_write(&row, &q);
    assert_int_equal(quota_row_parse(buf_str(&row), QUOTA_NONE, &again), 0);
    assert_memory_equal(&q, &again, sizeof q);
}

struct keeper {
    struct quota_book book;
    struct job_amount most, unheard;
    uint64_t number, now_ms;
};

static bool claim(struct keeper *k, uint32_t node, struct job_amount held, struct job_amount want)
{
    const struct quota_claim c = { node, ++k->number, held, want };

    return quota_book_claim(&k->book, &c, k->unheard, k->most, k->now_ms);
}

TEST(small_runs_do_not_pass_a_large_one_for_ever)
{
    struct keeper k = { .most = runs(10, 100) };

    assert_true(claim(&k, 1, nothing, runs(1, 40)));
    assert_false(claim(&k, 2, nothing, runs(1, 80)));
    assert_false(claim(&k, 1, runs(1, 40), runs(1, 40))); /* it would fit */
    assert_false(claim(&k, 1, nothing, runs(1, 40)));
    assert_true(claim(&k, 2, nothing, runs(1, 80)));
    assert_false(claim(&k, 2, nothing, runs(1, 80))); /* now the other has waited longer */
    assert_true(claim(&k, 1, nothing, runs(1, 40)));
    quota_book_release(&k.book);
}

TEST(late_and_old_claims)
{
    struct keeper k = { .most = runs(1, 100), .number = 5 };
    const struct quota_claim late = { .node = 1, .number = 5 };

    assert_true(claim(&k, 1, nothing, runs(1, 1)));
    assert_false(quota_book_claim(&k.book, &late, nothing, k.most, 0));
    assert_false(claim(&k, 2, nothing, runs(1, 1)));
    k.now_ms = QUOTA_FRESH_MS;
    assert_false(quota_book_knows(&k.book, 1, k.now_ms));
    k.unheard = runs(1, 1); /* its row says so */
    assert_false(claim(&k, 2, nothing, runs(1, 1)));
    k.unheard = nothing;
    assert_true(claim(&k, 2, nothing, runs(1, 1)));
    quota_book_release(&k.book);
}

/* Five nodes, whose claims and answers get lost. */
TEST(never_more_than_the_quota)
{
    struct keeper k = { .most = runs(6, 100) };
    uint64_t held[5] = { 0 };
    unsigned starts[5] = { 0 };
    struct rng rng;

    rng_init(&rng, 1);
    for (unsigned i = 0; i < 20000; i++) {
        const uint32_t node = (uint32_t)rng_below(&rng, 5);
        const uint64_t mib = 10 + 15 * node;
        struct job_amount all = nothing;
        held[node] -= held[node] != 0 && rng_below(&rng, 3) == 0;
        if (rng_below(&rng, 5) != 0 &&
            claim(&k, node, runs(held[node], held[node] * mib), runs(1, mib)) &&
            rng_below(&rng, 5) != 0) {
            held[node]++;
            starts[node]++;
        }
        for (uint64_t n = 0; n < 5; n++) {
            all = job_amount_plus(all, runs(held[n], held[n] * (10 + 15 * n)));
        }
        assert_true(job_amount_fits(all, k.most));
    }
    for (size_t n = 0; n < 5; n++) {
        assert_true(starts[n] > 200);
    }
    quota_book_release(&k.book);
}

/* ---- the queue ---- */

struct bench {
    struct job_core *c;
    struct job_effects fx;
};

/* How many runs it wants placed. */
static unsigned step(struct bench *b, struct job_event ev)
{
    unsigned placed = 0;

    ev.now_ms = 1000;
    ev.now_us = 1700000000000000;
    ev.attempt = 1;
    job_step(b->c, &ev, &b->fx);
    for (size_t i = 0; i < b->fx.n; i++) {
        placed += b->fx.v[i].type == JOB_FX_PLACE;
    }
    return placed;
}

static struct ulid id_of(uint8_t n)
{
    return (struct ulid){ .b[15] = n };
}

static unsigned submit(struct bench *b, uint8_t n, const char *job, bool limited)
{
    struct run r;

    run_init(&r, id_of(n), 1700000000000000 + n);
    run_set_text(r.job, sizeof r.job, str_of(job));
    r.revision = 1;
    r.limits.memory_bytes = 64 * MIB;
    (void)step(
        b, (struct job_event){ .type = JOB_EV_SUBMIT, .run = &r, .token = n, .limited = limited });
    return step(b, (struct job_event){ .type = JOB_EV_STORED, .id = r.id, .seq = b->fx.v[0].seq });
}

static struct job_limited limited(const struct bench *b)
{
    struct job_limited l;
    const void *pos = NULL;

    assert_true(job_core_each_limited(b->c, &pos, &l));
    return l;
}

TEST(each_start_needs_an_allowance)
{
    const struct job_core_config config = { .max_queued = 100 };
    const struct job_event allow = { .type = JOB_EV_ALLOW, .job = "a", .amount = runs(1, 64) };
    static struct bench b;

    assert_int_equal(job_core_new(&config, &b.c), 0);
    (void)step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    assert_int_equal(submit(&b, 1, "a", true) + submit(&b, 2, "a", true), 0);
    assert_int_equal(submit(&b, 3, "free", false), 1);
    (void)step(&b, (struct job_event){ .type = JOB_EV_PLACED, .id = id_of(3), .node = "n" });
    assert_true(job_core_quota_news(b.c) && !job_core_quota_news(b.c));
    assert_true(limited(&b).queued == 2 && limited(&b).wanted.memory_bytes == 64 * MIB);
    assert_int_equal(step(&b, allow), 1);
    assert_true(limited(&b).active.memory_bytes == 64 * MIB && limited(&b).wanted.runs == 1);
    /* It keeps the allowance while it finds no room, until that is taken back. */
    (void)step(&b, (struct job_event){ .type = JOB_EV_NO_ROOM, .id = id_of(1) });
    assert_true(limited(&b).active.memory_bytes == 0 && limited(&b).allowed.runs == 1);
    assert_int_equal(step(&b, (struct job_event){ .type = JOB_EV_CAPACITY }), 1);
    (void)step(&b, (struct job_event){ .type = JOB_EV_NO_ROOM, .id = id_of(1) });
    (void)step(&b, (struct job_event){ .type = JOB_EV_ALLOW, .job = "a" });
    assert_int_equal(step(&b, (struct job_event){ .type = JOB_EV_CAPACITY }), 0);
    assert_true(job_core_waits_for_quota(b.c, "a"));
    /* A paused job wants nothing, and keeps nothing from others. */
    (void)step(&b, (struct job_event){ .type = JOB_EV_PAUSE, .job = "a", .paused = true });
    assert_int_equal(step(&b, allow), 0);
    assert_true(limited(&b).wanted.runs == 0 && limited(&b).allowed.runs == 0);
    assert_int_equal(step(&b, (struct job_event){ .type = JOB_EV_PAUSE, .job = "a" }), 0);
    assert_int_equal(step(&b, (struct job_event){ .type = JOB_EV_QUOTA, .job = "a" }), 1);
    b.c = job_core_free(b.c);
}
