/* Notifications: the cluster's default receiver, and test messages. */
#include "agent/api/api_internal.h"
#include "agent/node/problems/uv_notify.h"
#include "common/text.h"

void api_notify_get(struct api_call *c)
{
    node_notify_show(c->api->node, api_answer_text, c);
}

static void on_address(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;

    if (api_body_ok(c, status, CLUSTER_SECRET_MAX)) {
        node_notify_set(c->api->node, str_trim(text_unmarked(body)), api_answer_text, c);
    }
}

void api_notify_put(struct api_call *c)
{
    http_req_read_all(c->req, CLUSTER_SECRET_MAX, on_address, c);
}

void api_notify_delete(struct api_call *c)
{
    node_notify_delete(c->api->node, api_answer_text, c);
}

void api_notify_test(struct api_call *c)
{
    callbacks_test_chat(c->api->node, STR(""), api_answer_text, c);
}

void api_notify_test_job(struct api_call *c)
{
    callbacks_test_chat(c->api->node, str_of(c->param), api_answer_text, c);
}
