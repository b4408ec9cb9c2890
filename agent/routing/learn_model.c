/* Fits a job's model to its rows, and makes predictions from the model. */
#include <math.h>
#include <string.h>

#include "agent/routing/learn_internal.h"

/* Bounds the influence of one node's measurements. If three or more nodes have rows for a class,
 * each mean is clamped to within this distance (in ln seconds) of their median, plus what different
 * input sizes can explain. The model needs no such bound, because it gives such a node an offset.
 */
static const double origin_slack = 1.0;
static const double slope_max = 2;
/* The nodes of so many candidates are looked up only once in a prediction. */
enum { NODES_AT_HAND = 256 };
enum { ORIGINS_MIN = 3, ORIGINS_MAX = 256 };
/* A profile_key value with more measured runs than this is predicted from its own runs alone. */
static const double first_guess_runs = 1.5;

static const struct route_sums *sums_of(const struct route_row *r, enum route_response response)
{
    return response == ROUTE_CPU ? &r->cpu : &r->time;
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

void route_shift_sums(struct route_sums *s, double shift)
{
    s->yy += 2 * shift * s->y + s->n * shift * shift;
    s->xy += shift * s->x;
    s->y += shift * s->n;
}

static void pull_in(struct route_sums *s, const struct route_sums *median)
{
    const double slack = origin_slack + slope_max * fabs(s->x / s->n - median->x / median->n);
    const double distance = s->y / s->n - median->y / median->n;

    route_shift_sums(s, fmax(-slack, fmin(slack, distance)) - distance);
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

/* Adds up the rows of all nodes of one class, without their offsets or with outliers pulled
 * towards their median. */
static struct route_cell cell_of(struct route_entry *const *rows, size_t n, uint64_t tick,
                                 enum route_response response)
{
    const struct route_sums *median =
        response != ROUTE_CLASS_TIME ? median_of(rows, n, response) : NULL;
    struct route_cell c = { .class_id = rows[0]->row.class_id,
                            .features = rows[0]->row.features,
                            .sized = true };

    for (size_t i = 0; i < n; i++) {
        const struct route_row *r = &rows[i]->row;
        const double f = response == ROUTE_CLASS_TIME ? rows[i]->decay : route_row_decay(r, tick);
        struct route_sums s = *sums_of(r, response);
        c.tries += f * ((double)r->fails + s.n);
        if (s.n <= 0) {
            continue;
        }
        if (response == ROUTE_CLASS_TIME && rows[i]->offset != 0) {
            route_shift_sums(&s, -rows[i]->offset);
        } else if (median != NULL) {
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

/* Appends a span for each class of p. Returns the measured runs in them. */
static double add_spans(const struct route_profile *p, double factor, unsigned level,
                        struct route_span spans[ROUTE_CELLS_MAX], size_t *len)
{
    double runs = 0;

    for (size_t from = 0, to = 0; from < p->len && *len < ROUTE_CELLS_MAX; from = to) {
        while (to < p->len && strcmp(p->rows[from]->row.class_id, p->rows[to]->row.class_id) == 0) {
            runs += p->rows[to++]->row.time.n;
        }
        spans[(*len)++] = (struct route_span){ .rows = &p->rows[from],
                                               .len = to - from,
                                               .tick = p->tick,
                                               .departed = p->departed,
                                               .factor = factor,
                                               .level = level };
    }
    return runs * factor;
}

static bool fit(struct route_learn *l, struct str job, uint32_t variant, unsigned absent,
                struct route_known *ret)
{
    /* Lighter cells are left out: a row's margin for rounding lets their mean have any value. */
    static const double weight_min = 1e-6;
    struct route_span spans[ROUTE_CELLS_MAX];
    struct route_cell cells[ROUTE_CELLS_MAX];
    struct route_relatives all;
    size_t spans_len = 0;
    size_t len = 0;
    double runs = 0;

    route_learn_relatives(l, job, variant, &all);
    for (unsigned i = 0; i < all.len; i++) {
        if (all.v[i].profile == NULL) {
            continue;
        }
        /* The whole job only serves as a first guess for one profile_key value. Its classes got
         * different mixes of the values, so their times do not compare. */
        if (runs > first_guess_runs && !str_eqs(job, all.v[i].profile->job->name)) {
            break;
        }
        runs += add_spans(all.v[i].profile, all.v[i].factor, i, spans, &spans_len);
    }
    route_offsets_fit(l, spans, spans_len, &ret->offsets);
    for (const struct route_span *s = spans; s < spans + spans_len; s++) {
        struct route_cell c = cell_of(s->rows, s->len, s->tick, ROUTE_CLASS_TIME);
        struct route_sums aged = { .n = 0 };
        if (c.sums.n >= weight_min) {
            route_sums_add(&aged, &c.sums, s->factor);
        }
        c.sums = aged;
        c.tries *= s->factor;
        c.level = s->level;
        cells[len] = c;
        len += c.tries > 0;
    }
    return route_posterior_make(cells, len, absent, &ret->model) == 0;
}

/* Returns the job with its model and offsets fitted, or NULL if they cannot be. */
static const struct route_known *fit_job(struct route_learn *l, struct str job, uint32_t variant,
                                         unsigned absent)
{
    struct route_known *j = map_get(&l->by_name, job);

    if (j == NULL) {
        return fit(l, job, variant, absent, &l->stranger) ? &l->stranger : NULL;
    }
    if (!j->fresh || j->model_variant != variant || j->absent != absent ||
        j->kinds_version != l->kinds_version) {
        j->fresh = fit(l, job, variant, absent, j);
        j->model_variant = variant;
        j->absent = (uint8_t)absent;
        j->kinds_version = l->kinds_version;
    }
    return j->fresh ? j : NULL;
}

const struct route_posterior *route_learn_model(struct route_learn *l, struct str job,
                                                uint32_t variant)
{
    const struct route_known *j = map_get(&l->by_name, job);

    j = fit_job(l, job, variant, j != NULL ? j->absent : 0);
    return j != NULL ? &j->model : NULL;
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
    const struct route_kind_offset *kinds; /* those of the class on which the job ran */
    size_t kinds_len;
};
struct prediction {
    const struct route_posterior *model;
    const struct route_offsets *offsets;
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
    for (size_t i = 0; i < p->offsets->kinds_len; i++) {
        if (strcmp(p->offsets->kinds[i].class_id, id) == 0 && m->kinds_len++ == 0) {
            m->kinds = &p->offsets->kinds[i];
        }
    }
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

    return us >= 1e15 ? 1000000000000000U : us >= 1 ? (uint64_t)(int64_t)(us + 0.5) : 1;
}

struct route_node *route_learn_note_kind(struct route_learn *l, struct str name, uint32_t kind)
{
    struct route_node *node = map_get(&l->by_node, name);

    if (node != NULL && kind != 0 && node->kind != kind) {
        node->kind = kind;
        l->kinds_version++;
    }
    return node;
}

/* Remembers the kinds of the candidates' nodes. nodes[i] gets the node of candidate i, or NULL. */
static void note_kinds(struct route_learn *l, const struct route_candidate *candidates, size_t len,
                       const struct route_node *nodes[NODES_AT_HAND])
{
    for (size_t i = 0; i < len; i++) {
        const struct route_node *node =
            route_learn_note_kind(l, candidates[i].node, candidates[i].kind);
        if (i < NODES_AT_HAND) {
            nodes[i] = node;
        }
    }
}

static void index_nodes(struct route_learn *l, const struct route_offsets *offsets)
{
    l->stamp++;
    for (size_t i = 0; i < offsets->nodes_len; i++) {
        struct route_node *node = offsets->nodes[i].node;
        if (node != NULL) {
            node->stamp = l->stamp;
            node->slot = i;
        }
    }
}

/* Returns the offset of a node as one of this kind, or NULL if the job has not run there. */
static const struct route_node_offset *find_node_offset(const struct route_learn *l,
                                                        const struct route_offsets *offsets,
                                                        const struct route_node *node,
                                                        const struct route_kind_offset *kind)
{
    if (node == NULL || node->stamp != l->stamp) {
        return NULL;
    }
    /* Only a node whose class has changed has an earlier entry too. */
    for (size_t i = node->slot + 1; i-- > 0;) {
        if (offsets->nodes[i].node == node && offsets->nodes[i].group == kind) {
            return &offsets->nodes[i];
        }
    }
    return NULL;
}

/* Fills in c->learned.kind and .node, and returns the sum of their offsets. */
static double read_offsets(const struct route_learn *l, const struct route_offsets *offsets,
                           const struct memo *m, const struct route_node *node,
                           struct route_candidate *c)
{
    const uint32_t wanted = node != NULL && c->kind == 0 ? node->kind : c->kind;
    size_t k = 0;

    while (k < m->kinds_len && m->kinds[k].kind != wanted) {
        k++;
    }
    if (k == m->kinds_len) {
        c->learned.kind.sharers = (uint32_t)m->kinds_len;
        return 0;
    }
    c->learned.kind = m->kinds[k].tried;
    const struct route_node_offset *own = find_node_offset(l, offsets, node, &m->kinds[k]);
    if (own != NULL) {
        c->learned.node = own->tried;
    }
    if (c->learned.node.tries < 0.5F) {
        c->learned.node.sharers = offsets->nodes_tried;
    } else if (own != NULL && own->is_in_doubt) {
        c->learned.node.sharers = offsets->nodes_in_doubt;
    }
    return m->kinds[k].offset + (own != NULL ? own->offset : 0);
}

/* Returns e to the power of `slower`, which is mostly 0 or the node's health. */
static double compute_factor(const struct route_node *node, double slower)
{
    if (slower == 0) {
        return 1;
    }
    return node != NULL && slower == node->health ? node->health_factor : route_exp(slower);
}

/* Predicts each class of the candidates, and returns the fastest. */
static struct memo predict_classes(struct prediction *p, const struct route_candidate *candidates,
                                   size_t len)
{
    struct memo fastest = { .y = { .mean = INFINITY }, .drawn = 1 };

    if (p->rng != NULL) {
        route_posterior_draw(p->model, p->rng, &p->draw);
    }
    for (size_t i = 0; i < len; i++) {
        if (candidates[i].class_id.n != 0) {
            const struct memo *m = class_predict(p, &candidates[i]);
            if (m->y.mean < fastest.y.mean) {
                fastest = *m;
            }
        }
    }
    compare_classes(p, &fastest);
    return fastest;
}

void route_learn_predict(struct route_learn *l, const struct route_query *q,
                         struct route_candidate *candidates, size_t candidates_len)
{
    const struct route_node *nodes[NODES_AT_HAND];

    note_kinds(l, candidates, candidates_len, nodes);
    const struct route_known *j = fit_job(l, q->job, q->variant, q->absent);
    if (j == NULL) {
        return;
    }
    struct prediction p = {
        .model = &j->model, .offsets = &j->offsets, .rng = q->rng, .x = route_size_x(q->size_bytes)
    };
    const struct memo fastest = predict_classes(&p, candidates, candidates_len);
    const double variant_runs = count_variant_runs(p.model);
    const double noise = sqrt(p.model->noise_var);
    const uint64_t output_bytes = predict_output_bytes(j, q->size_bytes);
    index_nodes(l, p.offsets);
    for (size_t i = 0; i < candidates_len; i++) {
        struct route_candidate *c = &candidates[i];
        if (c->class_id.n == 0) {
            continue;
        }
        const struct memo *m = class_predict(&p, c);
        const struct route_node *node =
            i < NODES_AT_HAND ? nodes[i] : map_get(&l->by_node, c->node);
        c->learned = (struct route_learned){
            .spread = m->y.sd,
            .ratio_spread = m->ratio_sd,
            .output_bytes = output_bytes,
            .noise = noise,
            .runs = p.model->n,
            .class_runs = m->seen != NULL ? m->seen->runs : 0,
            .variant_runs = variant_runs,
            .class_tries = m->tries,
            .health = route_health_of_node(l, c->node, node),
            .may_try = q->rng != NULL && j != &l->stranger && j->trial_left == 0 &&
                       (m->seen != NULL || p.model->classes < ROUTE_MODEL_CLASSES),
        };
        const double offset = read_offsets(l, p.offsets, m, node, c);
        const double seconds = m->seconds * compute_factor(node, c->learned.health + offset);
        c->learned.mean_us = to_us(seconds);
        /* Scale the mean by the random draw for this class, relative to the draw for the fastest
         * class. Only differences between classes are worth exploring; a common factor would change
         * no choice. */
        c->run_us = to_us(seconds * (m->drawn / fastest.drawn));
    }
}
