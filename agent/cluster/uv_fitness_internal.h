/* uv_fitness_internal - what the files that find this node's state share. */
#ifndef AGENT_CLUSTER_UV_FITNESS_INTERNAL_H
#define AGENT_CLUSTER_UV_FITNESS_INTERNAL_H

#include "agent/cluster/uv_fitness.h"
#include "agent/cluster/uv_roster_internal.h"

struct fitness_shell {
    struct fitness_core core;
    struct scope_timer timer; /* steps the core before the node is ready, and while it catches up */
    struct scope_defer soon;
    uint64_t stepped_ms, stalled_ms, asked_ms;
    uint64_t began_ms;      /* when the last catching up began */
    int64_t clock_base_ms;  /* the wall clock minus the loop's, at the last step */
    uint64_t clock_set_ms;  /* the wall clock at the start, or after its last jump */
    int64_t clock_ahead_ms; /* of the clock that the members trust */
    uint64_t clocks_asked_ms;
    uint64_t death; /* gossip_read_own_death() at the last step */
    bool is_clock_synchronised, is_clock_outvoted;
    bool has_members; /* a member was alive at the last step */
    bool has_joined;  /* a node without a cluster has met a member since the last step */
    bool has_been_active;
    bool is_returning; /* the last catching up began after the node had been active */
    bool is_disk_full;
    bool is_in_minority;
    bool are_waits_ended, ignores_refusal; /* by fitness_stop_awaiting_nodes() */
    struct fitness_awaited *awaited;
    struct fitness_reach *reach;
};

/* ---- uv_awaited.c: the nodes that may have newer data than this node ---- */

void fitness_load_awaited_nodes(struct node *n);
/* Adds the live members, drops the nodes that can have nothing new, and stores a changed set. */
void fitness_update_awaited_nodes(struct node *n);
/* Makes this node wait only for the members that are alive now. */
void fitness_await_only_live_nodes(struct node *n);
/* Iterates over the names of the nodes that this node waits for. Start with *pos = 0. */
const char *fitness_get_next_awaited_node(const struct node *n, size_t *pos);
bool fitness_is_in_awaited_set(const struct node *n, uint32_t id);

/* ---- uv_reach.c: members that gossip, but do not respond to requests ---- */

void fitness_init_reachability(struct node *n);
void fitness_record_message_from_member(struct node *n,
                                        struct str name); /* that member has sent a message */
/* Sends the probes that are due, and fills in ret->unreached. */
void fitness_send_due_probes(struct node *n, struct gossip_fitness *ret);
bool fitness_is_own_node_unreachable(const struct node *n);

#endif
