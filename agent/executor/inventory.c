/* The inventory of disk and devices: its contents, reservations, and learning from ended runs. */
#include <stdio.h>

#include "agent/executor/inventory_internal.h"
#include "agent/telemetry/diskstats.h"
#include "common/insist.h"
#include "common/mem.h"

enum { REST_MS = 10 * 60 * 1000 };

struct inventory *inventory_new(void)
{
    return mem_zalloc(sizeof(struct inventory));
}

struct inventory *inventory_free(struct inventory *s)
{
    if (s != NULL) {
        json_free(s->inventory);
    }
    return mem_free(s);
}

const struct json_doc *inventory_document(const struct inventory *s)
{
    return s->inventory;
}

const struct json *inventory_part(const struct inventory *s, const char *key)
{
    return s->inventory != NULL ? json_get(json_root(s->inventory), key) : NULL;
}

const struct json *inventory_first_cache(const struct inventory *s)
{
    return json_first(inventory_part(s, "caches"), "list");
}

/* ---- devices ---- */

struct str inventory_unit_kind(const struct unit *u)
{
    return str_slice(str_of(u->id), 0, (size_t)str_find(str_of(u->id), '='));
}

bool inventory_unit_is_usable(const struct unit *u)
{
    return u->device != NULL && json_get(u->device, "out") == NULL && u->rest_until_ms == 0;
}

bool inventory_unit_has_name(const struct unit *u, struct str name)
{
    bool has = str_eqs(name, "all");
    struct str its;

    for (const struct json *v = json_first(u->device, "names"); !has && v != NULL; v = v->next) {
        has = json_str(v, &its) && str_eq(its, name);
    }
    return has;
}

static bool same_card(const struct inventory *s, size_t a, size_t b)
{
    return a == b || s->units[a].overlaps[b] || s->units[b].overlaps[a];
}

bool inventory_unit_is_taken(const struct inventory *s, const struct unit *u)
{
    for (size_t i = 0; i < s->units_len; i++) {
        if (s->units[i].holds != 0 && same_card(s, i, (size_t)(u - s->units))) {
            return true;
        }
    }
    return false;
}

/* Returns the index of the device with this id, or units_len if there is none. */
static size_t index_of(const struct inventory *s, struct str id)
{
    size_t i = 0;

    while (i < s->units_len && !str_eqs(id, s->units[i].id)) {
        i++;
    }
    return i;
}

bool inventory_devices_overlap(const struct inventory *s, struct str devices, struct str others)
{
    for (struct str one; str_split(&devices, ',', &one);) {
        const size_t a = index_of(s, one);
        for (struct str rest = others, other; str_split(&rest, ',', &other);) {
            const size_t b = index_of(s, other);
            if (a < s->units_len && b < s->units_len ? same_card(s, a, b) : str_eq(one, other)) {
                return true;
            }
        }
    }
    return false;
}

/* Finds or creates the entry of the device with this id. Returns NULL if there are too many. */
static struct unit *unit_of(struct inventory *s, struct str id)
{
    const size_t i = index_of(s, id);
    if (i < s->units_len) {
        return &s->units[i];
    }
    struct unit u = { .holds = 0 };
    if (s->units_len == UNITS_MAX || str_copy(u.id, sizeof u.id, id) != 0) {
        return NULL;
    }
    s->units[s->units_len] = u;
    return &s->units[s->units_len++];
}

/* ---- counting ---- */

static struct inventory_kind *kind_of(struct inventory_counts *c, struct str name)
{
    for (size_t i = 0; i < c->kinds_len; i++) {
        if (str_eq(c->kinds[i].name, name)) {
            return &c->kinds[i];
        }
    }
    if (c->kinds_len == NEEDS_KINDS_MAX) {
        return NULL;
    }
    c->kinds[c->kinds_len].name = name;
    return &c->kinds[c->kinds_len++];
}

/* Counts disk space, cache sizes, and devices by kind. Unused caches are evicted when a run needs
 * the disk space, so only caches in use count as reserved. */
void inventory_count(const struct inventory *s, struct inventory_counts *ret)
{
    *ret = (struct inventory_counts){ .disk_bytes = json_count(inventory_part(s, "disk"), "bytes"),
                                      .disk_held_bytes = s->disk_held_bytes };
    for (const struct json *c = inventory_first_cache(s); c != NULL; c = c->next) {
        const bool in_use = json_flag(c, "in_use");
        ret->cache_bytes += json_count(c, "bytes");
        ret->disk_held_bytes += in_use ? json_count(c, "bytes") : 0;
    }
    for (const struct unit *u = s->units; u < s->units + s->units_len; u++) {
        struct inventory_kind *k = u->device != NULL ? kind_of(ret, inventory_unit_kind(u)) : NULL;
        if (k != NULL) {
            k->all++;
            k->usable += inventory_unit_is_usable(u) ? 1 : 0;
            k->free += inventory_unit_is_usable(u) && !inventory_unit_is_taken(s, u) ? 1 : 0;
        }
    }
}

static void recount(struct inventory *s)
{
    struct inventory_counts c;

    inventory_count(s, &c);
    s->free.disk_bytes = c.disk_bytes > c.disk_held_bytes ? c.disk_bytes - c.disk_held_bytes : 0;
    s->free.kinds_len = c.kinds_len;
    for (size_t i = 0; i < c.kinds_len; i++) {
        s->free.kinds[i].hash = route_kind_hash(c.kinds[i].name);
        s->free.kinds[i].free = c.kinds[i].free;
    }
}

const struct route_stock *inventory_free_now(const struct inventory *s)
{
    return &s->free;
}

/* Prepares the device list for a new inventory document: unlinks all devices from the old one, and
 * drops those that it did not list either, unless they are in use. A device in use keeps its
 * `overlaps`, because the CDI (Container Device Interface) file that describes it may be removed
 * while the run lives. */
static void forget_devices(struct inventory *s)
{
    size_t from[UNITS_MAX];
    size_t kept = 0;

    for (size_t i = 0; i < s->units_len; i++) {
        if (s->units[i].device != NULL || s->units[i].holds != 0 || s->units[i].workers != 0) {
            from[kept++] = i;
        }
    }
    for (size_t i = 0; i < kept; i++) {
        struct unit *u = memmove(&s->units[i], &s->units[from[i]], sizeof *u);
        const bool open = u->holds != 0 || u->workers != 0;
        u->device = NULL;
        for (size_t k = 0; k < s->units_len; k++) {
            u->overlaps[k] = open && k < kept && u->overlaps[from[k]];
        }
    }
    s->units_len = kept;
}

static void read_overlaps(struct inventory *s)
{
    for (struct unit *u = s->units; u < s->units + s->units_len; u++) {
        struct str id;
        for (const struct json *v = json_first(u->device, "overlaps"); json_str(v, &id);
             v = v->next) {
            const size_t i = index_of(s, id);
            if (i < s->units_len) {
                u->overlaps[i] = true;
            }
        }
    }
}

void inventory_set(struct inventory *s, struct json_doc *inventory)
{
    forget_devices(s);
    json_free(s->inventory);
    s->inventory = inventory;
    for (const struct json *d = json_at(inventory_part(s, "devices"), 0); d != NULL; d = d->next) {
        char id[2 * NEEDS_NAME_CAP];
        struct str name = { NULL, 0 };
        (void)json_str(json_first(d, "names"), &name);
        (void)snprintf(id, sizeof id, "%.63s=%.*s", json_text(d, "kind"),
                       STR_ARG(str_slice(name, 0, STR_NAME_MAX)));
        struct unit *u = unit_of(s, str_of(id));
        if (u != NULL) {
            u->device = d;
        }
    }
    read_overlaps(s);
    recount(s);
}

/* ---- reservations ---- */

static bool is_of(const struct unit *u, const struct needs_device *d)
{
    return inventory_unit_is_usable(u) && str_eqs(inventory_unit_kind(u), d->kind);
}

/* Returns true if device a suits the job better than b. Best is a device that the job's own worker
 * has open, perhaps with a model loaded; then one without a worker. Another job's worker would have
 * to be stopped. */
static bool is_better(const struct unit *a, const struct unit *b, struct str job)
{
    const int rank_a = a->workers == 0 ? 1 : str_eqs(job, a->worker_job) ? 0 : 2;
    const int rank_b = b->workers == 0 ? 1 : str_eqs(job, b->worker_job) ? 0 : 2;

    if (rank_a != rank_b) {
        return rank_a < rank_b;
    }
    return rank_a == 0 ? a->used > b->used : a->used < b->used;
}

static bool choose_any(const struct inventory *s, const struct needs_device *d, struct str job,
                       bool chosen[UNITS_MAX])
{
    for (uint32_t n = 0; n < d->count; n++) {
        const struct unit *best = NULL;
        for (size_t i = 0; i < s->units_len; i++) {
            const struct unit *u = &s->units[i];
            if (is_of(u, d) && !chosen[i] && !inventory_unit_is_taken(s, u) &&
                (best == NULL || is_better(u, best, job))) {
                best = u;
            }
        }
        if (best == NULL) {
            return false;
        }
        chosen[best - s->units] = true;
    }
    return true;
}

static bool choose_named(const struct inventory *s, const struct needs_device *d,
                         bool chosen[UNITS_MAX])
{
    struct str rest = str_of(d->names);
    struct str name;

    while (str_split(&rest, ',', &name)) {
        bool any = false;
        for (size_t i = 0; i < s->units_len; i++) {
            if (is_of(&s->units[i], d) && inventory_unit_has_name(&s->units[i], name)) {
                if (inventory_unit_is_taken(s, &s->units[i])) {
                    return false;
                }
                any = chosen[i] = true;
            }
        }
        if (!any) {
            return false;
        }
    }
    return true;
}

size_t inventory_choose(const struct inventory *s, const struct needs *n, struct str job,
                        struct buf *ret)
{
    bool chosen[UNITS_MAX] = { false };

    for (size_t i = 0; n != NULL && i < n->devices_len; i++) {
        if (!choose_any(s, &n->devices[i], job, chosen) ||
            !choose_named(s, &n->devices[i], chosen)) {
            return i + 1;
        }
    }
    for (size_t i = 0; ret != NULL && i < s->units_len; i++) {
        if (chosen[i]) {
            (void)buf_addf(ret, "%s%s", ret->len != 0 ? "," : "", s->units[i].id);
        }
    }
    return 0;
}

void inventory_worker(struct inventory *s, struct str devices, struct str job, bool has)
{
    struct str id;

    while (str_split(&devices, ',', &id)) {
        struct unit *u = unit_of(s, id);
        if (u != NULL && has) {
            u->workers++;
            (void)str_copy(u->worker_job, sizeof u->worker_job, job);
        } else if (u != NULL && u->workers != 0) {
            u->workers--;
        }
    }
}

void inventory_hold(struct inventory *s, uint64_t disk_bytes, struct str devices)
{
    struct str id;

    s->disk_held_bytes += disk_bytes;
    while (str_split(&devices, ',', &id)) {
        struct unit *u = unit_of(s, id);
        if (u != NULL) {
            u->holds++;
        }
    }
    recount(s);
}

void inventory_release(struct inventory *s, uint64_t disk_bytes, struct str devices)
{
    struct str id;

    INSIST(s->disk_held_bytes >= disk_bytes);
    s->disk_held_bytes -= disk_bytes;
    while (str_split(&devices, ',', &id)) {
        struct unit *u = unit_of(s, id);
        if (u != NULL && u->holds != 0) {
            u->holds--;
            u->used = ++s->clock;
        }
    }
    recount(s);
}

/* ---- learning ---- */

/* Records that a run of the job failed on the device. Returns true if this is the third different
 * job in a row, so that a single broken job cannot suspend a device. */
static bool unit_failed(struct unit *u, const char *job)
{
    for (unsigned i = 0; i < u->failed_len; i++) {
        if (strcmp(u->failed[i], job) == 0) {
            return false;
        }
    }
    if (u->failed_len == ARRAY_LEN(u->failed)) {
        return true;
    }
    (void)str_copy(u->failed[u->failed_len++], NEEDS_NAME_CAP, str_of(job));
    return false;
}

bool inventory_learn_devices(struct inventory *s, struct str devices, const char *job, bool failed,
                             uint64_t now_ms, struct buf *resting)
{
    bool changed = false;
    struct str id;

    while (str_split(&devices, ',', &id)) {
        struct unit *u = unit_of(s, id);
        if (u != NULL && failed && unit_failed(u, job)) {
            (void)buf_addf(resting, "%s%s", changed ? ", " : "", u->id);
            u->rest_until_ms = now_ms + REST_MS;
            u->failed_len = 0;
            changed = true;
        } else if (u != NULL && !failed) {
            u->failed_len = 0;
        }
    }
    recount(s);
    return changed;
}

bool inventory_wake(struct inventory *s, uint64_t now_ms)
{
    bool changed = false;

    for (struct unit *u = s->units; u < s->units + s->units_len; u++) {
        if (u->rest_until_ms != 0 && now_ms >= u->rest_until_ms) {
            u->rest_until_ms = 0;
            changed = true;
        }
    }
    if (changed) {
        recount(s);
    }
    return changed;
}

/* Sets *reported to `now` and returns true if they differ by more than a quarter. Smaller changes
 * are ignored, because every changed fact is sent to all nodes. */
static bool retell(uint64_t *reported, uint64_t now)
{
    const bool off = now > *reported + *reported / 4 || now < *reported - *reported / 4;

    *reported = off ? now : *reported;
    return off;
}

const struct lesson *inventory_lesson(const struct inventory *s, struct str job)
{
    for (size_t i = 0; i < s->lessons_len; i++) {
        if (str_eqs(job, s->lessons[i].job)) {
            return &s->lessons[i];
        }
    }
    return NULL;
}

/* Finds or creates the record of how much time the job's caches save. When the array is full,
 * records are overwritten in turn. */
static struct lesson *lesson_of(struct inventory *s, struct str job)
{
    const struct lesson *known = inventory_lesson(s, job);

    if (known != NULL) {
        return &s->lessons[known - s->lessons];
    }
    struct lesson *l =
        &s->lessons[s->lessons_len < LESSONS_MAX ? s->lessons_len++ : ++s->clock % LESSONS_MAX];
    *l = (struct lesson){ .measured = false };
    (void)str_copy(l->job, sizeof l->job, job);
    return l;
}

bool inventory_learn_caches(struct inventory *s, struct str job, bool made, uint64_t elapsed_us)
{
    struct lesson *l = lesson_of(s, job);

    if (made) {
        l->cold_us = elapsed_us;
        return false;
    }
    if (elapsed_us == 0) {
        return false;
    }
    if (l->cold_us == 0) { /* the run that filled the caches failed, or ran before a restart */
        l->cold_us = l->measured ? elapsed_us + l->saved_ms * 1000 : elapsed_us;
        return false;
    }
    l->warm_us = l->warm_us == 0 ? elapsed_us : l->warm_us - l->warm_us / 4 + elapsed_us / 4;
    const bool first = !l->measured;
    l->measured = true;
    return retell(&l->saved_ms, l->cold_us > l->warm_us ? (l->cold_us - l->warm_us) / 1000 : 0) ||
           first;
}

void inventory_recall(struct inventory *s, const struct route_fact *fact)
{
    uint64_t value;

    if (str_starts(fact->name, ROUTE_FACT_VOLUME_ID) && s->recalled_len < VOLUME_COUNT_MAX) {
        const size_t at = s->recalled_len++;
        (void)str_copy(s->recalled[at].name, sizeof s->recalled[at].name, fact->name);
        (void)str_copy(s->recalled[at].value, sizeof s->recalled[at].value, fact->value);
    }
    if (str_u64_in(fact->value, 0, UINT32_MAX, &value) != 0) {
        return;
    }
    if (str_starts(fact->name, ROUTE_FACT_CACHE)) {
        struct lesson *l = lesson_of(s, str_slice(fact->name, strlen(ROUTE_FACT_CACHE), SIZE_MAX));
        l->saved_ms = value;
        l->measured = true;
    }
}

uint64_t inventory_find_block_device(const struct inventory *s, const struct needs *n)
{
    uint64_t found = 0;

    for (size_t i = 0; n != NULL && i < n->mounts_len; i++) {
        const struct json *v = json_at(inventory_part(s, "volumes"), 0);
        while (v != NULL && strcmp(json_text(v, "name"), n->mounts[i].name) != 0) {
            v = v->next;
        }
        if (v == NULL || n->mounts[i].cache_bytes != 0) {
            continue;
        }
        const uint64_t device = DISKSTATS_DEVICE(json_count(v, "major"), json_count(v, "minor"));
        if (json_count(v, "major") == 0 || (found != 0 && found != device)) {
            return 0;
        }
        found = device;
    }
    return found;
}
