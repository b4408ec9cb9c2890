/* Reads and searches runs for the API. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/uv_store_tombstones.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/mem.h"

struct doc *runs_get_cached_document(struct node *n, struct ulid id)
{
    return docs_get(&n->runs->docs, str_of(ULID_TEXT(id)));
}

/* ---- runs ---- */

/* Adds what the stored record lacks: what the run waits for, and its current progress. */
static void add_wait_reason_and_progress(const struct node *n, struct run *run)
{
    const struct runs_remote *remote = runs_find_remote_attempt(n, run->id);
    const struct run_progress recorded = run->progress; /* set by runs_set_progress() */

    executor_say_progress(n, run);
    if (remote != NULL && remote->attempt == run->attempt) {
        run->progress = remote->progress;
    }
    if (recorded.at_us > run->progress.at_us) {
        run->progress = recorded;
    }
    runs_explain_pause(n, run);
    runs_batch_add_progress_to_record(n, run);
    runs_set_wait_detail(n, run);
}

void runs_refresh_record(struct node *n, struct run *run)
{
    struct run now;

    if (run_is_ended(run) || !job_core_run(get_run_queue(n), run->id, &now)) {
        return;
    }
    if (run_is_ended(&now)) {
        run_before_end(&now); /* do not show that the run has ended until that is durable */
    }
    now.merged = run->merged;
    now.outbox = run->outbox;
    add_wait_reason_and_progress(n, &now);
    *run = now; /* the queue's record is newer: the store gets some changes with a delay */
}

static void respond_with_run_record(struct query *q, int status, const struct run *run)
{
    if (status != 0 || run == NULL) {
        const struct answer_error e = answer_of_store(status, ANSWER_UNKNOWN_RUN, "run");
        query_answer_run(q, &e, NULL, false);
        return;
    }
    struct run now = *run;
    runs_refresh_record(q->node, &now);
    query_answer_run(q, NULL, &now, false);
}

static void on_tombstone_read(void *arg, int status, const struct run *tombstone,
                              const struct job *spec)
{
    static const struct answer_error deleted = { .code = ANSWER_UNKNOWN_RUN,
                                                 .detail = "the run was deleted" };
    struct query *q = arg;

    if (status != 0) {
        respond_with_run_record(q, -ENOENT, NULL);
        return;
    }
    query_answer_run(q, &deleted, NULL, false);
}

/* Responds with the run's record from the store, or with that of an attempt that runs here for
 * another owner. That attempt's record is more current than a replica, unless the replica shows
 * that the run has ended: an owner that dies after storing the end never confirms it to the
 * executor. */
static void on_run_read(void *arg, int status, const struct run *run, bool own)
{
    struct query *q = arg;
    struct run here;

    if (status == -ENOENT && !executor_remote_attempt(q->node, q->id, &here) &&
        table_count(table_core(q->node->table), TABLE_DELETED) != 0) {
        job_store_get_tombstone(q->node->store, scope_of(q), q->id, on_tombstone_read, q);
        return;
    }
    if (own || !executor_remote_attempt(q->node, q->id, &here) ||
        (status == 0 && run_is_ended(run) &&
         (run->epoch >= here.epoch || job_replica_cmp(run, &here) > 0))) {
        respond_with_run_record(q, status, run);
        return;
    }
    if (run_is_ended(&here)) {
        run_before_end(&here); /* only the owner knows whether that attempt was the run's last */
    }
    respond_with_run_record(q, 0, &here);
}

void runs_get(struct node *n, struct ulid id, answer_run_fn *fn, void *arg)
{
    struct query *q = query_new_cancellable(n, NULL, arg);

    q->id = id;
    q->fn.run = fn;
    job_store_get_known(n->store, scope_of(q), id, on_run_read, q);
}

static void on_attempts_read(void *arg, int status, const struct run *runs, size_t n, bool more)
{
    struct query *q = arg;
    struct answer_error e = { 0 };

    if (status != 0) {
        e = answer_of_store(status, ANSWER_INTERNAL, "run");
    }
    q->fn.runs(q->arg, status != 0 ? &e : NULL, runs, status != 0 ? 0 : n, more);
    query_free(q);
}

void runs_list_attempts(struct node *n, struct ulid id, answer_runs_fn *fn, void *arg)
{
    struct query *q = query_new_cancellable(n, NULL, arg);

    q->fn.runs = fn;
    job_store_attempts(n->store, scope_of(q), id, on_attempts_read, q);
}

static void on_runs_found(void *arg, int status, struct job_store_found *found)
{
    struct query *q = arg;

    for (size_t i = 0; i < found->n; i++) {
        if (!run_is_ended(&found->runs[i])) {
            add_wait_reason_and_progress(q->node, &found->runs[i]);
        }
    }
    if (status != 0) {
        const struct answer_error e = answer_of_store(status, ANSWER_INTERNAL, "run");
        q->fn.found(q->arg, &e, NULL);
    } else {
        q->fn.found(q->arg, NULL, found);
    }
    query_free(q);
}

void runs_find(struct node *n, const struct run_filter *filter, answer_found_fn *fn, void *arg)
{
    struct query *q = query_new_cancellable(n, NULL, arg);
    uint32_t others[MEMBERS_MAX];
    struct job_store_members members = { .self = n->id32, .others = others };

    LIST_EACH (l, member_list(n)) {
        const struct member *m = LIST_ITEM(l, struct member, link);
        if (m->alive && !m->is_cut_off && members.others_len < MEMBERS_MAX) {
            others[members.others_len++] = m->id;
        }
    }
    q->fn.found = fn;
    job_store_find(n->store, scope_of(q), filter, &members, on_runs_found, q);
}

bool runs_may_own_too_many(const struct node *n)
{
    if (fitness_get_own_state(n) != FITNESS_CATCHING_UP) {
        return false;
    }
    LIST_EACH (l, member_list(n)) {
        const struct member *m = LIST_ITEM(l, struct member, link);
        if (m->alive && !m->is_runner && m->fitness == FITNESS_ACTIVE) {
            return true;
        }
    }
    return false;
}

/* ---- where runs are ---- */

bool runs_get_entry_node_name(struct node *n, struct ulid id, char dst[RUN_NODE_CAP])
{
    const struct member *m = member_find_live_by_id(n, ulid_node(id));

    return m != NULL && str_copy(dst, RUN_NODE_CAP, str_of(m->name)) == 0;
}

bool runs_is_in_local_queue(struct node *n, struct ulid id)
{
    struct run run;

    return job_core_run(get_run_queue(n), id, &run);
}
