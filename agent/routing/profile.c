/* Adds ended attempts to a row, and decays the row's sums (profile.h). */
#include "agent/routing/profile.h"

#include <math.h>

#include "agent/routing/disk_time.h"
#include "agent/routing/real.h"

/* The most that one attempt may add, so that a faulty counter does limited harm. */
static const double cpu_s_max = 1e8;
static const double bytes_max = 1e15;
static const double outlier_sds = 4;
static const double mib = 1024 * 1024;

static double held(double x, double low, double high)
{
    if (!(x > low)) {
        return low; /* also for NaN */
    }
    return x < high ? x : high;
}

double route_observed_y(uint64_t elapsed_us)
{
    return route_ln(held((double)elapsed_us, 1, 1e13) / 1e6);
}

double route_size_x(uint64_t bytes)
{
    return route_ln(1 + held((double)bytes, 0, bytes_max) / 4096);
}

uint64_t route_size_of_x(double x)
{
    return (uint64_t)held((route_exp(x) - 1) * 4096 + 0.5, 0, bytes_max);
}

uint64_t route_observed_need(const struct route_observation *o)
{
    if (o->outcome != ROUTE_OUTCOME_OOM) {
        return o->memory_need_bytes;
    }
    const uint64_t had = o->memory_need_bytes != 0 ? o->memory_need_bytes : o->memory_limit_bytes;
    return (uint64_t)held(1.05 * (double)had, 0, bytes_max);
}

void route_sums_add(struct route_sums *to, const struct route_sums *s, double factor)
{
    to->n += factor * s->n;
    to->x += factor * s->x;
    to->xx += factor * s->xx;
    to->y += factor * s->y;
    to->xy += factor * s->xy;
    to->yy += factor * s->yy;
}

static void sums_scale(struct route_sums *s, double factor)
{
    struct route_sums scaled = { .n = 0 };

    route_sums_add(&scaled, s, factor);
    *s = scaled;
}

static void sums_point(struct route_sums *s, double x, double y, double weight)
{
    const struct route_sums point = { 1, x, x * x, y, x * y, y * y };

    route_sums_add(s, &point, weight);
}

double route_row_decay(const struct route_row *r, uint64_t tick)
{
    return tick > r->tick ? route_decay(tick - r->tick) : 1;
}

void route_row_scale(struct route_row *r, double factor, double hist_factor)
{
    const float ff = (float)factor;

    sums_scale(&r->time, factor);
    sums_scale(&r->cpu, factor);
    r->weight *= ff;
    r->cpu_s *= ff;
    r->read_bytes *= ff;
    r->write_bytes *= ff;
    r->io_ops *= ff;
    r->cache_weight *= ff;
    r->cache_mean *= ff;
    r->cache_max *= ff;
    r->bandwidth *= ff;
    r->tries *= ff;
    r->fails *= ff;
    r->disk_time *= ff;
    r->stuck_tries *= ff;
    r->stuck_fails *= ff;
    route_hist_scale(&r->memory, hist_factor);
    sums_scale(&r->memory_line, hist_factor);
    route_hist_scale(&r->memory_ratio, hist_factor);
    route_hist_scale(&r->cores, hist_factor);
    r->disk_need_bytes *= (float)hist_factor;
}

void route_row_age(struct route_row *r, uint64_t tick)
{
    if (tick > r->tick) {
        route_row_scale(r, route_decay(tick - r->tick), route_decay_hist(tick - r->tick));
        r->tick = tick;
    }
}

void route_memory_point(struct route_sums *line, uint64_t size_bytes, uint64_t need_bytes)
{
    const double need = held((double)need_bytes, mib, bytes_max) / mib;

    /* This weight makes the fit minimise errors relative to the need. */
    sums_point(line, held((double)size_bytes, 0, bytes_max) / mib, need, 1 / (need * need));
}

static void add_memory(struct route_row *r, uint64_t size_bytes, uint64_t need_bytes,
                       uint64_t predicted_bytes)
{
    const double size = held((double)size_bytes, 0, bytes_max);
    const double need = held((double)need_bytes, mib, bytes_max);

    if (need_bytes == 0) {
        return;
    }
    route_hist_add(&r->memory, route_memory_bucket(need_bytes), 1);
    route_memory_point(&r->memory_line, size_bytes, need_bytes);
    if (predicted_bytes != 0) {
        double ratio = held(need / (double)predicted_bytes * ROUTE_RATIO_ONE, 0, bytes_max);
        route_hist_add(&r->memory_ratio, route_memory_bucket((uint64_t)ratio), 1);
    }
    if ((uint64_t)size >= r->largest_size_bytes) {
        r->largest_size_bytes = (uint64_t)size;
        r->largest_need_bytes = (uint64_t)need;
    }
}

static void add_usage(struct route_row *r, const struct route_observation *o)
{
    r->weight += 1;
    r->cpu_s += (float)held((double)o->cpu_us / 1e6, 0, cpu_s_max);
    r->read_bytes += (float)held((double)o->read_bytes, 0, bytes_max);
    r->write_bytes += (float)held((double)o->write_bytes, 0, bytes_max);
    r->io_ops += (float)held((double)o->io_ops, 0, bytes_max);
    if (o->has_cache) {
        r->cache_weight += 1;
        r->cache_mean += (float)held((double)o->cache_mean_bytes, 0, bytes_max);
        r->cache_max += (float)held((double)o->cache_max_bytes, 0, bytes_max);
        r->bandwidth += (float)held((double)o->bandwidth_bytes, 0, bytes_max);
    }
}

static void add_cores(struct route_row *r, const struct route_observation *o)
{
    if (o->elapsed_us >= ROUTE_CORES_MIN_US) {
        double milli = held((double)o->cpu_us * 1000 / (double)o->elapsed_us, 0, 1e6);
        route_hist_add(&r->cores, route_cores_bucket((uint64_t)milli), 1);
    }
}

/* Estimates ln(seconds) of a run that is only known to exceed `least`: the mean of the expected
 * normal distribution's tail above it, to within a fifth of sd. */
static double mean_above(double least, const struct route_expected *e)
{
    const double z = (least - e->y) / e->sd;

    return least + e->sd * (sqrt(z * z + 2.5) - z) / 2;
}

bool route_observed_time(const struct route_observation *o)
{
    return (o->outcome == ROUTE_OUTCOME_OK || o->outcome == ROUTE_OUTCOME_TIMEOUT) && !o->untimed &&
           o->elapsed_us > 0;
}

double route_observed_excess(const struct route_observation *o, const struct route_expected *e)
{
    const double y = route_observed_y(o->elapsed_us) - e->health;

    return (o->outcome == ROUTE_OUTCOME_TIMEOUT && e->sd > 0 ? mean_above(y, e) : y) - e->y;
}

static void add_time(struct route_row *r, const struct route_observation *o,
                     const struct route_expected *e)
{
    const bool cut_off = o->outcome == ROUTE_OUTCOME_TIMEOUT;
    const double x = route_size_x(o->size_bytes);
    double excess = route_observed_excess(o, e);

    /* Clamp outliers, so that a run that hangs until a one-hour timeout does not make its class
     * look a thousand times slower. */
    if (e->sd > 0 && (e->settled || cut_off)) {
        excess = held(excess, -outlier_sds * e->sd, outlier_sds * e->sd);
    }
    sums_point(&r->time, x, held(e->y + excess, -30, 30), 1);
    if (cut_off || o->cpu_us == 0) {
        return;
    }
    sums_point(&r->cpu, x, route_observed_y(o->cpu_us), 1);
    if (!o->pinned) {
        r->free_runs++;
        r->free_cpu_s += held((double)o->cpu_us / 1e6, 0, cpu_s_max);
    }
}

static void add_try(struct route_row *r, const struct route_observation *o, uint64_t tick)
{
    r->tries += 1;
    if (o->outcome == ROUTE_OUTCOME_OK) {
        r->streak = 0;
        return;
    }
    r->fails += 1;
    r->illegal += o->outcome == ROUTE_OUTCOME_ILLEGAL && r->illegal < UINT32_MAX;
    r->failed_us = r->ended_us;
    r->failed_tick = tick;
    r->streak_us = r->streak == 0 ? r->ended_us : r->streak_us;
    r->streak += r->streak < UINT32_MAX;
}

/* Sets the row's ticks back if they are ahead of `tick`. That clock counts the attempts in all
 * rows, so it goes back when rows are removed, and this row would not decay until it had caught up.
 */
static void clock_follow(struct route_row *r, uint64_t tick)
{
    if (r->tick >= tick && tick > 0) {
        r->tick = tick - 1;
    }
    if (r->failed_tick > tick) {
        r->failed_tick = tick;
    }
}

void route_row_add(struct route_row *r, const struct route_observation *o, uint64_t tick,
                   const struct route_expected *expected)
{
    clock_follow(r, tick);
    route_row_age(r, tick);
    r->sized = true;
    r->runs++;
    r->files_killed = r->files_killed || o->files_killed;
    r->disk_need_bytes =
        (float)fmax((double)r->disk_need_bytes, held((double)o->disk_need_bytes, 0, bytes_max));
    if (o->disk_need_bytes != 0) {
        r->disk_last_bytes = (float)held((double)o->disk_need_bytes, 0, bytes_max);
    }
    r->ended_us = o->ended_us > r->ended_us ? o->ended_us : r->ended_us;
    if (o->created_us >= r->created_us) {
        r->created_us = o->created_us;
        r->revision = o->revision;
        r->image = o->image;
    }
    if (o->outcome == ROUTE_OUTCOME_CUT) {
        return;
    }
    if (o->outcome == ROUTE_OUTCOME_OOM) {
        r->oom++;
        add_memory(r, o->size_bytes, route_observed_need(o), expected->memory_bytes);
        return;
    }
    add_try(r, o, tick);
    if (o->elapsed_us == 0) {
        return;
    }
    add_cores(r, o);
    if (o->disk_wait_us >= ROUTE_DISK_WAIT_MIN_US) {
        r->disk_time +=
            (float)route_round_disk_milli((double)o->disk_wait_us / (double)o->elapsed_us) / 1000;
    }
    if (o->outcome != ROUTE_OUTCOME_TIMEOUT) {
        add_usage(r, o);
        add_memory(r, o->size_bytes, o->memory_need_bytes, expected->memory_bytes);
    }
    if (route_observed_time(o)) {
        add_time(r, o, expected);
    }
}
