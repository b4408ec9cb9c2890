/* Quotas: listed, set, deleted. */
#include "agent/api/api_internal.h"

void api_quota_list(struct api_call *c)
{
    static const char *const none[] = { NULL };
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;

    if (!api_query_known(c, none)) {
        return;
    }
    json_w_begin(&w, &b);
    json_w_key(&w, "quotas");
    runs_write_quotas_json(c->api->node, c->caller.prefix, &w);
    json_w_end(&w);
    api_send_json(c, 200, &b);
}

static void put_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;

    if (api_body_ok(c, status, JOB_DOCUMENT_MAX)) {
        runs_quota_put(c->api->node, c->param, body, api_answer_text, c);
    }
}

void api_quota_put(struct api_call *c)
{
    api_read_json(c, put_body);
}

void api_quota_delete(struct api_call *c)
{
    runs_quota_delete(c->api->node, c->param, api_answer_text, c);
}
