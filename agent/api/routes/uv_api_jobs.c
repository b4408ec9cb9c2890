/* Job documents: list, read, put, delete. */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_merge.h"

enum { PREVIEW_MAX = 8 * JOB_DOCUMENT_MAX };

void api_job_write_members(const struct api_call *c, struct json_w *w, const struct job *job)
{
    job_to_json(w, job, &c->api->node->settings);
    json_kv_u64(w, "revision", job->revision);
    json_kv_time(w, "created_at", job->created_us);
    json_kv_time(w, "updated_at", job->updated_us);
    if (job->applied_by[0] != '\0') {
        json_kv_cstr(w, "applied_by", job->applied_by);
    }
}

int api_job_read_if_match(const struct api_call *c, uint32_t *ret, struct err *e)
{
    const struct str value = http1_header(c->head, "If-Match");

    *ret = 0;
    if (value.p != NULL && api_if_match(value, ret) != 0) {
        return err_say(e, -EINVAL, "If-Match takes one revision, such as \"12\"");
    }
    return 0;
}

static int read_conditions(const struct api_call *c, struct node_change *ret, struct err *e)
{
    const struct str age = http1_header(c->head, "Agent-Deploy-Age");
    const struct str source = http1_header(c->head, "Agent-Deploy-Source");

    *ret = (struct node_change){ .is_deploy = age.p != NULL };
    if (ret->is_deploy && (str_u64(age, &ret->age_ms) != 0 || ret->age_ms > UINT32_MAX)) {
        return err_say(e, -EINVAL, "Agent-Deploy-Age takes milliseconds, from 0 to %lu",
                       (unsigned long)UINT32_MAX);
    }
    if (source.p != NULL && (str_u64(source, &ret->source) != 0 || ret->source > INT64_MAX)) {
        return err_say(e, -EINVAL, "Agent-Deploy-Source takes a number of at most 63 bits");
    }
    return api_job_read_if_match(c, &ret->if_match, e);
}

static void job_write(const struct api_call *c, struct json_w *w, const struct job *job)
{
    json_w_obj(w);
    api_job_write_members(c, w, job);
    if (runs_is_job_paused(c->api->node, job->name)) {
        json_kv_bool(w, "queue_paused", true);
    }
    json_w_end(w);
}

static void job_send(struct api_call *c, int status, const struct job *job)
{
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    json_w_init(&w, &b, false);
    job_write(c, &w, job);
    http_res_headerf(c->req, "ETag", "\"%lu\"", (unsigned long)job->revision);
    api_send_json(c, status, &b);
}

/* -- list -- */

static void list_came(void *arg, const struct answer_error *error, const struct job *const *jobs,
                      size_t jobs_len, const char *next)
{
    struct api_call *c = arg;
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    json_w_begin(&w, &b);
    json_kv_arr(&w, "jobs");
    for (size_t i = 0; i < jobs_len; i++) {
        if (!api_tenant_sees(c, jobs[i]->name)) {
            next = NULL; /* the list is sorted, so the tenant has no more jobs */
            break;
        }
        job_write(c, &w, jobs[i]);
    }
    json_w_end(&w);
    json_w_key(&w, "next");
    if (next != NULL) {
        json_w_cstr(&w, next);
    } else {
        json_w_null(&w);
    }
    json_w_end(&w);
    api_send_json(c, 200, &b);
}

void api_job_list(struct api_call *c)
{
    static const char *const names[] = { "limit", "after", NULL };
    char after[RUN_JOB_CAP];
    char wanted[RUN_JOB_CAP] = "";
    char before[RUN_JOB_CAP + 1];
    size_t limit = 0;
    struct err e;
    if (!api_query_known(c, names) ||
        !api_query_text(c, "after", "a cursor", after, sizeof(after))) {
        return;
    }
    if (api_query_limit(c->head->query, &limit, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
    } else {
        struct str from = run_filter_before_jobs(str_of(api_tenant_jobs(c, wanted)), before);
        node_job_list(c->api->node, str_cmp(str_of(after), from) > 0 ? str_of(after) : from, limit,
                      list_came, c);
    }
}

/* -- a single job -- */

static void get_came(void *arg, const struct answer_error *error, const struct job *job,
                     bool created, bool changed)
{
    struct api_call *c = arg;
    if (error != NULL) {
        api_fail_node(c, error);
    } else {
        job_send(c, 200, job);
    }
}

void api_job_get(struct api_call *c)
{
    static const char *const names[] = { "revision", NULL };
    uint64_t revision = 0;
    struct err e;
    if (!api_query_known(c, names)) {
        return;
    }
    if (api_query_u64(c->head->query, "revision", 1, UINT32_MAX, 0, &revision, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return;
    }
    node_job_get(c->api->node, str_of(c->param), (uint32_t)revision, get_came, c);
}

void api_job_lacks(struct api_call *c)
{
    node_job_lacks(c->api->node, str_of(c->param), api_answer_text, c);
}

void api_job_pause(struct api_call *c)
{
    runs_set_job_paused(c->api->node, &c->caller, str_of(c->param), true, api_answer_text, c);
}

void api_job_resume(struct api_call *c)
{
    runs_set_job_paused(c->api->node, &c->caller, str_of(c->param), false, api_answer_text, c);
}

static void put_came(void *arg, const struct answer_error *error, const struct job *job,
                     bool created, bool changed)
{
    struct api_call *c = arg;
    (void)changed; /* not reported: the client sees from the revision whether the job changed */
    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    if (created) {
        http_res_headerf(c->req, "Location", "/v1/jobs/%s", job->name);
    }
    job_send(c, created ? 201 : 200, job);
}

static void put_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    struct node_change how;
    struct err e;
    if (!api_body_ok(c, status, JOB_DOCUMENT_MAX) || !api_iron_may(c, body)) {
        return;
    }
    if (read_conditions(c, &how, &e) != 0 ||
        api_query_flag(c->head->query, "refreshed", &how.is_refreshed, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return;
    }
    node_job_put_with(c->api->node, &c->caller, str_of(c->param), body, &how, put_came, c);
}

void api_job_put(struct api_call *c)
{
    api_read_json(c, put_body);
}

static void check_came(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    struct api_call *c = arg;
    struct buf b = BUF_INIT(API_JSON_MAX);
    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    struct json_w w;
    json_w_begin(&w, &b);
    job_to_json(&w, job, &c->api->node->settings);
    json_w_end(&w);
    api_send_json(c, 200, &b);
}

static void check_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    if (api_body_ok(c, status, JOB_DOCUMENT_MAX)) {
        node_job_check(c->api->node, &c->caller, str_of(c->param), body, check_came, c);
    }
}

void api_job_check(struct api_call *c)
{
    api_read_json(c, check_body);
}

static bool is_preview_request(const struct json *root)
{
    if (json_get(root, "document") == NULL) {
        return false;
    }
    JSON_EACH (m, root) {
        if (!(str_eqs(m->key, "document") && m->type == JSON_OBJECT) &&
            !(str_among(m->key, "applied deleted") && m->type == JSON_ARRAY) &&
            !(str_eqs(m->key, "pushes_image") && m->type == JSON_BOOL)) {
            return false;
        }
    }
    return true;
}

static void preview_body(void *arg, struct http_req *req, int status, struct str body)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct api_call *c = arg;
    struct err e;

    if (!api_body_ok(c, status, PREVIEW_MAX)) {
        return;
    }
    if (json_parse(body.p, body.n, &api_merge_limits, &doc, &e) != 0) {
        api_fail(c, 400, "bad_json", "%s", e.text);
        return;
    }
    const struct json *root = json_root(doc);
    if (!is_preview_request(root)) {
        api_fail(
            c, 400, "bad_request",
            "the body needs the object \"document\", and may have the arrays \"applied\" and \"deleted\" and the boolean \"pushes_image\"");
        return;
    }
    const struct node_preview_args args = { .document = json_get(root, "document"),
                                            .applied = json_first(root, "applied"),
                                            .deleted = json_first(root, "deleted"),
                                            .pushes_image = json_flag(root, "pushes_image") };
    node_job_preview(c->api->node, &c->caller, str_of(c->param), &args, api_answer_text, c);
}

void api_job_preview(struct api_call *c)
{
    http_req_read_all(c->req, PREVIEW_MAX, preview_body, c);
}

static void delete_came(void *arg, const struct answer_error *error, const struct job *job,
                        bool created, bool changed)
{
    struct api_call *c = arg;
    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    api_headers(c);
    http_res_send(c->req, 204, NULL, NULL, 0);
}

void api_job_delete(struct api_call *c)
{
    struct node_change how;
    struct err e;
    if (read_conditions(c, &how, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return;
    }
    node_job_delete_with(c->api->node, str_of(c->param), &how, delete_came, c);
}

void api_job_cancel(struct api_call *c)
{
    static const char *const names[] = { "state", NULL };
    char state[32];
    if (!api_query_known(c, names) || !api_query_text(c, "state", "a state", state, sizeof state)) {
        return;
    }
    const bool only_queued = strcmp(state, "queued") == 0;
    if (!str_is_name(str_of(c->param))) {
        api_fail(c, 400, "bad_name", "'%.64s' is not a valid job name", c->param);
    } else if (!only_queued && c->head->query.n != 0) {
        api_fail(c, 400, "bad_request", "query parameter 'state' takes only 'queued'");
    } else {
        runs_cancel_job(c->api->node, str_of(c->param), only_queued, !api_is_hop(c), api_answer_all,
                        c);
    }
}
