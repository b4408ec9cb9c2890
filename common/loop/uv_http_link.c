/*
 * A client connection (struct http_link): opening, writing, reading, reuse and closing.
 *
 *   RESOLVE ──> CONNECT ──> [TUNNEL] ──> [HANDSHAKE] ──> OPEN ──response done──> idle or next call
 *   (a literal  ^ address starts here)    │ all refused                        │ EOF, deadline
 *                                         v                                    v
 *                                       closing ──last close callback──> freed
 */
#include <stdio.h>
#include <string.h>

#include "common/loop/http_client_internal.h"
#include "common/loop/tls.h"
#include "common/mem.h"

char *http_link_name(const struct http_place *p, char *dst, size_t cap)
{
    bool six = strchr(p->host, ':') != NULL;
    int n = snprintf(dst, cap, "%s%s%s:%u", six ? "[" : "", p->host, six ? "]" : "", p->port);
    if (p->proxy != NULL && n > 0 && (size_t)n < cap) {
        (void)snprintf(dst + n, cap - (size_t)n, " through the proxy %.100s:%u", p->proxy->host,
                       p->proxy->port);
    }
    return dst;
}

size_t http_link_queued(const struct http_link *l)
{
    return uv_stream_get_write_queue_size((const uv_stream_t *)l->tcp);
}

void http_link_kick(struct http_link *l)
{
    if (!l->in_pump && !l->closing) {
        loop_defer_post(l->client->loop, &l->kick);
    }
}

static void link_kicked(struct loop_defer *d)
{
    http_link_pump(CONTAINER_OF(d, struct http_link, kick));
}

/* -- closing -- */

void http_link_maybe_gone(struct http_link *l)
{
    struct http_client *c = l->client;
    if (!l->closing || l->sockets > 0 || l->resolving) {
        return;
    }
    list_remove(&l->all_link);
    mem_free(l->pending);
    (void)http1_free(l->parser);
    (void)tls_session_free(l->tls);
    http_place_drop(l->place);
    mem_free(l);
    loop_drop(&c->owner);
}

/* Frees a connection that has no socket, and so gets no close callback. */
static void link_gone(struct loop_defer *d)
{
    http_link_maybe_gone(CONTAINER_OF(d, struct http_link, kick));
}

static void link_say_bye(struct http_link *l)
{
    struct buf *b = &l->client->cipher;
    if (l->tls != NULL && l->state == HTTP_LINK_OPEN && l->write_rc == 0) {
        tls_session_end(l->tls, b);
        if (b->len > 0 && buf_error(b) == 0 && http_link_queued(l) == 0) {
            uv_buf_t iov = { .base = b->data, .len = b->len };
            (void)uv_try_write((uv_stream_t *)l->tcp, &iov, 1);
        }
        buf_reset(b);
    }
}

void http_link_break(struct http_link *l)
{
    struct http_client *c = l->client;
    if (l->closing) {
        return;
    }
    INSIST(l->call == NULL);
    link_say_bye(l);
    l->closing = true;
    l->place->links--;
    c->stats.connections--;
    if (!list_empty(&l->idle_link)) {
        list_remove(&l->idle_link);
        list_remove(&l->old_link);
        c->stats.idle--;
    }
    loop_defer_cancel(&l->kick);
    http_client_due_clear(c, &l->due);
    http_dial_end(l);
    if (l->sockets == 0 && !l->resolving) {
        loop_defer_init(&l->kick, link_gone);
        loop_defer_post(c->loop, &l->kick);
    }
}

void http_link_lost(struct http_link *l, int rc, const char *fmt, ...)
{
    char why[HTTP_CALL_WHY_CAP];
    struct http_place *p = l->place;
    struct http_call *call = l->call;
    va_list ap;
    va_start(ap, fmt);
    (void)vsnprintf(why, sizeof(why), fmt, ap);
    va_end(ap);
    l->call = NULL;
    http_link_break(l);
    if (call == NULL) {
        http_place_dispatch(p);
        return;
    }
    call->link = NULL;
    if (l->state == HTTP_LINK_OPEN && l->used && !call->answered && http_call_rewind(call)) {
        list_push_front(&p->waiting, &call->wait_link);
        l->client->stats.waiting++;
        http_place_dispatch(p);
        return;
    }
    http_place_dispatch(p);
    http_call_fail(call, rc, "%s", why);
}

bool http_link_is_outdated(const struct http_link *l)
{
    return l->tls != NULL && tls_session_is_outdated(l->tls);
}

void http_link_free_for_next(struct http_link *l, bool keep)
{
    struct http_client *c = l->client;
    struct http_place *p = l->place;
    if (!keep || c->closing || l->closing || l->broken_rc != 0 || l->write_rc != 0 ||
        http_link_is_outdated(l)) {
        http_link_break(l);
        http_place_dispatch(p);
        return;
    }
    l->used = true;
    l->interims = 0;
    http1_reset(l->parser);
    list_push_front(&p->idle, &l->idle_link);
    list_push_back(&c->old, &l->old_link);
    c->stats.idle++;
    http_place_dispatch(p);
    if (c->stats.idle > c->opt.idle_max) {
        http_link_break(LIST_ITEM(c->old.next, struct http_link, old_link));
    }
}

/* -- writing -- */

static void write_done(void *arg, int status)
{
    struct http_link *l = arg;
    if (status != 0 && l->write_rc == 0) {
        l->write_rc = status;
    }
    http_link_pump(l);
}

static void link_write_raw(struct http_link *l, const uv_buf_t *iov, unsigned n)
{
    if (l->closing || l->write_rc != 0) {
        return;
    }
    int rc = loop_write((uv_stream_t *)l->tcp, iov, n, write_done, l);
    if (rc < 0) {
        l->write_rc = rc;
        http_link_kick(l);
        return;
    }
    for (unsigned i = 0; i < n; i++) {
        l->out_total += iov[i].len;
        l->client->stats.bytes_out += iov[i].len;
    }
}

/* Sends the encrypted bytes that TLS has produced. */
static void link_flush_cipher(struct http_link *l)
{
    struct buf *b = &l->client->cipher;
    if (b->len > 0 && buf_error(b) == 0) {
        uv_buf_t iov = { .base = b->data, .len = b->len };
        link_write_raw(l, &iov, 1);
    }
    buf_reset(b);
}

void http_link_write(struct http_link *l, const uv_buf_t *iov, unsigned n)
{
    if (l->tls == NULL) {
        link_write_raw(l, iov, n);
        return;
    }
    int rc = 0;
    for (unsigned i = 0; i < n; i++) {
        struct str rest = { iov[i].base, iov[i].len };
        while (rest.n > 0 && rc == 0 && l->write_rc == 0) {
            struct str piece = str_slice(rest, 0, HTTP_LINK_TLS_SLICE);
            rest = str_slice(rest, piece.n, SIZE_MAX);
            rc = tls_session_write(l->tls, piece.p, piece.n, &l->client->cipher, NULL);
            if (l->client->cipher.len >= HTTP_LINK_TLS_SLICE) {
                link_flush_cipher(l);
            }
        }
    }
    if (rc != 0 && l->write_rc == 0) {
        l->write_rc = rc;
        http_link_kick(l);
    }
    link_flush_cipher(l);
}

/* -- reading -- */

static void link_alloc(uv_handle_t *h, size_t suggested, uv_buf_t *buf)
{
    struct http_link *l = h->data;
    buf->base = l->client->rbuf;
    buf->len = sizeof(l->client->rbuf);
}

static void link_open(struct http_link *l)
{
    l->state = HTTP_LINK_OPEN;
    if (l->call != NULL) {
        http_call_begin(l->call);
    } else {
        http_link_free_for_next(l, true);
    }
}

/* Decrypts a read. Returns true if there is plaintext to parse. */
static bool link_decipher(struct http_link *l, const char *p, size_t n, size_t *ret_plain)
{
    struct http_client *c = l->client;
    struct err e = { .code = 0 };
    int rc = tls_session_feed(l->tls, p, n, c->plain, sizeof(c->plain), ret_plain, &c->cipher, &e);
    link_flush_cipher(l);
    if (rc != 0 && *ret_plain == 0) {
        http_link_lost(l, rc, "TLS with %s: %s", HTTP_LINK_TEXT(l->place), err_text(&e));
        return false;
    }
    if (rc != 0 || tls_session_closed(l->tls)) {
        l->broken_rc = rc != 0 ? rc : UV_EOF;
    }
    if (l->state == HTTP_LINK_HANDSHAKE && tls_session_ready(l->tls)) {
        link_open(l);
    }
    return *ret_plain > 0 && !l->closing;
}

static void link_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf)
{
    struct http_link *l = stream->data;
    size_t plain = 0;
    if (n < 0) {
        /* TLS ends with close_notify, so a bare EOF means that the data was truncated. */
        l->broken_rc = n == UV_EOF && l->tls != NULL ? UV_ECONNRESET : (int)n;
        http_link_reading(l);
        http_link_pump(l);
        return;
    }
    l->client->stats.bytes_in += (uint64_t)n;
    if (n > 0 && l->state == HTTP_LINK_TUNNEL) {
        http_tunnel_read(l, buf->base, (size_t)n);
    } else if (n > 0 && l->tls == NULL) {
        http_link_run(l, buf->base, (size_t)n);
    } else if (n > 0 && link_decipher(l, buf->base, (size_t)n, &plain)) {
        http_link_run(l, l->client->plain, plain);
    } else if (n > 0 && !l->closing) {
        http_link_pump(l);
    }
}

void http_link_reading(struct http_link *l)
{
    bool paused = l->call != NULL && l->call->paused && l->state == HTTP_LINK_OPEN;
    bool want = !l->closing && l->state >= HTTP_LINK_TUNNEL && l->broken_rc == 0 &&
                l->pending == NULL && !paused;
    if (want && !l->reading) {
        int rc = uv_read_start((uv_stream_t *)l->tcp, link_alloc, link_read);
        l->reading = rc == 0;
        if (rc != 0) {
            l->broken_rc = rc;
            http_link_kick(l);
        }
    } else if (!want && l->reading && !l->closing) {
        l->reading = false;
        (void)uv_read_stop((uv_stream_t *)l->tcp);
    }
}

/* -- opening -- */

void http_link_handshake(struct http_link *l)
{
    struct err e = { .code = 0 };
    l->state = HTTP_LINK_HANDSHAKE;
    int rc = tls_session_client(l->place->tls, l->place->tls_name, l->place->port, &l->tls,
                                &l->client->cipher, &e);
    if (rc != 0) {
        http_link_lost(l, rc, "TLS with %s: %s", HTTP_LINK_TEXT(l->place), err_text(&e));
        return;
    }
    link_flush_cipher(l);
    http_link_reading(l);
}

void http_link_dialed(struct http_link *l)
{
    (void)uv_tcp_nodelay(l->tcp, 1);
    if (l->client->opt.open == NULL) {
        (void)uv_tcp_keepalive(l->tcp, 1, 60);
    }
    l->client->stats.connections_total++;
    if (l->place->tls == NULL) {
        link_open(l);
        http_link_pump(l);
    } else if (l->place->proxy != NULL) {
        http_tunnel_begin(l);
    } else {
        http_link_handshake(l);
    }
}

void http_link_new(struct http_place *p, struct http_call *call)
{
    struct http_client *c = p->client;
    struct http_link *l = mem_zalloc(sizeof(*l));
    l->parser = http1_new(HTTP1_RESPONSE);
    l->client = c;
    l->place = p;
    l->call = call;
    call->link = l;
    list_init(&l->all_link);
    list_init(&l->dials);
    list_init(&l->idle_link);
    list_init(&l->old_link);
    loop_defer_init(&l->kick, link_kicked);
    heap_node_init(&l->due.node);
    heap_node_init(&l->later.node);
    l->due.fn = http_link_timeout;
    list_push_back(&c->links, &l->all_link);
    loop_hold(&c->owner);
    p->links++;
    p->refs++;
    c->stats.connections++;
    /* Refresh the loop's clock, so that earlier work in this iteration does not count against the
     * connect timeout. */
    loop_update_time(c->loop);
    http_client_due(c, &l->due, c->opt.connect_timeout_ms);
    http_dial_start(l);
}

void http_link_take(struct http_link *l, struct http_call *call)
{
    list_remove(&l->idle_link);
    list_remove(&l->old_link);
    l->client->stats.idle--;
    l->client->stats.reused_total++;
    l->call = call;
    call->link = l;
    http_call_begin(call);
    if (!l->closing) {
        /* Schedule http_link_pump() to set the timeout and fire on_drain. http_link_kick() would do
         * nothing inside a running pump, which may already be past those steps. */
        loop_defer_post(l->client->loop, &l->kick);
    }
}
