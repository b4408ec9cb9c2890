/* Helpers that send one request to a node and read its response. */
#include <string.h>

#include "agent/cli/sys_cli.h"
#include "common/form.h"
#include "common/insist.h"

void cli_target(struct buf *target, const char *before, struct str name, const char *after)
{
    (void)buf_adds(target, before);
    form_encode(target, name);
    (void)buf_adds(target, after);
}

const char *cli_target_format(const char *before, struct str name, const char *after,
                              char dst[CLI_TARGET_MAX + 1])
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);

    cli_target(&target, before, name, after);
    INSIST(str_copy(dst, CLI_TARGET_MAX + 1, buf_str(&target)) == 0);
    return dst;
}

void cli_target_add(struct buf *target, const char *name, const char *value)
{
    if (value != NULL) {
        bool first = strchr(buf_cstr(target), '?') == NULL;
        (void)buf_addf(target, "%c%s=", first ? '?' : '&', name);
        form_encode(target, str_of(value));
    }
}

void cli_target_option(const struct cli_ctx *ctx, struct buf *target, const char *option)
{
    cli_target_add(target, option, cli_args_value(&ctx->args, option));
}

int cli_call_as(struct cli_ctx *ctx, const struct cli_request *req, struct json_doc **ret_doc,
                int *ret_status, struct err *e)
{
    AUTO_BUF struct buf answer = BUF_INIT(CLI_ANSWER_MAX);
    int status = 0;
    int rc = cli_http_call(ctx->http, req, &answer, &status, e);
    if (rc != 0) {
        return rc;
    }
    if (ret_status != NULL) {
        *ret_status = status;
    }
    if (status < 200 || status > 299) {
        return cli_problem(status, buf_str(&answer), NULL, e);
    }
    if (ret_doc == NULL) {
        return 0;
    }
    const struct json_limits limits = { .depth_max = 64, .nodes_max = 8 * 1024 * 1024 };
    rc = json_parse(buf_cstr(&answer), answer.len, &limits, ret_doc, e);
    return rc == 0 ? 0 : err_prefix(e, "the answer of the node at %s", ctx->addr);
}

struct cli_request cli_json_request(const char *method, const char *target, struct str body)
{
    return (struct cli_request){
        .method = method,
        .target = target,
        .type = body.n > 0 ? "application/json" : NULL,
        .headers = "Accept: application/json\r\n",
        .body = body,
    };
}

int cli_call(struct cli_ctx *ctx, const char *method, const char *target, struct str body,
             struct json_doc **ret_doc, int *ret_status, struct err *e)
{
    const struct cli_request req = cli_json_request(method, target, body);

    return cli_call_as(ctx, &req, ret_doc, ret_status, e);
}

int cli_get(struct cli_ctx *ctx, const char *target, struct json_doc **ret_doc, struct err *e)
{
    return cli_call(ctx, "GET", target, STR(""), ret_doc, NULL, e);
}

int cli_stream(struct cli_ctx *ctx, const struct cli_request *req, cli_sink_fn *sink, void *arg,
               int *ret_status, struct err *e)
{
    *ret_status = 0;
    int rc = cli_http_request(ctx->http, req, e);
    if (rc != 0) {
        return rc;
    }
    *ret_status = cli_http_status(ctx->http);
    if (*ret_status == 200) {
        return cli_http_drain(ctx->http, sink, arg, e);
    }
    AUTO_BUF struct buf answer = BUF_INIT(CLI_ANSWER_MAX);
    rc = cli_http_body(ctx->http, &answer, e);
    return rc != 0 ? rc : cli_problem(*ret_status, buf_str(&answer), NULL, e);
}

int cli_show(struct cli_ctx *ctx, const char *target,
             void (*view)(struct cli_view *v, const struct json *root))
{
    return cli_show_items(ctx, target, view, "entries");
}

int cli_show_items(struct cli_ctx *ctx, const char *target,
                   void (*view)(struct cli_view *v, const struct json *root), const char *items)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;

    if (cli_get(ctx, target, &doc, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    view(&ctx->view, json_root(doc));
    return cli_check_partial(json_root(doc), items, cli_print(ctx, CLI_EXIT_OK));
}

void cli_silent_nodes(struct buf *names, const struct json *root)
{
    struct str name;

    for (const struct json *v = json_first(root, "partial"); json_str(v, &name); v = v->next) {
        (void)buf_adds(names, names->len != 0 ? ", " : "");
        (void)buf_addstr(names, name);
    }
}
