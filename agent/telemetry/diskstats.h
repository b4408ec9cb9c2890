/*
 * diskstats - what a machine's block devices do, from /proc/diskstats. Pure.
 *
 * A run's own counters cannot tell that: cgroup v1 has none for write-back, and on recent kernels
 * none at all for a device without a throttle.
 */
#ifndef AGENT_TELEMETRY_DISKSTATS_H
#define AGENT_TELEMETRY_DISKSTATS_H

#include <stddef.h>
#include <stdint.h>

#include "common/str.h"

enum { DISKSTATS_DEVICES = 1024 };
#define DISKSTATS_DEVICE(major, minor) ((uint64_t)(major) << 32 | (minor))

struct diskstats_work {
    uint64_t bytes, operations, busy_ms;
    uint64_t written_bytes, writes; /* the part of the first two that is writing */
};

/* All zero: there was no reading. */
struct diskstats {
    size_t len;
    struct diskstats_device {
        uint64_t number;                    /* DISKSTATS_DEVICE() */
        struct diskstats_work total, added; /* at the last reading, and since the one before */
    } devices[DISKSTATS_DEVICES];           /* in the order of the lines */
};

void telemetry_diskstats_add(struct diskstats *s, struct str text);
/* Returns what the device has done between the last two readings. Device 0 stands for all that were
 * busy for busy_ms or more. That sum counts an access to stacked devices and partitions several
 * times, so it is good only for comparisons. */
struct diskstats_work telemetry_diskstats_sum(const struct diskstats *s, uint64_t device,
                                              uint64_t busy_ms);

#endif
