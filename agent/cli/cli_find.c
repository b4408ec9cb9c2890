/* Looks up commands and options by name, and suggests a command for a typo or another tool's word.
 */
#include <string.h>

#include "agent/cli/cli_internal.h"
#include "common/insist.h"

const struct cli_command *cli_command_find(struct str name)
{
    for (size_t i = 0; i < CLI_COMMANDS; i++) {
        if (str_eqs(name, cli_commands[i].name)) {
            return &cli_commands[i];
        }
    }
    return NULL;
}

/* Command names that users know from other tools. */
static const struct {
    const char *word;
    enum cli_id id;
} synonyms[] = {
    { "run", CLI_SUBMIT },      { "dispatch", CLI_SUBMIT },  { "start", CLI_SUBMIT },
    { "ps", CLI_RUNS },         { "tasks", CLI_RUNS },       { "list", CLI_RUNS },
    { "ls", CLI_RUNS },         { "log", CLI_LOGS },         { "kill", CLI_CANCEL },
    { "stop", CLI_CANCEL },     { "peers", CLI_MEMBERS },    { "info", CLI_STATUS },
    { "show", CLI_INSPECT },    { "describe", CLI_INSPECT }, { "create", CLI_APPLY },
    { "image", CLI_IMAGES },    { "load", CLI_PUSH },        { "daemon", CLI_SERVE },
    { "server", CLI_SERVE },    { "result", CLI_OUTPUT },    { "get", CLI_INSPECT },
    { "logout", CLI_CONTEXT },  { "auth", CLI_TOKEN },       { "tokens", CLI_TOKEN },
    { "cert", CLI_CA },         { "certs", CLI_CA },         { "tls", CLI_CA },
    { "keys", CLI_KEY },        { "why", CLI_EXPLAIN },      { "stats", CLI_TOP },
    { "restart", CLI_RETRY },   { "cordon", CLI_DRAIN },     { "uncordon", CLI_DRAIN },
    { "rm", CLI_JOBS },         { "delete", CLI_JOBS },      { "caches", CLI_CACHE },
    { "artifacts", CLI_FILES }, { "worker", CLI_WORKERS },   { "deploy", CLI_APPLY },
    { "undo", CLI_ROLLBACK },   { "revert", CLI_ROLLBACK },  { "diff", CLI_REVISIONS },
    { "edit", CLI_APPLY },      { "new", CLI_APPLY },
};

const struct cli_command *cli_command_synonym(struct str name)
{
    for (size_t i = 0; i < ARRAY_LEN(synonyms); i++) {
        if (str_eqs(name, synonyms[i].word)) {
            return &cli_commands[synonyms[i].id];
        }
    }
    return NULL;
}

const struct cli_command *cli_command_guess(struct str name)
{
    const struct cli_command *best = cli_command_synonym(name);

    if (best != NULL) {
        return best;
    }
    unsigned best_distance = name.n <= 4 ? 2 : 3; /* two typos make a short word any other */
    for (size_t i = 0; i < CLI_COMMANDS; i++) {
        struct str known = str_of(cli_commands[i].name);
        unsigned d = str_distance(name, known);
        /* A prefix counts as one typo, so that "sub" suggests submit. */
        if (name.n >= 2 && name.n < known.n && memcmp(name.p, known.p, name.n) == 0) {
            d = 1;
        }
        if (d < best_distance && d < known.n) {
            best = &cli_commands[i];
            best_distance = d;
        }
    }
    return best;
}

const struct cli_option *cli_command_option(const struct cli_command *c, size_t i)
{
    if (i < c->options_len) {
        return &c->options[i];
    }
    i -= c->options_len;
    for (size_t j = 0; j < cli_common_options_len; j++) {
        unsigned group = cli_common_groups[j];
        if (group != 0 && (c->groups & group) == 0) {
            continue;
        }
        if (i-- == 0) {
            return &cli_common_options[j];
        }
    }
    return NULL;
}
