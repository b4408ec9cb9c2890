/* Placement in a simulated cluster, on a virtual clock: ratios may be asserted, since the same seed
 * gives the same trace everywhere. `make bench-routing` is the long form. */
#include <string.h>

#include "tests/lib/cases.h"
#include "tests/sim/route_sim_cases.h"
#include "tests/sim/route_sim_machines.h"
#include "tests/sim/route_sim_memory.h"
#include "tests/sim/route_sim_rivals.h"

TEST(after_its_first_runs_a_job_is_near_its_best_node)
{
    for (const struct rsim_curve *c = rsim_curves; c < rsim_curves + rsim_curves_len; c++) {
        double learned[RSIM_SPANS];
        double least[RSIM_SPANS];
        rsim_regret(c, ROUTE_LEARNED, 6, learned);
        rsim_regret(c, ROUTE_LEAST_LOADED, 6, least);
        if (learned[2] > 15 || learned[2] > least[2] / 2) {
            fail_msg("%s: %.0f %% against %.0f %%", c->title, learned[2], least[2]);
        }
    }
}

static void measure_regret(const char *title, unsigned seeds, double ret[RSIM_SPANS])
{
    const struct rsim_curve *c = rsim_curves;

    while (strstr(c->title, title) == NULL) {
        assert_true(++c < rsim_curves + rsim_curves_len);
    }
    rsim_regret(c, ROUTE_LEARNED, seeds, ret);
}

TEST(a_node_that_slows_down_is_left_within_a_few_runs_but_not_for_single_slow_runs)
{
    double regret[RSIM_SPANS];

    measure_regret("throttled to a third", 8, regret);
    assert_true(regret[0] < 55 && regret[1] < 22);
    measure_regret("by chance", 8, regret);
    assert_true(regret[2] < 5);
}

TEST(under_load_learned_is_never_behind_least_loaded)
{
    for (const struct rsim_crowd *c = rsim_crowds; c < rsim_crowds + rsim_crowds_len; c++) {
        const struct rsim_slowdown learned = rsim_slowdown(c, ROUTE_LEARNED, 1, 1500);
        const struct rsim_slowdown least = rsim_slowdown(c, ROUTE_LEAST_LOADED, 1, 1500);
        if (learned.mean > 1.05 * least.mean || (c->goal != 0 && learned.mean > 1.1 * c->goal) ||
            (c->classes > 1 && learned.cpu > 0.93 * least.cpu)) {
            fail_msg("%s: %.2f against %.2f", c->title, learned.mean, least.mean);
        }
    }
}

TEST(the_saving_is_near_the_truth_and_none_on_equal_nodes)
{
    for (const struct rsim_saving *c = rsim_savings; c < rsim_savings + rsim_savings_len; c++) {
        const struct rsim_saved s = rsim_saved(c, 4);
        assert_int_equal(s.shown, c->alike ? 0 : 4);
        assert_true(c->alike || (s.said < 1.15 * s.truth && s.said > 0.85 * s.truth));
    }
}

TEST(on_the_trace_a_busy_cluster_responds_as_soon_as_with_a_ranking_by_hand)
{
    const struct rsim_contest c = rsim_compare_rivals(RSIM_TRACE, 0.9, 1);

    assert_true(c.learned.response < 0);
    assert_true(c.learned.response < c.fastest_free.response + 5);
}

TEST(a_ranking_by_hand_loses_where_jobs_differ_in_their_best_class)
{
    const struct rsim_contest c = rsim_compare_rivals(RSIM_MIXED, 0.6, 1);

    assert_true(c.learned.response < c.fastest_free.response - 10);
}

TEST(a_slow_node_makes_no_batch_a_fifth_longer_and_an_equal_node_shortens_it)
{
    assert_true(rsim_compare_batches(3, 2).worst < 1.2);
    assert_true(rsim_compare_batches(12, 2).worst < 1.2);
    assert_true(rsim_compare_batch(&(struct rsim_batch){ 40, 4, 1 }, 1) < 0.55);
    assert_true(rsim_compare_batch(&(struct rsim_batch){ 200, 4, 3 }, 1) < 0.8);
}

TEST(between_equally_fast_classes_most_runs_stay_at_their_entry_node)
{
    assert_true(rsim_count_needless_moves(0, 8) < 0.33);
    assert_true(rsim_count_needless_moves(20 << 20, 8) < 0.15);
}

TEST(a_class_that_was_far_slower_before_an_edit_is_tried_again)
{
    struct rsim *s = rsim_new(ROUTE_LEARNED, 1, 2);
    unsigned late_on_best = 0;

    s->job[0].factor[1] = 8;
    for (size_t i = 0; i < 230; i++) {
        if (i == 30) {
            s->job[0].variant++;
            s->job[0].factor[0] = 8;
            s->job[0].factor[1] = 1;
        }
        rsim_submit(s, 0, 1, 1e6);
        rsim_finish(s);
        late_on_best += i >= 180 && s->outcome[i].slowdown < 1.5;
    }
    rsim_free(s);
    assert_in_range(late_on_best, 45, 50);
}

TEST(the_entry_nodes_do_not_all_repeat_the_trial_after_an_edit)
{
    enum { SEEDS = 8, RUNS = 400, EDIT_AT = 200 };
    unsigned trials = 0;

    for (unsigned seed = 1; seed <= SEEDS; seed++) {
        struct rsim *s = rsim_new(ROUTE_LEARNED, seed, 2);
        s->job[0].factor[1] = 6;
        for (size_t i = 0; i < RUNS; i++) {
            s->job[0].variant += i == EDIT_AT;
            rsim_submit(s, 0, rsim_any_node(s), 1e6);
            rsim_pass(s, 0.5);
        }
        rsim_finish(s);
        for (size_t i = EDIT_AT; i < RUNS; i++) {
            trials += s->outcome[i].slowdown > 3;
        }
        rsim_free(s);
    }
    assert_in_range(trials, SEEDS, 3 * SEEDS);
}

TEST(a_job_finds_the_better_disk_card_or_size_from_any_entry_node)
{
    for (const struct rsim_find *f = rsim_finds; f < rsim_finds + rsim_finds_len; f++) {
        const double one = rsim_count_found(f, true, 4);
        const double any = rsim_count_found(f, false, 4);
        if (one < 0.8 || any < 0.8) {
            fail_msg("%s: %.2f and %.2f", f->title, one, any);
        }
    }
}

TEST(among_disks_cards_and_sizes_the_response_is_near_the_oracle)
{
    for (const struct rsim_mix *m = rsim_mixes; m < rsim_mixes + rsim_mixes_len; m++) {
        const struct rsim_responses r = rsim_compare_responses(m, 0.6, 1);
        if (r.learned > r.oracle + m->goal_points) {
            fail_msg("%s: %.1f against %.1f", m->title, r.learned, r.oracle);
        }
    }
}

TEST(a_fast_disk_does_not_draw_a_job_that_only_sleeps)
{
    assert_true(rsim_count_drawn_sleepers(4) < 0.05);
}

TEST(like_nodes_learn_together)
{
    assert_true(rsim_measure_large_regret(4) < 0.06);
}

TEST(a_lasting_change_of_speed_is_learned)
{
    assert_true(rsim_measure_lasting_regret(2) < 0.03);
}

TEST(the_same_seed_is_the_same_trace)
{
    const struct rsim_crowd *last = &rsim_crowds[rsim_crowds_len - 1];
    const struct rsim_slowdown a = rsim_slowdown(last, ROUTE_LEARNED, 1, 300);
    const struct rsim_slowdown b = rsim_slowdown(last, ROUTE_LEARNED, 1, 300);

    assert_memory_equal(&a, &b, sizeof a);
}

TEST(reservations_fit_payloads_that_vary)
{
    struct rsim_memory m;

    rsim_memory_init(&m);
    rsim_memory_draw(&m, 40, 30, 20, 3);
    assert_in_range(m.above, 0, 12);
    assert_true(rsim_memory_slack(&m) < 0.4);
    rsim_memory_release(&m);
}
