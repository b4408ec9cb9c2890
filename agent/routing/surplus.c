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
