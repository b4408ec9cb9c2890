/* Creates, reuses and removes each slot's namespace and veth pair for network nat. */
#include "agent/sandbox/network/sys_nat.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/rtnetlink.h>
#include <linux/veth.h>
#include <net/if.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <unistd.h>

#include "agent/sandbox/network/sys_nat_address.h"
#include "agent/sandbox/network/sys_nat_internal.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys_netlink.h"

/* ---- messages ---- */

void sandbox_nat_message(struct nat *n, struct netlink *m)
{
    buf_reset(&n->out);
    netlink_init(m, &n->out, n->seq);
}

int sandbox_nat_call(struct nat *n, struct netlink *m, int fd, struct err *e)
{
    n->seq = m->seq;
    return sys_netlink_call(fd, &n->out, e);
}

static void link_head(struct netlink *m, uint16_t type, uint16_t flags)
{
    const struct ifinfomsg i = { .ifi_family = AF_UNSPEC };
    netlink_begin(m, type, (uint16_t)(flags | NLM_F_ACK), &i, sizeof(i));
}

static int link_drop(struct nat *n, const char *name)
{
    struct netlink m;
    sandbox_nat_message(n, &m);
    link_head(&m, RTM_DELLINK, 0);
    netlink_text(&m, IFLA_IFNAME, name);
    netlink_end(&m);
    return sandbox_nat_call(n, &m, n->route, NULL);
}

/* Creates a veth pair: `name` on the host, and its peer "eth0" inside netns. */
static int link_make(struct nat *n, const char *name, int netns, struct err *e)
{
    const struct ifinfomsg peer = { .ifi_family = AF_UNSPEC };
    struct netlink m;
    sandbox_nat_message(n, &m);
    link_head(&m, RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL);
    netlink_text(&m, IFLA_IFNAME, name);
    netlink_nest(&m, IFLA_LINKINFO);
    netlink_text(&m, IFLA_INFO_KIND, "veth");
    netlink_nest(&m, IFLA_INFO_DATA);
    netlink_nest(&m, VETH_INFO_PEER);
    buf_add(m.out, &peer, sizeof(peer));
    netlink_text(&m, IFLA_IFNAME, "eth0");
    netlink_u32(&m, IFLA_NET_NS_FD, (uint32_t)netns);
    netlink_unnest(&m);
    netlink_unnest(&m);
    netlink_unnest(&m);
    netlink_end(&m);
    int rc = sandbox_nat_call(n, &m, n->route, e);
    return rc < 0 ? err_prefix(e, "cannot make the interface '%s' (veth)", name) : 0;
}

static void take_index(void *arg, const struct nlmsghdr *h)
{
    if (h->nlmsg_type == RTM_NEWLINK && h->nlmsg_len >= NLMSG_LENGTH(sizeof(struct ifinfomsg))) {
        struct ifinfomsg i;
        size_t len = 0;
        size_t at = NLMSG_LENGTH(sizeof(i));
        memcpy(&i, (const char *)h + NLMSG_HDRLEN, sizeof(i));
        const char *name = netlink_attr((const char *)h + at, h->nlmsg_len - at, IFLA_IFNAME, &len);
        if (name != NULL && len == 5 && memcmp(name, "eth0", 5) == 0) {
            *(unsigned *)arg = (unsigned)i.ifi_index;
        }
    }
}

/* Configures eth0 in the slot's namespace: sets its addresses and default routes, and brings it
 * up. */
static int inside_setup(struct nat *n, const struct slot_nat *sn, const struct nat_addrs *a,
                        struct err *e)
{
    const struct ifinfomsg any = { .ifi_family = AF_UNSPEC };
    unsigned index = 0;
    struct netlink m;
    sandbox_nat_message(n, &m);
    netlink_begin(&m, RTM_GETLINK, NLM_F_DUMP, &any, sizeof(any));
    netlink_end(&m);
    n->seq = m.seq;
    int rc = sys_netlink_dump(sn->route, &n->out, take_index, &index);
    if (rc < 0 || index == 0) {
        return err_set(e, rc < 0 ? rc : -ENODEV, "cannot find the sandbox's interface");
    }
    sandbox_nat_message(n, &m);
    sandbox_nat_add_sandbox_setup(&m, index, n->forward6, a);
    rc = sandbox_nat_call(n, &m, sn->route, e);
    return rc < 0 ? err_prefix(e, "cannot set up the sandbox's interface") : 0;
}

static int outside_setup(struct nat *n, struct nat_addrs *a, struct err *e)
{
    char path[80];
    unsigned index = if_nametoindex(a->link);
    if (index == 0) {
        return err_set(e, -errno, "cannot find the interface '%s'", a->link);
    }
    /* Make the interface forward, ignore router advertisements, and skip duplicate address
     * detection. */
    snprintf(path, sizeof(path), "/proc/sys/net/ipv4/conf/%s/forwarding", a->link);
    (void)sys_write_text(AT_FDCWD, path, "1");
    snprintf(path, sizeof(path), "/proc/sys/net/ipv6/conf/%s/accept_ra", a->link);
    (void)sys_write_text(AT_FDCWD, path, "0");
    snprintf(path, sizeof(path), "/proc/sys/net/ipv6/conf/%s/accept_dad", a->link);
    (void)sys_write_text(AT_FDCWD, path, "0");
    sandbox_nat_filter(n, index);
    int rc = sandbox_nat_assign_addresses(n->route, &n->plan, index, n->forward6, a, e);
    return rc < 0 ? err_prefix(e, "cannot set up the interface '%s'", a->link) : 0;
}

static void add_port(struct nft_common *c, const char *addr)
{
    char host[SETTINGS_TEXT_MAX];
    uint16_t port;
    if (c->ports_len < ARRAY_LEN(c->ports) && addr[0] != '\0' &&
        settings_addr_split(addr, host, sizeof(host), &port) == 0 && port != 0) {
        c->ports[c->ports_len++] = port;
    }
}

static void nat_common(const struct settings *s, struct nft_common *c)
{
    struct str rest = str_of(s->sandbox.nat_closed);
    struct str piece;
    struct err e = { 0 };
    c->closed_len = sandbox_nft_closed(c->closed, NFT_CLOSED_MAX);
    while (c->closed_len < NFT_CLOSED_MAX && str_split(&rest, ',', &piece)) {
        c->closed_len += egress_net_parse(piece, &c->closed[c->closed_len], &e) == 0;
    }
    rest = str_of(s->sandbox.nat_open);
    while (c->open_len < NFT_OPEN_MAX && str_split(&rest, ',', &piece)) {
        struct egress_rule r;
        if (egress_parse(piece, &r, &e) == 0 && egress_net_ok(&r.net)) {
            c->open[c->open_len++] = r.net;
        }
    }
    add_port(c, s->http.listen);
    add_port(c, s->gossip.listen);
}

static int nat_fill(struct launcher *l, struct nat *n, struct err *e)
{
    char machine[64] = "";
    const struct settings_sandbox *b = &l->settings->sandbox;
    (void)sys_read_text(l->host_root, "etc/machine-id", machine, sizeof(machine));
    int rc = sandbox_nat_plan(l->tag, str_of(machine), b->nat_pool4, b->nat_pool6, l->run_slots,
                              &n->plan, e);
    if (rc < 0) {
        return rc;
    }
    n->own = open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC);
    n->route = sys_netlink_open(NETLINK_ROUTE);
    n->nft = sys_netlink_open(NETLINK_NETFILTER);
    if (n->own < 0 || n->route < 0 || n->nft < 0) {
        return err_set(e, n->nft < 0 ? n->nft : -EIO,
                       "cannot set up the runs' network: cannot open a netlink socket");
    }
    AUTO_FD int fs = fsopen("sysfs", FSOPEN_CLOEXEC);
    if (fs >= 0 && fsconfig(fs, FSCONFIG_CMD_CREATE, NULL, NULL, 0) == 0) {
        n->sysfs = fsmount(fs, FSMOUNT_CLOEXEC, MOUNT_ATTR_NOSUID | MOUNT_ATTR_NOEXEC);
    }
    nat_common(l->settings, &n->common);
    return 0;
}

/* Returns the launcher's nat state, creating it on first use. Returns NULL if nat cannot be set
 * up. */
static struct nat *nat_get(struct launcher *l, struct err *e)
{
    struct nat *n = l->nat;
    if (n != NULL) {
        return n;
    }
    n = mem_zalloc(sizeof(*n));
    n->route = n->nft = n->own = n->sysfs = n->gate = n->news.fd = n->sysctls.fd = -1;
    buf_init(&n->out, NFT_BATCH_MAX);
    if (nat_fill(l, n, e) < 0) {
        fd_close(n->own);
        fd_close(n->route);
        fd_close(n->nft);
        mem_free(n);
        return NULL;
    }
    l->nat = n;
    return n;
}

/* ---- a slot ---- */

/* Opens the interface's counters from the sandbox's point of view: the host end's tx is its rx. */
static void slot_files(struct nat *n, struct slot_nat *sn, const char *link)
{
    static const char *const names[NET_FILES] = { "tx_bytes", "rx_bytes", "tx_packets",
                                                  "rx_packets" };
    char path[96];
    for (size_t i = 0; i < NET_FILES; i++) {
        snprintf(path, sizeof(path), "class/net/%s/statistics/%s", link, names[i]);
        sn->files[i] = n->sysfs >= 0 ? openat(n->sysfs, path, O_RDONLY | O_CLOEXEC) : -1;
    }
}

static void slot_nat_free(struct slot *s)
{
    struct slot_nat *sn = s->nat;
    fd_close(sn->netns);
    fd_close(sn->route);
    fd_close(sn->dns);
    fd_close(sn->dns_tcp);
    fd_close(sn->icmp[0]);
    fd_close(sn->icmp[1]);
    sandbox_tcp_close(&sn->tcp);
    for (size_t i = 0; i < NET_FILES; i++) {
        fd_close(sn->files[i]);
    }
    mem_free(sn->nets);
    buf_release(&sn->adopted);
    s->nat = mem_free(sn);
}

static struct slot_nat *slot_nat_new(void)
{
    struct slot_nat *sn = mem_zalloc(sizeof(*sn));
    sn->netns = sn->route = sn->dns = sn->dns_tcp = sn->icmp[0] = sn->icmp[1] = -1;
    sn->tcp = SLOT_TCP_NONE;
    for (size_t i = 0; i < NET_FILES; i++) {
        sn->files[i] = -1;
    }
    buf_init(&sn->adopted, NFT_BATCH_MAX);
    (void)!getrandom(&sn->zone, sizeof(sn->zone), 0);
    return sn;
}

/* Opens a socket for the run's DNS queries, which the agent answers. It is inside the slot's
 * namespace, so the run needs no access to the node's resolver. SO_REUSEADDR is needed because an
 * exiting agent may still hold the address. */
static int dns_open(int type)
{
    enum { BACKLOG = 16 };
    const int on = 1;
    struct sockaddr_in a = { .sin_family = AF_INET, .sin_port = htons(53) };
    AUTO_FD int fd = socket(AF_INET, type | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (inet_pton(AF_INET, SANDBOX_DNS_ADDR, &a.sin_addr) != 1 || fd < 0 ||
        setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on)) < 0 ||
        bind(fd, (const struct sockaddr *)&a, sizeof(a)) < 0 ||
        (type == SOCK_STREAM && listen(fd, BACKLOG) < 0)) {
        return -1;
    }
    return fd_take(&fd);
}

/* Enters the slot's network namespace briefly, to open the sockets that must belong to it. */
static int slot_sockets(struct nat *n, struct slot_nat *sn)
{
    int rc = setns(sn->netns, CLONE_NEWNET) < 0 ? -errno : 0;
    if (rc == 0) {
        sn->route = sys_netlink_open(NETLINK_ROUTE);
        sn->dns = dns_open(SOCK_DGRAM);
        sn->dns_tcp = dns_open(SOCK_STREAM);
        sandbox_tcp_open(&sn->tcp);
        sandbox_nat_icmp_open(sn);
        rc = sn->route < 0 ? sn->route : 0;
        int back = setns(n->own, CLONE_NEWNET);
        INSIST(back == 0); /* we cannot continue in the wrong namespace */
    }
    return rc;
}

static int slot_make(struct nat *n, struct slot *s, struct err *e)
{
    struct nat_addrs a;
    if (s->l->frugal && !sandbox_launcher_has_files(s->l)) {
        return err_say(e, -EMFILE,
                       "too many open files to set up the run's network: raise the limit "
                       "(ulimit -n, LimitNOFILE)");
    }
    struct slot_nat *sn = slot_nat_new();
    sandbox_nat_addrs(&n->plan, s->box.slot, &a);
    s->nat = sn;
    int rc = sandbox_userns_netns(s->box.userns, &sn->netns, e);
    if (rc == 0 && (rc = slot_sockets(n, sn)) < 0) {
        err_set(e, rc, "cannot enter the sandbox's network namespace");
    }
    if (rc == 0) {
        /* An interface of this name may be left from a namespace that is being destroyed. */
        (void)link_drop(n, a.link);
        rc = link_make(n, a.link, sn->netns, e);
    }
    rc = rc == 0 ? outside_setup(n, &a, e) : rc;
    rc = rc == 0 ? inside_setup(n, sn, &a, e) : rc;
    if (rc < 0) {
        (void)link_drop(n, a.link);
        slot_nat_free(s);
        return rc;
    }
    sn->addrs = a;
    slot_files(n, sn, a.link);
    sandbox_nat_forward(n->nft, &n->plan, true);
    return 0;
}

/* Saves destinations that the run may reach, in case the table has to be recreated. */
static void slot_remember(struct slot_nat *sn, const struct egress_net *nets, size_t len)
{
    struct egress_net *all = NULL;
    if (len != 0) {
        all = mem_realloc(sn->nets, (sn->nets_len + len) * sizeof(*all));
        memcpy(all + sn->nets_len, nets, len * sizeof(*all));
        sn->nets = all;
        sn->nets_len += len;
    }
}

static int slot_rules(struct nat *n, struct slot *s, const struct sandbox_egress *g, struct err *e)
{
    struct slot_nat *sn = s->nat;
    struct netlink m;
    sn->limited = g->limited;
    sn->nets_len = 0;
    slot_remember(sn, g->nets, g->nets_len);
    sandbox_nat_message(n, &m);
    sandbox_nft_begin(&m);
    sandbox_nft_slot(&m, &n->plan, &sn->addrs, !sn->rules, sn->zone, g);
    sandbox_nft_commit(&m, &n->plan);
    return sandbox_nat_call(n, &m, n->nft, e);
}

/* Makes sure that the table and the slot's nat namespace exist. Returns NULL on failure. */
static struct nat *slot_place(struct slot *s, struct err *e)
{
    struct launcher *l = s->l;
    if (!l->settings->sandbox.allow_nat) {
        err_say(e, -EPERM, "this node gives jobs no network (sandbox.allow_nat)");
        return NULL;
    }
    struct nat *n = nat_get(l, e);
    /* With N subnets in the IPv4 pool, only slots 0 to N-1 get a network. That includes every run
     * slot (sandbox_nat_plan() checks this), so only workers are refused. */
    if (n != NULL && s->box.slot >= n->plan.subnets4) {
        err_say(e, -EINVAL, "sandbox.nat_pool4 has no addresses left for workers: widen it");
        return NULL;
    }
    if (s->nat != NULL && s->nat->is_inherited) {
        sandbox_nat_slot_drop(s);
    }
    if (n == NULL || sandbox_nat_table_up(l, n, e) < 0 ||
        (s->nat == NULL && slot_make(n, s, e) < 0)) {
        return NULL;
    }
    return n;
}

int sandbox_nat_place(struct slot *s, enum sandbox_network network, struct err *e)
{
    return network == SANDBOX_NETWORK_NAT && slot_place(s, e) == NULL ? e->code : 0;
}

int sandbox_nat_run(struct slot *s, const struct sandbox_spec *spec, struct err *e)
{
    if (spec->limits.network != SANDBOX_NETWORK_NAT) {
        return 0;
    }
    struct nat *n = slot_place(s, e);
    if (n == NULL) {
        return e->code;
    }
    struct slot_nat *sn = s->nat;
    int rc = sandbox_tcp_end_leftovers(&sn->tcp, sn->dns_tcp >= 0);
    if (rc < 0) {
        sandbox_nat_slot_drop(s);
        return err_set(e, -EAGAIN,
                       "cannot close the connections that the sandbox's previous run left");
    }
    sn->zone = sn->zone == UINT16_MAX || sn->zone == 0 ? 1 : (uint16_t)(sn->zone + 1);
    rc = slot_rules(n, s, &spec->egress, e);
    if (rc == -ENOENT) { /* another program has removed the table */
        rc = sandbox_nat_table_again(s->l, n, e);
        rc = rc == 0 ? slot_rules(n, s, &spec->egress, e) : rc;
    }
    if (rc < 0) {
        sandbox_nat_slot_drop(s);
        return err_prefix(e, "cannot set the run's network rules");
    }
    sandbox_nat_icmp_discard(sn);
    sn->rules = true;
    sn->live = true;
    sn->added = 0;
    return 0;
}

int sandbox_nat_netns(const struct slot *s)
{
    return s->nat != NULL ? s->nat->netns : -1;
}

bool sandbox_nat_ready(const struct slot *s)
{
    return s->nat != NULL;
}

static void attach_files(struct slot *s)
{
    for (size_t i = 0; i < NET_FILES; i++) {
        int *fd = &s->fds.fd[TELEMETRY_NET_RX_BYTES + i];
        fd_close(*fd);
        *fd = s->nat->files[i] >= 0 ? fd_dup(s->nat->files[i], 3) : -1;
    }
}

void sandbox_nat_base(struct slot *s)
{
    struct telemetry_fds net;
    struct telemetry_reading now;
    if (s->nat == NULL || !s->nat->live) {
        return;
    }
    attach_files(s);
    telemetry_fds_init(&net);
    memcpy(&net.fd[TELEMETRY_NET_RX_BYTES], s->nat->files, sizeof(s->nat->files));
    if (telemetry_read(&net, TELEMETRY_ALL, &now) == 0) {
        struct telemetry_reading *base = &s->file.base;
        base->has |= now.has;
        base->net_rx_bytes = now.net_rx_bytes;
        base->net_tx_bytes = now.net_tx_bytes;
        base->net_rx_packets = now.net_rx_packets;
        base->net_tx_packets = now.net_tx_packets;
    }
}

int sandbox_nat_egress(struct slot *s, const struct egress_net *nets, size_t nets_len,
                       struct err *e)
{
    struct netlink m;
    struct nat *n = s->l->nat;
    if (s->nat == NULL || !s->nat->live || n == NULL) {
        return err_say(e, -ENOENT, "the run has no network");
    }
    if (s->nat->added + nets_len > SANDBOX_EGRESS_MAX) {
        return err_say(e, -ENOBUFS,
                       "the host names in the run's \"egress\" list have more than %d addresses",
                       SANDBOX_EGRESS_MAX);
    }
    sandbox_nat_message(n, &m);
    sandbox_nft_begin(&m);
    sandbox_nft_egress(&m, &n->plan, s->box.slot, nets, nets_len);
    sandbox_nft_commit(&m, &n->plan);
    int rc = sandbox_nat_call(n, &m, n->nft, e);
    if (rc == 0) {
        s->nat->added += (uint32_t)nets_len;
        slot_remember(s->nat, nets, nets_len);
        sandbox_nat_table_keep(s->l, n);
    }
    return rc;
}

int sandbox_nat_dns(const struct slot *s)
{
    return s->nat != NULL && s->nat->live ? s->nat->dns : -1;
}

int sandbox_nat_dns_tcp(const struct slot *s)
{
    return s->nat != NULL && s->nat->live ? s->nat->dns_tcp : -1;
}

/* ---- the end of a run ---- */

void sandbox_nat_run_over(struct slot *s)
{
    if (s->nat == NULL || !s->nat->live) {
        return;
    }
    char question[64];
    s->nat->live = false;
    while (s->nat->dns >= 0 && recv(s->nat->dns, question, sizeof(question), MSG_DONTWAIT) >= 0) {
    }
    for (int fd;
         s->nat->dns_tcp >= 0 && (fd = accept4(s->nat->dns_tcp, NULL, NULL, SOCK_CLOEXEC)) >= 0;) {
        fd_close(fd);
    }
    for (size_t i = 0; i < NET_FILES; i++) {
        int *fd = &s->fds.fd[TELEMETRY_NET_RX_BYTES + i];
        *fd = fd_close(*fd);
    }
}

void sandbox_nat_slot_drop(struct slot *s)
{
    struct nat *n = s->l->nat;
    if (s->nat == NULL || n == NULL) {
        return;
    }
    struct netlink m;
    (void)link_drop(n, s->nat->addrs.link);
    if (s->nat->rules) {
        sandbox_nat_message(n, &m);
        sandbox_nft_begin(&m);
        sandbox_nft_slot_drop(&m, &n->plan, s->box.slot);
        sandbox_nft_commit(&m, &n->plan);
        (void)sandbox_nat_call(n, &m, n->nft, NULL);
    }
    slot_nat_free(s);
}

/* ---- start and end of the launcher ---- */

void sandbox_nat_adopt(struct slot *s)
{
    struct err e = { 0 };
    char path[64];
    struct nat *n = nat_get(s->l, &e);
    struct slot_nat *sn = n != NULL ? slot_nat_new() : NULL;
    if (n == NULL || sn == NULL) {
        log_warn("the network of the run in slot %u has a fault: %s", s->box.slot, e.text);
        return;
    }
    s->nat = sn;
    sandbox_nat_addrs(&n->plan, s->box.slot, &sn->addrs);
    sn->live = sn->rules = sn->is_inherited = true;
    snprintf(path, sizeof(path), "/proc/%lld/ns/net", (long long)s->file.pid);
    sn->netns = open(path, O_RDONLY | O_CLOEXEC);
    if (sn->netns >= 0) {
        (void)slot_sockets(n, sn);
    }
    slot_files(n, sn, sn->addrs.link);
    attach_files(s);
}

static bool any_live(const struct launcher *l)
{
    for (uint32_t i = 0; i < l->slots_len; i++) {
        if (l->slots[i].nat != NULL && l->slots[i].nat->live) {
            return true;
        }
    }
    return false;
}

struct sweep {
    const char *prefix;
    uint32_t slots[SANDBOX_SLOTS_MAX / 32];
    bool any;
};

static void take_ours(void *arg, const struct nlmsghdr *h)
{
    struct sweep *w = arg;
    size_t at = NLMSG_LENGTH(sizeof(struct ifinfomsg));
    size_t len = 0;
    uint64_t slot;
    if (h->nlmsg_type != RTM_NEWLINK || h->nlmsg_len < at) {
        return;
    }
    const char *name = netlink_attr((const char *)h + at, h->nlmsg_len - at, IFLA_IFNAME, &len);
    struct str s = { name, name != NULL && len > 0 ? len - 1 : 0 };
    if (s.n != 0 && str_starts(s, w->prefix) &&
        str_u64_in(str_slice(s, strlen(w->prefix), s.n), 0, SANDBOX_SLOTS_MAX - 1, &slot) == 0) {
        w->slots[slot / 32] |= BIT(slot % 32);
        w->any = true;
    }
}

/* Deletes those of our interfaces that no live run uses. */
static void sweep_links(struct launcher *l, struct nat *n)
{
    const struct ifinfomsg any = { .ifi_family = AF_UNSPEC };
    struct sweep w = { .prefix = n->plan.prefix };
    struct netlink m;
    sandbox_nat_message(n, &m);
    netlink_begin(&m, RTM_GETLINK, NLM_F_DUMP, &any, sizeof(any));
    netlink_end(&m);
    n->seq = m.seq;
    (void)sys_netlink_dump(n->route, &n->out, take_ours, &w);
    for (uint32_t i = 0; i < SANDBOX_SLOTS_MAX && w.any; i++) {
        struct nat_addrs a;
        bool live = i < l->slots_len && l->slots[i].nat != NULL;
        if ((w.slots[i / 32] & BIT(i % 32)) != 0 && !live) {
            sandbox_nat_addrs(&n->plan, i, &a);
            (void)link_drop(n, a.link);
        }
    }
}

void sandbox_nat_start(struct launcher *l)
{
    struct err e = { 0 };
    if (l->settings->is_rootless) {
        return;
    }
    struct nat *n = nat_get(l, &e);
    if (n == NULL) {
        log_debug("no network for runs: %s", e.text);
        return;
    }
    sweep_links(l, n);
    sandbox_nat_forward_known(n);
    if (!any_live(l)) {
        sandbox_nat_table_down(n);
    } else if (sandbox_nat_table_up(l, n, &e) < 0) {
        log_warn("cannot restore the network rules of active runs: %s", e.text);
    } else {
        sandbox_nat_table_keep(l, n);
    }
}

void sandbox_nat_keep(struct launcher *l)
{
    sandbox_nat_check(l);
    for (uint32_t i = 0; i < l->slots_len; i++) {
        if (l->slots[i].nat != NULL) {
            sandbox_nat_forward(l->nat->nft, &l->nat->plan, true);
            return;
        }
    }
}

void sandbox_nat_end(struct launcher *l)
{
    struct nat *n = l->nat;
    if (n == NULL) {
        return;
    }
    for (uint32_t i = 0; i < l->slots_len; i++) {
        if (l->slots[i].nat != NULL && !l->slots[i].nat->live) {
            sandbox_nat_slot_drop(&l->slots[i]);
        }
    }
    if (!any_live(l) && n->table) {
        sandbox_nat_table_down(n);
    }
}
