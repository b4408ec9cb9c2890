/*
 * uv_roster - the nodes that belong to the cluster, whether or not they are reachable now.
 *
 * Gossip only says which members are reachable. The roster has a durable row for each node
 * (roster.h). An unreachable node that has a row is "missing". A missing node still "counts" (its
 * replicas are not replaced) until this process has seen it missing for cluster.repair_after, or a
 * new node has taken its place. A member that gossip knows and that has no row yet is treated as
 * serving. A runner never counts and is never missing, and its changes give the roster no new
 * version.
 */
#ifndef AGENT_CLUSTER_UV_ROSTER_H
#define AGENT_CLUSTER_UV_ROSTER_H

#include "agent/base/uv_base.h"
#include "agent/cluster/roster.h"

extern const struct node_part roster_part;

/* Returns the state of a member or of this node. An unknown id gives ROSTER_REMOVED. */
enum roster_state roster_get_node_state(const struct node *n, uint32_t id);
/* Sets this node's state and sends it to the live members at once. A restart clears ROSTER_LEAVING,
 * but not ROSTER_DRAINING. The members turn LEAVING into REMOVED when the node announces in gossip
 * that it stops. */
void roster_set_own_state(struct node *n, enum roster_state s);

/* Does a replica on that node count? Yes, unless the node is a runner, leaving, removed, unknown,
 * or has been missing for longer than cluster.repair_after, or is missing and replaced by a new
 * node. */
bool roster_is_valid_replica_node(const struct node *n, uint32_t id);
/* Chooses up to `want` replica nodes for the hash `key`, and returns how many it chose. They are
 * taken by rendezvous hashing from the nodes whose replicas count (roster_is_valid_replica_node()),
 * preferring distinct values of the label `zone`. `owner` (0: none) is left out, and its zone is
 * treated as already used. */
size_t roster_choose_replica_nodes(const struct node *n, uint64_t key, uint32_t owner,
                                   uint32_t *ret, size_t want);
/* Has this process begun with an empty data directory, or with a restored one? */
bool roster_has_new_disk_id(const struct node *n);
/* Returns the number of nodes whose replicas count (roster_is_valid_replica_node()). */
size_t roster_count_replica_nodes(const struct node *n);
const char *roster_get_zone(const struct node *n, uint32_t id); /* "" for none */
/* Returns a number above 0 that changes whenever the results of the functions above may change, and
 * when a member has a new disk. */
uint64_t roster_get_version(const struct node *n);
/* Returns a hash of the nodes whose replicas count, with their zones and data directory ids. Nodes
 * that agree on all of these get the same hash. */
uint64_t roster_get_fingerprint(const struct node *n);
/* The id of that node's data directory; 0: not known. */
uint64_t roster_get_disk_id(const struct node *n, uint32_t id);
/* Returns how far that node's clock is ahead of this machine's; 0 if that is not known. */
int64_t roster_get_clock_ahead_ms(const struct node *n, uint32_t id);
/* Has that node got another data directory after this run was created, or after this node's disk
 * last heard of it? Also true for an unknown id. */
bool roster_has_newer_disk(const struct node *n, uint32_t id, struct ulid run);
/* Call when this node stores something that a return to a snapshot would take from the cluster. */
void roster_note_store_change(struct node *n);
/* Returns a node's name, even if gossip has forgotten the node. Returns NULL for an unknown id. */
const char *roster_get_node_name(const struct node *n, uint32_t id);

/* Records how many of this node's runs or images lack replicas, as counted under that version of
 * the roster. The Status and the metrics show the sum over all nodes. */
void roster_record_missing_replicas(struct node *n, enum roster_item kind, uint64_t version,
                                    uint64_t lacking);
/* Returns how many of this node's items lack replicas, or UINT64_MAX if they have not been counted
 * under the current version of the roster. */
uint64_t roster_get_missing_replicas(const struct node *n, enum roster_item kind);
/* The last figures from roster_record_missing_replicas(): those of this node, and their sums over
 * all live nodes. */
void roster_count_local_missing_replicas(const struct node *n, uint64_t ret[ROSTER_ITEMS]);
void roster_count_all_missing_replicas(const struct node *n, uint64_t ret[ROSTER_ITEMS]);

/* ---- nodes that are unreachable ---- */

struct roster_absent {
    const char *name; /* valid until the next event */
    bool is_missing;  /* false: the node has stopped after `agent leave` */
    bool counts;
    uint64_t away_ms; /* time since the node went; at most the time since this process started */
    int64_t ahead_ms; /* how far its clock was ahead of this machine's; 0: unknown */
};
/* Iterates over the unreachable full members that have a row. Start with *pos = 0. */
bool roster_next_absent_node(const struct node *n, size_t *pos, struct roster_absent *ret);
/* Returns the id of the next unreachable runner on which attempts may still run, or 0. Such a
 * runner keeps its row for cluster.lease. Start with *pos = 0. */
uint32_t roster_get_next_silent_runner(const struct node *n, size_t *pos);
/* roster_list_unconfirmed_nodes() lists, as "a, b", the nodes that may lack a write which the
 * shared table has just confirmed: missing nodes whose replicas still count, and live nodes that
 * were too slow to confirm. The list ends with "..." if more do not fit, and is "" if there are
 * none. */
enum { ROSTER_UNCONFIRMED_CAP = 1024 };
const char *roster_list_unconfirmed_nodes(const struct node *n, char dst[ROSTER_UNCONFIRMED_CAP]);
/* Stores this node's capabilities now, and not at the next refresh: it may die before that. */
void roster_save_capabilities(struct node *n);
/* Returns the node's last capability row (rows.h), valid until the next event; empty if there is
 * none. */
struct str roster_get_capabilities(const struct node *n, const char *name);
/* Deletes the row of an unreachable node. Responds with {} when the deletion is durable. */
void roster_remove_node(struct node *n, struct str name, answer_text_fn *fn, void *arg);
/* Has roster_set_own_state() set this node to ROSTER_DRAINING, a drain that outlasts restarts? */
bool roster_is_drain_persistent(const struct node *n);

/* ---- uv_identity.c: does this node belong to this cluster, under this name? ---- */

enum roster_doubt {
    ROSTER_NO_DOUBT,
    ROSTER_NOT_JOINED, /* the node serves the API, but is not ready */
    /* With the following values the node is not ready, and also refuses new runs. */
    ROSTER_TWIN,
    ROSTER_JOINS_OTHER_CLUSTER,
    ROSTER_DISK_OF_OTHER_CLUSTER,
};
enum roster_doubt roster_find_identity_problem(const struct node *n);
const char *roster_describe_identity_problem(
    enum roster_doubt doubt); /* a sentence that says what to do */
/* May this node resume the runs in its store? False while they may belong to another node. That is
 * so when this node has a new name or address and may be a clone of another node (its twin), when
 * it has found such a twin, or when its data directory is from another cluster. */
bool roster_may_resume_stored_runs(struct node *n);
/* False before the first start on a new data directory, and on one from `agent restore`. */
bool roster_has_identity_file(const struct node *n);
/* Returns the Unix time at which this node found its data to be from a backup or a snapshot, or 0.
 * That is known when the node has been active, and lasts through restarts until it is cleared. */
int64_t roster_get_restore_time_us(const struct node *n);
void roster_clear_restore_time(struct node *n);
/* Returns the hash of the cluster's id that gossip carries, or 0 if no id is set. */
uint32_t roster_hash_cluster_id(const struct node *n);

#endif
