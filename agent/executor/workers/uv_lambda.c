/*
 * AWS Lambda's Runtime API, served to one worker on a socket that listens in its sandbox. All input
 * comes from the job and is untrusted, so this server has only a few routes, uses no token, and
 * gives access only to that worker's current run.
 */
#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>

#include "agent/executor/workers/invoke.h"
#include "agent/executor/workers/uv_workers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    CONNECTIONS_MAX = HTTP_SERVER_SMALL, /* each extension keeps a connection open */
    /* a run ends this long after its response, or when the worker asks for the next payload */
    CLEAN_UP_US = 50 * 1000,
    INIT_ERROR_US = 1000 * 1000, /* time for a worker to exit after posting an init error */
    FENCE_CAP = 24,
};

static const char json_type[] = "application/json";

void lambda_refuse(struct http_req *req, int status, const char *type, const char *message)
{
    char body[192];
    const int n = snprintf(body, sizeof body, "{\"errorType\":\"%s\",\"errorMessage\":\"%s\"}",
                           type, message);

    http_res_send(req, status, json_type, body, (size_t)n);
}

void lambda_accept(struct http_req *req)
{
    static const char body[] = "{\"status\":\"OK\"}";

    http_res_send(req, 202, json_type, body, sizeof body - 1);
}

/* Formats the invocation id, which newer Lambda clients send back with their response: the run's
 * ordinal in this worker, and its attempt number. The run's epoch is left out: a worker gets no
 * attempt twice, and a failover may change the epoch of a running run. */
static const char *fence_of(const struct invocation *v, char dst[FENCE_CAP])
{
    (void)snprintf(dst, FENCE_CAP, "%" PRIu32 ".%" PRIu32, v->reported.number, v->number);
    return dst;
}

/* ---- GET …/invocation/next: the worker asks for a payload ---- */

static void on_next_done(void *arg, bool aborted)
{
    struct executor_worker *w = arg;

    w->next = NULL;
    if (!w->gone) {
        executor_worker_open(w, 0);
        executor_workers_poke(w->pool->node);
    }
}

/* If the worker has asked for the next payload, ends its current run and records whether the worker
 * can take another. Returns false if nothing has changed. */
static bool end_and_open(struct executor_worker *w)
{
    struct invocation *v = invocation_of(w);

    if (w->next == NULL || (v != NULL && (v->stopped || v->answer != NULL))) {
        return false;
    }
    if (v != NULL && v->stage != INVOCATION_ANSWERED && v->resumed) {
        invocation_lost(v, "the agent was restarted, and the worker's answer did not arrive");
    } else if (v != NULL && v->stage != INVOCATION_ANSWERED) {
        invocation_answered(
            v, SANDBOX_EXIT, 1,
            v->stage == INVOCATION_HANDED
                ? "no answer: its worker asked for the next payload"
                : "no answer: the response was cut off, and its worker asked for the next payload",
            0);
    }
    if (v != NULL && v->due_after_limits_us != 0) {
        return false;
    }
    if (v != NULL) {
        invocation_end(v);
    }
    executor_worker_open(w, lambda_extensions_ready(w) ? 1 : 0);
    return true;
}

static void turn_over(struct executor_worker *w)
{
    if (end_and_open(w)) {
        executor_workers_settle(w->pool->node);
    }
}

void lambda_tick(struct executor_worker *w)
{
    if (!w->gone && end_and_open(w)) {
        executor_workers_poke(w->pool->node);
    }
}

static void on_next(struct executor_worker *w, struct http_req *req)
{
    if (w->next != NULL) {
        lambda_refuse(req, 403, "InvalidStateTransition",
                      "this worker waits for a payload already");
        return;
    }
    w->next = req;
    http_req_set_arg(req, w, on_next_done);
    turn_over(w);
}

static void say_invocation(struct http_req *req, const struct invocation *v)
{
    enum { NO_DEADLINE_MS = 365 * 24 * 3600 };
    const struct attempt *a = v->attempt;
    const uint64_t timeout_ms =
        a->run.limits.timeout_ms != 0 ? a->run.limits.timeout_ms : UINT64_C(1000) * NO_DEADLINE_MS;
    AUTO_BUF struct buf scratch = BUF_INIT(INVOKE_CONTEXT_MAX);
    char fence[FENCE_CAP];
    const struct invoke_lambda_args args = {
        .run = &a->run,
        .job = a->doc->job,
        .function = &v->worker->function,
        .fence = fence_of(v, fence),
        .deadline_ms = (uint64_t)v->result.started_wall_us / 1000 + timeout_ms,
    };

    for (const struct invoke_lambda_row *row = invoke_lambda_rows; row->name != NULL; row++) {
        const char *value =
            row->kind == INVOKE_HEADER ? invoke_lambda_value(row, &args, &scratch) : "";
        if (value[0] != '\0') {
            http_res_header(req, row->name, value);
        }
    }
    lambda_extensions_invoke(v->worker, &args);
}

void lambda_hand(struct invocation *v)
{
    struct executor_worker *w = v->worker;
    AUTO_BUF struct buf bytes = BUF_INIT(SIZE_MAX / 2);
    int fd = -1;

    if (invocation_payload(v, &bytes, &fd) != 0) {
        invocation_answered(v, SANDBOX_LOST, 0, "its payload cannot be read", 0);
        worker_retire(&w->rules, WORKER_LOST);
        return;
    }
    struct http_req *req = TAKE(w->next);
    http_req_set_arg(req, NULL, NULL);
    say_invocation(req, v);
    if (fd >= 0) {
        http_res_send_file(req, 200, NULL, fd, 0, v->attempt->run.payload_bytes);
    } else { /* send {} for an empty payload: clients parse it as JSON */
        const struct str body = bytes.len != 0 ? buf_str(&bytes) : STR("{}");
        http_res_send(req, 200, NULL, body.p, body.n);
    }
}

/* ---- response and error ---- */

/* Returns the invocation that req responds to, or NULL: the request can outlive its run. */
static struct invocation *answered_by(const struct executor_worker *w, const struct http_req *req)
{
    struct invocation *v = invocation_of(w);

    return v != NULL && v->answer == req ? v : NULL;
}

static void on_answer_done(void *arg, bool aborted)
{
    struct invocation *v = arg;

    v->answer = NULL;
    turn_over(v->worker);
}

void lambda_let_go(struct invocation *v)
{
    struct http_req *req = TAKE(v->answer);

    if (req != NULL) {
        http_req_set_arg(req, NULL, NULL);
        http_req_resume(req);
    }
}

void lambda_resume(struct invocation *v)
{
    if (v->answer != NULL) {
        http_req_resume(v->answer);
    }
}

static void on_answer_data(void *arg, struct http_req *req, struct str data)
{
    struct invocation *v = answered_by(arg, req);

    if (v == NULL) {
        return;
    }
    (void)invocation_output(v, data);
    if (v->is_error) {
        (void)buf_addstr(&v->error, data);
    }
    if (journal_is_full(v->journal)) {
        http_req_pause(req);
    }
}

/* Records the run's outcome from the worker's complete response. A worker reports an error by
 * posting to the error route, or in the trailers of a streamed response. */
static void answer_outcome(struct invocation *v, struct http_req *req)
{
    struct sandbox_mask *mask = executor_worker_get_mask(v->worker);
    static const char type_name[] = "Lambda-Runtime-Function-Error-Type";
    const struct str trailer = http_req_trailer(req, type_name);
    char detail[SANDBOX_TEXT_MAX] = "";
    int exit_code = 0;

    if (v->is_error) {
        exit_code = invoke_error(buf_str(&v->error), http1_header(http_req_head(req), type_name),
                                 mask, detail, sizeof detail);
    } else if (trailer.n != 0) {
        exit_code =
            invoke_trailer_error(http_req_trailer(req, "Lambda-Runtime-Function-Error-Body"),
                                 trailer, mask, detail, sizeof detail);
    }
    invocation_answered(v, SANDBOX_EXIT, exit_code, detail, CLEAN_UP_US);
}

static void on_answer_end(void *arg, struct http_req *req, int status)
{
    struct executor_worker *w = arg;
    struct invocation *v = answered_by(w, req);

    if (v == NULL) {
        lambda_refuse(req, 410, "InvocationEnded", "this run is over");
        return;
    }
    v->answer = NULL;
    http_req_set_arg(req, NULL, NULL);
    if (status == -EFBIG) {
        invocation_too_long(v, CLEAN_UP_US);
        lambda_refuse(req, 413, "RequestEntityTooLarge",
                      "the response is larger than sandbox.output_bytes");
    } else if (status != 0) {
        lambda_refuse(req, 400, "InvalidRequest", "the response is incomplete");
    } else {
        answer_outcome(v, req);
        lambda_accept(req);
    }
    turn_over(w);
}

static void on_answer(struct executor_worker *w, struct http_req *req, struct str id_text,
                      bool is_error)
{
    const struct str said = http1_header(http_req_head(req), "Lambda-Runtime-Invocation-Id");
    const struct http_body_sink sink = { .on_data = on_answer_data,
                                         .on_end = on_answer_end,
                                         .arg = w };
    struct invocation *v = invocation_of(w);
    char fence[FENCE_CAP];
    struct ulid id = { { 0 } };

    (void)ulid_parse_uuid(id_text, &id);
    const bool is_ours =
        v != NULL && ulid_eq(id, v->id) && (said.n == 0 || str_eqs(said, fence_of(v, fence)));
    if (!is_ours && said.n != 0) {
        lambda_refuse(req, 410, "InvocationEnded",
                      "this run has ended, or was never assigned to this worker");
    } else if (!is_ours) {
        lambda_refuse(req, 400, "InvalidRequestID", "this worker has no run of that id");
    } else if (v->stage != INVOCATION_HANDED) {
        lambda_refuse(req, 403, "InvalidStateTransition", "this run has its answer already");
    } else {
        v->stage = INVOCATION_ANSWERING;
        v->answer = req;
        v->is_error = is_error;
        http_req_set_arg(req, v, on_answer_done);
        http_req_read(req, v->output_truncate ? UINT64_MAX : v->node->settings.sandbox.output_bytes,
                      &sink);
    }
}

/* ---- init/error ---- */

static void on_init_error(void *arg, struct http_req *req, int status, struct str body)
{
    struct executor_worker *w = arg;
    struct sandbox_result *r = &w->starting.result;

    if (w->gone || w->rules.state == WORKER_READY) {
        lambda_refuse(req, 403, "InvalidStateTransition", "this worker has started already");
        return;
    }
    body = status == 0 ? body : STR("");
    const struct http1_head *head = http_req_head(req);
    struct str type = http1_header(head, "Lambda-Runtime-Function-Error-Type");
    type = type.n != 0 ? type : http1_header(head, "Lambda-Extension-Function-Error-Type");
    (void)invoke_error(body, type, executor_worker_get_mask(w), r->text, sizeof r->text);
    buf_reset(&w->starting.output);
    (void)buf_addstr(&w->starting.output, body);
    const uint64_t due = sys_mono_us() + INIT_ERROR_US;
    w->rules.wait_limit_us = due < w->rules.wait_limit_us ? due : w->rules.wait_limit_us;
    lambda_accept(req);
    executor_workers_poke(w->pool->node);
}

void lambda_init_error(struct executor_worker *w, struct http_req *req)
{
    http_req_read_all(req, INVOCATION_ERROR_MAX, on_init_error, w);
}

/* ---- the server ---- */

static void on_request(void *arg, struct http_req *req)
{
    struct executor_worker *w = arg;
    const struct http1_head *head = http_req_head(req);
    struct str id = { NULL, 0 };
    const enum invoke_route route =
        w->gone ? INVOKE_UNKNOWN : invoke_route_of(head->method, head->path, &id);

    switch (route) {
    case INVOKE_NEXT:
        on_next(w, req);
        return;
    case INVOKE_RESPONSE:
    case INVOKE_ERROR:
        on_answer(w, req, id, route == INVOKE_ERROR);
        return;
    case INVOKE_INIT_ERROR:
        lambda_init_error(w, req);
        return;
    case INVOKE_EXTENSIONS_STARTED:
    case INVOKE_EXTENSION_REGISTER:
    case INVOKE_EXTENSION_NEXT:
    case INVOKE_EXTENSION_INIT_ERROR:
    case INVOKE_EXTENSION_EXIT_ERROR:
    case INVOKE_EXTENSION_SUBSCRIBE:
        lambda_extensions_request(w, req, route);
        return;
    case INVOKE_UNKNOWN:
        lambda_refuse(
            req, 404, "NotFound",
            "no such path in Lambda's Runtime API 2018-06-01 or Extensions API 2020-01-01");
        return;
    }
}

int lambda_start(struct executor_worker *w, int door)
{
    /* No timeouts on the connection: a handler may be silent for as long as its run may take. */
    const struct http_server_options options = {
        .connections_max = CONNECTIONS_MAX,
        .idle_timeout_ms = UINT_MAX,
        .body_timeout_ms = UINT_MAX,
        .write_timeout_ms = UINT_MAX,
        .partial_max = 2 * INVOCATION_ERROR_MAX,
        .drop_header = "Lambda-Runtime-Function-XRay-Error-Cause",
        .keep_trailers = true,
        .eof_aborts = true, /* no payload goes to a client that has given up */
    };
    const struct http_server_handler handler = { .on_request = on_request, .arg = w };
    const int rc = http_server_start(w->owner.loop->uv, door, &options, &handler, &w->server, NULL);

    if (rc == 0) {
        loop_hold(&w->owner);
    }
    return rc;
}

static void on_server_closed(void *arg)
{
    struct executor_worker *w = arg;

    loop_drop(&w->owner);
}

void lambda_close(struct executor_worker *w)
{
    if (w->server != NULL) {
        http_server_close(TAKE(w->server), 0, on_server_closed, w);
    }
}
