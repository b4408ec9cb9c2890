/*
 * core - the pure core of the owner of runs. It combines the queue (agent/jobs) and placement
 * (agent/routing). The "shell" is the uv_*.c code that feeds it events and carries out its effects.
 *
 * The queue emits the effect PLACE. The shell responds with RUNS_EV_PLACE once it has loaded the
 * run's document. The core then chooses among this machine (agent/executor/capacity.h) and the
 * peers:
 *
 *   this machine  the capacity is reserved and the queue is notified; JOB_FX_LAUNCH follows
 *   a peer        the effect `offer`: the shell offers the run and reports the result with
 *                 RUNS_EV_OFFERED, which also updates the core's view of the peer's load. If the
 *                 peer accepted, the queue is notified. Otherwise the shell sends RUNS_EV_PLACE
 *                 again. After RUNS_TRIES_MAX offers the run waits
 *   no node       NO_ROOM: the run waits here. Capacity that becomes free here or at a peer wakes
 *                 the queue (`capacity_freed`)
 *
 * A run that has found no capacity for RUNS_CLAIM_MS claims capacity on one node (core_capacity.c).
 *
 * All other events are passed through to the queue.
 */
#ifndef AGENT_RUNS_CORE_CORE_H
#define AGENT_RUNS_CORE_CORE_H

#include "agent/executor/capacity.h"
#include "agent/jobs/jobs_core.h"
#include "agent/routing/cold.h"
#include "agent/routing/learn.h"
#include "agent/routing/routing.h"

enum {
    RUNS_PEERS_MAX = 4096,
    RUNS_PEER_IMAGES_MAX = 4096,
    RUNS_TRIES_MAX = 6,        /* offers of one run before it waits */
    RUNS_REFUSED_MIN_MS = 100, /* minimum pause before the next offer to a peer that refused */
    /* Maximum pause before the next offer to a peer that refused. Within these bounds the pause
     * lasts for the wait that the peer named, or until the peer's next load row arrives. */
    RUNS_REFUSED_MS = 1000,
    RUNS_UNREACHED_MS = 3000, /* pause before the next offer to a peer that could not be reached */
    RUNS_ANSWER_FRESH_MS = 500, /* the load in a peer's response counts as current for this long */
    /* The table may hold a load row back for so long, and dates it by its publication. */
    RUNS_ROW_HELD_MS = 1000,
    RUNS_WORKERS_FRESH_MS = 3000, /* a peer's row shows a change of its workers within this time */
    /* A run of priority 0 waits this long before it claims (reserves) capacity on a node; a run of
     * the highest priority waits a tenth of it. A run that is known to be long waits a tenth again.
     */
    RUNS_CLAIM_MS = 10000,
    RUNS_CLAIM_RENEW_MS = 500,
    RUNS_CLAIM_LEASE_MS = 3000,
    /* A claim that has not got its capacity moves to another node after this time, which doubles
     * with each move. */
    RUNS_CLAIM_MOVE_MS = 60000,
    /* Limit for the capacity claims of this node's runs. Further runs get a claim only when they
     * are among those that have waited longest. */
    RUNS_CLAIMS_MAX = 64,
};

struct runs_core;

struct runs_core_config {
    struct job_core_config jobs;
    struct capacity *capacity; /* this machine's capacity; the caller keeps ownership */
    /* For this long after the first RUNS_EV_CAPACITY, and after a peer has gone, more peers may be
     * about to appear. So during this time a run that no known node can take waits, and is not
     * refused. */
    uint64_t settle_ms;
    uint64_t scale_horizon_ms;
};

enum runs_peer_state { RUNS_PEER_ALIVE, RUNS_PEER_DRAINING, RUNS_PEER_GONE };

/* Flags for runs_peer.has, which say which groups of fields of struct runs_peer are set. That
 * struct describes another node; the core copies what it needs from it. */
enum { RUNS_PEER_HAS_LOAD = 1, RUNS_PEER_HAS_FACTS = 2, RUNS_PEER_HAS_IMAGES = 4 };

struct runs_peer {
    const char *name;           /* never this node's name */
    uint32_t id;                /* as in run.replica_nodes; set with RUNS_PEER_HAS_FACTS */
    enum runs_peer_state state; /* GONE: the core forgets the peer */
    unsigned has;
    struct facts_size size; /* set with RUNS_PEER_HAS_FACTS */
    uint64_t price_milli;   /* the same */
    const struct route_fact *facts;
    size_t facts_len;
    unsigned slots_free;  /* set with RUNS_PEER_HAS_LOAD, like the fields marked LOAD */
    struct facts_cpu cpu; /* LOAD */
    unsigned queued;      /* LOAD: runs in the peer's queue */
    uint64_t memory_free_bytes;
    unsigned polluters; /* LOAD: its runs that use much memory bandwidth */
    uint64_t wait_us;   /* the peer's estimate of the wait for a free slot */
    /* LOAD: cost of its cold starts; cold.runs is 0 if not published */
    struct route_cold_line cold;
    struct route_stock stock;            /* LOAD */
    const struct route_workers *workers; /* LOAD; NULL: the message lists no workers */
    uint64_t age_ms;
    const uint64_t *images; /* IMAGES: row_hash_image_digest() of the peer's images, in any order */
    size_t images_len;
};

enum runs_offer_end {
    RUNS_OFFER_ACCEPTED, /* `peer` has the peer's load if RUNS_PEER_HAS_LOAD is set */
    RUNS_OFFER_REFUSED,  /* `peer` has the peer's load, and the wait that it expects */
    RUNS_OFFER_UNREACHED /* the peer has certainly not accepted the run */
};

enum runs_event_type {
    /* job: an event that is passed to the queue. For a run on a peer, job.node and job.elsewhere
     * are set. */
    RUNS_EV_JOB,
    RUNS_EV_CAPACITY, /* the launcher has reported the capacity, or some became free here */
    RUNS_EV_PLACE,    /* job.id, job.attempt, request, image: the response to the effect PLACE */
    RUNS_EV_PEER,     /* peer: new information about a peer */
    RUNS_EV_PROBED,   /* peer.name and its load: the response to a worker's prestart */
    RUNS_EV_OFFERED,  /* job.id, job.attempt, request, peer.name, offered: an offer's result */
    RUNS_EV_CLAIM,    /* claim: a peer's run claims capacity here */
    RUNS_EV_CLAIMED,  /* job.id, peer.name, ready: a peer's response to a claim of this node */
};

/* An image, and its state on this node. */
struct runs_image {
    uint64_t hash;               /* row_hash_image_digest() */
    bool warm;                   /* a run of this image could start at once */
    bool here;                   /* the image is in this node's store, unpacked or not */
    struct route_cold_line cold; /* what cold starts of such an image cost here */
};

/* Whether a node that is missing or has left could take the run. Finding out is expensive, so the
 * shell does it only when the core sets `ask_absent`. */
enum runs_absent { RUNS_ABSENT_NONE, RUNS_ABSENT_UNKNOWN, RUNS_ABSENT_FITS };

struct runs_event {
    enum runs_event_type type;
    struct job_event job; /* now_ms and now_us are set in every event */
    struct route_request request;
    struct runs_image image;
    unsigned tries;          /* PLACE: how many offers of the run have just been refused */
    enum runs_absent absent; /* PLACE */
    const char *no_match;    /* PLACE: why no absent machine fits, if that says more; or NULL */
    struct runs_peer peer;
    enum runs_offer_end offered;
    const struct peer_capacity *claim;
    bool ready; /* CLAIMED: the claimed capacity is free */
};

struct runs_effects {
    struct job_effects jobs;
    bool capacity_freed; /* capacity became free: send JOB_EV_CAPACITY next */
    /* After RUNS_EV_PLACE: what was decided, with its inputs. The first candidate is this node. */
    bool decided;
    const struct route_candidate *candidates;
    const struct route_verdict *verdicts;
    size_t candidates_len;
    struct route_decision decision;
    struct route_turn turn; /* the request's, with what the core has added; an offer carries it */
    const char *offer;      /* the peer to offer the run to, or NULL */
    /* The node, perhaps this one, that should start a worker for the job's later runs; or NULL. */
    const char *start_ahead;
    bool ask_absent; /* no live node fits: send PLACE again, with `absent` filled in */
    bool recall;     /* after OFFERED: the attempt is no longer wanted, so cancel it at the peer */
    bool claim_lost; /* a run's claim on capacity was dropped because there were too many claims */
};

struct runs_core *runs_core_new(const struct runs_core_config *cfg);
struct runs_core *runs_core_free(struct runs_core *c); /* returns NULL */
/* Handles one event. *fx is valid until the next step. */
void runs_core_handle_event(struct runs_core *c, const struct runs_event *ev,
                            struct runs_effects *fx);
uint64_t runs_core_get_deadline_ms(const struct runs_core *c);
struct job_core *runs_core_get_queue(struct runs_core *c); /* the queue, for read-only use */
/* Sets the memory size of the largest machine that runs may wait for: an absent node or a pool's.
 */
void runs_core_set_absent_capacity(struct runs_core *c, uint64_t memory_bytes);
/* Returns the memory size of the largest node, this node included. Draining nodes count, because
 * they may resume, and so does the absent capacity. */
uint64_t runs_core_get_largest_capacity(const struct runs_core *c);
/* Gets what the core knows about a peer. Returns false if the peer is unknown. ret->facts and
 * ret->images remain owned by the core. */
bool runs_core_get_peer_state(const struct runs_core *c, struct str name, struct runs_peer *ret);
/* Says whether the peer's pool needs the peer. Placement heeds that only for a peer that leaves
 * when idle. An unknown peer is ignored. */
void runs_core_set_surplus(struct runs_core *c, struct str name, bool is_surplus);
/* A runner beyond its pool's maximum counts as draining, if it leaves when idle. */
void runs_core_set_excess(struct runs_core *c, struct str name, bool is_excess);
size_t runs_core_count_peers(const struct runs_core *c);
/* Iterates over the peers in the order of their names. Start with *pos = 0. */
bool runs_core_get_next_peer(const struct runs_core *c, size_t *pos, struct runs_peer *ret);
/* Has settle_ms passed, so that all existing peers can be assumed to be known? */
bool runs_core_is_peer_discovery_done(const struct runs_core *c, uint64_t now_ms);
/* Could this node or a known peer ever take such a run? If not, *verdict says why this node cannot.
 * If the nodes only lack a volume or a device, which may be added later, it returns true with the
 * verdict ROUTE_NO_VOLUME or ROUTE_NO_DEVICE; a true result has these verdicts in no other case. */
bool runs_core_can_any_node_run(struct runs_core *c, const struct route_request *request,
                                struct route_verdict *verdict);
enum runs_memory {
    RUNS_MEMORY_NO_OBSTACLE, /* a node has the memory free, or none fits for another reason */
    RUNS_MEMORY_HELD,        /* every node that is large enough has too little memory free */
    RUNS_MEMORY_TOO_LARGE,   /* live nodes could take the run only with least_bytes */
};
/* Says whether the request's memory keeps the run from starting. */
enum runs_memory runs_core_judge_memory(struct runs_core *c, const struct run *run,
                                        const struct route_request *request, uint64_t least_bytes);

/* Writes a sentence into dst[ERR_TEXT_MAX] that says why no node can take the run, based on this
 * node's verdict. */
void runs_core_explain_why_no_node_fits(const struct route_verdict *v,
                                        const struct route_request *req, char *dst);

/* Gets the next new, renewed or ended claim on capacity that has to be sent to a peer. Returns
 * false if there is none. Call it after a step. */
bool runs_core_next_claim_to_send(struct runs_core *c, char peer[RUN_NODE_CAP],
                                  struct peer_capacity *ret);

/* -- learning (core_learn.c) -- */

/* Sets the learned run times that placement uses; NULL: none. The caller keeps ownership of
 * `learn`, which must outlive the core. */
void runs_core_set_run_time_model(struct runs_core *c, struct route_learn *learn);
void runs_core_set_policy(struct runs_core *c, enum route_policy policy);
/* Copies the state of this node's workers, for the decisions that follow. */
void runs_core_set_workers(struct runs_core *c, const struct route_workers *workers);
/* Computes what RUNS_EV_PLACE would decide now for such a run, without acting on it. The arrays in
 * *ret belong to the core and are valid until the next step. */
void runs_core_preview_placement(struct runs_core *c, const struct run *run,
                                 struct route_request *request, const struct runs_image *image,
                                 struct runs_effects *ret);

#endif
