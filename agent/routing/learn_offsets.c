/*
 * Finds how much longer than its class a job takes on each kind of machine, and on each node.
 *
 * Most nodes of a kind are alike, and a few differ much. So a difference counts only if chance does
 * not explain it, and then nearly in full. Nodes that are alike get exactly the same prediction,
 * and their runs count together.
 */
#include <math.h>
#include <string.h>

#include "agent/routing/learn_internal.h"
#include "common/insist.h"
#include "common/mem.h"

/* A difference counts from so many standard errors on. */
static const double kind_sds = 2;
static const double node_sds = 3;
/* Standard deviations of ln(time) that more runs do not reduce: */
static const double alike_sd = 0.04;    /* between nodes that count as alike */
static const double variant_sd = 0.1;   /* of a node's offset between two variants */
static const double unlinked_sd = 0.25; /* between two variants that share no node */
static const double slope_sd = 0.2;     /* for each unit of route_size_x() from the usual size */
/* A node that seems so much faster than its kind is worth another run, although that may be
 * chance. */
static const double promising = 0.15;
static const double weight_min = 1e-6;
enum { MEDIAN_MAX = 256 };

/* ---- how the runs scatter ---- */

struct scatter {
    double xx, xy, yy, freedom;
};

struct fitting {
    struct route_offsets *out;
    uint64_t *stamp;
    double mean_x, slope, slope_var, noise_var;
    size_t first; /* the index in out->nodes at which the present class begins */
};

static void add_scatter(struct scatter *to, const struct route_sums *s, double factor)
{
    if (s->n * factor > weight_min) {
        const double per_run = 1 / s->n;
        to->xx += factor * (s->xx - s->x * s->x * per_run);
        to->xy += factor * (s->xy - s->x * s->y * per_run);
        to->yy += factor * (s->yy - s->y * s->y * per_run);
        to->freedom += s->n * factor > 1 ? s->n * factor - 1 : 0;
    }
}

static double sum_squares(const struct scatter *s, double slope)
{
    return fmax(0, s->yy - 2 * slope * s->xy + slope * slope * s->xx);
}

static bool is_of_span(const struct route_departed *d, const struct route_span *s)
{
    return d->time.n > 0 && strcmp(d->class_id, s->rows[0]->row.class_id) == 0;
}

static double decay_since(uint64_t then, uint64_t tick)
{
    return route_decay(tick > then ? tick - then : 0);
}

/* A fold mixes kinds, so the times that were kept of each kind stand in for its scatter. */
static void add_departed_scatter(struct scatter *to, const struct route_span *s)
{
    for (const struct route_departed *d = s->departed; d < s->departed + ROUTE_DEPARTED_MAX; d++) {
        if (is_of_span(d, s)) {
            add_scatter(to, &d->time, decay_since(d->tick, s->tick) * s->factor);
        }
    }
}

/* The runs of one node show the noise and the effect of size, whatever the nodes' offsets are.
 * While each node has few runs, those of a whole class have to stand in. */
static void fit_scatter(const struct route_span *spans, size_t len, struct fitting *f)
{
    static const double guess_var = 0.09, guess_runs = 5, class_runs = 3, class_share = 0.2;
    static const double guess_slope = 0.5, guess_xx = 0.36;
    struct scatter nodes = { .freedom = 0 };
    struct scatter classes = { .freedom = 0 };
    struct route_sums all = { .n = 0 };

    for (const struct route_span *s = spans; s < spans + len; s++) {
        struct route_sums class = { .n = 0 };
        for (size_t i = 0; i < s->len; i++) {
            struct route_entry *e = s->rows[i];
            e->decay = route_row_decay(&e->row, s->tick);
            if (e->row.sized) {
                route_sums_add(&class, &e->row.time, e->decay * s->factor);
            }
            if (e->row.sized && e->fold == NULL) {
                add_scatter(&nodes, &e->row.time, e->decay * s->factor);
            }
        }
        add_departed_scatter(&nodes, s);
        add_scatter(&classes, &class, 1);
        route_sums_add(&all, &class, 1);
    }
    const double xx = fmax(0, nodes.xx + class_share * (classes.xx - nodes.xx)) + guess_xx;
    const double xy = nodes.xy + class_share * (classes.xy - nodes.xy) + guess_xx * guess_slope;
    f->mean_x = all.n > weight_min ? all.x / all.n : 0;
    f->slope = xy / xx;
    const double class_var =
        (guess_runs * guess_var + sum_squares(&classes, f->slope)) / (guess_runs + classes.freedom);
    f->noise_var =
        (class_runs * class_var + sum_squares(&nodes, f->slope)) / (class_runs + nodes.freedom);
    f->slope_var = f->noise_var / xx + slope_sd * slope_sd;
}

/* ---- each node's mean, over the variants ---- */

/* Returns the row's mean ln(seconds) at the job's usual size. Its weight is 0 if it has no time. */
static struct route_mean read_mean(const struct fitting *f, const struct route_sums *time,
                                   bool is_sized, double factor, double extra_var)
{
    if (time->n * factor <= weight_min) {
        return (struct route_mean){ .weight = 0 };
    }
    const double dx = is_sized ? time->x / time->n - f->mean_x : 0;
    return (struct route_mean){
        .y = time->y / time->n - f->slope * dx,
        .weight = 1 / (f->noise_var / (time->n * factor) + dx * dx * f->slope_var + extra_var),
    };
}

static void add_mean(struct route_mean *to, double y, double weight)
{
    if (weight > 0) {
        to->weight += weight;
        to->y += (y - to->y) * weight / to->weight;
    }
}

static struct route_node_offset *find_node(const struct fitting *f, const struct route_node *node)
{
    return node->stamp == *f->stamp ? &f->out->nodes[node->slot] : NULL;
}

static struct route_node_offset *add_node(struct fitting *f, struct route_node *node, uint32_t kind)
{
    if (node != NULL) {
        node->stamp = *f->stamp;
        node->slot = f->out->nodes_len;
    }
    struct route_node_offset *o = &f->out->nodes[f->out->nodes_len++];
    *o = (struct route_node_offset){ .node = node, .kind = kind };
    return o;
}

/* Returns how much longer the span's variant takes than the earlier spans of its class, on the
 * nodes that they share. */
static struct route_mean compare_variant(const struct fitting *f, const struct route_span *s)
{
    struct route_mean gap = { .weight = 0 };

    for (size_t i = 0; i < s->len; i++) {
        const struct route_entry *e = s->rows[i];
        const struct route_node_offset *o = find_node(f, e->node);
        if (o != NULL && o->mean.weight > 0) {
            const struct route_mean m = read_mean(f, &e->row.time, e->row.sized, e->decay, 0);
            add_mean(&gap, m.y - o->mean.y,
                     m.weight * o->mean.weight / (m.weight + o->mean.weight));
        }
    }
    return gap;
}

static bool has_time(const struct fitting *f)
{
    for (size_t i = f->first; i < f->out->nodes_len; i++) {
        if (f->out->nodes[i].mean.weight > 0) {
            return true;
        }
    }
    return false;
}

/* Adds one variant's rows to the nodes of their class. *level is how much longer the variant before
 * took than the first, and is updated. */
static void add_span(struct fitting *f, const struct route_span *s, double *level)
{
    const bool is_first = !has_time(f);
    const struct route_mean gap = is_first ? (struct route_mean){ 0, 0 } : compare_variant(f, s);
    const bool is_linked = is_first || gap.weight > 0;
    double extra_var = s->level != 0 ? variant_sd * variant_sd : 0;

    *level = gap.weight > 0 ? gap.y : *level;
    extra_var += is_linked ? 0 : unlinked_sd * unlinked_sd;
    /* An edit may have made the job a hundred times slower, and no node is to blame for that. */
    const double factor = is_linked || s->level != 0 ? s->factor : 0;
    for (size_t i = 0; i < s->len; i++) {
        const struct route_entry *e = s->rows[i];
        const struct route_row *r = &e->row;
        const struct route_mean m = read_mean(f, &r->time, r->sized, e->decay * factor, extra_var);
        const double tries = e->decay * (r->time.n + (double)r->fails);
        struct route_node_offset *o = find_node(f, e->node);
        o = o != NULL ? o : add_node(f, e->node, e->node->kind);
        add_mean(&o->mean, m.y - *level, m.weight);
        o->tried.runs += (float)(e->decay * s->factor * r->time.n);
        o->tried.tries += (float)(s->level == 0 ? tries : s->factor * fmin(tries, 1));
    }
    for (const struct route_departed *d = s->departed; d < s->departed + ROUTE_DEPARTED_MAX; d++) {
        if (is_of_span(d, s)) {
            const double decay = decay_since(d->tick, s->tick);
            const struct route_mean m = read_mean(f, &d->time, true, decay * factor, extra_var);
            struct route_node_offset *o = add_node(f, NULL, d->kind);
            add_mean(&o->mean, m.y - *level, m.weight);
            o->tried.runs = o->tried.tries = (float)(decay * s->factor * d->time.n);
        }
    }
}

/* ---- offsets ---- */

struct means {
    size_t len;
    struct route_mean v[MEDIAN_MAX]; /* ascending */
};

static void insert_mean(struct means *all, struct route_mean m)
{
    size_t at = all->len;

    if (m.weight <= 0 || at == MEDIAN_MAX) {
        return;
    }
    for (all->len++; at > 0 && all->v[at - 1].y > m.y; at--) {
        all->v[at] = all->v[at - 1];
    }
    all->v[at] = m;
}

/* A shortcut for most nodes: is the distance too small to count, however many runs there are? */
static bool is_negligible(double distance, double sds)
{
    return fabs(distance) <= sds * alike_sd;
}

static double sum_variances(struct route_mean a, struct route_mean b)
{
    return 1 / a.weight + 1 / b.weight + alike_sd * alike_sd;
}

/* Returns the mean of the members that do not differ from the median, which is the lower one for an
 * even number. */
static struct route_mean find_centre(const struct means *all, double sds)
{
    double sum = 0;
    double weight = 0;

    for (const struct route_mean *m = all->v; m < all->v + all->len; m++) {
        const struct route_mean median = all->v[(all->len - 1) / 2];
        const double distance = m->y - median.y;
        if (is_negligible(distance, sds) ||
            distance * distance <= sds * sds * sum_variances(*m, median)) {
            sum += m->weight * m->y;
            weight += m->weight;
        }
    }
    return (struct route_mean){ weight > 0 ? sum / weight : 0, weight };
}

/* Returns m's distance from the centre: nothing of it up to `sds` standard errors, and 94 % at
 * twice as many. */
static double shrink_distance(struct route_mean m, struct route_mean centre, double sds)
{
    const double distance = m.y - centre.y;

    if (m.weight <= 0 || centre.weight <= 0 || is_negligible(distance, sds)) {
        return 0;
    }
    const double least = sds * sds * sum_variances(m, centre);
    if (distance * distance <= least) {
        return 0;
    }
    const double chance = least / (distance * distance);
    return distance * (1 - chance * chance);
}

static bool is_promising(struct route_mean m, struct route_mean centre)
{
    const double gain = centre.y - m.y;

    return m.weight > 0 && gain > promising && gain * gain > 1 / m.weight;
}

/* Compares the nodes of the kind of nodes[from], which is the first of them. */
static void fit_kind(struct fitting *f, const char *class_id, size_t from)
{
    struct route_offsets *out = f->out;
    struct route_node_offset *const end = out->nodes + out->nodes_len;
    struct route_kind_offset *k = &out->kinds[out->kinds_len++];
    struct means all;

    all.len = 0;
    *k = (struct route_kind_offset){ .class_id = class_id, .kind = out->nodes[from].kind };
    for (struct route_node_offset *o = &out->nodes[from]; o < end; o++) {
        if (o->kind == k->kind) {
            o->group = k;
            insert_mean(&all, o->mean);
            k->tried.runs += o->tried.runs;
            k->tried.tries += o->tried.tries;
        }
    }
    k->mean = find_centre(&all, node_sds);
    for (struct route_node_offset *o = &out->nodes[from]; o < end; o++) {
        if (o->group == k && o->node != NULL) {
            o->offset = shrink_distance(o->mean, k->mean, node_sds);
            o->is_in_doubt = o->offset > 0 || (all.len > 1 && is_promising(o->mean, k->mean));
            out->nodes_in_doubt += o->is_in_doubt;
            out->nodes_tried += o->tried.tries >= 0.5F;
        }
    }
}

static bool is_same_class(const struct route_span *a, const struct route_span *b)
{
    return strcmp(a->rows[0]->row.class_id, b->rows[0]->row.class_id) == 0;
}

/* Fits the class of spans[last], which is the oldest span of that class. */
static void fit_class(struct fitting *f, struct route_span *spans, size_t last)
{
    struct route_offsets *out = f->out;
    struct route_kind_offset *const kinds = &out->kinds[out->kinds_len];
    struct means all;
    double level = 0;

    ++*f->stamp;
    f->first = out->nodes_len;
    for (size_t i = last + 1; i-- > 0;) {
        if (spans[i].class_of == 0 && is_same_class(&spans[i], &spans[last])) {
            spans[i].class_of = last + 1;
            add_span(f, &spans[i], &level);
        }
    }
    all.len = 0;
    for (size_t i = f->first; i < out->nodes_len; i++) {
        if (out->nodes[i].group == NULL) {
            fit_kind(f, spans[last].rows[0]->row.class_id, i);
            insert_mean(&all, out->kinds[out->kinds_len - 1].mean);
        }
    }
    const struct route_mean centre = find_centre(&all, kind_sds);
    for (struct route_kind_offset *k = kinds; k < out->kinds + out->kinds_len; k++) {
        k->offset = shrink_distance(k->mean, centre, kind_sds);
        k->tried.sharers = (uint32_t)(out->kinds + out->kinds_len - kinds - 1);
    }
    for (const struct route_span *s = spans; s <= spans + last; s++) {
        for (size_t i = 0; s->class_of == last + 1 && i < s->len; i++) {
            const struct route_node_offset *o = find_node(f, s->rows[i]->node);
            INSIST(o != NULL); /* add_span() has added the node of each row */
            s->rows[i]->offset = o->group->offset + o->offset;
        }
    }
}

void route_offsets_release(struct route_offsets *o)
{
    mem_free(o->nodes);
    mem_free(o->kinds);
    *o = (struct route_offsets){ .cap = 0 };
}

void route_offsets_fit(struct route_learn *l, struct route_span *spans, size_t len,
                       struct route_offsets *out)
{
    struct fitting f = { .out = out, .stamp = &l->stamp };
    size_t most = 1; /* so that a job without rows has arrays too */

    for (const struct route_span *s = spans; s < spans + len; s++) {
        most += s->len;
        for (size_t i = 0; i < ROUTE_DEPARTED_MAX && s->departed[i].time.n > 0; i++) {
            most++;
        }
    }
    if (out->nodes == NULL || most > out->cap) {
        route_offsets_release(out);
        out->nodes = mem_calloc(most, sizeof *out->nodes);
        out->kinds = mem_calloc(most, sizeof *out->kinds);
        out->cap = most;
    }
    out->nodes_len = out->kinds_len = 0;
    out->nodes_tried = out->nodes_in_doubt = 0;
    fit_scatter(spans, len, &f);
    for (size_t i = len; i-- > 0;) {
        if (spans[i].class_of == 0) {
            fit_class(&f, spans, i);
        }
    }
}

void route_offsets_keep_departed(const struct route_entry *e)
{
    struct route_profile *p = e->profile;
    struct route_departed *to = &p->departed[0];

    if (e->node->kind == 0 || !e->row.sized || e->row.time.n <= weight_min) {
        return;
    }
    for (struct route_departed *d = p->departed; d < p->departed + ROUTE_DEPARTED_MAX; d++) {
        if (d->time.n <= 0 ||
            (d->kind == e->node->kind && strcmp(d->class_id, e->row.class_id) == 0)) {
            to = d;
            break;
        }
        to = d->tick < to->tick ? d : to;
    }
    struct route_departed sum = { .kind = e->node->kind, .tick = p->tick };
    memcpy(sum.class_id, e->row.class_id, sizeof sum.class_id);
    if (to->kind == sum.kind && strcmp(to->class_id, sum.class_id) == 0) {
        route_sums_add(&sum.time, &to->time, decay_since(to->tick, p->tick));
    }
    route_sums_add(&sum.time, &e->row.time, route_row_decay(&e->row, p->tick));
    *to = sum;
}
