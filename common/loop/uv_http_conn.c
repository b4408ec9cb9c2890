/*
 * The pump of a server connection: parses the input, calls the handler and sets the timeouts.
 *
 * With TLS, each read is first decrypted completely; after that the processing is the same.
 *
 *   idle ──bytes──> head ──complete──> request ──response sent, body read──> idle
 *                     │ error             │ response sent, body unread: drop up to discard_max
 *                     v                   v too much unread, error, Connection: close
 *                   problem ─────────> linger (FIN sent, input dropped) ──EOF, 2 s──> closed
 */
#include <limits.h>
#include <string.h>

#include "common/loop/http_server_internal.h"
#include "common/mem.h"

size_t http_conn_queued(const struct http_conn *c)
{
    return uv_stream_get_write_queue_size(&c->uv.stream);
}

/* -- writing -- */

static void write_done(void *arg, int status)
{
    struct http_conn *c = arg;
    if (status != 0) {
        http_conn_break(c);
    } else {
        http_conn_pump(c);
    }
}

static void conn_write_raw(struct http_conn *c, const uv_buf_t *iov, unsigned n)
{
    if (c->closing) {
        return;
    }
    int rc = loop_write(&c->uv.stream, iov, n, write_done, c);
    if (rc < 0) {
        http_conn_break(c);
        return;
    }
    for (unsigned i = 0; i < n; i++) {
        c->out_total += iov[i].len;
        c->server->stats.bytes_out += iov[i].len;
    }
    if (rc > 0) {
        http_conn_kick(c); /* some bytes were queued: http_conn_pump() will set the write timeout */
    }
}

/* Sends the encrypted bytes that TLS has produced. */
static void conn_flush_cipher(struct http_conn *c)
{
    struct buf *b = &c->server->cipher;
    if (b->len > 0 && buf_error(b) == 0) {
        uv_buf_t iov = { .base = b->data, .len = b->len };
        conn_write_raw(c, &iov, 1);
    }
    buf_reset(b);
}

/* Encrypts the bytes and appends them to out. On failure, closes the connection and returns false.
 */
static bool conn_encipher(struct http_conn *c, const uv_buf_t *iov, unsigned n, struct buf *out)
{
    char stage[HTTP_TLS_STAGE];
    size_t total = 0;
    int rc = 0;
    for (unsigned i = 0; i < n; i++) {
        total += iov[i].len;
    }
    if (n > 1 && total <= sizeof(stage)) {
        size_t at = 0;
        for (unsigned i = 0; i < n; i++) {
            memcpy(stage + at, iov[i].base, iov[i].len);
            at += iov[i].len;
        }
        rc = tls_session_write(c->tls, stage, total, out, NULL);
    } else {
        for (unsigned i = 0; i < n && rc == 0; i++) {
            rc = tls_session_write(c->tls, iov[i].base, iov[i].len, out, NULL);
        }
    }
    if (rc != 0) {
        http_conn_break(c);
    }
    return rc == 0;
}

static void conn_write_tls(struct http_conn *c, const uv_buf_t *iov, unsigned n)
{
    size_t total = 0;
    for (unsigned i = 0; i < n; i++) {
        total += iov[i].len;
    }
    if (total <= HTTP_TLS_STAGE) {
        if (conn_encipher(c, iov, n, &c->server->cipher)) {
            conn_flush_cipher(c);
        }
        buf_reset(&c->server->cipher);
        return;
    }
    for (unsigned i = 0; i < n; i++) {
        for (size_t at = 0; at < iov[i].len && !c->closing; at += HTTP_TLS_SLICE) {
            size_t left = iov[i].len - at;
            uv_buf_t slice = { .base = iov[i].base + at,
                               .len = left < HTTP_TLS_SLICE ? left : HTTP_TLS_SLICE };
            if (conn_encipher(c, &slice, 1, &c->server->cipher)) {
                conn_flush_cipher(c);
            }
            buf_reset(&c->server->cipher);
        }
    }
}

void http_conn_write(struct http_conn *c, const uv_buf_t *iov, unsigned n)
{
    if (c->tls == NULL) {
        conn_write_raw(c, iov, n);
    } else if (!c->closing && tls_session_ready(c->tls)) {
        conn_write_tls(c, iov, n);
    }
}

/* -- the end of a connection -- */

static void parser_put(struct http_conn *c)
{
    struct http_server *s = c->server;
    if (c->parser == NULL) {
        return;
    }
    if (s->parser_pool_len < HTTP_POOL_MAX) {
        http1_reset(c->parser);
        s->parser_pool[s->parser_pool_len++] = c->parser;
    } else {
        (void)http1_free(c->parser);
    }
    c->parser = NULL;
}

static void conn_closed(uv_handle_t *h)
{
    struct http_conn *c = h->data;
    if (c->req != NULL) {
        http_req_finish(c->req, true);
    }
    parser_put(c);
    c->pending = mem_free(c->pending);
    c->tls = tls_session_free(c->tls);
    http_server_conn_closed(c);
}

static void conn_reading(struct http_conn *c);

/* Is the handler still working on a request that it marked with http_req_keep()? Such a request
 * must stay open even if its connection is lost or its credential is revoked. */
static bool is_acting(const struct http_conn *c)
{
    const struct http_req *req = c->req;
    return req != NULL && req->is_kept && !req->started && req->body != HTTP_BODY_WANTED &&
           !c->server->closing && !c->linger;
}

void http_conn_break(struct http_conn *c)
{
    if (c->closing) {
        return;
    }
    /* The handler still needs its request (http_req_keep()), so do not close yet: treat the
     * connection as half closed. That state's timeout calls this function again. */
    if (is_acting(c)) {
        c->peer_eof = true;
        conn_reading(c);
        http_conn_wait(c, HTTP_WAIT_HALF);
        return;
    }
    c->closing = true;
    http_conn_hold(c, 0);
    http_conn_wait(c, HTTP_WAIT_NONE);
    /* A streamed response without chunked encoding ends where the connection closes. If it is
     * unfinished, send a TCP reset, so that the truncated body does not look complete. */
    bool cut = c->req != NULL && c->req->streaming && !c->req->chunked && !http_res_done(c->req);
    if (!cut || c->server->is_pipe || uv_tcp_close_reset(&c->uv.tcp, conn_closed) != 0) {
        uv_close(&c->uv.handle, conn_closed);
    }
}

/* -- reading -- */

/* Returns memory of the handler for `least` bytes or more, all of which are sure to be body.
 * Reading into that memory saves a copy. The length is 0 if there is no such memory. */
static uv_buf_t get_body_room(const struct http_conn *c, size_t least)
{
    const struct http_req *req = c->req;
    uv_buf_t room = { .base = NULL, .len = 0 };
    if (req == NULL || req->body != HTTP_BODY_WANTED || req->paused || req->ended ||
        req->sink.get_room == NULL || !req->head->has_length) {
        return room;
    }
    const uint64_t left = req->head->length - req->body_seen;
    room.len = left >= least ? req->sink.get_room(req->sink.arg, least, &room.base) : 0;
    room.len = left < room.len ? (size_t)left : room.len;
    return room;
}

static void conn_alloc(uv_handle_t *h, size_t suggested, uv_buf_t *buf)
{
    struct http_conn *c = h->data;
    bool wanted = c->req != NULL && c->req->body == HTTP_BODY_WANTED && !c->req->paused;
    bool small = c->server->rbuf == NULL;
    if (!small && c->tls == NULL) {
        *buf = get_body_room(c, 1);
        if (buf->len != 0) {
            return;
        }
    }
    /* A server with few connections (HTTP_SERVER_SMALL) allocates a buffer for each read, and
     * avoids HTTP_READ_BUF because malloc() would map and unmap that size each time. */
    buf->len = !small && (wanted || c->linger) ? HTTP_READ_BUF : HTTP_READ_AHEAD;
    buf->base = small ? mem_alloc(buf->len) : c->server->rbuf;
}

static void conn_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf);

static void conn_reading(struct http_conn *c)
{
    bool want = !c->closing && !c->peer_eof && c->pending == NULL;
    if (want && !c->reading) {
        c->reading = uv_read_start(&c->uv.stream, conn_alloc, conn_read) == 0;
        if (!c->reading) {
            http_conn_break(c);
        }
    } else if (!want && c->reading) {
        c->reading = false;
        (void)uv_read_stop(&c->uv.stream);
    }
}

static void shutdown_done(uv_shutdown_t *req, int status)
{
    struct http_conn *c = req->handle->data;
    mem_free(req);
    if (status != 0 || c->peer_eof) {
        http_conn_break(c);
    }
}

void http_conn_linger(struct http_conn *c)
{
    if (c->closing || c->linger) {
        return;
    }
    if (c->tls != NULL) {
        tls_session_end(c->tls, &c->server->cipher);
        conn_flush_cipher(c);
    }
    if (c->closing) {
        return;
    }
    c->linger = true;
    c->pending = mem_free(c->pending);
    uv_shutdown_t *req = mem_alloc(sizeof(*req));
    if (uv_shutdown(req, &c->uv.stream, shutdown_done) != 0) {
        mem_free(req);
        http_conn_break(c);
        return;
    }
    http_conn_wait(c, HTTP_WAIT_LINGER);
    conn_reading(c);
    if (c->req != NULL) {
        http_req_finish(c->req, !http_res_done(c->req));
    }
    parser_put(c);
}

/* -- the pump -- */

static void parser_get(struct http_conn *c)
{
    struct http_server *s = c->server;
    const struct http1_options opt = { .drop_header = s->opt.drop_header,
                                       .keep_trailers = s->opt.keep_trailers };
    if (s->parser_pool_len > 0) {
        c->parser = s->parser_pool[--s->parser_pool_len];
        return;
    }
    c->parser = http1_new(HTTP1_REQUEST);
    http1_set_options(c->parser, &opt);
}

static bool conn_head(struct http_conn *c, const char *p, size_t n, size_t *ret_used)
{
    struct http_server *s = c->server;
    if (n == 0) {
        return false;
    }
    if (c->parser == NULL) {
        parser_get(c);
    }
    struct str body;
    struct err e;
    int rc = http1_feed(c->parser, p, n, ret_used, &body, &e);
    if (rc < 0) {
        s->stats.bad_requests_total++;
        http_res_problem(c, http1_status(c->parser), e.text);
        return false;
    }
    if (rc != HTTP1_HEAD) {
        return *ret_used > 0;
    }
    http_conn_wait(c, HTTP_WAIT_NONE);
    c->req = http_req_new(c);
    s->handler.on_request(s->handler.arg, c->req);
    return true;
}

/* Runs after the response has been sent: discards the unread body, then prepares for the next
 * request. */
static bool conn_after(struct http_conn *c, const char *p, size_t n, size_t *ret_used)
{
    struct http_server *s = c->server;
    struct http_req *req = c->req;
    if (!req->keep || s->closing) {
        http_conn_linger(c);
        return false;
    }
    if (req->body != HTTP_BODY_DONE) {
        if (!http_req_rest_fits(req)) {
            http_conn_linger(c);
            return false;
        }
        bool stop = false;
        *ret_used = http_req_feed(req, p, n, &stop);
        return !stop;
    }
    http_req_finish(req, false);
    if (!c->closing) {
        http1_reset(c->parser);
    }
    return true;
}

/* Does one step on a connection with the input p[0, n): parses a head or a piece of a body, fires a
 * due callback, or finishes a request. Returns false if no more progress is possible with the
 * available input. */
static bool conn_step(struct http_conn *c, const char *p, size_t n, size_t *ret_used)
{
    struct http_req *req = c->req;
    if (req == NULL) {
        return conn_head(c, p, n, ret_used);
    }
    if (req->revoked != NULL && !is_acting(c)) {
        http_res_problem(c, 401, req->revoked);
        return false;
    }
    if (http_res_done(req)) {
        return conn_after(c, p, n, ret_used);
    }
    if (req->drain_due) {
        req->drain_due = false;
        if (req->on_drain != NULL) {
            req->on_drain(req->drain_arg, req);
        }
        return true;
    }
    if (req->ended) {
        return false;
    }
    bool stop = false;
    *ret_used = http_req_feed(req, p, n, &stop);
    return !stop;
}

/* Counts n more bytes of the request's body, and returns false if it arrives slower than
 * opt.body_rate, averaged over each body timeout. `begins` starts the measurement. Without this
 * check a client that trickles bytes could keep its connection for ever. */
static bool body_keeps_up(struct http_conn *c, bool begins, size_t n)
{
    const struct http_server_options *opt = &c->server->opt;
    uint64_t now = uv_now(c->server->loop);
    uint64_t past = now - c->body_at_ms;
    c->body_bytes += n;
    if (!begins && (past < opt->body_timeout_ms || opt->body_timeout_ms == UINT_MAX)) {
        return true;
    }
    bool good = begins || c->body_bytes * 1000 >= past * opt->body_rate;
    c->body_at_ms = now;
    c->body_bytes = 0;
    return good;
}

uint64_t http_conn_taken(const struct http_conn *c)
{
    return c->out_total - loop_backlog(&c->uv.stream);
}

/* Chooses the timeout for the connection's current state. A running timeout restarts only when
 * there is progress. */
static void conn_wait_update(struct http_conn *c, size_t used)
{
    bool progress = used > 0;
    struct http_req *req = c->req;
    enum http_wait w = HTTP_WAIT_NONE;
    if (http_conn_queued(c) > 0) {
        w = HTTP_WAIT_WRITE;
    } else if (req == NULL) {
        bool begun = (c->parser != NULL && http1_in_head(c->parser)) ||
                     (c->tls != NULL && !tls_session_ready(c->tls));
        w = begun ? HTTP_WAIT_HEAD : HTTP_WAIT_IDLE;
    } else if (c->peer_eof) {
        w = HTTP_WAIT_HALF;
    } else if (req->body != HTTP_BODY_DONE &&
               (http_res_done(req) || (req->body == HTTP_BODY_WANTED && !req->paused))) {
        w = HTTP_WAIT_BODY;
    }
    if (w == HTTP_WAIT_BODY && (w != c->wait || progress) &&
        !body_keeps_up(c, w != c->wait, used)) {
        http_conn_timeout(c);
        return;
    }
    if (w != c->wait || (w == HTTP_WAIT_BODY && progress)) {
        if (w == HTTP_WAIT_WRITE || w == HTTP_WAIT_HALF) {
            c->out_seen = http_conn_taken(c);
        }
        http_conn_wait(c, w);
    }
    /* Charge the queued bytes to the server's memory limit. With TLS they count double: a file's
     * plaintext may stay in memory beside its ciphertext. */
    http_conn_hold(c, http_conn_queued(c) << (c->tls != NULL));
}

static void conn_keep_rest(struct http_conn *c, const char *p, size_t n)
{
    if (c->pending != NULL) {
        c->pending_at = (uint32_t)(p - c->pending);
        if (n == 0) {
            c->pending = mem_free(c->pending);
        }
    } else if (n > 0) {
        c->pending = mem_dup(p, n);
        c->pending_at = 0;
        c->pending_len = (uint32_t)n;
    }
}

/* After the client has closed its side: returns true if the connection should be closed. */
static bool conn_forsaken(const struct http_conn *c)
{
    const struct http_req *req = c->req;
    if (req == NULL || (req->body == HTTP_BODY_WANTED && !req->ended)) {
        return true; /* a missing request or body can no longer arrive */
    }
    return c->server->opt.eof_aborts && !req->started;
}

static void conn_run(struct http_conn *c, const char *p, size_t n)
{
    size_t used = 0;
    bool more = true;
    c->in_pump = true;
    if (c->req != NULL && c->req->file != NULL) {
        http_res_flow_file(c->req);
    } else if (c->req != NULL && http_conn_queued(c) == 0) {
        http_res_drained(c->req);
    }
    while (more && !c->closing && !c->linger) {
        size_t step = 0;
        more = conn_step(c, p + used, n - used, &step);
        used += step;
    }
    c->in_pump = false;
    if (!c->closing && !c->linger) {
        conn_keep_rest(c, p + used, n - used);
    }
    if (!c->closing && !c->linger && c->peer_eof && c->pending == NULL && conn_forsaken(c)) {
        http_conn_break(c);
    }
    if (!c->closing && !c->linger) {
        if (c->req == NULL && c->parser != NULL && !http1_in_head(c->parser)) {
            parser_put(c);
        }
        conn_wait_update(c, used);
    }
    conn_reading(c);
}

void http_conn_pump(struct http_conn *c)
{
    if (c->closing || c->linger) {
        return;
    }
    if (c->pending != NULL) {
        conn_run(c, c->pending + c->pending_at, c->pending_len - c->pending_at);
    } else {
        conn_run(c, "", 0);
    }
}

static void conn_eof(struct http_conn *c, ssize_t status)
{
    if (status != UV_EOF || c->linger || c->closing) {
        http_conn_break(c);
        return;
    }
    c->peer_eof = true;
    conn_reading(c);
    http_conn_pump(c);
}

/* -- TLS -- */

/* Chooses TLS or plain HTTP by the connection's first byte. Returns false if the connection is
 * being closed. */
static bool conn_greet(struct http_conn *c, char first)
{
    struct http_server *s = c->server;
    bool hello = (unsigned char)first == TLS_HELLO;
    c->greeted = true;
    if (hello && (s->opt.tls == NULL || tls_session_server(s->opt.tls, &c->tls, NULL) != 0)) {
        /* We cannot speak TLS here. Close at once, or a client that tries HTTPS first would wait
         * for a reply to its ClientHello. */
        http_conn_break(c);
    } else if (hello) {
        http_conn_wait(c, HTTP_WAIT_HEAD);
    } else if (s->opt.tls != NULL) {
        s->stats.bad_requests_total++;
        http_res_problem(c, 400, HTTP1_TLS_REQUIRED);
    }
    return !c->closing && !c->linger;
}

static void conn_tls_failed(struct http_conn *c, int rc, const struct err *e)
{
    struct http_server *s = c->server;
    char peer[64];
    if (s->handler.on_tls_failed != NULL) {
        http_conn_peer(c, peer);
        s->handler.on_tls_failed(s->handler.arg, peer, rc, err_text(e));
    }
    if (c->req != NULL) {
        http_conn_break(c);
    } else {
        http_conn_linger(c); /* so that the TLS alert reaches the client */
    }
}

static void conn_read_tls(struct http_conn *c, const char *p, size_t n)
{
    struct http_server *s = c->server;
    struct err e = { .code = 0 };
    size_t plain = 0;
    uv_buf_t to = get_body_room(c, n + TLS_RECORD_MAX);
    if (to.len == 0) {
        to = loop_buf(s->plain, HTTP_READ_BUF + TLS_RECORD_MAX);
    }
    int rc = tls_session_feed(c->tls, p, n, to.base, to.len, &plain, &s->cipher, &e);
    conn_flush_cipher(c);
    if (c->closing) {
        return;
    }
    if (tls_session_closed(c->tls)) {
        c->peer_eof = true;
    }
    if (plain > 0 || c->peer_eof) {
        conn_run(c, to.base, plain);
    } else if (tls_session_ready(c->tls) && c->req == NULL && c->parser == NULL) {
        http_conn_wait(c, HTTP_WAIT_IDLE);
    }
    if (rc != 0 && !c->closing && !c->linger) {
        conn_tls_failed(c, rc, &e);
    }
}

static void conn_take(struct http_conn *c, ssize_t n, const uv_buf_t *buf)
{
    if (n < 0) {
        conn_eof(c, n);
        return;
    }
    c->server->stats.bytes_in += (uint64_t)n;
    if (c->linger) {
        c->linger_bytes += (uint32_t)n;
        if (c->linger_bytes > HTTP_LINGER_BYTES) {
            http_conn_break(c);
        }
        return;
    }
    if (n == 0 || (!c->greeted && !conn_greet(c, buf->base[0]))) {
        return;
    }
    if (c->tls != NULL) {
        conn_read_tls(c, buf->base, (size_t)n);
    } else {
        conn_run(c, buf->base, (size_t)n);
    }
}

static void conn_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf)
{
    struct http_conn *c = stream->data;
    conn_take(c, n, buf);
    if (c->server->rbuf == NULL) {
        mem_free(buf->base);
    }
}

void http_conn_start(struct http_conn *c)
{
    if (!c->server->is_pipe) {
        (void)uv_tcp_nodelay(&c->uv.tcp, 1);
        (void)uv_tcp_keepalive(&c->uv.tcp, 1, 60);
    }
    conn_reading(c);
}

void http_conn_timeout(struct http_conn *c)
{
    enum http_wait w = (enum http_wait)c->wait;
    uint64_t taken = http_conn_taken(c);
    http_conn_wait(c, HTTP_WAIT_NONE);
    if ((w == HTTP_WAIT_WRITE || w == HTTP_WAIT_HALF) && taken != c->out_seen) {
        c->out_seen = taken;
        http_conn_wait(c, w);
    } else if (w == HTTP_WAIT_HEAD && (c->tls == NULL || tls_session_ready(c->tls))) {
        http_res_problem(c, 408, "the request's headers did not arrive in time");
    } else if (w == HTTP_WAIT_BODY && !c->req->started) {
        http_res_problem(c, 408, "the request's body did not come in time");
    } else {
        http_conn_break(c);
    }
}
