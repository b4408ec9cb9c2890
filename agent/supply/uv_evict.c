/*
 * Evicts images when the disk lacks room. Only *spare* images go: those that a registry or enough
 * other nodes have (uv_replicas.c). None goes while an attempt uses it.
 *
 * The least recently used goes first. Then there is a pause, in which the launcher removes its
 * unpacked layers. An image goes if the disk's room (common/disk_budget.h) is less than
 *
 *   a 32nd of the disk,
 *   an eighth of the disk, and the image has not been used for ten minutes, or
 *   what an arriving layer needs, and the image has not been used since that layer began to arrive.
 *
 * Images that this node's waiting runs need go last, and never by the second rule. The idle workers
 * of an image end before it goes, and only if a layer waits for room or the disk has none.
 */
#include <errno.h>

#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"

enum {
    PAUSE_MS = 500,
    IDLE_MS = 3000, /* an image stays between its pull and its run, and between runs in a row */
    OLD_MS = 10 * 60 * 1000,
    WANTED_MS = 30 * 1000,
    IDLE_PART = 32,
    OLD_PART = 8,
};

static const uint64_t disk_counted_max = UINT64_C(32) << 30; /* a larger disk needs no more room */

struct supply_evict *supply_evict_new(struct node *n)
{
    return scope_alloc(&n->scope, sizeof(struct supply_evict), NULL);
}

void supply_set_awaited_fn(struct node *n, supply_awaited_fn *fn)
{
    n->supply->evict->is_awaited = fn;
}

void supply_set_worker_hooks(struct node *n, const struct supply_worker_hooks *hooks)
{
    n->supply->evict->workers = hooks;
}

static bool is_in_use(const struct node *n, const struct supply_image *img, bool may_end_workers)
{
    if (supply_image_is_busy(img)) {
        return true;
    }
    return may_end_workers ? !supply_room_is_image_idle(n, img) : img->refs != 0;
}

/* Returns the least recently used of the spare images that waiting runs need (`is_awaited`) or do
 * not need, if that image was last used before before_ms. */
static struct supply_spare *find_least_used(const struct node *n, uint64_t before_ms,
                                            bool is_awaited, bool may_end_workers)
{
    const struct supply *x = n->supply;
    struct supply_spare *least = NULL;

    for (struct supply_spare *s = x->spares; s < x->spares + x->spares_len; s++) {
        const struct supply_image *img =
            s->used_ms < before_ms ? supply_room_find_cached(n, s) : NULL;
        if (img != NULL && is_in_use(n, img, may_end_workers)) {
            s->used_ms = loop_now_ms(n->loop);
        } else if (img != NULL && img->used_ms > s->used_ms) {
            s->used_ms = img->used_ms;
        }
        if (s->used_ms < before_ms && x->evict->is_awaited(n, &s->ref.digest) == is_awaited) {
            least = s;
            before_ms = s->used_ms;
        }
    }
    return least;
}

/* Returns for how long an image must have been unused to go now; UINT64_MAX: there is room. */
static uint64_t compute_idle_ms(struct node *n)
{
    struct supply_evict *x = n->supply->evict;
    const struct disk_budget disk = supply_room_read_budget(n);
    const uint64_t room = disk_budget_compute_room(disk);
    const uint64_t size = disk.total_bytes < disk_counted_max ? disk.total_bytes : disk_counted_max;

    if (room >= x->wanted_bytes) {
        x->wanted_bytes = 0;
    }
    if (room < size / IDLE_PART) {
        return IDLE_MS;
    }
    if (x->wanted_bytes != 0) {
        const uint64_t since_ms = loop_now_ms(n->loop) - x->wanted_ms;
        return since_ms > IDLE_MS ? since_ms : IDLE_MS;
    }
    return room < size / OLD_PART ? OLD_MS : UINT64_MAX;
}

static void on_evicted(void *arg, int status, const struct image_pruned *pruned,
                       const struct err *e)
{
    struct node *n = arg;
    struct supply_evict *x = n->supply->evict;

    x->next_ms = loop_now_ms(n->loop) + PAUSE_MS;
    x->failure = (struct err){ 0 };
    if (status == 0 || status == -ENOENT) {
        supply_sweep_layers(n);
        return;
    }
    (void)err_say(&x->failure, status, "%s", err_text(e));
    if (base_may_warn(n)) {
        log_warn("cannot evict an image: %s", err_text(e));
    }
}

static void evict_image(struct node *n, struct supply_spare *s)
{
    struct supply_evict *x = n->supply->evict;
    struct supply_image *img = supply_room_find_cached(n, s);

    if (img != NULL && img->refs != 0) {
        img->is_leaving = true;
        x->workers->retire_idle(n, &img->resolved->digest);
        return; /* a later tick finds the image without references */
    }
    log_info("the disk lacks room: evicting image %s, which can be fetched again",
             IMAGE_REF_TEXT(&s->ref));
    if (img != NULL) {
        supply_forget(n, img);
    }
    supply_kept_deleted(n, &s->ref);
    /* If the image stays, because a fetch has pinned it, the others come first. */
    s->used_ms = n->supply->evicted_ms = loop_now_ms(n->loop);
    image_store_delete(n->images, &n->scope, &s->ref, on_evicted, n);
    x->next_ms = UINT64_MAX;
}

void supply_evict_tick(struct node *n)
{
    struct supply_evict *x = n->supply->evict;
    const uint64_t now_ms = loop_now_ms(n->loop);
    struct image_store_stats st;

    image_store_stats(n->images, &st);
    if (now_ms - x->wanted_ms > WANTED_MS) {
        x->wanted_bytes = 0;
    }
    if (st.shortages_total != x->shortages) {
        x->shortages = st.shortages_total;
        supply_room_want(n, st.shortage_bytes);
    }
    if (x->failure.code != 0 && (n->supply->spares_len == 0 || compute_idle_ms(n) == UINT64_MAX)) {
        x->failure = (struct err){ 0 };
    }
    if (n->supply->spares_len == 0 || now_ms < x->next_ms || !supply_replicas_are_current(n)) {
        return;
    }
    x->next_ms = now_ms + PAUSE_MS;
    const uint64_t idle_ms = compute_idle_ms(n);
    if (idle_ms >= now_ms) {
        return;
    }
    const bool may_end_workers =
        x->wanted_bytes != 0 || disk_budget_compute_room(supply_room_read_budget(n)) == 0;
    struct supply_spare *s = find_least_used(n, now_ms - idle_ms, false, may_end_workers);
    /* An image that was used a moment ago can go soon, and so still comes before an awaited one. */
    if (s == NULL && idle_ms != OLD_MS &&
        find_least_used(n, now_ms, false, may_end_workers) == NULL) {
        s = find_least_used(n, now_ms - idle_ms, true, may_end_workers);
    }
    if (s != NULL) {
        evict_image(n, s);
    }
}
