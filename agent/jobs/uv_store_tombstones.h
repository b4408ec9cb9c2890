/* uv_store_tombstones - runs that a user has deleted. A tombstone is a short record with
 * `is_deleted`. It is the response to the run's idempotency key, and the store takes no replica of
 * that run any more. A batch's tombstone covers its runs too. The rules of uv_store.h apply. */
#ifndef AGENT_JOBS_UV_STORE_TOMBSTONES_H
#define AGENT_JOBS_UV_STORE_TOMBSTONES_H

#include "agent/jobs/uv_store.h"

/* Returns the highest id that the deletion of this run covers. */
static inline struct ulid job_get_last_id(const struct run *run)
{
    return ulid_plus(run->id, run_is_batch(run) ? run->batch_len : 0);
}

/* Stores the tombstone, and deletes some of the runs and replicas that it covers, in any state. fn
 * is called as by job_store_retain(). Its list begins with the tombstone's run, even if the store
 * had no record of that run. */
void job_store_delete_runs(struct job_store *s, struct scope *scope, const struct run *tombstone,
                           int64_t deleted_us, job_store_gone_fn *fn, void *arg);
/* Reads the tombstone that covers this id, or else the one that retention has left for the run's
 * idempotency key. spec is NULL. -ENOENT. */
void job_store_get_tombstone(struct job_store *s, struct scope *scope, struct ulid id,
                             job_store_run_fn *fn, void *arg);
/* Gives -EBUSY if the run, or a run of this batch, is unfinished or has an open outbox. */
void job_store_check_closed(struct job_store *s, struct scope *scope, const struct run *run,
                            job_store_done_fn *fn, void *arg);
/* Removes the tombstones of the runs that were deleted before that time. */
void job_store_expire_tombstones(struct job_store *s, int64_t before_us);

#endif
