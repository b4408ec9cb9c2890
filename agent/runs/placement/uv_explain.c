/* Explains placement: the decisions that were made, and what would be decided now. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/cluster/rows.h"
#include "agent/executor/learn.h"
#include "agent/routing/data.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { DECISIONS_MAX = 4096 }; /* recent decisions that are remembered */

struct decision {
    struct ulid id;
    uint32_t attempt;
    uint32_t job_hash; /* route_kind_hash() of the job's name */
    uint64_t size_bytes, payload_bytes;
    char *text;
};

struct runs_decisions {
    size_t next;
    struct decision v[DECISIONS_MAX];
};

/* Finds the digest of the run's image, as far as it is known without any request. */
static void find_image_digest(struct node *n, struct run *run)
{
    struct image_ref ref;

    if (image_ref_parse(str_of(run->image), &ref, NULL) != 0) {
        return;
    }
    if (ref.digest.algo != DIGEST_NONE) {
        run->image_digest = ref.digest;
    } else if (!supply_known(n, &ref, &run->image_digest)) {
        (void)supply_tag(n, ref.repository, ref.tag, &run->image_digest);
    }
}

static void preview_placement(struct node *n, const struct run *run, const struct job *job,
                              bool size_is_usual, struct buf *out)
{
    struct str texts[CAPACITY_TEXTS_MAX];
    struct runs_effects fx = { .decided = false };
    struct route_request request;
    struct json_w w;

    runs_make_route_request(n, run, job, texts, &request);
    runs_add_workers_to_placement(n, job, &request);
    request.batch_waiting = runs_batch_count_waiting(n, run);
    request.size_is_usual = size_is_usual;
    /* Pretend that this node has the image, because the explanation is about run times. A peer is
     * charged a cold start only if it has not published that it has the image. */
    const struct runs_image image = { .hash = row_hash_image_digest(&run->image_digest),
                                      .warm = true,
                                      .here = true };
    runs_core_preview_placement(n->runs->core, run, &request, &image, &fx);
    json_w_init(&w, out, false);
    route_to_json(&w, &request, fx.candidates, fx.candidates_len, fx.verdicts, &fx.decision);
}

void runs_decision_keep(struct node *n, const struct runs_event *ev, const struct runs_effects *fx)
{
    struct decision *p = &n->runs->decisions->v[n->runs->decisions->next];
    AUTO_BUF struct buf out = BUF_INIT(64 * 1024);
    struct route_request request = ev->request;
    struct json_w w;

    json_w_init(&w, &out, false);
    request.turn = fx->turn;
    request.policy = (enum route_policy)n->settings.routing.policy;
    route_write_brief_decision(&w, &request, fx->candidates, fx->candidates_len, fx->verdicts,
                               &fx->decision);
    if (buf_error(&out) != 0) {
        return;
    }
    char *text = mem_strdup(buf_cstr(&out)); /* without spare bytes */
    n->runs->decisions->next = (n->runs->decisions->next + 1) % DECISIONS_MAX;
    mem_free(p->text);
    *p = (struct decision){ .id = ev->job.id,
                            .attempt = ev->job.attempt,
                            .job_hash = route_kind_hash(request.job),
                            .size_bytes = request.size_bytes,
                            .payload_bytes = request.payload_bytes,
                            .text = text };
}

static const char *find_decision(const struct node *n, struct ulid id, uint32_t attempt)
{
    for (size_t i = 1; i <= DECISIONS_MAX; i++) {
        size_t at = (n->runs->decisions->next + DECISIONS_MAX - i) % DECISIONS_MAX;
        const struct decision *p = &n->runs->decisions->v[at];
        if (p->text != NULL && ulid_eq(p->id, id) && (attempt == 0 || attempt == p->attempt)) {
            return p->text;
        }
    }
    return NULL;
}

static bool is_run_queued_locally(const struct node *n, struct ulid id, struct run *ret)
{
    return job_core_run(get_run_queue(n), id, ret) && ret->state == RUN_QUEUED;
}

/* Writes the response for a run that has no placement decision to show, with the reason in
 * `detail`. */
static void write_no_decision_response(struct buf *out, const char *basis, const char *detail)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_cstr(&w, "basis", basis);
    json_kv_cstr(&w, "detail", detail);
    json_kv_null(&w, "node");
    json_kv_arr(&w, "candidates");
    json_w_end(&w);
    json_w_end(&w);
}

static bool explain_wait_for_node(struct node *n, const struct run *run, const struct job *job,
                                  char why[RUN_DETAIL_CAP])
{
    struct str texts[CAPACITY_TEXTS_MAX];
    struct route_request request;
    struct route_verdict verdict;

    runs_make_route_request(n, run, job, texts, &request);
    if (runs_core_can_any_node_run(n->runs->core, &request, &verdict)) {
        return false;
    }
    const char *name = runs_find_fitting_absent_node(n, &request);
    const char *pool = runs_find_fitting_pool(n, &request);
    if (name != NULL) {
        (void)snprintf(why, RUN_DETAIL_CAP,
                       "waits for node '%s' or one like it: no other node can take it", name);
    } else if (pool != NULL) {
        (void)snprintf(why, RUN_DETAIL_CAP,
                       "waits for a machine of pool '%s': no live node can take it", pool);
    } else if (job->wait_for_node) {
        char lack[ERR_TEXT_MAX];
        runs_explain_no_match(n, &verdict, &request, lack);
        (void)snprintf(why, RUN_DETAIL_CAP, "waits for a new node (wait_for_node): %.200s", lack);
    }
    return name != NULL || pool != NULL || job->wait_for_node;
}

/* Explains a run that is queued here. The values of "basis" are part of the API, and differ in part
 * from the names of enum run_waits. */
static void explain_queued_run(struct node *n, const struct run *run, const struct job *spec,
                               struct buf *out)
{
    char why[RUN_DETAIL_CAP];
    const enum run_waits waits = runs_explain_wait(n, run, why);

    if (why[0] != '\0') {
        write_no_decision_response(
            out, run_waits_name(waits == RUN_WAITS_KEY_RATE ? RUN_WAITS_RATE : waits), why);
    } else if (waits == RUN_WAITS_PAUSE) {
        write_no_decision_response(out, "paused",
                                   runs_is_job_paused(n, run->job)
                                       ? "waits until its job is resumed"
                                       : "waits until its batch is resumed");
    } else if (waits == RUN_WAITS_DELAY) {
        (void)snprintf(why, sizeof why, "%s %s",
                       run_is_put_off(run) ? "is put off until" : "is tried again at",
                       TIME_TEXT(run->retry_at_us));
        write_no_decision_response(out, "delay", why);
    } else if (spec != NULL && explain_wait_for_node(n, run, spec, why)) {
        write_no_decision_response(out, "absent", why);
    } else if (spec != NULL) {
        preview_placement(n, run, spec, false, out); /* shows which capacity the run lacks */
    } else {
        write_no_decision_response(out, "none", "is not placed yet");
    }
}

static void explain_batch(const struct run *batch, struct buf *out)
{
    char why[RUN_DETAIL_CAP];

    (void)snprintf(
        why, sizeof why,
        "is a batch, whose runs are placed one by one: 'agent runs --batch %s' lists them",
        ULID_TEXT(batch->id));
    write_no_decision_response(out, "none", why);
}

static void on_run_to_explain_read(void *arg, int status, const struct run *run,
                                   const struct job *spec)
{
    struct query *q = arg;
    const char *text = status == 0 ? find_decision(q->node, q->id, q->attempt) : NULL;
    struct json_w w;
    struct run now;

    if (status != 0) {
        q->error = answer_of_store(status, ANSWER_UNKNOWN_RUN, "run");
    } else if (run_is_batch(run)) {
        explain_batch(run, &q->text);
    } else if (q->attempt != 0 && q->attempt != run->attempt) {
        (void)buf_adds(&q->text, text != NULL
                                     ? text
                                     : "{\"basis\":\"forgotten\",\"node\":null,\"candidates\":[]}");
    } else if (is_run_queued_locally(q->node, q->id, &now)) {
        explain_queued_run(q->node, &now, spec, &q->text);
    } else if (text != NULL) {
        (void)buf_adds(&q->text, text);
    } else { /* not decided yet, or too long ago to be remembered */
        json_w_begin(&w, &q->text);
        json_kv_cstr(&w, "basis", run->placed_us == 0 ? "none" : "forgotten");
        json_w_key(&w, "node");
        if (run->node[0] != '\0') {
            json_w_cstr(&w, run->node);
        } else {
            json_w_null(&w);
        }
        json_kv_arr(&w, "candidates");
        json_w_end(&w);
        json_w_end(&w);
    }
    query_answer(q);
}

void runs_explain_placement(struct node *n, struct ulid id, uint32_t attempt, answer_text_fn *fn,
                            void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct run now;

    q->id = id;
    q->attempt = attempt;
    if (is_run_queued_locally(n, id, &now)) {
        job_store_get_run(n->store, scope_of(q), id, on_run_to_explain_read, q);
    } else {
        job_store_get_record(n->store, scope_of(q), id, on_run_to_explain_read, q);
    }
}

/* ---- placement of a job ---- */

static const struct decision *find_last_decision(const struct runs_decisions *all, struct str job)
{
    const uint32_t hash = route_kind_hash(job);

    for (size_t i = 1; i <= DECISIONS_MAX; i++) {
        const struct decision *d = &all->v[(all->next + DECISIONS_MAX - i) % DECISIONS_MAX];
        if (d->text != NULL && d->job_hash == hash) {
            return d;
        }
    }
    return NULL;
}

/* Gives the run the usual size of its job's runs. Returns false if that is not known. */
static bool set_typical_run_size(struct node *n, struct run *run)
{
    const struct str job = str_of(run->job);
    const struct route_posterior *model =
        route_learn_model(learn_model(n), job, learn_variant(run));
    const struct decision *last = find_last_decision(n->runs->decisions, job);

    if (model == NULL || model->mean_x < 0) {
        return false;
    }
    run->size = route_size_of_x(model->mean_x);
    /* A profile does not say whether its sizes were those of payloads, or declared by callers. */
    const bool declared = last != NULL && last->size_bytes != last->payload_bytes;
    run->payload_bytes = declared ? last->payload_bytes : run->size;
    return true;
}

/* Explains where a run of the job's newest document would go. */
static void preview_job_placement(struct query *q, const struct job *job)
{
    struct node *n = q->node;
    struct ulid id = { { 0 } };
    struct run *run = mem_zalloc(sizeof *run);

    job_make_run(job, id, sys_wall_us(), run);
    find_image_digest(n, run);
    const bool size_is_usual = set_typical_run_size(n, run);
    learn_size(n, run);
    preview_placement(n, run, job, size_is_usual, &q->text);
    mem_free(run);
}

static void on_job_read(void *arg, int status, const struct job *job, bool created, bool changed)
{
    struct query *q = arg;

    if (status == 0) {
        preview_job_placement(q, job);
    } else {
        q->error = answer_of_store(status, ANSWER_UNKNOWN_JOB, "job");
    }
    query_answer(q);
}

void runs_explain_job_placement(struct node *n, struct str name, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);

    job_store_get_job(n->store, scope_of(q), name, 0, on_job_read, q);
}

bool runs_can_place_job(struct node *n, const struct job *job, char *why)
{
    struct str texts[CAPACITY_TEXTS_MAX];
    struct route_request request;
    struct route_verdict verdict;
    struct ulid id = { { 0 } };
    struct run *run = mem_zalloc(sizeof *run);

    job_make_run(job, id, sys_wall_us(), run);
    learn_size(n, run);
    capacity_request_of(run, job, texts, &request);
    runs_mark_differing_volume(n, &request);
    bool possible = (runs_core_can_any_node_run(n->runs->core, &request, &verdict) &&
                     verdict.kind != ROUTE_NO_VOLUME && verdict.kind != ROUTE_NO_DEVICE) ||
                    job->wait_for_node || runs_may_have_undiscovered_nodes(n) ||
                    runs_find_fitting_pool(n, &request) != NULL;
    if (!possible) {
        runs_explain_no_match(n, &verdict, &request, why);
    }
    mem_free(run);
    return possible;
}

/* ---- start and end ---- */

void runs_decisions_init(struct node *n)
{
    n->runs->decisions = mem_zalloc(sizeof *n->runs->decisions);
}

void runs_decisions_free(struct node *n)
{
    for (size_t i = 0; i < DECISIONS_MAX; i++) {
        mem_free(n->runs->decisions->v[i].text);
    }
    n->runs->decisions = mem_free(n->runs->decisions);
}
