#include "agent/triggers/sensors/uv_streams.h"

#include "agent/triggers/sensors/uv_mqtt.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    STREAMS_MAX = 100000,
    ROW_MAX = 2048,     /* most bytes of a row's value, the table's limit */
    PAYLOAD_MAX = 1024, /* longest pending reading that is stored in a row */
};

/* Added to the loop's clock in trigger_streams_get_time_ms(), so that past times stay positive. It
 * is longer than any duration that a sensor may have. */
#define PAST_MS (UINT64_C(400) * 24 * 3600 * 1000)

static const char *const states[] = {
    [TRIGGER_SENSOR_IDLE] = "armed",
    [TRIGGER_SENSOR_PENDING] = "pending",
    [TRIGGER_SENSOR_SPENT] = "spent",
};

void trigger_streams_init(struct trigger_streams *ss, struct node *n, uint64_t k0, uint64_t k1)
{
    ss->node = n;
    ss->limit = (struct log_limit){ .period_ms = 60000, .burst = 5 };
    map_init(&ss->map, STREAMS_MAX, k0, k1);
    list_init(&ss->all);
}

void trigger_streams_release(struct trigger_streams *ss)
{
    LIST_EACH_SAFE (l, &ss->all) {
        trigger_stream_free(ss, LIST_ITEM(l, struct trigger_stream, link));
    }
    map_release(&ss->map);
}

uint64_t trigger_streams_get_time_ms(const struct trigger_streams *ss)
{
    return PAST_MS + loop_now_ms(ss->node->loop);
}

void trigger_stream_free(struct trigger_streams *ss, struct trigger_stream *x)
{
    (void)map_remove(&ss->map, str_of(x->key));
    list_remove(&x->link);
    buf_release(&x->last);
    mem_free(x->key);
    mem_free(x);
}

/* Logs, rate-limited, that a stream or its row did not fit. */
static void log_stream_overflow(struct trigger_streams *ss, const char *what, const char *key,
                                const char *why)
{
    unsigned hidden = 0;

    if (log_limit_ok(&ss->limit, loop_now_ms(ss->node->loop), &hidden)) {
        log_warn("%s '%s' is not %s", what, key, why);
    }
}

struct trigger_stream *trigger_stream_find_or_add(struct trigger_streams *ss, struct str job,
                                                  struct str sensor, struct str place)
{
    AUTO_BUF struct buf key = BUF_INIT(job.n + sensor.n + place.n + 2);

    (void)buf_addf(&key, "%.*s/%.*s/", STR_ARG(job), STR_ARG(sensor));
    (void)buf_addstr(&key, place);
    struct trigger_stream *x = map_get(&ss->map, buf_str(&key));
    if (x != NULL) {
        return x;
    }
    x = mem_zalloc(sizeof *x);
    x->key = buf_take(&key);
    x->place = str_of(x->key + job.n + sensor.n + 2);
    list_init(&x->link);
    buf_init(&x->last, TRIGGER_MQTT_MESSAGE_MAX + 1);
    (void)str_copy(x->job, sizeof x->job, job);
    (void)str_copy(x->sensor, sizeof x->sensor, sensor);
    if (map_add(&ss->map, str_of(x->key), x) != 0) {
        log_stream_overflow(ss, "the sensor's topic", x->key,
                            "tracked: this node has too many of them");
        mem_free(x->key);
        return mem_free(x);
    }
    list_push_back(&ss->all, &x->link);
    return x;
}

void trigger_stream_reset_if_stale(struct trigger_stream *x, const struct trigger *sensor)
{
    if (x->created_us != sensor->created_us) {
        x->created_us = sensor->created_us;
        x->state = x->reported = (struct trigger_sensor){ 0 };
        x->heard = false;
        buf_release(&x->last);
    }
}

/* ---- rows ---- */

static int64_t convert_to_wall_time(const struct trigger_streams *ss, uint64_t ms)
{
    return sys_wall_us() - (int64_t)(trigger_streams_get_time_ms(ss) - ms) * 1000;
}

/* Converts a wall-clock time to the streams' clock. A time in the future becomes now. */
static uint64_t convert_to_monotonic_time(const struct trigger_streams *ss, int64_t wall_us)
{
    int64_t ago_ms = (sys_wall_us() - wall_us) / 1000;

    return trigger_streams_get_time_ms(ss) - (ago_ms <= 0                  ? 0
                                              : (uint64_t)ago_ms > PAST_MS ? PAST_MS
                                                                           : (uint64_t)ago_ms);
}

static void write_sensor_state_json(const struct trigger_streams *ss,
                                    const struct trigger_stream *x,
                                    const struct trigger_sensor_rule *rule, struct buf *out)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_cstr(&w, "state", states[x->state.state]);
    json_kv_int(&w, "created_us", x->created_us);
    if (rule->every_ms != 0 && x->state.fired) {
        json_kv_int(&w, "fired_us", convert_to_wall_time(ss, x->state.fired_ms));
    }
    if (x->state.state == TRIGGER_SENSOR_PENDING) {
        json_kv_int(&w, "since_us", convert_to_wall_time(ss, x->state.pending_ms));
        json_kv_u64(&w, "crossing", x->crossing);
        if (x->last.len <= PAYLOAD_MAX && str_is_utf8(buf_str(&x->last))) {
            json_kv_str(&w, "payload", buf_str(&x->last));
        }
    }
    json_w_end(&w);
}

static bool is_state_published(const struct trigger_stream *x,
                               const struct trigger_sensor_rule *rule)
{
    const struct trigger_sensor *a = &x->state;
    const struct trigger_sensor *b = &x->reported;

    return a->state == b->state &&
           (a->state != TRIGGER_SENSOR_PENDING || a->pending_ms == b->pending_ms) &&
           (rule->every_ms == 0 || (a->fired == b->fired && a->fired_ms == b->fired_ms));
}

bool trigger_stream_publish_state(struct trigger_streams *ss, struct trigger_stream *x,
                                  const struct trigger_sensor_rule *rule)
{
    AUTO_BUF struct buf value = BUF_INIT(ROW_MAX);
    bool is_new = rule == NULL || (x->state.state == TRIGGER_SENSOR_IDLE &&
                                   (rule->every_ms == 0 || !x->state.fired));
    struct err e = { 0 };

    if (is_new ? !x->has_row : is_state_published(x, rule)) {
        return false;
    }
    x->reported = x->state;
    if (is_new) {
        (void)table_remove(ss->node->table, TABLE_SENSOR, str_of(x->key), NULL, NULL, NULL);
        x->has_row = false;
        return true;
    }
    write_sensor_state_json(ss, x, rule, &value);
    x->has_row =
        buf_error(&value) == 0 && triggers_write_row(ss->node, TABLE_SENSOR, str_of(x->key),
                                                     buf_str(&value), NULL, NULL, &e) == 0;
    if (!x->has_row) {
        log_stream_overflow(ss, "the state of sensor", x->key,
                            "kept for the next start: the table or its tenant's share is full");
    }
    return true;
}

bool trigger_stream_parse_key(struct str key, struct trigger_stream_name *ret)
{
    bool ok = str_split(&key, '/', &ret->job) && str_split(&key, '/', &ret->sensor);

    ret->place = key;
    return ok;
}

void trigger_stream_load_state(struct trigger_streams *ss, struct trigger_stream *x,
                               const struct table_row_view *row)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct trigger_sensor *s = &x->state;
    struct str text = { 0 };
    int64_t us = 0;

    *s = (struct trigger_sensor){ 0 };
    buf_release(&x->last);
    x->has_row = row != NULL;
    x->crossing = 0;
    if (row != NULL && json_parse(row->value.p, row->value.n, NULL, &doc, NULL) == 0) {
        const struct json *root = json_root(doc);
        (void)json_str(json_get(root, "state"), &text);
        for (size_t i = 0; i < ARRAY_LEN(states); i++) {
            s->state = str_eqs(text, states[i]) ? (enum trigger_sensor_state)i : s->state;
        }
        s->pending_ms =
            json_int(json_get(root, "since_us"), &us) ? convert_to_monotonic_time(ss, us) : 0;
        (void)json_int(json_get(root, "created_us"), &x->created_us); /* 0.4.0 stored none */
        x->crossing = json_count(root, "crossing");
        s->fired = json_int(json_get(root, "fired_us"), &us);
        s->fired_ms = s->fired ? convert_to_monotonic_time(ss, us) : 0;
        if (json_str(json_get(root, "payload"), &text)) {
            INSIST(buf_addstr(&x->last, text) == 0);
        }
    }
    x->reported = *s;
}
