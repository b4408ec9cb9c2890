/*
 * Creates tasks: by POST tasks, by a web hook, or as a retry.
 *
 * Clients resend a request after 503, so 503 must mean that no task was accepted. All tasks of a
 * request are checked before the first is submitted. If a later task is still refused, the response
 * is 409 and lists the tasks that were queued.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/iron/uv_iron_internal.h"
#include "common/form.h"
#include "common/mem.h"

enum { SPEC_MAX = 2048 };

const struct json *iron_items(struct iron_call *c, const char *key)
{
    const struct json *items = json_get(json_root(c->body), key);

    if (items == NULL || items->type != JSON_ARRAY || items->count == 0 ||
        items->count > IRON_ITEMS_MAX) {
        iron_say(c, 400, "%s: must be an array of 1 to %d objects", key, IRON_ITEMS_MAX);
        return NULL;
    }
    return items;
}

bool iron_item_code(struct iron_call *c, const struct json *item)
{
    struct str name = STR("");
    struct err e = { 0 };
    int rc = iron_read_text(item, "code_name", JOB_IRON_NAME_MAX, &name, &e);

    if (rc == 0 && name.n == 0) {
        rc = err_say(&e, -EINVAL, "code_name: is missing");
    }
    return iron_ok(c, rc != 0 ? rc : iron_find_code(c, name, &e), &e);
}

bool iron_options_ok(struct iron_call *c, const struct iron_options *options)
{
    AUTO_BUF struct buf spec = BUF_INIT(SPEC_MAX);
    AUTO_MEM struct job_problems *problems = mem_zalloc(sizeof *problems);
    struct answer_error error = { 0 };

    iron_options_spec(options, c->job, NULL, &spec);
    struct job *job =
        runs_job_parse(c->node, buf_str(&spec), JOB_OVERRIDE, STR(""), c->job, problems, &error);
    const bool placed = job == NULL || options->cluster[0] == '\0' ||
                        runs_can_place_job(c->node, job, error.detail);
    const bool ok = job != NULL && placed;

    job_free(job);
    if (!placed) {
        iron_say(c, 400, "cluster: '%s': %s", options->cluster, error.detail);
    } else if (!ok) {
        iron_say(c, 400, "%s", error.detail);
    }
    return ok;
}

/* Does the node itself set this header in its request to /v1? */
static bool is_header_of_inner_request(struct str name)
{
    return str_ieqs(name, "Host") || str_ieqs(name, "Content-Length") ||
           str_ieqs(name, "Transfer-Encoding") || str_ieqs(str_slice(name, 0, 6), "Agent-");
}

/* Passes on to /v1 the header on which the run's profile_key value depends. */
static void add_key_header(struct iron_call *c)
{
    char name[JOB_PROFILE_KEY_MAX + 1];
    struct str wanted;

    if (c->job->profile_key == NULL) {
        return;
    }
    if (!job_profile_header(c->job, &wanted)) {
        wanted = STR("Content-Encoding");
    }
    (void)str_copy(name, sizeof name, wanted);
    const struct str value = http1_header(c->head, name);
    if (value.p != NULL && !is_header_of_inner_request(wanted)) {
        http_call_headerf(c->up, name, "%.*s", STR_ARG(value));
    }
}

static void submit(struct iron_call *c, const struct iron_options *options, struct str payload,
                   iron_step_fn *then)
{
    AUTO_BUF struct buf spec = BUF_INIT(SPEC_MAX);
    AUTO_BUF struct buf target = BUF_INIT(4 * SPEC_MAX);

    iron_options_spec(options, c->job, NULL, &spec);
    (void)buf_addf(&target, "/v1/jobs/%s/runs", c->job->name);
    /* Omit ?spec= if the task has no options: the run then needs no document of its own. */
    if (!str_eqs(buf_str(&spec), "{\"labels\":{}}")) {
        (void)buf_adds(&target, "?spec=");
        form_encode(&target, buf_str(&spec));
    }
    INSIST(buf_error(&spec) == 0);
    INSIST(buf_error(&target) == 0);
    if (iron_ask_new(c, IRON_AS_CALLER, "POST", buf_cstr(&target), then, NULL) != NULL) {
        add_key_header(c);
        http_call_body(c->up, payload.p, payload.n);
        http_call_send(c->up);
    }
}

/* Writes the short id of the run in /v1's response. */
static void write_id(struct iron_call *c)
{
    struct ulid run = { { 0 } };
    char id[ULID_SHORT_CAP];

    (void)ulid_parse(str_of(json_text(iron_reply(c), "id")), &run);
    ulid_format_short(run, id);
    json_kv_cstr(&c->w, "id", id);
}

/* ---- POST tasks ---- */

/* Reads one task's options and payload, and sets c->job to the job that it is to run. Returns false
 * after it has sent an error response. */
static bool task_read(struct iron_call *c, const struct json *task, struct iron_options *options,
                      struct buf *payload)
{
    struct err e = { 0 };

    return iron_item_code(c, task) && iron_ok(c, iron_options_read(task, options, &e), &e) &&
           iron_ok(c, iron_read_blob(task, "payload", payload, &e), &e);
}

static void send_some(struct iron_call *c, size_t all)
{
    char msg[ERR_TEXT_MAX + 128];

    (void)snprintf(msg, sizeof msg, "only the first %zu of %zu tasks are queued: %s", c->done, all,
                   iron_reply_detail(c));
    json_w_end(&c->w);
    json_kv_cstr(&c->w, "msg", msg);
    json_w_end(&c->w);
    iron_headers(c);
    http_res_send(c->req, 409, "application/json", c->out.data, c->out.len);
}

static void queue_next(struct iron_call *c);

static void queued(struct iron_call *c)
{
    if (c->status >= 300 && c->done != 0) {
        send_some(c, json_get(json_root(c->body), "tasks")->count);
    } else if (iron_agreed(c)) {
        json_w_obj(&c->w);
        write_id(c);
        json_w_end(&c->w);
        c->done++;
        queue_next(c);
    }
}

static void queue_next(struct iron_call *c)
{
    AUTO_BUF struct buf payload = BUF_INIT(IRON_PAYLOAD_MAX);
    const struct json *task = json_at(json_get(json_root(c->body), "tasks"), c->done);
    struct iron_options options = IRON_OPTIONS_INIT;

    if (task == NULL) {
        json_w_end(&c->w);
        json_kv_cstr(&c->w, "msg", "Queued up");
        iron_send(c);
    } else if (task_read(c, task, &options, &payload)) {
        submit(c, &options, buf_str(&payload), queued);
    }
}

void iron_task_queue(struct iron_call *c)
{
    const struct json *tasks = iron_items(c, "tasks");

    if (tasks == NULL) {
        return;
    }
    JSON_EACH (task, tasks) {
        AUTO_BUF struct buf payload = BUF_INIT(IRON_PAYLOAD_MAX);
        struct iron_options options = IRON_OPTIONS_INIT;
        if (!task_read(c, task, &options, &payload) || !iron_options_ok(c, &options)) {
            return;
        }
    }
    iron_begin(c, "tasks");
    queue_next(c);
}

/* ---- a web hook: any body is the payload ---- */

static void hook_queued(struct iron_call *c)
{
    if (iron_agreed(c)) {
        iron_begin(c, NULL);
        write_id(c);
        json_kv_cstr(&c->w, "msg", "Queued up.");
        iron_send(c);
    }
}

static void hook_came(void *arg, struct http_req *req, int status, struct str body)
{
    struct iron_call *c = arg;
    struct iron_options options = IRON_OPTIONS_INIT;
    struct err e = { 0 };

    if (iron_body_ok(c, status, c->node->settings.http.max_event_bytes) &&
        iron_ok(c, iron_options_read(json_root(c->body), &options, &e), &e) &&
        iron_options_ok(c, &options)) {
        submit(c, &options, body, hook_queued);
    }
}

void iron_task_webhook(struct iron_call *c)
{
    if (iron_query_parse(c, "code_name priority delay timeout cluster label") &&
        iron_item_code(c, json_root(c->body))) {
        http_req_read_all(c->req, c->node->settings.http.max_event_bytes, hook_came, c);
    }
}

/* ---- retry: a new run ---- */

static void retried(struct iron_call *c)
{
    if (iron_agreed(c)) {
        iron_begin(c, NULL);
        json_kv_cstr(&c->w, "msg", "Queued up");
        json_kv_arr(&c->w, "tasks");
        json_w_obj(&c->w);
        write_id(c);
        iron_send(c);
    }
}

void iron_task_retry(struct iron_call *c)
{
    char id[ULID_TEXT_CAP];
    uint64_t delay_s = 0;
    struct err e = { 0 };

    if (iron_ok(c, iron_read_count(json_root(c->body), "delay", IRON_DELAY_MAX_S, &delay_s, &e),
                &e)) {
        iron_ask(c, IRON_AS_CALLER, "POST", retried, "/v1/runs/%s/again?delay=%llu",
                 ulid_format(c->run.id, id), (unsigned long long)delay_s);
    }
}
