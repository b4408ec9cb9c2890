/*
 * Job documents: applied, read, deleted.
 *
 * A document is in two places: the store, which has the revisions that runs refer to, and the
 * shared table's part of the disk, which is how the cluster hears of it. It is confirmed when both
 * are durable, or else the older of the two might stand after a power cut; and the table's answer
 * waits until the other nodes have it in force.
 */
#include <errno.h>

#include "agent/base/uv_feed.h"
#include "agent/node/uv_node_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { ROW_MAX = 1024 * 1024, PUBLISH_JOBS = 256 /* at a time */ };

struct jobs {
    bool telling;      /* a row is being written or removed: the store has done it already */
    bool apart;        /* the store's jobs and the table's are still to be compared */
    unsigned dropping; /* deletions that the store has not answered yet */
};

/* ---- telling the cluster ---- */

/* done(arg) comes when the table's disk has it, with 0, or could not have it: the last thing that
 * these do, and perhaps from inside them. */
static void tell(struct node *n, const struct job *job, table_done_fn *done, void *arg)
{
    AUTO_BUF struct buf out = BUF_INIT(ROW_MAX);
    struct err e = { .code = 0 };

    row_job_write(&out, job);
    n->jobs->telling = true;
    int rc = buf_error(&out) != 0 ? buf_error(&out)
                                  : table_write(n->table, TABLE_JOB, str_of(job->name),
                                                buf_str(&out), done, arg, &e);
    n->jobs->telling = false;
    if (rc != 0) {
        log_error("the cluster does not hear of job '%s': %s", job->name, err_text(&e));
        done(arg, 0); /* it is this node's alone */
    }
}

static void tell_deleted(struct node *n, const char *name, table_done_fn *done, void *arg)
{
    n->jobs->telling = true;
    int rc = table_remove(n->table, TABLE_JOB, str_of(name), done, arg, NULL);
    n->jobs->telling = false;
    if (rc != 0) {
        done(arg, 0); /* no row */
    }
}

/* ---- applying and deleting ---- */

static void on_job(void *arg, int status, const struct job *job, bool created, bool changed)
{
    struct query *q = arg;

    if (!q->forgotten) {
        struct answer_error e = { 0 };
        if (status != 0) {
            e = answer_of_store(status, ANSWER_UNKNOWN_JOB, "job");
        }
        q->fn.job(q->arg, status != 0 ? &e : NULL, status != 0 ? NULL : job, created, changed);
    }
    query_free(q);
}

struct confirming {
    struct query *query;
    struct job *job;
    bool created;
};

static void on_row(void *arg, int status)
{
    const struct confirming *x = arg;

    on_job(x->query, status, x->job, x->created, true);
}

static void confirming_release(void *p)
{
    job_free(((struct confirming *)p)->job);
}

static struct confirming *confirming_new(struct query *q, const struct job *job, bool created)
{
    struct confirming *x = base_alloc(scope_of(q), sizeof *x, confirming_release);

    x->job = job_dup(job);
    if (x->job == NULL) {
        base_out_of_memory("a job document");
    }
    x->query = q;
    x->created = created;
    return x;
}

/* It is in force here: the parts hear of it, and whoever reads the feed. */
static void in_force(struct node *n, const struct job *job, bool here, bool changed)
{
    const struct job_news news = { .job = job, .here = here, .changed = changed };

    BASE_TELL(n, job, n, &news);
    if (changed) {
        feed_job(n, "applied", job->name, job->revision);
        log_info("job '%s' is at revision %u", job->name, job->revision);
    }
}

static void deleted(struct node *n, const char *name, uint32_t revision)
{
    BASE_TELL(n, job_gone, n, name);
    telemetry_forget_job(n->metrics, name);
    feed_job(n, "deleted", name, revision);
    log_info("job '%s' is deleted", name);
}

static void on_job_put(void *arg, int status, const struct job *job, bool created, bool changed)
{
    struct query *q = arg;
    struct node *n = q->node;

    if (status == 0) {
        in_force(n, job, true, changed);
        if (changed) {
            tell(n, job, on_row, confirming_new(q, job, created));
            return;
        }
    }
    on_job(arg, status, job, created, changed);
}

/* What became of a document's text: the job, or q->error. From the loop, as all answers come. */
static void answer_parsed(void *arg)
{
    const struct confirming *x = arg;
    struct query *q = x->query;

    if (!q->forgotten) {
        q->fn.job(q->arg, x->job == NULL ? &q->error : NULL, x->job, false, false);
    }
    query_free(q);
}

/* NULL: the question has its answer. */
static struct job *parse(struct query *q, struct str name, struct str document, answer_job_fn *fn,
                         bool answer)
{
    struct job_problems *problems = base_new(sizeof *problems, "a job document");

    q->fn.job = fn;
    q->problems = problems;
    struct job *job =
        runs_job_parse(q->node, document, JOB_REGISTERED, name, NULL, problems, &q->error);
    if (job != NULL && !answer) {
        return job;
    }
    struct confirming *x = base_alloc(scope_of(q), sizeof *x, confirming_release);
    *x = (struct confirming){ .query = q, .job = job };
    scope_defer_post(scope_of(q), &q->later, answer_parsed, x);
    return NULL;
}

void node_job_put(struct node *n, struct str name, struct str document, uint32_t if_match,
                  answer_job_fn *fn, void *arg)
{
    struct query *q = query_new(n, NULL, arg);
    struct job *job = parse(q, name, document, fn, false);

    if (job != NULL) {
        base_asked(
            job_store_put_job(n->store, scope_of(q), job, if_match, sys_wall_us(), on_job_put, q));
        job_free(job);
    }
}

void node_job_check(struct node *n, struct str name, struct str document, answer_job_fn *fn,
                    void *arg)
{
    (void)parse(query_new(n, NULL, arg), name, document, fn, true);
}

void node_job_get(struct node *n, struct str name, uint32_t revision, answer_job_fn *fn, void *arg)
{
    struct query *q = query_new(n, NULL, arg);

    q->fn.job = fn;
    base_asked(job_store_get_job(n->store, scope_of(q), name, revision, on_job, q));
}

static void on_deleted(void *arg, int status)
{
    struct confirming *x = arg;
    struct node *n = x->query->node;

    if (status == 0) {
        deleted(n, x->job->name, x->job->revision);
        tell_deleted(n, x->job->name, on_row, x);
        return;
    }
    on_row(x, status);
}

static void on_job_to_delete(void *arg, int status, const struct job *job, bool created,
                             bool changed)
{
    struct query *q = arg;

    if (status != 0) {
        on_job(arg, status, NULL, created, changed);
        return;
    }
    struct confirming *x = confirming_new(q, job, false);
    base_asked(
        job_store_delete_job(q->node->store, scope_of(q), str_of(x->job->name), 0, on_deleted, x));
}

void node_job_delete(struct node *n, struct str name, answer_job_fn *fn, void *arg)
{
    struct query *q = query_new(n, NULL, arg);

    q->fn.job = fn;
    base_asked(job_store_get_job(n->store, scope_of(q), name, 0, on_job_to_delete, q));
}

static void on_jobs(void *arg, int status, const struct job *const *jobs, size_t n, bool more)
{
    struct query *q = arg;

    if (!q->forgotten) {
        struct answer_error e = { 0 };
        if (status != 0) {
            e = answer_of_store(status, ANSWER_INTERNAL, "job");
        }
        q->fn.jobs(q->arg, status != 0 ? &e : NULL, jobs, status != 0 ? 0 : n,
                   status == 0 && more && n > 0 ? jobs[n - 1]->name : NULL);
    }
    query_free(q);
}

void node_job_list(struct node *n, struct str after, size_t limit, answer_jobs_fn *fn, void *arg)
{
    struct query *q = query_new(n, NULL, arg);

    q->fn.jobs = fn;
    base_asked(job_store_list_jobs(n->store, scope_of(q), after, limit, on_jobs, q));
}

uint64_t node_rows_bytes(const struct node *n, unsigned type, const char *prefix,
                         const char *except)
{
    struct table_walk walk = { .type = type };
    struct table_row_view row;
    uint64_t bytes = 0;

    while (table_next(table_core(n->table), &walk, &row)) {
        if (str_starts(row.key, prefix) && !str_eqs(row.key, except)) {
            bytes += row.key.n + row.value.n;
        }
    }
    return bytes;
}

/* ---- what other nodes have applied ---- */

static void on_job_written(void *arg, int status)
{
    if (status != 0) {
        log_warn("a job's row is not durable yet: %s", err_name(status));
    }
}

/* The table closes before the store has given its last answers. */
static void applied(const struct node *n)
{
    if (n->table != NULL) {
        table_apply_end(n->table);
    }
}

static void on_taken(void *arg, int status, const struct job *job, bool created, bool changed)
{
    struct node *n = arg;

    if (status != 0) {
        log_error("a job of another node could not be stored: %s", err_name(status));
    } else if (changed) {
        in_force(n, job, false, true);
    }
    applied(n);
}

struct forgetting {
    struct node *node;
    char name[RUN_JOB_CAP];
};

static void on_forgotten(void *arg, int status)
{
    struct forgetting *f = arg;

    if (status == 0) {
        deleted(f->node, f->name, 0);
    }
    f->node->jobs->dropping--;
    applied(f->node);
    (void)scope_end(scope_of(f));
}

static void job_take(struct node *n, const struct table_row_view *row)
{
    struct job *job = NULL;
    struct err e = { .code = 0 };

    if (row_job_parse(row->key, row->value, &job, &e) != 0) {
        log_warn("a job's row from '%.*s' makes no sense: %s", STR_ARG(row->writer), err_text(&e));
        return;
    }
    table_apply_begin(n->table);
    base_asked(job_store_take_job(n->store, &n->scope, job, on_taken, n));
    job_free(job);
}

static void job_drop(struct node *n, struct str name)
{
    struct forgetting *f = base_open(&n->scope, sizeof(*f), NULL);

    f->node = n;
    (void)str_copy(f->name, sizeof(f->name), name);
    n->jobs->dropping++;
    table_apply_begin(n->table);
    base_asked(job_store_delete_job(n->store, scope_of(f), name, 0, on_forgotten, f));
}

/* Rows that this node wrote come from others too: when its disk is a new one. */
static void job_came(void *arg, const struct table_row_view *row, const struct table_row_view *old)
{
    struct node *n = arg;
    const struct table_row_view *which = row != NULL ? row : old;

    if (which == NULL || n->jobs->telling || !job_name_ok(which->key)) {
        return;
    }
    if (row != NULL) {
        job_take(n, row);
    } else {
        job_drop(n, old->key);
    }
}

/* Does the table know this job as it is here, or as a later one? Not when it is from before there
 * was a table, not when the last change reached only the store before all went down, and not as
 * long as nodes of release 0.2.0 cannot read what is there. */
static bool table_has_job(const struct node *n, const struct job *job)
{
    struct table_row_view row;
    struct job *told = NULL;

    if (!table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(job->name), &row)) {
        return false;
    }
    if (row_job_parse(row.key, row.value, &told, NULL) != 0) {
        return true;
    }
    bool later = job->revision > told->revision && job->updated_us > told->updated_us;
    bool halved = job->revision == told->revision && row_job_halved(row.value);
    job_free(told);
    return !later && !halved;
}

/* Did the cluster delete it after it was applied, and only the table's part of the disk knows? */
static bool table_dropped_job(const struct node *n, const struct job *job)
{
    int64_t ms = 0;

    return table_deleted(table_core(n->table), TABLE_JOB, STR(""), str_of(job->name), &ms) &&
           ms >= job->updated_us / 1000;
}

/* First the table hears what it does not know, then the store. */
static void on_own_jobs(void *arg, int status, const struct job *const *jobs, size_t len, bool more)
{
    struct table_walk walk = { .type = TABLE_JOB };
    struct table_row_view row;
    struct node *n = arg;

    if (status != 0) {
        if (base_may_warn(n)) {
            log_error("this node's jobs could not be read for the cluster: %s; trying again",
                      err_name(status));
        }
        n->jobs->apart = true;
        return;
    }
    for (size_t i = 0; i < len; i++) {
        if (table_dropped_job(n, jobs[i])) {
            job_drop(n, str_of(jobs[i]->name));
        } else if (!table_has_job(n, jobs[i])) {
            tell(n, jobs[i], on_job_written, n);
        }
    }
    if (more && len != 0) {
        base_asked(job_store_list_jobs(n->store, &n->scope, str_of(jobs[len - 1]->name),
                                       PUBLISH_JOBS, on_own_jobs, n));
        return;
    }
    while (table_next(table_core(n->table), &walk, &row)) {
        job_take(n, &row); /* what came while the store was away */
    }
}

/* Not before this node knows what the cluster did while it was away, or while its table was lost:
 * it would bring back what is deleted, and put old revisions in the place of new ones. For the same
 * reason not before the store has deleted what the table gave up. */
static void jobs_compare(struct node *n)
{
    struct table_sizes sizes;

    table_sizes(table_core(n->table), &sizes);
    if (sizes.settled && n->jobs->dropping == 0) {
        n->jobs->apart = false;
        base_asked(job_store_list_jobs(n->store, &n->scope, STR(""), PUBLISH_JOBS, on_own_jobs, n));
    }
}

/* ---- the part ---- */

static int start(struct node *n, struct err *e)
{
    n->jobs = base_new(sizeof *n->jobs, "the jobs");
    return table_watch(n->table, &n->scope, TABLE_JOB, job_came, n);
}

static void ready(struct node *n)
{
    n->jobs->apart = true;
    jobs_compare(n);
}

static void look(struct node *n)
{
    if (n->jobs->apart) {
        jobs_compare(n);
    }
}

static void release(struct node *n)
{
    n->jobs = mem_free(n->jobs);
}

const struct node_part jobs_part = {
    .start = start, .ready = ready, .look = look, .release = release
};
