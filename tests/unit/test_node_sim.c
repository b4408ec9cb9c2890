/* Small clusters of nodes on virtual machines, under the sanitizers (tests/lib/virtual_play.h). */

#include "tests/lib/cases.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_play.h"

TEST(runs_outlive_the_machines_that_have_them)
{
    uint64_t seed = test_seed("node_sim");
    uint64_t accepted = 0;

    for (uint64_t i = 0; i < 4; i++) {
        const struct virtual_play opt = { .seed = seed + i,
                                          .nodes = 5,
                                          .runs = 60,
                                          .per_s = 3,
                                          .entries = 2,
                                          .replicas = 3,
                                          .fault_ms = 2000,
                                          .weights = { 2, 2, 1, 1, 2, 1, 1, 1 },
                                          .keys_permille = 300,
                                          .payload_permille = 300,
                                          .cancel_permille = 50 };
        struct virtual_counts n;
        virtual_play(&opt, &n);
        assert_true(n.runs.begun >= n.accepted / 2);
        accepted += n.accepted;
    }
    /* In a single world both entry nodes may be down or cut off for nearly all of the load. */
    assert_true(accepted > 40);
}

TEST(without_faults_each_run_begins_once)
{
    const struct virtual_play opt = { .seed = test_seed("node_sim"),
                                      .nodes = 5,
                                      .runs = 60,
                                      .per_s = 8,
                                      .entries = 1,
                                      .replicas = 2 };
    struct virtual_counts n;
    struct virtual_counts again;

    virtual_play(&opt, &n);
    assert_int_equal(n.accepted, 60);
    assert_int_equal(n.runs.begun, 60);
    assert_true(n.runs.forwarded > 0);
    assert_int_equal(n.runs.twice + n.runs.taken_over + n.denied, 0);
    virtual_play(&opt, &again); /* the same seed: the same world */
    assert_true(n.trace == again.trace);
}
