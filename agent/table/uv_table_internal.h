/*
 * uv_table_internal - declarations that the files of the table's shell share.
 *
 * PERSIST effects are copied into a queue. A pool thread writes all queued records in one
 * transaction, and records that arrive meanwhile form the next, so the disk sees the effects in
 * order. A failed transaction is retried every second, together with newer records. Only the latest
 * record of each row and stream is kept then, so the queue for a failing disk grows no larger than
 * the table.
 *
 * Profile rows of other nodes begin no transaction: the members have them, and send them again
 * after a crash. They are written with the next transaction, which comes within TABLE_LIFE_MS.
 */
#ifndef AGENT_TABLE_UV_TABLE_INTERNAL_H
#define AGENT_TABLE_UV_TABLE_INTERNAL_H

#include "agent/table/sys_table_db.h"
#include "agent/table/uv_table.h"
#include "common/list.h"
#include "common/log.h"

enum {
    TABLE_WATCHES_MAX = 64,
    TABLE_RETRY_MS = 1000,     /* delay before a failed transaction is retried */
    TABLE_LIFE_MS = 60 * 1000, /* how often the database records that this node is alive */
    TABLE_LAZY_MAX = 4096,     /* the most records that wait for a later transaction */
};

/* A copy of a record that waits to be written to disk, in one allocation. */
struct table_kept {
    struct list link;
    struct table_record r;
    uint64_t seq;
    /* The row's identity (type, length of the owner, owner, key), then writer and value. */
    char bytes[];
};

struct table_waiter { /* a writer that waits for its done() callback */
    struct list link;
    uint64_t seq;
    int status;
    bool needs_round; /* once the write is durable, also wait for the members to acknowledge it */
    bool needs_profiles; /* and then for a round that confirms this node's per-origin rows */
    table_done_fn *done;
    void *arg;
};

enum table_later_op { TABLE_LATER_NODE, TABLE_LATER_PUT, TABLE_LATER_REMOVE };

struct table_later { /* a write deferred because it came from a watch callback */
    struct list link;
    enum table_later_op op;
    unsigned type;
    table_done_fn *done;
    void *arg;
    size_t key_n, value_n;
    char bytes[]; /* key, value */
};

struct table_watcher {
    const struct scope *scope;
    unsigned type;
    table_watch_fn *fn;
    void *arg;
};

struct table_shell {
    struct loop *loop;
    struct loop_owner owner;
    struct loop_timer tick, retry, life;
    struct scope scope;
    struct loop_defer answer; /* calls back the waiters in `answers` */
    struct table *core;
    struct table_db *db; /* NULL: nothing is stored */
    table_send_fn *send;
    void *send_arg;
    struct table_watcher watches[TABLE_WATCHES_MAX];
    size_t watches_len;
    table_join_fn *joins[TABLE_TYPES];
    bool telling; /* effects are being carried out: writes wait in `later` */
    bool catching_up;
    bool clock_is_off; /* a warning about the clock was logged */
    struct list later;
    bool closing, had_peer;
    bool has_documents;
    bool documents_due; /* has_documents is not on the disk yet */
    bool was_alone;     /* at startup: this node was never in a cluster, or was its only member */

    struct list kept; /* table_kept records that are not durable yet */
    size_t kept_len;
    uint64_t persist_seq, durable_seq;
    uint64_t urgent_seq; /* the records up to this number may not wait for a later transaction */
    /* A table_waiter moves through these lists in this order: it waits for the disk, for the next
     * confirmation round to begin, for that round to end, and for its done() to be called. */
    struct list waiters, next_round, in_round, answers;
    struct list acks; /* acknowledgements not sent yet, oldest first */
    size_t acks_len;
    uint64_t applies_begun, applies_ended;

    bool writing;     /* a pool thread is writing `batch` */
    bool is_grouping; /* between table_begin_group() and table_end_group() */
    struct table_batch *batch;

    bool life_due;
    int64_t created_ms; /* creation time of a new database, until a batch has stored it; else 0 */
    struct log_limit fail_limit, late_limit;
    uint64_t commits, commit_failures;
    void (*on_closed)(void *arg);
    void *closed_arg;
};

void table_shell_step(struct table_shell *s, struct table_event *ev);

/* --- uv_table_confirm.c --- */
/* If the members' acknowledgements are no longer awaited, schedules the done() callbacks of the
 * writes in that confirmation round, and begins a round for the writes that came since. */
void table_rounds_run(struct table_shell *s);
void table_acks_add(struct table_shell *s, const struct table_effect *fx, uint64_t persist_seq);
/* Sends the acknowledgements that are due, or drops them all if the shell is closing. */
void table_acks_send(struct table_shell *s);

#endif
