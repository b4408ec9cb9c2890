/* uv_keyring - the keys of a managed cluster (cluster.managed) at this member. */
#ifndef AGENT_CLUSTER_UV_KEYRING_H
#define AGENT_CLUSTER_UV_KEYRING_H

#include "agent/base/uv_base.h"
#include "common/keyring.h"

extern const struct node_part cluster_keyring_part;

/* Valid until the next event. NULL: the node is not managed, and nothing below may be called. */
const struct keyring_file *cluster_keyring(const struct node *n);
/* on_change(arg) comes for each new version, before the members hear of it. One watcher. */
void cluster_keyring_watch(struct node *n, void (*on_change)(void *arg), void *arg);
/* Appends what a node needs to become a member: all keys, and where members are. */
int cluster_keyring_hand_out(const struct node *n, struct buf *out);
/* Begins a rotation, which the members finish by themselves. -EBUSY: one is under way; -Exxx. */
int cluster_keyring_rotate(struct node *n, bool with_authority, struct err *e);
/* Writes the members of GET /v1/keys into the object that is open. No key is among them. */
void cluster_keyring_status_write(const struct node *n, struct json_w *w);

#endif
