#include "agent/triggers/identity.h"

#include <stdio.h>

#include "agent/triggers/options.h"
#include "common/insist.h"
#include "common/map.h"
#include "common/mem.h"

enum { ID_CAP = TRIGGER_NAME_MAX + 1, TEXT_MAX = 1024 * 1024 };

static const char *const lists[] = {
#define MEMBER(number, list, type) #list,
    TRIGGER_KINDS(MEMBER)
#undef MEMBER
};

struct trigger *trigger_find_by_id(const struct trigger_set *s, size_t kind, struct str id)
{
    for (size_t i = 0; s != NULL && i < s->lists[kind].len; i++) {
        struct trigger *t = trigger_get_by_index(s, kind, i);
        if (str_eqs(id, t->id)) {
            return t;
        }
    }
    return NULL;
}

bool trigger_is_from_predecessor(struct trigger_origin of, struct trigger_origin trigger)
{
    if (of.incarnation == 0 || trigger.incarnation == 0) {
        return false;
    }
    return of.incarnation != trigger.incarnation || of.revision < trigger.revision;
}

/* ---- reading ---- */

static void append_trigger_ids(const struct trigger_set *set, size_t kind,
                               const struct json *stored, struct buf *out)
{
    for (size_t i = 0; i < set->lists[kind].len; i++) {
        const char *id = json_text(json_at(stored, i), "id");
        if (id[0] != '\0') {
            (void)buf_addf(out, "%.*s", TRIGGER_NAME_MAX, id);
        } else if (kind == TRIGGER_AFTER) {
            (void)buf_addf(out, "%zu", i);
        } else {
            (void)buf_adds(out, trigger_get_by_index(set, kind, i)->name);
        }
        (void)buf_addc(out, '\0');
    }
}

static void read_schedule_timestamps(struct trigger_schedule *s, struct str job,
                                     const struct json *stored, int64_t applied_us)
{
    struct str zone;

    s->anchor_us = s->since_us = applied_us;
    (void)json_int(json_get(stored, "anchor_us"), &s->anchor_us);
    (void)json_int(json_get(stored, "since_us"), &s->since_us);
    s->earlier_times = json_count(stored, "earlier_times");
    if (strcmp(s->common.id, s->common.name) != 0) { /* `H` keeps its value */
        struct trigger_cron cron;
        const uint64_t hash = trigger_hash_schedule_name(job, str_of(s->common.id));
        if (trigger_cron_parse(str_of(s->text), hash, &cron, &zone, NULL) == 0) {
            s->cron = cron;
        }
    }
}

static void read_fan_in_row_numbers(struct trigger_after *a, const struct json *stored)
{
    uint64_t place = 0;

    (void)str_u64(str_of(a->common.id), &place);
    a->place = (uint32_t)place;
    for (size_t k = 0; k < a->jobs_len; k++) {
        uint64_t row = k;
        (void)json_uint(json_at(json_get(stored, "rows"), k), a->jobs_len - 1, &row);
        a->rows[k] = (uint8_t)row;
    }
}

static void read_sensor_sessions(struct trigger_sensor_def *s, const struct json *stored)
{
    const char *kept = json_text(stored, "session");

    (void)str_copy(s->session, sizeof s->session, str_of(kept[0] != '\0' ? kept : s->mqtt));
    for (const struct json *v = json_first(stored, "merged"); v != NULL; v = v->next) {
        struct trigger_sensor_source *all =
            mem_realloc(s->merged, (s->merged_len + 1) * sizeof *all);
        s->merged = all;
        struct trigger_sensor_source *one = &all[s->merged_len++];
        (void)str_copy(one->filter, sizeof one->filter, json_slice(v, "filter"));
        (void)str_copy(one->session, sizeof one->session, json_slice(v, "session"));
    }
}

void trigger_ids_read(struct trigger_set *set, struct str job, const struct json *ids,
                      int64_t created_us, int64_t applied_us, struct trigger_origin origin)
{
    AUTO_BUF struct buf texts = BUF_INIT(TEXT_MAX);

    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        append_trigger_ids(set, k, json_get(ids, lists[k]), &texts);
    }
    INSIST(buf_addc(&texts, '\0') == 0);
    set->id_texts = buf_take(&texts);
    const char *id = set->id_texts;
    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        for (size_t i = 0; i < set->lists[k].len; i++, id += strlen(id) + 1) {
            struct trigger *t = trigger_get_by_index(set, k, i);
            const struct json *stored = json_at(json_get(ids, lists[k]), i);
            t->id = id;
            t->created_us = created_us;
            (void)json_int(json_get(stored, "created_us"), &t->created_us);
            t->origin = origin;
            if (stored != NULL) {
                t->origin.revision = (uint32_t)json_count(stored, "revision");
            }
        }
    }
    for (size_t i = 0; i < set->schedules_len; i++) {
        const struct json *stored = json_at(json_get(ids, "schedules"), i);
        read_schedule_timestamps(&set->schedules[i], job, stored, applied_us);
    }
    for (size_t i = 0; i < set->sensors_len; i++) {
        read_sensor_sessions(&set->sensors[i], json_at(json_get(ids, "sensors"), i));
    }
    for (size_t i = 0; i < set->after_len; i++) {
        read_fan_in_row_numbers(&set->after[i], json_at(json_get(ids, "after"), i));
    }
}

/* ---- matching ---- */

/* The rules by which two triggers match, in the order in which they are tried. */
enum rule { BY_NAME, BY_CONTENT, BY_SUBJECT, BY_POSITION };

struct candidate {
    const struct trigger *trigger;
    const struct trigger *match; /* in the other revision; NULL: none yet */
    bool is_named;               /* by the document */
    uint64_t content;            /* hash of all members but the name, and of the options */
    uint64_t subject;            /* hash of the members that say what the trigger waits for */
};

struct candidates {
    size_t len;
    struct candidate v[TRIGGER_PER_JOB_MAX];
};

static void list_triggers_to_match(const struct trigger_revision *r, size_t kind,
                                   struct candidates *ret)
{
    AUTO_BUF struct buf text = BUF_INIT(SIZE_MAX / 2);
    struct json_w w;

    for (ret->len = 0; ret->len < r->set->lists[kind].len; ret->len++) {
        const struct json *item = json_at(json_get(r->triggers, lists[kind]), ret->len);
        const struct trigger *t = trigger_get_by_index(r->set, kind, ret->len);
        const char *options = t->options != NULL ? t->options->text : "";
        struct candidate *c = &ret->v[ret->len];
        *c = (struct candidate){ .trigger = t,
                                 .is_named = json_get(item, "name") != NULL,
                                 .content = map_hash(0, 0, options, strlen(options)) };
        for (size_t k = 0; kind == TRIGGER_AFTER && k < r->set->after[ret->len].jobs_len; k++) {
            const char *job = r->set->after[ret->len].jobs[k];
            c->subject += map_hash(r->set->after[ret->len].of_pipeline, 0, job, strlen(job));
        }
        JSON_EACH (m, item) {
            buf_reset(&text);
            json_w_init(&w, &text, false);
            json_w_value(&w, m);
            /* Sums, so that the order of the members does not matter. */
            const uint64_t value = map_hash(0, 0, text.data, text.len);
            c->content += str_eqs(m->key, "name") ? 0 : map_hash(value, 0, m->key.p, m->key.n);
            if (str_among(m->key, "cron run_every start_at mqtt node type source secret")) {
                c->subject += value;
            }
        }
    }
}

static bool do_triggers_match(enum rule rule, const struct candidate *a, const struct candidate *b,
                              bool is_same_position)
{
    const bool is_same_name = strcmp(a->trigger->name, b->trigger->name) == 0;

    switch (rule) {
    case BY_NAME:
        return a->is_named && b->is_named && is_same_name;
    case BY_CONTENT:
        return a->content == b->content;
    case BY_SUBJECT:
        return !(a->is_named && b->is_named) && a->subject == b->subject;
    case BY_POSITION:
        return is_same_position && is_same_name;
    }
    return false;
}

/* Matches the remaining triggers by one rule: first those that have kept their position. */
static void match_triggers_by_rule(enum rule rule, struct candidates *old, struct candidates *now)
{
    for (int pass = 0; pass < 2; pass++) {
        for (size_t i = 0; i < now->len; i++) {
            for (size_t k = 0; now->v[i].match == NULL && k < old->len; k++) {
                if (old->v[k].match == NULL && (i == k) == (pass == 0) &&
                    do_triggers_match(rule, &old->v[k], &now->v[i], i == k)) {
                    old->v[k].match = now->v[i].trigger;
                    now->v[i].match = old->v[k].trigger;
                }
            }
        }
    }
}

/* Writes the times that a schedule keeps. Those that are left out count from the new revision. */
static void write_schedule_timestamps(const struct trigger_revision *revision,
                                      const struct trigger_schedule *old,
                                      const struct trigger_schedule *now, struct json_w *w)
{
    const bool is_interval =
        old->cron.kind == TRIGGER_CRON_EVERY && now->cron.kind == old->cron.kind;
    const bool has_same_times =
        old->start_us == now->start_us &&
        (is_interval ? old->cron.every_s == now->cron.every_s
                     : strcmp(old->text, now->text) == 0 && strcmp(old->zone, now->zone) == 0);
    /* A schedule that an edit brings back to life has not missed the times in between. */
    const bool is_revived =
        (old->common.paused_by_document && !now->common.paused_by_document) ||
        (old->times != 0 && old->times != now->times) ||
        (old->end_us != 0 && old->end_us != now->end_us && old->end_us < now->since_us);

    if (has_same_times) {
        json_kv_int(w, "anchor_us", old->anchor_us);
    }
    if (has_same_times && !is_revived) {
        json_kv_int(w, "since_us", old->since_us);
        json_kv_u64(w, "earlier_times", old->earlier_times);
    } else if (revision->count_times != NULL) {
        json_kv_u64(w, "earlier_times",
                    revision->count_times(revision->node, revision->job, old, now->since_us));
    }
}

/* If a fan-in still waits for the same jobs, in any order, writes which row each of them has. */
static void write_fan_in_row_numbers(const struct trigger_after *old,
                                     const struct trigger_after *now, struct json_w *w)
{
    uint8_t rows[TRIGGER_AFTER_JOBS_MAX];
    bool is_taken[TRIGGER_AFTER_JOBS_MAX] = { false };

    if (old->jobs_len != now->jobs_len || now->jobs_len == 1) {
        return;
    }
    for (size_t k = 0; k < now->jobs_len; k++) {
        size_t i = 0;
        while (i < old->jobs_len && (is_taken[i] || strcmp(old->jobs[i], now->jobs[k]) != 0)) {
            i++;
        }
        if (i == old->jobs_len) {
            return;
        }
        is_taken[i] = true;
        rows[k] = old->rows[i];
    }
    json_kv_arr(w, "rows");
    for (size_t k = 0; k < now->jobs_len; k++) {
        json_w_u64(w, rows[k]);
    }
    json_w_end(w);
}

static bool do_filters_overlap(const char *a, const char *b)
{
    char unused[TRIGGER_JOINED_CAP];

    return a[0] != '\0' && b[0] != '\0' && trigger_join_topic_filters(str_of(a), str_of(b), unused);
}

/* Returns the old sensor whose session can hold a message for the new sensor's filter: its match
 * (which may be NULL), or else another, as after a split or a rename; or NULL. */
static const struct trigger_sensor_def *find_former_sensor(const struct trigger_set *old,
                                                           const struct trigger_sensor_def *match,
                                                           const struct trigger_sensor_def *now)
{
    const struct trigger_sensor_def *from =
        match != NULL && do_filters_overlap(match->mqtt, now->mqtt) ? match : NULL;

    for (size_t i = 0; i < old->sensors_len && from == NULL && now->mqtt[0] != '\0'; i++) {
        from = strcmp(old->sensors[i].mqtt, now->mqtt) == 0 ? &old->sensors[i] : NULL;
    }
    for (size_t i = 0; i < old->sensors_len && from == NULL; i++) {
        from = do_filters_overlap(old->sensors[i].mqtt, now->mqtt) ? &old->sensors[i] : NULL;
    }
    return from == NULL && match != NULL && do_filters_overlap(match->session, now->mqtt) ? match
                                                                                          : from;
}

static void write_source(const char *filter, const char *session,
                         const struct trigger_sensor_def *now, struct json_w *w)
{
    if (do_filters_overlap(filter, now->mqtt)) {
        json_w_obj(w);
        json_kv_cstr(w, "filter", filter);
        json_kv_cstr(w, "session", session);
        json_w_end(w);
    }
}

static void write_merged_sources(const struct trigger_sensor_def *old,
                                 const struct trigger_sensor_def *now, struct json_w *w)
{
    for (size_t i = 0; i < old->merged_len; i++) {
        write_source(old->merged[i].filter, old->merged[i].session, now, w);
    }
}

/* Two sessions have no common order, so a topic that changed its session would miss or repeat
 * messages. So a sensor keeps a session of the old revision. If its filter now covers the topics of
 * sensors that the edit removes, it keeps their sessions for those topics. */
static void write_sensor_sessions(const struct trigger_set *old, const struct candidates *before,
                                  const struct candidate *c, struct json_w *w)
{
    const struct trigger_sensor_def *now = (const struct trigger_sensor_def *)c->trigger;
    const struct trigger_sensor_def *from =
        find_former_sensor(old, (const struct trigger_sensor_def *)c->match, now);
    bool is_first = true;

    if (from == NULL) {
        return;
    }
    if (strcmp(from->session, now->mqtt) != 0) {
        json_kv_cstr(w, "session", from->session);
    }
    json_kv_arr(w, "merged");
    write_merged_sources(from, now, w);
    for (size_t i = 0; i < old->sensors_len && strcmp(from->mqtt, now->mqtt) != 0; i++) {
        const struct trigger_sensor_def *gone = &old->sensors[i];
        if (before->v[i].match != NULL || gone == from ||
            !do_filters_overlap(gone->mqtt, now->mqtt)) {
            continue;
        }
        if (is_first) {
            write_source(from->mqtt, from->session, now, w);
        }
        is_first = false;
        write_merged_sources(gone, now, w);
        write_source(gone->mqtt, gone->session, now, w);
    }
    json_w_end(w);
}

/* Writes a new trigger's id: its default id, or else a number that neither revision uses. */
static void write_new_id(const struct trigger_set *old, const struct trigger_set *now, size_t kind,
                         const struct trigger *t, unsigned *number, struct json_w *w)
{
    char id[ID_CAP];

    (void)str_copy(id, sizeof id, str_of(t->id));
    while (trigger_find_by_id(old, kind, str_of(id)) != NULL ||
           (strcmp(id, t->id) != 0 && trigger_find_by_id(now, kind, str_of(id)) != NULL)) {
        (void)snprintf(id, sizeof id, "%u", (*number)++);
    }
    json_kv_cstr(w, "id", id);
}

static void write_trigger_ids_of_kind(const struct trigger_revision *old,
                                      const struct trigger_revision *now, size_t kind,
                                      struct json_w *w)
{
    unsigned number = TRIGGER_PER_JOB_MAX;
    struct candidates before;
    struct candidates after;

    list_triggers_to_match(old, kind, &before);
    list_triggers_to_match(now, kind, &after);
    for (enum rule rule = BY_NAME; rule <= BY_POSITION; rule++) {
        match_triggers_by_rule(rule, &before, &after);
    }
    json_kv_arr(w, lists[kind]);
    for (size_t i = 0; i < after.len; i++) {
        const struct candidate *c = &after.v[i];
        json_w_obj(w);
        if (c->match == NULL) {
            write_new_id(old->set, now->set, kind, c->trigger, &number, w);
        } else {
            json_kv_cstr(w, "id", c->match->id);
        }
        json_kv_int(w, "created_us", c->match != NULL ? c->match->created_us : now->applied_us);
        json_kv_u64(w, "revision", (c->match != NULL ? c->match : c->trigger)->origin.revision);
        if (c->match != NULL && kind == TRIGGER_SCHEDULES) {
            write_schedule_timestamps(old, (const struct trigger_schedule *)c->match,
                                      &now->set->schedules[i], w);
        } else if (c->match != NULL && kind == TRIGGER_AFTER) {
            write_fan_in_row_numbers((const struct trigger_after *)c->match, &now->set->after[i],
                                     w);
        } else if (kind == TRIGGER_SENSORS && now->can_keep_sessions) {
            write_sensor_sessions(old->set, &before, c, w);
        }
        json_w_end(w);
    }
    json_w_end(w);
}

void trigger_ids_write(const struct trigger_revision *old, const struct trigger_revision *now,
                       struct buf *out)
{
    struct json_w w;

    json_w_begin(&w, out);
    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        if (now->set->lists[k].len != 0) {
            write_trigger_ids_of_kind(old, now, k, &w);
        }
    }
    json_w_end(&w);
}
