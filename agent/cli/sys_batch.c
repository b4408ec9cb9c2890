/*
 * submit --each and --count: many runs with one request, or with one for every 100,000 lines.
 *
 * Each line of the input is a payload, or stands where '{}' is in the words of the run. With --wait
 * the outputs come in the order of the lines.
 */
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <string.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"

enum {
    BATCH_MAX = 100000, /* runs of one */
    PIECE = 64 * 1024,
    INPUT_MAX = 512 * 1024 * 1024, /* bytes of one batch's lines */
    AGAIN_MS = 500,                /* a stream that broke off is taken up again after this */
    LOST_MS = 30 * 1000,           /* without any answer from the node: given up */
    STATE_MS = 500,
    FAILED_MAX = 101, /* more failures have the same exit code */
};

struct batch {
    struct cli_ctx *ctx;
    struct cli_progress *progress;
    struct cli_http *h; /* the outputs */
    int fd;             /* of the input */
    bool ended;         /* the input has */
    struct buf input;
    char id[64];
    unsigned posted; /* batches so far */
    int signals;
    int interrupted;
    uint64_t seen, skip; /* bytes written; of the next answer, those */
    uint64_t contact_ms, state_ms;
    int broken; /* stdout could not be written: -Exxx */
    struct json_doc *state;
};

/* ---- what is sent ---- */

/* An option that is a number of runs, as a member; nothing when it was not given. */
static int write_number(struct json_w *w, const struct cli_args *a, const char *option,
                        const char *member, struct err *e)
{
    const char *value = cli_args_value(a, option);
    uint64_t n = 0;

    if (value != NULL && str_u64_in(str_of(value), 1, BATCH_MAX, &n) != 0) {
        return err_say(e, -EINVAL, "'--%s %s': 1 to %d is wanted", option, value, BATCH_MAX);
    }
    if (value != NULL) {
        json_kv_u64(w, member, n);
    }
    return 0;
}

static int write_rules(const struct cli_args *a, struct buf *out, struct err *e)
{
    const char *then = cli_args_value(a, "then");
    struct json_w w;

    json_w_init(&w, out, false);
    json_w_obj(&w);
    int rc = write_number(&w, a, "concurrency", "concurrency", e);
    if (cli_args_has(a, "stop-after")) {
        json_kv_obj(&w, "stop_after");
        rc = rc == 0 ? write_number(&w, a, "stop-after", "failed", e) : rc;
        json_w_end(&w);
    }
    if (then != NULL) {
        json_kv_cstr(&w, "then", then);
    }
    json_w_end(&w);
    return rc != 0 ? rc : buf_error(out);
}

static bool has_place(const struct cli_args *a)
{
    for (size_t i = 0; i < a->rest_len; i++) {
        if (strstr(a->rest[i], "{}") != NULL) {
            return true;
        }
    }
    return false;
}

/* A run whose words have the line in the place of each {}. */
static void write_words(const struct cli_args *a, struct str line, struct buf *out)
{
    AUTO_BUF struct buf word = BUF_INIT(INPUT_MAX);
    struct json_w w;

    json_w_init(&w, out, false);
    json_w_obj(&w);
    json_kv_arr(&w, "args");
    for (size_t i = 0; i < a->rest_len; i++) {
        const char *at = a->rest[i];
        buf_reset(&word);
        for (const char *place; (place = strstr(at, "{}")) != NULL; at = place + 2) {
            (void)buf_add(&word, at, (size_t)(place - at));
            (void)buf_addstr(&word, line);
        }
        (void)buf_adds(&word, at);
        json_w_str(&w, buf_str(&word));
    }
    json_w_end(&w);
    json_w_end(&w);
    (void)buf_addc(out, '\n');
}

/* Up to 100,000 lines of the input, from the front of b->input. *ret_n: their bytes. */
static int read_lines(struct batch *b, size_t *ret_n, struct err *e)
{
    size_t lines = 0;
    size_t at = 0;

    for (;;) {
        const char *end;
        while (at < b->input.len && lines < BATCH_MAX &&
               (end = memchr(b->input.data + at, '\n', b->input.len - at)) != NULL) {
            at = (size_t)(end - b->input.data) + 1;
            lines++;
        }
        if (b->ended || lines == BATCH_MAX) {
            *ret_n = lines == BATCH_MAX ? at : b->input.len;
            return 0;
        }
        void *room = buf_reserve(&b->input, PIECE);
        if (room == NULL) {
            return err_say(e, -E2BIG, "the input has too long lines");
        }
        ssize_t n = cli_read(b->fd, room, PIECE);
        if (n < 0) {
            return err_set(e, (int)n, "read the input");
        }
        buf_grow(&b->input, (size_t)n);
        b->ended = n == 0;
    }
}

/* The next batch's body from the input; empty: there was nothing more. */
static int next_lines(struct batch *b, struct buf *body, struct err *e)
{
    const struct cli_args *a = &b->ctx->args;
    size_t n = 0;
    int rc = read_lines(b, &n, e);

    if (rc != 0) {
        return rc;
    }
    struct str lines = { b->input.data, n };
    if (!has_place(a)) {
        (void)buf_addstr(body, lines);
    } else {
        struct str line;
        lines.n -= str_ends(lines, "\n") ? 1 : 0;
        while (n != 0 && str_split(&lines, '\n', &line)) {
            line.n -= str_ends(line, "\r") ? 1 : 0;
            write_words(a, line, body);
        }
    }
    buf_consume(&b->input, n);
    return buf_error(body) == 0 ? 0 : err_set(e, buf_error(body), "the lines");
}

/* {"count": 100, "payload": …} */
static int one_line(struct batch *b, struct buf *body, struct err *e)
{
    const struct cli_args *a = &b->ctx->args;
    const char *data = cli_args_value(a, "data");
    struct json_w w;

    json_w_init(&w, body, false);
    json_w_obj(&w);
    int rc = write_number(&w, a, "count", "count", e);
    if (data != NULL) {
        json_kv_cstr(&w, "payload", data);
    }
    json_w_end(&w);
    return rc;
}

static int post(struct batch *b, struct buf *body, const char *type, struct err *e)
{
    struct cli_ctx *ctx = b->ctx;
    struct cli_args *a = &ctx->args;
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf text = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf headers = BUF_INIT(8 * 1024);
    size_t words = a->rest_len;

    cli_target(&target, "/v1/jobs/", str_of(a->pos[0]), "/batches?batch=");
    int rc = write_rules(a, &text, e);
    cli_escape_url(&target, buf_str(&text), false);
    buf_reset(&text);
    a->rest_len = has_place(a) ? 0 : words; /* those are the lines' */
    rc = rc == 0 ? cli_submit_run_options(a, &text, e) : rc;
    a->rest_len = words;
    rc = rc == 0 ? cli_submit_headers(ctx, b->posted++, &headers, e) : rc;
    if (rc != 0) {
        return rc;
    }
    if (text.len != 0) {
        (void)buf_adds(&target, "&spec=");
        cli_escape_url(&target, buf_str(&text), false);
    }
    const struct cli_request req = { .method = "POST",
                                     .target = buf_cstr(&target),
                                     .type = type,
                                     .headers = buf_cstr(&headers),
                                     .body = buf_str(body) };
    rc = cli_call_as(ctx, &req, &doc, NULL, e);
    return rc != 0 ? rc : str_copy(b->id, sizeof b->id, cli_json_str(json_root(doc), "id"));
}

/* ---- waiting ---- */

static int sink(void *arg, struct str data, struct err *e)
{
    struct batch *b = arg;

    b->contact_ms = sys_mono_ms();
    if (cli_http_status(b->h) != 200) {
        return 0;
    }
    size_t known = b->skip < data.n ? (size_t)b->skip : data.n;
    b->skip -= known;
    data = str_slice(data, known, data.n);
    cli_progress_clear(b->progress);
    int rc = data.n != 0 ? cli_write(STDOUT_FILENO, data.p, data.n) : 0;
    b->broken = rc;
    b->seen += data.n;
    cli_progress_wrote(b->progress, STDOUT_FILENO, data);
    return rc == 0 ? 0 : err_set(e, -ECANCELED, "write to stdout");
}

static bool is_over(const struct batch *b)
{
    return b->state != NULL && cli_run_ended(json_root(b->state));
}

static double count_of(const struct batch *b, const char *state)
{
    return b->state != NULL ? cli_json_num(json_get(json_root(b->state), "counts"), state) : 0;
}

static double failed_of(const struct batch *b)
{
    return cli_json_num(json_root(b->state), "count") - count_of(b, "succeeded");
}

static void look(struct batch *b)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct json_doc *doc = NULL;
    struct err e;

    cli_target(&target, "/v1/batches/", str_of(b->id), "");
    b->state_ms = sys_mono_ms() + STATE_MS;
    if (cli_get(b->ctx, buf_cstr(&target), &doc, &e) == 0) {
        b->contact_ms = sys_mono_ms();
        (void)json_free(b->state);
        b->state = doc;
    }
    if (b->progress->on && b->state != NULL && cli_progress_due(b->progress)) {
        AUTO_BUF struct buf line = BUF_INIT(512);
        double total = cli_json_num(json_root(b->state), "count");
        double good = count_of(b, "succeeded");
        double bad = count_of(b, "failed") + count_of(b, "timed_out") + count_of(b, "lost");
        cli_progress_bar(&line, (uint64_t)(good + bad), (uint64_t)total);
        (void)buf_addf(&line, " %.0f of %.0f", good + bad, total);
        if (bad > 0) {
            (void)buf_addf(&line, ", %.0f failed", bad);
        }
        cli_progress_show(b->progress, buf_cstr(&line));
    }
}

static void cancel(struct batch *b)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct err e;

    cli_http_stop_on(b->ctx->http, -1);
    cli_target(&target, "/v1/batches/", str_of(b->id), "/cancel");
    cli_progress_clear(b->progress);
    if (cli_call(b->ctx, "POST", buf_cstr(&target), STR(""), NULL, NULL, &e) != 0) {
        (void)cli_fail(0, "could not cancel batch %s: %s", b->id, e.text);
    }
}

static int open_outputs(struct batch *b, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);

    cli_target(&target, "/v1/batches/", str_of(b->id), "/output?follow=1");
    const struct cli_request req = { .method = "GET", .target = buf_cstr(&target) };
    b->skip = b->seen;
    return cli_http_begin(b->h, &req, e);
}

/* 1: the outputs are whole; 0: go on; else why not. */
static int turn(struct batch *b, bool *open)
{
    struct err e;
    struct pollfd p[2] = { { .fd = b->signals, .events = POLLIN }, { .events = POLLIN } };

    if (!*open) {
        *open = open_outputs(b, &e) == 0;
    }
    p[1].fd = *open ? cli_http_fd(b->h) : -1;
    (void)poll(p, 2, *open && !b->progress->on ? STATE_MS * 4 : STATE_MS / 2);
    if (p[0].revents != 0) {
        struct signalfd_siginfo info;
        b->interrupted =
            sys_read(b->signals, &info, sizeof info) > 0 ? (int)info.ssi_signo : SIGINT;
        return -EINTR;
    }
    if (p[1].revents == 0) {
        return 0;
    }
    int rc = cli_http_pump(b->h, sink, b, &e);
    if (b->broken != 0) {
        return b->broken;
    }
    if (rc != 0) {
        *open = false;
    }
    return rc == 1 && cli_http_status(b->h) == 200 ? 1 : 0;
}

/* Outputs to stdout, until the batch has ended. The exit code. */
static int wait(struct batch *b)
{
    struct err e;
    bool open = false;
    int rc = cli_http_new(b->ctx, &b->h, &e);

    b->seen = 0;
    b->contact_ms = sys_mono_ms();
    while (rc == 0) {
        rc = turn(b, &open);
        if (rc == 0 && sys_mono_ms() >= b->state_ms && (b->progress->on || !open)) {
            look(b);
        }
        if (rc == 0 && !open && sys_mono_ms() - b->contact_ms > LOST_MS) {
            rc = -EHOSTUNREACH;
        }
    }
    b->h = cli_http_free(b->h);
    cli_progress_clear(b->progress);
    for (int i = 0; rc == 1 && !is_over(b) && i < LOST_MS / AGAIN_MS; i++) {
        look(b);
        if (!is_over(b)) {
            sys_sleep_ms(i == 0 ? 5 : AGAIN_MS / 10);
        }
    }
    if (rc == 1 && is_over(b)) {
        double failed = failed_of(b);
        return failed > FAILED_MAX ? FAILED_MAX : (int)failed;
    }
    if (rc == -EINTR || b->broken != 0) {
        cancel(b);
        return rc == -EINTR          ? 128 + b->interrupted
               : b->broken == -EPIPE ? 128 + SIGPIPE
                                     : CLI_EXIT_AGENT;
    }
    return cli_fail(CLI_EXIT_AGENT,
                    "the node at %s does not answer any more; 'agent output -f %s' takes the batch "
                    "up again",
                    b->ctx->addr, b->id);
}

/* ---- the command ---- */

static int block_signals(struct batch *b, struct err *e)
{
    sigset_t set;

    (void)sigemptyset(&set);
    (void)sigaddset(&set, SIGINT);
    (void)sigaddset(&set, SIGTERM);
    if (sigprocmask(SIG_BLOCK, &set, NULL) != 0 || signal(SIGPIPE, SIG_IGN) == SIG_ERR) {
        return err_set(e, -errno, "block signals");
    }
    b->signals = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    return b->signals >= 0 ? 0 : err_set(e, -errno, "signalfd");
}

/* One batch after the other, as long as there are lines. */
static int each(struct batch *b, bool waits, struct err *e)
{
    bool one = cli_args_has(&b->ctx->args, "count");
    const char *type = one                        ? "application/json"
                       : has_place(&b->ctx->args) ? "application/x-ndjson"
                                                  : "text/plain; charset=utf-8";
    int code = CLI_EXIT_OK;

    do {
        AUTO_BUF struct buf body = BUF_INIT(INPUT_MAX);
        int rc = one ? one_line(b, &body, e) : next_lines(b, &body, e);
        if (rc == 0 && body.len == 0) {
            return code; /* no line, no run */
        }
        rc = rc == 0 ? post(b, &body, type, e) : rc;
        if (rc != 0) {
            return rc;
        }
        if (!waits) {
            (void)buf_addf(&b->ctx->out, "%s\n", b->id);
            continue;
        }
        int failed = wait(b);
        if (failed > FAILED_MAX) {
            return failed;
        }
        code = code + failed > FAILED_MAX ? FAILED_MAX : code + failed;
        b->state = json_free(b->state);
    } while (!one && !(b->ended && b->input.len == 0));
    return code;
}

int cli_submit_batch(struct cli_ctx *ctx, bool waits, struct cli_progress *progress)
{
    const char *file = cli_args_value(&ctx->args, "payload");
    struct batch b = { .ctx = ctx, .progress = progress, .fd = -1, .signals = -1 };
    struct err e = { 0 };
    int rc = 0;

    buf_init(&b.input, INPUT_MAX);
    if (cli_args_has(&ctx->args, "each") && cli_args_has(&ctx->args, "count")) {
        rc = err_say(&e, -EINVAL, "'--each' and '--count' exclude each other");
    } else if (!cli_args_has(&ctx->args, "count")) {
        rc = cli_open_input(file != NULL ? file : "-", &b.fd, &e);
    }
    rc = rc == 0 && waits ? block_signals(&b, &e) : rc;
    rc = rc == 0 ? each(&b, waits, &e) : rc;
    b.fd = b.fd > STDERR_FILENO ? fd_close(b.fd) : -1;
    b.signals = fd_close(b.signals);
    buf_release(&b.input);
    (void)json_free(b.state);
    if (rc < 0) {
        return cli_fail(rc == -EINVAL ? CLI_EXIT_USAGE
                        : waits       ? CLI_EXIT_AGENT
                                      : CLI_EXIT_FAILED,
                        "%s", e.text);
    }
    return waits ? rc : cli_print(ctx, rc);
}
