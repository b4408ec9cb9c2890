/*
 * Rebuilds the document of an earlier run on another revision of its job.
 *
 *   the run's document − (old revision + its trigger's options) = the caller's options
 *   new revision + its trigger's options + the caller's options = the new document
 *
 * A node that lacks the old revision finds the caller's options by their names in the run's
 * document. So does a node that has another document under that number, after a network split. The
 * new document is checked like that of a new submit.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/base/uv_tenants.h"
#include "agent/cluster/rows.h"
#include "agent/runs/accepting/uv_request.h"
#include "common/mem.h"

struct revising {
    struct node *node;
    struct scope_defer later;
    struct caller caller;
    struct run run;
    uint32_t revision;
    bool is_replaced;
    struct job *document; /* the run's document */
    struct job *old;      /* the job at the run's revision */
    bool lacks_old;       /* `old` comes from job_remove_given() */
    struct job_problems problems;
    struct answer_error error;
    runs_revised_fn *fn;
    void *arg;
};

static void release_revision_request(void *p)
{
    struct revising *x = p;

    job_free(x->document);
    job_free(x->old);
}

/* Returns `base` with the options applied, or NULL with the reason in x->error. */
static struct job *apply_options(struct revising *x, const struct job *base,
                                 const struct buf *options)
{
    INSIST(buf_error(options) == 0);
    return runs_job_parse(x->node, buf_str(options), JOB_OVERRIDE, STR(""), base, &x->problems,
                          &x->error);
}

static struct job *apply_trigger_options(struct revising *x, const struct job *job)
{
    AUTO_BUF struct buf options = BUF_INIT(JOB_TEXT_MAX);

    job_options_of_trigger(job, &x->run, &options);
    return apply_options(x, job, &options);
}

static bool may_caller_keep_overrides(struct revising *x, const struct job *old_base,
                                      const struct job *job)
{
    AUTO_BUF struct buf options = BUF_INIT(JOB_TEXT_MAX);
    struct err e = { .code = 0 };

    job_options_between(old_base, x->document, false, &options);
    if (base_caller_could_apply(x->node, &x->caller, job) ||
        job_callers_check(job, buf_str(&options), &e) == 0) {
        return true;
    }
    x->error.code = ANSWER_FORBIDDEN;
    (void)snprintf(x->error.detail, sizeof x->error.detail, "%s", err_text(&e));
    return false;
}

static struct job *build_revised_document(struct revising *x, const struct job *job)
{
    AUTO_BUF struct buf options = BUF_INIT(JOB_TEXT_MAX);
    struct job *old_base = x->lacks_old ? job_dup(x->old) : apply_trigger_options(x, x->old);
    struct job *base = old_base != NULL ? apply_trigger_options(x, job) : NULL;
    struct job *revised = NULL;

    if (base != NULL && may_caller_keep_overrides(x, old_base, job)) {
        job_options_between(old_base, x->document, true, &options);
        revised = apply_options(x, base, &options);
    }
    if (revised != NULL) {
        INSIST(job_options_copy_rest(x->old, x->document, revised) == 0);
    }
    job_free(base);
    job_free(old_base);
    return revised;
}

static void finish_revision(struct revising *x, struct job *revised)
{
    (void)scope_end(scope_of(x));
    x->fn(x->arg, revised == NULL ? &x->error : NULL, revised);
}

static void finish_with_unchanged_document(void *arg)
{
    struct revising *x = arg;

    finish_revision(x, TAKE(x->document));
}

static void refuse_revision(struct revising *x, int status, const char *what)
{
    x->error = answer_of_store(status, ANSWER_CONFLICT, "job");
    if (status == -ENOENT) {
        (void)snprintf(x->error.detail, sizeof x->error.detail, "job '%s' %s", x->run.job, what);
    }
    finish_revision(x, NULL);
}

/* Derives x->old from the run's document. Fails if a called run has other call-backs than the job
 * has now, because one of them may be the caller's. */
static int derive_old_revision(struct revising *x, const struct job *job)
{
    if (x->run.trigger == RUN_TRIGGER_API && x->document->callbacks != NULL &&
        !str_eqs(str_of(job->callbacks), x->document->callbacks)) {
        return -ENOENT;
    }
    x->lacks_old = true;
    x->old = job_dup(x->document);
    return job_remove_given(x->old, &x->run);
}

static bool is_revision_of_run(const struct revising *x, const struct job *job)
{
    return job->revision == x->run.revision && !x->is_replaced &&
           job_matches_revision(x->document, &x->run, job);
}

static void on_new_revision_read(void *arg, int status, const struct job *job, bool created,
                                 bool changed)
{
    struct revising *x = arg;

    if (status != 0) {
        refuse_revision(x, status, "is deleted");
    } else if (is_revision_of_run(x, job)) {
        finish_with_unchanged_document(x);
    } else if (x->old == NULL && (status = derive_old_revision(x, job)) != 0) {
        refuse_revision(x, status,
                        "has no record of the run's revision on this node: submit the job again");
    } else {
        finish_revision(x, build_revised_document(x, job));
    }
}

static void on_old_revision_read(void *arg, int status, const struct job *job, bool created,
                                 bool changed)
{
    struct revising *x = arg;

    if (status != 0 && status != -ENOENT) {
        refuse_revision(x, status, "cannot be read");
        return;
    }
    x->old = status == 0 && is_revision_of_run(x, job) ? job_dup(job) : NULL;
    job_store_get_job(x->node->store, scope_of(x), str_of(x->run.job), x->revision,
                      on_new_revision_read, x);
}

void runs_revise_document(struct node *n, struct scope *scope, const struct runs_revise_args *a,
                          runs_revised_fn *fn, void *arg)
{
    struct revising *x = scope_open(scope, sizeof *x, release_revision_request);

    x->node = n;
    x->caller = *a->caller;
    x->run = *a->run;
    x->revision = a->revision;
    x->is_replaced = a->is_replaced;
    x->document = job_dup(a->document);
    x->fn = fn;
    x->arg = arg;
    if (x->run.job[0] == '\0') {
        scope_defer_post(scope_of(x), &x->later, finish_with_unchanged_document, x);
    } else {
        job_store_get_job(n->store, scope_of(x), str_of(x->run.job), x->run.revision,
                          on_old_revision_read, x);
    }
}

bool runs_is_revision_outdated(struct node *n, const struct run *run, char why[ERR_TEXT_MAX])
{
    struct table_row_view row;
    struct job *now = NULL;
    struct image_ref ref;
    struct digest digest;

    why[0] = '\0';
    if (n->table != NULL &&
        table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(run->job), &row) &&
        row_job_parse(row.key, row.value, &now, NULL) == 0 && now->revision != run->revision) {
        (void)snprintf(why, ERR_TEXT_MAX,
                       "the run keeps revision %u, and job '%s' is at revision %u", run->revision,
                       run->job, now->revision);
    } else if (image_ref_parse(str_of(run->image), &ref, NULL) == 0 &&
               ref.digest.algo == DIGEST_NONE && supply_tag(n, ref.repository, ref.tag, &digest) &&
               !digest_eq(&digest, &run->image_digest)) {
        (void)snprintf(why, ERR_TEXT_MAX, "the run keeps its image, and '%.300s' has changed since",
                       run->image);
    }
    job_free(now);
    return why[0] != '\0';
}
