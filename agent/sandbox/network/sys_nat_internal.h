/*
 * sys_nat_internal - what the files sys_nat*.c share: the machine's side (one table of rules,
 * forwarding) and a slot's.
 */
#ifndef AGENT_SANDBOX_NETWORK_SYS_NAT_INTERNAL_H
#define AGENT_SANDBOX_NETWORK_SYS_NAT_INTERNAL_H

#include "agent/sandbox/launcher/sys_launcher.h"
#include "agent/sandbox/network/sandbox_nft.h"
#include "agent/sandbox/network/sys_nat.h"

struct nat {
    struct nat_plan plan;
    struct nft_common common;
    bool table;        /* our table is there */
    bool anchored;     /* so is the anchor (sys_nat_table.c) */
    bool forward6;     /* IPv6 is forwarded */
    bool has_workers;  /* the pool has addresses for workers' slots */
    int route, nft;    /* netlink, in our own network namespace */
    int own;           /* that namespace */
    int sysfs;         /* an instance of it that shows our namespace's interfaces; -1 */
    int gate;          /* the program of sys_nat_filter.c; -1: not loaded */
    struct watch news; /* of tables that were removed, where ours is not protected */
    struct buf out;    /* what is sent next */
    uint32_t seq;
};

enum { NET_FILES = TELEMETRY_NET_TX_PACKETS - TELEMETRY_NET_RX_BYTES + 1 };

struct slot_nat {
    int netns; /* -1: of an adopted run, unknown */
    int route; /* netlink in it */
    struct slot_tcp tcp;
    bool rules; /* the slot's chains are there */
    bool live;  /* a run is in it */
    uint16_t zone;
    uint32_t added; /* destinations, since the run began */
    int dns;        /* where its resolver asks */
    int dns_tcp;    /* the same over TCP; it listens */
    int icmp[2];    /* raw sockets for IPv4 and IPv6 that see the node's refusals */
    int files[NET_FILES];
    /* What the table has of the live run, should somebody remove it: its list with what was added,
     * or, of an adopted run, the messages that make its rules again. */
    bool limited;
    struct egress_net *nets;
    size_t nets_len;
    struct buf adopted;
};

/* ---- messages ---- */

/* The next one goes into n->out. */
void sandbox_nat_message(struct nat *n, struct netlink *m);
int sandbox_nat_call(struct nat *n, struct netlink *m, int fd, struct err *e);

/* ---- sys_nat_table.c ---- */

/* The table, and forwarding. */
int sandbox_nat_table_up(struct launcher *l, struct nat *n, struct err *e);
/* As it was before us, or before the first agent here when we are the last. */
void sandbox_nat_table_down(struct nat *n);
/* Somebody removed the table: it is made again, with the rules of all live runs. */
int sandbox_nat_table_again(struct launcher *l, struct nat *n, struct err *e);
/* Where the table is not protected: after live runs of an earlier launcher were taken up, or got
 * more destinations. */
void sandbox_nat_table_keep(struct launcher *l, struct nat *n);
/* Is the table still there, where it is not protected? Else it is made again. */
void sandbox_nat_check(struct launcher *l);
/* At start: what an earlier launcher switched on. */
void sandbox_nat_forward_known(struct nat *n);

/* ---- sys_nat_refused.c ---- */

void sandbox_nat_icmp_open(struct slot_nat *sn);          /* in the slot's network namespace */
void sandbox_nat_icmp_discard(const struct slot_nat *sn); /* what came for earlier runs */

/* ---- sys_nat_filter.c ---- */

/* The interface takes nothing from this node that did not pass our table. Where the kernel cannot
 * do that, it is left out. */
void sandbox_nat_filter(struct nat *n, unsigned index);

#endif
