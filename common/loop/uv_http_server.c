/* The HTTP server's listener, timeouts, memory limits and shutdown. See http_server_internal.h. */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <sys/socket.h>
#include <time.h>

#include "common/loop/http_server_internal.h"
#include "common/mem.h"

enum { ACCEPT_PAUSE_MS = 100 };

/* Maps "no timeout" to millions of years, so that such waits need no queue of their own. */
static uint64_t limit_ms(unsigned timeout_ms)
{
    return timeout_ms == UINT_MAX ? UINT64_MAX / 4 : timeout_ms;
}

static uint64_t wait_ms(const struct http_server *s, enum http_wait w)
{
    switch (w) {
    case HTTP_WAIT_HEAD:
        return limit_ms(s->opt.header_timeout_ms);
    case HTTP_WAIT_IDLE:
        return limit_ms(s->opt.idle_timeout_ms);
    case HTTP_WAIT_BODY:
        return limit_ms(s->opt.body_timeout_ms);
    case HTTP_WAIT_WRITE:
        return limit_ms(s->opt.write_timeout_ms);
    case HTTP_WAIT_HALF:
        return HTTP_HALF_CLOSED_MS;
    case HTTP_WAIT_LINGER:
        return HTTP_LINGER_MS;
    case HTTP_WAIT_NONE:
    case HTTP_WAITS:
        break;
    }
    return 0;
}

static void timer_fired(uv_timer_t *t);

static void timer_arm(struct http_server *s)
{
    uint64_t due = UINT64_MAX;
    for (int w = HTTP_WAIT_NONE + 1; w < HTTP_WAITS; w++) {
        if (!list_empty(&s->waits[w])) {
            const struct http_conn *c = LIST_ITEM(s->waits[w].next, struct http_conn, wait_link);
            due = c->deadline_ms < due ? c->deadline_ms : due;
        }
    }
    if (due == UINT64_MAX) {
        uv_timer_stop(&s->timer);
        return;
    }
    uint64_t now = uv_now(s->loop);
    uv_timer_start(&s->timer, timer_fired, due > now ? due - now : 1, 0);
}

static void timer_fired(uv_timer_t *t)
{
    struct http_server *s = t->data;
    uint64_t now = uv_now(s->loop);
    for (int w = HTTP_WAIT_NONE + 1; w < HTTP_WAITS; w++) {
        while (!list_empty(&s->waits[w])) {
            struct http_conn *c = LIST_ITEM(s->waits[w].next, struct http_conn, wait_link);
            if (c->deadline_ms > now) {
                break;
            }
            /* This moves c to the end of its queue or out of it, so the loop terminates. */
            http_conn_timeout(c);
        }
    }
    timer_arm(s);
}

void http_conn_wait(struct http_conn *c, enum http_wait w)
{
    struct http_server *s = c->server;
    list_remove(&c->wait_link);
    list_push_back(&s->waits[w], &c->wait_link);
    c->wait = (uint8_t)w;
    if (w == HTTP_WAIT_NONE) {
        return;
    }
    c->deadline_ms = uv_now(s->loop) + wait_ms(s, w);
    /* Only the head of a queue can have the earliest deadline. A timer that fires too early re-arms
     * itself. */
    if (s->waits[w].next == &c->wait_link && (!uv_is_active((uv_handle_t *)&s->timer) ||
                                              uv_timer_get_due_in(&s->timer) > wait_ms(s, w))) {
        uv_timer_start(&s->timer, timer_fired, wait_ms(s, w), 0);
    }
}

/* -- memory -- */

size_t http_server_share(const struct http_server *s, size_t most)
{
    return s->held > s->opt.answers_max / 2 ? most / 16 : most;
}

/* Returns the connection whose client reads its response most slowly, among the HTTP_SLOWEST_OF
 * that have waited longest to write. Adding HTTP_READ_BUF to each byte count protects a client that
 * has only just started. */
static struct http_conn *slowest_reader(struct http_server *s)
{
    struct http_conn *slowest = NULL;
    uint64_t least = UINT64_MAX;
    unsigned seen = 0;
    LIST_EACH (it, &s->waits[HTTP_WAIT_WRITE]) {
        struct http_conn *c = LIST_ITEM(it, struct http_conn, wait_link);
        uint64_t past = uv_now(s->loop) + wait_ms(s, HTTP_WAIT_WRITE) - c->deadline_ms;
        uint64_t rate = (http_conn_taken(c) - c->out_seen + HTTP_READ_BUF) / (past + 1);
        if (rate < least) {
            least = rate;
            slowest = c;
        }
        if (++seen == HTTP_SLOWEST_OF) {
            break;
        }
    }
    return slowest;
}

void http_conn_hold(struct http_conn *c, size_t n)
{
    struct http_server *s = c->server;
    s->held += n;
    s->held -= c->held;
    c->held = n;
    while (n > 0 && s->held > s->opt.answers_max && (c = slowest_reader(s)) != NULL) {
        http_conn_break(c);
    }
}

const char *http_server_date(struct http_server *s)
{
    static const char days[7][4] = { "Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat" };
    static const char months[12][4] = { "Jan", "Feb", "Mar", "Apr", "May", "Jun",
                                        "Jul", "Aug", "Sep", "Oct", "Nov", "Dec" };
    uint64_t now = uv_now(s->loop);
    if (s->date[0] != '\0' && now - s->date_at_ms < 250) {
        return s->date;
    }
    uv_timeval64_t tv = { 0 };
    struct tm tm = { 0 };
    (void)uv_gettimeofday(&tv);
    time_t t = (time_t)tv.tv_sec;
    (void)gmtime_r(&t, &tm);
    (void)snprintf(s->date, sizeof(s->date), "%s, %02u %s %04u %02u:%02u:%02u GMT",
                   days[tm.tm_wday % 7], (unsigned)tm.tm_mday % 100, months[tm.tm_mon % 12],
                   (unsigned)(tm.tm_year + 1900) % 10000, (unsigned)tm.tm_hour % 100,
                   (unsigned)tm.tm_min % 100, (unsigned)tm.tm_sec % 100);
    s->date_at_ms = now;
    return s->date;
}

/* -- accepting -- */

static void conn_refuse(struct http_conn *c)
{
    struct http_server *s = c->server;
    s->stats.connections_refused++;
    if (s->refused >= HTTP_REFUSED_MAX) {
        http_conn_break(c);
        return;
    }
    c->refused = true;
    s->refused++;
    http_res_problem(c, 503, "too many connections");
}

/* Takes ownership of an accepted socket. */
static void add_connection(struct http_server *s, int fd)
{
    struct http_conn *c = mem_zalloc(sizeof(*c));
    c->server = s;
    list_init(&c->wait_link);
    list_init(&c->kick_link);
    int rc = s->is_pipe ? uv_pipe_init(s->loop, &c->uv.pipe, 0) : uv_tcp_init(s->loop, &c->uv.tcp);
    INSIST(rc == 0); /* no descriptor is made here: neither can fail */
    c->uv.handle.data = c;
    s->stats.connections++;
    s->stats.connections_total++;
    http_conn_wait(c, HTTP_WAIT_IDLE);
    rc = s->is_pipe ? uv_pipe_open(&c->uv.pipe, fd) : uv_tcp_open(&c->uv.tcp, fd);
    if (rc != 0) {
        loop_close_fd(s->loop, fd);
        http_conn_break(c);
    } else if (s->stats.connections - s->refused > s->opt.connections_max) {
        conn_refuse(c);
    } else {
        http_conn_start(c);
    }
}

int http_server_connect(struct http_server *s)
{
    uv_os_sock_t pair[2];
    if (s->closing) {
        return -ECONNREFUSED;
    }
    struct http_conn *c = mem_zalloc(sizeof(*c));
    int rc = uv_socketpair(SOCK_STREAM, 0, pair, UV_NONBLOCK_PIPE, UV_NONBLOCK_PIPE);
    if (rc != 0) {
        mem_free(c);
        return rc;
    }
    c->server = s;
    c->inner = c->greeted = true;
    list_init(&c->wait_link);
    list_init(&c->kick_link);
    INSIST(uv_tcp_init(s->loop, &c->uv.tcp) == 0 && uv_tcp_open(&c->uv.tcp, pair[0]) == 0);
    c->uv.handle.data = c;
    s->stats.connections++;
    s->stats.connections_total++;
    http_conn_wait(c, HTTP_WAIT_IDLE);
    http_conn_start(c);
    return pair[1];
}

static void server_handle_closed(uv_handle_t *h);
static void resume_accepting(uv_timer_t *t);

static void close_listener(struct http_server *s)
{
    if (s->listen_fd >= 0) {
        uv_timer_stop(&s->grace);
        uv_close((uv_handle_t *)&s->listener, server_handle_closed);
        loop_close_fd(s->loop, s->listen_fd);
        s->listen_fd = -1;
    }
}

/* The server calls accept() itself, because uv_listen() hides its errors from libuv 1.45 on, and
 * then spins on a socket that was shut down. */
static void accept_connections(uv_poll_t *listener, int status, int events)
{
    struct http_server *s = listener->data;

    while (!s->closing) {
        const int fd = accept4(s->listen_fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd >= 0) {
            add_connection(s, fd);
            continue;
        }
        if (errno == EINVAL) {
            s->stats.listener_lost = true;
            close_listener(s);
        } else if (status != 0 || (errno != EAGAIN && errno != ECONNABORTED)) {
            /* Out of descriptors, for example. The clients wait in the socket's backlog. */
            uv_poll_stop(listener);
            uv_timer_start(&s->grace, resume_accepting, ACCEPT_PAUSE_MS, 0);
        }
        return;
    }
}

static void resume_accepting(uv_timer_t *t)
{
    struct http_server *s = t->data;

    uv_poll_start(&s->listener, UV_READABLE, accept_connections);
}

void http_server_conn_closed(struct http_conn *c)
{
    struct http_server *s = c->server;
    list_remove(&c->wait_link);
    list_remove(&c->kick_link);
    s->stats.connections--;
    if (c->refused) {
        s->refused--;
    }
    mem_free(c);
    http_server_maybe_gone(s);
}

static void kicked_run(uv_idle_t *idle)
{
    struct http_server *s = idle->data;
    /* Take over the list of connections to process, so that those that http_conn_kick() adds
     * meanwhile wait for the next loop iteration. */
    struct list now;
    list_init(&now);
    list_move_all(&now, &s->kicked);
    while (!list_empty(&now)) {
        struct http_conn *c = LIST_ITEM(now.next, struct http_conn, kick_link);
        list_remove(&c->kick_link);
        http_conn_pump(c);
    }
    if (list_empty(&s->kicked)) {
        uv_idle_stop(&s->idle);
    }
}

/* -- start and shutdown -- */

static void server_free(struct http_server *s)
{
    LIST_EACH_SAFE (it, &s->req_pool) {
        (void)http_req_discard(LIST_ITEM(it, struct http_req, pool_link));
    }
    for (unsigned i = 0; i < s->parser_pool_len; i++) {
        (void)http1_free(s->parser_pool[i]);
    }
    buf_release(&s->out);
    buf_release(&s->cipher);
    mem_free(s->plain);
    mem_free(s->rbuf);
    (void)tls_context_unref(s->opt.tls);
    mem_free(s);
}

static void server_handle_closed(uv_handle_t *h)
{
    struct http_server *s = h->data;
    if (--s->handles > 0) {
        return;
    }
    void (*on_closed)(void *arg) = s->on_closed;
    void *arg = s->closed_arg;
    server_free(s);
    if (on_closed != NULL) {
        on_closed(arg);
    }
}

void http_server_maybe_gone(struct http_server *s)
{
    if (!s->closing || s->stats.connections > 0 || uv_is_closing((uv_handle_t *)&s->timer)) {
        return;
    }
    uv_close((uv_handle_t *)&s->timer, server_handle_closed);
    uv_close((uv_handle_t *)&s->grace, server_handle_closed);
    uv_close((uv_handle_t *)&s->idle, server_handle_closed);
}

static void take_times(struct http_server *s, const struct http_server_options *opt)
{
    s->opt.header_timeout_ms = opt->header_timeout_ms != 0 ? opt->header_timeout_ms : 10000;
    s->opt.idle_timeout_ms = opt->idle_timeout_ms != 0 ? opt->idle_timeout_ms : 75000;
    s->opt.body_timeout_ms = opt->body_timeout_ms != 0 ? opt->body_timeout_ms : 30000;
    s->opt.body_rate = opt->body_rate;
    s->opt.write_timeout_ms = opt->write_timeout_ms != 0 ? opt->write_timeout_ms : 30000;
}

void http_server_set_times(struct http_server *s, const struct http_server_options *opt)
{
    uint64_t now = uv_now(s->loop);
    take_times(s, opt);
    /* Clamp the existing deadlines to the new timeouts, so that each queue stays sorted when new
     * waits are appended. */
    for (int w = HTTP_WAIT_NONE + 1; w < HTTP_WAITS; w++) {
        uint64_t latest = now + wait_ms(s, (enum http_wait)w);
        LIST_EACH (it, &s->waits[w]) {
            struct http_conn *c = LIST_ITEM(it, struct http_conn, wait_link);
            c->deadline_ms = c->deadline_ms < latest ? c->deadline_ms : latest;
        }
    }
    timer_arm(s);
}

static void options_fill(struct http_server *s, const struct http_server_options *opt)
{
    s->opt = *opt;
    s->opt.server_name = NULL;
    s->opt.connections_max = opt->connections_max != 0 ? opt->connections_max : 12000;
    take_times(s, opt);
    s->opt.discard_max = opt->discard_max != 0 ? opt->discard_max : UINT64_C(256) * 1024;
    s->opt.partial_max = opt->partial_max != 0 ? opt->partial_max : UINT64_C(256) * 1024 * 1024;
    s->opt.answers_max = opt->answers_max != 0 ? opt->answers_max : UINT64_C(256) * 1024 * 1024;
    if (opt->server_name != NULL) {
        (void)str_copy(s->name, sizeof(s->name), str_of(opt->server_name));
    }
}

static int server_listen(struct http_server *s, int fd)
{
    const int rc = listen(fd, 4096) == 0 ? uv_poll_init(s->loop, &s->listener, fd) : -errno;
    if (rc != 0) {
        loop_close_fd(s->loop, fd);
        return rc;
    }
    s->is_pipe = uv_guess_handle(fd) == UV_NAMED_PIPE;
    s->listen_fd = fd;
    s->listener.data = s;
    s->handles++;
    return uv_poll_start(&s->listener, UV_READABLE, accept_connections);
}

int http_server_start(uv_loop_t *loop, int fd, const struct http_server_options *opt,
                      const struct http_server_handler *handler, struct http_server **ret,
                      struct err *e)
{
    struct http_server *s = mem_zalloc(sizeof(*s));
    char *plain = opt->tls != NULL ? mem_alloc(HTTP_READ_BUF + TLS_RECORD_MAX) : NULL;
    bool small = opt->connections_max != 0 && opt->connections_max <= HTTP_SERVER_SMALL;
    char *rbuf = small ? NULL : mem_alloc(HTTP_READ_BUF);
    s->loop = loop;
    s->listen_fd = -1;
    s->plain = plain;
    s->rbuf = rbuf;
    s->handler = *handler;
    options_fill(s, opt);
    (void)tls_context_ref(s->opt.tls);
    buf_init(&s->out, HTTP_RES_HEADERS_MAX + 2048);
    buf_init(&s->cipher, (size_t)4 * HTTP_TLS_SLICE);
    list_init(&s->kicked);
    list_init(&s->req_pool);
    for (int w = 0; w < HTTP_WAITS; w++) {
        list_init(&s->waits[w]);
    }
    if (uv_random(NULL, NULL, &s->id_seed, sizeof(s->id_seed), 0, NULL) != 0) {
        s->id_seed = uv_hrtime(); /* ids are still unique within this process */
    }
    (void)uv_timer_init(loop, &s->timer);
    (void)uv_timer_init(loop, &s->grace);
    (void)uv_idle_init(loop, &s->idle);
    s->timer.data = s;
    s->grace.data = s;
    s->idle.data = s;
    s->handles = 3;
    int rc = server_listen(s, fd);
    if (rc != 0) {
        http_server_close(s, 0, NULL, NULL);
        return err_say(e, rc, "cannot start HTTP server: %s", uv_strerror(rc));
    }
    *ret = s;
    return 0;
}

static void grace_over(uv_timer_t *t)
{
    struct http_server *s = t->data;
    for (int w = 0; w < HTTP_WAITS; w++) {
        LIST_EACH_SAFE (it, &s->waits[w]) {
            http_conn_break(LIST_ITEM(it, struct http_conn, wait_link));
        }
    }
}

void http_server_each_credential(struct http_server *s, void (*fn)(void *arg, struct http_req *req),
                                 void *arg)
{
    for (int w = 0; w < HTTP_WAITS; w++) {
        LIST_EACH (it, &s->waits[w]) {
            const struct http_conn *c = LIST_ITEM(it, struct http_conn, wait_link);
            struct http_req *req = c->closing ? NULL : c->req;
            if (req != NULL && req->has_credential && (!req->ended || req->file != NULL)) {
                fn(arg, req);
            }
        }
    }
}

void http_server_close(struct http_server *s, unsigned grace_ms, void (*on_closed)(void *arg),
                       void *arg)
{
    REQUIRE(!s->closing);
    s->closing = true;
    s->on_closed = on_closed;
    s->closed_arg = arg;
    close_listener(s);
    for (int w = 0; w < HTTP_WAITS; w++) {
        LIST_EACH_SAFE (it, &s->waits[w]) {
            struct http_conn *c = LIST_ITEM(it, struct http_conn, wait_link);
            if (grace_ms == 0 || (c->req == NULL && !c->linger)) {
                http_conn_break(c);
            }
        }
    }
    if (grace_ms > 0) {
        uv_timer_start(&s->grace, grace_over, grace_ms, 0);
    }
    http_server_maybe_gone(s);
}

const struct http_server_stats *http_server_stats(const struct http_server *s)
{
    return &s->stats;
}

void http_conn_kick(struct http_conn *c)
{
    struct http_server *s = c->server;
    if (c->in_pump || c->closing || !list_empty(&c->kick_link)) {
        return;
    }
    if (list_empty(&s->kicked)) {
        uv_idle_start(&s->idle, kicked_run);
    }
    list_push_back(&s->kicked, &c->kick_link);
}
