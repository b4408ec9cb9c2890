/*
 * Allocates the subnet of a slot's veth pair from the address pools.
 *
 * Several agents on a machine may share a pool. If two interfaces had the same subnet, all
 * responses would go to the first. So the kernel's routing table records what is in use: creating
 * a subnet's route with NLM_F_EXCL reserves the subnet atomically, and deleting the interface
 * frees it.
 */
#include "agent/sandbox/network/sys_nat_address.h"

#include <errno.h>
#include <linux/if_addr.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <sys/socket.h>

#include "common/sys/sys_netlink.h"

enum { REQUEST_MAX = 512 };
/* The metric of the route that the kernel adds for an IPv6 address; for IPv4 the metric is 0. Only
 * routes with equal metrics exclude each other. */
enum { PREFIX_METRIC6 = 256 };

static size_t address_len(uint8_t family)
{
    return family == AF_INET ? 4 : 16;
}

static uint8_t prefix_len(uint8_t family)
{
    return family == AF_INET ? 31 : 126;
}

static void add_address(struct netlink *m, unsigned index, uint8_t family, const uint8_t *addr)
{
    const struct ifaddrmsg a = { .ifa_family = family,
                                 .ifa_prefixlen = prefix_len(family),
                                 .ifa_index = index };
    netlink_begin(m, RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE | NLM_F_ACK, &a, sizeof(a));
    netlink_put(m, IFA_LOCAL, addr, address_len(family));
    netlink_put(m, IFA_ADDRESS, addr, address_len(family));
    if (family == AF_INET6) {
        /* Skip duplicate address detection: it delays the start, and a veth pair has two ends only.
         */
        netlink_u32(m, IFA_FLAGS, IFA_F_NODAD);
    }
    netlink_end(m);
}

static void add_link_up(struct netlink *m, unsigned index)
{
    const struct ifinfomsg up = { .ifi_index = (int)index,
                                  .ifi_flags = IFF_UP,
                                  .ifi_change = IFF_UP };
    netlink_begin(m, RTM_NEWLINK, NLM_F_ACK, &up, sizeof(up));
    netlink_end(m);
}

static void add_default_route(struct netlink *m, unsigned index, uint8_t family, const uint8_t *via)
{
    const struct rtmsg r = { .rtm_family = family,
                             .rtm_table = RT_TABLE_MAIN,
                             .rtm_protocol = RTPROT_STATIC,
                             .rtm_scope = RT_SCOPE_UNIVERSE,
                             .rtm_type = RTN_UNICAST };
    netlink_begin(m, RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE | NLM_F_ACK, &r, sizeof(r));
    netlink_put(m, RTA_GATEWAY, via, address_len(family));
    netlink_u32(m, RTA_OIF, index);
    netlink_end(m);
}

void sandbox_nat_add_sandbox_setup(struct netlink *m, unsigned index, bool with_ip6,
                                   const struct nat_addrs *a)
{
    add_address(m, index, AF_INET, a->slot4);
    if (with_ip6) {
        add_address(m, index, AF_INET6, a->slot6);
    }
    add_link_up(m, index);
    add_default_route(m, index, AF_INET, a->host4);
    if (with_ip6) {
        add_default_route(m, index, AF_INET6, a->host6);
    }
}

/* Appends a netlink request that creates (RTM_NEWROUTE) or deletes (RTM_DELROUTE) a route to addr's
 * subnet. Creating fails with EEXIST if any interface already has that subnet. */
static void add_reservation(struct netlink *m, uint16_t type, unsigned index, uint8_t family,
                            const uint8_t *addr)
{
    const struct rtmsg r = { .rtm_family = family,
                             .rtm_dst_len = prefix_len(family),
                             .rtm_table = RT_TABLE_MAIN,
                             .rtm_protocol = RTPROT_STATIC,
                             .rtm_scope = RT_SCOPE_LINK,
                             .rtm_type = RTN_UNICAST };
    netlink_begin(m, type, type == RTM_NEWROUTE ? NLM_F_CREATE | NLM_F_EXCL | NLM_F_ACK : NLM_F_ACK,
                  &r, sizeof(r));
    netlink_put(m, RTA_DST, addr, address_len(family));
    netlink_u32(m, RTA_OIF, index);
    netlink_u32(m, RTA_PRIORITY, family == AF_INET ? 0 : PREFIX_METRIC6);
    netlink_end(m);
}

/* Reserves the first free subnet of one family, and stores its addresses in *a. */
static int reserve_subnet(int route, const struct nat_plan *p, unsigned index, uint8_t family,
                          struct nat_addrs *a, struct err *e)
{
    struct buf AUTO_BUF out = BUF_INIT(REQUEST_MAX);
    const bool is_ip4 = family == AF_INET;

    for (uint32_t i = 0; i < (is_ip4 ? p->subnets4 : NAT_SUBNETS6); i++) {
        struct netlink m;
        struct err why = { 0 };
        if (is_ip4) {
            sandbox_nat_set_subnet4(p, a->slot + i, a);
        } else {
            sandbox_nat_set_subnet6(p, a->slot + i, a);
        }
        buf_reset(&out);
        netlink_init(&m, &out, 0);
        add_reservation(&m, RTM_NEWROUTE, index, family, is_ip4 ? a->host4 : a->host6);
        const int rc = sys_netlink_call(route, &out, &why);
        if (rc != -EEXIST) {
            return rc < 0 ? err_say(e, rc, "cannot reserve a subnet for the run's network: %s",
                                    why.text)
                          : 0;
        }
    }
    return err_say(e, -EADDRNOTAVAIL,
                   "sandbox.nat_pool%d has no addresses left on this machine: widen it",
                   is_ip4 ? 4 : 6);
}

int sandbox_nat_assign_addresses(int route, const struct nat_plan *p, unsigned index, bool with_ip6,
                                 struct nat_addrs *a, struct err *e)
{
    struct buf AUTO_BUF out = BUF_INIT(REQUEST_MAX);
    struct netlink m;

    netlink_init(&m, &out, 0);
    add_link_up(&m, index); /* a route needs an interface that is up */
    int rc = sys_netlink_call(route, &out, e);
    rc = rc == 0 ? reserve_subnet(route, p, index, AF_INET, a, e) : rc;
    rc = rc == 0 && with_ip6 ? reserve_subnet(route, p, index, AF_INET6, a, e) : rc;
    if (rc < 0) {
        return rc;
    }
    buf_reset(&out);
    netlink_init(&m, &out, 0);
    /* For an IPv4 address the kernel adds a second route, which takes over the reservation. */
    add_address(&m, index, AF_INET, a->host4);
    add_reservation(&m, RTM_DELROUTE, index, AF_INET, a->host4);
    if (with_ip6) {
        add_address(&m, index, AF_INET6, a->host6);
    }
    return sys_netlink_call(route, &out, e);
}
