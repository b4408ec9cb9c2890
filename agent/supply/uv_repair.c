/*
 * Fetches the images of which this node should be a replica (uv_replicas.c), one at a time. An
 * image that could not be fetched is tried again after a pause that doubles.
 */
#include <errno.h>

#include "agent/cluster/uv_roster.h"
#include "agent/supply/uv_supply_internal.h"
#include "common/backoff.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    EVICTED_MS = 60 * 60 * 1000, /* so long after an eviction, no optional replica is fetched */
    AGAIN_MIN_MS = 1000,
    AGAIN_MAX_MS = 128 * 1000,
};

/* An image to fetch. Their number is bounded by the table's tags and jobs, with their platforms. */
struct wanted {
    struct list link;
    struct supply_repair_wish wish; /* wish.source points to `source` below */
    char source[RUN_NODE_CAP];
    bool renewed; /* requested again since supply_repair_begin() */
    /* this node's platform was unavailable: fetch only the multi-platform index */
    bool index_alone;
    unsigned failures;
    uint64_t again_ms;
};

struct supply_repair {
    struct list wanted;
    struct map by_hash;
    bool busy;
    struct supply_repair_wish fetching; /* the fetch under way while busy; its source is NULL */
    uint64_t began_ms;                  /* when that fetch began */
    uint64_t next_ms;                   /* when cluster.repair_bytes_per_s allows the next fetch */
};

static struct wanted *wanted_find(const struct supply_repair *r, uint64_t hash)
{
    return map_get(&r->by_hash, (struct str){ (const char *)&hash, sizeof hash });
}

static void wanted_free(struct supply_repair *r, struct wanted *x)
{
    (void)map_remove(&r->by_hash, (struct str){ (const char *)&x->wish.hash, sizeof x->wish.hash });
    list_remove(&x->link);
    mem_free(x);
}

/* ---- requests for images, from uv_replicas.c ---- */

void supply_repair_begin(struct node *n)
{
    LIST_EACH (pos, &n->supply->repair->wanted) {
        LIST_ITEM(pos, struct wanted, link)->renewed = false;
    }
}

void supply_repair_want(struct node *n, const struct supply_repair_wish *wish)
{
    struct supply_repair *r = n->supply->repair;
    struct wanted *x = wanted_find(r, wish->hash);

    if (x == NULL) {
        x = mem_zalloc(sizeof *x);
        x->wish.hash = wish->hash;
        INSIST(map_add(&r->by_hash,
                       (struct str){ (const char *)&x->wish.hash, sizeof x->wish.hash }, x) == 0);
        list_init(&x->link);
        list_push_back(&r->wanted, &x->link);
    }
    x->wish = *wish;
    (void)str_copy(x->source, sizeof x->source, str_of(wish->source));
    x->wish.source = x->source;
    x->renewed = true;
}

void supply_repair_end(struct node *n)
{
    LIST_EACH_SAFE (pos, &n->supply->repair->wanted) {
        struct wanted *x = LIST_ITEM(pos, struct wanted, link);
        if (!x->renewed) {
            wanted_free(n->supply->repair, x);
        }
    }
    supply_repair_tick(n);
}

/* ---- fetching ---- */

static void failed(struct node *n, struct wanted *x, const char *why)
{
    if (x->failures != 0 && !x->wish.is_optional && base_may_warn(n)) {
        log_warn("cannot copy image %s to this node: %s", IMAGE_REF_TEXT(&x->wish.ref), why);
    }
    x->again_ms =
        loop_now_ms(n->loop) + backoff_get_pause_ms(++x->failures, AGAIN_MIN_MS, AGAIN_MAX_MS);
}

/* Unpacks a fetched replica, so that it can start at once and is published as ready. */
static void on_resolved(void *arg, int status, struct image_resolved *image, const struct err *e)
{
    struct node *n = arg;

    if (status != 0 || supply_find(n, &image->digest) != NULL) {
        image_resolved_free(image);
        return;
    }
    struct supply_image *img = supply_add(n, image);
    if (img->resolved->layers_len != 0) {
        supply_unpack(n, img);
    }
    if (img->state == SUPPLY_COLD) {
        supply_forget(n, img); /* the launcher is busy */
    }
}

static void on_fetched(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct node *n = arg;
    struct supply_repair *r = n->supply->repair;
    struct wanted *x = wanted_find(r, r->fetching.hash);
    const struct image_ref by_digest = { .digest = r->fetching.ref.digest };

    r->busy = false;
    r->next_ms = r->began_ms + got->bytes * 1000 / n->settings.cluster.repair_bytes_per_s;
    if (rc == 0) {
        log_info("copied image %s to this node: %llu bytes", DIGEST_TEXT(&by_digest.digest),
                 (unsigned long long)got->bytes);
        supply_fetched(n, &r->fetching.ref);
        if (r->fetching.is_named) {
            image_store_resolve(n->images, &n->scope, &by_digest, on_resolved, n);
        }
    }
    if (x != NULL && rc == 0) {
        wanted_free(r, x);
    } else if (x != NULL) {
        x->index_alone = rc == -ENOTSUP || rc == -ENOENT;
        failed(n, x, why);
    }
    supply_repair_tick(n);
}

/* Checks that there is disk space for a replica; runs have priority. An optional replica must also
 * not make the store evict other images. */
static int check_room(struct node *n, const struct supply_repair_wish *wish, struct err *e)
{
    const uint64_t bytes = supply_bytes(n, &wish->ref.digest);
    struct image_store_stats st;
    struct sys_space disk;

    if (sys_space(n->dirs.spool, &disk) == 0) {
        const uint64_t keep = disk.total_bytes / 10 + n->settings.store.min_free_bytes;
        if (disk.free_bytes <= keep || bytes >= (disk.free_bytes - keep) / IMAGE_UNPACKED_FACTOR) {
            return err_say(
                e, -ENOSPC,
                "too little disk space: at an estimated %d times its size, the unpacked "
                "image would leave less than store.min_free_bytes plus a tenth of the disk",
                IMAGE_UNPACKED_FACTOR);
        }
    }
    if (wish->is_optional && n->supply->evicted_ms != 0 &&
        loop_now_ms(n->loop) - n->supply->evicted_ms < EVICTED_MS) {
        return err_say(e, -ENOSPC, "images have been evicted for lack of disk space");
    }
    image_store_stats(n->images, &st);
    return !wish->is_optional || st.limit_bytes == 0 || st.bytes + bytes < st.limit_bytes / 4 * 3
               ? 0
               : err_say(e, -ENOSPC, "the image store is three quarters full");
}

static void fetch(struct node *n, struct wanted *x)
{
    struct supply_repair *r = n->supply->repair;
    const enum supply_pull_mode mode = x->index_alone     ? SUPPLY_PULL_INDEX_ALONE
                                       : x->wish.is_named ? SUPPLY_PULL_UNPACK
                                                          : SUPPLY_PULL_STORE;
    struct err e = { .code = 0 };
    int rc = check_room(n, &x->wish, &e);

    rc = rc == 0 ? supply_pull_digest(n, &n->scope, x->wish.ref.repository, &x->wish.ref.digest,
                                      x->source, mode, on_fetched, n, &e)
                 : rc;
    if (rc != 0) {
        failed(n, x, err_text(&e));
        return;
    }
    r->busy = true;
    r->began_ms = loop_now_ms(n->loop);
    r->fetching = x->wish;
    r->fetching.source = NULL;
}

void supply_repair_tick(struct node *n)
{
    enum { TRIES_MAX = 16 }; /* fetches that may fail immediately in one tick */
    struct supply_repair *r = n->supply->repair;
    const uint64_t now_ms = loop_now_ms(n->loop);
    unsigned tries = 0;

    if (!roster_is_valid_replica_node(n, n->id32)) {
        return;
    }
    LIST_EACH (pos, &r->wanted) {
        struct wanted *x = LIST_ITEM(pos, struct wanted, link);
        const bool due = now_ms >= x->again_ms && (x->wish.is_urgent || now_ms >= r->next_ms);
        if (r->busy || (due && tries++ == TRIES_MAX)) {
            return;
        }
        if (due) {
            fetch(n, x);
        }
    }
}

static void repair_release(void *p)
{
    struct supply_repair *r = p;

    LIST_EACH_SAFE (pos, &r->wanted) {
        wanted_free(r, LIST_ITEM(pos, struct wanted, link));
    }
    map_release(&r->by_hash);
}

struct supply_repair *supply_repair_new(struct node *n)
{
    struct supply_repair *r = scope_alloc(&n->scope, sizeof *r, repair_release);

    list_init(&r->wanted);
    map_init(&r->by_hash, SIZE_MAX, sys_random_u64(), sys_random_u64());
    return r;
}
