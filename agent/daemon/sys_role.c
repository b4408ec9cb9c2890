#include "agent/daemon/sys_role.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "common/log.h"
#include "common/sys/sys.h"
#include "common/sys/sys_sqlite.h"

enum { PATH_CAP = SETTINGS_PATH_MAX + 32 };

static const char *format_path(const struct settings *s, const char *name, char dst[PATH_CAP])
{
    (void)snprintf(dst, PATH_CAP, "%s/db/%s", s->node.data_dir, name);
    return dst;
}

void daemon_record_leave(const struct settings *s)
{
    char path[PATH_CAP];
    struct err e = { .code = 0 };

    if (sys_write_file_atomic(AT_FDCWD, format_path(s, "left", path), "", 0, 0600, &e) != 0) {
        log_warn("the end of the leave is not recorded: %s", err_text(&e));
    }
}

static int remove_file(const struct settings *s, const char *name, struct err *e)
{
    char path[PATH_CAP];

    return unlink(format_path(s, name, path)) == 0 || errno == ENOENT
               ? 0
               : err_set(e, -errno, "cannot remove '%s'", path);
}

/* A store that is absent or damaged counts as empty: job_store_open() makes or reports it. */
static int64_t count_stored_runs(const struct settings *s)
{
    char path[PATH_CAP];
    sqlite3 *db = NULL;
    int64_t count = 0;

    if (sqlite3_open_v2(format_path(s, "agent.db", path), &db, SQLITE_OPEN_READWRITE, NULL) ==
        SQLITE_OK) {
        (void)sys_sqlite_i64(db, "SELECT (SELECT count(*) FROM run) + (SELECT count(*) FROM copy)",
                             &count);
    }
    (void)sqlite3_close(db);
    return count;
}

int daemon_prepare_store_for_role(const struct settings *s, struct err *e)
{
    static const char *const store[] = { "agent.db-wal", "agent.db-shm", "agent.db" };
    char path[PATH_CAP];
    const bool has_left = access(format_path(s, "left", path), F_OK) == 0;
    const int64_t runs = s->node.role == SETTINGS_ROLE_RUNNER ? count_stored_runs(s) : 0;
    int rc = 0;

    if (runs != 0 && !has_left) {
        return err_say(e, -ENOTEMPTY,
                       "a runner cannot use '%s', which holds %lld runs and replicas of a full "
                       "member: start with node.role = full and run 'agent leave --wait', or "
                       "choose an empty node.data_dir",
                       s->node.data_dir, (long long)runs);
    }
    if (runs != 0) {
        log_info("this runner drops the %lld runs and replicas that it handed over in its leave",
                 (long long)runs);
    }
    for (size_t i = 0; runs != 0 && rc == 0 && i < ARRAY_LEN(store); i++) {
        rc = remove_file(s, store[i], e);
    }
    return rc == 0 && has_left ? remove_file(s, "left", e) : rc;
}
