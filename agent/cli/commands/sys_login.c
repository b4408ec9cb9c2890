/* `agent login` and `agent context`: they save, list, choose and remove contexts. A context is a
 * node's address, CA certificates and token under a name; sys_env.c reads them. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"
#include "common/text.h"

enum { DEFAULT_PORT = 7575, AUTHORITIES_MAX = 4 * 1024 * 1024, CONTEXTS_MAX = 1024 };

/* Opens ~/.config/agent, or a context's directory in it, and creates it if it is missing. */
static int open_dir(const char *context, int *ret_fd, struct err *e)
{
    AUTO_BUF struct buf path = BUF_INIT(PATH_MAX);

    /* The final "/." lets the directory itself be a link, as in a repository of dotfiles. */
    int rc = cli_config_path(&path, "/.", context, e);
    rc = rc == 0 ? sys_mkdirs(AT_FDCWD, buf_cstr(&path), 0700, e) : rc;
    *ret_fd = rc == 0 ? sys_open_dir(AT_FDCWD, buf_cstr(&path), false) : -1;
    return rc == 0 && *ret_fd < 0 ? err_set(e, *ret_fd, "cannot open '%s'", buf_cstr(&path)) : rc;
}

int cli_context_make_current(const char *name, struct err *e)
{
    AUTO_FD int dir = -1;
    char line[CLI_CONTEXT_CAP];

    (void)snprintf(line, sizeof line, "%s\n", name);
    int rc = open_dir(NULL, &dir, e);
    return rc == 0 ? sys_write_file_atomic(dir, "context", line, strlen(line), 0600, e) : rc;
}

static void warn_of_dev_node(void)
{
    struct cli_access dev = { .is_dev = false };

    if (cli_dev_find(&dev, NULL) == 0) {
        (void)cli_fail(0, "warning: 'agent dev' is running, and wins over the current context");
    }
    mem_wipe(&dev, sizeof dev);
}

static void warn_of_variables(const char *name)
{
    const char *wins = cli_access_variable();
    const char *other = cli_variable("AGENT_CONTEXT");

    wins = wins == NULL && other != NULL && strcmp(other, name) != 0 ? "AGENT_CONTEXT" : wins;
    if (wins != NULL) {
        (void)cli_fail(0, "warning: %s is set in this shell, and wins over the current context",
                       wins);
    } else if (other == NULL) {
        warn_of_dev_node();
    }
}

/* ---- login ---- */

/* Checks the token with GET /v1/me. A 403 counts as success: the token is valid but may not read,
 * and *ret_me stays NULL. Returns -EACCES if the node requires a token or rejects this one. */
static int ask_node(struct cli_ctx *ctx, struct json_doc **ret_me, struct err *e)
{
    int status = 0;

    int rc = cli_call(ctx, "GET", "/v1/me", STR(""), ret_me, &status, e);
    if (rc != 0 && status == 403 && ctx->token[0] != '\0') {
        return 0;
    }
    return rc != 0 && status == 401 ? -EACCES : rc;
}

static int ask_token(struct cli_ctx *ctx, struct err *e)
{
    AUTO_BUF struct buf line = BUF_INIT(sizeof ctx->access.token);
    char prompt[CLI_ADDR_CAP + 16];

    (void)snprintf(prompt, sizeof prompt, "Token for %s: ", ctx->addr);
    (void)buf_reserve(&line, line.max); /* no realloc, so one wipe erases the token */
    int rc = cli_read_secret(prompt, &line, e);
    if (rc == 0 && line.len == 0) {
        return err_say(e, -EACCES,
                       "the node at %s wants a token: type it, pipe it in, or use "
                       "--token-file",
                       ctx->addr);
    }
    rc = rc == 0 ? cli_use_token(ctx, text_unmarked(buf_str(&line)), "stdin", e) : rc;
    if (line.len != 0) {
        mem_wipe(line.data, line.len);
    }
    return rc;
}

int cli_context_save(const struct cli_ctx *ctx, const char *name, struct str authorities,
                     struct err *e)
{
    AUTO_FD int dir = -1;
    const bool has_ca = authorities.n != 0;
    char text[CLI_ADDR_CAP + sizeof ctx->token + 64];

    int rc = open_dir(name, &dir, e);
    rc = rc == 0 && has_ca
             ? sys_write_file_atomic(dir, "ca.pem", authorities.p, authorities.n, 0600, e)
             : rc;
    (void)snprintf(text, sizeof text, "AGENT_ADDR=%s://%s\nAGENT_CA=%s\nAGENT_TOKEN=%s\n",
                   ctx->tls != NULL || has_ca ? "https" : "http", ctx->addr, has_ca ? "ca.pem" : "",
                   ctx->token);
    rc = rc == 0 ? sys_write_file_atomic(dir, "env", text, strlen(text), 0600, e) : rc;
    mem_wipe(text, sizeof text);
    if (rc == 0) {
        cli_members_save(name, ctx->access.members);
    }
    return rc == 0 ? cli_context_make_current(name, e) : rc;
}

static int save(const struct cli_ctx *ctx, const char *name, struct err *e)
{
    AUTO_BUF struct buf pem = BUF_INIT(AUTHORITIES_MAX);
    int rc = 0;

    if (ctx->tls != NULL && cli_args_has(&ctx->args, "tls-pin")) {
        rc = buf_addstr(&pem, tls_context_pinned(ctx->tls)) == 0
                 ? 0
                 : err_set(e, -ENOBUFS, "cannot save the login");
    } else if (ctx->tls != NULL && ctx->ca != NULL) {
        rc = sys_read_file(AT_FDCWD, ctx->ca, pem.max, &pem, e);
    }
    return rc == 0 ? cli_context_save(ctx, name, buf_str(&pem), e) : rc;
}

static void say_logged_in(struct cli_ctx *ctx, const char *name, const struct json *me)
{
    struct str scope;

    cli_text_safef(&ctx->out, "context/%s is the current one: %s", name, ctx->addr);
    if (json_slice(me, "name").n != 0) {
        const char *before = " (";
        cli_text_safef(&ctx->out, " as %s", json_text(me, "name"));
        for (const struct json *s = json_first(me, "scopes"); s != NULL && json_str(s, &scope);
             s = s->next) {
            cli_text_safef(&ctx->out, "%s%.*s%s", before, STR_ARG(scope),
                           s->next == NULL ? ")" : "");
            before = ", ";
        }
    }
    (void)buf_addc(&ctx->out, '\n');
}

/* Appends the default name for a new context: the node's host, plus the port if that is not the
 * default. */
static void default_name(const struct cli_ctx *ctx, struct buf *name)
{
    (void)buf_addf(name, ctx->port == DEFAULT_PORT ? "%s" : "%s-%u", ctx->host, ctx->port);
    if (!str_is_name(buf_str(name))) {
        buf_reset(name);
        (void)buf_adds(name, "default");
    }
}

int cli_cmd_login(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf derived = BUF_INIT(CLI_ADDR_CAP);
    AUTO_JSON struct json_doc *me = NULL;
    const char *node = ctx->args.pos[0];
    const char *name = cli_args_value(&ctx->args, "name");
    const char *other = cli_variable("AGENT_ADDR");
    struct err e = { .code = 0 };

    if (name != NULL && !str_is_name(str_of(name))) {
        return cli_fail(CLI_EXIT_USAGE, "'--name %.80s': a name has " STR_NAME_RULE, name);
    }
    /* Use AGENT_CA and AGENT_TOKEN, unless AGENT_ADDR shows that they are for another node. */
    int rc = other == NULL || cli_addr_same(other, node)
                 ? cli_access_from_variables(&ctx->access, &e)
                 : 0;
    if (rc != 0 || cli_connect(ctx, node, "NODE", &e) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "%s", e.text);
    }
    rc = ask_node(ctx, &me, &e);
    if (rc == -EACCES && ctx->token[0] == '\0') {
        rc = ask_token(ctx, &e);
        rc = rc == 0 ? ask_node(ctx, &me, &e) : rc;
    }
    default_name(ctx, &derived);
    name = name != NULL ? name : buf_cstr(&derived);
    if (rc != 0 || save(ctx, name, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    say_logged_in(ctx, name, me != NULL ? json_root(me) : NULL);
    warn_of_variables(name);
    return cli_print(ctx, CLI_EXIT_OK);
}

/* ---- context ---- */

static int by_name(const void *a, const void *b)
{
    return strcmp(a, b);
}

/* Appends the sorted names of the contexts, CLI_CONTEXT_CAP bytes each. */
static int list_names(struct buf *names, struct err *e)
{
    AUTO_BUF struct buf path = BUF_INIT(PATH_MAX);
    const struct dirent *entry;

    int rc = cli_config_path(&path, "/contexts", NULL, e);
    DIR *dir = rc == 0 ? opendir(buf_cstr(&path)) : NULL;
    if (dir == NULL) {
        return rc != 0 || errno == ENOENT ? rc
                                          : err_set(e, -errno, "cannot open '%s'", buf_cstr(&path));
    }
    while ((entry = readdir(dir)) != NULL) { /* NOLINT(concurrency-mt-unsafe) */
        char name[CLI_CONTEXT_CAP] = "";
        if (str_is_name(str_of(entry->d_name))) {
            (void)str_copy(name, sizeof name, str_of(entry->d_name));
            (void)buf_add(names, name, sizeof name);
        }
    }
    (void)closedir(dir);
    if (names->len != 0) {
        qsort(names->data, names->len / CLI_CONTEXT_CAP, CLI_CONTEXT_CAP, by_name);
    }
    return buf_error(names) == 0
               ? 0
               : err_say(e, -E2BIG, "%s has more than %d contexts", buf_cstr(&path), CONTEXTS_MAX);
}

/* Writes one context (saved login) as a JSON object. Returns false after it has said why the
 * context cannot be read. */
static bool write_context(struct json_w *w, const char *name, const char *current)
{
    struct cli_access saved = { .addr = "" };
    struct err e;
    const bool is_read = cli_context_read(name, &saved, &e) == 0;

    if (is_read) {
        json_w_obj(w);
        json_kv_cstr(w, "name", name);
        json_kv_bool(w, "current", strcmp(name, current) == 0);
        json_kv_cstr(w, "node", saved.addr);
        json_kv_bool(w, "has_token", saved.token[0] != '\0');
        json_w_end(w);
    } else {
        (void)cli_fail(0, "%s", e.text);
    }
    mem_wipe(&saved, sizeof saved);
    return is_read;
}

static int list(struct cli_ctx *ctx, struct err *e)
{
    AUTO_BUF struct buf names = BUF_INIT((size_t)CONTEXTS_MAX * CLI_CONTEXT_CAP);
    AUTO_BUF struct buf text = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    char current[CLI_CONTEXT_CAP];
    struct json_w w;

    int rc = list_names(&names, e);
    cli_context_current(current);
    json_w_begin(&w, &text);
    json_kv_arr(&w, "contexts");
    for (size_t at = 0; rc == 0 && at < names.len; at += CLI_CONTEXT_CAP) {
        if (!write_context(&w, names.data + at, current)) {
            ctx->has_partial_list = true;
        }
    }
    json_w_end(&w);
    json_w_end(&w);
    rc = rc == 0 ? json_parse(buf_cstr(&text), text.len, NULL, &doc, e) : rc;
    if (rc == 0) {
        cli_view_contexts(&ctx->view, json_root(doc));
    }
    return rc;
}

static int use(struct cli_ctx *ctx, const char *name, struct err *e)
{
    int rc = cli_context_read(name, &ctx->access, e);

    rc = rc == 0 ? cli_context_make_current(name, e) : rc;
    if (rc == 0) {
        (void)buf_addf(&ctx->out, "context/%s is the current one\n", name);
        warn_of_variables(name);
    }
    return rc;
}

static int forget(struct cli_ctx *ctx, const char *name, struct err *e)
{
    AUTO_BUF struct buf path = BUF_INIT(PATH_MAX);
    AUTO_FD int dir = -1;
    char current[CLI_CONTEXT_CAP];

    int rc = cli_config_path(&path, "", name, e);
    if (rc == 0 && access(buf_cstr(&path), F_OK) != 0) {
        return err_say(e, -ENOENT, "there is no context '%s' (see 'agent context')", name);
    }
    cli_context_current(current);
    rc = rc == 0 && strcmp(current, name) == 0 ? cli_context_make_current("", e) : rc;
    buf_reset(&path);
    rc = rc == 0 ? cli_config_path(&path, "/contexts/.", NULL, e) : rc;
    dir = rc == 0 ? sys_open_dir(AT_FDCWD, buf_cstr(&path), false) : -1;
    rc = rc == 0 && dir < 0 ? err_set(e, dir, "cannot open '%s'", buf_cstr(&path)) : rc;
    rc = rc == 0 ? sys_remove_tree(dir, name, e) : rc;
    if (rc == 0) {
        (void)buf_addf(&ctx->out, "context/%s removed\n", name);
    }
    return rc;
}

int cli_cmd_context(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    const char *verb = a->pos_len != 0 ? a->pos[0] : "ls";
    struct err e = { .code = 0 };
    int rc = 0;

    if (strcmp(verb, "ls") == 0 && a->pos_len <= 1) {
        rc = list(ctx, &e);
        warn_of_dev_node();
    } else if (strcmp(verb, "use") == 0 && a->pos_len == 2) {
        rc = use(ctx, a->pos[1], &e);
    } else if (strcmp(verb, "unset") == 0 && a->pos_len == 1) {
        rc = cli_context_make_current("", &e);
    } else if (strcmp(verb, "rm") == 0 && a->pos_len >= 2) {
        for (size_t i = 1; rc == 0 && i < a->pos_len; i++) {
            rc = forget(ctx, a->pos[i], &e);
        }
    } else {
        return cli_fail(CLI_EXIT_USAGE, "usage: agent context %s", a->command->usage);
    }
    int code = cli_print(ctx, ctx->has_partial_list ? CLI_EXIT_FAILED : CLI_EXIT_OK);
    return rc == 0 ? code : cli_fail(CLI_EXIT_FAILED, "%s", e.text);
}
