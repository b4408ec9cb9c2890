/*
 * sys_db_internal - synchronous access to the store's database, for the store's own threads. Only
 * one thread at a time may use a connection.
 *
 *   sys_db.c                schema, statements, opening, transactions
 *   sys_db_counters.c       counters: runs by state, and bytes that are kept
 *   sys_db_run.c            runs and idempotency keys
 *   sys_db_body.c           small payloads, outputs and samples
 *   sys_db_job.c            job documents
 *   sys_db_retain.c         retention
 *   sys_db_evict.c          which runs retention deletes first
 *   sys_db_group.c          the pipelines and batches that it deletes whole; which runs were read
 *   sys_db_evicted.c        which nodes have yet to hear of the runs that it has deleted
 *   sys_db_tombstone.c      runs that a user has deleted
 *   sys_db_expired.c        runs that retention has deleted while their keys hold
 *   sys_db_replica.c        replicas of other nodes' runs, claims of keys
 *   sys_db_outbox.c         the outboxes of runs
 *   sys_db_outbox_import.c  imports the pending work of release 0.3.0 into outboxes
 *   sys_db_keys.c           pages of claims and keys
 *   sys_db_index.c          a narrow index row for each run, for searches
 *   sys_db_placement.c      which nodes keep each ended run
 *   sys_db_find.c           lists and counts, statistics
 *   sys_db_batch.c          the runs of a batch
 *   sys_db_start.c          the start times of a job's runs
 *
 * The functions return 0 or -Exxx: -ENOSPC, -ENOMEM, -EBADMSG (damaged), -EROFS, -EBUSY, -EIO.
 */
#ifndef AGENT_JOBS_STORE_SYS_DB_INTERNAL_H
#define AGENT_JOBS_STORE_SYS_DB_INTERNAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/jobs.h"
#include "agent/jobs/run.h"
#include "agent/jobs/uv_store.h"
#include "agent/jobs/uv_store_replicas.h"
#include "common/disk_budget.h"
#include "common/err.h"
#include "common/log.h"
#include "common/str.h"
#include "common/sys/sys_sqlite.h"

enum job_db_statement {
    JOB_ST_READ_BEGIN,
    JOB_ST_WRITE_BEGIN,
    JOB_ST_COMMIT,
    JOB_ST_RUN_ADD,
    JOB_ST_RUN_HEAD,
    JOB_ST_RUN_PUT,
    JOB_ST_RUN_REVISE,
    JOB_ST_RUN_GET,
    JOB_ST_RUN_LIVE,
    JOB_ST_RUN_BATCHED,
    JOB_ST_RUN_UNINDEXED,
    JOB_ST_REPLICA_UNINDEXED,
    JOB_ST_INDEX_ROW_PUT,
    JOB_ST_INDEX_ROW_DELETE,
    JOB_ST_INDEX_ROW_IS_BATCH,
    JOB_ST_INDEX_ROW_OWNER,
    JOB_ST_RUN_DELETE,
    JOB_ST_RUN_OLD_GOOD,
    JOB_ST_REPLICA_OLD_GOOD,
    JOB_ST_PIPELINE_IS_KEPT,
    JOB_ST_ATTEMPT_PUT,
    JOB_ST_ATTEMPTS,
    JOB_ST_ATTEMPTS_DELETE,
    JOB_ST_ATTEMPTS_DELETE_FROM,
    JOB_ST_COUNT_ADD,
    JOB_ST_TOTAL_GET,
    JOB_ST_TOTAL_ADD,
    JOB_ST_KEY_GET,
    JOB_ST_KEY_PUT,
    JOB_ST_KEY_OF_RUN,
    JOB_ST_KEY_OLD,
    JOB_ST_JOB_HEAD,
    JOB_ST_JOB_PUT,
    JOB_ST_JOB_DELETE,
    JOB_ST_JOB_GET,
    JOB_ST_JOB_LIST,
    JOB_ST_JOB_OLD,
    JOB_ST_REVISION_COPY_TO_RUNS,
    JOB_ST_REVISION_PUT,
    JOB_ST_REVISION_GET,
    JOB_ST_REVISION_LIST,
    JOB_ST_REVISION_OLD,
    JOB_ST_REVISION_IMAGES,
    JOB_ST_JOB_GONE,
    JOB_ST_STATS_ALL,
    JOB_ST_STATS_JOBS,
    JOB_ST_STATS_JOB,
    JOB_ST_NEWEST_BETWEEN,
    JOB_ST_COUNT_EMPTY,
    JOB_ST_REPLICA_ADD,
    JOB_ST_REPLICA_PUT,
    JOB_ST_REPLICA_GET,
    JOB_ST_REPLICA_DELETE,
    JOB_ST_RUN_ENDED,
    JOB_ST_REPLICA_ENDED,
    JOB_ST_REPLICAS,
    JOB_ST_REPLICA_BATCHED,
    JOB_ST_REPLICAS_ALL,
    JOB_ST_PLACEMENTS,
    JOB_ST_REPLICA_NODE_FORGET,
    JOB_ST_OWNER_LOST_DISK,
    JOB_ST_LARGE_FILES_PUT,
    JOB_ST_LARGE_FILES_GET,
    JOB_ST_LARGE_FILES_DELETE,
    JOB_ST_DISK_GET,
    JOB_ST_DISK_PUT,
    JOB_ST_DISK_OLD,
    JOB_ST_OWED_PUT,
    JOB_ST_OWED_DELETE,
    JOB_ST_OWED_DELETE_RUN,
    JOB_ST_OWED_DELETE_NODE,
    JOB_ST_OWED_ANY,
    JOB_ST_OWED_LIST,
    JOB_ST_MERGED_PUT,
    JOB_ST_MERGED_COUNT,
    JOB_ST_MERGED_DELETE,
    JOB_ST_CLAIM_GET,
    JOB_ST_CLAIMS,
    JOB_ST_RUN_KEYS,
    JOB_ST_CLAIM_PUT,
    JOB_ST_CLAIM_DROP,
    JOB_ST_CLAIM_OLD,
    JOB_ST_STEP_PUT,
    JOB_ST_STEP_DELETE,
    JOB_ST_STEP_COUNT,
    JOB_ST_STEPS,
    JOB_ST_OUTBOX_GET,
    JOB_ST_OUTBOX_OPEN,
    JOB_ST_OUTBOX_CALLED,
    JOB_ST_OUTBOX_REPLICAS,
    JOB_ST_STARTS_LIVE,
    JOB_ST_STARTS_ENDED,
    JOB_ST_STARTS_BEFORE,
    JOB_ST_STARTS_REPLICAS_LIVE,
    JOB_ST_STARTS_REPLICAS_ENDED,
    JOB_ST_BODY_PUT,
    JOB_ST_BODY_PUT_ALONE,
    JOB_ST_BODY_GET,
    JOB_ST_BODY_HAS,
    JOB_ST_BODY_DROP_ALONE,
    JOB_ST_PAYLOAD_DROP,
    JOB_ST_BODIES_DROP_FROM,
    JOB_ST_BODIES_DELETE,
    JOB_ST_BODIES_OLD,
    JOB_ST_TOMBSTONE_PUT,
    JOB_ST_TOMBSTONE_GET,
    JOB_ST_TOMBSTONE_OLD,
    JOB_ST_EXPIRED_PUT,
    JOB_ST_EXPIRED_LIST,
    JOB_ST_EXPIRED_GET,
    JOB_ST_EXPIRED_OLD,
    JOB_ST_EXPIRED_SURPLUS,
    JOB_ST_RANGE_ATTEMPTS,
    JOB_ST_RANGE_OPEN,
    JOB_ST_GROUP_ROOT,
    JOB_ST_GROUP_UNITS,
    JOB_ST_GROUP_UNIT_RUNS,
    JOB_ST_EVICTED_PUT,
    JOB_ST_EVICTED_LIST,
    JOB_ST_EVICTED_REPLICAS,
    JOB_ST_EVICTED_DELETE,
    JOB_ST_EVICTED_OLD,
    JOB_ST_WAS_READ_GET,
    JOB_ST_WAS_READ_PUT,
    JOB_ST_WAS_READ_UNKNOWN,
    JOB_ST_WAS_READ_DELETE,
    JOB_ST_COUNT_
};

enum { JOB_DB_TALLIES = 64 };

/* In the table run_count, the record of a batch is counted twice: under its state like any record,
 * and under the state's name with this prefix. Release 0.2.0 ignores the prefixed rows. */
#define JOB_DB_BATCHES "batch:"
#define JOB_DB_HAS_FAILED " IN ('failed','timed_out','lost')"

/* The change that the current transaction has accumulated for one row of run_count. */
struct job_db_counters {
    char job[RUN_JOB_CAP];
    uint32_t revision;
    enum run_state state;
    bool batches; /* this is the row whose state has the prefix JOB_DB_BATCHES */
    int64_t n;
    int64_t newest_us; /* the latest created_us of the runs that were added */
};

enum job_db_total_name {
    JOB_DB_KEPT,
    JOB_DB_REPLICAS,
    JOB_DB_UNINDEXED_RUNS,
    JOB_DB_UNINDEXED_REPLICAS,
    JOB_DB_JOBS, /* documents that are not deleted */
    JOB_DB_TOTALS
};

struct job_db {
    struct sys_sqlite sql;
    sqlite3_stmt *st[JOB_ST_COUNT_];
    struct log_limit bad_log;
    int64_t page_bytes; /* the page size of agent.db: 1 KiB, or 4 KiB in older files */
    /* Changes to the counters that are not written yet (sys_db_counters.c). */
    struct job_db_counters tallies[JOB_DB_TALLIES];
    size_t tallies_n;
    int64_t totals[JOB_DB_TOTALS];
    uint64_t counted; /* number of counter changes since opening, for job_db_changes() */
    /* State of retention (sys_db_retain.c). */
    int64_t rest_us; /* when old revisions, deleted jobs and empty counters were last purged */
    /* all remaining runs that ended before this time failed or are spared */
    int64_t passed_us[JOB_DB_TOTALS];
    bool has_shrunk;  /* pages were freed, so the next checkpoint shortens the file */
    bool has_deleted; /* the write-ahead log may hold data of a run that a user has deleted */
    /* Up to this time job_db_find_oldest() skips spared runs, until job_db_shares_rewind(). */
    int64_t spared_us[JOB_DB_TOTALS];
    uint64_t excess_bytes, replica_room_bytes; /* see job_store_counters */
    uint64_t dropped_keys;                     /* by the last job_db_trim_expired_runs() */
    struct job_store_overflows overflows;
    /* The root of the group whose deletion has begun, if is_deleting_group. */
    struct ulid deleted_group;
    bool is_deleting_group;
    /* The most that the disk's budget has allowed ended runs in the minute up to budget_until_us,
     * and in the minute before. */
    uint64_t budget_peaks[2];
    int64_t budget_until_us;
    int64_t no_room_us; /* since when the disk has had no room; 0: it has */
    /* Bytes for each job (sys_db_evict.c); NULL: not counted yet. */
    struct job_db_shares *shares[JOB_DB_TOTALS];
};

/* --- sys_db.c --- */

/* Opens a connection. The writer creates and migrates the file; other connections are query-only.
 * max_bytes: 0 for no limit. */
int job_db_open(const char *dir, bool writer, uint64_t max_bytes, struct job_db **ret,
                struct err *e);
struct job_db *job_db_close(struct job_db *db); /* NULL is fine; returns NULL */
/* Begins a write transaction, with no counter changes pending. */
int job_db_begin_write(struct job_db *db);
int job_db_commit(struct job_db *db);
/* The statements between these two see one state of the database, whatever is written meanwhile. */
int job_db_begin_read(struct job_db *db);
void job_db_end_read(struct job_db *db);
/* Is a transaction open? SQLite ends one by itself after some failures. */
bool job_db_in_transaction(const struct job_db *db);
uint64_t job_db_file_bytes(struct job_db *db);
/* The write-ahead log is cut back to this size whenever it starts anew. */
enum { JOB_DB_LOG_BYTES = 16 * 1024 * 1024 };
uint64_t job_db_read_log_size(struct job_db *db);

static inline void job_db_bind_id(struct sys_sqlite_use *u, const struct ulid *id)
{
    sys_sqlite_bind_blob(u, (struct str){ (const char *)id->b, sizeof id->b });
}

/* --- sys_db_evict.c: `pool` is JOB_DB_KEPT (own runs) or JOB_DB_REPLICAS --- */

/* Adds `bytes` to the stored size of own runs or of replicas (`pool`), and to the job's share in
 * it. ended_us: of the run that was written; 0 for a deletion. */
void job_db_add_bytes(struct job_db *db, enum job_db_total_name pool, const char *job,
                      int64_t ended_us, int64_t bytes);
/* Lists in `gone` the runs that ended by until_us. For replicas, gone[].attempts is not filled in.
 */
int job_db_find_oldest(struct job_db *db, enum job_db_total_name pool, int64_t until_us,
                       struct job_store_gone *gone, size_t limit, size_t *ret_n);
struct job_db_eviction {
    struct str tenants;      /* as for job_store_retain() */
    uint64_t bytes_max;      /* 0: no limit */
    int64_t unread_after_us; /* unread own runs that ended later must stay */
    int64_t fresh_after_us;  /* so must bulky ones, even without a result */
    int64_t read_after_us;   /* own runs whose result was read later must stay */
    bool is_disk_short;      /* the disk's budget is nearly used up */
};
/* If the own runs or the replicas (`pool`) exceed the limit, lists the next runs to delete in
 * `gone`. The caller must delete them, and calls again until none are listed. That last call for
 * own runs sets db->overflows. For replicas, gone[].attempts is not filled in. */
int job_db_evict(struct job_db *db, enum job_db_total_name pool, const struct job_db_eviction *how,
                 struct job_store_gone *gone, size_t limit, size_t *ret_n);
/* Like job_db_shares_rewind(), for the own runs of one job. */
void job_db_rewind_share(struct job_db *db, struct str job);
/* Makes the next eviction reconsider the runs that could not be deleted earlier. */
void job_db_shares_rewind(struct job_db *db);
void job_db_shares_forget(struct job_db *db, enum job_db_total_name pool);
/* The bytes of own runs that job_db_evict() spares for callers that may yet come: for seconds, or
 * for up to an hour after an adoption. */
int64_t job_db_count_awaited_bytes(const struct job_db *db);

/* --- sys_db_group.c: own runs only --- */

enum job_db_group_state {
    JOB_DB_GROUP_MAY_GO,
    JOB_DB_GROUP_OPEN,    /* a run has not ended, or has an open outbox */
    JOB_DB_GROUP_UNREAD,  /* nobody has read a result that ended after unread_after_us */
    JOB_DB_GROUP_ADOPTED, /* only a former owner could know whether such a result was read */
};
int job_db_find_group(struct job_db *db, const struct ulid *id, struct ulid *ret_root,
                      bool *ret_is_alone);
int job_db_judge_group(struct job_db *db, const struct ulid *root, int64_t unread_after_us,
                       enum job_db_group_state *ret);
/* Lists the next runs of the group to delete, and none if it meets an open run. */
int job_db_list_group(struct job_db *db, const struct ulid *root, struct job_store_gone *gone,
                      size_t limit, size_t *ret_n);
int job_db_note_read(struct job_db *db, const struct ulid *id, int64_t now_us);
/* Has a client read the run's output or files after after_us? With 0: ever. False on an error. */
bool job_db_was_read(struct job_db *db, const struct ulid *id, int64_t after_us);
/* Notes that a former owner of the run may have seen a read. */
int job_db_note_unknown_read(struct job_db *db, const struct ulid *id);
int job_db_forget_read(struct job_db *db, const struct ulid *id);

/* --- sys_db_counters.c --- */

/* Adds n, which may be negative, to the count of runs for this job, revision and state. created_us:
 * the creation time of a run that is added. */
int job_db_count(struct job_db *db, const char *job, uint32_t revision, enum run_state state,
                 bool is_batch, int n, int64_t created_us);
/* Recounts JOB_DB_JOBS when the file is opened, because release 0.2.0 does not maintain that total.
 */
int job_db_count_jobs(struct job_db *db);
void job_db_add_total(struct job_db *db, enum job_db_total_name which, int64_t bytes);
int job_db_total(struct job_db *db, enum job_db_total_name which, int64_t *ret);
/* Writes the pending counter changes. Call it before COMMIT, and before anything that reads
 * run_count. */
int job_db_settle(struct job_db *db);
/* Discards the pending counter changes, for example after a rollback. */
void job_db_unsettle(struct job_db *db);
/* Returns a number that grows with each written row and each counter change. */
uint64_t job_db_changes(const struct job_db *db);

/* --- sys_db_run.c --- */

int job_db_accept(struct job_db *db, const struct run *run, struct str spec, struct str key,
                  bool *ret_replayed, struct run *ret_known);
int job_db_put(struct job_db *db, const struct run *run, const struct run *former);
/* Stores an end that the run had before the disk was restored, and forgets later attempts. */
int job_db_put_earlier_end(struct job_db *db, const struct run *run);
/* Gives a stored run the revision of this record, and spec as its own document. */
int job_db_revise(struct job_db *db, const struct run *run, struct str spec);
/* Reads a run and its document. The caller frees *ret_spec, which is NULL if there is no document.
 * If ret_spec is NULL, the document is not read. */
int job_db_get(struct job_db *db, const struct ulid *id, struct run *ret, struct job **ret_spec);
int job_db_live(struct job_db *db, const struct ulid *after, size_t limit, struct run *runs,
                size_t *ret_n, bool *ret_more);
/* The result of job_db_starts(): the attempts that started since the given time, in no particular
 * order. */
struct job_starts {
    struct job_start *v;
    size_t n, cap;
};
int job_db_starts(struct job_db *db, struct str jobs, int64_t since_us, struct job_starts *ret);
int job_db_attempts(struct job_db *db, const struct ulid *id, size_t limit, struct run *runs,
                    size_t *ret_n);
int job_db_delete_run(struct job_db *db, const struct ulid *id);
/* Deletes the other rows of runs whose records were deleted. */
int job_db_delete_belongings(struct job_db *db, const struct job_store_gone *gone, size_t n);
/* Replaces *outbox (a run's pending call-backs and job starts) with the one in the run's stored
 * record, if that is newer. */
int job_db_outbox_get(struct job_db *db, const struct ulid *id, struct run_outbox *outbox);
enum job_outbox_level job_db_outbox_level(const struct run *r);
enum { JOB_DB_RECORD_MAX = 64 * 1024 };
/* Appends the run's record to `out`, in its stored form. */
int job_db_record(const struct run *r, struct buf *out);
/* Parses the record in this column of a row. -EBADMSG. */
int job_db_read_run(struct sys_sqlite_use *u, int column, struct run *ret);
/* Parses the records in the first column of up to `limit` rows, then ends the statement. *ret_more
 * (may be NULL) is set if there was another row. */
int job_db_read_runs(struct sys_sqlite_use *u, size_t limit, struct run *runs, size_t *ret_n,
                     bool *ret_more);

/* --- sys_db_body.c --- */

/* Writes a payload, output or samples row. A non-zero alone_us means that no run record is written
 * with it. The row is then marked with that time, unless this node owns the run or a replica has
 * brought the same body. job_db_body_drop_alone() and job_db_bodies_retain() delete such marked
 * rows. */
int job_db_body_put(struct job_db *db, const struct job_body_key *key, struct str bytes,
                    int64_t alone_us);
int job_db_body_drop_alone(struct job_db *db, const struct job_body_key *key);
int job_db_bodies_retain(struct job_db *db, int64_t cutoff_us);
/* Reads a body. With ret NULL it only tests whether the row exists. -ENOENT. */
int job_db_body_get(struct job_db *db, const struct job_body_key *key, struct body *ret);
/* Deletes the run's outputs and samples from this attempt on. Used when another owner's record
 * replaces the record that they came with. */
int job_db_bodies_drop_from(struct job_db *db, const struct ulid *id, uint32_t attempt);
/* Deletes a run's bodies and its row in `step`, unless the run or its replica is still here. */
int job_db_bodies_delete(struct job_db *db, const struct ulid *id);

/* --- sys_db_index.c, sys_db_find.c --- */

enum { JOB_DB_OWN = 0 }; /* the owner in an index row of this node's own run */
int job_db_index_row_put(struct job_db *db, uint32_t owner, const struct run *run);
/* Sets *ret if this node owns the run and it is a batch. */
int job_db_index_row_is_batch(struct job_db *db, const struct ulid *id, bool *ret);
int job_db_index_row_delete(struct job_db *db, uint32_t owner, const struct ulid *id);
/* Called when the writer opens the file. Deletes all index rows if an older release has written
 * runs without them. */
int job_db_index_rows_check(struct job_db *db);
/* Creates some of the missing index rows. Sets *ret_more if more are missing. */
int job_db_index_rows_fill(struct job_db *db, bool *ret_more);
/* Finds one page of the runs that match f, as job_store_find() describes. ret->runs must have space
 * for f->limit runs. */
int job_db_find(struct job_db *db, const struct run_filter *f,
                const struct job_store_members *members, struct job_store_found *ret);

/* --- sys_db_replica.c --- */

/* Runs a statement that takes an id, and parses the record in its first column. -ENOENT. */
int job_db_read_one(struct job_db *db, enum job_db_statement which, const struct ulid *id,
                    struct run *ret);

/* Stores one run record that another node sent for replication, and fills in the result members of
 * *v. */
int job_db_replicate(struct job_db *db, struct job_replica *v);
int job_db_replica(struct job_db *db, const struct ulid *id, struct run *ret,
                   struct job **ret_spec);
int job_db_replicas(struct job_db *db, enum job_db_statement which, uint32_t owner,
                    const struct ulid *after, size_t limit, struct run *runs, size_t *ret_n,
                    bool *ret_more);
int job_db_adopt(struct job_db *db, const struct run *run);
/* Deletes the replica of this run, if there is one, because the run is being created anew on this
 * node. */
int job_db_drop_replica(struct job_db *db, const struct ulid *id);
/* Counts the saved records of this run that lost against another owner's record (replica.h). */
int job_db_merged(struct job_db *db, const struct ulid *id, uint32_t *ret);
int job_db_claim(struct job_db *db, struct str key, struct job_claim *c);
/* Appends a page of struct job_store_key. which: JOB_ST_CLAIMS or JOB_ST_RUN_KEYS. */
int job_db_keys(struct job_db *db, enum job_db_statement which, struct str after, int64_t now_us,
                struct buf *out);
int job_db_read_key(struct job_db *db, const struct ulid *run, int64_t created_us, struct buf *out);
int64_t job_db_count_replica_bytes(const struct run *r);
/* Deletes the replicas, and fills in their attempts. Keys that still hold get tombstones. */
int job_db_expire_replicas(struct job_db *db, struct job_store_gone *gone, size_t n,
                           int64_t now_us);

/* --- sys_db_evicted.c --- */

/* Call it before these runs or replicas are deleted. */
int job_db_note_evictions(struct job_db *db, enum job_db_total_name pool,
                          const struct job_store_gone *gone, size_t n, int64_t now_us);
int job_db_list_evictions(struct job_db *db, struct job_evictions *page);
int job_db_count_evicted_replicas(struct job_db *db, struct job_evictions *page);
int job_db_forget_evictions(struct job_db *db, const struct job_evictions *page);
/* `gone` has room for page->len replicas. */
int job_db_apply_evictions(struct job_db *db, struct job_evictions *page, int64_t now_us,
                           struct job_store_gone *gone, size_t *ret_n);

/* --- sys_db_placement.c: uv_store_replicas.h describes these operations --- */

int job_db_placements(struct job_db *db, struct job_placements *page);
int job_db_list_replica_hashes(struct job_db *db, struct job_replica_hashes *page);
int job_db_check_replicas(struct job_db *db, struct job_replica_check *check);
int job_db_set_replica_nodes(struct job_db *db, const struct run *run);
/* These use the table large_files. Node 0 adds the run's row, and leaves an existing row as it is.
 */
int job_db_note_files_sent(struct job_db *db, const struct ulid *id, uint32_t node);
bool job_db_keeps_large_files(struct job_db *db, const struct ulid *id); /* true on an error */
int job_db_forget_large_files(struct job_db *db, const struct ulid *id);
/* Once for each file, marks the own runs with large results as JOB_FILES_UNREPLICATED: up to
 * release 0.6.0 such results had no replicas by default. A failure is left to the next start,
 * because a node has to start on a full disk too. */
void job_db_mark_old_large_results(struct job_db *db);
int job_db_forget_replica_node(struct job_db *db, uint32_t node);
int job_db_note_disk(struct job_db *db, struct job_disk *disk);

/* --- sys_db_batch.c --- */

/* Lists the batch's runs that are stored here, own runs and then replicas. v must have space for
 * len elements. */
int job_db_batched(struct job_db *db, const struct ulid *batch, uint32_t len,
                   struct job_store_batched *v, size_t *ret_n);

/* --- sys_db_outbox.c, sys_db_outbox_import.c --- */

/* Adds or updates outbox entries. *ret gets the record as it is stored afterwards. */
int job_db_outbox_change(struct job_db *db, const struct ulid *id, enum job_outbox_change how,
                         const struct run_outbox_entry *entries, size_t n, struct run *ret);
int job_db_outboxes(struct job_db *db, enum job_outbox_level level, int64_t ended_us,
                    const struct ulid *id, size_t limit, struct run *runs, size_t *ret_n,
                    bool *ret_more);
int job_db_open_replicas(struct job_db *db, uint32_t owner, const struct ulid *after, size_t limit,
                         struct run *runs, size_t *ret_n, bool *ret_more);
/* Moves the pending call-backs and job starts that release 0.3.0 left in `dir` into the runs'
 * outboxes. The writer calls it after opening the file. After a failure the caller must close db.
 */
int job_db_outbox_import(struct job_db *db, const char *dir);

/* --- sys_db_job.c, sys_db_retain.c --- */

int job_db_last_revision(struct job_db *db, struct str name, uint32_t *ret);
/* A revision's metadata from the shared table. job_db_take_job() makes that revision the newest on
 * this node. */
struct job_db_version {
    uint32_t revision;
    int64_t created_us, updated_us;
    char applied_by[JOB_APPLIED_BY_CAP];
};
int job_db_add_revision(struct job_db *db, struct str name, const struct job_db_version *v,
                        struct str document);
int job_db_take_job(struct job_db *db, struct str key, const struct job_db_version *v,
                    struct str document, bool *ret_created, bool *ret_changed, struct job **ret);
int job_db_get_job(struct job_db *db, struct str name, uint32_t revision, struct job **ret);
int job_db_list_jobs(struct job_db *db, struct str after, size_t limit, struct job **jobs,
                     size_t *ret_n, bool *ret_more);
int job_db_list_gone_jobs(struct job_db *db, struct buf *out);
int job_db_list_images(struct job_db *db, struct str part, struct buf *out);
int job_db_list_revisions(struct job_db *db, struct str name, uint32_t below, size_t limit,
                          struct job **jobs, size_t *ret_n, bool *ret_more);
int job_db_delete_job(struct job_db *db, struct str name);
int job_db_retain(struct job_db *db, int64_t now_us, const struct job_retention *keep,
                  struct disk_budget disk, struct str tenants, struct job_store_gone *gone,
                  size_t limit, size_t *ret_n, bool *ret_more);
int job_db_stats(struct job_db *db, struct str wanted, size_t jobs_max,
                 struct job_store_stats *stats, struct job_store_job_stats *jobs, size_t *ret_n);

/* sys_db_step.c */
int job_db_put_step(struct job_db *db, const struct run *run); /* does nothing for other runs */
/* Deletes the row unless the store still has the run or its replica. */
int job_db_delete_step(struct job_db *db, const struct ulid *id);
/* The caller frees *ret. */
int job_db_read_steps(struct job_db *db, const struct ulid *root, struct run **ret, size_t *ret_n,
                      bool *ret_more);

/* --- deleted runs (uv_store_tombstones.h) --- */

int job_db_put_tombstone(struct job_db *db, const struct run *tombstone, int64_t deleted_us);
/* -ESTALE: a tombstone covers the id. */
int job_db_refuse_deleted(struct job_db *db, const struct ulid *id);
/* There may be more to delete if *ret_n is `limit`. A run may be listed twice. */
int job_db_delete_covered(struct job_db *db, const struct run *tombstone,
                          struct job_store_gone *gone, size_t limit, size_t *ret_n);
int job_db_find_open_run(struct job_db *db, const struct run *run, bool *ret_found);
int job_db_expire_tombstones(struct job_db *db, int64_t before_us);

/* --- runs that retention has deleted while their keys hold --- */

/* Call before retention deletes a record. `get` is JOB_ST_RUN_GET or JOB_ST_REPLICA_GET. */
int job_db_note_expired_run(struct job_db *db, enum job_db_statement get, const struct ulid *id,
                            int64_t now_us);
/* Replaces a stored tombstone only by that of a later epoch. */
int job_db_put_expired_run(struct job_db *db, const struct ulid *id, struct str tombstone);
/* Appends a page of struct job_store_key. `after` is a run's id as text, or empty. */
int job_db_list_expired_runs(struct job_db *db, struct str after, struct buf *out);
/* Deletes up to `limit` tombstones whose keys have ended, and all but the `most` last written. */
int job_db_trim_expired_runs(struct job_db *db, int64_t now_us, uint64_t most, size_t limit,
                             bool *ret_more);

/* --- sys_db_owed.c --- */

int job_db_owe_record(struct job_db *db, const struct ulid *id, uint32_t node);
int job_db_is_node_owed(struct job_db *db, uint32_t node, bool *ret);
int job_db_clear_owed(struct job_db *db, const struct job_owed *page);
int job_db_clear_owed_run(struct job_db *db, const struct ulid *id);

#endif
