/*
 * api_invoke - the pure half of AWS Lambda's Invoke API: what a request asks for, and how errors
 * look in AWS's form. No I/O; every request is from outside.
 */
#ifndef AGENT_API_INVOKE_H
#define AGENT_API_INVOKE_H

#include <stdbool.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/http1.h"

/* Does the path begin with a date, as each of Lambda's operations does? There the token and the
 * errors have AWS's form. */
bool api_invoke_is_path(struct str path);

/* Lambda's payloads are JSON, although SDKs name no type. False: this beginning of one shows that
 * it is something else. */
bool api_invoke_may_be_json(struct str begin);

/* Splits a function's name: JOB, ACCOUNT:function:JOB or a whole ARN, each with or without
 * ":QUALIFIER". Both results are slices of name. False: it has none of these forms. */
bool api_invoke_name(struct str name, struct str *ret_job, struct str *ret_qualifier);

enum api_invoke_type { API_INVOKE_WAITS, API_INVOKE_EVENT, API_INVOKE_DRY_RUN };

struct api_invoke_wishes {
    enum api_invoke_type type;
    bool tail;      /* the answer carries the end of the log */
    struct str key; /* the idempotency key, a slice of the head; p == NULL: none */
};
/* Reads the request's headers. -EINVAL: e says which one is wrong. */
int api_invoke_wishes(const struct http1_head *head, struct api_invoke_wishes *ret, struct err *e);

/* The revision that the name's qualifier or ?Qualifier= asks for; 0: the newest. -EINVAL: the query
 * is malformed, or the two differ. -ENOENT: it is an alias, and jobs have none. */
int api_invoke_revision(struct str qualifier, struct str query, uint32_t *ret, struct err *e);

struct api_invoke_error {
    int status;
    const char *type; /* for X-Amzn-ErrorType */
};
/* Translates a problem's status and code, and appends the answer's body. */
struct api_invoke_error api_invoke_error(struct buf *out, int status, const char *code,
                                         const char *detail);

#endif
