/*
 * The other members, at which a command goes on when its node does not answer. A node names them in
 * its first response, and a saved login keeps them in its file `members`.
 */
#include <fcntl.h>
#include <string.h>

#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"

void cli_members_read(const char *context, char dst[CLI_MEMBERS_CAP])
{
    AUTO_BUF struct buf path = BUF_INIT(PATH_MAX);

    if (cli_config_path(&path, "/members", context, NULL) != 0 ||
        sys_read_text(AT_FDCWD, buf_cstr(&path), dst, CLI_MEMBERS_CAP) < 0) {
        dst[0] = '\0';
    }
}

void cli_members_save(const char *context, const char *members)
{
    AUTO_BUF struct buf path = BUF_INIT(PATH_MAX);

    /* A home directory may be read-only. The login then keeps the members that it has. */
    if (cli_config_path(&path, "/members", context, NULL) == 0) {
        (void)sys_write_file_atomic(AT_FDCWD, buf_cstr(&path), members, strlen(members), 0600,
                                    NULL);
    }
}

bool cli_members_contain(const char *members, const char *addr)
{
    char member[CLI_ADDR_CAP];

    for (struct str rest = str_of(members), word; str_split(&rest, ',', &word);) {
        if (str_copy(member, sizeof member, word) == 0 && cli_addr_same(member, addr)) {
            return true;
        }
    }
    return false;
}

void cli_members_learn(struct cli_ctx *ctx, struct str members)
{
    struct cli_access *a = &ctx->access;

    if (!ctx->wants_members || members.n == 0 || !str_is_printable(members)) {
        return;
    }
    ctx->wants_members = false;
    if (!str_eqs(members, a->members) && str_copy(a->members, sizeof a->members, members) == 0 &&
        a->context[0] != '\0') {
        cli_members_save(a->context, a->members);
    }
}

/* These commands act on whichever node they reach. */
static bool is_bound_to_node(const struct cli_args *a)
{
    return a->command == &cli_commands[CLI_LEAVE] ||
           (a->command == &cli_commands[CLI_IMAGES] && a->pos_len != 0 &&
            strcmp(a->pos[0], "prune") == 0);
}

size_t cli_members_count(const struct cli_ctx *ctx)
{
    size_t count = 0;

    for (struct str rest = str_of(ctx->access.members), word; str_split(&rest, ',', &word);) {
        count += word.n != 0;
    }
    return ctx->has_own_authority && !is_bound_to_node(&ctx->args) ? count : 0;
}

bool cli_members_use_next(struct cli_ctx *ctx)
{
    const size_t count = cli_members_count(ctx);
    char member[CLI_ADDR_CAP] = "";
    char host[sizeof ctx->host];
    enum cli_scheme scheme;
    uint16_t port;

    for (size_t tries = 0; tries < count; tries++) {
        struct str rest = str_of(ctx->access.members);
        struct str word = STR("");
        for (size_t i = 0; i <= ctx->members_used % count; i++) {
            (void)str_split(&rest, ',', &word);
        }
        ctx->members_used++;
        if (str_copy(member, sizeof member, word) == 0 && !cli_addr_same(member, ctx->addr) &&
            cli_addr_parse(member, host, sizeof host, &port, &scheme, NULL) == 0) {
            cli_use_address(ctx, host, port);
            return true;
        }
    }
    return false;
}
