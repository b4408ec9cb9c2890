/*
 * The public functions of a call: building, sending, writing the body and ending.
 *
 *   new ──send──> waiting ──a connection──> begun ──response complete, or error──> on_done, freed
 *                    ^                         │ a reused connection closed before any response
 *                    └──────── rewind ─────────┘
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "common/loop/file_sender.h"
#include "common/loop/http_client_internal.h"
#include "common/loop/tls.h"
#include "common/mem.h"

/* -- creating and freeing -- */

static void call_ended(struct loop_defer *d);
static void call_overdue(struct http_due *due);

static struct http_call *call_free(struct http_call *call)
{
    struct http_client *c = call->client;
    list_remove(&call->all_link);
    scope_hook_remove(&call->hook);
    if (!list_empty(&call->wait_link)) {
        list_remove(&call->wait_link);
        c->stats.waiting--;
    }
    loop_defer_cancel(&call->end);
    http_client_due_clear(c, &call->due);
    (void)file_sender_free(call->file);
    if (call->place != NULL) {
        http_place_drop(call->place);
    }
    (void)tls_context_unref(call->tls);
    buf_release(&call->head);
    buf_release(&call->out);
    mem_free(call->host);
    mem_free(call->tls_name);
    mem_free(call);
    loop_drop(&c->owner);
    return NULL;
}

static bool method_repeats(const char *method)
{
    return str_among(str_of(method), "GET HEAD OPTIONS TRACE PUT DELETE");
}

/* Starts the request's head with the request line, Host and, if needed, Proxy-Authorization and
 * User-Agent. Host omits the scheme's default port, as other clients do, because object stores sign
 * the header's exact text. */
static void head_begin(struct http_call *call, const char *method, const char *target)
{
    bool six = strchr(call->host, ':') != NULL;
    const char *agent = call->client->user_agent;
    /* A plain request goes to the proxy itself, with the whole URL; TLS goes through a tunnel. */
    const struct outbound_proxy *proxy =
        call->tls == NULL
            ? outbound_proxy_for(call->client->opt.outbound, false, call->host, call->port)
            : NULL;
    char host[HTTP_LINK_NAME_CAP];
    int n = snprintf(host, sizeof(host), "%s%s%s", six ? "[" : "", call->host, six ? "]" : "");
    if (call->port != (call->tls != NULL ? 443 : 80)) {
        (void)snprintf(host + n, sizeof(host) - (size_t)n, ":%u", call->port);
    }
    (void)buf_addf(&call->head, "%s %s%s%s HTTP/1.1\r\nHost: %s\r\n", method,
                   proxy != NULL ? "http://" : "", proxy != NULL ? host : "", target, host);
    if (proxy != NULL) {
        outbound_authorization_write(&call->head, proxy);
    }
    if (agent[0] != '\0') {
        (void)buf_addf(&call->head, "User-Agent: %s\r\n", agent);
    }
}

static void call_scope_ended(void *call)
{
    (void)http_call_cancel(call);
}

struct http_call *http_call_new(struct http_client *c, const struct http_target *to,
                                const char *method, const char *target, uint64_t body_max,
                                const struct http_call_events *ev)
{
    struct http_call *call = mem_zalloc(sizeof(*call));
    for (const char *p = target; *p != '\0'; p++) {
        REQUIRE((unsigned char)*p > ' ' && *p != '\x7f');
    }
    call->host = mem_strdup(to->host);
    call->tls_name = mem_strdup(to->tls == NULL ? "" : to->tls_name ? to->tls_name : to->host);
    REQUIRE(strlen(call->host) < 256 && strlen(call->tls_name) < 256);
    call->client = c;
    call->port = to->port;
    call->tls = tls_context_ref(to->tls);
    call->ev = *ev;
    call->body_max = body_max;
    call->is_head = strcmp(method, "HEAD") == 0;
    call->repeatable = method_repeats(method);
    list_init(&call->wait_link);
    loop_defer_init(&call->end, call_ended);
    heap_node_init(&call->due.node);
    call->due.fn = call_overdue;
    buf_init(&call->head, HTTP_CALL_HEAD_MAX);
    buf_init(&call->out, HTTP_CALL_UNSENT_MAX);
    head_begin(call, method, target);
    list_push_back(&c->calls, &call->all_link);
    loop_hold(&c->owner);
    if (ev->scope != NULL) {
        scope_hook_add(ev->scope, &call->hook, call_scope_ended, call);
    }
    return call;
}

void http_call_header(struct http_call *call, const char *name, const char *value)
{
    http_call_headerf(call, name, "%s", value);
}

void http_call_headerf(struct http_call *call, const char *name, const char *fmt, ...)
{
    va_list ap;
    REQUIRE(!call->sent);
    call->repeatable = call->repeatable || str_ieqs(str_of(name), "Idempotency-Key");
    va_start(ap, fmt);
    http1_add_header(&call->head, name, fmt, ap);
    va_end(ap);
}

void http_call_header_lines(struct http_call *call, struct str lines)
{
    REQUIRE(!call->sent);
    (void)buf_addstr(&call->head, lines);
}

static void body_is(struct http_call *call, enum http_call_body body)
{
    REQUIRE(!call->sent && call->body == HTTP_CALL_NONE);
    call->body = body;
}

void http_call_body(struct http_call *call, const void *p, size_t n)
{
    body_is(call, HTTP_CALL_BYTES);
    (void)buf_add(&call->out, p, n);
}

void http_call_body_stream(struct http_call *call, uint64_t length)
{
    body_is(call, HTTP_CALL_STREAM);
    call->stream_left = length;
    call->repeatable = false;
}

void http_call_deadline(struct http_call *call, uint64_t ms)
{
    if (ms == 0) {
        http_client_due_clear(call->client, &call->due);
    } else {
        http_client_due(call->client, &call->due, ms);
    }
}

void http_call_wait_limit(struct http_call *call, unsigned times)
{
    call->wait_limit = times;
}

/* -- ending a call -- */

void http_call_done(struct http_call *call)
{
    struct http_call_events ev = call->ev;
    call->client->stats.calls_total++;
    call->client->stats.failed_total += call->rc != 0 ? 1 : 0;
    call->ending = true;
    scope_hook_remove(&call->hook); /* on_done may end the scope */
    http_client_due_clear(call->client, &call->due);
    if (ev.on_done != NULL) {
        ev.on_done(ev.arg, call, call->rc, call->status, call->why);
    }
    (void)call_free(call);
}

static void call_ended(struct loop_defer *d)
{
    http_call_done(CONTAINER_OF(d, struct http_call, end));
}

/* Detaches the call from its queue or connection. An open connection is closed; one that is still
 * connecting passes to the next waiting call. */
static void call_leave(struct http_call *call)
{
    struct http_link *l = call->link;
    struct http_place *p = call->place;
    call->link = NULL;
    if (!list_empty(&call->wait_link)) {
        list_remove(&call->wait_link);
        call->client->stats.waiting--;
    }
    if (l == NULL) {
        return;
    }
    l->call = NULL;
    if (l->state == HTTP_LINK_OPEN || call->client->closing) {
        http_link_break(l);
        http_place_dispatch(p);
    } else if (!list_empty(&p->waiting)) {
        struct http_call *next = LIST_ITEM(p->waiting.next, struct http_call, wait_link);
        list_remove(&next->wait_link);
        call->client->stats.waiting--;
        l->call = next;
        next->link = l;
    }
}

void http_call_fail(struct http_call *call, int rc, const char *fmt, ...)
{
    va_list ap;
    if (loop_defer_pending(&call->end)) {
        return;
    }
    call->rc = rc;
    va_start(ap, fmt);
    (void)vsnprintf(call->why, sizeof(call->why), fmt, ap);
    va_end(ap);
    loop_defer_post(call->client->loop, &call->end);
    http_client_due_clear(call->client, &call->due);
    call_leave(call);
}

static void call_overdue(struct http_due *due)
{
    struct http_call *call = CONTAINER_OF(due, struct http_call, due);
    const char *stage = call->link == NULL                    ? "before there was a connection"
                        : call->link->state != HTTP_LINK_OPEN ? "before it was connected"
                        : call->status == 0                   ? "before its answer"
                                                              : "in the middle of its answer";
    http_call_fail(call, -ETIMEDOUT, "%s:%u: the request timed out %s", call->host, call->port,
                   stage);
}

struct http_call *http_call_cancel(struct http_call *call)
{
    if (call != NULL) {
        REQUIRE(!call->ending);
        call_leave(call);
        (void)call_free(call);
    }
    return NULL;
}

/* -- sending -- */

void http_call_send(struct http_call *call)
{
    struct http_client *c = call->client;
    REQUIRE(!call->sent);
    call->sent = true;
    if (loop_defer_pending(&call->end)) {
        return; /* failed already */
    }
    if (buf_error(&call->head) != 0 || buf_error(&call->out) != 0) {
        int rc = buf_error(&call->head) != 0 ? buf_error(&call->head) : buf_error(&call->out);
        http_call_fail(call, rc, "%s:%u: the request is too large", call->host, call->port);
        return;
    }
    if (c->closing) {
        http_call_fail(call, -ECANCELED,
                       "the request was cancelled because the HTTP client is being closed");
        return;
    }
    call->place = http_client_place(c, call);
    if (call->place == NULL) {
        http_call_fail(call, -ENOBUFS, "%s:%u: too many hosts are being called", call->host,
                       call->port);
        return;
    }
    if (c->stats.waiting >= c->opt.waiting_max) {
        http_call_fail(call, -EAGAIN, "%s:%u: %u calls wait for a connection already", call->host,
                       call->port, c->stats.waiting);
        return;
    }
    list_push_back(&call->place->waiting, &call->wait_link);
    c->stats.waiting++;
    http_place_dispatch(call->place);
}

bool http_call_rewind(struct http_call *call)
{
    if (!call->repeatable || call->fresh || call->client->closing) {
        return false;
    }
    call->fresh = true;
    call->started = false;
    call->body_ended = false;
    if (call->file != NULL) {
        file_sender_rewind(call->file);
    }
    call->want_drain = false;
    call->drain_due = false;
    return true;
}

static void file_next(struct http_call *call);

void http_call_begin(struct http_call *call)
{
    struct http_link *l = call->link;
    char length[64] = "\r\n";
    uint64_t n = call->body == HTTP_CALL_BYTES    ? call->out.len
                 : call->body == HTTP_CALL_FILE   ? call->file_len
                 : call->body == HTTP_CALL_STREAM ? call->stream_left
                                                  : 0;
    bool chunked = call->body == HTTP_CALL_STREAM && call->stream_left == UINT64_MAX;
    if (chunked) {
        (void)snprintf(length, sizeof(length), "Transfer-Encoding: chunked\r\n\r\n");
    } else if (call->body != HTTP_CALL_NONE) {
        /* A stream's length includes the bytes written before there was a connection: they wait in
         * `out`, and have already been subtracted from stream_left. */
        n += call->body == HTTP_CALL_STREAM ? call->out.len : 0;
        (void)snprintf(length, sizeof(length), "Content-Length: %llu\r\n\r\n",
                       (unsigned long long)n);
    }
    call->started = true;
    /* Clear the timeout left from connecting or from the previous call. */
    http_client_due_clear(call->client, &l->due);
    if (call->is_head) {
        http1_expect_no_body(l->parser);
    }
    uv_buf_t iov[3] = { loop_buf(call->head.data, call->head.len), loop_buf(length, strlen(length)),
                        loop_buf(call->out.data, call->out.len) };
    http_link_write(l, iov, call->out.len > 0 ? 3 : 2);
    if (call->body == HTTP_CALL_STREAM) {
        buf_release(&call->out);
    } else if (call->body == HTTP_CALL_FILE && call->file_len > 0) {
        file_next(call);
        return;
    } else {
        call->body_ended = true;
    }
}

void http_call_flow(struct http_call *call)
{
    if (!call->started || http_link_queued(call->link) > 0) {
        return;
    }
    if (call->body == HTTP_CALL_FILE && !call->body_ended) {
        file_next(call);
    }
    if (call->want_drain) {
        call->want_drain = false;
        call->drain_due = true;
    }
}

/* -- a file as the body -- */

static bool write_file_piece(void *arg, const uv_buf_t *iov, unsigned n)
{
    const struct http_call *call = arg;
    http_link_write(call->link, iov, n);
    return call->link->write_rc == 0;
}

static void count_file_bytes(void *arg, uint64_t bytes)
{
    const struct http_call *call = arg;
    call->link->out_total += bytes;
    call->client->stats.bytes_out += bytes;
}

static void on_file_ready(void *arg)
{
    const struct http_call *call = arg;
    if (call->link != NULL && call->started) { /* else it has failed, or waits for its retry */
        http_link_pump(call->link);
    }
}

void http_call_body_file(struct http_call *call, int fd, uint64_t offset, uint64_t n)
{
    static const struct file_sender_ops ops = { write_file_piece, count_file_bytes, on_file_ready };
    body_is(call, HTTP_CALL_FILE);
    call->file_len = n;
    call->file = file_sender_new(&(struct file_sender_args){
        .fd = fd, .offset = offset, .length = n, .ops = &ops, .arg = call });
}

static void file_next(struct http_call *call)
{
    const struct http_link *l = call->link;
    if (l->write_rc != 0) {
        return;
    }
    const int rc = file_sender_flow(call->file, (uv_stream_t *)l->tcp, l->tls == NULL);
    call->body_ended = rc == 0;
    if (rc == -ENODATA) {
        http_call_fail(call, -EIO, "%s:%u: the file to send is shorter than its declared size",
                       call->host, call->port);
    } else if (rc != 0 && rc != -EAGAIN) {
        http_call_fail(call, rc, "%s:%u: cannot read the file that was to be sent: %s", call->host,
                       call->port, uv_strerror(rc));
    }
}

/* -- streamed bodies -- */

static bool write_is_over(const struct http_call *call)
{
    return loop_defer_pending(&call->end) || call->body_ended;
}

bool http_call_write(struct http_call *call, const void *p, size_t n)
{
    char size[24];
    REQUIRE(call->sent && call->body == HTTP_CALL_STREAM);
    if (write_is_over(call)) {
        return false;
    }
    bool chunked = call->stream_left == UINT64_MAX;
    REQUIRE(chunked || n <= call->stream_left);
    call->stream_left -= chunked ? 0 : n;
    int len = snprintf(size, sizeof(size), "%zx\r\n", n);
    uv_buf_t iov[3] = { loop_buf(size, (size_t)len), loop_buf(p, n), loop_buf("\r\n", 2) };
    if (n > 0 && call->started) {
        http_link_write(call->link, chunked ? iov : iov + 1, chunked ? 3 : 1);
    } else if (n > 0) {
        (void)buf_add(&call->out, size, chunked ? (size_t)len : 0);
        (void)buf_add(&call->out, p, n);
        (void)buf_add(&call->out, "\r\n", chunked ? 2 : 0);
    }
    if (buf_error(&call->out) != 0) {
        http_call_fail(call, buf_error(&call->out), "%s:%u: too much request data is queued",
                       call->host, call->port);
        return false;
    }
    size_t queued = call->started ? http_link_queued(call->link) : call->out.len;
    if (call->started) {
        http_link_kick(call->link); /* http_link_pump() will update the timeout */
    }
    if (queued > HTTP_CALL_QUEUE_MAX) {
        call->want_drain = true;
        return false;
    }
    return true;
}

void http_call_write_end(struct http_call *call)
{
    REQUIRE(call->sent && call->body == HTTP_CALL_STREAM);
    if (write_is_over(call)) {
        return;
    }
    call->want_drain = false;
    call->drain_due = false;
    if (call->stream_left != 0 && call->stream_left != UINT64_MAX) {
        http_call_fail(call, -EPIPE, "%s:%u: the request's body is shorter than its Content-Length",
                       call->host, call->port);
        return;
    }
    uv_buf_t last = loop_buf("0\r\n\r\n", 5);
    bool chunked = call->stream_left == UINT64_MAX;
    if (call->started && chunked) {
        http_link_write(call->link, &last, 1);
    } else if (chunked) {
        (void)buf_add(&call->out, last.base, last.len);
    }
    call->body_ended = true;
    if (call->started) {
        http_link_kick(call->link);
    }
}

bool http_call_started(const struct http_call *call)
{
    return call->started;
}

bool http_call_flushed(const struct http_call *call)
{
    return call->started && call->link != NULL && http_link_queued(call->link) == 0 &&
           call->link->write_rc == 0;
}

void http_call_pause(struct http_call *call)
{
    call->paused = true;
    if (call->link != NULL) {
        http_link_kick(call->link);
    }
}

void http_call_resume(struct http_call *call)
{
    call->paused = false;
    if (call->link != NULL) {
        http_link_kick(call->link);
    }
}
