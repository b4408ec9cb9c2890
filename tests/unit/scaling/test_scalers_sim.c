/* Scaling on a virtual clock, with made-up arrivals. `make bench-routing` is the long form. */
#include "tests/lib/cases.h"
#include "tests/sim/route_sim_scalers.h"

enum { BURSTS = 12, BURST = 1000, CRYPT = 0, PACK = 1, AES_POOL = 2, CHEAP_POOL = 1 };

static struct rsim_arrival arrivals[BURSTS * BURST];

/* Bursts of CRYPT and of PACK in turn, two hours apart. A run takes 10 s, but one of CRYPT takes 80
 * s outside AES_POOL. CHEAP_POOL has half the price. */
static void make_bursts(struct rsim_demand *d)
{
    *d = (struct rsim_demand){ .arrivals = arrivals, .arrivals_len = BURSTS * BURST };
    for (size_t k = 0; k < RSIM_CLASSES; k++) {
        d->price[k] = k == CHEAP_POOL ? 1 : 2;
        d->workload.input[CRYPT][0].seconds[k] = k == AES_POOL ? 10 : 80;
        d->workload.input[PACK][0].seconds[k] = 10;
    }
    d->workload.input[CRYPT][0].bytes = d->workload.input[PACK][0].bytes = 1e6;
    for (size_t i = 0; i < d->arrivals_len; i++) {
        const size_t burst = i / BURST;
        arrivals[i] = (struct rsim_arrival){ .at_s = 7200 * (double)burst, .job = burst % 2 };
    }
}

/* The bill without each job's first burst, in which the pools are measured. */
static struct rsim_bill play_later_bursts(struct rsim_scaler scaler)
{
    static struct rsim_demand d;

    make_bursts(&d);
    const struct rsim_bill all = rsim_play_scaler(&d, scaler);
    d.arrivals_len = (size_t)2 * BURST;
    const struct rsim_bill first = rsim_play_scaler(&d, scaler);

    return (struct rsim_bill){ all.cost - first.cost,
                               (BURSTS * all.response_s - 2 * first.response_s) / (BURSTS - 2) };
}

TEST(bursts_of_two_measured_jobs_cost_15_percent_less_than_in_the_best_single_pool)
{
    const struct rsim_bill own = play_later_bursts((struct rsim_scaler){ RSIM_PRODUCT, 300, 0 });
    unsigned as_quick = 0;

    for (unsigned runs = 96; runs <= 192; runs += 16) {
        const struct rsim_bill rival =
            play_later_bursts((struct rsim_scaler){ RSIM_BY_ALL, runs, AES_POOL });
        as_quick += rival.response_s <= own.response_s;
        assert_true(rival.response_s > own.response_s || own.cost < 0.85 * rival.cost);
    }
    assert_true(as_quick > 0);
}

/* One run every 6 s for eight hours, which one machine of any pool starts at once. */
TEST(steady_work_ends_up_in_its_best_pool_whichever_pool_it_starts_in)
{
    static struct rsim_demand d;

    make_bursts(&d);
    d.arrivals_len = 4800;
    for (size_t i = 0; i < d.arrivals_len; i++) {
        arrivals[i] = (struct rsim_arrival){ .at_s = 6 * (double)i, .job = PACK };
    }
    for (size_t best = 0; best < RSIM_CLASSES; best++) {
        for (size_t k = 0; k < RSIM_CLASSES; k++) {
            d.price[k] = 1;
            d.workload.input[PACK][0].seconds[k] = k == best ? 5 : 15;
        }
        const struct rsim_scaler product = { RSIM_PRODUCT, RSIM_DEFAULT_HORIZON_S, 0 };
        const struct rsim_bill bill = rsim_play_scaler(&d, product);
        assert_true(bill.response_s < 9 && bill.cost < 1.15 * 8); /* on the virtual clock */
    }
}

TEST(a_wave_costs_less_than_with_a_fixed_fleet_and_the_horizon_bounds_the_response)
{
    static struct rsim_calls calls = { .functions = 1, .minutes = 90 };
    struct rsim_scaling s[RSIM_HORIZONS];

    for (size_t i = 0; i < calls.minutes; i++) {
        calls.count[0][i] = i >= 30 && i < 45 ? 600 : 40;
    }
    rsim_compare_scalers(&calls, &(struct rsim_market){ .fleet = RSIM_TRACE }, 1, 1, s);
    for (size_t k = 0; k < RSIM_HORIZONS; k++) {
        assert_true(s[k].over_fixed < 0);
        assert_true(s[k].own.response_s < s[k].horizon_s);
    }
}
