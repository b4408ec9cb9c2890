/*
 * Cancels all runs of a job that exist when the request arrives. The queue gets the cancels in
 * chunks, so that the store writes many in one transaction and other work can run in between.
 * Runs of absent owners that have a replica on this node are cancelled first. Meanwhile the job is
 * held (uv_hold.c), so that none of its runs starts.
 */
#include <stdlib.h>

#include "agent/cluster/uv_roster.h"
#include "agent/runs/accepting/uv_request.h"

enum { CHUNK = 512, LOOKS_MAX = 8 * CHUNK, REPLICAS_PAGE = 128 };

/* The runs are cancelled in these rounds. Batches go first, or they would create new runs. Active
 * runs go last, or the waiting runs of a member that holds no job would start in their place. */
enum round { ROUND_BATCHES, ROUND_WAITING, ROUND_AT_WORK, ROUND_OVER };

struct cancelling {
    struct query *query;
    struct scope_defer go;
    char job[RUN_JOB_CAP];
    bool only_queued;
    struct runs_hold *hold;
    bool is_first;     /* the members' cancels follow this one */
    uint64_t renew_ms; /* when to renew the members' holds */
    enum round round;
    size_t at;   /* index of the next id of this round */
    size_t len;  /* number of ids in this round */
    size_t left; /* number of ids kept for the next round, at the front of `ids` */
    size_t out;  /* cancels in flight */
    uint64_t runs, batches;
    bool unconfirmed; /* replica nodes have not confirmed in time, and are not waited for again */
    size_t chunk_len;
    struct ulid piece[CHUNK]; /* runs that are cancelled here, but perhaps not yet at a replica */
    struct ulid replica;      /* cursor of the scan of replicas: the last run's id */
    uint32_t replica_owner;   /* cursor of the scan of replicas: the last run's owner */
    bool more_replicas;
    bool took_over;
    struct ulid *ids;
};

/* Returns false if the members' holds are still good, or not needed. Otherwise asks for them, and
 * calls next(x) afterwards. */
static bool renew_member_holds(struct cancelling *x, void (*next)(void *arg))
{
    struct node *n = x->query->node;

    if (!x->is_first || loop_now_ms(n->loop) < x->renew_ms) {
        return false;
    }
    x->renew_ms = loop_now_ms(n->loop) + RUNS_HOLD_MS / 2;
    runs_hold_job_at_members(n, scope_of(x), x->job, next, x);
    return true;
}

static void answer_with_counts(struct cancelling *x)
{
    struct query *q = x->query;

    runs_end_hold(x->hold);
    json_kv_obj(&q->json, "cancelled");
    json_kv_u64(&q->json, "runs", x->runs);
    json_kv_u64(&q->json, "batches", x->batches);
    json_w_end(&q->json);
    json_w_end(&q->json);
    if (x->runs + x->batches != 0) {
        log_info("job '%s': %llu runs and %llu batches are cancelled", x->job,
                 (unsigned long long)x->runs, (unsigned long long)x->batches);
    }
    query_answer(q);
}

static void cancel_next_runs(void *arg);

static void on_replicas_confirmed(void *arg, bool in_time)
{
    struct cancelling *x = arg;

    x->unconfirmed = x->unconfirmed || !in_time;
    x->chunk_len = 0;
    scope_defer_post(scope_of(x), &x->go, cancel_next_runs, x);
}

/* Counts one cancelled run or batch. A conflict is no error here: the run has ended meanwhile, or
 * another request is cancelling it. */
static void on_run_cancelled(void *arg, const struct answer_error *error, const struct run *run,
                             bool replayed)
{
    struct cancelling *x = arg;

    if (error == NULL) {
        *(run_is_batch(run) ? &x->batches : &x->runs) += 1;
        x->piece[x->chunk_len++] = run->id;
    } else if (error->code != ANSWER_CONFLICT) {
        x->query->error = *error;
    }
    if (--x->out == 0) {
        scope_defer_post(scope_of(x), &x->go, cancel_next_runs, x);
    }
}

/* Returns the round in which to cancel the run, or ROUND_OVER to leave it alone. An active batch
 * cancels its own runs. */
static enum round choose_cancel_phase(const struct cancelling *x, struct ulid id)
{
    const struct job_core *queue = get_run_queue(x->query->node);
    struct run run;
    struct run batch;

    if (!job_core_run(queue, id, &run) || run_is_ended(&run) || strcmp(run.job, x->job) != 0 ||
        ((x->only_queued || (x->took_over && run.cancel_asked)) && run.state != RUN_QUEUED) ||
        (run_is_of_batch(&run) && job_core_run(queue, run_batch(&run), &batch))) {
        return ROUND_OVER;
    }
    return run_is_batch(&run)        ? ROUND_BATCHES
           : run.state == RUN_QUEUED ? ROUND_WAITING
                                     : ROUND_AT_WORK;
}

static void cancel_run(struct cancelling *x, struct ulid id)
{
    struct node *n = x->query->node;
    struct request *r = request_new(n, REQUEST_CANCEL, on_run_cancelled, x);
    struct job_event ev = { .type = JOB_EV_CANCEL, .id = id, .token = r->token };

    r->id = id;
    x->out++;
    runs_process_job_event(n, &ev);
}

static void cancel_next_runs(void *arg)
{
    struct cancelling *x = arg;

    if (x->out != 0 || renew_member_holds(x, cancel_next_runs)) {
        return;
    }
    if (x->chunk_len != 0) {
        runs_await_replicas(x->query->node, scope_of(x), x->piece,
                            x->unconfirmed ? 0 : x->chunk_len, on_replicas_confirmed, x);
        return;
    }
    if (x->at == x->len) {
        x->round++;
        x->len = x->left;
        x->at = x->left = 0;
    }
    if (x->round == ROUND_OVER || x->query->error.code != ANSWER_OK) {
        answer_with_counts(x);
        return;
    }
    for (size_t looks = 0; looks < LOOKS_MAX && x->out + x->chunk_len < CHUNK && x->at < x->len;
         looks++) {
        struct ulid id = x->ids[x->at++];
        enum round its = choose_cancel_phase(x, id);
        if (its <= x->round) {
            cancel_run(x, id);
        } else if (its != ROUND_OVER) {
            x->ids[x->left++] = id;
        }
    }
    if (x->out == 0) {
        scope_defer_post(scope_of(x), &x->go, cancel_next_runs, x);
    }
}

/* Sorts the oldest run first: it would start first, and neighbouring ids share database pages. */
static int compare_by_age(const void *a, const void *b)
{
    return ulid_cmp(*(const struct ulid *)a, *(const struct ulid *)b);
}

static void cancel_own_runs(struct cancelling *x)
{
    const struct job_core *queue = get_run_queue(x->query->node);
    struct job_counts counts;

    job_core_counts(queue, &counts);
    x->ids = scope_alloc(scope_of(x), (counts.live + 1) * sizeof x->ids[0], NULL);
    x->len = job_core_ids(queue, x->job, x->ids);
    qsort(x->ids, x->len, sizeof x->ids[0], compare_by_age);
    scope_defer_post(scope_of(x), &x->go, cancel_next_runs, x);
}

/* ---- runs of absent owners ---- */

static void read_replicas(void *arg);

static void on_orphans_cancelled(void *arg, int status, struct runs_cancelled count)
{
    struct cancelling *x = arg;

    x->runs += count.runs;
    x->batches += count.batches;
    x->took_over = x->took_over || count.runs + count.batches != 0;
    if (status != 0) {
        runs_end_hold(x->hold);
        query_refuse(x->query, ANSWER_INTERNAL,
                     "the runs of absent nodes could not be cancelled: %s", err_name(status));
    } else if (x->more_replicas) {
        read_replicas(x);
    } else {
        cancel_own_runs(x);
    }
}

static void on_replicas_read(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct cancelling *x = arg;
    struct node *n = x->query->node;
    const struct run *meant[REPLICAS_PAGE];
    size_t meant_len = 0;

    for (size_t i = 0; i < len; i++) {
        x->replica = runs[i].id;
        x->replica_owner = run_owner(&runs[i]);
        if (strcmp(runs[i].job, x->job) == 0 && runs_is_orphaned_replica(n, &runs[i]) &&
            (!x->only_queued || (runs[i].state == RUN_QUEUED && !run_is_of_batch(&runs[i])))) {
            meant[meant_len++] = &runs[i];
        }
    }
    x->more_replicas = more;
    if (meant_len != 0) {
        runs_cancel_orphans(n, scope_of(x), meant, meant_len, false, on_orphans_cancelled, x);
    } else {
        on_orphans_cancelled(x, status, (struct runs_cancelled){ 0, 0 });
    }
}

static void read_replicas(void *arg)
{
    struct cancelling *x = arg;

    if (!renew_member_holds(x, read_replicas)) {
        job_store_all_replicas(x->query->node->store, scope_of(x), x->replica_owner, x->replica,
                               REPLICAS_PAGE, on_replicas_read, x);
    }
}

/* Writes "absent": the nodes that this node knows to be down, from gossip or, if gossip has
 * forgotten them, from the roster. Nodes learn of a death at different times, so the coordinator
 * compares these lists. Returns their number. */
static size_t write_absent_nodes(const struct node *n, struct json_w *w)
{
    struct roster_absent absent;
    size_t count = 0;

    json_kv_arr(w, "absent");
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (!m->alive && !m->is_runner) {
            json_w_cstr(w, m->name);
            count++;
        }
    }
    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        if (absent.is_missing && member_find(n, str_of(absent.name)) == NULL) {
            json_w_cstr(w, absent.name);
            count++;
        }
    }
    json_w_end(w);
    return count;
}

void runs_cancel_job(struct node *n, struct str job, bool only_queued, bool is_first,
                     answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);

    if (!n->ready) {
        query_refuse(q, ANSWER_STARTING, "this node is starting");
        return;
    }
    if (n->runs->requests.by_token.len > RUNS_REQUESTS_MAX) {
        /* Pool: this limit is above the API's own limit on requests, which is shared between
         * tenants. */
        query_refuse(q, ANSWER_QUEUE_FULL, "%d requests are already in progress; try again later",
                     RUNS_REQUESTS_MAX);
        return;
    }
    struct cancelling *x = scope_alloc(scope_of(q), sizeof *x, NULL);
    x->query = q;
    x->only_queued = only_queued;
    run_set_text(x->job, sizeof x->job, job);
    x->is_first = is_first;
    x->hold = runs_hold_job(n, x->job);
    json_w_begin(&q->json, &q->text);
    if (write_absent_nodes(n, &q->json) != 0) {
        read_replicas(x);
    } else {
        cancel_own_runs(x);
    }
}
