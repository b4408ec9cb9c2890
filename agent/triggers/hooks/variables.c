#include "agent/triggers/hooks/variables.h"

#include "agent/triggers/hooks/form.h"
#include "agent/triggers/options.h"

enum { NAME_CAP = 80 };

/* The 2 is for JSON escaping, which turns a character of an event's attribute into two at most. */
_Static_assert(2 * TRIGGER_EVENT_TEXT_MAX + TRIGGER_EVENT_ATTRIBUTES_MAX * NAME_CAP <
                   TRIGGER_VARIABLES_TEXT_MAX,
               "an event's attributes fit");

struct variables {
    struct json_w w;
    char names[TRIGGER_HEADERS_MAX + 1 + TRIGGER_PARAMETERS_MAX][NAME_CAP];
    size_t len;
};
_Static_assert((int)TRIGGER_EVENT_ATTRIBUTES_MAX <= (int)TRIGGER_PARAMETERS_MAX, "their names fit");

static void begin_env_object(struct variables *v, const struct trigger *t, struct buf *out)
{
    v->len = 0;
    json_w_init(&v->w, out, false);
    trigger_begin_run_overrides_json(t, &v->w);
}

static void end_env_object(struct variables *v, uint64_t size)
{
    json_w_end(&v->w);
    if (size != 0) {
        json_kv_u64(&v->w, "size", size);
    }
    json_w_end(&v->w);
}

/* Adds an environment variable: "X-GitHub-Event" becomes "HOOK_X_GITHUB_EVENT". If two names give
 * the same variable, the first wins. */
static void add_variable(struct variables *v, const char *prefix, struct str name, struct str value)
{
    char *dst = v->names[v->len];
    size_t n = strlen(prefix);

    memcpy(dst, prefix, n);
    for (size_t i = 0; i < name.n && n + 1 < NAME_CAP; i++) {
        const char c = name.p[i];
        const bool low = c >= 'a' && c <= 'z';
        const bool word = low || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9');
        dst[n++] = low ? (char)(c - 0x20) : word ? c : '_';
    }
    dst[n] = '\0';
    for (size_t i = 0; i < v->len; i++) {
        if (strcmp(v->names[i], dst) == 0) {
            return;
        }
    }
    v->len++;
    json_kv_str(&v->w, dst, value);
}

static void add_query_variables(struct variables *v, struct str query)
{
    AUTO_BUF struct buf text = BUF_INIT(query.n + 1);
    struct str name;
    struct str value;

    for (size_t i = 0; i < TRIGGER_PARAMETERS_MAX && form_next_field(&query, &name, &value); i++) {
        buf_reset(&text);
        form_decode(name, &text);
        const size_t name_len = text.len;
        form_decode(value, &text);
        if (name_len != 0 && str_is_utf8(buf_str(&text))) { /* str_is_utf8() refuses NULs too */
            add_variable(v, "HOOK_QUERY_", str_slice(buf_str(&text), 0, name_len),
                         str_slice(buf_str(&text), name_len, SIZE_MAX));
        }
    }
}

void trigger_write_hook_variables(const struct trigger_hook *h,
                                  const struct trigger_hook_request *req, struct str query,
                                  uint64_t size, struct buf *out)
{
    struct variables v;

    if (h->headers_len == 0 && query.n == 0 && size == 0) {
        (void)buf_addstr(out, trigger_get_run_overrides(&h->common));
        return;
    }
    begin_env_object(&v, &h->common, out);
    for (size_t i = 0; i < h->headers_len; i++) {
        const struct str value = trigger_hook_get_header(req, h->headers[i]);
        if (value.p != NULL) {
            add_variable(&v, "HOOK_", str_of(h->headers[i]), value);
        }
    }
    if (query.n != 0) {
        add_variable(&v, "HOOK_QUERY", STR(""), query);
        add_query_variables(&v, query);
    }
    end_env_object(&v, size);
}

void trigger_write_event_variables(const struct trigger_event *t,
                                   const struct trigger_cloudevent *ev, struct buf *out)
{
    struct variables v;

    begin_env_object(&v, &t->common, out);
    for (size_t i = 0; i < ev->attributes_len; i++) {
        add_variable(&v, "CE_", str_of(ev->attributes[i].name), str_of(ev->attributes[i].value));
    }
    end_env_object(&v, 0);
}
