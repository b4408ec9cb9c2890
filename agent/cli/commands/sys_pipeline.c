/* The option --pipeline of submit, wait, cancel and retry, and the steps that inspect shows. */
#include <errno.h>
#include <signal.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"

enum {
    AGAIN_MS = 250, /* delay before a request is repeated */
    TEXT_MAX = 1024 * 1024,
};

int cli_get_pipeline(struct cli_ctx *ctx, struct str run, struct json_doc **ret, struct err *e)
{
    const char *target = CLI_TARGET("/v1/runs/", run, "/pipeline");
    return cli_get(ctx, target, ret, e);
}

size_t cli_show_pipeline(struct cli_ctx *ctx, struct str run)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_JSON struct json_doc *nodes = NULL;
    struct cli_table t;
    struct err e;
    size_t runs = 0;

    if (cli_get_pipeline(ctx, run, &doc, &e) != 0 ||
        json_list(json_root(doc), "steps")->count < 2) {
        return 0;
    }
    (void)cli_get(ctx, "/v1/nodes", &nodes, &e); /* a tenant's token may not read them */
    cli_table_init(&t, cli_step_heads);
    JSON_EACH (step, json_list(json_root(doc), "steps")) {
        AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
        AUTO_JSON struct json_doc *items = NULL;
        const struct json *record = json_get(step, "run");
        if (cli_batch_counts(record) != NULL) {
            cli_target(&target, "/v1/runs?limit=100&state=running,succeeded,failed&batch=",
                       json_slice(record, "id"), "");
            (void)cli_get(ctx, buf_cstr(&target), &items, &e);
        }
        cli_view_step_row(&ctx->view, &t, step, items != NULL ? json_root(items) : NULL,
                          nodes != NULL ? json_root(nodes) : NULL);
        runs += record != NULL;
    }
    (void)buf_addc(&ctx->out, '\n');
    cli_pipeline_describe(&ctx->out, json_root(doc));
    (void)buf_addc(&ctx->out, '\n');
    cli_table_finish(&t, &ctx->view);
    cli_pipeline_advise(&ctx->out, json_root(doc));
    return runs;
}

static int post_verb(struct cli_ctx *ctx, const char *run, const char *verb, struct json_doc **ret,
                     struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);

    cli_target(&target, "/v1/runs/", str_of(run), "/pipeline/");
    (void)buf_adds(&target, verb);
    cli_target_add(&target, "current", cli_args_has(&ctx->args, "current") ? "true" : NULL);
    return cli_call(ctx, "POST", buf_cstr(&target), STR(""), ret, NULL, e);
}

bool cli_pipeline_post(struct cli_ctx *ctx, const char *run, const char *shown, const char *verb)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;

    if (post_verb(ctx, run, verb, &doc, &e) != 0) {
        (void)cli_fail(CLI_EXIT_FAILED, "%s: %s", shown, e.text);
        return false;
    }
    if (ctx->view.format == CLI_FORMAT_TABLE) {
        cli_pipeline_describe(&ctx->out, json_root(doc));
        (void)buf_addc(&ctx->out, '\n');
    } else {
        cli_view_run(&ctx->view, json_root(doc)); /* the JSON, or the id */
    }
    return true;
}

/* ---- waiting ---- */

struct wait {
    struct cli_ctx *ctx;
    const char *id;
    struct cli_progress *progress;
    int signals;
    bool interrupted;
    uint64_t failing_since_ms; /* 0: the last request succeeded */
    struct json_doc *pipeline;
    uint64_t written; /* bytes of the output that is being printed */
    uint64_t skip;    /* bytes at the start of this response that were already written */
    int write_error;
};

/* Decides whether a failed request is repeated, and pauses if so. While a node restarts or another
 * takes over, a pipeline that was there may be unknown for a moment. */
static bool pause_for_retry(struct wait *w, int status)
{
    if (w->failing_since_ms == 0) {
        w->failing_since_ms = sys_mono_ms();
    }
    const bool is_final = status == 404 ? w->pipeline == NULL : status / 100 == 4 && status != 429;
    if (is_final || sys_mono_ms() - w->failing_since_ms > CLI_LOST_MS) {
        return false;
    }
    sys_sleep_ms(AGAIN_MS);
    return true;
}

/* Returns the number of a signal that has arrived, or 0. */
static int take_signal(const struct wait *w)
{
    struct signalfd_siginfo info;

    return w->signals >= 0 && sys_read(w->signals, &info, sizeof info) > 0 ? (int)info.ssi_signo
                                                                           : 0;
}

static void cancel_pipeline(struct wait *w)
{
    struct err e;

    w->interrupted = true;
    cli_progress_clear(w->progress);
    cli_http_defer_stop(w->ctx->http);
    if (post_verb(w->ctx, w->id, "cancel", NULL, &e) != 0) {
        (void)cli_fail(0, "could not cancel pipeline %s: %s", w->id, e.text);
    } else if (w->ctx->tty_err) {
        (void)cli_fail(0, "cancelling pipeline %s; press Ctrl-C again to stop waiting", w->id);
    }
}

static void show_progress(const struct wait *w)
{
    AUTO_BUF struct buf text = BUF_INIT(TEXT_MAX);
    AUTO_BUF struct buf line = BUF_INIT(TEXT_MAX);

    cli_progress_bar(&line, cli_pipeline_add_progress(&text, json_root(w->pipeline), sys_wall_us()),
                     100);
    (void)buf_addf(&line, " %s", buf_cstr(&text));
    cli_progress_show(w->progress, buf_cstr(&line));
}

/* Returns 0 when w->pipeline has ended, or else an exit code. */
static int await_end(struct wait *w)
{
    const char *target = CLI_TARGET("/v1/runs/", str_of(w->id), "/pipeline");
    struct cli_request req = { .method = "GET", .target = target, .answer_ms = 2 * CLI_SILENCE_MS };
    for (;;) {
        struct json_doc *doc = NULL;
        struct err e;
        int status = 0;
        const uint64_t asked_ms = sys_mono_ms();
        const int rc = cli_call_as(w->ctx, &req, &doc, &status, &e);
        if (rc == 0) {
            (void)json_free(w->pipeline);
            w->pipeline = doc;
            w->failing_since_ms = 0;
            if (cli_run_ended(json_root(doc))) {
                return 0;
            }
            show_progress(w);
            if (req.headers != NULL && sys_mono_ms() - asked_ms < AGAIN_MS) {
                sys_sleep_ms(AGAIN_MS); /* the node did not wait */
            }
            req.headers = w->progress->on ? "Prefer: wait=1\r\n" : "Prefer: wait=10\r\n";
        }
        const int number = take_signal(w);
        if (number != 0 && w->interrupted) {
            return 128 + number;
        }
        if (number != 0) {
            cancel_pipeline(w);
        } else if (rc != 0 && !pause_for_retry(w, status)) {
            cli_progress_clear(w->progress);
            return cli_fail(CLI_EXIT_AGENT, "%s; 'agent wait --pipeline %s' waits again", e.text,
                            w->id);
        }
    }
}

static int write_output(void *arg, struct str data, struct err *e)
{
    struct wait *w = arg;
    const size_t skipped = w->skip < data.n ? (size_t)w->skip : data.n;

    w->skip -= skipped;
    if (skipped < data.n) {
        w->written += data.n - skipped;
        w->failing_since_ms = 0;
        w->write_error = cli_write_foreign(STDOUT_FILENO, str_slice(data, skipped, data.n));
    }
    return w->write_error == 0 ? 0 : err_set(e, w->write_error, "cannot write to stdout");
}

/* Prints a step's output, and resumes it if the response breaks off. Returns the exit code. */
static int print_output(struct wait *w, const struct json *run)
{
    struct err e;
    int status = 0;

    const char *target = CLI_TARGET("/v1/runs/", json_slice(run, "id"), "/output");
    const struct cli_request req = { .method = "GET", .target = target };
    w->written = 0;
    do {
        w->skip = w->written;
        if (cli_stream(w->ctx, &req, write_output, w, &status, &e) == 0) {
            if (cli_batch_counts(run) != NULL || w->written >= json_count(run, "output_bytes")) {
                return 0;
            }
            (void)err_say(&e, -EIO, "the node sent only a part of the output");
        }
        const int number = w->write_error == -EPIPE ? SIGPIPE : take_signal(w);
        if (number != 0) {
            return 128 + number;
        }
    } while (w->write_error == 0 && pause_for_retry(w, status));
    return cli_fail(CLI_EXIT_AGENT,
                    "the pipeline succeeded, but the output of run %s is incomplete: %s",
                    json_text(run, "id"), e.text);
}

/* Prints the outputs of the last steps by their jobs' names, so that timing does not change the
 * order. Returns the exit code. */
static int print_outputs(struct wait *w)
{
    const struct json *steps = json_list(json_root(w->pipeline), "steps");
    int code = 0;

    for (const struct json *s = NULL;
         code == 0 && (s = cli_next_by_text(steps, s, "job")) != NULL;) {
        if (str_eqs(json_slice(s, "state"), "succeeded") && cli_step_is_last(s)) {
            code = print_output(w, json_get(s, "run"));
        }
    }
    return code;
}

/* Says why the pipeline did not succeed. Returns the exit code, which is never 0. */
static int report_failure(const struct json *pipeline)
{
    AUTO_BUF struct buf text = BUF_INIT(TEXT_MAX);
    const struct json *run = cli_pipeline_find_failure(pipeline);
    struct str line;

    cli_pipeline_describe(&text, pipeline);
    (void)buf_addc(&text, '\n');
    cli_pipeline_advise(&text, pipeline);
    for (struct str rest = buf_str(&text); str_split(&rest, '\n', &line) && line.n != 0;) {
        (void)cli_fail(0, "%.*s", STR_ARG(line));
    }
    if (str_eqs(json_slice(pipeline, "state"), "cancelled")) {
        return 128 + SIGINT;
    }
    const int code = run != NULL && cli_batch_counts(run) == NULL ? cli_run_exit(run, &text) : 0;
    return code != 0 ? code : CLI_EXIT_FAILED;
}

int cli_wait_pipeline(struct cli_ctx *ctx, const char *id, int signals,
                      struct cli_progress *progress)
{
    struct wait w = { .ctx = ctx, .id = id, .progress = progress, .signals = signals };

    cli_http_stop_on(ctx->http, signals);
    int code = await_end(&w);
    cli_progress_clear(progress);
    if (code == 0) {
        const struct json *pipeline = json_root(w.pipeline);
        code = str_eqs(json_slice(pipeline, "state"), "succeeded") ? print_outputs(&w)
                                                                   : report_failure(pipeline);
    }
    cli_http_stop_on(ctx->http, -1);
    (void)json_free(w.pipeline);
    return code;
}
