/*
 * netlink - builds netlink messages for the kernel. common/sys/sys_netlink.h has the socket.
 *
 * Messages are appended to a buffer, whose sticky error says at the end whether they all fit.
 * Integers are in host byte order in headers and rtnetlink, and big-endian in nf_tables.
 */
#ifndef COMMON_NETLINK_H
#define COMMON_NETLINK_H

#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"

enum { NETLINK_NEST_MAX = 8 };

struct netlink {
    struct buf *out;
    uint8_t family; /* address family for nf_tables messages; 0: inet */
    uint32_t seq;   /* sequence number of the last message */
    size_t msg;     /* offset of the last message in out */
    size_t nest[NETLINK_NEST_MAX];
    size_t depth;
};

/* Prepares to append messages to `out`. The first message gets the sequence number seq + 1. */
void netlink_init(struct netlink *n, struct buf *out, uint32_t seq);
/* Starts a message: appends the netlink header and a family header (ifinfomsg, nfgenmsg, …) of len
 * bytes. */
void netlink_begin(struct netlink *n, uint16_t type, uint16_t flags, const void *family,
                   size_t len);
void netlink_end(struct netlink *n); /* finishes the current message */
void netlink_put(struct netlink *n, uint16_t attr, const void *p, size_t len);
void netlink_text(struct netlink *n, uint16_t attr, const char *text); /* with its NUL */
void netlink_u8(struct netlink *n, uint16_t attr, uint8_t v);
void netlink_u32(struct netlink *n, uint16_t attr, uint32_t v); /* host byte order */
void netlink_be32(struct netlink *n, uint16_t attr, uint32_t v);
void netlink_nest(struct netlink *n, uint16_t attr); /* opens a nested attribute (NLA_F_NESTED) */
void netlink_unnest(struct netlink *n);
/* Finds an attribute by type in the n bytes at p. Returns its payload and sets *ret_len, or returns
 * NULL. */
const void *netlink_attr(const void *p, size_t n, uint16_t type, size_t *ret_len);

#endif
