#include "agent/triggers/sensors/uv_firings.h"

#include <stdio.h>

#include "agent/base/uv_tenants.h"
#include "agent/runs/accepting/uv_firing.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/rendezvous.h"
#include "common/share.h"
#include "common/sys/sys.h"

enum {
    WAITING_BYTES_MAX = 16 * 1024 * 1024, /* beyond this, a refused firing counts as missed */
    BYTES_MAX = 64 * 1024 * 1024,         /* beyond this, a new firing does */
    ROW_MAX = 64 * 1024,
    ROW_KEY_CAP = 24,
    KEY_CAP = 40,
    PAUSE_SPREAD_MS = 3000, /* for a pause to reach all nodes, and their last claims to arrive */
};

struct sensor_firing {
    struct runs_firing firing;
    struct list link, overflow_link;
    struct trigger_sensor_firings *all;
    struct scope_defer confirm;
    char job[RUN_JOB_CAP];
    char sensor[TRIGGER_NAME_MAX + 1], name[TRIGGER_NAME_MAX + 1]; /* its id and its name */
    char key[KEY_CAP];                                             /* the idempotency key */
    char row[ROW_KEY_CAP];                                         /* "": no row */
    unsigned slot;
    int64_t created_us;       /* of the sensor; 0: an old row lacks it */
    uint64_t paused_ms;       /* when it first met the present pause; 0: there is none */
    bool is_stored;           /* the row is up to date */
    bool is_kept;             /* it was refused, and there was space for it */
    bool has_waited;          /* since the last trigger_sensor_firings_store() */
    bool lacks_payload;       /* the firing was read from a row that had no space for it */
    struct run_missed missed; /* for an ordinary firing: its time, and the count 0 */
    struct str topic, payload;
    char bytes[];
};

static size_t get_firing_size(const struct sensor_firing *f)
{
    return sizeof *f + f->topic.n + f->payload.n;
}

/* Does the firing, which all->bytes includes, fit into its tenant's share of `capacity`? */
static bool fits_tenant_share(const struct sensor_firing *f, uint64_t capacity)
{
    const uint64_t more = get_firing_size(f);
    const uint64_t used = f->all->bytes - more;
    uint64_t held = 0;

    if (share_admits(capacity, used, used, more)) {
        return true;
    }
    const char *tenant = base_tenant_of(f->all->node, str_of(f->job));
    if (tenant[0] == '\0') {
        return used + more <= capacity;
    }
    LIST_EACH (l, &f->all->all) {
        const struct sensor_firing *other = LIST_ITEM(l, struct sensor_firing, link);
        held += other != f && str_starts(str_of(other->job), tenant) ? get_firing_size(other) : 0;
    }
    return share_admits(capacity, used, held, more);
}

static struct sensor_firing *create_firing(struct trigger_sensor_firings *all,
                                           const struct trigger_sensor_message *m)
{
    struct node *n = all->node;
    struct sensor_firing *f = scope_open(&n->scope, sizeof *f + m->topic.n + m->payload.n, NULL);

    f->all = all;
    f->created_us = m->created_us;
    f->firing = (struct runs_firing){ .node = n, .job = f->job, .trigger = f->name };
    f->missed.first_us = f->missed.last_us = sys_wall_us();
    (void)str_copy(f->job, sizeof f->job, m->job);
    (void)str_copy(f->sensor, sizeof f->sensor, m->sensor);
    (void)snprintf(f->key, sizeof f->key, "sensor:%s",
                   ULID_TEXT(runs_new_id(n, f->missed.first_us)));
    if (m->crossing != 0) {
        (void)snprintf(f->key, sizeof f->key, "sensor:%llx", (unsigned long long)m->crossing);
    }
    f->topic = (struct str){ f->bytes, m->topic.n };
    f->payload = (struct str){ f->bytes + m->topic.n, m->payload.n };
    if (m->topic.n != 0) {
        memcpy(f->bytes, m->topic.p, m->topic.n);
    }
    if (m->payload.n != 0) {
        memcpy(f->bytes + m->topic.n, m->payload.p, m->payload.n);
    }
    list_init(&f->overflow_link);
    list_push_back(&all->all, &f->link);
    all->bytes += get_firing_size(f);
    return f;
}

/* ---- rows ---- */

static bool get_firing_row(const struct sensor_firing *f, struct table_row_view *ret)
{
    return table_get(table_core(f->all->node->table), TABLE_FIRING, STR(""), str_of(f->row), ret);
}

/* Is the firing's row still there? Another node may have finished the firing, and the slot may
 * have a new firing by now. */
static bool is_firing_still_stored(const struct sensor_firing *f)
{
    char head[KEY_CAP + 16];
    struct table_row_view row;

    (void)snprintf(head, sizeof head, "{\"key\":\"%s\"", f->key);
    return f->row[0] != '\0' && get_firing_row(f, &row) && str_starts(row.value, head);
}

static int write_firing_row(const struct sensor_firing *f, bool with_payload)
{
    AUTO_BUF struct buf value = BUF_INIT(ROW_MAX);
    struct json_w w;

    json_w_begin(&w, &value);
    json_kv_cstr(&w, "key", f->key);
    json_kv_cstr(&w, "job", f->job);
    json_kv_cstr(&w, "sensor", f->sensor);
    json_kv_int(&w, "created_us", f->created_us);
    json_kv_str(&w, "topic", with_payload ? f->topic : STR(""));
    json_kv_bool(&w, "lacks_payload", !with_payload);
    json_kv_int(&w, "first_us", f->missed.first_us);
    json_kv_int(&w, "last_us", f->missed.last_us);
    json_kv_u64(&w, "missed", f->missed.count);
    json_w_end(&w);
    (void)buf_addc(&value, '\n');
    (void)buf_addstr(&value, with_payload ? f->payload : STR(""));
    if (buf_error(&value) != 0) {
        return buf_error(&value);
    }
    return table_write(f->all->node->table, TABLE_FIRING, str_of(f->row), buf_str(&value), NULL,
                       NULL, NULL);
}

static void choose_free_row_key(struct sensor_firing *f)
{
    struct trigger_sensor_firings *all = f->all;

    for (;; all->free_slot++) {
        f->slot = all->free_slot;
        (void)snprintf(f->row, sizeof f->row, "%u/%u", all->node->id32, f->slot);
        if (map_get(&all->by_row, str_of(f->row)) == NULL && !get_firing_row(f, NULL)) {
            return;
        }
    }
}

/* Brings the firing's row up to date. Returns false if the table has no space. */
static bool store_firing(struct sensor_firing *f)
{
    const bool is_new = f->row[0] == '\0';

    if (f->is_stored) {
        return true;
    }
    if (is_new) {
        choose_free_row_key(f);
    }
    f->is_stored = write_firing_row(f, true) == 0 || write_firing_row(f, false) == 0;
    if (is_new && f->is_stored) {
        INSIST(map_add(&f->all->by_row, str_of(f->row), f) == 0);
    } else if (is_new) {
        f->row[0] = '\0';
    }
    return f->is_stored;
}

static void end_firing(struct sensor_firing *f)
{
    struct trigger_sensor_firings *all = f->all;

    if (is_firing_still_stored(f)) {
        (void)table_remove(all->node->table, TABLE_FIRING, str_of(f->row), NULL, NULL, NULL);
    }
    if (map_remove(&all->by_row, str_of(f->row)) != NULL && f->slot < all->free_slot) {
        all->free_slot = f->slot;
    }
    all->bytes -= get_firing_size(f);
    list_remove(&f->link);
    list_remove(&f->overflow_link);
    (void)scope_end(scope_of(f));
}

/* ---- submitting ---- */

/* Returns NULL if the firing's sensor is deleted, or another node has finished the firing. */
static const struct trigger_sensor_def *find_sensor(const struct sensor_firing *f)
{
    const struct trigger *t = trigger_find_by_id(triggers_find(f->firing.node, str_of(f->job)),
                                                 TRIGGER_SENSORS, str_of(f->sensor));

    if (t == NULL || (f->created_us != 0 && f->created_us != t->created_us) ||
        (f->row[0] != '\0' && !is_firing_still_stored(f))) {
        return NULL;
    }
    return (const struct trigger_sensor_def *)t;
}

/* Ends a paused firing. It is no skip if an earlier process has submitted its run. */
static void skip_firing(void *arg, enum answer_code code, const struct run *run)
{
    struct sensor_firing *f = arg;
    const struct trigger_sensor_def *def = find_sensor(f);

    if (code != ANSWER_OK) {
        runs_firing_postpone(&f->firing, "");
        return;
    }
    if (def != NULL && run == NULL) {
        triggers_count_skip_once(f->firing.node, f->job, RUN_TRIGGER_SENSOR, &def->common, f->key);
    }
    end_firing(f);
}

/* A second node can have a stored firing, and submit it before it hears of the pause. */
static void begin_skip(struct sensor_firing *f)
{
    struct node *n = f->firing.node;
    const uint64_t now_ms = loop_now_ms(n->loop);

    if (f->paused_ms == 0) {
        f->paused_ms = now_ms;
    }
    if (f->row[0] != '\0' && now_ms - f->paused_ms < PAUSE_SPREAD_MS) {
        runs_firing_postpone(&f->firing, "");
        return;
    }
    runs_find_by_idempotency_key(n, f->firing.try_scope, str_of(f->key), skip_firing, f);
}

static void prepare_firing(struct runs_firing *firing)
{
    struct sensor_firing *f = (struct sensor_firing *)firing;
    const struct trigger_sensor_def *def = find_sensor(f);

    if (def == NULL) {
        end_firing(f);
        return;
    }
    if (def->common.paused && f->missed.count == 0) {
        begin_skip(f);
        return;
    }
    f->paused_ms = 0;
    struct runs_submit_args s = {
        .payload = f->payload,
        .cause = { .trigger = str_of(def->name), .topic = f->topic, .missed = f->missed },
        .idempotency_key = str_of(f->key),
    };
    if (f->lacks_payload) {
        s.cause.refusal = RUN_REASON_SANDBOX;
        s.cause.refusal_detail = STR("the message was too large to be kept when its node stopped");
    }
    s.cause.wildcards_len = trigger_extract_topic_wildcards(
        str_of(def->mqtt), f->topic, s.cause.wildcards, ARRAY_LEN(s.cause.wildcards));
    memcpy(f->name, def->name, sizeof f->name);
    if (runs_firing_check_admission(firing)) {
        runs_firing_submit(firing, &s);
    }
}

static void finish_firing(struct runs_firing *firing, const struct run *run)
{
    end_firing((struct sensor_firing *)firing);
}

static void store_refused_firing(struct runs_firing *firing);

static const struct runs_firing_source source = { RUN_TRIGGER_SENSOR, prepare_firing, finish_firing,
                                                  store_refused_firing };

/* Ends a firing for which there is no space, and counts it in a missed run of its sensor. That run
 * has the first such message as its payload. */
static void count_firing_as_missed(struct sensor_firing *f)
{
    LIST_EACH (l, &f->all->overflows) {
        struct sensor_firing *sum = LIST_ITEM(l, struct sensor_firing, overflow_link);
        if (sum->firing.try_scope == NULL && strcmp(sum->job, f->job) == 0 &&
            strcmp(sum->sensor, f->sensor) == 0) {
            sum->missed.last_us = f->missed.last_us;
            sum->missed.count++;
            sum->is_stored = false;
            end_firing(f);
            return;
        }
    }
    f->missed.count = 1;
    f->is_stored = false;
    list_push_back(&f->all->overflows, &f->overflow_link);
}

static void store_refused_firing(struct runs_firing *firing)
{
    struct sensor_firing *f = (struct sensor_firing *)firing;

    if (firing->failure != RUN_REASON_NONE || f->is_kept || f->missed.count != 0) {
        return;
    }
    f->is_kept = fits_tenant_share(f, WAITING_BYTES_MAX) && store_firing(f);
    if (!f->is_kept) {
        count_firing_as_missed(f);
    }
}

/* status is ignored: a disk error must not hold the run back. */
static void on_rows_replicated(void *arg, int status)
{
    runs_firing_begin(arg, &source);
}

static void await_row_replication(void *arg)
{
    struct sensor_firing *f = arg;

    if (table_confirm(f->all->node->table, on_rows_replicated, f) != 0) {
        runs_firing_begin(&f->firing, &source);
    }
}

void trigger_sensor_fire(struct trigger_sensor_firings *all, const struct trigger_sensor_message *m,
                         bool changes_state)
{
    struct sensor_firing *f = create_firing(all, m);

    if (!fits_tenant_share(f, BYTES_MAX)) {
        runs_firing_begin(&f->firing, &source);
        count_firing_as_missed(f);
    } else if (changes_state && store_firing(f)) {
        scope_defer_post(scope_of(f), &f->confirm, await_row_replication, f);
    } else {
        runs_firing_begin(&f->firing, &source);
    }
}

void trigger_sensor_firings_store(struct trigger_sensor_firings *all, bool is_closing)
{
    LIST_EACH (l, &all->all) {
        struct sensor_firing *f = LIST_ITEM(l, struct sensor_firing, link);
        if (f->has_waited || is_closing) {
            (void)store_firing(f);
        }
        f->has_waited = true;
    }
}

/* ---- rows that others have left ---- */

/* is_writer_alive: leave a firing to the row's writer if that knows more than the row says. */
static void adopt_stored_firing(struct trigger_sensor_firings *all,
                                const struct table_row_view *row, bool is_writer_alive)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct str payload = row->value;
    struct str line;

    if (row->key.n >= ROW_KEY_CAP || !str_split(&payload, '\n', &line) ||
        json_parse(line.p, line.n, NULL, &doc, NULL) != 0) {
        return;
    }
    const struct json *v = json_root(doc);
    if (is_writer_alive && (json_flag(v, "lacks_payload") || json_count(v, "missed") != 0)) {
        return;
    }
    const struct trigger_sensor_message m = {
        json_slice(v, "job"), json_slice(v, "sensor"), json_slice(v, "topic"), payload, 0, 0
    };
    struct sensor_firing *f = create_firing(all, &m);
    (void)str_copy(f->key, sizeof f->key, json_slice(v, "key"));
    (void)str_copy(f->row, sizeof f->row, row->key);
    (void)json_int(json_get(v, "created_us"), &f->created_us);
    (void)json_int(json_get(v, "first_us"), &f->missed.first_us);
    (void)json_int(json_get(v, "last_us"), &f->missed.last_us);
    f->missed.count = json_count(v, "missed");
    f->lacks_payload = json_flag(v, "lacks_payload");
    f->is_stored = f->is_kept = true;
    INSIST(map_add(&all->by_row, str_of(f->row), f) == 0);
    runs_firing_begin(&f->firing, &source);
}

void trigger_sensor_firings_adopt(struct trigger_sensor_firings *all)
{
    const struct node *n = all->node;
    struct table_walk walk = { .type = TABLE_FIRING };
    struct table_row_view row;
    uint32_t ids[MEMBERS_MAX];
    const size_t len = member_list_schedulable_ids(n, ids, MEMBERS_MAX);

    while (table_next(table_core(n->table), &walk, &row)) {
        uint32_t successor = 0;
        if (map_get(&all->by_row, row.key) != NULL) {
            continue;
        }
        const struct member *writer = member_find(n, row.writer);
        const bool is_alive = writer != NULL && writer->alive && !writer->hidden;
        if (base_is_self(n, row.writer)) {
            adopt_stored_firing(all, &row, false);
        } else if (!(is_alive && member_can_take_work(n, writer)) &&
                   rendezvous_pick(rendezvous_key(row.writer), ids, len, &successor, 1) == 1 &&
                   successor == n->id32) {
            adopt_stored_firing(all, &row, is_alive);
        }
    }
}

void trigger_sensor_firings_init(struct trigger_sensor_firings *all, struct node *n)
{
    all->node = n;
    list_init(&all->all);
    list_init(&all->overflows);
    map_init(&all->by_row, SIZE_MAX, sys_random_u64(), sys_random_u64()); /* the table has a cap */
}

void trigger_sensor_firings_release(struct trigger_sensor_firings *all)
{
    map_release(&all->by_row);
}
