/*
 * Clusters whose jobs run at their limits through restarts and faults, each node running the
 * product's own code. tests/lib/virtual_limits.h says what happens and what must hold. The same
 * seed gives the same lines.
 *
 *   sim_limits [--worlds N] [--seed N] [--log]
 */
#include <stdio.h>
#include <string.h>

#include "common/str.h"
#include "tests/lib/virtual_limits.h"
#include "tests/lib/virtual_play.h"

int main(int argc, char **argv)
{
    uint64_t seed = 1;
    uint64_t worlds = 8;

    for (int i = 1; i < argc; i++) {
        uint64_t *value = strcmp(argv[i], "--seed") == 0     ? &seed
                          : strcmp(argv[i], "--worlds") == 0 ? &worlds
                                                             : NULL;
        if (strcmp(argv[i], "--log") == 0) {
            virtual_play_log("limits");
        } else if (value == NULL || ++i == argc || str_u64(str_of(argv[i]), value) != 0) {
            printf("usage: sim_limits [--worlds N] [--seed N] [--log]\n");
            return 2;
        }
    }
    for (; worlds > 0; worlds--, seed++) {
        struct virtual_limits_counts n;
        virtual_limits(seed, &n);
        printf(
            "ok   limits seed %llu: %u runs, %u executions (%u at a limit, %u excused beyond it), "
            "%u pairs in order in %llu s; %u changes, %u silences (%u outlast the lease); "
            "trace %016llx\n",
            (unsigned long long)seed, n.seen.runs, n.seen.executions, n.seen.at_limit,
            n.seen.excused, n.seen.ordered, (unsigned long long)n.seconds, n.changes, n.silences,
            n.outlasted, (unsigned long long)n.trace);
        (void)fflush(stdout);
    }
    return 0;
}
