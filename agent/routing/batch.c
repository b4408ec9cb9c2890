/* Limits the runs of a batch on each node (batch.h). */
#include "agent/routing/batch.h"

#include <math.h>

#include "agent/routing/real.h"

/* From the end of a run to the start of the next: the report, the decision, the sandbox. */
static const double turnaround_us = 10000;
/* The part of a run's share of the processors that may stay idle before another run is added. */
static const double idle_max = 0.15;

void route_batch_count_run(struct route_candidate *c, uint64_t age_us)
{
    c->batch_mean_age_us = (c->batch_mean_age_us * c->batch_runs + age_us) / (c->batch_runs + 1);
    c->batch_oldest_us = age_us > c->batch_oldest_us ? age_us : c->batch_oldest_us;
    c->batch_runs++;
}

/* Returns how many runs of the batch keep the candidate's processors busy. */
static double count_runs_to_fill(const struct route_request *req, const struct route_candidate *c,
                                 const struct route_verdict *v)
{
    const double gap_us = turnaround_us + (double)v->expected.transfer_us;
    const double with_gaps = 1 + gap_us / (double)c->learned.mean_us;
    const double cores = req->batch_cores_milli != 0 ? req->batch_cores_milli : route_cores_of(req);

    return fmax(1, ceil(with_gaps * c->cpu_milli / cores - idle_max));
}

static bool is_among_fastest(const struct route_candidate *c, const struct route_verdict *v,
                             uint64_t fastest_us)
{
    return route_is_scored(v) && c->learned.runs > 0 &&
           c->learned.mean_us <= fastest_us + fastest_us / 4;
}

/* Lifts the limit on the fastest nodes for the batch's last runs, if those are too few to fill the
 * processors again. Five runs that share four processors end sooner than four and then one. */
static void admit_last_runs(const struct route_request *req, const struct route_candidate *c,
                            size_t n, struct route_verdict *v, uint64_t fastest_us)
{
    double runs = 0;

    for (size_t i = 0; i < n; i++) {
        if (is_among_fastest(&c[i], &v[i], fastest_us)) {
            runs += count_runs_to_fill(req, &c[i], &v[i]) - 1;
        }
    }
    for (size_t i = 0; i < n && req->batch_waiting <= runs; i++) {
        v[i].batch_full = v[i].batch_full && !is_among_fastest(&c[i], &v[i], fastest_us);
    }
}

void route_batch_mark_full(const struct route_request *req, const struct route_candidate *c,
                           size_t n, struct route_verdict *v)
{
    const struct route_candidate *previous = NULL;
    uint64_t fastest_us = UINT64_MAX / 2;
    bool has_choice = false;
    bool classes_differ = false;

    for (size_t i = 0; i < n && req->batch_waiting != 0; i++) {
        if (route_is_scored(&v[i]) && c[i].learned.mean_us != 0) {
            fastest_us = c[i].learned.mean_us < fastest_us ? c[i].learned.mean_us : fastest_us;
            has_choice = previous != NULL;
            classes_differ =
                classes_differ || (has_choice && !str_eq(previous->class_id, c[i].class_id));
            previous = &c[i];
        }
    }
    if (!has_choice) {
        return;
    }
    for (size_t i = 0; i < n; i++) {
        const bool is_limited = c[i].learned.runs > 0 ||
                                (classes_differ && c[i].batch_oldest_us < ROUTE_BATCH_UNKNOWN_US);
        v[i].batch_full = route_is_scored(&v[i]) && is_limited && c[i].learned.mean_us != 0 &&
                          c[i].batch_runs >= count_runs_to_fill(req, &c[i], &v[i]);
    }
    admit_last_runs(req, c, n, v, fastest_us);
}

/* Returns how many more runs of the batch the candidate would end within `span_us`, with as many at
 * a time as it has now. */
static double count_runs_within(const struct route_request *req, const struct route_candidate *c,
                                const struct route_verdict *v, double span_us)
{
    struct route_candidate after_an_end = *c;
    const uint32_t cores = route_cores_of(req);

    after_an_end.cpu_held_milli -= c->cpu_held_milli > cores ? cores : c->cpu_held_milli;
    const double each_us = (double)v->expected.transfer_us +
                           (double)c->learned.mean_us * route_crowding(req, &after_an_end);
    /* A run that is overdue is expected to take as much longer again. So a run that hangs does not
     * hold up the batch. */
    const double left_us = fabs(each_us - (double)c->batch_mean_age_us);
    return span_us > each_us ? fmax(0, floor(c->batch_runs * (span_us - left_us) / each_us)) : 0;
}

bool route_batch_is_delayed(const struct route_request *req, const struct route_candidate *c,
                            size_t n, const struct route_verdict *v, size_t chosen)
{
    const struct route_learned *there = &c[chosen].learned;
    const struct route_times *t = &v[chosen].expected;
    double runs = 0;

    for (size_t i = 0; i < n && req->batch_waiting != 0 && there->runs > 0; i++) {
        const uint64_t mean_us = c[i].learned.mean_us;
        if (c[i].batch_runs == 0 || !route_is_scored(&v[i]) || c[i].fails > c[chosen].fails ||
            v[i].preferred < v[chosen].preferred || mean_us == 0 ||
            mean_us >= there->mean_us - there->mean_us / 10) {
            continue;
        }
        /* After few runs on a class, the model's prior still hides much of a large difference. A
         * single late run delays the whole batch, so allow for that. */
        const double hidden = route_exp(route_ln((double)there->mean_us / (double)mean_us) /
                                        fmax(1, there->class_runs));
        runs += count_runs_within(req, &c[i], &v[i],
                                  (double)t->transfer_us + hidden * (double)t->run_us);
    }
    return runs > 0 && runs >= req->batch_waiting;
}
