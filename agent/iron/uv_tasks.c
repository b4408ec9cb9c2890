/* The operations on one task: get, logs, cancel and progress. */
#include <stdio.h>

#include "agent/iron/uv_iron_internal.h"

enum { TARGET_CAP = 96 };

/* Builds the target "/v1/runs/ID" followed by `more`. */
static const char *run_target(const struct iron_call *c, const char *more, char dst[TARGET_CAP])
{
    (void)snprintf(dst, TARGET_CAP, "/v1/runs/%s%s", ULID_TEXT(c->run.id), more);
    return dst;
}

/* ---- finding ---- */

static void run_came(struct iron_call *c)
{
    iron_step_fn *const *then = c->state;

    if (c->status != 404 && !iron_agreed(c)) {
        return;
    }
    if (c->status == 200 && run_from_json(iron_reply(c), &c->run, NULL) == 0) {
        c->job = iron_job(c->node, str_of(c->run.job));
        if (iron_project_has(&c->project, c->run.job, c->job)) {
            (*then)(c);
            return;
        }
    }
    iron_say(c, 404, "Task not found"); /* also for another project's task */
}

void iron_find_task(struct iron_call *c, iron_step_fn *then)
{
    char target[TARGET_CAP];

    if (ulid_parse_any(str_of(c->id), &c->run.id) != 0) {
        iron_say(c, 404, "Task not found");
    } else if (then == iron_task_progress && ulid_eq(c->run.id, c->caller)) {
        /* A task sets its own progress, so it runs on this node. Skip the lookup of the run, whose
         * owner node may be unreachable. */
        then(c);
    } else {
        c->state = scope_alloc(scope_of(c), sizeof then, NULL);
        memcpy(c->state, &then, sizeof then);
        iron_ask(c, IRON_AS_READER, "GET", run_came, "%s", run_target(c, "", target));
    }
}

/* ---- showing ---- */

static void payload_came(struct iron_call *c)
{
    if (c->status != 410 && !iron_agreed(c)) {
        return;
    }
    if (c->status != 410) {
        json_kv_str(&c->w, "payload", buf_str(&c->text));
    }
    iron_send(c);
}

void iron_task_get(struct iron_call *c)
{
    char target[TARGET_CAP];

    iron_begin(c, NULL);
    if (!iron_ok(c, iron_task_write(&c->w, &c->project, &c->run, c->job), NULL)) {
        return;
    }
    /* As in /v1, the payload is shown only to tokens with the submit scope. */
    if (c->run.payload_bytes == 0 || c->run.payload_bytes > IRON_PAYLOAD_MAX ||
        !token_has(&c->token, TOKEN_SUBMIT)) {
        json_kv_cstr(&c->w, "payload", "");
        iron_send(c);
    } else {
        iron_ask(c, IRON_AS_READER, "GET", payload_came, "%s", run_target(c, "/payload", target));
    }
}

/* ---- logs, streamed from /v1 to the client ---- */

static void log_drained(void *arg, struct http_req *req)
{
    const struct iron_call *c = arg;

    if (c->up != NULL) {
        http_call_resume(c->up);
    }
}

static void log_head(void *arg, struct http_call *up, const struct http1_head *head)
{
    struct iron_call *c = arg;

    if (head->status == 200) {
        iron_headers(c);
        http_res_begin(c->req, 200, "text/plain; charset=utf-8", log_drained, c);
    }
}

static void log_data(void *arg, struct http_call *up, struct str data)
{
    struct iron_call *c = arg;

    if (!http_res_started(c->req)) {
        iron_ask_data(c, up, data);
    } else if (!http_res_write(c->req, data.p, data.n)) {
        http_call_pause(up);
    }
}

static void log_ended(struct iron_call *c)
{
    if (!http_res_started(c->req)) {
        iron_say(c, c->status == 404 || c->status == 410 ? 404 : 503, "Log not found: %s",
                 iron_reply_detail(c));
    } else if (c->status == 200) {
        http_res_end(c->req);
    } else {
        http_res_abort(c->req);
    }
}

static void send_log(struct iron_call *c, const char *which)
{
    const struct http_call_events events = {
        .on_head = log_head, .on_data = log_data, .on_done = iron_ask_done, .arg = c
    };
    char target[TARGET_CAP];

    if (c->run.started_us == 0 && !run_is_ended(&c->run)) {
        /* The task has not started. IronWorker's npm client keeps waiting for the log as long as
         * the error message has the word "log". */
        iron_say(c, 404, "Log not found");
    } else if (iron_ask_new(c, IRON_AS_READER, "GET", run_target(c, which, target), log_ended,
                            &events) != NULL) {
        http_call_send(c->up);
    }
}

void iron_task_log(struct iron_call *c)
{
    send_log(c, "/logs?stream=both");
}

void iron_task_outlog(struct iron_call *c)
{
    send_log(c, "/output?follow=false"); /* a log: whatever there is, also after a failure */
}

/* ---- cancel ---- */

static void cancelled(struct iron_call *c)
{
    if (c->status == 409 || iron_agreed(c)) { /* 409: the task has ended meanwhile */
        iron_say(c, 200, "Cancelled");
    }
}

void iron_task_cancel(struct iron_call *c)
{
    char target[TARGET_CAP];

    if (run_is_ended(&c->run)) {
        iron_say(c, 200, "Cancelled");
    } else {
        iron_ask(c, IRON_AS_CALLER, "POST", cancelled, "%s", run_target(c, "/cancel", target));
    }
}

/* ---- progress: forwarded to the node that runs the task, or else to the run's owner ---- */

static void progress_passed(struct iron_call *c)
{
    const char *msg = json_text(iron_reply(c), "msg");

    if (msg[0] == '\0') {
        iron_say(c, 503, "the node that has the task did not answer");
    } else {
        iron_say(c, c->status, "%s", msg);
    }
}

/* Forwards the progress to another node. Returns false if that node is unreachable or the request
 * has had two hops. */
static bool pass_progress(struct iron_call *c, struct str node)
{
    const struct run_progress *progress = c->state;
    const struct str hop = http1_header(c->head, "Agent-Hop");
    const struct http_call_events events = {
        .on_data = iron_ask_data, .on_done = iron_ask_done, .arg = c, .scope = scope_of(c)
    };
    char target[IRON_TARGET_MAX];
    struct http_target to;

    if ((hop.p != NULL && !str_eqs(hop, "1")) || !peer_find_address(c->node, node, &to) ||
        str_copy(target, sizeof target, c->head->path) != 0) {
        return false;
    }
    iron_begin(c, NULL);
    json_kv_u64(&c->w, "percent", progress->percent);
    json_kv_cstr(&c->w, "msg", progress->text);
    json_w_end(&c->w);
    buf_reset(&c->text);
    c->then = progress_passed;
    c->up = http_call_new(peer_get_stream_client(c->node), &to, "POST", target, 64 * 1024, &events);
    http_call_headerf(c->up, "Authorization", "OAuth %s", c->token_text);
    http_call_header(c->up, "Agent-Hop", hop.p != NULL ? "2" : "1");
    http_call_body(c->up, c->out.data, c->out.len);
    http_call_deadline(c->up, 10000);
    http_call_send(c->up);
    return true;
}

static void progress_kept(void *arg, const struct answer_error *error, struct str text)
{
    if (error != NULL) {
        iron_say(arg, 503, "the progress could not be stored: %s", error->detail);
    } else {
        iron_say(arg, 200, "Progress set");
    }
}

static void owner_found(void *arg, const struct answer_error *error, struct str owner)
{
    struct iron_call *c = arg;

    if (error != NULL || owner.n == 0 || !pass_progress(c, owner)) {
        runs_set_progress(c->node, c->run.id, c->state, progress_kept, c);
    }
}

static void progress_forward(struct iron_call *c, const struct run_progress *progress)
{
    const bool runs_elsewhere = c->run.state == RUN_RUNNING &&
                                !base_is_self(c->node, str_of(c->run.node)) &&
                                http1_header(c->head, "Agent-Hop").p == NULL;

    c->state = scope_alloc(scope_of(c), sizeof *progress, NULL);
    memcpy(c->state, progress, sizeof *progress);
    if (!runs_elsewhere || !pass_progress(c, str_of(c->run.node))) {
        runs_find_node_of_run(c->node, c->run.id, owner_found, c);
    }
}

void iron_task_progress(struct iron_call *c)
{
    struct run_progress progress = { .at_us = sys_wall_us() };
    struct str text = STR("");
    uint64_t percent = 0;
    struct err e = { 0 };
    int rc = iron_read_count(json_root(c->body), "percent", 100, &percent, &e);

    rc = rc != 0 ? rc : iron_read_text(json_root(c->body), "msg", IRON_BODY_MAX, &text, &e);
    if (!iron_ok(c, rc, &e)) {
        return;
    }
    progress.percent = (uint8_t)percent;
    run_set_text(progress.text, sizeof progress.text, text);
    if (c->project.of_task && !ulid_eq(c->run.id, c->caller)) {
        iron_say(c, 403, "a task sets only its own progress");
    } else if (executor_set_progress(c->node, c->run.id, &progress)) {
        iron_say(c, 200, "Progress set");
    } else if (c->project.of_task) {
        /* The task no longer runs here. Do not forward the request, because a task's token is valid
         * only on this node. This is no error, because a task cannot know when its run ends. */
        iron_say(c, 200, "Progress not set: the task is not running");
    } else {
        progress_forward(c, &progress);
    }
}
