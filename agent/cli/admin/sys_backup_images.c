/* A member stores only some of the cluster's images, but its backup needs them all. This file finds
 * those that the data directory lacks, and has the running node fetch them. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/admin/sys_stored.h"
#include "agent/cli/sys_cli.h"
#include "agent/image/image.h"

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

struct lacking {
    const char *data_dir;
    struct buf *names; /* one on each line */
};

static void add_if_lacking(const struct lacking *l, struct str name)
{
    struct image_ref ref;
    bool is_listed = false;

    if (image_ref_parse(name, &ref, NULL) != 0 || ref.repository[0] == '\0' ||
        ref.digest.algo == DIGEST_NONE || has_manifest(l->data_dir, &ref.digest)) {
        return;
    }
    for (struct str rest = buf_str(l->names), line; !is_listed && str_split(&rest, '\n', &line);) {
        is_listed = str_eq(line, name);
    }
    if (!is_listed) {
        (void)buf_addf(l->names, "%.*s\n", STR_ARG(name));
    }
}

/* An image that was pulled from another registry is left to that registry, unless a job needs it.
 */
static void check_image_of_tag(void *arg, struct str key, struct str value)
{
    AUTO_BUF struct buf name = BUF_INIT(IMAGE_REF_CAP);
    AUTO_JSON struct json_doc *tag = cli_stored_parse_value(value);

    if (tag != NULL && !json_flag(json_root(tag), "pulled") &&
        buf_addf(&name, "%.*s@%s", STR_ARG(key), json_text(json_root(tag), "digest")) == 0) {
        add_if_lacking(arg, buf_str(&name));
    }
}

static void check_image_of_job(void *arg, struct str key, struct str value)
{
    AUTO_JSON struct json_doc *job = cli_stored_parse_value(value);

    if (job != NULL) {
        add_if_lacking(arg, json_slice(json_get(json_root(job), "document"), "image"));
    }
}

/* Appends a line for each image that the data directory lacks. Returns SQLite's result code. */
static int list_lacking(sqlite3 *table, const char *data_dir, struct buf *out)
{
    struct lacking l = { data_dir, out };
    const int rc = cli_stored_walk_rows(table, TABLE_TAG, check_image_of_tag, &l);

    return rc == SQLITE_OK ? cli_stored_walk_rows(table, TABLE_JOB, check_image_of_job, &l) : rc;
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
    sqlite3 *table = NULL;

    if (cli_stored_open_live(s->node.data_dir, "table.db", &table) == SQLITE_OK) {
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
