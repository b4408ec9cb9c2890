/* Outgoing call-backs: listed across the cluster, and retried by the node that has the delivery. */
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
    if (rc != -ENOENT && (rc != 0 || !callbacks_is_state_name(str_of(state)))) {
        api_fail(c, 400, "bad_request",
                 "query parameter 'state' must be waiting, delivered, gone, failed or off");
        return;
    }
    if (api_query_limit(c->head->query, &limit, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", err_text(&e));
        return;
    }
    callbacks_list(c->api->node, str_of(job), str_of(state), limit, api_answer_all, c);
}

static void retry_here(struct api_call *c)
{
    if (!api_tenant_sees(c, callbacks_get_delivery_job(c->api->node, str_of(c->param)))) {
        api_fail(c, 404, "unknown_callback", "this node has no call-back with the id '%.60s'",
                 c->param);
        return;
    }
    callbacks_retry(c->api->node, str_of(c->param), api_answer_accepted, c);
}

static void owner_found(void *arg, const struct answer_error *error, struct str name)
{
    char owner[RUN_NODE_CAP];

    if (error != NULL) {
        api_fail_node(arg, error);
    } else if (name.n != 0 && str_copy(owner, sizeof owner, name) == 0) {
        api_proxy(arg, owner);
    } else {
        retry_here(arg);
    }
}

/* Retries a call-back on the node that has it, which is the owner of its run. The call-back's id
 * begins with the run's id. */
void api_callback_retry(struct api_call *c)
{
    struct ulid run;

    if (!api_is_hop(c) && !callbacks_has_delivery(c->api->node, str_of(c->param)) &&
        ulid_parse(str_slice(str_of(c->param), 0, ULID_TEXT_LEN), &run) == 0) {
        runs_find_node_of_run(c->api->node, run, owner_found, c);
    } else {
        retry_here(c);
    }
}
