/* `agent revisions`, `agent inspect --revision` and `agent rollback`. */
#include <errno.h>

#include "agent/cli/commands/sys_apply.h"

enum { REVISIONS_DEFAULT = 20 };

static struct str get_job_name(const struct cli_ctx *ctx)
{
    const struct str word = str_of(ctx->args.pos[0]);

    return str_slice(word, str_starts(word, "job/") ? 4 : 0, SIZE_MAX);
}

/* Parses a revision's number; NULL gives 0. Returns false after printing the error. */
static bool parse_revision(const char *text, uint64_t *ret)
{
    *ret = 0;
    if (text != NULL && str_u64_in(str_of(text), 1, INT32_MAX, ret) != 0) {
        (void)cli_fail(0, "'%s' is not the number of a revision (see 'agent revisions')", text);
        return false;
    }
    return true;
}

static const char *get_argument(const struct cli_ctx *ctx, size_t i)
{
    return i < ctx->args.pos_len ? ctx->args.pos[i] : NULL;
}

static int append_page(struct cli_ctx *ctx, const struct json *page, void *arg, struct err *e)
{
    json_w_elements(arg, json_get(page, "revisions"));
    return 0;
}

/* Fetches an array of up to `limit` revisions, newest first. It begins with the revision
 * `first`, or for 0 with the current one. */
static int fetch_revisions(struct cli_ctx *ctx, uint64_t first, uint64_t limit,
                           struct json_doc **ret, struct err *e)
{
    const struct json_limits limits = { .depth_max = 64, .nodes_max = CLI_ANSWER_MAX };
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf text = BUF_INIT(CLI_ANSWER_MAX);
    const struct str job = get_job_name(ctx);
    struct json_w w;

    cli_target(&target, "/v1/jobs/", job, "/revisions");
    if (first != 0) {
        (void)buf_addf(&target, "?after=%llu", (unsigned long long)first + 1);
    }
    const struct cli_pages pages = { .target = buf_cstr(&target),
                                     .key = "revisions",
                                     .limit = limit };
    json_w_init(&w, &text, false);
    json_w_arr(&w);
    int rc = cli_each_page(ctx, &pages, append_page, &w, e);
    json_w_end(&w);
    if (buf_error(&text) != 0) {
        return err_say(e, -ENOBUFS, "the list is too long: shorten it with -n");
    }
    rc = rc >= 0 ? json_parse(text.data, text.len, &limits, ret, e) : rc;
    if (rc == 0 && first != 0 && json_count(json_root(*ret)->child, "revision") != first) {
        return err_say(e, -ENOENT, "there is no revision %llu of job '%.*s'",
                       (unsigned long long)first, STR_ARG(job));
    }
    if (rc == 0 && json_root(*ret)->child == NULL) {
        return err_say(e, -ENOENT, "there is no job '%.*s'", STR_ARG(job));
    }
    return rc;
}

static int list_revisions(struct cli_ctx *ctx)
{
    const char *given = cli_args_value(&ctx->args, "limit");
    AUTO_JSON struct json_doc *doc = NULL;
    uint64_t limit = REVISIONS_DEFAULT;
    struct err e;

    if (given != NULL && str_u64_in(str_of(given), 0, INT32_MAX, &limit) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "'--limit %s': expected a number", given);
    }
    limit = limit != 0 ? limit : INT32_MAX;
    /* The last row is compared with one more revision. */
    if (fetch_revisions(ctx, 0, limit + 1, &doc, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    cli_view_revisions(&ctx->view, json_root(doc), (size_t)limit);
    const int code = cli_print(ctx, CLI_EXIT_OK);
    if (given == NULL && json_root(doc)->count > limit) {
        (void)cli_fail(0, "there are more than these %d revisions: -n 0 lists all",
                       REVISIONS_DEFAULT);
    }
    return ctx->has_partial_list ? CLI_EXIT_FAILED : code;
}

int cli_cmd_revisions(struct cli_ctx *ctx)
{
    AUTO_JSON struct json_doc *old = NULL;
    AUTO_JSON struct json_doc *now = NULL;
    uint64_t from;
    uint64_t to;
    struct err e;

    if (!parse_revision(get_argument(ctx, 1), &from) ||
        !parse_revision(get_argument(ctx, 2), &to)) {
        return CLI_EXIT_USAGE;
    }
    if (from == 0) {
        return list_revisions(ctx);
    }
    if (fetch_revisions(ctx, from, 1, &old, &e) != 0 ||
        fetch_revisions(ctx, to, 1, &now, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    cli_view_comparison(&ctx->view, json_root(old)->child, json_root(now)->child);
    return cli_print(ctx, CLI_EXIT_OK);
}

int cli_inspect_revision(struct cli_ctx *ctx)
{
    AUTO_JSON struct json_doc *doc = NULL;
    uint64_t revision;
    struct err e;

    if (!parse_revision(cli_args_value(&ctx->args, "revision"), &revision)) {
        return CLI_EXIT_USAGE;
    }
    if (fetch_revisions(ctx, revision, 1, &doc, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    cli_view_job(&ctx->view, json_root(doc)->child);
    return cli_print(ctx, CLI_EXIT_OK);
}

int cli_cmd_rollback(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *before = NULL;
    AUTO_JSON struct json_doc *answer = NULL;
    uint64_t to;
    struct err e;

    if (!parse_revision(get_argument(ctx, 1), &to)) {
        return CLI_EXIT_USAGE;
    }
    cli_target(&target, "/v1/jobs/", get_job_name(ctx), "/rollback");
    cli_target_add(&target, "to", get_argument(ctx, 1));
    cli_target_add(&target, "force", cli_args_has(&ctx->args, "force") ? "true" : NULL);
    if (fetch_revisions(ctx, 0, 1, &before, &e) != 0 ||
        cli_call(ctx, "POST", buf_cstr(&target), STR(""), &answer, NULL, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    const struct json *job = json_get(json_root(answer), "job");
    cli_view_rollback(&ctx->view, json_root(before)->child, json_root(answer));
    const int code = cli_print(ctx, CLI_EXIT_OK);
    struct cli_window w;
    cli_window_init(&w, ctx);
    if (json_flag(json_root(answer), "changed")) {
        cli_warn_of_waiting(&w, job);
    }
    cli_warn_of_lacks(&w, json_text(job, "name"));
    (void)cli_window_finish(&w, NULL);
    return code;
}
