/*
 * room_claims - runs that have waited long for room on this machine, whoever owns them.
 *
 * What the oldest claim needs is not free for any other run, so it is served when the attempts that
 * are here have ended. A run claims on one node only: claims cannot wait for each other in a
 * circle. A claim whose devices are in use keeps only devices of those kinds from others, and the
 * next claim counts as the oldest: a long wait for a device leaves memory and processors in use.
 *
 * A claim of this node's own queue counts only once it has turned out to be large: it did not fit
 * when another run came or went. Among runs of one size the queue's order decides.
 *
 * Pure. A part of the room (room.h), which passes in what is free.
 */
#ifndef AGENT_EXECUTOR_ROOM_CLAIMS_H
#define AGENT_EXECUTOR_ROOM_CLAIMS_H

#include "agent/cluster/peer_msg.h"
#include "agent/executor/stock.h"

enum { ROOM_CLAIMS_MAX = 256 };

/* Embedded in the room; all zero is empty. */
struct room_claims {
    struct claim *v[ROOM_CLAIMS_MAX]; /* the oldest first */
    size_t len;
};

/* Makes, renews or ends the run's claim. own: of this node's queue. When the table is full the
 * youngest claim is lost, perhaps this one: -ENOBUFS. -ENOMEM. */
int room_claims_set(struct room_claims *c, const struct peer_room *claim, bool own,
                    uint64_t now_ms);
bool room_claims_drop(struct room_claims *c, struct ulid run);  /* false: it had none */
bool room_claims_lapse(struct room_claims *c, uint64_t now_ms); /* true: a lease has run out */
uint64_t room_claims_deadline_ms(const struct room_claims *c);
void room_claims_release(struct room_claims *c);

/* Takes from *node, which is this machine, what is claimed before the run. run NULL: of a run
 * without a claim. req may be NULL. */
void room_claims_deduct(const struct room_claims *c, const struct stock *stock,
                        const struct ulid *run, const struct route_request *req,
                        struct route_candidate *node);
/* A run is about to come, or has gone: own claims that do not fit into *node count from now on. */
void room_claims_note_large(struct room_claims *c, const struct stock *stock,
                            const struct route_candidate *node);
/* Does the run have a claim that counts? */
bool room_claims_counts(const struct room_claims *c, struct ulid run);
/* And does that claim fit into *node, after the older ones? */
bool room_claims_ready(const struct room_claims *c, const struct stock *stock, struct ulid run,
                       const struct route_candidate *node);

#endif
