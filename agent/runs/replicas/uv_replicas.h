/*
 * uv_replicas - keeps every run's replicas on the nodes that the roster names for the run, and
 * hands the runs of a leaving node over. README.md says which file does what.
 */
#ifndef AGENT_RUNS_REPLICAS_UV_REPLICAS_H
#define AGENT_RUNS_REPLICAS_UV_REPLICAS_H

#include "agent/cluster/uv_roster.h"
#include "agent/runs/uv_runs_internal.h"

static inline bool runs_id_list_contains(const uint32_t *ids, size_t len, uint32_t id)
{
    for (size_t i = 0; i < len; i++) {
        if (ids[i] == id) {
            return true;
        }
    }
    return false;
}

/* -- uv_replicas.c -- */

/* Gets the members that can take a new replica now: those that are alive and not leaving. Draining
 * members are included only if the others are too few for store.replicas. */
size_t runs_list_replica_candidates(const struct node *n, uint32_t ret[MEMBER_IDS_MAX]);
/* Picks up to `want` replica nodes from `candidates` for the run (or pipeline) of this node whose
 * id is `key`. They are taken in the roster's order for that id, nodes in other zones first.
 * Returns how many it picked. */
size_t runs_pick_replica_nodes(const struct node *n, struct ulid key, const uint32_t *candidates,
                               size_t len, uint32_t *ret, size_t want);
/* Like runs_pick_replica_nodes() with the pipeline's id as the key, so that one node takes over all
 * steps. But the runs of an unfinished batch get the batch's replica nodes: the node that takes the
 * batch over must know which of its runs have ended. */
size_t runs_get_replica_nodes(const struct node *n, struct ulid id, struct ulid batch,
                              struct ulid pipeline, const uint32_t *candidates, size_t len,
                              uint32_t *ret, size_t want);
/* Returns how many zones this node and the nodes in `ids` cover, up to store.replicas. */
size_t runs_count_replica_zones(const struct node *n, const uint32_t *ids, size_t len);
/* Gets the members that can take over this node's runs when it leaves. Draining members are
 * included only if there is no other. */
size_t runs_list_possible_successors(const struct node *n, uint32_t ret[MEMBER_IDS_MAX]);
/* Has the run ended with output and results that a replica may lack? Up to 0.6.0 no large result
 * was replicated by default. */
static inline bool runs_has_large_files(const struct node *n, const struct run *r)
{
    return run_is_ended(r) &&
           (runs_has_large_result(r) || r->output_bytes + r->log_bytes + r->files_bytes >
                                            n->settings.store.replicate_output_bytes);
}
/* Has the run an output (or result files) that a follower reads? */
static inline bool runs_is_output_read_by_follower(const struct node *n, const struct run *r,
                                                   bool files)
{
    return (files ? r->files_bytes : r->output_bytes) != 0 && !n->closing &&
           n->runs->above->is_output_taken(n, r->job, files);
}
static inline bool runs_is_node_leaving(const struct node *n)
{
    return roster_get_node_state(n, n->id32) == ROSTER_LEAVING;
}

/* -- uv_evicted.c -- */

void runs_evictions_init(struct node *n);
void runs_evictions_tick(struct node *n);

/* -- uv_repair.c -- */

void runs_repair_init(struct node *n);
void runs_repair_tick(struct node *n);
/* Returns how many runs lack replicas or an owner; on a leaving node, all ended runs that it still
 * owns. Returns UINT64_MAX if they have not been counted since the last change. */
uint64_t runs_count_under_replicated(const struct node *n);
/* Like runs_count_under_replicated(), but returns the last count even if it is out of date. It is
 * used to show progress. */
uint64_t runs_get_last_under_replicated_count(const struct node *n);
/* The last count of runs that lack replicas, as far as a leaving node has to wait for them: without
 * the replicas that wait for a new owner, and without the runs for which no node has room. */
uint64_t runs_count_under_replicated_with_owner(const struct node *n);
/* The last count of own runs that lack a replica because no other node has room. */
uint64_t runs_count_without_room(const struct node *n);
/* Is the replica loop changing this ended run's replica nodes or owner right now? */
bool runs_is_moving_ended_run(const struct node *n, struct ulid id);
/* Makes a leaving node ask all members again whether they depend on it, because it has given one of
 * them a run. Does nothing on another node. */
void runs_leave_note_hand_over(struct node *n);

/* -- uv_move.c -- */

enum { RUNS_MOVES_MAX = 128 };
enum runs_move_kind {
    RUNS_MOVE_REPLICATE,  /* make `to` the replica nodes of a run that this node owns */
    RUNS_MOVE_HAND_OVER,  /* make to[0] the owner of a run that this node owns */
    RUNS_MOVE_ADOPT,      /* make this node the owner of a run of which it has a replica */
    RUNS_MOVE_SEND_FILES, /* send the large files of a former own run to its owner, to[0] */
};
struct runs_move {
    struct ulid id;
    uint32_t to[RUN_REPLICA_NODES_MAX];
    uint8_t to_len;
    uint8_t kind;  /* enum runs_move_kind */
    bool is_large; /* the move is known to send large files */
};
struct runs_moved {
    size_t done;      /* moves that succeeded */
    uint64_t bytes;   /* estimate of the bytes that were sent */
    uint32_t refused; /* a node that did not confirm its replicas in time; 0: none */
};
typedef void runs_moved_fn(void *arg, const struct runs_moved *result);
/* Carries out 1 to RUNS_MOVES_MAX moves of ended runs. fn is called from the loop. */
void runs_move_ended_runs(struct node *n, const struct runs_move *moves, size_t len,
                          runs_moved_fn *fn, void *arg);

/* -- uv_adopt.c -- */

/* Asks the member to[i], which has a replica, to adopt runs[i] of this node. 0 stands for no
 * member, but not for all runs. Overwrites `to`. fn is called from the loop. */
void runs_request_adoptions(struct node *n, const struct peer_about *runs, uint32_t *to, size_t len,
                            runs_moved_fn *fn, void *arg);

/* -- uv_leave.c -- */

void runs_leave_tick(struct node *n);

#endif
