/*
 * plan - one node's view of all schedules in the cluster: which schedule is due, whether this node
 * has to fire it, and for which times. Pure.
 *
 * There is no leader. Every node plans every schedule. A schedule's owner is the first live member
 * in rendezvous order of (job, schedule). The owner publishes the schedule's tally after each
 * firing. The other nodes check a due time again until they hear that tally, so if the owner has
 * died, the next member in order fires late.
 *
 *   take_due ─> choose (before each try) ─> finish ─> the tally is published ─> hear (elsewhere)
 *
 * A firing is for the first time that the tally lacks, and has that time in its idempotency key.
 * If that time is past its deadline, the firing is for all times that `catch_up` does not make up
 * for, and becomes one missed run. The tally moves on only when a firing has finished.
 *
 * The wall clock may jump. A jump forward is an ordinary outage. A tally that is more than
 * TRIGGER_PLAN_AHEAD_MS in the future came from a wrong clock, and its time is ignored.
 */
#ifndef AGENT_TRIGGERS_PLAN_H
#define AGENT_TRIGGERS_PLAN_H

#include "agent/triggers/schedules/times.h"

enum {
    /* default for start_deadline: a firing that is later than this counts as missed */
    TRIGGER_PLAN_LATE_MS = 60 * 1000,
    TRIGGER_PLAN_RECHECK_MS = 2000,
    TRIGGER_PLAN_AHEAD_MS = 2 * 60 * 1000, /* the most that two active nodes' clocks differ */
    TRIGGER_PLAN_WAITED_MAX_MS = 3600 * 1000,
    /* After this many runs in a row that could not start, only one is stored in each period. */
    TRIGGER_PLAN_FAILURES = 10,
    TRIGGER_PLAN_FAILURE_PERIOD_MS = 3600 * 1000,
};

struct trigger_plan;

struct trigger_plan_config {
    uint32_t node; /* this node's id */
    size_t max;    /* maximum number of schedules */
    size_t members_max;
    uint64_t k0, k1; /* seeds of the hash tables */
};

/* What has become of a schedule's times. */
struct trigger_tally {
    int64_t last_us; /* the latest time that is counted; 0: none */
    uint64_t fired, missed;
    uint64_t overlapped;        /* skipped by "overlap": "forbid" */
    uint64_t paused;            /* skipped by a pause, or by an edit of the schedule's times */
    uint64_t overlapped_in_row; /* since the last run */
};

/* Counts the times in the tally, and the later ones up to until_us. */
uint64_t trigger_count_occurrences_with_tally(const struct trigger_tally *t,
                                              const struct trigger_schedule *s,
                                              const struct trigger_zone *zone, int64_t until_us);

struct trigger_firing {
    char job[TRIGGER_NAME_MAX + 1];
    char id[TRIGGER_NAME_MAX + 1]; /* of the schedule */
    /* The rest is set by trigger_plan_choose_firing_times(). */
    int64_t first_us, last_us; /* planned times; they differ only if several are missed */
    uint64_t missed;           /* the number of missed times; 0: an ordinary run */
    /* ALLOW for a time that is made up for: its run waits for the earlier runs in the queue */
    enum trigger_overlap overlap;
    bool waits_for_job; /* if the job cannot start, wait; store no further failed run */
    int64_t chosen_us;  /* last_us as chosen; the caller may change last_us and `missed` */
    int64_t backlog_us; /* `catch_up` makes up for the times until then; 0: no backlog */
};

enum trigger_outcome {
    TRIGGER_ACCEPTED, /* as an ordinary or a missed run */
    TRIGGER_FAILED,   /* accepted as a run that could not start */
    TRIGGER_OVERLAPPED,
    TRIGGER_PAUSED,
    TRIGGER_ABANDONED, /* the time stays due */
};

/* Creates a plan without schedules. */
struct trigger_plan *trigger_plan_new(const struct trigger_plan_config *cfg);
struct trigger_plan *trigger_plan_free(struct trigger_plan *p); /* NULL is fine; returns NULL */
/* Sets the wall-clock time for the calls that follow. For waited_ms this node was not allowed to
 * fire; that does not count towards the default deadline, up to TRIGGER_PLAN_WAITED_MAX_MS. */
void trigger_plan_set_time(struct trigger_plan *p, int64_t now_us, uint64_t waited_ms);
/* Replaces a job's schedules; set may be NULL. The plan keeps a reference to the set; call this
 * again when its `paused` flags change. zones has one zone per schedule; they must outlive the
 * plan. With -ENOBUFS (over the limit) nothing has changed. */
int trigger_plan_set_job_schedules(struct trigger_plan *p, struct str job, struct trigger_set *set,
                                   const struct trigger_zone *const *zones);
/* Sets the ids of the members that fire schedules, members_max at most. */
void trigger_plan_set_members(struct trigger_plan *p, const uint32_t *ids, size_t len);
/* Counts a run that another node has fired for planned_us, if the tally lacks it: a pause or an
 * edit would count that time as skipped. Returns the tally to be published, or NULL. */
const struct trigger_tally *trigger_plan_count_adopted_run(struct trigger_plan *p, struct str job,
                                                           struct str id, int64_t planned_us);
/* Takes in a tally that some node has published. If it has overwritten a newer tally, returns that
 * to be published again; otherwise NULL. */
const struct trigger_tally *trigger_plan_merge_firing_counts(struct trigger_plan *p, struct str job,
                                                             struct str id,
                                                             const struct trigger_tally *tally);

/* Returns the wall-clock time at which trigger_plan_pop_due_firing() has work, or INT64_MAX. */
int64_t trigger_plan_get_deadline_us(const struct trigger_plan *p);
/* Finds a schedule that this node has to fire, or whose last times were skipped: finishing that
 * firing counts them. It is not returned again before its finish. */
bool trigger_plan_pop_due_firing(struct trigger_plan *p, struct trigger_firing *ret);
/* Returns the firing's schedule if it is still due and this node's, or else NULL. */
const struct trigger_schedule *trigger_plan_find_due_schedule(const struct trigger_plan *p,
                                                              const struct trigger_firing *f);
/* The same for a chosen time, even if another node has the schedule or has counted the time. */
const struct trigger_schedule *trigger_plan_find_active_schedule(const struct trigger_plan *p,
                                                                 const struct trigger_firing *f);
/* Decides which times the firing is for. Requires that trigger_plan_find_due_schedule() finds it.
 */
void trigger_plan_choose_firing_times(const struct trigger_plan *p, struct trigger_firing *f);
/* Counts the firing's times. Returns the tally to publish, or NULL if it has not changed. */
const struct trigger_tally *trigger_plan_finish_firing(struct trigger_plan *p,
                                                       const struct trigger_firing *f,
                                                       enum trigger_outcome outcome);

/* Returns the schedule's tally, with the times of a pause that no firing has followed yet. */
struct trigger_tally trigger_plan_get_firing_counts(struct trigger_plan *p, struct str job,
                                                    struct str id);
/* Returns NULL if the plan lacks the schedule. */
const struct trigger_schedule *trigger_plan_find_schedule(const struct trigger_plan *p,
                                                          struct str job, struct str id);
/* Returns the next planned time of a schedule, or 0 if there is none. */
int64_t trigger_plan_get_next_firing_us(const struct trigger_plan *p, struct str job,
                                        struct str id);
/* Returns how many firings the schedule's run_times still allows; UINT64_MAX if it has no such
 * limit. */
uint64_t trigger_plan_count_remaining_firings(const struct trigger_plan *p, struct str job,
                                              struct str id);
size_t trigger_plan_count_schedules(const struct trigger_plan *p);

/* The idempotency key of a firing: "schedule:<job>:<id>:<planned time in microseconds>". */
enum { TRIGGER_FIRING_KEY_CAP = 180 };
char *trigger_format_firing_key(struct str job, struct str id, int64_t planned_us,
                                char dst[TRIGGER_FIRING_KEY_CAP]);

#endif
