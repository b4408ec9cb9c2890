/* The queue's event handlers, and job_step(), which drives them (jobs_core.h). */
#include <errno.h>
#include <string.h>

#include "agent/jobs/queue/job_core_internal.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"

/* A retry that does not count against the run's policy (no node took the run, or the node was lost)
 * starts at once up to attempt FREE_TRIES, and after FREE_DELAY_MS from then on. */
enum { FREE_TRIES = 8, FREE_DELAY_MS = 1000 };

/*
 * The phases and their transitions (job_core_internal.h says what each phase waits for):
 *
 *   SUBMIT, RETRY -> STORING -> WAITING <-> DELAYED
 *   RECOVER -> LIMBO ----------> |
 *                                v
 *             .--------------- PLACING -> LAUNCHING -> RUNNING
 *             | no capacity      |            |           |
 *             '-> WAITING        '------------+-----+-----'
 *                                                   v
 *                          retried: WAITING     ENDING <-> END_AGAIN, then forgotten
 */

static bool is_phase(const struct job_entry *e, enum job_phase ph)
{
    return e->phase == ph;
}

/* An entry is active in the phases PLACING to RUNNING. */
static bool is_active(const struct job_entry *e)
{
    return e->phase >= JOB_PH_PLACING && e->phase <= JOB_PH_RUNNING;
}

bool job_core_is_active(const struct job_core *c, struct ulid id)
{
    const struct job_entry *e = job_core_find(c, &id);

    return e != NULL && is_active(e);
}

static void leave_placing(struct job_core *c, struct job_entry *e)
{
    c->n_placing--;
    c->n_offered -= e->is_offered;
    e->is_offered = false;
}

/* Removes an active entry from the counters, lists and timers of active entries. */
void job_core_leave_active(struct job_core *c, struct job_entry *e)
{
    if (!is_active(e)) {
        return;
    }
    if (is_phase(e, JOB_PH_PLACING)) {
        leave_placing(c, e);
    } else {
        c->n_active--;
    }
    if (is_phase(e, JOB_PH_RUNNING)) {
        c->n_running--;
    }
    if (e->elsewhere) {
        c->n_elsewhere--;
    }
    e->queue->active--;
    job_core_amount_leave(e);
    list_remove(&e->link);
    pq_remove(&c->timers, &e->timer);
    if (e->queue->awaits_own && !is_phase(e, JOB_PH_PLACING)) {
        job_core_wake_queue(c, e->queue);
    }
    job_core_ready(c, e->queue);
}

static void answer(struct job_core *c, uint64_t token, int status, const struct run *r)
{
    struct job_effect *fx = job_core_fx(c, JOB_FX_ANSWER, NULL, status == 0 ? r : NULL);

    fx->token = token;
    fx->status = status;
    if (r != NULL) {
        fx->id = r->id;
    }
}

static void ask(struct job_entry *e, uint64_t token, uint64_t seq)
{
    INSIST(e->askers < JOB_ASKERS_MAX);
    e->tokens[e->askers++] = token;
    e->answer_seq = seq;
}

void job_core_answer(struct job_core *c, struct job_entry *e, int status, const struct run *r)
{
    for (size_t i = 0; i < e->askers; i++) {
        answer(c, e->tokens[i], status, r);
    }
    e->askers = 0;
    e->answer_seq = 0;
}

uint64_t job_core_store(struct job_core *c, const struct job_entry *e, const struct run *r,
                        bool durable)
{
    struct job_effect *fx = job_core_fx(c, JOB_FX_STORE, e, r);

    fx->seq = durable ? ++c->next_seq : 0;
    return fx->seq;
}

static void changed(struct job_core *c, const struct job_entry *e, const struct run *r)
{
    (void)job_core_fx(c, JOB_FX_CHANGED, e, r);
}

/* --- ends --- */

/* Starts the durable write of the ended record r. Clients learn the outcome only once it is stored.
 */
static void finish(struct job_core *c, struct job_entry *e, struct run *r)
{
    job_core_pack(e, r);
    e->end_seq = job_core_store(c, e, r, true);
    e->phase = JOB_PH_ENDING;
    c->n_ending++;
}

static void end_waiting(struct job_core *c, struct job_entry *e, enum run_reason why,
                        const char *detail)
{
    struct run *r = job_core_unpack(c, e);

    job_core_unwait(c, e);
    r->reason = (uint8_t)why;
    run_set_text(r->detail, sizeof r->detail, str_of(detail));
    run_move(r, run_state_of(why, -1), c->now_us);
    finish(c, e, r);
}

/* Requeues *r, whose attempt has just ended. The ended attempt's record is stored as `former`. */
static void queue_again(struct job_core *c, struct job_entry *e, struct run *r, bool is_free,
                        const struct job_result *res)
{
    struct run *former = job_core_scratch(c);

    *former = *r;
    run_move(r, RUN_QUEUED, c->now_us);
    r->attempt++;
    job_core_size_again(e, former, res, &r->limits);
    e->has_outgrown = e->has_outgrown || res->grow_bytes != 0;
    e->was_disk_crowded |=
        is_free && former->reason == RUN_REASON_TIMEOUT && run_was_delayed_by_disk(&res->usage);
    uint64_t delay = 0;
    if (!is_free) {
        r->retries++;
        delay = res->retry_after_ms != 0 ? res->retry_after_ms
                                         : job_retry_backoff_ms(&r->policy, r->retries, &c->rng);
    } else if (r->attempt > FREE_TRIES) {
        delay = FREE_DELAY_MS; /* avoids a busy loop with a node that fails every attempt */
    }
    r->retry_at_us = delay != 0 ? c->now_us + (int64_t)(delay * 1000) : 0;
    /* A run that could not get its image continues the same wait, with the same deadline. */
    const bool awaits_image = is_free && former->reason == RUN_REASON_IMAGE;
    job_core_track_image_wait(e, former);
    if (!awaits_image) {
        e->queue_deadline_ms = r->policy.queue_timeout_ms != 0
                                   ? c->now_ms + delay + r->policy.queue_timeout_ms
                                   : UINT64_MAX;
    }
    job_core_pack(e, r);
    struct job_effect *fx = job_core_fx(c, JOB_FX_STORE, e, r);
    fx->former = former;
    fx->awaits_image = awaits_image;
    changed(c, e, r);
    e->passed = 0;
    e->missed_ms = 0;
    e->stop_sent = false;
    e->overtime = false;
    job_core_wait(c, e, r);
}

static enum run_reason reason_of(const struct job_entry *e, const struct run *r,
                                 const struct job_result *res)
{
    if (r->cancel_asked) {
        return RUN_REASON_CANCELLED;
    }
    if (res->reason != RUN_REASON_CANCELLED) {
        return res->reason;
    }
    /* The attempt was stopped although no user cancelled it: it overran its timeout, or this node
     * stopped it for another reason, possibly before a restart. */
    return e->overtime ? RUN_REASON_TIMEOUT : RUN_REASON_NODE_LOST;
}

/* Ends the attempt, then retries or finishes the run. r is the entry's unpacked record. */
void job_core_attempt_over(struct job_core *c, struct job_entry *e, struct run *r,
                           const struct job_result *res)
{
    enum run_reason why = reason_of(e, r, res);

    if (!is_phase(e, JOB_PH_RUNNING) &&
        (res->started_us != 0 || (is_phase(e, JOB_PH_LAUNCHING) && why == RUN_REASON_NODE_LOST))) {
        job_core_permit_notify(c, e, JOB_PERMIT_STARTED); /* the attempt may have started */
    }
    job_core_leave_active(c, e);
    job_core_permit_notify(c, e, JOB_PERMIT_ENDED);
    job_run_end(r, why, res, c->now_us);
    enum job_again again = job_core_again(c, e, r, res);
    if (again == JOB_AGAIN_NO) {
        finish(c, e, r);
    } else {
        queue_again(c, e, r, again == JOB_AGAIN_FREE, res);
    }
}

/* Requeues an attempt that has not started, or ends it if a cancel was requested. */
static void back_to_queue(struct job_core *c, struct job_entry *e, struct run *r)
{
    if (r->cancel_asked) {
        const struct job_result res = { .reason = RUN_REASON_CANCELLED, .exit_code = -1 };
        job_core_attempt_over(c, e, r, &res);
        return;
    }
    job_core_leave_active(c, e);
    if (r->state != RUN_QUEUED) {
        int64_t queued_us = r->queued_us;
        run_move(r, RUN_QUEUED, c->now_us);
        r->queued_us = queued_us; /* keep the original time of queueing */
        job_core_pack(e, r);
        (void)job_core_store(c, e, r, false);
        changed(c, e, r);
    }
    job_core_wait(c, e, r);
}

/* --- events: new runs --- */

size_t job_core_queue_len(const struct job_core *c)
{
    return c->n_waiting + c->n_storing + c->n_placing;
}

/* Returns 0 if the queue can take the run, else -ESHUTDOWN (draining), -ENOBUFS (full) or -EUSERS
 * (its job has too many waiting runs). The fewer places are free, the fewer one job may hold (a
 * dynamic threshold, as in the shared buffers of network switches). A job alone gets seven eighths.
 */
static int may_enter(const struct job_core *c, const struct run *r)
{
    const struct job_queue *q = job_core_queue(c, str_of(r->job));

    /* A draining node refuses new runs. A batch's runs and a run's followers continue accepted
     * work, so they still enter if the drain forwards runs to other nodes. */
    if (c->draining &&
        !(c->drain_forward && (run_is_of_batch(r) || r->trigger == RUN_TRIGGER_AFTER))) {
        return -ESHUTDOWN;
    }
    if (job_core_queue_len(c) >= c->cfg.max_queued) {
        return -ENOBUFS;
    }
    return q != NULL && q->waiting / 7 >= c->cfg.max_queued - job_core_queue_len(c) ? -EUSERS : 0;
}

static void enter(struct job_core *c, const struct job_event *ev, const struct run *r,
                  const struct run *former)
{
    struct job_entry *e = NULL;
    int err = job_core_enter(c, r, &e);

    if (err != 0) {
        answer(c, ev->token, err, NULL);
        return;
    }
    e->phase = JOB_PH_STORING;
    if (former == NULL) {
        job_budget_first(&e->queue->budget, c->now_ms);
    }
    job_core_set_deadline(c, e, r);
    c->n_storing++;
    e->end_seq = job_core_store(c, e, r, true);
    ask(e, ev->token, e->end_seq);
    c->fx->v[c->fx->n - 1].accept = former == NULL;
    c->fx->v[c->fx->n - 1].former = former;
    if (job_core_delay_ms(c, r) == 0) {
        job_core_permit_early(c, e);
    }
}

static void on_submit(struct job_core *c, const struct job_event *ev)
{
    int err = may_enter(c, ev->run);

    if (err != 0) {
        answer(c, ev->token, err, NULL);
        return;
    }
    REQUIRE(ev->run->state == RUN_QUEUED);
    struct run *r = job_core_scratch(c);
    *r = *ev->run;
    enter(c, ev, r, NULL);
}

static void on_retry(struct job_core *c, const struct job_event *ev)
{
    int err = may_enter(c, ev->run);

    if (job_core_find(c, &ev->run->id) != NULL || !run_is_ended(ev->run)) {
        err = -EBUSY;
    } else if (ev->run->state == RUN_SUCCEEDED) {
        err = -EALREADY;
    } else if (ev->run->attempt >= RUN_ATTEMPT_MAX) {
        err = -ERANGE;
    }
    if (err != 0) {
        answer(c, ev->token, err, NULL);
        return;
    }
    struct run *former = job_core_scratch(c);
    struct run *r = job_core_scratch(c);
    *former = ev->former != NULL ? *ev->former : *ev->run;
    *r = *ev->run;
    run_move(r, RUN_QUEUED, c->now_us);
    r->epoch++; /* replicas rely on an ended run staying ended within one epoch */
    r->attempt++;
    r->user_retries++;
    r->retries = 0; /* a user's retry starts the policy's count anew */
    r->cancel_asked = 0;
    enter(c, ev, r, former);
}

static void on_recover(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = NULL;

    REQUIRE(!c->recovered && !run_is_ended(ev->run));
    int err = job_core_enter(c, ev->run, &e);
    if (err != 0) {
        answer(c, ev->token, err, NULL);
        return;
    }
    /* A retry's delay does not count against queue_timeout. */
    int64_t since =
        ev->run->queued_us > ev->run->retry_at_us ? ev->run->queued_us : ev->run->retry_at_us;
    uint64_t waited = since != 0 && c->now_us > since ? (uint64_t)(c->now_us - since) / 1000 : 0;
    uint64_t timeout = ev->run->policy.queue_timeout_ms;
    e->queue_deadline_ms = timeout == 0 ? UINT64_MAX
                                        : c->now_ms + job_core_delay_ms(c, ev->run) +
                                              (waited < timeout ? timeout - waited : 0);
    e->cancel_stored = ev->run->cancel_asked != 0;
    e->phase = JOB_PH_LIMBO;
    list_push_back(&c->limbo, &e->link);
    if (ev->run->state == RUN_QUEUED) {
        /* Shrink the record's buffer now: if the whole queue were loaded first, the freed blocks
         * would fragment the heap. */
        job_core_fold(e, ev->run);
    }
}

/* Resolves a recovered run that the launcher did not report: a run that may have begun is lost,
 * and any other run is requeued. */
static void settle(struct job_core *c, struct job_entry *e)
{
    struct run *r = job_core_unpack(c, e);

    list_remove(&e->link);
    if (r->state == RUN_RUNNING || r->launch_boot != 0) {
        const struct job_result lost = {
            .reason = RUN_REASON_NODE_LOST,
            .exit_code = -1,
            .started_us = r->started_us,
            .detail = "the node went down while it ran",
        };
        CODE_PROBE(queue_attempt_lost_in_restart);
        job_core_attempt_over(c, e, r, &lost);
    } else {
        back_to_queue(c, e, r);
    }
}

/* --- events: the store --- */

static void stored_entry(struct job_core *c, struct job_entry *e, int status)
{
    struct run *r = job_core_unpack(c, e);

    c->n_storing--;
    job_core_answer(c, e, status, r);
    if (status != 0) {
        CODE_PROBE(queue_new_run_not_stored);
        job_core_permit_unwait(c, e, false);
        job_core_ready(c, e->queue);
        (void)job_core_fx(c, JOB_FX_DROP, e, NULL);
        job_core_forget(c, e);
        return;
    }
    changed(c, e, r);
    job_core_wait(c, e, r);
    /* A run that was accepted only to fail does not wait for its job's limits or pause. */
    char why[RUN_DETAIL_CAP];
    const enum run_reason refusal = run_read_refusal(r, why);
    if (refusal != RUN_REASON_NONE) {
        end_waiting(c, e, refusal, why);
    }
}

static void stored_end(struct job_core *c, struct job_entry *e, int status)
{
    c->n_ending--;
    if (status != 0) {
        CODE_PROBE(queue_end_not_stored);
        e->phase = JOB_PH_END_AGAIN;
        job_core_set_timer(c, e, c->now_ms + JOB_STORE_RETRY_MS);
        return;
    }
    struct run *r = job_core_unpack(c, e);
    job_core_answer(c, e, 0, r);
    changed(c, e, r);
    (void)job_core_fx(c, JOB_FX_ENDED, e, r);
    (void)job_core_fx(c, JOB_FX_DROP, e, NULL);
    job_core_forget(c, e);
}

static void on_stored(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = job_core_find(c, &ev->id);

    if (e == NULL || ev->seq == 0) {
        return;
    }
    if (ev->seq == e->answer_seq && ev->seq != e->end_seq) {
        if (e->phase >= JOB_PH_ENDING) {
            /* a cancel was stored, but the run has ended meanwhile: respond once the ended record
             * is durable */
            e->answer_seq = e->end_seq;
            return;
        }
        e->cancel_stored = ev->status == 0;
        job_core_answer(c, e, ev->status, job_core_unpack(c, e));
        return;
    }
    if (ev->seq != e->end_seq) {
        return;
    }
    if (is_phase(e, JOB_PH_STORING)) {
        stored_entry(c, e, ev->status);
    } else if (is_phase(e, JOB_PH_ENDING)) {
        if (ev->status != 0) {
            job_core_answer(c, e, ev->status, NULL);
        }
        stored_end(c, e, ev->status);
    }
}

static void stop(struct job_core *c, struct job_entry *e, const struct run *r)
{
    (void)job_core_fx(c, JOB_FX_STOP, e, r);
}

static void watch_overtime(struct job_core *c, struct job_entry *e, const struct run *r)
{
    if (r->limits.timeout_ms != 0) {
        /* The sandbox's init enforces the timeout. This timer is a fallback in case it fails to. */
        job_core_set_timer(c, e,
                           c->now_ms + r->limits.timeout_ms + r->limits.grace_ms + JOB_OVERTIME_MS);
    }
}

/* --- events: placing, launching --- */

/* Returns the event's entry if it has the event's attempt and is in one of `phases`; otherwise
 * NULL. */
static struct job_entry *expect(const struct job_core *c, const struct job_event *ev,
                                uint32_t phases)
{
    struct job_entry *e = job_core_find(c, &ev->id);

    return e != NULL && e->attempt == ev->attempt && (BIT(e->phase) & phases) != 0 ? e : NULL;
}

static void on_offered(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = expect(c, ev, BIT(JOB_PH_PLACING));

    if (e != NULL && !e->is_offered && c->n_offered < JOB_OFFERED_MAX) {
        e->is_offered = true;
        c->n_offered++;
    }
}

static void on_placed(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = expect(c, ev, BIT(JOB_PH_PLACING));

    if (e == NULL) {
        return;
    }
    struct run *r = job_core_unpack(c, e);
    if (!ev->elsewhere && (c->draining || r->cancel_asked)) {
        back_to_queue(c, e, r);
        return;
    }
    job_core_hit(c, ev->elsewhere);
    e->passed = 0;
    e->missed_ms = 0;
    e->queue->moved_ms = c->now_ms;
    e->queue->yielded = false;
    job_core_ready(c, e->queue);
    if (e->permit == JOB_NO_PERMIT) {
        /* The job may have got limits while the run was being placed. */
        job_core_permit_notify(c, e, JOB_PERMIT_HOLD);
    }
    run_set_text(r->node, sizeof r->node, str_of(ev->node));
    run_move(r, RUN_PLACED, c->now_us);
    run_move(r, RUN_PREPARING, c->now_us);
    job_core_pack(e, r);
    leave_placing(c, e);
    c->n_active++;
    e->phase = JOB_PH_LAUNCHING;
    e->elsewhere = ev->elsewhere;
    c->n_elsewhere += ev->elsewhere ? 1 : 0;
    list_push_back(&c->active, &e->link);
    (void)job_core_store(c, e, r, false);
    changed(c, e, r);
    if (!ev->elsewhere) {
        (void)job_core_fx(c, JOB_FX_LAUNCH, e, r);
    } else if (r->cancel_asked) {
        /* The peer is starting the attempt already, so it keeps its permit until the peer reports
         * its end. A stop that was sent during the offer has not reached the peer. */
        stop(c, e, r);
    }
}

/* Counts an entry as active whose attempt began before a restart or a failover. */
static void enter_active(struct job_core *c, struct job_entry *e)
{
    struct run r;

    job_core_read(e, &r);
    job_core_amount_take(e, &r);
    list_remove(&e->link);
    e->queue->active++;
    c->n_active++;
    list_push_back(&c->active, &e->link);
}

/* Resumes tracking an attempt that is still active: during recovery, if the store says that another
 * node has it, or after a failover. */
void job_core_held(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = expect(c, ev, BIT(JOB_PH_LIMBO));

    if (e == NULL) {
        return;
    }
    struct run *r = job_core_unpack(c, e);
    if (r->state != RUN_PREPARING && r->state != RUN_RUNNING) {
        return;
    }
    enter_active(c, e);
    job_core_permit_notify(c, e, r->state == RUN_RUNNING ? JOB_PERMIT_STARTED : JOB_PERMIT_HOLD);
    e->elsewhere = !ev->here;
    c->n_elsewhere += ev->here ? 0 : 1;
    e->phase = JOB_PH_LAUNCHING;
    if (r->state == RUN_RUNNING) {
        e->phase = JOB_PH_RUNNING;
        c->n_running++;
        watch_overtime(c, e, r);
    }
    if (r->cancel_asked) {
        stop(c, e, r);
    }
}

static void on_no_room(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = expect(c, ev, BIT(JOB_PH_PLACING) | BIT(JOB_PH_LAUNCHING));

    if (e == NULL) {
        return;
    }
    if (ev->lapsed) {
        CODE_PROBE(queue_permit_lapsed);
        job_core_permit_notify(c, e, JOB_PERMIT_RETURN);
    }
    back_to_queue(c, e, job_core_unpack(c, e));
    if (is_phase(e, JOB_PH_WAITING) && ev->paused) {
        job_core_delay(c, e, JOB_NO_ROOM_MS);
        if (ev->waits_for == RUN_WAITS_OVERLAP || ev->waits_for == RUN_WAITS_NODE) {
            e->waits_for = (uint8_t)ev->waits_for;
        }
    } else if (is_phase(e, JOB_PH_WAITING) && !ev->lapsed) {
        e->waits_for = ev->waits_for == RUN_WAITS_NODE ? RUN_WAITS_NODE : RUN_WAITS_ROOM;
        e->queue->awaits_own = ev->awaits_own;
        job_core_missed(c, e, ev->elsewhere);
    }
}

static void on_refused(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = expect(c, ev, BIT(JOB_PH_PLACING));

    if (e != NULL) {
        job_core_attempt_over(c, e, job_core_unpack(c, e), ev->result);
    }
}

/* --- events: running --- */

/* Sets r->node, the node that runs the attempt, if it is empty. A record found after a restart may
 * date from before the placement. */
static void name_node(struct run *r, const struct job_event *ev)
{
    if (r->node[0] == '\0') {
        run_set_text(r->node, sizeof r->node, str_of(ev->node));
    }
}

static void run_started(struct job_core *c, struct job_entry *e, const struct job_event *ev)
{
    INSIST(e != NULL);
    struct run *r = job_core_unpack(c, e);

    if (is_phase(e, JOB_PH_LIMBO)) {
        (void)job_core_unfold(e, r); /* on failure, job_core_pack() tries to allocate again */
        enter_active(c, e);
    }
    if (r->state != RUN_RUNNING) {
        const int64_t at_us = ev->started_us != 0 ? ev->started_us : c->now_us;
        r->attempt = ev->attempt;
        name_node(r, ev);
        job_run_advance(r, RUN_RUNNING, at_us);
        run_move(r, RUN_RUNNING, at_us);
        r->start = (uint8_t)ev->start;
        job_core_pack(e, r);
        (void)job_core_store(c, e, r, false);
        changed(c, e, r);
    }
    job_core_track_image_wait(e, r);
    job_core_permit_notify(c, e, JOB_PERMIT_STARTED);
    e->phase = JOB_PH_RUNNING;
    c->n_running++;
    watch_overtime(c, e, r);
    if (r->cancel_asked) {
        stop(c, e, r);
    }
}

static void on_started(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = job_core_find(c, &ev->id);
    bool limbo = e != NULL && is_phase(e, JOB_PH_LIMBO) && ev->attempt >= e->attempt &&
                 ev->attempt <= RUN_ATTEMPT_MAX;

    if (limbo && ev->attempt > e->attempt) {
        /* The running attempt is newer than the stored one: the node crashed before the retry's
         * record was written. Bring the record up to date. */
        struct run *r = job_core_unpack(c, e);
        if (r->state == RUN_RUNNING) {
            run_move(r, RUN_LOST, c->now_us);
        }
        if (r->state != RUN_QUEUED) {
            run_move(r, RUN_QUEUED, c->now_us);
        }
        r->attempt = ev->attempt;
        job_core_pack(e, r);
    }
    if (limbo || expect(c, ev, BIT(JOB_PH_LAUNCHING)) != NULL) {
        run_started(c, e, ev);
        return;
    }
    if (e != NULL && is_phase(e, JOB_PH_RUNNING) && e->attempt == ev->attempt) {
        return; /* a duplicate event */
    }
    /* An attempt is running that should not be: stop it. */
    struct job_effect *fx = job_core_fx(c, JOB_FX_STOP, NULL, NULL);
    fx->id = ev->id;
    fx->attempt = ev->attempt;
}

static void on_ended(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = job_core_find(c, &ev->id);

    if (e == NULL) {
        return;
    }
    if (is_phase(e, JOB_PH_LIMBO) && ev->attempt >= e->attempt && ev->attempt <= RUN_ATTEMPT_MAX) {
        struct run *r = job_core_unpack(c, e);
        r->attempt = ev->attempt;
        name_node(r, ev);
        list_remove(&e->link);
        job_core_attempt_over(c, e, r, ev->result);
        return;
    }
    e = expect(c, ev, BIT(JOB_PH_LAUNCHING) | BIT(JOB_PH_RUNNING));
    if (e != NULL) {
        job_core_attempt_over(c, e, job_core_unpack(c, e), ev->result);
    }
}

static void on_cancel(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = job_core_find(c, &ev->id);

    if (e == NULL || is_phase(e, JOB_PH_STORING)) {
        answer(c, ev->token, -ENOENT, NULL);
        return;
    }
    if (is_phase(e, JOB_PH_ENDING) || is_phase(e, JOB_PH_END_AGAIN)) {
        answer(c, ev->token, -EALREADY, NULL);
        return;
    }
    if (is_phase(e, JOB_PH_WAITING) || is_phase(e, JOB_PH_DELAYED)) {
        end_waiting(c, e, RUN_REASON_CANCELLED, ev->result != NULL ? ev->result->detail : "");
        ask(e, ev->token, e->end_seq);
        return;
    }
    struct run *r = job_core_unpack(c, e);
    if (e->cancel_stored) {
        answer(c, ev->token, 0, r); /* a repeated cancel changes nothing */
        return;
    }
    if (e->askers == JOB_ASKERS_MAX) {
        answer(c, ev->token, -EBUSY, NULL);
        return;
    }
    r->cancel_asked = 1;
    job_core_pack(e, r);
    if (e->answer_seq != 0) {
        ask(e, ev->token, e->answer_seq); /* an earlier cancel is being stored already */
        return;
    }
    ask(e, ev->token, job_core_store(c, e, r, true));
    if (!is_phase(e, JOB_PH_LIMBO)) {
        stop(c, e, r);
    }
}

void job_core_abandon_waiting_run(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = job_core_find(c, &ev->id);

    if (e != NULL && (is_phase(e, JOB_PH_WAITING) || is_phase(e, JOB_PH_DELAYED))) {
        end_waiting(c, e, ev->result->reason, ev->result->detail);
    }
}

/* --- events: whole jobs, and the whole queue --- */

static void on_drain(struct job_core *c, const struct job_event *ev)
{
    c->draining = true;
    c->drain_forward = ev->forward;
    c->drained = false;
    c->drain_stopped = false;
    c->drain_deadline_ms =
        ev->drain_ms > UINT64_MAX - c->now_ms ? UINT64_MAX : c->now_ms + ev->drain_ms;
}

static void on_resume(struct job_core *c)
{
    c->draining = false;
    c->drain_forward = false;
    job_core_wake(c);
}

static void on_limits(struct job_core *c, const struct job_event *ev)
{
    struct job_queue *q = ev->job[0] != '\0' ? job_core_queue(c, str_of(ev->job)) : NULL;

    if (q != NULL) {
        job_core_permit_reset(c, q, ev->limits);
    }
}

static void set_paused(struct job_core *c, const char *job, bool paused)
{
    struct job_queue *q = job[0] != '\0' ? job_core_queue(c, str_of(job)) : NULL;

    if (q != NULL && q->paused != paused) {
        q->paused = paused;
        job_core_permit_reset(c, q, q->limits);
    }
}

static void set_suspended(struct job_core *c, bool suspended)
{
    if (c->suspended == suspended) {
        return;
    }
    c->suspended = suspended;
    LIST_EACH (pos, &c->queues) {
        struct job_queue *q = LIST_ITEM(pos, struct job_queue, link);
        job_core_permit_reset(c, q, q->limits);
    }
    job_core_wake(c);
}

/* Handles the events that stop runs from starting, or let them start again. */
static void switch_starts(struct job_core *c, const struct job_event *ev)
{
    if (ev->type == JOB_EV_DRAIN) {
        on_drain(c, ev);
    } else if (ev->type == JOB_EV_RESUME) {
        on_resume(c);
    } else if (ev->type == JOB_EV_SUSPEND) {
        set_suspended(c, ev->paused);
    } else {
        set_paused(c, ev->job, ev->paused);
    }
}

static void on_event(struct job_core *c, const struct job_event *ev)
{
    switch (ev->type) {
    case JOB_EV_SUBMIT:
        on_submit(c, ev);
        break;
    case JOB_EV_STORED:
        on_stored(c, ev);
        break;
    case JOB_EV_OFFERED:
        on_offered(c, ev);
        break;
    case JOB_EV_PLACED:
        on_placed(c, ev);
        break;
    case JOB_EV_NO_ROOM:
        on_no_room(c, ev);
        break;
    case JOB_EV_REFUSED:
        on_refused(c, ev);
        break;
    case JOB_EV_STARTED:
        on_started(c, ev);
        break;
    case JOB_EV_ENDED:
        on_ended(c, ev);
        break;
    case JOB_EV_CANCEL:
        on_cancel(c, ev);
        break;
    case JOB_EV_RETRY:
        on_retry(c, ev);
        break;
    case JOB_EV_RECOVER:
        on_recover(c, ev);
        break;
    case JOB_EV_RECOVERED:
        c->recovered = true;
        break;
    case JOB_EV_DRAIN:
    case JOB_EV_RESUME:
    case JOB_EV_SUSPEND:
    case JOB_EV_PAUSE:
        switch_starts(c, ev);
        break;
    case JOB_EV_CAPACITY:
        job_core_wake(c);
        break;
    case JOB_EV_LIMITS:
        on_limits(c, ev);
        break;
    case JOB_EV_PERMIT:
        job_core_permit_answered(c, ev);
        break;
    case JOB_EV_HELD:
    case JOB_EV_FOUND:
    case JOB_EV_TAKE:
    case JOB_EV_FENCED:
    case JOB_EV_RECLAIMED:
    case JOB_EV_ABANDON:
    case JOB_EV_REPLICA_NODES:
    case JOB_EV_MAY_BEGIN:
    case JOB_EV_PROGRESS:
    case JOB_EV_SIZED:
        job_core_owner(c, ev);
        break;
    case JOB_EV_TICK:
        break;
    }
}

/* --- time --- */

static void on_timer(struct job_core *c, struct job_entry *e)
{
    pq_remove(&c->timers, &e->timer);
    if (is_phase(e, JOB_PH_END_AGAIN)) {
        finish(c, e, job_core_unpack(c, e));
    } else if (is_phase(e, JOB_PH_RUNNING)) {
        e->stop_sent = true;
        CODE_PROBE(queue_overtime);
        e->overtime = true;
        stop(c, e, job_core_unpack(c, e));
        job_core_set_timer(c, e, c->now_ms + JOB_OVERTIME_MS);
    } else if (c->suspended) {
        /* Another node may have started the run, or the wall clock may be wrong. */
        job_core_set_timer(c, e, c->now_ms + JOB_NO_ROOM_MS);
    } else if (e->queue_deadline_ms <= c->now_ms) {
        end_waiting(c, e, RUN_REASON_DEADLINE, job_core_explain_deadline(e));
    } else {
        INSIST(is_phase(e, JOB_PH_DELAYED));
        struct run *r = job_core_unpack(c, e);
        if (run_is_put_off(r) && job_core_delay_ms(c, r) != 0) {
            job_core_set_deadline(c, e, r);
        } else {
            r->retry_at_us = 0;
            job_core_pack(e, r);
        }
        job_core_unwait(c, e);
        job_core_wait(c, e, r);
    }
}

static void run_timers(struct job_core *c)
{
    while (c->timers.root != NULL && c->timers.root->key <= c->now_ms) {
        if (!job_core_has_room(c)) {
            c->more = true;
            return;
        }
        on_timer(c, CONTAINER_OF(c->timers.root, struct job_entry, timer));
    }
    if (c->wake_ms <= c->now_ms) {
        job_core_wake(c);
    }
}

static void run_recovery(struct job_core *c)
{
    while (c->recovered && !list_empty(&c->limbo)) {
        if (!job_core_has_room(c)) {
            c->more = true;
            return;
        }
        settle(c, LIST_ITEM(c->limbo.next, struct job_entry, link));
    }
}

static void run_drain(struct job_core *c)
{
    if (!c->draining) {
        return;
    }
    if (c->drain_deadline_ms <= c->now_ms && !c->drain_stopped) {
        LIST_EACH (l, &c->active) {
            struct job_entry *e = LIST_ITEM(l, struct job_entry, link);
            if (e->stop_sent || e->elsewhere) {
                continue;
            }
            if (!job_core_has_room(c)) {
                c->more = true;
                return;
            }
            e->stop_sent = true;
            stop(c, e, job_core_unpack(c, e));
        }
        c->drain_stopped = true;
    }
    if (!c->drained && c->n_active == c->n_elsewhere && c->n_placing == 0 && c->n_ending == 0 &&
        job_core_has_room(c)) {
        c->drained = true;
        (void)job_core_fx(c, JOB_FX_DRAINED, NULL, NULL);
    }
}

void job_step(struct job_core *c, const struct job_event *ev, struct job_effects *fx)
{
    if (ev->now_ms > c->now_ms) {
        c->now_ms = ev->now_ms;
    }
    c->now_us = ev->now_us;
    c->steps++;
    fx->n = 0;
    c->fx = fx;
    c->runs_n = 0;
    c->more = false;
    c->limits = ev->limits;
    on_event(c, ev);
    if (ev->run != NULL) { /* the event may have just created the job's queue */
        set_paused(c, ev->run->job, ev->paused);
    }
    run_recovery(c);
    run_timers(c);
    job_core_dispatch(c);
    job_core_permit_ask(c);
    run_drain(c);
    c->fx = NULL;
}
