/*
 * uv_store_internal - the store's threads and requests.
 *
 * An operation has a struct of its own, with its arguments and results. It passes that to
 * job_store_read() or job_store_write(), with a function that works on it on a store thread.
 * uv_store.c has the threads and the group commit, and knows no operation but the lazy write.
 */
#ifndef AGENT_JOBS_STORE_UV_STORE_INTERNAL_H
#define AGENT_JOBS_STORE_UV_STORE_INTERNAL_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <uv.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "agent/jobs/uv_store.h"
#include "agent/jobs/uv_store_claims.h"
#include "common/buf.h"
#include "common/insist.h"
#include "common/list.h"
#include "common/loop/loop.h"
#include "common/map.h"
#include "common/mem.h"

enum {
    STORE_LAZY_MS = 50, /* the longest that a write without a callback is held back */
    /* After a transaction with this many requests, the writer waits STORE_GATHER_US to gather more.
     */
    STORE_CROWD = 4,
    STORE_GATHER_US = 2000,
    /* the longest that the write of an ended run waits for other requests to share its transaction
     */
    STORE_WAIT_LIMIT_US = 10000,
    STORE_WAIT_LIMIT_PART = 16, /* that wait is also at most the run's age divided by this number */
    STORE_BATCH_MAX = 1024,     /* the most requests in one transaction */
    STORE_SPACE_MS = 1000,      /* interval between checks of the free disk space */
    STORE_CHUNK = 256,          /* runs per call of load_unfinished's each() */
    STORE_OUTBOXES = 64,        /* runs in one page of job_store_outboxes() */
    STORE_RETAIN_MAX = 128,     /* runs deleted by one request, which takes a few milliseconds */
    STORE_READS_MAX = 65536,    /* runs that wait in job_store.reads; more stay unread */
    STORE_ATTEMPTS_MAX = 1000,
    STORE_STATS_JOBS_MAX = 1000,
    STORE_PAUSE_MS = 250, /* the longest that the searcher waits for a checkpoint */
};

/* The searcher is a second reader, for the searches that take long (uv_store_find.c). */
enum store_lane_id { STORE_READER, STORE_WRITER, STORE_SEARCHER };

/* Runs on a store thread, and puts its results into `op`. Returns 0 or -Exxx. A write may be called
 * more than once. */
typedef int store_work_fn(struct job_db *db, void *op);
typedef void store_free_fn(void *op);

/* Allocates an operation's struct, which job_store_free_op() frees. */
#define STORE_OP(type, ...) \
    ((struct type *)mem_dup(&(struct type){ __VA_ARGS__ }, sizeof(struct type)))

/* Payloads, outputs and samples to write. The loop owns them, and the thread only reads them. */
struct store_bodies {
    struct list list;
    int64_t alone_us; /* if not 0: they are written without a record, at this time */
    bool are_refused; /* the request has succeeded without them */
};

struct store_request {
    struct list link;
    struct scope *scope; /* NULL: none */
    store_work_fn *work;
    void *op;
    store_free_fn *free_op;
    job_store_done_fn *done;
    void *arg;
    struct store_bodies *bodies; /* in `op`; NULL: none */
    bool takes_work; /* the request adds new work, so it is refused while the disk is too full */
    /* How long after the previous transaction this request may wait for others to join it. */
    uint32_t wait_limit_us;
    int status;
};

/* The write of a run's record. */
struct store_put {
    struct run run;
    struct run *former; /* the record of its former attempt; NULL: none */
    struct buf spec;    /* its new document, if any */
    struct store_bodies bodies;
};

/* A copy of a job's name or of an idempotency key. */
struct store_name {
    size_t len;
    char text[JOB_STORE_KEY_MAX];
};

static inline struct store_name store_name_of(struct str s)
{
    struct store_name name = { .len = s.n };

    REQUIRE(s.n <= sizeof name.text);
    memcpy(name.text, s.n != 0 ? s.p : "", s.n);
    return name;
}

static inline struct str store_name_str(const struct store_name *name)
{
    return (struct str){ name->text, name->len };
}

struct store_lane {
    struct job_store *store;
    struct job_db *db;
    bool writes;
    bool joined; /* the thread was joined, or never started */
    uv_thread_t thread;
    uv_async_t async;
    uint64_t space_ms;  /* when to check the free disk space next */
    uint64_t log_bytes; /* the searcher: the write-ahead log's size after its last pause */
    uv_mutex_t mutex;   /* guards the members below */
    uv_cond_t cond;
    struct list in;
    struct list out;
    _Atomic bool closing;   /* a running search reads this without the mutex */
    uint32_t wait_limit_us; /* the smallest wait limit among the requests in `in` */
    uint64_t done_us;       /* when the last transaction ended */
    bool crowded;           /* the last transaction had many requests */
    bool ended;
    struct job_store_counters counters;
};

/* The state of uv_store_health.c. */
struct store_health {
    struct sys_sqlite_watch watch;
    const char *path;   /* of agent.db; the writer's connection owns it */
    size_t writes;      /* requests that the writer has been given and has not answered */
    uint64_t waited_ms; /* how long they have waited since the writer's last answer */
    uint64_t checked_ms;
    uint64_t probed_ms; /* the last probe or failure */
    bool is_suspect;    /* a write has failed since the last probe */
    bool is_probing;
    uint64_t scan_ms;   /* when the pages are checked; UINT64_MAX: they have been */
    struct err failure; /* the last storage error, until a probe succeeds */
    struct err fault;   /* the result of the last check */
};

struct job_store {
    struct loop_owner owner;
    struct job_store_config cfg;
    int dirfd;
    struct store_lane lanes[3];
    _Atomic bool is_full;
    _Atomic uint64_t min_free_bytes;
    /* Only the loop's thread uses the members below. */
    bool closing;
    size_t pending;
    size_t max_pending;
    struct list failed; /* requests that failed before they reached a thread */
    struct loop_defer fail_defer;
    struct list lazy;   /* writes of run records that are held back, at most one for each run */
    struct map lazy_of; /* maps a run's id to its request in `lazy` */
    struct loop_timer lazy_timer;
    struct job_bodies *bodies;
    struct loop_timer bodies_timer;
    bool bodies_timer_runs;
    struct job_store_counters counters;
    struct job_store_counters lane_counters[2];
    struct store_health health;
    struct buf reads; /* struct ulid: the runs of job_store_note_read() that are not stored yet */
    struct job_store_overflows overflows;
    void (*on_closed)(void *arg);
    void *closed_arg;
};

/* Has work(op) called on the reader's or the writer's thread, and then done(arg) and free_op(op) on
 * the loop. Without `done`, a failure is counted. Without `free_op`, the caller owns `op`. All
 * failures go to `done`. */
void job_store_read(struct job_store *s, struct scope *scope, store_work_fn *work, void *op,
                    store_free_fn *free_op, job_store_done_fn *done, void *arg);
void job_store_write(struct job_store *s, struct scope *scope, store_work_fn *work, void *op,
                     store_free_fn *free_op, job_store_done_fn *done, void *arg);
void job_store_free_op(void *op); /* for a struct that owns no further memory */
/* The same in two steps, for a caller that sets further members of the request. */
struct store_request *job_store_request_new(struct scope *scope, store_work_fn *work, void *op,
                                            store_free_fn *free_op, job_store_done_fn *done,
                                            void *arg);
void job_store_send(struct job_store *s, enum store_lane_id lane, struct store_request *q);
/* Holds a request with a struct store_put back for up to STORE_LAZY_MS, so that a later write of
 * the same run can replace it. No other write of that run may be held back. */
void job_store_send_lazily(struct job_store *s, struct store_request *q);
/* If a write of this run's record is held back, sends it to the writer now. Call it before a
 * request that reads the run's record. */
void job_store_lazy_first(struct job_store *s, const struct ulid *id);
/* Deals with a held-back write of this run's record, before a new write. The old write is sent
 * first if it has data that the new one lacks. Otherwise it is dropped, or, if `lazily` is set,
 * updated in place. Returns true in that last case, in which the caller has nothing more to do. */
bool job_store_lazy_replace(struct job_store *s, const struct run *run, bool lazily);

/* Tells uv_store_health.c that the writer has answered a request. */
void job_store_note_write(struct job_store *s, int status);

/* --- uv_store_bodies.c --- */

int job_store_bodies_open(const char *dir, struct job_bodies **ret, struct err *e);
void job_store_bodies_close(struct job_bodies *b); /* also drops the store's reference */
bool job_store_has_staged(const struct job_store *s, const struct ulid *id);
/* Moves the run's unwritten payloads, outputs and samples into *ret. Then job_store_write_bodies()
 * writes them on the store's thread, and job_store_bodies_written() takes them back on the loop. */
void job_store_take_staged(struct job_store *s, const struct ulid *id, struct store_bodies *ret);
int job_store_write_bodies(struct job_db *db, void *bodies);
void job_store_bodies_written(struct job_store *s, struct store_bodies *bodies, int status);
/* Writes the payloads, outputs and samples whose wait for their run's record ends by until_ms,
 * without that record. */
void job_store_flush_bodies(struct job_store *s, uint64_t until_ms);
void job_store_bodies_due(struct loop_timer *t);
/* Removes a run's bodies from memory, because its rows are deleted. */
void job_store_forget_bodies(struct job_store *s, struct ulid id, uint32_t attempts);

#endif
