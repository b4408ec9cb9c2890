/*
 * Images that are not here: which digest a tag is in the cluster, and fetching by digest from the
 * members that have it.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/supply/uv_supply_internal.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"

enum { PULL_DEADLINE_MS = 15 * 60 * 1000 };

int supply_pull_start(struct node *n, struct err *e)
{
    return image_fetcher_new(n->loop, n->images, peer_streams(n), NULL, &n->supply->fetcher, e);
}

/* Does this member's row say that it has the digest? */
static bool has_it(const struct node *n, struct str owner, const struct digest *d)
{
    struct table_walk walk = { .type = TABLE_IMAGE, .owner = owner };
    struct table_row_view row;
    uint64_t ready[256];
    struct row_tag t;

    while (table_next(table_core(n->table), &walk, &row)) {
        if (row.key.n != 0) {
            if (row_tag_parse(row.value, &t, NULL) == 0 && digest_eq(&t.digest, d)) {
                return true;
            }
            continue;
        }
        size_t len = row_ready_parse(row.value, ready, ARRAY_LEN(ready));
        for (size_t i = 0; i < len; i++) {
            if (ready[i] == row_image_hash(d)) {
                return true;
            }
        }
    }
    return false;
}

static bool somebody_has(const struct node *n, const struct digest *d)
{
    LIST_EACH (pos, member_list(n)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        if (p->alive && !p->hidden && has_it(n, str_of(p->name), d)) {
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
        peer_target(n, str_of(p->name), &to)) {
        s->v[s->n++] =
            (struct image_source){ .target = to, .headers = &s->identity, .headers_len = 1 };
    }
}

/* Who offered the run first, then whoever says that it has the image. When nobody does, the owner
 * may have heard of a row that is still on its way here: then any member is asked. */
static void sources_find(const struct node *n, const char *first, const struct digest *d,
                         struct sources *s)
{
    const struct member *owner = member_find(n, str_of(first));

    if (owner != NULL && has_it(n, str_of(first), d)) {
        source_add(n, s, owner);
    }
    LIST_EACH (pos, member_list(n)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        if (strcmp(p->name, first) != 0 && has_it(n, str_of(p->name), d)) {
            source_add(n, s, p);
        }
    }
    if (owner != NULL && s->n == 0) {
        source_add(n, s, owner);
        LIST_EACH (pos, member_list(n)) {
            if (pos != &owner->link) {
                source_add(n, s, LIST_ITEM(pos, struct member, link));
            }
        }
    }
}

int supply_pull_digest(struct node *n, const char *repository, const struct digest *d,
                       const char *first, image_fetch_fn *fn, void *arg, struct err *e)
{
    struct sources s = { .identity = { "Agent-Node", n->settings.node.name } };

    sources_find(n, first, d, &s);
    if (s.n == 0) {
        return err_say(e, -ENOENT, "no node that is reachable has it");
    }
    const struct image_fetch_request req = {
        .repository = repository,
        .digest = *d,
        .sources = s.v,
        .sources_len = s.n,
        .deadline_ms = PULL_DEADLINE_MS,
    };
    return image_fetch_start(n->supply->fetcher, &req, fn, arg, NULL, e);
}

/* ---- tags ---- */

/* What this node itself has told the cluster of a tag. */
static bool own_tag(const struct node *n, const struct image_ref *ref, struct digest *ret)
{
    struct table_row_view row;
    struct row_tag t;
    char key[2 * TABLE_KEY_MAX];

    (void)snprintf(key, sizeof(key), "%s:%s", ref->repository, ref->tag);
    if (!table_get(table_core(n->table), TABLE_IMAGE, str_of(n->settings.node.name), str_of(key),
                   &row) ||
        row_tag_parse(row.value, &t, NULL) != 0) {
        return false;
    }
    *ret = t.digest;
    return true;
}

/* Has it run here, as another member's tag? Of what was deleted here just now, this node's own row
 * may still speak. */
static bool guest_image(struct node *n, const struct image_ref *ref, const struct digest *d)
{
    struct digest told;

    return supply_find(n, d) != NULL && !(own_tag(n, ref, &told) && digest_eq(&told, d));
}

bool supply_newer(struct node *n, const struct image_ref *ref, const struct digest *here,
                  struct digest *ret)
{
    struct digest newest;
    struct digest told;

    if (ref->digest.algo != DIGEST_NONE) {
        *ret = ref->digest;
        return here == NULL && somebody_has(n, &ref->digest);
    }
    if (!supply_tag(n, ref->repository, ref->tag, &newest) ||
        (here == NULL && !somebody_has(n, &newest) && !guest_image(n, ref, &newest))) {
        return false;
    }
    if (here != NULL &&
        (digest_eq(&newest, here) || !own_tag(n, ref, &told) || !digest_eq(&told, here))) {
        return false; /* the same, or pushed here just now: nobody has a newer one */
    }
    *ret = newest;
    return true;
}
