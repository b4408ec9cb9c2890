/*
 * run_mark - the mark with which the Python package's Executor tells a worker that a payload is
 * code (packaging/python/agentjobs/_mark.py). It is sent and stored as a tracestate, because nodes
 * of 0.5.0 pass that on. It is no trace: run_trace_given() hides it, so nothing inherits it. Pure.
 */
#ifndef AGENT_JOBS_RUN_MARK_H
#define AGENT_JOBS_RUN_MARK_H

#include "agent/jobs/run.h"

/* Returns whether the run is a marked call of the API. If so, ret->state has the mark. */
bool run_read_mark(const struct run *r, struct run_trace *ret);

#endif
