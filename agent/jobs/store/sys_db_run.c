/* This node's own runs and their idempotency keys in the database. */
#include <errno.h>

#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/replica.h"
#include "agent/jobs/store/sys_db_internal.h"
#include "common/mem.h"

enum { RECORD_USUAL = 2560 };

/* The columns of a stored run that writes need. */
struct head {
    char job[RUN_JOB_CAP];
    uint32_t revision;
    enum run_state state;
    uint32_t epoch;
    uint32_t attempt;
    bool ended;
    int64_t bytes;
    int64_t created_us;
};

static int head_get(struct job_db *db, const struct ulid *id, struct head *ret)
{
    int bad = 0;
    bool found;

    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_RUN_HEAD);
    job_db_bind_id(&u, id);
    found = sys_sqlite_row(&u);
    if (found) {
        bad = str_copy(ret->job, sizeof ret->job, sys_sqlite_column(&u, 0)) != 0 ||
              run_state_parse(sys_sqlite_column(&u, 2), &ret->state) != 0;
        ret->revision = (uint32_t)sqlite3_column_int64(u.st, 1);
        ret->epoch = (uint32_t)sqlite3_column_int64(u.st, 3);
        ret->attempt = (uint32_t)sqlite3_column_int64(u.st, 4);
        ret->ended = sqlite3_column_int64(u.st, 5) > 0;
        ret->bytes = sqlite3_column_int64(u.st, 6);
        ret->created_us = sqlite3_column_int64(u.st, 7);
    }
    int r = sys_sqlite_end(&u);
    if (r != 0) {
        return r;
    }
    return !found ? -ENOENT
           : bad  ? err_say(&db->sql.error, -EBADMSG, "the database has an invalid record of a run")
                  : 0;
}

/* Estimates the disk space of an ended run; 0 for any other run. The formula may change, because
 * totals use the value that was stored with each row. */
static int64_t kept_bytes(const struct run *r)
{
    uint64_t started = r->started_us != 0 || r->attempt == 0 ? r->attempt : r->attempt - 1;
    const bool is_row = r->files_bytes == 0 && r->output_bytes + r->log_bytes <= JOB_BODY_MAX;
    uint64_t sum = r->payload_bytes + r->output_bytes + r->log_bytes + r->files_bytes +
                   JOB_STORE_RECORD_BYTES +
                   started * (is_row ? JOB_STORE_ROW_BYTES : JOB_STORE_ATTEMPT_BYTES);

    return run_is_ended(r) ? (int64_t)(sum & INT64_MAX) : 0;
}

enum job_outbox_level job_db_outbox_level(const struct run *r)
{
    if (run_has_open_outbox(r)) {
        return JOB_OUTBOX_OPEN;
    }
    for (size_t i = 0; i < r->outbox.len; i++) {
        if (r->outbox.entries[i].kind == RUN_OUTBOX_CALLBACK) {
            return JOB_OUTBOX_CALLED;
        }
    }
    return JOB_OUTBOX_NONE;
}

int job_db_record(const struct run *r, struct buf *out)
{
    struct json_w w;

    (void)buf_reserve(out, RECORD_USUAL);
    json_w_init(&w, out, false);
    run_to_record(&w, r);
    return buf_error(out);
}

int job_db_read_run(struct sys_sqlite_use *u, int column, struct run *ret)
{
    struct str text = sys_sqlite_column(u, column);
    AUTO_JSON struct json_doc *doc = NULL;
    int r = json_parse(text.p, text.n, NULL, &doc, &u->db->error);

    r = r != 0 ? r : run_from_json(json_root(doc), ret, &u->db->error);
    return r == 0 ? 0 : -EBADMSG;
}

/* --- idempotency keys --- */

static int known_run(struct job_db *db, const struct run *run, struct str key, bool *ret_known,
                     bool *ret_same, struct run *ret)
{
    int r = 0;
    const int64_t day_us = (int64_t)JOB_STORE_KEY_HOURS * 3600 * 1000000;

    *ret_known = false;
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_KEY_GET);
    sys_sqlite_bind_text(&u, key);
    sys_sqlite_bind_i64(&u, run->created_us - day_us);
    if (sys_sqlite_row(&u)) {
        struct str hash = sys_sqlite_column(&u, 0);
        *ret_known = true;
        *ret_same =
            hash.n == sizeof run->request_hash && memcmp(hash.p, run->request_hash, hash.n) == 0;
        r = job_db_read_run(&u, 1, ret);
    }
    int end = sys_sqlite_end(&u);
    return end != 0 ? end : r;
}

static int key_put(struct job_db *db, const struct run *run, struct str key)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_KEY_PUT);
    sys_sqlite_bind_text(&u, key);
    sys_sqlite_bind_blob(&u,
                         (struct str){ (const char *)run->request_hash, sizeof run->request_hash });
    job_db_bind_id(&u, &run->id);
    sys_sqlite_bind_i64(&u, run->created_us);
    return sys_sqlite_run(&u);
}

/* --- writes --- */

static int run_add(struct job_db *db, const struct run *run, struct str spec)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_DB_RECORD_MAX);
    int r = job_db_record(run, &text);

    if (r != 0) {
        return r;
    }
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_RUN_ADD);
    job_db_bind_id(&u, &run->id);
    sys_sqlite_bind_text(&u, str_of(run->job));
    sys_sqlite_bind_i64(&u, run->revision);
    sys_sqlite_bind_text(&u, str_of(run_state_name((enum run_state)run->state)));
    sys_sqlite_bind_i64(&u, run->epoch);
    sys_sqlite_bind_i64(&u, run->attempt);
    sys_sqlite_bind_i64(&u, run->created_us);
    sys_sqlite_bind_i64(&u, run_is_ended(run) ? run->ended_us : 0);
    sys_sqlite_bind_i64(&u, kept_bytes(run));
    sys_sqlite_bind_text(&u, buf_str(&text));
    sys_sqlite_bind_text(&u, spec);
    sys_sqlite_bind_i64(&u, job_db_outbox_level(run));
    (void)sys_sqlite_row(&u);
    bool taken = (u.rc & 0xff) == SQLITE_CONSTRAINT;
    r = sys_sqlite_end(&u);
    r = r != 0 ? r : job_db_put_step(db, run);
    return taken ? -EALREADY : r != 0 ? r : job_db_index_row_put(db, JOB_DB_OWN, run);
}

/* Another node may have created a key's run too, and sent its replica here meanwhile. Returns
 * -ESTALE if that record wins. */
static int drop_other_creation(struct job_db *db, const struct run *run)
{
    struct run other;
    const int r = job_db_read_one(db, JOB_ST_REPLICA_GET, &run->id, &other);

    if (r != 0) {
        return r == -ENOENT ? 0 : r;
    }
    return job_replica_cmp(&other, run) > 0 ? -ESTALE : job_db_drop_replica(db, &run->id);
}

int job_db_accept(struct job_db *db, const struct run *run, struct str spec, struct str key,
                  bool *ret_replayed, struct run *ret_known)
{
    bool known = false;
    bool same = false;
    int r = key.n != 0 ? known_run(db, run, key, &known, &same, ret_known) : 0;

    *ret_replayed = known && same;
    if (r != 0 || known) {
        return r != 0 ? r : same ? 0 : -EEXIST;
    }
    r = run_is_of_batch(run) && run->attempt > 1 ? job_db_drop_replica(db, &run->id) : 0;
    r = r != 0 || !run_is_of_batch(run) ? r : job_db_refuse_deleted(db, &run->id);
    if (r == 0 && key.n != 0) {
        r = drop_other_creation(db, run);
    }
    r = r != 0 ? r : run_add(db, run, spec);
    r = r != 0 ? r
               : job_db_count(db, run->job, run->revision, (enum run_state)run->state,
                              run_is_batch(run), 1, run->created_us);
    if (r == 0) {
        job_db_add_bytes(db, JOB_DB_KEPT, run->job, run->ended_us, kept_bytes(run));
    }
    return r != 0 || key.n == 0 ? r : key_put(db, run, key);
}

static int attempt_put(struct job_db *db, const struct run *former)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_DB_RECORD_MAX);
    int r = job_db_record(former, &text);

    if (r != 0) {
        return r;
    }
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_ATTEMPT_PUT);
    job_db_bind_id(&u, &former->id);
    sys_sqlite_bind_i64(&u, former->attempt);
    sys_sqlite_bind_text(&u, buf_str(&text));
    return sys_sqlite_run(&u);
}

static int run_put(struct job_db *db, const struct run *run)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_DB_RECORD_MAX);
    int r = job_db_record(run, &text);

    if (r != 0) {
        return r;
    }
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_RUN_PUT);
    sys_sqlite_bind_text(&u, str_of(run_state_name((enum run_state)run->state)));
    sys_sqlite_bind_i64(&u, run->epoch);
    sys_sqlite_bind_i64(&u, run->attempt);
    sys_sqlite_bind_i64(&u, run_is_ended(run) ? run->ended_us : 0);
    sys_sqlite_bind_i64(&u, kept_bytes(run));
    sys_sqlite_bind_text(&u, buf_str(&text));
    sys_sqlite_bind_i64(&u, job_db_outbox_level(run));
    job_db_bind_id(&u, &run->id);
    return sys_sqlite_run(&u);
}

int job_db_outbox_get(struct job_db *db, const struct ulid *id, struct run_outbox *outbox)
{
    struct run stored;
    const int r = job_db_read_one(db, JOB_ST_OUTBOX_GET, id, &stored);

    if (r == 0 && stored.outbox.version > outbox->version) {
        *outbox = stored.outbox;
    }
    return r == -ENOENT ? 0 : r;
}

/* Writes the run's record, but keeps the stored outbox (pending call-backs and job starts) if that
 * is newer. The queue knows a retried run's outbox only as it was at the retry. */
static int run_put_keeping_outbox(struct job_db *db, const struct run *run)
{
    struct run merged = *run;
    const int r = job_db_outbox_get(db, &run->id, &merged.outbox);

    return r != 0 ? r : run_put(db, &merged);
}

static int replace_run(struct job_db *db, const struct head *h, const struct run *run,
                       const struct run *former)
{
    int r = 0;

    if (h->state != run->state) {
        r = job_db_count(db, h->job, h->revision, h->state, run_is_batch(run), -1, 0);
        r = r != 0 ? r
                   : job_db_count(db, h->job, h->revision, (enum run_state)run->state,
                                  run_is_batch(run), 1, h->created_us);
    }
    job_db_add_bytes(db, JOB_DB_KEPT, run->job, run->ended_us, kept_bytes(run) - h->bytes);
    r = r != 0 || former == NULL ? r : attempt_put(db, former);
    r = r != 0 ? r : job_db_index_row_put(db, JOB_DB_OWN, run);
    return r != 0                       ? r
           : h->ended || h->attempt > 1 ? run_put_keeping_outbox(db, run)
                                        : run_put(db, run);
}

int job_db_put(struct job_db *db, const struct run *run, const struct run *former)
{
    struct head h;
    int r = head_get(db, &run->id, &h);

    if (r != 0) {
        return r;
    }
    bool older = run->epoch < h.epoch || (run->epoch == h.epoch && run->attempt < h.attempt);
    bool same = run->epoch == h.epoch && run->attempt == h.attempt;
    if (older || (same && h.ended && !run_is_ended(run))) {
        return -ESTALE;
    }
    return replace_run(db, &h, run, former);
}

int job_db_put_earlier_end(struct job_db *db, const struct run *run)
{
    struct head h;
    int r = head_get(db, &run->id, &h);

    if (r != 0) {
        return r;
    }
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_ATTEMPTS_DELETE_FROM);
    job_db_bind_id(&u, &run->id);
    sys_sqlite_bind_i64(&u, run->attempt);
    r = sys_sqlite_run(&u);
    return r != 0 ? r : replace_run(db, &h, run, NULL);
}

int job_db_revise(struct job_db *db, const struct run *run, struct str spec)
{
    const bool is_batch = run_is_batch(run);
    struct head h;
    int r = head_get(db, &run->id, &h);

    r = r != 0 ? r : job_db_count(db, h.job, h.revision, h.state, is_batch, -1, 0);
    r = r != 0 ? r : job_db_count(db, h.job, run->revision, h.state, is_batch, 1, h.created_us);
    if (r != 0) {
        return r;
    }
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_RUN_REVISE);
    sys_sqlite_bind_i64(&u, run->revision);
    sys_sqlite_bind_text(&u, spec);
    job_db_bind_id(&u, &run->id);
    return sys_sqlite_run(&u);
}

int job_db_delete_run(struct job_db *db, const struct ulid *id)
{
    static const enum job_db_statement deletes[] = { JOB_ST_ATTEMPTS_DELETE, JOB_ST_RUN_DELETE };
    struct head h;
    bool is_batch = false;
    int r = head_get(db, id, &h);

    r = r != 0 ? r : job_db_index_row_is_batch(db, id, &is_batch);
    r = r != 0 ? r : job_db_count(db, h.job, h.revision, h.state, is_batch, -1, 0);
    if (r == 0) {
        job_db_add_bytes(db, JOB_DB_KEPT, h.job, 0, -h.bytes);
    }
    r = r != 0 ? r : job_db_index_row_delete(db, JOB_DB_OWN, id);
    for (size_t i = 0; r == 0 && i < ARRAY_LEN(deletes); i++) {
        struct sys_sqlite_use u = sys_sqlite_use(&db->sql, deletes[i]);
        job_db_bind_id(&u, id);
        r = sys_sqlite_run(&u);
    }
    return r;
}

/* --- reads --- */

int job_db_get(struct job_db *db, const struct ulid *id, struct run *ret, struct job **ret_spec)
{
    struct job *spec = NULL;
    int r = 0;

    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_RUN_GET);
    job_db_bind_id(&u, id);
    bool found = sys_sqlite_row(&u);
    if (found) {
        struct str text = sys_sqlite_column(&u, 1);
        r = job_db_read_run(&u, 0, ret);
        if (r == 0 && text.n != 0 && ret_spec != NULL) {
            r = job_parse_stored(text, &spec, &db->sql.error);
            r = r == 0 ? 0 : -EBADMSG;
        }
    }
    int end = sys_sqlite_end(&u);
    r = end != 0 ? end : !found ? -ENOENT : r;
    r = r != 0 ? r : job_db_merged(db, id, &ret->merged);
    if (r != 0 || ret_spec == NULL) {
        job_free(spec);
        return r;
    }
    if (spec == NULL && ret->job[0] != '\0') {
        r = job_db_get_job(db, str_of(ret->job), ret->revision, &spec);
        r = r == -ENOENT ? 0 : r;
    }
    if (spec != NULL) {
        spec->revision = ret->revision;
    }
    *ret_spec = spec;
    return r;
}

int job_db_read_runs(struct sys_sqlite_use *u, size_t limit, struct run *runs, size_t *ret_n,
                     bool *ret_more)
{
    size_t n = 0;
    bool more = false;
    int r = 0;

    while (r == 0 && !more && sys_sqlite_row(u)) {
        if (n == limit) {
            more = true;
        } else {
            r = job_db_read_run(u, 0, &runs[n]);
            n++;
        }
    }
    *ret_n = r == 0 ? n : 0;
    if (ret_more != NULL) {
        *ret_more = more;
    }
    int end = sys_sqlite_end(u);
    return end != 0 ? end : r;
}

int job_db_live(struct job_db *db, const struct ulid *after, size_t limit, struct run *runs,
                size_t *ret_n, bool *ret_more)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_RUN_LIVE);
    job_db_bind_id(&u, after);
    sys_sqlite_bind_i64(&u, (int64_t)limit + 1);
    return job_db_read_runs(&u, limit, runs, ret_n, ret_more);
}

int job_db_attempts(struct job_db *db, const struct ulid *id, size_t limit, struct run *runs,
                    size_t *ret_n)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_ATTEMPTS);
    job_db_bind_id(&u, id);
    sys_sqlite_bind_i64(&u, (int64_t)limit);
    return job_db_read_runs(&u, limit, runs, ret_n, NULL);
}

int job_db_delete_belongings(struct job_db *db, const struct job_store_gone *gone, size_t n)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < n; i++) {
        struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_MERGED_DELETE);
        job_db_bind_id(&u, &gone[i].id);
        r = sys_sqlite_run(&u);
        r = r != 0 ? r : job_db_bodies_delete(db, &gone[i].id);
        r = r != 0 ? r : job_db_forget_large_files(db, &gone[i].id);
        r = r != 0 ? r : job_db_clear_owed_run(db, &gone[i].id);
        r = r != 0 ? r : job_db_forget_read(db, &gone[i].id);
    }
    return r;
}
