/*
 * uv_store_internal - the store's threads and requests.
 *
 *   uv_store.c     threads, group commit, opening and closing
 *   uv_store_ops.c one pair of functions per operation: on the thread, on the loop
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
    STORE_LAZY_MS = 50, /* a lazy write waits no longer */
    STORE_CROWD = 4,    /* requests of a transaction, from which on the next one gathers */
    STORE_GATHER_US = 2000,
    STORE_WAIT_LIMIT_US = 10000, /* an end waits no longer for others, */
    STORE_WAIT_LIMIT_PART = 16,  /* nor for more than this part of its run's age */
    STORE_BATCH_MAX = 1024,      /* requests of one transaction */
    STORE_SPACE_MS = 1000,       /* between looks at the free space */
    STORE_CHUNK = 256,           /* runs per call of load_unfinished's each() */
    STORE_OUTBOXES = 64,         /* runs of a page of job_store_outboxes() */
    STORE_RETAIN_MAX = 128,      /* runs: some milliseconds */
    STORE_ATTEMPTS_MAX = 1000,
    STORE_STATS_JOBS_MAX = 1000,
};

struct store_request;
/* On the thread: fills in q's results; 0 or -Exxx. May be called twice for one request. */
typedef int store_work_fn(struct job_db *db, struct store_request *q);
/* On the loop: calls the caller's callback. q is freed afterwards. */
typedef void store_done_fn(struct job_store *s, struct store_request *q);

struct store_request {
    struct list link;
    struct scope *scope; /* NULL: none */
    store_work_fn *work;
    store_done_fn *done;
    bool takes_work;        /* refused while the disk is too full */
    uint32_t wait_limit_us; /* its transaction may begin so long after the last one ended */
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
    /* what is asked for */
    struct ulid id;
    struct buf text;                  /* a document */
    struct job_db_version version;    /* of a document that is taken */
    char name[JOB_STORE_KEY_MAX + 1]; /* a job, an idempotency key */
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
    struct job_replica *copies; /* the caller's */
    union {
        struct job_placements *page;
        const struct run *runs;
        struct job_disk *disks;
    } replicas; /* the caller's, too */
    enum job_outbox_level level;
    enum job_outbox_change change;
    struct run_outbox_entry *entries;
    size_t entries_n;
    struct list bodies; /* to be written; they stay the loop's, and the thread only reads them */
    int64_t alone_us;   /* not 0: they are written without a record, at this time */
    struct job_body_key body_key;
    /* what came of it, too */
    struct run *runs; /* accept: the run, the known one; put: the run, its former attempt */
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
    bool own; /* the run is no copy */
    struct job_store_gone *gone;
    struct job_store_batched *batched;
    struct job_store_job_stats *job_stats;
    struct job_store_stats stats;
};

struct store_lane {
    struct job_store *store;
    struct job_db *db;
    bool writes;
    bool joined; /* there is no thread (any more) */
    uv_thread_t thread;
    uv_async_t async;
    uint64_t space_ms; /* the next look */
    uv_mutex_t mutex;  /* guards what follows */
    uv_cond_t cond;
    struct list in;
    struct list out;
    bool closing;
    uint32_t wait_limit_us; /* the least of those in `in` */
    uint64_t done_us;       /* when the last transaction ended */
    bool crowded;           /* the last transaction had many requests */
    bool ended;
    struct job_store_counters counters;
};

enum { STORE_READER, STORE_WRITER };

struct job_store {
    struct loop_owner owner;
    struct job_store_config cfg;
    int dirfd;
    struct store_lane lanes[2];
    _Atomic bool is_full;
    _Atomic uint64_t min_free_bytes;
    /* the loop's */
    bool closing;
    size_t pending;
    size_t max_pending;
    struct list failed; /* requests that no thread took */
    struct loop_defer fail_defer;
    struct list lazy;   /* puts that nobody waits for, one for each run, until they are due */
    struct map lazy_of; /* run's id -> its request in lazy */
    struct loop_timer lazy_timer;
    struct job_bodies *bodies;
    struct loop_timer bodies_timer;
    bool bodies_timer_runs;
    struct job_store_counters counters;
    struct job_store_counters lane_counters[2];
    void (*on_closed)(void *arg);
    void *closed_arg;
};

/* NULL: no memory. */
struct store_request *job_store_request_new(struct scope *scope, store_work_fn *work,
                                            store_done_fn *done, void *arg);
/* The request is the store's from here on. */
void job_store_send(struct job_store *s, struct store_lane *l, struct store_request *q);
/* A put (runs[0] is what is put): to the writer after STORE_LAZY_MS, unless a later put of the same
 * run takes its place. No other put of that run may wait. */
void job_store_send_lazily(struct job_store *s, struct store_request *q);
/* What waits for this run goes to the writer before a request that looks at its record. */
void job_store_lazy_first(struct job_store *s, const struct ulid *id);
/* Before a put of this run: the one that waits becomes this one (lazily: true, all is done), or is
 * dropped for it, or goes first where it has something to tell that this one has not. */
bool job_store_lazy_replace(struct job_store *s, const struct run *run, bool lazily);

/* --- uv_store_bodies.c --- */

int job_store_bodies_open(const char *dir, struct job_bodies **ret, struct err *e);
void job_store_bodies_close(struct job_bodies *b); /* and gives up the store's reference */
bool job_store_has_staged(const struct job_store *s, const struct ulid *id);
/* Moves the staged bodies of q->runs[0] into q. The other two write them, and take them back. */
void job_store_take_staged(struct job_store *s, struct store_request *q);
int job_store_write_bodies(struct job_db *db, struct store_request *q);
void job_store_bodies_written(struct job_store *s, struct store_request *q);
/* Writes staged bodies that are due by then without their records. */
void job_store_flush_bodies(struct job_store *s, uint64_t until_ms);
void job_store_bodies_due(struct loop_timer *t);
/* Rows of this run are deleted: memory has none of its bodies any more. */
void job_store_forget_bodies(struct job_store *s, struct ulid id, uint32_t attempts);

#endif
