/*
 * Replicated runs in small clusters of nodes, each running the product's own code on virtual
 * machines (tests/lib/virtual.h): three copies of each, disks that are lost or reverted, splits
 * that heal, heirs that die, and idempotency keys that several clients use at the same time on
 * different nodes. virtual_runs.h says what must hold. The same seed gives the same lines.
 *
 *   sim_replica [--worlds N] [--seed N] [--nodes N] [--runners N] [--runs N] [--log]
 */
#include "tests/lib/virtual_play.h"

int main(int argc, char **argv)
{
    const struct virtual_play opt = {
        .seed = 1,
        .runs = 180,
        .per_s = 2,
        .replicas = 3,
        .fault_ms = 5000,
        .weights = { [VIRTUAL_KILL] = 1,
                     [VIRTUAL_POWER] = 2,
                     [VIRTUAL_WIPE] = 6,
                     [VIRTUAL_REVERT] = 6,
                     [VIRTUAL_HANG] = 2,
                     [VIRTUAL_SPLIT] = 3,
                     [VIRTUAL_CUT] = 1,
                     [VIRTUAL_LEAVE] = 1,
                     [VIRTUAL_SLOW] = 2,
                     [VIRTUAL_FULL] = 1 },
        .keys_permille = 500,
        .payload_permille = 500,
        .cancel_permille = 20,
    };

    return virtual_play_main("replica", &opt, 40, argc, argv);
}
