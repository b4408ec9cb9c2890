/*
 * Waits for a batch. The node streams a line of JSON for each run that has ended. The run's output
 * goes to stdout and its log to stderr, never mixed with another run's. A broken stream is
 * restarted from the beginning, and runs that were already shown are skipped.
 */
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/base64.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    AGAIN_MS = 500, /* delay before a refused stream is requested again */
    STATE_MS = 500,
};

struct batch {
    struct cli_ctx *ctx;
    struct cli_progress *progress;
    struct cli_http *h; /* the connection that streams the results */
    const char *id;
    int signals;
    int interrupted;
    struct buf line;  /* the result line that is being received */
    bool *shown;      /* by the run's index: its result was printed */
    struct str *tags; /* by the run's index: its input line; NULL without --tag */
    struct cli_contact contact;
    int broken; /* -Exxx if a result could not be printed; else 0 */
    struct err why;
    unsigned shown_failed; /* they count even if a user has retried them since */
    unsigned gone;         /* runs whose output was lost; they count as failures */
    struct json_doc *state;
};

/* ---- one run ---- */

struct showing {
    struct batch *batch;
    int fd;
    size_t index;
    bool in_line;
};

static int show(void *arg, struct str data, struct err *e)
{
    AUTO_BUF struct buf tagged = BUF_INIT(8ULL * CLI_ANSWER_MAX);
    struct showing *s = arg;
    const struct str *tag = s->batch->tags != NULL ? &s->batch->tags[s->index] : NULL;

    for (size_t i = 0; tag != NULL && i < data.n; i++) {
        if (!s->in_line && tag->p != NULL) {
            (void)buf_addf(&tagged, "%.*s\t", STR_ARG(*tag));
        } else if (!s->in_line) {
            (void)buf_addf(&tagged, "%zu\t", s->index);
        }
        (void)buf_addc(&tagged, data.p[i]);
        s->in_line = data.p[i] != '\n';
    }
    data = tag != NULL ? buf_str(&tagged) : data;
    int rc = buf_error(&tagged);
    if (rc == 0 && data.n != 0) {
        cli_progress_clear(s->batch->progress);
        rc = cli_write_foreign(s->fd, data);
        cli_progress_wrote(s->batch->progress, s->fd, data);
    }
    return rc == 0 ? 0 : err_set(e, rc, "cannot write a run's result");
}

static struct str member(const struct json *run, const char *stream, const char *form)
{
    char key[32];

    (void)snprintf(key, sizeof key, "%s%s", stream, form);
    return json_slice(run, key);
}

/* Prints a run's "output" or "log", as `stream` says. `run` is the node's line of JSON about the
 * run, which has the data as text or in base64, or gives a URL to fetch it from. */
static int show_stream(struct showing s, const struct json *run, const char *stream, struct err *e)
{
    const struct cli_request req = { .method = "GET", .target = member(run, stream, "_url").p };
    const struct str coded = member(run, stream, "_base64");
    int rc;

    if (req.target[0] != '\0') {
        int status;
        rc = cli_stream(s.batch->ctx, &req, show, &s, &status, e);
    } else if (coded.n != 0) {
        char *bytes = NULL;
        size_t n = 0;
        rc = base64_decode(coded, &bytes, &n);
        rc = rc == 0 ? show(&s, (struct str){ bytes, n }, e)
                     : err_set(e, rc, "cannot decode a run's result");
        mem_free(bytes);
    } else {
        rc = show(&s, member(run, stream, ""), e);
    }
    return rc == 0 && s.in_line ? show(&s, STR("\n"), e) : rc;
}

static int show_run(struct batch *b, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf why = BUF_INIT(4096);
    int64_t index = -1;

    if (buf_error(&b->line) != 0 || json_parse(b->line.data, b->line.len, NULL, &doc, e) != 0 ||
        !json_int(json_get(json_root(doc), "index"), &index) || index < 0 ||
        index >= CLI_BATCH_MAX) {
        return err_say(e, -EBADMSG, "the node's response is not a valid run result");
    }
    if (b->shown[index]) {
        return 0;
    }
    b->shown[index] = true;
    const struct json *run = json_root(doc);
    struct showing s = { .batch = b, .fd = STDOUT_FILENO, .index = (size_t)index };
    int rc = show_stream(s, run, "output", e);
    s.fd = STDERR_FILENO;
    rc = rc == 0 ? show_stream(s, run, "log", e) : rc;
    /* Report failures that the run's own log cannot show. */
    if (cli_json_null(run, "state")) {
        (void)buf_adds(&why, "its record and its output are gone (store.retention)");
        b->gone++;
    } else if (!str_among(json_slice(run, "state"), "succeeded cancelled")) {
        cli_text_safe(&why, json_slice(run, "detail"));
        b->shown_failed++;
    } else if (!cli_json_null(run, "output_gone")) {
        (void)buf_adds(&why, "its output was lost with its node (store.replicate_output_bytes)");
        b->gone++;
    }
    if (rc == 0 && why.len != 0) {
        cli_progress_clear(b->progress);
        (void)cli_fail(0, "line %zu: %s", s.index + 1, buf_cstr(&why));
    }
    return rc;
}

static int sink(void *arg, struct str data, struct err *e)
{
    struct batch *b = arg;
    ptrdiff_t end;

    if (cli_http_status(b->h) != 200) {
        return 0;
    }
    while (b->broken == 0 && (end = str_find(data, '\n')) >= 0) {
        (void)buf_add(&b->line, data.p, (size_t)end);
        b->broken = show_run(b, &b->why);
        buf_reset(&b->line);
        data = str_slice(data, (size_t)end + 1, data.n);
    }
    (void)buf_addstr(&b->line, data);
    cli_contact_note(&b->contact);
    return b->broken == 0 ? 0 : err_set(e, -ECANCELED, "cannot show the results");
}

/* ---- the batch ---- */

static bool is_over(const struct batch *b)
{
    return b->state != NULL && cli_run_ended(json_root(b->state));
}

static double count_of(const struct batch *b, const char *state)
{
    return b->state != NULL ? cli_json_num(json_get(json_root(b->state), "counts"), state) : 0;
}

static double failed_of(const struct batch *b)
{
    const double failed = cli_json_num(json_root(b->state), "count") - count_of(b, "succeeded");

    return (failed > b->shown_failed ? failed : b->shown_failed) + b->gone;
}

static void look(struct batch *b)
{
    const char *target = CLI_TARGET("/v1/batches/", str_of(b->id), "");
    cli_contact_poll(b->ctx, &b->contact, target, &b->state);
    if (b->progress->on && b->state != NULL && cli_progress_due(b->progress)) {
        AUTO_BUF struct buf line = BUF_INIT(512);
        double total = cli_json_num(json_root(b->state), "count");
        double good = count_of(b, "succeeded");
        double bad = count_of(b, "failed") + count_of(b, "timed_out") + count_of(b, "lost");
        cli_progress_bar(&line, (uint64_t)(good + bad), (uint64_t)total);
        (void)buf_addf(&line, " %.0f of %.0f", good + bad, total);
        if (bad > 0) {
            (void)buf_addf(&line, ", %.0f failed", bad);
        }
        cli_progress_show(b->progress, buf_cstr(&line));
    }
}

static void cancel(struct batch *b)
{
    struct err e;

    if (b->signals < 0) {
        return;
    }
    cli_http_stop_on(b->ctx->http, -1);
    const char *target = CLI_TARGET("/v1/batches/", str_of(b->id), "/cancel");
    cli_progress_clear(b->progress);
    if (cli_call(b->ctx, "POST", target, STR(""), NULL, NULL, &e) != 0) {
        (void)cli_fail(0, "could not cancel batch %s: %s", b->id, e.text);
    }
}

static int open_outputs(struct batch *b, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);

    cli_target(&target, "/v1/batches/", str_of(b->id), "/output?follow=1&logs=1");
    cli_target_add(&target, "order", cli_args_has(&b->ctx->args, "as-ended") ? "ended" : NULL);
    const struct cli_request req = { .method = "GET",
                                     .target = buf_cstr(&target),
                                     .headers = "Accept: application/x-ndjson\r\n" };
    buf_reset(&b->line);
    return cli_http_begin(b->h, &req, e);
}

/* Polls the stream and the signals once. Returns 1 when all results have arrived, 0 to continue, or
 * -Exxx. */
static int turn(struct batch *b, bool *open)
{
    struct err e;
    struct pollfd p[2] = { { .fd = b->signals, .events = POLLIN }, { .events = POLLIN } };

    if (!*open || cli_http_is_at_former_node(b->h)) {
        *open = open_outputs(b, &e) == 0;
    }
    p[1].fd = *open ? cli_http_fd(b->h) : -1;
    const bool pending = *open && cli_http_pending(b->h);
    (void)poll(p, 2, pending ? 0 : *open && !b->progress->on ? STATE_MS * 4 : STATE_MS / 2);
    if (p[0].revents != 0) {
        struct signalfd_siginfo info;
        b->interrupted =
            sys_read(b->signals, &info, sizeof info) > 0 ? (int)info.ssi_signo : SIGINT;
        return -EINTR;
    }
    if (p[1].revents == 0 && !pending) {
        return 0;
    }
    int rc = cli_http_pump(b->h, sink, b, &e);
    if (b->broken != 0) {
        return b->broken;
    }
    if (rc != 0) {
        *open = false;
        if (cli_http_status(b->h) != 200) {
            sys_sleep_ms(AGAIN_MS);
        }
    }
    return rc == 1 && cli_http_status(b->h) == 200 ? 1 : 0;
}

/* Prints the results until the batch has ended. Returns the exit code. */
static int wait(struct batch *b)
{
    struct err e;
    bool open = false;
    int rc = cli_http_new(b->ctx, &b->h, &e);

    cli_contact_note(&b->contact);
    while (rc == 0) {
        rc = turn(b, &open);
        const bool is_due = sys_mono_ms() >= b->contact.polled_ms + STATE_MS;
        if (rc == 0 &&
            ((is_due && (b->progress->on || !open)) || cli_contact_is_due(&b->contact))) {
            look(b);
        }
        if (rc == 0 && cli_contact_is_lost(&b->contact)) {
            rc = -EHOSTUNREACH;
        }
    }
    b->h = cli_http_free(b->h);
    cli_progress_clear(b->progress);
    if (rc == 1) {
        (void)err_say(&b->contact.why, -EAGAIN, "all results have come, but the batch goes on");
    }
    for (int i = 0; rc == 1 && !is_over(b) && i < CLI_LOST_MS / AGAIN_MS; i++) {
        look(b);
        if (!is_over(b)) {
            sys_sleep_ms(i == 0 ? 5 : AGAIN_MS / 10);
        }
    }
    if (rc == 1 && is_over(b)) {
        const struct json *end = json_root(b->state);
        double failed = failed_of(b);
        if (failed < 1 && !str_eqs(json_slice(end, "state"), "succeeded")) {
            const char *detail = json_text(end, "detail");
            return cli_fail(CLI_EXIT_FAILED, "batch %s did not succeed: %s", b->id,
                            detail[0] != '\0' ? detail : json_text(end, "state"));
        }
        return failed > CLI_BATCH_FAILED_MAX ? CLI_BATCH_FAILED_MAX : (int)failed;
    }
    if (rc == -EINTR || b->broken != 0) {
        cancel(b);
        return rc == -EINTR          ? 128 + b->interrupted
               : b->broken == -EPIPE ? 128 + SIGPIPE
                                     : cli_fail(CLI_EXIT_AGENT, "%s", b->why.text);
    }
    return cli_fail(CLI_EXIT_AGENT, "%s; 'agent wait %s' waits again", b->contact.why.text, b->id);
}

int cli_wait_batch(struct cli_ctx *ctx, const char *id, struct str lines, int signals,
                   struct cli_progress *progress)
{
    const bool tags = cli_args_has(&ctx->args, "tag");
    struct batch b = { .ctx = ctx,
                       .progress = progress,
                       .id = id,
                       .signals = signals,
                       .line = BUF_INIT(CLI_ANSWER_MAX),
                       .shown = mem_calloc(CLI_BATCH_MAX, sizeof b.shown[0]),
                       .tags = tags ? mem_calloc(CLI_BATCH_MAX, sizeof b.tags[0]) : NULL };

    for (size_t i = 0; b.tags != NULL && i < CLI_BATCH_MAX && str_split(&lines, '\n', &b.tags[i]);
         i++) {
        b.tags[i].n -= str_ends(b.tags[i], "\r") ? 1 : 0;
    }
    int code = wait(&b);
    buf_release(&b.line);
    mem_free(b.shown);
    mem_free(b.tags);
    (void)json_free(b.state);
    return code;
}
