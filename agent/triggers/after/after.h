/*
 * after - the logic of `after` triggers: which ends of other jobs a job waits for, and when a
 * fan-in (a trigger that waits for several jobs) has all of them. Pure.
 */
#ifndef AGENT_TRIGGERS_AFTER_AFTER_H
#define AGENT_TRIGGERS_AFTER_AFTER_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/jobs/run.h"
#include "agent/triggers/triggers.h"
#include "common/ids.h"

/* Does the trigger wait for this outcome of this job, alone or as part of a fan-in? */
bool trigger_after_matches_outcome(const struct trigger_after *a, const char *job,
                                   enum trigger_after_on end);
/* Returns how the run had ended when it got this outbox entry. */
enum trigger_after_on trigger_after_classify_run_end(const struct run *run,
                                                     const struct run_outbox_entry *end);
/* Returns the trigger with this `place`, or NULL. set may be NULL. */
const struct trigger_after *trigger_after_find_by_position(const struct trigger_set *set,
                                                           size_t place);

/* The ended runs that a fan-in has counted since it last fired. All zeroes means none. */
struct trigger_after_count {
    uint64_t seen; /* bit k is set if jobs[k] has ended */
    struct ulid runs[TRIGGER_AFTER_JOBS_MAX];
};
/* The result of trigger_after_record_run_end(), which counts an ended run for a fan-in. */
enum trigger_after_came {
    TRIGGER_AFTER_COUNTED, /* counted; other jobs have yet to end */
    TRIGGER_AFTER_AGAIN,   /* another run of the same job is already counted */
    TRIGGER_AFTER_ALL,     /* all jobs have ended now; the count starts afresh */
};
enum trigger_after_came trigger_after_record_run_end(const struct trigger_after *a, const char *job,
                                                     struct ulid run,
                                                     struct trigger_after_count *c);

/* Returns the job that has this value in a->rows. */
const char *trigger_after_get_job(const struct trigger_after *a, size_t row);
/* Do both triggers wait for the same outcome of the same jobs? Then the runs counted for one are
 * valid for the other. */
bool trigger_after_has_same_dependencies(const struct trigger_after *a,
                                         const struct trigger_after *b);

#endif
