/* Judges and scores a node's disk, volumes, caches and devices for a run (data.h). */
#include "agent/routing/data.h"

#include <stdio.h>

enum {
    CACHE_GUESS_US = 1000000, /* assumed saving of a cache until a run has measured it */
    /* The penalty for placing a run that needs no devices on a node that has some, where it may
     * delay runs that need them: DEVICES_US plus 1 / DEVICES_PART of the run's time. */
    DEVICES_US = 5000,
    DEVICES_PART = 10,
    FACT_NAME_CAP = 16 + 2 * NEEDS_NAME_CAP,
};

uint32_t route_kind_hash(struct str kind)
{
    uint32_t h = 0x811c9dc5; /* FNV-1a */

    for (size_t i = 0; i < kind.n; i++) {
        h = (h ^ (uint8_t)kind.p[i]) * 0x01000193;
    }
    return h;
}

static uint32_t inventory_free(const struct route_stock *s, uint32_t kind)
{
    for (size_t i = 0; i < s->kinds_len; i++) {
        if (s->kinds[i].hash == kind) {
            return s->kinds[i].free;
        }
    }
    return 0;
}

bool route_stock_grew(const struct route_stock *before, const struct route_stock *now)
{
    bool grew = now->disk_bytes > before->disk_bytes;

    for (size_t i = 0; i < now->kinds_len; i++) {
        grew = grew || now->kinds[i].free > inventory_free(before, now->kinds[i].hash);
    }
    return grew;
}

/* Returns the value of the node's published fact (data.h) named PREFIX + NAME, or PREFIX + NAME +
 * "/" + PART; empty if the node has no such fact. */
static struct str fact_of(const struct route_candidate *c, const char *prefix, struct str name,
                          struct str part)
{
    char whole[FACT_NAME_CAP];

    (void)snprintf(whole, sizeof whole, "%s%.*s%s%.*s", prefix, STR_ARG(name),
                   part.n != 0 ? "/" : "", STR_ARG(part));
    for (size_t i = 0; i < c->facts_len; i++) {
        if (str_eqs(c->facts[i].name, whole)) {
            return c->facts[i].value;
        }
    }
    return STR("");
}

/* ---- what a node lacks ---- */

static bool has_volume(const struct route_candidate *c, struct str name, struct str job)
{
    const struct str jobs = fact_of(c, ROUTE_FACT_VOLUME_JOBS, name, STR(""));

    return fact_of(c, ROUTE_FACT_VOLUME, name, STR("")).n != 0 &&
           (jobs.n == 0 || (job.n != 0 && str_matches(job, jobs)));
}

/* Returns the least number of the node's devices that the run would take, or 0 if the node cannot
 * satisfy the request. It is a lower bound, because two names may refer to the same device. */
static uint64_t devices_taken(const struct route_candidate *c, const struct needs_device *d)
{
    struct str rest = str_of(d->names);
    struct str name;
    uint64_t usable = 0;
    uint64_t taken = d->count;

    (void)str_u64(fact_of(c, ROUTE_FACT_DEVICE, str_of(d->kind), STR("")), &usable);
    while (str_split(&rest, ',', &name)) {
        uint64_t n = usable;
        if (!str_eqs(name, "all") &&
            str_u64(fact_of(c, ROUTE_FACT_DEVICE, str_of(d->kind), name), &n) != 0) {
            return 0;
        }
        taken = n > taken ? n : taken;
    }
    return taken <= usable ? taken : 0;
}

static void lacks(struct route_verdict *v, enum route_verdict_kind kind, size_t index)
{
    v->kind = kind;
    v->require_index = index;
}

/* Records in *v which disk space, volume or device the node lacks for the run. If it lacks several,
 * the verdict names the one that will take longest to become available. */
void route_data_judge(const struct route_request *req, const struct route_candidate *c,
                      struct route_verdict *v)
{
    static const struct needs nothing;
    const struct needs *n = req->needs != NULL ? req->needs : &nothing;
    size_t missing = 0;

    if (c->stock != NULL && req->disk_bytes > c->stock->disk_bytes) {
        lacks(v, ROUTE_DISK_TAKEN, 0);
    }
    for (size_t i = 0; i < n->devices_len; i++) {
        const uint64_t taken = devices_taken(c, &n->devices[i]);
        const uint32_t kind = route_kind_hash(str_of(n->devices[i].kind));
        missing = taken == 0 ? i + 1 : missing;
        if (c->devices_taken == i + 1 ||
            (c->stock != NULL && taken > inventory_free(c->stock, kind))) {
            lacks(v, ROUTE_DEVICE_TAKEN, i);
        }
    }
    if (missing != 0) {
        lacks(v, ROUTE_NO_DEVICE, missing - 1);
    }
    for (size_t i = 0; i < n->mounts_len; i++) {
        const struct needs_mount *m = &n->mounts[i];
        const bool there = m->cache_bytes != 0 || has_volume(c, str_of(m->name), req->job);
        v->preferred += there && m->optional ? 1 : 0;
        if (!there && !m->optional) {
            lacks(v, ROUTE_NO_VOLUME, i);
        }
    }
    if (req->differing_mount != 0) {
        lacks(v, ROUTE_NO_VOLUME, req->differing_mount - 1);
    }
    if (req->disk_bytes > c->disk_bytes) {
        lacks(v, ROUTE_TOO_MUCH_DISK, 0);
    }
}

bool route_data_lack(const struct route_request *req, const struct route_verdict *v,
                     char dst[ROUTE_LACK_CAP])
{
    char size[24];

    if (v->kind == ROUTE_TOO_MUCH_DISK || v->kind == ROUTE_DISK_TAKEN) {
        (void)snprintf(dst, ROUTE_LACK_CAP, "has no %s of disk %s",
                       str_fmt_size(size, sizeof size, req->disk_bytes),
                       v->kind == ROUTE_DISK_TAKEN ? "free" : "for runs");
    } else if (v->kind == ROUTE_NO_VOLUME && req->differing_mount != 0) {
        (void)snprintf(dst, ROUTE_LACK_CAP,
                       "has no volume '%s' that is the same directory on all nodes: name a node, "
                       "or see 'agent status'",
                       req->needs->mounts[v->require_index].name);
    } else if (v->kind == ROUTE_NO_VOLUME) {
        (void)snprintf(dst, ROUTE_LACK_CAP, "has no volume '%s'",
                       req->needs->mounts[v->require_index].name);
    } else if (v->kind == ROUTE_NO_DEVICE || v->kind == ROUTE_DEVICE_TAKEN) {
        const struct needs_device *d = &req->needs->devices[v->require_index];
        size[0] = '\0';
        if (d->count > 1) {
            (void)snprintf(size, sizeof size, "%u ", d->count);
        }
        (void)snprintf(dst, ROUTE_LACK_CAP, "has no %s%s%s%s%.100s", size,
                       v->kind == ROUTE_DEVICE_TAKEN ? "free " : "", d->kind,
                       d->count == 0 ? "=" : "", d->names);
    } else {
        return false;
    }
    return true;
}

/* ---- a disk that nobody declared ---- */

uint64_t route_get_learned_disk_max(uint64_t node_bytes)
{
    return node_bytes / 2 / NEEDS_DISK_MIN * NEEDS_DISK_MIN;
}

void route_reserve_learned_disk(struct route_request *req, const struct route_candidate *c,
                                size_t n)
{
    uint64_t bytes = 0;

    if (req->disk_learned_bytes == 0) {
        return;
    }
    req->disk_bytes = 0;
    for (size_t i = 0; i < n; i++) {
        const uint64_t most = route_get_learned_disk_max(c[i].disk_bytes);
        bytes = most > bytes && route_could_take(req, &c[i]) ? most : bytes;
    }
    bytes = bytes < req->disk_learned_bytes ? bytes : req->disk_learned_bytes;
    bytes = bytes < req->disk_max_bytes ? bytes : req->disk_max_bytes;
    req->disk_bytes = req->turn.disk_bytes = bytes > req->disk_default_bytes ? bytes : 0;
}

/* ---- the cost of a run's data on a node ---- */

/* Marks each candidate's caches as warm or cold. Returns the most time that the job's caches save
 * on any node, or 0 if no node has them. */
static uint64_t mark_caches(const struct route_request *req, const struct route_candidate *c,
                            size_t n, struct route_verdict *v)
{
    uint64_t most_us = 0;

    for (size_t i = 0; i < n; i++) {
        const struct str saved = fact_of(&c[i], ROUTE_FACT_CACHE, req->job, STR(""));
        uint64_t ms = CACHE_GUESS_US / 1000;
        v[i].cache = saved.n != 0 ? ROUTE_CACHES_WARM : ROUTE_CACHES_COLD;
        (void)str_u64_in(saved, 0, UINT32_MAX, &ms);
        most_us = saved.n != 0 && ms * 1000 > most_us ? ms * 1000 : most_us;
    }
    return most_us;
}

/* Sets each candidate's data_us, the time that cold caches and the use of a node with devices add
 * to its score. */
void route_data_weigh(const struct route_request *req, const struct route_candidate *c, size_t n,
                      struct route_verdict *v)
{
    const bool has_cache = needs_has_cache(req->needs);
    const uint64_t cache_us = has_cache ? mark_caches(req, c, n, v) : 0;
    bool spare_devices = false;

    for (size_t i = 0; i < n; i++) {
        spare_devices = spare_devices || (route_is_scored(&v[i]) && !c[i].has_devices);
    }
    for (size_t i = 0; i < n; i++) {
        if (!route_is_scored(&v[i])) {
            continue;
        }
        v[i].data_us = v[i].cache == ROUTE_CACHES_COLD ? cache_us : 0;
        if (spare_devices && c[i].has_devices) { /* never true for a run that needs devices */
            v[i].data_us += DEVICES_US + c[i].learned.mean_us / DEVICES_PART;
        }
    }
}
