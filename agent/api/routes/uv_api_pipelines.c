/* The routes of a run's pipeline. */
#include "agent/api/api_internal.h"
#include "agent/triggers/uv_pipelines.h"

static void stop_waiting(struct api_call *c)
{
    query_forget(c->api->node, c);
    api_pipeline_get(c);
}

static void send_pipeline(void *arg, const struct answer_error *error, struct str text)
{
    api_wait_end(arg);
    api_answer_text(arg, error, text);
}

void api_pipeline_get(struct api_call *c)
{
    struct node *n = c->api->node;
    const int64_t wait_s = api_prefer_wait(c->head, n->settings.http.wait_max_ms / 1000);
    const uint64_t wait_ms = wait_s > 0 && !c->api->closing ? (uint64_t)wait_s * 1000 : 0;
    struct ulid id;

    if (api_param_run(c, &id)) {
        c->on_stop = wait_ms != 0 ? stop_waiting : NULL;
        pipelines_get(n, &c->caller, id, wait_ms, send_pipeline, c);
    }
}

void api_pipeline_cancel(struct api_call *c)
{
    struct ulid id;

    if (api_param_run(c, &id)) {
        pipelines_cancel(c->api->node, &c->caller, id, api_answer_text, c);
    }
}

void api_pipeline_retry(struct api_call *c)
{
    static const char *const names[] = { "current", NULL };
    bool current = false;
    struct ulid id;
    struct err e;

    if (api_query_check(c->head->query, names, &e) != 0 ||
        api_query_flag(c->head->query, "current", &current, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
    } else if (api_param_run(c, &id)) {
        pipelines_retry(c->api->node, &c->caller, id, current, api_answer_text, c);
    }
}
