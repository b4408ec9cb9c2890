/*
 * uv_fitness - whether this node may act (fitness.h). The node's parts hear of each change through
 * node_part.fitness(), and the members through gossip's metadata, which needs no disk.
 */
#ifndef AGENT_CLUSTER_UV_FITNESS_H
#define AGENT_CLUSTER_UV_FITNESS_H

#include "agent/base/uv_base.h"
#include "agent/cluster/fitness.h"

extern const struct node_part fitness_part;

/* Returns FITNESS_CATCHING_UP from the first instant after a stall or a step of the clock, even
 * before the parts are notified. */
enum fitness fitness_get_own_state(const struct node *n);
static inline bool fitness_is_active(const struct node *n)
{
    return fitness_get_own_state(n) == FITNESS_ACTIVE;
}
/* Has this node started with an empty or restored data directory, and not yet caught up with the
 * cluster that it joins? A job or token that it does not know may then still exist. */
bool fitness_awaits_first_data(const struct node *n);
/* May this node start its own runs and deliver their outboxes? Besides an active node, a node with
 * a full disk may if runs have no replicas, from which others could take them over. */
bool fitness_may_start_runs(const struct node *n);
/* Notifies the parts now if the state has changed. Call it only directly from the loop. */
void fitness_update(struct node *n);
/* What is wrong with this node, even if it keeps its duties because no other node can take them.
 * FITNESS_ACTIVE: nothing. */
enum fitness fitness_get_own_fault(const struct node *n);
/* Has this node been unfit for FITNESS_FAILOVER_MS in a way that makes the members ignore it? */
bool fitness_is_node_isolated(const struct node *n);
uint64_t fitness_get_state_start_ms(
    const struct node *n); /* the loop's time at the last change of state */

/* Returns the time for schedules: the median of the members' clocks, so that all nodes agree on
 * which times follow an edit or a resume. If this node's clock is wrong, the majority's time. */
int64_t fitness_get_schedule_time_us(const struct node *n);

enum { FITNESS_TEXT_CAP = 512 };
/* Says whom this node awaits, or what has failed, and what helps; "" if neither. Returns dst. */
const char *fitness_explain_state(const struct node *n, char dst[FITNESS_TEXT_CAP]);

/* ---- minorities ---- */

/* Would this node wait if it reached fewer than half of the nodes? True if cluster.minority_wait
 * is not 0, and the node has voters besides itself (roll_call.h). */
bool fitness_is_minority_wait_enabled(const struct node *n);
/* Is this node waiting because it reaches fewer than half of the nodes? */
bool fitness_is_in_minority(const struct node *n);
/* Is this node waiting so, or finding out whether it has to? Then a member's silence may be this
 * node's own fault, and is no reason to replace that member. */
bool fitness_may_be_cut_off(const struct node *n);
/* Does this node reach exactly half of the nodes, while the other half may start runs with limits?
 */
bool fitness_is_in_second_half(const struct node *n);
/* May this node stop counting the votes of missing nodes? Only one side of a split may. */
bool fitness_may_drop_voters(const struct node *n);
/* In a minority or a second half: says which nodes are silent, and what this node does not do. */
void fitness_explain_split(const struct node *n, struct buf *out);
/* Tells the members that this process exits without a good-bye, as its attempts go on. */
void fitness_announce_exit(struct node *n);
/* Returns true if half of the nodes have answered since that time of the loop, or if the wait is
 * not enabled. Otherwise begins a roll call, and the caller asks again later. */
bool fitness_confirm_majority(struct node *n, uint64_t since_ms);
/* Is this node in a minority, and the one among its nodes that tells a person? */
bool fitness_speaks_for_minority(const struct node *n);
/* Has this node been running, fit, and in reach of half of the nodes, for long enough to have heard
 * of every failover of its runs? Then a node that has taken a run from it was itself cut off. */
bool fitness_has_stayed_in_cluster(const struct node *n);
/* Have more than half of the nodes been alive for that long? Neither of two equal halves can say
 * so.
 */
bool fitness_has_kept_majority(const struct node *n);

/* ---- catching up ---- */

/* Has gossip had FITNESS_SEARCH_MS since this process started? For the steps before the node is
 * ready, which must not wait for absent nodes. */
static inline bool fitness_is_member_search_over(const struct node *n)
{
    return loop_now_ms(n->loop) - n->started_ms >= FITNESS_SEARCH_MS;
}
/* Is this node catching up, outside of a minority, and has it waited for other nodes for so short a
 * time that it will probably be active in a moment? */
bool fitness_may_catch_up_soon(const struct node *n);
/* May that node have data from the time when this node was away, and is it still waited for? */
bool fitness_awaits_node(const struct node *n, uint32_t id);
/* Ends all waits for other nodes, also that of a minority, on an operator's word. A refused node
 * goes on alone. */
void fitness_stop_awaiting_nodes(struct node *n);
/* During the first minute of being active: the time since the node began to catch up. Else 0. */
uint64_t fitness_get_catch_up_age_ms(const struct node *n);
/* True for a moment after a stall, while requests from before it are read. */
bool fitness_has_process_stalled(const struct node *n);

#endif
