#include "agent/runs/core/core.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/routing/data.h"
#include "agent/routing/size.h"
#include "agent/runs/core/core_internal.h"
#include "common/insist.h"
#include "common/mem.h"

/* A run that found no capacity here is tried again within this time. */
enum { WANTED_MS = 2 * JOB_NO_ROOM_MS };

struct runs_core *runs_core_new(const struct runs_core_config *cfg)
{
    struct runs_core *c = mem_zalloc(sizeof *c);

    runs_core_peers_init(c);
    c->jobs = job_core_new(&cfg->jobs);
    c->capacity = cfg->capacity;
    rng_init(&c->rng, cfg->jobs.seed ^ 0x726f757465);
    c->settle_ms = cfg->settle_ms;
    c->scale_horizon_ms = cfg->scale_horizon_ms;
    return c;
}

struct runs_core *runs_core_free(struct runs_core *c)
{
    if (c == NULL) {
        return NULL;
    }
    runs_core_free_peers(c);
    runs_core_free_claims(c);
    runs_core_release_placements(&c->placements);
    job_core_free(c->jobs);
    return mem_free(c);
}

/* Handles the end of an attempt on a peer: its capacity there is assumed to be free again. */
static void release_peer_capacity(struct runs_core *c, const struct job_event *ev,
                                  struct runs_effects *fx)
{
    struct runs_core_peer *p = runs_core_peer_find(c, str_of(ev->node));
    struct run run;

    if (p != NULL && job_core_run(c->jobs, ev->id, &run) && run.attempt == ev->attempt) {
        runs_core_end_placement(c, p, run.id, capacity_reserve_of(&run.limits),
                                capacity_cores_of(&run.limits));
        runs_core_record_peer_measurements(c, &run, p, ev->result);
        p->blocked_ms = 0; /* the peer has a free slot now, even if it refused earlier */
        if (run.limits.on_disk || run.limits.disk_learned || ev->result->usage.devices[0] != '\0') {
            p->stock_freed_ms = c->now_ms;
        }
        if (!ulid_is_zero(ev->result->usage.worker.id) && ev->result->reason == RUN_REASON_EXIT &&
            ev->result->exit_code == 0) {
            runs_core_peer_set_idle_workers(c, p, str_of(run.job));
        }
        fx->capacity_freed = true;
    }
}

/* Returns the memory for an immediate retry of a run that was killed for exceeding a learned memory
 * limit, or 0 for no such retry. The new limit fits this node if possible, and otherwise the
 * largest node. */
static uint64_t choose_retry_memory(const struct runs_core *c, const struct job_event *ev)
{
    struct run run;

    if (ev->type != JOB_EV_ENDED || ev->result->reason != RUN_REASON_OOM ||
        job_result_is_bystander(ev->result) || !job_core_run(c->jobs, ev->id, &run) ||
        !run.limits.memory_learned) {
        return 0;
    }
    /* If the result names no more memory than the run reserved, assume that the run reached its
     * limit, or the higher limit of its worker. */
    const struct job_result *r = ev->result;
    const uint64_t limit =
        !ulid_is_zero(r->usage.worker.id) && r->usage.memory_peak_bytes > run.limits.memory_bytes
            ? r->usage.memory_peak_bytes
            : run.limits.memory_bytes;
    const uint64_t killed = r->memory_reserve_bytes > capacity_reserve_of(&run.limits)
                                ? r->memory_reserve_bytes
                                : limit;
    if (r->disk_learned && !run.limits.disk_learned) {
        /* From now on the run gets a disk for its files, so the same memory may be enough. */
        return killed;
    }
    /* Prefer a size that fits beside the machine's other programs: a larger one has to wait. */
    const uint64_t size = capacity_size_of(c->capacity)->memory_bytes;
    const uint64_t room = capacity_memory_room(c->capacity);
    const uint64_t fitting = room < size ? room - room / 8 : size;
    const uint64_t here = route_size_grow(killed, killed < fitting ? fitting : size);
    uint64_t more = here != 0 ? here : route_size_grow(killed, runs_core_get_largest_capacity(c));
    if (ev->memory_max_bytes != 0 && more > ev->memory_max_bytes) {
        more = killed < ev->memory_max_bytes ? ev->memory_max_bytes : 0;
    }
    return more;
}

static void handle_job_event(struct runs_core *c, const struct job_event *ev,
                             struct runs_effects *fx)
{
    struct job_event grown = *ev;
    struct job_result result;
    uint64_t grow = choose_retry_memory(c, ev);

    if (ev->type == JOB_EV_ENDED && ev->elsewhere) {
        release_peer_capacity(c, ev, fx);
    }
    if (grow != 0) {
        result = *ev->result;
        result.grow_bytes = grow;
        grown.result = &result;
    }
    job_step(c->jobs, &grown, &fx->jobs);
}

/* A node with the run's replica has the payload already. */
static uint64_t count_bytes_to_send(const struct run *run, const struct runs_core_peer *peer)
{
    for (size_t i = 0; i < run->replica_nodes_len; i++) {
        if (run->replica_nodes[i] == peer->p.id) {
            return 0;
        }
    }
    return run->payload_bytes;
}

/* The wait that a node publishes is for a whole free processor. A run that needs less or may pass
 * does not wait, and the wait for a job's own share is estimated from the job's times (score.c). */
static void correct_wait(const struct route_request *req, struct route_candidate *at)
{
    const enum route_room room = route_judge_room(req, at);

    if (room != ROUTE_ROOM_NONE &&
        (at->local || room != ROUTE_ROOM_FREE || route_lacks_cpu(at, 1000))) {
        at->wait_us = 0;
    }
}

/* Fills in the candidates, completes *req, and returns the number of candidates. `run` is NULL for
 * a decision that is about no particular run. */
static size_t describe_candidates(struct runs_core *c, const struct run *run,
                                  struct route_request *req, const struct runs_image *image)
{
    struct route_candidate *self = &c->candidates[0];
    struct capacity_load load;

    capacity_load_of(c->capacity, c->now_ms, &load);
    if (run != NULL && run->queued_us != 0 && c->now_us > run_waits_since(run)) {
        req->waited_us = (uint64_t)(c->now_us - run_waits_since(run));
    }
    *self = capacity_candidate(c->capacity);
    const size_t len = runs_core_list_candidates(c, image->hash, req->image_bytes);
    runs_core_predict_costs(c, run, req, len);
    if (run != NULL) {
        runs_core_describe_turn(c, run, req, len);
    }
    capacity_fit_candidate(c->capacity, run != NULL ? &run->id : NULL, req, self);
    self->queued = load.queued;
    self->workers = &c->workers;
    self->image_warm = image->warm;
    self->cold_us = route_cold_us(&image->cold, req->image_bytes);
    self->cold_runs = image->cold.runs;
    self->wait_us = load.wait_us;
    if (run != NULL) {
        runs_core_add_claimed_capacity(c, run->id, len);
    }
    for (size_t i = 0; i < len; i++) {
        if (i != 0) {
            c->candidates[i].forward_us =
                route_forward_us(run != NULL ? count_bytes_to_send(run, c->peers[i - 1]) : 0);
        }
        correct_wait(req, &c->candidates[i]);
    }
    if (run != NULL && req->batch_waiting != 0) {
        runs_core_count_batch_placements(c, run, len);
    }
    return len;
}

/* Computes a placement decision, and completes *req. */
static void decide_placement(struct runs_core *c, const struct run *run, struct route_request *req,
                             const struct runs_image *image, struct route_decision *ret,
                             size_t *ret_len)
{
    *ret_len = describe_candidates(c, run, req, image);
    route_decide(req, c->candidates, *ret_len, c->verdicts, ret);
}

void runs_core_preview_placement(struct runs_core *c, const struct run *run,
                                 struct route_request *request, const struct runs_image *image,
                                 struct runs_effects *ret)
{
    struct rng before = c->rng;

    ret->candidates_len = describe_candidates(c, run, request, image);
    if (!route_has_room(request, &c->candidates[0])) {
        c->candidates[0].wait_us = route_judge_room(request, &c->candidates[0]) == ROUTE_ROOM_NONE
                                       ? capacity_estimate_first_end_us(c->capacity)
                                       : 0;
    }
    if (run != NULL) {
        runs_core_predict_wait(c, run, request, ret->candidates_len);
    }
    route_decide(request, c->candidates, ret->candidates_len, c->verdicts, &ret->decision);
    c->rng = before; /* a trial decision must not change the random draws of later ones */
    ret->decided = true;
    ret->candidates = c->candidates;
    ret->verdicts = c->verdicts;
}

bool runs_core_can_any_node_run(struct runs_core *c, const struct route_request *request,
                                struct route_verdict *verdict)
{
    const struct runs_image anywhere = { .warm = true, .here = true };
    struct route_request req = *request;
    struct route_decision decision;
    size_t n;

    decide_placement(c, NULL, &req, &anywhere, &decision, &n);
    *verdict = c->verdicts[0];
    if (verdict->kind == ROUTE_DRAINING) {
        return true; /* a draining node's resources are not checked, so it might fit */
    }
    for (size_t i = 0; i < n && decision.possible; i++) {
        const enum route_verdict_kind kind = c->verdicts[i].kind;
        if (decision.equipped) {
            verdict->kind = ROUTE_FIT;
        } else if (kind == ROUTE_NO_VOLUME || kind == ROUTE_NO_DEVICE) {
            *verdict = c->verdicts[i];
        }
    }
    return decision.possible;
}

enum runs_memory runs_core_judge_memory(struct runs_core *c, const struct run *run,
                                        const struct route_request *request, uint64_t least_bytes)
{
    const struct runs_image anywhere = { .warm = true, .here = true };
    const struct rng before = c->rng;
    struct route_request smaller = *request;
    const size_t len = describe_candidates(c, run, &smaller, &anywhere);
    bool fits = false;
    bool fits_smaller = false;

    c->rng = before;
    smaller.memory_bytes = smaller.memory_limit_bytes = least_bytes;
    for (size_t i = 0; i < len; i++) {
        const struct route_candidate *at = &c->candidates[i];
        if (route_could_take(request, at) && request->memory_bytes <= at->memory_free_bytes) {
            return RUNS_MEMORY_NO_OBSTACLE;
        }
        fits = fits || route_could_take(request, at);
        fits_smaller = fits_smaller || route_could_take(&smaller, at);
    }
    if (fits) {
        return RUNS_MEMORY_HELD;
    }
    return fits_smaller ? RUNS_MEMORY_TOO_LARGE : RUNS_MEMORY_NO_OBSTACLE;
}

static void explain_unmet_requirement(struct str requirement, struct err *e)
{
    if (str_eqs(requirement, FACT_NAT_REQUIREMENT)) {
        (void)err_say(
            e, -ENOENT,
            "no node can give the job the network \"nat\": set sandbox.nat_forwarding = yes "
            "or net.ipv4.ip_forward = 1 (sysctl), and check with 'agent doctor'");
    } else {
        (void)err_say(e, -ENOENT, "no node meets the requirement '%.*s'", STR_ARG(requirement));
    }
}

static const char *explain_why_no_node_fits(const struct route_verdict *v,
                                            const struct route_request *req, struct err *e)
{
    char lack[ROUTE_LACK_CAP];

    switch (v->kind) {
    case ROUTE_TOO_MUCH_DISK:
    case ROUTE_NO_VOLUME:
    case ROUTE_NO_DEVICE:
    case ROUTE_DISK_TAKEN:
    case ROUTE_DEVICE_TAKEN:
        (void)route_data_lack(req, v, lack);
        (void)err_say(e, -ENOENT, "no node has %s", lack + strlen("has no "));
        break;
    case ROUTE_REQUIREMENT:
        explain_unmet_requirement(req->require[v->require_index], e);
        break;
    case ROUTE_TOO_MUCH_MEMORY:
        (void)err_say(e, -ENOENT, "no node has %llu MiB of memory for runs",
                      (unsigned long long)(req->memory_limit_bytes > req->memory_bytes
                                               ? req->memory_limit_bytes
                                               : req->memory_bytes) >>
                          20);
        break;
    case ROUTE_TOO_MANY_CPUS:
        (void)err_say(e, -ENOENT, "no node has %g processors", req->cpu_milli / 1000.0);
        break;
    case ROUTE_OTHER_ARCH:
        if (req->platforms_len != 0) {
            (void)err_say(e, -ENOENT, "no node has an architecture that the image is for");
            break;
        }
        (void)err_say(e, -ENOENT, "no node has the image's architecture, '%.*s'",
                      STR_ARG(req->arch));
        break;
    case ROUTE_ISA:
        if (req->platforms_len != 0) {
            (void)err_say(e, -ENOENT,
                          "no node has the CPU instructions that the job's image needs");
            break;
        }
        (void)err_say(e, -ENOENT,
                      "no node has the CPU instructions that the image needs (x86-64-v%u)",
                      req->isa);
        break;
    case ROUTE_FIT:
    case ROUTE_BUSY:
    case ROUTE_DRAINING:
    case ROUTE_REFUSED:
    case ROUTE_SURPLUS:
    case ROUTE_SLOW_RUNNER:
        (void)err_say(e, -ENOENT, "no node accepts the run");
        break;
    }
    return err_text(e);
}

void runs_core_explain_why_no_node_fits(const struct route_verdict *v,
                                        const struct route_request *req, char *dst)
{
    struct err e = { .code = 0 };

    (void)snprintf(dst, ERR_TEXT_MAX, "%s", explain_why_no_node_fits(v, req, &e));
}

/* Is any candidate draining? Such a node might take the run later. */
static bool is_any_node_draining(const struct runs_core *c, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (c->verdicts[i].kind == ROUTE_DRAINING) {
            return true;
        }
    }
    return false;
}

/* Is the attempt still placed? False if the run was cancelled meanwhile: it has then ended or is
 * queued again, and does not need the capacity that was reserved for it. */
static bool is_attempt_still_placed(const struct runs_core *c, const struct job_event *ev)
{
    struct run run;

    return job_core_run(c->jobs, ev->id, &run) && run.attempt == ev->attempt &&
           (run.state == RUN_PLACED || run.state == RUN_PREPARING);
}

/* Each decision names the node until its worker is ready. Returns true for the first decision, and
 * then ever more rarely: the worker may be slow to start, or fail to. */
static bool is_worker_prestart_due(struct runs_core *c, struct str job, struct str node)
{
    enum { PAUSE_MIN_MS = 100, PAUSE_MAX_MS = 60000 };
    struct runs_ahead *a = &c->ahead[route_kind_hash(job) % RUNS_AHEAD_JOBS];
    const uint32_t job_and_node = route_kind_hash(job) + route_kind_hash(node);

    if (c->now_ms < a->next_ms) {
        return false;
    }
    if (a->job_and_node != job_and_node || c->now_ms > a->next_ms + PAUSE_MAX_MS) {
        *a = (struct runs_ahead){ .job_and_node = job_and_node, .first_ms = c->now_ms };
    }
    const uint64_t pause_ms = PAUSE_MIN_MS + (c->now_ms - a->first_ms) / 8;
    a->next_ms = c->now_ms + (pause_ms < PAUSE_MAX_MS ? pause_ms : PAUSE_MAX_MS);
    return true;
}

static void record_placement_choice(struct runs_core *c, const struct run *run,
                                    struct route_request *req, struct runs_effects *fx)
{
    const ptrdiff_t ahead = fx->decision.start_ahead;
    const size_t chosen = (size_t)fx->decision.chosen;

    req->turn.is_last = c->verdicts[chosen].is_last;
    if (req->turn.alone_us != 0 && c->candidates[chosen].learned.mean_us != 0) {
        req->turn.alone_us = c->candidates[chosen].learned.mean_us;
    }
    runs_core_record_chosen_node(c, run, req, chosen, fx->candidates_len);
    if (req->batch_waiting != 0 || chosen != 0) {
        runs_core_record_placement(c, run, req, chosen);
    }
    if (ahead >= 0 && is_worker_prestart_due(c, req->job, c->candidates[ahead].node)) {
        fx->start_ahead = c->candidates[ahead].node.p;
    }
}

/* Makes *answer the event for a run that has found no room. A run that waits for its job's share,
 * for other programs' memory or for another node must not keep this node's room from other runs. */
static void describe_wait(struct runs_core *c, const struct route_request *req,
                          const struct runs_effects *fx, struct job_event *answer)
{
    const struct route_verdict *here = &fx->verdicts[0];
    const bool could_fit = req->memory_bytes <= capacity_memory_alone(c->capacity);
    const bool lacks_room = here->kind == ROUTE_BUSY && !here->job_full && could_fit;

    answer->type = JOB_EV_NO_ROOM;
    answer->waits_for =
        fx->decision.possible && fx->decision.equipped ? RUN_WAITS_ROOM : RUN_WAITS_NODE;
    answer->awaits_own = fx->decision.waits_for_job;
    answer->elsewhere = answer->awaits_own
                            ? !lacks_room
                            : fx->decision.hold > 0 || !route_is_scored(here) || !could_fit;
    if (lacks_room) {
        c->wanted_ms = c->now_ms + WANTED_MS;
    }
}

/* Short runs end long before their node's next load row arrives. So a run does not wait for a
 * peer's worker on the word of a row: the run is offered, and waits only after a refusal. */
static void offer_before_waiting(const struct runs_core *c, const struct route_request *req,
                                 struct route_decision *d)
{
    if (req->has_worker && d->hold > 0 && !d->waits_for_job && !c->candidates[d->hold].probed &&
        c->peers[d->hold - 1]->blocked_ms <= c->now_ms) {
        d->chosen = d->hold;
        d->hold = -1;
        d->basis = ROUTE_BASIS_WAIT;
    }
}

/* A peer's row shows a disk or devices as taken for a while after another owner's run has ended.
 * So before a run goes to a slower node, decide again without the stock of the fastest such peer.
 * If the row was right, that peer refuses the offer. */
static void doubt_taken_stock(struct runs_core *c, const struct route_request *req,
                              struct runs_effects *fx)
{
    const uint64_t chosen_us = c->candidates[fx->decision.chosen].learned.mean_us;
    uint64_t least_us = chosen_us - chosen_us / 10;
    size_t fastest = 0;

    for (size_t i = 1; i < fx->candidates_len; i++) {
        const enum route_verdict_kind kind = c->verdicts[i].kind;
        if ((kind == ROUTE_DEVICE_TAKEN || kind == ROUTE_DISK_TAKEN) &&
            c->candidates[i].learned.mean_us < least_us && route_has_room(req, &c->candidates[i])) {
            least_us = c->candidates[i].learned.mean_us;
            fastest = i;
        }
    }
    if (fastest != 0) {
        c->candidates[fastest].stock = NULL;
        route_decide(req, c->candidates, fx->candidates_len, c->verdicts, &fx->decision);
    }
}

static void place_run(struct runs_core *c, const struct runs_event *ev, struct runs_effects *fx)
{
    struct job_event answer = ev->job;
    struct job_result refusal = { .reason = RUN_REASON_NO_MATCH, .exit_code = -1 };
    struct route_request req = ev->request;
    struct err why = { 0 };
    struct run run;
    bool known = job_core_run(c->jobs, ev->job.id, &run);

    decide_placement(c, known ? &run : NULL, &req, &ev->image, &fx->decision, &fx->candidates_len);
    if (ev->tries == 0 && fx->decision.chosen >= 0) {
        doubt_taken_stock(c, &req, fx);
    }
    const bool no_match = !fx->decision.possible && c->now_ms >= c->settled_ms &&
                          !is_any_node_draining(c, fx->candidates_len) &&
                          ev->absent != RUNS_ABSENT_FITS;
    if (no_match && ev->absent == RUNS_ABSENT_UNKNOWN) {
        fx->ask_absent = true;
        return;
    }
    fx->decided = true;
    fx->candidates = c->candidates;
    fx->verdicts = c->verdicts;
    if (ev->tries < RUNS_TRIES_MAX) {
        offer_before_waiting(c, &req, &fx->decision);
    } else if (fx->decision.chosen > 0) {
        fx->decision.chosen = -1; /* too many peers have refused although they seemed free */
    }
    if (known && fx->decision.chosen >= 0) {
        record_placement_choice(c, &run, &req, fx);
    }
    fx->turn = req.turn;
    if (fx->decision.chosen > 0) {
        fx->offer = c->peers[fx->decision.chosen - 1]->name;
        answer.type = JOB_EV_OFFERED;
        job_step(c->jobs, &answer, &fx->jobs);
        return;
    }
    describe_wait(c, &req, fx, &answer);
    if (fx->decision.chosen == 0 &&
        capacity_hold_for(c->capacity, answer.id, answer.attempt, &req) == 0) {
        answer.type = JOB_EV_PLACED;
        answer.elsewhere = false;
        answer.node = c->candidates[0].node.p;
    } else if (no_match) {
        answer.type = JOB_EV_REFUSED;
        refusal.detail = ev->no_match != NULL
                             ? ev->no_match
                             : explain_why_no_node_fits(&fx->verdicts[0], &ev->request, &why);
        answer.result = &refusal;
    }
    job_step(c->jobs, &answer, &fx->jobs);
    if (answer.type == JOB_EV_NO_ROOM && known) {
        runs_core_update_unplaced_run_claim(c, &run, &req, fx);
    }
    if (answer.type == JOB_EV_PLACED && !is_attempt_still_placed(c, &answer)) {
        fx->capacity_freed = capacity_release(c->capacity, answer.id, answer.attempt);
    }
}

/* Does the load that came with a refusal show that the peer has no room for the run? */
static bool is_refused_for_load(const struct runs_core_peer *p, const struct runs_event *ev)
{
    const struct route_candidate there = { .memory_bytes = p->p.size.memory_bytes,
                                           .memory_free_bytes = ev->peer.memory_free_bytes,
                                           .cpu_milli = p->p.size.cpu_milli,
                                           .cpu_held_milli = ev->peer.cpu.held_milli,
                                           .cpu_room_milli = p->p.size.cpu_room_milli,
                                           .sharing = ev->peer.cpu.sharing,
                                           .slots = p->p.size.slots,
                                           .slots_free = ev->peer.slots_free };

    return !route_has_room(&ev->request, &there);
}

static void handle_offer_response(struct runs_core *c, const struct runs_event *ev,
                                  struct runs_effects *fx)
{
    struct runs_core_peer *p = runs_core_peer_find(c, str_of(ev->peer.name));
    struct job_event answer = ev->job;

    if (ev->offered == RUNS_OFFER_ACCEPTED) {
        answer.type = JOB_EV_PLACED;
        answer.node = ev->peer.name;
        answer.elsewhere = true;
        job_step(c->jobs, &answer, &fx->jobs);
        fx->recall = !is_attempt_still_placed(c, &answer);
        if (p == NULL) {
            return;
        }
        runs_core_confirm_placement(p, ev->job.id);
        if ((ev->peer.has & RUNS_PEER_HAS_LOAD) != 0) {
            runs_core_apply_answered_load(c, &ev->peer);
        }
        if (fx->recall) {
            runs_core_end_placement(c, p, ev->job.id, ev->request.memory_bytes,
                                    route_cores_of(&ev->request));
        }
        return;
    }
    runs_core_on_claim_answer(c, ev->job.id, ev->peer.name, false);
    if (p == NULL) {
        return;
    }
    runs_core_end_placement(c, p, ev->job.id, ev->request.memory_bytes,
                            route_cores_of(&ev->request));
    p->lets_pass = ev->offered == RUNS_OFFER_REFUSED && !ev->request.turn.is_short &&
                   ev->request.turn.priority == 0;
    if (ev->offered == RUNS_OFFER_UNREACHED) {
        p->blocked_ms = c->now_ms + RUNS_UNREACHED_MS;
        return;
    }
    runs_core_apply_answered_load(c, &ev->peer);
    p->stock_freed_ms = 0;
    /* The load keeps only runs like this one off the peer. A peer with another reason gets no
     * offers at all for a while. */
    if (!is_refused_for_load(p, ev)) {
        uint64_t wait_ms = ev->peer.wait_us / 1000;
        wait_ms = wait_ms < RUNS_REFUSED_MIN_MS ? RUNS_REFUSED_MIN_MS : wait_ms;
        p->blocked_ms = c->now_ms + (wait_ms < RUNS_REFUSED_MS ? wait_ms : RUNS_REFUSED_MS);
    }
}

static void dispatch_event(struct runs_core *c, const struct runs_event *ev,
                           struct runs_effects *fx)
{
    switch (ev->type) {
    case RUNS_EV_JOB:
        handle_job_event(c, &ev->job, fx);
        return;
    case RUNS_EV_PLACE:
        place_run(c, ev, fx);
        return;
    case RUNS_EV_CAPACITY:
        c->settled_ms = c->settled_ms != 0 ? c->settled_ms : c->now_ms + c->settle_ms;
        fx->capacity_freed = true;
        return;
    case RUNS_EV_PEER:
        fx->capacity_freed = runs_core_update_peer(c, &ev->peer);
        return;
    case RUNS_EV_PROBED:
        runs_core_apply_answered_load(c, &ev->peer);
        return;
    case RUNS_EV_OFFERED:
        handle_offer_response(c, ev, fx);
        return;
    case RUNS_EV_CLAIM:
        fx->capacity_freed = ev->claim->lease_ms == 0;
        fx->claim_lost = capacity_claim(c->capacity, ev->claim, false, c->now_ms) != 0;
        return;
    case RUNS_EV_CLAIMED:
        runs_core_on_claim_answer(c, ev->job.id, ev->peer.name, ev->ready);
        return;
    }
    INSIST(false); /* the switch handles every type */
}

/* Tells the capacity module whether queued runs want this node's capacity, which matters for offers
 * from peers. Runs that only another node can take do not count, or two nodes could wait for each
 * other for ever. */
static void report_free_capacity(const struct runs_core *c)
{
    struct job_counts counts;

    job_core_counts(c->jobs, &counts);
    const struct capacity_queue queue = {
        .waiting = counts.queued,
        .draining = job_core_draining(c->jobs),
        .wants = job_core_wants_room(c->jobs),
        .until_ms = c->wanted_ms,
    };
    capacity_set_queue(c->capacity, &queue);
}

void runs_core_handle_event(struct runs_core *c, const struct runs_event *ev,
                            struct runs_effects *fx)
{
    fx->jobs.n = 0;
    fx->capacity_freed = false;
    fx->decided = false;
    fx->candidates_len = 0;
    fx->offer = fx->start_ahead = NULL;
    fx->recall = false;
    fx->ask_absent = false;
    fx->claim_lost = false;
    if (ev->job.now_ms > c->now_ms) {
        c->now_ms = ev->job.now_ms;
    }
    c->now_us = ev->job.now_us;
    const bool freed = runs_core_claims_tick(c);
    dispatch_event(c, ev, fx);
    fx->capacity_freed = runs_core_claims_tick(c) || freed || fx->capacity_freed;
    report_free_capacity(c);
}

uint64_t runs_core_get_deadline_ms(const struct runs_core *c)
{
    const uint64_t queue = job_deadline_ms(c->jobs);
    const uint64_t claims = runs_core_get_claims_deadline_ms(c);

    return queue < claims ? queue : claims;
}

struct job_core *runs_core_get_queue(struct runs_core *c)
{
    return c->jobs;
}

bool runs_core_is_peer_discovery_done(const struct runs_core *c, uint64_t now_ms)
{
    return c->settled_ms != 0 && now_ms >= c->settled_ms;
}
