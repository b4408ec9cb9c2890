#include "agent/routing/surplus.h"

#include "agent/routing/real.h"

/* A class is slow if it takes more than so many times the time of the fastest class. Smaller
 * differences change sides too often. */
static const double slow_ratio = 1.25;

static bool has_room(const struct route_verdict *v)
{
    return v->kind == ROUTE_FIT && !v->job_full;
}

/* Leaves the node's health out, because that changes with each run. 0: not known. */
static double estimate_class_us(const struct route_candidate *c)
{
    return (double)c->learned.mean_us / route_exp(c->learned.health);
}

/* Is a to get the run before b? A total order: failures, surplus, preferences, slow class, name. */
static bool is_before(const struct route_candidate *c, const struct route_verdict *v, size_t a,
                      size_t b, double slow_us)
{
    if (c[a].fails != c[b].fails) {
        return c[a].fails < c[b].fails;
    }
    if (c[a].is_surplus != c[b].is_surplus) {
        return c[b].is_surplus;
    }
    if (v[a].preferred != v[b].preferred) {
        return v[a].preferred > v[b].preferred;
    }
    const bool is_b_slow = estimate_class_us(&c[b]) > slow_us;
    if ((estimate_class_us(&c[a]) > slow_us) != is_b_slow) {
        return is_b_slow;
    }
    return str_cmp(c[a].node, c[b].node) < 0;
}

void route_exclude_surplus(const struct route_candidate *c, size_t n, struct route_verdict *v)
{
    double fastest_us = 0;
    bool has_surplus = false;
    size_t first = n;

    for (size_t i = 0; i < n; i++) {
        const double us = c[i].is_surplus && has_room(&v[i]) ? estimate_class_us(&c[i]) : 0;
        fastest_us = us > 0 && (us < fastest_us || fastest_us <= 0) ? us : fastest_us;
        has_surplus = has_surplus || c[i].is_surplus;
    }
    for (size_t i = 0; has_surplus && i < n; i++) {
        if (has_room(&v[i]) && (first == n || is_before(c, v, i, first, slow_ratio * fastest_us))) {
            first = i;
        }
    }
    /* Room on a node where the job fails does not count against a runner where the job works. */
    for (size_t i = 0; first != n && i < n; i++) {
        if (i != first && c[i].is_surplus && route_is_scored(&v[i]) &&
            c[i].fails >= c[first].fails) {
            v[i] = (struct route_verdict){ .kind = ROUTE_SURPLUS };
        }
    }
}

/* ---- slow runners ---- */

void route_add_effort(struct route_best_efforts *best, struct route_effort effort)
{
    if (effort.time > 0 && (best->fastest.time <= 0 || effort.time < best->fastest.time)) {
        best->fastest = effort;
    }
    if (effort.cost > 0 && (best->cheapest.cost <= 0 || effort.cost < best->cheapest.cost)) {
        best->cheapest = effort;
    }
}

static bool is_clearly_worse(struct route_effort a, struct route_effort b)
{
    return b.time > 0 && a.time > slow_ratio * b.time &&
           (a.cost <= 0 || a.cost > slow_ratio * b.cost);
}

bool route_is_effort_wasteful(const struct route_best_efforts *best, struct route_effort effort)
{
    return is_clearly_worse(effort, best->fastest) || is_clearly_worse(effort, best->cheapest);
}

static struct route_effort estimate_effort(const struct route_candidate *c)
{
    const double us = c->learned.class_runs > ROUTE_MEASURED_RUNS ? estimate_class_us(c) : 0;
    const double price = c->cpu_milli != 0 ? (double)c->price_milli / c->cpu_milli : 0;

    return (struct route_effort){ .time = us, .cost = us * price };
}

/* Rounds to the nearest run, as scale.c does when it counts what a machine will start. */
static bool lacks_free_processors(const struct route_request *req, const struct route_candidate *c)
{
    const uint32_t idle = c->sharing.presumed_milli;
    const uint64_t busy = c->cpu_held_milli > idle ? c->cpu_held_milli - idle : 0;

    return busy != 0 && busy + route_get_cores_on(req, c) / 2 > c->cpu_milli;
}

void route_exclude_slow_runners(const struct route_request *req, const struct route_candidate *c,
                                size_t n, struct route_verdict *v)
{
    struct route_best_efforts best = { 0 };
    unsigned preferred = 0;
    bool has_runner = false;

    if (req->waited_us >= req->horizon_us || req->turn.priority != 0) {
        return;
    }
    for (size_t i = 0; i < n; i++) {
        if (c[i].is_surplus && has_room(&v[i])) {
            return; /* the run would go to that runner, and keep it from leaving */
        }
        if (route_is_scored(&v[i])) {
            has_runner = has_runner || c[i].leaves_when_idle;
            preferred = v[i].preferred > preferred ? v[i].preferred : preferred;
        }
    }
    for (size_t i = 0; has_runner && i < n; i++) {
        if (route_is_scored(&v[i]) && v[i].preferred == preferred &&
            c[i].fails == ROUTE_FAILS_NONE && !c[i].failed_last) {
            route_add_effort(&best, estimate_effort(&c[i]));
        }
    }
    for (size_t i = 0; has_runner && i < n; i++) {
        if (c[i].leaves_when_idle && route_is_scored(&v[i]) && lacks_free_processors(req, &c[i]) &&
            route_is_effort_wasteful(&best, estimate_effort(&c[i]))) {
            v[i] = (struct route_verdict){ .kind = ROUTE_SLOW_RUNNER };
        }
    }
}
