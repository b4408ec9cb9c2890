/* A fast form of tests/sim/sim_sharing.c: small nodes, and runs of minutes. */
#include "tests/lib/cases.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/sharing_world.h"

static void assert_figures(const char *scenario, unsigned nodes, unsigned processors, double run_s)
{
    struct sharing_play p = { .seed = test_seed(scenario),
                              .nodes = nodes,
                              .processors = processors,
                              .run_s = run_s,
                              .only = scenario };

    sharing_play_scenarios(&p);
    assert_int_not_equal(p.len, 0);
    for (const struct sharing_figure *f = p.figures; f < p.figures + p.len; f++) {
        if (sharing_is_figure_missed(f)) {
            fail_msg("%s is %.2f, and may be %.2f", f->name, f->value, f->bound);
        }
    }
}

SCENARIO(batches_keep_up_with_the_rival)
{
    assert_figures("xz", 3, 2, 300);
    assert_figures("openmp", 1, 8, 300);
    assert_figures("waits", 1, 4, 60);
    assert_figures("download", 1, 4, 60);
}

SCENARIO(a_program_that_ignores_its_threads_does_not_crowd_the_node)
{
    assert_figures("wide", 1, 8, 300);
}

SCENARIO(calls_pass_five_batches)
{
    assert_figures("full", 1, 2, 60);
}

SCENARIO(a_late_job_does_not_starve)
{
    assert_figures("late", 1, 2, 60);
}

SCENARIO(two_owners_of_one_job_take_turns)
{
    assert_figures("owners", 2, 4, 300);
}

SCENARIO(nodes_that_join_get_waiting_runs)
{
    assert_figures("joins", 3, 4, 300);
}

SCENARIO(parents_do_not_block_their_children)
{
    assert_figures("parents", 1, 2, 60);
}

SCENARIO(known_runs_end_within_three_times_their_time_alone)
{
    assert_figures("timeouts", 1, 16, 300);
}
