/* The commands that list and show things: status, history, runs, jobs, nodes, images, inspect and
 * others. */
#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/sys_window.h"
#include "agent/image/image.h"
#include "common/form.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/sys/sys.h"

enum { RUNS_DEFAULT = 20 };

/* Prints the Status with the list of problems as one more member. */
static int show_status(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf text = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_JSON struct json_doc *status = NULL;
    AUTO_JSON struct json_doc *list = NULL;
    AUTO_JSON struct json_doc *both = NULL;
    struct json_w w;
    struct err e;
    const struct json_limits limits = { .nodes_max = CLI_ANSWER_MAX };

    if (cli_get(ctx, "/v1/status", &status, &e) != 0 ||
        cli_get(ctx, "/v1/problems", &list, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    json_w_begin(&w, &text);
    json_w_members(&w, json_root(status), "");
    const struct json *problems = json_get(json_root(list), "problems");
    if (problems != NULL) {
        json_kv_value(&w, "problems", problems);
    }
    json_w_end(&w);
    if (json_parse(text.data, text.len, &limits, &both, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    cli_view_status(&ctx->view, json_root(both));
    return cli_print(ctx, CLI_EXIT_OK);
}

/* Prints the status page repeatedly, in place on a terminal, until the user presses q or Ctrl-C.
 * After the first page, a failed request is retried. */
static int watch_status(struct cli_ctx *ctx)
{
    enum { EVERY_MS = 2000 };
    bool in_place = cli_can_redraw(STDOUT_FILENO) && ctx->view.format == CLI_FORMAT_TABLE;
    for (bool first = true;; first = false) {
        ctx->view.now_us = sys_wall_us();
        (void)buf_adds(&ctx->out, in_place ? "\033[H\033[2J" : first ? "" : "\n");
        int code = show_status(ctx);
        if (code != CLI_EXIT_OK && (first || ctx->closed)) {
            return code;
        }
        if (cli_pause(EVERY_MS)) {
            return CLI_EXIT_OK;
        }
    }
}

int cli_cmd_status(struct cli_ctx *ctx)
{
    return cli_args_has(&ctx->args, "watch") ? watch_status(ctx) : show_status(ctx);
}

int cli_cmd_history(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    (void)buf_adds(&target, "/v1/history");
    cli_target_option(ctx, &target, "since");
    cli_target_option(ctx, &target, "step");
    return cli_show(ctx, buf_cstr(&target), cli_view_history);
}

static int nodes_remove(struct cli_ctx *ctx)
{
    int code = CLI_EXIT_OK;

    for (size_t i = 1; i < ctx->args.pos_len; i++) {
        AUTO_JSON struct json_doc *doc = NULL;
        struct err e;
        const char *target = CLI_TARGET("/v1/nodes/", str_of(ctx->args.pos[i]), "");
        if (cli_call(ctx, "DELETE", target, STR(""), &doc, NULL, &e) != 0) {
            code = cli_fail(CLI_EXIT_FAILED, "%s", e.text);
        } else {
            (void)buf_addf(&ctx->out, "%s removed\n", ctx->args.pos[i]);
        }
    }
    return cli_print(ctx, code);
}

static int activate_node(struct cli_ctx *ctx)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;

    const char *target = CLI_TARGET("/v1/nodes/", str_of(ctx->args.pos[1]), "/activate");
    if (cli_call(ctx, "POST", target, STR(""), &doc, NULL, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    (void)buf_addf(&ctx->out, "%s waits for no other node any more\n", ctx->args.pos[1]);
    return cli_print(ctx, CLI_EXIT_OK);
}

int cli_cmd_nodes(struct cli_ctx *ctx)
{
    if (ctx->args.pos_len == 0) {
        return cli_show(ctx, "/v1/nodes", cli_view_nodes);
    }
    if (ctx->args.pos_len == 2 && strcmp(ctx->args.pos[0], "activate") == 0) {
        return activate_node(ctx);
    }
    if (ctx->args.pos_len > 1) {
        return strcmp(ctx->args.pos[0], "rm") == 0
                   ? nodes_remove(ctx)
                   : cli_fail(CLI_EXIT_USAGE,
                              "agent nodes takes one NODE, activate NODE, or rm NODE ...");
    }
    struct err e = { .code = 0 };
    int status = 0;
    const char *target = CLI_TARGET("/v1/nodes/", str_of(ctx->args.pos[0]), "");
    /* "ls" lists, as with other commands, unless a node has that name. */
    if (strcmp(ctx->args.pos[0], "ls") == 0 &&
        cli_call(ctx, "GET", target, STR(""), NULL, &status, &e) != 0 && status == 404) {
        return cli_show(ctx, "/v1/nodes", cli_view_nodes);
    }
    return cli_show(ctx, target, cli_view_node);
}

int cli_cmd_members(struct cli_ctx *ctx)
{
    return cli_show(ctx, "/v1/members", cli_view_members);
}

/* ---- lists that come in pages ---- */

int cli_read_limit(const struct cli_ctx *ctx, uint64_t standard, uint64_t *ret)
{
    const char *given = cli_args_value(&ctx->args, "limit");
    *ret = standard;
    if (given != NULL && str_u64(str_of(given), ret) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "'--limit %s': expected a number", given);
    }
    return 0;
}

int cli_cmd_table(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct cli_pages p = { .key = "rows", .view = cli_view_table };
    int rc = cli_read_limit(ctx, 0, &p.limit);
    (void)buf_adds(&target, "/v1/table");
    cli_target_option(ctx, &target, "type");
    p.target = buf_cstr(&target);
    return rc != 0 ? rc : cli_show_pages(ctx, &p);
}

/* Adds an option that names a run to the query, resolved to the run's full id. */
static int target_run(struct cli_ctx *ctx, struct buf *target, const char *option, struct err *e)
{
    const char *word = cli_args_value(&ctx->args, option);
    char id[64];
    if (word == NULL || strcmp(word, "any") == 0) {
        cli_target_add(target, option, word);
        return 0;
    }
    int rc = cli_resolve_run(ctx, word, id, sizeof id, e);
    if (rc == 0 && strcmp(option, "pipeline") == 0) { /* the user may name any step */
        AUTO_JSON struct json_doc *doc = NULL;
        rc = cli_get_pipeline(ctx, str_of(id), &doc, e);
        cli_target_add(target, option, rc == 0 ? json_text(json_root(doc), "id") : NULL);
        return rc;
    }
    cli_target_add(target, option, rc == 0 ? id : NULL);
    return rc;
}

static void view_counts(struct cli_view *v, const struct json *root)
{
    const struct json *counts = json_get(root, "counts");
    const size_t start = v->out->len;
    struct json_w w;

    if (v->format != CLI_FORMAT_JSON || counts == NULL || json_first(root, "partial") == NULL) {
        cli_view_counts(v, counts);
        return;
    }
    json_w_init(&w, v->out, true);
    json_w_obj(&w);
    json_w_members(&w, counts, "");
    json_kv_value(&w, "partial", json_get(root, "partial"));
    json_w_end(&w);
    (void)buf_addc(v->out, '\n');
    cli_text_json(v->out, start);
}

int cli_target_runs(struct cli_ctx *ctx, const char *job, struct buf *target, struct err *e)
{
    static const char *const filters[] = { "state", "trigger", "reason", "since", "until", "id" };
    const char *label;

    (void)buf_adds(target, "/v1/runs");
    cli_target_add(target, "job", job);
    for (size_t i = 0; i < ARRAY_LEN(filters); i++) {
        cli_target_option(ctx, target, filters[i]);
    }
    for (size_t i = 0; (label = cli_args_next(&ctx->args, "label", &i)) != NULL;) {
        cli_target_add(target, "label", label);
    }
    cli_target_add(target, "node", cli_args_value(&ctx->args, "on"));
    int rc = target_run(ctx, target, "batch", e);
    rc = rc != 0 ? rc : target_run(ctx, target, "parent", e);
    return rc != 0 ? rc : target_run(ctx, target, "pipeline", e);
}

const char *cli_find_run_filter(const struct cli_args *args)
{
    static const char *const names[] = { "state",    "batch",  "on",    "until",
                                         "trigger",  "reason", "label", "parent",
                                         "pipeline", "id",     "limit" };

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if (cli_args_has(args, names[i])) {
            return names[i];
        }
    }
    return NULL;
}

struct removal {
    char id[64];
    const char *word;
};

static int print_removal(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                         struct err *e)
{
    const struct removal *r = item;

    if (cli_call_as(ctx, req, NULL, NULL, e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s: %s", r->word, e->text);
    }
    if (ctx->view.format != CLI_FORMAT_QUIET) {
        cli_text_line(&ctx->out, "%s removed", r->id);
    }
    return 0;
}

/* Prints the ids that it deletes, because a word such as "last" names another run afterwards. */
static int remove_runs(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    struct cli_window w;
    int code = CLI_EXIT_OK;

    if (strcmp(a->pos[0], "rm") != 0) {
        return cli_fail(CLI_EXIT_USAGE, "unexpected argument '%s': -j selects the runs of a job",
                        a->pos[0]);
    }
    if (a->pos_len == 1 || cli_find_run_filter(a) != NULL || cli_args_has(a, "job") ||
        cli_args_has(a, "since") || cli_args_has(a, "count")) {
        return cli_fail(CLI_EXIT_USAGE, "'agent runs rm' takes RUN ..., and no filters");
    }
    cli_window_init(&w, ctx);
    for (size_t i = 1; i < a->pos_len; i++) {
        struct removal r = { .word = a->pos[i] };
        struct err e;
        /* A pattern or an unset shell variable would resolve to the newest run of any job. */
        const bool is_vague = strchr(a->pos[i], '*') != NULL || a->pos[i][0] == '\0' ||
                              strcmp(a->pos[i], "job/") == 0;
        const int rc = is_vague ? err_say(&e, -EINVAL, "name one run, by its id")
                                : cli_resolve_run_in_window(&w, r.word, r.id, sizeof r.id, &e);
        const char *target = CLI_TARGET("/v1/runs/", str_of(r.id), "");
        const struct cli_request req = cli_json_request("DELETE", target, STR(""));
        if (rc != 0) {
            code = cli_fail(CLI_EXIT_FAILED, "%s: %s", r.word, e.text);
        } else {
            (void)cli_window_add(&w, &req, print_removal, &r, sizeof r);
        }
    }
    return cli_print(ctx, cli_window_finish(&w, NULL) != 0 ? CLI_EXIT_FAILED : code);
}

int cli_cmd_runs(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct cli_pages p = { .key = "runs", .view = cli_view_runs };
    struct err e;
    if (ctx->args.pos_len != 0) {
        return remove_runs(ctx);
    }
    int rc = cli_read_limit(ctx, RUNS_DEFAULT, &p.limit);
    if (rc != 0) {
        return rc;
    }
    if (cli_target_runs(ctx, cli_args_value(&ctx->args, "job"), &target, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    if (cli_args_has(&ctx->args, "count")) {
        cli_target_add(&target, "counts", "true");
        cli_target_add(&target, "limit", "1");
        return cli_show_items(ctx, buf_cstr(&target), view_counts, "runs");
    }
    p.target = buf_cstr(&target);
    return cli_show_pages(ctx, &p);
}

int cli_cmd_batches(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);

    (void)buf_adds(&target, "/v1/batches");
    cli_target_option(ctx, &target, "job");
    cli_target_option(ctx, &target, "state");
    cli_target_option(ctx, &target, "limit");
    return cli_show_list(ctx, buf_cstr(&target), cli_view_batches,
                         "-n shows up to 1000, -j and -s filter them");
}

/* ---- runs that have used up their retries ---- */

static void failed_pages(const struct cli_ctx *ctx, struct buf *target, struct cli_pages *p)
{
    (void)buf_adds(target, "/v1/runs?state=failed,timed_out,lost");
    cli_target_option(ctx, target, "job");
    *p = (struct cli_pages){ .target = buf_cstr(target), .key = "runs", .view = cli_view_runs };
}

/* A cli_page_fn that appends each run's id, NUL-terminated, to the struct buf in arg. */
static int keep_ids(struct cli_ctx *ctx, const struct json *root, void *arg, struct err *e)
{
    struct buf *ids = arg;

    for (const struct json *run = json_first(root, "runs"); run != NULL; run = run->next) {
        (void)buf_addstr(ids, json_slice(run, "id"));
        (void)buf_addc(ids, '\0');
    }
    return buf_error(ids) == 0 ? 0 : err_say(e, buf_error(ids), "the list is too long");
}

/* Retries all failed runs. It reads their whole list first, because a retried run may fail again
 * and reappear in it. */
static int retry_all(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf ids = BUF_INIT(8ULL * CLI_ANSWER_MAX);
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct cli_window w;
    struct cli_pages p;
    struct err e;
    int code = CLI_EXIT_OK;

    failed_pages(ctx, &target, &p);
    if (cli_each_page(ctx, &p, keep_ids, &ids, &e) < 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    cli_window_init(&w, ctx);
    for (size_t at = 0; at < ids.len && !ctx->closed; at += strlen(ids.data + at) + 1) {
        cli_run_post(&w, ids.data + at, ids.data + at, "retry");
        code = cli_print(ctx, code);
    }
    const bool has_failed = cli_window_finish(&w, NULL) != 0 || ctx->has_partial_list;
    return cli_print(ctx, has_failed ? CLI_EXIT_FAILED : code);
}

int cli_cmd_failed(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct cli_pages p;
    bool all = cli_args_has(a, "all");

    if (a->pos_len == 0 || (strcmp(a->pos[0], "ls") == 0 && a->pos_len == 1)) {
        failed_pages(ctx, &target, &p);
        int rc = cli_read_limit(ctx, RUNS_DEFAULT, &p.limit);
        return rc != 0 ? rc : cli_show_pages(ctx, &p);
    }
    if (strcmp(a->pos[0], "retry") != 0 || all == (a->pos_len > 1)) {
        return cli_fail(CLI_EXIT_USAGE, "agent failed takes ls, retry RUN ..., or retry --all");
    }
    return all ? retry_all(ctx) : cli_post_to_runs(ctx, 1, "retry");
}

typedef int remove_fn(struct cli_ctx *ctx, const char *name, struct err *e);

/* Calls `remove` for each argument after the subcommand "rm", and prints a line for each success.
 * Returns the exit code. */
static int remove_each(struct cli_ctx *ctx, remove_fn *remove)
{
    struct err e;
    int code = CLI_EXIT_OK;
    for (size_t i = 1; i < ctx->args.pos_len; i++) {
        if (remove(ctx, ctx->args.pos[i], &e) != 0) {
            code = cli_fail(CLI_EXIT_FAILED, "%s: %s", ctx->args.pos[i], e.text);
        } else if (ctx->view.format != CLI_FORMAT_QUIET) {
            cli_text_line(&ctx->out, "%s removed", ctx->args.pos[i]);
        }
    }
    return cli_print(ctx, code);
}

static int remove_job(struct cli_ctx *ctx, const char *name, struct err *e)
{
    const char *target = CLI_TARGET("/v1/jobs/", str_of(name), "");
    return cli_call(ctx, "DELETE", target, STR(""), NULL, NULL, e);
}

int cli_cmd_jobs(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    const char *word = a->pos_len > 0 ? a->pos[0] : "ls";
    if (strcmp(word, "rm") == 0 && cli_args_has(a, "label")) {
        return cli_fail(CLI_EXIT_USAGE,
                        "'agent jobs rm' takes job names, not --label; 'agent jobs -q -l LABEL' "
                        "lists the names");
    }
    if (strcmp(word, "rm") == 0) {
        return a->pos_len > 1 ? remove_each(ctx, remove_job)
                              : cli_fail(CLI_EXIT_USAGE, "which job? agent jobs rm JOB ...");
    }
    if (strcmp(word, "ls") != 0 || a->pos_len > 1) {
        return cli_fail(CLI_EXIT_USAGE,
                        "'agent jobs %s': expected ls or rm ('agent inspect JOB' shows one job)",
                        word);
    }
    struct cli_pages p = {
        .target = "/v1/jobs", .key = "jobs", .view = cli_view_jobs, .filters_labels = true
    };
    int rc = cli_read_limit(ctx, 0, &p.limit);
    return rc != 0 ? rc : cli_show_pages(ctx, &p);
}

/* ---- images ---- */

static int remove_image(struct cli_ctx *ctx, const char *name, struct err *e)
{
    struct image_ref ref;
    int rc = image_ref_parse(str_of(name), &ref, e);
    if (rc != 0) {
        return rc;
    }
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    if (ref.digest.algo != DIGEST_NONE) {
        /* A digest removes the manifest with all its tags, through the registry API. */
        (void)buf_addf(&target, "/v2/%s/manifests/%s", ref.repository, DIGEST_TEXT(&ref.digest));
    } else {
        struct str host = image_ref_host(str_of(name));
        (void)buf_adds(&target, "/v1/images/");
        form_encode(&target, host);
        (void)buf_adds(&target, host.n > 0 ? "/" : "");
        form_encode_path(&target, str_of(ref.repository));
        (void)buf_addf(&target, "?tag=%s", ref.tag);
    }
    return cli_call(ctx, "DELETE", buf_cstr(&target), STR(""), NULL, NULL, e);
}

static int prune_images(struct cli_ctx *ctx)
{
    struct err e;
    AUTO_JSON struct json_doc *doc = NULL;
    if (!cli_args_has(&ctx->args, "yes") && cli_is_tty(STDIN_FILENO) && ctx->tty_err) {
        static const char question[] = "Drop all blobs that no tag and no run needs? [y/N] ";
        char answer[8] = { 0 };
        (void)cli_write(STDERR_FILENO, question, sizeof(question) - 1);
        if (sys_read(STDIN_FILENO, answer, sizeof(answer) - 1) <= 0 ||
            (answer[0] != 'y' && answer[0] != 'Y')) {
            return cli_fail(CLI_EXIT_FAILED, "not confirmed, so nothing was removed");
        }
    }
    if (cli_call(ctx, "POST", "/v1/images/prune", STR(""), &doc, NULL, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    if (ctx->view.format == CLI_FORMAT_JSON) {
        cli_view_json(&ctx->view, json_root(doc));
    } else {
        (void)buf_adds(&ctx->out, "pruned");
        JSON_EACH (item, json_root(doc)) {
            double n = 0;
            if (!json_real(item, &n)) {
                continue;
            }
            cli_text_safef(&ctx->out, ", %.*s ", STR_ARG(item->key));
            if (str_ends(item->key, "bytes")) {
                (void)buf_adds(&ctx->out, CLI_BYTES(n));
            } else {
                (void)buf_addf(&ctx->out, "%.0f", n);
            }
        }
        (void)buf_addc(&ctx->out, '\n');
    }
    return cli_print(ctx, CLI_EXIT_OK);
}

static int list_images(struct cli_ctx *ctx)
{
    AUTO_JSON struct json_doc *images = NULL;
    struct err e;

    if (cli_get(ctx, "/v1/images?cluster=true", &images, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    cli_view_images(&ctx->view, json_root(images));
    const int code = cli_print(ctx, CLI_EXIT_OK);
    /* Only a warning, because other nodes have replicas of a silent node's images. */
    (void)cli_check_partial(json_root(images), "images", code);
    return code;
}

int cli_cmd_images(struct cli_ctx *ctx)
{
    const char *word = ctx->args.pos_len > 0 ? ctx->args.pos[0] : "ls";
    if (strcmp(word, "ls") == 0 && ctx->args.pos_len < 2) {
        return list_images(ctx);
    }
    if (strcmp(word, "rm") == 0) {
        return ctx->args.pos_len > 1
                   ? remove_each(ctx, remove_image)
                   : cli_fail(CLI_EXIT_USAGE, "which image? agent images rm REPOSITORY:TAG ...");
    }
    if (strcmp(word, "prune") == 0 && ctx->args.pos_len < 2) {
        return prune_images(ctx);
    }
    return cli_fail(CLI_EXIT_USAGE, "'agent images %s': expected ls, rm or prune", word);
}

/* ---- resolving the user's name for a run ---- */

/* Finds the run in the list whose id begins or ends with word. Returns 0 with dst set, -ENOENT, or
 * -EEXIST if several match. */
static int search_runs(const struct json *root, struct str word, char *dst, size_t cap,
                       struct err *e)
{
    AUTO_BUF struct buf several = BUF_INIT(512);
    size_t found = 0;
    JSON_EACH (run, json_list(root, "runs")) {
        struct str id = json_slice(run, "id");
        struct ulid known;
        if (ulid_parse(id, &known) != 0 || !cli_run_matches(id, word)) {
            continue;
        }
        if (found++ == 0 && str_copy(dst, cap, id) != 0) {
            return -ENOENT;
        }
        if (found <= 4) {
            cli_text_safef(&several, "%s%.*s", found > 1 ? ", " : "", STR_ARG(id));
        }
    }
    if (found > 1) {
        return err_say(e, -EEXIST, "'%.*s' matches %zu runs: %s%s", STR_ARG(word), found,
                       buf_cstr(&several), found > 4 ? ", ..." : "");
    }
    return found == 1 ? 0 : -ENOENT;
}

/* Finds the newest run in the list whose image is `word`, parsed as 'agent submit' would. */
static int search_image(const struct json *root, struct str word, char *dst, size_t cap)
{
    struct image_ref wanted;
    struct image_ref has;
    if (image_ref_parse(word, &wanted, NULL) != 0) {
        return -ENOENT;
    }
    JSON_EACH (run, json_list(root, "runs")) {
        if (image_ref_parse(json_slice(run, "image"), &has, NULL) == 0 &&
            strcmp(has.repository, wanted.repository) == 0 && strcmp(has.tag, wanted.tag) == 0 &&
            digest_eq(&has.digest, &wanted.digest)) {
            return str_copy(dst, cap, json_slice(run, "id"));
        }
    }
    return -ENOENT;
}

/* Finds the newest run of a job, or of all jobs if job is empty, that is no debug run. Returns 0
 * with dst set, -ENOENT, or a connection error. */
static int newest_run(struct cli_ctx *ctx, struct str job, char *dst, size_t cap, struct err *e)
{
    for (size_t limit = 1, seen = 0; limit <= 1000 && seen == limit / 10; limit *= 10) {
        AUTO_JSON struct json_doc *doc = NULL;
        AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
        int status = 0;
        (void)buf_addf(&target, "/v1/runs?limit=%zu", limit);
        cli_target(&target, job.n != 0 ? "&job=" : "", job, "");
        int rc = cli_call(ctx, "GET", buf_cstr(&target), STR(""), &doc, &status, e);
        if (rc != 0) {
            /* an error response means that this is not a job's name */
            return status != 0 ? -ENOENT : rc;
        }
        ctx->has_partial_list = json_first(json_root(doc), "partial") != NULL;
        seen = 0;
        for (const struct json *r = json_first(json_root(doc), "runs"); r != NULL; r = r->next) {
            if (json_get(r, "debug") == NULL) {
                return str_copy(dst, cap, json_slice(r, "id"));
            }
            seen++;
        }
    }
    return -ENOENT;
}

/* Searches all stored runs by the beginning of the id. A failed request counts as not found. */
static int search_older(struct cli_ctx *ctx, struct str start, char *dst, size_t cap, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const char *target = CLI_TARGET("/v1/runs?id=", start, "");
    return cli_get(ctx, target, &doc, e) == 0 ? search_runs(json_root(doc), start, dst, cap, e)
                                              : -ENOENT;
}

/* Gets the job with this name. Returns false if there is none or the request fails. */
static bool get_job(struct cli_ctx *ctx, struct str name, struct json_doc **ret_doc, struct err *e)
{
    int status = 0;
    const char *target = CLI_TARGET("/v1/jobs/", name, "");
    return cli_call(ctx, "GET", target, STR(""), ret_doc, &status, e) == 0;
}

int cli_resolve_run(struct cli_ctx *ctx, const char *word, char *dst, size_t cap, struct err *e)
{
    struct ulid id;
    struct str w = str_of(word);
    bool is_run = str_starts(w, "run/");
    bool is_job = str_starts(w, "job/");
    w = is_run || is_job ? str_slice(w, 4, w.n) : w;
    if (!is_job && ulid_parse(w, &id) == 0) {
        return str_copy(dst, cap, str_of(ULID_TEXT(id)));
    }
    /* Try a job's name before a partial id, because a run's id may happen to end with a job's name.
     */
    int rc = is_run ? -ENOENT : newest_run(ctx, w, dst, cap, e);
    /* No job of this name has a run. Only now read the word as a run id in the form of a UUID or an
     * IronWorker task id, because a job's name may look like those. */
    if (rc == -ENOENT && !is_job &&
        (ulid_parse_uuid(w, &id) == 0 || ulid_parse_short(w, &id) == 0)) {
        return str_copy(dst, cap, str_of(ULID_TEXT(id)));
    }
    if (rc == -ENOENT && !is_run && !is_job && str_eqs(w, "last")) {
        rc = newest_run(ctx, STR(""), dst, cap, e);
    }
    if (rc == -ENOENT && !is_job) {
        AUTO_JSON struct json_doc *recent = NULL;
        rc = cli_get(ctx, "/v1/runs?limit=1000", &recent, e);
        rc = rc == 0 ? search_runs(json_root(recent), w, dst, cap, e) : rc;
        rc = rc == -ENOENT && !is_run ? search_image(json_root(recent), w, dst, cap) : rc;
        rc = rc == -ENOENT && str_starts(w, "0") ? search_older(ctx, w, dst, cap, e) : rc;
    }
    AUTO_JSON struct json_doc *job = NULL;
    if (rc == -ENOENT && !is_run && str_is_name(w) && get_job(ctx, w, &job, e)) {
        return err_say(e, rc, "job '%.*s' has no runs; 'agent submit %.*s' starts one", STR_ARG(w),
                       STR_ARG(w));
    }
    return rc == -ENOENT ? err_say(e, rc, "there is no run '%s' (see 'agent runs')", word) : rc;
}

int cli_resolve_run_exactly(struct cli_ctx *ctx, const char *word, char *dst, size_t cap,
                            struct err *e)
{
    ctx->has_partial_list = false;
    const int rc = cli_resolve_run(ctx, word, dst, cap, e);

    return rc != 0 || !ctx->has_partial_list
               ? rc
               : err_say(e, -EAGAIN,
                         "a node does not answer, so '%s' may mean another run than %s: name "
                         "the run by its whole id",
                         word, dst);
}

int cli_resolve_run_in_window(struct cli_window *w, const char *word, char *dst, size_t cap,
                              struct err *e)
{
    struct ulid id;

    if (ulid_parse(str_of(word), &id) != 0) {
        (void)cli_window_finish(w, NULL);
    }
    return cli_resolve_run_exactly(w->ctx, word, dst, cap, e);
}

/* Prints a run and its pipeline. The tree of the runs that caused it or that it caused follows, if
 * it has further runs, and then the error of a failed run. --tree prints only that tree. */
static int show_run(struct cli_ctx *ctx, const struct json *run)
{
    AUTO_JSON struct json_doc *chain = NULL;
    struct err e;
    if (cli_args_has(&ctx->args, "tree")) {
        if (cli_chain(ctx, run, &chain, &e) != 0) {
            return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
        }
        cli_view_runs(&ctx->view, json_root(chain));
        return cli_print(ctx, CLI_EXIT_OK);
    }
    cli_view_run(&ctx->view, run);
    if (ctx->view.format != CLI_FORMAT_TABLE) {
        return cli_print(ctx, CLI_EXIT_OK);
    }
    const size_t shown = cli_show_pipeline(ctx, json_slice(run, "id"));
    if (cli_chain(ctx, run, &chain, &e) == 0 &&
        json_list(json_root(chain), "runs")->count > (shown != 0 ? shown : 1)) {
        (void)buf_addc(&ctx->out, '\n');
        cli_view_runs(&ctx->view, json_root(chain));
    }
    const int code = cli_print(ctx, CLI_EXIT_OK); /* the node that has the log may be slow */
    cli_show_failure(ctx, run, shown != 0);
    return cli_print(ctx, code);
}

int cli_cmd_inspect(struct cli_ctx *ctx)
{
    struct err e;
    struct ulid id;
    AUTO_JSON struct json_doc *doc = NULL;
    struct str word = str_of(ctx->args.pos[0]);
    bool is_id = ulid_parse(word, &id) == 0 || str_starts(word, "run/");
    struct str job = str_starts(word, "job/") ? str_slice(word, 4, word.n) : word;
    if (cli_args_has(&ctx->args, "revision")) {
        return cli_inspect_revision(ctx);
    }
    if (!is_id && !cli_args_has(&ctx->args, "tree") && get_job(ctx, job, &doc, &e)) {
        cli_view_job(&ctx->view, json_root(doc));
        return cli_print(ctx, CLI_EXIT_OK);
    }
    char run[64];
    int rc = cli_resolve_run(ctx, ctx->args.pos[0], run, sizeof(run), &e);
    int status = 0;
    if (rc == 0) {
        AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
        (void)buf_addf(&target, "/v1/runs/%s", run);
        rc = cli_call(ctx, "GET", buf_cstr(&target), STR(""), &doc, &status, &e);
    }
    struct err no_worker;
    if ((rc == -ENOENT || status == 404) &&
        cli_call_worker(ctx, "GET", ctx->args.pos[0], &doc, &no_worker) == 0) {
        cli_view_worker(&ctx->view, json_root(doc));
        return cli_print(ctx, CLI_EXIT_OK);
    }
    if (rc == -ENOENT) {
        return cli_fail(CLI_EXIT_FAILED, "there is no run and no job '%s'", ctx->args.pos[0]);
    }
    if (rc != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    return show_run(ctx, json_root(doc));
}
