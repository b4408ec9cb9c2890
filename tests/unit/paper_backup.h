/* paper_backup - a paper node has nothing to back up or roll back, and nothing to hand over when it
 * leaves. */
#ifndef TESTS_UNIT_PAPER_BACKUP_H
#define TESTS_UNIT_PAPER_BACKUP_H

#include "agent/cluster/uv_cluster.h"
#include "agent/node/node.h"
#include "agent/supply/uv_supply.h"
#include "tests/lib/cases.h"

const struct node_backup_kind *node_backup_kind(struct str name)
{
    return NULL;
}

void node_backup_page(struct node *n, const struct node_backup_kind *kind, const char *after,
                      answer_text_fn *fn, void *arg)
{
    fail();
}

void node_backup_restore(struct node *n, const struct node_backup_kind *kind, struct str name,
                         const struct json *record, struct node_restore_options options,
                         answer_text_fn *fn, void *arg)
{
    fail();
}

bool cluster_is_token_revoked(const struct node *n, struct str name)
{
    return false;
}

bool supply_find_movable_tag(const struct node *n, struct str image, struct image_ref *ret_ref,
                             struct digest *ret_now)
{
    return false;
}

struct supply_tag_times supply_get_tag_times(const struct node *n, const struct image_ref *ref)
{
    return (struct supply_tag_times){ .moved_us = 0 };
}

bool supply_has_upstream(const struct node *n, const char *repository)
{
    return false;
}

void supply_fetch(struct node *n, const struct image_ref *ref, answer_text_fn *fn, void *arg)
{
    fail();
}

void runs_note_result_read(struct node *n, struct ulid id)
{
}

void runs_note_waiting_parent(struct node *n, struct scope *request,
                              const struct runs_parent *parent, const struct run *child)
{
}

void runs_get_leave_progress(const struct node *n, struct runs_leave_progress *ret)
{
    *ret = (struct runs_leave_progress){ .leaving = false };
}

#endif
