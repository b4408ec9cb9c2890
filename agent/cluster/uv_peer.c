/* HTTP requests to members, and file transfers between members. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/cluster/uv_cluster_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    STREAMS_PER_HOST = 256,
    ANSWER_MAX = 256 * 1024,
    FETCH_CHUNK = 256 * 1024,
};

bool peer_target(const struct node *n, struct str name, struct http_target *ret)
{
    const struct member *m = member_find(n, name);

    if (m == NULL || m->port == 0) {
        return false;
    }
    /* The member's certificate must be valid for the member's name. */
    *ret = (struct http_target){
        .host = m->host, .port = m->port, .tls = n->tls, .tls_name = m->name
    };
    return true;
}

void peer_identify(const struct node *n, struct http_call *call)
{
    http_call_header(call, "Agent-Node", n->settings.node.name);
}

struct http_client *peer_streams(struct node *n)
{
    return n->cluster->streams;
}

/* ---- requests ---- */

struct peer_call {
    struct node *node;
    char peer[RUN_NODE_CAP];
    struct scope_defer unreachable;
    struct buf answer;
    peer_call_fn *fn;
    void *arg;
};

static void call_release(void *p)
{
    buf_release(&((struct peer_call *)p)->answer);
}

static void call_over(struct peer_call *c, const struct peer_call_end *end)
{
    (void)scope_end(scope_of(c));
    if (c->fn != NULL) {
        c->fn(c->arg, end);
    }
}

static void call_data(void *arg, struct http_call *call, struct str data)
{
    struct peer_call *c = arg;

    (void)buf_addstr(&c->answer, data);
}

/* Does this error prove that the peer has read no byte of the request? */
static bool never_came(int rc)
{
    return rc == -ECONNREFUSED || rc == -EHOSTUNREACH || rc == -ENETUNREACH || rc == -EAGAIN ||
           rc == -EACCES || rc == -ENOTCONN;
}

static void call_done(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct peer_call *c = arg;
    char refusal[256];
    struct peer_call_end end = { .rc = rc, .status = status, .text = buf_str(&c->answer) };

    end.why = why != NULL ? why : "";
    if (rc == 0 && status != 200) {
        end.rc = -EREMOTEIO;
        end.never = true; /* a peer that refuses a request has not acted on it */
        (void)snprintf(refusal, sizeof(refusal), "it answered %d: %.200s", status,
                       buf_cstr(&c->answer));
        end.why = refusal;
    } else if (rc != 0) {
        end.never = never_came(rc);
    }
    if (rc == -EACCES) {
        member_refused(c->node, str_of(c->peer), end.why);
    }
    call_over(c, &end);
}

static void call_unreachable(void *c)
{
    struct peer_call_end end = { .rc = -ENOTCONN, .never = true, .why = "no address is known" };

    call_over(c, &end);
}

struct peer_call *peer_post(struct node *n, struct scope *scope, const char *peer,
                            const char *target, const struct buf *body, uint64_t deadline_ms,
                            peer_call_fn *fn, void *arg)
{
    struct peer_call *c = base_open(scope, sizeof(*c), call_release);
    const struct http_call_events events = {
        .on_data = call_data, .on_done = call_done, .arg = c, .scope = scope_of(c)
    };
    struct http_target to;

    if (buf_error(body) != 0) {
        base_out_of_memory("a message to a peer");
    }
    *c = (struct peer_call){ .node = n, .fn = fn, .arg = arg };
    (void)str_copy(c->peer, sizeof(c->peer), str_of(peer));
    buf_init(&c->answer, ANSWER_MAX);
    if (scope_ended(scope) || !peer_target(n, str_of(peer), &to)) {
        scope_defer_post(scope_of(c), &c->unreachable, call_unreachable, c);
        return c;
    }
    struct http_call *http =
        http_call_new(n->cluster->http, &to, "POST", target, ANSWER_MAX, &events);
    if (http == NULL) {
        base_out_of_memory("a message to a peer");
    }
    peer_identify(n, http);
    http_call_header(http, "Content-Type", "application/json");
    http_call_body(http, body->data, body->len);
    http_call_deadline(http, deadline_ms);
    http_call_send(http);
    return c;
}

struct peer_call *peer_cancel(struct peer_call *c)
{
    (void)scope_end(c != NULL ? scope_of(c) : NULL);
    return NULL;
}

/* ---- downloading into a file ---- */

struct write_job {
    int fd;
    struct buf bytes;
    bool last; /* the file is synced after these bytes */
    int rc;
};

struct peer_fetch {
    struct http_call *http; /* NULL once the whole body has arrived */
    struct write_job *job;
    struct scope_defer failed;
    struct scope_hook remove;
    int dirfd; /* the directory of the file */
    char name[64];
    int rc; /* the error, if the download could not be started */
    bool paused;
    uint64_t left;
    struct buf fill;
    peer_fetch_fn *fn;
    void *arg;
};

static void fetch_release(void *p)
{
    buf_release(&((struct peer_fetch *)p)->fill);
}

static void write_release(void *p)
{
    struct write_job *job = p;

    buf_release(&job->bytes);
    fd_close(job->fd);
}

static void write_work(void *p)
{
    struct write_job *job = p;

    job->rc = sys_write_full(job->fd, job->bytes.data, job->bytes.len);
    if (job->rc == 0 && job->last && fdatasync(job->fd) != 0) {
        job->rc = -errno;
    }
}

static void fetch_over(struct peer_fetch *f, int rc, const char *why)
{
    scope_hook_remove(&f->remove); /* from here on the caller owns the file */
    (void)scope_end(scope_of(f));
    f->fn(f->arg, rc, why);
}

static void fetch_flushed(void *arg);

static void fetch_flush(struct peer_fetch *f)
{
    struct buf spare = f->job->bytes;

    f->job->bytes = f->fill;
    f->job->last = f->http == NULL;
    f->fill = spare;
    buf_reset(&f->fill);
    SCOPE_WORK(&f->job, write_work, fetch_flushed, f);
}

static void fetch_flushed(void *arg)
{
    struct peer_fetch *f = arg;
    char why[256];

    if (f->job->rc != 0) {
        (void)snprintf(why, sizeof(why), "writing the payload: %s", err_name(f->job->rc));
        fetch_over(f, f->job->rc, why);
    } else if (f->job->last) {
        fetch_over(f, 0, "");
    } else if (f->http == NULL || f->fill.len >= FETCH_CHUNK) {
        fetch_flush(f);
    } else if (f->paused) {
        f->paused = false;
        http_call_resume(f->http);
    }
}

static void fetch_data(void *arg, struct http_call *call, struct str data)
{
    struct peer_fetch *f = arg;

    if (data.n > f->left || buf_addstr(&f->fill, data) != 0) {
        /* the body is too long, or could not be buffered: this value makes fetch_done() fail */
        f->left = UINT64_MAX;
        return;
    }
    f->left -= data.n;
    if (f->fill.len < FETCH_CHUNK) {
        return;
    }
    if (f->job == NULL) {
        f->paused = true;
        http_call_pause(call);
    } else {
        fetch_flush(f);
    }
}

static void fetch_done(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct peer_fetch *f = arg;
    char text[256];

    f->http = NULL;
    if (rc != 0 || status != 200 || f->left != 0) {
        (void)snprintf(text, sizeof(text), "%s (status %d)", why != NULL ? why : "not whole",
                       status);
        rc = status == 404 ? -ENOENT : rc;
        fetch_over(f, rc != 0 ? rc : -EPROTO, text);
    } else if (f->job != NULL) {
        fetch_flush(f);
    }
}

static void fetch_failed(void *arg)
{
    struct peer_fetch *f = arg;

    fetch_over(f, f->rc, err_name(f->rc));
}

static void fetch_remove(void *arg)
{
    const struct peer_fetch *f = arg;

    files_remove(f->dirfd, f->name);
}

struct peer_fetch *peer_fetch_start(struct node *n, struct scope *scope, const char *peer,
                                    const char *target, int dirfd, const char *name, uint64_t bytes,
                                    peer_fetch_fn *fn, void *arg)
{
    struct peer_fetch *f = base_open(scope, sizeof(*f), fetch_release);
    const struct http_call_events events = {
        .on_data = fetch_data, .on_done = fetch_done, .arg = f, .scope = scope_of(f)
    };
    struct http_target to;

    *f = (struct peer_fetch){ .left = bytes, .dirfd = dirfd, .fn = fn, .arg = arg };
    REQUIRE(str_copy(f->name, sizeof(f->name), str_of(name)) == 0);
    f->job = base_alloc(scope_of(f), sizeof(*f->job), write_release);
    buf_init(&f->fill, 64 * 1024 * 1024);
    buf_init(&f->job->bytes, 64 * 1024 * 1024);
    f->job->fd = files_new(dirfd, name);
    scope_hook_add(scope_of(f), &f->remove, fetch_remove, f);
    if (f->job->fd < 0 || scope_ended(scope) || !peer_target(n, str_of(peer), &to)) {
        f->rc = f->job->fd < 0 ? f->job->fd : -ENOTCONN;
        scope_defer_post(scope_of(f), &f->failed, fetch_failed, f);
        return f;
    }
    f->http = http_call_new(n->cluster->streams, &to, "GET", target, bytes, &events);
    if (f->http == NULL) {
        base_out_of_memory("a payload");
    }
    peer_identify(n, f->http);
    http_call_send(f->http);
    return f;
}

struct peer_fetch *peer_fetch_cancel(struct peer_fetch *f)
{
    (void)scope_end(f != NULL ? scope_of(f) : NULL);
    return NULL;
}

/* ---- uploading a file to a member ---- */

struct http_call *peer_put_file(struct node *n, const char *peer, const char *target, int fd,
                                uint64_t bytes, const struct http_call_events *events)
{
    enum { PUT_ANSWER_MAX = 64 * 1024 };
    struct http_target to;

    if (!peer_target(n, str_of(peer), &to)) {
        (void)fd_close(fd);
        return NULL;
    }
    struct http_call *call =
        http_call_new(n->cluster->streams, &to, "PUT", target, PUT_ANSWER_MAX, events);
    if (call == NULL) {
        base_out_of_memory("a run's file");
    }
    peer_identify(n, call);
    http_call_header(call, "Content-Type", "application/octet-stream");
    http_call_body_file(call, fd, 0, bytes);
    http_call_send(call);
    return call;
}

/* ---- start and end ---- */

int peer_calls_start(struct node *n, struct err *e)
{
    const struct http_client_options streams = { .per_host_max = STREAMS_PER_HOST };
    int rc = http_client_start(n->loop, NULL, &n->cluster->http, e);

    return rc == 0 ? http_client_start(n->loop, &streams, &n->cluster->streams, e) : rc;
}
