/*
 * Relays connections from a sandbox's own loopback to the services in the [services] settings.
 *
 *   job ──> 127.0.0.1:PORT in the sandbox ──> this process ──> the service's ADDRESS:PORT
 *
 * The sandbox's init created the listening socket, so the job needs no route to the node. A relay
 * buffers one chunk in each direction, and reads no more until that chunk is written. Open
 * connections end with this process; the listening sockets outlive it.
 */
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#include "agent/base/uv_tenants.h"
#include "agent/executor/uv_executor_internal.h"
#include "common/sys/sys_fd.h"

enum {
    RELAYS_MAX = 1024, /* open connections on the whole node */
    RELAYS_PER_SANDBOX = 64,
    CHUNK = 16 * 1024,
    LINGER_MS = 5000, /* time to deliver what a job wrote just before it ended */
    ACCEPT_AGAIN_MS = 100,
};

struct listener {
    struct executor_services *services;
    struct scope_poll poll;
    struct scope_timer again;
    char name[NEEDS_NAME_CAP];
};

/* The listeners of one sandbox. Its relays are children of its scope. */
struct executor_services {
    struct list link; /* executor.services, until the sandbox ends */
    struct scope_hook unlink;
    struct scope_timer linger;
    struct node *node;
    struct ulid sandbox;
    char job[RUN_JOB_CAP];
    char tenant[TOKEN_PREFIX_CAP];
    struct run_refused refused;
    unsigned relays;
    size_t len;
    struct listener v[SANDBOX_PORTS_MAX];
};

/* One socket of a relay, and what was read from it. */
struct side {
    struct scope_poll poll;
    size_t at, len;
    bool ended; /* nothing more is read */
    char bytes[CHUNK];
};

struct relay {
    struct listener *listener;
    struct scope_hook uncount;
    struct share_claim claim;
    bool connected;
    struct side job, service;
};

static void count_refusal(const struct listener *l)
{
    struct run_refused *r = &l->services->refused;

    if (r->count++ == 0) {
        r->why = RUN_REFUSED_SERVICE;
        (void)str_copy(r->first, sizeof r->first, str_of(l->name));
    }
}

/* Makes a later close() of the socket send a TCP reset, not an orderly end. */
static void reset_on_close(int fd)
{
    const struct linger none = { .l_onoff = 1, .l_linger = 0 };

    (void)setsockopt(fd, SOL_SOCKET, SO_LINGER, &none, sizeof none);
}

/* ---- one connection ---- */

/* Relays one chunk. Returns false if `from` was reset. A failed write ends only this direction. */
static bool pump(struct side *from, const struct side *to)
{
    if (from->len == 0 && !from->ended) {
        const ssize_t n = recv(from->poll.fd, from->bytes, sizeof from->bytes, 0);
        if (n < 0) {
            return errno == EAGAIN;
        }
        from->at = 0;
        from->len = (size_t)n;
        from->ended = n == 0;
        if (from->ended) {
            (void)shutdown(to->poll.fd, SHUT_WR);
        }
    }
    if (from->len != 0) {
        const ssize_t n = send(to->poll.fd, from->bytes + from->at, from->len, MSG_NOSIGNAL);
        if (n >= 0) {
            from->at += (size_t)n;
            from->len -= (size_t)n;
        } else if (errno != EAGAIN) {
            from->len = 0;
            from->ended = true;
        }
    }
    return true;
}

static bool has_connected(const struct relay *r)
{
    int error = 0;
    socklen_t size = sizeof error;
    struct sockaddr_storage peer;
    socklen_t peer_size = sizeof peer;

    /* If the server responded and closed at once, getpeername() fails although the connect
     * succeeded. */
    return getpeername(r->service.poll.fd, (struct sockaddr *)&peer, &peer_size) == 0 ||
           (getsockopt(r->service.poll.fd, SOL_SOCKET, SO_ERROR, &error, &size) == 0 &&
            (error == 0 || error == ECONNRESET || error == EPIPE));
}

static void relay_step(void *arg)
{
    struct relay *r = arg;

    if (!r->connected && !has_connected(r)) {
        count_refusal(r->listener);
        reset_on_close(r->job.poll.fd);
        (void)scope_end(scope_of(r));
        return;
    }
    r->connected = true;
    const bool is_reset = !pump(&r->job, &r->service) || !pump(&r->service, &r->job);
    if (is_reset) {
        reset_on_close(r->job.poll.fd);
        reset_on_close(r->service.poll.fd);
    }
    if (is_reset || (r->job.ended && r->service.ended)) {
        (void)scope_end(scope_of(r));
        return;
    }
    scope_poll_want(&r->job.poll, r->job.len == 0 && !r->job.ended, r->service.len != 0);
    scope_poll_want(&r->service.poll, r->service.len == 0 && !r->service.ended, r->job.len != 0);
}

static void relay_uncount(void *arg)
{
    struct relay *r = arg;

    r->listener->services->relays--;
    share_give(&r->claim);
}

/* Starts a non-blocking connect. Returns the socket, or -Exxx. */
static int dial(const struct service *s)
{
    struct sockaddr_in ip4 = { .sin_family = AF_INET, .sin_port = htons(s->port) };
    struct sockaddr_in6 ip6 = { .sin6_family = AF_INET6, .sin6_port = htons(s->port) };
    AUTO_FD int fd =
        socket(s->is_ip6 ? AF_INET6 : AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    if (fd < 0) {
        return -errno;
    }
    memcpy(&ip4.sin_addr, s->addr, sizeof ip4.sin_addr);
    memcpy(&ip6.sin6_addr, s->addr, sizeof ip6.sin6_addr);
    const int rc = s->is_ip6 ? connect(fd, (struct sockaddr *)&ip6, sizeof ip6)
                             : connect(fd, (struct sockaddr *)&ip4, sizeof ip4);
    return rc == 0 || errno == EINPROGRESS ? fd_take(&fd) : -errno;
}

/* Starts polling one side of a relay. Takes ownership of fd. */
static bool side_start(struct relay *r, struct side *side, int fd)
{
    const int on = 1;

    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    return fd >= 0 && scope_poll_start(scope_of(r), &side->poll, fd, relay_step, r) == 0;
}

/* Starts relaying an accepted connection to its service, or resets it. The service is looked up for
 * each connection, so that a reload of the settings can remove or move it. */
static void relay_start(struct listener *l, int accepted)
{
    struct executor_services *x = l->services;
    struct relay *r = scope_open(scope_of(x), sizeof *r, NULL);
    struct service s;

    r->listener = l;
    x->relays++;
    scope_hook_add(scope_of(r), &r->uncount, relay_uncount, r);
    if (!side_start(r, &r->job, accepted)) {
        count_refusal(l);
        (void)scope_end(scope_of(r));
    } else if (x->relays <= RELAYS_PER_SANDBOX &&
               share_take(&x->node->executor->relays, RELAYS_MAX, &r->claim, x->tenant, 1) &&
               service_find(x->node->settings.services.lines, str_of(l->name), x->job, &s, NULL) ==
                   0 &&
               side_start(r, &r->service, dial(&s))) {
        scope_poll_want(&r->service.poll, false, true);
    } else {
        count_refusal(l);
        reset_on_close(r->job.poll.fd);
        (void)scope_end(scope_of(r));
    }
}

/* ---- the listeners of a sandbox ---- */

static void listen_again(void *arg)
{
    scope_poll_want(&((struct listener *)arg)->poll, true, false);
}

/* Accepts one connection. After an error it retries later, except for EINVAL: then the launcher has
 * shut the socket down, because the sandbox has ended. */
static void on_connection(void *arg)
{
    struct listener *l = arg;
    const int fd = accept4(l->poll.fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    const int error = errno;

    if (fd >= 0) {
        relay_start(l, fd);
    } else if (error != EAGAIN) {
        scope_poll_want(&l->poll, false, false);
        if (error != EINVAL) {
            scope_timer_start(scope_of(l->services), &l->again, ACCEPT_AGAIN_MS, 0, listen_again,
                              l);
        }
    }
}

static void services_unlink(void *arg)
{
    list_remove(&((struct executor_services *)arg)->link);
}

static struct executor_services *services_find(const struct node *n, struct ulid sandbox)
{
    LIST_EACH (pos, &n->executor->services) {
        struct executor_services *x = LIST_ITEM(pos, struct executor_services, link);
        if (ulid_eq(x->sandbox, sandbox)) {
            return x;
        }
    }
    return NULL;
}

static struct executor_services *services_new(struct node *n, struct ulid sandbox, const char *job)
{
    struct executor_services *x = scope_open(&n->scope, sizeof *x, NULL);

    x->node = n;
    x->sandbox = sandbox;
    (void)str_copy(x->job, sizeof x->job, str_of(job));
    (void)str_copy(x->tenant, sizeof x->tenant, str_of(base_tenant_of(n, str_of(job))));
    list_push_back(&n->executor->services, &x->link);
    scope_hook_add(scope_of(x), &x->unlink, services_unlink, x);
    return x;
}

void executor_service_listen(struct node *n, struct ulid sandbox, const char *job, uint16_t port,
                             int fd)
{
    struct executor_services *x = services_find(n, sandbox);
    struct service s;

    x = x != NULL ? x : services_new(n, sandbox, job);
    if (x->len == ARRAY_LEN(x->v)) {
        fd_close(fd);
        return;
    }
    struct listener *l = &x->v[x->len++];
    l->services = x;
    /* The fallback name, for a service that is no longer in the settings. */
    (void)snprintf(l->name, sizeof l->name, "127.0.0.1:%u", port);
    for (struct str rest = str_of(n->settings.services.lines); service_next(&rest, &s);) {
        if (s.run_port == port) {
            (void)str_copy(l->name, sizeof l->name, s.name);
        }
    }
    if (scope_poll_start(scope_of(x), &l->poll, fd, on_connection, l) == 0) {
        listen_again(l);
    }
}

static void linger_over(void *arg)
{
    (void)scope_end(scope_of(arg));
}

struct run_refused executor_services_end(struct node *n, struct ulid sandbox)
{
    struct executor_services *x = services_find(n, sandbox);

    if (x == NULL) {
        return (struct run_refused){ .count = 0 };
    }
    list_remove(&x->link);
    scope_timer_start(scope_of(x), &x->linger, x->relays != 0 ? LINGER_MS : 0, 0, linger_over, x);
    return x->refused;
}

void executor_services_facts(struct node *n)
{
    struct executor *x = n->executor;
    struct service s;
    size_t i = 0;

    for (struct str rest = str_of(n->settings.services.lines);
         i < SERVICE_COUNT_MAX && x->facts.len < FACTS_MAX && service_next(&rest, &s); i++) {
        (void)snprintf(x->service_facts[i], sizeof x->service_facts[i], NEEDS_SERVICE "%.*s",
                       STR_ARG(s.name));
        x->facts.v[x->facts.len++] =
            (struct route_fact){ .name = str_of(x->service_facts[i]), .value = STR("true") };
    }
}
