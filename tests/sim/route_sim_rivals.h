/* route_sim_rivals - learned placement beside rivals that are told how fast the machines are. */
#ifndef TESTS_SIM_ROUTE_SIM_RIVALS_H
#define TESTS_SIM_ROUTE_SIM_RIVALS_H

#include "tests/sim/route_sim.h"

/* Four classes, each with two nodes of four processors, and 28 jobs. The traces are read from
 * tests/sim/squash, so the working directory must be the repository's root. */
enum rsim_fleet {
    RSIM_TRACE,      /* real times, on machines of which the slowest takes 1.5 times as long */
    RSIM_TRACE_SLOW, /* the same programs, with two machines that take 4 and 10 times as long */
    RSIM_MIXED,      /* drawn times: each class is the best for a quarter of the jobs */
    RSIM_FLEETS,
};

enum { RSIM_TRACE_JOBS = 28, RSIM_TRACE_INPUTS = 14 };

struct rsim_workload {
    enum rsim_fleet fleet;
    struct rsim_input input[RSIM_TRACE_JOBS][RSIM_TRACE_INPUTS];
};
void rsim_load_workload(enum rsim_fleet fleet, unsigned seed, struct rsim_workload *ret);

/* Sums over all runs, the first included, in percent more than under least-loaded. */
struct rsim_standing {
    double cpu, response;
};
struct rsim_contest {
    struct rsim_standing learned, fastest_free, oracle;
};
/* Plays 3,000 runs for each seed. `load` is the share of the fleet's throughput that arrives. */
struct rsim_contest rsim_compare_rivals(enum rsim_fleet fleet, double load, unsigned seeds);

#endif
