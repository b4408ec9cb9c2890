/* Part of paper_node.h: pipelines. */
#ifndef TESTS_UNIT_PAPER_PIPELINES_H
#define TESTS_UNIT_PAPER_PIPELINES_H

#include "agent/triggers/uv_pipelines.h"

void pipelines_get(struct node *n, const struct caller *caller, struct ulid run, uint64_t wait_ms,
                   answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{\"steps\":[]}", fn, arg);
}

void pipelines_cancel(struct node *n, const struct caller *caller, struct ulid run,
                      answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{\"steps\":[]}", fn, arg);
}

void pipelines_retry(struct node *n, const struct caller *caller, struct ulid run, bool current,
                     answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{\"steps\":[]}", fn, arg);
}

#endif
