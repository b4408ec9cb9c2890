/*
 * Keeps the job documents in this node's store equal to those in the shared table. Changes go from
 * the table to the store, and never the other way round.
 *
 * Each change of a row is passed on to the store. At the start, and after the store has failed, the
 * store drops the documents that the table lacks and takes all that the table has.
 */
#include <errno.h>

#include "agent/base/uv_feed.h"
#include "agent/node/uv_node_internal.h"
#include "agent/triggers/uv_triggers.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { PAGE_JOBS = 256, AGAIN_MS = 2000 };

/* ---- notifying the node's parts ---- */

void node_job_in_force(struct node *n, const struct job_news *news)
{
    const struct job *job = news->job;

    BASE_NOTIFY(n, job, n, news);
    if (news->changed) {
        feed_job(n, "applied", job->name, job->revision);
        log_info("job '%s' is at revision %u", job->name, job->revision);
    }
}

void node_job_deleted(struct node *n, const char *name, uint32_t revision)
{
    BASE_NOTIFY(n, job_gone, n, name);
    telemetry_forget_job(n->metrics, name);
    feed_job(n, "deleted", name, revision);
    log_info("job '%s' is deleted", name);
}

/* ---- one row ---- */

static void follow_all(void *arg);

void node_follow_again(struct node *n, int status)
{
    if (status == -ECANCELED || n->closing || n->jobs->again_due) {
        return;
    }
    if (base_may_warn(n)) {
        log_error("cannot save changed job documents on this node: %s; trying again",
                  err_name(status));
    }
    n->jobs->again_due = true;
    scope_timer_start(&n->scope, &n->jobs->again, AGAIN_MS, 0, follow_all, n);
}

/* Lets the table acknowledge the applied rows, once their sensors listen. n->table may be NULL
 * here: the table closes before the store has made its last call-backs. */
static void acknowledge_rows(void *arg)
{
    struct node *n = arg;

    if (!n->closing && triggers_is_subscribing(n)) {
        scope_timer_start(&n->scope, &n->jobs->subscribing, NODE_SUBSCRIBING_MS, 0,
                          acknowledge_rows, n);
        return;
    }
    for (; n->jobs->applied != 0 && n->table != NULL; n->jobs->applied--) {
        table_apply_end(n->table);
    }
}

/* The store has finished applying one changed row. */
static void note_row_applied(struct node *n)
{
    n->jobs->applied++;
    acknowledge_rows(n);
}

static void on_taken(void *arg, int status, const struct job *job, bool created, bool changed)
{
    struct node *n = arg;

    if (status != 0) {
        node_follow_again(n, status);
    } else if (changed) {
        node_job_in_force(n, &(const struct job_news){ .job = job, .changed = true });
    }
    note_row_applied(n);
}

static void on_loser_stored(void *arg, int status, const struct job *job, bool created,
                            bool changed)
{
    if (status != 0) {
        node_follow_again(arg, status);
    }
}

static void take(struct node *n, const struct table_row_view *row, const struct table_row_view *old)
{
    struct job *job = NULL;
    struct job *loser = NULL;
    struct err e = { .code = 0 };

    if (row_job_parse(row->key, row->value, &job, &e) != 0) {
        log_warn("a job document from node '%.*s' is invalid and is ignored: %s",
                 STR_ARG(row->writer), err_text(&e));
        return;
    }
    if (node_job_resolve_conflict(n, job, old)) {
        job_free(job);
        return;
    }
    table_apply_begin(n->table);
    job_store_take_job(n->store, &n->scope, job, on_taken, n);
    if (row_job_parse_loser(row->key, row->value, &loser) == 0 && loser->revision < job->revision) {
        job_store_add_revision(n->store, &n->scope, loser, on_loser_stored, n);
    }
    job_free(loser);
    job_free(job);
}

struct dropping {
    struct node *node;
    char name[RUN_JOB_CAP];
};

static void on_dropped(void *arg, int status)
{
    struct dropping *x = arg;

    if (status == 0) {
        node_job_deleted(x->node, x->name, 0);
    } else if (status != -ENOENT) {
        node_follow_again(x->node, status);
    }
    note_row_applied(x->node);
    (void)scope_end(scope_of(x));
}

static void drop(struct node *n, struct str name)
{
    struct dropping *x = scope_open(&n->scope, sizeof *x, NULL);

    x->node = n;
    (void)str_copy(x->name, sizeof x->name, name);
    table_apply_begin(n->table);
    job_store_delete_job(n->store, scope_of(x), name, on_dropped, x);
}

static void row_came(void *arg, const struct table_row_view *row, const struct table_row_view *old)
{
    struct node *n = arg;
    const struct table_row_view *which = row != NULL ? row : old;

    if (which == NULL || n->jobs->writing || !job_name_ok(which->key)) {
        return;
    }
    if (row != NULL) {
        take(n, row, old);
    } else {
        drop(n, old->key);
    }
}

/* ---- all rows ---- */

static void on_page(void *arg, int status, const struct job *const *jobs, size_t len, bool more)
{
    struct table_walk walk = { .type = TABLE_JOB };
    struct table_row_view row;
    struct node *n = arg;

    n->jobs->listings--;
    if (status != 0) {
        node_follow_again(n, status);
        return;
    }
    for (size_t i = 0; i < len; i++) {
        const struct str name = str_of(jobs[i]->name);
        int64_t deleted_ms = 0;
        if (!table_get(table_core(n->table), TABLE_JOB, STR(""), name, NULL) &&
            (table_has_documents(n->table) ||
             table_deleted(table_core(n->table), TABLE_JOB, STR(""), name, &deleted_ms))) {
            drop(n, name);
        }
    }
    if (more && len != 0) {
        n->jobs->listings++;
        job_store_list_jobs(n->store, &n->scope, str_of(jobs[len - 1]->name), PAGE_JOBS, on_page,
                            n);
        return;
    }
    while (table_next(table_core(n->table), &walk, &row)) {
        if (job_name_ok(row.key)) {
            take(n, &row, NULL);
        }
    }
}

static void follow_all(void *arg)
{
    struct node *n = arg;

    n->jobs->again_due = false;
    /* a running import (uv_node_import.c) calls this function when it ends */
    if (n->jobs->import == NULL) {
        n->jobs->listings++;
        job_store_list_jobs(n->store, &n->scope, STR(""), PAGE_JOBS, on_page, n);
    }
}

/* ---- the hooks of this node_part ---- */

static int start(struct node *n, struct err *e)
{
    n->jobs = mem_zalloc(sizeof *n->jobs);
    list_init(&n->jobs->locks);
    n->jobs->last_ticket = (uint64_t)sys_wall_us();
    node_grants_init(n);
    if (table_has_documents(n->table)) {
        follow_all(n);
    } else {
        node_import_start(n, follow_all);
    }
    return table_watch(n->table, &n->scope, TABLE_JOB, row_came, n);
}

static void member_changed(struct node *n, const struct member_news *news)
{
    if (news->went) {
        node_grants_forget(n, news->member->id);
    }
}

static void release(struct node *n)
{
    node_grants_release(n);
    n->jobs = mem_free(n->jobs);
}

/* Triggers and queues learn of a changed document only when the store has it. */
static bool is_store_current(struct node *n)
{
    return !n->jobs->again_due && n->jobs->listings == 0 && n->jobs->conflicts == 0 &&
           !table_is_applying(n->table);
}

const struct node_part jobs_part = {
    .start = start, .is_compared = is_store_current, .member = member_changed, .release = release
};
