/* job_fields - what other folders need from the tables that map struct members to JSON fields. The
 * table of a job's document is in document/job_fields.c, and the table of a run's record is in
 * run_json.c. Pure. */
#ifndef AGENT_JOBS_JOB_FIELDS_H
#define AGENT_JOBS_JOB_FIELDS_H

#include "common/fields.h"
#include "common/protocol.h"

struct job;

/* The field table of struct run. */
extern const struct fields_row run_fields[];

/* The protocol level that a node needs to understand a set of documents, and one field that
 * requires this level. */
struct job_level {
    enum protocol_level level;
    const char *field; /* NULL while level is 0 */
};
/* Raises *l to the protocol level that the job needs. Fields that `base` already sets are ignored;
 * base may be NULL. */
void job_level_raise(struct job_level *l, const struct job *j, const struct job *base);

#endif
