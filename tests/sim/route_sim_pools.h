/*
 * route_sim_pools - machines that a scaler orders from four pools, on a virtual clock.
 *
 * A machine has four processors, which its runs share. It takes four runs of one job and 16 in all,
 * as a node does. It is paid from its order on, joins a minute later, and leaves after five idle
 * minutes. Placement is a model of the product's, and is the same under each scaler.
 */
#ifndef TESTS_SIM_ROUTE_SIM_POOLS_H
#define TESTS_SIM_ROUTE_SIM_POOLS_H

#include "tests/sim/route_sim_rivals.h"

enum {
    RSIM_POOL_PROCESSORS = 4,
    RSIM_POOL_MACHINES =
        64, /* the most that a scaler may have; the product a quarter in each pool */
};

struct rsim_arrival {
    double at_s;
    uint8_t job, input;
};

/* What is played. Pool k has machines of class k. */
struct rsim_demand {
    struct rsim_workload workload;
    double price[RSIM_CLASSES];    /* of a machine for an hour */
    unsigned naming;               /* rotates the pools' names, which decide a tie */
    struct rsim_arrival *arrivals; /* by time */
    size_t arrivals_len;
};

enum rsim_scaler_kind {
    RSIM_PRODUCT,    /* route_scale_decide() on all pools; the setting is the horizon in seconds */
    RSIM_BY_WAITING, /* beside the busy machines, one for every so many waiting runs */
    RSIM_BY_ALL,     /* a machine for every so many waiting and running runs */
    RSIM_FIXED,      /* so many machines, from start to end */
};
struct rsim_scaler {
    enum rsim_scaler_kind kind;
    double setting;
    unsigned pool; /* the only pool of a rival */
};

struct rsim_bill {
    double cost;       /* until the last run has ended */
    double response_s; /* the mean from arrival to end */
};
struct rsim_bill rsim_play_scaler(const struct rsim_demand *d, struct rsim_scaler scaler);

#endif
