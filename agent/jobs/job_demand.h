/*
 * job_demand - the processors and memory that waiting runs could use now, by requirement. Pure.
 *
 * A run is counted while it waits only for a node with free capacity: it is not delayed, its job is
 * not paused, and it has its permit if the job has limits. The queue keeps the sums up to date, so
 * the cost of reading them grows with the number of jobs, not with the number of runs.
 */
#ifndef AGENT_JOBS_JOB_DEMAND_H
#define AGENT_JOBS_JOB_DEMAND_H

#include "agent/jobs/run.h"

struct job_core;

/* the most distinct node requirements that get a sum of their own */
enum { JOB_DEMAND_ROWS_MAX = 64 };

struct job_demand_sum {
    uint64_t runs;
    uint64_t cpu_milli;
    uint64_t memory_bytes;
};

enum { JOB_DEMAND_KINDS_MAX = 256 };

/* Waiting runs by kind. Runs of one kind have the same job, revision, image, requirement and
 * profile_key value, and about the same size, so one run can stand for all of them. */
struct job_demand_kinds {
    uint64_t left_out; /* runs whose kind did not fit into `v` */
    size_t len;
    struct job_demand_kind {
        uint64_t hash;
        uint64_t runs;
        uint64_t held_back; /* further runs, which a limit lets start only after those */
        struct ulid sample; /* a run of this kind that is in the queue */
    } v[JOB_DEMAND_KINDS_MAX];
};

/* The processors and memory that waiting runs need, summed for each distinct node requirement
 * (run.requirement). A zeroed struct means no demand. */
struct job_demand {
    struct job_demand_kinds *kinds; /* if set, the functions below also count the runs there */
    struct job_demand_sum plain;    /* runs without a requirement */
    struct job_demand_sum other;    /* runs whose requirement did not fit into `rows` */
    size_t len;
    struct job_demand_row {
        char requirement[RUN_REQUIREMENT_CAP];
        struct job_demand_sum sum;
    } rows[JOB_DEMAND_ROWS_MAX];
};

/* Adds `runs` runs with the size and requirement of r, or subtracts one such run. */
void job_demand_add(struct job_demand *d, const struct run *r, uint64_t runs);
void job_demand_subtract(struct job_demand *d, const struct run *r);
/* Returns the index of the kind of r, which is added without runs if it is new. Returns
 * JOB_DEMAND_KINDS_MAX if it is new and there is no room. */
size_t job_demand_index_kind(struct job_demand_kinds *kinds, const struct run *r);
/* Adds runs that wait for a limit to the kind of r, if d has that kind. */
void job_demand_hold_back(struct job_demand *d, const struct run *r, uint64_t runs);

/* Adds the demand of the queue's waiting runs to d. Runs that are being placed are not counted. */
void job_core_demand(const struct job_core *c, struct job_demand *d);
/* Returns 1 and the run's record in *ret if job_core_demand() counts this run, 0 if the run waits
 * for something other than capacity, and -ENOENT if it does not wait in the queue. */
int job_core_demand_has(const struct job_core *c, struct ulid id, struct run *ret);

#endif
