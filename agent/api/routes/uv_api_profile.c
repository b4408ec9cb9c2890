/* Learned job profiles, advice, and where a job's run would be placed now. */
#include "agent/api/api_internal.h"

void api_profile_list(struct api_call *c)
{
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    struct err e;
    char wanted[RUN_JOB_CAP] = "";
    bool classes = false;

    if (api_query_flag(c->head->query, "classes", &classes, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return;
    }
    json_w_init(&w, &b, false);
    learn_profiles_json(c->api->node, str_of(api_tenant_jobs(c, wanted)), classes, &w);
    api_send_json(c, 200, &b);
}

void api_profile_get(struct api_call *c)
{
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;

    json_w_init(&w, &b, false);
    if (!learn_profile_json(c->api->node, str_of(c->param), &w)) {
        buf_release(&b);
        api_fail(c, 404, "unknown_profile", "no run of '%s' has ended yet", c->param);
        return;
    }
    api_send_json(c, 200, &b);
}

void api_advice(struct api_call *c)
{
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    double peak_runs;

    json_w_init(&w, &b, false);
    runs_get_peak_hour_load(c->api->node, &peak_runs);
    learn_advice_json(c->api->node, peak_runs, &w);
    api_send_json(c, 200, &b);
}

void api_job_placement(struct api_call *c)
{
    runs_explain_job_placement(c->api->node, str_of(c->param), api_answer_text, c);
}
