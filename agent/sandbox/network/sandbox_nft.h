/*
 * sandbox_nft - the addresses of slots, and the rule set of nf_tables that keeps jobs on a node's
 * network where they belong (README.md draws it), as netlink messages (common/netlink.h).
 */
#ifndef AGENT_SANDBOX_NETWORK_SANDBOX_NFT_H
#define AGENT_SANDBOX_NETWORK_SANDBOX_NFT_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/sandbox/sandbox.h"
#include "common/buf.h"
#include "common/egress.h"
#include "common/netlink.h"

enum { NFT_BATCH_MAX = 2 << 20 }; /* bytes of what is sent at once */

/* ---- one slot's addresses ---- */

/* Names and addresses follow from the node's tag and the slot's number alone, so that a later
 * launcher finds them again. */
struct nat_plan {
    char table[16];  /* "agent_<tag>" */
    char anchor[16]; /* "anchor_<tag>" */
    char prefix[10]; /* of our interfaces: "ag<6 of tag>-" */
    uint8_t pool4[4];
    unsigned pool4_bits;
    uint8_t base4[4]; /* of this node's own part of the pool: agents on one machine keep apart */
    uint32_t slots;   /* that it holds; workers' slots have a second part */
    uint8_t workers4[4];
    uint32_t
        extra_at; /* the first of the extra slots, which have a third part; 0: there are none */
    uint8_t extra4[4];
    uint8_t pool6[16];
    unsigned pool6_bits;
    uint8_t base6[16];
    bool has6;
};
struct nat_addrs {
    char link[16];    /* "ag123abc-17": the host's end */
    uint8_t host4[4]; /* of a /31 */
    uint8_t slot4[4];
    uint8_t host6[16]; /* of a /126 */
    uint8_t slot6[16];
};

/* tag: of data_dir, as the control groups have it. pool6_text "auto": a unique local /48 (RFC 4193)
 * of the tag and the machine's id. -EINVAL: not a network, or too small for slots. */
int sandbox_nat_plan(uint32_t tag, struct str machine_id, const char *pool4_text,
                     const char *pool6_text, uint32_t slots, struct nat_plan *ret, struct err *e);
/* Gives so many slots behind those a part of the pool. False: it has no room for them. */
bool sandbox_nat_plan_workers(struct nat_plan *p, uint32_t tag, uint32_t slots);
/* For how many of `wanted` extra slots the pool has a third part, beside those of the runs' and the
 * workers' slots. A pool that cannot be read bounds nothing: it gives no run an address. */
uint32_t sandbox_nat_extra_fit(const char *pool4_text, uint32_t runs, uint32_t workers,
                               uint32_t wanted);
/* Gives that part to so many extra slots. Does nothing if the pool has no room for them. */
void sandbox_nat_plan_extra(struct nat_plan *p, uint32_t tag, uint32_t workers, uint32_t extra);
void sandbox_nat_addrs(const struct nat_plan *p, uint32_t slot, struct nat_addrs *ret);

/* ---- the rule set ---- */

enum { NFT_CLOSED_MAX = 128, NFT_OPEN_MAX = 64 };

/* What holds for every slot. */
struct nft_common {
    /* Closed to every job: our own list (sandbox_nft_closed()) and sandbox.nat_closed. */
    struct egress_net closed[NFT_CLOSED_MAX];
    size_t closed_len;
    /* Open although they are closed or this machine's own: sandbox.nat_open. */
    struct egress_net open[NFT_OPEN_MAX];
    size_t open_len;
    /* TCP and UDP ports of this machine that stay closed whatever nat_open says: the agent's. */
    uint16_t ports[4];
    size_t ports_len;
    /* Connections that a slot may have at once, 8 or more; 0: any number. */
    uint32_t tracked_max;
    /* We made this machine a router, of IPv4 and of IPv6: it routes nothing but our slots. An
     * empty chain tells a later launcher (sandbox_nft_chains()). */
    bool forward4_ours, forward6_ours;
    /* The table is to be the sending socket's: no other program, nor a "flush ruleset", removes or
     * changes it while that is open (Linux 6.9). Refused (-EOPNOTSUPP) by older kernels, and where
     * the table is there and is nobody's. */
    bool owned;
};

/* Link-local, loopback, multicast, reserved and the clouds' metadata addresses. How many. */
size_t sandbox_nft_closed(struct egress_net *dst, size_t cap);

/* Networks of one kind (EGRESS_IP4, EGRESS_IP6), c's closed ones and the pool: what lies in another
 * one is left out, and the rest sorted by value. How many. */
size_t sandbox_nft_nets(const struct nft_common *c, const struct egress_net *pool, uint8_t kind,
                        struct egress_net dst[NFT_CLOSED_MAX + 1]);

/* What our interfaces want as a packet's mark from the node itself ("agnt"). */
enum { NFT_PASSED = 0x61676e74 };

/* Begins a message of nf_tables; netlink_end() ends it. */
void sandbox_nft_message(struct netlink *n, uint16_t type, uint16_t flags);
/* What changes the table stands between these two: done in one step that no packet falls into. */
void sandbox_nft_begin(struct netlink *n);
void sandbox_nft_commit(struct netlink *n, const struct nat_plan *p);

/* Appends the whole table but the slots' chains: made, or emptied and filled again. */
void sandbox_nft_table(struct netlink *n, const struct nat_plan *p, const struct nft_common *c);
/* Appends, as a batch of its own, the anchor: a table that lives as long as the sending socket, and
 * that no other program can remove. Refused before Linux 5.12. */
void sandbox_nft_anchor(struct netlink *n, const struct nat_plan *p);
/* Appends the rules of one run in a slot; make: the slot's chains are not there yet. zone (1 to
 * 65535): the run's own, so that nothing of an earlier run's connections is its. */
void sandbox_nft_slot(struct netlink *n, const struct nat_plan *p, uint32_t slot, bool make,
                      uint16_t zone, const struct sandbox_egress *e);
/* Appends destinations that the slot's run may reach too. */
void sandbox_nft_egress(struct netlink *n, const struct nat_plan *p, uint32_t slot,
                        const struct egress_net *nets, size_t nets_len);
/* Appends the end of one slot's chains. */
void sandbox_nft_slot_drop(struct netlink *n, const struct nat_plan *p, uint32_t slot);
/* Appends, as a batch of its own, the end of the table. */
void sandbox_nft_drop(struct netlink *n, const struct nat_plan *p);

/* Appends a table that counts what addr sends in its chain "seen", and lets none of it leave. For
 * `agent doctor`. Set n->family to NFPROTO_IPV4. */
void sandbox_nft_seen(struct netlink *n, const struct nat_plan *p, const uint8_t addr[4],
                      bool owned);

/* Appends the question whether our table is there: -ENOENT. */
void sandbox_nft_get_table(struct netlink *n, const struct nat_plan *p);
/* Appends the question for all chains of all tables; an agent's with these names are its marks. */
enum nft_mark { NFT_MARK_FORWARD4, NFT_MARK_FORWARD6, NFT_MARKS };
extern const char *const sandbox_nft_marks[NFT_MARKS];
void sandbox_nft_chains(struct netlink *n);
/* Appends the question for the rules of a chain. */
void sandbox_nft_rules(struct netlink *n, uint8_t family, const char *table, const char *in);

/* A slot's rules as the kernel has them, where nobody else knows them any more: the question for
 * one of its chains; an answer's attributes as a message that makes the same rule again; and the
 * chains made again with such messages. */
enum { NFT_SLOT_CHAINS = 3 };
void sandbox_nft_rules_of_slot(struct netlink *n, const struct nat_plan *p, uint32_t slot,
                               unsigned which);
void sandbox_nft_rule_again(struct netlink *n, const void *attrs, size_t len);
void sandbox_nft_slot_again(struct netlink *n, const struct nat_plan *p, uint32_t slot,
                            const struct buf *rules);

/* ---- iptables' FORWARD ---- */

enum { FORWARD_OWN_MAX = 8, FORWARD_JUMPS_MAX = 16, FORWARD_NAME_CAP = 32 };

/* What a chain does with a packet that none of its rules names. */
struct forward_chain {
    uint8_t family; /* NFPROTO_IPV4 or NFPROTO_IPV6 */
    bool drops;     /* its policy */
    uint64_t end;   /* the first rule that ends every packet (a handle, big-endian); 0: none */
    size_t end_at;  /* how many rules are before it */
    bool left;      /* a rule lets every packet go on, so that what is behind it counts no more */
    uint64_t own[FORWARD_OWN_MAX]; /* handles of our rules */
    size_t own_len;
    size_t own_at; /* where the last of them is */
    size_t rules;
    /* Chains that every packet is sent through, before `end`, and the rules that do so. */
    struct {
        char name[FORWARD_NAME_CAP];
        uint64_t handle;
        size_t at;
    } jumps[FORWARD_JUMPS_MAX];
    size_t jumps_len;
};

/* Adds a rule, as the kernel tells it, to what is known of its chain. */
void sandbox_forward_rule(struct forward_chain *f, const struct nat_plan *p, const void *attrs,
                          size_t len);
/* Must rules of ours be made (again) so that packets of our interfaces come through? */
bool sandbox_forward_wanted(const struct forward_chain *f);

/* Appends the question for the chain, and so for its policy. */
void sandbox_nft_forward_policy(struct netlink *n, uint8_t family);
/* Appends, as a batch of its own, the end of our rules there and, with accept, two others that
 * accept what comes from our interfaces or goes there: before the rule that ends every packet, else
 * behind all. The table's name is their comment. */
void sandbox_nft_forward(struct netlink *n, const struct nat_plan *p, const struct forward_chain *f,
                         bool accept);

#endif
