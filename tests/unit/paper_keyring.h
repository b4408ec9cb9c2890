/* paper_keyring - a paper node (paper_node.h) is active, and does not manage its cluster's keys. */
#ifndef TESTS_UNIT_PAPER_KEYRING_H
#define TESTS_UNIT_PAPER_KEYRING_H

#include "agent/cluster/uv_keyring.h"

const struct keyring_file *cluster_get_keyring(const struct node *n)
{
    return NULL;
}

int cluster_keyring_export(const struct node *n, struct buf *out)
{
    fail();
    return -EINVAL;
}

int cluster_keyring_rotate(struct node *n, bool with_authority, struct err *e)
{
    fail();
    return -EINVAL;
}

void cluster_keyring_status_write(const struct node *n, struct json_w *w)
{
    fail();
}

bool cluster_is_other_origin(const struct node *n, struct str name, uint64_t origin, uint64_t disk)
{
    return false;
}

bool fitness_is_in_second_half(const struct node *n)
{
    return false;
}

bool fitness_is_in_minority(const struct node *n)
{
    return false;
}

enum fitness fitness_get_own_state(const struct node *n)
{
    return FITNESS_ACTIVE;
}

bool fitness_awaits_first_data(const struct node *n)
{
    return false;
}

enum fitness fitness_get_own_fault(const struct node *n)
{
    return FITNESS_ACTIVE;
}

const char *fitness_explain_state(const struct node *n, char dst[FITNESS_TEXT_CAP])
{
    return "";
}

uint64_t fitness_get_state_start_ms(const struct node *n)
{
    return 0;
}

bool fitness_is_node_isolated(const struct node *n)
{
    return false;
}

void fitness_stop_awaiting_nodes(struct node *n)
{
}

#endif
