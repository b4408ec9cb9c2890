/*
 * submit --wait and wait: follow a run to its end.
 *
 * Two connections stream the run's stdout and stderr. Its state is polled for the progress line, on
 * a third one, and at the end. A broken stream resumes where it stopped, so the command survives a
 * restart of the agent. Each request names one attempt, so that the bytes of two attempts are never
 * joined; when a failed attempt is retried, both streams start over. A pipe that has got a part of
 * the failed attempt's stdout gets no more, and the command fails when the run has ended.
 *
 * A workflow's step must not fail for that, and its stdout may be data or a log that other steps
 * share. So unless stdout is a terminal, that stream is requested only when the run has ended.
 */
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/backoff.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    TARGET_MAX = 256,
    RETRY_MIN_MS = 20, /* back-off range for reopening a stream */
    RETRY_MAX_MS = 500,
    EXPLAIN_MS = 3000, /* a shorter wait for a node is not worth a line */
    STATE_MS = 500,    /* interval for polling the run's state */
};

enum follow_state { FOLLOW_IDLE, FOLLOW_OPEN, FOLLOW_DONE };

struct wait;

/* The state of copying one of the run's two streams, stdout or stderr, to ours. */
struct follow {
    struct wait *w;
    struct cli_http *h; /* while the state is FOLLOW_OPEN; it may stay after that */
    const char *path;   /* e.g. "output?follow=1" */
    int fd;             /* stdout or stderr */
    enum follow_state state;
    uint64_t seen; /* bytes of this attempt that have been written */
    uint64_t skip; /* bytes at the start of this response that were already written */
    uint64_t retry_ms;
    unsigned failures; /* in a row */
    bool after_end;    /* the run had already ended when the stream was requested */
};

struct wait {
    struct cli_ctx *ctx;
    const char *id;
    struct cli_progress *progress;
    struct follow streams[2];
    int signals;
    int interrupted;       /* the signal that cancelled the run; 0: none */
    int broken;            /* stdout or stderr could not be written: -Exxx */
    uint64_t cancelled_ms; /* when the node confirmed the cancellation; 0: it has not */
    int64_t attempt;
    bool has_explained_wait;
    bool has_asked_for_rest; /* stdout was too short at the end, and was requested once more */
    off_t stdout_mark;
    bool is_stdout_spoilt; /* stdout keeps a failed attempt's output */
    bool is_step;
    bool is_stdout_deferred; /* streams[0] stays FOLLOW_DONE until the run has ended */
    struct cli_contact contact;
    unsigned end_polls;
    struct json_doc *run;
};

static int write_stream(void *arg, struct str data, struct err *e)
{
    struct follow *f = arg;
    if (cli_http_status(f->h) != 200) {
        return 0;
    }
    cli_contact_note(&f->w->contact);
    if (f->skip >= data.n) {
        f->skip -= data.n;
        return 0;
    }
    data = str_slice(data, (size_t)f->skip, data.n);
    f->skip = 0;
    if (f->fd == STDOUT_FILENO && f->w->is_stdout_spoilt) {
        f->seen += data.n;
        return 0;
    }
    cli_progress_clear(f->w->progress);
    int rc = cli_write_foreign(f->fd, data);
    if (rc != 0) {
        f->w->broken = rc;
        return err_set(e, -ECANCELED, "cannot write to %s",
                       f->fd == STDOUT_FILENO ? "stdout" : "stderr");
    }
    cli_progress_wrote(f->w->progress, f->fd, data);
    f->seen += data.n;
    return 0;
}

static void follow_later(struct follow *f)
{
    f->state = FOLLOW_IDLE;
    f->retry_ms = sys_mono_ms() + backoff_get_pause_ms(++f->failures, RETRY_MIN_MS, RETRY_MAX_MS);
}

static void follow_open(struct follow *f)
{
    struct err e;
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    (void)buf_addf(&target, "/v1/runs/%s/%s", f->w->id, f->path);
    if (f->w->attempt > 0) {
        (void)buf_addf(&target, "&attempt=%lld", (long long)f->w->attempt);
    }
    const struct cli_request req = { .method = "GET", .target = buf_cstr(&target) };
    f->skip = f->seen;
    f->after_end = f->w->run != NULL && cli_run_ended(json_root(f->w->run));
    if ((f->h != NULL || cli_http_take(f->w->ctx, &f->h, &e) == 0) &&
        cli_http_begin(f->h, &req, &e) == 0) {
        f->state = FOLLOW_OPEN;
    } else {
        follow_later(f);
    }
}

/* Fetches the run's record into w->run. */
static void look(struct wait *w)
{
    char target[TARGET_MAX];

    (void)snprintf(target, sizeof target, "/v1/runs/%s", w->id);
    cli_contact_poll(w->ctx, &w->contact, target, &w->run);
}

/* Switches to a new attempt. If stdout is a file, the failed attempt's output is truncated away.
 * The rest of that attempt's streams is not waited for. */
static void next_attempt(struct wait *w, int64_t attempt)
{
    const bool written = w->streams[0].seen > 0 || w->streams[1].seen > 0;
    if (w->streams[0].seen > 0 && !w->ctx->is_stdout_log &&
        !cli_take_back_output(w->stdout_mark, w->streams[0].seen, w->streams[1].seen)) {
        w->is_stdout_spoilt = true;
    }
    if (w->is_step || (written && w->ctx->tty_err)) {
        cli_progress_clear(w->progress);
        (void)cli_fail(0, "run %s: attempt %lld begins", w->id, (long long)attempt);
    }
    for (size_t i = w->is_stdout_deferred ? 1 : 0; i < 2; i++) {
        w->streams[i].seen = 0;
        w->streams[i].state = FOLLOW_IDLE;
        w->streams[i].retry_ms = 0;
    }
}

/* Switches to the run's latest attempt, if w->run shows a newer one. Returns true if the streams of
 * an earlier attempt were being copied and have to start over. */
static bool check_attempt(struct wait *w)
{
    int64_t attempt = 0;
    if (w->run == NULL || !json_int(json_get(json_root(w->run), "attempt"), &attempt) ||
        attempt <= w->attempt) {
        return false;
    }
    bool again = w->attempt > 0;
    if (again) {
        next_attempt(w, attempt);
    }
    w->attempt = attempt;
    return again;
}

static void follow_ended(struct follow *f, int rc)
{
    const int status = cli_http_status(f->h);

    f->state = FOLLOW_DONE;
    cli_http_put_back(TAKE(f->h));
    if (f->w->broken != 0) {
        return;
    }
    if (rc == 1 && status == 200) {
        f->failures = 0;
        return;
    }
    if (rc == 1 && f->after_end && status != 401) {
        /* The node refused the stream of an ended run. is_over() requests stdout once more if the
         * run succeeded with more output than was copied. */
        return;
    }
    look(f->w);
    follow_later(f); /* the stream broke, or the run has not started yet */
}

static void on_signal(struct wait *w)
{
    struct signalfd_siginfo info;
    if (sys_read(w->signals, &info, sizeof(info)) != (ssize_t)sizeof(info)) {
        return;
    }
    if (info.ssi_signo != SIGINT && w->interrupted == (int)info.ssi_signo && w->cancelled_ms != 0 &&
        sys_mono_ms() < w->cancelled_ms + CLI_CANCEL_MS) {
        return; /* timeout(1) and a terminal that closes send their signal twice */
    }
    int first = w->interrupted;
    w->interrupted = (int)info.ssi_signo;
    if (first != 0) {
        w->broken = -EINTR; /* a second signal: exit at once */
        return;
    }
    struct err e;
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    (void)buf_addf(&target, "/v1/runs/%s/cancel", w->id);
    cli_progress_clear(w->progress);
    cli_http_defer_stop(w->ctx->http);
    int rc = cli_call(w->ctx, "POST", buf_cstr(&target), STR(""), NULL, NULL, &e);
    w->cancelled_ms = rc == 0 ? sys_mono_ms() : 0;
    if (rc == -EINTR) {
        (void)cli_fail(
            0, "interrupted before the node confirmed the cancellation: run %s may go on", w->id);
    } else if (rc != 0) {
        (void)cli_fail(0, "could not cancel: %s", e.text);
    } else if (w->ctx->tty_err) {
        (void)cli_fail(0, "cancelling run %s; press Ctrl-C again to stop waiting", w->id);
    }
}

/* Prints why a queued run waits for a node, because a person may have to start or activate one. */
static void explain_wait_once(struct wait *w, const struct json *run)
{
    const struct str detail = json_slice(run, "detail");
    const bool is_step = json_slice(run, "step").n != 0;

    /* A workflow tool gives its steps no terminal, and shows their stderr. */
    if (w->has_explained_wait || !(is_step || (w->progress->on && detail.n != 0)) ||
        !str_eqs(json_slice(run, "waits_for"), "node") ||
        sys_wall_us() - cli_json_time(run, "created_at") <= EXPLAIN_MS * 1000) {
        return;
    }
    w->has_explained_wait = true;
    cli_progress_clear(w->progress);
    if (detail.n != 0) {
        (void)cli_fail(0, "run %s %.*s", w->id, STR_ARG(detail));
    } else {
        (void)cli_fail(0, "no node can take run %s now, so it waits: 'agent explain %s' says why",
                       w->id, w->id);
    }
}

static void show_progress(struct wait *w)
{
    if (!w->progress->on || w->run == NULL || !cli_progress_due(w->progress)) {
        return;
    }
    const struct json *run = json_root(w->run);
    AUTO_BUF struct buf b = BUF_INIT(1024);
    struct str state = json_slice(run, "state");
    int64_t started = cli_json_time(run, "started_at");
    int64_t since = started > 0 ? started : cli_json_time(run, "created_at");
    cli_text_safef(&b, "%.*s %s", STR_ARG(state), CLI_AGE(sys_wall_us(), since));
    struct str node = json_slice(run, "node");
    if (node.n > 0 && started > 0) {
        cli_text_safef(&b, " on %.*s", STR_ARG(node));
    }
    if (!cli_json_null(run, "progress")) {
        (void)buf_addf(&b, ", %.0f%%", cli_json_num(json_get(run, "progress"), "percent"));
    }
    if (w->streams[0].seen > 0) {
        (void)buf_addf(&b, ", output %s", CLI_BYTES((double)w->streams[0].seen));
    }
    cli_progress_show(w->progress, buf_cstr(&b));
}

/* Returns how long poll() may sleep. */
static int sleep_ms(const struct wait *w, uint64_t now)
{
    uint64_t until = now + CLI_SILENCE_MS / 2;
    if (w->streams[0].state == FOLLOW_DONE && w->streams[1].state == FOLLOW_DONE) {
        return 0; /* both streams are done, and is_over() has already slept */
    }
    for (size_t i = 0; i < 2; i++) {
        const struct follow *f = &w->streams[i];
        if (f->state == FOLLOW_IDLE && f->retry_ms < until) {
            until = f->retry_ms;
        }
    }
    if (w->progress->on && until > now + 200) {
        until = now + 200;
    }
    return until > now ? (int)(until - now) : 0;
}

/* Opens the streams that are due, polls once, and copies the data that has arrived. */
static void turn(struct wait *w)
{
    struct pollfd p[3] = { { .fd = w->signals, .events = POLLIN } };
    uint64_t now = sys_mono_ms();
    bool pending[2];
    for (size_t i = 0; i < 2; i++) {
        struct follow *f = &w->streams[i];
        if (f->state == FOLLOW_IDLE ? now >= f->retry_ms
                                    : f->state == FOLLOW_OPEN && cli_http_is_at_former_node(f->h)) {
            follow_open(f);
        }
        p[i + 1] = (struct pollfd){ .fd = f->state == FOLLOW_OPEN ? cli_http_fd(f->h) : -1,
                                    .events = POLLIN };
        pending[i] = f->state == FOLLOW_OPEN && cli_http_pending(f->h);
    }
    if (poll(p, 3, pending[0] || pending[1] ? 0 : sleep_ms(w, sys_mono_ms())) < 0) {
        return;
    }
    if (p[0].revents != 0) {
        on_signal(w);
    }
    for (size_t i = 0; i < 2 && w->broken == 0; i++) {
        struct err e;
        if (p[i + 1].revents != 0 || pending[i]) {
            int rc = cli_http_pump(w->streams[i].h, write_stream, &w->streams[i], &e);
            if (rc != 0) {
                follow_ended(&w->streams[i], rc);
            }
        }
    }
}

/* Has the run succeeded with more output than was copied? */
static bool lacks_output(const struct wait *w)
{
    const struct json *run = json_root(w->run);

    return str_eqs(json_slice(run, "state"), "succeeded") &&
           w->streams[0].seen < json_count(run, "output_bytes");
}

/* Returns true if the run's stdout and stderr are complete and the run has ended. Complete streams
 * are not enough: the run may be retried, or its final state may not be recorded yet. In that case
 * this sleeps a little. */
static bool is_over(struct wait *w)
{
    if (w->streams[0].state != FOLLOW_DONE || w->streams[1].state != FOLLOW_DONE) {
        return false;
    }
    look(w);
    if (check_attempt(w)) {
        /* even if the run has ended, the newer attempt's output must still be copied */
        return false;
    }
    const bool has_ended = w->run != NULL && cli_run_ended(json_root(w->run));
    if (has_ended && w->is_stdout_deferred) {
        w->is_stdout_deferred = false;
        w->streams[0].state = FOLLOW_IDLE;
        return false;
    }
    if (has_ended && lacks_output(w) && !w->has_asked_for_rest) {
        w->has_asked_for_rest = true;
        follow_later(&w->streams[0]);
        return false;
    }
    if (has_ended) {
        return true;
    }
    sys_sleep_ms(backoff_get_pause_ms(++w->end_polls, 1, RETRY_MAX_MS));
    return false;
}

static int leave(struct wait *w)
{
    struct err e;
    if (w->broken == -EINTR) {
        return 128 + w->interrupted;
    }
    (void)err_set(&e, w->broken, "cannot write the run's output");
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    struct err ignored;
    (void)buf_addf(&target, "/v1/runs/%s/cancel", w->id);
    const bool cancels = w->signals >= 0;
    if (cancels) {
        (void)cli_call(w->ctx, "POST", buf_cstr(&target), STR(""), NULL, NULL, &ignored);
    }
    if (w->broken == -EPIPE) {
        return 128 + SIGPIPE; /* like any filter whose reader has gone */
    }
    return cli_fail(CLI_EXIT_AGENT, "%s; run %s is %scancelled", e.text, w->id,
                    cancels ? "" : "not ");
}

static int follow_to_end(struct wait *w)
{
    if (w->run == NULL) {
        look(w);
    }
    (void)check_attempt(w);
    while (!is_over(w)) {
        turn(w);
        uint64_t now = sys_mono_ms();
        if (w->broken != 0) {
            cli_progress_clear(w->progress);
            return leave(w);
        }
        const bool waiting = (w->streams[0].state != FOLLOW_OPEN && !w->is_stdout_deferred) ||
                             w->streams[1].state != FOLLOW_OPEN;
        if (((w->progress->on || waiting) && now >= w->contact.polled_ms + STATE_MS) ||
            cli_contact_is_due(&w->contact)) {
            look(w);
            (void)check_attempt(w);
        }
        struct err e;
        if (waiting && w->ctx->access.is_dev && cli_dev_check_listener(&w->ctx->access, &e) != 0) {
            cli_progress_clear(w->progress);
            return cli_fail(CLI_EXIT_AGENT, "%s", e.text);
        }
        if (cli_contact_is_lost(&w->contact)) {
            cli_progress_clear(w->progress);
            return cli_fail(CLI_EXIT_AGENT, "%s; 'agent wait %s' waits again", w->contact.why.text,
                            w->id);
        }
        if (w->run != NULL) {
            explain_wait_once(w, json_root(w->run));
        }
        show_progress(w);
    }
    cli_progress_clear(w->progress);
    if (w->is_stdout_spoilt && str_eqs(json_slice(json_root(w->run), "state"), "succeeded")) {
        return cli_fail(
            CLI_EXIT_AGENT,
            "the run succeeded in attempt %lld, but the output above is from an attempt "
            "that failed: 'agent output %s' prints the result",
            (long long)w->attempt, w->id);
    }
    if (lacks_output(w)) {
        return cli_fail(CLI_EXIT_AGENT,
                        "the run succeeded, but the node sent only %llu of its %llu bytes of "
                        "output: try 'agent output %s'",
                        (unsigned long long)w->streams[0].seen,
                        (unsigned long long)json_count(json_root(w->run), "output_bytes"), w->id);
    }
    AUTO_BUF struct buf why = BUF_INIT(16 * 1024);
    int code = cli_run_exit(json_root(w->run), &why);
    if (why.len > 0) {
        (void)cli_fail(code, "%s", buf_cstr(&why));
    }
    return code;
}

static sigset_t get_stop_signals(void)
{
    sigset_t set;

    (void)sigemptyset(&set);
    (void)sigaddset(&set, SIGINT);
    (void)sigaddset(&set, SIGTERM);
    return set;
}

int cli_catch_signals(struct err *e)
{
    const sigset_t set = get_stop_signals();

    if (sigprocmask(SIG_BLOCK, &set, NULL) != 0 || signal(SIGPIPE, SIG_IGN) == SIG_ERR) {
        return err_set(e, -errno, "cannot watch for Ctrl-C while waiting");
    }
    const int fd = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    return fd >= 0 ? fd : err_set(e, -errno, "cannot watch for Ctrl-C while waiting");
}

void cli_catch_hangup(int signals)
{
    static const int more[] = { SIGHUP, SIGQUIT };
    sigset_t set = get_stop_signals();

    for (size_t i = 0; i < ARRAY_LEN(more); i++) {
        struct sigaction action;
        if (sigaction(more[i], NULL, &action) == 0 && action.sa_handler != SIG_IGN) {
            (void)sigaddset(&set, more[i]);
        }
    }
    (void)sigprocmask(SIG_BLOCK, &set, NULL);
    (void)signalfd(signals, &set, 0);
}

void cli_unblock_signals(void)
{
    const sigset_t set = get_stop_signals();

    (void)sigprocmask(SIG_UNBLOCK, &set, NULL);
}

static void prepare(struct wait *w)
{
    static const char *const paths[] = { "output?follow=1", "logs?follow=1&stream=stderr" };

    w->is_step = cli_args_has(&w->ctx->args, "step");
    if (w->is_step && !cli_is_tty(STDOUT_FILENO)) {
        w->is_stdout_deferred = true;
        w->streams[0].state = FOLLOW_DONE;
    }
    cli_http_stop_on(w->ctx->http, w->signals); /* so that Ctrl-C works while a node hangs */
    for (size_t i = 0; i < 2; i++) {
        w->streams[i].path = paths[i];
        w->streams[i].fd = i == 0 ? STDOUT_FILENO : STDERR_FILENO;
    }
}

int cli_wait_run(struct cli_ctx *ctx, const char *id, struct json_doc *record, int signals,
                 struct cli_progress *progress)
{
    struct wait w = { .ctx = ctx,
                      .id = id,
                      .progress = progress,
                      .streams = { { .w = &w }, { .w = &w } },
                      .signals = signals,
                      .stdout_mark = cli_mark_output(),
                      .contact = { .heard_ms = sys_mono_ms(), .polled_ms = sys_mono_ms() },
                      .run = record };

    prepare(&w);
    const int code = follow_to_end(&w);
    for (size_t i = 0; i < 2; i++) {
        w.streams[i].h = cli_http_free(w.streams[i].h);
    }
    cli_http_stop_on(ctx->http, -1);
    if (w.interrupted != 0) {
        cli_rename_unfinished_target(ctx);
    }
    w.run = json_free(w.run);
    return code;
}

int cli_cmd_wait(struct cli_ctx *ctx)
{
    AUTO_JSON struct json_doc *run = NULL;
    struct cli_progress progress;
    struct err e;
    char id[64];
    bool shown = false;

    if (cli_wants_progress(ctx, &shown, &e) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "%s", e.text);
    }
    cli_progress_init(&progress, shown);
    cli_http_open_spare(ctx);
    if (cli_resolve_run_exactly(ctx, ctx->args.pos[0], id, sizeof id, &e) != 0) {
        return cli_fail(CLI_EXIT_AGENT, "%s", e.text);
    }
    const char *target = CLI_TARGET("/v1/runs/", str_of(id), "");
    int status = 0;
    const int rc = cli_call(ctx, "GET", target, STR(""), &run, &status, &e);
    /* A 5xx may come while another node takes over, which cli_wait_pipeline() waits for. */
    if (cli_args_has(&ctx->args, "pipeline") && (rc == 0 || status >= 500)) {
        return cli_wait_pipeline(ctx, id, -1, &progress);
    }
    if (rc != 0) {
        return cli_fail(CLI_EXIT_AGENT, "%s", e.text);
    }
    return cli_batch_counts(json_root(run)) != NULL
               ? cli_wait_batch(ctx, id, STR(""), -1, &progress)
               : cli_wait_run(ctx, id, TAKE(run), -1, &progress);
}
