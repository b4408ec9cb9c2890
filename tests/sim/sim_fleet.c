/*
 * Clusters whose machines are all replaced under load, each node running the product's own code.
 * tests/lib/virtual_fleet.h says what happens and what must hold. The same seed gives the same
 * lines.
 *
 *   sim_fleet [--churn] [--worlds N] [--seed N] [--log]
 */
#include <stdio.h>
#include <string.h>

#include "common/str.h"
#include "tests/lib/virtual_fleet.h"
#include "tests/lib/virtual_play.h"

int main(int argc, char **argv)
{
    uint64_t seed = 1;
    uint64_t worlds = 20;
    bool churns = false;

    for (int i = 1; i < argc; i++) {
        uint64_t *value = strcmp(argv[i], "--seed") == 0     ? &seed
                          : strcmp(argv[i], "--worlds") == 0 ? &worlds
                                                             : NULL;
        if (strcmp(argv[i], "--log") == 0) {
            virtual_play_log("fleet");
        } else if (strcmp(argv[i], "--churn") == 0) {
            churns = true;
        } else if (value == NULL || ++i == argc || str_u64(str_of(argv[i]), value) != 0) {
            printf("usage: sim_fleet [--churn] [--worlds N] [--seed N] [--log]\n");
            return 2;
        }
    }
    for (; worlds > 0; worlds--, seed++) {
        struct virtual_fleet_counts n;
        if (churns) {
            virtual_fleet_play_churn(seed, &n);
            printf(
                "ok   churn seed %llu: %u runs; %u left, within %.1f s; %u owners died, and their "
                "call-backs came within %.1f s; %u restarted; trace %016llx\n",
                (unsigned long long)seed, n.runs, n.left, (double)n.leave_max_us / 1e6, n.died,
                (double)n.callback_max_us / 1e6, n.restarted, (unsigned long long)n.trace);
            (void)fflush(stdout);
            continue;
        }
        virtual_fleet(seed, &n);
        printf(
            "ok   fleet seed %llu: %u runs (%u replayed), %u followers, %u fan-ins, %u firings, %u "
            "call-backs (%u replace lost) in %llu s; %u joined, %u "
            "left, %u died, %u disks lost, %u rejoined, %u back late; trace %016llx\n",
            (unsigned long long)seed, n.runs, n.replayed, n.followers, n.rounds, n.firings, n.calls,
            n.replaced, (unsigned long long)n.seconds, n.joined, n.left, n.died, n.wiped,
            n.restarted, n.returned, (unsigned long long)n.trace);
        (void)fflush(stdout);
    }
    return 0;
}
