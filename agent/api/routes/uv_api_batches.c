/* Batches, each shown as one summary object. GET /v1/runs?batch=ID lists a batch's runs. */
#include "agent/api/api_internal.h"
#include "common/sys/sys.h"

static void counts_write(struct json_w *w, const struct run *batch)
{
    struct run r = *batch;
    uint64_t running = *run_batch_count(&r, RUN_PLACED) + *run_batch_count(&r, RUN_PREPARING) +
                       *run_batch_count(&r, RUN_RUNNING);

    json_kv_obj(w, "counts");
    json_kv_u64(w, "queued", *run_batch_count(&r, RUN_QUEUED));
    json_kv_u64(w, "running", running);
    for (unsigned s = RUN_SUCCEEDED; s < RUN_STATE_COUNT; s++) {
        json_kv_u64(w, run_state_name((enum run_state)s), *run_batch_count(&r, (enum run_state)s));
    }
    json_w_end(w);
}

/* Writes the estimated remaining time, at the pace so far. */
static void remaining_write(struct json_w *w, const struct run *batch)
{
    struct run r = *batch;
    uint64_t ended = 0;

    for (unsigned s = RUN_SUCCEEDED; s < RUN_STATE_COUNT; s++) {
        ended += *run_batch_count(&r, (enum run_state)s);
    }
    json_w_key(w, "remaining_seconds");
    if (r.state != RUN_RUNNING || ended == 0) {
        json_w_null(w);
        return;
    }
    double so_far = (double)(sys_wall_us() - r.started_us) / 1e6;
    json_w_real(w, so_far * (double)(r.batch_len - ended) / (double)ended, 1);
}

static void batch_write(const struct node *n, struct json_w *w, const struct run *r)
{
    char id[ULID_TEXT_CAP];

    json_w_obj(w);
    ulid_format(r->id, id);
    json_kv_cstr(w, "id", id);
    json_kv_cstr(w, "job", r->job);
    json_kv_u64(w, "revision", r->revision);
    json_kv_cstr(w, "state", run_state_name((enum run_state)r->state));
    json_kv_cstr(w, "detail", r->detail);
    json_kv_u64(w, "count", r->batch_len);
    ulid_format(ulid_plus(r->id, 1), id);
    json_kv_cstr(w, "first_run", id);
    json_kv_cstr(w, "owner", r->node[0] != '\0' ? r->node : r->entry_node);
    json_kv_bool(w, "paused", runs_is_job_paused(n, r->job) || runs_is_batch_paused(n, r));
    counts_write(w, r);
    json_kv_time(w, "created_at", r->created_us);
    json_kv_time(w, "started_at", r->started_us);
    json_kv_time(w, "ended_at", r->ended_us);
    remaining_write(w, r);
    json_kv_u64(w, "concurrency", r->policy.concurrency);
    json_kv_raw(w, "labels", str_of(r->labels[0] != '\0' ? r->labels : "{}"));
    json_kv_raw(w, "cause", str_of(r->cause[0] != '\0' ? r->cause : "{}"));
    json_w_end(w);
}

void api_batch_send(struct api_call *c, int status, const struct run *batch)
{
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;

    json_w_init(&w, &b, false);
    batch_write(c->api->node, &w, batch);
    api_send_json(c, status, &b);
}

static void batch_came(void *arg, const struct answer_error *error, const struct run *run,
                       bool replayed)
{
    struct api_call *c = arg;

    if (error != NULL) {
        api_fail_node(c, error);
    } else if (!run_is_batch(run)) {
        api_fail(c, 404, "not_found", "this is a single run, not a batch: use /v1/runs/%s",
                 c->param);
    } else {
        api_batch_send(c, str_eqs(c->head->method, "POST") ? 202 : 200, run);
    }
}

/* Sends the batch when it has ended, the client's wait limit has passed, or the server stops. */
static void wait_over(struct api_call *c)
{
    struct ulid id;

    api_wait_end(c);
    if (api_param_run(c, &id)) {
        runs_get(c->api->node, id, batch_came, c);
    }
}

void api_batch_get(struct api_call *c)
{
    api_wait_if_preferred(c, wait_over);
}

static void pause_set(struct api_call *c, bool paused)
{
    struct ulid id;

    if (api_param_run(c, &id)) {
        runs_pause_batch(c->api->node, &c->caller, id, paused, batch_came, c);
    }
}

void api_batch_pause(struct api_call *c)
{
    pause_set(c, true);
}

void api_batch_resume(struct api_call *c)
{
    pause_set(c, false);
}

void api_batch_cancel(struct api_call *c)
{
    struct ulid id;

    if (api_param_run(c, &id)) {
        runs_cancel(c->api->node, id, batch_came, c);
    }
}

void api_batch_retry(struct api_call *c)
{
    struct ulid id;

    if (c->head->has_length && c->head->length > sizeof "{}") {
        api_fail(
            c, 400, "bad_request",
            "this request takes no body: it retries all runs of the batch that did not succeed");
    } else if (api_param_run(c, &id)) {
        runs_retry(c->api->node, &c->caller, id, false, batch_came, c);
    }
}

static void list_came(void *arg, const struct answer_error *error,
                      const struct job_store_found *found)
{
    struct api_call *c = arg;
    AUTO_BUF struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;

    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    json_w_begin(&w, &b);
    json_kv_arr(&w, "batches");
    for (size_t i = 0; i < found->n; i++) {
        batch_write(c->api->node, &w, &found->runs[i]);
    }
    json_w_end(&w);
    json_kv_bool(&w, "more", found->more);
    api_write_own_partial(c, &w, found->incomplete);
    json_w_end(&w);
    api_send_all(c, &b);
}

void api_batch_list(struct api_call *c)
{
    static const char *const names[] = { "job", "state", "limit", "after", NULL };
    struct run_filter filter = { .batched = RUN_FILTER_BATCHES };

    if (api_query_known(c, names) && api_runs_filter(c, &filter)) {
        runs_find(c->api->node, &filter, list_came, c);
    }
}
