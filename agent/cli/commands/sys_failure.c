/* What `agent inspect` adds for a run that failed: its job's description and the end of its log. */
#include <errno.h>

#include "agent/cli/sys_cli.h"

enum { LINES_SHOWN = 10, LINES_READ = 200, LINE_BYTES_MAX = 8192 };

/* The end of a log, collected as it arrives. */
struct tail {
    struct buf lines; /* up to LINES_SHOWN finished lines of the log; blank lines are left out */
    unsigned count;   /* how many lines `lines` has */
    struct buf line;  /* the unfinished line */
    bool after_return;
};

static void end_line(struct tail *t)
{
    if (str_trim(buf_str(&t->line)).n > 0) {
        (void)buf_addstr(&t->lines, buf_str(&t->line));
        if (buf_addc(&t->lines, '\n') == 0 && ++t->count > LINES_SHOWN) {
            buf_consume(&t->lines, (size_t)str_find(buf_str(&t->lines), '\n') + 1);
            t->count--;
        }
    }
    buf_reset(&t->line);
}

/* Drops the text that a carriage return has overwritten, and the middle of a very long line. */
static int keep_tail(void *arg, struct str data, struct err *e)
{
    struct tail *t = arg;

    for (size_t i = 0; i < data.n; i++) {
        const char c = data.p[i];
        if (c == '\n') {
            end_line(t);
        } else if (c != '\r') {
            if (t->after_return) {
                buf_reset(&t->line);
            } else if (t->line.len >= LINE_BYTES_MAX) {
                cli_cut_middle(&t->line, LINE_BYTES_MAX / 2);
            }
            (void)buf_addc(&t->line, c);
        }
        t->after_return = c == '\r';
    }
    return buf_error(&t->lines) == 0 ? 0 : err_set(e, -ENOBUFS, "cannot keep its lines");
}

/* Shows the end of stderr, or of stdout if that is text. `attempt` is 0 for the latest. Returns
 * false if there is nothing to show. */
static bool show_stream(struct cli_ctx *ctx, struct cli_view *v, struct str id, double attempt,
                        bool is_stderr)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct tail t = { .lines = BUF_INIT(CLI_ANSWER_MAX), .line = BUF_INIT(CLI_ANSWER_MAX) };
    const char *name = is_stderr ? "end of log" : "end of output";
    struct err e;
    int status = 0;

    cli_target(&target, "/v1/runs/", id, "/logs");
    (void)buf_addf(&target, "?stream=%s&tail=%d", is_stderr ? "stderr" : "stdout", LINES_READ);
    if (attempt > 0) {
        (void)buf_addf(&target, "&attempt=%.0f", attempt);
    }
    const struct cli_request req = { .method = "GET", .target = buf_cstr(&target) };
    const int rc = cli_stream(ctx, &req, keep_tail, &t, &status, &e);
    end_line(&t);
    if (rc != 0) {
        buf_reset(&t.lines);
        (void)buf_addf(&t.lines, "cannot be shown: %s", e.text);
        cli_view_lines(v, name, buf_str(&t.lines));
    } else if (is_stderr || str_is_utf8(buf_str(&t.lines))) {
        cli_view_log_end(v, name, buf_str(&t.lines));
    }
    const bool has_text = t.lines.len > 0;
    buf_release(&t.lines);
    buf_release(&t.line);
    return has_text;
}

/* Prints the last lines of the run's stderr, or of its stdout if those lines are blank. */
static void show_log_end(struct cli_ctx *ctx, struct cli_view *v, const struct json *run)
{
    const struct str id = json_slice(run, "id");

    if (cli_json_num(run, "log_bytes") > 0 && show_stream(ctx, v, id, 0, true)) {
        return;
    }
    if (cli_json_num(run, "output_bytes") > 0) {
        (void)show_stream(ctx, v, id, 0, false);
    }
}

static bool has_failed(const struct json *run)
{
    return str_among(json_slice(run, "state"), "failed timed_out lost");
}

/* Prints a failed run's state, reason and detail, such as those of a timeout. Prints nothing if the
 * run's program has exited by itself, because the log explains such a failure. */
static void show_state(struct cli_view *v, const struct json *run)
{
    AUTO_BUF struct buf b = BUF_INIT(4096);
    const char *detail = json_text(run, "detail");

    if (!str_eqs(json_slice(run, "reason"), "exit")) {
        (void)buf_addf(&b, "%s (%s)%s%s", json_text(run, "state"), json_text(run, "reason"),
                       detail[0] != '\0' ? ": " : "", detail);
        cli_view_lines(v, "its state", buf_str(&b));
    }
}

/* A batch has no log of its own, so this shows that of its newest failed run. */
static void show_batch_failure(struct cli_ctx *ctx, struct cli_view *v, const struct json *batch)
{
    AUTO_JSON struct json_doc *list = NULL;
    struct err e;

    const char *target = CLI_TARGET("/v1/runs?batch=", json_slice(batch, "id"),
                                    "&state=failed,timed_out,lost&limit=1");
    const struct json *run =
        cli_get(ctx, target, &list, &e) == 0 ? json_first(json_root(list), "runs") : NULL;
    if (run != NULL) {
        cli_view_lines(v, "failed run", json_slice(run, "id"));
        show_state(v, run);
        show_log_end(ctx, v, run);
    }
}

static void show_description(struct cli_ctx *ctx, struct cli_view *v, const struct json *run)
{
    AUTO_JSON struct json_doc *job = NULL;
    struct err e;

    const char *target = CLI_TARGET("/v1/jobs/", json_slice(run, "job"), "");
    if (!cli_json_null(run, "job") && cli_get(ctx, target, &job, &e) == 0) {
        cli_view_lines(v, "description", json_slice(json_root(job), "description"));
    }
}

static void show_failed_run(struct cli_ctx *ctx, struct cli_view *v, const struct json *run)
{
    show_description(ctx, v, run);
    if (cli_batch_counts(run) != NULL) {
        show_batch_failure(ctx, v, run);
    } else {
        show_log_end(ctx, v, run);
    }
}

/* Shows the last attempt that failed, unless the run has succeeded since. Returns false if it shows
 * none. */
static bool show_failed_attempt(struct cli_ctx *ctx, struct cli_view *v, const struct json *run)
{
    AUTO_BUF struct buf number = BUF_INIT(64);
    const struct str id = json_slice(run, "id");
    double attempt = 0;

    JSON_EACH (a, json_list(run, "attempts")) {
        attempt = has_failed(a) ? cli_json_num(a, "attempt") : attempt;
    }
    if (attempt <= 0 || str_eqs(json_slice(run, "state"), "succeeded")) {
        return false;
    }
    show_description(ctx, v, run);
    (void)buf_addf(&number, "%.0f", attempt);
    cli_view_lines(v, "failed attempt", buf_str(&number));
    if (!show_stream(ctx, v, id, attempt, true)) {
        (void)show_stream(ctx, v, id, attempt, false);
    }
    return true;
}

/* Shows the oldest failed step of the run's pipeline. */
static void show_failed_step(struct cli_ctx *ctx, struct cli_view *v, const struct json *run)
{
    AUTO_BUF struct buf b = BUF_INIT(1024);
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;

    if (cli_get_pipeline(ctx, json_slice(run, "id"), &doc, &e) != 0 ||
        str_eqs(json_slice(json_root(doc), "state"), "succeeded")) {
        return;
    }
    JSON_EACH (step, json_list(json_root(doc), "steps")) {
        const struct json *record = json_get(step, "run");
        if (record != NULL && has_failed(record) && !json_flag(step, "replaced")) {
            (void)buf_addf(&b, "%s, run %s", json_text(step, "job"), json_text(record, "id"));
            cli_view_lines(v, "failed step", buf_str(&b));
            show_failed_run(ctx, v, record);
            return;
        }
    }
}

void cli_show_failure(struct cli_ctx *ctx, const struct json *run, bool has_pipeline)
{
    AUTO_BUF struct buf text = BUF_INIT(CLI_ANSWER_MAX);
    struct cli_view v = ctx->view;

    v.out = &text;
    if (has_failed(run)) {
        show_failed_run(ctx, &v, run);
    } else if (!show_failed_attempt(ctx, &v, run) && has_pipeline) {
        show_failed_step(ctx, &v, run);
    }
    (void)buf_addf(&ctx->out, "%s%s", text.len > 0 ? "\n" : "", buf_cstr(&text));
}
