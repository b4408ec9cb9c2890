/*
 * Cooperates with firewalls that drop all forwarded packets except those that their rules name
 * (Docker, ufw, CIS, Oracle Cloud's images), even if they are loaded after us. We add two rules to
 * iptables' FORWARD that accept our interfaces and so leave the decision to our table. They come
 * after the other rules but before the final drop, so an operator's own drop rules still apply.
 */
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netlink.h>
#include <string.h>

#include "agent/sandbox/network/sandbox_nft.h"
#include "agent/sandbox/network/sys_nat.h"
#include "common/insist.h"
#include "common/sys/sys_netlink.h"

struct asked {
    const struct nat_plan *plan;
    struct forward_chain *chain;
};

static const void *attrs_of(const struct nlmsghdr *h, size_t *ret_len)
{
    size_t at = NLMSG_LENGTH(sizeof(struct nfgenmsg));
    *ret_len = h->nlmsg_len > at ? h->nlmsg_len - at : 0;
    return (const char *)h + at;
}

static void take_rule(void *arg, const struct nlmsghdr *h)
{
    const struct asked *a = arg;
    size_t len = 0;
    const void *attrs = attrs_of(h, &len);
    sandbox_forward_rule(a->chain, a->plan, attrs, len);
}

static void take_policy(void *arg, const struct nlmsghdr *h)
{
    size_t n = 0;
    size_t len = 0;
    const void *attrs = attrs_of(h, &n);
    const uint8_t *policy = netlink_attr(attrs, n, NFTA_CHAIN_POLICY, &len);
    *(bool *)arg = policy != NULL && len == 4 && policy[3] == NF_DROP;
}

static int look(int nft, const struct nat_plan *p, const char *name, struct forward_chain *ret)
{
    struct buf AUTO_BUF out = BUF_INIT(4096);
    struct asked a = { .plan = p, .chain = ret };
    struct netlink m;
    netlink_init(&m, &out, 0);
    sandbox_nft_rules(&m, ret->family, "filter", name);
    return sys_netlink_dump(nft, &out, take_rule, &a);
}

/* Reads FORWARD's policy and rules. An unconditional jump to a chain that drops everything counts
 * as the final drop. */
static int look_forward(int nft, const struct nat_plan *p, struct forward_chain *f)
{
    struct buf AUTO_BUF out = BUF_INIT(4096);
    struct netlink m;
    netlink_init(&m, &out, 0);
    sandbox_nft_forward_policy(&m, f->family);
    int rc = sys_netlink_dump(nft, &out, take_policy, &f->drops);
    rc = rc == 0 ? look(nft, p, "FORWARD", f) : rc;
    for (size_t i = 0; i < f->jumps_len && rc == 0; i++) {
        struct forward_chain to = { .family = f->family };
        if (look(nft, p, f->jumps[i].name, &to) == 0 && to.end != 0) {
            f->end = f->jumps[i].handle;
            f->end_at = f->jumps[i].at;
            break;
        }
    }
    return rc;
}

void sandbox_nat_forward(int nft, const struct nat_plan *p, bool allow)
{
    static const uint8_t families[] = { NFPROTO_IPV4, NFPROTO_IPV6 };
    for (size_t i = 0; i < ARRAY_LEN(families); i++) {
        struct buf AUTO_BUF out = BUF_INIT(4096);
        struct forward_chain f = { .family = families[i] };
        struct netlink m;
        if (look_forward(nft, p, &f) < 0 ||
            (allow ? !sandbox_forward_wanted(&f) : f.own_len == 0)) {
            continue; /* nothing to change, or (as on most machines) no FORWARD chain */
        }
        netlink_init(&m, &out, 0);
        sandbox_nft_forward(&m, p, &f, allow);
        (void)sys_netlink_call(nft, &out, NULL);
    }
}
