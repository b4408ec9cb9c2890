/*
 * virtual_limits - a cluster whose jobs always have more runs than their limits allow.
 *
 * The jobs have `concurrency` (1 and 3), `concurrency_per_key`, `rate`, `rate_per_key`, a common
 * quota, and a schedule with `overlap: forbid`. Clients submit at all nodes. Nodes join, drain,
 * leave, stop and restart, one after the other or all at once. In rough worlds they are also
 * killed, stall, lose power, die for good or are split, for less than the lease or for longer.
 * The programs on a silent node go on until after its return. Between the faults a client applies
 * and pauses a job, and submits at every node as soon as that write is confirmed.
 *
 * virtual_ledger.h has the checks of limits, order and writes. Beside them:
 *
 *   - every accepted run is executed to its end
 *   - in a cluster without faults no job is idle for 20 s while it has runs or a schedule; so only
 *     a node that stays away costs a lease
 */
#ifndef TESTS_LIB_VIRTUAL_LIMITS_H
#define TESTS_LIB_VIRTUAL_LIMITS_H

#include "tests/lib/virtual_ledger.h"

struct virtual_limits_counts {
    struct ledger_counts seen;
    uint32_t changes;             /* joins, leaves and drains */
    uint32_t silences, outlasted; /* outlasted: the silences that were longer than the lease */
    uint64_t seconds;
    uint64_t trace; /* equal for equal worlds */
};

/* The seed chooses the size, the lease, whether the world is rough (three seeds of four), and
 * whether some nodes are runners (two of five). */
void virtual_limits(uint64_t seed, struct virtual_limits_counts *ret);

#endif
