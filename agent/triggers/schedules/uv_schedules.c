/*
 * Runs the schedules on the event loop. The plan (plan.h) says when a schedule fires. A firing is
 * submitted like any other run, with trigger_firing_key() as its idempotency key.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "agent/table/uv_table.h"
#include "agent/triggers/plan.h"
#include "agent/triggers/schedules/plain.h"
#include "agent/triggers/schedules/sys_zone.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    SCHEDULES_MAX = 1000000,
    ROW_KEY_CAP = RUN_JOB_CAP + TRIGGER_NAME_MAX + 2,
    ZONES_MS = 3600 * 1000,  /* interval for checking the host's time zone files */
    TICK_MAX_MS = 10 * 1000, /* longest timer wait, because the wall clock may jump */
    TICK_US = 10 * 1000,     /* time spent firing before yielding to the loop */
    NEXT_SHOWN = 5,
    METRICS_MAX = 1000, /* most schedules that get metric series */
};

/* A run that a schedule fired and that has not ended. */
struct active {
    struct list link;
    struct ulid id; /* the map's key */
    char job[RUN_JOB_CAP];
    char schedule[TRIGGER_NAME_MAX + 1]; /* "": not identified yet */
};

struct triggers_schedules {
    struct node *node;
    struct trigger_plan *plan;
    struct scope_timer timer;
    struct scope_timer zones_timer;
    struct map active; /* struct active by run id */
    struct list actives;
    uint32_t members[MEMBERS_MAX]; /* the member ids last given to the plan */
    size_t members_len;
};

static struct triggers_schedules *own(const struct node *n)
{
    return n->triggers->own[TRIGGER_SCHEDULES];
}

/* ---- the plan on the loop ---- */

static void on_time(void *arg);

static void look_later(struct triggers_schedules *t)
{
    int64_t at = trigger_plan_deadline_us(t->plan);
    int64_t now = fitness_wall_us(t->node);
    uint64_t ms = TICK_MAX_MS;

    if (!t->node->triggers->loaded || at == INT64_MAX) {
        scope_timer_stop(&t->timer);
        return;
    }
    if (at <= now) {
        ms = 0;
    } else if ((uint64_t)(at - now) / 1000 < TICK_MAX_MS) {
        ms = (uint64_t)(at - now) / 1000 + 1;
    }
    scope_timer_start(&t->node->scope, &t->timer, ms, 0, on_time, t);
}

static void carry_out(struct triggers_schedules *t, const struct trigger_plan_effects *fx);

static int step(struct triggers_schedules *t, struct trigger_plan_event *ev)
{
    struct trigger_plan_effects *fx = base_new(sizeof *fx, "the plan of schedules");

    ev->now_us = fitness_wall_us(t->node);
    ev->waited_ms = fitness_waited_ms(t->node);
    int rc = trigger_plan_step(t->plan, ev, fx);
    carry_out(t, fx);
    mem_free(fx);
    look_later(t);
    return rc;
}

/* Passes changes of the live members to the plan, which picks from them the node that fires each
 * schedule. */
static void members_notify(struct triggers_schedules *t)
{
    uint32_t ids[MEMBERS_MAX];
    struct trigger_plan_event ev = { .type = TRIGGER_PLAN_MEMBERS, .members = ids };

    ev.members_len = member_ids(t->node, ids, MEMBERS_MAX);
    if (ev.members_len == t->members_len &&
        memcmp(ids, t->members, ev.members_len * sizeof ids[0]) == 0) {
        return;
    }
    memcpy(t->members, ids, ev.members_len * sizeof ids[0]);
    t->members_len = ev.members_len;
    struct trigger_plan_effects *fx = mem_alloc(sizeof *fx);
    if (fx == NULL || trigger_plan_step(t->plan, &ev, fx) != 0) {
        base_out_of_memory("the members");
    }
    mem_free(fx);
}

static void on_time(void *arg)
{
    struct triggers_schedules *t = arg;
    struct trigger_plan_event ev = { .type = TRIGGER_PLAN_TICK };
    uint64_t until_us = sys_mono_us() + TICK_US;

    if (!fitness_is_active(t->node)) {
        return;
    }
    members_notify(t);
    /* Thousands of schedules may be due at a full minute, and one step handles only some. */
    do {
        (void)step(t, &ev);
    } while (trigger_plan_deadline_us(t->plan) <= ev.now_us && sys_mono_us() < until_us);
}

static void on_fitness(struct node *n)
{
    scope_timer_start(&n->scope, &own(n)->timer, 0, 0, on_time, own(n));
}

/* ---- last firings, published in the shared table ---- */

static void row_key(char dst[ROW_KEY_CAP], struct str job, struct str schedule)
{
    (void)snprintf(dst, ROW_KEY_CAP, "%.*s/%.*s", STR_ARG(job), STR_ARG(schedule));
}

static int write_row(struct node *n, const struct trigger_plan_effect *fx, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(512);
    char key[ROW_KEY_CAP];
    struct json_w w;

    json_w_init(&w, &text, false);
    json_w_obj(&w);
    json_kv_int(&w, "planned_us", fx->planned_us);
    json_kv_u64(&w, "count", fx->count);
    json_kv_u64(&w, "missed", fx->missed);
    json_w_end(&w);
    row_key(key, str_of(fx->job), str_of(fx->schedule));
    return table_write(n->table, TABLE_SCHEDULE, str_of(key), buf_str(&text), NULL, NULL, e);
}

static void record_firing(struct triggers_schedules *t, const struct trigger_plan_effect *fx)
{
    struct err e = { 0 };

    if (t->node->closing) {
        return;
    }
    t->node->triggers->recording = true;
    const int rc = write_row(t->node, fx, &e);
    t->node->triggers->recording = false;
    if (rc != 0) {
        log_warn("the last firing of schedule '%s' of job '%s' is not kept: %s", fx->schedule,
                 fx->job, err_text(&e));
    }
}

/* Parses a row into planned_us, count and missed. Returns false if its format is unknown. */
static bool row_read(struct str value, struct trigger_plan_event *ev)
{
    AUTO_JSON struct json_doc *doc = NULL;
    int64_t count = 0;
    int64_t missed = 0;

    if (json_parse(value.p, value.n, NULL, &doc, NULL) != 0 ||
        !json_int(json_get(json_root(doc), "planned_us"), &ev->planned_us) ||
        !json_int(json_get(json_root(doc), "count"), &count) ||
        !json_int(json_get(json_root(doc), "missed"), &missed) || count < 0 || missed < 0) {
        return false;
    }
    ev->count = (uint64_t)count;
    ev->missed = (uint64_t)missed;
    return true;
}

/* Returns the schedule's last planned time and its numbers of firings and of missed times, from the
 * shared table. All are 0 if nothing is recorded. */
static struct trigger_plan_event read_last_firing(const struct node *n, struct str job,
                                                  struct str schedule)
{
    const struct trigger_plan_event none = { .type = TRIGGER_PLAN_LAST };
    struct trigger_plan_event last = none;
    struct table_row_view row;
    char key[ROW_KEY_CAP];

    row_key(key, job, schedule);
    if (!table_get(table_core(n->table), TABLE_SCHEDULE, STR(""), str_of(key), &row) ||
        !row_read(row.value, &last)) {
        return none;
    }
    return last;
}

uint64_t triggers_count_firings(const struct node *n, const char *job, const char *schedule)
{
    return read_last_firing(n, str_of(job), str_of(schedule)).count;
}

int triggers_restore_firings(struct node *n, const char *job, const char *schedule, uint64_t count,
                             struct err *e)
{
    const struct trigger_plan_event last = read_last_firing(n, str_of(job), str_of(schedule));
    const struct trigger_plan_effect row = { .job = job,
                                             .schedule = schedule,
                                             .planned_us = last.planned_us,
                                             .count = count,
                                             .missed = last.missed };

    return count > last.count ? write_row(n, &row, e) : 0;
}

static void last_heard(struct triggers_schedules *t, struct str job, struct str schedule,
                       struct str value)
{
    struct trigger_plan_event ev = { .type = TRIGGER_PLAN_LAST, .job = job, .schedule = schedule };

    if (row_read(value, &ev)) {
        (void)step(t, &ev);
    }
}

void triggers_schedules_row(void *arg, const struct table_row_view *row,
                            const struct table_row_view *old)
{
    struct node *n = arg;
    ptrdiff_t slash = row != NULL ? str_find(row->key, '/') : -1;

    if (slash > 0 && !n->triggers->recording) {
        last_heard(own(n), str_slice(row->key, 0, (size_t)slash),
                   str_slice(row->key, (size_t)slash + 1, row->key.n), row->value);
    }
}

/* ---- firing ---- */

/* A firing on its way through runs_submit(). */
struct firing {
    struct triggers_schedules *owner;
    char job[RUN_JOB_CAP];
    char schedule[TRIGGER_NAME_MAX + 1];
    int64_t planned_us;
    unsigned tries; /* earlier tries that failed */
};

static void active_drop(struct triggers_schedules *t, struct active *a)
{
    (void)map_remove(&t->active, ulid_key(&a->id));
    list_remove(&a->link);
    mem_free(a);
}

/* Sets a->schedule to the schedule that fired the run: the one whose trigger_firing_key() hashes to
 * the run's request hash. */
static void active_find(struct node *n, struct active *a, const struct trigger_set *set)
{
    struct run run;

    if (a->schedule[0] != '\0' || !job_core_run(runs_queue(n), a->id, &run)) {
        return;
    }
    for (size_t i = 0; i < set->schedules_len; i++) {
        const struct str name = str_of(set->schedules[i].common.name);
        char key[TRIGGER_FIRING_KEY_CAP];
        uint8_t hash[32];
        triggers_hash(str_of(trigger_firing_key(str_of(a->job), name, run.scheduled_us, key)),
                      hash);
        if (memcmp(hash, run.request_hash, sizeof hash) == 0) {
            (void)str_copy(a->schedule, sizeof a->schedule, name);
        }
    }
}

static enum trigger_overlap overlap_of(const struct trigger_set *set, const char *schedule)
{
    for (size_t i = 0; set != NULL && i < set->schedules_len; i++) {
        if (strcmp(set->schedules[i].common.name, schedule) == 0) {
            return set->schedules[i].overlap;
        }
    }
    return TRIGGER_OVERLAP_ALLOW;
}

/* Reports the run to the job's coordinator, if its schedule restricts `overlap`. */
static void active_notify(struct node *n, struct active *a, const struct trigger_set *set)
{
    if (set != NULL) {
        active_find(n, a, set);
    }
    if (overlap_of(set, a->schedule) != TRIGGER_OVERLAP_ALLOW) {
        runs_overlap_hold(n, a->id, a->job, a->schedule);
    }
}

void triggers_recovered(struct node *n, const struct run *run)
{
    struct triggers_schedules *t = own(n);

    if (run->trigger != RUN_TRIGGER_SCHEDULE || run_is_ended(run) || !runs_is_mine(n, run->id) ||
        map_get(&t->active, ulid_key(&run->id)) != NULL) {
        return;
    }
    struct active *a = base_new(sizeof *a, "a run of a schedule");
    a->id = run->id;
    (void)str_copy(a->job, sizeof a->job, str_of(run->job));
    base_asked(map_add(&t->active, ulid_key(&a->id), a));
    list_push_back(&t->actives, &a->link);
    active_notify(n, a, triggers_find(n, str_of(a->job)));
}

static void fired(struct firing *f, int status)
{
    struct trigger_plan_event ev = { .type = TRIGGER_PLAN_FIRED,
                                     .job = str_of(f->job),
                                     .schedule = str_of(f->schedule),
                                     .planned_us = f->planned_us,
                                     .status = status };

    if (!scope_ended(scope_of(f))) {
        (void)step(f->owner, &ev);
    }
    (void)scope_end(scope_of(f));
}

static void on_submitted(void *arg, const struct answer_error *error, const struct run *run,
                         bool replayed)
{
    struct firing *f = arg;

    if (error == NULL) {
        triggers_recovered(f->owner->node, run);
    } else if (f->tries % TRIGGER_PLAN_SLOW_TRIES == 0) {
        log_warn("schedule '%s' of job '%s' could not be fired: %s; trying again", f->schedule,
                 f->job, error->detail);
    }
    if (!scope_ended(scope_of(f))) {
        triggers_refused_note(f->owner->node, f->job, f->schedule, f->tries, error);
    }
    fired(f, error == NULL ? 0 : -EAGAIN);
}

static void submit(void *arg, int status)
{
    char key[TRIGGER_FIRING_KEY_CAP];
    struct firing *f = arg;
    struct node *n = f->owner->node;

    if (status != 0) {
        fired(f, status);
        return;
    }
    const struct trigger *now =
        trigger_find(triggers_find(n, str_of(f->job)), TRIGGER_SCHEDULES, str_of(f->schedule));
    struct runs_submit_args s = {
        .job = str_of(f->job),
        .payload = now != NULL ? trigger_payload(now) : (struct str){ 0 },
        .document = now != NULL ? trigger_run_options(now) : (struct str){ 0 },
        .trigger = RUN_TRIGGER_SCHEDULE,
        .cause = { .trigger = str_of(f->schedule) },
        .scheduled_us = f->planned_us,
        .idempotency_key =
            str_of(trigger_firing_key(str_of(f->job), str_of(f->schedule), f->planned_us, key)),
    };
    triggers_hash(s.idempotency_key, s.request_hash);
    runs_submit(n, &s, on_submitted, f);
}

static void fire(struct triggers_schedules *t, const struct trigger_plan_effect *fx)
{
    struct firing *f = base_open(&t->node->scope, sizeof *f, NULL);
    const enum trigger_overlap overlap =
        overlap_of(triggers_find(t->node, str_of(fx->job)), fx->schedule);

    f->owner = t;
    f->planned_us = fx->planned_us;
    f->tries = fx->tries;
    (void)str_copy(f->job, sizeof f->job, str_of(fx->job));
    (void)str_copy(f->schedule, sizeof f->schedule, str_of(fx->schedule));
    if (overlap == TRIGGER_OVERLAP_ALLOW) {
        submit(f, 0);
    } else {
        runs_overlap_ask(t->node, scope_of(f), f->job, f->schedule,
                         overlap == TRIGGER_OVERLAP_REPLACE, submit, f);
    }
}

static void carry_out(struct triggers_schedules *t, const struct trigger_plan_effects *fx)
{
    static const char *const reasons[] = {
        [TRIGGER_PLAN_LATE] = "no node was available in time",
        [TRIGGER_PLAN_OVERLAP] = "the run before has not ended",
        [TRIGGER_PLAN_FAILED] = "they could not be submitted",
    };

    for (size_t i = 0; i < fx->n; i++) {
        const struct trigger_plan_effect *one = &fx->v[i];
        switch (one->type) {
        case TRIGGER_PLAN_FX_FIRE:
            fire(t, one);
            break;
        case TRIGGER_PLAN_FX_MISSED:
            log_warn("schedule '%s' of job '%s': %llu firings were skipped: %s", one->schedule,
                     one->job, (unsigned long long)one->missed, reasons[one->reason]);
            break;
        case TRIGGER_PLAN_FX_RECORD:
            record_firing(t, one);
            break;
        }
    }
}

void triggers_schedule_over(struct node *n, struct ulid run, const struct run *end)
{
    struct triggers_schedules *t = own(n);
    struct active *a = map_get(&t->active, ulid_key(&run));

    if (a != NULL && !n->closing) {
        runs_overlap_release(n, run, end);
        active_drop(t, a);
    }
}

void triggers_let_go(struct node *n, struct ulid run)
{
    triggers_schedule_over(n, run, NULL);
}

static void overlap_changed(struct node *n, const char *job, const struct trigger_set *set)
{
    bool has_overlap = false;

    for (size_t i = 0; i < set->schedules_len; i++) {
        has_overlap = has_overlap || set->schedules[i].overlap != TRIGGER_OVERLAP_ALLOW;
    }
    if (!has_overlap || !job_core_has_job(runs_queue(n), job)) {
        return;
    }
    LIST_EACH (l, &own(n)->actives) {
        struct active *a = LIST_ITEM(l, struct active, link);
        if (strcmp(a->job, job) == 0) {
            active_notify(n, a, set);
        }
    }
}

/* ---- documents ---- */

static void check(struct node *n, const char *job, const struct trigger_set *set,
                  struct job_problems *problems)
{
    if (set->schedules_len != 0) {
        triggers_zones_tick(n);
    }
    for (size_t i = 0; i < set->schedules_len; i++) {
        const struct trigger_zone *zone;
        struct err e = { 0 };
        if (trigger_zone_find(str_of(set->schedules[i].zone), &zone, &e) != 0) {
            char field[64];
            (void)snprintf(field, sizeof field, "triggers.schedules[%zu].time_zone", i);
            job_problem_add(problems, field, err_text(&e));
        }
    }
}

/* Finds a time zone, and falls back to UTC. A document of release 0.2.0 may name a leap-second zone
 * ("right/NAME"); the zone NAME is used then. */
static const struct trigger_zone *zone_of(const char *job, const char *name)
{
    static const char right[] = "right/";
    const struct trigger_zone *zone = trigger_zone_utc();

    if (trigger_zone_find(str_of(name), &zone, NULL) != 0 &&
        (!str_starts(str_of(name), right) ||
         trigger_zone_find(str_of(name + sizeof right - 1), &zone, NULL) != 0)) {
        log_error("job '%s': time zone '%s' is not known here: its schedule uses UTC instead", job,
                  name);
    }
    return zone;
}

static void plan_job(struct triggers_schedules *t, const struct trigger_entry *x,
                     const int64_t *resumed_us)
{
    const struct trigger_zone *zones[TRIGGER_PER_JOB_MAX];
    const struct trigger_set *set = x->set;
    struct trigger_plan_event ev = { .type = TRIGGER_PLAN_JOB,
                                     .job = str_of(x->name),
                                     .set = x->set,
                                     .zones = zones,
                                     .anchor_us = x->anchor_us,
                                     .since_us = resumed_us };

    for (size_t i = 0; i < set->schedules_len; i++) {
        zones[i] = zone_of(x->name, set->schedules[i].zone);
    }
    int rc = step(t, &ev);
    if (rc != 0) {
        log_error("job '%s' is not planned: %s", x->name,
                  rc == -ENOBUFS ? "there are too many schedules" : err_name(rc));
    }
    for (size_t i = 0; rc == 0 && i < set->schedules_len; i++) {
        struct str schedule = str_of(set->schedules[i].common.name);
        struct table_row_view row;
        char key[ROW_KEY_CAP];
        row_key(key, ev.job, schedule);
        if (table_get(table_core(t->node->table), TABLE_SCHEDULE, STR(""), str_of(key), &row)) {
            last_heard(t, ev.job, schedule, row.value);
        }
    }
}

/* Replans all schedules if the host's time zone rules have changed. */
void triggers_zones_tick(struct node *n)
{
    const struct trigger_entry *x;
    size_t pos = 0;
    size_t changed = trigger_zones_refresh();

    if (changed == 0) {
        return;
    }
    while ((x = map_next(&n->triggers->jobs, &pos)) != NULL) {
        if (x->set->schedules_len != 0) {
            plan_job(own(n), x, NULL);
        }
    }
    trigger_zones_settle();
    log_info("the rules of %zu time zones have changed; time zones: %s", changed,
             trigger_zone_version());
}

static void check_zones(void *n)
{
    triggers_zones_tick(n);
}

/* Replans the job, and removes the last-firing rows of schedules that it no longer has. */
static void changed(struct node *n, const struct trigger_entry *before,
                    const struct trigger_entry *now, const int64_t *resumed_us)
{
    if (now != NULL) {
        overlap_changed(n, now->name, now->set);
        plan_job(own(n), now, resumed_us);
    } else {
        struct trigger_plan_event ev = { .type = TRIGGER_PLAN_JOB, .job = str_of(before->name) };
        (void)step(own(n), &ev);
    }
    for (size_t i = 0; before != NULL && i < before->set->schedules_len; i++) {
        struct str name = str_of(before->set->schedules[i].common.name);
        char key[ROW_KEY_CAP];
        if (now == NULL || trigger_find(now->set, TRIGGER_SCHEDULES, name) == NULL) {
            row_key(key, str_of(before->name), name);
            (void)table_remove(n->table, TABLE_SCHEDULE, str_of(key), NULL, NULL, NULL);
        }
    }
}

void triggers_next_firing(struct node *n, const char *job, int64_t *at_us)
{
    const struct trigger_set *set = triggers_find(n, str_of(job));

    for (size_t i = 0; set != NULL && i < set->schedules_len; i++) {
        const struct trigger_schedule *s = &set->schedules[i];
        const int64_t at = trigger_plan_next_us(own(n)->plan, str_of(job), str_of(s->common.name));
        if (at != 0 && at < *at_us && !s->common.paused) {
            *at_us = at;
        }
    }
}

/* ---- for the API ---- */

/* Writes the schedule's next times, both in UTC and in its own zone. */
static void write_next(const struct triggers_one *t, struct json_w *w)
{
    const struct trigger_schedule *s = t->item;
    const struct trigger_zone *zone = trigger_zone_utc();
    const struct trigger_plan *plan = own(t->node)->plan;
    int64_t at = trigger_plan_next_us(plan, str_of(t->job->name), str_of(s->common.name));
    uint64_t left = trigger_plan_left(plan, str_of(t->job->name), str_of(s->common.name));

    (void)trigger_zone_find(str_of(s->zone), &zone, NULL);
    json_kv_arr(w, "next");
    for (uint64_t i = 0; i < NEXT_SHOWN && i < left && at != 0; i++) {
        char text[TIME_TEXT_CAP];
        struct trigger_offset o = trigger_zone_offset(zone, at / 1000000);
        int minutes = (o.seconds < 0 ? -o.seconds : o.seconds) / 60;
        struct trigger_civil c = trigger_civil_of(at / 1000000 + o.seconds);
        json_w_obj(w);
        json_kv_time(w, "at", at);
        (void)snprintf(text, sizeof text, "%04d-%02d-%02dT%02d:%02d:%02d%c%02d:%02d",
                       c.year % 10000, c.month, c.day, c.hour, c.minute, c.second,
                       o.seconds < 0 ? '-' : '+', minutes / 60 % 100, minutes % 60);
        json_kv_cstr(w, "local", text);
        json_w_end(w);
        if (!trigger_schedule_next(s, zone, t->job->anchor_us, at, &at)) {
            at = 0;
        }
    }
    json_w_end(w);
}

void triggers_schedule_trap(struct node *n, struct str job, size_t i, struct buf *out)
{
    const struct trigger_schedule *s = &triggers_find(n, job)->schedules[i];
    const struct trigger_plan *plan = own(n)->plan;
    struct str name = str_of(s->common.name);

    trigger_cron_trap(str_of(s->text), out);
    if (out->len == 0 && !s->common.paused && trigger_plan_left(plan, job, name) != 0 &&
        trigger_plan_next_us(plan, job, name) == 0) {
        (void)buf_adds(out, "all of its times are past: it does not run");
    }
}

static void list(const struct triggers_one *t, struct json_w *w)
{
    const struct trigger_schedule *s = t->item;

    json_kv_cstr(w, "cron", s->text);
    json_kv_cstr(w, "time_zone", s->zone);
    json_kv_bool(w, "paused", s->common.paused);
    write_next(t, w);
    triggers_refused_list(t, w);
}

bool triggers_schedule_is_active(const struct node *n, struct str job, struct str schedule)
{
    return trigger_plan_next_us(own(n)->plan, job, schedule) != 0;
}

static void test(const struct triggers_one *t, const struct triggers_input *in, struct json_w *w)
{
    triggers_verdict(w, t, true, "it fires at its times");
    write_next(t, w);
}

/* ---- metrics ---- */

/* The metric values of one schedule. A time is 0 if there is none. */
struct figures {
    struct telemetry_label labels[TELEMETRY_JOB_LABELS + 1];
    int64_t last_us;
    int64_t next_us;
    uint64_t missed;
};

static void figures_read(struct node *n, struct str job, struct str schedule, struct figures *ret)
{
    const struct trigger_plan_event last = read_last_firing(n, job, schedule);

    telemetry_job_labels(ret->labels, job);
    ret->labels[TELEMETRY_JOB_LABELS] = (struct telemetry_label){ "schedule", schedule };
    ret->next_us = trigger_plan_next_us(own(n)->plan, job, schedule);
    ret->last_us = last.planned_us;
    ret->missed = last.missed;
}

static void time_write(struct buf *out, const char *name, const struct figures *f, int64_t at_us)
{
    if (at_us > 0) {
        telemetry_prom_seconds(out, name, f->labels, ARRAY_LEN(f->labels), (uint64_t)at_us);
    }
}

void triggers_schedules_metrics(struct node *n, struct buf *out)
{
    static const char last[] = "agent_schedule_last_timestamp_seconds";
    static const char next[] = "agent_schedule_next_timestamp_seconds";
    static const char missed[] = "agent_schedule_missed_total";
    const struct trigger_entry *x;
    size_t len = 0;

    if (n->table == NULL || n->closing) {
        return;
    }
    AUTO_MEM struct figures *all = base_new(METRICS_MAX * sizeof *all, "the metrics of schedules");
    for (size_t at = 0; len < METRICS_MAX && (x = map_next(&n->triggers->jobs, &at)) != NULL;) {
        for (size_t i = 0; i < x->set->schedules_len && len < METRICS_MAX; i++) {
            figures_read(n, str_of(x->name), str_of(x->set->schedules[i].common.name), &all[len++]);
        }
    }
    telemetry_prom_family(out, "agent_schedules", TELEMETRY_GAUGE, "Schedules of all jobs.");
    telemetry_prom_u64(out, "agent_schedules", NULL, 0, trigger_plan_len(own(n)->plan));
    telemetry_prom_family(out, last, TELEMETRY_GAUGE,
                          "When the schedule was last due, whether it fired or missed.");
    for (size_t i = 0; i < len; i++) {
        time_write(out, last, &all[i], all[i].last_us);
    }
    telemetry_prom_family(out, next, TELEMETRY_GAUGE, "When the schedule is due next.");
    for (size_t i = 0; i < len; i++) {
        time_write(out, next, &all[i], all[i].next_us);
    }
    telemetry_prom_family(out, missed, TELEMETRY_COUNTER,
                          "Times at which the schedule was due and no node started a run.");
    for (size_t i = 0; i < len; i++) {
        telemetry_prom_u64(out, missed, all[i].labels, ARRAY_LEN(all[i].labels), all[i].missed);
    }
}

/* ---- startup and shutdown ---- */

static int start(struct node *n, void *arg, struct err *e)
{
    uint64_t k0 = sys_random_u64();
    uint64_t k1 = sys_random_u64();
    struct trigger_plan_config cfg = { .node = cluster_id_of(str_of(n->settings.node.name)),
                                       .max = SCHEDULES_MAX,
                                       .members_max = MEMBERS_MAX,
                                       .k0 = k0,
                                       .k1 = k1 };
    struct triggers_schedules *t = arg;
    int rc = trigger_plan_new(&cfg, &t->plan);

    if (rc != 0) {
        return err_set(e, rc, "the plan of schedules");
    }
    t->node = n;
    /* no limit here: the run queue bounds the active runs */
    map_init(&t->active, SIZE_MAX, k0, k1);
    list_init(&t->actives);
    scope_timer_start(&n->scope, &t->zones_timer, ZONES_MS, ZONES_MS, check_zones, n);
    return 0;
}

static void loaded(struct node *n)
{
    struct triggers_schedules *t = own(n);

    look_later(t);
    if (trigger_plan_len(t->plan) != 0) {
        log_info("%zu schedules; time zones: %s", trigger_plan_len(t->plan),
                 trigger_zone_version());
    }
}

static void release(void *arg)
{
    struct triggers_schedules *t = arg;

    LIST_EACH_SAFE (l, &t->actives) {
        mem_free(LIST_ITEM(l, struct active, link));
    }
    map_release(&t->active);
    trigger_plan_free(t->plan);
}

const struct trigger_kind triggers_kind_schedules = {
    .name = "schedule",
    .size = sizeof(struct trigger_draft),
    .name_at = offsetof(struct trigger_draft, name),
    .run = RUN_TRIGGER_SCHEDULE,
    .read = trigger_read_schedule,
    .pack = trigger_pack_schedules,
    .check = check,
    .own_size = sizeof(struct triggers_schedules),
    .start = start,
    .release = release,
    .loaded = loaded,
    .fitness = on_fitness,
    .changed = changed,
    .list = list,
    .test = test,
};
