#include "agent/cli/admin/sys_used.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/origin.h"
#include "common/sys/sys.h"
#include "common/sys/sys_sqlite.h"

enum { PATH_CAP = SETTINGS_PATH_MAX + 32, IDENTITY_MAX = 2048, STOP_MS = 30000, POLL_MS = 100 };

/* ---- the origin ---- */

static bool has_users_rows(sqlite3 *db)
{
    char sql[64];
    int64_t count = 0;

    for (size_t i = 0; i < ARRAY_LEN(origin_row_types) && count == 0; i++) {
        (void)snprintf(sql, sizeof sql, "SELECT count(*) FROM row WHERE type = %d",
                       origin_row_types[i]);
        (void)sys_sqlite_i64(db, sql, &count);
    }
    return count != 0;
}

static uint64_t read_origin(sqlite3 *db)
{
    char sql[256];
    int64_t origin = 0;

    (void)snprintf(sql, sizeof sql,
                   "SELECT coalesce((SELECT min(CAST(substr(key, %zu) AS INTEGER)) FROM row"
                   " WHERE type = %d AND CAST(key AS TEXT) LIKE '" ORIGIN_KEY "%%'),"
                   " (SELECT value FROM life WHERE name = 'created_ms'), 0)",
                   sizeof ORIGIN_KEY, ORIGIN_ROW_TYPE);
    (void)sys_sqlite_i64(db, sql, &origin);
    return origin_from_creation((uint64_t)origin);
}

bool cli_used_write_origin(const struct settings *s, struct json_w *w)
{
    AUTO_BUF struct buf text = BUF_INIT(IDENTITY_MAX + 1);
    AUTO_JSON struct json_doc *identity = NULL;
    char path[PATH_CAP];
    sqlite3 *db = NULL;

    (void)snprintf(path, sizeof path, "%s/db/identity", s->node.data_dir);
    if (sys_read_file(AT_FDCWD, path, IDENTITY_MAX, &text, NULL) == 0) {
        (void)json_parse(text.data, text.len, NULL, &identity, NULL);
    }
    (void)snprintf(path, sizeof path, "%s/db/table.db", s->node.data_dir);
    const bool has_data =
        sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE, NULL) == SQLITE_OK && has_users_rows(db);
    if (has_data) {
        json_kv_u64(w, "origin", read_origin(db));
        json_kv_u64(w, "disk", identity != NULL ? json_count(json_root(identity), "disk") : 0);
    }
    (void)sqlite3_close(db);
    return has_data;
}

/* ---- setting the data aside ---- */

pid_t cli_used_find_node(const struct settings *s)
{
    AUTO_FD int dir = sys_open_dir(AT_FDCWD, s->node.data_dir, true);

    return dir >= 0 ? sys_lock_holder(dir, "lock") : 0;
}

/* SIGTERM ends the jobs too, which `systemctl stop` would leave running. */
static int stop_node(const struct settings *s, struct err *e)
{
    const uint64_t until_ms = sys_mono_ms() + s->sandbox.grace_ms + STOP_MS;
    const pid_t node = cli_used_find_node(s);

    if (node > 0) {
        (void)kill(node, SIGTERM);
    }
    while (cli_used_find_node(s) != 0) {
        if (sys_mono_ms() >= until_ms) {
            return err_say(e, -EBUSY, "a node still runs on '%s': stop it, and join again",
                           s->node.data_dir);
        }
        sys_sleep_ms(POLL_MS);
    }
    return 0;
}

int cli_used_set_aside(const struct settings *s, struct buf *out, struct err *e)
{
    /* db goes last, so that the command can be repeated after a failure. */
    static const char *const parts[] = { "runs",  "spool",  "blobs",      "layers",
                                         "disks", "recent", "root-login", "db" };
    AUTO_FD int dir = sys_open_dir(AT_FDCWD, s->node.data_dir, true);
    char name[32];

    if (dir == -ENOENT || (dir >= 0 && faccessat(dir, "db", F_OK, 0) != 0 && errno == ENOENT)) {
        return 0;
    }
    const int rc = stop_node(s, e);
    if (rc != 0) {
        return rc;
    }
    (void)snprintf(name, sizeof name, "before-join-%lld", (long long)(sys_wall_us() / 1000));
    if (dir < 0 || mkdirat(dir, name, 0700) != 0) {
        return err_set(e, dir < 0 ? dir : -errno, "cannot make '%s/%s'", s->node.data_dir, name);
    }
    for (size_t i = 0; i < ARRAY_LEN(parts); i++) {
        char to[64];
        struct stat st;
        (void)snprintf(to, sizeof to, "%s/%s", name, parts[i]);
        /* A link or a mount point puts images or caches on another disk, and stays. */
        if (fstatat(dir, parts[i], &st, AT_SYMLINK_NOFOLLOW) != 0 || S_ISLNK(st.st_mode)) {
            continue;
        }
        if (renameat(dir, parts[i], dir, to) != 0 &&
            (errno != EBUSY || strcmp(parts[i], "db") == 0)) {
            return err_set(e, -errno, "cannot move '%s/%s' to '%s'", s->node.data_dir, parts[i],
                           to);
        }
    }
    return buf_addf(out, "%s/%s", s->node.data_dir, name);
}
