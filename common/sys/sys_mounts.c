#include "common/sys/sys_mounts.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <mntent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/xattr.h>

#include "common/needs.h"
#include "common/sys/sys.h"

#define MARK "trusted.agent.mount_point"

enum sys_mounts_state sys_mounts_inspect(const char *path)
{
    AUTO_FD int dir = open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    struct statx st;

    if (dir < 0 || statx(dir, "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, 0, &st) != 0) {
        return SYS_MOUNTS_NO_DIRECTORY;
    }
    return (st.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0 ? SYS_MOUNTS_MOUNTED
                                                            : SYS_MOUNTS_UNMOUNTED;
}

int sys_mounts_check_fstab(const char *path, bool also_below, struct err *e)
{
    FILE *table = setmntent("/etc/fstab", "re");
    char line[SYS_MOUNTS_LINE_MAX];
    struct mntent m;
    int rc = 0;

    while (rc == 0 && table != NULL && getmntent_r(table, &m, line, sizeof line) != NULL) {
        struct str point = str_of(m.mnt_dir);
        point.n -= str_ends(point, "/") ? 1 : 0;
        if (!str_starts(point, "/") || hasmntopt(&m, "noauto") != NULL) {
            continue; /* also the root, and swap */
        }
        const bool is_above = needs_path_within(str_of(path), point);
        const bool is_below = also_below && needs_path_within(point, str_of(path));
        if ((is_above && sys_mounts_inspect(m.mnt_dir) != SYS_MOUNTS_MOUNTED) ||
            (is_below && sys_mounts_inspect(m.mnt_dir) == SYS_MOUNTS_UNMOUNTED)) {
            rc = err_say(e, -ENODEV,
                         "'%.150s' is not mounted: mount it, or remove it from /etc/fstab",
                         m.mnt_dir);
        }
    }
    if (table != NULL) {
        (void)endmntent(table);
    }
    return rc;
}

/* Turns "/a/b" into "/a". Returns false, and changes nothing, for "/a" and "/". */
static bool shorten_to_parent(char *path)
{
    char *slash = strrchr(path, '/');

    if (slash == NULL || slash == path) {
        return false;
    }
    *slash = '\0';
    return true;
}

static bool is_empty_directory(const char *path)
{
    DIR *dir = opendir(path);
    const struct dirent *entry = NULL;

    if (dir == NULL) {
        return false;
    }
    while ((entry = readdir(dir)) != NULL && str_among(str_of(entry->d_name), ". ..")) {
    }
    (void)closedir(dir);
    return entry == NULL;
}

/* Marks the directory that the mount at `point` hides. A clone of the parent's mount has no
 * submounts, and so shows that directory. A directory with files stays unmarked, because another
 * mount namespace may be using it. */
static void mark_covered_directory(const char *point)
{
    const char *name = strrchr(point, '/') + 1;
    char path[PATH_MAX];

    (void)snprintf(path, sizeof path, "%.*s", (int)(name - point), point);
    AUTO_FD int tree = open_tree(AT_FDCWD, path, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
    (void)snprintf(path, sizeof path, "/proc/self/fd/%d/%.255s", tree, name);
    if (tree >= 0 && is_empty_directory(path)) {
        (void)lsetxattr(path, MARK, "1", 1, XATTR_CREATE);
    }
}

/* Resolves the path or, if it does not exist, its nearest ancestor below the root that does. */
static bool resolve_existing(const char *path, char ret[PATH_MAX])
{
    char existing[PATH_MAX];
    bool more = str_copy(existing, sizeof existing, str_of(path)) == 0;

    while (more && realpath(existing, ret) == NULL) {
        more = shorten_to_parent(existing);
    }
    return more;
}

void sys_mounts_mark(const char *path)
{
    char real[PATH_MAX];

    for (bool more = resolve_existing(path, real); more; more = shorten_to_parent(real)) {
        if (sys_mounts_inspect(real) == SYS_MOUNTS_MOUNTED) {
            mark_covered_directory(real);
        }
    }
}

int sys_mounts_check(const char *path, struct err *e)
{
    char real[PATH_MAX];
    int rc = sys_mounts_check_fstab(path, false, e);

    if (rc != 0 || !resolve_existing(path, real)) {
        return rc;
    }
    rc = sys_mounts_check_fstab(real, false, e);
    for (bool more = true; rc == 0 && more; more = shorten_to_parent(real)) {
        if (sys_mounts_inspect(real) == SYS_MOUNTS_UNMOUNTED && getxattr(real, MARK, NULL, 0) > 0) {
            rc = err_say(e, -ENODEV,
                         "'%.100s' is not mounted: mount it or, if its disk is gone for good, "
                         "remove that directory",
                         real);
        }
    }
    return rc;
}
