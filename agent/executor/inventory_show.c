/* Reports the inventory: as facts for placement, and as JSON for users. */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "agent/executor/inventory_internal.h"

/* ---- facts ---- */

struct telling {
    struct facts *to;
    size_t first; /* index of the inventory's first fact in `to` */
    char *text;
    size_t len;
};

static bool report(struct telling *t, const char *value, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));

/* Adds a fact unless one with this name exists. Returns false if there is no space for it. */
static bool report(struct telling *t, const char *value, const char *fmt, ...)
{
    const size_t capacity = FACTS_TEXT_MAX - t->len;
    const size_t value_len = strlen(value);
    va_list ap;

    va_start(ap, fmt);
    const int n = vsnprintf(t->text + t->len, capacity, fmt, ap);
    va_end(ap);
    if (n < 0 || (size_t)n + value_len + 1 >= capacity || t->to->len == FACTS_MAX) {
        return false;
    }
    const struct str name = { t->text + t->len, (size_t)n };
    for (size_t i = t->first; i < t->to->len; i++) {
        if (str_eq(t->to->v[i].name, name)) {
            return true;
        }
    }
    memcpy(t->text + t->len + name.n, value, value_len + 1);
    t->to->v[t->to->len++] = (struct route_fact){ name, { name.p + name.n, value_len } };
    t->len += name.n + value_len;
    return true;
}

static const char *number(char dst[24], uint64_t n)
{
    (void)snprintf(dst, 24, "%" PRIu64, n);
    return dst;
}

/* Adds a fact for each usable volume. A volume that is restricted to some jobs is added only if the
 * fact that lists those jobs fits too: without it, any job could get the volume. The same
 * holds for the id of its directory. */
static void report_volumes(const struct inventory *s, struct telling *t)
{
    for (size_t i = 0; s->inventory == NULL && i < s->recalled_len; i++) {
        (void)report(t, s->recalled[i].value, "%s", s->recalled[i].name);
    }
    for (const struct json *v = json_at(inventory_part(s, "volumes"), 0); v != NULL; v = v->next) {
        const char *name = json_text(v, "name");
        const char *jobs = json_text(v, "jobs");
        const bool read_only = json_flag(v, "read_only");
        const char *id = json_text(v, "id");
        char copy[32];
        (void)snprintf(copy, sizeof copy, "%s:%s%s", read_only ? "ro" : "rw", id,
                       json_flag(v, "empty") ? ROUTE_VOLUME_EMPTY : "");
        if ((id[0] == '\0' || report(t, copy, ROUTE_FACT_VOLUME_ID "%s", name)) &&
            json_get(v, "out") == NULL &&
            (jobs[0] == '\0' || report(t, jobs, ROUTE_FACT_VOLUME_JOBS "%s", name))) {
            (void)report(t, read_only ? "ro" : "rw", ROUTE_FACT_VOLUME "%s", name);
        }
    }
}

static unsigned count_named(const struct inventory *s, struct str kind, struct str name)
{
    unsigned n = 0;

    for (const struct unit *u = s->units; u < s->units + s->units_len; u++) {
        n += inventory_unit_is_usable(u) && str_eq(inventory_unit_kind(u), kind) &&
             inventory_unit_has_name(u, name);
    }
    return n;
}

static void report_device_names(const struct inventory *s, struct telling *t)
{
    for (const struct unit *u = s->units; u < s->units + s->units_len; u++) {
        const struct str kind = inventory_unit_kind(u);
        const struct json *v = inventory_unit_is_usable(u) ? json_first(u->device, "names") : NULL;
        for (struct str name; v != NULL && json_str(v, &name); v = v->next) {
            char n[24];
            if (!str_eqs(name, "all")) {
                (void)report(t, number(n, count_named(s, kind, name)),
                             ROUTE_FACT_DEVICE "%.*s/%.*s", STR_ARG(kind), STR_ARG(name));
            }
        }
    }
}

/* Adds a fact for each job that has caches here, with the milliseconds that they save if that is
 * known. The facts are sorted by job name, so that the same caches give the same published row. If
 * not all fit, the most recently used caches are reported. */
static void report_caches(const struct inventory *s, struct telling *t)
{
    const size_t first = t->to->len;
    struct route_fact *v = t->to->v;

    for (const struct json *c = inventory_first_cache(s); c != NULL; c = c->next) {
        const struct lesson *l = inventory_lesson(s, str_of(json_text(c, "job")));
        char n[24];
        (void)report(t, l != NULL && l->measured ? number(n, l->saved_ms) : "true",
                     ROUTE_FACT_CACHE "%s", json_text(c, "job"));
        for (size_t i = t->to->len; i > first + 1 && str_cmp(v[i - 1].name, v[i - 2].name) < 0;
             i--) {
            const struct route_fact swapped = v[i - 1];
            v[i - 1] = v[i - 2];
            v[i - 2] = swapped;
        }
    }
}

void inventory_facts(struct inventory *s, struct facts *to)
{
    struct telling t = { .to = to, .first = to->len, .text = s->facts_text };
    struct inventory_counts c;
    char n[24];

    inventory_count(s, &c);
    if (c.disk_bytes != 0) {
        (void)report(&t, number(n, c.disk_bytes), ROUTE_FACT_DISK);
    }
    for (size_t i = 0; i < c.kinds_len; i++) {
        (void)report(&t, number(n, c.kinds[i].usable), ROUTE_FACT_DEVICE "%.*s",
                     STR_ARG(c.kinds[i].name));
    }
    report_volumes(s, &t);
    report_device_names(s, &t);
    report_caches(s, &t);
}

/* ---- JSON ---- */

/* Copies those members of the object `o` that `keys` lists. */
static void copy_members(struct json_w *w, const struct json *o, const char *keys)
{
    for (const struct json *m = o != NULL ? o->child : NULL; m != NULL; m = m->next) {
        if (str_among(m->key, keys)) {
            json_w_keystr(w, m->key);
            json_w_value(w, m);
        }
    }
}

static void copy_list(struct json_w *w, const struct inventory *s, const char *key,
                      const char *keys)
{
    json_kv_arr(w, key);
    for (const struct json *v = json_at(inventory_part(s, key), 0); v != NULL; v = v->next) {
        json_w_obj(w);
        copy_members(w, v, keys);
        json_w_end(w);
    }
    json_w_end(w);
}

static void caches_to_json(const struct inventory *s, struct json_w *w)
{
    json_kv_arr(w, "caches");
    for (const struct json *c = inventory_first_cache(s); c != NULL; c = c->next) {
        const struct lesson *l = inventory_lesson(s, str_of(json_text(c, "job")));
        json_w_obj(w);
        copy_members(w, c, "job name bytes used_at in_use");
        if (l != NULL && l->measured) {
            json_kv_real(w, "saves_seconds", (double)l->saved_ms / 1e3, 3);
        }
        json_w_end(w);
    }
    json_w_end(w);
}

static void devices_to_json(const struct inventory *s, struct json_w *w)
{
    json_kv_arr(w, "devices");
    for (const struct unit *u = s->units; u < s->units + s->units_len; u++) {
        if (u->device == NULL) {
            continue;
        }
        json_w_obj(w);
        copy_members(w, u->device, "kind names out warning");
        if (u->rest_until_ms != 0 && json_get(u->device, "out") == NULL) {
            json_kv_cstr(
                w, "out",
                "runs of three jobs failed on it in a row: it is suspended for ten minutes");
        }
        json_kv_bool(w, "in_use", inventory_unit_is_taken(s, u));
        json_w_end(w);
    }
    json_w_end(w);
}

void inventory_to_json(const struct inventory *s, struct json_w *w)
{
    struct inventory_counts c;

    inventory_count(s, &c);
    json_kv_obj(w, "disk");
    json_kv_u64(w, "bytes", c.disk_bytes);
    json_kv_u64(w, "reserved_bytes", c.disk_held_bytes);
    json_kv_u64(w, "cache_bytes", c.cache_bytes);
    json_kv_u64(w, "cache_limit_bytes", json_count(inventory_part(s, "caches"), "limit_bytes"));
    copy_members(w, inventory_part(s, "disk"), "out");
    json_w_end(w);
    copy_list(w, s, "volumes", "name read_only jobs out warning");
    caches_to_json(s, w);
    devices_to_json(s, w);
    copy_list(w, s, "device_problems", "file why");
}
