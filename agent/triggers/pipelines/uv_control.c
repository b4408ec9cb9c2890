/*
 * Carries out the commands of uv_command.c.
 *
 *   cancel: rights ─> the tracker stores the cancel ─> a replica has it ─> response
 *   retry:  rights ─> the tracker reopens the pipeline ─> commands to the steps' owners ─> response
 *
 * A cancel is stored in the root's outbox, so the cancel of an unfinished root is confirmed only
 * when the root has ended.
 */
#include "agent/cluster/uv_roster.h"
#include "agent/triggers/after/uv_graph.h"
#include "agent/triggers/pipelines/uv_pipelines_internal.h"
#include "agent/triggers/uv_outbox.h"

enum { STORE_MS = 25 * 1000, SUBMITTED_PAGE = 64, MAJORITY_MS = 5000 };

struct control {
    struct node *node;
    struct query *query;
    struct pipelines_command command;
    struct scope_hook forget;
    struct scope *wait; /* for the tracker's write */
    struct scope_timer deadline;
    const struct pipeline_view *view;
    struct ulid cursor; /* the last submitted run so far; zero: there are no more */
    struct pipelines_result result;
};

static void finish_command(struct control *x, uint64_t changed)
{
    x->result.changed += changed;
    pipelines_send_result(x->query, &x->result);
}

/* ---- one step ---- */

static void on_step_replicated(void *arg, bool in_time)
{
    finish_command(arg, 1);
}

/* A failover would lose a retry that no replica has. */
static void await_step_replica(struct control *x)
{
    runs_await_replicas(x->node, scope_of(x), &x->command.run, 1, on_step_replicated, x);
}

static void on_step_changed(void *arg, const struct answer_error *error, const struct run *run,
                            bool replayed)
{
    struct control *x = arg;

    if (error != NULL) {
        query_refuse(x->query, error->code, "%s", error->detail);
    } else {
        await_step_replica(x);
    }
}

static void on_outbox_entries_reopened(void *arg, const struct run *run)
{
    struct control *x = arg;

    if (run == NULL) {
        query_refuse(x->query, ANSWER_STARTING, "a step is moving to another node");
        return;
    }
    triggers_after_load_outbox(x->node, run, true);
    await_step_replica(x);
}

static void reopen_outbox_entries(void *arg, int status, const struct run *run,
                                  const struct job *spec)
{
    struct control *x = arg;
    struct run_outbox_entry entries[RUN_OUTBOX_MAX];
    size_t len = 0;

    if (status != 0) {
        query_refuse(x->query, ANSWER_STARTING, "a step cannot be read: %s", err_name(status));
        return;
    }
    for (size_t i = 0; i < run->outbox.len; i++) {
        struct run_outbox_entry e = run->outbox.entries[i];
        if (pipeline_is_step_outbox_entry(&e) && e.attempt == run->attempt &&
            (pipeline_is_held_outcome(e.outcome) || e.outcome == PIPELINE_EARLY ||
             (e.place == x->command.follower && e.kind == RUN_OUTBOX_FOLLOWER &&
              e.state != RUN_OUTBOX_WAITING))) {
            e.state = RUN_OUTBOX_WAITING;
            e.outcome = PIPELINE_NO_STEP;
            e.started_steps = 0;
            entries[len++] = e;
        }
    }
    if (x->command.follower != 0 && run_is_ended(run) && len < ARRAY_LEN(entries) &&
        pipeline_find_outbox_entry(run, x->command.follower) == NULL) {
        entries[len] = run_outbox_entry_of(run, RUN_OUTBOX_FOLLOWER, x->command.follower);
        const struct trigger_after *a =
            triggers_find_follower(x->node, run->job, x->command.follower);
        entries[len++].role = a != NULL && a->jobs_len > 1 ? RUN_ROLE_JOIN : RUN_ROLE_SINGLE;
    }
    triggers_update_outbox(x->node, scope_of(x), run->id, JOB_OUTBOX_PUT, entries, len,
                           on_outbox_entries_reopened, x);
}

/* ---- the runs that a step has submitted ---- */

static void find_child_runs_to_cancel(struct control *x);

static void on_child_runs_cancelled(void *arg, const struct pipelines_result *result)
{
    struct control *x = arg;

    x->result.changed += result->changed;
    x->result.error = result->error.code != ANSWER_OK ? result->error : x->result.error;
    if (ulid_is_zero(x->cursor)) {
        finish_command(x, 0);
    } else {
        find_child_runs_to_cancel(x);
    }
}

/* Followers, debug runs and repetitions have a parent too. A repetition has its parent's state. */
static bool is_submitted_by_parent(const struct run *run)
{
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(run);

    return run->trigger == RUN_TRIGGER_API && run->debug == RUN_DEBUG_NONE && !run_is_step(run) &&
           cause.state.n == 0;
}

static void cancel_child_runs(void *arg, const struct answer_error *error,
                              const struct job_store_found *found)
{
    struct control *x = arg;

    if (error != NULL) {
        query_refuse(x->query, error->code, "%s", error->detail);
        return;
    }
    struct pipelines_commands *all =
        pipelines_create_command_queue(x->node, scope_of(x), on_child_runs_cancelled, x);
    for (size_t i = 0; i < found->n; i++) {
        const struct run *run = &found->runs[i];
        const struct pipelines_command cancel = { PIPELINES_CANCEL, .run = run->id,
                                                  .caller = x->command.caller };
        if (is_submitted_by_parent(run) && str_starts(str_of(run->job), cancel.caller.prefix)) {
            pipelines_add_command(all, x->node->id32, &cancel);
        }
    }
    x->cursor = found->more ? found->runs[found->n - 1].id : (struct ulid){ { 0 } };
}

static void find_child_runs_to_cancel(struct control *x)
{
    const struct run_filter filter = { .parent = x->command.run,
                                       .parent_batch_len = x->command.batch_len,
                                       .after = x->cursor,
                                       .limit = SUBMITTED_PAGE };

    runs_find(x->node, &filter, cancel_child_runs, x);
}

/* ---- the whole pipeline ---- */

static bool step_needs_retry(const struct pipeline_view *v, const struct pipeline_step *s)
{
    return !s->is_replaced && run_is_ended(&s->run) &&
           (s->run.state != RUN_SUCCEEDED || pipeline_find_held_outcome(v, s) != PIPELINE_NO_STEP);
}

static bool has_step_to_retry(const struct pipeline_view *v)
{
    for (size_t i = 0; i < v->len; i++) {
        if (step_needs_retry(v, &v->steps[i])) {
            return true;
        }
    }
    return false;
}

static void retry_steps(struct control *x)
{
    struct pipelines_commands *all =
        pipelines_create_command_queue(x->node, scope_of(x), pipelines_send_result, x->query);
    struct pipelines_command command = x->command;

    for (size_t i = 0; i < x->view->len; i++) {
        const struct run *run = &x->view->steps[i].run;
        command.run = run->id;
        command.verb = run->state == RUN_SUCCEEDED ? PIPELINES_REOPEN_STEP : PIPELINES_RETRY_STEP;
        if (step_needs_retry(x->view, &x->view->steps[i])) {
            pipelines_add_command(all, run_owner(run), &command);
        }
    }
}

/* May the successor adopt the root without the change that this command makes? */
static bool is_root_being_handed_over(const struct control *x)
{
    return run_is_ended(x->view->root) &&
           roster_get_node_state(x->node, x->node->id32) == ROSTER_LEAVING;
}

/* A successor would go on without a change that has not left this side of a split. */
static bool may_change_be_lost(struct node *n, bool is_replicated)
{
    return is_replicated ? fitness_is_in_minority(n)
                         : !fitness_confirm_majority(n, loop_now_ms(n->loop) - MAJORITY_MS);
}

static void on_root_run_replicated(void *arg, bool in_time)
{
    struct control *x = arg;

    if (x->command.verb == PIPELINES_RETRY && has_step_to_retry(x->view)) {
        retry_steps(x);
    } else if (is_root_being_handed_over(x)) {
        query_refuse(x->query, ANSWER_STARTING,
                     "the pipeline is being handed over to another node; send the request again");
    } else if (may_change_be_lost(x->node, in_time)) {
        query_refuse(x->query, ANSWER_STARTING,
                     "the pipeline's node may be cut off from the others; send the request again");
    } else {
        finish_command(x, 1);
    }
}

static void cancel_children_of_ended_pipeline(struct control *x)
{
    pipelines_queue_child_run_cancels(
        pipelines_create_command_queue(x->node, scope_of(x), pipelines_send_result, x->query),
        x->view, x->command.caller.prefix);
}

static void on_pipeline_state_stored(void *arg)
{
    struct control *x = arg;

    x->wait = scope_end(x->wait);
    if (x->command.verb == PIPELINES_CANCEL && !pipelines_is_cancelled(x->node, x->command.run)) {
        cancel_children_of_ended_pipeline(x);
        return;
    }
    runs_await_replicas(x->node, scope_of(x), &x->command.run, 1, on_root_run_replicated, x);
}

static void on_command_timeout(void *arg)
{
    struct control *x = arg;

    x->wait = scope_end(x->wait);
    query_refuse(x->query, ANSWER_STARTING, "%s; send the request again",
                 run_is_ended(x->view->root) ? "the request is not stored yet"
                                             : "the pipeline's first run has not stopped yet");
}

static void request_pipeline_state_change(struct control *x)
{
    x->wait = scope_new(scope_of(x));
    scope_timer_start(x->wait, &x->deadline, STORE_MS, 0, on_command_timeout, x);
    pipelines_watch_stored_state(x->node, x->wait, x->command.run, on_pipeline_state_stored, x);
    if (x->command.verb == PIPELINES_CANCEL) {
        pipelines_request_cancel(x->node, x->command.run, x->command.caller.prefix);
    } else {
        pipelines_request_retry(x->node, x->command.run);
    }
}

/* A cancel changes the root, and passes over the steps outside the caller's prefix. */
static bool may_caller_change_steps(const struct control *x)
{
    const bool is_cancel = x->command.verb == PIPELINES_CANCEL;

    for (size_t i = 0; i < x->view->len; i++) {
        const struct pipeline_step *s = &x->view->steps[i];
        if ((is_cancel ? &s->run == x->view->root : step_needs_retry(x->view, s)) &&
            !str_starts(str_of(s->run.job), x->command.caller.prefix)) {
            return false;
        }
    }
    return true;
}

static void begin_retry(struct control *x)
{
    const struct pipeline_view *v = x->view;
    /* A cancel may have come when all steps had succeeded. Then the retry only takes it back. */
    const bool has_target = has_step_to_retry(v) || (v->is_cancelled && !v->lacks_step);

    if (v->state == RUN_RUNNING && (v->is_cancelled || pipelines_is_cancelled(x->node, v->id))) {
        query_refuse(x->query, ANSWER_CONFLICT, "the pipeline is still being cancelled");
    } else if (!has_target) {
        finish_command(x, 0);
    } else {
        pipelines_defer_completion(x->node, scope_of(x), v->id);
        (v->entry != NULL ? request_pipeline_state_change : retry_steps)(x);
    }
}

static void on_pipeline_read(void *arg, const struct pipeline_view *v)
{
    struct control *x = arg;
    const bool is_cancel = x->command.verb == PIPELINES_CANCEL;

    x->view = v;
    if (!may_caller_change_steps(x)) {
        query_refuse(x->query, ANSWER_FORBIDDEN,
                     "this token may not change a step whose job does not begin with '%s'",
                     x->command.caller.prefix);
    } else if (is_cancel && v->state != RUN_RUNNING) {
        cancel_children_of_ended_pipeline(x);
    } else if (v->root == NULL || run_owner(v->root) != x->node->id32 ||
               (is_cancel && is_root_being_handed_over(x))) {
        query_refuse(x->query, ANSWER_STARTING, "the pipeline is moving to another node");
    } else {
        (is_cancel ? request_pipeline_state_change : begin_retry)(x);
    }
}

static void detach_request_callbacks(void *arg)
{
    query_forget(((struct control *)arg)->node, arg);
}

void pipelines_serve_command(struct node *n, struct query *q, struct str from, struct str body)
{
    struct control *x = scope_alloc(scope_of(q), sizeof *x, NULL);
    const struct pipelines_command *c = &x->command;

    x->node = n;
    x->query = q;
    scope_hook_add(scope_of(q), &x->forget, detach_request_callbacks, x);
    switch (pipelines_parse_command(body, &x->command) ? c->verb : PIPELINES_VERBS) {
    case PIPELINES_WAKE:
        pipelines_wake_tracker(n, c->run);
        finish_command(x, 0);
        break;
    case PIPELINES_CANCEL:
    case PIPELINES_RETRY:
        pipelines_read_steps_and_state(n, scope_of(x), c->run, on_pipeline_read, x);
        break;
    case PIPELINES_CANCEL_STEP:
        runs_cancel(n, c->run, on_step_changed, x);
        break;
    case PIPELINES_RETRY_STEP:
        runs_retry(n, &c->caller, c->run, c->current, on_step_changed, x);
        break;
    case PIPELINES_REOPEN_STEP:
        job_store_get_record(n->store, scope_of(x), c->run, reopen_outbox_entries, x);
        break;
    case PIPELINES_CANCEL_SUBMITTED:
        find_child_runs_to_cancel(x);
        break;
    case PIPELINES_VERBS:
        query_refuse(q, ANSWER_BAD_JSON,
                     "another node sent invalid data: the pipeline command is malformed");
        break;
    }
}
