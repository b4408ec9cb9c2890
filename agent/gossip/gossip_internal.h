/*
 * The core's internal structures, for its own files and for unit tests.
 *
 * A simulation has a thousand nodes with a thousand members each. So a member takes one cache line,
 * and names and metadata are interned in the pool. Members are stored in an array of slots, and
 * slot 0 is this node. A member's broadcast and suspicion are found through its slot. "Plus 1"
 * marks an array index that is stored plus 1, so that 0 means none.
 */
#ifndef AGENT_GOSSIP_GOSSIP_INTERNAL_H
#define AGENT_GOSSIP_GOSSIP_INTERNAL_H

#include "agent/gossip/gossip.h"
#include "agent/gossip/gossip_wire.h"
#include "common/heap.h"
#include "common/map.h"
#include "common/rng.h"

enum {
    GOSSIP_SELF = 0,
    GOSSIP_LIMIT_MAX = 31, /* the most transmissions of one broadcast */
    GOSSIP_CONFIRMERS = 5, /* nodes in the cluster that check a suspicion with a probe */
    GOSSIP_PROBES = 9,     /* concurrent probes: one regular, the others to confirm suspicions */
    GOSSIP_RELAYS = 128,   /* concurrent indirect probes on behalf of other members */
    GOSSIP_EXCHANGES = 64, /* concurrent outgoing streams */
    GOSSIP_ACCUSERS = 6,   /* the most accusing members that one suspicion records */
    GOSSIP_ACKS = 16,      /* the most acks sent in response to one packet */
    /* The largest rise of a member's incarnation (the version number of its record) that we accept
     * from a node other than that member. */
    GOSSIP_JUMP_MAX = 1 << 20,
    /* How far the user messages of one sender may be reordered. The sender counts its messages to
     * all members, and a connection is often overtaken by a round of datagrams. */
    GOSSIP_REPLAY_WINDOW = 1024,
};
#define GOSSIP_NEVER UINT64_MAX
#define GOSSIP_NONE UINT32_MAX

/* --- the pool of interned strings --- */

struct gossip_str {
    uint32_t refs;
    uint32_t hash; /* hash of p under the pool's random seed, for hash tables */
    /* A hash of p that is equal on all nodes. It goes into the hash of the member list, and chooses
     * the nodes that check a suspicion. */
    uint64_t id;
    uint16_t n;
    char p[];
};

struct gossip_pool {
    struct map map;
};

/* Interns s (at most 65535 bytes) and returns a new reference. */
struct gossip_str *gossip_str_get(struct gossip_pool *p, struct str s);
/* Looks up an interned string without adding a reference. */
struct gossip_str *gossip_str_find(const struct gossip_pool *p, struct str s);
void gossip_str_put(struct gossip_pool *p, struct gossip_str *s); /* accepts NULL */

static inline struct str gossip_str_of(const struct gossip_str *s)
{
    return s != NULL ? (struct str){ s->p, s->n } : (struct str){ NULL, 0 };
}

/* --- members --- */

struct gossip_member {
    struct gossip_str *name; /* NULL: a free slot */
    struct gossip_str *meta; /* NULL: none */
    uint64_t changed_ms;
    uint8_t ip[16];
    uint32_t incarnation;
    uint32_t cast; /* index of its queued broadcast, plus 1; in a free slot, the next free slot */
    uint32_t suspicion; /* index in gossip.sus, plus 1 */
    uint16_t port;
    uint16_t rtt; /* round trip time in units of 100 us */
    uint8_t ip_len;
    uint8_t state;
    uint8_t vsn[6];
};
_Static_assert(sizeof(struct gossip_member) <= 64, "sim");

/* A queued broadcast: an alive, suspect or dead message about the member in `slot`. The name,
 * address and metadata are read from the member's record when it is sent. */
struct gossip_cast {
    /* The member that says "suspect" or "dead"; NULL in an alive message. */
    struct gossip_str *from;
    uint32_t slot;
    uint32_t incarnation;
    uint32_t next, prev; /* neighbours among the broadcasts with the same `sent`: indexes plus 1 */
    uint16_t size;       /* bytes of the message */
    uint8_t kind;        /* enum gossip_type */
    uint8_t sent;        /* transmissions so far; also its index in gossip.bucket_head */
    uint64_t since_ms;   /* when it was queued */
};

struct gossip_suspicion {
    struct heap_node node; /* keyed by the time at which the member is declared dead */
    uint32_t slot;
    uint32_t index; /* position in gossip.sus */
    uint64_t start_ms;
    uint64_t min_ms, max_ms;
    uint8_t k; /* this many further accusers shorten the wait from max_ms to min_ms */
    uint8_t accusers_len;
    bool hard;    /* our own TCP ping was refused, or found the host unreachable */
    bool refused; /* our own TCP ping was refused */
    struct gossip_str *accusers[GOSSIP_ACCUSERS];
};

enum gossip_tcp {
    GOSSIP_TCP_IDLE,
    GOSSIP_TCP_PENDING,
    GOSSIP_TCP_ACKED,
    GOSSIP_TCP_REFUSED,
    GOSSIP_TCP_UNREACHABLE,
    GOSSIP_TCP_SILENT
};

/*
 * One probe of a member. Its stages are:
 *
 *   direct --(timeout)--> indirect and TCP --(end_ms)--> suspected, unless TCP got an ack
 *      \--ack-->  done  <--ack--/
 */
struct gossip_probe {
    bool active;
    bool confirm;  /* checks another node's suspicion; does not affect our health score */
    bool indirect; /* the second stage has begun: other members were asked to ping */
    uint8_t pings;
    uint8_t nacks_expected, nacks;
    enum gossip_tcp tcp;
    uint32_t slot;
    struct gossip_str *name; /* the member's name, referenced to detect that `slot` was reused */
    uint32_t seq;
    uint64_t sent_ms;
    uint64_t next_ms; /* time of the next stage, or of the next ping if `confirm` is set */
    uint64_t end_ms;
};

struct gossip_relay {
    bool active;
    bool nack;
    uint32_t mine, theirs; /* sequence numbers of our ping and of the requester's */
    struct gossip_addr to;
    uint64_t nack_ms;
    uint64_t end_ms;
};

enum gossip_exchange_kind {
    GOSSIP_X_FREE,
    GOSSIP_X_JOIN,
    GOSSIP_X_SETTLE,    /* after a join, until our member list is stable */
    GOSSIP_X_PULL,      /* periodic, or because two member lists have different hashes */
    GOSSIP_X_RECONNECT, /* to a member that was declared dead */
    GOSSIP_X_PING,
    GOSSIP_X_USER,
};

struct gossip_exchange {
    enum gossip_exchange_kind kind;
    uint32_t id;
    uint32_t seq;    /* GOSSIP_X_PING: the probe's sequence number */
    uint64_t hash;   /* gossip.view_hash when the exchange began */
    uint64_t end_ms; /* after this time the entry may be reused */
};

struct gossip_lost {
    struct gossip_str *name;
    struct gossip_addr addr;
    int64_t since_s;
};

/* Replay protection for the user messages of one sender. */
struct gossip_peer {
    uint64_t boot;
    uint64_t reported; /* the boot id in the sender's latest metadata */
    /* Of the last numbers up to `high`, those that were seen, each at its remainder's bit. */
    uint64_t window[GOSSIP_REPLAY_WINDOW / 64];
    uint32_t high;
    /* A series of failed TCP connects to this process of the member. */
    uint32_t refusals;
    uint64_t first_refusal_ms, last_refusal_ms;
};

struct gossip_ack_out {
    struct gossip_addr to;
    uint32_t seq;
    bool hash;
};

struct gossip {
    uint32_t magic;
    struct gossip_params p;
    struct gossip_pool *pool;
    struct rng rng;
    uint64_t now;
    int64_t now_s;
    uint32_t overhead;
    bool failed; /* an allocation has failed in this step */

    struct gossip_member *m;
    struct gossip_peer **peers; /* indexed by slot; NULL until a user message arrives */
    uint32_t m_len, m_cap, m_max;
    uint32_t free_slot; /* head of the list of free slots, plus 1 */
    uint32_t *index;    /* hash table by name; the values are slots plus 1 */
    uint32_t index_cap; /* a power of two */
    uint32_t *order;    /* the probe order: all slots except our own */
    uint32_t order_len;
    uint32_t order_at;
    uint32_t counts[4]; /* members by state */
    uint32_t foreign;   /* how many live members run another program (memberlist, Serf) */
    uint64_t view_hash; /* equal on nodes whose live members and incarnations are equal */

    struct gossip_cast *casts;
    uint32_t casts_len, casts_cap, casts_free, casts_used;
    uint32_t bucket_head[GOSSIP_LIMIT_MAX + 1], bucket_tail[GOSSIP_LIMIT_MAX + 1];

    struct heap suspicions;
    struct gossip_suspicion **sus;
    uint32_t sus_len, sus_cap;

    uint32_t health;
    uint32_t seq;
    struct gossip_probe probes[GOSSIP_PROBES];
    struct gossip_relay relays[GOSSIP_RELAYS];
    uint32_t relays_active;
    struct gossip_exchange exchanges[GOSSIP_EXCHANGES];
    uint32_t next_stream;
    uint32_t tokens;           /* token bucket that limits the suspicions we raise */
    uint64_t tokens_ms;        /* when `tokens` was last refilled */
    uint64_t heard_ms;         /* when we last received anything from any node */
    uint32_t fails;            /* consecutive failures of our regular probes */
    uint64_t hold_ms;          /* no member is suspected or declared dead before this time */
    uint64_t match_ms;         /* when an ack last had a view hash equal to ours */
    uint64_t changed_ms;       /* when our view last changed */
    uint64_t pulled_ms;        /* when another node's message last made us exchange member lists */
    uint32_t differs, matches; /* consecutive acks with a different, or an equal, view hash */
    uint64_t matched_ms;       /* when the first of the acks counted in `matches` arrived */
    uint64_t flushed_ms;
    uint64_t bumped_ms;
    bool joins_self;
    uint64_t dead_below; /* see gossip_read_own_death() */
    /* Hashes of the names of nodes that members have reported dead, and that our list of members
     * lacks. A new entry replaces the oldest. */
    uint64_t reported_dead[32];
    uint32_t reported_dead_count;
    uint64_t meta_ms;   /* when this node last changed its metadata; 0: never */
    uint64_t twin_ms;   /* when we last heard of another node with our name */
    bool is_twin_older; /* it started before us, so it may be this node at its former address */
    bool hushed;        /* do not broadcast the member list being merged: the others know it */
    bool urgent;        /* send the queued broadcasts at the end of this step */

    uint64_t probe_at, gossip_at, gossiped_ms, pull_at, reap_at;
    bool settling;
    uint32_t settle_stable;
    uint64_t settle_at, settle_pulls;
    uint32_t joined_since; /* members that have joined since our member list was last stable */

    struct gossip_lost *lost;
    uint32_t lost_len, lost_cap;
    uint64_t reconnect_at;
    uint64_t remember_at;
    bool remember_dirty;

    bool leaving, left;
    uint64_t left_at;

    uint64_t boot;
    uint32_t user_seq;
    uint64_t note_ms[8]; /* by enum gossip_note: when it was last emitted */

    struct gossip_ack_out acks[GOSSIP_ACKS];
    unsigned acks_len;

    struct buf body; /* the encoded messages of the packet that is being built */
    uint16_t part_len[GOSSIP_PARTS_MAX];
    unsigned parts;
    struct buf scratch;
    struct buf arena; /* holds the `bytes` of this step's effects */
    struct gossip_effect *fx;
    size_t *fx_at; /* offset of each effect's bytes in the arena; SIZE_MAX: none */
    size_t fx_len, fx_cap;
    /* Strings to release at the next step, as effects may point to them. */
    struct gossip_str **limbo;
    size_t limbo_len, limbo_cap;

    uint64_t counters[GOSSIP_COUNTERS];
};

static inline void gossip_bump(struct gossip *g, enum gossip_counter c)
{
    g->counters[c]++;
}

/* Returns a random duration in [0, span]. */
uint64_t gossip_jitter(struct gossip *g, uint64_t span);
uint32_t gossip_live(const struct gossip *g);  /* counts alive and suspect, including us */
uint32_t gossip_known(const struct gossip *g); /* counts members in any state */
/* log2(n) * 2^16 and log10(n) * 1000, rounded down; n >= 1. */
uint32_t gossip_log2_fixed(uint32_t n);
uint32_t gossip_log10_milli(uint32_t n);
/* Returns how many times a broadcast is sent in a cluster of n members: ceil(ln n) + 6. */
unsigned gossip_limit(uint32_t n);

/* --- gossip_core.c: effects and packets --- */

struct gossip_effect *gossip_fx(struct gossip *g, enum gossip_effect_type type);
/* Adds an effect to this step's list like gossip_fx(), with a copy of the bytes. */
struct gossip_effect *gossip_fx_bytes(struct gossip *g, enum gossip_effect_type type,
                                      struct str bytes);
void gossip_note(struct gossip *g, enum gossip_note note, uint32_t slot,
                 const struct gossip_addr *addr);
void gossip_changed(struct gossip *g, uint32_t slot, enum gossip_change change,
                    enum gossip_state was);
/* Releases a string reference at the next step, because effects may still point to the string. */
void gossip_limbo(struct gossip *g, struct gossip_str *s);
void gossip_packet_begin(struct gossip *g);
void gossip_part(struct gossip *g, enum gossip_type type, const struct gossip_msg *m);
/* Sends the packet. With piggyback, first fills its free space with queued broadcasts. */
void gossip_packet_send(struct gossip *g, const struct gossip_addr *to, bool piggyback);
/* Opens an outgoing stream. Returns false if there are too many. */
bool gossip_open(struct gossip *g, enum gossip_exchange_kind kind, const struct gossip_addr *to,
                 struct str bytes, uint64_t deadline_ms, uint32_t seq);

/* --- gossip_members.c --- */

uint32_t gossip_slot(const struct gossip *g, struct str name); /* or GOSSIP_NONE */
/* Adds a member in the state dead, with incarnation 0. Returns its slot, or GOSSIP_NONE if the list
 * is full. */
uint32_t gossip_member_add(struct gossip *g, struct str name);
void gossip_reap(struct gossip *g);
/* The only way to change a member's state or incarnation. It also updates the counts and the view
 * hash. */
void gossip_member_state(struct gossip *g, uint32_t slot, enum gossip_state state, uint32_t inc);
/* Replaces the member's metadata. Ownership of the reference passes to the member. */
void gossip_member_meta(struct gossip *g, uint32_t slot, struct gossip_str *meta);
struct gossip_addr gossip_member_addr(const struct gossip_member *m);
bool gossip_is_ours(const struct gossip_member *m);
void gossip_view_of(const struct gossip *g, uint32_t slot, struct gossip_view *ret);
void gossip_shuffle(struct gossip *g);
/* Picks up to n distinct random members for which want() is true, never this node. Returns how many
 * it picked. */
unsigned gossip_pick(struct gossip *g, unsigned n,
                     bool (*want)(const struct gossip *g, uint32_t slot, uint32_t arg),
                     uint32_t arg, uint32_t *ret_slots);
/* A filter for gossip_pick(): alive members other than `but`. */
bool gossip_want_alive(const struct gossip *g, uint32_t slot, uint32_t but);
void gossip_members_release(struct gossip *g);

/* --- gossip_queue.c --- */

/* Queues a broadcast about the member in `slot`, replacing any queued broadcast about it. `from` is
 * the accuser, or NULL for an alive message. */
void gossip_queue_put(struct gossip *g, uint32_t slot, enum gossip_type kind, uint32_t inc,
                      struct gossip_str *from);
void gossip_queue_drop(struct gossip *g, uint32_t slot);
/* Drops the broadcasts queued before before_ms, which others already know. Suspicions and
 * broadcasts about this node stay. */
void gossip_queue_expire(struct gossip *g, uint64_t before_ms);
/* Adds queued broadcasts of up to `room` bytes to the current packet. */
void gossip_queue_fill(struct gossip *g, size_t room);
/* One round of gossip: sends queued broadcasts to `nodes` random members. */
void gossip_spread(struct gossip *g, unsigned nodes);
void gossip_alive_msg(const struct gossip *g, uint32_t slot, uint32_t inc, struct gossip_msg *ret);

/* --- gossip_state.c: state transitions --- */

/* Handles an alive message: adds or updates the member, or refutes a wrong record of this node. via
 * is the sender's address, or NULL if the record came in another node's member list. */
void gossip_on_alive(struct gossip *g, const struct gossip_msg *m, const struct gossip_addr *via);
void gossip_on_suspect(struct gossip *g, const struct gossip_msg *m);
void gossip_note_death(struct gossip *g, const struct gossip_msg *m);
void gossip_on_dead(struct gossip *g, const struct gossip_msg *m);
void gossip_accuse(struct gossip *g, uint32_t slot, enum gossip_tcp evidence);
void gossip_suspicion_end(struct gossip *g, uint32_t slot);
void gossip_suspicions_due(struct gossip *g);
/* Returns true if the member has been suspect here for at least suspicion_fast_ms, and declaring
 * members dead is not on hold (gossip.hold_ms). */
bool gossip_suspect_for_long(const struct gossip *g, struct str name);
void gossip_health_add(struct gossip *g, int delta);
void gossip_self_changed(struct gossip *g); /* raises and broadcasts our incarnation */

/* --- gossip_probe.c --- */

void gossip_on_ping(struct gossip *g, const struct gossip_msg *m, const struct gossip_addr *from);
void gossip_on_indirect(struct gossip *g, const struct gossip_msg *m,
                        const struct gossip_addr *from);
void gossip_on_ack(struct gossip *g, const struct gossip_msg *m);
void gossip_on_nack(struct gossip *g, const struct gossip_msg *m);
void gossip_on_tcp_ping(struct gossip *g, uint32_t seq, enum gossip_tcp outcome);
void gossip_acks_send(struct gossip *g);
/* Probes a member that another node suspects, if this node is one of the few that a hash selects to
 * check that suspicion. */
void gossip_confirm(struct gossip *g, uint32_t slot);
void gossip_probes_due(struct gossip *g);
uint64_t gossip_probes_deadline(const struct gossip *g);
void gossip_stalled(struct gossip *g, uint64_t lag);
/* Returns true if nothing has arrived from any node for several probe intervals. */
bool gossip_deaf(const struct gossip *g);
/* Returns true if this node, rather than the members it probes, seems to be cut off. This lasts for
 * a minute at most. */
bool gossip_isolated(const struct gossip *g);
void gossip_heard(struct gossip *g); /* records that something has arrived from any node */
void gossip_probes_release(struct gossip *g);

/* --- gossip_pull.c --- */

void gossip_pull_start(struct gossip *g, enum gossip_exchange_kind kind,
                       const struct gossip_addr *to);
/* Merges another node's member list (`body`) into ours. If the list is a reply, `kind` is that of
 * the exchange that we began. If it is the other node's request, `kind` is GOSSIP_X_FREE, and we
 * reply with our own list. */
void gossip_on_pull(struct gossip *g, uint32_t stream, struct str body,
                    enum gossip_exchange_kind kind);
void gossip_pulls_due(struct gossip *g);
uint64_t gossip_pulls_deadline(const struct gossip *g);
void gossip_pulls_init(struct gossip *g);
void gossip_view_differs(struct gossip *g, uint32_t slot);
void gossip_view_matches(struct gossip *g);
/* Exchanges member lists with `who`, an unknown node that has pinged us by name, if we are alone or
 * our list has not changed lately. In that case we and the members we know have probably restarted
 * and forgotten that node, and its own next exchange may be half a minute away. */
void gossip_known_to(struct gossip *g, const struct gossip_addr *who);
/* Exchanges member lists with a member whose message had a different boot id than our record of it.
 * A node that restarts before it is suspected may reuse its old incarnation, so the hashes of the
 * lists would not reveal the restart. The exchange shows the node its outdated record, which it
 * then refutes. */
void gossip_boot_differs(struct gossip *g, uint32_t slot);
void gossip_exchange_done(struct gossip *g, const struct gossip_exchange *x, bool good);
/* The list of lost members, which we try to reconnect to. A member is added when it is declared
 * dead, and dropped when it returns or leaves. */
void gossip_lost_add(struct gossip *g, uint32_t slot);
void gossip_lost_drop(struct gossip *g, struct str name);
/* Emits the effect that saves the addresses of live and lost members, to rejoin after a restart. */
void gossip_remember(struct gossip *g);
void gossip_lost_read(struct gossip *g, struct str text);
void gossip_lost_release(struct gossip *g);

/* --- gossip_user.c --- */

int gossip_user_send(struct gossip *g, const struct gossip_event *ev);
void gossip_note_refusal(struct gossip *g, const struct gossip_addr *addr);
void gossip_on_user(struct gossip *g, struct str bytes);
/* Sends Serf's own leave message to members that run Serf. */
void gossip_serf_leave(struct gossip *g);

#endif
