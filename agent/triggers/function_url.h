/*
 * function_url - the payload format 2.0 of AWS Lambda's function URLs: a request becomes a JSON
 * event, and the handler's result becomes a response. Pure.
 */
#ifndef AGENT_TRIGGERS_FUNCTION_URL_H
#define AGENT_TRIGGERS_FUNCTION_URL_H

#include "agent/triggers/hooks/hook.h"

enum {
    TRIGGER_URL_RESULT_MAX = 8 * 1024 * 1024, /* bytes of a result; Lambda takes 6 MiB */
    TRIGGER_URL_HEADERS_MAX = 12 * 1024,      /* bytes of all headers of a response */
};

struct trigger_url_args {
    const struct trigger_hook_request *req;
    bool with_secrets; /* headers such as Authorization and Cookie go along */
    struct str method;
    struct str path;  /* below the hook's own, still encoded; empty: "/" */
    struct str query; /* without its secrets */
    struct str from;  /* "192.0.2.1:40312" */
    struct str id;
    int64_t at_us;
};
/* Appends the event; errors are the buf's. */
void trigger_url_event(const struct trigger_url_args *a, struct buf *out);
/* Appends the body of the request that such an event was made of. -EINVAL, or the buf's error. */
int trigger_url_event_body(struct str event, struct buf *out);

struct trigger_url_response {
    int status;
    struct buf headers; /* a name and a value, each with its NUL, and so on */
    struct buf body;
};
void trigger_url_response_release(struct trigger_url_response *r);
/* Reads a handler's result. Headers that frame a message, or that would hold for the node's whole
 * origin, are left out; cookies get cookie_path as their path. *ret is to be released in any case.
 * -EINVAL: e says what is wrong with the result. -ENOMEM. */
int trigger_url_response(struct str result, struct str cookie_path,
                         struct trigger_url_response *ret, struct err *e);

#endif
