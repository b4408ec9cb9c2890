#include "agent/triggers/plan.h"

#include <errno.h>
#include <stdio.h>

#include "common/heap.h"
#include "common/insist.h"
#include "common/list.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/rendezvous.h"

/* One schedule. */
struct entry {
    struct heap_node due; /* ordered by the time of the next check, from key_of() */
    struct plan_job *job;
    const struct trigger_zone *zone;
    const struct trigger_schedule *s; /* points into job->set */
    uint64_t hash;      /* hash of (job, schedule): picks the firing node and the jitter */
    int64_t last_us;    /* last time fired or skipped; at first, when the job was applied */
    int64_t planned_us; /* the next time; INT64_MAX: none */
    uint64_t count;     /* firings so far */
    uint64_t missed;
    uint16_t tries; /* failed tries for planned_us */
    bool asked;     /* FIRE was emitted, and FIRED has not arrived yet */
};

struct plan_job {
    struct list link;                /* in trigger_plan.all */
    char name[TRIGGER_NAME_MAX + 1]; /* the map's key */
    int64_t anchor_us;
    struct trigger_set *set; /* holds a reference */
    size_t n;
    struct entry entries[];
};

struct trigger_plan {
    struct trigger_plan_config cfg;
    struct map jobs;
    struct list all;
    struct heap heap;
    size_t len;
    uint32_t *members;
    size_t members_len;
    int64_t latest_us;  /* the latest time of any event since the clock was last set back */
    uint64_t waited_ms; /* of the current event */
};

/* Maps a time to a heap key of the same order. Times can be negative, but heap keys are unsigned.
 */
static uint64_t key_of(int64_t us)
{
    return (uint64_t)us ^ UINT64_C(1) << 63;
}

static int64_t time_of(uint64_t key)
{
    return (int64_t)(key ^ UINT64_C(1) << 63);
}

static int64_t add_us(int64_t t, uint64_t ms)
{
    int64_t r;

    return __builtin_add_overflow(t, (int64_t)(ms * 1000), &r) ? INT64_MAX : r;
}

int trigger_plan_new(const struct trigger_plan_config *cfg, struct trigger_plan **ret)
{
    struct trigger_plan *p = mem_zalloc(sizeof *p);

    if (p == NULL) {
        return -ENOMEM;
    }
    p->cfg = *cfg;
    map_init(&p->jobs, cfg->max, cfg->k0, cfg->k1);
    /* Leave extra capacity: a job's new schedules are added before its old ones are removed. */
    heap_init(&p->heap, cfg->max + TRIGGER_PER_JOB_MAX);
    list_init(&p->all);
    *ret = p;
    return 0;
}

static void job_free(struct trigger_plan *p, struct plan_job *j)
{
    for (size_t i = 0; i < j->n; i++) {
        heap_remove(&p->heap, &j->entries[i].due);
    }
    trigger_set_unref(j->set);
    mem_free(j);
}

static void job_drop(struct trigger_plan *p, struct plan_job *j)
{
    p->len -= j->n;
    (void)map_remove(&p->jobs, str_of(j->name));
    list_remove(&j->link);
    job_free(p, j);
}

struct trigger_plan *trigger_plan_free(struct trigger_plan *p)
{
    if (p == NULL) {
        return NULL;
    }
    LIST_EACH_SAFE (l, &p->all) {
        job_drop(p, LIST_ITEM(l, struct plan_job, link));
    }
    map_release(&p->jobs);
    heap_release(&p->heap);
    mem_free(p->members);
    return mem_free(p);
}

/* ---- times ---- */

bool trigger_schedule_next(const struct trigger_schedule *s, const struct trigger_zone *z,
                           int64_t anchor_us, int64_t after_us, int64_t *ret_us)
{
    int64_t next_s;
    int64_t anchor = s->start_us != 0 ? s->start_us : anchor_us;

    /* start_at itself may be a firing time. */
    if (s->start_us != 0 && after_us < s->start_us) {
        after_us = s->start_us - 1;
    }
    int64_t after_s = after_us / 1000000 - (after_us % 1000000 < 0 ? 1 : 0);
    int64_t anchor_s = anchor / 1000000;
    if (s->start_us == 0 && s->cron.kind == TRIGGER_CRON_EVERY && after_s < anchor_s) {
        /* The time from which @every counts is in the future, set by a clock that was ahead. Move
         * it back by whole intervals instead of waiting for it. */
        anchor_s -= ((anchor_s - after_s - 1) / s->cron.every_s + 1) * s->cron.every_s;
    }
    if (!trigger_cron_next(&s->cron, z, anchor_s, after_s, &next_s)) {
        return false;
    }
    *ret_us = next_s * 1000000;
    return s->end_us == 0 || *ret_us <= s->end_us;
}

static uint64_t jitter_us(const struct entry *e, int64_t planned_us)
{
    uint64_t span = (uint64_t)e->s->jitter_ms * 1000 + 1;

    return map_hash(e->hash, 0x6a6974746572, &planned_us, sizeof planned_us) % span;
}

/* Returns the time at which a firing is due: its planned time plus jitter. */
static int64_t due_us(const struct entry *e, int64_t planned_us)
{
    return planned_us + (int64_t)jitter_us(e, planned_us);
}

/* Is it too late now for the firing planned at that time? */
static bool too_late(const struct entry *e, int64_t planned_us, int64_t now_us)
{
    uint64_t late_ms = e->s->deadline_ms != 0 ? e->s->deadline_ms : TRIGGER_PLAN_LATE_MS;

    return now_us > add_us(due_us(e, planned_us), late_ms);
}

/* Returns the time by which the entry's lateness is judged. */
static int64_t subtract_wait(const struct trigger_plan *p, const struct entry *e, int64_t now_us)
{
    return e->s->deadline_ms != 0 ? now_us : now_us - (int64_t)p->waited_ms * 1000;
}

/* Sets the time at which the entry is checked next; INT64_MAX: never. */
static void look_at(struct trigger_plan *p, struct entry *e, int64_t at_us)
{
    if (at_us == INT64_MAX) {
        heap_remove(&p->heap, &e->due);
    } else if (e->due.index != SIZE_MAX) {
        heap_update(&p->heap, &e->due, key_of(at_us));
    } else {
        /* Cannot fail: job_new() has grown the heap. */
        INSIST(heap_push(&p->heap, &e->due, key_of(at_us)) == 0);
    }
}

/* Plans the schedule's first time after its last firing. */
static void plan_next(struct trigger_plan *p, struct entry *e)
{
    int64_t next;

    e->planned_us = INT64_MAX;
    e->tries = 0;
    if (!e->s->common.paused && (e->s->times == 0 || e->count < e->s->times) &&
        trigger_schedule_next(e->s, e->zone, e->job->anchor_us, e->last_us, &next)) {
        e->planned_us = next;
    }
    look_at(p, e, e->planned_us == INT64_MAX ? INT64_MAX : due_us(e, e->planned_us));
}

/* Returns last_us, or now_us if last_us is so far in the future that it came from a wrong clock. */
static int64_t sane_last(int64_t last_us, int64_t now_us)
{
    return last_us > add_us(now_us, TRIGGER_PLAN_AHEAD_MS) ? now_us : last_us;
}

/* Replans after the clock was set back by more than TRIGGER_PLAN_AHEAD_MS. */
static void clock_back(struct trigger_plan *p, int64_t now_us)
{
    LIST_EACH (l, &p->all) {
        struct plan_job *j = LIST_ITEM(l, struct plan_job, link);
        for (size_t i = 0; i < j->n; i++) {
            struct entry *e = &j->entries[i];
            int64_t last_us = sane_last(e->last_us, now_us);
            e->asked = e->asked && last_us == e->last_us;
            e->last_us = last_us;
            plan_next(p, e);
        }
    }
}

/* ---- effects ---- */

static struct trigger_plan_effect *effect(struct trigger_plan_effects *fx, const struct entry *e,
                                          enum trigger_plan_effect_type type)
{
    INSIST(fx->n < TRIGGER_PLAN_EFFECTS_MAX);
    struct trigger_plan_effect *f = &fx->v[fx->n++];
    *f = (struct trigger_plan_effect){
        .type = type,
        .job = e->job->name,
        .schedule = e->s->common.name,
        .planned_us = e->planned_us,
        .count = e->count,
        .missed = e->missed,
        .tries = e->tries,
    };
    return f;
}

/* Skips the n firings up to and including `until`, records them as missed, and plans the next one.
 */
static void give_up(struct trigger_plan *p, struct entry *e, int64_t until, uint64_t n,
                    enum trigger_plan_reason reason, struct trigger_plan_effects *fx)
{
    e->missed += n;
    e->last_us = until;
    struct trigger_plan_effect *f = effect(fx, e, TRIGGER_PLAN_FX_MISSED);
    f->reason = reason;
    f->missed = n;
    f = effect(fx, e, TRIGGER_PLAN_FX_RECORD);
    f->planned_us = until;
    plan_next(p, e);
}

/* ---- missed firings ---- */

/* Returns the schedule's latest time at or before `until`. The caller ensures that there is one
 * after the last firing. */
static int64_t last_before(const struct entry *e, int64_t until)
{
    int64_t best = e->planned_us;
    int64_t next;

    /* Search growing windows back from `until`, to avoid walking a year of firings one second
     * apart. */
    for (int64_t back = 120 * INT64_C(1000000); best == e->planned_us; back *= 4) {
        int64_t from = until - back > e->last_us ? until - back : e->last_us;
        int64_t t = from;
        for (unsigned i = 0;
             i < 1000 && trigger_schedule_next(e->s, e->zone, e->job->anchor_us, t, &next) &&
             next <= until;
             i++) {
            best = next;
            t = next;
        }
        if (from == e->last_us) {
            break;
        }
    }
    return best;
}

/* Counts the schedule's times from planned_us up to `until`, to TRIGGER_PLAN_MISSED_COUNT_MAX at
 * most. */
static uint64_t count_until(const struct entry *e, int64_t until)
{
    uint64_t n = 0;
    int64_t t = e->planned_us - 1;

    while (n < TRIGGER_PLAN_MISSED_COUNT_MAX &&
           trigger_schedule_next(e->s, e->zone, e->job->anchor_us, t, &t) && t <= until) {
        n++;
    }
    return n;
}

/* Handles a planned time that is past its deadline: skips the firings that catch_up does not make
 * up for. Returns true if the time that is now planned should be fired. */
static bool catch_up(struct trigger_plan *p, struct entry *e, int64_t now,
                     struct trigger_plan_effects *fx)
{
    uint64_t missed = count_until(e, now);
    int64_t last = last_before(e, now);

    if (e->s->catch_up == TRIGGER_CATCH_UP_ALL && missed <= TRIGGER_CATCH_UP_MAX) {
        return true;
    }
    if (!too_late(e, last, now) || e->s->catch_up != TRIGGER_CATCH_UP_NONE) {
        /* Fire only the latest time, which is within its deadline or is made up for. Skip the
         * earlier ones. */
        if (missed > 1) {
            give_up(p, e, last - 1, missed - 1, TRIGGER_PLAN_LATE, fx);
        }
        return e->planned_us <= now;
    }
    give_up(p, e, last, missed, TRIGGER_PLAN_LATE, fx);
    return false;
}

/* ---- firing ---- */

static bool ours(const struct trigger_plan *p, const struct entry *e)
{
    uint32_t first;

    return p->members_len == 0 ||
           (rendezvous_pick(e->hash, p->members, p->members_len, &first, 1) == 1 &&
            first == p->cfg.node);
}

static void consider(struct trigger_plan *p, struct entry *e, int64_t now,
                     struct trigger_plan_effects *fx)
{
    if (e->asked || !ours(p, e)) {
        look_at(p, e, add_us(now, TRIGGER_PLAN_RECHECK_MS));
        return;
    }
    const int64_t judged_us = subtract_wait(p, e, now);
    if (too_late(e, e->planned_us, judged_us) && !catch_up(p, e, judged_us, fx)) {
        return;
    }
    (void)effect(fx, e, TRIGGER_PLAN_FX_FIRE);
    e->asked = true;
    look_at(p, e, add_us(now, TRIGGER_PLAN_RECHECK_MS));
}

/* Fires or rechecks the schedules that are due, as long as fx has space; one schedule causes up to
 * three effects. */
static void tick(struct trigger_plan *p, int64_t now, struct trigger_plan_effects *fx)
{
    struct heap_node *n;

    if (add_us(now, TRIGGER_PLAN_AHEAD_MS) < p->latest_us) {
        p->latest_us = now;
        clock_back(p, now);
    }
    while (fx->n + 3 <= TRIGGER_PLAN_EFFECTS_MAX && (n = heap_min(&p->heap)) != NULL &&
           time_of(n->key) <= now) {
        consider(p, CONTAINER_OF(n, struct entry, due), now, fx);
    }
}

static struct entry *find(const struct trigger_plan *p, struct str job, struct str schedule)
{
    struct plan_job *j = map_get(&p->jobs, job);

    for (size_t i = 0; j != NULL && i < j->n; i++) {
        if (str_eqs(schedule, j->entries[i].s->common.name)) {
            return &j->entries[i];
        }
    }
    return NULL;
}

static void fired(struct trigger_plan *p, struct entry *e, const struct trigger_plan_event *ev,
                  struct trigger_plan_effects *fx)
{
    if (!e->asked || e->planned_us != ev->planned_us) {
        return; /* stale result: a new revision, or another node's firing, came in between */
    }
    e->asked = false;
    if (ev->status == 0) {
        e->count++;
        e->last_us = e->planned_us;
        (void)effect(fx, e, TRIGGER_PLAN_FX_RECORD);
        plan_next(p, e);
    } else if (ev->status == -EBUSY) {
        give_up(p, e, e->planned_us, 1, TRIGGER_PLAN_OVERLAP, fx);
    } else if (too_late(e, e->planned_us, subtract_wait(p, e, ev->now_us))) {
        give_up(p, e, e->planned_us, 1, TRIGGER_PLAN_FAILED, fx);
    } else {
        e->tries = e->tries < UINT16_MAX ? (uint16_t)(e->tries + 1) : UINT16_MAX;
        look_at(p, e,
                add_us(ev->now_us, e->tries < TRIGGER_PLAN_SLOW_TRIES ? TRIGGER_PLAN_RETRY_MS
                                                                      : TRIGGER_PLAN_SLOW_MS));
    }
}

static void last_heard(struct trigger_plan *p, struct entry *e, const struct trigger_plan_event *ev)
{
    e->count = ev->count > e->count ? ev->count : e->count;
    e->missed = ev->missed > e->missed ? ev->missed : e->missed;
    int64_t last_us = sane_last(ev->planned_us, ev->now_us);
    if (last_us == ev->planned_us && last_us > e->last_us) {
        e->last_us = last_us;
    }
    if (!e->asked || e->planned_us <= e->last_us) {
        e->asked = false;
        plan_next(p, e);
    }
}

/* ---- jobs and members ---- */

static void entry_init(struct entry *e, struct plan_job *j, size_t i,
                       const struct trigger_plan_event *ev)
{
    heap_node_init(&e->due);
    e->s = &j->set->schedules[i];
    e->job = j;
    e->zone = ev->zones[i];
    e->hash = trigger_hash(str_of(j->name), str_of(e->s->common.name));
    e->last_us = j->anchor_us;
    if (ev->since_us != NULL && ev->since_us[i] > e->last_us) {
        e->last_us = ev->since_us[i];
    }
    e->last_us = sane_last(e->last_us, ev->now_us);
    e->planned_us = INT64_MAX;
}

/* Carries a schedule's counters and last firing over to the schedule of the same name in the job's
 * new revision. */
static void entry_inherit(struct entry *e, const struct entry *old)
{
    e->count = old->count;
    e->missed = old->missed;
    if (old->last_us > e->last_us) {
        e->last_us = old->last_us;
    }
}

/* Creates a job and its entries, without planning them. Returns 0 or -ENOMEM. */
static int job_new(struct trigger_plan *p, const struct trigger_plan_event *ev,
                   struct plan_job **ret)
{
    size_t n = ev->set->schedules_len;
    struct plan_job *j = mem_zalloc(sizeof *j + n * sizeof j->entries[0]);
    int rc = j == NULL ? -ENOMEM : str_copy(j->name, sizeof j->name, ev->job);

    if (rc != 0) {
        mem_free(j);
        return rc;
    }
    j->set = trigger_set_ref(ev->set);
    j->anchor_us = ev->anchor_us;
    list_init(&j->link);
    for (size_t i = 0; rc == 0 && i < n; i++) {
        entry_init(&j->entries[i], j, i, ev);
        j->n = i + 1;
        const struct entry *before = find(p, ev->job, str_of(j->entries[i].s->common.name));
        if (before != NULL) {
            entry_inherit(&j->entries[i], before);
        }
        /* Allocate the heap slot now, so that planning cannot fail later. */
        rc = heap_push(&p->heap, &j->entries[i].due, UINT64_MAX);
    }
    if (rc != 0) {
        job_free(p, j);
        return rc;
    }
    *ret = j;
    return 0;
}

static int job_put(struct trigger_plan *p, const struct trigger_plan_event *ev)
{
    struct plan_job *old = map_get(&p->jobs, ev->job);
    size_t others = p->len - (old != NULL ? old->n : 0);
    size_t n = ev->set != NULL ? ev->set->schedules_len : 0;
    struct plan_job *j = NULL;
    int rc = others + n > p->cfg.max ? -ENOBUFS : 0;

    if (rc == 0 && n != 0) {
        rc = job_new(p, ev, &j);
    }
    if (rc == 0 && old != NULL) {
        job_drop(p, old);
    }
    if (rc == 0 && j != NULL) {
        rc = map_add(&p->jobs, str_of(j->name), j);
    }
    if (rc != 0 && j != NULL) {
        job_free(p, j);
    }
    if (rc != 0 || j == NULL) {
        return rc;
    }
    list_push_back(&p->all, &j->link);
    p->len += j->n;
    for (size_t i = 0; i < j->n; i++) {
        plan_next(p, &j->entries[i]);
    }
    return 0;
}

static int members_set(struct trigger_plan *p, const struct trigger_plan_event *ev)
{
    if (ev->members_len > p->cfg.members_max) {
        return -ENOBUFS;
    }
    uint32_t *copy = mem_calloc(ev->members_len + 1, sizeof *copy);
    if (copy == NULL) {
        return -ENOMEM;
    }
    memcpy(copy, ev->members, ev->members_len * sizeof *copy);
    mem_free(p->members);
    p->members = copy;
    p->members_len = ev->members_len;
    return 0;
}

int trigger_plan_step(struct trigger_plan *p, const struct trigger_plan_event *ev,
                      struct trigger_plan_effects *fx)
{
    struct entry *e = NULL;

    fx->n = 0;
    p->waited_ms =
        ev->waited_ms < TRIGGER_PLAN_WAITED_MAX_MS ? ev->waited_ms : TRIGGER_PLAN_WAITED_MAX_MS;
    p->latest_us = ev->now_us > p->latest_us ? ev->now_us : p->latest_us;
    if (ev->type == TRIGGER_PLAN_LAST || ev->type == TRIGGER_PLAN_FIRED) {
        e = find(p, ev->job, ev->schedule);
        if (e == NULL) {
            return 0;
        }
    }
    switch (ev->type) {
    case TRIGGER_PLAN_JOB:
        return job_put(p, ev);
    case TRIGGER_PLAN_LAST:
        last_heard(p, e, ev);
        return 0;
    case TRIGGER_PLAN_FIRED:
        fired(p, e, ev, fx);
        return 0;
    case TRIGGER_PLAN_MEMBERS:
        return members_set(p, ev);
    case TRIGGER_PLAN_TICK:
        tick(p, ev->now_us, fx);
        return 0;
    }
    INSIST(false); /* the switch covers every event type */
    return 0;
}

int64_t trigger_plan_deadline_us(const struct trigger_plan *p)
{
    const struct heap_node *n = heap_min(&p->heap);

    return n == NULL ? INT64_MAX : time_of(n->key);
}

int64_t trigger_plan_next_us(const struct trigger_plan *p, struct str job, struct str schedule)
{
    const struct entry *e = find(p, job, schedule);

    return e == NULL || e->planned_us == INT64_MAX ? 0 : e->planned_us;
}

uint64_t trigger_plan_left(const struct trigger_plan *p, struct str job, struct str schedule)
{
    const struct entry *e = find(p, job, schedule);

    return e == NULL || e->s->times == 0 ? UINT64_MAX
           : e->count < e->s->times      ? e->s->times - e->count
                                         : 0;
}

size_t trigger_plan_len(const struct trigger_plan *p)
{
    return p->len;
}

char *trigger_firing_key(struct str job, struct str schedule, int64_t planned_us,
                         char dst[TRIGGER_FIRING_KEY_CAP])
{
    (void)snprintf(dst, TRIGGER_FIRING_KEY_CAP, "schedule:%.*s:%.*s:%lld", STR_ARG(job),
                   STR_ARG(schedule), (long long)planned_us);
    return dst;
}
