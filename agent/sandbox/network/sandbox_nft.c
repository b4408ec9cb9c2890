/*
 * Builds the rule set as nf_tables messages. Here it is in nft's syntax, for slot 3 of a node with
 * the tag 12345678 (names in capitals are constants of this file):
 *
 *     table inet agent_12345678 {
 *         set closed4 { type ipv4_addr; flags interval; … }    set closed6 { … }
 *         map zone    { type ifname : verdict; "ag345678-3" : jump z3 }
 *         map egress  { "ag345678-3" : goto e3 }   map inbound { "ag345678-3" : goto i3 }
 *         set tracked { type ifname; flags dynamic; }
 *         chain prerouting { type filter hook prerouting priority raw;
 *             iifname vmap @zone
 *             iifname "ag345678-*" drop }
 *         chain input { type filter hook input priority filter;
 *             iifname "ag345678-*" jump local }
 *         chain output { type filter hook output priority filter;
 *             oifname "ag345678-*" meta l4proto { tcp, udp } oifname vmap @inbound
 *             oifname "ag345678-*" meta l4proto { tcp, udp } drop }
 *         chain forward { type filter hook forward priority filter;
 *             iifname "ag345678-*" tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu
 *             oifname "ag345678-*" … the same
 *             iifname "ag345678-*" jump out
 *             oifname vmap @inbound
 *             oifname "ag345678-*" drop
 *             [drop, where forwarding is on for our slots alone] }
 *         chain postrouting { type nat hook postrouting priority srcnat;
 *             ip saddr POOL4 oifname != "ag345678-*" masquerade, and of ip6 }
 *         chain passed { type filter hook postrouting priority 250;
 *             oifname "ag345678-*" meta mark set NFT_PASSED }
 *         chain local { icmpv6 type { 135, 136 } accept; OPEN iifname vmap @egress; goto denied }
 *         chain out { oifname "ag345678-*" goto denied; OPEN iifname vmap @egress;
 *             ip daddr @closed4 goto denied; ip6 daddr @closed6 goto denied
 *             iifname vmap @egress; drop }
 *         chain denied { reject with icmpx admin-prohibited }
 *         chain allowed { ct status confirmed accept
 *             add @tracked { iifname limit rate N/minute burst M packets ct count MAX } accept
 *             drop }
 *         chain z3 { ip saddr != SLOT4 drop; ip6 saddr != { SLOT6, fe80::/10 } drop
 *             ct original zone set ZONE; accept }
 *         chain e3 { the run's own list … goto allowed; goto denied }
 *         chain i3 { ct original zone ZONE ct direction reply accept; drop }
 *     }
 *
 * Every packet that a job sends is checked, with no shortcut for "established", so a connection of
 * the slot's last run opens nothing for the next. The conntrack zone does the same for replies.
 *
 * The machine has one connection tracking table, so a slot's connections are limited in number and,
 * as closed ones stay for two minutes, in rate. Excess SYNs are dropped, and TCP sends them again.
 *
 * The TCP segment size is clamped to the route's MTU in both directions, because the kernel's ICMP
 * errors do not get through everywhere. The mark NFT_PASSED proves that a packet went through these
 * rules; our interfaces drop unmarked packets from the node itself (sys_nat_filter.c).
 *
 * If other programs can remove that table, there is a second one (sys_nat_table.c says why):
 *
 *     table inet anchor_12345678 { flags owner
 *         chain translate { type nat hook postrouting priority srcnat; }
 *         chain unjudged { type filter hook prerouting priority mangle;
 *             iifname "ag345678-*" ct direction original ct original zone 0 drop }
 *     }
 */
#include <endian.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_conntrack_common.h>
#include <linux/netfilter/nf_conntrack_tuple_common.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netlink.h>
#include <stdio.h>
#include <string.h>

#include "agent/sandbox/network/sandbox_nft.h"
#include "common/insist.h"

enum {
    REG = NFT_REG_1,
    IFNAME = 16,
    TYPE_IFNAME = 41, /* these three types only matter for nft's listing */
    TYPE_IP4 = 7,
    TYPE_IP6 = 8,
    ICMP6 = 58,
    ICMP6_SOLICIT = 135,
    ICMP6_ADVERT = 136,
    TCP_FLAGS = 13, /* offset of the flags in the TCP header */
    TCP_SYN = 2,
    TCP_RST = 4,
    TCP_MAXSEG = 2, /* the MSS option's kind; its 2-byte value is at offset 2 */
    PRIORITY_RAW = -300,
    PRIORITY_MANGLE = -150, /* after connection tracking */
    PRIORITY_SRCNAT = 100,
    PRIORITY_PASSED = 250, /* after all other chains that may read the mark */
    TABLE_OWNER = 2,       /* Linux 5.12: only the owning socket can change the table */
    TABLE_PERSIST = 4,     /* Linux 6.9: the table outlives its owner and can be claimed */
};

enum { SET_CLOSED4 = 1, SET_CLOSED6, SET_ZONE, SET_EGRESS, SET_INBOUND, SET_TRACKED };

static const struct {
    const char *name;
    uint32_t flags, key_type, key_len;
} sets[] = {
    [SET_CLOSED4] = { "closed4", NFT_SET_INTERVAL, TYPE_IP4, 4 },
    [SET_CLOSED6] = { "closed6", NFT_SET_INTERVAL, TYPE_IP6, 16 },
    [SET_ZONE] = { "zone", NFT_SET_MAP, TYPE_IFNAME, IFNAME },
    [SET_EGRESS] = { "egress", NFT_SET_MAP, TYPE_IFNAME, IFNAME },
    [SET_INBOUND] = { "inbound", NFT_SET_MAP, TYPE_IFNAME, IFNAME },
    [SET_TRACKED] = { "tracked", NFT_SET_EVAL, TYPE_IFNAME, IFNAME },
};

/* ---- messages ---- */

static void batch(struct netlink *n, uint16_t type)
{
    const struct nfgenmsg g = { .nfgen_family = NFPROTO_UNSPEC,
                                .version = NFNETLINK_V0,
                                .res_id = htobe16(NFNL_SUBSYS_NFTABLES) };
    netlink_begin(n, type, 0, &g, sizeof(g));
    netlink_end(n);
}

void sandbox_nft_begin(struct netlink *n)
{
    batch(n, NFNL_MSG_BATCH_BEGIN);
}

/* Ends the batch with a no-op, whose acknowledgement tells us that the batch was committed. */
void sandbox_nft_commit(struct netlink *n, const struct nat_plan *p)
{
    sandbox_nft_message(n, NFT_MSG_NEWTABLE, NLM_F_CREATE | NLM_F_ACK);
    netlink_text(n, NFTA_TABLE_NAME, p->table);
    netlink_end(n);
    batch(n, NFNL_MSG_BATCH_END);
}

static void table(struct netlink *n, const struct nat_plan *p, uint32_t flags)
{
    sandbox_nft_message(n, NFT_MSG_NEWTABLE, NLM_F_CREATE);
    netlink_text(n, NFTA_TABLE_NAME, p->table);
    if (flags != 0) {
        netlink_be32(n, NFTA_TABLE_FLAGS, flags);
    }
    netlink_end(n);
}

static void chain(struct netlink *n, const struct nat_plan *p, uint16_t type, const char *name)
{
    sandbox_nft_message(n, type, type == NFT_MSG_NEWCHAIN ? NLM_F_CREATE : 0);
    netlink_text(n, NFTA_CHAIN_TABLE, p->table);
    netlink_text(n, NFTA_CHAIN_NAME, name);
    netlink_end(n);
}

static void base_chain(struct netlink *n, const struct nat_plan *p, const char *name,
                       const char *type, uint32_t hook, int32_t priority)
{
    sandbox_nft_message(n, NFT_MSG_NEWCHAIN, NLM_F_CREATE);
    netlink_text(n, NFTA_CHAIN_TABLE, p->table);
    netlink_text(n, NFTA_CHAIN_NAME, name);
    netlink_nest(n, NFTA_CHAIN_HOOK);
    netlink_be32(n, NFTA_HOOK_HOOKNUM, hook);
    netlink_be32(n, NFTA_HOOK_PRIORITY, (uint32_t)priority);
    netlink_unnest(n);
    netlink_be32(n, NFTA_CHAIN_POLICY, NF_ACCEPT);
    netlink_text(n, NFTA_CHAIN_TYPE, type);
    netlink_end(n);
}

/* Deletes all rules of the chain. */
static void flush_chain(struct netlink *n, const struct nat_plan *p, const char *name)
{
    sandbox_nft_message(n, NFT_MSG_DELRULE, 0);
    netlink_text(n, NFTA_RULE_TABLE, p->table);
    netlink_text(n, NFTA_RULE_CHAIN, name);
    netlink_end(n);
}

/* A set's metadata for `nft list`: its keys are in host byte order, so nft prints them as text. */
static const uint8_t key_is_text[] = { 0, 4, 1, 0, 0, 0 };

static void make_set(struct netlink *n, const struct nat_plan *p, unsigned set)
{
    sandbox_nft_message(n, NFT_MSG_NEWSET, NLM_F_CREATE);
    netlink_text(n, NFTA_SET_TABLE, p->table);
    netlink_text(n, NFTA_SET_NAME, sets[set].name);
    netlink_be32(n, NFTA_SET_FLAGS, sets[set].flags);
    netlink_be32(n, NFTA_SET_KEY_TYPE, sets[set].key_type);
    netlink_be32(n, NFTA_SET_KEY_LEN, sets[set].key_len);
    if (sets[set].flags == NFT_SET_MAP) {
        netlink_be32(n, NFTA_SET_DATA_TYPE, NFT_DATA_VERDICT);
    }
    netlink_be32(n, NFTA_SET_ID, set);
    if (sets[set].key_type == TYPE_IFNAME) {
        netlink_put(n, NFTA_SET_USERDATA, key_is_text, sizeof(key_is_text));
    }
    netlink_end(n);
}

static void elements(struct netlink *n, const struct nat_plan *p, unsigned set, uint16_t type)
{
    sandbox_nft_message(n, type, type == NFT_MSG_NEWSETELEM ? NLM_F_CREATE : 0);
    netlink_text(n, NFTA_SET_ELEM_LIST_TABLE, p->table);
    netlink_text(n, NFTA_SET_ELEM_LIST_SET, sets[set].name);
}

static void value(struct netlink *n, uint16_t attr, const void *v, size_t len)
{
    netlink_nest(n, attr);
    netlink_put(n, NFTA_DATA_VALUE, v, len);
    netlink_unnest(n);
}

static void verdict(struct netlink *n, uint16_t attr, int code, const char *to)
{
    netlink_nest(n, attr);
    netlink_nest(n, NFTA_DATA_VERDICT);
    netlink_be32(n, NFTA_VERDICT_CODE, (uint32_t)code);
    if (to != NULL) {
        netlink_text(n, NFTA_VERDICT_CHAIN, to);
    }
    netlink_unnest(n);
    netlink_unnest(n);
}

/* ---- rules: expressions between rule() and done() ---- */

static void rule_at(struct netlink *n, const struct nat_plan *p, const char *in, uint16_t where)
{
    sandbox_nft_message(n, NFT_MSG_NEWRULE, (uint16_t)(NLM_F_CREATE | where));
    netlink_text(n, NFTA_RULE_TABLE, p->table);
    netlink_text(n, NFTA_RULE_CHAIN, in);
    netlink_nest(n, NFTA_RULE_EXPRESSIONS);
}

static void rule(struct netlink *n, const struct nat_plan *p, const char *in)
{
    rule_at(n, p, in, NLM_F_APPEND);
}

static void done(struct netlink *n)
{
    netlink_unnest(n);
    netlink_end(n);
}

static void expr(struct netlink *n, const char *name)
{
    netlink_nest(n, NFTA_LIST_ELEM);
    netlink_text(n, NFTA_EXPR_NAME, name);
    netlink_nest(n, NFTA_EXPR_DATA);
}

static void expr_end(struct netlink *n)
{
    netlink_unnest(n);
    netlink_unnest(n);
}

static void x_cmp(struct netlink *n, uint32_t op, const void *v, size_t len)
{
    expr(n, "cmp");
    netlink_be32(n, NFTA_CMP_SREG, REG);
    netlink_be32(n, NFTA_CMP_OP, op);
    value(n, NFTA_CMP_DATA, v, len);
    expr_end(n);
}

static void x_meta(struct netlink *n, uint32_t key)
{
    expr(n, "meta");
    netlink_be32(n, NFTA_META_KEY, key);
    netlink_be32(n, NFTA_META_DREG, REG);
    expr_end(n);
}

static void x_payload(struct netlink *n, uint32_t base, uint32_t offset, uint32_t len)
{
    expr(n, "payload");
    netlink_be32(n, NFTA_PAYLOAD_DREG, REG);
    netlink_be32(n, NFTA_PAYLOAD_BASE, base);
    netlink_be32(n, NFTA_PAYLOAD_OFFSET, offset);
    netlink_be32(n, NFTA_PAYLOAD_LEN, len);
    expr_end(n);
}

/* Loads the largest TCP segment size that the packet's route allows in both directions. */
static void x_route_mss(struct netlink *n)
{
    expr(n, "rt");
    netlink_be32(n, NFTA_RT_KEY, NFT_RT_TCPMSS);
    netlink_be32(n, NFTA_RT_DREG, REG);
    expr_end(n);
    expr(n, "byteorder");
    netlink_be32(n, NFTA_BYTEORDER_SREG, REG);
    netlink_be32(n, NFTA_BYTEORDER_DREG, REG);
    netlink_be32(n, NFTA_BYTEORDER_OP, NFT_BYTEORDER_HTON);
    netlink_be32(n, NFTA_BYTEORDER_LEN, 2);
    netlink_be32(n, NFTA_BYTEORDER_SIZE, 2);
    expr_end(n);
}

/* Sets the TCP MSS option from the register. The kernel only ever lowers it. */
static void x_set_maxseg(struct netlink *n)
{
    expr(n, "exthdr");
    netlink_be32(n, NFTA_EXTHDR_SREG, REG);
    netlink_u8(n, NFTA_EXTHDR_TYPE, TCP_MAXSEG);
    netlink_be32(n, NFTA_EXTHDR_OFFSET, 2);
    netlink_be32(n, NFTA_EXTHDR_LEN, 2);
    netlink_be32(n, NFTA_EXTHDR_OP, NFT_EXTHDR_OP_TCPOPT);
    expr_end(n);
}

static void x_mask(struct netlink *n, const void *mask, size_t len)
{
    static const uint8_t zero[16];
    expr(n, "bitwise");
    netlink_be32(n, NFTA_BITWISE_SREG, REG);
    netlink_be32(n, NFTA_BITWISE_DREG, REG);
    netlink_be32(n, NFTA_BITWISE_LEN, (uint32_t)len);
    value(n, NFTA_BITWISE_MASK, mask, len);
    value(n, NFTA_BITWISE_XOR, zero, len);
    expr_end(n);
}

static void x_ct(struct netlink *n, uint32_t key, int direction)
{
    expr(n, "ct");
    netlink_be32(n, NFTA_CT_KEY, key);
    if (direction >= 0) {
        netlink_u8(n, NFTA_CT_DIRECTION, (uint8_t)direction);
    }
    netlink_be32(n, NFTA_CT_DREG, REG);
    expr_end(n);
}

/* Matches packets in this direction of a connection that began in this conntrack zone. */
static void x_zone(struct netlink *n, uint8_t direction, uint16_t zone)
{
    x_ct(n, NFT_CT_DIRECTION, -1);
    x_cmp(n, NFT_CMP_EQ, &direction, sizeof(direction));
    x_ct(n, NFT_CT_ZONE, IP_CT_DIR_ORIGINAL);
    x_cmp(n, NFT_CMP_EQ, &zone, sizeof(zone));
}

/* Matches if the register's value is in the set. For a map, the value's entry is the verdict. */
static void x_lookup(struct netlink *n, unsigned set)
{
    expr(n, "lookup");
    netlink_text(n, NFTA_LOOKUP_SET, sets[set].name);
    netlink_be32(n, NFTA_LOOKUP_SREG, REG);
    if (sets[set].flags == NFT_SET_MAP) {
        netlink_be32(n, NFTA_LOOKUP_DREG, NFT_REG_VERDICT);
    }
    netlink_be32(n, NFTA_LOOKUP_SET_ID, set);
    expr_end(n);
}

static void x_value(struct netlink *n, const void *v, size_t len)
{
    expr(n, "immediate");
    netlink_be32(n, NFTA_IMMEDIATE_DREG, REG);
    value(n, NFTA_IMMEDIATE_DATA, v, len);
    expr_end(n);
}

static void x_verdict(struct netlink *n, int code, const char *to)
{
    expr(n, "immediate");
    netlink_be32(n, NFTA_IMMEDIATE_DREG, NFT_REG_VERDICT);
    verdict(n, NFTA_IMMEDIATE_DATA, code, to);
    expr_end(n);
}

/* Matches while the interface in the register has at most `max` connections. New ones are limited
 * to max / 2 in a burst and max / 4 per minute, so closed ones expire before they fill the
 * quota. */
static void x_tracked(struct netlink *n, uint32_t max)
{
    const uint64_t rate = htobe64(max / 4);
    const uint64_t minute = htobe64(60);
    expr(n, "dynset");
    netlink_text(n, NFTA_DYNSET_SET_NAME, sets[SET_TRACKED].name);
    netlink_be32(n, NFTA_DYNSET_SET_ID, SET_TRACKED);
    netlink_be32(n, NFTA_DYNSET_OP, NFT_DYNSET_OP_ADD);
    netlink_be32(n, NFTA_DYNSET_SREG_KEY, REG);
    netlink_be32(n, NFTA_DYNSET_FLAGS, NFT_DYNSET_F_EXPR);
    netlink_nest(n, NFTA_DYNSET_EXPRESSIONS);
    expr(n, "limit");
    netlink_put(n, NFTA_LIMIT_RATE, &rate, sizeof(rate));
    netlink_put(n, NFTA_LIMIT_UNIT, &minute, sizeof(minute));
    netlink_be32(n, NFTA_LIMIT_BURST, max / 2);
    expr_end(n);
    expr(n, "connlimit");
    netlink_be32(n, NFTA_CONNLIMIT_COUNT, max);
    expr_end(n);
    netlink_unnest(n);
    expr_end(n);
}

static void x_byte(struct netlink *n, uint32_t meta_key, uint8_t is)
{
    x_meta(n, meta_key);
    x_cmp(n, NFT_CMP_EQ, &is, 1);
}

/* Matches if the interface is one of ours (NFT_CMP_EQ), or is not (NFT_CMP_NEQ). */
static void x_link(struct netlink *n, const struct nat_plan *p, uint32_t meta_key, uint32_t op)
{
    x_meta(n, meta_key);
    x_cmp(n, op, p->prefix, strlen(p->prefix));
}

static void x_map(struct netlink *n, uint32_t meta_key, unsigned set)
{
    x_meta(n, meta_key);
    x_lookup(n, set);
}

/* Compares the source or destination address with a network. Match the address family first. */
static void x_addr(struct netlink *n, bool source, uint32_t op, const uint8_t *addr, size_t len,
                   unsigned prefix)
{
    uint8_t mask[16] = { 0 };
    for (unsigned i = 0; i < prefix; i++) {
        mask[i / 8] = (uint8_t)(mask[i / 8] | 0x80 >> i % 8);
    }
    uint32_t offset = len == 4 ? (source ? 12 : 16) : (source ? 8 : 24);
    x_payload(n, NFT_PAYLOAD_NETWORK_HEADER, offset, (uint32_t)len);
    if (prefix < len * 8) {
        x_mask(n, mask, len);
    }
    x_cmp(n, op, addr, len);
}

/* ---- destinations ---- */

static void x_net(struct netlink *n, const struct egress_net *d, uint8_t proto)
{
    if (d->kind == EGRESS_IP4 || d->kind == EGRESS_IP6) {
        bool four = d->kind == EGRESS_IP4;
        x_byte(n, NFT_META_NFPROTO, four ? NFPROTO_IPV4 : NFPROTO_IPV6);
        if (d->prefix != 0) {
            x_addr(n, false, NFT_CMP_EQ, d->addr, four ? 4 : 16, d->prefix);
        }
    }
    if (proto != EGRESS_ANY) {
        x_byte(n, NFT_META_L4PROTO, proto);
    }
    if (d->port_first != 0) {
        const uint16_t first = htobe16(d->port_first);
        const uint16_t last = htobe16(d->port_last);
        x_payload(n, NFT_PAYLOAD_TRANSPORT_HEADER, 2, 2);
        if (first == last) {
            x_cmp(n, NFT_CMP_EQ, &first, 2);
        } else {
            x_cmp(n, NFT_CMP_GTE, &first, 2);
            x_cmp(n, NFT_CMP_LTE, &last, 2);
        }
    }
}

/* Appends a rule for packets to d, or two (TCP, UDP) if d has ports but no protocol. The rule goes
 * to "allowed" or, if `map` is not 0, takes that map's verdict for the interface. */
static void net_rules(struct netlink *n, const struct nat_plan *p, const char *in,
                      const struct egress_net *d, unsigned map, uint16_t where)
{
    uint8_t protos[2] = { d->proto, EGRESS_UDP };
    size_t count = 1;
    if (d->port_first != 0 && d->proto == EGRESS_ANY) {
        protos[0] = EGRESS_TCP;
        count = 2;
    }
    for (size_t i = 0; i < count; i++) {
        rule_at(n, p, in, where);
        x_net(n, d, protos[i]);
        if (map != 0) {
            x_map(n, NFT_META_IIFNAME, map);
        } else {
            x_verdict(n, NFT_GOTO, "allowed");
        }
        done(n);
    }
}

static void element(struct netlink *n, const void *key, size_t len, bool end)
{
    netlink_nest(n, NFTA_LIST_ELEM);
    if (end) {
        netlink_be32(n, NFTA_SET_ELEM_FLAGS, NFT_SET_ELEM_INTERVAL_END);
    }
    value(n, NFTA_SET_ELEM_KEY, key, len);
    netlink_unnest(n);
}

/* Fills an interval set with the networks that are closed to jobs. Each has two elements: its first
 * address, and the address after its last, which is omitted at the top of the address space. */
static void closed_set(struct netlink *n, const struct nat_plan *p, const struct nft_common *c,
                       const struct egress_net *pool, unsigned set)
{
    struct egress_net nets[NFT_CLOSED_MAX + 1];
    uint8_t kind = set == SET_CLOSED4 ? EGRESS_IP4 : EGRESS_IP6;
    size_t len = set == SET_CLOSED4 ? 4 : 16;
    size_t count = sandbox_nft_nets(c, pool, kind, nets);
    elements(n, p, set, NFT_MSG_DELSETELEM); /* deletes all elements */
    netlink_end(n);
    if (count == 0) {
        return;
    }
    elements(n, p, set, NFT_MSG_NEWSETELEM);
    netlink_nest(n, NFTA_SET_ELEM_LIST_ELEMENTS);
    for (size_t i = 0; i < count; i++) {
        uint8_t behind[16];
        memcpy(behind, nets[i].addr, 16);
        unsigned bit = nets[i].prefix - 1;
        size_t at = bit / 8;
        unsigned carry = 0x80u >> bit % 8;
        for (;;) {
            unsigned sum = behind[at] + carry;
            behind[at] = (uint8_t)sum;
            carry = sum >> 8;
            if (carry == 0 || at == 0) {
                break;
            }
            at--;
        }
        element(n, nets[i].addr, len, false);
        if (carry == 0) {
            element(n, behind, len, true);
        }
    }
    netlink_unnest(n);
    netlink_end(n);
}

/* ---- the table ---- */

static void table_chains(struct netlink *n, const struct nat_plan *p)
{
    static const char *const all[] = { "denied", "allowed", "local",  "out",         "prerouting",
                                       "input",  "forward", "output", "postrouting", "passed" };
    chain(n, p, NFT_MSG_NEWCHAIN, "denied");
    chain(n, p, NFT_MSG_NEWCHAIN, "allowed");
    chain(n, p, NFT_MSG_NEWCHAIN, "local");
    chain(n, p, NFT_MSG_NEWCHAIN, "out");
    base_chain(n, p, "prerouting", "filter", NF_INET_PRE_ROUTING, PRIORITY_RAW);
    base_chain(n, p, "input", "filter", NF_INET_LOCAL_IN, 0);
    base_chain(n, p, "forward", "filter", NF_INET_FORWARD, 0);
    base_chain(n, p, "output", "filter", NF_INET_LOCAL_OUT, 0);
    base_chain(n, p, "postrouting", "nat", NF_INET_POST_ROUTING, PRIORITY_SRCNAT);
    base_chain(n, p, "passed", "filter", NF_INET_POST_ROUTING, PRIORITY_PASSED);
    for (size_t i = 0; i < ARRAY_LEN(all); i++) {
        flush_chain(n, p, all[i]);
    }
}

static void table_local(struct netlink *n, const struct nat_plan *p, const struct nft_common *c)
{
    /* Allow neighbour discovery, without which IPv6 does not work. */
    static const uint8_t types[] = { ICMP6_SOLICIT, ICMP6_ADVERT };
    for (size_t i = 0; i < ARRAY_LEN(types); i++) {
        rule(n, p, "local");
        x_byte(n, NFT_META_L4PROTO, ICMP6);
        x_payload(n, NFT_PAYLOAD_TRANSPORT_HEADER, 0, 1);
        x_cmp(n, NFT_CMP_EQ, &types[i], 1);
        x_verdict(n, NF_ACCEPT, NULL);
        done(n);
    }
    for (size_t i = 0; i < c->ports_len; i++) {
        const struct egress_net port = { .kind = EGRESS_ALL,
                                         .port_first = c->ports[i],
                                         .port_last = c->ports[i] };
        for (unsigned k = 0; k < 2; k++) {
            rule(n, p, "local");
            x_net(n, &port, k == 0 ? EGRESS_TCP : EGRESS_UDP);
            x_verdict(n, NFT_GOTO, "denied");
            done(n);
        }
    }
    for (size_t i = 0; i < c->open_len; i++) {
        net_rules(n, p, "local", &c->open[i], SET_EGRESS, NLM_F_APPEND);
    }
    rule(n, p, "local");
    x_verdict(n, NFT_GOTO, "denied");
    done(n);
}

/* Fills the chain "allowed", which limits a slot's connections. Only a connection's first packet is
 * unconfirmed, so only it counts against the limit. A packet without a connection ("invalid") is
 * dropped, as it would leave with the slot's own address. */
static void table_allowed(struct netlink *n, const struct nat_plan *p, const struct nft_common *c)
{
    const uint32_t confirmed = IPS_CONFIRMED;
    rule(n, p, "allowed");
    x_ct(n, NFT_CT_STATUS, -1);
    x_mask(n, &confirmed, sizeof(confirmed));
    x_cmp(n, NFT_CMP_EQ, &confirmed, sizeof(confirmed));
    x_verdict(n, NF_ACCEPT, NULL);
    done(n);
    rule(n, p, "allowed");
    x_ct(n, NFT_CT_STATUS, -1);
    if (c->tracked_max != 0) {
        x_meta(n, NFT_META_IIFNAME);
        x_tracked(n, c->tracked_max);
    }
    x_verdict(n, NF_ACCEPT, NULL);
    done(n);
    rule(n, p, "allowed");
    x_verdict(n, NF_DROP, NULL);
    done(n);
}

static void table_out(struct netlink *n, const struct nat_plan *p, const struct nft_common *c)
{
    rule(n, p, "out");
    x_link(n, p, NFT_META_OIFNAME, NFT_CMP_EQ);
    x_verdict(n, NFT_GOTO, "denied");
    done(n);
    for (size_t i = 0; i < c->open_len; i++) {
        net_rules(n, p, "out", &c->open[i], SET_EGRESS, NLM_F_APPEND);
    }
    for (unsigned k = 0; k < 2; k++) {
        rule(n, p, "out");
        x_byte(n, NFT_META_NFPROTO, k == 0 ? NFPROTO_IPV4 : NFPROTO_IPV6);
        x_payload(n, NFT_PAYLOAD_NETWORK_HEADER, k == 0 ? 16 : 24, k == 0 ? 4 : 16);
        x_lookup(n, k == 0 ? SET_CLOSED4 : SET_CLOSED6);
        x_verdict(n, NFT_GOTO, "denied");
        done(n);
    }
    rule(n, p, "out");
    x_map(n, NFT_META_IIFNAME, SET_EGRESS);
    done(n);
    rule(n, p, "out");
    x_verdict(n, NF_DROP, NULL);
    done(n);
}

static void link_rule(struct netlink *n, const struct nat_plan *p, const char *in,
                      uint32_t meta_key, int code, const char *to)
{
    rule(n, p, in);
    x_link(n, p, meta_key, NFT_CMP_EQ);
    x_verdict(n, code, to);
    done(n);
}

static void map_rule(struct netlink *n, const struct nat_plan *p, const char *in, uint32_t meta_key,
                     unsigned set)
{
    rule(n, p, in);
    x_map(n, meta_key, set);
    done(n);
}

/* Appends the rules that clamp the TCP segment size, and the rule that sets the NFT_PASSED mark. */
static void table_links(struct netlink *n, const struct nat_plan *p)
{
    static const uint8_t flags = TCP_SYN | TCP_RST;
    static const uint8_t syn = TCP_SYN;
    const uint32_t mark = NFT_PASSED;
    for (unsigned i = 0; i < 2; i++) {
        rule(n, p, "forward");
        x_link(n, p, i == 0 ? NFT_META_IIFNAME : NFT_META_OIFNAME, NFT_CMP_EQ);
        x_byte(n, NFT_META_L4PROTO, EGRESS_TCP);
        x_payload(n, NFT_PAYLOAD_TRANSPORT_HEADER, TCP_FLAGS, 1);
        x_mask(n, &flags, 1);
        x_cmp(n, NFT_CMP_EQ, &syn, 1);
        x_route_mss(n);
        x_set_maxseg(n);
        done(n);
    }
    rule(n, p, "passed");
    x_link(n, p, NFT_META_OIFNAME, NFT_CMP_EQ);
    x_value(n, &mark, sizeof(mark));
    expr(n, "meta");
    netlink_be32(n, NFTA_META_KEY, NFT_META_MARK);
    netlink_be32(n, NFTA_META_SREG, REG);
    expr_end(n);
    done(n);
}

static void table_hooks(struct netlink *n, const struct nat_plan *p, const struct nft_common *c)
{
    static const uint8_t protos[] = { EGRESS_TCP, EGRESS_UDP };
    map_rule(n, p, "prerouting", NFT_META_IIFNAME, SET_ZONE);
    link_rule(n, p, "prerouting", NFT_META_IIFNAME, NF_DROP, NULL);
    link_rule(n, p, "input", NFT_META_IIFNAME, NFT_JUMP, "local");
    for (size_t i = 0; i < 2 * ARRAY_LEN(protos); i++) {
        rule(n, p, "output");
        x_link(n, p, NFT_META_OIFNAME, NFT_CMP_EQ);
        x_byte(n, NFT_META_L4PROTO, protos[i / 2]);
        if (i % 2 == 0) {
            x_map(n, NFT_META_OIFNAME, SET_INBOUND);
        } else {
            x_verdict(n, NF_DROP, NULL);
        }
        done(n);
    }
    link_rule(n, p, "forward", NFT_META_IIFNAME, NFT_JUMP, "out");
    map_rule(n, p, "forward", NFT_META_OIFNAME, SET_INBOUND);
    link_rule(n, p, "forward", NFT_META_OIFNAME, NF_DROP, NULL);
    for (unsigned k = 0; k < 2; k++) {
        chain(n, p, NFT_MSG_NEWCHAIN, sandbox_nft_marks[k]); /* a missing chain cannot be deleted */
        if (!(k == 0 ? c->forward4_ours : c->forward6_ours)) {
            chain(n, p, NFT_MSG_DELCHAIN, sandbox_nft_marks[k]);
            continue;
        }
        for (unsigned i = 0; i < 2; i++) { /* accept other agents' interfaces ("ag…") */
            rule(n, p, "forward");
            x_meta(n, i == 0 ? NFT_META_IIFNAME : NFT_META_OIFNAME);
            x_cmp(n, NFT_CMP_EQ, p->prefix, 2);
            static const char kind[16] = "veth"; /* not the machine's own bond "agg0" */
            x_meta(n, i == 0 ? NFT_META_IIFKIND : NFT_META_OIFKIND);
            x_cmp(n, NFT_CMP_EQ, kind, sizeof(kind));
            x_verdict(n, NF_ACCEPT, NULL);
            done(n);
        }
        rule(n, p, "forward");
        x_byte(n, NFT_META_NFPROTO, k == 0 ? NFPROTO_IPV4 : NFPROTO_IPV6);
        x_verdict(n, NF_DROP, NULL);
        done(n);
    }
    for (unsigned k = 0; k < (p->has6 ? 2u : 1u); k++) {
        rule(n, p, "postrouting");
        x_byte(n, NFT_META_NFPROTO, k == 0 ? NFPROTO_IPV4 : NFPROTO_IPV6);
        x_addr(n, true, NFT_CMP_EQ, k == 0 ? p->pool4 : p->pool6, k == 0 ? 4 : 16,
               k == 0 ? p->pool4_bits : p->pool6_bits);
        x_link(n, p, NFT_META_OIFNAME, NFT_CMP_NEQ);
        expr(n, "masq");
        expr_end(n);
        done(n);
    }
}

void sandbox_nft_table(struct netlink *n, const struct nat_plan *p, const struct nft_common *c)
{
    struct egress_net pool4 = { .kind = EGRESS_IP4, .prefix = (uint8_t)p->pool4_bits };
    struct egress_net pool6 = { .kind = p->has6 ? EGRESS_IP6 : 0,
                                .prefix = (uint8_t)p->pool6_bits };
    memcpy(pool4.addr, p->pool4, 4);
    memcpy(pool6.addr, p->pool6, 16);
    table(n, p, c->owned ? TABLE_OWNER | TABLE_PERSIST : 0);
    for (unsigned set = SET_CLOSED4; set <= SET_TRACKED; set++) {
        make_set(n, p, set);
    }
    table_chains(n, p);
    closed_set(n, p, c, &pool4, SET_CLOSED4);
    closed_set(n, p, c, &pool6, SET_CLOSED6);
    rule(n, p, "denied");
    expr(n, "reject");
    netlink_be32(n, NFTA_REJECT_TYPE, NFT_REJECT_ICMPX_UNREACH);
    netlink_u8(n, NFTA_REJECT_ICMP_CODE, NFT_REJECT_ICMPX_ADMIN_PROHIBITED);
    expr_end(n);
    done(n);
    table_allowed(n, p, c);
    table_local(n, p, c);
    table_out(n, p, c);
    table_links(n, p);
    table_hooks(n, p, c);
}

void sandbox_nft_anchor(struct netlink *n, const struct nat_plan *p)
{
    struct nat_plan anchor = *p;
    memcpy(anchor.table, p->anchor, sizeof(anchor.table));
    sandbox_nft_begin(n);
    table(n, &anchor, TABLE_OWNER);
    base_chain(n, &anchor, "translate", "nat", NF_INET_POST_ROUTING, PRIORITY_SRCNAT);
    base_chain(n, &anchor, "unjudged", "filter", NF_INET_PRE_ROUTING, PRIORITY_MANGLE);
    rule(n, &anchor, "unjudged");
    x_link(n, p, NFT_META_IIFNAME, NFT_CMP_EQ);
    x_zone(n, IP_CT_DIR_ORIGINAL, 0);
    x_verdict(n, NF_DROP, NULL);
    done(n);
    sandbox_nft_commit(n, &anchor);
}

/* ---- a slot ---- */

struct slot_names {
    char link[IFNAME]; /* zero-padded, as the maps' keys must be */
    char zone[16], egress[16], inbound[16];
};

static void names_of(const struct nat_plan *p, uint32_t slot, struct slot_names *ret)
{
    struct nat_addrs a;
    memset(ret, 0, sizeof(*ret));
    sandbox_nat_addrs(p, slot, &a);
    memcpy(ret->link, a.link, strlen(a.link));
    snprintf(ret->zone, sizeof(ret->zone), "z%u", slot);
    snprintf(ret->egress, sizeof(ret->egress), "e%u", slot);
    snprintf(ret->inbound, sizeof(ret->inbound), "i%u", slot);
}

static void slot_element(struct netlink *n, const struct nat_plan *p, unsigned set, uint16_t type,
                         const struct slot_names *s, int code, const char *to)
{
    elements(n, p, set, type);
    netlink_nest(n, NFTA_SET_ELEM_LIST_ELEMENTS);
    netlink_nest(n, NFTA_LIST_ELEM);
    value(n, NFTA_SET_ELEM_KEY, s->link, IFNAME);
    if (to != NULL) {
        verdict(n, NFTA_SET_ELEM_DATA, code, to);
    }
    netlink_unnest(n);
    netlink_unnest(n);
    netlink_end(n);
}

static void slot_zone(struct netlink *n, const struct nat_plan *p, const struct slot_names *s,
                      const struct nat_addrs *a, uint16_t zone)
{
    static const uint8_t link_local[16] = { 0xfe, 0x80 };
    rule(n, p, s->zone);
    x_byte(n, NFT_META_NFPROTO, NFPROTO_IPV4);
    x_addr(n, true, NFT_CMP_NEQ, a->slot4, 4, 32);
    x_verdict(n, NF_DROP, NULL);
    done(n);
    rule(n, p, s->zone);
    x_byte(n, NFT_META_NFPROTO, NFPROTO_IPV6);
    x_addr(n, true, NFT_CMP_NEQ, a->slot6, 16, 128);
    x_addr(n, true, NFT_CMP_NEQ, link_local, 16, 10);
    x_verdict(n, NF_DROP, NULL);
    done(n);
    rule(n, p, s->zone);
    x_value(n, &zone, sizeof(zone));
    expr(n, "ct");
    netlink_be32(n, NFTA_CT_KEY, NFT_CT_ZONE);
    netlink_u8(n, NFTA_CT_DIRECTION, IP_CT_DIR_ORIGINAL);
    netlink_be32(n, NFTA_CT_SREG, REG);
    expr_end(n);
    x_verdict(n, NF_ACCEPT, NULL);
    done(n);
}

static void slot_inbound(struct netlink *n, const struct nat_plan *p, const struct slot_names *s,
                         uint16_t zone)
{
    rule(n, p, s->inbound);
    x_zone(n, IP_CT_DIR_REPLY, zone);
    x_verdict(n, NF_ACCEPT, NULL);
    done(n);
    rule(n, p, s->inbound);
    x_verdict(n, NF_DROP, NULL);
    done(n);
}

static void slot_egress(struct netlink *n, const struct nat_plan *p, const struct slot_names *s,
                        const struct sandbox_egress *e)
{
    for (size_t i = 0; i < e->nets_len; i++) {
        net_rules(n, p, s->egress, &e->nets[i], 0, NLM_F_APPEND);
    }
    rule(n, p, s->egress);
    x_verdict(n, NFT_GOTO, e->limited ? "denied" : "allowed");
    done(n);
}

void sandbox_nft_seen(struct netlink *n, const struct nat_plan *p, const uint8_t addr[4],
                      bool owned)
{
    table(n, p, owned ? TABLE_OWNER : 0);
    base_chain(n, p, "seen", "filter", NF_INET_POST_ROUTING, PRIORITY_PASSED);
    rule(n, p, "seen");
    x_addr(n, true, NFT_CMP_EQ, addr, 4, 32);
    expr(n, "counter");
    expr_end(n);
    x_verdict(n, NF_DROP, NULL);
    done(n);
}

static void slot_elements(struct netlink *n, const struct nat_plan *p, const struct slot_names *s)
{
    slot_element(n, p, SET_ZONE, NFT_MSG_NEWSETELEM, s, NFT_JUMP, s->zone);
    slot_element(n, p, SET_EGRESS, NFT_MSG_NEWSETELEM, s, NFT_GOTO, s->egress);
    slot_element(n, p, SET_INBOUND, NFT_MSG_NEWSETELEM, s, NFT_GOTO, s->inbound);
}

void sandbox_nft_slot(struct netlink *n, const struct nat_plan *p, const struct nat_addrs *a,
                      bool make, uint16_t zone, const struct sandbox_egress *e)
{
    struct slot_names s;
    names_of(p, a->slot, &s);
    const char *const chains[] = { s.zone, s.egress, s.inbound };
    for (size_t i = 0; i < ARRAY_LEN(chains); i++) {
        if (make) {
            chain(n, p, NFT_MSG_NEWCHAIN, chains[i]);
        }
        flush_chain(n, p, chains[i]);
    }
    slot_zone(n, p, &s, a, zone);
    slot_egress(n, p, &s, e);
    slot_inbound(n, p, &s, zone);
    if (make) {
        slot_elements(n, p, &s);
    }
}

void sandbox_nft_egress(struct netlink *n, const struct nat_plan *p, uint32_t slot,
                        const struct egress_net *nets, size_t nets_len)
{
    struct slot_names s;
    names_of(p, slot, &s);
    for (size_t i = 0; i < nets_len; i++) {
        net_rules(n, p, s.egress, &nets[i], 0, 0); /* prepend, ahead of the final refusal */
    }
}

void sandbox_nft_slot_drop(struct netlink *n, const struct nat_plan *p, uint32_t slot)
{
    struct slot_names s;
    names_of(p, slot, &s);
    const char *const chains[] = { s.zone, s.egress, s.inbound };
    slot_element(n, p, SET_ZONE, NFT_MSG_DELSETELEM, &s, 0, NULL);
    slot_element(n, p, SET_EGRESS, NFT_MSG_DELSETELEM, &s, 0, NULL);
    slot_element(n, p, SET_INBOUND, NFT_MSG_DELSETELEM, &s, 0, NULL);
    for (size_t i = 0; i < ARRAY_LEN(chains); i++) {
        flush_chain(n, p, chains[i]);
        chain(n, p, NFT_MSG_DELCHAIN, chains[i]);
    }
}

void sandbox_nft_slot_again(struct netlink *n, const struct nat_plan *p, uint32_t slot,
                            const struct buf *rules)
{
    struct slot_names s;
    names_of(p, slot, &s);
    const char *const chains[] = { s.zone, s.egress, s.inbound };
    for (size_t i = 0; i < ARRAY_LEN(chains); i++) {
        chain(n, p, NFT_MSG_NEWCHAIN, chains[i]);
    }
    buf_add(n->out, rules->data, rules->len);
    slot_elements(n, p, &s);
}

/* ---- iptables' own table ---- */

static const struct nat_plan iptables = { .table = "filter" };

static void forward_accept(struct netlink *n, const struct nat_plan *p, uint32_t meta_key,
                           uint64_t before)
{
    char comment[2 + sizeof(p->table)] = { 0 }; /* a type (0), a length, the text */
    comment[1] = (char)sizeof(p->table);
    memcpy(comment + 2, p->table, sizeof(p->table));
    rule_at(n, &iptables, "FORWARD", before == 0 ? NLM_F_APPEND : 0);
    x_link(n, p, meta_key, NFT_CMP_EQ);
    x_verdict(n, NF_ACCEPT, NULL);
    netlink_unnest(n);
    if (before != 0) {
        netlink_put(n, NFTA_RULE_POSITION, &before, sizeof(before));
    }
    netlink_put(n, NFTA_RULE_USERDATA, comment, sizeof(comment));
    netlink_end(n);
}

void sandbox_nft_forward(struct netlink *n, const struct nat_plan *p, const struct forward_chain *f,
                         bool accept)
{
    n->family = f->family;
    batch(n, NFNL_MSG_BATCH_BEGIN);
    if (accept) {
        forward_accept(n, p, NFT_META_IIFNAME, f->end);
        forward_accept(n, p, NFT_META_OIFNAME, f->end);
    }
    for (size_t i = 0; i < f->own_len; i++) {
        sandbox_nft_message(n, NFT_MSG_DELRULE, 0);
        netlink_text(n, NFTA_RULE_TABLE, iptables.table);
        netlink_text(n, NFTA_RULE_CHAIN, "FORWARD");
        netlink_put(n, NFTA_RULE_HANDLE, &f->own[i], sizeof(f->own[i]));
        netlink_end(n);
    }
    sandbox_nft_commit(n, &iptables);
}

void sandbox_nft_drop(struct netlink *n, const struct nat_plan *p)
{
    batch(n, NFNL_MSG_BATCH_BEGIN);
    table(n, p, 0); /* create it first, so that the delete cannot fail */
    sandbox_nft_message(n, NFT_MSG_DELTABLE, NLM_F_ACK);
    netlink_text(n, NFTA_TABLE_NAME, p->table);
    netlink_end(n);
    batch(n, NFNL_MSG_BATCH_END);
}
