/*
 * uv_store - the durable store of a node: runs, job documents, idempotency keys, and small
 * payloads and outputs (uv_store_bodies.h), in one SQLite file.
 *
 * Two threads: a writer that turns all requests that wait into one transaction (group commit; WAL,
 * synchronous=FULL), and a reader with a read-only connection. The loop never waits for the disk.
 * All calls are for the loop's thread; callbacks come later, from the loop, never inside the call,
 * in the order of the requests of each thread. What a callback is given is valid during the
 * callback. A status of 0 for a durable write means: it survives kill -9 and a power cut.
 *
 * A request belongs to the scope that it is given. When the scope ends the request is still carried
 * out, and keeps the scope's memory until then, but its callback is not called. With scope NULL the
 * callback always comes.
 *
 * Reads see every write that was answered before they were asked for.
 *
 * Failures of every request: -ENOSPC (disk full, or less than min_free_bytes: only what takes new
 * work is refused by that floor), -EIO, -ENOMEM, -ECANCELED (the store is closing), -ENOBUFS
 * (max_pending). A failed request changes nothing; those that follow are tried afresh.
 */
#ifndef AGENT_JOBS_UV_STORE_H
#define AGENT_JOBS_UV_STORE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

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
    JOB_STORE_KEY_HOURS = 24, /* how long it is remembered */
    JOB_STORE_REVISIONS = 10, /* the newest of a job, kept although no run refers to them */
    JOB_STORE_VERSION = 6,    /* of the schema */
    /* What an ended run takes of the disk besides its payload, output and log, about: */
    JOB_STORE_RECORD_BYTES = 2048,
    JOB_STORE_ATTEMPT_BYTES = 16384, /* the directory of each attempt that started, */
    JOB_STORE_ROW_BYTES = 1024,      /* or its row, when the output is small */
};

struct job_retention {
    uint64_t age_ms;    /* ended runs older than this go; 0: kept */
    uint64_t failed_ms; /* the same for failed, timed_out and lost ones; less than age_ms: age_ms */
    uint64_t bytes;     /* payload + output + log of ended runs, together, the oldest first whatever
                           became of them; 0: no bound */
};

struct job_store_config {
    const char *dir;         /* exists, ours; holds agent.db */
    uint64_t min_free_bytes; /* store.min_free_bytes */
    size_t max_pending;      /* requests that wait; 0: 65,536 */
    struct job_retention retention;
    uint64_t max_pages; /* tests: PRAGMA max_page_count; 0: none */
};

struct job_store;

/* Opens, checks and migrates at once (the loop does not run yet). -EPROTONOSUPPORT: made by a newer
 * version (nothing was changed); -EBADMSG: not our file, or damaged; -Exxx. */
int job_store_open(struct loop *loop, const struct job_store_config *cfg, struct job_store **ret,
                   struct err *e);
/* Writes what waits (durably), answers it, closes, then calls on_closed from the loop and is gone.
 * Reads that wait are answered with -ECANCELED. */
void job_store_close(struct job_store *s, void (*on_closed)(void *arg), void *arg);
void job_store_set_retention(struct job_store *s, const struct job_retention *keep);
void job_store_set_min_free(struct job_store *s, uint64_t bytes); /* counts within a second */

typedef void job_store_done_fn(void *arg, int status);

/* -- runs -- */

/* known is NULL unless status is -EEXIST, or 0 with replayed. */
typedef void job_store_accept_fn(void *arg, int status, bool replayed, const struct run *known);
/* A new run, its one-off or overriding document (spec: normalised, NULL for a plain run of a
 * registered job) and its idempotency key (empty: none), in one transaction. A key that is known:
 * with the same run->request_hash 0, replayed and the run of then; with another one -EEXIST; in
 * both cases nothing is written. -EALREADY: the id is taken. */
int job_store_accept_run(struct job_store *s, struct scope *scope, const struct run *run,
                         const struct job *spec, struct str key, job_store_accept_fn *fn,
                         void *arg);
/* Writes a run that was accepted. With fn: durable before fn is called. fn NULL: written after
 * 50 ms at the latest, unless another put of the same run comes first and takes its place; in any
 * case in the order of the calls, as far as one run is concerned; a failure is counted only.
 * former: the record of the attempt that ended as this one was queued again (kept for
 * job_store_attempts), or NULL. -ENOENT: no such run. -ESTALE: the store has a newer (epoch,
 * attempt). */
int job_store_put_run(struct job_store *s, struct scope *scope, const struct run *run,
                      const struct run *former, job_store_done_fn *fn, void *arg);

/* run and spec are NULL with an error. spec: the document in force (the run's own, or the job's at
 * that revision); NULL when the job was deleted with its revisions. -EBADMSG: it is not one that
 * this version can read. */
typedef void job_store_run_fn(void *arg, int status, const struct run *run, const struct job *spec);
int job_store_get_run(struct job_store *s, struct scope *scope, struct ulid id,
                      job_store_run_fn *fn, void *arg);
/* The same without the document, whether or not that can be read: spec is NULL. */
int job_store_get_record(struct job_store *s, struct scope *scope, struct ulid id,
                         job_store_run_fn *fn, void *arg);

/* As job_store_get_run(), with the payload if that is a row. All is valid during the callback. */
typedef void job_store_whole_fn(void *arg, int status, const struct run *run,
                                const struct job *spec, struct str payload);
int job_store_get_whole(struct job_store *s, struct scope *scope, struct ulid id,
                        job_store_whole_fn *fn, void *arg);

/* As job_store_put_run() of a retried run that moves to another revision of its job. spec becomes
 * its document in the same transaction. */
int job_store_revise_run(struct job_store *s, struct scope *scope, const struct run *run,
                         const struct run *former, const struct job *spec, job_store_done_fn *fn,
                         void *arg);

/* The column `outbox` of runs and copies. The numbers are stored. */
enum job_outbox_level {
    JOB_OUTBOX_NONE = 0,
    JOB_OUTBOX_CALLED = 1, /* all entries are finished, and call-backs are among them */
    JOB_OUTBOX_OPEN = 2,   /* run_has_open_outbox(): retention keeps the run */
};

enum job_outbox_change { JOB_OUTBOX_ADD, JOB_OUTBOX_MARK }; /* run_outbox_add(), _mark() */
/* As job_store_put_run() of a run that has come to its end, and adds the entries (at most
 * RUN_OUTBOX_MAX) to its outbox in the same transaction. fn gets the stored record, and no spec. */
int job_store_end_run(struct job_store *s, struct scope *scope, const struct run *run,
                      const struct run_outbox_entry *entries, size_t n, job_store_run_fn *fn,
                      void *arg);
/* Changes the outbox of a run of this node's and nothing else of its record, durably. fn gets the
 * stored record, and no spec. No put takes such a change back. -ENOENT. */
int job_store_change_outbox(struct job_store *s, struct scope *scope, struct ulid id,
                            enum job_outbox_change how, const struct run_outbox_entry *entries,
                            size_t n, job_store_run_fn *fn, void *arg);

/* Changes only the progress of an ended run of this node's. -ENOENT; -EBUSY: it has not ended. */
int job_store_set_progress(struct job_store *s, struct scope *scope, struct ulid id,
                           const struct run_progress *progress, job_store_done_fn *fn, void *arg);

/* Who is alive, by the ids that records have. */
struct job_store_members {
    uint32_t self;
    const uint32_t *others;
    size_t others_len;
};
struct job_store_found {
    struct run *runs; /* the newest first; the call-back may change them */
    size_t n;
    bool more;       /* older ones match, too */
    bool incomplete; /* runs that an earlier release stored cannot all be searched yet */
    uint64_t counts[RUN_STATE_COUNT]; /* when the filter asks for them */
};
typedef void job_store_found_fn(void *arg, int status, struct job_store_found *found);
/* One page, of 1 to JOB_STORE_LIST_MAX runs. With members (may be NULL) it has ended runs of owners
 * that are gone, too, where this node is their first live holder. */
int job_store_find(struct job_store *s, struct scope *scope, const struct run_filter *f,
                   const struct job_store_members *members, job_store_found_fn *fn, void *arg);

/* more: these are not all. */
typedef void job_store_runs_fn(void *arg, int status, const struct run *runs, size_t n, bool more);
/* What this node knows of a batch's runs, its own and copies of others', in their order. */
struct job_store_batched {
    uint32_t index; /* from 0 */
    uint32_t attempt;
    enum run_state state;
    int64_t ended_us;
};
typedef void job_store_batched_fn(void *arg, int status, const struct job_store_batched *v,
                                  size_t n);
int job_store_batched(struct job_store *s, struct scope *scope, struct ulid batch, uint32_t len,
                      job_store_batched_fn *fn, void *arg);
/* The records of a run's earlier attempts, the first first. */
int job_store_attempts(struct job_store *s, struct scope *scope, struct ulid id,
                       job_store_runs_fn *fn, void *arg);
/* A page of this node's runs of one level, behind the run with that end (0: it has not ended) and
 * id. JOB_OUTBOX_OPEN: the oldest end first, and in its turn among the writes. JOB_OUTBOX_CALLED:
 * the newest end first. */
int job_store_outboxes(struct job_store *s, struct scope *scope, enum job_outbox_level level,
                       int64_t ended_us, struct ulid id, job_store_runs_fn *fn, void *arg);
/* When attempts of these jobs started, since that moment: of this node's runs, then of its
 * replicas; JOB_STARTS_MAX at most. jobs: names, each with a space before and behind it. */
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
int job_store_starts(struct job_store *s, struct scope *scope, struct str jobs, int64_t since_us,
                     job_store_starts_fn *fn, void *arg);
/* Every run that has not ended, the oldest first, in pieces: each() per piece, then done(). */
int job_store_load_unfinished(struct job_store *s, struct scope *scope, job_store_runs_fn *each,
                              job_store_done_fn *done, void *arg);

/* -- copies of other nodes' runs (agent/jobs/replica.h has the rules) -- */

/* All of v in one request; v stays the caller's and valid until fn. */
int job_store_replicate(struct job_store *s, struct scope *scope, struct job_replica *v, size_t n,
                        job_store_done_fn *fn, void *arg);
/* As job_store_get_whole(). -ENOENT: no copy of it. */
int job_store_get_replica(struct job_store *s, struct scope *scope, struct ulid id,
                          job_store_whole_fn *fn, void *arg);
/* The record of a run of this node's, or else of its copy. It is one read: two would miss a run
 * that is taken over between them. own: status and run are not about a copy. -ENOENT: there is
 * neither. */
typedef void job_store_known_fn(void *arg, int status, const struct run *run, bool own);
int job_store_get_known(struct job_store *s, struct scope *scope, struct ulid id,
                        job_store_known_fn *fn, void *arg);
/* Copies of unfinished runs of one owner, from the first id after `after`. */
int job_store_replicas(struct job_store *s, struct scope *scope, uint32_t owner, struct ulid after,
                       size_t limit, job_store_runs_fn *fn, void *arg);
/* The same of all owners, ordered by owner and id, from the first copy after these two. */
int job_store_all_replicas(struct job_store *s, struct scope *scope, uint32_t after_owner,
                           struct ulid after, size_t limit, job_store_runs_fn *fn, void *arg);
/* The same for the copies of one owner, ended or not, whose outbox is open. */
int job_store_open_replicas(struct job_store *s, struct scope *scope, uint32_t owner,
                            struct ulid after, size_t limit, job_store_runs_fn *fn, void *arg);
/* The copy becomes a run of this node's, with this record. -ENOENT; -ESTALE: the copy has another
 * end than this record, or is not of an earlier epoch any more. */
int job_store_adopt(struct job_store *s, struct scope *scope, const struct run *run,
                    job_store_done_fn *fn, void *arg);
/* A run that was written and is not accepted after all. */
int job_store_forget(struct job_store *s, struct scope *scope, struct ulid id,
                     job_store_done_fn *fn, void *arg);

/* -- claims of keys for the whole cluster -- */

enum job_claim_how {
    JOB_CLAIM_ASK,  /* for `run`, if nobody has it (or `instead_of` has) */
    JOB_CLAIM_SET,  /* for `run`, whoever had it */
    JOB_CLAIM_LOOK, /* changes nothing */
    JOB_CLAIM_DROP, /* `run` gives it back */
};
struct job_claim {
    enum job_claim_how how;
    struct ulid run;
    struct ulid instead_of; /* zero: nobody */
    uint8_t hash[32];       /* of the request */
    int64_t at_us;
    /* What came of it. */
    bool granted;
    bool is_known; /* it was claimed before: by whom */
    struct ulid known;
    uint8_t known_hash[32];
    int64_t known_us;
};
typedef void job_store_claim_fn(void *arg, int status, const struct job_claim *claim);
int job_store_claim(struct job_store *s, struct scope *scope, struct str key,
                    const struct job_claim *claim, job_store_claim_fn *fn, void *arg);

/* -- jobs -- */

/* job is NULL with an error. created: there was none; changed: it differs from the revision before.
 */
typedef void job_store_job_fn(void *arg, int status, const struct job *job, bool created,
                              bool changed);
/* The revision that a job of this name has or last had here; 0: none. It is answered after all
 * earlier writes, and with -ENOSPC when the store takes no new work. */
typedef void job_store_revision_fn(void *arg, int status, uint32_t revision);
int job_store_last_revision(struct job_store *s, struct scope *scope, struct str name,
                            job_store_revision_fn *fn, void *arg);
/* A document of the shared table: it keeps its revision and times, and is the newest here, whatever
 * was. */
int job_store_take_job(struct job_store *s, struct scope *scope, const struct job *job,
                       job_store_job_fn *fn, void *arg);
/* revision 0: the newest. -ENOENT. A job's last JOB_STORE_REVISIONS stay readable by number; older
 * revisions, and those of a deleted job, as long as a run refers to them. */
int job_store_get_job(struct job_store *s, struct scope *scope, struct str name, uint32_t revision,
                      job_store_job_fn *fn, void *arg);
/* By name, from the first after `after`; without those whose documents cannot be read. */
typedef void job_store_jobs_fn(void *arg, int status, const struct job *const *jobs, size_t n,
                               bool more);
int job_store_list_jobs(struct job_store *s, struct scope *scope, struct str after, size_t limit,
                        job_store_jobs_fn *fn, void *arg);
/* Its runs go on. -ENOENT. */
int job_store_delete_job(struct job_store *s, struct scope *scope, struct str name,
                         job_store_done_fn *fn, void *arg);

/* -- housekeeping -- */

/* Forgets ended runs beyond retention, the oldest first, and old keys: so many per call that no
 * other write waits for long. The runs' directories and files are the caller's to remove:
 * attempts tells how many each had. more: call again. */
struct job_store_gone {
    struct ulid id;
    uint32_t attempts;
};
typedef void job_store_gone_fn(void *arg, int status, const struct job_store_gone *gone, size_t n,
                               bool more);
/* tenants: their prefixes, each with a comma behind it. Where the bytes are too many, the oldest
 * runs of the prefix that holds most go. */
int job_store_retain(struct job_store *s, struct scope *scope, int64_t now_us, struct str tenants,
                     job_store_gone_fn *fn, void *arg);

struct job_store_stats {
    uint64_t file_bytes; /* database and log */
    uint64_t runs;       /* records, those of batches among them */
    uint64_t jobs;
    uint64_t by_state[RUN_STATE_COUNT]; /* runs, without the records of batches */
    uint64_t batches[RUN_STATE_COUNT];
    uint64_t kept_bytes; /* of ended runs: payload, output, log, and what each leaves besides */
};
struct job_store_job_stats {
    char job[RUN_JOB_CAP]; /* "": one-offs */
    uint64_t by_state[RUN_STATE_COUNT];
    int64_t last_us; /* created_us of the newest run */
};
/* jobs: the jobs_max (at most 1,000) with the newest runs. Counts are kept up with every write:
 * cheap, but for counting the registered jobs. */
typedef void job_store_stats_fn(void *arg, int status, const struct job_store_stats *stats,
                                const struct job_store_job_stats *jobs, size_t jobs_n);
int job_store_stats(struct job_store *s, struct scope *scope, size_t jobs_max,
                    job_store_stats_fn *fn, void *arg);
/* The same, and `jobs` has only the wanted ones (run_filter_has_job()). */
int job_store_stats_of(struct job_store *s, struct scope *scope, struct str wanted, size_t jobs_max,
                       job_store_stats_fn *fn, void *arg);

struct job_store_counters {
    uint64_t commits;
    uint64_t requests;    /* written by those commits */
    uint64_t lazy_failed; /* lazy writes that were dropped */
    uint64_t commit_us;   /* spent in COMMIT, in all */
    uint64_t commit_max_us;
    size_t pending;
};
void job_store_counters(const struct job_store *s, struct job_store_counters *ret);

/* Is there less free space than min_free_bytes? Looked at by the writer every second, and here
 * while there is. */
bool job_store_is_full(struct job_store *s);

#endif
