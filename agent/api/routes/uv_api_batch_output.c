/*
 * Streams the results of a batch, in input order or as its runs end: either the raw bytes of one
 * stream, or a line of JSON for each run. With follow it waits for runs that have not ended;
 * otherwise it skips them. A lost record or output gives a line with "output_gone". In a raw stream
 * it gives 410, or breaks off a response that has begun. A followed raw output also breaks off
 * unless the batch succeeds.
 *
 *   the batch ─> its next run ─┬─ has ended ─> read a chunk, or its line (pool) ─> write ─> …
 *        ^                     └─ has not: wait for its end, or the batch's
 *        └───────────────────────────── each second ─────────┘
 *
 * In the order of ends, the line of a run that ends while the client follows is made from memory.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/api/api_internal.h"
#include "agent/base/uv_bodies.h"
#include "common/base64.h"

enum {
    CHUNK = 64 * 1024,
    SMALL_CHUNK = 4096, /* for a short stream: a buffer of CHUNK bytes is a mapping of its own */
    LINE_STREAM_MAX = 1024 * 1024, /* for longer output or log, a run's JSON line has only a URL */
    TICK_MS = 1000,
};

enum mark {
    MARK_NEW, /* like MARK_ASK, unless the batch has yet to create the run */
    MARK_ASK,
    MARK_WAITS,
    MARK_DONE,
    MARK_UNKNOWN, /* done, without a record */
};

struct wish {
    enum sandbox_stream stream;
    bool follow;
    bool is_result; /* the output, and not the log or a named attempt */
    bool as_ended;
    bool logs;      /* JSON lines include the log */
    uint32_t first; /* runs before this index are left out */
};

/* The thread-pool job that reads the output of one run of the batch. */
struct reading {
    struct node_dirs dirs;
    struct wish wish;
    bool lines;
    struct run run;
    uint32_t index; /* index in the batch of the run being fetched or read */
    struct sandbox_output *out;
    uint64_t pos;
    struct buf text; /* the bytes to send to the client */
    bool more;       /* this run has more output to read */
    int rc;
};

struct outputs {
    struct api_call *call;
    struct reading *job;
    struct ulid batch;
    struct wish wish;
    uint8_t *marks; /* an enum mark for each run of the batch */
    uint32_t len, done;
    /* Runs that were not cancelled: how many the batch has counted as ended, and how many have a
     * record. A batch counts the runs that it never created as cancelled. */
    uint32_t expected, found;
    bool only_succeeded;
    /* The runs that the batch has counted as succeeded, and those of them that were sent. */
    uint32_t succeeded, succeeded_sent;
    bool has_succeeded;   /* the batch */
    bool has_failed_part; /* the client has got output of a run that did not succeed */
    uint32_t from;        /* no run before this index needs to be fetched */
    uint32_t fetched; /* the run that was fetched last, and unless `idle` may still be on its way */
    bool over;        /* the batch has ended */
    bool is_end_unread;    /* the batch has ended since its record was last requested */
    bool idle;             /* waiting for a run to end */
    bool blocked;          /* waiting for the client to read */
    struct reading recent; /* its text has the lines that were made from memory and are not sent */
    struct scope_defer send;
};

static void reading_release(void *job)
{
    struct reading *o = job;

    (void)sandbox_output_free(o->out);
    buf_release(&o->text);
}

static void outputs_release(void *p)
{
    reading_release(&((struct outputs *)p)->recent);
}

/* ---- on a pool thread, unless the output is in memory ---- */

static uint64_t bytes_of(const struct run *r, enum sandbox_stream s)
{
    return s == SANDBOX_STDOUT ? r->output_bytes : r->log_bytes;
}

/* Appends the stream from o->pos until `to` has more than max bytes. Returns true if there may be
 * more. */
static bool read_up_to(struct reading *o, enum sandbox_stream s, size_t max, struct buf *to)
{
    size_t n = bytes_of(&o->run, s) != 0 ? 1 : 0;

    if (o->rc == 0 && n != 0 && o->out == NULL) {
        o->rc = bodies_open_output(&o->dirs, o->run.id, o->run.attempt, &o->out, NULL);
        if (o->rc == 0 && s == SANDBOX_STDOUT &&
            body_size(sandbox_output_part(o->out, SANDBOX_PART_STDOUT)) < o->run.output_bytes) {
            o->rc = -ENOENT;
        }
    }
    while (o->rc == 0 && n != 0 && to->len <= max) {
        const size_t piece = bytes_of(&o->run, s) < SMALL_CHUNK ? SMALL_CHUNK : CHUNK;
        void *room = buf_reserve(to, piece);
        o->rc = room != NULL ? sandbox_output_read(o->out, s, &o->pos, room, piece, &n, NULL)
                             : buf_error(to);
        if (o->rc == 0) {
            buf_grow(to, n);
        }
    }
    return n != 0;
}

static void stream_write(struct reading *o, enum sandbox_stream s, struct json_w *w)
{
    AUTO_BUF struct buf text = BUF_INIT(2 * LINE_STREAM_MAX);
    AUTO_BUF struct buf coded = BUF_INIT(2 * LINE_STREAM_MAX);
    const bool out = s == SANDBOX_STDOUT;
    char url[80];

    o->pos = 0;
    const bool large = bytes_of(&o->run, s) > LINE_STREAM_MAX;
    (void)read_up_to(o, s, large ? 0 : LINE_STREAM_MAX, &text);
    if (o->rc == -ENOENT) { /* its node has died, and the output was too large to replicate */
        o->rc = 0;
        json_kv_bool(w, out ? "output_gone" : "log_gone", true);
    } else if (large) {
        (void)snprintf(url, sizeof url, "/v1/runs/%s/%s?attempt=%u", ULID_TEXT(o->run.id),
                       out ? "output" : "logs", (unsigned)o->run.attempt);
        json_kv_cstr(w, out ? "output_url" : "log_url", url);
    } else if (str_is_utf8(buf_str(&text))) {
        json_kv_str(w, out ? "output" : "log", buf_str(&text));
    } else {
        o->rc = o->rc == 0 ? base64_encode(&coded, text.data, text.len) : o->rc;
        json_kv_str(w, out ? "output_base64" : "log_base64", buf_str(&coded));
    }
}

static void line_write(struct reading *o)
{
    const struct run *r = &o->run;
    struct json_w w;

    json_w_begin(&w, &o->text);
    json_kv_u64(&w, "index", o->index);
    json_kv_ulid(&w, "run", r->id);
    json_kv_cstr(&w, "state", run_state_name((enum run_state)r->state));
    json_w_key(&w, "exit_code");
    if (r->exit_code >= 0) {
        json_w_int(&w, r->exit_code);
    } else {
        json_w_null(&w);
    }
    if (r->detail[0] != '\0') {
        json_kv_cstr(&w, "detail", r->detail);
    }
    stream_write(o, SANDBOX_STDOUT, &w);
    if (o->wish.logs) {
        stream_write(o, SANDBOX_STDERR, &w);
    }
    json_w_end(&w);
    (void)buf_addc(&o->text, '\n');
}

static void work_read(void *job)
{
    struct reading *o = job;

    buf_reset(&o->text);
    if (o->lines) {
        line_write(o);
    } else {
        o->more = read_up_to(o, o->wish.stream, CHUNK, &o->text);
    }
    if (!o->more) {
        o->out = sandbox_output_free(o->out);
        o->pos = 0;
    }
}

/* ---- on the loop ---- */

static void next(struct outputs *o);
static void ask_batch(struct api_call *c);
static void outputs_drained(void *arg, struct http_req *req);

static void begin_response(struct outputs *o)
{
    struct api_call *c = o->call;

    if (!http_res_started(c->req)) {
        api_headers(c);
        http_res_header(c->req, "X-Accel-Buffering", "no");
        http_res_begin(c->req, api_begin_result(c),
                       o->job->lines ? "application/x-ndjson" : "application/octet-stream",
                       outputs_drained, o);
    }
}

/* -ENOENT: a run's output is not on this node. -ESTALE: a run's record is gone. */
static void fail_response(struct outputs *o, int rc)
{
    if (rc == -ENOENT && !http_res_started(o->call->req)) {
        api_fail_output_lost(o->call);
    } else if (rc == -ESTALE && !http_res_started(o->call->req)) {
        api_fail(
            o->call, 410, "gone",
            "a part of the batch's output is gone: the store no longer has its run (store.retention)");
    } else {
        http_res_abort(o->call->req);
    }
}

static void was_read(void *arg)
{
    struct outputs *o = arg;

    if (o->job->rc != 0 || buf_error(&o->job->text) != 0) {
        fail_response(o, o->job->rc);
        return;
    }
    if (!o->job->more && (o->job->lines ? o->job->run.output_bytes <= LINE_STREAM_MAX
                                        : o->wish.stream == SANDBOX_STDOUT)) {
        runs_note_result_read(o->call->api->node, o->job->run.id);
    }
    begin_response(o);
    if (o->job->text.len == 0 ||
        http_res_write(o->call->req, o->job->text.data, o->job->text.len)) {
        next(o);
    } else {
        o->blocked = true;
    }
}

/* Does the way in which the response ends tell the client whether it has the batch's result? */
static bool is_followed_result(const struct outputs *o)
{
    return o->wish.is_result && o->wish.follow && !o->job->lines &&
           !str_eqs(o->call->head->method, "HEAD");
}

/* A batch may succeed after a run of it was passed as failed: by stop_after, or by a retry. */
static bool has_sent_result(const struct outputs *o)
{
    return o->has_succeeded && !o->has_failed_part &&
           o->wish.first + o->succeeded_sent >= o->succeeded;
}

/* Writes a line for each record that is gone, and then ends the response. Runs are created in
 * order, so those are the first runs without a record. */
static void end_response(struct outputs *o)
{
    struct buf *line = &o->job->text;
    struct json_w w;

    begin_response(o);
    for (uint32_t i = 0; i < o->len && o->found < o->expected; i++) {
        if (o->marks[i] != MARK_UNKNOWN) {
            continue;
        }
        o->marks[i] = MARK_DONE;
        o->found++;
        buf_reset(line);
        json_w_begin(&w, line);
        json_kv_u64(&w, "index", i);
        json_kv_ulid(&w, "run", ulid_plus(o->batch, (int64_t)i + 1));
        json_kv_bool(&w, "output_gone", true);
        json_w_end(&w);
        if (buf_addc(line, '\n') != 0) {
            fail_response(o, buf_error(line));
            return;
        }
        if (!http_res_write(o->call->req, line->data, line->len)) {
            o->blocked = true;
            return;
        }
    }
    o->call->on_stop = NULL;
    if (is_followed_result(o) && !has_sent_result(o)) {
        http_res_abort(o->call->req);
    } else {
        http_res_end(o->call->req);
    }
}

static void read_more(struct outputs *o)
{
    SCOPE_WORK(&o->job, work_read, was_read, o);
}

static void outputs_drained(void *arg, struct http_req *req)
{
    struct outputs *o = arg;

    if (o->blocked) {
        o->blocked = false;
        next(o);
    }
}

static void mark_done(struct outputs *o, uint32_t index, const struct run *run)
{
    o->marks[index] = run != NULL ? MARK_DONE : MARK_UNKNOWN;
    o->done++;
    o->found += run != NULL && (run->state != RUN_CANCELLED || run->user_retries != 0) ? 1 : 0;
}

static void run_came(void *arg, const struct answer_error *error, const struct run *run,
                     bool replayed)
{
    struct api_call *c = arg;
    struct outputs *o = c->state;
    const bool ended = error == NULL && run_is_ended(run);

    if (error != NULL && error->code != ANSWER_UNKNOWN_RUN) {
        http_res_abort(c->req);
        return;
    }
    if (ended || o->over || !o->wish.follow) {
        mark_done(o, o->job->index, error == NULL ? run : NULL);
    }
    if (ended && (run->state == RUN_SUCCEEDED || !o->only_succeeded)) {
        if (run->state == RUN_SUCCEEDED) {
            o->succeeded_sent++;
        } else if (run->output_bytes != 0) {
            o->has_failed_part = true;
        }
        o->job->run = *run;
        read_more(o);
    } else {
        next(o);
    }
}

/* Moves o->from to the next run that has to be fetched, or awaited. */
static void skip_runs(struct outputs *o)
{
    for (; o->from < o->len; o->from++) {
        uint8_t *mark = &o->marks[o->from];
        if (*mark == MARK_NEW) {
            const bool awaited =
                o->call->watch != NULL && !o->over &&
                runs_is_batch_run_yet_to_create(o->call->api->node, o->batch, o->from);
            *mark = awaited ? MARK_WAITS : MARK_ASK;
        }
        if (*mark == MARK_ASK || (*mark == MARK_WAITS && !o->wish.as_ended)) {
            return;
        }
    }
}

/* Returns false if the client has to read before more is sent. */
static bool send_recent(struct outputs *o)
{
    struct buf *text = &o->recent.text;

    if (text->len == 0) {
        return true;
    }
    begin_response(o);
    const bool has_room = http_res_write(o->call->req, text->data, text->len);
    buf_reset(text);
    return has_room;
}

static void next(struct outputs *o)
{
    struct api_call *c = o->call;

    skip_runs(o);
    if (o->recent.rc != 0 || buf_error(&o->recent.text) != 0) {
        http_res_abort(c->req);
    } else if (!send_recent(o)) {
        o->blocked = true;
    } else if (o->job->more) {
        read_more(o);
    } else if (!o->job->lines && o->found + (o->len - o->done) < o->expected) {
        fail_response(o, -ESTALE);
    } else if (o->done == o->len && (o->over || !is_followed_result(o))) {
        end_response(o);
    } else if (o->from < o->len && o->marks[o->from] == MARK_ASK) {
        o->job->index = o->fetched = o->from;
        o->marks[o->job->index] = MARK_WAITS;
        runs_get(c->api->node, ulid_plus(o->batch, (int64_t)o->job->index + 1), run_came, c);
    } else {
        begin_response(o);
        o->idle = true;
        api_due_set(c, o->is_end_unread ? 0 : TICK_MS, ask_batch);
    }
}

static void ask_again(struct outputs *o, uint32_t index)
{
    if (index < o->len && o->marks[index] < MARK_DONE) {
        o->marks[index] = MARK_ASK;
        o->from = index < o->from ? index : o->from;
    }
}

/* Makes the line of a run that has just ended, if that needs neither the store nor the pool. Only a
 * run's owner knows that no further attempt follows. */
static bool add_recent(struct outputs *o, const struct run *run)
{
    struct reading *r = &o->recent;
    const uint32_t index = run->batch_index - 1;

    if (!r->lines || !r->wish.as_ended || r->text.len > CHUNK || index >= o->len ||
        o->marks[index] >= MARK_DONE || (!o->idle && index == o->fetched) ||
        run_owner(run) != o->call->api->node->id32 ||
        bodies_peek_output(&r->dirs, run->id, run->attempt, &r->out) != 0) {
        return false;
    }
    r->run = *run;
    r->index = index;
    line_write(r);
    r->out = sandbox_output_free(r->out);
    mark_done(o, index, run);
    return true;
}

static void end_idling(void *arg)
{
    struct outputs *o = arg;

    if (o->idle) {
        o->idle = false;
        api_due_clear(o->call);
        next(o);
    }
}

static void on_changed(void *arg, const struct run *run)
{
    struct api_call *c = arg;
    struct outputs *o = c->state;

    if (!run_is_ended(run) || !ulid_eq(run_batch(run), o->batch)) {
        return;
    }
    if (run_is_of_batch(run) && !add_recent(o, run)) {
        ask_again(o, run->batch_index - 1);
    }
    o->is_end_unread = o->is_end_unread || run_is_batch(run);
    if (o->idle && run_is_batch(run)) {
        ask_batch(c);
    } else if (o->idle &&
               (o->recent.text.len != 0 || (o->from < o->len && o->marks[o->from] == MARK_ASK))) {
        scope_defer_post(c->scope, &o->send, end_idling, o); /* after all ends of one commit */
    }
}

/* Prepares the response. Returns false after sending an error response instead. */
static bool begin(struct outputs *o, const struct answer_error *error, const struct run *batch)
{
    struct api_call *c = o->call;

    if (error != NULL) {
        api_fail_node(c, error);
        return false;
    }
    if (!run_is_batch(batch)) {
        api_fail(c, 404, "not_found", "this is a single run, not a batch: use /v1/runs/%s/output",
                 c->param);
        return false;
    }
    o->marks = api_state_alloc(c, batch->batch_len, NULL);
    o->len = batch->batch_len;
    o->from = o->done = o->found = o->wish.first < o->len ? o->wish.first : o->len;
    memset(o->marks, MARK_DONE, o->from);
    c->watch = o->wish.follow ? watch_run(c->api->node, NULL, on_changed, c) : NULL;
    c->on_stop = api_abort;
    /* Each line of JSON has its run's state, so the lines of a batch that has ended are whole. */
    if (o->wish.is_result && !(o->job->lines && run_is_ended(batch))) {
        api_check_result(c, batch);
    }
    return true;
}

static void batch_came(void *arg, const struct answer_error *error, const struct run *run,
                       bool replayed)
{
    struct api_call *c = arg;
    struct outputs *o = c->state;

    if (o->marks == NULL && !begin(o, error, run)) {
        return;
    }
    if (error != NULL && o->done == o->len) { /* the batch's end cannot be learned */
        http_res_abort(c->req);
        return;
    }
    /* Look at the awaited runs again at each poll of the batch, because the watch misses runs that
     * another node ended or that were never created. */
    o->over = error == NULL && run_is_ended(run);
    o->has_succeeded = error == NULL && run->state == RUN_SUCCEEDED;
    o->only_succeeded = o->has_succeeded && !o->job->lines && o->wish.stream == SANDBOX_STDOUT;
    if (error == NULL) {
        o->succeeded = (uint32_t)run_batch_sum(run, BIT(RUN_SUCCEEDED));
        o->expected = (uint32_t)run_batch_sum(run, BIT(RUN_SUCCEEDED) | RUN_STATES_FAILED);
    }
    ask_again(o, o->from);
    for (uint32_t i = 0; o->over && i < o->len; i++) {
        ask_again(o, i);
    }
    next(o);
}

static void ask_batch(struct api_call *c)
{
    struct outputs *o = c->state;

    o->idle = false;
    o->is_end_unread = false;
    api_due_clear(c);
    runs_get(c->api->node, o->batch, batch_came, c);
}

static void outputs_start(struct api_call *c, struct ulid batch, struct wish wish)
{
    struct outputs *o = api_reader_new(c, sizeof(*o), outputs_release);
    struct reading *job = o != NULL ? api_state_alloc(c, sizeof(*job), reading_release) : NULL;

    if (job == NULL) {
        return;
    }
    *o = (struct outputs){ .call = c, .job = job, .batch = batch, .wish = wish };
    job->dirs = c->api->node->dirs;
    job->wish = wish;
    job->lines =
        str_among(http1_header(c->head, "Accept"), "application/x-ndjson application/jsonl");
    buf_init(&job->text, 16 * LINE_STREAM_MAX);
    o->recent = *job;
    ask_batch(c);
}

void api_outputs(struct api_call *c, struct ulid batch, enum sandbox_stream stream, bool follow,
                 bool is_result)
{
    outputs_start(c, batch,
                  (struct wish){ .stream = stream, .follow = follow, .is_result = is_result });
}

void api_batch_output(struct api_call *c)
{
    static const char *const names[] = { "follow", "order", "logs", "from", NULL };
    struct wish wish = { .stream = SANDBOX_STDOUT, .is_result = true };
    char order[16];
    uint64_t first = 0;
    struct ulid id;
    struct err e;

    if (!api_query_known(c, names) || !api_param_run(c, &id) ||
        !api_query_text(c, "order", "lines or ended", order, sizeof order)) {
        return;
    }
    wish.as_ended = strcmp(order, "ended") == 0;
    if (order[0] != '\0' && !str_among(str_of(order), "lines ended")) {
        api_fail(c, 400, "bad_request", "query parameter 'order' must be 'lines' or 'ended'");
    } else if (api_query_flag(c->head->query, "follow", &wish.follow, &e) != 0 ||
               api_query_flag(c->head->query, "logs", &wish.logs, &e) != 0 ||
               api_query_u64(c->head->query, "from", 0, RUN_BATCH_MAX, 0, &first, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
    } else {
        wish.first = (uint32_t)first;
        outputs_start(c, id, wish);
    }
}
