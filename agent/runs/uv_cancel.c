/*
 * All runs of a job are cancelled with one request. Those of the moment when it came are meant; the
 * queue gets them a piece at a time, so the store writes many with one transaction and other work
 * has its turn in between.
 */
#include <stdlib.h>

#include "agent/runs/uv_request.h"

enum { PIECE = 512, LOOKS_MAX = 8 * PIECE };

/* Batches go first, or they would make new runs. What is at work goes last, or what waits would
 * take its place. */
enum round { ROUND_BATCHES, ROUND_WAITING, ROUND_AT_WORK, ROUND_OVER };

struct cancelling {
    struct query *query;
    struct scope_defer go;
    char job[RUN_JOB_CAP];
    bool only_queued;
    enum round round;
    size_t at;   /* the next id of this round */
    size_t len;  /* ids of this round */
    size_t left; /* ids that are kept for the next round, at the front */
    size_t out;  /* answers that are still to come */
    uint64_t runs, batches;
    struct ulid ids[];
};

static void finish(struct cancelling *x)
{
    struct query *q = x->query;
    struct json_w w;

    json_w_begin(&w, &q->text);
    json_kv_obj(&w, "cancelled");
    json_kv_u64(&w, "runs", x->runs);
    json_kv_u64(&w, "batches", x->batches);
    json_w_end(&w);
    json_w_end(&w);
    if (x->runs + x->batches != 0) {
        log_info("job '%s': %llu runs and %llu batches are cancelled", x->job,
                 (unsigned long long)x->runs, (unsigned long long)x->batches);
    }
    query_answer(q);
}

static void go(void *arg);

/* A conflict is a run that has ended meanwhile, or that somebody else is cancelling. */
static void on_cancelled(void *arg, const struct answer_error *error, const struct run *run,
                         bool replayed)
{
    struct cancelling *x = arg;

    if (error == NULL) {
        *(run_is_batch(run) ? &x->batches : &x->runs) += 1;
    } else if (error->code != ANSWER_CONFLICT) {
        x->query->error = *error;
    }
    if (--x->out == 0) {
        scope_defer_post(scope_of(x), &x->go, go, x);
    }
}

/* ROUND_OVER: it is not meant. A batch that is at work cancels its runs by itself. */
static enum round round_of(const struct cancelling *x, struct ulid id)
{
    const struct job_core *queue = queue_of(x->query->node);
    struct run run;
    struct run batch;

    if (!job_core_run(queue, id, &run) || run_is_ended(&run) || strcmp(run.job, x->job) != 0 ||
        (x->only_queued && run.state != RUN_QUEUED) ||
        (run_is_of_batch(&run) && job_core_run(queue, run_batch(&run), &batch))) {
        return ROUND_OVER;
    }
    return run_is_batch(&run)        ? ROUND_BATCHES
           : run.state == RUN_QUEUED ? ROUND_WAITING
                                     : ROUND_AT_WORK;
}

static void cancel_one(struct cancelling *x, struct ulid id)
{
    struct node *n = x->query->node;
    struct request *r = request_new(n, REQUEST_CANCEL, on_cancelled, x);
    struct job_event ev = { .type = JOB_EV_CANCEL, .id = id, .token = r->token };

    r->id = id;
    x->out++;
    runs_step_job(n, &ev);
}

static void go(void *arg)
{
    struct cancelling *x = arg;

    if (x->out != 0) {
        return;
    }
    if (x->at == x->len) {
        x->round++;
        x->len = x->left;
        x->at = x->left = 0;
    }
    if (x->round == ROUND_OVER || x->query->error.code != ANSWER_OK) {
        finish(x);
        return;
    }
    for (size_t looks = 0; looks < LOOKS_MAX && x->out < PIECE && x->at < x->len; looks++) {
        struct ulid id = x->ids[x->at++];
        enum round its = round_of(x, id);
        if (its <= x->round) {
            cancel_one(x, id);
        } else if (its != ROUND_OVER) {
            x->ids[x->left++] = id;
        }
    }
    if (x->out == 0) {
        scope_defer_post(scope_of(x), &x->go, go, x);
    }
}

/* The oldest would start first, and neighbours share the store's pages. */
static int by_age(const void *a, const void *b)
{
    return ulid_cmp(*(const struct ulid *)a, *(const struct ulid *)b);
}

void runs_cancel_job(struct node *n, struct str job, bool only_queued, answer_text_fn *fn,
                     void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct job_counts counts;

    if (!n->ready) {
        query_refuse(q, ANSWER_STARTING, "this node is starting");
        return;
    }
    if (n->runs->requests.by_token.len > RUNS_REQUESTS_MAX) {
        query_refuse(q, ANSWER_QUEUE_FULL, "%d requests wait for their answer already",
                     RUNS_REQUESTS_MAX);
        return;
    }
    job_core_counts(queue_of(n), &counts);
    struct cancelling *x =
        scope_alloc(scope_of(q), sizeof *x + counts.live * sizeof x->ids[0], NULL);
    if (x == NULL) {
        query_refuse(q, ANSWER_QUEUE_FULL, "out of memory");
        return;
    }
    x->query = q;
    x->only_queued = only_queued;
    run_set_text(x->job, sizeof x->job, job);
    x->len = job_core_ids(queue_of(n), x->job, x->ids);
    qsort(x->ids, x->len, sizeof x->ids[0], by_age);
    scope_defer_post(scope_of(x), &x->go, go, x);
}
