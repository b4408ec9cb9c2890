/*
 * Places runs: from JOB_FX_PLACE until an executor has the attempt, or the run goes back to the
 * queue. Each step may have to wait.
 *
 *   document ─> the image's requirements ─> decision
 *                                               ├─ here: capacity is reserved, LAUNCH follows
 *                                               ├─ a peer: offer (uv_remote.c); if refused, again
 *                                               └─ nowhere: the run waits in the queue
 */
#include <errno.h>

#include "agent/cluster/rows.h"
#include "agent/cluster/uv_roster.h"
#include "agent/jobs/job_demand.h"
#include "agent/jobs/uv_store_health.h"
#include "agent/runs/leases/uv_limits.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/num.h"
#include "common/sys/sys.h"

enum {
    /* longest wait for the inspection that finds what the programs in a run's image need */
    PROGRAMS_MS = 30 * 1000,
    SIZED_FOR_US = 100 * 1000, /* a younger run keeps the size that it was created with */
};

struct runs_placing {
    struct list link; /* in runs.placing */
    struct scope_hook unlink;
    struct node *node;
    struct run run; /* the record from JOB_FX_PLACE */
    struct doc *doc;
    struct body payload; /* only a small payload, which is a row of the store */
    bool is_reading;     /* the document and the payload are being read from the store */
    unsigned tries;      /* offers so far */
    struct scope_defer later;
    /* programs.fn is set while the run waits for the image's inspection */
    struct supply_wait programs;
    uint64_t programs_until_ms; /* deadline of that wait; 0: the run has not waited */
};

static struct runs_placing *find_placement(const struct node *n, struct ulid id)
{
    const struct list *head = &n->runs->placing;

    /* Most older placements wait for the response to an offer, and are not looked for. */
    for (struct list *pos = head->prev; pos != head; pos = pos->prev) {
        struct runs_placing *p = LIST_ITEM(pos, struct runs_placing, link);
        if (ulid_eq(p->run.id, id)) {
            return p;
        }
    }
    return NULL;
}

static struct str get_payload(const struct runs_placing *p)
{
    struct str bytes = { NULL, 0 };

    (void)body_bytes(&p->payload, &bytes);
    return bytes;
}

void runs_launch_placed_run(struct node *n, const struct run *run)
{
    const struct runs_placing *p = find_placement(n, run->id);

    INSIST(p != NULL && p->doc != NULL);
    executor_begin(n, run, p->doc, get_payload(p));
}

static void free_placement(void *arg)
{
    struct runs_placing *p = arg;

    doc_unref(p->doc);
    body_release(&p->payload);
}

static void end_document_read(struct runs_placing *p)
{
    p->node->runs->placings_reading -= p->is_reading ? 1 : 0;
    p->is_reading = false;
}

static void unlink_placement(void *arg)
{
    struct runs_placing *p = arg;

    end_document_read(p);
    if (p->programs.fn != NULL) {
        list_remove(&p->programs.link);
    }
    list_remove(&p->link);
}

static void end_placement_with_event(struct runs_placing *p, enum job_event_type type,
                                     enum run_reason reason, const char *why)
{
    struct node *n = p->node;
    const struct job_result result = { .reason = reason, .exit_code = -1, .detail = why };
    struct job_event ev = { .type = type,
                            .id = p->run.id,
                            .attempt = p->run.attempt,
                            .elsewhere = type == JOB_EV_NO_ROOM, /* it needs no capacity here */
                            .result = &result };

    (void)scope_end(scope_of(p));
    runs_process_job_event(n, &ev);
}

/* The queue needs the cancel first, or it would take the attempt for lost, and try again. */
static void end_placement_as_cancelled(struct runs_placing *p, const char *why)
{
    runs_process_job_event(p->node, &(struct job_event){ .type = JOB_EV_CANCEL, .id = p->run.id });
    end_placement_with_event(p, JOB_EV_REFUSED, RUN_REASON_CANCELLED, why);
}

/* Ends the placement because no node takes the run now (JOB_EV_NO_ROOM) or ever (JOB_EV_REFUSED).
 */
static void abandon_placement(struct runs_placing *p, enum job_event_type type, const char *why)
{
    end_placement_with_event(p, type, RUN_REASON_SANDBOX, why);
}

/* Returns the run to the queue, for the reason that is set in `ev`. */
static void requeue_run(struct runs_placing *p, struct job_event ev)
{
    struct node *n = p->node;

    ev.type = JOB_EV_NO_ROOM;
    ev.id = p->run.id;
    ev.attempt = p->run.attempt;
    (void)scope_end(scope_of(p));
    runs_process_job_event(n, &ev);
}

/* ---- waiting for the inspection of the image's programs ---- */

/* May this run wait here for its image's inspection? A waiting run occupies one of JOB_PLACING_MAX
 * placements. So only one run per image may wait, and such runs get at most half of the placements.
 * The rest wait in the queue. */
static bool may_await_image_inspection(const struct runs_placing *p)
{
    unsigned others = 0;

    LIST_EACH (pos, &p->node->runs->placing) {
        const struct runs_placing *o = LIST_ITEM(pos, struct runs_placing, link);
        if (o->programs.fn != NULL) {
            if (digest_eq(&o->run.image_digest, &p->run.image_digest)) {
                return false;
            }
            others++;
        }
    }
    return others < JOB_PLACING_MAX / 2;
}

static void place_run(struct runs_placing *p);

static void on_image_inspected(struct supply_wait *w)
{
    struct runs_placing *p = CONTAINER_OF(w, struct runs_placing, programs);
    struct node *n = p->node;

    w->fn = NULL;
    place_run(p);
    runs_on_capacity_freed(n); /* wakes the other runs of this image, which wait in the queue */
}

/* Should the run wait for its image's inspection? Once one run's wait has timed out, no other run
 * waits for that image. */
static bool awaits_image_inspection(struct runs_placing *p)
{
    struct node *n = p->node;
    const struct digest *image = &p->run.image_digest;

    if (digest_eq(&n->runs->slow_image, image)) {
        return false;
    }
    if (supply_programs_pending(n, image, PROGRAMS_MS, &p->programs_until_ms)) {
        return true;
    }
    if (p->programs_until_ms != 0 && supply_programs_get(n, image) == NULL) {
        n->runs->slow_image = *image;
    }
    return false;
}

/* ---- starting a worker ahead ---- */

enum { PRESTART_MS = 500 };

struct prestart {
    struct node *node;
    char peer[RUN_NODE_CAP];
};

static void on_prestart_response(void *arg, const struct peer_call_end *end)
{
    struct prestart *x = arg;
    struct peer_answer a;

    if (end->rc == 0 && peer_answer_parse(end->text, &a, NULL) == 0) {
        struct runs_event ev = { .type = RUNS_EV_PROBED,
                                 .peer = runs_describe_answered_load(x->peer, &a) };
        (void)runs_process_event(x->node, &ev);
    }
    (void)scope_end(scope_of(x));
}

/* Makes `node`, which may be this node, start a worker for later runs like `run`. The probe's body
 * describes the worker, in the form of an offer. The response tells whether the worker is ready,
 * sooner than the peer's load row would. */
static void prestart_worker(struct node *n, const char *node, const struct run *run,
                            struct doc *doc)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);

    if (base_is_self(n, str_of(node))) {
        executor_start_worker_ahead(n, run, doc);
        return;
    }
    struct run without_payload = *run;
    struct prestart *x = scope_open(&n->scope, sizeof *x, NULL);
    without_payload.payload_bytes = 0;
    x->node = n;
    (void)str_copy(x->peer, sizeof x->peer, str_of(node));
    peer_write_run_offer(&body, &without_payload, doc->job, STR(""));
    peer_post(n, scope_of(x), node, "/v1/peer/probe", &body, PRESTART_MS, on_prestart_response, x);
}

/* ---- deciding ---- */

void runs_make_route_request(struct node *n, const struct run *run, const struct job *job,
                             struct str texts[CAPACITY_TEXTS_MAX], struct route_request *ret)
{
    capacity_request_of(run, job, texts, ret);
    ret->disk_max_bytes = executor_get_disk_max(n);
    runs_mark_differing_volume(n, ret);
    supply_programs_request(n, run, job, ret);
}

/* One-off runs have one queue, so the name that a run is learned under tells steps apart. */
static bool has_other_active_run(const struct node *n, const struct run *run)
{
    char own[ROUTE_JOB_CAP], name[ROUTE_JOB_CAP];
    const struct str own_name = learn_name(run, false, own);
    struct run other;

    for (const void *pos = NULL; job_core_each_active(get_run_queue(n), run->job, &pos, &other);) {
        if (!ulid_eq(other.id, run->id) && str_eq(learn_name(&other, false, name), own_name)) {
            return true;
        }
    }
    return false;
}

/* Returns what the queued run should reserve instead of waiting for its learned memory, or
 * UINT64_MAX. A run without a profile reserves first_bytes. */
static uint64_t choose_lesser_memory(struct node *n, const struct run *run,
                                     const struct route_request *request, uint64_t first_bytes)
{
    const enum runs_memory memory =
        runs_core_judge_memory(n->runs->core, run, request, first_bytes);
    const bool has_waited = sys_wall_us() - run_waits_since(run) >= EXECUTOR_PATIENCE_US;

    if (memory == RUNS_MEMORY_NO_OBSTACLE) {
        return UINT64_MAX;
    }
    if (run_is_queue_timeout_near(run, sys_wall_us())) {
        return first_bytes;
    }
    if (memory == RUNS_MEMORY_HELD && !has_waited) {
        return UINT64_MAX;
    }
    const struct learn_memory need = learn_get_memory_need(n, run);
    if (memory == RUNS_MEMORY_TOO_LARGE) {
        const bool is_worth_trying =
            run->policy.retries_asked_max != 0 && need.median_bytes <= first_bytes;
        const bool waits =
            runs_can_fitting_pool_grow(n, request) ||
            (!has_waited && !is_worth_trying && runs_find_fitting_absent_node(n, request) != NULL);
        return waits ? UINT64_MAX : first_bytes;
    }
    /* If the runs that hold this node's memory are idle, they may be blocked until the queued run
     * starts, for example on a FIFO that it has to open. Further waiting would be a deadlock. */
    const struct route_candidate self = capacity_candidate_for(executor_capacity(n), NULL, request);
    if (route_could_take(request, &self) && executor_is_idle(n, need.least_bytes)) {
        return first_bytes;
    }
    /* A margin, or one large run among many, is not worth waiting for another job's end. */
    return has_other_active_run(n, run) ? UINT64_MAX : num_max(first_bytes, need.median_bytes);
}

/* A learned memory is a guess. A run that should not wait for it starts with less, and may grow.
 * Returns true if its limits have changed. */
static bool fit_learned_memory(struct runs_placing *p)
{
    struct str texts[CAPACITY_TEXTS_MAX];
    struct run_limits smaller = p->run.limits;
    struct route_request request;

    if (!learn_forget_memory(p->node, &smaller) ||
        job_core_has_outgrown(get_run_queue(p->node), p->run.id)) {
        return false;
    }
    runs_make_route_request(p->node, &p->run, p->doc->job, texts, &request);
    smaller.memory_bytes = choose_lesser_memory(p->node, &p->run, &request, smaller.memory_bytes);
    if (smaller.memory_bytes >= p->run.limits.memory_bytes) {
        return false;
    }
    p->run.limits = smaller;
    return true;
}

/* A run was sized when it was created. If it has waited since then, as in a new or edited job's
 * batch, it gets what the job's runs have taught meanwhile. A quota has counted the first size. */
static void size_run_again(struct runs_placing *p)
{
    struct lease_job unused;
    const bool is_resized =
        sys_wall_us() - p->run.created_us >= SIZED_FOR_US &&
        (runs_get_job_limits(p->node, p->run.job, &p->run, &unused) & JOB_LIMITED_BY_QUOTA) == 0 &&
        learn_size_again(p->node, &p->run, p->doc->job);

    if (fit_learned_memory(p) || is_resized) {
        struct job_event ev = { .type = JOB_EV_SIZED, .id = p->run.id, .run = &p->run };
        runs_process_job_event(p->node, &ev);
    }
}

static void decide_placement(struct runs_placing *p)
{
    struct node *n = p->node;
    const struct digest *image = &p->run.image_digest;
    struct str texts[CAPACITY_TEXTS_MAX];
    struct runs_event ev = { .type = RUNS_EV_PLACE,
                             .job = { .id = p->run.id, .attempt = p->run.attempt },
                             .tries = p->tries,
                             .absent = p->doc->job->wait_for_node ? RUNS_ABSENT_FITS
                                                                  : RUNS_ABSENT_UNKNOWN };

    size_run_again(p);
    runs_make_route_request(n, &p->run, p->doc->job, texts, &ev.request);
    runs_add_workers_to_placement(n, p->doc->job, &ev.request);
    ev.request.batch_waiting = runs_batch_count_waiting(n, &p->run);
    ev.request.image_bytes = supply_bytes(n, image);
    ev.image.hash = row_hash_image_digest(image);
    ev.image.warm = supply_is_warm(n, image);
    ev.image.here = ev.image.warm || supply_has(n, image);
    ev.image.cold = supply_cold(n, ev.image.here ? ROUTE_COLD_HERE : ROUTE_COLD_AWAY);
    struct runs_outcome said = runs_process_event(n, &ev);
    if (said.ask_absent) {
        char why[ERR_TEXT_MAX];
        const bool fits = runs_could_absent_machine_take(n, &ev.request);
        ev.absent = fits ? RUNS_ABSENT_FITS : RUNS_ABSENT_NONE;
        ev.no_match = !fits && runs_explain_unfit_pool(n, &ev.request, why) ? why : NULL;
        said = runs_process_event(n, &ev);
    }
    if (said.start_ahead[0] != '\0') {
        prestart_worker(n, said.start_ahead, &p->run, p->doc);
    }
    if (said.offer[0] != '\0') {
        runs_offer_run_to_peer(n, p, &p->run, p->doc->job, get_payload(p), &said);
    } else {
        (void)scope_end(scope_of(p)); /* the run was launched, is queued again, or has ended */
    }
}

static void place_run(struct runs_placing *p)
{
    struct run now;

    if (job_core_run(get_run_queue(p->node), p->run.id, &now) && now.cancel_asked) {
        abandon_placement(p, JOB_EV_NO_ROOM, ""); /* the queue then ends the run as cancelled */
    } else if (runs_is_cancelled_by_batch(p->node, &p->run)) {
        CODE_PROBE(placement_of_cancelled_batch);
        end_placement_as_cancelled(p, "");
    } else if (runs_is_job_held(p->node, p->run.job) ||
               runs_has_permit_expired(p->node, p->run.id, p->run.attempt)) {
        requeue_run(p, (struct job_event){ .lapsed = true });
    } else if (!awaits_image_inspection(p)) {
        decide_placement(p);
    } else if (may_await_image_inspection(p)) {
        p->programs.fn = on_image_inspected;
        supply_programs_wait(p->node, &p->programs);
    } else {
        abandon_placement(p, JOB_EV_NO_ROOM, "");
    }
}

/* A run with limits gives its permit back, which the other half counts for one lease only. */
static void hold_run_during_split(struct runs_placing *p)
{
    struct lease_job job;

    if (runs_get_job_limits(p->node, p->run.job, &p->run, &job) != 0) {
        requeue_run(p, (struct job_event){ .lapsed = true });
    } else {
        abandon_placement(p, JOB_EV_NO_ROOM, "");
    }
}

static void try_placement(void *arg)
{
    struct runs_placing *p = arg;
    struct node *n = p->node;
    char why[RUN_DETAIL_CAP];

    if (!fitness_may_start_runs(n)) {
        fitness_update(n); /* suspends the queue, which would else release the run again */
        requeue_run(p, (struct job_event){ .lapsed = true });
    } else if (run_is_put_off(&p->run) && p->run.retry_at_us > sys_wall_us()) {
        requeue_run(p, (struct job_event){ .lapsed = true }); /* it was due by a wrong clock */
    } else if (runs_find_awaited_replica(n, p->run.id) != 0) {
        requeue_run(p, (struct job_event){ .paused = true });
    } else if (p->run.replica_nodes_len != 0 && job_store_is_stuck(n->store)) {
        abandon_placement(p, JOB_EV_NO_ROOM, "");
    } else if (runs_is_cancelled_by_deletion(n, &p->run)) {
        CODE_PROBE(placement_of_deleted_job);
        end_placement_as_cancelled(p, RUNS_DELETED_JOB_DETAIL);
    } else if (run_read_refusal(&p->run, NULL) != RUN_REASON_NONE) {
        end_placement_with_event(p, JOB_EV_REFUSED, run_read_refusal(&p->run, why), why);
    } else if (runs_is_larger_than_quota(n, &p->run, why)) {
        end_placement_with_event(p, JOB_EV_REFUSED, RUN_REASON_QUOTA, why);
    } else if (runs_is_held_by_split(n, &p->run)) {
        hold_run_during_split(p);
    } else if (runs_is_batch_paused(n, &p->run)) {
        requeue_run(p, (struct job_event){ .paused = true });
    } else if (n->runs->above->must_await_turn(n, &p->run)) {
        requeue_run(p, (struct job_event){ .paused = true, .waits_for = RUN_WAITS_OVERLAP });
    } else if (runs_hold_for_image(n, &p->run)) {
        requeue_run(p, (struct job_event){ .paused = true, .waits_for = RUN_WAITS_NODE });
    } else if (supply_awaits_missing_node(n, &p->run)) {
        abandon_placement(p, JOB_EV_NO_ROOM, "");
    } else {
        place_run(p);
    }
}

void runs_retry_placement(struct runs_placing *p)
{
    p->tries++;
    scope_defer_post(scope_of(p), &p->later, try_placement, p);
}

void runs_end_placement(struct runs_placing *p)
{
    (void)scope_end(scope_of(p));
}

/* ---- the document, and a small payload ---- */

static void on_document_read(void *arg, int status, const struct run *run, const struct job *spec,
                             struct str payload)
{
    struct runs_placing *p = arg;

    end_document_read(p);
    if (status == 0 && (spec != NULL || p->doc != NULL)) {
        if (p->doc == NULL) {
            p->doc = doc_new(job_dup(spec));
        }
        if (payload.n != 0) {
            body_of_bytes(payload, &p->payload);
        }
        try_placement(p);
    } else if (status == 0 || status == -ENOENT) {
        abandon_placement(p, JOB_EV_REFUSED, "the job's document is not in the store any more");
    } else {
        /* A newer release may have written the document. */
        if (base_may_warn(p->node)) {
            log_warn("run %s cannot be placed yet, because its job document cannot be read: %s",
                     ULID_TEXT(p->run.id), err_name(status));
        }
        abandon_placement(p, JOB_EV_NO_ROOM, "");
    }
}

static bool is_payload_loaded(struct runs_placing *p)
{
    const struct job_body_key key = { p->run.id, JOB_BODY_PAYLOAD, 0 };

    return p->run.payload_bytes == 0 || p->run.payload_bytes > JOB_BODY_MAX ||
           job_bodies_peek(p->node->dirs.rows, key, &p->payload) == 0;
}

void runs_place_run(struct node *n, const struct run *run)
{
    if (run_is_batch(run)) {
        runs_start_batch(n, run);
        return;
    }
    struct runs_placing *p = scope_open(&n->scope, sizeof *p, free_placement);

    p->node = n;
    p->run = *run;
    scope_hook_add(scope_of(p), &p->unlink, unlink_placement, p);
    list_push_back(&n->runs->placing, &p->link);
    p->doc = runs_get_cached_document(n, run->id);
    /* Skip the store if the document and the payload are in memory, but only while no other run
     * waits for the store. The store responds in order, so this keeps the queue's order. */
    if (p->doc != NULL && n->runs->placings_reading == 0 && is_payload_loaded(p)) {
        scope_defer_post(scope_of(p), &p->later, try_placement, p);
        return;
    }
    p->is_reading = true;
    n->runs->placings_reading++;
    job_store_get_whole(n->store, scope_of(p), run->id, on_document_read, p);
}

void runs_add_placement_demand(const struct node *n, struct job_demand *d)
{
    LIST_EACH (pos, &n->runs->placing) {
        const struct run *run = &LIST_ITEM(pos, struct runs_placing, link)->run;
        if (!runs_is_job_paused(n, run->job) && !runs_is_batch_paused(n, run)) {
            job_demand_add(d, run, 1);
        }
    }
}

/* ---- start and end ---- */

void runs_init_placements(struct node *n)
{
    list_init(&n->runs->placing);
}

void runs_cancel_placement(struct node *n, struct ulid id)
{
    struct runs_placing *p = find_placement(n, id);

    if (p != NULL) {
        (void)scope_end(scope_of(p));
    }
}
