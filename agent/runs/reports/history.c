#include "agent/runs/reports/history.h"

#include <errno.h>
#include <stdio.h>

#include "common/mem.h"
#include "common/msgpack.h"

enum { ROW_VERSION = 1, DAY_TEXT_LEN = 10 };
#define QUARTER_US ((int64_t)HISTORY_QUARTER_S * 1000000)
#define FIGURE_MAX (UINT64_C(1) << 40) /* keeps sums of figures from overflowing */

static uint64_t pick_max(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

void history_merge_periods(struct history_quarter *to, const struct history_quarter *more)
{
    for (size_t f = 0; f < HISTORY_FIGURES; f++) {
        to->v[f] = f < HISTORY_SLOTS ? to->v[f] + more->v[f] : pick_max(to->v[f], more->v[f]);
    }
}

/* ---- a day's row: version, node class, processor brand and the flag `thin`; then for each time
 * step a bitmap of the non-zero figures, and those figures ---- */

void history_day_write(const struct history_day *d, struct buf *out)
{
    const size_t step = d->thin ? HISTORY_THIN_STEP : 1;

    msgpack_put_uint(out, ROW_VERSION);
    msgpack_put_cstr(out, d->class_id);
    msgpack_put_cstr(out, d->brand);
    msgpack_put_bool(out, d->thin);
    for (size_t at = 0; at < HISTORY_QUARTERS; at += step) {
        struct history_quarter q = { { 0 } };
        unsigned present = 0;
        for (size_t i = 0; i < step; i++) {
            history_merge_periods(&q, &d->quarters[at + i]);
        }
        for (size_t f = 0; f < HISTORY_FIGURES; f++) {
            present |= q.v[f] != 0 ? BIT(f) : 0;
        }
        buf_add_u8(out, (uint8_t)present);
        for (size_t f = 0; f < HISTORY_FIGURES; f++) {
            if (q.v[f] != 0) {
                msgpack_put_uint(out, q.v[f]);
            }
        }
    }
}

int history_day_read(struct str row, struct history_day *ret)
{
    struct history_day d = { .thin = false };
    struct cur c;

    cur_init(&c, row.p, row.n);
    const uint64_t version = msgpack_uint(&c, ROW_VERSION);
    run_set_text(d.class_id, sizeof d.class_id, msgpack_bytes(&c));
    run_set_text(d.brand, sizeof d.brand, msgpack_bytes(&c));
    d.thin = msgpack_bool(&c);
    const size_t step = d.thin ? HISTORY_THIN_STEP : 1;
    for (size_t at = 0; at < HISTORY_QUARTERS; at += step) {
        const unsigned present = cur_u8(&c);
        for (size_t f = 0; f < HISTORY_FIGURES; f++) {
            uint64_t v = (present & BIT(f)) != 0 ? msgpack_uint(&c, FIGURE_MAX) : 0;
            for (size_t i = 0; i < step; i++) {
                d.quarters[at + i].v[f] = f < HISTORY_SLOTS ? (v + i) / step : v;
            }
        }
    }
    if (version != ROW_VERSION || !cur_ok(&c)) {
        return -EBADMSG;
    }
    *ret = d;
    return 0;
}

struct str history_format_day_key(const char *node, int64_t day, char dst[HISTORY_KEY_CAP])
{
    (void)snprintf(dst, HISTORY_KEY_CAP, "%.*s/%.*s", RUN_NODE_CAP - 1, node, DAY_TEXT_LEN,
                   TIME_TEXT(day * HISTORY_QUARTERS * QUARTER_US));
    return str_of(dst);
}

int history_parse_day_from_key(struct str key, int64_t *ret)
{
    int64_t us;

    if (key.n <= DAY_TEXT_LEN ||
        time_parse_past(str_slice(key, key.n - DAY_TEXT_LEN, DAY_TEXT_LEN), 0, &us) != 0) {
        return -EINVAL;
    }
    *ret = us / QUARTER_US / HISTORY_QUARTERS;
    return 0;
}

/* ---- responses ---- */

struct use {
    uint64_t busy_ms, slots;
};

struct class_sum {
    char id[HISTORY_TEXT_CAP];
    char brand[HISTORY_TEXT_CAP];
    struct use quarters[];
};

/* The history of all nodes, summed for one response. The nodes are added up for each quarter of an
 * hour first. Only then are the quarters merged into buckets of `step`, so that a maximum is that
 * of the cluster's total. */
struct history_sum {
    int64_t first;
    size_t len, step; /* in quarters of an hour */
    struct class_sum *classes[HISTORY_CLASSES_MAX];
    size_t classes_len;
    struct history_quarter quarters[];
};

int history_create_summary(int64_t first, int64_t last, uint32_t step, struct history_sum **ret)
{
    REQUIRE(step != 0 && first >= 0 && first <= last);
    const size_t buckets = (size_t)(last / step - first / step + 1);
    if (buckets > HISTORY_BUCKETS_MAX) {
        return -E2BIG;
    }
    struct history_sum *s = mem_zalloc(sizeof *s + buckets * step * sizeof s->quarters[0]);
    s->first = first - first % step;
    s->len = buckets * step;
    s->step = step;
    *ret = s;
    return 0;
}

struct history_sum *history_free_summary(struct history_sum *s)
{
    for (size_t i = 0; s != NULL && i < s->classes_len; i++) {
        mem_free(s->classes[i]);
    }
    return mem_free(s);
}

bool history_is_day_in_summary_range(const struct history_sum *s, int64_t day)
{
    return (day + 1) * HISTORY_QUARTERS > s->first &&
           day * HISTORY_QUARTERS < s->first + (int64_t)s->len;
}

void history_add_day_to_summary(struct history_sum *s, int64_t day, const struct history_day *d)
{
    size_t k = 0;

    while (k < s->classes_len && strcmp(s->classes[k]->id, d->class_id) != 0) {
        k++;
    }
    if (k == s->classes_len && k < HISTORY_CLASSES_MAX) {
        struct class_sum *c = mem_zalloc(sizeof *c + s->len * sizeof c->quarters[0]);
        memcpy(c->id, d->class_id, sizeof c->id);
        memcpy(c->brand, d->brand, sizeof c->brand);
        s->classes[s->classes_len++] = c;
    }
    for (int64_t i = 0; i < HISTORY_QUARTERS; i++) {
        const int64_t at = day * HISTORY_QUARTERS + i - s->first;
        const uint64_t *v = d->quarters[i].v;
        if (at < 0 || at >= (int64_t)s->len) {
            continue;
        }
        for (size_t f = 0; f < HISTORY_FIGURES; f++) {
            s->quarters[at].v[f] += v[f];
        }
        if (k < s->classes_len) {
            s->classes[k]->quarters[at].busy_ms += v[HISTORY_BUSY_MS];
            s->classes[k]->quarters[at].slots += v[HISTORY_SLOTS];
        }
    }
}

double history_get_peak_hour_load(const struct history_sum *s, int64_t started_us, int64_t now_us)
{
    enum { HOUR = 3600 / HISTORY_QUARTER_S };
    size_t first = 0;
    uint64_t hour_ms = 0;
    uint64_t most_ms = 0;

    while (first < s->len && s->quarters[first].v[HISTORY_SLOTS] == 0) {
        first++;
    }
    for (size_t i = 0; i < s->len; i++) {
        hour_ms += s->quarters[i].v[HISTORY_BUSY_MS];
        hour_ms -= i >= HOUR ? s->quarters[i - HOUR].v[HISTORY_BUSY_MS] : 0;
        most_ms = pick_max(most_ms, hour_ms);
    }
    const int64_t quarter = s->first + (int64_t)first;
    const int64_t span_us =
        now_us - (started_us / QUARTER_US == quarter ? started_us : quarter * QUARTER_US);
    const bool is_short = span_us > 0 && span_us < HOUR * QUARTER_US;
    return (double)most_ms * 1000 / (double)(is_short ? span_us : HOUR * QUARTER_US);
}

static void write_time_bucket_json(const struct history_sum *s, size_t at, struct json_w *w)
{
    struct history_quarter all = { { 0 } };
    struct use uses[HISTORY_CLASSES_MAX] = { { 0 } };

    for (size_t i = at; i < at + s->step; i++) {
        history_merge_periods(&all, &s->quarters[i]);
        for (size_t k = 0; k < s->classes_len; k++) {
            uses[k].busy_ms += s->classes[k]->quarters[i].busy_ms;
            uses[k].slots = pick_max(uses[k].slots, s->classes[k]->quarters[i].slots);
        }
    }
    json_w_obj(w);
    json_kv_time(w, "at", (s->first + (int64_t)at) * QUARTER_US);
    for (unsigned f = HISTORY_SUCCEEDED; f < HISTORY_BUSY_MS; f++) {
        json_kv_u64(w, run_state_name((enum run_state)(RUN_SUCCEEDED + f)), all.v[f]);
    }
    json_kv_obj(w, "busy_seconds");
    for (size_t k = 0; k < s->classes_len; k++) {
        json_kv_real(w, s->classes[k]->id, (double)uses[k].busy_ms / 1000, 3);
    }
    json_w_end(w);
    json_kv_obj(w, "slots");
    for (size_t k = 0; k < s->classes_len; k++) {
        json_kv_u64(w, s->classes[k]->id, uses[k].slots);
    }
    json_w_end(w);
    json_kv_u64(w, "queued_max", all.v[HISTORY_QUEUED]);
    json_w_end(w);
}

void history_write_summary_json(const struct history_sum *s, struct json_w *w)
{
    json_w_obj(w);
    json_kv_u64(w, "step_seconds", s->step * HISTORY_QUARTER_S);
    json_kv_obj(w, "brands");
    for (size_t k = 0; k < s->classes_len; k++) {
        json_kv_cstr(w, s->classes[k]->id, s->classes[k]->brand);
    }
    json_w_end(w);
    json_kv_arr(w, "buckets");
    for (size_t at = 0; at < s->len; at += s->step) {
        write_time_bucket_json(s, at, w);
    }
    json_w_end(w);
    json_w_end(w);
}
