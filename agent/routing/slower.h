/* slower - is a job's newest image slower than the image before it, at equal size? Pure. */
#ifndef AGENT_ROUTING_SLOWER_H
#define AGENT_ROUTING_SLOWER_H

#include "agent/routing/learn.h"

enum { ROUTE_SLOWER_RUNS = 5 }; /* runs needed of each image, on classes where both ran */

struct route_slower {
    uint64_t image, previous_image; /* as route_row.image */
    double runs, previous_runs;     /* the decayed numbers of runs that were compared */
    double ratio, low, high;        /* new time divided by previous time, with its 95 % interval */
};

/* Returns true only if the runs clearly show that the newest image is slower. Chance, different
 * sizes, different classes and later edits of the document must not explain the difference. */
bool route_slower_image(struct route_learn *l, struct str job, struct route_slower *ret);

#endif
