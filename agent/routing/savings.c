/* Estimates the processor time that placement has saved (savings.h). */
#include "agent/routing/savings.h"

#include <math.h>

#include "agent/routing/learn_internal.h"
#include "agent/routing/real.h"
#include "common/insist.h"

static const double ratio_max = 16;      /* no class counts as more than this many times slower */
static const double errors = 2;          /* standard errors subtracted from a slower class's cost */
static const double uncertain_max = 0.1; /* if a larger share rests on few runs, `about` is set */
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

/* One job: its model of processor time, and its runs on each class of the fleet. */
struct job {
    struct route_posterior model;
    struct {
        const struct route_row *row; /* any row of the class; NULL: the job never succeeded there */
        uint64_t runs;               /* runs that no requirement tied to certain nodes */
        double cpu_s;
    } class[ROUTE_SAVINGS_CLASSES];
    uint64_t runs;
    double cpu_s;
    double slots; /* total slots of the classes on which the job ran */
};

static void count_runs(const struct route_known *known, const struct route_fleet *f, struct job *j)
{
    for (size_t v = 0; v < known->len; v++) {
        for (size_t i = 0; i < known->profiles[v]->len; i++) {
            const struct route_row *r = &known->profiles[v]->rows[i]->row;
            const size_t k = fleet_find(f, str_of(r->class_id));
            if (k < f->len && r->cpu.n > 0) {
                j->slots += j->class[k].row == NULL ? (double)f->v[k].slots : 0;
                j->class[k].row = r;
                j->class[k].runs += r->free_runs;
                j->class[k].cpu_s += r->free_cpu_s;
                j->runs += r->free_runs;
                j->cpu_s += r->free_cpu_s;
            }
        }
    }
}

/* Returns a run's cost on class `to` divided by its cost on class `from`, at equal size. For a
 * slower class the lower bound is used: placement avoids a class whose first runs were slow by
 * chance, and that would look like a saving. */
static double cost_ratio(const struct job *j, size_t from, size_t to)
{
    const struct route_estimate d =
        route_posterior_between(&j->model, j->class[from].row, j->class[to].row);

    return route_exp(d.mean > 0 ? fmax(0, d.mean - errors * d.sd) : d.mean);
}

static void add_job(const struct route_learn *l, const struct route_known *known,
                    const struct route_fleet *f, struct route_savings *sum, double *uncertain_s)
{
    const uint32_t newest = known->profiles[known->len - 1]->variant;
    struct job j = { .runs = 0 };

    count_runs(known, f, &j);
    if (j.runs < ROUTE_SAVINGS_RUNS ||
        !route_learn_cpu_model(l, str_of(known->name), newest, &j.model)) {
        return;
    }
    sum->jobs++;
    sum->runs += j.runs;
    sum->cpu_s += j.cpu_s;
    const double mean_s = j.cpu_s / (double)j.runs;
    for (size_t from = 0; from < f->len; from++) {
        for (size_t to = 0; j.class[from].runs != 0 && to < f->len; to++) {
            if (j.class[to].row == NULL) {
                continue;
            }
            const double most =
                ratio_max * fmax(j.class[from].cpu_s, (double)j.class[from].runs * mean_s);
            const double seconds = fmin(most, j.class[from].cpu_s * cost_ratio(&j, from, to)) *
                                   (double)f->v[to].slots / j.slots;
            sum->spread_cpu_s += seconds;
            *uncertain_s += j.class[to].runs < ROUTE_SAVINGS_RUNS ? seconds : 0;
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
        /* Count only plain job names. Skip "JOB#VALUE" profiles, whose runs also count in their
         * job, and those of one-offs, which share an image but are different programs. */
        if (str_is_name(str_of(job->name))) {
            add_job(l, job, f, ret, &uncertain_s);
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
