/* The dispatcher: parses the command line and runs the command. */
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "agent/cli/cli_schema.h"
#include "agent/cli/sys_cli.h"
#include "common/digest.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/version.h"

static int cmd_completion(struct cli_ctx *ctx)
{
    const char *shell = ctx->args.pos[0];
    if (cli_completion(str_of(shell), &ctx->out) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "no completion for '%s'; bash, zsh and fish are known",
                        shell);
    }
    return cli_print(ctx, CLI_EXIT_OK);
}

static void dependency_json(void *arg, const char *name, const char *version)
{
    json_kv_cstr(arg, name, version);
}

static void dependency_line(void *arg, const char *name, const char *version)
{
    (void)buf_addf(arg, "%-12s %s\n", name, version);
}

static int cmd_version(struct cli_ctx *ctx)
{
    if (ctx->view.format == CLI_FORMAT_JSON) {
        struct json_w w;
        json_w_init(&w, &ctx->out, true);
        json_w_obj(&w);
        json_kv_cstr(&w, "version", version_number);
        json_kv_cstr(&w, "revision", version_revision);
        if (cli_args_has(&ctx->args, "deps")) {
            json_kv_obj(&w, "dependencies");
            cli_dependencies(dependency_json, &w);
            json_w_end(&w);
        }
        json_w_end(&w);
        (void)buf_addc(&ctx->out, '\n');
    } else {
        (void)buf_addf(&ctx->out, "agent %s (%s)\n", version_number, version_revision);
        if (cli_args_has(&ctx->args, "deps")) {
            cli_dependencies(dependency_line, &ctx->out);
        }
    }
    return cli_print(ctx, CLI_EXIT_OK);
}

static int cmd_help(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    if (cli_args_has(a, "man")) {
        cli_man(&ctx->out);
    } else if (cli_args_has(a, "man-conf")) {
        cli_man_conf(&ctx->out);
    } else if (cli_args_has(a, "job-schema")) {
        struct err e = { .code = 0 };
        if (cli_schema_write(&ctx->out, &e) != 0) {
            return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
        }
    } else if (a->pos_len == 0) {
        cli_help_all(&ctx->out);
    } else {
        struct str name = str_of(a->pos[0]);
        const struct cli_command *c = cli_command_find(name);
        if (c == NULL) {
            const struct cli_command *guess = cli_command_guess(name);
            return cli_fail(CLI_EXIT_USAGE, "there is no command '%s'%s%s%s", a->pos[0],
                            guess != NULL ? "; did you mean '" : "",
                            guess != NULL ? guess->name : "", guess != NULL ? "'?" : "");
        }
        cli_help_command(c, &ctx->out);
    }
    return cli_print(ctx, CLI_EXIT_OK);
}

/* main.c runs the daemon; this handler only prints the command's help. */
static int cmd_serve(struct cli_ctx *ctx)
{
    cli_help_command(ctx->args.command, &ctx->out);
    return cli_print(ctx, CLI_EXIT_OK);
}

static int (*const handlers[CLI_COMMANDS])(struct cli_ctx *) = {
    [CLI_SERVE] = cmd_serve,
    [CLI_DEV] = cmd_serve,
    [CLI_STATUS] = cli_cmd_status,
    [CLI_SUBMIT] = cli_cmd_submit,
    [CLI_JOBS] = cli_cmd_jobs,
    [CLI_RUNS] = cli_cmd_runs,
    [CLI_LOGS] = cli_cmd_logs,
    [CLI_OUTPUT] = cli_cmd_output,
    [CLI_INSPECT] = cli_cmd_inspect,
    [CLI_WAIT] = cli_cmd_wait,
    [CLI_CANCEL] = cli_cmd_cancel,
    [CLI_RETRY] = cli_cmd_retry,
    [CLI_DEBUG] = cli_cmd_debug,
    [CLI_BATCHES] = cli_cmd_batches,
    [CLI_HISTORY] = cli_cmd_history,
    [CLI_FAILED] = cli_cmd_failed,
    [CLI_APPLY] = cli_cmd_apply,
    [CLI_PUSH] = cli_cmd_push,
    [CLI_IMAGES] = cli_cmd_images,
    [CLI_NODES] = cli_cmd_nodes,
    [CLI_DOCTOR] = cli_cmd_doctor,
    [CLI_CONFIG] = cli_cmd_config,
    [CLI_COMPLETION] = cmd_completion,
    [CLI_VERSION] = cmd_version,
    [CLI_HELP] = cmd_help,
    [CLI_TOKEN] = cli_cmd_token,
    [CLI_MEMBERS] = cli_cmd_members,
    [CLI_DRAIN] = cli_cmd_drain,
    [CLI_LEAVE] = cli_cmd_leave,
    [CLI_TABLE] = cli_cmd_table,
    [CLI_TRIGGER] = cli_cmd_trigger,
    [CLI_SCHEDULE] = cli_cmd_schedule,
    [CLI_HOOK] = cli_cmd_hook,
    [CLI_SECRET] = cli_cmd_secret,
    [CLI_CALLBACK] = cli_cmd_callback,
    [CLI_ACKNOWLEDGE] = cli_cmd_acknowledge,
    [CLI_NOTIFY] = cli_cmd_notify,
    [CLI_AUDIT] = cli_cmd_audit,
    [CLI_EVENTS] = cli_cmd_events,
    [CLI_CA] = cli_cmd_ca,
    [CLI_KEYGEN] = cli_cmd_keygen,
    [CLI_EXPLAIN] = cli_cmd_explain,
    [CLI_BACKUP] = cli_cmd_backup,
    [CLI_RESTORE] = cli_cmd_restore,
    [CLI_ADVISE] = cli_cmd_advise,
    [CLI_PROFILE] = cli_cmd_profile,
    [CLI_TOP] = cli_cmd_top,
    [CLI_PAUSE] = cli_cmd_pause,
    [CLI_RESUME] = cli_cmd_resume,
    [CLI_PAYLOAD] = cli_cmd_payload,
    [CLI_FILES] = cli_cmd_files,
    [CLI_CACHE] = cli_cmd_cache,
    [CLI_WORKERS] = cli_cmd_workers,
    [CLI_LOGIN] = cli_cmd_login,
    [CLI_CONTEXT] = cli_cmd_context,
    [CLI_QUOTA] = cli_cmd_quota,
    [CLI_SCALE] = cli_cmd_scale,
    [CLI_IRON] = cli_cmd_iron,
    [CLI_INIT] = cli_cmd_init,
    [CLI_JOIN] = cli_cmd_join,
    [CLI_KEY] = cli_cmd_key,
    [CLI_REVISIONS] = cli_cmd_revisions,
    [CLI_ROLLBACK] = cli_cmd_rollback,
};

static int prepare(struct cli_ctx *ctx, struct err *e)
{
    const struct cli_args *a = &ctx->args;
    struct winsize size = { .ws_col = 0 };
    (void)ioctl(STDOUT_FILENO, TIOCGWINSZ, &size); /* leaves 0 if stdout is not a terminal */
    ctx->tty_err = cli_is_tty(STDERR_FILENO);
    ctx->view = (struct cli_view){
        .out = &ctx->out,
        .heads = !cli_args_has(a, "no-headers"),
        .colour = cli_can_redraw(STDOUT_FILENO) && cli_variable("NO_COLOR") == NULL,
        .width = size.ws_col,
        .now_us = sys_wall_us(),
    };
    int rc = cli_format_parse(cli_args_value(a, "output"), &ctx->view.format, &ctx->yaml, e);
    if (rc == 0 && cli_args_has(a, "quiet")) {
        ctx->view.format = CLI_FORMAT_QUIET;
        ctx->yaml = false;
    }
    /* backup and restore connect later, and only for a backup of the cluster. */
    const bool later =
        a->command == &cli_commands[CLI_BACKUP] || a->command == &cli_commands[CLI_RESTORE];
    if (rc == 0 && (a->command->groups & CLI_HAS_NODE) != 0 && !later) {
        rc = cli_use_node(ctx, e);
    }
    return rc;
}

int cli_refuse_passed_option(const struct cli_args *a, struct str option)
{
    return cli_fail(
        CLI_EXIT_USAGE,
        "'%.*s' would go to the run's program, not to 'agent %s': put the option before "
        "the program's arguments, or put '--' before those to pass it on",
        STR_ARG(option), a->command->name);
}

static int run(struct cli_ctx *ctx, int argc, char **argv)
{
    struct err e = { .code = 0 };
    int rc = cli_args_parse(argc, argv, &ctx->args, &e);
    const struct cli_command *c = ctx->args.command;
    if (rc != 0) {
        return cli_fail(CLI_EXIT_USAGE, "%s", e.text);
    }
    if (c == NULL || cli_args_has(&ctx->args, "help")) {
        if (c != NULL) {
            cli_help_command(c, &ctx->out);
            return cli_print(ctx, CLI_EXIT_OK);
        }
        cli_help_all(&ctx->out);
        if (cli_args_has(&ctx->args, "help")) {
            return cli_print(ctx, CLI_EXIT_OK);
        }
        (void)cli_write(STDERR_FILENO, buf_cstr(&ctx->out), ctx->out.len);
        return CLI_EXIT_USAGE;
    }
    rc = prepare(ctx, &e);
    if (rc != 0) {
        return cli_fail(CLI_EXIT_USAGE, "%s", e.text);
    }
    return handlers[c - cli_commands](ctx);
}

int cli_main(int argc, char **argv, cli_files_fn *files, cli_scan_fn *scan)
{
    struct cli_ctx *ctx = mem_zalloc(sizeof(*ctx));
    buf_init(&ctx->out, CLI_TABLE_MAX);
    ctx->files = files;
    ctx->scan = scan;
    int code = run(ctx, argc, argv);
    buf_release(&ctx->out);
    ctx->http = cli_http_free(ctx->http);
    mem_wipe(ctx->token, sizeof(ctx->token));
    mem_wipe(&ctx->access, sizeof(ctx->access));
    (void)tls_context_unref(ctx->tls);
    mem_free(ctx);
    return code;
}

int cli_is_serve(int argc, char **argv)
{
    if (argc < 2 || !str_among(str_of(argv[1]), "serve dev")) {
        return 0;
    }
    for (int i = 2; i < argc; i++) {
        if (strcmp(argv[i], "--help") == 0 || strcmp(argv[i], "-h") == 0) {
            return 0;
        }
    }
    return 1;
}

static int check_dev_settings(const struct cli_args *a, struct err *e)
{
    for (size_t i = 0; i < a->pos_len; i++) {
        struct str rest = str_of(a->pos[i] + strlen("--"));
        struct str section;
        if (!str_split(&rest, '.', &section) || !str_among(section, CLI_DEV_SECTIONS)) {
            return err_say(e, -EINVAL,
                           "'agent dev' takes no settings of '%.*s', only of: " CLI_DEV_SECTIONS,
                           STR_ARG(section));
        }
    }
    return 0;
}

int cli_serve_parse(int argc, char **argv, struct cli_serve *ret)
{
    struct cli_args *a = mem_zalloc(sizeof(*a));
    const char **overrides = mem_calloc((size_t)argc, sizeof(*overrides));
    const bool is_dev = strcmp(argv[1], "dev") == 0;
    int code = 0;
    struct err e = { .code = 0 };
    if (cli_args_parse(argc, argv, a, &e) != 0 || (is_dev && check_dev_settings(a, &e) != 0)) {
        code = cli_fail(CLI_EXIT_USAGE, "%s", e.text);
    } else {
        for (size_t i = 0; i < a->pos_len; i++) {
            overrides[i] = a->pos[i];
        }
        *ret = (struct cli_serve){ .is_dev = is_dev,
                                   .config = is_dev ? NULL : cli_settings_find_for_serve(a),
                                   .overrides = overrides,
                                   .overrides_len = a->pos_len };
        overrides = NULL;
    }
    mem_free(a);
    mem_free(overrides);
    return code;
}
