/*
 * invoke - the words between the agent and a worker: what comes with a payload, and what an answer
 * means. Pure.
 */
#ifndef AGENT_EXECUTOR_INVOKE_H
#define AGENT_EXECUTOR_INVOKE_H

#include "agent/jobs/jobs.h"
#include "common/buf.h"

enum {
    INVOKE_CONTEXT_MAX =
        32 * 1024,     /* of a client context; variables that do not fit are left out */
    INVOKE_AGAIN = 75, /* the exit code of a run that asks for another try */
};

/* ---- Lambda's Runtime API ---- */

enum invoke_route { INVOKE_UNKNOWN, INVOKE_NEXT, INVOKE_RESPONSE, INVOKE_ERROR, INVOKE_INIT_ERROR };
/* *ret_id: the request id in the path of a response or an error. */
enum invoke_route invoke_route_of(struct str method, struct str path, struct str *ret_id);

/* Appends {"custom": {"CE_TYPE": …}} with what a run by itself finds in its environment; nothing
 * for the first attempt of a plain call. -ENOMEM. */
int invoke_client_context(const struct run *run, const struct job *job, struct buf *out);

/* Reads an error that a worker has posted; `type` is the header that may name it. Writes
 * "TypeError: bad input" into detail, and returns the run's exit code. */
int invoke_error(struct str body, struct str type, char *detail, size_t cap);
/* The same for the trailers of a stream, where the body is base64. */
int invoke_trailer_error(struct str body, struct str type, char *detail, size_t cap);

/* ---- HTTP ---- */

/* Appends the head of the POST that brings the run's payload, which begins with `begin`. -ENOMEM.
 */
int invoke_request_head(const struct run *run, const struct job *job, int64_t now_us,
                        struct str begin, struct buf *out);
/* The exit code and the detail of a run that was answered with this status. */
int invoke_status(int status, char *detail, size_t cap);

#endif
