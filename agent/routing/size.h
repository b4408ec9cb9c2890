/*
 * size - how much memory and how many processors a run gets.
 *
 * Pure rules over what was measured (learn.h). The learned value is the *reservation*: the memory
 * that placement counts on. It is p99 * (1 + margin), where p99 comes from the job's decayed
 * histogram of memory needs. If the run's size explains most of their spread, p99 comes from the
 * needs relative to a fitted line a + b * size. The margin falls as 1/n over n runs: a run above
 * its reservation is killed only on a full node, and is then tried again. Learning never lowers the
 * *limit*, because a program may size its heap by it. A limit that the user set always wins. A run
 * that allows no retry reserves its whole limit.
 */
#ifndef AGENT_ROUTING_SIZE_H
#define AGENT_ROUTING_SIZE_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/routing/learn.h"

enum {
    ROUTE_MEMORY_FLOOR = 16 * 1024 * 1024,
    ROUTE_MEMORY_FIRST = 512 * 1024 * 1024,
};

enum route_size_basis {
    ROUTE_SIZE_FIRST,   /* nothing is known */
    ROUTE_SIZE_LEARNED, /* learned from what the job's runs needed */
    ROUTE_SIZE_FIXED,   /* the user's own limit */
};

struct route_size_ask {
    uint64_t fixed_bytes; /* the job document's own limit; 0: none */
    uint64_t first_bytes; /* the smallest limit, and a first run's reservation; 0: 512 MiB */
    uint64_t size_bytes;  /* the input's size as the caller stated it, or else the payload's size */
    bool one_off;         /* the run is a one-off, so earlier runs had other commands */
    bool has_no_retry;    /* a run that is killed for memory is not tried again */
    uint64_t node_max_bytes; /* the most memory that a run can have on this node; 0: no bound */
    uint64_t largest_bytes;  /* the same on the largest node, used if the job needs more; 0: none */
};

struct route_size {
    enum route_size_basis basis;
    uint64_t limit_bytes;
    uint64_t reserve_bytes; /* the memory that admission reserves for the run */
    uint64_t learned_bytes; /* what the run is expected to need at most; 0: nothing is known */
    bool by_size;           /* learned_bytes depends on the run's size */
    bool needs_disk;        /* the files of a run of the job have filled its memory or its disk */
    uint64_t disk_bytes;    /* with needs_disk: its size, if that is above the default */
    uint64_t p50_bytes, p95_bytes, p99_bytes;
    uint64_t least_bytes, median_bytes; /* without a margin; with by_size, at this run's size */
    double margin;
    double runs; /* the decayed number of runs behind the quantiles */
    uint32_t cores_p95_milli;
    uint32_t cores_milli; /* the mean of the processors that a run keeps busy; 0: unknown */
};

/* Decides a run's memory and processors. `known` is NULL if nothing is known of the job. */
void route_size_decide(const struct route_totals *known, const struct route_size_ask *ask,
                       struct route_size *ret);
/* Fits a line of memory need over input size to the known runs plus one that needed need_bytes, and
 * returns the line's value at size_bytes. Returns 0 while there are too few runs. */
uint64_t route_size_line(const struct route_totals *known, uint64_t size_bytes,
                         uint64_t need_bytes);
/* Returns the memory limit after an OOM kill: twice the last limit, but at most node_max_bytes.
 * Returns 0 if the run already had that maximum, and so has failed. */
uint64_t route_size_grow(uint64_t killed_bytes, uint64_t node_max_bytes);
/* Estimates the memory that a run needed. It lies between peak_bytes, the kernel's peak, which
 * includes page cache that the run did not need, and fixed_peak_bytes, the largest sample of memory
 * that cannot be reclaimed. With few samples the kernel's peak is used. With enough samples, a peak
 * at the limit is put down to page cache. */
uint64_t route_memory_need(uint64_t peak_bytes, uint64_t fixed_peak_bytes, uint32_t samples,
                           uint64_t limit_bytes);

/* How a job uses the processor's cache. A job is classified once it has 8 runs with cache readings.
 */
enum route_cache {
    ROUTE_CACHE_DEFAULT,
    /* The job moves more than 1 GB to and from memory per processor second. On typical servers that
     * is a quarter of a core's fair share of its socket's bandwidth. */
    ROUTE_CACHE_POLLUTER
};
struct route_cache_use {
    enum route_cache class;
    double per_cpu_s; /* bytes to and from memory per processor second */
    double runs;      /* the decayed number of runs with cache readings */
};
void route_cache_decide(const struct route_totals *t, struct route_cache_use *ret);
const char *route_cache_name(enum route_cache class); /* "default", "polluter" */

void route_size_to_json(struct json_w *w, const struct route_size *s); /* one object */

#endif
