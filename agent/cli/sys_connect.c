/* Chooses the node that a command talks to, its token, and the trusted certificate authorities. */
#include <errno.h>
#include <fcntl.h>

#include "agent/cli/sys_cli.h"
#include "common/digest.h"
#include "common/keyring.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_outbound.h"
#include "common/text.h"

int cli_use_token(struct cli_ctx *ctx, struct str text, const char *from, struct err *e)
{
    text = str_trim(text);
    if (text.n > TOKEN_TEXT_LEN && text.p[TOKEN_TEXT_LEN] == '.') {
        text.n = TOKEN_TEXT_LEN; /* a join token, which may have other scopes, ends with a pin */
    }
    int rc = token_text_check(text); /* error messages must never contain the token */
    if (rc == -EILSEQ) {
        return err_say(e, -EINVAL, "%s: the token is mistyped: its check does not fit", from);
    }
    if (rc != 0) {
        return err_say(e, -EINVAL, "%s: that is no token; one begins with agt_ ('agent token new')",
                       from);
    }
    return str_copy(ctx->token, sizeof(ctx->token), text);
}

static int set_token(struct cli_ctx *ctx, struct err *e)
{
    const char *file = cli_args_value(&ctx->args, "token-file");
    AUTO_BUF struct buf text = BUF_INIT(128 * 1024);
    struct str given = str_of(ctx->access.token);
    struct str line = { NULL, 0 };

    if (file == NULL) {
        return given.n != 0 ? cli_use_token(ctx, given, "AGENT_TOKEN", e) : 0;
    }
    if (cli_read_input(file, &text, e) != 0) {
        return err_prefix(e, "--token-file");
    }
    struct str rest = text_unmarked(buf_str(&text));
    (void)str_split(&rest, '\n', &line);
    int rc = cli_use_token(ctx, line, file, e);
    if (text.len > 0) {
        mem_wipe(text.data, text.len);
    }
    return rc;
}

/* Sets up TLS if the address has https://, or has no scheme and `ca` is given. The node's
 * certificate is verified against the file `ca`, or else the system's CA bundle. */
static int set_tls(struct cli_ctx *ctx, const char *ca, enum cli_scheme scheme, struct err *e)
{
    AUTO_BUF struct buf pem = BUF_INIT((size_t)4 * 1024 * 1024);
    bool wanted = scheme == CLI_SCHEME_HTTPS || (scheme == CLI_SCHEME_NONE && ca != NULL);
    int rc = 0;
    if (!wanted) {
        return 0;
    }
    if (ca != NULL) {
        rc = sys_read_file(AT_FDCWD, ca, pem.max, &pem, e);
    } else {
        struct outbound system;
        sys_outbound_read(&system);
        (void)sys_read_file(AT_FDCWD, system.bundle, pem.max, &pem, NULL);
    }
    const struct tls_config config = { .ca = buf_str(&pem) };
    rc = rc == 0 ? tls_context_new(&config, &ctx->tls, e) : rc;
    return rc == 0 ? 0
           : ca == NULL
               ? err_prefix(e, "the system's authorities")
               : err_prefix(e, "%s%s",
                            cli_args_has(&ctx->args, "tls-ca") ? "--tls-ca " : "AGENT_CA=", ca);
}

static int set_pin(struct cli_ctx *ctx, const char *pin, struct err *e)
{
    const struct tls_config config = { .pin = str_of(pin) };
    return keyring_is_pin(config.pin)
               ? tls_context_new(&config, &ctx->tls, e)
               : err_say(e, -EINVAL,
                         "--tls-pin: a pin is the 32 hex digits that 'agent key show' prints");
}

/* TLS is used if the address begins with https://, or if it has no scheme and a CA file is given.
 */
int cli_connect(struct cli_ctx *ctx, const char *addr, const char *from, struct err *e)
{
    const char *ca = cli_args_value(&ctx->args, "tls-ca");
    enum cli_scheme scheme = CLI_SCHEME_NONE;

    if (cli_addr_parse(addr, ctx->host, sizeof(ctx->host), &ctx->port, &scheme, e) != 0) {
        return err_prefix(e, "%s", from);
    }
    cli_addr_format(ctx->host, ctx->port, ctx->addr, sizeof(ctx->addr));
    ctx->ca = ca != NULL ? ca : ctx->access.ca[0] != '\0' ? ctx->access.ca : NULL;
    /* If the saved address of this node begins with https://, keep using TLS, unless --node says
     * http://. */
    if (scheme == CLI_SCHEME_NONE && cli_addr_same(addr, ctx->access.addr) &&
        str_starts(str_of(ctx->access.addr), "https://")) {
        scheme = CLI_SCHEME_HTTPS;
    }
    const bool has_pin =
        ctx->args.command == &cli_commands[CLI_LOGIN] && cli_args_has(&ctx->args, "tls-pin");
    int rc = has_pin ? set_pin(ctx, cli_args_value(&ctx->args, "tls-pin"), e)
                     : set_tls(ctx, ctx->ca, scheme, e);
    rc = rc == 0 ? set_token(ctx, e) : rc;
    return rc == 0 ? cli_http_new(ctx, &ctx->http, e) : rc;
}

int cli_use_node(struct cli_ctx *ctx, struct err *e)
{
    const char *given = cli_args_value(&ctx->args, "node");
    const char *saved = ctx->access.addr;

    int rc = cli_access_find(&ctx->args, &ctx->access, e);
    if (rc != 0) {
        return rc;
    }
    return given != NULL
               ? cli_connect(ctx, given, "--node", e)
               : cli_connect(ctx, saved[0] != '\0' ? saved : "127.0.0.1:7575", "AGENT_ADDR", e);
}
