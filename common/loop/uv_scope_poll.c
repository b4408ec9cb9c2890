/* A descriptor that belongs to a scope, and is watched by the loop. */
#include "common/insist.h"
#include "common/loop/scope.h"

static void poll_closed(uv_handle_t *handle)
{
    struct scope_poll *p = handle->data;

    loop_close_fd(handle->loop, p->fd);
    scope_drop(p->scope);
}

static void poll_close(void *arg)
{
    struct scope_poll *p = arg;

    uv_close((uv_handle_t *)&p->uv, poll_closed);
}

/* libuv's poll callback: calls the user's function. After an error libuv has stopped watching, and
 * the user's next read or write reports that error. */
static void poll_fired(uv_poll_t *handle, int status, int events)
{
    struct scope_poll *p = handle->data;

    if (status < 0) {
        p->wanted = 0;
    }
    p->fn(p->arg);
}

int scope_poll_start(struct scope *s, struct scope_poll *p, int fd, scope_fn *fn, void *arg)
{
    uv_loop_t *uv = s->owner->loop->uv;
    const int rc = s->ended ? UV_ECANCELED : uv_poll_init(uv, &p->uv, fd);

    REQUIRE(p->scope == NULL);
    if (rc != 0) {
        loop_close_fd(uv, fd);
        return rc;
    }
    p->uv.data = p;
    p->scope = s;
    p->fd = fd;
    p->fn = fn;
    p->arg = arg;
    scope_hold(s);
    scope_hook_add(s, &p->hook, poll_close, p);
    return 0;
}

void scope_poll_want(struct scope_poll *p, bool readable, bool writable)
{
    const int events = (readable ? UV_READABLE : 0) | (writable ? UV_WRITABLE : 0);

    if (p->scope != NULL && !p->scope->ended && events != p->wanted) {
        p->wanted = events;
        (void)uv_poll_start(&p->uv, events, poll_fired); /* with no events, libuv stops polling */
    }
}
