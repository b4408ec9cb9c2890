/*
 * Scans images to find out which CPU features their programs need. The result is called "facts".
 *
 *   an image is pushed, or a run needs it ─> the launcher's confined children unpack its layers and
 *   leave an index of each ─> the indexes are read on a pool thread ─> the facts are kept in
 *   memory, in db/programs and in the image's rows of the table ─> placement uses them
 *
 * A run waits a limited time for the scan of its image. Facts that are still unknown then exclude
 * no node, and the executor checks again before the start: a run that cannot run there is placed
 * anew. A scanned image is unpacked, so it counts as warm.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/base/files.h"
#include "agent/supply/uv_supply_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { NOTE_MAX = 8 * 1024, PROGRAMS_MAX = 4096, PEER_MS = 3000 };

struct supply_programs {
    struct list known;      /* struct entry: the oldest first */
    struct map digests;     /* the same entries, by digest */
    struct list waits;      /* struct supply_wait */
    struct digest scanning; /* while busy: the image that is being scanned without a run */
    bool busy;
};

struct entry {
    struct list link;
    struct digest digest; /* the map's key */
    bool own;             /* scanned on this node, so it has a file in db/programs */
    struct image_programs facts;
};

static struct str digest_key(const struct digest *d)
{
    return (struct str){ (const char *)d, sizeof(*d) };
}

/* Returns a copy of the digest with its unused bytes zeroed, because the whole struct is the map's
 * key. */
static struct digest clean(const struct digest *d)
{
    struct digest c;

    memset(&c, 0, sizeof(c));
    c.algo = d->algo;
    memcpy(c.b, d->b, digest_len(d->algo));
    return c;
}

static void forget(struct node *n, struct entry *p)
{
    char hex[DIGEST_TEXT_CAP];

    (void)map_remove(&n->supply->programs->digests, digest_key(&p->digest));
    list_remove(&p->link);
    if (p->own && !n->closing) {
        files_remove(n->dirs.programs, digest_hex(&p->digest, hex));
    }
    mem_free(p);
}

static void put(struct node *n, const struct digest *d, const struct image_programs *facts,
                bool own)
{
    struct digest key = clean(d);
    struct entry *p = map_get(&n->supply->programs->digests, digest_key(&key));

    if (p == NULL) {
        if (n->supply->programs->digests.len >= PROGRAMS_MAX) {
            forget(n, LIST_ITEM(n->supply->programs->known.next, struct entry, link));
        }
        p = mem_zalloc(sizeof(*p));
        p->digest = key;
        list_push_back(&n->supply->programs->known, &p->link);
        if (map_add(&n->supply->programs->digests, digest_key(&p->digest), p) != 0) {
            list_remove(&p->link);
            mem_free(p);
            return;
        }
    }
    p->own = p->own || own;
    p->facts = *facts;
}

/* ---- loading db/programs ---- */

static void note_came(void *arg, const char *name, struct str text)
{
    struct node *n = arg;
    AUTO_JSON struct json_doc *doc = NULL;
    struct image_programs facts;
    struct digest d;
    char full[DIGEST_TEXT_CAP + 8];

    (void)snprintf(full, sizeof(full), "%s:%s", strlen(name) == 64 ? "sha256" : "sha512", name);
    if (digest_parse(str_of(full), &d, NULL) != 0 ||
        json_parse(text.p, text.n, NULL, &doc, NULL) != 0 ||
        image_programs_parse(json_root(doc), &facts, NULL) != 0 ||
        n->supply->programs->digests.len >= PROGRAMS_MAX) {
        files_remove(n->dirs.programs, name);
        return;
    }
    put(n, &d, &facts, true);
}

int supply_programs_start(struct node *n, struct err *e)
{
    struct supply_programs *v = mem_zalloc(sizeof *v);

    n->supply->programs = v;
    list_init(&v->known);
    list_init(&v->waits);
    map_init(&v->digests, PROGRAMS_MAX + 1, sys_random_u64(), sys_random_u64());
    int rc = files_each(n->dirs.programs, note_came, n);
    return rc != 0 ? err_set(e, rc, "cannot read db/programs, the saved scans of images") : 0;
}

void supply_programs_free(struct node *n)
{
    struct supply_programs *v = n->supply->programs;

    while (!list_empty(&v->known)) {
        forget(n, LIST_ITEM(v->known.next, struct entry, link));
    }
    map_release(&v->digests);
    n->supply->programs = mem_free(v);
}

/* ---- lookups ---- */

/* Looks for the image's scan result in other members' TABLE_IMAGE rows, and returns true if one has
 * it. *ret_pending is set if a member has the image but no scan result yet. */
static bool table_has(const struct node *n, const struct digest *d, struct image_programs *ret,
                      bool *ret_pending)
{
    struct table_walk walk = { .type = TABLE_IMAGE };
    struct table_row_view row;
    struct row_tag *t = mem_alloc(sizeof(*t));
    bool found = false;

    *ret_pending = false;
    while (!found && table_next(table_core(n->table), &walk, &row)) {
        if (row.key.n == 0 || base_is_self(n, row.owner) ||
            row_parse_image_tag(row.value, t, NULL) != 0 || !digest_eq(&t->digest, d)) {
            continue;
        }
        if (t->has_programs) {
            *ret = t->programs;
            found = true;
        } else {
            *ret_pending = true;
        }
    }
    mem_free(t);
    return found;
}

static const struct image_programs *known(const struct node *n, const struct digest *d)
{
    struct digest key = clean(d);
    struct entry *p = map_get(&n->supply->programs->digests, digest_key(&key));

    return p != NULL ? &p->facts : NULL;
}

const struct image_programs *supply_programs_known(const struct node *n, const struct digest *d)
{
    return known(n, d);
}

/* Stores a scan's result. If it replaces an earlier result, all of this node's TABLE_IMAGE rows are
 * published again. Rows that had no result get it anyway (uv_publish.c). */
static void put_found(struct node *n, const struct digest *d, const struct image_programs *facts,
                      bool own)
{
    if (known(n, d) != NULL) {
        supply_published_again(n);
    }
    put(n, d, facts, own);
}

const struct image_programs *supply_programs_get(struct node *n, const struct digest *d)
{
    const struct image_programs *p = known(n, d);
    struct image_programs theirs;
    bool pending;

    if (p == NULL && d->algo != DIGEST_NONE && table_has(n, d, &theirs, &pending)) {
        put(n, d, &theirs, false);
        p = known(n, d);
    }
    return p;
}

bool supply_has(const struct node *n, const struct digest *d)
{
    AUTO_FD int fd = image_store_blob_open(n->images, d, NULL);

    return fd >= 0;
}

bool supply_programs_pending(struct node *n, const struct digest *d, uint64_t most_ms,
                             uint64_t *until_ms)
{
    uint64_t now = loop_now_ms(n->loop);
    struct image_programs theirs;
    bool pending;

    if (supply_programs_get(n, d) != NULL || n->closing) {
        return false;
    }
    if (supply_has(n, d)) {
        supply_programs_want(n, d);
    } else {
        most_ms = most_ms < PEER_MS ? most_ms : PEER_MS;
        if (table_has(n, d, &theirs, &pending) || !pending) {
            return false;
        }
    }
    if (*until_ms == 0) {
        *until_ms = now + most_ms;
    }
    return now < *until_ms;
}

/* ---- scanning an image that no run has asked for yet ---- */

static void scan_over(struct node *n)
{
    n->supply->programs->busy = false;
    supply_programs_tick(n);
}

/* Ends a failed scan. It stores an empty result, so that nobody keeps waiting. That result is not
 * written to disk, so the scan is retried after a restart. */
static void scan_failed(struct node *n, const struct digest *d)
{
    const struct image_programs nothing = { .features = IMAGE_FEATURES_ALL };

    if (known(n, d) == NULL && supply_has(n, d)) {
        put(n, d, &nothing, false);
    }
    scan_over(n);
}

/* Ends the scan of an image that has no platform that runs on this node. It records the image's
 * platforms, because other nodes may be able to run it. */
static void scan_foreign(struct node *n, struct image_resolved *image)
{
    const struct image_programs facts = { .known = true,
                                          .features = IMAGE_FEATURES_ALL,
                                          .platforms = image->platforms,
                                          .platform = (uint8_t)image->platforms.n };

    put_found(n, &image->digest, &facts, false);
    image_resolved_free(image);
    scan_over(n);
}

/* After a scan, drops an unused image from the cache if it is not unpacked. An unpacked image
 * stays, and is published as ready. */
static void looked_at(struct node *n, struct supply_image *img)
{
    if (img != NULL && img->refs == 0 && !img->pinned && img->state == SUPPLY_COLD) {
        supply_forget(n, img);
    }
}

void supply_programs_unpack_failed(struct node *n, const struct digest *d)
{
    struct supply_image *img = supply_find(n, d);

    if (n->supply->programs->busy && digest_eq(&n->supply->programs->scanning, d)) {
        scan_failed(n, d);
    }
    looked_at(n, img);
}

static void on_scan_resolved(void *arg, int status, struct image_resolved *image,
                             const struct err *e)
{
    struct node *n = arg;
    struct digest d = n->supply->programs->scanning;

    if (image != NULL && image->foreign) {
        scan_foreign(n, image);
        return;
    }
    if (status != 0) {
        image_resolved_free(image);
        scan_failed(n, &d);
        return;
    }
    struct supply_image *img = supply_find(n, &image->digest);
    if (img != NULL) {
        image_resolved_free(image);
    } else {
        img = supply_add(n, image);
    }
    if (img->state == SUPPLY_COLD && img->resolved->layers_len != 0) {
        supply_unpack(n, img);
    }
    if (img->state == SUPPLY_COLD) {
        scan_failed(n, &d); /* no layers, a blob is missing, or the launcher is busy */
        looked_at(n, img);
    } else if (img->state == SUPPLY_READY) {
        supply_programs_read(n, img); /* unpacked earlier without a scan */
    }
}

void supply_programs_want(struct node *n, const struct digest *d)
{
    struct image_ref ref = { .repository = "", .tag = "", .digest = *d };
    struct supply_image *img = supply_find(n, d);

    if (n->supply->programs->busy && known(n, &n->supply->programs->scanning) != NULL) {
        n->supply->programs->busy = false; /* the awaited scan result is known by now */
    }
    if (!n->ready || known(n, d) != NULL || n->supply->programs->busy ||
        (img != NULL && img->state != SUPPLY_COLD && img->state != SUPPLY_READY)) {
        return; /* only one scan at a time; callers ask again later */
    }
    n->supply->programs->scanning = *d;
    image_store_resolve(n->images, &n->scope, &ref, on_scan_resolved, n);
    n->supply->programs->busy = true;
}

/* ---- reading the layers' indexes, which list their files ---- */

/* The pool job that reads an image's layer indexes. */
struct reading {
    int dir; /* descriptor of db/programs */
    struct digest digest;
    bool is_index;
    struct image_platforms platforms; /* for a multi-platform index: all its platforms */
    uint8_t platform;                 /* position in `platforms` of the one scanned here */
    int *fds;
    size_t n;
    struct image_config config; /* a copy of the parts that decide which program is started */
    uint64_t k0, k1;
    struct image_programs facts;
};

struct scan {
    struct node *node;
    struct reading *reading;
};

static void reading_release(void *p)
{
    struct reading *r = p;

    for (size_t i = 0; i < r->n; i++) {
        fd_close(r->fds[i]);
    }
    image_strv_release(&r->config.entrypoint);
    image_strv_release(&r->config.cmd);
    image_strv_release(&r->config.env);
    mem_free(r->config.workdir);
    mem_free(r->fds);
}

static int index_read(int fd, struct buf *to)
{
    enum { CHUNK = 64 * 1024 };

    for (uint64_t at = 0; fd >= 0;) {
        char *p = buf_reserve(to, CHUNK);
        ssize_t got = p != NULL ? sys_pread_full(fd, p, CHUNK, at) : -ENOBUFS;
        if (got <= 0) {
            return (int)got;
        }
        buf_grow(to, (size_t)got);
        at += (uint64_t)got;
    }
    return 0;
}

static void read_work(void *job)
{
    struct reading *r = job;
    struct buf *texts = mem_calloc(r->n, sizeof(*texts));
    struct str *views = mem_calloc(r->n, sizeof(*views));
    AUTO_BUF struct buf note = BUF_INIT(NOTE_MAX);
    char hex[DIGEST_TEXT_CAP];
    struct json_w json;

    for (size_t i = 0; i < r->n; i++) {
        buf_init(&texts[i], IMAGE_INDEX_MAX + 64 * 1024);
        if (index_read(r->fds[i], &texts[i]) == 0) {
            views[i] = buf_str(&texts[i]);
        }
    }
    image_programs_find(views, r->n, &r->config, r->k0, r->k1, &r->facts);
    for (size_t i = 0; i < r->n; i++) {
        buf_release(&texts[i]);
    }
    mem_free(texts);
    mem_free(views);
    if (r->is_index) {
        r->facts.arch[0] = '\0'; /* an index has an arch for each platform */
        r->facts.platforms = r->platforms;
        r->facts.platform = r->platform;
    }
    json_w_init(&json, &note, false);
    image_programs_write(&json, &r->facts, false);
    if (buf_error(&note) == 0) {
        (void)files_write(r->dir, digest_hex(&r->digest, hex), note.data,
                          note.len); /* if this write fails, the scan is repeated after a restart */
    }
}

static void read_done(void *arg)
{
    const struct scan *scan = arg;
    const struct reading *r = scan->reading;
    struct node *n = scan->node;
    struct supply_image *img = supply_find(n, &r->digest);

    put_found(n, &r->digest, &r->facts, true);
    if (img != NULL && img->state == SUPPLY_READING) {
        supply_ready(n, img);
    }
    looked_at(n, img);
    if (digest_eq(&n->supply->programs->scanning, &r->digest)) {
        n->supply->programs->busy = false;
    }
    supply_programs_tick(n);
    (void)scope_end(scope_of(scan));
}

/* Returns the position in p of the platform that this node would run, or 0 if none is listed for
 * it. */
static size_t own_platform(const struct node *n, const struct image_platforms *p)
{
    struct str arch = n->facts.arch == HARDWARE_ARCH_ARM64 ? STR("arm64") : STR("amd64");
    unsigned level = n->facts.microarch_level;
    ptrdiff_t i = image_platforms_best(p, arch, (uint8_t)(level > 1 ? level : 1));

    return i >= 0 ? (size_t)i : 0;
}

/* Copies the parts of the image's configuration that decide which program is started. */
static int config_copy(const struct image_config *from, struct image_config *to)
{
    static const struct image_strv none = { NULL, 0 };
    struct image_strv *argv = from->entrypoint.n != 0 ? &to->entrypoint : &to->cmd;

    to->workdir = mem_strdup(from->workdir);
    if (image_env(from, &none, &to->env, NULL) != 0) {
        return -E2BIG;
    }
    return from->entrypoint.n + from->cmd.n == 0 ? 0 : image_argv(from, NULL, NULL, argv, NULL);
}

void supply_programs_read(struct node *n, struct supply_image *img)
{
    const struct image_resolved *image = img->resolved;
    const struct image_programs *p = known(n, &image->digest);
    size_t own = own_platform(n, &image->platforms);

    /* Skip the scan if its result is already known. For a multi-platform image, that result must be
     * for this node's platform. */
    if (p != NULL && p->known && (p->platforms.n == 0 || p->platform == own)) {
        for (size_t i = 0; i < image->layers_len; i++) {
            img->index[i] = fd_close(img->index[i]);
        }
        if (img->state == SUPPLY_READING) {
            supply_ready(n, img);
        }
        looked_at(n, img);
        return;
    }
    struct scan *scan = scope_open(&n->scope, sizeof *scan, NULL);
    struct reading *r = scope_alloc(scope_of(scan), sizeof *r, reading_release);
    *scan = (struct scan){ n, r };
    r->fds = mem_zalloc((image->layers_len + 1) * sizeof *r->fds);
    r->dir = n->dirs.programs;
    r->digest = image->digest;
    r->is_index = !digest_eq(&image->digest, &image->manifest_digest);
    r->platforms = image->platforms;
    r->platform = (uint8_t)own;
    r->k0 = sys_random_u64();
    r->k1 = sys_random_u64();
    r->n = image->layers_len;
    for (size_t i = 0; i < r->n; i++) {
        r->fds[i] = img->index[i];
        img->index[i] = -1;
    }
    if (config_copy(&image->config, &r->config) == 0) {
        SCOPE_WORK(&scan->reading, read_work, read_done, scan);
        return;
    }
    (void)scope_end(scope_of(scan));
    scan_failed(n, &r->digest);
    if (img->state == SUPPLY_READING) {
        supply_ready(n, img);
    }
    looked_at(n, img);
}

/* ---- waiters ---- */

void supply_programs_wait(struct node *n, struct supply_wait *w)
{
    list_push_back(&n->supply->programs->waits, &w->link);
}

void supply_programs_tick(struct node *n)
{
    struct list *waits = &n->supply->programs->waits;
    struct list now;

    list_init(&now);
    list_move_all(&now, waits);
    while (!list_empty(&now)) {
        struct supply_wait *w = LIST_ITEM(now.next, struct supply_wait, link);
        list_remove(&w->link);
        w->fn(w);
    }
}

/* ---- a run's requirements ---- */

/* Returns the program that the job starts in place of the image's own, or an empty string. */
static struct str program_of(const struct image_programs *p, const struct job *job)
{
    if (job->has_entrypoint && job->entrypoint.n != 0) {
        return str_of(job->entrypoint.v[0]);
    }
    if (job->has_command && job->command.n != 0 && (!p->entrypoint || job->has_entrypoint)) {
        return str_of(job->command.v[0]);
    }
    return STR("");
}

static uint8_t absent_of(const struct image_programs *p)
{
    static const struct {
        unsigned image;
        unsigned route;
    } same[] = {
        { IMAGE_FEATURE_AES | IMAGE_FEATURE_CLMUL, ROUTE_HAS_AES },
        { IMAGE_FEATURE_SHA, ROUTE_HAS_SHA },
        { IMAGE_FEATURE_AVX2, ROUTE_HAS_AVX2 },
        { IMAGE_FEATURE_AVX512, ROUTE_HAS_AVX512 },
    };
    unsigned absent = 0;

    for (size_t i = 0; i < ARRAY_LEN(same); i++) {
        absent |= (p->features & same[i].image) == 0 ? same[i].route : 0;
    }
    return (uint8_t)absent;
}

void supply_programs_request(struct node *n, const struct run *run, const struct job *job,
                             struct route_request *req)
{
    const struct image_programs *p = supply_programs_get(n, &run->image_digest);

    if (p == NULL || !p->known) {
        return;
    }
    req->absent = absent_of(p);
    req->platforms_len = p->platforms.n;
    for (size_t i = 0; i < p->platforms.n; i++) {
        req->platforms[i] = (struct route_platform){
            .arch = str_of(p->platforms.v[i].arch),
            .level = p->platforms.v[i].level,
            .isa = image_programs_isa_of(p, i, program_of(p, job)),
        };
    }
    if (p->platforms.n != 0) {
        return;
    }
    req->isa = image_programs_isa(p, program_of(p, job));
    if (strcmp(p->arch, "386") == 0) {
        req->arch = STR("amd64");
    } else if (strcmp(p->arch, "arm") != 0) {
        req->arch = str_of(p->arch);
    }
}

bool supply_programs_fit(struct node *n, const struct run *run, const struct job *job,
                         struct err *e)
{
    const struct image_programs *p = supply_programs_get(n, &run->image_digest);
    unsigned level = n->facts.microarch_level;
    uint8_t isa = 0;

    if (p != NULL) {
        isa = image_programs_isa_of(p, own_platform(n, &p->platforms), program_of(p, job));
    }

    if (isa != 0 && level != 0 && isa > level) {
        (void)err_say(e, -ENOTSUP, "the image needs x86-64-v%u, node '%s' has x86-64-v%u", isa,
                      n->settings.node.name, level);
        return false;
    }
    return true;
}

/* ---- listing ---- */

int supply_list_parse(struct str list, struct json_doc **ret, struct err *e)
{
    const struct json_limits limits = { .nodes_max = 2 * 1024 * 1024 };

    return json_parse(list.p, list.n, &limits, ret, e);
}

void supply_programs_list(struct node *n, struct str list, struct buf *out)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct json_w w;

    if (supply_list_parse(list, &doc, NULL) != 0 || json_root(doc)->type != JSON_OBJECT) {
        (void)buf_addstr(out, list);
        return;
    }
    json_w_begin(&w, out);
    JSON_EACH (member, json_root(doc)) {
        json_w_keystr(&w, member->key);
        if (!str_eqs(member->key, "images") || member->type != JSON_ARRAY) {
            json_w_value(&w, member);
            continue;
        }
        json_w_arr(&w);
        JSON_EACH (image, member) {
            const struct image_programs *p = NULL;
            struct digest d;
            struct str text;
            json_w_obj(&w);
            JSON_EACH (field, image) {
                json_w_member(&w, field);
                if (str_eqs(field->key, "digest") && json_str(field, &text) &&
                    digest_parse(text, &d, NULL) == 0) {
                    p = known(n, &d);
                    if (p == NULL) {
                        /* The image is not scanned yet. Start its scan if no other is under way, so
                         * that a later listing has the result. */
                        supply_programs_want(n, &d);
                    }
                }
            }
            json_kv_cstr(&w, "node", n->settings.node.name);
            if (p != NULL) {
                json_w_key(&w, "programs");
                image_programs_write(&w, p, false);
            }
            json_w_end(&w);
        }
        json_w_end(&w);
    }
    json_w_end(&w);
}
