/*
 * disk_budget - how a node divides the disk of its data directory. All processes of a node apply
 * these rules to the disk's present size and free space, so they need no shared account.
 *
 *   store.min_free_bytes  is left to the databases. With less free, the node refuses new work.
 *   a margin above it     keeps concurrent writers, which each check first, from passing that line.
 *   the rest, the "room"  is for outputs, results, replicas, images, caches and runs' disks.
 *                         Ended runs and their replicas keep at most half of what the others leave.
 *
 * Pure.
 */
#ifndef COMMON_DISK_BUDGET_H
#define COMMON_DISK_BUDGET_H

#include <stdint.h>

struct disk_budget {
    uint64_t total_bytes, free_bytes; /* of the file system; a total of 0: unknown, and all fits */
    uint64_t min_free_bytes;          /* store.min_free_bytes */
};

/* The bytes that may still be written. */
uint64_t disk_budget_compute_room(struct disk_budget b);
/* The room that the disk would have if it were empty. */
uint64_t disk_budget_compute_largest_room(struct disk_budget b);
/* The bytes by which a file that an accepted run needs may grow, if it has `held` bytes. Without
 * room, a file may grow while it is small beside the free space. So the largest writer fails first,
 * and small runs finish. */
uint64_t disk_budget_compute_growth(struct disk_budget b, uint64_t held);
/* The most that ended runs and replicas may keep, if they keep kept_bytes now. UINT64_MAX if the
 * disk would be full even without them, so that deleting them is of no use. */
uint64_t disk_budget_compute_history(struct disk_budget b, uint64_t kept_bytes);

#endif
