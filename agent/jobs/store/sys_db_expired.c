/*
 * The table `expired`: tombstones of runs that retention has deleted while their idempotency keys
 * still hold. The owner and each replica node write their own. Unlike the tombstone of a run that a
 * user has deleted, such a row refuses no record, because other nodes may keep the run longer.
 */
#include <errno.h>
#include <string.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "agent/jobs/tombstone.h"
#include "agent/jobs/uv_store_claims.h"

/* Returns the lowest id of a run whose key holds at this time. */
static struct ulid find_first_keyed_id(int64_t now_us)
{
    const int64_t since_ms = now_us / 1000 - (int64_t)JOB_STORE_KEY_HOURS * 3600 * 1000;

    return ulid_first_at(since_ms > 0 ? (uint64_t)since_ms : 0);
}

/* Only the entry node knows a run's key. But triggers give their runs keys, and a client's run has
 * a request hash only together with a key. */
static bool may_have_key(const struct run *run)
{
    static const uint8_t no_hash[sizeof run->request_hash];

    return !run_is_of_batch(run) && (run->trigger != RUN_TRIGGER_API ||
                                     memcmp(run->request_hash, no_hash, sizeof no_hash) != 0);
}

int job_db_note_expired_run(struct job_db *db, enum job_db_statement get, const struct ulid *id,
                            int64_t now_us)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_DB_RECORD_MAX);
    struct run run;

    if (ulid_cmp(*id, find_first_keyed_id(now_us)) < 0) {
        return 0;
    }
    int r = job_db_read_one(db, get, id, &run);
    if (r != 0 || !may_have_key(&run)) {
        return r == -EBADMSG ? 0 : r; /* a damaged record must not stop retention */
    }
    run.is_deleted = true;
    r = job_write_tombstone(&run, &text);
    return r != 0 ? r : job_db_put_expired_run(db, id, buf_str(&text));
}

int job_db_put_expired_run(struct job_db *db, const struct ulid *id, struct str tombstone)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_EXPIRED_PUT);

    job_db_bind_id(&u, id);
    sys_sqlite_bind_text(&u, tombstone);
    return sys_sqlite_run(&u);
}

int job_db_list_expired_runs(struct job_db *db, struct str after, struct buf *out)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_EXPIRED_LIST);
    struct ulid last = { { 0 } };

    (void)ulid_parse(after, &last);
    job_db_bind_id(&u, &last);
    for (size_t len = 0; len < JOB_STORE_KEYS_PAGE && sys_sqlite_row(&u);) {
        struct job_store_key k = { .key = "" };
        const struct str id = sys_sqlite_column(&u, 0);
        if (id.n == sizeof k.claim.run.b &&
            str_copy(k.tombstone, sizeof k.tombstone, sys_sqlite_column(&u, 1)) == 0) {
            memcpy(k.claim.run.b, id.p, id.n);
            ulid_format(k.claim.run, k.key);
            (void)buf_add(out, &k, sizeof k);
            len++;
        }
    }
    const int r = sys_sqlite_end(&u);
    return r != 0 ? r : buf_error(out);
}

int job_db_trim_expired_runs(struct job_db *db, int64_t now_us, uint64_t most, size_t limit,
                             bool *ret_more)
{
    const struct ulid first = find_first_keyed_id(now_us);
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_EXPIRED_OLD);

    job_db_bind_id(&u, &first);
    sys_sqlite_bind_i64(&u, (int64_t)limit);
    int r = sys_sqlite_run(&u);
    if (r != 0) {
        return r;
    }
    *ret_more = *ret_more || (size_t)sqlite3_changes(db->sql.c) == limit;
    u = sys_sqlite_use(&db->sql, JOB_ST_EXPIRED_SURPLUS);
    sys_sqlite_bind_i64(&u, (int64_t)(most != 0 ? most : JOB_STORE_EXPIRED_MAX));
    r = sys_sqlite_run(&u);
    db->dropped_keys = r == 0 ? (uint64_t)sqlite3_changes(db->sql.c) : 0;
    return r;
}
