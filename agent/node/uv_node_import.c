/*
 * Copies job documents from the store into the shared table. This happens once for each table.db
 * that release 0.3.0 or earlier wrote, or that was created to replace a lost file.
 *
 * Those releases wrote the store first, so the store can have a document that the table lacks.
 * Usually a first pass finds none. Otherwise a second pass writes them, but only after this node's
 * table has caught up with the cluster, so that no deleted or replaced document comes back.
 */

#include "agent/node/uv_node_internal.h"

enum { PAGE_JOBS = 256, WAIT_MS = 250 };

struct import {
    struct node *node;
    void (*done)(void *node);
    struct scope_timer timer;
    /* false in the first pass, which only looks for documents that the table lacks; true in the
     * second, which writes them */
    bool writes;
    bool refused; /* the table did not take a document, so the next start tries again */
};

static bool table_lacks(const struct node *n, const struct job *job)
{
    const struct table *t = table_core(n->table);
    struct table_row_view row;
    struct job *reported = NULL;
    int64_t deleted_ms = 0;

    if (!table_get(t, TABLE_JOB, STR(""), str_of(job->name), &row)) {
        return !table_deleted(t, TABLE_JOB, STR(""), str_of(job->name), &deleted_ms) ||
               deleted_ms < job->updated_us / 1000;
    }
    if (row_job_parse(row.key, row.value, &reported, NULL) != 0) {
        return false;
    }
    const bool later = job->revision > reported->revision && job->updated_us > reported->updated_us;
    const bool halved = job->revision == reported->revision && row_job_lacks_profile_key(row.value);
    job_free(reported);
    return later || halved;
}

static void wait_for_cluster(void *arg);

static void on_page(void *arg, int status, const struct job *const *jobs, size_t len, bool more)
{
    struct import *x = arg;
    struct node *n = x->node;
    struct err e = { .code = 0 };

    if (status != 0 && base_may_warn(n)) {
        log_error("cannot read this node's jobs to share them with the cluster: %s; trying again",
                  err_name(status));
    }
    bool waits = status != 0;
    for (size_t i = 0; i < len && !waits; i++) {
        if (!table_lacks(n, jobs[i])) {
            continue;
        }
        waits = !x->writes;
        if (x->writes && node_job_write_row(n, jobs[i], NULL, NULL, &e) != 0) {
            log_error("job '%s' could not be shared with the other nodes: %s", jobs[i]->name,
                      err_text(&e));
            x->refused = true;
        }
    }
    if (waits) {
        scope_timer_start(scope_of(x), &x->timer, WAIT_MS, 0, wait_for_cluster, x);
    } else if (more && len != 0) {
        job_store_list_jobs(n->store, scope_of(x), str_of(jobs[len - 1]->name), PAGE_JOBS, on_page,
                            x);
    } else {
        if (!x->refused) {
            table_set_has_documents(n->table);
        }
        n->jobs->import = NULL;
        x->done(n);
        (void)scope_end(scope_of(x));
    }
}

static void pass_begin(void *arg, int status, uint32_t revision)
{
    struct import *x = arg;

    job_store_list_jobs(x->node->store, scope_of(x), STR(""), PAGE_JOBS, on_page, x);
}

static void wait_for_cluster(void *arg)
{
    struct import *x = arg;
    struct table_sizes sizes;

    table_sizes(table_core(x->node->table), &sizes);
    if (!sizes.settled) {
        scope_timer_start(scope_of(x), &x->timer, WAIT_MS, 0, wait_for_cluster, x);
        return;
    }
    x->writes = true;
    /* This request is only a barrier: when it completes, the store has dropped the documents that
     * were deleted from the table. */
    job_store_last_revision(x->node->store, scope_of(x), STR(""), pass_begin, x);
}

void node_import_start(struct node *n, void (*done)(void *node))
{
    struct import *x = scope_open(&n->scope, sizeof *x, NULL);

    x->node = n;
    x->done = done;
    n->jobs->import = x;
    pass_begin(x, 0, 0);
}
