/*
 * Outputs and logs: whole (with ranges), as far as written, or followed until the run ends.
 *
 *   run known? ─> open (pool) ─┬─ ended, stdout: the file itself, with ranges
 *        ^                     └─ read a chunk (pool) ─> write ─> … ─> nothing more ─┬─> end
 *        |                             ^                                             |
 *        └──── the next attempt ───────┴───────── 60 ms later, while it follows <────┘
 *
 * The output of an attempt that runs on a peer is requested from that peer and relayed. Once the
 * attempt has ended, its files are on this node. If the peer's response breaks off (its agent was
 * restarted, say), a following client waits for the peer or the files, and gets the rest. If the
 * position to resume from is unknown, the client's connection is broken instead.
 *
 * A followed /logs that names its attempt has a Content-Location: a request that gives the same
 * bytes at any later time and node. There `since` is a time, and `tail` has become a position.
 *
 * A followed /output that names no attempt is the run's result. It has the bytes of one attempt,
 * and its connection is broken unless that attempt succeeds. For one that is not followed, see
 * api_check_result().
 */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/base/uv_bodies.h"
#include "agent/cluster/uv_roster.h"
#include "common/loop/http_client.h"
#include "common/sys/sys.h"

enum {
    CHUNK = 32 * 1024,
    WAIT_MS = 250, /* poll interval while an attempt has no files yet */
    TAIL_MAX = 1000000,
    TARGET_MAX = 1024,
    SETTLE_US = 200 * 1000, /* after this time, a piece of the merged streams no longer grows */
};

/* Which part of a run's output or log the client has asked for. */
struct selection {
    struct ulid id;
    uint32_t attempt;
    enum sandbox_stream stream;
    bool both;
    bool times; /* each line begins with its time */
    int64_t since_us;
    uint64_t tail; /* lines; UINT64_MAX: all */
    /* Where a tail was found to begin: so many lines after a position in the stream. */
    uint64_t from, skip_lines;
};

/* The thread-pool job that opens the output and reads it chunk by chunk. */
struct source {
    struct node_dirs dirs;
    struct selection sel;
    struct sandbox_output *out;
    struct sandbox_output_stat stat;
    uint64_t pos;
    struct sandbox_merge merge;
    uint64_t skip_lines;
    bool may_grow; /* the client follows a run that has not ended */
    uint64_t left; /* most bytes still to send to a client that does not follow */
    size_t n;
    int64_t chunk_us; /* when the chunk in `piece` was written */
    int rc;
    char piece[CHUNK];
};

struct follow {
    struct api_call *call;
    struct source *source;
    struct selection sel;
    uint32_t latest; /* the run's latest attempt */
    bool attempt_given;
    bool follow;
    bool raw;     /* /output (bytes, with ranges) and not /logs (text) */
    bool in_line; /* the last line sent has no newline yet */
    bool run_ended;
    bool run_succeeded;
    bool has_sent; /* the client has got bytes */
    /* The ended run's record counts bytes of the requested stdout or stderr, so a missing file
     * means lost output and not empty output. */
    bool wrote;
    /* An attempt ended while a pool thread was opening or reading the output. If that thread found
     * nothing, the attempt may still have written more, so the open or read is repeated. */
    bool job_is_stale;
    /* the watch has set `latest` and `run_ended`, so runs_get()'s older data is ignored */
    bool changed;
    struct http_call *up; /* the request to the peer, while it is in flight */
    bool refused;         /* the peer's response is an error, so its body is not relayed */
    uint64_t passed;      /* bytes of this attempt relayed from peers to the client */
    uint64_t skip;        /* bytes to skip when resuming, because the client has them */
    bool waits;           /* the peer has sent everything: waits for the attempt's end */
    bool opens;           /* waits for the attempt to have files */
    bool reads;           /* waits for more to read */
    bool blocked;         /* waits for the client to read */
    /* the client is the run's owner node, which reads an attempt that runs here */
    bool remote_attempt;
};

static void source_release(void *job)
{
    struct source *s = job;
    (void)sandbox_output_free(s->out);
}

/* Ends the request when the server stops. A response that has begun is aborted, so that it does not
 * look complete. */
static void follow_stop(struct api_call *c)
{
    if (http_res_started(c->req)) {
        http_res_abort(c->req);
        return;
    }
    /* Cancel the pool job or peer request, so that it cannot send a second response. */
    api_state_end(c);
    api_fail(c, 503, "draining", "the node is stopping");
}

/* -- on a pool thread -- */

/* Reads the next chunk of the selection into f->piece. *ret_n is 0 if there is nothing more for
 * now. */
static int source_read(struct source *f, uint64_t *pos, struct sandbox_merge *m, size_t *ret_n)
{
    enum sandbox_stream stream;
    int rc = 0;
    if (!f->sel.both && f->sel.times) {
        m->pos[f->sel.stream] = *pos;
        rc = sandbox_output_timed(f->out, f->sel.stream, m, f->piece, CHUNK, ret_n, &f->chunk_us,
                                  NULL);
        *pos = m->pos[f->sel.stream];
        return rc;
    }
    if (!f->sel.both) {
        return sandbox_output_read(f->out, f->sel.stream, pos, f->piece, CHUNK, ret_n, NULL);
    }
    do {
        rc = sandbox_output_merge(f->out, m, f->piece, CHUNK, ret_n, &stream, &f->chunk_us, NULL);
    } while (rc == 0 && *ret_n > 0 && f->chunk_us < f->sel.since_us);
    return rc;
}

static int lines_count(struct source *f, uint64_t pos, uint64_t *ret)
{
    struct sandbox_merge m = { 0 };
    uint64_t lines = 0;
    char last = '\n';
    for (;;) {
        size_t n = 0;
        int rc = source_read(f, &pos, &m, &n);
        if (rc != 0) {
            return rc;
        }
        if (n == 0) {
            break;
        }
        for (size_t i = 0; i < n; i++) {
            lines += f->piece[i] == '\n' ? 1 : 0;
        }
        last = f->piece[n - 1];
    }
    *ret = lines + (last != '\n' ? 1 : 0);
    return 0;
}

/* Finds the start of the last f->sel.tail lines. It scans the last chunk first, and then four times
 * as much each round. */
static int tail_find(struct source *f)
{
    uint64_t floor = f->pos;
    uint64_t back = CHUNK;
    uint64_t lines = 0;
    for (;;) {
        uint64_t from = !f->sel.both && f->stat.total > back ? f->stat.total - back : 0;
        bool whole = f->sel.both || from <= floor;
        from = from > floor ? from : floor;
        int rc = lines_count(f, from, &lines);
        if (rc != 0) {
            return rc;
        }
        if (whole || lines > f->sel.tail) {
            f->pos = from;
            f->skip_lines = lines > f->sel.tail ? lines - f->sel.tail : 0;
            return 0;
        }
        back *= 4;
    }
}

static int source_open(struct source *f)
{
    f->out = sandbox_output_free(f->out); /* left from an earlier try */
    int rc = bodies_open_output(&f->dirs, f->sel.id, f->sel.attempt, &f->out, NULL);
    if (rc != 0) {
        return rc;
    }
    struct sandbox_output_stat other = { 0 };
    f->pos = 0;
    f->skip_lines = f->sel.skip_lines;
    f->merge = (struct sandbox_merge){ 0 };
    rc = sandbox_output_stat(f->out, f->sel.stream, &f->stat, NULL);
    if (rc == 0 && f->sel.both) {
        rc = sandbox_output_stat(f->out, SANDBOX_STDOUT, &other, NULL);
    }
    f->left = f->stat.readable + other.readable;
    if (f->sel.from != 0 && !f->sel.both) {
        f->pos = f->sel.from;
    } else if (rc == 0 && f->sel.since_us != 0 && !f->sel.both) {
        rc = sandbox_output_seek(f->out, f->sel.stream, f->sel.since_us, &f->pos, NULL);
    }
    if (rc == 0 && f->sel.tail != UINT64_MAX) {
        rc = tail_find(f);
    }
    return rc;
}

static void work_open(void *job)
{
    struct source *f = job;
    f->rc = source_open(f);
}

/* Drops the lines of the chunk that come before the requested tail. */
static void lines_skip(struct source *f)
{
    size_t at = 0;
    while (f->skip_lines > 0 && at < f->n) {
        const char *nl = memchr(f->piece + at, '\n', f->n - at);
        at = nl != NULL ? (size_t)(nl - f->piece) + 1 : f->n;
        f->skip_lines -= nl != NULL ? 1 : 0;
    }
    memmove(f->piece, f->piece + at, f->n - at);
    f->n -= at;
}

/* A stream's latest piece may grow after the other stream has begun a piece. A follower that read
 * on at once would get the bytes in another order than a later reader, and could not resume. */
static bool is_piece_unsettled(const struct source *f)
{
    const int64_t age_us = sys_wall_us() - f->chunk_us;

    return f->sel.both && f->may_grow && !f->stat.ended && age_us > -SETTLE_US &&
           age_us < SETTLE_US;
}

static void work_read(void *job)
{
    struct source *f = job;
    /* Stat before reading: only then does an empty read of an ended stream mean that it is
     * complete. */
    f->rc = sandbox_output_stat(f->out, f->sel.stream, &f->stat, NULL);
    for (;;) {
        const struct sandbox_merge before = f->merge;
        f->n = 0;
        if (f->rc == 0) {
            f->rc = source_read(f, &f->pos, &f->merge, &f->n);
        }
        if (is_piece_unsettled(f)) {
            f->merge = before;
            f->n = 0;
        }
        if (f->rc != 0 || f->n == 0 || f->skip_lines == 0) {
            return;
        }
        lines_skip(f);
        if (f->n > 0) {
            return;
        }
    }
}

/* -- on the loop -- */

static void opened(void *arg);
static void was_read(void *arg);

static void open_now(struct follow *f)
{
    f->source->sel = f->sel;
    f->job_is_stale = false;
    SCOPE_WORK(&f->source, work_open, opened, f);
}

static void read_now(struct follow *f)
{
    f->source->may_grow = f->follow && !f->run_ended;
    f->job_is_stale = false;
    SCOPE_WORK(&f->source, work_read, was_read, f);
}

static void poll_open(struct api_call *c)
{
    struct follow *f = c->state;
    f->opens = false;
    open_now(f);
}

static void open_later(struct follow *f)
{
    f->opens = true;
    api_due_set(f->call, WAIT_MS, poll_open);
}

static void poll_read(struct api_call *c)
{
    struct follow *f = c->state;
    f->reads = false;
    read_now(f);
}

static void read_later(struct follow *f, uint64_t ms)
{
    f->reads = true;
    api_due_set(f->call, ms, poll_read);
}

static const char *follow_type(const struct follow *f)
{
    return f->raw ? "application/octet-stream" : "text/plain; charset=utf-8";
}

static void follow_drained(void *arg, struct http_req *req)
{
    struct follow *f = arg;
    if (f->up != NULL) {
        http_call_resume(f->up);
    } else if (f->blocked) {
        f->blocked = false;
        read_now(f);
    }
}

/* Writes the path and query that ask for the selection. */
static void write_target(const struct follow *f, struct buf *out)
{
    static const char *const streams[] = {
        [SANDBOX_STDOUT] = "stdout", [SANDBOX_STDERR] = "stderr"
    };
    const struct selection *sel = &f->sel;

    (void)buf_addf(out, "/v1/runs/%s/%s?attempt=%u%s", ULID_TEXT(sel->id),
                   f->raw ? "output" : "logs", sel->attempt, f->follow ? "&follow=1" : "");
    if (f->raw) {
        return;
    }
    (void)buf_addf(out, "&stream=%s%s", sel->both ? "both" : streams[sel->stream],
                   sel->times ? "&times=1" : "");
    if (sel->since_us != 0) {
        (void)buf_addf(out, "&since=%s", TIME_TEXT(sel->since_us));
    }
    if (sel->tail != UINT64_MAX) {
        (void)buf_addf(out, "&tail=%llu", (unsigned long long)sel->tail);
    }
    if (sel->from != 0 || sel->skip_lines != 0) {
        (void)buf_addf(out, "&from=%llu&skip_lines=%llu", (unsigned long long)sel->from,
                       (unsigned long long)sel->skip_lines);
    }
}

static int parse_start(struct str query, struct selection *sel, struct err *e)
{
    const int rc = api_query_u64(query, "from", 0, INT64_MAX, 0, &sel->from, e);

    return rc != 0 ? rc : api_query_u64(query, "skip_lines", 0, INT64_MAX, 0, &sel->skip_lines, e);
}

static void follow_begin(struct follow *f)
{
    struct api_call *c = f->call;
    if (!http_res_started(c->req)) {
        api_headers(c);
        if (!f->raw && f->follow && f->attempt_given && f->sel.tail == UINT64_MAX) {
            AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
            write_target(f, &target);
            http_res_header(c->req, "Content-Location", buf_cstr(&target));
        }
        http_res_header(c->req, "X-Accel-Buffering", "no");
        http_res_begin(c->req, api_begin_result(c), follow_type(f), follow_drained, f);
    }
}

static bool is_result(const struct follow *f)
{
    return f->raw && f->follow && !f->attempt_given && !str_eqs(f->call->head->method, "HEAD");
}

/* May the response end properly after the selected attempt's last byte? */
static bool may_end(const struct follow *f)
{
    return !is_result(f) || (f->run_succeeded && f->sel.attempt == f->latest);
}

/* A followed attempt may end at its executor before this node knows how. */
static void note_output_read(const struct follow *f)
{
    if (f->raw && (f->follow || f->run_succeeded) && f->sel.attempt == f->latest &&
        !str_eqs(f->call->head->method, "HEAD")) {
        runs_note_result_read(f->call->api->node, f->sel.id);
    }
}

static void follow_end(struct follow *f)
{
    note_output_read(f);
    api_due_clear(f->call);
    f->call->on_stop = NULL;
    follow_begin(f);
    if (may_end(f)) {
        http_res_end(f->call->req);
    } else {
        http_res_abort(f->call->req);
    }
}

static void follow_fail(struct follow *f, int rc)
{
    if (http_res_started(f->call->req)) {
        http_res_abort(f->call->req);
    } else {
        f->call->on_stop = NULL;
        api_fail(f->call, 500, "internal", "the output could not be read: %s", err_name(rc));
    }
}

/* Removes the bytes that the client already got from a peer's response that broke off. */
static struct str skip_known(struct follow *f, struct str data)
{
    size_t n = f->skip < data.n ? (size_t)f->skip : data.n;
    f->skip -= n;
    return str_slice(data, n, data.n);
}

/* Called when this attempt has no more output: moves to the next attempt, ends the response, or
 * waits until it is known which applies. */
static void follow_next(struct follow *f)
{
    bool ended = f->run_ended;
    if (is_result(f) && f->has_sent && f->latest > f->sel.attempt) {
        follow_end(f);
    } else if (f->follow && !f->attempt_given && f->latest > f->sel.attempt) {
        f->source->out = sandbox_output_free(f->source->out);
        f->sel.attempt++;
        f->passed = 0;
        f->skip = 0;
        f->sel.since_us = 0;
        f->sel.from = f->sel.skip_lines = 0;
        f->sel.tail = UINT64_MAX;
        open_now(f);
    } else if (!f->follow || f->attempt_given || ended) {
        follow_end(f);
    } else {
        read_later(f, WAIT_MS);
    }
}

/* -- from a peer -- */

/* After the peer has sent everything, polls until the run has ended or its next attempt has
 * begun. */
static void poll_end(struct api_call *c)
{
    struct follow *f = c->state;
    if (f->run_ended || f->latest > f->sel.attempt) {
        f->waits = false;
        follow_next(f);
    } else {
        api_due_set(c, WAIT_MS, poll_end);
    }
}

static void peer_head(void *arg, struct http_call *up, const struct http1_head *head)
{
    struct follow *f = arg;
    const struct str location = http1_header(head, "Content-Location");
    f->refused = head->status != 200;
    if (f->refused) {
        return;
    }
    /* The peer says where the tail begins, unless it has release 0.6.0. */
    if (location.n != 0 && parse_start(location, &f->sel, NULL) == 0) {
        f->sel.tail = UINT64_MAX;
    }
    follow_begin(f);
}

static void peer_data(void *arg, struct http_call *up, struct str data)
{
    struct follow *f = arg;
    if (f->refused) {
        return;
    }
    data = skip_known(f, data);
    f->passed += data.n;
    f->has_sent = f->has_sent || data.n > 0;
    if (data.n > 0 && !http_res_write(f->call->req, data.p, data.n)) {
        http_call_pause(up);
    }
}

/* Returns true if a new request would give the same bytes, so that the response can be resumed. */
static bool resumes(const struct follow *f)
{
    return f->passed == 0 || f->sel.tail == UINT64_MAX;
}

static void peer_done(void *arg, struct http_call *up, int rc, int status, const char *why)
{
    struct follow *f = arg;
    f->up = NULL;
    bool whole = rc == 0 && status == 200;
    if (whole && (!f->follow || f->attempt_given)) {
        follow_end(f);
    } else if (whole) {
        f->waits = true;
        poll_end(f->call);
    } else if ((f->follow && resumes(f)) || (status == 404 && f->passed == 0)) {
        /* The attempt has not started, the response broke off, or the attempt has just ended and
         * its files are here. Try again. */
        f->skip = f->passed;
        follow_begin(f);
        open_later(f);
    } else if (http_res_started(f->call->req)) {
        http_res_abort(f->call->req);
    } else {
        f->call->on_stop = NULL;
        api_fail(f->call, 502, "node_unreachable",
                 "cannot get the output from the node that executes the run: %s",
                 why != NULL ? why : err_name(rc));
    }
}

/* If the attempt runs on a peer, requests the output from there and returns true. */
static bool peer_ask(struct follow *f)
{
    const struct http_call_events events = { .on_head = peer_head,
                                             .on_data = peer_data,
                                             .on_done = peer_done,
                                             .arg = f,
                                             .scope = scope_of(f) };
    struct api_call *c = f->call;
    char peer[RUN_NODE_CAP];
    struct http_target to;
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    if (f->remote_attempt ||
        !runs_is_attempt_on_other_node(c->api->node, f->sel.id, f->sel.attempt, peer) ||
        !peer_find_address(c->api->node, str_of(peer), &to)) {
        return false;
    }
    write_target(f, &target);
    f->up = http_call_new(peer_get_stream_client(c->api->node), &to, "GET", buf_cstr(&target),
                          UINT64_MAX, &events);
    peer_add_node_header(c->api->node, f->up);
    http_call_header(f->up, "Agent-Hop", "guest");
    http_call_send(f->up);
    return true;
}

static void file_send(struct follow *f)
{
    note_output_read(f);
    f->call->on_stop = NULL;
    api_send_body(f->call, sandbox_output_part(f->source->out, SANDBOX_PART_STDOUT), "the output");
}

void api_fail_output_lost(struct api_call *c)
{
    AUTO_BUF struct buf missing = BUF_INIT(API_JSON_MAX);
    struct roster_absent absent;

    for (size_t pos = 0; roster_next_absent_node(c->api->node, &pos, &absent);) {
        if (absent.is_missing) {
            (void)buf_addf(&missing, "%s%s", missing.len == 0 ? "; missing now: " : ", ",
                           absent.name);
        }
    }
    api_fail(c, 410, "gone",
             "this large result was not copied in time, or is above "
             "store.replicate_output_bytes. It is only on the "
             "run's last owner node: try again when it is back with its disk%s",
             buf_cstr(&missing));
}

/* An executor forgets an attempt when the owner has its files. The executor's replica of the run
 * may be unfinished then, and no watch reports that replica's end. */
static bool may_files_appear(const struct follow *f)
{
    struct run here;

    return !f->run_ended &&
           (!f->remote_attempt || executor_remote_attempt(f->call->api->node, f->sel.id, &here));
}

static void opened(void *arg)
{
    struct follow *f = arg;
    const int rc = f->source->rc;
    bool more = f->follow && !f->run_ended && !f->attempt_given;
    const bool wrote = f->wrote && f->sel.attempt == f->latest;
    if (rc == -ENOENT && f->job_is_stale) {
        open_now(f);
        return;
    }
    if (rc == -ENOENT && !str_eqs(f->call->head->method, "HEAD") && peer_ask(f)) {
        return;
    }
    if (rc == -ENOENT && f->follow && f->latest > f->sel.attempt && !f->remote_attempt) {
        follow_begin(f);
        follow_next(f); /* this attempt wrote nothing, but a later one may */
    } else if (rc == -ENOENT && f->follow && may_files_appear(f)) {
        f->sel.tail = UINT64_MAX; /* all lines are yet to come */
        follow_begin(f); /* send the headers now, so that the client knows that the run exists */
        open_later(f);
    } else if (rc == -ENOENT &&
               (f->remote_attempt || f->skip > 0 || (wrote && http_res_started(f->call->req)))) {
        follow_fail(f, rc); /* the files have moved to the owner, or the rest is lost */
    } else if (rc == -ENOENT && wrote) {
        f->call->on_stop = NULL;
        api_fail_output_lost(f->call);
    } else if (rc == -ENOENT) {
        follow_end(f); /* the attempt ended without writing anything */
    } else if (rc != 0) {
        follow_fail(f, rc);
    } else if (f->raw && f->source->stat.ended && !more && may_end(f) &&
               !http_res_started(f->call->req)) {
        file_send(f);
    } else {
        if (f->sel.tail != UINT64_MAX) {
            f->sel.tail = UINT64_MAX;
            f->sel.from = f->source->pos;
            f->sel.skip_lines = f->source->skip_lines;
        }
        follow_begin(f);
        if (str_eqs(f->call->head->method, "HEAD")) {
            follow_end(f);
        } else {
            read_now(f);
        }
    }
}

static struct str with_times(struct follow *f, struct str data, struct buf *out)
{
    const char *when = TIME_TEXT(f->source->chunk_us);
    while (data.n > 0) {
        ptrdiff_t end = str_find(data, '\n');
        size_t n = end < 0 ? data.n : (size_t)end + 1;
        if (!f->in_line) {
            (void)buf_addf(out, "%s ", when);
        }
        (void)buf_add(out, data.p, n);
        f->in_line = end < 0;
        data = str_slice(data, n, data.n);
    }
    return buf_str(out);
}

static void was_read(void *arg)
{
    AUTO_BUF struct buf timed = BUF_INIT((size_t)CHUNK * (TIME_TEXT_CAP + 1));
    struct follow *f = arg;
    const int rc = f->source->rc;
    if (rc != 0) {
        follow_fail(f, rc);
        return;
    }
    if (f->source->n == 0) {
        if (f->job_is_stale) {
            read_now(f);
        } else if (f->source->stat.ended || f->run_ended || !f->follow) {
            follow_next(f);
        } else {
            read_later(f, API_POLL_MS);
        }
        return;
    }
    struct str data = { f->source->piece, f->source->n };
    if (!f->follow && !f->source->stat.ended) {
        /* Stop at the size seen at the start, or a fast writer could keep the response open
         * forever. */
        data.n = f->source->left < data.n ? (size_t)f->source->left : data.n;
        f->source->left -= data.n;
    }
    data = skip_known(f, f->sel.times ? with_times(f, data, &timed) : data);
    if (buf_error(&timed) != 0) {
        follow_fail(f, buf_error(&timed));
        return;
    }
    f->has_sent = f->has_sent || data.n > 0;
    bool room = data.n == 0 || http_res_write(f->call->req, data.p, data.n);
    if (!f->follow && !f->source->stat.ended && f->source->left == 0) {
        follow_end(f);
    } else if (room) {
        read_now(f);
    } else {
        f->blocked = true;
    }
}

static bool has_final_bytes(const struct run *run, const struct selection *sel)
{
    return run_is_ended(run) &&
           (((sel->both || sel->stream == SANDBOX_STDOUT) && run->output_bytes != 0) ||
            ((sel->both || sel->stream == SANDBOX_STDERR) && run->log_bytes != 0));
}

static void run_changed(void *arg, const struct run *run)
{
    struct api_call *c = arg;
    struct follow *f = c->state;
    f->changed = true;
    f->job_is_stale = f->job_is_stale || run_is_ended(run) || run->attempt != f->latest;
    f->wrote = has_final_bytes(run, &f->sel);
    f->latest = run->attempt;
    f->run_ended = run_is_ended(run);
    f->run_succeeded = run->state == RUN_SUCCEEDED;
    if (f->waits || f->opens) {
        api_due_set(c, 0, f->waits ? poll_end : poll_open);
    } else if (f->reads && (f->run_ended || f->latest > f->sel.attempt)) {
        api_due_set(c, 0, poll_read);
    }
}

static void run_came(void *arg, const struct answer_error *error, const struct run *run,
                     bool replayed)
{
    struct api_call *c = arg;
    struct follow *f = c->state;
    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    if (run_is_batch(run)) {
        api_outputs(c, run->id, f->sel.stream, f->follow, f->raw && !f->attempt_given);
        return;
    }
    if (f->attempt_given && f->sel.attempt > run->attempt) {
        api_fail(c, 404, "not_found", "no such attempt: the run has %lu attempts",
                 (unsigned long)run->attempt);
        return;
    }
    if (!f->changed) {
        struct run here; /* this node may know of the attempt's end before the owner does */
        f->latest = run->attempt;
        f->wrote = has_final_bytes(run, &f->sel);
        f->run_succeeded = run->state == RUN_SUCCEEDED;
        f->run_ended = run_is_ended(
            f->remote_attempt && executor_remote_attempt(c->api->node, f->sel.id, &here) ? &here
                                                                                         : run);
    }
    if (f->raw) {
        api_check_result(c, run);
    }
    f->sel.attempt = f->attempt_given ? f->sel.attempt : run->attempt;
    c->on_stop = follow_stop;
    open_now(f);
}

/* Reads the run's record and watches for changes. The watch comes first, because a short run may
 * end while its record is being read. */
static void follow_start(struct follow *f)
{
    struct api_call *c = f->call;
    if (f->follow) {
        c->watch = watch_run(c->api->node, &f->sel.id, run_changed, c);
        if (c->watch == NULL) {
            /* Pool: each request has at most one watch, and open requests are limited per
             * prefix. */
            api_fail(c, 503, "queue_full",
                     "too many clients are waiting for runs; try again later");
            return;
        }
    }
    runs_get(c->api->node, f->sel.id, run_came, c);
}

static struct follow *follow_new(struct api_call *c)
{
    struct follow *f = api_reader_new(c, sizeof(*f), NULL);
    if (f == NULL) {
        return NULL;
    }
    f->source = api_state_alloc(c, sizeof(*f->source), source_release);
    f->source->dirs = c->api->node->dirs;
    f->call = c;
    f->remote_attempt = str_eqs(http1_header(c->head, "Agent-Hop"), "guest");
    f->sel.tail = UINT64_MAX;
    return f;
}

/* Reads the parameters that /output and /logs share. Returns false after sending an error
 * response. */
static bool follow_query(struct api_call *c, struct follow *f)
{
    struct err e;
    if (api_query_flag(c->head->query, "follow", &f->follow, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return false;
    }
    if (!api_param_attempt(c, &f->sel.id, &f->sel.attempt)) {
        return false;
    }
    f->attempt_given = f->sel.attempt > 0;
    return true;
}

void api_run_output(struct api_call *c)
{
    static const char *const names[] = { "follow", "attempt", NULL };
    struct follow *f = api_query_known(c, names) ? follow_new(c) : NULL;
    if (f == NULL || !follow_query(c, f)) {
        return;
    }
    f->raw = true;
    f->sel.stream = SANDBOX_STDOUT;
    follow_start(f);
}

void api_run_logs(struct api_call *c)
{
    static const char *const names[] = { "follow", "attempt", "stream",     "since", "tail",
                                         "times",  "from",    "skip_lines", NULL };
    struct follow *f = api_query_known(c, names) ? follow_new(c) : NULL;
    char stream[16] = "stderr";
    struct err e;
    if (f == NULL || !follow_query(c, f)) {
        return;
    }
    int rc = http1_query(c->head->query, "stream", 0, stream, sizeof(stream));
    f->sel.both = strcmp(stream, "both") == 0;
    f->sel.stream = strcmp(stream, "stdout") == 0 ? SANDBOX_STDOUT : SANDBOX_STDERR;
    if ((rc != 0 && rc != -ENOENT) || (!f->sel.both && f->sel.stream == SANDBOX_STDERR && rc == 0 &&
                                       strcmp(stream, "stderr") != 0)) {
        api_fail(c, 400, "bad_request", "query parameter 'stream' must be stdout, stderr or both");
        return;
    }
    if (api_query_since(c->head->query, sys_wall_us(), &f->sel.since_us, &e) != 0 ||
        parse_start(c->head->query, &f->sel, &e) != 0 ||
        api_query_flag(c->head->query, "times", &f->sel.times, &e) != 0 ||
        api_query_u64(c->head->query, "tail", 0, TAIL_MAX, UINT64_MAX, &f->sel.tail, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return;
    }
    follow_start(f);
}
