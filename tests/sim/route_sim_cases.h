/* route_sim_cases - the workloads that `make bench-routing` and the unit tests play in route_sim.
 */
#ifndef TESTS_SIM_ROUTE_SIM_CASES_H
#define TESTS_SIM_ROUTE_SIM_CASES_H

#include "tests/sim/route_sim.h"

enum { RSIM_SPANS = 3 }; /* a job's runs 1 to 10, 11 to 30 and 31 to 100 */

/* One job, one run at a time. */
struct rsim_curve {
    const char *title;
    void (*set_up)(struct rsim *s);
    unsigned edit_every;     /* runs until the next variant; 0: never */
    double goal[RSIM_SPANS]; /* of the regret in percent; all 0: only least-loaded is to beat */
};
extern const struct rsim_curve rsim_curves[];
extern const size_t rsim_curves_len;
/* Processor time above that of the best node, in percent, as the mean over seeds 1 to `seeds`. */
void rsim_regret(const struct rsim_curve *c, enum route_policy policy, unsigned seeds,
                 double ret[RSIM_SPANS]);

/* Many jobs whose runs arrive at random. */
struct rsim_crowd {
    const char *title;
    void (*set_up)(struct rsim *s);
    unsigned jobs, classes;
    unsigned entries;    /* nodes at which runs come in */
    unsigned burst;      /* runs that come together */
    unsigned edit_every; /* runs of all jobs until some job gets a new variant; 0: never */
    double load;         /* share of all processors in use, were runs placed anywhere */
    double goal;         /* of the mean slowdown; 0: only least-loaded is to beat */
};
extern const struct rsim_crowd rsim_crowds[];
extern const size_t rsim_crowds_len;
struct rsim_slowdown {
    double mean, p99;
    double cpu; /* processor time over that of the best nodes */
};
/* The first sixth of the runs is left out. */
struct rsim_slowdown rsim_slowdown(const struct rsim_crowd *c, enum route_policy policy,
                                   unsigned seeds, size_t runs);

/* A job's batch on one fast node and one slow node, after the job has run on both. */
struct rsim_batch {
    unsigned runs, processors;
    double slow_factor;
};
/* Returns the batch's time over its time on the fast node alone. */
double rsim_compare_batch(const struct rsim_batch *b, unsigned seed);
struct rsim_batches {
    double mean, worst;
};
/* The same for batches of 2 to 200 runs, on nodes of 1 and 4 processors. */
struct rsim_batches rsim_compare_batches(double slow_factor, unsigned seeds);

/* Returns the share of 100 runs of 0.2 s that leave their entry node, between four classes that are
 * equally fast. */
double rsim_count_needless_moves(double output_bytes, unsigned seeds);

/* What `agent status` says was saved after 300 runs of one job. */
struct rsim_saving {
    const char *title;
    bool alike; /* all classes are equally fast */
    double size_sd;
    bool apart; /* large payloads come in at the nodes of one class, and stay there */
};
extern const struct rsim_saving rsim_savings[];
extern const size_t rsim_savings_len;
struct rsim_saved {
    double truth, said, said_most; /* shares */
    unsigned shown;                /* seeds in which it said more than 0 */
};
struct rsim_saved rsim_saved(const struct rsim_saving *c, unsigned seeds);

#endif
