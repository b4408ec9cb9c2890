/*
 * sys_mount_attr - mounts with flags and mapped owners. mount_setattr() came with Linux 5.12;
 * before, flags are set by mount(), which only knows mounts that are attached.
 */
#ifndef AGENT_SANDBOX_INIT_SYS_MOUNT_ATTR_H
#define AGENT_SANDBOX_INIT_SYS_MOUNT_ATTR_H

#include <stdint.h>

#include "common/err.h"

/* Adds MOUNT_ATTR_… flags to those that the mount at path has. No symbolic link. 0 or -Exxx. */
int sandbox_mount_add(const char *path, uint64_t flags);
/* The directory `from`, without what is mounted below it, appears at `to`: read-only, without
 * devices and set-uid programs, its owners as userns maps them (-1: as they are). */
int sandbox_mount_attach(const char *from, int userns, const char *to, struct err *e);
/* The detached mount `tree` covers `place`, a descriptor: private, with MOUNT_ATTR_… flags, and its
 * owners as userns maps them (-1: as they are). Needs /proc. 0 or -Exxx. */
int sandbox_mount_place(int tree, uint64_t flags, int userns, int place);
/* Nothing is executed from the detached mount fd any more. `spare`, a file, may be mounted over
 * meanwhile: the caller may get a mount namespace of its own for that. 0 or -Exxx. */
int sandbox_mount_forbid_exec(int fd, const char *spare);

/* A new file system without options, attached nowhere: its root's descriptor, or -Exxx. */
int sandbox_mount_detached(const char *type, unsigned flags);

#endif
