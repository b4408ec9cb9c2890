/* Joins the CDI files by kind and name, and writes the devices and the problems as JSON. */
#include "agent/hardware/cdi.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>

#include "agent/hardware/cdi_internal.h"
#include "common/mem.h"

struct problem {
    const char *file;
    char why[ERR_TEXT_MAX];
};

struct report {
    const struct hardware_cdi *c;
    struct str unhealthy, kept;
    struct json_w *w;
    struct cdi_lookups looks;
    struct json_doc *docs[CDI_TEXTS_MAX]; /* NULL: the file was refused or is invalid */
    size_t devices_len, all_names_len, problems_len;
    struct problem problems[HARDWARE_CDI_PROBLEMS_MAX];
    struct cdi_cards cards; /* one for each device, in the order in which devices are written */
    /* These fields describe the kind of device ("nvidia.com/gpu") that is being written. */
    struct str kind;
    size_t names_len;
    struct cdi_name names[HARDWARE_CDI_ALL_NAMES_MAX];
    /* These fields describe the device that is being written: all its names, and what it adds to a
     * sandbox. */
    size_t called_len;
    const struct cdi_name *called[HARDWARE_CDI_ALL_NAMES_MAX];
    struct cdi_edits edits;
};

__attribute__((format(printf, 3, 4))) static void add_problem(struct report *r,
                                                              const struct cdi_text *file,
                                                              const char *fmt, ...)
{
    va_list ap;

    if (r->problems_len == HARDWARE_CDI_PROBLEMS_MAX) {
        struct problem *last = &r->problems[r->problems_len - 1];
        (void)snprintf(last->why, sizeof last->why,
                       "there are more than %d problems; the list ends at this file",
                       HARDWARE_CDI_PROBLEMS_MAX);
        return;
    }
    struct problem *p = &r->problems[r->problems_len++];
    p->file = file->path;
    va_start(ap, fmt);
    (void)vsnprintf(p->why, sizeof p->why, fmt, ap);
    va_end(ap);
}

/* ---- files and names ---- */

static void parse_files(struct report *r)
{
    for (size_t i = 0; i < r->c->len; i++) {
        const struct cdi_text *t = &r->c->texts[i];
        struct err why = { 0 };
        if (t->refused) {
            add_problem(r, t, "%.*s", STR_ARG(t->text));
            continue;
        }
        int rc = hardware_cdi_parse(t, &r->docs[i], &why);
        if (rc != 0) {
            add_problem(r, t, "%s", err_text(&why));
        }
    }
}

static struct str kind_of(const struct report *r, size_t file)
{
    return r->docs[file] != NULL ? hardware_cdi_text(json_root(r->docs[file]), "kind") : STR("");
}

/* Advances r->kind to the next kind in byte order. Returns false after the last one. */
static bool next_kind(struct report *r)
{
    struct str next = STR("");
    for (size_t i = 0; i < r->c->len; i++) {
        struct str kind = kind_of(r, i);
        if (str_cmp(kind, r->kind) > 0 && (next.n == 0 || str_cmp(kind, next) < 0)) {
            next = kind;
        }
    }
    r->kind = next;
    return next.n != 0;
}

/* Adds a device name to r->names, replacing the same name from an earlier directory. Returns false
 * if there are too many names. */
static bool add_name(struct report *r, const struct cdi_name *n)
{
    size_t i = 0;
    while (i < r->names_len && strcmp(r->names[i].name, n->name) != 0) {
        i++;
    }
    if (i < r->names_len && r->names[i].file->dir == n->file->dir) {
        r->names[i].rival = n->file;
        return true;
    }
    if (i < r->names_len) {
        r->names_len--;
        memmove(&r->names[i], &r->names[i + 1], (r->names_len - i) * sizeof *n);
    } else if (r->all_names_len == HARDWARE_CDI_ALL_NAMES_MAX) {
        return false;
    } else {
        r->all_names_len++;
    }
    r->names[r->names_len++] = *n;
    return true;
}

static void add_names(struct report *r, const struct cdi_text *file, const struct json *root)
{
    struct cdi_name n = { .file = file, .common = hardware_cdi_get(root, "containerEdits") };

    JSON_EACH (device, hardware_cdi_list(root, "devices")) {
        n.own = hardware_cdi_get(device, "containerEdits");
        if (hardware_cdi_name(device, n.name) != 0) {
            add_problem(r, file, "the name '%.*s' is longer than %d bytes and is left out",
                        CDI_SHOWN(hardware_cdi_text(device, "name")), HARDWARE_CDI_NAME_MAX);
        } else if (!add_name(r, &n)) {
            add_problem(r, file,
                        "the files have more than %d names; '%s' and the rest are left out",
                        HARDWARE_CDI_ALL_NAMES_MAX, n.name);
            return;
        }
    }
}

/* ---- one device ---- */

/* Ranks how reliably a name identifies a device. A UUID (rank 2) stays with its hardware, while an
 * index such as "0:1" (rank 1) or "0" (rank 0) may move to another device. */
static int steadiness(const struct cdi_name *n)
{
    size_t len = strlen(n->name);
    return strspn(n->name, "0123456789") == len ? 0 : strspn(n->name, "0123456789:") == len ? 1 : 2;
}

/* Fills r->called with all names of the device r->names[first]: its canonical name, its aliases,
 * and the groups (such as "all") that contain it. Returns the name whose containerEdits apply,
 * which is from the last directory that describes the device. */
static const struct cdi_name *list_names(struct report *r, size_t first)
{
    const struct cdi_name *best = &r->names[first];
    const struct cdi_name *source = best;

    for (size_t i = first; i < r->names_len; i++) {
        const struct cdi_name *n = &r->names[i];
        if (n->sum || n->first != first) {
            continue;
        }
        if (steadiness(n) > steadiness(best) ||
            (steadiness(n) == steadiness(best) && n->file->dir > best->file->dir)) {
            best = n;
        }
        if (n->file->dir > source->file->dir || steadiness(n) > steadiness(source)) {
            source = n;
        }
    }
    r->called[0] = best;
    r->called_len = 1;
    for (size_t i = first; i < r->names_len; i++) {
        const struct cdi_name *n = &r->names[i];
        if (!n->sum && n->first == first && n != best && !n->dropped) {
            r->called[r->called_len++] = n;
        }
    }
    for (size_t i = 0; i < r->names_len; i++) {
        const struct cdi_name *n = &r->names[i];
        if (n->sum && n->rival == NULL && !n->dropped && hardware_cdi_sum_has(n, best)) {
            r->called[r->called_len++] = n;
        }
    }
    return source;
}

/* Sets n->dropped if n is a group or an alias whose containerEdits have entries that the underlying
 * devices lack. A job that requests n gets only the entries of those devices. The name is kept if a
 * later directory overrides one of the devices. */
static void check_name(struct report *r, struct cdi_name *n,
                       const struct cdi_name *const source_of[HARDWARE_CDI_ALL_NAMES_MAX])
{
    const struct cdi_name *sources[HARDWARE_CDI_ALL_NAMES_MAX];
    size_t len = 0;

    for (size_t i = 0; i < r->names_len; i++) {
        const struct cdi_name *s = source_of[i];
        if (s == NULL || !(n->sum ? s->divided || hardware_cdi_sum_has(n, s) : n->first == i)) {
            continue;
        }
        if (s == n || s->file->dir > n->file->dir) {
            return;
        }
        sources[len++] = s;
    }
    const char *member =
        len != 0 && n->rival == NULL ? hardware_cdi_lacking(n, sources, len) : NULL;
    n->dropped = member != NULL;
    if (n->dropped) {
        add_problem(
            r, n->file,
            "the name '%s' is left out: it stands for '%s'%s, but differs in the field '%s'",
            n->name, sources[0]->name, len > 1 ? " and more" : "", member);
    }
}

static void check_names(struct report *r)
{
    const struct cdi_name *source_of[HARDWARE_CDI_ALL_NAMES_MAX] = { NULL };

    for (size_t i = 0; i < r->names_len; i++) {
        source_of[i] = !r->names[i].sum && r->names[i].first == i ? list_names(r, i) : NULL;
    }
    for (size_t i = 0; i < r->names_len; i++) {
        check_name(r, &r->names[i], source_of);
    }
}

/* Returns the name under which the current device appears in the list, or an empty string. */
static struct str listed_as(const struct report *r, struct str list, char separator)
{
    struct str item;
    while (str_split(&list, separator, &item)) {
        ptrdiff_t equals = str_find(item, '=');
        struct str name = str_trim(str_slice(item, (size_t)(equals + 1), SIZE_MAX));
        if (equals >= 0 && !str_eq(str_trim(str_slice(item, 0, (size_t)equals)), r->kind)) {
            continue;
        }
        for (size_t i = 0; i < r->called_len; i++) {
            if (str_eqs(name, r->called[i]->name)) {
                return name;
            }
        }
    }
    return STR("");
}

/* The first pass: records which device nodes each device uses, to find overlaps. */
static void note_card(struct report *r, size_t first)
{
    const struct cdi_name *source = list_names(r, first);
    struct cdi_card *card = hardware_cdi_cards_add(&r->cards, r->kind, source, &r->looks);

    memcpy(card->name, r->called[0]->name, sizeof card->name);
    card->listed_in = listed_as(r, r->kept, ',').n != 0         ? "devices.not"
                      : listed_as(r, r->unhealthy, '\n').n != 0 ? "devices.unhealthy"
                                                                : NULL;
}

/* Marks the device as unusable if a setting lists it or its card, if two files of one directory
 * define one of its names, or if it is a partitioned GPU. These reasons replace one found in the
 * CDI files or on the host, and the settings come first. */
static void decide_out(struct report *r, const struct cdi_card *card)
{
    struct err *out = &r->edits.out;
    const struct str kept = listed_as(r, r->kept, ',');
    const struct str unhealthy = listed_as(r, r->unhealthy, '\n');

    if (kept.n != 0) {
        (void)err_say(out, -EBUSY, "the setting devices.not excludes the device as '%.*s'",
                      STR_ARG(kept));
        return;
    }
    if (unhealthy.n != 0) {
        (void)err_say(out, -EIO, "devices.unhealthy lists the device as '%.*s'",
                      STR_ARG(unhealthy));
        return;
    }
    for (const struct cdi_card *c = r->cards.v; c < r->cards.v + r->cards.len; c++) {
        if (c->listed_in != NULL && hardware_cdi_cards_overlap(card, c)) {
            (void)err_say(out, -EBUSY, "%s lists the same card under another name, '%.*s=%s'",
                          c->listed_in, STR_ARG(c->kind), c->name);
            return;
        }
    }
    for (size_t i = 0; i < r->called_len; i++) {
        const struct cdi_name *n = r->called[i];
        if (n->rival != NULL) {
            (void)err_say(out, -EEXIST,
                          "two CDI files in one directory define the device '%s': %s and %s",
                          n->name, n->file->path, n->rival->path);
            return;
        }
    }
    if (r->called[0]->divided) {
        (void)err_say(out, -EBUSY, "the card is partitioned, so runs get its partitions instead");
    }
}

/* Writes a message as a JSON member, with control characters replaced by '?', because messages
 * quote the CDI files and end up in terminals and logs. */
static void write_sentence(struct json_w *w, const char *key, const char *text)
{
    char shown[ERR_TEXT_MAX];
    size_t len = strnlen(text, sizeof shown);

    for (size_t i = 0; i < len; i++) {
        shown[i] = text[i];
        if (str_has_control((struct str){ text + i, 1 })) {
            shown[i] = '?';
        }
    }
    json_kv_str(w, key, (struct str){ shown, len });
}

static void write_flag(struct json_w *w, const char *key, bool set)
{
    if (set) {
        json_kv_bool(w, key, true);
    }
}

static void write_pairs(struct json_w *w, const char *key, const char *from,
                        const struct cdi_pair *pairs, size_t len)
{
    json_kv_arr(w, key);
    for (size_t i = 0; i < len; i++) {
        json_w_obj(w);
        json_kv_cstr(w, from, pairs[i].from);
        json_kv_cstr(w, "at", pairs[i].at);
        write_flag(w, "no_read", pairs[i].no_read);
        write_flag(w, "no_write", pairs[i].no_write);
        write_flag(w, "no_exec", pairs[i].no_exec);
        write_flag(w, "recursive", pairs[i].recursive);
        json_w_end(w);
    }
    json_w_end(w);
}

static void write_edits(struct json_w *w, const struct cdi_edits *d)
{
    if (d->out.code != 0) {
        write_sentence(w, "out", d->out.text);
    }
    write_pairs(w, "nodes", "host", d->nodes, d->nodes_len);
    write_pairs(w, "mounts", "host", d->mounts, d->mounts_len);
    write_pairs(w, "links", "target", d->links, d->links_len);
    write_pairs(w, "libraries", "target", d->libraries, d->libraries_len);
    json_kv_arr(w, "env");
    for (size_t i = 0; i < d->env_len; i++) {
        json_w_str(w, d->env[i]);
    }
    json_w_end(w);
    json_kv_arr(w, "folders");
    for (size_t i = 0; i < d->folders_len; i++) {
        json_w_cstr(w, d->folders[i]);
    }
    json_w_end(w);
    if (d->driver_major != 0) {
        json_kv_obj(w, "cuda_compat");
        json_kv_cstr(w, "folder", d->compat);
        json_kv_u64(w, "driver_major", d->driver_major);
        json_w_end(w);
    }
    write_flag(w, "egl_profile", d->egl_profile);
    if (d->warning != NULL) {
        json_kv_cstr(w, "warning", d->warning);
    }
}

static void write_overlaps(const struct report *r, const struct cdi_card *card)
{
    json_kv_arr(r->w, "overlaps");
    for (const struct cdi_card *c = r->cards.v; c < r->cards.v + r->cards.len; c++) {
        if (hardware_cdi_cards_overlap(card, c)) {
            char id[2 * CDI_NAME_CAP];
            (void)snprintf(id, sizeof id, "%.*s=%s", STR_ARG(c->kind), c->name);
            json_w_cstr(r->w, id);
        }
    }
    json_w_end(r->w);
}

static void write_device(struct report *r, size_t first)
{
    const struct cdi_card *card = &r->cards.v[r->devices_len];
    const struct cdi_name *source = list_names(r, first);
    const char *name = r->called[0]->name;

    hardware_cdi_edits(source, &r->looks, &r->edits);
    decide_out(r, card);
    if (r->edits.over.code != 0) {
        add_problem(r, source->file, "the device '%s' %s", name, r->edits.over.text);
    }
    if (r->called_len > HARDWARE_CDI_NAMES_MAX) {
        add_problem(r, source->file,
                    "the device '%s' has more than %d names; '%s' and the rest are left out", name,
                    HARDWARE_CDI_NAMES_MAX, r->called[HARDWARE_CDI_NAMES_MAX]->name);
        r->called_len = HARDWARE_CDI_NAMES_MAX;
    }
    json_w_obj(r->w);
    json_kv_str(r->w, "kind", r->kind);
    json_kv_arr(r->w, "names");
    for (size_t i = 0; i < r->called_len; i++) {
        json_w_cstr(r->w, r->called[i]->name);
    }
    json_w_end(r->w);
    write_overlaps(r, card);
    write_edits(r->w, &r->edits);
    json_w_end(r->w);
}

/* ---- all devices ---- */

static void visit_kind(struct report *r, void (*visit)(struct report *r, size_t first))
{
    hardware_cdi_count(r->names, r->names_len, &r->looks);

    check_names(r);
    for (size_t i = 0; i < r->names_len; i++) {
        const struct cdi_name *n = &r->names[i];
        if (n->rival != NULL) {
            add_problem(r, n->rival, "%s has the name '%s' too; remove one of the two",
                        n->file->path, n->name);
        }
        if (n->sum || n->first != i) {
            continue;
        }
        if (r->devices_len == HARDWARE_CDI_DEVICES_MAX) {
            add_problem(r, n->file,
                        "there are more than %d devices; '%s' and the rest are left out",
                        HARDWARE_CDI_DEVICES_MAX, n->name);
            break;
        }
        visit(r, i);
        r->devices_len++;
    }
    for (size_t i = 0; i < r->names_len; i++) {
        r->names[i].nodes = mem_free(r->names[i].nodes);
    }
}

static void visit_devices(struct report *r, void (*visit)(struct report *r, size_t first))
{
    size_t kinds = 0;

    r->kind = STR("");
    r->devices_len = r->all_names_len = 0;
    while (next_kind(r)) {
        r->names_len = 0;
        for (size_t i = 0; i < r->c->len; i++) {
            if (!str_eq(kind_of(r, i), r->kind)) {
                continue;
            }
            if (kinds < HARDWARE_CDI_KINDS_MAX) {
                add_names(r, &r->c->texts[i], json_root(r->docs[i]));
            } else {
                add_problem(r, &r->c->texts[i], "there are more than %d kinds; '%.*s' is left out",
                            HARDWARE_CDI_KINDS_MAX, STR_ARG(r->kind));
            }
        }
        kinds += r->names_len != 0 ? 1 : 0;
        visit_kind(r, visit);
    }
}

static void write_devices(struct report *r)
{
    const size_t problems_len = r->problems_len;
    visit_devices(r, note_card);

    r->problems_len = problems_len; /* The second pass finds the same problems again. */
    hardware_cdi_cards_settle(&r->cards);
    json_kv_arr(r->w, "devices");
    visit_devices(r, write_device);
    json_w_end(r->w);
}

static void write_problems(const struct report *r)
{
    json_kv_arr(r->w, "device_problems");
    for (size_t i = 0; i < r->problems_len; i++) {
        json_w_obj(r->w);
        write_sentence(r->w, "file", r->problems[i].file);
        write_sentence(r->w, "why", r->problems[i].why);
        json_w_end(r->w);
    }
    json_w_end(r->w);
}

int hardware_cdi_report(const struct hardware_cdi *c, const struct hardware_cdi_host *host,
                        struct str unhealthy, const char *kept, struct json_w *w, struct err *e)
{
    AUTO_MEM struct report *r = mem_zalloc(sizeof *r);
    r->c = c;
    r->unhealthy = unhealthy;
    r->kept = str_of(kept);
    r->w = w;
    hardware_cdi_lookups_init(&r->looks, host);
    parse_files(r);
    write_devices(r);
    write_problems(r);
    int rc = buf_error(w->out);
    hardware_cdi_lookups_release(&r->looks);
    for (size_t i = 0; i < c->len; i++) {
        json_free(r->docs[i]);
    }
    return rc != 0 ? err_set(e, rc, "cannot list the CDI devices") : 0;
}
