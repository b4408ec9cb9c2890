#include "common/document.h"

#include "common/limits.h"

/* The members of a job's "retries" and of its triggers whose durations are stored in the short form
 * ("5m"). Adding a member would change the text of stored documents. */
#define OF_RETRIES "delay max_delay"
#define OF_TRIGGERS "tolerance jitter start_deadline run_every for debounce every"

enum { DURATION_CAP = 64, COMPARED_MAX = 4 * 1024 * 1024 };

static bool is_duration(struct str key, const char *names)
{
    if (names != NULL) {
        return str_among(key, names);
    }
    const struct limits_row *row = limits_find(key);
    return str_eqs(key, "queue_timeout") || (row != NULL && row->kind == LIMITS_TIME);
}

/* Rewrites a schedule such as "@every 5 min" with the short form of its duration. Returns false for
 * other schedules. */
static bool every_plain(struct str cron, char text[DURATION_CAP])
{
    static const char every[] = "@every ";
    enum { LEN = sizeof every - 1 };
    memcpy(text, every, LEN);
    return str_starts(cron, every) && str_duration_plain(str_trim(str_slice(cron, LEN, SIZE_MAX)),
                                                         text + LEN, DURATION_CAP - LEN) == 0;
}

bool document_env_text(const struct json *v, struct buf *scratch, struct str *ret)
{
    if (v->type != JSON_BOOL && v->type != JSON_INT && v->type != JSON_REAL) {
        return json_str(v, ret);
    }
    json_format(scratch, v);
    *ret = buf_str(scratch);
    return true;
}

bool document_cpus_parse(struct str text, uint64_t *ret_milli)
{
    const ptrdiff_t point = str_find(text, '.');
    const struct str whole = str_slice(text, 0, point >= 0 ? (size_t)point : text.n);
    const struct str decimals = str_slice(text, whole.n + 1, SIZE_MAX);
    uint64_t units = 0;
    uint64_t part = 0;

    if (str_ends(text, "m")) {
        return str_u64_in(str_slice(text, 0, text.n - 1), 0, UINT32_MAX, ret_milli) == 0;
    }
    if (((whole.n != 0 || point < 0) && str_u64_in(whole, 0, UINT32_MAX, &units) != 0) ||
        (point >= 0 && (decimals.n > 15 || str_u64(decimals, &part) != 0))) {
        return false;
    }
    uint64_t scale = 1;
    for (size_t i = 0; i < decimals.n; i++) {
        scale *= 10;
    }
    /* Rounded up, since 0 would mean no limit. */
    *ret_milli = units * 1000 + (part * 1000 + scale - 1) / scale;
    return true;
}

void document_cpus_write(struct json_w *w, uint64_t milli)
{
    if (milli % 1000 == 0) {
        json_w_u64(w, milli / 1000);
    } else {
        json_w_real(w, (double)milli / 1000, milli % 100 == 0 ? 1 : milli % 10 == 0 ? 2 : 3);
    }
}

static void write_env(struct json_w *w, const struct json *env)
{
    json_w_obj(w);
    JSON_EACH (m, env) {
        AUTO_BUF struct buf scratch = BUF_INIT(w->out->max);
        struct str text;
        json_w_keystr(w, m->key);
        if (document_env_text(m, &scratch, &text) && buf_error(&scratch) == 0) {
            json_w_str(w, text);
        } else {
            json_w_value(w, m);
        }
    }
    json_w_end(w);
}

/* Writes the value of one member, normalizing it if it is a duration, "cron", "env" or "cpus".
 * `names` lists the members that are durations; NULL means the durations of the document's top
 * level. */
static void write_value(struct json_w *w, const struct json *v, const char *names)
{
    char text[DURATION_CAP];
    uint64_t milli;
    struct str s;
    bool plain = json_str(v, &s) &&
                 (str_eqs(v->key, "cron") ? every_plain(s, text)
                                          : is_duration(v->key, names) &&
                                                str_duration_plain(s, text, sizeof text) == 0);
    if (plain) {
        json_w_cstr(w, text);
    } else if (str_eqs(v->key, "env") && v->type == JSON_OBJECT) {
        write_env(w, v);
    } else if (str_eqs(v->key, "cpus") && json_str(v, &s) && document_cpus_parse(s, &milli)) {
        document_cpus_write(w, milli);
    } else {
        json_w_value(w, v);
    }
}

static void write_members(struct json_w *w, const struct json *v, const char *names)
{
    JSON_EACH (m, v) {
        json_w_keystr(w, m->key);
        write_value(w, m, names);
    }
}

/* Writes one trigger with its durations normalized. An MQTT sensor without `when` fires on each
 * message, and gets "when": "true". */
static void write_trigger(struct json_w *w, const struct json *v, bool sensor)
{
    if (v->type != JSON_OBJECT) {
        json_w_value(w, v);
        return;
    }
    json_w_obj(w);
    write_members(w, v, OF_TRIGGERS);
    if (sensor && json_get(v, "mqtt") != NULL && json_get(v, "when") == NULL) {
        json_kv_cstr(w, "when", "true");
    }
    json_w_end(w);
}

void document_write_triggers(struct json_w *w, const struct json *triggers)
{
    if (triggers->type != JSON_OBJECT) {
        json_w_value(w, triggers);
        return;
    }
    json_w_obj(w);
    JSON_EACH (kind, triggers) {
        json_w_keystr(w, kind->key);
        if (kind->type != JSON_ARRAY) {
            json_w_value(w, kind);
            continue;
        }
        json_w_arr(w);
        JSON_EACH (trigger, kind) {
            write_trigger(w, trigger, str_eqs(kind->key, "sensors"));
        }
        json_w_end(w);
    }
    json_w_end(w);
}

void document_write_trigger_options(struct json_w *w, const struct json *options)
{
    json_w_obj(w);
    JSON_EACH (trigger, options) {
        json_w_keystr(w, trigger->key);
        if (trigger->type == JSON_OBJECT) {
            json_w_obj(w);
            write_members(w, trigger, "");
            json_w_end(w);
        } else {
            json_w_value(w, trigger);
        }
    }
    json_w_end(w);
}

void document_write(struct json_w *w, const struct json *document)
{
    if (document->type != JSON_OBJECT) {
        json_w_value(w, document);
        return;
    }
    json_w_obj(w);
    JSON_EACH (m, document) {
        json_w_keystr(w, m->key);
        if (str_eqs(m->key, "triggers")) {
            document_write_triggers(w, m);
        } else if (str_eqs(m->key, "trigger_options") && m->type == JSON_OBJECT) {
            document_write_trigger_options(w, m);
        } else if (str_eqs(m->key, "retries") && m->type == JSON_OBJECT) {
            json_w_obj(w);
            write_members(w, m, OF_RETRIES);
            json_w_end(w);
        } else {
            write_value(w, m, NULL);
        }
    }
    json_w_end(w);
}

static void write_compared_members(struct buf *out, const struct json *document,
                                   bool (*is_ignored)(struct str key))
{
    struct json_w w;

    json_w_begin(&w, out);
    JSON_EACH (m, document) {
        if (!is_ignored(m->key)) {
            json_w_member(&w, m);
        }
    }
    json_w_end(&w);
}

bool document_equals(const struct json *a, const struct json *b, bool (*is_ignored)(struct str key))
{
    AUTO_BUF struct buf first = BUF_INIT(COMPARED_MAX);
    AUTO_BUF struct buf second = BUF_INIT(COMPARED_MAX);

    write_compared_members(&first, a, is_ignored);
    write_compared_members(&second, b, is_ignored);
    return buf_error(&first) == 0 && buf_error(&second) == 0 &&
           str_eq(buf_str(&first), buf_str(&second));
}
