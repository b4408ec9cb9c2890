/* What `agent inspect` adds for a run that failed: its job's description and the end of its log. */
#include <errno.h>

#include "agent/cli/sys_cli.h"

enum { TAIL_LINES = 10, TAIL_BYTES_MAX = 4 * 1024 * 1024 };

static int keep_tail(void *arg, struct str data, struct err *e)
{
    return buf_addstr(arg, data) == 0
               ? 0
               : err_say(e, -E2BIG, "its last lines are too long; see 'agent logs'");
}

/* Shows stderr or, if that is empty, stdout, unless stdout is no text. */
static void show_log_end(struct cli_ctx *ctx, struct cli_view *v, const struct json *run)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf tail = BUF_INIT(TAIL_BYTES_MAX);
    const bool has_log = cli_json_num(run, "log_bytes") > 0;
    const char *name = has_log ? "end of log" : "end of output";
    struct err e;
    int status = 0;

    if (!has_log && cli_json_num(run, "output_bytes") <= 0) {
        return;
    }
    cli_target(&target, "/v1/runs/", cli_json_str(run, "id"), "/logs");
    (void)buf_addf(&target, "?stream=%s&tail=%d", has_log ? "stderr" : "stdout", TAIL_LINES);
    const struct cli_request req = { .method = "GET", .target = buf_cstr(&target) };
    if (cli_stream(ctx, &req, keep_tail, &tail, &status, &e) != 0) {
        buf_reset(&tail);
        (void)buf_addf(&tail, "cannot be shown: %s", e.text);
        cli_view_lines(v, name, buf_str(&tail));
    } else if (has_log || str_is_utf8(buf_str(&tail))) {
        cli_view_log_end(v, name, buf_str(&tail));
    }
}

/* A batch has no log of its own, so this shows that of its newest failed run. */
static void show_batch_failure(struct cli_ctx *ctx, struct cli_view *v, const struct json *batch)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *list = NULL;
    struct err e;

    cli_target(&target, "/v1/runs?batch=", cli_json_str(batch, "id"),
               "&state=failed,timed_out,lost&limit=1");
    const struct json *run = cli_get(ctx, buf_cstr(&target), &list, &e) == 0
                                 ? json_first(json_root(list), "runs")
                                 : NULL;
    if (run != NULL) {
        cli_view_lines(v, "failed run", cli_json_str(run, "id"));
        show_log_end(ctx, v, run);
    }
}

void cli_show_failure(struct cli_ctx *ctx, const struct json *run)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf text = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_JSON struct json_doc *job = NULL;
    struct cli_view v = ctx->view;
    struct err e;

    if (!str_among(cli_json_str(run, "state"), "failed timed_out lost")) {
        return;
    }
    v.out = &text;
    cli_target(&target, "/v1/jobs/", cli_json_str(run, "job"), "");
    if (!cli_json_null(run, "job") && cli_get(ctx, buf_cstr(&target), &job, &e) == 0) {
        cli_view_lines(&v, "description", cli_json_str(json_root(job), "description"));
    }
    if (json_get(json_get(run, "batch"), "counts") != NULL) {
        show_batch_failure(ctx, &v, run);
    } else {
        show_log_end(ctx, &v, run);
    }
    (void)buf_addf(&ctx->out, "%s%s", text.len > 0 ? "\n" : "", buf_cstr(&text));
}
