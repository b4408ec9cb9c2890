/* Reads this node's runs that have an outbox, page by page. */
#include "agent/runs/uv_runs.h"
#include "common/log.h"

enum { AGAIN_MS = 1000 }; /* retry delay after a store error */

struct scan {
    struct node *node;
    enum job_outbox_level level;
    runs_outbox_each_fn *each;
    void (*done)(struct node *n);
    int64_t ended_us; /* with id, the paging cursor: the last run seen */
    struct ulid id;
    struct scope_timer again;
    bool warned;
};

static void read_outbox_page(void *arg);

static void on_page_read(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct scan *x = arg;

    if (status != 0) {
        if (!x->warned) {
            log_error("pending call-backs and job starts of earlier runs are delayed, because "
                      "they could not be read: %s; trying again",
                      err_name(status));
        }
        x->warned = true;
        scope_timer_start(scope_of(x), &x->again, AGAIN_MS, 0, read_outbox_page, x);
        return;
    }
    for (size_t i = 0; i < len; i++) {
        x->ended_us = run_is_ended(&runs[i]) ? runs[i].ended_us : 0;
        x->id = runs[i].id;
        if (!x->each(x->node, &runs[i])) {
            more = false;
            break;
        }
    }
    if (more) {
        read_outbox_page(x);
        return;
    }
    (void)scope_end(scope_of(x));
    if (x->done != NULL) {
        x->done(x->node);
    }
}

static void read_outbox_page(void *arg)
{
    struct scan *x = arg;

    job_store_outboxes(x->node->store, scope_of(x), x->level, x->ended_us, x->id, on_page_read, x);
}

void runs_outbox_scan(struct node *n, enum job_outbox_level level, runs_outbox_each_fn *each,
                      void (*done)(struct node *n))
{
    struct scan *x = scope_open(&n->scope, sizeof *x, NULL);

    *x = (struct scan){ .node = n,
                        .level = level,
                        .each = each,
                        .done = done,
                        .ended_us = level == JOB_OUTBOX_OPEN ? -1 : INT64_MAX };
    read_outbox_page(x);
}
