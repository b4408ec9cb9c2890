/* The store's operations that read runs and replicas by their ids. */
#include <errno.h>

#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/store/uv_store_internal.h"
#include "agent/jobs/uv_store_tombstones.h"
#include "common/insist.h"
#include "common/mem.h"

/* --- one run --- */

struct run_read {
    struct ulid id;
    /* One of the three is set. */
    job_store_run_fn *on_run;
    job_store_whole_fn *on_whole;
    job_store_known_fn *on_known;
    void *arg;
    struct run run;
    struct job *spec;
    struct body payload;
    bool is_own;
};

static void report_run(void *op, int status)
{
    const struct run_read *x = op;
    const struct run *run = status == 0 ? &x->run : NULL;
    const struct job *spec = status == 0 ? x->spec : NULL;
    struct str payload = STR("");

    if (x->on_run != NULL) {
        x->on_run(x->arg, status, run, spec);
    } else if (x->on_known != NULL) {
        x->on_known(x->arg, status, run, x->is_own);
    } else {
        (void)body_bytes(&x->payload, &payload);
        x->on_whole(x->arg, status, run, spec, payload);
    }
}

static void free_run_read(void *op)
{
    struct run_read *x = op;

    job_free(x->spec);
    body_release(&x->payload);
    mem_free(x);
}

static void read_run(struct job_store *s, struct scope *scope, store_work_fn *work,
                     struct run_read *x)
{
    job_store_read(s, scope, work, x, free_run_read, report_run, x);
}

static int get_run(struct job_db *db, void *op)
{
    struct run_read *x = op;

    return job_db_get(db, &x->id, &x->run, &x->spec);
}

void job_store_get_run(struct job_store *s, struct scope *scope, struct ulid id,
                       job_store_run_fn *fn, void *arg)
{
    read_run(s, scope, get_run, STORE_OP(run_read, .id = id, .on_run = fn, .arg = arg));
}

static int get_record(struct job_db *db, void *op)
{
    struct run_read *x = op;

    return job_db_get(db, &x->id, &x->run, NULL);
}

void job_store_get_record(struct job_store *s, struct scope *scope, struct ulid id,
                          job_store_run_fn *fn, void *arg)
{
    read_run(s, scope, get_record, STORE_OP(run_read, .id = id, .on_run = fn, .arg = arg));
}

static int get_known(struct job_db *db, void *op)
{
    struct run_read *x = op;
    const int r = get_record(db, x);

    x->is_own = r != -ENOENT;
    return x->is_own ? r : job_db_read_one(db, JOB_ST_REPLICA_GET, &x->id, &x->run);
}

void job_store_get_known(struct job_store *s, struct scope *scope, struct ulid id,
                         job_store_known_fn *fn, void *arg)
{
    read_run(s, scope, get_known, STORE_OP(run_read, .id = id, .on_known = fn, .arg = arg));
}

static int get_payload(struct job_db *db, struct run_read *x)
{
    const struct job_body_key key = { x->id, JOB_BODY_PAYLOAD, 0 };
    const int r = x->run.payload_bytes != 0 ? job_db_body_get(db, &key, &x->payload) : 0;

    return r == -ENOENT ? 0 : r;
}

static int get_whole(struct job_db *db, void *op)
{
    const int r = get_run(db, op);

    return r != 0 ? r : get_payload(db, op);
}

void job_store_get_whole(struct job_store *s, struct scope *scope, struct ulid id,
                         job_store_whole_fn *fn, void *arg)
{
    read_run(s, scope, get_whole, STORE_OP(run_read, .id = id, .on_whole = fn, .arg = arg));
}

static int get_replica(struct job_db *db, void *op)
{
    struct run_read *x = op;
    const int r = job_db_replica(db, &x->id, &x->run, &x->spec);

    return r != 0 ? r : get_payload(db, x);
}

void job_store_get_replica(struct job_store *s, struct scope *scope, struct ulid id,
                           job_store_whole_fn *fn, void *arg)
{
    read_run(s, scope, get_replica, STORE_OP(run_read, .id = id, .on_whole = fn, .arg = arg));
}

static int get_tombstone(struct job_db *db, void *op)
{
    struct run_read *x = op;
    const int r = job_db_read_one(db, JOB_ST_TOMBSTONE_GET, &x->id, &x->run);

    return r == -ENOENT ? job_db_read_one(db, JOB_ST_EXPIRED_GET, &x->id, &x->run) : r;
}

void job_store_get_tombstone(struct job_store *s, struct scope *scope, struct ulid id,
                             job_store_run_fn *fn, void *arg)
{
    read_run(s, scope, get_tombstone, STORE_OP(run_read, .id = id, .on_run = fn, .arg = arg));
}

/* --- pages of runs --- */

struct page_read {
    /* The page begins after this id, within its owner or its time of ending. */
    struct ulid id;
    uint32_t owner;
    int64_t ended_us;
    enum job_outbox_level level;
    size_t limit;
    job_store_runs_fn *fn;
    void *arg;
    struct run *runs;
    size_t len;
    bool more;
};

static void report_page(void *op, int status)
{
    const struct page_read *x = op;

    x->fn(x->arg, status, x->runs, status == 0 ? x->len : 0, status == 0 && x->more);
}

static void free_page_read(void *op)
{
    mem_free(((struct page_read *)op)->runs);
    mem_free(op);
}

/* With a limit of 0, `work` allocates the runs. */
static void read_page(struct job_store *s, struct scope *scope, enum store_lane_id lane,
                      store_work_fn *work, struct page_read *x)
{
    x->runs = x->limit != 0 ? mem_calloc(x->limit, sizeof *x->runs) : NULL;
    job_store_send(s, lane, job_store_request_new(scope, work, x, free_page_read, report_page, x));
}

static int list_outboxes(struct job_db *db, void *op)
{
    struct page_read *x = op;

    return job_db_outboxes(db, x->level, x->ended_us, &x->id, x->limit, x->runs, &x->len, &x->more);
}

void job_store_outboxes(struct job_store *s, struct scope *scope, enum job_outbox_level level,
                        int64_t ended_us, struct ulid id, job_store_runs_fn *fn, void *arg)
{
    read_page(s, scope, level == JOB_OUTBOX_OPEN ? STORE_WRITER : STORE_READER, list_outboxes,
              STORE_OP(page_read, .id = id, .ended_us = ended_us, .level = level,
                       .limit = STORE_OUTBOXES, .fn = fn, .arg = arg));
}

static int list_steps(struct job_db *db, void *op)
{
    struct page_read *x = op;

    return job_db_read_steps(db, &x->id, &x->runs, &x->len, &x->more);
}

void job_store_read_steps(struct job_store *s, struct scope *scope, struct ulid root,
                          job_store_runs_fn *fn, void *arg)
{
    read_page(s, scope, STORE_READER, list_steps,
              STORE_OP(page_read, .id = root, .fn = fn, .arg = arg));
}

static int list_attempts(struct job_db *db, void *op)
{
    struct page_read *x = op;

    return job_db_attempts(db, &x->id, x->limit, x->runs, &x->len);
}

void job_store_attempts(struct job_store *s, struct scope *scope, struct ulid id,
                        job_store_runs_fn *fn, void *arg)
{
    read_page(s, scope, STORE_READER, list_attempts,
              STORE_OP(page_read, .id = id, .limit = STORE_ATTEMPTS_MAX, .fn = fn, .arg = arg));
}

static void read_replicas(struct job_store *s, struct scope *scope, store_work_fn *work,
                          uint32_t owner, struct ulid after, size_t limit, job_store_runs_fn *fn,
                          void *arg)
{
    REQUIRE(limit >= 1 && limit <= JOB_STORE_LIST_MAX);
    read_page(
        s, scope, STORE_READER, work,
        STORE_OP(page_read, .id = after, .owner = owner, .limit = limit, .fn = fn, .arg = arg));
}

static int list_replicas(struct job_db *db, void *op)
{
    struct page_read *x = op;

    return job_db_replicas(db, JOB_ST_REPLICAS, x->owner, &x->id, x->limit, x->runs, &x->len,
                           &x->more);
}

void job_store_replicas(struct job_store *s, struct scope *scope, uint32_t owner, struct ulid after,
                        size_t limit, job_store_runs_fn *fn, void *arg)
{
    read_replicas(s, scope, list_replicas, owner, after, limit, fn, arg);
}

static int list_all_replicas(struct job_db *db, void *op)
{
    struct page_read *x = op;

    return job_db_replicas(db, JOB_ST_REPLICAS_ALL, x->owner, &x->id, x->limit, x->runs, &x->len,
                           &x->more);
}

void job_store_all_replicas(struct job_store *s, struct scope *scope, uint32_t after_owner,
                            struct ulid after, size_t limit, job_store_runs_fn *fn, void *arg)
{
    read_replicas(s, scope, list_all_replicas, after_owner, after, limit, fn, arg);
}

static int list_open_replicas(struct job_db *db, void *op)
{
    struct page_read *x = op;

    return job_db_open_replicas(db, x->owner, &x->id, x->limit, x->runs, &x->len, &x->more);
}

void job_store_open_replicas(struct job_store *s, struct scope *scope, uint32_t owner,
                             struct ulid after, size_t limit, job_store_runs_fn *fn, void *arg)
{
    read_replicas(s, scope, list_open_replicas, owner, after, limit, fn, arg);
}

static int list_owed(struct job_db *db, void *op)
{
    struct page_read *x = op;

    return job_db_replicas(db, JOB_ST_OWED_LIST, x->owner, &x->id, x->limit, x->runs, &x->len,
                           &x->more);
}

void job_store_list_owed(struct job_store *s, struct scope *scope, uint32_t node, struct ulid after,
                         job_store_runs_fn *fn, void *arg)
{
    read_replicas(s, scope, list_owed, node, after, JOB_OWED_MAX, fn, arg);
}

/* --- unfinished runs, in chunks --- */

struct loading {
    struct job_store *store;
    struct scope *scope;
    job_store_runs_fn *each;
    job_store_done_fn *done;
    void *arg;
    struct ulid after;
    size_t len;
    bool more;
    struct run runs[];
};

static int load_chunk(struct job_db *db, void *op)
{
    struct loading *x = op;

    return job_db_live(db, &x->after, STORE_CHUNK, x->runs, &x->len, &x->more);
}

static void report_chunk(void *op, int status);

static void load_after(const struct loading *like, struct ulid after)
{
    struct loading *x = mem_zalloc(sizeof *x + STORE_CHUNK * sizeof x->runs[0]);

    *x = *like;
    x->after = after;
    job_store_read(x->store, x->scope, load_chunk, x, job_store_free_op, report_chunk, x);
}

static void report_chunk(void *op, int status)
{
    const struct loading *x = op;

    if (status == 0 && x->len != 0) {
        x->each(x->arg, 0, x->runs, x->len, x->more);
    }
    if (status == 0 && x->more) {
        (void)load_after(x, x->runs[x->len - 1].id);
    } else {
        x->done(x->arg, status);
    }
}

void job_store_load_unfinished(struct job_store *s, struct scope *scope, job_store_runs_fn *each,
                               job_store_done_fn *done, void *arg)
{
    const struct loading first = {
        .store = s, .scope = scope, .each = each, .done = done, .arg = arg
    };

    load_after(&first, first.after);
}

/* --- the runs of a batch --- */

struct batch_read {
    job_store_batched_fn *fn;
    void *arg;
    struct ulid batch;
    uint32_t limit;
    size_t len;
    struct job_store_batched runs[];
};

static int list_batched(struct job_db *db, void *op)
{
    struct batch_read *x = op;

    return job_db_batched(db, &x->batch, x->limit, x->runs, &x->len);
}

static void report_batched(void *op, int status)
{
    const struct batch_read *x = op;

    x->fn(x->arg, status, x->runs, status == 0 ? x->len : 0);
}

void job_store_batched(struct job_store *s, struct scope *scope, struct ulid batch, uint32_t len,
                       job_store_batched_fn *fn, void *arg)
{
    struct batch_read *x = mem_zalloc(sizeof *x + len * sizeof x->runs[0]);

    *x = (struct batch_read){ .fn = fn, .arg = arg, .batch = batch, .limit = len };
    job_store_read(s, scope, list_batched, x, job_store_free_op, report_batched, x);
}

/* --- recent starts --- */

struct starts_read {
    job_store_starts_fn *fn;
    void *arg;
    int64_t since_us;
    struct buf jobs;
    struct job_starts starts;
};

static int list_starts(struct job_db *db, void *op)
{
    struct starts_read *x = op;

    return job_db_starts(db, buf_str(&x->jobs), x->since_us, &x->starts);
}

static void report_starts(void *op, int status)
{
    const struct starts_read *x = op;

    x->fn(x->arg, status, x->starts.v, status == 0 ? x->starts.n : 0);
}

static void free_starts_read(void *op)
{
    struct starts_read *x = op;

    buf_release(&x->jobs);
    mem_free(x->starts.v);
    mem_free(x);
}

void job_store_starts(struct job_store *s, struct scope *scope, struct str jobs, int64_t since_us,
                      job_store_starts_fn *fn, void *arg)
{
    struct starts_read *x = STORE_OP(starts_read, .fn = fn, .arg = arg, .since_us = since_us,
                                     .jobs = BUF_INIT(jobs.n + 1));

    (void)buf_addstr(&x->jobs, jobs);
    job_store_read(s, scope, list_starts, x, free_starts_read, report_starts, x);
}
