/* Sensors: evaluates the jobs' conditions on MQTT messages and on this node's own readings. A
 * message is given only to the sensors of the session that received it, so overlapping filters do
 * not fire a sensor twice. */
#include <errno.h>
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "agent/triggers/hooks/payload.h"
#include "agent/triggers/sensors/sys_reading.h"
#include "agent/triggers/sensors/uv_filters.h"
#include "agent/triggers/uv_callbacks.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/insist.h"
#include "common/json_check.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    TICK_MS = 1000,      /* interval for own readings, `for` timers and filter ownership */
    REPORTED_MAX = 2000, /* most sensor states published per tick */
    AT_ONCE_MAX = 16,    /* changes of state per tick that do not wait for the next tick */
    /* Sensors share a message's budget for conditions. Each has this much if others used it up. */
    OWN_BUDGET = 64 * 1024,
    OLD_DAYS = 7, /* days after which the row of a deleted sensor is removed */
    OLD_BYTES = 1024 * 1024,
    LOSS_SHOWN_MS = 3600 * 1000, /* for so long a lost message is a problem of its sensors */
};

/* ---- firing ---- */

static const struct trigger_sensor_def *find_sensor_definition(const struct triggers_sensors *s,
                                                               const char *job, const char *sensor)
{
    const struct trigger_set *set = triggers_find(s->node, str_of(job));

    return (const struct trigger_sensor_def *)trigger_find_by_id(set, TRIGGER_SENSORS,
                                                                 str_of(sensor));
}

/* Begins a sensor's firing. Its row is stored together with the row of the sensor's state, so a
 * crash neither loses the firing nor repeats it. */
static void fire_sensor(struct triggers_sensors *s, struct trigger_stream *x,
                        const struct trigger_sensor_def *def, struct str payload)
{
    const struct trigger_sensor_message m = {
        str_of(x->job), str_of(x->sensor),      def->mqtt[0] != '\0' ? x->place : STR(""),
        payload,        def->common.created_us, x->crossing
    };

    log_info("sensor '%s' of job '%s' has fired", def->name, x->job);
    table_begin_group(s->node->table);
    trigger_sensor_fire(&s->firings, &m,
                        x->state.state == TRIGGER_SENSOR_SPENT || def->rule.every_ms != 0);
    (void)trigger_stream_publish_state(&s->streams, x, &def->rule);
    table_end_group(s->node->table);
}

/* Counts the firings that `every` has suppressed. */
static void count_suppressed_firings(struct triggers_sensors *s, struct trigger_stream *x,
                                     const struct trigger_sensor_def *def)
{
    for (; x->state.limited != 0; x->state.limited--) {
        triggers_count_skipped_firing(s->node, x->job, &def->common);
    }
}

/* A message or a node reading, as it is passed to the sensors that watch it. */
struct passing {
    struct triggers_sensors *s;
    struct str place;
    struct str payload;
    const struct json *const *values; /* payload, value, topic, node */
    unsigned unread;                  /* see struct trigger_when_work */
    bool has_text;
    bool is_edited; /* see struct filter */
    bool old;       /* a retained message from before this node subscribed */
};

static void apply_sensor_reading(struct str job, const struct trigger_sensor_def *def,
                                 const struct passing *p, struct trigger_when_work *work)
{
    struct triggers_sensors *s = p->s;
    struct trigger_stream *x =
        trigger_stream_find_or_add(&s->streams, job, str_of(def->common.id), p->place);
    bool missing = false;
    bool unused = false;

    if (x == NULL) {
        record_message_loss(
            map_get(&s->mine, str_of(def->session)),
            "a message was dropped, because its node tracks 100,000 topics already");
        return;
    }
    trigger_stream_reset_if_stale(x, &def->common);
    work->unread = p->unread;
    work->has_text = p->has_text;
    bool holds = trigger_eval_with_work(def->when, p->values, work, &missing);
    bool rearm = def->rearm != NULL && trigger_eval_with_work(def->rearm, p->values, work, &unused);
    if (work->budget < 0) {
        record_message_loss(map_get(&s->mine, str_of(def->session)),
                            "a sensor missed a message, because its condition is too costly");
    }
    x->heard = true;
    x->crossing = x->state.state == TRIGGER_SENSOR_PENDING ? x->crossing : 0;
    if (p->old) {
        trigger_sensor_update_without_firing(&x->state, &def->rule, holds, rearm, missing);
    } else if (trigger_sensor_process_reading(&x->state, &def->rule,
                                              trigger_streams_get_time_ms(&s->streams), holds,
                                              rearm, missing)) {
        fire_sensor(s, x, def, p->payload);
    }
    count_suppressed_firings(s, x, def);
    if (x->state.state != TRIGGER_SENSOR_PENDING) {
        buf_release(&x->last);
    } else if (holds) {
        x->crossing = x->crossing != 0 ? x->crossing : sys_random_u64() >> 1;
        buf_reset(&x->last);
        INSIST(buf_addstr(&x->last, p->payload) == 0);
    }
    /* The filter's next owner needs the state before the next message. */
    if (s->published < AT_ONCE_MAX && trigger_stream_publish_state(&s->streams, x, &def->rule)) {
        s->published++;
        (void)table_confirm(s->node->table, NULL, NULL);
    }
}

/* Does this node evaluate the sensor for this place (a topic or a node)? */
static bool is_sensor_evaluated_locally(const struct triggers_sensors *s,
                                        const struct trigger_sensor_def *def, struct str place)
{
    return def->mqtt[0] != '\0'
               ? map_get(&s->mine, str_of(trigger_find_topic_session(def, place))) != NULL
               : str_eqs(place, s->node->settings.node.name);
}

/* Does the periodic work for one sensor's state on one topic or node (a "stream"): fires it if its
 * `for` has elapsed, and publishes the state. Frees the stream if its sensor is gone or belongs to
 * another node, or if it is back in the initial state. Returns true if a row was written or
 * removed. */
static bool tick_sensor_state(struct triggers_sensors *s, struct trigger_stream *x)
{
    const struct trigger_sensor_def *def = find_sensor_definition(s, x->job, x->sensor);
    uint64_t now = trigger_streams_get_time_ms(&s->streams);
    bool reported = false;

    if (def != NULL) {
        trigger_stream_reset_if_stale(x, &def->common);
    }
    if (def != NULL && !is_sensor_evaluated_locally(s, def, x->place)) {
        trigger_stream_free(&s->streams, x);
    } else if (def == NULL || trigger_sensor_is_in_initial_state(&x->state, &def->rule, now)) {
        reported = trigger_stream_publish_state(&s->streams, x, NULL);
        trigger_stream_free(&s->streams, x);
    } else {
        if (!def->common.paused && trigger_sensor_tick(&x->state, &def->rule, now)) {
            fire_sensor(s, x, def, buf_str(&x->last));
            buf_release(&x->last);
        }
        count_suppressed_firings(s, x, def);
        reported = trigger_stream_publish_state(&s->streams, x, &def->rule);
    }
    return reported;
}

/* Calls tick_sensor_state() for the sensors' states, round-robin. Those not reached because of
 * REPORTED_MAX come first at the next tick. */
static void tick_sensor_states(struct triggers_sensors *s)
{
    size_t reported = 0;

    for (size_t left = s->streams.map.len; left != 0 && reported < REPORTED_MAX; left--) {
        struct list *first = s->streams.all.next;
        list_remove(first);
        list_push_back(&s->streams.all, first);
        reported += tick_sensor_state(s, LIST_ITEM(first, struct trigger_stream, link));
    }
}

/* A node that is not active does not tick. If it kept these states, it would prefer them to those
 * of the next owner when their filter comes back. */
static void free_states_of_other_nodes(struct triggers_sensors *s)
{
    LIST_EACH_SAFE (l, &s->streams.all) {
        struct trigger_stream *x = LIST_ITEM(l, struct trigger_stream, link);
        const struct trigger_sensor_def *def = find_sensor_definition(s, x->job, x->sensor);
        if (def != NULL && !is_sensor_evaluated_locally(s, def, x->place)) {
            trigger_stream_free(&s->streams, x);
        }
    }
}

/* ---- states published by other processes ---- */

static void load_published_state(struct triggers_sensors *s, struct str key,
                                 const struct table_row_view *row)
{
    struct trigger_stream_name name;
    struct trigger_stream *x;

    if (!trigger_stream_parse_key(key, &name)) {
        return;
    }
    const struct trigger_set *set = triggers_find(s->node, name.job);
    const struct trigger_sensor_def *def =
        (const struct trigger_sensor_def *)trigger_find_by_id(set, TRIGGER_SENSORS, name.sensor);
    if (def == NULL || !is_sensor_evaluated_locally(s, def, name.place)) {
        return;
    }
    x = trigger_stream_find_or_add(&s->streams, name.job, name.sensor, name.place);
    if (x == NULL) {
        return;
    }
    trigger_stream_reset_if_stale(x, &def->common);
    if (!x->heard) {
        trigger_stream_load_state(&s->streams, x, row);
    }
}

/* Takes over a sensor state that another node has published: a topic filter's previous owner may
 * publish its last changes after this node has taken the filter over. */
static void on_state_row_changed(void *arg, const struct table_row_view *row,
                                 const struct table_row_view *old)
{
    struct node *n = arg;
    struct triggers_sensors *s = n->triggers->own[TRIGGER_SENSORS];
    const struct table_row_view *any = row != NULL ? row : old;

    /* A removal does not say who made it. */
    if (any != NULL && (row == NULL || !str_eqs(row->writer, n->settings.node.name))) {
        load_published_state(s, any->key, row);
    }
}

/* Loads the published states of all sensors that this node now owns. Also removes rows of deleted
 * sensors that are older than OLD_DAYS. */
static void load_published_states(struct triggers_sensors *s)
{
    struct table_shell *table = s->node->table;
    AUTO_BUF struct buf old = BUF_INIT(OLD_BYTES);
    struct table_walk walk = { .type = TABLE_SENSOR };
    int64_t old_ms = sys_wall_us() / 1000 - OLD_DAYS * INT64_C(86400000);
    struct trigger_stream_name name;
    struct table_row_view row;
    struct str key;

    s->newly = false;
    while (table_next(table_core(table), &walk, &row)) {
        load_published_state(s, row.key, &row);
        if (row.written_ms < old_ms && trigger_stream_parse_key(row.key, &name) &&
            trigger_find_by_id(triggers_find(s->node, name.job), TRIGGER_SENSORS, name.sensor) ==
                NULL) {
            (void)buf_addstr(&old, row.key);
            (void)buf_addc(&old, '\0');
        }
    }
    for (struct str rest = buf_str(&old); str_split(&rest, '\0', &key);) {
        (void)table_remove(table, TABLE_SENSOR, key, NULL, NULL, NULL);
    }
}

/* ---- messages ---- */

static struct json make_json_string(struct str s)
{
    return (struct json){ .type = JSON_STRING, .u.s = s };
}

/* The broker has matched a topic only with the session's subscriptions. */
static bool is_for_sensor(const struct trigger_group *g, const struct passing *p,
                          const struct trigger_sensor_def *def)
{
    if (def->merged_len != 0 && strcmp(trigger_find_topic_session(def, p->place), g->text) != 0) {
        return false;
    }
    return (!p->is_edited && (def->mqtt[0] == '\0' || strcmp(def->mqtt, g->text) == 0)) ||
           trigger_topic_matches(str_of(def->mqtt), p->place);
}

static void pass_message_to_sensor(const struct trigger_group *g, const struct passing *p)
{
    AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();

    LIST_EACH (l, &g->refs) {
        const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
        const struct trigger_sensor_def *def = &r->entry->set->sensors[r->i];
        if (!def->common.paused && is_for_sensor(g, p, def)) {
            work.budget = work.budget > OWN_BUDGET ? work.budget : OWN_BUDGET;
            apply_sensor_reading(str_of(r->entry->name), def, p, &work);
            if (def->mqtt[0] != '\0') {
                triggers_check_message_parsable(&p->s->unparsable, p->s->node, r->entry->name, def,
                                                p->place, p->values, &work);
            }
        }
    }
}

/* A message, as conditions see it. */
struct heard {
    struct json_doc *doc;
    struct json text, topic, node;
    const struct json *values[4]; /* payload, value, topic, node */
    unsigned unread;              /* see struct trigger_when_work */
    bool has_text;
};

/* Builds the condition's variables. The payload is parsed as JSON, or else used as a string. The
 * caller frees h->doc with json_free(). */
static void build_message_variables(struct heard *h, const struct node *n, struct str topic,
                                    struct str payload)
{
    const struct json_limits limits = trigger_payload_get_limits(payload.n);

    *h = (struct heard){ .text = make_json_string(payload),
                         .topic = make_json_string(topic),
                         .node = make_json_string(str_of(n->settings.node.name)) };
    if (json_parse(payload.p, payload.n, &limits, &h->doc, NULL) == 0) {
        h->values[0] = h->values[1] = json_root(h->doc);
    } else if (str_is_utf8(payload)) {
        h->values[0] = h->values[1] = &h->text;
        h->has_text = json_check_opens_container(payload);
    } else {
        h->unread = BIT(0) | BIT(1);
    }
    h->values[2] = topic.n != 0 ? &h->topic : NULL;
    h->values[3] = &h->node;
}

static void on_mqtt_message(void *arg, struct str topic, struct str payload, bool old)
{
    struct filter *f = arg;
    struct node *n = f->s->node;
    const struct trigger_group *g = triggers_find_group(n, TRIGGER_SENSORS, true, f->text);
    struct heard h;

    if (g != NULL) {
        build_message_variables(&h, n, topic, payload);
        const struct passing p = { .s = f->s,
                                   .place = topic,
                                   .payload = payload,
                                   .values = h.values,
                                   .unread = h.unread,
                                   .has_text = h.has_text,
                                   .is_edited = f->is_edited,
                                   .old = old };
        pass_message_to_sensor(g, &p);
        json_free(h.doc);
    }
}

/* Does the sensor's condition still hold for the reading that it waits with? */
static bool does_pending_reading_hold(const struct node *n, const struct trigger_stream *x,
                                      const struct trigger_sensor_def *def)
{
    AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();
    bool missing = false;
    struct heard h;

    build_message_variables(&h, n, x->place, buf_str(&x->last));
    work.unread = h.unread;
    work.has_text = h.has_text;
    const bool holds = trigger_eval_with_work(def->when, h.values, &work, &missing);
    json_free(h.doc);
    return holds;
}

/* Forgets the states of topics that an edit has taken from their sensor, since no message corrects
 * them any more, and ends the waits for conditions that no longer hold. */
static void follow_edited_sensors(struct triggers_sensors *s, const struct trigger_entry *before)
{
    LIST_EACH_SAFE (l, &s->streams.all) {
        struct trigger_stream *x = LIST_ITEM(l, struct trigger_stream, link);
        if (strcmp(x->job, before->name) != 0) {
            continue;
        }
        const struct trigger_sensor_def *def = find_sensor_definition(s, x->job, x->sensor);
        const struct trigger_sensor_def *old =
            (const struct trigger_sensor_def *)trigger_find_by_id(before->set, TRIGGER_SENSORS,
                                                                  str_of(x->sensor));
        if (def == NULL || old == NULL || old->mqtt[0] == '\0') {
            continue;
        }
        if (strcmp(old->mqtt, def->mqtt) != 0 &&
            !trigger_topic_matches(str_of(def->mqtt), x->place)) {
            (void)trigger_stream_publish_state(&s->streams, x, NULL);
            trigger_stream_free(&s->streams, x);
        } else if (x->state.state == TRIGGER_SENSOR_PENDING && x->last.len != 0 &&
                   !does_pending_reading_hold(s->node, x, def)) {
            trigger_sensor_update_without_firing(&x->state, &def->rule, false, false, false);
        }
    }
}

static void on_job_changed(struct node *n, const struct trigger_entry *before,
                           const struct trigger_entry *now)
{
    struct triggers_sensors *s = n->triggers->own[TRIGGER_SENSORS];

    if (before != NULL) {
        triggers_clear_parse_problems(&s->unparsable, n, before);
    }
    if (before != NULL && before->set->sensors_len != 0) {
        follow_edited_sensors(s, before);
    }
    trigger_follow_job_change(s, before, now);
    if (s->newly) {
        load_published_states(s);
    }
}

/* ---- this node's own readings ---- */

/* Takes one of this node's measurements, such as "runs.queued". Returns false if there is none of
 * that name. */
static bool read_node_metric(struct node *n, const char *name, double *ret)
{
    struct job_counts counts;

    if (strcmp(name, "runs.queued") == 0 || strcmp(name, "runs.running") == 0) {
        job_core_counts(runs_get_queue(n), &counts);
        *ret = (double)(strcmp(name, "runs.queued") == 0 ? counts.queued : counts.running);
        return true;
    }
    return trigger_read_system_metric(name, ret);
}

bool triggers_is_node_metric_available(struct node *n, const char *name)
{
    double value;

    return read_node_metric(n, name, &value);
}

/* Takes one of this node's readings, and passes it to the group of sensors that watch it. */
static void poll_node_metric(struct triggers_sensors *s, const struct trigger_group *g)
{
    const char *name = g->text;
    AUTO_BUF struct buf text = BUF_INIT(1024);
    struct json_w w;
    double value = 0;

    if (!fitness_is_active(s->node) || !read_node_metric(s->node, name, &value)) {
        return;
    }
    struct json number = { .type = JSON_REAL, .u.d = value };
    struct str node = str_of(s->node->settings.node.name);
    struct json place = make_json_string(node);
    const struct json *values[] = { &number, &number, NULL, &place };
    json_w_init(&w, &text, false);
    json_w_obj(&w);
    json_kv_str(&w, "node", node);
    json_kv_cstr(&w, "reading", name);
    json_kv_real(&w, "value", value, 6);
    json_w_end(&w);
    const struct passing p = { .s = s, .place = node, .payload = buf_str(&text), .values = values };
    pass_message_to_sensor(g, &p);
}

/* Another node may have listened during a stall, so its published states count again. */
static void distrust_states_after_stall(struct triggers_sensors *s)
{
    const uint64_t now_ms = loop_now_ms(s->node->loop);

    if (s->tick_ms != 0 && now_ms - s->tick_ms > TRIGGER_MQTT_STALL_MS) {
        LIST_EACH (l, &s->streams.all) {
            LIST_ITEM(l, struct trigger_stream, link)->heard = false;
        }
    }
    s->tick_ms = now_ms;
}

static void on_poll_timer(void *arg)
{
    struct triggers_sensors *s = arg;

    if (!s->node->triggers->loaded) {
        return;
    }
    distrust_states_after_stall(s);
    LIST_EACH (l, &s->node->triggers->texts[TRIGGER_SENSORS][false].all) {
        poll_node_metric(s, LIST_ITEM(l, struct trigger_group, link));
    }
    if (fitness_is_active(s->node)) {
        tick_sensor_states(s);
        trigger_sensor_firings_adopt(&s->firings);
    }
    s->published = 0;
    s->duty_ticks =
        fitness_is_active(s->node) && !runs_is_node_ending(s->node) ? s->duty_ticks + 1 : 0;
    trigger_sensor_firings_store(&s->firings, false);
    if (s->node->settings.mqtt.url[0] != '\0' && trigger_update_subscriptions(s)) {
        free_states_of_other_nodes(s);
    }
    if (s->newly) {
        load_published_states(s);
    }
}

/* A minority may lack a resume or an edit, so it leaves the next message to the other side. */
static void on_fitness_changed(struct node *n)
{
    struct triggers_sensors *s = n->triggers->own[TRIGGER_SENSORS];

    if (fitness_is_in_minority(n) && s->mine.len != 0 && trigger_update_subscriptions(s)) {
        free_states_of_other_nodes(s);
    }
}

/* ---- startup and shutdown ---- */

static int start_sensors(struct node *n, void *own, struct err *e)
{
    struct triggers_sensors *s = own;
    uint64_t k0 = sys_random_u64();
    uint64_t k1 = sys_random_u64();

    s->node = n;
    s->on_message = on_mqtt_message;
    trigger_streams_init(&s->streams, n, k0, k1);
    map_init(&s->mine, SESSIONS_MAX, k0, k1);
    triggers_init_parse_problems(&s->unparsable, k0, k1);
    s->limit = (struct log_limit){ .period_ms = 60000, .burst = 5 };
    trigger_sensor_firings_init(&s->firings, n);
    list_init(&s->filters);
    int rc = trigger_load_mqtt_settings(s, e);
    if (rc == 0) {
        scope_timer_start(&n->scope, &s->timer, TICK_MS, TICK_MS, on_poll_timer, s);
    }
    return rc;
}

static void on_jobs_loaded(struct node *n)
{
    INSIST(table_watch(n->table, &n->scope, TABLE_SENSOR, on_state_row_changed, n) == 0);
    load_published_states(n->triggers->own[TRIGGER_SENSORS]);
}

static void close_mqtt_sessions(void *own)
{
    struct triggers_sensors *s = own;

    LIST_EACH (l, &s->filters) { /* first, because their last messages may fire sensors */
        struct filter *f = LIST_ITEM(l, struct filter, link);
        if (f->mqtt != NULL) {
            trigger_close_mqtt_session(f);
        }
    }
    trigger_close_probe(s);
    trigger_sensor_firings_store(&s->firings, true);
    LIST_EACH (l, &s->streams.all) {
        struct trigger_stream *x = LIST_ITEM(l, struct trigger_stream, link);
        const struct trigger_sensor_def *def = find_sensor_definition(s, x->job, x->sensor);
        if (def != NULL && is_sensor_evaluated_locally(s, def, x->place)) {
            (void)trigger_stream_publish_state(&s->streams, x, &def->rule);
        }
    }
    LIST_EACH (l, &s->filters) {
        (void)map_remove(&s->mine, str_of(LIST_ITEM(l, struct filter, link)->text));
    }
}

static void free_sensors_state(void *own)
{
    struct triggers_sensors *s = own;

    trigger_sensor_firings_release(&s->firings);
    trigger_streams_release(&s->streams);
    map_release(&s->mine);
    triggers_free_parse_problems(&s->unparsable);
    mem_wipe(s->password, sizeof s->password);
}

/* ---- documents, and the API ---- */

static const char *get_trigger_index_key(const void *item, size_t k, bool *ret_pattern)
{
    const struct trigger_sensor_def *def = item;

    *ret_pattern = def->mqtt[0] != '\0';
    if (*ret_pattern) {
        return trigger_get_sensor_session(def, k);
    }
    return k == 0 ? def->node : NULL;
}

/* Does this node own the topic filter without having a session left for it? */
static bool is_over_mqtt_session_limit(const struct triggers_sensors *s, const char *filter)
{
    uint32_t ids[MEMBERS_MAX];

    return s->filters_len >= SESSIONS_MAX &&
           trigger_owns_topic_filter(filter, s->node, ids,
                                     trigger_list_session_owners(s->node, ids));
}

static void describe_sensor(const struct triggers_one *t, struct json_w *w)
{
    const struct triggers_sensors *s = t->node->triggers->own[TRIGGER_SENSORS];
    const struct trigger_sensor_def *def = t->item;
    const struct filter *f = map_get(&s->mine, str_of(def->session));
    bool mqtt = def->mqtt[0] != '\0';

    json_kv_cstr(w, mqtt ? "mqtt" : "node", mqtt ? def->mqtt : def->node);
    json_kv_bool(w, "paused", def->common.paused);
    triggers_write_skip_count(t, w);
    if (f != NULL && f->why != NULL) {
        json_kv_cstr(w, "problem", f->why);
    } else if (f != NULL && f->loss != NULL &&
               loop_now_ms(t->node->loop) - f->loss_ms < LOSS_SHOWN_MS) {
        json_kv_cstr(w, "problem", f->loss);
    } else if (f == NULL && mqtt && is_over_mqtt_session_limit(s, def->session)) {
        json_kv_cstr(w, "problem", "its node has 1,024 topic filters already");
    } else if (mqtt) {
        (void)triggers_write_parse_problem(t, w);
    }
}

static void test_sensor(const struct triggers_one *t, const struct triggers_input *in,
                        struct json_w *w)
{
    const struct trigger_sensor_def *def = t->item;
    struct heard h;
    bool missing = false;
    bool unused = false;

    if (def->mqtt[0] != '\0' && in->topic.n != 0 &&
        !trigger_topic_matches(str_of(def->mqtt), in->topic)) {
        triggers_write_test_result(w, t, false, "its topic filter does not match");
        return;
    }
    build_message_variables(&h, t->node, in->topic, in->body);
    AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();
    work.unread = h.unread;
    work.has_text = h.has_text;
    bool holds = trigger_eval_with_work(def->when, h.values, &work, &missing);
    triggers_write_test_result(w, t, holds,
                               missing ? "its condition uses a value that the input lacks"
                               : holds
                                   ? "its condition holds (for, rearm and every were not checked)"
                                   : "its condition does not hold");
    json_kv_bool(w, "rearms",
                 def->rearm != NULL ? trigger_eval_with_work(def->rearm, h.values, &work, &unused)
                                    : !holds && !missing);
    triggers_write_comparison_results(w, def->when, h.values, h.unread, NULL);
    json_free(h.doc);
}

const struct trigger_kind triggers_kind_sensors = {
    .name = "sensor",
    .size = sizeof(struct trigger_sensor_def),
    .name_at = offsetof(struct trigger_sensor_def, name),
    .run = RUN_TRIGGER_SENSOR,
    .read = trigger_read_sensor,
    .forget = trigger_free_sensor_fields,
    .own_size = sizeof(struct triggers_sensors),
    .start = start_sensors,
    .close = close_mqtt_sessions,
    .release = free_sensors_state,
    .loaded = on_jobs_loaded,
    .fitness = on_fitness_changed,
    .changed = on_job_changed,
    .text = get_trigger_index_key,
    .list = describe_sensor,
    .test = test_sensor,
};
