/* uv_problems - the entries that triggers and call-backs add to the list of problems. */
#ifndef AGENT_TRIGGERS_UV_PROBLEMS_H
#define AGENT_TRIGGERS_UV_PROBLEMS_H

#include "agent/base/problem.h"
#include "agent/base/uv_base.h"

/* Reports the schedules of the whole cluster that are refused, or skipped or replaced because of
 * `overlap`. */
void triggers_report_schedule_problems(struct node *n, const struct problem_sink *sink);
/* Reports the jobs whose triggers a user has paused, unless their documents do that too. */
void triggers_report_pauses(struct node *n, const struct problem_sink *sink);
/* Reports the jobs of the whole cluster that have had a missed run. */
void triggers_report_missed_runs(struct node *n, const struct problem_sink *sink);
/* Reports the `after` triggers that name a job which does not exist. */
void triggers_report_unknown_jobs(struct node *n, const struct problem_sink *sink);
/* Reports the jobs that this node has not started because they come after each other. */
void triggers_report_cycles(struct node *n, const struct problem_sink *sink);
/* Reports the sensors that this node knows cannot fire. */
void triggers_report_sensor_problems(struct node *n, const struct problem_sink *sink);
/* Reports each receiver that has not accepted this node's newest call-back of a job. */
void callbacks_report_failing_receivers(struct node *n, const struct problem_sink *sink);
void callbacks_report_backlog(struct node *n, const struct problem_sink *sink);

#endif
