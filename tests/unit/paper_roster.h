/* paper_roster - the roster of a paper node: every node answers, and none is in doubt. */
#ifndef TESTS_UNIT_PAPER_ROSTER_H
#define TESTS_UNIT_PAPER_ROSTER_H

#include "agent/node/node.h"

static enum roster_state paper_roster_state;

enum roster_state roster_get_node_state(const struct node *node, uint32_t id)
{
    return paper_roster_state;
}

void roster_set_own_state(struct node *node, enum roster_state s)
{
    paper_roster_state = s;
}

bool roster_is_drain_persistent(const struct node *node)
{
    return paper_roster_state == ROSTER_DRAINING;
}

enum roster_doubt roster_find_identity_problem(const struct node *node)
{
    return ROSTER_NO_DOUBT;
}

const char *roster_describe_identity_problem(enum roster_doubt doubt)
{
    return "";
}

bool roster_is_valid_replica_node(const struct node *node, uint32_t id)
{
    return true;
}

bool roster_next_absent_node(const struct node *node, size_t *pos, struct roster_absent *ret)
{
    return false;
}

const char *roster_list_unconfirmed_nodes(const struct node *node, char dst[ROSTER_UNCONFIRMED_CAP])
{
    dst[0] = '\0';
    return dst;
}

void node_absent_status(struct node *node, const struct roster_absent *absent, struct buf *out)
{
}

void roster_remove_node(struct node *node, struct str name, answer_text_fn *fn, void *arg)
{
    fn(arg, &(struct answer_error){ .code = ANSWER_UNKNOWN_NODE }, STR(""));
}

#endif
