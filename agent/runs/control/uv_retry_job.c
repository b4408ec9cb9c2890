/*
 * Retries this node's failed runs and batches that match a filter, one after the other and the
 * newest first, so that a run which fails again is not met again. The response comes after the
 * first retry: the caller asks the members next, and must not depend on its client for long.
 */
#include "agent/runs/uv_runs_internal.h"

struct retrying {
    struct query *query;
    struct caller caller;
    struct run_filter filter; /* `after` is the run that was tried last */
};

static void retry_found_run(void *arg, int status, struct job_store_found *found);

/* A conflict concerns only that run: it is a debug run, say, or another request has retried it. */
static void on_run_retried(void *arg, const struct answer_error *error, const struct run *run,
                           bool replayed)
{
    struct retrying *x = arg;
    struct query *q = x->query;

    if (error != NULL && error->code != ANSWER_CONFLICT && error->code != ANSWER_UNKNOWN_RUN) {
        log_warn("the retry of the failed runs of '%s' stops: %s", x->filter.job, error->detail);
        query_answer_text(q, error, STR(""));
        return;
    }
    if (error == NULL && q->fn.text != NULL) {
        q->fn.text(q->arg, NULL, STR("{\"retrying\":{\"nodes\":1}}"));
        q->fn.text = NULL;
    }
    job_store_find(q->node->store, scope_of(q), &x->filter, NULL, retry_found_run, x);
}

static void retry_found_run(void *arg, int status, struct job_store_found *found)
{
    struct retrying *x = arg;

    if (status != 0) {
        const struct answer_error error = answer_of_store(status, ANSWER_INTERNAL, "run");
        on_run_retried(x, &error, NULL, false);
    } else if (found->n == 0) {
        query_answer_text(x->query, NULL, STR("{\"retrying\":{\"nodes\":0}}"));
    } else {
        x->filter.after = found->runs[0].id;
        runs_retry(x->query->node, &x->caller, x->filter.after, true, on_run_retried, x);
    }
}

void runs_retry_failed(struct node *n, const struct caller *caller, const struct run_filter *filter,
                       answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct retrying *x = scope_alloc(scope_of(q), sizeof *x, NULL);

    *x = (struct retrying){ q, *caller, *filter };
    x->filter.states = RUN_STATES_FAILED;
    x->filter.limit = 1;
    job_store_find(n->store, scope_of(q), &x->filter, NULL, retry_found_run, x);
}
