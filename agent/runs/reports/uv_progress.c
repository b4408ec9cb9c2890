/* Writes progress that a client reports into the run's record, for when no attempt can receive it.
 */
#include <errno.h>

#include "agent/runs/uv_runs_internal.h"

enum { AGAIN_MS = 10 };

struct reporting {
    struct query *query;
    struct run_progress progress;
    struct scope_timer again;
};

static void write_progress(void *arg);

static void retry_write_later(struct reporting *x)
{
    scope_timer_start(scope_of(x->query), &x->again, AGAIN_MS, 0, write_progress, x);
}

static void on_progress_stored(void *arg, int status)
{
    struct reporting *x = arg;
    struct query *q = x->query;

    if (status == -EBUSY) {
        retry_write_later(x);
        return;
    }
    if (status != 0) {
        q->error = answer_of_store(status, ANSWER_UNKNOWN_RUN, "run");
    }
    query_text(q);
}

/* Writes the progress to the queue, or to the store if the run is not in the queue. If the run has
 * just ended and is still on its way from the queue to the store, it tries again shortly. */
static void write_progress(void *arg)
{
    struct reporting *x = arg;
    struct query *q = x->query;
    struct node *n = q->node;
    struct run run;

    if (!job_core_run(get_run_queue(n), q->id, &run)) {
        job_store_set_progress(n->store, scope_of(q), q->id, &x->progress, on_progress_stored, x);
    } else if (run_is_ended(&run)) {
        retry_write_later(x);
    } else {
        struct job_event ev = { .type = JOB_EV_PROGRESS, .id = q->id, .run = &run };
        run.progress = x->progress;
        runs_process_job_event(n, &ev);
        query_text(q);
    }
}

void runs_set_progress(struct node *n, struct ulid id, const struct run_progress *progress,
                       answer_text_fn *fn, void *arg)
{
    struct query *q = query_new_cancellable(n, fn, arg);
    struct reporting *x = scope_alloc(scope_of(q), sizeof *x, NULL);

    q->id = id;
    *x = (struct reporting){ .query = q, .progress = *progress };
    write_progress(x);
}
