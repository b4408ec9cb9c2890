/*
 * Jobs with limits: each attempt needs a permit, which the caller gets from agent/lease. The queue
 * does not know the limits. It requests permits for the job's first runs, and places the runs that
 * have one. An entry moves through these heaps:
 *
 *   line ── ASK ──> asked ── granted ──> wait ── its turn ──> active ── ENDED
 *    │ ^                                  ^                      │
 *    v │                                  └────── NO_ROOM ───────┘
 *   job_key.beside
 *
 * A run keeps its permit while it finds no capacity. Otherwise jobs without limits would take all
 * freed capacity while the run requests a new permit. Runs that wait for their key do not count
 * against the job's window, so a busy key does not block other keys.
 */
#include <string.h>

#include "agent/jobs/queue/job_core_internal.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"

enum {
    WINDOW = 64, /* the most runs of a job that have requested a permit and are not placed yet */
    /* the most runs with the same profile_key value that have a permit request pending */
    KEY_WINDOW = 4,
    /* After finding no capacity for this long, a job lets the other jobs of its quota go first. */
    YIELD_MS = 2000
};

static struct job_entry *first_of(const struct pq *heap)
{
    return CONTAINER_OF(heap->root, struct job_entry, wait);
}

/* ---- keys ---- */

static struct str key_of(const uint64_t *hash)
{
    return (struct str){ (const char *)hash, sizeof *hash };
}

uint64_t job_core_key(const struct job_core *c, const struct run *r)
{
    const uint64_t job = map_hash(c->cfg.k0, c->cfg.k1, r->job, strlen(r->job));

    return r->profile[0] != '\0' ? map_hash(job, c->cfg.k1, r->profile, strlen(r->profile)) | 1 : 0;
}

static struct job_key *key_find(const struct job_core *c, const struct job_entry *e)
{
    return e->key != 0 ? map_get(&c->keys, key_of(&e->key)) : NULL;
}

/* Finds or creates the job_key for the run's profile_key value. Returns NULL if the job has no
 * per-key limit or there are too many keys; the run then requests its permit like a run without
 * such a value. */
static struct job_key *key_get(struct job_core *c, const struct job_entry *e)
{
    struct job_key *k = key_find(c, e);

    if (k == NULL && e->key != 0 && (e->queue->limits & JOB_LIMITED_BY_KEY) != 0) {
        k = mem_zalloc(sizeof *k);
        k->hash = e->key;
        if (map_add(&c->keys, key_of(&k->hash), k) != 0) {
            k = mem_free(k);
        }
    }
    return k;
}

static struct pq *heap_of(const struct job_core *c, const struct job_entry *e)
{
    struct job_queue *q = e->queue;

    if (e->beside_key) {
        struct job_key *k = key_find(c, e);
        INSIST(k != NULL);
        return &k->beside;
    }
    if (e->permit == JOB_ASKED || (e->permit == JOB_GRANTED && e->phase == JOB_PH_STORING)) {
        return &q->asked;
    }
    return q->limits != 0 && e->permit != JOB_GRANTED ? &q->line : &q->wait;
}

/* Moves the next run that is held back in k->beside into its job's queue, and frees k if it is
 * unused. Call it when a run with k's profile_key value stops requesting a permit or waiting, so
 * that the held-back runs always have one run in the queue. */
static void key_next(struct job_core *c, struct job_key *k)
{
    if (k != NULL && k->beside.root != NULL) {
        struct job_entry *e = first_of(&k->beside);
        pq_remove(&k->beside, &e->wait);
        e->beside_key = false;
        pq_add(heap_of(c, e), &e->wait);
    }
    if (k != NULL && k->beside.root == NULL && k->asked == 0) {
        (void)map_remove(&c->keys, key_of(&k->hash));
        mem_free(k);
    }
}

/* ---- an entry's permit ---- */

static bool waits_for_key(uint8_t waits_for)
{
    return waits_for == RUN_WAITS_KEY_CONCURRENCY || waits_for == RUN_WAITS_KEY_RATE;
}

/* Removes the entry from its heap, and from the counts of requested permits. */
static void take_out(struct job_core *c, struct job_entry *e)
{
    if (e->wait.in) {
        pq_remove(heap_of(c, e), &e->wait);
    }
    e->beside_key = false;
    e->queue->window -= e->in_window;
    e->in_window = false;
    if (e->asked_by_key) {
        struct job_key *k = key_find(c, e);
        INSIST(k != NULL);
        k->asked--;
        e->asked_by_key = false;
    }
}

static void put_in(struct job_core *c, struct job_entry *e, struct job_key *k)
{
    struct job_queue *q = e->queue;

    e->in_window =
        e->permit == JOB_GRANTED || (e->permit == JOB_ASKED && !waits_for_key(e->waits_for));
    q->window += e->in_window;
    if (k != NULL && e->permit == JOB_ASKED) {
        k->asked++;
        e->asked_by_key = true;
    }
    pq_add(heap_of(c, e), &e->wait);
}

static struct job_effect *report(struct job_core *c, const struct job_entry *e,
                                 enum job_permit_op op)
{
    const bool needs_run = op != JOB_PERMIT_RETURN && op != JOB_PERMIT_ENDED;
    struct job_effect *fx =
        job_core_fx(c, JOB_FX_PERMIT, e, needs_run ? job_core_unpack(c, e) : NULL);

    fx->permit = op;
    return fx;
}

void job_core_permit_notify(struct job_core *c, struct job_entry *e, enum job_permit_op op)
{
    const bool is_over = op == JOB_PERMIT_RETURN || op == JOB_PERMIT_ENDED;

    if (is_over ? e->permit != JOB_NO_PERMIT || e->queue->limits != 0 : e->queue->limits != 0) {
        (void)report(c, e, op);
    }
    e->permit = is_over || e->queue->limits == 0 ? JOB_NO_PERMIT : JOB_GRANTED;
}

void job_core_permit_wait(struct job_core *c, struct job_entry *e)
{
    if (e->wait.in) { /* the entry requested its permit while it was being stored */
        pq_remove(&e->queue->asked, &e->wait);
        pq_add(heap_of(c, e), &e->wait);
        return;
    }
    if (e->permit == JOB_GRANTED && (c->suspended || e->queue->paused || e->queue->limits == 0)) {
        job_core_permit_notify(c, e, JOB_PERMIT_RETURN);
    }
    put_in(c, e, NULL);
}

void job_core_permit_unwait(struct job_core *c, struct job_entry *e, bool keeps)
{
    take_out(c, e);
    key_next(c, key_find(c, e));
    if (!keeps && e->permit != JOB_NO_PERMIT) {
        job_core_permit_notify(c, e, JOB_PERMIT_RETURN);
    }
}

/* ---- requesting permits ---- */

/* May the entry request a permit now? A job may have WINDOW requests and unused permits, or one
 * while it yields to other jobs. A run that ranks before an earlier requester may exceed that, so
 * that the order holds. */
static bool is_in_window(const struct job_core *c, const struct job_queue *q,
                         const struct job_entry *e)
{
    return !c->suspended && !q->paused &&
           (q->window < (q->yielded ? 1U : WINDOW) || e->wait.key < q->last_rank);
}

static void ask(struct job_core *c, struct job_entry *e, struct job_key *k)
{
    struct job_queue *q = e->queue;

    if (q->window == 0 || e->wait.key > q->last_rank) {
        q->last_rank = e->wait.key;
    }
    if (k != NULL && e->wait.key > k->last_rank) {
        k->last_rank = e->wait.key;
    }
    list_remove(&e->link); /* the new request replaces a pending return of the old permit */
    e->permit = JOB_ASKED;
    e->waits_for = RUN_WAITS_COORDINATOR;
    put_in(c, e, k);
    struct job_effect *fx = report(c, e, JOB_PERMIT_ASK);
    fx->rank = e->wait.key;
    fx->yields = q->yields;
    q->yields = false;
}

static bool is_key_full(const struct job_key *k, const struct job_entry *e)
{
    return k != NULL && k->asked >= KEY_WINDOW && e->wait.key >= k->last_rank;
}

void job_core_permit_early(struct job_core *c, struct job_entry *e)
{
    const struct job_queue *q = e->queue;

    if (q->limits != 0 && c->recovered && q->line.root == NULL && is_in_window(c, q, e) &&
        !is_key_full(key_find(c, e), e)) {
        ask(c, e, key_get(c, e));
    }
}

void job_core_permit_tick(struct job_core *c, struct job_queue *q)
{
    if (q->line.root != NULL && list_empty(&q->asking) && is_in_window(c, q, first_of(&q->line))) {
        list_push_back(&c->asking, &q->asking);
    }
}

static void ask_first(struct job_core *c, struct job_queue *q)
{
    struct job_entry *e = first_of(&q->line);
    struct job_key *k = key_get(c, e);

    pq_remove(&q->line, &e->wait);
    if (is_key_full(k, e)) {
        CODE_PROBE(queue_key_window_full);
        e->beside_key = true;
        pq_add(&k->beside, &e->wait);
    } else {
        ask(c, e, k);
    }
}

void job_core_permit_ask(struct job_core *c)
{
    while (!list_empty(&c->returning) || !list_empty(&c->asking)) {
        if (!job_core_has_room(c)) {
            c->more = true;
            return;
        }
        if (!list_empty(&c->returning)) {
            struct job_entry *e = LIST_ITEM(c->returning.next, struct job_entry, link);
            list_remove(&e->link);
            job_core_permit_notify(c, e, JOB_PERMIT_RETURN);
            continue;
        }
        struct job_queue *q = LIST_ITEM(c->asking.next, struct job_queue, asking);
        if (q->line.root != NULL && is_in_window(c, q, first_of(&q->line))) {
            ask_first(c, q);
        } else {
            list_remove(&q->asking);
        }
    }
}

void job_core_permit_answered(struct job_core *c, const struct job_event *ev)
{
    struct job_entry *e = job_core_find(c, &ev->id);

    if (e == NULL || e->attempt != ev->attempt || e->permit != JOB_ASKED) {
        return;
    }
    struct job_queue *q = e->queue;
    struct job_key *k = e->asked_by_key ? key_find(c, e) : NULL;
    const bool granted = ev->waits_for == RUN_WAITS_NOTHING;

    take_out(c, e);
    e->permit = granted ? JOB_GRANTED : JOB_ASKED;
    job_core_demand_permit(e);
    e->waits_for = (uint8_t)(granted ? RUN_WAITS_ROOM : ev->waits_for);
    if (k != NULL) {
        k->waits_for = e->waits_for;
    }
    if (!waits_for_key(e->waits_for) && e->waits_for != RUN_WAITS_LEASE &&
        e->waits_for != RUN_WAITS_OVERLAP) {
        q->waits_for = e->waits_for;
    }
    if (granted && q->wait.root == NULL) {
        q->moved_ms = c->now_ms;
    }
    put_in(c, e, k);
    if (granted) {
        key_next(c, k);
        pq_remove(&c->ready, &q->ready); /* the queue's first run may have changed */
    }
    job_core_ready(c, q);
}

/* ---- giving permits back ---- */

static void return_all(struct job_core *c, struct job_queue *q, struct pq *heap)
{
    while (heap->root != NULL) {
        struct job_entry *e = first_of(heap);
        take_out(c, e);
        e->permit = JOB_RETURNING;
        job_core_demand_permit(e);
        list_remove(&e->link);
        list_push_back(&c->returning, &e->link);
        if (e->phase == JOB_PH_WAITING) {
            pq_add(&q->line, &e->wait);
        }
        key_next(c, key_find(c, e));
    }
}

void job_core_permit_reset(struct job_core *c, struct job_queue *q, unsigned limits)
{
    if (q->limits != 0) {
        return_all(c, q, &q->asked);
        return_all(c, q, &q->wait);
    }
    pq_move_all(limits != 0 ? &q->line : &q->wait, limits != 0 ? &q->wait : &q->line);
    q->limits = (uint8_t)limits;
    q->waits_for = RUN_WAITS_COORDINATOR;
    list_remove(&q->in_quota);
    if ((limits & JOB_LIMITED_BY_QUOTA) != 0) {
        list_push_back(&c->in_quota, &q->in_quota);
    }
    pq_remove(&c->ready, &q->ready);
    job_core_ready(c, q);
}

void job_core_permit_missed(struct job_core *c, struct job_queue *q)
{
    if ((q->limits & JOB_LIMITED_BY_QUOTA) != 0 && q->wait.root != NULL &&
        c->now_ms >= q->moved_ms + YIELD_MS) {
        CODE_PROBE(queue_yields_quota);
        q->yielded = q->yields = true;
        job_core_permit_reset(c, q, q->limits);
    }
}

/* ---- what a run waits for, as shown to users ---- */

enum run_waits job_core_waits_for(const struct job_core *c, struct ulid id)
{
    const struct job_entry *e = job_core_find(c, &id);

    if (e == NULL || e->phase < JOB_PH_WAITING || e->phase > JOB_PH_PLACING) {
        return RUN_WAITS_NOTHING;
    }
    const struct job_queue *q = e->queue;
    if (e->phase != JOB_PH_PLACING && q->paused) {
        return RUN_WAITS_PAUSE;
    }
    if (e->phase == JOB_PH_DELAYED) {
        const bool is_held = e->waits_for == RUN_WAITS_PAUSE || e->waits_for == RUN_WAITS_OVERLAP ||
                             e->waits_for == RUN_WAITS_NODE;
        return is_held ? (enum run_waits)e->waits_for : RUN_WAITS_DELAY;
    }
    if (e->phase == JOB_PH_PLACING || e->permit == JOB_ASKED) {
        return (enum run_waits)e->waits_for;
    }
    /* A run that is behind other runs reports the reason for which they wait. */
    const struct job_key *k = key_find(c, e);
    if (e->beside_key && waits_for_key(k->waits_for)) {
        return (enum run_waits)k->waits_for;
    }
    if (q->limits != 0 && e->permit != JOB_GRANTED && q->waits_for != RUN_WAITS_ROOM) {
        return (enum run_waits)q->waits_for;
    }
    const struct job_entry *first =
        q->name[0] != '\0' && q->wait.root != NULL ? first_of(&q->wait) : e;
    return first->waits_for == RUN_WAITS_NODE ? RUN_WAITS_NODE : RUN_WAITS_ROOM;
}
