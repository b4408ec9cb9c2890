/* `agent events`: follows a node's event feed and prints a line for each event. */
#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/insist.h"
#include "common/sys/sys.h"

enum { LINE_MAX_BYTES = 256 * 1024, ID_MAX = 128, TRIES_MAX = 20, PAUSE_MS = 500 };

struct reader {
    struct cli_ctx *ctx;
    struct buf line; /* the incomplete line that is being received */
    char last[ID_MAX + 1];
    char id[ID_MAX + 1]; /* the id of the event that is being read */
    uint64_t seen, want; /* events printed, and --count (0: no limit) */
    bool json;
};

/* Prints one event, as JSON or as a readable line. */
static void show(struct reader *r, struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct buf *out = &r->ctx->out;
    struct str s;

    bool broken = json_parse(text.p, text.n, NULL, &doc, NULL) != 0;
    if (r->json && !broken) {
        (void)buf_addstr(out, text);
        cli_text_json(out, 0);
        (void)buf_addc(out, '\n');
        return;
    }
    if (broken) {
        cli_text_safe(out, text);
        (void)buf_addc(out, '\n');
        return;
    }
    const struct json *ev = json_root(doc);
    const struct json *data = json_get(ev, "data");
    static const char *const members[] = { "subject", "job" };
    cli_text_safef(out, "%s %s", json_text(ev, "time"), json_text(ev, "type"));
    for (size_t i = 0; i < ARRAY_LEN(members); i++) {
        s = json_slice(ev, members[i]);
        if (s.n != 0) {
            (void)buf_addc(out, ' ');
            cli_text_safe(out, s);
        }
    }
    static const char *const details[] = { "reason", "node", "kind", "url", "detail" };
    for (size_t i = 0; data != NULL && data->type == JSON_OBJECT && i < ARRAY_LEN(details); i++) {
        s = json_slice(data, details[i]);
        if (s.n != 0 && !str_eqs(s, "none")) {
            (void)buf_addf(out, " %s=", details[i]);
            cli_text_safe(out, s);
        }
    }
    (void)buf_addc(out, '\n');
}

static int flush(struct reader *r, struct err *e)
{
    struct buf *out = &r->ctx->out;

    cli_convert(r->ctx);
    int rc = buf_error(out);
    rc = rc == 0 ? cli_write(STDOUT_FILENO, out->data, out->len) : rc;
    buf_reset(out);
    r->ctx->closed = rc != 0;
    return rc == 0 ? 0 : err_set(e, rc, "cannot write to stdout");
}

static int line_came(struct reader *r, struct str line, struct err *e)
{
    if (str_starts(line, "id: ")) {
        (void)str_copy(r->id, sizeof r->id, str_slice(line, 4, line.n));
        return 0;
    }
    if (!str_starts(line, "data: ")) {
        return 0;
    }
    show(r, str_slice(line, 6, line.n));
    if (r->id[0] != '\0') {
        memcpy(r->last, r->id, sizeof r->last);
    }
    r->id[0] = '\0';
    r->seen++;
    int rc = flush(r, e);
    return rc == 0 && r->want != 0 && r->seen >= r->want ? -ECANCELED : rc;
}

static int data_came(void *arg, struct str data, struct err *e)
{
    struct reader *r = arg;
    int rc = buf_addstr(&r->line, data) != 0
                 ? err_set(e, -EMSGSIZE, "cannot read an event from the node")
                 : 0;
    const char *end;

    while (rc == 0 && r->line.len != 0 && (end = memchr(r->line.data, '\n', r->line.len)) != NULL) {
        size_t n = (size_t)(end - r->line.data);
        rc = line_came(r, str_slice(buf_str(&r->line), 0, n), e);
        buf_consume(&r->line, n + 1);
    }
    return rc;
}

static int follow(struct reader *r, const char *target)
{
    struct err e = { 0 };

    for (int tries = 0;; tries++) {
        AUTO_BUF struct buf headers = BUF_INIT(512);
        uint64_t before = r->seen;
        int status = 0;
        if (r->last[0] != '\0') {
            (void)buf_addf(&headers, "Last-Event-ID: %s\r\n", r->last);
        }
        const struct cli_request req = { .method = "GET",
                                         .target = target,
                                         .headers = buf_cstr(&headers) };
        buf_reset(&r->line);
        r->id[0] = '\0';
        int rc = cli_stream(r->ctx, &req, data_came, r, &status, &e);
        if (rc == -ECANCELED) {
            return CLI_EXIT_OK;
        }
        if (rc == 0) {
            rc = err_say(&e, -ECONNRESET, "the node has closed the event stream");
        }
        /* Only a lost connection is worth a retry. */
        bool broken = status == 0 || (status == 200 && !r->ctx->closed &&
                                      (rc == -ECONNRESET || rc == -EPIPE || rc == -EPROTO));
        tries = r->seen > before ? 0 : tries;
        bool begun = r->seen != 0 || tries > 0;
        if (!broken || !begun || tries >= TRIES_MAX) {
            return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
        }
        sys_sleep_ms(PAUSE_MS);
    }
}

int cli_cmd_events(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct reader r = { .ctx = ctx, .json = ctx->view.format == CLI_FORMAT_JSON };
    const char *after = cli_args_value(&ctx->args, "after");
    const char *count = cli_args_value(&ctx->args, "count");

    if (count != NULL && str_u64_in(str_of(count), 1, UINT64_MAX, &r.want) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "'--count %s': expected a number of at least 1", count);
    }
    if (after != NULL &&
        (str_copy(r.last, sizeof r.last, str_of(after)) != 0 || strpbrk(after, "\r\n") != NULL)) {
        return cli_fail(CLI_EXIT_USAGE, "'--after %.40s': expected an event's id", after);
    }
    (void)buf_adds(&target, "/v1/events");
    cli_target_option(ctx, &target, "type");
    cli_target_option(ctx, &target, "job");
    buf_init(&r.line, LINE_MAX_BYTES);
    int code = follow(&r, buf_cstr(&target));
    buf_release(&r.line);
    return code;
}
