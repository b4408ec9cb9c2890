/* Which runners give way to machines of another pool (agent/routing/replace.h). */

#include "agent/routing/replace.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"

#define SECONDS(n) ((uint64_t)(n)*1000000)

enum { DEAR, CHEAP, POOLS, MACHINES = 8, HOUR_STEPS = 1800 };

/* One job, whose runs keep both processors of each machine busy. A step is two seconds. */
struct scene {
    struct route_replacer replacer;
    struct route_scale_pool pool[POOLS];
    struct route_scale_machine machine[MACHINES];
    size_t machines;
    unsigned joins;
    char names[MACHINES][4];
    uint64_t pool_us[POOLS], measured_pools, waiting, unlisted, now_us;
};

static void add_machine(struct scene *s, size_t pool, unsigned runs)
{
    const size_t i = s->machines++;

    s->joins++;
    memcpy(s->names[i], &s->joins, sizeof s->names[i]);
    s->machine[i] = (struct route_scale_machine){
        .name = { s->names[i], sizeof s->names[i] },
        .pool = pool,
        .may_leave = true,
        .leaves_when_idle = true,
        .size = s->pool[pool].size,
        .held = { .slots = runs, .cpu_milli = runs * 1000 },
    };
}

/* A run of 10 s costs twice as much on the one runner as in the empty pool. */
static void begin_scene(struct scene *s)
{
    *s = (struct scene){ .pool_us = { SECONDS(10), SECONDS(10) }, .measured_pools = 3 };
    for (size_t k = 0; k < POOLS; k++) {
        s->pool[k] = (struct route_scale_pool){ .name = { &"ab"[k], 1 },
                                                .maximum = 4,
                                                .is_seen = true,
                                                .size = { .slots = 56, .cpu_milli = 2000 },
                                                .price_milli = k == DEAR ? 200 : 100 };
    }
    add_machine(s, DEAR, 2);
}

static void step(struct scene *s)
{
    uint64_t machine_us[MACHINES];
    struct route_running running[MACHINES];
    const struct route_scale_work work = { .runs = s->waiting,
                                           .each = { .slots = 1, .cpu_milli = 1000 },
                                           .pool_us = s->pool_us,
                                           .machine_us = machine_us,
                                           .measured_pools = s->measured_pools };
    const struct route_scale_args scale = { SECONDS(60), s->pool, POOLS,          s->machine,
                                            s->machines, &work,   s->waiting != 0 };

    for (size_t i = 0; i < s->machines; i++) {
        machine_us[i] = s->pool_us[s->machine[i].pool];
        running[i] = (struct route_running){ i, s->machine[i].held.slots - s->unlisted, &work };
    }
    s->now_us += SECONDS(2);
    route_replacer_step(&s->replacer,
                        &(struct route_replace_args){ s->now_us, &scale, running, s->machines },
                        s->pool, s->machine);
}

/* Returns the steps until something is to be replaced, or HOUR_STEPS. */
static unsigned await_replacement(struct scene *s)
{
    unsigned steps = 0;

    for (; steps < HOUR_STEPS; steps++) {
        step(s);
        if (s->pool[DEAR].replacements + s->pool[CHEAP].replacements != 0 ||
            s->machine[0].is_replaced) {
            break;
        }
    }
    return steps;
}

TEST(a_runner_is_replaced_when_it_has_lost_a_boot_and_the_new_machine_has_joined)
{
    struct scene s;

    begin_scene(&s);
    assert_in_range(await_replacement(&s), 70,
                    80); /* it loses 47 %, and a boot and a run are 70 s */
    s.pool[CHEAP].ordered = 1;
    for (int i = 0; i < HOUR_STEPS; i++) {
        step(&s);
        assert_true(s.pool[CHEAP].replacements == 1 && !s.machine[0].is_replaced);
    }
    s.pool[CHEAP].ordered = 0;
    add_machine(&s, CHEAP, 0);
    step(&s);
    assert_true(s.pool[CHEAP].replacements == 0 && s.machine[0].is_replaced);

    /* Waiting runs call it back only if they fit nowhere else. */
    s.waiting = 100;
    step(&s);
    assert_true(s.machine[0].is_replaced);
    s.pool_us[CHEAP] = ROUTE_SCALE_UNFIT;
    step(&s);
    assert_true(!s.machine[0].is_replaced);
    route_replacer_release(&s.replacer);
}

TEST(a_runner_stays_if_its_work_cannot_move_or_would_gain_nothing)
{
    for (int i = 0; i < 12; i++) {
        struct scene s;

        begin_scene(&s);
        s.pool_us[CHEAP] = i == 0 ? ROUTE_SCALE_UNFIT : s.pool_us[CHEAP];
        s.pool_us[CHEAP] = i == 1 ? SECONDS(20) * 98 / 100 : s.pool_us[CHEAP];
        s.pool[CHEAP].is_late = i == 2;
        s.pool[CHEAP].maximum *= i != 3;
        s.pool[DEAR].maximum *= i != 4;
        s.pool[CHEAP].price_milli *= i != 5;
        s.machine[0].leaves_when_idle = i != 6;
        s.unlisted = i == 7;
        if (i == 8) { /* a run that lasts for hours would keep it anyway */
            s.pool_us[DEAR] = s.pool_us[CHEAP] = SECONDS(10000);
        } else if (i == 9) { /* one runner's work would leave most of that machine idle */
            s.pool[CHEAP].size.cpu_milli *= 8;
            s.pool[CHEAP].price_milli *= 8;
        } else if (i == 10) {
            s.pool[CHEAP].maximum = 1;
            add_machine(&s, CHEAP, 2);
        } else if (i == 11) { /* the job has never run */
            s.pool_us[DEAR] = s.pool_us[CHEAP] = s.measured_pools = 0;
        }
        assert_int_equal(await_replacement(&s), HOUR_STEPS);
        route_replacer_release(&s.replacer);
    }
}

TEST(room_in_the_better_pool_needs_no_order)
{
    struct scene s;

    begin_scene(&s);
    add_machine(&s, CHEAP, 0);
    assert_true(await_replacement(&s) < HOUR_STEPS);
    assert_true(s.pool[CHEAP].replacements == 0 && s.machine[0].is_replaced);
    route_replacer_release(&s.replacer);
}

static void set_runs(struct route_scale_machine *m, unsigned runs)
{
    m->held = (struct route_amount){ .slots = runs, .cpu_milli = runs * 1000 };
}

/* A dear and a cheap runner with one place each. Of ten steps, the dear runner is busy in the first
 * `dear` and the cheap runner in the last `cheap`. With pauses, both are idle for five minutes
 * after every five. Returns whether a replacement began within an hour. */
static bool play_load(struct scene *s, unsigned dear, unsigned cheap, bool has_pauses)
{
    for (size_t k = 0; k < POOLS; k++) {
        s->pool[k].size.cpu_milli = 1000;
    }
    s->machine[0].size = s->pool[DEAR].size;
    add_machine(s, CHEAP, 0);
    for (unsigned i = 0; i < HOUR_STEPS; i++) {
        const bool is_pause = has_pauses && i / 150 % 2 == 1;

        set_runs(&s->machine[0], !is_pause && i % 10 < dear);
        set_runs(&s->machine[1], !is_pause && i % 10 >= 10 - cheap);
        step(s);
        if (s->pool[CHEAP].replacements != 0 || s->machine[0].is_replaced) {
            return true;
        }
    }
    return false;
}

TEST(room_is_judged_by_the_mean_load_and_not_by_one_moment)
{
    for (unsigned dear = 2; dear <= 9; dear++) {
        for (unsigned cheap = 1; cheap <= 9; cheap++) {
            struct scene s;

            begin_scene(&s);
            assert_true(play_load(&s, dear, cheap, false));
            if (dear + cheap >= 12) {
                assert_true(s.pool[CHEAP].replacements == 1 && !s.machine[0].is_replaced);
            } else if (dear + cheap <= 8) {
                assert_true(s.pool[CHEAP].replacements == 0 && s.machine[0].is_replaced);
            }
            route_replacer_release(&s.replacer);
        }
    }
}

TEST(a_runner_stays_if_the_better_pool_is_at_its_maximum_and_has_room_only_at_times)
{
    for (int has_pauses = 0; has_pauses < 2; has_pauses++) {
        struct scene s;

        begin_scene(&s);
        s.pool[CHEAP].maximum = 1;
        assert_false(play_load(&s, 7, 7, has_pauses));
        route_replacer_release(&s.replacer);
    }
}

TEST(two_runners_do_not_count_on_the_same_room)
{
    struct scene s;

    begin_scene(&s);
    s.pool[CHEAP].maximum = 1;
    add_machine(&s, DEAR, 2);
    add_machine(&s, CHEAP, 0);
    for (int i = 0; i < HOUR_STEPS; i++) {
        step(&s);
    }
    assert_int_equal(s.machine[0].is_replaced + s.machine[1].is_replaced, 1);
    route_replacer_release(&s.replacer);
}

TEST(remainders_that_are_too_small_for_a_run_are_no_room)
{
    struct scene s;

    begin_scene(&s);
    set_runs(&s.machine[0], 1);
    s.pool[CHEAP].size.cpu_milli = 1400;
    for (int i = 0; i < 3; i++) {
        add_machine(&s, CHEAP, 1);
    }
    assert_true(await_replacement(&s) < HOUR_STEPS);
    assert_true(s.pool[CHEAP].replacements == 1 && !s.machine[0].is_replaced);
    route_replacer_release(&s.replacer);
}

TEST(work_for_a_machine_and_a_third_gets_two_machines)
{
    struct scene s;

    begin_scene(&s);
    s.pool_us[CHEAP] = SECONDS(13);
    s.pool[CHEAP].price_milli = 50;
    assert_true(await_replacement(&s) < HOUR_STEPS);
    assert_int_equal(s.pool[CHEAP].replacements, 2);
    route_replacer_release(&s.replacer);
}

TEST(a_large_runner_waits_for_all_the_small_machines_that_its_work_needs)
{
    struct scene s;

    begin_scene(&s);
    s.pool[CHEAP].size.cpu_milli = 1000;
    s.pool[CHEAP].price_milli = 50;
    assert_true(await_replacement(&s) < HOUR_STEPS);
    for (unsigned lacking = 2; lacking != 0; lacking--) {
        assert_true(s.pool[CHEAP].replacements == lacking && !s.machine[0].is_replaced);
        add_machine(&s, CHEAP, 0);
        step(&s);
    }
    assert_true(s.machine[0].is_replaced);
    route_replacer_release(&s.replacer);
}

TEST(a_replacement_is_called_off_if_its_machine_is_late_or_the_work_cannot_move)
{
    for (int i = 0; i < 2; i++) {
        struct scene s;

        begin_scene(&s);
        assert_true(await_replacement(&s) < HOUR_STEPS);
        s.pool[CHEAP].is_late = i == 0;
        s.pool_us[CHEAP] = i == 0 ? s.pool_us[CHEAP] : ROUTE_SCALE_UNFIT;
        assert_int_equal(await_replacement(&s), HOUR_STEPS);
        add_machine(&s, CHEAP, 2);
        assert_int_equal(await_replacement(&s), HOUR_STEPS);
        route_replacer_release(&s.replacer);
    }
}

/* Orders are delivered at once, and the replaced runner's work moves. Counts a day's replacements.
 */
static unsigned count_replacements(struct scene *s, double noise)
{
    struct rng rng;
    unsigned replacements = 0;

    rng_init(&rng, test_seed("replace"));
    for (int i = 0; i < 24 * HOUR_STEPS; i++) {
        const size_t other = s->machine[0].pool == DEAR ? CHEAP : DEAR;

        s->pool_us[CHEAP] = (uint64_t)(1e7 * (1 + noise * (2 * rng_unit(&rng) - 1)));
        step(s);
        if (s->pool[other].replacements != 0) {
            replacements++;
            s->machines = 0;
            add_machine(s, other, 2);
        }
    }
    route_replacer_release(&s->replacer);
    return replacements;
}

TEST(work_does_not_flap_between_pools)
{
    struct scene s;

    begin_scene(&s);
    assert_int_equal(count_replacements(&s, 0.3), 1);
    begin_scene(&s);
    s.pool[DEAR].price_milli = s.pool[CHEAP].price_milli;
    assert_int_equal(count_replacements(&s, 0.3), 0);
}

TEST(a_pool_that_is_guessed_to_cost_half_is_tried_soon)
{
    struct scene s;

    begin_scene(&s);
    s.measured_pools = 1 << DEAR;
    assert_in_range(await_replacement(&s), 130, 150); /* a quarter counts, and not a tenth */
    route_replacer_release(&s.replacer);
}

TEST(a_pool_is_tried_ever_more_rarely_while_it_stays_unmeasured)
{
    struct scene s;

    begin_scene(&s);
    s.pool[DEAR].price_milli = s.pool[CHEAP].price_milli;
    s.measured_pools = 0;
    assert_in_range(count_replacements(&s, 0), 2, 24);
}
