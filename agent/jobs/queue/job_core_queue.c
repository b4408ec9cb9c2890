/* Decides which waiting run goes next, and keeps the timers of delays and deadlines. */
#include <stdio.h>
#include <string.h>

#include "agent/jobs/queue/job_core_internal.h"

/* Stride scheduling: one start costs a job STRIDE / (1 + priority)
 * of virtual time. */
#define STRIDE (UINT64_C(1) << 20)

/* A delayed run checks the wall clock at this interval, because that clock may be set, and keeps
 * running while the machine is suspended. */
enum { CLOCK_MS = 60 * 1000 };

/* Each job_core_wake() retries only this many of the jobs, and of the one-offs, that wait for other
 * nodes' capacity, so that the remaining jobs get a turn too. */
enum { AWAY_BACK = JOB_MISSES_MAX / 2 };

static void timer_for_wait(struct job_core *c, struct job_entry *e)
{
    uint64_t at = e->queue_deadline_ms;

    if (e->phase == JOB_PH_DELAYED && e->not_before_ms < at) {
        at = e->not_before_ms;
    }
    job_core_set_timer(c, e, at);
}

void job_core_set_timer(struct job_core *c, struct job_entry *e, uint64_t at_ms)
{
    pq_remove(&c->timers, &e->timer);
    if (at_ms != UINT64_MAX) {
        e->timer.key = at_ms;
        pq_add(&c->timers, &e->timer);
    }
}

uint64_t job_core_missed_ms(const struct job_core *c, struct ulid id, uint64_t now_ms)
{
    const struct job_entry *e = job_core_find(c, &id);

    return e != NULL && e->missed_ms != 0 && now_ms > e->missed_ms ? now_ms - e->missed_ms : 0;
}

enum job_waits job_core_waits(const struct job_core *c, struct ulid id)
{
    const struct job_entry *e = job_core_find(c, &id);

    if (e == NULL || e->missed_ms == 0) {
        return JOB_WAITS_NOT;
    }
    if (e->phase == JOB_PH_PLACING) {
        return JOB_WAITS_ROOM;
    }
    /* Only the first waiting run of a job waits for capacity. One-offs (the queue without a name)
     * are independent, so this order does not apply to them. */
    const struct job_queue *q = e->queue;
    if (e->phase != JOB_PH_WAITING || q->paused || c->suspended) {
        return JOB_WAITS_NOT;
    }
    if (q->limits != 0 && e->permit != JOB_GRANTED) {
        return JOB_WAITS_GRANT;
    }
    if (q->name[0] != '\0' && q->wait.root != &e->wait) {
        return JOB_WAITS_NOT;
    }
    return !c->draining || c->drain_forward ? JOB_WAITS_ROOM : JOB_WAITS_GRANT;
}

void job_core_put_first(struct job_core *c, struct ulid id)
{
    c->first = ulid_is_zero(id) ? NULL : job_core_find(c, &id);
}

static bool goes_first(const struct job_core *c, const struct job_queue *q)
{
    const struct job_entry *next = CONTAINER_OF(q->wait.root, struct job_entry, wait);

    return next->passed == JOB_PASSED_MAX ||
           (c->first != NULL && c->first->queue == q && c->first->wait.in);
}

void job_core_ready(struct job_core *c, struct job_queue *q)
{
    const bool may = q->wait.root != NULL && !q->resting && !q->paused;

    job_core_permit_tick(c, q);
    if (may == q->ready.in) {
        return;
    }
    if (!may) {
        pq_remove(&c->ready, &q->ready);
        return;
    }
    /* Catch up with the virtual time, so that a job that was idle gets no extra turns for it. */
    if (q->pass < c->vtime) {
        q->pass = c->vtime;
    }
    q->ready.key = goes_first(c, q) ? 0 : q->pass;
    pq_add(&c->ready, &q->ready);
}

uint64_t job_core_delay_ms(const struct job_core *c, const struct run *r)
{
    if (r->retry_at_us <= c->now_us) {
        return 0;
    }
    /* The wall clock may have been set back, or the record may come from another node's clock. So a
     * retry never waits longer than its whole delay. */
    const int64_t from_us =
        !run_is_put_off(r) && r->queued_us > c->now_us ? r->queued_us : c->now_us;
    uint64_t most = run_is_put_off(r) ? RUN_DELAY_MAX_MS : job_retry_longest_ms(&r->policy);
    uint64_t left =
        r->retry_at_us > from_us ? ((uint64_t)(r->retry_at_us - from_us) + 999) / 1000 : 0;
    return left < most ? left : most;
}

uint64_t job_core_rank(const struct run *r)
{
    const uint64_t step = UINT64_C(1) << 54; /* more microseconds than there have been since 1970 */
    char parent[RUN_JOB_CAP];
    uint64_t age = r->created_us > 0 ? (uint64_t)r->created_us % step : 0;

    if (run_read_parent_job(r, parent) && strcmp(parent, r->job) == 0) {
        age /= 2; /* a run of the same job may wait for this run, and hold room meanwhile */
    } else if (run_is_of_batch(r)) {
        age += step;
    }
    return (uint64_t)(r->policy.priority < 100 ? 100U - r->policy.priority : 0) << 56 | age;
}

void job_core_set_deadline(const struct job_core *c, struct job_entry *e, const struct run *r)
{
    uint64_t timeout = r->policy.queue_timeout_ms;

    e->queue_deadline_ms =
        timeout != 0 ? c->now_ms + job_core_delay_ms(c, r) + timeout : UINT64_MAX;
}

void job_core_wait(struct job_core *c, struct job_entry *e, const struct run *r)
{
    uint64_t delay = job_core_delay_ms(c, r);

    e->elsewhere = false;
    if (!c->recovered) {
        e->phase = JOB_PH_LIMBO;
        list_remove(&e->link);
        list_push_back(&c->limbo, &e->link);
        return;
    }
    c->n_waiting++;
    e->queue->waiting++;
    if (delay != 0) {
        job_core_permit_unwait(c, e, false);
        job_core_ready(c, e->queue);
        e->phase = JOB_PH_DELAYED;
        e->waits_for = RUN_WAITS_DELAY;
        e->not_before_ms = c->now_ms + (run_is_put_off(r) && delay > CLOCK_MS ? CLOCK_MS : delay);
    } else {
        const bool is_same_wait = e->wait.in || e->missed_ms != 0;
        e->phase = JOB_PH_WAITING;
        e->waits_for = is_same_wait ? e->waits_for : (uint8_t)RUN_WAITS_ROOM;
        job_core_permit_wait(c, e);
        job_core_demand_enter(e, r);
        job_core_ready(c, e->queue);
    }
    timer_for_wait(c, e);
    job_core_fold(e, r);
}

static void unwait(struct job_core *c, struct job_entry *e, bool keeps_permit)
{
    INSIST(e->phase == JOB_PH_WAITING || e->phase == JOB_PH_DELAYED);
    c->n_waiting--;
    e->queue->waiting--;
    (void)job_core_demand_leave(e);
    job_core_permit_unwait(c, e, keeps_permit && e->permit == JOB_GRANTED);
    pq_remove(&c->timers, &e->timer);
    list_remove(&e->link); /* from job_core.aside or job_core.returning */
    job_core_ready(c, e->queue);
}

void job_core_unwait(struct job_core *c, struct job_entry *e)
{
    unwait(c, e, false);
}

void job_core_delay(struct job_core *c, struct job_entry *e, uint64_t ms)
{
    job_core_unwait(c, e);
    c->n_waiting++;
    e->queue->waiting++;
    e->phase = JOB_PH_DELAYED;
    e->waits_for = RUN_WAITS_PAUSE;
    e->not_before_ms = c->now_ms + ms;
    timer_for_wait(c, e);
}

/* If `aside` is set, moves a waiting entry out of its queue until a later job_core_wake().
 * Otherwise puts it back into its queue. */
static void put(struct job_core *c, struct job_entry *e, bool aside)
{
    struct job_queue *q = e->queue;

    if (aside) {
        pq_remove(&q->wait, &e->wait);
        list_push_back(&c->aside, &e->link);
    } else {
        list_remove(&e->link);
        pq_add(&q->wait, &e->wait);
    }
    pq_remove(&c->ready, &q->ready); /* the queue's first run may have changed */
    job_core_ready(c, q);
}

/* Skips the entry's queue until the next job_core_wake(). One-offs are independent, so up to
 * JOB_MISSES_MAX times only the entry is set aside and the next one-off is tried. */
static void rest(struct job_core *c, struct job_entry *e)
{
    struct job_queue *q = e->queue;

    if (q->name[0] == '\0' && ++q->missed < JOB_MISSES_MAX) {
        put(c, e, true);
    } else {
        q->resting = true;
    }
}

/* Handles a run that waits for another node's capacity: skips its queue, or sets a one-off aside.
 * Free capacity here does not help the run, and it must not block other runs. */
static void missed_elsewhere(struct job_core *c, struct job_entry *e)
{
    struct job_queue *q = e->queue;

    e->passed = e->passed == JOB_PASSED_MAX ? JOB_PASSED_MAX + 1 : e->passed;
    rest(c, e);
    if (list_empty(&q->rest)) {
        list_push_back(q->name[0] == '\0' ? &c->resting : &c->away, &q->rest);
    }
}

void job_core_missed(struct job_core *c, struct job_entry *e, bool elsewhere)
{
    struct job_queue *q = e->queue;

    e->missed_ms = e->missed_ms != 0 ? e->missed_ms : c->now_ms;
    if (!elsewhere || q->awaits_own) { /* an end makes room for one run, and not for many */
        c->placing_max = 1;
        c->placed_row = 0;
    }
    if (elsewhere) {
        missed_elsewhere(c, e);
    } else {
        c->misses++;
        if (e->passed < JOB_PASSED_MAX) {
            e->passed++;
            q->resting = true;
        } else {
            e->passed = (uint16_t)(JOB_PASSED_MAX + (e->passed + 1) % JOB_PASSED_MAX);
            rest(c, e);
        }
        list_remove(&q->rest);
        list_push_back(&c->resting, &q->rest);
    }
    job_core_permit_missed(c, q);
    job_core_ready(c, q);
    if (c->wake_ms == UINT64_MAX) {
        c->wake_ms = c->now_ms + JOB_NO_ROOM_MS;
    }
}

void job_core_wake_queue(struct job_core *c, struct job_queue *q)
{
    list_remove(&q->rest);
    q->resting = q->awaits_own = false;
    q->missed = 0;
    job_core_ready(c, q);
}

/* Retries the placement of up to n jobs that wait for other nodes, and of up to n one-offs that
 * were set aside. */
static void wake_away(struct job_core *c, int n)
{
    for (int i = 0; i < n && !list_empty(&c->away); i++) {
        job_core_wake_queue(c, LIST_ITEM(c->away.next, struct job_queue, rest));
    }
    for (struct list *l = c->aside.next; l != &c->aside && n > 0;) {
        struct job_entry *e = LIST_ITEM(l, struct job_entry, link);
        l = l->next;
        put(c, e, false);
        n--;
    }
}

void job_core_hit(struct job_core *c, bool elsewhere)
{
    if (c->misses < JOB_MISSES_MAX) {
        c->misses = 0;
    }
    c->placed_row++;
    if (c->placed_row % 2 == 0 && c->placing_max < JOB_PLACING_MAX) {
        c->placing_max++;
    }
    if (elsewhere) {
        wake_away(c, 1); /* the next run may find capacity, too */
    }
}

void job_core_wake(struct job_core *c)
{
    c->misses = 0;
    if (c->first != NULL && c->first->phase == JOB_PH_WAITING) {
        if (!c->first->wait.in) {
            put(c, c->first, false);
        }
        pq_remove(&c->ready, &c->first->queue->ready); /* it is added again with a new sort key */
        job_core_wake_queue(c, c->first->queue);
    }
    LIST_EACH_SAFE (l, &c->resting) {
        job_core_wake_queue(c, LIST_ITEM(l, struct job_queue, rest));
    }
    wake_away(c, AWAY_BACK);
    bool more = !list_empty(&c->away) || !list_empty(&c->aside);
    c->wake_ms = more ? c->now_ms + JOB_NO_ROOM_MS : UINT64_MAX;
}

static void place(struct job_core *c, struct job_queue *q)
{
    struct job_entry *e = CONTAINER_OF(q->wait.root, struct job_entry, wait);
    struct run *r = job_core_unpack(c, e);

    job_core_unfold(e, r);
    if (q->pass > c->vtime) {
        c->vtime = q->pass;
    }
    q->pass += STRIDE / (1U + e->priority);
    job_core_amount_take(e, r);
    unwait(c, e, true);
    e->phase = JOB_PH_PLACING;
    q->active++;
    c->n_placing++;
    c->place_ms = c->now_ms;
    /* The queue's virtual time (`pass`) has changed, so it must be sorted into c->ready again. */
    pq_remove(&c->ready, &q->ready);
    job_core_ready(c, q);
    (void)job_core_fx(c, JOB_FX_PLACE, e, r);
}

/* Returns the number of placements that this node is still deciding. */
static size_t count_deciding(const struct job_core *c)
{
    return c->n_placing - c->n_offered;
}

static bool may_place(const struct job_core *c)
{
    return c->recovered && !c->suspended && (!c->draining || c->drain_forward) &&
           c->misses < JOB_MISSES_MAX && c->ready.root != NULL &&
           count_deciding(c) < JOB_PLACING_MAX;
}

/* May another placement begin now? Yes if fewer than placing_max are pending, or the last one is
 * slow. That limit drops to one after a NO_ROOM: with little or no free capacity, most parallel
 * placements would fail. */
static bool is_turn(const struct job_core *c)
{
    return count_deciding(c) < c->placing_max || c->now_ms >= c->place_ms + JOB_PLACE_SLOW_MS;
}

void job_core_dispatch(struct job_core *c)
{
    while (may_place(c) && is_turn(c)) {
        if (!job_core_has_room(c)) {
            c->more = true;
            return;
        }
        place(c, CONTAINER_OF(c->ready.root, struct job_queue, ready));
    }
}

uint64_t job_core_dispatch_ms(const struct job_core *c)
{
    return may_place(c) ? c->place_ms + JOB_PLACE_SLOW_MS : UINT64_MAX;
}

void job_core_track_image_wait(const struct job_entry *e, const struct run *attempt)
{
    struct job_queue *q = e->queue;

    if (attempt->reason == RUN_REASON_IMAGE) {
        q->awaited_image = e->image;
        (void)snprintf(
            q->image_detail, sizeof q->image_detail,
            "it waited longer than its queue_timeout; a node could not get its image: %.180s",
            attempt->detail);
    } else if (attempt->started_us != 0 && q->awaited_image == e->image) {
        q->image_detail[0] = '\0';
    }
}

const char *job_core_explain_deadline(const struct job_entry *e)
{
    if (e->queue->image_detail[0] != '\0' && e->queue->awaited_image == e->image) {
        return e->queue->image_detail;
    }
    return "it waited longer than its queue_timeout";
}
