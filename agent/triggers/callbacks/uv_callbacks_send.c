/* Outgoing call-backs: sending the requests. */
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>

#include "agent/base/event.h"
#include "agent/cluster/uv_fitness.h"
#include "agent/triggers/callbacks/uv_callbacks_internal.h"
#include "agent/triggers/chat.h"
#include "agent/triggers/cloudevent.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    TICK_MS = 60 * 1000, /* the timer's longest wait, because the wall clock may jump */
    RATE_LIMITED_MAX_S = 3600,
};

static void send_due_deliveries(struct callbacks *c);

static uint64_t compute_age_s(const struct callbacks_delivery *d)
{
    const int64_t age_us = sys_wall_us() - d->entry.ended_us;

    return age_us > 0 ? (uint64_t)age_us / 1000000 : 0;
}

/* Has a chat's rate limit refused a recent message? That uses up no try but the first. */
static bool is_rate_limited(const struct callbacks_delivery *d, int status)
{
    return d->is_chat && status == 429 && compute_age_s(d) < RATE_LIMITED_MAX_S;
}

static void apply_response_status(struct callbacks *c, struct callbacks_delivery *d,
                                  const struct callbacks_request *f, bool final)
{
    enum trigger_callback_verdict verdict = trigger_callback_classify_status(f->status);
    uint64_t wait_ms = 0;

    if (verdict == TRIGGER_CALLBACK_DELIVERED) {
        d->detail[0] = '\0';
        callbacks_free_disabled_receiver(c, callbacks_find_disabled_receiver(c, d->job, d->url));
        callbacks_delivery_finish(c, d, RUN_OUTBOX_DELIVERED);
    } else if (verdict == TRIGGER_CALLBACK_GONE && f->to.url_secret[0] == '\0') {
        callbacks_disable_receiver(c, d);
        callbacks_delivery_finish(c, d, RUN_OUTBOX_GONE);
        log_warn("call-back %s: %s answered HTTP 410 (Gone): it gets no more call-backs "
                 "of job '%s' until the job is applied again",
                 d->id, d->url, d->job);
    } else if (is_rate_limited(d, f->status)) {
        const uint64_t wait_s =
            trigger_chat_choose_retry_delay_s(compute_age_s(d), f->retry_after_s, sys_random_u64());
        callbacks_schedule_delivery(c, d, sys_wall_us() + (int64_t)wait_s * 1000000);
    } else if (final || verdict == TRIGGER_CALLBACK_GONE ||
               !trigger_callback_get_retry_delay(d->entry.tries, sys_random_u64(), f->retry_after_s,
                                                 &wait_ms)) {
        callbacks_delivery_finish(c, d, RUN_OUTBOX_FAILED);
        log_warn("call-back %s to %s has failed: %s", d->id, d->url, d->detail);
    } else {
        callbacks_schedule_delivery(c, d, sys_wall_us() + (int64_t)wait_ms * 1000);
    }
}

static void request_end(struct callbacks_request *f)
{
    f->d->flight = NULL;
    share_give(&f->d->flying);
    list_remove(&f->link);
    (void)scope_end(scope_of(f));
    f->c->may_unblock = true;
}

void callbacks_drop_run_deliveries(struct node *n, struct ulid run)
{
    struct callbacks *c = n->callbacks;
    struct callbacks_delivery *d;

    while ((d = map_get(&c->runs, ulid_key(&run))) != NULL) {
        if (d->flight != NULL) {
            request_end(d->flight);
        }
        callbacks_delivery_free(d);
        callbacks_schedule_sending(c);
    }
}

/* Finishes one try. final: do not retry. detail: why the try failed. */
static void finish_delivery_attempt(struct callbacks_request *f, bool final, const char *detail)
{
    struct callbacks *c = f->c;
    struct callbacks_delivery *d = f->d;

    if (d == NULL) {
        const bool is_delivered =
            trigger_callback_classify_status(f->status) == TRIGGER_CALLBACK_DELIVERED;
        (void)scope_end(scope_of(f));
        f->fn(f->arg, is_delivered ? "" : detail,
              f->status == 429
                  ? trigger_chat_choose_retry_delay_s(0, f->retry_after_s, sys_random_u64())
                  : f->retry_after_s);
        return;
    }
    if (d->entry.tries == 0 || !is_rate_limited(d, f->status)) {
        d->entry.tries++;
    }
    d->entry.status = (uint16_t)f->status;
    c->answers_total[f->status >= 100 && f->status < 600 ? f->status / 100 : 0]++;
    (void)str_copy(d->detail, sizeof d->detail,
                   str_slice(str_of(detail), 0, CALLBACKS_DELIVERY_DETAIL_CAP - 1));
    apply_response_status(c, d, f, final);
    log_debug("call-back %s, try %u: %d %s", d->id, d->entry.tries, d->entry.status, d->detail);
    callbacks_delivery_save(d);
    request_end(f);
    send_due_deliveries(c);
}

static void on_response_head(void *arg, struct http_call *call, const struct http1_head *head)
{
    struct callbacks_request *f = arg;

    f->status = head->status;
    f->retry_after_s =
        (http1_retry_after_ms(http1_header(head, "Retry-After"), sys_wall_us()) + 999) / 1000;
}

static void on_request_done(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct callbacks_request *f = arg;
    char detail[CALLBACKS_DELIVERY_DETAIL_CAP];

    f->status = status; /* set even if the response was too long */
    if (f->status >= 300 && f->status < 400) {
        (void)snprintf(detail, sizeof detail, "it answered %d: redirects are not followed",
                       f->status);
    } else if (f->status != 0) {
        (void)snprintf(detail, sizeof detail, "it answered %d", f->status);
    } else if (f->to.url_secret[0] != '\0' && str_starts(str_of(why), "TLS")) {
        (void)snprintf(detail, sizeof detail,
                       "TLS failed: check its certificate (callbacks.ca_file)");
    } else if (f->to.url_secret[0] != '\0') { /* `why` may name the host */
        (void)snprintf(detail, sizeof detail, "no answer came: %s",
                       rc == -EPERM ? "it has no public address (callbacks.allow_private)"
                                    : err_name(rc));
    } else if (rc == -EPERM) {
        (void)snprintf(detail, sizeof detail,
                       "'%.100s' has no public address (callbacks.allow_private)", f->url.host);
    } else {
        (void)snprintf(detail, sizeof detail, "%s", why != NULL ? why : err_name(rc));
    }
    /* A forbidden address (-EPERM) is final, because retrying would not help. */
    finish_delivery_attempt(f, f->status == 0 && rc == -EPERM, detail);
}

/* Adds the headers that receivers written for OpenFaaS expect, and the run's trace context. */
static void add_run_headers(const struct callbacks_request *f, struct http_call *call)
{
    const struct run *run = &f->body->run;
    struct run_trace trace;
    uint64_t us;

    http_call_headerf(call, "X-Call-Id", "%.26s", f->d->id);
    http_call_header(call, "X-Function-Status", run->state == RUN_SUCCEEDED ? "200" : "500");
    if (run_time_us(run, &us)) {
        http_call_headerf(call, "X-Duration-Seconds", "%.6f", (double)us / 1e6);
    }
    run_trace_of(run, &trace);
    if (trace.parent[0] != '\0') {
        http_call_header(call, "traceparent", trace.parent);
    }
    if (trace.state[0] != '\0') {
        http_call_header(call, "tracestate", trace.state);
    }
}

/* ntfy shows a body as it is, unless these headers select a member. Other services ignore them. */
static void add_chat_headers(struct http_call *call)
{
    http_call_header(call, "Content-Type", "application/json");
    http_call_header(call, "X-Template", "yes");
    http_call_header(call, "X-Message", "{{.text}}");
}

static int sign_request(struct callbacks_request *f, int64_t now_s, struct buf *out, struct err *e)
{
    AUTO_BUF struct buf secret = BUF_INIT(CLUSTER_SECRET_MAX);
    int rc;

    if (f->to.secret[0] == '\0') {
        return 0;
    }
    rc = cluster_secret_get(f->c->node, str_of(f->to.secret), &secret, e);
    rc = rc == 0 ? trigger_callback_sign(buf_str(&secret), str_of(f->body->id), now_s,
                                         buf_str(&f->body->text), out, e)
                 : rc;
    buf_wipe(&secret);
    return rc;
}

/* The body is ready: signs and sends the request, or ends the try if that is not possible. */
static void send_request(void *arg)
{
    struct callbacks_request *f = arg;
    struct callbacks *c = f->c;
    struct http_call_events events = {
        .on_head = on_response_head, .on_done = on_request_done, .arg = f, .scope = scope_of(f)
    };
    struct http_target to = { .host = f->url.host, .port = f->url.port };
    AUTO_BUF struct buf signature = BUF_INIT(4096);
    char target[TRIGGER_URL_MAX + 2];
    struct err e = { 0 };
    int64_t now_s = sys_wall_us() / 1000000;
    int rc = buf_error(&f->body->text);

    if (f->error.code != 0) {
        finish_delivery_attempt(f, f->error.code == -EPERM, err_text(&f->error));
        return;
    }
    if (f->url.tls && c->tls == NULL) {
        rc = err_say(&e, -ENOENT, "no CA certificates for https: %s", err_text(&c->tls_error));
    }
    rc = rc == 0 ? sign_request(f, now_s, &signature, &e) : rc;
    if (rc != 0) {
        finish_delivery_attempt(f, false, e.code != 0 ? err_text(&e) : err_name(rc));
        return;
    }
    (void)snprintf(target, sizeof target, "%s%.*s",
                   f->url.target.n == 0 || f->url.target.p[0] != '/' ? "/" : "",
                   STR_ARG(f->url.target));
    to.tls = f->url.tls ? c->tls : NULL;
    struct http_call *call =
        http_call_new(c->http, &to, "POST", target, CALLBACKS_ANSWER_MAX, &events);
    http_call_header(call, "Idempotency-Key", f->body->id);
    http_call_header(call, "webhook-id", f->body->id);
    http_call_headerf(call, "webhook-timestamp", "%lld", (long long)now_s);
    if (signature.len != 0) {
        http_call_header(call, "webhook-signature", buf_cstr(&signature));
    }
    if (f->to.is_chat) {
        add_chat_headers(call);
    } else {
        http_call_header(call, "Content-Type", "application/cloudevents+json");
        add_run_headers(f, call);
    }
    http_call_body(call, f->body->text.data, f->body->text.len);
    http_call_deadline(call, c->node->settings.callbacks.timeout_ms);
    http_call_send(call);
}

/* ---- the body ---- */

static void load_ca_in_thread(void *p)
{
    struct callbacks_trust *job = p;

    (void)tls_context_of_file(job->path, &job->tls, &job->error);
}

static void on_ca_loaded(void *arg)
{
    struct callbacks *c = arg;

    c->tls = TAKE(c->trust->tls);
    c->tls_error = c->trust->error;
}

/* Builds the body, a CloudEvent. Receivers identify an event by source and id, so the source is the
 * run's entry node, whichever node sends. */
static void build_body_in_thread(void *p)
{
    struct callbacks_body *job = p;
    char source[RUN_NODE_CAP + 16];
    char type[32];
    char id[ULID_TEXT_CAP];
    struct json_w w;
    const struct event_head head = { .id = job->id,
                                     .source = source,
                                     .type = type,
                                     .subject = id,
                                     .job = job->run.job,
                                     .time_us = job->run.ended_us };

    if (job->is_chat) {
        return; /* the job was queued only to wait for the CA certificates */
    }
    job->run.outbox.len = job->run.outbox.dropped = 0; /* every try has the same body */
    ulid_format(job->run.id, id);
    (void)snprintf(source, sizeof source, "/v1/nodes/%s", job->run.entry_node);
    (void)snprintf(type, sizeof type, "agent.run.%s",
                   run_state_name((enum run_state)job->run.state));
    json_w_init(&w, &job->text, false);
    event_open(&w, &head);
    run_to_json(&w, &job->run);
    json_w_end(&w);
}

static void free_request_body(void *p)
{
    buf_release(&((struct callbacks_body *)p)->text);
}

static void wipe_request_url(void *p)
{
    struct callbacks_request *f = p;

    mem_wipe(f->to.url, strlen(f->to.url));
}

/* Finds the URL, builds the body, and sends it. message: the text for a chat. */
static void prepare_request(struct callbacks_request *f, struct str message)
{
    struct callbacks *c = f->c;

    (void)callbacks_resolve_url(c->node, &f->to, &f->url, &f->error);
    buf_init(&f->body->text, CALLBACKS_BODY_MAX);
    f->body->is_chat = f->to.is_chat;
    if (f->to.is_chat) {
        trigger_chat_write_body(&f->body->text, f->url.target, message);
    }
    if (f->url.tls && c->tls == NULL && c->trust != NULL) {
        SCOPE_WORK_IN(&c->queue, &c->trust, load_ca_in_thread, on_ca_loaded, c);
    }
    SCOPE_WORK_IN(&c->queue, &f->body, build_body_in_thread, send_request, f);
}

void callbacks_send_chat(struct node *n, struct scope *scope, const struct trigger_callback *to,
                         struct str text, callbacks_sent_fn *fn, void *arg)
{
    struct callbacks_request *f = scope_open(scope, sizeof *f, wipe_request_url);

    *f = (struct callbacks_request){ .c = n->callbacks, .fn = fn, .arg = arg, .to = *to };
    f->body = scope_alloc(scope_of(f), sizeof *f->body, free_request_body);
    (void)snprintf(f->body->id, sizeof f->body->id, "%016llx",
                   (unsigned long long)sys_random_u64());
    prepare_request(f, text);
}

static void build_request_body(struct callbacks_request *f)
{
    AUTO_BUF struct buf message = BUF_INIT(TRIGGER_CHAT_TEXT_MAX);
    char dashboard[CALLBACKS_LINK_CAP];

    if (f->to.is_chat) {
        trigger_chat_describe_run(&message, &f->body->run,
                                  callbacks_format_dashboard_url(f->c->node, dashboard));
    }
    prepare_request(f, buf_str(&message));
}

/* Sets the body's run to the record of the earlier attempt that is being reported, and builds the
 * body. Earlier attempts are not replicated, so after a failover only the outbox entry says how
 * that attempt ended. */
static void on_attempts_read(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct callbacks_request *f = arg;
    const struct run_outbox_entry *entry = &f->d->entry;
    struct run *run = &f->body->run;

    if (run_is_ended(run)) {
        run_before_end(run);
    }
    run->attempt = entry->attempt;
    run->state = entry->end;
    run->ended_us = entry->ended_us;
    run->placed_us = run->preparing_us = run->started_us = 0;
    for (size_t i = 0; i < len; i++) {
        if (runs[i].attempt == entry->attempt) {
            *run = runs[i];
        }
    }
    build_request_body(f);
}

static void on_record_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct callbacks_request *f = arg;

    if (status == -ENOENT) {
        callbacks_drop_run_deliveries(f->c->node, f->d->run);
        return;
    }
    if (status != 0) {
        finish_delivery_attempt(f, false, "its run could not be read from the store");
        return;
    }
    f->body = scope_alloc(scope_of(f), sizeof *f->body, free_request_body);
    f->body->run = *run;
    (void)callbacks_format_webhook_id(f->d, f->body->id);
    if (run->attempt == f->d->entry.attempt) {
        build_request_body(f);
    } else { /* a user has retried the run since */
        job_store_attempts(f->c->node->store, scope_of(f), run->id, on_attempts_read, f);
    }
}

/* ---- due deliveries ---- */

static unsigned count_requests_to_host(const struct callbacks *c, uint64_t place)
{
    unsigned n = 0;

    LIST_EACH (l, &c->flights) {
        n += LIST_ITEM(l, struct callbacks_request, link)->d->place == place;
    }
    return n;
}

static void request_begin(struct callbacks *c, struct callbacks_delivery *d)
{
    struct callbacks_request *f = scope_open(&c->node->scope, sizeof *f, wipe_request_url);

    f->c = c;
    f->d = d;
    d->flight = f;
    list_push_back(&c->flights, &f->link);
    f->to.is_chat = d->is_chat;
    memcpy(f->to.secret, d->secret, sizeof f->to.secret);
    if (str_starts(str_of(d->url), CALLBACKS_SECRET_SCHEME)) {
        (void)str_copy(f->to.url_secret, sizeof f->to.url_secret,
                       str_of(d->url + strlen(CALLBACKS_SECRET_SCHEME)));
    } else {
        (void)str_copy(f->to.url, sizeof f->to.url, str_of(d->url));
    }
    job_store_get_record(c->node->store, scope_of(f), d->run, on_record_read, f);
}

/* Has the delivery's receiver answered 410 for this revision of the job, or for a later one? */
static bool is_receiver_disabled(const struct callbacks *c, const struct callbacks_delivery *d)
{
    const struct callbacks_off *o =
        d->entry.tries == 0 ? callbacks_find_disabled_receiver(c, d->job, d->url) : NULL;

    return o != NULL && o->revision >= d->revision;
}

static void on_delivery_timer(void *arg)
{
    callbacks_free_expired_deliveries(arg);
    send_due_deliveries(arg);
}

void callbacks_schedule_sending(struct callbacks *c)
{
    scope_timer_start(&c->node->scope, &c->timer, 0, 0, on_delivery_timer, c);
}

static void arm_delivery_timer(struct callbacks *c, int64_t now_us)
{
    const struct heap_node *first = heap_min(&c->due);
    uint64_t ms = TICK_MS;

    if (first != NULL && c->flying.used < CALLBACKS_FLYING) {
        int64_t left = (int64_t)first->key - now_us;
        ms = left <= 0 ? 0 : left / 1000 + 1 < TICK_MS ? (uint64_t)left / 1000 + 1 : TICK_MS;
    }
    scope_timer_start(&c->node->scope, &c->timer, ms, 0, on_delivery_timer, c);
}

/* A time further ahead than any retry wait also counts as due, because the clock must have been set
 * back. */
bool callbacks_is_due(int64_t due_us, int64_t now_us)
{
    return due_us <= now_us || due_us - now_us > INT64_C(2) * TRIGGER_CALLBACK_WAIT_MAX_S * 1000000;
}

enum obstacle { OBSTACLE_NONE, OBSTACLE_HOST, OBSTACLE_TENANT };

/* Sends a due delivery, or ends it if its receiver is switched off. Otherwise returns which limit
 * on requests in flight the delivery has to wait for. */
static enum obstacle try_delivery(struct callbacks *c, struct callbacks_delivery *d)
{
    if (count_requests_to_host(c, d->place) >= CALLBACKS_TO_ONE) {
        return OBSTACLE_HOST;
    }
    if (!share_take(&c->flying, CALLBACKS_FLYING, &d->flying, d->tenant, 1)) {
        return OBSTACLE_TENANT;
    }
    list_remove(&d->link);
    if (is_receiver_disabled(c, d)) {
        share_give(&d->flying);
        callbacks_delivery_finish(c, d, RUN_OUTBOX_OFF);
        callbacks_delivery_save(d);
    } else {
        request_begin(c, d);
    }
    return OBSTACLE_NONE;
}

static void retry_blocked_deliveries(struct callbacks *c)
{
    /* The list can be long, and most of it waits for the same host or tenant. */
    const uint64_t *full_host = NULL;
    const char *full_tenant = NULL;

    c->may_unblock = false;
    LIST_EACH_SAFE (l, &c->blocked) {
        struct callbacks_delivery *d = LIST_ITEM(l, struct callbacks_delivery, link);
        if ((full_host == NULL || *full_host != d->place) &&
            (full_tenant == NULL || strcmp(full_tenant, d->tenant) != 0)) {
            const enum obstacle obstacle = try_delivery(c, d);
            full_host = obstacle == OBSTACLE_HOST ? &d->place : full_host;
            full_tenant = obstacle == OBSTACLE_TENANT ? d->tenant : full_tenant;
        }
    }
}

/* Sends the due deliveries, as far as the limits on requests in flight allow. */
static void send_due_deliveries(struct callbacks *c)
{
    int64_t now_us = sys_wall_us();

    if (!c->loaded) {
        return; /* it is not known yet which receivers are switched off */
    }
    if (!fitness_may_start_runs(c->node)) {
        return;
    }
    if (c->may_unblock) {
        retry_blocked_deliveries(c);
    }
    while (c->flying.used < CALLBACKS_FLYING) {
        struct heap_node *first = heap_min(&c->due);
        if (first == NULL || !callbacks_is_due((int64_t)first->key, now_us)) {
            break;
        }
        struct callbacks_delivery *d = CONTAINER_OF(first, struct callbacks_delivery, due);
        heap_remove(&c->due, first);
        list_remove(&d->link);
        if (try_delivery(c, d) != OBSTACLE_NONE) {
            list_push_back(&c->blocked, &d->link);
        }
    }
    arm_delivery_timer(c, now_us);
}

bool callbacks_is_address_allowed(void *arg, const struct sockaddr *to)
{
    const struct node *n = arg;
    const struct sockaddr_in *four = (const struct sockaddr_in *)(const void *)to;
    const struct sockaddr_in6 *six = (const struct sockaddr_in6 *)(const void *)to;

    if (n->settings.callbacks.allow_private) {
        return true;
    }
    return to->sa_family == AF_INET6
               ? trigger_is_public_address(EGRESS_IP6, six->sin6_addr.s6_addr)
               : trigger_is_public_address(EGRESS_IP4, (const uint8_t *)&four->sin_addr.s_addr);
}

void callbacks_resume_sending(struct node *n)
{
    send_due_deliveries(n->callbacks);
}
