/* Responses: heads, whole bodies, streams, files. */
#include <errno.h>
#include <stdio.h>

#include "common/json.h"
#include "common/loop/http_server_internal.h"

/* -- heads -- */

void http_res_header(struct http_req *req, const char *name, const char *value)
{
    http_res_headerf(req, name, "%s", value);
}

void http_res_headerf(struct http_req *req, const char *name, const char *fmt, ...)
{
    va_list ap;
    REQUIRE(!req->started);
    va_start(ap, fmt);
    http1_add_header(&req->headers, name, fmt, ap);
    va_end(ap);
}

static void add_u64(struct buf *b, uint64_t v)
{
    char digits[20];
    size_t at = sizeof(digits);
    do {
        digits[--at] = (char)('0' + v % 10);
        v /= 10;
    } while (v > 0);
    (void)buf_add(b, digits + at, sizeof(digits) - at);
}

static void add_line(struct buf *b, const char *name, const char *value)
{
    (void)buf_adds(b, name);
    (void)buf_adds(b, value);
    (void)buf_add(b, "\r\n", 2);
}

static void head_start(struct http_server *s, int status, const char *type)
{
    struct buf *b = &s->out;
    buf_reset(b);
    (void)buf_add(b, "HTTP/1.1 ", 9);
    add_u64(b, (uint64_t)status);
    (void)buf_addc(b, ' ');
    add_line(b, http1_reason(status), "");
    add_line(b, "Date: ", http_server_date(s));
    if (s->name[0] != '\0') {
        add_line(b, "Server: ", s->name);
    }
    if (type != NULL) {
        add_line(b, "Content-Type: ", type);
    }
    s->stats.responses_by_class[status / 100]++;
}

struct str http_res_header_value(const struct http_req *req, const char *name)
{
    struct str key = STR("");
    for (struct str rest = buf_str(&req->headers), line; str_split(&rest, '\n', &line);) {
        if (str_split(&line, ':', &key) && str_ieqs(key, name)) {
            return str_trim(line);
        }
    }
    return STR("");
}

static bool status_bodyless(int status)
{
    return status == 204 || status == 304;
}

/* Builds the response's head in server->out. length is UINT64_MAX for a stream. If it is too long,
 * closes the connection and returns false. */
static bool res_head(struct http_req *req, int status, const char *type, uint64_t length)
{
    struct http_conn *c = req->conn;
    struct http_server *s = c->server;
    struct buf *b = &s->out;
    REQUIRE(!req->started && status >= 200 && status <= 599);
    req->started = true;
    req->status = status;
    /* The handler may respond before it has read the body. If the rest cannot be discarded, this
     * response already says "Connection: close". */
    req->keep = req->keep && !s->closing && http_req_rest_fits(req);
    if (s->handler.on_answer != NULL) {
        s->handler.on_answer(s->handler.arg, req, status);
    }
    head_start(s, status, type);
    if (length == UINT64_MAX && !status_bodyless(status)) {
        req->chunked = req->head->minor >= 1;
        req->keep = req->keep && req->chunked;
        if (req->chunked) {
            add_line(b, "Transfer-Encoding: ", "chunked");
        }
    } else if (!status_bodyless(status)) {
        (void)buf_adds(b, "Content-Length: ");
        add_u64(b, length);
        (void)buf_add(b, "\r\n", 2);
    }
    if (!req->keep) {
        add_line(b, "Connection: ", "close");
    } else if (req->head->minor == 0) {
        add_line(b, "Connection: ", "keep-alive");
    }
    (void)buf_addstr(b, buf_str(&req->headers));
    (void)buf_add(b, "\r\n", 2);
    req->bodyless = req->bodyless || status_bodyless(status);
    if (buf_error(&req->headers) != 0 || buf_error(b) != 0) {
        http_conn_break(c);
        return false;
    }
    return true;
}

bool http_res_started(const struct http_req *req)
{
    return req->started;
}

bool http_res_done(const struct http_req *req)
{
    return req->ended && req->file == NULL && http_conn_queued(req->conn) == 0;
}

/* -- whole bodies -- */

static void res_send(struct http_req *req, int status, const char *type, const void *body, size_t n,
                     uint64_t length)
{
    struct http_conn *c = req->conn;
    if (c->closing || !res_head(req, status, type, length)) {
        return;
    }
    req->ended = true;
    uv_buf_t iov[2] = { loop_buf(c->server->out.data, c->server->out.len), loop_buf(body, n) };
    http_conn_write(c, iov, n > 0 && !req->bodyless ? 2 : 1);
    http_conn_kick(c);
}

void http_res_send(struct http_req *req, int status, const char *type, const void *body, size_t n)
{
    res_send(req, status, type, body, n, n);
}

void http_res_send_length(struct http_req *req, int status, const char *type, uint64_t length)
{
    req->bodyless = true;
    res_send(req, status, type, NULL, 0, length);
}

void http_res_problem(struct http_conn *c, int status, const char *detail)
{
    static const struct {
        int status;
        const char *code;
    } codes[] = {
        { 408, "request_timeout" },  { 413, "body_too_large" },  { 414, "uri_too_long" },
        { 431, "header_too_large" }, { 501, "not_implemented" }, { 503, "overloaded" },
        { 505, "http_version" },     { 401, "unauthorized" },
    };
    struct http_server *s = c->server;
    struct buf body = BUF_INIT(4096);
    struct json_w w;
    const char *code = "bad_request";
    if (c->closing || (c->req != NULL && c->req->started && !http_res_done(c->req))) {
        http_conn_break(c); /* a second response cannot follow a partial one */
        return;
    }
    if (c->req != NULL && c->req->started) {
        http_conn_linger(c);
        return;
    }
    for (size_t i = 0; i < ARRAY_LEN(codes); i++) {
        code = codes[i].status == status ? codes[i].code : code;
    }
    json_w_begin(&w, &body);
    json_kv_cstr(&w, "type", "about:blank");
    json_kv_cstr(&w, "title", http1_reason(status));
    json_kv_int(&w, "status", status);
    json_kv_cstr(&w, "detail", detail);
    json_kv_cstr(&w, "code", code);
    json_w_end(&w);
    head_start(s, status, "application/problem+json");
    (void)buf_addf(&s->out, "Content-Length: %zu\r\nConnection: close\r\n%s\r\n", body.len,
                   status == 503   ? "Retry-After: 1\r\n"
                   : status == 401 ? "WWW-Authenticate: Bearer error=\"invalid_token\"\r\n"
                                   : "");
    if (buf_error(&body) == 0 && buf_error(&s->out) == 0) {
        uv_buf_t iov[2] = { loop_buf(s->out.data, s->out.len), loop_buf(body.data, body.len) };
        http_conn_write(c, iov, 2);
    }
    buf_release(&body);
    http_conn_linger(c);
}

/* -- streams -- */

static void begin_stream(struct http_req *req, int status, const char *type, uint64_t length,
                         void (*on_drain)(void *arg, struct http_req *req), void *arg)
{
    struct http_conn *c = req->conn;
    if (c->closing || !res_head(req, status, type, length)) {
        return;
    }
    req->streaming = true;
    req->on_drain = on_drain;
    req->drain_arg = arg;
    uv_buf_t iov = loop_buf(c->server->out.data, c->server->out.len);
    http_conn_write(c, &iov, 1);
}

void http_res_begin(struct http_req *req, int status, const char *type,
                    void (*on_drain)(void *arg, struct http_req *req), void *arg)
{
    begin_stream(req, status, type, UINT64_MAX, on_drain, arg);
}

void http_res_begin_length(struct http_req *req, int status, uint64_t length,
                           void (*on_drain)(void *arg, struct http_req *req), void *arg)
{
    begin_stream(req, status, NULL, length, on_drain, arg);
}

bool http_res_write(struct http_req *req, const void *p, size_t n)
{
    struct http_conn *c = req->conn;
    char size[24];
    if (c->closing) {
        return false;
    }
    REQUIRE(req->streaming && !req->ended);
    if (n > 0 && !req->bodyless) {
        int len = snprintf(size, sizeof(size), "%zx\r\n", n);
        uv_buf_t iov[3] = { loop_buf(size, (size_t)len), loop_buf(p, n), loop_buf("\r\n", 2) };
        http_conn_write(c, req->chunked ? iov : iov + 1, req->chunked ? 3 : 1);
    }
    if (http_conn_queued(c) > http_server_share(c->server, HTTP_QUEUE_MAX)) {
        req->want_drain = true;
        return false;
    }
    return !c->closing;
}

void http_res_drained(struct http_req *req)
{
    if (req->want_drain) {
        req->want_drain = false;
        req->drain_due = true;
    }
}

void http_res_end(struct http_req *req)
{
    struct http_conn *c = req->conn;
    if (c->closing) {
        return;
    }
    REQUIRE(req->streaming && !req->ended);
    if (req->chunked && !req->bodyless) {
        uv_buf_t iov = loop_buf("0\r\n\r\n", 5);
        http_conn_write(c, &iov, 1);
    }
    req->ended = true;
    req->want_drain = false;
    req->drain_due = false;
    http_conn_kick(c);
}

void http_res_abort(struct http_req *req)
{
    http_conn_break(req->conn);
}

/* -- files -- */

static bool write_file_piece(void *arg, const uv_buf_t *iov, unsigned n)
{
    struct http_conn *c = arg;
    http_conn_write(c, iov, n);
    return !c->closing;
}

static void count_file_bytes(void *arg, uint64_t bytes)
{
    struct http_conn *c = arg;
    c->out_total += bytes;
    c->server->stats.bytes_out += bytes;
}

static void on_file_ready(void *conn)
{
    http_conn_pump(conn);
}

void http_res_flow_file(struct http_req *req)
{
    struct http_conn *c = req->conn;
    const int rc = file_sender_flow(req->file, &c->uv.stream, c->tls == NULL);
    if (rc == 0) {
        req->file = file_sender_free(req->file);
    } else if (rc != -EAGAIN) {
        http_conn_break(c); /* so that the client sees a truncated response */
    }
}

uint64_t http_res_count_unsent_file_bytes(const struct http_req *req)
{
    return req->file != NULL ? file_sender_count_unsent(req->file) : 0;
}

void http_res_send_file(struct http_req *req, int status, const char *type, int fd, uint64_t offset,
                        uint64_t length)
{
    static const struct file_sender_ops ops = { write_file_piece, count_file_bytes, on_file_ready };
    struct http_conn *c = req->conn;
    struct http_server *s = c->server;
    if (c->closing || length == 0 || req->bodyless || status_bodyless(status)) {
        loop_close_fd(s->loop, fd);
        res_send(req, status, type, NULL, 0, length);
        return;
    }
    if (!res_head(req, status, type, length)) {
        loop_close_fd(s->loop, fd);
        return;
    }
    req->file = file_sender_new(&(struct file_sender_args){ .head = buf_str(&s->out),
                                                            .fd = fd,
                                                            .offset = offset,
                                                            .length = length,
                                                            .ops = &ops,
                                                            .arg = c });
    req->ended = true;
    http_res_flow_file(req);
    http_conn_kick(c);
}
