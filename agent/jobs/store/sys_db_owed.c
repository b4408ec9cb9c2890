/* The records that this node owes to other nodes (struct job_owed in uv_store_replicas.h). */
#include "agent/jobs/store/sys_db_internal.h"

static int run_for_pair(struct job_db *db, enum job_db_statement which, const struct ulid *id,
                        uint32_t node)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, which);

    job_db_bind_id(&u, id);
    sys_sqlite_bind_i64(&u, node);
    return sys_sqlite_run(&u);
}

int job_db_owe_record(struct job_db *db, const struct ulid *id, uint32_t node)
{
    return run_for_pair(db, JOB_ST_OWED_PUT, id, node);
}

int job_db_is_node_owed(struct job_db *db, uint32_t node, bool *ret)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_OWED_ANY);

    sys_sqlite_bind_i64(&u, node);
    *ret = sys_sqlite_row(&u);
    return sys_sqlite_end(&u);
}

int job_db_clear_owed(struct job_db *db, const struct job_owed *page)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < page->len; i++) {
        r = run_for_pair(db, JOB_ST_OWED_DELETE, &page->v[i], page->node);
    }
    return r;
}

int job_db_clear_owed_run(struct job_db *db, const struct ulid *id)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_OWED_DELETE_RUN);

    job_db_bind_id(&u, id);
    return sys_sqlite_run(&u);
}
