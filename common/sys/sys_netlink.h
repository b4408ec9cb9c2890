/*
 * sys_netlink - netlink sockets: sends messages built by common/netlink.h and reads the replies.
 *
 * The kernel handles a request inside sendmsg() and has queued its replies when that returns, so
 * nothing here waits. A socket stays in the network namespace in which it was created.
 */
#ifndef COMMON_SYS_SYS_NETLINK_H
#define COMMON_SYS_SYS_NETLINK_H

#include <linux/netlink.h>

#include "common/buf.h"
#include "common/err.h"

/* Opens a netlink socket. protocol is NETLINK_ROUTE, NETLINK_NETFILTER or NETLINK_SOCK_DIAG.
 * Returns the descriptor or -Exxx. */
int sys_netlink_open(int protocol);
/* Sends the messages and reads the replies. At least one message must request an acknowledgement
 * (NLM_F_ACK). Returns 0, or the first error with the kernel's message if it has one. */
int sys_netlink_call(int fd, const struct buf *messages, struct err *e);
/* Sends one request with NLM_F_DUMP and calls each() for every message of the reply. Returns 0 or
 * -Exxx. */
int sys_netlink_dump(int fd, const struct buf *message,
                     void (*each)(void *arg, const struct nlmsghdr *h), void *arg);

#endif
