/* Computes a sandbox's real memory use, and the growth of a learned limit. */
#include "agent/executor/memory.h"

#include "agent/executor/capacity.h"

static uint64_t greater(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static uint64_t lesser(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

void executor_memory_add(struct executor_memory *m, const struct telemetry_reading *r)
{
    if ((r->has & TELEMETRY_HAS_MEMORY) == 0 || (r->has & TELEMETRY_HAS_MEMORY_STAT) == 0) {
        return;
    }
    m->charged_bytes = r->mem_bytes;
    m->used_bytes = telemetry_memory_used(r);
    m->used_peak_bytes = greater(m->used_peak_bytes, m->used_bytes);
    m->cache_peak_bytes = greater(m->cache_peak_bytes, r->mem_bytes - m->used_bytes);
}

uint64_t executor_memory_peak(const struct executor_memory *m, uint64_t kernel_peak_bytes)
{
    return greater(m->used_peak_bytes,
                   kernel_peak_bytes - lesser(m->cache_peak_bytes, kernel_peak_bytes));
}

uint64_t executor_memory_grown(uint64_t limit_bytes, uint64_t used_bytes, uint64_t ceiling_bytes)
{
    while (limit_bytes != 0 && limit_bytes < lesser(used_bytes, ceiling_bytes)) {
        limit_bytes = lesser(2 * limit_bytes, ceiling_bytes);
    }
    return limit_bytes;
}

void executor_memory_result(const struct run_limits *l, const struct executor_memory_end *end,
                            struct job_result *r)
{
    const uint64_t ceiling = end->ceiling_bytes;
    const uint64_t nearly = ceiling - ceiling / 16;
    uint64_t used = lesser(end->peak_bytes, ceiling);
    uint64_t reserve = capacity_reserve_of(l);

    if (r->reason == RUN_REASON_OOM) {
        /* The kernel drops page cache before it kills, so its peak shows whether the ceiling was
         * reached. */
        const uint64_t charged = r->usage.memory_peak_bytes;
        used = end->out_of_room                    ? lesser(used, nearly)
               : charged == 0 || charged >= nearly ? ceiling
                                                   : used;
        reserve = greater(reserve, used);
    }
    r->memory_bytes = executor_memory_grown(l->memory_bytes, used, ceiling);
    r->memory_reserve_bytes = reserve;
}

bool executor_memory_stayed_below(const struct telemetry_reading *last, uint64_t limit_bytes)
{
    return (last->has & TELEMETRY_HAS_PEAK) != 0 && last->mem_peak_bytes != 0 &&
           last->mem_peak_bytes < limit_bytes - limit_bytes / 16;
}

bool executor_memory_heap_was_full(struct str log)
{
    return str_contains(log, "OutOfMemoryError: Java heap space") ||
           str_contains(log, "OutOfMemoryError: GC overhead limit exceeded") ||
           str_contains(log, "JavaScript heap out of memory");
}
