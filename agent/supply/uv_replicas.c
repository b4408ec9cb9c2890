/*
 * The replicas of images. Each image that a tag or a job names (uv_named.c) belongs on the
 * store.replicas nodes that the roster picks for its digest. The platforms of a multi-platform
 * index are images too, and belong on the same nodes as the index. While one of these nodes is
 * missing, the next live node in the roster's order is its substitute.
 *
 * When the roster, the set of these images or any node's store has changed, each node goes through
 * all of them (a "walk"):
 *
 *   this node is a replica and lacks the image    -> it is fetched (uv_repair.c)
 *   this node is a replica, or a replica lacks it -> the store does not evict it
 *   a replica lacks it                            -> one node that holds it counts it as lacking
 *
 * So a surplus copy may be evicted once all replica nodes have reported that they hold the image.
 * An image that was pulled from an upstream may always be evicted. Both kinds are *spare*, and go
 * when the disk lacks room (uv_evict.c).
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/cluster/uv_roster.h"
#include "agent/supply/uv_supply_internal.h"
#include "common/mem.h"
#include "common/num.h"
#include "common/rendezvous.h"
#include "common/sys/sys.h"

enum {
    NAMES_PER_MS = 10, /* the pause after a walk grows with the number of tags and jobs */
};

struct supply_replicas {
    uint64_t version; /* the roster's version at the last walk */
    uint64_t lacking;
    uint64_t next_ms; /* earliest time of the next walk */
    uint64_t pause_ms;
    uint64_t *tagged; /* sorted hashes of the images that had a pushed tag at the last walk */
    size_t tagged_len;
    char lost[512]; /* see supply_list_lost_tags() */
};

struct item {
    struct list link;
    struct {
        uint64_t hash;  /* supply_held_hash() */
        uint64_t place; /* the key by which the roster picks its replica nodes */
    } id;
    struct image_ref ref; /* with one of its tags, if it has any */
    /* the multi-platform index that this image is a platform of; else the item itself */
    struct item *index;
    bool can_be_pulled; /* all of its tags were pulled from an upstream */
    bool here;
    bool is_needed; /* the store has to keep this image, or one of its platforms */
};

struct walk {
    struct node *node;
    struct list items;
    struct map by_id;
    size_t names;
    size_t ranks; /* so many nodes of the roster's order include store.replicas live nodes */
    uint64_t lacking;
};

/* ---- collecting the images that need replicas ---- */

/* Hashes an image's digest to the number from which roster_choose_replica_nodes() picks the nodes
 * that store the image. */
static uint64_t place_of(const struct digest *d)
{
    return rendezvous_key((struct str){ (const char *)d->b, 16 });
}

static void item_add(struct walk *w, const struct image_ref *ref, struct item *index,
                     bool can_be_pulled)
{
    const struct item wanted = {
        .id = { supply_held_hash(ref->repository, &ref->digest),
                index != NULL ? index->id.place : place_of(&ref->digest) },
        .ref = *ref,
        .can_be_pulled = true,
    };
    struct item *x = map_get(&w->by_id, (struct str){ (const char *)&wanted.id, sizeof wanted.id });

    if (x == NULL) {
        x = mem_dup(&wanted, sizeof wanted);
        INSIST(map_add(&w->by_id, (struct str){ (const char *)&x->id, sizeof x->id }, x) == 0);
        x->index = index != NULL ? index : x;
        list_init(&x->link);
        list_push_back(&w->items, &x->link);
    }
    x->can_be_pulled = x->can_be_pulled && can_be_pulled;
}

static void named_came(struct node *n, const struct image_ref *ref, void *arg)
{
    struct walk *w = arg;
    char key[TABLE_KEY_MAX + 1];
    struct tag_state state;

    w->names++;
    item_add(w, ref, NULL,
             ref->tag[0] != '\0' && supply_has_upstream(n, ref->repository) &&
                 supply_tag_key(ref, key) && supply_tag_latest(n, str_of(key), &state) &&
                 !state.pushed);
}

static void platforms_add(struct walk *w, const struct item *x, struct str digests)
{
    struct image_ref ref = x->ref;
    struct str text;

    ref.tag[0] = '\0';
    while (str_split(&digests, ' ', &text)) {
        if (digest_parse(text, &ref.digest, NULL) == 0) {
            item_add(w, &ref, x->index, x->can_be_pulled);
        }
    }
}

/* ---- the nodes that hold an image ---- */

static bool member_holds(const struct node *n, const struct member *m, const struct item *x)
{
    return m != NULL && supply_held_by(n, m->name, x->id.hash);
}

struct replica_nodes {
    size_t live;     /* live nodes that hold the image and count in the roster, this one too */
    uint32_t first;  /* the lowest id among the live ones; 0: none */
    bool at_leaving; /* a live member that is leaving the roster holds the image */
    const struct member *source; /* any live member that holds the image; NULL: none */
};

static struct replica_nodes holders_find(const struct node *n, const struct item *x)
{
    const bool self = x->here && roster_is_valid_replica_node(n, n->id32);
    struct replica_nodes h = { .live = self, .first = self ? n->id32 : 0 };

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        const bool live = m->alive && !m->hidden;
        if (!member_holds(n, m, x)) {
            continue;
        }
        h.source = live ? m : h.source;
        h.at_leaving =
            h.at_leaving || (live && !m->is_runner && !roster_is_valid_replica_node(n, m->id));
        if (roster_is_valid_replica_node(n, m->id)) {
            h.live += live;
            h.first = live && (h.first == 0 || m->id < h.first) ? m->id : h.first;
        }
    }
    return h;
}

struct verdict {
    bool is_replica; /* this node is a replica node of the image, or a substitute */
    bool is_substitute;
    bool is_first;   /* this node is the first live replica node */
    bool lacks;      /* some live replica node lacks the image */
    bool lacks_node; /* a missing replica node has no substitute */
};

static bool is_node_live(const struct node *n, uint32_t id)
{
    return id == n->id32 || member_find_live_by_id(n, id) != NULL;
}

static size_t count_missing_nodes(const struct node *n)
{
    size_t live = roster_is_valid_replica_node(n, n->id32);

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        live +=
            m->alive && !m->hidden && m->id != n->id32 && roster_is_valid_replica_node(n, m->id);
    }
    return live < roster_count_replica_nodes(n) ? roster_count_replica_nodes(n) - live : 0;
}

static struct verdict judge(const struct walk *w, const struct item *x,
                            const struct replica_nodes *h)
{
    const struct node *n = w->node;
    const size_t wanted = n->settings.store.replicas;
    uint32_t ids[ROSTER_NODES_MAX];
    const size_t len = roster_choose_replica_nodes(n, x->id.place, 0, ids, w->ranks);
    struct verdict v = { .lacks = h->live == 0 };
    size_t live = 0;

    if (wanted == 1 && h->first != 0) {
        /* With one replica wanted, the live holder with the lowest id is the replica node, so the
         * image stays where it is. */
        ids[0] = h->first;
    }
    for (size_t i = 0; i < len && live < wanted; i++) {
        if (!is_node_live(n, ids[i])) {
            continue;
        }
        if (ids[i] == n->id32) {
            v.is_replica = true;
            v.is_substitute = i >= wanted;
            v.is_first = live == 0;
            v.lacks = v.lacks || !x->here;
        } else if (!member_holds(n, member_find_live_by_id(n, ids[i]), x)) {
            v.lacks = true;
        }
        live++;
    }
    v.lacks_node = live < wanted && live < len;
    return v;
}

/* Is this a pushed tag whose image no live node has? */
static bool is_tag_lost(const struct item *x, const struct replica_nodes *h)
{
    return !x->here && h->source == NULL && x->ref.tag[0] != '\0' && !x->can_be_pulled;
}

static void note_lost_tag(struct supply_replicas *r, const struct image_ref *ref)
{
    const size_t len = strlen(r->lost);
    const size_t room = sizeof r->lost - len;

    if ((size_t)snprintf(r->lost + len, room, " %s:%s", ref->repository, ref->tag) >= room) {
        r->lost[len] = '\0';
    }
}

const char *supply_list_lost_tags(const struct node *n)
{
    return n->supply->replicas->lost;
}

/* Should this node count the image as lacking replicas? The counts of all nodes are added up, so
 * only one node counts each image. But a leaving node counts every image that still depends on it.
 */
static bool counts_here(const struct node *n, const struct item *x, const struct replica_nodes *h,
                        const struct verdict *v)
{
    if (!x->here) {
        return v->is_first && is_tag_lost(x, h);
    }
    if (base_is_runner(n)) {
        return false;
    }
    if (!roster_is_valid_replica_node(n, n->id32)) {
        return x->can_be_pulled ? h->live == 0 : v->lacks;
    }
    return (v->lacks || v->lacks_node) && h->first == n->id32 && !x->can_be_pulled;
}

/* ---- the walk: one pass over all images that need replicas ---- */

/* Checks one image's replicas: counts it if it lacks some, and requests a fetch if this node should
 * hold it but does not. Returns whether the store has to keep the image. */
static bool visit(struct walk *w, const struct item *x)
{
    struct node *n = w->node;
    const struct replica_nodes h = holders_find(n, x);
    const struct verdict v = judge(w, x, &h);
    const bool is_optional = x->can_be_pulled && h.live != 0;

    w->lacking += counts_here(n, x, &h, &v);
    if (is_tag_lost(x, &h)) {
        note_lost_tag(n->supply->replicas, &x->ref);
    }
    if (v.is_replica && !x->here && h.source != NULL && !(v.is_substitute && is_optional)) {
        const struct supply_repair_wish wish = { .ref = x->ref,
                                                 .hash = x->id.hash,
                                                 .source = h.source->name,
                                                 .is_named = x->index == x,
                                                 .is_urgent = h.at_leaving,
                                                 .is_optional = is_optional };
        supply_repair_want(n, &wish);
    }
    return x->here && !x->can_be_pulled && (v.is_replica || v.lacks);
}

static int order_digests(const void *a, const void *b)
{
    return digest_cmp(a, b);
}

/* Takes ownership of `spares`. An image that is new in the list counts as used now. */
static void replace_spares(struct node *n, struct supply_spare *spares, size_t len)
{
    struct supply *s = n->supply;

    qsort(spares, len, sizeof *spares, num_order);
    for (size_t i = 0, old = 0; i < len; i++) {
        while (old < s->spares_len && s->spares[old].hash < spares[i].hash) {
            old++;
        }
        const bool is_known = old < s->spares_len && s->spares[old].hash == spares[i].hash;
        spares[i].used_ms = is_known ? s->spares[old].used_ms : loop_now_ms(n->loop);
    }
    mem_free(s->spares);
    s->spares = spares;
    s->spares_len = len;
}

/* The digests decide, because a platform of a spare index may be an image that a job names. */
static void list_spares(struct walk *w, struct digest *kept, size_t kept_len, size_t held_len)
{
    struct supply_spare *spares = mem_zalloc((held_len + 1) * sizeof *spares);
    size_t len = 0;

    qsort(kept, kept_len, sizeof *kept, order_digests);
    LIST_EACH (pos, &w->items) {
        const struct item *x = LIST_ITEM(pos, struct item, link);
        if (bsearch(&x->ref.digest, kept, kept_len, sizeof *kept, order_digests) != NULL) {
            x->index->is_needed = true;
        }
    }
    LIST_EACH (pos, &w->items) {
        const struct item *x = LIST_ITEM(pos, struct item, link);
        if (x->here && x->index == x && !x->is_needed) {
            spares[len] = (struct supply_spare){ .hash = x->id.hash, .ref = x->ref };
            spares[len++].ref.tag[0] = '\0';
        }
    }
    replace_spares(w->node, spares, len);
}

static void visit_all(struct walk *w)
{
    struct node *n = w->node;
    AUTO_MEM uint64_t *held = mem_zalloc((w->by_id.len + 1) * sizeof *held);
    AUTO_MEM struct digest *kept = mem_zalloc((w->by_id.len + 1) * sizeof *kept);
    size_t held_len = 0;
    size_t kept_len = 0;

    supply_repair_begin(n);
    LIST_EACH (pos, &w->items) {
        const struct item *x = LIST_ITEM(pos, struct item, link);
        if (x->here) {
            held[held_len++] = x->id.hash;
        }
        if (visit(w, x)) {
            kept[kept_len++] = x->ref.digest;
        }
    }
    image_store_protect(n->images, kept, kept_len);
    list_spares(w, kept, kept_len, held_len);
    supply_held_publish(n, held, held_len);
    supply_repair_end(n);
}

static void note_tagged(struct supply_replicas *r, const struct walk *w)
{
    mem_free(r->tagged);
    r->tagged = mem_zalloc((w->by_id.len + 1) * sizeof *r->tagged);
    r->tagged_len = 0;
    LIST_EACH (pos, &w->items) {
        const struct item *x = LIST_ITEM(pos, struct item, link);
        if (x->ref.tag[0] != '\0' && !x->can_be_pulled) {
            r->tagged[r->tagged_len++] = x->id.hash;
        }
    }
    qsort(r->tagged, r->tagged_len, sizeof *r->tagged, num_order);
}

bool supply_replicas_has_tagged(const struct node *n, uint64_t hash)
{
    const struct supply_replicas *r = n->supply->replicas;

    return r->tagged_len != 0 &&
           bsearch(&hash, r->tagged, r->tagged_len, sizeof hash, num_order) != NULL;
}

static void walk(struct node *n)
{
    struct supply_replicas *r = n->supply->replicas;
    struct walk w = { .node = n, .ranks = n->settings.store.replicas + count_missing_nodes(n) };

    n->supply->replicas_due = false;
    r->version = roster_get_version(n);
    r->lost[0] = '\0';
    list_init(&w.items);
    map_init(&w.by_id, SIZE_MAX, sys_random_u64(), sys_random_u64());
    supply_each_named(n, named_came, &w);
    LIST_EACH (pos, &w.items) { /* also reaches the items that platforms_add() appends */
        struct item *x = LIST_ITEM(pos, struct item, link);
        struct str platforms = STR("");
        x->here = supply_held_here(n, &x->ref, &platforms);
        platforms_add(&w, x, platforms);
    }
    visit_all(&w);
    r->lacking = w.lacking;
    r->pause_ms = (w.names + w.by_id.len * (1 + member_count(n) / 8)) / NAMES_PER_MS;
    note_tagged(r, &w);
    map_release(&w.by_id);
    LIST_EACH_SAFE (pos, &w.items) {
        mem_free(LIST_ITEM(pos, struct item, link));
    }
}

static bool is_due(const struct node *n)
{
    return n->supply->replicas_due || n->supply->replicas->version != roster_get_version(n);
}

bool supply_replicas_are_current(struct node *n)
{
    return supply_held_is_current(n) && !is_due(n);
}

static void walk_if_due(struct node *n)
{
    struct supply_replicas *r = n->supply->replicas;

    if (is_due(n)) {
        walk(n);
    }
    r->next_ms = loop_now_ms(n->loop) + r->pause_ms;
}

void supply_replicas_tick(struct node *n)
{
    const struct supply_replicas *r = n->supply->replicas;
    const bool may_walk = loop_now_ms(n->loop) >= r->next_ms;
    const bool current = supply_held_is_current(n);

    if (may_walk && !current) {
        supply_held_read(n, walk_if_due);
    } else if (may_walk && is_due(n)) {
        walk_if_due(n);
    }
    /* Report how many images lack replicas. A leaving node reports version 0 while that count may
     * predate the last push, so that it does not finish leaving too early. */
    const bool outdated =
        (!current || n->supply->replicas_due) && !roster_is_valid_replica_node(n, n->id32);
    roster_record_missing_replicas(n, ROSTER_IMAGES, outdated ? 0 : r->version, r->lacking);
    supply_repair_tick(n);
}

static void replicas_release(void *p)
{
    const struct supply_replicas *r = p;

    mem_free(r->tagged);
}

struct supply_replicas *supply_replicas_new(struct node *n)
{
    return scope_alloc(&n->scope, sizeof(struct supply_replicas), replicas_release);
}
