/* Copies of other nodes' runs in the store: what becomes of them when records cross. */
#include <errno.h>
#include <sqlite3.h>
#include <string.h>
#include <uv.h>

#include "agent/jobs/replica.h"
#include "agent/jobs/uv_store_replicas.h"
#include "tests/lib/cases.h"
#include "tests/unit/paper_store.h"

enum { SELF = 7 };

/* A record on its way in, as its sender would write it. full: with document and payload. */
static struct job_replica receive(struct fixture *f, const struct run *run, const char *payload,
                                  bool is_forwarded)
{
    AUTO_BUF struct buf text = BUF_INIT(65536);
    struct job_replica v = { .run = *run,
                             .full = payload != NULL,
                             .is_forwarded = is_forwarded,
                             .own = run->owner == SELF,
                             .spec = STR("{\"image\":\"team/x:1\"}") };
    struct json_w w;

    json_w_init(&w, &text, false);
    run_to_record(&w, run);
    v.record = buf_str(&text);
    v.payload = str_of(payload != NULL ? payload : "");
    job_store_replicate(f->s, NULL, &v, 1, on_done, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
    return v;
}

static struct job_replica replicate(struct fixture *f, const struct run *run, const char *payload)
{
    return receive(f, run, payload, false);
}

static int adopt(struct fixture *f, struct run run)
{
    job_replica_take_over(&run, SELF, NULL, 0);
    job_store_adopt(f->s, NULL, &run, on_done, f);
    await(f, 1);
    return f->status;
}

/* Its owner is not dead after all: the end comes while the run is being taken over. */
TEST(an_end_is_not_taken_over)
{
    struct fixture *f = make();
    struct run r = new_run(f, "", T0);

    r.owner = 9;
    assert_int_equal(replicate(f, &r, "x").said, JOB_REPLICA_KEPT);
    struct run before = r;
    finish(&r, RUN_SUCCEEDED, T0 + 1);
    assert_int_equal(replicate(f, &r, NULL).said, JOB_REPLICA_KEPT);
    assert_int_equal(adopt(f, before), -ESTALE);
    assert_int_equal(get(f, r.id), -ENOENT);
    unmake(f);
}

static uv_sem_t reader_is_between, reader_may_go_on;
static size_t batched_len;

/* Holds the store's reader back when it has read a batch's own runs, and turns to the copies. */
static int on_statement(unsigned kind, void *arg, void *statement, void *sql)
{
    if (strstr(sql, "FROM copy WHERE id > ? AND id <= ?") != NULL) {
        uv_sem_post(&reader_is_between);
        uv_sem_wait(&reader_may_go_on);
    }
    return 0;
}

static int on_connection(sqlite3 *c, char **error, const struct sqlite3_api_routines *api)
{
    return sqlite3_trace_v2(c, SQLITE_TRACE_STMT, on_statement, NULL);
}

static void on_batched(void *arg, int status, const struct job_store_batched *v, size_t len)
{
    batched_len = len;
    on_done(arg, status);
}

/* A batch that missed the run would make it a second time. */
TEST(a_run_that_is_taken_over_during_a_read_is_found_once)
{
    assert_int_equal(uv_sem_init(&reader_is_between, 0), 0);
    assert_int_equal(uv_sem_init(&reader_may_go_on, 0), 0);
    assert_int_equal(sqlite3_auto_extension((void (*)(void))on_connection), SQLITE_OK);
    struct fixture *f = make();
    struct run r = new_run(f, "j", T0);

    sqlite3_reset_auto_extension();
    r.owner = 9;
    r.batch_len = r.batch_index = 1;
    assert_int_equal(replicate(f, &r, "x").said, JOB_REPLICA_KEPT);
    job_store_batched(f->s, NULL, run_batch(&r), 1, on_batched, f);
    uv_sem_wait(&reader_is_between);
    const int adopted = adopt(f, r);
    uv_sem_post(&reader_may_go_on);
    await(f, 1);
    assert_int_equal(adopted, 0);
    assert_int_equal(f->status, 0);
    assert_int_equal(batched_len, 1);
    unmake(f);
    uv_sem_destroy(&reader_is_between);
    uv_sem_destroy(&reader_may_go_on);
}

static int steps_of_lists;

static int on_statement_end(unsigned kind, void *arg, void *statement, void *took)
{
    if (strstr(sqlite3_sql(statement), "SELECT record FROM copy") != NULL) {
        steps_of_lists += sqlite3_stmt_status(statement, SQLITE_STMTSTATUS_VM_STEP, 1);
    }
    return 0;
}

static int count_steps(sqlite3 *c, char **error, const struct sqlite3_api_routines *api)
{
    return sqlite3_trace_v2(c, SQLITE_TRACE_PROFILE, on_statement_end, NULL);
}

/* Every node lists these once a minute, and a leaving node once a second. */
TEST(unfinished_copies_are_listed_without_reading_the_ended_ones)
{
    enum { ENDED = 200 };
    assert_int_equal(sqlite3_auto_extension((void (*)(void))count_steps), SQLITE_OK);
    struct fixture *f = make();
    struct run last = { .owner = 0 };

    sqlite3_reset_auto_extension();
    for (uint32_t i = 0; i < ENDED + 3; i++) {
        struct run r = new_run(f, "j", T0 + i);
        r.owner = 1000 - i;
        if (i >= 3) {
            finish(&r, RUN_SUCCEEDED, T0 + i + 1);
        }
        assert_int_equal(replicate(f, &r, "x").said, JOB_REPLICA_KEPT);
    }
    for (size_t left = 3; left != 0; left--) {
        job_store_all_replicas(f->s, NULL, last.owner, last.id, 10, on_runs, f);
        await(f, 1);
        assert_int_equal(f->n, left);
        last = f->runs[0];
    }
    assert_in_range(steps_of_lists, 1, ENDED);
    unmake(f);
}

/* Two owners in a split: one ended the run and lost its disk, the other told it its own record. */
TEST(who_forgot_an_end_hears_of_it)
{
    struct fixture *f = make();
    struct run r = new_run(f, "", T0);

    r.epoch = 2;
    r.owner = 9;
    assert_int_equal(replicate(f, &r, "x").said, JOB_REPLICA_KEPT);
    struct run before = r;
    r.owner = SELF;
    finish(&r, RUN_SUCCEEDED, T0 + 1);
    assert_int_equal(replicate(f, &r, NULL).said, JOB_REPLICA_KEPT);
    assert_int_equal(adopt(f, before), -ESTALE);
    unmake(f);
}

static void on_copy(void *arg, int status, const struct run *run, const struct job *spec,
                    struct str payload)
{
    struct fixture *f = arg;

    (void)str_copy(f->names[0], sizeof f->names[0], payload);
    if (status == 0) {
        f->run = *run;
    }
    on_done(arg, status);
}

static int read_replica(struct fixture *f, struct ulid id)
{
    job_store_get_replica(f->s, NULL, id, on_copy, f);
    await(f, 1);
    return f->status;
}

TEST(a_late_message_undoes_nothing_but_brings_its_cancel)
{
    struct fixture *f = make();
    struct run late = new_run(f, "", T0);

    late.owner = 9;
    late.seq = 1;
    struct run running = late;
    running.state = RUN_RUNNING;
    running.seq = 2;
    assert_int_equal(replicate(f, &running, "x").said, JOB_REPLICA_KEPT);
    assert_int_equal(replicate(f, &late, NULL).said, JOB_REPLICA_REFUSED);
    late.cancel_asked = 1;
    assert_true(receive(f, &late, NULL, true).owner_lacks_cancel);
    assert_int_equal(read_replica(f, late.id), 0);
    assert_true(f->run.state == RUN_RUNNING && f->run.cancel_asked);
    unmake(f);
}

TEST(an_owner_that_sends_no_seq_is_followed_in_the_order_of_arrival)
{
    struct fixture *f = make();
    struct run queued = new_run(f, "", T0);

    queued.owner = 9;
    struct run placed = queued;
    placed.state = RUN_PLACED;
    placed.seq = 5;
    assert_int_equal(replicate(f, &placed, "x").said, JOB_REPLICA_KEPT);
    assert_int_equal(replicate(f, &queued, NULL).said, JOB_REPLICA_KEPT);
    assert_int_equal(read_replica(f, queued.id), 0);
    assert_int_equal(f->run.state, RUN_QUEUED);
    unmake(f);
}

TEST(a_record_is_never_stored_with_the_payload_of_another_creation)
{
    struct fixture *f = make();
    struct run first = new_run(f, "", T0);

    first.owner = 9;
    first.payload_bytes = 1;
    first.payload_checksum = run_compute_checksum(STR("1"));
    struct run second = first;
    second.owner = 11;
    second.epoch = 2;
    second.payload_checksum = run_compute_checksum(STR("2"));
    assert_int_equal(replicate(f, &first, "1").said, JOB_REPLICA_KEPT);
    assert_int_equal(replicate(f, &second, NULL).said, JOB_REPLICA_WANTED);
    assert_int_equal(replicate(f, &second, "2").said, JOB_REPLICA_KEPT);
    assert_int_equal(replicate(f, &first, "1").said, JOB_REPLICA_REFUSED);
    assert_int_equal(read_replica(f, first.id), 0);
    assert_int_equal(f->run.epoch, 2);
    assert_string_equal(f->names[0], "2");
    unmake(f);
}

/* A refusal has no document, and the new owner may not know of this node. */
TEST(an_owner_yields_to_a_record_of_another_revision)
{
    struct fixture *f = make();
    struct run r = new_run(f, "", T0);

    assert_int_equal(accept_run(f, &r, ""), 0);
    r.owner = 9;
    r.epoch = 2;
    r.revision++;
    assert_int_equal(replicate(f, &r, NULL).said, JOB_REPLICA_WANTED);
    assert_int_equal(receive(f, &r, NULL, true).said, JOB_REPLICA_DEMOTED);
    assert_int_equal(get(f, r.id), -ENOENT);
    assert_int_equal(read_replica(f, r.id), -ENOENT);
    unmake(f);
}

/* The disk is from a backup, and the run was retried with another revision since. */
TEST(an_owner_does_not_restore_an_end_of_another_revision)
{
    struct fixture *f = make();
    struct run r = new_run(f, "", T0);

    r.owner = SELF;
    assert_int_equal(accept_run(f, &r, ""), 0);
    r.epoch = r.attempt = 2;
    r.user_retries = 1;
    r.revision++;
    finish(&r, RUN_SUCCEEDED, T0 + 1);
    assert_int_equal(receive(f, &r, NULL, true).said, JOB_REPLICA_DEMOTED);
    assert_int_equal(get(f, r.id), -ENOENT);
    unmake(f);
}

/* It learns first that another node owns the run now, and is then sent all of it: whoever takes the
 * run over again needs its payload. */
TEST(who_gave_a_run_up_gets_its_payload)
{
    struct fixture *f = make();
    struct run r = new_run(f, "", T0);

    assert_int_equal(accept_run(f, &r, ""), 0);
    r.owner = 9;
    r.epoch = 2;
    assert_int_equal(replicate(f, &r, NULL).said, JOB_REPLICA_DEMOTED);
    assert_int_equal(replicate(f, &r, "payload").said, JOB_REPLICA_KEPT);
    job_store_get_replica(f->s, NULL, r.id, on_copy, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
    assert_string_equal(f->names[0], "payload");
    assert_int_equal(adopt(f, r), 0);
    unmake(f);
}

/* An end that did not stand is kept as long as the run. */
TEST(an_end_that_did_not_stand_goes_with_its_run)
{
    struct fixture *f = make_with((struct job_store_config){ .retention = { .age_ms = 1000 } });
    struct run r = new_run(f, "", T0);

    assert_int_equal(accept_run(f, &r, ""), 0);
    struct run other = r;
    r.epoch = 2;
    finish(&r, RUN_SUCCEEDED, T0 + 1);
    assert_int_equal(put(f, &r, NULL), 0);
    other.owner = 9;
    finish(&other, RUN_SUCCEEDED, T0 + 2);
    assert_int_equal(replicate(f, &other, NULL).said, JOB_REPLICA_REFUSED);
    assert_int_equal(get(f, r.id), 0);
    assert_int_equal(f->run.merged, 1);
    job_store_retain(f->s, NULL, T0 + 5000000, STR(""), on_gone, f);
    await(f, 1);
    assert_int_equal(f->n, 1);
    /* Were it there again, nothing would be known of it. */
    assert_int_equal(accept_run(f, &r, ""), 0);
    assert_int_equal(get(f, r.id), 0);
    assert_int_equal(f->run.merged, 0);
    unmake(f);
}

TEST(a_run_that_a_batch_created_beside_its_replica_is_given_up)
{
    struct fixture *f = make();
    struct run own = new_run(f, "", T0);

    own.batch_index = own.batch_len = 1;
    own.owner = SELF;
    struct run theirs = own;
    theirs.owner = 9;
    theirs.epoch = 2;
    assert_int_equal(replicate(f, &theirs, "").said, JOB_REPLICA_KEPT);
    assert_int_equal(accept_run(f, &own, ""), 0);
    assert_int_equal(replicate(f, &theirs, NULL).said, JOB_REPLICA_DEMOTED);
    assert_int_equal(get(f, own.id), -ENOENT);
    unmake(f);
}

static bool is_node_owed(struct fixture *f, uint32_t node, uint64_t disk_id)
{
    struct job_disk disk = { .node = node, .disk = disk_id };

    job_store_note_disks(f->s, NULL, &disk, 1, on_done, f);
    await(f, 1);
    assert_int_equal(f->status, 0);
    return disk.is_owed;
}

/* A returning owner compares a run only with its replica nodes, and the adopter need not be one. */
TEST(a_replica_node_remembers_whose_ended_run_was_adopted)
{
    struct fixture *f = make();
    struct run r = new_run(f, "", T0);
    struct job_owed page = { .node = 9, .len = 1, .v = { r.id } };

    r.owner = 9;
    finish(&r, RUN_SUCCEEDED, T0 + 1);
    assert_int_equal(replicate(f, &r, "x").said, JOB_REPLICA_KEPT);
    assert_false(is_node_owed(f, 9, 1));
    r.owner = 11;
    r.epoch++;
    assert_int_equal(replicate(f, &r, NULL).said, JOB_REPLICA_KEPT);
    close_store(f);
    open_store(f, (struct job_store_config){ 0 });
    f->answers = 0;
    assert_true(is_node_owed(f, 9, 1));
    assert_true(is_node_owed(f, 9, 1)); /* until it has confirmed */
    assert_false(is_node_owed(f, 11, 1));
    job_store_list_owed(f->s, NULL, 9, (struct ulid){}, on_runs, f);
    await(f, 1);
    assert_true(f->n == 1 && f->runs[0].owner == 11);
    job_store_clear_owed(f->s, NULL, &page, on_done, f);
    await(f, 1);
    assert_false(is_node_owed(f, 9, 1));
    unmake(f);
}

TEST(a_former_owner_with_a_new_disk_is_owed_nothing)
{
    struct fixture *f = make();
    struct run r = new_run(f, "", T0);

    r.owner = 9;
    assert_int_equal(replicate(f, &r, "x").said, JOB_REPLICA_KEPT);
    assert_int_equal(adopt(f, r), 0);
    assert_true(is_node_owed(f, 9, 1));
    assert_false(is_node_owed(f, 9, 2));
    unmake(f);
}

TEST(a_retried_run_is_no_surplus_replica_of_a_higher_epoch)
{
    struct fixture *f = make();
    struct run retried = new_run(f, "", T0);
    struct job_replica surplus = { .run = retried, .gone = true };

    retried.owner = 9;
    retried.epoch = 2;
    retried.user_retries = 1;
    assert_int_equal(replicate(f, &retried, "x").said, JOB_REPLICA_KEPT);
    surplus.run.owner = 11;
    surplus.run.epoch = 3;
    finish(&surplus.run, RUN_SUCCEEDED, T0 + 1);
    job_store_replicate(f->s, NULL, &surplus, 1, on_done, f);
    await(f, 1);
    assert_int_equal(surplus.said, JOB_REPLICA_REFUSED);
    assert_int_equal(read_replica(f, retried.id), 0);
    unmake(f);
}
