/*
 * Clusters of one to five nodes that live through two faults of tests/lib/virtual_sick.h, one after
 * the other, and then get a third that never ends. The same seed gives the same lines. --fault
 * plays only that fault, at its full length, and --lasting only that fault, for good.
 */
#include <stdio.h>
#include <string.h>

#include "common/str.h"
#include "tests/lib/virtual_play.h"
#include "tests/lib/virtual_sick.h"

enum { EPISODES = 2, YEAR_S = 365 * 86400 };

static struct sick_episode choose_episode(struct rng *rng, enum sick_fault wanted, uint32_t nodes,
                                          bool lasts)
{
    /* A single node cannot notice a wrong clock, and its retention would act on the last two. */
    static const int64_t steps_s[] = { 300, -300, 1800, 7200, -7200, YEAR_S, -56LL * YEAR_S };
    struct sick_episode e = { .fault = wanted, .seconds = SICK_LONG_S };

    while (e.fault == SICK_FAULTS || sick_fault_nodes_min(e.fault, lasts) > nodes ||
           (!lasts && sick_fault_only_lasts(e.fault))) {
        e.fault = (enum sick_fault)rng_below(rng, SICK_FAULTS);
        e.seconds = rng_below(rng, 5) < 2 ? SICK_LONG_S : 3 + (uint32_t)rng_below(rng, 68);
    }
    e.host = (uint32_t)rng_below(rng, nodes);
    if (e.fault >= SICK_CLOCK && e.fault <= SICK_CLOCK_LATE) {
        e.step_s = steps_s[rng_below(rng, ARRAY_LEN(steps_s) - (nodes == 1 ? 2 : 0))];
    }
    return e;
}

static void play_episode(struct rng *rng, enum sick_fault wanted, uint32_t nodes, bool lasts)
{
    const struct sick_episode e = choose_episode(rng, wanted, nodes, lasts);
    char length[16];

    (void)snprintf(length, sizeof length, "%u s", e.seconds);
    printf("     %s at n%u of %u for %s, clock %+lld s\n", sick_fault_name(e.fault), e.host, nodes,
           lasts ? "good" : length, (long long)e.step_s);
    (void)fflush(stdout);
    if (!lasts) {
        sick_play(&e);
        return;
    }
    const struct lasting_figures f = sick_play_lasting(&e);
    printf("     %s; each node sends %llu requests a minute and %llu bytes a second\n",
           f.has_late_run ? "runs wait, and a problem says why" : "all runs end",
           (unsigned long long)f.requests_per_min, (unsigned long long)f.bytes_per_s);
}

static void play_world(uint64_t seed, uint32_t nodes, enum sick_fault wanted, bool lasts)
{
    static const uint32_t sizes[] = { 3, 3, 2, 4, 1, 3, 2, 5 };
    struct rng rng; /* not the world's, so that a seed keeps its faults when the product changes */

    rng_init(&rng, ~seed);
    nodes = nodes != 0 ? nodes : sizes[seed % ARRAY_LEN(sizes)];
    if (wanted != SICK_FAULTS && nodes < sick_fault_nodes_min(wanted, lasts)) {
        nodes = sick_fault_nodes_min(wanted, lasts);
    }
    sick_begin(seed, nodes);
    for (unsigned i = 0; i < EPISODES && wanted == SICK_FAULTS; i++) {
        play_episode(&rng, wanted, nodes, false);
    }
    play_episode(&rng, wanted, nodes, lasts || sick_fault_only_lasts(wanted));
    const uint32_t executions = sick_end();
    printf("ok   sick seed %llu: %u executions; trace %016llx\n", (unsigned long long)seed,
           executions, (unsigned long long)virtual_trace());
}

static enum sick_fault find_fault(const char *name)
{
    enum sick_fault fault = 0;

    while (fault < SICK_FAULTS && strcmp(sick_fault_name(fault), name) != 0) {
        fault++;
    }
    return fault;
}

static int print_usage(void)
{
    printf("usage: sim_sick [--worlds N] [--seed N] [--nodes N] [--fault NAME | --lasting NAME] "
           "[--log]\nfaults:");
    for (enum sick_fault fault = 0; fault < SICK_FAULTS; fault++) {
        printf(" %s", sick_fault_name(fault));
    }
    printf("\n");
    return 2;
}

int main(int argc, char **argv)
{
    uint64_t seed = 1;
    uint64_t worlds = 24;
    uint64_t nodes = 0;
    enum sick_fault fault = SICK_FAULTS;
    bool lasts = true;

    for (int i = 1; i < argc; i++) {
        const char *flag = argv[i];
        if (strcmp(flag, "--log") == 0) {
            virtual_play_log("sick");
            continue;
        }
        const struct str value = str_of(++i < argc ? argv[i] : "");
        if ((strcmp(flag, "--fault") == 0 || strcmp(flag, "--lasting") == 0) &&
            find_fault(value.p) != SICK_FAULTS) {
            lasts = strcmp(flag, "--lasting") == 0;
            fault = find_fault(value.p);
        } else if (!(strcmp(flag, "--seed") == 0 && str_u64(value, &seed) == 0) &&
                   !(strcmp(flag, "--worlds") == 0 && str_u64(value, &worlds) == 0) &&
                   !(strcmp(flag, "--nodes") == 0 && str_u64_in(value, 1, 16, &nodes) == 0)) {
            return print_usage();
        }
    }
    for (; worlds > 0; worlds--, seed++) {
        play_world(seed, (uint32_t)nodes, fault, lasts);
    }
    return 0;
}
