#include "agent/runs/pools/orders.h"

#include <string.h>

#include "common/fields.h"

static const struct fields_row order_fields[] = {
    FIELD(runs_order, at_ms, "at_ms", UINT),
    FIELD(runs_order, machines, "machines", UINT, .min = 1, .max = RUNS_ORDERS_PRESENT_MAX,
          .flags = FIELDS_REQUIRED),
    FIELD(runs_order, has_failed, "failed", BOOL, .flags = FIELDS_OMIT),
    FIELDS_END,
};

static const struct fields_row gone_items[] = {
    FIELD(runs_gone_machine, id, "id", UINT),
    FIELD(runs_gone_machine, at_s, "at_s", UINT),
    FIELD(runs_gone_machine, has_stopped, "stopped", UINT, .max = 1),
    FIELDS_END,
};

/* The row has space for the longest lists only if a machine that has gone is a bare tuple. */
static const struct fields_row gone_tuple = { FIELDS_NAME("gone"), .type = FIELDS_TUPLE,
                                              .rows = gone_items };

static void write_gone(struct json_w *w, const struct fields_row *f, const void *s)
{
    const struct runs_orders *o = s;

    json_kv_arr(w, f->name.p);
    for (size_t i = 0; i < o->gone_len; i++) {
        json_w_arr(w);
        FIELDS_EACH (item, gone_items) {
            json_w_u64(w, fields_get(item, &o->gone[i]));
        }
        json_w_end(w);
    }
    json_w_end(w);
}

static int read_gone(struct fields_reader *r, const struct json *list, void *s)
{
    struct runs_orders *o = s;

    for (const struct json *v = json_at(list, 0); v != NULL && o->gone_len < RUNS_ORDERS_GONE_MAX;
         v = v->next) {
        o->gone_len += fields_read_row(r, &gone_tuple, v, &o->gone[o->gone_len]) == 0;
    }
    return 0;
}

static const struct fields_row orders_fields[] = {
    FIELD(runs_orders, v, "orders", LIST, FIELDS_LEN(runs_orders, v, len), .rows = order_fields),
    FIELD(runs_orders, present, "present", LIST, FIELDS_LEN(runs_orders, present, present_len)),
    FIELD_KEY("gone", CUSTOM, .write = write_gone, .read = read_gone),
    FIELDS_END,
};

void runs_orders_write(struct buf *out, const struct runs_orders *o)
{
    fields_format(out, orders_fields, o);
}

int runs_orders_parse(struct str text, struct runs_orders *ret, struct err *e)
{
    memset(ret, 0, sizeof *ret);
    return fields_parse(text, orders_fields, ret, NULL, "a pool's orders", e);
}

uint64_t runs_orders_add(struct runs_orders *o, uint32_t machines, uint64_t now_ms)
{
    if (o->len < RUNS_ORDERS_MAX) {
        const uint64_t last_ms = o->len != 0 ? o->v[o->len - 1].at_ms : 0;
        o->v[o->len++] = (struct runs_order){ .at_ms = now_ms > last_ms ? now_ms : last_ms + 1 };
    }
    o->v[o->len - 1].machines += machines;
    return o->v[o->len - 1].at_ms;
}

bool runs_orders_fail(struct runs_orders *o, uint64_t id)
{
    for (size_t i = 0; i < o->len; i++) {
        if (o->v[i].at_ms == id) {
            o->v[i].has_failed = true;
            return true;
        }
    }
    return false;
}

static void settle_oldest_order(struct runs_orders *o, uint64_t since_ms)
{
    size_t i = 0;

    while (i < o->len && o->v[i].at_ms < since_ms) {
        i++;
    }
    if (i < o->len && --o->v[i].machines == 0) {
        memmove(&o->v[i], &o->v[i + 1], (--o->len - i) * sizeof o->v[0]);
    }
}

static void forget_machine(struct runs_orders *o, size_t i)
{
    memmove(&o->gone[i], &o->gone[i + 1], (--o->gone_len - i) * sizeof o->gone[0]);
}

void runs_orders_add_machine(struct runs_orders *o, uint32_t id)
{
    uint64_t since_ms = 0;

    for (size_t i = 0; i < o->present_len; i++) {
        if (o->present[i] == id) {
            return;
        }
    }
    if (o->present_len == RUNS_ORDERS_PRESENT_MAX) {
        return;
    }
    for (size_t i = o->gone_len; i-- > 0;) {
        if (o->gone[i].id == id) {
            since_ms = o->gone[i].has_stopped ? (uint64_t)o->gone[i].at_s * 1000 : UINT64_MAX;
            forget_machine(o, i);
        }
    }
    o->present[o->present_len++] = id;
    settle_oldest_order(o, since_ms);
}

void runs_orders_remove_machine(struct runs_orders *o, size_t index, bool has_stopped,
                                uint64_t now_ms)
{
    if (o->gone_len == RUNS_ORDERS_GONE_MAX) {
        forget_machine(o, 0);
    }
    o->gone[o->gone_len++] = (struct runs_gone_machine){ .id = o->present[index],
                                                         .at_s = (uint32_t)(now_ms / 1000),
                                                         .has_stopped = has_stopped };
    o->present[index] = o->present[--o->present_len];
}

void runs_orders_forget_machines(struct runs_orders *o, uint64_t before_ms)
{
    while (o->gone_len != 0 && o->gone[0].at_s < before_ms / 1000) {
        forget_machine(o, 0);
    }
}

unsigned runs_orders_count_machines(const struct runs_orders *o)
{
    unsigned machines = 0;

    for (size_t i = 0; i < o->len; i++) {
        machines += o->v[i].machines;
    }
    return machines;
}

unsigned runs_orders_count_restarting(const struct runs_orders *o, uint64_t now_ms)
{
    unsigned machines = 0;

    for (size_t i = 0; i < o->gone_len; i++) {
        machines += (uint64_t)o->gone[i].at_s + RUNS_ORDERS_RESTART_S > now_ms / 1000;
    }
    return machines;
}

const struct runs_order *runs_orders_find_late(const struct runs_orders *o, uint64_t now_ms,
                                               uint64_t timeout_ms)
{
    for (size_t i = 0; i < o->len; i++) {
        if (o->v[i].has_failed || o->v[i].at_ms + timeout_ms <= now_ms) {
            return &o->v[i];
        }
    }
    return NULL;
}
