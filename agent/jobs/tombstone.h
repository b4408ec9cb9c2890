/* tombstone - the short record that stays of a deleted run. Pure. */
#ifndef AGENT_JOBS_TOMBSTONE_H
#define AGENT_JOBS_TOMBSTONE_H

#include "agent/jobs/run.h"
#include "common/buf.h"

/* Appends the run's id, job, times and result as JSON that run_from_json() reads. Returns 0 or
 * -Exxx. */
int job_write_tombstone(const struct run *run, struct buf *out);

#endif
