/* Release 0.3.0 kept pending job starts and call-backs outside the runs' records: in the table
 * `owed` of agent.db, and in callbacks.db. The first start after an upgrade moves both into the
 * runs' outboxes, and removes them. An interrupted import is repeated at the next start, and adds
 * no entry twice. */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/store/sys_db_internal.h"

enum {
    CALLBACKS_APPLICATION_ID = 0x61676362, /* "agcb" */
    CALLBACKS_VALUE_MAX = 1024 * 1024,
    RECEIVERS_MAX = 8, /* the most call-backs in one document */
};

enum { ST_HAS_STARTS, ST_STARTS, ST_CALLERS, ST_DELIVERIES, ST_RECEIVER, ST_SEEN, ST_COUNT_ };

static const char *const statements[ST_COUNT_] = {
    /* Statements for agent.db. */
    [ST_HAS_STARTS] = "SELECT 1 FROM sqlite_master WHERE name = 'owed'",
    [ST_STARTS] = "SELECT run, attempt, succeeded, job, place, key = together FROM owed"
                  " ORDER BY key = together, seq",
    [ST_CALLERS] =
        "SELECT record FROM run r WHERE ended > 0 AND ended >= ? AND"
        " (spec LIKE '%\"callbacks\":%' OR EXISTS (SELECT 1 FROM job_revision d WHERE"
        " d.name = r.job AND d.revision = r.revision AND d.document LIKE '%\"callbacks\":%'))",
    /* Statements for callbacks.db. */
    [ST_DELIVERIES] = "SELECT id, type, state, tries, status, created, due, done, body"
                      " FROM delivery ORDER BY created, id",
    [ST_RECEIVER] = "SELECT url, secret FROM delivery WHERE id > ?1 AND id < ?1 || '/'"
                    " ORDER BY id NOT LIKE '%.' || ?2 LIMIT 1",
    [ST_SEEN] = "SELECT value FROM mark WHERE name = 'seen'",
};

struct import {
    struct job_db *db;
    struct sys_sqlite store;     /* the connection of db, with the statements above */
    struct sys_sqlite callbacks; /* callbacks.db; its connection is NULL if the file is absent */
    sqlite3_stmt *store_st[ST_COUNT_];
    sqlite3_stmt *callbacks_st[ST_COUNT_];
    size_t without_run; /* pending rows whose run no longer exists */
};

static int add(struct import *x, struct ulid id, const struct run_outbox_entry *entry)
{
    struct run run;

    return job_db_outbox_change(x->db, &id, JOB_OUTBOX_ADD, entry, 1, &run);
}

/* ---- starts of follower jobs ---- */

static int import_start(struct import *x, const struct sys_sqlite_use *u)
{
    const struct str id = sys_sqlite_column(u, 0);
    const struct str job = sys_sqlite_column(u, 3);
    const int64_t attempt = sqlite3_column_int64(u->st, 1);
    struct ulid run_id = { { 0 } };
    struct run run;

    if (id.n == sizeof run_id.b) {
        memcpy(run_id.b, id.p, id.n);
    }
    const int r = job_db_read_one(x->db, JOB_ST_RUN_GET, &run_id, &run);
    if (r != 0) {
        x->without_run += r == -ENOENT ? 1 : 0;
        return r == -ENOENT ? 0 : r;
    }
    struct run_outbox_entry entry = run_outbox_entry_of(&run, RUN_OUTBOX_AFTER, 0);
    if (attempt > 0 && attempt < run.attempt) { /* the run was retried since */
        entry.attempt = (uint16_t)attempt;
    }
    entry.end = sqlite3_column_int64(u->st, 2) != 0 ? RUN_SUCCEEDED : RUN_FAILED;
    if (job.n != 0 && run.outbox.len < RUN_OUTBOX_FOLLOWERS_MAX) {
        entry.kind = RUN_OUTBOX_FOLLOWER;
        entry.place = run_outbox_follower(job, (uint32_t)sqlite3_column_int64(u->st, 4));
        entry.tries = sqlite3_column_int64(u->st, 5) != 0 ? 1 : 0;
    }
    return add(x, run_id, &entry);
}

static int import_starts(struct import *x)
{
    struct sys_sqlite_use u = sys_sqlite_use(&x->store, ST_STARTS);
    int r = 0;

    while (r == 0 && sys_sqlite_row(&u)) {
        r = import_start(x, &u);
    }
    const int end = sys_sqlite_end(&u);
    r = r != 0 ? r : end;
    return r != 0 ? r : sys_sqlite_exec(&x->store, "DROP TABLE owed");
}

/* ---- call-backs ---- */

/* Rebuilds a document's `callbacks` array from the run's rows in callbacks.db. An index without a
 * row is filled with another receiver, so that the later indexes stay right. */
static int write_receivers(struct import *x, struct str run_id, struct json_w *w)
{
    int r = 0;

    json_kv_arr(w, "callbacks");
    for (int64_t place = 0; r == 0 && place < RECEIVERS_MAX; place++) {
        struct sys_sqlite_use u = sys_sqlite_use(&x->callbacks, ST_RECEIVER);
        sys_sqlite_bind_text(&u, run_id);
        sys_sqlite_bind_i64(&u, place);
        if (sys_sqlite_row(&u)) {
            json_w_obj(w);
            json_kv_str(w, "url", sys_sqlite_column(&u, 0));
            if (sys_sqlite_column(&u, 1).n != 0) {
                json_kv_str(w, "secret", sys_sqlite_column(&u, 1));
            }
            json_w_end(w);
        }
        r = sys_sqlite_end(&u);
    }
    json_w_end(w);
    return r;
}

/* Recreates a run that retention deleted while its call-back was pending, from the call-back's
 * body. That body contains the run's record, but not its output. -ENOENT: the body has no usable
 * record. */
static int restore_run(struct import *x, struct str run_id, struct ulid id, struct str body)
{
    AUTO_BUF struct buf spec = BUF_INIT(JOB_TEXT_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    struct run run;
    struct run known;
    struct json_w w;
    bool replayed = false;

    if (job_db_read_one(x->db, JOB_ST_REPLICA_GET, &id, &known) == 0 ||
        json_parse(body.p, body.n, NULL, &doc, NULL) != 0 ||
        run_from_json(json_get(json_root(doc), "data"), &run, NULL) != 0 || !ulid_eq(run.id, id) ||
        !run_is_ended(&run)) {
        return -ENOENT;
    }
    json_w_begin(&w, &spec);
    json_kv_cstr(&w, "image", run.image);
    int r = write_receivers(x, run_id, &w);
    json_w_end(&w);
    r = r != 0 ? r : buf_error(&spec);
    return r != 0 ? r : job_db_accept(x->db, &run, buf_str(&spec), STR(""), &replayed, &known);
}

static int import_delivery(struct import *x, const struct sys_sqlite_use *u)
{
    static const char prefix[] = "agent.run.";
    const struct str type = sys_sqlite_column(u, 1);
    const int64_t state = sqlite3_column_int64(u->st, 2);
    const bool waits = state == RUN_OUTBOX_WAITING;
    struct str rest = sys_sqlite_column(u, 0); /* "RUN.ATTEMPT.PLACE" */
    struct str run_id;
    struct str text;
    struct ulid id;
    uint64_t attempt;
    uint64_t place;
    enum run_state end;

    if (!str_split(&rest, '.', &run_id) || ulid_parse(run_id, &id) != 0 ||
        !str_split(&rest, '.', &text) || str_u64(text, &attempt) != 0 ||
        attempt > RUN_ATTEMPT_MAX || str_u64(rest, &place) != 0 || place >= RECEIVERS_MAX ||
        state < 0 || state >= RUN_OUTBOX_STATES || !str_starts(type, prefix) ||
        run_state_parse(str_slice(type, sizeof prefix - 1, type.n), &end) != 0) {
        return 0; /* skip a malformed row; no release writes one */
    }
    const struct run_outbox_entry entry = {
        .kind = RUN_OUTBOX_CALLBACK,
        .place = (uint32_t)place,
        .attempt = (uint16_t)attempt,
        .end = (uint8_t)end,
        .ended_us = sqlite3_column_int64(u->st, 5),
        .state = (uint8_t)state,
        .tries = (uint8_t)sqlite3_column_int64(u->st, 3),
        .status = (uint16_t)sqlite3_column_int64(u->st, 4),
        .at_us = sqlite3_column_int64(u->st, waits ? 6 : 7),
    };
    int r = add(x, id, &entry);
    if (r == -ENOENT && waits) {
        r = restore_run(x, run_id, id, sys_sqlite_column(u, 8));
        r = r != 0 ? r : add(x, id, &entry);
        x->without_run += r == -ENOENT ? 1 : 0;
    }
    return r == -ENOENT ? 0 : r;
}

static int import_deliveries(struct import *x)
{
    struct sys_sqlite_use u = sys_sqlite_use(&x->callbacks, ST_DELIVERIES);
    int r = 0;

    while (r == 0 && sys_sqlite_row(&u)) {
        r = import_delivery(x, &u);
    }
    const int end = sys_sqlite_end(&u);
    return r != 0 ? r : end;
}

/* Adds a RUN_OUTBOX_RECEIVERS entry to each run with call-backs that ended after the time `seen` in
 * callbacks.db. Such a run has no rows there if the process died between writing the two databases.
 */
static int import_unseen(struct import *x)
{
    struct sys_sqlite_use u = sys_sqlite_use(&x->callbacks, ST_SEEN);
    const int64_t seen_us = sys_sqlite_row(&u) ? sqlite3_column_int64(u.st, 0) : INT64_MAX;
    struct run run;
    int r = sys_sqlite_end(&u);

    u = sys_sqlite_use(&x->store, ST_CALLERS);
    sys_sqlite_bind_i64(&u, seen_us);
    while (r == 0 && sys_sqlite_row(&u)) {
        if (job_db_read_run(&u, 0, &run) == 0 && !run_is_of_batch(&run)) {
            const struct run_outbox_entry entry =
                run_outbox_entry_of(&run, RUN_OUTBOX_RECEIVERS, 0);
            r = add(x, run.id, &entry);
        }
    }
    const int end = sys_sqlite_end(&u);
    return r != 0 ? r : end;
}

/* ---- the whole import ---- */

static int import_all(struct import *x)
{
    struct sys_sqlite_use u = sys_sqlite_use(&x->store, ST_HAS_STARTS);
    const bool has_starts = sys_sqlite_row(&u);
    int r = sys_sqlite_end(&u);

    if (r != 0 || (!has_starts && x->callbacks.c == NULL)) {
        return r;
    }
    r = job_db_begin_write(x->db);
    r = r != 0 || !has_starts ? r : import_starts(x);
    if (x->callbacks.c != NULL) {
        /* This must come before import_deliveries(), which restores runs with made-up documents. */
        r = r != 0 ? r : import_unseen(x);
        r = r != 0 ? r : import_deliveries(x);
    }
    r = r != 0 ? r : job_db_settle(x->db);
    return r != 0 ? r : job_db_commit(x->db);
}

static const char *callbacks_path(char dst[PATH_MAX], const char *dir, const char *suffix)
{
    (void)snprintf(dst, PATH_MAX, "%s/callbacks.db%s", dir, suffix);
    return dst;
}

int job_db_outbox_import(struct job_db *db, const char *dir)
{
    static const struct sys_sqlite_file file = { .name = "callbacks.db",
                                                 .application_id = CALLBACKS_APPLICATION_ID,
                                                 .version = 1,
                                                 .remedy = "remove the file",
                                                 .value_max = CALLBACKS_VALUE_MAX };
    static const char *const suffixes[] = { "", "-wal", "-shm" };
    struct import x = { .db = db };
    char path[PATH_MAX];

    x.store = (struct sys_sqlite){
        .c = db->sql.c, .name = "store", .sql = statements, .st = x.store_st, .len = ST_COUNT_
    };
    x.callbacks = (struct sys_sqlite){
        .name = file.name, .sql = statements, .st = x.callbacks_st, .len = ST_COUNT_
    };
    const bool has_file = access(callbacks_path(path, dir, ""), F_OK) == 0;
    int r = has_file ? sys_sqlite_open(dir, &file, false, &x.callbacks.c, &x.callbacks.error) : 0;
    r = r != 0 ? r : import_all(&x);
    if (x.callbacks.error.code != 0 || x.store.error.code != 0) {
        db->sql.error = x.callbacks.error.code != 0 ? x.callbacks.error : x.store.error;
    }
    x.store.c = NULL; /* borrowed from db, so do not close it */
    sys_sqlite_close(&x.store);
    sys_sqlite_close(&x.callbacks);
    for (size_t i = 0; r == 0 && has_file && i < ARRAY_LEN(suffixes); i++) {
        (void)unlink(callbacks_path(path, dir, suffixes[i]));
    }
    if (r == 0 && x.without_run != 0) {
        log_warn("%zu pending call-backs and job starts from an earlier release are "
                 "dropped: their runs are no longer on this node",
                 x.without_run);
    }
    return r;
}
