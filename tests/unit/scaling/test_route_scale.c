/* How many machines each pool wants, and which runners are surplus (agent/routing/scale.h). */

#include "agent/routing/scale.h"
#include "common/insist.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"

#define SECONDS(n) ((uint64_t)(n)*1000000)
#define MIB(n) ((uint64_t)(n) << 20)
#define UNFIT ROUTE_SCALE_UNFIT
#define NO_POOL ROUTE_SCALE_NO_POOL

enum { POOLS = 3, MACHINES = 16, WORKS = 6, NEVER_RAN = 0 };

/* A work's time on a machine is its time in the machine's pool, or `outside_us`. */
struct scene {
    struct route_scale_pool pool[POOLS];
    struct route_scale_machine machine[MACHINES];
    struct route_scale_work work[WORKS];
    size_t pools, machines, works;
    uint64_t pool_us[WORKS][POOLS], outside_us[WORKS];
    struct route_scale_verdict v[POOLS];
    bool is_surplus[MACHINES], fits_nowhere[WORKS];
};

static const struct route_amount two_processors = { .slots = 56,
                                                    .cpu_milli = 2000,
                                                    .memory_bytes = MIB(2048) };

static struct str get_name(size_t i)
{
    return (struct str){ &"abcdefghijklmnop"[i], 1 };
}

static struct scene make_scene(size_t pools)
{
    struct scene s = { .pools = pools };

    for (size_t i = 0; i < pools; i++) {
        s.pool[i] = (struct route_scale_pool){
            .name = get_name(i), .maximum = 1000, .is_seen = true, .size = two_processors
        };
    }
    return s;
}

static void forget_machine(struct scene *s, size_t pool)
{
    s->pool[pool] = (struct route_scale_pool){ .name = get_name(pool), .maximum = 1000 };
}

/* Each of its runs holds a processor. A machine outside the pools is a full member. */
static struct route_scale_machine *add_machine(struct scene *s, size_t pool, unsigned runs)
{
    s->machine[s->machines] =
        (struct route_scale_machine){ .name = get_name(s->machines),
                                      .pool = pool,
                                      .may_leave = pool != NO_POOL,
                                      .size = two_processors,
                                      .held = { .slots = runs, .cpu_milli = runs * 1000 } };
    return &s->machine[s->machines++];
}

static struct route_scale_work *add_work(struct scene *s, uint64_t runs, uint64_t time_us)
{
    for (size_t i = 0; i < POOLS; i++) {
        s->pool_us[s->works][i] = s->pool[i].is_seen ? time_us : 0;
    }
    s->outside_us[s->works] = time_us;
    s->work[s->works] = (struct route_scale_work){
        .job = get_name(s->works),
        .runs = runs,
        .each = { .slots = 1, .cpu_milli = 1000, .memory_bytes = MIB(64) },
        .measured_pools = time_us != 0 ? 7 : 0
    };
    return &s->work[s->works++];
}

static void decide(struct scene *s)
{
    uint64_t machine_us[WORKS][MACHINES];
    struct route_scale_work work[WORKS];
    const struct route_scale_result result = { s->v, s->is_surplus, s->fits_nowhere };
    const struct route_scale_args args = { SECONDS(300), s->pool, s->pools, s->machine,
                                           s->machines,  work,    s->works };

    for (size_t w = 0; w < s->works; w++) {
        for (size_t i = 0; i < s->machines; i++) {
            const size_t pool = s->machine[i].pool;
            machine_us[w][i] = pool == NO_POOL ? s->outside_us[w] : s->pool_us[w][pool];
        }
        work[w] = s->work[w];
        work[w].pool_us = s->pool_us[w];
        work[w].machine_us = machine_us[w];
    }
    route_scale_decide(&args, &result);
}

#define assert_pool(s, pool, its_wanted, its_to_order, its_reason) \
    do { \
        decide(s); \
        assert_int_equal((s)->v[pool].wanted, its_wanted); \
        assert_int_equal((s)->v[pool].to_order, its_to_order); \
        assert_int_equal((s)->v[pool].reason, ROUTE_SCALE_##its_reason); \
    } while (0)

static unsigned count_surplus(struct scene *s)
{
    unsigned n = 0;

    decide(s);
    for (size_t i = 0; i < s->machines; i++) {
        n += s->is_surplus[i];
    }
    return n;
}

/* ---- demand ---- */

TEST(runs_without_a_requirement_want_many_machines)
{
    struct scene s = make_scene(1);

    add_machine(&s, NO_POOL, 2);
    add_machine(&s, 0, 2);
    add_work(&s, 488, SECONDS(300));
    assert_pool(&s, 0, 245, 244, WAITING);
    assert_int_equal(s.v[0].runs, 488);
    assert_int_equal(s.v[0].machines, 1);
}

TEST(five_thousand_short_runs_want_one_machine)
{
    struct scene s = make_scene(1);

    add_work(&s, 5000, 32000);
    assert_pool(&s, 0, 1, 1, WAITING);
    add_machine(&s, 0, 0);
    assert_pool(&s, 0, 1, 0, RUNNING);
}

TEST(four_runs_for_each_processor_want_three_more_machines)
{
    struct scene s = make_scene(1);

    add_machine(&s, 0, 2)->left_us = SECONDS(300);
    add_work(&s, 6, SECONDS(300));
    assert_pool(&s, 0, 4, 3, WAITING);
    s.machine[0].left_us = SECONDS(200); /* two more runs start there within the horizon */
    assert_pool(&s, 0, 3, 2, WAITING);
}

TEST(runs_that_fill_the_memory_want_a_machine_each)
{
    struct scene s = make_scene(1);
    struct route_scale_machine *m = add_machine(&s, 0, 1);
    struct route_scale_work *w = add_work(&s, 20, SECONDS(300));

    m->held.cpu_milli = w->each.cpu_milli = 100;
    m->held.memory_bytes = w->each.memory_bytes = MIB(1500);
    assert_pool(&s, 0, 21, 20, WAITING);
    s.pool_us[0][0] = NEVER_RAN;
    assert_pool(&s, 0, 2, 1, NEW_JOB);
}

/* What a machine has in all, of each resource that is neither processors nor memory. */
static const struct route_amount scarce[] = {
    { .disk_bytes = MIB(3000) },
    { .disk_time_milli = ROUTE_DISK_TIME_MILLI },
    { .kinds_len = 1, .devices = { { 7, 1 } } },
};

/* Its one run has all of `resource`, and hardly computes. */
static void add_filled_machine(struct scene *s, const struct route_amount *resource)
{
    struct route_scale_machine *m = add_machine(s, 0, 1);

    m->held.cpu_milli = 5;
    route_amount_add(&m->size, resource);
    route_amount_add(&m->held, resource);
}

TEST(runs_that_fill_the_disk_or_hold_the_card_want_a_machine_each)
{
    for (size_t i = 0; i < ARRAY_LEN(scarce); i++) {
        struct scene s = make_scene(1);

        route_amount_add(&s.pool[0].size, &scarce[i]);
        add_filled_machine(&s, &scarce[i]);
        add_work(&s, 20, SECONDS(300))->each = s.machine[0].held;
        assert_pool(&s, 0, 21, 20, WAITING);
    }
}

TEST(runners_whose_disk_or_card_is_taken_are_not_surplus)
{
    for (size_t i = 0; i < ARRAY_LEN(scarce); i++) {
        struct scene s = make_scene(1);

        add_machine(&s, NO_POOL, 0);
        for (int k = 0; k < 3; k++) {
            add_filled_machine(&s, &scarce[i]);
        }
        assert_int_equal(count_surplus(&s), 0);
    }
}

TEST(a_run_that_fits_no_machine_wants_none_and_says_so)
{
    struct scene s = make_scene(1);

    add_machine(&s, 0, 0);
    add_work(&s, 1, NEVER_RAN)->each.memory_bytes = MIB(8192);
    add_work(&s, 1, UNFIT);
    assert_pool(&s, 0, 0, 0, IDLE);
    assert_true(s.fits_nowhere[0] && s.fits_nowhere[1]);
    add_machine(&s, NO_POOL, 2)->size.memory_bytes = MIB(8192);
    decide(&s);
    assert_true(!s.fits_nowhere[0] && s.fits_nowhere[1]);
}

TEST(four_idle_machines_are_not_wanted)
{
    struct scene s = make_scene(1);

    for (int i = 0; i < 4; i++) {
        add_machine(&s, 0, 0);
    }
    assert_pool(&s, 0, 0, 0, IDLE);
    assert_int_equal(count_surplus(&s), 4);
}

TEST(a_run_is_not_split)
{
    struct scene s = make_scene(1);
    struct route_scale_work *w = add_work(&s, 8, SECONDS(300));

    assert_pool(&s, 0, 4, 4, WAITING);
    s.pool_us[0][0] = SECONDS(86400);
    assert_pool(&s, 0, 4, 4, WAITING);
    w->each.cpu_milli = 1020;
    assert_pool(&s, 0, 4, 4, WAITING);
    w->each.cpu_milli = 64000;
    assert_pool(&s, 0, 8, 8, WAITING);
}

TEST(runs_that_only_wait_are_bound_by_slots)
{
    struct scene s = make_scene(1);
    struct route_scale_work *w = add_work(&s, 112, SECONDS(300));

    w->each.cpu_milli = 1;
    w->each.memory_bytes = MIB(1);
    assert_pool(&s, 0, 2, 2, WAITING);
}

TEST(runs_of_several_jobs_share_a_machine)
{
    struct scene s = make_scene(1);

    s.pool[0].size.cpu_milli = 3000;
    for (int i = 0; i < 6; i++) {
        add_work(&s, 1, SECONDS(300));
    }
    assert_pool(&s, 0, 2, 2, WAITING);
    s.work[4].runs = 2;
    assert_pool(&s, 0, 3, 3, WAITING);
    assert_int_equal(s.v[0].work, 4);
}

TEST(full_members_and_ordered_machines_take_runs_first)
{
    struct scene s = make_scene(1);

    add_machine(&s, NO_POOL, 0);
    add_work(&s, 8, SECONDS(300));
    assert_pool(&s, 0, 3, 3, WAITING);
    s.pool[0].ordered = 2;
    assert_pool(&s, 0, 3, 1, WAITING);
    s.pool[0].ordered = 5;
    assert_pool(&s, 0, 3, 0, WAITING);
    s.outside_us[0] = UNFIT;
    assert_pool(&s, 0, 4, 0, WAITING);
}

TEST(a_new_job_doubles_one_pool_when_the_last_orders_have_joined)
{
    struct scene s = make_scene(2);

    add_work(&s, 488, NEVER_RAN);
    assert_pool(&s, 0, 1, 1, NEW_JOB);
    add_machine(&s, 0, 2);
    assert_pool(&s, 0, 2, 1, NEW_JOB);
    add_machine(&s, 0, 2);
    add_work(&s, 488, NEVER_RAN);
    assert_pool(&s, 0, 4, 2, NEW_JOB);
    s.pool[0].ordered = 2;
    assert_pool(&s, 0, 4, 0, NEW_JOB);
    add_machine(&s, 0, 2);
    s.pool[0].ordered = 1;
    assert_pool(&s, 0, 4, 0, NEW_JOB);
    assert_pool(&s, 1, 0, 0, IDLE);
    s.pool[0].maximum = 4;
    assert_pool(&s, 1, 1, 1, NEW_JOB);
}

TEST(a_new_job_gets_in_steps_what_a_learned_job_gets_at_once)
{
    struct scene s = make_scene(1);

    add_machine(&s, 0, 2);
    add_work(&s, 6, NEVER_RAN);
    assert_pool(&s, 0, 2, 1, NEW_JOB);
    add_machine(&s, 0, 2);
    s.work[0].runs = 4;
    assert_pool(&s, 0, 4, 2, WAITING);
}

TEST(a_new_job_does_not_hold_back_a_learned_job)
{
    struct scene s = make_scene(1);

    add_work(&s, 100, NEVER_RAN);
    add_work(&s, 20, SECONDS(300));
    assert_pool(&s, 0, 10, 10, WAITING);
}

TEST(a_new_job_does_not_make_a_measured_job_order_its_machines_again)
{
    struct scene s = make_scene(2);

    add_work(&s, 100, NEVER_RAN);
    s.pool_us[0][1] = UNFIT;
    add_work(&s, 20, SECONDS(300));
    s.pool[0].ordered = 10;
    assert_pool(&s, 0, 10, 0, WAITING);
}

/* ---- the choice of the pool ---- */

TEST(each_job_grows_the_pool_where_it_costs_least)
{
    struct scene s = make_scene(2);

    s.pool[0].price_milli = 100;
    s.pool[1].price_milli = 60;
    add_work(&s, 8, SECONDS(300));
    s.pool_us[0][1] = SECONDS(2400);
    assert_pool(&s, 1, 0, 0, IDLE);
    add_work(&s, 4, SECONDS(300));
    s.pool_us[1][1] = SECONDS(330);
    assert_pool(&s, 0, 4, 4, WAITING);
    assert_pool(&s, 1, 2, 2, WAITING);
    assert_int_equal(s.v[1].work, 1);
    s.pool[0].price_milli = s.pool[1].price_milli = 0;
    assert_pool(&s, 0, 6, 6, WAITING);
}

TEST(a_run_pays_for_its_share_of_a_machine)
{
    struct scene s = make_scene(2);

    s.pool[0].price_milli = 100;
    s.pool[1].price_milli = 300;
    s.pool[1].size.cpu_milli = 8000;
    add_work(&s, 16, SECONDS(300));
    assert_pool(&s, 1, 2, 2, WAITING);
    s.work[0].each.memory_bytes = MIB(1024);
    assert_pool(&s, 0, 8, 8, WAITING);
}

TEST(runs_go_to_the_next_pool_if_the_best_cannot_grow)
{
    struct scene s = make_scene(2);

    add_work(&s, 10, SECONDS(300));
    s.pool_us[0][1] = SECONDS(400);
    s.pool[0].maximum = 2;
    assert_pool(&s, 0, 2, 2, AT_MAXIMUM);
    assert_pool(&s, 1, 3, 3, WAITING);
    s.pool[0].maximum = 0;
    assert_pool(&s, 0, 0, 0, NO_MAXIMUM);
    assert_pool(&s, 1, 5, 5, WAITING);
    s.pool[0].maximum = 10;
    s.pool[0].ordered = 5;
    assert_pool(&s, 1, 0, 0, IDLE);
    s.pool[0].is_late = true;
    assert_pool(&s, 0, 0, 0, LATE);
    assert_pool(&s, 1, 5, 5, WAITING);
}

TEST(a_job_that_fits_one_pool_has_its_machines_first)
{
    struct scene s = make_scene(2);

    s.pool[0].maximum = 2;
    add_work(&s, 4, SECONDS(300));
    add_work(&s, 4, SECONDS(300));
    s.pool_us[1][1] = UNFIT;
    assert_pool(&s, 1, 2, 2, WAITING);
    assert_int_equal(s.v[0].work, 1);
}

TEST(a_few_runs_too_many_of_two_jobs_add_one_machine)
{
    struct scene s = make_scene(2);

    add_machine(&s, 0, 2);
    add_machine(&s, 1, 2);
    add_work(&s, 10, SECONDS(1));
    add_work(&s, 10, SECONDS(1));
    s.pool_us[0][1] = s.pool_us[1][0] = SECONDS(2);
    decide(&s);
    assert_int_equal(s.v[0].to_order + s.v[1].to_order, 1);
}

TEST(a_replacement_is_ordered_once_and_within_the_maximum)
{
    struct scene s = make_scene(2);

    add_machine(&s, 1, 2);
    s.pool[0].replacements = 1;
    assert_pool(&s, 0, 1, 1, REPLACING);
    s.pool[0].ordered = 1;
    assert_pool(&s, 0, 1, 0, REPLACING);
    add_work(&s, 2, SECONDS(300));
    assert_pool(&s, 0, 2, 1, WAITING);
    s.pool[0].maximum = 1;
    s.pool[0].replacements = 3;
    assert_pool(&s, 0, 1, 0, AT_MAXIMUM);
}

TEST(a_replaced_runner_takes_no_waiting_run_and_is_wanted_only_while_it_is_busy)
{
    struct scene s = make_scene(1);

    add_machine(&s, 0, 1)->is_replaced = true;
    add_machine(&s, 0, 0)->is_replaced = true;
    assert_pool(&s, 0, 1, 0, RUNNING);
    add_work(&s, 1, SECONDS(300));
    assert_pool(&s, 0, 3, 1, WAITING);
}

TEST(a_lowered_maximum_orders_nothing_and_keeps_busy_machines)
{
    struct scene s = make_scene(1);

    for (int i = 0; i < 3; i++) {
        add_machine(&s, 0, 2);
    }
    add_machine(&s, 0, 0)->may_leave = false;
    add_machine(&s, 0, 0);
    add_work(&s, 100, SECONDS(300));
    s.pool[0].ordered = 3;
    s.pool[0].maximum = 2;
    assert_pool(&s, 0, 4, 0, AT_MAXIMUM);
}

TEST(a_million_runs_of_a_day_overflow_nothing)
{
    struct scene s = make_scene(2);

    s.pool[0].maximum = s.pool[1].maximum = UINT32_MAX;
    s.pool[0].price_milli = UINT64_MAX;
    s.pool[1].price_milli = 1000000;
    add_work(&s, 1000000, SECONDS(86400));
    assert_pool(&s, 1, 500000, 500000, WAITING);
    s.pool[1].maximum = 7;
    s.pool_us[0][1] = 1;
    s.work[0].runs = UINT64_MAX;
    assert_pool(&s, 1, 7, 7, AT_MAXIMUM);
}

/* ---- trials ---- */

TEST(a_pool_that_was_never_seen_gets_one_machine_for_runs_that_fit_nowhere_else)
{
    struct scene s = make_scene(3);

    forget_machine(&s, 1);
    forget_machine(&s, 2);
    assert_pool(&s, 1, 0, 0, IDLE);
    add_work(&s, 1, SECONDS(300))->each.memory_bytes = MIB(8192);
    assert_pool(&s, 1, 1, 1, TRIAL);
    assert_pool(&s, 2, 0, 0, IDLE);
    assert_false(s.fits_nowhere[0]);
    s.work[0].runs = 100;
    s.pool[1].ordered = 1;
    s.pool[2].maximum = 0;
    assert_pool(&s, 1, 1, 0, TRIAL);
    assert_pool(&s, 2, 0, 0, IDLE);
    s.pool[1] = make_scene(2).pool[1]; /* the machine was too small as well */
    assert_pool(&s, 1, 0, 0, IDLE);
    assert_true(s.fits_nowhere[0]);
}

TEST(a_trial_replaces_a_machine_of_the_best_pool_but_not_its_first)
{
    struct scene s = make_scene(2);

    s.pool[0].price_milli = 100;
    s.pool[1].price_milli = 50;
    add_work(&s, 2, SECONDS(300))->measured_pools = 1;
    assert_pool(&s, 1, 0, 0, IDLE);
    s.work[0].runs = 20;
    assert_pool(&s, 0, 9, 9, WAITING);
    assert_pool(&s, 1, 1, 1, TRIAL);
    s.pool[0].ordered = 9;
    s.pool[1].ordered = 1;
    assert_pool(&s, 0, 9, 0, WAITING);
    assert_pool(&s, 1, 1, 0, TRIAL);
    s.pool[0].ordered = s.pool[1].ordered = 0;
    s.work[0].measured_pools = 3;
    s.pool_us[0][1] = SECONDS(2400);
    assert_pool(&s, 1, 0, 0, IDLE);
}

TEST(a_pool_is_tried_also_when_the_best_grows_by_one_machine_at_a_time)
{
    struct scene s = make_scene(2);

    add_machine(&s, 0, 2);
    add_work(&s, 1, SECONDS(300))->measured_pools = 1;
    assert_pool(&s, 0, 1, 0, RUNNING);
    assert_pool(&s, 1, 1, 1, TRIAL);
    s.pool[0].price_milli = 100;
    s.pool[1].price_milli = 3000;
    assert_pool(&s, 1, 0, 0, IDLE);
}

TEST(no_pool_is_tried_while_the_present_machines_suffice)
{
    struct scene s = make_scene(3);

    forget_machine(&s, 2);
    add_machine(&s, 0, 2)->left_us = SECONDS(1);
    add_work(&s, 500, SECONDS(1))->measured_pools = 1;
    assert_pool(&s, 1, 0, 0, IDLE);
    assert_pool(&s, 2, 0, 0, IDLE);
}

/* ---- surplus runners ---- */

TEST(a_trickle_collapses_onto_few_runners_and_then_onto_a_full_member)
{
    struct scene s = make_scene(1);

    for (int i = 0; i < 10; i++) {
        add_machine(&s, 0, 1)->held.cpu_milli = i == 7 ? 500 : 300;
    }
    assert_int_equal(count_surplus(&s), 8);
    assert_false(s.is_surplus[7]);
    assert_pool(&s, 0, 10, 0, RUNNING);
    add_machine(&s, NO_POOL, 0)->size.cpu_milli = 4000;
    assert_int_equal(count_surplus(&s), 10);
    assert_false(s.is_surplus[10]);
}

TEST(a_busy_runner_that_was_surplus_stays_so)
{
    struct scene s = make_scene(1);

    add_machine(&s, 0, 1)->was_surplus = true;
    add_machine(&s, 0, 1)->held.cpu_milli = 500;
    assert_int_equal(count_surplus(&s), 1);
    assert_true(s.is_surplus[0]);
}

TEST(runners_that_are_full_or_awaited_are_not_surplus)
{
    struct scene s = make_scene(1);

    for (int i = 0; i < 6; i++) {
        struct route_scale_machine *m = add_machine(&s, 0, 1);
        m->held.cpu_milli = 100;
        m->held.memory_bytes = MIB(1500);
    }
    assert_int_equal(count_surplus(&s), 0);
    add_machine(&s, 0, 0);
    add_machine(&s, 0, 0);
    add_work(&s, 1, SECONDS(300))->each.memory_bytes = MIB(1500);
    assert_int_equal(count_surplus(&s), 1);
    assert_pool(&s, 0, 7, 0, RUNNING);
}

TEST(waiting_runs_keep_the_runner_of_their_best_pool)
{
    struct scene s = make_scene(2);

    add_machine(&s, 0, 0);
    add_machine(&s, 1, 0);
    add_work(&s, 10, SECONDS(1));
    s.pool_us[0][0] = SECONDS(8);
    assert_int_equal(count_surplus(&s), 1);
    assert_true(s.is_surplus[0]);
}

/* ---- random scenes ---- */

static uint64_t draw_time(struct rng *r)
{
    static const uint64_t times[] = { UNFIT, 32000, SECONDS(7), SECONDS(100), SECONDS(4000) };

    return times[rng_below(r, sizeof times / sizeof times[0])];
}

static struct scene draw_scene(struct rng *r)
{
    struct scene s = make_scene(1 + rng_below(r, POOLS));

    for (size_t i = 0; i < s.pools; i++) {
        s.pool[i].size.cpu_milli = 1000U << rng_below(r, 4);
        s.pool[i].price_milli = 50 * rng_below(r, 4);
        if (rng_below(r, 6) == 0) {
            forget_machine(&s, i);
        }
        s.pool[i].maximum = (unsigned)rng_below(r, 30);
        s.pool[i].ordered = (unsigned)(rng_below(r, 2) * rng_below(r, 5));
        s.pool[i].is_late = s.pool[i].ordered != 0 && rng_below(r, 4) == 0;
    }
    for (uint64_t n = rng_below(r, MACHINES); n > 0; n--) {
        const size_t pool = rng_below(r, s.pools);
        struct route_scale_machine *m = add_machine(
            &s, s.pool[pool].is_seen && n > 1 ? pool : NO_POOL, (unsigned)rng_below(r, 4));
        m->may_leave = rng_below(r, 5) != 0;
        m->was_surplus = rng_below(r, 2);
        m->left_us = SECONDS(100) * rng_below(r, 5);
    }
    for (size_t w = 0, n = rng_below(r, WORKS); w < n; w++) {
        const bool is_new = rng_below(r, 4) == 0;
        add_work(&s, 1 + rng_below(r, 1U << rng_below(r, 10)), is_new ? NEVER_RAN : draw_time(r));
        s.work[w].each.cpu_milli = 500 * (1 + rng_below(r, 4));
        s.work[w].each.memory_bytes = MIB(700) * rng_below(r, 4);
        s.work[w].measured_pools &= rng_below(r, 8);
        for (size_t i = 0; i < s.pools && !is_new; i++) {
            s.pool_us[w][i] = s.pool[i].is_seen ? draw_time(r) : 0;
        }
    }
    return s;
}

static void check_limits(const struct scene *s)
{
    uint64_t runs = 0;
    uint64_t to_order = 0;

    for (size_t i = 0; i < s->pools; i++) {
        const struct route_scale_pool *pool = &s->pool[i];
        const struct route_scale_verdict *v = &s->v[i];
        unsigned staying = 0;

        for (const struct route_scale_machine *m = s->machine; m < s->machine + s->machines; m++) {
            staying += m->pool == i && (m->held.slots != 0 || !m->may_leave);
            assert_true(m->may_leave || !s->is_surplus[m - s->machine]);
        }
        assert_true(v->wanted >= staying);
        assert_true(v->wanted <= pool->maximum || v->wanted <= v->machines);
        if (v->to_order != 0) {
            assert_int_equal(v->wanted, v->machines + pool->ordered + v->to_order);
            assert_true(v->wanted <= pool->maximum && v->to_order <= v->runs && !pool->is_late);
            assert_true(pool->is_seen || v->wanted == 1);
        }
        to_order += v->to_order;
    }
    for (size_t w = 0; w < s->works; w++) {
        runs += s->fits_nowhere[w] ? 0 : s->work[w].runs;
    }
    assert_true(to_order <= runs);
}

static void check_reversed_order(const struct scene *s)
{
    struct scene t = *s;

    for (size_t i = 0; i < s->machines; i++) {
        t.machine[i] = s->machine[s->machines - 1 - i];
    }
    for (size_t w = 0; w < s->works; w++) {
        t.work[w] = s->work[s->works - 1 - w];
        t.outside_us[w] = s->outside_us[s->works - 1 - w];
        memcpy(t.pool_us[w], s->pool_us[s->works - 1 - w], sizeof t.pool_us[w]);
    }
    decide(&t);
    for (size_t i = 0; i < s->pools; i++) {
        assert_true(t.v[i].wanted == s->v[i].wanted && t.v[i].to_order == s->v[i].to_order);
        assert_true(t.v[i].reason == s->v[i].reason && t.v[i].runs == s->v[i].runs);
        assert_true(t.v[i].runs == 0 || t.v[i].work == s->works - 1 - s->v[i].work);
    }
    for (size_t i = 0; i < s->machines; i++) {
        assert_int_equal(t.is_surplus[i], s->is_surplus[s->machines - 1 - i]);
    }
}

/* Between several pools or jobs, more runs may move a machine from one pool to another. */
static void check_more_runs(const struct scene *s)
{
    struct scene t = *s;

    if (s->pools == 1 && s->works == 1) {
        t.work[0].runs += 1 + t.work[0].runs / 3;
        decide(&t);
        assert_true(t.v[0].to_order >= s->v[0].to_order && t.v[0].wanted >= s->v[0].wanted);
    }
}

/* The same runs still wait at the next decision. Between several pools and jobs, a job may then
 * take another job's order, which is repeated until each job has the machines that it wants. */
static void check_next_decision(struct scene *s)
{
    for (size_t i = 0; i < s->pools; i++) {
        s->pool[i].ordered += s->v[i].to_order;
    }
    decide(s);
    check_limits(s);
    for (size_t i = 0; i < s->pools && (s->pools == 1 || s->works == 1); i++) {
        assert_int_equal(s->v[i].to_order, 0);
    }
}

TEST(random_scenes_keep_the_limits_in_any_order)
{
    struct rng r;
    unsigned growing = 0;

    rng_init(&r, test_seed("random_scenes"));
    for (int i = 0; i < 3000; i++) {
        struct scene s = draw_scene(&r);

        decide(&s);
        growing += s.v[0].to_order != 0;
        check_limits(&s);
        check_reversed_order(&s);
        check_more_runs(&s);
        check_next_decision(&s);
    }
    assert_true(growing > 300);
}
