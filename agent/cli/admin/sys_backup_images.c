/* A member stores only some of the cluster's images, but its backup needs them all. This file finds
 * those that the data directory lacks, and has the running node fetch them. */
#include <sqlite3.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/sys_cli.h"
#include "agent/image/image.h"

/* What tags name, unless an upstream registry has it, and what jobs name. 22 and 8 are TABLE_TAG
 * and TABLE_JOB of agent/table/table.h. */
#define LIST_IMAGES \
    "SELECT CAST(key AS TEXT) || '@' || json_extract(CAST(value AS TEXT), '$.digest') FROM row" \
    " WHERE CASE WHEN type = 22 AND NOT deleted" \
    " THEN json_extract(CAST(value AS TEXT), '$.pulled') IS NOT 1 END" \
    " UNION SELECT json_extract(CAST(value AS TEXT), '$.document.image') FROM row" \
    " WHERE type = 8 AND NOT deleted"

/* The store writes a manifest after the blobs that it refers to. */
static bool has_manifest(const char *data_dir, const struct digest *d)
{
    char path[SETTINGS_PATH_MAX + IMAGE_BLOB_PATH_CAP + 8];
    char blob[IMAGE_BLOB_PATH_CAP];
    const char *hex = strrchr(image_layout_blob(d, blob), '/') + 1;

    (void)snprintf(path, sizeof path, "%s/%.*s%.2s/%s", data_dir, (int)(hex - blob), blob, hex,
                   hex);
    return access(path, F_OK) == 0;
}

/* Appends a line for each image that the data directory lacks. Returns SQLite's result code. */
static int list_lacking(sqlite3 *table, const char *data_dir, struct buf *out)
{
    sqlite3_stmt *rows = NULL;
    int rc = sqlite3_prepare_v2(table, LIST_IMAGES, -1, &rows, NULL);

    rc = rc == SQLITE_OK ? sqlite3_step(rows) : rc;
    for (; rc == SQLITE_ROW; rc = sqlite3_step(rows)) {
        const char *name = (const char *)sqlite3_column_text(rows, 0);
        struct image_ref ref;
        if (name != NULL && image_ref_parse(str_of(name), &ref, NULL) == 0 &&
            ref.repository[0] != '\0' && ref.digest.algo != DIGEST_NONE &&
            !has_manifest(data_dir, &ref.digest)) {
            (void)buf_addf(out, "%s\n", name);
        }
    }
    (void)sqlite3_finalize(rows);
    return rc == SQLITE_DONE ? SQLITE_OK : rc;
}

static void fetch_all(struct cli_ctx *ctx, const struct settings *s, struct str names)
{
    struct err e = { .code = 0 };
    struct str name;
    int rc = cli_use_local_node(ctx, s, &e);

    while (rc == 0 && str_split(&names, '\n', &name) && name.n != 0) {
        AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
        int status = 0;
        (void)buf_addf(&target, "/v1/images/fetch?image=%.*s", STR_ARG(name));
        rc = cli_call(ctx, "POST", buf_cstr(&target), STR(""), NULL, &status, &e);
        if (rc != 0 && status != 0) {
            rc = cli_fail(0, "the node cannot fetch %.*s: %s", STR_ARG(name), e.text);
        }
    }
    if (rc != 0) {
        (void)cli_fail(0, "the node cannot be asked to fetch the images that it lacks: %s", e.text);
    }
}

void cli_backup_fetch_images(struct cli_ctx *ctx, const struct settings *s)
{
    AUTO_BUF struct buf names = BUF_INIT(CLI_ANSWER_MAX);
    char path[SETTINGS_PATH_MAX + 16];
    sqlite3 *table = NULL;

    (void)snprintf(path, sizeof path, "%s/db/table.db", s->node.data_dir);
    if (sqlite3_open_v2(path, &table, SQLITE_OPEN_READWRITE, NULL) == SQLITE_OK) {
        (void)sqlite3_busy_timeout(table, 5000);
        (void)list_lacking(table, s->node.data_dir, &names);
    }
    (void)sqlite3_close(table);
    if (names.len != 0) {
        fetch_all(ctx, s, buf_str(&names));
    }
}

int cli_backup_name_lacking_images(sqlite3 *table, const char *data_dir, unsigned *missing)
{
    AUTO_BUF struct buf names = BUF_INIT(CLI_ANSWER_MAX);
    const int rc = list_lacking(table, data_dir, &names);

    for (struct str rest = buf_str(&names), name; str_split(&rest, '\n', &name) && name.n != 0;) {
        (void)cli_fail(0, "image %.*s is left out: this node lacks it", STR_ARG(name));
        (*missing)++;
    }
    return rc;
}
