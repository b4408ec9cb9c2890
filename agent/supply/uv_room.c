/* Decides about an image that lacks room on the disk: it waits while uv_evict.c can evict another,
 * fails for now, or is too large for this disk. */
#include <errno.h>

#include "agent/supply/uv_supply_internal.h"
#include "common/sys/sys_file.h"

enum { SETTLE_MS = 2000 }; /* after an eviction, its room may still come */

struct disk_budget supply_room_read_budget(const struct node *n)
{
    return sys_read_disk_budget(n->dirs.spool, n->settings.store.min_free_bytes);
}

void supply_room_want(struct node *n, uint64_t bytes)
{
    struct supply_evict *x = n->supply->evict;

    x->wanted_bytes = bytes > x->wanted_bytes ? bytes : x->wanted_bytes;
    x->wanted_ms = loop_now_ms(n->loop);
}

struct supply_image *supply_room_find_cached(const struct node *n, const struct supply_spare *s)
{
    LIST_EACH (pos, &n->supply->images) {
        struct supply_image *img = LIST_ITEM(pos, struct supply_image, link);
        if (digest_eq(&img->resolved->digest, &s->ref.digest)) {
            return img;
        }
    }
    return NULL;
}

static bool has_just_evicted(const struct node *n)
{
    const struct supply *s = n->supply;

    return s->evict->next_ms == UINT64_MAX ||
           (s->evicted_ms != 0 && loop_now_ms(n->loop) - s->evicted_ms < SETTLE_MS);
}

bool supply_room_is_image_idle(const struct node *n, const struct supply_image *img)
{
    return img->refs == 0 ||
           img->refs == n->supply->evict->workers->count_idle(n, &img->resolved->digest);
}

static bool has_unused_spare(const struct node *n)
{
    const struct supply *x = n->supply;

    for (const struct supply_spare *s = x->spares; s < x->spares + x->spares_len; s++) {
        const struct supply_image *img = supply_room_find_cached(n, s);
        if (img == NULL || supply_room_is_image_idle(n, img)) {
            return true;
        }
    }
    return false;
}

static bool may_gain_room(struct node *n)
{
    if (n->supply->evict->failure.code != 0) {
        return false;
    }
    /* An image that has just arrived is not yet listed as spare. */
    return has_just_evicted(n) || has_unused_spare(n) || !supply_held_is_current(n) ||
           n->supply->replicas_due;
}

bool supply_room_is_coming(struct node *n)
{
    return n->supply->evict->wanted_bytes != 0 && may_gain_room(n);
}

static int say_too_large(const struct node *n, uint64_t needed, struct err *e)
{
    char sizes[2][24];

    return err_say(e, -EFBIG,
                   "the image is too large for the disk of node %s: stored and unpacked it needs "
                   "over %s, and the empty disk has room for %s",
                   n->settings.node.name, str_fmt_size(sizes[0], sizeof sizes[0], needed),
                   str_fmt_size(sizes[1], sizeof sizes[1],
                                disk_budget_compute_largest_room(supply_room_read_budget(n))));
}

int supply_room_judge_blob(void *node, uint64_t bytes, struct err *e)
{
    struct node *n = node;
    const struct disk_budget disk = supply_room_read_budget(n);

    if (bytes > disk_budget_compute_largest_room(disk) / 2) {
        return say_too_large(n, 2 * bytes, e);
    }
    if (bytes <= disk_budget_compute_room(disk) && !has_just_evicted(n)) {
        return -ENOSPC; /* image.max_bytes is the limit, not the disk */
    }
    return may_gain_room(n) ? -EAGAIN : -ENOSPC;
}

int supply_room_judge_layers(struct node *n, uint64_t bytes, bool may_wait, struct err *e)
{
    const struct disk_budget disk = supply_room_read_budget(n);
    const uint64_t room = disk_budget_compute_room(disk);
    const uint64_t largest = disk_budget_compute_largest_room(disk);

    if (bytes > largest / 2) {
        return say_too_large(n, 2 * bytes, e);
    }
    if (may_wait && may_gain_room(n)) {
        supply_room_want(n, room + bytes * IMAGE_UNPACKED_FACTOR);
        return -EAGAIN;
    }
    n->supply->evict->wanted_bytes = 0; /* otherwise the image would go to make room for itself */
    /* The size of the files is unknown, but exceeds the room. No disk is ever wholly empty. */
    if (bytes + room > largest - largest / 3 && !has_unused_spare(n)) {
        return say_too_large(n, bytes + room, e);
    }
    return err_say(e, -ENOSPC, "the node's disk has no room for the image's files");
}
