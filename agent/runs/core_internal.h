/*
 * core_internal - the inside of the core: what core.c and core_peers.c share.
 */
#ifndef AGENT_RUNS_CORE_INTERNAL_H
#define AGENT_RUNS_CORE_INTERNAL_H

#include "agent/runs/core.h"
#include "common/rng.h"

struct runs_core_peer {
    struct runs_peer p; /* facts, images and workers point to what this owns */
    uint64_t seen_ms;   /* when p's load was true */
    /* Its own word of just now, beside p: the table's only comes again when it is another. */
    uint64_t probed_ms; /* when it was said; 0: never */
    unsigned probe_slots_free;
    struct facts_cpu probe_cpu;
    uint64_t probe_memory_free, probe_wait_us;
    uint64_t blocked_ms;          /* not offered anything before this time */
    bool inventory_stale;         /* a run of ours has given some back since p.stock was said */
    struct route_workers workers; /* of its row */
    /* What its answer to a probe, or the end of a run there, has shown since that row. */
    struct route_workers fresh_workers;
    uint64_t fresh_workers_ms; /* when that was; 0: never */
    uint64_t fresh_whole_ms;   /* when the whole list was said; an end tells of one job only */
    struct route_fact *facts;
    char *facts_text; /* what the facts' strings point into */
    uint64_t *images; /* sorted */
    char name[RUN_NODE_CAP];
    struct facts_class class_of; /* of the facts */
};

struct runs_capacity_claim; /* core_capacity.c */

struct runs_core {
    struct job_core *jobs;
    struct capacity *capacity; /* not ours */
    uint64_t now_ms;
    uint64_t settle_ms;            /* as configured */
    uint64_t settled_ms;           /* when that is over; 0: there was no ROOM yet */
    uint64_t wanted_ms;            /* until then a run of the queue may want the next room here */
    int64_t now_us;                /* wall clock */
    struct runs_core_peer **peers; /* by name */
    size_t peers_len, peers_cap;
    struct route_learn *learn; /* not ours; may be NULL */
    enum route_policy policy;
    struct route_workers workers;                        /* of this node */
    struct rng rng;                                      /* draws and ties of placement */
    struct runs_capacity_claim *claims[RUNS_CLAIMS_MAX]; /* of our runs */
    size_t claims_len;
    struct ulid claim_first; /* the run that the queue was told to ask for first */
    struct {
        struct ulid run;
        char peer[RUN_NODE_CAP];
    } ended[RUNS_CLAIMS_MAX]; /* claims whose peers are still to be told so; any more only lapse */
    size_t ended_len;
    /* Of the last decision; room for this node and all peers. */
    struct route_candidate *candidates;
    struct route_verdict *verdicts;
};

/* Fills candidates[1 …] with the peers; how many there are in all, this node (set by the caller)
 * counted. image_bytes 0: not known. */
size_t runs_core_candidates(struct runs_core *c, uint64_t image, uint64_t image_bytes);
/* Fills in classes and learned times of candidates[0 … len - 1], and how *req is decided. run NULL:
 * no job in particular. */
void runs_core_learned(struct runs_core *c, const struct run *run, struct route_request *req,
                       size_t len);
/* core_capacity.c. The run has found no room among candidates[0 … len - 1]. */
void runs_core_claim_missed(struct runs_core *c, const struct run *run,
                            const struct route_request *req, struct runs_effects *fx);
/* Shows the run the room that a peer keeps ready for it, which that peer tells nobody else of. */
void runs_core_claim_show(struct runs_core *c, struct ulid run, size_t len);
void runs_core_claim_answered(struct runs_core *c, struct ulid run, const char *peer, bool ready);
/* Ends and renews claims. True: the queue should try again. */
bool runs_core_claims_tick(struct runs_core *c);
uint64_t runs_core_claims_deadline_ms(const struct runs_core *c);
void runs_core_claims_release(struct runs_core *c);
/* The last decision, over `len` candidates, is carried out: the run goes to candidates[chosen]. */
void runs_core_chosen(struct runs_core *c, const struct run *run, size_t chosen, size_t len);
/* An attempt has ended on a peer: placement counts it before the peer's row comes. */
void runs_core_heard(struct runs_core *c, const struct run *run, const struct runs_core_peer *peer,
                     const struct job_result *result);
int runs_core_peers_init(struct runs_core *c); /* -ENOMEM */
struct runs_core_peer *runs_core_peer_find(const struct runs_core *c, struct str name);
/* RUNS_EV_PEER. True: there is more room now than before. */
bool runs_core_peer_set(struct runs_core *c, const struct runs_peer *p);
void runs_core_peer_probed(struct runs_core *c, const struct runs_peer *p); /* RUNS_EV_PROBED */
/* Room that was promised to a run there, or that it gave back. */
void runs_core_peer_take(struct runs_core_peer *p, uint64_t memory_bytes, uint32_t cores_milli);
void runs_core_peer_give(struct runs_core_peer *p, uint64_t memory_bytes, uint32_t cores_milli);
/* A worker of this job has just answered a run there, so it is idle. */
void runs_core_peer_idle(const struct runs_core *c, struct runs_core_peer *p, struct str job);
void runs_core_peers_release(struct runs_core *c);

#endif
