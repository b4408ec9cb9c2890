/* Call-backs out: sending. */
#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>

#include "agent/triggers/uv_callbacks_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { LOOK_MS = 60 * 1000 }; /* the longest wait of the timer: the wall clock may be set */

/* A host has room again: the next delivery to it may go. */
static void unblock(struct callbacks *c, uint64_t place)
{
    LIST_EACH (l, &c->blocked) {
        struct callbacks_delivery *d = LIST_ITEM(l, struct callbacks_delivery, link);
        if (d->place == place) {
            callbacks_delivery_wait(c, d, d->due_us);
            return;
        }
    }
}

static void judged(struct callbacks *c, struct callbacks_delivery *d,
                   const struct callbacks_flight *f, bool final)
{
    enum trigger_callback_verdict verdict = trigger_callback_judge(f->status);
    uint64_t wait_ms = 0;

    if (verdict == TRIGGER_CALLBACK_DELIVERED) {
        d->detail[0] = '\0';
        callbacks_off_free(c, callbacks_off_find(c, d->job, d->url));
        callbacks_delivery_over(c, d, CALLBACKS_DELIVERY_DELIVERED);
    } else if (verdict == TRIGGER_CALLBACK_GONE) {
        callbacks_off_set(c, d);
        callbacks_delivery_over(c, d, CALLBACKS_DELIVERY_GONE);
        log_warn("call-back %s: %s answers 410: it is told of no more runs of '%s' until the job "
                 "is applied anew",
                 d->id, d->url, d->job);
    } else if (final ||
               !trigger_callback_next(d->tries, sys_random_u64(), f->retry_after_s, &wait_ms)) {
        callbacks_delivery_over(c, d, CALLBACKS_DELIVERY_FAILED);
        log_warn("call-back %s to %s has failed: %s", d->id, d->url, d->detail);
    } else {
        callbacks_delivery_wait(c, d, sys_wall_us() + (int64_t)wait_ms * 1000);
    }
}

/* One try is over. detail: why it did not succeed. */
static void landed(struct callbacks_flight *f, bool final, const char *detail)
{
    struct callbacks *c = f->c;
    struct callbacks_delivery *d = f->d;

    d->tries++;
    d->status = f->status;
    c->answers_total[f->status >= 100 && f->status < 600 ? f->status / 100 : 0]++;
    (void)str_copy(d->detail, sizeof d->detail,
                   str_slice(str_of(detail), 0, CALLBACKS_DELIVERY_DETAIL_CAP - 1));
    judged(c, d, f, final);
    log_debug("call-back %s, try %u: %d %s", d->id, d->tries, d->status, d->detail);
    callbacks_delivery_dirty(c, d);
    d->flight = NULL;
    c->flying--;
    list_remove(&f->link);
    (void)scope_end(scope_of(f));
    unblock(c, d->place);
    callbacks_pump(c);
}

static void on_head(void *arg, struct http_call *call, const struct http1_head *head)
{
    struct callbacks_flight *f = arg;

    f->status = head->status;
    f->retry_after_s =
        (http1_retry_after_ms(http1_header(head, "Retry-After"), sys_wall_us()) + 999) / 1000;
}

static void on_done(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct callbacks_flight *f = arg;
    char detail[CALLBACKS_DELIVERY_DETAIL_CAP];

    f->status = status; /* of an answer that is too long, too */
    if (f->status >= 300 && f->status < 400) {
        (void)snprintf(detail, sizeof detail, "it answered %d: redirects are not followed",
                       f->status);
    } else if (f->status != 0) {
        (void)snprintf(detail, sizeof detail, "it answered %d", f->status);
    } else if (rc == -EPERM) {
        (void)snprintf(detail, sizeof detail,
                       "'%.100s' has no public address (callbacks.allow_private)", f->url.host);
    } else {
        (void)snprintf(detail, sizeof detail, "%s", why != NULL ? why : err_name(rc));
    }
    /* An address that is closed stays closed: no schedule changes that. */
    landed(f, f->status == 0 && rc == -EPERM, detail);
}

/* What OpenFaaS' receivers read, and the run's trace. */
static void headers_of_run(const struct callbacks_flight *f, struct http_call *call)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct run_trace trace;
    struct run run;
    uint64_t us;

    http_call_headerf(call, "X-Call-Id", "%.26s", f->d->id);
    http_call_header(call, "X-Function-Status",
                     strcmp(f->d->type, "agent.run.succeeded") == 0 ? "200" : "500");
    if (json_parse(f->read->body.data, f->read->body.len, NULL, &doc, NULL) != 0 ||
        run_from_json(json_get(json_root(doc), "data"), &run, NULL) != 0) {
        return;
    }
    if (run_time_us(&run, &us)) {
        http_call_headerf(call, "X-Duration-Seconds", "%.6f", (double)us / 1e6);
    }
    run_trace_of(&run, &trace);
    if (trace.parent[0] != '\0') {
        http_call_header(call, "traceparent", trace.parent);
    }
    if (trace.state[0] != '\0') {
        http_call_header(call, "tracestate", trace.state);
    }
}

static int sign(struct callbacks_flight *f, int64_t now_s, struct buf *out, struct err *e)
{
    AUTO_BUF struct buf secret = BUF_INIT(CLUSTER_SECRET_MAX);
    int rc;

    if (f->d->secret[0] == '\0') {
        return 0;
    }
    rc = cluster_secret_get(f->c->node, str_of(f->d->secret), &secret, e);
    rc = rc == 0 ? trigger_callback_sign(buf_str(&secret), str_of(f->d->id), now_s,
                                         buf_str(&f->read->body), out, e)
                 : rc;
    if (secret.data != NULL) {
        mem_wipe(secret.data, secret.cap);
    }
    return rc;
}

/* Its body is at hand: sent, or the try is over. */
static void flight_go(void *arg)
{
    struct callbacks_flight *f = arg;
    struct callbacks *c = f->c;
    struct http_call_events events = {
        .on_head = on_head, .on_done = on_done, .arg = f, .scope = scope_of(f)
    };
    struct http_target to = { .host = f->url.host, .port = f->url.port };
    AUTO_BUF struct buf signature = BUF_INIT(4096);
    char target[TRIGGER_URL_MAX + 2];
    struct err e = { 0 };
    int64_t now_s = sys_wall_us() / 1000000;
    int rc = f->read->rc;

    if (f->url.tls && c->tls == NULL) {
        rc = err_say(&e, -ENOENT, "no authorities for https: %s", err_text(&c->tls_error));
    }
    rc = rc == 0 ? sign(f, now_s, &signature, &e) : rc;
    if (rc != 0) {
        landed(f, false, e.code != 0 ? err_text(&e) : err_name(rc));
        return;
    }
    (void)snprintf(target, sizeof target, "%s%.*s",
                   f->url.target.n == 0 || f->url.target.p[0] != '/' ? "/" : "",
                   STR_ARG(f->url.target));
    to.tls = f->url.tls ? c->tls : NULL;
    struct http_call *call =
        http_call_new(c->http, &to, "POST", target, CALLBACKS_ANSWER_MAX, &events);
    if (call == NULL) {
        base_out_of_memory("a call-back");
    }
    http_call_header(call, "Content-Type", "application/cloudevents+json");
    http_call_header(call, "Idempotency-Key", f->d->id);
    http_call_header(call, "webhook-id", f->d->id);
    http_call_headerf(call, "webhook-timestamp", "%lld", (long long)now_s);
    if (signature.len != 0) {
        http_call_header(call, "webhook-signature", buf_cstr(&signature));
    }
    headers_of_run(f, call);
    http_call_body(call, f->read->body.data, f->read->body.len);
    http_call_deadline(call, c->node->settings.callbacks.timeout_ms);
    http_call_send(call);
}

static unsigned flying_to(const struct callbacks *c, uint64_t place)
{
    unsigned n = 0;

    LIST_EACH (l, &c->flights) {
        n += LIST_ITEM(l, struct callbacks_flight, link)->d->place == place;
    }
    return n;
}

static void flight_begin(struct callbacks *c, struct callbacks_delivery *d)
{
    struct callbacks_flight *f = base_open(&c->node->scope, sizeof *f, NULL);

    f->c = c;
    f->d = d;
    d->flight = f;
    list_push_back(&c->flights, &f->link);
    c->flying++;
    callbacks_flight_read(f, flight_go);
}

static void timer_set(struct callbacks *c, int64_t now_us)
{
    const struct heap_node *first = heap_min(&c->due);
    uint64_t now = loop_now_ms(c->node->loop);
    uint64_t ms = LOOK_MS;

    if (first != NULL && c->flying < CALLBACKS_FLYING) {
        int64_t left = (int64_t)first->key - now_us;
        ms = left <= 0 ? 0 : left / 1000 + 1 < LOOK_MS ? (uint64_t)left / 1000 + 1 : LOOK_MS;
    }
    if (c->again_ms != 0) {
        uint64_t left = c->again_ms > now ? c->again_ms - now : 0;
        ms = left < ms ? left : ms;
    }
    scope_timer_start(&c->node->scope, &c->timer, ms, 0, callbacks_on_timer, c);
}

/* Later than any wait is long: the clock has been set back since. */
static bool is_due(int64_t due_us, int64_t now_us)
{
    return due_us <= now_us || due_us - now_us > INT64_C(2) * TRIGGER_CALLBACK_WAIT_MAX_S * 1000000;
}

/* Sends what is due, as far as there is room. */
void callbacks_pump(struct callbacks *c)
{
    int64_t now_us = sys_wall_us();

    while (c->flying < CALLBACKS_FLYING) {
        struct heap_node *first = heap_min(&c->due);
        if (first == NULL || !is_due((int64_t)first->key, now_us)) {
            break;
        }
        struct callbacks_delivery *d = CONTAINER_OF(first, struct callbacks_delivery, due);
        heap_remove(&c->due, first);
        if (flying_to(c, d->place) >= CALLBACKS_TO_ONE) {
            list_push_back(&c->blocked, &d->link);
        } else {
            flight_begin(c, d);
        }
    }
    callbacks_save(c);
    timer_set(c, now_us);
}

void callbacks_on_timer(void *arg)
{
    struct callbacks *c = arg;

    callbacks_deliveries_retain(c);
    callbacks_pump(c);
}

bool callbacks_may_connect(void *arg, const struct sockaddr *to)
{
    const struct node *n = arg;
    const struct sockaddr_in *four = (const struct sockaddr_in *)(const void *)to;
    const struct sockaddr_in6 *six = (const struct sockaddr_in6 *)(const void *)to;

    if (n->settings.callbacks.allow_private) {
        return true;
    }
    return to->sa_family == AF_INET6
               ? trigger_callback_public(EGRESS_IP6, six->sin6_addr.s6_addr)
               : trigger_callback_public(EGRESS_IP4, (const uint8_t *)&four->sin_addr.s_addr);
}
