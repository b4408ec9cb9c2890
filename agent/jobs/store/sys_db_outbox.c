/* Changes the outboxes (pending call-backs and job starts) in run records, and finds runs by the
 * state of their outbox. */
#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/store/sys_db_internal.h"

int job_db_outbox_change(struct job_db *db, const struct ulid *id, enum job_outbox_change how,
                         const struct run_outbox_entry *entries, size_t n, struct run *ret)
{
    bool changed = false;
    const int r = job_db_read_one(db, JOB_ST_RUN_GET, id, ret);

    for (size_t i = 0; r == 0 && i < n; i++) {
        changed |= (how != JOB_OUTBOX_MARK && run_outbox_add(&ret->outbox, &entries[i])) ||
                   (how != JOB_OUTBOX_ADD && run_outbox_mark(&ret->outbox, &entries[i]));
    }
    return changed ? job_db_put(db, ret, NULL) : r;
}

int job_db_outboxes(struct job_db *db, enum job_outbox_level level, int64_t ended_us,
                    const struct ulid *id, size_t limit, struct run *runs, size_t *ret_n,
                    bool *ret_more)
{
    struct sys_sqlite_use u = sys_sqlite_use(
        &db->sql, level == JOB_OUTBOX_OPEN ? JOB_ST_OUTBOX_OPEN : JOB_ST_OUTBOX_CALLED);

    sys_sqlite_bind_i64(&u, ended_us);
    job_db_bind_id(&u, id);
    sys_sqlite_bind_i64(&u, (int64_t)limit + 1);
    return job_db_read_runs(&u, limit, runs, ret_n, ret_more);
}

int job_db_open_replicas(struct job_db *db, uint32_t owner, const struct ulid *after, size_t limit,
                         struct run *runs, size_t *ret_n, bool *ret_more)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_OUTBOX_REPLICAS);

    sys_sqlite_bind_i64(&u, owner);
    job_db_bind_id(&u, after);
    sys_sqlite_bind_i64(&u, (int64_t)limit + 1);
    return job_db_read_runs(&u, limit, runs, ret_n, ret_more);
}
