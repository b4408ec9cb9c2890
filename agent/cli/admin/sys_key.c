/* `agent key`: shows and rotates the keys of a cluster that `agent init` has made. */
#include <errno.h>
#include <fcntl.h>
#include <string.h>

#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"

enum { TICK_MS = 250, SAY_MS = 15000, WAIT_MS = 10 * 60 * 1000 };

static void names_write(struct buf *out, const struct json *keys)
{
    struct str name;

    for (const struct json *v = json_first(keys, "waits_for"); v != NULL && json_str(v, &name);
         v = v->next) {
        cli_text_safef(out, "%.*s%s", STR_ARG(name), v->next != NULL ? ", " : "");
    }
}

static bool is_done(const struct json *keys)
{
    return strcmp(json_text(keys, "step"), "steady") == 0 &&
           json_first(keys, "waits_for") == NULL && json_count(keys, "secrets_to_seal") == 0;
}

static void keys_view(struct cli_view *v, const struct json *keys)
{
    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, keys);
        return;
    }
    (void)buf_addf(v->out, "version    %llu\nauthority  ",
                   (unsigned long long)json_count(keys, "version"));
    cli_text_safe(v->out, json_slice(keys, "pin"));
    (void)buf_addf(v->out, "\nrotation   %s", is_done(keys) ? "none is under way" : "under way");
    if (json_first(keys, "waits_for") != NULL) {
        (void)buf_adds(v->out, ", waits for ");
        names_write(v->out, keys);
    }
    (void)buf_addc(v->out, '\n');
}

/* Makes this command trust the CA certificates in the node's response `keys`. If the command uses a
 * saved login, that login's CA file is replaced too. */
static int trust(struct cli_ctx *ctx, const struct json *keys, struct err *e)
{
    AUTO_BUF struct buf contexts = BUF_INIT(PATH_MAX);
    const struct tls_config config = { .ca = json_slice(keys, "authorities") };
    const bool is_saved = ctx->ca != NULL &&
                          cli_config_path(&contexts, "/contexts/", NULL, NULL) == 0 &&
                          str_starts(str_of(ctx->ca), buf_cstr(&contexts));
    const int rc = ctx->tls != NULL ? tls_context_reload(ctx->tls, &config, e) : 0;

    return rc == 0 && is_saved
               ? sys_write_file_atomic(AT_FDCWD, ctx->ca, config.ca.p, config.ca.n, 0600, e)
               : rc;
}

static int await_end(struct cli_ctx *ctx, struct json_doc **keys, struct err *e)
{
    int rc = 0;

    for (unsigned ms = TICK_MS; rc == 0 && !is_done(json_root(*keys)); ms += TICK_MS) {
        if (ms % SAY_MS == 0 && json_first(json_root(*keys), "waits_for") != NULL) {
            AUTO_BUF struct buf names = BUF_INIT(CLI_TARGET_MAX);
            names_write(&names, json_root(*keys));
            (void)cli_fail(0,
                           "the key rotation is waiting for these nodes: %s; 'agent nodes rm' "
                           "removes a node that is gone for good",
                           buf_cstr(&names));
        }
        if (ms >= WAIT_MS) {
            return err_say(e, -ETIMEDOUT,
                           "stopped waiting after %d minutes; the key rotation goes on (see 'agent "
                           "key show')",
                           WAIT_MS / 60000);
        }
        sys_sleep_ms(TICK_MS);
        *keys = json_free(*keys);
        rc = cli_get(ctx, "/v1/keys", keys, e);
    }
    return rc;
}

static int rotate(struct cli_ctx *ctx)
{
    AUTO_JSON struct json_doc *keys = NULL;
    const bool with_authority = cli_args_has(&ctx->args, "authority");
    struct err e = { .code = 0 };

    int rc = cli_call(ctx, "POST", "/v1/keys/rotate",
                      str_of(with_authority ? "{\"authority\":true}" : "{}"), &keys, NULL, &e);
    rc = rc == 0 && with_authority ? trust(ctx, json_root(keys), &e) : rc;
    rc = rc == 0 ? await_end(ctx, &keys, &e) : rc;
    rc = rc == 0 && with_authority ? trust(ctx, json_root(keys), &e) : rc;
    if (rc != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    if (ctx->view.format == CLI_FORMAT_JSON) {
        cli_view_json(&ctx->view, json_root(keys));
    } else if (with_authority) {
        (void)buf_addf(
            &ctx->out,
            "The authority, the gossip key and the key of secrets are new. All join tokens are revoked, and other clients log in again:\n\n    agent login %s --tls-pin ",
            ctx->root_at[0] != '\0' ? "ADDRESS" : ctx->addr);
        cli_text_safe(&ctx->out, json_slice(json_root(keys), "pin"));
        (void)buf_adds(
            &ctx->out,
            "\n\nPools of runners, and other machines that join by themselves, need a new join token:\n\n    agent token create --name NAME --scope join --expires 90d\n");
    } else {
        (void)buf_adds(&ctx->out, "The gossip key and the key of secrets are new.\n");
    }
    return cli_print(ctx, CLI_EXIT_OK);
}

int cli_cmd_key(struct cli_ctx *ctx)
{
    const char *verb = ctx->args.pos[0];

    if (strcmp(verb, "rotate") == 0) {
        return rotate(ctx);
    }
    return strcmp(verb, "show") == 0
               ? cli_show(ctx, "/v1/keys", keys_view)
               : cli_fail(CLI_EXIT_USAGE, "'agent key %s': expected show or rotate", verb);
}
