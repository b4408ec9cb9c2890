/*
 * Chooses the node that responds to a waiting submit or web hook. A replay may reach any node, but
 * only the run's owner sees its end and has all its output. The node that got the replay has
 * authorized the caller and matched the request, so it asks the owner as a peer.
 *
 *   accepted ─┬─ a replay ─> find the owner ─> GET /v1/peer/reply ─> relay the response
 *             │                   │ this node        │ no response, or a release without the route
 *             └───────────────────┴──────────────────┴─> respond from what this node has
 */
#include "agent/api/uv_api_reply.h"

#include <stdio.h>

enum {
    OWNER_GRACE_MS = 2000, /* how long after the wait's end the owner's response may begin */
    WAIT_MIN_MS = 1000,    /* leaves time to read a run that has ended */
};

struct replay {
    struct run run;
    struct api_reply reply;
    uint64_t began_ms;
};

static void reply_here(struct api_call *c, const struct run *run, const struct api_reply *reply)
{
    switch (reply->form) {
    case API_REPLY_RECORD:
        api_submit_await_record(c, run, reply->wait_ms);
        break;
    case API_REPLY_OUTPUT:
        api_result(c, run, reply->wait_ms, reply->text);
        break;
    case API_REPLY_HOOK_OUTPUT:
        api_result(c, run, reply->wait_ms, NULL);
        break;
    case API_REPLY_FUNCTION_URL:
        api_function_url_result(c, run, reply->wait_ms, str_of(reply->text));
        break;
    }
}

/* ---- on the node that got the request ---- */

static void replay_here(struct api_call *c)
{
    struct replay *r = c->state;
    /* in whole seconds, because Preference-Applied reports the wait in seconds */
    const uint64_t spent_ms = (loop_now_ms(c->api->loop) - r->began_ms) / 1000 * 1000;

    r->reply.wait_ms = spent_ms < r->reply.wait_ms ? r->reply.wait_ms - spent_ms : WAIT_MIN_MS;
    reply_here(c, &r->run, &r->reply);
}

static void on_stop(struct api_call *c)
{
    api_state_end(c);
    api_fail(c, 503, "draining", "the node is stopping; the run was accepted and goes on");
}

static void on_located(void *arg, const struct answer_error *error, struct str owner)
{
    struct api_call *c = arg;
    const struct replay *r = c->state;
    const struct member *m = error == NULL ? member_find(c->api->node, owner) : NULL;
    char target[128 + 3 * API_TYPE_CAP];

    /* Pool: each token prefix gets only its share of the relayed responses. */
    if (m == NULL || m->outdated || !api_reader_admit(c)) {
        replay_here(c);
        return;
    }
    size_t len = (size_t)snprintf(
        target, sizeof target, "/v1/peer/reply/%s?form=%d&wait_ms=%llu&text=", ULID_TEXT(r->run.id),
        (int)r->reply.form, (unsigned long long)r->reply.wait_ms);
    for (const char *p = r->reply.text; *p != '\0'; p++) {
        len += (size_t)snprintf(target + len, sizeof target - len, "%%%02X", (unsigned char)*p);
    }
    api_due_set(c, r->reply.wait_ms + OWNER_GRACE_MS, replay_here);
    api_proxy_reply(c, owner, target, replay_here);
}

void api_reply_send(struct api_call *c, const struct run *run, bool replayed,
                    const struct api_reply *reply)
{
    if (api_refuse_deleted(c, run)) {
        return;
    }
    if (!replayed || runs_is_in_local_queue(c->api->node, run->id)) {
        reply_here(c, run, reply);
        return;
    }
    struct replay *r = api_state_new(c, sizeof *r, NULL);
    *r = (struct replay){ *run, *reply, loop_now_ms(c->api->loop) };
    c->on_stop = on_stop;
    runs_find_node_of_run(c->api->node, run->id, on_located, c);
}

/* ---- on the run's owner ---- */

static void on_record(void *arg, const struct answer_error *error, const struct run *run,
                      bool replayed)
{
    struct api_call *c = arg;

    if (error != NULL) {
        api_fail_node(c, error);
    } else if (c->api->closing) {
        on_stop(c);
    } else {
        (void)str_copy(c->hook_tenant, sizeof c->hook_tenant,
                       str_of(base_tenant_of(c->api->node, str_of(run->job))));
        http_res_header(c->req, API_REPLY_HEADER, "1");
        reply_here(c, run, c->state);
    }
}

void api_reply_serve(struct api_call *c)
{
    struct api_reply *reply = api_state_new(c, sizeof *reply, NULL);
    const struct str query = c->head->query;
    uint64_t form = 0;
    struct ulid id;

    if (!api_param_run(c, &id)) {
        return;
    }
    if (api_query_u64(query, "form", 0, API_REPLY_FUNCTION_URL, 0, &form, NULL) != 0 ||
        api_query_u64(query, "wait_ms", 0, UINT32_MAX, 0, &reply->wait_ms, NULL) != 0 ||
        http1_query(query, "text", 0, reply->text, sizeof reply->text) != 0 ||
        (reply->text[0] != '\0' && !api_key_ok(str_of(reply->text)))) {
        api_fail(c, 400, "bad_request", "query parameter 'form', 'wait_ms' or 'text' is not valid");
        return;
    }
    reply->form = (enum api_reply_form)form;
    runs_get(c->api->node, id, on_record, c);
}
