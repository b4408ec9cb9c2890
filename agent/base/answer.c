/* The names and HTTP statuses of the error codes; see answer.h. */
#include "agent/base/answer.h"

#include <errno.h>
#include <stdio.h>

#include "common/insist.h"

static const struct {
    const char *name;
    int status;
} codes[] = {
    [ANSWER_OK] = { "ok", 200 },
    [ANSWER_BAD_JSON] = { "bad_json", 400 },
    [ANSWER_INVALID_DOCUMENT] = { "invalid_document", 422 },
    [ANSWER_UNKNOWN_JOB] = { "unknown_job", 404 },
    [ANSWER_UNKNOWN_RUN] = { "unknown_run", 404 },
    [ANSWER_UNKNOWN_IMAGE] = { "unknown_image", 422 },
    [ANSWER_PRECONDITION] = { "precondition_failed", 412 },
    [ANSWER_KEY_REUSED] = { "idempotency_key_reused", 422 },
    [ANSWER_KEY_IN_FLIGHT] = { "idempotency_in_flight", 409 },
    [ANSWER_QUEUE_FULL] = { "queue_full", 503 },
    [ANSWER_NO_MATCH] = { "no_match", 422 },
    [ANSWER_DISK_FULL] = { "disk_full", 507 },
    [ANSWER_DRAINING] = { "draining", 503 },
    [ANSWER_CONFLICT] = { "conflict", 409 },
    [ANSWER_STARTING] = { "starting", 503 },
    [ANSWER_FORBIDDEN] = { "forbidden", 403 },
    [ANSWER_UNAUTHORIZED] = { "unauthorized", 401 },
    [ANSWER_REPLAYED] = { "replayed", 409 },
    [ANSWER_IGNORED] = { "ignored", 200 },
    [ANSWER_ECHO] = { "echo", 200 },
    [ANSWER_UNKNOWN_SECRET] = { "unknown_secret", 404 },
    [ANSWER_TOO_FEW] = { "too_few_replicas", 503 },
    [ANSWER_UNKNOWN_TRIGGER] = { "unknown_trigger", 404 },
    [ANSWER_AMBIGUOUS] = { "ambiguous", 409 },
    [ANSWER_UNKNOWN_CALLBACK] = { "unknown_callback", 404 },
    [ANSWER_UNKNOWN_DELIVERY] = { "unknown_delivery", 404 },
    [ANSWER_INVALID_OPTIONS] = { "invalid_options", 400 },
    [ANSWER_JOB_QUEUE_FULL] = { "job_queue_full", 429 },
    [ANSWER_TOO_LARGE] = { "too_many_runs", 413 },
    [ANSWER_UNKNOWN_QUOTA] = { "unknown_quota", 404 },
    [ANSWER_OVER_QUOTA] = { "over_quota", 422 },
    [ANSWER_UNKNOWN_NODE] = { "unknown_node", 404 },
    [ANSWER_TOO_COSTLY] = { "condition_too_costly", 422 },
    [ANSWER_UNREADABLE] = { "unreadable_payload", 422 },
    [ANSWER_ENCODED] = { "unsupported_media_type", 415 },
    [ANSWER_PULL_FAILED] = { "pull_failed", 503 },
    [ANSWER_OTHER_KEY] = { "other_key", 422 },
    [ANSWER_SECRET_CHANGED] = { "secret_changed", 409 },
    [ANSWER_INTERNAL] = { "internal", 500 },
};

const char *answer_code_name(enum answer_code code)
{
    REQUIRE((size_t)code < ARRAY_LEN(codes));
    return codes[code].name;
}

int answer_code_status(enum answer_code code)
{
    REQUIRE((size_t)code < ARRAY_LEN(codes));
    return codes[code].status;
}

struct answer_error answer_of_store(int status, enum answer_code not_found, const char *what)
{
    struct answer_error e = { .code = ANSWER_INTERNAL };

    switch (status) {
    case -ENOENT:
        e.code = not_found;
        (void)snprintf(e.detail, sizeof e.detail, "there is no such %s", what);
        break;
    case -EAGAIN:
        e.code = ANSWER_PRECONDITION;
        (void)snprintf(e.detail, sizeof e.detail, "the %s has another revision now (If-Match)",
                       what);
        break;
    case -ENOSPC:
    case -EDQUOT:
        e.code = ANSWER_DISK_FULL;
        (void)snprintf(e.detail, sizeof e.detail, "the disk of this node is full");
        break;
    case -ENOBUFS:
    case -ECANCELED:
        /* Pool: no tenant can fill the store's queue for the others. That queue holds more requests
         * than the API admits at once, and the API shares those admissions fairly. */
        e.code = ANSWER_QUEUE_FULL;
        e.retry_after_s = 1;
        (void)snprintf(e.detail, sizeof e.detail, "the store of this node is busy");
        break;
    default:
        (void)snprintf(e.detail, sizeof e.detail,
                       "the node's database failed with %s; see the node's log", err_name(status));
        break;
    }
    return e;
}
