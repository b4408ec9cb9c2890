/* The OTLP exporter's start and shutdown, its requests to the collector, and its metrics. */
#include <stdio.h>

#include "agent/otlp/sys_otlp.h"
#include "agent/otlp/uv_otlp_internal.h"
#include "common/loop/http_client.h"
#include "common/loop/tls.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/version.h"

enum {
    REQUEST_MS = 10 * 1000,
    CLOSE_MS = 2000, /* how long a stopping node keeps sending queued records */
    ANSWER_BYTES = 64 * 1024,
    BODY_BYTES = OTLP_ITEM_BYTES + 8192,
};

static const char *const signal_names[] = { [OTLP_TRACES] = "traces", [OTLP_LOGS] = "logs" };

static uint64_t now_ms(const struct otlp *o)
{
    return loop_now_ms(o->node->loop);
}

static bool may_warn(struct otlp *o)
{
    unsigned left_out = 0;

    return log_limit_ok(&o->warnings, now_ms(o), &left_out);
}

void otlp_add(struct otlp *o, enum otlp_signal signal, struct str text, uint64_t records)
{
    if (records != 0) {
        (void)otlp_queue_add(&o->lanes[signal].queue, text, records, now_ms(o));
    }
}

/* ---- requests ---- */

static const char *advice(int status)
{
    if (status == 415) {
        return "; the node sends OTLP as JSON, and this receiver seems to take only protobuf: put "
               "an OpenTelemetry Collector between them";
    }
    return status == 401 || status == 403 ? "; check otlp.headers_file" : "";
}

/* Handles the result of a request. If no response arrived, `why` is the reason. The response's body
 * is not logged, because it may echo an API key. */
static void answered(struct otlp_lane *l, int status, const char *why)
{
    struct otlp *o = l->otlp;
    const char *signal = signal_names[l->signal];
    const struct otlp_answer a = { .status = status,
                                   .rejected = otlp_rejected(l->signal, buf_str(&l->answer)),
                                   .retry_after_ms = l->retry_after_ms,
                                   .random = sys_random_u64() };
    const enum otlp_verdict verdict = otlp_queue_answered(&l->queue, &a, now_ms(o));
    char text[32];

    buf_release(&l->answer);
    l->retry_after_ms = 0;
    l->given_up = verdict == OTLP_AGAIN && o->close_by_ms != 0;
    (void)snprintf(text, sizeof text, "it answered %d", status);
    if (verdict == OTLP_TAKEN && l->troubled) {
        l->troubled = false;
        log_info("the collector (otlp.endpoint) accepts %s again", signal);
    } else if (verdict == OTLP_AGAIN && !l->troubled && may_warn(o)) {
        l->troubled = true;
        log_warn("cannot send %s to the collector (otlp.endpoint), will retry: %s", signal,
                 status != 0 ? text : why);
    } else if (verdict == OTLP_REFUSED && may_warn(o)) {
        l->troubled = true;
        log_warn("the collector (otlp.endpoint) has refused %s, which are dropped: %s%s", signal,
                 text, advice(status));
    }
}

static void on_head(void *arg, struct http_call *call, const struct http1_head *head)
{
    struct otlp_lane *l = arg;

    l->retry_after_ms = http1_retry_after_ms(http1_header(head, "Retry-After"), sys_wall_us());
}

static void on_data(void *arg, struct http_call *call, struct str data)
{
    struct otlp_lane *l = arg;

    (void)buf_addstr(&l->answer, data);
}

static void on_done(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct otlp_lane *l = arg;

    l->call = NULL;
    answered(l, status, why != NULL ? why : err_name(rc));
    otlp_pump(l->otlp);
}

static void batch_send(struct otlp_lane *l)
{
    struct otlp *o = l->otlp;
    const struct settings *s = &o->node->settings;
    const struct otlp_resource from = { s->otlp.service_name, version_number, s->node.name };
    const struct http_target to = { o->endpoint.host, o->endpoint.port, o->tls, NULL };
    const struct http_call_events events = {
        .on_head = on_head, .on_data = on_data, .on_done = on_done, .arg = l
    };
    AUTO_BUF struct buf records = BUF_INIT(OTLP_ITEM_BYTES);
    AUTO_BUF struct buf body = BUF_INIT(BODY_BYTES);

    if (otlp_queue_take(&l->queue, &records) == 0 &&
        otlp_request(l->signal, &from, buf_str(&records), &body) == 0) {
        l->call =
            http_call_new(o->http, &to, "POST", o->endpoint.path[l->signal], ANSWER_BYTES, &events);
    }
    if (l->call == NULL) {
        answered(l, 0, "the request is too large");
        return;
    }
    http_call_header(l->call, "Content-Type", "application/json");
    for (size_t i = 0; i < o->headers.len; i++) {
        http_call_header(l->call, o->headers.text + o->headers.v[i].name,
                         o->headers.text + o->headers.v[i].value);
    }
    http_call_body(l->call, body.data, body.len);
    http_call_deadline(l->call, REQUEST_MS);
    http_call_send(l->call);
}

static void http_closed(void *arg)
{
    struct otlp *o = arg;

    loop_owner_close(&o->owner);
}

static void finish(struct otlp *o)
{
    o->closed = true;
    (void)scope_end(&o->scope);
    for (size_t i = 0; i < OTLP_SIGNALS; i++) {
        o->lanes[i].call = http_call_cancel(o->lanes[i].call);
        if (o->lanes[i].queue.records != 0) {
            log_warn("this node is stopping: %llu records of %s were not delivered to the "
                     "collector (otlp.endpoint) and are dropped",
                     (unsigned long long)o->lanes[i].queue.records, signal_names[i]);
        }
    }
    loop_timer_close(&o->timer);
    http_client_close(o->http, http_closed, o);
}

void otlp_pump(struct otlp *o)
{
    const bool closing = o->close_by_ms != 0;
    const uint64_t now = now_ms(o);
    uint64_t next_ms = closing ? o->close_by_ms : UINT64_MAX;
    bool busy = !otlp_gather_is_idle(o);

    if (o->closed) {
        return;
    }
    for (size_t i = 0; i < OTLP_SIGNALS; i++) {
        struct otlp_lane *l = &o->lanes[i];
        uint64_t due_ms = otlp_queue_deadline_ms(&l->queue);
        if (due_ms != UINT64_MAX && (closing || due_ms <= now) && !l->given_up) {
            batch_send(l);
        }
        due_ms = closing ? UINT64_MAX : otlp_queue_deadline_ms(&l->queue);
        next_ms = due_ms < next_ms ? due_ms : next_ms;
        busy = busy || l->call != NULL;
    }
    if (closing && (!busy || now >= o->close_by_ms)) {
        finish(o);
    } else if (next_ms == UINT64_MAX) {
        loop_timer_stop(&o->timer);
    } else {
        loop_timer_start(&o->timer, next_ms > now ? next_ms - now : 0, 0);
    }
}

static void on_timer(struct loop_timer *t)
{
    otlp_pump(CONTAINER_OF(t, struct otlp, timer));
}

/* ---- metrics ---- */

static void by_signal(struct buf *out, const char *name, enum telemetry_prom_type type,
                      const char *help, const uint64_t values[OTLP_SIGNALS])
{
    telemetry_prom_family(out, name, type, help);
    for (size_t i = 0; i < OTLP_SIGNALS; i++) {
        const struct telemetry_label label = { "signal", str_of(signal_names[i]) };
        telemetry_prom_u64(out, name, &label, 1, values[i]);
    }
}

void otlp_metrics(const struct node *n, struct buf *out)
{
    static const char dropped[] = "agent_otlp_dropped_total";
    static const char *const reasons[OTLP_DROPS] = {
        [OTLP_DROP_FULL] = "full", [OTLP_DROP_REFUSED] = "refused", [OTLP_DROP_EXPIRED] = "expired"
    };
    const struct otlp *o = n->otlp;

    if (o == NULL) {
        return;
    }
    const struct otlp_queue *traces = &o->lanes[OTLP_TRACES].queue;
    const struct otlp_queue *logs = &o->lanes[OTLP_LOGS].queue;
    by_signal(out, "agent_otlp_sent_total", TELEMETRY_COUNTER,
              "Spans and log records that the collector has taken.",
              (uint64_t[]){ traces->sent, logs->sent });
    by_signal(out, "agent_otlp_waiting", TELEMETRY_GAUGE,
              "Spans and log records that wait for the collector.",
              (uint64_t[]){ traces->records, logs->records });
    by_signal(out, "agent_otlp_failures_total", TELEMETRY_COUNTER,
              "Requests to the collector that failed.",
              (uint64_t[]){ traces->failures_total, logs->failures_total });
    by_signal(out, "agent_otlp_skipped_total", TELEMETRY_COUNTER,
              "Attempts of whose spans or log no records were made.",
              (uint64_t[]){ o->attempts_skipped, o->logs_skipped });
    telemetry_prom_family(out, dropped, TELEMETRY_COUNTER,
                          "Spans and log records that were given up.");
    for (size_t i = 0; i < OTLP_SIGNALS; i++) {
        for (size_t why = 0; why < OTLP_DROPS; why++) {
            const struct telemetry_label labels[] = { { "signal", str_of(signal_names[i]) },
                                                      { "reason", str_of(reasons[why]) } };
            telemetry_prom_u64(out, dropped, labels, ARRAY_LEN(labels),
                               o->lanes[i].queue.dropped[why]);
        }
    }
}

/* ---- the node_part callbacks ---- */

static void owner_closed(struct loop_owner *owner)
{
    loop_drop(&CONTAINER_OF(owner, struct otlp, owner)->node->owner);
}

static int start(struct node *n, struct err *e)
{
    const struct settings_otlp *s = &n->settings.otlp;
    /* Use a short idle timeout, because collectors close idle connections sooner than the client's
     * default. */
    const struct http_client_options http = { .per_host_max = OTLP_SIGNALS,
                                              .idle_timeout_ms = 4000,
                                              .outbound = &n->settings.outbound,
                                              .user_agent = "agent" };

    if (s->endpoint[0] == '\0') {
        return 0;
    }
    struct otlp *o = mem_zalloc(sizeof *o);
    n->otlp = o;
    o->node = n;
    o->warnings = (struct log_limit){ .period_ms = 60000, .burst = 4 };
    for (size_t i = 0; i < OTLP_SIGNALS; i++) {
        o->lanes[i] = (struct otlp_lane){ .otlp = o, .signal = (enum otlp_signal)i };
        otlp_queue_init(&o->lanes[i].queue);
        buf_init(&o->lanes[i].answer, ANSWER_BYTES);
    }
    loop_hold(&n->owner);
    loop_owner_init(&o->owner, n->loop, owner_closed);
    scope_init(&o->scope, &o->owner);
    otlp_gather_init(o);
    loop_timer_init(&o->timer, &o->owner, on_timer);
    int rc = otlp_endpoint_parse(str_of(s->endpoint), &o->endpoint, e);
    rc = rc == 0 ? otlp_headers_load(s, &o->headers, e) : rc;
    if (rc == 0 && o->endpoint.tls &&
        tls_context_of_file(outbound_authorities(&n->settings.outbound, s->ca_file), &o->tls, e) !=
            0) {
        return err_prefix(e, "otlp.ca_file");
    }
    if (rc == 0) {
        o->http = http_client_start(n->loop, &http);
    }
    return rc;
}

static void reload(struct node *n)
{
    struct err e = { 0 };

    if (n->otlp != NULL && otlp_headers_load(&n->settings.otlp, &n->otlp->headers, &e) != 0) {
        log_error("the collector's headers were not reloaded: %s", err_text(&e));
    }
}

static void on_run_ended(struct node *n, const struct run *run)
{
    if (n->otlp != NULL) {
        otlp_gather(n->otlp, run);
        otlp_pump(n->otlp);
    }
}

/* Begins the exporter's shutdown, which sends the queued records for at most CLOSE_MS. Calls done()
 * at once, so that the node's other parts can close meanwhile. The node still waits for the
 * exporter, which holds n->owner until owner_closed(). */
static void close_part(struct node *n, void (*done)(struct node *n))
{
    if (n->otlp != NULL) {
        n->otlp->close_by_ms = now_ms(n->otlp) + CLOSE_MS;
        otlp_pump(n->otlp);
    }
    done(n);
}

static void release(struct node *n)
{
    struct otlp *o = n->otlp;

    if (o == NULL) {
        return;
    }
    otlp_gather_release(o);
    for (size_t i = 0; i < OTLP_SIGNALS; i++) {
        otlp_queue_release(&o->lanes[i].queue);
        buf_release(&o->lanes[i].answer);
    }
    tls_context_unref(o->tls);
    mem_wipe(&o->headers, sizeof o->headers);
    n->otlp = mem_free(o);
}

const struct node_part otlp_part = {
    .start = start,
    .reload = reload,
    .run_ended = on_run_ended,
    .close = close_part,
    .release = release,
};
