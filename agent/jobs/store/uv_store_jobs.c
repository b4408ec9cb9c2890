/* The store's operations on job documents. */
#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/store/uv_store_internal.h"
#include "common/insist.h"
#include "common/mem.h"

/* No job has a name that is too long, so that becomes "", which finds nothing. */
static struct store_name job_name_of(struct str name)
{
    return store_name_of(name.n <= JOB_NAME_MAX ? name : STR(""));
}

/* --- one job --- */

struct job_op {
    job_store_job_fn *fn;
    void *arg;
    struct store_name name;
    struct job_db_version version;
    struct buf text; /* the document to write */
    struct job *job;
    bool is_created, is_changed;
};

static void report_job(void *op, int status)
{
    const struct job_op *x = op;
    const bool ok = status == 0;

    x->fn(x->arg, status, ok ? x->job : NULL, ok && x->is_created, ok && x->is_changed);
}

static void free_job_op(void *op)
{
    struct job_op *x = op;

    job_free(x->job);
    buf_release(&x->text);
    mem_free(x);
}

static void write_revision(struct job_store *s, struct scope *scope, store_work_fn *work,
                           const struct job *job, job_store_job_fn *fn, void *arg)
{
    struct job_op *x =
        STORE_OP(job_op, .fn = fn, .arg = arg, .name = store_name_of(str_of(job->name)),
                 .text = BUF_INIT(JOB_TEXT_MAX));

    REQUIRE(job->name[0] != '\0' && job->revision != 0);
    job_to_text(job, &x->text);
    x->version = (struct job_db_version){ job->revision, job->created_us, job->updated_us, "" };
    memcpy(x->version.applied_by, job->applied_by, sizeof job->applied_by);
    job_store_write(s, scope, work, x, free_job_op, report_job, x);
}

static int take_job(struct job_db *db, void *op)
{
    struct job_op *x = op;
    const int r = buf_error(&x->text);

    x->job = job_free(x->job);
    return r != 0 ? r
                  : job_db_take_job(db, store_name_str(&x->name), &x->version, buf_str(&x->text),
                                    &x->is_created, &x->is_changed, &x->job);
}

void job_store_take_job(struct job_store *s, struct scope *scope, const struct job *job,
                        job_store_job_fn *fn, void *arg)
{
    write_revision(s, scope, take_job, job, fn, arg);
}

static int add_revision(struct job_db *db, void *op)
{
    struct job_op *x = op;
    const int r = buf_error(&x->text);

    return r != 0
               ? r
               : job_db_add_revision(db, store_name_str(&x->name), &x->version, buf_str(&x->text));
}

void job_store_add_revision(struct job_store *s, struct scope *scope, const struct job *job,
                            job_store_job_fn *fn, void *arg)
{
    write_revision(s, scope, add_revision, job, fn, arg);
}

static int get_job(struct job_db *db, void *op)
{
    struct job_op *x = op;

    return job_db_get_job(db, store_name_str(&x->name), x->version.revision, &x->job);
}

void job_store_get_job(struct job_store *s, struct scope *scope, struct str name, uint32_t revision,
                       job_store_job_fn *fn, void *arg)
{
    struct job_op *x = STORE_OP(job_op, .fn = fn, .arg = arg, .name = job_name_of(name),
                                .version.revision = revision);

    job_store_read(s, scope, get_job, x, free_job_op, report_job, x);
}

static int delete_job(struct job_db *db, void *name)
{
    return job_db_delete_job(db, store_name_str(name));
}

void job_store_delete_job(struct job_store *s, struct scope *scope, struct str name,
                          job_store_done_fn *fn, void *arg)
{
    const struct store_name copy = job_name_of(name);

    job_store_write(s, scope, delete_job, mem_dup(&copy, sizeof copy), job_store_free_op, fn, arg);
}

struct revision_read {
    job_store_revision_fn *fn;
    void *arg;
    struct store_name name;
    uint32_t revision;
};

static int get_last_revision(struct job_db *db, void *op)
{
    struct revision_read *x = op;

    return job_db_last_revision(db, store_name_str(&x->name), &x->revision);
}

static void report_revision(void *op, int status)
{
    const struct revision_read *x = op;

    x->fn(x->arg, status, status == 0 ? x->revision : 0);
}

void job_store_last_revision(struct job_store *s, struct scope *scope, struct str name,
                             job_store_revision_fn *fn, void *arg)
{
    struct revision_read *x = STORE_OP(revision_read, fn, arg, job_name_of(name), 0);
    struct store_request *q =
        job_store_request_new(scope, get_last_revision, x, job_store_free_op, report_revision, x);

    q->takes_work = true;
    job_store_send(s, STORE_WRITER, q);
}

/* --- pages of jobs --- */

struct jobs_read {
    job_store_jobs_fn *fn;
    void *arg;
    struct store_name name;
    uint32_t below;
    size_t limit, len;
    bool more;
    struct job **jobs;
};

static void report_jobs(void *op, int status)
{
    const struct jobs_read *x = op;
    const bool ok = status == 0;

    x->fn(x->arg, status, (const struct job *const *)x->jobs, ok ? x->len : 0, ok && x->more);
}

static void free_jobs_read(void *op)
{
    struct jobs_read *x = op;

    for (size_t i = 0; i < x->len; i++) {
        job_free(x->jobs[i]);
    }
    mem_free(x->jobs);
    mem_free(x);
}

static void read_jobs(struct job_store *s, struct scope *scope, store_work_fn *work,
                      struct jobs_read *x)
{
    REQUIRE(x->limit >= 1 && x->limit <= JOB_STORE_LIST_MAX);
    x->jobs = mem_calloc(x->limit, sizeof x->jobs[0]);
    job_store_read(s, scope, work, x, free_jobs_read, report_jobs, x);
}

static int list_jobs(struct job_db *db, void *op)
{
    struct jobs_read *x = op;

    return job_db_list_jobs(db, store_name_str(&x->name), x->limit, x->jobs, &x->len, &x->more);
}

void job_store_list_jobs(struct job_store *s, struct scope *scope, struct str after, size_t limit,
                         job_store_jobs_fn *fn, void *arg)
{
    const struct store_name name = store_name_of(str_slice(after, 0, JOB_STORE_KEY_MAX));

    read_jobs(s, scope, list_jobs,
              STORE_OP(jobs_read, .fn = fn, .arg = arg, .name = name, .limit = limit));
}

static int list_revisions(struct job_db *db, void *op)
{
    struct jobs_read *x = op;

    return job_db_list_revisions(db, store_name_str(&x->name), x->below, x->limit, x->jobs, &x->len,
                                 &x->more);
}

void job_store_list_revisions(struct job_store *s, struct scope *scope, struct str name,
                              uint32_t below, size_t limit, job_store_jobs_fn *fn, void *arg)
{
    read_jobs(s, scope, list_revisions,
              STORE_OP(jobs_read, .fn = fn, .arg = arg, .name = job_name_of(name), .below = below,
                       .limit = limit));
}

/* --- lists as text --- */

struct text_read {
    job_store_images_fn *fn;
    void *arg;
    struct store_name part;
    struct buf text;
};

static void report_text(void *op, int status)
{
    struct text_read *x = op;

    x->fn(x->arg, status, str_of(buf_cstr(&x->text)));
}

static void free_text_read(void *op)
{
    buf_release(&((struct text_read *)op)->text);
    mem_free(op);
}

static void read_text(struct job_store *s, struct scope *scope, store_work_fn *work,
                      struct str part, job_store_images_fn *fn, void *arg)
{
    struct text_read *x =
        STORE_OP(text_read, fn, arg, store_name_of(part), BUF_INIT((size_t)64 << 20));

    job_store_read(s, scope, work, x, free_text_read, report_text, x);
}

static int list_images(struct job_db *db, void *op)
{
    struct text_read *x = op;

    return job_db_list_images(db, store_name_str(&x->part), &x->text);
}

void job_store_list_images(struct job_store *s, struct scope *scope, struct str part,
                           job_store_images_fn *fn, void *arg)
{
    read_text(s, scope, list_images, part, fn, arg);
}

static int list_gone_jobs(struct job_db *db, void *op)
{
    return job_db_list_gone_jobs(db, &((struct text_read *)op)->text);
}

void job_store_list_gone_jobs(struct job_store *s, struct scope *scope, job_store_images_fn *fn,
                              void *arg)
{
    read_text(s, scope, list_gone_jobs, STR(""), fn, arg);
}

/* --- statistics --- */

struct stats_read {
    job_store_stats_fn *fn;
    void *arg;
    struct store_name wanted;
    size_t limit, len;
    struct job_store_stats stats;
    struct job_store_job_stats jobs[];
};

static int get_stats(struct job_db *db, void *op)
{
    struct stats_read *x = op;

    return job_db_stats(db, store_name_str(&x->wanted), x->limit, &x->stats, x->jobs, &x->len);
}

static void report_stats(void *op, int status)
{
    const struct stats_read *x = op;
    const bool ok = status == 0;

    x->fn(x->arg, status, ok ? &x->stats : NULL, x->jobs, ok ? x->len : 0);
}

void job_store_stats(struct job_store *s, struct scope *scope, size_t jobs_max,
                     job_store_stats_fn *fn, void *arg)
{
    job_store_stats_of(s, scope, STR(""), jobs_max, fn, arg);
}

void job_store_stats_of(struct job_store *s, struct scope *scope, struct str wanted,
                        size_t jobs_max, job_store_stats_fn *fn, void *arg)
{
    const size_t limit = jobs_max < STORE_STATS_JOBS_MAX ? jobs_max : STORE_STATS_JOBS_MAX;
    struct stats_read *x = mem_zalloc(sizeof *x + (limit + 1) * sizeof x->jobs[0]);

    *x = (struct stats_read){
        .fn = fn, .arg = arg, .wanted = store_name_of(wanted), .limit = limit
    };
    job_store_read(s, scope, get_stats, x, job_store_free_op, report_stats, x);
}
