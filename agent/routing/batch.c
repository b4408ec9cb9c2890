/* Places the last runs of a batch (batch.h). */
#include "agent/routing/batch.h"

#include <math.h>

#include "agent/routing/real.h"
#include "agent/routing/warm.h"

/* A node is waited for only if it takes less than this share of the time on the free node. */
static const double sooner_max = 0.9;

/* On a class with few runs, a run that takes long more likely shows that the class is slow. */
static bool seems_to_hang(const struct route_candidate *c, uint64_t age_us)
{
    const struct route_learned *l = &c->learned;
    const double factor = l->class_runs >= fmin(3, l->runs / 4) ? 4 : 40;
    const double crowding = fmax(1, c->cpu_held_milli / fmax(1, c->cpu_milli));
    const double start_us = 1e6 + (c->image_warm ? 0 : (double)c->cold_us);

    return l->runs > 0 && (double)age_us > start_us + factor * crowding * (double)l->mean_us;
}

void route_batch_count_run(struct route_candidate *c, uint64_t age_us)
{
    if (seems_to_hang(c, age_us)) {
        return;
    }
    c->batch_mean_age_us = (c->batch_mean_age_us * c->batch_runs + age_us) / (c->batch_runs + 1);
    c->batch_runs++;
    c->batch_ending += age_us > c->learned.mean_us - c->learned.mean_us / 4;
}

static bool is_among_fastest(const struct route_candidate *c, const struct route_verdict *v,
                             uint64_t fastest_us)
{
    return route_is_scored(v) && c->learned.runs > 0 &&
           c->learned.mean_us <= fastest_us + fastest_us / 4;
}

/* Lets the batch's last runs exceed the job's share on the fastest nodes, if those runs are too few
 * to fill the processors again. Five runs that share four processors end sooner than four and then
 * one. That is of no use beside runs that are about to end. */
static void admit_last_runs(const struct route_request *req, const struct route_candidate *c,
                            size_t n, struct route_verdict *v)
{
    struct route_request last = *req;
    uint64_t fastest_us = UINT64_MAX / 2;
    double runs = 0;
    unsigned ending = 0;

    for (size_t i = 0; i < n; i++) {
        if (route_is_scored(&v[i]) && c[i].learned.mean_us != 0) {
            fastest_us = c[i].learned.mean_us < fastest_us ? c[i].learned.mean_us : fastest_us;
        }
    }
    /* A short wait costs long runs little, and a node may join for them meanwhile. */
    if (fastest_us >= ROUTE_LONG_US && req->waited_us < fastest_us / 8) {
        return;
    }
    for (size_t i = 0; i < n; i++) {
        if (is_among_fastest(&c[i], &v[i], fastest_us)) {
            ending += c[i].batch_ending;
            /* The last runs of many threads would each hold more than the runs there do. */
            const double places = round((double)c[i].cpu_milli / route_get_cores_on(req, &c[i]));
            runs += fmax(0, fmax(places, route_find_share(&c[i].sharing, req->turn.key).runs) - 1);
        }
    }
    last.turn.is_last = true;
    for (size_t i = 0; i < n && req->batch_waiting <= runs && req->batch_waiting > ending; i++) {
        if (v[i].job_full && is_among_fastest(&c[i], &v[i], fastest_us) &&
            c[i].batch_mean_age_us < c[i].learned.mean_us / 2 && route_has_room(&last, &c[i])) {
            v[i].kind = ROUTE_FIT;
            v[i].job_full = false;
            v[i].is_last = true;
        }
    }
}

/* One failure does not yet keep a job off a node, but a batch must not lose many runs at once. */
static void limit_failing_nodes(const struct route_candidate *c, size_t n, struct route_verdict *v)
{
    bool has_other = false;

    for (size_t i = 0; i < n; i++) {
        has_other = has_other || (route_is_scored(&v[i]) && !c[i].only_failed);
    }
    for (size_t i = 0; i < n && has_other; i++) {
        if (route_is_scored(&v[i]) && c[i].only_failed && c[i].batch_runs != 0) {
            v[i].job_full = true;
        }
    }
}

void route_batch_adjust(const struct route_request *req, const struct route_candidate *c, size_t n,
                        struct route_verdict *v)
{
    if (req->batch_waiting == 0) {
        return;
    }
    if (route_is_known(req) && !req->turn.is_urgent) {
        admit_last_runs(req, c, n, v);
    }
    limit_failing_nodes(c, n, v);
}

/* Returns the transfer and the start, as the score weighs them. */
static double estimate_setup_us(const struct route_verdict *v)
{
    const struct route_times *t = &v->expected;

    return (double)v->mean_score_us - (double)t->wait_us - (double)t->run_us - (double)t->harm_us;
}

/* Returns what a run takes on the candidate, in place of one of the batch's runs there. */
static double estimate_next_run_us(const struct route_request *req, const struct route_candidate *c,
                                   const struct route_verdict *v)
{
    struct route_candidate after_an_end = *c;
    const uint32_t cores = v->job_full ? 0 : route_get_cores_on(req, c); /* else left out already */
    const double worker_us = route_is_warm(v) ? (double)v->warmth.wait_us : 0; /* free by then */

    after_an_end.cpu_held_milli -= c->cpu_held_milli > cores ? cores : c->cpu_held_milli;
    return fmax(0, estimate_setup_us(v) - worker_us) +
           (double)c->learned.mean_us * route_crowding(req, &after_an_end);
}

/* After few runs on a slower class, the model's prior still hides much of a large difference. A
 * single late run delays the whole batch, so its time is multiplied by this factor. */
static double estimate_hidden_factor(const struct route_learned *slow,
                                     const struct route_learned *fast)
{
    const double ratio = fmax(1, (double)slow->mean_us / (double)fast->mean_us);

    return slow->runs > 0 ? route_exp(route_ln(ratio) / fmax(1, slow->class_runs)) : 1;
}

ptrdiff_t route_batch_find_sooner(const struct route_request *req, const struct route_candidate *c,
                                  size_t n, const struct route_verdict *v, size_t chosen)
{
    const double setup_us = estimate_setup_us(&v[chosen]);
    const double run_us = (double)v[chosen].expected.run_us;
    ptrdiff_t best = -1;
    double runs = 0;

    for (size_t i = 0; i < n && req->batch_waiting != 0; i++) {
        if (i == chosen || c[i].batch_runs == 0 || !route_is_scored(&v[i]) ||
            !(c[i].learned.runs > 0 || v[i].job_full) || c[i].fails > c[chosen].fails ||
            c[i].only_failed || v[i].preferred < v[chosen].preferred) {
            continue;
        }
        const double each_us = estimate_next_run_us(req, &c[i], &v[i]);
        const double span_us =
            setup_us + run_us * estimate_hidden_factor(&c[chosen].learned, &c[i].learned);
        const double left_us =
            (double)route_estimate_left_us((uint64_t)each_us, c[i].batch_mean_age_us);
        if (each_us < sooner_max * (setup_us + run_us) && left_us < span_us) {
            runs += floor(c[i].batch_runs * (span_us - left_us) / each_us);
            best = best < 0 || v[i].mean_score_us < v[best].mean_score_us ? (ptrdiff_t)i : best;
        }
    }
    return runs >= req->batch_waiting ? best : -1;
}
