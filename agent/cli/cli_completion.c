/* Completion scripts for bash, zsh and fish, from the command table. */
#include <errno.h>
#include <string.h>

#include "agent/cli/cli_internal.h"
#include "common/insist.h"

static void command_names(struct buf *out)
{
    for (size_t i = 0; i < CLI_COMMANDS; i++) {
        (void)buf_addf(out, "%s%s", i == 0 ? "" : " ", cli_commands[i].name);
    }
}

static void option_names(struct buf *out, const struct cli_command *c)
{
    const struct cli_option *o;
    for (size_t i = 0; (o = cli_command_option(c, i)) != NULL; i++) {
        (void)buf_addf(out, "%s--%s", i == 0 ? "" : " ", o->name);
        if (o->letter != 0) {
            (void)buf_addf(out, " -%c", o->letter);
        }
    }
}

/* The completions for options' values. `value` is the placeholder that help shows
 * (cli_option.value), and `words` are the fixed choices. */
static const struct {
    const char *value;
    const char *words;
    const char *ask; /* if words is NULL: the agent command that prints the choices */
} values[] = {
    { "FORMAT", "table json yaml name", NULL },
    { "WHEN", "auto always never", NULL },
    { "MODE", "none nat host", NULL },
    { "STATE,...", "queued placed preparing running succeeded failed timed_out cancelled lost",
      NULL },
    { "STATE", "waiting delivered gone failed off", NULL },
    { "queued", "queued", NULL },
    { "SCOPE,...", "read call submit apply push secrets admin join", NULL },
    { "TYPE", "capability load image job token secret schedule pause profile", NULL },
    { "JOB", NULL, "jobs -q" },
    { "CONTEXT", NULL, "context -q" },
};

static bool is_file(const struct cli_option *o)
{
    return o->value != NULL && strcmp(o->value, "FILE") == 0;
}

/* Appends the completions for the option's value: fixed words, or a command that prints them,
 * between `open` and `close`, the shell's command substitution such as "$(" and ")". Returns false
 * if there are none. */
static bool value_words(struct buf *out, const struct cli_option *o, const char *open,
                        const char *close)
{
    for (size_t i = 0; o->value != NULL && i < ARRAY_LEN(values); i++) {
        if (strcmp(o->value, values[i].value) != 0) {
            continue;
        }
        if (values[i].words != NULL) {
            (void)buf_adds(out, values[i].words);
        } else {
            (void)buf_addf(out, "%sagent %s 2>/dev/null%s", open, values[i].ask, close);
        }
        return true;
    }
    return false;
}

/* Returns the agent command that lists completions for c's arguments, or NULL if there is none. */
static const char *word_ask(const struct cli_command *c)
{
    return c->words == CLI_WORD_JOB    ? "jobs -q"
           : c->words == CLI_WORD_RUN  ? "runs -q -n 50"
           : c->words == CLI_WORD_NODE ? "nodes -q"
                                       : NULL;
}

/* Appends the completions for c's arguments: its fixed words, and a command that lists more. */
static void word_source(struct buf *out, const struct cli_command *c, const char *open,
                        const char *close)
{
    if (c == &cli_commands[CLI_HELP]) {
        command_names(out);
        return;
    }
    (void)buf_adds(out, c->list != NULL ? c->list : "");
    if (word_ask(c) != NULL) {
        (void)buf_addf(out, " %sagent %s 2>/dev/null%s", open, word_ask(c), close);
    }
}

/* Appends a case pattern for the option, such as "-j|--job". */
static void bash_option(struct buf *out, const struct cli_option *o)
{
    if (o->letter != 0) {
        (void)buf_addf(out, "-%c|", o->letter);
    }
    (void)buf_addf(out, "--%s", o->name);
}

/* Appends the case branches that complete option values. Most values have no completions. */
static void bash_values(struct buf *out, const struct cli_command *c)
{
    AUTO_BUF struct buf others = BUF_INIT(4096);
    const struct cli_option *o;
    for (size_t i = 0; (o = cli_command_option(c, i)) != NULL; i++) {
        AUTO_BUF struct buf words = BUF_INIT(1024);
        if (value_words(&words, o, "$(", ")") || is_file(o)) {
            (void)buf_adds(out, "        ");
            bash_option(out, o);
            (void)buf_addf(out, ") words=\"%s\"%s ;;\n", buf_cstr(&words),
                           is_file(o) ? " files=1" : "");
        } else if (o->value != NULL) {
            (void)buf_adds(&others, others.len > 0 ? "|" : "");
            bash_option(&others, o);
        }
    }
    if (others.len > 0) {
        (void)buf_addf(out, "        %s) ;;\n", buf_cstr(&others));
    }
}

static void bash_command(struct buf *out, const struct cli_command *c)
{
    (void)buf_addf(out, "    %s) opts='", c->name);
    option_names(out, c);
    (void)buf_adds(out, "'\n        case $prev in\n");
    bash_values(out, c);
    (void)buf_adds(out, "        *) [[ $cur == -* ]] || words=\"");
    word_source(out, c, "$(", ")");
    (void)buf_addf(out, "\"%s\n", c->words == CLI_WORD_FILE ? " files=1" : "");
    if (c->then != NULL) {
        (void)buf_addf(out,
                       "            [[ -z $first || $cur == -* ]] || "
                       "words=\"$(agent %s 2>/dev/null)\"\n",
                       c->then);
    }
    (void)buf_adds(out, "            ;;\n        esac ;;\n");
}

static void bash(struct buf *out)
{
    (void)buf_adds(out, "# bash completion for agent, made by 'agent completion bash'\n"
                        "_agent() {\n"
                        "    local cur=${COMP_WORDS[COMP_CWORD]} prev=${COMP_WORDS[COMP_CWORD-1]}\n"
                        "    local cmd= first= i opts= words= files=\n"
                        "    # ':' and '=' are words of their own, as bash divides a line\n"
                        "    if [[ $cur == = ]]; then\n"
                        "        cur=\n"
                        "    elif [[ $prev == = ]]; then\n"
                        "        prev=${COMP_WORDS[COMP_CWORD-2]}\n"
                        "    fi\n"
                        "    for ((i = 1; i < COMP_CWORD; i++)); do\n"
                        "        case ${COMP_WORDS[i]} in\n"
                        "        --node|--tls-ca|--token-file|-o|--output)\n"
                        "            i=$((i + 1))\n"
                        "            [[ ${COMP_WORDS[i]} != = ]] || i=$((i + 1)) ;;\n"
                        "        :) i=$((i + 1)) ;;\n"
                        "        -*) ;;\n"
                        "        *) if [[ -z $cmd ]]; then cmd=${COMP_WORDS[i]};"
                        " else first=${COMP_WORDS[i]}; break; fi ;;\n"
                        "        esac\n"
                        "    done\n"
                        "    COMPREPLY=()\n"
                        "    case $cmd in\n"
                        "    '') words='");
    command_names(out);
    (void)buf_adds(out, "' opts='--help --version --node' ;;\n");
    for (size_t i = 0; i < CLI_COMMANDS; i++) {
        bash_command(out, &cli_commands[i]);
    }
    (void)buf_adds(out, "    esac\n"
                        "    if [[ $cur == -* ]]; then\n"
                        "        words=$opts files=\n"
                        "    fi\n"
                        "    COMPREPLY=($(compgen -W \"$words\" -- \"$cur\"))\n"
                        "    if [[ -n $files ]]; then\n"
                        "        COMPREPLY+=($(compgen -f -- \"$cur\"))\n"
                        "    fi\n"
                        "}\n"
                        "complete -o filenames -F _agent agent\n");
}

/* Appends text with '[', ']' and ':' escaped, because they are syntax to zsh's _arguments. */
static void zsh_text(struct buf *out, const char *text)
{
    for (const char *p = text; *p != '\0'; p++) {
        if (*p == '[' || *p == ']' || *p == ':') {
            (void)buf_addc(out, '\\');
        }
        if (*p == '\'') {
            (void)buf_adds(out, "'\\''");
        } else {
            (void)buf_addc(out, *p);
        }
    }
}

static void zsh_option(struct buf *out, const struct cli_option *o)
{
    AUTO_BUF struct buf words = BUF_INIT(1024);
    bool known = value_words(&words, o, "$(", ")") && buf_str(&words).p[0] != '$';
    for (int form = o->letter != 0 ? 0 : 1; form < 2; form++) {
        (void)buf_adds(out, " \\\n            '");
        if (o->many) {
            (void)buf_addc(out, '*');
        }
        if (form == 0) {
            (void)buf_addf(out, "-%c[", o->letter);
        } else {
            (void)buf_addf(out, "--%s%s[", o->name, o->value != NULL ? "=" : "");
        }
        zsh_text(out, o->help);
        (void)buf_addc(out, ']');
        if (o->value != NULL) {
            (void)buf_addc(out, ':');
            zsh_text(out, o->value);
            if (known) {
                (void)buf_addf(out, ":(%s)", buf_cstr(&words));
            } else {
                (void)buf_adds(out, is_file(o) ? ":_files" : ":");
            }
        }
        (void)buf_addc(out, '\'');
    }
}

static void zsh(struct buf *out)
{
    (void)buf_adds(out,
                   "#compdef agent\n# zsh completion for agent, made by 'agent completion zsh'\n"
                   "_agent() {\n"
                   "    local -a commands\n    commands=(\n");
    for (size_t i = 0; i < CLI_COMMANDS; i++) {
        (void)buf_addf(out, "        '%s:", cli_commands[i].name);
        zsh_text(out, cli_commands[i].summary);
        (void)buf_adds(out, "'\n");
    }
    (void)buf_adds(out, "    )\n"
                        "    if (( CURRENT == 2 )); then\n"
                        "        _describe command commands\n        return\n    fi\n"
                        "    local cmd=$words[2]\n"
                        "    shift words\n    (( CURRENT-- ))\n"
                        "    case $cmd in\n");
    for (size_t i = 0; i < CLI_COMMANDS; i++) {
        const struct cli_command *c = &cli_commands[i];
        (void)buf_addf(out, "    %s)\n        _arguments", c->name);
        const struct cli_option *o;
        for (size_t j = 0; (o = cli_command_option(c, j)) != NULL; j++) {
            zsh_option(out, o);
        }
        if (c->words == CLI_WORD_FILE) {
            (void)buf_adds(out, " \\\n            '*:file:_files'");
        } else if (c->words != CLI_NO_WORDS) {
            (void)buf_adds(out, " \\\n            \"*:word:(");
            word_source(out, c, "$(", ")");
            (void)buf_adds(out, ")\"");
        }
        (void)buf_adds(out, " ;;\n");
    }
    (void)buf_adds(out, "    esac\n}\n"
                        "if [ \"$funcstack[1]\" = _agent ]; then _agent \"$@\"; "
                        "else compdef _agent agent; fi\n");
}

static void fish(struct buf *out)
{
    (void)buf_adds(out, "# fish completion for agent, made by 'agent completion fish'\n"
                        "complete -c agent -f\n");
    for (size_t i = 0; i < CLI_COMMANDS; i++) {
        (void)buf_addf(out, "complete -c agent -n __fish_use_subcommand -a %s -d ",
                       cli_commands[i].name);
        cli_text_quoted(out, str_of(cli_commands[i].summary));
        (void)buf_addc(out, '\n');
    }
    for (size_t i = 0; i < CLI_COMMANDS; i++) {
        const struct cli_command *c = &cli_commands[i];
        const struct cli_option *o;
        for (size_t j = 0; (o = cli_command_option(c, j)) != NULL; j++) {
            AUTO_BUF struct buf known = BUF_INIT(1024);
            (void)buf_addf(out, "complete -c agent -n '__fish_seen_subcommand_from %s' -l %s",
                           c->name, o->name);
            if (o->letter != 0) {
                (void)buf_addf(out, " -s %c", o->letter);
            }
            (void)buf_adds(out, o->value == NULL ? "" : is_file(o) ? " -r -F" : " -x");
            if (value_words(&known, o, "(", ")")) {
                (void)buf_adds(out, " -a ");
                cli_text_quoted(out, str_of(buf_cstr(&known)));
            }
            (void)buf_adds(out, " -d ");
            cli_text_quoted(out, str_of(o->help));
            (void)buf_addc(out, '\n');
        }
        (void)buf_addf(out, "complete -c agent -n '__fish_seen_subcommand_from %s' ", c->name);
        if (c->words == CLI_WORD_FILE) {
            (void)buf_adds(out, "-F\n");
            continue;
        }
        AUTO_BUF struct buf words = BUF_INIT(4096);
        word_source(&words, c, "(", ")");
        (void)buf_adds(out, "-a ");
        cli_text_quoted(out, str_of(buf_cstr(&words)));
        (void)buf_addc(out, '\n');
    }
}

int cli_completion(struct str shell, struct buf *out)
{
    if (str_eqs(shell, "bash")) {
        bash(out);
    } else if (str_eqs(shell, "zsh")) {
        zsh(out);
    } else if (str_eqs(shell, "fish")) {
        fish(out);
    } else {
        return -EINVAL;
    }
    return buf_error(out);
}
