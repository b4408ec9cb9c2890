/*
 * Clusters of three to five nodes in which few kinds of fault come often; the seed draws the kinds.
 * Where all kinds are mixed, one fault excuses what another one did: a run may begin twice after a
 * split, but not when only disks were slow. Nodes and checks are those of sim_node.
 *
 *   sim_storm [--worlds N] [--seed N] [--nodes N] [--runners N] [--runs N] [--log]
 */
#include "tests/lib/virtual_play.h"

int main(int argc, char **argv)
{
    const struct virtual_play opt = {
        .seed = 1,
        .runs = 160,
        .per_s = 2,
        .fault_ms = 1500,
        .storm = true,
        .keys_permille = 500,
        .payload_permille = 400,
        .cancel_permille = 200,
        .fails_permille = 100,
    };

    return virtual_play_main("storm", &opt, 40, argc, argv);
}
