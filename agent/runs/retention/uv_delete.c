/*
 * A request to delete a run (uv_delete.h).
 *
 *   its record ─> its batch ─> its pipeline's root ─> outboxes ─> write the tombstone ─> apply it
 */
#include "agent/runs/retention/uv_delete.h"

#include <errno.h>
#include <stdio.h>

#include "agent/base/uv_tenants.h"
#include "agent/jobs/tombstone.h"
#include "agent/jobs/uv_store_tombstones.h"
#include "agent/runs/uv_runs_internal.h"

#define NOT_ENDED "the run has not ended: cancel it first"

enum { RECORD_MAX = 64 * 1024 };

struct deletion {
    struct query *query;
    struct caller caller;
    struct run run;
    char key[RUNS_TOMBSTONE_KEY_CAP];
};

static void respond_with_store_error(struct query *q, int status)
{
    q->error = answer_of_store(status, ANSWER_UNKNOWN_RUN, "run");
    query_text(q);
}

static void refuse_for_silent_node(struct query *q, const char *what, const char *node)
{
    q->error = runs_describe_unfound_run(q->node, what, node);
    query_text(q);
}

static void on_tombstone_written(void *arg, int status)
{
    struct deletion *d = arg;

    if (status != 0) {
        query_not_durable(d->query, status);
    } else {
        runs_tombstones_apply(d->query->node, str_of(d->key), d->query);
    }
}

static void write_tombstone(struct deletion *d)
{
    AUTO_BUF struct buf value = BUF_INIT(RECORD_MAX);
    struct node *n = d->query->node;
    struct err e = { .code = 0 };

    (void)snprintf(d->key, sizeof d->key, "%s/%s", d->run.job, ULID_TEXT(d->run.id));
    INSIST(job_write_tombstone(&d->run, &value) == 0);
    const struct str key = str_of(d->key);
    int rc = base_rows_admit(n, d->caller.prefix, TABLE_DELETED, key, value.len, &e);
    rc = rc != 0 ? rc
                 : table_write(n->table, TABLE_DELETED, key, buf_str(&value), on_tombstone_written,
                               d, &e);
    if (rc == -EDQUOT) {
        query_refuse(d->query, ANSWER_CONFLICT,
                     "too many deletions are on record: try again when older ones expire "
                     "(after store.retention_failed or a week)");
    } else if (rc != 0) {
        query_refuse(d->query, ANSWER_INTERNAL, "%s", err_text(&e));
    }
}

static void on_deletability_checked(void *arg, int status)
{
    struct deletion *d = arg;

    if (runs_is_in_local_queue(d->query->node, d->run.id)) { /* it has just been retried */
        query_refuse(d->query, ANSWER_CONFLICT, NOT_ENDED);
    } else if (status == -EBUSY) {
        query_refuse(d->query, ANSWER_CONFLICT,
                     "%s a call-back to deliver or a job to start: see 'agent callback ls'",
                     run_is_batch(&d->run) ? "the batch still has an unfinished run,"
                                           : "the run still has");
    } else if (status != 0) {
        respond_with_store_error(d->query, status);
    } else {
        write_tombstone(d);
    }
}

static void on_pipeline_root_located(void *arg, const char *node, const struct run *root)
{
    struct deletion *d = arg;
    const struct run_outbox_entry *entry = root != NULL ? run_find_pipeline_entry(root) : NULL;

    if (root == NULL && node != NULL) {
        refuse_for_silent_node(d->query, "first run of the run's pipeline", node);
    } else if ((root != NULL && !run_is_ended(root)) ||
               (entry != NULL && entry->state == RUN_OUTBOX_WAITING)) {
        query_refuse(d->query, ANSWER_CONFLICT,
                     "the run's pipeline has not ended: wait for it, or cancel it first");
    } else {
        job_store_check_closed(d->query->node->store, scope_of(d), &d->run, on_deletability_checked,
                               d);
    }
}

static void check_pipeline_ended(struct deletion *d)
{
    runs_locate_run(d->query->node, scope_of(d), run_get_pipeline(&d->run),
                    on_pipeline_root_located, d);
}

static void on_batch_located(void *arg, const char *node, const struct run *batch)
{
    struct deletion *d = arg;

    if (batch != NULL) {
        query_refuse(d->query, ANSWER_CONFLICT,
                     "a run of a batch cannot be deleted alone: delete the whole batch, %s",
                     ULID_TEXT(batch->id));
    } else if (node != NULL) {
        refuse_for_silent_node(d->query, "run's batch", node);
    } else {
        check_pipeline_ended(d);
    }
}

static void on_record_read(void *arg, int status, const struct run *run, bool own)
{
    struct deletion *d = arg;

    if (status != 0) {
        respond_with_store_error(d->query, status);
        return;
    }
    d->run = *run;
    if (!run_is_ended(run)) {
        query_refuse(d->query, ANSWER_CONFLICT, NOT_ENDED);
    } else if (run_is_of_batch(run)) {
        runs_locate_run(d->query->node, scope_of(d), run_batch(run), on_batch_located, d);
    } else {
        check_pipeline_ended(d);
    }
}

void runs_delete(struct node *n, const struct caller *caller, struct ulid id, answer_text_fn *fn,
                 void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct deletion *d = scope_alloc(scope_of(q), sizeof *d, NULL);

    d->query = q;
    d->caller = *caller;
    if (!n->ready || fitness_get_own_state(n) == FITNESS_CATCHING_UP) {
        query_refuse(q, ANSWER_STARTING, "the node's record of the run may be outdated: try again");
    } else {
        job_store_get_known(n->store, scope_of(q), id, on_record_read, d);
    }
}
