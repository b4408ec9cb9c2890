/* backoff - the pause before an operation that keeps failing is tried again. Pure. */
#ifndef COMMON_BACKOFF_H
#define COMMON_BACKOFF_H

#include <stdint.h>

/* Returns 0 without a failure, first_ms after one, and twice as much after each further consecutive
 * failure, up to max_ms. */
static inline uint64_t backoff_get_pause_ms(uint64_t failures, uint64_t first_ms, uint64_t max_ms)
{
    if (failures == 0) {
        return 0;
    }
    return failures > 64 || first_ms > max_ms >> (failures - 1) ? max_ms
                                                                : first_ms << (failures - 1);
}

#endif
