/*
 * plan - one node's view of all schedules in the cluster: which schedule fires next, and whether
 * this node has to fire it. A pure state machine: an event goes in, effects come out.
 *
 * There is no leader. Every node plans every schedule. When a schedule is due, its owner fires it:
 * the first live member in rendezvous order of (job, schedule). All nodes learn of the firing from
 * a row of the shared table, as a LAST event. A due time without a LAST is checked again, so if
 * the owner has died, the next member in order becomes the owner and fires late. A firing has the
 * idempotency key (job, schedule, planned time), so two nodes that both believe they are the owner
 * create one run. In a network split each side can fire once.
 *
 *   a schedule is due      owned here: FIRE, answered by FIRED (0: LAST goes to all; else retry)
 *                          owned by another node: checked every TRIGGER_PLAN_RECHECK_MS
 *   a time was missed      within the schedule's deadline (default TRIGGER_PLAN_LATE_MS) it still
 *                          fires; later, catch_up decides: none, the last one, or all (bounded).
 *                          MISSED counts the rest
 *
 * The wall clock may jump. Nothing fires twice, since only times after the last firing are planned.
 * A jump forward is an ordinary stretch of missed times, and each step has a bounded number of
 * effects. One exception: a last firing more than TRIGGER_PLAN_AHEAD_MS in the future came from a
 * wrong clock and is ignored, or the schedule would not fire until then.
 */
#ifndef AGENT_TRIGGERS_PLAN_H
#define AGENT_TRIGGERS_PLAN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/triggers/schedules/zone.h"
#include "agent/triggers/triggers.h"

enum {
    /* default for start_deadline: a firing that is later than this counts as missed */
    TRIGGER_PLAN_LATE_MS = 60 * 1000,
    TRIGGER_PLAN_RECHECK_MS = 2000,
    TRIGGER_PLAN_RETRY_MS = 1000,          /* retry interval after a failed submit */
    TRIGGER_PLAN_SLOW_TRIES = 60,          /* failed tries before the slow interval applies */
    TRIGGER_PLAN_SLOW_MS = 30 * 1000,      /* the slow retry interval */
    TRIGGER_PLAN_AHEAD_MS = 2 * 60 * 1000, /* the most that two active nodes' clocks differ */
    TRIGGER_PLAN_WAITED_MAX_MS = 3600 * 1000,
    TRIGGER_PLAN_EFFECTS_MAX = 64,
    TRIGGER_PLAN_MISSED_COUNT_MAX = 10000, /* most missed times counted in one step */
};

struct trigger_plan;

struct trigger_plan_config {
    uint32_t node; /* this node's id */
    size_t max;    /* maximum number of schedules */
    size_t members_max;
    uint64_t k0, k1; /* seeds of the hash tables */
};

enum trigger_plan_event_type {
    TRIGGER_PLAN_JOB,     /* replaces a job's schedules; uses job, set, zones, anchor_us */
    TRIGGER_PLAN_LAST,    /* some node has fired; uses job, schedule, planned_us, count, missed */
    TRIGGER_PLAN_FIRED,   /* the result of FIRE; uses job, schedule, planned_us, status */
    TRIGGER_PLAN_MEMBERS, /* members holds the ids of all live members, this node included */
    TRIGGER_PLAN_TICK,
};

struct trigger_plan_event {
    enum trigger_plan_event_type type;
    int64_t now_us; /* wall clock */
    /* For so long this node was not allowed to fire. That does not count towards the default
     * deadline, up to TRIGGER_PLAN_WAITED_MAX_MS. */
    uint64_t waited_ms;
    struct str job;
    struct str schedule;
    /* NULL: the job has no schedules. The plan keeps a reference to the set, and reads the `paused`
     * flags at each JOB event. */
    struct trigger_set *set;
    const struct trigger_zone *const *zones; /* one per schedule; they must outlive the plan */
    int64_t anchor_us; /* when this revision was applied; earlier times do not count as missed */
    const int64_t *since_us; /* per schedule: times before this do not count as missed either */
    int64_t planned_us;
    uint64_t count;
    uint64_t missed;
    int status; /* FIRED: 0, or -EBUSY if skipped because of `overlap`; other errors are retried */
    const uint32_t *members;
    size_t members_len;
};

enum trigger_plan_effect_type {
    TRIGGER_PLAN_FX_FIRE,   /* submit a run for (job, schedule, planned_us) */
    TRIGGER_PLAN_FX_RECORD, /* publish planned_us, count and missed of (job, schedule) */
    TRIGGER_PLAN_FX_MISSED, /* `missed` more firings were skipped, for `reason` */
};
enum trigger_plan_reason {
    TRIGGER_PLAN_LATE,    /* no node fired the schedule in time */
    TRIGGER_PLAN_OVERLAP, /* the previous run was unfinished, and overlap is "forbid" */
    TRIGGER_PLAN_FAILED,  /* the run could not be submitted within the deadline */
};

struct trigger_plan_effect {
    enum trigger_plan_effect_type type;
    enum trigger_plan_reason reason;
    const char *job; /* valid until the next step */
    const char *schedule;
    int64_t planned_us;
    uint64_t count;
    uint64_t missed;
    unsigned tries; /* FIRE: the number of earlier tries that failed */
};

struct trigger_plan_effects {
    size_t n;
    struct trigger_plan_effect v[TRIGGER_PLAN_EFFECTS_MAX];
};

/* Creates a plan without schedules. Returns 0 or -ENOMEM. */
int trigger_plan_new(const struct trigger_plan_config *cfg, struct trigger_plan **ret);
struct trigger_plan *trigger_plan_free(struct trigger_plan *p); /* NULL is fine; returns NULL */
/* Processes one event; *fx is valid until the next step. Returns 0. JOB and MEMBERS may also fail
 * with -ENOMEM or -ENOBUFS (over the configured limit), and then change nothing. */
int trigger_plan_step(struct trigger_plan *p, const struct trigger_plan_event *ev,
                      struct trigger_plan_effects *fx);
/* Returns the wall-clock time at which the next TICK is needed, or INT64_MAX if none is. A time
 * that is not in the future means that there is more to do right away. */
int64_t trigger_plan_deadline_us(const struct trigger_plan *p);

/* Returns the next planned time of a schedule, or 0 if there is none. */
int64_t trigger_plan_next_us(const struct trigger_plan *p, struct str job, struct str schedule);
/* Returns how many firings the schedule's run_times still allows; UINT64_MAX if it has no such
 * limit. */
uint64_t trigger_plan_left(const struct trigger_plan *p, struct str job, struct str schedule);
size_t trigger_plan_len(const struct trigger_plan *p);

/* Computes the schedule's first time after after_us, without jitter, honouring start_at and end_at.
 * Returns false if there is none. */
bool trigger_schedule_next(const struct trigger_schedule *s, const struct trigger_zone *z,
                           int64_t anchor_us, int64_t after_us, int64_t *ret_us);
/* The idempotency key of a firing: "schedule:<job>:<schedule>:<planned time in microseconds>". */
enum { TRIGGER_FIRING_KEY_CAP = 180 };
char *trigger_firing_key(struct str job, struct str schedule, int64_t planned_us,
                         char dst[TRIGGER_FIRING_KEY_CAP]);

#endif
