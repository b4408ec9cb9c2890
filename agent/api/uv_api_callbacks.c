/* Call-backs out: listed over the whole cluster, sent again by the node that has the delivery. */
#include <errno.h>

#include "agent/api/api_internal.h"

void api_callback_list(struct api_call *c)
{
    static const char *const names[] = { "job", "state", "limit", NULL };
    char job[RUN_JOB_CAP];
    char state[16] = "";
    size_t limit = 0;
    struct err e = { 0 };

    if (!api_query_known(c, names) || !api_query_job(c, job)) {
        return;
    }
    int rc = http1_query(c->head->query, "state", 0, state, sizeof state);
    if (rc != -ENOENT && (rc != 0 || !callbacks_state_ok(str_of(state)))) {
        api_fail(c, 400, "bad_request",
                 "query parameter 'state' is waiting, delivered, gone, failed or off");
        return;
    }
    if (api_query_limit(c->head->query, &limit, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", err_text(&e));
        return;
    }
    callbacks_list(c->api->node, str_of(job), str_of(state), limit, api_answer_all, c);
}

void api_callback_retry(struct api_call *c)
{
    char owner[RUN_NODE_CAP];
    struct ulid run;

    /* A delivery's id begins with its run's, which says who has it, unless the run was taken over.
     */
    if (!api_is_hop(c) && !callbacks_is_here(c->api->node, str_of(c->param)) &&
        ulid_parse(str_slice(str_of(c->param), 0, ULID_TEXT_LEN), &run) == 0 &&
        runs_entry_node(c->api->node, run, owner)) {
        api_proxy(c, owner);
        return;
    }
    if (!api_tenant_sees(c, callbacks_job_of(c->api->node, str_of(c->param)))) {
        api_fail(c, 404, "unknown_callback", "there is no call-back '%.60s' here", c->param);
        return;
    }
    callbacks_retry(c->api->node, str_of(c->param), api_answer_accepted, c);
}
