/* The store's operation that lists idempotency keys (uv_store_claims.h). */
#include "agent/jobs/uv_store_claims.h"

#include <errno.h>
#include <string.h>

#include "agent/jobs/store/uv_store_internal.h"
#include "common/insist.h"
#include "common/mem.h"

static int keys_work(struct job_db *db, struct store_request *q)
{
    buf_reset(&q->text);
    return job_db_keys(db, q->own ? JOB_ST_RUN_KEYS : JOB_ST_CLAIMS,
                       (struct str){ q->name, q->name_n }, q->now_us, &q->text);
}

static void keys_done(struct job_store *s, struct store_request *q)
{
    q->fn.keys(q->arg, q->status, (const void *)q->text.data,
               q->status == 0 ? q->text.len / sizeof(struct job_store_key) : 0);
}

static int read_expired(struct job_db *db, struct store_request *q)
{
    buf_reset(&q->text);
    return job_db_list_expired_runs(db, (struct str){ q->name, q->name_n }, &q->text);
}

int job_store_keys(struct job_store *s, struct scope *scope, enum job_store_keys which,
                   struct str after, int64_t now_us, job_store_keys_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(
        scope, which == JOB_STORE_EXPIRED ? read_expired : keys_work, keys_done, arg);

    REQUIRE(after.n <= JOB_STORE_KEY_MAX);
    if (q == NULL) {
        return -ENOMEM;
    }
    memcpy(q->name, after.p, after.n);
    q->name_n = (uint32_t)after.n;
    q->own = which == JOB_STORE_RUN_KEYS;
    q->now_us = now_us;
    q->fn.keys = fn;
    job_store_send(s, &s->lanes[STORE_READER], q);
    return 0;
}

static int read_key(struct job_db *db, struct store_request *q)
{
    buf_reset(&q->text);
    return job_db_read_key(db, &q->id, q->now_us, &q->text);
}

int job_store_read_key(struct job_store *s, struct scope *scope, const struct run *run,
                       job_store_keys_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, read_key, keys_done, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->id = run->id;
    q->now_us = run->created_us;
    q->fn.keys = fn;
    job_store_send(s, &s->lanes[STORE_READER], q);
    return 0;
}

static int put_expired(struct job_db *db, struct store_request *q)
{
    return job_db_put_expired_run(db, &q->id, buf_str(&q->text));
}

static void report_expired_stored(struct job_store *s, struct store_request *q)
{
    q->fn.done(q->arg, q->status);
}

int job_store_put_expired(struct job_store *s, struct scope *scope, const struct job_store_key *k,
                          job_store_done_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, put_expired, report_expired_stored, arg);

    if (q == NULL || buf_adds(&q->text, k->tombstone) != 0) {
        mem_free(q);
        return -ENOMEM;
    }
    q->id = k->claim.run;
    q->fn.done = fn;
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}
