/* The nodes of sharing_world.h. Each function stands for the shell that its comment names. */
#include "tests/lib/sharing_world.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/cluster/rows.h"
#include "agent/executor/capacity_internal.h"
#include "agent/executor/learn.h"
#include "agent/jobs/queue/job_core_internal.h"
#include "agent/routing/size.h"
#include "agent/runs/batches/progress.h"
#include "agent/runs/core/core.h"
#include "common/heap.h"
#include "common/insist.h"
#include "common/mem.h"
#include "tests/lib/recount_pace.h"
#include "tests/lib/sharing_world_cpu.h"

enum {
    SECOND_US = 1000000,
    MESSAGE_US = 300,
    STORE_US = 1000,
    SANDBOX_US = 3000,
    GOSSIP_US = 100000,
    PROFILE_US = 10 * SECOND_US, /* between two profile rows of a job */
    QUIET_US = 2 * SECOND_US,    /* played after each change of a demand, and before the next */
    DAY_S = 86400,
    NEED_BYTES = 32 << 20,
    JOBS_MAX = 16,
    RUNS_MAX = 1 << 15,
    IMAGE_HASH = 77,
};

static const int64_t epoch_us = 1700000000000000;
static const struct route_fact node_facts[] = { { { "node.class", 10 }, { "same", 4 } },
                                                { { "executes", 8 }, { "true", 4 } } };

struct event;
typedef void event_fn(struct sharing_world *w, const struct event *e);

struct event {
    struct heap_node due;
    event_fn *fn;
    bool is_timer; /* the event is a member of its node */
    struct machine *node, *from;
    struct task *task;
    uint64_t seq;
    struct peer_capacity claim;
    struct buf text; /* an answer or a row */
};

/* A node. */
struct machine {
    char name[8];
    bool is_up, is_freed;
    size_t facts_len;
    struct capacity *capacity;
    struct runs_core *core;
    struct route_learn *learn;
    struct sharing_cpu cpu;
    struct event core_timer, cpu_timer, tick_timer;
    struct buf row;
    uint64_t steps, recounted;
    struct peer_capacity claims[SHARING_NODES_MAX][JOBS_MAX]; /* the latest, by owner and job */
    struct {
        const struct task *news; /* a run that has ended since the last row */
        uint64_t next_us;
    } profiles[JOBS_MAX];
};

/* A run. */
struct task {
    struct run run;
    struct sharing_group *group;
    struct machine *executor;
    struct sharing_process process;
    struct route_turn turn;
    unsigned tries;
    uint64_t submitted_us, started_us, ended_us;
};

struct sharing_group {
    struct sharing_submit submit;
    size_t job;   /* in sharing_world.jobs */
    size_t first; /* in sharing_world.tasks; the number before it is the batch's */
    unsigned ended;
    struct progress progress;
    struct task *parent;
    struct sharing_group *next;
};

struct sharing_world {
    struct sharing_cluster cluster;
    uint64_t now_us, until_us, skipped_us;
    uint64_t changed_us; /* when a run last came, started, ended or changed its demand */
    struct rng rng;
    struct heap events;
    struct machine nodes[SHARING_NODES_MAX];
    size_t nodes_len, tasks_len, jobs_len, rival_next;
    struct task *tasks[RUNS_MAX];
    const char *jobs[JOBS_MAX];
    struct sharing_group *groups;
};

static event_fn on_stored, place_run, start_process, on_capacity_freed, serve_claim;

/* ---- events ---- */

static void *allocate_zeroed(size_t bytes)
{
    void *p = mem_zalloc(bytes);

    INSIST(p != NULL);
    return p;
}

static void post_event(struct sharing_world *w, uint64_t delay_us, event_fn *fn, struct event e)
{
    struct event *copy = allocate_zeroed(sizeof *copy);

    *copy = e;
    copy->fn = fn;
    heap_node_init(&copy->due);
    INSIST(heap_push(&w->events, &copy->due, w->now_us + delay_us) == 0);
}

static void set_timer(struct sharing_world *w, struct event *timer, uint64_t at_us)
{
    if (timer->due.index != SIZE_MAX) {
        heap_remove(&w->events, &timer->due);
    }
    INSIST(heap_push(&w->events, &timer->due, at_us) == 0);
}

static void free_event(struct event *e)
{
    if (!e->is_timer) {
        buf_release(&e->text);
        mem_free(e);
    }
}

static bool play_next_event(struct sharing_world *w)
{
    struct heap_node *due = heap_min(&w->events);

    if (due == NULL || due->key > w->until_us) {
        w->now_us = w->until_us;
        return false;
    }
    struct event *e = CONTAINER_OF(due, struct event, due);
    w->now_us = due->key > w->now_us ? due->key : w->now_us;
    heap_remove(&w->events, due);
    e->fn(w, e);
    free_event(e);
    return true;
}

static struct task *find_task(const struct sharing_world *w, struct ulid id)
{
    return w->tasks[id.b[14] << 8 | id.b[15]];
}

static struct machine *find_node(struct sharing_world *w, const char *name)
{
    return &w->nodes[name[1] - '0'];
}

static struct machine *get_owner(struct sharing_world *w, const struct task *t)
{
    return &w->nodes[t->group->submit.node];
}

static void fail_if_found(const struct sharing_world *w, const struct machine *n,
                          const char *finding)
{
    if (finding != NULL) {
        (void)fprintf(stderr, "FAIL seed %llu, %s of %u processors, at %.3f s: %s\n",
                      (unsigned long long)w->cluster.seed, n->name, w->cluster.processors,
                      (double)w->now_us / 1e6, finding);
        abort();
    }
}

/* ---- steps of the core (runs/uv_step.c) ---- */

static void note_freed_capacity(struct sharing_world *w, struct machine *n)
{
    if (!n->is_freed) {
        n->is_freed = true;
        post_event(w, 0, on_capacity_freed, (struct event){ .node = n });
    }
}

static void apply_effect(struct sharing_world *w, struct machine *n, const struct job_effect *fx)
{
    const struct event e = { .node = n, .task = find_task(w, fx->id), .seq = fx->seq };

    if (fx->type == JOB_FX_STORE && fx->seq != 0) {
        post_event(w, STORE_US, on_stored, e);
    } else if (fx->type == JOB_FX_PLACE) {
        e.task->run = *fx->run;
        e.task->tries = 0;
        post_event(w, 0, place_run, e);
    } else if (fx->type == JOB_FX_LAUNCH) {
        post_event(w, SANDBOX_US, start_process, e);
    } else if (fx->type == JOB_FX_CHANGED && e.task->group->submit.is_batch) {
        progress_set_run_state(&e.task->group->progress, fx->run->batch_index - 1,
                               (uint8_t)fx->run->state);
    }
}

/* Returns the peer that a placed run is to be offered to, or NULL. */
static struct machine *step_core(struct sharing_world *w, struct machine *n, struct runs_event ev)
{
    struct runs_effects fx;
    struct peer_capacity claim;
    struct job_counts counts;
    char peer[RUN_NODE_CAP];

    ev.job.now_ms = w->now_us / 1000;
    ev.job.now_us = epoch_us + (int64_t)w->now_us;
    runs_core_handle_event(n->core, &ev, &fx);
    if (fx.decided) {
        find_task(w, ev.job.id)->turn = fx.turn;
    }
    for (size_t i = 0; i < fx.jobs.n; i++) {
        apply_effect(w, n, &fx.jobs.v[i]);
    }
    if (fx.capacity_freed) {
        note_freed_capacity(w, n);
    }
    while (runs_core_next_claim_to_send(n->core, peer, &claim)) {
        post_event(w, MESSAGE_US, serve_claim,
                   (struct event){ .node = find_node(w, peer), .from = n, .claim = claim });
    }
    const uint64_t due_ms = runs_core_get_deadline_ms(n->core);
    if (due_ms != UINT64_MAX) {
        set_timer(w, &n->core_timer, due_ms * 1000 > w->now_us ? due_ms * 1000 : w->now_us + 1);
    }
    job_core_counts(runs_core_get_queue(n->core), &counts);
    if (recount_is_due(&n->recounted, ++n->steps, counts.live + capacity_slots_used(n->capacity),
                       RECOUNT_ITEMS_PER_STEP)) {
        fail_if_found(w, n, job_core_recount(runs_core_get_queue(n->core)));
        fail_if_found(w, n, capacity_recount(n->capacity));
    }
    return fx.offer != NULL ? find_node(w, fx.offer) : NULL;
}

static void step_queue(struct sharing_world *w, struct machine *n, struct job_event ev)
{
    (void)step_core(w, n, (struct runs_event){ .type = RUNS_EV_JOB, .job = ev });
}

static void on_stored(struct sharing_world *w, const struct event *e)
{
    step_queue(w, e->node,
               (struct job_event){ .type = JOB_EV_STORED, .id = e->task->run.id, .seq = e->seq });
}

static void on_capacity_freed(struct sharing_world *w, const struct event *e)
{
    e->node->is_freed = false;
    step_queue(w, e->node, (struct job_event){ .type = JOB_EV_CAPACITY });
}

static void on_core_timer(struct sharing_world *w, const struct event *e)
{
    step_queue(w, e->node, (struct job_event){ .type = JOB_EV_TICK });
}

/* ---- submits (executor/uv_learn.c, runs/batches/uv_batch.c) ---- */

static void size_run(const struct machine *n, struct run *run)
{
    const struct route_size_ask ask = { .node_max_bytes =
                                            capacity_size_of(n->capacity)->memory_bytes };
    struct route_totals known = { .runs = 0 };
    struct route_size size;
    const bool is_known =
        route_learn_totals(n->learn, str_of(run->job), learn_variant(run), &known);

    route_size_decide(is_known ? &known : NULL, &ask, &size);
    run->limits.memory_learned = true;
    run->limits.memory_bytes = size.limit_bytes;
    run->limits.memory_reserve_bytes =
        size.reserve_bytes < size.limit_bytes ? size.reserve_bytes : 0;
    run->limits.cores_milli = size.cores_milli;
}

static void submit_run(struct sharing_world *w, const struct event *e)
{
    struct run *run = &e->task->run;

    run->created_us = run->queued_us = epoch_us + (int64_t)w->now_us;
    w->changed_us = w->now_us;
    size_run(e->node, run);
    step_queue(w, e->node,
               (struct job_event){ .type = JOB_EV_SUBMIT, .id = run->id, .run = run, .token = 1 });
}

static void fill_batch_window(struct sharing_world *w, struct sharing_group *g)
{
    while (g->submit.is_batch && progress_count_free_run_slots(&g->progress) != 0) {
        const uint32_t i = progress_find_next_run_to_start(&g->progress);
        if (i == g->progress.len) {
            return;
        }
        progress_set_run_state(&g->progress, i, RUN_QUEUED);
        post_event(
            w, i % PROGRESS_WAITING_MAX, submit_run,
            (struct event){ .node = &w->nodes[g->submit.node], .task = w->tasks[g->first + i] });
    }
}

static void start_rival_run(struct sharing_world *w, struct machine *n)
{
    if (w->rival_next < w->tasks_len) {
        post_event(w, SANDBOX_US, start_process,
                   (struct event){ .node = n, .task = w->tasks[w->rival_next++] });
    }
}

static void add_task(struct sharing_world *w, struct sharing_group *g, unsigned i, double scale)
{
    const struct sharing_job *job = g->submit.job;
    struct task *t = allocate_zeroed(sizeof *t);
    const size_t number = w->tasks_len++;

    INSIST(number < RUNS_MAX);
    w->tasks[number] = t;
    t->group = g;
    t->submitted_us = w->now_us + (uint64_t)(i * g->submit.gap_s * 1e6);
    t->process =
        (struct sharing_process){ .job = job,
                                  .wait_s = job->child ? INFINITY : job->wait_s * scale,
                                  .work_s = job->work_s * scale,
                                  .timeout_s = job->timeout_s > 0 ? job->timeout_s : DAY_S };
    run_init(&t->run, (struct ulid){ .b = { 1, [14] = (uint8_t)(number >> 8), (uint8_t)number } },
             0);
    run_set_text(t->run.job, sizeof t->run.job, str_of(job->name));
    t->run.revision = 1;
    t->run.policy.retries_asked_max = 3;
    t->run.limits.timeout_ms = (uint64_t)(t->process.timeout_s * 1000);
    t->run.batch_index = g->submit.is_batch ? i + 1 : 0;
    t->run.batch_len = g->submit.is_batch ? g->submit.runs : 0;
    if (g->parent != NULL) {
        (void)snprintf(t->run.cause, sizeof t->run.cause, "{\"job\":\"%s\"}", g->parent->run.job);
    }
    if (!g->submit.is_batch) {
        post_event(w, t->submitted_us - w->now_us + i, submit_run,
                   (struct event){ .node = get_owner(w, t), .task = t });
    }
}

static struct sharing_group *add_group(struct sharing_world *w, struct sharing_submit s,
                                       struct task *parent)
{
    struct sharing_group *g = allocate_zeroed(sizeof *g);
    struct rng times; /* every batch of a world has the times of the rival's batch */

    *g = (struct sharing_group){
        .submit = s, .first = ++w->tasks_len, .parent = parent, .next = w->groups
    };
    w->groups = g;
    while (g->job < w->jobs_len && strcmp(w->jobs[g->job], s.job->name) != 0) {
        g->job++;
    }
    INSIST(g->job < JOBS_MAX);
    w->jobs_len += g->job == w->jobs_len;
    w->jobs[g->job] = s.job->name;
    progress_init(&g->progress, s.runs, &(struct batch_rules){ .concurrency = 0 });
    rng_init(&times, w->cluster.seed + g->job);
    for (unsigned i = 0; i < s.runs; i++) {
        add_task(w, g, i, 0.9 + 0.2 * rng_unit(s.is_batch ? &times : &w->rng));
    }
    return g;
}

struct sharing_group *sharing_world_submit_runs(struct sharing_world *w, struct sharing_submit s)
{
    struct sharing_group *g = add_group(w, s, NULL);

    w->rival_next = g->first;
    for (size_t i = 0; i < w->cluster.rival_jobs * w->nodes_len; i++) {
        start_rival_run(w, &w->nodes[i % w->nodes_len]);
    }
    if (w->cluster.rival_jobs == 0) {
        fill_batch_window(w, g);
    }
    return g;
}

/* ---- offers and claims (runs/placement, runs/placement/uv_remote.c) ---- */

static void describe_request(const struct task *t, struct str texts[CAPACITY_TEXTS_MAX],
                             struct route_request *ret)
{
    char label[] = "executes";
    char *labels[] = { label };
    const struct job job = { .submits = { labels, t->process.job->child != NULL } };

    capacity_request_of(&t->run, &job, texts, ret);
    texts[ret->require_len++] = node_facts[1].name;
}

static void send_answer(struct sharing_world *w, const struct event *to, bool is_taken,
                        event_fn *fn)
{
    struct event e = {
        .node = to->from, .from = to->node, .task = to->task, .text = BUF_INIT(PEER_MSG_MAX)
    };
    struct capacity_load load;

    capacity_load_of(to->node->capacity, w->now_us / 1000, &load);
    peer_answer_write(&e.text,
                      &(struct peer_answer){ .says = is_taken ? PEER_SAYS_TAKEN : PEER_SAYS_BUSY,
                                             .slots_free = load.slots_free,
                                             .cpu = load.cpu,
                                             .memory_free_bytes = load.memory_free_bytes,
                                             .wait_us = load.wait_us });
    post_event(w, MESSAGE_US, fn, e);
}

static struct runs_event parse_answer(const struct event *e, enum runs_event_type type)
{
    struct peer_answer a;

    INSIST(peer_answer_parse(buf_str(&e->text), &a, NULL) == 0);
    return (struct runs_event){ .type = type,
                                .job = { .id = e->task->run.id, .attempt = e->task->run.attempt },
                                .peer = { .name = e->from->name,
                                          .has = RUNS_PEER_HAS_LOAD,
                                          .slots_free = a.slots_free,
                                          .cpu = a.cpu,
                                          .memory_free_bytes = a.memory_free_bytes,
                                          .wait_us = a.wait_us },
                                .offered = a.says == PEER_SAYS_TAKEN ? RUNS_OFFER_ACCEPTED
                                                                     : RUNS_OFFER_REFUSED,
                                .ready = a.says == PEER_SAYS_TAKEN };
}

static void on_offer_answer(struct sharing_world *w, const struct event *e)
{
    struct runs_event ev = parse_answer(e, RUNS_EV_OFFERED);

    ev.request = (struct route_request){ .memory_bytes = capacity_reserve_of(&e->task->run.limits),
                                         .cores_milli = e->task->run.limits.cores_milli,
                                         .turn = e->task->turn };
    (void)step_core(w, e->node, ev);
    if (ev.offered == RUNS_OFFER_REFUSED) {
        e->task->tries++;
        place_run(w, e);
    }
}

static void serve_offer(struct sharing_world *w, const struct event *e)
{
    const struct run *run = &e->task->run;
    struct str texts[CAPACITY_TEXTS_MAX];
    struct route_request req;

    describe_request(e->task, texts, &req);
    req.turn = e->task->turn;
    const bool is_taken = capacity_ask(e->node->capacity, run->id, run->attempt, &req,
                                       w->now_us / 1000) == CAPACITY_TAKEN;
    send_answer(w, e, is_taken, on_offer_answer);
    if (is_taken) {
        post_event(w, SANDBOX_US, start_process, *e);
    }
}

static void on_claim_answer(struct sharing_world *w, const struct event *e)
{
    (void)step_core(w, e->node, parse_answer(e, RUNS_EV_CLAIMED));
}

static void serve_claim(struct sharing_world *w, const struct event *e)
{
    struct event asked = *e;

    asked.task = find_task(w, e->claim.id);
    struct peer_capacity *latest = &e->node->claims[e->from - w->nodes][asked.task->group->job];
    if (e->claim.lease_ms != 0 || ulid_eq(latest->id, e->claim.id)) {
        *latest = e->claim;
    }
    (void)step_core(w, e->node, (struct runs_event){ .type = RUNS_EV_CLAIM, .claim = &e->claim });
    send_answer(w, &asked, capacity_claim_ready(e->node->capacity, e->claim.id), on_claim_answer);
}

static void place_run(struct sharing_world *w, const struct event *e)
{
    struct task *t = e->task;
    struct machine *n = e->node;
    const struct progress *batch = &t->group->progress;
    struct str texts[CAPACITY_TEXTS_MAX];
    struct runs_event ev = { .type = RUNS_EV_PLACE,
                             .job = { .id = t->run.id, .attempt = t->run.attempt },
                             .image = { .hash = IMAGE_HASH, .warm = true, .here = true },
                             .tries = t->tries,
                             .absent = RUNS_ABSENT_FITS };

    if (epoch_us + (int64_t)w->now_us - t->run.created_us >= SECOND_US / 10 &&
        t->run.limits.memory_reserve_bytes == 0) {
        size_run(n, &t->run);
        step_queue(w, n,
                   (struct job_event){ .type = JOB_EV_SIZED, .id = t->run.id, .run = &t->run });
    }
    describe_request(t, texts, &ev.request);
    if (t->group->submit.is_batch) {
        ev.request.batch_waiting = batch->counts[RUN_QUEUED] + progress_count_startable_runs(batch);
    }
    struct machine *peer = step_core(w, n, ev);
    if (peer != NULL) {
        post_event(w, MESSAGE_US, serve_offer,
                   (struct event){ .node = peer, .from = n, .task = t });
    }
}

/* ---- the executor (executor/uv_attempt.c, uv_launcher.c) ---- */

/* A job has at most one computing run for each processor, and the last runs of a batch may double
 * that. Short runs, and runs that wait before they compute, are bounded only by the node's room. */
static void check_shares(const struct sharing_world *w, const struct machine *n)
{
    unsigned busy[JOBS_MAX] = { 0 };
    unsigned last[JOBS_MAX] = { 0 };

    LIST_EACH (pos, &n->cpu.processes) {
        const struct task *t = LIST_ITEM(pos, struct task, process.link);
        const bool is_busy = t->process.job->work_s >= 1 && t->process.job->wait_s <= 0;
        const unsigned runs = is_busy ? ++(t->turn.is_last ? last : busy)[t->group->job] : 0;
        fail_if_found(w, n, runs > w->cluster.processors ? "a job exceeds its share" : NULL);
    }
}

static void divide_processors(struct sharing_world *w, struct machine *n)
{
    w->changed_us = w->now_us;
    set_timer(w, &n->cpu_timer, w->now_us + sharing_cpu_divide_processors(&n->cpu));
}

static void on_start_report(struct sharing_world *w, const struct event *e)
{
    const struct task *t = e->task;

    step_queue(w, e->node,
               (struct job_event){ .type = JOB_EV_STARTED,
                                   .id = t->run.id,
                                   .attempt = t->run.attempt,
                                   .node = t->executor->name,
                                   .elsewhere = t->executor != e->node,
                                   .start = RUN_START_WARM,
                                   .started_us = epoch_us + (int64_t)t->started_us });
    fill_batch_window(w, t->group);
}

static void send_report(struct sharing_world *w, struct task *t, event_fn *fn)
{
    struct machine *owner = get_owner(w, t);

    post_event(w, owner == t->executor ? 0 : MESSAGE_US, fn,
               (struct event){ .node = owner, .task = t });
}

static void start_process(struct sharing_world *w, const struct event *e)
{
    struct machine *n = e->node;
    struct task *t = e->task;
    struct sharing_process *p = &t->process;
    const bool is_rival = w->cluster.rival_jobs != 0;

    t->executor = n;
    t->started_us = w->now_us;
    p->threads =
        is_rival ? w->cluster.rival_threads : capacity_get_threads(n->capacity, t->run.id).count;
    p->spins = p->job->threads == SHARING_OPENMP && (is_rival || p->threads == 0);
    sharing_cpu_advance_time(&n->cpu, w->now_us);
    list_push_back(&n->cpu.processes, &p->link);
    divide_processors(w, n);
    if (is_rival) {
        return;
    }
    if (w->cluster.is_logged) {
        (void)printf(
            "%10.3f %s starts %s of %s: %u threads, learned %u, alone %.0f s, %u runs here%s\n",
            (double)w->now_us / 1e6, n->name, t->run.job, get_owner(w, t)->name, p->threads,
            t->run.limits.cores_milli, (double)t->turn.alone_us / 1e6,
            capacity_slots_used(n->capacity), t->turn.is_last ? ", last" : "");
    }
    check_shares(w, n);
    send_report(w, t, on_start_report);
    if (p->job->child != NULL) {
        const unsigned here = (unsigned)(n - w->nodes);
        (void)add_group(w, (struct sharing_submit){ .job = p->job->child, .node = here, .runs = 1 },
                        t);
    }
}

static void on_end_report(struct sharing_world *w, const struct event *e)
{
    const struct task *t = e->task;
    const struct job_result result =
        sharing_describe_result(&t->process, epoch_us + (int64_t)t->ended_us);
    struct task *parent = t->group->parent;

    step_queue(w, e->node,
               (struct job_event){ .type = JOB_EV_ENDED,
                                   .id = t->run.id,
                                   .attempt = t->run.attempt,
                                   .node = t->executor->name,
                                   .elsewhere = t->executor != e->node,
                                   .result = &result });
    t->group->ended++;
    if (parent != NULL && parent->ended_us == 0) {
        parent->process.wait_s = 0;
        set_timer(w, &parent->executor->cpu_timer, w->now_us);
    }
}

static void end_process(struct sharing_world *w, struct machine *n, struct task *t)
{
    list_remove(&t->process.link);
    t->ended_us = w->now_us;
    if (w->cluster.rival_jobs != 0) {
        t->group->ended++;
        start_rival_run(w, n);
        return;
    }
    const struct job_result result =
        sharing_describe_result(&t->process, epoch_us + (int64_t)t->ended_us);
    const struct telemetry_totals totals = { .elapsed_us = t->ended_us - t->started_us,
                                             .mem_peak_bytes = NEED_BYTES };
    const struct route_row *row;
    struct route_observation o;

    learn_observation_of(&t->run, &result, &totals, &o);
    INSIST(route_learn_observe(n->learn, str_of(t->run.job), learn_variant(&t->run), &o, &row) ==
           0);
    n->profiles[t->group->job].news = t;
    capacity_learn(n->capacity, totals.elapsed_us);
    INSIST(capacity_release(n->capacity, t->run.id, t->run.attempt));
    send_report(w, t, on_end_report);
    note_freed_capacity(w, n);
}

static void on_cpu_timer(struct sharing_world *w, const struct event *e)
{
    sharing_cpu_advance_time(&e->node->cpu, w->now_us);
    LIST_EACH_SAFE (pos, &e->node->cpu.processes) {
        struct task *t = LIST_ITEM(pos, struct task, process.link);
        if (sharing_is_process_done(&t->process) || t->process.timeout_s <= 0) {
            end_process(w, e->node, t);
        }
    }
    divide_processors(w, e->node);
}

/* ---- once a second (executor/uv_demand.c, runs/placement/uv_rows.c) ---- */

static void follow_demand(struct sharing_world *w, struct machine *n)
{
    sharing_cpu_advance_time(&n->cpu, w->now_us);
    LIST_EACH (pos, &n->cpu.processes) {
        const struct task *t = LIST_ITEM(pos, struct task, process.link);
        const uint64_t age_us = w->now_us - t->started_us;
        if (age_us < TELEMETRY_DEMAND_US) {
            continue;
        }
        const double wanted = fmax(t->process.wanted, t->process.wanted_s / t->process.age_s);
        const double measured = fmin(wanted * (0.97 + 0.06 * rng_unit(&w->rng)), n->cpu.processors);
        if (capacity_follow_demand(n->capacity, t->run.id, (uint32_t)(measured * 1000), age_us)) {
            note_freed_capacity(w, n);
        }
    }
}

static void on_load_row(struct sharing_world *w, const struct event *e)
{
    struct row_load l;

    INSIST(row_parse_node_load(buf_str(&e->text), &l, NULL) == 0);
    (void)step_core(w, e->node,
                    (struct runs_event){ .type = RUNS_EV_PEER,
                                         .peer = { .name = e->from->name,
                                                   .has = RUNS_PEER_HAS_LOAD,
                                                   .slots_free = l.slots_free,
                                                   .cpu = l.cpu,
                                                   .queued = l.queued,
                                                   .memory_free_bytes = l.memory_free_bytes,
                                                   .wait_us = l.wait_us,
                                                   .age_ms = GOSSIP_US / 1000 } });
}

/* The text is the row's key, of `seq` bytes, and then its value. */
static void on_profile_row(struct sharing_world *w, const struct event *e)
{
    const struct str text = buf_str(&e->text);
    struct err why = { .code = 0 };

    (void)w;
    INSIST(route_learn_put(e->node->learn, str_slice(text, 0, e->seq),
                           str_slice(text, e->seq, SIZE_MAX), &why) == 0);
}

static void gossip_row(struct sharing_world *w, struct machine *from, struct str key,
                       struct str value, event_fn *fn)
{
    for (struct machine *n = w->nodes; n < w->nodes + w->nodes_len; n++) {
        if (n != from && n->is_up) {
            struct event e = {
                .node = n, .from = from, .seq = key.n, .text = BUF_INIT(PEER_MSG_MAX)
            };
            (void)buf_addstr(&e.text, key);
            (void)buf_addstr(&e.text, value);
            post_event(w, GOSSIP_US, fn, e);
        }
    }
}

static void publish_load(struct sharing_world *w, struct machine *n)
{
    AUTO_BUF struct buf row = BUF_INIT(ROW_LOAD_BYTES);
    struct capacity_load load;

    capacity_load_of(n->capacity, w->now_us / 1000, &load);
    row_write_node_load(&row, &(struct row_load){ .slots_free = load.slots_free,
                                                  .cpu = load.cpu,
                                                  .memory_free_bytes = load.memory_free_bytes,
                                                  .wait_us = load.wait_us,
                                                  .running = capacity_slots_used(n->capacity),
                                                  .active = capacity_slots_used(n->capacity),
                                                  .queued = load.queued });
    fail_if_found(w, n, buf_error(&row) != 0 ? "the load row is too long" : NULL);
    if (!str_eq(buf_str(&row), buf_str(&n->row))) {
        buf_reset(&n->row);
        (void)buf_addstr(&n->row, buf_str(&row));
        gossip_row(w, n, STR(""), buf_str(&row), on_load_row);
    }
}

static void publish_profile(struct sharing_world *w, struct machine *n, const struct run *run)
{
    const struct route_row *row = route_learn_own(n->learn, str_of(run->job), learn_variant(run));
    AUTO_BUF struct buf value = BUF_INIT(ROUTE_VALUE_MAX);
    char key[ROUTE_KEY_MAX];

    route_row_encode(row, &value);
    gossip_row(w, n, (struct str){ key, route_row_key(row, key) }, buf_str(&value), on_profile_row);
}

/* In quiet times the nodes only repeat their attempts to place, and renew their claims. So the
 * clock jumps to shortly before the next change, in steps that grow, and no claim expires
 * meanwhile. */
static void skip_quiet_time(struct sharing_world *w)
{
    const uint64_t quiet_us = w->now_us - w->changed_us;
    const uint64_t most_us = w->now_us + UINT64_C(120) * SECOND_US + quiet_us / 4;
    uint64_t next_us = most_us < w->until_us ? most_us : w->until_us;

    for (size_t i = 0; i < w->events.len; i++) {
        const struct event *e = CONTAINER_OF(w->events.slots[i].node, struct event, due);
        if ((e->fn == on_cpu_timer || e->fn == submit_run) && e->due.key < next_us) {
            next_us = e->due.key;
        }
    }
    if (quiet_us < QUIET_US || w->now_us < w->skipped_us + QUIET_US ||
        next_us < w->now_us + QUIET_US + SECOND_US) {
        return;
    }
    w->now_us = w->skipped_us = next_us - QUIET_US;
    for (struct machine *n = w->nodes; n < w->nodes + w->nodes_len && n->is_up; n++) {
        for (size_t i = 0; i < w->nodes_len * JOBS_MAX; i++) {
            const struct peer_capacity *claim = &n->claims[i / JOBS_MAX][i % JOBS_MAX];
            if (claim->lease_ms != 0) {
                (void)capacity_claim(n->capacity, claim, false, w->now_us / 1000);
            }
        }
        set_timer(w, &n->tick_timer, w->now_us + rng_below(&w->rng, SECOND_US));
    }
}

static void on_tick(struct sharing_world *w, const struct event *e)
{
    struct machine *n = e->node;

    follow_demand(w, n);
    if (w->nodes_len > 1) {
        publish_load(w, n);
    }
    for (size_t i = 0; i < w->jobs_len; i++) {
        if (n->profiles[i].news != NULL && w->now_us >= n->profiles[i].next_us) {
            publish_profile(w, n, &n->profiles[i].news->run);
            n->profiles[i].news = NULL;
            n->profiles[i].next_us = w->now_us + PROFILE_US;
        }
    }
    set_timer(w, &n->tick_timer, w->now_us + SECOND_US);
    skip_quiet_time(w);
}

/* ---- the world ---- */

static void introduce_peer(struct sharing_world *w, struct machine *to, struct machine *peer)
{
    static const uint64_t image = IMAGE_HASH;

    (void)step_core(
        w, to,
        (struct runs_event){ .type = RUNS_EV_PEER,
                             .peer = { .name = peer->name,
                                       .has = RUNS_PEER_HAS_FACTS | RUNS_PEER_HAS_IMAGES,
                                       .size = *capacity_size_of(peer->capacity),
                                       .facts = node_facts,
                                       .facts_len = peer->facts_len,
                                       .images = &image,
                                       .images_len = 1 } });
    route_learn_set_nodes(to->learn, runs_core_count_peers(to->core) + 1);
    buf_reset(&peer->row);
}

void sharing_world_join_node(struct sharing_world *w, unsigned node)
{
    struct machine *n = &w->nodes[node];

    (void)step_core(w, n, (struct runs_event){ .type = RUNS_EV_CAPACITY });
    step_queue(w, n, (struct job_event){ .type = JOB_EV_RECOVERED });
    for (struct machine *other = w->nodes; other < w->nodes + w->nodes_len; other++) {
        if (other->is_up) {
            introduce_peer(w, n, other);
            introduce_peer(w, other, n);
        }
    }
    n->is_up = true;
    w->changed_us = w->now_us;
    set_timer(w, &n->tick_timer, w->now_us + rng_below(&w->rng, SECOND_US));
}

static void init_timer(struct machine *n, struct event *timer, event_fn *fn)
{
    *timer = (struct event){ .fn = fn, .node = n, .is_timer = true };
    heap_node_init(&timer->due);
}

static void init_node(struct sharing_world *w, unsigned i)
{
    struct machine *n = &w->nodes[i];
    const unsigned processors = w->cluster.processors;
    const unsigned room = processors > 2 ? 4 * processors : 8;
    const struct facts_size size = { .slots = 8 * room,
                                     .memory_bytes = (uint64_t)processors << 32,
                                     .cpu_milli = processors * 1000,
                                     .cpu_room_milli = room * 1000 };

    *n = (struct machine){ .name = { 'n', (char)('0' + i) },
                           .facts_len = w->cluster.has_gateway && i == 0 ? 1 : 2,
                           .cpu = { .processors = processors },
                           .row = BUF_INIT(ROW_LOAD_BYTES) };
    list_init(&n->cpu.processes);
    init_timer(n, &n->core_timer, on_core_timer);
    init_timer(n, &n->cpu_timer, on_cpu_timer);
    init_timer(n, &n->tick_timer, on_tick);
    n->capacity = capacity_new(n->name, 2, 3);
    capacity_set(n->capacity, &size, node_facts, n->facts_len);
    const struct route_learn_config learn = { .node = n->name, .class_id = "same" };
    const struct runs_core_config core = {
        .jobs = { .max_queued = 100000, .seed = rng_u64(&w->rng) }, .capacity = n->capacity
    };
    n->learn = route_learn_new(&learn);
    n->core = runs_core_new(&core);
    runs_core_set_run_time_model(n->core, n->learn);
}

struct sharing_world *sharing_world_new(const struct sharing_cluster *cluster)
{
    struct sharing_world *w = allocate_zeroed(sizeof *w);

    w->cluster = *cluster;
    w->now_us = UINT64_C(5) * SECOND_US;
    w->nodes_len = cluster->nodes + cluster->has_gateway;
    REQUIRE(w->nodes_len <= SHARING_NODES_MAX);
    rng_init(&w->rng, cluster->seed);
    heap_init(&w->events, (size_t)4 * RUNS_MAX);
    for (unsigned i = 0; i < w->nodes_len; i++) {
        init_node(w, i);
        if (cluster->rival_jobs == 0 && (i == 0 || !cluster->joins_later)) {
            sharing_world_join_node(w, i);
        }
    }
    sharing_world_pass_time(w, 2);
    return w;
}

void sharing_world_free(struct sharing_world *w)
{
    for (struct heap_node *due; (due = heap_min(&w->events)) != NULL;) {
        heap_remove(&w->events, due);
        free_event(CONTAINER_OF(due, struct event, due));
    }
    heap_release(&w->events);
    for (struct machine *n = w->nodes; n < w->nodes + w->nodes_len; n++) {
        runs_core_free(n->core);
        route_learn_free(n->learn);
        capacity_free(n->capacity);
        buf_release(&n->row);
    }
    for (size_t i = 0; i < w->tasks_len; i++) {
        mem_free(w->tasks[i]);
    }
    while (w->groups != NULL) {
        struct sharing_group *g = w->groups;
        w->groups = g->next;
        progress_release(&g->progress);
        mem_free(g);
    }
    mem_free(w);
}

void sharing_world_pass_time(struct sharing_world *w, double seconds)
{
    w->until_us = w->now_us + (uint64_t)(seconds * 1e6);

    while (play_next_event(w)) {
    }
}

struct sharing_result sharing_world_await_runs(struct sharing_world *w,
                                               const struct sharing_group *g)
{
    w->until_us = w->now_us + UINT64_C(2) * DAY_S * SECOND_US;

    while (g->ended < g->submit.runs && play_next_event(w)) {
    }
    return sharing_world_sum_runs(w, g);
}

static int compare_seconds(const void *a, const void *b)
{
    return (*(const double *)a > *(const double *)b) - (*(const double *)a < *(const double *)b);
}

struct sharing_result sharing_world_sum_runs(const struct sharing_world *w,
                                             const struct sharing_group *g)
{
    const unsigned runs = g->submit.runs;
    struct sharing_result r = { .unfinished = runs - g->ended, .first_start_s = INFINITY };
    AUTO_MEM double *responses = allocate_zeroed(runs * sizeof *responses);

    for (unsigned i = 0; i < runs; i++) {
        const struct task *t = w->tasks[g->first + i];
        const uint64_t started_us = t->started_us != 0 ? t->started_us : w->now_us;
        const double wait_s = (double)(started_us - t->submitted_us) / 1e6;
        responses[i] =
            (double)((t->ended_us != 0 ? t->ended_us : w->now_us) - t->submitted_us) / 1e6;
        r.timed_out += t->ended_us != 0 && !sharing_is_process_done(&t->process);
        r.mean_s += responses[i] / runs;
        r.first_start_s = fmin(r.first_start_s, wait_s);
        r.longest_wait_s = fmax(r.longest_wait_s, wait_s);
    }
    qsort(responses, runs, sizeof *responses, compare_seconds);
    r.first_end_s = responses[0];
    r.p99_s = responses[(runs * 99 + 99) / 100 - 1];
    r.last_s = responses[runs - 1];
    return r;
}
