/*
 * sys_user - users of this machine. getpwnam() has no place in a static program: it loads modules.
 */
#ifndef COMMON_SYS_USER_H
#define COMMON_SYS_USER_H

#include <stdint.h>

#include "common/err.h"

/* The ids of the default user on a machine that does not have that user. Debian and systemd give
 * this range to nobody else. */
enum { SYS_USER_FALLBACK_ID = 60757 };
#define SYS_USER_DEFAULT "agent"

/* Of "uid" (its group has the same number), "uid:gid", or a name in /etc/passwd. -ENOENT: there is
 * no such user, and it is not SYS_USER_DEFAULT; -Exxx of reading. */
int sys_user_find(const char *user, uint32_t *ret_uid, uint32_t *ret_gid, struct err *e);

#endif
