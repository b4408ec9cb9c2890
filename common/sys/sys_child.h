/* sys_child - work in a child process, for a caller that has no threads. */
#ifndef COMMON_SYS_CHILD_H
#define COMMON_SYS_CHILD_H

#include <sys/types.h>

#include "common/buf.h"
#include "common/err.h"

/* Forks a child that is `user` (as for sys_user_find(); only root changes) and dies with its
 * parent. 0 in the child, its pid in the parent, or -Exxx. */
pid_t sys_child_fork(const char *user, struct err *e);

typedef int sys_child_fn(void *arg, struct buf *out, struct err *e);
/* Runs fn in such a child and waits. Returns what fn did, with its e and what it appended to out.
 */
int sys_child_call(const char *user, sys_child_fn *fn, void *arg, struct buf *out, struct err *e);

/* Runs the program without arguments and appends its stdout. -Exxx with a sentence when it cannot
 * start, fails, writes more than out takes, or is not done in time. */
int sys_child_output(const char *program, unsigned seconds, struct buf *out, struct err *e);

#endif
