/* Reads and writes "bodies": the small payloads, outputs and resource samples of runs. They have a
 * table of their own, so that lists and state changes neither read nor rewrite them. Own runs and
 * replicas use the same rows. */
#include <errno.h>

#include "agent/jobs/store/sys_db_internal.h"

static struct sys_sqlite_use use_key(struct job_db *db, enum job_db_statement which,
                                     const struct job_body_key *key)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, which);

    job_db_bind_id(&u, &key->id);
    sys_sqlite_bind_i64(&u, key->kind);
    sys_sqlite_bind_i64(&u, key->attempt);
    return u;
}

int job_db_body_put(struct job_db *db, const struct job_body_key *key, struct str bytes,
                    int64_t alone_us)
{
    struct sys_sqlite_use u =
        use_key(db, alone_us != 0 ? JOB_ST_BODY_PUT_ALONE : JOB_ST_BODY_PUT, key);

    sys_sqlite_bind_blob(&u, bytes);
    if (alone_us != 0) {
        sys_sqlite_bind_i64(&u, alone_us);
    }
    return sys_sqlite_run(&u);
}

int job_db_body_get(struct job_db *db, const struct job_body_key *key, struct body *ret)
{
    struct sys_sqlite_use u = use_key(db, ret != NULL ? JOB_ST_BODY_GET : JOB_ST_BODY_HAS, key);
    int r = -ENOENT;

    if (sys_sqlite_row(&u)) {
        if (ret != NULL) {
            body_of_bytes(sys_sqlite_column(&u, 0), ret);
        }
        r = 0;
    }
    const int end = sys_sqlite_end(&u);
    return r == -ENOENT && end != 0 ? end : r;
}

int job_db_body_drop_alone(struct job_db *db, const struct job_body_key *key)
{
    struct sys_sqlite_use u = use_key(db, JOB_ST_BODY_DROP_ALONE, key);

    return sys_sqlite_run(&u);
}

int job_db_bodies_drop_from(struct job_db *db, const struct ulid *id, uint32_t attempt)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_BODIES_DROP_FROM);

    job_db_bind_id(&u, id);
    sys_sqlite_bind_i64(&u, attempt);
    return sys_sqlite_run(&u);
}

int job_db_bodies_delete(struct job_db *db, const struct ulid *id)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_BODIES_DELETE);

    job_db_bind_id(&u, id);
    const int r = sys_sqlite_run(&u);
    return r != 0 ? r : job_db_delete_step(db, id);
}

int job_db_bodies_retain(struct job_db *db, int64_t cutoff_us)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_BODIES_OLD);

    sys_sqlite_bind_i64(&u, cutoff_us);
    return sys_sqlite_run(&u);
}
