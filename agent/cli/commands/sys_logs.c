/* The commands logs, output, files and payload: they print a run's data unchanged, and can follow
 * its streams while it runs. */
#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "agent/jobs/run.h"
#include "common/form.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/sys/sys.h"

enum { TARGET_MAX = 8 * 1024, TRIES_MAX = 20, PAUSE_MS = 250 };

/* The progress of copying a stream to stdout, so that a broken download can resume. */
struct stream {
    uint64_t seen; /* bytes written so far */
    uint32_t crc;  /* of those bytes, if needs_crc */
    bool needs_crc;
    bool may_differ; /* a repeated request may give other bytes, as with --tail */
    const char *run; /* the run, if the stream is followed as it grows; else NULL */
    uint64_t skip;   /* bytes at the start of this response that were already written */
    bool closed;     /* a write to stdout failed: do not retry */
};

static int to_stdout(void *arg, struct str data, struct err *e)
{
    struct stream *s = arg;
    if (s->skip >= data.n) {
        s->skip -= data.n;
        return 0;
    }
    data = str_slice(data, (size_t)s->skip, data.n);
    s->skip = 0;
    int rc = cli_write_stored(data);
    if (rc != 0) {
        s->closed = true;
        return err_set(e, rc, "cannot write to stdout");
    }
    s->seen += data.n;
    if (s->needs_crc) {
        s->crc = run_add_to_checksum(s->crc, data);
    }
    return 0;
}

static int report_incomplete(uint64_t bytes)
{
    return cli_fail(
        CLI_EXIT_FAILED,
        "the output is incomplete: the node's response broke off after %llu bytes. For a batch, the next part may be "
        "on a missing node ('agent status' names those), or retention has deleted a part",
        (unsigned long long)bytes);
}

/* Pauses if the status says that the run's owner does not answer, until another node has had time
 * to take the run over. Returns whether to ask again. *until_ms begins as 0. */
static bool await_new_owner(int status, uint64_t *until_ms)
{
    if (status != 502 && status != 504 && (status != 503 || *until_ms == 0)) {
        return false;
    }
    if (*until_ms == 0) {
        *until_ms = sys_mono_ms() + 2 * (uint64_t)CLI_LOST_MS;
    }
    sys_sleep_ms(PAUSE_MS);
    return sys_mono_ms() < *until_ms;
}

/* Copies the response for target to stdout, and counts it in a new *s. resume says that
 * a repeated request gives the same bytes, so a broken download can continue. A followed stream
 * also continues if the node has named such a request. Returns the exit code. */
static int copy_counted_stream(struct cli_ctx *ctx, const char *target, bool resume,
                               struct stream *s)
{
    const struct cli_request req = { .method = "GET", .target = target };
    struct cli_contact contact = { .heard_ms = sys_mono_ms() };
    AUTO_BUF struct buf followed = BUF_INIT(TARGET_MAX);
    uint64_t owner_ms = 0;
    struct err e;
    (void)buf_adds(&followed, target);
    for (int tries = 0;; tries++) {
        uint64_t before = s->seen;
        int status = 0;
        s->skip = s->seen;
        int rc = s->run != NULL ? cli_contact_follow(ctx, &contact, s->run, &followed, to_stdout, s,
                                                     &status, &e)
                                : cli_stream(ctx, &req, to_stdout, s, &status, &e);
        if (rc == 0) {
            return CLI_EXIT_OK;
        }
        if (cli_contact_is_lost(&contact)) {
            return cli_fail(CLI_EXIT_FAILED, "%s", contact.why.text);
        }
        owner_ms = s->seen > before ? 0 : owner_ms;
        if (s->run != NULL && await_new_owner(status, &owner_ms)) {
            tries = 0;
            continue;
        }
        bool broken = status == 0 || (status == 200 && !s->closed && rc != -EPROTO);
        tries = s->seen > before ? 0 : tries;
        bool begun = status == 200 || s->seen > 0 || tries > 0 || s->run != NULL;
        const bool may_resume = resume || contact.is_repeatable || (s->run != NULL && s->seen == 0);
        if (!broken || !may_resume || !begun || tries >= TRIES_MAX) {
            return broken && status == 200 ? report_incomplete(s->seen)
                                           : cli_fail(CLI_EXIT_FAILED, "%s", e.text);
        }
        if (tries == 0 && ctx->tty_err) {
            (void)cli_fail(0, "%s; trying again", e.text);
        }
        sys_sleep_ms(PAUSE_MS);
    }
}

/* The same, but adds the bytes written to *bytes. */
static int copy_stream(struct cli_ctx *ctx, const char *target, bool resume, uint64_t *bytes)
{
    struct stream s = { .seen = 0 };
    const int code = copy_counted_stream(ctx, target, resume, &s);

    *bytes += s.seen;
    return code;
}

/* What a run's record said at one moment. */
struct sighting {
    uint64_t attempt; /* the latest */
    bool has_ended, is_batch;
    char state[16];
};

/* Reads the run's record. Retries for a while if the node is unreachable. Returns the exit code. */
static int fetch_run_state(struct cli_ctx *ctx, const char *run, struct sighting *ret)
{
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    struct err e;
    (void)buf_addf(&target, "/v1/runs/%s", run);
    const struct cli_request req = { .method = "GET",
                                     .target = buf_cstr(&target),
                                     .headers = "Accept: application/json\r\n",
                                     .answer_ms = ret->state[0] != '\0' ? CLI_SILENCE_MS : 0 };
    uint64_t owner_ms = 0;
    for (int tries = 0;; tries++) {
        AUTO_JSON struct json_doc *doc = NULL;
        int status = 0;
        int rc = cli_call_as(ctx, &req, &doc, &status, &e);
        if (rc == 0 && json_uint(json_get(json_root(doc), "attempt"), UINT32_MAX, &ret->attempt)) {
            ret->is_batch = cli_batch_counts(json_root(doc)) != NULL;
            ret->has_ended = cli_run_ended(json_root(doc));
            (void)str_copy(ret->state, sizeof ret->state, json_slice(json_root(doc), "state"));
            return CLI_EXIT_OK;
        }
        if (await_new_owner(status, &owner_ms)) {
            continue;
        }
        /* A node that has never answered is not waited for. */
        if (status != 0 || tries >= TRIES_MAX || ret->state[0] == '\0') {
            return cli_fail(CLI_EXIT_FAILED, "%s",
                            rc != 0 ? e.text : "the node's answer is not a run");
        }
        sys_sleep_ms(PAUSE_MS);
    }
}

/* Copies one attempt's log or output (the URL `path`) to stdout as it grows. Then updates *seen,
 * until the run has ended or has a later attempt. The request names the attempt, so that a broken
 * download never resumes in another attempt's stream. */
static int follow_attempt(struct cli_ctx *ctx, const char *run, const char *path, uint64_t attempt,
                          struct sighting *seen, struct stream *s)
{
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);

    (void)buf_addf(&target, "%sfollow=1&attempt=%llu", path, (unsigned long long)attempt);
    s->run = run;
    int code = copy_counted_stream(ctx, buf_cstr(&target), !s->may_differ, s);
    while (code == CLI_EXIT_OK && (code = fetch_run_state(ctx, run, seen)) == CLI_EXIT_OK &&
           !seen->has_ended && seen->attempt == attempt) {
        sys_sleep_ms(PAUSE_MS);
    }
    return code;
}

/* Copies the logs of the run's current and later attempts, until the run ends. The URL `first`
 * selects a part of the current attempt's log. */
static int follow_logs(struct cli_ctx *ctx, const char *run, const char *first, const char *later,
                       bool is_whole, uint64_t *bytes)
{
    struct sighting seen = { .attempt = 0 };
    int code = fetch_run_state(ctx, run, &seen);
    const char *path = first;

    for (uint64_t attempt = seen.attempt; code == CLI_EXIT_OK && attempt <= seen.attempt;
         attempt++) {
        struct stream s = { .may_differ = !is_whole && !seen.is_batch };
        code = follow_attempt(ctx, run, path, attempt, &seen, &s);
        *bytes += s.seen;
        path = later;
    }
    return code;
}

static int find_run(struct cli_ctx *ctx, char *run, size_t cap)
{
    struct err e;
    int rc = cli_resolve_run_exactly(ctx, ctx->args.pos[0], run, cap, &e);
    return rc == 0 ? 0 : cli_fail(CLI_EXIT_FAILED, "%s", e.text);
}

static int add_number(const struct cli_ctx *ctx, const char *option, struct buf *target)
{
    const char *value = cli_args_value(&ctx->args, option);
    uint64_t n = 0;
    if (value == NULL) {
        return 0;
    }
    if (str_u64(str_of(value), &n) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "'--%s %s': expected a number", option, value);
    }
    (void)buf_addf(target, "%s=%llu&", option, (unsigned long long)n);
    return 0;
}

/* Prints hints after a run's log: on a terminal, why the run failed; and if the log was empty
 * (`nothing`), how to get stdout, which other tools include in their logs. */
static void say_more(struct cli_ctx *ctx, const char *run, bool nothing)
{
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    AUTO_BUF struct buf why = BUF_INIT(4096);
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;
    (void)buf_addf(&target, "/v1/runs/%s", run);
    if (cli_get(ctx, buf_cstr(&target), &doc, &e) != 0) {
        return;
    }
    if (ctx->tty_err && cli_run_ended(json_root(doc)) && cli_run_exit(json_root(doc), &why) != 0 &&
        why.len > 0) {
        (void)cli_fail(0, "%s", buf_cstr(&why));
    }
    if (nothing && cli_json_num(json_root(doc), "output_bytes") > 0) {
        (void)cli_fail(0, "nothing on stderr; 'agent output %s' prints its stdout (%s)",
                       ctx->args.pos[0], CLI_BYTES_AT(json_root(doc), "output_bytes"));
    }
}

static int print_logs(struct cli_ctx *ctx, const char *run, const char *stream, uint64_t *bytes)
{
    const struct cli_args *a = &ctx->args;
    AUTO_BUF struct buf path = BUF_INIT(TARGET_MAX);
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    const char *since = cli_args_value(a, "since");
    const bool follows = cli_args_has(a, "follow");
    bool whole = since == NULL && !cli_args_has(a, "tail") && strcmp(stream, "both") != 0;
    (void)buf_addf(&path, "/v1/runs/%s/logs?stream=%s&%s", run, stream,
                   cli_args_has(a, "times") ? "times=1&" : "");
    (void)buf_addstr(&target, buf_str(&path));
    int code = add_number(ctx, "tail", &target);
    code = code == 0 ? add_number(ctx, "attempt", &target) : code;
    if (code != 0) {
        return code;
    }
    if (since != NULL) {
        char duration[CLI_DURATION_CAP];
        (void)buf_adds(&target, "since=");
        form_encode(&target, str_of(cli_duration(since, duration)));
        (void)buf_adds(&target, "&");
    }
    if (follows && !cli_args_has(a, "attempt")) {
        return follow_logs(ctx, run, buf_cstr(&target), buf_cstr(&path), whole, bytes);
    }
    (void)buf_addf(&target, "follow=%d", follows ? 1 : 0);
    struct stream s = { .run = follows ? run : NULL };
    code = copy_counted_stream(ctx, buf_cstr(&target), whole, &s);
    *bytes += s.seen;
    return code;
}

/* Is word a full id that the node knows no run for? It may then be a worker's id. cli_resolve_run()
 * does not tell, because it accepts any full id unchecked. */
static bool is_id_of_no_run(struct cli_ctx *ctx, const char *word)
{
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    struct ulid id;
    struct err e;
    int status = 0;
    if (ulid_parse(str_of(word), &id) == 0) {
        (void)buf_addf(&target, "/v1/runs/%s", word);
        (void)cli_call(ctx, "GET", buf_cstr(&target), STR(""), NULL, &status, &e);
    }
    return status == 404;
}

static int print_worker_log(struct cli_ctx *ctx, const struct json *worker)
{
    static const char *const of_runs[] = { "follow", "times", "tail", "since", "attempt" };
    uint64_t bytes = 0;
    for (size_t i = 0; i < ARRAY_LEN(of_runs); i++) {
        if (cli_args_has(&ctx->args, of_runs[i])) {
            return cli_fail(CLI_EXIT_USAGE,
                            "'--%s' applies only to runs: a worker's log is always printed whole",
                            of_runs[i]);
        }
    }
    const char *target = CLI_TARGET("/v1/workers/", json_slice(worker, "id"), "/logs");
    return copy_stream(ctx, target, false, &bytes);
}

static int print_all_logs(struct cli_ctx *ctx, const char *stream)
{
    AUTO_BUF struct buf query = BUF_INIT(TARGET_MAX);

    if (cli_args_has(&ctx->args, "follow") || cli_args_has(&ctx->args, "attempt")) {
        return cli_fail(CLI_EXIT_USAGE,
                        "'--follow' and '--attempt' are for one run, not for '--all'");
    }
    (void)buf_addf(&query, "stream=%s&%s", stream,
                   cli_args_has(&ctx->args, "times") ? "times=1&" : "");
    const int code = add_number(ctx, "tail", &query);
    return code != 0 ? code : cli_print_all_logs(ctx, buf_cstr(&query));
}

/* Says that --since has read only one run, if the user has named that run by its job. */
static void suggest_all(struct cli_ctx *ctx, const char *run)
{
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    const char *word = ctx->args.pos[0];
    struct err e;

    word += str_starts(str_of(word), "job/") ? 4 : 0;
    (void)buf_addf(&target, "/v1/runs/%s", run);
    if (cli_get(ctx, buf_cstr(&target), &doc, &e) == 0 &&
        str_eqs(json_slice(json_root(doc), "job"), word)) {
        (void)cli_fail(0, "this is only the newest run of %s: add --all for all its runs", word);
    }
}

int cli_cmd_logs(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    char run[64];
    uint64_t bytes = 0;
    bool out = cli_args_has(a, "stdout");
    bool err = cli_args_has(a, "stderr");
    bool both = cli_args_has(a, "both") || (out && err);
    AUTO_JSON struct json_doc *worker = NULL;
    struct err e;
    struct err no_worker;
    const char *stream = both ? "both" : out ? "stdout" : "stderr";
    const char *filter = cli_find_run_filter(a);
    if (cli_args_has(a, "all")) {
        return print_all_logs(ctx, stream);
    }
    if (filter != NULL) {
        return cli_fail(CLI_EXIT_USAGE, "'--%s' selects runs of a job: add '--all'", filter);
    }
    int rc = cli_resolve_run(ctx, a->pos[0], run, sizeof(run), &e);
    if ((rc == -ENOENT || (rc == 0 && is_id_of_no_run(ctx, a->pos[0]))) &&
        cli_call_worker(ctx, "GET", a->pos[0], &worker, &no_worker) == 0) {
        return print_worker_log(ctx, json_root(worker));
    }
    if (rc != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    if (cli_args_has(a, "since")) {
        suggest_all(ctx, run);
    }
    int code = print_logs(ctx, run, stream, &bytes);
    bool nothing = bytes == 0 && !out && !err && !both;
    if (code == 0 && (ctx->tty_err || nothing)) {
        say_more(ctx, run, nothing);
    }
    return code;
}

/* Reads the run's record, and chooses the attempt of --attempt or else the latest. */
static int choose_attempt(struct cli_ctx *ctx, const char *run, struct sighting *seen,
                          uint64_t *ret_attempt)
{
    const char *given = cli_args_value(&ctx->args, "attempt");

    if (given != NULL && str_u64(str_of(given), ret_attempt) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "'--attempt %s': expected a number", given);
    }
    const int code = fetch_run_state(ctx, run, seen);
    if (given == NULL) {
        *ret_attempt = seen->attempt;
    }
    return code;
}

/* Returns the exit code of a command that has delivered this attempt's output or files. */
static int judge_attempt(const char *run, uint64_t attempt, const struct sighting *seen)
{
    if (attempt < seen->attempt) {
        return cli_fail(CLI_EXIT_FAILED,
                        "this is not the result of run %s: attempt %llu did not succeed, and "
                        "'agent wait %s' prints the last attempt's output",
                        run, (unsigned long long)attempt, run);
    }
    if (!seen->has_ended) {
        return cli_fail(CLI_EXIT_FAILED,
                        "the result is incomplete: run %s is %s; 'agent wait %s' waits for it", run,
                        seen->state, run);
    }
    if (strcmp(seen->state, "succeeded") != 0) {
        return cli_fail(
            CLI_EXIT_FAILED,
            "the result may be incomplete: run %s has ended as %s; see 'agent inspect %s'", run,
            seen->state, run);
    }
    return CLI_EXIT_OK;
}

static int to_checksum(void *arg, struct str data, struct err *e)
{
    uint32_t *crc = arg;

    *crc = run_add_to_checksum(*crc, data);
    return 0;
}

/* A batch can succeed after the output of a failed run was printed: by stop_after, or by a retry of
 * that run. So what was printed is compared with the batch's output at its end. */
static int compare_with_result(struct cli_ctx *ctx, const char *batch, const char *path,
                               const struct stream *printed)
{
    const struct cli_request req = { .method = "GET", .target = path };
    uint32_t crc = 0;
    struct err e;
    int status;

    if (cli_stream(ctx, &req, to_checksum, &crc, &status, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    return crc == printed->crc
               ? CLI_EXIT_OK
               : cli_fail(CLI_EXIT_FAILED,
                          "this is not the result of batch %s: it has the output of a run that "
                          "failed; 'agent output %s' prints the result",
                          batch, batch);
}

/* Follows *attempt. Without --attempt it goes on to a later one, if stdout keeps nothing of the
 * earlier one. */
static int follow_output(struct cli_ctx *ctx, const char *run, const char *path, uint64_t *attempt,
                         struct sighting *seen)
{
    const off_t mark = cli_mark_output();

    for (;;) {
        struct stream s = { .needs_crc = seen->is_batch };
        const int code = follow_attempt(ctx, run, path, *attempt, seen, &s);
        if (code == CLI_EXIT_OK && seen->is_batch && seen->attempt == *attempt &&
            strcmp(seen->state, "succeeded") == 0) {
            return compare_with_result(ctx, run, path, &s);
        }
        if (code != CLI_EXIT_OK || seen->attempt <= *attempt ||
            cli_args_has(&ctx->args, "attempt") ||
            (s.seen != 0 && !cli_take_back_output(mark, s.seen, 0))) {
            return code;
        }
        *attempt = seen->attempt;
        if (ctx->tty_err) {
            (void)cli_fail(0, "run %s: attempt %llu begins", run, (unsigned long long)*attempt);
        }
    }
}

int cli_cmd_output(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    struct sighting seen = { .attempt = 0 };
    uint64_t attempt = 0;
    uint64_t bytes = 0;
    char run[64];
    int code = find_run(ctx, run, sizeof(run));
    code = code == 0 ? choose_attempt(ctx, run, &seen, &attempt) : code;
    if (code != 0) {
        return code;
    }
    (void)buf_addf(&target, "/v1/runs/%s/output?", run);
    if (cli_args_has(&ctx->args, "follow")) {
        code = follow_output(ctx, run, buf_cstr(&target), &attempt, &seen);
    } else {
        (void)buf_addf(&target, "follow=0&attempt=%llu", (unsigned long long)attempt);
        code = copy_stream(ctx, buf_cstr(&target), true, &bytes);
    }
    return code != 0 ? code : judge_attempt(run, attempt, &seen);
}

int cli_cmd_payload(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(TARGET_MAX);
    char run[64];
    uint64_t bytes = 0;
    int code = find_run(ctx, run, sizeof(run));
    if (code != 0) {
        return code;
    }
    (void)buf_addf(&target, "/v1/runs/%s/payload", run);
    return copy_stream(ctx, buf_cstr(&target), true, &bytes);
}

int cli_fetch_files(struct cli_ctx *ctx, const char *run, const char *dir)
{
    const char *target = CLI_TARGET("/v1/runs/", str_of(run), "/files.tar");
    return cli_unpack(ctx, target, dir);
}

int cli_cmd_files(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    const char *to = cli_args_value(a, "to");
    const bool tar = cli_args_has(a, "tar");
    const bool one = a->pos_len > 1;
    char run[64];
    struct sighting seen = { .attempt = 0 };
    uint64_t attempt = 0;
    uint64_t bytes = 0;
    if (one + tar + (to != NULL) > 1) {
        return cli_fail(CLI_EXIT_USAGE, "PATH, '--tar' and '--to' exclude each other");
    }
    if (tar && cli_is_tty(STDOUT_FILENO)) {
        return cli_fail(CLI_EXIT_USAGE,
                        "cannot write a tar file to a terminal: add '> FILE', or use '--to DIR'");
    }
    int code = find_run(ctx, run, sizeof(run));
    code = code == 0 ? choose_attempt(ctx, run, &seen, &attempt) : code;
    if (code != 0) {
        return code;
    }
    (void)buf_addf(&target, "/v1/runs/%s/files%s", run,
                   one                 ? "/"
                   : tar || to != NULL ? ".tar"
                                       : "");
    if (one) {
        const struct str path = str_of(a->pos[1]);
        form_encode_path(&target, str_starts(path, "./") ? str_slice(path, 2, path.n) : path);
    }
    (void)buf_addf(&target, "?attempt=%llu", (unsigned long long)attempt);
    if (to != NULL) {
        code = cli_unpack(ctx, buf_cstr(&target), to);
    } else if (one || tar) {
        code = copy_stream(ctx, buf_cstr(&target), true, &bytes);
    } else {
        code = cli_show(ctx, buf_cstr(&target), cli_view_files);
    }
    return code != 0 ? code : judge_attempt(run, attempt, &seen);
}
