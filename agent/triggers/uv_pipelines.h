/*
 * uv_pipelines - a pipeline is a run (its root) and the runs that follow it by `after` or `then`
 * (its steps). pipelines/README.md has the rules.
 */
#ifndef AGENT_TRIGGERS_UV_PIPELINES_H
#define AGENT_TRIGGERS_UV_PIPELINES_H

#include "agent/base/uv_base.h"

extern const struct node_part pipelines_part;

/* These work on any node, with the id of any run of the pipeline. Each responds with the API's
 * Pipeline object. pipelines_get() first waits up to wait_ms for the pipeline's end. */
void pipelines_get(struct node *n, const struct caller *caller, struct ulid run, uint64_t wait_ms,
                   answer_text_fn *fn, void *arg);
void pipelines_cancel(struct node *n, const struct caller *caller, struct ulid run,
                      answer_text_fn *fn, void *arg);
void pipelines_retry(struct node *n, const struct caller *caller, struct ulid run, bool current,
                     answer_text_fn *fn, void *arg);

/* The handlers of POST /v1/peer/steps and POST /v1/peer/pipeline. */
void pipelines_serve_steps(struct node *n, struct query *q, struct str from, struct str body);
void pipelines_serve_command(struct node *n, struct query *q, struct str from, struct str body);

#endif
