/*
 * paper_lists - what the API asks of a paper node (paper_node.h) to complete its lists.
 */
#ifndef TESTS_UNIT_PAPER_LISTS_H
#define TESTS_UNIT_PAPER_LISTS_H

#include "agent/api/api.h"
#include "agent/table/uv_table.h"

void node_write_rankings(struct node *node, struct str text, struct buf *out)
{
    (void)buf_addstr(out, text);
}

bool runs_may_own_too_many(const struct node *node)
{
    return false;
}

bool supply_is_tag_outdated(const struct node *node, const char *repository, const char *tag,
                            struct str digest)
{
    return false;
}

/* Only the cluster's list of images reads the table, and that list is tested on real nodes. */
const struct table *table_core(const struct table_shell *s)
{
    return NULL;
}

#endif
