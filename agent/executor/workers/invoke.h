/*
 * invoke - the words between the agent and a worker: what comes with a payload, and what an answer
 * means. Pure.
 */
#ifndef AGENT_EXECUTOR_WORKERS_INVOKE_H
#define AGENT_EXECUTOR_WORKERS_INVOKE_H

#include "agent/jobs/jobs.h"
#include "common/buf.h"

enum {
    /* Of a client context: an answer's headers have 16 KiB together. */
    INVOKE_CONTEXT_MAX = 14 * 1024,
    INVOKE_AGAIN = 75, /* the exit code of a run that asks for another try */
};

/* Takes the next "NAME=value" off what spec_context() has written. */
bool invoke_next_variable(struct str *rest, struct str *ret_name, struct str *ret_value);

/* ---- Lambda's Runtime API and Extensions API ---- */

enum invoke_route {
    INVOKE_UNKNOWN,
    INVOKE_NEXT,
    INVOKE_RESPONSE,
    INVOKE_ERROR,
    INVOKE_INIT_ERROR,
    INVOKE_EXTENSIONS_STARTED, /* the sandbox's own request: SANDBOX_EXTENSIONS_PATH */
    INVOKE_EXTENSION_REGISTER,
    INVOKE_EXTENSION_NEXT,
    INVOKE_EXTENSION_INIT_ERROR,
    INVOKE_EXTENSION_EXIT_ERROR,
    INVOKE_EXTENSION_SUBSCRIBE, /* to logs or telemetry */
};
/* *ret_id: the request id in the path of a response or an error. */
enum invoke_route invoke_route_of(struct str method, struct str path, struct str *ret_id);

/* Appends {"custom": {"CE_TYPE": …}}, in ASCII, with what a run by itself finds in its environment;
 * nothing when a plain call has said nothing. A variable that does not fit is left out, and
 * AGENT_CONTEXT_TRUNCATED says so. -ENOMEM. */
int invoke_client_context(const struct run *run, const struct job *job, struct buf *out);

/* Reads an error that a worker has posted; `type` is the header that may name it. Writes
 * "TypeError: bad input" into detail, and returns the run's exit code. */
int invoke_error(struct str body, struct str type, char *detail, size_t cap);
/* The same for the trailers of a stream, where the body is base64. */
int invoke_trailer_error(struct str body, struct str type, char *detail, size_t cap);

/* The events that an extension registers for. Bits, pinned: in the notes of workers. */
enum { INVOKE_ON_INVOKE = 1, INVOKE_ON_SHUTDOWN = 2 };
/* Reads {"events": ["INVOKE"]}. -EINVAL. */
int invoke_extension_events(struct str body, uint8_t *ret);

/* ---- invoke_lambda.c: all that Lambda tells a function, in one table ---- */

enum { INVOKE_REGION_CAP = 64, INVOKE_HANDLER_CAP = 128, INVOKE_ARN_CAP = 192 };
#define INVOKE_ACCOUNT "000000000000"

/* What a worker's image and document say, for as long as the worker lives. */
struct invoke_function {
    char region[INVOKE_REGION_CAP];
    char handler[INVOKE_HANDLER_CAP]; /* cut if it is longer */
};
/* The region is the first of AWS_REGION and AWS_DEFAULT_REGION in the document, or else in the
 * image's variables, or else us-east-1. */
void invoke_function_of(const struct job *job, char *const *image_env, size_t image_env_len,
                        const char *handler, struct invoke_function *ret);
const char *invoke_arn(const struct invoke_function *f, const char *job, char dst[INVOKE_ARN_CAP]);
/* The value of "NAME=value" in a list; NULL: it is not there. */
const char *invoke_variable(char *const *env, size_t len, const char *name);

struct invoke_lambda_args {
    const struct run *run; /* for variables it has the worker's id */
    const struct job *job;
    const struct invoke_function *function;
    const char *handler;   /* for variables: the command's last word */
    uint64_t memory_bytes; /* for variables: the limit of the worker's cgroup */
    const char *fence;     /* for headers */
    uint64_t deadline_ms;  /* for headers */
};
enum invoke_lambda_kind {
    INVOKE_VARIABLE,        /* unless the image or the document sets it */
    INVOKE_VARIABLE_REGION, /* unless the document sets it */
    INVOKE_VARIABLE_FIXED,
    INVOKE_HEADER, /* of the answer to `next` */
};
/* A row has exactly one of text, write and why_not. A value that comes out empty is not given. */
struct invoke_lambda_row {
    const char *name; /* NULL ends the table */
    enum invoke_lambda_kind kind;
    const char *text;
    void (*write)(const struct invoke_lambda_args *a, struct buf *out);
    const char *why_not;
};
extern const struct invoke_lambda_row invoke_lambda_rows[];
/* The row's value, which is in *scratch if it is no fixed text; "": it has none. */
const char *invoke_lambda_value(const struct invoke_lambda_row *row,
                                const struct invoke_lambda_args *a, struct buf *scratch);

/* Append the events of the Extensions API. */
void invoke_event_invoke(const struct invoke_lambda_args *a, struct buf *out);
void invoke_event_shutdown(const char *reason, uint64_t deadline_ms, struct buf *out);

/* ---- invoke_http.c ---- */

/* Appends the head of the POST that brings the run's payload, which begins with `begin`. -ENOMEM.
 */
int invoke_request_head(const struct run *run, const struct job *job, int64_t now_us,
                        struct str begin, struct buf *out);
/* The exit code and the detail of a run that was answered with this status. */
int invoke_status(int status, char *detail, size_t cap);

#endif
