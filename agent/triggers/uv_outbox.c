#include "agent/triggers/uv_outbox.h"

#include <errno.h>

#include "agent/runs/uv_runs.h"
#include "common/log.h"

enum { AGAIN_MS = 1000 }; /* retry delay after a store error */

struct change {
    struct node *node;
    struct ulid id;
    enum job_outbox_change how;
    triggers_outbox_fn *fn;
    void *arg;
    struct scope_timer again;
    bool warned;
    size_t len;
    struct run_outbox_entry entries[];
};

static void write_outbox_change(void *arg);

static void on_change_written(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct change *x = arg;

    if (status != 0 && status != -ENOENT) {
        if (!x->warned) {
            log_error(
                "the pending call-backs and job starts of run %s could not be written: %s; trying again",
                ULID_TEXT(x->id), err_name(status));
        }
        x->warned = true;
        scope_timer_start(scope_of(x), &x->again, AGAIN_MS, 0, write_outbox_change, x);
        return;
    }
    if (run != NULL) {
        runs_replicate_changed_outbox(x->node, run, false);
    }
    (void)scope_end(scope_of(x));
    if (x->fn != NULL) {
        x->fn(x->arg, run);
    }
}

static void write_outbox_change(void *arg)
{
    struct change *x = arg;

    job_store_change_outbox(x->node->store, scope_of(x), x->id, x->how, x->entries, x->len,
                            on_change_written, x);
}

void triggers_update_outbox(struct node *n, struct scope *scope, struct ulid id,
                            enum job_outbox_change how, const struct run_outbox_entry *entries,
                            size_t len, triggers_outbox_fn *fn, void *arg)
{
    struct change *x = scope_open(scope, sizeof *x + len * sizeof entries[0], NULL);

    *x = (struct change){ .node = n, .id = id, .how = how, .fn = fn, .arg = arg, .len = len };
    memcpy(x->entries, entries, len * sizeof entries[0]);
    write_outbox_change(x);
}
