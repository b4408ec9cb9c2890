/*
 * model - a Bayesian linear regression that predicts what a job costs on a node class, for a given
 * payload size.
 *
 * Pure. y = w . v, where y is ln(seconds) and
 *
 *   v = [1, aes, sha, avx512, avx2, log2(LLC MiB / 16), ln(GHz / 3), size, variant, one-hot class]
 *
 * The first weight is the job's overall level, and has a flat prior. Each class has a residual
 * weight for what the features do not explain. Each variant has its own offset, so the runs of
 * other variants show how classes and sizes compare, but say little about how long the job takes
 * now. Only the offset of the queried variant is a weight; the other offsets are integrated out.
 * Other jobs do not influence the model.
 *
 * The posterior is N(m, A^-1) with A = L Lt, from one Cholesky factorisation of at most 25 x 25. A
 * draw for Thompson sampling is m + 0.8 L^-t z (Agrawal and Goyal 2013, with a smaller step,
 * because a wrong choice slows down a user's run).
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

/* The measurements of one variant of a job (image, command and environment) on one class of nodes.
 */
struct route_cell {
    const char *class_id;
    struct route_features features;
    /* Identifies the variant; 0 is the one to be predicted. Cells of the same level must be
     * adjacent. */
    unsigned level;
    bool sized;   /* false: the sums over x (the sizes) are missing */
    double tries; /* attempts, including those without a measured time */
    struct route_sums sums;
};

struct route_posterior {
    size_t dim;
    size_t classes;
    struct route_model_class {
        char id[ROUTE_CLASS_CAP];
        double runs;     /* runs of all variants on this class */
        double own_runs; /* runs of the queried variant on this class */
        double tries;    /* attempts of the queried variant, plus one for each other variant */
    } class[ROUTE_MODEL_CLASSES];
    double n;         /* runs on all classes, of all variants */
    double mean_x;    /* the mean of route_size_x() over these runs; -1: no run had a size */
    double noise_var; /* sigma^2 of one run */
    double m[ROUTE_DIM_MAX];
    double l[ROUTE_PACKED(ROUTE_DIM_MAX)];
};

/* Fits the model of a job's cost to the measurements in `cells`. absent: enum route_feature_bit,
 * the instruction sets that the job's code does not use; their weights get a prior of 0 +- 0.05. If
 * there are more than 16 node classes, only the first 16 in `cells` get a weight of their own.
 * -EDOM: the numbers do not form a distribution. */
int route_posterior_make(const struct route_cell *cells, size_t cells_len, unsigned absent,
                         struct route_posterior *ret);
/* Returns the model's entry for a class, or NULL if the job has no runs on it. */
const struct route_model_class *route_posterior_class(const struct route_posterior *p,
                                                      const char *class_id);

/* A point at which to evaluate the model: the vector v of a class and a size, or a linear
 * combination of such vectors. */
struct route_point {
    double v[ROUTE_DIM_MAX];
    double unseen; /* the coefficient for classes without runs, which have no weight */
};
/* Adds to *to `factor` times the model's input vector for a node class and an input size x =
 * route_size_x(). Start with a zeroed *to. */
void route_point_add(struct route_point *to, const struct route_posterior *p, const char *class_id,
                     const struct route_features *f, double x, double factor);

/* The expected ln(seconds) at a point, and the standard deviation of that estimate (not of a single
 * run). */
struct route_estimate {
    double mean, sd;
};
struct route_estimate route_posterior_at(const struct route_posterior *p,
                                         const struct route_point *at);

/* Draws the weights once for Thompson sampling, and returns their difference from the mean. */
void route_posterior_draw(const struct route_posterior *p, struct rng *rng,
                          struct route_point *ret);
double route_point_dot(const struct route_point *a, const struct route_point *b);

#endif
