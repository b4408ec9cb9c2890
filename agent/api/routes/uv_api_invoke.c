/*
 * AWS Lambda's Invoke API, translated into a submit, so that every AWS SDK can call a job.
 *
 *   request ─> revision? ─┬─ DryRun ─> 204
 *                         └─ api_submit_for() ─┬─ Event ─> 202
 *                                              └─ the run's end ─> read ─> 200
 *
 * Unlike in uv_api_result.c the response never streams, because its headers must say whether the
 * run failed. It has no time limit either: an SDK would treat any other response as a reason to
 * call again.
 *
 * A repeated call may reach a node that does not own the first call's run. That node forwards the
 * request to the owner without its body, with the run's id and the request's hash instead. The
 * run's record holds a hash of that hash and the idempotency key, so the owner responds only to a
 * caller that could have repeated the call itself.
 */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_invoke.h"
#include "common/base64.h"
#include "common/digest.h"

enum {
    TAIL_BYTES = 4096,
    /* if a handler's error is longer, the response has the run's detail text instead */
    ERROR_MAX = 1024 * 1024,
    CHUNK = 8192,
    TICK_MS = 10000, /* how often to look up the run's owner: a watch does not report a failover */
};

/* The request's state while it waits for the run to end. */
struct invoke {
    struct ulid id;
    struct api_invoke_wishes wishes;
    uint8_t hash[32]; /* the request's hash, without the idempotency key */
};

/* The request's state after the run has ended, which is also its pool job. */
struct outcome {
    struct api_output from;
    struct run run;
    bool wants_tail;
    struct buf failure; /* the response body if the run failed */
    struct buf tail;    /* the end of the log, in base64 */
    int rc;
};

static void outcome_release(void *arg)
{
    struct outcome *v = arg;

    (void)sandbox_output_free(v->from.out);
    buf_release(&v->failure);
    buf_release(&v->tail);
}

/* ---- failed runs ---- */

/* Returns true if the output of this failed run may be an error that its worker's handler reported.
 */
static bool may_have_error(const struct run *run)
{
    /* An error of the type Agent.Retry counts as exit code 75, any other as 1. */
    return run->start == RUN_START_WORKER && run->reason == RUN_REASON_EXIT &&
           (run->exit_code == 1 || run->exit_code == 75);
}

/* The errorType and errorMessage for each reason why a run fails. Where Lambda has a name for a
 * failure, callers get that name. */
static const struct {
    const char *type;
    const char *message;
} failures[RUN_REASON_COUNT] = {
    [RUN_REASON_EXIT] = { "Runtime.ExitError", "the job exited with code" },
    [RUN_REASON_SIGNAL] = { "Runtime.ExitError", "the job was killed by signal" },
    [RUN_REASON_OOM] = { "Runtime.OutOfMemory", "the job went over its memory limit" },
    [RUN_REASON_TIMEOUT] = { "Sandbox.Timedout", "the job went over its timeout" },
    [RUN_REASON_OUTPUT] = { "Function.ResponseSizeTooLarge", "the job wrote too much output" },
    [RUN_REASON_CANCELLED] = { "Agent.Cancelled", "the run was cancelled" },
};

/* Appends the body for a run that did not succeed: `output` when that is its handler's error, else
 * {"errorType", "errorMessage"} from the record. */
static void failure_write(struct buf *out, const struct run *run, struct str output)
{
    const struct json_limits limits = { .big_numbers = true };
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf message = BUF_INIT(2 * RUN_DETAIL_CAP);
    const char *type = failures[run->reason].type;
    struct json_w w;

    /* Pass the output on only if it is a JSON object: a worker that died in mid-response leaves the
     * same exit code, but no valid JSON. */
    if (may_have_error(run) && output.n != 0 &&
        json_parse(output.p, output.n, &limits, &doc, NULL) == 0 &&
        json_root(doc)->type == JSON_OBJECT) {
        (void)buf_addstr(out, output);
        return;
    }
    if (type != NULL) {
        (void)buf_adds(&message, failures[run->reason].message);
    } else {
        (void)buf_addf(&message, "the run ended for the reason '%s'",
                       run_reason_name((enum run_reason)run->reason));
    }
    if (run->reason == RUN_REASON_EXIT || run->reason == RUN_REASON_SIGNAL) {
        (void)buf_addf(&message, " %d",
                       run->reason == RUN_REASON_EXIT ? run->exit_code : run->signal);
    }
    if (run->detail[0] != '\0') {
        (void)buf_addf(&message, ": %s", run->detail);
    }
    json_w_begin(&w, out);
    json_kv_cstr(&w, "errorType", type != NULL ? type : "Agent.RunFailed");
    json_kv_cstr(&w, "errorMessage", buf_cstr(&message));
    json_w_end(&w);
}

/* ---- on a pool thread, unless the output is in memory ---- */

/* Appends a stream from pos on, until it ends or `to` holds `most` bytes. */
static int stream_read(struct sandbox_output *out, enum sandbox_stream stream, uint64_t pos,
                       size_t most, struct buf *to)
{
    size_t n = 1;

    while (n != 0 && to->len < most) {
        void *room = buf_reserve(to, CHUNK);
        int rc = room == NULL ? buf_error(to)
                              : sandbox_output_read(out, stream, &pos, room, CHUNK, &n, NULL);
        if (rc != 0) {
            return rc;
        }
        buf_grow(to, n);
    }
    return 0;
}

static int tail_read(struct outcome *v, struct sandbox_output *out)
{
    AUTO_BUF struct buf text = BUF_INIT((size_t)2 * CHUNK);
    struct sandbox_output_stat stat = { 0 };

    int rc = sandbox_output_stat(out, SANDBOX_STDERR, &stat, NULL);
    uint64_t from = stat.total > TAIL_BYTES ? stat.total - TAIL_BYTES : 0;
    rc = rc == 0 ? stream_read(out, SANDBOX_STDERR, from, CHUNK, &text) : rc;
    /* The marker for bytes that the log dropped can make the text longer than TAIL_BYTES. */
    size_t over = text.len > TAIL_BYTES ? text.len - TAIL_BYTES : 0;
    return rc == 0 ? base64_encode(&v->tail, buf_cstr(&text) + over, text.len - over) : rc;
}

static void work_read(void *job)
{
    struct outcome *v = job;
    AUTO_BUF struct buf error = BUF_INIT(ERROR_MAX + CHUNK);
    struct sandbox_output *out = v->from.out;
    bool succeeded = v->run.state == RUN_SUCCEEDED;

    int rc = v->from.rc;
    if (rc == 0 && !succeeded && may_have_error(&v->run)) {
        rc = stream_read(out, SANDBOX_STDOUT, 0, ERROR_MAX, &error);
    }
    if (rc == 0 && v->wants_tail) {
        rc = tail_read(v, out);
    }
    if (rc == -ENOENT && (!succeeded || v->run.output_bytes == 0)) {
        rc = 0; /* the run never started, or wrote nothing */
    }
    if (rc == 0 && !succeeded) {
        failure_write(&v->failure, &v->run, buf_str(&error));
        rc = buf_error(&v->failure);
    }
    v->rc = rc;
}

/* ---- responses ---- */

static void run_headers(struct api_call *c, const struct run *run)
{
    char uuid[UUID_TEXT_CAP];

    const char *id = ULID_TEXT(run->id);
    ulid_format_uuid(run->id, uuid);
    http_res_header(c->req, "x-amzn-RequestId", uuid);
    http_res_headerf(c->req, "Location", "/v1/runs/%s", id);
}

static void output_send(struct api_call *c, const struct body *output)
{
    struct str bytes;

    if (body_bytes(output, &bytes)) {
        api_send_text(c, 200, "application/json", bytes);
        return;
    }
    const int fd = body_open(output);
    if (fd < 0) {
        api_fail(c, 500, "internal", "the output could not be read: %s", err_name(fd));
    } else {
        api_headers(c);
        http_res_send_file(c->req, 200, "application/json", fd, 0, body_size(output));
    }
}

static void was_read(void *arg)
{
    struct api_call *c = arg;
    struct outcome *v = c->state;
    const int rc = v->rc;

    if (rc != 0) {
        api_fail(c, rc == -ENOENT ? 410 : 500, rc == -ENOENT ? "gone" : "internal",
                 "run %s has ended, but its output could not be read: %s", ULID_TEXT(v->run.id),
                 err_name(rc));
        return;
    }
    run_headers(c, &v->run);
    http_res_headerf(c->req, "X-Amz-Executed-Version", "%u", v->run.revision);
    if (v->wants_tail) {
        http_res_header(c->req, "X-Amz-Log-Result", buf_cstr(&v->tail));
    }
    if (v->run.state != RUN_SUCCEEDED) {
        http_res_header(c->req, "X-Amz-Function-Error", "Unhandled");
    }
    if (v->run.state != RUN_SUCCEEDED || v->from.out == NULL) {
        api_send_text(c, 200, "application/json", buf_str(&v->failure));
    } else {
        output_send(c, sandbox_output_part(v->from.out, SANDBOX_PART_STDOUT));
    }
}

/* ---- waiting for the end ---- */

/* Sends a 503: the run continues, but this node cannot deliver its result. */
static void give_up(struct api_call *c, const char *why)
{
    const struct invoke *v = c->state;

    api_state_end(c);
    api_fail(c, 503, "draining", "%s; run %s was accepted and goes on", why, ULID_TEXT(v->id));
}

static void on_stop(struct api_call *c)
{
    give_up(c, "the node is stopping");
}

static void on_changed(struct api_call *c, const struct run *run)
{
    const struct invoke *v = c->state;
    struct outcome *o = run_is_ended(run) ? api_state_new(c, sizeof *o, outcome_release) : NULL;

    if (o != NULL) {
        o->from = (struct api_output){
            .dirs = c->api->node->dirs, .id = run->id, .attempt = run->attempt, .read = work_read
        };
        o->run = *run;
        o->wants_tail = v->wishes.tail;
        buf_init(&o->failure, ERROR_MAX + CHUNK);
        buf_init(&o->tail, (size_t)2 * TAIL_BYTES);
        runs_note_result_read(c->api->node, run->id);
        api_output_read(&c->state, was_read, c);
    }
}

static void record_came(void *arg, const struct answer_error *error, const struct run *run,
                        bool replayed)
{
    struct api_call *c = arg;

    if (error != NULL) {
        give_up(c, "the run's owner does not answer");
    } else {
        on_changed(c, run);
    }
}

static void ask_owner(struct api_call *c, const char *owner)
{
    const struct invoke *v = c->state;
    char hash[2 * sizeof v->hash + 1];

    const char *id = ULID_TEXT(v->id);
    str_hex(hash, v->hash, sizeof v->hash);
    api_state_end(c);
    api_proxy_instead(c, owner,
                      (const char *const[]){ "Agent-Run", id, "Agent-Request-Hash", hash, NULL });
}

static void located(void *arg, const struct answer_error *error, struct str name)
{
    struct api_call *c = arg;
    struct invoke *v = c->state;
    char owner[RUN_NODE_CAP];

    if (error != NULL || name.n == 0 || str_copy(owner, sizeof owner, name) != 0) {
        runs_get(c->api->node, v->id, record_came, c);
    } else if (v->wishes.key.p == NULL || api_is_hop(c)) {
        give_up(c, "another node has taken the run over");
    } else {
        ask_owner(c, owner);
    }
}

/* Finds out who owns the run now, and whether it has ended before the watch began. */
static void look(struct api_call *c)
{
    struct invoke *v = c->state;

    api_due_set(c, TICK_MS, look);
    runs_find_node_of_run(c->api->node, v->id, located, c);
}

static void wait_begin(struct api_call *c, const struct run *run, bool replayed,
                       const uint8_t hash[32])
{
    if (api_refuse_deleted(c, run)) {
        return;
    }
    api_audit_accepted(c, run, 200);
    struct invoke *v = api_state_new(c, sizeof *v, NULL);
    v->id = run->id;
    memcpy(v->hash, hash, sizeof v->hash);
    INSIST(api_invoke_wishes(c->head, &v->wishes, NULL) == 0); /* api_invoke() has checked them */
    api_due_set(c, TICK_MS, look);
    if (c->api->closing ||
        !api_wait(c, run, &(const struct api_waiter){ on_changed, on_stop, look })) {
        give_up(c, c->api->closing ? "the node is stopping" : "too many clients wait");
    }
}

/* ---- a repeated call that another node forwards ---- */

static void first_came(void *arg, const struct answer_error *error, const struct run *run,
                       bool replayed)
{
    struct api_call *c = arg;
    struct api_invoke_wishes wishes;
    uint8_t hash[32];
    uint8_t keyed[32];

    if (error == NULL && strcmp(run->job, c->param) == 0 &&
        api_invoke_wishes(c->head, &wishes, NULL) == 0 && wishes.key.p != NULL &&
        str_unhex(http1_header(c->head, "Agent-Request-Hash"), hash, sizeof hash) == 0) {
        api_request_keyed(hash, wishes.key, keyed);
        if (mem_equal_ct(keyed, run->request_hash, sizeof keyed)) {
            wait_begin(c, run, true, hash);
            return;
        }
    }
    api_fail(c, 404, "unknown_run", "this node has no run for this invocation");
}

/* ---- the request ---- */

static void event_accepted(struct api_call *c, const struct run *run, bool replayed,
                           const uint8_t hash[32])
{
    api_audit_accepted(c, run, 202);
    run_headers(c, run);
    api_send_text(c, 202, NULL, STR(""));
}

static void submit(struct api_call *c)
{
    struct api_invoke_wishes wishes = { 0 };

    INSIST(api_invoke_wishes(c->head, &wishes, NULL) == 0);
    if (wishes.type == API_INVOKE_DRY_RUN) {
        http_res_header(c->req, "x-amzn-RequestId", c->request_id);
        api_send_text(c, 204, NULL, STR(""));
    } else {
        api_submit_for(c, wishes.key,
                       wishes.type == API_INVOKE_EVENT ? event_accepted : wait_begin);
    }
}

static void job_came(void *arg, const struct answer_error *error, const struct job *job,
                     bool created, bool changed)
{
    struct api_call *c = arg;
    uint32_t revision = 0;

    INSIST(api_invoke_revision(c->second, c->head->query, &revision, NULL) == 0);
    if (error != NULL) {
        api_fail_node(c, error);
    } else if (revision != 0 && revision != job->revision) {
        api_fail(c, 404, "unknown_job",
                 "job '%s' is at revision %u, and only its current revision can be called",
                 c->param, job->revision);
    } else {
        submit(c);
    }
}

void api_invoke_aim(struct api_call *c)
{
    struct str job;
    struct str qualifier;

    if (api_invoke_name(str_of(c->param), &job, &qualifier)) {
        /* The qualifier comes after the job's name, so the move does not overwrite it. */
        memmove(c->param, job.p, job.n);
        c->param[job.n] = '\0';
        c->second = qualifier;
    }
}

void api_invoke(struct api_call *c)
{
    struct api_invoke_wishes wishes = { 0 };
    struct ulid first;
    struct err e;
    uint32_t revision = 0;

    int rc = api_invoke_wishes(c->head, &wishes, &e);
    rc = rc == 0 ? api_invoke_revision(c->second, c->head->query, &revision, &e) : rc;
    if (rc != 0) {
        api_fail(c, rc == -ENOENT ? 404 : 400, rc == -ENOENT ? "unknown_job" : "bad_request", "%s",
                 e.text);
    } else if (api_is_hop(c) && ulid_parse(http1_header(c->head, "Agent-Run"), &first) == 0) {
        runs_get(c->api->node, first, first_came, c);
    } else if (revision != 0 || wishes.type == API_INVOKE_DRY_RUN) {
        node_job_get(c->api->node, str_of(c->param), 0, job_came, c);
    } else {
        submit(c);
    }
}
