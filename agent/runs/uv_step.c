/*
 * The one place where the core is stepped, and what its effects ask for is carried out.
 *
 *   a request ─> SUBMIT ─> STORE (uv_submit.c: store and holders) ─> ANSWER
 *   PLACE ─> uv_place.c ─┬─ here: LAUNCH ─> executor ─┬─> STARTED, ENDED ─> STORE ─> CHANGED, ENDED
 *                        └─ a peer: uv_remote.c ──────┘
 */
#include <errno.h>

#include "agent/base/files.h"
#include "agent/runs/uv_copy.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

/* ---- records ---- */

/* A durable write that the core waits for. */
struct writing {
    struct node *node;
    struct ulid id;
    uint64_t seq;
    struct loop_work sync; /* an end whose output is here: first that, then the record */
    struct run *run;       /* an end, or a retry that somebody asked for: holders hear of it then */
};

static void on_written(void *arg, int status)
{
    struct writing *w = arg;
    struct node *n = w->node;
    struct job_event ev = { .type = JOB_EV_STORED, .id = w->id, .seq = w->seq, .status = status };

    if (status != 0) {
        log_error("a run's record could not be written: %s", err_name(status));
    } else if (w->run != NULL && !n->closing) {
        runs_copy_stored(n, w->run);
    }
    mem_free(w->run);
    mem_free(w);
    runs_step_job(n, &ev);
}

static void sync_work(struct loop_work *work)
{
    struct writing *w = CONTAINER_OF(work, struct writing, sync);
    char dir[SANDBOX_DIR_CAP];
    char id[ULID_TEXT_CAP];

    sandbox_dir_name(w->id, w->run->attempt, dir);
    int rc = files_output_sync(executor_dir_of(w->node, dir), dir);
    if (rc != 0) {
        log_error("the output of run %s may not outlive a power cut: %s", base_id_text(w->id, id),
                  err_name(rc));
    }
}

static void sync_done(struct loop_work *work, int status)
{
    struct writing *w = CONTAINER_OF(work, struct writing, sync);

    (void)status; /* never cancelled */
    if (w->node->closing) {
        mem_free(w->run); /* its exit record tells it at the next start */
        mem_free(w);
        return;
    }
    w->node->runs->above->store_end(w->node, w->run, on_written, w);
}

/* Has it come to an end, with output of this node's? An end that says what a run wrote must not
 * outlive what it wrote. What a peer handed over was made durable when it came. */
static bool wrote_here(const struct node *n, const struct run *run)
{
    return !n->closing && run_is_ended(run) &&
           (run->output_bytes != 0 || run->log_bytes != 0 || run->files_bytes != 0) &&
           base_is_self(n, str_of(run->node));
}

static void store(struct node *n, const struct job_effect *fx)
{
    /* Holders keep an end, and a new epoch, whatever this node says later: they hear of one when it
     * can not be forgotten here any more. */
    bool is_final = fx->seq != 0 && (run_is_ended(fx->run) || fx->former != NULL);

    if (fx->accept) {
        runs_fx_accept(n, fx);
        return;
    }
    if (!is_final) {
        runs_copy_stored(n, fx->run);
    }
    if (fx->seq == 0) {
        base_asked(job_store_put_run(n->store, fx->run, fx->former, NULL, NULL));
        return;
    }
    struct writing *w = base_new(sizeof *w, "a run's record");
    *w = (struct writing){ .node = n, .id = fx->run->id, .seq = fx->seq };
    if (is_final && (w->run = mem_dup(fx->run, sizeof *fx->run)) == NULL) {
        base_out_of_memory("a run's record");
    }
    if (wrote_here(n, fx->run)) {
        INSIST(loop_work_start(&w->sync, &n->owner, sync_work, sync_done) == 0);
    } else if (run_is_ended(fx->run)) {
        n->runs->above->store_end(n, fx->run, on_written, w);
    } else {
        base_asked(job_store_put_run(n->store, fx->run, fx->former, on_written, w));
    }
}

/* ---- effects ---- */

static void launch(struct node *n, const struct run *run)
{
    struct doc *doc = runs_placing_doc(n, run->id);

    INSIST(doc != NULL); /* it was placed just now */
    executor_begin(n, run, doc);
}

static void ended(struct node *n, const struct run *run)
{
    char id[ULID_TEXT_CAP];

    runs_remote_ended(n, run);
    BASE_TELL(n, run_ended, n, run);
    log_debug("run %s of '%s' ended: %s (%s)", base_id_text(run->id, id), run->job,
              run_state_name((enum run_state)run->state),
              run_reason_name((enum run_reason)run->reason));
}

static void carry_out(struct node *n, const struct job_effect *fx)
{
    char id[ULID_TEXT_CAP];

    switch (fx->type) {
    case JOB_FX_STORE:
        store(n, fx);
        return;
    case JOB_FX_ANSWER:
        runs_fx_answer(n, fx);
        return;
    case JOB_FX_PLACE:
        runs_place(n, fx->run);
        return;
    case JOB_FX_LAUNCH:
        launch(n, fx->run);
        return;
    case JOB_FX_STOP:
        if (!runs_batch_stop(n, fx->id) && !runs_remote_stop(n, fx->id, fx->attempt)) {
            executor_stop(n, fx->id, fx->attempt);
        }
        return;
    case JOB_FX_CHANGED:
        watch_tell(n, fx->run);
        return;
    case JOB_FX_ENDED:
        ended(n, fx->run);
        return;
    case JOB_FX_DROP:
        docs_drop(&n->runs->docs, str_of(base_id_text(fx->id, id)));
        return;
    case JOB_FX_DRAINED:
        n->runs->drained = true;
        runs_settle_later(n);
        return;
    }
}

/* ---- stepping ---- */

static void tick_at(struct runs *r)
{
    uint64_t deadline = runs_core_deadline_ms(r->core);
    uint64_t now = loop_now_ms(r->node->loop);

    if (r->node->closing || deadline == UINT64_MAX) {
        loop_timer_stop(&r->tick);
        return;
    }
    loop_timer_start(&r->tick, deadline > now ? deadline - now : 0, 0);
}

struct runs_outcome runs_step(struct node *n, struct runs_event *ev)
{
    struct runs *r = n->runs;
    struct runs_outcome said = { .recall = false };
    struct runs_effects fx;

    /* Whatever an effect answers at once waits for the loop: a step inside a step is a bug of ours.
     */
    INSIST(!r->stepping);
    if (n->closing) {
        return said;
    }
    r->stepping = true;
    ev->job.now_ms = loop_now_ms(n->loop);
    ev->job.now_us = sys_wall_us();
    runs_core_step(r->core, ev, &fx);
    if (fx.decided) {
        runs_decision_keep(n, ev, &fx);
        telemetry_count(n->metrics, TELEMETRY_ROUTE_DECISIONS_TOTAL,
                        TELEMETRY_LABELS(route_basis_name(fx.decision.basis)), 1);
    }
    (void)str_copy(said.offer, sizeof said.offer, str_of(fx.offer));
    said.recall = fx.recall;
    for (size_t i = 0; i < fx.jobs.n; i++) {
        carry_out(n, &fx.jobs.v[i]);
    }
    r->stepping = false;
    if (fx.capacity) {
        runs_room_freed(n);
    }
    if (fx.claim_lost) {
        telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("room_claims"), 1);
    }
    r->tell_claims(n);
    runs_rate_hear(n);
    runs_quota_hear(n);
    tick_at(r);
    return said;
}

void runs_step_job(struct node *n, struct job_event *ev)
{
    struct runs_event event = { .type = RUNS_EV_JOB, .job = *ev };

    if (ev->run != NULL) {
        event.job.paused = runs_paused(n, ev->run->job);
        event.job.rates = runs_rates_of(n, ev->run->job);
        event.job.limited = runs_quota_limits(n, ev->run->job);
    }
    if (ev->type == JOB_EV_ENDED && ev->result->reason == RUN_REASON_OOM) {
        struct run run;
        if (job_core_run(queue_of(n), ev->id, &run)) {
            event.job.memory_max_bytes = executor_memory_max(n, run.job);
        }
    }
    (void)runs_step(n, &event);
}

void runs_on_tick(struct loop_timer *t)
{
    struct job_event ev = { .type = JOB_EV_TICK };

    runs_step_job(CONTAINER_OF(t, struct runs, tick)->node, &ev);
}

void runs_settle_later(struct node *n)
{
    loop_defer_post(n->loop, &n->runs->settle);
}

void runs_room_freed(struct node *n)
{
    n->runs->capacity_freed = true;
    runs_settle_later(n);
}

void runs_settle(struct loop_defer *d)
{
    struct runs *r = CONTAINER_OF(d, struct runs, settle);
    struct node *n = r->node;
    struct job_event capacity = { .type = JOB_EV_CAPACITY };

    if (r->capacity_freed && !n->closing) {
        r->capacity_freed = false;
        runs_step_job(n, &capacity);
    }
    if (r->drained && r->on_drained != NULL && !n->closing && executor_is_drained(n)) {
        void (*fn)(void *arg) = r->on_drained;
        r->on_drained = NULL;
        fn(r->drained_arg);
    }
}
