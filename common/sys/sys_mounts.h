/*
 * sys_mounts - finds out whether a path lies on a disk that is not mounted. Its mount point is then
 * an ordinary, empty directory, which a program would take for the data.
 */
#ifndef COMMON_SYS_MOUNTS_H
#define COMMON_SYS_MOUNTS_H

#include <stdbool.h>

#include "common/err.h"

enum { SYS_MOUNTS_LINE_MAX = 16384 }; /* a buffer for getmntent_r() */

enum sys_mounts_state {
    SYS_MOUNTS_NO_DIRECTORY, /* or none that can be inspected */
    SYS_MOUNTS_UNMOUNTED,
    SYS_MOUNTS_MOUNTED,
};
/* Is something mounted on this directory? Follows links, and triggers an automount. */
enum sys_mounts_state sys_mounts_inspect(const char *path);

/* Returns -ENODEV if /etc/fstab has a mount that is missing at the absolute path, above it or,
 * with `also_below`, below it. Entries with noauto do not count. */
int sys_mounts_check_fstab(const char *path, bool also_below, struct err *e);

/* Marks the empty directories that the mounts on this path cover, with an extended attribute that
 * shows only when the mount is missing. Needs root; does nothing where that is not possible. */
void sys_mounts_mark(const char *path);
/* Returns -ENODEV if /etc/fstab or such a mark says that a mount on the path is missing. The path
 * need not exist. */
int sys_mounts_check(const char *path, struct err *e);

#endif
