/*
 * sys_nat_internal - shared by the files sys_nat*.c: the machine-wide state (the table of rules,
 * forwarding) and the state of each slot.
 */
#ifndef AGENT_SANDBOX_NETWORK_SYS_NAT_INTERNAL_H
#define AGENT_SANDBOX_NETWORK_SYS_NAT_INTERNAL_H

#include "agent/sandbox/launcher/sys_launcher.h"
#include "agent/sandbox/network/sandbox_nft.h"
#include "agent/sandbox/network/sys_nat.h"

struct nat {
    struct nat_plan plan;
    struct nft_common common;
    bool table;     /* our table exists */
    bool anchored;  /* the second table, which drops jobs' packets while ours is missing, exists */
    bool forward6;  /* slots get IPv6: there is a pool, and the machine forwards IPv6 */
    int route, nft; /* netlink sockets in the launcher's network namespace */
    int own;        /* descriptor of that namespace, to return to after entering a slot's */
    int sysfs;      /* a sysfs mount that shows that namespace's interfaces, or -1 */
    int gate;       /* the BPF interface filter (sys_nat_filter.c); negative: not loaded */
    /* Notifies us of removed tables. Used only if our table is not protected by an owning socket.
     */
    struct watch news;
    struct watch sysctls; /* reports changes of IP forwarding, once an agent has turned that on */
    struct buf out;       /* the netlink messages to send next */
    uint32_t seq;
};

enum { NET_FILES = TELEMETRY_NET_TX_PACKETS - TELEMETRY_NET_RX_BYTES + 1 };

struct slot_nat {
    int netns; /* the nat namespace; -1 if an adopted run's could not be opened */
    int route; /* a netlink socket in that namespace */
    struct nat_addrs addrs;
    /* An earlier launcher made the interface, perhaps from another pool. Of `addrs` only the name
     * is valid, so the next run gets a new interface. */
    bool is_inherited;
    struct slot_tcp tcp;
    bool rules; /* the slot's chains exist */
    bool live;  /* a run is using the namespace */
    uint16_t zone;
    uint32_t added; /* destinations added since the run began */
    int dns;        /* UDP socket that receives the run's DNS queries */
    int dns_tcp;    /* listening TCP socket for the same */
    int icmp[2];    /* raw IPv4 and IPv6 sockets that get the ICMP errors for refused connections */
    int files[NET_FILES];
    /* What is needed to restore the live run's rules if another program removes the table: its
     * egress list with the added destinations or, for an adopted run, the messages that recreate
     * its rules. */
    bool limited;
    struct egress_net *nets;
    size_t nets_len;
    struct buf adopted;
};

/* ---- messages ---- */

/* _message() starts a new request in n->out; _call() sends it on fd and waits for the result. */
void sandbox_nat_message(struct nat *n, struct netlink *m);
int sandbox_nat_call(struct nat *n, struct netlink *m, int fd, struct err *e);

/* ---- sys_nat_table.c ---- */

/* Creates the table and turns forwarding on, as far as either is needed. */
int sandbox_nat_table_up(struct launcher *l, struct nat *n, struct err *e);
/* Removes our rules. Turns forwarding off again if an agent turned it on and no other agent needs
 * it. */
void sandbox_nat_table_down(struct nat *n);
/* Recreates the table, with the rules of all live runs, after another program has removed it. */
int sandbox_nat_table_again(struct launcher *l, struct nat *n, struct err *e);
/* Fetches the rules of adopted runs from the kernel and saves them, in case the table has to be
 * recreated. Does nothing if an owning socket protects the table. Call it after adoption, and when
 * a run gets more destinations. */
void sandbox_nat_table_keep(struct launcher *l, struct nat *n);
/* Recreates our table if another program has removed it, which can happen only if no socket owns
 * it. */
void sandbox_nat_check(struct launcher *l);
/* At start-up, finds out whether an earlier launcher turned forwarding on. */
void sandbox_nat_forward_known(struct nat *n);

/* ---- sys_nat_refused.c ---- */

/* Opens sn->icmp. Call it in the slot's network namespace. */
void sandbox_nat_icmp_open(struct slot_nat *sn);
/* Drops the ICMP errors that earlier runs left in sn->icmp. */
void sandbox_nat_icmp_discard(const struct slot_nat *sn);

/* ---- sys_nat_filter.c ---- */

/* Makes the interface drop packets from this node that did not pass through our table. If the
 * kernel cannot do that, this is logged and skipped. */
void sandbox_nat_filter(struct nat *n, unsigned index);

#endif
