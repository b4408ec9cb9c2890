/* An HTTP server as a sandbox gets one: few connections, no time limits, a shared socket. */
#include <limits.h>
#include <malloc.h>
#include <poll.h>
#include <stdio.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/buf.h"
#include "common/loop/http_server_internal.h"
#include "tests/lib/cases.h"
#include "tests/lib/peer.h"

#define HOLD "GET /hold HTTP/1.1\r\nHost: a\r\n\r\n"
#define CHUNKED "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n"

struct world {
    struct peer peer;
    struct http_server *server;
    int listener; /* a copy, as another process would hold one */
    struct http_req *held;
    unsigned aborted;
};

/* A sanitizer replaces malloc() and keeps its own count. */
size_t sanitizer_bytes(void) __asm__("__sanitizer_get_current_allocated_bytes")
    __attribute__((weak));

static size_t heap_bytes(void)
{
    return sanitizer_bytes != NULL ? sanitizer_bytes() : mallinfo2().uordblks;
}

static void on_done(void *arg, bool aborted)
{
    struct world *w = arg;
    w->aborted += aborted ? 1 : 0;
    w->held = NULL;
}

static void on_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct str type = http_req_trailer(req, "error-type");
    char text[128];
    int n = snprintf(text, sizeof(text), "body %zu cause %d type %d '%.*s' long %zu;", body.n,
                     http1_header(http_req_head(req), "cause").p != NULL, type.p != NULL,
                     STR_ARG(type), http_req_trailer(req, "long").n);
    http_res_send(req, status == 0 ? 200 : 500, NULL, text, (size_t)n);
}

static void on_request(void *arg, struct http_req *req)
{
    struct world *w = arg;
    http_req_set_arg(req, w, on_done);
    if (str_eqs(http_req_head(req)->path, "/hold")) {
        w->held = req;
    } else {
        http_req_read_all(req, 1 << 20, on_body, w);
    }
}

static const struct http_server_options small = {
    .connections_max = 8,
    .idle_timeout_ms = UINT_MAX,
    .body_timeout_ms = UINT_MAX,
    .write_timeout_ms = UINT_MAX,
    .drop_header = "Cause",
    .keep_trailers = true,
    .eof_aborts = true,
};

/* Returns how much heap the process held just before the server began. */
static size_t start(struct world *w, const struct http_server_options *opt)
{
    const struct http_server_handler handler = { .on_request = on_request, .arg = w };
    int fd;
    memset(w, 0, sizeof(*w));
    peer_init(&w->peer, &fd);
    w->listener = dup(fd);
    size_t heap = heap_bytes();
    assert_int_equal(http_server_start(&w->peer.loop, fd, opt, &handler, &w->server, NULL), 0);
    return heap;
}

static void stop(struct world *w)
{
    http_server_close(w->server, 0, NULL, NULL);
    peer_release(&w->peer);
    (void)close(w->listener);
}

static void say_fill(struct world *w, int fd, size_t n)
{
    static char fill[1 << 20];
    memset(fill, 'v', n);
    peer_say_n(&w->peer, fd, fill, n);
}

static void hold(struct world *w, int fd)
{
    peer_say(&w->peer, fd, HOLD);
    for (int i = 0; i < 5000 && w->held == NULL; i++) {
        peer_turn(&w->peer, 1);
    }
    assert_non_null(w->held);
}

TEST(long_header_and_trailers)
{
    struct world w;
    start(&w, &small);
    int fd = peer_dial(&w.peer);
    for (int round = 0; round < 2; round++) {
        peer_say(&w.peer, fd, CHUNKED "cause: \1");
        say_fill(&w, fd, 1000000);
        peer_say(&w.peer, fd, "\r\n\r\n2\r\nab\r\n0\r\nError-Type: Bad\r\nLong:");
        say_fill(&w, fd, 1000000);
        peer_say(&w.peer, fd, "\r\n\r\n");
        HAS(peer_hear(&w.peer, fd, ";"), "body 2 cause 0 type 1 'Bad' long 65514;");
    }
    peer_say(&w.peer, fd, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx");
    HAS(peer_hear(&w.peer, fd, ";"), "body 1 cause 0 type 0 '' long 0;");
    (void)close(fd);
    stop(&w);
}

TEST(other_servers_keep_the_header_and_drop_trailers)
{
    struct world w;
    start(&w, &(struct http_server_options){ 0 });
    int fd = peer_dial(&w.peer);
    peer_say(&w.peer, fd, CHUNKED "Cause: a\r\n\r\n0\r\nError-Type: Bad\r\n\r\n");
    HAS(peer_hear(&w.peer, fd, ";"), "body 0 cause 1 type 0 '' long 0;");
    (void)close(fd);
    stop(&w);
}

TEST(held_without_limit_until_the_client_closes)
{
    struct http_server_options opt = small;
    struct world w;
    opt.header_timeout_ms = opt.idle_timeout_ms = opt.body_timeout_ms = opt.write_timeout_ms = 50;
    start(&w, &opt);
    int fd = peer_dial(&w.peer);
    hold(&w, fd);
    peer_turn(&w.peer, 200);
    assert_int_equal(w.aborted, 0);
    assert_int_equal(w.held->conn->wait, HTTP_WAIT_NONE);
    (void)close(fd);
    for (int i = 0; i < 1000 && w.aborted == 0; i++) {
        peer_turn(&w.peer, 1);
    }
    assert_int_equal(w.aborted, 1);
    stop(&w);
}

/* The one connection that waits in this way has a thousand years at least. */
static void expect_endless(struct world *w, enum http_wait wait)
{
    for (int i = 0; i < 5000 && list_empty(&w->server->waits[wait]); i++) {
        peer_turn(&w->peer, 1);
    }
    assert_false(list_empty(&w->server->waits[wait]));
    struct http_conn *c = LIST_ITEM(w->server->waits[wait].next, struct http_conn, wait_link);
    assert_true(c->deadline_ms - uv_now(&w->peer.loop) > UINT64_C(1000) * 366 * 86400 * 1000);
}

TEST(no_time_limits)
{
    static char big[32 << 20];
    struct world w;
    start(&w, &small);
    int fd = peer_dial(&w.peer);
    expect_endless(&w, HTTP_WAIT_IDLE);
    peer_say(&w.peer, fd, CHUNKED "\r\n");
    expect_endless(&w, HTTP_WAIT_BODY);
    peer_say(&w.peer, fd, "0\r\n\r\n");
    HAS(peer_hear(&w.peer, fd, ";"), "200 OK");
    hold(&w, fd);
    http_res_send(w.held, 200, NULL, big, sizeof(big));
    expect_endless(&w, HTTP_WAIT_WRITE);
    (void)close(fd);
    stop(&w);
}

TEST(listener_shut_down)
{
    struct world w;
    start(&w, &small);
    int fd = peer_dial(&w.peer);
    hold(&w, fd);
    assert_int_equal(shutdown(w.listener, SHUT_RDWR), 0);
    peer_turn(&w.peer, 5);
    assert_true(http_server_stats(w.server)->listener_lost);
    assert_int_not_equal(uv_backend_timeout(&w.peer.loop), 0); /* the loop would sleep */
    http_res_send(w.held, 200, NULL, "still", 5);
    HAS(peer_hear(&w.peer, fd, "still"), "200 OK");
    (void)close(fd);
    stop(&w);
}

TEST(clients_wait_while_descriptors_are_short)
{
    struct world w;
    struct rlimit usual;
    start(&w, &small);
    int fd = peer_dial(&w.peer);
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &usual), 0);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &(struct rlimit){ 3, usual.rlim_max }), 0);
    (void)uv_run(&w.peer.loop, UV_RUN_NOWAIT);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &usual), 0);
    assert_int_equal(http_server_stats(w.server)->connections, 0);
    struct pollfd events = { .fd = uv_backend_fd(&w.peer.loop), .events = POLLIN };
    assert_int_equal(poll(&events, 1, 0), 0); /* the loop does not spin */
    hold(&w, fd);
    (void)close(fd);
    stop(&w);
}

TEST(idle_memory)
{
    struct world w;
    char answer[512];
    size_t before = start(&w, &small);
    int fd = peer_dial(&w.peer);
    peer_say(&w.peer, fd, CHUNKED "Cause: ");
    say_fill(&w, fd, 500000);
    assert_in_range(heap_bytes() - before, 0, 8192);
    peer_say(&w.peer, fd, "\r\n\r\n0\r\nLong: ");
    say_fill(&w, fd, 100000);
    peer_say(&w.peer, fd, "\r\n\r\n");
    hold(&w, fd);
    assert_true(read(fd, answer, sizeof(answer)) > 0);
    size_t held = heap_bytes() - before;
    print_message("a small server with one held request takes %zu bytes\n", held);
    assert_in_range(held, 0, 8192);
    (void)close(fd);
    stop(&w);
}
