/*
 * replica - the rules of replicated runs: who has copies, who takes over, and which of two records
 * stands. Pure; what nodes do about it is in agent/runs.
 *
 *   holders   the nodes that agent/runs/replicas/uv_replicas.h names, the owner not among them.
 * They are written into the record: whoever has a copy knows the others. heir      when the owner
 * is dead: the first live one of these. It takes over with epoch + 1. merge     of two records of a
 * run, in this order: more retries by a user stand; then a cancel; then any other end but `lost`;
 * then the higher epoch; an end beats no end; the earlier end beats the later; then the later
 * attempt, the greater id of the owner, the newer outbox and, so that no order of arrival decides
 * anything, the bytes of the rest. A total order: merging is commutative, associative and
 * idempotent.
 *
 * Members of release 0.3.0 begin with the epoch, and all nodes have to agree. So a run that was
 * accepted beside such a member lacks `ends_stand`, and is merged in that way for good.
 *
 * In one epoch an owner's record never goes from an end to no end: a retry that somebody asks for
 * begins a new epoch.
 */
#ifndef AGENT_JOBS_REPLICA_H
#define AGENT_JOBS_REPLICA_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/run.h"
#include "common/str.h"

/* Who takes the run over when its owner is gone: its first live holder, or 0. */
uint32_t job_replica_successor(const struct run *r, const uint32_t *live, size_t n);
/* Do both records have one and the same end, perhaps under different owners? */
bool job_replica_is_same_end(const struct run *a, const struct run *b);
/* Are there copies enough to accept a run? alive: members that could hold one, the owner not
 * counted; replicas_min: copies in all, the owner's counted. */
bool job_replica_enough(size_t alive, uint64_t replicas_min);

/* Over 0: a stands; under 0: b does; 0: they are the same. A total order. Both are of one run. */
int job_replica_cmp(const struct run *a, const struct run *b);

enum job_replica_verdict {
    JOB_REPLICA_TAKE, /* the newcomer replaces what is here */
    JOB_REPLICA_SAME, /* it says nothing new */
    JOB_REPLICA_STALE /* what is here stands: the sender is told */
};
/* A record comes from its owner, and `have` is here. An owner that repeats itself is taken at its
 * word; after an end only its outbox can change. */
enum job_replica_verdict job_replica_judge(const struct run *have, const struct run *come);
/* Did the record that does not stand come to an end of its own? That is kept and counted. The same
 * end under an earlier owner is not one. */
bool job_replica_doubled(const struct run *stands, const struct run *other);

/* *r as its heir goes on with it: owner `heir` with the next epoch, copies at `holders`. */
void job_replica_take_over(struct run *r, uint32_t successor, const uint32_t *replica_nodes,
                           size_t n);
/* Adds a holder, or puts it in the place of one that is not alive. False: it is one already. */
bool job_replica_add_node(struct run *r, uint32_t replica_node, const uint32_t *live, size_t n);

/* ---- a record on its way in ---- */

enum job_replica_said {
    JOB_REPLICA_KEPT,    /* it is durable here, or was known */
    JOB_REPLICA_WANTED,  /* nothing is known of this run: document and payload are needed, too */
    JOB_REPLICA_REFUSED, /* what is here stands: see `stands` */
    JOB_REPLICA_DEMOTED, /* kept, and this node's own record of the run gave way to it */
};

/* One record on its way in. */
struct job_replica {
    struct run run;
    struct str record;  /* the same as text: run_to_record() */
    bool full;          /* spec and payload are valid */
    bool own;           /* this node spoke for it: said KEPT, and nothing is done, but that its end
                           replaces a copy of somebody else's record (our disk was lost), or our
                           own record without an end (our disk is a backup) */
    bool gone;          /* never accepted after all: whatever is here is forgotten */
    struct str spec;    /* the document in force, normalised */
    struct str payload; /* small ones; large ones lie in a file */
    struct str output;  /* of the attempt that has ended, as the store's row; empty: none came */
    /* What came of it. */
    enum job_replica_said said;
    bool dropped;    /* gone: nothing of the run is left in the store */
    bool restored;   /* own: the store has this end as its own record now */
    bool doubled;    /* two owners had each brought it to an end: the other record is kept aside */
    uint32_t former; /* KEPT: who spoke for it before, when that was another: it is to hear of it */
    struct run stands; /* REFUSED; DEMOTED: this node's own, which does not stand any more */
};

#endif
