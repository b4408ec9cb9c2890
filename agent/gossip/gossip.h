/*
 * gossip - cluster membership and failure detection. It is byte-compatible with HashiCorp's
 * memberlist protocol, so that memberlist and Serf nodes can be members too.
 *
 * Pure: an event goes in, effects come out, and time is a parameter. The protocol is SWIM (Das,
 * Gupta, Motivala 2002) with Lifeguard (Dadgar, Phillips, Currey 2018). Where the wire format
 * leaves a choice, we add: pulls after a join until the view is stable, a hash of the view in every
 * ack between our own nodes, a retransmit limit that grows smoothly with the cluster, reconnecting
 * to lost members, faster verdicts when a member's host refuses or ignores connections, and no
 * verdicts while this node itself lags.
 *
 * Terms: a *view* is a node's list of members. A *pull* exchanges two whole views over a *stream*,
 * a TCP connection. A *verdict* declares a suspect member dead. An *incarnation* is the version
 * number of a member's record. Members are *ours* if they run this program.
 *
 * The bytes in this API are plain messages, compounds of messages, and whole stream messages. The
 * caller adds and removes label, encryption, CRC and compression (gossip_layers.h).
 *
 * One struct gossip is one node. Its events come one at a time, and now_ms never goes back. The
 * same configuration and events give the same effects, with any compiler.
 */
#ifndef AGENT_GOSSIP_GOSSIP_H
#define AGENT_GOSSIP_GOSSIP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

enum {
    GOSSIP_NAME_MAX = 128,                /* bytes of a name; longer ones are refused */
    GOSSIP_META_MAX = 512,                /* bytes of metadata accepted from other members */
    GOSSIP_META_OWN_MAX = 128,            /* bytes of this node's metadata */
    GOSSIP_PACKET_MAX = 1400,             /* bytes of a datagram with all its layers */
    GOSSIP_USER_PACKET_MAX = 1100,        /* a payload of this size always fits into a datagram */
    GOSSIP_USER_MAX = 4 * 1024 * 1024,    /* bytes of a payload that is sent over a stream */
    GOSSIP_STREAM_MAX = 20 * 1024 * 1024, /* bytes of a stream message after decompression */
    GOSSIP_MEMBERS_MAX = 16384,           /* default of members_max */
    GOSSIP_REMEMBER_MAX = 1024,           /* lost members that are remembered for reconnecting */
    GOSSIP_STREAMS_MAX = 128,             /* concurrent incoming streams */
};

/* The values are those of the wire protocol. */
enum gossip_state { GOSSIP_ALIVE, GOSSIP_SUSPECT, GOSSIP_DEAD, GOSSIP_LEFT };

const char *gossip_state_name(enum gossip_state s); /* "alive", … */

/* An IP address and port as they were received: 4 or 16 bytes of IP (IPv4 may come as
 * ::ffff:a.b.c.d). It is never canonicalised, because HashiCorp's memberlist compares the bytes. */
struct gossip_addr {
    uint8_t ip[16];
    uint8_t len; /* 4 or 16; 0: none */
    uint16_t port;
};

/* Returns true if host and port are equal. An IPv4 address equals its IPv4-mapped form. */
bool gossip_addr_same(const struct gossip_addr *a, const struct gossip_addr *b);
enum { GOSSIP_ADDR_TEXT_CAP = 64 };
/* Formats an address as "10.0.0.1:7946" or "[fd00::1]:7946", or "-" for none. Returns dst. */
const char *gossip_addr_format(const struct gossip_addr *a, char dst[GOSSIP_ADDR_TEXT_CAP]);
#define GOSSIP_ADDR_TEXT(a) gossip_addr_format(a, (char[GOSSIP_ADDR_TEXT_CAP]){})
/* Parses what gossip_addr_format() writes: IP addresses only, no host names. Returns 0 or -EINVAL.
 */
int gossip_addr_parse(struct str s, struct gossip_addr *ret);

/* --- metadata of the members that run this program --- */

enum { GOSSIP_UNREACHED_MAX = 3 };

/* Whether a node may act (agent/cluster/fitness.h), and whose data it has. */
struct gossip_fitness {
    uint8_t state, fault;   /* enum fitness */
    bool is_cut_off;        /* the node is unfit in a way that makes requests to it useless */
    bool is_in_second_half; /* of a split: the node starts no runs with limits */
    bool is_exiting;        /* the process ends in order, and leaves its attempts running */
    bool is_clock_synchronised, is_clock_outvoted;
    uint64_t clock_set_ms; /* the node's Unix time at its start, or after its clock last jumped */
    uint32_t unreached[GOSSIP_UNREACHED_MAX]; /* ids of members that its requests do not reach */
    uint64_t origin;                          /* common/origin.h */
    uint64_t disk; /* the id of the data directory; 0 without its cluster's data */
    /* Identifies the node's last process that was active (agent/cluster/uv_awaited.c); 0: none. */
    uint64_t last_active;
};

/* On the wire, metadata is two magic bytes and then fields of tag, length and value. Unknown tags
 * are skipped. */
struct gossip_meta {
    /* The node's enum protocol_level. A newer release's is above PROTOCOL_CURRENT. */
    uint8_t level;
    bool tls;            /* the HTTP port speaks TLS */
    bool is_runner;      /* the node only executes, and keeps no data */
    uint16_t http_port;  /* 0: none */
    uint8_t http_ip[16]; /* set only if it differs from the gossip address */
    uint8_t http_ip_len; /* 0, 4 or 16 */
    uint64_t class_hash; /* hash of the node class (nodes with the same processor); 0: not known */
    uint64_t caps_hash;  /* hash of the node's list of hardware capabilities; 0: not known */
    uint32_t cluster;    /* a hash of cluster.id; 0: not set */
    uint64_t boot;       /* identifies this process lifetime: Unix ms << 20 | 20 random bits */
    struct gossip_fitness fitness;
};

/* Encodes the metadata, and sets *ret_len (at most GOSSIP_META_OWN_MAX). */
void gossip_meta_write(const struct gossip_meta *m, uint8_t dst[GOSSIP_META_OWN_MAX],
                       size_t *ret_len);
/* Decodes metadata. Returns false if it is not from one of our nodes; *ret then has the defaults.
 */
bool gossip_meta_read(struct str meta, struct gossip_meta *ret);

/* --- configuration --- */

enum gossip_profile { GOSSIP_LAN, GOSSIP_WAN, GOSSIP_LOCAL };

struct gossip_params {
    uint32_t probe_interval_ms;
    uint32_t probe_timeout_ms; /* the longest wait for the ack of a direct ping */
    uint32_t probe_floor_ms;   /* the shortest wait for that ack, when round trips are fast */
    uint32_t indirect;         /* how many members are asked to ping a silent one for us */
    uint32_t gossip_interval_ms;
    uint32_t gossip_nodes;
    uint32_t dead_ms; /* a member that is dead or has left is removed after this time */
    uint32_t pull_interval_ms;
    uint32_t suspicion_mult;
    uint32_t suspicion_max_mult;
    /* How long a member stays suspect before it is declared dead, if three members accuse it and
     * our own TCP connect to it has failed. This is shorter than the normal wait. */
    uint32_t suspicion_fast_ms;
    uint32_t awareness_max;
    uint32_t stream_timeout_ms;
    uint32_t
        reconnect_ms; /* between tries to reach lost members, times log10 of the cluster's size */
    uint32_t remember_ms; /* we stop trying to reach a dead member after this time */
};

void gossip_params_for(enum gossip_profile profile, struct gossip_params *ret);

struct gossip_pool;

/* Creates a pool of interned strings for names and metadata. A simulation shares one pool among all
 * its nodes. k0 and k1 are the hash key. */
struct gossip_pool *gossip_pool_new(uint64_t k0, uint64_t k1);
/* Call after freeing the last core that uses the pool. Accepts NULL, and returns NULL. */
struct gossip_pool *gossip_pool_free(struct gossip_pool *p);

struct gossip_config {
    const char *name;        /* copied; 1 to GOSSIP_NAME_MAX bytes */
    struct gossip_addr addr; /* the address at which other members reach this node */
    uint8_t vsn[6];
    struct str meta; /* copied; <= GOSSIP_META_OWN_MAX */
    struct gossip_params params;
    uint32_t members_max; /* 0: GOSSIP_MEMBERS_MAX */
    uint32_t overhead;    /* bytes that the layers add to a packet */
    uint64_t boot;        /* the same as gossip_meta.boot; sent in our user messages */
    uint64_t seed;        /* seeds all random choices */
    uint64_t now_ms;
    int64_t now_s; /* wall clock, only for the timestamps of lost members */
    struct gossip_pool *pool;
};

/* --- events: a comment begins with the fields of struct gossip_event that the type uses --- */

enum gossip_event_type {
    GOSSIP_EV_TICK,   /* gossip_deadline_ms() is reached (early or late does no harm) */
    GOSSIP_EV_PACKET, /* from, bytes: a received datagram, with its layers removed */
    /* stream, from, bytes: a whole message on an incoming stream. The same step emits
     * GOSSIP_FX_ANSWER or GOSSIP_FX_CLOSE. */
    GOSSIP_EV_STREAM,
    GOSSIP_EV_REPLY,  /* stream, bytes: the whole reply on an outgoing stream, now closed */
    GOSSIP_EV_FAILED, /* stream, failure: an outgoing stream got no reply */
    GOSSIP_EV_JOIN,   /* from: exchange views with the node at this address */
    GOSSIP_EV_META,   /* bytes: our new metadata */
    /* Uses name, channel, bytes, reliable: send application data (a "user message") to that member.
     */
    GOSSIP_EV_SEND,
    GOSSIP_EV_LEAVE,    /* announce that this node leaves; GOSSIP_FX_LEFT follows soon */
    GOSSIP_EV_REMEMBER, /* bytes: what the last GOSSIP_FX_REMEMBER saved before a restart */
};

/* Why an outgoing stream failed. The reason is evidence about the peer: the kernel still accepts
 * connections for a hung process, it refuses them for a dead process, and a dead host does not
 * respond. */
enum gossip_failure {
    GOSSIP_FAIL_REFUSED,     /* the host refused the connection */
    GOSSIP_FAIL_UNREACHABLE, /* connecting timed out, or the host is unreachable */
    GOSSIP_FAIL_SILENT,      /* connected, but the reply was late, missing or malformed */
    GOSSIP_FAIL_LOCAL,       /* a local cause: too many streams, or aborted */
};

struct gossip_event {
    enum gossip_event_type type;
    uint64_t now_ms; /* monotonic */
    int64_t now_s;   /* Unix time, only for the timestamps of lost members */
    uint32_t stream;
    struct gossip_addr from;
    struct str bytes;
    struct str name;
    uint8_t channel;
    bool reliable;
    enum gossip_failure failure;
};

/* --- effects: a comment begins with the fields of struct gossip_effect that the type uses --- */

enum gossip_effect_type {
    GOSSIP_FX_PACKET, /* to, bytes: send a datagram */
    /* Uses stream, to, bytes, reply, deadline_ms: open a TCP connection and send the bytes. If
     * `reply` is set, the caller must report the outcome as GOSSIP_EV_REPLY or GOSSIP_EV_FAILED;
     * otherwise it reports at most GOSSIP_EV_FAILED. */
    GOSSIP_FX_OPEN,
    GOSSIP_FX_ANSWER,  /* stream, bytes: reply on an incoming stream, then close it */
    GOSSIP_FX_CLOSE,   /* stream: close it without a reply; no more events come for it */
    GOSSIP_FX_MEMBER,  /* change, member, was: a member has changed */
    GOSSIP_FX_MESSAGE, /* member, channel, bytes: a user message from that member */
    /* Uses bytes: a list of members to save for the next start, replacing the saved one. */
    GOSSIP_FX_REMEMBER,
    GOSSIP_FX_LEFT, /* enough members have been told that this node leaves */
    GOSSIP_FX_NOTE, /* note, member.name, to: a rate-limited warning for the log */
};

enum gossip_change {
    GOSSIP_JOINED,  /* new, or back from dead or left */
    GOSSIP_UPDATED, /* address or metadata changed */
    GOSSIP_SUSPECTED,
    GOSSIP_CLEARED, /* was suspect, and has proved to be alive */
    GOSSIP_DIED,
    GOSSIP_WENT,   /* left voluntarily */
    GOSSIP_REAPED, /* removed from the member list */
};

const char *gossip_change_name(enum gossip_change c);

enum gossip_note {
    GOSSIP_NOTE_CONFLICT, /* two nodes use member.name; `to` is the other's address */
    /* Another node's member list was refused because of its protocol versions. */
    GOSSIP_NOTE_MERGE_REFUSED,
    GOSSIP_NOTE_FULL,        /* members_max reached */
    GOSSIP_NOTE_REFUTED,     /* another member suspected this node, which refuted that */
    GOSSIP_NOTE_UDP_DEAF,    /* member answers TCP but not UDP */
    GOSSIP_NOTE_INCARNATION, /* an implausibly high incarnation was ignored */
    GOSSIP_NOTE_PROTOCOL,    /* the peer answered with an error */
};

/* One member, as shown to callers. Valid until the next step. */
struct gossip_view {
    struct str name;
    struct gossip_addr addr;
    enum gossip_state state;
    uint32_t incarnation;
    uint32_t rtt_us; /* smoothed round trip time of direct probes; 0: not measured */
    struct str meta;
    uint8_t vsn[6];
    bool ours; /* the member runs this program: its metadata has our magic */
    bool self;
    uint64_t changed_ms; /* when the member entered its current state */
};

struct gossip_effect {
    enum gossip_effect_type type;
    struct gossip_addr to;
    uint32_t stream;
    bool reply;
    uint64_t deadline_ms;
    struct str bytes;
    struct gossip_view member;
    enum gossip_state was; /* GOSSIP_FX_MEMBER: the previous state */
    enum gossip_change change;
    enum gossip_note note;
    uint8_t channel;
};

/* The effects of one step. They are valid until the next step of the same core. */
struct gossip_effects {
    const struct gossip_effect *v;
    size_t len;
};

/* --- the core --- */

struct gossip;

/* Returns 0 or -EINVAL (a bad name, address or metadata). */
int gossip_new(const struct gossip_config *c, struct gossip **ret, struct err *e);
struct gossip *gossip_free(struct gossip *g); /* accepts and returns NULL */
/* Handles one event. Returns 0, or -ENOBUFS if it was handled only in part, which is equivalent to
 * packet loss. GOSSIP_EV_SEND can also fail with -ENOENT (no live member of ours has the name),
 * -EMSGSIZE or -EAGAIN. Bad input from the network never fails a step: it is counted and dropped.
 */
int gossip_step(struct gossip *g, const struct gossip_event *ev, struct gossip_effects *fx);
/* Returns the time at which the next GOSSIP_EV_TICK is due. */
uint64_t gossip_deadline_ms(const struct gossip *g);

/* Iterates over the members, including this node, in no particular order. Start with *cursor = 0.
 * Returns false at the end. Do not call gossip_step() during the iteration. */
bool gossip_next(const struct gossip *g, uint32_t *cursor, struct gossip_view *ret);
bool gossip_find(const struct gossip *g, struct str name, struct gossip_view *ret);
uint32_t gossip_count(const struct gossip *g, enum gossip_state s);
/* Returns this node's health score, from 0 (good) to awareness_max - 1. It rises when this node's
 * own probes fail. */
uint32_t gossip_health(const struct gossip *g);
/* Returns the number of queued broadcasts. */
size_t gossip_queued(const struct gossip *g);
/* Sets how many bytes label and encryption add to a packet, so that the core leaves room for them.
 * Call it when the encryption keys have changed. */
void gossip_set_overhead(struct gossip *g, uint32_t bytes);

enum gossip_counter {
    GOSSIP_C_PACKETS_IN,
    GOSSIP_C_PACKETS_OUT,
    GOSSIP_C_BYTES_IN,
    GOSSIP_C_BYTES_OUT,
    GOSSIP_C_STREAMS_IN,
    GOSSIP_C_STREAMS_OUT,
    GOSSIP_C_PROBES,
    GOSSIP_C_PROBES_FAILED,
    GOSSIP_C_INDIRECT,
    GOSSIP_C_SUSPICIONS, /* suspicions that this node raised */
    GOSSIP_C_REFUTED,
    GOSSIP_C_DIED, /* members that this node declared dead */
    GOSSIP_C_PULLS,
    GOSSIP_C_PULLS_FAILED,
    GOSSIP_C_VIEW_DIFFERS,
    GOSSIP_C_RECONNECTS,
    GOSSIP_C_STALLS, /* times this node lagged so much that it put off declaring members dead */
    GOSSIP_C_CONFLICTS,
    GOSSIP_C_USER_IN,
    GOSSIP_C_USER_OUT,
    GOSSIP_C_DROP_MALFORMED,
    GOSSIP_C_DROP_UNKNOWN, /* unknown message type or member name */
    GOSSIP_C_DROP_STALE,   /* repeated or old user messages */
    GOSSIP_C_DROP_INCARNATION,
    GOSSIP_C_DROP_FULL,    /* members_max was reached, or a queue was full */
    GOSSIP_C_DROP_VERSION, /* member lists refused for their protocol versions */
    GOSSIP_C_DROP_MEMORY,
    GOSSIP_COUNTERS,
};

/* Which setting made this node refuse another node's gossip. */
enum gossip_mismatch {
    GOSSIP_MISMATCH_KEY,
    GOSSIP_MISMATCH_LABEL,
    GOSSIP_MISMATCH_VSN,
    GOSSIP_MISMATCHES
};

/* Do TCP connects to this live member keep failing? Large messages do not reach it then. */
bool gossip_is_port_closed(const struct gossip *g, struct str name);
/* Returns a number that grows whenever this node learns that it had been declared dead. */
uint64_t gossip_read_own_death(const struct gossip *g);
/* Has a member reported the death of this node, which our list of members lacks? That is so for a
 * death before our start, which no event announces. Only the last 32 such reports are kept. */
bool gossip_is_reported_dead(const struct gossip *g, struct str name);
/* Returns true if another node has used this node's name within the last two minutes. */
bool gossip_has_twin(const struct gossip *g);
/* The setting gossip.join can name a program ("exec:") that prints the addresses to join. They are
 * kept in this file, one per line, in gossip_options.data_dir. */
#define GOSSIP_FOUND_FILE "found"
/* Returns true if this node's own address was among the addresses that it was asked to join. */
bool gossip_joins_self(const struct gossip *g);
uint64_t gossip_counter(const struct gossip *g, enum gossip_counter c);
const char *gossip_counter_name(enum gossip_counter c); /* "packets_received_total" */
const char *gossip_counter_help(enum gossip_counter c);

#endif
