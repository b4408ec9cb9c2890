/* Tells the user of `agent restore` which work a restored node will do again, and what it will
 * wait for. */
#include <fcntl.h>
#include <sqlite3.h>
#include <stdio.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"

enum { IDENTITY_MAX = 4096 };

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
#define LIST_MQTT_JOBS \
    "SELECT DISTINCT j.name FROM job j JOIN job_revision d ON d.name = j.name" \
    " AND d.revision = j.revision, json_each(d.document, '$.triggers.sensors') s" \
    " WHERE j.deleted = 0 AND s.type = 'object' AND json_extract(s.value, '$.mqtt') IS NOT NULL" \
    " ORDER BY j.name"

/* 23 is TABLE_ROSTER of agent/table/table.h. The parameter is the node's own name. */
#define LIST_MEMBERS \
    "SELECT substr(CAST(key AS TEXT), 6) AS name FROM row WHERE type = 23 AND NOT deleted" \
    " AND CASE WHEN CAST(key AS TEXT) GLOB 'node:*' THEN json_extract(CAST(value AS TEXT)," \
    " '$.state') END IN ('serving', 'draining', 'leaving') AND name != ? ORDER BY name"

/* Appends the first column of all rows to a list. `parameter` is bound if the query has one. */
static void list_names(sqlite3 *db, const char *sql, struct str parameter, struct buf *names)
{
    sqlite3_stmt *st = NULL;

    if (sqlite3_prepare_v2(db, sql, -1, &st, NULL) != SQLITE_OK) {
        return;
    }
    (void)sqlite3_bind_text(st, 1, parameter.p, (int)parameter.n, SQLITE_STATIC);
    while (sqlite3_step(st) == SQLITE_ROW) {
        const char *name = (const char *)sqlite3_column_text(st, 0);
        (void)buf_adds(names, names->len != 0 ? ", " : "");
        cli_text_safe(names, str_of(name != NULL ? name : ""));
    }
    (void)sqlite3_finalize(st);
}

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
    AUTO_BUF struct buf listeners = BUF_INIT(CLI_ANSWER_MAX);
    sqlite3 *db = NULL;

    (void)cli_restore_open_database(data_dir, "agent.db", &db);
    list_names(db, LIST_MQTT_JOBS, STR(""), &listeners);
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
    if (listeners.len != 0) {
        (void)buf_addf(out,
                       "These jobs have MQTT sensors: %s. If the node is a copy beside the running "
                       "original, give it another mqtt.session before you start it, or it takes "
                       "the original's messages.\n",
                       buf_cstr(&listeners));
    }
}

void cli_restore_describe_members(const char *data_dir, struct buf *out)
{
    AUTO_BUF struct buf text = BUF_INIT(IDENTITY_MAX + 1);
    AUTO_BUF struct buf names = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_JSON struct json_doc *identity = NULL;
    char path[SETTINGS_PATH_MAX + sizeof BACKUP_IDENTITY + 1];
    sqlite3 *db = NULL;

    (void)snprintf(path, sizeof path, "%s/" BACKUP_IDENTITY, data_dir);
    if (sys_read_file(AT_FDCWD, path, IDENTITY_MAX, &text, NULL) != 0 ||
        json_parse(text.data, text.len, NULL, &identity, NULL) != 0) {
        return;
    }
    (void)cli_restore_open_database(data_dir, "table.db", &db);
    list_names(db, LIST_MEMBERS, json_slice(json_root(identity), "name"), &names);
    (void)sqlite3_close(db);
    if (names.len != 0) {
        (void)buf_addf(out,
                       "The node will wait for the other members of its cluster: %s. Start it, "
                       "and run 'agent nodes rm NAME' for each of them that is lost for good.\n",
                       buf_cstr(&names));
    }
}
