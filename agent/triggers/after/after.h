/*
 * after - jobs after jobs: which ends a job waits for, and when it has them all. Pure.
 */
#ifndef AGENT_TRIGGERS_AFTER_AFTER_H
#define AGENT_TRIGGERS_AFTER_AFTER_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/triggers/triggers.h"
#include "common/ids.h"

/* Does it come after such an end of this job, alone or with others? */
bool trigger_after_wants(const struct trigger_after *a, const char *job, bool succeeded);

/* The ends that a fan-in has seen since it came last; zeroed: none. */
struct trigger_after_count {
    uint64_t seen; /* its jobs, as bits */
    struct ulid runs[TRIGGER_AFTER_JOBS_MAX];
};
/* What an end that it wants means to a fan-in. */
enum trigger_after_came {
    TRIGGER_AFTER_COUNTED, /* others are waited for */
    TRIGGER_AFTER_AGAIN,   /* another run of that job is counted already */
    TRIGGER_AFTER_ALL,     /* it is the last one: counting begins anew */
};
enum trigger_after_came trigger_after_end(const struct trigger_after *a, const char *job,
                                          struct ulid run, struct trigger_after_count *c);

/* Do both wait for the same? Then what was counted for one counts for the other. */
bool trigger_after_same(const struct trigger_after *a, const struct trigger_after *b);

#endif
