/* Decides a run's memory limit, memory reservation and processors (size.h). */
#include "agent/routing/size.h"

#include <math.h>

#include "common/insist.h"

enum {
    SAMPLES_ENOUGH = 8,
    /* Runs needed before a job with a fixed limit, or a one-off, reserves less than its limit. */
    RESERVE_RUNS_MIN = 20,
};

static const double mib = 1024 * 1024;
/* Runs needed to fit a line of memory over size, and runs needed to rely on that line. */
static const double line_runs_min = 3.5;
static const double line_runs_trusted = 7.5;

/* Thresholds for enum route_cache; see size.h. */
static const double cache_runs_min = 8;
static const double polluter_bytes = 1e9;

static uint64_t at_most(uint64_t v, uint64_t max)
{
    return max != 0 && v > max ? max : v;
}

static uint64_t grown_by(uint64_t bytes, double factor)
{
    double v = (double)bytes * factor;

    return v >= 9e18 ? (uint64_t)9e18 : (uint64_t)v;
}

uint64_t route_size_grow(uint64_t killed_bytes, uint64_t node_max_bytes)
{
    if (node_max_bytes != 0 && killed_bytes >= node_max_bytes) {
        return 0;
    }
    uint64_t twice = killed_bytes > UINT64_MAX / 2 ? UINT64_MAX : killed_bytes * 2;
    return at_most(twice, node_max_bytes);
}

/* Predicts the memory need in bytes for this size, by weighted least squares. Neither the slope nor
 * the need at size 0 may be negative. */
static uint64_t line_at(const struct route_sums *s, uint64_t size_bytes)
{
    if (!(s->n > 0)) {
        return 0;
    }
    const double xx = s->xx - s->x * s->x / s->n;
    double slope = xx > 1e-9 * s->xx ? fmax(0, (s->xy - s->x * s->y / s->n) / xx) : 0;

    slope = s->x > 0 ? fmin(slope, s->y / s->x) : 0;
    const double need = (s->y - slope * s->x) / s->n + slope * (double)size_bytes / mib;
    return grown_by((uint64_t)mib, fmax(1, need));
}

uint64_t route_size_line(const struct route_totals *known, uint64_t size_bytes, uint64_t need_bytes)
{
    struct route_sums line = known->memory_line;

    route_memory_point(&line, size_bytes, need_bytes);
    return known->memory.total + 1 >= line_runs_min ? line_at(&line, size_bytes) : 0;
}

/* Returns the variance of the histogram in bucket indexes, which are a logarithmic scale. */
static double variance_of(const struct route_dense *d)
{
    double sum = 0;
    double squares = 0;

    for (size_t i = 0; i < ROUTE_MEMORY_BUCKETS; i++) {
        sum += d->w[i] * (double)i;
        squares += d->w[i] * (double)(i * i);
    }
    return squares / d->total - (sum / d->total) * (sum / d->total);
}

static uint64_t quantile_bytes(const struct route_dense *d, double q)
{
    return route_memory_bucket_top(route_dense_quantile(d, q));
}

/* d: the histogram that the reservation comes from. The constants keep under 1 % of the runs above
 * their reservation in each row of the benchmark's memory table. */
static double choose_margin(const struct route_size_ask *ask, const struct route_dense *d,
                            double runs)
{
    const double n = fmax(1, runs);

    if (ask->has_no_retry || ask->fixed_bytes != 0) {
        /* No attempt with more memory can follow. */
        return 1.15 * (1 + 1 / n) - 1;
    }
    /* A bucket is 5 % wide, and a constant need at its edge has a variance of a quarter. */
    const double spread = 0.05 * sqrt(fmax(0, variance_of(d) - 0.25));
    return round(1000 * (0.85 + 8 * fmin(spread, 0.2)) / n) / 1000;
}

/* The ratios lack a job's first runs, for which there was no line yet. So the line is raised until
 * it also covers p99_bytes, at the largest size. */
static uint64_t predict_need_by_size(const struct route_totals *known, uint64_t size_bytes,
                                     uint64_t p99_bytes)
{
    const double ratio = (double)quantile_bytes(&known->memory_ratio, 0.99) / ROUTE_RATIO_ONE;
    const uint64_t top_bytes = line_at(&known->memory_line, known->largest_size_bytes);

    return grown_by(line_at(&known->memory_line, size_bytes),
                    fmax(ratio, (double)p99_bytes / (double)top_bytes));
}

/* Returns the need without its margin; 0: nothing is known. */
static uint64_t memory_learned(const struct route_totals *known, const struct route_size_ask *ask,
                               uint64_t first_bytes, struct route_size *s)
{
    const struct route_dense *d = &known->memory;
    const struct route_dense *ratio = &known->memory_ratio;

    if (d->total <= 0) {
        return 0;
    }
    s->runs = d->total;
    s->p50_bytes = quantile_bytes(d, 0.50);
    s->p95_bytes = quantile_bytes(d, 0.95);
    s->p99_bytes = quantile_bytes(d, 0.99);
    s->by_size = d->total >= line_runs_trusted && ratio->total >= line_runs_min &&
                 known->memory_line.n > 0 && variance_of(ratio) < variance_of(d) / 2 - 0.25;
    uint64_t need = s->p99_bytes;
    s->least_bytes = quantile_bytes(d, 0.01);
    s->median_bytes = s->p50_bytes;
    if (s->by_size) {
        const uint64_t line = line_at(&known->memory_line, ask->size_bytes);
        need = predict_need_by_size(known, ask->size_bytes, s->p99_bytes);
        s->least_bytes = grown_by(line, (double)quantile_bytes(ratio, 0.01) / ROUTE_RATIO_ONE);
        s->median_bytes = grown_by(line, (double)quantile_bytes(ratio, 0.50) / ROUTE_RATIO_ONE);
    } else if (d->total < line_runs_trusted && known->largest_size_bytes != 0) {
        /* For an input larger than any before, scale the need in proportion to the size, up to a
         * bound. */
        const double most = fmax(4 * (double)need, (double)first_bytes);
        const double scaled =
            (double)known->largest_need_bytes *
            route_exp(route_size_x(ask->size_bytes) - route_size_x(known->largest_size_bytes));
        need = grown_by(1, fmax((double)need, fmin(scaled, most)));
    }
    s->margin = choose_margin(ask, s->by_size ? ratio : d, d->total);
    s->learned_bytes = grown_by(need, 1 + s->margin);
    if (s->learned_bytes < ROUTE_MEMORY_FLOOR) {
        s->learned_bytes = ROUTE_MEMORY_FLOOR;
    }
    return need;
}

static void cpu_learned(const struct route_totals *known, struct route_size *s)
{
    if (known->cores.total <= 0) {
        return;
    }
    uint64_t milli = route_cores_bucket_top(route_dense_quantile(&known->cores, 0.95));
    s->cores_milli = (uint32_t)route_cores_mean(&known->cores);
    s->cores_p95_milli = (uint32_t)at_most(milli, UINT32_MAX);
}

void route_size_decide(const struct route_totals *known, const struct route_size_ask *ask,
                       struct route_size *ret)
{
    const uint64_t first = ask->first_bytes != 0 ? ask->first_bytes : ROUTE_MEMORY_FIRST;
    struct route_size s = { .basis = ROUTE_SIZE_FIRST, .limit_bytes = first };
    uint64_t max = ask->node_max_bytes;
    uint64_t need = 0;

    if (known != NULL) {
        need = memory_learned(known, ask, first, &s);
        cpu_learned(known, &s);
        s.needs_disk = known->files_killed || known->disk_need_bytes > 0;
        /* Half more than the need, because the samples may have missed a run's peak. The further
         * MiB are for ext4, which may refuse a write when 2 MiB are still free. */
        s.disk_bytes =
            ((uint64_t)(known->disk_need_bytes * 1.5) / NEEDS_DISK_MIN + 3) * NEEDS_DISK_MIN;
    }
    /* Allow more memory than this node can give, up to the largest node's maximum, only if the need
     * itself exceeds this node's maximum. */
    if (max != 0 && (s.by_size ? need : s.p99_bytes) > max && ask->largest_bytes > max) {
        max = ask->largest_bytes;
    }
    if (ask->fixed_bytes != 0) {
        s.basis = ROUTE_SIZE_FIXED;
        s.limit_bytes = ask->fixed_bytes;
    } else {
        s.basis = s.learned_bytes != 0 ? ROUTE_SIZE_LEARNED : ROUTE_SIZE_FIRST;
        s.limit_bytes = at_most(s.learned_bytes > first ? s.learned_bytes : first, max);
    }
    const bool trusted = (ask->fixed_bytes == 0 && !ask->one_off) ||
                         (known != NULL && known->own_memory_runs >= RESERVE_RUNS_MIN);
    s.reserve_bytes = s.limit_bytes;
    if (trusted && s.learned_bytes != 0 && !ask->has_no_retry) {
        s.reserve_bytes = at_most(s.learned_bytes, s.limit_bytes);
    }
    *ret = s;
}

uint64_t route_memory_need(uint64_t peak_bytes, uint64_t fixed_peak_bytes, uint32_t samples,
                           uint64_t limit_bytes)
{
    bool filled = limit_bytes != 0 && peak_bytes >= limit_bytes - limit_bytes / 16;

    if (fixed_peak_bytes >= peak_bytes || samples < SAMPLES_ENOUGH || fixed_peak_bytes == 0) {
        return fixed_peak_bytes > peak_bytes ? fixed_peak_bytes : peak_bytes;
    }
    if (filled) {
        return fixed_peak_bytes + fixed_peak_bytes / 4;
    }
    /* Count half of the page cache: it helps the run, but not all of it is needed. */
    return fixed_peak_bytes + (peak_bytes - fixed_peak_bytes) / 2;
}

static const char *route_size_basis_name(enum route_size_basis basis)
{
    static const char *const names[] = {
        [ROUTE_SIZE_FIRST] = "first",
        [ROUTE_SIZE_LEARNED] = "learned",
        [ROUTE_SIZE_FIXED] = "fixed",
    };

    REQUIRE((size_t)basis < ARRAY_LEN(names));
    return names[basis];
}

const char *route_cache_name(enum route_cache class)
{
    static const char *const names[] = { "default", "polluter" };

    REQUIRE((size_t) class < ARRAY_LEN(names));
    return names[class];
}

void route_cache_decide(const struct route_totals *t, struct route_cache_use *ret)
{
    struct route_cache_use u = { .class = ROUTE_CACHE_DEFAULT, .runs = t->cache_weight };

    if (t->cache_weight > 0 && t->weight > 0 && t->cpu_s > 0) {
        u.per_cpu_s = (t->bandwidth / t->cache_weight) / (t->cpu_s / t->weight);
    }
    if (t->cache_weight >= cache_runs_min && u.per_cpu_s > polluter_bytes) {
        u.class = ROUTE_CACHE_POLLUTER;
    }
    *ret = u;
}

void route_size_to_json(struct json_w *w, const struct route_size *s)
{
    json_w_obj(w);
    json_kv_cstr(w, "basis", route_size_basis_name(s->basis));
    json_kv_u64(w, "memory_bytes", s->limit_bytes);
    json_kv_u64(w, "memory_reserved_bytes", s->reserve_bytes);
    json_kv_u64(w, "memory_learned_bytes", s->learned_bytes);
    json_kv_bool(w, "memory_follows_size", s->by_size);
    json_kv_real(w, "memory_margin", s->margin, 3);
    if (s->needs_disk) {
        json_kv_u64(w, "disk_learned_bytes", s->disk_bytes);
    }
    json_kv_real(w, "runs", s->runs, 1);
    json_w_end(w);
}
