/*
 * size - how much memory and which share of the processors a run gets.
 *
 * Pure rules over what was measured (learn.h). What is learned is the *reservation*: the memory
 * that placement counts on. It is p99 (1 + margin) (1 + 1/n) of the job's decayed histogram of
 * needs; or, where the run's size explains most of their spread, of the needs over a + b x size.
 * The *limit* is never learned down: a program may size its heap by it. A limit that the user fixed
 * always wins.
 */
#ifndef AGENT_ROUTING_SIZE_H
#define AGENT_ROUTING_SIZE_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/routing/learn.h"

enum {
    ROUTE_MEMORY_FLOOR = 16 * 1024 * 1024,
    ROUTE_MEMORY_FIRST = 512 * 1024 * 1024,
    ROUTE_CPU_WEIGHT_MIN = 10,
    ROUTE_CPU_WEIGHT_MAX = 1000,
};

enum route_size_basis {
    ROUTE_SIZE_FIRST,   /* nothing is known */
    ROUTE_SIZE_LEARNED, /* what this job needed */
    ROUTE_SIZE_FIXED,   /* the user's own limit */
};

struct route_size_ask {
    uint64_t fixed_bytes;    /* the job document's own limit; 0: none */
    uint64_t first_bytes;    /* the least limit, and a first run's reservation; 0: 512 MiB */
    uint64_t size_bytes;     /* of the run: what its call stated, else its payload's */
    bool one_off;            /* earlier runs were other commands */
    uint64_t node_max_bytes; /* the largest that a run can have; 0: no bound */
    uint64_t largest_bytes;  /* the same on the largest node, for a job that needs more; 0: none */
};

struct route_size {
    enum route_size_basis basis;
    uint64_t limit_bytes;
    uint64_t reserve_bytes; /* what admission counts */
    uint64_t learned_bytes; /* what the run is expected to need at most; 0: nothing is known */
    bool by_size;           /* learned_bytes follows the run's size */
    bool needs_disk;        /* a run of the job was killed because its files filled its memory */
    uint64_t p50_bytes, p95_bytes, p99_bytes;
    double margin;
    double runs;         /* that the quantiles are of, decayed */
    uint32_t cpu_weight; /* 100 is one processor; 0: nothing is known */
    uint32_t cores_p95_milli;
    uint32_t cores_milli; /* processors that a run keeps busy, in the mean; 0: not known */
};

/* known NULL: nothing. */
void route_size_decide(const struct route_totals *known, const struct route_size_ask *ask,
                       struct route_size *ret);
/* The need at this size by the line over the known runs and this one; 0 while they are too few. */
uint64_t route_size_line(const struct route_totals *known, uint64_t size_bytes,
                         uint64_t need_bytes);
/* The limit after a kill: twice the last one, then the most that the node gives; 0 when it had that
 * already: the run has failed. */
uint64_t route_size_grow(uint64_t killed_bytes, uint64_t node_max_bytes);
/* What a run needed, between the kernel's peak (which counts page cache that it did not need) and
 * the largest sample of what cannot be reclaimed. With few samples the peak is believed; a peak at
 * the limit is only page cache that filled it when enough samples say so. */
uint64_t route_memory_need(uint64_t peak_bytes, uint64_t fixed_peak_bytes, uint32_t samples,
                           uint64_t limit_bytes);

/* How a job uses the cache: its class, from 8 runs with cache readings on. */
enum route_cache {
    ROUTE_CACHE_DEFAULT,
    /* More than 1 GB per processor second to and from memory: a quarter of a core's fair share of a
     * socket, as servers are built. */
    ROUTE_CACHE_POLLUTER
};
struct route_cache_use {
    enum route_cache class;
    double per_cpu_s; /* bytes to and from memory per processor second */
    double runs;      /* with cache readings, decayed */
};
void route_cache_decide(const struct route_totals *t, struct route_cache_use *ret);
const char *route_cache_name(enum route_cache class); /* "default", "polluter" */

void route_size_to_json(struct json_w *w, const struct route_size *s); /* one object */

#endif
