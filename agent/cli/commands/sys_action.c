/* The commands cancel, retry, pause, resume and drain; and config, which works locally. */
#include <string.h>

#include "agent/cli/sys_window.h"
#include "agent/hardware/hardware.h"
#include "agent/image/origin.h"
#include "common/form.h"
#include "common/ids.h"
#include "common/mem.h"
#include "common/settings.h"
#include "common/sys/sys.h"
#include "common/sys/sys_settings.h"

void cli_warn_of_outdated(struct cli_ctx *ctx, const struct json *run)
{
    AUTO_BUF struct buf why = BUF_INIT(2 * ERR_TEXT_MAX);

    cli_text_safe(&why, json_slice(run, "outdated"));
    if (why.len != 0 && !ctx->warned_of_outdated) {
        ctx->warned_of_outdated = true;
        (void)cli_fail(0, "warning: %s; add --current to use the job's current revision",
                       buf_cstr(&why));
    }
}

/* The repetition of a batch's run belongs to no batch, so the steps after the batch do not see it.
 */
static void warn_if_step_left_its_batch(struct cli_ctx *ctx, const char *run)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct ulid batch;
    struct err e;

    const char *target = CLI_TARGET("/v1/runs/", str_of(run), "");
    if (cli_get(ctx, target, &doc, &e) == 0 &&
        json_given(json_get(json_root(doc), "batch"), "index") != NULL &&
        json_given(json_get(json_root(doc), "cause"), "root") != NULL &&
        ulid_parse(json_slice(json_get(json_root(doc), "batch"), "id"), &batch) == 0) {
        (void)cli_fail(
            0,
            "warning: the new run is outside the batch and its pipeline, and no step follows it. To "
            "repeat the step, name its batch: %s",
            ULID_TEXT(batch));
    }
}

struct run_action {
    char run[64];
    const char *shown, *verb;
};

static int print_action(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                        struct err *e)
{
    const struct run_action *a = item;
    const bool is_cancel = strcmp(a->verb, "cancel") == 0;
    AUTO_JSON struct json_doc *doc = NULL;

    if (cli_call_as(ctx, req, &doc, NULL, e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s: %s", a->shown, e->text);
    }
    const struct json *root = json_root(doc);
    cli_warn_of_outdated(ctx, root);
    if (strcmp(a->verb, "again") == 0) {
        warn_if_step_left_its_batch(ctx, a->run);
    }
    if (ctx->view.format == CLI_FORMAT_TABLE) {
        cli_text_safef(&ctx->out, "%s %s", json_text(root, "id"), json_text(root, "state"));
        (void)buf_adds(&ctx->out,
                       is_cancel && !cli_run_ended(root) ? ", is being cancelled\n" : "\n");
    } else {
        cli_view_run(&ctx->view, root);
    }
    return 0;
}

void cli_run_post(struct cli_window *w, const char *run, const char *shown, const char *verb)
{
    const bool current = strcmp(verb, "cancel") != 0 && cli_args_has(&w->ctx->args, "current");
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct run_action a = { .shown = shown, .verb = verb };

    (void)str_copy(a.run, sizeof a.run, str_of(run));
    cli_target(&target, "/v1/runs/", str_of(run), "/");
    (void)buf_addf(&target, "%s%s", verb, current ? "/current" : "");
    const struct cli_request req = cli_json_request("POST", buf_cstr(&target), STR(""));
    (void)cli_window_add(w, &req, print_action, &a, sizeof a);
}

int cli_post_to_runs(struct cli_ctx *ctx, size_t first, const char *verb)
{
    const bool is_pipeline = cli_args_has(&ctx->args, "pipeline");
    struct cli_window w;
    struct err e;
    int code = CLI_EXIT_OK;

    cli_window_init(&w, ctx);
    for (size_t i = first; i < ctx->args.pos_len; i++) {
        const char *word = ctx->args.pos[i];
        char run[64];
        if (cli_resolve_run_in_window(&w, word, run, sizeof(run), &e) != 0) {
            code = cli_fail(CLI_EXIT_FAILED, "%s: %s", word, e.text);
        } else if (!is_pipeline) {
            cli_run_post(&w, run, word, verb);
        } else if (!cli_pipeline_post(ctx, run, word, verb)) {
            code = CLI_EXIT_FAILED;
        }
    }
    return cli_print(ctx, cli_window_finish(&w, NULL) != 0 ? CLI_EXIT_FAILED : code);
}

static void cancelled_print(struct cli_ctx *ctx, const char *job, double runs, double batches)
{
    cli_text_safef(&ctx->out, "job/%s: %.0f run%s", job, runs, runs == 1 ? "" : "s");
    if (batches > 0) {
        (void)buf_addf(&ctx->out, " and %.0f batch%s", batches, batches == 1 ? "" : "es");
    }
    (void)buf_adds(&ctx->out, " cancelled\n");
}

/* Are all nodes that did not respond (the response's "partial") known to be stopped or dead (its
 * "missing")? */
static bool are_all_missing(const struct json *root)
{
    const struct json *partial = json_get(root, "partial");
    const struct json *missing = json_get(root, "missing");

    return partial != NULL && missing != NULL && partial->count == missing->count;
}

/* Returns true if the cluster has neither a job of this name nor a run of a deleted job of this
 * name. */
static bool is_job_unknown(struct cli_ctx *ctx, const char *job)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *runs = NULL;
    struct err e;
    int status = 0;

    cli_target(&target, "/v1/jobs/", str_of(job), "");
    if (cli_call(ctx, "GET", buf_cstr(&target), STR(""), NULL, &status, &e) == 0 || status != 404) {
        return false;
    }
    buf_reset(&target);
    cli_target(&target, "/v1/runs?limit=1&job=", str_of(job), "");
    return cli_get(ctx, buf_cstr(&target), &runs, &e) != 0 ||
           json_first(json_root(runs), "runs") == NULL;
}

static int cancel_all(struct cli_ctx *ctx, const char *job)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf silent = BUF_INIT(4096);
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;

    cli_target(&target, "/v1/jobs/", str_of(job), "/cancel");
    cli_target_option(ctx, &target, "state");
    if (cli_call(ctx, "POST", buf_cstr(&target), STR(""), &doc, NULL, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    const struct json *cancelled = json_get(json_root(doc), "cancelled");
    const double runs = cli_json_num(cancelled, "runs");
    const double batches = cli_json_num(cancelled, "batches");
    cli_silent_nodes(&silent, json_root(doc));
    const bool is_complete = silent.len == 0 || are_all_missing(json_root(doc));
    /* If no node had anything to cancel, the user may have misspelt the job's name. */
    if (is_complete && runs + batches == 0 && is_job_unknown(ctx, job)) {
        return cli_fail(CLI_EXIT_FAILED, "there is no job '%s'", job);
    }
    if (ctx->view.format == CLI_FORMAT_JSON) {
        cli_view_json(&ctx->view, json_root(doc));
    } else if (ctx->view.format == CLI_FORMAT_TABLE) {
        cancelled_print(ctx, job, runs, batches);
    }
    int code = cli_print(ctx, CLI_EXIT_OK);
    if (silent.len != 0 && is_complete) {
        return cli_fail(CLI_EXIT_FAILED,
                        "no answer from %s: their runs were cancelled on the nodes that "
                        "hold replicas; runs without a live replica may go on",
                        buf_cstr(&silent));
    }
    return silent.len == 0
               ? code
               : cli_fail(CLI_EXIT_FAILED,
                          "runs on %s may not be cancelled: those nodes did not answer; "
                          "repeat the command, and check with 'agent runs -j %s'",
                          buf_cstr(&silent), job);
}

int cli_cmd_cancel(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    const char *job = cli_args_value(a, "job");
    const bool all = cli_args_has(a, "all");

    if (all && job != NULL && job[0] != '\0' && a->pos_len == 0 && !cli_args_has(a, "pipeline")) {
        return cancel_all(ctx, job);
    }
    if (all || job != NULL || cli_args_has(a, "state") || a->pos_len == 0) {
        return cli_fail(CLI_EXIT_USAGE, "agent cancel takes RUN ..., or --all -j JOB");
    }
    return cli_post_to_runs(ctx, 0, "cancel");
}

int cli_cmd_retry(struct cli_ctx *ctx)
{
    if (cli_args_has(&ctx->args, "new") && cli_args_has(&ctx->args, "pipeline")) {
        return cli_fail(CLI_EXIT_USAGE, "'--new' and '--pipeline' exclude each other");
    }
    return cli_post_to_runs(ctx, 0, cli_args_has(&ctx->args, "new") ? "again" : "retry");
}

/* ---- pause, resume ---- */

static int queue_post(struct cli_ctx *ctx, struct str job, bool pause)
{
    const char *what = pause ? "pause" : "resume";
    AUTO_BUF struct buf triggers = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_JSON struct json_doc *none = NULL;
    struct err e;

    struct ulid id;
    const bool is_batch =
        ulid_parse(job, &id) == 0 && strpbrk(job.p, "abcdefghjkmnpqrstvwxyz") == NULL;

    const char *target =
        CLI_TARGET(is_batch ? "/v1/batches/" : "/v1/jobs/", job, pause ? "/pause" : "/resume");
    (void)buf_addf(&triggers, "/v1/triggers/%s/", what);
    form_encode_path(&triggers, job);
    if (cli_call(ctx, "POST", target, STR("{}"), &doc, NULL, &e) != 0 ||
        (cli_args_has(&ctx->args, "triggers") &&
         cli_call(ctx, "POST", buf_cstr(&triggers), STR("{}"), &none, NULL, &e) != 0)) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    if (ctx->view.format == CLI_FORMAT_JSON) {
        cli_view_json(&ctx->view, json_root(doc));
        return cli_print(ctx, CLI_EXIT_OK);
    }
    double queued = cli_json_num(json_root(doc), "queued");
    cli_text_safef(&ctx->out, "%s%.*s %sd", is_batch ? "batch/" : "job/", STR_ARG(job), what);
    if (queued > 0) {
        (void)buf_addf(&ctx->out, ", %.0f %s", queued, queued == 1 ? "run waits" : "runs wait");
    }
    (void)buf_addc(&ctx->out, '\n');
    return cli_print(ctx, CLI_EXIT_OK);
}

static int each_queue(struct cli_ctx *ctx, bool pause)
{
    int code = CLI_EXIT_OK;

    for (size_t i = 0; i < ctx->args.pos_len; i++) {
        int one = queue_post(ctx, str_of(ctx->args.pos[i]), pause);
        code = one != CLI_EXIT_OK ? one : code;
    }
    return code;
}

int cli_cmd_pause(struct cli_ctx *ctx)
{
    return each_queue(ctx, true);
}

int cli_cmd_resume(struct cli_ctx *ctx)
{
    return each_queue(ctx, false);
}

/* ---- drain ---- */

int cli_node_post(struct cli_ctx *ctx, struct str node, const char *what, struct str body)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;
    const char *target = CLI_TARGET("/v1/nodes/", node, what);
    if (cli_call(ctx, "POST", target, body, &doc, NULL, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    cli_text_line(&ctx->out, "%s %s", json_text(json_root(doc), "name"),
                  json_text(json_root(doc), "state"));
    return cli_print(ctx, CLI_EXIT_OK);
}

/* Does the node that we talk to see `node` in the wanted drain state? Also true if `node` is not
 * listed or the request fails. */
static bool is_seen(struct cli_ctx *ctx, const char *node, bool draining)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;
    if (cli_get(ctx, "/v1/status", &doc, &e) != 0) {
        return true;
    }
    const struct json *nodes = json_get(json_root(doc), "nodes");
    for (const struct json *n = nodes != NULL ? nodes->child : NULL; n != NULL; n = n->next) {
        if (str_eqs(json_slice(n, "name"), node)) {
            return str_eqs(json_slice(n, "state"), "draining") == draining;
        }
    }
    return true;
}

int cli_cmd_drain(struct cli_ctx *ctx)
{
    enum { TRIES = 40, PAUSE_MS = 50 };
    bool draining = !cli_args_has(&ctx->args, "resume");
    const bool keep = cli_args_has(&ctx->args, "keep");
    if (keep && !draining) {
        return cli_fail(CLI_EXIT_USAGE, "--keep and --resume exclude each other");
    }
    int code = cli_node_post(ctx, str_of(ctx->args.pos[0]), "/drain",
                             keep       ? STR("{\"draining\":true,\"keep\":true}")
                             : draining ? STR("{\"draining\":true}")
                                        : STR("{\"draining\":false}"));
    /* The new state spreads by gossip. Wait for that, so that the next 'agent status' shows it. */
    for (int i = 0; code == CLI_EXIT_OK && i < TRIES && !is_seen(ctx, ctx->args.pos[0], draining);
         i++) {
        sys_sleep_ms(PAUSE_MS);
    }
    return code;
}

/* ---- config ---- */

int cli_config_words(const struct settings *s, struct err *e)
{
    struct image_upstreams upstreams;
    struct hardware_caps mask;
    int rc = image_upstreams_parse(str_of(s->registry.upstreams), &upstreams, e);
    if (rc != 0) {
        return err_prefix(e, "registry.upstreams");
    }
    image_upstreams_release(&upstreams);
    rc = hardware_mask_parse(str_of(s->node.capabilities_mask), &mask, e);
    return rc == 0 ? 0 : err_prefix(e, "node.capabilities_mask");
}

static void doubt(const char *sentence)
{
    (void)cli_fail(0, "warning: %s", sentence);
}

int cli_cmd_config(struct cli_ctx *ctx)
{
    const struct cli_args *a = &ctx->args;
    if (strcmp(a->pos[0], "example") == 0 && a->pos_len == 1) {
        settings_example(&ctx->out);
        return cli_print(ctx, CLI_EXIT_OK);
    }
    if (strcmp(a->pos[0], "check") != 0) {
        return cli_fail(CLI_EXIT_USAGE, "'agent config %s': expected example or check", a->pos[0]);
    }
    const char *file = NULL;
    const char **overrides = mem_calloc(a->pos_len, sizeof(*overrides));
    size_t overrides_len = 0;
    for (size_t i = 1; i < a->pos_len; i++) {
        if (conf_is_override(a->pos[i])) {
            overrides[overrides_len++] = a->pos[i];
        } else {
            file = a->pos[i];
        }
    }
    struct err e;
    struct settings *s = mem_zalloc(sizeof(*s));
    int rc = cli_settings_load(file, overrides, overrides_len, s, &e);
    rc = rc == 0 ? cli_settings_check_variables(file, &e) : rc;
    rc = rc == 0 ? cli_config_words(s, &e) : rc;
    rc = rc == 0 ? ctx->files(s, &e) : rc;
    if (rc == 0) {
        settings_obstacles_each(s, doubt);
        if (s->outbound.problem[0] != '\0') {
            doubt(s->outbound.problem);
        }
        if (cli_settings_check_pool(s, &e) != 0) {
            doubt(e.text);
        }
    }
    mem_free(s);
    mem_free(overrides);
    if (rc != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    sys_settings_doubts(file, doubt);
    (void)buf_addf(&ctx->out, "%s: ok\n", file != NULL ? file : "settings");
    return cli_print(ctx, CLI_EXIT_OK);
}
