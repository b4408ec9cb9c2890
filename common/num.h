/* num - arithmetic on counts, sizes and times that neither wraps nor goes below 0. */
#ifndef COMMON_NUM_H
#define COMMON_NUM_H

#include <stdint.h>

static inline uint64_t num_min(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static inline uint64_t num_max(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* a - b, or 0 if b is greater. */
static inline uint64_t num_minus(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

/* Compares two uint64_t, for qsort() and bsearch(). */
static inline int num_order(const void *a, const void *b)
{
    const uint64_t x = *(const uint64_t *)a;
    const uint64_t y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

#endif
