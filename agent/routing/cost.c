/* Compares each job's processor time between node classes, and sums over the jobs (cost.h). */
#include "agent/routing/cost.h"

#include <math.h>

#include "agent/routing/learn_internal.h"
#include "common/insist.h"

static const double errors = 2; /* standard errors to each side, for a 95 % interval */
/* The correlation between the jobs' errors. They do not all cancel, because placement avoids a
 * class whose first runs were slow by chance. */
static const double correlation = 0.2;
/* For the same reason a difference of z standard errors counts z^2 / (z^2 + shrinkage) times. */
static const double shrinkage = 2;
static const double noise_sd = 0.3; /* the prior guess for the noise of a run, in ln(seconds) */
static const double noise_runs = 2; /* how many runs that guess is worth */
/* The prior of the slope of ln(seconds) over route_size_x(), and the error that remains after any
 * number of runs, because the relation is not quite a straight line. */
static const double slope_mean = 0.5;
static const double slope_sd = 0.7;
static const double slope_sd_min = 0.05;
/* Caps the ratio of a job's times on two classes: e^3.5 = 33 after one run, e^7 after several. */
static const double ln_ratio_max = 3.5;
/* On a class where a job never ran, it may be this many times as fast or as slow. */
static const double untried_faster = 2;
static const double untried_slower = 10;
/* A class's health beyond this shows that its speed has changed, and is not noise. */
static const double changed_health = 0.2;

static size_t find_class(const struct route_fleet *f, struct str class_id)
{
    size_t i = 0;

    while (i < f->len && !str_eqs(class_id, f->v[i].class_id)) {
        i++;
    }
    return i;
}

void route_fleet_add(struct route_fleet *f, struct str class_id, uint64_t slots)
{
    size_t i = find_class(f, class_id);

    if (slots == 0 || i == ARRAY_LEN(f->v)) {
        return;
    }
    if (i < f->len || str_copy(f->v[i].class_id, sizeof f->v[i].class_id, class_id) == 0) {
        f->v[i].slots += slots;
        f->len += i == f->len;
    }
}

/* ---- one job ---- */

struct job {
    const double *held; /* as in route_cost_add_held(); NULL: processor time counts */
    struct job_class {
        double cpu_s, free_cpu_s; /* cpu_s is 0 if the job never succeeded on the class */
        uint64_t runs;
        bool failed;
        struct route_sums means;  /* one point for each variant: the mean of its runs */
        struct route_sums paired; /* n, x and y: differences to the base class within variants */
        struct route_range ratio; /* a run's time here, divided by that on the base class */
    } class[ROUTE_COST_CLASSES];
    size_t base; /* the class with the most runs */
    size_t classes_tried;
    uint64_t runs, free_runs;
    double cpu_s, free_cpu_s;
    struct route_sums within; /* the scatter of runs around their variant's mean on their class */
};

/* Returns what all runs of a row on class k took. Elapsed times are taken to be log-normal. */
static double sum_seconds(const struct job *j, size_t k, const struct route_row *r)
{
    if (j->held == NULL) {
        return r->weight > 0 ? (double)r->runs * (double)r->cpu_s / (double)r->weight : 0;
    }
    if (r->time.n <= 0) {
        return 0;
    }
    const double mean = r->time.y / r->time.n;
    const double variance = fmin(2, fmax(0, r->time.yy / r->time.n - mean * mean));
    return (double)r->runs * j->held[k] * route_exp(mean + variance / 2);
}

static void count_row(struct job *j, const struct route_fleet *f, const struct route_row *r)
{
    const size_t k = find_class(f, str_of(r->class_id));

    if (k == f->len) {
        return;
    }
    struct job_class *c = &j->class[k];
    const double cpu_s = sum_seconds(j, k, r);
    c->failed = c->failed || r->fails > 0;
    if (r->cpu.n > 0 && cpu_s > 0) {
        j->classes_tried += c->runs == 0;
        c->runs += r->runs;
        c->cpu_s += cpu_s;
        c->free_cpu_s += r->free_cpu_s;
        j->runs += r->runs;
        j->cpu_s += cpu_s;
        j->free_runs += r->free_runs;
        j->free_cpu_s += r->free_cpu_s;
        j->base = c->runs > j->class[j->base].runs ? k : j->base;
    }
}

/* Returns the sums of squares around the mean, with the degrees of freedom as n. */
static struct route_sums centre_sums(const struct route_sums *s)
{
    return (struct route_sums){ .n = fmax(0, s->n - 1),
                                .xx = fmax(0, s->xx - s->x * s->x / s->n),
                                .xy = s->xy - s->x * s->y / s->n,
                                .yy = fmax(0, s->yy - s->y * s->y / s->n) };
}

/* Returns how the means of a differ from those of b, weighted by the precision of that. */
static struct route_sums subtract_means(const struct route_sums *a, const struct route_sums *b)
{
    const double n = 1 / (1 / a->n + 1 / b->n);

    return (struct route_sums){ .n = n,
                                .x = n * (a->x / a->n - b->x / b->n),
                                .y = n * (a->y / a->n - b->y / b->n) };
}

static void add_variant(struct job *j, const struct route_fleet *f, const struct route_profile *p)
{
    struct route_cell cells[ROUTE_COST_CLASSES];
    const size_t len =
        route_profile_cells(p, j->held != NULL ? ROUTE_TIME : ROUTE_CPU, cells, ARRAY_LEN(cells));
    size_t base = 0;

    while (base < len && find_class(f, str_of(cells[base].class_id)) != j->base) {
        base++;
    }
    for (size_t i = 0; i < len; i++) {
        const struct route_sums *s = &cells[i].sums;
        const size_t k = find_class(f, str_of(cells[i].class_id));
        if (k == f->len || s->n <= 0) {
            continue;
        }
        const double x = s->x / s->n;
        const double y = s->y / s->n;
        const struct route_sums scatter = centre_sums(s);
        route_sums_add(&j->within, &scatter, 1);
        route_sums_add(&j->class[k].means, &(struct route_sums){ 1, x, x * x, y, x * y, y * y }, 1);
        if (base < len && cells[base].sums.n > 0) {
            const struct route_sums difference = subtract_means(s, &cells[base].sums);
            route_sums_add(&j->class[k].paired, &difference, 1);
        }
    }
}

/* Compares a class with the job's base class at equal size, by an analysis of covariance. */
static struct route_range compare_class(const struct job *j, const struct job_class *c)
{
    struct route_sums d = c->paired;
    struct route_sums s = j->within;

    if (d.n <= 0) {
        /* No variant ran on both, so an edit may explain the difference. Each variant counts as
         * one run, and all differences between the variants count as noise. */
        s = j->class[j->base].means;
        d = subtract_means(&c->means, &s);
        route_sums_add(&s, &c->means, 1);
        s = centre_sums(&s);
    }
    const double pull = noise_sd * noise_sd / (slope_sd * slope_sd);
    const double slope = (s.xy + pull * slope_mean) / (s.xx + pull);
    const double left = fmax(0, s.yy - 2 * slope * s.xy + slope * slope * s.xx);
    const double noise = (noise_runs * noise_sd * noise_sd + left) / fmax(1, s.n);
    const double slope_var =
        1 / (s.xx / noise + 1 / (slope_sd * slope_sd)) + slope_sd_min * slope_sd_min;
    const double mean = (d.y - slope * d.x) / d.n;
    const double variance = noise / d.n + slope_var * (d.x / d.n) * (d.x / d.n);
    const double shrunk = mean * mean * mean / (mean * mean + shrinkage * variance);
    const double bound = ln_ratio_max * fmax(1, fmin(2, d.n));
    const double value = route_exp(fmax(-bound, fmin(bound, shrunk)));
    const double factor = route_exp(fmin(ln_ratio_max, errors * sqrt(variance)));
    return (struct route_range){ value, value / factor, value * factor };
}

/* Returns the factor by which a class has recently become slower, or 1. */
static double read_speed_change(const struct route_learn *l, const struct route_known *known,
                                const char *class_id)
{
    const double health = route_health_of_class(l, known, class_id);

    return fabs(health) > changed_health ? route_exp(health) : 1;
}

/* The rows still hold the runs from before a change of speed. So the range of a ratio reaches to
 * the value that the change may lead to. */
static void widen_for_change(struct route_range *ratio, double change)
{
    ratio->low *= fmin(1, change);
    ratio->high *= fmax(1, change);
}

/* ---- sums over the jobs ---- */

static void add_term(struct route_cost_terms *t, double term)
{
    t->sum += term;
    t->squares += term * term;
}

static double combine_errors(const struct route_cost_terms *t)
{
    return sqrt((1 - correlation) * t->squares + correlation * t->sum * t->sum);
}

/* Adds the error of a term of the sum that is seconds x r.value. */
static void add_error(struct route_cost_sum *s, double seconds, struct route_range r)
{
    add_term(&s->below, seconds * (r.value - r.low));
    add_term(&s->above, seconds * (r.high - r.value));
}

static void add_to_sums(struct route_cost *c, const struct job *j)
{
    double base_s = 0; /* all runs, moved to the base class */
    double free_base_s = 0;
    double slots = 0; /* without the classes on which the job only fails */
    double slot_ratios = 0;

    for (size_t k = 0; k < c->fleet.len; k++) {
        const struct job_class *on = &j->class[k];
        slots += on->runs != 0 || !on->failed ? (double)c->fleet.v[k].slots : 0;
        if (on->runs != 0) {
            base_s += on->cpu_s / on->ratio.value;
            free_base_s += on->free_cpu_s / on->ratio.value;
            slot_ratios += (double)c->fleet.v[k].slots * on->ratio.value;
        }
    }
    c->spread.seconds += free_base_s * slot_ratios / slots;
    for (size_t k = 0; k < c->fleet.len; k++) {
        const struct job_class *on = &j->class[k];
        const double share = (double)c->fleet.v[k].slots / slots;
        const double ratio = on->ratio.value;
        struct route_cost_class *sum = &c->class[k];
        if (on->runs == 0) {
            add_term(&sum->untried, j->cpu_s);
            add_term(&sum->untried_spread, on->failed ? 0 : share * j->free_cpu_s);
            continue;
        }
        sum->cpu_s += on->cpu_s;
        sum->ln_ratios += j->cpu_s * route_ln(base_s * ratio / j->cpu_s);
        sum->tried.seconds += base_s * ratio;
        add_error(&sum->tried, base_s, on->ratio);
        /* The ratio matters only for the runs that spreading moves to this class or from it. */
        const double leaving_s = on->free_cpu_s / (ratio * ratio) * slot_ratios / slots;
        add_error(&c->spread, fabs(share * free_base_s - leaving_s), on->ratio);
    }
}

/* Adds the runs of a job, or of one of its profile_key values. known may be NULL. */
static void add_runs(struct route_cost *c, const struct route_learn *l,
                     const struct route_known *known, const double *held)
{
    const size_t variants = known != NULL ? known->len : 0;
    struct job j = { .held = held };

    for (size_t v = 0; v < variants; v++) {
        for (size_t i = 0; i < known->profiles[v]->len; i++) {
            count_row(&j, &c->fleet, &known->profiles[v]->rows[i]->row);
        }
    }
    /* A job that its requirements keep on one class has no cost on the others. */
    if (j.runs == 0 || (j.free_runs == 0 && j.classes_tried == 1 && c->fleet.len > 1)) {
        return;
    }
    for (size_t v = 0; v < variants; v++) {
        add_variant(&j, &c->fleet, known->profiles[v]);
    }
    const double base_change = read_speed_change(l, known, c->fleet.v[j.base].class_id);
    for (size_t k = 0; k < c->fleet.len; k++) {
        const bool compared = k != j.base && j.class[k].means.n > 0 && j.class[j.base].means.n > 0;
        j.class[k].ratio =
            compared ? compare_class(&j, &j.class[k]) : (struct route_range){ 1, 1, 1 };
        const double parts = held != NULL ? held[k] / held[j.base] : 1;
        j.class[k].ratio.value *= parts;
        j.class[k].ratio.low *= parts;
        j.class[k].ratio.high *= parts;
        widen_for_change(&j.class[k].ratio,
                         read_speed_change(l, known, c->fleet.v[k].class_id) / base_change);
    }
    c->runs += j.runs;
    c->cpu_s += j.cpu_s;
    c->free_runs += j.free_runs;
    c->free_cpu_s += j.free_cpu_s;
    add_to_sums(c, &j);
}

static uint64_t count_attempts(const struct route_known *known)
{
    uint64_t attempts = 0;

    for (size_t v = 0; known != NULL && v < known->len; v++) {
        attempts += known->profiles[v]->tick;
    }
    return attempts;
}

/* Placement gives each class another mix of a job's profile_key values, so the classes are compared
 * within each value. The whole job stands in if most of its runs have no value with a profile,
 * or if the values have far more runs: those are left from variants that the job has dropped. */
void route_cost_add_held(struct route_cost *c, const struct route_learn *l, struct str job,
                         const double *held)
{
    const struct route_known *whole = map_get(&l->by_name, job);
    const uint64_t attempts = count_attempts(whole);
    const uint64_t runs = c->runs;
    const uint64_t free_runs = c->free_runs;
    uint64_t with_value = 0;

    for (struct str name = job; route_learn_next_part(l, job, &name);) {
        with_value += count_attempts(map_get(&l->by_name, name));
    }
    if (with_value <= attempts / 2 || with_value > attempts + attempts / 2) {
        add_runs(c, l, whole, held);
    } else {
        for (struct str name = job; route_learn_next_part(l, job, &name);) {
            add_runs(c, l, map_get(&l->by_name, name), held);
        }
    }
    c->jobs += c->runs != runs;
    c->free_jobs += c->free_runs != free_runs;
}

void route_cost_add(struct route_cost *c, const struct route_learn *l, struct str job)
{
    route_cost_add_held(c, l, job, NULL);
}

/* Adds jobs that never ran on class k. They are expected to fare there as the other jobs do. */
static void add_untried(struct route_cost_sum *s, const struct route_cost *c, size_t k,
                        const struct route_cost_terms *untried)
{
    const double usual = c->cpu_s > 0 ? route_exp(c->class[k].ln_ratios / c->cpu_s) : 1;

    s->seconds += usual * untried->sum;
    add_error(
        s, combine_errors(untried),
        (struct route_range){ usual, fmin(1, usual) / untried_faster, usual * untried_slower });
}

static struct route_range make_range(const struct route_cost_sum *s)
{
    const double least = s->seconds / 1000; /* callers divide by the low end */

    return (struct route_range){ s->seconds, fmax(least, s->seconds - combine_errors(&s->below)),
                                 s->seconds + combine_errors(&s->above) };
}

struct route_range route_cost_on(const struct route_cost *c, size_t k)
{
    struct route_cost_sum s = c->class[k].tried;

    add_untried(&s, c, k, &c->class[k].untried);
    return make_range(&s);
}

struct route_range route_cost_spread(const struct route_cost *c)
{
    struct route_cost_sum s = c->spread;

    for (size_t k = 0; k < c->fleet.len; k++) {
        add_untried(&s, c, k, &c->class[k].untried_spread);
    }
    return make_range(&s);
}
