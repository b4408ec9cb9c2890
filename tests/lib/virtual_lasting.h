/*
 * virtual_lasting - what a cluster owes its users while a fault lasts that nobody ends. The checks
 * of virtual_duties.h go on beside these:
 *
 *   - An accepted run ends within cluster.lease and DUTIES_MARGIN_S of its time. After that, and
 *     for as long as it has not ended, each member that can be asked lists a problem of a node
 *     that has the fault.
 *   - In the last LASTING_WINDOW_S, the requests and bytes between the nodes stay below a fixed
 *     rate for each node.
 */
#ifndef TESTS_LIB_VIRTUAL_LASTING_H
#define TESTS_LIB_VIRTUAL_LASTING_H

#include <stdint.h>

enum {
    LASTING_S = 450, /* cluster.repair_after and the repair are over before the window */
    LASTING_WINDOW_S = 100,
    LASTING_REQUESTS_PER_S = 3,
    LASTING_BYTES_PER_S = 50000, /* of requests, responses and gossip */
};

struct lasting_figures {
    bool has_late_run;                      /* at the end */
    uint64_t requests_per_min, bytes_per_s; /* for each node, in the last window */
};

/* Calls pass_second() LASTING_S times, and checks the cluster after each. The nodes that have the
 * fault are duties_excuses.hosts. */
struct lasting_figures lasting_watch(void (*pass_second)(void));

#endif
