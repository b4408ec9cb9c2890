/* answer_summary - the few members of a run's JSON that say how the run went. Pure. */
#ifndef AGENT_BASE_ANSWER_SUMMARY_H
#define AGENT_BASE_ANSWER_SUMMARY_H

#include "agent/jobs/run.h"

/* Writes an object with some of the members that run_to_json() writes. */
void answer_write_summary(struct json_w *w, const struct run *r);

#endif
