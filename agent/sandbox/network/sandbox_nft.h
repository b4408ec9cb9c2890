/*
 * sandbox_nft - computes the slots' addresses, and builds the nf_tables rules that confine jobs on
 * network nat as netlink messages (common/netlink.h). sandbox_nft.c lists the rules at its top.
 */
#ifndef AGENT_SANDBOX_NETWORK_SANDBOX_NFT_H
#define AGENT_SANDBOX_NETWORK_SANDBOX_NFT_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/sandbox/sandbox.h"
#include "common/buf.h"
#include "common/egress.h"
#include "common/netlink.h"

enum { NFT_BATCH_MAX = 2 << 20 }; /* most bytes in one netlink batch */

/* ---- one slot's addresses ---- */

enum { NAT_SUBNETS6 = 16384 }; /* the /126 subnets that an agent may use, from base6 on */

/* The names and address ranges for network nat. Names depend only on the tag (a number that
 * identifies data_dir) and the slot's number, so that a restarted launcher finds them again. */
struct nat_plan {
    char table[16];  /* "agent_<tag>" */
    char anchor[16]; /* "anchor_<tag>" */
    char prefix[10]; /* name prefix of our interfaces: "ag<6 hex digits of tag>-" */
    uint8_t pool4[4];
    unsigned pool4_bits;
    uint32_t subnets4; /* the number of /31 subnets in pool4 */
    uint32_t first4;   /* the subnet that slot 0 prefers: differs by agent */
    uint8_t pool6[16];
    unsigned pool6_bits;
    uint8_t base6[16];
    bool has6;
};
struct nat_addrs {
    uint32_t slot;
    char link[16];    /* name of the veth pair's host end, such as "ag123abc-17" */
    uint8_t host4[4]; /* host4 and slot4 form a /31 */
    uint8_t slot4[4];
    uint8_t host6[16]; /* host6 and slot6 are in a /126 */
    uint8_t slot6[16];
};

/* Plans the names and addresses. `tag` is data_dir's tag, as in the cgroups' names. If pool6_text
 * is "auto", a unique local /48 (RFC 4193) is derived from the tag and the machine id. -EINVAL: a
 * pool is not a network, or is too small for the slots. */
int sandbox_nat_plan(uint32_t tag, struct str machine_id, const char *pool4_text,
                     const char *pool6_text, uint32_t slots, struct nat_plan *ret, struct err *e);
/* Returns the number of slots for which the IPv4 pool has addresses. An unparsable pool sets no
 * limit, since no run gets an address from it anyway. */
uint32_t sandbox_nat_count_slots(const char *pool4_text);
/* Stores the name of the slot's interface and the addresses that the slot prefers.
 * sandbox_nat_assign_addresses() chooses others if these are in use. */
void sandbox_nat_addrs(const struct nat_plan *p, uint32_t slot, struct nat_addrs *ret);
/* These set both ends' addresses of one family. `number` counts subnets from the subnet that slot 0
 * prefers, and wraps around at the end of the pool. */
void sandbox_nat_set_subnet4(const struct nat_plan *p, uint32_t number, struct nat_addrs *a);
void sandbox_nat_set_subnet6(const struct nat_plan *p, uint32_t number, struct nat_addrs *a);

/* ---- the rule set ---- */

enum { NFT_CLOSED_MAX = 128, NFT_OPEN_MAX = 64 };

/* The settings of the rules that apply to all slots. */
struct nft_common {
    /* Networks closed to every job: the built-in list (sandbox_nft_closed()) and
     * sandbox.nat_closed. */
    struct egress_net closed[NFT_CLOSED_MAX];
    size_t closed_len;
    /* sandbox.nat_open: exceptions to the closed networks and to the ban on this machine's own
     * addresses. */
    struct egress_net open[NFT_OPEN_MAX];
    size_t open_len;
    /* The agent's own TCP and UDP ports, which stay closed regardless of sandbox.nat_open. */
    uint16_t ports[4];
    size_t ports_len;
    /* Most tracked connections per slot, at least 8; 0: no limit. */
    uint32_t tracked_max;
    /* An agent turned IPv4 or IPv6 forwarding on, so the machine must forward only for slots. An
     * empty marker chain records this for a restarted launcher (sandbox_nft_chains()). */
    bool forward4_ours, forward6_ours;
    /* If set, the netlink socket that sends the rules owns the table: while it is open, no other
     * program can change or remove the table, not even with "flush ruleset" (Linux 6.9). Creating
     * the table then fails with -EOPNOTSUPP on older kernels, and if it already exists without an
     * owner. */
    bool owned;
};

/* Stores the built-in closed networks in dst: link-local, loopback, multicast, reserved, and the
 * clouds' metadata addresses. Returns their number. */
size_t sandbox_nft_closed(struct egress_net *dst, size_t cap);

/* Collects in dst the networks that jobs may not reach: c->closed and the slots' address pool: only
 * those of one kind (EGRESS_IP4 or EGRESS_IP6), sorted by address, and without any that lies inside
 * another. Returns their number. */
size_t sandbox_nft_nets(const struct nft_common *c, const struct egress_net *pool, uint8_t kind,
                        struct egress_net dst[NFT_CLOSED_MAX + 1]);

/* The packet mark ("agnt") that our table sets. Our interfaces drop packets from the node itself
 * that lack it (sys_nat_filter.c). */
enum { NFT_PASSED = 0x61676e74 };

/* Begins a message of nf_tables; netlink_end() ends it. */
void sandbox_nft_message(struct netlink *n, uint16_t type, uint16_t flags);
/* These enclose a batch of changes. The kernel applies it atomically, so no packet sees a partial
 * state. */
void sandbox_nft_begin(struct netlink *n);
void sandbox_nft_commit(struct netlink *n, const struct nat_plan *p);

/* Appends messages that create the table, or empty and refill it, except for the slots' own
 * chains. */
void sandbox_nft_table(struct netlink *n, const struct nat_plan *p, const struct nft_common *c);
/* Appends a complete batch that creates the "anchor": a second table that drops what jobs send
 * while our main table is missing. It lives as long as the sending socket, and no other program can
 * remove it. It needs Linux 5.12. */
void sandbox_nft_anchor(struct netlink *n, const struct nat_plan *p);
/* Appends the rules for one run in a slot. `make`: the slot's chains do not exist yet. `zone` (1 to
 * 65535) is the run's own conntrack zone, which separates it from earlier runs' connections. */
void sandbox_nft_slot(struct netlink *n, const struct nat_plan *p, const struct nat_addrs *a,
                      bool make, uint16_t zone, const struct sandbox_egress *e);
/* Appends rules that let the slot's run reach these additional destinations. */
void sandbox_nft_egress(struct netlink *n, const struct nat_plan *p, uint32_t slot,
                        const struct egress_net *nets, size_t nets_len);
/* Appends the deletion of one slot's chains. */
void sandbox_nft_slot_drop(struct netlink *n, const struct nat_plan *p, uint32_t slot);
/* Appends a complete batch that deletes the table. */
void sandbox_nft_drop(struct netlink *n, const struct nat_plan *p);

/* For `agent doctor`: appends a table whose chain "seen" counts and drops the packets that addr
 * sends. Set n->family to NFPROTO_IPV4 first. */
void sandbox_nft_seen(struct netlink *n, const struct nat_plan *p, const uint8_t addr[4],
                      bool owned);

/* Appends a request for our table. The kernel responds with -ENOENT if the table is missing. */
void sandbox_nft_get_table(struct netlink *n, const struct nat_plan *p);
/* sandbox_nft_chains() appends a request that lists all chains of all tables. A chain in an agent's
 * table with a name from sandbox_nft_marks records that an agent turned forwarding on. */
enum nft_mark { NFT_MARK_FORWARD4, NFT_MARK_FORWARD6, NFT_MARKS };
extern const char *const sandbox_nft_marks[NFT_MARKS];
void sandbox_nft_chains(struct netlink *n);
/* Appends a request that lists the rules of the chain `in`. */
void sandbox_nft_rules(struct netlink *n, uint8_t family, const char *table, const char *in);

/* These save and restore the rules of a run adopted from an earlier launcher, which only the kernel
 * knows. _rules_of_slot() requests one of the slot's chains, _rule_again() turns a listed rule into
 * a message that recreates it, and _slot_again() recreates the chains from such messages. */
enum { NFT_SLOT_CHAINS = 3 };
void sandbox_nft_rules_of_slot(struct netlink *n, const struct nat_plan *p, uint32_t slot,
                               unsigned which);
void sandbox_nft_rule_again(struct netlink *n, const void *attrs, size_t len);
void sandbox_nft_slot_again(struct netlink *n, const struct nat_plan *p, uint32_t slot,
                            const struct buf *rules);

/* ---- iptables' FORWARD ---- */

enum { FORWARD_OWN_MAX = 8, FORWARD_JUMPS_MAX = 16, FORWARD_NAME_CAP = 32 };

/* What we learned about a chain, to decide whether it drops packets that no specific rule
 * matches. */
struct forward_chain {
    uint8_t family; /* NFPROTO_IPV4 or NFPROTO_IPV6 */
    bool drops;     /* the chain's policy is DROP */
    uint64_t end;   /* big-endian handle of the first rule that drops all packets; 0: none */
    size_t end_at;  /* position in the chain of the rule `end` */
    bool left;      /* a rule accepts or returns all packets, so later rules never apply */
    uint64_t own[FORWARD_OWN_MAX]; /* handles of our rules */
    size_t own_len;
    size_t own_at; /* position of our last rule */
    size_t rules;
    /* The unconditional jumps before `end`: each target chain, and the rule that jumps there. */
    struct {
        char name[FORWARD_NAME_CAP];
        uint64_t handle;
        size_t at;
    } jumps[FORWARD_JUMPS_MAX];
    size_t jumps_len;
};

/* Updates *f with the next rule of the kernel's listing of the chain. */
void sandbox_forward_rule(struct forward_chain *f, const struct nat_plan *p, const void *attrs,
                          size_t len);
/* Do our rules have to be added or moved, so that our interfaces' packets are not dropped? */
bool sandbox_forward_wanted(const struct forward_chain *f);

/* Appends a request for the FORWARD chain; the response has its policy. */
void sandbox_nft_forward_policy(struct netlink *n, uint8_t family);
/* Appends a complete batch that deletes our rules from FORWARD. With `accept`, it also adds two
 * rules that accept packets from and to our interfaces, before the rule that drops everything or
 * else at the end. Our table's name is their comment. */
void sandbox_nft_forward(struct netlink *n, const struct nat_plan *p, const struct forward_chain *f,
                         bool accept);

#endif
