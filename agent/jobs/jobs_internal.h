/* jobs_internal - declarations shared by the files of agent/jobs and their unit tests. */
#ifndef AGENT_JOBS_JOBS_INTERNAL_H
#define AGENT_JOBS_JOBS_INTERNAL_H

#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/jobs.h"
#include "agent/jobs/run.h"
#include "common/fields.h"
#include "common/json.h"
#include "common/str.h"

/* Writes the resource limit that `row` describes as the JSON member `key`, in the form that job
 * documents and run records use. An optional limit of 0 is left out. */
void job_w_limit(struct json_w *w, const char *key, const struct limits_row *row,
                 const struct run_limits *l);

/* Adds or replaces the entry "name=value", and keeps the list sorted by name. */
void job_env_set(struct job_list *env, struct str name, struct str value);

/* Parses the JSON of a document or of run options, with limits on depth and size. -EBADMSG: not
 * JSON. -E2BIG. */
int job_json_parse(struct str text, struct json_doc **ret, struct err *e);

/* Fills *ret with a field name and a formatted message. Returns -EINVAL. */
int job_problem_say(struct job_problem *ret, const char *field, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* Parses a document's "profile_key" into *j (job_profile.c). -EINVAL: *ret says what is wrong. */
int job_parse_profile_key(const struct json *v, struct job *j, struct job_problem *ret);
/* Writes the member "secrets" of a job's document. shown: true for the form that users write; false
 * for the stored form, which earlier releases can read too. */
void job_w_secrets(struct json_w *w, const struct job *j, bool shown);
void job_w_services(struct json_w *w, const struct fields_row *f, const void *s);

/* Writes "memory" or "disk" as a number, or as a string if is_said. The string distinguishes an
 * explicit value from a default of the same size. 0: job_to_json() leaves the member out. */
void job_w_size(struct json_w *w, const char *key, uint64_t bytes, bool is_said);
/* Writes "disk" (job_data.c). */
void job_w_disk(struct json_w *w, const struct run_limits *l);
/* The next three functions write members of a job's document, for the table in job_fields.c: a list
 * of "NAME=value" as an object; "stop_signal"; "mounts" and "devices". */
void job_w_env(struct json_w *w, const struct fields_row *f, const void *s);
void job_w_signal(struct json_w *w, const struct fields_row *f, const void *s);
void job_w_needs(struct json_w *w, const struct fields_row *f, const void *s);

/* Parses a signal such as "SIGTERM", "TERM", "15" or "SIGRTMIN+3". Returns 0 if s is not a signal.
 */
int job_signal_parse(struct str s);

#endif
