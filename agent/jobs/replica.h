/*
 * replica - the rules of replicated runs: which nodes keep replicas, which node takes over, and
 * which of two records wins. Pure; agent/runs acts on these rules.
 *
 * The replica nodes of a run are chosen by agent/runs/replicas/uv_replicas.h, and never include the
 * owner. They are listed in the record, so each replica node knows the others. When the owner dies,
 * its successor is the first live replica node. It takes over with epoch + 1; the epoch is a
 * fencing token.
 *
 * Two records of one run are merged by job_replica_join(). The result has the *body* of one of
 * them, which is everything but the cancel and the outbox. These tests choose it, in order:
 *
 *   1. more retries requested by a user
 *   2. a cancel, then a success
 *   3. more reclaims (job_replica_should_reclaim())
 *   4. any other end except `lost`
 *   5. the higher epoch
 *   6. an end over no end, and the earlier of two ends
 *   7. the later attempt, then the greater owner id
 *   8. the higher `seq`, which the owner raises with every message
 *   9. the remaining fields, for records without a `seq`
 *
 * A request to cancel stays until a user retries the run. Two outboxes are merged per entry
 * (run_outbox_join()) if the records have the same end, or if tests 1 to 7 find no difference. In
 * the latter case the higher version stays. What a losing end has triggered goes with that end.
 *
 * Within one epoch an owner's record never goes from ended to not ended: a retry that a user
 * requests begins a new epoch.
 */
#ifndef AGENT_JOBS_REPLICA_H
#define AGENT_JOBS_REPLICA_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/run.h"
#include "common/str.h"

/* Returns the node that takes the run over when its owner is gone: the first live replica node, or
 * 0 if there is none. */
uint32_t job_replica_successor(const struct run *r, const uint32_t *live, size_t n);
/* Do both records of a run say that the same attempt ended, in the same state and at the same time?
 * Their owners may differ. */
bool job_replica_is_same_end(const struct run *a, const struct run *b);
/* A run's first round is 1, and each retry by a user begins the next. Returns the round of an
 * unfinished record; 0 if the run has ended, or is merged by epoch first. */
uint32_t job_replica_get_open_round(const struct run *r);
/* Does the record's end win over all unfinished records of that round, whatever their epoch? */
bool job_replica_ends_round(const struct run *r, uint32_t open_round);
/* Are there enough nodes to accept a run? alive: the members that could keep a replica, not
 * counting the owner. replicas_min: the required number of replicas, counting the owner's record.
 */
bool job_replica_enough(size_t alive, uint64_t replicas_min);

/* Compares the bodies of two records of the same run, in a total order. Returns a positive value if
 * a wins, a negative value if b wins, and 0 if they are equal. */
int job_replica_cmp(const struct run *a, const struct run *b);
/* Do tests 1 to 7 find no difference? Then one owner has written both records about one attempt. */
bool job_replica_is_same_stage(const struct run *a, const struct run *b);

struct job_replica_joined {
    bool has_new_body;    /* the body is that of `come` */
    bool has_gained;      /* the record that lost has added a cancel or a later outbox */
    bool has_new_entries; /* the outbox has entries from both records, so the owner may lack some */
};
/* Merges `come` into *have. The resulting record does not depend on the order in which records
 * arrive, or on how often: the join is commutative, associative and idempotent. With one limit: a
 * record with another end discards the outbox, so what it has beaten must arrive again. */
struct job_replica_joined job_replica_join(struct run *have, const struct run *come);

/* Of two records of a run, `stands` won and `other` lost. Returns true if `other` has ended under
 * another owner or epoch, with an outcome that `stands` does not share and that no user has asked
 * to replace. Such a record is kept and counted. */
bool job_replica_doubled(const struct run *stands, const struct run *other);

/* Should the owner of `own` keep its run, although the record `come` of another owner wins? Yes if
 * that other owner has taken the run over while its attempt still runs, even if `come` shows the
 * same attempt: that record may be from before the other owner gave the attempt up. The owner then
 * stores a record with more reclaims and a higher epoch than `come`. An owner that was itself away
 * must not ask: its successor's attempt may have come further. */
bool job_replica_should_reclaim(const struct run *own, const struct run *come);

/* Changes *r for a failover: `successor` becomes the owner, the epoch grows by one, and the replica
 * nodes are replaced. */
void job_replica_take_over(struct run *r, uint32_t successor, const uint32_t *replica_nodes,
                           size_t n);
/* Adds a replica node, replacing a dead one if possible. Returns false if the node is listed
 * already or the list is full. */
bool job_replica_add_node(struct run *r, uint32_t replica_node, const uint32_t *live, size_t n);

/* ---- an incoming record ---- */

enum job_replica_said {
    JOB_REPLICA_KEPT,    /* the record is durable here, or was known already */
    JOB_REPLICA_WANTED,  /* the run's document and payload are needed, too */
    JOB_REPLICA_REFUSED, /* the stored record wins; it is returned in `stands` */
    /* This node no longer owns the run. The record is stored as a replica, unless it was forwarded
     * without a document that this node lacks. */
    JOB_REPLICA_DEMOTED,
};

/* A run's record that another node sent for replication, and the result of storing it. */
struct job_replica {
    struct run run;
    /* `run` as text, from run_to_record(). It may be empty unless `full` is set. */
    struct str record;
    bool full; /* the message included `spec` and `payload` */
    /* The record is a copy that may be old: it has not come in a request of its owner. */
    bool is_forwarded;
    /* The record names this node as the owner. `said` is then JOB_REPLICA_KEPT and nothing changes,
     * except that an ended record replaces a replica of another owner's record (our disk was lost)
     * or our own unended record (our disk was restored from a backup). */
    bool own;
    bool gone; /* delete the replica, for example because the run was not accepted after all */
    /* This node is leaving, so `gone` does not delete an ended run's replica. A missing former
     * owner may still need that record, and would expect it here if both nodes returned. */
    bool keeps_surplus;
    bool has_large_files; /* the run has ended with output or results that a replica may lack */
    struct str spec;      /* the run's effective document, normalised */
    struct str payload;   /* only a small payload; a large one is kept in a file */
    /* the ended attempt's output, in the store's row format; empty: none was sent */
    struct str output;
    /* The remaining members are results. */
    enum job_replica_said said;
    bool dropped;  /* after `gone`, `own` or a deletion: nothing of the run is left in the store */
    bool restored; /* if `own` was set: the store now has the ended record as this node's own */
    bool has_other_payload; /* the record that lost was another creation, whose payload must go */
    bool doubled;          /* two owners each ended the run; the losing record is kept separately */
    uint8_t doubled_state; /* if so: the enum run_state of that record */
    /* Only the record that lost had a request to cancel the run. The replica here has the request
     * now, and the caller must send it to the run's owner. */
    bool owner_lacks_cancel;
    /* The stored outbox has entries from both records. The caller must pass it on: a replica to the
     * run's owner, and the owner's record to the triggers and the replica nodes. */
    bool has_joined_outbox;
    /* if `said` is KEPT and the owner changed: the previous owner, which must be notified */
    uint32_t former;
    /* If `said` is REFUSED: the stored record that wins. If it is DEMOTED: this node's own record,
     * which lost. With `former`: the replica that was replaced. */
    struct run stands;
};

#endif
