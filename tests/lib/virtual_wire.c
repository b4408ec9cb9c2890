/*
 * HTTP between nodes (common/loop/http_client.h), as agent/api/uv_api_peer.c serves it.
 *
 *   call ─ delay ─┬─ refused: no process          ┌─ answer ─ delay ─> on_data, on_done
 *                 ├─ broken off                   ├─ broken off: it was heard all the same
 *                 ├─ cut off: tried again, as TCP │
 *                 └─ node_peer_…() ───────────────┴─ cut off: tried again
 *
 * A caller that gives up does not take back what it has sent. Calls to VIRTUAL_RECEIVER travel in
 * the same way, and arrive at virtual_receive().
 */
#include "common/loop/http_client.h"

#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/base/uv_bodies.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "tests/lib/virtual.h"

#pragma GCC diagnostic ignored "-Wunused-parameter" /* a fake need not know it all */

enum {
    AGAIN_US = 200000,         /* TCP sends again what was not acknowledged */
    GIVE_UP_US = 20 * 1000000, /* and gives up what nobody waits for any more */
    PATIENCE_MS = 30000,
    BODY_MAX = 64 * 1024 * 1024,
    ROUTES_MAX = 64,
};

struct virtual_network virtual_network = { .delay_max_us = 1000 };
struct virtual_wire_counts virtual_wire_counts;
struct virtual_host *virtual_hosts;
uint32_t virtual_hosts_len;
void (*virtual_sent)(const struct virtual_host *from, const struct virtual_host *to,
                     const char *target, struct str body);
int (*virtual_receive)(const char *webhook_id, struct str body);

static struct virtual_host receiver = { .i = UINT32_MAX - 1, .name = "receiver" };

struct http_client {
    struct virtual_host *host;
    struct list calls;
    struct virtual_event close;
    void (*on_closed)(void *arg);
    void *arg;
};

/* What is on its way, there and back. It may outlive its call. */
struct exchange {
    struct list link; /* virtual_host.asked while the other side works on it */
    struct virtual_event ev;
    struct http_call *call; /* NULL: nobody waits for it any more */
    struct virtual_host *from, *to;
    bool post, get;
    char target[192];
    char webhook_id[64];
    struct buf body, answer;
    int status, rc;
    uint64_t until_us;
    bool loses_answer;
};

struct http_call {
    struct list link;
    struct http_client *client;
    struct http_call_events events;
    struct scope_hook hook;
    struct virtual_event due;
    struct exchange *x;
};

bool virtual_reaches(const struct virtual_host *from, const struct virtual_host *to)
{
    return from->group == to->group && from->cut_to != to->i + 1 && !from->off && !to->off;
}

bool virtual_blocks(const struct virtual_host *from, const struct virtual_host *to,
                    enum virtual_port port)
{
    const struct virtual_firewall *near = &from->firewall;
    const struct virtual_firewall *far = &to->firewall;

    return ((near->out & port) != 0 && (near->peer == NULL || near->peer == to)) ||
           ((far->in & port) != 0 && (far->peer == NULL || far->peer == from));
}

uint64_t virtual_delay_us(void)
{
    uint64_t us = virtual_between(50, virtual_network.delay_max_us);

    return virtual_chance(virtual_network.late_permille) ? us + virtual_between(1000, 3000000) : us;
}

/* ---- traffic by route ---- */

static struct route_traffic {
    char route[32];
    struct virtual_traffic sum;
} traffic[ROUTES_MAX];
static size_t traffic_len;

static void count_traffic(const struct exchange *x, uint64_t requests, uint64_t bytes)
{
    struct str rest = str_slice(str_of(x->target), strlen("/v1/peer/"), SIZE_MAX);
    struct str route;
    size_t at = 0;

    if (x->to == &receiver || !str_split(&rest, '/', &route)) {
        return;
    }
    while (at < traffic_len && !str_eqs(route, traffic[at].route)) {
        at++;
    }
    if (at == traffic_len) {
        INSIST(traffic_len++ < ROUTES_MAX);
        traffic[at] = (struct route_traffic){ .route = "" };
        INSIST(str_copy(traffic[at].route, sizeof traffic[at].route, route) == 0);
    }
    traffic[at].sum.requests += requests;
    traffic[at].sum.bytes += bytes;
}

struct virtual_traffic virtual_get_traffic(const char *route)
{
    struct virtual_traffic sum = { 0, 0 };

    for (size_t i = 0; i < traffic_len; i++) {
        if (route == NULL || strcmp(route, traffic[i].route) == 0) {
            sum.requests += traffic[i].sum.requests;
            sum.bytes += traffic[i].sum.bytes;
        }
    }
    return sum;
}

void virtual_reset_traffic(void)
{
    traffic_len = 0;
}

/* ---- the caller's side ---- */

static void exchange_free(struct exchange *x)
{
    virtual_cancel(&x->ev);
    list_remove(&x->link);
    buf_release(&x->body);
    buf_release(&x->answer);
    mem_free(x);
}

/* Whoever works on an answer hears that the connection is gone, unless it cannot. */
static void hang_up(struct exchange *x)
{
    if (!list_empty(&x->link) && virtual_reaches(x->from, x->to)) {
        query_forget(x->to->node, x);
        exchange_free(x);
    }
}

static void call_free(struct http_call *call)
{
    scope_hook_remove(&call->hook);
    virtual_cancel(&call->due);
    list_remove(&call->link);
    call->x->call = NULL;
    mem_free(call);
}

static void call_over(struct http_call *call, int rc, int status)
{
    const struct http_call_events ev = call->events;

    scope_hook_remove(&call->hook);
    if (ev.on_data != NULL && rc == 0 && call->x->answer.len != 0) {
        ev.on_data(ev.arg, call, buf_str(&call->x->answer));
    }
    call->x->call = NULL;
    list_remove(&call->link);
    virtual_cancel(&call->due);
    if (ev.on_done != NULL && (ev.scope == NULL || !scope_ended(ev.scope))) {
        ev.on_done(ev.arg, call, rc, status, rc != 0 ? err_name(rc) : NULL);
    }
    mem_free(call);
}

static void call_late(struct virtual_event *ev)
{
    struct http_call *call = CONTAINER_OF(ev, struct http_call, due);
    struct exchange *x = call->x;

    virtual_wire_counts.silent++;
    call_over(call, -ETIMEDOUT, 0);
    hang_up(x);
}

static void comes_back(struct virtual_event *ev)
{
    struct exchange *x = CONTAINER_OF(ev, struct exchange, ev);

    if (x->call != NULL) {
        call_over(x->call, x->rc, x->status);
    }
    exchange_free(x);
}

/* ---- on the way ---- */

/* False: the other end is cut off, and it is tried again for a while. A sender that has lost power
 * does not try again after its boot. */
static bool gets_through(struct exchange *x, const struct virtual_host *from,
                         const struct virtual_host *to, void (*again)(struct virtual_event *ev))
{
    if (virtual_reaches(from, to)) {
        return true;
    }
    if (x->call == NULL && (from->off || virtual_now_us() > x->until_us)) {
        exchange_free(x);
    } else {
        virtual_in(&x->ev, NULL, AGAIN_US, again);
    }
    return false;
}

static void goes_back(struct virtual_event *ev)
{
    struct exchange *x = CONTAINER_OF(ev, struct exchange, ev);

    if (gets_through(x, x->to, x->from, goes_back)) {
        virtual_in(&x->ev, x->from, 0, comes_back);
    }
}

static void reply(struct exchange *x, int rc, int status)
{
    list_remove(&x->link);
    count_traffic(x, 0, x->answer.len);
    x->rc = rc;
    x->status = status;
    virtual_in(&x->ev, NULL, virtual_delay_us(), goes_back);
}

static void answered(void *arg, const struct answer_error *error, struct str text)
{
    struct exchange *x = arg;

    (void)buf_addstr(&x->answer, error != NULL ? str_of(error->detail) : text);
    if (x->loses_answer || virtual_chance(virtual_network.reset_permille)) {
        virtual_wire_counts.broken++;
        reply(x, -ECONNRESET, 0);
    } else {
        reply(x, 0, error != NULL ? answer_code_status(error->code) : 200);
    }
}

void virtual_wire_hang_up(struct virtual_host *h)
{
    while (!list_empty(&h->asked)) {
        struct exchange *x = LIST_ITEM(h->asked.next, struct exchange, link);
        query_forget(h->node, x);
        reply(x, -ECONNRESET, 0);
    }
}

/* ---- the other side ---- */

static void ask(struct exchange *x, struct str what)
{
    static const char *const words[] = {
        [NODE_ASK_OFFER] = "offer",
        [NODE_ASK_CANCEL] = "cancel",
        [NODE_ASK_CHECK] = "check",
        [NODE_ASK_STARTED] = "started",
        [NODE_ASK_END] = "end",
        [NODE_ASK_PROBE] = "probe",
        [NODE_ASK_REPLICATE] = "replicate",
        [NODE_ASK_COPIES] = "copies",
        [NODE_ASK_WHERE] = "where",
        [NODE_ASK_RESULTS] = "results",
        [NODE_ASK_ADOPT] = "adopt",
        [NODE_ASK_LACKING] = "lacking",
        [NODE_ASK_JOB_LOCK] = "job-lock",
        [NODE_ASK_WORK] = "work",
        [NODE_ASK_RECHECK] = "recheck",
        [NODE_ASK_EVICTED] = "evicted",
        [NODE_ASK_CLAIM] = "claim",
        [NODE_ASK_LEASE] = "lease",
        [NODE_ASK_ROOM] = "room",
        [NODE_ASK_HOLD] = "hold",
        [NODE_ASK_LINK] = "link",
        [NODE_ASK_STEPS] = "steps",
        [NODE_ASK_PIPELINE] = "pipeline",
    };

    list_push_back(&x->to->asked, &x->link);
    for (size_t i = 0; i < ARRAY_LEN(words); i++) {
        if (str_eqs(what, words[i])) {
            node_peer_asks(x->to->node, (enum node_ask)i, str_of(x->from->name), buf_str(&x->body),
                           answered, x);
            return;
        }
    }
    INSIST(false);
}

/* Opens payload/ID or stdout/ID?attempt=N&bytes=N. */
static int open_file(const struct exchange *x, struct str rest, uint64_t *ret_bytes)
{
    struct str kind;
    struct str piece;
    struct ulid id;
    uint64_t attempt = 0;

    INSIST(str_split(&rest, '/', &kind) && str_split(&rest, '?', &piece) &&
           ulid_parse(piece, &id) == 0);
    if (str_eqs(kind, "payload")) {
        return runs_open_payload_for_peer(x->to->node, str_of(x->from->name), id, ret_bytes);
    }
    INSIST(str_eqs(kind, "stdout") && str_split(&rest, '&', &piece) &&
           str_u64(str_slice(piece, strlen("attempt="), SIZE_MAX), &attempt) == 0 &&
           str_u64(str_slice(rest, strlen("bytes="), SIZE_MAX), ret_bytes) == 0);
    return bodies_open_stdout(&x->to->node->dirs, id, (uint32_t)attempt, *ret_bytes);
}

static void send_file(struct exchange *x, struct str rest)
{
    uint64_t bytes = 0;
    AUTO_FD int fd = open_file(x, rest, &bytes);
    void *at = fd >= 0 ? buf_reserve(&x->answer, bytes) : NULL;
    if (at != NULL) {
        INSIST(sys_pread_full(fd, at, bytes, 0) == (ssize_t)bytes);
        buf_grow(&x->answer, bytes);
    }
    reply(x, 0, at != NULL ? 200 : 404);
}

/* A file for the other side: ID?attempt=N&file=NAME. */
static void put(struct exchange *x, struct str rest, bool copy)
{
    static unsigned number;
    struct node *n = x->to->node;
    struct str from = str_of(x->from->name);
    struct answer_error error;
    struct ulid id;
    struct str piece;
    char name[32];
    uint64_t attempt = 0;
    int rc = -EIO;

    INSIST(str_split(&rest, '?', &piece) && ulid_parse(piece, &id) == 0);
    INSIST(str_split(&rest, '&', &piece) && str_u64(str_slice(piece, 8, SIZE_MAX), &attempt) == 0);
    struct str file = str_slice(rest, 5, SIZE_MAX);
    enum answer_code may =
        copy ? runs_check_replica_upload(n, file, x->body.len, &error)
             : runs_check_output_upload(n, from, id, (uint32_t)attempt, file, x->body.len, &error);
    if (may == ANSWER_OK) {
        (void)snprintf(name, sizeof name, "put-%u", number++);
        AUTO_FD int fd = openat(n->dirs.spool, name, O_WRONLY | O_CREAT | O_CLOEXEC, 0444);
        INSIST(fd >= 0 && sys_write_full(fd, x->body.data, x->body.len) == 0);
        rc = copy ? runs_store_replica_file(n, id, (uint32_t)attempt, file, name)
                  : runs_store_output_upload(n, from, id, (uint32_t)attempt, file, name);
    }
    log_debug("%s of %zu bytes: %s, %s", x->target, x->body.len, answer_code_name(may),
              err_name(rc));
    reply(x, 0,
          may != ANSWER_OK ? answer_code_status(may)
          : rc == 0        ? 200
          : rc == -ESTALE  ? 409
                           : 500);
}

static void arrives(struct virtual_event *ev)
{
    struct exchange *x = CONTAINER_OF(ev, struct exchange, ev);
    struct str rest = str_slice(str_of(x->target), strlen("/v1/peer/"), SIZE_MAX);
    uint64_t now = virtual_now_us();

    if (x->to->node == NULL || x->to->node->closing) { /* its port is closed first */
        virtual_wire_counts.refused++;
        reply(x, -ECONNREFUSED, 0);
        return;
    }
    virtual_trace_add(&now, sizeof now);
    virtual_trace_add(&x->to->i, sizeof x->to->i);
    virtual_trace_add(x->target, strlen(x->target));
    virtual_trace_add(x->body.data, x->body.len);
    if (x->post) {
        ask(x, rest);
    } else if (x->get) {
        send_file(x, rest);
    } else {
        bool copy = str_starts(rest, "copy/");
        put(x, str_slice(rest, copy ? 5 : strlen("output/"), SIZE_MAX), copy);
    }
}

static enum virtual_fate find_fate(const struct exchange *x)
{
    if (x->to != &receiver && virtual_blocks(x->from, x->to, VIRTUAL_API)) {
        return VIRTUAL_HELD;
    }
    return virtual_network.fate != NULL ? virtual_network.fate(x->from, x->to, x->target)
                                        : VIRTUAL_DELIVERED;
}

static void travels(struct virtual_event *ev)
{
    struct exchange *x = CONTAINER_OF(ev, struct exchange, ev);

    if (!gets_through(x, x->from, x->to, travels)) {
        return;
    }
    const enum virtual_fate fate = find_fate(x);
    if (fate == VIRTUAL_HELD && x->call == NULL) {
        exchange_free(x);
    } else if (fate == VIRTUAL_HELD) {
        virtual_in(&x->ev, NULL, AGAIN_US, travels);
    } else if (fate == VIRTUAL_TLS_REFUSED) {
        reply(x, -EACCES, 0);
    } else if (fate == VIRTUAL_RESET || virtual_chance(virtual_network.reset_permille)) {
        virtual_wire_counts.broken++;
        reply(x, -ECONNRESET, 0);
    } else if (x->to == &receiver) {
        const int status = virtual_receive(x->webhook_id, buf_str(&x->body));
        reply(x, status < 0 ? status : 0, status < 0 ? 0 : status);
    } else {
        x->loses_answer = fate == VIRTUAL_ANSWER_LOST;
        virtual_in(&x->ev, x->to, 0, arrives);
    }
}

/* ---- the header's functions ---- */

struct http_client *http_client_start(struct loop *loop, const struct http_client_options *opt)
{
    struct http_client *c = mem_zalloc(sizeof *c);

    INSIST(c != NULL);
    c->host = virtual_host_of(loop);
    list_init(&c->calls);
    return c;
}

static void client_closes(struct virtual_event *ev)
{
    struct http_client *c = CONTAINER_OF(ev, struct http_client, close);
    void (*fn)(void *arg) = c->on_closed;
    void *arg = c->arg;

    while (!list_empty(&c->calls)) {
        call_over(LIST_ITEM(c->calls.next, struct http_call, link), -ECANCELED, 0);
    }
    mem_free(c);
    fn(arg);
}

void http_client_close(struct http_client *c, void (*on_closed)(void *arg), void *arg)
{
    c->on_closed = on_closed;
    c->arg = arg;
    virtual_in(&c->close, c->host, 10, client_closes);
}

/* Nodes are at 10.0.A.B, where 256 * A + B is their number. Anybody else is not there. */
static struct virtual_host *host_at(const char *address)
{
    struct str rest = str_of(address);
    struct str piece;
    uint64_t at = 0;

    if (str_eqs(rest, VIRTUAL_RECEIVER)) {
        return &receiver;
    }
    while (str_split(&rest, '.', &piece)) {
        uint64_t v = 0;
        (void)str_u64(piece, &v);
        at = (at << 8 | v) & 0xffff;
    }
    return at < virtual_hosts_len ? &virtual_hosts[at] : NULL;
}

static void call_scope_ended(void *call)
{
    (void)http_call_cancel(call);
}

struct http_call *http_call_new(struct http_client *c, const struct http_target *to,
                                const char *method, const char *target, uint64_t body_max,
                                const struct http_call_events *ev)
{
    struct http_call *call = mem_zalloc(sizeof *call);
    struct exchange *x = mem_zalloc(sizeof *x);

    INSIST(call != NULL && x != NULL);
    *call = (struct http_call){ .client = c, .events = *ev, .x = x };
    list_push_back(&c->calls, &call->link);
    *x = (struct exchange){ .call = call,
                            .from = c->host,
                            .to = host_at(to->host),
                            .post = strcmp(method, "POST") == 0,
                            .get = strcmp(method, "GET") == 0 };
    INSIST(x->to != NULL && str_copy(x->target, sizeof x->target, str_of(target)) == 0);
    list_init(&x->link);
    buf_init(&x->body, BODY_MAX);
    buf_init(&x->answer, body_max);
    if (ev->scope != NULL) {
        scope_hook_add(ev->scope, &call->hook, call_scope_ended, call);
    }
    return call;
}

void http_call_header(struct http_call *call, const char *name, const char *value)
{
    if (strcmp(name, "webhook-id") == 0) {
        INSIST(str_copy(call->x->webhook_id, sizeof call->x->webhook_id, str_of(value)) == 0);
    }
}

void http_call_headerf(struct http_call *call, const char *name, const char *fmt, ...)
{
}

void http_call_body(struct http_call *call, const void *p, size_t n)
{
    INSIST(buf_add(&call->x->body, p, n) == 0);
}

void http_call_body_file(struct http_call *call, int fd, uint64_t offset, uint64_t n)
{
    void *at = buf_reserve(&call->x->body, n);

    INSIST(at != NULL && sys_pread_full(fd, at, n, offset) == (ssize_t)n);
    buf_grow(&call->x->body, n);
    (void)fd_close(fd);
}

void http_call_deadline(struct http_call *call, uint64_t ms)
{
    virtual_in(&call->due, call->client->host, ms * 1000, call_late);
}

void http_call_send(struct http_call *call)
{
    struct exchange *x = call->x;

    if (call->due.fn == NULL) {
        http_call_deadline(call, PATIENCE_MS);
    }
    virtual_wire_counts.calls++;
    count_traffic(x, 1, x->body.len);
    if (virtual_sent != NULL) {
        virtual_sent(x->from, x->to, x->target, buf_str(&x->body));
    }
    x->until_us = virtual_now_us() + GIVE_UP_US;
    virtual_in(&x->ev, NULL, virtual_delay_us(), travels);
}

void http_call_pause(struct http_call *call)
{
}

void http_call_resume(struct http_call *call)
{
}

struct http_call *http_call_cancel(struct http_call *call)
{
    if (call != NULL) {
        struct exchange *x = call->x;
        bool sent = x->ev.fn != NULL;
        call_free(call);
        if (!sent) {
            exchange_free(x);
        } else {
            hang_up(x);
        }
    }
    return NULL;
}
