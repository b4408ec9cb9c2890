/* Compares the run times of a job's two latest images (slower.h). */
#include "agent/routing/slower.h"

#include <math.h>
#include <string.h>

#include "agent/routing/learn_internal.h"

/* The runs needed of each image. Weights decay, so N recent runs weigh a little less than N. */
static const double runs_min = 0.9 * ROUTE_SLOWER_RUNS;
/* Standard errors needed to report a slowdown. Users may check after every run, so a 95 % test
 * would often raise a false alarm. */
static const double errors_to_speak = 3;
/* A factor on the variance. Each time is corrected by an estimate of its node's speed, and
 * consecutive runs share the error of that estimate. So their mean has about twice the variance of
 * independent runs. */
static const double shared_error = 2;
static const double low_min = 1.05;
static const double size_slack = 0.5; /* in units of route_size_x() */

static double size_spread(const struct route_sums *s)
{
    return sqrt(fmax(0, s->xx / s->n - (s->x / s->n) * (s->x / s->n)));
}

/* Did both images run with similar sizes? The model's correction for size is trusted only then. */
static bool sizes_alike(const struct route_sums *a, const struct route_sums *b)
{
    const double narrow = fmin(size_spread(a), size_spread(b));

    return fabs(a->x / a->n - b->x / b->n) <= narrow + size_slack &&
           fmax(size_spread(a), size_spread(b)) <= 2 * narrow + size_slack;
}

enum verdict { UNKNOWN, NOT_SLOWER, SLOWER };

/* Decides whether the variant `newer` of a job is slower than `older`, comparing their times on
 * each node class. The model m only corrects for different input sizes. */
static enum verdict compare(const struct route_posterior *m, const struct route_profile *newer,
                            const struct route_profile *older, struct route_slower *ret)
{
    struct route_cell now[ROUTE_MODEL_CLASSES];
    struct route_cell before[ROUTE_MODEL_CLASSES];
    const size_t now_len = route_profile_cells(newer, ROUTE_CLASS_TIME, now, ROUTE_MODEL_CLASSES);
    const size_t before_len =
        route_profile_cells(older, ROUTE_CLASS_TIME, before, ROUTE_MODEL_CLASSES);
    struct route_slower s = { .image = newer->image, .previous_image = older->image };
    struct route_point sizes = { .unseen = 0 };
    double weight = 0;
    double difference = 0;

    for (const struct route_cell *a = now; a < now + now_len; a++) {
        for (const struct route_cell *b = before; b < before + before_len; b++) {
            if (strcmp(a->class_id, b->class_id) != 0 || !a->sized || !b->sized || a->sums.n <= 0 ||
                b->sums.n <= 0 || !sizes_alike(&a->sums, &b->sums)) {
                continue;
            }
            const double w = 1 / (1 / a->sums.n + 1 / b->sums.n);
            route_point_add(&sizes, m, a->class_id, &a->features, a->sums.x / a->sums.n, w);
            route_point_add(&sizes, m, a->class_id, &a->features, b->sums.x / b->sums.n, -w);
            difference += w * (a->sums.y / a->sums.n - b->sums.y / b->sums.n);
            weight += w;
            s.runs += a->sums.n;
            s.previous_runs += b->sums.n;
        }
    }
    if (s.runs < runs_min || s.previous_runs < runs_min) {
        return UNKNOWN;
    }
    const struct route_estimate explained = route_posterior_at(m, &sizes);
    const double mean = (difference - explained.mean) / weight;
    const double sd =
        sqrt(shared_error * m->noise_var * weight + explained.sd * explained.sd) / weight;
    s.ratio = route_exp(mean);
    s.low = route_exp(mean - 2 * sd);
    s.high = route_exp(mean + 2 * sd);
    *ret = s;
    return mean > errors_to_speak * sd && s.low >= low_min ? SLOWER : NOT_SLOWER;
}

bool route_slower_image(struct route_learn *l, struct str job, struct route_slower *ret)
{
    const struct route_known *j = map_get(&l->by_name, job);
    struct route_slower latest = { .runs = 0 };

    if (j == NULL) {
        return false;
    }
    const struct route_profile *newest = j->profiles[j->len - 1];
    size_t first = j->len - 1; /* becomes the first variant with the newest image */
    while (first > 0 && j->profiles[first - 1]->image == newest->image) {
        first--;
    }
    if (first == 0 || newest->image == 0 || j->profiles[first - 1]->image == 0) {
        return false;
    }
    const struct route_posterior *m = route_learn_model(l, job, newest->variant);
    /* The image is to blame only if it is slower with every command and environment that it had. */
    for (size_t v = first; m != NULL && v < j->len; v++) {
        enum verdict verdict = UNKNOWN;
        for (size_t old = first; verdict == UNKNOWN && old-- > 0 &&
                                 j->profiles[old]->image == j->profiles[first - 1]->image;) {
            verdict = compare(m, j->profiles[v], j->profiles[old], &latest);
        }
        if (verdict == NOT_SLOWER) {
            return false;
        }
    }
    if (latest.runs <= 0) {
        return false;
    }
    *ret = latest;
    return true;
}
