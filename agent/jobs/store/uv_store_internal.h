/*
 * uv_store_internal - the store's threads and requests.
 *
 *   uv_store.c      threads, group commit, opening and closing
 *   uv_store_ops.c  two functions for each operation: one runs on a store thread, one on the loop
 */
#ifndef AGENT_JOBS_STORE_UV_STORE_INTERNAL_H
#define AGENT_JOBS_STORE_UV_STORE_INTERNAL_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "agent/jobs/uv_store.h"
#include "agent/jobs/uv_store_claims.h"
#include "common/buf.h"
#include "common/list.h"
#include "common/loop/loop.h"
#include "common/map.h"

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

/* The arguments and results that only job_store_retain() has. */
struct store_retention {
    int dirfd;
    uint64_t min_free_bytes;
    uint64_t excess_bytes, replica_room_bytes, dropped_keys;
    struct job_store_overflows overflows;
    size_t reads_len;
    struct ulid reads[]; /* of job_store_note_read() */
};

struct store_request;
/* Runs on a store thread and fills in q's results. Returns 0 or -Exxx. May be called more than once
 * for the same request. */
typedef int store_work_fn(struct job_db *db, struct store_request *q);
/* Runs on the loop and calls the caller's callback. q is freed afterwards. */
typedef void store_done_fn(struct job_store *s, struct store_request *q);

struct store_request {
    struct list link;
    struct scope *scope; /* NULL: none */
    store_work_fn *work;
    store_done_fn *done;
    bool takes_work; /* the request adds new work, so it is refused while the disk is too full */
    /* How long after the previous transaction this request may wait for others to join it. */
    uint32_t wait_limit_us;
    int status;
    void *arg;
    union {
        job_store_done_fn *done;
        job_store_accept_fn *accept;
        job_store_run_fn *run;
        job_store_runs_fn *runs;
        job_store_found_fn *found;
        job_store_job_fn *job;
        job_store_jobs_fn *jobs;
        job_store_revision_fn *revision;
        job_store_images_fn *images;
        job_store_gone_fn *gone;
        job_store_stats_fn *stats;
        job_store_whole_fn *whole;
        job_store_known_fn *known;
        job_store_claim_fn *claim;
        job_store_keys_fn *keys;
        job_store_batched_fn *batched;
        job_store_starts_fn *starts;
    } fn;
    job_store_runs_fn *each;
    /* The request's arguments. */
    struct ulid id;
    struct buf text;                  /* a document */
    struct job_db_version version;    /* for job_store_take_job() */
    char name[JOB_STORE_KEY_MAX + 1]; /* a job name or an idempotency key */
    uint32_t name_n;
    uint32_t revision;
    struct store_search *search;
    int64_t now_us;
    struct job_retention keep;
    uint64_t bytes;
    size_t limit;
    bool has_former;
    uint32_t owner;
    struct job_claim claim;
    struct job_replica *copies; /* owned by the caller */
    union {
        struct job_placements *page;
        const struct run *runs;
        struct job_disk *disks;
        struct job_replica_hashes *hashes;
        struct job_replica_check *check;
        struct job_evictions *evictions;
        struct job_owed *owed;
    } replicas; /* owned by the caller */
    enum job_outbox_level level;
    enum job_outbox_change change;
    struct run_outbox_entry *entries;
    size_t entries_n;
    /* payloads, outputs and samples to write; the loop owns them, and the thread only reads them */
    struct list bodies;
    int64_t alone_us; /* if not 0: the bodies are written without a record, at this time */
    struct job_body_key body_key;
    /* The request's results. Some also carry arguments. */
    /* For job_store_accept_run(): the new run, then the earlier run with the same idempotency key.
     * For job_store_put_run(): the run, then the record of its former attempt. */
    struct run *runs;
    struct job *job;
    struct body payload;
    struct job_starts starts;
    struct job **jobs;
    size_t jobs_n;
    size_t n;
    bool more;
    bool created;
    bool changed;
    bool replayed;
    bool own; /* the run is this node's own, not a replica */
    struct job_store_gone *gone;
    struct job_store_batched *batched;
    struct job_store_job_stats *job_stats;
    struct job_store_stats stats;
    struct store_retention *retention;
};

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

/* The searcher is a second reader, for the searches that take long (uv_store_find.c). */
enum { STORE_READER, STORE_WRITER, STORE_SEARCHER };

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

/* Allocates a request. Returns NULL if memory runs out. */
struct store_request *job_store_request_new(struct scope *scope, store_work_fn *work,
                                            store_done_fn *done, void *arg);
/* Queues the request for the thread of the lane l. Ownership of q passes
 * to the store. */
void job_store_send(struct job_store *s, struct store_lane *l, struct store_request *q);
/* Holds the write of the record q->runs[0] back for up to STORE_LAZY_MS, so that a later write of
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
/* Moves the unwritten payloads, outputs and samples of the run q->runs[0] into q. Then
 * job_store_write_bodies() writes them on the store's thread, and job_store_bodies_written() takes
 * them back on the loop. */
void job_store_take_staged(struct job_store *s, struct store_request *q);
int job_store_write_bodies(struct job_db *db, struct store_request *q);
void job_store_bodies_written(struct job_store *s, struct store_request *q);
/* Writes the payloads, outputs and samples whose wait for their run's record ends by until_ms,
 * without that record. */
void job_store_flush_bodies(struct job_store *s, uint64_t until_ms);
void job_store_bodies_due(struct loop_timer *t);
/* Removes a run's bodies from memory, because its rows are deleted. */
void job_store_forget_bodies(struct job_store *s, struct ulid id, uint32_t attempts);
/* Does that for each run in q->gone, unless the request has failed. Returns the number of runs. */
size_t job_store_forget_deleted_runs(struct job_store *s, const struct store_request *q);

#endif
