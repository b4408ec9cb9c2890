/*
 * model - what a job costs on a node class, for a payload's size: a Bayesian linear regression.
 *
 * Pure. y = w . v, where y is ln(seconds) or ln(processor seconds) and
 *
 *   v = [1, aes, sha, avx512, avx2, log2(LLC MiB / 16), ln(GHz / 3), size, variant, one-hot class]
 *
 * The first weight is the job's level, and has no prior. What the features do not explain, a
 * class's own residual does. Each variant has an offset of its own, so the runs of other variants
 * tell how classes and sizes compare, and hardly how long the job takes now. Only the offset of the
 * variant that is asked for is a weight; the others are integrated out. Other jobs have no say.
 *
 * The posterior is N(m, A^-1) with A = L Lt, from one Cholesky factorisation of at most 25 x 25. A
 * draw for Thompson sampling is m + 0.8 L^-t z (Agrawal and Goyal 2013, with a smaller step, since
 * a wrong choice is paid by somebody's run).
 */
#ifndef AGENT_ROUTING_MODEL_H
#define AGENT_ROUTING_MODEL_H

#include <stddef.h>

#include "agent/routing/profile.h"
#include "agent/routing/real.h"

enum {
    ROUTE_BASE_DIM = 9,
    ROUTE_MODEL_CLASSES = 16,
    ROUTE_DIM_MAX = ROUTE_BASE_DIM + ROUTE_MODEL_CLASSES,
};

/* What was seen of one variant on one class. */
struct route_cell {
    const char *class_id;
    struct route_features features;
    unsigned level; /* 0: the variant that is asked for; the cells of one level stand together */
    bool sized;     /* false: the sums of x are missing */
    double tries;   /* attempts, also those without a time */
    struct route_sums sums;
};

struct route_posterior {
    size_t dim;
    size_t classes;
    struct route_model_class {
        char id[ROUTE_CLASS_CAP];
        double runs;     /* of all variants */
        double own_runs; /* of the variant that is asked for */
        double tries;    /* its attempts, and one for each other variant that ran there */
    } class[ROUTE_MODEL_CLASSES];
    double n;         /* runs on all classes, of all variants */
    double mean_x;    /* of their sizes; -1: none had a size */
    double noise_var; /* sigma^2 of one run */
    double m[ROUTE_DIM_MAX];
    double l[ROUTE_PACKED(ROUTE_DIM_MAX)];
};

/* absent: enum route_feature_bit of instructions that the job's code has nowhere; they are taken to
 * be worth 0 +- 0.05 until measurements say otherwise. Of more than 16 classes the first in `cells`
 * get a residual. -EDOM when the numbers do not make a distribution. */
int route_posterior_make(const struct route_cell *cells, size_t cells_len, unsigned absent,
                         struct route_posterior *ret);
/* NULL when the job has no runs there. */
const struct route_model_class *route_posterior_class(const struct route_posterior *p,
                                                      const char *class_id);

/* A linear combination of the weights: a class with a size, or a difference of such. */
struct route_point {
    double v[ROUTE_DIM_MAX];
    double unseen; /* how much of it lies on classes without runs */
};
/* Adds `factor` times the point of a class and of x = route_size_x(). *to begins zeroed. */
void route_point_add(struct route_point *to, const struct route_posterior *p, const char *class_id,
                     const struct route_features *f, double x, double factor);

/* What is expected at a point, and the standard deviation of that (not of a single run). */
struct route_estimate {
    double mean, sd;
};
struct route_estimate route_posterior_at(const struct route_posterior *p,
                                         const struct route_point *at);
/* The same of y on the class of row `to` less y on that of row `from`, at equal size. */
struct route_estimate route_posterior_between(const struct route_posterior *p,
                                              const struct route_row *from,
                                              const struct route_row *to);

/* One Thompson draw of the weights, as their distance from the mean. */
void route_posterior_draw(const struct route_posterior *p, struct rng *rng,
                          struct route_point *ret);
double route_point_dot(const struct route_point *a, const struct route_point *b);

#endif
