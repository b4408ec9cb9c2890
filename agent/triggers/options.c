#include "agent/triggers/options.h"

#include <errno.h>
#include <stdio.h>

#include "agent/triggers/kind.h"
#include "agent/triggers/triggers_internal.h"
#include "common/insist.h"
#include "common/json_pointer.h"
#include "common/mem.h"

enum { REPLY_MS = 3000, REPLY_MAX_MS = 30000, LIST_MAX = 32, ORIGIN_MAX = 280 };

static void read_payload_option(struct trigger_doc *d, const struct json *v,
                                struct trigger_options *o)
{
    struct str s;

    if (!json_str(v, &s)) {
        trigger_doc_add_problem(d, "payload", "must be a string, not %s", json_type_name(v->type));
        return;
    }
    o->payload = mem_strndup(s.n != 0 ? s.p : "", s.n);
}

static void read_reply_option(struct trigger_doc *d, const struct json *v,
                              struct trigger_options *o)
{
    struct str s = { 0 };

    o->says_reply = true;
    o->replies = json_str(v, &s) && str_eqs(s, "output");
    if (!o->replies && !str_eqs(s, "id")) {
        trigger_doc_add_problem(d, "reply", "must be \"id\", or \"output\" for the run's output");
    }
}

static void read_reply_timeout_option(struct trigger_doc *d, const struct json *v,
                                      struct trigger_options *o)
{
    trigger_doc_read_duration(d, v, "wait", 1000, REPLY_MAX_MS, &o->wait_ms);
}

/* Returns the strings of a list, or a single string, joined by the separator. Returns NULL unless
 * there are 1 to LIST_MAX of them and all are valid. */
static char *join_strings(struct trigger_doc *d, const struct json *v, const char *separator,
                          bool (*is_valid)(struct str s))
{
    AUTO_BUF struct buf all = BUF_INIT(SIZE_MAX / 2);
    const bool is_list = v->type == JSON_ARRAY;

    if (is_list && (v->count == 0 || v->count > LIST_MAX)) {
        return NULL;
    }
    for (const struct json *m = is_list ? v->child : v; m != NULL; m = is_list ? m->next : NULL) {
        struct str s;
        if (!json_str(m, &s) || !is_valid(s)) {
            return NULL;
        }
        (void)buf_addf(&all, "%s%.*s", all.len != 0 ? separator : "", STR_ARG(s));
    }
    return buf_take(&all);
}

static bool is_http_method(struct str s)
{
    return str_among(s, "GET HEAD POST PUT PATCH DELETE OPTIONS *");
}

static void read_allowed_methods(struct trigger_doc *d, const struct json *v,
                                 struct trigger_options *o)
{
    o->methods = v->type == JSON_ARRAY ? join_strings(d, v, " ", is_http_method) : NULL;
    if (o->methods == NULL) {
        trigger_doc_add_problem(
            d, "methods",
            "must be a list of GET, HEAD, POST, PUT, PATCH, DELETE and OPTIONS, "
            "or [\"*\"] for all methods");
    }
}

/* Accepts an origin only in the form in which browsers send it, because no other would match. */
static bool is_valid_origin(struct str s)
{
    const ptrdiff_t colon = str_find(s, ':');

    if (colon < 1) {
        return str_among(s, "* null");
    }
    for (size_t i = 0; i < s.n; i++) {
        const bool is_slash = i == (size_t)colon + 1 || i == (size_t)colon + 2;
        if (str_find(is_slash ? STR("/") : STR("abcdefghijklmnopqrstuvwxyz0123456789.-_:[]"),
                     s.p[i]) < 0) {
            return false;
        }
    }
    return s.n > (size_t)colon + 3 && s.n <= ORIGIN_MAX &&
           !str_matches(s, STR("http:*:80 https:*:443"));
}

static void read_allowed_origins(struct trigger_doc *d, const struct json *v,
                                 struct trigger_options *o)
{
    o->origins = v->type == JSON_ARRAY ? join_strings(d, v, " ", is_valid_origin) : NULL;
    if (o->origins == NULL) {
        trigger_doc_add_problem(d, "origins",
                                "must be a list of 1 to %d strings: \"https://example.org\" (lower "
                                "case, no path or default port), \"null\" in quotes, or \"*\"",
                                LIST_MAX);
    }
}

static void read_id_pointer_option(struct trigger_doc *d, const struct json *v,
                                   struct trigger_options *o)
{
    o->id_from = join_strings(d, v, "\n", json_pointer_is_valid);
    if (o->id_from == NULL) {
        trigger_doc_add_problem(
            d, "id_from",
            "must be a JSON pointer of up to %d bytes, such as \"/event/id\", or "
            "a list of 1 to %d",
            JSON_POINTER_MAX, LIST_MAX);
    }
}

static void read_size_pointer_option(struct trigger_doc *d, const struct json *v,
                                     struct trigger_options *o)
{
    o->size_from = v->type == JSON_STRING ? join_strings(d, v, "", json_pointer_is_valid) : NULL;
    if (o->size_from == NULL) {
        trigger_doc_add_problem(
            d, "size_from", "must be a JSON pointer of up to %d bytes, such as \"/object/size\"",
            JSON_POINTER_MAX);
    }
}

static void read_format_option(struct trigger_doc *d, const struct json *v,
                               struct trigger_options *o)
{
    struct str s = { 0 };

    o->is_function_url = json_str(v, &s) && str_eqs(s, "function_url");
    if (!o->is_function_url && !str_eqs(s, "body")) {
        trigger_doc_add_problem(d, "format", "must be \"body\" or \"function_url\"");
    }
}

/* Refuses variables named HOOK_…: a hook passes its headers to the run under such names. */
static void read_env_option(struct trigger_doc *d, const struct json *v, struct trigger_options *o)
{
    JSON_EACH (m, v) {
        if (str_starts(m->key, "HOOK_")) {
            trigger_doc_add_problem(
                d, "env",
                "variables named HOOK_... are reserved for the request's headers: choose "
                "another name");
        }
    }
}

enum { CALLED = BIT(TRIGGER_SCHEDULES) | BIT(TRIGGER_HOOKS) };

static const struct {
    const char *name;
    unsigned kinds; /* bit mask of the kinds of trigger that have this option */
    bool of_run; /* the option overrides a setting of the run, and goes into trigger_options.run */
    void (*read)(struct trigger_doc *d, const struct json *v, struct trigger_options *o);
} rows[] = {
    { "payload", BIT(TRIGGER_SCHEDULES), false, read_payload_option },
    { "args", CALLED, true, NULL },
    { "command", CALLED, true, NULL },
    { "env", CALLED, true, read_env_option },
    { "labels", CALLED, true, NULL },
    { "memory", CALLED, true, NULL },
    { "cpus", CALLED, true, NULL },
    { "timeout", CALLED, true, NULL },
    { "priority", CALLED, true, NULL },
    { "require", CALLED, true, NULL },
    { "reply", BIT(TRIGGER_HOOKS), false, read_reply_option },
    { "wait", BIT(TRIGGER_HOOKS), false, read_reply_timeout_option },
    { "methods", BIT(TRIGGER_HOOKS), false, read_allowed_methods },
    { "origins", BIT(TRIGGER_HOOKS), false, read_allowed_origins },
    { "id_from", BIT(TRIGGER_HOOKS), false, read_id_pointer_option },
    { "size_from", BIT(TRIGGER_HOOKS), false, read_size_pointer_option },
    { "format", BIT(TRIGGER_HOOKS), false, read_format_option },
    { "delay", BIT(TRIGGER_HOOKS), true, NULL }, /* hooks only: a schedule sets its own times */
};

static void read_option(struct trigger_doc *d, size_t kind, const struct json *v,
                        struct trigger_options *o, struct json_w *run)
{
    const char *best = NULL;

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        if ((rows[i].kinds & BIT(kind)) == 0) {
            continue;
        }
        if (str_eqs(v->key, rows[i].name)) {
            if (v->type != JSON_NULL && rows[i].read != NULL) {
                rows[i].read(d, v, o);
            }
            if (v->type != JSON_NULL && rows[i].of_run) {
                json_kv_value(run, rows[i].name, v);
            }
            return;
        }
        best = str_nearer(v->key, best, rows[i].name);
    }
    trigger_doc_report_unknown_field(d, v, best);
}

/* Parses all options of one trigger. */
static void read_options(struct trigger_doc *d, size_t kind, const struct json *v,
                         struct trigger_options *o)
{
    AUTO_BUF struct buf text = BUF_INIT(SIZE_MAX / 2);
    AUTO_BUF struct buf run = BUF_INIT(SIZE_MAX / 2);
    struct json_w w;

    if (v->type != JSON_OBJECT) {
        trigger_doc_add_problem(d, "", "must be an object, not %s", json_type_name(v->type));
        return;
    }
    json_w_begin(&w, &run);
    JSON_EACH (m, v) {
        read_option(d, kind, m, o, &w);
    }
    json_w_end(&w);
    if (!str_eqs(buf_str(&run), "{}")) {
        o->run = buf_take(&run);
    }
    json_w_init(&w, &text, false);
    json_w_value(&w, v);
    o->text = buf_take(&text);
}

/* Finds a trigger by a key such as "schedule/nightly". Returns NULL if the job has no such trigger.
 */
static struct trigger *find_trigger_by_key(const struct trigger_set *set, struct str key,
                                           size_t *ret_kind)
{
    struct str kind;

    if (!str_split(&key, '/', &kind)) {
        return NULL;
    }
    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        if (str_eqs(kind, set->kinds[k]->name)) {
            *ret_kind = k;
            return trigger_find(set, k, key);
        }
    }
    return NULL;
}

static void report_unknown_trigger(struct trigger_doc *d, struct str key)
{
    enum { NAME_CAP = TRIGGER_NAME_MAX + 16 };
    char names[2][NAME_CAP]; /* two buffers: the closest name so far, and the next candidate */
    const char *best = NULL;
    size_t next = 0;

    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        for (size_t i = 0; i < d->set->lists[k].len; i++) {
            (void)snprintf(names[next], NAME_CAP, "%.15s/%s", d->set->kinds[k]->name,
                           trigger_get_by_index(d->set, k, i)->name);
            if (str_nearer(key, best, names[next]) == names[next]) {
                best = names[next];
                next = 1 - next;
            }
        }
    }
    if (best != NULL) {
        trigger_doc_add_problem(d, "", "the job has no such trigger; did you mean \"%s\"?", best);
    } else {
        trigger_doc_add_problem(d, "",
                                "the job has no such trigger: write KIND/NAME, such as "
                                "\"schedule/nightly\"");
    }
}

int trigger_options_parse(struct trigger_set *set, const struct json *options,
                          struct trigger_problems *problems)
{
    struct trigger_doc d = { .problems = problems, .set = set };

    problems->n = 0;
    set->options = mem_calloc(options->count + 1, sizeof set->options[0]);
    JSON_EACH (v, options) {
        struct trigger_options *o = &set->options[set->options_len++];
        size_t kind = 0;
        struct trigger *t = find_trigger_by_key(set, v->key, &kind);
        (void)snprintf(d.where, sizeof d.where, "trigger_options.%.*s",
                       STR_ARG(str_slice(v->key, 0, TRIGGER_NAME_MAX + 10)));
        memcpy(o->where, d.where, sizeof o->where);
        if (t == NULL) {
            report_unknown_trigger(&d, v->key);
        } else if (v->type != JSON_NULL) {
            read_options(&d, kind, v, o);
            t->options = o;
        }
    }
    return problems->n != 0 ? -EINVAL : 0;
}

void trigger_options_release(struct trigger_set *set)
{
    for (size_t i = 0; i < set->options_len; i++) {
        mem_free(set->options[i].text);
        mem_free(set->options[i].payload);
        mem_free(set->options[i].run);
        mem_free(set->options[i].methods);
        mem_free(set->options[i].origins);
        mem_free(set->options[i].id_from);
        mem_free(set->options[i].size_from);
    }
    set->options = mem_free(set->options);
    set->options_len = 0;
}

struct str trigger_get_payload_option(const struct trigger *t)
{
    const struct trigger_options *o = t->options;

    return o != NULL && o->payload != NULL ? str_of(o->payload) : (struct str){ 0 };
}

uint64_t trigger_get_reply_wait_ms(const struct trigger *t)
{
    const struct trigger_options *o = t->options;

    if (o == NULL || !(o->says_reply ? o->replies : o->is_function_url)) {
        return 0;
    }
    return o->wait_ms != 0 ? o->wait_ms : o->is_function_url ? REPLY_MAX_MS : REPLY_MS;
}

const char *trigger_list_methods(const struct trigger *t)
{
    return t->options != NULL && t->options->methods != NULL ? t->options->methods : "POST";
}

bool trigger_accepts_method(const struct trigger *t, struct str method)
{
    return str_matches(method, str_of(trigger_list_methods(t)));
}

bool trigger_is_function_url(const struct trigger *t)
{
    return t->options != NULL && t->options->is_function_url;
}

struct str trigger_get_run_overrides(const struct trigger *t)
{
    return t->options != NULL ? str_of(t->options->run) : (struct str){ 0 };
}

void trigger_begin_run_overrides_json(const struct trigger *t, struct json_w *w)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct str text = trigger_get_run_overrides(t);
    const struct json *env = NULL;

    json_w_obj(w);
    if (text.n != 0 && json_parse(text.p, text.n, NULL, &doc, NULL) == 0) {
        env = json_get(json_root(doc), "env");
        JSON_EACH (m, json_root(doc)) {
            if (m != env) {
                json_w_keystr(w, m->key);
                json_w_value(w, m);
            }
        }
    }
    json_kv_obj(w, "env");
    if (env != NULL && env->type == JSON_OBJECT) {
        JSON_EACH (m, env) {
            json_w_keystr(w, m->key);
            json_w_value(w, m);
        }
    }
}
