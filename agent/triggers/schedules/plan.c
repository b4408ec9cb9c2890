#include "agent/triggers/plan.h"

#include <errno.h>
#include <stdckdint.h>
#include <stdio.h>

#include "common/heap.h"
#include "common/insist.h"
#include "common/list.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/rendezvous.h"

/* One schedule. */
struct entry {
    struct heap_node due; /* ordered by the time of the next check, from time_to_heap_key() */
    struct plan_job *job;
    const struct trigger_zone *zone;
    const struct trigger_schedule *s; /* points into job->set */
    uint64_t hash;      /* hash of (job, schedule): picks the firing node and the jitter */
    int64_t planned_us; /* the next time; INT64_MAX: none */
    int64_t since_us, resumed_us; /* the schedule's, unless they came from a wrong clock */
    struct trigger_tally tally;
    /* So many times up to skipped_us were skipped. The next firing adds them to tally.paused. */
    uint64_t skipped;
    int64_t skipped_us;
    int64_t backlog_us; /* see struct trigger_firing */
    int64_t failed_us;  /* when the last run that could not start was accepted */
    unsigned failures;  /* such runs in a row */
    bool is_firing;     /* between take_due and finish */
};

struct plan_job {
    struct list link;                /* in trigger_plan.all */
    char name[TRIGGER_NAME_MAX + 1]; /* the map's key */
    struct trigger_set *set;         /* holds a reference */
    size_t n;
    struct entry entries[];
};

struct trigger_plan {
    struct trigger_plan_config cfg;
    struct map jobs;
    struct list all;
    struct heap heap;
    size_t len;
    int64_t now_us;
    int64_t latest_us; /* the latest now_us since the clock was last set back */
    uint64_t waited_ms;
    size_t members_len;
    uint32_t members[];
};

/* Maps a time to a heap key of the same order. Times can be negative, but heap keys are unsigned.
 */
static uint64_t time_to_heap_key(int64_t us)
{
    return (uint64_t)us ^ UINT64_C(1) << 63;
}

static int64_t heap_key_to_time(uint64_t key)
{
    return (int64_t)(key ^ UINT64_C(1) << 63);
}

static int64_t add_ms_saturating(int64_t t, uint64_t ms)
{
    int64_t r;

    return ckd_add(&r, t, (int64_t)(ms * 1000)) ? INT64_MAX : r;
}

struct trigger_plan *trigger_plan_new(const struct trigger_plan_config *cfg)
{
    struct trigger_plan *p = mem_zalloc(sizeof *p + cfg->members_max * sizeof p->members[0]);

    p->cfg = *cfg;
    map_init(&p->jobs, cfg->max, cfg->k0, cfg->k1);
    heap_init(&p->heap, cfg->max);
    list_init(&p->all);
    return p;
}

static void remove_job_from_plan(struct trigger_plan *p, struct plan_job *j)
{
    p->len -= j->n;
    (void)map_remove(&p->jobs, str_of(j->name));
    list_remove(&j->link);
    for (size_t i = 0; i < j->n; i++) {
        heap_remove(&p->heap, &j->entries[i].due);
    }
    trigger_set_unref(j->set);
    mem_free(j);
}

struct trigger_plan *trigger_plan_free(struct trigger_plan *p)
{
    if (p == NULL) {
        return NULL;
    }
    LIST_EACH_SAFE (l, &p->all) {
        remove_job_from_plan(p, LIST_ITEM(l, struct plan_job, link));
    }
    map_release(&p->jobs);
    heap_release(&p->heap);
    return mem_free(p);
}

/* ---- times ---- */

static uint64_t compute_jitter_us(const struct entry *e, int64_t planned_us)
{
    uint64_t span = (uint64_t)e->s->jitter_ms * 1000 + 1;

    return map_hash(e->hash, 0x6a6974746572, &planned_us, sizeof planned_us) % span;
}

/* Returns the time at which a firing is due: its planned time plus jitter. */
static int64_t compute_due_us(const struct entry *e, int64_t planned_us)
{
    return planned_us + (int64_t)compute_jitter_us(e, planned_us);
}

/* Is it too late now for the firing planned at that time? */
static bool is_too_late_to_fire(const struct entry *e, int64_t planned_us, int64_t now_us)
{
    uint64_t late_ms = e->s->deadline_ms != 0 ? e->s->deadline_ms : TRIGGER_PLAN_LATE_MS;

    return now_us > add_ms_saturating(compute_due_us(e, planned_us), late_ms);
}

/* Sets the time at which the entry is checked next; INT64_MAX: never. */
static void set_next_check_time(struct trigger_plan *p, struct entry *e, int64_t at_us)
{
    if (at_us == INT64_MAX) {
        heap_remove(&p->heap, &e->due);
    } else if (e->due.index != SIZE_MAX) {
        heap_update(&p->heap, &e->due, time_to_heap_key(at_us));
    } else {
        INSIST(heap_push(&p->heap, &e->due, time_to_heap_key(at_us)) == 0);
    }
}

static int64_t pick_later_time(int64_t a_us, int64_t b_us)
{
    return a_us > b_us ? a_us : b_us;
}

static bool has_reached_firing_limit(const struct entry *e)
{
    return e->s->times != 0 && e->tally.fired >= e->s->times;
}

/* Plans the schedule's first time that is neither counted nor skipped. */
static void plan_next_firing(struct trigger_plan *p, struct entry *e)
{
    const int64_t after_us =
        pick_later_time(e->tally.last_us, pick_later_time(e->since_us, e->resumed_us));
    int64_t next;

    e->planned_us = INT64_MAX;
    if (!e->s->common.paused && !has_reached_firing_limit(e) &&
        trigger_find_next_occurrence(e->s, e->zone, after_us, &next)) {
        e->planned_us = next;
    }
    set_next_check_time(
        p, e,
        e->planned_us == INT64_MAX || e->is_firing ? INT64_MAX : compute_due_us(e, e->planned_us));
}

/* Is the time so far in the future that it came from a wrong clock? */
static bool is_too_far_in_future(const struct trigger_plan *p, int64_t at_us)
{
    return at_us > add_ms_saturating(p->now_us, TRIGGER_PLAN_AHEAD_MS);
}

static void clamp_future_timestamps(struct trigger_plan *p, struct entry *e)
{
    int64_t *const times[] = { &e->tally.last_us, &e->since_us,   &e->resumed_us,
                               &e->skipped_us,    &e->backlog_us, &e->failed_us };

    for (size_t i = 0; i < ARRAY_LEN(times); i++) {
        *times[i] = is_too_far_in_future(p, *times[i]) ? p->now_us : *times[i];
    }
    plan_next_firing(p, e);
}

void trigger_plan_set_time(struct trigger_plan *p, int64_t now_us, uint64_t waited_ms)
{
    p->now_us = now_us;
    p->waited_ms = waited_ms < TRIGGER_PLAN_WAITED_MAX_MS ? waited_ms : TRIGGER_PLAN_WAITED_MAX_MS;
    if (p->latest_us <= add_ms_saturating(now_us, TRIGGER_PLAN_RECHECK_MS)) {
        p->latest_us = pick_later_time(p->latest_us, now_us);
        return;
    }
    /* The time has stepped back, so the next check of a due schedule may now be far away. */
    p->latest_us = now_us;
    LIST_EACH (l, &p->all) {
        struct plan_job *j = LIST_ITEM(l, struct plan_job, link);
        for (size_t i = 0; i < j->n; i++) {
            clamp_future_timestamps(p, &j->entries[i]);
        }
    }
}

/* Adds the times up to until_us that are not counted yet to e->skipped. */
static void count_skipped_firings(struct entry *e, int64_t until_us)
{
    const int64_t after_us =
        pick_later_time(e->tally.last_us, pick_later_time(e->since_us, e->skipped_us));

    if (until_us > after_us && !has_reached_firing_limit(e)) {
        e->skipped += trigger_count_occurrences(e->s, e->zone, after_us, until_us);
        e->skipped_us = until_us;
    }
}

static uint64_t sum_firing_counts(const struct trigger_tally *t)
{
    return t->fired + t->missed + t->overlapped + t->paused;
}

/* Counts the times that edits have skipped, and that are not in the tally yet. */
static uint64_t count_firings_skipped_by_edits(const struct trigger_tally *t,
                                               const struct trigger_schedule *s)
{
    return t->last_us <= s->since_us && s->earlier_times > sum_firing_counts(t)
               ? s->earlier_times - sum_firing_counts(t)
               : 0;
}

uint64_t trigger_count_occurrences_with_tally(const struct trigger_tally *t,
                                              const struct trigger_schedule *s,
                                              const struct trigger_zone *zone, int64_t until_us)
{
    const uint64_t counted = sum_firing_counts(t) + count_firings_skipped_by_edits(t, s);

    if (s->times != 0 && t->fired >= s->times) {
        return counted;
    }
    return counted +
           trigger_count_occurrences(s, zone, pick_later_time(t->last_us, s->since_us), until_us);
}

/* ---- firing ---- */

static bool is_schedule_owned_locally(const struct trigger_plan *p, const struct entry *e)
{
    uint32_t first;

    return p->members_len == 0 ||
           (rendezvous_pick(e->hash, p->members, p->members_len, &first, 1) == 1 &&
            first == p->cfg.node);
}

static struct entry *find_planned_schedule(const struct trigger_plan *p, struct str job,
                                           struct str id)
{
    struct plan_job *j = map_get(&p->jobs, job);

    for (size_t i = 0; j != NULL && i < j->n; i++) {
        if (str_eqs(id, j->entries[i].s->common.id)) {
            return &j->entries[i];
        }
    }
    return NULL;
}

bool trigger_plan_pop_due_firing(struct trigger_plan *p, struct trigger_firing *ret)
{
    struct heap_node *n;

    while ((n = heap_min(&p->heap)) != NULL && heap_key_to_time(n->key) <= p->now_us) {
        struct entry *e = CONTAINER_OF(n, struct entry, due);
        if (is_schedule_owned_locally(p, e)) {
            *ret = (struct trigger_firing){ .missed = 0 };
            (void)str_copy(ret->job, sizeof ret->job, str_of(e->job->name));
            (void)str_copy(ret->id, sizeof ret->id, str_of(e->s->common.id));
            e->is_firing = true;
            set_next_check_time(p, e, INT64_MAX);
            return true;
        }
        set_next_check_time(p, e, add_ms_saturating(p->now_us, TRIGGER_PLAN_RECHECK_MS));
    }
    return false;
}

const struct trigger_schedule *trigger_plan_find_due_schedule(const struct trigger_plan *p,
                                                              const struct trigger_firing *f)
{
    const struct entry *e = find_planned_schedule(p, str_of(f->job), str_of(f->id));
    const bool is_due = e != NULL && e->is_firing && e->planned_us != INT64_MAX &&
                        compute_due_us(e, e->planned_us) <= p->now_us;

    return is_due && is_schedule_owned_locally(p, e) ? e->s : NULL;
}

const struct trigger_schedule *trigger_plan_find_active_schedule(const struct trigger_plan *p,
                                                                 const struct trigger_firing *f)
{
    const struct entry *e = find_planned_schedule(p, str_of(f->job), str_of(f->id));

    return e != NULL && e->is_firing && !e->s->common.paused && !has_reached_firing_limit(e) &&
                   f->first_us > e->resumed_us
               ? e->s
               : NULL;
}

/* Finds the times from the planned time up to now_us that are not made up for. */
static void find_firings_to_skip(const struct entry *e, int64_t now_us, struct trigger_firing *f)
{
    const int64_t after_us = e->planned_us - 1;
    unsigned kept = e->s->catch_up == TRIGGER_CATCH_UP_ALL ? TRIGGER_CATCH_UP_MAX : 1;

    if (e->s->catch_up == TRIGGER_CATCH_UP_NONE &&
        is_too_late_to_fire(e, trigger_find_nth_last_occurrence(e->s, e->zone, after_us, now_us, 0),
                            now_us)) {
        kept = 0;
    }
    const int64_t last_us = trigger_find_nth_last_occurrence(e->s, e->zone, after_us, now_us, kept);
    if (last_us != after_us) {
        f->last_us = last_us;
        f->missed = trigger_count_occurrences(e->s, e->zone, after_us, last_us);
    }
}

/* Does "catch_up": "all" have more than one time to fire? */
static bool has_catch_up_backlog(const struct entry *e, int64_t now_us)
{
    int64_t next;

    return e->s->catch_up == TRIGGER_CATCH_UP_ALL &&
           trigger_find_next_occurrence(e->s, e->zone, e->planned_us, &next) &&
           add_ms_saturating(next, e->s->jitter_ms) <= now_us;
}

void trigger_plan_choose_firing_times(const struct trigger_plan *p, struct trigger_firing *f)
{
    const struct entry *e = find_planned_schedule(p, str_of(f->job), str_of(f->id));

    REQUIRE(e != NULL && e->planned_us != INT64_MAX);
    const int64_t judged_us =
        e->s->deadline_ms != 0 ? p->now_us : p->now_us - (int64_t)p->waited_ms * 1000;
    const bool is_late = is_too_late_to_fire(e, e->planned_us, judged_us);
    /* A backlog is judged once, or the time that it takes would make a second missed run. */
    const bool is_in_backlog = e->planned_us <= e->backlog_us &&
                               p->now_us < add_ms_saturating(e->backlog_us, TRIGGER_PLAN_LATE_MS);

    f->first_us = f->last_us = e->planned_us;
    f->missed = 0;
    f->backlog_us = is_in_backlog ? e->backlog_us : 0;
    if (!is_in_backlog && is_late) {
        find_firings_to_skip(e, judged_us, f);
    }
    if (!is_in_backlog && (is_late || has_catch_up_backlog(e, p->now_us))) {
        f->backlog_us = p->now_us;
    }
    f->chosen_us = f->last_us;
    /* Of the times that are made up for, none is skipped, and only the first replaces a run. */
    const bool takes_turn = e->s->catch_up != TRIGGER_CATCH_UP_NONE &&
                            (e->s->overlap == TRIGGER_OVERLAP_FORBID
                                 ? f->backlog_us != 0
                                 : is_in_backlog && e->s->catch_up == TRIGGER_CATCH_UP_ALL);
    f->overlap = f->missed != 0 || takes_turn ? TRIGGER_OVERLAP_ALLOW : e->s->overlap;
    f->waits_for_job = e->failures >= TRIGGER_PLAN_FAILURES &&
                       p->now_us < add_ms_saturating(e->failed_us, TRIGGER_PLAN_FAILURE_PERIOD_MS);
}

static void count_firing(const struct trigger_plan *p, struct entry *e,
                         const struct trigger_firing *f, enum trigger_outcome outcome)
{
    const uint64_t times = f->missed != 0 ? f->missed : 1;
    struct trigger_tally *t = &e->tally;

    count_skipped_firings(e, e->resumed_us);
    t->paused += f->last_us > e->s->since_us ? count_firings_skipped_by_edits(t, e->s) : 0;
    /* If a pause came while the firing was in flight, its times are counted again later. */
    t->paused += f->first_us > e->skipped_us ? e->skipped : 0;
    e->skipped = 0;
    e->skipped_us = 0;
    t->last_us = f->last_us;
    /* If the key gave an earlier owner's run, the remaining times have to be judged again. */
    e->backlog_us = f->last_us == f->chosen_us ? f->backlog_us : 0;
    if (outcome == TRIGGER_PAUSED) {
        t->paused += times;
    } else if (outcome == TRIGGER_OVERLAPPED) {
        t->overlapped++;
        t->overlapped_in_row++;
    } else if (f->missed != 0) {
        t->missed += times;
    } else {
        t->fired++;
        t->overlapped_in_row = 0;
        e->failures = outcome == TRIGGER_FAILED ? e->failures + 1 : 0;
        e->failed_us = p->now_us;
    }
}

/* Counts runs that the tally lacks. While the schedule changed its owner, another node may have
 * taken such a run for an earlier one, and skipped its time. */
static void raise_fired_count(struct trigger_tally *t, uint64_t fired)
{
    const uint64_t lacking = fired - t->fired;

    if (lacking <= t->overlapped_in_row && lacking <= t->overlapped) {
        t->overlapped -= lacking;
        t->overlapped_in_row -= lacking;
    }
    t->fired = fired;
}

const struct trigger_tally *trigger_plan_finish_firing(struct trigger_plan *p,
                                                       const struct trigger_firing *f,
                                                       enum trigger_outcome outcome)
{
    struct entry *e = find_planned_schedule(p, str_of(f->job), str_of(f->id));

    if (e == NULL || !e->is_firing) {
        return NULL;
    }
    const bool was_skipped =
        outcome == TRIGGER_ACCEPTED && f->missed == 0 && f->first_us <= e->tally.last_us &&
        e->tally.overlapped_in_row >
            trigger_count_occurrences(e->s, e->zone, f->first_us, e->tally.last_us);
    raise_fired_count(&e->tally, e->tally.fired + was_skipped);
    const bool is_news = outcome != TRIGGER_ABANDONED && f->first_us > e->tally.last_us &&
                         !is_too_far_in_future(p, f->last_us);
    if (is_news) {
        count_firing(p, e, f, outcome);
    }
    e->is_firing = false;
    plan_next_firing(p, e);
    if (outcome == TRIGGER_ABANDONED && e->planned_us != INT64_MAX &&
        compute_due_us(e, e->planned_us) <= p->now_us) {
        set_next_check_time(p, e, add_ms_saturating(p->now_us, TRIGGER_PLAN_RECHECK_MS));
    }
    return is_news || was_skipped ? &e->tally : NULL;
}

const struct trigger_tally *trigger_plan_count_adopted_run(struct trigger_plan *p, struct str job,
                                                           struct str id, int64_t planned_us)
{
    struct entry *e = find_planned_schedule(p, job, id);
    const struct trigger_firing f = { .first_us = planned_us, .last_us = planned_us };

    /* While an earlier due time has not fired, counting this run would pass over that time. The
     * schedule's owner counts the run later, when its idempotency key replays the run. */
    if (e == NULL || e->is_firing || e->planned_us < planned_us || has_reached_firing_limit(e) ||
        planned_us <= pick_later_time(e->tally.last_us, e->s->common.created_us) ||
        is_too_far_in_future(p, planned_us)) {
        return NULL;
    }
    e->skipped = 0;
    e->skipped_us = 0;
    count_firing(p, e, &f, TRIGGER_ACCEPTED);
    plan_next_firing(p, e);
    return &e->tally;
}

/* Two nodes may both count a time while a schedule changes its owner. A run wins over a skip. */
static bool are_firing_counts_newer(const struct trigger_tally *a, const struct trigger_tally *b)
{
    if (a->last_us != b->last_us) {
        return a->last_us > b->last_us;
    }
    return a->fired + a->missed > b->fired + b->missed;
}

const struct trigger_tally *trigger_plan_merge_firing_counts(struct trigger_plan *p, struct str job,
                                                             struct str id,
                                                             const struct trigger_tally *tally)
{
    struct entry *e = find_planned_schedule(p, job, id);

    if (e == NULL) {
        return NULL;
    }
    const uint64_t fired = tally->fired > e->tally.fired ? tally->fired : e->tally.fired;
    if (is_too_far_in_future(p, tally->last_us)) {
        e->since_us = e->tally.last_us == 0 ? p->now_us : e->since_us;
    } else if (are_firing_counts_newer(tally, &e->tally)) {
        e->tally = *tally;
        e->skipped = 0;
        e->skipped_us = 0;
    }
    raise_fired_count(&e->tally, fired);
    plan_next_firing(p, e);
    return are_firing_counts_newer(&e->tally, tally) ? &e->tally : NULL;
}

/* ---- jobs and members ---- */

/* Initialises the entry of j's i-th schedule, with the state that it had in the old revision. */
static void init_planned_schedule(const struct trigger_plan *p, struct plan_job *j, size_t i,
                                  const struct trigger_zone *zone)
{
    const struct trigger_schedule *s = &j->set->schedules[i];
    const struct entry *old = find_planned_schedule(p, str_of(j->name), str_of(s->common.id));
    struct entry *e = &j->entries[i];

    if (old != NULL && old->s->common.created_us != s->common.created_us) {
        old = NULL;
    }
    if (old != NULL) {
        *e = *old;
    } else {
        e->since_us = p->now_us;
    }
    if (!is_too_far_in_future(p, s->since_us)) {
        e->since_us = old != NULL ? pick_later_time(e->since_us, s->since_us) : s->since_us;
    }
    e->resumed_us =
        is_too_far_in_future(p, s->common.resumed_us) ? p->now_us : s->common.resumed_us;
    e->skipped = 0;
    e->skipped_us = 0;
    heap_node_init(&e->due);
    e->s = s;
    e->job = j;
    e->zone = zone;
    e->hash = trigger_hash_schedule_name(str_of(j->name), str_of(s->common.id));
}

/* Creates a job and its entries, without planning them. */
static struct plan_job *job_new(struct trigger_plan *p, struct str job, struct trigger_set *set,
                                const struct trigger_zone *const *zones)
{
    struct plan_job *j = mem_zalloc(sizeof *j + set->schedules_len * sizeof j->entries[0]);

    REQUIRE(str_copy(j->name, sizeof j->name, job) == 0);
    j->set = trigger_set_ref(set);
    j->n = set->schedules_len;
    for (size_t i = 0; i < j->n; i++) {
        init_planned_schedule(p, j, i, zones[i]);
    }
    return j;
}

int trigger_plan_set_job_schedules(struct trigger_plan *p, struct str job, struct trigger_set *set,
                                   const struct trigger_zone *const *zones)
{
    struct plan_job *old = map_get(&p->jobs, job);
    size_t others = p->len - (old != NULL ? old->n : 0);
    size_t n = set != NULL ? set->schedules_len : 0;

    if (others + n > p->cfg.max) {
        return -ENOBUFS;
    }
    struct plan_job *j = n != 0 ? job_new(p, job, set, zones) : NULL;
    if (old != NULL) {
        remove_job_from_plan(p, old);
    }
    if (j == NULL) {
        return 0;
    }
    INSIST(map_add(&p->jobs, str_of(j->name), j) == 0);
    list_push_back(&p->all, &j->link);
    p->len += j->n;
    for (size_t i = 0; i < j->n; i++) {
        plan_next_firing(p, &j->entries[i]);
    }
    return 0;
}

void trigger_plan_set_members(struct trigger_plan *p, const uint32_t *ids, size_t len)
{
    REQUIRE(len <= p->cfg.members_max);
    memcpy(p->members, ids, len * sizeof *ids);
    p->members_len = len;
}

struct trigger_tally trigger_plan_get_firing_counts(struct trigger_plan *p, struct str job,
                                                    struct str id)
{
    struct entry *e = find_planned_schedule(p, job, id);
    struct trigger_tally tally = { .last_us = 0 };

    if (e != NULL) {
        count_skipped_firings(e, e->s->common.paused ? p->now_us : e->resumed_us);
        tally = e->tally;
        tally.paused += e->skipped + count_firings_skipped_by_edits(&e->tally, e->s);
    }
    return tally;
}

int64_t trigger_plan_get_deadline_us(const struct trigger_plan *p)
{
    const struct heap_node *n = heap_min(&p->heap);

    return n == NULL ? INT64_MAX : heap_key_to_time(n->key);
}

const struct trigger_schedule *trigger_plan_find_schedule(const struct trigger_plan *p,
                                                          struct str job, struct str id)
{
    const struct entry *e = find_planned_schedule(p, job, id);

    return e != NULL ? e->s : NULL;
}

int64_t trigger_plan_get_next_firing_us(const struct trigger_plan *p, struct str job, struct str id)
{
    const struct entry *e = find_planned_schedule(p, job, id);

    return e == NULL || e->planned_us == INT64_MAX ? 0 : e->planned_us;
}

uint64_t trigger_plan_count_remaining_firings(const struct trigger_plan *p, struct str job,
                                              struct str id)
{
    const struct entry *e = find_planned_schedule(p, job, id);

    return e == NULL || e->s->times == 0  ? UINT64_MAX
           : e->tally.fired < e->s->times ? e->s->times - e->tally.fired
                                          : 0;
}

size_t trigger_plan_count_schedules(const struct trigger_plan *p)
{
    return p->len;
}

char *trigger_format_firing_key(struct str job, struct str id, int64_t planned_us,
                                char dst[TRIGGER_FIRING_KEY_CAP])
{
    (void)snprintf(dst, TRIGGER_FIRING_KEY_CAP, "schedule:%.*s:%.*s:%lld", STR_ARG(job),
                   STR_ARG(id), (long long)planned_us);
    return dst;
}
