/* uv_fitness_internal - what the files that find this node's state share. */
#ifndef AGENT_CLUSTER_UV_FITNESS_INTERNAL_H
#define AGENT_CLUSTER_UV_FITNESS_INTERNAL_H

#include "agent/cluster/roll_call.h"
#include "agent/cluster/uv_fitness.h"
#include "agent/cluster/uv_roster_internal.h"

struct fitness_roll_call {
    struct roll_call core;
    uint64_t asked_ms;
    /* when half of the voters or more had last been suspected or dead for at least a second */
    uint64_t halved_ms;
    uint64_t whole_ms;  /* when fewer than half of the voters were last suspected or dead */
    bool is_enabled;    /* fitness_is_minority_wait_enabled() */
    bool is_requested;  /* by fitness_confirm_majority() */
    bool is_wait_ended; /* by fitness_stop_awaiting_nodes() */
    bool has_met_voter; /* since this process started */
    bool has_given_up;  /* this node goes on without some voters */
    size_t voters;      /* at the last step; 0 before the first */
    /* Voters have gone since the silent half fell silent. That half still counts them, and waits.
     */
    bool has_outvoted_silent_half;
};

struct fitness_shell {
    struct fitness_core core;
    struct scope_timer timer; /* steps the core before the node is ready, and while it catches up */
    struct scope_defer soon;
    uint64_t stepped_ms, stalled_ms, asked_ms;
    uint64_t began_ms;      /* when the last catching up began */
    uint64_t waits_ms;      /* when the waits for other nodes began: then, or after a minority */
    uint64_t absent_ms;     /* when this node was last starting, stalled, unfit or cut off */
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
    bool is_start_counted, keeps_crashing; /* by uv_crashes.c */
    bool is_exiting;                       /* by fitness_announce_exit() */
    bool are_waits_ended, ignores_refusal; /* by fitness_stop_awaiting_nodes() */
    struct fitness_awaited *awaited;
    struct fitness_reach *reach;
    struct fitness_roll_call roll_call;
};

void fitness_schedule_update(struct node *n);

/* ---- uv_crashes.c: have this node's last processes all died soon after their start? ---- */

void fitness_count_start(struct node *n);
void fitness_note_long_life(struct node *n); /* this process has lived for FITNESS_LIFE_MS */
void fitness_forget_starts(struct node *n);  /* this process ends in order */

/* ---- uv_awaited.c: the nodes that may have newer data than this node ---- */

struct awaited_node {
    uint32_t id;
    bool is_excused;    /* it was missing already when this process stalled or became unfit */
    bool was_in_roster; /* so its absence from the roster means a removal */
    bool is_given_up;   /* silent since an earlier roll call, so roll calls do not count the node */
    bool has_exited;    /* its last announcement was fitness_announce_exit() */
    uint64_t asked_ms;  /* when a roll call last asked the node */
    enum gossip_state gossip_state; /* at the last step of the roll call */
    char name[RUN_NODE_CAP];
};

void fitness_load_awaited_nodes(struct node *n);
/* Adds the live members, and drops the nodes that can have nothing new. */
void fitness_update_awaited_nodes(struct node *n);
/* Stamps an active process, and stores what has changed. Call it after the roll call's step. */
void fitness_store_awaited_nodes(struct node *n);
uint64_t fitness_get_own_stamp(const struct node *n); /* gossip_fitness.last_active */
/* Has m stopped in order beside a silent half, and not been active since? */
bool fitness_is_former_voter(const struct node *n, const struct member *m);
void fitness_forget_former_voters(struct node *n);
/* Makes this node wait only for the members that are alive now. */
void fitness_await_only_live_nodes(struct node *n);
/* Iterates over the names of the nodes that this node waits for. Start with *pos = 0. */
const char *fitness_get_next_awaited_node(const struct node *n, size_t *pos);
bool fitness_is_in_awaited_set(const struct node *n, uint32_t id);
bool fitness_is_known_node(const struct node *n, uint32_t id); /* also if it is excused */
/* Like fitness_get_next_awaited_node(), but includes the excused nodes. */
struct awaited_node *fitness_get_next_known_node(const struct node *n, size_t *pos);
void fitness_note_awaited_node_heard(struct node *n, uint32_t id);

/* ---- uv_roll_call.c: does this node reach half of the nodes? ---- */

/* Steps the roll call, and sends its queries. Returns true if it has given up the silent voters. */
bool fitness_update_roll_call(struct node *n, bool has_stalled);
/* A side that waits takes no new or former voter, because the other side does not count that node
 * and may be going on. Is this member such a node? It then gets no vote here, and no answer that it
 * could count. */
bool fitness_refuses_voter(const struct node *n, struct str name);

/* ---- uv_reach.c: members that gossip, but do not respond to requests ---- */

void fitness_init_reachability(struct node *n);
void fitness_record_message_from_member(struct node *n,
                                        struct str name); /* that member has sent a message */
/* Sends the probes that are due, and fills in ret->unreached. */
void fitness_send_due_probes(struct node *n, struct gossip_fitness *ret);
bool fitness_is_own_node_unreachable(const struct node *n);
/* Is this the only full member that cannot use many of the runners? */
bool fitness_misses_runners_alone(const struct node *n);
/* If m announces a broken link between a runner and a full member, tests this node's own link to
 * that runner. */
void fitness_probe_runners_named_by(struct node *n, const struct member *m);

#endif
