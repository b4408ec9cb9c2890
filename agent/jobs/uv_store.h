/*
 * uv_store - the durable store of a node: runs, job documents, idempotency keys, and small
 * payloads and outputs (uv_store_bodies.h), in one SQLite file.
 *
 * There are three threads: a writer that puts all waiting requests into one transaction (group
 * commit; WAL, synchronous=FULL), a reader, and a second reader for long searches. The loop never
 * waits for the disk. Call all functions from the loop's thread. Callbacks run later on the loop,
 * never inside the call, and in the order of each thread's requests. A callback's arguments are
 * valid only during the callback. Status 0 for a durable write means that the data survives kill -9
 * and a power cut.
 *
 * A request belongs to the scope that it is given. If the scope ends, the request is still carried
 * out and keeps the scope's memory alive until then, but its callback is not called. Only a long
 * search is broken off. With a NULL scope the callback is always called.
 *
 * A read sees every write whose callback ran before the read was requested.
 *
 * Any request may fail with -ENOSPC (the disk is full, or a request that adds new work finds less
 * than min_free_bytes free), -EIO, -ENOMEM, -ECANCELED (the store is closing) or -ENOBUFS
 * (max_pending). A failed request changes nothing, and does not affect later requests.
 */
#ifndef AGENT_JOBS_UV_STORE_H
#define AGENT_JOBS_UV_STORE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/claim.h"
#include "agent/jobs/jobs.h"
#include "agent/jobs/replica.h"
#include "agent/jobs/run.h"
#include "agent/jobs/run_filter.h"
#include "agent/jobs/uv_store_bodies.h"
#include "common/err.h"
#include "common/ids.h"
#include "common/loop/scope.h"

enum {
    JOB_STORE_LIST_MAX = 1000,
    JOB_STORE_KEY_MAX = 255,  /* bytes of an idempotency key */
    JOB_STORE_KEY_HOURS = 24, /* how long an idempotency key is remembered */
    JOB_STORE_REVISIONS = 10, /* a job's newest revisions that are kept even if no run uses them */
    JOB_STORE_VERSION = 6,    /* the schema version */
    /* Estimates of the disk space that an ended run takes besides its payload, output and log.
     * First, its record: */
    JOB_STORE_RECORD_BYTES = 2048,
    JOB_STORE_ATTEMPT_BYTES = 16384, /* the directory of each attempt that started */
    /* replaces that directory's estimate if the output is small enough for a database row */
    JOB_STORE_ROW_BYTES = 1024,
    /* Retention leaves tombstones for this many runs whose idempotency keys still hold. */
    JOB_STORE_EXPIRED_MAX = 1000000,
};

struct job_retention {
    uint64_t age_ms; /* ended runs older than this are deleted; 0: no age limit */
    /* The age limit for failed, timed_out and lost runs. A value below age_ms counts as age_ms. */
    uint64_t failed_ms;
    /* The limit on the payloads, outputs and logs of all ended runs together. The oldest runs are
     * deleted first, whatever their state. 0: only the disk's budget limits them. */
    uint64_t bytes;
    uint64_t copies;      /* store.replicas: replicas may take so many times `bytes` */
    uint64_t unread_ms;   /* those limits spare a result that nobody has read for this long */
    uint64_t expired_max; /* for tests; 0: JOB_STORE_EXPIRED_MAX */
};

struct job_store_config {
    const char *dir;         /* an existing directory of ours, for agent.db */
    uint64_t min_free_bytes; /* store.min_free_bytes */
    size_t max_pending;      /* the most requests that may be pending; 0: 65,536 */
    struct job_retention retention;
    uint64_t max_bytes; /* for tests: the size limit of agent.db; 0: no limit */
};

struct job_store;

/* Opens, checks and migrates the database synchronously; call it before the loop runs.
 * -EPROTONOSUPPORT: a newer version made the file, which is left unchanged. -EBADMSG: the file is
 * not ours, or is damaged. Other -Exxx are possible. */
int job_store_open(struct loop *loop, const struct job_store_config *cfg, struct job_store **ret,
                   struct err *e);
/* Completes pending writes durably, calls their callbacks and frees the store; then calls on_closed
 * from the loop. Pending reads fail with -ECANCELED. */
void job_store_close(struct job_store *s, void (*on_closed)(void *arg), void *arg);
void job_store_set_retention(struct job_store *s, const struct job_retention *keep);
void job_store_set_min_free(struct job_store *s, uint64_t bytes); /* applies within a second */

typedef void job_store_done_fn(void *arg, int status);

/* -- runs -- */

/* The callback of job_store_accept_run(). `known` is the earlier run with the same idempotency key;
 * it is set only if status is -EEXIST, or if status is 0 and `replayed` is true. */
typedef void job_store_accept_fn(void *arg, int status, bool replayed, const struct run *known);
/* Writes a new run, its document and its idempotency key in one transaction. spec: the run's
 * document, which takes no space if it equals the job's at the run's revision; NULL stands for that
 * one. key: empty for none. If the key is known, nothing is written and fn gets the earlier run:
 * with status 0 and `replayed` if request_hash is the same, otherwise with -EEXIST. -EALREADY: the
 * id is taken.
 */
void job_store_accept_run(struct job_store *s, struct scope *scope, const struct run *run,
                          const struct job *spec, struct str key, job_store_accept_fn *fn,
                          void *arg);
/* Updates an accepted run. With fn, the write is durable before fn is called. With fn NULL the
 * write is lazy: it starts within 50 ms unless a later put of the same run replaces it, and a
 * failure is only counted. Writes of one run keep their order. former: the record of the attempt
 * that ended when the run was requeued (kept for job_store_attempts()), or NULL. -ENOENT: no such
 * run. -ESTALE: the store has a newer (epoch, attempt). */
void job_store_put_run(struct job_store *s, struct scope *scope, const struct run *run,
                       const struct run *former, job_store_done_fn *fn, void *arg);

/* job_store_get_run() reads a run that this node owns. spec is the run's effective document: its
 * own, or the job's at the run's revision. It is NULL if the job was deleted with its revisions.
 * After an error, run and spec are NULL. -EBADMSG: this version cannot read the document. */
typedef void job_store_run_fn(void *arg, int status, const struct run *run, const struct job *spec);
void job_store_get_run(struct job_store *s, struct scope *scope, struct ulid id,
                       job_store_run_fn *fn, void *arg);
/* Like job_store_get_run(), but does not read the document, so an unreadable document is no error.
 * spec is NULL. */
void job_store_get_record(struct job_store *s, struct scope *scope, struct ulid id,
                          job_store_run_fn *fn, void *arg);

/* Like job_store_get_run(), and also gives the payload if it is stored as a row. The arguments are
 * valid during the callback. */
typedef void job_store_whole_fn(void *arg, int status, const struct run *run,
                                const struct job *spec, struct str payload);
void job_store_get_whole(struct job_store *s, struct scope *scope, struct ulid id,
                         job_store_whole_fn *fn, void *arg);

/* Like job_store_put_run(), for a retried run that moves to another revision of its job. spec
 * becomes the run's document in the same transaction. */
void job_store_revise_run(struct job_store *s, struct scope *scope, const struct run *run,
                          const struct run *former, const struct job *spec, job_store_done_fn *fn,
                          void *arg);

/* How far a run's outbox (the call-backs and job starts that are due when it ends) is processed.
 * The column `outbox` of runs and replicas stores these numbers, so they must not change. */
enum job_outbox_level {
    JOB_OUTBOX_NONE = 0,
    JOB_OUTBOX_CALLED = 1, /* all entries are finished, and at least one is a call-back */
    JOB_OUTBOX_OPEN = 2,   /* an entry is still waiting, so retention keeps the run */
};

/* add entries, update existing ones, or both */
enum job_outbox_change { JOB_OUTBOX_ADD, JOB_OUTBOX_MARK, JOB_OUTBOX_PUT };
/* Like job_store_put_run(), for a run that has ended. Also adds the entries (at most
 * RUN_OUTBOX_MAX) to the run's outbox in the same transaction. fn gets the stored record, and no
 * spec. */
void job_store_end_run(struct job_store *s, struct scope *scope, const struct run *run,
                       const struct run_outbox_entry *entries, size_t n, job_store_run_fn *fn,
                       void *arg);
/* Durably changes only the outbox of a run that this node owns. A later put does not undo the
 * change. fn gets the stored record, and no spec. -ENOENT. */
void job_store_change_outbox(struct job_store *s, struct scope *scope, struct ulid id,
                             enum job_outbox_change how, const struct run_outbox_entry *entries,
                             size_t n, job_store_run_fn *fn, void *arg);

/* Changes only the progress of an ended run that this node owns. -ENOENT; -EBUSY: the run has not
 * ended. */
void job_store_set_progress(struct job_store *s, struct scope *scope, struct ulid id,
                            const struct run_progress *progress, job_store_done_fn *fn, void *arg);

/* The live members, by the 32-bit node ids that records use. */
struct job_store_members {
    uint32_t self;
    const uint32_t *others;
    size_t others_len;
};
struct job_store_found {
    struct run *runs; /* the newest first; the call-back may change them */
    size_t n;
    bool more;       /* there are older matching runs */
    bool incomplete; /* some runs that an earlier release stored are not indexed yet */
    /* The rest is set if the filter asks for counts. A batch counts as its runs. */
    uint64_t counts[RUN_STATE_COUNT];
    struct job_store_failures {
        char job[RUN_JOB_CAP];
        uint64_t runs; /* 0: this entry and the later ones are unused */
        struct ulid newest;
    } failures[256]; /* of the jobs whose failed runs are the newest */
};
typedef void job_store_found_fn(void *arg, int status, struct job_store_found *found);
/* Finds one page of runs; f->limit is 1 to JOB_STORE_LIST_MAX. If `members` is not NULL, the page
 * includes ended runs whose owner is gone and whose first live replica node is this node. */
void job_store_find(struct job_store *s, struct scope *scope, const struct run_filter *f,
                    const struct job_store_members *members, job_store_found_fn *fn, void *arg);

/* Receives a page of n runs. more: further runs follow after these. */
typedef void job_store_runs_fn(void *arg, int status, const struct run *runs, size_t n, bool more);
/* One run of a batch. job_store_batched() lists this node's own runs of the batch in order, then
 * its replicas in order. With the id of one of those runs as `batch` it lists the `len` runs after
 * it, and counts from there. */
struct job_store_batched {
    uint32_t index; /* from 0 */
    uint32_t attempt;
    enum run_state state;
    uint32_t owner; /* of a replica; 0: this node */
    uint16_t batch_retries, batch_ends;
    uint64_t output_bytes, files_bytes;
};
typedef void job_store_batched_fn(void *arg, int status, const struct job_store_batched *v,
                                  size_t n);
void job_store_batched(struct job_store *s, struct scope *scope, struct ulid batch, uint32_t len,
                       job_store_batched_fn *fn, void *arg);
/* Reads the records of a run's earlier attempts, oldest first. */
void job_store_attempts(struct job_store *s, struct scope *scope, struct ulid id,
                        job_store_runs_fn *fn, void *arg);
/* Reads a page of this node's runs whose outbox (pending call-backs and job starts) has this level.
 * The page starts after the run with this ended_us (0 for a run that has not ended) and id.
 * JOB_OUTBOX_OPEN lists the run that ended first at the top, and is executed in order with the
 * writes. JOB_OUTBOX_CALLED lists the run that ended last at the top. */
void job_store_outboxes(struct job_store *s, struct scope *scope, enum job_outbox_level level,
                        int64_t ended_us, struct ulid id, job_store_runs_fn *fn, void *arg);

enum { JOB_STORE_STEPS_MAX = 1000 };
/* Reads the root and the steps of a pipeline, both own runs and replicas, but not the runs of its
 * batches. `more` is set if there are more than JOB_STORE_STEPS_MAX. */
void job_store_read_steps(struct job_store *s, struct scope *scope, struct ulid root,
                          job_store_runs_fn *fn, void *arg);

/* job_store_starts() lists the attempts of `jobs` that started since since_us: first of this node's
 * runs, then of its replicas, at most JOB_STARTS_MAX. jobs: the names, each with a space before and
 * after it. */
enum { JOB_STARTS_MAX = 1048576 };
struct job_start {
    struct ulid run;
    uint32_t attempt;
    uint32_t owner;
    int64_t at_us;
    char job[RUN_JOB_CAP];
    char profile[RUN_PROFILE_CAP];
};
typedef void job_store_starts_fn(void *arg, int status, const struct job_start *v, size_t n);
void job_store_starts(struct job_store *s, struct scope *scope, struct str jobs, int64_t since_us,
                      job_store_starts_fn *fn, void *arg);
/* Loads all runs that have not ended, oldest first. Calls each() for every chunk of runs, then
 * done(). */
void job_store_load_unfinished(struct job_store *s, struct scope *scope, job_store_runs_fn *each,
                               job_store_done_fn *done, void *arg);

/* -- replicas of other nodes' runs (replica.h has the rules) -- */

/* Stores n incoming records in one request, and fills in their results. The caller owns v and must
 * keep it valid until fn is called. */
void job_store_replicate(struct job_store *s, struct scope *scope, struct job_replica *v, size_t n,
                         job_store_done_fn *fn, void *arg);
/* Like job_store_get_whole(), for a replica. -ENOENT: this node has no replica of the run. */
void job_store_get_replica(struct job_store *s, struct scope *scope, struct ulid id,
                           job_store_whole_fn *fn, void *arg);
/* Reads the record of this node's own run, or else its replica. It is a single read, because two
 * reads could miss a run that is taken over between them. own: status and run refer to an own run.
 * -ENOENT: neither exists. */
typedef void job_store_known_fn(void *arg, int status, const struct run *run, bool own);
void job_store_get_known(struct job_store *s, struct scope *scope, struct ulid id,
                         job_store_known_fn *fn, void *arg);
/* Lists the replicas of one owner's unfinished runs, starting after the id `after`. */
void job_store_replicas(struct job_store *s, struct scope *scope, uint32_t owner, struct ulid after,
                        size_t limit, job_store_runs_fn *fn, void *arg);
/* Lists the replicas of all owners' unfinished runs, ordered by owner and id, starting after
 * (after_owner, after). */
void job_store_all_replicas(struct job_store *s, struct scope *scope, uint32_t after_owner,
                            struct ulid after, size_t limit, job_store_runs_fn *fn, void *arg);
/* Like job_store_replicas(), but lists the owner's replicas, ended or not, whose outbox still has a
 * call-back or job start waiting. */
void job_store_open_replicas(struct job_store *s, struct scope *scope, uint32_t owner,
                             struct ulid after, size_t limit, job_store_runs_fn *fn, void *arg);
/* Turns a replica into this node's own run, with the record `run`. -ENOENT: there is no replica.
 * -ESTALE: the replica and `run` disagree on whether or how the run ended, or the replica's epoch
 * is no longer lower. */
void job_store_adopt(struct job_store *s, struct scope *scope, const struct run *run,
                     job_store_done_fn *fn, void *arg);
/* Deletes a run that was written but then could not be accepted. */
void job_store_forget(struct job_store *s, struct scope *scope, struct ulid id,
                      job_store_done_fn *fn, void *arg);

/* -- cluster-wide claims of idempotency keys -- */

typedef void job_store_claim_fn(void *arg, int status, const struct job_claim *claim);
void job_store_claim(struct job_store *s, struct scope *scope, struct str key,
                     const struct job_claim *claim, job_store_claim_fn *fn, void *arg);

/* -- jobs -- */

/* Receives one job. After an error, job is NULL. created: the job did not exist before. changed:
 * the job differs from its previous revision. */
typedef void job_store_job_fn(void *arg, int status, const struct job *job, bool created,
                              bool changed);
/* Gives the current or last revision of the job with this name; 0 if it never existed here. The
 * callback comes after all earlier writes, and gets -ENOSPC if the store accepts no new work. */
typedef void job_store_revision_fn(void *arg, int status, uint32_t revision);
void job_store_last_revision(struct job_store *s, struct scope *scope, struct str name,
                             job_store_revision_fn *fn, void *arg);
/* Stores a job's document that came from the cluster's shared table. It keeps its revision and
 * times, and becomes the newest revision here, whatever was stored before. */
void job_store_take_job(struct job_store *s, struct scope *scope, const struct job *job,
                        job_store_job_fn *fn, void *arg);
/* Stores an earlier revision of a job, and leaves the newest as it is. fn gets no job. */
void job_store_add_revision(struct job_store *s, struct scope *scope, const struct job *job,
                            job_store_job_fn *fn, void *arg);
/* Reads a revision of a job; revision 0 means the newest. -ENOENT. A job's last JOB_STORE_REVISIONS
 * revisions stay readable. Older revisions, and those of a deleted job, stay only while a run
 * refers to them. */
void job_store_get_job(struct job_store *s, struct scope *scope, struct str name, uint32_t revision,
                       job_store_job_fn *fn, void *arg);
/* Lists jobs by name, starting after the name `after`. Jobs with an unreadable document are left
 * out. */
typedef void job_store_jobs_fn(void *arg, int status, const struct job *const *jobs, size_t n,
                               bool more);
void job_store_list_jobs(struct job_store *s, struct scope *scope, struct str after, size_t limit,
                         job_store_jobs_fn *fn, void *arg);
/* Lists a job's revisions with numbers less than `below`, newest first. A deleted job has none. */
void job_store_list_revisions(struct job_store *s, struct scope *scope, struct str name,
                              uint32_t below, size_t limit, job_store_jobs_fn *fn, void *arg);
/* Lists the images of all stored revisions whose documents contain `part`, one on each line. `part`
 * has at most JOB_STORE_KEY_MAX bytes. */
typedef void job_store_images_fn(void *arg, int status, struct str images);
void job_store_list_images(struct job_store *s, struct scope *scope, struct str part,
                           job_store_images_fn *fn, void *arg);
/* Lists the deleted jobs whose last revision has been purged, each as a line "NAME DELETED_US". A
 * job is listed until 30 days after its deletion, or else for about a minute. */
void job_store_list_gone_jobs(struct job_store *s, struct scope *scope, job_store_images_fn *fn,
                              void *arg);
/* Deletes a job. Its existing runs continue. -ENOENT. */
void job_store_delete_job(struct job_store *s, struct scope *scope, struct str name,
                          job_store_done_fn *fn, void *arg);

/* -- housekeeping -- */

/* job_store_retain() deletes ended runs that are beyond retention, oldest first, and expired keys.
 * Each call deletes only a few, so that other writes do not wait long; `more` asks for another
 * call. The caller must remove the directories and files of each deleted run, which had `attempts`
 * attempts. */
struct job_store_gone {
    struct ulid id;
    uint32_t attempts;
};
typedef void job_store_gone_fn(void *arg, int status, const struct job_store_gone *gone, size_t n,
                               bool more);
/* tenants: the job name prefixes of all tenants, each followed by a comma. If the byte limit is
 * exceeded, the prefix with the most bytes loses runs: those of its bulkiest job, or its oldest. */
void job_store_retain(struct job_store *s, struct scope *scope, int64_t now_us, struct str tenants,
                      job_store_gone_fn *fn, void *arg);

/* Notes that a client has read the run's output or files. The next job_store_retain() stores it. */
void job_store_note_read(struct job_store *s, struct ulid id);

/* The jobs that hold too much of the disk, in runs that the last job_store_retain() had to keep. */
enum { JOB_STORE_OVERFLOWS_MAX = 16 };
struct job_store_overflows {
    size_t len;
    struct job_store_overflow {
        char job[RUN_JOB_CAP]; /* "": one-offs */
        uint64_t bytes;
        bool
            is_unfinished; /* a batch or pipeline still needs the runs; otherwise they are unread */
    } v[JOB_STORE_OVERFLOWS_MAX];
};
const struct job_store_overflows *job_store_get_overflows(const struct job_store *s);

struct job_store_stats {
    uint64_t file_bytes; /* the database and its write-ahead log */
    uint64_t runs;       /* all records, including those of batches */
    uint64_t jobs;
    uint64_t by_state[RUN_STATE_COUNT]; /* runs; a batch counts as its runs */
    uint64_t batches[RUN_STATE_COUNT];
    uint64_t kept_bytes; /* ended runs' payloads, outputs, logs and estimated overhead */
};
struct job_store_job_stats {
    char job[RUN_JOB_CAP]; /* "": one-offs */
    uint64_t by_state[RUN_STATE_COUNT];
    int64_t last_us; /* created_us of the newest run */
};
/* job_store_stats() reads the store's size and its counts of runs. `jobs` lists the jobs_max (at
 * most 1,000) jobs with the newest runs. The counts are updated with every write, so reading them
 * is cheap. */
typedef void job_store_stats_fn(void *arg, int status, const struct job_store_stats *stats,
                                const struct job_store_job_stats *jobs, size_t jobs_n);
void job_store_stats(struct job_store *s, struct scope *scope, size_t jobs_max,
                     job_store_stats_fn *fn, void *arg);
/* Like job_store_stats(), but `jobs` lists only the jobs that match `wanted`
 * (run_filter_has_job()). */
void job_store_stats_of(struct job_store *s, struct scope *scope, struct str wanted,
                        size_t jobs_max, job_store_stats_fn *fn, void *arg);

struct job_store_counters {
    uint64_t commits;
    uint64_t requests;    /* requests that succeeded */
    uint64_t lazy_failed; /* failed writes that had no callback to report to */
    uint64_t commit_us;   /* total time spent in COMMIT */
    uint64_t commit_max_us;
    uint64_t excess_bytes; /* of own runs, which retention last had to keep beyond its limit */
    uint64_t replica_room_bytes; /* what retention last found to fit for further replicas */
    uint64_t dropped_keys;       /* tombstones of keys that went early, at JOB_STORE_EXPIRED_MAX */
    size_t pending;
};
void job_store_counters(const struct job_store *s, struct job_store_counters *ret);

/* Is less than min_free_bytes free? The writer checks at most once a second. While the disk is
 * full, this function checks again itself. */
bool job_store_is_full(struct job_store *s);

#endif
