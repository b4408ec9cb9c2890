/*
 * cost - the processor time that the jobs' runs would have taken on each node class. Pure.
 *
 * This is the estimate behind both the saving (savings.h) and the advice (advise.h). The caller
 * adds the live nodes to `fleet` of a zeroed struct route_cost, then adds the jobs, and then reads
 * the sums. README.md has the method.
 */
#ifndef AGENT_ROUTING_COST_H
#define AGENT_ROUTING_COST_H

#include "agent/routing/learn.h"

enum {
    ROUTE_COST_RUNS = 20, /* runs of all jobs together, below which nothing is reported */
    ROUTE_COST_CLASSES = 64,
};

/* How many runs the live nodes can run at once, by node class. Start with a zeroed struct. */
struct route_fleet {
    struct {
        char class_id[ROUTE_CLASS_CAP];
        uint64_t slots;
    } v[ROUTE_COST_CLASSES];
    size_t len;
};
/* Adds a node. Classes beyond ROUTE_COST_CLASSES are ignored, and so are the runs on them. */
void route_fleet_add(struct route_fleet *f, struct str class_id, uint64_t slots);

/* An estimate and its 95 % interval. */
struct route_range {
    double value, low, high;
};

struct route_cost_terms {
    double sum, squares;
};
/* A sum of estimates, and the distances from each to the ends of its interval. */
struct route_cost_sum {
    double seconds;
    struct route_cost_terms below, above;
};

/* Times are processor seconds. Free runs are those that no requirement tied to certain nodes. */
struct route_cost {
    struct route_fleet fleet;
    uint64_t jobs, runs, free_jobs, free_runs;
    double cpu_s, free_cpu_s;     /* what the runs took */
    struct route_cost_sum spread; /* the free runs, spread by slots; without untried classes */
    struct route_cost_class {
        double cpu_s;                /* what the runs on this class took */
        struct route_cost_sum tried; /* all runs of the jobs that ran here, moved to this class */
        double ln_ratios; /* over these jobs: time taken x ln(time on this class / time taken) */
        /* What the other jobs took, and the part of it that spreading would move to this class. */
        struct route_cost_terms untried, untried_spread;
    } class[ROUTE_COST_CLASSES]; /* in the order of the fleet */
};

void route_cost_add(struct route_cost *c, const struct route_learn *l, struct str job);
/* The same for a job that holds more of a machine than the processors that it uses. Its elapsed
 * time counts, times held[k]: the processors that its part of a node of class k is worth. */
void route_cost_add_held(struct route_cost *c, const struct route_learn *l, struct str job,
                         const double *held);
/* Estimates the processor seconds of all runs, had they been on class k of the fleet. */
struct route_range route_cost_on(const struct route_cost *c, size_t k);
/* Estimates the processor seconds of the free runs, had they been spread by slots. */
struct route_range route_cost_spread(const struct route_cost *c);

#endif
