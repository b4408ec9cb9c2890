/* Startup and shutdown of the /2 API. */
#include <errno.h>

#include "agent/iron/uv_iron_internal.h"
#include "common/mem.h"

static int open_inner(void *arg)
{
    const struct iron *x = arg;
    return x->api != NULL ? api_connect(x->api) : -ECONNREFUSED;
}

static void all_closed(struct loop_owner *o)
{
    const struct iron *x = CONTAINER_OF(o, struct iron, owner);
    x->on_closed(x->closed_arg);
}

int iron_start(struct node *n, struct api *api, struct iron **ret, struct err *e)
{
    struct iron *x = mem_zalloc(sizeof *x);
    /* Options of the client for this node's own /v1. Each /2 request uses at most one of its
     * connections, so with the server's connection limit no request waits for one. The short idle
     * timeout closes a connection before the server could close it during a request. */
    const struct http_client_options inner = {
        .per_host_max = (unsigned)n->settings.http.max_connections,
        .idle_max = 16,
        .idle_timeout_ms = 500,
        .response_timeout_ms = 10 * 60 * 1000, /* a submit may wait for an image's pull */
        .open = open_inner,
        .arg = x,
    };

    x->node = n;
    x->api = api;
    loop_owner_init(&x->owner, n->loop, all_closed);
    scope_init(&x->scope, &x->owner);
    *ret = x; /* no cleanup is needed on failure, because the process then ends */
    x->inner = http_client_start(n->loop, &inner);
    return iron_plan_start(x, e);
}

void iron_stop(struct iron *x)
{
    x->stopped = true;
    iron_plan_stop(x);
}

static void inner_closed(void *arg)
{
    struct iron *x = arg;
    (void)scope_end(&x->scope);
    loop_owner_close(&x->owner);
}

void iron_close(struct iron *x, void (*on_closed)(void *arg), void *arg)
{
    x->api = NULL;
    x->on_closed = on_closed;
    x->closed_arg = arg;
    http_client_close(x->inner, inner_closed, x);
}

struct iron *iron_free(struct iron *x)
{
    iron_plan_free(x);
    return mem_free(x);
}
