/*
 * recount_pace - when a simulator recounts a core. A recount reads the whole state, so each step
 * pays for a fixed number of items (entries, tickets, rows). A core with fewer items is recounted
 * after every step, and a larger core after proportionally more steps.
 */
#ifndef TESTS_LIB_RECOUNT_PACE_H
#define TESTS_LIB_RECOUNT_PACE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { RECOUNT_ITEMS_PER_STEP = 16, RECOUNT_HASHED_BYTES_PER_STEP = 32 };

/* `steps` is the core's count of steps, and *last that count at the previous recount. */
static inline bool recount_is_due(uint64_t *last, uint64_t steps, size_t items,
                                  size_t items_per_step)
{
    if (steps - *last <= items / items_per_step) {
        return false;
    }
    *last = steps;
    return true;
}

#endif
