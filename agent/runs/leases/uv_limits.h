/*
 * uv_limits - what the files about limits share. agent/lease/README.md explains the protocol.
 *
 *   uv_limits.c      the limits in force for each job; reads past starts from the store
 *   uv_quota.c       quotas as rows of the shared table
 *   uv_lease.c       drives agent/lease: members, messages, and the queue's permits
 *   uv_overlap.c     a schedule's `overlap`
 *   uv_replaced.c    attempts that were given up while their node was unreachable
 *   uv_deadlock.c    limits that are full of runs which wait for their children
 *   ../reports/uv_waits.c    explains what a run waits for
 */
#ifndef AGENT_RUNS_LEASES_UV_LIMITS_H
#define AGENT_RUNS_LEASES_UV_LIMITS_H

#include "agent/lease/lease.h"
#include "agent/runs/leases/quota.h"
#include "agent/runs/uv_runs_internal.h"

/* -- uv_limits.c -- */
int runs_limits_start(struct node *n);
void runs_limits_free(struct node *n);
void runs_limits_tick(struct node *n);
/* Gets a job's limits into *ret, and returns its JOB_LIMITED* flags (0: no limits). `run` may be
 * NULL; otherwise its record supplies the limits if this node lacks the job's document. */
unsigned runs_get_job_limits(const struct node *n, const char *job, const struct run *run,
                             struct lease_job *ret);
/* Returns the name of the schedule that fired the run, if that schedule has an `overlap`; otherwise
 * "". The result is valid until the job's document changes. */
const char *runs_find_schedule_with_overlap_rule(const struct node *n, const struct run *run);
/* Reads past attempt starts from this node's store, including its replicas, so that rate limits
 * keep counting the runs of a member that has gone. Call it when a member has gone. */
void runs_limits_load_start_times(struct node *n);
/* Are the limits ready to be enforced? False just after they have changed, and while past attempt
 * starts are being read from the store. */
bool runs_limits_are_settled(const struct node *n);

/* -- uv_quota.c -- */
int runs_quota_start(struct node *n, void (*changed)(struct node *n, const char *prefix));
void runs_quota_free(struct node *n);
void runs_quota_tick(struct node *n);
/* Returns the prefix of the job's quota and gets its limits. Returns NULL if the job has no quota.
 */
const char *runs_find_quota(const struct node *n, const char *job, struct quota *ret_most);
/* Returns how much of the job's quota is in use in the whole cluster, according to the members'
 * rows. */
struct quota runs_get_quota_usage(const struct node *n, const char *job);

/* -- uv_lease.c -- */
struct runs_leases {
    struct node *node;
    struct lease *core;
    struct scope_defer soon;
    struct scope_timer timer;
    bool has_loaded_turns; /* runs_overlap_finish_loading_turns() */
    bool knows_members;
    uint64_t goodbyes; /* the sum of the ids of the members that have said good-bye */
    /* since when the stopping process waits for its last reports to be delivered; 0: not stopping
     */
    uint64_t stop_ms;
    bool observe;        /* rescan this node's attempts before the next report */
    struct list firings; /* uv_overlap.c: schedules that wait for a verdict before they fire */
    /* Hooks into other files. They are function pointers because those files call uv_lease.c
     * themselves. on_event passes JOB_EV_PERMIT and JOB_EV_LIMITS to the queue. */
    void (*on_event)(struct node *n, struct job_event *ev);
    bool (*has_failed_over)(struct node *n, const struct member *m);
    void (*overlap_news)(struct node *n, struct lease_id id, enum lease_verdict verdict);
    void (*read_starts)(struct node *n);
};
void runs_lease_init(struct node *n);
void runs_lease_free(struct node *n);
void runs_lease_tick(struct node *n); /* also call it when a member has changed */
/* Returns the lease core with its clock updated. The caller's changes to it are reported to the
 * coordinators soon. */
struct lease *runs_get_lease_core(struct node *n);
/* Like runs_get_lease_core(), but updates the loop's cached time first. Use it to tell the core how
 * long ago an attempt started: with a stale time, a rate limit would stop counting that start too
 * soon. */
struct lease *runs_refresh_lease_clock(struct node *n);
/* Describes in *ret what an attempt counts against its limits. *job is filled in too, and has to
 * outlive *ret. Returns the same flags as runs_get_job_limits(). */
unsigned runs_lease_describe_usage(const struct node *n, const struct run *run,
                                   struct lease_job *job, struct lease_use *ret);
/* Carries out the queue's effect JOB_FX_PERMIT: requests, holds or returns an attempt's permit. */
void runs_lease_apply_permit_effect(struct node *n, const struct job_effect *fx);
void runs_lease_hold_permit(struct node *n, const struct run *run, bool started);
/* Counts the attempt's start in its job's rates. Both its owner and its executor report the start.
 */
void runs_lease_record_start(struct node *n, const struct run *run);
/* Lets an attempt that has started here before count a second start
 * (lease_move_start_to_own_ticket()). */
void runs_lease_prepare_attempt_restart(struct node *n, const struct run *run);
/* Keeps counting an attempt against its job's limits while it may still be running on node `where`,
 * which has not reported its end. */
void runs_lease_mark_possibly_running(struct node *n, const struct run *run, const char *where,
                                      uint64_t silent_ms);
/* Keeps a run's starts counted in rates after a failover. `replica` is the record from before the
 * failover. The previous attempt's start always counts. With is_lost the current attempt counts
 * too, because its node cannot say whether it has started. */
void runs_count_adopted_run_in_rate_limits(struct node *n, const struct run *replica, bool is_lost);
/* Has the permit of an unstarted attempt lapsed, because this process has stalled since it was
 * granted? */
bool runs_has_permit_expired(struct node *n, struct ulid run, uint32_t attempt);
/* Does the run have a limit or start only once, while this node is in the second half of a split?
 */
bool runs_is_held_by_split(const struct node *n, const struct run *run);
/* May the executor begin an attempt that it accepted at taken_ms? Not if a split holds the run, or
 * if the job has limits and this process has stalled or restarted since. */
bool runs_lease_may_begin_attempt(struct node *n, const struct run *run, uint64_t taken_ms);
/* Does the run's job have a concurrency, a quota or an `overlap`? */
bool runs_is_job_exclusive(const struct node *n, const struct run *run);
/* Does the run's job have a rate that this node coordinates? Then no other node has its permits. */
bool runs_is_rate_limit_coordinator(const struct node *n, const struct run *run);
/* May the process exit? True once the coordinators have this node's last reports, or after a
 * timeout. */
bool runs_lease_may_process_exit(struct node *n);

/* -- uv_deadlock.c -- */
#define RUNS_HELD_BY_PARENTS "held by runs that wait for the runs they started"
void runs_deadlocks_init(struct node *n);
void runs_deadlocks_tick(struct node *n);
/* Does the queued run, which waits for `waits`, need a place that no holder will ever give up? */
bool runs_is_limit_full_of_parents(const struct node *n, const struct run *run,
                                   enum run_waits waits);

/* -- uv_overlap.c -- */
void runs_overlap_handle_verdict(struct node *n, struct lease_id id, enum lease_verdict verdict);

/* -- uv_replaced.c -- */
void runs_init_replaced_attempts(struct node *n);
void runs_cancel_replaced_attempts(struct node *n);
/* Makes the attempts that were given up on an unreachable node count against the job's new limits,
 * until their leases end. Call it when the job's limits have changed. */
void runs_count_replaced_attempts_in_limits(struct node *n, const struct lease_job *job);
/* Gives up the run's attempt although node `where` has not reported its end. The attempt keeps its
 * permit for cluster.lease, of which silent_ms have passed, and is cancelled when that node is
 * reachable again. */
void runs_add_replaced_attempt(struct node *n, const struct run *run, const char *where,
                               uint64_t silent_ms);

#endif
