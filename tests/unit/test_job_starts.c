/* When runs of a job have started, as its rate has to know after a restart. */
#include <stdio.h>

#include "tests/lib/cases.h"
#include "tests/unit/paper_store.h"

struct starts {
    struct fixture *f;
    size_t n;
    int64_t sum_us; /* after T0 */
    char profile[RUN_PROFILE_CAP];
};

static void on_starts(void *arg, int status, const struct job_start *v, size_t n)
{
    struct starts *s = arg;

    s->n = n;
    s->sum_us = 0;
    for (size_t i = 0; i < n; i++) {
        s->sum_us += v[i].at_us - T0;
        memcpy(s->profile, v[i].profile, sizeof s->profile);
    }
    on_done(s->f, status);
}

static struct starts since(struct fixture *f, const char *job, int64_t after_us)
{
    struct starts s = { .f = f };
    char jobs[64];

    (void)snprintf(jobs, sizeof jobs, " %s ", job);
    job_store_starts(f->s, NULL, str_of(jobs), T0 + after_us, on_starts, &s);
    await(f, 1);
    assert_int_equal(f->status, 0);
    return s;
}

TEST(every_attempt_that_started_counts)
{
    struct fixture *f = make();
    struct run waits = new_run(f, "j", T0);
    struct run runs = new_run(f, "j", T0);
    struct run ended = new_run(f, "j", T0);
    struct run other = new_run(f, "k", T0);

    run_set_text(runs.profile, sizeof runs.profile, STR("seven"));
    assert_int_equal(accept_run(f, &waits, ""), 0);
    assert_int_equal(accept_run(f, &runs, ""), 0);
    assert_int_equal(accept_run(f, &ended, ""), 0);
    assert_int_equal(accept_run(f, &other, ""), 0);
    assert_int_equal(since(f, "j", 0).n, 0);
    run_move(&runs, RUN_PLACED, T0 + 1000);
    run_move(&runs, RUN_PREPARING, T0 + 1000);
    run_move(&runs, RUN_RUNNING, T0 + 1000);
    assert_int_equal(put(f, &runs, NULL), 0);
    finish(&ended, RUN_FAILED, T0 + 200);
    struct run former = ended;
    run_move(&ended, RUN_QUEUED, T0 + 200);
    ended.attempt = 2;
    assert_int_equal(put(f, &ended, &former), 0);
    finish(&other, RUN_SUCCEEDED, T0 + 50);
    assert_int_equal(put(f, &other, NULL), 0);
    struct starts s = since(f, "j", 0);
    assert_int_equal(s.n, 2); /* one runs, one waits for its second attempt */
    assert_int_equal(s.sum_us, 1200);
    s = since(f, "j", 201);
    assert_int_equal(s.n, 1);
    assert_string_equal(s.profile, "seven");
    finish(&ended, RUN_SUCCEEDED, T0 + 3000);
    assert_int_equal(put(f, &ended, NULL), 0);
    assert_int_equal(since(f, "j", 0).sum_us, 4200);
    assert_int_equal(since(f, "j", 1001).n, 1);
    assert_int_equal(since(f, "k", 0).n, 1);
    assert_int_equal(since(f, "j k", 0).n, 4);
    assert_int_equal(since(f, "jk", 0).n, 0);
    assert_int_equal(since(f, "none", 0).n, 0);
    unmake(f);
}

static void store_replica(struct fixture *f, const struct run *run)
{
    AUTO_BUF struct buf record = BUF_INIT(65536);
    struct job_replica replica = { .run = *run, .full = true };
    struct json_w w;

    json_w_init(&w, &record, false);
    run_to_record(&w, run);
    replica.record = buf_str(&record);
    job_store_replicate(f->s, NULL, &replica, 1, on_done, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
    assert_int_equal(replica.said, JOB_REPLICA_KEPT);
}

TEST(the_start_of_a_replica_counts_before_and_after_its_end)
{
    struct fixture *f = make();
    struct run run = new_run(f, "j", T0);

    store_replica(f, &run);
    assert_int_equal(since(f, "j", 0).n, 0);
    run_move(&run, RUN_PLACED, T0 + 1000);
    run_move(&run, RUN_PREPARING, T0 + 1000);
    run_move(&run, RUN_RUNNING, T0 + 1000);
    store_replica(f, &run);
    assert_int_equal(since(f, "j", 0).sum_us, 1000);
    assert_int_equal(since(f, "j", 1001).n, 0);
    assert_int_equal(since(f, "k", 0).n, 0);
    run_move(&run, RUN_SUCCEEDED, T0 + 2000);
    store_replica(f, &run);
    assert_int_equal(since(f, "j", 0).sum_us, 1000);
    unmake(f);
}
