/*
 * The API on a sandbox's own loopback: /v1 for a job with "submits", /2 for an IronWorker task.
 *
 * The socket identifies the calling run. The token proves that the call comes from the run's
 * program, and not from a URL that somebody has tricked the program into fetching. No other socket
 * and no node's port accepts the token, so it expires with the sandbox.
 */
#include <stdio.h>

#include "agent/api/api_internal.h"
#include "agent/triggers/uv_pipelines.h"
#include "common/mem.h"
#include "common/sys/sys_fd.h"

enum { CONNECTIONS_MAX = 256, BUFFERED_MAX = 16 * 1024 * 1024 };

static void socket_gone(void *arg)
{
    struct api_socket *s = arg;
    struct api *a = s->api;

    fd_close(s->fd);
    mem_wipe(s->caller.token, sizeof s->caller.token);
    mem_free(s);
    api_server_gone(a);
}

static void socket_close(struct api_socket *s, unsigned grace_ms)
{
    list_remove(&s->link);
    query_forget(s->api->node, s);
    if (s->server != NULL) {
        http_server_close(s->server, grace_ms, socket_gone, s);
    } else {
        socket_gone(s);
    }
}

/* ---- what a run may do ---- */

/* Clears the calling run's prefix if `job` lies outside it, so that the tenant checks let the
 * request pass: the operator may have allowed a tenant's job to start that job. */
static void aim_at(struct api_call *c, const char *job)
{
    if (!str_starts(str_of(job), c->caller.prefix)) {
        c->caller.prefix[0] = '\0';
        c->caller.tenant = false;
    }
}

/* Returns true if `run` was started by a run of `job`. Any run of the job counts, so that a retry
 * can find what an earlier attempt started. */
static bool was_started_by(const struct run *run, const char *job)
{
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(run);

    return str_starts(cause.token, API_RUN_CALLER) && str_eqs(cause.job, job) &&
           run->debug == RUN_DEBUG_NONE;
}

static void refuse_unknown_run(struct api_call *c)
{
    api_fail(c, 404, "unknown_run", "run '%.64s' does not exist, or was not started by job '%s'",
             c->param, c->socket->job);
}

static void refuse_unlisted_job(struct api_call *c, const char *job)
{
    api_fail(c, 403, "forbidden", "job '%s' does not list '%.64s' in \"submits\"", c->socket->job,
             job);
}

static void note_wait(struct api_call *c, const struct run *child)
{
    const struct api_socket *s = c->socket;
    const struct runs_parent parent = { s->caller.run, s->job, s->is_worker };

    runs_note_waiting_parent(c->api->node, scope_of(c), &parent, child);
}

static void dispatch_request(struct api_call *c)
{
    if (!api_proxy_run(c)) {
        api_call_go(c);
    }
}

/* A run that asks about a pipeline waits for each of its steps. The route's handler reports errors.
 */
static void on_pipeline_read(void *arg, const struct answer_error *error, struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct run step;

    if (error == NULL && json_parse(text.p, text.n, NULL, &doc, NULL) == 0) {
        for (const struct json *v = json_first(json_root(doc), "steps"); v != NULL; v = v->next) {
            const struct json *record = json_get(v, "run");
            if (record != NULL && run_from_json(record, &step, NULL) == 0) {
                note_wait(arg, &step);
            }
        }
    }
    dispatch_request(arg);
}

static void serve_run(struct api_call *c, const struct run *run)
{
    /* Without its prefix, the caller would reach the steps of other tenants. */
    if (!str_starts(str_of(run->job), c->caller.prefix) &&
        strstr(c->route->pattern, "/pipeline") != NULL) {
        api_fail(c, 403, "forbidden", "job '%s' cannot follow a pipeline outside its tenant '%s'",
                 c->socket->job, c->caller.prefix);
        return;
    }
    note_wait(c, run);
    aim_at(c, run->job);
    if (str_ends(str_of(c->route->pattern), "/pipeline")) {
        pipelines_get(c->api->node, CALLER_NODE, run->id, 0, on_pipeline_read, c);
    } else {
        dispatch_request(c);
    }
}

/* Decides whether the calling run may read c->step. It gets a 403 only for a step that it can see
 * in the root's pipeline anyway. */
static void on_root_read(void *arg, const struct answer_error *error, const struct run *root,
                         bool replayed)
{
    struct api_call *c = arg;
    const struct str job = str_of(c->step->job);

    if (error != NULL && error->code != ANSWER_UNKNOWN_RUN) {
        api_fail_node(c, error);
    } else if (error != NULL || !was_started_by(root, c->socket->job) ||
               !str_starts(job, c->caller.prefix)) {
        refuse_unknown_run(c);
    } else if (!str_matches(job, str_of(c->socket->submits))) {
        refuse_unlisted_job(c, c->step->job);
    } else {
        serve_run(c, c->step);
    }
}

/* A step's payload is the output of an earlier step, whose job need not be in "submits". */
static bool is_route_open_for_steps(const struct api_route *route)
{
    return strcmp(route->method, "GET") == 0 && !str_ends(str_of(route->pattern), "/payload");
}

static void run_came(void *arg, const struct answer_error *error, const struct run *run,
                     bool replayed)
{
    struct api_call *c = arg;

    if (error != NULL && error->code != ANSWER_UNKNOWN_RUN) {
        api_fail_node(c, error);
    } else if (error == NULL && was_started_by(run, c->socket->job)) {
        serve_run(c, run);
    } else if (error == NULL && run_is_step(run) && is_route_open_for_steps(c->route)) {
        c->step = scope_alloc(scope_of(c), sizeof *c->step, NULL);
        *c->step = *run;
        runs_get_record_from_any_node(c->api->node, run_get_pipeline(run), on_root_read, c);
    } else {
        refuse_unknown_run(c);
    }
}

void api_socket_go(struct api_call *c)
{
    const struct api_route *route = c->route;
    const bool starts = route->is_call && route->reach == API_REACH_JOB;
    const bool follows =
        route->reach == API_REACH_RUN &&
        (strcmp(route->method, "GET") == 0 || str_ends(str_of(route->pattern), "/cancel"));
    struct ulid id;

    if (starts && !str_matches(str_of(c->param), str_of(c->socket->submits))) {
        refuse_unlisted_job(c, c->param);
    } else if (starts && http1_header(c->head, "X-Callback-Url").p != NULL) {
        api_fail(c, 403, "forbidden",
                 "a run cannot ask for a call-back when it submits a job: put \"callbacks\" "
                 "into that job's document");
    } else if (starts) {
        aim_at(c, c->param);
        api_call_go(c);
    } else if (!follows) {
        api_fail(c, 403, "forbidden",
                 "a run can only start the jobs in its \"submits\", and read or cancel their runs");
    } else if (api_param_run(c, &id)) {
        runs_get_record_from_any_node(c->api->node, id, run_came, c);
    }
}

/* ---- the server of one sandbox ---- */

static void on_request(void *arg, struct http_req *req)
{
    struct api_socket *s = arg;
    const struct api_options *opt = &s->api->opt;

    if (s->caller.project[0] != '\0' && opt->iron != NULL &&
        (s->submits[0] == '\0' || api_path_is_iron(http_req_head(req)->path))) {
        opt->iron(opt->arg, req, &s->caller);
    } else {
        api_request(s->api, req, s);
    }
}

static void on_answer(void *arg, const struct http_req *req, int status)
{
    api_audit(((struct api_socket *)arg)->api, req, status);
}

static bool take_rights(struct api_socket *s, const struct job *job)
{
    AUTO_JSON struct json_doc *iron = NULL;
    struct api_run_caller *caller = &s->caller;

    for (size_t i = 0; i < job->submits.n; i++) {
        const size_t at = strlen(s->submits);
        (void)snprintf(s->submits + at, sizeof s->submits - at, "%s%s", at != 0 ? " " : "",
                       job->submits.v[i]);
    }
    return job->iron == NULL || (job->submits.n != 0 && !s->api->node->settings.iron.task_socket) ||
           (json_parse(job->iron, strlen(job->iron), NULL, &iron, NULL) == 0 &&
            str_copy(caller->project, sizeof caller->project,
                     json_slice(json_root(iron), "project")) == 0 &&
            str_copy(caller->prefix, sizeof caller->prefix,
                     json_slice(json_root(iron), "prefix")) == 0);
}

/* Starts the socket's HTTP server once the job document is there. The rights come from the revision
 * that the sandbox runs, and not from a newer one. */
static void job_came(void *arg, const struct answer_error *error, const struct job *job,
                     bool created, bool changed)
{
    struct api_socket *s = arg;
    const struct http_server_options options = {
        .connections_max =
            error == NULL && job->submits.n != 0 ? CONNECTIONS_MAX : HTTP_SERVER_SMALL,
        .partial_max = BUFFERED_MAX,
        .answers_max = BUFFERED_MAX,
    };
    const struct http_server_handler handler = { .on_request = on_request,
                                                 .on_answer = on_answer,
                                                 .arg = s };

    if (error != NULL || s->caller.token[0] == '\0' || !take_rights(s, job) ||
        http_server_start(s->api->loop->uv, fd_take(&s->fd), &options, &handler, &s->server,
                          NULL) != 0) {
        log_warn("cannot offer the node's API inside the sandbox of run %s",
                 ULID_TEXT(s->caller.run));
        socket_close(s, 0);
    }
}

static void began(void *arg, const struct executor_sandbox *sandbox, int fd)
{
    struct api *a = arg;
    struct api_socket *s = mem_zalloc(sizeof *s);

    s->api = a;
    s->fd = fd;
    s->caller.run = sandbox->id;
    s->is_worker = sandbox->job != NULL && sandbox->job->worker.speaks != JOB_NO_WORKER;
    memcpy(s->job, sandbox->run->job, sizeof s->job);
    executor_run_token(a->node, sandbox->id, sandbox->attempt, s->caller.token);
    list_push_back(&a->sockets, &s->link);
    a->servers++;
    if (sandbox->job != NULL) {
        job_came(s, NULL, sandbox->job, false, false);
    } else {
        node_job_get(a->node, str_of(s->job), sandbox->run->revision, job_came, s);
    }
}

static void ended(void *arg, struct ulid sandbox, int exit_code)
{
    struct api *a = arg;

    api_terminal_ended(a, sandbox, exit_code);
    LIST_EACH_SAFE (l, &a->sockets) {
        struct api_socket *s = LIST_ITEM(l, struct api_socket, link);
        if (ulid_eq(s->caller.run, sandbox)) {
            socket_close(s, 0);
        }
    }
}

void api_sockets_start(struct api *a)
{
    const struct executor_sockets sockets = {
        .api = began, .terminal = api_terminal_began, .ended = ended, .arg = a
    };

    executor_set_sockets(a->node, &sockets);
}

/* Stops serving the API to all sandboxes. They keep their listening sockets, so connections queue
 * there for the next agent process. */
void api_sockets_stop(struct api *a, unsigned grace_ms)
{
    executor_set_sockets(a->node, NULL);
    LIST_EACH_SAFE (l, &a->sockets) {
        socket_close(LIST_ITEM(l, struct api_socket, link), grace_ms);
    }
}
