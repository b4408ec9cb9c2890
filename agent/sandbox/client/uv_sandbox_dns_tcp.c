/* DNS over TCP: connections from runs, and queries to resolvers whose answer is too large for
 * UDP. */
#include <errno.h>
#include <string.h>

#include "agent/sandbox/client/uv_sandbox_dns_internal.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys_fd.h"

enum { BACKLOG = 16 };

static size_t length_of(const void *p)
{
    const uint8_t *b = p;
    return (size_t)b[0] << 8 | b[1];
}

/* Writes a message with its 2-byte length prefix. Returns 1 if done() will be called, 0 if the
 * write is already complete, or a libuv error. */
static int write_message(uv_tcp_t *tcp, const void *p, size_t n, loop_written_fn *done, void *arg)
{
    const uint8_t len[2] = { (uint8_t)(n >> 8), (uint8_t)n };
    const uv_buf_t iov[] = { loop_buf(len, sizeof(len)), loop_buf(p, n) };
    return loop_write((uv_stream_t *)tcp, iov, ARRAY_LEN(iov), done, arg);
}

/* ---- connections of runs ---- */

static void accept_next(struct sandbox_dns *d);

static void conn_closed(struct loop_owner *o)
{
    struct dns_conn *c = CONTAINER_OF(o, struct dns_conn, owner);
    struct sandbox_dns *d = c->dns;
    d->conns_len--;
    mem_free(c);
    accept_next(d);
    loop_drop(&d->owner);
}

static void conn_close(struct dns_conn *c)
{
    if (c->closed) {
        return;
    }
    c->closed = true;
    if (c->query != NULL) {
        sandbox_dns_query_end(c->query);
    }
    c->run->conns_len--;
    c->run = NULL;
    list_remove(&c->link);
    loop_timer_close(&c->timer);
    loop_handle_close(&c->owner, (uv_handle_t *)&c->tcp);
    loop_owner_close(&c->owner);
}

static void conn_alloc(uv_handle_t *h, size_t wanted, uv_buf_t *ret)
{
    struct dns_conn *c = CONTAINER_OF(h, struct dns_conn, tcp);
    *ret = uv_buf_init((char *)c->in + c->len, (unsigned)(sizeof(c->in) - c->len));
}

static void on_conn_read(uv_stream_t *s, ssize_t n, const uv_buf_t *b);

static void on_idle(struct loop_timer *t)
{
    conn_close(CONTAINER_OF(t, struct dns_conn, timer));
}

/* Handles the queries in the input buffer, one at a time. */
static void conn_step(struct dns_conn *c)
{
    c->steps = true;
    while (!c->closed && c->query == NULL && !c->writes && c->len >= 2) {
        size_t n = length_of(c->in);
        if (n < DNS_HEADER || n > DNS_MESSAGE_MAX) {
            conn_close(c);
            break;
        }
        if (c->len < 2 + n) {
            break;
        }
        uint8_t question[DNS_MESSAGE_MAX];
        memcpy(question, c->in + 2, n);
        c->len -= 2 + n;
        memmove(c->in, c->in + 2 + n, c->len);
        (void)uv_read_start((uv_stream_t *)&c->tcp, conn_alloc, on_conn_read);
        loop_timer_start(&c->timer, SANDBOX_DNS_WAIT_MS + SANDBOX_DNS_IDLE_MS, 0);
        if (!sandbox_dns_ask(c->run, question, n, NULL, c)) {
            conn_close(c);
        }
    }
    c->steps = false;
}

static void on_written(void *arg, int status)
{
    struct dns_conn *c = arg;
    c->writes = false;
    if (status == 0 && !c->closed) {
        loop_timer_start(&c->timer, SANDBOX_DNS_IDLE_MS, 0);
        conn_step(c);
    }
}

void sandbox_dns_conn_answer(struct dns_conn *c, const void *p, size_t n)
{
    int rc = write_message(&c->tcp, p, n, on_written, c);
    if (rc < 0) {
        conn_close(c);
        return;
    }
    c->writes = rc == 1;
    loop_timer_start(&c->timer, SANDBOX_DNS_IDLE_MS, 0);
    if (!c->steps) {
        conn_step(c);
    }
}

static void on_conn_read(uv_stream_t *s, ssize_t n, const uv_buf_t *b)
{
    struct dns_conn *c = CONTAINER_OF(s, struct dns_conn, tcp);
    if (n < 0) {
        conn_close(c);
        return;
    }
    c->len += (size_t)n;
    if (c->len == sizeof(c->in)) {
        (void)uv_read_stop(s); /* the buffer is full; conn_step() resumes reading */
    }
    conn_step(c);
}

static bool has_room(const struct dns_run *r)
{
    unsigned left = SANDBOX_DNS_CONNS - r->dns->conns_len;
    return left > 0 && r->conns_len < SANDBOX_DNS_RUN_CONNS && r->conns_len <= left / 8;
}

static void conn_take(struct dns_run *r)
{
    struct sandbox_dns *d = r->dns;
    struct dns_conn *c = mem_zalloc(sizeof(*c));
    r->knocks = false;
    c->dns = d;
    c->run = r;
    loop_owner_init(&c->owner, d->loop, conn_closed);
    loop_timer_init(&c->timer, &c->owner, on_idle);
    loop_hold(&d->owner);
    d->conns_len++;
    r->conns_len++;
    list_push_back(&r->conns, &c->link);
    (void)uv_tcp_init(d->loop->uv, &c->tcp);
    loop_hold(&c->owner);
    c->tcp.data = &c->owner;
    loop_timer_start(&c->timer, SANDBOX_DNS_IDLE_MS, 0);
    if (uv_accept((uv_stream_t *)&r->tcp, (uv_stream_t *)&c->tcp) != 0 ||
        uv_read_start((uv_stream_t *)&c->tcp, conn_alloc, on_conn_read) != 0) {
        conn_close(c);
    }
}

/* Accepts the runs' waiting connections as far as the limits allow. Called when a connection has
 * closed. */
static void accept_next(struct sandbox_dns *d)
{
    LIST_EACH_SAFE (at, &d->runs) {
        struct dns_run *r = LIST_ITEM(at, struct dns_run, link);
        if (r->knocks && has_room(r)) {
            conn_take(r);
        }
    }
}

static void on_connection(uv_stream_t *s, int status)
{
    struct dns_run *r = CONTAINER_OF(s, struct dns_run, tcp);
    if (status == 0) {
        r->knocks = true; /* libuv reports no further connection until this one is accepted */
        if (has_room(r)) {
            conn_take(r);
        }
    }
}

void sandbox_dns_listen(struct dns_run *r, int fd)
{
    if (uv_tcp_init(r->dns->loop->uv, &r->tcp) != 0) {
        (void)fd_close(fd);
        return;
    }
    loop_hold(&r->owner);
    r->tcp.data = &r->owner;
    r->listens = true;
    int rc = uv_tcp_open(&r->tcp, fd);
    if (rc != 0) {
        (void)fd_close(fd);
    }
    rc = rc == 0 ? uv_listen((uv_stream_t *)&r->tcp, BACKLOG, on_connection) : rc;
    if (rc != 0) {
        log_debug("DNS over TCP for a run: %s", err_name(rc));
    }
}

void sandbox_dns_unlisten(struct dns_run *r)
{
    while (!list_empty(&r->conns)) {
        conn_close(LIST_ITEM(r->conns.next, struct dns_conn, link));
    }
    if (r->listens) {
        r->listens = false;
        loop_handle_close(&r->owner, (uv_handle_t *)&r->tcp);
    }
}

/* ---- connections to resolvers ---- */

static void up_alloc(uv_handle_t *h, size_t wanted, uv_buf_t *ret)
{
    struct dns_query *q = CONTAINER_OF(h, struct dns_query, up_tcp);
    *ret = uv_buf_init(q->dns->buffer, sizeof(q->dns->buffer));
}

static void on_up_read(uv_stream_t *s, ssize_t n, const uv_buf_t *b)
{
    struct dns_query *q = CONTAINER_OF(s, struct dns_query, up_tcp);
    if (n < 0 || buf_add(&q->stream, b->base, (size_t)n) < 0) {
        sandbox_dns_up_tcp_close(q);
        return; /* the query's timer moves on to the next resolver */
    }
    if (q->stream.len >= 2 && q->stream.len >= 2 + length_of(q->stream.data)) {
        sandbox_dns_take(q, q->stream.data + 2, length_of(q->stream.data), true);
    }
}

static void on_up_written(void *arg, int status)
{
    (void)status; /* a write error also shows up when reading */
}

static void on_up_connected(uv_connect_t *req, int status)
{
    struct dns_query *q = CONTAINER_OF(req, struct dns_query, connect);
    if (status == UV_ECANCELED || !q->up_tcp_open) {
        return;
    }
    if (status != 0 || write_message(&q->up_tcp, q->message, q->len, on_up_written, q) < 0 ||
        uv_read_start((uv_stream_t *)&q->up_tcp, up_alloc, on_up_read) != 0) {
        sandbox_dns_up_tcp_close(q);
    }
}

void sandbox_dns_up_tcp(struct dns_query *q, const struct sockaddr_storage *to)
{
    if (uv_tcp_init(q->dns->loop->uv, &q->up_tcp) != 0) {
        return;
    }
    loop_hold(&q->owner);
    q->up_tcp.data = &q->owner;
    q->up_tcp_open = true;
    buf_reset(&q->stream);
    if (uv_tcp_connect(&q->connect, &q->up_tcp, (const struct sockaddr *)to, on_up_connected) !=
        0) {
        sandbox_dns_up_tcp_close(q);
    }
}

void sandbox_dns_up_tcp_close(struct dns_query *q)
{
    if (q->up_tcp_open) {
        q->up_tcp_open = false;
        loop_handle_close(&q->owner, (uv_handle_t *)&q->up_tcp);
    }
}
