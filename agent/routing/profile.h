/*
 * profile - what is known of a job, as sums that every node can add up.
 *
 * Pure. A *variant* of a job is one program: an image digest with a command and an environment. An
 * edit that changes none of these, such as a label, keeps the variant; a moved tag makes a new one.
 * A *row* is what one node (the origin) measured of one variant on one node class. It holds decayed
 * sums. Only the origin publishes it, and the shared table carries it as opaque bytes. A *profile*
 * is the sum over the rows of all origins. Rows are added in the order of their keys, so every node
 * computes the same bits from the same rows, in whatever order they arrived.
 *
 * Decay follows a logical clock, not wall time: one tick per attempt of the variant, counted over
 * the whole cluster (the sum of the rows' `runs`). A row records the tick at which its sums were
 * last decayed (`tick`), and a reader decays them by the ticks since then. So a clock that jumps,
 * or a job that is idle for a month, changes nothing, and every class ages at the same pace, as if
 * one node had seen all runs. (Forward decay, Cormode et al. 2009, with a logical clock.)
 *
 * No single report or origin can do much harm. Values are clipped. A row's weight is bounded by its
 * decay (at most 1 / (1 - 0.998) = 500 runs). One origin's ticks decay the other rows to no less
 * than 1/32. A row that is far from the median of its class changes only what is expected of its
 * own node (learn_offsets.c). The decoder refuses text and numbers that no correct node writes.
 */
#ifndef AGENT_ROUTING_PROFILE_H
#define AGENT_ROUTING_PROFILE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

enum {
    ROUTE_NODE_CAP = 64,  /* the name of the node that measured a row, and its NUL */
    ROUTE_JOB_CAP = 129,  /* a profile's name, usually the job's, and its NUL */
    ROUTE_CLASS_CAP = 17, /* hardware_class(): 16 hex digits and a NUL */
    ROUTE_KEY_MAX = 224,
    ROUTE_VALUE_MAX = 1024,
    /* failures in a row that make a node suspect without any other evidence */
    ROUTE_STREAK_MIN = 3,

    ROUTE_MEMORY_BUCKETS = 284, /* each 5 % wider than the last, from 1 MiB to 1 TiB */
    ROUTE_CORES_BUCKETS = 128,  /* each 10 % wider than the last, from 0.01 to 1,900 processors */
    ROUTE_HIST_SLOTS = 24,      /* different buckets that one row keeps */

    /* The processor use of a shorter run is not learned, because its set-up takes more than the run
     * itself. */
    ROUTE_CORES_MIN_US = 10000,
    /* A shorter wait for a disk is not learned: any program may have to be read first. */
    ROUTE_DISK_WAIT_MIN_US = 100000,

    /* The histogram route_row.memory_ratio holds ratios in buckets that are meant for bytes: a
     * ratio of 1 is stored as this many bytes. */
    ROUTE_RATIO_ONE = 64 * 1024 * 1024,
};

/* The hardware features of a node class that the model uses. Each row carries them, so that what
 * was learned on a class outlives the class's last node. */
struct route_features {
    uint8_t bits;  /* enum route_feature_bit */
    float llc_mib; /* last level cache; 0: unknown */
    float ghz;     /* base frequency; 0: unknown */
};
enum route_feature_bit {
    ROUTE_HAS_AES = 1,
    ROUTE_HAS_SHA = 2,
    ROUTE_HAS_AVX512 = 4,
    ROUTE_HAS_AVX2 = 8,
};

struct route_bucket {
    uint16_t bucket;
    float weight;
};

/* A sparse histogram, sorted by bucket. When all slots are used, the two closest buckets are merged
 * into the upper one, which can only raise the quantiles. */
struct route_hist {
    uint32_t n;
    struct route_bucket b[ROUTE_HIST_SLOTS];
};

/* Weighted sums over points (x, y): of w, w x, w x^2, w y, w x y and w y^2. */
struct route_sums {
    double n, x, xx, y, xy, yy;
};

struct route_row {
    char job[ROUTE_JOB_CAP];
    char class_id[ROUTE_CLASS_CAP];
    char origin[ROUTE_NODE_CAP];
    /* a hash of image, command and environment; the job's revision in a row encoded before version
     * 3 */
    uint32_t variant;
    struct route_features features;
    /* false: the row was encoded before version 3, and has no input sizes and no failures */
    bool sized;
    bool files_killed; /* a run was killed because its files filled its memory */

    uint32_t revision;  /* the job's revision in the most recently accepted run */
    uint64_t image;     /* the first 8 bytes of the image's digest, big endian; 0: not known */
    int64_t created_us; /* when that run was accepted; used to order a job's variants */
    int64_t ended_us;   /* when the row's latest attempt ended, by the clock of the node `origin` */
    uint64_t runs;      /* all attempts that ended on the origin, not decayed */
    uint64_t oom;       /* how many of those were killed for lack of memory */
    uint64_t skipped;   /* earlier attempts on the origin, which a fold holds instead (fold.h) */
    /* The logical clock when the sums were last decayed. It counts the variant's attempts on all
     * nodes. */
    uint64_t tick;

    /* The weight of a run halves with every 346 later attempts (0.998 per attempt); in the
     * histograms of memory and cores, with every 200. In the next two sums, x is route_size_x() of
     * the run's input size. */
    /* y = ln(seconds that the run would take alone on the node), corrected for how much slower than
     * usual the node was */
    struct route_sums time;
    struct route_sums cpu; /* y = ln(processor seconds) */
    /* Decayed sums over all attempts that were measured to their end. `weight` is their number. */
    float weight;
    float cpu_s;                   /* processor seconds */
    float read_bytes, write_bytes; /* block I/O */
    float io_ops;                  /* read and write operations */
    float cache_weight;            /* attempts with cache readings */
    float cache_mean, cache_max;   /* bytes held in the last-level cache */
    float bandwidth;               /* bytes of memory traffic */
    /* Successful runs that no requirement tied to certain nodes, and their processor seconds. Not
     * decayed. */
    uint64_t free_runs;
    double free_cpu_s;

    float tries, fails;   /* attempts that succeeded or failed; attempts that failed */
    float disk_time;      /* the sum, over `tries`, of the parts of their time spent on a disk */
    uint32_t illegal;     /* all attempts that died of SIGILL, not decayed */
    uint32_t streak;      /* failures since the last success */
    int64_t streak_us;    /* when the first of those failures ended */
    int64_t failed_us;    /* when the latest failure ended */
    uint64_t failed_tick; /* the logical clock (see `tick`) at the latest failure */
    /* Only in a fold: how many of its nodes ended with a failure, and the part of `tries` and
     * `fails` from the nodes that ended with ROUTE_STREAK_MIN failures or more. */
    uint32_t failing_nodes;
    float stuck_tries, stuck_fails;

    struct route_hist memory; /* the memory that the runs needed */
    /* Regression of memory need on input size: x = MiB of input, y = MiB needed, w = 1 / y^2. */
    struct route_sums memory_line;
    /* each run's memory need divided by what memory_line predicted, times ROUTE_RATIO_ONE */
    struct route_hist memory_ratio;
    /* input size and memory need of the run with the largest input */
    uint64_t largest_size_bytes, largest_need_bytes;
    /* The most that a run wrote to a disk that nobody declared. It decays as the histograms do. */
    float disk_need_bytes;
    float disk_last_bytes; /* what the latest such run wrote */
    /* Processors used (processor time / time alone), for runs of at least ROUTE_CORES_MIN_US. */
    struct route_hist cores;
};

enum route_outcome {
    ROUTE_OUTCOME_OK,      /* exit 0 */
    ROUTE_OUTCOME_FAILED,  /* another exit code, a signal, or a failure to start on this node */
    ROUTE_OUTCOME_ILLEGAL, /* a failure by SIGILL */
    ROUTE_OUTCOME_TIMEOUT, /* a failure; the measured time is a lower bound */
    ROUTE_OUTCOME_OOM,     /* killed for lack of memory: the run needs more than it had */
    ROUTE_OUTCOME_CUT, /* cancelled, lost, or out of disk: its time and its failure do not count */
};

/* One attempt that ended. */
struct route_observation {
    enum route_outcome outcome;
    /* The row mixes runs of different profile_key values, so the attempt's time says nothing about
     * how fast the node is. */
    bool mixed;
    bool untimed; /* a cold cache or a new worker slowed the attempt, so its time is not learned */
    bool pinned;  /* the document has requirements, so placement may have had no choice */
    bool files_killed; /* the attempt was killed because its files filled its memory */
    uint32_t revision;
    uint64_t image;
    int64_t created_us, ended_us;
    uint64_t size_bytes; /* the input's size as the caller stated it, or else the payload's size */
    uint64_t output_bytes; /* output, log and result files */
    uint64_t elapsed_us;   /* from exec to exit, minus waiting for other runs; 0: never started */
    uint64_t cpu_us;       /* user plus system time */
    uint64_t memory_need_bytes; /* from route_memory_need(); 0: not measured */
    uint64_t memory_limit_bytes;
    uint64_t read_bytes, write_bytes, io_ops;
    uint64_t disk_need_bytes; /* for route_row.disk_need_bytes; 0: its disk was not learned */
    uint64_t disk_wait_us;    /* the part of elapsed_us in which it waited for a disk */
    bool has_cache;
    uint64_t cache_mean_bytes, cache_max_bytes, bandwidth_bytes;
};

/* What the model expected of an attempt before it ended. All zero: there is no expectation. */
struct route_expected {
    double y;     /* expected ln(seconds) for the attempt's node and size */
    double sd;    /* standard deviation of one run around y; 0: y is unknown */
    bool settled; /* the node has enough runs to treat a time far from y as an outlier */
    double health;
    uint64_t memory_bytes; /* the need predicted from the size; 0: there is no prediction yet */
};

/* ---- keys ---- */

/* Writes the row's key, "VARIANT/CLASS/ORIGIN/JOB", and returns its length. */
size_t route_row_key(const struct route_row *r, char key[ROUTE_KEY_MAX]);
/* Parses a key into job, class_id, origin and variant. -EINVAL: the key is malformed. */
int route_row_key_parse(struct str key, struct route_row *ret);

/* ---- sums ---- */

void route_sums_add(struct route_sums *to, const struct route_sums *s, double factor);
/* Adds one run to the sums of route_row.memory_line. */
void route_memory_point(struct route_sums *line, uint64_t size_bytes, uint64_t need_bytes);
/* Decays the row's sums up to `tick`, the number of the variant's attempts on all nodes so far. An
 * earlier tick changes nothing. */
void route_row_age(struct route_row *r, uint64_t tick);
/* Multiplies the row's decayed sums by `factor`, and its histograms and memory_line by
 * hist_factor. */
void route_row_scale(struct route_row *r, double factor, double hist_factor);
/* Returns the factor by which the row's sums have decayed, given that the variant has had `tick`
 * attempts on all nodes by now. */
double route_row_decay(const struct route_row *r, uint64_t tick);
/* Decays the row, then adds one attempt. tick: the number of the variant's attempts on all nodes,
 * including this one. If that number has gone back, the row's tick is set back too. */
void route_row_add(struct route_row *r, const struct route_observation *o, uint64_t tick,
                   const struct route_expected *expected);
/* Returns ln(seconds), with the time clamped to what an attempt can take (1 us to 115 days). */
double route_observed_y(uint64_t elapsed_us);
/* Converts an input size to the regression's x: ln(1 + bytes / 4 KiB). Sizes below a page make no
 * difference to a run's time. */
double route_size_x(uint64_t bytes);
uint64_t route_size_of_x(double x); /* the inverse */
/* Returns the memory that the attempt needed, or 0 if that is unknown. After an OOM kill it is
 * slightly more than the attempt had. */
uint64_t route_observed_need(const struct route_observation *o);
/* Is this attempt's time used for learning? */
bool route_observed_time(const struct route_observation *o);
/* Returns how much longer the attempt took than expected on its node, in ln(seconds). For a
 * timeout, it estimates how long the attempt would have taken. */
double route_observed_excess(const struct route_observation *o, const struct route_expected *e);

/* ---- encoding ---- */

/* Appends the row's value, without its key: little-endian, at most ROUTE_VALUE_MAX bytes. It has
 * the lowest version from 3 on that holds the row, so that older members read most rows. */
void route_row_encode(const struct route_row *r, struct buf *out);
/* Decodes a value of version 1 to 5 into *ret, and keeps the key fields of *ret. Returns -EINVAL,
 * with *ret unchanged, for another version, a truncated value, trailing bytes, or numbers that are
 * not finite or cannot be sums of measurements. */
int route_row_decode(struct str value, struct route_row *ret, struct err *e);

/* ---- histograms ---- */

uint16_t route_memory_bucket(uint64_t bytes);
uint64_t route_memory_bucket_top(uint16_t bucket); /* the bucket's upper edge in bytes */
uint16_t route_cores_bucket(uint64_t milli);
/* the upper edge, in thousandths of a processor */
uint64_t route_cores_bucket_top(uint16_t bucket);
void route_hist_add(struct route_hist *h, uint16_t bucket, float weight);
void route_hist_scale(struct route_hist *h, double factor); /* drops weights below 2^-20 */
double route_hist_total(const struct route_hist *h);
/* A dense histogram, used for the sum of sparse histograms. */
struct route_dense {
    double total;
    double w[ROUTE_MEMORY_BUCKETS];
};
void route_dense_add(struct route_dense *d, const struct route_hist *h, double factor);
/* Returns the smallest bucket that leaves at most (1 - q) of the weight above it, or 0 if the
 * histogram is empty. */
uint16_t route_dense_quantile(const struct route_dense *d, double q);

/* The mean of a histogram of cores, in thousandths of a processor; 0 when empty. */
uint64_t route_cores_mean(const struct route_dense *d);

/* Return the factor by which a measurement has decayed after `ticks` later attempts: 2^-(ticks/346)
 * for sums, and 2^-(ticks/200) for histograms. Neither is ever below 1/32. */
double route_decay(uint64_t ticks);
double route_decay_hist(uint64_t ticks);

#endif
