/*
 * submit --each and --count: submits many runs with one request, or one request per 100,000 lines.
 *
 * Each line of the input becomes a run's payload, or replaces '{}' in the run's arguments. With
 * --wait the outputs are printed in the order of the lines.
 */
#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/base64.h"
#include "common/sys/sys.h"

enum {
    CHUNK = 64 * 1024,
    INPUT_MAX = 512 * 1024 * 1024, /* the most bytes of input lines in one batch */
};

struct batch {
    struct cli_ctx *ctx;
    struct cli_progress *progress;
    int fd;     /* the input */
    bool ended; /* the input has reached its end */
    struct buf input;
    struct str lines; /* the current batch's lines, at the front of input */
    char id[64];
    unsigned posted; /* the number of batches submitted so far */
};

/* ---- building the request ---- */

/* Writes an option whose value is a number of runs as a JSON member, if the option was given. */
static int write_number(struct json_w *w, const struct cli_args *a, const char *option,
                        const char *member, struct err *e)
{
    const char *value = cli_args_value(a, option);
    uint64_t n = 0;

    if (value != NULL && str_u64_in(str_of(value), 1, CLI_BATCH_MAX, &n) != 0) {
        return err_say(e, -EINVAL, "'--%s %s': expected 1 to %d", option, value, CLI_BATCH_MAX);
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

    json_w_begin(&w, out);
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

/* Appends one run as a line of JSON, with each {} in its arguments replaced by the input line. */
static void write_words(const struct cli_args *a, struct str line, struct buf *out)
{
    AUTO_BUF struct buf word = BUF_INIT(INPUT_MAX);
    struct json_w w;

    json_w_begin(&w, out);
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

/* Reads until b->input holds 100,000 lines or the input ends. *ret_n is the size of those lines in
 * bytes. */
static int read_lines(struct batch *b, size_t *ret_n, struct err *e)
{
    size_t lines = 0;
    size_t at = 0;

    for (;;) {
        const char *end;
        while (at < b->input.len && lines < CLI_BATCH_MAX &&
               (end = memchr(b->input.data + at, '\n', b->input.len - at)) != NULL) {
            at = (size_t)(end - b->input.data) + 1;
            lines++;
        }
        if (b->ended || lines == CLI_BATCH_MAX) {
            *ret_n = lines == CLI_BATCH_MAX ? at : b->input.len;
            return 0;
        }
        void *room = buf_reserve(&b->input, CHUNK);
        if (room == NULL) {
            return err_say(e, -E2BIG, "the lines of the input are too long");
        }
        ssize_t n = cli_read(b->fd, room, CHUNK);
        if (n < 0) {
            return err_set(e, (int)n, "cannot read the input");
        }
        buf_grow(&b->input, (size_t)n);
        b->ended = n == 0;
    }
}

/* Builds the next batch's request body from the input. The body stays empty at the end of the
 * input. */
static int next_lines(struct batch *b, struct buf *body, struct err *e)
{
    const struct cli_args *a = &b->ctx->args;
    size_t n = 0;

    buf_consume(&b->input, b->lines.n);
    int rc = read_lines(b, &n, e);

    if (rc != 0) {
        return rc;
    }
    struct str lines = { b->input.data, n };
    b->lines = lines;
    if (!has_place(a)) {
        (void)buf_addstr(body, lines);
    } else {
        struct str line;
        while (str_split(&lines, '\n', &line)) {
            line.n -= str_ends(line, "\r") ? 1 : 0;
            write_words(a, line, body);
        }
    }
    return buf_error(body) == 0
               ? 0
               : err_set(e, buf_error(body), "cannot build the lines of the batch");
}

/* Builds the request body for --count: {"count": 100, "payload_base64": …}. */
static int one_line(struct batch *b, struct buf *body, struct err *e)
{
    const struct cli_args *a = &b->ctx->args;
    AUTO_BUF struct buf payload = BUF_INIT(INPUT_MAX);
    AUTO_BUF struct buf coded = BUF_INIT(INPUT_MAX);
    struct json_w w;

    json_w_begin(&w, body);
    int rc = write_number(&w, a, "count", "count", e);
    rc = rc == 0 ? cli_read_payload(a, "", &payload, e) : rc;
    if (rc == 0 && base64_encode(&coded, payload.data, payload.len) != 0) {
        rc = err_set(e, buf_error(&coded), "cannot encode the payload");
    }
    if (coded.len != 0) {
        json_kv_str(&w, "payload_base64", buf_str(&coded));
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
    /* Hide arguments with {} from the options that all runs share: each line of the body has its
     * own. */
    a->rest_len = has_place(a) ? 0 : words;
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
    if (rc == 0 && json_flag(json_root(doc), "deleted")) {
        return err_say(e, -ESTALE, "this idempotency key has started batch %s, which was deleted",
                       json_text(json_root(doc), "id"));
    }
    if (rc == 0 && str_starts(cli_json_str(json_root(doc), "detail"), "then: ")) {
        (void)cli_fail(0, "warning: %s", json_text(json_root(doc), "detail"));
    }
    return rc != 0 ? rc : str_copy(b->id, sizeof b->id, cli_json_str(json_root(doc), "id"));
}

/* ---- the command ---- */

/* Submits the batch and waits for its results. SIGINT and SIGTERM go to a signalfd from before the
 * request is sent, so that Ctrl-C cancels the batch. Earlier, while lines are read, Ctrl-C just
 * ends the command. */
static int post_and_wait(struct batch *b, struct buf *body, const char *type, struct err *e)
{
    AUTO_FD int signals = cli_catch_signals(e);
    int rc = signals < 0 ? signals : post(b, body, type, e);

    if (rc == 0) {
        rc = cli_args_has(&b->ctx->args, "pipeline")
                 ? cli_wait_pipeline(b->ctx, b->id, signals, b->progress)
                 : cli_wait_batch(b->ctx, b->id, b->lines, signals, b->progress);
    }
    cli_unblock_signals();
    return rc;
}

/* Submits one batch after another until the input ends. Returns the exit code or -Exxx. */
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
            return code; /* the input has no more lines */
        }
        rc = rc == 0 ? (waits ? post_and_wait : post)(b, &body, type, e) : rc;
        if (rc < 0 || rc > CLI_BATCH_FAILED_MAX) {
            return rc;
        }
        if (!waits) {
            (void)buf_addf(&b->ctx->out, "%s\n", b->id);
            code = cli_print(b->ctx, code);
        }
        code = code + rc > CLI_BATCH_FAILED_MAX ? CLI_BATCH_FAILED_MAX : code + rc;
    } while (!one);
    return code;
}

int cli_submit_batch(struct cli_ctx *ctx, bool waits, struct cli_progress *progress)
{
    const char *file = cli_args_value(&ctx->args, "payload");
    struct batch b = { .ctx = ctx, .progress = progress, .fd = -1 };
    struct err e = { 0 };
    int rc = 0;

    buf_init(&b.input, INPUT_MAX);
    if (cli_args_has(&ctx->args, "each") && cli_args_has(&ctx->args, "count")) {
        rc = err_say(&e, -EINVAL, "'--each' and '--count' exclude each other");
    } else if (cli_is_image(str_of(ctx->args.pos[0]))) {
        rc = err_say(&e, -ENOENT,
                     "a batch needs a job, and '%s' is an image: register a job with 'agent apply'",
                     ctx->args.pos[0]);
    } else if (!cli_args_has(&ctx->args, "count")) {
        rc = cli_open_input(file != NULL ? file : "-", &b.fd, &e);
    }
    rc = rc == 0 ? each(&b, waits, &e) : rc;
    b.fd = b.fd > STDERR_FILENO ? fd_close(b.fd) : -1;
    buf_release(&b.input);
    if (rc < 0) {
        return cli_fail(rc == -EINVAL ? CLI_EXIT_USAGE
                        : waits       ? CLI_EXIT_AGENT
                                      : CLI_EXIT_FAILED,
                        "%s", e.text);
    }
    return rc;
}
