/*
 * Images that are not here: which members have them, and fetching them by digest.
 */
#include <errno.h>
#include <string.h>

#include "agent/cluster/uv_roster.h"
#include "agent/supply/uv_supply_internal.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/sys/sys.h"

typedef bool has_image_fn(const struct node *n, const char *member, const char *repository,
                          const struct digest *d);

/* Does the member report the image d as held for the cluster, or as ready? Unlike has_it(), this
 * reads only two rows. */
static bool is_held_or_ready(const struct node *n, const char *member, const char *repository,
                             const struct digest *d)
{
    struct table_row_view row;
    uint64_t ready[256];

    if (supply_held_by(n, member, supply_held_hash(repository, d))) {
        return true;
    }
    const size_t len = table_get(table_core(n->table), TABLE_IMAGE, str_of(member), STR(""), &row)
                           ? row_parse_ready_images(row.value, ready, ARRAY_LEN(ready))
                           : 0;
    for (size_t i = 0; i < len; i++) {
        if (ready[i] == row_hash_image_digest(d)) {
            return true;
        }
    }
    return false;
}

/* Does the member `owner` report in the shared table that it has the image d? */
static bool has_it(const struct node *n, const char *owner, const char *repository,
                   const struct digest *d)
{
    struct table_walk walk = { .type = TABLE_IMAGE, .owner = str_of(owner) };
    struct table_row_view row;
    struct row_tag t;

    if (is_held_or_ready(n, owner, repository, d)) {
        return true;
    }
    while (table_next(table_core(n->table), &walk, &row)) {
        if (row.key.n != 0 && row_parse_image_tag(row.value, &t, NULL) == 0 &&
            digest_eq(&t.digest, d)) {
            return true;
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

/* Picks up to IMAGE_SOURCES_MAX live members at random among those for which `has` is true (NULL:
 * all), and returns their number. `first` is always picked if it qualifies, and is ret[0] then. */
static size_t sample_members(const struct node *n, has_image_fn *has, const char *first,
                             const char *repository, const struct digest *d,
                             struct http_target ret[IMAGE_SOURCES_MAX])
{
    size_t seen = 0;
    size_t fixed = 0;

    LIST_EACH (pos, member_list(n)) {
        const struct member *p = LIST_ITEM(pos, struct member, link);
        struct http_target to;
        if (!p->alive || p->hidden || (has != NULL && !has(n, p->name, repository, d)) ||
            !peer_find_address(n, str_of(p->name), &to)) {
            continue;
        }
        const bool is_first = strcmp(p->name, first) == 0;
        const size_t at = is_first ? 0 : fixed + sys_random_u64() % (seen - fixed + 1);
        if (at < seen && seen < IMAGE_SOURCES_MAX) {
            ret[seen] = ret[at];
        }
        if (at < IMAGE_SOURCES_MAX) {
            ret[at] = to;
        }
        fixed += is_first;
        seen++;
    }
    return seen < IMAGE_SOURCES_MAX ? seen : IMAGE_SOURCES_MAX;
}

/* Chooses the members to fetch from: those that report having the image, in random order. If none
 * does, a row may still be on its way or the image may have lost its tag, so any member is tried,
 * beginning with `first` (which offered the run). */
static size_t sources_find(const struct node *n, const char *first, const char *repository,
                           const struct digest *d, struct http_target ret[IMAGE_SOURCES_MAX])
{
    const size_t len = sample_members(n, has_it, first, repository, d, ret);

    if (len == 0) {
        return sample_members(n, NULL, first, repository, d, ret);
    }
    const size_t at = sys_random_u64() % len;
    const struct http_target moved = ret[0];
    ret[0] = ret[at];
    ret[at] = moved;
    return len;
}

static size_t list_holders(void *node, const char *repository, const struct digest *d,
                           struct http_target ret[IMAGE_SOURCES_MAX])
{
    return sample_members(node, is_held_or_ready, "", repository, d, ret);
}

void supply_pull_start(struct node *n)
{
    const struct image_fetcher_options opt = { .list_holders = list_holders,
                                               .holders_arg = n,
                                               .on_no_room = { supply_room_judge_blob, n } };

    n->supply->fetcher = image_fetcher_new(n->loop, n->images, peer_get_stream_client(n), &opt);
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
    struct http_target members[IMAGE_SOURCES_MAX];
    struct image_ref ref;
    struct digest tagged;

    if (d->algo == DIGEST_NONE || !supply_is_any_node_missing(n) || supply_has(n, d) ||
        image_ref_parse(str_of(run->image), &ref, NULL) != 0 ||
        supply_has_upstream(n, ref.repository) || somebody_has(n, ref.repository, d)) {
        return false;
    }
    /* Members need not report an image that has no tag, so a fetch has to try them. */
    return sample_members(n, NULL, "", ref.repository, d, members) == 0 ||
           (supply_tag(n, ref.repository, ref.tag, &tagged) && digest_eq(&tagged, d));
}

int supply_pull_digest(struct node *n, struct scope *scope, const char *repository,
                       const struct digest *d, const char *first, enum supply_pull_mode mode,
                       image_fetch_fn *fn, void *arg, struct err *e)
{
    const struct image_header identity = { "Agent-Node", n->settings.node.name };
    struct http_target targets[IMAGE_SOURCES_MAX];
    struct image_source sources[IMAGE_SOURCES_MAX];
    const size_t len = sources_find(n, first, repository, d, targets);

    if (len == 0) {
        return err_say(e, -ENOENT, "no reachable node has the image");
    }
    for (size_t i = 0; i < len; i++) {
        sources[i] =
            (struct image_source){ .target = targets[i], .headers = &identity, .headers_len = 1 };
    }
    const struct image_fetch_request req = {
        .repository = repository,
        .digest = *d,
        .sources = sources,
        .sources_len = len,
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
    struct keeping *k = scope_open(&n->scope, sizeof *k, NULL);
    int rc = image_ref_parse(str_of(run->image), &k->ref, NULL);

    k->node = n;
    k->ref.digest = run->image_digest;
    if (rc != 0) {
        (void)scope_end(scope_of(k));
        return;
    }
    image_store_resolve(n->images, scope_of(k), &by_digest, on_used, k);
}
