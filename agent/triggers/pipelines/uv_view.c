/*
 * Reads the records of a pipeline.
 *
 *   this node's store ─ a run has failed over or is missing, or this node was away
 *     ─> POST /v1/peer/steps to all members
 *
 * The nodes read at different times, so a step can be missed although its parent's entry says that
 * it was started. A record is taken for lost only if a second round lacks it too.
 */
#include "agent/cluster/uv_ask.h"
#include "agent/executor/uv_executor.h"
#include "agent/triggers/pipelines/uv_pipelines_internal.h"

enum { RESPONSE_MS = 3000, PAGE_BYTES = 128 * 1024 };
_Static_assert((int)PIPELINE_STEPS_MAX == (int)JOB_STORE_STEPS_MAX, "the store reads a whole view");

struct reading {
    struct pipeline_view view; /* first, so that scope_of() works for it */
    struct node *node;
    pipelines_view_fn *fn;
    void *arg;
    size_t former_len; /* view.len after the round before; SIZE_MAX in the first round */
};

static bool executes_attempt_of_pipeline(const struct node *n, struct ulid root)
{
    struct executor_attempt attempt;

    for (const void *pos = NULL; executor_each_attempt(n, &pos, &attempt);) {
        if (ulid_eq(run_get_pipeline(attempt.run), root)) {
            return true;
        }
    }
    return false;
}

static void read_stored_steps(struct reading *x);

static void finish_or_repeat_step_query(void *arg, const struct cluster_tally *tally)
{
    struct reading *x = arg;
    struct pipeline_view *v = &x->view;

    v->is_exhaustive = v->is_exhaustive && cluster_have_all_answered(tally);
    pipeline_compute_state(v);
    if (v->lacks_step && v->is_exhaustive && v->len != x->former_len) {
        x->former_len = v->len;
        read_stored_steps(x);
    } else {
        x->fn(x->arg, v);
    }
}

static void write_page_request(const struct reading *x, uint64_t first, struct buf *body)
{
    struct json_w w;

    json_w_begin(&w, body);
    json_kv_ulid(&w, "root", x->view.id);
    json_kv_u64(&w, "first", first);
    json_w_end(&w);
}

static bool write_first_page_request(void *arg, const struct member *m, struct buf *body)
{
    write_page_request(arg, 0, body);
    return true;
}

static bool add_page_to_view(void *arg, const struct cluster_reply *reply)
{
    struct reading *x = arg;
    AUTO_JSON struct json_doc *doc = NULL;
    struct run run;

    if (reply->kind != CLUSTER_ANSWERED ||
        json_parse(reply->text.p, reply->text.n, NULL, &doc, NULL) != 0) {
        return false;
    }
    const struct json *page = json_root(doc);
    x->view.is_over_limit = x->view.is_over_limit || json_flag(page, "over_limit");
    x->view.has_attempt = x->view.has_attempt || json_flag(page, "has_attempt");
    for (const struct json *v = json_first(page, "runs"); v != NULL; v = v->next) {
        if (run_from_json(v, &run, NULL) != 0 || !ulid_eq(run_get_pipeline(&run), x->view.id)) {
            return false;
        }
        pipeline_add_run_record(&x->view, &run, reply->id);
    }
    if (json_count(page, "next") != 0) {
        write_page_request(x, json_count(page, "next"), reply->follow_up);
    }
    return true;
}

static const struct cluster_question steps_question = { "/v1/peer/steps",
                                                        RESPONSE_MS,
                                                        .write_request = write_first_page_request,
                                                        .on_reply = add_page_to_view,
                                                        .on_done = finish_or_repeat_step_query,
                                                        .asks_runners = true };

static void on_stored_steps_read(void *arg, int status, const struct run *runs, size_t len,
                                 bool more)
{
    struct reading *x = arg;
    const uint32_t self = x->node->id32;
    bool is_local =
        status == 0 && x->former_len == SIZE_MAX && fitness_has_stayed_in_cluster(x->node);

    for (size_t i = 0; status == 0 && i < len; i++) {
        struct run run = runs[i];
        runs_refresh_record(x->node, &run);
        pipeline_add_run_record(&x->view, &run, self);
        is_local = is_local && run.owner == 0 && run_owner(&run) == self;
    }
    x->view.is_exhaustive = status == 0;
    x->view.is_over_limit = x->view.is_over_limit || more;
    x->view.has_attempt = executes_attempt_of_pipeline(x->node, x->view.id);
    pipeline_compute_state(&x->view);
    if (is_local && !x->view.lacks_step) {
        x->fn(x->arg, &x->view);
    } else {
        cluster_ask_nodes(x->node, scope_of(x), &steps_question, x);
    }
}

static void read_stored_steps(struct reading *x)
{
    job_store_read_steps(x->node->store, scope_of(x), x->view.id, on_stored_steps_read, x);
}

static void free_pipeline_view(void *p)
{
    pipeline_free_steps(p);
}

void pipelines_read_steps_and_state(struct node *n, struct scope *scope, struct ulid root,
                                    pipelines_view_fn *fn, void *arg)
{
    struct reading *x = scope_open(scope, sizeof *x, free_pipeline_view);

    *x = (struct reading){
        .view.id = root, .node = n, .fn = fn, .arg = arg, .former_len = SIZE_MAX
    };
    read_stored_steps(x);
}

/* ---- the other side ---- */

struct serving {
    struct query *query;
    uint64_t first;
};

static void send_page_of_steps(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    const struct serving *x = arg;
    struct query *q = x->query;
    uint64_t i = x->first;
    struct json_w w;

    if (status != 0) {
        query_refuse(q, ANSWER_INTERNAL, "the steps cannot be read: %s", err_name(status));
        return;
    }
    json_w_begin(&w, &q->text);
    json_kv_arr(&w, "runs");
    for (; i < len && q->text.len < PAGE_BYTES; i++) {
        struct run run = runs[i];
        runs_refresh_record(q->node, &run);
        run_to_record(&w, &run);
    }
    json_w_end(&w);
    json_kv_u64(&w, "next", i < len ? i : 0);
    json_kv_bool(&w, "over_limit", more);
    json_kv_bool(&w, "has_attempt", executes_attempt_of_pipeline(q->node, q->id));
    json_w_end(&w);
    query_answer(q);
}

void pipelines_serve_steps(struct node *n, struct query *q, struct str from, struct str body)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (json_parse(body.p, body.n, NULL, &doc, NULL) != 0 ||
        ulid_parse(json_slice(json_root(doc), "root"), &q->id) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "root: must be a run's id");
        return;
    }
    struct serving *x = scope_alloc(scope_of(q), sizeof *x, NULL);
    *x = (struct serving){ q, json_count(json_root(doc), "first") };
    job_store_read_steps(n->store, scope_of(q), q->id, send_page_of_steps, x);
}
