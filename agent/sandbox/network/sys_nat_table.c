/*
 * Manages the one nf_tables table that all slots share, and IP forwarding. Rules change in atomic
 * batches, so a packet sees either the old rules or the new ones.
 *
 * Other programs may remove our table, as Debian's /etc/nftables.conf does with "flush ruleset".
 * From Linux 6.9 a table can have an owner and still outlive it, so ours is protected while a
 * launcher runs. On older kernels the launcher is notified of the removal and recreates the table
 * with the rules of all live runs. Meanwhile sys_nat_filter.c keeps the node's responses from jobs.
 *
 * The kernel stops translating addresses when the last nat chain is removed. The node would then
 * take a remote host's next packet as its own, and answer with a reset. So a second table, the
 * anchor, keeps an empty nat chain, and drops what jobs send while our rules are missing. The
 * anchor need not outlive the launcher's socket, so it can have an owner from Linux 5.12 on.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/rtnetlink.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>

#include "agent/sandbox/network/sys_nat_internal.h"
#include "common/log.h"
#include "common/sys/sys_netlink.h"

/* ---- IP forwarding ---- */

/* The kernel forwards packets at any value but 0. Docker, libvirt and sysctl.d write 1, so another
 * value lets the agent notice when one of them wants forwarding too. */
#define FORWARDING_BY_AGENT "2"

static char read_sysctl_digit(const char *path)
{
    char text[8] = "0";
    (void)sys_read_text(AT_FDCWD, path, text, sizeof(text));
    return text[0];
}

static bool sysctl_on(const char *path)
{
    return read_sysctl_digit(path) > '0';
}

struct routes6 {
    bool has_advertised; /* some route comes from a router advertisement */
    bool has_global;     /* some route leads beyond loopback and link-local addresses */
};

static void note_route6(void *arg, const struct nlmsghdr *h)
{
    struct routes6 *found = arg;
    struct rtmsg r;
    const size_t at = NLMSG_LENGTH(sizeof(r));
    size_t len = 0;
    if (h->nlmsg_type != RTM_NEWROUTE || h->nlmsg_len < at) {
        return;
    }
    memcpy(&r, (const char *)h + NLMSG_HDRLEN, sizeof(r));
    const uint8_t *to = netlink_attr((const char *)h + at, h->nlmsg_len - at, RTA_DST, &len);
    const bool is_local =
        to != NULL && len == 16 && (to[0] >= 0xfe || memcmp(to, &in6addr_loopback, len) == 0);
    found->has_advertised = found->has_advertised || r.rtm_protocol == RTPROT_RA;
    found->has_global = found->has_global || (r.rtm_type == RTN_UNICAST && !is_local);
}

/* IPv6 forwarding makes the machine a router, which drops what router advertisements have told it.
 * So it is only for machines with routes of their own. Without any route, the first advertisement
 * may be yet to come. */
static bool has_only_static_routes6(struct nat *n)
{
    const struct rtmsg r = { .rtm_family = AF_INET6 };
    struct routes6 found = { false, false };
    struct netlink m;
    sandbox_nat_message(n, &m);
    netlink_begin(&m, RTM_GETROUTE, NLM_F_DUMP, &r, sizeof(r));
    netlink_end(&m);
    n->seq = m.seq;
    return sys_netlink_dump(n->route, &n->out, note_route6, &found) >= 0 && found.has_global &&
           !found.has_advertised;
}

/* Lets the interfaces that accept router advertisements, and future ones ("default"), do so while
 * forwarding is on. This is not undone: without forwarding, accept_ra = 2 means the same as 1. */
static int keep_accepting_advertisements(void)
{
    DIR *all = opendir("/proc/sys/net/ipv6/conf");
    int rc = 0;
    if (all == NULL) {
        return -errno;
    }
    for (const struct dirent *d; rc >= 0 && (d = readdir(all)) != NULL;) {
        AUTO_FD int link = openat(dirfd(all), d->d_name, O_PATH | O_DIRECTORY | O_CLOEXEC);
        char text[8];
        if (link >= 0 && sys_read_text(link, "forwarding", text, sizeof(text)) > 0 &&
            text[0] == '0' && sys_read_text(link, "accept_ra", text, sizeof(text)) > 0 &&
            text[0] == '1') {
            rc = sys_write_text(link, "accept_ra", "2");
        }
    }
    closedir(all);
    return rc;
}

static const char ip4_forward[] = "/proc/sys/net/ipv4/ip_forward";
static const char ip6_forward[] = "/proc/sys/net/ipv6/conf/all/forwarding";

/* Which marker chains exist in our table (named `own`) and in other agents' tables. Such an empty
 * chain shows that its agent depends on IP forwarding that an agent turned on. */
struct marks {
    const char *own;
    bool ours[NFT_MARKS], others[NFT_MARKS];
};

static void take_mark(void *arg, const struct nlmsghdr *h)
{
    struct marks *w = arg;
    size_t at = NLMSG_LENGTH(sizeof(struct nfgenmsg));
    size_t len = 0;
    if (h->nlmsg_len < at) {
        return;
    }
    const char *attrs = (const char *)h + at;
    const char *table = netlink_attr(attrs, h->nlmsg_len - at, NFTA_CHAIN_TABLE, &len);
    const char *chain = netlink_attr(attrs, h->nlmsg_len - at, NFTA_CHAIN_NAME, &len);
    for (size_t i = 0; i < NFT_MARKS && table != NULL && chain != NULL; i++) {
        if (strcmp(chain, sandbox_nft_marks[i]) == 0 && str_starts(str_of(table), "agent_")) {
            *(strcmp(table, w->own) == 0 ? &w->ours[i] : &w->others[i]) = true;
        }
    }
}

static struct marks find_marks(struct nat *n)
{
    struct marks w = { .own = n->plan.table };
    struct netlink m;
    sandbox_nat_message(n, &m);
    sandbox_nft_chains(&m);
    n->seq = m.seq;
    (void)sys_netlink_dump(n->nft, &n->out, take_mark, &w);
    return w;
}

/* Decides whether we turn IPv4 and IPv6 forwarding on, and records that in n->common. The table
 * must be built with that knowledge first, so that the machine never routes anything but our slots.
 * *ret_on: forwarding has to be turned on. */
static int nat_forwarding(const struct settings *s, struct nat *n, bool *ret_on, struct err *e)
{
    struct nft_common *c = &n->common;
    bool on = sysctl_on(ip4_forward);
    *ret_on = false;
    if (!on && !s->sandbox.nat_forwarding) {
        return err_say(e, -EPERM,
                       "node '%s' does not forward packets, which network \"nat\" needs: set "
                       "net.ipv4.ip_forward = 1 (sysctl), or sandbox.nat_forwarding = yes",
                       s->node.name);
    }
    if (!on) {
        c->forward4_ours = *ret_on = true;
    }
    /* Share responsibility for forwarding that another agent turned on. The last agent turns it
     * off. */
    if (!n->table) {
        struct marks w = find_marks(n);
        c->forward4_ours = c->forward4_ours || w.others[NFT_MARK_FORWARD4];
        c->forward6_ours = c->forward6_ours ||
                           (n->plan.has6 && w.others[NFT_MARK_FORWARD6] && sysctl_on(ip6_forward));
    }
    if (s->sandbox.nat_forwarding && n->plan.has6 && !sysctl_on(ip6_forward) && !c->forward6_ours) {
        c->forward6_ours = has_only_static_routes6(n);
        *ret_on = *ret_on || c->forward6_ours;
    }
    return 0;
}

static int nat_forward_on(struct nat *n, struct err *e)
{
    int rc =
        n->common.forward4_ours ? sys_write_text(AT_FDCWD, ip4_forward, FORWARDING_BY_AGENT) : 0;
    if (rc < 0) {
        return err_set(e, rc, "cannot switch net.ipv4.ip_forward on (sandbox.nat_forwarding)");
    }
    if (n->common.forward6_ours &&
        (keep_accepting_advertisements() < 0 ||
         sys_write_text(AT_FDCWD, ip6_forward, FORWARDING_BY_AGENT) < 0)) {
        log_warn("cannot switch net.ipv6.conf.all.forwarding on: runs have IPv4 only");
    }
    log_info("switched IP forwarding on, only for the traffic of runs "
             "(sandbox.nat_forwarding)");
    return 0;
}

static void nat_forward_off(struct nat *n)
{
    struct marks w = find_marks(n);
    if (n->common.forward4_ours && !w.others[NFT_MARK_FORWARD4]) {
        (void)sys_write_text(AT_FDCWD, ip4_forward, "0");
    }
    if (n->common.forward6_ours && !w.others[NFT_MARK_FORWARD6]) {
        (void)sys_write_text(AT_FDCWD, ip6_forward, "0");
    }
}

void sandbox_nat_forward_known(struct nat *n)
{
    struct marks w = find_marks(n);
    n->common.forward4_ours = w.ours[NFT_MARK_FORWARD4];
    n->common.forward6_ours = w.ours[NFT_MARK_FORWARD6];
}

/* ---- the table ---- */

static int table_make(struct nat *n, uint32_t tracked_max, struct err *e)
{
    struct netlink m;
    n->common.tracked_max = tracked_max;
    sandbox_nat_message(n, &m);
    sandbox_nft_begin(&m);
    sandbox_nft_table(&m, &n->plan, &n->common);
    sandbox_nft_commit(&m, &n->plan);
    return sandbox_nat_call(n, &m, n->nft, e);
}

/* Creates the table with our socket as its owner, which protects it from "flush ruleset". Falls
 * back to no owner on older kernels, or if live runs still use a table that an earlier release
 * made. */
static int table_first(struct nat *n, struct err *e)
{
    n->common.owned = true;
    int rc = table_make(n, 0, NULL);
    if (rc < 0) {
        n->common.owned = false;
        rc = table_make(n, 0, e);
    }
    return rc < 0 ? err_prefix(e, "cannot make the table '%s' (nf_tables)", n->plan.table) : 0;
}

/* Limits each slot to a share of the machine's connection tracking table, so that one job cannot
 * fill it. This is a second step, because the table's size is known and the rule is available only
 * after our first table has loaded the kernel modules. */
static void table_limit(struct nat *n)
{
    enum { SHARE = 8 };
    struct err e = { 0 };
    char text[24];
    uint64_t max = 0;
    ssize_t len =
        sys_read_text(AT_FDCWD, "/proc/sys/net/netfilter/nf_conntrack_max", text, sizeof(text));
    if (len > 0) {
        (void)str_u64((struct str){ text, (size_t)len }, &max);
    }
    if (max / SHARE >= 8 && table_make(n, (uint32_t)(max / SHARE), &e) < 0) {
        n->common.tracked_max = 0;
        log_warn("cannot limit the network connections of runs (needs the kernel modules "
                 "nft_connlimit, nft_limit): %s",
                 e.text);
    }
}

/* ---- recovering when another program removes the table ---- */

static void take_kept(void *arg, const struct nlmsghdr *h)
{
    struct netlink *m = arg;
    size_t at = NLMSG_LENGTH(sizeof(struct nfgenmsg));
    if (h->nlmsg_len > at) {
        sandbox_nft_rule_again(m, (const char *)h + at, h->nlmsg_len - at);
    }
}

/* Fetches and saves an adopted run's rules, which only the kernel knows. */
static void keep_adopted(struct nat *n, struct slot *s)
{
    struct slot_nat *sn = s->nat;
    struct netlink kept;
    buf_reset(&sn->adopted);
    netlink_init(&kept, &sn->adopted, 0);
    for (unsigned i = 0; i < NFT_SLOT_CHAINS; i++) {
        struct netlink m;
        sandbox_nat_message(n, &m);
        sandbox_nft_rules_of_slot(&m, &n->plan, s->box.slot, i);
        n->seq = m.seq;
        if (sys_netlink_dump(n->nft, &n->out, take_kept, &kept) < 0) {
            buf_reset(&sn->adopted);
            return;
        }
    }
}

void sandbox_nat_table_keep(struct launcher *l, struct nat *n)
{
    for (uint32_t i = 0; i < l->slots_len && !n->common.owned; i++) {
        struct slot *s = &l->slots[i];
        if (s->nat != NULL && s->nat->live && s->nat->is_inherited) {
            keep_adopted(n, s);
        }
    }
}

static void table_anchor(struct nat *n)
{
    struct netlink m;
    if (n->common.owned || n->anchored) {
        return;
    }
    sandbox_nat_message(n, &m);
    sandbox_nft_anchor(&m, &n->plan);
    const int rc = sandbox_nat_call(n, &m, n->nft, NULL);
    n->anchored = rc == 0;
    if (rc < 0) {
        log_info("open connections of jobs can break when another program removes our nf_tables "
                 "rules (needs Linux 5.12): %s",
                 err_name(rc));
    }
}

static int watch_netlink_group(struct launcher *l, struct watch *w, int protocol, int group)
{
    if (w->fd >= 0) {
        return 0;
    }
    AUTO_FD int fd = sys_netlink_open(protocol);
    if (fd < 0) {
        return fd;
    }
    return setsockopt(fd, SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, &group, sizeof(group)) < 0
               ? -errno
               : sandbox_launcher_watch(l, w, WATCH_NAT, fd_take(&fd), l, EPOLLIN);
}

/* Subscribes to nf_tables notifications, if our table has no owner and so could be removed. */
static void table_watch(struct launcher *l, struct nat *n)
{
    const int rc =
        n->common.owned ? 0 : watch_netlink_group(l, &n->news, NETLINK_NETFILTER, NFNLGRP_NFTABLES);
    if (rc < 0) {
        log_warn(
            "cannot watch the table of network rules, so its removal would be noticed late: %s",
            err_name(rc));
    }
}

static bool table_gone(struct nat *n)
{
    struct netlink m;
    sandbox_nat_message(n, &m);
    sandbox_nft_get_table(&m, &n->plan);
    return n->table && sandbox_nat_call(n, &m, n->nft, NULL) == -ENOENT;
}

/* Appends the messages that restore the rules of the slot's live run. */
static void slot_again(struct nat *n, struct netlink *m, struct slot *s)
{
    struct slot_nat *sn = s->nat;
    const struct sandbox_egress g = { .limited = sn->limited,
                                      .nets = sn->nets,
                                      .nets_len = sn->nets_len };
    sn->rules = sn->live && (!sn->is_inherited || sn->adopted.len != 0);
    if (sn->rules && sn->is_inherited) {
        sandbox_nft_slot_again(m, &n->plan, s->box.slot, &sn->adopted);
    } else if (sn->rules) {
        sandbox_nft_slot(m, &n->plan, &sn->addrs, true, sn->zone, &g);
    }
}

int sandbox_nat_table_again(struct launcher *l, struct nat *n, struct err *e)
{
    enum { CHUNK = NFT_BATCH_MAX / 4 };
    struct netlink m;
    int rc = 0;
    sandbox_nat_message(n, &m);
    sandbox_nft_begin(&m);
    sandbox_nft_table(&m, &n->plan, &n->common);
    for (uint32_t i = 0; i < l->slots_len && rc == 0; i++) {
        if (l->slots[i].nat != NULL) {
            slot_again(n, &m, &l->slots[i]);
        }
        /* The batch has grown large, so send it now and begin another. Slots whose rules come in a
         * later batch stay blocked until then. */
        if (n->out.len > CHUNK) {
            sandbox_nft_commit(&m, &n->plan);
            rc = sandbox_nat_call(n, &m, n->nft, e);
            sandbox_nat_message(n, &m);
            sandbox_nft_begin(&m);
        }
    }
    sandbox_nft_commit(&m, &n->plan);
    rc = rc == 0 ? sandbox_nat_call(n, &m, n->nft, e) : rc;
    n->table = rc == 0;
    return rc < 0 ? err_prefix(e, "cannot make the table '%s' (nf_tables) again", n->plan.table)
                  : 0;
}

void sandbox_nat_check(struct launcher *l)
{
    struct err e = { 0 };
    struct nat *n = l->nat;
    if (n == NULL || n->common.owned || !table_gone(n)) {
        return;
    }
    if (sandbox_nat_table_again(l, n, &e) < 0) {
        log_error("cannot restore the network rules of active runs: %s", e.text);
        return;
    }
    sandbox_nat_forward(n->nft, &n->plan, true);
    log_warn("another program removed the table '%s' (nft flush ruleset?): it has been restored",
             n->plan.table);
}

/* Does this datagram of n bytes report the deletion of a table? */
static bool tells_of_end(const char *p, size_t n)
{
    while (n >= sizeof(struct nlmsghdr)) {
        struct nlmsghdr h;
        memcpy(&h, p, sizeof(h));
        if (h.nlmsg_len < sizeof(h) || h.nlmsg_len > n) {
            return true; /* unparsable: check the table to be safe */
        }
        if (h.nlmsg_type == (NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_DELTABLE)) {
            return true;
        }
        size_t step = NLMSG_ALIGN(h.nlmsg_len);
        p += step < n ? step : n;
        n -= step < n ? step : n;
    }
    return false;
}

/* If another program has turned forwarding on after the agent, stops dropping that program's
 * packets, and leaves forwarding on at the end. */
static void hand_over_forwarding(struct nat *n)
{
    struct nft_common *c = &n->common;
    const bool is_taken4 = c->forward4_ours && read_sysctl_digit(ip4_forward) == '1';
    const bool is_taken6 = c->forward6_ours && read_sysctl_digit(ip6_forward) == '1';
    struct err e = { 0 };

    if (!n->table || !(is_taken4 || is_taken6)) {
        return;
    }
    c->forward4_ours = c->forward4_ours && !is_taken4;
    c->forward6_ours = c->forward6_ours && !is_taken6;
    if (table_make(n, c->tracked_max, &e) < 0) {
        log_error("cannot let other programs' packets be forwarded: %s", e.text);
    } else {
        log_info(
            "another program has turned IP forwarding on, so it is not only for runs any more");
    }
}

void sandbox_nat_on_news(struct launcher *l)
{
    _Alignas(8) char text[32768];
    struct nat *n = l->nat;
    bool look = false;
    for (unsigned i = 0; i < 1024; i++) {
        ssize_t len = recv(n->news.fd, text, sizeof(text), MSG_DONTWAIT);
        if (len < 0 && errno == EINTR) {
            continue;
        }
        if (len < 0 && errno != ENOBUFS) { /* ENOBUFS means that notifications were lost */
            break;
        }
        look = look || len < 0 || tells_of_end(text, (size_t)len);
    }
    if (look) {
        sandbox_nat_check(l);
    }
    (void)recv(n->sysctls.fd, text, sizeof(text), MSG_DONTWAIT); /* epoll reports further ones */
    hand_over_forwarding(n);
}

void sandbox_nat_forked(const struct launcher *l)
{
    if (l->nat != NULL) {
        fd_close(l->nat->nft);
    }
}

/* ---- setting up and tearing down ---- */

int sandbox_nat_table_up(struct launcher *l, struct nat *n, struct err *e)
{
    bool switch_on = false;
    hand_over_forwarding(n);
    int rc = nat_forwarding(l->settings, n, &switch_on, e);
    if (rc < 0) {
        return rc;
    }
    if (n->table && !switch_on) {
        return 0;
    }
    rc = table_first(n, e);
    if (rc < 0) {
        return rc;
    }
    table_limit(n);
    n->table = true;
    table_watch(l, n);
    table_anchor(n);
    if (n->common.forward4_ours || n->common.forward6_ours) {
        /* The group also reports new interfaces, at which IPv6's value is read again. */
        rc = watch_netlink_group(l, &n->sysctls, NETLINK_ROUTE, RTNLGRP_IPV4_NETCONF);
        if (rc < 0) {
            log_warn("cannot watch IP forwarding, so packets of a program that turns it on later "
                     "may be dropped: %s",
                     err_name(rc));
        }
        rc = nat_forward_on(n, e);
    }
    n->forward6 = n->plan.has6 && sysctl_on(ip6_forward);
    return rc;
}

void sandbox_nat_table_down(struct nat *n)
{
    struct netlink m;
    hand_over_forwarding(n);
    nat_forward_off(n);
    sandbox_nat_forward(n->nft, &n->plan, false);
    sandbox_nat_message(n, &m);
    sandbox_nft_drop(&m, &n->plan);
    (void)sandbox_nat_call(n, &m, n->nft, NULL);
    n->table = false;
    /* Check again, now that our marker chains are gone: two agents that stop together each saw the
     * other's marker the first time, and left forwarding on. */
    nat_forward_off(n);
    n->common.forward4_ours = n->common.forward6_ours = false;
}
