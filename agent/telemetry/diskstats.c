/* Parses /proc/diskstats (diskstats.h). */
#include "agent/telemetry/diskstats.h"

#include "agent/telemetry/telemetry.h"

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
    return (struct diskstats_device){
        .number = DISKSTATS_DEVICE(v[MAJOR], v[MINOR]),
        .total = { .bytes = (v[SECTORS_READ] + v[SECTORS_WRITTEN]) * SECTOR_BYTES,
                   .operations = v[READS] + v[WRITES],
                   .busy_ms = v[BUSY_MS],
                   .written_bytes = v[SECTORS_WRITTEN] * SECTOR_BYTES,
                   .writes = v[WRITES] },
    };
}

void telemetry_diskstats_add(struct diskstats *s, struct str text)
{
    struct str line;

    for (s->len = 0; s->len < DISKSTATS_DEVICES && str_split(&text, '\n', &line); s->len++) {
        struct diskstats_device now = parse_line(line);
        const struct diskstats_device *before = &s->devices[s->len];
        /* A device that has come or gone moves the lines after it, which then miss one reading. */
        if (now.number == before->number) {
            now.added = (struct diskstats_work){
                .bytes = telemetry_since(before->total.bytes, now.total.bytes),
                .operations = telemetry_since(before->total.operations, now.total.operations),
                .busy_ms = telemetry_since(before->total.busy_ms, now.total.busy_ms),
                .written_bytes =
                    telemetry_since(before->total.written_bytes, now.total.written_bytes),
                .writes = telemetry_since(before->total.writes, now.total.writes),
            };
        }
        s->devices[s->len] = now;
    }
}

struct diskstats_work telemetry_diskstats_sum(const struct diskstats *s, uint64_t device,
                                              uint64_t busy_ms)
{
    struct diskstats_work sum = { .bytes = 0 };

    for (const struct diskstats_device *d = s->devices; d < s->devices + s->len; d++) {
        if (device != 0 ? d->number == device : d->added.busy_ms >= busy_ms) {
            sum.bytes += d->added.bytes;
            sum.operations += d->added.operations;
            sum.busy_ms += d->added.busy_ms;
            sum.written_bytes += d->added.written_bytes;
            sum.writes += d->added.writes;
        }
    }
    return sum;
}
