#include "common/sys/sys_sock.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <time.h>

#include "common/insist.h"
#include "common/sys/sys_fd.h"

/* The kernel passes at most 253 descriptors in one message. sys_recv_fds() has space for that many,
 * so none is dropped unnoticed. */
enum { KERNEL_FDS_MAX = 253 };

int sys_seqpacket_pair(int ret_fds[2])
{
    return socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ret_fds) < 0 ? -errno : 0;
}

int sys_send_fds(int sock, const void *p, size_t n, const int *fds, size_t fds_len)
{
    REQUIRE(n > 0 && fds_len <= SYS_FDS_MAX);
    union {
        struct cmsghdr align;
        char bytes[CMSG_SPACE(SYS_FDS_MAX * sizeof(int))];
    } control = { .bytes = { 0 } };
    struct iovec iov = { .iov_len = n };
    memcpy(&iov.iov_base, &p, sizeof p); /* iov_base is not const, but sendmsg() only reads */
    struct msghdr m = { .msg_iov = &iov, .msg_iovlen = 1 };

    if (fds_len != 0) {
        m.msg_control = control.bytes;
        m.msg_controllen = CMSG_SPACE(fds_len * sizeof(int));
        struct cmsghdr *c = CMSG_FIRSTHDR(&m);
        c->cmsg_level = SOL_SOCKET;
        c->cmsg_type = SCM_RIGHTS;
        c->cmsg_len = CMSG_LEN(fds_len * sizeof(int));
        memcpy(CMSG_DATA(c), fds, fds_len * sizeof(int));
    }
    ssize_t put;
    do {
        put = sendmsg(sock, &m, MSG_NOSIGNAL);
    } while (put < 0 && errno == EINTR);
    if (put < 0) {
        return -errno;
    }
    INSIST((size_t)put == n); /* a packet is sent whole */
    return 0;
}

/* Copies the descriptors from the message's control data to fds. Returns their number. */
static size_t take_fds(struct msghdr *m, int fds[KERNEL_FDS_MAX])
{
    size_t n = 0;
    for (struct cmsghdr *c = CMSG_FIRSTHDR(m); c != NULL; c = CMSG_NXTHDR(m, c)) {
        if (c->cmsg_level != SOL_SOCKET || c->cmsg_type != SCM_RIGHTS) {
            continue;
        }
        size_t count = (c->cmsg_len - CMSG_LEN(0)) / sizeof(int);
        if (count > KERNEL_FDS_MAX - n) {
            count = KERNEL_FDS_MAX - n;
        }
        memcpy(fds + n, CMSG_DATA(c), count * sizeof(int));
        n += count;
    }
    return n;
}

ssize_t sys_recv_fds(int sock, void *p, size_t n, int *ret_fds, size_t fds_max, size_t *ret_fds_len)
{
    union {
        struct cmsghdr align;
        char bytes[CMSG_SPACE(KERNEL_FDS_MAX * sizeof(int))];
    } control;
    struct iovec iov = { .iov_base = p, .iov_len = n };
    struct msghdr m = {
        .msg_iov = &iov,
        .msg_iovlen = 1,
        .msg_control = control.bytes,
        .msg_controllen = sizeof control.bytes,
    };
    int fds[KERNEL_FDS_MAX];
    ssize_t got;
    do {
        got = recvmsg(sock, &m, MSG_CMSG_CLOEXEC);
    } while (got < 0 && errno == EINTR);
    if (got < 0) {
        return -errno;
    }
    size_t fds_len = take_fds(&m, fds);
    if ((m.msg_flags & (MSG_TRUNC | MSG_CTRUNC)) != 0 || fds_len > fds_max) {
        for (size_t i = 0; i < fds_len; i++) {
            fd_close(fds[i]);
        }
        return -EMSGSIZE;
    }
    if (fds_len != 0) {
        memcpy(ret_fds, fds, fds_len * sizeof(int));
    }
    *ret_fds_len = fds_len;
    return got;
}

int sys_bind_patiently(int fd, const struct sockaddr *sa, socklen_t n)
{
    const struct timespec pause = { .tv_nsec = 50 * 1000 * 1000 };
    int rc = bind(fd, sa, n);

    for (int i = 0; rc != 0 && errno == EADDRINUSE && i < 20; i++) {
        (void)nanosleep(&pause, NULL);
        rc = bind(fd, sa, n);
    }
    return rc;
}
