/* Measures the throughput of a node's disks by the number of runs that wait (disk_gauge.h). */
#include "agent/executor/disk_gauge.h"

#include <math.h>
#include <string.h>

enum {
    /* A level counts after this time and so many operations, or after five times the time. */
    KNOWN_US = 200000,
    KNOWN_OPERATIONS = 32,
    REMEMBERED_US = 2000000,
    RETRY_US = 10000000,
    OPERATION_BYTES = 65536, /* an operation takes a solid-state disk as long as so many bytes */
    CAP_ENDS = 16,
};

static unsigned find_level(double crowd)
{
    unsigned level = 0;

    while (level + 1 < DISK_GAUGE_LEVELS && crowd > M_SQRT2 * (1U << level)) {
        level++;
    }
    return level;
}

/* Returns the work in a microsecond; 0: not known. */
static double get_throughput(const struct disk_level *l)
{
    const double least_us = l->operations >= KNOWN_OPERATIONS ? KNOWN_US : 5 * KNOWN_US;

    return l->time_us >= least_us ? (l->bytes + l->operations * OPERATION_BYTES) / l->time_us : 0;
}

/* Returns how much more throughput than the level's is a gain, and not chance. */
static double get_gain_min(const struct disk_level *l)
{
    return 1.07 + 1 / sqrt(fmax(KNOWN_OPERATIONS, l->operations));
}

/* Sets the best level, the width and the ways. */
static void choose_width(struct disk_gauge *g)
{
    double most = 0;
    unsigned top = 0;
    unsigned best = 0;

    for (unsigned i = 0; i < DISK_GAUGE_LEVELS; i++) {
        const double throughput = get_throughput(&g->levels[i]);
        most = fmax(most, throughput);
        top = throughput > 0 ? i : top;
    }
    while (get_throughput(&g->levels[best]) * get_gain_min(&g->levels[best]) < most) {
        best++;
    }
    const double alone = get_throughput(&g->levels[0]);
    g->ends = best == g->best ? g->ends : 0;
    g->best = best;
    if (best > 0 && get_throughput(&g->levels[best - 1]) == 0) {
        /* Runs that all read at the same moment of their lives may never reach the lower level. */
        g->width = 1U << (best - (g->ends < 3U << best));
    } else {
        g->width = 1U << (best + (most > 0 && best == top));
    }
    g->width = g->cap_ends != 0 && g->cap < g->width ? g->cap : g->width;
    g->ways = alone > 0 ? (uint32_t)fmin(round(most / alone), 1U << best) : 1;
    g->was_saturated = g->was_saturated || best < top;
}

static void forget_levels(struct disk_gauge *g, unsigned first)
{
    memset(g->levels + first, 0, (DISK_GAUGE_LEVELS - first) * sizeof g->levels[0]);
    g->settled_us = 0;
}

void capacity_gauge_begin(struct disk_gauge *g, uint32_t key)
{
    if (key != g->key) {
        g->key = key;
        g->was_saturated = false;
        g->tight_ends = 0;
        forget_levels(g, 0);
        choose_width(g);
    }
}

void capacity_gauge_add(struct disk_gauge *g, double crowd_before, double crowd,
                        uint64_t elapsed_us, struct diskstats_work work)
{
    const unsigned level = find_level(crowd);
    struct disk_level *l = &g->levels[level];

    if (find_level(crowd_before) != level) {
        return;
    }
    const double kept = REMEMBERED_US / fmax(REMEMBERED_US, l->time_us);
    const double time_us = (double)elapsed_us * fmin(1, fmax(crowd_before, crowd));
    l->time_us = l->time_us * kept + time_us;
    l->bytes = l->bytes * kept + (double)work.bytes;
    l->operations = l->operations * kept + (double)work.operations;
    choose_width(g);
    g->settled_us = level > g->best ? 0 : g->settled_us + time_us;
    if (g->settled_us > RETRY_US) {
        forget_levels(g, g->best + 1);
    }
}

bool capacity_gauge_knows_alone(const struct disk_gauge *g)
{
    return get_throughput(&g->levels[0]) > 0;
}

double capacity_gauge_estimate_slowdown(const struct disk_gauge *g, double crowd)
{
    const double alone = get_throughput(&g->levels[0]);
    const double together = get_throughput(&g->levels[find_level(crowd)]);

    if (crowd <= 1) {
        return 1;
    }
    /* The truth lies between 1 and the crowd. Without a measurement, take their geometric mean. */
    return alone > 0 && together > 0 ? fmin(fmax(1, crowd * alone / together), crowd) : sqrt(crowd);
}

void capacity_gauge_count_end(struct disk_gauge *g, bool only_reads)
{
    g->cap_ends -= g->cap_ends != 0;
    g->ends += !only_reads && g->ends < UINT32_MAX;
}

uint32_t capacity_gauge_get_safe_width(const struct disk_gauge *g)
{
    return g->tight_ends >= CAP_ENDS || g->width < 1U << g->best ? g->width : 1U << g->best;
}

void capacity_gauge_count_burst_end(struct disk_gauge *g, bool had_time_to_spare)
{
    g->tight_ends = had_time_to_spare ? CAP_ENDS : g->tight_ends % CAP_ENDS + 1;
}

void capacity_gauge_retreat(struct disk_gauge *g, double crowd)
{
    forget_levels(g, 0);
    g->was_saturated = true;
    g->cap = (uint32_t)fmax(1, crowd / 2);
    g->cap_ends = CAP_ENDS * g->cap + (uint32_t)crowd;
    choose_width(g);
}
