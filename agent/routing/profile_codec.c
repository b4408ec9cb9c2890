#include <errno.h>
#include <math.h>
#include <string.h>

#include "agent/routing/profile.h"
#include "common/cur.h"

/* Encodes and decodes a row's key and value. The value is little-endian. All versions begin with
 *   u8 version, u8 feature bits, f32 llc_mib, f32 ghz, u64 runs, u64 oom, u64 tick,
 *   f64 n, y, yy of the time,
 *   f32 weight, cpu_s, read, write, ops, cache_weight, cache_mean, cache_max, bandwidth
 * and end with the histograms of memory and cores: u8 count, then count times u16 bucket and f32
 * weight, ascending. The middle part depends on the version:
 *   version 1   12 bytes that are skipped
 *   version 2   52 bytes that are skipped
 *   version 3   f64 x, xx, xy of the time; the sums of cpu and of memory_line (f64 n, x, xx, y, xy,
 *               yy); u8 files_killed, u32 revision, u64 image, created_us, ended_us, free_runs,
 *               f64 free_cpu_s, f32 tries, fails, u32 illegal, streak, u64 streak_us, failed_us,
 *               failed_tick, largest_size_bytes, largest_need_bytes; the histogram memory_ratio
 *   version 4   as version 3, then u64 skipped
 *   version 5   as version 4, then f32 disk_time, disk_need_bytes, disk_last_bytes */
enum { VERSION = 5, V1_UNUSED_BYTES = 12, V2_UNUSED_BYTES = 52, FEATURE_BITS_ALL = 15 };

/* The largest decayed weight is 1 / (1 - 0.998) = 500. This adds a margin for rounding. */
static const double weight_max = 520;
static const double y_max = 31;         /* bound on |ln(seconds)| and on route_size_x() */
static const double line_mib_max = 1e9; /* bound on x and y of memory_line */
static const uint64_t count_max = 1ULL << 48;

static void add_f32(struct buf *out, float v)
{
    uint32_t bits;

    memcpy(&bits, &v, sizeof bits);
    (void)buf_add_le32(out, bits);
}

static void add_f64(struct buf *out, double v)
{
    uint64_t bits;

    memcpy(&bits, &v, sizeof bits);
    (void)buf_add_le64(out, bits);
}

static void add_hist(struct buf *out, const struct route_hist *h)
{
    (void)buf_add_u8(out, (uint8_t)h->n);
    for (uint32_t i = 0; i < h->n; i++) {
        (void)buf_add_le16(out, h->b[i].bucket);
        add_f32(out, h->b[i].weight);
    }
}

static void add_sums(struct buf *out, const struct route_sums *s)
{
    const double v[] = { s->n, s->x, s->xx, s->y, s->xy, s->yy };

    for (size_t i = 0; i < sizeof v / sizeof v[0]; i++) {
        add_f64(out, v[i]);
    }
}

static void add_version_3(struct buf *out, const struct route_row *r)
{
    add_f64(out, r->time.x);
    add_f64(out, r->time.xx);
    add_f64(out, r->time.xy);
    add_sums(out, &r->cpu);
    add_sums(out, &r->memory_line);
    (void)buf_add_u8(out, r->files_killed);
    (void)buf_add_le32(out, r->revision);
    (void)buf_add_le64(out, r->image);
    (void)buf_add_le64(out, (uint64_t)r->created_us);
    (void)buf_add_le64(out, (uint64_t)r->ended_us);
    (void)buf_add_le64(out, r->free_runs);
    add_f64(out, r->free_cpu_s);
    add_f32(out, r->tries);
    add_f32(out, r->fails);
    (void)buf_add_le32(out, r->illegal);
    (void)buf_add_le32(out, r->streak);
    (void)buf_add_le64(out, (uint64_t)r->streak_us);
    (void)buf_add_le64(out, (uint64_t)r->failed_us);
    (void)buf_add_le64(out, r->failed_tick);
    (void)buf_add_le64(out, r->largest_size_bytes);
    (void)buf_add_le64(out, r->largest_need_bytes);
    add_hist(out, &r->memory_ratio);
}

void route_row_encode(const struct route_row *r, struct buf *out)
{
    const float usage[] = { r->weight,      r->cpu_s,     r->read_bytes,
                            r->write_bytes, r->io_ops,    r->cache_weight,
                            r->cache_mean,  r->cache_max, r->bandwidth };

    const bool has_disk = r->disk_time > r->tries / 100 || r->disk_need_bytes >= 1;
    const uint8_t version = has_disk ? 5 : r->skipped != 0 ? 4 : 3;

    (void)buf_add_u8(out, version);
    (void)buf_add_u8(out, r->features.bits);
    add_f32(out, r->features.llc_mib);
    add_f32(out, r->features.ghz);
    (void)buf_add_le64(out, r->runs);
    (void)buf_add_le64(out, r->oom);
    (void)buf_add_le64(out, r->tick);
    add_f64(out, r->time.n);
    add_f64(out, r->time.y);
    add_f64(out, r->time.yy);
    for (size_t i = 0; i < sizeof usage / sizeof usage[0]; i++) {
        add_f32(out, usage[i]);
    }
    add_version_3(out, r);
    if (version >= 4) {
        (void)buf_add_le64(out, r->skipped);
    }
    if (version >= 5) {
        add_f32(out, r->disk_time);
        add_f32(out, r->disk_need_bytes);
        add_f32(out, r->disk_last_bytes);
    }
    add_hist(out, &r->memory);
    add_hist(out, &r->cores);
}

/* Reads an untrusted number. A value that is not finite or is out of range marks the cursor as
 * failed. */
static double get_f64(struct cur *c, double low, double high)
{
    uint64_t bits = cur_le64(c);
    double v;

    memcpy(&v, &bits, sizeof v);
    if (!isfinite(v) || v < low || v > high) {
        c->failed = true;
        return 0;
    }
    return v;
}

static float get_f32(struct cur *c, double low, double high)
{
    uint32_t bits = cur_le32(c);
    float v;

    memcpy(&v, &bits, sizeof v);
    if (!isfinite(v) || (double)v < low || (double)v > high) {
        c->failed = true;
        return 0;
    }
    return v;
}

static uint64_t get_count(struct cur *c, uint64_t high)
{
    uint64_t v = cur_le64(c);

    if (v > high) {
        c->failed = true;
        return 0;
    }
    return v;
}

static void get_hist(struct cur *c, unsigned buckets, struct route_hist *ret)
{
    unsigned least = 0;

    ret->n = cur_u8(c);
    if (ret->n > ROUTE_HIST_SLOTS) {
        c->failed = true;
        ret->n = 0;
    }
    for (uint32_t i = 0; i < ret->n; i++) {
        unsigned bucket = cur_le16(c);
        float w = get_f32(c, 0, weight_max);
        if (bucket < least || bucket >= buckets) {
            c->failed = true;
            return;
        }
        least = bucket + 1;
        ret->b[i] = (struct route_bucket){ (uint16_t)bucket, w };
    }
}

static void get_usage(struct cur *c, struct route_row *r)
{
    static const double byte_sum_max = 520 * 1e15;

    r->weight = get_f32(c, 0, weight_max);
    r->cpu_s = get_f32(c, 0, 520 * 1e8);
    r->read_bytes = get_f32(c, 0, byte_sum_max);
    r->write_bytes = get_f32(c, 0, byte_sum_max);
    r->io_ops = get_f32(c, 0, byte_sum_max);
    r->cache_weight = get_f32(c, 0, weight_max);
    r->cache_mean = get_f32(c, 0, byte_sum_max);
    r->cache_max = get_f32(c, 0, byte_sum_max);
    r->bandwidth = get_f32(c, 0, byte_sum_max);
}

/* Can these be sums over weighted points with |x| and |y| of at most `most`? The last three
 * conditions are Cauchy-Schwarz inequalities, with a margin for rounding. */
static bool sums_hold(const struct route_sums *s, double most)
{
    const double linear = s->n * most + 1e-6;
    const double square = linear * most;
    const double slack = 1e-6 * (1 + s->n) * most * most;

    return s->n >= 0 && s->n <= weight_max && fabs(s->x) <= linear && fabs(s->y) <= linear &&
           s->xx >= 0 && s->xx <= square && s->yy >= 0 && s->yy <= square &&
           s->x * s->x <= s->n * s->xx + slack && s->y * s->y <= s->n * s->yy + slack &&
           s->xy * s->xy <= s->xx * s->yy * (1 + 1e-9) + slack;
}

/* Reads one sum with loose bounds; sums_hold() checks it properly later. */
static double get_sum(struct cur *c)
{
    return get_f64(c, -1e30, 1e30);
}

static void get_sums(struct cur *c, struct route_sums *ret)
{
    ret->n = get_sum(c);
    ret->x = get_sum(c);
    ret->xx = get_sum(c);
    ret->y = get_sum(c);
    ret->xy = get_sum(c);
    ret->yy = get_sum(c);
}

static int64_t get_time(struct cur *c)
{
    return (int64_t)get_count(c, INT64_MAX / 2);
}

static void get_version_3(struct cur *c, struct route_row *r)
{
    r->sized = true;
    r->time.x = get_sum(c);
    r->time.xx = get_sum(c);
    r->time.xy = get_sum(c);
    get_sums(c, &r->cpu);
    get_sums(c, &r->memory_line);
    const uint8_t files_killed = cur_u8(c);
    c->failed = c->failed || files_killed > 1;
    r->files_killed = files_killed != 0;
    r->revision = cur_le32(c);
    r->image = cur_le64(c);
    r->created_us = get_time(c);
    r->ended_us = get_time(c);
    r->free_runs = get_count(c, r->runs);
    r->free_cpu_s = get_f64(c, 0, (double)r->free_runs * 1.01e8);
    r->tries = get_f32(c, 0, weight_max);
    r->fails = get_f32(c, 0, r->tries);
    r->illegal = cur_le32(c);
    r->streak = cur_le32(c);
    r->streak_us = get_time(c);
    r->failed_us = get_time(c);
    r->failed_tick = get_count(c, count_max);
    r->largest_size_bytes = get_count(c, 1ULL << 50);
    r->largest_need_bytes = get_count(c, 1ULL << 50);
    get_hist(c, ROUTE_MEMORY_BUCKETS, &r->memory_ratio);
}

static void copy_key(struct route_row *to, const struct route_row *from)
{
    memcpy(to->job, from->job, sizeof to->job);
    memcpy(to->class_id, from->class_id, sizeof to->class_id);
    memcpy(to->origin, from->origin, sizeof to->origin);
    to->variant = from->variant;
}

int route_row_decode(struct str value, struct route_row *ret, struct err *e)
{
    struct route_row r = { .revision = ret->variant };
    struct cur c;

    if (value.n > ROUTE_VALUE_MAX) {
        return err_say(e, -EINVAL, "a job's resource profile is larger than the limit of %d bytes",
                       ROUTE_VALUE_MAX);
    }
    cur_init(&c, value.p, value.n);
    uint8_t version = cur_u8(&c);
    if (version == 0 || version > VERSION) {
        return err_say(e, -EINVAL, "a job's profile has an unknown format version");
    }
    copy_key(&r, ret);
    r.features.bits = cur_u8(&c);
    r.features.llc_mib = get_f32(&c, 0, 1 << 20);
    r.features.ghz = get_f32(&c, 0, 1000);
    r.runs = get_count(&c, count_max);
    r.oom = get_count(&c, r.runs);
    r.tick = get_count(&c, count_max);
    r.time.n = get_sum(&c);
    r.time.y = get_sum(&c);
    r.time.yy = get_sum(&c);
    get_usage(&c, &r);
    if (version >= 3) {
        get_version_3(&c, &r);
        r.skipped = version >= 4 ? get_count(&c, count_max) : 0;
        r.disk_time = version >= 5 ? get_f32(&c, 0, weight_max) : 0;
        r.disk_need_bytes = version >= 5 ? get_f32(&c, 0, 1e16) : 0;
        r.disk_last_bytes = version >= 5 ? get_f32(&c, 0, 1e16) : 0;
    } else {
        cur_skip(&c, version == 1 ? V1_UNUSED_BYTES : V2_UNUSED_BYTES);
    }
    get_hist(&c, ROUTE_MEMORY_BUCKETS, &r.memory);
    get_hist(&c, ROUTE_CORES_BUCKETS, &r.cores);
    if (!cur_done(&c) || r.features.bits > FEATURE_BITS_ALL || !sums_hold(&r.time, y_max) ||
        !sums_hold(&r.cpu, y_max) || !sums_hold(&r.memory_line, line_mib_max)) {
        return err_say(e, -EINVAL, "a job's profile contains invalid measurements");
    }
    *ret = r;
    return 0;
}

static char *put(char *p, struct str s)
{
    memcpy(p, s.p, s.n);
    return p + s.n;
}

size_t route_row_key(const struct route_row *r, char key[ROUTE_KEY_MAX])
{
    char digits[10];
    size_t n = 0;
    char *p = key;

    for (uint32_t v = r->variant; n == 0 || v != 0; v /= 10) {
        digits[n++] = (char)('0' + v % 10);
    }
    while (n > 0) {
        *p++ = digits[--n];
    }
    *p++ = '/';
    p = put(p, str_of(r->class_id));
    *p++ = '/';
    p = put(p, str_of(r->origin));
    *p++ = '/';
    p = put(p, str_of(r->job));
    *p = '\0';
    return (size_t)(p - key);
}

int route_row_key_parse(struct str key, struct route_row *ret)
{
    struct route_row r = { .variant = 0 };
    struct str variant;
    struct str class_id;
    struct str origin;
    uint64_t number;

    if (key.n >= ROUTE_KEY_MAX || !str_split(&key, '/', &variant) ||
        !str_split(&key, '/', &class_id) || !str_split(&key, '/', &origin) || key.n == 0) {
        return -EINVAL;
    }
    if (str_u64_in(variant, 0, UINT32_MAX, &number) != 0 ||
        (variant.n > 1 && variant.p[0] == '0') || class_id.n == 0 || origin.n == 0 ||
        str_copy(r.class_id, sizeof r.class_id, class_id) != 0 ||
        str_copy(r.origin, sizeof r.origin, origin) != 0 ||
        str_copy(r.job, sizeof r.job, key) != 0) {
        return -EINVAL;
    }
    r.variant = (uint32_t)number;
    copy_key(ret, &r);
    return 0;
}
