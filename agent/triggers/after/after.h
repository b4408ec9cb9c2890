/*
 * after - the logic of `after` triggers: which ends of other jobs a job waits for, and when a
 * fan-in (a trigger that waits for several jobs) has all of them. Pure.
 */
#ifndef AGENT_TRIGGERS_AFTER_AFTER_H
#define AGENT_TRIGGERS_AFTER_AFTER_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/triggers/triggers.h"
#include "common/ids.h"

/* Does the trigger wait for this outcome of this job, alone or as part of a fan-in? */
bool trigger_after_wants(const struct trigger_after *a, const char *job, bool succeeded);

/* The ends that a fan-in has counted since it last fired. All zeroes means none. */
struct trigger_after_count {
    uint64_t seen; /* bit k is set if jobs[k] has ended */
    struct ulid runs[TRIGGER_AFTER_JOBS_MAX];
};
/* The result of counting an end for a fan-in. */
enum trigger_after_came {
    TRIGGER_AFTER_COUNTED, /* counted; other ends are still missing */
    TRIGGER_AFTER_AGAIN,   /* another run of the same job is already counted */
    TRIGGER_AFTER_ALL,     /* this was the last missing end; a new round begins */
};
enum trigger_after_came trigger_after_end(const struct trigger_after *a, const char *job,
                                          struct ulid run, struct trigger_after_count *c);

/* Do both triggers wait for the same ends? Then the ends counted for one are valid for the other.
 */
bool trigger_after_same(const struct trigger_after *a, const struct trigger_after *b);

#endif
