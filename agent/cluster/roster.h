/*
 * roster - a node's row in the roster, the identity of its data directory, and the order in which
 * nodes get replicas. Pure; uv_roster.h keeps the roster of a running node.
 *
 * Rows of the table's type `roster`, which are cluster-owned and so outlive their node:
 *
 *   key "node:NAME"   struct roster_row
 *   key "offer:NAME"  the node's last capability row (rows.h); a runner has none
 *   keys "pool-…"     belong to agent/runs/pools
 */
#ifndef AGENT_CLUSTER_ROSTER_H
#define AGENT_CLUSTER_ROSTER_H

#include "agent/jobs/run.h"
#include "common/buf.h"
#include "common/err.h"

#define ROSTER_KEY_NODE "node:"
#define ROSTER_KEY_OFFER "offer:"

enum {
    ROSTER_NODES_MAX = 8192,
    ROSTER_TEXT_CAP = 128, /* buffer size for a zone, an address or a cluster id */
    ROSTER_ROW_BYTES = 2048,
    ROSTER_STAMP_MS = 10 * 1000, /* the least time between two changes of a row's stored_us */
};

enum roster_state { ROSTER_SERVING, ROSTER_DRAINING, ROSTER_LEAVING, ROSTER_REMOVED };

/* The kinds of items that have replicas. */
enum roster_item { ROSTER_RUNS, ROSTER_IMAGES, ROSTER_ITEMS };

struct roster_row {
    /* DRAINING: set by `agent drain --keep`. REMOVED: the node has stopped after `agent leave`. */
    enum roster_state state;
    bool is_runner;
    uint64_t disk; /* id of the node's data directory; 0: unknown */
    char zone[ROSTER_TEXT_CAP];
    char address[ROSTER_TEXT_CAP]; /* gossip address; "" until the node has found its cluster */
    int64_t joined_us; /* Unix time of the first row for this data directory; 0: unknown */
    /* The table's clock of the newest job when the node was first active with that directory. */
    uint64_t job_clock;
    bool is_restored; /* that data directory is from a backup or a snapshot: no machine was added */
    /* Unix time by which the node has last stored a run, a replica or a claim. Nobody reads it. It
     * is written so that the table notices if the node's disk returns to an earlier state. */
    int64_t stored_us;
    /* Two Unix times that another node writes while this row's node is away; 0: not yet. The first
     * is when the node had been missing for cluster.repair_after, so that its replicas stopped
     * counting. */
    int64_t dropped_us;
    /* when, after the node was dropped or had left, all runs and images had enough replicas again
     */
    int64_t repaired_us;
};
void roster_row_write(struct buf *out, const struct roster_row *row);
int roster_row_parse(struct str text, struct roster_row *ret, struct err *e); /* -EINVAL */

/* The file db/identity. */
struct roster_identity {
    uint64_t disk; /* random id of the data directory; never 0 */
    char name[RUN_NODE_CAP];
    char former_name[RUN_NODE_CAP]; /* the node name that used the directory before; "": none */
    char cluster[ROSTER_TEXT_CAP];  /* the first cluster.id that was set; "": none */
    /* false: the data directory already had rows of the shared table when this file was created */
    bool began_empty;
    /* Unix time at which the node found its data to be from a backup or a snapshot. 0: it is not,
     * or the unfinished runs from that data have been checked. */
    int64_t restored_us;
    uint64_t
        origin; /* a copy of the table's (common/origin.h), for the case that table.db is lost */
};
void roster_identity_write(struct buf *out, const struct roster_identity *id);
int roster_identity_parse(struct str text, struct roster_identity *ret, struct err *e);

/* The nodes that can receive replicas. zones[i] is the zone number of ids[i], and is below `len`. A
 * node without a zone has a number of its own. `zones` is NULL if no node has a zone. */
struct roster_nodes {
    const uint32_t *ids;
    const uint16_t *zones;
    size_t len; /* at most ROSTER_NODES_MAX */
};
/* Chooses up to `want` replica nodes for the hash `key`, leaving out `owner`. Stores their ids in
 * `ret` and returns how many it chose. Each next node is taken from the zones with the fewest
 * replicas so far, and among those it has the highest rendezvous-hash weight. The zone owner_zone
 * starts with one replica; pass SIZE_MAX if the owner has no zone. */
size_t roster_rank_nodes(const struct roster_nodes *nodes, uint64_t key, uint32_t owner,
                         size_t owner_zone, uint32_t *ret, size_t want);

#endif
