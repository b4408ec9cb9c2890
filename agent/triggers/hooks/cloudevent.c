#include "agent/triggers/cloudevent.h"

#include "agent/triggers/hooks/payload.h"

#include <errno.h>
#include <stdio.h>

#include "common/base64.h"
#include "common/http1.h"
#include "common/insist.h"
#include "common/mem.h"

enum { DATA_MAX = 64 * 1024 * 1024 };

const struct json_limits trigger_event_limits = { .depth_max = 128,
                                                  .big_numbers = true,
                                                  .keep_numbers = true,
                                                  .nodes_max = TRIGGER_PAYLOAD_VALUES_MAX };

enum trigger_event_mode trigger_event_get_content_mode(struct str content_type)
{
    ptrdiff_t end = str_find(content_type, ';');
    struct str type = str_trim(str_slice(content_type, 0, end < 0 ? content_type.n : (size_t)end));

    if (str_ieqs(type, "application/cloudevents+json")) {
        return TRIGGER_EVENT_STRUCTURED;
    }
    if (str_ieqs(type, "application/cloudevents-batch+json")) {
        return TRIGGER_EVENT_BATCH;
    }
    return str_ieqs(str_slice(type, 0, strlen("application/cloudevents")),
                    "application/cloudevents")
               ? TRIGGER_EVENT_OTHER
               : TRIGGER_EVENT_BINARY;
}

void trigger_event_release(struct trigger_cloudevent *ev)
{
    for (size_t i = 0; i < ev->attributes_len; i++) {
        mem_free(ev->attributes[i].name);
    }
    ev->attributes = mem_free(ev->attributes);
    ev->attributes_len = 0;
    buf_release(&ev->data);
}

/* Returns the attribute of that name, or NULL. */
static const struct trigger_attribute *find_attribute(const struct trigger_cloudevent *ev,
                                                      const char *name)
{
    for (size_t i = 0; i < ev->attributes_len; i++) {
        if (strcmp(ev->attributes[i].name, name) == 0) {
            return &ev->attributes[i];
        }
    }
    return NULL;
}

const char *trigger_event_get_attribute(const struct trigger_cloudevent *ev, const char *name)
{
    const struct trigger_attribute *a = find_attribute(ev, name);

    return a != NULL ? a->value : "";
}

static bool is_valid_attribute_name(struct str name)
{
    for (size_t i = 0; i < name.n; i++) {
        char c = name.p[i];
        if (!((c >= 'a' && c <= 'z') || (c >= '0' && c <= '9'))) {
            return false;
        }
    }
    return name.n != 0 && name.n <= TRIGGER_EVENT_NAME_MAX;
}

/* Is the value valid for a string attribute? It must be UTF-8 without control characters
 * (CloudEvents 1.0, 2.1). */
static bool is_valid_attribute_value(struct str value)
{
    for (size_t i = 0; i < value.n; i++) {
        if ((unsigned char)value.p[i] < 0x20 || value.p[i] == 0x7f) {
            return false;
        }
    }
    return str_is_utf8(value);
}

static int attribute_add(struct trigger_cloudevent *ev, struct str name, struct str value,
                         struct err *e)
{
    if (str_eqs(name, "data")) { /* a ce-data header: the name is reserved for the event's data */
        return err_say(e, -EINVAL,
                       "'data' is reserved and cannot be an attribute's name: send the event's "
                       "data in the body");
    }
    if (!is_valid_attribute_name(name)) {
        return err_say(
            e, -EINVAL,
            "'%.*s' is not a valid attribute name: use a-z and 0-9, at most %d characters",
            STR_ARG(str_slice(name, 0, 40)), TRIGGER_EVENT_NAME_MAX);
    }
    if (!is_valid_attribute_value(value)) {
        return err_say(e, -EINVAL, "attribute '%.*s' is not UTF-8 text, or has control characters",
                       STR_ARG(name));
    }
    if (ev->attributes_len == TRIGGER_EVENT_ATTRIBUTES_MAX) {
        return err_say(e, -EINVAL, "the event has over %d attributes",
                       TRIGGER_EVENT_ATTRIBUTES_MAX);
    }
    ev->text_len += name.n + value.n;
    if (ev->text_len > TRIGGER_EVENT_TEXT_MAX) {
        return err_say(e, -EINVAL, "the event's attributes have over %d bytes",
                       TRIGGER_EVENT_TEXT_MAX);
    }
    char *text = mem_zalloc(name.n + value.n + 2);
    memcpy(text, name.p, name.n);
    if (value.n != 0) {
        memcpy(text + name.n + 1, value.p, value.n);
    }
    if (find_attribute(ev, text) != NULL) {
        mem_free(text);
        return err_say(e, -EINVAL, "attribute '%.*s' appears twice", STR_ARG(name));
    }
    ev->attributes[ev->attributes_len++] = (struct trigger_attribute){ text, text + name.n + 1 };
    return 0;
}

static void init_event(struct trigger_cloudevent *ev)
{
    *ev = (struct trigger_cloudevent){ .data = BUF_INIT(DATA_MAX) };
    ev->attributes = mem_calloc(TRIGGER_EVENT_ATTRIBUTES_MAX, sizeof *ev->attributes);
}

static int check_required_attributes(const struct trigger_cloudevent *ev, struct err *e)
{
    static const char *const needed[] = { "specversion", "id", "source", "type" };

    for (size_t i = 0; i < ARRAY_LEN(needed); i++) {
        if (trigger_event_get_attribute(ev, needed[i])[0] == '\0') {
            return err_say(e, -EINVAL, "attribute '%s' is missing", needed[i]);
        }
    }
    if (strcmp(trigger_event_get_attribute(ev, "specversion"), "1.0") != 0) {
        return err_say(e, -EINVAL, "specversion '%s' is not 1.0",
                       trigger_event_get_attribute(ev, "specversion"));
    }
    return buf_error(&ev->data) != 0 ? err_set(e, buf_error(&ev->data), "cannot read event data")
                                     : 0;
}

static bool is_json_content_type(const char *type)
{
    struct str t = str_of(type);
    ptrdiff_t end = str_find(t, ';');

    t = str_trim(str_slice(t, 0, end < 0 ? t.n : (size_t)end));
    return t.n == 0 || str_ieqs(t, "application/json") || str_ends(t, "+json");
}

/* Unquotes an HTTP quoted-string into dst, which has space for value.n bytes. Any other value is
 * returned unchanged. */
static struct str unquote_value(struct str value, char *dst)
{
    size_t n = 0;

    if (value.n < 2 || value.p[0] != '"') {
        return value;
    }
    for (size_t i = 1; i < value.n; i++) {
        if (value.p[i] == '"') {
            return i + 1 == value.n ? (struct str){ dst, n } : value;
        }
        i += value.p[i] == '\\' && i + 1 < value.n;
        dst[n++] = value.p[i];
    }
    return value; /* no closing quote */
}

/* Adds an attribute from a header, whose value may be quoted and is percent-encoded (HTTP protocol
 * binding, 3.1.3.2). Some libraries encode nothing, so a percent sign without hex digits is
 * literal, and a value that is not UTF-8 is read as Latin-1, as in early HTTP. */
static int add_attribute_from_header(struct trigger_cloudevent *ev, struct str name,
                                     struct str value, struct err *e)
{
    AUTO_MEM char *quoted = mem_alloc(value.n + 1);
    AUTO_BUF struct buf plain = BUF_INIT(2 * value.n + 1);
    bool latin = !str_is_utf8(value);
    uint8_t byte = 0;

    value = unquote_value(value, quoted);
    for (size_t i = 0; i < value.n; i++) {
        unsigned char c = (unsigned char)value.p[i];
        if (c == '%' && i + 2 < value.n && str_unhex(str_slice(value, i + 1, 2), &byte, 1) == 0) {
            (void)buf_addc(&plain, (char)byte);
            i += 2;
        } else if (c >= 0x80 && latin) {
            (void)buf_addc(&plain, (char)(0xc0 | c >> 6));
            (void)buf_addc(&plain, (char)(0x80 | (c & 0x3f)));
        } else {
            (void)buf_addc(&plain, (char)c);
        }
    }
    return attribute_add(ev, name, buf_str(&plain), e);
}

/* A request without ce-specversion may be a structured event with the wrong Content-Type. If so,
 * says that in e. Always returns -EINVAL. */
static int explain_wrong_content_type(struct str body, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (json_parse(body.p, body.n, &trigger_event_limits, &doc, NULL) != 0) {
        return -EINVAL;
    }
    const struct json *root = json_root(doc);
    bool batch = root->type == JSON_ARRAY;
    return json_get(batch ? root->child : root, "specversion") == NULL
               ? -EINVAL
               : err_say(e, -EINVAL,
                         "the body holds a whole CloudEvent, but the Content-Type does not say "
                         "so: send it as %s",
                         batch ? "application/cloudevents-batch+json"
                               : "application/cloudevents+json");
}

int trigger_event_from_headers(const struct http1_header *headers, size_t n, struct str body,
                               struct trigger_cloudevent *ret, struct err *e)
{
    struct trigger_cloudevent ev;
    init_event(&ev);
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < n; i++) {
        /* one byte extra, to detect a name that is too long */
        char low[sizeof "ce-" + TRIGGER_EVENT_NAME_MAX + 1] = "";
        struct str name = headers[i].name;
        for (size_t k = 0; k < name.n && k + 1 < sizeof low; k++) {
            low[k] = str_lower_char(name.p[k]);
        }
        struct str lower = { low, name.n < sizeof low ? name.n : sizeof low - 1 };
        if (str_eqs(lower, "content-type")) {
            rc = attribute_add(&ev, STR("datacontenttype"), headers[i].value, e);
        } else if (str_starts(lower, "ce-")) {
            rc = add_attribute_from_header(&ev, str_slice(lower, 3, lower.n), headers[i].value, e);
        }
    }
    if (rc == 0) {
        (void)buf_addstr(&ev.data, body);
        ev.data_is_encoded = http1_is_encoded(headers, n);
        rc = check_required_attributes(&ev, e);
        rc = rc != 0 && find_attribute(&ev, "specversion") == NULL
                 ? explain_wrong_content_type(body, e)
                 : rc;
    }
    if (rc != 0) {
        trigger_event_release(&ev);
        return rc;
    }
    *ret = ev;
    return 0;
}

/* Adds one member of a structured event: an attribute, or the data. */
static int add_json_member(struct trigger_cloudevent *ev, const struct json *m, struct err *e)
{
    struct str s;
    struct json_w w;
    int64_t i;
    bool b;
    char text[24];

    if (str_eqs(m->key, "data")) {
        if (json_str(m, &s) &&
            !is_json_content_type(trigger_event_get_attribute(ev, "datacontenttype"))) {
            return buf_addstr(&ev->data, s);
        }
        json_w_init(&w, &ev->data, false);
        json_w_value(&w, m);
        ev->data_is_typed_json = true;
        return buf_error(&ev->data);
    }
    if (str_eqs(m->key, "data_base64")) {
        char *bytes = NULL;
        size_t n = 0;
        int rc = json_str(m, &s) ? base64_decode(s, &bytes, &n) : -EINVAL;
        if (rc == 0) {
            rc = buf_add(&ev->data, bytes, n);
        }
        mem_free(bytes);
        return rc == -EINVAL ? err_say(e, rc, "data_base64 is not base64") : rc;
    }
    if (m->type == JSON_NULL || str_eqs(m->key, "datacontenttype")) {
        return 0; /* null means absent, and the caller has added datacontenttype first */
    }
    if (json_int(m, &i)) {
        (void)snprintf(text, sizeof text, "%lld", (long long)i);
        s = str_of(text);
    } else if (json_bool(m, &b)) {
        s = b ? STR("true") : STR("false");
    } else if (!json_str(m, &s)) {
        return err_say(e, -EINVAL, "attribute '%.*s' must be a string, an integer or a boolean",
                       STR_ARG(str_slice(m->key, 0, 40)));
    }
    return attribute_add(ev, m->key, s, e);
}

int trigger_event_from_json(const struct json *v, struct trigger_cloudevent *ret, struct err *e)
{
    struct trigger_cloudevent ev;
    struct str type;
    int rc;

    if (v->type != JSON_OBJECT) {
        return err_say(e, -EINVAL, "an event must be an object, not %s", json_type_name(v->type));
    }
    init_event(&ev);
    rc = 0;
    if (json_str(json_get(v, "datacontenttype"), &type)) {
        rc = attribute_add(&ev, STR("datacontenttype"), type, e);
    }
    for (const struct json *m = v->child; rc == 0 && m != NULL; m = m->next) {
        rc = add_json_member(&ev, m, e);
    }
    if (rc == 0 && json_get(v, "data") != NULL && json_get(v, "data_base64") != NULL) {
        rc = err_say(e, -EINVAL, "an event cannot have both data and data_base64");
    }
    rc = rc == 0 ? check_required_attributes(&ev, e) : rc;
    if (rc != 0) {
        trigger_event_release(&ev);
        return rc == -EINVAL ? rc : err_set(e, rc, "cannot read the event");
    }
    *ret = ev;
    return 0;
}

/* Does the value match the filter? An empty filter matches any value, and a trailing `*` matches
 * any suffix. */
static bool matches_filter(const char *filter, const char *value)
{
    size_t n = strlen(filter);

    if (n == 0) {
        return true;
    }
    return filter[n - 1] == '*' ? strncmp(filter, value, n - 1) == 0 : strcmp(filter, value) == 0;
}

bool trigger_event_matches(const struct trigger_event *t, const struct trigger_cloudevent *ev)
{
    return matches_filter(t->type, trigger_event_get_attribute(ev, "type")) &&
           matches_filter(t->source, trigger_event_get_attribute(ev, "source")) &&
           matches_filter(t->subject, trigger_event_get_attribute(ev, "subject"));
}

void trigger_event_to_json(const struct trigger_cloudevent *ev, struct json_w *w)
{
    json_w_obj(w);
    for (size_t i = 0; i < ev->attributes_len; i++) {
        json_kv_cstr(w, ev->attributes[i].name, ev->attributes[i].value);
    }
    json_w_end(w);
}
