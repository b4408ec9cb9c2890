/*
 * virtual_fleet - a cluster whose machines are replaced under load, until no first node is left.
 *
 * Clients submit a registered job that has a follower (`after`), with payloads, keys that they
 * repeat much later, delays and batches. Machines join, leave alone or together, restart, and in
 * rough worlds die for good (a whole zone, too), lose their disks, or return after a long absence.
 * The checks use the launchers' starts and what clients can read, never the product's counters:
 *
 *   - every accepted run ends with success, has one owner, and keeps its payload and its output
 *   - no program begins twice, unless a machine went without notice before the end was told
 *   - a key names one run
 *   - each run of the first job has started its follower
 *   - every leave ends, and says that nothing depends on the node
 */
#ifndef TESTS_LIB_VIRTUAL_FLEET_H
#define TESTS_LIB_VIRTUAL_FLEET_H

#include <stdint.h>

struct virtual_fleet_counts {
    uint32_t runs, replayed, followers;
    uint32_t joined, left, died, wiped, restarted, returned;
    uint64_t seconds;
    uint64_t trace; /* equal for equal worlds */
};

/* The seed chooses the size, store.replicas, zones, and whether the world is rough (odd seeds). */
void virtual_fleet(uint64_t seed, struct virtual_fleet_counts *ret);

#endif
