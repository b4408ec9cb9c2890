/* `agent notify`: sets, shows and removes the default receiver, and sends test messages. */
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/text.h"

enum { ADDRESS_MAX = 128 * 1024 };

/* Each of these appends a response as text, and returns the exit code. */
typedef int describe_fn(const struct cli_ctx *ctx, const struct json *v, struct buf *out);

static int describe_receiver(const struct cli_ctx *ctx, const struct json *v, struct buf *out)
{
    static const char *const rows[][2] = {
        { "sender", "sending node" },
        { "sent_at", "last message" },
        { "detail", "not accepted" },
    };
    const bool is_set = json_flag(v, "set");

    (void)buf_adds(out, is_set ? "the default receiver is set\n"
                               : "there is no default receiver (agent notify set)\n");
    for (size_t i = 0; is_set && i < sizeof rows / sizeof rows[0]; i++) {
        if (json_slice(v, rows[i][0]).n != 0) {
            cli_text_line(out, "%s: %s", rows[i][1], json_text(v, rows[i][0]));
        }
    }
    return CLI_EXIT_OK;
}

static int describe_change(const struct cli_ctx *ctx, const struct json *v, struct buf *out)
{
    const char *warning = json_text(v, "warning");

    (void)buf_addf(out, "the default receiver is %s\n",
                   strcmp(ctx->args.pos[0], "rm") == 0 ? "removed" : "set; try agent notify test");
    return warning[0] == '\0' ? CLI_EXIT_OK
                              : cli_fail(CLI_EXIT_OK, "warning: the receiver's URL: %s", warning);
}

static int describe_test(const struct cli_ctx *ctx, const struct json *v, struct buf *out)
{
    int code = CLI_EXIT_OK;

    for (const struct json *r = json_first(v, "receivers"); r != NULL; r = r->next) {
        const bool is_delivered = json_flag(r, "delivered");
        if (ctx->args.pos_len == 2) {
            (void)buf_addf(out, "callbacks[%u]: ", (unsigned)json_count(r, "index"));
        }
        cli_text_line(out, "the test message was %s%s",
                      is_delivered ? "delivered" : "not accepted: ", json_text(r, "detail"));
        code = is_delivered ? code : CLI_EXIT_FAILED;
    }
    return code;
}

static int call_node(struct cli_ctx *ctx, const char *method, const char *target, struct str body,
                     describe_fn *describe)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e = { 0 };

    if (cli_call(ctx, method, target, body, &doc, NULL, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    const int code = describe(ctx, json_root(doc), &ctx->out);
    if (ctx->view.format == CLI_FORMAT_JSON || ctx->view.format == CLI_FORMAT_QUIET) {
        buf_reset(&ctx->out);
    }
    if (ctx->view.format == CLI_FORMAT_JSON) {
        cli_view_json(&ctx->view, json_root(doc));
    }
    return cli_print(ctx, code);
}

static int set_receiver(struct cli_ctx *ctx)
{
    AUTO_WIPED struct buf raw = BUF_INIT(ADDRESS_MAX);
    AUTO_WIPED struct buf text = BUF_INIT(ADDRESS_MAX);
    struct err e = { 0 };

    if (ctx->args.pos_len != 1 || isatty(STDIN_FILENO)) {
        return cli_fail(CLI_EXIT_USAGE,
                        "pass the receiver's URL on stdin: agent notify set < FILE");
    }
    if (cli_read_input("-", &raw, &e) != 0 || text_to_utf8(buf_str(&raw), &text, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    return call_node(ctx, "PUT", "/v1/notify", str_of(buf_cstr(&text)), describe_change);
}

int cli_cmd_notify(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    const char *verb = ctx->args.pos_len != 0 ? ctx->args.pos[0] : "show";
    const bool has_job = ctx->args.pos_len == 2;

    if (strcmp(verb, "set") == 0) {
        return set_receiver(ctx);
    }
    if (strcmp(verb, "test") == 0) {
        cli_target(&target, has_job ? "/v1/jobs/" : "/v1", str_of(has_job ? ctx->args.pos[1] : ""),
                   "/notify/test");
        return call_node(ctx, "POST", buf_cstr(&target), STR(""), describe_test);
    }
    if (strcmp(verb, "show") == 0 && !has_job) {
        return call_node(ctx, "GET", "/v1/notify", (struct str){ 0 }, describe_receiver);
    }
    if (strcmp(verb, "rm") == 0 && !has_job) {
        return call_node(ctx, "DELETE", "/v1/notify", (struct str){ 0 }, describe_change);
    }
    return cli_fail(CLI_EXIT_USAGE, "agent notify takes show, set, rm, or test [JOB]");
}
