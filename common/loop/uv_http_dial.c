/*
 * Resolves a name and connects (Happy Eyeballs, RFC 8305). Each address is tried 250 ms after the
 * previous one, or at once if that was refused, and the first to connect is used. So an address
 * that drops packets delays the call by 250 ms instead of failing it. A "dial" is one such try.
 *
 *   look-up ──> a dial ──refused, or no reply yet──> another dial, to the next address
 *                  └──connected──> the other dials are closed ──> http_link_dialed()
 */
#include <errno.h>
#include <netdb.h>
#include <string.h>

#include "common/loop/http_client_internal.h"
#include "common/mem.h"

enum { NEXT_MS = 250 };

/* A socket to one address. */
struct http_dial {
    struct list link; /* in http_link.dials */
    struct http_link *owner;
    uv_tcp_t tcp;
    uv_connect_t connect;
};

static void dial_next(struct http_link *l);

static void dial_closed(uv_handle_t *h)
{
    struct http_dial *d = CONTAINER_OF((uv_tcp_t *)h, struct http_dial, tcp);
    struct http_link *l = d->owner;
    mem_free(d);
    l->sockets--;
    http_link_maybe_gone(l);
}

static void dial_close(struct http_dial *d)
{
    list_remove(&d->link);
    uv_close((uv_handle_t *)&d->tcp, dial_closed);
}

static void close_all(struct http_link *l)
{
    while (!list_empty(&l->dials)) {
        dial_close(LIST_ITEM(l->dials.next, struct http_dial, link));
    }
}

void http_dial_end(struct http_link *l)
{
    http_client_due_clear(l->client, &l->later);
    if (l->resolving) {
        (void)uv_cancel((uv_req_t *)&l->resolve);
    }
    close_all(l);
}

static void dial_answered(uv_connect_t *req, int status)
{
    struct http_dial *d = CONTAINER_OF(req, struct http_dial, connect);
    struct http_link *l = d->owner;
    if (uv_is_closing((uv_handle_t *)&d->tcp)) {
        return; /* another address was faster, or the connection is closing */
    }
    if (status != 0) {
        l->dial_rc = status;
        dial_close(d);
        dial_next(l);
        return;
    }
    http_client_due_clear(l->client, &l->later);
    list_remove(&d->link);
    close_all(l);
    list_push_back(&l->dials, &d->link);
    l->tcp = &d->tcp;
    http_link_dialed(l);
}

static int dial(struct http_link *l, const struct sockaddr *to)
{
    struct http_dial *d = mem_zalloc(sizeof(*d));
    int rc = uv_tcp_init(l->client->loop->uv, &d->tcp);
    INSIST(rc == 0); /* cannot fail: no socket is created yet */
    d->owner = l;
    d->tcp.data = l;
    l->sockets++;
    list_push_back(&l->dials, &d->link);
    rc = uv_tcp_connect(&d->connect, &d->tcp, to, dial_answered);
    if (rc != 0) {
        dial_close(d);
    }
    return rc;
}

static void dial_next(struct http_link *l)
{
    const struct http_client_options *opt = &l->client->opt;
    http_client_due_clear(l->client, &l->later);
    while (l->addrs_tried < l->addrs_len) {
        const struct sockaddr *to = &l->addrs[l->addrs_tried++].any;
        if (opt->may_connect != NULL && l->place->proxy == NULL &&
            !opt->may_connect(opt->arg, to)) {
            continue;
        }
        int rc = dial(l, to);
        if (rc == 0) {
            if (l->addrs_tried < l->addrs_len) {
                /* Try the next address in parallel after NEXT_MS. */
                http_client_due(l->client, &l->later, NEXT_MS);
            }
            return;
        }
        l->dial_rc = rc;
    }
    if (list_empty(&l->dials)) {
        /* No address is left: http_link_pump() reports the error. A firewall or a route can cause
         * EACCES, which callers would take for a refused certificate. */
        l->broken_rc = l->dial_rc == UV_EACCES ? UV_EHOSTUNREACH : l->dial_rc;
        http_link_kick(l);
    }
}

static void dial_later(struct http_due *due)
{
    dial_next(CONTAINER_OF(due, struct http_link, later));
}

/* -- addresses -- */

static const char *dialed_host(const struct http_place *p)
{
    return p->proxy != NULL ? p->proxy->host : p->host;
}

static bool address_parse(const char *host, union http_addr *ret)
{
    return uv_ip4_addr(host, 0, &ret->four) == 0 || uv_ip6_addr(host, 0, &ret->six) == 0;
}

static void dial_begin(struct http_link *l)
{
    const uint16_t port = l->place->proxy != NULL ? l->place->proxy->port : l->place->port;
    for (size_t i = 0; i < l->addrs_len; i++) {
        union http_addr *a = &l->addrs[i];
        if (a->any.sa_family == AF_INET6) {
            a->six.sin6_port = htons(port);
        } else {
            a->four.sin_port = htons(port);
        }
    }
    l->state = HTTP_LINK_CONNECT;
    l->dial_rc = UV_EPERM; /* the error if may_connect refuses every address */
    dial_next(l);
}

static const struct addrinfo *of_family(const struct addrinfo *ai, bool six)
{
    while (ai != NULL && ai->ai_family != (six ? AF_INET6 : AF_INET)) {
        ai = ai->ai_next;
    }
    return ai;
}

/* Copies the resolved addresses to l->addrs. Alternates between IPv4 and IPv6, starting with the
 * first address's family, because often a whole family is unreachable. */
static void take_addresses(struct http_link *l, const struct addrinfo *found)
{
    const struct addrinfo *left[2] = { of_family(found, false), of_family(found, true) };
    bool six = found->ai_family == AF_INET6;
    while (l->addrs_len < HTTP_LINK_ADDRS_MAX && (left[0] != NULL || left[1] != NULL)) {
        six = left[six] != NULL ? six : !six;
        const struct addrinfo *ai = left[six];
        memcpy(&l->addrs[l->addrs_len++], ai->ai_addr,
               six ? sizeof(struct sockaddr_in6) : sizeof(struct sockaddr_in));
        left[six] = of_family(ai->ai_next, six);
        six = !six;
    }
}

static void resolved(uv_getaddrinfo_t *req, int status, struct addrinfo *found)
{
    struct http_link *l = req->data;
    l->resolving = false;
    if (l->closing) {
        uv_freeaddrinfo(found);
        http_link_maybe_gone(l);
        return;
    }
    if (status == 0 && found != NULL) {
        take_addresses(l, found);
    }
    uv_freeaddrinfo(found);
    if (l->addrs_len == 0) {
        http_link_lost(l, -EHOSTUNREACH, "look up %s'%s': %s",
                       l->place->proxy != NULL ? "the proxy " : "", dialed_host(l->place),
                       status != 0 ? uv_strerror(status) : "no address");
        return;
    }
    dial_begin(l);
}

/* Gets a connected socket from the opt.open callback instead of connecting. */
static void open_later(struct http_due *due)
{
    struct http_link *l = CONTAINER_OF(due, struct http_link, later);
    struct http_dial *d = mem_zalloc(sizeof(*d));
    const int fd = l->client->opt.open(l->client->opt.arg);
    if (fd < 0) {
        mem_free(d);
        l->broken_rc = fd;
        http_link_kick(l);
        return;
    }
    INSIST(uv_tcp_init(l->client->loop->uv, &d->tcp) == 0 && uv_tcp_open(&d->tcp, fd) == 0);
    d->owner = l;
    d->tcp.data = l;
    l->sockets++;
    list_push_back(&l->dials, &d->link);
    dial_answered(&d->connect, 0);
}

static void refuse_proxy_later(struct http_due *due)
{
    struct http_link *l = CONTAINER_OF(due, struct http_link, later);
    http_link_lost(l, -EHOSTUNREACH,
                   "connect to %.100s: the node's %s cannot be used (see 'agent status')",
                   l->place->host, l->place->proxy->host);
}

void http_dial_start(struct http_link *l)
{
    const struct addrinfo hints = { .ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM };
    const struct http_client_options *opt = &l->client->opt;
    const char *host = dialed_host(l->place);
    const bool is_unusable = l->place->proxy != NULL && l->place->proxy->port == 0;
    if (is_unusable || opt->open != NULL) {
        l->state = HTTP_LINK_CONNECT;
        l->later.fn = is_unusable ? refuse_proxy_later : open_later;
        http_client_due(l->client, &l->later, 0);
        return;
    }
    l->later.fn = dial_later;
    if (l->place->proxy != NULL && opt->may_connect != NULL &&
        address_parse(l->place->host, &l->addrs[0]) &&
        !opt->may_connect(opt->arg, &l->addrs[0].any)) {
        dial_begin(l); /* the host is refused: with addrs_len 0, this fails with -EPERM */
        return;
    }
    if (address_parse(host, &l->addrs[0])) {
        l->addrs_len = 1;
        dial_begin(l);
        return;
    }
    l->resolve.data = l;
    l->state = HTTP_LINK_RESOLVE;
    int rc = uv_getaddrinfo(l->client->loop->uv, &l->resolve, resolved, host, NULL, &hints);
    l->resolving = rc == 0;
    if (rc != 0) {
        l->broken_rc = rc;
        http_link_kick(l);
    }
}
