/*
 * ownership - what a node does with its record of a run, given what the other nodes have. Pure.
 * README.md has the table; the uv_ files gather the facts and carry out the verdict.
 *
 * A *witness* is a node that should have the record too. For an owner these are the run's replica
 * nodes. For a replica node it is the owner.
 */
#ifndef AGENT_RUNS_REPLICAS_OWNERSHIP_H
#define AGENT_RUNS_REPLICAS_OWNERSHIP_H

#include <stdbool.h>

#include "agent/jobs/run.h"

/* The node that the record names as the run's owner. */
enum ownership_owner {
    OWNERSHIP_OWNER_SELF,
    OWNERSHIP_OWNER_PRESENT,
    OWNERSHIP_OWNER_RELEASING, /* it is leaving, and has asked this node to take the run */
    OWNERSHIP_OWNER_RETURNING, /* gossip calls it dead, but it may only be restarting */
    OWNERSHIP_OWNER_GONE,
    OWNERSHIP_OWNER_GIVEN_UP, /* gone for so long that nothing waits for its return */
};

enum ownership_stage {
    OWNERSHIP_QUEUED, /* an attempt may have begun that the record does not show */
    OWNERSHIP_PLACED, /* the record names the executor; a batch needs none */
    OWNERSHIP_ENDED,
};

/* After a crash the disk is current, so a run that no other node knows has never started. With an
 * older record, the run may have ended since, and retention may have deleted its other records. */
enum ownership_age {
    OWNERSHIP_CURRENT,
    OWNERSHIP_UNCHECKED, /* the node has not compared its table with the cluster's yet */
    OWNERSHIP_RESTORED,  /* from a backup or a snapshot */
    OWNERSHIP_EXPIRED,   /* a replica whose owner has not confirmed it within store.retention */
};

/* Of several witnesses, the highest value counts. */
enum ownership_witness {
    OWNERSHIP_WITNESS_UNASKED,
    OWNERSHIP_WITNESS_VOID, /* it is no longer awaited, or has a new disk itself */
    OWNERSHIP_WITNESS_LACKS,
    OWNERSHIP_WITNESS_AWAITED,
    OWNERSHIP_WITNESS_KNOWS,
};

/* Of several members, the highest value counts. */
enum ownership_silence {
    OWNERSHIP_NO_SILENCE,
    OWNERSHIP_LONG_SILENCE, /* for OWNERSHIP_PATIENCE_MS or more */
    OWNERSHIP_NEW_SILENCE,
};
enum { OWNERSHIP_PATIENCE_MS = 10000 };

/* The live members' answers to "which record and attempt of this run do you have?" */
struct ownership_answers {
    bool were_asked;
    bool has_later_record;
    bool has_attempt; /* a node executes the record's attempt */
    enum ownership_silence silence;
};

struct ownership_facts {
    enum ownership_owner owner;
    enum ownership_stage stage;
    enum ownership_age age;
    enum ownership_witness witness;
    struct ownership_answers answers;
    bool may_reclaim;   /* for an owner: it was never away, and its attempt still runs */
    bool may_take_over; /* for a replica node: it is active, and not cut off */
    bool is_successor;  /* for a replica node: it comes first among the live replica nodes */
};

enum ownership_verdict {
    OWNERSHIP_KEEP,   /* the record stands */
    OWNERSHIP_YIELD,  /* another node's record stands */
    OWNERSHIP_ADOPT,  /* become the owner */
    OWNERSHIP_ATTACH, /* be the owner, with the attempt that was found */
    OWNERSHIP_DROP,   /* the run must not be executed from this record */
    OWNERSHIP_ASK,    /* ask all members, and decide again */
    OWNERSHIP_WAIT,   /* decide again later */
};

enum ownership_verdict ownership_decide_run(const struct ownership_facts *f);

enum ownership_stage ownership_get_stage(const struct run *run);

#endif
