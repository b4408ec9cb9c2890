/*
 * profile - what is known of a job, as sums that every node can add up.
 *
 * Pure. A *variant* of a job is one program: an image digest with a command and an environment. An
 * edit that changes none of these, such as a label, keeps the variant; a moved tag makes a new one.
 * A *row* is what one node (the origin) measured of one variant on one node class: decayed sums,
 * published by the origin alone and carried by the table as opaque bytes. A *profile* is the sum
 * over the rows of all origins; rows are added in the order of their keys, so that every node gets
 * the same bits from the same rows, whatever order they came in.
 *
 * Time of the decay is not the clock's but the job's: one tick per attempt of the variant, counted
 * over the whole cluster (the sum of the rows' `runs`). A row says at which tick its sums were last
 * brought up to date (`tick`); a reader ages them by the ticks since then. A clock that jumps, or a
 * job that rests for a month, changes nothing; every class ages at the same pace, as if one node
 * had seen all runs. (Forward decay, Cormode et al. 2009, with a logical clock.)
 *
 * No single report and no single origin can do much harm: values are clipped, a row's weight is
 * bounded by its decay (at most 1 / (1 - 0.998) = 500 runs), ageing by one origin's ticks stops at
 * 1/32, and where three or more origins know a class, one that is far from their median is pulled
 * in (see learn_model.c). Text and numbers that no honest node writes are refused by the decoder.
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
    ROUTE_NODE_CAP = 64,  /* an origin's name and its NUL */
    ROUTE_JOB_CAP = 129,  /* a job's name (or what stands for it) and its NUL */
    ROUTE_CLASS_CAP = 17, /* hardware_class(): 16 hex digits and a NUL */
    ROUTE_KEY_MAX = 224,
    ROUTE_VALUE_MAX = 1024,

    ROUTE_MEMORY_BUCKETS = 284, /* each 5 % wider than the last, from 1 MiB: to 1 TiB */
    ROUTE_CORES_BUCKETS = 128,  /* each 10 % wider, from 0.01 processors: to 1,900 */
    ROUTE_HIST_SLOTS = 24,      /* different buckets that one row keeps */

    /* Of a run that is over sooner nobody can say how many processors it used: what set it up took
     * more than itself. */
    ROUTE_CORES_MIN_US = 10000,

    /* A need that equals its prediction is counted as so many bytes in route_row.memory_ratio. */
    ROUTE_RATIO_ONE = 64 * 1024 * 1024,
};

/* What the model knows of a node class beside its name; it travels in each row, so that what was
 * learned on a class outlives the last node of it. */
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

/* A sparse histogram, ascending by bucket. When its slots are used up the two closest neighbours
 * become the upper one: quantiles only ever grow by that. */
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
    uint32_t variant; /* of a row before version 3: the job's revision */
    struct route_features features;
    bool sized;        /* false: a row before version 3, which knows no sizes and no failures */
    bool files_killed; /* a run was killed because its files filled its memory */

    uint32_t revision;  /* of the job's document, in the run that was accepted last */
    uint64_t image;     /* the first 8 bytes of the image's digest, big endian; 0: not known */
    int64_t created_us; /* when that run was accepted: orders the variants of a job */
    int64_t ended_us;   /* the latest end in this row, by the origin's clock */
    uint64_t runs;      /* attempts that the origin has seen end, ever */
    uint64_t oom;       /* of them: killed for memory */
    uint64_t tick;      /* the job's clock when the sums were last aged */

    /* Weights halve every 346 ticks (0.998 per run), and those of memory and cores every 200.
     * x is route_size_x() of the run's size. */
    struct route_sums time; /* y = ln(seconds alone on the node) less the node's health */
    struct route_sums cpu;  /* y = ln(processor seconds) */
    /* All attempts that were measured to their end: */
    float weight;
    float cpu_s;                   /* processor seconds */
    float read_bytes, write_bytes; /* block I/O */
    float io_ops;                  /* both directions */
    float cache_weight;            /* attempts with cache readings */
    float cache_mean, cache_max;   /* last level cache bytes held */
    float bandwidth;               /* memory bandwidth bytes */
    /* Successful runs that no requirement bound to some nodes. Not decayed. */
    uint64_t free_runs;
    double free_cpu_s;

    float tries, fails;   /* attempts that succeeded or failed, and those that failed */
    uint32_t illegal;     /* attempts that died of an illegal instruction, ever */
    uint32_t streak;      /* failures since the last success */
    int64_t streak_us;    /* when the first of them ended */
    int64_t failed_us;    /* when the latest failure ended */
    uint64_t failed_tick; /* and the job's clock then */

    struct route_hist memory;       /* need of memory */
    struct route_sums memory_line;  /* x = MiB of size, y = MiB of need, w = 1 / y^2 */
    struct route_hist memory_ratio; /* need over what the line predicted, times ROUTE_RATIO_ONE */
    uint64_t largest_size_bytes, largest_need_bytes; /* of the run with the largest size */
    struct route_hist cores; /* processors used: cpu / time alone, from ROUTE_CORES_MIN_US on */
};

enum route_outcome {
    ROUTE_OUTCOME_OK,      /* exit 0 */
    ROUTE_OUTCOME_FAILED,  /* another exit or a signal, or it could not be started on this node */
    ROUTE_OUTCOME_ILLEGAL, /* a failure by SIGILL */
    ROUTE_OUTCOME_TIMEOUT, /* a failure, and a time of at least so much */
    ROUTE_OUTCOME_OOM,     /* killed for memory: it needs more than it had */
    ROUTE_OUTCOME_CUT,     /* cancelled or lost: says nothing but that it ran */
};

/* One attempt that ended. */
struct route_observation {
    enum route_outcome outcome;
    bool mixed;        /* of a job whose profile is split: says nothing of the node's health */
    bool untimed;      /* a cold cache or a new worker held it back: its time is not learned */
    bool pinned;       /* its document has requirements, so it may have had no choice of nodes */
    bool files_killed; /* it was killed because its files filled its memory */
    uint32_t revision;
    uint64_t image;
    int64_t created_us, ended_us;
    uint64_t size_bytes; /* what the call stated, else of the payload */
    uint64_t elapsed_us; /* exec to exit, less the wait for a processor; 0: it never started */
    uint64_t cpu_us;     /* user and system */
    uint64_t memory_need_bytes; /* route_memory_need(); 0: not measured */
    uint64_t memory_limit_bytes;
    uint64_t read_bytes, write_bytes, io_ops;
    bool has_cache;
    uint64_t cache_mean_bytes, cache_max_bytes, bandwidth_bytes;
};

/* What was expected of an attempt before it ended. All zero: nothing. */
struct route_expected {
    double y;     /* ln(seconds) on its class, for its size */
    double sd;    /* of one run about y; 0: y is not known */
    bool settled; /* the class has runs enough to take a time far from y for an outlier */
    double health;
    uint64_t memory_bytes; /* by the line over sizes; 0: there is no line yet */
};

/* ---- keys ---- */

/* "VARIANT/CLASS/ORIGIN/JOB" into key, which holds ROUTE_KEY_MAX; its length. */
size_t route_row_key(const struct route_row *r, char key[ROUTE_KEY_MAX]);
/* Fills job, class_id, origin and variant. -EINVAL when it is no such key. */
int route_row_key_parse(struct str key, struct route_row *ret);

/* ---- sums ---- */

void route_sums_add(struct route_sums *to, const struct route_sums *s, double factor);
/* Adds one run to the sums of route_row.memory_line. */
void route_memory_point(struct route_sums *line, uint64_t size_bytes, uint64_t need_bytes);
/* Ages the sums to the given tick of the job's clock; a tick before the row's changes nothing. */
void route_row_age(struct route_row *r, uint64_t tick);
/* The factor by which a reader at this tick ages the row's sums. */
double route_row_decay(const struct route_row *r, uint64_t tick);
/* Adds one attempt, at the tick that it makes; a clock that went back is followed. The row is aged
 * first. */
void route_row_add(struct route_row *r, const struct route_observation *o, uint64_t tick,
                   const struct route_expected *expected);
/* ln of the seconds, held within what an attempt can take (1 us to 115 days). */
double route_observed_y(uint64_t elapsed_us);
/* ln(1 + bytes / 4 KiB): sizes below a page make no difference to a run's time. */
double route_size_x(uint64_t bytes);
uint64_t route_size_of_x(double x); /* the inverse */
/* The memory that the attempt needed; of one that was killed a little more than it had. 0: not
 * known. */
uint64_t route_observed_need(const struct route_observation *o);
/* Is the time of such an attempt learned? */
bool route_observed_time(const struct route_observation *o);
/* How much longer than expected on its node it took, in ln(seconds); of a timeout, would have. */
double route_observed_excess(const struct route_observation *o, const struct route_expected *e);

/* ---- bytes ---- */

/* Appends the value (without the key): version 3, little endian, ROUTE_VALUE_MAX at most. */
void route_row_encode(const struct route_row *r, struct buf *out);
/* Reads a value of version 1 to 3 into *ret, whose key fields stay as they are. -EINVAL, untouched:
 * another version, cut, trailing bytes, not finite, or numbers that cannot be sums of measurements.
 */
int route_row_decode(struct str value, struct route_row *ret, struct err *e);

/* ---- histograms ---- */

uint16_t route_memory_bucket(uint64_t bytes);
uint64_t route_memory_bucket_top(uint16_t bucket); /* bytes: its upper edge */
uint16_t route_cores_bucket(uint64_t milli);
uint64_t route_cores_bucket_top(uint16_t bucket); /* thousandths of a processor */
void route_hist_add(struct route_hist *h, uint16_t bucket, float weight);
void route_hist_scale(struct route_hist *h, double factor); /* drops what fell below 2^-20 */
double route_hist_total(const struct route_hist *h);
/* The sum of sparse ones: dense, in order. */
struct route_dense {
    double total;
    double w[ROUTE_MEMORY_BUCKETS];
};
void route_dense_add(struct route_dense *d, const struct route_hist *h, double factor);
/* The smallest bucket that leaves at most (1 - q) of the weight above it; 0 when empty. */
uint16_t route_dense_quantile(const struct route_dense *d, double q);

/* The mean of a histogram of cores, in thousandths of a processor; 0 when empty. */
uint64_t route_cores_mean(const struct route_dense *d);

/* Ticks' decay factors: 2^-(ticks/346) and 2^-(ticks/200), never below 1/32 in one step. */
double route_decay(uint64_t ticks);
double route_decay_hist(uint64_t ticks);

#endif
