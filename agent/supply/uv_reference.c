/*
 * Provides the image for an attempt. It is looked up, fetched, unpacked and scanned, in this order,
 * as far as each step is needed.
 *
 *   reference ─ cached? ─ in the store? ─┬────────────────────> layers unpacked ─> scanned ─> ready
 *                                        └─ no: from a member ─────^
 *
 * A layer that arrives before the rest of its image is unpacked at once.
 *
 * Many references can wait for the same image; the launcher merges duplicate requests. A reference
 * that only waits for another one's fetch or unpacking is not counted in the cold-start costs.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/supply/uv_supply_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { SPARE_EARLY_LAYER_MS = 15 * 60 * 1000 };

struct supply_reference {
    struct list link; /* in supply.wants while its image is being unpacked */
    struct node *node;
    supply_reference_fn *fn;
    void *arg;
    char name[RUN_IMAGE_CAP];
    struct digest digest;
    char first[RUN_NODE_CAP];
    struct supply_image *image;
    struct scope *scope; /* for its lookups and fetch; NULL: none begun, or the node is stopping */
    struct scope_hook ended;
    bool fetched; /* the image was fetched once; it is not fetched again */
    bool is_new;  /* supply_reference_new() has not returned, so the result is deferred */
    /* The image has an upstream, but the members are tried before it. The run's owner has probably
     * just pulled the image, and its offer is faster than the row that says so. */
    bool is_pull_deferred;
    bool has_awaited_room; /* for the image's files; a reference waits for evictions only once */
    int rc;
    char why[ERR_TEXT_MAX];
    struct loop_defer later;
    uint64_t since_us;
    uint64_t cold_bytes; /* the image's size if this reference caused a cold start; else 0 */
};

/* ---- the cache of images ---- */

void supply_forget(struct node *n, struct supply_image *img)
{
    list_remove(&img->link);
    n->supply->images_len--;
    if (img->pinned) {
        image_store_unpin(n->images, &img->resolved->digest);
    }
    for (size_t i = 0; i < img->resolved->layers_len; i++) {
        fd_close(img->index[i]);
    }
    mem_free(img->index);
    image_resolved_free(img->resolved);
    mem_free(img->layers);
    mem_free(img->done);
    mem_free(img);
}

static void trim(struct node *n)
{
    LIST_EACH_SAFE (pos, &n->supply->images) {
        struct supply_image *img = LIST_ITEM(pos, struct supply_image, link);
        if (n->supply->images_len < SUPPLY_IMAGES_MAX) {
            return;
        }
        if (img->refs == 0 && !supply_image_is_busy(img)) {
            supply_forget(n, img);
        }
    }
}

struct supply_image *supply_add(struct node *n, struct image_resolved *resolved)
{
    struct supply_image *img = mem_zalloc(sizeof *img);
    size_t layers = resolved->layers_len == 0 ? 1 : resolved->layers_len;

    img->resolved = resolved;
    img->layers = mem_zalloc(layers * sizeof *img->layers);
    img->done = mem_zalloc(layers * sizeof *img->done);
    img->index = mem_zalloc(layers * sizeof *img->index);
    for (size_t i = 0; i < resolved->layers_len; i++) {
        img->layers[i] = resolved->layers[i].diff_id;
        img->index[i] = -1;
    }
    trim(n);
    list_push_back(&n->supply->images, &img->link);
    n->supply->images_len++;
    return img;
}

/* ---- reporting results ---- */

static void let_image_go(struct supply_reference *w)
{
    if (w->image != NULL) {
        INSIST(w->image->refs > 0);
        w->image->refs--;
        if (!w->image->is_leaving) {
            w->image->used_ms = loop_now_ms(w->node->loop);
        }
        w->image = NULL;
    }
}

struct supply_reference *supply_reference_free(struct supply_reference *w)
{
    if (w != NULL) {
        loop_defer_cancel(&w->later);
        list_remove(&w->link);
        let_image_go(w);
        (void)scope_end(w->scope);
        scope_hook_remove(&w->ended);
        mem_free(w);
    }
    return NULL;
}

static void scope_gone(void *arg)
{
    ((struct supply_reference *)arg)->scope = NULL;
}

static void say(struct supply_reference *w, int rc, const char *why)
{
    if (!w->is_new) {
        w->fn(w->arg, rc, why); /* this may free w */
        return;
    }
    w->rc = rc;
    (void)snprintf(w->why, sizeof w->why, "%s", why);
    loop_defer_post(w->node->loop, &w->later);
}

static void say_later(struct loop_defer *d)
{
    struct supply_reference *w = CONTAINER_OF(d, struct supply_reference, later);

    w->fn(w->arg, w->rc, w->why);
}

/* Notifies the references that wait for this image: it is ready (rc 0), or cannot be unpacked. */
static void report(struct node *n, const struct supply_image *img, int rc, const char *why)
{
    struct list now;

    list_init(&now);
    LIST_EACH_SAFE (pos, &n->supply->wants) {
        struct supply_reference *w = LIST_ITEM(pos, struct supply_reference, link);
        if (w->image == img) {
            list_remove(&w->link);
            list_push_back(&now, &w->link);
        }
    }
    while (!list_empty(&now)) {
        struct supply_reference *w = LIST_ITEM(now.next, struct supply_reference, link);
        list_remove(&w->link);
        say(w, rc, why);
    }
}

/* ---- unpacking ---- */

void supply_ready(struct node *n, struct supply_image *img)
{
    img->state = SUPPLY_READY;
    report(n, img, 0, "");
}

/* Asks the launcher to unpack one layer while the rest of its image is still being fetched. The
 * result is ignored: supply_unpack() asks for the layer again later, and sees any failure. */
void supply_unpack_early(void *node, const struct digest *blob, const struct digest *diff_id,
                         bool is_verified)
{
    struct node *n = node;
    AUTO_FD int fd = image_store_blob_open(n->images, blob, NULL);

    if (fd >= 0) {
        supply_sweep_spare(n, diff_id, SPARE_EARLY_LAYER_MS);
        (void)sandbox_client_unpack(n->launcher, diff_id, fd, is_verified);
    }
}

void supply_unpack(struct node *n, struct supply_image *img)
{
    char why[ERR_TEXT_MAX];

    img->state = SUPPLY_UNPACKING;
    for (size_t i = 0; i < img->resolved->layers_len; i++) {
        const struct image_resolved_layer *layer = &img->resolved->layers[i];
        img->done[i] = false;
        /* The image is in the store now, which keeps its layers from being swept. So end the
         * temporary protection that supply_unpack_early() gave the layer. */
        supply_sweep_spare(n, &layer->diff_id, 0);
        AUTO_FD int fd = image_store_blob_open(n->images, &layer->digest, NULL);
        int rc = fd < 0 ? fd : sandbox_client_unpack(n->launcher, &layer->diff_id, fd, false);
        if (rc != 0) {
            img->state = SUPPLY_COLD;
            (void)snprintf(why, sizeof why, "layer %s of the image: %s",
                           DIGEST_TEXT(&layer->digest), err_name(rc));
            report(n, img, rc, why);
            return;
        }
    }
}

static bool all_done(const struct supply_image *img)
{
    for (size_t i = 0; i < img->resolved->layers_len; i++) {
        if (!img->done[i]) {
            return false;
        }
    }
    return true;
}

/* Records the result of unpacking a layer. Returns false if the layer is not part of this image. */
static bool layer_done(struct supply_image *img, const struct digest *diff_id, bool good, int index)
{
    bool here = false;

    for (size_t i = 0; i < img->resolved->layers_len; i++) {
        if (digest_eq(&img->layers[i], diff_id)) {
            here = true;
            img->done[i] = good;
            if (index >= 0 && img->state == SUPPLY_UNPACKING) {
                fd_close(img->index[i]);
                img->index[i] = fd_dup(index, 3);
            }
        }
    }
    return here;
}

/* Handles an image whose files lack room. Its references wait for evictions, or get an error. */
static void await_room_or_fail(struct node *n, const struct supply_image *img)
{
    struct err e = { 0 };
    bool is_wanted = false;
    bool may_wait = true;

    LIST_EACH (pos, &n->supply->wants) {
        struct supply_reference *w = LIST_ITEM(pos, struct supply_reference, link);
        if (w->image == img) {
            is_wanted = true;
            may_wait = may_wait && !w->has_awaited_room;
        }
    }
    if (!is_wanted) {
        return; /* it was unpacked only to be scanned */
    }
    const int rc = supply_room_judge_layers(n, img->resolved->size, may_wait, &e);
    if (rc != -EAGAIN) {
        report(n, img, rc == -EFBIG ? rc : -EBUSY, err_text(&e));
    }
}

void supply_unpack_tick(struct node *n)
{
    LIST_EACH (pos, &n->supply->wants) {
        struct supply_reference *w = LIST_ITEM(pos, struct supply_reference, link);
        if (w->image->state == SUPPLY_COLD && !supply_room_is_coming(n)) {
            w->has_awaited_room = true;
            supply_unpack(n, w->image); /* this may change the list */
            return;
        }
    }
}

void supply_unpacked(struct node *n, const struct digest *diff_id, int rc, const char *text,
                     int index_fd)
{
    AUTO_FD int index = index_fd;

    LIST_EACH_SAFE (pos, &n->supply->images) {
        struct supply_image *img = LIST_ITEM(pos, struct supply_image, link);
        if (!layer_done(img, diff_id, rc == 0, index) || img->state != SUPPLY_UNPACKING) {
            continue;
        }
        if (rc != 0) {
            struct digest d = img->resolved->digest;
            img->state = SUPPLY_COLD;
            if (rc == -ENOSPC || rc == -EDQUOT) {
                await_room_or_fail(n, img);
            } else {
                report(n, img, rc, text);
            }
            supply_programs_unpack_failed(n, &d);
        } else if (all_done(img)) {
            img->state = SUPPLY_READING;
            supply_programs_read(n, img);
        }
    }
}

/* ---- from the name to the image ---- */

/* Attaches the reference to the image and pins it. Returns 1 if the image is ready, or 0 if the
 * result is reported later. */
static int use(struct supply_reference *w, struct supply_image *img)
{
    struct node *n = w->node;

    if (!img->pinned) {
        INSIST(image_store_pin(n->images, &img->resolved->digest) == 0);
    }
    img->pinned = true;
    let_image_go(w);
    w->image = img;
    img->refs++;
    img->is_leaving = false;
    if (img->state == SUPPLY_READY) {
        return 1;
    }
    if (img->state == SUPPLY_COLD) {
        w->cold_bytes = img->resolved->size != 0 ? img->resolved->size : 1;
    }
    list_push_back(&n->supply->wants, &w->link);
    if (img->state == SUPPLY_COLD) {
        supply_unpack(n, img);
    }
    return 0;
}

static void resolve(struct supply_reference *w);

/* Reports a failed lookup or fetch. */
static void say_failure(struct supply_reference *w, int rc, const char *why)
{
    say(w, supply_is_error_permanent(rc) ? rc : -EBUSY, why);
}

/* Was the image's upstream left out, because a member still reports the image? */
static bool was_upstream_skipped(const struct supply_reference *w)
{
    struct image_ref ref;
    struct digest theirs;

    if (image_ref_parse(str_of(w->name), &ref, NULL) != 0) {
        return false;
    }
    ref.digest = w->digest;
    return supply_has_upstream(w->node, ref.repository) &&
           supply_in_cluster(w->node, &ref, &theirs);
}

/* The members did not provide the image. Turns to the upstream if that was deferred, or fails. */
static void pull_or_fail(struct supply_reference *w, int rc, const char *why)
{
    if (w->is_pull_deferred) {
        w->is_pull_deferred = false;
        resolve(w);
    } else if (rc == -ENOENT && was_upstream_skipped(w)) {
        say(w, -EBUSY, why); /* the member has just evicted the image, and will say so */
    } else {
        say_failure(w, rc, why);
    }
}

static void on_fetched(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct supply_reference *w = arg;

    if (rc != 0) {
        pull_or_fail(w, rc, why);
        return;
    }
    struct image_ref ref;
    if (image_ref_parse(str_of(w->name), &ref, NULL) == 0) {
        supply_fetched(w->node, &ref);
    }
    w->fetched = true;
    resolve(w);
}

/* Fetches an image from the members, because it is missing or incomplete here. */
static void fetch(struct supply_reference *w, const struct err *missing)
{
    struct image_ref ref;
    struct err e = { .code = 0 };
    int rc = image_ref_parse(str_of(w->name), &ref, &e);

    if (rc == 0) {
        rc = supply_pull_digest(w->node, w->scope, ref.repository, &w->digest, w->first,
                                SUPPLY_PULL_UNPACK, on_fetched, w, &e);
        if (rc != 0) {
            (void)err_prefix(&e, "image '%s'", w->name);
        }
    }
    if (rc != 0) {
        pull_or_fail(w, rc, rc == -ENOENT ? err_text(missing) : err_text(&e));
    }
}

static void on_resolved(void *arg, int status, struct image_resolved *image, const struct err *e)
{
    struct supply_reference *w = arg;

    if (status == -ENOENT && !w->fetched) {
        fetch(w, e);
        return;
    }
    if (status != 0) {
        image_resolved_free(image);
        say_failure(w, status, err_text(e));
        return;
    }
    if (image->layers_len == 0) {
        image_resolved_free(image);
        say(w, -ENOEXEC, "the image has no layers");
        return;
    }
    struct supply_image *img = supply_find(w->node, &image->digest);
    if (img != NULL) {
        image_resolved_free(image);
    } else {
        img = supply_add(w->node, image);
    }
    if (use(w, img) == 1) {
        say(w, 0, "");
    }
}

static void resolve(struct supply_reference *w)
{
    struct image_ref ref;

    /* Look the image up by its digest. The repository is kept so that a missing image can be pulled
     * again. */
    if (image_ref_parse(str_of(w->name), &ref, NULL) != 0) {
        ref = (struct image_ref){ .tag = "" };
    }
    ref.digest = w->digest;
    ref.tag[0] = '\0';
    if (w->scope == NULL) {
        w->scope = scope_new(&w->node->scope);
        scope_hook_add(w->scope, &w->ended, scope_gone, w);
    }
    if (w->is_new) {
        w->is_pull_deferred = w->first[0] != '\0' && supply_has_upstream(w->node, ref.repository);
    }
    if (w->is_pull_deferred) {
        supply_lookup(w->node, w->scope, &ref, on_resolved, w);
    } else {
        supply_resolve_for_attempt(w->node, w->scope, &ref, on_resolved, w);
    }
}

struct supply_reference *supply_reference_new(struct node *n, const struct run *run,
                                              const char *first, supply_reference_fn *fn, void *arg,
                                              bool *ret_ready)
{
    struct supply_reference *w = mem_zalloc(sizeof *w);
    struct supply_image *img = supply_find(n, &run->image_digest);

    *w = (struct supply_reference){ .node = n,
                                    .fn = fn,
                                    .arg = arg,
                                    .digest = run->image_digest,
                                    .is_new = true,
                                    .since_us = sys_mono_us() };
    list_init(&w->link);
    loop_defer_init(&w->later, say_later);
    (void)str_copy(w->name, sizeof w->name, str_of(run->image));
    (void)str_copy(w->first, sizeof w->first, str_of(first));
    *ret_ready = false;
    /* A ready image that is not pinned may have left the store since its scan, so it is resolved
     * again. */
    if (img != NULL && (img->pinned || img->state != SUPPLY_READY)) {
        *ret_ready = use(w, img) == 1;
    } else {
        resolve(w);
    }
    w->is_new = false;
    return w;
}

/* ---- using a ready image ---- */

const struct image_config *supply_config(const struct supply_reference *w)
{
    return &w->image->resolved->config;
}

const struct digest *supply_layers(const struct supply_reference *w, size_t *ret_len)
{
    *ret_len = w->image->resolved->layers_len;
    return w->image->layers;
}

void supply_reference_started(struct supply_reference *w)
{
    enum route_cold_kind kind = w->fetched ? ROUTE_COLD_AWAY : ROUTE_COLD_HERE;
    uint64_t now = sys_mono_us();

    if (w->cold_bytes != 0 && now > w->since_us) {
        route_cold_add(&w->node->supply->cold[kind], kind, w->cold_bytes, now - w->since_us);
        w->cold_bytes = 0;
    }
}

void supply_reference_lost(struct supply_reference *w)
{
    w->image->state = SUPPLY_COLD;
}
