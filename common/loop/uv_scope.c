#include <string.h>

#include "common/insist.h"
#include "common/loop/scope.h"
#include "common/mem.h"

enum { BLOCK_MAGIC = 0x53434f50 };

/* The header of one scope_alloc() allocation. Any allocation can be used as a pool job. */
struct block {
    uint32_t magic;
    bool handed_over;
    struct list link; /* in its scope's blocks */
    struct scope *scope;
    scope_fn *release;
    /* These members are used while the block is a queued or running pool job. */
    struct scope_queue *queue;
    struct list waiting;
    struct loop_work work;
    scope_fn *work_fn, *done;
    void *arg;
    void *home; /* where the caller keeps its pointer to the job; restored when the job is done */
    max_align_t data[];
};

static struct block *block_of(const void *p)
{
    union {
        const void *in;
        char *out;
    } u = { .in = p };

    REQUIRE(p != NULL);
    struct block *b = (void *)(u.out - offsetof(struct block, data));
    REQUIRE(b->magic == BLOCK_MAGIC);
    return b;
}

/* --- scopes --- */

/* Makes a root scope hold a reference to its loop_owner, unless it already does. scope_init() takes
 * the first; it is taken again if code that runs while the owner closes uses a root that has
 * already dropped it. */
static void keep_owner(struct scope *s)
{
    if (s->parent == NULL && !s->holds_owner) {
        s->holds_owner = true;
        loop_hold(s->owner);
    }
}

static void settle_soon(struct scope *s)
{
    keep_owner(s);
    loop_defer_post(s->owner->loop, &s->settle);
}

static void run_hooks(struct list *hooks)
{
    while (!list_empty(hooks)) {
        struct scope_hook *h = LIST_ITEM(hooks->prev, struct scope_hook, link);
        list_remove(&h->link);
        h->fn(h->arg);
    }
}

/* Frees a scope that has ended, unless something still holds it. */
static void settle(struct loop_defer *d)
{
    struct scope *s = CONTAINER_OF(d, struct scope, settle);

    run_hooks(&s->hooks);
    while (!s->stopped && s->holds == 0 && !list_empty(&s->blocks)) {
        (void)scope_free(LIST_ITEM(s->blocks.prev, struct block, link)->data);
    }
    if (s->stopped || s->holds != 0) {
        return;
    }
    loop_defer_cancel(&s->settle);
    if (s->parent != NULL) {
        scope_drop(s->parent);
        mem_free(s);
    } else {
        s->holds_owner = false;
        loop_drop(s->owner);
    }
}

static void init(struct scope *s, struct loop_owner *o, struct scope *parent)
{
    *s = (struct scope){ .owner = o, .parent = parent };
    list_init(&s->sibling);
    list_init(&s->children);
    list_init(&s->hooks);
    list_init(&s->blocks);
    loop_defer_init(&s->settle, settle);
}

void scope_init(struct scope *root, struct loop_owner *o)
{
    init(root, o, NULL);
    keep_owner(root);
}

struct scope *scope_new(struct scope *parent)
{
    struct scope *s = mem_alloc(sizeof *s);

    init(s, parent->owner, parent);
    scope_hold(parent);
    if (parent->ended && !parent->stopped) {
        (void)scope_end(s);
    } else {
        s->ended = s->stopped = parent->stopped;
        list_push_back(&parent->children, &s->sibling);
    }
    return s;
}

struct scope *scope_end(struct scope *s) /* NOLINT(misc-no-recursion): as deep as scopes nest */
{
    if (s == NULL || (s->ended && !s->stopped)) {
        return NULL;
    }
    s->ended = true;
    s->stopped = false;
    list_remove(&s->sibling);
    while (!list_empty(&s->children)) {
        (void)scope_end(LIST_ITEM(s->children.prev, struct scope, sibling));
    }
    run_hooks(&s->hooks);
    settle_soon(s);
    return NULL;
}

/* Marks the subtree as stopped and collects its hooks. It runs no callbacks, so the tree cannot
 * change during the walk. */
static void stop(struct scope *s, struct list *hooks) /* NOLINT(misc-no-recursion): as above */
{
    s->ended = s->stopped = true;
    list_move_all(hooks, &s->hooks);
    LIST_EACH (l, &s->children) {
        stop(LIST_ITEM(l, struct scope, sibling), hooks);
    }
}

void scope_stop(struct scope *s)
{
    struct list hooks;

    REQUIRE(!s->ended);
    list_init(&hooks);
    stop(s, &hooks);
    run_hooks(&hooks);
}

bool scope_ended(const struct scope *s)
{
    return s->ended;
}

void scope_hold(struct scope *s)
{
    keep_owner(s);
    s->holds++;
}

void scope_drop(struct scope *s)
{
    REQUIRE(s->holds > 0);
    if (--s->holds == 0 && s->ended) {
        settle_soon(s);
    }
}

/* --- memory --- */

void *scope_alloc(struct scope *s, size_t size, scope_fn *release)
{
    REQUIRE(size <= SIZE_MAX - sizeof(struct block));
    struct block *b = mem_zalloc(sizeof *b + size);

    b->magic = BLOCK_MAGIC;
    b->scope = s;
    b->release = release;
    list_push_back(&s->blocks, &b->link);
    if (s->ended) {
        settle_soon(s);
    }
    return b->data;
}

void *scope_open(struct scope *parent, size_t size, scope_fn *release)
{
    return scope_alloc(scope_new(parent), size, release);
}

struct scope *scope_of(const void *p)
{
    return block_of(p)->scope;
}

void *scope_free(void *p)
{
    if (p == NULL) {
        return NULL;
    }
    struct block *b = block_of(p);
    REQUIRE(!b->handed_over);
    list_remove(&b->link);
    if (b->release != NULL) {
        b->release(p);
    }
    b->magic = 0;
    return mem_free(b);
}

/* --- hooks --- */

void scope_hook_add(struct scope *s, struct scope_hook *h, scope_fn *fn, void *arg)
{
    scope_hook_remove(h);
    h->fn = fn;
    h->arg = arg;
    list_push_back(&s->hooks, &h->link);
    if (s->ended) {
        settle_soon(s);
    }
}

void scope_hook_remove(struct scope_hook *h)
{
    if (h->fn != NULL) {
        list_remove(&h->link);
    }
}

/* --- timers and deferred calls --- */

static void timer_fired(struct loop_timer *timer)
{
    struct scope_timer *t = CONTAINER_OF(timer, struct scope_timer, timer);

    t->fn(t->arg);
}

static void timer_closed(struct loop_owner *o)
{
    scope_drop(CONTAINER_OF(o, struct scope_timer, owner)->scope);
}

static void timer_close(void *arg)
{
    struct scope_timer *t = arg;

    loop_timer_close(&t->timer);
    loop_owner_close(&t->owner);
}

void scope_timer_start(struct scope *s, struct scope_timer *t, uint64_t delay_ms,
                       uint64_t repeat_ms, scope_fn *fn, void *arg)
{
    if (s->ended) {
        return;
    }
    if (t->scope == NULL) {
        t->scope = s;
        scope_hold(s);
        loop_owner_init(&t->owner, s->owner->loop, timer_closed);
        loop_timer_init(&t->timer, &t->owner, timer_fired);
        scope_hook_add(s, &t->hook, timer_close, t);
    }
    REQUIRE(t->scope == s);
    t->fn = fn;
    t->arg = arg;
    loop_timer_start(&t->timer, delay_ms, repeat_ms);
}

void scope_timer_stop(struct scope_timer *t)
{
    if (scope_timer_active(t)) {
        loop_timer_stop(&t->timer);
    }
}

bool scope_timer_active(const struct scope_timer *t)
{
    return t->scope != NULL && !t->owner.closing && loop_timer_active(&t->timer);
}

static void defer_cancel(void *arg)
{
    scope_defer_cancel(arg);
}

static void defer_run(struct loop_defer *defer)
{
    struct scope_defer *d = CONTAINER_OF(defer, struct scope_defer, defer);

    scope_hook_remove(&d->hook);
    TAKE(d->fn)(d->arg);
}

void scope_defer_post(struct scope *s, struct scope_defer *d, scope_fn *fn, void *arg)
{
    if (s->ended || d->fn != NULL) {
        return;
    }
    d->fn = fn;
    d->arg = arg;
    loop_defer_init(&d->defer, defer_run);
    loop_defer_post(s->owner->loop, &d->defer);
    scope_hook_add(s, &d->hook, defer_cancel, d);
}

void scope_defer_cancel(struct scope_defer *d)
{
    if (d->fn != NULL) {
        d->fn = NULL;
        loop_defer_cancel(&d->defer);
        scope_hook_remove(&d->hook);
    }
}

/* --- pool jobs --- */

static void job_runs(struct loop_work *w)
{
    struct block *b = CONTAINER_OF(w, struct block, work);

    b->work_fn(b->data);
}

static void job_done(struct loop_work *w, int status);

static void job_start(struct block *b)
{
    INSIST(loop_work_start(&b->work, b->scope->owner, job_runs, job_done) == 0);
}

static void job_done(struct loop_work *w, int status)
{
    struct block *b = CONTAINER_OF(w, struct block, work);
    struct scope *s = b->scope;
    struct scope_queue *q = b->queue;
    void *job = b->data;

    b->handed_over = false;
    if (!s->ended) {
        memcpy(b->home, &job, sizeof job);
        if (b->done != NULL) {
            b->done(b->arg); /* may free b, or submit it as a job again */
        }
    }
    if (q != NULL && list_empty(&q->waiting)) {
        q->busy = false;
    } else if (q != NULL) {
        struct block *next = LIST_ITEM(q->waiting.next, struct block, waiting);
        list_remove(&next->waiting);
        job_start(next);
    }
    scope_drop(s);
}

void scope_work(struct scope_queue *queue, void *job, scope_fn *work, scope_fn *done, void *arg)
{
    void *p;
    void *const none = NULL;

    memcpy(&p, job, sizeof p);
    struct block *b = block_of(p);
    REQUIRE(!b->handed_over);
    memcpy(job, &none, sizeof none);
    b->handed_over = true;
    b->queue = queue;
    b->work_fn = work;
    b->done = done;
    b->arg = arg;
    b->home = job;
    scope_hold(b->scope);
    if (queue != NULL && queue->busy) {
        list_push_back(&queue->waiting, &b->waiting);
        return;
    }
    if (queue != NULL) {
        list_init(&queue->waiting);
        queue->busy = true;
    }
    job_start(b);
}

void scope_work_last(void *job, scope_fn *work)
{
    struct scope *s = scope_of(job);

    scope_work(NULL, &job, work, NULL, NULL);
    (void)scope_end(s); /* ending the scope keeps job_done() from writing to the local `job` */
}
