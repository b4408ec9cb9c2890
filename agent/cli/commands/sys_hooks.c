/* `agent hook`: lists, shows and repeats web hook deliveries, and prints a signed test request. */
#include <string.h>

#include "agent/cli/sys_cli.h"

enum { BODY_MAX = 64 * 1024 * 1024 };

/* ---- a signed test request ---- */

/* Parses the web hook's name from the arguments: JOB HOOK, JOB/HOOK, or JOB/hook/HOOK as in 'agent
 * trigger'. Returns false if the job or the hook is missing. */
static bool hook_of(const struct cli_args *a, struct str *ret_job, struct str *ret_hook)
{
    struct str rest = str_of(a->pos[1]);

    if (a->pos_len == 3) {
        *ret_job = rest;
        *ret_hook = str_of(a->pos[2]);
        return true;
    }
    (void)str_split(&rest, '/', ret_job);
    *ret_hook = str_starts(rest, "hook/") ? str_slice(rest, 5, rest.n) : rest;
    return ret_job->n != 0 && ret_hook->n != 0;
}

static int test(struct cli_ctx *ctx)
{
    struct err e = { 0 };
    struct str job;
    struct str hook;
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf body = BUF_INIT(BODY_MAX);
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);

    if (!hook_of(&ctx->args, &job, &hook)) {
        return cli_fail(CLI_EXIT_USAGE, "which hook of job '%s'? agent hook test JOB/HOOK",
                        ctx->args.pos[1]);
    }
    if (cli_check_headers(&ctx->args, &e) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "%s", e.text);
    }
    cli_target(&target, "/v1/triggers/sign/", job, "/");
    cli_target(&target, "", hook, "");
    int rc = cli_read_payload(&ctx->args, "{}", &body, &e);
    rc = rc == 0 ? cli_call(ctx, "POST", buf_cstr(&target), buf_str(&body), &doc, NULL, &e) : rc;
    if (rc != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    (void)buf_adds(&ctx->out, "curl -sS");
    if (ctx->tls != NULL && ctx->ca != NULL) {
        (void)buf_adds(&ctx->out, " --cacert ");
        cli_text_quoted(&ctx->out, str_of(ctx->ca));
    }
    const struct json *headers = json_get(json_root(doc), "headers");
    for (const struct json *one = headers != NULL ? headers->child : NULL; one != NULL;
         one = one->next) {
        struct str line = { 0 };
        (void)json_str(one, &line);
        (void)buf_adds(&ctx->out, " -H ");
        cli_text_quoted(&ctx->out, line);
    }
    size_t i = 0;
    for (const char *own; (own = cli_args_next(&ctx->args, "header", &i)) != NULL;) {
        (void)buf_adds(&ctx->out, " -H ");
        cli_text_quoted(&ctx->out, str_of(own));
    }
    (void)buf_adds(&ctx->out, " --data-raw "); /* curl's other data options read a file at '@' */
    cli_text_quoted(&ctx->out, buf_str(&body));
    (void)buf_addf(&ctx->out, " '%s%s/v1/hooks/%.*s/%.*s'\n",
                   ctx->tls != NULL ? "https://" : "http://", ctx->addr, STR_ARG(job),
                   STR_ARG(hook));
    return cli_print(ctx, CLI_EXIT_OK);
}

/* ---- deliveries ---- */

static int list(struct cli_ctx *ctx, const char *hook)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct str rest = str_of(hook != NULL ? hook : "");
    struct str job = { 0 };

    (void)str_split(&rest, '/', &job);
    cli_target(
        &target, "/v1/deliveries?limit=",
        str_of(cli_args_has(&ctx->args, "limit") ? cli_args_value(&ctx->args, "limit") : "100"),
        "");
    if (job.n != 0) {
        cli_target(&target, "&job=", job, "");
    }
    if (rest.n != 0) {
        cli_target(&target, "&hook=", rest, "");
    }
    return cli_show_list(ctx, buf_cstr(&target), cli_view_deliveries,
                         "--limit shows up to 1000, JOB/HOOK filters them");
}

static int redeliver(struct cli_ctx *ctx, const char *id)
{
    struct err e = { 0 };
    AUTO_JSON struct json_doc *doc = NULL;

    const char *target = CLI_TARGET("/v1/deliveries/", str_of(id), "/redeliver");
    if (cli_call(ctx, "POST", target, STR(""), &doc, NULL, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s: %s", id, e.text);
    }
    const struct json *root = json_root(doc);
    if (ctx->view.format == CLI_FORMAT_JSON) {
        cli_view_json(&ctx->view, root);
        return cli_print(ctx, CLI_EXIT_OK);
    }
    const bool accepted = json_flag(root, "accepted");
    if (!accepted) {
        return cli_fail(CLI_EXIT_FAILED, "%s: the redelivery started no run: %.*s", id,
                        STR_ARG(json_slice(root, "detail")));
    }
    cli_text_line(&ctx->out, "%s", json_text(root, "id"));
    return cli_print(ctx, CLI_EXIT_OK);
}

int cli_cmd_hook(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    const char *verb = a->pos_len != 0 ? a->pos[0] : "deliveries";
    int code = CLI_EXIT_OK;

    if (strcmp(verb, "deliveries") == 0 && a->pos_len <= 2) {
        return list(ctx, a->pos_len == 2 ? a->pos[1] : NULL);
    }
    if (strcmp(verb, "test") == 0 && (a->pos_len == 2 || a->pos_len == 3)) {
        return test(ctx);
    }
    if (strcmp(verb, "show") == 0 && a->pos_len == 2) {
        const char *target = CLI_TARGET("/v1/deliveries/", str_of(a->pos[1]), "");
        return cli_show(ctx, target, cli_view_delivery);
    }
    if (strcmp(verb, "redeliver") != 0 || a->pos_len < 2) {
        return cli_fail(CLI_EXIT_USAGE, "agent hook takes deliveries [JOB[/HOOK]], show ID, "
                                        "redeliver ID ..., or test JOB/HOOK");
    }
    for (size_t i = 1; i < a->pos_len; i++) {
        int one = redeliver(ctx, a->pos[i]);
        code = one != CLI_EXIT_OK ? one : code;
    }
    return code;
}
