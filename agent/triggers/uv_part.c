/* What sets jobs off, and who is told of an end, as parts of the node. */
#include "agent/runs/uv_runs.h"
#include "agent/triggers/uv_callbacks.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/sys/sys.h"

static const struct runs_above above = {
    .store_end = triggers_after_store,
    .add_callback = callbacks_add,
};

static int start(struct node *n, struct err *e)
{
    int rc = triggers_new(n, sys_random_u64(), sys_random_u64(), e);

    runs_set_above(n, &above);
    return rc;
}

static void on_job(struct node *n, const struct job_news *news)
{
    if (news->changed) {
        triggers_job(n, news->job);
    }
}

static void on_job_gone(struct node *n, const char *name)
{
    triggers_drop(n, str_of(name));
}

static void close_all(struct node *n, void (*done)(struct node *n))
{
    triggers_close(n);
    done(n);
}

const struct node_part triggers_part = {
    .start = start,
    .ready = triggers_load,
    .reload = triggers_zones_look,
    .job = on_job,
    .job_gone = on_job_gone,
    .check = triggers_check,
    .run_recovered = triggers_recovered,
    .run_ended = triggers_ended,
    .run_let_go = triggers_let_go,
    .next_firing = triggers_next_firing,
    .close = close_all,
    .release = triggers_free,
};

/* ---- call-backs ---- */

static int callbacks_begin(struct node *n, struct err *e)
{
    return callbacks_start(n, sys_random_u64(), sys_random_u64(), e);
}

static void job_applied(struct node *n, const struct job_news *news)
{
    if (news->here) {
        callbacks_applied(n, news->job->name);
    }
}

const struct node_part callbacks_part = {
    .start = callbacks_begin,
    .job = job_applied,
    .check = callbacks_check,
    .run_ended = callbacks_ended,
    .close = callbacks_close,
    .release = callbacks_free,
};
