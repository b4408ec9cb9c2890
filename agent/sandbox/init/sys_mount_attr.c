/* Sets mount flags with mount_setattr(), or with mount() on kernels that lack it. */
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/init/sys_mount_attr.h"
#include "common/insist.h"
#include "common/sys/sys.h"

/* Adds flags with mount(), which replaces all flags at once, so the current ones are read with
 * statvfs(). The atime flags are kept when none is named. */
static int add_by_remount(const char *path, uint64_t flags)
{
    static const struct {
        uint64_t attr;
        unsigned long has, flag;
    } known[] = {
        { MOUNT_ATTR_RDONLY, ST_RDONLY, MS_RDONLY },
        { MOUNT_ATTR_NOSUID, ST_NOSUID, MS_NOSUID },
        { MOUNT_ATTR_NODEV, ST_NODEV, MS_NODEV },
        { MOUNT_ATTR_NOEXEC, ST_NOEXEC, MS_NOEXEC },
    };
    struct statvfs st;
    unsigned long all = MS_REMOUNT | MS_BIND;
    if (statvfs(path, &st) < 0) {
        return -errno;
    }
    for (size_t i = 0; i < ARRAY_LEN(known); i++) {
        if ((flags & known[i].attr) != 0 || (st.f_flag & known[i].has) != 0) {
            all |= known[i].flag;
        }
    }
    return sandbox_keyed_mount(NULL, path, NULL, all, NULL) < 0 ? -errno : 0;
}

int sandbox_mount_add(const char *path, uint64_t flags)
{
    struct mount_attr a = { .attr_set = flags };
    if (sandbox_keyed_mount_setattr(AT_FDCWD, path, AT_SYMLINK_NOFOLLOW, &a, sizeof(a)) == 0) {
        return 0;
    }
    return errno == ENOSYS ? add_by_remount(path, flags) : -errno;
}

int sandbox_mount_attach(const char *from, int userns, const char *to, struct err *e)
{
    const uint64_t flags = MOUNT_ATTR_RDONLY | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOSUID;
    struct mount_attr a = { .attr_set = flags };
    AUTO_FD int fd = sandbox_keyed_open_tree(
        AT_FDCWD, from, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_SYMLINK_NOFOLLOW);
    if (fd < 0) {
        return err_set(e, errno == ENOENT ? -ESTALE : -errno,
                       "cannot clone the mount '%.19s' for the sandbox", from);
    }
    if (userns >= 0) {
        a.attr_set |= MOUNT_ATTR_IDMAP;
        a.userns_fd = (unsigned)userns;
    }
    const bool set = sandbox_keyed_mount_setattr(fd, "", AT_EMPTY_PATH, &a, sizeof(a)) == 0;
    if (!set && (userns >= 0 || errno != ENOSYS)) {
        return err_set(e, -errno, "cannot map the owners of files in '%.19s'", from);
    }
    if (sandbox_keyed_move_mount(fd, "", AT_FDCWD, to, MOVE_MOUNT_F_EMPTY_PATH) < 0) {
        return err_set(e, -errno, "cannot attach the mount '%.19s' to the sandbox", from);
    }
    int rc = set ? 0 : add_by_remount(to, flags);
    if (rc < 0) {
        (void)sandbox_keyed_umount2(to, MNT_DETACH | UMOUNT_NOFOLLOW);
        return err_set(e, rc, "cannot make '%.19s' read-only", from);
    }
    return 0;
}

int sandbox_mount_place(int tree, uint64_t flags, int userns, int place)
{
    struct mount_attr a = { .attr_set = flags | (userns >= 0 ? MOUNT_ATTR_IDMAP : 0),
                            .propagation = MS_PRIVATE,
                            .userns_fd = userns >= 0 ? (unsigned)userns : 0 };
    char path[32];
    const bool set =
        sandbox_keyed_mount_setattr(tree, "", AT_EMPTY_PATH | AT_RECURSIVE, &a, sizeof(a)) == 0;
    if ((!set && (userns >= 0 || errno != ENOSYS)) ||
        sandbox_keyed_move_mount(tree, "", place, "",
                                 MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH) < 0) {
        return -errno;
    }
    snprintf(path, sizeof(path), "/proc/self/fd/%d", tree);
    return set ? 0
           : sandbox_keyed_mount(NULL, path, NULL, MS_PRIVATE, NULL) < 0
               ? -errno
               : add_by_remount(path, flags);
}

/* Makes the detached mount fd noexec and read-only without mount_setattr(): attaches it at `spare`,
 * remounts it and detaches it again. The mount keeps its flags. */
static int forbid_by_remount(int fd, const char *spare)
{
    if (sandbox_keyed_unshare(CLONE_NEWNS) < 0 ||
        sandbox_keyed_move_mount(fd, "", AT_FDCWD, spare, MOVE_MOUNT_F_EMPTY_PATH) < 0) {
        return -errno;
    }
    int rc = add_by_remount(spare, MOUNT_ATTR_NOEXEC | MOUNT_ATTR_RDONLY);
    return sandbox_keyed_umount2(spare, MNT_DETACH | UMOUNT_NOFOLLOW) < 0 && rc == 0 ? -errno : rc;
}

int sandbox_mount_forbid_exec(int fd, const char *spare)
{
    struct mount_attr a = { .attr_set = MOUNT_ATTR_NOEXEC | MOUNT_ATTR_RDONLY };
    if (sandbox_keyed_mount_setattr(fd, "", AT_EMPTY_PATH, &a, sizeof(a)) == 0) {
        return 0;
    }
    return errno == ENOSYS ? forbid_by_remount(fd, spare) : -errno;
}

int sandbox_mount_detached(const char *type, unsigned flags)
{
    AUTO_FD int fs = sandbox_keyed_fsopen(type, FSOPEN_CLOEXEC);
    int fd = fs < 0 || sandbox_keyed_fsconfig(fs, FSCONFIG_CMD_CREATE, NULL, NULL, 0) < 0
                 ? -1
                 : sandbox_keyed_fsmount(fs, FSMOUNT_CLOEXEC, flags);
    return fd < 0 ? -errno : fd;
}
