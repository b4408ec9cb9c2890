/* `agent iron env`: prints the settings that point IronWorker's clients at a node. */
#include <stdio.h>
#include <stdlib.h>

#include "agent/cli/sys_cli.h"
#include "common/insist.h"

enum { PROJECT_LEN = 24 }; /* IronWorker's two Ruby clients reject a project id of another length */

/* Returns the token to give to IronWorker's clients. They refuse to start without one, so "none"
 * stands in if there is none: a node that requires no token accepts any. */
static const char *token_of(const struct cli_ctx *ctx)
{
    return ctx->token[0] != '\0' ? ctx->token : "none";
}

static void export(struct buf *out, const char *name, const char *value)
{
    (void)buf_addf(out, "export %s='", name);
    for (const char *p = value; *p != '\0'; p++) {
        (void)(*p == '\'' ? buf_adds(out, "'\\''") : buf_addc(out, *p));
    }
    (void)buf_adds(out, "'\n");
}

static void write_variables(struct cli_ctx *ctx, const char *host, const char *project)
{
    static const char *const authorities[] = { "SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS",
                                               "REQUESTS_CA_BUNDLE" };
    const char *scheme = ctx->tls != NULL ? "https" : "http";
    char path[PATH_MAX];
    char port[8];

    (void)snprintf(port, sizeof(port), "%u", ctx->port);
    export(&ctx->out, "IRON_HOST", host);
    export(&ctx->out, "IRON_PORT", port);
    export(&ctx->out, "IRON_SCHEME", scheme);
    export(&ctx->out, "IRON_PROTOCOL", scheme);
    export(&ctx->out, "IRON_TOKEN", token_of(ctx));
    export(&ctx->out, "IRON_PROJECT_ID", project);
    if (ctx->tls != NULL && ctx->ca != NULL && realpath(ctx->ca, path) != NULL) {
        for (size_t i = 0; i < ARRAY_LEN(authorities); i++) {
            export(&ctx->out, authorities[i], path);
        }
    }
}

static void write_file(struct cli_ctx *ctx, const char *host, const char *project)
{
    struct json_w w;

    json_w_init(&w, &ctx->out, true);
    json_w_obj(&w);
    json_kv_cstr(&w, "token", token_of(ctx));
    json_kv_cstr(&w, "project_id", project);
    json_kv_cstr(&w, "host", host);
    json_kv_u64(&w, "port", ctx->port);
    json_kv_cstr(&w, "scheme", ctx->tls != NULL ? "https" : "http");
    json_kv_cstr(&w, "protocol", ctx->tls != NULL ? "https" : "http");
    json_w_end(&w);
    (void)buf_addc(&ctx->out, '\n');
}

int cli_cmd_iron(struct cli_ctx *ctx)
{
    const char *given = cli_args_value(&ctx->args, "project");
    const char *project = given != NULL ? given : "000000000000000000000001";
    const bool six = strchr(ctx->host, ':') != NULL;
    char host[sizeof(ctx->host) + 2];

    if (strcmp(ctx->args.pos[0], "env") != 0) {
        return cli_fail(CLI_EXIT_USAGE, "unexpected argument '%s': 'agent iron' takes 'env'",
                        ctx->args.pos[0]);
    }
    if (strlen(project) != PROJECT_LEN || !str_is_name(str_of(project))) {
        return cli_fail(CLI_EXIT_USAGE, "--project takes %d letters and digits", PROJECT_LEN);
    }
    if (ctx->root_at[0] != '\0') {
        return cli_fail(CLI_EXIT_FAILED,
                        "root's automatic login cannot be passed to other programs: run 'agent "
                        "token create', and 'agent login' with that token");
    }
    (void)snprintf(host, sizeof(host), "%s%s%s", six ? "[" : "", ctx->host, six ? "]" : "");
    if (cli_args_has(&ctx->args, "json")) {
        write_file(ctx, host, project);
    } else {
        write_variables(ctx, host, project);
    }
    return cli_print(ctx, CLI_EXIT_OK);
}
