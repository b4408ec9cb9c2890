/*
 * uv_store_replicas - which nodes have the replicas of ended runs, as the store records it. For the
 * replica loop (agent/runs/replicas/uv_repair.c). The rules of uv_store.h apply; arguments stay the
 * caller's and valid until fn comes.
 */
#ifndef AGENT_JOBS_UV_STORE_REPLICAS_H
#define AGENT_JOBS_UV_STORE_REPLICAS_H

#include "agent/jobs/uv_store.h"

enum { JOB_PLACEMENTS_MAX = 512 };

/* Where one ended run is kept. It comes from the run's card: no record is parsed. */
struct job_placement {
    struct ulid id;
    struct ulid batch; /* the run's own id unless it belongs to a batch */
    uint32_t owner;    /* 0: this node */
    uint32_t replica_nodes[RUN_REPLICA_NODES_MAX];
    uint8_t replica_nodes_len;
    bool owner_lost_disk; /* a replica whose owner may not have the run any more */
    bool open_outbox;     /* a replica whose end has not set everything off yet */
};

struct job_placements {
    /* The page begins after this row, and these are moved to its last row. Zero: the start. */
    uint32_t after_owner;
    struct ulid after_id;
    size_t len;
    bool more;
    bool incomplete; /* runs that an earlier release stored have no cards yet */
    struct job_placement v[JOB_PLACEMENTS_MAX];
};
/* The next page of ended runs: this node's first, then its replicas of other nodes' runs. */
int job_store_placements(struct job_store *s, struct scope *scope, struct job_placements *page,
                         job_store_done_fn *fn, void *arg);

/* Records the holders of these ended runs of this node, and nothing else of them. A run that is
 * gone or has another epoch by now is passed over. */
int job_store_set_replica_nodes(struct job_store *s, struct scope *scope, const struct run *runs,
                                size_t len, job_store_done_fn *fn, void *arg);

struct job_disk {
    uint32_t node;
    uint64_t disk;     /* the id of its data directory */
    bool adopted_from; /* result: this node has adopted ended runs of that node since the last call
                        */
};
/* Remembers each node's disk. Where a node had another disk before, its replicas of this node's
 * runs are forgotten, and this node's replicas of its runs get owner_lost_disk. */
int job_store_note_disks(struct job_store *s, struct scope *scope, struct job_disk *disks,
                         size_t len, job_store_done_fn *fn, void *arg);
/* Forgets that the node has confirmed replicas of this node's ended runs. */
int job_store_forget_replica_node(struct job_store *s, struct scope *scope, uint32_t node,
                                  job_store_done_fn *fn, void *arg);

#endif
