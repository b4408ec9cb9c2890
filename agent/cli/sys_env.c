/*
 * Finds the client's node address, CA file and token: AGENT_ADDR, AGENT_CA and AGENT_TOKEN, in the
 * environment or in a file. The first source that exists is used, and nothing is taken from the
 * others, because a token is meant only for the node that is named with it:
 *
 *   --context NAME        ~/.config/agent/contexts/NAME/env
 *   the environment       if any of the three variables is set
 *   AGENT_CONTEXT         like --context
 *   `agent dev`           ~/.config/agent/dev.env, unless an option names a node, token or CA
 *   the current context   whose name is in ~/.config/agent/context
 *   a hand-written file   ~/.config/agent/env
 */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/insist.h"
#include "common/sys/sys.h"
#include "common/text.h"

enum { FILE_MAX = 64 * 1024 };

static const char *const names[] = { "AGENT_ADDR", "AGENT_CA", "AGENT_TOKEN" };

const char *cli_variable(const char *name)
{
    const char *value = getenv(name); /* NOLINT(concurrency-mt-unsafe) */
    return value != NULL && value[0] != '\0' ? value : NULL;
}

int cli_config_path(struct buf *ret, const char *below, const char *context, struct err *e)
{
    const char *config = cli_variable("XDG_CONFIG_HOME");
    const char *home = cli_variable("HOME");

    if (config == NULL && home == NULL) {
        return err_say(e, -ENOENT,
                       "cannot locate the saved logins (contexts): neither HOME nor "
                       "XDG_CONFIG_HOME is set");
    }
    if (context != NULL && !str_is_name(str_of(context))) {
        return err_say(e, -EINVAL, "context '%.80s': a name has " STR_NAME_RULE, context);
    }
    int rc = buf_addf(ret, "%s%s/agent%s%s%s", config != NULL ? config : home,
                      config != NULL ? "" : "/.config", context != NULL ? "/contexts/" : "",
                      context != NULL ? context : "", below);
    return rc == 0 ? 0 : err_set(e, -ENAMETOOLONG, "cannot build the path of ~/.config/agent");
}

/* Stores one variable in *to. A relative AGENT_CA is resolved against dir. */
static int take(struct cli_access *to, struct str name, struct str text, const char *dir,
                struct err *e)
{
    AUTO_BUF struct buf path = BUF_INIT(FILE_MAX);
    int rc = 0;

    if (str_eqs(name, "AGENT_ADDR")) {
        rc = str_copy(to->addr, sizeof to->addr, text);
    } else if (str_eqs(name, "AGENT_TOKEN")) {
        rc = str_copy(to->token, sizeof to->token, str_trim(text));
    } else if (str_eqs(name, "AGENT_CA")) {
        bool beside = dir != NULL && text.n != 0 && text.p[0] != '/';
        rc = buf_addf(&path, "%s%s%.*s", beside ? dir : "", beside ? "/" : "", STR_ARG(text));
        rc = rc == 0 ? str_copy(to->ca, sizeof to->ca, buf_str(&path)) : rc;
    } else {
        return err_say(e, -EINVAL, "expected AGENT_ADDR=, AGENT_CA= or AGENT_TOKEN=");
    }
    return rc == 0 ? 0 : err_say(e, -EINVAL, "%.*s is too long", STR_ARG(name));
}

/* Parses a line in shell syntax: [export] NAME=VALUE ... [# comment] */
static int take_line(struct cli_access *to, struct str line, const char *dir, struct err *e)
{
    int rc = 0;

    line = str_trim(line);
    line = str_starts(line, "export ") ? str_trim(str_slice(line, 7, line.n)) : line;
    while (rc == 0 && line.n != 0 && line.p[0] != '#') {
        ptrdiff_t eq = str_find(line, '=');
        struct str name = str_slice(line, 0, eq < 0 ? 0 : (size_t)eq);
        struct str value = str_slice(line, (size_t)(eq + 1), line.n);
        bool quoted = value.n != 0 && (value.p[0] == '"' || value.p[0] == '\'');
        char end = quoted ? value.p[0] : ' ';
        value = quoted ? str_slice(value, 1, value.n) : value;
        line = value;
        if (!str_split(&line, end, &value)) {
            value = STR("");
        }
        rc = take(to, name, value, dir, e);
        line = str_trim(line);
    }
    return rc;
}

int cli_access_parse(struct str text, const char *path, const char *dir, struct cli_access *ret,
                     struct err *e)
{
    struct str rest = text_unmarked(text);
    struct str line;

    for (unsigned number = 1; str_split(&rest, '\n', &line); number++) {
        if (take_line(ret, line, dir, e) != 0) {
            return e != NULL ? err_prefix(e, "%s: line %u", path, number) : -EINVAL;
        }
    }
    return 0;
}

/* Reads address, CA file and token into *ret from the file of the saved login `context`, or from
 * ~/.config/agent/env if context is NULL. */
static int read_file(const char *context, struct cli_access *ret, struct err *e)
{
    AUTO_BUF struct buf dir = BUF_INIT(PATH_MAX);
    AUTO_BUF struct buf path = BUF_INIT(PATH_MAX);
    AUTO_BUF struct buf text = BUF_INIT(FILE_MAX);

    int rc = cli_config_path(&dir, "", context, e);
    rc = rc == 0 ? cli_config_path(&path, "/env", context, e) : rc;
    rc = rc == 0 ? sys_read_file(AT_FDCWD, buf_cstr(&path), FILE_MAX, &text, e) : rc;
    rc = rc == 0 ? cli_access_parse(buf_str(&text), buf_cstr(&path), buf_cstr(&dir), ret, e) : rc;
    if (text.len != 0) {
        mem_wipe(text.data, text.len);
    }
    return rc;
}

int cli_context_read(const char *name, struct cli_access *ret, struct err *e)
{
    int rc = read_file(name, ret, e);

    if (rc == 0) {
        cli_members_read(name, ret->members);
        (void)str_copy(ret->context, sizeof ret->context, str_of(name));
    }
    return rc == -ENOENT ? err_say(e, rc, "there is no context '%s' (see 'agent context')", name)
                         : rc;
}

void cli_context_current(char dst[CLI_CONTEXT_CAP])
{
    AUTO_BUF struct buf path = BUF_INIT(PATH_MAX);

    if (cli_config_path(&path, "/context", NULL, NULL) != 0 ||
        sys_read_text(AT_FDCWD, buf_cstr(&path), dst, CLI_CONTEXT_CAP) < 0) {
        dst[0] = '\0';
    }
}

const char *cli_access_variable(void)
{
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if (cli_variable(names[i]) != NULL) {
            return names[i];
        }
    }
    return NULL;
}

int cli_access_from_variables(struct cli_access *ret, struct err *e)
{
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < ARRAY_LEN(names); i++) {
        rc = take(ret, str_of(names[i]), str_of(cli_variable(names[i])), NULL, e);
    }
    return rc;
}

/* Says that the command goes to the node of `agent dev`, if it would otherwise go to another: that
 * of a saved login, or whichever has the usual port. */
static void announce_dev_node(const struct cli_access *dev, const char *current)
{
    AUTO_BUF struct buf path = BUF_INIT(PATH_MAX);

    if (current[0] != '\0') {
        (void)cli_fail(0, "using the node of 'agent dev', not the context '%s'", current);
    } else if (cli_config_path(&path, "/env", NULL, NULL) == 0 &&
               access(buf_cstr(&path), F_OK) == 0) {
        (void)cli_fail(0, "using the node of 'agent dev', not that of %s", buf_cstr(&path));
    } else if (!cli_addr_same(dev->addr, "127.0.0.1:7575")) {
        (void)cli_fail(0, "using the node of 'agent dev' at %s", dev->addr);
    }
}

int cli_access_find(const struct cli_args *a, struct cli_access *ret, struct err *e)
{
    const char *named = cli_args_value(a, "context");
    const char *node = cli_args_value(a, "node");
    char current[CLI_CONTEXT_CAP];

    if (named == NULL && cli_access_variable() != NULL) {
        return cli_access_from_variables(ret, e);
    }
    named = named != NULL ? named : cli_variable("AGENT_CONTEXT");
    if (named != NULL) {
        return cli_context_read(named, ret, e);
    }
    cli_context_current(current);
    if (node == NULL && !cli_args_has(a, "token-file") && !cli_args_has(a, "tls-ca")) {
        const int rc = cli_dev_find(ret, e);
        if (rc == 0) {
            announce_dev_node(ret, current);
        }
        if (rc != -ENOENT) {
            return rc;
        }
    }
    if (current[0] == '\0') {
        int rc = read_file(NULL, ret, e);
        return rc == -ENOENT || rc == -ENOTDIR ? 0 : rc;
    }
    int rc = cli_context_read(current, ret, e);
    if (rc == 0 && node != NULL && !cli_addr_same(node, ret->addr) &&
        !cli_members_contain(ret->members, node)) {
        mem_wipe(ret, sizeof *ret); /* --node may be in another cluster: do not send it the token */
    }
    return rc;
}
