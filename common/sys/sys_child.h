/* sys_child - runs work in a child process. The caller must be single-threaded. */
#ifndef COMMON_SYS_CHILD_H
#define COMMON_SYS_CHILD_H

#include <sys/types.h>

#include "common/buf.h"
#include "common/err.h"

/* Asks the kernel to kill the calling process when its parent ends, and exits at once if `parent`
 * has ended already. Call it after any change of user or group ids, which undoes that request. */
void sys_child_die_with(pid_t parent);

/* Forks a child that dies with its parent. If the caller is root, the child switches to `user` (see
 * sys_user_find()). Returns 0 in the child, the child's pid in the parent, or -Exxx. */
pid_t sys_child_fork(const char *user, struct err *e);

typedef int sys_child_fn(void *arg, struct buf *out, struct err *e);
/* Runs fn in a child from sys_child_fork() and waits for it. Passes back fn's result, its error and
 * the bytes that it appended to out. */
int sys_child_call(const char *user, sys_child_fn *fn, void *arg, struct buf *out, struct err *e);

/* Runs the program without arguments and appends its stdout. Returns -Exxx with a message if it
 * cannot start, fails, writes more than out can hold, or times out. */
int sys_child_output(const char *program, unsigned seconds, struct buf *out, struct err *e);

#endif
