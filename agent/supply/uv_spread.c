/*
 * Images of which the cluster has too few copies: a run is on the disks of several nodes, and so is
 * the image without which it could not begin.
 *
 *   a member's tag ── too few hold it, and we are next in rendezvous order? ── fetch ── tag ──
 * unpack
 *
 * Each node looks at one member's tags a second and fetches one image at a time. A copy has the
 * tag, so other nodes copy from it in their turn when the node that was pushed to is gone.
 */
#include <errno.h>
#include <string.h>

#include "agent/jobs/replica.h"
#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    LOOK_MS = 1000,
    AGAIN_MS = 120 * 1000, /* the same image, when it is still not here */
    TRIED_MAX = 64,
    UNPACKED = 4, /* times its size an image takes with its layers, about */
};

/* How far a member's tags were looked at, for copies. */
struct looked {
    struct list link;
    uint32_t id;
    size_t rows; /* in this round */
};

struct supply_spread {
    struct node *node;
    struct list looked;
    uint64_t looked_ms;
    char owner[RUN_NODE_CAP]; /* whose tags were looked at last */
    bool busy;
    struct image_ref ref; /* while busy: tag and digest */
    size_t tried_len;
    struct {
        uint64_t hash; /* of tag and digest */
        uint64_t until_ms;
    } tried[TRIED_MAX]; /* the last ones, in a ring */
};

struct supply_spread *supply_spread_new(struct node *n)
{
    struct supply_spread *s = base_new(sizeof *s, "the copies of images");

    s->node = n;
    list_init(&s->looked);
    return s;
}

void supply_spread_free(struct node *n)
{
    struct supply_spread *s = n->supply->spread;

    while (!list_empty(&s->looked)) {
        struct looked *l = LIST_ITEM(s->looked.next, struct looked, link);
        list_remove(&l->link);
        mem_free(l);
    }
    n->supply->spread = mem_free(s);
}

static struct looked *looked_at(struct supply_spread *s, uint32_t id)
{
    LIST_EACH (pos, &s->looked) {
        struct looked *l = LIST_ITEM(pos, struct looked, link);
        if (l->id == id) {
            return l;
        }
    }
    struct looked *l = base_new(sizeof *l, "a member");
    l->id = id;
    list_push_back(&s->looked, &l->link);
    return l;
}

void supply_spread_member(struct node *n, const struct member_news *news)
{
    if (news->came || news->died) {
        struct looked *l = looked_at(n->supply->spread, news->member->id);
        list_remove(&l->link);
        mem_free(l);
    }
}

static bool tried_lately(const struct supply_spread *s, uint64_t hash)
{
    for (size_t i = 0; i < TRIED_MAX; i++) {
        if (s->tried[i].until_ms > s->looked_ms && s->tried[i].hash == hash) {
            return true;
        }
    }
    return false;
}

/* Unpacked it can start at once, and the others hear that it is here. */
static void on_resolved(void *arg, int status, struct image_resolved *image, const struct err *e)
{
    struct supply_spread *s = arg;
    struct node *n = s->node;

    s->busy = false;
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

static void unpack(struct supply_spread *s)
{
    const struct image_ref ref = { .digest = s->ref.digest };

    s->busy = image_store_resolve(s->node->images, &s->node->scope, &ref, on_resolved, s) == 0;
}

static void on_fetched(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct supply_spread *s = arg;
    char text[DIGEST_TEXT_CAP];

    s->busy = false;
    (void)digest_format(&s->ref.digest, text);
    if (rc != 0) {
        log_info("image %s has no copy here: %s", text, why);
        return;
    }
    log_info("image %s has a copy here: %llu bytes came", text, (unsigned long long)got->bytes);
    supply_fetched(s->node, &s->ref);
    unpack(s);
}

/* Do too few live members hold the tag's image, and is this node among the next to get it? */
static bool is_ours(const struct node *n, struct str key, const struct digest *d)
{
    uint32_t others[MEMBER_IDS_MAX] = { n->id32 };
    uint32_t next[RUN_HOLDERS_MAX];
    size_t missing = n->settings.store.replicas;
    size_t len = 1;
    struct ulid id;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (!m->alive || m->hidden) {
            continue;
        }
        if (supply_tag_held(n, m->name, key, d)) {
            if (--missing == 0) {
                return false;
            }
        } else if (!m->draining && len < MEMBER_IDS_MAX) {
            others[len++] = m->id;
        }
    }
    memcpy(id.b, d->b, sizeof(id.b));
    len = job_replica_holders(id, 0, others, len, next, missing);
    for (size_t i = 0; i < len; i++) {
        if (next[i] == n->id32) {
            return true;
        }
    }
    return false;
}

/* A copy takes nobody's room: what the store would soon have to give up is not fetched, and runs
 * need the disk more. */
static bool fits(struct node *n, uint64_t bytes)
{
    struct image_store_stats st;
    struct sys_space disk;

    if (sys_space(n->dirs.spool, &disk) == 0) {
        uint64_t keep = disk.total_bytes / 10 + n->settings.store.min_free_bytes;
        if (disk.free_bytes <= keep || bytes >= (disk.free_bytes - keep) / UNPACKED) {
            return false;
        }
    }
    image_store_stats(n->images, &st);
    return st.limit_bytes == 0 || st.bytes + bytes < st.limit_bytes / 4 * 3;
}

/* Starts what this tag asks for. False: nothing. */
static bool look_at_tag(struct supply_spread *s, const struct member *owner, struct str key,
                        const struct row_tag *t)
{
    struct node *n = s->node;
    const uint64_t hash = map_hash(row_image_hash(&t->digest), 0, key.p, key.n);
    struct tag_state latest;

    if (tried_lately(s, hash) || supply_tag_held(n, n->settings.node.name, key, &t->digest) ||
        !is_ours(n, key, &t->digest) || !supply_tag_latest(n, key, &latest) ||
        !digest_eq(&latest.digest, &t->digest) || !fits(n, t->bytes) ||
        !supply_tag_ref(key, &s->ref)) {
        return false;
    }
    size_t at = s->tried_len++ % TRIED_MAX;
    s->tried[at].hash = hash;
    s->tried[at].until_ms = s->looked_ms + AGAIN_MS;
    s->ref.digest = t->digest;
    /* Also when the image is here under another name: then only its manifest is fetched. */
    s->busy = supply_pull_digest(n, &n->scope, s->ref.repository, &t->digest, owner->name, true,
                                 on_fetched, s, NULL) == 0;
    return true;
}

/* Goes on behind the tag that was the last to be asked for. */
static void look_at_member(struct supply_spread *s, const struct member *owner)
{
    struct looked *l = looked_at(s, owner->id);
    struct node *n = s->node;
    struct table_walk walk = { .type = TABLE_IMAGE, .owner = str_of(owner->name) };
    struct table_row_view row;
    struct row_tag *t = mem_alloc(sizeof(*t));
    bool found = false;
    size_t rows = 0;

    while (t != NULL && !found && table_next(table_core(n->table), &walk, &row)) {
        found = ++rows > l->rows && row.key.n != 0 && row_tag_parse(row.value, t, NULL) == 0 &&
                look_at_tag(s, owner, row.key, t);
    }
    l->rows = found ? rows : 0;
    mem_free(t);
}

void supply_spread_look(struct node *n)
{
    struct supply_spread *s = n->supply->spread;
    uint64_t now = loop_now_ms(n->loop);
    const struct member *first = NULL;
    const struct member *next = NULL;
    bool passed = false;

    if (s->busy || now - s->looked_ms < LOOK_MS || n->draining || !n->ready ||
        n->settings.store.replicas < 2) {
        return;
    }
    s->looked_ms = now;
    LIST_EACH (pos, member_list(n)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        first = first != NULL ? first : p;
        if (passed) {
            next = p;
            break;
        }
        passed = strcmp(p->name, s->owner) == 0;
    }
    next = next != NULL ? next : first;
    if (next != NULL) {
        (void)str_copy(s->owner, sizeof(s->owner), str_of(next->name));
        look_at_member(s, next);
    }
}
