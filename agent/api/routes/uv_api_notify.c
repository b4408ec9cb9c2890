/* The list of problems, the cluster's default receiver, and test messages. */
#include "agent/api/api_internal.h"
#include "agent/node/problems/uv_list.h"
#include "agent/node/problems/uv_notify.h"
#include "common/sys/sys.h"
#include "common/text.h"

void api_problem_list(struct api_call *c)
{
    struct buf own = BUF_INIT(API_JSON_MAX);

    node_problems_write(c->api->node, api_is_hop(c) ? NODE_PROBLEMS_OWN : NODE_PROBLEMS_ALL,
                        c->caller.tenant ? c->caller.prefix : "", &own);
    api_send_all(c, &own);
}

void api_problem_acknowledge(struct api_call *c)
{
    char name[64];
    char at[64];
    int64_t until_us = sys_wall_us();
    enum problem_code code;

    if (!api_query_known(c, (const char *const[]){ "code", "at", NULL }) ||
        !api_query_text(c, "code", "a problem's code", name, sizeof name) ||
        !api_query_text(c, "at", "a time", at, sizeof at)) {
        return;
    }
    if (!problem_find_code(str_of(name), &code) || !problem_can_be_acknowledged(code)) {
        api_fail(c, 400, "bad_request",
                 "'code' must name a problem whose entry has \"acknowledged\", such as job_failed");
    } else if (at[0] != '\0' && time_parse(str_of(at), &until_us) != 0) {
        api_fail(c, 400, "bad_request", "'at' is not a time as in RFC 3339");
    } else {
        node_acknowledge_problem(c->api->node, str_of(c->param), code, until_us, api_answer_text,
                                 c);
    }
}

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
