/*
 * Sends a run's output as the response to its submit, for a client that waits and prefers another
 * type to JSON. This lets a job serve an image, a page or a small API.
 *
 *   accepted ─> its end, or 60 ms ─> read ─┬─ it has ended ─> all output; its state is the status
 *                        ^                 ├─ over 64 KiB ──> a stream from here on
 *                        └─────────────────┴─ time is up ───> 202 and its record; it goes on
 *
 * If a streaming run does not succeed, the connection is broken, so that partial output does not
 * look complete.
 */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/base/doc.h"

enum { CHUNK = 32 * 1024, HELD_MAX = 64 * 1024 };

/* The thread-pool job that reads the run's output. */
struct reading {
    struct api_output from;
    bool whole; /* the run had ended before this read began */
    bool wants_note;
    uint64_t pos;
    struct buf held;
    struct api_response said; /* the status and headers that the job has set */
    bool at_end;              /* all output written so far has been read */
    int rc;
};

struct result {
    struct api_call *call;
    struct reading *job;
    struct run run; /* the run's latest record */
    uint64_t wait_ms;
    uint64_t until_ms;
    char type[API_TYPE_CAP]; /* the content type; "": guess it from the output */
    bool of_hook;
    bool begun; /* the job document's output type has been looked up, so reading may begin */
    bool streams;
};

static void reading_release(void *job)
{
    struct reading *r = job;

    (void)sandbox_output_free(r->from.out);
    buf_release(&r->held);
}

/* ---- on a pool thread, unless the output is in memory ---- */

static void work_read(void *job)
{
    struct reading *r = job;

    r->rc = r->from.rc;
    while (r->rc == 0 && r->held.len <= HELD_MAX) {
        /* Read into the stack, not into space reserved in `held`: that would map 64 KiB even for a
         * small response. */
        char piece[CHUNK];
        size_t n = 0;
        r->rc = sandbox_output_read(r->from.out, SANDBOX_STDOUT, &r->pos, piece, CHUNK, &n, NULL);
        if (r->rc != 0 || n == 0) {
            break;
        }
        r->rc = buf_add(&r->held, piece, n);
    }
    r->at_end = r->rc != 0 || r->held.len <= HELD_MAX;
    if (r->rc == 0 && r->wants_note) {
        struct sandbox_note note;
        bool has = sandbox_output_note(r->from.out, SANDBOX_NOTE_RESPONSE, &note);
        api_response_read(has ? (struct str){ note.text, note.len } : STR(""), &r->said);
    }
    r->rc = r->rc == -ENOENT ? 0 : r->rc; /* no output yet */
}

/* ---- on the loop ---- */

static void look(struct api_call *c);

static void headers(struct result *r, const char *state)
{
    struct http_req *req = r->call->req;

    const char *id = ULID_TEXT(r->run.id);
    http_res_header(req, "Agent-Run", id);
    http_res_header(req, "Agent-State", state);
    if (run_is_ended(&r->run) && r->run.exit_code >= 0) {
        http_res_headerf(req, "Agent-Exit-Code", "%d", r->run.exit_code);
    }
    if (!r->of_hook) {
        http_res_headerf(req, "Preference-Applied", "wait=%u", (unsigned)(r->wait_ms / 1000));
    }
    if (r->job->said.location[0] != '\0') {
        http_res_header(req, "Location", r->job->said.location);
    } else {
        http_res_headerf(req, "Location", "/v1/runs/%s", id);
    }
    /* Give the job's page a separate origin, so that its scripts reach neither the API nor a
     * token. */
    http_res_header(req, "Content-Security-Policy", "sandbox allow-scripts allow-forms");
    api_headers_cached(r->call, r->job->said.cache[0] != '\0' ? r->job->said.cache : "no-store");
}

/* Returns the content type, guessed if need be: senders of web hooks request no type, but some
 * check the response's. */
static const char *type_of(const struct result *r)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (r->job->said.type[0] != '\0') {
        return r->job->said.type;
    }
    if (r->type[0] != '\0') {
        return r->type;
    }
    if (json_parse(r->job->held.data, r->job->held.len, NULL, &doc, NULL) == 0) {
        return "application/json";
    }
    return str_is_utf8(buf_str(&r->job->held)) ? "text/plain; charset=utf-8"
                                               : "application/octet-stream";
}

static void send_whole(struct result *r)
{
    int status = r->run.state == RUN_SUCCEEDED ? 200 : r->run.state == RUN_TIMED_OUT ? 504 : 500;

    /* A job that failed may choose its error status, but not a success status. */
    if (r->job->said.status >= (status == 200 ? 200 : 400)) {
        status = r->job->said.status;
    } else {
        r->job->said.cache[0] = status == 200 ? r->job->said.cache[0] : '\0';
    }

    api_state_end(r->call);
    headers(r, run_state_name((enum run_state)r->run.state));
    http_res_send(r->call->req, status, type_of(r), r->job->held.data, r->job->held.len);
}

/* Sends the run's record instead of its output. The run continues, and the client can fetch it by
 * id. */
static void send_record(struct result *r)
{
    api_state_end(r->call);
    if (r->of_hook) { /* a web hook gets 200 and not 202, because Slack accepts only 200 */
        api_send_text(r->call, 200, "application/json", STR("{\"accepted\":true}"));
        return;
    }
    http_res_headerf(r->call->req, "Location", "/v1/runs/%s", ULID_TEXT(r->run.id));
    http_res_headerf(r->call->req, "Preference-Applied", "wait=%u", (unsigned)(r->wait_ms / 1000));
    api_send_run(r->call, 202, &r->run);
}

static void drained(void *arg, struct http_req *req)
{
    struct api_call *c = arg;

    if (c->state != NULL) {
        api_due_set(c, 0, look);
    }
}

static void begin_stream(struct result *r)
{
    const bool has_failed = run_has_ended_unsuccessfully(&r->run);

    r->streams = true;
    /* A client that repeats its call after a broken stream has to learn that the run has failed. */
    headers(r, run_state_name(has_failed ? (enum run_state)r->run.state : RUN_RUNNING));
    http_res_header(r->call->req, "X-Accel-Buffering", "no");
    http_res_begin(r->call->req, r->job->said.status != 0 ? r->job->said.status : 200, type_of(r),
                   drained, r->call);
}

static void was_read(void *arg)
{
    struct result *r = arg;
    struct reading *job = r->job;
    int rc = job->rc;
    bool room = true;

    if (rc == 0 && job->whole && job->at_end) {
        runs_note_result_read(r->call->api->node, r->run.id);
    }
    /* The attempt that we were reading failed, and the run is being retried: start over with the
     * new attempt, unless part of the old output has been sent. */
    if (job->from.attempt != r->run.attempt) {
        job->from.out = sandbox_output_free(job->from.out);
        job->from.attempt = r->run.attempt;
        job->pos = 0;
        memset(&job->said, 0, sizeof job->said);
        buf_reset(&job->held);
        rc = r->streams ? -ECANCELED : 0;
    } else if (job->whole && job->from.rc == -ENOENT && r->run.output_bytes != 0 && !r->streams) {
        api_state_end(r->call);
        api_fail_output_lost(r->call);
        return;
    } else if (rc == 0 && job->whole && job->at_end && !r->streams) {
        send_whole(r);
        return;
    }
    if (!r->streams && rc == 0 && job->held.len > HELD_MAX) {
        begin_stream(r);
    }
    if (r->streams && rc == 0 && job->held.len != 0) {
        room = http_res_write(r->call->req, job->held.data, job->held.len);
        buf_reset(&job->held);
    }
    bool over = r->streams && job->whole && job->at_end;
    if (rc != 0 && !r->streams) {
        api_state_end(r->call);
        api_fail(r->call, 500, "internal", "the output could not be read: %s", err_name(rc));
    } else if (rc != 0 || (over && r->run.state != RUN_SUCCEEDED)) {
        http_res_abort(r->call->req);
    } else if (over) {
        api_state_end(r->call);
        http_res_end(r->call->req);
    } else if (!r->streams && loop_now_ms(r->call->api->loop) >= r->until_ms) {
        send_record(r);
    } else if (room) { /* without room, drained() continues when the client has read */
        api_due_set(r->call, !job->at_end || run_is_ended(&r->run) ? 0 : API_POLL_MS, look);
    }
}

static void look(struct api_call *c)
{
    struct result *r = c->state;

    if (r->begun && r->job != NULL) {
        r->job->whole = run_is_ended(&r->run) && r->job->from.attempt == r->run.attempt;
        r->job->wants_note = !r->streams;
        api_output_read(&r->job, was_read, r);
    }
}

static void on_changed(struct api_call *c, const struct run *run)
{
    struct result *r = c->state;

    r->run = *run;
    if (run_is_ended(run)) {
        api_due_set(c, 0, look);
    }
}

static void on_stop(struct api_call *c)
{
    struct result *r = c->state;

    if (r->streams) {
        http_res_abort(c->req);
    } else {
        send_record(r);
    }
}

static void begin(struct result *r, const struct job *job)
{
    if (job != NULL && job->output_type[0] != '\0') {
        (void)str_copy(r->type, sizeof r->type, str_of(job->output_type));
    }
    r->begun = true;
    api_due_set(r->call, run_is_ended(&r->run) ? 0 : API_POLL_MS, look);
}

static void job_came(void *arg, const struct answer_error *error, const struct job *job,
                     bool created, bool changed)
{
    const struct api_call *c = arg;

    begin(c->state, job);
}

void api_result(struct api_call *c, const struct run *run, uint64_t wait_ms, const char *type)
{
    const bool may_read = api_reader_admit(c);
    struct result *r = api_state_new(c, sizeof *r, NULL);
    struct reading *job = api_state_alloc(c, sizeof *job, reading_release);

    *job = (struct reading){ .from = { .dirs = c->api->node->dirs,
                                       .id = run->id,
                                       .attempt = run->attempt,
                                       .read = work_read },
                             .held = BUF_INIT(HELD_MAX + 2 * CHUNK) };
    *r = (struct result){ .call = c,
                          .job = job,
                          .run = *run,
                          .wait_ms = wait_ms,
                          .until_ms = loop_now_ms(c->api->loop) + wait_ms,
                          .of_hook = type == NULL };
    (void)str_copy(r->type, sizeof r->type, str_of(type));
    if (!may_read || !api_wait(c, run, &(const struct api_waiter){ on_changed, on_stop, NULL })) {
        send_record(r);
        return;
    }
    struct doc *doc = run->job[0] != '\0' ? runs_get_cached_document(c->api->node, run->id) : NULL;
    if (doc != NULL || run->job[0] == '\0') {
        begin(r, doc != NULL ? doc->job : NULL);
    } else {
        node_job_get(c->api->node, str_of(run->job), run->revision, job_came, c);
    }
    doc_unref(doc);
}
