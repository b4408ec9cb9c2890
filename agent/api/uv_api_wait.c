/*
 * Waiting for a run on behalf of a client. Submit, result and Invoke share this, and differ only in
 * their responses. A small output is sent from memory, in the loop iteration that commits the run's
 * end.
 */
#include "agent/api/api_internal.h"
#include "agent/base/uv_bodies.h"

static void on_watched(void *arg, const struct run *run)
{
    struct api_call *c = arg;

    c->on_change(c, run);
}

/* Gets the run's record, read in case the run ended before the watch began, and reports such an
 * end. If the watch has reported the end meanwhile, c->watch is NULL and the response is under way.
 */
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
    if (!run_is_ended(run) && runs_is_in_local_queue(n, run->id)) {
        return true; /* the queue still has the run, so the watch will see its end */
    }
    if (waiter->catch_up != NULL) {
        waiter->catch_up(c);
    } else {
        runs_get_record_from_any_node(n, run->id, on_read_again, c);
    }
    return true;
}

static void answer_if_ended(void *arg, const struct run *run)
{
    struct api_call *c = arg;

    if (run_is_ended(run)) {
        c->on_stop(c);
    }
}

void api_wait_if_preferred(struct api_call *c, void (*answer)(struct api_call *c))
{
    struct node *n = c->api->node;
    const int64_t wait_s = api_prefer_wait(c->head, n->settings.http.wait_max_ms / 1000);
    struct ulid id;

    if (wait_s > 0 && !c->api->closing && ulid_parse_any(str_of(c->param), &id) == 0 &&
        runs_is_in_local_queue(n, id) &&
        (c->watch = watch_run(n, &id, answer_if_ended, c)) != NULL) {
        c->on_stop = answer;
        api_due_set(c, (uint64_t)wait_s * 1000, answer);
    } else {
        answer(c);
    }
}

struct held_end {
    struct api_call *call;
    void (*send)(struct api_call *c, const struct run *run);
    struct run run;
};

static void send_held_end(void *arg, bool in_time)
{
    const struct held_end *held = arg;

    held->send(held->call, &held->run);
}

void api_await_replicated_end(struct api_call *c, const struct run *run,
                              void (*send)(struct api_call *c, const struct run *run))
{
    if (!run_is_ended(run) || (run->output_bytes == 0 && run->files_bytes == 0) ||
        (run_is_of_batch(run) && runs_has_large_result(run))) {
        send(c, run);
        return;
    }
    struct held_end *held = scope_alloc(scope_of(c), sizeof *held, NULL);
    *held = (struct held_end){ c, send, *run };
    runs_await_replicas(c->api->node, scope_of(c), &run->id, 1, send_held_end, held);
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
