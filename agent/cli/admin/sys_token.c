/* `agent token`: `new` generates a token locally, without a node; `create`, `ls` and `revoke`
 * manage the tokens that the cluster stores. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/digest.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/keyring.h"
#include "common/sys/sys.h"
#include "common/sys/sys_user.h"

/* Parses --expires: a duration from now, or a point in time. */
static int expiry_parse(const char *text, int64_t now_us, int64_t *ret_us, struct err *e)
{
    uint64_t ms;
    if (time_parse(str_of(text), ret_us) == 0 && *ret_us > now_us) {
        return 0;
    }
    if (str_duration_ms(str_of(text), &ms) == 0 && ms > 0 &&
        ms <= (uint64_t)100 * 366 * 24 * 3600 * 1000) {
        /* Round up to whole seconds. */
        *ret_us = (now_us / 1000000 + (int64_t)((ms + 999) / 1000)) * 1000000;
        return 0;
    }
    return err_say(e, -EINVAL,
                   "--expires '%s': expected a duration such as 30d, or a future time such as "
                   "2027-01-31T00:00:00Z",
                   text);
}

static int fields_parse(const struct cli_args *a, int64_t now_us, struct token *t, struct err *e)
{
    const char *name = cli_args_value(a, "name");
    const char *scope = cli_args_value(a, "scope");
    const char *prefix = cli_args_value(a, "prefix");
    const char *expires = cli_args_value(a, "expires");
    if (name == NULL || scope == NULL) {
        return err_say(e, -EINVAL, "'agent token %s' needs --name and --scope", a->pos[0]);
    }
    if (!token_name_ok(str_of(name))) {
        return err_say(e, -EINVAL,
                       "--name: expected 1 to 64 letters, digits, '.', '_', '@', '-', beginning "
                       "with a letter or digit");
    }
    (void)str_copy(t->name, sizeof(t->name), str_of(name));
    int rc = token_scopes_parse(str_of(scope), &t->scopes, e);
    if (rc != 0) {
        return err_prefix(e, "--scope");
    }
    if (prefix != NULL && !token_prefix_ok(str_of(prefix))) {
        return err_say(e, -EINVAL,
                       "--prefix: expected 1 to 128 letters, digits, '.', '_', '/', '-'");
    }
    if (prefix != NULL && (t->scopes & TOKEN_ADMIN) != 0) {
        return err_say(e, -EINVAL,
                       "--prefix: cannot be combined with the scope admin, which covers all names");
    }
    t->tenant = prefix != NULL && !cli_args_has(a, "no-tenant");
    if (t->tenant && strlen(prefix) > TOKEN_TENANT_MAX) {
        return err_say(e, -EINVAL, "--prefix: a tenant's prefix has at most %d bytes",
                       TOKEN_TENANT_MAX);
    }
    (void)str_copy(t->prefix, sizeof(t->prefix), str_of(prefix));
    return expires != NULL ? expiry_parse(expires, now_us, &t->expires_us, e) : 0;
}

/* Appends the token's line to a file. If root creates the file, it is made readable for the group
 * of the user "agent". */
static int append(const char *file, const struct token *t, struct err *e)
{
    AUTO_BUF struct buf line = BUF_INIT(1024);
    struct stat st;
    uint32_t uid = 0;
    uint32_t gid = 0;
    char last = '\n';
    bool made = access(file, F_OK) != 0;
    AUTO_FD int fd = open(file, O_RDWR | O_APPEND | O_CREAT | O_CLOEXEC, 0640);
    if (fd < 0 || fstat(fd, &st) != 0) {
        return err_set(e, -errno, "cannot open '%s'", file);
    }
    if (made && geteuid() == 0 && sys_user_find("agent", &uid, &gid, NULL) == 0 &&
        fchown(fd, (uid_t)-1, gid) != 0) {
        return err_set(e, -errno, "cannot change the group of '%s' to that of the user 'agent'",
                       file);
    }
    if (st.st_size > 0 && pread(fd, &last, 1, st.st_size - 1) == 1 && last != '\n') {
        (void)buf_addc(&line, '\n');
    }
    token_line_write(&line, t);
    int rc = sys_write_full(fd, line.data, line.len);
    return rc == 0 ? 0 : err_set(e, rc, "cannot write '%s'", file);
}

static void print(struct cli_ctx *ctx, const char *text, const struct token *t)
{
    AUTO_BUF struct buf line = BUF_INIT(1024);
    token_line_write(&line, t);
    if (ctx->view.format == CLI_FORMAT_JSON) {
        struct json_w w;
        json_w_init(&w, &ctx->out, true);
        json_w_obj(&w);
        json_kv_cstr(&w, "name", t->name);
        json_kv_cstr(&w, "token", text);
        json_w_key(&w, "line");
        json_w_str(&w, str_trim(buf_str(&line)));
        json_w_end(&w);
        (void)buf_addc(&ctx->out, '\n');
        return;
    }
    (void)buf_addf(
        &ctx->out,
        "The token, shown this once:\n\n  %s\n\nIts line for auth.tokens_file (--append FILE "
        "adds it there):\n\n%s",
        text, buf_cstr(&line));
}

void cli_token_make(struct token *t, char text[TOKEN_TEXT_CAP])
{
    uint8_t secret[TOKEN_SECRET_BYTES];
    sys_random(secret, sizeof(secret));
    (void)token_format(secret, text);
    mem_wipe(secret, sizeof(secret));
    token_hash(str_of(text), t->hash);
}

static int token_new(struct cli_ctx *ctx)
{
    char text[TOKEN_TEXT_CAP];
    struct token t = { .scopes = 0 };
    struct err e = { .code = 0 };
    if (fields_parse(&ctx->args, ctx->view.now_us, &t, &e) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "%s", e.text);
    }
    cli_token_make(&t, text);
    const char *file = cli_args_value(&ctx->args, "append");
    int rc = file != NULL ? append(file, &t, &e) : 0;
    if (rc == 0 && file != NULL && ctx->view.format != CLI_FORMAT_JSON) {
        (void)buf_addf(&ctx->out, "%s\n", text);
    } else if (rc == 0) {
        print(ctx, text, &t);
    }
    mem_wipe(text, sizeof(text));
    return rc == 0 ? cli_print(ctx, CLI_EXIT_OK) : cli_fail(CLI_EXIT_FAILED, "%s", e.text);
}

/* ---- the cluster's tokens ---- */

/* Writes the request that creates a token. It has only the token's hash, so neither the node nor an
 * eavesdropper sees the secret. */
static void document_of(const struct token *t, bool with_tenant, struct buf *out)
{
    AUTO_BUF struct buf scopes = BUF_INIT(256);
    char hex[2 * TOKEN_HASH_BYTES + 1];
    struct json_w w;
    token_scopes_write(&scopes, t->scopes);
    str_hex(hex, t->hash, sizeof(t->hash));
    json_w_begin(&w, out);
    json_kv_cstr(&w, "name", t->name);
    json_kv_str(&w, "scopes", buf_str(&scopes));
    json_kv_cstr(&w, "prefix", t->prefix);
    if (with_tenant) {
        json_kv_bool(&w, "tenant", t->tenant);
    }
    if (t->expires_us != 0) {
        json_kv_cstr(&w, "expires", TIME_TEXT(t->expires_us));
    }
    json_kv_cstr(&w, "sha256", hex);
    json_w_end(&w);
}

/* Appends to a join token's text a dot and the pin (a fingerprint) of the cluster's CA certificate,
 * which it gets from the node. */
static int pin_append(struct cli_ctx *ctx, char text[TOKEN_TEXT_CAP + KEYRING_PIN_CAP],
                      struct err *e)
{
    AUTO_JSON struct json_doc *keys = NULL;
    const int rc = cli_get(ctx, "/v1/keys", &keys, e);
    if (rc == 0) {
        (void)snprintf(text + TOKEN_TEXT_LEN, KEYRING_PIN_CAP + 1, ".%.32s",
                       json_text(json_root(keys), "pin"));
    }
    return rc;
}

static int token_create(struct cli_ctx *ctx)
{
    char text[TOKEN_TEXT_CAP + KEYRING_PIN_CAP];
    struct token t = { .scopes = 0 };
    struct err e = { .code = 0 };
    AUTO_BUF struct buf body = BUF_INIT(8192);
    if (fields_parse(&ctx->args, ctx->view.now_us, &t, &e) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "%s", e.text);
    }
    cli_token_make(&t, text);
    document_of(&t, t.tenant || t.prefix[0] != '\0', &body);
    int rc = (t.scopes & TOKEN_JOIN) != 0 ? pin_append(ctx, text, &e) : 0;
    rc = rc == 0 ? cli_call(ctx, "POST", "/v1/tokens", buf_str(&body), NULL, NULL, &e) : rc;
    if (rc != 0) {
        mem_wipe(text, sizeof(text));
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    if ((t.scopes & TOKEN_JOIN) != 0 && t.expires_us == 0) {
        (void)cli_fail(0, "warning: this join token gives all keys of the cluster and never "
                          "expires; --expires sets a limit");
    }
    if (ctx->view.format == CLI_FORMAT_JSON) {
        struct json_w w;
        json_w_init(&w, &ctx->out, true);
        json_w_obj(&w);
        json_kv_cstr(&w, "name", t.name);
        json_kv_cstr(&w, "token", text);
        json_w_end(&w);
        (void)buf_addc(&ctx->out, '\n');
    } else {
        (void)buf_addf(&ctx->out, "%s\n", text); /* only the token, for $(agent token create ...) */
    }
    mem_wipe(text, sizeof(text));
    return cli_print(ctx, CLI_EXIT_OK);
}

static void row_of(struct cli_table *t, const struct json *token, int64_t now_us)
{
    AUTO_BUF struct buf cell = BUF_INIT(4096);
    int64_t expires = cli_json_time(token, "expires_at");
    cli_table_cell(t, CLI_BOLD, json_slice(token, "name"));
    cli_text_join(&cell, json_get(token, "scopes"), ",");
    cli_table_cell(t, CLI_PLAIN, buf_str(&cell));
    struct str prefix = json_slice(token, "prefix");
    const bool tenant = json_flag(token, "tenant");
    buf_reset(&cell);
    (void)buf_addf(&cell, "%.*s%s", STR_ARG(prefix), tenant ? " (tenant)" : "");
    cli_table_cell(t, CLI_PLAIN, prefix.n > 0 ? buf_str(&cell) : STR("-"));
    if (expires == 0) {
        cli_table_cell(t, CLI_PLAIN, STR("never"));
    } else if (expires <= now_us) {
        cli_table_cell(t, CLI_RED, STR("expired"));
    } else {
        cli_table_cellf(t, CLI_PLAIN, "in %s", CLI_AGE(expires, now_us));
    }
    cli_table_text(t, str_of(CLI_AGE(now_us, cli_json_time(token, "created_at"))));
    cli_table_text(t, json_slice(token, "created_by"));
    cli_table_cell(t, CLI_PLAIN, json_slice(token, "source"));
}

static int token_list(struct cli_ctx *ctx)
{
    static const char *const heads[] = { "NAME", "SCOPES", "PREFIX", "EXPIRES",
                                         "AGE",  "BY",     "SOURCE", NULL };
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e = { .code = 0 };
    struct cli_table t;
    int rc = cli_get(ctx, "/v1/tokens", &doc, &e);
    if (rc != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    if (ctx->view.format == CLI_FORMAT_JSON) {
        cli_view_json(&ctx->view, json_root(doc));
        return cli_print(ctx, CLI_EXIT_OK);
    }
    const struct json *list = json_list(json_root(doc), "tokens");
    bool names = ctx->view.format != CLI_FORMAT_TABLE;
    cli_table_init(&t, heads);
    JSON_EACH (token, list) {
        if (names) {
            cli_text_line(&ctx->out, "%s", json_text(token, "name"));
        } else {
            row_of(&t, token, ctx->view.now_us);
        }
    }
    rc = names ? 0 : cli_table_render(&t, &ctx->view);
    cli_table_release(&t);
    return rc == 0 ? cli_print(ctx, CLI_EXIT_OK) : cli_fail(CLI_EXIT_FAILED, "out of memory");
}

static int token_revoke(struct cli_ctx *ctx)
{
    struct err e = { .code = 0 };
    int code = CLI_EXIT_OK;
    if (ctx->args.pos_len < 2) {
        return cli_fail(CLI_EXIT_USAGE, "'agent token revoke' needs the name of a token");
    }
    for (size_t i = 1; i < ctx->args.pos_len; i++) {
        const char *target = CLI_TARGET("/v1/tokens/", str_of(ctx->args.pos[i]), "");
        if (cli_call(ctx, "DELETE", target, STR(""), NULL, NULL, &e) != 0) {
            /* Report the failure, and go on to revoke the other tokens. */
            code = cli_fail(CLI_EXIT_FAILED, "%s: %s", ctx->args.pos[i], e.text);
        } else {
            cli_text_line(&ctx->out, "%s revoked", ctx->args.pos[i]);
        }
    }
    return cli_print(ctx, code);
}

int cli_cmd_token(struct cli_ctx *ctx)
{
    static const struct {
        const char *word;
        int (*run)(struct cli_ctx *ctx);
        bool one; /* the subcommand takes no further arguments */
    } verbs[] = { { "new", token_new, true },
                  { "create", token_create, true },
                  { "ls", token_list, true },
                  { "revoke", token_revoke, false } };
    for (size_t i = 0; i < ARRAY_LEN(verbs); i++) {
        if (strcmp(ctx->args.pos[0], verbs[i].word) == 0) {
            return verbs[i].one && ctx->args.pos_len > 1
                       ? cli_fail(CLI_EXIT_USAGE, "agent token %s: unexpected argument '%s'",
                                  verbs[i].word, ctx->args.pos[1])
                       : verbs[i].run(ctx);
        }
    }
    return cli_fail(CLI_EXIT_USAGE, "'agent token %s': expected new, create, ls or revoke",
                    ctx->args.pos[0]);
}
