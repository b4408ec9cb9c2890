/* The commands trigger, schedule and secret. */
#include <errno.h>
#include <signal.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/form.h"
#include "common/text.h"

enum { BODY_MAX = 64 * 1024 * 1024 };

/* Appends the URL path that lists the triggers of one job, or of all jobs if job is NULL. */
static void list_target(struct buf *target, const char *job)
{
    cli_target(target, job != NULL ? "/v1/triggers?job=" : "/v1/triggers",
               str_of(job != NULL ? job : ""), "");
}

/* Appends the URL path of an operation on the trigger that the arguments name. */
static void add_trigger_path(struct buf *target, const char *verb, const struct cli_args *a)
{
    (void)buf_addf(target, "/v1/triggers/%s", verb);
    for (size_t i = 1; i < a->pos_len; i++) {
        (void)buf_addc(target, '/');
        form_encode_path(target, str_of(a->pos[i]));
    }
}

/* ---- test ---- */

int cli_check_headers(const struct cli_args *a, struct err *e)
{
    const char *text;
    size_t i = 0;

    while ((text = cli_args_next(a, "header", &i)) != NULL) {
        ptrdiff_t colon = str_find(str_of(text), ':');
        if (colon < 1 || strpbrk(text, "\r\n") != NULL || strcspn(text, " \t") < (size_t)colon) {
            return err_say(e, -EINVAL, "'%s' is not a header: write -H 'X-GitHub-Event: push'",
                           text);
        }
    }
    return 0;
}

/* Writes the headers of the event to test. Each gets the prefix "Agent-Test-", so that the node
 * does not take it for a header of this request. */
static int test_headers(const struct cli_args *a, struct buf *out, struct err *e)
{
    const char *text;
    size_t i = 0;
    const int rc = cli_check_headers(a, e);

    if (rc != 0) {
        return rc;
    }
    (void)buf_adds(out, "Accept: application/json\r\n");
    while ((text = cli_args_next(a, "header", &i)) != NULL) {
        (void)buf_addf(out, "Agent-Test-%s\r\n", text);
    }
    return buf_error(out) == 0 ? 0 : err_say(e, -EINVAL, "the headers are too long");
}

/* Prints whether the trigger would fire, and then the result of each part of its condition. */
static int test_print(struct cli_ctx *ctx, const struct json *root)
{
    const struct json *parts = json_get(root, "parts");
    struct str problem = json_slice(root, "payload_problem");

    const bool would = json_flag(root, "would_fire");
    cli_text_line(&ctx->out, "%s%s", would ? "yes: " : "no: ", json_text(root, "detail"));
    if (problem.n != 0) {
        cli_text_line(&ctx->out, "%.*s", STR_ARG(problem));
    }
    for (const struct json *m = parts != NULL ? parts->child : NULL; m != NULL; m = m->next) {
        struct str found = json_slice(m, "found");
        const bool holds = json_flag(m, "holds");
        cli_text_line(&ctx->out, "%s%s%s%.*s", holds ? "  yes  " : "  no   ",
                      json_text(m, "condition"), found.n != 0 ? ": " : "", STR_ARG(found));
    }
    return cli_print(ctx, would ? CLI_EXIT_OK : CLI_EXIT_FAILED);
}

/* ---- test, fire, pause, resume ---- */

/* Runs `agent trigger VERB` (test, fire, pause or resume) and returns the exit code. `trigger` is
 * the first argument. If that is only the job's name, a second argument `name` may name the
 * trigger; otherwise name is NULL. */
static int trigger_do(struct cli_ctx *ctx, const char *verb, const char *trigger, const char *name)
{
    struct err e = { 0 };
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf body = BUF_INIT(BODY_MAX);
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf headers = BUF_INIT(HTTP1_HEAD_MAX);
    const char *query = cli_args_value(&ctx->args, "query");

    add_trigger_path(&target, verb, &ctx->args);
    cli_target_option(ctx, &target, "topic");
    if (query != NULL) {
        (void)buf_addc(&target, strchr(buf_cstr(&target), '?') == NULL ? '?' : '&');
        cli_escape_query(&target, str_of(query));
    }
    int rc = cli_read_payload(&ctx->args, "", &body, &e);
    rc = rc == 0 ? test_headers(&ctx->args, &headers, &e) : rc;
    const struct cli_request req = { .method = "POST",
                                     .target = buf_cstr(&target),
                                     .type = cli_payload_type(buf_str(&body)),
                                     .headers = buf_cstr(&headers),
                                     .body = buf_str(&body) };
    rc = rc == 0 ? cli_call_as(ctx, &req, &doc, NULL, &e) : rc;
    if (rc != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    const struct json *root = json_root(doc);
    if (ctx->view.format == CLI_FORMAT_JSON) {
        cli_view_json(&ctx->view, root);
        return cli_print(ctx, CLI_EXIT_OK);
    }
    if (strcmp(verb, "test") == 0) {
        return test_print(ctx, root);
    }
    if (strcmp(verb, "fire") == 0) {
        cli_text_line(&ctx->out, "%s", json_text(root, "id"));
    } else if (ctx->view.format != CLI_FORMAT_QUIET) {
        (void)buf_addf(&ctx->out, "trigger/%s%s%s %sd\n", trigger, name != NULL ? "/" : "",
                       name != NULL ? name : "", verb);
    }
    return cli_print(ctx, CLI_EXIT_OK);
}

/* ---- backfill ---- */

static volatile sig_atomic_t stop_signal;

static void note_signal(int number)
{
    stop_signal = number;
}

/* Fires the schedule for the time `at`. If `at` is NULL, lists the times of --from and --to. */
static int call_backfill(struct cli_ctx *ctx, const char *at, struct str payload,
                         struct json_doc **ret_doc, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf answer = BUF_INIT(CLI_ANSWER_MAX);
    char code[64];
    int status = 0;

    add_trigger_path(&target, "backfill", &ctx->args);
    cli_target_add(&target, "at", at);
    if (at == NULL) {
        cli_target_option(ctx, &target, "from");
        cli_target_option(ctx, &target, "to");
    }
    const struct cli_request req = { .method = at != NULL ? "POST" : "GET",
                                     .target = buf_cstr(&target),
                                     .type = cli_payload_type(payload),
                                     .body = payload };
    int rc = cli_http_call(ctx->http, &req, &answer, &status, e);
    if (rc != 0) {
        return at != NULL
                   ? err_prefix(e, "no answer for %s; a run may have been started for that time",
                                at)
                   : rc;
    }
    if (status / 100 == 2) {
        return json_parse(buf_cstr(&answer), answer.len, NULL, ret_doc, e);
    }
    return cli_problem(status, buf_str(&answer), code, e);
}

/* Warns if the planned time of the run that was fired for `at` lies, in UTC, on a day that the user
 * has not named. A program that takes its date from that time would work on the wrong day. */
static void warn_of_other_date(struct cli_ctx *ctx, const char *at, struct str run)
{
    enum { DATE_LEN = 10 };
    AUTO_JSON struct json_doc *doc = NULL;
    const bool is_range = !cli_args_has(&ctx->args, "at");
    const struct str first = str_of(is_range ? cli_args_value(&ctx->args, "from") : at);
    const struct str last = str_of(is_range ? cli_args_value(&ctx->args, "to") : at);
    struct str date = str_of(at); /* the times of a range are in UTC already */
    struct err e;

    const char *target = CLI_TARGET("/v1/runs/", run, "");
    if (!is_range && cli_get(ctx, target, &doc, &e) == 0) {
        date = json_slice(json_root(doc), "scheduled_at");
    }
    date = str_slice(date, 0, DATE_LEN);
    if (date.n == DATE_LEN && str_is_printable(date) &&
        (str_cmp(date, str_slice(first, 0, DATE_LEN)) < 0 ||
         str_cmp(date, str_slice(last, 0, DATE_LEN)) > 0)) {
        (void)cli_fail(
            0,
            "warning: this run has the date %.*s in AGENT_SCHEDULED_AT, which is in UTC: "
            "let the program convert that time to the schedule's zone before it takes "
            "the date",
            STR_ARG(date));
    }
}

/* Fires the schedule for one time, and prints the run at once. */
static int fire_time(struct cli_ctx *ctx, const char *at, struct str payload, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const int rc = call_backfill(ctx, at, payload, &doc, e);

    if (rc != 0) {
        return rc;
    }
    if (ctx->view.format == CLI_FORMAT_JSON) {
        cli_view_json(&ctx->view, json_root(doc));
    } else {
        cli_text_line(&ctx->out, "%s", json_text(json_root(doc), "id"));
    }
    (void)cli_print(ctx, CLI_EXIT_OK);
    warn_of_other_date(ctx, at, json_slice(json_root(doc), "id"));
    return 0;
}

/* Fires the times of --from and --to in order. A first signal stops it between two times. */
static int fire_range(struct cli_ctx *ctx, struct str payload, struct err *e)
{
    const struct sigaction stop = { .sa_handler = note_signal,
                                    .sa_flags = (int)SA_RESETHAND | SA_RESTART };
    AUTO_JSON struct json_doc *doc = NULL;
    size_t fired = 0;
    struct str at;
    int rc = call_backfill(ctx, NULL, STR(""), &doc, e);

    if (rc != 0) {
        return rc;
    }
    (void)sigaction(SIGINT, &stop, NULL);
    (void)sigaction(SIGTERM, &stop, NULL);
    (void)signal(SIGPIPE, SIG_IGN);
    for (const struct json *v = json_first(json_root(doc), "times"); json_str(v, &at);
         v = v->next) {
        rc = stop_signal != 0 || ctx->closed ? err_say(e, -EINTR, "interrupted")
                                             : fire_time(ctx, at.p, payload, e);
        if (rc != 0) {
            return err_prefix(e, "fired %zu of %zu times (continue with --from %s)", fired,
                              json_get(json_root(doc), "times")->count, at.p);
        }
        fired++;
    }
    return fired != 0
               ? 0
               : err_say(e, -ENOENT,
                         "nothing was fired: the schedule has no past occurrence between --from "
                         "and --to");
}

static int run_backfill(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf payload = BUF_INIT(BODY_MAX);
    const struct cli_args *a = &ctx->args;
    const char *at = cli_args_value(a, "at");
    const bool is_range = at == NULL;
    struct err e = { 0 };

    if (a->pos_len < 2 || strcmp(a->pos[0], "fire") != 0 || cli_args_has(a, "from") != is_range ||
        cli_args_has(a, "to") != is_range) {
        return cli_fail(CLI_EXIT_USAGE,
                        "usage: agent trigger fire TRIGGER [--at TIME | --from TIME --to TIME]");
    }
    int rc = cli_read_payload(a, "", &payload, &e);
    if (rc == 0) {
        rc = is_range ? fire_range(ctx, buf_str(&payload), &e)
                      : fire_time(ctx, at, buf_str(&payload), &e);
    }
    if (rc != 0) {
        return cli_fail(stop_signal != 0 ? 128 + stop_signal : CLI_EXIT_FAILED, "%s", e.text);
    }
    return ctx->closed ? CLI_EXIT_FAILED : CLI_EXIT_OK;
}

int cli_cmd_trigger(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;

    if (cli_args_has(a, "at") || cli_args_has(a, "from") || cli_args_has(a, "to")) {
        return run_backfill(ctx);
    }
    if (a->pos_len == 0 || (strcmp(a->pos[0], "ls") == 0 && a->pos_len < 3)) {
        AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
        list_target(&target, a->pos_len == 2 ? a->pos[1] : NULL);
        return cli_show_list(ctx, buf_cstr(&target), cli_view_triggers,
                             "'agent trigger ls JOB' shows those of one job");
    }
    if (str_among(str_of(a->pos[0]), "test fire pause resume") && a->pos_len > 1) {
        return trigger_do(ctx, a->pos[0], a->pos[1], a->pos_len == 3 ? a->pos[2] : NULL);
    }
    return cli_fail(CLI_EXIT_USAGE,
                    "agent trigger takes ls [JOB], or test, fire, pause or resume TRIGGER");
}

int cli_cmd_schedule(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;

    if (strcmp(ctx->args.pos[0], "next") != 0) {
        return cli_fail(CLI_EXIT_USAGE, "agent schedule takes next JOB");
    }
    list_target(&target, ctx->args.pos[1]);
    if (cli_get(ctx, buf_cstr(&target), &doc, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    if (!cli_has_schedule(json_root(doc))) {
        return cli_fail(CLI_EXIT_FAILED, "there is no job '%s' with a schedule", ctx->args.pos[1]);
    }
    cli_view_schedule(&ctx->view, json_root(doc));
    return cli_print(ctx, CLI_EXIT_OK);
}

/* ---- secrets ---- */

static int secret_change(struct cli_ctx *ctx, const char *method, const char *name, struct str body)
{
    struct err e = { 0 };
    AUTO_JSON struct json_doc *doc = NULL;

    const char *target = CLI_TARGET("/v1/secrets/", str_of(name), "");
    const struct cli_request request = {
        .method = method, .target = target, .type = "application/octet-stream", .body = body
    };
    if (cli_call_as(ctx, &request, &doc, NULL, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s: %s", name, e.text);
    }
    if (ctx->view.format != CLI_FORMAT_QUIET) {
        (void)buf_addf(&ctx->out, "secret/%s %s\n", name, body.n != 0 ? "set" : "deleted");
    }
    int code = cli_print(ctx, CLI_EXIT_OK);
    struct str warning = json_slice(json_root(doc), "warning");
    return warning.n == 0 ? code
                          : cli_fail(code, "warning: secret '%s': %.*s", name, STR_ARG(warning));
}

/* Returns the value to store for the secret that was read as `raw`. Text is converted to UTF-8 (in
 * `text`), and anything else is kept unchanged. Only a single line, as from echo, loses its line
 * break: ssh refuses a key without its final one. */
static struct str secret_value(struct str raw, struct buf *text)
{
    if (text_to_utf8(raw, text, NULL) != 0 || !str_is_utf8(buf_str(text))) {
        return raw;
    }
    struct str line = buf_str(text);
    line.n -= str_ends(line, "\r\n") ? 2 : str_ends(line, "\n") ? 1 : 0;
    bool is_one_line = true;
    for (size_t i = 0; i < line.n; i++) {
        if (line.p[i] == '\n' || line.p[i] == '\r') {
            is_one_line = false;
        } else if (((unsigned char)line.p[i] < ' ' && line.p[i] != '\t') || line.p[i] == 0x7f) {
            return raw;
        }
    }
    return is_one_line ? line : buf_str(text);
}

static int secret_set(struct cli_ctx *ctx)
{
    struct err e = { 0 };
    AUTO_BUF struct buf raw = BUF_INIT(BODY_MAX);
    AUTO_BUF struct buf text = BUF_INIT(BODY_MAX);

    if (ctx->args.pos_len != 2) {
        return cli_fail(CLI_EXIT_USAGE, "usage: agent secret set NAME < FILE");
    }
    if (isatty(STDIN_FILENO)) {
        return cli_fail(CLI_EXIT_USAGE,
                        "the secret is not read from a terminal; pipe it in, or use: agent "
                        "secret set %s < FILE",
                        ctx->args.pos[1]);
    }
    if (cli_read_input("-", &raw, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    const struct str value = secret_value(buf_str(&raw), &text);
    if (value.n == 0) {
        return cli_fail(CLI_EXIT_USAGE, "the secret is empty");
    }
    return secret_change(ctx, "PUT", ctx->args.pos[1], value);
}

int cli_cmd_secret(struct cli_ctx *ctx)
{
    const char *verb = ctx->args.pos[0];
    int code = CLI_EXIT_OK;

    if (strcmp(verb, "set") == 0) {
        return secret_set(ctx);
    }
    if (strcmp(verb, "ls") == 0) {
        return cli_show(ctx, "/v1/secrets", cli_view_secrets);
    }
    if (strcmp(verb, "rm") != 0 || ctx->args.pos_len < 2) {
        return cli_fail(CLI_EXIT_USAGE, "agent secret takes set NAME, ls, or rm NAME ...");
    }
    for (size_t i = 1; i < ctx->args.pos_len; i++) {
        int one = secret_change(ctx, "DELETE", ctx->args.pos[i], (struct str){ 0 });
        code = one != CLI_EXIT_OK ? one : code;
    }
    return code;
}
