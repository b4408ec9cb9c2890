/* Fits a job's model to its rows, and makes predictions from the model. */
#include <math.h>
#include <string.h>

#include "agent/routing/learn_internal.h"

/* Bounds the influence of one node's measurements. If three or more nodes have rows for a class,
 * each mean is clamped to within this distance (in ln seconds) of their median, plus what different
 * input sizes can explain. Times are already corrected for slow nodes, so correct nodes of a class
 * agree. */
static const double origin_slack = 1.0;
static const double slope_max = 2;
enum { ORIGINS_MIN = 3, ORIGINS_MAX = 256 };
/* A profile_key value with more measured runs than this is predicted from its own runs alone. */
static const double first_guess_runs = 1.5;

static const struct route_sums *sums_of(const struct route_row *r, enum route_response response)
{
    return response == ROUTE_TIME ? &r->time : &r->cpu;
}

/* Returns the sums of the row whose mean time is the median of the rows (the lower one for an even
 * number), or NULL if too few nodes have measurements. */
static const struct route_sums *median_of(struct route_entry *const *rows, size_t n,
                                          enum route_response response)
{
    const struct route_sums *v[ORIGINS_MAX];
    size_t k = 0;

    for (size_t i = 0; i < n && k < ORIGINS_MAX; i++) {
        const struct route_sums *s = sums_of(&rows[i]->row, response);
        if (s->n <= 0) {
            continue;
        }
        size_t at = k++;
        for (; at > 0 && v[at - 1]->y * s->n > s->y * v[at - 1]->n; at--) {
            v[at] = v[at - 1];
        }
        v[at] = s;
    }
    return k >= ORIGINS_MIN ? v[(k - 1) / 2] : NULL;
}

static void pull_in(struct route_sums *s, const struct route_sums *median)
{
    const double slack = origin_slack + slope_max * fabs(s->x / s->n - median->x / median->n);
    const double distance = s->y / s->n - median->y / median->n;
    const double shift = fmax(-slack, fmin(slack, distance)) - distance;

    s->yy += 2 * shift * s->y + s->n * shift * shift;
    s->xy += shift * s->x;
    s->y += shift * s->n;
}

void route_pull_in_row(struct route_entry *const *rows, size_t n, struct route_row *r)
{
    const struct route_sums *time = median_of(rows, n, ROUTE_TIME);
    const struct route_sums *cpu = median_of(rows, n, ROUTE_CPU);

    if (time != NULL && r->time.n > 0) {
        pull_in(&r->time, time);
    }
    if (cpu != NULL && r->cpu.n > 0) {
        pull_in(&r->cpu, cpu);
    }
}

/* Adds up the rows of all nodes of one class, pulling outliers towards their median. */
static struct route_cell cell_of(struct route_entry *const *rows, size_t n, uint64_t tick,
                                 enum route_response response)
{
    const struct route_sums *median = median_of(rows, n, response);
    struct route_cell c = { .class_id = rows[0]->row.class_id,
                            .features = rows[0]->row.features,
                            .sized = true };

    for (size_t i = 0; i < n; i++) {
        const struct route_row *r = &rows[i]->row;
        const double f = route_row_decay(r, tick);
        struct route_sums s = *sums_of(r, response);
        c.tries += f * ((double)r->fails + s.n);
        if (s.n <= 0) {
            continue;
        }
        if (median != NULL) {
            pull_in(&s, median);
        }
        c.sized = c.sized && r->sized;
        route_sums_add(&c.sums, &s, f);
    }
    if (!c.sized) {
        c.sums.x = c.sums.xx = c.sums.xy = 0;
    }
    return c;
}

size_t route_profile_cells(const struct route_profile *p, enum route_response response,
                           struct route_cell *ret, size_t max)
{
    size_t len = 0;

    for (size_t from = 0, to = 0; from < p->len && len < max; from = to) {
        while (to < p->len && strcmp(p->rows[from]->row.class_id, p->rows[to]->row.class_id) == 0) {
            to++;
        }
        ret[len] = cell_of(&p->rows[from], to - from, p->tick, response);
        len += ret[len].tries > 0;
    }
    return len;
}

static bool fit(const struct route_learn *l, struct str job, uint32_t variant, unsigned absent,
                struct route_posterior *ret)
{
    /* Lighter cells are left out: a row's margin for rounding lets their mean have any value. */
    static const double weight_min = 1e-6;
    struct route_cell cells[ROUTE_CELLS_MAX];
    struct route_relatives all;
    size_t len = 0;
    double runs = 0;

    route_learn_relatives(l, job, variant, &all);
    for (size_t i = 0; i < all.len; i++) {
        if (all.v[i].profile == NULL) {
            continue;
        }
        /* The whole job only serves as a first guess for one profile_key value. Its classes got
         * different mixes of the values, so their times do not compare. */
        if (runs > first_guess_runs && !str_eqs(job, all.v[i].profile->job->name)) {
            break;
        }
        const size_t end = len + route_profile_cells(all.v[i].profile, ROUTE_TIME, &cells[len],
                                                     ROUTE_CELLS_MAX - len);
        for (; len < end; len++) {
            struct route_sums aged = { .n = 0 };
            if (cells[len].sums.n >= weight_min) {
                route_sums_add(&aged, &cells[len].sums, all.v[i].factor);
            }
            cells[len].sums = aged;
            runs += aged.n;
            cells[len].tries *= all.v[i].factor;
            cells[len].level = (unsigned)i;
        }
    }
    return route_posterior_make(cells, len, absent, ret) == 0;
}

static const struct route_posterior *model_without(struct route_learn *l, struct str job,
                                                   uint32_t variant, unsigned absent)
{
    struct route_known *j = map_get(&l->by_name, job);

    if (j == NULL) {
        return fit(l, job, variant, absent, &l->stranger) ? &l->stranger : NULL;
    }
    if (!j->fresh || j->model_variant != variant || j->absent != absent) {
        j->fresh = fit(l, job, variant, absent, &j->model);
        j->model_variant = variant;
        j->absent = (uint8_t)absent;
    }
    return j->fresh ? &j->model : NULL;
}

const struct route_posterior *route_learn_model(struct route_learn *l, struct str job,
                                                uint32_t variant)
{
    const struct route_known *j = map_get(&l->by_name, job);

    return model_without(l, job, variant, j != NULL ? j->absent : 0);
}

static double count_variant_runs(const struct route_posterior *p)
{
    double runs = 0;

    for (size_t i = 0; i < p->classes; i++) {
        runs += p->class[i].own_runs;
    }
    return runs;
}

/* Returns the attempts on a class that make another trial less worth while. Successes of earlier
 * variants stop counting once this variant has lasted: an edit may have changed which class is
 * best. All entry nodes reach that point together and do not know of each other's trials, so it
 * holds only for a random share of the decisions. */
static double count_tries(const struct route_posterior *p, const struct route_model_class *seen,
                          struct rng *rng)
{
    static const double lasting_runs = 100;
    static const double retrial_share = 0.1;

    if (seen == NULL || seen->own_runs > 0 || seen->tries > seen->runs + 0.5) {
        return seen != NULL ? seen->tries : 0;
    }
    const bool has_lasted = count_variant_runs(p) >= lasting_runs;
    return has_lasted && rng != NULL && rng_unit(rng) < retrial_share ? 0 : seen->tries;
}

/* Caches the prediction for each class during one call. There are few classes, so each is computed
 * only once. */
enum { MEMO_MAX = 32 };
struct memo {
    struct str class_id;
    char last; /* the last character of class_id, for a quick comparison */
    struct route_point at;
    struct route_estimate y;
    double ratio_sd; /* of y minus the y of the fastest class */
    double seconds;
    double drawn; /* the time by Thompson sampling's random draw, divided by the mean time */
    const struct route_model_class *seen;
    double tries;
};
struct prediction {
    const struct route_posterior *model;
    struct rng *rng;
    double x;
    struct route_point draw;
    size_t len;
    struct memo v[MEMO_MAX];
};

static const struct memo *class_predict(struct prediction *p, const struct route_candidate *c)
{
    const char last = c->class_id.p[c->class_id.n - 1];

    for (size_t k = 0; k < p->len; k++) {
        if (p->v[k].last == last && str_eq(p->v[k].class_id, c->class_id)) {
            return &p->v[k];
        }
    }
    struct route_point at = { .unseen = 0 };
    char id[ROUTE_CLASS_CAP] = "";
    struct memo *m = &p->v[p->len < MEMO_MAX ? p->len++ : MEMO_MAX - 1];
    (void)str_copy(id, sizeof id, c->class_id);
    route_point_add(&at, p->model, id, &c->features, p->x, 1);
    *m = (struct memo){ .class_id = c->class_id,
                        .at = at,
                        .y = route_posterior_at(p->model, &at),
                        .last = last,
                        .drawn = route_exp(route_point_dot(&p->draw, &at)),
                        .seen = route_posterior_class(p->model, id) };
    m->seconds = route_exp(m->y.mean);
    m->tries = count_tries(p->model, m->seen, p->rng);
    return m;
}

static void compare_classes(struct prediction *p, const struct memo *fastest)
{
    for (struct memo *m = p->v; m < p->v + p->len; m++) {
        struct route_point difference = { .unseen = m->at.unseen - fastest->at.unseen };
        for (size_t i = 0; i < p->model->dim; i++) {
            difference.v[i] = m->at.v[i] - fastest->at.v[i];
        }
        m->ratio_sd = route_posterior_at(p->model, &difference).sd;
    }
}

/* An output is taken to grow with the input, but by no more than the input grows. */
static uint64_t predict_output_bytes(const struct route_known *j, uint64_t size_bytes)
{
    const double slope = fmin(1, j->output_bytes / fmax(1, j->size_bytes));
    const double bytes = j->output_bytes + slope * ((double)size_bytes - j->size_bytes);

    return (uint64_t)fmax(0, fmin(bytes, 1e15));
}

/* Converts seconds to whole microseconds, at least 1. */
static uint64_t to_us(double seconds)
{
    const double us = seconds * 1e6;

    return us >= 1e15 ? 1000000000000000U : us >= 1 ? (uint64_t)llround(us) : 1;
}

void route_learn_predict(struct route_learn *l, const struct route_query *q,
                         struct route_candidate *candidates, size_t candidates_len)
{
    const struct route_known *j = map_get(&l->by_name, q->job);
    struct prediction p = { .model = model_without(l, q->job, q->variant, q->absent),
                            .rng = q->rng,
                            .x = route_size_x(q->size_bytes) };
    struct memo fastest = { .y = { .mean = INFINITY }, .drawn = 1 };

    if (p.model == NULL) {
        return;
    }
    if (q->rng != NULL) {
        route_posterior_draw(p.model, q->rng, &p.draw);
    }
    for (size_t i = 0; i < candidates_len; i++) {
        if (candidates[i].class_id.n != 0) {
            const struct memo *m = class_predict(&p, &candidates[i]);
            if (m->y.mean < fastest.y.mean) {
                fastest = *m;
            }
        }
    }
    compare_classes(&p, &fastest);
    const double variant_runs = count_variant_runs(p.model);
    const uint64_t output_bytes = j != NULL ? predict_output_bytes(j, q->size_bytes) : 0;
    for (struct route_candidate *c = candidates; c < candidates + candidates_len; c++) {
        if (c->class_id.n == 0) {
            continue;
        }
        const struct memo *m = class_predict(&p, c);
        const double h = route_learn_health(l, c->node);
        const double seconds = h != 0 ? m->seconds * route_exp(h) : m->seconds;
        /* Scale the mean by the random draw for this class, relative to the draw for the fastest
         * class. Only differences between classes are worth exploring; a common factor would change
         * no choice. */
        c->run_us = to_us(seconds * (m->drawn / fastest.drawn));
        c->learned = (struct route_learned){
            .mean_us = to_us(seconds),
            .spread = m->y.sd,
            .ratio_spread = m->ratio_sd,
            .output_bytes = output_bytes,
            .noise = sqrt(p.model->noise_var),
            .runs = p.model->n,
            .class_runs = m->seen != NULL ? m->seen->runs : 0,
            .variant_runs = variant_runs,
            .class_tries = m->tries,
            .health = h,
            .may_try = q->rng != NULL && j != NULL && j->trial_left == 0 &&
                       (m->seen != NULL || p.model->classes < ROUTE_MODEL_CLASSES),
        };
    }
}
