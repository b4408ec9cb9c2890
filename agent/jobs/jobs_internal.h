/*
 * jobs_internal - what the files of agent/jobs share, and what their unit tests look at.
 */
#ifndef AGENT_JOBS_JOBS_INTERNAL_H
#define AGENT_JOBS_JOBS_INTERNAL_H

#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/jobs.h"
#include "agent/jobs/run.h"
#include "common/fields.h"
#include "common/json.h"
#include "common/str.h"

/* A limit as documents and records have it: nothing when it is optional and 0. */
void job_w_limit(struct json_w *w, const char *key, const struct limits_row *row,
                 const struct run_limits *l);

/* Copies s. -ENOMEM. */
/* Adds or replaces; keeps the list sorted by name. -ENOMEM. */
int job_env_set(struct job_list *env, struct str name, struct str value);

/* The text of a document or of options, within their limits. -EBADMSG: not JSON; -E2BIG, -ENOMEM.
 */
int job_json_parse(struct str text, struct json_doc **ret, struct err *e);

/* Fills *ret in. Returns -EINVAL. */
int job_problem_say(struct job_problem *ret, const char *field, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* Reads the member of a document (job_profile.c) into *j. -EINVAL: *ret says what is wrong.
 * -ENOMEM. */
int job_parse_profile_key(const struct json *v, struct job *j, struct job_problem *ret);
/* shown: as people write them, which earlier releases do not read. */
void job_w_secrets(struct json_w *w, const struct job *j, bool shown);
void job_w_services(struct json_w *w, const struct fields_row *f, const void *s);

/* "disk" (job_data.c). */
void job_w_disk(struct json_w *w, const struct run_limits *l);
/* Writers for rows of struct job: a list of "NAME=value"; "stop_signal"; "mounts" and "devices". */
void job_w_env(struct json_w *w, const struct fields_row *f, const void *s);
void job_w_signal(struct json_w *w, const struct fields_row *f, const void *s);
void job_w_needs(struct json_w *w, const struct fields_row *f, const void *s);

/* "SIGTERM", "TERM", "15", "SIGRTMIN+3"; 0: not a signal. */
int job_signal_parse(struct str s);

#endif
