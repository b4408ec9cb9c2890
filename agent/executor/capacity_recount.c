/* Recounts what is in use on this machine from the reservations (common/recount.h). */
#include <string.h>

#include "agent/executor/capacity_internal.h"
#include "agent/executor/inventory_internal.h"
#include "common/recount.h"

static unsigned count_device_holds(const struct capacity *r, const char *device)
{
    const struct hold *h;
    unsigned holds = 0;

    for (size_t i = 0; (h = map_next(&r->holds, &i)) != NULL;) {
        for (struct str rest = str_of(h->devices), id; str_split(&rest, ',', &id);) {
            holds += str_eqs(id, device);
        }
    }
    return holds;
}

const char *capacity_recount(const struct capacity *r)
{
    unsigned cache_used[RUN_CACHE_COUNT] = { 0 };
    uint64_t memory_bytes = 0;
    uint64_t cores_milli = 0;
    uint64_t disk_bytes = 0;
    uint32_t disk_sums[CAPACITY_DISKS][3] = { 0 };
    const struct hold *h;

    for (size_t i = 0; r->holds.len != 0 && (h = map_next(&r->holds, &i)) != NULL;) {
        RECOUNT(!capacity_claims_counts(&r->claims, h->run));
        memory_bytes += h->memory_bytes;
        cores_milli += h->cores_milli;
        disk_bytes += h->disk_bytes;
        uint32_t *sums = disk_sums[h->disk.on - r->disks];
        sums[0]++;
        sums[1] += h->disk.milli;
        sums[2] += h->disk.waiting_milli;
        cache_used[h->cache]++;
    }
    RECOUNT(r->slots_used == r->holds.len);
    RECOUNT(recount_list(&r->order) == r->holds.len);
    RECOUNT(r->memory_used == memory_bytes);
    RECOUNT(r->cpu_held_milli == cores_milli);
    for (size_t i = 0; i < CAPACITY_DISKS; i++) {
        const struct capacity_disk *d = &r->disks[i];
        RECOUNT(d->runs == disk_sums[i][0] && d->milli == disk_sums[i][1] &&
                d->waiting_milli == disk_sums[i][2]);
    }
    RECOUNT(r->stock->disk_held_bytes == disk_bytes);
    RECOUNT(memcmp(r->cache_used, cache_used, sizeof cache_used) == 0);
    for (size_t i = 0; i < r->stock->units_len; i++) {
        RECOUNT(r->stock->units[i].holds == count_device_holds(r, r->stock->units[i].id));
    }
    return NULL;
}
