/*
 * uv_roster - which nodes belong to the cluster, whether they answer now or not.
 *
 * Gossip only says which members answer. The roster has a durable row for each node (roster.h).
 * A node with a row that does not answer is missing: it keeps its place until it has been missing
 * for cluster.repair_after, counted while this process runs. A member that gossip knows and that
 * has no row yet counts as serving.
 */
#ifndef AGENT_CLUSTER_UV_ROSTER_H
#define AGENT_CLUSTER_UV_ROSTER_H

#include "agent/base/uv_base.h"
#include "agent/cluster/roster.h"

extern const struct node_part roster_part;

/* Of a member or of this node. An unknown id is ROSTER_REMOVED. */
enum roster_state roster_state_of(const struct node *n, uint32_t id);
/* Sets this node's state and sends it to the live members at once. A start ends ROSTER_LEAVING,
 * but not ROSTER_DRAINING. The members turn LEAVING into REMOVED when the node says goodbye. */
void roster_set_state(struct node *n, enum roster_state s);

/* Does a copy on that node count? Yes, unless the node is leaving, removed, unknown, or has been
 * missing for longer than cluster.repair_after. */
bool roster_counts(const struct node *n, uint32_t id);
/* An item's nodes: the rendezvous order over the nodes that count, with distinct values of the
 * label `zone` first. owner (0: none) is left out, and its zone is taken. Returns how many. */
size_t roster_replicas(const struct node *n, uint64_t key, uint32_t owner, uint32_t *ret,
                       size_t want);
/* How many nodes count. */
size_t roster_size(const struct node *n);
const char *roster_zone(const struct node *n, uint32_t id); /* "" for none */
/* Never 0. It changes whenever the answers above may, and when a member has a new disk. */
uint64_t roster_version(const struct node *n);
/* The id of that node's data directory; 0: not known. */
uint64_t roster_disk(const struct node *n, uint32_t id);
/* Also of a node that gossip has forgotten; NULL: not known. */
const char *roster_name(const struct node *n, uint32_t id);

/* A part says how many of its items lack replicas, as counted under that version of the roster.
 * Status and metrics show the sum over all nodes. */
void roster_report(struct node *n, enum roster_item kind, uint64_t version, uint64_t lacking);
/* Of this node. UINT64_MAX: not counted under the present version. */
uint64_t roster_lacking(const struct node *n, enum roster_item kind);
/* The last figures that were reported here, and their sums over all live nodes. */
void roster_lacking_here(const struct node *n, uint64_t ret[ROSTER_ITEMS]);
void roster_lacking_in_cluster(const struct node *n, uint64_t ret[ROSTER_ITEMS]);

#endif
