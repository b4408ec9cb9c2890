/* paper_keyring - a paper node (paper_node.h) does not manage its cluster's keys. */
#ifndef TESTS_UNIT_PAPER_KEYRING_H
#define TESTS_UNIT_PAPER_KEYRING_H

#include "agent/cluster/uv_keyring.h"

const struct keyring_file *cluster_keyring(const struct node *n)
{
    return NULL;
}

int cluster_keyring_hand_out(const struct node *n, struct buf *out)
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

bool roster_is_catching_up(const struct node *n)
{
    return false;
}

#endif
