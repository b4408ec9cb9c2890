/* Writes the API's Pipeline object. The steps with a run come from the records, and the other
 * steps from the jobs' current documents. */
#include <stdio.h>

#include "agent/triggers/after/uv_graph.h"
#include "agent/triggers/pipelines/uv_pipelines_internal.h"

enum { DETAIL_CAP = 160 };

/* A walk over the jobs that have no run in the pipeline. */
struct describing {
    struct node *node;
    const struct pipeline_view *view;
    const char *prefix;
    bool is_running;
    size_t len;
    struct json_w *w;
    bool is_held; /* the job that is being described */
};

static bool is_job_visible(const struct describing *x, const char *job)
{
    return str_starts(str_of(job), x->prefix);
}

static void write_dependency_names(const struct describing *x, const struct trigger_after *a)
{
    for (size_t k = 0; k < a->jobs_len; k++) {
        if (is_job_visible(x, a->jobs[k])) {
            json_w_cstr(x->w, a->jobs[k]);
        }
    }
}

static void write_step(const struct describing *x, const struct pipeline_step *s)
{
    const struct trigger_after *a =
        trigger_after_find_by_position(triggers_find(x->node, str_of(s->run.job)), s->place.after);
    const struct pipeline_step *parent = pipeline_find_step_by_run_id(x->view, s->parent);

    json_w_obj(x->w);
    json_kv_cstr(x->w, "job", s->run.job);
    json_kv_arr(x->w, "after");
    if (s->follower != 0 && a != NULL && (a->jobs_len > 1 || s->run.trigger == RUN_TRIGGER_API)) {
        write_dependency_names(x, a);
    } else if (parent != NULL && is_job_visible(x, parent->run.job)) {
        json_w_cstr(x->w, parent->run.job);
    }
    json_w_end(x->w);
    json_kv_cstr(x->w, "state", run_state_name((enum run_state)s->run.state));
    if (s->is_replaced) {
        json_kv_bool(x->w, "replaced", true);
    }
    json_kv_obj(x->w, "run");
    run_members_json(x->w, &s->run);
    json_w_end(x->w);
    json_w_end(x->w);
}

static const char *explain_lacking_job(const struct describing *x, const struct trigger_after *a,
                                       char dst[DETAIL_CAP])
{
    const char *job = pipelines_find_lacking_job(x->node, x->view, a);

    if (job == NULL || !is_job_visible(x, job)) {
        return "a job that it needs did not exist";
    }
    (void)snprintf(dst, DETAIL_CAP, "the job %s does not exist", job);
    return dst;
}

/* Returns why the trigger will start no step, or NULL if it may. */
static const char *explain_skipped_step(struct describing *x, const struct trigger_entry *job,
                                        const struct trigger_after *a, char dst[DETAIL_CAP])
{
    const enum pipeline_outcome outcome =
        pipeline_find_follower_outcome(x->view, run_outbox_follower(str_of(job->name), a->place));
    char prefix[RUN_JOB_CAP];

    x->is_held = outcome == PIPELINE_PAUSED || outcome == PIPELINE_LACKS_JOB;
    if (x->is_held) {
        return outcome == PIPELINE_PAUSED ? "its trigger was paused"
                                          : explain_lacking_job(x, a, dst);
    }
    if (outcome == PIPELINE_FALSE) {
        return "its condition was false";
    }
    if (outcome == PIPELINE_CANCELLED ||
        (x->view->is_cancelled &&
         str_starts(str_of(job->name), pipeline_read_cancel_prefix(x->view->root, prefix)))) {
        return "the pipeline was cancelled";
    }
    for (size_t k = 0; k < a->jobs_len; k++) {
        const struct pipeline_step *s = pipeline_find_newest_step(x->view, a->jobs[k]);
        const struct trigger_entry *prior = triggers_find_indexed_job(x->node, str_of(a->jobs[k]));
        if (s != NULL ? run_is_ended(&s->run) && !pipeline_run_end_matches_trigger(a, &s->run)
                      : prior == NULL || !prior->is_awaited) {
            (void)snprintf(dst, DETAIL_CAP, "%s %s", a->jobs[k],
                           s == NULL                       ? "has no run"
                           : s->run.state == RUN_SUCCEEDED ? "succeeded"
                                                           : "did not succeed");
            return dst;
        }
    }
    if (x->is_running) {
        return NULL;
    }
    return x->view->lacks_step ? pipeline_explain_missing_records(x->view) : "it was not started";
}

static void describe_unstarted_job(void *arg, struct trigger_entry *job, const char *origin)
{
    struct describing *x = arg;
    char text[DETAIL_CAP];
    const char *why = "";

    job->is_awaited = false;
    if (x->len >= PIPELINE_STEPS_MAX || pipeline_find_newest_step(x->view, job->name) != NULL) {
        return;
    }
    x->len++;
    x->is_held = false;
    for (size_t i = 0; why != NULL && i < job->set->after_len; i++) {
        if (triggers_was_visited_in_traversal(x->node, origin, &job->set->after[i])) {
            why = explain_skipped_step(x, job, &job->set->after[i], text);
        }
    }
    job->is_awaited = why == NULL;
    if (!is_job_visible(x, job->name)) {
        return;
    }
    json_w_obj(x->w);
    json_kv_cstr(x->w, "job", job->name);
    json_kv_arr(x->w, "after");
    for (size_t i = 0; i < job->set->after_len; i++) {
        if (triggers_was_visited_in_traversal(x->node, origin, &job->set->after[i])) {
            write_dependency_names(x, &job->set->after[i]);
        }
    }
    json_w_end(x->w);
    json_kv_cstr(x->w, "state", why == NULL ? "awaited" : x->is_held ? "held" : "skipped");
    if (why != NULL) {
        json_kv_cstr(x->w, "detail", why);
    }
    json_w_end(x->w);
}

static void describe_unstarted_jobs(struct describing *x)
{
    for (size_t i = 0; i < x->view->len; i++) {
        const struct pipeline_step *s = &x->view->steps[i];
        if (s->follower == 0 && !s->is_replaced && s->run.debug == RUN_DEBUG_NONE) {
            triggers_walk_followers(x->node, s->run.job, describe_unstarted_job, x);
        }
    }
}

static void write_failure_reason(const struct describing *x)
{
    const struct run *failed = x->view->failed;
    char text[DETAIL_CAP];

    if (failed == NULL && x->view->held != PIPELINE_NO_STEP) {
        json_kv_cstr(x->w, "detail",
                     x->view->held == PIPELINE_PAUSED ? "a step's trigger was paused"
                                                      : "a join lacks a job");
        return;
    }
    if (failed == NULL || x->view->is_over_limit) {
        json_kv_cstr(x->w, "detail", pipeline_explain_missing_records(x->view));
        return;
    }
    (void)snprintf(text, sizeof text, "%s %s",
                   failed->job[0] != '\0' && is_job_visible(x, failed->job) ? failed->job
                                                                            : "a step",
                   failed->state == RUN_CANCELLED   ? "was cancelled"
                   : failed->state == RUN_TIMED_OUT ? "timed out"
                                                    : "failed");
    json_kv_cstr(x->w, "detail", text);
}

void pipelines_describe(struct node *n, const struct pipeline_view *v, enum run_state state,
                        const char *prefix, struct buf *out)
{
    struct json_w w;
    struct describing x = { n, v, prefix, state == RUN_RUNNING, .len = v->len, .w = &w };

    json_w_begin(&w, out);
    json_kv_ulid(&w, "id", v->id);
    json_kv_cstr(&w, "job", is_job_visible(&x, v->root->job) ? v->root->job : "");
    json_kv_cstr(&w, "state", run_state_name(state));
    if (x.is_running && (v->is_cancelled || pipelines_is_cancelled(n, v->id))) {
        json_kv_bool(&w, "cancel_asked", true);
    }
    if (state == RUN_FAILED) {
        write_failure_reason(&x);
    }
    json_kv_time(&w, "created_at", v->root->created_us);
    if (!x.is_running) {
        json_kv_time(&w, "ended_at", v->entry != NULL ? v->entry->at_us : v->root->ended_us);
    }
    json_kv_arr(&w, "steps");
    for (size_t i = 0; i < v->len; i++) {
        if (is_job_visible(&x, v->steps[i].run.job)) {
            write_step(&x, &v->steps[i]);
        }
    }
    describe_unstarted_jobs(&x);
    json_w_end(&w);
    json_w_end(&w);
}
