/* The store's operations of uv_store_replicas.h. */
#include "agent/jobs/uv_store_replicas.h"

#include <errno.h>

#include "agent/jobs/store/uv_store_internal.h"
#include "common/mem.h"

static void done(struct job_store *s, struct store_request *q)
{
    q->fn.done(q->arg, q->status);
}

/* Allocates a request for `len` items. Returns NULL if memory runs out. */
static struct store_request *request(struct scope *scope, store_work_fn *work, size_t len,
                                     job_store_done_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, work, done, arg);

    if (q != NULL) {
        q->limit = len;
        q->fn.done = fn;
    }
    return q;
}

static int placements_work(struct job_db *db, struct store_request *q)
{
    return job_db_placements(db, q->replicas.page);
}

int job_store_placements(struct job_store *s, struct scope *scope, struct job_placements *page,
                         job_store_done_fn *fn, void *arg)
{
    struct store_request *q = request(scope, placements_work, 0, fn, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->replicas.page = page;
    job_store_send(s, &s->lanes[STORE_READER], q);
    return 0;
}

static int replica_nodes_work(struct job_db *db, struct store_request *q)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < q->limit; i++) {
        r = job_db_set_replica_nodes(db, &q->replicas.runs[i]);
    }
    return r;
}

int job_store_set_replica_nodes(struct job_store *s, struct scope *scope, const struct run *runs,
                                size_t len, job_store_done_fn *fn, void *arg)
{
    struct store_request *q = request(scope, replica_nodes_work, len, fn, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->replicas.runs = runs;
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}

static int files_sent_work(struct job_db *db, struct store_request *q)
{
    return job_db_note_files_sent(db, &q->id, q->owner);
}

int job_store_note_files_sent(struct job_store *s, struct scope *scope, struct ulid id,
                              uint32_t node, job_store_done_fn *fn, void *arg)
{
    struct store_request *q = request(scope, files_sent_work, 0, fn, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->id = id;
    q->owner = node;
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}

static int disks_work(struct job_db *db, struct store_request *q)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < q->limit; i++) {
        r = job_db_note_disk(db, &q->replicas.disks[i]);
    }
    return r;
}

int job_store_note_disks(struct job_store *s, struct scope *scope, struct job_disk *disks,
                         size_t len, job_store_done_fn *fn, void *arg)
{
    struct store_request *q = request(scope, disks_work, len, fn, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->replicas.disks = disks;
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}

static int forget_work(struct job_db *db, struct store_request *q)
{
    return job_db_forget_replica_node(db, q->owner);
}

int job_store_forget_replica_node(struct job_store *s, struct scope *scope, uint32_t node,
                                  job_store_done_fn *fn, void *arg)
{
    struct store_request *q = request(scope, forget_work, 0, fn, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->owner = node;
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}

static int owe_work(struct job_db *db, struct store_request *q)
{
    return job_db_owe_record(db, &q->id, q->owner);
}

static void count_failure(struct job_store *s, struct store_request *q)
{
    s->counters.lazy_failed += q->status != 0 ? 1 : 0;
}

void job_store_owe_record(struct job_store *s, struct ulid id, uint32_t node)
{
    struct store_request *q = job_store_request_new(NULL, owe_work, count_failure, NULL);

    q->id = id;
    q->owner = node;
    job_store_send(s, &s->lanes[STORE_WRITER], q);
}

static int list_owed_work(struct job_db *db, struct store_request *q)
{
    return job_db_list_owed(db, q->replicas.owed);
}

int job_store_list_owed(struct job_store *s, struct scope *scope, struct job_owed *page,
                        job_store_done_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, list_owed_work, done, arg);

    q->replicas.owed = page;
    q->fn.done = fn;
    job_store_send(s, &s->lanes[STORE_READER], q);
    return 0;
}

static int clear_owed_work(struct job_db *db, struct store_request *q)
{
    return job_db_clear_owed(db, q->replicas.owed);
}

int job_store_clear_owed(struct job_store *s, struct scope *scope, struct job_owed *page,
                         job_store_done_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, clear_owed_work, done, arg);

    q->replicas.owed = page;
    q->fn.done = fn;
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}

static int send_evictions(struct job_store *s, int lane, struct store_request *q,
                          struct job_evictions *page)
{
    if (q == NULL) {
        return -ENOMEM;
    }
    q->replicas.evictions = page;
    job_store_send(s, &s->lanes[lane], q);
    return 0;
}

static int list_evictions_work(struct job_db *db, struct store_request *q)
{
    return job_db_list_evictions(db, q->replicas.evictions);
}

int job_store_list_evictions(struct job_store *s, struct scope *scope, struct job_evictions *page,
                             job_store_done_fn *fn, void *arg)
{
    return send_evictions(s, STORE_READER, request(scope, list_evictions_work, 0, fn, arg), page);
}

static int count_evictions_work(struct job_db *db, struct store_request *q)
{
    return job_db_count_evicted_replicas(db, q->replicas.evictions);
}

int job_store_count_evicted_replicas(struct job_store *s, struct scope *scope,
                                     struct job_evictions *page, job_store_done_fn *fn, void *arg)
{
    return send_evictions(s, STORE_READER, request(scope, count_evictions_work, 0, fn, arg), page);
}

static int forget_evictions_work(struct job_db *db, struct store_request *q)
{
    return job_db_forget_evictions(db, q->replicas.evictions);
}

int job_store_forget_evictions(struct job_store *s, struct scope *scope, struct job_evictions *page,
                               job_store_done_fn *fn, void *arg)
{
    return send_evictions(s, STORE_WRITER, request(scope, forget_evictions_work, 0, fn, arg), page);
}

static int apply_evictions_work(struct job_db *db, struct store_request *q)
{
    return job_db_apply_evictions(db, q->replicas.evictions, q->now_us, q->gone, &q->n);
}

static void report_evicted_replicas(struct job_store *s, struct store_request *q)
{
    const size_t len = job_store_forget_deleted_runs(s, q);

    q->fn.gone(q->arg, q->status, q->gone, len, false);
}

int job_store_apply_evictions(struct job_store *s, struct scope *scope, struct job_evictions *page,
                              int64_t now_us, job_store_gone_fn *fn, void *arg)
{
    struct job_store_gone *gone = mem_calloc(JOB_EVICTIONS_MAX, sizeof *gone);
    struct store_request *q = gone != NULL ? job_store_request_new(scope, apply_evictions_work,
                                                                   report_evicted_replicas, arg)
                                           : NULL;

    if (q == NULL) {
        mem_free(gone);
        return -ENOMEM;
    }
    q->gone = gone;
    q->now_us = now_us;
    q->fn.gone = fn;
    return send_evictions(s, STORE_WRITER, q, page);
}

static int list_hashes_work(struct job_db *db, struct store_request *q)
{
    return job_db_list_replica_hashes(db, q->replicas.hashes);
}

int job_store_list_replica_hashes(struct job_store *s, struct scope *scope,
                                  struct job_replica_hashes *page, job_store_done_fn *fn, void *arg)
{
    struct store_request *q = request(scope, list_hashes_work, 0, fn, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->replicas.hashes = page;
    job_store_send(s, &s->lanes[STORE_READER], q);
    return 0;
}

static int check_replicas_work(struct job_db *db, struct store_request *q)
{
    return job_db_check_replicas(db, q->replicas.check);
}

/* The writer does this reading, so that an adoption that waits for the disk is not overlooked. */
int job_store_check_replicas(struct job_store *s, struct scope *scope,
                             struct job_replica_check *check, job_store_done_fn *fn, void *arg)
{
    struct store_request *q = request(scope, check_replicas_work, 0, fn, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->replicas.check = check;
    for (size_t i = 0; i < check->len; i++) {
        job_store_lazy_first(s, &check->hashes[i].id);
    }
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}
