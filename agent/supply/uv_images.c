/* The API's operations on this node's images: list, fetch, delete and prune. */
#include <errno.h>
#include <stdio.h>

#include "agent/supply/uv_supply_internal.h"

enum { LIST_MORE = 64 * 1024 * 1024 }; /* extra bytes for the "programs" members of a list */

static void answer(struct query *q, int status, const struct err *e, struct str text)
{
    struct answer_error error = { .code =
                                      status == -ENOENT ? ANSWER_UNKNOWN_IMAGE : ANSWER_INTERNAL };

    (void)snprintf(error.detail, sizeof(error.detail), "%s",
                   e != NULL ? err_text(e) : err_name(status));
    query_answer_text(q, status != 0 ? &error : NULL, text);
}

static void on_list(void *arg, int status, struct str text, const struct err *e)
{
    struct query *q = arg;

    if (status == 0) {
        AUTO_BUF struct buf full = BUF_INIT(2 * text.n + LIST_MORE);
        supply_programs_list(q->node, text, &full);
        if (buf_error(&full) == 0) {
            answer(q, status, e, buf_str(&full));
            return;
        }
    }
    answer(q, status, e, text);
}

void supply_list(struct node *n, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    image_store_list(n->images, scope_of(q), on_list, q);
}

static void on_fetched(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct query *q = arg;

    if (rc != 0) {
        query_refuse(q, rc == -ENOSPC ? ANSWER_DISK_FULL : ANSWER_UNKNOWN_IMAGE, "%s", why);
    } else {
        query_written(q, 0);
    }
}

void supply_fetch(struct node *n, const struct image_ref *ref, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct err e = { .code = 0 };
    const int rc = supply_pull_digest(n, scope_of(q), ref->repository, &ref->digest, "",
                                      SUPPLY_PULL_STORE, on_fetched, q, &e);

    if (rc != 0) {
        on_fetched(q, rc, NULL, err_text(&e));
    }
}

/* ---- deleting ---- */

static void on_pruned(void *arg, int status, const struct image_pruned *pruned, const struct err *e)
{
    struct query *q = arg;
    struct json_w w;

    if (status == 0) {
        json_w_begin(&w, &q->text);
        json_kv_u64(&w, "images", pruned->images);
        json_kv_u64(&w, "blobs", pruned->blobs);
        json_kv_u64(&w, "bytes", pruned->bytes);
        json_w_end(&w);
        supply_sweep_layers(q->node);
    }
    answer(q, status, e, buf_str(&q->text));
}

struct deleting {
    struct query *query;
    struct image_ref ref;
    struct image_pruned pruned;
};

/* Responds to a deletion once the cluster's tags are deleted. It reports success even if the disk
 * is full: the deletion is in effect, and the shared table retries the write. */
static void on_tags_deleted(void *arg, int status)
{
    struct deleting *x = arg;

    on_pruned(x->query, 0, &x->pruned, NULL);
}

/* The store has deleted the image; now deletes its tags in the shared table. In the other order the
 * store would drop just the tag and keep the image. */
static void on_deleted(void *arg, int status, const struct image_pruned *pruned,
                       const struct err *e)
{
    struct deleting *x = arg;
    bool waits = false;
    size_t tags = 0;

    if (status == 0 || status == -ENOENT) {
        tags = supply_tags_delete(x->query->node, &x->ref, on_tags_deleted, x, &waits);
    }
    if (status != 0 && tags == 0) {
        on_pruned(x->query, status, pruned, e);
        return;
    }
    x->pruned = status == 0 ? *pruned : (struct image_pruned){ .images = tags };
    if (!waits) {
        on_tags_deleted(x, 0);
    }
}

/* Unpins the images that no attempt uses or waits for, so that the store can delete them. */
static void unpin_idle(struct node *n)
{
    LIST_EACH_SAFE (pos, &n->supply->images) {
        struct supply_image *img = LIST_ITEM(pos, struct supply_image, link);
        if (img->refs == 0 &&
            !supply_image_is_busy(img)) { /* including images that were only scanned */
            supply_forget(n, img);
        } else if (img->refs == 0 && img->pinned) {
            /* Keep the busy image cached: its scan still needs the result of the unpacking. */
            image_store_unpin(n->images, &img->resolved->digest);
            img->pinned = false;
        }
    }
}

void supply_delete(struct node *n, struct str repository, struct str reference, answer_text_fn *fn,
                   void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct image_ref ref = { .tag = "" };
    struct err e = { .code = 0 };
    char name[RUN_IMAGE_CAP];
    int rc = supply_name(n, repository, name, &e);

    rc = rc == 0 ? str_copy(ref.repository, sizeof(ref.repository), str_of(name)) : rc;

    if (rc == 0 && reference.n != 0) {
        rc = str_find(reference, ':') >= 0 ? digest_parse(reference, &ref.digest, &e)
                                           : str_copy(ref.tag, sizeof(ref.tag), reference);
    }
    if (rc != 0) {
        /* The name is invalid. Use a name that matches nothing, so that the store reports "not
         * found" asynchronously. */
        ref = (struct image_ref){ .repository = "-" };
    }
    unpin_idle(n);
    supply_kept_deleted(n, &ref);
    struct deleting *x = scope_alloc(scope_of(q), sizeof *x, NULL);
    *x = (struct deleting){ .query = q, .ref = ref };
    image_store_delete(n->images, scope_of(q), &ref, on_deleted, x);
}

void supply_prune(struct node *n, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);

    unpin_idle(n);
    image_store_prune(n->images, scope_of(q), on_pruned, q);
}
