/* The store's operations on replicas of other nodes' runs, and on claims of idempotency keys. */
#include <errno.h>

#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/store/uv_store_internal.h"
#include "common/insist.h"
#include "common/mem.h"

static void done(struct job_store *s, struct store_request *q)
{
    q->fn.done(q->arg, q->status);
}

/* Allocates a request with space for n records. Returns NULL if memory runs out. */
static struct store_request *request_with_runs(struct scope *scope, store_work_fn *work,
                                               store_done_fn *on_done, void *arg, size_t n)
{
    struct store_request *q = job_store_request_new(scope, work, on_done, arg);

    if (q != NULL && (q->runs = mem_calloc(n, sizeof q->runs[0])) == NULL) {
        return mem_free(q);
    }
    return q;
}

/* --- incoming records --- */

static int replicate_work(struct job_db *db, struct store_request *q)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < q->limit; i++) {
        r = job_db_replicate(db, &q->copies[i]);
    }
    return r;
}

static void replicate_done(struct job_store *s, struct store_request *q)
{
    for (size_t i = 0; q->status == 0 && i < q->limit; i++) {
        if (q->copies[i].said == JOB_REPLICA_DEMOTED) {
            job_store_forget_bodies(s, q->copies[i].run.id, q->copies[i].stands.attempt);
        }
    }
    done(s, q);
}

int job_store_replicate(struct job_store *s, struct scope *scope, struct job_replica *v, size_t n,
                        job_store_done_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, replicate_work, replicate_done, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->copies = v;
    q->limit = n;
    q->fn.done = fn;
    q->takes_work = true;
    for (size_t i = 0; i < n; i++) {
        job_store_lazy_first(s, &v[i].run.id);
    }
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}

/* --- reading --- */

static int read_payload(struct job_db *db, struct store_request *q)
{
    const struct job_body_key key = { q->id, JOB_BODY_PAYLOAD, 0 };
    const int r = q->runs[0].payload_bytes != 0 ? job_db_body_get(db, &key, &q->payload) : 0;

    return r == -ENOENT ? 0 : r;
}

static int copy_work(struct job_db *db, struct store_request *q)
{
    const int r = job_db_replica(db, &q->id, &q->runs[0], &q->job);

    return r != 0 ? r : read_payload(db, q);
}

static int whole_work(struct job_db *db, struct store_request *q)
{
    const int r = job_db_get(db, &q->id, &q->runs[0], &q->job);

    return r != 0 ? r : read_payload(db, q);
}

static void whole_done(struct job_store *s, struct store_request *q)
{
    const bool ok = q->status == 0;
    struct str payload = STR("");

    (void)body_bytes(&q->payload, &payload);
    q->fn.whole(q->arg, q->status, ok ? &q->runs[0] : NULL, ok ? q->job : NULL, payload);
}

static int get_whole(struct job_store *s, struct scope *scope, struct ulid id, store_work_fn *work,
                     job_store_whole_fn *fn, void *arg)
{
    struct store_request *q = request_with_runs(scope, work, whole_done, arg, 1);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->id = id;
    q->fn.whole = fn;
    job_store_send(s, &s->lanes[STORE_READER], q);
    return 0;
}

int job_store_get_replica(struct job_store *s, struct scope *scope, struct ulid id,
                          job_store_whole_fn *fn, void *arg)
{
    return get_whole(s, scope, id, copy_work, fn, arg);
}

int job_store_get_whole(struct job_store *s, struct scope *scope, struct ulid id,
                        job_store_whole_fn *fn, void *arg)
{
    return get_whole(s, scope, id, whole_work, fn, arg);
}

static int known_work(struct job_db *db, struct store_request *q)
{
    const int r = job_db_get(db, &q->id, &q->runs[0], NULL);

    q->own = r != -ENOENT;
    return q->own ? r : job_db_read_one(db, JOB_ST_REPLICA_GET, &q->id, &q->runs[0]);
}

static void known_done(struct job_store *s, struct store_request *q)
{
    q->fn.known(q->arg, q->status, q->status == 0 ? &q->runs[0] : NULL, q->own);
}

int job_store_get_known(struct job_store *s, struct scope *scope, struct ulid id,
                        job_store_known_fn *fn, void *arg)
{
    struct store_request *q = request_with_runs(scope, known_work, known_done, arg, 1);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->id = id;
    q->fn.known = fn;
    job_store_send(s, &s->lanes[STORE_READER], q);
    return 0;
}

static int replicas_work(struct job_db *db, struct store_request *q)
{
    return job_db_replicas(db, JOB_ST_REPLICAS, q->owner, &q->id, q->limit, q->runs, &q->n,
                           &q->more);
}

static int all_replicas_work(struct job_db *db, struct store_request *q)
{
    return job_db_replicas(db, JOB_ST_REPLICAS_ALL, q->owner, &q->id, q->limit, q->runs, &q->n,
                           &q->more);
}

static void replicas_done(struct job_store *s, struct store_request *q)
{
    q->fn.runs(q->arg, q->status, q->runs, q->status == 0 ? q->n : 0, q->status == 0 && q->more);
}

static int read_replicas(struct job_store *s, struct scope *scope, store_work_fn *work,
                         uint32_t owner, struct ulid after, size_t limit, job_store_runs_fn *fn,
                         void *arg)
{
    REQUIRE(limit >= 1 && limit <= JOB_STORE_LIST_MAX);
    struct store_request *q = request_with_runs(scope, work, replicas_done, arg, limit);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->owner = owner;
    q->id = after;
    q->limit = limit;
    q->fn.runs = fn;
    job_store_send(s, &s->lanes[STORE_READER], q);
    return 0;
}

int job_store_replicas(struct job_store *s, struct scope *scope, uint32_t owner, struct ulid after,
                       size_t limit, job_store_runs_fn *fn, void *arg)
{
    return read_replicas(s, scope, replicas_work, owner, after, limit, fn, arg);
}

int job_store_all_replicas(struct job_store *s, struct scope *scope, uint32_t after_owner,
                           struct ulid after, size_t limit, job_store_runs_fn *fn, void *arg)
{
    return read_replicas(s, scope, all_replicas_work, after_owner, after, limit, fn, arg);
}

/* --- adopting and deleting runs --- */

static int adopt_work(struct job_db *db, struct store_request *q)
{
    return job_db_adopt(db, &q->runs[0]);
}

int job_store_adopt(struct job_store *s, struct scope *scope, const struct run *run,
                    job_store_done_fn *fn, void *arg)
{
    struct store_request *q = request_with_runs(scope, adopt_work, done, arg, 1);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->runs[0] = *run;
    q->fn.done = fn;
    job_store_lazy_first(s, &run->id);
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}

static int forget_work(struct job_db *db, struct store_request *q)
{
    int r = job_db_delete_run(db, &q->id);

    return r != 0 && r != -ENOENT ? r : job_db_bodies_delete(db, &q->id);
}

int job_store_forget(struct job_store *s, struct scope *scope, struct ulid id,
                     job_store_done_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, forget_work, done, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->id = id;
    q->fn.done = fn;
    job_store_lazy_first(s, &id);
    job_store_forget_bodies(s, id, 0);
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}

/* --- claims --- */

static int claim_work(struct job_db *db, struct store_request *q)
{
    return job_db_claim(db, (struct str){ q->name, q->name_n }, &q->claim);
}

static void claim_done(struct job_store *s, struct store_request *q)
{
    q->fn.claim(q->arg, q->status, q->status == 0 ? &q->claim : NULL);
}

int job_store_claim(struct job_store *s, struct scope *scope, struct str key,
                    const struct job_claim *claim, job_store_claim_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, claim_work, claim_done, arg);

    REQUIRE(key.n > 0 && key.n <= JOB_STORE_KEY_MAX);
    if (q == NULL) {
        return -ENOMEM;
    }
    memcpy(q->name, key.p, key.n);
    q->name_n = (uint32_t)key.n;
    q->claim = *claim;
    q->fn.claim = fn;
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}
