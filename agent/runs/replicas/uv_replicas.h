/*
 * uv_replicas - keeps every run on the nodes that the roster names for it.
 *
 *   uv_replicas.c  the rule: which nodes shall have a run's replicas
 *   uv_repair.c    the loop that compares the store with that rule
 *   uv_move.c      what the loop does about ended runs: replicate, hand over, adopt
 *   uv_adopt.c     changes of owner that other members are asked about first, or ask for
 *   uv_leave.c     a node hands everything over before it ends
 */
#ifndef AGENT_RUNS_REPLICAS_UV_REPLICAS_H
#define AGENT_RUNS_REPLICAS_UV_REPLICAS_H

#include "agent/cluster/uv_roster.h"
#include "agent/runs/uv_runs_internal.h"

static inline bool runs_ids_have(const uint32_t *ids, size_t len, uint32_t id)
{
    for (size_t i = 0; i < len; i++) {
        if (ids[i] == id) {
            return true;
        }
    }
    return false;
}

/* -- uv_replicas.c -- */

/* The members that can take a new replica now: alive, and not leaving. Draining members only
 * make up the number when the others are too few for store.replicas. */
size_t runs_replicas_takers(const struct node *n, uint32_t ret[MEMBER_IDS_MAX]);
/* The first `want` of these candidates in the roster's order for a run (or batch) of this node,
 * other zones first. Returns how many. */
size_t runs_replicas_pick(const struct node *n, struct ulid key, const uint32_t *candidates,
                          size_t len, uint32_t *ret, size_t want);
/* The same, but the runs of an unfinished batch go where the batch's own record is: the node that
 * takes the batch over must know which of them have ended. */
size_t runs_replicas_of(const struct node *n, struct ulid id, struct ulid batch,
                        const uint32_t *candidates, size_t len, uint32_t *ret, size_t want);
/* In how many zones this node and those are, up to store.replicas. */
size_t runs_replicas_zones(const struct node *n, const uint32_t *ids, size_t len);
/* The members that can take over runs of this node when it leaves. Draining members are among them
 * only when there is no other. */
size_t runs_replicas_successors(const struct node *n, uint32_t ret[MEMBER_IDS_MAX]);
static inline bool runs_is_leaving(const struct node *n)
{
    return roster_state_of(n, n->id32) == ROSTER_LEAVING;
}

/* -- uv_repair.c -- */

void runs_repair_init(struct node *n);
void runs_repair_tick(struct node *n);
/* Runs that lack replicas or an owner; on a leaving node all that it still owns. UINT64_MAX: they
 * have not been counted since the last change. */
uint64_t runs_repair_lacking(const struct node *n);
/* The same as last counted, for showing progress. */
uint64_t runs_repair_progress(const struct node *n);

/* -- uv_move.c -- */

enum { RUNS_MOVES_MAX = 128 };
enum runs_move_kind {
    RUNS_MOVE_REPLICATE, /* `to` shall be the holders of this node's run */
    RUNS_MOVE_HAND_OVER, /* to[0] shall own this node's run */
    RUNS_MOVE_ADOPT,     /* this node shall own the run that it has a replica of */
};
struct runs_move {
    struct ulid id;
    uint32_t to[RUN_REPLICA_NODES_MAX];
    uint8_t to_len;
    uint8_t kind; /* enum runs_move_kind */
};
struct runs_moved {
    size_t done;      /* of the moves */
    uint64_t bytes;   /* that were sent, about */
    uint32_t refused; /* a node that did not confirm its replicas in time; 0: none */
};
typedef void runs_moved_fn(void *arg, const struct runs_moved *result);
/* Carries out 1 to RUNS_MOVES_MAX moves of ended runs. fn comes from the loop. */
void runs_move(struct node *n, const struct runs_move *moves, size_t len, runs_moved_fn *fn,
               void *arg);

/* -- uv_adopt.c -- */

typedef void runs_adopted_fn(void *arg, size_t adopted);
/* This node adopts these runs (1 to PEER_MSG_CHECK_MAX) of absent owners, except for those that
 * another member has a later record of: that member sends its record instead. */
void runs_adopt_unless_known(struct node *n, const struct run *runs, size_t len,
                             runs_adopted_fn *fn, void *arg);
/* The same for unfinished runs that their owner, or its successor, has said it does not know. */
void runs_adopt_disowned(struct node *n, const struct peer_about *runs, size_t len);
/* Asks that member to adopt these runs of this node; it has their replicas. */
void runs_adopt_ask(struct node *n, struct scope *scope, uint32_t member,
                    const struct peer_about *runs, size_t len, peer_call_fn *fn, void *arg);

/* -- uv_leave.c -- */

void runs_leave_tick(struct node *n);

#endif
