#include "agent/runs/pools/orders.h"

#include <string.h>

#include "common/backoff.h"
#include "common/fields.h"

static const struct fields_row order_fields[] = {
    FIELD(runs_order, at_ms, "at_ms", UINT),
    FIELD(runs_order, machines, "machines", UINT, .min = 1, .max = RUNS_ORDERS_PRESENT_MAX,
          .flags = FIELDS_REQUIRED),
    FIELD(runs_order, has_failed, "failed", BOOL, .flags = FIELDS_OMIT),
    FIELDS_END,
};

static const struct fields_row trial_fields[] = {
    FIELD(runs_trial, id, "id", UINT),
    FIELD(runs_trial, fit_s, "fit_s", UINT),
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
    FIELD(runs_orders, trials, "trials", LIST, FIELDS_LEN(runs_orders, trials, trials_len),
          .rows = trial_fields),
    FIELD(runs_orders, failures, "failures", UINT, .flags = FIELDS_OMIT),
    FIELD(runs_orders, paused_ms, "paused_ms", UINT, .flags = FIELDS_OMIT),
    FIELD(runs_orders, failure, "failure", UINT, .flags = FIELDS_OMIT),
    FIELD(runs_orders, fitness, "fitness", UINT, .flags = FIELDS_OMIT),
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

/* ---- failures and trials ---- */

uint64_t runs_orders_get_pause_end_ms(const struct runs_orders *o, uint64_t timeout_ms)
{
    return o->paused_ms +
           backoff_get_pause_ms(o->failures, timeout_ms, RUNS_ORDERS_PAUSE_MAX * timeout_ms);
}

static void count_failure(struct runs_orders *o, enum runs_order_failure failure, uint64_t at_ms,
                          uint64_t timeout_ms)
{
    if (at_ms >= runs_orders_get_pause_end_ms(o, timeout_ms)) {
        o->failures++;
        o->paused_ms = at_ms;
    }
    o->failure = (uint8_t)failure;
}

static void forget_failures(struct runs_orders *o)
{
    o->failures = 0;
    o->paused_ms = 0;
    o->failure = o->fitness = 0;
}

void runs_orders_clear(struct runs_orders *o)
{
    o->len = o->trials_len = 0;
    forget_failures(o);
}

void runs_orders_expire(struct runs_orders *o, uint64_t now_ms, uint64_t timeout_ms)
{
    while (o->len != 0 && o->v[0].at_ms + timeout_ms <= now_ms) {
        if (o->v[0].has_failed) { /* the pool has paused since that order */
            count_failure(o, RUNS_ORDER_PROGRAM_FAILED, o->v[0].at_ms, timeout_ms);
        } else {
            count_failure(o, RUNS_ORDER_NOT_JOINED, now_ms, timeout_ms);
        }
        memmove(&o->v[0], &o->v[1], --o->len * sizeof o->v[0]);
    }
}

static struct runs_trial *find_trial(struct runs_orders *o, uint32_t id)
{
    for (size_t i = 0; i < o->trials_len; i++) {
        if (o->trials[i].id == id) {
            return &o->trials[i];
        }
    }
    return NULL;
}

/* Accepts NULL. */
static void end_trial(struct runs_orders *o, struct runs_trial *t)
{
    if (t != NULL) {
        memmove(t, t + 1, (--o->trials_len - (size_t)(t - o->trials)) * sizeof *t);
    }
}

static void begin_trial(struct runs_orders *o, uint32_t id, uint64_t now_ms)
{
    if (o->trials_len == RUNS_ORDERS_TRIALS_MAX) {
        end_trial(o, o->trials);
    }
    o->trials[o->trials_len++] = (struct runs_trial){ id, (uint32_t)(now_ms / 1000) };
}

bool runs_orders_pass_trial(struct runs_orders *o, uint32_t id)
{
    struct runs_trial *t = find_trial(o, id);

    if (t == NULL) {
        return false;
    }
    end_trial(o, t);
    forget_failures(o);
    return true;
}

void runs_orders_note_fitness(struct runs_orders *o, uint32_t id, enum fitness fitness,
                              uint64_t now_ms, uint64_t timeout_ms)
{
    struct runs_trial *t = find_trial(o, id);

    if (t == NULL) {
        return;
    }
    if (fitness_is_unfit(fitness)) {
        if (t->fit_s != 0) {
            count_failure(o, RUNS_ORDER_MACHINE_UNFIT, now_ms, timeout_ms);
            o->fitness = (uint8_t)fitness;
        }
        t->fit_s = 0;
    } else if (t->fit_s == 0) {
        t->fit_s = (uint32_t)(now_ms / 1000);
    } else if (fitness == FITNESS_ACTIVE &&
               (uint64_t)t->fit_s + RUNS_ORDERS_TRIAL_S <= now_ms / 1000) {
        (void)runs_orders_pass_trial(o, id);
    }
}

void runs_orders_note_loss(struct runs_orders *o, uint32_t id, uint64_t now_ms, uint64_t timeout_ms)
{
    const struct runs_trial *t = find_trial(o, id);

    if (t != NULL && t->fit_s != 0) { /* an unfit machine has been counted */
        count_failure(o, RUNS_ORDER_MACHINE_GONE, now_ms, timeout_ms);
    }
}

/* ---- machines ---- */

static bool settle_oldest_order(struct runs_orders *o, uint64_t since_ms)
{
    size_t i = 0;

    while (i < o->len && o->v[i].at_ms < since_ms) {
        i++;
    }
    if (i == o->len) {
        return false;
    }
    if (--o->v[i].machines == 0) {
        memmove(&o->v[i], &o->v[i + 1], (--o->len - i) * sizeof o->v[0]);
    }
    return true;
}

static void forget_machine(struct runs_orders *o, size_t i)
{
    memmove(&o->gone[i], &o->gone[i + 1], (--o->gone_len - i) * sizeof o->gone[0]);
}

void runs_orders_add_machine(struct runs_orders *o, uint32_t id, uint64_t now_ms)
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
    if (settle_oldest_order(o, since_ms) || o->failures != 0) {
        begin_trial(o, id, now_ms);
    }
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
    end_trial(o, find_trial(o, o->present[index]));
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
