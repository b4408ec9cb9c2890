/* Tells the user of `agent restore` which work a restored node will do again, and what it will
 * wait for. */
#include <string.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/admin/sys_stored.h"
#include "agent/cli/sys_cli.h"
#include "common/sys/sys_sqlite.h"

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

static void list_mqtt_jobs(sqlite3 *db, struct buf *names)
{
    sqlite3_stmt *st = NULL;

    (void)sqlite3_prepare_v2(db, LIST_MQTT_JOBS, -1, &st, NULL);
    while (st != NULL && sqlite3_step(st) == SQLITE_ROW) {
        const char *name = (const char *)sqlite3_column_text(st, 0);
        cli_restore_add_name(names, str_of(name != NULL ? name : ""));
    }
    (void)sqlite3_finalize(st);
}

/* Returns -1 if the query fails. */
static long long count_rows(sqlite3 *db, const char *sql)
{
    int64_t count = -1;

    (void)sys_sqlite_i64(db, sql, &count);
    return count;
}

void cli_restore_describe_work(const char *data_dir, struct buf *out)
{
    AUTO_BUF struct buf listeners = BUF_INIT(CLI_ANSWER_MAX);
    sqlite3 *db = NULL;

    (void)cli_stored_open_restored(data_dir, "agent.db", &db);
    list_mqtt_jobs(db, &listeners);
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

struct other_members {
    struct str own_name;
    struct buf *names;
};

/* The roster has a row "node:NAME" for each member, and keeps it for a member that is removed. */
static void add_other_member(void *arg, struct str key, struct str value)
{
    const struct other_members *others = arg;
    const struct str name = str_slice(key, strlen("node:"), key.n);
    AUTO_JSON struct json_doc *row = cli_stored_parse_value(value);

    if (str_starts(key, "node:") && !str_eq(name, others->own_name) && row != NULL &&
        str_among(json_slice(json_root(row), "state"), "serving draining leaving")) {
        cli_restore_add_name(others->names, name);
    }
}

void cli_restore_describe_members(const char *data_dir, struct buf *out)
{
    AUTO_BUF struct buf names = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_JSON struct json_doc *identity =
        cli_stored_read_identity(data_dir, STORED_RESTORED_IDENTITY);
    sqlite3 *table = NULL;

    if (identity == NULL) {
        return;
    }
    struct other_members others = { json_slice(json_root(identity), "name"), &names };
    if (cli_stored_open_restored(data_dir, "table.db", &table) == SQLITE_OK) {
        (void)cli_stored_walk_rows(table, TABLE_ROSTER, add_other_member, &others);
    }
    (void)sqlite3_close(table);
    if (names.len != 0) {
        (void)buf_addf(out,
                       "The node will wait for the other members of its cluster: %s. Start it, "
                       "and run 'agent nodes rm NAME' for each of them that is lost for good.\n",
                       buf_cstr(&names));
    }
}
