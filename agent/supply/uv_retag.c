/*
 * Updates the store's tags to match the cluster's. So the registry never serves an older push, and
 * a fetched copy of an image gets its tag, which keeps it from being pruned.
 */
#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { BATCH = 256 };

struct waiting {
    struct list link;
    char key[TABLE_KEY_MAX + 1];
};

struct supply_retags {
    /* tags to update; each at most once, so bounded by the shared table's rows */
    struct list waiting;
    struct map by_key;
    bool busy; /* the store is processing a batch */
};

static void waiting_free(struct supply_retags *r, struct waiting *w)
{
    (void)map_remove(&r->by_key, str_of(w->key));
    list_remove(&w->link);
    mem_free(w);
}

/* The store has processed a batch of tag changes; starts the next. A failed change is found again
 * by the next full pass over the tags (uv_publish.c). */
static void on_retagged(void *arg, int status, const struct err *e)
{
    struct node *n = arg;

    n->supply->retags->busy = false;
    if (status != 0 && base_may_warn(n)) {
        log_warn("tags of this node's registry are out of date: %s", err_text(e));
    }
    supply_retags_tick(n);
}

void supply_retags_tick(struct node *n)
{
    struct supply_retags *r = n->supply->retags;
    size_t len = 0;

    if (r->busy || list_empty(&r->waiting)) {
        return;
    }
    const size_t cap = r->by_key.len < BATCH ? r->by_key.len : BATCH;
    AUTO_MEM struct image_tag_change *batch = mem_zalloc(cap * sizeof *batch);
    LIST_EACH_SAFE (pos, &r->waiting) {
        struct waiting *w = LIST_ITEM(pos, struct waiting, link);
        struct tag_state latest;
        if (len == cap) {
            break;
        }
        if (supply_tag_latest(n, str_of(w->key), &latest) &&
            supply_tag_ref(str_of(w->key), &batch[len].ref)) {
            batch[len].ref.digest = latest.digest;
            batch[len++].since_us = latest.since_us;
        }
        waiting_free(r, w);
    }
    r->busy = len != 0;
    if (r->busy) {
        image_store_retag(n->images, &n->scope, batch, len, on_retagged, n);
    }
}

void supply_retag(struct node *n, struct str key)
{
    struct supply_retags *r = n->supply->retags;

    if (map_get(&r->by_key, key) != NULL) {
        return;
    }
    struct waiting *w = mem_zalloc(sizeof *w);
    if (str_copy(w->key, sizeof w->key, key) != 0 || map_add(&r->by_key, str_of(w->key), w) != 0) {
        mem_free(w); /* the next full pass over the tags finds this tag again */
        return;
    }
    list_push_back(&r->waiting, &w->link);
}

struct supply_retags *supply_retags_new(void)
{
    struct supply_retags *r = mem_zalloc(sizeof *r);

    list_init(&r->waiting);
    map_init(&r->by_key, SIZE_MAX, sys_random_u64(), sys_random_u64());
    return r;
}

void supply_retags_free(struct node *n)
{
    struct supply_retags *r = n->supply->retags;

    LIST_EACH_SAFE (pos, &r->waiting) {
        waiting_free(r, LIST_ITEM(pos, struct waiting, link));
    }
    map_release(&r->by_key);
    n->supply->retags = mem_free(r);
}
