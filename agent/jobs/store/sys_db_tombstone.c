/* The table `tombstone`, and the deletion of the rows of the runs that a tombstone covers. */
#include <errno.h>
#include <string.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "agent/jobs/uv_store_tombstones.h"

static struct sys_sqlite_use use_range(struct job_db *db, enum job_db_statement which,
                                       const struct ulid *first, const struct ulid *last)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, which);

    job_db_bind_id(&u, first);
    job_db_bind_id(&u, last);
    return u;
}

int job_db_put_tombstone(struct job_db *db, const struct run *tombstone, int64_t deleted_us)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_DB_RECORD_MAX);
    const struct ulid last = job_get_last_id(tombstone);
    const int r = job_db_record(tombstone, &text);

    if (r != 0) {
        return r;
    }
    struct sys_sqlite_use u = use_range(db, JOB_ST_TOMBSTONE_PUT, &tombstone->id, &last);
    sys_sqlite_bind_i64(&u, deleted_us);
    sys_sqlite_bind_text(&u, buf_str(&text));
    return sys_sqlite_run(&u);
}

int job_db_refuse_deleted(struct job_db *db, const struct ulid *id)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_TOMBSTONE_GET);

    job_db_bind_id(&u, id);
    const bool is_deleted = sys_sqlite_row(&u);
    const int r = sys_sqlite_end(&u);
    return r == 0 && is_deleted ? -ESTALE : r;
}

static int delete_records(struct job_db *db, const struct ulid *id)
{
    const int r = job_db_delete_run(db, id);

    return r != 0 && r != -ENOENT ? r : job_db_drop_replica(db, id);
}

int job_db_delete_covered(struct job_db *db, const struct run *tombstone,
                          struct job_store_gone *gone, size_t limit, size_t *ret_n)
{
    const struct ulid last = job_get_last_id(tombstone);
    struct sys_sqlite_use u = use_range(db, JOB_ST_RANGE_ATTEMPTS, &tombstone->id, &last);
    size_t n = 0;

    gone[n++] = (struct job_store_gone){ tombstone->id, tombstone->attempt };
    while (n < limit && sys_sqlite_row(&u)) {
        const struct str id = sys_sqlite_column(&u, 0);
        if (id.n == sizeof gone->id.b) {
            memcpy(gone[n].id.b, id.p, id.n);
            gone[n++].attempts = (uint32_t)sqlite3_column_int64(u.st, 1);
        }
    }
    int r = sys_sqlite_end(&u);
    for (size_t i = 0; r == 0 && i < n; i++) {
        r = delete_records(db, &gone[i].id);
    }
    db->has_deleted = db->has_deleted || n < limit;
    *ret_n = n;
    return r != 0 ? r : job_db_delete_belongings(db, gone, n);
}

int job_db_find_open_run(struct job_db *db, const struct run *run, bool *ret_found)
{
    const struct ulid last = job_get_last_id(run);
    struct sys_sqlite_use u = use_range(db, JOB_ST_RANGE_OPEN, &run->id, &last);

    *ret_found = sys_sqlite_row(&u);
    return sys_sqlite_end(&u);
}

int job_db_expire_tombstones(struct job_db *db, int64_t before_us)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_TOMBSTONE_OLD);

    sys_sqlite_bind_i64(&u, before_us);
    return sys_sqlite_run(&u);
}
