/*
 * Finds out which of a run's connections the node refused. The rules answer each with an ICMP error
 * that quotes the refused packet. Raw sockets in the slot's namespace queue those errors, and the
 * launcher reads them when the run has ended. A run without refusals costs four empty reads.
 */
#include <arpa/inet.h>
#include <netinet/icmp6.h>
#include <netinet/ip_icmp.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#include "agent/sandbox/network/sys_nat_internal.h"
#include "common/cur.h"

enum { PACKETS_MAX = 1024 /* more than a socket's buffer holds */ };

union address {
    struct sockaddr any;
    struct sockaddr_in four;
    struct sockaddr_in6 six;
};

/* The destination of the packet that an ICMP error quotes. */
struct destination {
    uint8_t addr[16];
    uint16_t port; /* 0: the packet is neither TCP nor UDP */
};

void sandbox_nat_icmp_open(struct slot_nat *sn)
{
    enum { ICMP_FILTER_OPTION = 1 }; /* from <linux/icmp.h>, which conflicts with libc's headers */
    const int type = SOCK_RAW | SOCK_NONBLOCK | SOCK_CLOEXEC;
    const uint32_t blocked = ~(UINT32_C(1) << ICMP_DEST_UNREACH);
    struct icmp6_filter filter;

    ICMP6_FILTER_SETBLOCKALL(&filter);
    filter.icmp6_filt[0] &= ~(UINT32_C(1) << ICMP6_DST_UNREACH);
    sn->icmp[0] = socket(AF_INET, type, IPPROTO_ICMP);
    sn->icmp[1] = socket(AF_INET6, type, IPPROTO_ICMPV6);
    (void)setsockopt(sn->icmp[0], SOL_RAW, ICMP_FILTER_OPTION, &blocked, sizeof(blocked));
    (void)setsockopt(sn->icmp[1], IPPROTO_ICMPV6, ICMP6_FILTER, &filter, sizeof(filter));
}

void sandbox_nat_icmp_discard(const struct slot_nat *sn)
{
    char byte;

    for (size_t i = 0; i < ARRAY_LEN(sn->icmp); i++) {
        for (int n = 0; n < PACKETS_MAX && recv(sn->icmp[i], &byte, 1, 0) >= 0; n++) {
        }
    }
}

/* Reads an IPv4 header: copies its destination address, and returns its protocol. */
static uint8_t read_ip4(struct cur *c, uint8_t destination[4])
{
    const size_t len = (size_t)(cur_u8(c) & 15) * 4;

    (void)cur_bytes(c, 8);
    const uint8_t protocol = cur_u8(c);
    (void)cur_bytes(c, 6);
    cur_copy(c, destination, 4);
    (void)cur_bytes(c, len > 20 ? len - 20 : 0);
    return protocol;
}

static uint8_t read_ip6(struct cur *c, uint8_t destination[16])
{
    (void)cur_bytes(c, 6);
    const uint8_t protocol = cur_u8(c);
    (void)cur_bytes(c, 17);
    cur_copy(c, destination, 16);
    return protocol;
}

/* Parses an ICMP error into *ret. Returns false unless it is "administratively prohibited". A raw
 * IPv6 socket delivers no outer IP header. */
static bool read_refusal(const uint8_t *packet, size_t len, bool six, struct destination *ret)
{
    struct cur c;

    cur_init(&c, packet, len);
    if (!six) {
        (void)read_ip4(&c, ret->addr);
    }
    const uint16_t type_and_code = cur_be16(&c);
    (void)cur_bytes(&c, 6);
    const uint8_t protocol = six ? read_ip6(&c, ret->addr) : read_ip4(&c, ret->addr);
    const uint16_t port = (uint16_t)cur_be32(&c);
    ret->port = protocol == IPPROTO_TCP || protocol == IPPROTO_UDP ? port : 0;
    return cur_ok(&c) && type_and_code == (six ? ICMP6_DST_UNREACH << 8 | ICMP6_DST_UNREACH_ADMIN
                                               : ICMP_DEST_UNREACH << 8 | ICMP_PKT_FILTERED);
}

/* Is the address one of this node's? A link-local address is, since the node is the slot's only
 * neighbour. */
static bool is_of_node(bool six, const void *addr)
{
    union address a = { .six = { .sin6_family = six ? AF_INET6 : AF_INET } };
    AUTO_FD int fd = socket(a.any.sa_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);

    memcpy(six ? (void *)&a.six.sin6_addr : (void *)&a.four.sin_addr, addr, six ? 16 : 4);
    return (six && IN6_IS_ADDR_LINKLOCAL(&a.six.sin6_addr)) || bind(fd, &a.any, sizeof(a)) == 0;
}

/* Is the address closed to all jobs, or in the slots' pool? */
static bool is_closed(const struct nat *n, bool six, const uint8_t *addr)
{
    const uint8_t kind = six ? EGRESS_IP6 : EGRESS_IP4;
    struct egress_net pool = { .kind = kind,
                               .prefix = (uint8_t)(six ? n->plan.pool6_bits : n->plan.pool4_bits) };

    memcpy(pool.addr, six ? n->plan.pool6 : n->plan.pool4, six ? 16 : 4);
    for (size_t i = 0; i < n->common.closed_len; i++) {
        if (egress_net_holds(&n->common.closed[i], kind, addr)) {
            return true;
        }
    }
    return egress_net_holds(&pool, kind, addr);
}

/* Can our rules have refused the address? The machine's firewall sends the same error. */
static bool is_refused_by_us(const struct slot *s, bool six, const uint8_t *addr)
{
    return s->nat->limited || is_closed(s->l->nat, six, addr) || is_of_node(six, addr);
}

static void describe(const struct slot *s, bool six, const struct destination *to,
                     struct sandbox_refused *ret)
{
    char text[INET6_ADDRSTRLEN] = "";
    const bool closed = is_closed(s->l->nat, six, to->addr);

    ret->why = is_of_node(six, to->addr) ? SANDBOX_REFUSED_NODE
               : closed                  ? SANDBOX_REFUSED_CLOSED
                                         : SANDBOX_REFUSED_EGRESS;
    (void)inet_ntop(six ? AF_INET6 : AF_INET, to->addr, text, sizeof(text));
    if (to->port == 0) {
        (void)snprintf(ret->first, sizeof(ret->first), "%s", text);
    } else {
        (void)snprintf(ret->first, sizeof(ret->first), six ? "[%s]:%u" : "%s:%u", text, to->port);
    }
}

/* Counts the queued refusals. Other machines' firewalls send the same error, so only those from
 * this node count. */
static void count_refusals(const struct slot *s, bool six, struct sandbox_refused *ret)
{
    for (int i = 0; i < PACKETS_MAX; i++) {
        uint8_t packet[160];
        union address from = { .six = { .sin6_port = 0 } };
        socklen_t size = sizeof(from);
        struct destination to = { .port = 0 };
        const ssize_t n = recvfrom(s->nat->icmp[six], packet, sizeof(packet), 0, &from.any, &size);
        if (n < 0) {
            return;
        }
        const void *source = six ? (const void *)&from.six.sin6_addr : &from.four.sin_addr;
        if (read_refusal(packet, (size_t)n, six, &to) && is_of_node(six, source) &&
            is_refused_by_us(s, six, to.addr) && ret->count++ == 0) {
            describe(s, six, &to, ret);
        }
    }
}

void sandbox_nat_refused(const struct slot *s, struct sandbox_refused *ret)
{
    if (s->nat != NULL && s->nat->live) {
        count_refusals(s, false, ret);
        count_refusals(s, true, ret);
    }
}
