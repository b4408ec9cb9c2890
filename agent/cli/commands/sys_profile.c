/* The commands that show what was measured and learned from runs: profile, advise, explain, top. */
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/form.h"
#include "common/sys/sys.h"

enum { TOP_MS = 2000, TOP_RUNS = 20 };

int cli_cmd_profile(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);

    if (ctx->args.pos_len == 0) {
        return cli_show_list(ctx, "/v1/profiles", cli_view_profiles,
                             "'agent profile JOB' shows any job");
    }
    (void)buf_adds(&target, "/v1/profiles/");
    form_encode_path(&target, str_of(ctx->args.pos[0]));
    return cli_show(ctx, buf_cstr(&target), cli_view_profile);
}

int cli_cmd_advise(struct cli_ctx *ctx)
{
    return cli_show(ctx, "/v1/advice", cli_view_advice);
}

int cli_cmd_explain(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    const char *job = cli_args_value(&ctx->args, "job");
    struct err e;

    if ((job != NULL) == (ctx->args.pos_len == 1)) {
        return cli_fail(CLI_EXIT_USAGE, "which run, or which job? agent explain RUN | --job JOB");
    }
    if (job != NULL) {
        cli_target(&target, "/v1/jobs/", str_of(job), "");
    } else {
        char run[64];
        if (cli_resolve_run(ctx, ctx->args.pos[0], run, sizeof(run), &e) != 0) {
            return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
        }
        (void)buf_addf(&target, "/v1/runs/%s", run);
    }
    (void)buf_adds(&target, "/placement");
    return cli_show(ctx, buf_cstr(&target), cli_view_explain);
}

/* ---- top ---- */

static void top_row(struct cli_ctx *ctx, struct cli_table *t, const struct json *run)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;

    const char *target = CLI_TARGET("/v1/runs/", json_slice(run, "id"), "/samples");
    bool known = cli_get(ctx, target, &doc, &e) == 0;
    cli_view_top_row(t, run, known ? json_root(doc) : NULL);
}

static int top_once(struct cli_ctx *ctx, struct err *e)
{
    AUTO_JSON struct json_doc *nodes = NULL;
    AUTO_JSON struct json_doc *runs = NULL;
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct cli_table t;
    int rc;

    (void)buf_addf(&target, "/v1/runs?state=running&limit=%d", TOP_RUNS);
    if ((rc = cli_get(ctx, "/v1/nodes", &nodes, e)) != 0 ||
        (rc = cli_get(ctx, buf_cstr(&target), &runs, e)) != 0) {
        return rc;
    }
    ctx->has_partial_list = json_first(json_root(runs), "partial") != NULL;
    if (ctx->view.format == CLI_FORMAT_JSON) {
        cli_view_json(&ctx->view, json_root(runs));
        return 0;
    }
    cli_view_nodes(&ctx->view, json_root(nodes));
    (void)buf_addc(&ctx->out, '\n');
    cli_table_init(&t, cli_top_heads);
    const struct json *list = json_list(json_root(runs), "runs");
    JSON_EACH (run, list) {
        top_row(ctx, &t, run);
    }
    rc = cli_table_render(&t, &ctx->view);
    cli_table_release(&t);
    AUTO_BUF struct buf silent = BUF_INIT(8192);
    cli_silent_nodes(&silent, json_root(runs));
    if (silent.len != 0) {
        cli_text_line(&ctx->out, "... the list may lack runs from these nodes: %s",
                      buf_cstr(&silent));
    }
    if (!cli_json_null(json_root(runs), "next")) {
        (void)buf_adds(&ctx->out, "... and more: 'agent runs -s running -n 0' lists all\n");
    }
    return rc;
}

int cli_cmd_top(struct cli_ctx *ctx)
{
    bool live = cli_can_redraw(STDOUT_FILENO) && !cli_args_has(&ctx->args, "once");
    struct err e = { .code = 0 };

    for (;;) {
        if (live) {
            (void)buf_adds(&ctx->out, "\033[H\033[2J");
        }
        if (top_once(ctx, &e) != 0) {
            return cli_fail(CLI_EXIT_FAILED, "%s", err_text(&e));
        }
        int code = cli_print(ctx, CLI_EXIT_OK);
        if (!live || code != CLI_EXIT_OK) {
            return ctx->has_partial_list ? CLI_EXIT_FAILED : code;
        }
        buf_reset(&ctx->out);
        if (cli_pause(TOP_MS)) {
            return CLI_EXIT_OK;
        }
        ctx->view.now_us = sys_wall_us();
    }
}
