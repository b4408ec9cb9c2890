/*
 * job_demand - the processors and memory that waiting runs could use now, by requirement. Pure.
 *
 * A run counts while it waits only for a node with room: it is not delayed, its job is not paused,
 * and it has its permit if the job has limits. The queue keeps the sums up to date, so reading them
 * takes time by the number of jobs, not of runs.
 */
#ifndef AGENT_JOBS_JOB_DEMAND_H
#define AGENT_JOBS_JOB_DEMAND_H

#include "agent/jobs/run.h"

struct job_core;

enum { JOB_DEMAND_ROWS_MAX = 64 }; /* requirements with a row of their own */

struct job_demand_sum {
    uint64_t runs;
    uint64_t cpu_milli;
    uint64_t memory_bytes;
};

/* All zero is no demand. */
struct job_demand {
    struct job_demand_sum plain; /* runs without a requirement */
    struct job_demand_sum other; /* runs whose requirement found no row */
    size_t len;
    struct job_demand_row {
        char requirement[RUN_REQUIREMENT_CAP];
        struct job_demand_sum sum;
    } rows[JOB_DEMAND_ROWS_MAX];
};

/* Adds so many runs of the size and requirement of r, or takes one away. */
void job_demand_add(struct job_demand *d, const struct run *r, uint64_t runs);
void job_demand_subtract(struct job_demand *d, const struct run *r);

/* Adds the runs of the queue that count. Runs that are being placed are not among them. */
void job_core_demand(const struct job_core *c, struct job_demand *d);
/* 1: job_core_demand() counts this run, and *ret is its record. 0: the run waits for something
 * else. -ENOENT: it does not wait in the queue. */
int job_core_demand_has(const struct job_core *c, struct ulid id, struct run *ret);

#endif
