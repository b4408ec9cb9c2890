/* Command lines: GNU style, options and arguments in any order, "--" ends the options. */
#include <errno.h>
#include <stddef.h>

#include "agent/cli/cli_internal.h"
#include "common/docker.h"

/* The parser's state. */
struct walk {
    int argc;
    char **argv;
    int at;
    struct cli_args *a;
};

static const struct cli_option *find_long(const struct cli_command *c, struct str name)
{
    const struct cli_option *o;
    for (size_t i = 0; (o = cli_command_option(c, i)) != NULL; i++) {
        if (str_eqs(name, o->name)) {
            return o;
        }
    }
    return NULL;
}

static const struct cli_option *find_letter(const struct cli_command *c, char letter)
{
    const struct cli_option *o;
    for (size_t i = 0; (o = cli_command_option(c, i)) != NULL; i++) {
        if (o->letter == letter) {
            return o;
        }
    }
    return NULL;
}

/* If `agent submit` was given an option of `docker run`, returns -EINVAL with a hint at its
 * equivalent. Otherwise returns 0. */
static int docker_option(const struct cli_command *c, struct str option, struct err *e)
{
    const char *hint = c == &cli_commands[CLI_SUBMIT] ? docker_hint(option) : NULL;
    return hint != NULL ? err_say(e, -EINVAL, "'%.*s': %s", STR_ARG(option), hint) : 0;
}

static int unknown_option(const struct cli_command *c, const char *arg, struct str name,
                          struct err *e)
{
    const struct cli_option *best = NULL;
    unsigned best_distance = 3;
    const struct cli_option *o;
    int rc = docker_option(c, str_slice(str_of(arg), 0, name.n + 2), e);
    if (rc != 0) {
        return rc;
    }
    for (size_t i = 0; (o = cli_command_option(c, i)) != NULL; i++) {
        unsigned d = str_distance(name, str_of(o->name));
        if (d < best_distance) {
            best = o;
            best_distance = d;
        }
    }
    if (best != NULL) {
        return err_say(e, -EINVAL, "'agent %s' has no option '%s'; did you mean '--%s'?", c->name,
                       arg, best->name);
    }
    return err_say(e, -EINVAL, "'agent %s' has no option '%s'", c->name, arg);
}

static int give(struct walk *w, const struct cli_option *o, const char *value, struct err *e)
{
    if (!o->many && o->value != NULL && cli_args_has(w->a, o->name)) {
        return err_say(e, -EINVAL, "'--%s' is given twice", o->name);
    }
    if (w->a->given_len == CLI_GIVEN_MAX) {
        return err_say(e, -EINVAL, "too many options");
    }
    w->a->given[w->a->given_len++] = (struct cli_given){ .option = o, .value = value };
    return 0;
}

/* Takes the next argument as the value of the option o. */
static int give_next(struct walk *w, const struct cli_option *o, struct err *e)
{
    if (w->at + 1 >= w->argc) {
        return err_say(e, -EINVAL, "'--%s' needs a value: %s", o->name, o->value);
    }
    w->at++;
    return give(w, o, w->argv[w->at], e);
}

/* Parses a long option: "--name" or "--name=value". */
static int take_long(struct walk *w, const struct cli_command *c, const char *arg, struct err *e)
{
    struct str body = str_of(arg + 2);
    ptrdiff_t eq = str_find(body, '=');
    struct str name = eq >= 0 ? str_slice(body, 0, (size_t)eq) : body;
    const struct cli_option *o = find_long(c, name);
    if (o == NULL) {
        return unknown_option(c, arg, name, e);
    }
    if (o->value == NULL) {
        if (eq >= 0) {
            return err_say(e, -EINVAL, "'--%s' takes no value", o->name);
        }
        return give(w, o, NULL, e);
    }
    return eq >= 0 ? give(w, o, body.p + eq + 1, e) : give_next(w, o, e);
}

/* Parses short options: "-f", "-fq", "-n5", "-n 5". */
static int take_letters(struct walk *w, const struct cli_command *c, const char *arg, struct err *e)
{
    /* catches docker's -ti before it is read as "-t i" */
    int rc = docker_option(c, str_of(arg), e);
    for (const char *p = arg + 1; *p != '\0' && rc == 0; p++) {
        const struct cli_option *o = find_letter(c, *p);
        if (o == NULL) {
            rc = docker_option(c, (struct str){ (char[]){ '-', *p }, 2 }, e);
            return rc != 0 ? rc
                           : err_say(e, -EINVAL, "'agent %s' has no option '-%c'", c->name, *p);
        }
        if (o->value != NULL) {
            return p[1] != '\0' ? give(w, o, p + 1, e) : give_next(w, o, e);
        }
        rc = give(w, o, NULL, e);
    }
    return rc;
}

/* Is arg a setting ("--section.key=value") for a command that accepts settings? These count as
 * positional arguments. */
static bool is_setting(const struct cli_command *c, const char *arg)
{
    bool takes = c == &cli_commands[CLI_SERVE] || c == &cli_commands[CLI_INIT] ||
                 c == &cli_commands[CLI_JOIN] || c == &cli_commands[CLI_DOCTOR] ||
                 c == &cli_commands[CLI_CONFIG] || c == &cli_commands[CLI_BACKUP] ||
                 c == &cli_commands[CLI_RESTORE] || c == &cli_commands[CLI_DEV];
    if (!takes || strncmp(arg, "--", 2) != 0) {
        return false;
    }
    struct str body = str_of(arg + 2);
    ptrdiff_t eq = str_find(body, '=');
    ptrdiff_t dot = str_find(body, '.');
    return dot > 0 && (eq < 0 || dot < eq);
}

static int take_pos(struct walk *w, const char *arg, struct err *e)
{
    if (w->a->pos_len == CLI_POS_MAX) {
        return err_say(e, -EINVAL, "more than %d arguments", (int)CLI_POS_MAX);
    }
    size_t at = w->a->pos_len++;
    if (!is_setting(w->a->command, arg)) { /* insert it before any --section.key=value arguments */
        for (; at > 0 && is_setting(w->a->command, w->a->pos[at - 1]); at--) {
            w->a->pos[at] = w->a->pos[at - 1];
        }
    }
    w->a->pos[at] = arg;
    return 0;
}

static int check_count(const struct cli_args *a, struct err *e)
{
    const struct cli_command *c = a->command;
    size_t words = 0;
    for (size_t i = 0; i < a->pos_len; i++) {
        words += is_setting(c, a->pos[i]) ? 0 : 1;
    }
    if (a->rest_given && !c->rest) {
        return err_say(e, -EINVAL, "'agent %s' takes nothing after '--'", c->name);
    }
    if (words < c->args_min) {
        return err_say(e, -EINVAL, "missing argument: agent %s %s", c->name, c->usage);
    }
    if (words > c->args_max) {
        return err_say(e, -EINVAL, "unexpected argument '%s': agent %s%s%s", a->pos[c->args_max],
                       c->name, c->usage[0] != '\0' ? " " : "", c->usage);
    }
    return 0;
}

/* A pseudo-command for parsing the common options that come before the command's name, which is the
 * first argument that is not an option. */
static const struct cli_command global = { .name = "", .usage = "COMMAND", .groups = ~0U };

static int find_command(struct walk *w, struct err *e)
{
    for (; w->at < w->argc; w->at++) {
        const char *arg = w->argv[w->at];
        int rc = 0;
        if (strcmp(arg, "--version") == 0 || strcmp(arg, "-V") == 0) {
            w->a->command = &cli_commands[CLI_VERSION];
            w->a->word = arg;
            w->at++;
            return 0;
        }
        if (arg[0] != '-' || arg[1] == '\0') {
            w->a->word = arg;
            w->a->command = cli_command_find(str_of(arg));
            w->at++;
            return 0;
        }
        rc = arg[1] == '-' ? take_long(w, &global, arg, e) : take_letters(w, &global, arg, e);
        if (rc != 0) {
            return err_say(e, -EINVAL, "unknown option '%s'; see 'agent help'", arg);
        }
    }
    return 0;
}

static int unknown_command(const char *word, struct err *e)
{
    const struct cli_command *guess = cli_command_guess(str_of(word));
    const char *hint = docker_hint(str_of(word));
    if (hint != NULL && cli_command_synonym(str_of(word)) == NULL) {
        return err_say(e, -EINVAL, "there is no command '%s': %s", word, hint);
    }
    if (str_among(str_of(word), "delete rm remove")) {
        return err_say(e, -EINVAL,
                       "there is no command '%s'; 'agent jobs rm JOB' deletes a job, and 'agent "
                       "images rm IMAGE' an image",
                       word);
    }
    if (guess != NULL) {
        return err_say(e, -EINVAL, "there is no command '%s'; did you mean 'agent %s'?", word,
                       guess->name);
    }
    return err_say(e, -EINVAL, "there is no command '%s'; 'agent help' lists them", word);
}

/* Checks that the command accepts the options that came before its name. */
static int check_early(const struct cli_args *a, struct err *e)
{
    for (size_t i = 0; i < a->given_len; i++) {
        const char *name = a->given[i].option->name;
        if (find_long(a->command, str_of(name)) == NULL) {
            return err_say(e, -EINVAL, "'agent %s' has no option '--%s'", a->command->name, name);
        }
    }
    return 0;
}

/* Returns the start of arg that names an option of the command, such as "--delay" or "-m", or an
 * empty string. A word like "-threads" counts as another program's option, not as "-t hreads". */
static struct str match_option_name(const struct cli_command *c, const char *arg)
{
    const struct str name = { arg, strcspn(arg, "=") };

    if (name.n < 2 || arg[0] != '-') {
        return STR("");
    }
    if (arg[1] == '-') {
        return find_long(c, str_slice(name, 2, name.n)) != NULL ? name : STR("");
    }
    for (const char *p = arg + 1; *p != '\0'; p++) {
        const struct cli_option *o = find_letter(c, *p);
        if (o == NULL || (o->value != NULL && p[1] >= 'a' && p[1] <= 'z')) {
            return STR("");
        }
        if (o->value != NULL) {
            break;
        }
    }
    return str_slice(name, 0, 2);
}

static struct str find_passed_option(const struct cli_args *a, bool only_long)
{
    for (size_t i = 0; i < a->rest_len && strcmp(a->rest[i], "--") != 0; i++) {
        const struct str name = match_option_name(a->command, a->rest[i]);
        /* as in "agent debug RUN df -h" */
        const bool is_for_program =
            (only_long || a->command == &cli_commands[CLI_DEBUG]) && str_among(name, "-h --help");
        if (name.n > (only_long ? 2 : 0) && !is_for_program) {
            return name;
        }
    }
    return STR("");
}

int cli_args_parse(int argc, char **argv, struct cli_args *ret, struct err *e)
{
    memset(ret, 0, offsetof(struct cli_args, given));
    struct walk w = { .argc = argc, .argv = argv, .at = 1, .a = ret };
    int rc = find_command(&w, e);
    if (rc != 0) {
        return rc;
    }
    if (ret->command == NULL) {
        return ret->word == NULL ? 0 : unknown_command(ret->word, e);
    }
    rc = check_early(ret, e);
    for (; rc == 0 && w.at < argc; w.at++) {
        const char *arg = argv[w.at];
        if (strcmp(arg, "--") == 0) {
            ret->rest_given = true;
            ret->rest = &argv[w.at + 1];
            ret->rest_len = (size_t)(argc - w.at - 1);
            break;
        }
        if (ret->command->rest && ret->pos_len == ret->command->args_max && arg[0] != '-') {
            /* As with docker run, the first surplus argument begins the container's command. */
            ret->rest_given = true;
            ret->rest = &argv[w.at];
            ret->rest_len = (size_t)(argc - w.at);
            ret->passed_option = find_passed_option(ret, false);
            ret->passed_long_option = find_passed_option(ret, true);
            break;
        }
        if (arg[0] != '-' || arg[1] == '\0' || is_setting(ret->command, arg)) {
            rc = take_pos(&w, arg, e);
        } else if (arg[1] == '-') {
            rc = take_long(&w, ret->command, arg, e);
        } else {
            rc = take_letters(&w, ret->command, arg, e);
        }
    }
    if (rc == 0 && !cli_args_has(ret, "help")) {
        rc = check_count(ret, e);
    }
    return rc;
}

bool cli_args_has(const struct cli_args *a, const char *option)
{
    for (size_t i = 0; i < a->given_len; i++) {
        if (strcmp(a->given[i].option->name, option) == 0) {
            return true;
        }
    }
    return false;
}

const char *cli_args_value(const struct cli_args *a, const char *option)
{
    for (size_t i = a->given_len; i > 0; i--) {
        if (strcmp(a->given[i - 1].option->name, option) == 0) {
            return a->given[i - 1].value;
        }
    }
    return NULL;
}

const char *cli_args_next(const struct cli_args *a, const char *option, size_t *i)
{
    while (*i < a->given_len) {
        const struct cli_given *g = &a->given[(*i)++];
        if (strcmp(g->option->name, option) == 0) {
            return g->value;
        }
    }
    return NULL;
}
