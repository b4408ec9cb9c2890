/* Probes what network "nat" needs: in private network namespaces, and through the host's firewall.
 */
#include <errno.h>
#include <fcntl.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netlink.h>
#include <linux/rtnetlink.h>
#include <sched.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "agent/cli/doctor/sys_doctor.h"
#include "common/insist.h"
#include "common/netlink.h"
#include "common/sys/sys.h"
#include "common/sys/sys_environment.h"
#include "common/sys/sys_netlink.h"

enum { MESSAGES_MAX = 4096 };

/* Sends netlink messages to the kernel. Returns 0 or a positive errno value. */
static int ask(int protocol, const struct buf *messages)
{
    AUTO_FD int fd = sys_netlink_open(protocol);
    return fd < 0 ? -fd : -sys_netlink_call(fd, messages, NULL);
}

static int try_veth(void)
{
    AUTO_BUF struct buf out = BUF_INIT(MESSAGES_MAX);
    const struct ifinfomsg i = { .ifi_family = AF_UNSPEC };
    struct netlink n;
    netlink_init(&n, &out, 0);
    netlink_begin(&n, RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL | NLM_F_ACK, &i, sizeof(i));
    netlink_nest(&n, IFLA_LINKINFO);
    netlink_text(&n, IFLA_INFO_KIND, "veth");
    netlink_unnest(&n);
    netlink_end(&n);
    return ask(NETLINK_ROUTE, &out);
}

/* Creates an nftables table with a NAT chain and one masquerade rule. */
static int try_nft(void)
{
    AUTO_BUF struct buf out = BUF_INIT(MESSAGES_MAX);
    const struct nfgenmsg batch = { .res_id = (uint16_t)(NFNL_SUBSYS_NFTABLES << 8) };
    const struct nfgenmsg inet = { .nfgen_family = NFPROTO_INET };
    const uint16_t type = NFNL_SUBSYS_NFTABLES << 8;
    struct netlink n;
    netlink_init(&n, &out, 0);
    netlink_begin(&n, NFNL_MSG_BATCH_BEGIN, 0, &batch, sizeof(batch));
    netlink_end(&n);
    netlink_begin(&n, type | NFT_MSG_NEWTABLE, NLM_F_CREATE, &inet, sizeof(inet));
    netlink_text(&n, NFTA_TABLE_NAME, "t");
    netlink_end(&n);
    netlink_begin(&n, type | NFT_MSG_NEWCHAIN, NLM_F_CREATE, &inet, sizeof(inet));
    netlink_text(&n, NFTA_CHAIN_TABLE, "t");
    netlink_text(&n, NFTA_CHAIN_NAME, "c");
    netlink_nest(&n, NFTA_CHAIN_HOOK);
    netlink_be32(&n, NFTA_HOOK_HOOKNUM, NF_INET_POST_ROUTING);
    netlink_be32(&n, NFTA_HOOK_PRIORITY, 100);
    netlink_unnest(&n);
    netlink_text(&n, NFTA_CHAIN_TYPE, "nat");
    netlink_end(&n);
    netlink_begin(&n, type | NFT_MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND | NLM_F_ACK, &inet,
                  sizeof(inet));
    netlink_text(&n, NFTA_RULE_TABLE, "t");
    netlink_text(&n, NFTA_RULE_CHAIN, "c");
    netlink_nest(&n, NFTA_RULE_EXPRESSIONS);
    netlink_nest(&n, NFTA_LIST_ELEM);
    netlink_text(&n, NFTA_EXPR_NAME, "masq");
    netlink_unnest(&n);
    netlink_unnest(&n);
    netlink_end(&n);
    netlink_begin(&n, NFNL_MSG_BATCH_END, 0, &batch, sizeof(batch));
    netlink_end(&n);
    return ask(NETLINK_NETFILTER, &out);
}

/* These two run try_veth() and try_nft() in a new network namespace. Call them in a child process,
 * so that the namespace vanishes when it exits. */
static int try_veth_apart(const void *arg)
{
    return unshare(CLONE_NEWNET) == 0 ? try_veth() : errno;
}

static int try_nft_apart(const void *arg)
{
    return unshare(CLONE_NEWNET) == 0 ? try_nft() : errno;
}

static void one(struct cli_doctor *d, enum cli_check check, int (*fn)(const void *arg),
                const char *text)
{
    int code = sys_environment_run_probe(fn, NULL);
    const char *why = strerrordesc_np(code);
    if (code == 0) {
        cli_doctor_note(d, check, CLI_OK, "%s", text);
    } else {
        cli_doctor_note(d, check, CLI_WARN, "%s", why != NULL ? why : "the test process died");
    }
    if (code == EPERM) {
        cli_doctor_fix(d, check, "CAP_NET_ADMIN, which a container gets with --privileged");
    }
}

static bool on(const char *path)
{
    char text[8];
    return sys_read_text(AT_FDCWD, path, text, sizeof(text)) > 0 && text[0] != '0';
}

/* Executes this binary as `agent try-network`, which sends a packet the way a job does. */
static int try_firewall(const void *arg)
{
    const struct settings *s = arg;
    (void)execl("/proc/self/exe", "agent", CLI_DOCTOR_NAT_WORD, s->sandbox.nat_pool4, (char *)NULL);
    return errno;
}

/* Does firewalld's nftables table exist? */
static bool has_firewalld(void)
{
    AUTO_BUF struct buf out = BUF_INIT(MESSAGES_MAX);
    const struct nfgenmsg inet = { .nfgen_family = NFPROTO_INET };
    struct netlink n;
    netlink_init(&n, &out, 0);
    netlink_begin(&n, NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETTABLE, NLM_F_ACK, &inet, sizeof(inet));
    netlink_text(&n, NFTA_TABLE_NAME, "firewalld");
    netlink_end(&n);
    return ask(NETLINK_NETFILTER, &out) == 0;
}

/* Is legacy iptables filtering packets? Its tables are not visible through nftables. */
static bool has_legacy(void)
{
    char names[256];
    ssize_t n = sys_read_text(AT_FDCWD, "/proc/net/ip_tables_names", names, sizeof(names));
    return n > 0 && strstr(names, "filter") != NULL;
}

static void firewall(struct cli_doctor *d, const struct settings *s)
{
    int code = sys_environment_run_probe(try_firewall, s);
    const char *why = strerrordesc_np(code);
    if (code == 0) {
        cli_doctor_note(d, CLI_CHECK_FIREWALL, CLI_OK, "lets a job's packets out");
        return;
    }
    if (code == EADDRNOTAVAIL) {
        cli_doctor_note(d, CLI_CHECK_FIREWALL, CLI_SKIPPED,
                        "sandbox.nat_pool4 has no addresses left to try with");
        return;
    }
    if (code == ENETUNREACH) {
        cli_doctor_note(d, CLI_CHECK_FIREWALL, CLI_WARN, "this machine has no route out");
        cli_doctor_fix(d, CLI_CHECK_FIREWALL, "ip route add default via GATEWAY");
        return;
    }
    cli_doctor_note(d, CLI_CHECK_FIREWALL, CLI_WARN, "%s a job's packets%s%s",
                    code == ETIMEDOUT ? "drops" : "refuses", code == ETIMEDOUT ? "" : ": ",
                    code == ETIMEDOUT ? ""
                    : why != NULL     ? why
                                      : "unknown");
    if (has_firewalld()) {
        cli_doctor_fix(d, CLI_CHECK_FIREWALL,
                       "firewall-cmd --permanent --zone=trusted --add-interface=ag+ && "
                       "firewall-cmd --reload");
    } else if (has_legacy()) {
        cli_doctor_fix(d, CLI_CHECK_FIREWALL,
                       "iptables-legacy -I FORWARD -i ag+ -j ACCEPT; "
                       "iptables-legacy -I FORWARD -o ag+ -j ACCEPT");
    }
}

void cli_doctor_network(struct cli_doctor *d, const struct settings *s)
{
    static const enum cli_check all[] = { CLI_CHECK_VETH, CLI_CHECK_NFT, CLI_CHECK_FORWARD,
                                          CLI_CHECK_FIREWALL };
    if (!s->sandbox.allow_nat || d->why_skipped != NULL) {
        for (size_t i = 0; i < ARRAY_LEN(all); i++) {
            cli_doctor_note(d, all[i], CLI_SKIPPED, "%s",
                            s->sandbox.allow_nat ? d->why_skipped : "sandbox.allow_nat = no");
        }
        return;
    }
    one(d, CLI_CHECK_VETH, try_veth_apart, "made a pair of interfaces");
    one(d, CLI_CHECK_NFT, try_nft_apart, "made a table that translates addresses");
    firewall(d, s);
    bool four = on("/proc/sys/net/ipv4/ip_forward");
    bool six = on("/proc/sys/net/ipv6/conf/all/forwarding");
    if (four && six) {
        cli_doctor_note(d, CLI_CHECK_FORWARD, CLI_OK, "IPv4 and IPv6");
    } else if (four || s->sandbox.nat_forwarding) {
        cli_doctor_note(d, CLI_CHECK_FORWARD, CLI_OK, "%s",
                        s->sandbox.nat_forwarding ? "switched on when a run needs it"
                                                  : "IPv4 only: runs have no IPv6");
    } else {
        cli_doctor_note(d, CLI_CHECK_FORWARD, CLI_WARN, "off");
    }
}
