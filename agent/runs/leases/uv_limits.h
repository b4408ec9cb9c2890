/*
 * uv_limits - what the files about limits share. agent/lease/README.md explains the protocol.
 *
 *   uv_limits.c      the limits in force for each job; the starts that the store knows
 *   uv_quota.c       quotas as rows of the shared table
 *   uv_lease.c       drives agent/lease: members, messages, and the queue's permits
 *   uv_overlap.c     a schedule's `overlap`
 *   uv_replaced.c    attempts that were given up while their node was silent
 *   uv_limits_old.c  members of release 0.3.0
 *   uv_waits.c       says what a run waits for
 */
#ifndef AGENT_RUNS_LEASES_UV_LIMITS_H
#define AGENT_RUNS_LEASES_UV_LIMITS_H

#include "agent/lease/lease.h"
#include "agent/runs/quota.h"
#include "agent/runs/uv_runs_internal.h"

/* -- uv_limits.c -- */
int runs_limits_start(struct node *n);
void runs_limits_free(struct node *n);
void runs_limits_tick(struct node *n);
/* Returns JOB_LIMITED, ...; *ret is filled in any case. run may be NULL; its record stands in for a
 * document that this node does not have. */
unsigned runs_limits_of(const struct node *n, const char *job, const struct run *run,
                        struct lease_job *ret);
/* The schedule that has fired the run, if that schedule has an `overlap`; otherwise "". Valid until
 * the job's document changes. */
const char *runs_limits_schedule(const struct node *n, const struct run *run);
/* A member is gone: the starts of its runs are read from the replicas here. */
void runs_limits_read_starts(struct node *n);
/* False while limits have just changed, or starts are being read. */
bool runs_limits_are_settled(const struct node *n);

/* -- uv_quota.c -- */
int runs_quota_start(struct node *n, void (*changed)(struct node *n, const char *prefix));
void runs_quota_free(struct node *n);
void runs_quota_tick(struct node *n);
/* The prefix of the job's quota, and its limits. NULL: it is under none. */
const char *runs_quota_of(const struct node *n, const char *job, struct quota *ret_most);
struct quota runs_quota_used(const struct node *n, const char *job); /* as the members' rows say */

/* -- uv_lease.c -- */
struct runs_leases {
    struct node *node;
    struct lease *core;
    struct scope_defer soon;
    struct scope_timer timer;
    bool knows_members;
    uint64_t stop_ms;    /* since when the process waits for its last reports; 0: it does not */
    bool observe;        /* look at the attempts here before the next report */
    struct list firings; /* uv_overlap.c */
    /* The files that have these functions call uv_lease.c themselves. */
    void (*on_event)(struct node *n, struct job_event *ev); /* PERMIT, LIMITS */
    bool (*has_failed_over)(struct node *n, const struct member *m);
    void (*overlap_news)(struct node *n, struct lease_id id, enum lease_verdict verdict);
    void (*read_starts)(struct node *n);
};
void runs_lease_init(struct node *n);
void runs_lease_free(struct node *n);
void runs_lease_tick(struct node *n); /* also when a member has changed */
/* The core, at the present time. What the caller changes in it is reported soon. */
struct lease *runs_lease(struct node *n);
/* What an attempt counts for. job is filled in, and has to outlive *ret. Returns as
 * runs_limits_of(). */
unsigned runs_lease_use(const struct node *n, const struct run *run, struct lease_job *job,
                        struct lease_use *ret);
void runs_lease_permit(struct node *n, const struct job_effect *fx); /* JOB_FX_PERMIT */
void runs_lease_hold(struct node *n, const struct run *run, bool started);
/* The attempt counts in its job's rates. Its owner and its executor both report that. */
void runs_lease_started(struct node *n, const struct run *run);
/* The attempt may still be running on node `where`, which has not said that it ended. */
void runs_lease_doubt(struct node *n, const struct run *run, const char *where);
/* replica: the record before the failover. Its last attempt's start goes on counting in rates.
 * is_lost: so does its present attempt, whose node cannot say whether it has begun. */
void runs_lease_taken_over(struct node *n, const struct run *replica, bool is_lost);
/* Has this process stalled since the attempt got its permit, with the attempt not yet begun? */
bool runs_lease_has_lapsed(struct node *n, struct ulid run, uint32_t attempt);
/* May the executor begin an attempt that it accepted at taken_ms? Not if the job has limits and
 * this process has stalled or restarted since. */
bool runs_lease_permits(struct node *n, const struct run *run, uint64_t taken_ms);
/* May the process end, as far as coordinators have to know of this node's last ends? */
bool runs_lease_may_stop(struct node *n);
static inline void runs_lease_asked(int rc)
{
    if (rc != 0) {
        base_out_of_memory("a permit");
    }
}

/* -- uv_overlap.c -- */
void runs_overlap_news(struct node *n, struct lease_id id, enum lease_verdict verdict);

/* -- uv_replaced.c -- */
void runs_replaced_init(struct node *n);
void runs_replaced_tick(struct node *n);
/* Call when the job's limits have changed. Attempts that were given up on a silent node count in
 * the new limits until their leases end. */
void runs_replaced_recount(struct node *n, const struct lease_job *job);
/* The run's attempt is given up, though node `where` has not said that it ended. It keeps its
 * permit for the lease, and is stopped when that node answers again. */
void runs_replaced_add(struct node *n, const struct run *run, const char *where);

/* -- uv_limits_old.c -- */
/* Counts what members of release 0.3.0 hold, by lease_observe(). */
void runs_limits_old_observe(struct node *n, struct lease *l);
void runs_limits_old_tick(struct node *n);

#endif
