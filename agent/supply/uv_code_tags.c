/*
 * Removes the old tags that `agent apply` makes for a job's `code` (image_code_tag_prefix()), when
 * the job is applied at this node. A tag stays while a stored revision of any job names it.
 *
 * The newest JOB_STORE_REVISIONS tags always stay: the document of a tag that was just pushed may
 * still come, and a node that has joined lately lacks the earlier revisions.
 *
 * The tags of `code.install` are only a cache, because a revision's own tag holds its layers.
 */
#include <stdlib.h>
#include <string.h>

#include "agent/jobs/uv_store.h"
#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"

enum { INSTALLS_KEPT = 3 };

struct pruning {
    struct node *node;
    char stem[IMAGE_REF_CAP]; /* the repository, a colon and the prefix of the job's tags */
};

struct code_tag {
    int64_t pushed_us;
    char key[TABLE_KEY_MAX + 1];
};

static int compare_newest_first(const void *a, const void *b)
{
    const struct code_tag *x = a;
    const struct code_tag *y = b;

    if (x->pushed_us != y->pushed_us) {
        return x->pushed_us > y->pushed_us ? -1 : 1;
    }
    return strcmp(x->key, y->key);
}

/* Is `rest`, the part of a tag after the stem, of this kind? The kind "" is the first digits of the
 * tag's digest. */
static bool is_of_kind(struct str rest, const char *kind, const struct digest *digest)
{
    char hex[DIGEST_TEXT_CAP];

    return kind[0] == '\0'
               ? str_eq(rest, (struct str){ digest_hex(digest, hex), IMAGE_CODE_TAG_DIGITS })
               : str_starts(rest, kind) && rest.n == strlen(kind) + IMAGE_INSTALL_TAG_DIGITS;
}

/* Appends a struct code_tag for each of the job's tags of this kind. */
static void collect_tags(const struct pruning *p, const char *kind, struct buf *out)
{
    struct table_walk walk = { .type = TABLE_TAG };
    struct table_row_view row;
    struct tag_state state;

    while (table_next(table_core(p->node->table), &walk, &row)) {
        if (str_starts(row.key, p->stem) && supply_tag_state_parse(row.value, &state) &&
            state.digest.algo != DIGEST_NONE &&
            is_of_kind(str_slice(row.key, strlen(p->stem), SIZE_MAX), kind, &state.digest)) {
            struct code_tag tag = { .pushed_us = state.since_us };
            (void)str_copy(tag.key, sizeof tag.key, row.key);
            (void)buf_add(out, &tag, sizeof tag);
        }
    }
}

/* Removes the tags of this kind, except the `kept` newest and those that occur in `images`. */
static void remove_old_tags(const struct pruning *p, const char *kind, size_t kept,
                            struct str images)
{
    AUTO_BUF struct buf found = BUF_INIT(SIZE_MAX / 2); /* the table's size limits it */
    struct image_ref ref;

    collect_tags(p, kind, &found);
    struct code_tag *tags = (void *)found.data;
    const size_t len = found.len / sizeof *tags;
    if (len <= kept) {
        return;
    }
    qsort(tags, len, sizeof *tags, compare_newest_first);
    for (size_t i = kept; i < len; i++) {
        const struct str key = str_of(tags[i].key);
        if (memmem(images.p, images.n, key.p, key.n) == NULL && supply_tag_ref(key, &ref)) {
            (void)supply_tags_delete(p->node, &ref, NULL, NULL, NULL);
        }
    }
    supply_retags_tick(p->node);
}

static void remove_unnamed(void *arg, int status, struct str images)
{
    struct pruning *p = arg;

    if (status != 0) {
        log_warn("cannot remove the old image tags %s*; they stay until the job is "
                 "applied again: %s",
                 p->stem, err_name(status));
    } else {
        remove_old_tags(p, "", JOB_STORE_REVISIONS, images);
        remove_old_tags(p, IMAGE_INSTALL_TAG, INSTALLS_KEPT, images);
        remove_old_tags(p, IMAGE_INPUTS_TAG, JOB_STORE_REVISIONS, images); /* of killed clients */
    }
    (void)scope_end(scope_of(p));
}

void supply_code_tags_prune(struct node *n, const char *job, const struct image_ref *image)
{
    struct image_ref stem = *image;

    image_code_tag_prefix(job, image->repository, stem.tag);
    if (image->digest.algo == DIGEST_NONE && str_starts(str_of(image->tag), stem.tag)) {
        struct pruning *p = base_open(&n->scope, sizeof *p, NULL);
        p->node = n;
        (void)image_ref_format(&stem, p->stem);
        base_asked(
            job_store_list_images(n->store, scope_of(p), str_of(stem.tag), remove_unnamed, p));
    }
}
