/* The queue's events for runs that change their owner (agent/jobs/replica.h), and for runs whose
 * owner crashed before it had stored which node executes them. */
#include <errno.h>
#include <string.h>

#include "agent/jobs/queue/job_core_internal.h"
#include "common/code_probe.h"
#include "common/insist.h"

/* Handles a run that was taken over from another owner and has no live attempt. A queued run waits
 * again; any other attempt ends as if its executor had been lost. */
static void attempt_lost(struct job_core *c, struct job_entry *e, bool handed_over)
{
    struct run *r = job_core_unpack(c, e);
    const struct job_result lost = {
        .reason = RUN_REASON_NODE_LOST,
        .exit_code = -1,
        .uncharged = r->state != RUN_RUNNING,
        .started_us = r->started_us,
        .detail = "the attempt was lost when the node that owned the run went down",
    };

    list_remove(&e->link);
    if (r->state != RUN_QUEUED || r->cancel_asked) {
        job_core_attempt_over(c, e, r, &lost);
    } else {
        /* The former owner may have placed this attempt without our replica learning of it. Skip
         * that attempt number, so that it is never used twice. */
        r->attempt += !handed_over && r->attempt < RUN_ATTEMPT_MAX ? 1 : 0;
        job_core_pack(e, r);
        (void)job_core_store(c, e, r, false);
        CODE_PROBE_IF(queue_attempt_number_skipped, !handed_over);
        (void)job_core_fx(c, JOB_FX_CHANGED, e, r);
        job_core_wait(c, e, r);
    }
}

static void on_take(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = NULL;

    REQUIRE(!run_is_ended(ev->run));
    if (job_core_find(c, &ev->run->id) != NULL || job_core_enter(c, ev->run, &e) != 0) {
        return; /* if memory ran out, the run stays in the store until the next restart */
    }
    job_core_set_deadline(c, e, ev->run);
    e->cancel_stored = ev->run->cancel_asked != 0;
    e->phase = JOB_PH_LIMBO;
    list_push_back(&c->limbo, &e->link);
    if (ev->elsewhere || ev->here) {
        job_core_held(c, ev);
    }
    if (e->phase == JOB_PH_LIMBO && c->recovered) {
        attempt_lost(c, e, ev->handed_over);
    }
}

static void on_found(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = job_core_find(c, &ev->id);

    if (e == NULL || e->attempt != ev->attempt ||
        (e->phase != JOB_PH_WAITING && e->phase != JOB_PH_DELAYED)) {
        return;
    }
    struct run *r = job_core_unpack(c, e);
    job_core_unfold(e, r);
    job_core_unwait(c, e);
    run_set_text(r->node, sizeof r->node, str_of(ev->node));
    run_move(r, RUN_PLACED, c->now_us);
    run_move(r, RUN_PREPARING, c->now_us);
    job_core_pack(e, r);
    (void)job_core_store(c, e, r, false);
    (void)job_core_fx(c, JOB_FX_CHANGED, e, r);
    e->phase = JOB_PH_LIMBO;
    job_core_held(c, ev);
}

static void on_fence(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = job_core_find(c, &ev->id);

    if (e == NULL) {
        return;
    }
    switch ((enum job_phase)e->phase) {
    case JOB_PH_STORING:
        c->n_storing--;
        job_core_permit_unwait(c, e, false);
        job_core_ready(c, e->queue);
        break;
    case JOB_PH_LIMBO:
        list_remove(&e->link);
        break;
    case JOB_PH_WAITING:
    case JOB_PH_DELAYED:
        job_core_unwait(c, e);
        break;
    case JOB_PH_PLACING:
    case JOB_PH_LAUNCHING:
    case JOB_PH_RUNNING:
        if (!e->elsewhere) {
            CODE_PROBE(queue_fenced_attempt_stopped);
            (void)job_core_fx(c, JOB_FX_STOP, e, job_core_unpack(c, e));
        }
        job_core_leave_active(c, e);
        job_core_permit_notify(c, e, JOB_PERMIT_RETURN);
        break;
    case JOB_PH_ENDING:
        c->n_ending--;
        break;
    case JOB_PH_END_AGAIN:
        pq_remove(&c->timers, &e->timer);
        break;
    }
    job_core_answer(c, e, -ESTALE, NULL);
    (void)job_core_fx(c, JOB_FX_DROP, e, NULL);
    job_core_forget(c, e);
}

/* Handles JOB_EV_REPLICA_NODES, JOB_EV_RECLAIMED, JOB_EV_MAY_BEGIN and JOB_EV_PROGRESS, which
 * change one part of a record but not the run's state. */
static void on_amend(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = job_core_find(c, &ev->id);

    if (e == NULL) {
        return;
    }
    struct run *r = job_core_unpack(c, e);
    if (ev->type != JOB_EV_REPLICA_NODES) {
        job_core_unfold(e, r);
    }
    if (ev->type == JOB_EV_REPLICA_NODES) {
        run_set_replica_nodes(r, ev->run->replica_nodes, ev->run->replica_nodes_len);
    } else if (ev->type == JOB_EV_RECLAIMED) {
        r->epoch = ev->run->epoch;
        r->reclaims = ev->run->reclaims;
    } else if (ev->type == JOB_EV_MAY_BEGIN) {
        r->launch_boot = ev->run->launch_boot;
    } else {
        r->progress = ev->run->progress;
    }
    job_core_pack(e, r);
    if (e->phase != JOB_PH_STORING && e->phase < JOB_PH_ENDING) {
        (void)job_core_store(c, e, r, false);
    }
}

/* The record is stored when the run is placed. */
static void on_sized(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = job_core_find(c, &ev->id);

    if (e != NULL && e->phase == JOB_PH_PLACING) {
        struct run *r = job_core_unpack(c, e);
        r->limits = ev->run->limits;
        job_core_pack(e, r);
        job_core_amount_leave(e);
        job_core_amount_take(e, r);
    }
}

void job_core_owner(struct job_core *c, const struct job_event *ev)
{
    if (ev->type == JOB_EV_HELD) {
        job_core_held(c, ev);
    } else if (ev->type == JOB_EV_FOUND) {
        on_found(c, ev);
    } else if (ev->type == JOB_EV_TAKE) {
        on_take(c, ev);
    } else if (ev->type == JOB_EV_FENCED) {
        on_fence(c, ev);
    } else if (ev->type == JOB_EV_ABANDON) {
        job_core_abandon_waiting_run(c, ev);
    } else if (ev->type == JOB_EV_SIZED) {
        on_sized(c, ev);
    } else {
        on_amend(c, ev);
    }
}
