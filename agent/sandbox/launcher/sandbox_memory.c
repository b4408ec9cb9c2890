/* Computes how much memory the machine's other programs leave for sandboxes. Pure. */
#include "agent/sandbox/sandbox.h"

enum {
    SPARE_PARTS = 32, /* this part of the memory stays free, for the kernel and for growth */
    STEPS = 128,
};

struct sandbox_meminfo sandbox_meminfo_parse(struct str text)
{
    struct sandbox_meminfo found = { .available_bytes = UINT64_MAX };
    struct str line;

    while (str_split(&text, '\n', &line)) {
        struct str name;
        uint64_t kib;
        if (!str_split(&line, ':', &name) || !str_ends(line, "kB") ||
            str_u64_in(str_trim(str_slice(line, 0, line.n - 2)), 0, UINT64_MAX >> 10, &kib) != 0) {
            continue;
        }
        if (str_eqs(name, "MemTotal")) {
            found.total_bytes = kib << 10;
        } else if (str_eqs(name, "MemAvailable")) {
            found.available_bytes = kib << 10;
        }
    }
    return found;
}

uint64_t sandbox_memory_round_left(uint64_t before_bytes, uint64_t measured_bytes,
                                   uint64_t total_bytes)
{
    const uint64_t spare = total_bytes / SPARE_PARTS;
    const uint64_t step = total_bytes / STEPS + 1;
    const uint64_t left = measured_bytes > spare ? (measured_bytes - spare) / step * step : 0;

    return left == before_bytes + step ? before_bytes : left;
}
