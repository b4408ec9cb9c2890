/*
 * answer - what the parts of a node answer to the API and to other nodes: a result, or an error
 * with a stable name. Pure.
 *
 * Answers come through callbacks, later, from the loop, never inside the call; a caller that goes
 * away before its answer gives up with query_forget(arg), after which nothing is called with that
 * arg. Pointers in answers are valid during the callback.
 */
#ifndef AGENT_BASE_ANSWER_H
#define AGENT_BASE_ANSWER_H

#include <stdbool.h>
#include <stddef.h>

#include "agent/jobs/jobs.h"
#include "common/err.h"
#include "common/str.h"

/* What went wrong, with a stable name for clients (answer_code_name) and the HTTP status that says
 * it. */
enum answer_code {
    ANSWER_OK,
    ANSWER_BAD_JSON,         /* 400: detail has line and column */
    ANSWER_INVALID_DOCUMENT, /* 422: problems names each field */
    ANSWER_UNKNOWN_JOB,      /* 404 */
    ANSWER_UNKNOWN_RUN,      /* 404 */
    ANSWER_UNKNOWN_IMAGE,    /* 422 */
    ANSWER_PRECONDITION,     /* 412: If-Match */
    ANSWER_KEY_REUSED,       /* 422: Idempotency-Key with another body */
    ANSWER_KEY_IN_FLIGHT,    /* 409 */
    ANSWER_QUEUE_FULL,       /* 503 + Retry-After */
    ANSWER_NO_MATCH,         /* 422: no node can ever run this */
    ANSWER_DISK_FULL,        /* 507 */
    ANSWER_DRAINING,         /* 503 + Retry-After */
    ANSWER_CONFLICT,         /* 409: the run's state, or an older node, does not allow it */
    ANSWER_STARTING,         /* 503 + Retry-After: not ready yet */
    ANSWER_FORBIDDEN,        /* 403: switched off by configuration */
    ANSWER_UNAUTHORIZED,     /* 401: a web hook that is not from who it says */
    ANSWER_REPLAYED,         /* 409: a web hook whose signed time is not now */
    ANSWER_IGNORED,          /* 200: a web hook that starts no run; detail says why */
    ANSWER_ECHO,            /* 200: a web hook's handshake; detail is the text that it wants back */
    ANSWER_UNKNOWN_SECRET,  /* 404 */
    ANSWER_TOO_FEW,         /* 503 + Retry-After: fewer copies than store.replicas_min */
    ANSWER_UNKNOWN_TRIGGER, /* 404 */
    ANSWER_AMBIGUOUS,       /* 409: the name fits several triggers */
    ANSWER_UNKNOWN_CALLBACK, /* 404 */
    ANSWER_UNKNOWN_DELIVERY, /* 404 */
    ANSWER_INVALID_OPTIONS,  /* 400: of one run; problems names each */
    ANSWER_JOB_QUEUE_FULL,   /* 429 + Retry-After: this job's share of the queue, others get in */
    ANSWER_TOO_LARGE,        /* 413: a batch of too many runs */
    ANSWER_UNKNOWN_QUOTA,    /* 404 */
    ANSWER_OVER_QUOTA,       /* 422: one run needs more than its whole quota */
    ANSWER_UNKNOWN_NODE,     /* 404 */
    ANSWER_TOO_COSTLY,       /* a condition has used up its budget */
    ANSWER_INTERNAL,         /* 500 */
};

struct answer_error {
    enum answer_code code;
    char detail[ERR_TEXT_MAX];
    unsigned retry_after_s;              /* 0: none */
    const struct job_problems *problems; /* with ANSWER_INVALID_…, else NULL */
};

const char *answer_code_name(enum answer_code code); /* "unknown_job" */
int answer_code_status(enum answer_code code);       /* 404 */
/* Turns the store's -Exxx about a `what` ("run") into an answer. */
struct answer_error answer_of_store(int status, enum answer_code not_found, const char *what);

/* What a callback is given with an error is NULL, but for the error. */

/* changed: something differs from the revision before (or it is new: created). */
typedef void answer_job_fn(void *arg, const struct answer_error *error, const struct job *job,
                           bool created, bool changed);
typedef void answer_jobs_fn(void *arg, const struct answer_error *error,
                            const struct job *const *jobs, size_t jobs_len,
                            const char *next /* cursor or NULL */);
/* replayed: the key was known, this is the run of then. */
typedef void answer_run_fn(void *arg, const struct answer_error *error, const struct run *run,
                           bool replayed);
typedef void answer_runs_fn(void *arg, const struct answer_error *error, const struct run *runs,
                            size_t runs_len, bool more);
struct job_store_found;
typedef void answer_found_fn(void *arg, const struct answer_error *error,
                             const struct job_store_found *found);
typedef void answer_text_fn(void *arg, const struct answer_error *error, struct str text);

#endif
