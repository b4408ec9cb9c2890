/*
 * Estimates how much slower than usual this node is, with a Kalman filter over a value that
 * drifts back to 0.
 *
 * The drift is driven by the runs of the whole cluster. So the estimate for an avoided node fades
 * until the node is tried again, and by then it is so uncertain that one or two runs determine it.
 */
#include <math.h>
#include <string.h>

#include "agent/routing/learn_internal.h"

static const double prior_sd = 0.25;
static const double fade_per_round = 0.02; /* a round is as many runs as there are nodes */
static const double run_sd_min = 0.15;
static const double outlier_sds = 3;
static const double recovered_sds = 2.5;
static const double known_after_slow_run = 0.9;
/* A row is published at most every 10 s. If noise caused publications, the news of a real change
 * would wait behind them. */
static const double published_step = 0.07;
static const double dead_zone = 0.05;
static const double health_max = 5;

void route_learn_set_nodes(struct route_learn *l, size_t nodes)
{
    l->nodes = nodes > 0 ? nodes : 1;
}

void route_health_pass(struct route_learn *l, uint64_t runs)
{
    const double kept = route_exp(-fade_per_round * (double)runs / (double)l->nodes);

    l->health_self *= kept;
    l->health_known *= kept * kept;
}

void route_health_measure(struct route_learn *l, double residual, double sd)
{
    const double run_sd = fmax(sd, run_sd_min);
    const double surprise = fabs(residual - l->health_self);

    /* The run is far from the estimate, and much closer to normal speed: restart the estimate.
     * Nodes recover suddenly (a noisy neighbour leaves, or a fan is repaired). */
    if (surprise > recovered_sds * run_sd && surprise > 2 * fabs(residual)) {
        l->health_self = l->health_known = 0;
    }
    /* Nodes also slow down suddenly. A single slow run may be chance, so the estimate only loses
     * some of its weight. */
    if (residual - l->health_self > outlier_sds * run_sd) {
        l->health_known *= known_after_slow_run;
    }
    const double doubt = prior_sd * prior_sd * (1 - l->health_known);
    const double total = doubt + run_sd * run_sd;
    const double most = outlier_sds * sqrt(total);
    const double gain = doubt / total;

    l->health_self += gain * fmax(-most, fmin(most, residual - l->health_self));
    l->health_self = fmax(-health_max, fmin(health_max, l->health_self));
    l->health_known += gain * (1 - l->health_known);
    l->health_measured = true;
}

void route_learn_health_put(struct route_learn *l, struct str node, double health)
{
    double h = isfinite(health) && fabs(health) <= health_max ? health : 0;

    if (str_eqs(node, l->node)) {
        l->health_self = l->health_measured ? l->health_self : h;
        return;
    }
    struct route_node *known = l->by_node.len < ROUTE_HEALTH_MAX ? route_learn_add_node(l, node)
                                                                 : map_get(&l->by_node, node);
    if (known != NULL) { /* a node with unknown health counts as normal */
        known->health = h;
        known->health_factor = route_exp(h);
        route_learn_prune_node(l, known);
    }
}

double route_health_of_node(const struct route_learn *l, struct str name,
                            const struct route_node *node)
{
    double h = node != NULL ? node->health : 0;

    if (str_eqs(name, l->node)) {
        h = l->health_self;
    }
    return fabs(h) < dead_zone ? 0 : h;
}

double route_learn_health(const struct route_learn *l, struct str node)
{
    return route_health_of_node(l, node, map_get(&l->by_node, node));
}

double route_health_of_class(const struct route_learn *l, const struct route_known *job,
                             const char *class_id)
{
    double nearest = INFINITY;

    for (size_t v = 0; v < job->len; v++) {
        for (size_t i = 0; i < job->profiles[v]->len; i++) {
            const struct route_row *r = &job->profiles[v]->rows[i]->row;
            if (strcmp(r->class_id, class_id) == 0) {
                const double h = route_learn_health(l, str_of(r->origin));
                nearest = fabs(h) < fabs(nearest) ? h : nearest;
            }
        }
    }
    return isfinite(nearest) ? nearest : 0;
}

double route_learn_health_self(const struct route_learn *l)
{
    return l->health_self;
}

bool route_learn_has_health_changed(const struct route_learn *l, double published)
{
    return fabs(l->health_self - published) >= published_step;
}
