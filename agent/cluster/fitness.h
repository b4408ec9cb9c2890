/*
 * fitness - whether a node may act. Pure; uv_fitness.h drives it.
 *
 *   start, stall, clock step ─> catching up ── table and runs compared ──> active
 *                                 ^     └────────── a fault ─> unfit <──────┘
 *                                 └── no fault for FITNESS_RETURN_MS ──┘
 *
 * A node also catches up when it learns that it was declared dead, and while it is in a minority
 * (roll_call.h).
 *
 * Only an active node fires triggers, starts attempts, coordinates limits and takes runs over. A
 * node becomes unfit only while a healthy member can take its duties, so a fault of all nodes stops
 * nothing by itself. The exception is a node that was thrown out of its cluster. A node that keeps
 * crashing starts as unfit, so that the members see it unfit without a break.
 */
#ifndef AGENT_CLUSTER_FITNESS_H
#define AGENT_CLUSTER_FITNESS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* The values travel in gossip. Those from FITNESS_DISK on mean "unfit", for that reason. */
enum fitness {
    FITNESS_ACTIVE,
    FITNESS_CATCHING_UP,
    FITNESS_DISK,
    FITNESS_CLOCK,
    FITNESS_UNREACHABLE,
    FITNESS_REFUSED,
    FITNESS_CRASHING,
};

enum {
    /* Time for gossip to find nodes that may be running, although they are not known to have newer
     * data. */
    FITNESS_SEARCH_MS = 3000,
    /* A node that reaches the others usually finishes catching up within this time. */
    FITNESS_CATCH_UP_MS = 4000,
    FITNESS_STALL_MS = 2000,    /* a longer gap between ticks means that the process did not run */
    FITNESS_YIELD_MS = 2000,    /* a shorter fault makes no node unfit */
    FITNESS_FAILOVER_MS = 5000, /* an unfit owner keeps its runs this long */
    FITNESS_RETURN_MS = 10000,  /* longer, so that a return does not race with that failover */
    FITNESS_SKEW_MS = 60000,    /* clocks that differ by no more than this agree */
    /* A node keeps crashing if FITNESS_CRASHES processes in a row have each died within
     * FITNESS_LIFE_MS of their start. */
    FITNESS_CRASHES = 5,
    FITNESS_LIFE_MS = 10000,
};

static inline bool fitness_is_unfit(enum fitness f)
{
    return f >= FITNESS_DISK;
}
const char *fitness_get_state_name(enum fitness f);  /* "active", "catching_up" or "unfit" */
const char *fitness_get_reason_name(enum fitness f); /* "disk", …; NULL unless unfit */

/* What the node knows at one moment. */
struct fitness_input {
    uint64_t now_ms;
    bool was_away;      /* the node may have missed writes since the last step */
    bool has_rejoined;  /* the node has just left a minority, so its wait for others restarts */
    enum fitness fault; /* FITNESS_ACTIVE: none */
    bool has_stand_in;  /* a full member is neither unfit nor draining, and has no fault */
    /* The rest is read only while the node is catching up. */
    /* The node has read its stored runs into its queue, and has not closed gossip in order to stop.
     * While this is false, the node cannot become active. */
    bool is_loaded;
    bool is_runner;          /* the node has no vote, so only an active node can make it active */
    bool may_be_cut_off;     /* true keeps the node from becoming active */
    size_t awaited;          /* other nodes that may have newer data */
    size_t compared;         /* those of them whose rows this node has got since it was away */
    bool compared_active;    /* one of the latter was active */
    bool are_runs_compared;  /* the live replica nodes have responded about this node's runs */
    bool may_find_members;   /* besides the awaited nodes, others may be running */
    uint64_t alone_after_ms; /* the longest wait; UINT64_MAX: no limit */
};

struct fitness_core {
    enum fitness state, fault;
    uint64_t state_ms, fault_ms; /* when each last changed; state_ms also at `has_rejoined` */
    uint64_t away_ms;            /* data from before this time may be outdated */
};

void fitness_init(struct fitness_core *c, uint64_t now_ms);
/* Makes at most one transition. Returns true if the state has changed, or if catching up has begun
 * anew. */
bool fitness_advance_state(struct fitness_core *c, const struct fitness_input *in);

/* ---- which node is at fault? Nodes with the same facts get the same answer. ---- */

struct fitness_clock {
    uint32_t id;
    int64_t ahead_ms;     /* of this node's clock */
    int64_t set_ms;       /* when the node started or its clock jumped, by this node's clock */
    bool is_synchronised; /* says its kernel */
    bool is_outvoted;     /* the clock has made its node unfit, and has not been set since */
};
/* Returns the clock to trust: that with which most agree, then a synchronised clock, then a clock
 * that is not outvoted, then that which has run steadily for longest. len must be above 0. */
const struct fitness_clock *fitness_pick_trusted_clock(const struct fitness_clock *v, size_t len);
bool fitness_is_clock_skewed(int64_t difference_ms);

/* Requests from one node to another fail. */
struct fitness_break {
    uint32_t from, to;
    bool is_to_cut_off; /* `to` has stepped back already */
};
/* Does node `id` have to step back? Of the two nodes of a break, that is the node with more breaks,
 * then a target that is cut off already, then the target of more breaks, then the node with the
 * greater id. */
bool fitness_is_node_unreachable(uint32_t id, const struct fitness_break *v, size_t len);

#endif
