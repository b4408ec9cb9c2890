/* route_sim_memory - runs with known needs of memory, against what the product reserves for them.
 */
#ifndef TESTS_SIM_ROUTE_SIM_MEMORY_H
#define TESTS_SIM_ROUTE_SIM_MEMORY_H

#include "agent/routing/learn.h"

struct rsim_memory {
    struct route_learn *learn;
    uint64_t runs;
    uint64_t above; /* runs that needed more than was reserved: their node has to find the rest */
    double needed, held; /* byte seconds; a run holds the larger of its reservation and its need */
};

void rsim_memory_init(struct rsim_memory *m);
void rsim_memory_release(struct rsim_memory *m);
void rsim_memory_run(struct rsim_memory *m, const char *job, double size_bytes, double seconds,
                     double need_bytes);
/* `jobs` jobs, `each` runs of each, whose payloads vary 100-fold about 20 MiB. A run needs
 * base_mib and per_byte times its payload, give or take 5 %. */
void rsim_memory_draw(struct rsim_memory *m, unsigned jobs, unsigned each, double base_mib,
                      double per_byte);
double rsim_memory_slack(const struct rsim_memory *m); /* the share of `held` that was not needed */

#endif
