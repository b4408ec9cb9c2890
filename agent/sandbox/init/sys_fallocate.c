/* Detects a large fallocate() that the run's own file system has no room for. A tmpfs refuses it
 * without using a block, so no sample of the disk shows that the program lacked space.
 *
 * The seccomp filter suspends these calls and reports them to its listener. init refuses one
 * that cannot fit, because ext4 would first take all free blocks, and keep them. The kernel
 * executes the others as usual. */
#include <errno.h>
#include <fcntl.h>
#include <linux/seccomp.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/vfs.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/sys_sandbox.h"
#include "common/sys/sys_proc.h"

/* Returns a pidfd of the process that the thread belongs to, or -Exxx. */
static int open_process(uint32_t thread)
{
    char path[32];
    char text[256];
    uint64_t pid;

    (void)snprintf(path, sizeof path, "/proc/%u/status", thread);
    AUTO_FD int status = open(path, O_RDONLY | O_CLOEXEC);
    const ssize_t n = sys_read_full(status, text, sizeof text);
    struct str rest = { text, n > 0 ? (size_t)n : 0 };
    for (struct str line; str_split(&rest, '\n', &line);) {
        if (str_starts(line, "Tgid:\t") &&
            str_u64(str_slice(line, strlen("Tgid:\t"), SIZE_MAX), &pid) == 0) {
            return sys_pidfd_open((pid_t)pid);
        }
    }
    return -ESRCH;
}

enum fit { FITS, PROBABLY_TOO_LARGE, TOO_LARGE };

static enum fit judge_fit(const struct seccomp_notif *call)
{
    const uint32_t mode = (uint32_t)call->data.args[1];
    const uint64_t offset = call->data.args[2];
    const uint64_t length = call->data.args[3];
    struct statfs root;
    struct statfs target;
    struct stat st;

    if ((mode & ~(uint32_t)FALLOC_FL_KEEP_SIZE) != 0 || statfs("/", &root) != 0) {
        return FITS;
    }
    const uint64_t room = root.f_bavail * (uint64_t)root.f_bsize;
    if (length <= room || length > INT64_MAX) {
        return FITS;
    }
    AUTO_FD int process = open_process(call->pid);
    AUTO_FD int file = sandbox_keyed_pidfd_getfd(process, (int)call->data.args[0]);
    if (file < 0 || fstatfs(file, &target) != 0 || fstat(file, &st) != 0 ||
        target.f_type != root.f_type || target.f_blocks != root.f_blocks) {
        return FITS;
    }
    /* The range may have blocks already. Most files have theirs at the start. */
    const uint64_t allocated = (uint64_t)st.st_blocks * S_BLKSIZE;
    if (length - room > allocated) {
        return TOO_LARGE;
    }
    return offset + (length - room) > allocated ? PROBABLY_TOO_LARGE : FITS;
}

void sandbox_fallocate_serve(const struct sandbox_job *job, struct sandbox_result *r)
{
    struct seccomp_notif call = {};

    if (ioctl(job->listener, SECCOMP_IOCTL_NOTIF_RECV, &call) != 0) {
        return; /* a signal has interrupted the call */
    }
    const enum fit fit = judge_fit(&call);
    r->hits |= fit != FITS ? SANDBOX_HIT_REFUSED : 0;
    if (fit != FITS && sandbox_door_is_workers(job->spec.door)) {
        sandbox_hits_note_refusal(job);
    }
    struct seccomp_notif_resp answer = {
        .id = call.id,
        .error = fit == TOO_LARGE ? -ENOSPC : 0,
        .flags = fit == TOO_LARGE ? 0 : (uint32_t)SECCOMP_USER_NOTIF_FLAG_CONTINUE,
    };
    (void)ioctl(job->listener, SECCOMP_IOCTL_NOTIF_SEND, &answer);
}
