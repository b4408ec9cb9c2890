/*
 * table_internal - declarations that the files of the table's core share.
 *
 *   table_types.c        the types' rules and budgets
 *   table_rows.c         rows: memory, the index, the arrays by type
 *   table_stream.c       streams: versions, hashes, inserting and removing a row
 *   table_wire.c         encoding and decoding of messages
 *   table_sync.c         comparing the table with a member's
 *   table_push.c         pushing new rows; choosing partners; rate limits
 *   table_confirm.c      requesting and sending acknowledgements of writes
 *   table_catch_up.c     checking with members that no confirmed write is missing here
 *   table_fallback.c     sending by TCP while datagrams do not arrive
 *   table_apply.c        merging received rows
 *   table_write.c        this node's own writes
 *   table_incarnation.c  restarts, restored disks, wrong clocks, absence, expiry, loading
 *   table.c              creation, steps, lookups, effects
 */
#ifndef AGENT_TABLE_TABLE_INTERNAL_H
#define AGENT_TABLE_TABLE_INTERNAL_H

#include "agent/table/table.h"
#include "common/buf.h"
#include "common/cur.h"
#include "common/heap.h"
#include "common/insist.h"
#include "common/list.h"
#include "common/map.h"
#include "common/rng.h"

enum {
    /* A stream is the numbered sequence of one node's writes of one kind. The kind has these two
     * bits, so each node has four streams. */
    TABLE_KIND_VOLATILE = 1,
    TABLE_KIND_CLUSTER = 2,
    TABLE_KINDS = 4,
    /* A plane is a set of streams with its own hashes, which members compare separately. Plane 0
     * has the stable streams, and plane 1 the volatile ones. */
    TABLE_PLANES = 2,
    TABLE_BUCKETS = 64,
    TABLE_FANOUT = 3,           /* members per push */
    TABLE_PUSH_MS = 200,        /* time between pushes */
    TABLE_SYNC_MS = 500,        /* time between comparisons while something differs */
    TABLE_SYNC_IDLE_MS = 5000,  /* time between comparisons when nothing has differed for long */
    TABLE_ACTIVE_MS = 6000,     /* how long comparisons stay frequent after a difference */
    TABLE_ASK_MS = 1000,        /* a stream is requested at most once in this time */
    TABLE_RECENT = 4,           /* recently changed streams listed in each sync message */
    TABLE_FRESH_MS = 30 * 1000, /* a received row younger than this is forwarded to other members */
    TABLE_SWEEP_MS = 5 * 1000,  /* time between scans for expired rows */
    TABLE_EMPTY_MS = 600 * 1000, /* how long a stream without rows is remembered */
    TABLE_REFUSED_MS = 5 * 1000,
    TABLE_FORGET = 8,         /* rows of types with `forgets` live this many tombstone lifetimes */
    TABLE_REFUSED_LEN = 1024, /* entries of table.refused; a power of two */
    /* A stream is fetched again if this many comparisons in a row found the same version but
     * different rows, and that has lasted for at least TABLE_ODD_MS. */
    TABLE_ODD_TIMES = 3,
    TABLE_ODD_MS = 10 * 1000,       /* see TABLE_ODD_TIMES */
    TABLE_REPLY_BYTES = 256 * 1024, /* size of one message to a member that is far behind */
    TABLE_DIGEST_BYTES = 64 * 1024,
    TABLE_ROW_OVERHEAD = 16,                   /* the allocator's overhead per row */
    TABLE_DIRECT_ROOM = TABLE_DIRECT_MAX - 64, /* bytes of a datagram, less the part headers */
};

enum { TABLE_ROW_DELETED = 1, TABLE_ROW_OWNED = 2 };

struct table_stream;

struct table_row {
    struct list link; /* table_stream.rows */
    struct table_stream *stream;
    uint64_t version;
    uint64_t clock;
    uint32_t hash;
    uint32_t at; /* index in the array of its type */
    uint32_t value_len;
    uint8_t key_len;
    uint8_t type;
    uint8_t flags;
    char bytes[]; /* key, then value */
};
_Static_assert(sizeof(struct table_row) <= 64, "200,000 of them fit");

struct table_stream {
    uint64_t id;
    /* This node has received the stream without a gap up to this version. In a stream that this
     * node writes: the last version written. */
    uint64_t version;
    /* The version that is reported to other nodes. In a stream that this node writes it is the last
     * version that is durable; in other streams it equals `version`. */
    uint64_t report;
    /* if this node writes the stream: its version when this process started */
    uint64_t boot_version;
    uint64_t epoch;   /* node-owned stream: the owner's epoch */
    uint64_t content; /* sum of the hashes of its rows and tombstones */
    uint64_t held;    /* the part of `content` due to own writes that are not durable yet */
    /* what this stream has XORed into its plane's root and bucket hashes; 0: nothing */
    uint64_t hashed;
    struct list rows; /* ascending versions, tombstones too */
    size_t rows_len;
    uint64_t bytes; /* keys and values */
    uint64_t asked_ms, changed_ms, odd_ms;
    struct list bucket; /* table_plane.buckets */
    struct list recent; /* table_plane.recent: most recently changed first */
    struct list hot;    /* table_plane.hot, while there are new rows to push */
    uint64_t hot_base;  /* rows above this version are to be pushed */
    unsigned hot_left;  /* members that have yet to get the push */
    uint8_t odd;        /* consecutive comparisons with equal version but different content */
    uint8_t kind;
    bool own, repair, doubtful;
    uint8_t name_len;
    char name[];
};

struct table_plane {
    uint64_t root;
    uint64_t hashes[TABLE_BUCKETS];
    struct list buckets[TABLE_BUCKETS];
    struct list hot;
    struct list recent;
    struct str busy_with; /* the member from which this plane's differences are being fetched */
    char busy_name[TABLE_NAME_MAX];
    uint64_t busy_ms; /* busy_with is valid until this time */
};

/* A stream and a version of it, as digest, want, confirm and ack messages carry them. */
struct table_entry {
    uint64_t id, version;
    uint32_t content;
};

/* A confirmation round, in which the members acknowledge that they have this node's writes.
 * Describes the running round, or the last one when none is running. */
struct table_round {
    struct table_entry mark; /* the stream and version that members must acknowledge */
    uint64_t base; /* the previous round's mark.version: rows above it are sent with the request */
    uint64_t repeat_ms, deadline_ms;
    size_t awaited; /* members that have not acknowledged yet */
    size_t unasked; /* awaited members that have not been asked yet */
    size_t window;  /* how many awaited members may have an unanswered request */
};

struct table_peer {
    struct table_stream *streams[2]; /* the peer's node-owned streams: [0] stable, [1] volatile */
    size_t up_at;                    /* index in table.up; SIZE_MAX: the peer is down */
    int64_t off_ms;                  /* how far the peer's clock is ahead of ours */
    bool said;                       /* the peer has reported its time, so off_ms is valid */
    struct table_entry ack_due; /* what this peer asked us to acknowledge; version 0: nothing */
    uint64_t covered_ms;        /* with was_current: see struct table_comparison */
    char *goal;                 /* a versions part of this peer that is not covered yet, or NULL */
    size_t goal_len;
    uint64_t goal_ms;
    uint64_t measured_ms; /* when a round trip last measured off_ms; 0: never */
    int64_t measured_off_ms;
    uint64_t off_changed_ms; /* when two messages last disagreed on off_ms */
    int64_t steady_off_ms;   /* off_ms when messages last agreed on it for seconds, or 0 */
    uint64_t heard_ms;       /* of its last message, or when it came up */
    uint64_t requested_ms;   /* of the oldest confirm or query that it has not responded to, or 0 */
    uint64_t next_proposal_ms;
    /* Hashes of where the last large deltas to this peer began, the latest first. */
    uint32_t large_deltas[4];
    unsigned large_repeats; /* of those deltas, since the last new one */
    uint64_t next_large_ms; /* until then it gets deltas only as datagrams */
    /* The Unix time when the peer's long absence began, or 0 if unknown. Valid if is_stale. */
    uint64_t down_ms;
    bool is_stale; /* the peer has reported that it may have missed deletes */
    bool uses_tcp;
    bool was_current, is_current;
    bool awaited; /* our confirmation round waits for this peer's ack */
    bool unasked; /* awaited, but not asked yet because table_round.window was full */
    bool late; /* this peer did not acknowledge in time: confirmation rounds do not wait for it */
    uint8_t name_len;
    char name[];
};

struct table_rows {
    struct table_row **v;
    size_t n, cap;
    size_t deleted;
    uint64_t bytes; /* keys and values of all rows */
    uint64_t own_bytes;
    uint64_t oldest; /* lower bound of the clocks of all rows in v */
};

/* Rate limit of one row: it holds the value that waits for the row's interval, if there is one. */
struct table_staged {
    struct heap_node node; /* in table.staged_heap, ordered by when the row may next be published */
    uint64_t since_ms;     /* if `waits`: since when a value has been waiting */
    uint8_t type;
    bool waits;
    uint8_t key_len; /* length of the row's key in `name` */
    char *value;
    size_t value_len;
    char name[]; /* the key in table.staged: type byte, then the row's key */
};

struct table_bucket { /* a token bucket of bytes that may be sent */
    uint64_t per_s;
    int64_t most;
    int64_t left; /* below 0: a debt */
    uint64_t at_ms;
    uint64_t rest; /* fraction that the last refill left over, in thousandths of a byte */
};

struct table_durable { /* an own write that is not durable yet */
    uint64_t seq;
    uint64_t stream;
    uint64_t version;
    uint64_t put;         /* the new row's hash */
    uint64_t from, taken; /* the replaced row's stream id and hash */
};

struct table {
    struct table_config cfg;
    char name[TABLE_NAME_MAX];
    uint64_t epoch;
    uint64_t clock;
    uint64_t streams_made;
    uint64_t steps; /* calls of table_begin(); a simulator recounts when this has changed */
    uint64_t now_ms;
    int64_t wall_ms; /* this machine's clock plus off_ms */
    int64_t off_ms;  /* how far this machine's clock is behind most members; 0: it is right */
    struct rng rng;

    struct table_row **index;
    size_t index_cap, index_len;
    struct table_rows types[TABLE_TYPES];
    uint64_t bytes;

    struct map streams; /* by id */
    struct table_stream *own[TABLE_KINDS];
    struct table_plane planes[TABLE_PLANES];
    /* Streams loaded after a long absence, whose rows may have been deleted meanwhile. Linked by
     * table_stream.bucket. */
    struct list doubtful;

    struct map peers;
    struct table_peer **up; /* live peers that use the table's protocol */
    size_t up_len, up_cap;
    size_t up_next;
    struct table_round round;

    struct heap staged_heap;
    struct map staged;
    struct table_durable *durable;
    size_t durable_len, durable_cap;
    uint64_t persist_seq;

    struct table_bucket small, bulk;
    struct {
        uint64_t id, until_ms;
    } refused[TABLE_REFUSED_LEN];
    /* counts the received sections (rows of one stream) that had something new */
    uint64_t progress;
    uint64_t busy_ms;  /* when publishing traffic was last high */
    uint64_t empty_ms; /* earliest time when a stream without rows can expire */
    uint64_t next_push_ms, last_push_ms, next_sync_ms, next_sweep_ms;
    uint64_t differ_ms;  /* when a difference was last seen */
    uint64_t idle_syncs; /* comparisons since the table became quiet; each lengthens the interval */
    uint64_t in_step_ms;
    uint64_t equal_ms; /* when a comparison last found no difference */
    bool is_rewriting; /* true while table_put_again() runs */
    bool has_matched;
    bool was_reverted;    /* see table_sizes */
    bool begun;           /* loading from disk is over */
    bool clock_agrees;    /* the last member that reported its time agrees with ours */
    bool stale;           /* down for so long that deletes may have been missed */
    bool has_witness;     /* a member that is not stale was heard, so comparing with one decides */
    bool is_current;      /* table_event.is_current of the last message */
    uint64_t heard_ms;    /* when that message came; 0: none has */
    uint64_t settled_seq; /* persist_seq of the last write that ended a long shutdown */

    struct table_effect *fx;
    size_t fx_len, fx_cap;
    void **garbage; /* memory that this step's effects may point into; freed at the next step */
    size_t garbage_len, garbage_cap;
    uint64_t proposals_ms; /* when a whole burst of proposals of TCP is allowed again */
    struct table_counters counters;
};

static inline struct str table_row_key(const struct table_row *r)
{
    return (struct str){ r->bytes, r->key_len };
}
static inline struct str table_row_value(const struct table_row *r)
{
    return (struct str){ r->bytes + r->key_len, r->value_len };
}
static inline struct str table_stream_name(const struct table_stream *s)
{
    return (struct str){ s->name, s->name_len };
}
static inline struct str table_peer_name(const struct table_peer *p)
{
    return (struct str){ p->name, p->name_len };
}
static inline struct str table_row_owner(const struct table_row *r)
{
    return (r->flags & TABLE_ROW_OWNED) != 0 ? table_stream_name(r->stream) : (struct str){ "", 0 };
}
/* Returns the content hash that nodes compare. It excludes own writes that are not durable yet. */
static inline uint32_t table_stream_reported(const struct table_stream *s)
{
    return (uint32_t)(s->content - s->held);
}
static inline uint64_t table_clock_ms(uint64_t clock)
{
    return clock >> 16;
}

/* Returns true if our clock is known to be right and `clock` lies too far in the future. Any other
 * write wins over a row with such a clock. */
static inline bool table_is_ahead(const struct table *t, uint64_t clock)
{
    return t->clock_agrees && table_clock_ms(clock) > (uint64_t)t->wall_ms + t->cfg.skew_max_ms;
}

/* --- table_types.c --- */
/* like table_type_info(), but returns default limits for an unknown type */
const struct table_type_info *table_limits(unsigned type);
unsigned table_kind_of(const struct table_type_info *i);
uint64_t table_stream_budget(unsigned kind);

/* --- table_rows.c --- */
struct table_row *table_row_find(const struct table *t, unsigned type, struct str owner,
                                 struct str key);
/* Allocates a row that is in no stream or index yet. */
struct table_row *table_row_new(struct table *t, unsigned type, unsigned flags, struct str key,
                                struct str value);
/* Reserves space for one more row in the index and in the type's array. */
void table_row_reserve(struct table *t, unsigned type);
/* Adds a row to the index. r->stream must be set, and table_row_reserve() called. */
void table_row_index(struct table *t, struct table_row *r);
void table_row_unindex(struct table *t, struct table_row *r);
uint64_t table_row_hash(const struct table_row *r); /* the same on every node */
void table_row_view(const struct table_row *r, struct table_row_view *ret);

/* --- table_stream.c --- */
/* Returns the id of the node-owned stream that the node `name` writes in this epoch. */
uint64_t table_stream_id(struct str name, uint64_t epoch, unsigned kind);
struct table_stream *table_stream_find(const struct table *t, uint64_t id);
/* If the stream is cluster-owned and has no rows, schedules the check for its expiry. */
void table_stream_empty(struct table *t, const struct table_stream *s);
/* Creates and registers an empty stream. Returns NULL if there are too many. */
struct table_stream *table_stream_new(struct table *t, uint64_t id, unsigned kind, struct str name);
/* Drops the stream and its remaining rows, with a CHANGED effect for each row. */
void table_stream_drop(struct table *t, struct table_stream *s);
/* Records that the stream changed just now. */
void table_stream_changed(struct table *t, struct table_stream *s);
/* Returns what the stream contributes to the hashes that members compare; 0: nothing. */
uint64_t table_stream_hash(const struct table_stream *s);
/* Updates the hashes that members compare (root and bucket of the stream's plane). Call it after
 * the stream's `report` or content has changed. */
void table_stream_rehash(struct table *t, struct table_stream *s);
static inline bool table_stream_listed(const struct table_stream *s)
{
    return s->hashed != 0;
}
/* Inserts the row into the stream in version order, and removes `old` unless that is NULL. */
void table_row_place(struct table *t, struct table_stream *s, struct table_row *r,
                     struct table_row *old);
/* Removes the row from its stream and the index. It stays readable until the next step. */
void table_row_remove(struct table *t, struct table_row *r);
/* Returns the stream's first row with a version above `version`, or NULL. */
struct table_row *table_stream_after(const struct table_stream *s, uint64_t version);

/* --- table_wire.c --- */
enum table_part {
    TABLE_PART_SYNC = 1,
    TABLE_PART_BUCKETS = 2,
    TABLE_PART_DIGEST = 3,
    TABLE_PART_WANT = 4,
    TABLE_PART_DELTA = 5,
    TABLE_PART_CONFIRM = 6,
    TABLE_PART_ACK = 7,
    TABLE_PART_CREATED = 8, /* precedes a sync part: the sender's created_ms */
    /* 9 and 10 are reserved: release 0.5.0 reads both, and sends 9 after a query */
    TABLE_PART_DOWN = 11, /* precedes a stale sender's sync part: its table_down_ms() */
    TABLE_PART_QUERY = 12,
    TABLE_PART_VERSIONS = 13,
    TABLE_PART_FALLBACK = 14,
    /* precedes a query: the response needs no versions. Release 0.5.0 skips it, and sends them. */
    TABLE_PART_ROLL_CALL = 15,
    TABLE_PART_PRESENT = 16, /* that response */
};
enum { TABLE_WIRE_VERSION = 1, TABLE_FLAG_STALE = 1, TABLE_FLAG_BULK = 1 };

struct table_section { /* in a delta message, the header that precedes one stream's rows */
    unsigned kind;
    bool named;
    uint64_t id, epoch, base, to;
    struct str name;
    uint64_t rows;
};
struct table_wire_row {
    unsigned type, flags;
    uint64_t version, clock;
    struct str key, value;
};

void table_put_varint(struct buf *b, uint64_t v);
uint64_t table_cur_varint(struct cur *c);
/* Initializes b with the header of a message. */
void table_message_begin(struct buf *b);
/* Appends a part with this body to the message. */
void table_part_add(struct buf *b, enum table_part part, const struct buf *body);
void table_put_row(struct buf *b, const struct table_row *r, uint64_t before);
size_t table_row_wire_max(const struct table_row *r);
void table_put_section(struct buf *b, const struct table_stream *s, bool named, uint64_t base,
                       uint64_t to, size_t rows);
size_t table_section_wire_max(const struct table_stream *s);
/* These readers set c->failed if the input is malformed. */
void table_read_section(struct cur *c, struct table_section *ret);
void table_read_row(struct cur *c, const struct table_section *s, uint64_t before,
                    struct table_wire_row *ret);
void table_read_entry(struct cur *c, enum table_part part, struct table_entry *ret);
/* Is the whole message well-formed? */
bool table_message_check(struct str bytes);
bool table_next_part(struct cur *c, enum table_part *ret_part, struct cur *ret_body);

/* --- table_sync.c --- */
void table_put_buckets(struct table *t, struct buf *message, unsigned plane);
void table_sync_tick(struct table *t);
void table_hear_time(struct table *t, struct table_peer *from, uint64_t wall);
/* Where no time has a majority, makes the table use that of the node which is active. */
void table_break_time_tie(struct table *t, const struct table_peer *from, bool is_peer_current);
void table_on_sync(struct table *t, struct table_peer *from, struct cur *c, uint64_t created_ms);
/* Compares a member's bucket hashes with ours, and answers with the stream versions of the buckets
 * that differ. direct: the message was one datagram. */
void table_on_buckets(struct table *t, struct table_peer *from, struct cur *c, bool direct);
void table_on_digest(struct table *t, struct table_peer *from, struct cur *c);
void table_on_want(struct table *t, struct table_peer *from, struct cur *c);
/* Asks the peer for the rows above each entry's version. Skips streams that were requested within
 * the last TABLE_ASK_MS. */
void table_ask(struct table *t, struct table_peer *peer, const struct table_entry *entries,
               size_t n);
void table_differs(struct table *t);

/* Sets the table's time. wall_ms is this machine's clock; passed_ms is the monotonic time since the
 * last step. */
void table_take_time(struct table *t, int64_t wall_ms, int64_t passed_ms);

/* --- table_push.c --- */
void table_hot(struct table *t, struct table_stream *s, uint64_t base);
void table_cold(struct table_stream *s);
/* Appends to b a delta section with as many of the stream's newest rows above version `above` as
 * fit in `room` bytes. Returns false if no row was written. */
bool table_put_news(struct buf *b, const struct table_stream *s, uint64_t above, size_t room);
void table_push_tick(struct table *t);
struct table_peer *table_partner(struct table *t);
/* Returns NULL if the peer is unknown. */
struct table_peer *table_peer_find(const struct table *t, struct str name);
int table_peer_up(struct table *t, struct str name, bool speaks);
void table_peer_down(struct table *t, struct table_peer *p);
void table_peer_reap(struct table *t, struct table_peer *p);
void table_bucket_refill(struct table_bucket *b, uint64_t now_ms);
/* Updates busy_ms if publishing traffic is high. Called at the end of each step. */
void table_look_busy(struct table *t);
/* Returns true if traffic has been low for a while, so that low-priority rows may be published. */
bool table_has_spare(struct table *t);
uint64_t table_interval_ms(const struct table *t, const struct table_type_info *i);
/* Emits a SEND effect. Ownership of the buffer passes to the table. */
void table_send(struct table *t, struct str peer, struct buf *bytes, bool bulk);
/* The same, but the caller chooses between a connection (`reliable`) and a datagram. */
void table_send_by(struct table *t, struct str peer, struct buf *bytes, bool bulk, bool reliable);

/* --- table_fallback.c --- */
/* Call with each confirm or query, also a repeated one. The response resets p->requested_ms. */
void table_expect_response(struct table *t, struct table_peer *p);
void table_check_datagrams(struct table *t, struct table_peer *p); /* with each comparison */
void table_on_fallback(struct table *t, struct table_peer *from, struct cur *c);

/* --- table_confirm.c --- */
void table_confirm_begin(struct table *t, unsigned kind);
void table_confirm_tick(struct table *t);
/* Stops waiting for the peer's ack in the running confirmation round, and clears p->late. */
void table_confirm_release(struct table *t, struct table_peer *p);
/* If the peer is marked `late`, asks it for its acknowledgement again, since it may have caught up.
 * Called for each sync message from the peer. */
void table_confirm_heard(struct table *t, struct table_peer *from);
void table_on_confirm(struct table *t, struct table_peer *from, struct cur *c);
void table_on_ack(struct table *t, struct table_peer *from, struct cur *c);
/* Sends the acknowledgement that the member has asked for (to->ack_due), if this node has the
 * member's rows up to that version. */
void table_acknowledge(struct table *t, struct table_peer *to);

/* --- table_catch_up.c --- */
void table_catch_up_ask(struct table *t, struct str member, bool is_roll_call);
void table_on_query(struct table *t, struct table_peer *from, struct cur *c, bool is_roll_call);
void table_on_present(struct table *t, struct table_peer *from, struct cur *c);
void table_on_versions(struct table *t, struct table_peer *from, struct cur *c);
void table_check_goal(const struct table *t, struct table_peer *p);

/* --- table_apply.c --- */
void table_on_delta(struct table *t, struct table_peer *from, struct cur *c, bool direct);
bool table_is_refused(const struct table *t, uint64_t id);

/* --- table_write.c --- */
/* Returns this node's stream of the kind, and creates it if needed. NULL: too many streams. */
struct table_stream *table_own_stream(struct table *t, unsigned kind);
/* Publishes the stream's last write once it is durable. */
void table_await_disk(struct table *t, struct table_stream *s, const struct table_durable *change);
void table_notify_up_to(struct table *t, struct table_stream *s, uint64_t version);
void table_clock_seen(struct table *t, uint64_t clock);
int table_own_nodes(struct table *t); /* creates this node's node-owned streams */
/* Writes the row's value again with the current time, into this node's own stream. */
void table_renew(struct table *t, const struct table_row *r);
/* Writes a doubtful row or tombstone again, into this node's own stream. Returns 0, or -EPERM for a
 * per-origin row of another node. */
int table_republish(struct table *t, struct table_row *old);
int table_write_seen(struct table *t, struct str key); /* a tombstone of the type TABLE_SEEN */
void table_staged_tick(struct table *t);
void table_staged_free(struct table *t);
void table_on_persisted(struct table *t, uint64_t seq);

/* --- table_incarnation.c --- */
/* Stops writing to this node's stream of this kind, and treats it like another node's from now on.
 * The rows written since this process started move to a new stream. Used when members know more of
 * the stream than we do, because our disk was restored. */
void table_restream(struct table *t, unsigned kind);
/* Raises this node's epoch above `seen`, which another start of this node has used, and moves its
 * node-owned rows to streams of the new epoch. */
void table_epoch_jump(struct table *t, uint64_t seen);
void table_check_clock(struct table *t);
void table_leave_restored_streams(struct table *t);
void table_sweep(struct table *t);
/* Returns true if a row with these flags and this clock has expired. Only tombstones and rows of
 * types with `forgets` expire. */
bool table_expired(const struct table *t, unsigned type, unsigned flags, uint64_t clock);
void table_begin_incarnation(struct table *t); /* ends the loading phase */
/* Ends this node's `stale` state, and drops or republishes its doubtful rows. Called when a member
 * that has missed no delete has the same stable rows. That member's table began at created_ms. */
void table_in_step(struct table *t, uint64_t created_ms);
void table_heard(struct table *t, struct table_peer *from, bool is_stale);
/* Has this node doubtful rows about which a member may know better? */
bool table_awaits_deletes(const struct table *t);
uint64_t table_isolated_ms(const struct table *t); /* see table_sizes.isolated_ms */
/* Returns the Unix time when a long absence of this node began; 0: there was none, or unknown. */
uint64_t table_down_ms(const struct table *t);
/* May a member conclude from this node's hashes which rows were deleted? */
bool table_knows_deletes(const struct table *t);

/* --- table.c --- */
/* Every public function that fills a table_effects calls table_begin() first, which sets the time
 * and discards the previous effects, and table_end() last, which fills *fx. */
void table_begin(struct table *t, uint64_t now_ms, int64_t wall_ms);
void table_end(struct table *t, struct table_effects *fx);
void table_fx_add(struct table *t, const struct table_effect *fx);
void table_garbage(struct table *t, void *p); /* frees p at the next step */
void table_fx_changed(struct table *t, const struct table_row *r, const struct table_row *old);
void table_fx_row(struct table *t, const struct table_row *r, bool drop);
void table_fx_stream(struct table *t, const struct table_stream *s, bool drop);

/* --- table_recount.c --- */

/* For tests: returns NULL, or the first inconsistency in the state (common/recount.h). */
const char *table_recount(const struct table *t);
/* The same for the streams' hashes, which takes longer because it reads every byte of every row. */
const char *table_recount_hashes(const struct table *t);

#endif
