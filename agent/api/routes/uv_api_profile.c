/* Learned job profiles, advice, and where a job's run would be placed now. */
#include "agent/api/api_internal.h"

static void send_with_rankings(struct api_call *c, struct buf *profiles)
{
    struct buf b = BUF_INIT(API_JSON_MAX);

    if (buf_error(profiles) != 0) {
        api_send_json(c, 200, profiles); /* it reports the error */
        return;
    }
    node_write_rankings(c->api->node, buf_str(profiles), &b);
    buf_release(profiles);
    api_send_json(c, 200, &b);
}

void api_profile_list(struct api_call *c)
{
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    struct err e;
    char wanted[RUN_JOB_CAP] = "";
    bool classes = false;
    bool ranking = false;

    if (api_query_flag(c->head->query, "classes", &classes, &e) != 0 ||
        api_query_flag(c->head->query, "ranking", &ranking, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return;
    }
    json_w_init(&w, &b, false);
    learn_profiles_json(c->api->node, str_of(api_tenant_jobs(c, wanted)), classes, &w);
    if (ranking) {
        send_with_rankings(c, &b);
    } else {
        api_send_json(c, 200, &b);
    }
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
    send_with_rankings(c, &b);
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
