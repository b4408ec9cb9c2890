/*
 * prom - Prometheus' text format (version 0.0.4), and cAdvisor's container_* families.
 */
#include <stddef.h>
#include <stdio.h>
#include <string.h>

#include "agent/telemetry/telemetry.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/num.h"

void telemetry_prom_family(struct buf *out, const char *name, enum telemetry_prom_type type,
                           const char *help)
{
    static const char *const types[] = { "counter", "gauge", "histogram" };

    REQUIRE((unsigned)type < ARRAY_LEN(types));
    (void)buf_addf(out, "# HELP %s ", name);
    for (const char *p = help; *p != '\0'; p++) {
        if (*p == '\\' || *p == '\n') {
            (void)buf_adds(out, *p == '\\' ? "\\\\" : "\\n");
        } else {
            (void)buf_addc(out, *p);
        }
    }
    (void)buf_addf(out, "\n# TYPE %s %s\n", name, types[type]);
}

/* Length of the UTF-8 sequence at the start of s; 0 when it is not valid. */
static size_t utf8_len(struct str s)
{
    uint8_t c = (uint8_t)s.p[0];
    size_t n = c < 0x80 ? 1 : c < 0xe0 ? 2 : c < 0xf0 ? 3 : 4;

    return n <= s.n && c != 0 && str_is_utf8(str_slice(s, 0, n)) ? n : 0;
}

static void add_value(struct buf *out, struct str v)
{
    for (size_t i = 0; i < v.n;) {
        size_t n = utf8_len(str_slice(v, i, v.n));
        if (n == 0) {
            (void)buf_addc(out, '?');
        } else if (v.p[i] == '\\' || v.p[i] == '"') {
            (void)buf_addc(out, '\\');
            (void)buf_addc(out, v.p[i]);
        } else if (v.p[i] == '\n') {
            (void)buf_adds(out, "\\n");
        } else {
            (void)buf_add(out, v.p + i, n);
        }
        i += n == 0 ? 1 : n;
    }
}

static void add_series(struct buf *out, const char *name, const struct telemetry_label *labels,
                       size_t nlabels)
{
    (void)buf_adds(out, name);
    for (size_t i = 0; i < nlabels; i++) {
        (void)buf_addf(out, "%c%s=\"", i == 0 ? '{' : ',', labels[i].name);
        add_value(out, labels[i].value);
        (void)buf_addc(out, '"');
    }
    (void)buf_adds(out, nlabels > 0 ? "} " : " ");
}

void telemetry_prom_u64(struct buf *out, const char *name, const struct telemetry_label *labels,
                        size_t nlabels, uint64_t v)
{
    add_series(out, name, labels, nlabels);
    (void)buf_addf(out, "%llu\n", (unsigned long long)v);
}

void telemetry_prom_seconds(struct buf *out, const char *name, const struct telemetry_label *labels,
                            size_t nlabels, uint64_t v_us)
{
    char text[40];
    int n = snprintf(text, sizeof(text), "%llu.%06u", (unsigned long long)(v_us / 1000000),
                     (unsigned)(v_us % 1000000));

    INSIST(n > 7 && (size_t)n < sizeof(text));
    while (text[n - 1] == '0') {
        text[--n] = '\0';
    }
    if (text[n - 1] == '.') {
        text[--n] = '\0';
    }
    add_series(out, name, labels, nlabels);
    (void)buf_addf(out, "%s\n", text);
}

void telemetry_job_labels(struct telemetry_label dst[TELEMETRY_JOB_LABELS], struct str job)
{
    dst[0] = (struct telemetry_label){ "job", job };
    dst[1] = (struct telemetry_label){ "job_name", job };
}

/* ---- runs ----------------------------------------------------------------------------------- */

/* The sums over all live runs of one job. */
struct live_sum {
    struct str job;
    uint64_t mem, working_set, peak, limit;
    uint64_t processes, threads;
    uint64_t cache, start_us;
    uint32_t rdt;
};

struct run_family {
    const char *name;
    bool seconds; /* the field holds microseconds, and is written as seconds */
    size_t offset;
    const char *help;
    uint32_t rdt; /* TELEMETRY_HAS_LLC or TELEMETRY_HAS_MBM if the family needs that measurement */
};

#define USED(name, seconds, field, help) \
    { \
        "container_" name, seconds, offsetof(struct telemetry_used, field), help, 0 \
    }
static const struct run_family used_families[] = {
    USED("cpu_usage_seconds_total", true, cpu_us, "CPU time of a job's runs on this node."),
    USED("cpu_user_seconds_total", true, cpu_user_us, "User CPU time of a job's runs."),
    USED("cpu_system_seconds_total", true, cpu_system_us, "System CPU time of a job's runs."),
    USED("cpu_cfs_throttled_seconds_total", true, throttled_us,
         "Time that a job's runs were held back by their CPU quota."),
    USED("cpu_cfs_throttled_periods_total", false, nr_throttled,
         "Periods in which a job's runs were held back."),
    USED("oom_events_total", false, oom_kills,
         "Processes of a job's runs that were killed for want of memory; counted when a run ends."),
    USED("fs_reads_bytes_total", false, read_bytes,
         "Bytes that a job's runs read from block devices."),
    USED("fs_writes_bytes_total", false, write_bytes,
         "Bytes that a job's runs wrote to block devices."),
    USED("fs_reads_total", false, read_ops, "Reads of block devices by a job's runs."),
    USED("fs_writes_total", false, write_ops, "Writes to block devices by a job's runs."),
    USED("network_receive_bytes_total", false, rx_bytes,
         "Bytes that a job's runs received from the network."),
    USED("network_transmit_bytes_total", false, tx_bytes,
         "Bytes that a job's runs sent to the network."),
    { "container_memory_bandwidth_bytes_total", false, offsetof(struct telemetry_used, bandwidth),
      "Bytes that a job's runs moved to and from memory.", TELEMETRY_HAS_MBM },
};
#undef USED

#define LIVE(name, seconds, field, help) \
    { \
        "container_" name, seconds, offsetof(struct live_sum, field), help, 0 \
    }
static const struct run_family live_families[] = {
    LIVE("memory_usage_bytes", false, mem, "Memory of a job's live runs, page cache too."),
    LIVE("memory_working_set_bytes", false, working_set,
         "Memory of a job's live runs without page cache that was not used lately."),
    LIVE("memory_max_usage_bytes", false, peak, "Sum of the memory peaks of a job's live runs."),
    LIVE("spec_memory_limit_bytes", false, limit, "Sum of the memory limits of a job's live runs."),
    LIVE("processes", false, processes, "Processes of a job's live runs."),
    LIVE("threads", false, threads,
         "Threads of a job's live runs, each process with one at least."),
    LIVE("start_time_seconds", true, start_us,
         "UNIX time at which the oldest live run of a job started."),
    { "container_llc_occupancy_bytes", false, offsetof(struct live_sum, cache),
      "Last level cache that a job's live runs hold.", TELEMETRY_HAS_LLC },
};
#undef LIVE

/* The working set as cAdvisor defines it: all memory except inactive page cache, but at least the
 * unreclaimable memory. */
static uint64_t working_set(const struct telemetry_sample *s)
{
    uint64_t fixed = s->mem_anon + s->mem_shmem + s->mem_kernel;
    uint64_t rest = num_minus(s->mem_bytes, s->mem_inactive);

    fixed = fixed < s->mem_bytes ? fixed : s->mem_bytes;
    return rest > fixed ? rest : fixed;
}

static void live_add(struct live_sum *s, const struct telemetry_live *l)
{
    uint64_t start = l->start_wall_us > 0 ? (uint64_t)l->start_wall_us : 0;

    s->mem += l->now.mem_bytes;
    s->working_set += working_set(&l->now);
    s->peak += l->mem_peak_bytes;
    s->limit += l->mem_limit_bytes;
    s->processes += num_minus(l->processes, l->idle_processes);
    s->threads += num_minus(l->now.pids, l->idle_processes);
    s->cache += l->now.llc_bytes;
    s->rdt |= l->now.rdt;
    s->start_us = s->start_us == 0 || start < s->start_us ? start : s->start_us;
}

/* Returns the job's entry in sums, appending a new one if needed. */
static struct live_sum *live_find(struct live_sum *sums, size_t *n, struct str job)
{
    for (size_t i = 0; i < *n; i++) {
        if (str_eq(sums[i].job, job)) {
            return &sums[i];
        }
    }
    sums[*n].job = job;
    return &sums[(*n)++];
}

/* Writes one series. The family's HELP and TYPE lines are written before its first series, so a
 * family without series is left out. */
static void series(struct buf *out, const struct run_family *f, enum telemetry_prom_type type,
                   struct str job, const void *fields, bool *begun)
{
    struct telemetry_label labels[TELEMETRY_JOB_LABELS];
    uint64_t v = 0;

    if (!*begun) {
        telemetry_prom_family(out, f->name, type, f->help);
        *begun = true;
    }
    telemetry_job_labels(labels, job);
    memcpy(&v, (const char *)fields + f->offset, sizeof(v));
    if (f->seconds) {
        telemetry_prom_seconds(out, f->name, labels, ARRAY_LEN(labels), v);
    } else {
        telemetry_prom_u64(out, f->name, labels, ARRAY_LEN(labels), v);
    }
}

int telemetry_prom_live(struct buf *out, const struct telemetry_metrics *m,
                        const struct telemetry_live *runs, size_t n)
{
    AUTO_MEM struct live_sum *sums = mem_calloc(n + 1, sizeof(*sums));
    size_t len = 0;

    for (size_t i = 0; i < n; i++) {
        live_add(live_find(sums, &len, str_of(telemetry_job_label(m, runs[i].job))), &runs[i]);
    }
    for (size_t f = 0; f < ARRAY_LEN(used_families); f++) {
        const struct telemetry_used *used;
        struct str job;
        bool begun = false;
        for (size_t at = 0; (used = telemetry_used_next(m, &at, &job)) != NULL;) {
            if ((used_families[f].rdt & ~used->rdt) == 0) {
                series(out, &used_families[f], TELEMETRY_COUNTER, job, used, &begun);
            }
        }
    }
    for (size_t f = 0; f < ARRAY_LEN(live_families); f++) {
        bool begun = false;
        for (size_t i = 0; i < len; i++) {
            if ((live_families[f].rdt & ~sums[i].rdt) == 0) {
                series(out, &live_families[f], TELEMETRY_GAUGE, sums[i].job, &sums[i], &begun);
            }
        }
    }
    return buf_error(out);
}
