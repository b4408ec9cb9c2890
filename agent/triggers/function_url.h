/*
 * function_url - the payload format 2.0 of AWS Lambda's function URLs: a request becomes a JSON
 * event, and the handler's result becomes a response. Pure.
 */
#ifndef AGENT_TRIGGERS_FUNCTION_URL_H
#define AGENT_TRIGGERS_FUNCTION_URL_H

#include "agent/triggers/hooks/hook.h"

enum {
    TRIGGER_URL_RESULT_MAX = 8 * 1024 * 1024, /* maximum bytes of a result; Lambda allows 6 MiB */
    TRIGGER_URL_HEADERS_MAX = 12 * 1024,      /* bytes of all headers of a response */
};

struct trigger_url_args {
    const struct trigger_hook_request *req;
    bool with_secrets; /* include headers such as Authorization and Cookie */
    struct str method;
    struct str path; /* what follows the hook's own path, still encoded; empty means "/" */
    struct str query;
    struct str from;   /* the sender's address: "192.0.2.1:40312" */
    struct str client; /* from trigger_url_find_client_ip() */
    bool is_tls;
    struct str id;
    int64_t at_us;
};
/* If the sender `from` is in one of the comma-separated networks `proxies`, returns the caller's IP
 * address: the last one in X-Forwarded-For that is no proxy's. Otherwise returns an empty slice. */
struct str trigger_url_find_client_ip(const struct trigger_hook_request *req, struct str from,
                                      const char *proxies);
/* Appends the JSON event for a request. Check buf_error(out) for errors. */
void trigger_url_write_request_event(const struct trigger_url_args *a, struct buf *out);
/* Appends bytes that are equal for two requests with the same method, path, query and credentials,
 * in any order of the headers. Returns 0, -ENOMEM or -ENOBUFS. */
int trigger_url_hash_credentials(const struct trigger_url_args *a, struct buf *out);
/* Extracts the request body from an event made by trigger_url_write_request_event(), and appends
 * it. Returns 0, -EINVAL or the buffer's error. */
int trigger_url_extract_event_body(struct str event, struct buf *out);

struct trigger_url_response {
    int status;
    struct buf headers; /* alternating names and values, each NUL-terminated */
    struct buf body;
};
void trigger_url_response_release(struct trigger_url_response *r);
/* Converts a handler's result to a response. Framing headers, and headers that would apply to the
 * node's whole origin, are left out. Cookies get hook_path as their path, and a redirect to a path
 * gets it as a prefix. The caller releases *ret even on failure. Returns 0 or -EINVAL (e says what
 * is wrong with the result). */
int trigger_url_build_response(struct str result, struct str hook_path,
                               struct trigger_url_response *ret, struct err *e);

#endif
