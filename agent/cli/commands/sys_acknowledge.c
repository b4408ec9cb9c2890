/* `agent acknowledge`: marks the listed problems of jobs as seen. */
#include "agent/cli/sys_cli.h"

/* Acknowledges one entry of the list, and appends a line about it to the output. */
static int acknowledge_entry(struct cli_ctx *ctx, const struct json *problem, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *doc = NULL;

    cli_target(&target, "/v1/jobs/", json_slice(problem, "subject"), "/acknowledge");
    cli_target_add(&target, "code", json_text(problem, "code"));
    cli_target_add(&target, "at", json_text(problem, "at"));
    const int rc = cli_call(ctx, "POST", buf_cstr(&target), STR(""), &doc, NULL, e);
    if (rc == 0) {
        cli_text_line(&ctx->out, "acknowledged: %s", json_text(problem, "detail"));
    }
    return rc;
}

static int acknowledge_job(struct cli_ctx *ctx, const struct json *list, const char *job)
{
    struct err e = { 0 };
    size_t count = 0;

    for (const struct json *p = json_first(list, "problems"); p != NULL; p = p->next) {
        if (json_get(p, "acknowledged") == NULL || !str_eqs(json_slice(p, "subject"), job)) {
            continue;
        }
        if (acknowledge_entry(ctx, p, &e) != 0) {
            return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
        }
        count++;
    }
    if (count == 0) {
        return cli_fail(CLI_EXIT_FAILED,
                        "'%s' has no problem that can be acknowledged: see agent status", job);
    }
    return CLI_EXIT_OK;
}

int cli_cmd_acknowledge(struct cli_ctx *ctx)
{
    AUTO_JSON struct json_doc *list = NULL;
    struct err e = { 0 };
    int code = CLI_EXIT_OK;

    if (cli_call(ctx, "GET", "/v1/problems", STR(""), &list, NULL, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    for (size_t i = 0; i < ctx->args.pos_len; i++) {
        if (acknowledge_job(ctx, json_root(list), ctx->args.pos[i]) != CLI_EXIT_OK) {
            code = CLI_EXIT_FAILED;
        }
    }
    return cli_print(ctx, code);
}
