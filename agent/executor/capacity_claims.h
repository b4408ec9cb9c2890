/*
 * capacity_claims - claims of runs, of any owner, that have waited long for capacity on this
 * machine.
 *
 * The resources that the oldest claim needs are withheld from all other runs, so its run starts
 * once the current attempts have ended. A run has a claim on only one node, so claims cannot
 * deadlock. A claim whose devices are in use withholds only devices of those kinds, and the next
 * claim counts as the oldest: a long wait for a device must not leave memory and processors idle.
 *
 * A run that waits for its own job's share (agent/routing/sharing.h) claims only a place in that
 * share, so that the runs of one job take turns whichever nodes own them.
 *
 * Any other claim from this node's own queue takes effect only once its run has proved to be large:
 * it did not fit when another run started or ended. It also takes effect when a job that holds more
 * processors starts yet another run. Otherwise the queue's order decides.
 *
 * Pure. This is a part of capacity.h, which passes in what is free.
 */
#ifndef AGENT_EXECUTOR_CAPACITY_CLAIMS_H
#define AGENT_EXECUTOR_CAPACITY_CLAIMS_H

#include "agent/cluster/peer_msg.h"
#include "agent/executor/inventory.h"

enum { CAPACITY_CLAIMS_MAX = 256 };

/* Embedded in struct capacity. All zero means no claims. */
struct capacity_claims {
    struct claim *v[CAPACITY_CLAIMS_MAX]; /* the oldest first, but for small shares */
    size_t len;
};

/* Creates, renews or (with lease_ms 0) ends the run's claim. `own` says that the run is in this
 * node's queue. -ENOBUFS: the table was full, and the youngest claim, perhaps this one, was
 * dropped. */
int capacity_claims_set(struct capacity_claims *c, const struct peer_capacity *claim, bool own,
                        uint64_t now_ms);
bool capacity_claims_drop(struct capacity_claims *c, struct ulid run); /* false: it had none */
/* Drops the claims whose lease has expired. Returns true if there were any. */
bool capacity_claims_lapse(struct capacity_claims *c, uint64_t now_ms);
uint64_t capacity_claims_deadline_ms(const struct capacity_claims *c);
/* Returns the wall time of the oldest claim for more than a place in a share; 0: there is none. */
int64_t capacity_claims_find_oldest_us(const struct capacity_claims *c);
void capacity_claims_release(struct capacity_claims *c);

/* Subtracts from the free resources in *node, which describes this machine, what is withheld for
 * claims older than that of `run`. A NULL run stands for a run without a claim. req may be NULL. */
void capacity_claims_deduct(const struct capacity_claims *c, const struct inventory *stock,
                            const struct ulid *run, const struct route_request *req,
                            struct route_candidate *node);
/* Puts into effect those claims of this node's own queue that do not fit into the free resources of
 * *node: their runs have proved to be large. Called when a run starts or ends. */
void capacity_claims_note_large(struct capacity_claims *c, const struct inventory *stock,
                                const struct route_candidate *node);
/* Puts into effect the claims of jobs that hold less than `starter`, which is about to get another
 * run. A job's holds are divided by 1 + its priority. `sharing` lists this machine's shares. */
void capacity_claims_note_passed(struct capacity_claims *c, const struct route_sharing *sharing,
                                 const struct route_share *starter);
/* Moves each claim ahead of the claims for no larger runs whose jobs hold more than twice as much,
 * and puts it into effect. A job has one claim in the whole cluster, and would otherwise get only
 * one turn in several on one node. */
void capacity_claims_favour_small_shares(struct capacity_claims *c,
                                         const struct route_sharing *sharing);
/* Returns true if the run has a claim that is in effect, so that capacity is withheld for it. */
bool capacity_claims_counts(const struct capacity_claims *c, struct ulid run);
/* Returns true if the run's claim is in effect and fits into *node after the older claims. */
bool capacity_claims_ready(const struct capacity_claims *c, const struct inventory *stock,
                           struct ulid run, const struct route_candidate *node);

#endif
