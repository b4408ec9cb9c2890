/*
 * A web hook's response in the format of Lambda's function URLs. The run's output is a result with
 * status, headers and body, so it is read whole when the run has ended.
 *
 *   accepted ─┬─ succeeded ─> read ─> the result's response, or 502 if the result is invalid
 *             ├─ any other end ─> 502, or 504 for a timeout
 *             └─ time is up ─> 504; the run goes on
 */
#include <errno.h>
#include <stdio.h>

#include "agent/api/api_internal.h"
#include "agent/triggers/function_url.h"

enum { CHUNK = 32 * 1024, PATH_CAP = RUN_JOB_CAP + TRIGGER_NAME_MAX + 16 };

/* The request's state while it waits for the run to end. */
struct waiting {
    struct ulid id;
    char path[PATH_CAP]; /* the hook's URL path */
};

/* The request's state after the run has ended, which is also its pool job. */
struct reading {
    struct api_output from;
    struct waiting of;
    bool is_empty;
    struct trigger_url_response response;
    int rc;
    struct err error;
};

static void reading_release(void *job)
{
    struct reading *r = job;

    (void)sandbox_output_free(r->from.out);
    trigger_url_response_release(&r->response);
}

/* Reads the run's whole output and parses it into r->response. Runs on a pool thread, unless the
 * output is in memory. */
static void work_read(void *job)
{
    struct reading *r = job;
    AUTO_BUF struct buf result = BUF_INIT(TRIGGER_URL_RESULT_MAX);
    char piece[CHUNK];
    uint64_t pos = 0;

    r->rc = r->is_empty ? 0 : r->from.rc;
    for (size_t n = r->is_empty ? 0 : 1; r->rc == 0 && n != 0;) {
        r->rc = sandbox_output_read(r->from.out, SANDBOX_STDOUT, &pos, piece, CHUNK, &n, NULL);
        r->rc = r->rc == 0 ? buf_add(&result, piece, n) : r->rc;
    }
    if (r->rc == -ENOBUFS) {
        (void)err_say(&r->error, r->rc, "it has over %d bytes", TRIGGER_URL_RESULT_MAX);
    } else if (r->rc == 0) {
        r->rc = trigger_url_build_response(buf_str(&result), str_of(r->of.path), &r->response,
                                           &r->error);
    }
}

static void name_run(struct api_call *c, struct ulid run)
{
    http_res_header(c->req, "Agent-Run", ULID_TEXT(run));
}

static void was_read(void *arg)
{
    struct api_call *c = arg;
    const struct reading *r = c->state;
    const char *type = "application/json";
    const char *cache = "no-store";
    struct str name;
    struct str value;

    name_run(c, r->of.id);
    if (r->rc == -ENOENT) {
        api_fail(c, 502, "bad_result",
                 "the run has succeeded, but this node cannot get its output");
        return;
    }
    if (r->rc != 0) {
        api_fail(c, 502, "bad_result",
                 "the run's output is not a valid response for a function URL: %s",
                 err_text(&r->error)[0] != '\0' ? err_text(&r->error) : err_name(r->rc));
        return;
    }
    for (struct str rest = buf_str(&r->response.headers);
         str_split(&rest, '\0', &name) && str_split(&rest, '\0', &value);) {
        if (str_ieqs(name, "Content-Type")) {
            type = value.p;
        } else if (str_ieqs(name, "Cache-Control")) {
            cache = value.p;
        } else if (!api_hook_owns_header(c, name)) {
            http_res_header(c->req, name.p, value.p);
        }
    }
    /* Give the job's page a separate origin, so that its scripts reach neither the API nor a
     * token. */
    http_res_header(c->req, "Content-Security-Policy", "sandbox allow-scripts allow-forms");
    api_headers_cached(c, cache);
    http_res_send(c->req, r->response.status, type, r->response.body.data, r->response.body.len);
}

static void give_up(struct api_call *c, int status, const char *code, const char *why)
{
    const struct waiting *v = c->state;

    name_run(c, v->id);
    api_state_end(c);
    api_fail(c, status, code, "%s", why);
}

static void on_due(struct api_call *c)
{
    give_up(c, 504, "timeout", "the run has not ended within the hook's \"wait\", and goes on");
}

static void on_stop(struct api_call *c)
{
    give_up(c, 503, "draining", "the node is stopping; the run was accepted and goes on");
}

static void on_changed(struct api_call *c, const struct run *run)
{
    const struct waiting of = *(const struct waiting *)c->state;

    if (!run_is_ended(run)) {
        return;
    }
    if (run->state != RUN_SUCCEEDED) { /* no details: the hook's sender may not read the run */
        give_up(c, run->state == RUN_TIMED_OUT ? 504 : 502, "run_failed", "the run has failed");
        return;
    }
    struct reading *r = api_state_new(c, sizeof *r, reading_release);
    r->from = (struct api_output){
        .dirs = c->api->node->dirs, .id = run->id, .attempt = run->attempt, .read = work_read
    };
    r->of = of;
    r->is_empty = run->output_bytes == 0;
    runs_note_result_read(c->api->node, run->id);
    api_output_read(&c->state, was_read, c);
}

void api_function_url_result(struct api_call *c, const struct run *run, uint64_t wait_ms,
                             struct str hook)
{
    const bool may_read = api_reader_admit(c); /* Pool: each token prefix gets only its share. */
    struct waiting *v = api_state_new(c, sizeof *v, NULL);

    v->id = run->id;
    (void)snprintf(v->path, sizeof v->path, "/v1/hooks/%s/%.*s", run->job, STR_ARG(hook));
    api_due_set(c, wait_ms, on_due);
    if (!may_read || !api_wait(c, run, &(const struct api_waiter){ on_changed, on_stop, NULL })) {
        give_up(c, 503, "queue_full", "too many clients wait; the run was accepted and goes on");
    }
}
