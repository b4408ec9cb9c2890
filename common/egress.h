/*
 * egress - parses one rule of a job's `egress` list, the destinations that it may reach. Pure.
 *
 *     rule  = host [ ":" ports ] [ "/" ( "tcp" | "udp" ) ]
 *     host  = "*" | IPv4 [ "/" prefix ] | "[" IPv6 [ "/" prefix ] "]" | name | "*." name
 *     ports = port | port "-" port | "*"
 *
 *     10.0.0.0/8:5432   example.org:443   *.example.org:443   *:443   [2001:db8::/32]:80-89/tcp
 *
 * An IPv6 address without ports may omit its brackets. A rule without ports (or with "*") allows
 * every port and, unless it ends in "/tcp" or "/udp", every protocol. A rule with ports covers TCP
 * and UDP. "*.name" matches every subdomain, but not the name itself. Blanks are errors; upper case
 * in names is accepted.
 */
#ifndef COMMON_EGRESS_H
#define COMMON_EGRESS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/err.h"
#include "common/str.h"

enum {
    EGRESS_NAME_CAP = 254, /* 253 characters of a DNS name, and the NUL */
    EGRESS_TEXT_MAX = 300, /* longest text of a rule, in bytes */
    EGRESS_RULES_MAX = 64, /* most rules per job */
};

/* These numbers are sent in messages: do not change them. */
enum egress_kind {
    EGRESS_ALL = 1, /* every address */
    EGRESS_IP4 = 2, /* addr[0..3], prefix 0 to 32 */
    EGRESS_IP6 = 3, /* addr[0..15], prefix 0 to 128 */
    EGRESS_NAME = 4,
};
enum egress_proto { EGRESS_ANY = 0, EGRESS_TCP = 6, EGRESS_UDP = 17 };

/* A destination: network, protocol and port range. */
struct egress_net {
    uint8_t kind;                   /* enum egress_kind */
    uint8_t prefix;                 /* prefix length; the host bits of addr are 0 */
    uint8_t proto;                  /* enum egress_proto */
    uint16_t port_first, port_last; /* 1 to 65535; both 0: every port */
    uint8_t addr[16];
};

struct egress_rule {
    struct egress_net net;      /* for EGRESS_NAME, only proto and the ports are used */
    char name[EGRESS_NAME_CAP]; /* lower case, no trailing dot; may be "*.example.org" */
};

/* Checks that all fields of an untrusted destination are in range. The kind EGRESS_NAME is refused.
 */
bool egress_net_ok(const struct egress_net *n);

/* Parses one rule. On failure, returns -EINVAL with a message that says what is allowed, and leaves
 * *ret unchanged. */
int egress_parse(struct str text, struct egress_rule *ret, struct err *e);
/* Copies a DNS name to dst in lower case, without a trailing dot. A name has letters, digits, '-',
 * '_' and dots, with labels of 1 to 63 characters, and is not an address. Returns -EINVAL for
 * anything else. */
int egress_name_parse(struct str text, char dst[EGRESS_NAME_CAP], struct err *e);
/* Does a rule of kind EGRESS_NAME match this name? The name must be in lower case, without a
 * trailing dot. */
bool egress_name_matches(const struct egress_rule *r, struct str name);

/* Parse an IPv4 or IPv6 address into dst. Return -EINVAL if the text is not one (IPv4: four decimal
 * numbers without leading zeroes). */
int egress_ip4_parse(struct str text, uint8_t dst[4]);
int egress_ip6_parse(struct str text, uint8_t dst[16]);
/* Parses "a.b.c.d/n" or "x::/n" as a network, or a single address without "/n". Returns -EINVAL
 * with a message if the address is invalid, the prefix is too long, or host bits are set. */
int egress_net_parse(struct str text, struct egress_net *ret, struct err *e);
/* Does the address (4 or 16 bytes, by kind EGRESS_IP4 or EGRESS_IP6) lie in the network? */
bool egress_net_holds(const struct egress_net *n, uint8_t kind, const uint8_t *addr);

#endif
