/*
 * Clients' requests about a pipeline.
 *
 *   the run ─> its root ─> view ─┬─ cancel, retry: a command to the root's owner ─> view again
 *                                ├─ wait: until the entry is written here, or for a moment ─> view
 *                                └─ response
 */
#include "agent/triggers/pipelines/uv_pipelines_internal.h"

enum { POLL_MS = 250 };

struct request {
    struct node *node;
    struct query *query;
    struct pipelines_command command; /* PIPELINES_VERBS: none is to be sent */
    uint64_t until_ms;
    struct scope_hook end;
    struct scope_timer poll;
    struct watch *watch; /* of a root without an entry, whose end may be the pipeline's end */
    struct scope *reading;
    enum run_state state;
};

static void read_pipeline(void *arg);

static void poll_pipeline_state(void *arg)
{
    struct request *r = arg;

    if (loop_now_ms(r->node->loop) >= r->until_ms ||
        !pipelines_is_running_locally(r->node, r->command.run)) {
        read_pipeline(r);
    }
}

static void on_root_run_changed(void *arg, const struct run *run)
{
    if (run_is_ended(run) &&
        !pipelines_is_running_locally(((struct request *)arg)->node, run->id)) {
        read_pipeline(arg);
    }
}

static void refuse_request(struct request *r, enum answer_code code, const char *why)
{
    query_refuse(r->query, code, "%s", why);
    (void)scope_end(scope_of(r));
}

static void on_command_result(void *arg, const struct pipelines_result *result)
{
    struct request *r = arg;

    if (result->error.code != ANSWER_OK) {
        refuse_request(r, result->error.code, result->error.detail);
    } else if (result->changed == 0) {
        refuse_request(r, ANSWER_CONFLICT,
                       r->command.verb == PIPELINES_CANCEL ? "the pipeline has ended already"
                       : r->state == RUN_SUCCEEDED         ? "the pipeline has succeeded"
                                                           : "the pipeline has no step to retry");
    } else {
        r->command.verb = PIPELINES_VERBS;
        read_pipeline(r);
    }
}

/* Were this run's followers started without a root? */
static bool has_followers_outside_pipeline(const struct pipeline_view *v)
{
    for (size_t i = 0; v->entry == NULL && i < v->root->outbox.len; i++) {
        if (v->root->outbox.entries[i].kind == RUN_OUTBOX_FOLLOWER) {
            return true;
        }
    }
    return false;
}

static void on_pipeline_read(void *arg, const struct pipeline_view *v)
{
    struct request *r = arg;
    struct node *n = r->node;

    r->state = v->state;
    if (v->root == NULL) {
        refuse_request(r, v->is_exhaustive ? ANSWER_UNKNOWN_RUN : ANSWER_STARTING,
                       v->is_exhaustive ? "the pipeline's first run is not kept any more"
                                        : "the pipeline's first run is on a missing node");
    } else if (has_followers_outside_pipeline(v)) {
        refuse_request(
            r, ANSWER_CONFLICT,
            "the run has no pipeline, because it ended before all nodes had release 0.5.0");
    } else if (r->command.verb != PIPELINES_VERBS) {
        pipelines_add_command(pipelines_create_command_queue(n, scope_of(r), on_command_result, r),
                              run_owner(v->root), &r->command);
    } else if (v->state == RUN_RUNNING && loop_now_ms(n->loop) < r->until_ms) {
        if (!v->has_work && !pipelines_is_tracked(n, v->id)) {
            pipelines_wake_tracker(n, v->id);
        }
        r->reading = scope_end(r->reading);
        scope_timer_start(scope_of(r), &r->poll, POLL_MS, POLL_MS, poll_pipeline_state, r);
    } else {
        pipelines_describe(n, v, v->state, r->command.caller.prefix, &r->query->text);
        query_answer(r->query);
    }
}

static void read_pipeline(void *arg)
{
    struct request *r = arg;

    scope_timer_stop(&r->poll);
    (void)scope_end(r->reading);
    r->reading = scope_new(scope_of(r));
    pipelines_read_steps_and_state(r->node, r->reading, r->command.run, on_pipeline_read, r);
}

static void on_run_read(void *arg, const struct answer_error *error, const struct run *run,
                        bool replayed)
{
    struct request *r = arg;

    if (error != NULL) {
        refuse_request(r, error->code, error->detail);
        return;
    }
    r->command.run = run_get_pipeline(run);
    if (r->until_ms != 0) {
        pipelines_watch_stored_state(r->node, scope_of(r), r->command.run, read_pipeline, r);
        r->watch = watch_run(r->node, &r->command.run, on_root_run_changed, r);
    }
    read_pipeline(r);
}

static void end_request(void *arg)
{
    struct request *r = arg;

    r->watch = watch_end(r->watch);
    query_forget(r->node, r);
}

static void begin_request(struct query *q, const struct pipelines_command *command,
                          uint64_t wait_ms)
{
    struct request *r = scope_open(scope_of(q), sizeof *r, NULL);

    r->node = q->node;
    r->query = q;
    r->command = *command;
    r->until_ms = wait_ms != 0 ? loop_now_ms(q->node->loop) + wait_ms : 0;
    scope_hook_add(scope_of(r), &r->end, end_request, r);
    runs_get_record_from_any_node(q->node, command->run, on_run_read, r);
}

void pipelines_get(struct node *n, const struct caller *caller, struct ulid run, uint64_t wait_ms,
                   answer_text_fn *fn, void *arg)
{
    const struct pipelines_command none = { PIPELINES_VERBS, run, .caller = *caller };

    begin_request(query_new_cancellable(n, fn, arg), &none, wait_ms);
}

void pipelines_cancel(struct node *n, const struct caller *caller, struct ulid run,
                      answer_text_fn *fn, void *arg)
{
    const struct pipelines_command cancel = { PIPELINES_CANCEL, run, .caller = *caller };

    begin_request(query_new(n, fn, arg), &cancel, 0);
}

void pipelines_retry(struct node *n, const struct caller *caller, struct ulid run, bool current,
                     answer_text_fn *fn, void *arg)
{
    const struct pipelines_command retry = { PIPELINES_RETRY, run, .current = current,
                                             .caller = *caller };

    begin_request(query_new(n, fn, arg), &retry, 0);
}
