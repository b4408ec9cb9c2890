/* `agent callback`: lists call-back deliveries and sends them again. */
#include <string.h>

#include "agent/cli/sys_cli.h"

static int list(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);

    (void)buf_adds(&target, "/v1/callbacks");
    cli_target_option(ctx, &target, "job");
    cli_target_option(ctx, &target, "state");
    cli_target_option(ctx, &target, "limit");
    if (!cli_args_has(&ctx->args, "limit")) {
        (void)buf_adds(&target, strchr(buf_cstr(&target), '?') == NULL ? "?" : "&");
        (void)buf_adds(&target, "limit=1000");
    }
    return cli_show_list(ctx, buf_cstr(&target), cli_view_callbacks,
                         "filter with --job and --state");
}

static int retry(struct cli_ctx *ctx, const char *id)
{
    struct err e;
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);

    cli_target(&target, "/v1/callbacks/", str_of(id), "/retry");
    if (cli_call(ctx, "POST", buf_cstr(&target), STR(""), &doc, NULL, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s: %s", id, e.text);
    }
    if (ctx->view.format == CLI_FORMAT_JSON) {
        cli_view_json(&ctx->view, json_root(doc));
    } else if (ctx->view.format != CLI_FORMAT_QUIET) {
        (void)buf_addf(&ctx->out, "callback/%s is sent again\n", id);
    }
    return cli_print(ctx, CLI_EXIT_OK);
}

int cli_cmd_callback(struct cli_ctx *ctx)
{
    int code = CLI_EXIT_OK;

    if (ctx->args.pos_len == 0 || strcmp(ctx->args.pos[0], "ls") == 0) {
        return ctx->args.pos_len <= 1
                   ? list(ctx)
                   : cli_fail(CLI_EXIT_USAGE,
                              "agent callback ls takes no arguments: filter with --job");
    }
    if (strcmp(ctx->args.pos[0], "retry") != 0 || ctx->args.pos_len < 2) {
        return cli_fail(CLI_EXIT_USAGE, "usage: agent callback ls, or agent callback retry ID ...");
    }
    for (size_t i = 1; i < ctx->args.pos_len; i++) {
        int one = retry(ctx, ctx->args.pos[i]);
        code = one != CLI_EXIT_OK ? one : code;
    }
    return code;
}
