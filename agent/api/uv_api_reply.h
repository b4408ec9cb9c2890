/* uv_api_reply - the response to a submit or a web hook that waits for its run. */
#ifndef AGENT_API_UV_API_REPLY_H
#define AGENT_API_UV_API_REPLY_H

#include "agent/api/api_internal.h"

/* These values are sent to other nodes. */
enum api_reply_form {
    API_REPLY_RECORD = 0,
    API_REPLY_OUTPUT = 1,
    API_REPLY_HOOK_OUTPUT = 2,
    API_REPLY_FUNCTION_URL = 3,
};

struct api_reply {
    enum api_reply_form form;
    uint64_t wait_ms;
    char text[API_TYPE_CAP]; /* the content type for API_REPLY_OUTPUT, or the hook's name */
};

/* Marks a response of /v1/peer/reply that is meant for the client, whatever its status. */
#define API_REPLY_HEADER "Agent-Reply"

/* Waits for the run and responds. The response to a replay comes from the run's owner. */
void api_reply_send(struct api_call *c, const struct run *run, bool replayed,
                    const struct api_reply *reply);
/* Handles GET /v1/peer/reply/{run}. */
void api_reply_serve(struct api_call *c);

/* In uv_api_submit.c: responds with the run's record, at its end or after wait_ms. */
void api_submit_await_record(struct api_call *c, const struct run *run, uint64_t wait_ms);
/* In uv_api_proxy.c: gets `target` from the node, in c->scope, and relays the response with all its
 * headers. Calls on_refused, possibly at once, if no response with API_REPLY_HEADER comes. */
void api_proxy_reply(struct api_call *c, struct str node, const char *target,
                     void (*on_refused)(struct api_call *c));

#endif
