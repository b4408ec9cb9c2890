#include "agent/routing/savings.h"

#include <math.h>

#include "agent/routing/learn_internal.h"
#include "agent/routing/real.h"
#include "common/insist.h"

static const double ratio_max = 16; /* no class counts as more than so much slower */
static const double errors = 1.5; /* standard errors that are taken off what a slower class costs */
static const double uncertain_max = 0.1; /* of spread_cpu_s; beyond it the figure is "about" */
static const double shown_min = 0.05;

static size_t fleet_find(const struct route_fleet *f, struct str class_id)
{
    size_t i = 0;

    while (i < f->len && !str_eqs(class_id, f->v[i].class_id)) {
        i++;
    }
    return i;
}

void route_fleet_add(struct route_fleet *f, struct str class_id, uint64_t slots)
{
    size_t i = fleet_find(f, class_id);

    if (slots == 0 || i == ARRAY_LEN(f->v)) {
        return;
    }
    if (i < f->len || str_copy(f->v[i].class_id, sizeof f->v[i].class_id, class_id) == 0) {
        f->v[i].slots += slots;
        f->len += i == f->len;
    }
}

/* The runs of one job on one class, or on all. */
struct usage {
    uint64_t runs;
    double weight, cpu_s;    /* decayed to the job's newest run */
    double evidence;         /* so many runs stand behind the mean, however old they are */
    double squares, freedom; /* of ln(seconds) about each node's own mean */
};

static void usage_add(struct usage *u, const struct route_row *r, double decay)
{
    u->runs += r->runs;
    u->weight += decay * (double)r->weight;
    u->cpu_s += decay * (double)r->cpu_s;
    u->evidence += (double)r->weight;
    if (r->n > 1) {
        u->squares += fmax(0, r->square - r->sum * r->sum / r->n);
        u->freedom += r->n - 1;
    }
}

/* What a run costs on a class. Placement avoids a class whose first runs were slow by chance, and
 * that would look like a saving: so a slower class counts by what it costs at least. */
static double cost_on(const struct usage *class, const struct usage *all)
{
    const double job_mean = all->cpu_s / all->weight;
    const double mean = class->cpu_s / class->weight;
    const double variance = all->freedom > 0 ? all->squares / all->freedom : 1;
    const double error = sqrt((route_exp(variance) - 1) / class->evidence);

    if (mean <= job_mean) {
        return mean;
    }
    return fmax(job_mean, fmin(mean * route_exp(-errors * error), job_mean * ratio_max));
}

static void add_job(const struct route_profile *p, const struct route_fleet *f,
                    struct route_savings *sum, double *uncertain_s)
{
    const uint64_t tick = route_profile_tick(p);
    struct usage by_class[ROUTE_SAVINGS_CLASSES] = { { 0 } };
    struct usage all = { 0 };
    double slots = 0;

    for (size_t i = 0; i < p->len; i++) {
        const struct route_row *r = &p->rows[i]->row;
        size_t k = fleet_find(f, str_of(r->class_id));
        if (k < f->len && r->weight > 0) {
            double decay = route_decay(tick > r->tick ? tick - r->tick : 0);
            slots += by_class[k].weight > 0 ? 0 : (double)f->v[k].slots;
            usage_add(&by_class[k], r, decay);
            usage_add(&all, r, decay);
        }
    }
    if (all.runs < ROUTE_SAVINGS_RUNS || all.cpu_s <= 0) {
        return;
    }
    sum->jobs++;
    sum->runs += all.runs;
    sum->cpu_s += (double)all.runs * all.cpu_s / all.weight;
    for (size_t k = 0; k < f->len; k++) {
        if (by_class[k].weight > 0) {
            double runs = (double)all.runs * (double)f->v[k].slots / slots;
            double seconds = runs * cost_on(&by_class[k], &all);
            sum->spread_cpu_s += seconds;
            *uncertain_s += by_class[k].runs < ROUTE_SAVINGS_RUNS ? seconds : 0;
        }
    }
}

void route_savings_of(const struct route_learn *l, const struct route_fleet *f,
                      struct route_savings *ret)
{
    double uncertain_s = 0;

    *ret = (struct route_savings){ .jobs = 0 };
    for (size_t i = 0; f->len > 1 && i < l->jobs_len; i++) {
        const struct route_known *job = l->jobs[i];
        /* A part's runs are in its job's, too; the one-offs of an image are different programs. */
        if (job->len != 0 && str_is_name(str_of(job->name))) {
            add_job(job->profiles[job->len - 1], f, ret, &uncertain_s);
        }
    }
    ret->about = uncertain_s > uncertain_max * ret->spread_cpu_s;
}

double route_savings_share(const struct route_savings *s)
{
    double share = s->spread_cpu_s > 0 ? 1 - s->cpu_s / s->spread_cpu_s : 0;

    return share >= shown_min ? share : 0;
}

void route_savings_to_json(const struct route_savings *s, struct json_w *w)
{
    if (route_savings_share(s) <= 0) {
        json_w_null(w);
        return;
    }
    json_w_obj(w);
    json_kv_real(w, "share", route_savings_share(s), 3);
    json_kv_bool(w, "about", s->about);
    json_kv_real(w, "cpu_seconds", s->cpu_s, 3);
    json_kv_real(w, "spread_cpu_seconds", s->spread_cpu_s, 3);
    json_kv_u64(w, "jobs", s->jobs);
    json_kv_u64(w, "runs", s->runs);
    json_w_end(w);
}
