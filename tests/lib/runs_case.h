/*
 * runs_case - the owner of runs (agent/runs/core/core.h) on a machine of its own, for unit tests:
 * its steps with the time set, and the short way to a run that asks for its place.
 */
#ifndef TESTS_LIB_RUNS_CASE_H
#define TESTS_LIB_RUNS_CASE_H

#include "agent/runs/core/core.h"

enum { RUNS_CASE_HORIZON_MS = 300000 }; /* cluster.scale_horizon */

struct runs_case {
    struct capacity *room; /* 1,000 bytes of memory, 2 processors; a fact: own=true */
    struct runs_core *core;
    struct runs_effects fx; /* of the last step */
    uint64_t now_ms;
    unsigned next;
};

struct runs_case *runs_case_new(unsigned slots, uint64_t settle_ms);
void runs_case_free(struct runs_case *c);

void runs_case_step(struct runs_case *c, struct runs_event ev);
void runs_case_job(struct runs_case *c, struct job_event ev);
/* Of the last step: the first effect of the queue of this type, or NULL. */
const struct job_effect *runs_case_effect(const struct runs_case *c, enum job_effect_type type);

/* A one-off that needs so much memory, accepted and stored. */
struct ulid runs_case_submit(struct runs_case *c, uint64_t memory);
/* The same of a run as it is given, but for its id. */
struct ulid runs_case_submit_run(struct runs_case *c, struct run *run);
/* Its first attempt asks for a place. require: a requirement, or NULL. */
void runs_case_place(struct runs_case *c, struct ulid id, uint64_t memory, const char *require);
/* Its first attempt is over here, as the executor tells it: the room is free first. */
void runs_case_end(struct runs_case *c, struct ulid id, enum job_event_type type, int exit_code);

#endif
