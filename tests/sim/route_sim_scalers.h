/* route_sim_scalers - the product's scaling beside scalers by queue length and fixed fleets. */
#ifndef TESTS_SIM_ROUTE_SIM_SCALERS_H
#define TESTS_SIM_ROUTE_SIM_SCALERS_H

#include "tests/sim/route_sim_pools.h"

enum { RSIM_FUNCTIONS = 100, RSIM_MINUTES = 480, RSIM_HORIZONS = 3, RSIM_DEFAULT_HORIZON_S = 60 };

/* How often each function is called in each minute. */
struct rsim_calls {
    size_t functions, minutes;
    unsigned count[RSIM_FUNCTIONS][RSIM_MINUTES];
};

struct rsim_market {
    enum rsim_fleet fleet;
    bool is_by_function;     /* a job is drawn for each function; otherwise for each call */
    bool is_priced_by_speed; /* the whole work costs the same in each pool; otherwise an hour, 1 */
};

/* Means over the seeds. */
struct rsim_scaling {
    double horizon_s;
    struct rsim_bill own;
    /* The cost, in percent more than the least cost at which the rival responds as soon. */
    double over_queue, over_fixed;
};
/* Plays `seeds` seeds from `first_seed` on. The rivals get the pool in which the whole work costs
 * least, and for each seed and horizon their best setting. */
void rsim_compare_scalers(const struct rsim_calls *calls, const struct rsim_market *market,
                          unsigned first_seed, unsigned seeds,
                          struct rsim_scaling ret[RSIM_HORIZONS]);

#endif
