/* The clock, and loops, timers and pool threads on it. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "common/insist.h"
#include "common/sys/sys_clock.h"
#include "common/sys/sys_random.h"
#include "tests/lib/virtual.h"

enum { SOON_US = 2, TOLD_US = 20, DISK_MIN_US = 30 };
#define START_US UINT64_C(50000000)       /* no clock begins at 0 */
#define WALL_US INT64_C(1790000000000000) /* some day of 2026 */

static struct {
    struct heap due;
    uint64_t now_us;
    struct rng rng;
    uint64_t trace;
    struct virtual_host *on;
} world;

/* ---- the world's clock ---- */

void virtual_begin(uint64_t seed)
{
    heap_init(&world.due, SIZE_MAX);
    world.now_us = START_US;
    world.trace = 14695981039346656037u;
    world.on = NULL;
    rng_init(&world.rng, seed);
}

void virtual_end(void)
{
    heap_release(&world.due);
}

uint64_t virtual_now_us(void)
{
    return world.now_us;
}

uint64_t virtual_now_ms(void)
{
    return world.now_us / 1000;
}

int64_t virtual_wall_us(uint64_t at_us)
{
    return WALL_US + (int64_t)at_us;
}

struct rng *virtual_rng(void)
{
    return &world.rng;
}

uint64_t virtual_between(uint64_t least, uint64_t most)
{
    return least + rng_below(&world.rng, most - least + 1);
}

bool virtual_chance(uint32_t permille)
{
    return rng_below(&world.rng, 1000) < permille;
}

void virtual_trace_add(const void *p, size_t n)
{
    const unsigned char *b = p;

    for (size_t i = 0; i < n; i += sizeof world.trace) {
        uint64_t word = 0;
        memcpy(&word, b + i, n - i < sizeof word ? n - i : sizeof word);
        world.trace = (world.trace ^ (world.trace >> 32) ^ word) * 1099511628211u;
    }
}

uint64_t virtual_trace(void)
{
    return world.trace;
}

static void event_init(struct virtual_event *ev)
{
    heap_node_init(&ev->node);
}

void virtual_in(struct virtual_event *ev, struct virtual_host *h, uint64_t delay_us,
                void (*fn)(struct virtual_event *ev))
{
    if (ev->fn != NULL) { /* else it was never used */
        heap_remove(&world.due, &ev->node);
    }
    event_init(ev);
    ev->host = h;
    ev->fn = fn;
    INSIST(heap_push(&world.due, &ev->node, world.now_us + delay_us) == 0);
}

void virtual_cancel(struct virtual_event *ev)
{
    if (ev->fn != NULL) {
        heap_remove(&world.due, &ev->node);
        event_init(ev);
    }
}

struct virtual_host *virtual_be(struct virtual_host *h)
{
    struct virtual_host *was = world.on;

    world.on = h;
    return was;
}

void virtual_run(uint64_t until_us)
{
    struct heap_node *first;

    while ((first = heap_min(&world.due)) != NULL && first->key <= until_us) {
        struct virtual_event *ev = CONTAINER_OF(first, struct virtual_event, node);
        world.now_us = first->key;
        heap_remove(&world.due, first);
        if (ev->host != NULL && ev->host->hung_until_us > world.now_us) {
            INSIST(heap_push(&world.due, &ev->node, ev->host->hung_until_us) == 0);
            continue;
        }
        world.on = ev->host;
        ev->fn(ev);
        virtual_recount(world.on);
        world.on = NULL;
    }
    world.now_us = until_us;
}

/* ---- what a process asks its kernel for ---- */

uint64_t sys_mono_ns(void)
{
    return world.now_us * 1000;
}

uint64_t sys_mono_us(void)
{
    return world.now_us;
}

uint64_t sys_mono_ms(void)
{
    return world.now_us / 1000;
}

uint64_t sys_boot_ms(void)
{
    return world.now_us / 1000;
}

bool sys_clock_is_synchronised(void)
{
    return false;
}

int64_t sys_wall_us(void)
{
    return virtual_wall_us(world.now_us) + (world.on != NULL ? world.on->wall_off_us : 0);
}

uint64_t sys_random_u64(void)
{
    return rng_u64(world.on != NULL ? &world.on->rng : &world.rng);
}

void sys_random(void *p, size_t n)
{
    unsigned char *at = p;

    for (size_t i = 0; i < n; i++) {
        at[i] = (unsigned char)sys_random_u64();
    }
}

/* Nodes tell each other how loaded their machines are. */
int getloadavg(double *load, int n)
{
    for (int i = 0; i < n; i++) {
        load[i] = 0.5;
    }
    return n;
}

bool virtual_disk_takes(struct virtual_host *h)
{
    if (h->dying && h->writes_left != 0) {
        h->writes_left--;
        return true;
    }
    return !h->dying;
}

uint64_t virtual_disk_us(const struct virtual_host *h)
{
    return h->dying ? DISK_MIN_US : virtual_between(DISK_MIN_US, DISK_MIN_US + h->disk_us);
}

/* ---- loops: events live in the memory of the handles that libuv would have ---- */

static struct virtual_event *event_in(void *handle)
{
    return handle;
}

#define FITS(type, handle) _Static_assert(sizeof(type) <= sizeof(handle), "an event fits")
FITS(struct virtual_event, uv_idle_t);
FITS(struct virtual_event, uv_handle_t);

struct virtual_host *virtual_host_of(struct loop *l)
{
    return CONTAINER_OF(l, struct virtual_host, loop);
}

int loop_init(struct loop *l, uv_loop_t *uv)
{
    memset(l, 0, sizeof *l);
    l->uv = uv;
    list_init(&l->deferred);
    return 0;
}

void loop_close(struct loop *l)
{
    while (!list_empty(&l->deferred)) {
        list_remove(l->deferred.next);
    }
    virtual_cancel(event_in(&l->idle));
}

uint64_t loop_now_ms(const struct loop *l)
{
    return (world.now_us - (world.on != NULL ? world.on->loop_lag_us : 0)) / 1000;
}

void loop_update_time(struct loop *l)
{
    CONTAINER_OF(l, struct virtual_host, loop)->loop_lag_us = 0;
}

static void run_deferred(struct virtual_event *ev)
{
    struct loop *l = &ev->host->loop;
    struct list round;

    list_init(&round);
    if (!list_empty(&l->deferred)) {
        list_insert_before(&l->deferred, &round);
        list_remove(&l->deferred);
    }
    while (!list_empty(&round)) {
        struct loop_defer *d = LIST_ITEM(round.next, struct loop_defer, link);
        list_remove(&d->link);
        d->fn(d);
    }
    l->running = !list_empty(&l->deferred);
    if (l->running) {
        virtual_in(event_in(&l->idle), virtual_host_of(l), SOON_US, run_deferred);
    }
}

void loop_defer_init(struct loop_defer *d, loop_defer_fn *fn)
{
    list_init(&d->link);
    d->fn = fn;
}

void loop_defer_post(struct loop *l, struct loop_defer *d)
{
    if (!list_empty(&d->link)) {
        return;
    }
    list_push_back(&l->deferred, &d->link);
    if (!l->running) {
        l->running = true;
        virtual_in(event_in(&l->idle), virtual_host_of(l), SOON_US, run_deferred);
    }
}

void loop_defer_cancel(struct loop_defer *d)
{
    list_remove(&d->link);
}

/* ---- owners ---- */

static void owner_closed(struct virtual_event *ev)
{
    struct loop_owner *o = CONTAINER_OF((uv_idle_t *)(void *)ev, struct loop_owner, anchor);

    o->on_closed(o);
}

static void owner_end_if_over(struct loop_owner *o)
{
    if (o->closing && o->open == 0) {
        virtual_in(event_in(&o->anchor), virtual_host_of(o->loop), SOON_US, owner_closed);
    }
}

void loop_owner_init(struct loop_owner *o, struct loop *l, loop_closed_fn *on_closed)
{
    memset(o, 0, sizeof *o);
    o->loop = l;
    o->on_closed = on_closed;
}

void loop_hold(struct loop_owner *o)
{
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

struct closing {
    struct virtual_event ev;
    struct loop_owner *owner;
};
FITS(struct closing, uv_handle_t);

static void handle_closed(struct virtual_event *ev)
{
    loop_drop(CONTAINER_OF(ev, struct closing, ev)->owner);
}

void loop_handle_close(struct loop_owner *o, uv_handle_t *handle)
{
    struct closing *c = (void *)handle;

    c->owner = o;
    virtual_in(&c->ev, virtual_host_of(o->loop), SOON_US, handle_closed);
}

/* ---- timers ---- */

struct timer {
    struct virtual_event ev;
    uint64_t repeat_us;
    bool active, closing;
};
FITS(struct timer, uv_timer_t);

static struct timer *timer_in(const struct loop_timer *t)
{
    union {
        const void *in;
        void *out;
    } u = { .in = &t->uv };

    return u.out;
}

static struct loop_timer *timer_of(struct virtual_event *ev)
{
    return CONTAINER_OF((uv_timer_t *)(void *)ev, struct loop_timer, uv);
}

static void timer_fired(struct virtual_event *ev)
{
    struct loop_timer *t = timer_of(ev);
    struct timer *v = timer_in(t);

    v->active = v->repeat_us != 0;
    if (v->active) {
        virtual_in(ev, ev->host, v->repeat_us, timer_fired);
    }
    t->firing = true;
    t->fn(t);
    t->firing = false;
}

static void timer_closed(struct virtual_event *ev)
{
    loop_drop(timer_of(ev)->owner);
}

void loop_timer_init(struct loop_timer *t, struct loop_owner *o, loop_timer_fn *fn)
{
    memset(t, 0, sizeof *t);
    t->owner = o;
    t->fn = fn;
    loop_hold(o);
}

void loop_timer_start(struct loop_timer *t, uint64_t delay_ms, uint64_t repeat_ms)
{
    struct timer *v = timer_in(t);
    uint64_t delay = delay_ms == 0 && t->firing ? 1 : delay_ms;

    if (!v->closing) {
        v->active = true;
        v->repeat_us = repeat_ms * 1000;
        virtual_in(&v->ev, virtual_host_of(t->owner->loop), delay * 1000, timer_fired);
    }
}

void loop_timer_stop(struct loop_timer *t)
{
    struct timer *v = timer_in(t);

    if (!v->closing) {
        v->active = false;
        virtual_cancel(&v->ev);
    }
}

bool loop_timer_active(const struct loop_timer *t)
{
    return timer_in(t)->active;
}

void loop_timer_close(struct loop_timer *t)
{
    struct timer *v = timer_in(t);

    if (!v->closing) {
        v->active = false;
        v->closing = true;
        virtual_in(&v->ev, virtual_host_of(t->owner->loop), SOON_US, timer_closed);
    }
}

/* ---- pool threads ---- */

struct pooled {
    struct virtual_event ev;
    int status;
};
FITS(struct pooled, uv_work_t);

static struct loop_work *work_of(struct virtual_event *ev)
{
    return CONTAINER_OF((uv_work_t *)(void *)ev, struct loop_work, req);
}

static void work_done(struct virtual_event *ev)
{
    struct loop_work *w = work_of(ev);
    struct loop_owner *o = w->owner;

    w->busy = false;
    w->done(w, CONTAINER_OF(ev, struct pooled, ev)->status);
    loop_drop(o);
}

static void work_runs(struct virtual_event *ev)
{
    struct loop_work *w = work_of(ev);

    if (virtual_disk_postpones(ev)) {
        return;
    }
    if (virtual_disk_takes(ev->host)) {
        w->work(w);
    } else {
        CONTAINER_OF(ev, struct pooled, ev)->status = -ECANCELED;
    }
    virtual_in(ev, ev->host, TOLD_US, work_done);
}

int loop_work_start(struct loop_work *w, struct loop_owner *o, loop_work_fn *work,
                    loop_work_done_fn *done)
{
    struct virtual_host *h = virtual_host_of(o->loop);

    REQUIRE(!w->busy);
    memset(&w->req, 0, sizeof w->req);
    w->owner = o;
    w->work = work;
    w->done = done;
    w->busy = true;
    loop_hold(o);
    virtual_in(event_in(&w->req), h, virtual_disk_us(h), work_runs);
    return 0;
}

/* No simulated node has a socket. */
void loop_close_fd(uv_loop_t *uv, int fd)
{
    abort();
}
