#include "agent/triggers/uv_planner.h"

#include <errno.h>
#include <stdio.h>

#include "agent/cluster/uv_fitness.h"
#include "agent/triggers/identity.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/num.h"
#include "common/sys/sys.h"

enum {
    WAIT_MAX_MS = 10 * 1000, /* longest timer wait, because the wall clock may jump */
    INACTIVE_MS = 1000,      /* timer wait while this node may not fire */
    STEP_MIN_MS = 1000,      /* a smaller change of the time is noise */
    DUE_AT_ONCE = 1024,      /* firings that begin before the planner yields to the loop */
};

static void on_plan_timer(void *arg);

/* When the members change, the median of their clocks can step forward. That makes no time late. */
static void update_plan_clock(struct triggers_planner *p)
{
    const int64_t time_us = fitness_get_schedule_time_us(p->node);
    const int64_t ahead_ms = (time_us - sys_wall_us()) / 1000;
    const uint64_t now_ms = loop_now_ms(p->node->loop);

    if (ahead_ms > p->ahead_ms + STEP_MIN_MS) {
        p->step_ms = (uint64_t)(ahead_ms - p->ahead_ms);
        p->stepped_at_ms = now_ms;
    } else if (now_ms - p->stepped_at_ms > TRIGGER_PLAN_LATE_MS) {
        p->step_ms = 0;
    }
    p->ahead_ms = ahead_ms;
    trigger_plan_set_time(
        p->plan, time_us,
        fitness_get_catch_up_age_ms(p->node) + num_min(p->step_ms, TRIGGER_PLAN_LATE_MS));
}

static void update_plan_members(struct triggers_planner *p)
{
    uint32_t ids[MEMBERS_MAX];

    trigger_plan_set_members(p->plan, ids, member_list_schedulable_ids(p->node, ids, MEMBERS_MAX));
}

void triggers_planner_wake(struct triggers_planner *p)
{
    const int64_t at = trigger_plan_get_deadline_us(p->plan);
    const int64_t now = fitness_get_schedule_time_us(p->node);

    if (at == INT64_MAX) {
        scope_timer_stop(&p->timer);
        return;
    }
    const uint64_t ms = at <= now ? 0 : (uint64_t)(at - now) / 1000 + 1;
    scope_timer_start(p->scope, &p->timer, ms < WAIT_MAX_MS ? ms : WAIT_MAX_MS, 0, on_plan_timer,
                      p);
}

/* ---- rows. Their "missed" includes "overlapped", as the metric counts it. ---- */

/* A node that has missed a deletion can bring back the row of the deleted schedule. The times tell
 * only if 0.6.0 has written the row, or the job's revisions have begun again. */
static bool is_row_of_predecessor(const struct json *row, const struct trigger_schedule *s)
{
    const uint64_t revision = json_count(row, "revision");
    int64_t existed_us = 0;

    if (revision != 0 && revision < s->common.origin.revision) {
        return true;
    }
    (void)json_int(json_get(row, "planned_us"), &existed_us);
    (void)json_int(json_get(row, "created_us"), &existed_us);
    return existed_us != 0 && existed_us < s->common.created_us;
}

struct triggers_tally_row triggers_read_firing_counts(const struct triggers_planner *p,
                                                      struct str job, struct str id)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct triggers_tally_row r = { .fired_us = 0 };
    char key[TABLE_KEY_MAX + 1];
    struct table_row_view row;

    if (!table_get(table_core(p->node->table), TABLE_SCHEDULE, STR(""),
                   p->ops->format_key(key, job, id), &row) ||
        json_parse(row.value.p, row.value.n, NULL, &doc, NULL) != 0) {
        return r;
    }
    const struct json *v = json_root(doc);
    const uint64_t unfired = json_count(v, "missed");
    const struct trigger_schedule *s = trigger_plan_find_schedule(p->plan, job, id);
    if (s != NULL && is_row_of_predecessor(v, s)) {
        return r;
    }
    (void)json_int(json_get(v, "planned_us"), &r.tally.last_us);
    (void)json_int(json_get(v, "fired_us"), &r.fired_us);
    r.written_us = row.written_ms * 1000;
    r.tally.fired = json_count(v, "count");
    r.tally.paused = json_count(v, "paused");
    r.tally.overlapped = json_count(v, "overlapped");
    r.tally.overlapped_in_row = json_count(v, "in_row");
    r.tally.missed = unfired > r.tally.overlapped ? unfired - r.tally.overlapped : 0;
    return r;
}

static void write_count_if_nonzero(struct json_w *w, const char *key, uint64_t count)
{
    if (count != 0) {
        json_kv_u64(w, key, count);
    }
}

int triggers_write_firing_counts(struct triggers_planner *p, struct str job, struct str id,
                                 const struct trigger_tally *tally, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(512);
    char key[TABLE_KEY_MAX + 1];
    struct json_w w;

    json_w_begin(&w, &text);
    json_kv_int(&w, "planned_us", tally->last_us);
    const struct trigger_schedule *s = trigger_plan_find_schedule(p->plan, job, id);
    if (s != NULL && tally->last_us < s->common.created_us) { /* as by a clock that was ahead */
        json_kv_int(&w, "created_us", s->common.created_us);
    }
    write_count_if_nonzero(&w, "revision", s != NULL ? s->common.origin.revision : 0);
    json_kv_u64(&w, "count", tally->fired);
    json_kv_u64(&w, "missed", tally->missed + tally->overlapped);
    write_count_if_nonzero(&w, "paused", tally->paused);
    write_count_if_nonzero(&w, "overlapped", tally->overlapped);
    write_count_if_nonzero(&w, "in_row", tally->overlapped_in_row);
    if (p->ops->records_time) {
        const struct triggers_tally_row before = triggers_read_firing_counts(p, job, id);
        json_kv_int(&w, "fired_us",
                    tally->fired > before.tally.fired ? fitness_get_schedule_time_us(p->node)
                                                      : before.fired_us);
    }
    json_w_end(&w);
    INSIST(buf_error(&text) == 0);
    return triggers_write_row(p->node, TABLE_SCHEDULE, p->ops->format_key(key, job, id),
                              buf_str(&text), NULL, NULL, e);
}

void triggers_merge_firing_counts(struct triggers_planner *p, struct str job, struct str id)
{
    if (p->is_recording) {
        return;
    }
    const struct triggers_tally_row row = triggers_read_firing_counts(p, job, id);
    if (row.written_us != 0) {
        update_plan_clock(p);
        const struct trigger_tally *newer =
            trigger_plan_merge_firing_counts(p->plan, job, id, &row.tally);
        if (newer != NULL && fitness_is_active(p->node)) {
            (void)triggers_write_firing_counts(p, job, id, newer, NULL);
        }
        triggers_planner_wake(p);
    }
}

void triggers_count_firing(struct triggers_planner *p, struct str job, struct str id,
                           int64_t planned_us)
{
    update_plan_clock(p);
    const struct trigger_tally *tally =
        trigger_plan_count_adopted_run(p->plan, job, id, planned_us);
    if (tally != NULL) {
        (void)triggers_write_firing_counts(p, job, id, tally, NULL);
    }
}

/* ---- firings ---- */

void triggers_finish_due_firing(struct triggers_due *due, enum trigger_outcome outcome)
{
    struct triggers_planner *p = due->planner;
    const struct trigger_firing *f = &due->times;
    struct err e = { 0 };

    update_plan_clock(p);
    const struct trigger_tally *tally = trigger_plan_finish_firing(p->plan, f, outcome);
    p->is_recording = true;
    if (tally != NULL &&
        triggers_write_firing_counts(p, str_of(f->job), str_of(f->id), tally, &e) != 0) {
        log_warn("the last firing of schedule '%s' of job '%s' could not be stored: %s", due->name,
                 due->job, err_text(&e));
    }
    p->is_recording = false;
    (void)scope_end(scope_of(due));
    triggers_planner_wake(p);
}

enum { KEY_CAP = TRIGGER_FIRING_KEY_CAP + 16 };

/* Returns the time's idempotency key, or a further one if that is used up. */
static struct str format_unused_key(const char *key, unsigned wrong_keys, char dst[KEY_CAP])
{
    (void)snprintf(dst, KEY_CAP, "%s:%u", key, wrong_keys);
    return str_of(wrong_keys != 0 ? dst : key);
}

struct run_search {
    struct node *node;
    struct scope *scope;
    struct trigger_origin origin; /* of the schedule */
    char key[TRIGGER_FIRING_KEY_CAP];
    unsigned wrong_keys;
    triggers_run_fn *fn;
    void *arg;
};

static void on_run_found(void *arg, enum answer_code code, const struct run *run)
{
    struct run_search *x = arg;
    char key[KEY_CAP];

    if (run == NULL || !trigger_is_from_predecessor(triggers_get_run_origin(run), x->origin)) {
        x->fn(x->arg, code, run);
        return;
    }
    x->wrong_keys++;
    runs_find_by_idempotency_key(x->node, x->scope, format_unused_key(x->key, x->wrong_keys, key),
                                 on_run_found, x);
}

void triggers_find_scheduled_run(struct node *n, struct scope *scope, const char *job,
                                 const struct trigger_schedule *s, int64_t planned_us,
                                 triggers_run_fn *fn, void *arg)
{
    struct run_search *x = scope_alloc(scope, sizeof *x, NULL);

    *x = (struct run_search){ n, scope, s->common.origin, .fn = fn, .arg = arg };
    (void)trigger_format_firing_key(str_of(job), str_of(s->common.id), planned_us, x->key);
    runs_find_by_idempotency_key(n, scope, str_of(x->key), on_run_found, x);
}

void triggers_submit_due_run(struct triggers_due *due, const char *key, struct str options,
                             struct str payload)
{
    const struct trigger_firing *f = &due->times;
    char other_key[KEY_CAP];
    struct runs_submit_args s = {
        .document = options,
        .payload = payload,
        .cause = { .trigger = str_of(due->name),
                   .trigger_id = str_of(f->id),
                   .missed = { f->first_us, f->last_us, f->missed } },
        .scheduled_us = f->last_us,
        .idempotency_key = format_unused_key(key, due->wrong_keys, other_key),
        .checks_secrets = true,
    };

    triggers_hash_request(str_of(key), s.request_hash);
    runs_firing_submit(&due->firing, &s);
}

static void on_overlap_verdict(void *arg, int status)
{
    struct triggers_due *due = arg;
    /* A granted firing goes on, because another owner may have skipped the time on its account. */
    const struct trigger_schedule *s =
        status == 0 ? trigger_plan_find_active_schedule(due->planner->plan, &due->times)
                    : trigger_plan_find_due_schedule(due->planner->plan, &due->times);

    if (s == NULL) {
        triggers_finish_due_firing(due, TRIGGER_ABANDONED);
    } else if (status == -EBUSY) {
        triggers_finish_due_firing(due, TRIGGER_OVERLAPPED);
    } else if (status != 0) {
        runs_firing_postpone(&due->firing, "the job's coordinator does not answer");
    } else {
        due->planner->ops->submit(due, s);
    }
}

/* A run that an earlier owner has submitted for this very time is neither replaced nor a reason to
 * skip the time. Submitting finds that run. */
static void on_idempotency_key_checked(void *arg, enum answer_code code, const struct run *run)
{
    struct triggers_due *due = arg;
    const struct trigger_firing *f = &due->times;

    if (code == ANSWER_KEY_IN_FLIGHT) {
        runs_firing_postpone(&due->firing, "another node is submitting its run");
    } else if (run != NULL) {
        on_overlap_verdict(due, 0);
    } else {
        runs_overlap_request_permit(due->firing.node, due->firing.try_scope, f->job, f->id,
                                    f->overlap == TRIGGER_OVERLAP_REPLACE, on_overlap_verdict, due);
    }
}

static void prepare_firing(struct runs_firing *firing)
{
    struct triggers_due *due = (struct triggers_due *)firing;
    struct triggers_planner *p = due->planner;
    struct trigger_firing *f = &due->times;

    update_plan_clock(p);
    update_plan_members(p);
    const struct trigger_schedule *s = trigger_plan_find_due_schedule(p->plan, f);
    if (s == NULL) {
        triggers_finish_due_firing(due, TRIGGER_ABANDONED);
        return;
    }
    due->origin = s->common.origin;
    (void)str_copy(due->name, sizeof due->name, str_of(s->common.name));
    (void)str_copy(due->job, sizeof due->job,
                   str_of(p->ops->find_job != NULL ? p->ops->find_job(p->arg, f->job) : f->job));
    if (!runs_firing_check_admission(firing)) {
        return;
    }
    if (firing->failure != RUN_REASON_NONE && !firing->waits_for_job) {
        p->ops->submit(due, s); /* the failed run is for the time that was just refused */
        return;
    }
    trigger_plan_choose_firing_times(p->plan, f);
    firing->waits_for_job = f->waits_for_job;
    if (f->overlap == TRIGGER_OVERLAP_ALLOW) {
        p->ops->submit(due, s);
    } else if (s->overlap_of_pipeline && p->node->triggers->is_loading_pipelines) {
        runs_firing_postpone(firing, "");
    } else {
        char key[TRIGGER_FIRING_KEY_CAP];
        char other_key[KEY_CAP];
        (void)trigger_format_firing_key(str_of(f->job), str_of(f->id), f->first_us, key);
        runs_find_by_idempotency_key(p->node, firing->try_scope,
                                     format_unused_key(key, due->wrong_keys, other_key),
                                     on_idempotency_key_checked, due);
    }
}

/* Counts the times that the run stands for. Those may differ from the chosen times, if an earlier
 * owner of the schedule has submitted the run. */
static void finish_firing(struct runs_firing *firing, const struct run *run)
{
    struct triggers_due *due = (struct triggers_due *)firing;

    if (run == NULL) {
        triggers_finish_due_firing(due, TRIGGER_ABANDONED);
        return;
    }
    const struct run_missed missed = run_read_missed(run);
    const struct trigger_origin origin = triggers_get_run_origin(run);
    if ((firing->is_replayed && trigger_is_from_predecessor(origin, due->origin)) ||
        missed.last_us >
            fitness_get_schedule_time_us(firing->node) + TRIGGER_PLAN_AHEAD_MS * INT64_C(1000) ||
        (missed.count != 0 &&
         run->created_us > sys_wall_us() + TRIGGER_PLAN_AHEAD_MS * INT64_C(1000))) {
        due->wrong_keys++;
        runs_firing_postpone(firing, "");
        return;
    }
    const bool has_failed = missed.count == 0 && run_read_refusal(run, NULL) != RUN_REASON_NONE;
    due->times.missed = missed.count;
    due->times.last_us = missed.count != 0 ? missed.last_us : due->times.first_us;
    if (due->planner->ops->accepted != NULL) {
        due->planner->ops->accepted(due, run);
    }
    triggers_finish_due_firing(due, has_failed ? TRIGGER_FAILED : TRIGGER_ACCEPTED);
}

static void report_refused_firing(struct runs_firing *firing)
{
    const struct triggers_due *due = (struct triggers_due *)firing;

    if (due->planner->ops->refused != NULL) {
        due->planner->ops->refused(due);
    }
}

static void on_plan_timer(void *arg)
{
    static const struct runs_firing_source source = { RUN_TRIGGER_SCHEDULE, prepare_firing,
                                                      finish_firing, report_refused_firing };
    struct triggers_planner *p = arg;
    struct trigger_firing f;

    if (!p->node->triggers->loaded || !fitness_is_active(p->node)) {
        scope_timer_start(p->scope, &p->timer, INACTIVE_MS, 0, on_plan_timer, p);
        return;
    }
    update_plan_clock(p);
    update_plan_members(p);
    for (size_t i = 0; i < DUE_AT_ONCE && trigger_plan_pop_due_firing(p->plan, &f); i++) {
        struct triggers_due *due = scope_open(p->scope, sizeof *due, NULL);
        due->planner = p;
        due->times = f;
        due->firing = (struct runs_firing){ .node = p->node,
                                            .job = due->job,
                                            .trigger = due->name,
                                            .is_reported_by_source = p->ops->refused != NULL };
        runs_firing_begin(&due->firing, &source);
    }
    triggers_planner_wake(p);
}

/* ---- schedules ---- */

int triggers_plan_job_schedules(struct triggers_planner *p, struct str job, struct trigger_set *set,
                                const struct trigger_zone *const *zones)
{
    update_plan_clock(p);
    const int rc = trigger_plan_set_job_schedules(p->plan, job, set, zones);
    for (size_t i = 0; rc == 0 && set != NULL && i < set->schedules_len; i++) {
        triggers_merge_firing_counts(p, job, str_of(set->schedules[i].common.id));
    }
    triggers_planner_wake(p);
    return rc;
}

struct trigger_tally triggers_compute_firing_counts(struct triggers_planner *p, struct str job,
                                                    struct str id)
{
    update_plan_clock(p);
    return trigger_plan_get_firing_counts(p->plan, job, id);
}

void triggers_planner_init(struct triggers_planner *p, size_t max)
{
    const struct trigger_plan_config config = { .node = p->node->id32,
                                                .max = max,
                                                .members_max = MEMBERS_MAX,
                                                .k0 = sys_random_u64(),
                                                .k1 = sys_random_u64() };

    p->plan = trigger_plan_new(&config);
}
