/* Lists the runs of a batch, whose ids follow the batch's id. */
#include <errno.h>
#include <string.h>

#include "agent/jobs/store/sys_db_internal.h"

/* Prepares a statement whose first two parameters are the range of the batch's run ids. */
static struct sys_sqlite_use use(struct job_db *db, enum job_db_statement which,
                                 const struct ulid *batch, const struct ulid *last)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, which);

    job_db_bind_id(&u, batch);
    job_db_bind_id(&u, last);
    return u;
}

static uint32_t index_of(const struct ulid *batch, struct str id)
{
    struct ulid one = *batch;

    if (id.n == sizeof one.b) {
        memcpy(one.b, id.p, sizeof one.b);
    }
    return (uint32_t)(ulid_behind(*batch, one) - 1);
}

static int own(struct job_db *db, const struct ulid *batch, const struct ulid *last, uint32_t len,
               struct job_store_batched *v, size_t *n)
{
    struct sys_sqlite_use u = use(db, JOB_ST_RUN_BATCHED, batch, last);
    int r = 0;

    while (r == 0 && *n < len && sys_sqlite_row(&u)) {
        struct job_store_batched *x = &v[*n];
        *x = (struct job_store_batched){ .index = index_of(batch, sys_sqlite_column(&u, 0)),
                                         .attempt = (uint32_t)sqlite3_column_int64(u.st, 1),
                                         .batch_retries = (uint16_t)sqlite3_column_int64(u.st, 6),
                                         .batch_ends = (uint16_t)sqlite3_column_int64(u.st, 3),
                                         .output_bytes = (uint64_t)sqlite3_column_int64(u.st, 4),
                                         .files_bytes = (uint64_t)sqlite3_column_int64(u.st, 5) };
        r = x->index >= len || run_state_parse(sys_sqlite_column(&u, 2), &x->state) != 0
                ? err_say(&db->sql.error, -EBADMSG, "the database has an invalid record of a run")
                : 0;
        (*n)++;
    }
    int end = sys_sqlite_end(&u);
    return end != 0 ? end : r;
}

/* Lists the replicas of the batch's runs. If another node owned the batch, a node with a replica of
 * the batch also has replicas of its runs. */
static int copies(struct job_db *db, const struct ulid *batch, const struct ulid *last,
                  uint32_t len, struct job_store_batched *v, size_t *n)
{
    struct sys_sqlite_use u = use(db, JOB_ST_REPLICA_BATCHED, batch, last);
    int r = 0;

    while (r == 0 && *n < len && sys_sqlite_row(&u)) {
        struct run run;
        r = job_db_read_run(&u, 0, &run);
        if (r == 0 && run_is_of_batch(&run) && ulid_behind(*batch, run.id) - 1 < len) {
            v[(*n)++] =
                (struct job_store_batched){ .index = (uint32_t)(ulid_behind(*batch, run.id) - 1),
                                            .attempt = run.attempt,
                                            .state = (enum run_state)run.state,
                                            .owner = run_owner(&run),
                                            .batch_retries = run.batch_retries,
                                            .batch_ends = run.batch_ends,
                                            .output_bytes = run.output_bytes,
                                            .files_bytes = run.files_bytes };
        }
    }
    int end = sys_sqlite_end(&u);
    return end != 0 ? end : r;
}

int job_db_batched(struct job_db *db, const struct ulid *batch, uint32_t len,
                   struct job_store_batched *v, size_t *ret_n)
{
    struct ulid last = ulid_plus(*batch, len);
    int r;

    *ret_n = 0;
    r = own(db, batch, &last, len, v, ret_n);
    return r != 0 ? r : copies(db, batch, &last, len, v, ret_n);
}
