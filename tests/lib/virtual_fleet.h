/*
 * virtual_fleet - a cluster whose machines are replaced under load, until no first node is left.
 *
 * Clients submit registered jobs with followers (`after`) and call-backs, with payloads, keys that
 * they repeat much later, delays, batches with `then`, and the two jobs of a fan-in. One job has a
 * schedule, and one has no retries. The receiver of call-backs refuses about half of the first
 * tries. Machines join, leave alone or together, and restart. In rough worlds they also stall, are
 * killed, die for good (a whole zone, too), lose their disks, return to a snapshot, or return after
 * a long absence.
 *
 * The checks use the launchers' starts, the receiver's record and what clients can read, never the
 * product's counters. A run is exposed if a machine failed before its end could reach the replicas.
 *
 *   - every accepted run ends with success, has one owner, and keeps its payload and its output
 *   - only an exposed run without retries ends as `lost`, and only if no disk has its success
 *   - no program begins twice, unless its run is exposed or outlasts the grace of a stopping node
 *   - a key names one run, and so does each time of the schedule
 *   - each run of the first job, each batch and each round of the fan-in has started its follower
 *   - the receiver has taken each final end, and has heard of one success under one webhook-id;
 *     a second id needs an exposed run that began twice
 *   - a dead owner's call-backs are sent without a wait for cluster.repair_after
 *   - every leave ends, and says that nothing depends on the node
 */
#ifndef TESTS_LIB_VIRTUAL_FLEET_H
#define TESTS_LIB_VIRTUAL_FLEET_H

#include <stdint.h>

struct virtual_fleet_counts {
    uint32_t runs, replayed, followers, rounds, firings;
    uint32_t calls, replaced; /* at the receiver; ends `lost` that a real end replaced there */
    uint32_t joined, left, died, wiped, restarted, returned;
    uint64_t leave_max_us, callback_max_us; /* the longest waits under churn */
    uint64_t seconds;
    uint64_t trace; /* equal for equal worlds */
};

/* The seed chooses the size, store.replicas, zones, and whether the world is rough (odd seeds). */
void virtual_fleet(uint64_t seed, struct virtual_fleet_counts *ret);
/* A world with the same clients and checks, and the default of cluster.repair_after, in which a
 * machine restarts or leaves every few seconds. Meanwhile other machines leave or die. Each leave,
 * and each call-back of a dead owner, may take 20 s. */
void virtual_fleet_play_churn(uint64_t seed, struct virtual_fleet_counts *ret);

#endif
