/* Reads pages of claims, and of the idempotency keys of this node's runs. */
#include <string.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "agent/jobs/uv_store_claims.h"

static int read_keys(struct sys_sqlite_use *u, struct buf *out)
{
    while (sys_sqlite_row(u)) {
        struct job_store_key k = { .claim = { .at_us = sqlite3_column_int64(u->st, 3) } };
        const struct str hash = sys_sqlite_column(u, 1);
        const struct str run = sys_sqlite_column(u, 2);
        if (hash.n == sizeof k.claim.hash && run.n == sizeof k.claim.run.b &&
            str_copy(k.key, sizeof k.key, sys_sqlite_column(u, 0)) == 0) {
            memcpy(k.claim.hash, hash.p, hash.n);
            memcpy(k.claim.run.b, run.p, run.n);
            (void)buf_add(out, &k, sizeof k);
        }
    }
    const int rc = sys_sqlite_end(u);
    return rc != 0 ? rc : buf_error(out);
}

int job_db_keys(struct job_db *db, enum job_db_statement which, struct str after, int64_t now_us,
                struct buf *out)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, which);

    sys_sqlite_bind_text(&u, after);
    sys_sqlite_bind_i64(&u, now_us - (int64_t)JOB_STORE_KEY_HOURS * 3600 * 1000000);
    sys_sqlite_bind_i64(&u, JOB_STORE_KEYS_PAGE);
    return read_keys(&u, out);
}

int job_db_read_key(struct job_db *db, const struct ulid *run, int64_t created_us, struct buf *out)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_KEY_OF_RUN);

    sys_sqlite_bind_i64(&u, created_us);
    job_db_bind_id(&u, run);
    return read_keys(&u, out);
}
