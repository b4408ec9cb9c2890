/* audit: searches the audit trails of all nodes. */
#include "agent/cli/sys_cli.h"

int cli_cmd_audit(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    const struct cli_args *a = &ctx->args;
    char duration[CLI_DURATION_CAP];

    (void)buf_adds(&target, "/v1/audit");
    cli_target_option(ctx, &target, "method");
    cli_target_option(ctx, &target, "before");
    cli_target_option(ctx, &target, "limit");
    if (cli_args_has(a, "by")) {
        cli_target_add(&target, "token", cli_args_value(a, "by"));
    }
    if (cli_args_has(a, "since")) {
        cli_target_add(&target, "since", cli_duration(cli_args_value(a, "since"), duration));
    }
    if (a->pos_len != 0) {
        cli_target_add(&target, "path", a->pos[0]);
    }
    return cli_show_list(ctx, buf_cstr(&target), cli_view_audit,
                         "--limit shows up to 1000, and --before ID goes on");
}
