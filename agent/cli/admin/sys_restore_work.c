/* Tells the user of `agent restore` which work a restored node will do again. */
#include <sqlite3.h>
#include <stdio.h>

#include "agent/cli/admin/sys_backup.h"

#define COUNT_RUNS \
    "SELECT count(*) FROM run WHERE ended = 0 AND json_type(record, '$.batch') IS NULL"
/* Only a few runs of a batch are stored before their turn. */
#define COUNT_BATCHED_RUNS \
    "SELECT total(json_extract(record, '$.batch.count')) FROM run WHERE ended = 0" \
    " AND json_type(record, '$.batch.index') IS NULL"
#define COUNT_SCHEDULES \
    "SELECT count(*) FROM job j JOIN job_revision d ON d.name = j.name AND d.revision = j.revision," \
    " json_each(d.document, '$.triggers.schedules') s WHERE j.deleted = 0 AND s.type = 'object'" \
    " AND json_extract(s.value, '$.catch_up') IN ('one', 'all')"

/* Returns -1 if the query fails. */
static long long count_rows(sqlite3 *db, const char *sql)
{
    sqlite3_stmt *st = NULL;
    const bool has_row =
        sqlite3_prepare_v2(db, sql, -1, &st, NULL) == SQLITE_OK && sqlite3_step(st) == SQLITE_ROW;
    const long long count = has_row ? sqlite3_column_int64(st, 0) : -1;

    (void)sqlite3_finalize(st);
    return count;
}

void cli_restore_describe_work(const char *data_dir, struct buf *out)
{
    sqlite3 *db = NULL;

    (void)cli_restore_open_database(data_dir, "agent.db", &db);
    const long long runs = count_rows(db, COUNT_RUNS);
    const long long batched = count_rows(db, COUNT_BATCHED_RUNS);
    const long long schedules = count_rows(db, COUNT_SCHEDULES);
    (void)sqlite3_close(db);
    if (runs < 0 || batched < 0 || schedules < 0) {
        (void)buf_adds(out, "The backup's unfinished runs could not be counted. They will start "
                            "when the node starts, even if they have run since.\n");
    }
    if (runs > 0) {
        (void)buf_addf(out, "%lld unfinished run%s will start, perhaps for a second time.\n", runs,
                       runs == 1 ? "" : "s");
    }
    if (batched > 0) {
        (void)buf_addf(out,
                       "Unfinished batches with %lld run%s in all will go on, and may repeat what "
                       "has run since the backup.\n",
                       batched, batched == 1 ? "" : "s");
    }
    if (schedules > 0) {
        (void)buf_addf(out,
                       "%lld schedule%s will catch up on the times since the backup, also on "
                       "those that have fired.\n",
                       schedules, schedules == 1 ? "" : "s");
    }
    if (runs > 0 || batched > 0 || schedules > 0) {
        (void)buf_adds(out, "If the node rejoins members that kept their data, it repeats nothing "
                            "that they know, and runs that they have forgotten end as lost.\n");
    }
}
