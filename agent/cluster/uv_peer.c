/* HTTP requests to members, and file transfers between members. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/base/files.h"
#include "agent/base/uv_receiver.h"
#include "agent/cluster/peer_msg.h"
#include "agent/cluster/uv_cluster_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    STREAMS_PER_HOST = 256,
    /* A TLS handshake costs as much as several runs, so all connections to members stay open, for
     * almost as long as the default of http.idle_timeout lets them. */
    IDLE_MAX = 4096,
    IDLE_MS = 70000,
};

bool peer_find_address(const struct node *n, struct str name, struct http_target *ret)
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

void peer_add_node_header(const struct node *n, struct http_call *call)
{
    http_call_header(call, "Agent-Node", n->settings.node.name);
}

struct http_client *peer_get_stream_client(struct node *n)
{
    return n->cluster->streams;
}

/* ---- requests ---- */

struct peer_call {
    struct node *node;
    char peer[RUN_NODE_CAP];
    struct scope_defer unreachable;
    struct buf answer;
    bool is_large;
    peer_call_fn *fn;
    void *arg;
};

static void free_response_buffer(void *p)
{
    buf_release(&((struct peer_call *)p)->answer);
}

static void finish_call(struct peer_call *c, const struct peer_call_end *end)
{
    (void)scope_end(scope_of(c));
    if (c->fn != NULL) {
        c->fn(c->arg, end);
    }
}

static void on_call_data(void *arg, struct http_call *call, struct str data)
{
    struct peer_call *c = arg;

    (void)buf_addstr(&c->answer, data);
}

/* Does this error prove that the peer has read no byte of the request? */
static bool is_request_undelivered(int rc)
{
    return rc == -ECONNREFUSED || rc == -EHOSTUNREACH || rc == -ENETUNREACH || rc == -EAGAIN ||
           rc == -EACCES || rc == -ENOTCONN;
}

static void on_call_done(void *arg, struct http_call *call, int rc, int status, const char *why)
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
        end.never = is_request_undelivered(rc);
    }
    if (rc == -EACCES) {
        member_hide_after_tls_refusal(c->node, str_of(c->peer), end.why);
    } else if (rc != 0) {
        cluster_suspect_unreachable(c->node, c->peer);
    } else if (c->is_large) {
        cluster_mark_member_reachable(c->node, c->peer);
    }
    finish_call(c, &end);
}

static void fail_unreachable_call(void *c)
{
    struct peer_call_end end = { .rc = -ENOTCONN, .never = true, .why = "no address is known" };

    finish_call(c, &end);
}

struct peer_call *peer_post(struct node *n, struct scope *scope, const char *peer,
                            const char *target, const struct buf *body, uint64_t deadline_ms,
                            peer_call_fn *fn, void *arg)
{
    struct peer_call *c = scope_open(scope, sizeof(*c), free_response_buffer);
    const struct http_call_events events = {
        .on_data = on_call_data, .on_done = on_call_done, .arg = c, .scope = scope_of(c)
    };
    struct http_target to;

    INSIST(buf_error(body) == 0);
    *c = (struct peer_call){
        .node = n, .fn = fn, .arg = arg, .is_large = body->len >= CLUSTER_PROBE_BYTES
    };
    (void)str_copy(c->peer, sizeof(c->peer), str_of(peer));
    /* A replica node that refuses a whole message returns a record for each entry. That is more
     * than PEER_MSG_ANSWER_MAX, which is all that release 0.5.0 reads. */
    buf_init(&c->answer, QUERY_TEXT_MAX);
    if (scope_ended(scope) || !peer_find_address(n, str_of(peer), &to)) {
        scope_defer_post(scope_of(c), &c->unreachable, fail_unreachable_call, c);
        return c;
    }
    struct http_call *http =
        http_call_new(n->cluster->http, &to, "POST", target, QUERY_TEXT_MAX, &events);
    peer_add_node_header(n, http);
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

struct peer_call *peer_ignore_answer(struct peer_call *c)
{
    if (c != NULL) {
        c->fn = NULL;
    }
    return NULL;
}

/* ---- downloading into a file ---- */

struct peer_fetch {
    struct http_call *http;
    struct receiver *receiver;
    struct scope_defer unreachable;
    int dirfd; /* the directory of the file */
    char name[64];
    uint64_t left;
    peer_fetch_fn *fn;
    void *arg;
};

static void finish_fetch(struct peer_fetch *f, int rc, const char *why)
{
    (void)scope_end(scope_of(f));
    f->fn(f->arg, rc, why);
}

static void on_download_written(void *arg, const struct receiver_result *result)
{
    struct peer_fetch *f = arg;
    char why[256] = "";
    int rc = result->rc;

    if (rc == 0 && renameat(f->dirfd, result->name, f->dirfd, f->name) != 0) {
        rc = -errno;
        files_remove(f->dirfd, result->name);
    }
    if (rc != 0) {
        (void)snprintf(why, sizeof(why), "writing the payload: %s", err_name(rc));
    }
    finish_fetch(f, rc, why);
}

static void fetch_resume(void *arg)
{
    const struct peer_fetch *f = arg;

    http_call_resume(f->http);
}

static void on_fetch_data(void *arg, struct http_call *call, struct str data)
{
    struct peer_fetch *f = arg;

    f->left -= data.n; /* the call refuses a longer body */
    if (!receiver_add(f->receiver, data)) {
        http_call_pause(call);
    }
}

static void on_fetch_done(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct peer_fetch *f = arg;
    char text[256];

    f->http = NULL;
    if (rc == 0 && status == 200 && f->left != 0) {
        finish_fetch(f, -ERANGE, "the peer's file is incomplete");
    } else if (rc != 0 || status != 200) {
        (void)snprintf(text, sizeof(text), "%s (status %d)",
                       why != NULL ? why : "the download is incomplete", status);
        rc = status == 404 ? -ENOENT : rc;
        finish_fetch(f, rc != 0 ? rc : -EPROTO, text);
    } else {
        receiver_finish(f->receiver);
    }
}

static void fail_unreachable_fetch(void *f)
{
    finish_fetch(f, -ENOTCONN, err_name(-ENOTCONN));
}

/* Each download has a temporary name of its own: a pool thread may still be removing the file of a
 * failed download when the next one begins. */
static void start_file_receiver(struct node *n, struct peer_fetch *f)
{
    struct cluster *c = n->cluster;
    char temporary[32];
    const struct receiver_args args = { .dirfd = f->dirfd,
                                        .name = temporary,
                                        .syncs = true,
                                        .on_drain = fetch_resume,
                                        .on_done = on_download_written,
                                        .arg = f };

    (void)snprintf(temporary, sizeof(temporary), "fetch-%llu", (unsigned long long)c->fetches++);
    c->receivers = c->receivers != NULL ? c->receivers : receiver_pool_new(&n->scope);
    f->receiver = receiver_start(c->receivers, scope_of(f), &args);
}

struct peer_fetch *peer_fetch_start(struct node *n, struct scope *scope, const char *peer,
                                    const char *target, int dirfd, const char *name, uint64_t bytes,
                                    peer_fetch_fn *fn, void *arg)
{
    struct peer_fetch *f = scope_open(scope, sizeof(*f), NULL);
    const struct http_call_events events = {
        .on_data = on_fetch_data, .on_done = on_fetch_done, .arg = f, .scope = scope_of(f)
    };
    struct http_target to;

    *f = (struct peer_fetch){ .left = bytes, .dirfd = dirfd, .fn = fn, .arg = arg };
    REQUIRE(bytes != 0 && str_copy(f->name, sizeof(f->name), str_of(name)) == 0);
    if (scope_ended(scope) || !peer_find_address(n, str_of(peer), &to)) {
        scope_defer_post(scope_of(f), &f->unreachable, fail_unreachable_fetch, f);
        return f;
    }
    start_file_receiver(n, f);
    f->http = http_call_new(n->cluster->streams, &to, "GET", target, bytes, &events);
    peer_add_node_header(n, f->http);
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

    if (!peer_find_address(n, str_of(peer), &to)) {
        (void)fd_close(fd);
        return NULL;
    }
    struct http_call *call =
        http_call_new(n->cluster->streams, &to, "PUT", target, PUT_ANSWER_MAX, events);
    peer_add_node_header(n, call);
    http_call_header(call, "Content-Type", "application/octet-stream");
    http_call_body_file(call, fd, 0, bytes);
    http_call_send(call);
    return call;
}

/* ---- start and end ---- */

void peer_start_http_clients(struct node *n)
{
    const struct http_client_options calls = { .idle_max = IDLE_MAX, .idle_timeout_ms = IDLE_MS };
    const struct http_client_options streams = { .per_host_max = STREAMS_PER_HOST };
    n->cluster->http = http_client_start(n->loop, &calls);

    n->cluster->streams = http_client_start(n->loop, &streams);
}
