/* slower - is a job's newest image slower than the image before it, at equal size? Pure. */
#ifndef AGENT_ROUTING_SLOWER_H
#define AGENT_ROUTING_SLOWER_H

#include "agent/routing/learn.h"

enum { ROUTE_SLOWER_RUNS = 5 }; /* of each image, on the classes where both ran */

struct route_slower {
    uint64_t image, previous_image; /* as route_row.image */
    double runs, previous_runs;     /* that were compared, decayed */
    double ratio, low, high;        /* of the times, with its 95 % interval */
};

/* False unless the runs show it clearly: chance, other sizes, other classes and later edits of the
 * document must not explain the difference. */
bool route_slower_image(struct route_learn *l, struct str job, struct route_slower *ret);

#endif
