/*
 * uv_firing - the way from "due" to "run" for schedules, sensors, `after` and a batch's `then`.
 *
 *   begin ─> prepare() ─> submit ─┬─ accepted ─────────────────────────────────────> finish()
 *               ^                 ├─ can never start ─> submitted as a failed run ─> finish()
 *               └─ a second later ┴─ refused for now; in the list of problems after five seconds
 *
 * A firing is never given up. Its source keeps it durable until finish(), and gives it an
 * idempotency key, so another process or node may begin the same firing again.
 */
#ifndef AGENT_RUNS_ACCEPTING_UV_FIRING_H
#define AGENT_RUNS_ACCEPTING_UV_FIRING_H

#include "agent/base/problem.h"
#include "agent/runs/uv_runs.h"

struct runs_firing;

struct runs_firing_source {
    enum run_trigger trigger;
    /* Begins a try. Now or later it must call runs_firing_submit() or runs_firing_postpone(), or
     * end the firing's scope. */
    void (*prepare)(struct runs_firing *f);
    /* Gets the accepted run, or NULL if the job does not exist, and ends the firing's scope or
     * postpones the firing. It is called inside a step of the queue. */
    void (*finish)(struct runs_firing *f, const struct run *run);
    /* Called when a try has failed for f->why. May end the firing's scope. May be NULL. */
    void (*refused)(struct runs_firing *f);
};

/* The first member of a struct that has a scope of its own. Ending that scope drops the firing. */
struct runs_firing {
    /* set by the source */
    struct node *node;
    const char *job, *trigger;  /* names, for the list of problems */
    bool waits_for_job;         /* if the job cannot start, wait instead of storing a failed run */
    bool is_reported_by_source; /* the source adds its own entry to the list of problems */
    /* read by the source */
    struct scope *try_scope; /* ends with the current try; NULL between tries */
    enum run_reason failure; /* why the job cannot start; RUN_REASON_NONE: it may */
    char why[RUN_DETAIL_CAP];
    bool is_replayed; /* in finish(): the idempotency key had its run already */
    /* private */
    const struct runs_firing_source *source;
    struct list link;
    struct scope_hook end;
    uint64_t since_ms, again_ms;
    unsigned refusals;
    bool is_submitted, is_key_taken;
};

void runs_firing_begin(struct runs_firing *f, const struct runs_firing_source *source);
/* Submits the run. The arguments' `job` and `trigger` are filled in. */
void runs_firing_submit(struct runs_firing *f, const struct runs_submit_args *args);
/* Ends the try. why: "" if the user has asked for the wait; NULL: the last reason still holds. */
void runs_firing_postpone(struct runs_firing *f, const char *why);
/* Would this node accept a run? If not, postpones the firing. */
bool runs_firing_check_admission(struct runs_firing *f);
/* Has the firing waited long enough to be reported? */
bool runs_firing_is_overdue(const struct runs_firing *f);

/* Finds the run that has this idempotency key anywhere in the cluster, without claiming the key. fn
 * gets ANSWER_OK with the run or NULL, or ANSWER_KEY_IN_FLIGHT. */
void runs_find_by_idempotency_key(struct node *n, struct scope *scope, struct str key,
                                  void (*fn)(void *arg, enum answer_code code,
                                             const struct run *run),
                                  void *arg);
/* The same, but the claims of `run` do not count. */
void runs_find_other_run_with_key(
    struct node *n, struct scope *scope, struct str key, struct ulid run,
    void (*fn)(void *arg, enum answer_code code, const struct run *other), void *arg);

/* Reports each trigger whose firings wait on this node. */
void runs_report_overdue_firings(struct node *n, const struct problem_sink *sink);
void runs_firings_init(struct node *n);
/* Begins the tries that are due. */
void runs_retry_due_firings(struct node *n);

#endif
