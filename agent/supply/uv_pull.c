/*
 * Images that are not here: which members have them, and fetching them by digest.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/cluster/uv_roster.h"
#include "agent/supply/uv_supply_internal.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"

int supply_pull_start(struct node *n, struct err *e)
{
    return image_fetcher_new(n->loop, n->images, peer_get_stream_client(n), NULL,
                             &n->supply->fetcher, e);
}

/* Does the member `owner` report in the shared table that it has the image d? */
static bool has_it(const struct node *n, const char *owner, const char *repository,
                   const struct digest *d)
{
    struct table_walk walk = { .type = TABLE_IMAGE, .owner = str_of(owner) };
    struct table_row_view row;
    uint64_t ready[256];
    struct row_tag t;

    if (supply_held_by(n, owner, supply_held_hash(repository, d))) {
        return true;
    }
    while (table_next(table_core(n->table), &walk, &row)) {
        if (row.key.n != 0) {
            if (row_parse_image_tag(row.value, &t, NULL) == 0 && digest_eq(&t.digest, d)) {
                return true;
            }
            continue;
        }
        size_t len = row_parse_ready_images(row.value, ready, ARRAY_LEN(ready));
        for (size_t i = 0; i < len; i++) {
            if (ready[i] == row_hash_image_digest(d)) {
                return true;
            }
        }
    }
    return false;
}

static bool somebody_has(const struct node *n, const char *repository, const struct digest *d)
{
    LIST_EACH (pos, member_list(n)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        if (p->alive && !p->hidden && has_it(n, p->name, repository, d)) {
            return true;
        }
    }
    return false;
}

struct sources {
    struct image_header identity;
    struct image_source v[IMAGE_SOURCES_MAX];
    size_t n;
};

static void source_add(const struct node *n, struct sources *s, const struct member *p)
{
    struct http_target to;

    if (s->n < IMAGE_SOURCES_MAX && p->alive && !p->hidden &&
        peer_find_address(n, str_of(p->name), &to)) {
        s->v[s->n++] =
            (struct image_source){ .target = to, .headers = &s->identity, .headers_len = 1 };
    }
}

/* Chooses the members to fetch from: `first` (which offered the run), then all that report having
 * the image. If none does, a row may still be on its way or the image may have lost its tag, so any
 * member is tried. */
static void sources_find(const struct node *n, const char *first, const char *repository,
                         const struct digest *d, struct sources *s)
{
    const struct member *owner = member_find(n, str_of(first));

    if (owner != NULL && has_it(n, first, repository, d)) {
        source_add(n, s, owner);
    }
    LIST_EACH (pos, member_list(n)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        if (strcmp(p->name, first) != 0 && has_it(n, p->name, repository, d)) {
            source_add(n, s, p);
        }
    }
    if (s->n != 0) {
        return;
    }
    if (owner != NULL) {
        source_add(n, s, owner);
    }
    LIST_EACH (pos, member_list(n)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        if (strcmp(p->name, first) != 0) {
            source_add(n, s, p);
        }
    }
}

bool supply_is_any_node_missing(const struct node *n)
{
    struct roster_absent absent;

    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        if (absent.is_missing) {
            return true;
        }
    }
    return false;
}

bool supply_awaits_missing_node(const struct node *n, const struct run *run)
{
    const struct digest *d = &run->image_digest;
    struct sources s = { .n = 0 };
    struct image_ref ref;
    struct digest tagged;

    if (d->algo == DIGEST_NONE || !supply_is_any_node_missing(n) || supply_has(n, d) ||
        image_ref_parse(str_of(run->image), &ref, NULL) != 0 ||
        supply_has_upstream(n, ref.repository) || somebody_has(n, ref.repository, d)) {
        return false;
    }
    /* Members need not report an image that has no tag, so a fetch has to try them. */
    sources_find(n, "", ref.repository, d, &s);
    return s.n == 0 || (supply_tag(n, ref.repository, ref.tag, &tagged) && digest_eq(&tagged, d));
}

int supply_pull_digest(struct node *n, struct scope *scope, const char *repository,
                       const struct digest *d, const char *first, enum supply_pull_mode mode,
                       image_fetch_fn *fn, void *arg, struct err *e)
{
    struct sources s = { .identity = { "Agent-Node", n->settings.node.name } };

    sources_find(n, first, repository, d, &s);
    if (s.n == 0) {
        return err_say(e, -ENOENT, "no reachable node has the image");
    }
    const struct image_fetch_request req = {
        .repository = repository,
        .digest = *d,
        .sources = s.v,
        .sources_len = s.n,
        .deadline_ms = SUPPLY_PULL_MS,
        .caller = scope,
        .on_layer = { mode == SUPPLY_PULL_UNPACK ? supply_unpack_early : NULL, n },
        .index_alone = mode == SUPPLY_PULL_INDEX_ALONE,
    };
    return image_fetch_start(n->supply->fetcher, &req, fn, arg, NULL, e);
}

/* ---- image names ---- */

static bool somebody_holds(const struct node *n, const char *key, const struct digest *d)
{
    LIST_EACH (pos, member_list(n)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        if (p->alive && !p->hidden && supply_tag_held(n, p->name, str_of(key), d)) {
            return true;
        }
    }
    return false;
}

bool supply_in_cluster(struct node *n, const struct image_ref *ref, struct digest *ret)
{
    char key[TABLE_KEY_MAX + 1];
    struct digest d = ref->digest;
    bool found = false;

    if (d.algo == DIGEST_NONE) {
        if (!supply_tag_key(ref, key) || !supply_tag(n, ref->repository, ref->tag, &d)) {
            return false;
        }
        found = somebody_holds(n, key, &d);
    }
    if (!found && !somebody_has(n, ref->repository, &d)) {
        return false;
    }
    *ret = d;
    return true;
}

const char *supply_find_holder(struct node *n, const struct image_ref *ref)
{
    struct digest d;

    if (!supply_in_cluster(n, ref, &d) || supply_has(n, &d)) {
        return NULL;
    }
    LIST_EACH (pos, member_list(n)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        if (p->alive && !p->hidden && has_it(n, p->name, ref->repository, &d)) {
            return p->name;
        }
    }
    return NULL;
}

void supply_fetched(struct node *n, const struct image_ref *ref)
{
    char key[TABLE_KEY_MAX + 1];

    if (ref->tag[0] != '\0' && supply_tag_key(ref, key)) {
        supply_retag(n, str_of(key));
        supply_retags_tick(n);
    }
}

/* ---- images of waiting runs ---- */

struct keeping {
    struct node *node;
    struct image_ref ref;
};

static void on_kept(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct keeping *k = arg;

    if (rc != 0) {
        log_info("cannot copy the image of a waiting run to this node: %s", why);
    }
    (void)scope_end(scope_of(k));
}

static void on_used(void *arg, int status, struct image_resolved *image, const struct err *e)
{
    struct keeping *k = arg;
    struct node *n = k->node;
    struct digest named;

    image_resolved_free(image);
    /* Fetch the image only if it is not here and the run's tag no longer names it. While the tag
     * names it, the nodes that hold the image keep it. */
    if (status != -ENOENT ||
        (supply_tag(n, k->ref.repository, k->ref.tag, &named) &&
         digest_eq(&named, &k->ref.digest)) ||
        supply_pull_digest(n, scope_of(k), k->ref.repository, &k->ref.digest, "", SUPPLY_PULL_STORE,
                           on_kept, k, NULL) != 0) {
        (void)scope_end(scope_of(k));
    }
}

void supply_keep_for(struct node *n, const struct run *run)
{
    const struct image_ref by_digest = { .digest = run->image_digest };
    struct keeping *k = base_open(&n->scope, sizeof *k, NULL);
    int rc = image_ref_parse(str_of(run->image), &k->ref, NULL);

    k->node = n;
    k->ref.digest = run->image_digest;
    if (rc != 0 || image_store_resolve(n->images, scope_of(k), &by_digest, on_used, k) != 0) {
        (void)scope_end(scope_of(k));
    }
}
