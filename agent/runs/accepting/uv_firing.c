#include "agent/runs/accepting/uv_firing.h"

#include "agent/runs/accepting/uv_request.h"
#include "agent/runs/leases/uv_limits.h"
#include "common/sys/sys.h"

enum {
    TRIES_MAX = 4096,     /* tries in flight for each kind of trigger */
    AFTER_TRIES_MAX = 64, /* fewer, because such a try may copy a large payload */
    AGAIN_MS = 750,       /* the next try begins at the first tick after this */
    SLOW_MS = 5000,       /* the same, after SLOW_REFUSALS refused submits */
    SLOW_REFUSALS = 60,
    PULL_REFUSALS = 60, /* a registry may fail this often before the run fails */
    AGAIN_PER_TICK = 256,
    OVERDUE_MS = 5000,
};

/* The firings of one kind of trigger. Each firing is in one of the lists. */
struct firing_queue {
    struct list ready, trying, postponed;
    size_t trying_len;
};

struct runs_firings {
    struct firing_queue queues[RUN_TRIGGER_COUNT];
    struct scope_defer begin;
    struct log_limit limit;
};

static struct firing_queue *get_firing_queue(const struct runs_firing *f)
{
    return &f->node->runs->firings->queues[f->source->trigger];
}

static void move_firing_to_list(struct runs_firing *f, struct list *to)
{
    list_remove(&f->link);
    list_push_back(to, &f->link);
}

static void try_ready_firings(void *arg)
{
    struct node *n = arg;

    for (size_t i = 0; i < RUN_TRIGGER_COUNT; i++) {
        struct firing_queue *q = &n->runs->firings->queues[i];
        const size_t max = i == RUN_TRIGGER_AFTER ? AFTER_TRIES_MAX : TRIES_MAX;
        while (!list_empty(&q->ready) && q->trying_len < max && fitness_may_start_runs(n)) {
            struct runs_firing *f = LIST_ITEM(q->ready.next, struct runs_firing, link);
            move_firing_to_list(f, &q->trying);
            q->trying_len++;
            f->try_scope = scope_of(scope_open(scope_of(f), 1, NULL));
            f->source->prepare(f);
        }
    }
}

static void schedule_ready_firings(struct node *n)
{
    scope_defer_post(&n->scope, &n->runs->firings->begin, try_ready_firings, n);
}

static void end_submit_attempt(struct runs_firing *f)
{
    if (f->try_scope != NULL) {
        f->try_scope = scope_end(f->try_scope);
        get_firing_queue(f)->trying_len--;
        schedule_ready_firings(f->node);
    }
}

static void drop_firing(void *arg)
{
    struct runs_firing *f = arg;

    end_submit_attempt(f);
    list_remove(&f->link);
    if (f->is_submitted) {
        runs_detach_request_callbacks(f->node, f);
    }
}

void runs_firing_begin(struct runs_firing *f, const struct runs_firing_source *source)
{
    if (scope_ended(scope_of(f))) {
        return;
    }
    f->source = source;
    f->since_ms = loop_now_ms(f->node->loop);
    list_push_back(&get_firing_queue(f)->ready, &f->link);
    scope_hook_add(scope_of(f), &f->end, drop_firing, f);
    schedule_ready_firings(f->node);
}

/* ---- tries that fail ---- */

static void set_wait_reason(struct runs_firing *f, const char *why)
{
    unsigned hidden = 0;

    if (why[0] != '\0' && strncmp(why, f->why, sizeof f->why / 2) != 0 &&
        log_limit_ok(&f->node->runs->firings->limit, loop_now_ms(f->node->loop), &hidden)) {
        log_warn("job '%s' waits to be started (%s '%s'): %s", f->job,
                 run_trigger_name(f->source->trigger), f->trigger, why);
    }
    run_set_text(f->why, sizeof f->why, str_of(why));
}

static void requeue_firing(struct runs_firing *f, struct list *to)
{
    f->again_ms = loop_now_ms(f->node->loop) + (f->refusals < SLOW_REFUSALS ? AGAIN_MS : SLOW_MS);
    end_submit_attempt(f);
    move_firing_to_list(f, to);
    if (f->source->refused != NULL) {
        f->source->refused(f);
    }
}

void runs_firing_postpone(struct runs_firing *f, const char *why)
{
    if (why != NULL) {
        set_wait_reason(f, why);
    }
    f->failure = RUN_REASON_NONE;
    requeue_firing(f, &get_firing_queue(f)->postponed);
}

bool runs_firing_check_admission(struct runs_firing *f)
{
    struct answer_error error;
    struct lease_job job;

    if (fitness_is_in_second_half(f->node) &&
        runs_get_job_limits(f->node, f->job, NULL, &job) != 0) {
        runs_firing_postpone(f, "it has a limit, and half of the nodes cannot be reached");
        return false;
    }
    if (runs_check_trigger_admission(f->node, f->source->trigger, &error) != ANSWER_OK) {
        runs_firing_postpone(f, error.detail);
    }
    return error.code == ANSWER_OK;
}

/* Returns the reason with which the run fails, or RUN_REASON_NONE if the refusal may pass. */
static enum run_reason refusal_to_failure_reason(const struct runs_firing *f,
                                                 const struct answer_error *error)
{
    static const uint8_t reasons[ANSWER_INTERNAL + 1] = {
        [ANSWER_UNKNOWN_IMAGE] = RUN_REASON_IMAGE,
        [ANSWER_NO_MATCH] = RUN_REASON_NO_MATCH,
        [ANSWER_OVER_QUOTA] = RUN_REASON_QUOTA,
        [ANSWER_UNKNOWN_SECRET] = RUN_REASON_SECRET,
        [ANSWER_BAD_JSON] = RUN_REASON_SANDBOX,
        [ANSWER_INVALID_DOCUMENT] = RUN_REASON_SANDBOX,
        [ANSWER_INVALID_OPTIONS] = RUN_REASON_SANDBOX,
        [ANSWER_FORBIDDEN] = RUN_REASON_SANDBOX,
        [ANSWER_KEY_REUSED] = RUN_REASON_SANDBOX,
        [ANSWER_UNREADABLE] = RUN_REASON_INPUT,
    };

    if (error->is_pull_error) {
        return f->refusals < PULL_REFUSALS && !f->waits_for_job ? RUN_REASON_NONE
                                                                : RUN_REASON_IMAGE;
    }
    return (enum run_reason)reasons[error->code];
}

static void on_run_submitted(void *arg, const struct answer_error *error, const struct run *run,
                             bool replayed)
{
    struct runs_firing *f = arg;

    f->is_submitted = false;
    f->is_replayed = replayed;
    if (error == NULL || error->code == ANSWER_UNKNOWN_JOB) {
        f->source->finish(f, run);
        return;
    }
    const enum run_reason failure = refusal_to_failure_reason(f, error);
    const bool is_repeated = f->failure != RUN_REASON_NONE;
    f->refusals++;
    if (failure == RUN_REASON_NONE) {
        runs_firing_postpone(f, error->detail);
        return;
    }
    f->failure = failure;
    f->is_key_taken = error->code == ANSWER_KEY_REUSED;
    run_set_text(f->why, sizeof f->why, str_of(error->detail));
    requeue_firing(f, f->waits_for_job || is_repeated ? &get_firing_queue(f)->postponed
                                                      : &get_firing_queue(f)->ready);
}

void runs_firing_submit(struct runs_firing *f, const struct runs_submit_args *args)
{
    struct runs_submit_args s = *args;

    s.job = str_of(f->job);
    s.trigger = f->source->trigger;
    s.must_be_startable = f->waits_for_job;
    if (f->failure != RUN_REASON_NONE && !f->waits_for_job) {
        s.cause.refusal = f->failure;
        s.cause.refusal_detail = str_of(f->why);
        /* Leave out what was refused. */
        s.document = f->failure == RUN_REASON_SANDBOX ? STR("") : s.document;
        s.idempotency_key = f->is_key_taken ? STR("") : s.idempotency_key;
    }
    f->is_submitted = true;
    runs_submit(f->node, &s, on_run_submitted, f);
}

void runs_retry_due_firings(struct node *n)
{
    for (size_t i = 0; i < RUN_TRIGGER_COUNT; i++) {
        struct firing_queue *q = &n->runs->firings->queues[i];
        size_t left = AGAIN_PER_TICK;
        LIST_EACH_SAFE (l, &q->postponed) {
            struct runs_firing *f = LIST_ITEM(l, struct runs_firing, link);
            if (f->again_ms > loop_now_ms(n->loop)) {
                continue;
            }
            move_firing_to_list(f, &q->ready);
            if (--left == 0) {
                break;
            }
        }
        if (!list_empty(&q->ready)) {
            schedule_ready_firings(n);
        }
    }
}

/* ---- the list of problems ---- */

bool runs_firing_is_overdue(const struct runs_firing *f)
{
    return f->why[0] != '\0' && loop_now_ms(f->node->loop) - f->since_ms >= OVERDUE_MS;
}

/* Reports the first overdue firing of each job that is not yet in `jobs`. A job that cannot start
 * is left out, because its failed run is in the list. */
static void report_overdue_firings(const struct list *firings, struct map *jobs,
                                   const struct problem_sink *sink)
{
    LIST_EACH (l, firings) {
        struct runs_firing *f = LIST_ITEM(l, struct runs_firing, link);
        const enum run_trigger trigger = f->source->trigger;
        if (f->is_reported_by_source || !runs_firing_is_overdue(f) ||
            f->failure != RUN_REASON_NONE || map_get(jobs, str_of(f->job)) != NULL ||
            map_add(jobs, str_of(f->job), f) != 0) {
            continue;
        }
        const int64_t waited_us = (int64_t)(loop_now_ms(f->node->loop) - f->since_ms) * 1000;
        const struct problem p = {
            PROBLEM_FIRING_WAITS,
            .subject = str_of(f->job),
            .part = str_of(run_trigger_name(trigger)),
            .at_us = sink->now_us - waited_us,
        };
        problem_report(sink, p, "%s waits on %s to be started %s%s %s: %s", f->job,
                       f->node->settings.node.name, trigger == RUN_TRIGGER_AFTER ? "" : "by its ",
                       run_trigger_name(trigger), f->trigger, f->why);
    }
}

void runs_report_overdue_firings(struct node *n, const struct problem_sink *sink)
{
    for (size_t i = 0; i < RUN_TRIGGER_COUNT; i++) {
        const struct firing_queue *q = &n->runs->firings->queues[i];
        struct map jobs;
        map_init(&jobs, PROBLEMS_MAX + 1, n->id32, (uint64_t)sink->now_us);
        report_overdue_firings(&q->postponed, &jobs, sink);
        report_overdue_firings(&q->ready, &jobs, sink);
        report_overdue_firings(&q->trying, &jobs, sink);
        map_release(&jobs);
    }
}

void runs_firings_init(struct node *n)
{
    struct runs_firings *all = scope_alloc(&n->scope, sizeof *all, NULL);

    for (size_t i = 0; i < RUN_TRIGGER_COUNT; i++) {
        list_init(&all->queues[i].ready);
        list_init(&all->queues[i].trying);
        list_init(&all->queues[i].postponed);
    }
    all->limit = (struct log_limit){ .period_ms = 60000, .burst = 10 };
    n->runs->firings = all;
}
