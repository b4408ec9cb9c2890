/*
 * job_fields - what other folders learn from the tables of a job's document (job_fields.c) and of a
 * run's record (run_json.c). Pure.
 */
#ifndef AGENT_JOBS_JOB_FIELDS_H
#define AGENT_JOBS_JOB_FIELDS_H

#include "common/fields.h"
#include "common/protocol.h"

struct job;

/* Describes struct run. */
extern const struct fields_row run_fields[];

/* The level that a node needs to understand some documents, and a field that needs it. */
struct job_level {
    enum protocol_level level;
    const char *field; /* NULL while level is 0 */
};
/* Raises *l to what the job needs. Fields that base (NULL: none) sets already do not count. */
void job_level_raise(struct job_level *l, const struct job *j, const struct job *base);

#endif
