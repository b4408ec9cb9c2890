/*
 * uv_planner - runs a plan (plan.h) on the event loop: its timer, its firings, and the tallies,
 * which are TABLE_SCHEDULE rows. A node has a planner for the schedules of job documents, and
 * another for those of IronWorker's API.
 */
#ifndef AGENT_TRIGGERS_UV_PLANNER_H
#define AGENT_TRIGGERS_UV_PLANNER_H

#include "agent/runs/accepting/uv_firing.h"
#include "agent/table/table.h"
#include "agent/triggers/plan.h"

struct triggers_planner;

/* A due schedule on its way to a run. */
struct triggers_due {
    struct runs_firing firing;
    struct triggers_planner *planner;
    struct trigger_firing times;
    char job[RUN_JOB_CAP]; /* the job to start */
    char name[TRIGGER_NAME_MAX + 1];
    struct trigger_origin origin; /* of the schedule */
    /* keys of this time that a deleted schedule, or a clock which was ahead, has used up */
    unsigned wrong_keys;
};

struct triggers_planner_ops {
    /* Writes the key of the row of a schedule's tally. */
    struct str (*format_key)(char dst[TABLE_KEY_MAX + 1], struct str job, struct str id);
    /* Calls triggers_submit_due_run(), triggers_finish_due_firing() or runs_firing_postpone(). */
    void (*submit)(struct triggers_due *due, const struct trigger_schedule *s);
    /* The rest may be NULL. Returns the job to start, if the plan knows it by another name. */
    const char *(*find_job)(void *arg, const char *planned_job);
    void (*accepted)(const struct triggers_due *due, const struct run *run);
    void (*refused)(const struct triggers_due *due);
    bool records_time; /* rows have "fired_us": when the last run was accepted */
};

/* The caller sets the first four members. */
struct triggers_planner {
    struct node *node;
    struct scope *scope; /* ending it stops the timer and drops the firings */
    const struct triggers_planner_ops *ops;
    void *arg;
    struct trigger_plan *plan; /* the caller frees it */
    struct scope_timer timer;
    bool is_recording; /* the planner is writing a row */
    /* How far the time for schedules is ahead of this machine's, and its last step forward. */
    int64_t ahead_ms;
    uint64_t step_ms, stepped_at_ms;
};

/* Creates the plan for max schedules. */
void triggers_planner_init(struct triggers_planner *p, size_t max);
/* Fires what is due, soon. */
void triggers_planner_wake(struct triggers_planner *p);
/* Like trigger_plan_set_job_schedules(); also reads the schedules' tallies. */
int triggers_plan_job_schedules(struct triggers_planner *p, struct str job, struct trigger_set *set,
                                const struct trigger_zone *const *zones);
/* Like trigger_plan_count_adopted_run(); also publishes the tally. */
void triggers_count_firing(struct triggers_planner *p, struct str job, struct str id,
                           int64_t planned_us);
/* Reads a schedule's row again, because it has changed. */
void triggers_merge_firing_counts(struct triggers_planner *p, struct str job, struct str id);
/* Like trigger_plan_get_firing_counts(), at the current time. */
struct trigger_tally triggers_compute_firing_counts(struct triggers_planner *p, struct str job,
                                                    struct str id);

struct triggers_tally_row {
    struct trigger_tally tally;
    int64_t fired_us, written_us;
};
/* Returns a schedule's row; all zero if there is none. */
struct triggers_tally_row triggers_read_firing_counts(const struct triggers_planner *p,
                                                      struct str job, struct str id);
int triggers_write_firing_counts(struct triggers_planner *p, struct str job, struct str id,
                                 const struct trigger_tally *tally, struct err *e);

/* Submits the run with this idempotency key, these options and this payload. */
void triggers_submit_due_run(struct triggers_due *due, const char *key, struct str options,
                             struct str payload);
void triggers_finish_due_firing(struct triggers_due *due, enum trigger_outcome outcome);

#endif
