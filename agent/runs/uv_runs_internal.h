/*
 * uv_runs_internal - what the files of runs/ share.
 *
 * The core is stepped from one place, runs_step(), and never from inside a step: what an effect
 * asks for is answered later, from the loop.
 */
#ifndef AGENT_RUNS_UV_RUNS_INTERNAL_H
#define AGENT_RUNS_UV_RUNS_INTERNAL_H

#include "agent/cluster/peer_msg.h"
#include "agent/cluster/uv_cluster.h"
#include "agent/executor/uv_executor.h"
#include "agent/executor/uv_learn.h"
#include "agent/runs/core.h"
#include "agent/runs/uv_runs.h"
#include "agent/supply/uv_supply.h"
#include "common/map.h"

enum {
    /* Runs of ours in memory, and what others have to know of them: store.max_queued has 10,000,000
     * at most, and whatever was accepted comes back after a start, though it is less now. */
    RUNS_MAX = 33554432,
    RUNS_REMOTES_MAX = 262144, /* runs that peers have */
    RUNS_REQUESTS_MAX = 65536, /* API calls without an answer yet */
};

struct runs {
    struct node *node;
    struct runs_core *core;
    const struct runs_above *above;
    struct ulid_gen ids;
    struct docs docs;           /* by run */
    struct runs_claims *claims; /* uv_claim.h */
    struct scope_timer tick;
    struct scope_timer resume; /* until the roster lets the stored runs be read */
    struct scope_defer settle;
    bool stepping;       /* inside runs_step() */
    bool capacity_freed; /* to be told in the next round */
    bool stopping;       /* the process ends after this drain */
    bool drained;
    void (*on_drained)(void *arg);
    void *drained_arg;
    void (*report_claims)(
        struct node *n); /* after each step; uv_capacity.c steps the core itself */

    struct list placing;      /* uv_place.c: runs that wait for what placement has to know */
    uint64_t placings;        /* so many were there */
    size_t placings_reading;  /* of them, those that wait for the store */
    struct digest slow_image; /* no run waits any more for what its programs need */
    struct {                  /* uv_submit.c */
        struct list list;     /* struct runs_request */
        struct map by_token;
        uint64_t next_token;
        struct map submits;       /* those that wait for the queue to store them, by run id */
        struct map job_asks;      /* jobs that the store is asked for, by name */
        struct docs jobs;         /* by name: the newest revision */
        struct list gossip_waits; /* for news of an image or a node that is not known yet */
    } requests;
    struct { /* uv_remote.c: runs of ours that peers have */
        struct list list;
        struct map by_run;
        struct list end_waits; /* struct query: answered when that run's end is durable */
        uint64_t check_ms;     /* the next look at what peers have of ours */
    } remotes;
    struct { /* uv_replication.c: what others have to know of our runs */
        struct list list;
        struct map by_run;
        size_t pending; /* of ended runs */
        bool changed;   /* the replica loop has to walk the store again */
        /* Copying knows neither the queue's effects nor take-overs. It reports to these: */
        void (*on_event)(struct node *n, struct job_event *ev);       /* STORED, HOLDERS */
        void (*on_refused)(struct node *n, const struct run *stands); /* another record stands */
        /* The failover calls the queue's effects, which answer cancels. So cancels use these: */
        void (*take_over)(struct node *n, struct ulid id);
        bool (*is_taking_over)(const struct node *n, struct ulid id);
    } copies;
    struct { /* uv_ahead.c: payloads whose records are to follow */
        struct list list;
        size_t len;
    } ahead;
    struct { /* uv_send.c */
        struct list list;
        struct scope_defer now;
        struct scope_timer late;
        uint64_t sweep_ms; /* when idle senders are freed next */
    } senders;
    struct runs_failovers *failovers; /* uv_failover.c */
    struct runs_repair *repair;       /* uv_repair.c */
    struct runs_leave *leave;         /* uv_leave.c; NULL: the node is not leaving */
    struct runs_decisions *decisions; /* uv_explain.c */
    struct runs_retention *retention; /* uv_retain.c */
    struct {                          /* uv_replaced.c */
        struct list list;
        size_t len;
    } replaced;
    struct { /* uv_batch.c */
        struct list list;
        struct watch *watch; /* of all runs, while there is a batch */
        size_t forgetting;   /* refused lines whose record and payload are still being removed */
    } batches;
    struct runs_limits *limits; /* uv_limits.c */
    struct runs_leases *leases; /* uv_limits.h */
    struct runs_quotas *quotas; /* uv_quota.c */
};

static inline struct job_core *queue_of(const struct node *n)
{
    return runs_core_jobs(n->runs->core);
}

/* -- uv_step.c -- */
/* What a step said besides its effects, which were carried out. */
struct runs_outcome {
    char offer[RUN_NODE_CAP]; /* ask this peer; "": nobody */
    bool ask_absent;          /* as in struct runs_effects */
    bool recall;              /* it was accepted in vain: tell the peer to let it go */
};
struct runs_outcome runs_step(struct node *n, struct runs_event *ev); /* sets the times */
void runs_step_job(struct node *n, struct job_event *ev);
void runs_settle_later(struct node *n);
void runs_capacity_freed(struct node *n);

/* -- uv_absent.c -- */
/* The name of a missing or departed node that could take such a run; NULL: there is none. */
const char *runs_absent_fit(const struct node *n, const struct route_request *request);

/* -- uv_capacity.c -- */
void runs_capacity_publish(struct node *n);

/* -- uv_pause.c -- */
int runs_pause_start(struct node *n);
void runs_pause_ended(struct node *n, const struct run *run);
void runs_pause_say(const struct node *n, struct run *run); /* what a waiting run waits for */
void runs_pause_drop(struct node *n, const char *job);      /* there is no such job any more */

/* -- uv_batch.c -- */
void runs_batches_init(struct node *n);
void runs_batches_tick(struct node *n);
void runs_batch_place(struct node *n, const struct run *run);   /* JOB_FX_PLACE */
void runs_batch_recover(struct node *n, const struct run *run); /* of an earlier life or owner */
bool runs_batch_stop(struct node *n, struct ulid id);           /* False: there is no such batch */
void runs_batch_let_go(struct node *n, struct ulid id);
/* For uv_demand.c: the lines that are no runs yet; the runs that are being placed. */
struct job_demand;
void runs_batches_demand(struct node *n, struct job_demand *d);
void runs_place_demand(const struct node *n, struct job_demand *d);
void runs_batch_say(const struct node *n, struct run *run); /* how far it is */

/* -- uv_place.c -- */
/* JOB_FX_PLACE. */
void runs_place(struct node *n, const struct run *run);
/* JOB_FX_LAUNCH: the run was placed here just now. */
void runs_place_launch(struct node *n, const struct run *run);
void runs_place_init(struct node *n);
/* It is somebody else's. */
void runs_place_let_go(struct node *n, struct ulid id);
/* An offer came to nothing: the run is placed again. */
struct runs_placing;
void runs_place_again(struct runs_placing *p);
void runs_placed(struct runs_placing *p); /* a peer has it; frees p */

/* -- uv_submit.c -- */
void runs_requests_init(struct node *n);
void runs_requests_free(struct node *n);
void runs_requests_forget(struct node *n, const void *arg);
void runs_fx_accept(struct node *n, const struct job_effect *fx);
void runs_fx_answer(struct node *n, const struct job_effect *fx);
void runs_submits_tick(struct node *n); /* tries the submits again that wait for gossip */
/* There is another revision of the job, or none any more: what is known of it is forgotten. */
void runs_job_changed(struct node *n, struct str name);

/* -- uv_remote.c: runs of ours that peers have -- */
enum runs_remote_state { REMOTE_OFFERED, REMOTE_TAKEN };

struct runs_remote {
    struct list link;
    struct scope_hook unlink;
    struct node *node;
    struct ulid id; /* the map's key */
    uint32_t epoch, attempt;
    char peer[RUN_NODE_CAP];
    enum runs_remote_state state;
    bool started;
    bool stop;                    /* it is to end: told again until it does */
    bool ending;                  /* its end is being written down */
    bool held;                    /* the run is being handed over: its end is the next owner's */
    uint64_t heard_ms;            /* when the peer last said that it has it */
    uint64_t missing_ms;          /* since when the peer is no member; 0: it is one */
    struct peer_call *offer;      /* OFFERED */
    struct runs_placing *placing; /* OFFERED */
    uint64_t memory_bytes;
    uint32_t cores_milli;
    struct run_progress progress; /* as the peer has told it last */
};
void runs_remote_offer(struct node *n, struct runs_placing *p, const struct run *run,
                       const struct job *job, struct str payload, const char *peer);
struct runs_remote *runs_remote_find(const struct node *n, struct ulid id);
/* False: no peer has it. */
bool runs_remote_stop(struct node *n, struct ulid id, uint32_t attempt);
/* Before RECOVERED: the run is on another node, as far as the store knows. */
void runs_remote_recover(struct node *n, const struct run *run);
void runs_remote_ended(struct node *n, const struct run *run); /* JOB_FX_ENDED */
void runs_remote_peer_gone(struct node *n, const char *peer);
void runs_remote_tick(struct node *n);
void runs_remote_forget(struct node *n, const void *arg);
/* The attempt is at run->node, under its new epoch: it is asked at once. */
void runs_remote_adopt(struct node *n, const struct run *run);
/* The run is somebody else's: what a peer has of it reports there. */
void runs_remote_drop(struct node *n, struct ulid id);

/* -- uv_locate.c -- */
/* name: who to ask for the run; "": this node; NULL: nobody. run: its record, as far as known. */
typedef void runs_locate_fn(void *arg, const char *name, const struct run *run);
/* far: when nothing of it is here all members are asked. */
void runs_locate(struct node *n, struct scope *scope, struct ulid id, bool far, runs_locate_fn *fn,
                 void *arg);
/* The same for whoever takes the run for his own. run NULL, but not name: it is just being accepted
 * there, and may still be refused. */
void runs_locate_accepted(struct node *n, struct scope *scope, struct ulid id, runs_locate_fn *fn,
                          void *arg);

/* The node is part of a cluster and has only just started: it may not know all nodes yet. */
bool runs_await_nodes(struct node *n);
#define RUNS_ACCEPTING "accepting" /* so says its owner to POST /v1/peer/where */

/* -- uv_claim.c -- */
/* ANSWER_OK and run NULL: the key is ours. ANSWER_OK and a run: it is that one's, of an equal
 * request. ANSWER_KEY_REUSED: of another request. ANSWER_KEY_IN_FLIGHT: of a run that nobody knows
 * yet. ANSWER_STARTING: nobody could be asked. */
typedef void runs_claim_fn(void *arg, enum answer_code code, const struct run *run);
/* False: this node is alone, and fn does not come: its own store knows all keys. */
bool runs_claim(struct node *n, struct scope *scope, struct str key, struct ulid run,
                const uint8_t hash[32], runs_claim_fn *fn, void *arg);
void runs_claim_drop(struct node *n, struct str key, struct ulid run);

/* -- uv_claim_move.c -- */
void runs_claims_init(struct node *n);
void runs_claims_tick(struct node *n);
void runs_claims_member_came(struct node *n);
/* Do the arbiters of the present roster have every key that this node knows? */
bool runs_claims_are_placed(struct node *n);

/* -- uv_waits.c -- */
/* What a queued run waits for. When that is a limit, dst gets a sentence; else "". */
enum run_waits runs_waits_why(const struct node *n, const struct run *run,
                              char dst[RUN_DETAIL_CAP]);
void runs_waits_say(const struct node *n, struct run *run); /* into the record that a client gets */

/* -- uv_quota.c: what all jobs with a prefix may have together -- */
struct job_amount runs_quota_most(const struct node *n, const char *job); /* or QUOTA_NONE */
/* Memory that nobody asked for is cut to the quota and to sandbox.memory_max. */
void runs_quota_size(const struct node *n, struct run *run);
/* Each with a sentence: does the run need more than its whole quota? Do as many runs wait as the
 * job's quota lets? */
bool runs_quota_exceeded(const struct node *n, const struct run *run, char dst[RUN_DETAIL_CAP]);
bool runs_quota_is_full(const struct node *n, const char *job, char dst[RUN_DETAIL_CAP]);

/* -- uv_explain.c -- */
void runs_decisions_init(struct node *n);
void runs_decisions_free(struct node *n);
void runs_decision_keep(struct node *n, const struct runs_event *ev, const struct runs_effects *fx);

/* -- uv_retain.c: ended runs beyond retention, and their files -- */
void runs_retention_init(struct node *n);
void runs_retention_go_on(struct node *n);
/* Removes the files of a replica that the store has dropped. */
void runs_retention_drop_replica(struct node *n, const struct run *run);

/* -- uv_rows.c: what peers say of themselves, and this node of its load -- */
int runs_rows_start(struct node *n);
void runs_rows_replay(struct node *n, struct str name);
void runs_rows_tick(struct node *n);

/* -- uv_probe.c -- */
/* Says in the request whether the job has a worker, and if so tells the core of this node's. */
void runs_workers_request(struct node *n, const struct job *job, struct route_request *request);

#endif
