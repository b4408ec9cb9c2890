/* logs --all: lists a job's runs, and prints the log of each attempt with the run's id before each
 * line. The list comes newest first, so it is read whole before the oldest log is printed. */
#include <errno.h>
#include <string.h>

#include "agent/cli/sys_window.h"
#include "common/ids.h"

enum {
    RUNS_MAX = 4 * 1000 * 1000,
    FLUSH_BYTES = 64 * 1024,
    /* A longer log is not requested ahead: it may not fit into its socket's buffers, and the node
     * breaks off a response that is not read. */
    AHEAD_BYTES = 32 * 1024,
    ATTEMPTS_LISTED = 32, /* the node lists only the last attempts of a run */
};

struct listed_run {
    struct ulid id;
    uint32_t attempts;
    bool is_lost, is_long;
};

struct printing {
    const char *query;
    struct buf runs; /* struct listed_run */
    char run[ULID_TEXT_CAP];
    bool is_in_line;
    uint64_t bytes;     /* of all logs so far */
    bool is_incomplete; /* a warning has named what is missing */
    bool is_closed;     /* a write to stdout has failed */
    bool is_stopped;    /* no further log can be printed */
};

struct log_request {
    struct printing *printing;
    struct ulid run;
    uint32_t attempt;
    bool may_be_lost;
};

static int collect_runs(struct cli_ctx *ctx, const struct json *page, void *arg, struct err *e)
{
    struct printing *p = arg;

    p->is_incomplete = p->is_incomplete || json_first(page, "partial") != NULL;
    for (const struct json *run = json_first(page, "runs"); run != NULL; run = run->next) {
        struct listed_run listed = { .attempts = (uint32_t)json_count(run, "attempt"),
                                     .is_lost = str_eqs(json_slice(run, "reason"), "node_lost") };
        listed.is_long =
            json_count(run, "log_bytes") + json_count(run, "output_bytes") > AHEAD_BYTES;
        if (json_get(json_get(run, "batch"), "counts") != NULL) {
            continue; /* a batch's log consists of its runs' logs */
        }
        if (ulid_parse(json_slice(run, "id"), &listed.id) != 0) {
            return err_say(e, -EBADMSG, "the node's answer is not a list of runs");
        }
        if (buf_add(&p->runs, &listed, sizeof listed) != 0) {
            return err_say(e, -E2BIG, "there are too many runs: select some with --since");
        }
    }
    return 0;
}

static int print_lines(void *arg, struct str data, struct err *e)
{
    AUTO_BUF struct buf out = BUF_INIT(FLUSH_BYTES + data.n + 2 * (size_t)ULID_TEXT_CAP);
    struct printing *p = arg;
    int rc = 0;

    while (rc == 0 && data.n != 0) {
        const ptrdiff_t newline = str_find(data, '\n');
        const size_t len = newline < 0 ? data.n : (size_t)newline + 1;
        if (!p->is_in_line) {
            (void)buf_addf(&out, "%s ", p->run);
        }
        rc = buf_add(&out, data.p, len);
        p->is_in_line = newline < 0;
        p->bytes += len;
        data = str_slice(data, len, data.n);
        if (rc == 0 && (data.n == 0 || out.len >= FLUSH_BYTES)) {
            rc = cli_write_stored(buf_str(&out));
            buf_reset(&out);
        }
    }
    p->is_closed = rc != 0;
    return rc == 0 ? 0 : err_set(e, rc, "cannot write to stdout");
}

/* A node sends an empty log for an attempt whose executor was lost, or of which only a former owner
 * knows. Returns true for such an attempt. */
static bool is_attempt_lost(struct cli_ctx *ctx, const char *run, uint32_t attempt)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;
    size_t listed = 0;

    const char *target = CLI_TARGET("/v1/runs/", str_of(run), "");
    if (cli_get(ctx, target, &doc, &e) != 0) {
        return true;
    }
    const struct json *first = json_first(json_root(doc), "attempts");
    for (const struct json *a = first != NULL ? first : json_root(doc); a != NULL; a = a->next) {
        if (json_count(a, "attempt") == attempt) {
            return str_eqs(json_slice(a, "reason"), "node_lost") && !cli_json_null(a, "started_at");
        }
        listed++;
    }
    return listed < ATTEMPTS_LISTED;
}

static int print_attempt(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                         struct err *e)
{
    const struct log_request *log = item;
    struct printing *p = log->printing;
    const uint64_t before = p->bytes;
    const uint32_t attempt = log->attempt;
    int status = 0;

    if (p->is_stopped) {
        return 0;
    }
    ulid_format(log->run, p->run);
    const int rc = cli_stream(ctx, req, print_lines, p, &status, e);
    if (p->is_in_line && !p->is_closed) {
        (void)print_lines(p, STR("\n"), e);
    }
    if (p->is_closed || (rc != 0 && (status == 0 || status == 400 || status == 401))) {
        p->is_stopped = true;
        return cli_fail(CLI_EXIT_FAILED, "stopped at run %s: %s", p->run, e->text);
    }
    if (rc != 0) {
        p->is_incomplete = true;
        (void)cli_fail(0, "the log of run %s, attempt %u, is %s: %s", p->run, attempt,
                       status == 200 ? "incomplete" : "missing", e->text);
    } else if (log->may_be_lost && p->bytes == before && is_attempt_lost(ctx, p->run, attempt)) {
        p->is_incomplete = true;
        (void)cli_fail(
            0,
            "the log of run %s, attempt %u, is missing: its node was lost or has left, or a "
            "failover skipped that number",
            p->run, attempt);
    }
    return 0;
}

static void request_logs(struct cli_window *w, struct printing *p, const struct listed_run *run)
{
    for (uint32_t attempt = 1; attempt <= run->attempts; attempt++) {
        const struct log_request log = { p, run->id, attempt,
                                         attempt < run->attempts || run->is_lost };
        AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
        (void)buf_addf(&target, "/v1/runs/%s/logs?%sattempt=%u", ULID_TEXT(run->id), p->query,
                       attempt);
        const struct cli_request req = { .method = "GET", .target = buf_cstr(&target) };
        if (run->is_long) {
            (void)cli_window_finish(w, NULL);
        }
        (void)cli_window_add(w, &req, print_attempt, &log, sizeof log);
    }
}

static int print_runs(struct cli_ctx *ctx, struct printing *p)
{
    struct listed_run listed;
    struct cli_window w;

    cli_window_init(&w, ctx);
    for (size_t end = p->runs.len; end != 0 && !p->is_stopped; end -= sizeof listed) {
        memcpy(&listed, p->runs.data + end - sizeof listed, sizeof listed);
        request_logs(&w, p, &listed);
    }
    if (cli_window_finish(&w, NULL) != 0) {
        return CLI_EXIT_FAILED;
    }
    if (p->bytes == 0 && !p->is_incomplete && str_starts(str_of(p->query), "stream=stderr")) {
        (void)cli_fail(0, "nothing on stderr; --both prints stdout too");
    }
    return CLI_EXIT_OK;
}

/* Tells a job without such runs from a misspelled name. */
static int report_no_runs(struct cli_ctx *ctx, const char *job)
{
    struct err e;
    int status = 0;

    const char *target = CLI_TARGET("/v1/jobs/", str_of(job), "");
    (void)cli_call(ctx, "GET", target, STR(""), NULL, &status, &e);
    return status == 404 ? cli_fail(CLI_EXIT_FAILED, "there is no job '%s' (see 'agent jobs')", job)
                         : cli_fail(CLI_EXIT_OK, "no run of %s matches", job);
}

int cli_print_all_logs(struct cli_ctx *ctx, const char *query)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct printing p = { .query = query, .runs = BUF_INIT(RUNS_MAX * sizeof(struct listed_run)) };
    struct cli_pages pages = { .key = "runs" };
    const char *job = ctx->args.pos[0];
    struct err e;
    int code = cli_read_limit(ctx, 0, &pages.limit);

    if (code != 0) {
        return code;
    }
    job += str_starts(str_of(job), "job/") ? 4 : 0;
    const int rc = cli_target_runs(ctx, job, &target, &e);
    cli_target_add(&target, "batch", cli_args_has(&ctx->args, "batch") ? NULL : "any");
    pages.target = buf_cstr(&target);
    if (rc != 0 || cli_each_page(ctx, &pages, collect_runs, &p, &e) < 0) {
        code = cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    } else {
        code = p.runs.len != 0 ? print_runs(ctx, &p) : report_no_runs(ctx, job);
    }
    buf_release(&p.runs);
    return p.is_incomplete ? CLI_EXIT_FAILED : code;
}
