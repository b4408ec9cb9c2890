/*
 * A slot's IPC namespace. Creating one costs a file system and two sysctl tables, and destroying
 * one waits for all CPUs. Few jobs leave anything in theirs, so the next run reuses the namespace
 * unless it holds a message queue, a semaphore or shared memory.
 */
#include <dirent.h>
#include <fcntl.h>
#include <sched.h>
#include <stddef.h>
#include <string.h>
#include <sys/msg.h>
#include <sys/sem.h>
#include <sys/shm.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/init/sys_mount_attr.h"
#include "agent/sandbox/sys_sandbox.h"

/* Opens the directory of the caller's POSIX message queues, on a detached mount. Returns -1 if the
 * kernel lacks them or refuses the mount. */
static int open_queues(void)
{
    AUTO_FD int root = sandbox_mount_detached("mqueue", 0);

    return root < 0 ? -1 : openat(root, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
}

/* Does the directory hold only "." and ".."? The buffer is large enough for those and any third
 * name. */
static bool has_no_queue(int dir)
{
    char entries[3 * sizeof(struct dirent64)];
    const ssize_t n = lseek(dir, 0, SEEK_SET) < 0 ? -1 : getdents64(dir, entries, sizeof(entries));
    size_t count = 0;
    unsigned short len = 0;

    for (ssize_t at = 0; at < n; at += len, count++) {
        memcpy(&len, entries + at + offsetof(struct dirent64, d_reclen), sizeof(len));
    }
    return count == 2;
}

static bool has_no_system_v(void)
{
    union {
        struct shm_info counts;
        struct shmid_ds room;
    } memory = { .counts = { .used_ids = 1 } };
    union {
        struct msginfo counts;
        struct msqid_ds room;
    } queues = { .counts = { .msgpool = 1 } };
    struct seminfo semaphores = { .semusz = 1 };

    return shmctl(0, SHM_INFO, &memory.room) >= 0 && memory.counts.used_ids == 0 &&
           msgctl(0, MSG_INFO, &queues.room) >= 0 && queues.counts.msgpool == 0 &&
           semctl(0, 0, SEM_INFO, &semaphores) >= 0 && semaphores.semusz == 0;
}

void sandbox_ipc_renew(int *queues)
{
    if (*queues < 0 || !has_no_queue(*queues) || !has_no_system_v()) {
        fd_close(*queues);
        *queues = sandbox_keyed_unshare(CLONE_NEWIPC) == 0 ? open_queues() : -1;
    }
}
