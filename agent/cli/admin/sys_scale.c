/* `agent scale`: shows and changes the pools, and runs the operator's program for their orders. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"

enum {
    PAUSE_MS = 2000,
    ANSWER_MS = 30 * 1000,
    PROGRAM_MS = 2 * 60 * 1000,
    GRACE_MS = 2000, /* between SIGTERM and SIGKILL */
    POLL_MS = 20,
    REPORTS_MAX = 64 * 1024,
};

struct scaler {
    struct cli_ctx *ctx;
    const char *program;
    uint64_t program_ms;
    int signals;
    bool has_failed; /* repeating cannot help */
    /* The lines of the previous pass and of this pass. A line is printed when it first appears. */
    struct buf reported, reports;
};

static bool await_signal(const struct scaler *s, int ms)
{
    struct pollfd p = { .fd = s->signals, .events = POLLIN };

    return poll(&p, 1, ms) > 0;
}

static void report_once(struct scaler *s, const char *subject, struct str text)
{
    AUTO_BUF struct buf line = BUF_INIT(4096);

    cli_text_safef(&line, "%s: ", subject);
    cli_text_safe(&line, text);
    if (strstr(buf_cstr(&s->reported), buf_cstr(&line)) == NULL) {
        (void)cli_fail(0, "%s", buf_cstr(&line));
    }
    (void)buf_addf(&s->reports, "%s\n", buf_cstr(&line));
}

/* ---- the operator's program ---- */

/* Starts the program in a process group of its own, so that its children can be ended with it. */
static int spawn_program(const char *program, char *pool, char *machines, pid_t *ret)
{
    char path[PATH_MAX];
    char *const argv[] = { path, pool, machines, NULL };
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    sigset_t none;
    sigset_t all;

    (void)snprintf(path, sizeof path, "%s", program);
    (void)sigemptyset(&none);
    (void)sigfillset(&all);
    (void)posix_spawn_file_actions_init(&files);
    (void)posix_spawn_file_actions_addopen(&files, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
    (void)posix_spawnattr_init(&attributes);
    (void)posix_spawnattr_setsigmask(&attributes, &none);
    (void)posix_spawnattr_setsigdefault(&attributes, &all);
    (void)posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGMASK |
                                                    POSIX_SPAWN_SETSIGDEF);
    const int rc = posix_spawnp(ret, path, &files, &attributes, argv, environ);
    (void)posix_spawnattr_destroy(&attributes);
    (void)posix_spawn_file_actions_destroy(&files);
    return -rc;
}

/* Returns true if the process ends in time. It is not reaped, so its id stays reserved. */
static bool await_exit(const struct scaler *s, pid_t pid, uint64_t ms, bool stops_on_signal)
{
    const uint64_t end_us = sys_mono_us() + ms * 1000;

    do {
        siginfo_t info = { .si_signo = 0 };
        if (waitid(P_PID, (id_t)pid, &info, WEXITED | WNOHANG | WNOWAIT) != 0 || info.si_pid != 0) {
            return true;
        }
        if (stops_on_signal ? await_signal(s, POLL_MS) : poll(NULL, 0, POLL_MS) < 0) {
            return false;
        }
    } while (sys_mono_us() < end_us);
    return false;
}

static int run_program(const struct scaler *s, const char *pool, uint64_t machines, struct err *e)
{
    char name[STR_NAME_MAX + 1];
    char number[24];
    int status = 0;
    pid_t pid;

    (void)snprintf(name, sizeof name, "%s", pool);
    (void)snprintf(number, sizeof number, "%llu", (unsigned long long)machines);
    const int rc = spawn_program(s->program, name, number, &pid);
    if (rc != 0) {
        return err_set(e, rc, "cannot be started");
    }
    const bool has_ended = await_exit(s, pid, s->program_ms, true) || await_exit(s, pid, 0, false);
    if (!has_ended) {
        (void)kill(-pid, SIGTERM);
        (void)await_exit(s, pid, GRACE_MS, false);
        (void)kill(-pid, SIGKILL);
    }
    (void)waitpid(pid, &status, 0);
    if (!has_ended && await_signal(s, 0)) {
        return err_say(e, -EINTR, "was interrupted");
    }
    if (!has_ended) {
        return err_say(e, -ETIMEDOUT, "has not ended within %s, and was stopped",
                       STR_DURATION_TEXT(s->program_ms * 1000));
    }
    if (WIFSIGNALED(status)) {
        return err_say(e, -ECHILD, "was killed by signal %d", WTERMSIG(status));
    }
    return WEXITSTATUS(status) == 0
               ? 0
               : err_say(e, -ECHILD, "has exited with %d", WEXITSTATUS(status));
}

static bool is_executable(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 && S_ISREG(st.st_mode) && access(path, X_OK) == 0;
}

/* A mistyped program is noticed before any order is stored. */
static bool can_find_program(const char *program)
{
    struct str rest = str_of(cli_variable("PATH") != NULL ? cli_variable("PATH") : "/bin:/usr/bin");
    struct str dir;
    char path[PATH_MAX];

    if (strchr(program, '/') != NULL) {
        return is_executable(program);
    }
    while (str_split(&rest, ':', &dir)) {
        (void)snprintf(path, sizeof path, "%.*s%s%s", STR_ARG(dir), dir.n != 0 ? "/" : "", program);
        if (is_executable(path)) {
            return true;
        }
    }
    return false;
}

/* ---- the loop ---- */

/* A restart of the node or a rotation of the authority may have changed the login. Returns true if
 * the token is another now. */
static bool renew_login(struct cli_ctx *ctx)
{
    AUTO_WIPED struct buf before = BUF_INIT(sizeof ctx->token + 1);

    (void)buf_adds(&before, ctx->token);
    cli_renew_login(ctx);
    return !str_eqs(buf_str(&before), ctx->token);
}

/* Returns NULL after it has reported the error. */
static struct json_doc *call_node(struct scaler *s, const char *method, const char *target)
{
    struct json_doc *doc = NULL;
    struct err e;
    int status = 0;

    if (cli_call(s->ctx, method, target, STR(""), &doc, &status, &e) != 0 && !await_signal(s, 0)) {
        s->has_failed = !renew_login(s->ctx) && (status == 401 || status == 403);
        report_once(s, s->has_failed ? "cannot go on" : "will try again", str_of(e.text));
    }
    return doc;
}

static void order_machines(struct scaler *s, const char *pool)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct err e;

    cli_target(&target, "/v1/pools/", str_of(pool), "/orders");
    AUTO_JSON struct json_doc *order = call_node(s, "POST", buf_cstr(&target));
    const uint64_t machines = order != NULL ? json_count(json_root(order), "machines") : 0;
    if (machines == 0) {
        return;
    }
    cli_text_line(&s->ctx->out, "%s: ordering %llu: %s", pool, (unsigned long long)machines,
                  json_text(json_root(order), "why"));
    (void)cli_print(s->ctx, CLI_EXIT_OK);
    if (run_program(s, pool, machines, &e) != 0) {
        (void)cli_fail(0, "%s: '%s' %s; the pool is tried again after a pause", pool, s->program,
                       e.text);
        (void)buf_addf(&target, "/%llu/fail",
                       (unsigned long long)json_count(json_root(order), "order"));
        json_free(call_node(s, "POST", buf_cstr(&target)));
    }
}

static void scale_once(struct scaler *s)
{
    /* A signal ends this request only: after an order, its program or its failure must follow. */
    cli_http_stop_on(s->ctx->http, s->signals);
    AUTO_JSON struct json_doc *doc = call_node(s, "GET", "/v1/pools");
    cli_http_stop_on(s->ctx->http, -1);

    for (const struct json *p = doc != NULL ? json_first(json_root(doc), "pools") : NULL;
         p != NULL && !s->has_failed && !await_signal(s, 0); p = p->next) {
        const char *name = json_text(p, "name");
        if (str_eqs(json_slice(p, "reason"), "late")) {
            report_once(s, name, json_slice(p, "why"));
        } else if (json_count(p, "to_order") != 0 && str_is_name(str_of(name))) {
            order_machines(s, name);
        }
    }
    buf_release(&s->reported);
    s->reported = s->reports;
    buf_init(&s->reports, REPORTS_MAX);
}

static int scale_repeatedly(struct cli_ctx *ctx, const char *program)
{
    const char *timeout = cli_args_value(&ctx->args, "exec-timeout");
    struct scaler s = { ctx, program, PROGRAM_MS, .reported = BUF_INIT(REPORTS_MAX),
                        .reports = BUF_INIT(REPORTS_MAX) };
    struct err e;

    if (timeout != NULL &&
        (str_duration_ms(str_of(timeout), &s.program_ms) != 0 || s.program_ms == 0)) {
        return cli_fail(CLI_EXIT_USAGE, "--exec-timeout takes a duration, such as 30s or 5m");
    }
    if (!can_find_program(program)) {
        return cli_fail(CLI_EXIT_USAGE,
                        "--exec takes an executable file, without arguments: '%s' is none",
                        program);
    }
    AUTO_FD int fd = cli_catch_signals(&e);
    if (fd < 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    s.signals = fd;
    (void)signal(SIGCHLD, SIG_DFL); /* if it is ignored, the program's status is lost */
    ctx->answer_ms = ANSWER_MS;
    ctx->http = cli_http_free(ctx->http);
    if (cli_http_new(ctx, &ctx->http, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    do {
        scale_once(&s);
    } while (!s.has_failed && !await_signal(&s, PAUSE_MS));
    buf_release(&s.reported);
    buf_release(&s.reports);
    return s.has_failed ? CLI_EXIT_FAILED : CLI_EXIT_OK;
}

/* ---- the other forms ---- */

static int show_pools(struct cli_ctx *ctx)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;

    if (cli_get(ctx, "/v1/pools", &doc, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    cli_view_pools(&ctx->view, json_root(doc));
    return cli_check_partial(json_root(doc), "waiting runs", cli_print(ctx, CLI_EXIT_OK));
}

static int change_pool(struct cli_ctx *ctx, const char *pool)
{
    AUTO_BUF struct buf body = BUF_INIT(64);
    AUTO_JSON struct json_doc *doc = NULL;
    const char *maximum = cli_args_value(&ctx->args, "max");
    const bool clears = cli_args_has(&ctx->args, "clear-orders");
    uint64_t number = 0;
    struct err e;

    if (!str_is_name(str_of(pool))) {
        return cli_fail(CLI_EXIT_USAGE, "a pool's name has %s", STR_NAME_RULE);
    }
    if (maximum != NULL && str_u64(str_of(maximum), &number) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "--max takes a whole number of machines");
    }
    if (maximum != NULL) {
        (void)buf_addf(&body, "{\"maximum\":%llu}", (unsigned long long)number);
    }
    const char *target = CLI_TARGET("/v1/pools/", str_of(pool), clears ? "/orders" : "");
    if (cli_call(ctx, maximum != NULL ? "PUT" : "DELETE", target, buf_str(&body), &doc, NULL, &e) !=
        0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    if (ctx->view.format == CLI_FORMAT_JSON) {
        cli_view_json(&ctx->view, json_root(doc));
    } else if (ctx->view.format == CLI_FORMAT_TABLE && maximum != NULL) {
        (void)buf_addf(&ctx->out, "the maximum of pool %s is %llu\n", pool,
                       (unsigned long long)number);
    } else if (ctx->view.format == CLI_FORMAT_TABLE) {
        (void)buf_addf(&ctx->out, "pool %s %s\n", pool, clears ? "has no orders" : "is removed");
    }
    return cli_print(ctx, CLI_EXIT_OK);
}

int cli_cmd_scale(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    const char *program = cli_args_value(a, "exec");
    const size_t changes = (size_t)cli_args_has(a, "max") + cli_args_has(a, "clear-orders") +
                           cli_args_has(a, "remove");

    if (changes != a->pos_len) {
        return cli_fail(CLI_EXIT_USAGE,
                        "'agent scale POOL' takes one of --max N, --clear-orders and --remove");
    }
    if (program != NULL && changes != 0) {
        return cli_fail(CLI_EXIT_USAGE, "--exec serves all pools, and takes no POOL");
    }
    if (program == NULL && cli_args_has(a, "exec-timeout")) {
        return cli_fail(CLI_EXIT_USAGE, "--exec-timeout needs --exec");
    }
    if (cli_args_has(a, "json")) {
        ctx->view.format = CLI_FORMAT_JSON;
    }
    if (program != NULL) {
        return scale_repeatedly(ctx, program);
    }
    return changes != 0 ? change_pool(ctx, a->pos[0]) : show_pools(ctx);
}
