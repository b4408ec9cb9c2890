/* Part of paper_node.h: deleting runs. */
#ifndef TESTS_UNIT_PAPER_DELETE_H
#define TESTS_UNIT_PAPER_DELETE_H

#include "agent/runs/retention/uv_delete.h"

void runs_delete(struct node *n, const struct caller *caller, struct ulid id, answer_text_fn *fn,
                 void *arg)
{
    fn(arg, NULL, STR("{}"));
}

#endif
