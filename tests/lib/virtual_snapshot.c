#include "tests/lib/virtual_snapshot.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cluster/roster.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/sys/sys.h"

enum { TAKE_PERMILLE = 200, SPREAD_MS = 5000, PATH_CAP = 512 };

static void copy_tree(int from_parent, const char *name, int to_parent);

static void copy_entry(int from, const char *name, int to)
{
    struct stat st;

    INSIST(fstatat(from, name, &st, AT_SYMLINK_NOFOLLOW) == 0);
    if (S_ISDIR(st.st_mode)) {
        copy_tree(from, name, to);
    } else if (!str_ends(str_of(name), "-shm")) { /* SQLite rebuilds that file from its log */
        AUTO_FD int in = openat(from, name, O_RDONLY);
        AUTO_FD int out = openat(to, name, O_WRONLY | O_CREAT | O_EXCL, 0600);
        INSIST(sendfile(out, in, NULL, (size_t)st.st_size) == st.st_size);
    }
}

static DIR *open_listing(int parent, const char *name)
{
    const int fd = sys_open_dir(parent, name, false);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;

    INSIST(dir != NULL);
    return dir;
}

static void copy_tree(int from_parent, const char *name, int to_parent)
{
    DIR *from = open_listing(from_parent, name);

    INSIST(mkdirat(to_parent, name, 0700) == 0);
    AUTO_FD int to = sys_open_dir(to_parent, name, false);
    for (const struct dirent *d; (d = readdir(from)) != NULL;) {
        if (d->d_name[0] != '.') {
            copy_entry(dirfd(from), d->d_name, to);
        }
    }
    (void)closedir(from);
}

/* The virtual launcher knows no directory from before a revert. So the outputs of ended attempts go
 * to db/outputs, as in a backup. */
static void copy_outputs(const struct virtual_host *h, int snapshot)
{
    AUTO_FD int outputs = openat(snapshot, "db/outputs", O_RDONLY | O_DIRECTORY);
    DIR *runs = open_listing(h->dir, "runs");
    char exit_file[PATH_CAP];

    for (const struct dirent *d; (d = readdir(runs)) != NULL;) {
        (void)snprintf(exit_file, sizeof exit_file, "%s/exit", d->d_name);
        if (faccessat(dirfd(runs), exit_file, F_OK, 0) == 0 &&
            faccessat(outputs, d->d_name, F_OK, 0) != 0) {
            copy_tree(dirfd(runs), d->d_name, outputs);
        }
    }
    (void)closedir(runs);
}

void virtual_snapshot_take(struct virtual_host *h)
{
    const time_t now_s = (time_t)(virtual_now_ms() / 1000);
    const struct timespec times[2] = { { .tv_sec = now_s }, { .tv_sec = now_s } };

    log_debug("a snapshot of %s is taken", h->name);
    INSIST(mkdirat(h->dir, "snapshot", 0700) == 0);
    AUTO_FD int snapshot = sys_open_dir(h->dir, "snapshot", false);
    copy_tree(h->dir, "db", snapshot);
    copy_tree(h->dir, "spool", snapshot);
    copy_outputs(h, snapshot);
    INSIST(futimens(snapshot, times) == 0); /* for virtual_snapshot_is_ripe() */
}

void virtual_snapshot_revert(struct virtual_host *h)
{
    REQUIRE(virtual_node_is_down(h));
    log_debug("%s returns to its snapshot", h->name);
    virtual_node_lose_disk(h);
    INSIST(sys_remove_tree(h->dir, "db", NULL) == 0 &&
           renameat(h->dir, "snapshot/db", h->dir, "db") == 0 &&
           renameat(h->dir, "snapshot/spool", h->dir, "spool") == 0 &&
           unlinkat(h->dir, "snapshot", AT_REMOVEDIR) == 0);
}

void virtual_snapshot_restore(struct virtual_host *h)
{
    virtual_snapshot_revert(h);
    INSIST(unlinkat(h->dir, "db/identity", 0) == 0);
}

void virtual_snapshots_take_some(void)
{
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        struct virtual_host *h = &virtual_hosts[i];
        if (virtual_node_is_ready(h) && faccessat(h->dir, "snapshot", F_OK, 0) != 0 &&
            virtual_chance(TAKE_PERMILLE)) {
            virtual_snapshot_take(h);
        }
    }
}

bool virtual_snapshot_is_ripe(const struct virtual_host *h)
{
    struct stat st;

    return fstatat(h->dir, "snapshot", &st, 0) == 0 &&
           virtual_now_ms() > (uint64_t)st.st_mtime * 1000 + ROSTER_STAMP_MS + SPREAD_MS;
}
