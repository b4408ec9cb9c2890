/*
 * invoke - the protocols between the agent and a worker: what is sent with a payload, and what the
 * worker's response means. Pure.
 */
#ifndef AGENT_EXECUTOR_WORKERS_INVOKE_H
#define AGENT_EXECUTOR_WORKERS_INVOKE_H

#include "agent/jobs/jobs.h"
#include "agent/sandbox/sandbox_mask.h"
#include "common/buf.h"

enum {
    /* Size limit of a client context. All headers of a response together may have 16 KiB. */
    INVOKE_CONTEXT_MAX = 14 * 1024,
    INVOKE_AGAIN = 75, /* the exit code of a run that asks for a retry */
};

/* Splits the next "NAME=value" off the output of spec_context(). Returns false at the end. */
bool invoke_next_variable(struct str *rest, struct str *ret_name, struct str *ret_value);

/* ---- Lambda's Runtime API and Extensions API ---- */

enum invoke_route {
    INVOKE_UNKNOWN,
    INVOKE_NEXT,
    INVOKE_RESPONSE,
    INVOKE_ERROR,
    INVOKE_INIT_ERROR,
    /* sent by the sandbox's init, with the names of the extensions that it starts */
    INVOKE_EXTENSIONS_STARTED,
    INVOKE_EXTENSION_REGISTER,
    INVOKE_EXTENSION_NEXT,
    INVOKE_EXTENSION_INIT_ERROR,
    INVOKE_EXTENSION_EXIT_ERROR,
    INVOKE_EXTENSION_SUBSCRIBE, /* to logs or telemetry */
};
/* Classifies a request. For a response or an error, *ret_id is the request id from the path. */
enum invoke_route invoke_route_of(struct str method, struct str path, struct str *ret_id);

/* Appends Lambda's client context, {"custom": {"CE_TYPE": …}}, in ASCII. It has the per-run
 * variables that a run without a worker gets in its environment. Appends nothing for a plain call
 * without any context. A variable that does not fit is left out, and AGENT_CONTEXT_TRUNCATED is
 * set. */
int invoke_client_context(const struct run *run, const struct job *job, struct buf *out);

/* Parses an error that a worker has posted; `type` is the value of the error-type header, if any.
 * Writes a text such as "TypeError: bad input" into detail, and returns the run's exit code.
 * mask has the worker's secrets, or is NULL. */
int invoke_error(struct str body, struct str type, struct sandbox_mask *mask, char *detail,
                 size_t cap);
/* Like invoke_error(), for the trailers of a streamed response, where the body is base64. */
int invoke_trailer_error(struct str body, struct str type, struct sandbox_mask *mask, char *detail,
                         size_t cap);

/* Bits for the events that an extension registers for. Workers' note files store them: never
 * renumber. */
enum { INVOKE_ON_INVOKE = 1, INVOKE_ON_SHUTDOWN = 2 };
/* Parses a body such as {"events": ["INVOKE"]} into INVOKE_ON_… bits. Returns 0 or -EINVAL. */
int invoke_extension_events(struct str body, uint8_t *ret);

/* ---- invoke_lambda.c: one table of the variables and headers that Lambda gives a function ---- */

enum { INVOKE_REGION_CAP = 64, INVOKE_HANDLER_CAP = 128, INVOKE_ARN_CAP = 192 };
#define INVOKE_ACCOUNT "000000000000"

/* Values from the image and the job document that are fixed for a worker's lifetime. */
struct invoke_function {
    char region[INVOKE_REGION_CAP];
    char handler[INVOKE_HANDLER_CAP]; /* truncated if it is longer */
};
/* Fills *ret with the handler and the region. The region is AWS_REGION or else AWS_DEFAULT_REGION,
 * looked up first in the job document and then in the image. The default is us-east-1. */
void invoke_function_of(const struct job *job, char *const *image_env, size_t image_env_len,
                        const char *handler, struct invoke_function *ret);
const char *invoke_arn(const struct invoke_function *f, const char *job, char dst[INVOKE_ARN_CAP]);
/* Returns the value of `name` in a list of "NAME=value" strings, or NULL. */
const char *invoke_variable(char *const *env, size_t len, const char *name);

struct invoke_lambda_args {
    const struct run *run; /* for variables, run->id is the worker's id */
    const struct job *job;
    const struct invoke_function *function;
    const char *handler;   /* for variables: the command's last word */
    uint64_t memory_bytes; /* for variables: the limit of the worker's cgroup */
    const char *fence;     /* for headers: the value of Lambda-Runtime-Invocation-Id */
    uint64_t deadline_ms;  /* for headers: the run's deadline in Unix time */
};
enum invoke_lambda_kind {
    INVOKE_VARIABLE,        /* set unless the image or the document sets it */
    INVOKE_VARIABLE_REGION, /* set unless the document sets it */
    INVOKE_VARIABLE_FIXED,
    INVOKE_HEADER, /* a header of the response to GET …/invocation/next */
};
/* One of Lambda's variables or headers. A row has exactly one of `text` (a fixed value), `write`
 * (computes the value) and `why_not` (why it is not set). A variable or header with an empty value
 * is omitted. */
struct invoke_lambda_row {
    const char *name; /* NULL ends the table */
    enum invoke_lambda_kind kind;
    const char *text;
    void (*write)(const struct invoke_lambda_args *a, struct buf *out);
    const char *why_not;
};
extern const struct invoke_lambda_row invoke_lambda_rows[];
/* Returns the row's value, or "" if it has none. A computed value is stored in *scratch. */
const char *invoke_lambda_value(const struct invoke_lambda_row *row,
                                const struct invoke_lambda_args *a, struct buf *scratch);

/* These append the JSON of the Extensions API's INVOKE and SHUTDOWN events. */
void invoke_event_invoke(const struct invoke_lambda_args *a, struct buf *out);
void invoke_event_shutdown(const char *reason, uint64_t deadline_ms, struct buf *out);

/* ---- invoke_http.c ---- */

/* Appends the request line and headers of the POST that delivers the run's payload. `begin` is the
 * start of the payload, from which the content type may be guessed. */
int invoke_request_head(const struct run *run, const struct job *job, int64_t now_us,
                        struct str begin, struct buf *out);
/* Returns the run's exit code for a worker's HTTP status, and writes the run's detail. */
int invoke_status(int status, char *detail, size_t cap);

#endif
