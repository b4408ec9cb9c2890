/* Publishes this node's images in the shared table: which could start at once, and each tag for
 * which it holds an image. */
#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    READY_MAX = 4 * 1024,
    TAG_MAX = 4 * 1024,
    /* The interval between two full passes over the store's tags. It grows by AGAIN_TAG_MS per tag,
     * which keeps the total cost constant. */
    AGAIN_MS = 30 * 1000,
    AGAIN_TAG_MS = 30,
    ASKED_MAX = 4, /* unscanned images per tick for which a scan result is sought */
};

struct supply_published {
    bool listing;
    uint64_t stamp;    /* a checksum of the store's counters at the last publication */
    uint64_t again_ms; /* time of the next full pass over the store's tags */
    /* struct published_tag: tags whose rows still lack the scan result of the image's programs */
    struct list unread;
    struct map unread_keys;
};

struct published_tag {
    struct list link;
    struct supply_tag tag;
    uint64_t bytes;
    int64_t pushed_us;
};

/* Publishes the list of images that could start at once. */
static void publish_ready(struct node *n)
{
    AUTO_BUF struct buf out = BUF_INIT(READY_MAX);
    uint64_t images[READY_MAX / 16];
    size_t len = 0;

    LIST_EACH_SAFE (pos, &n->supply->images) {
        struct supply_image *img = LIST_ITEM(pos, struct supply_image, link);
        if (img->state != SUPPLY_READY) {
            continue;
        }
        if (!img->pinned && img->refs == 0 && !supply_has(n, &img->resolved->digest)) {
            supply_forget(n, img); /* the image has left the store */
        } else if (len < ARRAY_LEN(images)) {
            images[len++] = row_hash_image_digest(&img->resolved->digest);
        }
    }
    row_write_ready_images(&out, images, len, READY_MAX);
    cluster_publish_node_row(n, TABLE_IMAGE, STR(""), buf_str(&out));
}

/* Builds the row key "repository:tag" for an image in the store's list. Returns false if the image
 * has no tag, or the key is too long. */
static bool tag_key(const struct json *image, char dst[TABLE_KEY_MAX + 1])
{
    struct str repository;
    struct str tag;

    return json_str(json_get(image, "repository"), &repository) &&
           json_str(json_get(image, "tag"), &tag) && tag.n != 0 &&
           repository.n + tag.n + 1 <= TABLE_KEY_MAX &&
           snprintf(dst, TABLE_KEY_MAX + 1, "%.*s:%.*s", STR_ARG(repository), STR_ARG(tag)) > 0;
}

/* Fills the map `here` with the tags of all images. Its values point into *ret_tags, which the
 * caller frees. */
static int tags_find(const struct json *images, struct map *here, struct supply_tag **ret_tags)
{
    struct supply_tag *tags = mem_calloc(images->count + 1, sizeof(*tags));
    size_t len = 0;
    int rc = 0;

    *ret_tags = tags;
    for (const struct json *i = images->child; i != NULL && rc == 0; i = i->next) {
        struct str digest;
        if (tag_key(i, tags[len].key) && json_str(json_get(i, "digest"), &digest) &&
            digest_parse(digest, &tags[len].digest, NULL) == 0) {
            rc = map_add(here, str_of(tags[len].key), &tags[len]);
            rc = rc == -EEXIST ? 0 : rc;
            len++;
        }
    }
    return rc;
}

/* Removes this node's rows of tags that are no longer in its store. */
static void rows_forget(struct node *n, const struct map *here)
{
    struct table_walk walk = { .type = TABLE_IMAGE, .owner = str_of(n->settings.node.name) };
    struct table_row_view row;
    char gone[64][TABLE_KEY_MAX + 1];
    size_t len = 0;

    while (len < ARRAY_LEN(gone) && table_next(table_core(n->table), &walk, &row)) {
        if (row.key.n != 0 && map_get(here, row.key) == NULL &&
            str_copy(gone[len], sizeof(gone[len]), row.key) == 0) {
            len++;
        }
    }
    size_t removed = 0;
    for (size_t i = 0; i < len; i++) {
        removed += table_remove(n->table, TABLE_IMAGE, str_of(gone[i]), NULL, NULL, NULL) == 0;
    }
    if (removed == ARRAY_LEN(gone)) {
        supply_published_again(n); /* there may be more to remove */
    }
}

/* Takes the store's complete list of images, and updates what depends on its tags: this node's
 * rows, the jobs' pins and the cluster's tags. */
static void tags_tick(struct node *n, const struct json *images)
{
    struct supply_tag *tags = NULL;
    struct map here;

    map_init(&here, SIZE_MAX, sys_random_u64(), sys_random_u64());
    if (tags_find(images, &here, &tags) == 0) {
        rows_forget(n, &here);
        supply_kept_tick(n, &here);
        supply_tags_tick(n, &here);
    }
    map_release(&here);
    mem_free(tags);
}

/* Writes a tag's row. programs is NULL while the image has not been scanned. */
static void row_write(struct node *n, const struct published_tag *x,
                      const struct image_programs *programs)
{
    AUTO_BUF struct buf out = BUF_INIT(TAG_MAX);
    /* For a multi-platform index, prefer the size of the platform that this node would unpack. */
    const struct supply_image *img = supply_find(n, &x->tag.digest);
    struct row_tag t = { .digest = x->tag.digest,
                         .bytes = img != NULL ? img->resolved->size : x->bytes,
                         .pushed_us = x->pushed_us,
                         .has_programs = programs != NULL };

    if (programs != NULL) {
        t.programs = *programs;
    }
    row_write_image_tag(&out, &t);
    cluster_publish_node_row(n, TABLE_IMAGE, str_of(x->tag.key), buf_str(&out));
}

void supply_publish_pushed_tag(struct node *n, struct str key, const struct tag_state *state,
                               uint64_t bytes)
{
    struct published_tag x = { .tag.digest = state->digest,
                               .bytes = bytes,
                               .pushed_us = state->since_us };

    if (!supply_tag_held(n, n->settings.node.name, key, &state->digest) &&
        str_copy(x.tag.key, sizeof x.tag.key, key) == 0) {
        row_write(n, &x, supply_programs_known(n, &state->digest));
    }
}

static void unread_drop(struct supply_published *reported, struct published_tag *x)
{
    if (x != NULL) {
        (void)map_remove(&reported->unread_keys, str_of(x->tag.key));
        list_remove(&x->link);
        mem_free(x);
    }
}

static void unread_drop_all(struct supply_published *reported)
{
    LIST_EACH_SAFE (pos, &reported->unread) {
        unread_drop(reported, LIST_ITEM(pos, struct published_tag, link));
    }
}

/* Remembers a tag whose row still lacks the scan result of the image's programs, unless it is
 * remembered already. */
static void unread_add(struct supply_published *reported, const struct published_tag *tag)
{
    struct published_tag *x = mem_dup(tag, sizeof *tag);

    if (map_add(&reported->unread_keys, str_of(x->tag.key), x) != 0) {
        mem_free(x);
        return;
    }
    list_init(&x->link);
    list_push_back(&reported->unread, &x->link);
}

/* Rewrites the rows of tags whose image has been scanned by now, and requests scans of the next
 * images. */
static void unread_look(struct node *n)
{
    struct supply_published *reported = n->supply->reported;
    unsigned asked = 0;

    LIST_EACH_SAFE (pos, &reported->unread) {
        struct published_tag *x = LIST_ITEM(pos, struct published_tag, link);
        const struct image_programs *programs = asked < ASKED_MAX
                                                    ? supply_programs_get(n, &x->tag.digest)
                                                    : supply_programs_known(n, &x->tag.digest);
        if (programs != NULL) {
            row_write(n, x, programs);
            unread_drop(reported, x);
        } else if (asked++ < ASKED_MAX) {
            supply_programs_want(n, &x->tag.digest);
        }
    }
}

/* Publishes one image of the store's list. pushed: the tag has just changed, so the jobs that name
 * it must pin this image instead of the old one. */
static void tag_notify(struct node *n, const struct json *image, bool pushed)
{
    struct supply_published *reported = n->supply->reported;
    struct published_tag x = { .pushed_us = 0 };
    struct str text;
    int64_t bytes = 0;

    if (!tag_key(image, x.tag.key) || !json_str(json_get(image, "digest"), &text) ||
        digest_parse(text, &x.tag.digest, NULL) != 0) {
        return;
    }
    x.bytes = json_int(json_get(image, "size_bytes"), &bytes) && bytes > 0 ? (uint64_t)bytes : 0;
    if (json_str(json_get(image, "pushed_at"), &text)) {
        (void)time_parse(text, &x.pushed_us);
    }
    supply_tag_stored(n, &x.tag, x.pushed_us);
    if (pushed) {
        supply_kept_pushed(n, &x.tag);
    }
    const struct image_programs *programs = supply_programs_get(n, &x.tag.digest);
    unread_drop(reported, map_get(&reported->unread_keys, str_of(x.tag.key)));
    if (programs == NULL) {
        unread_add(reported, &x);
    }
    row_write(n, &x, programs);
}

static void on_images(void *arg, int status, struct str text, const struct err *e)
{
    struct node *n = arg;
    AUTO_JSON struct json_doc *doc = NULL;
    struct err bad = { .code = 0 };

    n->supply->reported->listing = false;
    if (status != 0 || supply_list_parse(text, &doc, &bad) != 0) {
        if (base_may_warn(n)) {
            log_warn("cannot publish this node's images: %s", err_text(status != 0 ? e : &bad));
        }
        n->supply->reported->again_ms = loop_now_ms(n->loop) + AGAIN_MS;
        return;
    }
    const struct json *images = json_get(json_root(doc), "images");
    if (images == NULL || images->type != JSON_ARRAY) {
        return;
    }
    const bool all = json_flag(json_root(doc), "all");
    if (all) {
        unread_drop_all(n->supply->reported);
        tags_tick(n, images);
    }
    JSON_EACH (i, images) {
        tag_notify(n, i, !all);
    }
    unread_look(n);
}

static void publish_images(struct node *n)
{
    struct supply_published *reported = n->supply->reported;
    struct image_store_stats st;
    uint64_t now = loop_now_ms(n->loop);
    bool all = now >= reported->again_ms;

    image_store_stats(n->images, &st);
    uint64_t stamp = st.images * 31 + st.blobs * 7 + st.bytes + st.tag_changes_total;
    if (reported->listing || (stamp == reported->stamp && !all)) {
        return;
    }
    reported->stamp = stamp;
    if (all) {
        const uint64_t rows = table_count(table_core(n->table), TABLE_TAG);
        reported->again_ms = now + AGAIN_MS + (st.images > rows ? st.images : rows) * AGAIN_TAG_MS;
    }
    image_store_tags(n->images, &n->scope, all, on_images, n);
    reported->listing = true;
}

uint64_t supply_stamp(const struct node *n)
{
    return n->supply->reported->stamp;
}

struct supply_published *supply_published_new(void)
{
    struct supply_published *reported = mem_zalloc(sizeof *reported);

    list_init(&reported->unread);
    map_init(&reported->unread_keys, SIZE_MAX, sys_random_u64(), sys_random_u64());
    return reported;
}

void supply_published_free(struct node *n)
{
    unread_drop_all(n->supply->reported);
    map_release(&n->supply->reported->unread_keys);
    n->supply->reported = mem_free(n->supply->reported);
}

void supply_published_again(struct node *n)
{
    n->supply->reported->again_ms = 0;
}

void supply_published_tick(struct node *n)
{
    publish_ready(n);
    unread_look(n);
    publish_images(n);
}
