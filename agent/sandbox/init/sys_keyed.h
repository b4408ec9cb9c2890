/*
 * sys_keyed - the system calls that build a sandbox, made under the jobs' own seccomp filter.
 *
 * The kernel compiles a filter each time one is loaded, which takes longer than the job's exec. So
 * a spawner loads the filter once, and its sandboxes inherit it. The filter refuses the calls below
 * unless their unused sixth argument is a random key that the spawner chose. Code in a spawner or a
 * sandbox must make these calls through the wrappers here. The wrappers behave like the C library's
 * functions, and also work without a filter.
 */
#ifndef AGENT_SANDBOX_INIT_SYS_KEYED_H
#define AGENT_SANDBOX_INIT_SYS_KEYED_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

struct clone_args;
struct mount_attr;

uint64_t sandbox_seccomp_key(void);
void sandbox_seccomp_set_key(uint64_t key); /* sets the key that the wrappers pass; 0 erases it */

int sandbox_keyed_mount(const char *from, const char *to, const char *type, unsigned long flags,
                        const char *options);
int sandbox_keyed_umount2(const char *path, int flags);
int sandbox_keyed_open_tree(int dir, const char *path, unsigned flags);
int sandbox_keyed_move_mount(int from_dir, const char *from, int to_dir, const char *to,
                             unsigned flags);
int sandbox_keyed_mount_setattr(int dir, const char *path, unsigned flags,
                                const struct mount_attr *a, size_t size);
int sandbox_keyed_fsopen(const char *type, unsigned flags);
int sandbox_keyed_fsconfig(int fs, unsigned command, const char *name, const char *value, int more);
int sandbox_keyed_fsmount(int fs, unsigned flags, unsigned attributes);
int sandbox_keyed_chroot(const char *path);
int sandbox_keyed_unshare(int flags);
int sandbox_keyed_setns(int fd, int type);
int sandbox_keyed_pidfd_getfd(int pidfd, int fd);
int sandbox_keyed_sethostname(const char *name, size_t len);
int sandbox_keyed_new_keyring(void); /* the caller gets a session keyring of its own */
pid_t sandbox_keyed_clone3(struct clone_args *a, size_t size);

/* A large fallocate() waits for a sandbox's init (sys_fallocate.c), unless its unused fifth
 * argument is this value. A spawner passes it when it makes a disk, because no init would answer.
 * It is no secret, since the filter allows the call anyway. */
enum { SANDBOX_OWN_FALLOCATE = 0x6469736b };

#endif
