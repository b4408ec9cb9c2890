/*
 * Destroys TCP connections that outlive their run. A slot's network namespaces are reused for later
 * runs. A socket closed with unacknowledged data stays in the kernel for minutes, where it keeps
 * sending and blocks its port for the next run. (sys_userns.c turns TIME_WAIT off.)
 */
#include <errno.h>
#include <fcntl.h>
#include <linux/inet_diag.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <string.h>

#include "agent/sandbox/init/sys_mount_attr.h"
#include "agent/sandbox/sys_sandbox.h"
#include "common/insist.h"
#include "common/netlink.h"
#include "common/sys/sys_netlink.h"

enum {
    BATCH_SOCKETS = 128, /* the kernel's responses to one batch must fit the socket's buffer */
    BATCH_BYTES = 32768,
    BATCHES_MAX = 1024,
    STATE_LISTEN = 10,
};

void sandbox_tcp_open(struct slot_tcp *t)
{
    AUTO_FD int proc = sandbox_mount_detached("proc", 0); /* a spawner has no /proc */

    t->diag = sys_netlink_open(NETLINK_SOCK_DIAG);
    t->sockstat[0] = openat(proc, "self/net/sockstat", O_RDONLY | O_CLOEXEC);
    t->sockstat[1] = openat(proc, "self/net/sockstat6", O_RDONLY | O_CLOEXEC);
}

void sandbox_tcp_close(struct slot_tcp *t)
{
    fd_close(t->diag);
    fd_close(t->sockstat[0]);
    fd_close(t->sockstat[1]);
    *t = SLOT_TCP_NONE;
}

/* Does the namespace have leftover TCP sockets? Reading its counters is much cheaper than listing
 * sockets, which walks the whole machine's table. Also returns true if the counters are unreadable.
 */
static bool has_leftovers(const struct slot_tcp *t, bool has_listener)
{
    const char *none4 = has_listener ? "TCP: inuse 1 " : "TCP: inuse 0 ";
    for (size_t i = 0; i < ARRAY_LEN(t->sockstat); i++) {
        char text[512];
        ssize_t n =
            t->sockstat[i] < 0 ? -EBADF : sys_pread_full(t->sockstat[i], text, sizeof(text), 0);
        if (n < 0 && i == 1) {
            continue; /* no IPv6 here */
        }
        struct str rest = { text, n > 0 ? (size_t)n : 0 };
        struct str line;
        bool clean = false;
        while (str_split(&rest, '\n', &line)) {
            clean = clean || str_starts(line, none4) || str_eqs(line, "TCP6: inuse 0");
        }
        if (!clean) {
            return true;
        }
    }
    return false;
}

struct batch {
    unsigned count;
    struct netlink m; /* one request for each socket */
};

/* Adds a destroy request for one socket. Listeners are skipped: they are ours, since a job's
 * listener ends with its process. */
static void batch_add(void *arg, const struct nlmsghdr *h)
{
    struct batch *batch = arg;
    struct inet_diag_msg d;
    if (h->nlmsg_len < NLMSG_LENGTH(sizeof(d))) {
        return;
    }
    memcpy(&d, (const char *)h + NLMSG_HDRLEN, sizeof(d));
    if (d.idiag_state == STATE_LISTEN || batch->count == BATCH_SOCKETS) {
        return;
    }
    const struct inet_diag_req_v2 r = { .sdiag_family = d.idiag_family,
                                        .sdiag_protocol = IPPROTO_TCP,
                                        .idiag_states = UINT32_MAX,
                                        .id = d.id };
    batch->count++;
    netlink_begin(&batch->m, SOCK_DESTROY, NLM_F_ACK, &r, sizeof(r));
    netlink_end(&batch->m);
}

/* Destroys up to BATCH_SOCKETS sockets. Returns how many, or -Exxx. */
static int batch_end(int diag)
{
    static const uint8_t families[] = { AF_INET, AF_INET6 };
    AUTO_BUF struct buf requests = BUF_INIT(BATCH_BYTES);
    struct batch batch = { .count = 0 };
    int rc = diag < 0 ? -EBADF : 0;

    netlink_init(&batch.m, &requests, 0);
    for (size_t i = 0; i < ARRAY_LEN(families) && rc == 0; i++) {
        const struct inet_diag_req_v2 r = { .sdiag_family = families[i],
                                            .sdiag_protocol = IPPROTO_TCP,
                                            .idiag_states = UINT32_MAX };
        AUTO_BUF struct buf dump = BUF_INIT(BATCH_BYTES);
        struct netlink m;
        netlink_init(&m, &dump, 0);
        netlink_begin(&m, SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, &r, sizeof(r));
        netlink_end(&m);
        rc = sys_netlink_dump(diag, &dump, batch_add, &batch);
    }
    if (rc == 0 && batch.count > 0) {
        rc = sys_netlink_call(diag, &requests, NULL);
        rc = rc == -ENOENT ? 0 : rc; /* a socket closed by itself meanwhile */
    }
    return rc < 0 ? rc : (int)batch.count;
}

int sandbox_tcp_end_leftovers(const struct slot_tcp *t, bool has_listener)
{
    if (!has_leftovers(t, has_listener)) {
        return 0;
    }
    for (unsigned i = 0; i < BATCHES_MAX; i++) {
        const int ended = batch_end(t->diag);
        if (ended < BATCH_SOCKETS) {
            return ended < 0 ? ended : 0;
        }
    }
    return -E2BIG;
}
