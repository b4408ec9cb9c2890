/* route_sim_machines - fleets whose nodes have one processor class, but differ in their disks,
 * cards or sizes. All times are drawn. */
#ifndef TESTS_SIM_ROUTE_SIM_MACHINES_H
#define TESTS_SIM_ROUTE_SIM_MACHINES_H

#include "tests/sim/route_sim.h"

/* A fleet with 24 jobs, whose runs arrive at random at all nodes. */
struct rsim_mix {
    const char *title;
    void (*set_up)(struct rsim *s);
    double goal_points; /* that learned may be behind the oracle */
};
extern const struct rsim_mix rsim_mixes[];
extern const size_t rsim_mixes_len;
/* The sum of all response times, the first runs included, in percent more than under
 * least-loaded. */
struct rsim_responses {
    double learned, oracle;
};
/* Plays 3,000 runs for each seed. `load` is the share of the fleet's throughput that arrives. */
struct rsim_responses rsim_compare_responses(const struct rsim_mix *m, double load, unsigned seeds);

/* One job, one run at a time, and a few machines that are three times as good for it. */
struct rsim_find {
    const char *title;
    void (*set_up)(struct rsim *s);
    unsigned nodes;
    unsigned edit_every; /* runs until the next variant; 0: never */
};
extern const struct rsim_find rsim_finds[];
extern const size_t rsim_finds_len;
/* Returns the share of runs 21 to 40 that go to such a machine. Runs arrive at one of the other
 * nodes, or at any node. */
double rsim_count_found(const struct rsim_find *f, bool has_one_entry, unsigned seeds);

/* Returns the share of a sleeping job's runs that leave their entry node for a node whose disk is
 * ten times as fast, while another job reads on all nodes. */
double rsim_count_drawn_sleepers(unsigned seeds);
/* Returns the processor time above that of the best class, as a share, in a job's first 100 runs on
 * 100 nodes of four classes. */
double rsim_measure_large_regret(unsigned seeds);
/* A job takes half as long on one of two classes, until that class becomes four times as slow after
 * 200 runs. Returns the same share for runs 301 to 1,000 after the change. */
double rsim_measure_lasting_regret(unsigned seeds);

#endif
