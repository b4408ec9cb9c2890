/*
 * disk_gauge - finds out how many runs a disk serves at once. Pure.
 *
 * No file of the kernel says that: a hard disk is fastest with one reader, and an NVMe disk with
 * dozens. So the gauge records the throughput for each *level* of concurrency: 1, 2, 4, ...
 * runs that wait for a disk. The best level is the lowest whose throughput is near the highest. The
 * width is that level, or a neighbour of it that has not been measured yet.
 *
 * Jobs differ in what a byte costs them, so the levels are forgotten when another job finds the
 * disk idle. Those above the best are forgotten after a while, and so are tried again.
 */
#ifndef AGENT_EXECUTOR_DISK_GAUGE_H
#define AGENT_EXECUTOR_DISK_GAUGE_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/telemetry/diskstats.h"

enum { DISK_GAUGE_LEVELS = 11 };

/* Embed it in another struct. All zero: nothing is known. */
struct disk_gauge {
    struct disk_level {
        double time_us, bytes, operations; /* decayed sums over the time in which runs waited */
    } levels[DISK_GAUGE_LEVELS];
    uint32_t key;           /* route_turn.key of the job that last found the disks idle */
    double settled_us;      /* time of the readings since a level above the best was in use */
    uint32_t best, ends;    /* the best level, and the ends without `only_reads` since then */
    uint32_t width;         /* route_sharing.disk_width; 0 stands for 1 */
    uint32_t ways;          /* route_sharing.disk_ways; likewise */
    bool was_saturated;     /* more runs have not brought more throughput */
    uint32_t tight_ends;    /* see capacity_gauge_get_safe_width() */
    uint32_t cap, cap_ends; /* the largest width until so many more runs have ended */
};

/* A run of this job begins to hold disk time, and no other run holds any. */
void capacity_gauge_begin(struct disk_gauge *g, uint32_t key);
/* The disks have done `work` in elapsed_us. A *crowd* is the mean number of runs that wait for a
 * disk; here at the start of that time and at its end. */
void capacity_gauge_add(struct disk_gauge *g, double crowd_before, double crowd,
                        uint64_t elapsed_us, struct diskstats_work work);
bool capacity_gauge_knows_alone(const struct disk_gauge *g); /* was one reader measured? */
/* Returns how many times as long a run waits in this crowd as it would alone. */
double capacity_gauge_estimate_slowdown(const struct disk_gauge *g, double crowd);
/* A run that waited for a disk has ended. `only_reads`: it did little else. */
void capacity_gauge_count_end(struct disk_gauge *g, bool only_reads);
/* Returns the width for a run that would time out if the width were tried in vain. That is no more
 * than the best level, until a run of a burst has ended with half of its time to spare, or many
 * have ended without. Only such a run shows what other nodes on the same disk add. */
uint32_t capacity_gauge_get_safe_width(const struct disk_gauge *g);
void capacity_gauge_count_burst_end(struct disk_gauge *g, bool had_time_to_spare);
/* A run has timed out because of this crowd. */
void capacity_gauge_retreat(struct disk_gauge *g, double crowd);

#endif
