/* `agent workers`: lists and stops workers, the programs that keep running between runs. Also
 * resolves abbreviated worker ids. */
#include <errno.h>
#include <string.h>

#include "agent/cli/sys_cli.h"
#include "common/ids.h"

/* Finds the one worker, living or ended, whose id begins or ends with these characters. */
static int search(struct cli_ctx *ctx, struct str part, struct ulid *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    size_t found = 0;
    struct ulid id;

    int rc = cli_get(ctx, "/v1/workers?all=1", &doc, e);
    if (rc != 0) {
        return rc;
    }
    for (const struct json *w = json_first(json_root(doc), "workers"); w != NULL; w = w->next) {
        const struct str text = json_slice(w, "id");
        found += cli_run_matches(text, part) && ulid_parse(text, &id) == 0 ? 1 : 0;
    }
    if (found > 1) {
        return err_say(e, -EEXIST, "'%.*s' matches %zu workers", STR_ARG(part), found);
    }
    if (found == 0) {
        return err_say(e, -ENOENT, "there is no such worker (see 'agent workers')");
    }
    *ret = id;
    return 0;
}

int cli_call_worker(struct cli_ctx *ctx, const char *method, const char *word,
                    struct json_doc **ret_doc, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct str w = str_of(word);
    struct ulid id;

    w = str_starts(w, "worker/") ? str_slice(w, strlen("worker/"), w.n) : w;
    int rc = ulid_parse(w, &id) == 0 ? 0 : search(ctx, w, &id, e);
    if (rc != 0) {
        return rc;
    }
    (void)buf_addf(&target, "/v1/workers/%s", ULID_TEXT(id));
    return cli_call(ctx, method, buf_cstr(&target), STR(""), ret_doc, NULL, e);
}

static int stop_one(struct cli_ctx *ctx, const char *word)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;

    if (cli_call_worker(ctx, "DELETE", word, &doc, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s: %s", word, e.text);
    }
    const struct json *worker = json_root(doc);
    if (ctx->view.format != CLI_FORMAT_TABLE) {
        cli_view_worker(&ctx->view, worker);
        return CLI_EXIT_OK;
    }
    const struct str state = json_slice(worker, "state");
    cli_text_safe(&ctx->out, json_slice(worker, "id"));
    (void)buf_adds(&ctx->out, str_eqs(state, "ended")  ? " has ended\n"
                              : str_eqs(state, "busy") ? " ends after its run\n"
                                                       : " is ending\n");
    return CLI_EXIT_OK;
}

int cli_cmd_workers(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    const char *word = a->pos_len > 0 ? a->pos[0] : NULL;
    const bool stops = word != NULL && strcmp(word, "stop") == 0;
    int code = CLI_EXIT_OK;

    if (stops != (a->pos_len > 1)) {
        return cli_fail(CLI_EXIT_USAGE, "agent workers takes [JOB], or stop WORKER ...");
    }
    if (!stops) {
        AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
        (void)buf_adds(&target, "/v1/workers");
        cli_target_add(&target, "job",
                       word != NULL && str_starts(str_of(word), "job/") ? word + 4 : word);
        cli_target_add(&target, "node", cli_args_value(a, "on"));
        cli_target_add(&target, "all", cli_args_has(a, "all") ? "1" : NULL);
        return cli_show_items(ctx, buf_cstr(&target), cli_view_workers, "workers");
    }
    for (size_t i = 1; i < a->pos_len; i++) {
        code = stop_one(ctx, a->pos[i]) != CLI_EXIT_OK ? CLI_EXIT_FAILED : code;
    }
    return cli_print(ctx, code);
}
