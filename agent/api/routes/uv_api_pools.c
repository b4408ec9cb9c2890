/* Pools and their orders. The pools' coordinator serves all requests but that for a maximum. */
#include "agent/api/api_internal.h"
#include "agent/runs/pools/uv_pools.h"

/* Returns true if the request was forwarded to the coordinator. */
static bool forward_to_coordinator(struct api_call *c)
{
    const char *coordinator = runs_find_pool_coordinator(c->api->node);

    if (coordinator == NULL || str_eqs(http1_header(c->head, "Agent-Hop"), "2")) {
        return false;
    }
    api_proxy(c, coordinator);
    return true;
}

/* Returns false if the request was forwarded or refused. */
static bool is_pool_served_here(struct api_call *c)
{
    if (forward_to_coordinator(c)) {
        return false;
    }
    if (!runs_has_pool(c->api->node, c->param)) {
        api_fail(c, 404, "not_found", "there is no pool '%.64s'", c->param);
        return false;
    }
    return true;
}

void api_pool_list(struct api_call *c)
{
    static const char *const none[] = { NULL };

    if (api_query_known(c, none) &&
        !(runs_has_any_pool(c->api->node) && forward_to_coordinator(c))) {
        runs_list_pools(c->api->node, api_answer_text, c);
    }
}

static void on_maximum_read(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;

    if (api_body_ok(c, status, JOB_DOCUMENT_MAX)) {
        runs_set_pool_maximum(c->api->node, c->param, body, api_answer_text, c);
    }
}

void api_pool_put(struct api_call *c)
{
    api_read_json(c, on_maximum_read);
}

void api_pool_delete(struct api_call *c)
{
    if (is_pool_served_here(c)) {
        runs_remove_pool(c->api->node, c->param, api_answer_text, c);
    }
}

void api_order_clear(struct api_call *c)
{
    if (is_pool_served_here(c)) {
        runs_clear_orders(c->api->node, c->param, api_answer_text, c);
    }
}

void api_order_create(struct api_call *c)
{
    if (is_pool_served_here(c)) {
        runs_order_machines(c->api->node, c->param, api_answer_text, c);
    }
}

void api_order_fail(struct api_call *c)
{
    uint64_t order;

    if (str_u64(c->second, &order) != 0) {
        api_fail(c, 404, "not_found", "an order's id is a whole number");
    } else if (is_pool_served_here(c)) {
        runs_fail_order(c->api->node, c->param, order, api_answer_text, c);
    }
}
