/* Plugs the triggers and the call-backs into the node (struct node_part). */
#include "agent/runs/uv_runs.h"
#include "agent/triggers/hooks/uv_deliveries.h"
#include "agent/triggers/pipelines/uv_pipelines_internal.h"
#include "agent/triggers/uv_callbacks.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/sys/sys.h"

/* ---- the outbox of an ended run: its call-backs and following jobs ---- */

struct ending {
    struct node *node;
    job_store_run_fn *fn;
    void *arg;
    uint16_t dropped; /* the outbox's count before this end */
};

/* A run's end is stored: begins the call-backs and following jobs in its outbox, then calls
 * x->fn(). That order matters, because fn() drops the run's document from memory. */
static void on_ended_run_stored(void *arg, int status, const struct run *run,
                                const struct job *spec)
{
    const struct ending *x = arg;

    if (status == 0 && run->outbox.len != 0) {
        pipelines_track_run(x->node, run);
        triggers_after_load_outbox(x->node, run, false);
        callbacks_count_dropped(x->node, run, x->dropped);
        callbacks_load_outbox(x->node, run);
    }
    if (status == 0 && run->outbox.len == RUN_OUTBOX_MAX &&
        run->outbox.entries[run->outbox.entries[0].role == RUN_ROLE_PIPELINE ? 1 : 0].state ==
            RUN_OUTBOX_WAITING) {
        log_warn("run %s has too many pending call-backs and job starts: the oldest may be "
                 "lost when this node stops",
                 ULID_TEXT(run->id));
    }
    x->fn(x->arg, status, run, spec);
}

static void store_ended_run_with_outbox(struct node *n, struct scope *scope, const struct run *run,
                                        job_store_run_fn *fn, void *arg)
{
    struct run_outbox_entry entries[TRIGGERS_AFTER_ENTRIES_MAX + TRIGGER_CALLBACKS_MAX];
    struct ending *x = scope_alloc(scope, sizeof *x, NULL);
    size_t len = 0;

    _Static_assert(ARRAY_LEN(entries) <= RUN_OUTBOX_MAX, "an outbox has room for a whole end");
    *x = (struct ending){ .node = n, .fn = fn, .arg = arg, .dropped = run->outbox.dropped };
    /* Debug runs and the single runs of a batch get no outbox entries. A batch triggers call-backs
     * and following jobs only when it ends as a whole. */
    if (!run_is_of_batch(run) && run->debug == RUN_DEBUG_NONE) {
        len = triggers_after_make_outbox_entries(n, run, entries);
        len += callbacks_make_outbox_entries(n, run, entries + len);
    }
    job_store_end_run(n->store, scope, run, entries, len, on_ended_run_stored, x);
}

static void load_run_outbox(struct node *n, const struct run *run)
{
    pipelines_track_recovered_run(n, run);
    triggers_after_load_outbox(n, run, true);
    callbacks_load_outbox(n, run);
}

static void on_run_read_for_outbox_reload(void *arg, int status, const struct run *run,
                                          const struct job *spec)
{
    if (status == 0) {
        load_run_outbox(arg, run);
    }
}

/* Forgets the run's call-backs, and reloads its outbox if the store still has the run: after a
 * restore, this node may get the run's end back from a replica. */
static void drop_and_reload_run_callbacks(struct node *n, struct ulid run)
{
    callbacks_drop_run_deliveries(n, run);
    job_store_get_record(n->store, &n->scope, run, on_run_read_for_outbox_reload, n);
}

/* ---- triggers ---- */

static bool cancel_overlapping_pipeline(struct node *n, struct ulid run)
{
    const bool is_covered = triggers_has_pipeline_overlap_rule(n, run);

    triggers_mark_replaced_run(n, run);
    if (is_covered) {
        pipelines_request_cancel(n, run, "");
    }
    return is_covered;
}

static bool must_await_turn(struct node *n, const struct run *run)
{
    if (run->scheduled_us == 0 || run->trigger == RUN_TRIGGER_SCHEDULE) {
        return false;
    }
    const struct run_step step = run_read_step(run);
    return !ulid_is_zero(step.root) && triggers_has_schedule_with_pipeline_rule(n, step.origin) &&
           (pipelines_is_being_reopened(n, step.root) || !triggers_take_turn(n, step.root));
}

static const struct runs_above above = {
    .must_await_turn = must_await_turn,
    .restart_step = triggers_after_restart_step,
    .replace_pipeline = cancel_overlapping_pipeline,
    .store_end = store_ended_run_with_outbox,
    .reload_outbox = drop_and_reload_run_callbacks,
    .add_callback = callbacks_add_to_document,
    .is_output_taken = triggers_has_follower_reading_output,
};

static int start_triggers(struct node *n, struct err *e)
{
    int rc = triggers_new(n, sys_random_u64(), sys_random_u64(), e);

    runs_set_trigger_hooks(n, &above);
    return rc;
}

static void on_fitness_changed(struct node *n)
{
    for (size_t k = 0; n->triggers->loaded && k < TRIGGER_KINDS_LEN; k++) {
        if (triggers_kinds[k]->fitness != NULL) {
            triggers_kinds[k]->fitness(n);
        }
    }
}

static void on_job_changed(struct node *n, const struct job_news *news)
{
    if (news->changed) {
        triggers_update_job(n, news->job);
    }
}

static void on_job_deleted(struct node *n, const char *name)
{
    triggers_remove_job(n, str_of(name));
}

static void close_triggers(struct node *n, void (*done)(struct node *n))
{
    triggers_close(n);
    done(n);
}

static void on_run_adopted(struct node *n, const struct run *run)
{
    triggers_track_scheduled_run(n, run);
    triggers_count_adopted_firing(n, run);
    triggers_log_delivery_of_adopted_run(n, run);
}

const struct node_part triggers_part = {
    .start = start_triggers,
    .ready = triggers_load,
    .reload = triggers_reload_time_zones,
    .fitness = on_fitness_changed,
    .job = on_job_changed,
    .job_gone = on_job_deleted,
    .check = triggers_check_document,
    .run_recovered = triggers_track_scheduled_run,
    .run_ended = triggers_on_run_end,
    .run_let_go = triggers_untrack_scheduled_run,
    .run_deleted = triggers_deliveries_delete,
    .adopted = on_run_adopted,
    .next_firing = triggers_find_next_firing,
    .drained = triggers_close,
    .close = close_triggers,
    .release = triggers_free,
};

/* ---- call-backs ---- */

static int start_callbacks(struct node *n, struct err *e)
{
    return callbacks_start(n, sys_random_u64(), sys_random_u64(), e);
}

static void on_job_applied(struct node *n, const struct job_news *news)
{
    if (news->here) {
        callbacks_on_job_applied(n, news->job->name);
    }
}

const struct node_part callbacks_part = {
    .start = start_callbacks,
    .ready = callbacks_load,
    .fitness = callbacks_resume_sending,
    .job = on_job_applied,
    .check = callbacks_check_document,
    .run_let_go = drop_and_reload_run_callbacks,
    .adopted = load_run_outbox,
    .close = callbacks_close,
    .release = callbacks_free,
};
