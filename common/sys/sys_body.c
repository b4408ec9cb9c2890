#include "common/sys/sys_body.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/uio.h>

#include "common/mem.h"
#include "common/sys/sys_fd.h"

void body_of_bytes(struct str bytes, struct body *ret)
{
    char *p = bytes.n != 0 ? mem_dup(bytes.p, bytes.n) : NULL;

    *ret = (struct body){ .form = BODY_MEMORY, .p = p, .n = bytes.n };
}

int body_of_file(int dirfd, const char *path, struct body *ret)
{
    AUTO_FD int fd = openat(dirfd, path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    struct stat st;

    if (fd < 0 || fstat(fd, &st) != 0) {
        return -errno;
    }
    if (!S_ISREG(st.st_mode)) {
        return -EINVAL;
    }
    *ret = (struct body){ .form = BODY_FILE, .fd = fd_take(&fd) };
    return 0;
}

void body_release(struct body *b)
{
    if (b->form == BODY_FILE) {
        (void)fd_close(b->fd);
    }
    mem_free(b->p);
    *b = (struct body){ .form = BODY_NONE };
}

bool body_exists(const struct body *b)
{
    return b->form != BODY_NONE;
}

bool body_bytes(const struct body *b, struct str *ret)
{
    if (b->form == BODY_MEMORY && ret != NULL) {
        *ret = (struct str){ b->n != 0 ? b->p : "", b->n };
    }
    return b->form == BODY_MEMORY;
}

uint64_t body_size(const struct body *b)
{
    struct stat st;

    if (b->form != BODY_FILE) {
        return b->n;
    }
    return fstat(b->fd, &st) == 0 && st.st_size > 0 ? (uint64_t)st.st_size : 0;
}

ssize_t body_pread(const struct body *b, void *dst, size_t n, uint64_t at)
{
    if (b->form != BODY_MEMORY) {
        return b->form == BODY_FILE ? sys_pread_full(b->fd, dst, n, at) : -ENOENT;
    }
    if (at >= b->n) {
        return 0;
    }
    n = n < b->n - at ? n : (size_t)(b->n - at);
    memcpy(dst, b->p + at, n);
    return (ssize_t)n;
}

static ssize_t pread_cached(const struct body *b, void *dst, size_t n)
{
    const struct iovec to = { dst, n };
    const ssize_t got = preadv2(b->fd, &to, 1, 0, RWF_NOWAIT);

    if (got < 0 && (errno == EOPNOTSUPP || errno == ENOSYS)) { /* no RWF_NOWAIT, as on tmpfs */
        return body_pread(b, dst, n, 0);
    }
    return got < 0 ? -errno : (size_t)got < n ? -EAGAIN : got;
}

static int read_whole(const struct body *b, size_t max, bool may_wait, struct buf *out)
{
    const uint64_t size = body_size(b);

    if (size == 0 || size > max) {
        return !body_exists(b) ? -ENOENT : size == 0 ? 0 : -EFBIG;
    }
    void *room = buf_reserve(out, (size_t)size);
    if (room == NULL) {
        return buf_error(out);
    }
    const ssize_t got = may_wait || b->form != BODY_FILE ? body_pread(b, room, (size_t)size, 0)
                                                         : pread_cached(b, room, (size_t)size);
    if (got < 0) {
        return (int)got;
    }
    buf_grow(out, (size_t)got);
    return 0;
}

int body_read(const struct body *b, size_t max, struct buf *out)
{
    return read_whole(b, max, true, out);
}

int body_read_cached(const struct body *b, size_t max, struct buf *out)
{
    return read_whole(b, max, false, out);
}

int body_open(const struct body *b)
{
    if (b->form != BODY_MEMORY) {
        return b->form == BODY_FILE ? fd_dup(b->fd, 3) : -ENOENT;
    }
    AUTO_FD int fd = memfd_create("body", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    const int rc = fd < 0 ? -errno : sys_pwrite_full(fd, b->p, b->n, 0);
    if (rc != 0) {
        return rc;
    }
    if (fcntl(fd, F_ADD_SEALS, F_SEAL_SEAL | F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_WRITE) != 0) {
        return -errno;
    }
    return fd_take(&fd);
}
