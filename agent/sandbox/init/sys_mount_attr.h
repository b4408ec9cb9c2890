/*
 * sys_mount_attr - mounts with flags and mapped owners. mount_setattr() needs Linux 5.12. On older
 * kernels the flags are set with mount(), which works only on attached mounts.
 */
#ifndef AGENT_SANDBOX_INIT_SYS_MOUNT_ATTR_H
#define AGENT_SANDBOX_INIT_SYS_MOUNT_ATTR_H

#include <stdint.h>

#include "common/err.h"

/* Adds MOUNT_ATTR_… flags to the mount at path, which must not be a symbolic link. Returns 0 or
 * -Exxx. */
int sandbox_mount_add(const char *path, uint64_t flags);
/* Mounts the directory `from`, without its submounts, at `to`: read-only, nodev and nosuid. File
 * owners are mapped through userns, unless that is -1. */
int sandbox_mount_attach(const char *from, int userns, const char *to, struct err *e);
/* Attaches the detached mount `tree` and its submounts on the descriptor `place`, private and with
 * these MOUNT_ATTR_… flags. File owners are mapped through userns, unless that is -1. Needs /proc.
 * Returns 0 or -Exxx. */
int sandbox_mount_place(int tree, uint64_t flags, int userns, int place);
/* Makes the detached mount fd noexec and read-only. On older kernels this moves the caller into a
 * new mount namespace, and briefly mounts over the file `spare`. Returns 0 or -Exxx. */
int sandbox_mount_forbid_exec(int fd, const char *spare);

/* Creates a detached mount of a new file system without options. Returns its descriptor or
 * -Exxx. */
int sandbox_mount_detached(const char *type, unsigned flags);

#endif
