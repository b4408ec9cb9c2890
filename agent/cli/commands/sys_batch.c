/*
 * submit --each and --count: submits many runs with one request, or one request per 100,000 lines.
 *
 * Each line of the input becomes a run's payload, or replaces '{}' in the run's arguments. With
 * --wait the outputs are printed in the order of the lines.
 */
#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/cli_each.h"
#include "agent/cli/sys_cli.h"
#include "common/base64.h"
#include "common/form.h"
#include "common/mem.h"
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
    struct str lines;  /* the current batch's lines, at the front of input */
    ptrdiff_t script;  /* the index of the argument that is a shell's script, or -1 */
    ptrdiff_t doubted; /* that of an argument which may be one, or -1 */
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

static size_t add_words(const struct json *job, const char *member, struct str *words, size_t len)
{
    for (const struct json *v = json_first(job, member); json_str(v, &words[len]); v = v->next) {
        len++;
    }
    return len;
}

/* Sets b->script. The words before the arguments are unknown if they come from the image, or if the
 * token may not read the job. Then b->doubted is the first operand, if it has several words. */
static int find_script(struct batch *b, struct err *e)
{
    const struct cli_args *a = &b->ctx->args;
    AUTO_JSON struct json_doc *doc = NULL;
    int status = 0;

    const char *target = CLI_TARGET("/v1/jobs/", str_of(a->pos[0]), "");
    const int rc = cli_call(b->ctx, "GET", target, STR(""), &doc, &status, e);
    if (rc != 0 && status / 100 != 4) {
        return rc;
    }
    const struct json *job = doc != NULL ? json_root(doc) : NULL;
    const struct json *lists[] = { json_get(job, "entrypoint"), json_get(job, "command") };
    AUTO_MEM struct str *words =
        mem_calloc((lists[0] != NULL ? lists[0]->count : 0) +
                       (lists[1] != NULL ? lists[1]->count : 0) + a->rest_len,
                   sizeof *words);
    const size_t before = add_words(job, "command", words, add_words(job, "entrypoint", words, 0));
    const size_t len = before + a->rest_len;
    for (size_t i = before; i < len; i++) {
        words[i] = str_of(a->rest[i - before]);
    }
    const ptrdiff_t script = cli_each_find_script(words, len);
    size_t operand = 0;
    while (operand < len && str_starts(words[operand], "-")) {
        operand++;
    }
    if (script >= (ptrdiff_t)before) {
        b->script = script - (ptrdiff_t)before;
    } else if (operand >= before && operand < len && json_first(job, "entrypoint") == NULL &&
               str_find(words[operand], ' ') >= 0 && str_contains(words[operand], "{}")) {
        b->doubted = (ptrdiff_t)(operand - before);
    }
    return 0;
}

/* Appends one run as a line of JSON, with each {} in its arguments replaced by the input line. */
static int write_words(const struct batch *b, struct str line, struct buf *out, struct err *e)
{
    const struct cli_args *a = &b->ctx->args;
    AUTO_BUF struct buf word = BUF_INIT(INPUT_MAX);
    struct json_w w;
    int rc = 0;

    if (!str_is_utf8(line) || str_find(line, '\0') >= 0) {
        return err_say(e, -EINVAL, "a line for {} must be UTF-8 text; without {} it is a payload");
    }
    if (b->doubted >= 0 && !cli_each_is_plain(line)) {
        return err_say(e, -EINVAL,
                       "a shell may execute the line '%.*s', because the job's \"entrypoint\" is "
                       "not set or cannot be read; set it, or make {} an argument of its own",
                       STR_ARG(str_slice(line, 0, 60)));
    }
    json_w_begin(&w, out);
    json_kv_arr(&w, "args");
    for (size_t i = 0; rc == 0 && i < a->rest_len; i++) {
        buf_reset(&word);
        if ((ptrdiff_t)i == b->script) {
            rc = cli_each_write_script(str_of(a->rest[i]), line, &word, e);
        } else {
            cli_each_write_word(str_of(a->rest[i]), line, &word);
        }
        if (buf_error(&word) != 0) {
            return err_set(e, buf_error(&word), "cannot build the lines of the batch");
        }
        json_w_str(&w, buf_str(&word));
    }
    json_w_end(&w);
    json_w_end(&w);
    (void)buf_addc(out, '\n');
    return rc;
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
        while (rc == 0 && str_split(&lines, '\n', &line)) {
            line.n -= str_ends(line, "\r") ? 1 : 0;
            rc = write_words(b, line, body, e);
        }
    }
    return rc != 0 || buf_error(body) == 0
               ? rc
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
    form_encode(&target, buf_str(&text));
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
        form_encode(&target, buf_str(&text));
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
    if (rc == 0 && str_starts(json_slice(json_root(doc), "detail"), "then: ")) {
        (void)cli_fail(0, "warning: %s", json_text(json_root(doc), "detail"));
    }
    return rc != 0 ? rc : str_copy(b->id, sizeof b->id, json_slice(json_root(doc), "id"));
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

static int open_lines(struct batch *b, struct err *e)
{
    const char *file = cli_args_value(&b->ctx->args, "payload");
    enum cli_stdin input;

    if (cli_args_has(&b->ctx->args, "data")) {
        return err_say(e, -EINVAL,
                       "'--each' takes its lines from stdin or '--payload', not '--data'");
    }
    int rc = file == NULL ? cli_stdin_classify(true, &input, e) : 0;
    rc = rc == 0 ? cli_open_input(file != NULL ? file : "-", &b->fd, e) : rc;
    return rc == 0 && has_place(&b->ctx->args) ? find_script(b, e) : rc;
}

int cli_submit_batch(struct cli_ctx *ctx, bool waits, struct cli_progress *progress)
{
    struct batch b = { .ctx = ctx, .progress = progress, .fd = -1, .script = -1, .doubted = -1 };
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
        rc = open_lines(&b, &e);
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
