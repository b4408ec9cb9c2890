/* How the store writes: what is put in the place of what, what is undone, what is counted. */
#include <errno.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/jobs/jobs.h"
#include "agent/jobs/uv_store.h"
#include "common/insist.h"
#include "common/sys/sys.h"
#include "tests/lib/cases.h"
#include "tests/unit/paper_store.h"

TEST(lazy_puts_arrive)
{
    struct fixture *f = make();
    struct run r = new_run(f, "j", T0);

    assert_int_equal(accept_run(f, &r, ""), 0);
    run_move(&r, RUN_PLACED, T0 + 1);
    job_store_put_run(f->s, NULL, &r, NULL, NULL, NULL);
    uint64_t until = sys_mono_ms() + 5000;
    do {
        assert_int_equal(get(f, r.id), 0);
        assert_true(sys_mono_ms() < until);
    } while (f->run.state != RUN_PLACED);
    /* In order with a durable one that follows at once. */
    run_move(&r, RUN_PREPARING, T0 + 2);
    job_store_put_run(f->s, NULL, &r, NULL, NULL, NULL);
    run_move(&r, RUN_RUNNING, T0 + 3);
    assert_int_equal(put(f, &r, NULL), 0);
    assert_int_equal(get(f, r.id), 0);
    assert_int_equal(f->run.state, RUN_RUNNING);
    /* One that fails is counted. */
    r.id.b[0] ^= 1;
    job_store_put_run(f->s, NULL, &r, NULL, NULL, NULL);
    struct job_store_counters n = { 0 };
    while (n.lazy_failed == 0) {
        (void)uv_run(&f->uv, UV_RUN_ONCE);
        job_store_counters(f->s, &n);
    }
    unmake(f);
}

TEST(a_later_put_takes_an_earlier_ones_place)
{
    struct fixture *f = make();
    struct run r = new_run(f, "j", T0);
    struct job_store_counters before = { 0 };
    struct job_store_counters n = { 0 };

    assert_int_equal(accept_run(f, &r, ""), 0);
    job_store_counters(f->s, &before);
    run_move(&r, RUN_PLACED, T0 + 1);
    job_store_put_run(f->s, NULL, &r, NULL, NULL, NULL);
    run_move(&r, RUN_PREPARING, T0 + 2);
    job_store_put_run(f->s, NULL, &r, NULL, NULL, NULL);
    run_move(&r, RUN_RUNNING, T0 + 3);
    job_store_put_run(f->s, NULL, &r, NULL, NULL, NULL);
    run_move(&r, RUN_SUCCEEDED, T0 + 4);
    assert_int_equal(put(f, &r, NULL), 0);
    job_store_counters(f->s, &n);
    assert_int_equal(n.requests - before.requests, 1);
    assert_int_equal(n.lazy_failed, 0);
    assert_int_equal(n.pending, 0);
    assert_int_equal(get(f, r.id), 0);
    assert_int_equal(f->run.state, RUN_SUCCEEDED);
    /* One that knows of an earlier attempt is not dropped. */
    r = new_run(f, "j", T0 + 10);
    assert_int_equal(accept_run(f, &r, ""), 0);
    finish(&r, RUN_FAILED, T0 + 11);
    struct run former = r;
    run_move(&r, RUN_QUEUED, T0 + 12);
    r.attempt = 2;
    job_store_put_run(f->s, NULL, &r, &former, NULL, NULL);
    finish(&r, RUN_SUCCEEDED, T0 + 13);
    assert_int_equal(put(f, &r, NULL), 0);
    job_store_attempts(f->s, NULL, r.id, on_runs, f);
    await(f, 1);
    assert_int_equal(f->n, 1);
    /* Nor is one dropped for an older one. */
    struct run old = r;
    old.attempt = 1;
    r = new_run(f, "j", T0 + 20);
    assert_int_equal(accept_run(f, &r, ""), 0);
    old = r;
    r.attempt = 2;
    job_store_put_run(f->s, NULL, &r, NULL, NULL, NULL);
    assert_int_equal(put(f, &old, NULL), -ESTALE);
    assert_int_equal(get(f, r.id), 0);
    assert_int_equal(f->run.attempt, 2);
    unmake(f);
}

static int replicated;

static void on_replicated(void *arg, int status)
{
    replicated = status;
    on_done(arg, 0);
}

/* The second record of a request is damaged: what was written for the first is undone, and the
 * neighbours in the same transaction are not touched. */
TEST(a_request_that_failed_halfway_leaves_nothing)
{
    struct fixture *f = make();
    struct run bad = new_run(f, "j", T0);
    static struct job_replica v[2];
    AUTO_BUF struct buf text = BUF_INIT(65536);
    struct json_w w;

    assert_int_equal(accept_run(f, &bad, ""), 0);
    in_db(f, "UPDATE run SET record = '{'");
    memset(v, 0, sizeof v);
    v[0].run = new_run(f, "j", T0 + 1000);
    v[0].run.owner = 9;
    v[0].run.payload_bytes = 5;
    v[0].full = true;
    v[0].spec = STR("{}");
    v[0].payload = STR("12345");
    json_w_init(&w, &text, false);
    run_to_record(&w, &v[0].run);
    v[0].record = buf_str(&text);
    v[1] = v[0];
    v[1].run.id = bad.id;
    struct run before = new_run(f, "j", T0 + 2000);
    struct run after = new_run(f, "k", T0 + 3000);
    job_store_accept_run(f->s, NULL, &before, NULL, STR("key"), on_accept, f);
    job_store_replicate(f->s, NULL, v, 2, on_replicated, f);
    job_store_accept_run(f->s, NULL, &after, NULL, STR(""), on_accept, f);
    await(f, 3);
    assert_int_equal(f->status, 0);
    assert_int_equal(replicated, -EBADMSG);
    struct ulid none = { { 0 } };
    job_store_all_replicas(f->s, NULL, 0, none, 10, on_runs, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
    assert_int_equal(f->n, 0);
    stats(f);
    assert_int_equal(f->stats.runs, 3);
    assert_int_equal(f->stats.by_state[RUN_QUEUED], 3);
    assert_int_equal(get(f, before.id), 0);
    assert_int_equal(get(f, after.id), 0);
    unmake(f);
}

/* More lines of the counts than one transaction adds up in memory. */
TEST(many_jobs_are_counted_right)
{
    struct fixture *f = make();
    char name[16];

    for (int i = 0; i < 300; i++) {
        (void)snprintf(name, sizeof name, "j%d", i % 150);
        struct run r = new_run(f, name, T0 + i);
        job_store_accept_run(f->s, NULL, &r, NULL, STR(""), on_accept, f);
        if (i >= 150) {
            finish(&r, RUN_SUCCEEDED, T0 + 1000);
            r.output_bytes = 10;
            job_store_put_run(f->s, NULL, &r, NULL, on_done, f);
        }
    }
    await(f, 450);
    stats(f);
    assert_int_equal(f->stats.by_state[RUN_QUEUED], 150);
    assert_int_equal(f->stats.by_state[RUN_SUCCEEDED], 150);
    assert_int_equal(f->stats.kept_bytes,
                     150 * (110 + JOB_STORE_RECORD_BYTES + JOB_STORE_ROW_BYTES));
    assert_string_equal(f->jobs[0].job, "j149");
    assert_int_equal(f->jobs[0].by_state[RUN_QUEUED], 1);
    assert_int_equal(f->jobs[0].by_state[RUN_SUCCEEDED], 1);
    assert_int_equal(f->jobs[0].last_us, T0 + 299);
    unmake(f);
}

/* Retention goes in pieces that hold nobody up, and past what failed and stays. */
TEST(a_long_history_goes_in_pieces)
{
    const struct job_retention limits = { .age_ms = 1000, .failed_ms = 100000 };
    struct fixture *f = make();
    char key[16];
    size_t gone = 0;
    size_t calls = 0;

    for (int i = 0; i < 400; i++) {
        (void)snprintf(key, sizeof key, "k%d", i);
        struct run r = new_run(f, "j", T0 + i);
        job_store_accept_run(f->s, NULL, &r, NULL, str_of(key), on_accept, f);
        finish(&r, i % 4 == 0 ? RUN_FAILED : RUN_SUCCEEDED, T0 + 1000 + i);
        job_store_put_run(f->s, NULL, &r, NULL, on_done, f);
    }
    await(f, 800);
    job_store_set_retention(f->s, &limits);
    do {
        job_store_retain(f->s, NULL, T0 + 10000000, STR(""), on_gone, f);
        await(f, 1);
        assert_int_equal(f->status, 0);
        assert_in_range(f->n, 0, 200);
        gone += f->n;
        calls++;
    } while (f->more);
    assert_int_equal(gone, 300);
    assert_in_range(calls, 2, 10);
    stats(f);
    assert_int_equal(f->stats.by_state[RUN_FAILED], 100);
    assert_int_equal(f->stats.runs, 100);
    unmake(f);
}
