#include "tests/sim/route_sim_scalers.h"

#include <math.h>
#include <stdlib.h>

#include "agent/routing/real.h"
#include "common/insist.h"
#include "common/mem.h"

enum { BILLS_MAX = 32 };

/* The results of a rival's settings. */
struct rival {
    struct rsim_bill bill[BILLS_MAX];
    size_t len;
};

static int compare_arrivals(const void *left, const void *right)
{
    const struct rsim_arrival *a = left;
    const struct rsim_arrival *b = right;

    return (a->at_s > b->at_s) - (a->at_s < b->at_s);
}

/* Each call comes at a random time within its minute, with one of its job's inputs. */
static void draw_arrivals(const struct rsim_calls *calls, bool is_by_function, unsigned seed,
                          struct rsim_demand *d)
{
    struct rng rng;
    size_t total = 0;

    rng_init(&rng, seed);
    for (size_t f = 0; f < calls->functions; f++) {
        for (size_t minute = 0; minute < calls->minutes; minute++) {
            total += calls->count[f][minute];
        }
    }
    d->arrivals = mem_calloc(total + 1, sizeof *d->arrivals);
    d->arrivals_len = 0;
    INSIST(d->arrivals != NULL);
    for (size_t f = 0; f < calls->functions; f++) {
        const uint64_t job = rng_below(&rng, RSIM_TRACE_JOBS);
        for (size_t minute = 0; minute < calls->minutes; minute++) {
            for (unsigned i = 0; i < calls->count[f][minute]; i++) {
                struct rsim_arrival *a = &d->arrivals[d->arrivals_len++];
                a->at_s = 60 * ((double)minute + rng_unit(&rng));
                a->job = (uint8_t)(is_by_function ? job : rng_below(&rng, RSIM_TRACE_JOBS));
                a->input = (uint8_t)rng_below(&rng, RSIM_TRACE_INPUTS);
            }
        }
    }
    qsort(d->arrivals, total, sizeof *d->arrivals, compare_arrivals);
}

/* Sets the prices. Returns the fastest pool for the whole work, which is also among the cheapest,
 * and how many of its machines the work keeps busy on average. */
static unsigned set_prices(struct rsim_demand *d, bool is_by_speed, double *ret_machines)
{
    double seconds[RSIM_CLASSES] = { 0 };
    unsigned best = 0;

    for (unsigned k = 0; k < RSIM_CLASSES; k++) {
        for (const struct rsim_arrival *a = d->arrivals; a < d->arrivals + d->arrivals_len; a++) {
            seconds[k] += d->workload.input[a->job][a->input].seconds[k];
        }
        best = seconds[k] < seconds[best] ? k : best;
    }
    for (unsigned k = 0; k < RSIM_CLASSES; k++) {
        d->price[k] = is_by_speed ? seconds[best] / seconds[k] : 1;
    }
    *ret_machines = seconds[best] / RSIM_POOL_PROCESSORS / d->arrivals[d->arrivals_len - 1].at_s;
    return best;
}

static void play_rival(const struct rsim_demand *d, struct rsim_scaler scaler, struct rival *r)
{
    INSIST(r->len < BILLS_MAX);
    r->bill[r->len++] = rsim_play_scaler(d, scaler);
}

/* The least cost at that response or a better one. Between two settings the cost is interpolated
 * over ln(response). A rival that never responds as soon counts with its quickest setting. */
static double find_least_cost(const struct rival *r, double response_s)
{
    const struct rsim_bill *quickest = r->bill;
    double least = INFINITY;

    for (const struct rsim_bill *a = r->bill; a < r->bill + r->len; a++) {
        quickest = a->response_s < quickest->response_s ? a : quickest;
        for (const struct rsim_bill *b = r->bill; b < r->bill + r->len; b++) {
            if (a->response_s > response_s) {
                break;
            }
            const double share =
                b->response_s > response_s
                    ? route_ln(response_s / a->response_s) / route_ln(b->response_s / a->response_s)
                    : 0;
            least = fmin(least, a->cost + share * (b->cost - a->cost));
        }
    }
    return quickest->response_s > response_s ? quickest->cost : least;
}

void rsim_compare_scalers(const struct rsim_calls *calls, const struct rsim_market *market,
                          unsigned first_seed, unsigned seeds,
                          struct rsim_scaling ret[RSIM_HORIZONS])
{
    static const double horizons_s[RSIM_HORIZONS] = { 300, RSIM_DEFAULT_HORIZON_S, 10 };
    static const double runs_for_a_machine[] = { 4, 8, 16, 32, 128, 512, 2048 };
    static const double fixed_factors[] = { 0.9, 1, 1.1, 1.25, 1.5, 2.5 };
    struct rsim_demand d;

    for (size_t k = 0; k < RSIM_HORIZONS; k++) {
        ret[k] = (struct rsim_scaling){ .horizon_s = horizons_s[k] };
    }
    for (unsigned seed = first_seed; seed < first_seed + seeds; seed++) {
        struct rival queue = { .len = 0 };
        struct rival fixed = { .len = 0 };
        double machines = 0;

        rsim_load_workload(market->fleet, seed, &d.workload);
        d.naming = seed;
        draw_arrivals(calls, market->is_by_function, seed, &d);
        const unsigned pool = set_prices(&d, market->is_priced_by_speed, &machines);
        for (size_t i = 0; i < ARRAY_LEN(runs_for_a_machine); i++) {
            const double runs = runs_for_a_machine[i];
            play_rival(&d, (struct rsim_scaler){ RSIM_BY_WAITING, runs, pool }, &queue);
            play_rival(&d, (struct rsim_scaler){ RSIM_BY_ALL, runs, pool }, &queue);
        }
        double size = 0;
        for (size_t i = 0; i < ARRAY_LEN(fixed_factors); i++) {
            size = fmin(RSIM_POOL_MACHINES, fmax(size + 1, round(machines * fixed_factors[i])));
            play_rival(&d, (struct rsim_scaler){ RSIM_FIXED, size, pool }, &fixed);
        }
        for (struct rsim_scaling *s = ret; s < ret + RSIM_HORIZONS; s++) {
            const struct rsim_bill b =
                rsim_play_scaler(&d, (struct rsim_scaler){ RSIM_PRODUCT, s->horizon_s, 0 });
            s->own.cost += b.cost / seeds;
            s->own.response_s += b.response_s / seeds;
            s->over_queue += 100 * (b.cost / find_least_cost(&queue, b.response_s) - 1) / seeds;
            s->over_fixed += 100 * (b.cost / find_least_cost(&fixed, b.response_s) - 1) / seeds;
        }
        d.arrivals = mem_free(d.arrivals);
    }
}
