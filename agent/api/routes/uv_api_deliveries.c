/* Deliveries to web hooks are listed across the cluster. One is shown or redelivered by the node
 * that has it: the owner of the run that it started, or else the node that its id names. */
#include "agent/api/api_internal.h"

void api_delivery_list(struct api_call *c)
{
    static const char *const names[] = { "job", "hook", "limit", NULL };
    char job[RUN_JOB_CAP];
    char hook[TRIGGER_NAME_MAX + 1];
    size_t limit = 0;
    struct err e = { 0 };

    if (!api_query_known(c, names) || !api_query_job(c, job) ||
        !api_query_text(c, "hook", "a hook's name", hook, sizeof hook)) {
        return;
    }
    if (api_query_limit(c->head->query, &limit, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", err_text(&e));
        return;
    }
    triggers_list_deliveries(c->api->node, str_of(job), str_of(hook), limit, api_answer_all, c);
}

static void owner_found(void *arg, const struct answer_error *error, struct str name)
{
    struct api_call *c = arg;
    char node[RUN_NODE_CAP];
    struct ulid id;

    if ((error == NULL && name.n != 0 && str_copy(node, sizeof node, name) == 0) ||
        (ulid_parse(str_of(c->param), &id) == 0 &&
         runs_get_entry_node_name(c->api->node, id, node) &&
         !base_is_self(c->api->node, str_of(node)))) {
        api_proxy(c, node);
    } else if (error != NULL) {
        api_fail_node(c, error);
    } else {
        api_fail(c, 404, "unknown_delivery", "this node has no web hook delivery with this id");
    }
}

/* Handles the result of looking a delivery up here: asks another node if it is unknown, and
 * otherwise sends it (GET) or delivers it again (POST). A delivery to another tenant's job gets the
 * same response as one that does not exist. */
static void found(void *arg, const struct answer_error *error, struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct api_call *c = arg;
    struct ulid id;

    if (error != NULL && error->code == ANSWER_UNKNOWN_DELIVERY && !api_is_hop(c) &&
        ulid_parse(str_of(c->param), &id) == 0) {
        runs_find_node_of_run(c->api->node, id, owner_found, c);
    } else if (error == NULL && c->caller.tenant &&
               (json_parse(text.p, text.n, NULL, &doc, NULL) != 0 ||
                !api_tenant_sees(c, json_text(json_root(doc), "job")))) {
        api_fail(c, 404, "unknown_delivery", "this node has no web hook delivery with this id");
    } else if (error == NULL && str_eqs(c->head->method, "POST")) {
        triggers_redeliver(c->api->node, &c->caller, str_of(c->param), api_answer_hook, c);
    } else { /* the body is a run's payload, and reading that needs the submit scope */
        api_answer_without(c, error, text,
                           caller_has(&c->caller, TOKEN_SUBMIT) ? "" : "body body_base64");
    }
}

void api_delivery_get(struct api_call *c)
{
    triggers_get_delivery(c->api->node, str_of(c->param), found, c);
}

void api_delivery_again(struct api_call *c)
{
    triggers_get_delivery(c->api->node, str_of(c->param), found, c);
}
