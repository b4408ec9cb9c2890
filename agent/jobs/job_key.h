/*
 * job_key - reads a run's value of its job's profile_key from the run's payload. Pure.
 *
 * The payload is JSON of any length, or a URL-encoded or multipart form if its content type says
 * so. As for a web hook's condition, a form whose field `payload` has JSON stands for that JSON.
 * JSON may be followed by a newline and binary data, as in the Python package's large calls.
 *
 * The payload of a function URL's run is an event that wraps the request. The pointer is then read
 * from the request's body, as at any other web hook, unless it names one of the event's members.
 */
#ifndef AGENT_JOBS_JOB_KEY_H
#define AGENT_JOBS_JOB_KEY_H

#include "agent/jobs/jobs.h"

enum {
    JOB_KEY_LEARNED_MAX = 64 * 1024,     /* bytes of a payload that is read only for learning */
    JOB_KEY_FORM_MAX = 64 * 1024 * 1024, /* bytes of a form, without its files */
};

/* Where the key is enforced, the runs without a value have this one, so that they are limited
 * together. job_key_format() never gives it. */
#define JOB_KEY_NONE "~none"
/* The least `delivery` of a run's document that marks the payload as a function URL's event. */
#define JOB_KEY_WRAPPED "{\"wrapped\":true}"

/* Is the payload of the run with this document a function URL's event? */
bool job_key_is_payload_wrapped(const struct job *j);
/* Do limits or the isolation of workers depend on the key, and not only learning? */
bool job_key_is_enforced(const struct job *j);
/* Must a payload of this length be read for the key? */
bool job_key_needs_payload(const struct job *j, uint64_t bytes);
/* Formats a value for a run's record and a profile's name, which allow letters, digits, '.', '_'
 * and '-'. If the value has other characters or is too long, the result ends with '~' and a hash of
 * the whole value. Returns 0 or -ENOMEM. */
int job_key_format(const struct job *j, struct str value, char dst[RUN_PROFILE_CAP]);

/* Copies `n` bytes at `offset` in a payload to dst. Returns 0 or -Exxx. */
typedef int job_key_read_fn(void *arg, char *dst, size_t n, uint64_t offset);
struct job_key_args {
    struct str content_type;
    uint64_t bytes;
    const char *memory; /* the whole payload; NULL: `read` gives it */
    job_key_read_fn *read;
    void *arg;
    bool is_encoded; /* the request had a Content-Encoding */
};
/* Writes the formatted value to dst, or "" if the payload has none. Returns 0; -EBADMSG if the
 * payload is no JSON and no form, or has no single string, number or boolean at the key;
 * -EMEDIUMTYPE if it is encoded; -ENOMEM; or the error of `read`. If the key is not enforced, every
 * error gives 0 and "". */
int job_key_read(const struct job *j, const struct job_key_args *payload, char dst[RUN_PROFILE_CAP],
                 struct err *e);

#endif
