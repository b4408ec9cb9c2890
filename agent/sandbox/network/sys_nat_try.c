/*
 * Tests whether a job's packet would leave this machine. It sets up a network namespace connected
 * to the host like a job's, with the same rules in iptables' FORWARD, and sends a TCP SYN through
 * the host's firewall to a documentation address (RFC 5737). Our own table counts the packet after
 * all other rules and drops it, so nothing really leaves. The interface and table end with this
 * process.
 */
#include "agent/sandbox/sys_nat_try.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/rtnetlink.h>
#include <linux/veth.h>
#include <net/if.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "agent/sandbox/network/sandbox_nft.h"
#include "agent/sandbox/network/sys_nat.h"
#include "agent/sandbox/network/sys_nat_address.h"
#include "common/sys/sys.h"
#include "common/sys/sys_netlink.h"

/* The tag, which names an agent's interfaces and table, for the test. It belongs to no data
 * directory. */
static const uint32_t try_tag = 0xd0ffffff;
enum { WAIT_MS = 1500, STEP_MS = 50 };

struct trial {
    struct nat_plan plan;
    struct nat_addrs addrs;
    int host, inside; /* network namespaces */
    int route, nft;   /* netlink sockets in the host's namespace */
    struct buf out;
    struct netlink m;
};

static struct netlink *fresh(struct trial *t)
{
    buf_reset(&t->out);
    netlink_init(&t->m, &t->out, 0);
    return &t->m;
}

/* ---- building the packet's path ---- */

static int pair_make(struct trial *t)
{
    const struct ifinfomsg any = { .ifi_family = AF_UNSPEC };
    struct netlink *m = fresh(t);
    netlink_begin(m, RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL | NLM_F_ACK, &any, sizeof(any));
    netlink_text(m, IFLA_IFNAME, t->addrs.link);
    netlink_nest(m, IFLA_LINKINFO);
    netlink_text(m, IFLA_INFO_KIND, "veth");
    netlink_nest(m, IFLA_INFO_DATA);
    netlink_nest(m, VETH_INFO_PEER);
    buf_add(m->out, &any, sizeof(any));
    netlink_text(m, IFLA_IFNAME, "eth0");
    netlink_u32(m, IFLA_NET_NS_FD, (uint32_t)t->inside);
    netlink_unnest(m);
    netlink_unnest(m);
    netlink_unnest(m);
    netlink_end(m);
    return sys_netlink_call(t->route, &t->out, NULL);
}

/* Deletes the test's veth pair, whether ours or one left by an earlier test. */
static void pair_drop(struct trial *t)
{
    const struct ifinfomsg any = { .ifi_family = AF_UNSPEC };
    struct netlink *m = fresh(t);
    netlink_begin(m, RTM_DELLINK, NLM_F_ACK, &any, sizeof(any));
    netlink_text(m, IFLA_IFNAME, t->addrs.link);
    netlink_end(m);
    (void)sys_netlink_call(t->route, &t->out, NULL);
}

static int outside_setup(struct trial *t)
{
    char path[80];
    if (setns(t->host, CLONE_NEWNET) < 0) {
        return -errno;
    }
    snprintf(path, sizeof(path), "/proc/sys/net/ipv4/conf/%s/forwarding", t->addrs.link);
    (void)sys_write_text(AT_FDCWD, path, "1");
    return sandbox_nat_assign_addresses(t->route, &t->plan, if_nametoindex(t->addrs.link), false,
                                        &t->addrs, NULL);
}

static int inside_setup(struct trial *t)
{
    if (setns(t->inside, CLONE_NEWNET) < 0) {
        return -errno;
    }
    AUTO_FD int route = sys_netlink_open(NETLINK_ROUTE);
    sandbox_nat_add_sandbox_setup(fresh(t), if_nametoindex("eth0"), false, &t->addrs);
    return sys_netlink_call(route, &t->out, NULL);
}

/* ---- sending and counting the packet ---- */

static int table_make(struct trial *t)
{
    int rc = -EOPNOTSUPP;
    /* Prefer a table that our socket owns, because it ends with the socket. */
    for (int owned = 1; owned >= 0 && rc < 0; owned--) {
        struct netlink *m = fresh(t);
        m->family = NFPROTO_IPV4;
        sandbox_nft_begin(m);
        sandbox_nft_seen(m, &t->plan, t->addrs.slot4, owned == 1);
        sandbox_nft_commit(m, &t->plan);
        rc = sys_netlink_call(t->nft, &t->out, NULL);
    }
    return rc;
}

static void table_drop(struct trial *t)
{
    struct netlink *m = fresh(t);
    m->family = NFPROTO_IPV4;
    sandbox_nft_drop(m, &t->plan);
    (void)sys_netlink_call(t->nft, &t->out, NULL);
}

/* Sets *arg to true if the rule's counter expression has counted any packet. */
static void take_packets(void *arg, const struct nlmsghdr *h)
{
    static const uint8_t none[8];
    size_t at = NLMSG_LENGTH(sizeof(struct nfgenmsg));
    size_t n = 0;
    const char *list = h->nlmsg_len > at ? netlink_attr((const char *)h + at, h->nlmsg_len - at,
                                                        NFTA_RULE_EXPRESSIONS, &n)
                                         : NULL;
    while (list != NULL && n >= sizeof(struct nlattr)) {
        struct nlattr a;
        size_t len = 0;
        memcpy(&a, list, sizeof(a));
        size_t step = ((size_t)a.nla_len + 3) & ~(size_t)3;
        if (a.nla_len < sizeof(a) || step > n) {
            return;
        }
        const char *one = list + sizeof(a);
        const char *name = netlink_attr(one, a.nla_len - sizeof(a), NFTA_EXPR_NAME, &len);
        bool counts = name != NULL && strcmp(name, "counter") == 0;
        const void *v = netlink_attr(one, a.nla_len - sizeof(a), NFTA_EXPR_DATA, &len);
        v = counts && v != NULL ? netlink_attr(v, len, NFTA_COUNTER_PACKETS, &len) : NULL;
        if (v != NULL && len == sizeof(none) && memcmp(v, none, len) != 0) {
            *(bool *)arg = true;
        }
        list += step;
        n -= step;
    }
}

static bool came_through(struct trial *t)
{
    bool seen = false;
    sandbox_nft_rules(fresh(t), NFPROTO_IPV4, t->plan.table, "seen");
    return sys_netlink_dump(t->nft, &t->out, take_packets, &seen) == 0 && seen;
}

/* Sends the SYN. Returns 0 if it came through, ETIMEDOUT if it was dropped, or the socket's
 * errno. */
static int send_one(struct trial *t)
{
    const struct sockaddr_in to = { .sin_family = AF_INET,
                                    .sin_port = htons(443),
                                    .sin_addr = { htonl(0xc0000201) } }; /* 192.0.2.1 */
    AUTO_FD int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0 ||
        (connect(fd, (const struct sockaddr *)&to, sizeof(to)) < 0 && errno != EINPROGRESS)) {
        return errno;
    }
    for (int waited = 0; waited < WAIT_MS; waited += STEP_MS) {
        struct pollfd p = { .fd = fd, .events = POLLOUT };
        int code = 0;
        socklen_t len = sizeof(code);
        (void)poll(&p, 1, STEP_MS);
        if (came_through(t)) {
            return 0;
        }
        if (getsockopt(fd, SOL_SOCKET, SO_ERROR, &code, &len) == 0 && code != 0) {
            return code;
        }
    }
    return ETIMEDOUT;
}

static int trial_run(struct trial *t)
{
    pair_drop(t);
    int rc = pair_make(t);
    rc = rc == 0 ? outside_setup(t) : rc;
    rc = rc == 0 ? inside_setup(t) : rc;
    rc = rc == 0 ? table_make(t) : rc;
    if (rc == 0) {
        sandbox_nat_forward(t->nft, &t->plan, true);
        rc = send_one(t);
        sandbox_nat_forward(t->nft, &t->plan, false);
        table_drop(t);
    }
    pair_drop(t);
    return rc < 0 ? -rc : rc;
}

int sandbox_nat_try(const char *pool4)
{
    struct trial t = { .out = BUF_INIT(65536) };
    struct err e;
    if (sandbox_nat_plan(try_tag, STR(""), pool4, "none", 1, &t.plan, &e) < 0) {
        return EINVAL;
    }
    sandbox_nat_addrs(&t.plan, 0, &t.addrs);
    t.host = open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC);
    t.route = sys_netlink_open(NETLINK_ROUTE);
    t.nft = sys_netlink_open(NETLINK_NETFILTER);
    if (t.host < 0 || t.route < 0 || t.nft < 0 || unshare(CLONE_NEWNET) < 0) {
        return errno;
    }
    t.inside = open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC);
    int rc = t.inside < 0 ? errno : trial_run(&t);
    buf_release(&t.out);
    return rc;
}
