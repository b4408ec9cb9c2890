/* Server requests: their lifetime, the accessors that handlers use, and reading their bodies. */
#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>

#include "common/loop/http_server_internal.h"
#include "common/mem.h"
#include "common/sys/sys_socket_owner.h"

/* -- creating and ending -- */

struct http_req *http_req_new(struct http_conn *c)
{
    struct http_server *s = c->server;
    struct http_req *req;
    struct buf headers = BUF_INIT(HTTP_RES_HEADERS_MAX);
    if (!list_empty(&s->req_pool)) {
        req = LIST_ITEM(s->req_pool.next, struct http_req, pool_link);
        list_remove(&req->pool_link);
        s->req_pool_len--;
        headers = req->headers;
    } else {
        req = mem_alloc(sizeof(*req));
    }
    memset(req, 0, sizeof(*req));
    list_init(&req->pool_link);
    req->headers = headers;
    buf_reset(&req->headers);
    req->conn = c;
    req->head = http1_head(c->parser);
    req->keep = req->head->keep_alive;
    req->bodyless = str_eqs(req->head->method, "HEAD");
    if (!req->head->chunked && (!req->head->has_length || req->head->length == 0)) {
        req->body = HTTP_BODY_DONE;
    }
    return req;
}

struct http_req *http_req_discard(struct http_req *req)
{
    buf_release(&req->headers);
    return mem_free(req);
}

void http_req_finish(struct http_req *req, bool aborted)
{
    struct http_conn *c = req->conn;
    struct http_server *s = c->server;
    c->req = NULL;
    req->file = file_sender_free(req->file);
    s->partial -= req->partial;
    buf_release(&req->whole);
    if (req->on_done != NULL) {
        req->on_done(req->arg, aborted);
    }
    if (s->req_pool_len < HTTP_POOL_MAX && req->headers.cap <= HTTP_POOL_KEEP) {
        list_push_back(&s->req_pool, &req->pool_link);
        s->req_pool_len++;
    } else {
        (void)http_req_discard(req);
    }
}

void http_req_set_user(struct http_req *req, const char *user)
{
    (void)snprintf(req->user, sizeof(req->user), "%s", user);
}

const char *http_req_user(const struct http_req *req)
{
    return req->user;
}

void http_req_set_group(struct http_req *req, const char *group)
{
    (void)snprintf(req->group, sizeof(req->group), "%s", group);
}

const char *http_req_group(const struct http_req *req)
{
    return req->group;
}

void http_req_set_mark(struct http_req *req, unsigned mark)
{
    req->mark = mark;
}

unsigned http_req_mark(const struct http_req *req)
{
    return req->mark;
}

void http_req_keep(struct http_req *req, bool keep)
{
    req->is_kept = keep;
    if (!keep && req->revoked != NULL) {
        http_conn_kick(req->conn);
    }
}

void http_req_set_credential(struct http_req *req, const uint8_t *credential)
{
    req->has_credential = credential != NULL;
    if (credential != NULL) {
        memcpy(req->credential, credential, sizeof(req->credential));
    }
}

const uint8_t *http_req_credential(const struct http_req *req)
{
    return req->has_credential ? req->credential : NULL;
}

void http_req_revoke(struct http_req *req, const char *detail)
{
    req->has_credential = false;
    req->revoked = detail;
    http_conn_kick(req->conn);
}

void http_req_set_arg(struct http_req *req, void *arg, void (*on_done)(void *arg, bool aborted))
{
    req->arg = arg;
    req->on_done = on_done;
}

/* -- the head and the client -- */

const struct http1_head *http_req_head(const struct http_req *req)
{
    return req->head;
}

struct str http_req_trailer(const struct http_req *req, const char *name)
{
    return http1_trailer(req->conn->parser, name);
}

static int peer_name(const struct http_conn *c, struct sockaddr_storage *ret)
{
    /* getpeername() fails on a connection that was reset, but SO_PEERNAME works if it is given the
     * exact length. */
    socklen_t six = sizeof(struct sockaddr_in6);
    socklen_t four = sizeof(struct sockaddr_in);
    int n = sizeof(*ret);
    uv_os_fd_t fd = -1;
    memset(ret, 0, sizeof(*ret));
    const int rc = uv_tcp_getpeername(&c->uv.tcp, (struct sockaddr *)ret, &n);
    return rc == UV_ENOTCONN && uv_fileno(&c->uv.handle, &fd) == 0 &&
                   (getsockopt(fd, SOL_SOCKET, SO_PEERNAME, ret, &six) == 0 ||
                    getsockopt(fd, SOL_SOCKET, SO_PEERNAME, ret, &four) == 0)
               ? 0
               : rc;
}

/* Gets the client's IPv4 address, if it has one. An IPv4-mapped address on an IPv6 socket counts as
 * IPv4. */
static bool peer_v4(const struct sockaddr_storage *sa, struct in_addr *ret)
{
    const struct sockaddr_in6 *six = (const struct sockaddr_in6 *)sa;
    if (sa->ss_family == AF_INET) {
        *ret = ((const struct sockaddr_in *)sa)->sin_addr;
        return true;
    }
    if (sa->ss_family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(&six->sin6_addr)) {
        memcpy(ret, &six->sin6_addr.s6_addr[12], sizeof(*ret));
        return true;
    }
    return false;
}

void http_conn_peer(struct http_conn *c, char dst[64])
{
    struct sockaddr_storage sa;
    struct in_addr four;
    char host[INET6_ADDRSTRLEN] = "";
    if (c->server->is_pipe || c->inner || peer_name(c, &sa) != 0) {
        (void)snprintf(dst, 64, "%s", c->server->is_pipe || c->inner ? "unix" : "unknown");
        return;
    }
    unsigned port = ntohs(((const struct sockaddr_in *)&sa)->sin_port);
    if (peer_v4(&sa, &four)) {
        (void)uv_inet_ntop(AF_INET, &four, host, sizeof(host));
        (void)snprintf(dst, 64, "%s:%u", host, port);
    } else {
        const struct sockaddr_in6 *six = (const struct sockaddr_in6 *)&sa;
        (void)uv_inet_ntop(AF_INET6, &six->sin6_addr, host, sizeof(host));
        (void)snprintf(dst, 64, "[%s]:%u", host, port);
    }
}

const char *http_req_peer(const struct http_req *creq)
{
    /* Format the address on first use, because most requests are never logged. */
    struct http_req *req = creq->conn->req == creq ? creq->conn->req : NULL;
    if (creq->peer[0] == '\0' && req != NULL) {
        http_conn_peer(req->conn, req->peer);
    }
    return creq->peer;
}

void http_req_set_peer(struct http_req *req, struct str address)
{
    if (address.n < sizeof(req->peer)) {
        (void)str_copy(req->peer, sizeof(req->peer), address);
    }
}

bool http_req_find_owner(struct http_req *req, int diag, uint32_t *ret_uid)
{
    struct http_conn *c = req->conn;
    uv_os_fd_t fd = -1;

    if (!c->has_owner && !c->inner && uv_fileno(&c->uv.handle, &fd) == 0) {
        c->has_owner = sys_socket_owner_of_client(diag, fd, &c->owner);
    }
    if (c->has_owner) {
        *ret_uid = c->owner;
    }
    return c->has_owner;
}

bool http_req_is_inner(const struct http_req *req)
{
    return req->conn->inner;
}

bool http_req_is_tls(const struct http_req *req)
{
    return req->conn->tls != NULL;
}

const char *http_req_tls_name(const struct http_req *req)
{
    return req->conn->tls != NULL ? tls_session_node(req->conn->tls) : "";
}

const char *http_req_id(const struct http_req *creq)
{
    struct http_req *req = creq->conn->req == creq ? creq->conn->req : NULL;
    if (creq->id[0] == '\0' && req != NULL) {
        /* Multiplying by an odd number permutes the 64-bit integers, so ids are unique and do not
         * look like a request count. */
        struct http_server *s = req->conn->server;
        uint64_t id = (s->id_seed + s->id_next++) * UINT64_C(0x9e3779b97f4a7c15);
        (void)snprintf(req->id, sizeof(req->id), "%016llx", (unsigned long long)id);
    }
    return creq->id;
}

/* -- bodies -- */

void http_req_read(struct http_req *req, uint64_t max, const struct http_body_sink *sink)
{
    struct http_conn *c = req->conn;
    REQUIRE(!req->asked && !req->ended);
    req->asked = true;
    req->sink = *sink;
    req->body_max = max;
    if (req->body == HTTP_BODY_DONE) {
        req->end_due = true;
    } else if (req->head->has_length && req->head->length > max) {
        req->refusal_due = true;
    } else {
        req->body = HTTP_BODY_WANTED;
        if (req->head->expect_continue && req->head->minor >= 1 && !req->started) {
            char lead[] = "HTTP/1.1 100 Continue\r\n\r\n";
            uv_buf_t iov = { .base = lead, .len = sizeof(lead) - 1 };
            req->lead_out = true;
            http_conn_write(c, &iov, 1);
        }
    }
    http_conn_kick(c);
}

void http_req_pause(struct http_req *req)
{
    req->paused = true;
}

void http_req_resume(struct http_req *req)
{
    req->paused = false;
    http_conn_kick(req->conn);
}

static void body_refuse(struct http_req *req)
{
    req->body = HTTP_BODY_REFUSED;
    req->refusal_due = false;
    req->sink.on_end(req->sink.arg, req, -EFBIG);
}

/* Responds to a malformed body and ends the connection, because later input cannot be parsed. */
static void body_bad(struct http_req *req, const struct err *e)
{
    struct http_conn *c = req->conn;
    int status = http1_status(c->parser);
    c->server->stats.bad_requests_total++;
    http_res_problem(c, status, e->text);
}

static void body_bytes(struct http_req *req, struct str data)
{
    req->body_seen += data.n;
    if (req->head->has_length && req->body_seen == req->head->length) {
        req->body = HTTP_BODY_DONE;
        req->end_due = true;
    }
    if (req->ended) {
        return; /* already responded: discard the body to reach the next request */
    }
    if (req->body_seen > req->body_max) {
        req->end_due = false;
        body_refuse(req);
    } else if (data.n > 0) {
        req->sink.on_data(req->sink.arg, req, data);
    }
}

size_t http_req_feed(struct http_req *req, const char *p, size_t n, bool *ret_stop)
{
    struct http_conn *c = req->conn;
    size_t used = 0;
    if (!req->ended && req->refusal_due) {
        body_refuse(req);
        return 0;
    }
    if (!req->ended && req->end_due && !req->paused) {
        req->end_due = false;
        req->sink.on_end(req->sink.arg, req, 0);
        return 0;
    }
    bool wanted = req->ended || (req->body == HTTP_BODY_WANTED && !req->paused);
    if (req->body == HTTP_BODY_DONE || !wanted || n == 0) {
        *ret_stop = true;
        return 0;
    }
    struct str data = { NULL, 0 };
    struct err e;
    int rc = http1_feed(c->parser, p, n, &used, &data, &e);
    if (rc < 0) {
        body_bad(req, &e);
        *ret_stop = true;
    } else if (rc == HTTP1_BODY) {
        body_bytes(req, data);
    } else if (rc == HTTP1_END) {
        req->body = HTTP_BODY_DONE;
        req->end_due = true;
    } else {
        *ret_stop = used == 0;
    }
    return used;
}

bool http_req_rest_fits(const struct http_req *req)
{
    const struct http1_head *head = req->head;
    /* A client that sent "Expect: 100-continue" and got no 100 response may or may not send its
     * body. */
    bool unsure = head->expect_continue && !req->lead_out && req->body_seen == 0;
    return req->body == HTTP_BODY_DONE ||
           (!unsure && head->has_length &&
            head->length - req->body_seen <= req->conn->server->opt.discard_max);
}

static void whole_end(void *arg, struct http_req *req, int status)
{
    req->conn->server->partial -= req->partial;
    req->partial = 0;
    struct str body = status == 0 ? buf_str(&req->whole) : (struct str){ NULL, 0 };
    req->on_whole(req->whole_arg, req, status, body);
}

/* Frees memory by timing out another connection whose buffered body is incomplete. Returns false if
 * there is none. */
static bool partial_drop(struct http_server *s, const struct http_conn *but)
{
    LIST_EACH (it, &s->waits[HTTP_WAIT_BODY]) {
        struct http_conn *c = LIST_ITEM(it, struct http_conn, wait_link);
        if (c != but && c->req != NULL && c->req->partial > 0) {
            http_conn_timeout(c);
            return true;
        }
    }
    return false;
}

static void whole_data(void *arg, struct http_req *req, struct str data)
{
    struct http_server *s = req->conn->server;
    bool room = true;
    while (s->partial + data.n > s->opt.partial_max && room) {
        room = partial_drop(s, req->conn);
    }
    if (room && buf_addstr(&req->whole, data) == 0) {
        req->partial += data.n;
        s->partial += data.n;
    } else {
        /* Refuse the rest of the body as if it were too long, but report -ENOMEM. */
        req->body = req->body == HTTP_BODY_DONE ? HTTP_BODY_DONE : HTTP_BODY_REFUSED;
        req->end_due = false;
        whole_end(arg, req, -ENOMEM);
    }
}

void http_req_read_all(struct http_req *req, size_t max,
                       void (*on_body)(void *arg, struct http_req *req, int status,
                                       struct str body),
                       void *arg)
{
    const struct http_body_sink sink = { .on_data = whole_data, .on_end = whole_end };
    buf_init(&req->whole, max);
    req->on_whole = on_body;
    req->whole_arg = arg;
    http_req_read(req, max, &sink);
}
