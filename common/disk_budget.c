#include "common/disk_budget.h"

#include "common/num.h"

enum {
    MARGIN_PART = 32,
    MARGIN_MAX = 256 << 20,
    SMALL_PART = 16, /* a small output is at most this part of the free space */
    HISTORY_MIN = 1 << 20,
};

uint64_t disk_budget_compute_room(struct disk_budget b)
{
    const uint64_t part = b.total_bytes / MARGIN_PART;

    return b.total_bytes == 0 ? UINT64_MAX
                              : num_minus(num_minus(b.free_bytes, b.min_free_bytes),
                                          part < MARGIN_MAX ? part : MARGIN_MAX);
}

uint64_t disk_budget_compute_largest_room(struct disk_budget b)
{
    b.free_bytes = b.total_bytes;
    return disk_budget_compute_room(b);
}

uint64_t disk_budget_compute_growth(struct disk_budget b, uint64_t held)
{
    const uint64_t room = disk_budget_compute_room(b);
    const uint64_t small = num_minus(b.free_bytes / SMALL_PART, held);

    return room > small ? room : small;
}

uint64_t disk_budget_compute_history(struct disk_budget b, uint64_t kept_bytes)
{
    b.free_bytes += kept_bytes;
    if (b.total_bytes == 0 || b.free_bytes <= b.min_free_bytes) {
        return UINT64_MAX;
    }
    const uint64_t half = disk_budget_compute_room(b) / 2;
    return half > HISTORY_MIN ? half : HISTORY_MIN;
}
