/* The routes that execute a run again: retry, again and debug. */
#include <errno.h>

#include "agent/api/api_internal.h"

enum { DEBUG_BODY_MAX = 256 * 1024 };

/* Sends the run with status 202. It gets a member "outdated" if a new submit of its job would use
 * another revision or image. */
static void run_came(void *arg, const struct answer_error *error, const struct run *run,
                     bool replayed)
{
    struct api_call *c = arg;
    struct buf b = BUF_INIT(API_JSON_MAX);
    char why[ERR_TEXT_MAX];
    struct json_w w;

    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    if (run->debug != RUN_DEBUG_NONE) {
        api_audit_accepted(c, run, 202);
    }
    json_w_begin(&w, &b);
    run_members_json(&w, run);
    if (runs_is_revision_outdated(c->api->node, run, why)) {
        json_kv_cstr(&w, "outdated", why);
    }
    json_w_end(&w);
    api_send_json(c, 202, &b);
}

/* Returns true if the client wants the job's current revision instead of the run's. That is part of
 * the path, because a node of an earlier release would ignore a query parameter here. */
static bool wants_current(const struct api_call *c)
{
    return str_ends(str_of(c->route->pattern), "/current");
}

void api_run_retry(struct api_call *c)
{
    struct ulid id;

    if (api_param_run(c, &id)) {
        runs_retry(c->api->node, &c->caller, id, wants_current(c), run_came, c);
    }
}

void api_job_retry(struct api_call *c)
{
    static const char *const names[] = { "node", "label", "since", "until", NULL };
    struct run_filter filter = { .batched = RUN_FILTER_NO_BATCHED };

    if (!str_is_name(str_of(c->param))) {
        api_fail(c, 400, "bad_name", "'%.64s' is not a valid job name", c->param);
    } else if (api_query_known(c, names) && api_runs_filter(c, &filter)) {
        run_set_text(filter.job, sizeof filter.job, str_of(c->param));
        runs_retry_failed(c->api->node, &c->caller, &filter, api_answer_all, c);
    }
}

void api_run_again(struct api_call *c)
{
    struct runs_again_args args = { .caller = c->caller, .current = wants_current(c) };
    struct ulid id;
    uint64_t delay_s = 0;
    struct err e;

    if (api_query_u64(c->head->query, "delay", 0, RUN_DELAY_MAX_MS / 1000, 0, &delay_s, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
    } else if (api_param_run(c, &id)) {
        args.delay_ms = delay_s * 1000;
        runs_repeat_run(c->api->node, id, &args, run_came, c);
    }
}

static int debug_read(const struct json *root, struct runs_again_args *args, struct err *e)
{
    bool terminal = false;

    if (root->type != JSON_OBJECT) {
        return err_say(e, -EINVAL, "the body must be a JSON object");
    }
    JSON_EACH (m, root) {
        const bool ok = str_eqs(m->key, "command")    ? m->type == JSON_ARRAY
                        : str_eqs(m->key, "terminal") ? json_bool(m, &terminal)
                        : str_eqs(m->key, "current")
                            ? json_bool(m, &args->current)
                            : str_eqs(m->key, "term") && json_str(m, &args->term);
        if (!ok) {
            return err_say(e, -EINVAL,
                           "%.*s: the body takes \"command\" (a list), \"term\" (a text), and "
                           "\"terminal\" and \"current\" (true or false)",
                           STR_ARG(str_slice(m->key, 0, 60)));
        }
    }
    args->command = json_get(root, "command");
    args->debug = terminal ? RUN_DEBUG_TERMINAL : RUN_DEBUG_PIPES;
    return 0;
}

static void debug_came(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    struct runs_again_args args = { .caller = c->caller };
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e = { .code = 0 };
    struct ulid id;

    if (!api_body_ok(c, status, DEBUG_BODY_MAX) || !api_param_run(c, &id)) {
        return;
    }
    body = str_trim(body).n != 0 ? body : STR("{}");
    if (json_parse(body.p, body.n, NULL, &doc, &e) != 0 ||
        debug_read(json_root(doc), &args, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", err_text(&e));
    } else {
        runs_repeat_run(c->api->node, id, &args, run_came, c);
    }
}

void api_run_debug(struct api_call *c)
{
    http_req_read_all(c->req, DEBUG_BODY_MAX, debug_came, c);
}
