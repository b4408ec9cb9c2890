/*
 * Workers that are HTTP servers: each payload is a POST over a new connection.
 *
 *   get a socket from the sandbox ─> connect ─> send head and payload ─> read the response
 *
 * A kept-alive connection would race with the server's idle timeout, and it would be unknown
 * whether a payload lost in that race had been processed. A probe only connects.
 */
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <sys/sendfile.h>
#include <sys/socket.h>

#include "agent/executor/workers/invoke.h"
#include "agent/executor/workers/uv_workers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    CHUNK = 64 * 1024,
    PROBE_MIN_US = 1000,
    PROBE_MAX_US = 50 * 1000,
    EXIT_US = 200 * 1000, /* after a broken connection, wait this long for the worker's exit */
};

struct dial {
    struct list link; /* executor_worker.dials */
    struct executor_worker *worker;
    /* NULL: the connection only probes whether the worker's port is open */
    struct invocation *invocation;
    int fd; /* -1: it waits for a socket */
    uv_poll_t poll;
    bool connected, paused;
    struct buf request; /* the unsent part of the request head and of a small payload */
    int payload;        /* descriptor of a large payload, or -1 */
    off_t payload_at;
    uint64_t payload_bytes;
    struct http1 *answer;
};

static void on_poll(uv_poll_t *poll, int status, int events);

static void on_closed(uv_handle_t *h)
{
    struct dial *d = CONTAINER_OF((uv_poll_t *)h, struct dial, poll);
    struct loop_owner *owner = &d->worker->owner;

    fd_close(d->fd);
    mem_free(d);
    loop_drop(owner);
}

static void dial_free(struct dial *d)
{
    list_remove(&d->link);
    if (d->invocation != NULL) {
        d->invocation->dial = NULL;
    }
    buf_release(&d->request);
    fd_close(d->payload);
    http1_free(d->answer);
    if (d->fd >= 0) {
        uv_close((uv_handle_t *)&d->poll, on_closed);
    } else {
        mem_free(d);
    }
}

static struct dial *dial_new(struct executor_worker *w, struct invocation *v)
{
    struct dial *d = mem_zalloc(sizeof *d);

    d->worker = w;
    d->invocation = v;
    d->fd = d->payload = -1;
    buf_init(&d->request, SIZE_MAX / 2);
    list_push_back(&w->dials, &d->link);
    return d;
}

/* ---- failures ---- */

/* Schedules the next check whether the worker's port is open, after a twentieth of the time that
 * the worker has been starting. */
static void probe_later(struct executor_worker *w)
{
    const uint64_t now = sys_mono_us();
    const uint64_t wait = (now - w->exec_us) / 20;

    if (w->rules.state != WORKER_ENDING) {
        w->probe_us = now + (wait < PROBE_MIN_US   ? PROBE_MIN_US
                             : wait > PROBE_MAX_US ? PROBE_MAX_US
                                                   : wait);
        executor_workers_poke(w->pool->node);
    }
}

static void dial_failed(struct dial *d, const char *what, int rc)
{
    struct executor_worker *w = d->worker;
    struct invocation *v = d->invocation;
    const bool connected = d->connected;
    char detail[SANDBOX_TEXT_MAX];

    dial_free(d);
    if (v == NULL) {
        probe_later(w);
        return;
    }
    (void)snprintf(detail, sizeof detail, "no answer: %s (%s)", what, err_name(rc));
    if (!connected) {
        worker_retire(&w->rules, WORKER_LOST);
    }
    /* Without a connection the worker never saw the payload, so repeat the run without using up a
     * retry. But if this was the worker's first run, it may be broken for good, and the run fails.
     */
    if (!connected && v->reported.number > 1) {
        invocation_lost(v, detail);
    } else {
        invocation_answered(v, SANDBOX_EXIT, 1, detail, EXIT_US);
        v->broke_off = true;
    }
}

/* ---- the response ---- */

static void answer_end(struct dial *d)
{
    const struct http1_head *head = http1_head(d->answer);
    struct invocation *v = d->invocation;
    struct node *n = v->node;
    char detail[SANDBOX_TEXT_MAX];
    const int exit_code = invoke_status(head->status, detail, sizeof detail);

    (void)str_copy(v->result.retry_after, sizeof v->result.retry_after,
                   exit_code == INVOKE_AGAIN ? http1_header(head, "Retry-After") : STR(""));
    dial_free(d);
    invocation_answered(v, SANDBOX_EXIT, exit_code, detail, 0);
    if (!v->stopped && v->due_after_limits_us == 0) {
        invocation_end(v);
        executor_workers_settle(n);
    }
}

/* Parses bytes of the response. Returns false if d was freed. */
static bool answer_take(struct dial *d, struct str bytes)
{
    struct invocation *v = d->invocation;

    for (int event = HTTP1_HEAD; event != HTTP1_MORE;) {
        struct str body = { NULL, 0 };
        size_t used = 0;
        event = http1_feed(d->answer, bytes.p, bytes.n, &used, &body, NULL);
        bytes = str_slice(bytes, used, SIZE_MAX);
        if (event < 0) {
            dial_failed(d, "what its worker sent is not HTTP", event);
            return false;
        }
        if (event == HTTP1_BODY && !invocation_output(v, body)) {
            dial_free(d);
            invocation_too_long(v, 0);
            return false;
        }
        if (event == HTTP1_END && http1_head(d->answer)->status < 200) {
            http1_reset(d->answer);
        } else if (event == HTTP1_END) {
            answer_end(d);
            return false;
        } else if (event == HTTP1_HEAD) {
            v->stage = INVOCATION_ANSWERING;
        }
    }
    return true;
}

/* Reads from the socket once. Returns false if d was freed. */
static bool answer_read(struct dial *d)
{
    char piece[CHUNK];
    const ssize_t n = sys_read(d->fd, piece, sizeof piece);

    if (n > 0) {
        return answer_take(d, (struct str){ piece, (size_t)n });
    }
    if (n == 0 && d->invocation->stage == INVOCATION_ANSWERING &&
        http1_finish(d->answer, NULL) == 0) {
        answer_end(d);
    } else if (n != -EAGAIN) {
        dial_failed(d, "its worker closed the connection", n == 0 ? -EPIPE : (int)n);
    }
    return n == -EAGAIN;
}

/* ---- the request ---- */

static bool has_more(const struct dial *d)
{
    return d->request.len != 0 || d->payload >= 0;
}

/* Sends the next chunk of the request. A write error only stops the sending: a server may respond
 * and close before it has read the whole request, and that response counts. */
static void request_send(struct dial *d)
{
    ssize_t n;

    if (d->request.len != 0) {
        n = send(d->fd, d->request.data, d->request.len, MSG_NOSIGNAL);
        buf_consume(&d->request, n > 0 ? (size_t)n : 0);
    } else {
        n = sendfile(d->fd, d->payload, &d->payload_at, CHUNK);
    }
    if ((n < 0 && errno != EAGAIN && errno != EINTR) || n == 0) {
        buf_release(&d->request);
        d->payload = fd_close(d->payload);
    } else if ((uint64_t)d->payload_at >= d->payload_bytes) {
        d->payload = fd_close(d->payload);
    }
}

static void dial_watch(struct dial *d)
{
    d->paused = journal_is_full(d->invocation->journal);
    const int events = (d->paused ? 0 : UV_READABLE) | (has_more(d) ? UV_WRITABLE : 0);

    (void)(events != 0 ? uv_poll_start(&d->poll, events, on_poll) : uv_poll_stop(&d->poll));
}

static void on_connected(struct dial *d)
{
    struct executor_worker *w = d->worker;
    int error = 0;
    socklen_t len = sizeof error;

    if (getsockopt(d->fd, SOL_SOCKET, SO_ERROR, &error, &len) != 0 || error != 0) {
        dial_failed(d, "its worker's port is closed", error != 0 ? -error : -errno);
    } else if (d->invocation == NULL) {
        dial_free(d);
        executor_worker_open(w, worker_wishes(w)->concurrency - w->rules.busy);
        executor_workers_settle(w->pool->node);
    } else {
        d->connected = true;
        request_send(d);
        dial_watch(d);
    }
}

static void on_poll(uv_poll_t *poll, int status, int events)
{
    struct dial *d = CONTAINER_OF(poll, struct dial, poll);

    if (!d->connected) {
        on_connected(d);
        return;
    }
    if ((events & UV_WRITABLE) != 0 && has_more(d)) {
        request_send(d);
    }
    if ((status == 0 && (events & UV_READABLE) == 0) || answer_read(d)) {
        dial_watch(d);
    }
}

/* Connects fd to the worker's port, and takes ownership of it. fd may be -Exxx. */
static void dial_connect(struct dial *d, int fd)
{
    struct executor_worker *w = d->worker;
    const int on = 1;
    const struct sockaddr_in to = { .sin_family = AF_INET,
                                    .sin_port = htons((uint16_t)worker_wishes(w)->port),
                                    .sin_addr = { htonl(INADDR_LOOPBACK) } };
    int rc = fd < 0 ? fd : 0;

    if (rc == 0 &&
        (setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) != 0 ||
         (connect(fd, (const struct sockaddr *)&to, sizeof to) != 0 && errno != EINPROGRESS))) {
        rc = -errno;
    }
    rc = rc == 0 ? uv_poll_init(w->owner.loop->uv, &d->poll, fd) : rc;
    if (rc != 0) {
        fd_close(fd);
        dial_failed(d, "its worker cannot be reached", rc);
        return;
    }
    loop_hold(&w->owner);
    d->fd = fd;
    (void)uv_poll_start(&d->poll, UV_WRITABLE, on_poll);
}

/* ---- getting sockets of the sandbox's loopback through door_fd ---- */

static struct dial *first_without_socket(const struct executor_worker *w)
{
    LIST_EACH (pos, &w->dials) {
        struct dial *d = LIST_ITEM(pos, struct dial, link);
        if (d->fd < 0) {
            return d;
        }
    }
    return NULL;
}

static void on_door(uv_poll_t *poll, int status, int events)
{
    struct executor_worker *w = CONTAINER_OF(poll, struct executor_worker, door_poll);
    const int fd = status != 0 ? -EPIPE : sandbox_door_take(w->door_fd);
    struct dial *d = first_without_socket(w);

    if (fd == -EPIPE || fd == -ECONNRESET) {
        (void)uv_poll_stop(poll); /* the launcher will report the worker's end */
    } else if (d == NULL) {
        /* nobody waits for this socket: an ended run, or an earlier agent process, asked for it */
        fd_close(fd);
    } else if (fd != -EAGAIN) {
        dial_connect(d, fd);
    }
}

static void dial_begin(struct dial *d)
{
    const int rc = sandbox_door_ask(d->worker->door_fd);

    if (rc != 0) {
        dial_failed(d, "its worker cannot be reached", rc);
    }
}

void dial_probe(struct executor_worker *w)
{
    w->probe_us = 0;
    dial_begin(dial_new(w, NULL));
}

void dial_hand(struct invocation *v)
{
    const struct attempt *a = v->attempt;
    AUTO_BUF struct buf payload = BUF_INIT(SIZE_MAX / 2);
    char first = '\0';
    int fd = -1;

    if (invocation_payload(v, &payload, &fd) != 0) {
        invocation_answered(v, SANDBOX_LOST, 0, "its payload cannot be read", 0);
        return;
    }
    struct dial *d = v->dial = dial_new(v->worker, v);
    d->payload = fd;
    d->payload_bytes = a->run.payload_bytes;
    const struct str begin = fd >= 0 && sys_pread_full(fd, &first, 1, 0) == 1
                                 ? (struct str){ &first, 1 }
                                 : buf_str(&payload);
    INSIST(invoke_request_head(&a->run, a->doc->job, v->result.started_wall_us, begin,
                               &d->request) == 0);
    INSIST(buf_addstr(&d->request, buf_str(&payload)) == 0);
    d->answer = http1_new(HTTP1_RESPONSE);
    dial_begin(d);
}

void dial_resume(struct invocation *v)
{
    if (v->dial != NULL && v->dial->paused) {
        dial_watch(v->dial);
    }
}

void dial_let_go(struct invocation *v)
{
    if (v->dial != NULL) {
        dial_free(v->dial);
    }
}

int dial_start(struct executor_worker *w, int door)
{
    const int rc = uv_poll_init(w->owner.loop->uv, &w->door_poll, door);

    if (rc != 0) {
        fd_close(door);
        return rc;
    }
    loop_hold(&w->owner);
    w->door_fd = door;
    w->probe_us = sys_mono_us();
    return uv_poll_start(&w->door_poll, UV_READABLE, on_door);
}

void dial_close(struct executor_worker *w)
{
    while (!list_empty(&w->dials)) {
        dial_free(LIST_ITEM(w->dials.next, struct dial, link));
    }
    if (w->door_fd >= 0) {
        loop_handle_close(&w->owner, (uv_handle_t *)&w->door_poll);
    }
}
