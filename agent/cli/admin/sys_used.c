#include "agent/cli/admin/sys_used.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cli/admin/sys_stored.h"
#include "common/insist.h"
#include "common/origin.h"
#include "common/sys/sys.h"

enum { STOP_MS = 30000, POLL_MS = 100 };

/* ---- the origin ---- */

static bool has_users_rows(sqlite3 *table)
{
    bool has = false;

    for (size_t i = 0; i < ARRAY_LEN(origin_row_types) && !has; i++) {
        has = cli_stored_has_rows(table, origin_row_types[i]);
    }
    return has;
}

static void keep_earliest_origin(void *arg, struct str key, struct str value)
{
    uint64_t *earliest = arg;
    uint64_t origin = 0;

    if (str_starts(key, ORIGIN_KEY) &&
        str_u64(str_slice(key, strlen(ORIGIN_KEY), key.n), &origin) == 0 &&
        (*earliest == 0 || origin < *earliest)) {
        *earliest = origin;
    }
}

/* A table from release 0.6.0 has no row for its origin. */
static uint64_t read_origin(sqlite3 *table)
{
    uint64_t origin = 0;

    (void)cli_stored_walk_rows(table, TABLE_DECISION, keep_earliest_origin, &origin);
    return origin != 0 ? origin : origin_from_creation(cli_stored_read_creation_ms(table));
}

bool cli_used_write_origin(const struct settings *s, struct json_w *w)
{
    const char *data_dir = s->node.data_dir;
    AUTO_JSON struct json_doc *identity = cli_stored_read_identity(data_dir, STORED_IDENTITY);
    sqlite3 *table = NULL;
    const bool has_data =
        cli_stored_open_live(data_dir, "table.db", &table) == SQLITE_OK && has_users_rows(table);

    if (has_data) {
        json_kv_u64(w, "origin", read_origin(table));
        json_kv_u64(w, "disk", identity != NULL ? json_count(json_root(identity), "disk") : 0);
    }
    (void)sqlite3_close(table);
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
    /* The folder db is moved last. Its presence means that there is data to set aside, so after a
     * failure the next try moves what is left. */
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
