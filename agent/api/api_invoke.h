/*
 * api_invoke - the pure half of AWS Lambda's Invoke API: parses requests, and formats errors as AWS
 * does. No I/O; all input is untrusted.
 */
#ifndef AGENT_API_INVOKE_H
#define AGENT_API_INVOKE_H

#include <stdbool.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/http1.h"

/* Returns true if the path begins with a date, as all of Lambda's operations do. On such paths,
 * tokens and errors use AWS's format. */
bool api_invoke_is_path(struct str path);

/* Guesses from the start of a payload whether it may be JSON. Lambda's payloads are JSON, but SDKs
 * send no content type. */
bool api_invoke_may_be_json(struct str begin);

/* Splits a function's name: JOB, ACCOUNT:function:JOB or a whole ARN, each with or without
 * ":QUALIFIER". Both results are slices of name. Returns false if it has none of these forms. */
bool api_invoke_name(struct str name, struct str *ret_job, struct str *ret_qualifier);

enum api_invoke_type { API_INVOKE_WAITS, API_INVOKE_EVENT, API_INVOKE_DRY_RUN };

struct api_invoke_wishes {
    enum api_invoke_type type;
    bool tail;      /* the response is to include the end of the log */
    struct str key; /* the idempotency key, a slice of the head; p == NULL: none */
};
/* Parses the headers of an Invoke request: invocation type, log type and idempotency key. -EINVAL:
 * e says which one is wrong. */
int api_invoke_wishes(const struct http1_head *head, struct api_invoke_wishes *ret, struct err *e);

/* Gets the revision that the name's qualifier or ?Qualifier= asks for; 0 means the newest. -EINVAL:
 * the query is malformed, or the two differ. -ENOENT: the qualifier is an alias, and jobs have
 * none. */
int api_invoke_revision(struct str qualifier, struct str query, uint32_t *ret, struct err *e);

struct api_invoke_error {
    int status;
    const char *type; /* for X-Amzn-ErrorType */
};
/* Translates this API's error status and code into Lambda's, and appends the response body. */
struct api_invoke_error api_invoke_error(struct buf *out, int status, const char *code,
                                         const char *detail);

#endif
