/* Parses /proc/diskstats (diskstats.h). */
#include "agent/telemetry/diskstats.h"

enum { MAJOR, MINOR, READS = 3, SECTORS_READ = 5, WRITES = 7, SECTORS_WRITTEN = 9, BUSY_MS = 12 };
enum { SECTOR_BYTES = 512 };

static struct diskstats_device parse_line(struct str line)
{
    uint64_t v[BUSY_MS + 1] = { 0 };
    size_t len = 0;

    for (struct str word; len <= BUSY_MS && str_split(&line, ' ', &word);) {
        if (word.n != 0) {
            (void)str_u64(word, &v[len++]);
        }
    }
    return (struct diskstats_device){ .number = v[MAJOR] << 32 | v[MINOR],
                                      .operations = v[READS] + v[WRITES],
                                      .sectors = v[SECTORS_READ] + v[SECTORS_WRITTEN],
                                      .busy_ms = v[BUSY_MS] };
}

struct diskstats_work telemetry_diskstats_add(struct diskstats *s, struct str text,
                                              uint64_t busy_ms)
{
    struct diskstats_work sum = { .devices = 0 };
    struct str line;

    for (size_t i = 0; i < DISKSTATS_DEVICES && str_split(&text, '\n', &line); i++) {
        const struct diskstats_device now = parse_line(line);
        const struct diskstats_device before = s->devices[i];
        s->devices[i] = now;
        /* A device that has come or gone moves the lines after it, which then miss one reading. */
        if (now.number == before.number && now.busy_ms > before.busy_ms &&
            now.busy_ms - before.busy_ms >= busy_ms && now.sectors >= before.sectors &&
            now.operations >= before.operations) {
            sum.bytes += (now.sectors - before.sectors) * SECTOR_BYTES;
            sum.operations += now.operations - before.operations;
            sum.devices++;
        }
    }
    return sum;
}
