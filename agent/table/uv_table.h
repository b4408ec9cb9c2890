/*
 * uv_table - runs the shared table on the loop: a timer for the core's deadline, a database
 * (table.db) for cluster-owned rows, and the sending of messages to members.
 *
 * It uses no sockets: the code that runs the gossip supplies a `send` function, and passes in
 * membership changes and messages. Call everything on the loop's thread. Callbacks come later, from
 * the loop, never inside the call.
 */
#ifndef AGENT_TABLE_UV_TABLE_H
#define AGENT_TABLE_UV_TABLE_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/table/table.h"
#include "common/buf.h"
#include "common/err.h"
#include "common/loop/scope.h"
#include "common/str.h"

struct table_shell;

/* Sends a message; bytes are valid during the call. If `reliable`, use a connection; otherwise it
 * is one datagram of at most TABLE_DIRECT_MAX bytes. A message may be dropped: the protocol
 * recovers. */
typedef void table_send_fn(void *arg, struct str peer, struct str bytes, bool reliable);

struct table_options {
    struct loop *loop;
    const char *dir; /* directory of table.db; "" or NULL: nothing is stored */
    struct str name; /* this node's name */
    uint32_t node_id;
    bool is_restored;    /* table.db is from a backup */
    table_send_fn *send; /* may be NULL, and set later with table_set_send() */
    void *send_arg;
    uint64_t tombstone_ms; /* 0: the default of table.h, as for bytes_per_s */
    uint64_t bytes_per_s;
    uint64_t seed; /* 0: from the kernel */
};

/* Opens the database and loads it synchronously (the loop does not run yet). -EPROTONOSUPPORT: a
 * newer version wrote it; -EBADMSG: it is damaged or not a table.db; or another -Exxx. */
int table_start(const struct table_options *opt, struct table_shell **ret, struct err *e);
/* Writes the pending records to disk, calls the done() of all waiting writes, and frees s. Then
 * on_closed is called from the loop. */
void table_close(struct table_shell *s, void (*on_closed)(void *arg), void *arg);
void table_set_send(struct table_shell *s, table_send_fn *send, void *arg);

/* Returns the core, for reading with table_get(), table_next() and the like. Never step it. */
const struct table *table_core(const struct table_shell *s);
void table_reload(struct table_shell *s, uint64_t tombstone_ms, uint64_t bytes_per_s);

/* Get and set a flag that says that table.db has all job documents, so that no other file needs to
 * be read for them. Once set, the flag becomes durable together with the writes before it. */
bool table_has_documents(const struct table_shell *s);
void table_set_has_documents(struct table_shell *s);

/* Writes one of this node's own rows in memory; per-origin rows also reach the disk soon. Errors
 * are those of table_put_node(), and -ECANCELED while the table is closing. */
int table_write_node(struct table_shell *s, unsigned type, struct str key, struct str value,
                     struct err *e);
/* table_write() and table_remove() change a cluster-owned row. If they return 0, readers see the
 * change at once, and done() is called when it is durable (status 0) or the first try to store it
 * has failed (-EIO, -ENOSPC; it is retried). For a type with is_confirmed, done(0) also waits until
 * the members have stored and applied the row, or TABLE_CONFIRM_MS have passed. They fail as
 * table_put() does, and then do not call done(). done may be NULL. */
typedef void table_done_fn(void *arg, int status);
int table_write(struct table_shell *s, unsigned type, struct str key, struct str value,
                table_done_fn *done, void *arg, struct err *e);
int table_remove(struct table_shell *s, unsigned type, struct str key, table_done_fn *done,
                 void *arg, struct err *e);
/* Stores a cluster-owned row's existing content in a new encoding, without overriding newer writes
 * of other nodes (see table_put_again()). Must not be called from a watch callback. */
int table_rewrite(struct table_shell *s, unsigned type, struct str key, struct str value,
                  struct err *e);
/* Calls done() when all of this node's writes so far are durable and confirmed by the members. If
 * it returns -ECANCELED, done() is not called. With done NULL, the call only sends the
 * writes to all members as soon as they are durable. */
int table_confirm(struct table_shell *s, table_done_fn *done, void *arg);
/* Like table_confirm(), for a node that is about to stop: also publishes the values that wait for
 * their interval, and has the members confirm this node's per-origin rows. */
int table_confirm_all(struct table_shell *s, table_done_fn *done, void *arg);
/* See table_drop_row(). Must not be called from a watch callback. */
int table_drop(struct table_shell *s, unsigned type, struct str owner, struct str key);
/* The writes between these calls reach the disk in one transaction. Call both in the same event of
 * the loop. */
void table_begin_group(struct table_shell *s);
void table_end_group(struct table_shell *s);
/* Cancels all pending done() callbacks that have this arg. */
void table_forget(struct table_shell *s, const void *arg);

/* Called after each step that changed a row, also for this node's own writes. `row` is the new
 * state, or NULL if the row was removed; `old` is the previous state, or NULL if the row is new. A
 * write from inside the callback is deferred until all watches have been called: it returns 0, and
 * reports errors only through its done(). */
typedef void table_watch_fn(void *arg, const struct table_row_view *row,
                            const struct table_row_view *old);
/* Calls fn for every change to rows of this type (0: all types) until the scope ends. The scope is
 * NULL, or a root scope that outlives the table. -ENOBUFS: there are already 64 watches. */
int table_watch(struct table_shell *s, struct scope *scope, unsigned type, table_watch_fn *fn,
                void *arg);
/* Appends the join of two values of one row to `out`, and returns true if `row` lacks something of
 * `old`. A join must be commutative, associative and idempotent. */
typedef bool table_join_fn(const struct table_row_view *row, const struct table_row_view *old,
                           struct buf *out);
/* Makes rows of this cluster-owned type lose no write: whenever a row lacks something of the value
 * that it has replaced, this node writes the join. A delete still wins. A type has one join. */
void table_keep_joined(struct table_shell *s, unsigned type, table_join_fn *join);
/* A watch callback that acts on a changed row asynchronously calls these before and after that
 * work, so that the row is not acknowledged to the node that wrote it too early. Such operations
 * must end in the order in which they began. */
void table_apply_begin(struct table_shell *s);
void table_apply_end(struct table_shell *s);
bool table_is_applying(const struct table_shell *s);

/* Asks a member what its table has; table_read_comparison() gives the outcome. Must not be called
 * from a watch callback. */
void table_catch_up(struct table_shell *s, struct str member);
/* The same for a roll call: the outcome has no covered_ms, and costs two small datagrams. */
void table_call_member(struct table_shell *s, struct str member);

/* The gossip calls these for membership changes and received messages. */
void table_on_member(struct table_shell *s, struct str name, enum table_member state, bool speaks);
void table_on_message(struct table_shell *s, struct str from, struct str bytes, bool is_current);

/* Writes the body of GET /v1/table: {"rows": […], "next": …, "counts": {…}, "sizes": {…}}, with
 * rows sorted by type, owner and key. type 0 means all; `after` is "" or the previous page's
 * "next"; limit is 1 to 1,000. JSON values are shown as they are, other text as a string, and
 * binary values as {"base64": …} of the first 1,024 bytes. Values of private types are omitted.
 * -EINVAL: `after` is not a valid cursor. */
int table_json(const struct table_shell *s, unsigned type, struct str after, size_t limit,
               struct buf *out);
/* Appends the agent_table_… metrics in Prometheus text format. */
void table_metrics(const struct table_shell *s, struct buf *out);

#endif
