/*
 * uv_table_internal - the shell of the shared table: what its files share.
 *
 * PERSIST effects are copied; a pool thread writes all that wait as one transaction, and what came
 * meanwhile is the next one: the order on disk is the order of the effects. A transaction that
 * fails is tried again every second, with what came since. Of each row and stream only the last
 * word waits then: so what waits for a disk that takes nothing grows no larger than the table.
 */
#ifndef AGENT_TABLE_UV_TABLE_INTERNAL_H
#define AGENT_TABLE_UV_TABLE_INTERNAL_H

#include "agent/table/sys_table_db.h"
#include "agent/table/uv_table.h"
#include "common/list.h"
#include "common/log.h"

enum {
    TABLE_WATCHES_MAX = 32,
    TABLE_RETRY_MS = 1000,     /* after a transaction that failed */
    TABLE_LIFE_MS = 60 * 1000, /* how exactly the database knows when this node was alive */
};

/* A copy of a record, in one piece of memory. */
struct table_kept {
    struct list link;
    struct table_record r;
    uint64_t seq;
    char bytes[]; /* type, length of the owner, owner, key: what names a row; then the rest */
};

struct table_waiter { /* somebody who wrote */
    struct list link;
    uint64_t seq;
    int status;
    bool needs_round; /* once it is durable, it waits for the members */
    table_done_fn *done;
    void *arg;
};

enum table_later_op { TABLE_LATER_NODE, TABLE_LATER_PUT, TABLE_LATER_REMOVE };

struct table_later { /* a write from inside a watch */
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
    struct loop_defer answer; /* waiters whose time has come */
    struct table *core;
    struct table_db *db; /* NULL: nothing is kept */
    table_send_fn *send;
    void *send_arg;
    struct table_watcher watches[TABLE_WATCHES_MAX];
    size_t watches_len;
    bool telling; /* effects are being carried out: writes wait in `later` */
    bool catching_up;
    bool clock_is_off; /* and it was said */
    struct list later;
    bool closing, had_peer;
    bool has_documents;
    bool documents_due; /* has_documents is not on the disk yet */
    bool was_alone;     /* at the start: never in a cluster, or the only member of it */

    struct list kept; /* not durable yet */
    size_t kept_len;
    uint64_t persist_seq, durable_seq;
    /* A table_waiter goes through these in this order. */
    struct list waiters, next_round, in_round, answers;
    struct list acks; /* held back, the oldest first */
    size_t acks_len;
    uint64_t applies_begun, applies_ended;

    bool writing; /* a pool thread has the batch: */
    struct table_batch *batch;

    bool life_due;
    int64_t created_ms; /* of a database that was empty at the start, until a batch has stored it */
    struct log_limit fail_limit, late_limit;
    uint64_t commits, commit_failures, records_lost;
    void (*on_closed)(void *arg);
    void *closed_arg;
};

void table_shell_step(struct table_shell *s, struct table_event *ev);

/* --- uv_table_confirm.c --- */
/* Answers the writers of a round that is over, and begins the next round. */
void table_rounds_run(struct table_shell *s);
void table_acks_add(struct table_shell *s, const struct table_effect *fx, uint64_t persist_seq);
/* Sends those that are due; drops all when the shell is closing. */
void table_acks_send(struct table_shell *s);

#endif
