#include <errno.h>

#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/store/uv_store_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys_file.h"

/* The store's operations. Each has X_work(), which runs on a store thread, X_done(), which runs on
 * the loop, and the public function that creates the request. */

static int send_write(struct job_store *s, struct store_request *q)
{
    job_store_send(s, &s->lanes[STORE_WRITER], q);
    return 0;
}

static int send_read(struct job_store *s, struct store_request *q)
{
    job_store_send(s, &s->lanes[STORE_READER], q);
    return 0;
}

static void set_name(struct store_request *q, struct str name)
{
    REQUIRE(name.n < sizeof q->name);
    if (name.n != 0) {
        memcpy(q->name, name.p, name.n);
    }
    q->name_n = (uint32_t)name.n;
}

static struct str name_of(const struct store_request *q)
{
    return (struct str){ q->name, q->name_n };
}

/* Allocates n records in q->runs. On -ENOMEM the caller frees q with no_memory(). */
static int with_runs(struct store_request *q, size_t n)
{
    q->runs = mem_calloc(n, sizeof q->runs[0]);
    q->limit = n;
    return q->runs != NULL ? 0 : -ENOMEM;
}

static int no_memory(struct store_request *q)
{
    if (q != NULL) {
        mem_free(q->entries);
        mem_free(q->runs);
        mem_free(q);
    }
    return -ENOMEM;
}

/* --- accept --- */

static int accept_work(struct job_db *db, struct store_request *q)
{
    const int r =
        job_db_accept(db, &q->runs[0], buf_str(&q->text), name_of(q), &q->replayed, &q->runs[1]);

    return r != 0 || q->replayed ? r : job_store_write_bodies(db, q);
}

static void accept_done(struct job_store *s, struct store_request *q)
{
    bool known = q->status == -EEXIST || (q->status == 0 && q->replayed);

    q->fn.accept(q->arg, q->status, known && q->status == 0, known ? &q->runs[1] : NULL);
}

int job_store_accept_run(struct job_store *s, struct scope *scope, const struct run *run,
                         const struct job *spec, struct str key, job_store_accept_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, accept_work, accept_done, arg);

    if (q == NULL || with_runs(q, 2) != 0) {
        return no_memory(q);
    }
    set_name(q, key);
    q->runs[0] = *run;
    q->fn.accept = fn;
    job_store_take_staged(s, q);
    q->takes_work = true;
    if (spec != NULL) {
        job_to_text(spec, &q->text);
    }
    return send_write(s, q);
}

/* --- put --- */

static int put_work(struct job_db *db, struct store_request *q)
{
    const int r = job_db_put(db, &q->runs[0], q->has_former ? &q->runs[1] : NULL);

    return r != 0 ? r : job_store_write_bodies(db, q);
}

static void simple_done(struct job_store *s, struct store_request *q)
{
    if (q->fn.done != NULL) {
        q->fn.done(q->arg, q->status);
    } else if (q->status != 0) {
        s->counters.lazy_failed++;
    }
}

int job_store_put_run(struct job_store *s, struct scope *scope, const struct run *run,
                      const struct run *former, job_store_done_fn *fn, void *arg)
{
    bool lazily = fn == NULL && !job_store_has_staged(s, &run->id);
    if (job_store_lazy_replace(s, run, lazily && former == NULL)) {
        return 0;
    }
    struct store_request *q = job_store_request_new(scope, put_work, simple_done, arg);
    if (q == NULL || with_runs(q, former != NULL ? 2 : 1) != 0) {
        return no_memory(q);
    }
    q->runs[0] = *run;
    q->has_former = former != NULL;
    if (former != NULL) {
        q->runs[1] = *former;
    }
    q->fn.done = fn;
    if (lazily) {
        job_store_send_lazily(s, q);
    } else {
        job_store_take_staged(s, q);
        job_store_send(s, &s->lanes[STORE_WRITER], q);
    }
    return 0;
}

static int revise_work(struct job_db *db, struct store_request *q)
{
    const int r = put_work(db, q);

    return r != 0 ? r : job_db_revise(db, &q->runs[0], buf_str(&q->text));
}

int job_store_revise_run(struct job_store *s, struct scope *scope, const struct run *run,
                         const struct run *former, const struct job *spec, job_store_done_fn *fn,
                         void *arg)
{
    (void)job_store_lazy_replace(s, run, false);
    struct store_request *q = job_store_request_new(scope, revise_work, simple_done, arg);
    if (q == NULL || with_runs(q, 2) != 0) {
        return no_memory(q);
    }
    q->runs[0] = *run;
    q->runs[1] = *former;
    q->has_former = true;
    q->fn.done = fn;
    job_to_text(spec, &q->text);
    return send_write(s, q);
}

/* --- ends, and their outboxes --- */

static void get_done(struct job_store *s, struct store_request *q)
{
    q->fn.run(q->arg, q->status, q->status == 0 ? &q->runs[0] : NULL,
              q->status == 0 ? q->job : NULL);
}

static void runs_done(struct job_store *s, struct store_request *q)
{
    q->fn.runs(q->arg, q->status, q->runs, q->status == 0 ? q->n : 0, q->status == 0 && q->more);
}

static int with_entries(struct store_request *q, const struct run_outbox_entry *entries, size_t n)
{
    REQUIRE(n <= RUN_OUTBOX_MAX);
    q->entries = n != 0 ? mem_dup(entries, n * sizeof entries[0]) : NULL;
    q->entries_n = n;
    return n == 0 || q->entries != NULL ? 0 : -ENOMEM;
}

static int end_work(struct job_db *db, struct store_request *q)
{
    struct run *run = &q->runs[0];
    /* Start from the stored outbox, because the queue's copy may be old. Only a run that ended
     * before and was retried can have entries there. */
    const int r = run->attempt > 1 ? job_db_outbox_get(db, &run->id, &run->outbox) : 0;

    for (size_t i = 0; r == 0 && i < q->entries_n; i++) {
        (void)run_outbox_add(&run->outbox, &q->entries[i]);
    }
    return r != 0 ? r : put_work(db, q);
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

int job_store_end_run(struct job_store *s, struct scope *scope, const struct run *run,
                      const struct run_outbox_entry *entries, size_t n, job_store_run_fn *fn,
                      void *arg)
{
    REQUIRE(run_is_ended(run) && fn != NULL);
    (void)job_store_lazy_replace(s, run, false);
    struct store_request *q = job_store_request_new(scope, end_work, get_done, arg);
    if (q == NULL || with_entries(q, entries, n) != 0 || with_runs(q, 1) != 0) {
        return no_memory(q);
    }
    q->runs[0] = *run;
    q->fn.run = fn;
    q->wait_limit_us = wait_limit_of(run);
    job_store_take_staged(s, q);
    return send_write(s, q);
}

static int change_outbox_work(struct job_db *db, struct store_request *q)
{
    return job_db_outbox_change(db, &q->id, q->change, q->entries, q->entries_n, &q->runs[0]);
}

int job_store_change_outbox(struct job_store *s, struct scope *scope, struct ulid id,
                            enum job_outbox_change how, const struct run_outbox_entry *entries,
                            size_t n, job_store_run_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, change_outbox_work, get_done, arg);

    if (q == NULL || with_entries(q, entries, n) != 0 || with_runs(q, 1) != 0) {
        return no_memory(q);
    }
    q->id = id;
    q->change = how;
    q->fn.run = fn;
    q->wait_limit_us = STORE_WAIT_LIMIT_US; /* no client waits for this write */
    return send_write(s, q);
}

static int set_progress_work(struct job_db *db, struct store_request *q)
{
    struct run *run = &q->runs[0];
    const struct run_progress progress = run->progress;
    const int r = job_db_read_one(db, JOB_ST_RUN_GET, &q->id, run);

    if (r != 0 || !run_is_ended(run)) {
        return r != 0 ? r : -EBUSY;
    }
    run->progress = progress;
    return job_db_put(db, run, NULL);
}

static void set_progress_done(struct job_store *s, struct store_request *q)
{
    q->fn.done(q->arg, q->status);
}

int job_store_set_progress(struct job_store *s, struct scope *scope, struct ulid id,
                           const struct run_progress *progress, job_store_done_fn *fn, void *arg)
{
    struct store_request *q =
        job_store_request_new(scope, set_progress_work, set_progress_done, arg);

    if (q == NULL || with_runs(q, 1) != 0) {
        return no_memory(q);
    }
    q->id = id;
    q->runs[0].progress = *progress;
    q->fn.done = fn;
    return send_write(s, q);
}

static int outboxes_work(struct job_db *db, struct store_request *q)
{
    return job_db_outboxes(db, q->level, q->now_us, &q->id, q->limit, q->runs, &q->n, &q->more);
}

int job_store_outboxes(struct job_store *s, struct scope *scope, enum job_outbox_level level,
                       int64_t ended_us, struct ulid id, job_store_runs_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, outboxes_work, runs_done, arg);

    if (q == NULL || with_runs(q, STORE_OUTBOXES) != 0) {
        return no_memory(q);
    }
    q->level = level;
    q->now_us = ended_us;
    q->id = id;
    q->fn.runs = fn;
    return level == JOB_OUTBOX_OPEN ? send_write(s, q) : send_read(s, q);
}

static int read_steps_work(struct job_db *db, struct store_request *q)
{
    return job_db_read_steps(db, &q->id, &q->runs, &q->n, &q->more);
}

int job_store_read_steps(struct job_store *s, struct scope *scope, struct ulid root,
                         job_store_runs_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, read_steps_work, runs_done, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    q->id = root;
    q->fn.runs = fn;
    return send_read(s, q);
}

static int open_replicas_work(struct job_db *db, struct store_request *q)
{
    return job_db_open_replicas(db, q->owner, &q->id, q->limit, q->runs, &q->n, &q->more);
}

int job_store_open_replicas(struct job_store *s, struct scope *scope, uint32_t owner,
                            struct ulid after, size_t limit, job_store_runs_fn *fn, void *arg)
{
    REQUIRE(limit >= 1 && limit <= JOB_STORE_LIST_MAX);
    struct store_request *q = job_store_request_new(scope, open_replicas_work, runs_done, arg);

    if (q == NULL || with_runs(q, limit) != 0) {
        return no_memory(q);
    }
    q->owner = owner;
    q->id = after;
    q->fn.runs = fn;
    return send_read(s, q);
}

/* --- get, list --- */

static int get_work(struct job_db *db, struct store_request *q)
{
    return job_db_get(db, &q->id, &q->runs[0], &q->job);
}

static int record_work(struct job_db *db, struct store_request *q)
{
    return job_db_get(db, &q->id, &q->runs[0], NULL);
}

static int get_run(struct job_store *s, struct scope *scope, struct ulid id, store_work_fn *work,
                   job_store_run_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, work, get_done, arg);

    if (q == NULL || with_runs(q, 1) != 0) {
        return no_memory(q);
    }
    q->id = id;
    q->fn.run = fn;
    return send_read(s, q);
}

int job_store_get_run(struct job_store *s, struct scope *scope, struct ulid id,
                      job_store_run_fn *fn, void *arg)
{
    return get_run(s, scope, id, get_work, fn, arg);
}

int job_store_get_record(struct job_store *s, struct scope *scope, struct ulid id,
                         job_store_run_fn *fn, void *arg)
{
    return get_run(s, scope, id, record_work, fn, arg);
}

static int batched_work(struct job_db *db, struct store_request *q)
{
    return job_db_batched(db, &q->id, (uint32_t)q->limit, q->batched, &q->n);
}

static void batched_done(struct job_store *s, struct store_request *q)
{
    q->fn.batched(q->arg, q->status, q->batched, q->status == 0 ? q->n : 0);
}

int job_store_batched(struct job_store *s, struct scope *scope, struct ulid batch, uint32_t len,
                      job_store_batched_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, batched_work, batched_done, arg);

    if (q == NULL || (q->batched = mem_calloc(len, sizeof q->batched[0])) == NULL) {
        return no_memory(q);
    }
    q->id = batch;
    q->limit = len;
    q->fn.batched = fn;
    return send_read(s, q);
}

static int attempts_work(struct job_db *db, struct store_request *q)
{
    return job_db_attempts(db, &q->id, q->limit, q->runs, &q->n);
}

int job_store_attempts(struct job_store *s, struct scope *scope, struct ulid id,
                       job_store_runs_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, attempts_work, runs_done, arg);

    if (q == NULL || with_runs(q, STORE_ATTEMPTS_MAX) != 0) {
        return no_memory(q);
    }
    q->id = id;
    q->fn.runs = fn;
    return send_read(s, q);
}

static int starts_work(struct job_db *db, struct store_request *q)
{
    return buf_error(&q->text) != 0 ? buf_error(&q->text)
                                    : job_db_starts(db, buf_str(&q->text), q->now_us, &q->starts);
}

static void starts_done(struct job_store *s, struct store_request *q)
{
    q->fn.starts(q->arg, q->status, q->starts.v, q->status == 0 ? q->starts.n : 0);
}

int job_store_starts(struct job_store *s, struct scope *scope, struct str jobs, int64_t since_us,
                     job_store_starts_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, starts_work, starts_done, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    buf_init(&q->text, jobs.n + 1);
    (void)buf_addstr(&q->text, jobs);
    q->now_us = since_us;
    q->fn.starts = fn;
    return send_read(s, q);
}

/* --- unfinished runs, in chunks --- */

static int live_work(struct job_db *db, struct store_request *q)
{
    return job_db_live(db, &q->id, q->limit, q->runs, &q->n, &q->more);
}

static int load_from(struct job_store *s, struct scope *scope, struct ulid after,
                     job_store_runs_fn *each, job_store_done_fn *done, void *arg);

static void live_done(struct job_store *s, struct store_request *q)
{
    int r = q->status;

    if (r == 0 && q->n != 0) {
        q->each(q->arg, 0, q->runs, q->n, q->more);
    }
    if (r == 0 && q->more) {
        r = load_from(s, q->scope, q->runs[q->n - 1].id, q->each, q->fn.done, q->arg);
        if (r == 0) {
            return;
        }
    }
    q->fn.done(q->arg, r);
}

static int load_from(struct job_store *s, struct scope *scope, struct ulid after,
                     job_store_runs_fn *each, job_store_done_fn *done, void *arg)
{
    struct store_request *q = job_store_request_new(scope, live_work, live_done, arg);

    if (q == NULL || with_runs(q, STORE_CHUNK) != 0) {
        return no_memory(q);
    }
    q->id = after;
    q->each = each;
    q->fn.done = done;
    return send_read(s, q);
}

int job_store_load_unfinished(struct job_store *s, struct scope *scope, job_store_runs_fn *each,
                              job_store_done_fn *done, void *arg)
{
    return load_from(s, scope, (struct ulid){ { 0 } }, each, done, arg);
}

/* --- jobs --- */

static int last_revision_work(struct job_db *db, struct store_request *q)
{
    return job_db_last_revision(db, name_of(q), &q->revision);
}

static void revision_done(struct job_store *s, struct store_request *q)
{
    q->fn.revision(q->arg, q->status, q->status == 0 ? q->revision : 0);
}

static void job_done(struct job_store *s, struct store_request *q)
{
    bool ok = q->status == 0;

    q->fn.job(q->arg, q->status, ok ? q->job : NULL, ok && q->created, ok && q->changed);
}

int job_store_last_revision(struct job_store *s, struct scope *scope, struct str name,
                            job_store_revision_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, last_revision_work, revision_done, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    set_name(q, name.n <= JOB_NAME_MAX ? name : STR(""));
    q->fn.revision = fn;
    q->takes_work = true;
    return send_write(s, q);
}

static int images_work(struct job_db *db, struct store_request *q)
{
    return job_db_list_images(db, name_of(q), &q->text);
}

static void images_done(struct job_store *s, struct store_request *q)
{
    q->fn.images(q->arg, q->status, str_of(buf_cstr(&q->text)));
}

int job_store_list_images(struct job_store *s, struct scope *scope, struct str part,
                          job_store_images_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, images_work, images_done, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    set_name(q, part);
    buf_init(&q->text, (size_t)64 << 20);
    q->fn.images = fn;
    return send_read(s, q);
}

static int gone_jobs_work(struct job_db *db, struct store_request *q)
{
    return job_db_list_gone_jobs(db, &q->text);
}

int job_store_list_gone_jobs(struct job_store *s, struct scope *scope, job_store_images_fn *fn,
                             void *arg)
{
    struct store_request *q = job_store_request_new(scope, gone_jobs_work, images_done, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    buf_init(&q->text, (size_t)64 << 20);
    q->fn.images = fn;
    return send_read(s, q);
}

static int take_job_work(struct job_db *db, struct store_request *q)
{
    return job_db_take_job(db, name_of(q), &q->version, buf_str(&q->text), &q->created, &q->changed,
                           &q->job);
}

static int add_revision_work(struct job_db *db, struct store_request *q)
{
    return job_db_add_revision(db, name_of(q), &q->version, buf_str(&q->text));
}

/* q may be NULL. */
static int send_revision(struct job_store *s, struct store_request *q, const struct job *job,
                         job_store_job_fn *fn)
{
    if (q == NULL) {
        return -ENOMEM;
    }
    REQUIRE(job->name[0] != '\0' && job->revision != 0);
    set_name(q, str_of(job->name));
    job_to_text(job, &q->text);
    q->version = (struct job_db_version){ job->revision, job->created_us, job->updated_us, "" };
    memcpy(q->version.applied_by, job->applied_by, sizeof job->applied_by);
    q->fn.job = fn;
    return send_write(s, q);
}

int job_store_take_job(struct job_store *s, struct scope *scope, const struct job *job,
                       job_store_job_fn *fn, void *arg)
{
    return send_revision(s, job_store_request_new(scope, take_job_work, job_done, arg), job, fn);
}

int job_store_add_revision(struct job_store *s, struct scope *scope, const struct job *job,
                           job_store_job_fn *fn, void *arg)
{
    return send_revision(s, job_store_request_new(scope, add_revision_work, job_done, arg), job,
                         fn);
}

static int get_job_work(struct job_db *db, struct store_request *q)
{
    return job_db_get_job(db, name_of(q), q->revision, &q->job);
}

int job_store_get_job(struct job_store *s, struct scope *scope, struct str name, uint32_t revision,
                      job_store_job_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, get_job_work, job_done, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    /* No job has a name that is too long, so look up "", which finds nothing. */
    set_name(q, name.n <= JOB_NAME_MAX ? name : STR(""));
    q->revision = revision;
    q->fn.job = fn;
    return send_read(s, q);
}

static int list_jobs_work(struct job_db *db, struct store_request *q)
{
    return job_db_list_jobs(db, name_of(q), q->limit, q->jobs, &q->jobs_n, &q->more);
}

static void jobs_done(struct job_store *s, struct store_request *q)
{
    bool ok = q->status == 0;

    q->fn.jobs(q->arg, q->status, (const struct job *const *)q->jobs, ok ? q->jobs_n : 0,
               ok && q->more);
}

int job_store_list_jobs(struct job_store *s, struct scope *scope, struct str after, size_t limit,
                        job_store_jobs_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, list_jobs_work, jobs_done, arg);

    REQUIRE(limit >= 1 && limit <= JOB_STORE_LIST_MAX);
    if (q == NULL || (q->jobs = mem_calloc(limit, sizeof q->jobs[0])) == NULL) {
        return no_memory(q);
    }
    set_name(q, str_slice(after, 0, JOB_STORE_KEY_MAX));
    q->limit = limit;
    q->fn.jobs = fn;
    return send_read(s, q);
}

static int list_revisions_work(struct job_db *db, struct store_request *q)
{
    return job_db_list_revisions(db, name_of(q), q->revision, q->limit, q->jobs, &q->jobs_n,
                                 &q->more);
}

int job_store_list_revisions(struct job_store *s, struct scope *scope, struct str name,
                             uint32_t below, size_t limit, job_store_jobs_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, list_revisions_work, jobs_done, arg);

    REQUIRE(limit >= 1 && limit <= JOB_STORE_LIST_MAX);
    if (q == NULL || (q->jobs = mem_calloc(limit, sizeof q->jobs[0])) == NULL) {
        return no_memory(q);
    }
    set_name(q, name.n <= JOB_NAME_MAX ? name : STR(""));
    q->revision = below;
    q->limit = limit;
    q->fn.jobs = fn;
    return send_read(s, q);
}

static int delete_job_work(struct job_db *db, struct store_request *q)
{
    return job_db_delete_job(db, name_of(q));
}

int job_store_delete_job(struct job_store *s, struct scope *scope, struct str name,
                         job_store_done_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, delete_job_work, simple_done, arg);

    if (q == NULL) {
        return -ENOMEM;
    }
    set_name(q, name.n <= JOB_NAME_MAX ? name : STR(""));
    q->fn.done = fn;
    return send_write(s, q);
}

/* --- housekeeping --- */

static int retain_work(struct job_db *db, struct store_request *q)
{
    struct store_retention *x = q->retention;
    int r = 0;

    for (size_t i = 0; r == 0 && i < x->reads_len; i++) {
        r = job_db_note_read(db, &x->reads[i], q->now_us);
    }
    r = r != 0 ? r
               : job_db_retain(db, q->now_us, &q->keep,
                               sys_read_disk_budget(x->dirfd, x->min_free_bytes), buf_str(&q->text),
                               q->gone, q->limit, &q->n, &q->more);
    x->excess_bytes = db->excess_bytes;
    x->replica_room_bytes = db->replica_room_bytes;
    x->dropped_keys = db->dropped_keys;
    x->overflows = db->overflows;
    return r != 0 ? r : job_db_index_rows_fill(db, &q->more);
}

static void retain_done(struct job_store *s, struct store_request *q)
{
    bool ok = q->status == 0;
    const size_t len = job_store_forget_deleted_runs(s, q);

    for (size_t i = 0; !ok && i < q->retention->reads_len; i++) {
        job_store_note_read(s, q->retention->reads[i]);
    }
    s->counters.excess_bytes = q->retention->excess_bytes;
    s->counters.replica_room_bytes = q->retention->replica_room_bytes;
    s->counters.dropped_keys += ok ? q->retention->dropped_keys : 0;
    s->overflows = q->retention->overflows;
    q->fn.gone(q->arg, q->status, q->gone, len, ok && q->more);
}

int job_store_retain(struct job_store *s, struct scope *scope, int64_t now_us, struct str tenants,
                     job_store_gone_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, retain_work, retain_done, arg);

    if (q == NULL || (q->gone = mem_calloc(STORE_RETAIN_MAX, sizeof q->gone[0])) == NULL ||
        (q->retention = mem_zalloc(sizeof *q->retention + s->reads.len)) == NULL) {
        return no_memory(q);
    }
    q->retention->dirfd = s->dirfd;
    q->retention->min_free_bytes = atomic_load(&s->min_free_bytes);
    q->retention->reads_len = s->reads.len / sizeof(struct ulid);
    if (s->reads.len != 0) {
        memcpy(q->retention->reads, s->reads.data, s->reads.len);
    }
    buf_reset(&s->reads);
    q->limit = STORE_RETAIN_MAX;
    q->now_us = now_us;
    q->keep = s->cfg.retention;
    (void)buf_addstr(&q->text, tenants);
    q->fn.gone = fn;
    return send_write(s, q);
}

void job_store_note_read(struct job_store *s, struct ulid id)
{
    (void)buf_add(&s->reads, &id, sizeof id);
}

const struct job_store_overflows *job_store_get_overflows(const struct job_store *s)
{
    return &s->overflows;
}

static int stats_work(struct job_db *db, struct store_request *q)
{
    return job_db_stats(db, name_of(q), q->limit, &q->stats, q->job_stats, &q->n);
}

static void stats_done(struct job_store *s, struct store_request *q)
{
    bool ok = q->status == 0;

    q->fn.stats(q->arg, q->status, ok ? &q->stats : NULL, q->job_stats, ok ? q->n : 0);
}

int job_store_stats(struct job_store *s, struct scope *scope, size_t jobs_max,
                    job_store_stats_fn *fn, void *arg)
{
    return job_store_stats_of(s, scope, STR(""), jobs_max, fn, arg);
}

int job_store_stats_of(struct job_store *s, struct scope *scope, struct str wanted, size_t jobs_max,
                       job_store_stats_fn *fn, void *arg)
{
    struct store_request *q = job_store_request_new(scope, stats_work, stats_done, arg);
    size_t limit = jobs_max < STORE_STATS_JOBS_MAX ? jobs_max : STORE_STATS_JOBS_MAX;

    if (q == NULL || (q->job_stats = mem_calloc(limit + 1, sizeof q->job_stats[0])) == NULL) {
        return no_memory(q);
    }
    q->limit = limit;
    set_name(q, wanted);
    q->fn.stats = fn;
    return send_read(s, q);
}
