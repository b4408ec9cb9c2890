/*
 * core - the pure core of the owner of runs: the queue (agent/jobs) and placement (agent/routing)
 * as one.
 *
 * The queue's PLACE is an effect that the shell answers with RUNS_EV_PLACE once it has the run's
 * document at hand; the core then decides over this machine (agent/executor/capacity.h) and the
 * peers.
 *
 *   this machine  its room is held, and the queue hears so: JOB_FX_LAUNCH follows
 *   a peer        effect `offer`; the shell asks that peer and answers with RUNS_EV_OFFERED:
 *                 accepted tells the queue, anything else changes what is known of the peer, and
 *                 the shell asks again with RUNS_EV_PLACE (after RUNS_TRIES_MAX offers it waits)
 *   nobody        NO_ROOM: the run waits here. Room that becomes free here, or at a peer, wakes the
 *                 queue (`capacity`)
 *
 * A run that has found no room for RUNS_CLAIM_MS claims it on one node (core_capacity.c).
 *
 * Everything else passes through to the queue.
 */
#ifndef AGENT_RUNS_CORE_H
#define AGENT_RUNS_CORE_H

#include "agent/executor/capacity.h"
#include "agent/jobs/jobs_core.h"
#include "agent/routing/cold.h"
#include "agent/routing/learn.h"
#include "agent/routing/routing.h"

enum {
    RUNS_PEERS_MAX = 4096,
    RUNS_PROBES_MAX = 64, /* routing.probes at most */
    RUNS_PEER_IMAGES_MAX = 4096,
    RUNS_TRIES_MAX = 6, /* offers of one run before it waits */
    RUNS_REFUSED_MIN_MS =
        100,                /* a peer that refused is not asked again for the wait that it named, */
    RUNS_REFUSED_MS = 1000, /* within these, or until newer word of it comes */
    RUNS_UNREACHED_MS = 3000,     /* the same when it could not be reached */
    RUNS_PROBE_FRESH_MS = 500,    /* a peer's own word of its load counts as of now for so long */
    RUNS_WORKERS_FRESH_MS = 3000, /* a peer's row tells of a change of its workers within this */
    RUNS_CLAIM_MS = 10000,        /* of priority 0; a tenth of it with the highest priority */
    RUNS_CLAIM_RENEW_MS = 500,
    RUNS_CLAIM_LEASE_MS = 3000,
    RUNS_CLAIM_MOVE_MS =
        60000,            /* a claim that is not served goes to another node, each time later */
    RUNS_CLAIMS_MAX = 64, /* of this node's runs; the others wait until they are the oldest */
};

struct runs_core;

struct runs_core_config {
    struct job_core_config jobs;
    struct capacity *capacity; /* this machine; stays the caller's */
    uint64_t settle_ms; /* after the first ROOM, and after a peer went: not all are known that may
                           be there soon, so no run is refused for good */
};

enum runs_peer_state { RUNS_PEER_ALIVE, RUNS_PEER_DRAINING, RUNS_PEER_GONE };

/* What is known of another node; which part of it is given, `has` says. Copied. */
enum { RUNS_PEER_HAS_LOAD = 1, RUNS_PEER_HAS_FACTS = 2, RUNS_PEER_HAS_IMAGES = 4 };

struct runs_peer {
    const char *name;           /* never this node's */
    enum runs_peer_state state; /* GONE: forgotten */
    unsigned has;
    struct facts_size size; /* FACTS */
    const struct route_fact *facts;
    size_t facts_len;
    unsigned slots_free;  /* LOAD */
    struct facts_cpu cpu; /* LOAD */
    unsigned queued;      /* LOAD: runs that wait there */
    uint64_t memory_free_bytes;
    unsigned polluters;                  /* LOAD: runs there with high memory bandwidth */
    uint64_t wait_us;                    /* expected by it until a slot is free */
    struct route_cold_line cold;         /* LOAD: of its cold starts; runs 0: it did not say */
    struct route_stock stock;            /* LOAD */
    const struct route_workers *workers; /* LOAD; NULL: it names none */
    uint64_t age_ms;
    const uint64_t *images; /* IMAGES: row_image_hash() of what it holds, in any order */
    size_t images_len;
};

enum runs_offer_end {
    RUNS_OFFER_ACCEPTED,
    RUNS_OFFER_REFUSED,  /* wait_us of `peer`: what it expects */
    RUNS_OFFER_UNREACHED /* for sure it has not taken it */
};

enum runs_event_type {
    RUNS_EV_JOB,      /* job: an event of the queue, as it is; for a run elsewhere with node and
                         elsewhere set */
    RUNS_EV_CAPACITY, /* the launcher has said what there is, or something became free here */
    RUNS_EV_PLACE,    /* job.id, job.attempt, request, image: answers a PLACE */
    RUNS_EV_PEER,     /* peer */
    RUNS_EV_PROBED,   /* peer.name and its load: its own word, of just now */
    RUNS_EV_OFFERED,  /* job.id, job.attempt, request, peer.name, offered: answers an offer */
    RUNS_EV_CLAIM,    /* claim: a peer's run claims room here */
    RUNS_EV_CLAIMED,  /* job.id, peer.name, ready: a peer's answer to a claim of ours */
};

/* An image, and what this node has of it. */
struct runs_image {
    uint64_t hash;               /* row_image_hash() */
    bool warm;                   /* it could start at once */
    bool here;                   /* in this node's store, unpacked or not */
    struct route_cold_line cold; /* what cold starts of such an image cost here */
};

/* Could a node that is missing or has left take the run? Finding out costs time, so the shell does
 * it only when the core asks. */
enum runs_absent { RUNS_ABSENT_NONE, RUNS_ABSENT_UNKNOWN, RUNS_ABSENT_FITS };

struct runs_event {
    enum runs_event_type type;
    struct job_event job; /* now_ms and now_us are set in every event */
    struct route_request request;
    struct runs_image image;
    unsigned tries;          /* PLACE: how many offers of it were refused just now */
    enum runs_absent absent; /* PLACE */
    struct runs_peer peer;
    enum runs_offer_end offered;
    const struct peer_capacity *claim;
    bool ready; /* the claimed room is free */
};

struct runs_effects {
    struct job_effects jobs;
    bool capacity_freed; /* room became free: send JOB_EV_CAPACITY next */
    /* After RUNS_EV_PLACE: what was decided, with its inputs. The first candidate is this node. */
    bool decided;
    const struct route_candidate *candidates;
    const struct route_verdict *verdicts;
    size_t candidates_len;
    struct route_decision decision;
    const char *offer; /* ask this peer, or NULL */
    bool ask_absent;   /* no live node could take it: send PLACE again, with `absent` known */
    bool recall;       /* after OFFERED: it was accepted in vain, tell the peer to let it go */
    bool claim_lost;   /* there were too many claims */
};

int runs_core_new(const struct runs_core_config *cfg, struct runs_core **ret); /* -ENOMEM */
struct runs_core *runs_core_free(struct runs_core *c);                         /* returns NULL */
/* One step; *fx is valid until the next one. */
void runs_core_step(struct runs_core *c, const struct runs_event *ev, struct runs_effects *fx);
uint64_t runs_core_deadline_ms(const struct runs_core *c);
struct job_core *runs_core_jobs(struct runs_core *c); /* for its readers */
/* The memory of the largest node, this one or a peer: one that drains may come back for it. */
uint64_t runs_core_largest(const struct runs_core *c);
/* False: not known. facts and images stay the core's. */
bool runs_core_peer(const struct runs_core *c, struct str name, struct runs_peer *ret);
size_t runs_core_peers_len(const struct runs_core *c);
/* Walks the peers in order of their names: *pos starts at 0. */
bool runs_core_peer_next(const struct runs_core *c, size_t *pos, struct runs_peer *ret);
/* Are all peers known that there are, as far as time tells? */
bool runs_core_settled(const struct runs_core *c, uint64_t now_ms);
/* Could this node or a known peer ever take such a run? verdict says why this one cannot. When they
 * all lack a volume or a device, which may come, the answer is yes, and verdict is ROUTE_NO_VOLUME
 * or ROUTE_NO_DEVICE; never else. */
bool runs_core_possible(struct runs_core *c, const struct route_request *request,
                        struct route_verdict *verdict);

/* Whom to ask for their present load before RUNS_EV_PLACE decides: the decision as it would be now
 * falls on a peer that has not been asked lately, or waits for such a peer's worker. Names into ret
 * (at most max, good until the next step); 0: nobody. */
size_t runs_core_to_probe(struct runs_core *c, const struct run *run,
                          const struct runs_event *place, size_t max, const char **ret);
/* Why nobody can, by this node's verdict: one sentence into dst[ERR_TEXT_MAX]. */
void runs_core_why_not(const struct route_verdict *v, const struct route_request *req, char *dst);

/* After a step: the next claim that a peer is to be told, made, renewed or ended. False: none. */
bool runs_core_claim_next(struct runs_core *c, char peer[RUN_NODE_CAP], struct peer_capacity *ret);

/* -- learning (core_learn.c) -- */

/* The learner stays the caller's and outlives the core; NULL: placement knows no times. */
void runs_core_set_learn(struct runs_core *c, struct route_learn *learn);
void runs_core_set_policy(struct runs_core *c, enum route_policy policy);
/* This node's workers, for the decisions that follow. Copied. */
void runs_core_set_workers(struct runs_core *c, const struct route_workers *workers);
/* What would be decided now for a run like this: as RUNS_EV_PLACE, without doing it. The arrays are
 * the core's, until the next step. */
void runs_core_what_if(struct runs_core *c, const struct run *run, struct route_request *request,
                       const struct runs_image *image, struct runs_effects *ret);

#endif
