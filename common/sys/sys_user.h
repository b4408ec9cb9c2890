/*
 * sys_user - looks up this machine's users. getpwnam() is not used, because it loads NSS modules,
 * which a static program cannot do.
 */
#ifndef COMMON_SYS_USER_H
#define COMMON_SYS_USER_H

#include <stdint.h>

#include "common/err.h"

/* The uid and gid of the default user on a machine that lacks that user. Debian and systemd do not
 * allocate ids in this range. */
enum { SYS_USER_FALLBACK_ID = 60757 };
#define SYS_USER_DEFAULT "agent"

/* Resolves "uid" (the gid is the same number), "uid:gid", or a name in /etc/passwd. Returns -ENOENT
 * for an unknown user other than SYS_USER_DEFAULT, or -Exxx if the file cannot be read. */
int sys_user_find(const char *user, uint32_t *ret_uid, uint32_t *ret_gid, struct err *e);

#endif
