/* The table `step`, which finds the runs and replicas of a pipeline by its root. */
#include <errno.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "common/mem.h"

int job_db_put_step(struct job_db *db, const struct run *run)
{
    if (run_is_of_batch(run) || !run_is_step(run)) {
        return 0;
    }
    const struct ulid root = run_get_pipeline(run);
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_STEP_PUT);
    job_db_bind_id(&u, &run->id);
    job_db_bind_id(&u, &root);
    return sys_sqlite_run(&u);
}

int job_db_delete_step(struct job_db *db, const struct ulid *id)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_STEP_DELETE);

    job_db_bind_id(&u, id);
    return sys_sqlite_run(&u);
}

int job_db_read_steps(struct job_db *db, const struct ulid *root, struct run **ret, size_t *ret_n,
                      bool *ret_more)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_STEP_COUNT);

    job_db_bind_id(&u, root);
    const size_t steps = sys_sqlite_row(&u) ? (size_t)sqlite3_column_int64(u.st, 0) : 0;
    const size_t limit = steps < JOB_STORE_STEPS_MAX ? steps + 1 : JOB_STORE_STEPS_MAX;
    const int r = sys_sqlite_end(&u);
    if (r != 0) {
        return r;
    }
    *ret = mem_calloc(limit, sizeof **ret);
    u = sys_sqlite_use(&db->sql, JOB_ST_STEPS);
    job_db_bind_id(&u, root);
    return job_db_read_runs(&u, limit, *ret, ret_n, ret_more);
}
