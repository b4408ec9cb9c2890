/* Parses and writes the document's fields "disk", "mounts", "devices" and "files". */
#include <stdio.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"
#include "common/mem.h"

enum { FIELD_CAP = 112, FILES_LEAST = 64, FILES_ANY_DISK = 1000000, FILES_MOST = 1000000000 };

static const char *field_of(char dst[FIELD_CAP], const char *within, struct str member)
{
    (void)snprintf(dst, FIELD_CAP, "%.24s.%.*s", within, STR_ARG(str_slice(member, 0, 70)));
    return dst;
}

static struct needs *needs_of(struct job_parse *p)
{
    if (p->j->needs == NULL) {
        p->j->needs = mem_zalloc(sizeof *p->j->needs);
    }
    return p->j->needs;
}

/* Parses a directory path in the sandbox, and drops a trailing slash. Returns false after recording
 * a problem. */
static bool parse_place(struct job_parse *p, const char *field, const struct json *v,
                        struct str *ret)
{
    if (!job_parse_text(p, field, v, NEEDS_PATH_CAP - 1, ret)) {
        return false;
    }
    ret->n -= ret->n > 1 && str_ends(*ret, "/") ? 1 : 0;
    const char *why = needs_place_problem(*ret);
    if (why != NULL) {
        job_parse_bad(p, field, "'%.*s' %s", STR_ARG(str_slice(*ret, 0, 40)), why);
    }
    return why == NULL;
}

/* ---- "disk" ---- */

enum { ON_MEMORY, ON_DISK, ON_NOT_SAID };

static void disk_members(struct job_parse *p, const struct json *v, const struct json **ret_size,
                         uint64_t *ret_on)
{
    static const char *const places[] = { "memory", "disk", NULL };
    char field[FIELD_CAP];

    *ret_size = NULL;
    JSON_EACH (m, v) {
        if (str_eqs(m->key, "size")) {
            *ret_size = m;
        } else if (str_eqs(m->key, "on")) {
            job_parse_word(p, "disk.on", m, places, ret_on);
        } else if (str_eqs(m->key, "files")) {
            job_parse_count(p, "disk.files", m, FILES_LEAST, FILES_MOST, &p->j->limits.disk_files);
        } else if (!p->stored) {
            job_parse_bad(p, field_of(field, "disk", m->key),
                          "is not known; a disk has \"size\", \"on\" and \"files\"");
        }
    }
}

/* Parses "disk": a size, or an object with "size", "on" and "files". In a stored document, a
 * missing "on" means memory. There, the default is a number, and a limit of that size is a string
 * or has "on": "memory". */
void job_parse_disk(struct job_parse *p, const struct json *v)
{
    struct run_limits *l = &p->j->limits;
    const struct json *size = v;
    uint64_t on = ON_NOT_SAID;

    if (v->type == JSON_OBJECT) {
        disk_members(p, v, &size, &on);
    }
    uint64_t most = p->disk_max != 0 ? p->disk_max : NEEDS_DISK_MAX;
    if (on == ON_MEMORY || (on == ON_NOT_SAID && p->most.disk_bytes > most)) {
        most = p->most.disk_bytes;
    }
    if (size != NULL) {
        job_parse_size(p, size == v ? "disk" : "disk.size", size, NEEDS_DISK_MIN, most,
                       &l->disk_bytes);
    }
    l->on_disk =
        on == ON_DISK || (on == ON_NOT_SAID && !p->stored && l->disk_bytes > p->most.disk_bytes);
    p->disk_in_memory = on == ON_MEMORY;

    const bool may_be_default = p->stored || l->disk_bytes == p->most.disk_bytes;
    const bool has_size = p->stored ? v->type == JSON_STRING : size != NULL;
    if (may_be_default && on == ON_MEMORY) {
        l->disk_said = RUN_DISK_SAID_MEMORY;
    } else if (may_be_default && has_size && !l->on_disk && l->disk_files == 0) {
        l->disk_said = RUN_DISK_SAID_SIZE;
    }
}

void job_w_disk(struct json_w *w, const struct run_limits *l)
{
    const bool has_place = l->on_disk || l->disk_said == RUN_DISK_SAID_MEMORY;

    if (!has_place && l->disk_files == 0) {
        job_w_size(w, "disk", l->disk_bytes, l->disk_said == RUN_DISK_SAID_SIZE);
        return;
    }
    json_kv_obj(w, "disk");
    json_kv_u64(w, "size", l->disk_bytes);
    if (has_place) {
        json_kv_cstr(w, "on", l->on_disk ? "disk" : "memory");
    }
    if (l->disk_files != 0) {
        json_kv_u64(w, "files", l->disk_files);
    }
    json_w_end(w);
}

/* ---- "mounts" ---- */

static void mount_name(struct job_parse *p, const char *field, const struct json *v,
                       struct needs_mount *m)
{
    struct str s;

    if (!job_parse_text(p, field, v, JOB_ARG_BYTES_MAX, &s)) {
        return;
    }
    if (str_find(s, '/') >= 0) {
        job_parse_bad(p, field,
                      "must be a volume's name, not a path: see [volumes] in a node's agent.conf");
    } else if (!str_is_name(s)) {
        job_parse_bad(p, field, "a name has %s", STR_NAME_RULE);
    } else {
        (void)str_copy(m->name, sizeof m->name, s);
    }
}

static void mount_path(struct job_parse *p, const char *field, const struct json *v,
                       struct needs_mount *m)
{
    struct str s;

    if (!job_parse_text(p, field, v, NEEDS_PATH_CAP - 1, &s)) {
        return;
    }
    s.n -= str_ends(s, "/") ? 1 : 0;
    if (needs_is_below(s)) {
        (void)str_copy(m->path, sizeof m->path, s);
    } else {
        job_parse_bad(p, field, "'%.*s' must lie below the volume: no '/' first, no '.' or '..'",
                      SHORT_ARG(s));
    }
}

static void mount_member(struct job_parse *p, const char *field, const struct json *v,
                         struct needs_mount *m)
{
    const bool cache = m->cache_bytes != 0;
    struct str at;

    if (str_eqs(v->key, cache ? "cache" : "volume")) {
        mount_name(p, field, v, m);
    } else if (str_eqs(v->key, "at")) {
        if (parse_place(p, field, v, &at)) {
            (void)str_copy(m->at, sizeof m->at, at);
        }
    } else if (cache && str_eqs(v->key, "size")) {
        job_parse_size(p, field, v, NEEDS_DISK_MIN, NEEDS_DISK_MAX, &m->cache_bytes);
    } else if (!cache && str_eqs(v->key, "path")) {
        mount_path(p, field, v, m);
    } else if (!cache && str_eqs(v->key, "read_only")) {
        job_parse_bool(p, field, v, &m->read_only);
    } else if (!cache && str_eqs(v->key, "optional")) {
        job_parse_bool(p, field, v, &m->optional);
    } else if (!p->stored) {
        job_parse_bad(p, field, "is not known; %s",
                      cache ? "a cache has \"cache\", \"at\" and \"size\""
                            : "a volume has \"volume\", \"at\", \"path\", \"read_only\" and "
                              "\"optional\"");
    }
}

/* Checks the most recently added mount, by itself and against the earlier mounts. */
static void mount_check(struct job_parse *p, const char *field, const struct needs *n)
{
    const struct needs_mount *m = &n->mounts[n->mounts_len - 1];
    char most[24];

    if (m->cache_bytes != 0 && p->mode == JOB_ONE_OFF) {
        job_parse_bad(p, field, "a cache needs a registered job; a one-off run cannot have one");
    } else if (!p->stored && m->cache_bytes > p->cache_max) {
        job_parse_bad(p, field, "is larger than all caches of a node may be: %s (caches.max_bytes)",
                      str_fmt_size(most, sizeof most, p->cache_max));
    }
    for (const struct needs_mount *o = n->mounts; o < m; o++) {
        if (m->cache_bytes != 0 && o->cache_bytes != 0 && strcmp(m->name, o->name) == 0) {
            job_parse_bad(p, field, "the cache '%s' appears twice", m->name);
        } else if (needs_path_within(str_of(m->at), str_of(o->at)) ||
                   needs_path_within(str_of(o->at), str_of(m->at))) {
            job_parse_bad(p, field, "'%.50s' and '%.50s' overlap: a mount cannot be inside another",
                          m->at, o->at);
        }
    }
}

static void parse_mount(struct job_parse *p, const char *field, const struct json *v)
{
    const bool cache = json_get(v, "cache") != NULL;
    const size_t problems = p->problems->n;
    char member[FIELD_CAP];

    if (cache == (json_get(v, "volume") != NULL) || json_get(v, "at") == NULL) {
        job_parse_bad(p, field,
                      "must be like {\"volume\": \"data\", \"at\": \"/data\"} or {\"cache\": "
                      "\"pip\", \"at\": \"/root/.cache/pip\", \"size\": \"5GiB\"}");
        return;
    }
    struct needs *n = needs_of(p);
    struct needs_mount *m = &n->mounts[n->mounts_len];
    *m = (struct needs_mount){ .cache_bytes = cache ? NEEDS_CACHE_DEFAULT : 0 };
    JSON_EACH (item, v) {
        mount_member(p, field_of(member, field, item->key), item, m);
    }
    if (p->problems->n == problems) {
        n->mounts_len++;
        mount_check(p, field, n);
    }
}

void job_parse_mounts(struct job_parse *p, const struct json *v)
{
    size_t i = 0;

    if (v->type != JSON_ARRAY || v->count > NEEDS_MOUNTS_MAX) {
        job_parse_bad(p, "mounts", "must be a list of at most %d volumes and caches",
                      NEEDS_MOUNTS_MAX);
        return;
    }
    JSON_EACH (item, v) {
        char field[24];
        (void)snprintf(field, sizeof field, "mounts[%u]", (unsigned)i++ % NEEDS_MOUNTS_MAX);
        parse_mount(p, field, item);
    }
}

static void w_mount(struct json_w *w, const struct needs_mount *m)
{
    json_w_obj(w);
    json_kv_cstr(w, m->cache_bytes != 0 ? "cache" : "volume", m->name);
    json_kv_cstr(w, "at", m->at);
    if (m->cache_bytes != 0) {
        json_kv_u64(w, "size", m->cache_bytes);
    }
    if (m->path[0] != '\0') {
        json_kv_cstr(w, "path", m->path);
    }
    if (m->read_only) {
        json_kv_bool(w, "read_only", true);
    }
    if (m->optional) {
        json_kv_bool(w, "optional", true);
    }
    json_w_end(w);
}

/* ---- "devices" ---- */

/* Finds or adds the job's entry for this kind of device. Returns NULL after recording a problem. */
static struct needs_device *device_of(struct job_parse *p, const char *field, struct str kind)
{
    if (!needs_is_kind(kind)) {
        job_parse_bad(p, field, "'%.*s' is not a device kind such as \"nvidia.com/gpu\"",
                      SHORT_ARG(kind));
        return NULL;
    }
    struct needs *n = needs_of(p);
    for (size_t i = 0; i < n->devices_len; i++) {
        if (str_eqs(kind, n->devices[i].kind)) {
            return &n->devices[i];
        }
    }
    if (n->devices_len == NEEDS_KINDS_MAX) {
        job_parse_bad(p, field, "at most %d kinds of devices are allowed", NEEDS_KINDS_MAX);
        return NULL;
    }
    struct needs_device *d = &n->devices[n->devices_len++];
    (void)str_copy(d->kind, sizeof d->kind, kind);
    return d;
}

static void device_name(struct job_parse *p, const char *field, struct needs_device *d,
                        struct str name)
{
    const size_t len = strlen(d->names);
    struct str rest = str_of(d->names);
    struct str known;

    while (str_split(&rest, ',', &known)) {
        if (str_eq(known, name)) {
            return;
        }
    }
    if (!needs_is_device(name)) {
        job_parse_bad(p, field, "'%.*s' is not a valid device name", SHORT_ARG(name));
    } else if (len + name.n + 1 >= sizeof d->names) {
        job_parse_bad(p, field, "has more than %d bytes of names", NEEDS_NAMES_CAP - 1);
    } else {
        (void)snprintf(d->names + len, sizeof d->names - len, "%s%.*s", len != 0 ? "," : "",
                       STR_ARG(name));
    }
}

/* Adds a device name, but refuses a string of digits as ambiguous: in the Container Device
 * Interface (CDI) it is a name, but most users would mean a count. */
static void device_text(struct job_parse *p, const char *field, struct needs_device *d,
                        struct str name)
{
    uint64_t n;

    if (str_u64_in(name, 0, 9999, &n) != 0) {
        device_name(p, field, d, name);
        return;
    }
    const unsigned digits = (unsigned)n;
    job_parse_bad(
        p, field,
        "is %u a number or a name? {\"%.24s\": %u} asks for so many, {\"%.24s\": [\"%u\"]} "
        "for the one called %u",
        digits, d->kind, digits, d->kind, digits, digits);
}

static void device_member(struct job_parse *p, const struct json *v)
{
    char field[FIELD_CAP];
    struct needs_device *d = device_of(p, field_of(field, "devices", v->key), v->key);
    uint64_t count = 0;
    struct str name;

    if (d == NULL) {
        return;
    }
    if (json_str(v, &name)) {
        device_text(p, field, d, name);
    } else if (v->type == JSON_INT) {
        job_parse_count(p, field, v, 1, NEEDS_DEVICES_MAX, &count);
        d->count = count < NEEDS_DEVICES_MAX ? (uint32_t)count : NEEDS_DEVICES_MAX;
    } else if (v->type != JSON_ARRAY || v->count == 0) {
        job_parse_bad(p, field, "must be a number, \"all\", or a list of names");
    } else {
        JSON_EACH (item, v) {
            if (job_parse_text(p, field, item, NEEDS_NAME_CAP - 1, &name)) {
                device_name(p, field, d, name);
            }
        }
    }
}

/* Parses a qualified CDI name such as "nvidia.com/gpu=all". */
static void device_qualified(struct job_parse *p, const struct json *v)
{
    struct str name;
    struct str kind;

    if (!json_str(v, &name) || !str_split(&name, '=', &kind) || name.n == 0) {
        job_parse_bad(
            p, "devices",
            "a list must have names such as \"nvidia.com/gpu=all\", as CDI files give them; "
            "{\"nvidia.com/gpu\": 1} asks for any one");
        return;
    }
    struct needs_device *d = device_of(p, "devices", kind);
    if (d != NULL) {
        device_text(p, "devices", d, name);
    }
}

void job_parse_devices(struct job_parse *p, const struct json *v)
{
    if (v->type != JSON_OBJECT && v->type != JSON_ARRAY) {
        job_parse_bad(p, "devices", "must be like {\"nvidia.com/gpu\": 1}, not %s",
                      json_type_name(v->type));
        return;
    }
    JSON_EACH (item, v) {
        if (v->type == JSON_OBJECT) {
            device_member(p, item);
        } else {
            device_qualified(p, item);
        }
    }
}

static void w_device(struct json_w *w, const struct needs_device *d)
{
    struct str rest = str_of(d->names);
    struct str name;

    if (rest.n == 0) {
        json_kv_u64(w, d->kind, d->count);
        return;
    }
    json_kv_arr(w, d->kind);
    while (str_split(&rest, ',', &name)) {
        json_w_str(w, name);
    }
    json_w_end(w);
}

/* ---- "files", and checks across fields ---- */

void job_parse_files(struct job_parse *p, const struct json *v)
{
    struct str at;

    if ((p->stored && json_str(v, &at) && str_eqs(at, NEEDS_FILES_LAYER)) ||
        parse_place(p, "files", v, &at)) {
        job_parse_copy(p, at, &p->j->files);
    }
}

void job_parse_check_data(struct job_parse *p)
{
    const struct run_limits *l = &p->j->limits;
    char disk[24];
    char memory[24];

    if (p->stored || p->mode == JOB_OVERRIDE) {
        return;
    }
    if (p->disk_in_memory && l->disk_bytes > l->memory_bytes) {
        job_parse_bad(p, "disk", "%s in memory are more than the job's \"memory\", %s",
                      str_fmt_size(disk, sizeof disk, l->disk_bytes),
                      str_fmt_size(memory, sizeof memory, l->memory_bytes));
    }
    if (l->disk_files > FILES_ANY_DISK && l->disk_files > l->disk_bytes / 1024) {
        job_parse_bad(p, "disk.files", "may be at most %d, or one for each KiB of the disk's size",
                      FILES_ANY_DISK);
    }
}

void job_w_needs(struct json_w *w, const struct fields_row *f, const void *s)
{
    const struct needs *n = ((const struct job *)s)->needs;

    if (n->mounts_len != 0) {
        json_kv_arr(w, "mounts");
        for (size_t i = 0; i < n->mounts_len; i++) {
            w_mount(w, &n->mounts[i]);
        }
        json_w_end(w);
    }
    if (n->devices_len != 0) {
        json_kv_obj(w, "devices");
        for (size_t i = 0; i < n->devices_len; i++) {
            w_device(w, &n->devices[i]);
        }
        json_w_end(w);
    }
}
