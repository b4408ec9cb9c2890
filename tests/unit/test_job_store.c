#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/jobs/jobs.h"
#include "agent/jobs/uv_store.h"
#include "agent/jobs/uv_store_tombstones.h"
#include "common/insist.h"
#include "common/sys/sys.h"
#include "tests/lib/cases.h"
#include "tests/unit/paper_store.h"

/* --- runs --- */

TEST(runs_come_back_as_they_went)
{
    struct fixture *f = make();
    struct run r = new_run(f, "", T0);
    struct job *spec = job_of("", "{\"image\":\"a:1\",\"command\":[\"x\"],\"payload\":\"secret\"}");

    memset(r.request_hash, 0xab, sizeof r.request_hash);
    run_set_text(r.detail, sizeof r.detail, STR("caf\xc3\xa9 \"quoted\"\n"));
    r.usage = (struct run_usage){ .measured = 1, .cpu_user_us = 123456, .samples = 9 };
    job_store_accept_run(f->s, NULL, &r, spec, STR(""), on_accept, f);
    assert_int_equal(f->answers, 0); /* never inside the call */
    await(f, 1);
    assert_int_equal(f->status, 0);
    assert_false(f->replayed);
    assert_int_equal(get(f, r.id), 0);
    assert_true(f->has_spec);
    assert_string_equal(f->job->command.v[0], "x");
    assert_false(f->job->has_payload);
    assert_memory_equal(f->run.request_hash, r.request_hash, sizeof r.request_hash);
    assert_string_equal(f->run.detail, r.detail);
    assert_int_equal(f->run.usage.cpu_user_us, 123456);
    /* Again under the same id: refused, and the first stays. */
    assert_int_equal(accept_run(f, &r, ""), -EALREADY);
    r.id.b[15] ^= 1;
    assert_int_equal(get(f, r.id), -ENOENT);
    assert_false(f->has_run);
    job_free(spec);
    unmake(f);
}

TEST(keys_give_one_run)
{
    struct fixture *f = make();
    struct run a = new_run(f, "j", T0);
    struct run b = new_run(f, "j", T0 + 1000);

    assert_int_equal(accept_run(f, &a, "key-1"), 0);
    assert_int_equal(accept_run(f, &b, "key-1"), 0);
    assert_true(f->replayed);
    assert_true(ulid_eq(f->run.id, a.id));
    assert_int_equal(get(f, b.id), -ENOENT);
    b.request_hash[0] = 1;
    assert_int_equal(accept_run(f, &b, "key-1"), -EEXIST);
    assert_true(f->has_run && ulid_eq(f->run.id, a.id));
    assert_int_equal(accept_run(f, &b, "key-2"), 0);
    assert_false(f->replayed);
    /* After a day it is a new key. */
    struct run c = new_run(f, "j", T0 + (int64_t)25 * 3600 * 1000000);
    assert_int_equal(accept_run(f, &c, "key-1"), 0);
    assert_false(f->replayed);
    /* Two at once are in one transaction, and still one run. */
    struct run d = new_run(f, "j", T0 + 5000);
    struct run e = new_run(f, "j", T0 + 6000);
    job_store_accept_run(f->s, NULL, &d, NULL, STR("both"), on_accept, f);
    job_store_accept_run(f->s, NULL, &e, NULL, STR("both"), on_accept, f);
    await(f, 2);
    assert_true(f->replayed && ulid_eq(f->run.id, d.id));
    unmake(f);
}

TEST(puts_never_go_back)
{
    struct fixture *f = make();
    struct run r = new_run(f, "j", T0);
    struct run old = r;

    assert_int_equal(put(f, &r, NULL), -ENOENT);
    assert_int_equal(accept_run(f, &r, ""), 0);
    finish(&r, RUN_FAILED, T0 + 10);
    struct run former = r;
    run_move(&r, RUN_QUEUED, T0 + 20);
    r.attempt = 2;
    assert_int_equal(put(f, &r, &former), 0);
    assert_int_equal(put(f, &old, NULL), -ESTALE);
    finish(&r, RUN_SUCCEEDED, T0 + 30);
    struct run running = r;
    running.state = RUN_RUNNING;
    assert_int_equal(put(f, &r, NULL), 0);
    assert_int_equal(put(f, &running, NULL), -ESTALE);
    assert_int_equal(get(f, r.id), 0);
    assert_int_equal(f->run.state, RUN_SUCCEEDED);
    job_store_attempts(f->s, NULL, r.id, on_runs, f);
    await(f, 1);
    assert_int_equal(f->n, 1);
    assert_int_equal(f->runs[0].attempt, 1);
    assert_int_equal(f->runs[0].state, RUN_FAILED);
    assert_int_equal(f->runs[0].exit_code, 1);
    unmake(f);
}

static void on_found(void *arg, int status, struct job_store_found *found)
{
    assert_int_equal(status, 0);
    on_runs(arg, status, found->runs, found->n, found->more);
}

static void list(struct fixture *f, const char *job, uint32_t states, struct ulid after,
                 size_t limit)
{
    struct run_filter filter = { .states = states, .after = after, .limit = limit };

    assert_int_equal(run_filter_set(&filter, "job", str_of(job), 0, NULL), 0);
    job_store_find(f->s, NULL, &filter, NULL, on_found, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
}

TEST(lists_are_newest_first_and_paged)
{
    struct fixture *f = make();
    struct ulid none = { { 0 } };
    struct run r[20];

    for (size_t i = 0; i < 20; i++) {
        r[i] = new_run(f, i % 2 == 0 ? "even" : "odd", T0 + (int64_t)i * 1000);
        assert_int_equal(accept_run(f, &r[i], ""), 0);
        if (i % 5 == 0) {
            finish(&r[i], i % 10 == 0 ? RUN_SUCCEEDED : RUN_FAILED, T0 + 100);
            assert_int_equal(put(f, &r[i], NULL), 0);
        }
    }
    list(f, "", 0, none, 7);
    assert_int_equal(f->n, 7);
    assert_true(f->more);
    for (size_t i = 0; i < 7; i++) {
        assert_true(ulid_eq(f->runs[i].id, r[19 - i].id));
    }
    list(f, "", 0, f->runs[6].id, 13);
    assert_int_equal(f->n, 13);
    assert_false(f->more);
    assert_true(ulid_eq(f->runs[12].id, r[0].id));
    list(f, "even", 0, none, 100);
    assert_int_equal(f->n, 10);
    list(f, "", BIT(RUN_SUCCEEDED) | BIT(RUN_FAILED), none, 100);
    assert_int_equal(f->n, 4);
    assert_true(ulid_eq(f->runs[0].id, r[15].id) && ulid_eq(f->runs[3].id, r[0].id));
    list(f, "even", BIT(RUN_SUCCEEDED), none, 1);
    assert_int_equal(f->n, 1);
    assert_true(f->more && ulid_eq(f->runs[0].id, r[10].id));
    list(f, "nobody's", 0, none, 100);
    assert_int_equal(f->n, 0);
    unmake(f);
}

TEST(unfinished_runs_are_loaded_in_pieces)
{
    struct fixture *f = make();

    for (size_t i = 0; i < 600; i++) {
        struct run r = new_run(f, "j", T0 + (int64_t)i * 1000);
        job_store_accept_run(f->s, NULL, &r, NULL, STR(""), on_accept, f);
        if (i % 3 == 0) {
            finish(&r, RUN_SUCCEEDED, T0);
            job_store_put_run(f->s, NULL, &r, NULL, NULL, NULL);
        }
    }
    await(f, 600);
    close_store(f);
    open_store(f, (struct job_store_config){ 0 });
    f->n = 0;
    job_store_load_unfinished(f->s, NULL, on_piece, on_done, f);
    await(f, 1);
    assert_int_equal(f->n, 400);
    for (size_t i = 1; i < f->n; i++) {
        assert_true(ulid_cmp(f->runs[i - 1].id, f->runs[i].id) < 0);
    }
    unmake(f);
}

/* --- jobs --- */

static uint32_t last_revision;

static void on_revision(void *arg, int status, uint32_t revision)
{
    last_revision = revision;
    on_done(arg, status);
}

/* As a node does it. revision 0: the next one. */
static int put_job(struct fixture *f, const char *name, const char *text, uint32_t revision)
{
    struct job *j = job_of(name, text);

    job_store_last_revision(f->s, NULL, str_of(name), on_revision, f);
    await(f, 1);
    j->revision = revision != 0 ? revision : last_revision + 1;
    j->created_us = j->updated_us = T0;
    job_store_take_job(f->s, NULL, j, on_job, f);
    job_free(j);
    await(f, 1);
    return f->status;
}

TEST(revisions_stay_and_outlive_a_deletion)
{
    struct fixture *f = make();

    assert_int_equal(put_job(f, "enc", "{\"image\":\"a:1\"}", 0), 0);
    assert_true(f->created && f->changed);
    assert_int_equal(f->job->revision, 1);
    assert_int_equal(put_job(f, "enc", "{ \"image\" : \"a:1\", \"priority\": 0 }", 1), 0);
    assert_false(f->created || f->changed);
    assert_int_equal(put_job(f, "enc", "{\"image\":\"a:2\"}", 0), 0);
    assert_true(!f->created && f->changed);
    assert_int_equal(f->job->revision, 2);
    job_store_get_job(f->s, NULL, STR("enc"), 1, on_job, f);
    await(f, 1);
    assert_string_equal(f->job->image, "a:1");
    job_store_get_job(f->s, NULL, STR("enc"), 0, on_job, f);
    await(f, 1);
    assert_string_equal(f->job->image, "a:2");
    assert_int_equal(f->job->created_us, T0);
    job_store_delete_job(f->s, NULL, STR("enc"), on_done, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
    job_store_delete_job(f->s, NULL, STR("enc"), on_done, f);
    await(f, 1);
    assert_int_equal(f->status, -ENOENT);
    job_store_get_job(f->s, NULL, STR("enc"), 0, on_job, f);
    await(f, 1);
    assert_int_equal(f->status, -ENOENT);
    assert_int_equal(put_job(f, "enc", "{\"image\":\"a:2\"}", 0), 0);
    assert_true(f->created);
    assert_int_equal(f->job->revision, 3);
    unmake(f);
}

TEST(jobs_are_listed_by_name)
{
    static const char *const names[] = { "b", "a", "d", "c" };
    struct fixture *f = make();

    for (size_t i = 0; i < 4; i++) {
        assert_int_equal(put_job(f, names[i], "{\"image\":\"a:1\"}", 0), 0);
    }
    job_store_list_jobs(f->s, NULL, STR(""), 3, on_jobs, f);
    await(f, 1);
    assert_int_equal(f->n, 3);
    assert_true(f->more);
    assert_string_equal(f->names[0], "a");
    job_store_list_jobs(f->s, NULL, str_of(f->names[2]), 3, on_jobs, f);
    await(f, 1);
    assert_int_equal(f->n, 1);
    assert_false(f->more);
    assert_string_equal(f->names[0], "d");
    unmake(f);
}

/* As after the return to an older version. */
TEST(a_job_that_cannot_be_read_hides_no_other)
{
    static const char *const names[] = { "a", "b", "c", "d" };
    struct fixture *f = make();

    for (size_t i = 0; i < 4; i++) {
        assert_int_equal(put_job(f, names[i], "{\"image\":\"a:1\"}", 0), 0);
    }
    in_db(f, "UPDATE job_revision SET document = '{\"later\":1}' WHERE name IN ('a', 'c', 'd')");
    job_store_list_jobs(f->s, NULL, STR(""), 1, on_jobs, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
    assert_int_equal(f->n, 1);
    assert_true(f->more);
    assert_string_equal(f->names[0], "b");
    job_store_list_jobs(f->s, NULL, STR("b"), 1, on_jobs, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
    assert_int_equal(f->n, 0);
    assert_false(f->more);
    unmake(f);
}

static void keep(struct fixture *f, uint64_t age_ms, uint64_t failed_ms, uint64_t bytes)
{
    const struct job_retention k = { .age_ms = age_ms, .failed_ms = failed_ms, .bytes = bytes };

    job_store_set_retention(f->s, &k);
}

TEST(runs_know_their_document)
{
    struct fixture *f = make();
    struct run r;

    assert_int_equal(put_job(f, "enc", "{\"image\":\"a:1\",\"command\":[\"one\"]}", 0), 0);
    job_make_run(f->job, ulid_next(&f->gen, 1700000000000, 5), T0, &r);
    assert_int_equal(accept_run(f, &r, ""), 0);
    assert_int_equal(put_job(f, "enc", "{\"image\":\"a:2\",\"command\":[\"two\"]}", 0), 0);
    job_store_delete_job(f->s, NULL, STR("enc"), on_done, f);
    await(f, 1);
    /* Kept as long as the run is. */
    keep(f, 1000, 0, 0);
    job_store_retain(f->s, NULL, T0, STR(""), on_gone, f);
    await(f, 1);
    assert_int_equal(get(f, r.id), 0);
    assert_true(f->has_spec);
    assert_string_equal(f->job->command.v[0], "one");
    job_store_get_job(f->s, NULL, STR("enc"), 2, on_job, f);
    await(f, 1);
    assert_int_equal(f->status, -ENOENT);
    unmake(f);
}

/* --- housekeeping --- */

TEST(retention_keeps_the_last_revisions_of_a_job)
{
    enum { APPLIED = JOB_STORE_REVISIONS + 3 };
    struct fixture *f = make();
    char document[64];
    struct run r;

    for (unsigned revision = 1; revision <= APPLIED; revision++) {
        (void)snprintf(document, sizeof document, "{\"image\":\"a:%u\"}", revision);
        assert_int_equal(put_job(f, "enc", document, 0), 0);
        if (revision == 2) {
            job_make_run(f->job, ulid_next(&f->gen, 1700000000000, 5), T0, &r);
            assert_int_equal(accept_run(f, &r, ""), 0);
        }
    }
    job_store_retain(f->s, NULL, T0, STR(""), on_gone, f);
    await(f, 1);
    for (unsigned revision = 1; revision <= APPLIED; revision++) {
        job_store_get_job(f->s, NULL, STR("enc"), revision, on_job, f);
        await(f, 1);
        assert_int_equal(f->status, revision == 1 || revision == 3 ? -ENOENT : 0);
    }
    unmake(f);
}

TEST(retention_is_by_age_and_bytes)
{
    enum { EACH = 100 + JOB_STORE_RECORD_BYTES + JOB_STORE_ROW_BYTES };
    struct fixture *f = make();
    struct run r[10];

    for (size_t i = 0; i < 10; i++) {
        r[i] = new_run(f, "j", T0 + (int64_t)i * 1000000);
        assert_int_equal(accept_run(f, &r[i], ""), 0);
        if (i < 8) {
            finish(&r[i], RUN_SUCCEEDED, T0 + (int64_t)i * 1000000);
            assert_int_equal(put(f, &r[i], NULL), 0);
        }
    }
    job_store_stats(f->s, NULL, 8, on_stats, f);
    await(f, 1);
    assert_int_equal(f->stats.runs, 10);
    assert_int_equal(f->stats.by_state[RUN_SUCCEEDED], 8);
    assert_int_equal(f->stats.by_state[RUN_QUEUED], 2);
    assert_int_equal(f->stats.kept_bytes, 8 * EACH);
    assert_true(f->stats.file_bytes > 4096);
    assert_int_equal(f->n, 1);
    assert_string_equal(f->jobs[0].job, "j");
    assert_int_equal(f->jobs[0].by_state[RUN_SUCCEEDED], 8);
    assert_int_equal(f->jobs[0].last_us, r[9].created_us);
    /* Those that ended more than 5 seconds before second 8: 0, 1, 2, 3. */
    keep(f, 4999, 0, 0);
    job_store_retain(f->s, NULL, T0 + 8000000, STR(""), on_gone, f);
    await(f, 1);
    assert_int_equal(f->n, 4);
    assert_true(ulid_eq(f->gone[0].id, r[0].id));
    assert_int_equal(f->gone[0].attempts, 1);
    /* Four are left; the bytes of two and a half may be: two more go. */
    keep(f, 0, 0, 5 * EACH / 2);
    job_store_retain(f->s, NULL, T0 + 8000000, STR(""), on_gone, f);
    await(f, 1);
    assert_int_equal(f->n, 2);
    job_store_stats(f->s, NULL, 8, on_stats, f);
    await(f, 1);
    assert_int_equal(f->stats.runs, 4);
    assert_int_equal(f->stats.kept_bytes, 2 * EACH);
    assert_int_equal(get(f, r[9].id), 0);
    unmake(f);
}

TEST(keys_outlast_their_runs_for_a_day_and_up_to_a_cap)
{
    static const char *const keys[] = { "a", "b", "c" };
    const int64_t later_us = T0 + (int64_t)25 * 3600 * 1000000;
    struct fixture *f = make();
    struct job_store_counters counters;
    struct run r[ARRAY_LEN(keys)];

    for (size_t i = 0; i < ARRAY_LEN(r); i++) {
        r[i] = new_run(f, "j", T0);
        r[i].request_hash[0] = 1;
        assert_int_equal(accept_run(f, &r[i], keys[i]), 0);
        finish(&r[i], RUN_SUCCEEDED, T0 + 1 + (int64_t)i);
        assert_int_equal(put(f, &r[i], NULL), 0);
    }
    job_store_set_retention(f->s, &(struct job_retention){ .bytes = 1, .expired_max = 2 });
    job_store_retain(f->s, NULL, T0 + 1000000, STR(""), on_gone, f);
    await(f, 1);
    assert_int_equal(f->n, ARRAY_LEN(r));
    for (size_t i = 0; i < ARRAY_LEN(r); i++) {
        struct run again = new_run(f, "j", T0 + 2000000);
        again.request_hash[0] = 1;
        assert_int_equal(accept_run(f, &again, keys[i]), 0);
        assert_int_equal(f->replayed, i != 0);
        assert_true(i == 0 || (f->run.is_deleted && ulid_eq(f->run.id, r[i].id)));
    }
    job_store_retain(f->s, NULL, later_us, STR(""), on_gone, f);
    await(f, 1);
    job_store_get_tombstone(f->s, NULL, r[2].id, on_run, f);
    await(f, 1);
    assert_int_equal(f->status, -ENOENT);
    job_store_counters(f->s, &counters);
    assert_int_equal(counters.dropped_keys, 1);
    unmake(f);
}

static void retain_twice(struct fixture *f, int64_t now_us, struct str tenants)
{
    for (int i = 0; i < 2; i++) {
        job_store_retain(f->s, NULL, now_us, tenants, on_gone, f);
        await(f, 1);
    }
}

static void spare_live_batch(struct str tenants)
{
    enum { LEN = 300, EACH = 100 + JOB_STORE_RECORD_BYTES + JOB_STORE_ROW_BYTES };
    struct fixture *f = make();
    struct run batch = new_run(f, "j", T0);

    batch.batch_len = LEN;
    assert_int_equal(accept_run(f, &batch, ""), 0);
    for (uint32_t i = 1; i <= LEN + 2; i++) { /* the last two are single runs */
        struct run r = batch;
        r.id = ulid_plus(batch.id, i);
        r.batch_len = i <= LEN ? LEN : 0;
        r.batch_index = i <= LEN ? i : 0;
        assert_int_equal(accept_run(f, &r, ""), 0);
        finish(&r, RUN_SUCCEEDED, T0 + i);
        assert_int_equal(put(f, &r, NULL), 0);
    }
    keep(f, 0, 0, EACH * 3 / 2);
    retain_twice(f, T0 + 1000000, tenants);
    retain_twice(f, T0 + 2000000, tenants);
    for (uint32_t i = 1; i <= LEN + 2; i++) {
        assert_int_equal(get(f, ulid_plus(batch.id, i)), i == LEN + 1 ? -ENOENT : 0);
    }
    finish(&batch, RUN_SUCCEEDED, T0 + 3000000);
    struct run_outbox_entry follower = run_outbox_entry_of(&batch, RUN_OUTBOX_AFTER, 0);
    assert_true(run_outbox_add(&batch.outbox, &follower));
    assert_int_equal(put(f, &batch, NULL), 0);
    retain_twice(f, T0 + 100000000, tenants);
    assert_int_equal(get(f, ulid_plus(batch.id, 1)), 0);
    follower.state = RUN_OUTBOX_DELIVERED;
    assert_true(run_outbox_mark(&batch.outbox, &follower));
    assert_int_equal(put(f, &batch, NULL), 0);
    retain_twice(f, T0 + 200000000, tenants);
    assert_int_equal(get(f, ulid_plus(batch.id, 1)), -ENOENT);
    unmake(f);
}

TEST(the_steps_of_a_live_pipeline_are_spared)
{
    struct fixture *f = make();
    struct run root = new_run(f, "j", T0);
    struct run step = new_run(f, "k", T0);

    assert_int_equal(accept_run(f, &root, ""), 0);
    finish(&root, RUN_SUCCEEDED, T0 + 1);
    struct run_outbox_entry entry = run_outbox_entry_of(&root, RUN_OUTBOX_FOLLOWER, 0);
    assert_true(run_outbox_add(&root.outbox, &entry));
    assert_int_equal(put(f, &root, NULL), 0);
    run_cause_text(&(struct run_cause){ .step.root = root.id }, step.cause);
    step.batch_len = 1;
    for (uint32_t i = 0; i <= 1; i++) { /* a batch and its run */
        struct run r = step;
        r.id = ulid_plus(step.id, i);
        r.batch_index = i;
        assert_int_equal(accept_run(f, &r, ""), 0);
        finish(&r, RUN_SUCCEEDED, T0 + 2 + i);
        assert_int_equal(put(f, &r, NULL), 0);
    }
    keep(f, 0, 0, 1);
    retain_twice(f, T0 + 100000000, STR(""));
    assert_int_equal(get(f, step.id), 0);
    assert_int_equal(get(f, ulid_plus(step.id, 1)), 0);
    entry.state = RUN_OUTBOX_DELIVERED;
    assert_true(run_outbox_mark(&root.outbox, &entry));
    assert_int_equal(put(f, &root, NULL), 0);
    retain_twice(f, T0 + 200000000, STR(""));
    assert_int_equal(get(f, step.id), -ENOENT);
    assert_int_equal(get(f, ulid_plus(step.id, 1)), -ENOENT);
    unmake(f);
}

TEST(a_live_batch_is_spared_at_no_cost_to_other_runs)
{
    spare_live_batch(STR(""));
    spare_live_batch(STR("red-,"));
}

enum { RUN_BYTES = 100 + JOB_STORE_RECORD_BYTES + JOB_STORE_ROW_BYTES };

static struct ulid add_ended_run(struct fixture *f, const char *job, int64_t ended_us)
{
    struct run r = new_run(f, job, T0);

    assert_int_equal(accept_run(f, &r, ""), 0);
    finish(&r, RUN_FAILED, ended_us);
    assert_int_equal(put(f, &r, NULL), 0);
    return r.id;
}

/* Lets retention leave so many runs. Returns the number that it has deleted. */
static size_t evict_down_to(struct fixture *f, uint64_t runs, const char *tenants)
{
    size_t deleted = 0;

    keep(f, 0, 0, runs * RUN_BYTES);
    do {
        job_store_retain(f->s, NULL, T0 + 1000000, str_of(tenants), on_gone, f);
        await(f, 1);
        deleted += f->n;
    } while (f->n != 0);
    return deleted;
}

TEST(a_jobs_bulk_evicts_no_other_jobs_runs)
{
    static const char *const tenants[] = { "", "red-," };

    for (size_t t = 0; t < ARRAY_LEN(tenants); t++) {
        struct fixture *f = make();
        const struct ulid other = add_ended_run(f, "red-other", T0 + 1);
        for (int i = 0; i < 20; i++) { /* they end at the same time, as after a cancel */
            (void)add_ended_run(f, "red-bulk", T0 + 100);
        }
        assert_int_equal(evict_down_to(f, 11, tenants[t]), 10);
        assert_int_equal(evict_down_to(f, 6, tenants[t]), 5);
        /* A run whose end is learned late is still its job's oldest. */
        const struct ulid late = add_ended_run(f, "red-bulk", T0 + 50);
        assert_int_equal(evict_down_to(f, 6, tenants[t]), 1);
        assert_int_equal(get(f, late), -ENOENT);
        assert_int_equal(get(f, other), 0);
        unmake(f);
    }
}

TEST(a_tenant_gains_no_room_by_having_many_jobs)
{
    struct fixture *f = make();
    struct ulid others[4];
    char job[16];

    for (size_t i = 0; i < ARRAY_LEN(others); i++) {
        others[i] = add_ended_run(f, "blue-large", T0 + 1);
    }
    for (int i = 0; i < 12; i++) {
        (void)snprintf(job, sizeof job, "red-%d", i);
        (void)add_ended_run(f, job, T0 + 100 + i);
    }
    assert_int_equal(evict_down_to(f, 9, "blue-,red-,"), 7);
    for (size_t i = 0; i < ARRAY_LEN(others); i++) {
        assert_int_equal(get(f, others[i]), 0);
    }
    unmake(f);
}

TEST(among_small_jobs_the_oldest_runs_go)
{
    struct fixture *f = make();
    struct ulid ids[40];
    char job[16];

    for (size_t i = 0; i < ARRAY_LEN(ids); i++) { /* the last job has the three newest runs */
        (void)snprintf(job, sizeof job, "j%zu", i < 37 ? 37 - i : 0);
        ids[i] = add_ended_run(f, job, T0 + 1 + (int64_t)i);
    }
    assert_int_equal(evict_down_to(f, 32, ""), 8);
    for (size_t i = 0; i < ARRAY_LEN(ids); i++) {
        assert_int_equal(get(f, ids[i]), i < 8 ? -ENOENT : 0);
    }
    unmake(f);
}

TEST(what_failed_stays_longer)
{
    static const enum run_state ends[] = { RUN_SUCCEEDED, RUN_FAILED, RUN_CANCELLED, RUN_TIMED_OUT,
                                           RUN_LOST };
    struct fixture *f = make();
    struct run r[ARRAY_LEN(ends)];

    for (size_t i = 0; i < ARRAY_LEN(ends); i++) {
        r[i] = new_run(f, "j", T0);
        assert_int_equal(accept_run(f, &r[i], ""), 0);
        finish(&r[i], ends[i], T0);
        assert_int_equal(put(f, &r[i], NULL), 0);
    }
    /* Ten seconds later, five are enough: for those that did not fail. */
    keep(f, 5000, 60000, 0);
    job_store_retain(f->s, NULL, T0 + 10000000, STR(""), on_gone, f);
    await(f, 1);
    assert_int_equal(f->n, 2);
    assert_int_equal(get(f, r[0].id), -ENOENT);
    assert_int_equal(get(f, r[2].id), -ENOENT);
    assert_int_equal(get(f, r[1].id), 0);
    assert_int_equal(get(f, r[4].id), 0);
    /* Too much is too much; then their own time. */
    keep(f, 5000, 60000, 5 * (100 + JOB_STORE_RECORD_BYTES + JOB_STORE_ROW_BYTES) / 2);
    job_store_retain(f->s, NULL, T0 + 10000000, STR(""), on_gone, f);
    await(f, 1);
    assert_int_equal(f->n, 1);
    keep(f, 5000, 60000, 0);
    job_store_retain(f->s, NULL, T0 + 61000000, STR(""), on_gone, f);
    await(f, 1);
    assert_int_equal(f->n, 2);
    unmake(f);
}

TEST(a_small_run_writes_less_than_40_kib)
{
    enum { RUNS = 60 }; /* too few for a checkpoint, so the log keeps every write */
    struct fixture *f = make();

    for (int i = 0; i < RUNS; i++) {
        struct run r = new_run(f, "j", T0 + i * 1000);
        assert_int_equal(accept_run(f, &r, ""), 0);
        finish(&r, RUN_SUCCEEDED, T0 + i * 1000 + 1);
        assert_int_equal(put(f, &r, NULL), 0);
    }
    job_store_stats(f->s, NULL, 8, on_stats, f);
    await(f, 1);
    assert_in_range(f->stats.file_bytes / RUNS, 2048, 40 * 1024);
    unmake(f);
}

TEST(a_full_disk_refuses_and_recovers)
{
    struct fixture *f = make_with((struct job_store_config){ .max_bytes = 800 * 1024 });
    size_t accepted = 0;
    struct run r;

    for (; accepted < 20; accepted++) {
        r = new_run(f, "j", T0 + (int64_t)accepted * 1000);
        assert_int_equal(accept_run(f, &r, ""), 0);
        finish(&r, RUN_SUCCEEDED, r.created_us);
        assert_int_equal(put(f, &r, NULL), 0);
    }
    do {
        r = new_run(f, "j", T0 + (int64_t)accepted * 1000);
        accepted++;
        assert_true(accepted < 5000);
    } while (accept_run(f, &r, "") == 0);
    assert_int_equal(f->status, -ENOSPC);
    /* What is there can be read. A run's end needs a free page too, so it may fail here; on a real
     * node min_free_bytes keeps room for it. */
    struct ulid none = { { 0 } };
    list(f, "", 0, none, 1000);
    assert_int_equal(f->n, accepted - 1 < 1000 ? accepted - 1 : 1000);
    size_t some = f->n / 2;
    for (size_t i = 0; i < some; i++) {
        struct run end = f->runs[i];
        end.ended_us = T0;
        end.state = RUN_SUCCEEDED;
        if (put(f, &end, NULL) != 0) {
            assert_int_equal(f->status, -ENOSPC);
        }
    }
    keep(f, 1, 0, 0);
    job_store_retain(f->s, NULL, T0 + 1000000, STR(""), on_gone, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
    assert_true(f->n >= 20);
    /* There is room again. */
    r = new_run(f, "j", T0 + 9000000);
    assert_int_equal(accept_run(f, &r, ""), 0);
    unmake(f);
}

TEST(the_floor_refuses_new_work_only)
{
    struct fixture *f = make();
    struct run r = new_run(f, "j", T0);

    assert_int_equal(accept_run(f, &r, ""), 0);
    close_store(f);
    open_store(f, (struct job_store_config){ .min_free_bytes = UINT64_MAX });
    assert_true(job_store_is_full(f->s));
    struct run more = new_run(f, "j", T0 + 1000);
    assert_int_equal(accept_run(f, &more, ""), -ENOSPC);
    finish(&r, RUN_SUCCEEDED, T0 + 5);
    assert_int_equal(put(f, &r, NULL), 0);
    unmake(f);
}

TEST(requests_beyond_the_cap_are_refused)
{
    struct fixture *f = make_with((struct job_store_config){ .max_pending = 2 });
    struct run r = new_run(f, "j", T0);

    for (int i = 0; i < 3; i++) {
        job_store_get_run(f->s, NULL, r.id, on_run, f);
    }
    await(f, 3);
    assert_int_equal(get(f, r.id), -ENOENT);
    unmake(f);
}

static unsigned full_answers;

static void count_full(void *arg, int status, const struct run *run, const struct job *spec)
{
    full_answers += status == -ENOBUFS;
}

TEST(the_cap_says_enobufs)
{
    struct fixture *f = make_with((struct job_store_config){ .max_pending = 2 });
    struct run r = new_run(f, "j", T0);

    full_answers = 0;
    for (int i = 0; i < 5; i++) {
        job_store_get_run(f->s, NULL, r.id, count_full, f);
    }
    while (full_answers < 3) {
        assert_int_not_equal(uv_run(&f->uv, UV_RUN_ONCE), 0);
    }
    unmake(f);
    assert_int_equal(full_answers, 3);
}

TEST(closing_writes_what_waits)
{
    struct fixture *f = make();
    struct run r = new_run(f, "j", T0);

    job_store_accept_run(f->s, NULL, &r, NULL, STR(""), on_accept, f);
    run_move(&r, RUN_PLACED, T0);
    job_store_put_run(f->s, NULL, &r, NULL, NULL, NULL);
    close_store(f);
    assert_int_equal(f->answers, 1);
    assert_int_equal(f->status, 0);
    f->answers = 0;
    open_store(f, (struct job_store_config){ 0 });
    assert_int_equal(get(f, r.id), 0);
    assert_int_equal(f->run.state, RUN_PLACED);
    unmake(f);
}

/* --- versions and crashes --- */

TEST(version_1_is_migrated)
{
    struct fixture *f = make();
    struct run r = new_run(f, "j", T0);

    assert_int_equal(accept_run(f, &r, "k"), 0);
    close_store(f);
    in_db(f, "DROP TABLE run_attempt; DROP TABLE copy; DROP TABLE run_merged; DROP TABLE claim;"
             " DROP TABLE body; DROP INDEX run_outbox; ALTER TABLE run DROP COLUMN outbox;"
             " ALTER TABLE job_revision DROP COLUMN applied_by; PRAGMA user_version = 1;");
    open_store(f, (struct job_store_config){ 0 });
    assert_int_equal(get(f, r.id), 0);
    struct run former = r;
    finish(&former, RUN_FAILED, T0);
    r.attempt = 2;
    assert_int_equal(put(f, &r, &former), 0);
    job_store_attempts(f->s, NULL, r.id, on_runs, f);
    await(f, 1);
    assert_int_equal(f->n, 1);
    unmake(f);
}

static int try_open(struct fixture *f, struct err *e)
{
    struct job_store_config cfg = { .dir = f->dir };
    struct job_store *s = NULL;
    uv_loop_t uv;
    struct loop loop;

    assert_int_equal(uv_loop_init(&uv), 0);
    assert_int_equal(loop_init(&loop, &uv), 0);
    int r = job_store_open(&loop, &cfg, &s, e);
    loop_close(&loop);
    uv_run(&uv, UV_RUN_DEFAULT);
    assert_int_equal(uv_loop_close(&uv), 0);
    return r;
}

TEST(newer_foreign_and_broken_files_are_refused)
{
    struct fixture *f = make();
    struct err e = { 0 };
    char path[128];

    close_store(f);
    in_db(f, "PRAGMA user_version = 99;");
    assert_int_equal(try_open(f, &e), -EPROTONOSUPPORT);
    assert_non_null(strstr(err_text(&e), "newer"));
    in_db(f, "PRAGMA user_version = 4; PRAGMA application_id = 12345;");
    assert_int_equal(try_open(f, &e), -EBADMSG);
    (void)snprintf(path, sizeof path, "%s/agent.db", f->dir);
    int fd = open(path, O_WRONLY | O_TRUNC | O_CLOEXEC);
    assert_true(fd >= 0);
    for (int i = 0; i < 1000; i++) {
        assert_int_equal(write(fd, "not a database! ", 16), 16);
    }
    (void)close(fd);
    assert_int_equal(try_open(f, &e), -EBADMSG);
    assert_non_null(strstr(err_text(&e), "agent.db"));
    unmake(f);
}

/* The child writes and says through the pipe what was acknowledged, until it is killed. */
static struct {
    int fd;
    uint32_t acknowledged;
} crash;

static void crash_acknowledged(void *arg, int status, bool replayed, const struct run *known)
{
    if (status == 0) {
        crash.acknowledged++;
        if (write(crash.fd, &crash.acknowledged, sizeof crash.acknowledged) < 0) {
            _exit(1);
        }
    }
}

static void crash_child(struct fixture *f)
{
    /* Callbacks come in order, so the number of the last one tells them all. */
    for (uint32_t i = 0;; i++) {
        struct run r = new_run(f, "j", T0 + (int64_t)i * 1000);
        job_store_accept_run(f->s, NULL, &r, NULL, STR(""), crash_acknowledged, NULL);
        (void)uv_run(&f->uv, i % 16 == 15 ? UV_RUN_ONCE : UV_RUN_NOWAIT);
    }
}

TEST(after_kill_9_all_that_was_acknowledged_is_there)
{
    struct fixture *f = make();
    uint32_t last = 0;
    uint32_t v;
    int fds[2];

    close_store(f);
    assert_int_equal(pipe(fds), 0);
    pid_t pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        (void)close(fds[0]);
        crash.fd = fds[1];
        open_store(f, (struct job_store_config){ 0 });
        crash_child(f);
    }
    (void)close(fds[1]);
    while (last < 500 && read(fds[0], &v, sizeof v) == (ssize_t)sizeof v) {
        last = v;
    }
    assert_int_equal(kill(pid, SIGKILL), 0);
    int status;
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFSIGNALED(status));
    while (read(fds[0], &v, sizeof v) == (ssize_t)sizeof v) {
        last = v;
    }
    (void)close(fds[0]);
    assert_true(last >= 500);
    open_store(f, (struct job_store_config){ 0 });
    /* The same generator makes the same ids. */
    for (uint32_t i = 0; i < last; i++) {
        struct run r = new_run(f, "j", T0 + (int64_t)i * 1000);
        assert_int_equal(get(f, r.id), 0);
    }
    job_store_stats(f->s, NULL, 8, on_stats, f);
    await(f, 1);
    assert_true(f->stats.runs >= last);
    assert_int_equal(f->stats.by_state[RUN_QUEUED], f->stats.runs);
    unmake(f);
}

TEST(ten_thousand_accepts)
{
    enum { N = 10000, BATCH = 64 };
    struct fixture *f = make();
    struct job_store_counters n;

    uint64_t start = sys_mono_us();
    for (unsigned i = 0; i < N; i += BATCH) {
        unsigned batch = N - i < BATCH ? N - i : BATCH;
        for (unsigned k = 0; k < batch; k++) {
            struct run r = new_run(f, "j", T0 + (int64_t)(i + k) * 1000);
            job_store_accept_run(f->s, NULL, &r, NULL, STR(""), on_accept, f);
        }
        await(f, batch);
        assert_int_equal(f->status, 0);
    }
    uint64_t took = sys_mono_us() - start;
    job_store_counters(f->s, &n);
    print_message("%d accepts, %d at a time: %llu per second; %llu commits of %llu us (longest "
                  "%llu us)\n",
                  N, BATCH, (unsigned long long)(N * UINT64_C(1000000) / took),
                  (unsigned long long)n.commits, (unsigned long long)(n.commit_us / n.commits),
                  (unsigned long long)n.commit_max_us);
    assert_int_equal(n.requests, N);
    assert_true(n.commits < N / 4); /* groups, not one by one */
    unmake(f);
}
