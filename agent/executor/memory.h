/*
 * memory - what a sandbox really uses, and how the limit of a job without "memory" follows that.
 *
 * "Use" is everything but page cache: the kernel takes page cache back when it needs the room.
 * ../sandbox/README.md, "Memory", says who enforces what.
 *
 * Pure.
 */
#ifndef AGENT_EXECUTOR_MEMORY_H
#define AGENT_EXECUTOR_MEMORY_H

#include "agent/jobs/jobs_core.h"
#include "agent/telemetry/telemetry.h"

/* What the readings of one sandbox have shown. All zero before the first. */
struct executor_memory {
    uint64_t used_bytes; /* at the last reading */
    uint64_t used_peak_bytes, cache_peak_bytes;
    uint64_t charged_bytes; /* at the last reading, with page cache */
};

/* Readings without the memory's parts are passed over. */
void executor_memory_add(struct executor_memory *m, const struct telemetry_reading *r);
/* The most that was used, between readings too. kernel_peak_bytes counts page cache. */
uint64_t executor_memory_peak(const struct executor_memory *m, uint64_t kernel_peak_bytes);

/* The limit doubles until it covers the use, up to the ceiling. */
uint64_t executor_memory_grown(uint64_t limit_bytes, uint64_t used_bytes, uint64_t ceiling_bytes);

/* How an attempt of a job without "memory" ended. */
struct executor_memory_end {
    uint64_t peak_bytes;    /* executor_memory_peak(); 0: not known */
    uint64_t ceiling_bytes; /* the limit that the kernel enforced */
    bool out_of_room;       /* the launcher killed it for the node's or the quota's sake */
};
/* Sets the limit and the reservation that it ended with in *r. The reservation changes only after a
 * kill, to what the attempt then used. */
void executor_memory_result(const struct run_limits *l, const struct executor_memory_end *end,
                            struct job_result *r);

/* Does the end of a log say that a JVM or Node.js ran out of heap? */
bool executor_memory_heap_was_full(struct str log);

#endif
