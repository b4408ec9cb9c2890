/*
 * The only place that steps the core and carries out the core's effects.
 *
 *   a request ─> SUBMIT ─> STORE (uv_submit.c: store and replica nodes) ─> ANSWER
 *   PLACE ─> uv_place.c ─┬─ here: LAUNCH ─> executor ─┬─> STARTED, ENDED ─> STORE ─> CHANGED, ENDED
 *                        └─ a peer: uv_remote.c ──────┘
 */
#include <errno.h>

#include "agent/base/files.h"
#include "agent/runs/leases/uv_limits.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

/* ---- records ---- */

struct sync_job {
    struct node_dirs dirs;
    struct ulid id;
    uint32_t attempt;
};

/* A durable write that the core waits for. */
struct writing {
    struct node *node;
    struct ulid id;
    uint64_t seq;
    /* Set if the run has ended with output files here, which are synced before the record is
     * written. */
    struct sync_job *sync;
    /* Set if the run has ended, or a user retries it: the record to replicate after the write. */
    struct run *run;
};

static void on_record_written(void *arg, int status)
{
    struct writing *w = arg;
    struct job_event ev = { .type = JOB_EV_STORED, .id = w->id, .seq = w->seq, .status = status };

    if (status != 0) {
        log_error("a run's record could not be written: %s", err_name(status));
    } else if (w->run != NULL) {
        runs_replicate_changed_record(w->node, w->run);
    }
    (void)scope_end(scope_of(w));
    runs_process_job_event(w->node, &ev);
}

static void on_final_record_written(void *arg, int status, const struct run *run,
                                    const struct job *spec)
{
    struct writing *w = arg;

    if (status == 0) {
        w->run->outbox = run->outbox;
    }
    on_record_written(w, status);
}

/* Sends an ended run's record, whose outbox has changed, to its replica nodes. If the run was
 * retried meanwhile, its outbox is replicated when it ends again instead. */
void runs_replicate_changed_outbox(struct node *n, const struct run *run, bool with_output)
{
    if (run_is_ended(run)) {
        (with_output ? runs_replicate_changed_record : runs_replication_send_outbox)(n, run);
    }
}

static void sync_output_in_thread(void *p)
{
    const struct sync_job *job = p;
    char dir[SANDBOX_DIR_CAP];

    sandbox_dir_name(job->id, job->attempt, dir);
    int rc = files_output_sync(executor_dir_of(&job->dirs, dir), dir);
    if (rc != 0) {
        log_error("the output of run %s could not be synced to disk and may be lost in a "
                  "power failure: %s",
                  ULID_TEXT(job->id), err_name(rc));
    }
}

/* Writes the final record of an ended run. If the node closes before this write, the next start
 * recovers the result from the attempt's exit record. */
static void store_final_record(void *arg)
{
    struct writing *w = arg;

    if (runs_has_large_result(w->run) && w->run->replica_nodes_len != 0) {
        runs_note_result_replicated(w->node, w->id, false);
    }
    w->node->runs->above->store_end(w->node, scope_of(w), w->run, on_final_record_written, w);
}

/* Has the run ended with output files on this node that still need a sync? They must be durable
 * before the record that mentions them. An output in the database is committed with the end, and
 * files from a peer were synced when they arrived. */
static bool has_unsynced_files(const struct node *n, const struct run *run)
{
    const struct job_body_key row = { run->id, JOB_BODY_OUTPUT, run->attempt };

    return run_is_ended(run) &&
           (run->output_bytes != 0 || run->log_bytes != 0 || run->files_bytes != 0) &&
           base_is_self(n, str_of(run->node)) && job_bodies_peek(n->dirs.rows, row, NULL) != 0;
}

/* Writes the record of a run that is retried with another revision of its job, together with the
 * new document, which uv_retry.c has just put into the cache. */
static void store_revised_run(struct writing *w, const struct job_effect *fx)
{
    struct doc *doc = runs_get_cached_document(w->node, w->id);

    INSIST(doc != NULL);
    job_store_revise_run(w->node->store, scope_of(w), fx->run, fx->former, doc->job,
                         on_record_written, w);
    doc_unref(doc);
}

/* A failure ends a run only when its owner knows that it is not cut off. Programs fail on a machine
 * without a network, and such an end would win over the attempt that the majority has begun since.
 */
static bool must_hold_failure(const struct node *n, const struct run *run)
{
    return run_has_ended_unsuccessfully(run) && run->state != RUN_CANCELLED &&
           run->replica_nodes_len != 0 && fitness_is_minority_wait_enabled(n);
}

static void sync_and_store_end(void *arg, bool is_still_ours)
{
    struct writing *w = arg;

    if (!is_still_ours) {
        CODE_PROBE(failure_in_minority_dropped);
        (void)scope_end(scope_of(w));
        return;
    }
    runs_owe_end_to_new_replica_nodes(w->node, w->run);
    if (has_unsynced_files(w->node, w->run)) {
        w->sync = scope_alloc(scope_of(w), sizeof *w->sync, NULL);
        *w->sync = (struct sync_job){ w->node->dirs, w->id, w->run->attempt };
        SCOPE_WORK(&w->sync, sync_output_in_thread, store_final_record, w);
    } else {
        store_final_record(w);
    }
}

static void store_run(struct node *n, const struct job_effect *fx)
{
    /* A replica node never undoes a record that ends the run or begins a new epoch. So such records
     * are replicated only after they are durable on this node. */
    bool is_final = fx->seq != 0 && (run_is_ended(fx->run) || fx->former != NULL);

    if (fx->accept) {
        runs_store_and_replicate_new_run(n, fx);
        return;
    }
    if (fx->awaits_image) {
        runs_note_image_failure(n, fx->former);
    } else if (fx->run->started_us != 0) {
        runs_end_image_wait(n, fx->run);
    }
    if (!is_final) {
        runs_replicate_changed_record(n, fx->run);
    }
    if (fx->seq == 0) {
        job_store_put_run(n->store, NULL, fx->run, fx->former, NULL, NULL);
        return;
    }
    struct writing *w = scope_open(&n->scope, sizeof *w, NULL);
    *w = (struct writing){ .node = n, .id = fx->run->id, .seq = fx->seq };
    if (is_final) {
        w->run = scope_alloc(scope_of(w), sizeof *w->run, NULL);
        *w->run = *fx->run;
    }
    if (must_hold_failure(n, fx->run)) {
        runs_confirm_ownership(n, scope_of(w), fx->run, sync_and_store_end, w);
    } else if (run_is_ended(fx->run)) {
        sync_and_store_end(w, true);
    } else if (fx->former != NULL && run_has_other_document(fx->former, fx->run)) {
        store_revised_run(w, fx);
    } else {
        job_store_put_run(n->store, scope_of(w), fx->run, fx->former, on_record_written, w);
    }
}

/* ---- effects ---- */

static void announce_run_end(struct node *n, const struct run *run)
{
    runs_remote_on_run_ended(n, run);
    runs_retention_on_run_ended(n, run);
    if (run->debug == RUN_DEBUG_NONE) {
        BASE_NOTIFY(n, run_ended, n, run);
    }
    log_debug("run %s of '%s' ended: %s (%s)", ULID_TEXT(run->id), run->job,
              run_state_name((enum run_state)run->state),
              run_reason_name((enum run_reason)run->reason));
}

static void apply_queue_effect(struct node *n, const struct job_effect *fx)
{
    char id[ULID_TEXT_CAP];

    switch (fx->type) {
    case JOB_FX_STORE:
        store_run(n, fx);
        return;
    case JOB_FX_ANSWER:
        runs_respond_to_request(n, fx);
        return;
    case JOB_FX_PLACE:
        runs_place_run(n, fx->run);
        return;
    case JOB_FX_LAUNCH:
        runs_launch_placed_run(n, fx->run);
        return;
    case JOB_FX_STOP:
        if (!runs_batch_stop(n, fx->id) && !runs_stop_remote_attempt(n, fx->id, fx->attempt)) {
            executor_stop(n, fx->id, fx->attempt);
        }
        return;
    case JOB_FX_CHANGED:
        watch_notify(n, fx->run);
        return;
    case JOB_FX_ENDED:
        announce_run_end(n, fx->run);
        return;
    case JOB_FX_DROP:
        docs_drop(&n->runs->docs, str_of(ulid_format(fx->id, id)));
        return;
    case JOB_FX_PERMIT:
        runs_lease_apply_permit_effect(n, fx);
        return;
    case JOB_FX_DRAINED:
        n->runs->drained = true;
        runs_schedule_capacity_check(n);
        return;
    }
}

/* ---- stepping ---- */

static void on_tick(void *n)
{
    struct job_event ev = { .type = JOB_EV_TICK };

    runs_process_job_event(n, &ev);
}

static void schedule_tick(struct runs *r)
{
    uint64_t deadline = runs_core_get_deadline_ms(r->core);
    uint64_t now = loop_now_ms(r->node->loop);

    if (deadline == UINT64_MAX) {
        scope_timer_stop(&r->tick);
        return;
    }
    scope_timer_start(&r->node->scope, &r->tick, deadline > now ? deadline - now : 0, 0, on_tick,
                      r->node);
}

struct runs_outcome runs_process_event(struct node *n, struct runs_event *ev)
{
    struct runs *r = n->runs;
    struct runs_outcome said = { .recall = false };
    struct runs_effects fx;

    /* An effect must not step the core again: even a result that is known at once waits for the
     * loop. */
    INSIST(!r->stepping);
    if (n->closing) {
        return said;
    }
    r->stepping = true;
    ev->job.now_ms = loop_now_ms(n->loop);
    ev->job.now_us = sys_wall_us();
    runs_core_handle_event(r->core, ev, &fx);
    if (fx.decided) {
        said.turn = fx.turn;
        runs_decision_keep(n, ev, &fx);
        telemetry_count(n->metrics, TELEMETRY_ROUTE_DECISIONS_TOTAL,
                        TELEMETRY_LABELS(route_basis_name(fx.decision.basis)), 1);
    }
    (void)str_copy(said.offer, sizeof said.offer, str_of(fx.offer));
    (void)str_copy(said.start_ahead, sizeof said.start_ahead, str_of(fx.start_ahead));
    said.recall = fx.recall;
    said.ask_absent = fx.ask_absent;
    for (size_t i = 0; i < fx.jobs.n; i++) {
        apply_queue_effect(n, &fx.jobs.v[i]);
    }
    r->stepping = false;
    if (fx.capacity_freed) {
        runs_on_capacity_freed(n);
    }
    if (fx.claim_lost) {
        telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("room_claims"), 1);
    }
    r->report_claims(n);
    schedule_tick(r);
    return said;
}

void runs_process_job_event(struct node *n, struct job_event *ev)
{
    struct runs_event event = { .type = RUNS_EV_JOB, .job = *ev };
    struct lease_job limits;

    if (ev->run != NULL) {
        event.job.paused = runs_is_job_paused_or_held(n, ev->run->job);
        event.job.limits = runs_get_job_limits(n, ev->run->job, ev->run, &limits);
    }
    if (ev->type == JOB_EV_ENDED && ev->result->reason == RUN_REASON_OOM) {
        struct run run;
        if (job_core_run(get_run_queue(n), ev->id, &run)) {
            event.job.memory_max_bytes = executor_memory_max(n, run.job);
        }
    }
    (void)runs_process_event(n, &event);
}

static void on_table_flushed(void *arg, int status)
{
    struct node *n = arg;

    if (!n->closing) {
        n->runs->are_rows_confirmed = true;
        runs_schedule_capacity_check(n);
    }
}

/* Sends a drained node's last rows to the members, which would otherwise repeat its last firings.
 * Returns false while the node has to wait. The time limit is for a disk that hangs. */
static bool flush_table_before_stop(struct node *n)
{
    struct runs *r = n->runs;
    const uint64_t now = loop_now_ms(n->loop);

    if (r->confirm_ms == 0) {
        r->confirm_ms = now;
        BASE_NOTIFY(n, drained, n);
        r->are_rows_confirmed = table_confirm_all(n->table, on_table_flushed, n) != 0;
    }
    return r->are_rows_confirmed || now - r->confirm_ms > 2 * (uint64_t)TABLE_CONFIRM_MS;
}

static void check_capacity_and_drain(void *arg)
{
    struct node *n = arg;
    struct runs *r = n->runs;
    struct job_event freed = { .type = JOB_EV_CAPACITY };

    if (r->capacity_freed) {
        r->capacity_freed = false;
        runs_process_job_event(n, &freed);
    }
    if (r->drained && r->on_drained != NULL && executor_is_drained(n) &&
        flush_table_before_stop(n) && runs_lease_may_process_exit(n)) {
        TAKE(r->on_drained)(r->drained_arg);
    }
}

void runs_schedule_capacity_check(struct node *n)
{
    scope_defer_post(&n->scope, &n->runs->settle, check_capacity_and_drain, n);
}

void runs_on_capacity_freed(struct node *n)
{
    n->runs->capacity_freed = true;
    runs_schedule_capacity_check(n);
}
