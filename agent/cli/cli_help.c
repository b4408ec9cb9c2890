/* Help from the command table. */
#include "agent/cli/cli_internal.h"
#include "common/insist.h"

enum { WIDTH = 92, OPTION_COLUMN = 28 };

/* The order of commands in the help overview, grouped by purpose. */
static const struct {
    const char *title; /* the heading of a new group; NULL: the previous group continues */
    enum cli_id id;
} order[] = {
    { "Most used", CLI_DEV },
    { NULL, CLI_SERVE },
    { NULL, CLI_APPLY },
    { NULL, CLI_SUBMIT },
    { NULL, CLI_JOBS },
    { NULL, CLI_RUNS },
    { NULL, CLI_LOGS },
    { NULL, CLI_OUTPUT },
    { NULL, CLI_INSPECT },
    { NULL, CLI_CANCEL },
    { NULL, CLI_RETRY },
    { NULL, CLI_STATUS },
    { "More on jobs and their runs", CLI_REVISIONS },
    { NULL, CLI_ROLLBACK },
    { NULL, CLI_FILES },
    { NULL, CLI_PAYLOAD },
    { NULL, CLI_WAIT },
    { NULL, CLI_DEBUG },
    { NULL, CLI_BATCHES },
    { NULL, CLI_WORKERS },
    { NULL, CLI_FAILED },
    { NULL, CLI_PAUSE },
    { NULL, CLI_RESUME },
    { NULL, CLI_CACHE },
    { "Images", CLI_PUSH },
    { NULL, CLI_IMAGES },
    { "Triggers and notifications", CLI_TRIGGER },
    { NULL, CLI_SCHEDULE },
    { NULL, CLI_HOOK },
    { NULL, CLI_SECRET },
    { NULL, CLI_CALLBACK },
    { NULL, CLI_NOTIFY },
    { NULL, CLI_EVENTS },
    { "Monitoring and placement", CLI_ACKNOWLEDGE },
    { NULL, CLI_TOP },
    { NULL, CLI_HISTORY },
    { NULL, CLI_PROFILE },
    { NULL, CLI_EXPLAIN },
    { NULL, CLI_ADVISE },
    { "Nodes", CLI_INIT },
    { NULL, CLI_JOIN },
    { NULL, CLI_DOCTOR },
    { NULL, CLI_CONFIG },
    { NULL, CLI_NODES },
    { NULL, CLI_MEMBERS },
    { NULL, CLI_DRAIN },
    { NULL, CLI_LEAVE },
    { NULL, CLI_SCALE },
    { NULL, CLI_TABLE },
    { NULL, CLI_BACKUP },
    { NULL, CLI_RESTORE },
    { "Access control", CLI_LOGIN },
    { NULL, CLI_CONTEXT },
    { NULL, CLI_IRON },
    { NULL, CLI_TOKEN },
    { NULL, CLI_QUOTA },
    { NULL, CLI_KEY },
    { NULL, CLI_AUDIT },
    { NULL, CLI_CA },
    { NULL, CLI_KEYGEN },
    { "This program", CLI_COMPLETION },
    { NULL, CLI_VERSION },
    { NULL, CLI_HELP },
};
_Static_assert(ARRAY_LEN(order) == CLI_COMMANDS, "every command has its place");

void cli_help_all(struct buf *out)
{
    (void)buf_adds(out, "agent - container jobs that find the right processor by themselves\n\n"
                        "Usage: agent COMMAND [options] [arguments]\n");
    for (size_t i = 0; i < ARRAY_LEN(order); i++) {
        const struct cli_command *c = &cli_commands[order[i].id];
        if (order[i].title != NULL) {
            (void)buf_addf(out, "\n%s:\n", order[i].title);
        }
        (void)buf_addf(out, "  %-12s %s\n", c->name, c->summary);
    }
    (void)buf_adds(out, "\n'agent COMMAND --help' describes a command, with examples.\n"
                        "AGENT_ADDR names the node to talk to (default 127.0.0.1:7575); NO_COLOR "
                        "switches colours off.\n");
}

/* Appends an option's help: "  -f, --follow           text". */
static void add_option(struct buf *out, const struct cli_option *o)
{
    size_t start = out->len;
    if (o->letter != 0) {
        (void)buf_addf(out, "  -%c, --%s", o->letter, o->name);
    } else {
        (void)buf_addf(out, "      --%s", o->name);
    }
    if (o->value != NULL) {
        (void)buf_addf(out, " %s", o->value);
    }
    size_t used = out->len - start;
    if (used + 2 > OPTION_COLUMN) {
        (void)buf_addc(out, '\n');
        used = 0;
    }
    AUTO_BUF struct buf text = BUF_INIT(4096);
    cli_text_wrap(&text, o->help, OPTION_COLUMN, WIDTH);
    struct str wrapped = buf_str(&text);
    (void)buf_addstr(out, str_slice(wrapped, used, wrapped.n));
}

void cli_help_command(const struct cli_command *c, struct buf *out)
{
    (void)buf_addf(out, "agent %s - %s\n\nUsage: agent %s%s%s\n\n", c->name, c->summary, c->name,
                   c->usage[0] != '\0' ? " " : "", c->usage);
    cli_text_wrap(out, c->text, 0, WIDTH);
    (void)buf_adds(out, "\nOptions:\n");
    const struct cli_option *o;
    for (size_t i = 0; (o = cli_command_option(c, i)) != NULL; i++) {
        add_option(out, o);
    }
    (void)buf_addf(out, "\nExample%s:\n", c->examples_len > 1 ? "s" : "");
    for (size_t i = 0; i < c->examples_len; i++) {
        (void)buf_addf(out, "  # %s\n  %s\n", c->examples[i].text, c->examples[i].line);
    }
}
