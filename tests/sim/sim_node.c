/*
 * Clusters of nodes, each running the product's own code on virtual machines (tests/lib/virtual.h):
 * runs are submitted at a few busy nodes, go where there is room, are cancelled and tried again,
 * while processes are killed, machines go down, hang, leave and are cut off. virtual_runs.h says
 * what must hold. Prints the seed and what it came to; the same seed gives the same lines.
 *
 *   sim_node [--worlds N] [--seed N] [--nodes N] [--runners N] [--runs N] [--log]
 */
#include "tests/lib/virtual_play.h"

int main(int argc, char **argv)
{
    const struct virtual_play opt = {
        .seed = 1,
        .runs = 200,
        .per_s = 4,
        .replicas = 2,
        .fault_ms = 2000,
        .weights = { [VIRTUAL_KILL] = 3,
                     [VIRTUAL_POWER] = 2,
                     [VIRTUAL_HANG] = 2,
                     [VIRTUAL_SPLIT] = 1,
                     [VIRTUAL_CUT] = 1,
                     [VIRTUAL_LEAVE] = 2,
                     [VIRTUAL_SLOW] = 1,
                     [VIRTUAL_FULL] = 1 },
        .keys_permille = 100,
        .payload_permille = 200,
        .cancel_permille = 100,
        .fails_permille = 100,
    };

    return virtual_play_main("node", &opt, 40, argc, argv);
}
