/*
 * The launcher's side of a run's secrets. Before the job may start, the launcher copies them from
 * the run's memory file into the sandbox's empty tmpfs. It then makes that file system read-only,
 * even for its owner. The kernel copies from file to file, so the bytes are never in the launcher.
 */
#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"

int sandbox_secrets_check(int fd, struct sandbox_secret_at v[SANDBOX_SECRETS_MAX], size_t *ret_n,
                          struct err *e)
{
    const int seals = F_SEAL_SHRINK | F_SEAL_GROW;
    uint8_t head[SANDBOX_SECRETS_HEAD];
    struct stat st;
    int have = fcntl(fd, F_GET_SEALS);
    if (have < 0 || (have & seals) != seals || fstat(fd, &st) < 0) {
        return err_say(e, -EINVAL,
                       "internal error: the run's secrets are not sealed against changes");
    }
    if (sys_pread_full(fd, head, sizeof(head), 0) != (ssize_t)sizeof(head) ||
        sandbox_secrets_decode(head, (uint64_t)st.st_size, v, ret_n) < 0) {
        return err_say(e, -EINVAL, "internal error: the list of the run's secrets is broken");
    }
    return 0;
}

/* Copies one secret into its file. A job that starts as root may read its secrets after switching
 * users, so its files are world-readable by default. They then belong to "nobody", because ssh
 * refuses a key that its user owns and others can read. */
static int put_one(int dir, int fd, const struct sandbox_secret_at *s,
                   const struct sandbox_secrets_owner *owner)
{
    const bool shared = s->mode == 0 && owner->nobody != 0;
    const mode_t mode = s->mode != 0 ? s->mode : shared ? 0444 : 0400;
    off_t at = (off_t)s->at;
    size_t left = s->len;
    AUTO_FD int to =
        openat(dir, s->file, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0400);
    if (to < 0) {
        return -errno;
    }
    while (left > 0) {
        ssize_t n = sendfile(to, fd, &at, left);
        if (n <= 0) {
            return n < 0 ? -errno : -EIO;
        }
        left -= (size_t)n;
    }
    return fchmod(to, mode) < 0 || fchown(to, shared ? owner->nobody : owner->uid, owner->gid) < 0
               ? -errno
               : 0;
}

/* Makes the file system of `dir` read-only, through its superblock. We cannot change the mount,
 * which is in another namespace. */
static int make_readonly(int dir)
{
    AUTO_FD int fs = fspick(dir, "", FSPICK_EMPTY_PATH | FSPICK_CLOEXEC);
    if (fs < 0) {
        return -errno;
    }
    return fsconfig(fs, FSCONFIG_SET_FLAG, "ro", NULL, 0) < 0 ||
                   fsconfig(fs, FSCONFIG_CMD_RECONFIGURE, NULL, NULL, 0) < 0
               ? -errno
               : 0;
}

int sandbox_secrets_put(int dir, int fd, const struct sandbox_secrets_owner *owner, struct err *e)
{
    struct sandbox_secret_at v[SANDBOX_SECRETS_MAX];
    size_t n = 0;
    int rc = sandbox_secrets_check(fd, v, &n, e);
    if (rc < 0) {
        return rc;
    }
    for (size_t i = 0; rc == 0 && i < n; i++) {
        rc = put_one(dir, fd, &v[i], owner);
    }
    if (rc == 0) {
        rc = make_readonly(dir);
    }
    return rc < 0 ? err_set(e, rc, "cannot hand the run its secrets") : 0;
}

int sandbox_secrets_drop(int fd)
{
    static const char zeroes[4096];
    struct stat st;
    off_t at = 0;
    /* Overwrite the secrets with zeroes. A file above the size limit is skipped: it was rejected
     * anyway, and overwriting it could block the launcher for arbitrarily long. */
    if (fd >= 0 && fstat(fd, &st) == 0 && st.st_size <= SANDBOX_SECRETS_FILE_MAX) {
        while (at < st.st_size) {
            off_t left = st.st_size - at;
            size_t n = left < (off_t)sizeof(zeroes) ? (size_t)left : sizeof(zeroes);
            if (sys_pwrite_full(fd, zeroes, n, (uint64_t)at) < 0) {
                break;
            }
            at += (off_t)n;
        }
    }
    return fd_close(fd);
}
