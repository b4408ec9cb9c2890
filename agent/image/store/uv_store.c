/* The store's asynchronous API. Each call runs as one thread pool job and calls back from the loop.
 */
#include <errno.h>

#include "agent/image/store/store_internal.h"
#include "common/log.h"
#include "common/mem.h"

enum { PRUNE_EVERY_MS = 300000, LIST_MAX = 64 << 20 };

/* The arguments and results of a call; this struct is passed to the pool thread. */
struct store_op {
    struct image_store *store;
    void (*run)(struct store_op *op);
    int status;
    struct err error;
    struct image_ref ref;
    bool all; /* the argument of image_store_tags() */
    struct image_tag_change *changes;
    size_t changes_len;
    struct image_base_request base;
    /* results */
    struct digest missing;
    struct image_resolved *image;
    struct image_pruned pruned;
    struct buf text;
    struct digest *diff_ids;
    size_t diff_ids_len;
};

struct store_call {
    struct store_op *op;
    void (*done)(const struct store_call *call, struct store_op *op);
    union {
        image_resolve_fn *resolve;
        image_base_fn *base;
        image_text_fn *text;
        image_pruned_fn *pruned;
        image_diff_ids_fn *diff_ids;
        image_done_fn *done;
    } fn;
    void *arg;
};

static void op_work(void *job)
{
    struct store_op *op = job;
    op->run(op);
    if (op->status < 0 && op->error.code == 0) {
        err_set(&op->error, op->status, "an operation of the image store failed");
    }
}

static void op_done(void *arg)
{
    struct store_call *call = arg;
    call->done(call, call->op);
    scope_end(scope_of(call));
}

static void op_release(void *job)
{
    struct store_op *op = job;
    image_resolved_free(op->image);
    buf_release(&op->text);
    mem_free(op->diff_ids);
    mem_free(op->changes);
    scope_drop(scope_of(op->store));
}

/* Copies op and call into a new child of `scope`, and starts the pool job. */
static void start(struct image_store *s, struct scope *scope, struct store_op op,
                  struct store_call call)
{
    struct store_call *c = scope_open(scope, sizeof(*c), NULL);
    call.op = scope_alloc(scope_of(c), sizeof(op), op_release);
    scope_hold(scope_of(s)); /* the caller's scope may outlive the store's */
    op.store = s;
    buf_init(&op.text, LIST_MAX);
    *call.op = op;
    *c = call;
    SCOPE_WORK(&c->op, op_work, op_done, c);
}

/* ---- resolve ---- */

static void resolve_run(struct store_op *op)
{
    op->status = image_store_resolve_now(op->store, &op->ref, &op->image, &op->error);
}

static void resolve_done(const struct store_call *call, struct store_op *op)
{
    unsigned max = op->store->opt.layers_max;
    if (op->status == 0 && op->image->layers_len > max) {
        op->status =
            err_say(&op->error, -ENOTSUP, "image '%s' has %zu layers; image.layers allows %u",
                    IMAGE_REF_TEXT(&op->ref), op->image->layers_len, max);
        op->image = image_resolved_free(op->image);
    }
    call->fn.resolve(call->arg, op->status, TAKE(op->image), &op->error);
}

void image_store_resolve(struct image_store *s, struct scope *scope, const struct image_ref *ref,
                         image_resolve_fn *fn, void *arg)
{
    start(s, scope, (struct store_op){ .run = resolve_run, .ref = *ref },
          (struct store_call){ .done = resolve_done, .fn.resolve = fn, .arg = arg });
}

/* ---- base ---- */

static void base_run(struct store_op *op)
{
    op->status = image_store_base_now(op->store, &op->base, &op->text, &op->missing, &op->error);
}

static void base_done(const struct store_call *call, struct store_op *op)
{
    call->fn.base(call->arg, op->status, buf_str(&op->text), &op->missing, &op->error);
}

void image_store_base(struct image_store *s, struct scope *scope,
                      const struct image_base_request *request, image_base_fn *fn, void *arg)
{
    start(s, scope, (struct store_op){ .run = base_run, .base = *request },
          (struct store_call){ .done = base_done, .fn.base = fn, .arg = arg });
}

/* ---- list ---- */

static void list_run(struct store_op *op)
{
    op->status = image_store_list_json(op->store, &op->text, &op->error);
}

static void list_done(const struct store_call *call, struct store_op *op)
{
    call->fn.text(call->arg, op->status, op->status < 0 ? STR("") : buf_str(&op->text), &op->error);
}

void image_store_list(struct image_store *s, struct scope *scope, image_text_fn *fn, void *arg)
{
    start(s, scope, (struct store_op){ .run = list_run },
          (struct store_call){ .done = list_done, .fn.text = fn, .arg = arg });
}

static void tags_run(struct store_op *op)
{
    op->status = image_store_tags_json(op->store, op->all, &op->text, &op->error);
}

void image_store_tags(struct image_store *s, struct scope *scope, bool all, image_text_fn *fn,
                      void *arg)
{
    start(s, scope, (struct store_op){ .run = tags_run, .all = all },
          (struct store_call){ .done = list_done, .fn.text = fn, .arg = arg });
}

static void holds_run(struct store_op *op)
{
    op->status = image_store_holds_text(op->store, &op->text, &op->error);
}

void image_store_holds(struct image_store *s, struct scope *scope, image_text_fn *fn, void *arg)
{
    start(s, scope, (struct store_op){ .run = holds_run },
          (struct store_call){ .done = list_done, .fn.text = fn, .arg = arg });
}

static void diff_ids_run(struct store_op *op)
{
    op->status = image_store_list_diff_ids(op->store, &op->diff_ids, &op->diff_ids_len, &op->error);
}

static void diff_ids_done(const struct store_call *call, struct store_op *op)
{
    call->fn.diff_ids(call->arg, op->status, op->diff_ids, op->diff_ids_len, &op->error);
}

void image_store_diff_ids(struct image_store *s, struct scope *scope, image_diff_ids_fn *fn,
                          void *arg)
{
    start(s, scope, (struct store_op){ .run = diff_ids_run },
          (struct store_call){ .done = diff_ids_done, .fn.diff_ids = fn, .arg = arg });
}

/* ---- retag ---- */

static void retag_run(struct store_op *op)
{
    op->status = image_store_retag_now(op->store, op->changes, op->changes_len, &op->error);
}

static void retag_done(const struct store_call *call, struct store_op *op)
{
    call->fn.done(call->arg, op->status, &op->error);
}

void image_store_retag(struct image_store *s, struct scope *scope,
                       const struct image_tag_change *changes, size_t len, image_done_fn *fn,
                       void *arg)
{
    struct image_tag_change *copy = mem_dup(changes, len * sizeof(*changes));
    start(s, scope, (struct store_op){ .run = retag_run, .changes = copy, .changes_len = len },
          (struct store_call){ .done = retag_done, .fn.done = fn, .arg = arg });
}

/* ---- removing ---- */

static void delete_run(struct store_op *op)
{
    op->status = image_store_delete_now(op->store, &op->ref, &op->pruned, &op->error);
}

static void prune_run(struct store_op *op)
{
    op->status = image_store_collect(op->store, true, 0, &op->pruned, &op->error);
}

static void pruned_done(const struct store_call *call, struct store_op *op)
{
    call->fn.pruned(call->arg, op->status, &op->pruned, &op->error);
}

void image_store_delete(struct image_store *s, struct scope *scope, const struct image_ref *ref,
                        image_pruned_fn *fn, void *arg)
{
    start(s, scope, (struct store_op){ .run = delete_run, .ref = *ref },
          (struct store_call){ .done = pruned_done, .fn.pruned = fn, .arg = arg });
}

void image_store_prune(struct image_store *s, struct scope *scope, image_pruned_fn *fn, void *arg)
{
    start(s, scope, (struct store_op){ .run = prune_run },
          (struct store_call){ .done = pruned_done, .fn.pruned = fn, .arg = arg });
}

/* ---- automatic pruning ---- */

static void auto_prune_run(struct store_op *op)
{
    op->status = image_store_collect(op->store, false, 0, &op->pruned, &op->error);
}

static void auto_prune_done(const struct store_call *call, struct store_op *op)
{
    op->store->pruning = false;
    if (op->status < 0) {
        log_warn("cannot clean the image store: %s", err_text(&op->error));
    } else if (op->pruned.blobs > 0) {
        log_info("image store: removed %llu images and %llu blobs, %llu bytes",
                 (unsigned long long)op->pruned.images, (unsigned long long)op->pruned.blobs,
                 (unsigned long long)op->pruned.bytes);
    }
}

static void sweep_run(struct store_op *op)
{
    image_store_sweep(op->store);
}

static void start_by_itself(struct image_store *s, void (*run)(struct store_op *))
{
    if (!s->pruning) {
        start(s, scope_of(s), (struct store_op){ .run = run },
              (struct store_call){ .done = auto_prune_done });
        s->pruning = true;
    }
}

static void prune_due(void *s)
{
    start_by_itself(s, auto_prune_run);
}

/* ---- opening and closing ---- */

static void store_release(void *p)
{
    struct image_store *s = p;
    if (s->data_dir != NULL) { /* NULL if image_store_init() has failed */
        image_store_release(s);
    }
}

int image_store_open(struct scope *parent, const struct image_store_options *opt,
                     struct image_store **ret, struct err *e)
{
    struct image_store *s = scope_open(parent, sizeof(*s), store_release);
    int r = image_store_init(s, opt, e);
    if (r < 0) {
        scope_end(scope_of(s));
        err_prefix(e, "image store");
        return r;
    }
    scope_timer_start(scope_of(s), &s->prune_timer, PRUNE_EVERY_MS, PRUNE_EVERY_MS, prune_due, s);
    start_by_itself(s, sweep_run);
    *ret = s;
    return 0;
}
