/* core_internal - the state and functions that the core*.c files share. */
#ifndef AGENT_RUNS_CORE_CORE_INTERNAL_H
#define AGENT_RUNS_CORE_CORE_INTERNAL_H

#include "agent/runs/core/core.h"
#include "common/rng.h"

enum { RUNS_AHEAD_JOBS = 64 };

struct runs_placement; /* core_placements.c */

struct runs_core_peer {
    struct runs_peer p; /* its facts, images and workers point to memory that this struct owns */
    uint64_t seen_ms;   /* when the load in `p` was measured */
    /* The load in the peer's last response. It is kept apart from `p`, because the peer sends its
     * load row again only when the row changes. */
    struct runs_peer answered;
    uint64_t answered_ms; /* when that response arrived; 0: none is valid */
    uint64_t blocked_ms;  /* the peer gets no offers before this time */
    bool lets_pass;       /* but for those of runs that pass: it has refused only an ordinary run */
    /* When a run of this node last freed disk or devices there; 0 after a refusal. */
    uint64_t stock_freed_ms;
    bool is_surplus;
    bool is_excess;
    struct route_workers workers; /* as in the peer's load row */
    /* The peer's workers as seen since its last load row: in a response, or from the end of
     * a run on the peer. */
    struct route_workers fresh_workers;
    uint64_t fresh_workers_ms; /* when fresh_workers was last updated; 0: never */
    uint64_t fresh_whole_ms; /* when the whole list was updated; a run's end updates only one job */
    struct runs_placement *placements; /* this node's runs that were placed on the peer */
    struct route_fact *facts;
    char *facts_text; /* what the facts' strings point into */
    uint64_t *images; /* sorted */
    char name[RUN_NODE_CAP];
    struct facts_class class_of; /* the node class, derived from the facts */
};

struct runs_capacity_claim; /* core_capacity.c */

struct runs_core {
    struct job_core *jobs;
    struct capacity *capacity; /* owned by the caller */
    uint64_t now_ms;
    uint64_t settle_ms; /* as configured */
    uint64_t scale_horizon_ms;
    uint64_t settled_ms; /* when settle_ms is over; 0 before the first RUNS_EV_CAPACITY */
    uint64_t wanted_ms;  /* until this time a queued run may want the next free capacity here */
    int64_t now_us;      /* wall clock */
    struct runs_core_peer **peers; /* sorted by name */
    size_t peers_len, peers_cap;
    uint64_t absent_memory_bytes;
    struct route_learn *learn; /* owned by the caller; may be NULL */
    enum route_policy policy;
    struct route_workers workers;      /* of this node */
    struct rng rng;                    /* for placement's random draws and tie-breaks */
    struct runs_placement *placements; /* runs of batches that were placed on this node */
    /* Paces the requests to start a worker ahead. The hash of the job's name selects the entry. */
    struct runs_ahead {
        uint32_t job_and_node; /* a hash */
        uint64_t first_ms, next_ms;
    } ahead[RUNS_AHEAD_JOBS];
    struct runs_capacity_claim *claims[RUNS_CLAIMS_MAX]; /* claims of this node's runs */
    size_t claims_len;
    struct ulid claim_first; /* the run that the queue was told to place first */
    struct {
        struct ulid run;
        char peer[RUN_NODE_CAP];
        /* ended claims whose peers still have to be told; if this is full, further ones just expire
         */
    } ended[RUNS_CLAIMS_MAX];
    size_t ended_len;
    /* The inputs and results of the last decision, with space for this node and all peers. */
    struct route_candidate *candidates;
    struct route_verdict *verdicts;
};

/* Fills candidates[1 …] with the peers; the caller fills candidates[0], which is this node. Returns
 * the number of candidates including this node. image_bytes is 0 if the size is unknown. */
size_t runs_core_list_candidates(struct runs_core *c, uint64_t image, uint64_t image_bytes);
/* Fills in the classes and learned times of candidates[0 … len - 1], and the policy of *req. `run`
 * is NULL for a decision that is about no particular job. */
void runs_core_predict_costs(struct runs_core *c, const struct run *run, struct route_request *req,
                             size_t len);
/* Makes, moves or ends the run's claim on capacity (core_capacity.c). Call it when the run has
 * found no capacity among the candidates. */
void runs_core_update_unplaced_run_claim(struct runs_core *c, const struct run *run,
                                         const struct route_request *req, struct runs_effects *fx);
/* Adds the capacity that a peer keeps ready for this run to that peer's candidate. The peer does
 * not publish claimed capacity as free. */
void runs_core_add_claimed_capacity(struct runs_core *c, struct ulid run, size_t len);
void runs_core_on_claim_answer(struct runs_core *c, struct ulid run, const char *peer, bool ready);
/* Ends and renews claims. Returns true if the queue should try to place runs again. */
bool runs_core_claims_tick(struct runs_core *c);
uint64_t runs_core_get_claims_deadline_ms(const struct runs_core *c);
void runs_core_free_claims(struct runs_core *c);
/* Records that the run goes to this candidate, and reserves its capacity in this node's view of a
 * peer (core_placements.c). */
void runs_core_record_placement(struct runs_core *c, const struct run *run,
                                const struct route_request *req, size_t candidate);
/* Records that the peer has accepted the run, so that the loads that it reports include the run. */
void runs_core_confirm_placement(struct runs_core_peer *p, struct ulid run);
/* Reserves the capacity of the unanswered offers to the peer in a load that it has just reported.
 */
void runs_core_reserve_open_offers(const struct runs_core *c, const struct runs_core_peer *p,
                                   struct runs_peer *load);
/* Gives a run's capacity back to this node's view of the peer. cores_milli is used if the placement
 * was not recorded. */
void runs_core_end_placement(struct runs_core *c, struct runs_core_peer *p, struct ulid run,
                             uint64_t memory_bytes, uint32_t cores_milli);
/* Counts the other active runs of the run's batch into candidates[0 … len - 1]. */
void runs_core_count_batch_placements(struct runs_core *c, const struct run *run, size_t len);
void runs_core_release_placements(struct runs_placement **list);
/* Adds to req->turn what was learned and what the queue knows (core_turn.c). The candidates have
 * their predictions. */
void runs_core_describe_turn(struct runs_core *c, const struct run *run, struct route_request *req,
                             size_t len);
/* Sets wait_us of the candidates without room by the run's place in the queue. This is slow. */
void runs_core_predict_wait(struct runs_core *c, const struct run *run,
                            const struct route_request *req, size_t len);
/* Records that the last decision, among `len` candidates, sends the run to candidates[chosen]. */
void runs_core_record_chosen_node(struct runs_core *c, const struct run *run,
                                  const struct route_request *req, size_t chosen, size_t len);
/* Adds the measurements of an attempt that has ended on a peer to what was learned about its job,
 * without waiting until the peer publishes them in the shared table. */
void runs_core_record_peer_measurements(struct runs_core *c, const struct run *run,
                                        const struct runs_core_peer *peer,
                                        const struct job_result *result);
void runs_core_peers_init(struct runs_core *c);
struct runs_core_peer *runs_core_peer_find(const struct runs_core *c, struct str name);
/* Handles RUNS_EV_PEER. Returns true if the peer may have more free capacity than before. */
bool runs_core_update_peer(struct runs_core *c, const struct runs_peer *p);
/* Takes the load and the workers from a peer's response. */
void runs_core_apply_answered_load(struct runs_core *c, const struct runs_peer *p);
/* Marks the job's worker on the peer as idle, because it has just finished a run. */
void runs_core_peer_set_idle_workers(const struct runs_core *c, struct runs_core_peer *p,
                                     struct str job);
void runs_core_free_peers(struct runs_core *c);

#endif
