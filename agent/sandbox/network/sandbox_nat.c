/* Derives the names and preferred addresses of the slots' interfaces from the slot's number and the
 * tag, a number that identifies data_dir. */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "agent/sandbox/network/sandbox_nft.h"
#include "agent/sandbox/sandbox_internal.h"
#include "common/insist.h"

enum { PER_SLOT4 = 2, PER_SLOT6 = 4, POOL6_BITS_MAX = 112 };
_Static_assert(NAT_SUBNETS6 == (1 << (128 - POOL6_BITS_MAX)) / PER_SLOT6, "the smallest pool");

static int pool_parse(const char *text, uint8_t kind, const char *key, struct egress_net *ret,
                      struct err *e)
{
    struct err why = { 0 };
    int rc = egress_net_parse(str_of(text), ret, &why);
    if (rc < 0) {
        return err_say(e, rc, "%s = %s: %s", key, text, why.text);
    }
    if (ret->kind != kind) {
        return err_say(e, -EINVAL, "%s = %s is not IPv%d", key, text, kind == EGRESS_IP4 ? 4 : 6);
    }
    return 0;
}

/* Derives a unique local prefix (RFC 4193): 0xfd and 40 hashed bits, the same after every
 * restart. */
static void pool6_auto(uint32_t tag, struct str machine_id, struct nat_plan *p)
{
    char text[64];
    int n = snprintf(text, sizeof(text), "%08" PRIx32 "%.*s", tag,
                     (int)(machine_id.n < 48 ? machine_id.n : 48), machine_id.p);
    uint64_t sum = sandbox_checksum(text, (size_t)n);
    memset(p->pool6, 0, sizeof(p->pool6));
    p->pool6[0] = 0xfd;
    for (size_t i = 0; i < 5; i++) {
        p->pool6[1 + i] = (uint8_t)(sum >> (8 * i));
    }
    p->pool6_bits = 48;
}

/* Stores base + n in dst. An OR into the last four bytes suffices, because pools are aligned and
 * large enough. */
static void add(uint8_t *dst, const uint8_t *base, size_t len, uint32_t n)
{
    memcpy(dst, base, len);
    for (size_t i = 0; i < 4; i++) {
        dst[len - 1 - i] = (uint8_t)(dst[len - 1 - i] | (n >> (8 * i)));
    }
}

static unsigned bits_for(uint32_t slots)
{
    unsigned bits = 1;
    while (((uint64_t)1 << bits) < (uint64_t)slots * PER_SLOT4) {
        bits++;
    }
    return bits;
}

static uint32_t count_subnets4(unsigned prefix)
{
    return (uint32_t)((UINT64_C(1) << (32 - prefix)) / PER_SLOT4);
}

/* Chooses by the tag where in the pools this agent looks for free subnets first, so that agents
 * on one machine seldom try the same. */
static void bases(uint32_t tag, uint32_t slots, struct nat_plan *p)
{
    p->subnets4 = count_subnets4(p->pool4_bits);
    p->first4 = (uint32_t)(((uint64_t)tag << bits_for(slots)) / PER_SLOT4 % p->subnets4);
    memcpy(p->base6, p->pool6, 16);
    if (p->has6 && p->pool6_bits <= 64) {
        add(p->base6, p->pool6, 12, tag);
    }
}

int sandbox_nat_plan(uint32_t tag, struct str machine_id, const char *pool4_text,
                     const char *pool6_text, uint32_t slots, struct nat_plan *ret, struct err *e)
{
    struct nat_plan p = { .has6 = true };
    struct egress_net pool;
    int rc = pool_parse(pool4_text, EGRESS_IP4, "sandbox.nat_pool4", &pool, e);
    if (rc < 0) {
        return rc;
    }
    if (pool.prefix < 8 || count_subnets4(pool.prefix) < slots) {
        return err_say(e, -EINVAL,
                       "sandbox.nat_pool4 = %s has the wrong size: %u slots need %u addresses; "
                       "use a prefix length of /8 to /%u",
                       pool4_text, slots, slots * PER_SLOT4, 32 - bits_for(slots));
    }
    memcpy(p.pool4, pool.addr, sizeof(p.pool4));
    p.pool4_bits = pool.prefix;
    if (strcmp(pool6_text, "auto") == 0) {
        pool6_auto(tag, machine_id, &p);
    } else if (strcmp(pool6_text, "none") == 0) {
        p.has6 = false;
    } else {
        rc = pool_parse(pool6_text, EGRESS_IP6, "sandbox.nat_pool6", &pool, e);
        if (rc == 0 && (pool.prefix < 16 || pool.prefix > POOL6_BITS_MAX)) {
            rc = err_say(e, -EINVAL, "sandbox.nat_pool6 = %s: the prefix length must be 16 to %d",
                         pool6_text, POOL6_BITS_MAX);
        }
        if (rc < 0) {
            return rc;
        }
        memcpy(p.pool6, pool.addr, sizeof(p.pool6));
        p.pool6_bits = pool.prefix;
    }
    bases(tag, slots, &p);
    snprintf(p.table, sizeof(p.table), "agent_%08" PRIx32, tag);
    snprintf(p.anchor, sizeof(p.anchor), "anchor_%08" PRIx32, tag);
    snprintf(p.prefix, sizeof(p.prefix), "ag%06" PRIx32 "-", tag & 0xffffff);
    *ret = p;
    return 0;
}

uint32_t sandbox_nat_count_slots(const char *pool4_text)
{
    struct egress_net pool;
    if (pool_parse(pool4_text, EGRESS_IP4, "sandbox.nat_pool4", &pool, NULL) < 0) {
        return UINT32_MAX;
    }
    return count_subnets4(pool.prefix);
}

void sandbox_nat_set_subnet4(const struct nat_plan *p, uint32_t number, struct nat_addrs *a)
{
    const uint32_t at = (p->first4 + number) % p->subnets4 * PER_SLOT4;
    add(a->host4, p->pool4, 4, at);
    add(a->slot4, p->pool4, 4, at + 1);
}

void sandbox_nat_set_subnet6(const struct nat_plan *p, uint32_t number, struct nat_addrs *a)
{
    const uint32_t at = number % NAT_SUBNETS6 * PER_SLOT6;
    add(a->host6, p->base6, 16, at + 1);
    add(a->slot6, p->base6, 16, at + 2);
}

void sandbox_nat_addrs(const struct nat_plan *p, uint32_t slot, struct nat_addrs *ret)
{
    *ret = (struct nat_addrs){ .slot = slot };
    snprintf(ret->link, sizeof(ret->link), "%s%u", p->prefix, slot % SANDBOX_SLOTS_MAX);
    sandbox_nat_set_subnet4(p, slot, ret);
    if (p->has6) {
        sandbox_nat_set_subnet6(p, slot, ret);
    }
}

/* ---- networks that are closed ---- */

size_t sandbox_nft_closed(struct egress_net *dst, size_t cap)
{
    static const char *const texts[] = {
        "0.0.0.0/8",           /* this network */
        "127.0.0.0/8",         /* loopback */
        "169.254.0.0/16",      /* link-local, and most clouds' metadata */
        "192.0.0.192/32",      /* metadata: Oracle */
        "100.100.100.200/32",  /* metadata: Alibaba */
        "168.63.129.16/32",    /* Azure's host agent endpoint */
        "224.0.0.0/4",         /* multicast */
        "240.0.0.0/4",         /* reserved, broadcast */
        "::/32",               /* unspecified, loopback, IPv4 in IPv6 */
        "64:ff9b::7f00:0/104", /* through NAT64: loopback, link-local */
        "64:ff9b::a9fe:0/112",
        "fe80::/10",         /* link-local */
        "fec0::/10",         /* site-local */
        "ff00::/8",          /* multicast */
        "fd00:ec2::254/128", /* metadata: EC2 */
        "fd20:ce::254/128",  /* metadata: GCE */
        "fd00:42::42/128",   /* metadata: Scaleway */
    };
    size_t n = 0;
    for (size_t i = 0; i < ARRAY_LEN(texts) && n < cap; i++) {
        struct err e = { 0 };
        struct egress_net net;
        int rc = egress_net_parse(str_of(texts[i]), &net, &e);
        INSIST(rc == 0);
        dst[n++] = net;
    }
    return n;
}

/* Collects c->closed and the pool in dst: only networks of this kind, sorted, and none inside
 * another. This relies on any two networks being either nested or disjoint. */
size_t sandbox_nft_nets(const struct nft_common *c, const struct egress_net *pool, uint8_t kind,
                        struct egress_net dst[NFT_CLOSED_MAX + 1])
{
    size_t n = 0;
    for (size_t i = 0; i <= c->closed_len; i++) {
        const struct egress_net *one = i < c->closed_len ? &c->closed[i] : pool;
        bool covered = one->kind != kind || one->prefix == 0;
        for (size_t k = 0; k < n && !covered; k++) {
            covered = egress_net_holds(&dst[k], kind, one->addr) && dst[k].prefix <= one->prefix;
        }
        if (covered) {
            continue;
        }
        size_t kept = 0;
        for (size_t k = 0; k < n; k++) {
            if (!egress_net_holds(one, kind, dst[k].addr)) {
                dst[kept++] = dst[k];
            }
        }
        n = kept;
        size_t at = n;
        while (at > 0 && memcmp(dst[at - 1].addr, one->addr, 16) > 0) {
            dst[at] = dst[at - 1];
            at--;
        }
        dst[at] = *one;
        n++;
    }
    return n;
}
