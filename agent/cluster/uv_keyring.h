/* uv_keyring - the keys of a managed cluster (cluster.managed) at this member. */
#ifndef AGENT_CLUSTER_UV_KEYRING_H
#define AGENT_CLUSTER_UV_KEYRING_H

#include "agent/base/uv_base.h"
#include "common/keyring.h"

extern const struct node_part cluster_keyring_part;

/* Was this node thrown out: has a member shown the retirement notice of its authority? That lasts,
 * also over restarts, until the node has another authority. False if cluster.managed is off. */
bool cluster_keyring_is_refused(const struct node *n);
/* Returns the keyring, valid until the next event. Returns NULL if cluster.managed is off; then
 * none of the functions below may be called. */
const struct keyring_file *cluster_get_keyring(const struct node *n);
/* Calls on_change(arg) for each new version of the keyring, before the version is published to the
 * members. There is only one watcher. */
void cluster_keyring_watch(struct node *n, void (*on_change)(void *arg), void *arg);
/* Appends what a node needs to become a member: all keys, and the addresses of members. */
int cluster_keyring_export(const struct node *n, struct buf *out);
/* Begins a key rotation, which the members finish by themselves. A new authority revokes the
 * cluster's join tokens. Returns 0, -EBUSY if a rotation is under way, or another -Exxx. */
int cluster_keyring_rotate(struct node *n, bool with_authority, struct err *e);
/* Writes the fields of GET /v1/keys into an open JSON object. They contain no secret key. */
void cluster_keyring_status_write(const struct node *n, struct json_w *w);

#endif
