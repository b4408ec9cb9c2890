/*
 * uv_sandbox_dns_internal - what the answers to runs' DNS questions share: uv_sandbox_dns.c has the
 * questions and UDP, uv_sandbox_dns_tcp.c TCP on both sides.
 */
#ifndef AGENT_SANDBOX_CLIENT_UV_SANDBOX_DNS_INTERNAL_H
#define AGENT_SANDBOX_CLIENT_UV_SANDBOX_DNS_INTERNAL_H

#include "agent/sandbox/uv_sandbox_dns.h"
#include "common/buf.h"
#include "common/dns.h"

enum { RESOLVERS_MAX = 4 };

/* An answer whose addresses are all open. */
struct dns_kept {
    struct dns_question question;
    size_t len;
    uint8_t message[DNS_MESSAGE_MAX];
};

struct dns_run {
    struct list link;
    struct sandbox_dns *dns;
    struct loop_owner owner;
    uv_udp_t udp; /* the run's side */
    uv_tcp_t tcp;
    bool listens;      /* tcp is open */
    bool knocks;       /* somebody waits at it for room */
    struct list conns; /* struct dns_conn */
    unsigned conns_len;
    struct ulid run;
    uint32_t attempt;
    unsigned under_way;
    uint64_t asked, set; /* requests to the launcher, and its answers */
    struct egress_rule *rules;
    size_t rules_len;
    bool only_names;         /* the run's list has no address: it is told nothing of other names */
    struct egress_net *open; /* what was asked for: nobody asks twice */
    size_t open_len;
    struct dns_kept *kept; /* KEPT_MAX; NULL: there is room for more addresses */
    size_t kept_len;
    struct sandbox_refused refused; /* questions for names that the run's egress list lacks */
};

/* One question: from a run to a resolver, its answer to the launcher, and back. */
struct dns_query {
    struct list link;
    struct sandbox_dns *dns;
    struct dns_run *run;
    struct loop_owner owner;
    struct loop_timer timer;
    uv_udp_t up; /* to the resolver asked last */
    uv_tcp_t up_tcp;
    bool up_open, up_tcp_open;
    uv_connect_t connect;
    struct buf stream; /* what came of its answer over TCP, behind two bytes that are its length */
    unsigned tries;
    uint16_t id; /* on the way up */
    struct dns_question question;
    struct sockaddr_storage from;
    struct dns_conn *conn; /* the question came over it; NULL: from `from` */
    uint64_t waits_for;    /* the answer waits for this many of run->set; 0: there is none yet */
    size_t len;            /* of the message: the question, then the answer */
    uint8_t message[DNS_MESSAGE_MAX];
    uint8_t *large; /* an answer that message has no room for; else NULL */
};

/* A run's connection: one question after the other. */
struct dns_conn {
    struct list link;
    struct sandbox_dns *dns;
    struct dns_run *run;
    struct loop_owner owner;
    struct loop_timer timer;
    uv_tcp_t tcp;
    struct dns_query *query; /* under way; NULL: none */
    bool writes;             /* an answer that it has not taken yet */
    bool steps;              /* inside the call that looks for the next question */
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
    uint64_t looked_ms; /* at resolv.conf; 0: never */
    struct list runs, queries;
    unsigned queries_len, conns_len;
    void (*on_closed)(void *arg);
    void *arg;
    char buffer[DNS_MESSAGE_MAX + 1];
};

enum { DNS_TRUNCATED = 2 }; /* in an answer's third byte */

/* A question of a run, over conn (where its answer may come inside this call) or from an address.
 * False: it is none, or there is no room. */
bool sandbox_dns_ask(struct dns_run *r, const void *p, size_t n, const struct sockaddr *from,
                     struct dns_conn *conn);
/* What a resolver said; anything but the answer is left alone. */
void sandbox_dns_take(struct dns_query *q, const void *p, size_t n, bool by_tcp);
/* Without an answer. */
void sandbox_dns_query_end(struct dns_query *q);

/* Takes connections of the run at the socket fd, which is taken over. */
void sandbox_dns_listen(struct dns_run *r, int fd);
/* The end of the run's connections, and of its socket for them. */
void sandbox_dns_unlisten(struct dns_run *r);
/* Sends the answer to the question that the connection waits for. */
void sandbox_dns_conn_answer(struct dns_conn *c, const void *p, size_t n);
/* Asks the resolver that answered last once more, over TCP. */
void sandbox_dns_up_tcp(struct dns_query *q, const struct sockaddr_storage *to);
void sandbox_dns_up_tcp_close(struct dns_query *q);

#endif
