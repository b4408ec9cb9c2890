/* `agent cache`: lists and removes the caches that nodes keep for jobs between runs. */
#include <string.h>

#include "agent/cli/sys_cli.h"

static int remove_one(struct cli_ctx *ctx, const char *word)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf silent = BUF_INIT(8192);
    AUTO_JSON struct json_doc *doc = NULL;
    const char *slash = strchr(word, '/');
    struct err e;

    cli_target(&target, "/v1/jobs/",
               str_slice(str_of(word), 0, slash != NULL ? (size_t)(slash - word) : SIZE_MAX),
               "/caches");
    if (slash != NULL) {
        cli_target(&target, "/", str_of(slash + 1), "");
    }
    if (cli_call(ctx, "DELETE", buf_cstr(&target), STR(""), &doc, NULL, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s: %s", word, e.text);
    }
    const struct json *first = json_first(json_root(doc), "caches");
    if (ctx->view.format != CLI_FORMAT_TABLE) {
        cli_view_caches(&ctx->view, json_root(doc));
    }
    for (const struct json *c = first; ctx->view.format == CLI_FORMAT_TABLE && c != NULL;
         c = c->next) {
        AUTO_BUF struct buf line = BUF_INIT(1024);
        (void)buf_addf(&line, "%s/%s removed on %s", json_text(c, "job"), json_text(c, "name"),
                       json_text(c, "node"));
        cli_text_line(&ctx->out, "%s", buf_cstr(&line));
    }
    cli_silent_nodes(&silent, json_root(doc));
    if (silent.len != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s: %s could not be reached, and keeps its caches", word,
                        buf_cstr(&silent));
    }
    if (first == NULL) {
        (void)cli_fail(0, "%s: no node has such a cache", word);
    }
    return CLI_EXIT_OK;
}

int cli_cmd_cache(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    int code = CLI_EXIT_OK;

    if (a->pos_len == 0 || (strcmp(a->pos[0], "ls") == 0 && a->pos_len <= 2)) {
        AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
        (void)buf_adds(&target, "/v1/caches");
        cli_target_add(&target, "job", a->pos_len == 2 ? a->pos[1] : NULL);
        return cli_show_items(ctx, buf_cstr(&target), cli_view_caches, "caches");
    }
    if (strcmp(a->pos[0], "rm") != 0 || a->pos_len < 2) {
        return cli_fail(CLI_EXIT_USAGE, "agent cache takes ls [JOB], or rm JOB[/NAME] ...");
    }
    for (size_t i = 1; i < a->pos_len; i++) {
        code = remove_one(ctx, a->pos[i]) != CLI_EXIT_OK ? CLI_EXIT_FAILED : code;
    }
    return cli_print(ctx, code);
}
