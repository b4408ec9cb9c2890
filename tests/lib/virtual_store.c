/*
 * The store of runs as it is, but for its two threads: what they would do in a round is a step of
 * the virtual loop, and another one tells the node. A process that is killed in between leaves
 * behind what was committed.
 */
#include "tests/lib/virtual.h"

#include <uv.h>

struct store_lane;
static void lane_signal(uv_cond_t *cond);
static int lane_begin(uv_async_t *async);

/* What uv_store.c asks of libuv beyond locks, which nobody ever waits for here. */
#define uv_thread_create(thread, fn, arg) ((void)(fn), *(thread) = 0, 0)
#define uv_thread_join(thread) ((void)(thread))
#define uv_cond_signal lane_signal
#define uv_async_init(loop, async, fn) ((void)(loop), (void)(fn), lane_begin(async))
#define uv_async_send(async) ((void)(async), 0)

#include "agent/jobs/store/uv_store.c"

enum { WAKE_US = 10, TOLD_US = 20 };

_Static_assert(sizeof(struct virtual_event) <= sizeof(uv_async_t), "an event fits");

static struct virtual_event *event_of(struct store_lane *l)
{
    return (void *)&l->async;
}

static int lane_begin(uv_async_t *async)
{
    memset(async, 0, sizeof *async);
    return 0;
}

static void lane_works(struct virtual_event *ev);

static void lane_tells(struct virtual_event *ev)
{
    struct store_lane *l = CONTAINER_OF((uv_async_t *)(void *)ev, struct store_lane, async);

    lane_wakes(&l->async);
    if (!l->joined && (!list_empty(&l->in) || l->closing)) {
        lane_signal(&l->cond);
    }
}

static void lane_works(struct virtual_event *ev)
{
    struct store_lane *l = CONTAINER_OF((uv_async_t *)(void *)ev, struct store_lane, async);
    struct list batch;

    if (l->writes && virtual_disk_postpones(ev)) {
        return;
    }
    list_init(&batch);
    take_batch(l, &batch);
    if (!list_empty(&batch) && (l->writes ? !virtual_disk_takes(ev->host) : l->closing)) {
        LIST_EACH (i, &batch) {
            LIST_ITEM(i, struct store_request, link)->status = -ECANCELED;
        }
    } else if (l->writes && !list_empty(&batch)) {
        write_batch(l, &batch);
    } else {
        read_batch(l, &batch);
    }
    LIST_EACH_SAFE (i, &batch) {
        list_remove(i);
        list_push_back(&l->out, i);
    }
    l->ended = l->closing && list_empty(&l->in);
    virtual_in(ev, ev->host, TOLD_US, lane_tells);
}

static void lane_signal(uv_cond_t *cond)
{
    struct store_lane *l = CONTAINER_OF(cond, struct store_lane, cond);
    struct virtual_event *ev = event_of(l);
    struct virtual_host *h = virtual_host_of(l->store->owner.loop);

    if (ev->fn == NULL || ev->node.index == SIZE_MAX) {
        virtual_in(ev, h, l->writes ? virtual_disk_us(h) : WAKE_US, lane_works);
    }
}
