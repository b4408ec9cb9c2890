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
/* True for some seconds after a start or a stall: the shared table may still lack rows that other
 * nodes wrote meanwhile. */
bool roster_may_be_behind(const struct node *n);
/* True after a start, a stall or a first join, until members agree that this node has their
 * documents, quotas and pauses; for 5 s at most. */
bool roster_is_catching_up(const struct node *n);
/* True for a moment after this process has not run for seconds. */
bool roster_has_stalled(const struct node *n);
/* How many nodes count. */
size_t roster_size(const struct node *n);
const char *roster_zone(const struct node *n, uint32_t id); /* "" for none */
/* Never 0. It changes whenever the answers above may, and when a member has a new disk. */
uint64_t roster_version(const struct node *n);
/* Equal on nodes that count the same nodes, with the same zones and disks. */
uint64_t roster_fingerprint(const struct node *n);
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

/* ---- nodes that do not answer ---- */

struct roster_absent {
    const char *name; /* valid until the next event */
    bool is_missing;  /* false: it has ended after `agent leave` */
    bool counts;
    uint64_t away_ms; /* since this process started, at most */
};
/* Walks the nodes that have a row and do not answer: *pos starts at 0. */
bool roster_next_absent(const struct node *n, size_t *pos, struct roster_absent *ret);
/* The nodes that may lack a write which the table has just confirmed, as "a, b": missing nodes that
 * count, and live ones that are late. Ends with "..." if more do not fit; "" if there are none. */
enum { ROSTER_UNCONFIRMED_CAP = 1024 };
const char *roster_unconfirmed(const struct node *n, char dst[ROSTER_UNCONFIRMED_CAP]);
/* The last capability row of that node (rows.h), until the next event; empty: none. */
struct str roster_offer(const struct node *n, const char *name);
/* Deletes the row of a node that does not answer. Answers {} when that is durable. */
void roster_remove(struct node *n, struct str name, answer_text_fn *fn, void *arg);
/* Is this node drained by roster_set_state()? */
bool roster_keeps_drain(const struct node *n);

/* ---- uv_identity.c: is this node where it belongs? ---- */

enum roster_doubt {
    ROSTER_NO_DOUBT,
    ROSTER_NOT_JOINED, /* it serves the API, but is not ready */
    /* With these it accepts no runs either. */
    ROSTER_TWIN,
    ROSTER_JOINS_OTHER_CLUSTER,
    ROSTER_DISK_OF_OTHER_CLUSTER,
};
enum roster_doubt roster_doubt(const struct node *n);
const char *roster_doubt_text(enum roster_doubt doubt); /* a sentence that says what to do */
/* False while the stored runs may be another node's: this node has a new name or address and still
 * looks for its twin, or has found it, or its data directory is another cluster's. */
bool roster_may_resume(struct node *n);
/* Stands for the cluster's id in gossip; 0: no id is set. */
uint32_t roster_cluster_hash(const struct node *n);

#endif
