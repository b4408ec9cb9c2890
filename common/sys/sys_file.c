#include "common/sys/sys_file.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/insist.h"
#include "common/sys/sys_fd.h"
#include "common/sys/sys_random.h"

int sys_open_beneath(int dirfd, const char *path, int flags, mode_t mode, unsigned rules)
{
    struct open_how how = {
        .flags = (uint64_t)(unsigned)(flags | O_CLOEXEC),
        .mode = (flags & (O_CREAT | O_TMPFILE)) != 0 ? mode : 0,
        .resolve = RESOLVE_NO_MAGICLINKS,
    };
    how.resolve |= (rules & SYS_IN_ROOT) != 0 ? RESOLVE_IN_ROOT : RESOLVE_BENEATH;
    how.resolve |= (rules & SYS_NO_SYMLINKS) != 0 ? RESOLVE_NO_SYMLINKS : 0;
    how.resolve |= (rules & SYS_NO_XDEV) != 0 ? RESOLVE_NO_XDEV : 0;
    /* EAGAIN means that a rename raced with the path walk. Retries are limited, so that an attacker
     * cannot keep us looping. */
    for (int tries = 0;; tries++) {
        long fd = syscall(SYS_openat2, dirfd, path, &how, sizeof how);
        if (fd >= 0) {
            return (int)fd;
        }
        if (errno != EINTR && (errno != EAGAIN || tries >= 128)) {
            return -errno;
        }
    }
}

int sys_open_dir(int dirfd, const char *path, bool path_only)
{
    int flags = O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC | (path_only ? O_PATH : O_RDONLY);
    int fd = openat(dirfd, path, flags);
    return fd < 0 ? -errno : fd;
}

static int open_file(int dirfd, const char *name, int flags, mode_t mode)
{
    int fd;
    do {
        fd = openat(dirfd, name, flags | O_CLOEXEC | O_NOCTTY, mode);
    } while (fd < 0 && errno == EINTR);
    return fd < 0 ? -errno : fd;
}

int sys_read_file(int dirfd, const char *name, size_t max, struct buf *out, struct err *e)
{
    enum { CHUNK = 16 * 1024 };
    AUTO_FD int fd = open_file(dirfd, name, O_RDONLY, 0);
    if (fd < 0) {
        return err_set(e, fd, "cannot open '%s'", name);
    }
    size_t total = 0;
    for (;;) {
        /* Read one byte more than allowed to detect a file that is too large. fstat() would not do:
         * kernel files report no real size. */
        size_t want = max - total < CHUNK ? max - total + 1 : CHUNK;
        char piece[CHUNK];
        ssize_t got = sys_read(fd, piece, want);
        if (got < 0) {
            return err_set(e, (int)got, "cannot read '%s'", name);
        }
        if (got == 0) {
            return 0;
        }
        if ((size_t)got > max - total) {
            return err_say(e, -EFBIG, "'%s' is larger than %zu bytes", name, max);
        }
        total += (size_t)got;
        int r = buf_add(out, piece, (size_t)got);
        if (r != 0) {
            return err_set(e, r, "cannot read '%s'", name);
        }
    }
}

ssize_t sys_read_text(int dirfd, const char *name, char *dst, size_t cap)
{
    REQUIRE(cap > 0);
    AUTO_FD int fd = open_file(dirfd, name, O_RDONLY, 0);
    if (fd < 0) {
        return fd;
    }
    ssize_t n = sys_read_full(fd, dst, cap);
    if (n < 0) {
        return n;
    }
    if ((size_t)n == cap) {
        return -EFBIG;
    }
    if (n > 0 && dst[n - 1] == '\n') {
        n--;
    }
    dst[n] = '\0';
    return n;
}

int sys_write_text(int dirfd, const char *name, const char *text)
{
    AUTO_FD int fd = open_file(dirfd, name, O_WRONLY, 0);
    if (fd < 0) {
        return fd;
    }
    size_t n = strlen(text);
    ssize_t put = sys_write(fd, text, n);
    if (put < 0) {
        return (int)put;
    }
    return (size_t)put == n ? 0 : -EIO;
}

int sys_lock_file(int fd, pid_t *ret_holder)
{
    struct flock lock = { .l_type = F_WRLCK, .l_whence = SEEK_SET };

    if (fcntl(fd, F_SETLK, &lock) == 0) {
        return 0;
    }
    if (errno != EAGAIN && errno != EACCES) {
        return -errno;
    }
    *ret_holder = fcntl(fd, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK ? lock.l_pid : 0;
    return -EBUSY;
}

pid_t sys_lock_holder(int dirfd, const char *name)
{
    struct flock lock = { .l_type = F_WRLCK, .l_whence = SEEK_SET };
    AUTO_FD int fd = openat(dirfd, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);

    return fd >= 0 && fcntl(fd, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK ? lock.l_pid : 0;
}

int sys_fsync_dir(int dirfd)
{
    if (dirfd == AT_FDCWD) {
        AUTO_FD int fd = sys_open_dir(AT_FDCWD, ".", false);
        if (fd < 0) {
            return fd;
        }
        return fsync(fd) < 0 ? -errno : 0;
    }
    return fsync(dirfd) < 0 ? -errno : 0;
}

/* Opens the directory that contains name: dirfd itself, or the directory part of the path. */
static int open_parent(int dirfd, const char *name)
{
    const char *slash = strrchr(name, '/');
    if (slash == NULL) {
        return sys_open_dir(dirfd, ".", false);
    }
    char parent[4096];
    struct str s = { name, slash == name ? 1 : (size_t)(slash - name) };
    int r = str_copy(parent, sizeof parent, s);
    if (r != 0) {
        return r;
    }
    int fd = openat(dirfd, parent, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return fd < 0 ? -errno : fd;
}

int sys_write_file_atomic(int dirfd, const char *name, const void *data, size_t n, mode_t mode,
                          struct err *e)
{
    AUTO_FD int dir = open_parent(dirfd, name);
    if (dir < 0) {
        return err_set(e, dir, "cannot open the directory of '%s'", name);
    }
    const char *slash = strrchr(name, '/');
    const char *base = slash != NULL ? slash + 1 : name;
    char temporary[32];
    (void)snprintf(temporary, sizeof temporary, ".tmp-%016llx",
                   (unsigned long long)sys_random_u64());
    AUTO_FD int fd = open_file(dir, temporary, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW, 0600);
    if (fd < 0) {
        return err_set(e, fd, "cannot create a temporary file for '%s'", name);
    }
    int r = sys_write_full(fd, data, n);
    if (r == 0 && fchmod(fd, mode) < 0) {
        r = -errno;
    }
    if (r == 0 && fsync(fd) < 0) {
        r = -errno;
    }
    if (r == 0 && renameat(dir, temporary, dir, base) < 0) {
        r = -errno;
    }
    if (r != 0) {
        (void)unlinkat(dir, temporary, 0);
        return err_set(e, r, "cannot write '%s'", name);
    }
    r = sys_fsync_dir(dir);
    return r != 0 ? err_set(e, r, "cannot flush the directory of '%s'", name) : 0;
}

int sys_mkdirs(int dirfd, const char *path, mode_t mode, struct err *e)
{
    char copy[4096];
    int r = str_copy(copy, sizeof copy, str_of(path));
    if (r != 0 || copy[0] == '\0') {
        return err_set(e, r != 0 ? r : -ENOENT, "cannot create directory '%s'", path);
    }
    for (char *at = copy + 1;; at++) {
        if (*at != '/' && *at != '\0') {
            continue;
        }
        char saved = *at;
        struct stat st;
        *at = '\0';
        if (mkdirat(dirfd, copy, mode) < 0) {
            r = -errno;
            if (fstatat(dirfd, copy, &st, 0) < 0) {
                return err_set(e, r, "cannot create directory '%s'", copy);
            }
            if (!S_ISDIR(st.st_mode)) {
                return err_set(e, -ENOTDIR, "cannot create directory '%s'", copy);
            }
        }
        *at = saved;
        if (saved == '\0') {
            return 0;
        }
    }
}

int sys_space(int fd, struct sys_space *ret)
{
    struct statvfs v;
    int r;
    do {
        r = fstatvfs(fd, &v);
    } while (r < 0 && errno == EINTR);
    if (r < 0) {
        return -errno;
    }
    *ret = (struct sys_space){
        .total_bytes = (uint64_t)v.f_blocks * v.f_frsize,
        .free_bytes = (uint64_t)v.f_bavail * v.f_frsize,
        .free_inodes = v.f_favail,
    };
    return 0;
}

struct disk_budget sys_read_disk_budget(int fd, uint64_t min_free_bytes)
{
    struct sys_space space = { 0 };

    (void)sys_space(fd, &space);
    return (struct disk_budget){ space.total_bytes, space.free_bytes, min_free_bytes };
}
