/*
 * Index rows (the table `card`): one narrow row with the searchable fields for each run of this
 * node and each ended replica. A search reads a million index rows in the time that ten thousand
 * records take.
 *
 * Release 0.2.0 opens the same file but writes no index rows. The writer detects that when it opens
 * the file, and rebuilds the rows, a few at a time and the newest first.
 */
#include <errno.h>

#include "agent/jobs/store/sys_db_internal.h"

enum { INDEX_ROWS_AT_ONCE = 256 };

static void bind_id_or_null(struct sys_sqlite_use *u, const struct ulid *id)
{
    sys_sqlite_bind_blob(u, ulid_is_zero(*id) ? STR("") : ulid_key(id));
}

int job_db_index_row_put(struct job_db *db, uint32_t owner, const struct run *run)
{
    const struct ulid batch =
        run_is_batch(run) || run_is_of_batch(run) ? run_batch(run) : (struct ulid){ { 0 } };
    uint8_t replica_nodes[4 * RUN_REPLICA_NODES_MAX];
    const size_t replica_nodes_n = 4 * (size_t)run->replica_nodes_len;

    if (owner != JOB_DB_OWN && !run_is_ended(run)) {
        /* An unfinished replica needs no index row: if the owner dies, a successor adopts and lists
         * the run. */
        return 0;
    }
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(run);
    const struct ulid none = { { 0 } };
    if (cause.error != 0) {
        return cause.error;
    }
    for (size_t i = 0; i < replica_nodes_n; i++) {
        replica_nodes[i] = (uint8_t)(run->replica_nodes[i / 4] >> (8 * (i % 4)));
    }
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_INDEX_ROW_PUT);
    sys_sqlite_bind_i64(&u, owner);
    job_db_bind_id(&u, &run->id);
    sys_sqlite_bind_text(&u, str_of(run_state_name((enum run_state)run->state)));
    bind_id_or_null(&u, &batch);
    sys_sqlite_bind_text(&u, str_of(run->job));
    sys_sqlite_bind_text(&u, str_of(run->node));
    sys_sqlite_bind_text(&u, str_of(run_reason_name((enum run_reason)run->reason)));
    sys_sqlite_bind_text(&u, str_of(run_trigger_name((enum run_trigger)run->trigger)));
    sys_sqlite_bind_text(&u, cause.trigger);
    bind_id_or_null(&u, run_is_of_batch(run) ? &none : &cause.run);
    sys_sqlite_bind_blob(&u, (struct str){ (const char *)replica_nodes, replica_nodes_n });
    sys_sqlite_bind_text(&u, str_of(run->labels));
    return sys_sqlite_run(&u);
}

int job_db_index_row_delete(struct job_db *db, uint32_t owner, const struct ulid *id)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_INDEX_ROW_DELETE);

    sys_sqlite_bind_i64(&u, owner);
    job_db_bind_id(&u, id);
    return sys_sqlite_run(&u);
}

int job_db_index_row_is_batch(struct job_db *db, const struct ulid *id, bool *ret)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_INDEX_ROW_IS_BATCH);

    sys_sqlite_bind_i64(&u, JOB_DB_OWN);
    job_db_bind_id(&u, id);
    *ret = sys_sqlite_row(&u);
    return sys_sqlite_end(&u);
}

/* ---- rebuilding after a release that writes no index rows ---- */

int job_db_index_rows_check(struct job_db *db)
{
    /* This query detects that a release without index rows has used the file: it has added a run,
     * ended a run, or deleted the oldest runs, and the table `card` does not show it. */
    static const char stale[] =
        "SELECT EXISTS(SELECT 1 FROM run r WHERE rowid IN ((SELECT max(rowid) FROM run),"
        "   (SELECT rowid FROM run WHERE ended > 0 ORDER BY ended DESC LIMIT 1)) AND NOT EXISTS"
        "   (SELECT 1 FROM card c WHERE c.owner = 0 AND c.id = r.id AND c.state = r.state))"
        " OR EXISTS(SELECT 1 FROM copy r WHERE rowid ="
        "   (SELECT rowid FROM copy WHERE ended > 0 ORDER BY ended DESC LIMIT 1) AND NOT EXISTS"
        "   (SELECT 1 FROM card c WHERE c.owner = r.owner AND c.id = r.id))"
        " OR EXISTS(SELECT 1 FROM (SELECT id FROM card WHERE owner = 0 ORDER BY id LIMIT 100) c"
        "   WHERE NOT EXISTS (SELECT 1 FROM run r WHERE r.id = c.id))";
    static const char anew[] =
        "BEGIN IMMEDIATE; DELETE FROM card; INSERT OR REPLACE INTO total(name, value) VALUES"
        " ('cardless_runs', (SELECT ifnull(max(rowid), 0) FROM run)),"
        " ('cardless_copies', (SELECT ifnull(max(rowid), 0) FROM copy)); COMMIT";
    int64_t is_stale = 0;
    int rc = sys_sqlite_i64(db->sql.c, stale, &is_stale);

    rc = sys_sqlite_error(db->sql.c, db->sql.name, rc, &db->sql.error);
    return rc != 0 || is_stale == 0 ? rc : sys_sqlite_exec(&db->sql, anew);
}

/* Creates some missing index rows. The counter `total` holds the highest rowid whose record may
 * lack its index row. */
static int fill(struct job_db *db, enum job_db_total_name total, enum job_db_statement records,
                bool *ret_more)
{
    int64_t upto = 0;
    int64_t left = 0;
    int r = job_db_total(db, total, &upto);

    if (r != 0 || upto == 0) {
        return r;
    }
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, records);
    sys_sqlite_bind_i64(&u, upto);
    for (size_t n = 0; r == 0 && n < INDEX_ROWS_AT_ONCE && sys_sqlite_row(&u); n++) {
        struct run run;
        left = sqlite3_column_int64(u.st, 1) - 1;
        r = job_db_read_run(&u, 0, &run);
        r = r == 0 ? job_db_index_row_put(db, (uint32_t)sqlite3_column_int64(u.st, 2), &run)
            : r == -EBADMSG ? 0
                            : r;
    }
    int end = sys_sqlite_end(&u);
    job_db_add_total(db, total, left - upto);
    *ret_more = *ret_more || left != 0;
    return end != 0 ? end : r;
}

int job_db_index_rows_fill(struct job_db *db, bool *ret_more)
{
    int r = fill(db, JOB_DB_UNINDEXED_RUNS, JOB_ST_RUN_UNINDEXED, ret_more);

    return r != 0 ? r : fill(db, JOB_DB_UNINDEXED_REPLICAS, JOB_ST_REPLICA_UNINDEXED, ret_more);
}
