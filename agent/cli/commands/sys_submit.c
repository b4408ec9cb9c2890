/* `agent submit`: sends the payload and the description of the run, and reads the node's response.
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cli/push/sys_archive.h"
#include "agent/cli/sys_cli.h"
#include "common/docker.h"
#include "common/form.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    TARGET_MAX = 64 * 1024,
    DOCUMENT_MAX = 1024 * 1024,
    HELD_MAX = 1024 * 1024,           /* a shorter stream needs no temporary file */
    SPOOLED_MAX = 1024 * 1024 * 1024, /* the default of http.max_body_bytes */
};

struct payload {
    int fd;        /* -1: there is no payload, or it is in text */
    bool in_place; /* use pread() at `sent`, so that the shared file offset does not move */
    int rest_fd;   /* a stream that goes on after the end of fd, or -1 */
    struct str text;
    struct buf held;  /* the bytes of a stream that were read last */
    const char *name; /* the payload's file name; NULL: none */
    bool has_length;
    uint64_t length;
    uint64_t sent;
    struct cli_progress *progress;
};

static ssize_t payload_source(void *arg, void *p, size_t n, struct err *e)
{
    struct payload *load = arg;
    ssize_t got =
        load->in_place ? sys_pread_full(load->fd, p, n, load->sent) : cli_read(load->fd, p, n);
    if (got == 0 && load->rest_fd >= 0) {
        got = cli_read(load->rest_fd, p, n);
    }
    if (got < 0) {
        return err_set(e, (int)got, "cannot read the payload");
    }
    load->sent += (uint64_t)got;
    if (cli_progress_due(load->progress)) {
        AUTO_BUF struct buf b = BUF_INIT(512);
        (void)buf_adds(&b, "uploading ");
        if (load->has_length) {
            cli_progress_bar(&b, load->sent, load->length);
            (void)buf_addc(&b, ' ');
        }
        (void)buf_adds(&b, CLI_BYTES((double)load->sent));
        if (load->has_length) {
            (void)buf_addf(&b, " of %s", CLI_BYTES((double)load->length));
        }
        cli_progress_show(load->progress, buf_cstr(&b));
    }
    return got;
}

/* Replaces load->held with the stream's next bytes. Fewer than HELD_MAX are its last. */
static int hold_next(struct payload *load, struct err *e)
{
    buf_reset(&load->held);
    char *room = buf_reserve(&load->held, HELD_MAX);
    ssize_t got = 1;
    size_t len = 0;

    while (got > 0 && len < HELD_MAX) {
        got = cli_read(load->rest_fd, room + len, HELD_MAX - len);
        len += got > 0 ? (size_t)got : 0;
    }
    if (got < 0) {
        return err_set(e, (int)got, "cannot read the payload");
    }
    buf_grow(&load->held, len);
    return 0;
}

/* Reads a pipe or socket before the request begins, because a node breaks off a body that pauses.
 * Beyond SPOOLED_MAX the upload begins, so that the node can refuse an endless stream. */
static int read_stream_ahead(struct payload *load, struct err *e)
{
    load->rest_fd = fd_take(&load->fd);
    int rc = hold_next(load, e);
    if (rc != 0 || load->held.len < HELD_MAX) {
        load->text = (struct str){ buf_cstr(&load->held), load->held.len };
        return rc;
    }
    load->fd = cli_open_scratch(e);
    load->in_place = true;
    for (rc = load->fd < 0 ? load->fd : 0; rc == 0; rc = hold_next(load, e)) {
        rc = sys_write_full(load->fd, load->held.data, load->held.len);
        if (rc != 0) {
            return err_set(e, rc, "cannot write the payload to TMPDIR");
        }
        load->length += load->held.len;
        load->has_length = load->held.len < HELD_MAX;
        if (load->has_length) {
            load->rest_fd = fd_close(load->rest_fd);
        }
        if (load->has_length || load->length > SPOOLED_MAX) {
            break;
        }
    }
    return rc;
}

/* Finds the payload's length. It stays unknown for devices, and for files in /proc, which report
 * size 0. */
static int measure(struct payload *load, struct err *e)
{
    struct stat st;
    if (fstat(load->fd, &st) != 0) {
        return err_set(e, -errno, "cannot read the payload");
    }
    if (S_ISDIR(st.st_mode)) {
        return err_say(e, -EISDIR, "the payload is a directory");
    }
    if (S_ISFIFO(st.st_mode) || S_ISSOCK(st.st_mode)) {
        return read_stream_ahead(load, e);
    }
    if (S_ISREG(st.st_mode)) {
        off_t at = lseek(load->fd, 0, SEEK_CUR);
        load->has_length = at >= 0 && at < st.st_size;
        load->length = load->has_length ? (uint64_t)(st.st_size - at) : 0;
    }
    return 0;
}

static int open_payload(const struct cli_ctx *ctx, bool wait, struct payload *load, struct err *e)
{
    const char *file = cli_args_value(&ctx->args, "payload");
    const char *data = cli_args_value(&ctx->args, "data");
    if (file != NULL && data != NULL) {
        return err_say(e, -EINVAL, "'--payload' and '--data' exclude each other");
    }
    if (data != NULL && data[0] != '@') {
        load->text = str_of(data);
        return 0;
    }
    if (data != NULL) {
        file = data + 1;
    }
    if (file == NULL && cli_args_has(&ctx->args, "step")) {
        return 0; /* a workflow tool passes its own stdin on to all of its steps */
    }
    if (file == NULL) {
        enum cli_stdin input = CLI_STDIN_NONE;
        const int refused = cli_stdin_classify(wait, &input, e);
        if (refused != 0 || input == CLI_STDIN_NONE) {
            return refused;
        }
        load->in_place = input == CLI_STDIN_FILE;
        file = "-";
    }
    struct stat st;
    if (strcmp(file, "-") != 0 && !str_starts(str_of(file), "/dev/") && stat(file, &st) == 0 &&
        S_ISREG(st.st_mode)) {
        load->name = file + (str_rfind(str_of(file), '/') + 1);
    }
    int rc = cli_open_input(file, &load->fd, e);
    if (rc == -ENOENT && docker_is_ports(str_of(file))) {
        return err_say(e, rc, "'-p %s': -p names the payload's file; %s", file,
                       docker_hint(STR("--publish")));
    }
    return rc != 0 ? rc : measure(load, e);
}

/* Does the name mean a job rather than an image? Asks the node: a bare word that is not a job means
 * the image word:latest. If the token may not read jobs, a job is assumed and the submit itself
 * gives the error. */
static bool is_job(struct cli_ctx *ctx, struct str name)
{
    struct err e = { .code = 0 };
    int status = 0;

    if (cli_is_image(name)) {
        return false;
    }
    const char *target = CLI_TARGET("/v1/jobs/", name, "");
    (void)cli_call(ctx, "GET", target, STR(""), NULL, &status, &e);
    return status != 404;
}

/* Builds the request's target and, for an image, the job document. The document goes into the query
 * if there is a payload; otherwise it is the body. */
static int address(struct cli_ctx *ctx, bool is_for_job, bool has_payload, struct buf *target,
                   struct buf *document, struct err *e)
{
    struct str name = str_of(ctx->args.pos[0]);
    if (is_for_job) {
        const char *flag = cli_submit_image_flag(&ctx->args);
        if (flag != NULL) {
            return err_say(e, -EINVAL,
                           "'--%s' is for images; '%s' is a job, so set this in its document (the "
                           "image is %s:latest)",
                           flag, ctx->args.pos[0], ctx->args.pos[0]);
        }
        AUTO_BUF struct buf options = BUF_INIT(DOCUMENT_MAX);
        int bad = cli_submit_run_options(&ctx->args, &options, e);
        cli_target(target, "/v1/jobs/", name, "/runs");
        if (bad == 0 && options.len != 0) {
            (void)buf_adds(target, "?spec=");
            form_encode(target, buf_str(&options));
        }
        if (bad == 0 && target->len > CLI_SUBMIT_MAX) {
            return err_say(
                e, -E2BIG,
                "the options and arguments of the run are too long; send large data as its "
                "payload");
        }
        return bad;
    }
    char step_dir[PATH_MAX] = "";
    int rc = cli_prepare_step(ctx, step_dir, e);
    rc = rc == 0 ? cli_submit_document(&ctx->args, step_dir, document, e) : rc;
    if (rc != 0) {
        return rc;
    }
    (void)buf_adds(target, "/v1/runs");
    if (has_payload) {
        size_t before = target->len;
        (void)buf_adds(target, "?spec=");
        form_encode(target, buf_str(document));
        if (target->len - before > CLI_SPEC_MAX) {
            return err_say(e, -E2BIG,
                           "the command line is too long to be sent together with a payload; "
                           "register a job with 'agent apply' instead");
        }
    }
    return 0;
}

int cli_submit_headers(const struct cli_ctx *ctx, unsigned nth, struct buf *headers, struct err *e)
{
    enum { VALUE_MAX = 1024 };
    static const struct {
        const char *variable, *header;
    } causes[] = { { "AGENT_RUN_ID", "Agent-Parent" },
                   { "TRACEPARENT", "traceparent" },
                   { "TRACESTATE", "tracestate" } };
    const char *key = cli_args_value(&ctx->args, "idempotency-key");
    (void)buf_adds(headers, "Accept: application/json\r\n");
    for (size_t i = 0; i < ARRAY_LEN(causes); i++) {
        const char *value = cli_variable(causes[i].variable);
        if (value != NULL && strlen(value) <= VALUE_MAX && str_is_printable(str_of(value))) {
            (void)buf_addf(headers, "%s: %s\r\n", causes[i].header, value);
        }
    }
    if (!str_is_printable(str_of(key))) {
        return err_say(e, -EINVAL, "'--idempotency-key': expected printable ASCII");
    }
    if (key != NULL && nth == 0) {
        (void)buf_addf(headers, "Idempotency-Key: %s\r\n", key);
    } else if (key != NULL) {
        (void)buf_addf(headers, "Idempotency-Key: %s#%u\r\n", key, nth);
    }
    return 0;
}

/* Adds the payload's file name as Content-Disposition, in the encoding of RFC 8187, which can carry
 * any name. */
static void add_payload_name(const struct cli_args *a, const char *of_file, struct buf *headers)
{
    const char *name =
        cli_args_has(a, "payload-name") ? cli_args_value(a, "payload-name") : of_file;

    if (name != NULL && name[0] != '\0') {
        (void)buf_adds(headers, "Content-Disposition: attachment; filename*=UTF-8''");
        form_encode(headers, str_slice(str_of(name), 0, NAME_MAX));
        (void)buf_adds(headers, "\r\n");
    }
}

struct submitted {
    struct json_doc *run;
    bool is_refused; /* so no run was made */
    bool is_job_unknown;
};

static int post(struct cli_ctx *ctx, struct payload *load, const char *target,
                const struct buf *document, struct submitted *ret, struct err *e)
{
    AUTO_BUF struct buf headers = BUF_INIT(8 * 1024);
    AUTO_BUF struct buf answer = BUF_INIT(CLI_ANSWER_MAX);
    bool has_payload = load->fd >= 0 || load->text.p != NULL;
    const char *type = cli_args_value(&ctx->args, "payload-type");
    int rc = cli_submit_headers(ctx, 0, &headers, e);
    if (has_payload) {
        add_payload_name(&ctx->args, load->name, &headers);
    }
    if (rc != 0) {
        return rc;
    }
    struct cli_request req = {
        .method = "POST",
        .target = target,
        .headers = buf_cstr(&headers),
        .type = has_payload         ? type != NULL ? type : "application/octet-stream"
                : document->len > 0 ? "application/json"
                                    : NULL,
        .body = has_payload ? load->text : buf_str(document),
    };
    if (load->fd >= 0) {
        req.source = payload_source;
        req.source_arg = load;
        req.has_length = load->has_length;
        req.length = load->length;
    }
    int status = 0;
    ret->is_refused = false;
    rc = cli_http_call(ctx->http, &req, &answer, &status, e);
    cli_progress_clear(load->progress);
    if (rc != 0) {
        return rc;
    }
    if (status != 200 && status != 202) {
        struct err said;
        char code[64];
        rc = cli_problem(status, buf_str(&answer), code, &said);
        ret->is_refused = status / 100 == 4;
        ret->is_job_unknown = strcmp(code, "unknown_job") == 0;
        bool unknown = strcmp(code, "unknown_image") == 0;
        bool bare = unknown && !str_starts(str_of(target), "/v1/jobs/") &&
                    !cli_is_image(str_of(ctx->args.pos[0]));
        const char *data = cli_args_value(&ctx->args, "data");
        bool detach = unknown && data != NULL && cli_is_image(str_of(data));
        return err_say(e, rc, "%s%s%s%s%s", said.text, bare ? "; no job has that name, either" : "",
                       detach ? "; '-d " : "", detach ? data : "",
                       detach ? "' sends that text as the payload: leave out -d" : "");
    }
    if (json_parse(buf_cstr(&answer), answer.len, NULL, &ret->run, e) != 0) {
        (void)err_prefix(e, "the node's answer");
        return -EPROTO;
    }
    return 0;
}

static int submit_to(struct cli_ctx *ctx, bool is_for_job, struct payload *load,
                     struct submitted *ret, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    AUTO_BUF struct buf document = BUF_INIT(DOCUMENT_MAX);
    const bool has_payload = load->fd >= 0 || load->text.p != NULL;
    const int rc = address(ctx, is_for_job, has_payload, &target, &document, e);

    *ret = (struct submitted){ .is_refused = true };
    return rc == 0 ? post(ctx, load, buf_cstr(&target), &document, ret, e) : rc;
}

/* A payload that can be sent twice goes to the job at once. Only after a refusal is the node asked
 * whether the name means an image. */
static int submit_by_name(struct cli_ctx *ctx, struct payload *load, struct submitted *ret,
                          struct err *e)
{
    const struct str name = str_of(ctx->args.pos[0]);

    if (cli_is_image(name) || (load->fd >= 0 && !load->has_length)) {
        return submit_to(ctx, is_job(ctx, name), load, ret, e);
    }
    const int rc = submit_to(ctx, true, load, ret, e);
    if (!ret->is_refused || (!ret->is_job_unknown && is_job(ctx, name))) {
        return rc;
    }
    if (load->fd >= 0 && !load->in_place && lseek(load->fd, -(off_t)load->sent, SEEK_CUR) < 0) {
        return err_set(e, -errno, "cannot read the payload");
    }
    load->sent = 0;
    return submit_to(ctx, false, load, ret, e);
}

static int submit(struct cli_ctx *ctx, bool wait, struct cli_progress *progress,
                  struct json_doc **ret_doc, struct err *e)
{
    struct payload load = {
        .fd = -1, .rest_fd = -1, .held = BUF_INIT(HELD_MAX + 1), .progress = progress
    };
    struct submitted submitted = {};
    int rc = open_payload(ctx, wait, &load, e);

    if (rc == 0 && wait && !cli_args_has(&ctx->args, "pipeline")) {
        cli_http_open_spare(ctx); /* for the second stream */
    }
    rc = rc == 0 ? submit_by_name(ctx, &load, &submitted, e) : rc;
    *ret_doc = submitted.run;
    fd_close(load.fd);
    fd_close(load.rest_fd);
    buf_release(&load.held);
    return rc;
}

static bool should_wait(const struct cli_args *a)
{
    return cli_args_has(a, "wait") || cli_args_has(a, "step");
}

/* Returns the exit code for options that are misplaced or exclude each other, or CLI_EXIT_OK. */
static int check_options(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    const bool wait = should_wait(a);

    if (a->passed_option.n != 0) {
        const struct str option =
            is_job(ctx, str_of(a->pos[0])) ? a->passed_option : a->passed_long_option;
        if (option.n != 0) {
            return cli_refuse_passed_option(a, option);
        }
    }
    if (cli_args_has(a, "step") &&
        (cli_args_has(a, "detach") || cli_args_has(a, "each") || cli_args_has(a, "count"))) {
        return cli_fail(CLI_EXIT_USAGE, "'--step' excludes '--detach', '--each' and '--count'");
    }
    if (cli_args_has(a, "target") && !cli_args_has(a, "step")) {
        return cli_fail(CLI_EXIT_USAGE, "'--target' needs '--step'");
    }
    if (wait && cli_args_has(a, "detach")) {
        return cli_fail(CLI_EXIT_USAGE, "'--wait' and '--detach' exclude each other");
    }
    if (cli_args_has(a, "pipeline") &&
        (!wait || cli_args_has(a, "tag") || cli_args_has(a, "as-ended"))) {
        return cli_fail(CLI_EXIT_USAGE,
                        "'--pipeline' needs '--wait', and excludes '--tag' and '--as-ended'");
    }
    if (cli_args_has(a, "to") && (!wait || cli_args_has(a, "pipeline") || cli_args_has(a, "each") ||
                                  cli_args_has(a, "count"))) {
        return cli_fail(CLI_EXIT_USAGE,
                        "'--to' needs '--wait', and excludes '--pipeline', '--each' and '--count'");
    }
    return CLI_EXIT_OK;
}

static int await_result(struct cli_ctx *ctx, const char *id, struct json_doc **record,
                        struct cli_progress *progress)
{
    const char *dir = cli_args_value(&ctx->args, "to");
    struct err e;
    AUTO_FD int signals = cli_catch_signals(&e);

    if (signals < 0) {
        return cli_fail(CLI_EXIT_AGENT, "%s", e.text);
    }
    if (cli_args_has(&ctx->args, "step")) {
        cli_catch_hangup(signals); /* the workflow tool deletes the step's outputs then */
    }
    if (cli_args_has(&ctx->args, "pipeline")) {
        return cli_wait_pipeline(ctx, id, signals, progress);
    }
    const int code = cli_wait_run(ctx, id, TAKE(*record), signals, progress);
    if (code != CLI_EXIT_OK || dir == NULL) {
        return code;
    }
    cli_unblock_signals();
    if (cli_fetch_files(ctx, id, dir) != CLI_EXIT_OK) {
        return cli_fail(
            CLI_EXIT_AGENT,
            "run %s succeeded, but its files were not fetched: 'agent files %s --to DIR' "
            "fetches them into a directory that lacks them",
            id, id);
    }
    return CLI_EXIT_OK;
}

/* Returns the environment's entry KEY=VALUE for this key, or NULL. */
static const char *find_variable(const char *key)
{
    const size_t len = strlen(key);

    for (char **entry = environ; *entry != NULL; entry++) {
        if (strncmp(*entry, key, len) == 0 && (*entry)[len] == '=') {
            return *entry;
        }
    }
    return NULL;
}

/* Completes each option `-e KEY` that has no value with the value of KEY in this process's
 * environment. Removes the option if KEY is not set there. */
static void resolve_variables(struct cli_args *a)
{
    size_t len = 0;

    for (size_t i = 0; i < a->given_len; i++) {
        struct cli_given given = a->given[i];
        if (strcmp(given.option->name, "env") == 0 && strchr(given.value, '=') == NULL) {
            given.value = find_variable(given.value);
            if (given.value == NULL) {
                continue;
            }
        }
        a->given[len++] = given;
    }
    a->given_len = len;
}

/* Adds two variables that the sandbox's init applies. With STEP_UMASK a step's files get the modes
 * of a local command's. With STEP_STDIN a step cannot take the caller's input for an empty one. */
static void describe_caller(struct cli_args *a)
{
    static const struct cli_option env = { .name = "env" };
    static char entry[sizeof "STEP_UMASK=777"];
    const mode_t mask = umask(0);

    (void)umask(mask);
    (void)snprintf(entry, sizeof entry, "STEP_UMASK=%03o", mask & 0777);
    a->given[a->given_len++] = (struct cli_given){ &env, entry };
    if (!cli_args_has(a, "payload") && !cli_args_has(a, "data") && cli_stdin_may_have_data()) {
        a->given[a->given_len++] = (struct cli_given){ &env, "STEP_STDIN=unreadable" };
    }
}

int cli_cmd_submit(struct cli_ctx *ctx)
{
    struct err e;
    AUTO_JSON struct json_doc *doc = NULL;
    struct cli_progress progress;
    bool shown = false;
    bool wait = should_wait(&ctx->args);
    if (check_options(ctx) != CLI_EXIT_OK) {
        return CLI_EXIT_USAGE;
    }
    if (cli_wants_progress(ctx, &shown, &e) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "%s", e.text);
    }
    resolve_variables(&ctx->args);
    if (cli_args_has(&ctx->args, "step")) {
        describe_caller(&ctx->args);
    }
    cli_progress_init(&progress, shown);
    if (cli_args_has(&ctx->args, "each") || cli_args_has(&ctx->args, "count")) {
        if (cli_args_has(&ctx->args, "payload-name") || cli_args_has(&ctx->args, "payload-type")) {
            return cli_fail(CLI_EXIT_USAGE,
                            "'--payload-name' and '--payload-type' cannot be used with '--each' or "
                            "'--count'");
        }
        return cli_submit_batch(ctx, wait, &progress);
    }
    for (size_t i = 0; i < ctx->args.given_len; i++) {
        const char *option = ctx->args.given[i].option->name;
        if (str_among(str_of(option), "concurrency stop-after then as-ended tag")) {
            return cli_fail(CLI_EXIT_USAGE, "'--%s' needs '--each' or '--count'", option);
        }
    }
    int rc = submit(ctx, wait, &progress, &doc, &e);
    if (rc == -EINVAL) {
        return cli_fail(CLI_EXIT_USAGE, "%s", e.text);
    }
    if (rc != 0) {
        return cli_fail(wait ? CLI_EXIT_AGENT : CLI_EXIT_FAILED, "%s", e.text);
    }
    char id[64];
    if (str_copy(id, sizeof(id), json_slice(json_root(doc), "id")) != 0 || id[0] == '\0') {
        return cli_fail(wait ? CLI_EXIT_AGENT : CLI_EXIT_FAILED, "the node's answer names no run");
    }
    if (wait && json_flag(json_root(doc), "deleted")) {
        return cli_fail(CLI_EXIT_AGENT,
                        "this idempotency key has started run %s, which was deleted", id);
    }
    if (wait) {
        return await_result(ctx, id, &doc, &progress);
    }
    if (ctx->view.format == CLI_FORMAT_TABLE) {
        ctx->view.format = CLI_FORMAT_QUIET; /* print only the id, for scripts */
    }
    cli_view_run(&ctx->view, json_root(doc));
    return cli_print(ctx, CLI_EXIT_OK);
}
