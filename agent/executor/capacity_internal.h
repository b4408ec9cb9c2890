/* capacity_internal - the state behind capacity.h, for capacity.c and capacity_recount.c. */
#ifndef AGENT_EXECUTOR_CAPACITY_INTERNAL_H
#define AGENT_EXECUTOR_CAPACITY_INTERNAL_H

#include "agent/executor/capacity.h"
#include "common/map.h"

struct hold {
    struct ulid run; /* the map's key */
    uint32_t attempt;
    uint64_t memory_bytes;
    uint32_t cores_milli;
    enum run_cache cache;
    uint64_t disk_bytes;
    char *devices; /* NULL: none */
};

struct capacity {
    char name[RUN_NODE_CAP];
    struct facts_size size;
    struct map holds; /* struct hold */
    unsigned slots_used;
    uint64_t memory_used;
    uint64_t memory_foreign; /* the part of size.memory_bytes that other programs use */
    uint64_t cpu_held_milli;
    unsigned cache_used[RUN_CACHE_COUNT]; /* slots_used, split by CPU cache class */
    struct capacity_queue queue;
    struct inventory *stock;
    struct capacity_claims claims;
    uint64_t run_us; /* moving mean of attempts' durations; 0: none has ended yet */
    struct facts_class class_of;
    struct route_fact facts[FACTS_MAX];
    size_t facts_len;
};

/* For tests: returns NULL, or the first inconsistency in the state (common/recount.h). */
const char *capacity_recount(const struct capacity *r);

#endif
