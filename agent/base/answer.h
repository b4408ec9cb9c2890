/*
 * answer - the response that a part of a node gives to the API or to another node: a result, or an
 * error with a stable name. Pure.
 *
 * A response is delivered by a callback from the event loop, never inside the call that made the
 * request. A caller that goes away earlier calls query_forget(arg); after that no callback is
 * called with that arg. Pointers in a response are valid only during the callback.
 */
#ifndef AGENT_BASE_ANSWER_H
#define AGENT_BASE_ANSWER_H

#include <stdbool.h>
#include <stddef.h>

#include "agent/jobs/jobs.h"
#include "common/err.h"
#include "common/str.h"

/* Error codes. Each has a stable name for clients (answer_code_name) and an HTTP status. */
enum answer_code {
    ANSWER_OK,
    ANSWER_BAD_JSON,         /* 400: detail has line and column */
    ANSWER_INVALID_DOCUMENT, /* 422: answer_error.problems names each bad field */
    ANSWER_UNKNOWN_JOB,      /* 404 */
    ANSWER_UNKNOWN_RUN,      /* 404 */
    ANSWER_UNKNOWN_IMAGE,    /* 422 */
    ANSWER_PRECONDITION,     /* 412: the revision in If-Match is not the current one */
    ANSWER_KEY_REUSED,       /* 422: the Idempotency-Key was used with another body */
    ANSWER_KEY_IN_FLIGHT,    /* 409: a request with this Idempotency-Key is in flight */
    ANSWER_QUEUE_FULL,       /* 503 + Retry-After */
    ANSWER_NO_MATCH,         /* 422: no node can ever run this */
    ANSWER_DISK_FULL,        /* 507 */
    ANSWER_DRAINING,         /* 503 + Retry-After */
    ANSWER_CONFLICT,         /* 409: the run's state, or an older node, does not allow it */
    ANSWER_STARTING,         /* 503 + Retry-After: not ready yet */
    ANSWER_FORBIDDEN,        /* 403: the configuration or the caller's rights forbid it */
    ANSWER_UNAUTHORIZED,     /* 401: a web hook's sender could not be authenticated */
    ANSWER_REPLAYED,         /* 409: a web hook's signed timestamp is too far from now */
    ANSWER_IGNORED,          /* 200: a web hook that starts no run; detail says why */
    ANSWER_ECHO,             /* 200: a web hook's handshake; detail is the text to echo */
    ANSWER_UNKNOWN_SECRET,   /* 404 */
    ANSWER_TOO_FEW,          /* 503 + Retry-After: fewer replicas than store.replicas_min */
    ANSWER_UNKNOWN_TRIGGER,  /* 404 */
    ANSWER_AMBIGUOUS,        /* 409: the name fits several triggers */
    ANSWER_UNKNOWN_CALLBACK, /* 404 */
    ANSWER_UNKNOWN_DELIVERY, /* 404 */
    ANSWER_INVALID_OPTIONS,  /* 400: a run's options are invalid; problems lists them */
    ANSWER_JOB_QUEUE_FULL,   /* 429 + Retry-After: this job's part of the queue is full */
    ANSWER_TOO_LARGE,        /* 413: a batch, or a request with events, has too many runs */
    ANSWER_UNKNOWN_QUOTA,    /* 404 */
    ANSWER_OVER_QUOTA,       /* 422: one run needs more than its whole quota */
    ANSWER_UNKNOWN_NODE,     /* 404 */
    ANSWER_TOO_COSTLY,       /* 422: a condition has used up its evaluation budget */
    ANSWER_UNREADABLE,       /* 422: a condition or a key needs a payload that cannot be read */
    ANSWER_ENCODED,          /* 415: the node has to read a body that has a Content-Encoding */
    ANSWER_PULL_FAILED,      /* 503: the image may exist, but its registry does not give it now */
    ANSWER_OTHER_KEY,        /* 422: no key of this cluster decrypts a backup's secret */
    ANSWER_SECRET_CHANGED,   /* 409: a restore would undo the change or removal of a secret */
    ANSWER_INTERNAL,         /* 500 */
};

struct answer_error {
    enum answer_code code;
    char detail[ERR_TEXT_MAX];
    unsigned retry_after_s; /* 0: none */
    bool is_pull_error;     /* the image may exist, but its pull has failed, perhaps for good */
    /* the mistakes found in a job document or in a run's options; or NULL */
    const struct job_problems *problems;
};

const char *answer_code_name(enum answer_code code); /* e.g. "unknown_job" */
int answer_code_status(enum answer_code code);       /* the HTTP status, e.g. 404 */
/* Converts the store's -Exxx into an error response. `what` names the object in the message, e.g.
 * "run"; not_found is the code for -ENOENT. */
struct answer_error answer_of_store(int status, enum answer_code not_found, const char *what);

/* The callback types that deliver a response. If `error` is set, the result pointers are NULL. */

/* Delivers one job. created: the job is new. changed: the job is new, or differs from its previous
 * revision. */
typedef void answer_job_fn(void *arg, const struct answer_error *error, const struct job *job,
                           bool created, bool changed);
typedef void answer_jobs_fn(void *arg, const struct answer_error *error,
                            const struct job *const *jobs, size_t jobs_len,
                            const char *next /* the next page's cursor, or NULL */);
/* Delivers one run. replayed: the request's idempotency key was already known, and `run` is the run
 * that the first request with that key created. */
typedef void answer_run_fn(void *arg, const struct answer_error *error, const struct run *run,
                           bool replayed);
typedef void answer_runs_fn(void *arg, const struct answer_error *error, const struct run *runs,
                            size_t runs_len, bool more);
struct job_store_found;
typedef void answer_found_fn(void *arg, const struct answer_error *error,
                             const struct job_store_found *found);
typedef void answer_text_fn(void *arg, const struct answer_error *error, struct str text);

#endif
