/*
 * roll_call - whether a node reaches at least half of the voters, which are the nodes that it
 * awaits (uv_awaited.c) and, unless it is a runner, the node itself. Pure; uv_roll_call.c drives
 * it.
 *
 *   idle ── a doubt ─> asking ── half have answered ─> idle
 *                        └─ not within ROLL_CALL_MS ─> minority ── the wait is over ─> idle
 *                                                       │    ^
 *                                    half have answered v    │ no longer
 *                                                      rejoining ── gossip has settled ─> idle
 *
 * Of two equal halves, only that with the tie-break counts as having half above. The other is in
 * the state "second half", which it enters and leaves like a minority. Its nodes stay active, but
 * start no runs with limits.
 *
 * Gossip's own count of live members would not do: a node that is cut off takes up to two minutes
 * to declare the others dead, and they take five seconds.
 */
#ifndef AGENT_CLUSTER_ROLL_CALL_H
#define AGENT_CLUSTER_ROLL_CALL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    ROLL_CALL_MS = 2000, /* the time for answers, and for which an answer counts */
    /* After a split, gossip has this long to revive the voters that this node took for dead. */
    ROLL_CALL_SETTLE_MS = 5000,
    /* A minority ends its wait when one of its nodes has been active for this long all the same. */
    ROLL_CALL_FOLLOW_MS = 10000,
};

enum roll_call_state {
    ROLL_CALL_IDLE,
    ROLL_CALL_ASKING,
    ROLL_CALL_MINORITY,
    ROLL_CALL_SECOND_HALF,
    ROLL_CALL_REJOINING,
};

struct roll_call {
    enum roll_call_state state;
    uint64_t state_ms;     /* when the state last changed */
    uint64_t began_ms;     /* when the last roll call began */
    uint64_t confirmed_ms; /* half of the voters have answered since this time */
    uint64_t inactive_ms;  /* in a minority: when no answering voter was active last */
};

struct roll_call_input {
    uint64_t now_ms;
    size_t voters; /* including this node, if it is one */
    /* voters with an answer since roll_call_get_answer_start_ms(); this node needs none */
    size_t answered;
    size_t doubted;       /* voters that gossip does not call alive */
    bool lacks_tie_break; /* the voter that decides between equal halves has not answered */
    bool has_new_doubt;
    bool has_stalled; /* the process did not run since the last step, and so read no answers */
    bool hears_active_node; /* one of the voters that answered is active */
    uint64_t wait_ms;       /* the longest wait; 0: give up the silent voters at once */
};

/* Returns the earliest time of an answer that counts now. */
uint64_t roll_call_get_answer_start_ms(const struct roll_call *c, uint64_t now_ms);
/* Makes the transitions that are due. Returns true if the node goes on without the silent voters,
 * which the caller must then leave out of `voters` until they are heard again. */
bool roll_call_advance_state(struct roll_call *c, const struct roll_call_input *in);

#endif
