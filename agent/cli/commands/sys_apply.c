/*
 * `agent apply`. A step begins only if the one before it has succeeded for all documents:
 *
 *   read ─> names, labels, circles ─> push code ─> the node's check ─> pull moved tags ─> put ─>
 * prune
 */
#include "agent/cli/commands/sys_apply.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "common/document.h"

/* ---- the steps for one document ---- */

typedef int step_fn(struct cli_set *s, struct cli_document *d, struct err *e);

/* Calls fn for each document until one fails, and reads the responses to its requests. */
static int run_step(struct cli_set *s, step_fn *fn, struct err *e)
{
    int rc = 0;

    LIST_EACH (pos, &s->order) {
        struct cli_document *d = LIST_ITEM(pos, struct cli_document, order);
        if (rc == 0 && s->window.rc == 0) {
            rc = cli_set_blame(d, fn(s, d, e), e);
        }
    }
    const int answered = cli_window_finish(&s->window, e);
    return answered != 0 ? answered : rc;
}

static int list_install(struct cli_set *s, struct cli_document *d, struct err *e)
{
    return cli_code_list_install(json_root(d->doc), &s->installs, e);
}

static int push_code(struct cli_set *s, struct cli_document *d, struct err *e)
{
    struct json_doc *with_image = NULL;
    const struct str base = json_slice(json_get(json_root(d->doc), "code"), "from");
    const int rc = cli_code_push(s->ctx, d->file, json_root(d->doc), &s->installs,
                                 cli_set_is_refreshed(s, base), &d->code, &with_image, e);

    if (with_image != NULL) {
        json_free(d->doc);
        d->doc = with_image;
    }
    return rc;
}

static int read_current(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                        struct err *e)
{
    struct cli_document *d = ((const struct cli_set_item *)item)->document;
    int status = 0;
    const int rc = cli_call_as(ctx, req, &d->before, &status, e);

    return status == 404 ? 0 : cli_set_blame(d, rc, e);
}

/* Also has the node pull a base image that has moved. */
static int fetch_current(struct cli_set *s, struct cli_document *d, struct err *e)
{
    const char *target = CLI_TARGET("/v1/jobs/", str_of(d->name), "");
    const struct cli_request req = cli_json_request("GET", target, STR(""));

    cli_set_send(s, d, &req, read_current);
    return cli_args_has(&s->ctx->args, "dry-run") ? 0 : cli_set_refresh_base(s, d, e);
}

/* Is the document's image made from the `code` of any document of the set? */
static bool pushes_image(const struct cli_set *s, const struct cli_document *d)
{
    struct image_ref ref;

    if (image_ref_parse(json_slice(json_root(d->doc), "image"), &ref, NULL) != 0) {
        return false;
    }
    LIST_EACH (pos, &s->documents) {
        const struct cli_code *code = &LIST_ITEM(pos, struct cli_document, link)->code;
        if (ref.digest.algo == DIGEST_NONE && strcmp(ref.repository, code->image.repository) == 0 &&
            (strcmp(ref.tag, code->image.tag) == 0 || strcmp(ref.tag, code->named_tag) == 0)) {
            return true;
        }
    }
    return false;
}

static int read_preview(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                        struct err *e)
{
    struct cli_document *d = ((const struct cli_set_item *)item)->document;

    return cli_set_blame(d, cli_call_as(ctx, req, &d->preview, NULL, e), e);
}

/* Has the node check the document as part of the set. */
static int check_document(struct cli_set *s, struct cli_document *d, struct err *e)
{
    AUTO_BUF struct buf body = BUF_INIT(CLI_DOCUMENTS_MAX);
    const bool is_dry = cli_args_has(&s->ctx->args, "dry-run");
    struct json_w w;

    const char *target = CLI_TARGET("/v1/jobs/", str_of(d->name), "/preview");
    json_w_begin(&w, &body);
    json_w_key(&w, "document");
    document_write(&w, json_root(d->doc));
    cli_set_write_priors(s, d, &w);
    /* A real apply asks for its warnings later, so the node need not look for the image now. */
    json_kv_bool(&w, "pushes_image", !is_dry || pushes_image(s, d));
    json_w_end(&w);
    const struct cli_request req = cli_json_request("POST", target, buf_str(&body));
    cli_set_send(s, d, &req, read_preview);
    return 0;
}

static int refresh_image(struct cli_set *s, struct cli_document *d, struct err *e)
{
    return pushes_image(s, d) ? 0 : cli_set_refresh_image(s, d, e);
}

static int read_applied(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                        struct err *e)
{
    struct cli_document *d = ((const struct cli_set_item *)item)->document;
    int status = 0;
    const int rc = cli_call_as(ctx, req, &d->applied, &status, e);

    d->is_created = status == 201;
    return cli_set_blame(d, rc == 0 ? cli_code_applied(ctx, &d->code, e) : rc, e);
}

static void send_document(struct cli_set *s, struct cli_document *d)
{
    const bool is_refreshed =
        !pushes_image(s, d) && cli_set_is_refreshed(s, json_slice(json_root(d->doc), "image"));
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf body = BUF_INIT(CLI_DOCUMENTS_MAX);
    AUTO_BUF struct buf headers = BUF_INIT(256);
    struct json_w w;

    cli_target(&target, "/v1/jobs/", str_of(d->name), "");
    cli_target_add(&target, "refreshed", is_refreshed ? "true" : NULL);
    json_w_init(&w, &body, false);
    document_write(&w, json_root(d->doc));
    (void)buf_adds(&headers, "Accept: application/json\r\n");
    cli_set_write_age(s, &headers);
    (void)buf_addf(&headers, "Agent-Deploy-Source: %llu\r\n", (unsigned long long)d->code.source);
    const struct cli_request req = { .method = "PUT",
                                     .target = buf_cstr(&target),
                                     .type = "application/json",
                                     .headers = buf_cstr(&headers),
                                     .body = buf_str(&body) };
    cli_set_send(s, d, &req, read_applied);
}

static bool is_previewed_as_unchanged(const struct cli_document *d)
{
    return d->before != NULL && d->preview != NULL &&
           cli_documents_same(json_root(d->before), json_get(json_root(d->preview), "document"));
}

/* A document that changes its job is sent alone, so that no change follows a refusal. */
static int put_document(struct cli_set *s, struct cli_document *d, struct err *e)
{
    if (d->before != NULL && json_count(json_root(d->before), "revision") == 0) {
        return err_say(e, -EPROTO,
                       "the job was not applied: the node did not report its current revision");
    }
    if (is_previewed_as_unchanged(d) && d->code.named_tag[0] == '\0') {
        send_document(s, d);
    } else if (cli_window_finish(&s->window, NULL) == 0) {
        send_document(s, d);
        (void)cli_window_finish(&s->window, NULL);
    }
    return 0;
}

/* ---- results ---- */

/* Returns the job as it is or would be now, or NULL if the document was not applied. */
static const struct json *get_result(const struct cli_document *d, bool is_dry)
{
    if (!is_dry) {
        return d->applied != NULL ? json_root(d->applied) : NULL;
    }
    return json_get(json_root(d->preview), "document");
}

static bool changes_job(const struct cli_document *d, bool is_dry)
{
    const struct json *before = d->before != NULL ? json_root(d->before) : NULL;
    const struct json *now = get_result(d, is_dry);

    if (is_dry) {
        return before != NULL && !is_previewed_as_unchanged(d);
    }
    return !d->is_created && json_count(before, "revision") != json_count(now, "revision");
}

static void print_line(struct cli_ctx *ctx, const char *name, const char *what)
{
    cli_text_line(&ctx->out, "job/%s%s", name, ctx->view.format == CLI_FORMAT_NAME ? "" : what);
}

static void print_result(struct cli_ctx *ctx, const struct cli_document *d, bool is_dry)
{
    const struct json *now = get_result(d, is_dry);
    char changed[48];

    if (is_dry ? d->before == NULL : d->is_created) {
        print_line(ctx, d->name, is_dry ? " would be created" : " created");
    } else if (!changes_job(d, is_dry)) {
        print_line(ctx, d->name, is_dry ? " would stay as it is" : " unchanged");
    } else {
        (void)snprintf(changed, sizeof changed, " changed (revision %llu)",
                       (unsigned long long)json_count(now, "revision"));
        print_line(ctx, d->name, is_dry ? " would change" : changed);
        if (is_dry && ctx->view.format == CLI_FORMAT_TABLE) {
            cli_documents_diff(&ctx->view, json_root(d->before), now);
        }
    }
}

static void print_results(const struct cli_set *s, bool is_dry)
{
    struct cli_ctx *ctx = s->ctx;
    const bool is_json = ctx->view.format == CLI_FORMAT_JSON;
    const char *deleted = is_dry ? " would be deleted" : " deleted";
    struct json_w w;

    json_w_init(&w, &ctx->out, true);
    if (is_json) {
        json_w_arr(&w);
    }
    LIST_EACH (pos, &s->documents) {
        const struct cli_document *d = LIST_ITEM(pos, struct cli_document, link);
        const struct json *now = get_result(d, is_dry);
        if (now != NULL && is_json) {
            json_w_value(&w, now);
        } else if (now != NULL) {
            print_result(ctx, d, is_dry);
        }
    }
    LIST_EACH (pos, &s->registered) {
        const struct cli_document *d = LIST_ITEM(pos, struct cli_document, link);
        if (is_dry ? !d->is_obsolete : !d->is_deleted) {
            continue;
        }
        if (is_json) {
            json_w_obj(&w);
            json_kv_cstr(&w, "name", d->name);
            json_kv_bool(&w, "deleted", true);
            json_w_end(&w);
        } else if (ctx->view.format == CLI_FORMAT_NAME) {
            (void)cli_fail(0, "job/%s%s", d->name, deleted);
        } else {
            print_line(ctx, d->name, deleted);
        }
    }
    if (is_json) {
        json_w_end(&w);
        cli_text_json(&ctx->out, 0);
        (void)buf_addc(&ctx->out, '\n');
    }
}

/* ---- warnings ---- */

struct warning {
    const struct json *job;
    const char *name;
};

static void request_warning(struct cli_window *w, const char *target, cli_window_fn *fn,
                            struct warning about)
{
    const struct cli_request req = cli_json_request("GET", target, STR(""));

    (void)cli_window_add(w, &req, fn, &about, sizeof about);
}

/* A batch creates its runs bit by bit, so they are not among the waiting runs. */
static int warn_of_batch(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                         struct err *e)
{
    const struct json *job = ((const struct warning *)item)->job;
    AUTO_JSON struct json_doc *doc = NULL;
    const struct json *batch =
        cli_call_as(ctx, req, &doc, NULL, e) == 0 ? json_first(json_root(doc), "batches") : NULL;

    if (batch != NULL && json_count(batch, "revision") != json_count(job, "revision")) {
        (void)cli_fail(
            0, "warning: job '%s': batch %s goes on with an older revision; see 'agent batches'",
            json_text(job, "name"), json_text(batch, "id"));
    }
    return 0;
}

static int warn_of_queue(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                         struct err *e)
{
    const struct json *job = ((const struct warning *)item)->job;
    AUTO_JSON struct json_doc *doc = NULL;
    const double waiting = cli_call_as(ctx, req, &doc, NULL, e) == 0
                               ? cli_json_num(json_get(json_root(doc), "counts"), "queued")
                               : 0;

    if (waiting > 0) {
        (void)cli_fail(0,
                       "warning: job '%s': %.0f waiting run%s an older revision; to move a run "
                       "to the new one, cancel it, then use 'agent retry --current'",
                       json_text(job, "name"), waiting, waiting == 1 ? " keeps" : "s keep");
    }
    return 0;
}

void cli_warn_of_waiting(struct cli_window *w, const struct json *job)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    const struct str name = json_slice(job, "name");

    cli_target(&target, "/v1/runs?state=queued&limit=1&counts=true&job=", name, "");
    if (json_get(job, "updated_at") != NULL) {
        cli_target_add(&target, "until", json_text(job, "updated_at"));
    }
    request_warning(w, buf_cstr(&target), warn_of_queue, (struct warning){ .job = job });
    request_warning(w, CLI_TARGET("/v1/batches?state=running&limit=1&job=", name, ""),
                    warn_of_batch, (struct warning){ .job = job });
}

static void print_lacks(const char *job, const struct json *answer)
{
    struct str text;

    for (const struct json *v = json_first(answer, "notes"); json_str(v, &text); v = v->next) {
        (void)cli_fail(0, "note: job '%s': %.*s", job, STR_ARG(text));
    }
    for (const struct json *v = json_first(answer, "lacks"); json_str(v, &text); v = v->next) {
        (void)cli_fail(0, "warning: job '%s': %.*s", job, STR_ARG(text));
    }
}

static int read_lacks(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                      struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (cli_call_as(ctx, req, &doc, NULL, e) == 0) {
        print_lacks(((const struct warning *)item)->name, json_root(doc));
    }
    return 0;
}

void cli_warn_of_lacks(struct cli_window *w, const char *job)
{
    request_warning(w, CLI_TARGET("/v1/jobs/", str_of(job), "/lacks"), read_lacks,
                    (struct warning){ .name = job });
}

/* The other change may have been the newer one: a new coordinator of the job cannot always tell. */
static void warn_of_overlap(const struct cli_document *d)
{
    const uint64_t now = json_count(json_root(d->applied), "revision");
    const uint64_t before = d->before != NULL ? json_count(json_root(d->before), "revision") : 0;

    if (d->is_created ? d->before != NULL : now > before + 1) {
        (void)cli_fail(0,
                       "warning: job '%s': it was also %s while this apply ran, and has this "
                       "apply's document now; see 'agent revisions %s'",
                       d->name, d->is_created ? "deleted" : "changed", d->name);
    }
}

/* Warnings come last, because one job may refer to another. */
static void print_warnings(struct cli_set *s, bool is_dry)
{
    LIST_EACH (pos, &s->documents) {
        struct cli_document *d = LIST_ITEM(pos, struct cli_document, link);
        if (get_result(d, is_dry) == NULL || map_get(&s->jobs, str_of(d->name)) != d) {
            continue;
        }
        if (changes_job(d, is_dry)) {
            cli_warn_of_waiting(&s->window, get_result(d, is_dry));
        }
        if (is_dry) {
            print_lacks(d->name, json_root(d->preview));
        } else {
            warn_of_overlap(d);
            cli_warn_of_lacks(&s->window, d->name);
        }
    }
    (void)cli_window_finish(&s->window, NULL);
    cli_set_warn_of_followers(s, is_dry);
}

/* ---- the command ---- */

/* Returns what is wrong with the command line, or NULL. */
static const char *check_usage(const struct cli_args *args)
{
    const char *label;

    if (args->pos_len == 0 && !cli_args_has(args, "file")) {
        return "which file? agent apply -f FILE";
    }
    if (cli_args_has(args, "prune") && !cli_args_has(args, "label")) {
        return "--prune needs -l KEY=VALUE: the label of the jobs that it may delete";
    }
    for (size_t i = 0; (label = cli_args_next(args, "label", &i)) != NULL;) {
        const char *equals = strchr(label, '=');
        if (equals == NULL || equals == label || equals[1] == '\0') {
            return "--label takes KEY=VALUE, and neither may be empty";
        }
    }
    return NULL;
}

/* Does all steps that change no job. Pushing code can take minutes, so the quick ones come first.
 */
static int prepare_set(struct cli_set *s, bool is_dry, struct err *e)
{
    int rc = cli_set_read(s, e);

    rc = rc == 0 ? cli_set_check_labels(s, e) : rc;
    rc = rc == 0 && cli_args_has(&s->ctx->args, "prune") ? cli_set_find_obsolete(s, e) : rc;
    rc = rc == 0 ? cli_set_sort(s, e) : rc;
    rc = rc == 0 ? run_step(s, fetch_current, e) : rc;
    rc = rc == 0 ? run_step(s, list_install, e) : rc;
    rc = rc == 0 ? run_step(s, push_code, e) : rc;
    /* A single document needs no separate check: applying it validates it. */
    rc = rc == 0 && (is_dry || s->len > 1) ? run_step(s, check_document, e) : rc;
    return rc == 0 && !is_dry ? run_step(s, refresh_image, e) : rc;
}

int cli_cmd_apply(struct cli_ctx *ctx)
{
    const bool is_dry = cli_args_has(&ctx->args, "dry-run");
    const char *mistake = check_usage(&ctx->args);
    struct cli_set s;
    struct err e;

    if (mistake != NULL) {
        return cli_fail(CLI_EXIT_USAGE, "%s", mistake);
    }
    cli_set_init(&s, ctx);
    int rc = prepare_set(&s, is_dry, &e);
    const bool is_prepared = rc == 0;
    const char *outcome =
        !is_prepared && (s.len > 1 || s.has_directory) ? "; no job was changed" : "";
    if (is_prepared && !is_dry) {
        rc = run_step(&s, put_document, &e);
        outcome = rc != 0 && cli_args_has(&ctx->args, "prune") ? "; no job was deleted" : "";
        rc = rc == 0 ? cli_set_prune(&s, &e) : rc;
    }
    print_results(&s, is_dry && is_prepared);
    const int code = cli_print(ctx, CLI_EXIT_OK);
    if (is_prepared) {
        print_warnings(&s, is_dry);
    }
    cli_set_release(&s);
    return rc == 0 ? code : cli_fail(CLI_EXIT_FAILED, "%s%s", e.text, outcome);
}
