/* Runs: list, history, read, cancel, payload, samples and placement. */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/base/answer_summary.h"
#include "agent/base/uv_bodies.h"
#include "common/sys/sys.h"

/* -- list -- */

static void write_counts(struct json_w *w, const struct job_store_found *found)
{
    json_kv_obj(w, "counts");
    for (unsigned s = 0; s < RUN_STATE_COUNT; s++) {
        json_kv_u64(w, run_state_name((enum run_state)s), found->counts[s]);
    }
    json_w_end(w);
    json_kv_arr(w, "failed_jobs");
    for (size_t i = 0; i < ARRAY_LEN(found->failures) && found->failures[i].runs != 0; i++) {
        json_w_obj(w);
        json_kv_cstr(w, "name", found->failures[i].job);
        json_kv_u64(w, "runs", found->failures[i].runs);
        json_kv_cstr(w, "last_run", ULID_TEXT(found->failures[i].newest));
        json_w_end(w);
    }
    json_w_end(w);
}

static void list_came(void *arg, const struct answer_error *error,
                      const struct job_store_found *found)
{
    struct api_call *c = arg;
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    bool counts = false;
    bool summary = false;
    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    /* cannot fail: api_run_list() has checked them */
    (void)api_query_flag(c->head->query, "summary", &summary, NULL);
    (void)api_query_flag(c->head->query, "counts", &counts, NULL);
    json_w_begin(&w, &b);
    json_kv_arr(&w, "runs");
    for (size_t i = 0; i < found->n; i++) {
        (summary ? answer_write_summary : run_to_json)(&w, &found->runs[i]);
    }
    json_w_end(&w);
    json_w_key(&w, "next");
    if (found->more && found->n > 0) {
        json_w_cstr(&w, ULID_TEXT(found->runs[found->n - 1].id));
    } else {
        json_w_null(&w);
    }
    /* The merge finds the runs that two nodes list, but not those that two nodes count. */
    const bool lacks_counts = counts && runs_may_own_too_many(c->api->node);
    if (counts) {
        static const struct job_store_found none;
        write_counts(&w, lacks_counts ? &none : found);
    }
    api_write_own_partial(c, &w, found->incomplete || lacks_counts);
    json_w_end(&w);
    api_send_all(c, &b);
}

/* Applies the query parameter `name` to the filter. Only `label` may be repeated. Other parameters
 * use their first value, since the token's prefix is checked against the first `job`. */
static int filter_by(struct run_filter *f, struct str query, const char *name, struct err *e)
{
    char value[RUN_LABELS_CAP];
    int rc = 0;
    for (size_t nth = 0; rc == 0 && (nth == 0 || strcmp(name, "label") == 0); nth++) {
        rc = http1_query(query, name, nth, value, sizeof(value));
        if (rc == -ENOENT) {
            return 0;
        }
        rc = rc == 0 ? run_filter_set(f, name, str_of(value), sys_wall_us(), e)
                     : err_say(e, rc, "query parameter '%s' is not valid", name);
    }
    return rc;
}

bool api_runs_filter(struct api_call *c, struct run_filter *f)
{
    static const char *const names[] = { RUN_FILTER_NAMES };
    struct err e;
    int rc = api_query_limit(c->head->query, &f->limit, &e);
    rc = rc == 0 ? api_query_flag(c->head->query, "counts", &f->counts, &e) : rc;
    for (size_t i = 0; rc == 0 && i < ARRAY_LEN(names); i++) {
        rc = filter_by(f, c->head->query, names[i], &e);
    }
    if (rc != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
    }
    (void)api_tenant_jobs(c, f->job);
    return rc == 0;
}

void api_run_list(struct api_call *c)
{
    static const char *const names[] = { RUN_FILTER_NAMES, "limit", "counts", "summary", NULL };
    struct run_filter filter = { .batched = RUN_FILTER_NO_BATCHED };
    bool summary = false;
    struct err e;
    if (api_query_flag(c->head->query, "summary", &summary, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
    } else if (api_query_known(c, names) && api_runs_filter(c, &filter)) {
        runs_find(c->api->node, &filter, list_came, c);
    }
}

void api_history(struct api_call *c)
{
    static const char *const names[] = { "since", "step", NULL };
    const int64_t now_us = sys_wall_us();
    const int64_t day_us = (int64_t)24 * 3600 * 1000000;
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    struct err e;
    char step[64];
    uint64_t step_ms = 0;
    int64_t since_us = 0;
    if (!api_query_known(c, names) || !api_query_text(c, "step", "a duration", step, sizeof step)) {
        return;
    }
    int rc = step[0] == '\0' || str_duration_ms(str_of(step), &step_ms) == 0
                 ? api_query_since(c->head->query, now_us, &since_us, &e)
                 : err_say(&e, -EINVAL, "query parameter 'step' is not a duration");
    json_w_init(&w, &b, false);
    rc = rc == 0 ? runs_write_history(c->api->node, since_us != 0 ? since_us : now_us - day_us,
                                      step_ms, &w, &e)
                 : rc;
    if (rc == 0) {
        api_send_json(c, 200, &b);
    } else {
        api_fail(c, rc == -EINVAL ? 400 : 500, rc == -EINVAL ? "bad_request" : "internal", "%s",
                 e.text);
    }
}

/* -- a single run -- */

enum { ATTEMPTS_SHOWN = 32 };

static void attempts_came(void *arg, const struct answer_error *error, const struct run *runs,
                          size_t runs_len, bool more)
{
    struct api_call *c = arg;
    const struct run *run = c->state;
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    json_w_begin(&w, &b);
    run_members_json(&w, run);
    json_kv_arr(&w, "attempts");
    size_t first = runs_len >= ATTEMPTS_SHOWN ? runs_len - ATTEMPTS_SHOWN + 1 : 0;
    for (size_t i = error == NULL ? first : runs_len; i < runs_len; i++) {
        run_attempt_json(&w, &runs[i]);
    }
    run_attempt_json(&w, run);
    json_w_end(&w);
    json_w_end(&w);
    api_send_json(c, 200, &b);
}

/* Sends the run, with the result of each attempt if there were several. */
static void send_record(struct api_call *c, const struct run *run)
{
    if (run->attempt <= 1) {
        api_send_run(c, 200, run);
    } else if (api_state_new(c, sizeof *run, NULL) != NULL) {
        memcpy(c->state, run, sizeof *run);
        runs_list_attempts(c->api->node, run->id, attempts_came, c);
    }
}

static void run_came(void *arg, const struct answer_error *error, const struct run *run,
                     bool replayed)
{
    if (error != NULL) {
        api_fail_node(arg, error);
    } else {
        api_await_replicated_end(arg, run, send_record);
    }
}

static void send_run(struct api_call *c)
{
    struct ulid id;
    api_wait_end(c);
    if (api_param_run(c, &id)) {
        runs_get(c->api->node, id, run_came, c);
    }
}

void api_run_get(struct api_call *c)
{
    api_wait_if_preferred(c, send_run);
}

bool api_param_attempt(struct api_call *c, struct ulid *ret_run, uint32_t *ret_attempt)
{
    uint64_t attempt = 0;
    struct err e;
    if (api_query_u64(c->head->query, "attempt", 1, RUN_ATTEMPT_MAX, 0, &attempt, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return false;
    }
    *ret_attempt = (uint32_t)attempt;
    return api_param_run(c, ret_run);
}

void api_run_samples(struct api_call *c)
{
    struct ulid id;
    uint32_t attempt;
    char peer[RUN_NODE_CAP];
    if (!api_param_attempt(c, &id, &attempt)) {
        return;
    }
    if (runs_is_attempt_on_other_node(c->api->node, id, attempt, peer)) {
        api_proxy(c, peer); /* while the attempt runs, its samples are on its executor */
    } else {
        executor_samples(c->api->node, id, attempt, api_answer_text, c);
    }
}

void api_run_placement(struct api_call *c)
{
    struct ulid id;
    uint32_t attempt;
    if (api_param_attempt(c, &id, &attempt)) {
        runs_explain_placement(c->api->node, id, attempt, api_answer_text, c);
    }
}

void api_run_cancel(struct api_call *c)
{
    struct ulid id;
    if (api_param_run(c, &id)) {
        runs_cancel(c->api->node, id, api_answer_run, c);
    }
}

static void send_verified_payload(void *arg, const struct body *payload, const struct err *e)
{
    if (e->code != 0) {
        api_fail(arg, 410, "gone", "the payload is damaged on this node: %s", err_text(e));
    } else {
        api_send_body(arg, payload, "the payload");
    }
}

static void payload_came(void *arg, const struct answer_error *error, const struct run *run,
                         bool replayed)
{
    struct api_call *c = arg;
    AUTO_BODY struct body payload = { .form = BODY_NONE };
    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    if (run->payload_bytes != 0 &&
        bodies_open_payload(&c->api->node->dirs, run->id, &payload) != 0) {
        api_fail(c, 410, "gone", "this node no longer stores the run's payload");
    } else {
        bodies_begin_verifying_payload(scope_of(c), run, &payload, send_verified_payload, c);
    }
}

void api_run_payload(struct api_call *c)
{
    struct ulid id;
    if (api_param_run(c, &id)) {
        runs_get(c->api->node, id, payload_came, c);
    }
}
