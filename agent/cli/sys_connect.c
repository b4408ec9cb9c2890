/* Chooses the node that a command talks to, its token, and the trusted certificate authorities. */
#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cli/admin/sys_enrol.h"
#include "agent/cli/sys_cli.h"
#include "common/digest.h"
#include "common/keyring.h"
#include "common/loop/tls_alias.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_keyring.h"
#include "common/sys/sys_outbound.h"
#include "common/sys/sys_root_login.h"
#include "common/sys/sys_settings.h"

int cli_use_token(struct cli_ctx *ctx, struct str text, const char *from, struct err *e)
{
    text = str_trim(text);
    if (token_is_jwt(text)) {
        return str_copy(ctx->token, sizeof(ctx->token), text) == 0
                   ? 0
                   : err_say(e, -EINVAL, "%s: the JWT is longer than %d bytes", from,
                             TOKEN_JWT_MAX);
    }
    if (text.n > TOKEN_TEXT_LEN && text.p[TOKEN_TEXT_LEN] == '.') {
        text.n = TOKEN_TEXT_LEN; /* a join token, which may have other scopes, ends with a pin */
    }
    int rc = token_text_check(text); /* error messages must never contain the token */
    if (rc == -EILSEQ) {
        return err_say(e, -EINVAL, "%s: the token is mistyped: its checksum is wrong", from);
    }
    if (rc != 0) {
        return err_say(e, -EINVAL, "%s: not a token; a token begins with agt_ ('agent token new')",
                       from);
    }
    return str_copy(ctx->token, sizeof(ctx->token), text);
}

static int set_token(struct cli_ctx *ctx, struct err *e)
{
    const char *file = cli_args_value(&ctx->args, "token-file");
    AUTO_WIPED struct buf text = BUF_INIT(CLI_TOKEN_FILE_MAX);
    struct str given = str_of(ctx->access.token);
    struct str line = { NULL, 0 };

    if (file == NULL) {
        return given.n != 0 ? cli_use_token(ctx, given, "AGENT_TOKEN", e) : 0;
    }
    const int rc = cli_read_token_file(file, &text, &line, e);
    return rc == 0 ? cli_use_token(ctx, line, file, e) : rc;
}

bool cli_renew_token(struct cli_ctx *ctx)
{
    const char *file = cli_args_value(&ctx->args, "token-file");
    char before[sizeof ctx->token];
    struct sys_root_login login;
    struct stat st;
    struct err e;

    memcpy(before, ctx->token, sizeof before);
    if (ctx->root_at[0] != '\0') {
        if (sys_root_login_read(ctx->root_dir, &login, &e) == 0) {
            (void)str_copy(ctx->token, sizeof ctx->token, str_of(login.token));
        }
        mem_wipe(&login, sizeof login);
    } else if (file != NULL && strcmp(file, "-") != 0 && stat(file, &st) == 0 &&
               S_ISREG(st.st_mode)) {
        (void)set_token(ctx, &e); /* a file that is being written leaves the token as it is */
    }
    const bool is_new = strcmp(before, ctx->token) != 0;
    ctx->token_renewals += is_new;
    mem_wipe(before, sizeof before);
    return is_new;
}

void cli_use_address(struct cli_ctx *ctx, const char *host, uint16_t port)
{
    (void)str_copy(ctx->host, sizeof ctx->host, str_of(host));
    ctx->port = port;
    cli_addr_format(host, port, ctx->addr, sizeof ctx->addr);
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

/* https_proxy is not followed: it usually leads to the Internet, and not to a cluster. */
static int set_proxy(struct outbound *o, struct err *e)
{
    const char *url = cli_variable("AGENT_PROXY");
    const char *list = cli_variable(cli_variable("no_proxy") != NULL ? "no_proxy" : "NO_PROXY");

    if (url == NULL) {
        return 0;
    }
    if (outbound_proxy_parse(str_of(url), &o->tls, e) != 0) {
        return err_prefix(e, "AGENT_PROXY");
    }
    o->plain = o->tls;
    return str_copy(o->no_proxy, sizeof o->no_proxy, str_of(list)) == 0
               ? 0
               : err_say(e, -E2BIG, "no_proxy is longer than %d bytes", OUTBOUND_LIST_CAP - 1);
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
    /* The cluster's own authority identifies a member, whichever name or address led to it. */
    ctx->has_own_authority = ctx->wants_members = ctx->tls != NULL && (has_pin || ctx->ca != NULL);
    if (ctx->has_own_authority) {
        tls_context_accept_alias(ctx->tls, KEYRING_TLS_NAME);
    }
    rc = rc == 0 && !ctx->access.is_dev ? set_proxy(&ctx->outbound, e) : rc;
    rc = rc == 0 ? set_token(ctx, e) : rc;
    return rc == 0 ? cli_http_new(ctx, &ctx->http, e) : rc;
}

/* ---- root's login at the node on this machine ---- */

static int read_authorities(const struct sys_root_login *login, struct settings *s, struct buf *pem,
                            struct err *e)
{
    struct keyring_file keys;

    if (login->ca[0] != '\0') {
        return sys_read_file(AT_FDCWD, login->ca, pem->max, pem, e);
    }
    (void)str_copy(s->node.user, sizeof s->node.user, str_of(login->user));
    const int rc = cli_keyring_read(s, &keys, e);
    if (rc == 0) {
        sys_keyring_trusted(&keys.ring, pem);
    }
    mem_wipe(&keys, sizeof keys);
    return rc;
}

/* The node has to prove its name: while it is down, any user could listen on its port. */
static int connect_as_root(struct cli_ctx *ctx, const struct sys_root_login *login,
                           struct settings *s, struct err *e)
{
    AUTO_BUF struct buf pem = BUF_INIT((size_t)4 * 1024 * 1024);
    int rc = read_authorities(login, s, &pem, e);
    const struct tls_config tls = { .ca = buf_str(&pem), .ignores_dates = login->ca[0] == '\0' };

    (void)settings_addr_split(login->listen, ctx->host, sizeof ctx->host, &ctx->port);
    if (ctx->host[0] == '\0' || str_among(str_of(ctx->host), "0.0.0.0 ::")) {
        (void)str_copy(ctx->host, sizeof ctx->host,
                       str_of(ctx->host[0] == ':' ? "::1" : "127.0.0.1"));
    }
    cli_addr_format(ctx->host, ctx->port, ctx->addr, sizeof ctx->addr);
    (void)str_copy(ctx->token, sizeof ctx->token, str_of(login->token));
    (void)str_copy(ctx->root_at, sizeof ctx->root_at, str_of(login->node));
    (void)str_copy(ctx->root_dir, sizeof ctx->root_dir, str_of(s->node.data_dir));
    ctx->tls_name = ctx->root_at;
    rc = rc == 0 ? tls_context_new(&tls, &ctx->tls, e) : rc;
    return rc == 0 ? cli_http_new(ctx, &ctx->http, e) : rc;
}

/* Sets ctx->http if the node with these settings has a login for root. Having none is no error. */
static int try_login_of(struct cli_ctx *ctx, struct settings *s, struct err *e)
{
    struct sys_root_login login;
    int rc = sys_root_login_read(s->node.data_dir, &login, e);

    if (rc == 0) {
        rc = connect_as_root(ctx, &login, s, e);
    } else if (rc == -ENOENT || rc == -EACCES) {
        rc = 0;
    }
    mem_wipe(&login, sizeof login);
    return rc;
}

/* The same for this machine's node. */
static int try_root_login(struct cli_ctx *ctx, struct err *e)
{
    const char *given = cli_variable("AGENT_CONFIG");
    char linked[PATH_MAX];
    struct settings s;
    const char *config = cli_settings_find(NULL, linked);

    cli_settings_use_variables(config, SETTINGS_JOIN_VARIABLE);
    int rc = sys_settings_read(AT_FDCWD, config, NULL, 0, &s, e);
    if (rc != 0 && given != NULL) {
        return err_prefix(e, "AGENT_CONFIG");
    }
    /* A running node outlives a mistake in its settings: try the default data directory. */
    if (rc != 0 && sys_settings_read(AT_FDCWD, NULL, NULL, 0, &s, NULL) != 0) {
        return 0;
    }
    return try_login_of(ctx, &s, e);
}

static bool has_other_login(const struct cli_ctx *ctx)
{
    return ctx->access.addr[0] != '\0' || ctx->access.ca[0] != '\0' ||
           ctx->access.token[0] != '\0' || cli_args_has(&ctx->args, "node") ||
           cli_args_has(&ctx->args, "tls-ca") || cli_args_has(&ctx->args, "token-file");
}

int cli_use_node(struct cli_ctx *ctx, struct err *e)
{
    const char *given = cli_args_value(&ctx->args, "node");
    const char *saved = ctx->access.addr;

    int rc = cli_access_find(&ctx->args, &ctx->access, e);
    if (rc == 0 && geteuid() == 0 && !has_other_login(ctx)) {
        rc = try_root_login(ctx, e);
    }
    if (rc != 0 || ctx->root_at[0] != '\0') {
        return rc;
    }
    if (given != NULL) { /* the first request is for that node only */
        ctx->access.members[0] = ctx->access.context[0] = '\0';
    }
    return given != NULL
               ? cli_connect(ctx, given, "--node", e)
               : cli_connect(ctx, saved[0] != '\0' ? saved : "127.0.0.1:7575", "AGENT_ADDR", e);
}

int cli_use_local_node(struct cli_ctx *ctx, const struct settings *s, struct err *e)
{
    struct settings copy = *s;
    const int rc = try_login_of(ctx, &copy, e);

    return rc != 0 || ctx->http != NULL ? rc : cli_use_node(ctx, e);
}

void cli_renew_login(struct cli_ctx *ctx)
{
    struct cli_http *http = TAKE(ctx->http);
    struct tls_context *tls = TAKE(ctx->tls);
    char token[sizeof ctx->token];
    struct err e;

    memcpy(token, ctx->token, sizeof token);
    ctx->token[0] = '\0';
    /* Root's login is absent while its node is down, and must not give way to another address. */
    const int rc = ctx->root_at[0] != '\0' ? try_root_login(ctx, &e) : cli_use_node(ctx, &e);
    if (rc != 0 || ctx->http == NULL) {
        (void)tls_context_unref(ctx->tls);
        ctx->http = http;
        ctx->tls = tls;
        memcpy(ctx->token, token, sizeof token);
    } else {
        (void)cli_http_free(http);
        (void)tls_context_unref(tls);
    }
    mem_wipe(token, sizeof token);
}
