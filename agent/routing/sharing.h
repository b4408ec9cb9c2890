/*
 * sharing - how runs share a node: long, busy runs take turns, and short runs pass them.
 *
 * Pure. An executor admits attempts by this rule (agent/executor/capacity.h), and an owner applies
 * the same rule to the figures that its peers publish. With P processors on a node:
 *
 *   share   one job's runs keep at most P processors busy. Other jobs start beside them.
 *   room    all runs together hold at most route_candidate.cpu_room_milli, usually 4 P. Until a run
 *           of its job has ended, a run holds a processor there even while it only waits. Such
 *           presumed holds do not keep another job from its first P.
 *   kept    half as much again, an eighth of the slots and a sixteenth of the memory are kept for
 *           runs that are known to be short, and but for the memory also for a higher priority.
 *   parents runs that can start other runs take at most half of the slots and of the memory.
 *
 * disk_time.h has the like rule for runs that wait for a disk.
 *
 * A node with a number in node.slots has no cpu_room_milli, and only the rule for parents applies.
 */
#ifndef AGENT_ROUTING_SHARING_H
#define AGENT_ROUTING_SHARING_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    ROUTE_SHORT_US = 1000000, /* a run that usually takes less counts as short */
    ROUTE_LONG_US = 30000000, /* beside a run that takes longer, a few seconds do not count */
    ROUTE_SHARES_MAX = 6,     /* jobs that a node lists: those that hold most */
};

/* What the rule has to know of a run. The owner fills it in, and sends it with an offer. */
struct route_turn {
    /* Runs with the same key have one share. 0: the run has none, as in an offer of 0.5.0. */
    uint32_t key;
    uint32_t priority;
    uint64_t alone_us;      /* expected time on an idle node; 0: no such run has ended */
    uint64_t timeout_ms;    /* 0: none */
    uint32_t starting;      /* runs of the job that could start now, with this run; 0: as 1 */
    uint32_t cluster_milli; /* processors of the nodes among which those runs are divided */
    uint32_t threads_min;   /* with fewer threads the run would risk its timeout */
    uint64_t disk_bytes;    /* the learned disk that is reserved for it (data.h); 0: none */
    uint32_t disk_milli;    /* the part of its time alone in which it waits for a disk */
    bool has_waited_long;   /* it waits for no other job's turn on a disk any more */
    bool is_short;
    bool is_of_batch;
    bool is_parent; /* the run can start other runs, and may wait for them */
    bool is_nested; /* the same, and the run was itself started by a run */
    bool is_urgent; /* sharing a processor or disk with a run would risk the run's timeout */
    bool is_last;   /* a batch ends with this run's wave: its job may use more than P (batch.h) */
};

/* The runs with one key on a node. */
struct route_share {
    uint32_t key;
    uint32_t runs;
    uint32_t busy_milli; /* processors that they use or wait for */
    uint32_t held_milli; /* processors that they have reserved, of cpu_room_milli */
    uint32_t priority;   /* the highest */
    uint32_t disk_milli; /* disk time that they hold */
};

/* How a node is shared now. All zero for a node that holds nothing, or does not say. */
struct route_sharing {
    uint32_t presumed_milli;    /* the part of the holds that no run uses or waits for */
    uint32_t short_milli;       /* the holds of short runs */
    uint32_t kept_slots;        /* free slots for runs that pass, the ordinary ones included */
    uint64_t kept_memory_bytes; /* what is free of the memory for short runs */
    uint32_t full_priority;     /* a run needs a higher priority to pass */
    uint32_t parents;
    uint64_t parents_bytes;
    uint32_t disk_milli; /* disk time that all runs hold on the run's disk, or on the busiest */
    uint32_t disk_width, disk_ways; /* disk_time.h; 0 stands for 1 */
    size_t len;
    struct route_share shares[ROUTE_SHARES_MAX];
};

enum route_room {
    ROUTE_ROOM_NONE, /* the run waits for any run to end */
    ROUTE_ROOM_TURN, /* the run waits for a run of its own job, and others may take the room */
    ROUTE_ROOM_FREE,
    ROUTE_ROOM_KEPT, /* the run passes the runs that wait, into the part that is kept */
};

struct route_request;
struct route_candidate;
struct route_learned;

/* Applies the rule to slots, memory, processors and disk time. */
enum route_room route_judge_room(const struct route_request *req, const struct route_candidate *c);
bool route_has_room(const struct route_request *req, const struct route_candidate *c);
/* Returns the processors that are kept for runs that pass, on a node with this room. */
uint32_t route_get_kept_milli(uint32_t cpu_room_milli);

/* Sets the members of req->turn that follow from the run's predicted time on
 * the fastest node. A short call also gets a key of its own, which a second call would undo. */
void route_add_learned_turn(struct route_request *req, const struct route_learned *fastest,
                            uint64_t timeout_ms);
/* Returns how many runs of the job are about to start on the candidate, with this run. */
uint32_t route_count_starting(const struct route_request *req, const struct route_candidate *c);
/* Returns the processors that the run would hold there, in thousandths. That is less than
 * route_cores_of() for a run of many threads that divides the node with its job's other runs. */
uint32_t route_get_cores_on(const struct route_request *req, const struct route_candidate *c);
/* Has a run of the same program ended, so that req->cores_milli is more than a guess? */
bool route_is_known(const struct route_request *req);
/* Returns what a run that holds held_milli is expected to keep busy, until it is measured. `share`
 * has its job's other runs on that node. */
uint32_t route_guess_busy(const struct route_request *req, const struct route_share *share,
                          uint32_t held_milli);

/* Returns the runs with this key; all zero if the node does not list any. */
struct route_share route_find_share(const struct route_sharing *s, uint32_t key);
/* Lists the share, in place of the share with the same key or of a smaller share. */
void route_list_share(struct route_sharing *s, const struct route_share *share);
/* Might a run have room now for which `before` had none? */
bool route_sharing_has_eased(const struct route_sharing *before, const struct route_sharing *now);
/* These two update an owner's copy of a peer's figures, when a run that holds held_milli goes there
 * and when that run has left. */
void route_sharing_add(struct route_sharing *s, const struct route_request *req,
                       uint32_t held_milli);
void route_sharing_remove(struct route_sharing *s, const struct route_turn *turn,
                          uint64_t memory_bytes, uint32_t held_milli);

#endif
