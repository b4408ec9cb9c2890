/* Fits and queries the Bayesian regression of a job's cost (model.h). */
#include "agent/routing/model.h"

#include <errno.h>
#include <math.h>
#include <string.h>

enum { LEVEL = 0, SIZE = 7, VARIANT = 8 };

/* The prior of each weight of the regression. That of LEVEL, the job's overall run time, is one
 * second, and applies only while the job has no runs. */
static const struct {
    double mean, sd;
    unsigned bit;
} priors[ROUTE_BASE_DIM] = {
    [LEVEL] = { 0, 1.5, 0 },
    { -0.2, 0.35, ROUTE_HAS_AES },
    { -0.15, 0.25, ROUTE_HAS_SHA },
    { -0.1, 0.2, ROUTE_HAS_AVX512 },
    { -0.15, 0.2, ROUTE_HAS_AVX2 },
    { -0.1, 0.15, 0 }, /* last-level cache size */
    { -0.8, 0.2, 0 },  /* clock frequency */
    [SIZE] = { 0.5, 0.5, 0 },
    [VARIANT] = { 0, 0.25, 0 },
};
static const double free_sd = 100;
static const double absent_sd = 0.05;
/* standard deviation of the part of a class's speed that its features do not explain */
static const double class_sd = 0.2;
/* standard deviation of the difference in a class's effect between two variants of a job */
static const double variant_sd = 0.1;
static const double noise_sd = 0.3; /* the prior guess for the noise of one run */
static const double noise_runs = 5; /* how many runs that guess is worth */
static const double thompson = 0.8;

static double between(double x, double low, double high)
{
    return x < low ? low : x > high ? high : x;
}

static size_t class_find(const struct route_posterior *p, const char *class_id)
{
    size_t i = 0;

    while (i < p->classes && strcmp(p->class[i].id, class_id) != 0) {
        i++;
    }
    return i;
}

const struct route_model_class *route_posterior_class(const struct route_posterior *p,
                                                      const char *class_id)
{
    const size_t i = class_find(p, class_id);

    return i < p->classes ? &p->class[i] : NULL;
}

void route_point_add(struct route_point *to, const struct route_posterior *p, const char *class_id,
                     const struct route_features *f, double x, double factor)
{
    const size_t class = class_find(p, class_id);

    to->v[LEVEL] += factor;
    to->v[VARIANT] += factor;
    for (size_t i = 0; i < ROUTE_BASE_DIM; i++) {
        to->v[i] += (f->bits & priors[i].bit) != 0 ? factor : 0;
    }
    /* An unknown cache size or frequency counts as average. */
    if (f->llc_mib > 0) {
        to->v[5] += factor * between(route_ln((double)f->llc_mib / 16) / route_ln(2), -6, 6);
    }
    if (f->ghz > 0) {
        to->v[6] += factor * between(route_ln((double)f->ghz / 3), -1.5, 1.5);
    }
    /* Until a run with a size has ended, nothing says what a size means for this job. */
    to->v[SIZE] += p->mean_x >= 0 ? factor * (x - p->mean_x) : 0;
    if (class < p->classes) {
        to->v[ROUTE_BASE_DIM + class] += factor;
    } else {
        to->unseen += factor;
    }
}

double route_point_dot(const struct route_point *a, const struct route_point *b)
{
    double sum = a->unseen * b->unseen;

    for (size_t i = 0; i < ROUTE_DIM_MAX; i++) {
        sum += a->v[i] * b->v[i];
    }
    return sum;
}

/* ---- the fit ---- */

static void count_classes(const struct route_cell *cells, size_t len, struct route_posterior *p)
{
    double sized = 0;
    double x = 0;

    for (const struct route_cell *c = cells; c < cells + len; c++) {
        const size_t at = class_find(p, c->class_id);
        p->n += c->sums.n;
        sized += c->sized ? c->sums.n : 0;
        x += c->sums.x;
        if (at == ROUTE_MODEL_CLASSES) {
            continue;
        }
        if (at == p->classes) {
            (void)str_copy(p->class[p->classes++].id, ROUTE_CLASS_CAP, str_of(c->class_id));
        }
        p->class[at].runs += c->sums.n;
        p->class[at].own_runs += c->level == 0 ? c->sums.n : 0;
        p->class[at].tries += c->level == 0 ? c->tries : fmin(c->tries, 1);
    }
    p->mean_x = sized > 0 ? x / sized : -1;
    p->dim = ROUTE_BASE_DIM + p->classes;
}

/* Estimates the noise and the slope over input sizes from how runs deviate from the mean of their
 * own cell (one variant on one class). That makes both independent of variants and classes. */
static void fit_within(const struct route_cell *cells, size_t len, struct route_posterior *p)
{
    double xx = 0;
    double xy = 0;
    double yy = 0;
    double freedom = 0;

    for (const struct route_cell *c = cells; c < cells + len; c++) {
        const struct route_sums *s = &c->sums;
        if (s->n > 0 && (c->sized || c->level == 0)) {
            xx += fmax(0, s->xx - s->x * s->x / s->n);
            xy += s->xy - s->x * s->y / s->n;
            yy += fmax(0, s->yy - s->y * s->y / s->n);
            freedom += fmax(0, s->n - 1);
        }
    }
    xy = between(xy, -sqrt(xx * yy), sqrt(xx * yy));
    const double pull = noise_sd * noise_sd / (priors[SIZE].sd * priors[SIZE].sd);
    const double slope = (xy + pull * priors[SIZE].mean) / (xx + pull);
    const double left = fmax(0, yy - 2 * slope * xy + slope * slope * xx);
    p->noise_var =
        between((noise_runs * noise_sd * noise_sd + left) / (noise_runs + freedom), 1e-4, 25);
    p->l[ROUTE_PACKED(SIZE) + SIZE] += xx / p->noise_var;
    p->m[SIZE] += xy / p->noise_var;
}

/* Adds one measurement y = w . v with this precision to the normal equations. */
static void fit_point(struct route_posterior *p, const double *v, double y, double precision)
{
    for (size_t i = 0; i < p->dim; i++) {
        const double a = precision * v[i];
        for (size_t k = 0; a != 0 && k <= i; k++) {
            p->l[ROUTE_PACKED(i) + k] += a * v[k];
        }
        p->m[i] += a * y;
    }
}

/* Adds the mean times of one variant on each node class to the normal equations. */
static void fit_level(const struct route_cell *cells, size_t len, struct route_posterior *p)
{
    const bool other = cells[0].level != 0;
    struct route_point sum = { .unseen = 0 };
    double precisions = 0;
    double y = 0;

    for (const struct route_cell *c = cells; c < cells + len; c++) {
        const struct route_sums *s = &c->sums;
        struct route_point at = { .unseen = 0 };
        if (s->n <= 0) {
            continue;
        }
        const double precision = 1 / (p->noise_var / s->n + (other ? variant_sd * variant_sd : 0));
        route_point_add(&at, p, c->class_id, &c->features, c->sized ? s->x / s->n : p->mean_x, 1);
        at.v[VARIANT] = other ? 0 : 1;
        fit_point(p, at.v, s->y / s->n, precision);
        for (size_t i = 0; i < p->dim; i++) {
            sum.v[i] += precision * at.v[i];
        }
        precisions += precision;
        y += precision * s->y / s->n;
    }
    if (other) {
        /* The Schur complement: this integrates the variant's offset out. */
        fit_point(p, sum.v, y, -1 / (precisions + 1 / (priors[VARIANT].sd * priors[VARIANT].sd)));
    }
}

/* Returns the distance between the mean ln(seconds) of the queried variant and that of the job's
 * other variants. Most changes to a job matter little, but some make it a hundred times slower, and
 * that must not be blamed on a node class. */
static double variant_distance(const struct route_cell *cells, size_t len)
{
    struct route_sums own = { .n = 0 };
    struct route_sums others = { .n = 0 };

    for (const struct route_cell *c = cells; c < cells + len; c++) {
        route_sums_add(c->level == 0 ? &own : &others, &c->sums, 1);
    }
    return own.n > 0 && others.n > 0 ? fabs(own.y / own.n - others.y / others.n) : 0;
}

static void fit_priors(unsigned absent, double distance, struct route_posterior *p)
{
    for (size_t i = 0; i < p->dim; i++) {
        double mean = i < ROUTE_BASE_DIM ? priors[i].mean : 0;
        double sd = i < ROUTE_BASE_DIM ? priors[i].sd : class_sd;
        if (i < ROUTE_BASE_DIM && (absent & priors[i].bit) != 0) {
            mean = 0;
            sd = absent_sd;
        } else if (i == LEVEL && p->n > 0) {
            sd = free_sd;
        } else if (i == VARIANT) {
            sd = fmax(sd, distance);
        }
        p->l[ROUTE_PACKED(i) + i] += 1 / (sd * sd);
        p->m[i] += mean / (sd * sd);
    }
}

int route_posterior_make(const struct route_cell *cells, size_t cells_len, unsigned absent,
                         struct route_posterior *ret)
{
    struct route_posterior p = { .dim = 0 };

    count_classes(cells, cells_len, &p);
    fit_priors(absent, variant_distance(cells, cells_len), &p);
    fit_within(cells, cells_len, &p);
    for (size_t from = 0, to = 0; from < cells_len; from = to) {
        while (to < cells_len && cells[to].level == cells[from].level) {
            to++;
        }
        fit_level(&cells[from], to - from, &p);
    }
    if (route_cholesky(p.l, p.dim) != 0) {
        return -EDOM;
    }
    route_solve_lower(p.l, p.dim, p.m);
    route_solve_upper(p.l, p.dim, p.m);
    *ret = p;
    return 0;
}

/* ---- queries ---- */

struct route_estimate route_posterior_at(const struct route_posterior *p,
                                         const struct route_point *at)
{
    struct route_point solved = *at;
    double mean = 0;

    for (size_t i = 0; i < p->dim; i++) {
        mean += p->m[i] * at->v[i];
    }
    route_solve_lower(p->l, p->dim, solved.v);
    solved.unseen *= class_sd;
    return (struct route_estimate){ mean, sqrt(route_point_dot(&solved, &solved)) };
}

void route_posterior_draw(const struct route_posterior *p, struct rng *rng, struct route_point *ret)
{
    *ret = (struct route_point){ .unseen = thompson * class_sd * route_normal(rng) };
    for (size_t i = 0; i < p->dim; i++) {
        ret->v[i] = thompson * route_normal(rng);
    }
    route_solve_upper(p->l, p->dim, ret->v);
}
