/* uv_store_replicas - the store's record of which nodes keep replicas of ended runs, for the repair
 * loop (agent/runs/replicas/uv_repair.c), and the hashes of unfinished replicas. The rules of
 * uv_store.h apply. The caller owns the arguments and must keep them valid until fn is called. */
#ifndef AGENT_JOBS_UV_STORE_REPLICAS_H
#define AGENT_JOBS_UV_STORE_REPLICAS_H

#include "agent/jobs/replica_hash.h"
#include "agent/jobs/uv_store.h"

enum { JOB_PLACEMENTS_MAX = 512, JOB_REPLICA_HASHES_MAX = 512, JOB_EVICTIONS_MAX = 128 };

/* The nodes that keep one ended run. It is read from the run's index row, so no record is parsed.
 */
struct job_placement {
    struct ulid id;
    struct ulid batch;    /* the run's own id unless it belongs to a batch */
    struct ulid pipeline; /* as run_get_pipeline() */
    uint32_t owner;       /* 0: this node */
    uint32_t batch_owner; /* if the run's batch is a replica here; else 0 */
    uint32_t replica_nodes[RUN_REPLICA_NODES_MAX];
    uint8_t replica_nodes_len;
    bool owner_lost_disk; /* a replica whose owner may not have the run any more */
    bool open_outbox;     /* a replica whose outbox still has waiting entries */
    bool open_root; /* a step, or a run of an ended step, whose root's outbox has such entries */
    /* Large files still have to be sent: of an own run to its replica nodes, or of a former own run
     * to its new owner. */
    bool unsent_files;
};

struct job_placements {
    /* The cursor: the page begins after this row, and the call advances it to the page's last row.
     * Zero: start at the beginning. */
    uint32_t after_owner;
    struct ulid after_id;
    size_t len;
    bool more;
    bool incomplete; /* some runs that an earlier release stored have no index rows yet */
    struct job_placement v[JOB_PLACEMENTS_MAX];
};
/* Reads the next page of ended runs, with the nodes that keep each: this node's runs first, then
 * its replicas of other nodes' runs. */
void job_store_placements(struct job_store *s, struct scope *scope, struct job_placements *page,
                          job_store_done_fn *fn, void *arg);

/* Updates only the replica nodes of these ended runs, which this node owns. A run that was deleted
 * or has another epoch by now is skipped. */
void job_store_set_replica_nodes(struct job_store *s, struct scope *scope, const struct run *runs,
                                 size_t len, job_store_done_fn *fn, void *arg);

/* In place of a node: an own run's replica nodes have not confirmed its large files. */
#define JOB_FILES_UNREPLICATED UINT32_MAX
/* Records that `node` has confirmed the large files (job_replica.has_large_files) of this run. */
void job_store_note_files_sent(struct job_store *s, struct scope *scope, struct ulid id,
                               uint32_t node, job_store_done_fn *fn, void *arg);

struct job_disk {
    uint32_t node;
    uint64_t disk; /* the id of the node's data directory */
    /* Results. adopted_from: release 0.6.0 has stored that ended runs of `node` have a new owner,
     * without naming them. It is reported once. */
    bool adopted_from;
    bool is_owed; /* struct job_owed */
};
/* Records the id of each node's data directory. A changed id means that the node has lost its data:
 * the store then no longer counts it as keeping replicas of this node's runs, and marks the
 * replicas here of that node's runs with owner_lost_disk. */
void job_store_note_disks(struct job_store *s, struct scope *scope, struct job_disk *disks,
                          size_t len, job_store_done_fn *fn, void *arg);
/* Forgets that the node has confirmed replicas of this node's ended runs. */
void job_store_forget_replica_node(struct job_store *s, struct scope *scope, uint32_t node,
                                   job_store_done_fn *fn, void *arg);

/* Runs whose records this node owes to another node, until that node confirms them. The store
 * adds a run for its former owner in the transaction that changes the owner. The entry goes with
 * the run, or with the other node's disk. */
enum { JOB_OWED_MAX = 128 };
struct job_owed {
    uint32_t node;
    size_t len;
    struct ulid v[JOB_OWED_MAX];
};
/* Adds a run, no later than the writes that are requested after this call. */
void job_store_owe_record(struct job_store *s, struct ulid id, uint32_t node);
/* Reads up to JOB_OWED_MAX records and replicas that `node` is owed, in the order of their ids. */
void job_store_list_owed(struct job_store *s, struct scope *scope, uint32_t node, struct ulid after,
                         job_store_runs_fn *fn, void *arg);
void job_store_clear_owed(struct job_store *s, struct scope *scope, struct job_owed *page,
                          job_store_done_fn *fn, void *arg);

/* Runs that retention has deleted for their size on one of two nodes: the owner, or a replica node.
 */
struct job_evictions {
    uint32_t node; /* the other node */
    size_t len;
    struct ulid v[JOB_EVICTIONS_MAX];
    uint64_t replicas; /* set by job_store_count_evicted_replicas() */
    /* Set by job_store_apply_evictions(): more than the size of the largest own run that has lost a
     * replica; 0 if none has. */
    uint64_t lacking_bytes;
};
/* Reads this node's evictions that the first node from page->node on has not heard of. The store
 * keeps those, also over a restart, until they are forgotten or older than any run. */
void job_store_list_evictions(struct job_store *s, struct scope *scope, struct job_evictions *page,
                              job_store_done_fn *fn, void *arg);
/* Counts the replicas among all evictions that page->node has not heard of. */
void job_store_count_evicted_replicas(struct job_store *s, struct scope *scope,
                                      struct job_evictions *page, job_store_done_fn *fn, void *arg);
void job_store_forget_evictions(struct job_store *s, struct scope *scope,
                                struct job_evictions *page, job_store_done_fn *fn, void *arg);
/* Applies the evictions of page->node: own runs no longer list it as a replica node, and the
 * replicas of its runs are deleted. fn gets those replicas, as from job_store_retain(). */
void job_store_apply_evictions(struct job_store *s, struct scope *scope, struct job_evictions *page,
                               int64_t now_us, job_store_gone_fn *fn, void *arg);

struct job_replica_hashes {
    uint32_t owner;
    struct ulid after; /* the cursor, as in struct job_placements */
    size_t len;
    bool more;
    struct job_replica_hash v[JOB_REPLICA_HASHES_MAX];
};
/* Hashes the next page of one owner's unfinished replicas. No record is parsed. */
void job_store_list_replica_hashes(struct job_store *s, struct scope *scope,
                                   struct job_replica_hashes *page, job_store_done_fn *fn,
                                   void *arg);

struct job_replica_check {
    uint32_t owner;
    const struct job_replica_hash *hashes; /* of the owner's records */
    size_t len;
    /* The result, with room for `len` entries: the runs that have no replica with that hash here.
     * `said` is JOB_REPLICA_REFUSED, with `stands`, if the run is unfinished here under another
     * owner, and else JOB_REPLICA_WANTED. */
    struct job_replica *others;
    size_t others_len;
};
/* Compares an owner's records with the replicas, after all writes that were requested before. */
void job_store_check_replicas(struct job_store *s, struct scope *scope,
                              struct job_replica_check *check, job_store_done_fn *fn, void *arg);

#endif
