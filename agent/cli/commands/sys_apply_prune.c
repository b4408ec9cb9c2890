/* `agent apply --prune`: deletes the jobs that have the set's labels but no document. */
#include <errno.h>

#include "agent/cli/commands/sys_apply.h"

int cli_set_check_labels(const struct cli_set *s, struct err *e)
{
    LIST_EACH (pos, &s->documents) {
        const struct cli_document *d = LIST_ITEM(pos, struct cli_document, link);
        const char *label = cli_find_missing_label(&s->ctx->args, json_root(d->doc));
        if (label != NULL) {
            return err_say(
                e, -EINVAL,
                "%s: job '%s' lacks the label %s: add it to \"labels\", or --exclude the file if it is no job",
                d->file, d->name, label);
        }
    }
    return 0;
}

/* Refuses a node that knows that its list of jobs may be out of date. */
static int check_node(struct cli_ctx *ctx, struct err *e)
{
    const struct cli_request req = { .method = "GET", .target = "/readyz" };
    AUTO_BUF struct buf answer = BUF_INIT(CLI_ANSWER_MAX);
    char code[64];
    int status = 0;
    const int rc = cli_http_call(ctx->http, &req, &answer, &status, e);

    if (rc != 0 || status != 503) {
        return rc;
    }
    (void)cli_problem(status, buf_str(&answer), code, e);
    return str_eqs(str_of(code), "draining") ? 0
                                             : err_prefix(e, "--prune needs a node that is ready");
}

/* Keeps the jobs of a page that are obsolete, or that may come after an obsolete job. */
static int keep_jobs(struct cli_ctx *ctx, const struct json *page, void *arg, struct err *e)
{
    struct cli_set *s = arg;

    for (const struct json *job = json_first(page, "jobs"); job != NULL; job = job->next) {
        const struct str name = str_of(json_text(job, "name"));
        const bool has_labels = cli_find_missing_label(&ctx->args, job) == NULL;
        struct cli_priors it = { 0 };
        if (map_get(&s->jobs, name) != NULL || (!has_labels && !cli_priors_next(job, &it))) {
            continue;
        }
        const int rc = cli_set_add(s, NULL, job, e);
        if (rc != 0) {
            return rc;
        }
        LIST_ITEM(s->registered.prev, struct cli_document, link)->is_obsolete = has_labels;
    }
    return 0;
}

/* The waiting runs of a deleted job still start, unless it is paused: then they are cancelled. A
 * deploy does not decide that for the user who has paused the job. */
static int check_waiting_runs(struct cli_ctx *ctx, const struct cli_document *d, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;

    const char *target = CLI_TARGET("/v1/runs?state=queued&limit=1&job=", str_of(d->name), "");
    const int rc = cli_get(ctx, target, &doc, e);
    if (rc != 0 || json_first(json_root(doc), "runs") == NULL) {
        return rc;
    }
    if (json_flag(json_root(d->doc), "queue_paused")) {
        return err_say(
            e, -EBUSY,
            "job '%s' is paused and has waiting runs: first 'agent cancel --all -j %s', or resume it",
            d->name, d->name);
    }
    return cli_fail(
        0, "warning: job '%s': its waiting runs still start after --prune has deleted it", d->name);
}

int cli_set_find_obsolete(struct cli_set *s, struct err *e)
{
    const struct cli_pages pages = { .target = "/v1/jobs", .key = "jobs" };
    int rc = check_node(s->ctx, e);

    if (rc == 0 && cli_each_page(s->ctx, &pages, keep_jobs, s, e) != 0) {
        return err_prefix(e, "--prune cannot list the jobs");
    }
    LIST_EACH (pos, &s->registered) {
        const struct cli_document *d = LIST_ITEM(pos, struct cli_document, link);
        rc = rc == 0 && d->is_obsolete ? check_waiting_runs(s->ctx, d, e) : rc;
    }
    return rc;
}

/* If-Match protects a job that has changed since it was listed: it may have other labels now. */
static int delete_job(struct cli_set *s, struct cli_document *d, struct err *e)
{
    AUTO_BUF struct buf headers = BUF_INIT(256);
    int status = 0;

    const char *target = CLI_TARGET("/v1/jobs/", str_of(d->name), "");
    cli_set_write_age(s, &headers);
    (void)buf_addf(&headers, "If-Match: \"%llu\"\r\n",
                   (unsigned long long)json_count(json_root(d->doc), "revision"));
    const struct cli_request req = { .method = "DELETE",
                                     .target = target,
                                     .headers = buf_cstr(&headers) };
    d->is_deleted = cli_call_as(s->ctx, &req, NULL, &status, e) == 0 || status == 404;
    if (status == 412) {
        (void)err_say(e, -EAGAIN, "it was changed during this apply");
    }
    return d->is_deleted
               ? 0
               : err_prefix(e, "the documents are applied, but --prune stopped at job '%s'",
                            d->name);
}

int cli_set_prune(struct cli_set *s, struct err *e)
{
    int rc = 0;

    LIST_EACH (pos, &s->registered) {
        struct cli_document *d = LIST_ITEM(pos, struct cli_document, link);
        rc = rc == 0 && d->is_obsolete ? delete_job(s, d, e) : rc;
    }
    return rc;
}

void cli_set_warn_of_followers(const struct cli_set *s, bool is_dry)
{
    LIST_EACH (pos, &s->registered) {
        const struct cli_document *d = LIST_ITEM(pos, struct cli_document, link);
        for (struct cli_priors it = { 0 };
             !d->is_obsolete && cli_priors_next(json_root(d->doc), &it);) {
            const struct cli_document *prior = map_get(&s->jobs, it.name);
            if (prior != NULL && (is_dry ? prior->is_obsolete : prior->is_deleted)) {
                (void)cli_fail(
                    0,
                    "warning: job '%s': its triggers.after names job '%s', which --prune deletes",
                    d->name, prior->name);
            }
        }
    }
}
