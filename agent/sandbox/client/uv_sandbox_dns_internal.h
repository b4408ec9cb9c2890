/*
 * uv_sandbox_dns_internal - shared by the two files of the DNS proxy. uv_sandbox_dns.c handles
 * queries and UDP; uv_sandbox_dns_tcp.c handles TCP, both from runs and to resolvers.
 */
#ifndef AGENT_SANDBOX_CLIENT_UV_SANDBOX_DNS_INTERNAL_H
#define AGENT_SANDBOX_CLIENT_UV_SANDBOX_DNS_INTERNAL_H

#include "agent/sandbox/uv_sandbox_dns.h"
#include "common/buf.h"
#include "common/dns.h"

enum { RESOLVERS_MAX = 4 };

/* A saved DNS answer whose addresses have all been opened for the run in the firewall. */
struct dns_kept {
    struct dns_question question;
    size_t len;
    uint8_t message[DNS_MESSAGE_MAX];
};

struct dns_run {
    struct list link;
    struct sandbox_dns *dns;
    struct loop_owner owner;
    uv_udp_t udp; /* receives the run's queries */
    uv_tcp_t tcp;
    bool listens;      /* tcp is open */
    bool knocks;       /* a connection is waiting to be accepted */
    struct list conns; /* struct dns_conn */
    unsigned conns_len;
    struct ulid run;
    uint32_t attempt;
    unsigned under_way;
    uint64_t asked, set; /* requests to the launcher to open addresses, and its responses */
    struct egress_rule *rules;
    size_t rules_len;
    bool only_names;         /* the egress list has only names, so other names get NXDOMAIN */
    struct egress_net *open; /* addresses that the launcher was already asked to open */
    size_t open_len;
    struct dns_kept *kept; /* KEPT_MAX saved answers; NULL until `open` is half full */
    size_t kept_len;
    struct sandbox_refused refused; /* queries for names that are not on the egress list */
};

/* One query of a run. It goes to a resolver, the answer's addresses go to the launcher to be
 * opened, and then the answer goes back to the run. */
struct dns_query {
    struct list link;
    struct sandbox_dns *dns;
    struct dns_run *run;
    struct loop_owner owner;
    struct loop_timer timer;
    uv_udp_t up; /* socket to the resolver that was asked last */
    uv_tcp_t up_tcp;
    bool up_open, up_tcp_open;
    uv_connect_t connect;
    struct buf stream; /* the answer received over TCP so far, with its 2-byte length prefix */
    unsigned tries;
    uint16_t id; /* the DNS id used towards the resolver */
    struct dns_question question;
    struct sockaddr_storage from;
    struct dns_conn *conn; /* the query's TCP connection; NULL: it came by UDP from `from` */
    /* Hold the answer back until run->set reaches this number, when the launcher has opened its
     * addresses; 0: no answer yet. */
    uint64_t waits_for;
    size_t len; /* length of the message: first the query, later the answer */
    uint8_t message[DNS_MESSAGE_MAX];
    uint8_t *large; /* an answer too large for `message`; else NULL */
};

/* A TCP connection from a run. Its queries are handled one at a time. */
struct dns_conn {
    struct list link;
    struct sandbox_dns *dns;
    struct dns_run *run;
    struct loop_owner owner;
    struct loop_timer timer;
    uv_tcp_t tcp;
    struct dns_query *query; /* the query in flight; NULL: none */
    bool writes;             /* an answer is still being written */
    bool steps;              /* conn_step() is running; prevents recursion */
    bool closed;
    size_t len;
    uint8_t in[2 + DNS_MESSAGE_MAX];
};

struct sandbox_dns {
    struct loop *loop;
    struct loop_owner owner;
    struct sandbox_client *client;
    const char *configured;
    struct sockaddr_storage resolvers[RESOLVERS_MAX];
    size_t resolvers_len;
    uint64_t looked_ms; /* when resolv.conf was last read; 0: never */
    struct list runs, queries;
    unsigned queries_len, conns_len;
    void (*on_closed)(void *arg);
    void *arg;
    char buffer[DNS_MESSAGE_MAX + 1];
};

enum { DNS_TRUNCATED = 2 }; /* the TC flag, in an answer's third byte */

/* Handles a run's query, which came over `conn` or by UDP from `from`. The answer may be sent
 * before this returns. Returns false if the query is malformed or too many are in flight. */
bool sandbox_dns_ask(struct dns_run *r, const void *p, size_t n, const struct sockaddr *from,
                     struct dns_conn *conn);
/* Handles a message from a resolver. Anything but the answer to q is ignored. */
void sandbox_dns_take(struct dns_query *q, const void *p, size_t n, bool by_tcp);
/* Ends the query without sending an answer. */
void sandbox_dns_query_end(struct dns_query *q);

/* Accepts the run's TCP connections on fd. Takes ownership of fd. */
void sandbox_dns_listen(struct dns_run *r, int fd);
/* Closes the run's TCP connections and its listening socket. */
void sandbox_dns_unlisten(struct dns_run *r);
/* Sends the answer to the connection's current query. */
void sandbox_dns_conn_answer(struct dns_conn *c, const void *p, size_t n);
/* Repeats the query over TCP to `to`, the resolver whose UDP answer was truncated. */
void sandbox_dns_up_tcp(struct dns_query *q, const struct sockaddr_storage *to);
void sandbox_dns_up_tcp_close(struct dns_query *q);

#endif
