/*
 * memory - the memory that a sandbox really uses, and how the limit of a job without a "memory"
 * field grows with that use.
 *
 * "Use" excludes the page cache, which the kernel reclaims when it needs the memory. The section
 * ../sandbox/launcher/RESOURCES.md says which process enforces which limit.
 *
 * Pure.
 */
#ifndef AGENT_EXECUTOR_MEMORY_H
#define AGENT_EXECUTOR_MEMORY_H

#include "agent/jobs/jobs_core.h"
#include "agent/telemetry/telemetry.h"

/* The memory use of one sandbox, accumulated over its readings. All zero before the first. */
struct executor_memory {
    uint64_t used_bytes; /* at the last reading */
    uint64_t used_peak_bytes, cache_peak_bytes;
    uint64_t charged_bytes; /* at the last reading, with page cache */
};

/* Adds a reading to m. Readings without the breakdown of memory.stat are ignored. */
void executor_memory_add(struct executor_memory *m, const struct telemetry_reading *r);
/* Estimates the peak use, including peaks between readings. kernel_peak_bytes includes page
 * cache. */
uint64_t executor_memory_peak(const struct executor_memory *m, uint64_t kernel_peak_bytes);

/* Returns the limit, doubled until it covers used_bytes, but not beyond the ceiling. */
uint64_t executor_memory_grown(uint64_t limit_bytes, uint64_t used_bytes, uint64_t ceiling_bytes);

/* The final memory figures of an attempt whose job has no "memory" field. */
struct executor_memory_end {
    uint64_t peak_bytes;    /* executor_memory_peak(); 0: not known */
    uint64_t ceiling_bytes; /* the limit that the kernel enforced */
    bool out_of_room;       /* the launcher killed it because the node or quota ran out of memory */
};
/* Stores the attempt's final memory limit and reservation in *r. The reservation grows only after
 * an out-of-memory kill, to what the attempt was using. */
void executor_memory_result(const struct run_limits *l, const struct executor_memory_end *end,
                            struct job_result *r);

/* Does a sandbox's last reading prove that it never came near this limit? The kernel's peak
 * includes page cache, so a sandbox that filled its limit with that gives no proof. */
bool executor_memory_stayed_below(const struct telemetry_reading *last, uint64_t limit_bytes);

/* Returns true if this tail of a log says that a JVM or Node.js ran out of heap. */
bool executor_memory_heap_was_full(struct str log);

#endif
