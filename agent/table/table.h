/*
 * table - the shared routing table: every node's facts and load, and the cluster's documents. It is
 * the same on every node a few seconds after each write.
 *
 * This core is pure: an event goes in and effects come out. It uses no clock, disk, socket or
 * randomness of its own, so equal seeds and events give equal effects. uv_table.h runs it on the
 * loop and stores its durable part on disk.
 *
 * A row is (type, owner, key) -> value. Values are opaque bytes. There are three kinds of rows:
 *
 *   node-owned     Only the owner, a node, writes the row. It lives in memory and disappears when
 *                  that node restarts (a new epoch) or is reaped from the membership.
 *   cluster-owned  Any node writes the row, and owner is "". The last writer wins by hybrid logical
 *                  clock (48 bits of Unix milliseconds, 16 of counter; the stream id breaks ties).
 *                  Every node stores it on disk. A delete leaves a tombstone that outlives the
 *                  longest absence of a node.
 *   per origin     Stored like a cluster-owned row, but only the owner writes it, and readers add
 *                  up the rows of all origins (profiles). The row outlives its origin.
 *
 * Reconciliation is Scuttlebutt (van Renesse, Dumitriu, Gough, Thomas: "Efficient Reconciliation
 * and Flow Control for Anti-Entropy Protocols", 2008). Each writer numbers its writes in a stream.
 * A node that knows a stream up to version v has all of its current rows up to v, so a difference
 * is one number per stream. A node has a stream for each kind of row, and starts a new one after
 * losing its disk. Rows that were just written or received are pushed to a few members at once. In
 * addition, every node compares its table with a random member's: a root hash, then the hashes of
 * 64 buckets of streams, then the versions of the streams in the buckets that differ. Then the rows
 * are sent, starting with the stream that is furthest behind. Volatile rows (load, profiles) have
 * separate hashes, so that their constant changes never hide a missing document.
 *
 * A writer that must know that the members have its rows requests acknowledgements
 * (TABLE_EV_CONFIRM).
 *
 * Messages may be lost, repeated, reordered or truncated: a message is validated as a whole before
 * any of it is applied, and a stream only grows from the version that is known without a gap.
 */
#ifndef AGENT_TABLE_TABLE_H
#define AGENT_TABLE_TABLE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/err.h"
#include "common/str.h"

/* These numbers appear on the wire and on disk: never reuse one. Release 0.6.0 refuses a whole
 * message that has a type above 31, so such a type is written only when no member runs 0.6.0. */
enum table_type {
    TABLE_CAPABILITY = 1, /* node-owned: the node's facts and capabilities */
    TABLE_LOAD = 2,       /* node-owned: free slots, queue, wait; changes all the time */
    TABLE_IMAGE = 3,      /* node-owned: the images that the node has */
    TABLE_JOB = 8,        /* cluster-owned: job documents */
    TABLE_TOKEN = 9,      /* cluster-owned */
    TABLE_SECRET = 10,    /* cluster-owned */
    TABLE_SCHEDULE = 11,  /* cluster-owned: last firing of a schedule */
    TABLE_PROFILE = 12,   /* per origin: learned cost; changes all the time */
    TABLE_PAUSE = 14,     /* cluster-owned: paused triggers and job queues */
    TABLE_RUNS = 15,      /* node-owned: counts of runs, last failures; changes all the time */
    TABLE_SENSOR = 16,    /* cluster-owned: the state of each sensor */
    TABLE_HISTORY = 17,   /* cluster-owned: what each node did, day by day */
    TABLE_FIRED = 18,     /* cluster-owned: the last run of each trigger */
    TABLE_QUOTA = 19,     /* cluster-owned: joint limits of the jobs with a prefix */
    /* node-owned: the node's use of each quota, and its parents that wait; changes all the time */
    TABLE_QUOTA_USE = 20,
    TABLE_IRON = 21,   /* cluster-owned: schedules created through IronWorker's API (/2) */
    TABLE_TAG = 22,    /* cluster-owned: the digest that a tag names, or when the tag was deleted */
    TABLE_ROSTER = 23, /* cluster-owned: the nodes that belong to the cluster */
    TABLE_HELD = 24, /* node-owned: which of the images that the cluster stores are on this node */
    /* Tombstones that the table writes for itself (table_incarnation.c); no table_type_info(). */
    TABLE_SEEN = 25,
    TABLE_NOTICE = 27,   /* cluster-owned: what the default receiver has been sent */
    TABLE_FIRING = 28,   /* cluster-owned: firings of sensors whose runs are not accepted yet */
    TABLE_DELETED = 29,  /* cluster-owned: the runs that users have deleted */
    TABLE_DECISION = 30, /* cluster-owned: lasting decisions; a key begins with its subject */
    TABLE_FOLD = 31,     /* cluster-owned: the summed profile rows of nodes that have departed */
};

enum {
    TABLE_TYPES = 64,            /* type numbers are below this */
    TABLE_NAME_MAX = 128,        /* bytes of a node's name */
    TABLE_KEY_MAX = 255,         /* bytes of a key; may be empty */
    TABLE_DIRECT_MAX = 1300,     /* largest message that is sent as a datagram */
    TABLE_MESSAGE_MAX = 1 << 20, /* bytes of a message at most; longer ones are refused */
    TABLE_PEERS_MAX = 4096,      /* most members */
    TABLE_STREAMS_MAX = 65536,
    /* the part of a node's budget for TABLE_PROFILE that workflow steps may use */
    TABLE_STEP_PROFILES_BYTES = 256 * 1024,
    TABLE_CONFIRM_MS = 2000,   /* how long a write waits for a member to acknowledge it */
    TABLE_CONFIRM_WINDOW = 64, /* members that are asked to acknowledge at the same time */
};

enum table_ownership { TABLE_OF_NODE, TABLE_OF_CLUSTER, TABLE_PER_ORIGIN };

/* The rules for the rows of one type. They must be the same on every node of a cluster. */
struct table_type_info {
    const char *name; /* for example "job" */
    enum table_ownership ownership;
    bool is_volatile;  /* changes all the time: exchanged with members after all other types */
    bool is_private;   /* values are never shown (GET /v1/table) */
    bool is_confirmed; /* written by users: the write completes when the members have the row */
    /* Writing the current value again gives the row a new clock, so that it wins over an earlier
     * write on the other side of a network split. Set where a user's command can repeat a value. */
    bool writes_equal_value;
    uint32_t value_max; /* bytes of one value */
    /* Budget for keys and values: per node for node-owned and per-origin types, otherwise for the
     * whole cluster. Members of the previous release keep only 8 MiB of a type that is new. */
    uint32_t rows_bytes;
    /* Minimum time between two publications of a row; only the latest value is published. The
     * real interval grows with the cluster, to keep the traffic constant. 0: publish at once. */
    uint32_t interval_ms;
    /* Low priority: a row is delayed while much else is being published, by at most about one
     * second per member. */
    bool yields;
    /* When the budget is used up, this node's oldest rows are evicted to make space. Rows also
     * expire 8 times tombstone_ms after they were written, unless their node is alive and renews
     * them. For node-owned and per-origin types only. */
    bool forgets;
};

/* Returns NULL if there is no such type. */
const struct table_type_info *table_type_info(unsigned type);
/* Returns the number of the type with this name, or 0 if there is none. */
unsigned table_type_of(struct str name);

struct table_config {
    struct str name; /* this node's name; copied */
    uint32_t node_id;
    /* Identifies this start of the node: Unix time in microseconds, greater than at every earlier
     * start. */
    uint64_t epoch;
    uint64_t entropy;          /* from the kernel: makes the ids of this node's streams unique */
    uint64_t seed;             /* seeds the random choice of gossip partners */
    uint64_t hash_k0, hash_k1; /* keys of the index's hash function, from the kernel */
    bool persist; /* true: the caller stores rows (TABLE_FX_PERSIST); false: there is no disk */
    /* The disk is from a backup, so other nodes may have later versions of its own streams. */
    bool is_restored;
    bool is_new;           /* the disk has never been in sync with the cluster */
    uint64_t tombstone_ms; /* Lifetime of a tombstone; must exceed any node's absence. 0: 7 days. */
    uint64_t skew_max_ms;  /* Writes dated further in the future are not accepted yet. 0: 60,000. */
    uint64_t absent_ms;    /* how long this node was down; UINT64_MAX: unknown */
    uint64_t created_ms;   /* Unix time when the cluster's table began; 0: long ago */
    uint64_t isolated_ms;  /* table_sizes.isolated_ms when this node went down */
    uint64_t bytes_per_s;  /* send rate for ordinary traffic; 0: 20,000 */
    /* Send rate for members that are far behind, and for confirmations. 0: 4 MiB. */
    uint64_t bulk_bytes_per_s;
    /* Rows beyond this many bytes are refused and counted. Other nodes' rows of a type with
     * `forgets` are refused beyond half of it. 0: 256 MiB. */
    uint64_t memory_max;
};

struct table;

/* -EINVAL (name empty or too long). */
int table_new(const struct table_config *cfg, struct table **ret, struct err *e);
struct table *table_free(struct table *t); /* NULL is fine; returns NULL */

/* --- rows --- */

/* A row as readers see it. Slices are valid until the next step, write or load. */
struct table_row_view {
    unsigned type;
    struct str owner; /* "" for cluster-owned rows */
    struct str key;
    struct str value;
    struct str writer;  /* the node that wrote it */
    int64_t written_ms; /* Unix time at the writer */
    uint64_t clock;     /* hybrid logical clock: for one key, greater means newer */
    uint64_t version;   /* position in the writer's stream */
};

/* Looks up a row; owner is "" for cluster-owned rows. Returns false if the row does not exist or
 * was deleted. ret may be NULL. */
bool table_get(const struct table *t, unsigned type, struct str owner, struct str key,
               struct table_row_view *ret);

/* Returns true if the row has a tombstone. *ret_ms is the time of the delete (the writer's Unix
 * time). */
bool table_deleted(const struct table *t, unsigned type, struct str owner, struct str key,
                   int64_t *ret_ms);

/* Returns the clock of a cluster-owned row or of its tombstone, or 0 if neither exists. */
uint64_t table_clock_of(const struct table *t, unsigned type, struct str key);

/* Walks the rows of a type, in no particular order. No step, write or load meanwhile.
 *   struct table_walk w = { .type = TABLE_LOAD };
 *   while (table_next(t, &w, &row)) … */
struct table_walk {
    unsigned type;
    struct str owner;  /* only this owner's rows; owner.p NULL: all rows */
    size_t at;         /* 0 at the start */
    bool with_deleted; /* include tombstones, which count in table_bytes() */
};
bool table_next(const struct table *t, struct table_walk *w, struct table_row_view *ret);
size_t table_count(const struct table *t, unsigned type);
/* Returns how much of rows_bytes the rows of a cluster-owned type use. */
uint64_t table_bytes(const struct table *t, unsigned type);

/* --- effects --- */

enum table_effect_type {
    TABLE_FX_SEND, /* send `bytes` to `peer`: over a connection if `reliable`, else as a datagram */
    TABLE_FX_PERSIST, /* write or remove `record` on disk, in the order of the effects */
    TABLE_FX_CHANGED, /* a row was added, changed or removed; `row` or `old` may be absent */
    TABLE_FX_LATE, /* `peer` did not acknowledge a write in time; later writes do not wait for it */
};

/* The disk holds streams and rows. It is valid after any prefix of the sequence of PERSIST
 * effects. */
enum table_record_op { TABLE_STREAM_PUT, TABLE_STREAM_DROP, TABLE_ROW_PUT, TABLE_ROW_DROP };

struct table_record {
    enum table_record_op op;
    uint64_t stream;   /* the stream's id, for streams and rows */
    uint64_t version;  /* STREAM_PUT: the stream is known up to here; ROW_PUT: the row's version */
    unsigned kind;     /* STREAM_PUT: the stream's TABLE_KIND_… bits */
    bool own;          /* STREAM_PUT: this node writes the stream */
    struct str writer; /* STREAM_PUT: the node's name */
    unsigned type;     /* ROW_PUT, ROW_DROP; type, owner and key identify the row */
    struct str owner;
    struct str key;
    struct str value;
    uint64_t clock;
    bool deleted; /* a tombstone */
};

struct table_effect {
    enum table_effect_type type;
    struct str peer; /* SEND */
    struct str bytes;
    bool reliable;
    /* SEND: the message acknowledges a peer's write. The caller must hold it back until all earlier
     * effects are durable and applied. */
    bool is_ack;
    struct table_record record; /* PERSIST */
    bool has_row, has_old;      /* CHANGED */
    struct table_row_view row;  /* absent if the row was removed; `old` then identifies it */
    struct table_row_view old;
};

/* The effects of one call. v and all that it points to stay valid until the next step, write or
 * load. */
struct table_effects {
    const struct table_effect *v;
    size_t n;
    /* number of the latest PERSIST effect; TABLE_EV_PERSISTED reports it back */
    uint64_t persist_seq;
};

/* --- writing --- */

/* These functions fill *fx as table_step() does. now_ms is monotonic, and wall_ms is Unix time.
 * Writing a value that equals the current one does nothing, unless the type has writes_equal_value.
 * e says which limit was reached:
 *   -EINVAL   no such type, wrong ownership for the call, key longer than TABLE_KEY_MAX
 *   -E2BIG    the value is longer than the type's value_max
 *   -EDQUOT   the type's rows_bytes would be exceeded, and the type does not evict old rows
 *   -ENOMEM   memory_max or TABLE_STREAMS_MAX is reached
 * A call that fails does not change the row. */

/* Writes one of this node's own rows. The type must be node-owned or per origin. */
int table_put_node(struct table *t, uint64_t now_ms, int64_t wall_ms, unsigned type, struct str key,
                   struct str value, struct table_effects *fx, struct err *e);
/* Writes a cluster-owned row. It is not published before it is durable (TABLE_EV_PERSISTED). */
int table_put(struct table *t, uint64_t now_ms, int64_t wall_ms, unsigned type, struct str key,
              struct str value, struct table_effects *fx, struct err *e);
/* Like table_put(), but for storing a row's existing content in a new encoding. The row is dated
 * just after the row that it replaces, so any write that this node has not seen yet wins over it.
 */
int table_put_again(struct table *t, uint64_t now_ms, int64_t wall_ms, unsigned type,
                    struct str key, struct str value, struct table_effects *fx, struct err *e);
/* Deletes a cluster-owned row, or one of this node's own rows. -ENOENT: no such row. */
int table_delete(struct table *t, uint64_t now_ms, int64_t wall_ms, unsigned type, struct str key,
                 struct table_effects *fx, struct err *e);
/* Removes a per-origin row of any owner from this node only, without a tombstone. Every node must
 * come to the same decision, because members that keep the row send it again. -ENOENT. */
int table_drop_row(struct table *t, uint64_t now_ms, int64_t wall_ms, unsigned type,
                   struct str owner, struct str key, struct table_effects *fx);
/* Publishes at once the values that their type's interval_ms still holds back. Call it before a
 * clean shutdown. */
void table_flush(struct table *t, uint64_t now_ms, int64_t wall_ms, struct table_effects *fx);

/* --- loading --- */

/* Loads one record from disk. Load all streams, then all rows, before the first step or write.
 * -EBADMSG: the record is invalid and was skipped; loading may continue. -ENOMEM: too many streams.
 */
int table_load(struct table *t, int64_t wall_ms, const struct table_record *record);

/* --- steps --- */

enum table_event_type {
    TABLE_EV_TICK,
    TABLE_EV_MEMBER,    /* `peer` changed to the state `member` */
    TABLE_EV_MESSAGE,   /* `bytes` arrived from `peer` */
    TABLE_EV_PERSISTED, /* all effects up to persist_seq are durable */
    TABLE_EV_CONFIRM,   /* start a round in which members acknowledge this node's durable writes */
    /* ask `peer` whether this node missed a write while it was down or stalled */
    TABLE_EV_CATCH_UP,
    TABLE_EV_ROLL_CALL, /* the same, but only for a sign of life, which fits into a datagram */
    TABLE_EV_CONFIRM_PROFILES, /* like TABLE_EV_CONFIRM, for this node's per-origin rows */
};

enum table_member { TABLE_MEMBER_UP, TABLE_MEMBER_DOWN, TABLE_MEMBER_REAPED };

struct table_event {
    enum table_event_type type;
    uint64_t now_ms; /* monotonic */
    int64_t wall_ms; /* Unix time */
    struct str peer; /* MEMBER, MESSAGE: the member's name */
    enum table_member member;
    /* MEMBER: the peer supports the table's protocol; if false, no messages are exchanged with it
     */
    bool speaks;
    struct str bytes;
    uint64_t persist_seq;
    bool is_current; /* MESSAGE: this node is active, so the sender may rely on its rows */
};

void table_step(struct table *t, const struct table_event *ev, struct table_effects *fx);
/* Returns true while the confirmation round that TABLE_EV_CONFIRM started still waits for a
 * member's acknowledgement. No other round may begin meanwhile. */
bool table_is_confirming(const struct table *t);
/* Returns true if this live member failed to acknowledge a write of this node in time, and has
 * acknowledged none since. */
bool table_is_late(const struct table *t, struct str member);
/* The outcome of TABLE_EV_CATCH_UP. Repeat that event until covered_ms is late enough. */
struct table_comparison {
    /* This node has the cluster-owned rows that the member had at this time, on now_ms's clock. */
    uint64_t covered_ms;
    bool was_current;     /* the member was active then */
    uint64_t answered_ms; /* when the member's last timely response to a query arrived; 0: never */
    bool is_current;      /* the member was active by that response */
    bool is_clock_measured;
    int64_t ahead_ms;       /* how far the member's clock is ahead, if is_clock_measured */
    int64_t heard_ahead_ms; /* the same by its last message, which may have been delayed */
};
struct table_comparison table_read_comparison(const struct table *t, struct str member);
/* Returns how far this machine's clock is behind the majority of the members (negative: ahead), or
 * 0 if the difference is within skew_max_ms. The table uses the majority's time. */
int64_t table_clock_off_ms(const struct table *t);
/* Returns what to add to this machine's clock to get the time of the live member whose clock is
 * furthest ahead, within skew_max_ms. All nodes agree on that time, up to a message's delay. */
int64_t table_clock_lead_ms(const struct table *t);
/* The same for the median of the live members' clocks; of two, the slower one. 0 if this machine's
 * clock is within a second of the median. */
int64_t table_clock_median_ms(const struct table *t);
/* Returns when the next TABLE_EV_TICK is due, on now_ms's clock. */
uint64_t table_deadline_ms(const struct table *t);

/* --- statistics and limits --- */

struct table_counters {
    uint64_t sent_messages, sent_bytes; /* totals */
    /* Parts of the totals: messages sent over connections; bytes that counted against
     * bulk_bytes_per_s. */
    uint64_t sent_reliable, sent_bulk_bytes;
    uint64_t received_messages, received_bytes;
    uint64_t rows_received; /* received rows that were new */
    uint64_t rows_known;    /* received rows that were already known */
    uint64_t refused_malformed;
    uint64_t refused_stranger; /* from or about a node that is no member */
    uint64_t refused_skew;     /* dated too far ahead */
    uint64_t refused_budget;   /* beyond a type's budget, or memory_max */
    uint64_t refused_gap;      /* rows after a gap in a stream; they are fetched again */
    uint64_t unconfirmed;      /* confirmation rounds that timed out waiting for a member */
    uint64_t compares, compares_equal;
    uint64_t repairs; /* streams fetched again because equal versions had different rows */
    /* Streams that this node has started for its own writes: the first ones, and new ones after its
     * disk was restored or its clock was set back. */
    uint64_t streams_begun;
    uint64_t expired; /* expired tombstones, and expired profiles of departed nodes */
};
void table_counters(const struct table *t, struct table_counters *ret);

struct table_sizes {
    size_t rows, tombstones, streams, peers;
    uint64_t bytes; /* memory of the rows, with overhead */
    uint64_t root;  /* hash of the whole table: equal on nodes that are in sync */
    /* Unix time when the cluster's table began: the earliest table_config.created_ms of this node
     * and of the members that it was in sync with. */
    uint64_t created_ms;
    /* No member has seen what this node wrote after this Unix time. 0: it has members. */
    uint64_t isolated_ms;
    /* This node has missed no delete: it was down for no longer than tombstone_ms, or has since
     * synchronized with a member that has missed none. */
    bool settled;
    /* since this process started, some member has had the same non-volatile rows as this node */
    bool has_matched;
    /* Since this process started, a member has shown stable rows that this node once wrote, and
     * that its disk lacked. So the disk is from a backup or a snapshot. */
    bool was_reverted;
    /* Since when comparisons have found no difference (now_ms's clock), or 0. */
    uint64_t in_step_ms;
    uint64_t equal_ms; /* when a comparison last found no difference, or 0 */
};
void table_sizes(const struct table *t, struct table_sizes *ret);
/* Changes these two fields of table_config from now on; neither may be 0. Rows that have expired
 * already, and the check for a long absence at startup, are not affected. */
void table_set_limits(struct table *t, uint64_t tombstone_ms, uint64_t bytes_per_s);

#endif
