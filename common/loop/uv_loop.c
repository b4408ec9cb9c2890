#include <errno.h>
#include <linux/sockios.h>
#include <string.h>
#include <sys/ioctl.h>

#include "common/insist.h"
#include "common/loop/loop.h"
#include "common/mem.h"

/* --- the loop, deferred calls --- */

/* Runs the deferred calls. libuv's idle phase comes before its poll, and an active idle handle
 * keeps the poll from blocking. */
static void run_deferred(uv_idle_t *idle)
{
    struct loop *l = idle->data;
    struct list round;

    /* Move the pending calls to a local list. Calls posted from now on wait for the next loop
     * iteration, so that no chain of calls can starve the loop. */
    list_init(&round);
    if (!list_empty(&l->deferred)) {
        list_insert_before(&l->deferred, &round);
        list_remove(&l->deferred);
    }
    while (!list_empty(&round)) {
        struct loop_defer *d = LIST_ITEM(round.next, struct loop_defer, link);
        list_remove(&d->link);
        d->fn(d); /* may cancel other calls in `round`, and may free d */
    }
    if (list_empty(&l->deferred)) {
        uv_idle_stop(idle);
        l->running = false;
    }
}

int loop_init(struct loop *l, uv_loop_t *uv)
{
    l->uv = uv;
    l->running = false;
    list_init(&l->deferred);
    int r = uv_idle_init(uv, &l->idle);
    l->idle.data = l;
    return r;
}

void loop_close(struct loop *l)
{
    while (!list_empty(&l->deferred)) {
        list_remove(l->deferred.next);
    }
    uv_close((uv_handle_t *)&l->idle, NULL);
}

uint64_t loop_now_ms(const struct loop *l)
{
    return uv_now(l->uv);
}

void loop_update_time(struct loop *l)
{
    uv_update_time(l->uv);
}

void loop_defer_init(struct loop_defer *d, loop_defer_fn *fn)
{
    list_init(&d->link);
    d->fn = fn;
}

void loop_defer_post(struct loop *l, struct loop_defer *d)
{
    if (loop_defer_pending(d)) {
        return;
    }
    list_push_back(&l->deferred, &d->link);
    if (!l->running) {
        INSIST(uv_idle_start(&l->idle, run_deferred) == 0);
        l->running = true;
    }
}

void loop_defer_cancel(struct loop_defer *d)
{
    list_remove(&d->link);
}

bool loop_defer_pending(const struct loop_defer *d)
{
    return !list_empty(&d->link);
}

/* --- owners --- */

static void anchor_closed(uv_handle_t *anchor)
{
    struct loop_owner *o = anchor->data;
    o->on_closed(o); /* may free o */
}

static void owner_end_if_over(struct loop_owner *o)
{
    if (o->closing && o->open == 0) {
        uv_close((uv_handle_t *)&o->anchor, anchor_closed);
    }
}

void loop_owner_init(struct loop_owner *o, struct loop *l, loop_closed_fn *on_closed)
{
    o->loop = l;
    o->on_closed = on_closed;
    o->open = 0;
    o->closing = false;
    INSIST(uv_idle_init(l->uv, &o->anchor) == 0);
    o->anchor.data = o;
}

void loop_hold(struct loop_owner *o)
{
    /* Once an owner is closing, a hold (a reference that delays its on_closed) may be added only
     * while another one exists. Otherwise its final uv_close() may already have begun. */
    REQUIRE(!o->closing || o->open != 0);
    o->open++;
}

void loop_drop(struct loop_owner *o)
{
    REQUIRE(o->open > 0);
    o->open--;
    owner_end_if_over(o);
}

void loop_owner_close(struct loop_owner *o)
{
    if (!o->closing) {
        o->closing = true;
        owner_end_if_over(o);
    }
}

static void held_closed(uv_handle_t *handle)
{
    loop_drop(handle->data);
}

void loop_handle_close(struct loop_owner *o, uv_handle_t *handle)
{
    if (!uv_is_closing(handle)) {
        handle->data = o;
        uv_close(handle, held_closed);
    }
}

/* --- timers --- */

static void timer_fired(uv_timer_t *uv)
{
    struct loop_timer *t = uv->data;
    t->firing = true;
    t->fn(t); /* may close the timer's owner, which is freed only later */
    t->firing = false;
}

static void timer_closed(uv_handle_t *handle)
{
    struct loop_timer *t = handle->data;
    loop_drop(t->owner);
}

void loop_timer_init(struct loop_timer *t, struct loop_owner *o, loop_timer_fn *fn)
{
    t->owner = o;
    t->fn = fn;
    t->firing = false;
    INSIST(uv_timer_init(o->loop->uv, &t->uv) == 0);
    t->uv.data = t;
    loop_hold(o);
}

void loop_timer_start(struct loop_timer *t, uint64_t delay_ms, uint64_t repeat_ms)
{
    if (!uv_is_closing((uv_handle_t *)&t->uv)) {
        /* libuv runs due timers until none is left, so a timer that restarts itself with no delay
         * would starve the loop. */
        uint64_t delay = delay_ms == 0 && t->firing ? 1 : delay_ms;
        INSIST(uv_timer_start(&t->uv, timer_fired, delay, repeat_ms) == 0);
    }
}

void loop_timer_stop(struct loop_timer *t)
{
    (void)uv_timer_stop(&t->uv);
}

bool loop_timer_active(const struct loop_timer *t)
{
    return uv_is_active((const uv_handle_t *)&t->uv) != 0;
}

void loop_timer_close(struct loop_timer *t)
{
    if (!uv_is_closing((uv_handle_t *)&t->uv)) {
        uv_close((uv_handle_t *)&t->uv, timer_closed);
    }
}

/* --- thread-pool jobs --- */

static void work_runs(uv_work_t *req)
{
    struct loop_work *w = req->data;
    w->work(w);
}

static void work_done(uv_work_t *req, int status)
{
    struct loop_work *w = req->data;
    struct loop_owner *o = w->owner;
    w->busy = false;
    w->done(w, status == UV_ECANCELED ? -ECANCELED : 0);
    loop_drop(o); /* last, because o's on_closed may free the memory of w */
}

int loop_work_start(struct loop_work *w, struct loop_owner *o, loop_work_fn *work,
                    loop_work_done_fn *done)
{
    REQUIRE(!w->busy);
    w->owner = o;
    w->work = work;
    w->done = done;
    w->req.data = w;
    loop_hold(o);
    w->busy = true;
    int r = uv_queue_work(o->loop->uv, &w->req, work_runs, work_done);
    if (r != 0) {
        w->busy = false;
        loop_drop(o);
    }
    return r;
}

/* --- streams --- */

struct loop_rest {
    uv_write_t req;
    loop_written_fn *done;
    void *arg;
    char data[];
};

static void rest_written(uv_write_t *req, int status)
{
    struct loop_rest *r = CONTAINER_OF(req, struct loop_rest, req);
    loop_written_fn *done = r->done;
    void *arg = r->arg;
    mem_free(r);
    done(arg, status);
}

size_t loop_backlog(const uv_stream_t *s)
{
    uv_os_fd_t fd;
    int kernel = 0;
    if (uv_fileno((const uv_handle_t *)s, &fd) != 0 || ioctl(fd, SIOCOUTQ, &kernel) != 0) {
        kernel = 0;
    }
    return uv_stream_get_write_queue_size(s) + (size_t)kernel;
}

int loop_write(uv_stream_t *s, const uv_buf_t *iov, unsigned n, loop_written_fn *done, void *arg)
{
    size_t total = 0;
    size_t sent = 0;
    for (unsigned i = 0; i < n; i++) {
        total += iov[i].len;
    }
    if (total > 0 && uv_stream_get_write_queue_size(s) == 0) {
        int rc = uv_try_write(s, iov, n);
        if (rc < 0 && rc != UV_EAGAIN) {
            return rc;
        }
        sent = rc > 0 ? (size_t)rc : 0;
    }
    if (sent == total) {
        return 0;
    }
    struct loop_rest *r = mem_alloc(sizeof(*r) + total - sent);
    r->done = done;
    r->arg = arg;
    uv_buf_t rest = { .base = r->data, .len = 0 };
    for (unsigned i = 0; i < n; i++) {
        size_t skip = sent < iov[i].len ? sent : iov[i].len;
        sent -= skip;
        memcpy(rest.base + rest.len, iov[i].base + skip, iov[i].len - skip);
        rest.len += iov[i].len - skip;
    }
    int rc = uv_write(&r->req, s, &rest, 1, rest_written);
    if (rc != 0) {
        mem_free(r);
    }
    return rc != 0 ? rc : 1;
}

uv_buf_t loop_buf(const void *p, size_t n)
{
    union {
        const void *in;
        char *out;
    } u = { .in = p };
    return (uv_buf_t){ .base = u.out, .len = n };
}

void loop_close_fd(uv_loop_t *uv, int fd)
{
    uv_fs_t req;
    if (fd >= 0) {
        (void)uv_fs_close(uv, &req, fd, NULL);
        uv_fs_req_cleanup(&req);
    }
}

const char *loop_uv_version(void)
{
    return uv_version_string();
}
