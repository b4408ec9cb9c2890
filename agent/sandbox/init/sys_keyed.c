/* System call wrappers that pass the seccomp key as the sixth argument (see sys_keyed.h). */
#include "agent/sandbox/init/sys_keyed.h"

#include <linux/keyctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static uint64_t the_key;

uint64_t sandbox_seccomp_key(void)
{
    return the_key;
}

void sandbox_seccomp_set_key(uint64_t key)
{
    the_key = key;
}

int sandbox_keyed_mount(const char *from, const char *to, const char *type, unsigned long flags,
                        const char *options)
{
    return (int)syscall(SYS_mount, from, to, type, flags, options, the_key);
}

int sandbox_keyed_umount2(const char *path, int flags)
{
    return (int)syscall(SYS_umount2, path, flags, 0, 0, 0, the_key);
}

int sandbox_keyed_open_tree(int dir, const char *path, unsigned flags)
{
    return (int)syscall(SYS_open_tree, dir, path, flags, 0, 0, the_key);
}

int sandbox_keyed_move_mount(int from_dir, const char *from, int to_dir, const char *to,
                             unsigned flags)
{
    return (int)syscall(SYS_move_mount, from_dir, from, to_dir, to, flags, the_key);
}

int sandbox_keyed_mount_setattr(int dir, const char *path, unsigned flags,
                                const struct mount_attr *a, size_t size)
{
    return (int)syscall(SYS_mount_setattr, dir, path, flags, a, size, the_key);
}

int sandbox_keyed_fsopen(const char *type, unsigned flags)
{
    return (int)syscall(SYS_fsopen, type, flags, 0, 0, 0, the_key);
}

int sandbox_keyed_fsconfig(int fs, unsigned command, const char *name, const char *value, int more)
{
    return (int)syscall(SYS_fsconfig, fs, command, name, value, more, the_key);
}

int sandbox_keyed_fsmount(int fs, unsigned flags, unsigned attributes)
{
    return (int)syscall(SYS_fsmount, fs, flags, attributes, 0, 0, the_key);
}

int sandbox_keyed_chroot(const char *path)
{
    return (int)syscall(SYS_chroot, path, 0, 0, 0, 0, the_key);
}

int sandbox_keyed_unshare(int flags)
{
    return (int)syscall(SYS_unshare, (unsigned long)flags, 0, 0, 0, 0, the_key);
}

int sandbox_keyed_setns(int fd, int type)
{
    return (int)syscall(SYS_setns, fd, type, 0, 0, 0, the_key);
}

int sandbox_keyed_pidfd_getfd(int pidfd, int fd)
{
    return (int)syscall(SYS_pidfd_getfd, pidfd, fd, 0, 0, 0, the_key);
}

int sandbox_keyed_sethostname(const char *name, size_t len)
{
    return (int)syscall(SYS_sethostname, name, len, 0, 0, 0, the_key);
}

int sandbox_keyed_new_keyring(void)
{
    return (int)syscall(SYS_keyctl, KEYCTL_JOIN_SESSION_KEYRING, NULL, 0, 0, 0, the_key);
}

pid_t sandbox_keyed_clone3(struct clone_args *a, size_t size)
{
    return (pid_t)syscall(SYS_clone3, a, size, 0, 0, 0, the_key);
}
