/*
 * uv_runs_internal - what the files of runs/ share.
 *
 * Only runs_process_event() steps the core, and never from inside another step: the result of an
 * effect is fed back to the core later, from the loop.
 */
#ifndef AGENT_RUNS_UV_RUNS_INTERNAL_H
#define AGENT_RUNS_UV_RUNS_INTERNAL_H

#include "agent/cluster/peer_msg.h"
#include "agent/cluster/uv_cluster.h"
#include "agent/executor/uv_executor.h"
#include "agent/executor/uv_learn.h"
#include "agent/runs/core/core.h"
#include "agent/runs/uv_runs.h"
#include "agent/supply/uv_supply.h"
#include "common/map.h"

enum {
    /* Limit for this node's runs in memory, and for their replication entries. It exceeds the
     * largest store.max_queued (10,000,000), because all accepted runs are loaded at a start, even
     * if that setting was lowered. */
    RUNS_MAX = 33554432,
    RUNS_REMOTES_MAX = 262144, /* runs with an attempt on a peer */
    RUNS_REQUESTS_MAX = 65536, /* API requests in flight */
};

struct runs {
    struct node *node;
    struct runs_core *core;
    const struct runs_above *above;
    struct ulid_gen ids;
    struct docs docs;             /* cache of the runs' documents, by run id */
    struct runs_claims *claims;   /* uv_claim.h */
    struct runs_firings *firings; /* uv_firing.h */
    struct scope_timer tick;
    struct scope_timer
        resume; /* polls until roster_may_resume_stored_runs() allows loading the stored runs */
    struct scope_defer settle;
    bool stepping;       /* inside runs_process_event() */
    bool capacity_freed; /* the queue is to be notified in the next round of the loop */
    bool stopping;       /* the process ends after this drain */
    bool drained;
    bool are_rows_confirmed; /* the members have what this node wrote until it had drained */
    uint64_t confirm_ms;     /* when they were asked for that; 0: not yet */
    void (*on_drained)(void *arg);
    void *drained_arg;
    /* Sends capacity claims after each step. A pointer, because uv_capacity.c calls
     * runs_process_event(). */
    void (*report_claims)(struct node *n);

    struct list placing;     /* uv_place.c: runs that are being placed */
    size_t placings_reading; /* entries of `placing` that wait for the store */
    /* an image whose inspection took too long; runs no longer wait for it */
    struct digest slow_image;
    struct {              /* uv_submit.c */
        struct list list; /* struct request */
        struct map by_token;
        uint64_t next_token;
        struct map submits;  /* submits that wait for the queue's STORE effect, by run id */
        struct map job_asks; /* pending reads of job documents from the store, by job name */
        struct docs jobs;    /* cache of each job's newest revision, by name */
        /* requests that wait for gossip to bring an unknown image or node */
        struct list gossip_waits;
    } requests;
    struct { /* uv_remote.c: this node's runs that have an attempt on a peer */
        struct list list;
        struct map by_run;
        /* struct end_wait: end reports that get their response once the end is durable */
        struct list end_waits;
        uint64_t check_ms; /* when the peers are next asked about their attempts */
    } remotes;
    struct runs_image_waits *image_waits; /* uv_image_waits.c */
    struct runs_decisions *decisions;     /* uv_explain.c */
    struct runs_retention *retention;     /* uv_retain.c */
    struct {                              /* uv_replaced.c */
        struct list list;
        size_t len;
    } replaced;
    struct { /* uv_batch.c */
        struct list list;
        struct map *by_id;
        struct watch *watch; /* watches all runs, while any batch is active */
        size_t forgetting;   /* refused lines whose record and payload are still being removed */
    } batches;
    struct runs_limits *limits;           /* uv_limits.c */
    struct runs_leases *leases;           /* uv_limits.h */
    struct runs_quotas *quotas;           /* uv_quota.c */
    struct runs_deadlocks *deadlocks;     /* uv_deadlock.c */
    struct runs_tombstones *tombstones;   /* uv_tombstones.c */
    struct runs_ended_twice *ended_twice; /* uv_ended_twice.c; NULL until a run has */

    struct runs_deleted_jobs *deleted_jobs; /* uv_deleted_job.c */
    struct list holds;                      /* uv_hold.c */
};

static inline struct job_core *get_run_queue(const struct node *n)
{
    return runs_core_get_queue(n->runs->core);
}

/* -- uv_step.c -- */
/* The results of a step that are left to the caller. The step's other effects were carried out. */
struct runs_outcome {
    char offer[RUN_NODE_CAP];       /* the peer to offer the run to; "": none */
    char start_ahead[RUN_NODE_CAP]; /* as in struct runs_effects; "": none */
    struct route_turn turn;         /* as in struct runs_effects */
    bool ask_absent;                /* as in struct runs_effects */
    bool recall; /* the accepted attempt is no longer wanted, so cancel it at the peer */
};
/* Passes one event to the core, and carries out the effects. Sets the current times in *ev first.
 */
struct runs_outcome runs_process_event(struct node *n, struct runs_event *ev);
void runs_process_job_event(struct node *n, struct job_event *ev);
void runs_schedule_capacity_check(struct node *n);
void runs_on_capacity_freed(struct node *n);

/* -- uv_volumes.c -- */
/* Sets request->differing_mount. Only requirements about node.name narrow the compared nodes. */
void runs_mark_differing_volume(const struct node *n, struct route_request *request);
/* Records in the shared table which of this node's writable volumes have data. */
void runs_record_volume_homes(struct node *n);
/* Copies the name of a writable volume whose data no other node has, or "". */
void runs_find_sole_volume(const struct node *n, char dst[NEEDS_NAME_CAP]);

/* -- uv_absent.c -- */
/* Returns the name of a missing or departed node that could take such a run, or NULL. */
const char *runs_find_fitting_absent_node(const struct node *n,
                                          const struct route_request *request);
/* The same for a pool. A pool that can grow is preferred. */
const char *runs_find_fitting_pool(const struct node *n, const struct route_request *request);
/* Does the run have a requirement on `pool` that a node without a pool fails? */
bool runs_does_ask_for_pool(const struct route_request *request);
bool runs_could_absent_machine_take(const struct node *n, const struct route_request *request);
bool runs_can_fitting_pool_grow(const struct node *n, const struct route_request *request);
/* For a run that nothing fits. If it requires a remembered pool, writes what that pool's machine
 * lacks, in ERR_TEXT_MAX bytes, and returns true. */
bool runs_explain_unfit_pool(const struct node *n, const struct route_request *request, char *why);
/* The same, but otherwise explains `own`, the verdict on this node. */
void runs_explain_no_match(const struct node *n, const struct route_verdict *own,
                           const struct route_request *request, char *why);

/* -- uv_capacity.c -- */
void runs_send_capacity_claims(struct node *n);

/* -- uv_pause.c -- */
int runs_watch_pause_rows(struct node *n);
void runs_drop_batch_pause(struct node *n, const struct run *run);
/* If the run's job or batch is paused, says so in run->detail. */
void runs_explain_pause(const struct node *n, struct run *run);
/* Removes the pause of a job that was deleted. */
void runs_drop_job_pause(struct node *n, const char *job);
bool runs_is_job_held(const struct node *n, const char *job); /* see uv_hold.c */
bool runs_is_job_paused_or_held(const struct node *n, const char *job);
/* Tells the queue whether the job is paused or held now. */
void runs_update_queue_pause(struct node *n, const char *job);

/* -- uv_deleted_job.c, uv_deleted_job_row.c -- */
#define RUNS_DELETED_JOB_SUFFIX ":deleted" /* of the row's key */
#define RUNS_DELETED_JOB_DETAIL "its job was deleted while it was paused"
int runs_deleted_jobs_start(struct node *n);
void runs_deleted_jobs_tick(struct node *n);
int runs_write_deleted_job_row(struct node *n, const char *job, struct runs_deleted_job deleted);
/* Call for a run that a user retries or repeats: an earlier deletion of its job does not cancel it.
 */
void runs_spare_from_deletion(const struct node *n, struct run *run);
/* Must this run or batch start no further attempt, because its job was deleted while paused? */
bool runs_is_cancelled_by_deletion(const struct node *n, const struct run *run);
/* Makes the next tick cancel such runs. */
void runs_schedule_deleted_job_search(struct node *n);

/* -- uv_hold.c -- */
enum { RUNS_HOLD_MS = 10000 };
struct runs_hold {
    struct list link; /* in runs.holds */
    struct scope_hook unlink;
    struct node *node;
    struct scope_timer lapse;
    bool awaits_cancel; /* a member has asked for it, and its cancel has not arrived yet */
    char job[RUN_JOB_CAP];
};
/* This node starts no run of the job until runs_end_hold(). A hold that a member has asked for
 * passes to the caller. */
struct runs_hold *runs_hold_job(struct node *n, const char *job);
void runs_end_hold(struct runs_hold *h);
/* Makes the members hold the job until their cancel of its runs, for RUNS_HOLD_MS at most. Calls fn
 * from the loop when all have responded or timed out. */
void runs_hold_job_at_members(struct node *n, struct scope *scope, const char *job,
                              void (*fn)(void *arg), void *arg);

/* -- uv_batch.c -- */
void runs_batches_init(struct node *n);
void runs_batches_tick(struct node *n);
/* Is this a run of a batch that is cancelling its runs? */
bool runs_is_cancelled_by_batch(const struct node *n, const struct run *run);
/* Handles JOB_FX_PLACE for a batch: starts it on this node. */
void runs_start_batch(struct node *n, const struct run *run);
/* Returns how many runs of this run's batch could start now, with lines that are not runs yet; 0 if
 * the run belongs to no batch of this node. */
uint32_t runs_batch_count_waiting(const struct node *n, const struct run *run);
/* resumes a batch after a restart or a failover */
void runs_batch_recover(struct node *n, const struct run *run);
/* Cancels an active batch and its runs. Returns false if there is no such batch. */
bool runs_batch_stop(struct node *n, struct ulid id);
void runs_stop_tracking_batch(struct node *n, struct ulid id);
/* Ends the attempt of an active batch as lost. Does nothing for any other run. */
void runs_abandon_batch(struct node *n, struct ulid id, const char *detail);
/* The two functions below add to the demand for autoscalers (uv_demand.c): the batch lines that are
 * not runs yet, and the runs that are being placed. */
struct job_demand;
void runs_add_batch_resource_demand(struct node *n, struct job_demand *d);
void runs_add_placement_demand(const struct node *n, struct job_demand *d);
void runs_batch_add_progress_to_record(const struct node *n,
                                       struct run *run); /* adds the batch's progress to *run */

/* -- uv_place.c -- */
/* Describes what a node must have for the run: by its document, its volumes and its image. *ret
 * points into `texts`, the run and the job. */
void runs_make_route_request(struct node *n, const struct run *run, const struct job *job,
                             struct str texts[CAPACITY_TEXTS_MAX], struct route_request *ret);
/* Handles JOB_FX_PLACE. */
void runs_place_run(struct node *n, const struct run *run);
/* Handles JOB_FX_LAUNCH, which follows the decision to place the run on this node. */
void runs_launch_placed_run(struct node *n, const struct run *run);
void runs_init_placements(struct node *n);
/* Abandons the placement of a run that another node owns now. */
void runs_cancel_placement(struct node *n, struct ulid id);
/* Places the run again after an offer has failed. */
struct runs_placing;
void runs_retry_placement(struct runs_placing *p);
void runs_end_placement(struct runs_placing *p); /* a peer has accepted the run; frees p */

/* -- uv_submit.c -- */
void runs_requests_init(struct node *n);
void runs_requests_free(struct node *n);
void runs_detach_request_callbacks(struct node *n, const void *arg);
void runs_store_and_replicate_new_run(struct node *n, const struct job_effect *fx);
void runs_respond_to_request(struct node *n, const struct job_effect *fx);
void runs_retry_waiting_submits(struct node *n); /* retries the submits that wait for gossip */
/* Drops the cached document of a job that has a new revision or was deleted. */
void runs_drop_cached_document(struct node *n, struct str name);

/* -- uv_remote.c: this node's runs that have an attempt on a peer -- */
enum runs_remote_state { REMOTE_OFFERED, REMOTE_TAKEN };

struct runs_remote {
    struct list link;
    struct scope_hook unlink;
    struct node *node;
    struct ulid id; /* the run's id, and the key in remotes.by_run */
    uint32_t epoch, attempt;
    /* The epoch before a reclaim, or 0. The peer reports under it until it gets the new epoch. */
    uint32_t former_epoch;
    char peer[RUN_NODE_CAP];
    enum runs_remote_state state;
    bool started;
    bool stop;         /* the attempt is to be stopped; the cancel is repeated until it ends */
    bool ending;       /* the attempt's end is being stored */
    bool held;         /* the run is being handed over, so the next owner is to get its end */
    uint64_t heard_ms; /* when the peer last confirmed the attempt, or was asked about it */
    /* The peer has not confirmed this owner's epoch yet, and would not report a cancelled end. */
    bool is_adopting;
    uint64_t missing_ms;          /* since when the peer is not a live member; 0 while it is */
    struct peer_call *offer;      /* only in REMOTE_OFFERED */
    struct runs_placing *placing; /* only in REMOTE_OFFERED */
    uint64_t memory_bytes;
    uint32_t cores_milli;
    struct route_turn turn;       /* as offered */
    struct run_progress progress; /* from the peer's last report */
};
void runs_offer_run_to_peer(struct node *n, struct runs_placing *p, const struct run *run,
                            const struct job *job, struct str payload,
                            const struct runs_outcome *to);
struct runs_remote *runs_find_remote_attempt(const struct node *n, struct ulid id);
/* Cancels an attempt on a peer. Returns false if no peer has that attempt. */
bool runs_stop_remote_attempt(struct node *n, struct ulid id, uint32_t attempt);
/* Tracks the run's attempt if the record says that it is on a peer. For a stored record, call
 * before JOB_EV_RECOVERED. */
void runs_recover_remote_attempt(struct node *n, const struct run *run);
/* Call when `peer` says that it executes an attempt. If the run is still queued here, because a
 * crash kept the placement out of the store, records the placement and tracks the attempt. */
void runs_restore_placement(struct node *n, struct str peer, const struct peer_about *about);
/* Handles JOB_FX_ENDED: tells the executors that wait for it that the run's end is durable. */
void runs_remote_on_run_ended(struct node *n, const struct run *run);
void runs_remote_on_peer_gone(struct node *n, const char *peer);
void runs_check_remote_attempts(struct node *n);
/* After a failover: tracks the attempt on run->node, and sends that node the new epoch at the next
 * tick. */
void runs_adopt_remote_attempt(struct node *n, const struct run *run);
/* After a reclaim: sends the run's new epoch to the peer that has its attempt, if there is one. */
void runs_renew_remote_attempt_epoch(struct node *n, const struct run *run);
/* Stops tracking the attempt of a run that another node owns now. The peer will report to that
 * node. */
void runs_untrack_remote_attempt(struct node *n, struct ulid id);

/* -- uv_locate.c -- */
/* Receives the result of runs_locate_run(). `name` is a node, or "" for this node.
 *   a run, and a name   the best record that was found, and the node to ask about the run
 *   no run, no name     no node has the run
 *   no run, but a name  that node may have the run, but is silent or missing */
typedef void runs_locate_fn(void *arg, const char *name, const struct run *run);
/* Finds the node that has a run. All members are asked if this node has no current record. */
void runs_locate_run(struct node *n, struct scope *scope, struct ulid id, runs_locate_fn *fn,
                     void *arg);
/* Asks all members about a run of this node. fn gets `own`, unless a member's record wins. */
void runs_find_winning_record(struct node *n, struct scope *scope, const struct run *own,
                              runs_locate_fn *fn, void *arg);
/* Returns the error for a result without a run. `what` names the run, such as "run's batch". */
struct answer_error runs_describe_unfound_run(const struct node *n, const char *what,
                                              const char *name);
/* Like runs_locate_run(), for a repeated request that will get this run as its response. If fn gets
 * a name but no run, the run is still being accepted and may yet be refused, or a live member is
 * silent. With awaits_missing that is also the result if missing nodes may have all its copies. */
void runs_locate_accepted_run(struct node *n, struct scope *scope, struct ulid id,
                              bool awaits_missing, runs_locate_fn *fn, void *arg);

/* Is this node in a cluster whose nodes it may not all know yet, because it has just started or a
 * peer has just gone? */
bool runs_may_have_undiscovered_nodes(struct node *n);
/* An owner's response to POST /v1/peer/where while it has neither accepted nor refused the run. */
#define RUNS_ACCEPTING "accepting"

/* -- replicas/uv_compare.c -- */
/* Is this a run from the store that may have ended since the disk's backup or snapshot? */
bool runs_is_stored_run_held(const struct node *n, struct ulid id);

/* -- uv_claim.c -- */
/* The result of claiming a key:
 *   ANSWER_OK, run NULL   only for a look-up: the key has no run
 *   ANSWER_OK and a run   an equal request has already created that run
 *   ANSWER_KEY_REUSED     a different request has used the key
 *   ANSWER_KEY_IN_FLIGHT  the key is claimed for a run that cannot be found yet
 *   ANSWER_STARTING       no arbiter could be reached */
typedef void runs_claim_fn(void *arg, enum answer_code code, const struct run *run);
/* The caller has to create the key's run. `id` differs from the one that it asked for if an earlier
 * request has claimed the key, and its run is nowhere to be found. */
typedef void runs_claim_won_fn(void *arg, struct ulid id, int64_t claimed_us);
/* Claims an idempotency or event key for `run` in the whole cluster. Returns false, and calls
 * neither function, if this node is alone: then its own store knows all keys. */
bool runs_claim_key(struct node *n, struct scope *scope, struct str key, const struct run *run,
                    runs_claim_won_fn *won, runs_claim_fn *fn, void *arg);
void runs_claim_drop(struct node *n, struct str key, struct ulid run, int64_t at_us);

/* -- uv_claim_move.c -- */
/* Does a request here hold a key for that run, or ask the arbiters for one? */
bool runs_claim_is_pending(const struct node *n, struct ulid run);
void runs_claims_init(struct node *n);
void runs_rebalance_claims(struct node *n);
void runs_claims_on_member_joined(struct node *n);
/* Has every claimed key that this node knows reached its arbiters, the nodes that the current
 * roster names to record that key? */
bool runs_are_claims_replicated(struct node *n);

/* -- uv_image_waits.c -- */
void runs_image_waits_init(struct node *n, uint64_t k0, uint64_t k1);
void runs_image_waits_tick(struct node *n);
/* Records an attempt that could not get its image, and is retried for free. */
void runs_note_image_failure(struct node *n, const struct run *attempt);
void runs_end_image_wait(struct node *n, const struct run *run); /* the run has got its image */
/* Must the run wait before it is placed? If so, it becomes the run that the problem names. */
bool runs_hold_for_image(struct node *n, const struct run *run);
/* Returns true, with a sentence, if the run is being held back. */
bool runs_explain_image_wait(const struct node *n, const struct run *run, struct buf *out);
void runs_report_image_waits(struct node *n, const struct problem_sink *sink, struct run *scratch);

/* -- uv_waits.c -- */
/* Returns what a queued run waits for. If that is a limit, dst gets a sentence; otherwise "". */
enum run_waits runs_explain_wait(const struct node *n, const struct run *run,
                                 char dst[RUN_DETAIL_CAP]);
/* Fills in a queued run's waits_for and detail, before its record is sent to a client. */
void runs_set_wait_detail(const struct node *n, struct run *run);

/* -- uv_quota.c: limits that all jobs with a prefix share -- */
/* Returns the limits of the job's quota on active runs, memory and disk; QUOTA_NONE: no limit. */
struct job_amount runs_quota_get_limits(const struct node *n, const char *job);
/* Caps a learned memory limit (one that no document set) at the quota and at sandbox.memory_max. */
void runs_quota_cap_learned_memory(const struct node *n, struct run *run);
/* The first function says whether the run needs more than its whole quota, the second whether the
 * job's quota has reached its limit of waiting runs. If so, they write a sentence into dst. */
bool runs_is_larger_than_quota(const struct node *n, const struct run *run,
                               char dst[RUN_DETAIL_CAP]);
bool runs_quota_is_full(const struct node *n, const char *job, char dst[RUN_DETAIL_CAP]);

/* -- uv_ended_twice.c -- */
/* Counts a record whose end has lost in a merge (v->doubled), and lists it as a problem. */
struct job_replica;
void runs_note_merged_end(struct node *n, const struct job_replica *v);

/* -- uv_explain.c -- */
void runs_decisions_init(struct node *n);
void runs_decisions_free(struct node *n);
void runs_decision_keep(struct node *n, const struct runs_event *ev, const struct runs_effects *fx);

/* -- uv_retain.c: ended runs beyond retention, and their files -- */
void runs_retention_init(struct node *n);
void runs_delete_next_expired_runs(struct node *n);
void runs_retention_on_run_ended(struct node *n, const struct run *run);
enum { RUNS_OVERFLOW_TEXT_CAP = 448 };
/* Does the job hold so much of the disk that its new runs are refused? The runs of a batch that has
 * been accepted are held up only if the disk cannot take them. */
bool runs_find_overflow(const struct node *n, const char *job, bool is_of_batch,
                        char why[RUNS_OVERFLOW_TEXT_CAP]);
void runs_retention_remove_files(struct node *n, const struct job_store_gone *gone, size_t len);
/* The same for runs that retention has deleted, whose idempotency keys may still hold. */
void runs_retention_clean_up(struct node *n, const struct job_store_gone *gone, size_t len);
/* Removes the files of a replica that the store has dropped. */
void runs_retention_drop_replica(struct node *n, const struct run *run);

/* -- uv_rows.c: reads the peers' rows, and publishes this node's load -- */
int runs_watch_peer_rows(struct node *n);
void runs_replay_member_rows(struct node *n, struct str name);
enum runs_peer_state runs_find_peer_state(const struct member *m);
void runs_publish_node_load(struct node *n);
/* Tells placement which runners the pools' last decision does not need. */
void runs_mark_surplus_runners(struct node *n);

/* -- uv_probe.c -- */
/* Describes the load in a peer's response for the core. The result points into *a. */
struct runs_peer runs_describe_answered_load(const char *peer, const struct peer_answer *a);
/* Sets request->has_worker. If the job has a worker, also gives the core this node's workers. */
void runs_add_workers_to_placement(struct node *n, const struct job *job,
                                   struct route_request *request);

#endif
