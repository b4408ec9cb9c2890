/*
 * Blocking requests to a node: common/loop/http_client on a private loop, which runs only inside
 * these functions. The client's own timeouts are off by default, since they would also count the
 * time that the command spends on its input and output; wait_until() enforces the timeouts.
 *
 * An early response (413, 422, …) stops the upload, so a node that has refused a payload does not
 * have to read it.
 */
#include <errno.h>
#include <poll.h>
#include <signal.h>

#include "agent/cli/sys_window.h"
#include "common/loop/http_client.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    STALL_MS = 60 * 1000,   /* timeout for the node to accept a chunk of the request */
    ANSWER_MS = 300 * 1000, /* timeout for the head of a response */
    NEXT_MEMBER_MS = 1500,  /* timeout to connect while there are further members to try */
    CHUNK_MAX = 128 * 1024,
    /* cli_http_pump() returns after this many bytes, so that its caller can check for signals even
     * if writing them out is slow. */
    PUMP_MAX = 64 * 1024,
};

struct cli_http {
    struct cli_ctx *ctx;
    char addr[CLI_ADDR_CAP]; /* the node of the latest request */
    uv_loop_t uv;
    struct loop loop;
    struct http_client *client;
    int dialed;             /* a socket from cli_dial() that `client` has not taken yet, or -1 */
    int stop_fd;            /* a wait ends when this is readable; -1: none */
    uint64_t stop_from_ms;  /* stop_fd is not watched before this time */
    struct cli_http *below; /* in the stack of idle connections */
    /* The request of cli_http_send_ahead(), and the next connection in ctx->ahead. */
    const struct cli_request *ahead;
    struct cli_http *next_ahead;
    uint64_t connect_until_ms; /* not 0: that request waits for `dialed` to connect */
    /* State of the latest request: */
    struct http_call *call;  /* NULL once the request has ended */
    bool reused;             /* the request used a kept-alive connection */
    bool is_unsent;          /* the request has failed before any of it left */
    unsigned token_renewals; /* that of ctx when the request was sent */
    int status;              /* 0 until the response's head has arrived */
    int rc;                  /* how the call ended */
    bool paused;
    size_t pumped; /* bytes passed to the sink since cli_http_pump() was called */
    struct err why;
    struct buf location;
    cli_sink_fn *sink; /* receives the response body; NULL: pause after the headers */
    void *sink_arg;
    sighandler_t sigpipe; /* the command's SIGPIPE handler, restored while the sink runs */
    char chunk[CHUNK_MAX];
};

/* The cleanup function of IGNORE_SIGPIPE, which ignores SIGPIPE until the end of the block because
 * libuv uses write() on sockets. Restores the previous handler, so that a closed stdout still ends
 * the command. */
static void sigpipe_restore(sighandler_t *before)
{
    (void)signal(SIGPIPE, *before);
}
#define IGNORE_SIGPIPE \
    __attribute__((cleanup(sigpipe_restore), unused)) sighandler_t before = signal(SIGPIPE, SIG_IGN)

static int take_socket(void *arg)
{
    struct cli_http *h = arg;
    return h->dialed >= 0 ? fd_take(&h->dialed) : -ECONNRESET;
}

static void start_client(struct cli_http *h)
{
    const unsigned answer_ms = h->ctx->answer_ms != 0 ? h->ctx->answer_ms : UINT_MAX;
    const struct http_client_options options = { .connect_timeout_ms = CLI_CONNECT_MS,
                                                 .response_timeout_ms = answer_ms,
                                                 .body_timeout_ms = answer_ms,
                                                 .user_agent = "agent",
                                                 .outbound = &h->ctx->outbound,
                                                 .open = take_socket,
                                                 .arg = h };

    h->client = http_client_start(&h->loop, &options);
}

static void close_client(struct cli_http *h)
{
    h->call = http_call_cancel(h->call);
    if (h->client != NULL) {
        http_client_close(TAKE(h->client), NULL, NULL);
        (void)uv_run(&h->uv, UV_RUN_DEFAULT);
    }
}

int cli_http_new(struct cli_ctx *ctx, struct cli_http **ret, struct err *e)
{
    struct cli_http *h = mem_zalloc(sizeof(*h));
    int rc = uv_loop_init(&h->uv);
    if (rc != 0) {
        mem_free(h);
        return err_set(e, rc, "cannot open a connection to the node");
    }
    h->ctx = ctx;
    h->dialed = h->stop_fd = -1;
    buf_init(&h->location, CLI_TARGET_MAX);
    (void)loop_init(&h->loop, &h->uv);
    *ret = h;
    return 0;
}

struct cli_http *cli_http_free(struct cli_http *h)
{
    if (h != NULL) {
        IGNORE_SIGPIPE;
        (void)cli_http_free(h->below);
        cli_http_forget_ahead(h);
        close_client(h);
        loop_close(&h->loop);
        (void)uv_run(&h->uv, UV_RUN_DEFAULT);
        (void)uv_loop_close(&h->uv);
        fd_close(h->dialed);
        buf_release(&h->location);
        mem_free(h);
    }
    return NULL;
}

static int lost(const struct cli_http *h, int code, struct err *e)
{
    return err_set(e, code, "the connection to the node at %s broke", h->addr);
}

static void warn_of_missing(struct str nodes)
{
    AUTO_BUF struct buf names = BUF_INIT(4096);

    if (nodes.n != 0) {
        cli_text_safe(&names, nodes);
        (void)cli_fail(0,
                       "warning: these nodes have not confirmed the change: %s; each gets it "
                       "when it is reachable again",
                       buf_cstr(&names));
    }
}

static void on_head(void *arg, struct http_call *call, const struct http1_head *head)
{
    struct cli_http *h = arg;
    h->status = head->status;
    const struct str location = http1_header(head, "Location");
    (void)buf_addstr(&h->location,
                     location.n != 0 ? location : http1_header(head, "Content-Location"));
    cli_members_learn(h->ctx, http1_header(head, "Agent-Members"));
    if (!h->ctx->warned_of_missing) {
        const struct str missing = http1_header(head, "Agent-Missing");
        h->ctx->warned_of_missing = missing.n != 0;
        warn_of_missing(missing);
    }
    h->paused = h->sink == NULL;
    if (h->paused) {
        http_call_pause(call);
    }
}

static void on_data(void *arg, struct http_call *call, struct str data)
{
    struct cli_http *h = arg;
    (void)signal(SIGPIPE, h->sigpipe);
    h->rc = h->sink(h->sink_arg, data, &h->why);
    (void)signal(SIGPIPE, SIG_IGN);
    h->pumped += data.n;
    if (h->rc != 0) {
        h->call = http_call_cancel(call);
    } else if (h->pumped >= PUMP_MAX) {
        h->paused = true;
        http_call_pause(call);
    }
}

static void on_done(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct cli_http *h = arg;
    const char *addr = h->addr;
    const char *colon = strstr(why, ": "); /* why is "host and stage: cause" */
    const char *cause = colon != NULL ? colon + 2 : why;

    h->call = NULL;
    if (rc == 0) {
        h->rc = 0;
    } else if (strstr(why, "request is too large") != NULL) {
        h->rc = err_say(&h->why, rc, "the request is too long");
    } else if (h->ctx->tls != NULL && !h->reused && !http_call_started(call)) {
        h->is_unsent = true;
        h->rc = err_say(&h->why, rc, "TLS with the node at %s: %s%s", addr,
                        rc == -ETIMEDOUT    ? "it does not answer"
                        : rc == -ECONNRESET ? "the connection was cut"
                                            : cause,
                        rc == -ECONNRESET || rc == -EPROTO ? " (does it speak TLS?)" : "");
    } else if (strstr(why, "closed the connection") != NULL) {
        h->rc = lost(h, -EPIPE, &h->why);
    } else if (rc == -EPROTO) {
        h->rc = err_say(&h->why, rc, "the answer of the node at %s: %s", addr, cause);
    } else {
        h->rc = lost(h, rc, &h->why);
    }
}

/* Runs the loop until it would block. After that, the loop's descriptor becomes readable when there
 * is more work. */
static void run_loop(struct cli_http *h)
{
    while (uv_run(&h->uv, UV_RUN_NOWAIT) != 0 && uv_backend_timeout(&h->uv) == 0) {
    }
}

static void advance_ahead(struct cli_http *h);

static struct pollfd make_poll(const struct cli_http *h)
{
    return h->connect_until_ms != 0 ? (struct pollfd){ .fd = h->dialed, .events = POLLOUT }
                                    : (struct pollfd){ .fd = cli_http_fd(h), .events = POLLIN };
}

/* Like poll() for p[0] and p[1]. It also polls, counts and serves the other connections that have a
 * request ahead. */
static int poll_with_ahead(struct cli_http *h, struct pollfd p[2 + CLI_WINDOW_MAX], int timeout_ms)
{
    struct cli_http *others[CLI_WINDOW_MAX];
    size_t len = 0;

    for (struct cli_http *o = h->ctx->ahead; o != NULL && len < CLI_WINDOW_MAX; o = o->next_ahead) {
        if (o != h && (o->connect_until_ms != 0 || !cli_http_pending(o))) {
            p[2 + len] = make_poll(o);
            others[len++] = o;
        }
    }
    const int n = poll(p, 2 + len, timeout_ms);
    for (size_t i = 0; n > 0 && i < len; i++) {
        if (p[2 + i].revents != 0) {
            advance_ahead(others[i]);
        }
    }
    return n;
}

/* Sleeps until the loop may have work. Returns 0, -ETIMEDOUT, or -EINTR when h->stop_fd is
 * readable. */
static int sleep_for_loop(struct cli_http *h, int timeout_ms)
{
    struct pollfd p[2 + CLI_WINDOW_MAX] = { make_poll(h), { .fd = h->stop_fd, .events = POLLIN } };
    const uint64_t now_ms = sys_mono_ms();
    int timer_ms = uv_backend_timeout(&h->uv);

    if (now_ms < h->stop_from_ms) {
        const int left_ms = (int)(h->stop_from_ms - now_ms);
        timer_ms = timer_ms >= 0 && timer_ms < left_ms ? timer_ms : left_ms;
        p[1].fd = -1;
    }
    const bool timer_first = timer_ms >= 0 && (timeout_ms < 0 || timer_ms < timeout_ms);
    const int n = poll_with_ahead(h, p, timer_first ? timer_ms : timeout_ms);
    if (n < 0) {
        return errno == EINTR ? 0 : -errno;
    }
    if (p[0].revents == 0 && p[1].revents != 0) {
        return -EINTR;
    }
    return n > 0 || timer_first ? 0 : -ETIMEDOUT;
}

static int outcome(const struct cli_http *h, struct err *e)
{
    if (h->rc != 0 && e != NULL) {
        *e = h->why;
    }
    return h->rc;
}

enum goal { SENT, ANSWERED };

/* Waits until the written data has been sent (SENT), or until the response's head has arrived. A
 * response ends either wait. */
static int wait_until(struct cli_http *h, enum goal goal, int timeout_ms, struct err *e)
{
    int rc = 0;
    while (rc == 0) {
        run_loop(h);
        if (cli_http_pending(h) || (goal == SENT && http_call_flushed(h->call))) {
            return outcome(h, e);
        }
        rc = sleep_for_loop(h, timeout_ms);
    }
    if (rc != -ETIMEDOUT) {
        return lost(h, rc, e);
    }
    return goal == SENT ? err_say(e, rc, "the node at %s has accepted no data for %d s",
                                  h->ctx->addr, STALL_MS / 1000)
                        : err_say(e, rc, "the node at %s does not answer", h->ctx->addr);
}

/* Sends `left` bytes of the body, one chunk at a time. With UINT64_MAX it sends until the source
 * ends. */
static int stream_body(struct cli_http *h, const struct cli_request *req, uint64_t left,
                       struct err *e)
{
    while (left != 0) {
        const int rc = wait_until(h, SENT, STALL_MS, e);
        if (rc != 0 || cli_http_pending(h)) {
            return rc;
        }
        const size_t want = left < CHUNK_MAX ? (size_t)left : CHUNK_MAX;
        const char *p = req->source != NULL ? h->chunk : req->body.p + (req->body.n - left);
        const ssize_t got =
            req->source != NULL ? req->source(req->source_arg, h->chunk, want, e) : (ssize_t)want;
        if (got < 0) {
            return (int)got;
        }
        if (got == 0 && left != UINT64_MAX) {
            return err_say(e, -EIO, "the payload's file shrank while it was being sent");
        }
        (void)http_call_write(h->call, p, (size_t)got);
        left = got == 0 ? 0 : left == UINT64_MAX ? left : left - (uint64_t)got;
    }
    http_call_write_end(h->call);
    return 0;
}

static bool is_streamed(const struct cli_request *req)
{
    return req->source != NULL || req->body.n > CHUNK_MAX;
}

static uint64_t get_length(const struct cli_request *req)
{
    return req->source == NULL ? req->body.n : req->has_length ? req->length : UINT64_MAX;
}

/* Starts the call with all of the request but a streamed body. */
static void start_call(struct cli_http *h, const struct cli_request *req)
{
    const struct http_target to = { h->ctx->host, h->ctx->port, h->ctx->tls, h->ctx->tls_name };
    const struct http_call_events events = {
        .on_head = on_head, .on_data = on_data, .on_done = on_done, .arg = h
    };

    h->token_renewals = h->ctx->token_renewals;
    h->call = http_call_new(h->client, &to, req->method, req->target, UINT64_MAX, &events);
    if (h->ctx->token[0] != '\0') {
        http_call_headerf(h->call, "Authorization", "Bearer %s", h->ctx->token);
    }
    if (h->ctx->wants_members) {
        http_call_header(h->call, "Agent-Members", "?");
    }
    if (req->type != NULL) {
        http_call_header(h->call, "Content-Type", req->type);
    }
    http_call_header_lines(h->call, str_of(req->headers));
    if (is_streamed(req)) {
        http_call_body_stream(h->call, get_length(req));
    } else if (strcmp(req->method, "GET") != 0 && strcmp(req->method, "HEAD") != 0) {
        http_call_body(h->call, req->body.p, req->body.n);
    }
    http_call_send(h->call);
}

/* Forgets the last request, and checks the next. */
static int prepare_request(struct cli_http *h, const struct cli_request *req, struct err *e)
{
    cli_http_forget_ahead(h);
    h->call = http_call_cancel(h->call); /* the last response may be partly unread */
    h->dialed = fd_close(h->dialed);
    h->status = h->rc = 0;
    h->sink = NULL;
    h->paused = h->is_unsent = false;
    buf_reset(&h->location);
    if (h->client == NULL || cli_http_is_at_former_node(h)) {
        close_client(h); /* with its idle connection */
        (void)str_copy(h->addr, sizeof h->addr, str_of(h->ctx->addr));
        start_client(h);
    }
    run_loop(h); /* detects a kept-alive connection that the node has closed */
    h->reused = cli_http_is_connected(h);
    /* Check the path and Content-Type, which are untrusted: they may come from an archive or an
     * earlier response. */
    if (!str_is_printable(str_of(req->target)) || strchr(req->target, ' ') != NULL ||
        !str_is_printable(str_of(req->type))) {
        return err_say(e, -EINVAL,
                       "the request's path or Content-Type has a character that HTTP forbids");
    }
    return 0;
}

static int begin_at_node(struct cli_http *h, const struct cli_request *req, int connect_ms,
                         struct err *e)
{
    IGNORE_SIGPIPE;
    int rc = prepare_request(h, req, e);

    if (rc != 0) {
        return rc;
    }
    rc = h->reused ? 0 : cli_dial(h->ctx, connect_ms, &h->dialed, e);
    h->is_unsent = rc != 0;
    if (rc == 0) {
        start_call(h, req);
        rc = is_streamed(req) ? stream_body(h, req, get_length(req), e) : 0;
        rc = rc == 0 ? wait_until(h, SENT, STALL_MS, e) : rc;
    }
    if (rc != 0) {
        h->call = http_call_cancel(h->call);
    }
    return rc;
}

/* Tries the other members if the node cannot be reached. If none can, the first node gets the whole
 * timeout, and the error is that node's. */
int cli_http_begin(struct cli_http *h, const struct cli_request *req, struct err *e)
{
    struct cli_ctx *ctx = h->ctx;
    const uint16_t port = ctx->port;
    char host[sizeof ctx->host];
    char addr[sizeof ctx->addr];

    memcpy(host, ctx->host, sizeof host);
    memcpy(addr, ctx->addr, sizeof addr);
    if (req->source != NULL) {
        (void)cli_renew_token(ctx); /* such a request cannot be repeated after a 401 */
    }
    const size_t count = cli_members_count(ctx);
    const size_t others = count - (count != 0 && cli_members_contain(ctx->access.members, addr));
    for (size_t i = 0; others != 0 && i <= others && (i == 0 || cli_members_use_next(ctx)); i++) {
        const int rc = begin_at_node(h, req, NEXT_MEMBER_MS, e);
        if (!h->is_unsent) {
            if (i != 0) {
                (void)cli_fail(0, "the node at %s does not answer; going on at %s", addr, h->addr);
            }
            return rc;
        }
    }
    if (others != 0) {
        cli_use_address(ctx, host, port);
    }
    return begin_at_node(h, req, CLI_CONNECT_MS, e);
}

/* ---- requests ahead, and the stack of idle connections ---- */

static void advance_ahead(struct cli_http *h)
{
    IGNORE_SIGPIPE;

    if (h->connect_until_ms != 0) {
        const int rc = cli_dial_await(h->dialed, 0);
        if (rc == -ETIMEDOUT && sys_mono_ms() < h->connect_until_ms) {
            return;
        }
        h->connect_until_ms = 0;
        h->is_unsent = rc != 0 || cli_http_is_at_former_node(h);
        if (!h->is_unsent) {
            start_call(h, h->ahead);
        }
    }
    run_loop(h);
}

void cli_http_send_ahead(struct cli_http *h, const struct cli_request *req)
{
    IGNORE_SIGPIPE;

    if (is_streamed(req) || prepare_request(h, req, NULL) != 0) {
        return;
    }
    if (h->reused) {
        start_call(h, req);
    } else if ((h->dialed = cli_dial_begin(h->ctx)) >= 0) {
        h->connect_until_ms = sys_mono_ms() + NEXT_MEMBER_MS;
    } else {
        h->dialed = -1;
        return;
    }
    h->ahead = req;
    h->next_ahead = h->ctx->ahead;
    h->ctx->ahead = h;
    advance_ahead(h);
}

void cli_http_forget_ahead(struct cli_http *h)
{
    struct cli_http **at = &h->ctx->ahead;

    if (h->ahead == NULL) {
        return;
    }
    while (*at != h) {
        at = &(*at)->next_ahead;
    }
    *at = h->next_ahead;
    h->ahead = NULL;
    h->connect_until_ms = 0;
}

/* Waits until the request ahead has a response, or has failed; with is_connect_enough, only until
 * its socket has connected. Returns false if until_ms has come first. */
static bool await_ahead(struct cli_http *h, uint64_t until_ms, bool is_connect_enough)
{
    while (h->ahead != NULL) {
        advance_ahead(h);
        const uint64_t now_ms = sys_mono_ms();
        if (h->connect_until_ms == 0 && (is_connect_enough || cli_http_pending(h))) {
            break;
        }
        if (now_ms >= until_ms || sleep_for_loop(h, (int)(until_ms - now_ms)) == -EINTR) {
            return false;
        }
    }
    return true;
}

bool cli_http_await_ahead(struct cli_http *h, int timeout_ms)
{
    return await_ahead(h, sys_mono_ms() + (uint64_t)timeout_ms, false);
}

/* Returns true if `req` was sent ahead, and may have reached the node. */
static bool adopt_ahead(struct cli_http *h, const struct cli_request *req)
{
    if (h->ahead != req) {
        return false;
    }
    const bool is_connected = await_ahead(h, h->connect_until_ms, true);
    cli_http_forget_ahead(h);
    if (is_connected && !h->is_unsent) {
        (void)wait_until(h, SENT, STALL_MS, NULL); /* the TLS handshake may still fail */
    }
    return is_connected && !h->is_unsent;
}

bool cli_http_is_connected(const struct cli_http *h)
{
    return h->client != NULL && http_client_stats(h->client)->idle != 0;
}

/* A wait on ctx->http can be stopped, whichever connection that is. */
static void replace_top(struct cli_ctx *ctx, struct cli_http *h)
{
    h->stop_fd = ctx->http->stop_fd;
    h->stop_from_ms = ctx->http->stop_from_ms;
    ctx->http->stop_fd = -1;
    ctx->http = h;
}

static int discard(void *arg, struct str data, struct err *e)
{
    return 0;
}

/* The HTTP client connects only for a request. */
static const struct cli_request spare_request = { .method = "GET", .target = "/healthz" };

void cli_http_open_spare(struct cli_ctx *ctx)
{
    struct cli_http *top = ctx->http;

    if (top->below == NULL && cli_http_new(ctx, &top->below, NULL) == 0) {
        cli_http_send_ahead(top->below, &spare_request);
    }
}

int cli_http_take(struct cli_ctx *ctx, struct cli_http **ret, struct err *e)
{
    struct cli_http *h = ctx->http;
    const int rc = h->below == NULL ? cli_http_new(ctx, &h->below, e) : 0;

    if (rc != 0) {
        return rc;
    }
    if (h->ahead == &spare_request && cli_http_await_ahead(h, NEXT_MEMBER_MS) && h->call != NULL) {
        (void)cli_http_pump(h, discard, NULL, NULL);
    }
    replace_top(ctx, TAKE(h->below));
    *ret = h;
    return 0;
}

void cli_http_put_back(struct cli_http *h)
{
    if (h != NULL) {
        h->below = h->ctx->http;
        replace_top(h->ctx, h);
    }
}

/* ---- whole requests ---- */

/* May the request be resent? Not with a streamed body, nor as a POST without idempotency key. */
static bool is_repeatable(const struct cli_request *req)
{
    return req->source == NULL &&
           (strcmp(req->method, "POST") != 0 ||
            (req->headers != NULL && strstr(req->headers, "Idempotency-Key:") != NULL));
}

int cli_http_request(struct cli_http *h, const struct cli_request *req, struct err *e)
{
    IGNORE_SIGPIPE;
    for (bool is_renewed = false;;) {
        int rc = adopt_ahead(h, req) ? 0 : cli_http_begin(h, req, e);
        rc = rc == 0 ? wait_until(h, ANSWERED, req->answer_ms != 0 ? req->answer_ms : ANSWER_MS, e)
                     : rc;
        if (rc != 0) {
            h->call = http_call_cancel(h->call);
        }
        if (rc == 0 && h->status == 401 && !is_renewed && req->source == NULL &&
            (cli_renew_token(h->ctx) || h->token_renewals != h->ctx->token_renewals)) {
            is_renewed = true;
            continue;
        }
        /* A node may have closed a kept-alive connection as idle just before this request. That
         * looks the same as a node that crashed after accepting the request. A node that hangs
         * fails the handshake of a new connection, and is then replaced. */
        const bool is_broken =
            rc == -EPIPE || rc == -ECONNRESET || (rc == -ETIMEDOUT && req->answer_ms != 0);
        if (!h->reused || !is_repeatable(req) || !is_broken) {
            return rc;
        }
    }
}

bool cli_http_is_at_former_node(const struct cli_http *h)
{
    return strcmp(h->addr, h->ctx->addr) != 0;
}

struct str cli_http_location(const struct cli_http *h)
{
    return buf_str(&h->location);
}

int cli_http_status(const struct cli_http *h)
{
    return h->status;
}

void cli_http_stop_on(struct cli_http *h, int fd)
{
    h->stop_fd = fd;
}

void cli_http_defer_stop(struct cli_http *h)
{
    h->stop_from_ms = sys_mono_ms() + CLI_CANCEL_MS;
}

int cli_http_fd(const struct cli_http *h)
{
    return uv_backend_fd(&h->uv);
}

bool cli_http_pending(const struct cli_http *h)
{
    return h->call == NULL || h->paused;
}

int cli_http_pump(struct cli_http *h, cli_sink_fn *sink, void *arg, struct err *e)
{
    IGNORE_SIGPIPE;
    h->sigpipe = before;
    h->sink = sink;
    h->sink_arg = arg;
    h->paused = false;
    h->pumped = 0;
    if (h->call != NULL) {
        http_call_resume(h->call);
        run_loop(h);
    }
    return h->call != NULL ? 0 : h->rc != 0 ? outcome(h, e) : 1;
}

int cli_http_drain(struct cli_http *h, cli_sink_fn *sink, void *arg, struct err *e)
{
    for (;;) {
        int rc = cli_http_pump(h, sink, arg, e);
        if (rc != 0) {
            return rc < 0 ? rc : 0;
        }
        rc = h->paused ? 0 : sleep_for_loop(h, -1);
        if (rc < 0) {
            return lost(h, rc, e);
        }
    }
}

static int add_to_buf(void *arg, struct str data, struct err *e)
{
    struct buf *b = arg;
    int rc = buf_addstr(b, data);
    return rc == 0 ? 0 : err_say(e, rc, "the node's answer is too long");
}

int cli_http_body(struct cli_http *h, struct buf *out, struct err *e)
{
    return cli_http_drain(h, add_to_buf, out, e);
}

int cli_http_call(struct cli_http *h, const struct cli_request *req, struct buf *answer,
                  int *ret_status, struct err *e)
{
    int rc = cli_http_request(h, req, e);
    rc = rc == 0 ? cli_http_body(h, answer, e) : rc;
    if (rc == 0) {
        *ret_status = cli_http_status(h);
    }
    return rc;
}
