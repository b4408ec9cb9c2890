/* The outboxes of runs in the store, and the import of what release 0.3.0 kept beside the runs. */
#include <errno.h>
#include <unistd.h>

#include "tests/lib/cases.h"
#include "tests/unit/paper_store.h"

static int end_run(struct fixture *f, const struct run *r, size_t callbacks)
{
    struct run_outbox_entry entries[RUN_OUTBOX_MAX];

    for (uint32_t i = 0; i < callbacks; i++) {
        entries[i] = run_outbox_entry_of(r, RUN_OUTBOX_CALLBACK, i);
    }
    job_store_end_run(f->s, NULL, r, entries, callbacks, on_run, f);
    await(f, 1);
    return f->status;
}

static struct run ended_run(struct fixture *f, int64_t now_us, size_t callbacks)
{
    struct run r = new_run(f, "first", T0);

    assert_int_equal(accept_run(f, &r, ""), 0);
    finish(&r, RUN_FAILED, now_us);
    assert_int_equal(end_run(f, &r, callbacks), 0);
    return f->run;
}

static int deliver(struct fixture *f, const struct run *r, size_t index)
{
    struct run_outbox_entry entry = r->outbox.entries[index];

    entry.state = RUN_OUTBOX_DELIVERED;
    job_store_change_outbox(f->s, NULL, r->id, JOB_OUTBOX_MARK, &entry, 1, on_run, f);
    await(f, 1);
    return f->status;
}

/* Reads all pages. */
static size_t count(struct fixture *f, enum job_outbox_level level)
{
    int64_t ended_us = level == JOB_OUTBOX_OPEN ? -1 : INT64_MAX;
    struct ulid id = { { 0 } };

    for (size_t n = 0;;) {
        job_store_outboxes(f->s, NULL, level, ended_us, id, on_runs, f);
        await(f, 1);
        assert_int_equal(f->status, 0);
        n += f->n;
        if (!f->more) {
            return n;
        }
        ended_us = f->runs[f->n - 1].ended_us;
        id = f->runs[f->n - 1].id;
    }
}

static void reopen(struct fixture *f)
{
    open_store(f, (struct job_store_config){ 0 });
    f->answers = 0;
}

TEST(an_end_that_waits_for_others_is_written_without_them_too)
{
    struct fixture *f = make();
    const int64_t later_us = T0 + 3600 * INT64_C(1000000); /* it has all the patience */
    struct run r = new_run(f, "first", T0);

    assert_int_equal(accept_run(f, &r, ""), 0);
    (void)ended_run(f, later_us, 1);
    finish(&r, RUN_SUCCEEDED, later_us);
    const struct run_outbox_entry entry = run_outbox_entry_of(&r, RUN_OUTBOX_AFTER, 0);
    job_store_end_run(f->s, NULL, &r, &entry, 1, on_run, f);
    close_store(f); /* nor does closing lose it */
    reopen(f);
    assert_int_equal(count(f, JOB_OUTBOX_OPEN), 2);
    unmake(f);
}

TEST(ends_of_one_moment_are_paged)
{
    enum { RUNS = 140 };
    struct fixture *f = make();

    for (unsigned i = 0; i < RUNS; i++) {
        const struct run r = ended_run(f, T0 + 10, 1);
        assert_int_equal(i % 2 == 0 ? deliver(f, &r, 0) : 0, 0);
    }
    (void)ended_run(f, T0 + 10, 0);
    assert_int_equal(count(f, JOB_OUTBOX_OPEN), RUNS / 2);
    assert_int_equal(count(f, JOB_OUTBOX_CALLED), RUNS / 2);
    unmake(f);
}

TEST(no_write_of_a_retried_run_takes_a_mark_back)
{
    struct fixture *f = make();
    const struct run former = ended_run(f, T0 + 10, 2);
    struct run r = former;

    run_move(&r, RUN_QUEUED, T0 + 20);
    r.epoch++;
    r.attempt++;
    assert_int_equal(deliver(f, &former, 0), 0); /* after the queue has read the record */
    assert_int_equal(put(f, &r, &former), 0);
    assert_int_equal(count(f, JOB_OUTBOX_OPEN), 1);
    assert_int_equal(deliver(f, &former, 1), 0);
    assert_int_equal(f->run.state, RUN_QUEUED);
    assert_int_equal(put(f, &r, NULL), 0);
    assert_int_equal(count(f, JOB_OUTBOX_OPEN), 0);
    finish(&r, RUN_SUCCEEDED, T0 + 30);
    assert_int_equal(end_run(f, &r, 1), 0);
    const struct run_outbox o = f->run.outbox;
    assert_int_equal(o.len, 3);
    assert_true(o.entries[0].state == RUN_OUTBOX_DELIVERED && o.entries[0].end == RUN_FAILED);
    assert_true(o.entries[1].state == RUN_OUTBOX_DELIVERED && o.entries[1].attempt == 1);
    assert_true(o.entries[2].state == RUN_OUTBOX_WAITING && o.entries[2].attempt == 2);
    r.id.b[15]++;
    assert_int_equal(deliver(f, &r, 0), -ENOENT);
    unmake(f);
}

TEST(a_full_outbox_drops_finished_entries_first)
{
    struct run_outbox o = { .len = 0 };
    struct run_outbox_entry entry = { .kind = RUN_OUTBOX_CALLBACK };

    for (entry.attempt = 1; entry.attempt <= (uint16_t)(RUN_OUTBOX_MAX + 1); entry.attempt++) {
        entry.state = entry.attempt == 2 ? RUN_OUTBOX_FAILED : RUN_OUTBOX_WAITING;
        assert_true(run_outbox_add(&o, &entry));
    }
    assert_true(o.len == RUN_OUTBOX_MAX && o.entries[0].attempt == 1 && o.entries[1].attempt == 3);
    assert_true(run_outbox_add(&o, &entry));
    assert_true(o.len == RUN_OUTBOX_MAX && o.entries[0].attempt == 3);
}

static size_t retain(struct fixture *f, int64_t now_us)
{
    job_store_retain(f->s, NULL, now_us, STR(""), on_gone, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
    return f->n;
}

TEST(retention_keeps_runs_and_replicas_whose_outbox_is_open)
{
    struct fixture *f = make_with((struct job_store_config){
        .retention = { .age_ms = 1000, .failed_ms = 1000, .bytes = 1 } });
    const int64_t day_us = 86400 * INT64_C(1000000);
    const struct run open = ended_run(f, T0 + 10, 1);
    AUTO_BUF struct buf record = BUF_INIT(65536);
    struct job_replica copy = { .run = open, .full = true };
    struct json_w w;

    copy.run.id.b[15]++;
    copy.run.id.b[0]++;
    json_w_init(&w, &record, false);
    run_to_record(&w, &copy.run);
    copy.record = buf_str(&record);
    job_store_replicate(f->s, NULL, &copy, 1, on_done, f);
    await(f, 1);
    const struct run plain = ended_run(f, T0 + 20, 0);
    assert_int_equal(retain(f, T0 + day_us), 1);
    assert_true(ulid_eq(f->gone[0].id, plain.id));
    assert_int_equal(deliver(f, &open, 0), 0);
    assert_int_equal(retain(f, T0 + day_us), 1);
    assert_true(ulid_eq(f->gone[0].id, open.id));
    unmake(f);
}

/* ---- release 0.3.0 ---- */

static void in_callbacks_db(const struct fixture *f, const char *sql)
{
    char path[128];
    sqlite3 *c = NULL;

    (void)snprintf(path, sizeof path, "%s/callbacks.db", f->dir);
    assert_int_equal(sqlite3_open(path, &c), SQLITE_OK);
    assert_int_equal(sqlite3_exec(c, sql, NULL, NULL, NULL), SQLITE_OK);
    assert_int_equal(sqlite3_close(c), SQLITE_OK);
}

static void add_delivery(const struct fixture *f, const struct run *r, unsigned place,
                         enum run_outbox_state state)
{
    AUTO_BUF struct buf sql = BUF_INIT(65536);
    char id[ULID_TEXT_CAP];
    struct json_w w;

    ulid_format(r->id, id);
    (void)buf_addf(&sql,
                   "INSERT INTO delivery VALUES('%s.1.%u', 'first', 1, 'https://example.org/%u',"
                   " 'key', 'agent.run.failed', %d, 2, 503, '', 5, 6, 7, '{\"data\":",
                   id, place, place, (int)state);
    json_w_init(&w, &sql, false);
    run_to_json(&w, r);
    (void)buf_adds(&sql, "}')");
    in_callbacks_db(f, buf_cstr(&sql));
}

static void make_callbacks_db(const struct fixture *f)
{
    in_callbacks_db(
        f, "PRAGMA application_id = 1634165602; PRAGMA user_version = 1; PRAGMA journal_mode = WAL;"
           "CREATE TABLE delivery(id TEXT NOT NULL PRIMARY KEY, job, revision, url, secret, type,"
           " state, tries, status, detail, created, due, done, body);"
           "CREATE TABLE mark(name, value); INSERT INTO mark VALUES('seen', 1700000000000015)");
}

TEST(callbacks_of_release_0_3_move_into_their_runs)
{
    struct fixture *f = make();
    const struct run r = ended_run(f, T0 + 10, 0);
    struct job *spec =
        job_of("", "{\"image\":\"team/x:1\",\"callbacks\":[{\"url\":\"https://example.org/\"}]}");
    struct run unseen = new_run(f, "", T0);
    struct run removed = new_run(f, "first", T0);
    char path[128];

    finish(&removed, RUN_FAILED, T0 + 10);
    finish(&unseen, RUN_FAILED, T0 + 20);
    job_store_accept_run(f->s, NULL, &unseen, spec, STR(""), on_accept, f);
    job_free(spec);
    (void)snprintf(path, sizeof path, "%s/callbacks.db", f->dir);
    for (int start = 0; start < 2; start++) { /* as if the first had not removed the file */
        close_store(f);
        make_callbacks_db(f);
        add_delivery(f, &r, 0, RUN_OUTBOX_GONE);
        add_delivery(f, &r, 1, RUN_OUTBOX_WAITING);
        add_delivery(f, &removed, 2, RUN_OUTBOX_WAITING);
        add_delivery(f, &removed, 5, RUN_OUTBOX_WAITING);
        reopen(f);
        assert_int_equal(access(path, F_OK), -1);
        assert_int_equal(count(f, JOB_OUTBOX_OPEN), 3);
        assert_int_equal(get(f, r.id), 0);
        const struct run_outbox_entry *e = f->run.outbox.entries;
        assert_int_equal(f->run.outbox.len, 2);
        assert_true(e[0].state == RUN_OUTBOX_GONE && e[0].at_us == 7 && e[0].place == 0);
        assert_true(e[1].state == RUN_OUTBOX_WAITING && e[1].at_us == 6 && e[1].place == 1);
        assert_true(e[1].tries == 2 && e[1].status == 503 && e[1].end == RUN_FAILED);
        assert_int_equal(get(f, unseen.id), 0);
        assert_true(f->run.outbox.len == 1 && e[0].kind == RUN_OUTBOX_RECEIVERS);
        assert_int_equal(get(f, removed.id), 0);
        assert_true(f->run.outbox.len == 2 && e[0].place == 2 && e[1].place == 5);
        AUTO_JSON struct json_doc *doc = NULL;
        struct str url;
        assert_int_equal(json_parse(f->job->callbacks, strlen(f->job->callbacks), NULL, &doc, NULL),
                         0);
        assert_true(json_str(json_get(json_at(json_root(doc), 5), "url"), &url));
        assert_true(str_eqs(url, "https://example.org/5"));
    }
    unmake(f);
}

TEST(starts_of_jobs_of_release_0_3_move_into_their_runs)
{
    struct fixture *f = make();
    const struct run r = ended_run(f, T0 + 10, 0);

    close_store(f);
    in_db(f, "CREATE TABLE owed(seq INTEGER PRIMARY KEY, key, together, job, place, prior, run,"
             " attempt, succeeded);"
             "INSERT INTO owed SELECT NULL, 'a', 'a', 'next', 3, 'first', id, 1, 0 FROM run;"
             "INSERT INTO owed SELECT NULL, 'b', 'ab', 'both', 0, 'first', id, 0, 0 FROM run;"
             "INSERT INTO owed SELECT NULL, 'c', 'c', '', 0, 'first', id, 1, 0 FROM run;"
             "INSERT INTO owed VALUES(NULL, 'd', 'd', 'next', 3, 'first', zeroblob(16), 1, 0)");
    reopen(f);
    assert_int_equal(get(f, r.id), 0);
    const struct run_outbox_entry *e = f->run.outbox.entries;
    assert_int_equal(f->run.outbox.len, 3);
    assert_true(e[0].kind == RUN_OUTBOX_FOLLOWER && e[0].tries == 0 && e[0].attempt == 1);
    assert_int_equal(e[0].place, run_outbox_follower(STR("both"), 0));
    assert_int_equal(e[1].place, run_outbox_follower(STR("next"), 3));
    assert_true(e[1].tries == 1 && e[2].kind == RUN_OUTBOX_AFTER);
    close_store(f);
    in_db(f, "CREATE TABLE owed(gone)"); /* it is not there any more */
    unmake(f);
}
