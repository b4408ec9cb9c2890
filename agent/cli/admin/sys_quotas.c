/* `agent quota`: limits on the combined use of all jobs with a name prefix. */
#include <string.h>

#include "agent/cli/sys_cli.h"
#include "common/insist.h"

static const char *const limits[] = { "runs", "queued", "memory", "disk" };

/* Builds the quota's JSON from the options. The node validates the values. */
static void document_of(const struct cli_args *a, struct buf *out)
{
    struct json_w w;

    json_w_begin(&w, out);
    for (size_t i = 0; i < ARRAY_LEN(limits); i++) {
        const char *text = cli_args_value(a, limits[i]);
        int64_t number = 0;
        if (text != NULL && str_i64(str_of(text), &number) == 0) {
            json_kv_int(&w, limits[i], number);
        } else if (text != NULL) {
            json_kv_cstr(&w, limits[i], text);
        }
    }
    json_w_end(&w);
}

int cli_cmd_quota(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf body = BUF_INIT(8192);
    const struct cli_args *a = &ctx->args;
    const char *verb = a->pos_len > 0 ? a->pos[0] : "ls";
    const bool set = strcmp(verb, "set") == 0;
    struct err e;

    document_of(a, &body);
    if (set == str_eqs(buf_str(&body), "{}")) {
        return cli_fail(CLI_EXIT_USAGE,
                        "'agent quota set PREFIX' %s --runs, --queued, --memory or --disk",
                        set ? "needs" : "is what takes");
    }
    if (strcmp(verb, "ls") == 0 && a->pos_len <= 1) {
        return cli_show(ctx, "/v1/quotas", cli_view_quotas);
    }
    if (a->pos_len != 2 || (!set && strcmp(verb, "rm") != 0)) {
        return cli_fail(CLI_EXIT_USAGE, "agent quota takes ls, set PREFIX, or rm PREFIX");
    }
    const char *target = CLI_TARGET("/v1/quotas/", str_of(a->pos[1]), "");
    if (cli_call(ctx, set ? "PUT" : "DELETE", target, set ? buf_str(&body) : STR(""), NULL, NULL,
                 &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    if (ctx->view.format == CLI_FORMAT_TABLE) {
        (void)buf_addf(&ctx->out, "the quota of %s is %s\n", a->pos[1], set ? "set" : "removed");
    }
    return cli_print(ctx, CLI_EXIT_OK);
}
