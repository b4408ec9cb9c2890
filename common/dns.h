/*
 * dns - parses DNS messages (RFC 1035) as far as a forwarder needs: the question of a query, and
 * the addresses in a response. Pure. Queries and responses are both untrusted.
 */
#ifndef COMMON_DNS_H
#define COMMON_DNS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    DNS_NAME_CAP = 254,     /* 253 characters, and the NUL */
    DNS_MESSAGE_MAX = 4096, /* over UDP, with EDNS */
    DNS_HEADER = 12,
    DNS_ADDRS_MAX = 64,
    DNS_SERVFAIL = 2,
    DNS_NXDOMAIN = 3,
};
/* The record types that this module uses. */
enum { DNS_A = 1, DNS_CNAME = 5, DNS_AAAA = 28 };

struct dns_question {
    uint16_t id;
    uint16_t type;
    size_t end; /* offset of the end of the question in the message */
    /* Lower case, without a trailing dot; "" is the root. Bytes that are invalid in a host name
     * become '?'. */
    char name[DNS_NAME_CAP];
};

struct dns_addr {
    bool six;
    uint8_t addr[16]; /* IPv4 uses the first four bytes */
};

/* Parses a standard query with one question of class IN. Returns -EBADMSG for anything else. */
int dns_query_parse(const void *p, size_t n, struct dns_question *ret);
/* Parses a response to q; the caller must compare the id. Stores in dst the addresses that the
 * answer section gives for the name or its CNAME targets, and their count (at most DNS_ADDRS_MAX)
 * in *ret_n. Returns -EBADMSG if the message is malformed or answers another question. */
int dns_answer_parse(const void *p, size_t n, const struct dns_question *q,
                     struct dns_addr dst[DNS_ADDRS_MAX], size_t *ret_n);
/* Builds an error response to a query that dns_query_parse() accepted. dst holds DNS_MESSAGE_MAX
 * bytes. Returns the response's length. */
size_t dns_error(const void *query, const struct dns_question *q, uint8_t rcode, void *dst);

#endif
