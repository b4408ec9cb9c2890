/*
 * A subset of AWS Lambda's Extensions API, served on the same socket as the Runtime API.
 *
 *   started by the sandbox ─> register ─> event/next <─> INVOKE, for each payload
 *                                              └──────> SHUTDOWN, when the worker is stopped
 *
 * The first payload waits until every extension has requested an event. Later payloads wait until
 * the extensions that registered for INVOKE have requested the next one. Subscriptions to logs and
 * telemetry are accepted but get no data. A subscriber may wait for a run's telemetry before its
 * next request, so no payload waits for a subscriber: its events are queued.
 */
#include <stdio.h>

#include "agent/executor/spec.h"
#include "agent/executor/workers/uv_workers_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

/* Bits of extension.flags, in addition to INVOKE_ON_…. They are stored in the files from which
 * workers are resumed after a restart: never renumber. */
enum { SUBSCRIBED = 64, REGISTERED = 128 };
enum { BODY_MAX = 64 * 1024, EVENT_MAX = 1024, QUEUE_MAX = 16 * EVENT_MAX };

struct extension {
    struct executor_worker *worker;
    char name[SANDBOX_EXTENSION_NAME_CAP]; /* "": it registered before a restart of the agent */
    uint8_t flags;
    bool has_asked;
    bool has_missed;       /* it has missed an event because its queue was full */
    struct http_req *next; /* the request that waits for an event */
    struct buf queue;      /* pending events, one per line */
};

struct lambda_extensions {
    size_t len;
    struct extension v[SANDBOX_EXTENSIONS_MAX];
    bool stopping;
};

static size_t count_of(const struct executor_worker *w)
{
    return w->extensions != NULL ? w->extensions->len : 0;
}

/* Adds an extension to the worker. Returns NULL if it has too many. */
static struct extension *extension_add(struct executor_worker *w, struct str name)
{
    if (w->extensions == NULL) {
        w->extensions = mem_zalloc(sizeof *w->extensions);
    }
    if (w->extensions->len == SANDBOX_EXTENSIONS_MAX) {
        return NULL;
    }
    struct extension *x = &w->extensions->v[w->extensions->len++];
    *x = (struct extension){ .worker = w, .queue = BUF_INIT(QUEUE_MAX) };
    run_set_text(x->name, sizeof x->name, name);
    return x;
}

void lambda_extensions_free(struct executor_worker *w)
{
    for (size_t i = 0; i < count_of(w); i++) {
        buf_release(&w->extensions->v[i].queue);
    }
    w->extensions = mem_free(w->extensions);
}

/* Formats the extension's Lambda-Extension-Identifier. It is derived from the worker's id, so it
 * stays valid across a restart of the agent. */
static const char *identifier_of(const struct extension *x, char dst[UUID_TEXT_CAP])
{
    ulid_format_uuid(ulid_plus(x->worker->facts.id, x - x->worker->extensions->v + 1), dst);
    return dst;
}

/* Returns the extension that sent the request, or NULL after sending an error response. */
static struct extension *extension_of(struct executor_worker *w, struct http_req *req)
{
    const struct str said = http1_header(http_req_head(req), "Lambda-Extension-Identifier");
    char id[UUID_TEXT_CAP];

    for (size_t i = 0; i < count_of(w); i++) {
        struct extension *x = &w->extensions->v[i];
        if ((x->flags & REGISTERED) != 0 && str_ieqs(said, identifier_of(x, id))) {
            return x;
        }
    }
    lambda_refuse(req, 403,
                  said.n == 0 ? "Extension.MissingExtensionIdentifier"
                              : "Extension.UnknownExtensionIdentifier",
                  "Lambda-Extension-Identifier is not that of a registered extension");
    return NULL;
}

void lambda_extensions_save(const struct executor_worker *w, uint8_t ret[SANDBOX_EXTENSIONS_MAX])
{
    for (size_t i = 0; i < SANDBOX_EXTENSIONS_MAX; i++) {
        ret[i] = i < count_of(w) ? w->extensions->v[i].flags : 0;
    }
}

void lambda_extensions_load(struct executor_worker *w, const uint8_t saved[SANDBOX_EXTENSIONS_MAX])
{
    for (size_t i = 0; i < SANDBOX_EXTENSIONS_MAX; i++) {
        while (saved[i] != 0 && count_of(w) <= i) {
            const uint8_t flags = saved[count_of(w)];
            struct extension *x = extension_add(w, STR(""));
            INSIST(x != NULL);
            x->flags = flags;
        }
    }
}

/* ---- events ---- */

static void deliver(struct extension *x)
{
    const ptrdiff_t end = str_find(buf_str(&x->queue), '\n');
    struct executor_workers *all = workers_of(x->worker->pool->node);
    char id[UUID_TEXT_CAP];

    if (x->next == NULL || end < 0) {
        return;
    }
    struct http_req *req = TAKE(x->next);
    http_req_set_arg(req, NULL, NULL);
    ulid_format_uuid(ulid_next(&all->ids, (uint64_t)sys_wall_us() / 1000, sys_random_u64()), id);
    http_res_header(req, "Lambda-Extension-Event-Identifier", id);
    http_res_send(req, 200, "application/json", x->queue.data, (size_t)end);
    buf_consume(&x->queue, (size_t)end + 1);
}

/* Queues the event for each extension that registered for it. A full queue drops its oldest
 * events. */
static void report(struct executor_worker *w, uint8_t wanted, struct str event)
{
    for (size_t i = 0; i < count_of(w); i++) {
        struct extension *x = &w->extensions->v[i];
        if ((x->flags & wanted) == 0) {
            continue;
        }
        while (x->queue.len + event.n >= QUEUE_MAX) {
            buf_consume(&x->queue, (size_t)(str_find(buf_str(&x->queue), '\n') + 1));
            if (!x->has_missed) {
                log_warn("job '%s': extension '%s' does not fetch its events in time, so the "
                         "oldest are dropped",
                         w->facts.job, x->name);
            }
            x->has_missed = true;
        }
        INSIST(buf_addf(&x->queue, "%.*s\n", STR_ARG(event)) == 0);
        deliver(x);
    }
}

bool lambda_extensions_ready(const struct executor_worker *w)
{
    for (size_t i = 0; i < count_of(w); i++) {
        const struct extension *x = &w->extensions->v[i];
        const bool in_step = (x->flags & (INVOKE_ON_INVOKE | SUBSCRIBED)) == INVOKE_ON_INVOKE;
        if ((w->facts.init_us == 0 && !x->has_asked) || (in_step && x->next == NULL)) {
            return false;
        }
    }
    return true;
}

void lambda_extensions_invoke(struct executor_worker *w, const struct invoke_lambda_args *a)
{
    AUTO_BUF struct buf event = BUF_INIT(EVENT_MAX);

    if (count_of(w) != 0) {
        invoke_event_invoke(a, &event);
        report(w, INVOKE_ON_INVOKE, buf_str(&event));
    }
}

/* Names the extension that kept the worker from starting, in the result of the waiting runs. */
static void blame(struct executor_worker *w)
{
    char *text = w->starting.result.text;

    for (size_t i = 0; i < count_of(w) && text[0] == '\0'; i++) {
        const struct extension *x = &w->extensions->v[i];
        if (!x->has_asked) {
            (void)snprintf(text, sizeof w->starting.result.text,
                           "its extension '%s' did not %s within the init_timeout", x->name,
                           x->flags != 0 ? "ask for an event" : "register under that name");
        }
    }
}

void lambda_extensions_stop(struct executor_worker *w)
{
    AUTO_BUF struct buf event = BUF_INIT(EVENT_MAX);
    const enum worker_reason reason = w->rules.reason;
    const uint64_t grace_ms = spec_worker_grace_ms(w->limits.grace_ms);

    if (w->facts.init_us == 0) {
        blame(w);
    } else if (w->extensions != NULL && !w->extensions->stopping) {
        w->extensions->stopping = true;
        invoke_event_shutdown(reason == WORKER_TIMEOUT                           ? "timeout"
                              : reason == WORKER_LOST || reason == WORKER_EXITED ? "failure"
                                                                                 : "spindown",
                              (uint64_t)sys_wall_us() / 1000 + grace_ms, &event);
        report(w, INVOKE_ON_SHUTDOWN, buf_str(&event));
    }
}

bool lambda_extensions_stopping(const struct executor_worker *w)
{
    return w->extensions != NULL && w->extensions->stopping;
}

/* ---- requests ---- */

static void on_started(struct executor_worker *w, struct http_req *req)
{
    struct str names = http1_header(http_req_head(req), SANDBOX_EXTENSIONS_HEADER);
    const bool is_first = w->facts.init_us == 0 && count_of(w) == 0;

    for (struct str name; is_first && str_split(&names, '/', &name);) {
        (void)extension_add(w, name);
    }
    lambda_accept(req);
}

/* Finds or adds an extension. One that runs inside the runtime's process has no file, and so is not
 * known before it registers. */
static struct extension *extension_named(struct executor_worker *w, struct str name)
{
    for (size_t i = 0; i < count_of(w); i++) {
        if (str_eqs(name, w->extensions->v[i].name)) {
            return &w->extensions->v[i];
        }
    }
    return extension_add(w, name);
}

static void send_registered(const struct extension *x, struct http_req *req)
{
    const struct executor_worker *w = x->worker;
    AUTO_BUF struct buf body = BUF_INIT(2 * EVENT_MAX);
    char text[UUID_TEXT_CAP];
    struct json_w json;

    json_w_begin(&json, &body);
    json_kv_cstr(&json, "functionName", w->facts.job);
    (void)snprintf(text, sizeof text, "%u", (unsigned)w->facts.revision);
    json_kv_cstr(&json, "functionVersion", text);
    json_kv_cstr(&json, "handler", w->function.handler);
    if (http1_has_token(http_req_head(req), "Lambda-Extension-Accept-Feature", "accountId")) {
        json_kv_cstr(&json, "accountId", INVOKE_ACCOUNT);
    }
    json_w_end(&json);
    http_res_header(req, "Lambda-Extension-Identifier", identifier_of(x, text));
    http_res_send(req, 200, "application/json", body.data, body.len);
}

static void on_register(void *arg, struct http_req *req, int status, struct str body)
{
    struct executor_worker *w = arg;
    const struct str name = http1_header(http_req_head(req), "Lambda-Extension-Name");
    struct extension *x = NULL;
    uint8_t events = 0;

    if (w->gone) {
        lambda_refuse(req, 403, "Extension.RegistrationClosed", "this worker has ended");
    } else if (name.n == 0) {
        lambda_refuse(req, 403, "Extension.InvalidExtensionName", "Lambda-Extension-Name is empty");
    } else if (status != 0 || invoke_extension_events(body, &events) != 0) {
        lambda_refuse(req, 403, "Extension.InvalidEventType",
                      "the body must be a JSON object whose events are INVOKE and SHUTDOWN");
    } else if ((x = extension_named(w, name)) == NULL) {
        lambda_refuse(req, 403, "Extension.TooManyExtensions", "a worker has up to 10 extensions");
    } else {
        x->flags = (uint8_t)(REGISTERED | events);
        executor_note_extensions(w);
        send_registered(x, req);
        lambda_tick(w);
    }
}

static void on_next_done(void *arg, bool aborted)
{
    struct extension *x = arg;

    x->next = NULL;
    lambda_tick(x->worker);
}

static void on_next(struct extension *x, struct http_req *req)
{
    if (x->next != NULL) {
        lambda_refuse(req, 403, "Extension.InvalidExtensionState",
                      "this extension waits for an event already");
        return;
    }
    x->next = req;
    x->has_asked = true;
    http_req_set_arg(req, x, on_next_done);
    deliver(x);
    lambda_tick(x->worker);
}

static void on_subscribe(void *arg, struct http_req *req, int status, struct str body)
{
    struct extension *x = arg;

    x->flags |= SUBSCRIBED;
    executor_note_extensions(x->worker);
    http_res_send(req, 200, "application/json", "\"OK\"", strlen("\"OK\""));
}

/* Handles an extension's POST to exit/error. The extension is about to exit, which ends the worker,
 * so the worker gets no more payloads. */
static void on_exit_error(void *arg, struct http_req *req, int status, struct str body)
{
    struct executor_worker *w = arg;

    if (!w->gone && w->rules.state == WORKER_READY) {
        worker_retire(&w->rules, WORKER_EXITED);
        executor_workers_poke(w->pool->node);
    }
    lambda_accept(req);
}

void lambda_extensions_request(struct executor_worker *w, struct http_req *req,
                               enum invoke_route route)
{
    if (route == INVOKE_EXTENSIONS_STARTED) {
        on_started(w, req);
        return;
    }
    if (route == INVOKE_EXTENSION_REGISTER) {
        http_req_read_all(req, BODY_MAX, on_register, w);
        return;
    }
    struct extension *x = extension_of(w, req);
    if (x == NULL) {
        return;
    }
    if (route == INVOKE_EXTENSION_NEXT) {
        on_next(x, req);
    } else if (route == INVOKE_EXTENSION_SUBSCRIBE) {
        http_req_read_all(req, BODY_MAX, on_subscribe, x);
    } else if (route == INVOKE_EXTENSION_INIT_ERROR) {
        lambda_init_error(w, req);
    } else {
        http_req_read_all(req, BODY_MAX, on_exit_error, w);
    }
}
