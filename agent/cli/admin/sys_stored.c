#include "agent/cli/admin/sys_stored.h"

#include <fcntl.h>
#include <stdio.h>

#include "agent/cli/sys_cli.h"
#include "common/form.h"
#include "common/settings.h"
#include "common/sys/sys.h"
#include "common/sys/sys_sqlite.h"

enum { PATH_CAP = SETTINGS_PATH_MAX + 32, IDENTITY_MAX = 4096, BUSY_MS = 5000 };

int cli_stored_open_live(const char *data_dir, const char *name, sqlite3 **ret)
{
    char path[PATH_CAP];

    (void)snprintf(path, sizeof path, "%s/db/%s", data_dir, name);
    const int rc = sqlite3_open_v2(path, ret, SQLITE_OPEN_READWRITE, NULL);
    return rc == SQLITE_OK ? sqlite3_busy_timeout(*ret, BUSY_MS) : rc;
}

int cli_stored_open_restored(const char *data_dir, const char *name, sqlite3 **ret)
{
    AUTO_BUF struct buf uri = BUF_INIT(4 * SETTINGS_PATH_MAX);

    (void)buf_adds(&uri, "file:");
    form_encode(&uri, str_of(data_dir));
    (void)buf_addf(&uri, "/db/%s?immutable=1", name);
    return sqlite3_open_v2(buf_cstr(&uri), ret, SQLITE_OPEN_READONLY | SQLITE_OPEN_URI, NULL);
}

static struct str read_column(sqlite3_stmt *row, int column)
{
    const char *text = (const char *)sqlite3_column_text(row, column);

    return text != NULL ? (struct str){ text, (size_t)sqlite3_column_bytes(row, column) } : STR("");
}

int cli_stored_walk_rows(sqlite3 *table, enum table_type type, cli_stored_row_fn *fn, void *arg)
{
    static const char sql[] =
        "SELECT key, value FROM row WHERE type = ? AND NOT deleted ORDER BY key";
    sqlite3_stmt *rows = NULL;
    int rc = sqlite3_prepare_v2(table, sql, -1, &rows, NULL);

    rc = rc == SQLITE_OK ? sqlite3_bind_int(rows, 1, (int)type) : rc;
    rc = rc == SQLITE_OK ? sqlite3_step(rows) : rc;
    for (; rc == SQLITE_ROW; rc = sqlite3_step(rows)) {
        fn(arg, read_column(rows, 0), read_column(rows, 1));
    }
    (void)sqlite3_finalize(rows);
    return rc == SQLITE_DONE ? SQLITE_OK : rc;
}

bool cli_stored_has_rows(sqlite3 *table, enum table_type type)
{
    char sql[64];
    int64_t has = 0;

    (void)snprintf(sql, sizeof sql, "SELECT 1 FROM row WHERE type = %d", (int)type);
    (void)sys_sqlite_i64(table, sql, &has);
    return has != 0;
}

uint64_t cli_stored_read_creation_ms(sqlite3 *table)
{
    int64_t ms = 0;

    (void)sys_sqlite_i64(table, "SELECT value FROM life WHERE name = 'created_ms'", &ms);
    return (uint64_t)ms;
}

struct json_doc *cli_stored_parse_value(struct str value)
{
    /* A job's row has a document that may be at the default limits itself. */
    const struct json_limits limits = { .depth_max = 64,
                                        .big_numbers = true,
                                        .nodes_max = value.n };
    struct json_doc *doc = NULL;

    (void)json_parse(value.p, value.n, &limits, &doc, NULL);
    return doc;
}

struct json_doc *cli_stored_read_identity(const char *data_dir, const char *file)
{
    AUTO_BUF struct buf text = BUF_INIT(IDENTITY_MAX + 1);
    char path[PATH_CAP];

    (void)snprintf(path, sizeof path, "%s/%s", data_dir, file);
    return sys_read_file(AT_FDCWD, path, IDENTITY_MAX, &text, NULL) == 0
               ? cli_stored_parse_value(buf_str(&text))
               : NULL;
}
