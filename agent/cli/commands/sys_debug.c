/*
 * `agent debug`: runs a shell or a command in a new sandbox that is set up like an earlier run's.
 *
 *   POST /v1/runs/ID/debug ─> wait until the new run has begun ─> attach to its terminal:
 *   one connection reads the output, and another sends each chunk of input.
 */
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/signalfd.h>
#include <termios.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/sys/sys.h"

enum {
    TICK_MS = 20,
    QUIET_LOOKS = 100, /* polls before the user is told that the run is still waiting */
    END_LOOKS = 250,
    INPUT_MAX = 16 * 1024,
    FRAME_HEAD = 3,
};

struct session {
    struct cli_ctx *ctx;
    bool is_terminal;
    int signals; /* a signalfd */
    int signal;  /* the signal that ended the session; 0: none */
    char id[ULID_TEXT_CAP];
    struct buf target; /* the URL path of the run's terminal */
    /* received bytes that do not yet make a whole frame (type byte, 16-bit length, data) */
    struct buf frames;
    int exit_code; /* -1 until the exit code has arrived */
    bool input_ended;
    bool size_changed;
    size_t input_len; /* bytes in input that the node has not accepted yet */
    char input[1 + INPUT_MAX];
};

static int start(struct session *s, struct err *e)
{
    const struct cli_args *a = &s->ctx->args;
    const char *term = s->is_terminal ? cli_variable("TERM") : NULL;
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf body = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    char run[64];
    struct json_w w;

    json_w_begin(&w, &body);
    json_kv_bool(&w, "terminal", s->is_terminal);
    json_kv_bool(&w, "current", cli_args_has(a, "current"));
    json_kv_cstr(&w, "term", term != NULL ? term : "");
    json_kv_arr(&w, "command");
    for (size_t i = 0; i < a->rest_len; i++) {
        json_w_cstr(&w, a->rest[i]);
    }
    json_w_end(&w);
    json_w_end(&w);
    int rc = cli_resolve_run(s->ctx, a->pos[0], run, sizeof run, e);
    if (rc == 0) {
        cli_target(&target, "/v1/runs/", str_of(run), "/debug");
        rc = cli_call(s->ctx, "POST", buf_cstr(&target), buf_str(&body), &doc, NULL, e);
    }
    if (rc == 0 && str_copy(s->id, sizeof s->id, json_slice(json_root(doc), "id")) != 0) {
        return err_say(e, -EPROTO, "the node's answer names no run");
    }
    if (rc == 0) {
        cli_warn_of_outdated(s->ctx, json_root(doc));
    }
    return rc;
}

static int run_call(const struct session *s, const char *method, const char *after,
                    struct json_doc **ret, struct err *e)
{
    const char *target = CLI_TARGET("/v1/runs/", str_of(s->id), after);
    return cli_call(s->ctx, method, target, STR(""), ret, NULL, e);
}

/* Waits up to wait_ms for a signal, and records it in the session. */
static void take_signals(struct session *s, int wait_ms)
{
    struct pollfd p = { .fd = s->signals, .events = POLLIN };
    struct signalfd_siginfo info;

    if (poll(&p, 1, wait_ms) > 0 && read(s->signals, &info, sizeof info) == (ssize_t)sizeof info) {
        s->size_changed = s->size_changed || (info.ssi_signo == SIGWINCH && s->is_terminal);
        s->signal = info.ssi_signo != SIGWINCH ? (int)info.ssi_signo : s->signal;
    }
}

static int say_why_it_failed(const struct json *run, struct err *e)
{
    AUTO_BUF struct buf why = BUF_INIT(ERR_TEXT_MAX);

    (void)cli_run_exit(run, &why);
    return err_say(e, -ECHILD, "%s", buf_cstr(&why));
}

/* Waits until the debug run has started on a node. A short command may already have succeeded; its
 * node keeps the output for a while. */
static int wait_for_node(struct session *s, struct err *e)
{
    for (unsigned looks = 0; s->signal == 0; looks++) {
        AUTO_JSON struct json_doc *doc = NULL;
        const int rc = run_call(s, "GET", "", &doc, e);
        if (rc != 0) {
            return rc;
        }
        const struct json *run = json_root(doc);
        if (str_among(json_slice(run, "state"), "running succeeded")) {
            cli_target(&s->target, "/v1/nodes/", json_slice(run, "node"), "/terminals/");
            return buf_adds(&s->target, s->id);
        }
        if (cli_run_ended(run)) {
            return say_why_it_failed(run, e);
        }
        if (looks == QUIET_LOOKS) {
            (void)cli_fail(0, "the debug run has not begun yet; 'agent inspect %s' says why",
                           s->id);
        }
        take_signals(s, looks < QUIET_LOOKS ? TICK_MS : 10 * TICK_MS);
    }
    return 0;
}

/* ---- output ---- */

static int take_output(void *arg, struct str data, struct err *e)
{
    struct session *s = arg;
    int rc = buf_addstr(&s->frames, data);
    struct str rest = buf_str(&s->frames);

    while (rc == 0 && rest.n >= FRAME_HEAD) {
        const size_t len = (size_t)(uint8_t)rest.p[1] << 8 | (uint8_t)rest.p[2];
        const struct str bytes = str_slice(rest, FRAME_HEAD, len);
        if (bytes.n < len) {
            break;
        }
        if (rest.p[0] == 'x' && len == 1) {
            s->exit_code = (uint8_t)bytes.p[0];
        } else if (s->is_terminal) { /* unfiltered: editors and pagers need control sequences */
            rc = cli_write(STDOUT_FILENO, bytes.p, bytes.n);
        } else {
            rc = cli_write_foreign(rest.p[0] == 'e' ? STDERR_FILENO : STDOUT_FILENO, bytes);
        }
        rest = str_slice(rest, FRAME_HEAD + len, SIZE_MAX);
    }
    buf_consume(&s->frames, s->frames.len - rest.n);
    return rc == 0 ? 0 : err_set(e, rc, "cannot write the output");
}

/* ---- input ---- */

static void next_input(struct session *s, bool stdin_is_ready)
{
    struct winsize size;

    if (s->size_changed && ioctl(STDIN_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_row != 0) {
        const uint8_t message[] = { 'w', (uint8_t)size.ws_row, (uint8_t)(size.ws_row >> 8),
                                    (uint8_t)size.ws_col, (uint8_t)(size.ws_col >> 8) };
        memcpy(s->input, message, sizeof message);
        s->input_len = sizeof message;
    } else if (stdin_is_ready) {
        const ssize_t n = cli_read(STDIN_FILENO, s->input + 1, INPUT_MAX);
        s->input_ended = n <= 0;
        s->input[0] = n > 0 ? 'i' : 'z';
        s->input_len = n > 0 ? 1 + (size_t)n : 1;
    }
    s->size_changed = false;
}

/* Posts s->input to the run's terminal. 429 means that the run has not read the earlier input, so
 * s->input is kept for a retry; 404 means that the run has just ended. */
static int send_input(struct session *s, struct err *e)
{
    AUTO_BUF struct buf answer = BUF_INIT(CLI_ANSWER_MAX);
    const struct cli_request req = { .method = "POST",
                                     .target = buf_cstr(&s->target),
                                     .type = "application/octet-stream",
                                     .body = { s->input, s->input_len } };
    int status = 0;
    const int rc = cli_http_call(s->ctx->http, &req, &answer, &status, e);

    s->input_len = status == 429 ? s->input_len : 0;
    s->input_ended = s->input_ended || status == 404;
    return rc != 0 || status == 204 || status == 429 || status == 404
               ? rc
               : cli_problem(status, buf_str(&answer), NULL, e);
}

/* ---- the session ---- */

static int exchange(struct session *s, struct cli_http *output, struct err *e)
{
    int rc = 0;

    while (rc == 0 && s->signal == 0) {
        const bool reads = !s->input_ended && s->input_len == 0;
        struct pollfd p[] = { { .fd = reads ? STDIN_FILENO : -1, .events = POLLIN },
                              { .fd = cli_http_fd(output), .events = POLLIN },
                              { .fd = s->signals, .events = POLLIN } };
        const bool has_work = cli_http_pending(output) || (s->size_changed && s->input_len == 0);
        (void)poll(p, ARRAY_LEN(p), has_work ? 0 : s->input_len != 0 ? TICK_MS : -1);
        take_signals(s, 0);
        if (s->input_len == 0) {
            next_input(s, p[0].revents != 0);
        }
        rc = s->input_len != 0 ? send_input(s, e) : 0;
        rc = rc == 0 ? cli_http_pump(output, take_output, s, e) : rc;
    }
    return rc < 0 ? rc : 0;
}

static int attach(struct session *s, struct err *e)
{
    AUTO_BUF struct buf answer = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_HTTP struct cli_http *output = NULL;
    const struct cli_request req = { .method = "GET", .target = buf_cstr(&s->target) };
    struct termios before;
    int rc = cli_http_new(s->ctx, &output, e);

    rc = rc == 0 ? cli_http_request(output, &req, e) : rc;
    if (rc == 0 && cli_http_status(output) != 200) {
        (void)cli_http_body(output, &answer, e);
        return cli_problem(cli_http_status(output), buf_str(&answer), NULL, e);
    }
    const bool is_raw = rc == 0 && s->is_terminal && tcgetattr(STDIN_FILENO, &before) == 0;
    if (is_raw) {
        struct termios raw = before;
        cfmakeraw(&raw);
        (void)tcsetattr(STDIN_FILENO, TCSADRAIN, &raw);
    }
    rc = rc == 0 ? exchange(s, output, e) : rc;
    if (is_raw) {
        (void)tcsetattr(STDIN_FILENO, TCSADRAIN, &before);
    }
    return rc;
}

/* Waits for the debug run to end and prints the "detail" of its record, because the exit code alone
 * does not reveal a missing program or an exceeded limit. */
static void say_how_it_ended(struct session *s)
{
    struct err e = { .code = 0 };

    for (unsigned looks = 0; looks < END_LOOKS && s->signal == 0; looks++) {
        AUTO_JSON struct json_doc *doc = NULL;
        if (run_call(s, "GET", "", &doc, &e) != 0) {
            return;
        }
        const struct json *run = json_root(doc);
        AUTO_BUF struct buf detail = BUF_INIT(2 * ERR_TEXT_MAX);
        cli_text_safe(&detail, json_slice(run, "detail"));
        if (cli_run_ended(run)) {
            if (detail.len != 0 && !str_starts(buf_str(&detail), "the session ended")) {
                (void)cli_fail(0, "%s", buf_cstr(&detail));
            }
            return;
        }
        take_signals(s, TICK_MS);
    }
}

int cli_cmd_debug(struct cli_ctx *ctx)
{
    static const int taken[] = { SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGWINCH };
    struct session s = { .ctx = ctx,
                         .is_terminal = cli_is_tty(STDIN_FILENO) && cli_is_tty(STDOUT_FILENO),
                         .target = BUF_INIT(CLI_TARGET_MAX),
                         .frames = BUF_INIT(CLI_ANSWER_MAX),
                         .exit_code = -1 };
    struct err e = { .code = 0 };
    sigset_t set;

    if (ctx->args.passed_option.n != 0) {
        return cli_refuse_passed_option(&ctx->args, ctx->args.passed_option);
    }
    s.size_changed = s.is_terminal;
    int rc = start(&s, &e);
    (void)sigemptyset(&set);
    for (size_t i = 0; i < ARRAY_LEN(taken); i++) {
        (void)sigaddset(&set, taken[i]);
    }
    s.signals = signalfd(-1, &set, SFD_CLOEXEC);
    if (s.signals >= 0) {
        (void)sigprocmask(SIG_BLOCK, &set, NULL);
    }
    rc = rc == 0 ? wait_for_node(&s, &e) : rc;
    rc = rc == 0 && s.signal == 0 ? attach(&s, &e) : rc;
    if (s.exit_code > 0) {
        say_how_it_ended(&s);
    } else if (s.exit_code < 0 && s.id[0] != '\0') {
        (void)run_call(&s, "POST", "/cancel", NULL, &(struct err){ .code = 0 });
    }
    fd_close(s.signals);
    buf_release(&s.target);
    buf_release(&s.frames);
    return s.exit_code >= 0 ? s.exit_code
           : s.signal != 0
               ? 128 + s.signal
               : cli_fail(CLI_EXIT_AGENT, "%s", rc != 0 ? e.text : "the session was cut off");
}
