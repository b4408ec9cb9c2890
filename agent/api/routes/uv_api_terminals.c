/*
 * The standard streams of the debug runs on this node.
 *
 *   GET   the output, as frames: a kind, a 16-bit length (big-endian), and that many bytes.
 *         'o' is stdout, 'e' stderr; the last frame is 'x', with the exit code as its one byte.
 *   POST  one input message, in the format of sandbox.h.
 *
 * The sandbox's socket is the only buffer, so a slow reader slows the job down. The terminal is
 * hung up if its reader disconnects, or if none connects in time.
 */
#include <errno.h>
#include <sys/socket.h>

#include "agent/api/api_internal.h"
#include "common/mem.h"

enum {
    UNREAD_MS = 30 * 1000, /* how long a terminal waits for a reader, even after the job's end */
    FRAME_HEAD = 3,
    MESSAGE_MAX = 1 + SANDBOX_TERMINAL_DATA_MAX,
    MESSAGES_AT_ONCE = 16,
};

struct api_terminal {
    struct list link; /* api.terminals */
    struct scope_hook unlink;
    struct scope_poll poll;
    struct scope_timer unread;
    struct ulid run;
    char job[RUN_JOB_CAP];
    char token[TOKEN_NAME_CAP]; /* name of the token that started the run */
    struct api_call *reader;
    bool drained; /* all output has been read */
    bool ended;
    uint8_t exit_code;
};

struct reader {
    struct scope_hook leave;
    struct api_terminal *terminal; /* NULL: the terminal has closed */
};

static struct api_terminal *find(const struct api *a, struct ulid run)
{
    LIST_EACH (pos, &a->terminals) {
        struct api_terminal *t = LIST_ITEM(pos, struct api_terminal, link);
        if (ulid_eq(t->run, run)) {
            return t;
        }
    }
    return NULL;
}

static void terminal_unlink(void *arg)
{
    struct api_terminal *t = arg;

    list_remove(&t->link);
    if (t->reader != NULL) {
        ((struct reader *)t->reader->state)->terminal = NULL;
    }
}

static void hang_up(void *arg)
{
    struct api_terminal *t = arg;

    (void)shutdown(t->poll.fd, SHUT_RDWR);
    (void)scope_end(scope_of(t));
}

/* ---- output ---- */

static void finish_if_over(struct api_terminal *t)
{
    const uint8_t last[] = { 'x', 0, 1, t->exit_code };
    struct api_call *c = t->reader;

    if (c != NULL && t->drained && t->ended) {
        (void)scope_end(scope_of(t));
        api_wait_end(c);
        (void)http_res_write(c->req, last, sizeof last);
        http_res_end(c->req);
    }
}

/* Relays the job's output messages to the reader as frames. ECONNRESET is not the end: it only says
 * that the job has left input unread, and its output can still be read after that error. */
static void on_output(void *arg)
{
    struct api_terminal *t = arg;
    uint8_t frame[FRAME_HEAD - 1 + MESSAGE_MAX];
    bool has_room = true;

    for (int i = 0; i < MESSAGES_AT_ONCE && has_room && !t->drained; i++) {
        const ssize_t n = recv(t->poll.fd, frame + FRAME_HEAD - 1, MESSAGE_MAX, 0);
        if (n < 0 && (errno == EAGAIN || errno == ECONNRESET)) {
            break;
        }
        t->drained = n <= 0;
        if (n > 0) {
            frame[0] = frame[FRAME_HEAD - 1];
            frame[1] = (uint8_t)((n - 1) >> 8);
            frame[2] = (uint8_t)(n - 1);
            has_room = http_res_write(t->reader->req, frame, FRAME_HEAD - 1 + (size_t)n);
        }
    }
    scope_poll_want(&t->poll, has_room && !t->drained, false);
    finish_if_over(t);
}

static void on_drain(void *arg, struct http_req *req)
{
    struct api_terminal *t = ((struct reader *)arg)->terminal;

    if (t != NULL) {
        scope_poll_want(&t->poll, !t->drained, false);
    }
}

/* Sends an empty frame at intervals, which keeps proxies from closing a quiet stream. */
static void heartbeat(struct api_call *c)
{
    const uint8_t empty[FRAME_HEAD] = { SANDBOX_TERMINAL_STDOUT };

    (void)http_res_write(c->req, empty, sizeof empty);
    api_due_set(c, API_HEARTBEAT_MS, heartbeat);
}

static void reader_leave(void *arg)
{
    struct api_terminal *t = TAKE(((struct reader *)arg)->terminal);

    if (t != NULL) {
        t->reader = NULL;
        hang_up(t);
    }
}

/* ---- requests ---- */

/* Returns the path's terminal, or NULL after sending a 404. Another token's terminal gets a 404
 * too. */
static struct api_terminal *terminal_of(struct api_call *c)
{
    struct api_terminal *t = NULL;
    struct ulid run;

    if (base_is_self(c->api->node, str_of(c->param)) && ulid_parse(c->second, &run) == 0) {
        t = find(c->api, run);
    }
    if (t == NULL || strcmp(t->token, c->caller.name) != 0 ||
        !str_starts(str_of(t->job), c->caller.prefix)) {
        api_fail(c, 404, "not_found",
                 "this node has no debug terminal with this id that this token may use");
        return NULL;
    }
    return t;
}

void api_terminal_read(struct api_call *c)
{
    struct api_terminal *t = api_proxy_node(c) ? NULL : terminal_of(c);

    if (t != NULL && (t->reader != NULL || !str_eqs(c->head->method, "GET"))) {
        api_fail(c, 409, "conflict", "only one client may read a terminal, and it must use GET");
        return;
    }
    struct reader *r = t != NULL ? api_reader_new(c, sizeof *r, NULL) : NULL;
    if (r == NULL) {
        return;
    }
    r->terminal = t;
    t->reader = c;
    scope_hook_add(c->scope, &r->leave, reader_leave, r);
    scope_timer_stop(&t->unread);
    c->on_stop = api_abort;
    api_headers(c);
    http_res_begin(c->req, 200, "application/octet-stream", on_drain, r);
    heartbeat(c);
    on_output(t);
}

static bool is_input(struct str m)
{
    return m.n != 0 &&
           (m.p[0] == SANDBOX_TERMINAL_INPUT       ? m.n > 1
            : m.p[0] == SANDBOX_TERMINAL_INPUT_END ? m.n == 1
                                                   : m.p[0] == SANDBOX_TERMINAL_SIZE && m.n == 5);
}

/* Passes the request body to the job as one input message. Input for a job that has ended is
 * dropped. */
static void input_came(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    const struct api_terminal *t = api_body_ok(c, status, MESSAGE_MAX) ? terminal_of(c) : NULL;

    if (t == NULL) {
        return;
    }
    if (!is_input(body)) {
        api_fail(
            c, 400, "bad_request",
            "a terminal request's body must be 'i' followed by input, 'z' for the end of input, or 'w' followed by the window size");
    } else if (send(t->poll.fd, body.p, body.n, MSG_NOSIGNAL) < 0 && errno == EAGAIN) {
        /* Pool: what is full is this terminal's own socket buffer, so no other caller is affected.
         */
        api_fail(c, 429, "queue_full",
                 "the job has not read its earlier input yet; send this input again later");
    } else {
        api_send_text(c, 204, NULL, STR(""));
    }
}

void api_terminal_write(struct api_call *c)
{
    if (!api_proxy_node(c)) {
        http_req_read_all(c->req, MESSAGE_MAX, input_came, c);
    }
}

/* ---- events from the executor ---- */

void api_terminal_began(void *arg, const struct run *run, int fd)
{
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(run);
    struct api *a = arg;
    struct api_terminal *t = scope_open(&a->scope, sizeof *t, NULL);

    t->run = run->id;
    memcpy(t->job, run->job, sizeof t->job);
    (void)str_copy(t->token, sizeof t->token, cause.token);
    list_push_back(&a->terminals, &t->link);
    scope_hook_add(scope_of(t), &t->unlink, terminal_unlink, t);
    scope_timer_start(scope_of(t), &t->unread, UNREAD_MS, 0, hang_up, t);
    if (scope_poll_start(scope_of(t), &t->poll, fd, on_output, t) != 0) {
        (void)scope_end(scope_of(t));
    }
}

void api_terminal_ended(struct api *a, struct ulid run, int exit_code)
{
    struct api_terminal *t = find(a, run);

    if (t != NULL) {
        t->ended = true;
        t->exit_code = (uint8_t)exit_code;
        finish_if_over(t);
    }
}
