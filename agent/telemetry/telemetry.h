/*
 * telemetry - measures a run's resource usage (samples and totals) and writes Prometheus text.
 *
 * The launcher opens a slot's cgroup files (telemetry_open) and passes the descriptors to the
 * unprivileged agent process, which reads them (telemetry_read) while the slot exists. Slots reuse
 * their cgroups, so a run's usage is the difference between readings: a meter takes the reading
 * before the run as its base, and turns later readings into samples and, at the end, totals.
 *
 *     telemetry_read(fds, TELEMETRY_ALL, &r);    before the run's first process
 *     telemetry_meter_init(&m, &r, wall_us, peak_was_reset);
 *     telemetry_read(fds, TELEMETRY_CHEAP, &r);  every telemetry.interval
 *     telemetry_meter_add(&m, &r, at_us, &sample); telemetry_series_add(&series, &sample);
 *     telemetry_read(fds, TELEMETRY_ALL, &r);    after its last process, before the slot's reuse
 *     telemetry_meter_end(&m, &r, at_us, &totals);
 *
 * Times are in microseconds and sizes in bytes. Pure except for sys_*.c (telemetry_open,
 * telemetry_read, telemetry_peak_reset, telemetry_fds_close, telemetry_disks_below,
 * telemetry_perf_…).
 */
#ifndef AGENT_TELEMETRY_H
#define AGENT_TELEMETRY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/json.h"
#include "common/str.h"

/* ---- cgroup files --------------------------------------------------------------------------- */

/* The kinds of files that figures are read from; V1 and V2 are the cgroup versions. Each has a name
 * and a format. The launcher's messages use these numbers, so only append. */
enum telemetry_file {
    TELEMETRY_V2_CPU_STAT,
    TELEMETRY_V2_MEMORY_CURRENT,
    TELEMETRY_V2_MEMORY_PEAK,
    TELEMETRY_V2_MEMORY_STAT,
    TELEMETRY_V2_MEMORY_EVENTS,
    TELEMETRY_V2_IO_STAT,
    TELEMETRY_V1_CPU_STAT, /* throttling only */
    TELEMETRY_V1_CPUACCT_USAGE,
    TELEMETRY_V1_CPUACCT_STAT,
    TELEMETRY_V1_MEMORY_USAGE,
    TELEMETRY_V1_MEMORY_MAX_USAGE,
    TELEMETRY_V1_MEMORY_STAT,
    TELEMETRY_V1_MEMORY_OOM_CONTROL,
    TELEMETRY_V1_MEMORY_KMEM_USAGE,
    TELEMETRY_V1_IO_SERVICE_BYTES,
    TELEMETRY_V1_IO_SERVICED,
    TELEMETRY_PIDS_CURRENT, /* the same in cgroup v1 and v2 */
    /* Pressure files exist only in cgroup v2. On a cgroup v1 host, a slot also has a v2 group
     * without controllers, which provides them. */
    TELEMETRY_CPU_PRESSURE,
    TELEMETRY_MEMORY_PRESSURE,
    TELEMETRY_IO_PRESSURE,
    /* Counters of the run's network interface, with rx and tx as the run sees them. */
    TELEMETRY_NET_RX_BYTES,
    TELEMETRY_NET_TX_BYTES,
    TELEMETRY_NET_RX_PACKETS,
    TELEMETRY_NET_TX_PACKETS,
    /* Files of the run's resctrl monitoring group, one per cache domain: last-level cache occupancy
     * (LLC), and bytes moved to and from memory (MBM). */
    TELEMETRY_RDT_LLC,
    TELEMETRY_RDT_LLC_LAST = TELEMETRY_RDT_LLC + 7,
    TELEMETRY_RDT_MBM,
    TELEMETRY_RDT_MBM_LAST = TELEMETRY_RDT_MBM + 7,
    /* The resctrl group's mon_data directory, used instead of the files above on machines with more
     * than TELEMETRY_RDT_DOMAINS cache domains. An AMD EPYC has one last-level cache for every 3 to
     * 16 cores. */
    TELEMETRY_RDT_ALL,
    TELEMETRY_PROCS, /* a line for each process; only telemetry_processes() reads it */
    TELEMETRY_FILE_COUNT
};
enum { TELEMETRY_RDT_DOMAINS = 8, TELEMETRY_RDT_SETTLE_US = 200000 };

struct telemetry_fds {
    int fd[TELEMETRY_FILE_COUNT]; /* -1: the file is not available */
};

/* Directory descriptors of one slot's cgroups: the cgroup v2 group, and the cgroup v1 groups by
 * controller. -1 means none; one descriptor may appear several times. A controller is read from its
 * v1 directory if it has one, else from v2. */
struct telemetry_dirs {
    int v2;
    int cpu, cpuacct, memory, blkio, pids;
};
#define TELEMETRY_DIRS_NONE ((struct telemetry_dirs){ -1, -1, -1, -1, -1, -1 })

/* ---- readings ------------------------------------------------------------------------------- */

/* Bits that say which parts of a reading were read successfully. */
enum telemetry_part {
    TELEMETRY_HAS_CPU = 1 << 0,
    TELEMETRY_HAS_CPU_SPLIT = 1 << 1, /* separate user and system times */
    TELEMETRY_HAS_THROTTLE = 1 << 2,
    TELEMETRY_HAS_MEMORY = 1 << 3,
    TELEMETRY_HAS_MEMORY_STAT = 1 << 4,
    TELEMETRY_HAS_PEAK = 1 << 5,
    TELEMETRY_HAS_OOM = 1 << 6,
    TELEMETRY_HAS_IO = 1 << 7,
    TELEMETRY_HAS_PIDS = 1 << 8,
    TELEMETRY_HAS_PSI_CPU = 1 << 9,
    TELEMETRY_HAS_PSI_MEMORY = 1 << 10,
    TELEMETRY_HAS_PSI_IO = 1 << 11,
    TELEMETRY_HAS_FAULTS = 1 << 12,
    TELEMETRY_HAS_NET = 1 << 13,
    TELEMETRY_HAS_LLC = 1 << 14,          /* cache occupancy, read for all cache domains */
    TELEMETRY_HAS_MBM = 1 << 15,          /* memory traffic, read for all cache domains */
    TELEMETRY_HAS_PERF = 1 << 16,         /* hardware performance counters */
    TELEMETRY_HAS_PSI_CPU_FULL = 1 << 17, /* cpu.pressure's "full" line (Linux 5.13+) */
    TELEMETRY_HAS_DELAY = 1 << 18         /* set only in totals */
};

/* The kernel's raw figures. Counters run from the creation of the cgroup. */
struct telemetry_reading {
    uint32_t has; /* enum telemetry_part bits */
    /* cgroup v1 counts user and system time in ticks of 10 ms, so their sum may exceed the total by
     * two ticks. */
    uint64_t cpu_total_us, cpu_user_us, cpu_system_us;
    uint64_t throttled_us, nr_throttled;
    uint64_t mem_bytes; /* all charged memory, including page cache */
    uint64_t mem_anon, mem_file, mem_kernel,
        mem_shmem;         /* mem_file includes shmem, as in the kernel */
    uint64_t mem_inactive; /* inactive page cache; not included in the launcher's messages */
    uint64_t mem_peak_bytes;
    uint64_t faults_minor, faults_major;
    uint64_t oom_kills;
    uint64_t io_read_bytes, io_write_bytes, io_read_ops, io_write_ops;
    uint64_t pids;
    uint64_t psi_cpu_us, psi_memory_us, psi_io_us; /* "some" totals of the *.pressure files */
    /* the "full" total of cpu.pressure; wraps around, because the launcher's files store only 32
     * bits */
    uint32_t psi_cpu_full_us;
    uint64_t net_rx_bytes, net_tx_bytes, net_rx_packets, net_tx_packets;
    uint64_t llc_bytes; /* last-level cache occupancy: a gauge, summed over the cache domains */
    uint64_t mbm_bytes;
    uint64_t cycles, instructions, cache_misses; /* cache_misses: last-level cache */
};

/* Parses one file's text into r, skipping unknown and malformed lines. Returns 0, or -ENODATA with
 * r unchanged if nothing was understood. A resctrl file is added to r's sum over the cache domains;
 * "Unavailable", "Unassigned" and "Error" give -ENODATA. */
int telemetry_parse(enum telemetry_file file, struct str text, struct telemetry_reading *r);
/* A disk's position in a stack of block devices (LVM, LUKS, md). */
enum telemetry_disk_place {
    TELEMETRY_DISK_BOTTOM, /* not built on other disks */
    TELEMETRY_DISK_MIDDLE,
    TELEMETRY_DISK_TOP /* built on other disks, with none built on it */
};
enum { TELEMETRY_DISKS_MAX = 64 };
struct telemetry_disks {
    size_t len;
    struct telemetry_disk {
        char device[24]; /* major:minor as in the cgroup files, such as "254:0" */
        enum telemetry_disk_place place;
    } v[TELEMETRY_DISKS_MAX];
};
/* Like telemetry_parse(), but uses the known stacking of disks to count each access once. Unknown
 * disks count as bottom disks. */
int telemetry_parse_disks(enum telemetry_file file, struct str text,
                          const struct telemetry_disks *disks, struct telemetry_reading *r);
bool telemetry_file_rdt(enum telemetry_file file); /* is it a resctrl counter file? */
/* Returns the file's name within its group ("memory.peak"), as a static string. */
const char *telemetry_file_name(enum telemetry_file file);

/* Opens the files that exist, read-only and close-on-exec (memory.peak and
 * memory.max_usage_in_bytes read-write if allowed, for telemetry_peak_reset). Missing files stay
 * -1. Returns 0, or -ENOENT if none could be opened. The caller closes them with
 * telemetry_fds_close(). */
int telemetry_open(const struct telemetry_dirs *dirs, struct telemetry_fds *ret, struct err *e);
void telemetry_fds_init(struct telemetry_fds *fds); /* sets all descriptors to -1 */
void telemetry_fds_close(struct telemetry_fds *fds);

/* Sets the directory that contains sys/, for a process that does not see sysfs at /sys. The caller
 * keeps ownership of `root`. */
void telemetry_disks_below(int root);

enum telemetry_depth {
    TELEMETRY_CPU,   /* what telemetry_delay_add() needs, and the wait for I/O */
    TELEMETRY_BRIEF, /* processor time, memory and its peak */
    TELEMETRY_CHEAP, /* the figures of a sample */
    TELEMETRY_ALL    /* also peak, OOM, pressure */
};
/* Reads each file with one pread into a stack buffer, without allocating or seeking
 * (TELEMETRY_RDT_ALL is a directory with two files per domain). Files that fail are left out of
 * ret->has. Returns 0, or -ENODATA if none could be read. */
int telemetry_read(const struct telemetry_fds *fds, enum telemetry_depth depth,
                   struct telemetry_reading *ret);
/* Reads only memory figures into r: the total or, with `parts`, its breakdown from memory.stat. */
void telemetry_read_memory(const struct telemetry_fds *fds, bool parts,
                           struct telemetry_reading *r);
/* Returns the memory that the kernel cannot reclaim: everything except page cache. Files in a tmpfs
 * are included. */
uint64_t telemetry_memory_used(const struct telemetry_reading *r);
/* Resets the kernel's memory peak to the current usage. cgroup v1 always supports this; cgroup v2
 * does since Linux 6.12, and only for reads through the same descriptor. Returns 0, or -EOPNOTSUPP
 * (older kernel, or no such file). */
int telemetry_peak_reset(const struct telemetry_fds *fds);
/* Counts the cgroup's processes, not their threads. Returns -ENOENT if the list cannot be read. */
int telemetry_processes(const struct telemetry_fds *fds, uint64_t *ret);

/* Hardware counters of a process and its future descendants: cycles, instructions and last-level
 * cache misses (perf_event_open(2)). They need no cgroup: they are attached to a slot's spawner for
 * its lifetime, and a run's figures are the difference of two readings. */
enum { TELEMETRY_PERF_COUNTERS = 3 };
struct telemetry_perf {
    int fd[TELEMETRY_PERF_COUNTERS]; /* -1: the counter is not open */
};
#define TELEMETRY_PERF_NONE ((struct telemetry_perf){ { -1, -1, -1 } })
/* Opens the counters for pid. Returns -ENOENT or -EOPNOTSUPP if the machine has none, and -EACCES
 * or -EPERM if we may not use them. After a failure all descriptors are -1. */
int telemetry_perf_open(pid_t pid, struct telemetry_perf *ret, struct err *e);
/* Like telemetry_perf_open(), for other events such as software events. type is a PERF_TYPE_…, and
 * events has TELEMETRY_PERF_COUNTERS values of PERF_COUNT_…. */
int telemetry_perf_open_events(pid_t pid, uint32_t type, const uint64_t *events,
                               struct telemetry_perf *ret, struct err *e);
void telemetry_perf_close(struct telemetry_perf *p);
/* Stores the counters in r. A counter that was multiplexed is scaled up to the whole time. */
void telemetry_perf_read(const struct telemetry_perf *p, struct telemetry_reading *r);

/* Returns by how much a counter or a clock has grown; 0 if it has fallen. */
static inline uint64_t telemetry_since(uint64_t before, uint64_t now)
{
    return now > before ? now - before : 0;
}
/* Computes now - base for every counter; a counter that fell counts as its new value. Gauges
 * (mem_*, pids, llc_bytes) are copied from now. ret->has holds the bits set in both readings. */
void telemetry_delta(const struct telemetry_reading *base, const struct telemetry_reading *now,
                     struct telemetry_reading *ret);
/* Reduces *now's counters of CPU time, faults, I/O, network and memory traffic, so that only the
 * fraction `part` (0 to 1) of their growth since `base` remains. */
void telemetry_reading_share(const struct telemetry_reading *base, struct telemetry_reading *now,
                             double part);

/* Is the split into user and system time meaningful for this total? The kernel derives it from
 * timer ticks up to 10 ms apart, and cgroup v1 also rounds both parts down to 10 ms. */
bool telemetry_cpu_split_known(uint64_t total_us, uint64_t user_us, uint64_t system_us);

/* ---- samples and totals of a run ------------------------------------------------------------ */

struct telemetry_sample {
    uint64_t at_us;  /* since the run's start */
    int64_t wall_us; /* UNIX time */
    /* Like all counters here, these count from the run's start. */
    uint64_t cpu_user_us, cpu_system_us, cpu_total_us;
    uint64_t throttled_us, nr_throttled;
    uint64_t mem_bytes, mem_anon, mem_file, mem_kernel, mem_shmem, mem_inactive;
    uint64_t io_read_bytes, io_write_bytes, io_read_ops, io_write_ops;
    uint64_t net_rx_bytes, net_tx_bytes;
    uint64_t pids;      /* processes and threads */
    uint64_t llc_bytes; /* last-level cache occupancy */
    uint64_t mbm_bytes; /* bytes moved to and from memory */
    /* whether llc_bytes (TELEMETRY_HAS_LLC) and mbm_bytes (TELEMETRY_HAS_MBM) are known */
    uint32_t rdt;
    uint32_t has; /* enum telemetry_part: which of the other figures are known */
};

enum telemetry_peak_source {
    TELEMETRY_PEAK_NONE,   /* memory was not measured */
    TELEMETRY_PEAK_KERNEL, /* the kernel's high-water mark of this run alone */
    TELEMETRY_PEAK_SAMPLED /* the largest sample; the real peak may be higher */
};

struct telemetry_totals {
    uint32_t has; /* enum telemetry_part bits */
    uint64_t elapsed_us;
    /* With TELEMETRY_HAS_DELAY: the part of elapsed_us that the run would not have needed alone on
     * this node and without a quota. */
    uint64_t delayed_us;
    /* The part of delayed_us that was lost on disks, and the wait for disks without it. The meter
     * leaves both 0: the executor knows the other runs. */
    uint64_t disk_delayed_us, disk_alone_us;
    uint64_t cpu_user_us, cpu_system_us, cpu_total_us;
    uint64_t throttled_us, nr_throttled;
    uint64_t mem_peak_bytes;       /* upper bound of the memory needed: includes page cache */
    uint8_t mem_peak_source;       /* enum telemetry_peak_source */
    uint64_t mem_fixed_peak_bytes; /* lower bound: largest sample of anonymous + shared + kernel */
    uint64_t mem_mean_bytes;       /* time-weighted mean; the next three are its components */
    uint64_t mem_mean_anon, mem_mean_file, mem_mean_kernel;
    uint64_t oom_kills;
    uint64_t faults_minor, faults_major;
    uint64_t io_read_bytes, io_write_bytes, io_read_ops, io_write_ops;
    uint64_t net_rx_bytes, net_tx_bytes, net_rx_packets, net_tx_packets;
    uint64_t psi_cpu_us, psi_memory_us, psi_io_us;
    /* Context switches. The meter leaves them 0: they are in the sandbox's exit record. */
    uint64_t switches_voluntary, switches_involuntary;
    uint64_t pids_peak; /* the largest sample */
    /* With TELEMETRY_HAS_LLC: the time-weighted mean and the maximum of the samples from
     * TELEMETRY_RDT_SETTLE_US on. Before that, the cache may still hold lines of the previous run.
     */
    uint64_t llc_mean_bytes, llc_max_bytes;
    uint64_t mbm_bytes; /* bytes moved to and from memory; valid with TELEMETRY_HAS_MBM */
    uint64_t cycles, instructions, cache_misses;
    uint32_t samples;
};

/* Accumulates one run's readings. Embed it in another struct; it needs no release. */
struct telemetry_meter {
    struct telemetry_reading base;
    int64_t start_wall_us;
    bool peak_reset;
    struct telemetry_sample last;
    uint64_t mem_peak, fixed_peak, pids_peak;
    uint64_t mem_kib_ms; /* memory usage integrated over time, in KiB x ms; saturates */
    uint64_t anon_kib_ms, file_kib_ms, kernel_kib_ms;
    uint64_t llc_kib_ms, llc_us, llc_max;
    uint32_t samples;
    uint32_t has;
};

/* Starts a meter for one run. base is the reading before the run, or NULL for a fresh cgroup (all
 * zero). peak_was_reset says that the kernel's memory peak counts from now: the cgroup is fresh, or
 * telemetry_peak_reset() succeeded. */
void telemetry_meter_init(struct telemetry_meter *m, const struct telemetry_reading *base,
                          int64_t start_wall_us, bool peak_was_reset);
/* Adds a reading and returns its sample in *ret (ret may be NULL). at_us is the time since the
 * run's start; an earlier time than the last counts as the last. Page cache that the previous run
 * left in the cgroup is not charged to this run. */
void telemetry_meter_add(struct telemetry_meter *m, const struct telemetry_reading *now,
                         uint64_t at_us, struct telemetry_sample *ret);
/* Computes the totals. now is the final reading, or NULL to use the last sample. at_us is the run's
 * duration, or 0 to use the last sample's time. The meter is not changed, so this also gives
 * interim totals during a run. */
void telemetry_meter_end(const struct telemetry_meter *m, const struct telemetry_reading *now,
                         uint64_t at_us, struct telemetry_totals *ret);

/* ---- how long a run was delayed (delay.c) --------------------------------------------------- */

/* Accumulates one run's CPU delay. Embed it in another struct; it needs no release. */
struct telemetry_delay {
    uint32_t cpus_milli; /* the node's processors, in thousandths */
    uint32_t has;        /* enum telemetry_part bits that every reading had */
    uint64_t due_us;     /* when the next reading is due, since the run's start */
    uint64_t at_us;      /* time of the last reading; the next three are its counters */
    uint64_t cpu_us, some_us;
    uint32_t full_us;
    /* Sums over the intervals in which the run was delayed and did not sleep. */
    struct {
        uint64_t elapsed_us, cpu_us, full_us, own_us;
    } busy;
    uint64_t other_us; /* the delay in all other intervals */
    /* elapsed time, each interval weighted by the node's CPU overload (at least 1) */
    double crowded_us;
    /* The processors that the run uses or waits for: the greater of its mean so far and of its mean
     * over the last TELEMETRY_DEMAND_US. */
    struct {
        bool is_measured;
        uint32_t milli;
        struct telemetry_demand_sums {
            uint64_t elapsed_us, cpu_us, wait_us;
        } all, recent;
    } demand;
};
enum { TELEMETRY_DEMAND_US = 700000 };
/* Starts measuring a run's delay. base is the reading taken before the run, and cpus_milli the
 * node's processors, in thousandths. */
void telemetry_delay_init(struct telemetry_delay *d, const struct telemetry_reading *base,
                          uint32_t cpus_milli);
/* Adds a reading taken at about d->due_us. held_milli is the CPU that the node's runs hold,
 * including this run, in thousandths of a processor. It is used only if the kernel has no
 * cpu.pressure. */
void telemetry_delay_add(struct telemetry_delay *d, const struct telemetry_reading *now,
                         uint64_t at_us, uint32_t held_milli);
/* Adds the delay to t, the totals that telemetry_meter_end() computed from the same final reading.
 */
void telemetry_delay_end(const struct telemetry_delay *d, const struct telemetry_reading *now,
                         uint32_t held_milli, struct telemetry_totals *t);

/* ---- series --------------------------------------------------------------------------------- */

enum { TELEMETRY_SERIES_MAX = 600 };

/* Holds at most `max` samples of a run. When it is full, adjacent pairs are merged (keeping the
 * later counters and the larger gauges), and from then on every 2, 4, … new samples are merged into
 * one. */
struct telemetry_series {
    struct telemetry_sample *s;
    uint32_t n, cap, max;
    uint32_t stride;  /* new samples per stored sample: a power of two */
    uint32_t pending; /* samples merged into `open` so far */
    struct telemetry_sample open;
};

void telemetry_series_init(struct telemetry_series *s, uint32_t max); /* 0: TELEMETRY_SERIES_MAX */
void telemetry_series_release(struct telemetry_series *s);
/* Adds a sample to the series. A full series merges pairs of samples instead of growing. Returns
 * -ENOBUFS if it cannot merge any further. */
int telemetry_series_add(struct telemetry_series *s, const struct telemetry_sample *sample);

/* ---- Prometheus text ------------------------------------------------------------------------ */

enum telemetry_prom_type { TELEMETRY_COUNTER, TELEMETRY_GAUGE, TELEMETRY_HISTOGRAM };

struct telemetry_label {
    const char *name;
    struct str value; /* escaped when written; invalid UTF-8 becomes '?' */
};

/* Writes the "# HELP" and "# TYPE" lines. Call it once per family, before the family's samples. */
void telemetry_prom_family(struct buf *out, const char *name, enum telemetry_prom_type type,
                           const char *help);
void telemetry_prom_u64(struct buf *out, const char *name, const struct telemetry_label *labels,
                        size_t nlabels, uint64_t v);
/* Writes v_us as seconds with up to six decimals, without trailing zeroes. */
void telemetry_prom_seconds(struct buf *out, const char *name, const struct telemetry_label *labels,
                            size_t nlabels, uint64_t v_us);

/* A job's series carry its name in two labels, `job` and `job_name`, because Prometheus's own
 * scrape label `job` hides ours. */
enum { TELEMETRY_JOB_LABELS = 2 };
void telemetry_job_labels(struct telemetry_label dst[TELEMETRY_JOB_LABELS], struct str job);

/* ---- the agent's own metrics ---------------------------------------------------------------- */

/* The comments list each metric's labels. Names and help texts are in the table in metrics.c.
 * Durations are histograms in seconds. */
enum telemetry_metric {
    TELEMETRY_RUNS_TOTAL,               /* labels: job, state, reason */
    TELEMETRY_RUN_DURATION,             /* label: job */
    TELEMETRY_RUN_QUEUE,                /* label: job */
    TELEMETRY_RUN_START,                /* label: kind (cold, cached, warm, worker) */
    TELEMETRY_RUN_PULL,                 /* no labels */
    TELEMETRY_RUN_CPU_SECONDS_TOTAL,    /* label: job; value in microseconds */
    TELEMETRY_QUEUE_DEPTH,              /* label: job */
    TELEMETRY_QUEUE_OLDEST,             /* no labels; value in microseconds */
    TELEMETRY_RUNS_RUNNING,             /* label: job */
    TELEMETRY_FORWARDS_TOTAL,           /* label: reason */
    TELEMETRY_RUNS_TAKEN_OVER_TOTAL,    /* no labels */
    TELEMETRY_RUNS_MERGED_TOTAL,        /* no labels */
    TELEMETRY_ROUTE_DECISIONS_TOTAL,    /* label: basis */
    TELEMETRY_PROFILE_SAMPLES,          /* label: job */
    TELEMETRY_RIGHT_SIZE_BYTES,         /* labels: job, kind (asked, learned) */
    TELEMETRY_WEBHOOK_DELIVERIES_TOTAL, /* label: code */
    TELEMETRY_MEMBERS,                  /* label: state */
    TELEMETRY_RDT_RMIDS_FREE,           /* no labels */
    TELEMETRY_DISK_RESERVED_BYTES,      /* no labels */
    TELEMETRY_DISK_LIMIT_BYTES,         /* no labels */
    TELEMETRY_DISK_REFUSED_TOTAL,       /* no labels */
    TELEMETRY_CACHE_BYTES,              /* no labels */
    TELEMETRY_CACHE_STARTS_TOTAL,       /* label: found (yes, no) */
    TELEMETRY_CACHE_DROPPED_TOTAL,      /* label: why */
    TELEMETRY_DEVICES,                  /* label: kind */
    TELEMETRY_DEVICES_FREE,             /* label: kind */
    TELEMETRY_DEVICES_UNHEALTHY,        /* label: kind */
    TELEMETRY_WORKERS,                  /* labels: job, state */
    TELEMETRY_WORKER_STARTS_TOTAL,      /* labels: job, result (ready, failed) */
    TELEMETRY_WORKER_INIT,              /* label: job */
    TELEMETRY_WORKER_ENDS_TOTAL,        /* label: reason */
    TELEMETRY_WORKER_IDLE_CPU_TOTAL,    /* label: job; value in microseconds */
    TELEMETRY_HTTP_REQUESTS_TOTAL,      /* labels: route, code */
    TELEMETRY_HTTP_DURATION,            /* label: route */
    TELEMETRY_DROPPED_TOTAL,            /* label: what (the thing dropped at a limit) */
    TELEMETRY_METRIC_COUNT
};

enum { TELEMETRY_LABELS_MAX = 3, TELEMETRY_BUCKETS = 20, TELEMETRY_LABEL_LEN_MAX = 128 };

/* Label values in the order that enum telemetry_metric lists; NULL for labels that a metric does
 * not have. */
struct telemetry_labels {
    const char *v[TELEMETRY_LABELS_MAX];
};
#define TELEMETRY_LABELS(...) (&(const struct telemetry_labels){ { __VA_ARGS__ } })
#define TELEMETRY_NO_LABELS (&(const struct telemetry_labels){ { NULL } })

/* The registry of the agent's own metrics. Not thread-safe: use it only on the loop's thread. */
struct telemetry_metrics;

/* Creates the registry. jobs_max limits the distinct job labels (0: 200); later jobs share
 * job="other". cells_max limits the number of series (0: 8,192); updates beyond it are counted in
 * agent_metrics_dropped_total. version and revision go into agent_build_info and must be static
 * strings. k0 and k1 are a random hash key. */
struct telemetry_metrics *telemetry_metrics_new(uint32_t jobs_max, uint32_t cells_max,
                                                const char *version, const char *revision,
                                                uint64_t k0, uint64_t k1);
struct telemetry_metrics *telemetry_metrics_free(struct telemetry_metrics *m);
/* Add n to a counter, or set a gauge to v; using a metric of another type is a bug. Beyond the
 * limit of series, the update is counted as dropped. */
void telemetry_count(struct telemetry_metrics *m, enum telemetry_metric id,
                     const struct telemetry_labels *labels, uint64_t n);
void telemetry_gauge(struct telemetry_metrics *m, enum telemetry_metric id,
                     const struct telemetry_labels *labels, uint64_t v);
/* Adds to a gauge, so that jobs that share the label "other" add up. */
void telemetry_gauge_add(struct telemetry_metrics *m, enum telemetry_metric id,
                         const struct telemetry_labels *labels, uint64_t n);
void telemetry_observe_us(struct telemetry_metrics *m, enum telemetry_metric id,
                          const struct telemetry_labels *labels, uint64_t us);
/* Returns a counter's or gauge's value or a histogram's count, or 0 if there is no such series. */
uint64_t telemetry_value(const struct telemetry_metrics *m, enum telemetry_metric id,
                         const struct telemetry_labels *labels);
/* Removes all series of a gauge family. Call it before setting them anew, so that stale series
 * disappear. */
void telemetry_gauge_clear(struct telemetry_metrics *m, enum telemetry_metric id);
/* Removes the series of a deleted job and frees its job label. */
void telemetry_forget_job(struct telemetry_metrics *m, const char *job);
/* Writes all families in the order of the enum, and their series in order of creation. The buffer's
 * sticky error says whether the text fitted. */
void telemetry_metrics_write(const struct telemetry_metrics *m, struct buf *out);

/* ---- cAdvisor's container_* names ----------------------------------------------------------- */

/* The total usage of a job's runs on this node since the agent process started. Ended runs stay
 * included, because Prometheus takes a falling counter for a reset. */
struct telemetry_used {
    uint64_t cpu_us, cpu_user_us, cpu_system_us, throttled_us, nr_throttled, oom_kills;
    uint64_t read_bytes, write_bytes, read_ops, write_ops;
    uint64_t rx_bytes, tx_bytes;
    uint64_t bandwidth;
    uint32_t rdt; /* TELEMETRY_HAS_MBM: the bandwidth is measured */
    bool any;     /* at least one run of this job has been counted */
};
/* Adds what a run has used between two of its samples to its job's total usage. */
void telemetry_use(struct telemetry_metrics *m, const char *job,
                   const struct telemetry_sample *before, const struct telemetry_sample *now,
                   uint64_t oom_kills);
/* Iterates over the jobs that have any usage; start with *at = 0. Returns NULL at the end. */
const struct telemetry_used *telemetry_used_next(const struct telemetry_metrics *m, size_t *at,
                                                 struct str *ret_job);
/* Returns the job's label value: its name, or "other" if it has no label of its own. */
const char *telemetry_job_label(const struct telemetry_metrics *m, const char *job);

/* The current figures of a run that is executing. */
struct telemetry_live {
    const char *job;
    struct telemetry_sample now;
    uint64_t processes;
    uint64_t idle_processes; /* processes that the cgroup has even without a run */
    uint64_t mem_peak_bytes;
    uint64_t mem_limit_bytes; /* 0: none */
    int64_t start_wall_us;
};
/* Writes the counters of all jobs that have any usage, and the gauges of jobs with live runs.
 * Returns 0 or the buffer's error. */
int telemetry_prom_live(struct buf *out, const struct telemetry_metrics *m,
                        const struct telemetry_live *runs, size_t n);

#endif
