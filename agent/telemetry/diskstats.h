/*
 * diskstats - what a machine's busy block devices do, from /proc/diskstats. Pure.
 *
 * A run's own counters cannot tell that: cgroup v1 has none for write-back, and on recent kernels
 * none at all for a device without a throttle. Stacked devices and partitions count an access
 * several times, so the figures are good only for comparisons.
 */
#ifndef AGENT_TELEMETRY_DISKSTATS_H
#define AGENT_TELEMETRY_DISKSTATS_H

#include <stdint.h>

#include "common/str.h"

enum { DISKSTATS_DEVICES = 1024 };

/* The counters of the last reading. All zero: there was none. */
struct diskstats {
    struct diskstats_device {
        uint64_t number, operations, sectors, busy_ms;
    } devices[DISKSTATS_DEVICES]; /* in the order of the lines */
};

struct diskstats_work {
    uint64_t bytes, operations;
    unsigned devices;
};

/* Returns the sum over the devices that were busy for busy_ms or more since the last reading. */
struct diskstats_work telemetry_diskstats_add(struct diskstats *s, struct str text,
                                              uint64_t busy_ms);

#endif
