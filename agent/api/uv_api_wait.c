/*
 * A caller that waits for its run: submit, result and Invoke differ only in the answer that they
 * write. The end of a small run is answered from memory, in the loop's round of its commit.
 */
#include "agent/api/api_internal.h"
#include "agent/base/uv_bodies.h"

static void on_watched(void *arg, const struct run *run)
{
    struct api_call *c = arg;

    c->on_change(c, run);
}

/* The watch may have told the end meanwhile, and the request may have its answer. */
static void on_read_again(void *arg, const struct answer_error *error, const struct run *run,
                          bool replayed)
{
    struct api_call *c = arg;

    if (error == NULL && run_is_ended(run) && c->watch != NULL) {
        c->on_change(c, run);
    }
}

bool api_wait(struct api_call *c, const struct run *run, const struct api_waiter *waiter)
{
    struct node *n = c->api->node;

    c->watch = watch_run(n, &run->id, on_watched, c);
    if (c->watch == NULL) {
        return false;
    }
    c->on_change = waiter->on_change;
    c->on_stop = waiter->on_stop;
    if (!run_is_ended(run) && runs_is_mine(n, run->id)) {
        return true; /* while the queue has a run, its end is still to be told */
    }
    if (waiter->catch_up != NULL) {
        waiter->catch_up(c);
    } else {
        runs_get(n, run->id, on_read_again, c);
    }
    return true;
}

static void open_and_read(void *job)
{
    struct api_output *o = job;

    o->rc = o->out != NULL ? 0 : bodies_open_output(&o->dirs, o->id, o->attempt, &o->out, NULL);
    o->read(job);
}

void api_output_read(void *job_at, scope_fn *done, void *arg)
{
    struct api_output *o = *(void **)job_at;

    if (o->out == NULL) {
        (void)bodies_peek_output(&o->dirs, o->id, o->attempt, &o->out);
    }
    if (o->out != NULL && body_bytes(sandbox_output_part(o->out, SANDBOX_PART_STDOUT), NULL)) {
        open_and_read(o);
        done(arg);
    } else {
        scope_work(NULL, job_at, open_and_read, done, arg);
    }
}
