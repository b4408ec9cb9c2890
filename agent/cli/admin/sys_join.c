/* `agent init` and `agent join`: they set up the first node and further nodes of a managed cluster,
 * one that makes its own keys and certificates. */
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/cli/admin/sys_enrol.h"
#include "agent/cli/admin/sys_used.h"
#include "agent/cli/sys_cli.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_keyring.h"
#include "common/sys/sys_settings.h"

#define INIT_CONTEXT "cluster"

enum { JOIN_S = 5, TOKEN_HOURS = 24, WORD_CAP = SETTINGS_LIST_MAX + 32 };

/* The state of `agent init` or `agent join`: the settings that it will write (overrides), the
 * complete settings that result, and the cluster's keys. */
struct setup {
    const char *config;
    char dir[PATH_MAX]; /* the directory of config */
    char first[WORD_CAP];
    const char *overrides[CLI_POS_MAX + 5];
    size_t overrides_len;
    struct settings settings;
    struct keyring_file keys;
};

static void setup_free(struct setup **s)
{
    if (*s != NULL) {
        mem_wipe(&(*s)->keys, sizeof(*s)->keys);
    }
    mem_free(*s);
}
#define AUTO_SETUP __attribute__((cleanup(setup_free)))

static int load_settings(struct setup *s, struct err *e)
{
    return sys_settings_load(access(s->config, F_OK) == 0 ? s->config : NULL, s->overrides,
                             s->overrides_len, &s->settings, e);
}

/* Checks the options and loads the resulting settings into s->settings; writes nothing. The caller
 * has put the setting that the command implies into s->first, e.g. "--cluster.managed=yes". */
static int setup_read(const struct cli_args *a, struct setup *s, struct err *e)
{
    AUTO_BUF struct buf had = BUF_INIT(1 << 20);
    char path[PATH_MAX + 32];

    s->config = cli_args_has(a, "config") ? cli_args_value(a, "config") : CLI_CONFIG_DEFAULT;
    if (!str_ends(str_of(s->config), "/agent/agent.conf") || strlen(s->config) >= sizeof s->dir) {
        return err_say(
            e, -EINVAL,
            "--config: the path has to end in /agent/agent.conf, as only that file has a conf.d");
    }
    if (geteuid() != 0) {
        return err_say(e, -EPERM,
                       "this command needs root: it writes the node's settings and keys");
    }
    (void)str_copy(s->dir, sizeof s->dir,
                   str_slice(str_of(s->config), 0, strlen(s->config) - strlen("/agent.conf")));
    (void)snprintf(path, sizeof path, "%s/" SYS_SETTINGS_OWN_FILE, s->dir);
    if (sys_read_file(AT_FDCWD, path, had.max, &had, NULL) == 0 &&
        !str_starts(buf_str(&had), SYS_SETTINGS_OWN_MARK)) {
        return err_say(e, -EEXIST,
                       "'%s' was written by hand and would be replaced: rename it first", path);
    }
    s->overrides[s->overrides_len++] = s->first;
    const char *role = cli_variable(SYS_SETTINGS_ROLE_VARIABLE);
    if (role != NULL && strcmp(role, "runner") == 0) { /* the service will not have the variable */
        s->overrides[s->overrides_len++] = "--node.role=runner";
    }
    for (size_t i = 0; i < a->pos_len; i++) {
        if (conf_is_override(a->pos[i])) {
            s->overrides[s->overrides_len++] = a->pos[i];
        }
    }
    return load_settings(s, e);
}

/* Replaces the default listeners, which take only IPv4, and loads the settings again. */
static int listen_on_ipv6(struct setup *s, struct err *e)
{
    if (strcmp(s->settings.http.listen, "0.0.0.0:7575") == 0) {
        s->overrides[s->overrides_len++] = "--http.listen=[::]:7575";
    }
    if (strcmp(s->settings.gossip.listen, "0.0.0.0:7946") == 0) {
        s->overrides[s->overrides_len++] = "--gossip.listen=[::]:7946";
    }
    return load_settings(s, e);
}

/* ---- the settings ---- */

static bool is_replaced(const struct setup *s, size_t from, struct str section, struct str key)
{
    char word[WORD_CAP];

    (void)snprintf(word, sizeof word, "--%.*s.%.*s=", STR_ARG(section), STR_ARG(key));
    for (size_t i = from; i < s->overrides_len; i++) {
        if (str_starts(str_of(s->overrides[i]), word)) {
            return true;
        }
    }
    return false;
}

/* Copies to out those settings of the existing conf.d/cluster.conf (its text is `had`) that this
 * command does not set anew. */
static void keep_lines(const struct setup *s, struct str had, struct buf *out)
{
    struct str section = STR("");

    for (struct str line; str_split(&had, '\n', &line);) {
        const ptrdiff_t equals = str_find(line, '=');
        if (str_starts(line, "[")) {
            section = str_slice(line, 1, str_trim(line).n - 2);
        } else if (equals > 0 && line.p[0] != '#' &&
                   !is_replaced(s, 0, section, str_trim(str_slice(line, 0, (size_t)equals)))) {
            (void)buf_addf(out, "[%.*s]\n%.*s\n", STR_ARG(section), STR_ARG(line));
        }
    }
}

/* Lets root's later commands find this node's login. Without the link they need AGENT_CONFIG. */
static void link_settings(const struct setup *s)
{
    AUTO_BUF struct buf link = BUF_INIT(PATH_MAX);
    const bool is_default = strcmp(s->config, CLI_CONFIG_DEFAULT) == 0;
    char real[PATH_MAX];

    if (cli_config_path(&link, "", NULL, NULL) != 0 ||
        (!is_default && sys_mkdirs(AT_FDCWD, buf_cstr(&link), 0700, NULL) != 0) ||
        buf_adds(&link, CLI_CONFIG_LINK) != 0) {
        return;
    }
    (void)unlink(buf_cstr(&link));
    if (!is_default && realpath(s->config, real) != NULL) {
        (void)!symlink(real, buf_cstr(&link));
    }
}

static int settings_write(const struct setup *s, struct err *e)
{
    AUTO_BUF struct buf had = BUF_INIT(1 << 20);
    AUTO_BUF struct buf text = BUF_INIT(1 << 21);
    char path[PATH_MAX + 32];

    (void)snprintf(path, sizeof path, "%s/conf.d", s->dir);
    int rc = sys_mkdirs(AT_FDCWD, path, 0755, e);
    if (rc == 0 && access(s->config, F_OK) != 0) {
        rc = sys_write_file_atomic(AT_FDCWD, s->config, "", 0, 0644, e);
    }
    (void)snprintf(path, sizeof path, "%s/" SYS_SETTINGS_OWN_FILE, s->dir);
    (void)sys_read_file(AT_FDCWD, path, had.max, &had, NULL);
    link_settings(s);
    (void)sys_settings_upgrade_text(&had);
    (void)buf_adds(&text, SYS_SETTINGS_OWN_MARK SYS_SETTINGS_OWN_FORMAT);
    keep_lines(s, buf_str(&had), &text);
    for (size_t i = 0; i < s->overrides_len; i++) {
        struct str value = str_of(s->overrides[i] + 2);
        struct str section = STR("");
        struct str key = STR("");
        (void)(str_split(&value, '.', &section) && str_split(&value, '=', &key));
        if (!is_replaced(s, i + 1, section, key)) {
            (void)buf_addf(&text, "[%.*s]\n%.*s = %.*s\n", STR_ARG(section), STR_ARG(key),
                           STR_ARG(value));
        }
    }
    return rc == 0 ? sys_write_file_atomic(AT_FDCWD, path, text.data, text.len, 0644, e) : rc;
}

/* ---- starting the node's systemd service ---- */

static bool has_service(const struct setup *s)
{
    static const char *const units[] = { "/etc/systemd/system/agent.service",
                                         "/lib/systemd/system/agent.service",
                                         "/usr/lib/systemd/system/agent.service",
                                         "/usr/local/lib/systemd/system/agent.service" };
    bool has = false;

    for (size_t i = 0; i < ARRAY_LEN(units); i++) {
        has = has || access(units[i], F_OK) == 0;
    }
    return has && strcmp(s->config, CLI_CONFIG_DEFAULT) == 0 &&
           access("/run/systemd/system", F_OK) == 0;
}

static int start_node(struct cli_ctx *ctx, const struct setup *s)
{
    int status = 0;

    if (!has_service(s)) {
        (void)buf_addf(
            &ctx->out,
            "\nNow start this node, or restart it:\n\n    sudo agent serve --config %s\n",
            s->config);
        return CLI_EXIT_OK;
    }
    const pid_t pid = fork();
    if (pid == 0) {
        (void)execlp("systemctl", "systemctl", "restart", "agent.service", (char *)NULL);
        _exit(CLI_EXIT_FAILED);
    }
    return pid > 0 && waitpid(pid, &status, 0) == pid && status == 0
               ? CLI_EXIT_OK
               : cli_fail(
                     CLI_EXIT_FAILED,
                     "the node is set up, but 'systemctl restart agent' failed: see 'journalctl -u agent'");
}

/* ---- join ---- */

static bool is_ipv6_cluster(const struct settings *s)
{
    return s->cluster.join[0] == '[' && s->gossip.advertise[0] == '\0';
}

void cli_unset_former_login(const struct settings *s)
{
    AUTO_BUF struct buf pem = BUF_INIT(KEYRING_TEXT_MAX);
    struct keyring_file keys = { .peers_len = 0 };
    struct cli_access saved = { .addr = "" };
    char current[CLI_CONTEXT_CAP];

    cli_context_current(current);
    if (strcmp(current, INIT_CONTEXT) == 0 && cli_context_read(current, &saved, NULL) == 0 &&
        sys_read_file(AT_FDCWD, saved.ca, pem.max, &pem, NULL) == 0 &&
        cli_keyring_read(s, &keys, NULL) == 0 &&
        strstr(buf_cstr(&pem), keys.ring.authorities[0].cert) == NULL &&
        cli_context_make_current("", NULL) == 0) {
        (void)cli_fail(0, "note: the saved login '" INIT_CONTEXT "' is for another cluster, and is "
                          "no longer current: 'agent context rm " INIT_CONTEXT "' removes it");
    }
    mem_wipe(&saved, sizeof saved);
    mem_wipe(&keys, sizeof keys);
}

/* --fresh stops only a node that this command can start again: another may be a container's first
 * process. */
static int enrol_and_write_settings(struct cli_ctx *ctx, struct setup *s, struct str token,
                                    struct err *e)
{
    AUTO_BUF struct buf aside = BUF_INIT(PATH_MAX);
    const bool is_fresh = cli_args_has(&ctx->args, "fresh");

    if (is_fresh && !has_service(s) && cli_used_find_node(&s->settings) != 0) {
        return err_say(e, -EBUSY, "--fresh: a node runs on '%s': stop it with SIGTERM first",
                       s->settings.node.data_dir);
    }
    const int rc = cli_enrol(&s->settings, token, JOIN_S, is_fresh ? &aside : NULL, e);
    if (aside.len != 0) {
        (void)cli_fail(0, "note: this machine's earlier data is now in '%s'", buf_cstr(&aside));
    }
    if (rc == 0 && is_fresh) {
        cli_unset_former_login(&s->settings);
    }
    return rc == 0 ? settings_write(s, e) : rc;
}

int cli_cmd_join(struct cli_ctx *ctx)
{
    AUTO_SETUP struct setup *s = mem_zalloc(sizeof *s);
    AUTO_WIPED struct buf file = BUF_INIT(CLI_TOKEN_FILE_MAX);
    const struct cli_args *a = &ctx->args;
    const char *token_file = cli_args_value(a, "token-file");
    const char *given = cli_args_has(a, "token") ? cli_args_value(a, "token")
                                                 : cli_variable(SETTINGS_TOKEN_VARIABLE);
    struct str token = str_of(given != NULL ? given : "");
    struct err e = { .code = 0 };
    size_t places = 0;

    for (size_t i = 0; i < a->pos_len; i++) {
        if (!conf_is_override(a->pos[i]) && ++places == 1) {
            (void)snprintf(s->first, sizeof s->first, "--cluster.join=%s", a->pos[i]);
        }
    }
    if (token_file != NULL && cli_read_token_file(token_file, &file, &token, &e) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "%s", e.text);
    }
    if (places != 1 || (given == NULL && token_file == NULL)) {
        return cli_fail(
            CLI_EXIT_USAGE,
            "'agent join' needs one address and --token: 'agent init' has printed both");
    }
    if (setup_read(a, s, &e) != 0 ||
        (is_ipv6_cluster(&s->settings) && listen_on_ipv6(s, &e) != 0) ||
        enrol_and_write_settings(ctx, s, token, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    (void)buf_addf(&ctx->out, "Node '%s' has joined the cluster.\n", s->settings.node.name);
    return cli_print(ctx, start_node(ctx, s));
}

/* ---- init ---- */

/* Finds this machine's source address on its default route. No packet is sent. */
static void own_host(char *dst, size_t cap)
{
    static const char *const far[] = { "192.0.2.1", "2001:db8::1" };
    const struct addrinfo hints = { .ai_socktype = SOCK_DGRAM, .ai_flags = AI_NUMERICHOST };
    bool is_found = false;

    for (size_t i = 0; i < ARRAY_LEN(far) && !is_found; i++) {
        struct sockaddr_storage own;
        socklen_t len = sizeof own;
        struct addrinfo *to = NULL;
        if (getaddrinfo(far[i], "9", &hints, &to) != 0) {
            continue;
        }
        AUTO_FD int fd = socket(to->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
        is_found = fd >= 0 && connect(fd, to->ai_addr, to->ai_addrlen) == 0 &&
                   getsockname(fd, (struct sockaddr *)&own, &len) == 0 &&
                   getnameinfo((struct sockaddr *)&own, len, dst, (socklen_t)cap, NULL, 0,
                               NI_NUMERICHOST) == 0;
        freeaddrinfo(to);
    }
    if (!is_found) {
        dst[0] = '\0';
    }
}

static bool is_any(const char *host)
{
    return host[0] == '\0' || strcmp(host, "0.0.0.0") == 0 || strcmp(host, "::") == 0;
}

/* Sets ctx->host and ctx->port to the address at which other nodes reach this node's API. */
static int own_address(struct cli_ctx *ctx, const struct settings *s, struct err *e)
{
    const char *const others[] = { s->gossip.advertise, s->gossip.listen };
    uint16_t unused = 0;

    (void)settings_addr_split(s->http.advertise[0] != '\0' ? s->http.advertise : s->http.listen,
                              ctx->host, sizeof ctx->host, &ctx->port);
    for (size_t i = 0; i < ARRAY_LEN(others) && is_any(ctx->host); i++) {
        (void)settings_addr_split(others[i], ctx->host, sizeof ctx->host, &unused);
    }
    if (is_any(ctx->host)) {
        own_host(ctx->host, sizeof ctx->host);
    }
    cli_addr_format(ctx->host, ctx->port, ctx->addr, sizeof ctx->addr);
    return is_any(ctx->host)
               ? err_say(
                     e, -EINVAL,
                     "this machine has no default route: name its address with --gossip.advertise=ADDRESS:7946")
               : 0;
}

static int token_add(struct keyring_file *f, struct token t, char text[TOKEN_TEXT_CAP])
{
    AUTO_BUF struct buf lines = BUF_INIT(sizeof f->tokens);

    cli_token_make(&t, text);
    t.created_us = sys_wall_us();
    (void)buf_adds(&lines, f->tokens);
    token_line_write(&lines, &t);
    return buf_error(&lines) != 0 ? -ENOMEM
                                  : str_copy(f->tokens, sizeof f->tokens, buf_str(&lines));
}

static void init_print(struct cli_ctx *ctx, const char *join, const char *pin, int64_t expires_us)
{
    const char *place =
        ctx->port == SETTINGS_HTTP_PORT && strchr(ctx->host, ':') == NULL ? ctx->host : ctx->addr;
    struct json_w w;
    char token[TOKEN_TEXT_CAP + KEYRING_PIN_CAP];

    (void)snprintf(token, sizeof token, "%s.%s", join, pin);
    if (ctx->view.format == CLI_FORMAT_JSON) {
        json_w_init(&w, &ctx->out, true);
        json_w_obj(&w);
        json_kv_cstr(&w, "address", place);
        json_kv_cstr(&w, "join_token", token);
        json_kv_time(&w, "join_token_expires_at", expires_us);
        json_kv_cstr(&w, "admin_token", ctx->token);
        json_kv_cstr(&w, "pin", pin);
        json_w_end(&w);
        (void)buf_addc(&ctx->out, '\n');
        return;
    }
    (void)buf_addf(
        &ctx->out,
        "The cluster is made. On each other machine, within %d hours:\n\n    sudo agent join %s --token %s\n\n"
        "Root is logged in here. Anywhere else, log in with the admin token, which is shown this once:\n\n"
        "    agent login %s --tls-pin %s\n    %s\n",
        TOKEN_HOURS, place, token, place, pin, ctx->token);
}

static int init(struct cli_ctx *ctx, struct setup *s, struct err *e)
{
    const int64_t expires_us = sys_wall_us() + TOKEN_HOURS * INT64_C(3600000000);
    char join[TOKEN_TEXT_CAP];

    (void)snprintf(s->first, sizeof s->first, "--cluster.managed=yes");
    int rc = setup_read(&ctx->args, s, e);
    if (rc == 0 && s->settings.node.role == SETTINGS_ROLE_RUNNER) {
        return err_say(e, -EINVAL,
                       "node.role is runner, but a cluster's first node has to keep its data: run "
                       "'agent init' on a full member, and 'agent join' here");
    }
    if (rc == 0 && cli_keyring_read(&s->settings, &s->keys, NULL) != -ENOENT) {
        return err_say(
            e, -EEXIST,
            "this node is in a cluster already; 'agent token create --name NAME --scope join --expires 1d' makes a token for more nodes");
    }
    rc = rc == 0 ? own_address(ctx, &s->settings, e) : rc;
    rc = rc == 0 && strchr(ctx->host, ':') != NULL ? listen_on_ipv6(s, e) : rc;
    rc = rc == 0 ? sys_keyring_new(&s->keys.ring, e) : rc;
    if (rc == 0 &&
        (token_add(&s->keys, (struct token){ .name = "root", .scopes = TOKEN_ADMIN }, ctx->token) !=
             0 ||
         token_add(&s->keys,
                   (struct token){ .name = "join", .scopes = TOKEN_JOIN, .expires_us = expires_us },
                   join) != 0)) {
        rc = err_set(e, -ENOMEM, "cannot create the first tokens");
    }
    rc = rc == 0 ? cli_keyring_store(&s->settings, &s->keys, e) : rc;
    if (rc == 0) { /* the tokens are valid now, so print them even if a later step fails */
        init_print(ctx, join, s->keys.ring.authorities[0].pin, expires_us);
    }
    return rc == 0 ? settings_write(s, e) : rc;
}

int cli_cmd_init(struct cli_ctx *ctx)
{
    AUTO_SETUP struct setup *s = mem_zalloc(sizeof *s);
    struct err e = { .code = 0 };

    if (init(ctx, s, &e) != 0) {
        return cli_print(ctx, cli_fail(CLI_EXIT_FAILED, "%s", e.text));
    }
    if (cli_context_save(ctx, INIT_CONTEXT, str_of(s->keys.ring.authorities[0].cert), &e) != 0) {
        (void)cli_fail(0, "warning: root's login is not saved: %s", e.text);
    }
    const size_t shown = ctx->out.len;
    const int code = start_node(ctx, s);
    ctx->out.len = ctx->view.format == CLI_FORMAT_JSON ? shown : ctx->out.len;
    return cli_print(ctx, code);
}
