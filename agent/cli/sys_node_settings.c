/* Finds the settings of this machine's node as its service has them: agent.conf, the variables that
 * systemd reads from agent.env beside that file, and in a container the arguments of `serve`. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/conf.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_settings.h"

enum { FILE_MAX = 256 * 1024 };

#define ALL_VARIABLES \
    SETTINGS_JOIN_VARIABLE " " SYS_SETTINGS_ROLE_VARIABLE \
                           " SSL_CERT_FILE http_proxy HTTP_PROXY https_proxy HTTPS_PROXY " \
                           "no_proxy NO_PROXY"

const char *cli_settings_find(const char *given, char dst[PATH_MAX])
{
    AUTO_BUF struct buf link = BUF_INIT(PATH_MAX);

    given = given != NULL ? given : cli_variable("AGENT_CONFIG");
    if (given != NULL) {
        return given;
    }
    if (cli_config_path(&link, CLI_CONFIG_LINK, NULL, NULL) == 0 &&
        realpath(buf_cstr(&link), dst) != NULL) {
        return dst;
    }
    return access(CLI_CONFIG_DEFAULT, R_OK) == 0 ? CLI_CONFIG_DEFAULT : NULL;
}

/* Takes a value off the start of *rest, in the syntax of EnvironmentFile= (systemd.exec(5)). */
static void take_value(struct str *rest, struct buf *value)
{
    char quote = '\0';
    size_t at = 0;

    for (; at < rest->n && (quote != '\0' || rest->p[at] != '\n'); at++) {
        const char c = rest->p[at];
        if (c == quote) {
            quote = '\0';
        } else if (quote == '\0' && (c == '"' || c == '\'') && str_trim(buf_str(value)).n == 0) {
            quote = c;
        } else if (c == '\\' && quote != '\'' && at + 1 < rest->n) {
            at++;
            (void)buf_add(value, rest->p + at, rest->p[at] != '\n' ? 1 : 0);
        } else {
            (void)buf_addc(value, c);
        }
    }
    *rest = str_slice(*rest, at, SIZE_MAX);
}

static void set_variable(struct str name, struct str value)
{
    AUTO_BUF struct buf both = BUF_INIT(FILE_MAX);

    if (buf_addf(&both, "%.*s%c%.*s", STR_ARG(name), '\0', STR_ARG(value)) == 0) {
        (void)setenv(both.data, both.data + name.n + 1, 1); /* NOLINT(concurrency-mt-unsafe) */
    }
}

/* Sets the variables of an environment file that are among `names`, or with `is_inverted` the other
 * variables. */
static void apply_assignments(struct str text, const char *names, bool is_inverted)
{
    for (struct str from = text, line; str_split(&text, '\n', &line); from = text) {
        AUTO_WIPED struct buf value = BUF_INIT(FILE_MAX);
        const ptrdiff_t equals = str_find(line, '=');
        const struct str name = str_trim(str_slice(line, 0, equals > 0 ? (size_t)equals : 0));
        if (name.n == 0 || name.p[0] == '#' || name.p[0] == ';') {
            continue;
        }
        text = str_slice(from, (size_t)equals + 1, SIZE_MAX);
        take_value(&text, &value);
        if (str_among(name, names) != is_inverted) {
            set_variable(name, str_trim(buf_str(&value)));
        }
    }
}

/* Reads the agent.env beside `config`. Returns false if there is no such file to use. */
static bool read_variables(const char *config, struct buf *text)
{
    char path[PATH_MAX];
    struct err e = { .code = 0 };

    if (config == NULL || sys_settings_path(config, path) != 0 ||
        !str_ends(str_of(path), "/agent/agent.conf")) {
        return false;
    }
    memcpy(path + strlen(path) - strlen("conf"), "env", sizeof "env");
    const int rc = sys_read_file(AT_FDCWD, path, FILE_MAX, text, &e);
    if (rc != 0 && rc != -ENOENT) {
        (void)cli_fail(
            0, "warning: this command ignores the service's variables, such as AGENT_JOIN: %s",
            e.text);
    }
    return rc == 0;
}

int cli_settings_check_variables(const char *config, struct err *e)
{
    AUTO_WIPED struct buf file = BUF_INIT(FILE_MAX);
    struct str text = read_variables(config, &file) ? buf_str(&file) : STR("");

    for (struct str from = text, line; str_split(&text, '\n', &line); from = text) {
        AUTO_WIPED struct buf value = BUF_INIT(FILE_MAX);
        const struct str words = str_trim(line);
        if (words.n == 0 || words.p[0] == '#' || words.p[0] == ';') {
            continue;
        }
        const ptrdiff_t equals = str_find(line, '=');
        const struct str name = str_trim(str_slice(line, 0, equals > 0 ? (size_t)equals : 0));
        if (name.n == 0 || strcspn(name.p, " \t:") < name.n) {
            /* The rest of the line may be a token. */
            return err_say(e, -EINVAL,
                           "agent.env: systemd ignores the line that begins with '%.*s': write "
                           "NAME=VALUE, without 'export'",
                           STR_ARG(str_slice(
                               words, 0, strspn(words.p, "ABCDEFGHIJKLMNOPQRSTUVWXYZ_ export"))));
        }
        text = str_slice(from, (size_t)equals + 1, SIZE_MAX);
        take_value(&text, &value);
    }
    return 0;
}

void cli_settings_use_variables(const char *config, const char *names)
{
    AUTO_WIPED struct buf text = BUF_INIT(FILE_MAX);

    if (read_variables(config, &text)) {
        for (struct str rest = str_of(names), name; str_split(&rest, ' ', &name);) {
            set_variable(name, STR("")); /* the service does not get the shell's variables */
        }
        apply_assignments(buf_str(&text), names, false);
    }
}

const char *cli_settings_find_for_serve(const struct cli_args *a)
{
    static char found[PATH_MAX];
    AUTO_WIPED struct buf text = BUF_INIT(FILE_MAX);
    AUTO_BUF struct buf names = BUF_INIT(FILE_MAX);

    if (cli_args_has(a, "config")) {
        return cli_args_value(a, "config");
    }
    for (size_t i = 0; i < a->pos_len; i++) {
        if (str_starts(str_of(a->pos[i]), "--node.data_dir=")) {
            return NULL;
        }
    }
    const char *config = cli_settings_find(NULL, found);
    if (read_variables(config, &text)) {
        for (char **variable = environ; *variable != NULL; variable++) {
            (void)buf_addf(&names, "%.*s ", (int)strcspn(*variable, "="), *variable);
        }
        apply_assignments(buf_str(&text), buf_cstr(&names), true);
    }
    return config;
}

/* If the command line is that of `agent serve`, stores its --section.key=value arguments in dst,
 * and returns their number. */
static size_t find_serve_overrides(struct str line, const char **dst)
{
    struct str word;
    size_t len = 0;

    if (!str_split(&line, '\0', &word) || !(str_eqs(word, "agent") || str_ends(word, "/agent")) ||
        !str_split(&line, '\0', &word) || !str_eqs(word, "serve")) {
        return 0;
    }
    while (str_split(&line, '\0', &word)) {
        if (conf_is_override(word.p)) {
            dst[len++] = word.p;
        }
    }
    return len;
}

int cli_settings_load(const char *config, const char *const *overrides, size_t overrides_len,
                      struct settings *ret, struct err *e)
{
    AUTO_WIPED struct buf line = BUF_INIT(FILE_MAX);

    (void)sys_read_file(AT_FDCWD, "/proc/1/cmdline", FILE_MAX, &line, NULL);
    AUTO_MEM const char **all = mem_calloc(line.len + overrides_len + 1, sizeof *all);
    size_t len = find_serve_overrides(buf_str(&line), all);
    for (size_t i = 0; i < overrides_len; i++) {
        all[len++] = overrides[i];
    }
    cli_settings_use_variables(config, ALL_VARIABLES);
    return sys_settings_load(config, all, len, ret, e);
}
