/* What a request holds while it waits: its state, its deadline, its watch. */
#include "agent/api/api_internal.h"

static void due_fired(void *arg)
{
    struct api_call *c = arg;
    c->on_due(c);
}

void api_due_set(struct api_call *c, uint64_t ms, void (*fn)(struct api_call *c))
{
    c->on_due = fn;
    api_due_clear(c);
    /* not a timer: with a zero timer, a reader that always has data would starve the loop */
    if (ms == 0) {
        scope_defer_post(scope_of(c), &c->due_now, due_fired, c);
    } else {
        scope_timer_start(scope_of(c), &c->due, ms, 0, due_fired, c);
    }
}

void api_due_clear(struct api_call *c)
{
    scope_timer_stop(&c->due);
    scope_defer_cancel(&c->due_now);
}

void api_abort(struct api_call *c)
{
    http_res_abort(c->req);
}

void api_wait_end(struct api_call *c)
{
    api_due_clear(c);
    c->watch = watch_end(c->watch);
    c->on_stop = NULL;
}

void api_state_end(struct api_call *c)
{
    api_wait_end(c);
    query_forget(c->api->node, c);
    c->scope = scope_end(c->scope);
    c->state = NULL;
}

void *api_state_alloc(struct api_call *c, size_t size, scope_fn *release)
{
    return scope_alloc(c->scope, size, release);
}

void *api_state_new(struct api_call *c, size_t size, scope_fn *release)
{
    if (c->scope != NULL) {
        api_state_end(c);
    }
    c->scope = scope_new(scope_of(c));
    c->state = api_state_alloc(c, size, release);
    return c->state;
}

bool api_reader_admit(struct api_call *c)
{
    const char *prefix = c->hook_tenant[0] != '\0' ? c->hook_tenant : c->caller.prefix;

    return c->as_follower.pool != NULL ||
           share_take(&c->api->followers, API_FOLLOWERS_MAX, &c->as_follower, prefix, 1);
}

void *api_reader_new(struct api_call *c, size_t size, scope_fn *release)
{
    if (!api_reader_admit(c)) { /* Pool: each token prefix gets only its share. */
        api_fail(c, 503, "queue_full", "too many clients are reading outputs; try again later");
        return NULL;
    }
    return api_state_new(c, size, release);
}

void api_state_work(struct api_call *c, scope_fn *work, scope_fn *done)
{
    scope_work(NULL, &c->state, work, done, c);
}
