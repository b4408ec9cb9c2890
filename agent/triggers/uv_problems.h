/* uv_problems - the entries that triggers and call-backs add to the list of problems. */
#ifndef AGENT_TRIGGERS_UV_PROBLEMS_H
#define AGENT_TRIGGERS_UV_PROBLEMS_H

#include "agent/base/problem.h"
#include "agent/base/uv_base.h"

/* Begins to record the times that this node's schedules skip. Fails as table_watch() does. */
int triggers_watch_skips(struct node *n);
/* Reports the refused and the skipped schedules of the whole cluster. */
void triggers_report_schedules(struct node *n, const struct problem_sink *sink);
/* Reports the sensors that this node knows cannot fire. */
void triggers_report_sensors(struct node *n, const struct problem_sink *sink);
/* Reports each receiver that has not accepted this node's newest call-back of a job. */
void callbacks_report_refused(struct node *n, const struct problem_sink *sink);

#endif
