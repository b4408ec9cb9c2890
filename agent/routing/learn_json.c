/* Writes a job's profile as JSON for the API (learn_json.h). */
#include "agent/routing/learn_json.h"

#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/routing/learn_internal.h"
#include "agent/routing/slower.h"

static double per(double sum, double weight)
{
    return weight > 0 ? sum / weight : 0;
}

static void features_to_json(struct json_w *w, const struct route_features *f)
{
    static const struct {
        const char *name;
        uint8_t bit;
    } bits[] = { { "aes", ROUTE_HAS_AES },
                 { "sha", ROUTE_HAS_SHA },
                 { "avx512", ROUTE_HAS_AVX512 },
                 { "avx2", ROUTE_HAS_AVX2 } };

    json_kv_obj(w, "features");
    for (size_t i = 0; i < sizeof bits / sizeof bits[0]; i++) {
        json_kv_bool(w, bits[i].name, (f->bits & bits[i].bit) != 0);
    }
    json_kv_real(w, "llc_mib", (double)f->llc_mib, 2);
    json_kv_real(w, "ghz", (double)f->ghz, 2);
    json_w_end(w);
}

static void nodes_to_json(struct json_w *w, const struct route_profile *p, const char *class_id)
{
    double cpu = 0;
    double weight = 0;
    double fails = 0;
    uint64_t illegal = 0;

    json_kv_arr(w, "nodes");
    for (size_t i = 0; i < p->len; i++) {
        const struct route_row *r = &p->rows[i]->row;
        if (strcmp(r->class_id, class_id) != 0) {
            continue;
        }
        double f = route_row_decay(r, p->tick);
        cpu += f * (double)r->cpu_s;
        weight += f * (double)r->weight;
        fails += f * (double)r->fails;
        illegal += r->illegal;
        json_w_obj(w);
        json_kv_cstr(w, "node", r->origin);
        json_kv_u64(w, "runs", r->runs);
        json_kv_real(w, "seen_seconds", r->time.n > 0 ? route_exp(r->time.y / r->time.n) : 0, 6);
        json_kv_real(w, "failures", f * (double)r->fails, 2);
        json_kv_u64(w, "failures_in_a_row", r->streak);
        json_w_end(w);
    }
    json_w_end(w);
    if (weight > 0) {
        json_kv_real(w, "cpu_seconds", per(cpu, weight), 6);
    }
    json_kv_real(w, "failures", fails, 1);
    json_kv_u64(w, "illegal_instructions", illegal);
}

/* Writes the job's attempts on a class without decay, as route_learn_newest() counts them. */
static void write_run_counts(struct json_w *w, const struct route_known *job, const char *class_id)
{
    const uint32_t revision = job->profiles[job->len - 1]->revision;
    uint64_t newest = 0;
    uint64_t all = 0;

    for (size_t i = 0; i < job->len; i++) {
        const struct route_profile *p = job->profiles[i];
        for (size_t k = 0; k < p->len; k++) {
            const struct route_row *r = &p->rows[k]->row;
            if (strcmp(r->class_id, class_id) == 0) {
                all += r->runs;
                newest += p->revision == revision ? r->runs : 0;
            }
        }
    }
    json_kv_u64(w, "revision_runs", newest);
    json_kv_u64(w, "earlier_runs", all - newest);
}

/* Writes the entry of "classes" for one node class, from its measurements c. p is the profile that
 * c was summed from. */
static void class_to_json(struct json_w *w, const struct route_learn *l,
                          const struct route_posterior *m, const struct route_cell *c,
                          const struct route_profile *p, const struct route_brands *brands)
{
    const struct route_model_class *seen = m != NULL ? route_posterior_class(m, c->class_id) : NULL;

    json_w_obj(w);
    json_kv_cstr(w, "class", c->class_id);
    for (size_t i = 0; brands != NULL && i < brands->len; i++) {
        if (strcmp(brands->v[i].class_id, c->class_id) == 0) {
            json_kv_cstr(w, "brand", brands->v[i].brand);
        }
    }
    features_to_json(w, &c->features);
    json_kv_real(w, "runs", seen != NULL ? seen->runs : c->sums.n, 1);
    write_run_counts(w, p->job, c->class_id);
    /* "seen_seconds" is the measured mean over all sizes; "seconds" is the expected time at the
     * job's usual size. The rows' times are corrected for health, so that is added again. */
    if (c->sums.n > 0) {
        json_kv_real(w, "seen_seconds", route_exp(c->sums.y / c->sums.n), 6);
    }
    if (m != NULL && c->sums.n > 0) {
        struct route_point at = { .unseen = 0 };
        route_point_add(&at, m, c->class_id, &c->features, m->mean_x, 1);
        const struct route_estimate y = route_posterior_at(m, &at);
        const double health = route_health_of_class(l, p->job, c->class_id);
        json_kv_real(w, "seconds", route_exp(y.mean + health), 6);
        json_kv_real(w, "spread", route_exp(y.sd), 3);
    }
    nodes_to_json(w, p, c->class_id);
    json_w_end(w);
}

static void usage_to_json(struct json_w *w, const struct route_totals *t,
                          const struct route_size *size)
{
    struct route_cache_use use;

    json_kv_obj(w, "cpu");
    json_kv_real(w, "seconds", per(t->cpu_s, t->weight), 6);
    if (size->cores_milli != 0) {
        json_kv_real(w, "cores", (double)size->cores_milli / 1000, 3);
    }
    json_kv_real(w, "cores_p95", (double)size->cores_p95_milli / 1000, 3);
    json_w_end(w);
    json_kv_obj(w, "memory");
    json_kv_u64(w, "p50_bytes", size->p50_bytes);
    json_kv_u64(w, "p95_bytes", size->p95_bytes);
    json_kv_u64(w, "p99_bytes", size->p99_bytes);
    json_kv_u64(w, "oom_kills", t->oom);
    json_w_end(w);
    json_kv_obj(w, "io");
    json_kv_real(w, "read_bytes", per(t->read_bytes, t->weight), 0);
    json_kv_real(w, "write_bytes", per(t->write_bytes, t->weight), 0);
    /* If there are bytes but no operations, the operations were not counted: leave them out. */
    if (t->io_ops > 0 || t->read_bytes + t->write_bytes <= 0) {
        json_kv_real(w, "operations", per(t->io_ops, t->weight), 1);
    }
    json_w_end(w);
    json_w_key(w, "cache");
    if (t->cache_weight <= 0) {
        json_w_null(w);
        return;
    }
    json_w_obj(w);
    json_kv_real(w, "mean_bytes", per(t->cache_mean, t->cache_weight), 0);
    json_kv_real(w, "max_bytes", per(t->cache_max, t->cache_weight), 0);
    json_kv_real(w, "bandwidth_bytes", per(t->bandwidth, t->cache_weight), 0);
    route_cache_decide(t, &use);
    json_kv_real(w, "bandwidth_per_cpu_second", use.per_cpu_s, 0);
    json_kv_real(w, "runs", use.runs, 1);
    /* "elasticity", how run time depends on the cache held, is always null: the runs cannot show
     * it, as larger payloads also hold more cache. */
    json_w_key(w, "elasticity");
    json_w_null(w);
    json_kv_null(w, "elasticity_error");
    json_kv_cstr(w, "class", route_cache_name(use.class));
    json_w_end(w);
}

bool route_learn_summary(struct route_learn *l, struct str job, const struct route_size_ask *ask,
                         struct route_summary *ret)
{
    struct route_size_ask usual = *ask;

    if (!route_learn_newest(l, job, &ret->newest) ||
        !route_learn_totals(l, job, ret->newest.variant, &ret->totals)) {
        return false;
    }
    const struct route_posterior *m = route_learn_model(l, job, ret->newest.variant);
    ret->size_bytes = usual.size_bytes = m != NULL ? route_size_of_x(m->mean_x) : 0;
    ret->totals.oom = ret->newest.oom;
    route_size_decide(&ret->totals, &usual, &ret->size);
    return true;
}

void route_summary_to_json(const struct route_summary *s, int decimals, struct json_w *w)
{
    json_kv_u64(w, "revision", s->newest.revision);
    json_kv_u64(w, "runs", s->newest.runs);
    json_kv_real(w, "cpu_seconds", per(s->totals.cpu_s, s->totals.weight), decimals);
    json_kv_u64(w, "memory_p99_bytes", s->size.p99_bytes);
    json_kv_u64(w, "memory_limit_bytes", s->size.limit_bytes);
    json_kv_u64(w, "oom_kills", s->newest.oom);
}

/* Writes "keys", with a summary for each value of the job's profile_key. */
static void parts_to_json(struct route_learn *l, struct str job, const struct route_size_ask *ask,
                          struct json_w *w)
{
    struct route_summary part;
    struct str name = job;
    bool open = false;

    while (route_learn_next_part(l, job, &name)) {
        if (!route_learn_summary(l, name, ask, &part)) {
            continue;
        }
        if (!open) {
            json_kv_arr(w, "keys");
            open = true;
        }
        json_w_obj(w);
        json_kv_str(w, "key", str_slice(name, job.n + 1, name.n));
        route_summary_to_json(&part, 6, w);
        json_w_end(w);
    }
    if (open) {
        json_w_end(w);
    }
}

static int class_order(const void *a, const void *b)
{
    return strcmp(((const struct route_cell *)a)->class_id,
                  ((const struct route_cell *)b)->class_id);
}

/* Writes "classes", with one entry for each node class. Each class is described by the requested
 * variant of the job if that ran there, else by the newest variant that did. */
void route_learn_classes_to_json(struct route_learn *l, struct str job, uint32_t variant,
                                 const struct route_brands *brands, struct json_w *w)
{
    const struct route_posterior *m = route_learn_model(l, job, variant);
    struct route_cell cells[ROUTE_CELLS_MAX];
    struct route_relatives all;
    size_t len = 0;

    route_learn_relatives(l, job, variant, &all);
    for (size_t i = 0; i < all.len; i++) {
        const struct route_profile *p = all.v[i].profile;
        const size_t known = len;
        if (p == NULL || !str_eqs(job, p->job->name)) {
            continue;
        }
        const size_t end =
            len + route_profile_cells(p, ROUTE_TIME, &cells[len], ROUTE_CELLS_MAX - len);
        for (size_t k = known; k < end; k++) {
            if (bsearch(&cells[k], cells, known, sizeof cells[0], class_order) == NULL) {
                cells[len] = cells[k];
                cells[len++].level = (unsigned)i;
            }
        }
        qsort(cells, len, sizeof cells[0], class_order);
    }
    json_kv_arr(w, "classes");
    for (size_t i = 0; i < len; i++) {
        class_to_json(w, l, m, &cells[i], all.v[cells[i].level].profile, brands);
    }
    json_w_end(w);
}

static void image_to_json(struct json_w *w, const char *key, uint64_t image)
{
    char text[sizeof "0123456789abcdef"];

    (void)snprintf(text, sizeof text, "%016" PRIx64, image);
    json_kv_cstr(w, key, text);
}

static void slower_to_json(struct route_learn *l, struct str job, struct json_w *w)
{
    struct route_slower s;

    if (!route_slower_image(l, job, &s)) {
        return;
    }
    json_kv_obj(w, "slower_image");
    image_to_json(w, "image", s.image);
    image_to_json(w, "previous_image", s.previous_image);
    json_kv_real(w, "runs", s.runs, 1);
    json_kv_real(w, "previous_runs", s.previous_runs, 1);
    json_kv_obj(w, "ratio");
    json_kv_real(w, "value", s.ratio, 3);
    json_kv_real(w, "low", s.low, 3);
    json_kv_real(w, "high", s.high, 3);
    json_w_end(w);
    json_w_end(w);
}

bool route_learn_to_json(struct route_learn *l, struct str job, const struct route_size_ask *ask,
                         const struct route_brands *brands, struct json_w *w)
{
    struct route_summary s;

    if (!route_learn_summary(l, job, ask, &s)) {
        return false;
    }
    const struct route_posterior *m = route_learn_model(l, job, s.newest.variant);
    json_w_obj(w);
    json_kv_str(w, "job", job);
    json_kv_u64(w, "revision", s.newest.revision);
    json_kv_u64(w, "runs", s.newest.runs);
    json_kv_real(w, "noise", m != NULL ? route_exp(sqrt(m->noise_var)) : 0, 3);
    json_kv_u64(w, "usual_size_bytes", s.size_bytes);
    route_learn_classes_to_json(l, job, s.newest.variant, brands, w);
    slower_to_json(l, job, w);
    usage_to_json(w, &s.totals, &s.size);
    json_w_key(w, "limits");
    route_size_to_json(w, &s.size);
    json_kv_u64(w, "asked_memory_bytes", ask->fixed_bytes);
    parts_to_json(l, job, ask, w);
    json_w_end(w);
    return true;
}
