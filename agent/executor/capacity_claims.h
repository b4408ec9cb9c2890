/*
 * capacity_claims - runs that have waited long for room on this machine, whoever owns them.
 *
 * What the oldest claim needs is not free for any other run, so it is served when the attempts that
 * are here have ended. A run claims on one node only: claims cannot wait for each other in a
 * circle. A claim whose devices are in use keeps only devices of those kinds from others, and the
 * next claim counts as the oldest: a long wait for a device leaves memory and processors in use.
 *
 * A claim of this node's own queue counts only once it has turned out to be large: it did not fit
 * when another run came or went. Among runs of one size the queue's order decides.
 *
 * Pure. A part of the room (capacity.h), which passes in what is free.
 */
#ifndef AGENT_EXECUTOR_CAPACITY_CLAIMS_H
#define AGENT_EXECUTOR_CAPACITY_CLAIMS_H

#include "agent/cluster/peer_msg.h"
#include "agent/executor/inventory.h"

enum { CAPACITY_CLAIMS_MAX = 256 };

/* Embedded in the room; all zero is empty. */
struct capacity_claims {
    struct claim *v[CAPACITY_CLAIMS_MAX]; /* the oldest first */
    size_t len;
};

/* Makes, renews or ends the run's claim. own: of this node's queue. When the table is full the
 * youngest claim is lost, perhaps this one: -ENOBUFS. -ENOMEM. */
int capacity_claims_set(struct capacity_claims *c, const struct peer_capacity *claim, bool own,
                        uint64_t now_ms);
bool capacity_claims_drop(struct capacity_claims *c, struct ulid run); /* false: it had none */
bool capacity_claims_lapse(struct capacity_claims *c,
                           uint64_t now_ms); /* true: a lease has run out */
uint64_t capacity_claims_deadline_ms(const struct capacity_claims *c);
void capacity_claims_release(struct capacity_claims *c);

/* Takes from *node, which is this machine, what is claimed before the run. run NULL: of a run
 * without a claim. req may be NULL. */
void capacity_claims_deduct(const struct capacity_claims *c, const struct inventory *stock,
                            const struct ulid *run, const struct route_request *req,
                            struct route_candidate *node);
/* A run is about to come, or has gone: own claims that do not fit into *node count from now on. */
void capacity_claims_note_large(struct capacity_claims *c, const struct inventory *stock,
                                const struct route_candidate *node);
/* Does the run have a claim that counts? */
bool capacity_claims_counts(const struct capacity_claims *c, struct ulid run);
/* And does that claim fit into *node, after the older ones? */
bool capacity_claims_ready(const struct capacity_claims *c, const struct inventory *stock,
                           struct ulid run, const struct route_candidate *node);

#endif
