/* Lists and tests `after` triggers, for the API. */
#include "agent/triggers/after/uv_fan.h"

void triggers_describe_after_trigger(const struct triggers_one *t, struct json_w *w)
{
    const struct trigger_after *a = t->item;

    json_kv_cstr(w, "on", trigger_after_get_outcome_name(a->on));
    json_kv_bool(w, "paused", a->common.paused);
    triggers_write_skip_count(t, w);
    json_kv_arr(w, "jobs");
    for (size_t i = 0; i < a->jobs_len; i++) {
        json_w_cstr(w, a->jobs[i]);
    }
    json_w_end(w);
    if (a->jobs_len == 1) {
        json_kv_cstr(w, "waits_for", a->of_pipeline ? "pipeline" : "run");
        return;
    }
    json_kv_cstr(w, "waits_for",
                 triggers_find_join_root_job(t->node, a) != NULL ? "join" : "round");
    const uint32_t counted = triggers_list_ended_jobs(t->node, t->job->name, a);
    json_kv_arr(w, "awaited");
    for (size_t i = 0; i < a->jobs_len; i++) {
        if ((counted >> trigger_after_find_row(a, a->jobs[i]) & 1) == 0) {
            json_w_cstr(w, a->jobs[i]);
        }
    }
    json_w_end(w);
}

void triggers_test_after_trigger(const struct triggers_one *t, const struct triggers_input *in,
                                 struct json_w *w)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct trigger_after *a = t->item;
    struct str state = { 0 };
    struct str job = { 0 };
    bool named = false;

    if (json_parse(in->body.p, in->body.n, NULL, &doc, NULL) == 0) {
        (void)json_str(json_get(json_root(doc), "state"), &state);
        (void)json_str(json_get(json_root(doc), "job"), &job);
    }
    for (size_t i = 0; i < a->jobs_len; i++) {
        named = named || job.n == 0 || str_eqs(job, a->jobs[i]);
    }
    const enum trigger_after_on how = str_eqs(state, "succeeded") ? TRIGGER_AFTER_SUCCEEDED
                                      : str_eqs(state, "missed")  ? TRIGGER_AFTER_MISSED
                                                                  : TRIGGER_AFTER_FAILED;
    const bool end = trigger_after_matches_outcome(a, a->jobs[0], how);
    triggers_write_test_result(
        w, t, named && end && state.n != 0,
        state.n == 0 ? "the input must give the other job's final state: {\"state\": \"succeeded\"}"
        : !named     ? "the trigger does not follow that job"
        : !end       ? "the trigger does not fire for that final state"
        : a->when != NULL ? "the trigger fires if its condition holds, which is not tested here"
        : a->jobs_len > 1 ? "the trigger fires when all of its jobs have ended in that state"
                          : "the trigger fires for that final state");
}
