/* Draws conclusions from the sums of advise.c, and writes them as JSON with a sentence for each. */
#include <math.h>

#include "agent/routing/advise_internal.h"

/* A class gets figures only if the jobs that ran there make this share of all processor time. */
static const double coverage_min = 0.5;
/* advise a change only if the cost ratio's low end reaches this */
static const double dearer_min = 1.1;
/* A class is retired only if the busiest hour fills no more than this share of the other nodes. */
static const double load_max = 0.8;
enum { TEXT_MAX = 2048 };

static double coverage(const struct route_cost *c, size_t k)
{
    return c->runs >= ROUTE_COST_RUNS ? 1 - c->class[k].untried.sum / c->cpu_s : 0;
}

/* Returns the price of one processor for one hour, or 0 if no node of the class has a price. */
static double price_of(const struct route_advice_class *c)
{
    return c->priced_nodes != 0 ? c->price / c->priced_processors : 0;
}

/* Returns the factor by which a quotient may be wrong, given those of its two terms. */
static double combine_factors(double a, double b)
{
    return route_exp(sqrt(route_ln(a) * route_ln(a) + route_ln(b) * route_ln(b)));
}

/* Computes the time on class k divided by that on `other`, times `factor`, with its 95 %
 * interval. Returns false if too little ran on either. */
static bool time_ratio(const struct route_cost *c, size_t k, size_t other, double factor,
                       struct route_range *ret)
{
    if (coverage(c, k) < coverage_min || coverage(c, other) < coverage_min) {
        return false;
    }
    const struct route_range here = route_cost_on(c, k);
    const struct route_range there = route_cost_on(c, other);
    const double value = factor * here.value / there.value;
    *ret = (struct route_range){ value, value, value };
    if (k != other) {
        ret->low /= combine_factors(here.value / here.low, there.high / there.value);
        ret->high *= combine_factors(here.high / here.value, there.value / there.low);
    }
    return true;
}

static bool cost_ratio(const struct route_advice *a, size_t k, size_t other,
                       struct route_range *ret)
{
    const double here = price_of(&a->class[k]);
    const double there = price_of(&a->class[other]);

    return here > 0 && there > 0 && time_ratio(&a->held, k, other, here / there, ret);
}

/* May the jobs cost clearly more on some nodes of the class than on others? Then its mean says
 * nothing about the node that a user would add or retire. Kinds share the processor's model, so
 * they matter only to jobs that hold more, such as a card. */
static bool is_mixed(const struct route_advice *a, size_t k)
{
    const struct route_advice_class *c = &a->class[k];

    return c->most_price > dearer_min * c->least_price ||
           (c->has_several_kinds && a->held_more_s > (dearer_min - 1) * a->held.cpu_s);
}

/* Returns the cost on class k divided by the cost on `other`, or 0 unless k is clearly more
 * expensive. */
static double dearer(const struct route_advice *a, size_t k, size_t other)
{
    struct route_range r;

    if (is_mixed(a, k) || is_mixed(a, other)) {
        return 0;
    }
    return cost_ratio(a, k, other, &r) && r.low >= dearer_min ? r.value : 0;
}

static void ratio_to_json(struct json_w *w, const char *key, const struct route_range *r)
{
    json_kv_obj(w, key);
    json_kv_real(w, "value", r->value, 3);
    json_kv_real(w, "low", r->low, 3);
    json_kv_real(w, "high", r->high, 3);
    json_w_end(w);
}

/* ---- classes ---- */

/* Chooses the busiest class that has figures. Returns a->classes if there is none. */
static size_t reference_of(const struct route_advice *a)
{
    size_t best = a->classes;

    for (size_t k = 0; k < a->classes; k++) {
        if (coverage(&a->cost, k) >= coverage_min &&
            (best == a->classes || a->cost.class[k].cpu_s > a->cost.class[best].cpu_s)) {
            best = k;
        }
    }
    return best;
}

/* Writes one class. Returns false if it has too few runs to be compared with the reference. */
static bool class_to_json(const struct route_advice *a, size_t k, size_t reference,
                          struct json_w *w)
{
    const struct route_advice_class *c = &a->class[k];
    struct route_range r;
    const bool known = reference < a->classes && time_ratio(&a->cost, k, reference, 1, &r);

    json_w_obj(w);
    json_kv_cstr(w, "class", c->id);
    json_kv_str(w, "brand", c->first->brand);
    json_kv_str(w, "node", c->first->name);
    json_kv_u64(w, "nodes", c->nodes);
    json_kv_real(w, "processors", c->processors, 3);
    if (price_of(c) > 0) {
        json_kv_real(w, "processor_price", price_of(c), 6);
    }
    if (known) {
        const double run_s = route_cost_on(&a->cost, k).value / (double)a->cost.runs;
        json_kv_real(w, "coverage", coverage(&a->cost, k), 3);
        json_kv_real(w, "cpu_seconds", run_s, 6);
        ratio_to_json(w, "cpu_ratio", &r);
        if (price_of(c) > 0 && coverage(&a->held, k) >= coverage_min) {
            const double held_s = route_cost_on(&a->held, k).value / (double)a->held.runs;
            json_kv_real(w, "cost_per_1000_runs", 1000 * held_s / 3600 * price_of(c), 9);
        }
        if (cost_ratio(a, k, reference, &r)) {
            ratio_to_json(w, "cost_ratio", &r);
        }
    }
    json_w_end(w);
    return known;
}

/* ---- changes ---- */

enum action { ADD, KEEP, RETIRE }; /* of several that apply to a class, the last is advised */

struct change {
    enum action action;
    size_t other;  /* the class to compare with */
    double factor; /* between the two costs; 0: nothing is advised */
    bool checked;  /* `load` is set */
    double load;   /* on the nodes that remain without this class and the retired dearer classes */
};

static void change_to_json(const struct route_advice *a, size_t k, const struct change *c,
                           struct json_w *w)
{
    const enum action action = c->action;
    const size_t other = c->other;
    static const struct {
        const char *name, *words;
    } actions[] = { [ADD] = { "add", "To grow, add" },
                    [RETIRE] = { "retire", "Retire or replace" },
                    [KEEP] = { "keep", "Keep" } };
    const struct route_advice_pair *p = &a->pair[k][other];
    AUTO_BUF struct buf text = BUF_INIT(TEXT_MAX);
    struct route_range r = { .value = 0 };

    (void)cost_ratio(a, k, other, &r);
    (void)buf_addf(&text,
                   "%s nodes like %.*s: the jobs cost %.2f times as much there (%.2f to %.2f) as "
                   "on nodes like %.*s",
                   actions[action].words, STR_ARG(a->class[k].first->name), r.value, r.low, r.high,
                   STR_ARG(a->class[other].first->name));
    json_w_obj(w);
    json_kv_cstr(w, "action", actions[action].name);
    json_kv_cstr(w, "class", a->class[k].id);
    json_kv_cstr(w, "against", a->class[other].id);
    ratio_to_json(w, "cost_ratio", &r);
    if (c->checked) {
        json_kv_real(w, "remaining_load", c->load, 3);
        (void)buf_addf(&text, ", %s the remaining nodes would be %.0f %% full in the busiest hour",
                       action == KEEP ? "but" : "and", 100 * c->load);
    } else if (action == KEEP) {
        json_kv_cstr(w, "needed_by", p->first_stranded);
        (void)buf_addf(&text, ", but the job %s", p->first_stranded);
        if (p->stranded > 1) {
            (void)buf_addf(&text, " and %llu more", (unsigned long long)p->stranded - 1);
        }
        (void)buf_adds(&text, " cannot move to those");
    }
    (void)buf_addc(&text, '.');
    json_kv_str(w, "text", buf_str(&text));
    json_w_end(w);
}

static struct change choose_change(const struct route_advice *a, size_t k)
{
    struct change best = { .action = ADD };

    for (size_t other = 0; other < a->classes; other++) {
        struct change c = { .action = a->pair[k][other].stranded != 0 ? KEEP : RETIRE,
                            .other = other,
                            .factor = dearer(a, k, other) };
        if (c.factor <= 0) {
            c.action = ADD;
            c.factor = dearer(a, other, k);
        }
        if (c.action > best.action || (c.action == best.action && c.factor > best.factor)) {
            best = c;
        }
    }
    return best;
}

static struct change *find_dearest_unchecked(struct change *changes, size_t len)
{
    struct change *dearest = NULL;

    for (struct change *c = changes; c < changes + len; c++) {
        if (c->action == RETIRE && !c->checked &&
            (dearest == NULL || c->factor > dearest->factor)) {
            dearest = c;
        }
    }
    return dearest;
}

/* Retires the dearest classes first, and keeps those that the load needs. So all of the advice can
 * be followed at once. */
static void changes_to_json(const struct route_advice *a, struct json_w *w)
{
    struct change changes[ROUTE_ADVICE_CLASSES] = { { .action = ADD } };
    struct change *c;
    double capacity = 0;

    for (size_t k = 0; a->cost.jobs != 0 && k < a->classes; k++) {
        changes[k] = choose_change(a, k);
        capacity += route_advice_capacity(a, k);
    }
    while ((c = find_dearest_unchecked(changes, a->classes)) != NULL) {
        const double remaining = capacity - route_advice_capacity(a, (size_t)(c - changes));
        c->checked = true;
        c->load = a->peak_runs / fmax(remaining, 0.001);
        if (c->load > load_max) {
            c->action = KEEP;
        } else {
            capacity = remaining;
        }
    }
    json_kv_arr(w, "changes");
    for (size_t k = 0; k < a->classes; k++) {
        if (changes[k].factor > 0) {
            change_to_json(a, k, &changes[k], w);
        }
    }
    json_w_end(w);
}

/* ---- oversized jobs, and notes ---- */

static void oversized_to_json(const struct route_oversized *o, struct json_w *w)
{
    const double mib = 1024 * 1024;
    /* The chance that a run uses more than o->used: at least the quantile's own 1 % or 5 %. With
     * few runs it is more, as the next run exceeds the largest of n with a probability of 1 / (n +
     * 1). */
    const double exceeded = fmax(o->memory ? 0.01 : 0.05, 1 / (o->runs + 1));
    AUTO_BUF struct buf text = BUF_INIT(TEXT_MAX);

    if (o->memory) {
        (void)buf_addf(&text, "%s asks for %.0f MiB of memory and uses up to %.0f MiB", o->job,
                       o->asked / mib, ceil(o->used / mib));
    } else {
        (void)buf_addf(&text, "%s asks for %g cpus and keeps up to %.2f busy", o->job, o->asked,
                       o->used);
    }
    (void)buf_addf(&text, " (by %.0f recent runs; 1 run in %.0f may use more).", o->runs,
                   1 / exceeded);
    json_w_obj(w);
    json_kv_cstr(w, "job", o->job);
    json_kv_cstr(w, "field", o->memory ? "memory" : "cpus");
    json_kv_real(w, "asked", o->asked, o->memory ? 0 : 3);
    json_kv_real(w, "used", o->used, o->memory ? 0 : 3);
    json_kv_real(w, "exceeded", exceeded, 3);
    json_kv_u64(w, "runs", (uint64_t)llround(o->runs));
    json_kv_str(w, "text", buf_str(&text));
    json_w_end(w);
}

static void note_count(struct json_w *w, const char *what, uint64_t count, const char *then)
{
    AUTO_BUF struct buf text = BUF_INIT(TEXT_MAX);

    if (count != 0) {
        (void)buf_addf(&text, "%s: %llu.%s", what, (unsigned long long)count, then);
        json_w_str(w, buf_str(&text));
    }
}

static void notes_to_json(const struct route_advice *a, uint64_t unknown, struct json_w *w)
{
    uint64_t unpriced = 0;
    uint64_t mixed = 0;

    for (size_t k = 0; k < a->classes; k++) {
        unpriced += a->class[k].nodes - a->class[k].priced_nodes;
        mixed += a->class[k].priced_nodes != 0 && is_mixed(a, k);
    }
    json_kv_arr(w, "notes");
    if (a->cost.runs < ROUTE_COST_RUNS) {
        json_w_str(w, STR("There are too few runs yet to compare node classes."));
    } else {
        note_count(w, "Classes on which the jobs ran too seldom to tell", unknown, "");
    }
    note_count(w, "Classes whose nodes differ in kind or price", mixed,
               " Their figures are means, so they get no advice; 'agent scale' compares pools.");
    note_count(w, "Nodes without a price", unpriced,
               " To compare costs, set node.price on each to its money or watts for an hour.");
    note_count(w, "Nodes left out because there are too many classes", a->nodes_left_out, "");
    note_count(w, "Oversized jobs left out because the list is full", a->oversized_left_out, "");
    json_w_end(w);
}

void route_advice_to_json(const struct route_advice *a, struct json_w *w)
{
    const size_t reference = reference_of(a);
    uint64_t unknown = 0;

    json_w_obj(w);
    json_kv_u64(w, "jobs", a->cost.jobs);
    json_kv_u64(w, "runs", a->cost.runs);
    if (reference < a->classes) {
        json_kv_cstr(w, "reference", a->class[reference].id);
    }
    json_kv_arr(w, "classes");
    for (size_t k = 0; k < a->classes; k++) {
        unknown += !class_to_json(a, k, reference, w);
    }
    json_w_end(w);
    json_kv_u64(w, "nodes_left_out", a->nodes_left_out);
    changes_to_json(a, w);
    json_kv_arr(w, "oversized");
    for (size_t i = 0; i < a->oversized_len; i++) {
        oversized_to_json(&a->oversized[i], w);
    }
    json_w_end(w);
    json_kv_u64(w, "oversized_left_out", a->oversized_left_out);
    notes_to_json(a, unknown, w);
    json_w_end(w);
}
