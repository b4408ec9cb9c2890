/* Small payloads and outputs as rows of the store: when they are written, found and deleted. */
#include <errno.h>
#include <sqlite3.h>
#include <string.h>
#include <sys/stat.h>
#include <uv.h>

#include "agent/jobs/replica.h"
#include "tests/lib/cases.h"
#include "tests/unit/paper_store.h"

enum { SELF = 7, OTHER = 9, THIRD = 11 };

static struct job_body_key payload_of(const struct run *r)
{
    return (struct job_body_key){ r->id, JOB_BODY_PAYLOAD, 0 };
}

static struct job_body_key output_of(const struct run *r)
{
    return (struct job_body_key){ r->id, JOB_BODY_OUTPUT, r->attempt };
}

static void stage(struct fixture *f, struct job_body_key key, const char *text)
{
    assert_int_equal(job_store_stage_body(f->s, key, str_of(text), true), 0);
}

/* text NULL: there is no such body. */
static void expect(struct fixture *f, struct job_body_key key, const char *text)
{
    struct job_bodies *rows = job_store_bodies(f->s);
    AUTO_BODY struct body body = { .form = BODY_NONE };
    struct str bytes = STR("");

    assert_int_equal(job_bodies_read(rows, key, &body), text != NULL ? 0 : -ENOENT);
    (void)body_bytes(&body, &bytes);
    assert_true(str_eq(bytes, str_of(text != NULL ? text : "")));
    (void)job_bodies_unref(rows);
}

static void reopen(struct fixture *f, struct job_store_config cfg)
{
    close_store(f);
    open_store(f, cfg);
}

static uint64_t commits(const struct fixture *f)
{
    struct job_store_counters c;

    job_store_counters(f->s, &c);
    return c.commits;
}

static int end(struct fixture *f, const struct run *r)
{
    job_store_end_run(f->s, NULL, r, NULL, 0, on_run, f);
    await(f, 1);
    return f->status;
}

static void retain_all(struct fixture *f, int64_t now_us)
{
    do {
        job_store_retain(f->s, NULL, now_us, STR(""), on_gone, f);
        await(f, 1);
        assert_int_equal(f->status, 0);
    } while (f->more);
}

static enum job_replica_said replicate(struct fixture *f, const struct run *run,
                                       const char *payload, const char *output)
{
    AUTO_BUF struct buf text = BUF_INIT(65536);
    struct job_replica v = { .run = *run,
                             .full = true,
                             .spec = STR("{\"image\":\"team/x:1\"}"),
                             .payload = str_of(payload),
                             .output = str_of(output) };
    struct json_w w;

    json_w_init(&w, &text, false);
    run_to_record(&w, run);
    v.record = buf_str(&text);
    job_store_replicate(f->s, NULL, &v, 1, on_done, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
    return v.said;
}

static void count_kept(void *arg, struct job_body_key key)
{
    *(unsigned *)arg += key.kind == JOB_BODY_OUTPUT ? 1 : 0;
}

TEST(a_run_takes_two_commits)
{
    struct fixture *f = make();
    struct run r = new_run(f, "", T0);
    unsigned kept = 0;

    job_store_on_body_kept(f->s, count_kept, &kept);
    stage(f, payload_of(&r), "in");
    expect(f, payload_of(&r), "in");
    assert_int_equal(accept_run(f, &r, ""), 0);
    finish(&r, RUN_SUCCEEDED, T0 + 1);
    stage(f, output_of(&r), "out");
    assert_int_equal(kept, 0);
    assert_int_equal(end(f, &r), 0);
    assert_int_equal(kept, 1);
    assert_int_equal(commits(f), 2);
    reopen(f, (struct job_store_config){ 0 });
    expect(f, payload_of(&r), "in");
    expect(f, output_of(&r), "out");
    unmake(f);
}

TEST(a_payload_that_is_not_accepted_is_not_kept)
{
    struct fixture *f = make();
    struct run first = new_run(f, "", T0);
    struct run replay = new_run(f, "", T0);

    stage(f, payload_of(&first), "in");
    assert_int_equal(accept_run(f, &first, "key"), 0);
    stage(f, payload_of(&replay), "in");
    assert_int_equal(accept_run(f, &replay, "key"), 0);
    assert_true(f->replayed);
    expect(f, payload_of(&replay), NULL);
    job_store_forget(f->s, NULL, first.id, on_done, f);
    await(f, 1);
    expect(f, payload_of(&first), NULL);
    unmake(f);
}

TEST(an_end_is_not_durable_without_its_output)
{
    static char large[JOB_BODY_MAX];
    struct fixture *f = make_with((struct job_store_config){ .max_bytes = 192 * 1024 });
    struct run r = new_run(f, "", T0);

    memset(large, 'x', sizeof large - 1);
    assert_int_equal(accept_run(f, &r, ""), 0);
    for (int rc = 0; rc == 0;) {
        struct run filler = new_run(f, "", T0);
        stage(f, payload_of(&filler), large);
        rc = accept_run(f, &filler, "");
    }
    finish(&r, RUN_SUCCEEDED, T0 + 1);
    stage(f, output_of(&r), large);
    stage(f, (struct job_body_key){ r.id, JOB_BODY_SAMPLES, 1 }, large);
    assert_int_equal(end(f, &r), -ENOSPC);
    assert_int_equal(end(f, &r), -ENOSPC); /* the second try has the output again */
    expect(f, output_of(&r), large);
    assert_int_equal(get(f, r.id), 0);
    assert_false(run_is_ended(&f->run));
    unmake(f);
}

TEST(outputs_that_wait_for_the_disk_have_a_cap)
{
    static const char large[JOB_BODY_MAX];
    struct fixture *f = make();
    struct run r = new_run(f, "", T0);
    const struct str bytes = { large, sizeof large };

    while (job_store_stage_body(f->s, output_of(&r), bytes, false) == 0) {
        r.attempt++;
    }
    assert_int_equal(r.attempt - 1, 64 * 1024 * 1024 / JOB_BODY_MAX);
    while (--r.attempt != 0) {
        job_store_drop_body(f->s, output_of(&r));
    }
    assert_int_equal(job_store_stage_body(f->s, output_of(&r), bytes, false), 0);
    unmake(f);
}

TEST(an_output_for_another_node_is_written_only_when_it_has_to_wait)
{
    const struct job_store_config keep = { .retention = { .age_ms = 1000 } };
    struct fixture *f = make();
    struct run taken = new_run(f, "", T0);
    struct run waits = new_run(f, "", T0);
    struct run orphan = new_run(f, "", T0);

    stage(f, output_of(&taken), "a");
    job_store_drop_body(f->s, output_of(&taken));
    stage(f, output_of(&waits), "b");
    stage(f, output_of(&orphan), "c");
    assert_int_equal(commits(f), 0);
    reopen(f, keep);
    expect(f, output_of(&taken), NULL);
    expect(f, output_of(&waits), "b");
    job_store_drop_body(f->s, output_of(&waits));
    retain_all(f, sys_wall_us() - 5000000);
    expect(f, output_of(&waits), NULL);
    expect(f, output_of(&orphan), "c");
    retain_all(f, sys_wall_us() + 120000000);
    expect(f, output_of(&orphan), NULL);
    unmake(f);
}

TEST(an_executor_does_not_delete_the_output_of_its_copy)
{
    struct fixture *f = make();
    struct run r = new_run(f, "", T0);

    r.owner = OTHER;
    finish(&r, RUN_SUCCEEDED, T0 + 1);
    stage(f, output_of(&r), "out");
    assert_int_equal(replicate(f, &r, "in", "out"), JOB_REPLICA_KEPT);
    reopen(f, (struct job_store_config){ 0 });
    job_store_drop_body(f->s, output_of(&r));
    reopen(f, (struct job_store_config){ 0 });
    expect(f, output_of(&r), "out");
    unmake(f);
}

TEST(only_the_record_that_stands_has_its_output)
{
    struct fixture *f = make();
    struct run own = new_run(f, "", T0);
    struct run other = own;

    stage(f, payload_of(&own), "in");
    assert_int_equal(accept_run(f, &own, ""), 0);
    finish(&own, RUN_SUCCEEDED, T0 + 1);
    stage(f, output_of(&own), "ours");
    assert_int_equal(end(f, &own), 0);
    finish(&other, RUN_SUCCEEDED, T0 + 2);
    other.owner = OTHER;
    other.epoch = 2;
    assert_int_equal(replicate(f, &other, "", ""), JOB_REPLICA_DEMOTED);
    expect(f, output_of(&own), NULL);
    expect(f, payload_of(&own), "in");
    assert_int_equal(replicate(f, &other, "", "theirs"), JOB_REPLICA_KEPT);
    assert_int_equal(replicate(f, &own, "", "ours"), JOB_REPLICA_REFUSED);
    expect(f, output_of(&own), "theirs");
    other.owner = THIRD;
    other.epoch = 3; /* the same end, adopted */
    assert_int_equal(replicate(f, &other, "", ""), JOB_REPLICA_KEPT);
    expect(f, output_of(&own), "theirs");
    other.owner = OTHER;
    other.epoch = 4;
    other.ended_us++;
    assert_int_equal(replicate(f, &other, "", ""), JOB_REPLICA_KEPT);
    expect(f, output_of(&own), NULL);
    unmake(f);
}

TEST(version_3_has_its_copies_payloads_moved)
{
    struct fixture *f = make();
    struct run r = new_run(f, "", T0);

    r.owner = OTHER;
    assert_int_equal(replicate(f, &r, "", ""), JOB_REPLICA_KEPT);
    close_store(f);
    in_db(f, "DROP TABLE body; UPDATE copy SET payload = CAST('in' AS BLOB);"
             " DROP INDEX run_outbox; ALTER TABLE run DROP COLUMN outbox;"
             " DROP INDEX copy_outbox; ALTER TABLE copy DROP COLUMN outbox;"
             " ALTER TABLE job_revision DROP COLUMN applied_by; PRAGMA user_version = 3;");
    open_store(f, (struct job_store_config){ 0 });
    job_replica_take_over(&r, SELF, NULL, 0);
    job_store_adopt(f->s, NULL, &r, on_done, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
    expect(f, payload_of(&r), "in");
    unmake(f);
}

static uint64_t file_bytes(const struct fixture *f)
{
    char path[128];
    struct stat st;

    (void)snprintf(path, sizeof path, "%s/agent.db", f->dir);
    assert_int_equal(stat(path, &st), 0);
    return (uint64_t)st.st_size;
}

TEST(retention_gives_pages_back)
{
    enum { RUNS = 300 };
    static char large[JOB_BODY_MAX];
    struct fixture *f = make_with((struct job_store_config){ .retention = { .age_ms = 1000 } });
    struct run r;

    memset(large, 'x', sizeof large - 1);
    for (int i = 0; i < RUNS; i++) {
        r = new_run(f, "", T0);
        finish(&r, RUN_SUCCEEDED, T0 + 1);
        stage(f, payload_of(&r), large);
        job_store_accept_run(f->s, NULL, &r, NULL, STR(""), on_accept, f);
    }
    await(f, RUNS);
    assert_true(file_bytes(f) > (uint64_t)RUNS / 2 * JOB_BODY_MAX);
    retain_all(f, T0 + 2000000);
    expect(f, payload_of(&r), NULL);
    assert_true(file_bytes(f) < (uint64_t)2 * 1024 * 1024);
    unmake(f);
}
