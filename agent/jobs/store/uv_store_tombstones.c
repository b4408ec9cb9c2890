/* The store's operations on deleted runs (uv_store_tombstones.h). */
#include "agent/jobs/uv_store_tombstones.h"

#include <errno.h>

#include "agent/jobs/store/uv_store_internal.h"
#include "common/mem.h"

/* Allocates a request with a copy of `run`. Returns NULL if memory runs out. */
static struct store_request *new_request(struct scope *scope, store_work_fn *work,
                                         store_done_fn *done, void *arg, const struct run *run)
{
    struct store_request *q = job_store_request_new(scope, work, done, arg);

    if (q != NULL && (q->runs = mem_dup(run, sizeof *run)) == NULL) {
        return mem_free(q);
    }
    return q;
}

static int delete_runs(struct job_db *db, struct store_request *q)
{
    const int r = job_db_put_tombstone(db, q->runs, q->now_us);

    return r != 0 ? r : job_db_delete_covered(db, q->runs, q->gone, STORE_RETAIN_MAX, &q->n);
}

static void report_deleted(struct job_store *s, struct store_request *q)
{
    const size_t len = job_store_forget_deleted_runs(s, q);

    q->fn.gone(q->arg, q->status, q->gone, len, len == STORE_RETAIN_MAX);
}

int job_store_delete_runs(struct job_store *s, struct scope *scope, const struct run *tombstone,
                          int64_t deleted_us, job_store_gone_fn *fn, void *arg)
{
    struct job_store_gone *gone = mem_calloc(STORE_RETAIN_MAX, sizeof *gone);
    struct store_request *q =
        gone != NULL ? new_request(scope, delete_runs, report_deleted, arg, tombstone) : NULL;

    if (q == NULL) {
        mem_free(gone);
        return -ENOMEM;
    }
    q->gone = gone;
    q->now_us = deleted_us;
    q->fn.gone = fn;
    job_store_lazy_first(s, &tombstone->id);
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}

static int read_tombstone(struct job_db *db, struct store_request *q)
{
    const int r = job_db_read_one(db, JOB_ST_TOMBSTONE_GET, &q->id, q->runs);

    return r == -ENOENT ? job_db_read_one(db, JOB_ST_EXPIRED_GET, &q->id, q->runs) : r;
}

static void report_tombstone(struct job_store *s, struct store_request *q)
{
    q->fn.run(q->arg, q->status, q->status == 0 ? q->runs : NULL, NULL);
}

int job_store_get_tombstone(struct job_store *s, struct scope *scope, struct ulid id,
                            job_store_run_fn *fn, void *arg)
{
    struct store_request *q =
        new_request(scope, read_tombstone, report_tombstone, arg, &(struct run){ .id = id });

    if (q == NULL) {
        return -ENOMEM;
    }
    q->id = id;
    q->fn.run = fn;
    job_store_send(s, &s->lanes[STORE_READER], q);
    return 0;
}

static int find_open_run(struct job_db *db, struct store_request *q)
{
    return job_db_find_open_run(db, q->runs, &q->more);
}

static void report_open_run(struct job_store *s, struct store_request *q)
{
    q->fn.done(q->arg, q->status == 0 && q->more ? -EBUSY : q->status);
}

int job_store_check_closed(struct job_store *s, struct scope *scope, const struct run *run,
                           job_store_done_fn *fn, void *arg)
{
    struct store_request *q = new_request(scope, find_open_run, report_open_run, arg, run);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->fn.done = fn;
    job_store_send(s, &s->lanes[STORE_READER], q);
    return 0;
}

static int expire_tombstones(struct job_db *db, struct store_request *q)
{
    return job_db_expire_tombstones(db, q->now_us);
}

static void count_failure(struct job_store *s, struct store_request *q)
{
    s->counters.lazy_failed += q->status != 0 ? 1 : 0;
}

int job_store_expire_tombstones(struct job_store *s, int64_t before_us)
{
    struct store_request *q = job_store_request_new(NULL, expire_tombstones, count_failure, NULL);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->now_us = before_us;
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}
