/* Sums the rows of departed nodes, and keeps the list of what is in the sum (fold.h). */
#include "agent/routing/fold.h"

#include <errno.h>
#include <math.h>
#include <string.h>

#include "common/cur.h"

#define MIN(a, b) ((a) < (b) ? (a) : (b))
#define MAX(a, b) ((a) > (b) ? (a) : (b))

/* A fold's value, little-endian:
 *   u8 version, u8 sized, u32 failing_nodes, f32 stuck_tries, stuck_fails, u64 floor_us,
 *   u16 count, then count times u32 id, u64 runs, u64 ended_us; then the sum as a row's value */
enum { VERSION = 1 };

/* The weight that decay allows one node's row. A heavier sum is scaled down to it. */
static const double weight_max = 500;
static const uint64_t runs_max = 1ULL << 48;

uint32_t route_fold_hash_node(struct str name)
{
    return (uint32_t)map_hash(0, 0, name.p, name.n);
}

/* ---- sums ---- */

static uint64_t scale_count(uint64_t count, double share)
{
    return (uint64_t)llround((double)count * share);
}

/* Keeps `runs` of the row's attempts, and as large a share of its other sums. */
static void keep_runs(struct route_row *r, uint64_t runs)
{
    const double share = (double)runs / (double)r->runs;

    route_row_scale(r, share, share);
    r->runs = runs;
    r->oom = MIN(runs, scale_count(r->oom, share));
    r->free_runs = MIN(runs, scale_count(r->free_runs, share));
    r->free_cpu_s = fmin(r->free_cpu_s * share, (double)r->free_runs * 1e8);
    r->illegal = (uint32_t)ceil(r->illegal * share);
    r->failing_nodes = (uint32_t)scale_count(r->failing_nodes, share);
}

static void add_hist(struct route_hist *to, const struct route_hist *h)
{
    for (uint32_t i = 0; i < h->n; i++) {
        route_hist_add(to, h->b[i].bucket, h->b[i].weight);
    }
}

static void add_usage(struct route_row *to, const struct route_row *r)
{
    route_sums_add(&to->time, &r->time, 1);
    route_sums_add(&to->cpu, &r->cpu, 1);
    to->weight += r->weight;
    to->cpu_s += r->cpu_s;
    to->read_bytes += r->read_bytes;
    to->write_bytes += r->write_bytes;
    to->io_ops += r->io_ops;
    to->cache_weight += r->cache_weight;
    to->cache_mean += r->cache_mean;
    to->cache_max += r->cache_max;
    to->bandwidth += r->bandwidth;
    to->free_runs += r->free_runs;
    to->free_cpu_s += r->free_cpu_s;
    add_hist(&to->memory, &r->memory);
    add_hist(&to->memory_ratio, &r->memory_ratio);
    add_hist(&to->cores, &r->cores);
    route_sums_add(&to->memory_line, &r->memory_line, 1);
    if (r->largest_size_bytes > to->largest_size_bytes ||
        (r->largest_size_bytes == to->largest_size_bytes &&
         r->largest_need_bytes > to->largest_need_bytes)) {
        to->largest_size_bytes = r->largest_size_bytes;
        to->largest_need_bytes = r->largest_need_bytes;
    }
}

static void add_failures(struct route_row *to, const struct route_row *r)
{
    to->oom += r->oom;
    to->files_killed = to->files_killed || r->files_killed;
    to->disk_need_bytes = MAX(to->disk_need_bytes, r->disk_need_bytes);
    to->disk_last_bytes = MAX(to->disk_last_bytes, r->disk_last_bytes);
    to->tries += r->tries;
    to->fails += r->fails;
    to->disk_time += r->disk_time;
    to->stuck_tries += r->stuck_tries;
    to->stuck_fails += r->stuck_fails;
    to->illegal += MIN(r->illegal, UINT32_MAX - to->illegal);
    to->failing_nodes += MIN(r->failing_nodes, UINT32_MAX - to->failing_nodes);
    if (r->failed_us > to->failed_us) { /* a class's pause follows from its latest failure */
        to->streak = r->streak;
        to->streak_us = r->streak_us;
        to->failed_us = r->failed_us;
        to->failed_tick = r->failed_tick;
    }
}

static void limit_weight(struct route_row *r)
{
    const double sums =
        fmax(fmax(r->time.n, (double)r->tries), fmax((double)r->weight, (double)r->cache_weight));
    const double hists = fmax(route_hist_total(&r->memory), route_hist_total(&r->cores));

    route_row_scale(r, weight_max / fmax(sums, weight_max), weight_max / fmax(hists, weight_max));
}

/* Adds r to the sum, with both decayed up to `tick`. */
static void add_to_sum(struct route_row *sum, struct route_row r, uint64_t tick)
{
    route_row_age(sum, tick);
    route_row_age(&r, tick);
    sum->sized = r.sized && (sum->sized || sum->runs == 0);
    sum->features = r.features;
    if (sum->runs == 0 || r.created_us > sum->created_us) {
        sum->created_us = r.created_us;
        sum->revision = r.revision;
        sum->image = r.image;
    }
    sum->runs += r.runs;
    sum->ended_us = MAX(sum->ended_us, r.ended_us);
    add_usage(sum, &r);
    add_failures(sum, &r);
    limit_weight(sum);
}

/* ---- the list ---- */

static const struct route_fold_node *find_id(const struct route_fold *f, uint32_t id)
{
    for (size_t i = 0; i < f->len; i++) {
        if (f->nodes[i].id == id) {
            return &f->nodes[i];
        }
    }
    return NULL;
}

const struct route_fold_node *route_fold_find_node(const struct route_fold *f, const char *name)
{
    return find_id(f, route_fold_hash_node(str_of(name)));
}

static bool is_below_floor(const struct route_fold *f, int64_t ended_us)
{
    return f->floor_us != 0 && ended_us <= f->floor_us;
}

static void remove_nodes(struct route_fold *f, size_t at, size_t count)
{
    f->len -= count;
    memmove(&f->nodes[at], &f->nodes[at + count], (f->len - at) * sizeof f->nodes[0]);
}

void route_fold_raise_floor(struct route_fold *f, int64_t floor_us)
{
    size_t count = 0;

    f->floor_us = MAX(f->floor_us, floor_us);
    while (count < f->len && is_below_floor(f, f->nodes[count].ended_us)) {
        count++;
    }
    remove_nodes(f, 0, count);
}

void route_fold_list_node(struct route_fold *f, struct route_fold_node node)
{
    const struct route_fold_node *listed = find_id(f, node.id);

    if (listed != NULL) {
        node.runs = MAX(node.runs, listed->runs);
        node.ended_us = MAX(node.ended_us, listed->ended_us);
        remove_nodes(f, (size_t)(listed - f->nodes), 1);
    }
    if (f->len == ROUTE_FOLD_NODES_MAX) {
        route_fold_raise_floor(f, MAX(1, f->nodes[0].ended_us));
    }
    if (is_below_floor(f, node.ended_us)) {
        return;
    }
    size_t at = f->len++;
    for (; at > 0 && f->nodes[at - 1].ended_us > node.ended_us; at--) {
        f->nodes[at] = f->nodes[at - 1];
    }
    f->nodes[at] = node;
}

bool route_fold_trim_row(const struct route_fold *f, struct route_row *r)
{
    const struct route_fold_node *listed = route_fold_find_node(f, r->origin);
    const uint64_t folded = listed != NULL ? listed->runs : 0;

    if (is_below_floor(f, r->ended_us) || r->skipped + r->runs <= folded) {
        return false;
    }
    if (folded > r->skipped) {
        keep_runs(r, r->skipped + r->runs - folded);
        r->skipped = folded;
    }
    return true;
}

void route_fold_add_row(struct route_fold *f, const struct route_row *r, uint64_t tick)
{
    struct route_row added = *r;

    added.failing_nodes = r->streak != 0;
    added.stuck_tries = r->streak >= ROUTE_STREAK_MIN ? r->tries : 0;
    added.stuck_fails = r->streak >= ROUTE_STREAK_MIN ? r->fails : 0;
    add_to_sum(&f->sum, added, tick);
    route_fold_list_node(f, (struct route_fold_node){ route_fold_hash_node(str_of(r->origin)),
                                                      r->skipped + r->runs, r->ended_us });
}

/* Returns how many of the attempts in the list of `other` f lacks. */
static uint64_t count_lacking_runs(const struct route_fold *f, const struct route_fold *other)
{
    uint64_t runs = 0;

    for (const struct route_fold_node *n = other->nodes; n < other->nodes + other->len; n++) {
        const struct route_fold_node *listed = find_id(f, n->id);
        const uint64_t folded = listed != NULL ? listed->runs : 0;
        runs += n->runs > folded && !is_below_floor(f, n->ended_us) ? n->runs - folded : 0;
    }
    return MIN(runs, other->sum.runs);
}

/* Adds to f the part of `other` that f lacks. f's floor must not be the lower one. */
static bool add_lacking_runs(struct route_fold *f, const struct route_fold *other)
{
    const uint64_t runs = count_lacking_runs(f, other);
    struct route_row part = other->sum;

    if (runs == 0) {
        return false;
    }
    keep_runs(&part, runs);
    add_to_sum(&f->sum, part, MAX(f->sum.tick, part.tick));
    for (size_t i = 0; i < other->len; i++) {
        route_fold_list_node(f, other->nodes[i]);
    }
    return true;
}

bool route_fold_merge(struct route_fold *f, const struct route_fold *other)
{
    if (other->floor_us < f->floor_us ||
        (other->floor_us == f->floor_us && other->sum.runs <= f->sum.runs)) {
        return add_lacking_runs(f, other);
    }
    const struct route_fold smaller = *f;
    *f = *other;
    (void)add_lacking_runs(f, &smaller);
    return true;
}

/* ---- encoding ---- */

static void write_weight(struct buf *out, float weight)
{
    uint32_t bits;

    memcpy(&bits, &weight, sizeof bits);
    (void)buf_add_le32(out, bits);
}

static float read_weight(struct cur *c)
{
    const uint32_t bits = cur_le32(c);
    float weight;

    memcpy(&weight, &bits, sizeof weight);
    c->failed = c->failed || !(weight >= 0 && (double)weight <= 2 * weight_max);
    return weight;
}

static uint64_t read_number(struct cur *c, uint64_t least, uint64_t most)
{
    const uint64_t v = cur_le64(c);

    c->failed = c->failed || v < least || v > most;
    return c->failed ? least : v;
}

void route_fold_encode(const struct route_fold *f, struct buf *out)
{
    (void)buf_add_u8(out, VERSION);
    (void)buf_add_u8(out, f->sum.sized);
    (void)buf_add_le32(out, f->sum.failing_nodes);
    write_weight(out, f->sum.stuck_tries);
    write_weight(out, f->sum.stuck_fails);
    (void)buf_add_le64(out, (uint64_t)f->floor_us);
    (void)buf_add_le16(out, (uint16_t)f->len);
    for (size_t i = 0; i < f->len; i++) {
        (void)buf_add_le32(out, f->nodes[i].id);
        (void)buf_add_le64(out, f->nodes[i].runs);
        (void)buf_add_le64(out, (uint64_t)f->nodes[i].ended_us);
    }
    route_row_encode(&f->sum, out);
}

int route_fold_decode(struct str key, struct str value, struct route_fold *ret, struct err *e)
{
    struct route_fold f = { .len = 0 };
    int64_t before_us = 0;
    struct cur c;

    cur_init(&c, value.p, value.n);
    const uint8_t version = cur_u8(&c);
    const bool sized = cur_u8(&c) != 0;
    const uint32_t failing_nodes = cur_le32(&c);
    const float stuck_tries = read_weight(&c);
    const float stuck_fails = read_weight(&c);
    f.floor_us = (int64_t)read_number(&c, 0, INT64_MAX / 2);
    f.len = cur_le16(&c);
    for (size_t i = 0; i < f.len && i < ROUTE_FOLD_NODES_MAX; i++) {
        f.nodes[i].id = cur_le32(&c);
        f.nodes[i].runs = read_number(&c, 0, 2 * runs_max);
        before_us = (int64_t)read_number(&c, (uint64_t)before_us, INT64_MAX / 2);
        f.nodes[i].ended_us = before_us;
    }
    if (c.failed || version != VERSION || f.len > ROUTE_FOLD_NODES_MAX ||
        route_row_key_parse(key, &f.sum) != 0 || strcmp(f.sum.origin, ROUTE_FOLD_ORIGIN) != 0) {
        return err_say(e, -EINVAL, "the measurements of departed nodes are malformed");
    }
    const int rc = route_row_decode(cur_bytes(&c, cur_left(&c)), &f.sum, e);
    if (rc != 0) {
        return rc;
    }
    f.sum.sized = sized;
    f.sum.failing_nodes = failing_nodes;
    f.sum.stuck_tries = stuck_tries;
    f.sum.stuck_fails = stuck_fails;
    *ret = f;
    return 0;
}
