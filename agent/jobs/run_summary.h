/* run_summary - the few members of a run's JSON that say how it went. Pure. */
#ifndef AGENT_JOBS_RUN_SUMMARY_H
#define AGENT_JOBS_RUN_SUMMARY_H

#include "agent/jobs/run.h"

/* Writes an object with some of the members that run_to_json() writes. */
void run_write_summary(struct json_w *w, const struct run *r);

#endif
