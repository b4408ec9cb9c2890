/* The store's operations that write this node's own runs. */
#include <errno.h>

#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/store/uv_store_internal.h"
#include "common/insist.h"
#include "common/mem.h"

/* Returns a request for the writer, which takes the run's staged bodies along. */
static struct store_request *with_bodies(struct job_store *s, struct store_request *q,
                                         const struct ulid *id, struct store_bodies *bodies)
{
    job_store_take_staged(s, id, bodies);
    q->bodies = bodies;
    return q;
}

/* --- accept --- */

struct accepting {
    job_store_accept_fn *fn;
    void *arg;
    struct run run;
    struct run known; /* the earlier run with the same key */
    struct store_name key;
    struct buf spec;
    struct store_bodies bodies;
    bool is_replayed;
};

static int accept_run(struct job_db *db, void *op)
{
    struct accepting *x = op;
    int r = buf_error(&x->spec);

    r = r != 0 ? r
               : job_db_accept(db, &x->run, buf_str(&x->spec), store_name_str(&x->key),
                               &x->is_replayed, &x->known);
    x->bodies.are_refused = x->is_replayed;
    return r != 0 || x->is_replayed ? r : job_store_write_bodies(db, &x->bodies);
}

static void report_accepted(void *op, int status)
{
    const struct accepting *x = op;
    const bool is_replayed = status == 0 && x->is_replayed;

    x->fn(x->arg, status, is_replayed, is_replayed || status == -EEXIST ? &x->known : NULL);
}

static void free_accepting(void *op)
{
    buf_release(&((struct accepting *)op)->spec);
    mem_free(op);
}

void job_store_accept_run(struct job_store *s, struct scope *scope, const struct run *run,
                          const struct job *spec, struct str key, job_store_accept_fn *fn,
                          void *arg)
{
    struct accepting *x = STORE_OP(accepting, .fn = fn, .arg = arg, .run = *run,
                                   .key = store_name_of(key), .spec = BUF_INIT(JOB_TEXT_MAX));
    struct store_request *q =
        job_store_request_new(scope, accept_run, x, free_accepting, report_accepted, x);

    if (spec != NULL) {
        job_to_text(spec, &x->spec);
    }
    q->takes_work = true;
    job_store_send(s, STORE_WRITER, with_bodies(s, q, &run->id, &x->bodies));
}

/* --- put --- */

static int put_run(struct job_db *db, void *op)
{
    struct store_put *x = op;
    const int r = job_db_put(db, &x->run, x->former);

    return r != 0 ? r : job_store_write_bodies(db, &x->bodies);
}

static void free_put(void *op)
{
    struct store_put *x = op;

    mem_free(x->former);
    buf_release(&x->spec);
    mem_free(x);
}

static struct store_put *new_put(const struct run *run, const struct run *former)
{
    struct store_put *x = STORE_OP(store_put, .run = *run, .spec = BUF_INIT(JOB_TEXT_MAX));

    x->former = former != NULL ? mem_dup(former, sizeof *former) : NULL;
    list_init(&x->bodies.list);
    return x;
}

void job_store_put_run(struct job_store *s, struct scope *scope, const struct run *run,
                       const struct run *former, job_store_done_fn *fn, void *arg)
{
    const bool lazily = fn == NULL && !job_store_has_staged(s, &run->id);

    if (job_store_lazy_replace(s, run, lazily && former == NULL)) {
        return;
    }
    struct store_put *x = new_put(run, former);
    struct store_request *q = job_store_request_new(scope, put_run, x, free_put, fn, arg);
    if (lazily) {
        job_store_send_lazily(s, q);
        return;
    }
    job_store_send(s, STORE_WRITER, with_bodies(s, q, &run->id, &x->bodies));
}

static int revise_run(struct job_db *db, void *op)
{
    struct store_put *x = op;
    int r = buf_error(&x->spec);

    r = r != 0 ? r : put_run(db, x);
    return r != 0 ? r : job_db_revise(db, &x->run, buf_str(&x->spec));
}

void job_store_revise_run(struct job_store *s, struct scope *scope, const struct run *run,
                          const struct run *former, const struct job *spec, job_store_done_fn *fn,
                          void *arg)
{
    struct store_put *x = new_put(run, former);

    (void)job_store_lazy_replace(s, run, false);
    job_to_text(spec, &x->spec);
    job_store_write(s, scope, revise_run, x, free_put, fn, arg);
}

/* --- ends, and their outboxes --- */

struct outbox_write {
    job_store_run_fn *fn;
    void *arg;
    struct ulid id;
    struct run run;
    enum job_outbox_change how;
    struct run_outbox_entry entries[RUN_OUTBOX_MAX];
    size_t len;
    struct store_bodies bodies;
};

static void report_outbox(void *op, int status)
{
    const struct outbox_write *x = op;

    x->fn(x->arg, status, status == 0 ? &x->run : NULL, NULL);
}

static struct store_request *new_outbox_request(struct scope *scope, store_work_fn *work,
                                                struct outbox_write *x,
                                                const struct run_outbox_entry *entries, size_t n)
{
    REQUIRE(n <= RUN_OUTBOX_MAX);
    for (x->len = 0; x->len < n; x->len++) {
        x->entries[x->len] = entries[x->len];
    }
    return job_store_request_new(scope, work, x, job_store_free_op, report_outbox, x);
}

static int end_run(struct job_db *db, void *op)
{
    struct outbox_write *x = op;
    /* Start from the stored outbox, because the queue's copy may be old. Only a run that ended
     * before and was retried can have entries there. */
    int r = x->run.attempt > 1 ? job_db_outbox_get(db, &x->run.id, &x->run.outbox) : 0;

    for (size_t i = 0; r == 0 && i < x->len; i++) {
        (void)run_outbox_add(&x->run.outbox, &x->entries[i]);
    }
    r = r != 0 ? r : job_db_put(db, &x->run, NULL);
    return r != 0 ? r : job_store_write_bodies(db, &x->bodies);
}

/* Returns how long the write of this ended run may wait for other requests to share its
 * transaction. A delay that is small compared to the run's age goes unnoticed, and the run's
 * sandbox slot is already free for the next run. */
static uint32_t wait_limit_of(const struct run *run)
{
    const int64_t part = run->ended_us > run->created_us && run->created_us > 0
                             ? (run->ended_us - run->created_us) / STORE_WAIT_LIMIT_PART
                             : 0;

    return part < STORE_WAIT_LIMIT_US ? (uint32_t)part : STORE_WAIT_LIMIT_US;
}

void job_store_end_run(struct job_store *s, struct scope *scope, const struct run *run,
                       const struct run_outbox_entry *entries, size_t n, job_store_run_fn *fn,
                       void *arg)
{
    struct outbox_write *x = STORE_OP(outbox_write, .fn = fn, .arg = arg, .run = *run);
    struct store_request *q = new_outbox_request(scope, end_run, x, entries, n);

    REQUIRE(run_is_ended(run) && fn != NULL);
    (void)job_store_lazy_replace(s, run, false);
    q->wait_limit_us = wait_limit_of(run);
    job_store_send(s, STORE_WRITER, with_bodies(s, q, &run->id, &x->bodies));
}

static int change_outbox(struct job_db *db, void *op)
{
    struct outbox_write *x = op;

    return job_db_outbox_change(db, &x->id, x->how, x->entries, x->len, &x->run);
}

void job_store_change_outbox(struct job_store *s, struct scope *scope, struct ulid id,
                             enum job_outbox_change how, const struct run_outbox_entry *entries,
                             size_t n, job_store_run_fn *fn, void *arg)
{
    struct outbox_write *x = STORE_OP(outbox_write, .fn = fn, .arg = arg, .id = id, .how = how);
    struct store_request *q = new_outbox_request(scope, change_outbox, x, entries, n);

    q->wait_limit_us = STORE_WAIT_LIMIT_US; /* no client waits for this write */
    job_store_send(s, STORE_WRITER, q);
}

struct progress_write {
    struct ulid id;
    struct run_progress progress;
};

static int set_progress(struct job_db *db, void *op)
{
    const struct progress_write *x = op;
    struct run run;
    const int r = job_db_read_one(db, JOB_ST_RUN_GET, &x->id, &run);

    if (r != 0 || !run_is_ended(&run)) {
        return r != 0 ? r : -EBUSY;
    }
    run.progress = x->progress;
    return job_db_put(db, &run, NULL);
}

void job_store_set_progress(struct job_store *s, struct scope *scope, struct ulid id,
                            const struct run_progress *progress, job_store_done_fn *fn, void *arg)
{
    job_store_write(s, scope, set_progress, STORE_OP(progress_write, id, *progress),
                    job_store_free_op, fn, arg);
}

/* --- adopting and deleting runs --- */

static int adopt_run(struct job_db *db, void *run)
{
    return job_db_adopt(db, run);
}

void job_store_adopt(struct job_store *s, struct scope *scope, const struct run *run,
                     job_store_done_fn *fn, void *arg)
{
    job_store_lazy_first(s, &run->id);
    job_store_write(s, scope, adopt_run, mem_dup(run, sizeof *run), job_store_free_op, fn, arg);
}

static int forget_run(struct job_db *db, void *id)
{
    const int r = job_db_delete_run(db, id);

    return r != 0 && r != -ENOENT ? r : job_db_bodies_delete(db, id);
}

void job_store_forget(struct job_store *s, struct scope *scope, struct ulid id,
                      job_store_done_fn *fn, void *arg)
{
    job_store_lazy_first(s, &id);
    job_store_forget_bodies(s, id, 0);
    job_store_write(s, scope, forget_run, mem_dup(&id, sizeof id), job_store_free_op, fn, arg);
}
