/* The schedules of job documents: gives them to a planner (uv_planner.h), tracks their runs for
 * `overlap`, and describes them for the API. */
#include <errno.h>
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "agent/table/uv_table.h"
#include "agent/triggers/schedules/plain.h"
#include "agent/triggers/schedules/sys_zone.h"
#include "agent/triggers/uv_planner.h"
#include "agent/triggers/uv_problems.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    SCHEDULES_MAX = 1000000,
    ZONES_MS = 3600 * 1000, /* interval for checking the host's time zone files */
    NEXT_SHOWN = 5,
    METRICS_MAX = 1000, /* most schedules that get metric series */
};

/* A run that a schedule fired and that has not ended. */
struct active {
    struct list link;
    struct ulid id; /* the map's key */
    char job[RUN_JOB_CAP];
    char schedule[TRIGGER_NAME_MAX + 1]; /* its id; "": a user has fired it, and it has not begun */
    struct trigger_origin origin;
    bool has_pipeline; /* the run's pipeline is running; the run itself may have ended */
    enum { TURN_NONE, TURN_REQUESTED, TURN_HELD } turn; /* with `overlap_of: pipeline` */
    bool is_replaced; /* a later firing has asked to cancel the run or its pipeline */
};

struct triggers_schedules {
    struct triggers_planner planner;
    struct scope_timer zones_timer;
    struct map active; /* struct active by run id */
    struct list actives;
};

static struct triggers_schedules *get_schedules_state(const struct node *n)
{
    return n->triggers->own[TRIGGER_SCHEDULES];
}

static void on_fitness_changed(struct node *n)
{
    triggers_planner_wake(&get_schedules_state(n)->planner);
}

/* ---- tallies, published in the shared table ---- */

static struct str format_schedule_key(char dst[TABLE_KEY_MAX + 1], struct str job, struct str id)
{
    (void)snprintf(dst, TABLE_KEY_MAX + 1, "%.*s/%.*s", STR_ARG(job), STR_ARG(id));
    return str_of(dst);
}

uint64_t triggers_count_firings(const struct node *n, const char *job, const char *schedule)
{
    return triggers_read_firing_counts(&get_schedules_state(n)->planner, str_of(job),
                                       str_of(schedule))
        .tally.fired;
}

int triggers_restore_firing_count(struct node *n, const char *job, const char *schedule,
                                  uint64_t count, struct err *e)
{
    struct triggers_planner *p = &get_schedules_state(n)->planner;
    struct trigger_tally tally =
        triggers_read_firing_counts(p, str_of(job), str_of(schedule)).tally;

    if (count <= tally.fired) {
        return 0;
    }
    tally.fired = count;
    return triggers_write_firing_counts(p, str_of(job), str_of(schedule), &tally, e);
}

void triggers_on_schedule_row_changed(void *arg, const struct table_row_view *row,
                                      const struct table_row_view *old)
{
    struct str id = row != NULL ? row->key : STR("");
    struct str job;

    if (str_find(id, ':') < 0 && str_split(&id, '/', &job)) {
        triggers_merge_firing_counts(&get_schedules_state(arg)->planner, job, id);
    }
}

/* ---- firing ---- */

static void drop_active_run(struct triggers_schedules *t, struct active *a)
{
    (void)map_remove(&t->active, ulid_key(&a->id));
    list_remove(&a->link);
    mem_free(a);
}

bool triggers_is_firing_of_schedule(const struct run *run, struct str id)
{
    char key[TRIGGER_FIRING_KEY_CAP];
    uint8_t hash[32];

    triggers_hash_request(
        str_of(trigger_format_firing_key(str_of(run->job), id, run->scheduled_us, key)), hash);
    return memcmp(hash, run->request_hash, sizeof hash) == 0;
}

bool triggers_is_repeat(const struct run *run)
{
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(run);

    return run->trigger == RUN_TRIGGER_API && cause.state.n != 0 && str_eqs(cause.job, run->job);
}

bool triggers_is_backfill(const struct run *run)
{
    char id[RUN_JOB_CAP];

    if (run->scheduled_us == 0) {
        return false;
    }
    if (run->trigger == RUN_TRIGGER_SCHEDULE) {
        return !triggers_is_firing_of_schedule(run, str_of(run_read_trigger_id(run, id)));
    }
    return triggers_is_repeat(run) || run_read_step(run).is_backfill;
}

/* Returns the schedule of a run that has this schedule id, or NULL if that schedule is deleted. */
static const struct trigger_schedule *find_present_schedule(const struct trigger_set *set,
                                                            const char *id,
                                                            struct trigger_origin run)
{
    const struct trigger_schedule *s =
        (const struct trigger_schedule *)trigger_find_by_id(set, TRIGGER_SCHEDULES, str_of(id));

    return s != NULL && !trigger_is_from_predecessor(run, s->common.origin) ? s : NULL;
}

void triggers_count_adopted_firing(struct node *n, const struct run *run)
{
    struct triggers_planner *p = &get_schedules_state(n)->planner;
    char id[RUN_JOB_CAP];

    if (run->trigger != RUN_TRIGGER_SCHEDULE || run_read_missed(run).count != 0) {
        return;
    }
    (void)run_read_trigger_id(run, id);
    const struct trigger_origin origin = triggers_get_run_origin(run);
    if (fitness_is_active(n) && triggers_is_firing_of_schedule(run, str_of(id)) &&
        find_present_schedule(triggers_find(n, str_of(run->job)), id, origin) != NULL) {
        triggers_count_firing(p, str_of(run->job), str_of(id), run->scheduled_us);
    }
}

/* Returns the run's schedule if that restricts `overlap`, or NULL. */
static const struct trigger_schedule *find_schedule_with_overlap_rule(const struct trigger_set *set,
                                                                      const struct active *a)
{
    const struct trigger_schedule *s = find_present_schedule(set, a->schedule, a->origin);

    return s != NULL && s->overlap != TRIGGER_OVERLAP_ALLOW ? s : NULL;
}

/* Reports the run to the job's coordinator, if its schedule restricts `overlap`. */
static void report_active_run(struct node *n, struct active *a, const struct trigger_set *set)
{
    const struct trigger_schedule *s = find_schedule_with_overlap_rule(set, a);
    if (s != NULL &&
        (!a->has_pipeline || s->overlap_of_pipeline || runs_is_in_local_queue(n, a->id))) {
        runs_overlap_hold_permit(n, a->id, a->job, a->schedule);
    }
}

static struct active *add_active_run(struct node *n, const struct run *run)
{
    struct active *a = mem_zalloc(sizeof *a);

    a->id = run->id;
    a->origin = triggers_get_run_origin(run);
    (void)str_copy(a->job, sizeof a->job, str_of(run->job));
    INSIST(map_add(&get_schedules_state(n)->active, ulid_key(&a->id), a) == 0);
    list_push_back(&get_schedules_state(n)->actives, &a->link);
    return a;
}

void triggers_track_scheduled_run(struct node *n, const struct run *run)
{
    if (run->trigger == RUN_TRIGGER_SCHEDULE && !run_is_ended(run) &&
        runs_is_in_local_queue(n, run->id) &&
        map_get(&get_schedules_state(n)->active, ulid_key(&run->id)) == NULL &&
        run_read_refusal(run, NULL) == RUN_REASON_NONE) {
        struct active *a = add_active_run(n, run);
        if (!triggers_is_firing_of_schedule(run, str_of(run_read_trigger_id(run, a->schedule)))) {
            a->schedule[0] = '\0';
        }
        report_active_run(n, a, triggers_find(n, str_of(run->job)));
    }
}

/* Also for a backfill or a firing by hand, which nothing has tracked so far. */
static struct active *find_or_add_begun_run(struct node *n, const struct run *run)
{
    struct active *a = map_get(&get_schedules_state(n)->active, ulid_key(&run->id));

    a = a != NULL ? a : add_active_run(n, run);
    if (a->schedule[0] == '\0') {
        (void)run_read_trigger_id(run, a->schedule);
    }
    return a;
}

bool triggers_has_schedule_with_pipeline_rule(const struct node *n, const char *job)
{
    const struct trigger_set *set = triggers_find(n, str_of(job));

    for (size_t i = 0; set != NULL && i < set->schedules_len; i++) {
        if (set->schedules[i].overlap_of_pipeline) {
            return true;
        }
    }
    return false;
}

static void hold_turn(struct node *n, struct active *a)
{
    a->turn = TURN_HELD;
    runs_overlap_hold_turn(n, a->id, a->job, a->schedule);
}

bool triggers_take_turn(struct node *n, struct ulid root)
{
    struct active *a = map_get(&get_schedules_state(n)->active, ulid_key(&root));

    if (a == NULL || a->turn != TURN_REQUESTED || !triggers_has_pipeline_overlap_rule(n, root)) {
        return true;
    }
    if (runs_overlap_is_turn_granted(n, root, a->job)) {
        hold_turn(n, a);
    }
    return a->turn == TURN_HELD;
}

void triggers_track_begun_run(struct node *n, const struct run *run)
{
    if (run->trigger == RUN_TRIGGER_SCHEDULE && !run_is_of_batch(run) &&
        triggers_has_schedule_with_pipeline_rule(n, run->job) &&
        runs_is_in_local_queue(n, run->id)) {
        struct active *a = find_or_add_begun_run(n, run);
        if (triggers_has_pipeline_overlap_rule(n, run->id)) {
            hold_turn(n, a);
        }
    }
}

void triggers_track_scheduled_pipeline(struct node *n, const struct run *root)
{
    if (root->trigger != RUN_TRIGGER_SCHEDULE || run_read_refusal(root, NULL) != RUN_REASON_NONE) {
        return;
    }
    struct active *a = find_or_add_begun_run(n, root);
    a->has_pipeline = true;
    report_active_run(n, a, triggers_find(n, str_of(a->job)));
    /* A root that is about to be retried has to wait for its turn. */
    if (root->state != RUN_SUCCEEDED || !triggers_has_pipeline_overlap_rule(n, root->id)) {
        return;
    }
    /* A pipeline that has ended before has given its turn away. */
    const struct run_outbox_entry *entry = run_find_pipeline_entry(root);
    if (a->turn == TURN_HELD || entry == NULL || entry->end == RUN_RUNNING) {
        hold_turn(n, a);
    } else if (a->turn == TURN_NONE) {
        a->turn = TURN_REQUESTED;
        runs_overlap_request_turn(n, a->id, a->job, a->schedule);
    }
}

void triggers_mark_replaced_run(struct node *n, struct ulid run)
{
    struct active *a = map_get(&get_schedules_state(n)->active, ulid_key(&run));

    if (a != NULL) {
        a->is_replaced = true;
    }
}

/* Counts a replaced run, or ends the count. A run that has ended by itself just before it was
 * replaced has not been cancelled. */
static void record_replacement(struct node *n, const struct active *a, bool is_cancelled)
{
    if (a->is_replaced && is_cancelled) {
        triggers_count_replaced_run(n, a->job, a->schedule, a->id);
    } else if (!is_cancelled && a->schedule[0] != '\0') {
        triggers_clear_replaced_runs(n, a->job, a->schedule);
    }
}

void triggers_untrack_scheduled_pipeline(struct node *n, struct ulid root, bool has_ended)
{
    const struct run end = { .reason = RUN_REASON_EXIT };
    struct active *a = map_get(&get_schedules_state(n)->active, ulid_key(&root));

    if (a != NULL && a->has_pipeline && !runs_is_in_local_queue(n, root)) {
        if (has_ended && triggers_has_pipeline_overlap_rule(n, root)) {
            record_replacement(n, a, a->is_replaced);
        }
        runs_overlap_release_permit(n, root, has_ended ? &end : NULL);
        drop_active_run(get_schedules_state(n), a);
    }
}

bool triggers_has_pipeline_overlap_rule(const struct node *n, struct ulid run)
{
    const struct active *a = map_get(&get_schedules_state(n)->active, ulid_key(&run));
    const struct trigger_schedule *s =
        a != NULL ? find_schedule_with_overlap_rule(triggers_find(n, str_of(a->job)), a) : NULL;

    return s != NULL && s->overlap_of_pipeline;
}

static void submit_due_run(struct triggers_due *due, const struct trigger_schedule *s)
{
    const struct trigger_firing *f = &due->times;
    char key[TRIGGER_FIRING_KEY_CAP];

    triggers_submit_due_run(
        due, trigger_format_firing_key(str_of(f->job), str_of(f->id), f->first_us, key),
        trigger_get_run_overrides(&s->common), trigger_get_payload_option(&s->common));
}

static void on_run_accepted(const struct triggers_due *due, const struct run *run)
{
    triggers_track_scheduled_run(due->firing.node, run);
    if (due->firing.failure == RUN_REASON_NONE || due->firing.waits_for_job) {
        triggers_publish_schedule_refusal(due->firing.node, due->job, due->times.id, NULL);
    }
}

static void on_run_refused(const struct triggers_due *due)
{
    if (due->firing.failure != RUN_REASON_NONE || runs_firing_is_overdue(&due->firing)) {
        triggers_publish_schedule_refusal(due->firing.node, due->job, due->times.id,
                                          due->firing.why);
    }
}

void triggers_schedule_on_run_end(struct node *n, struct ulid run, const struct run *end)
{
    struct triggers_schedules *t = get_schedules_state(n);
    struct active *a = map_get(&t->active, ulid_key(&run));

    if (a != NULL && !n->closing &&
        !(end != NULL && a->has_pipeline && triggers_has_pipeline_overlap_rule(n, run))) {
        if (end != NULL) {
            record_replacement(n, a, end->state == RUN_CANCELLED);
        }
        runs_overlap_release_permit(n, run, end);
        drop_active_run(t, a);
    }
}

void triggers_untrack_scheduled_run(struct node *n, struct ulid run)
{
    triggers_schedule_on_run_end(n, run, NULL);
}

static void on_overlap_rule_changed(struct node *n, const char *job, const struct trigger_set *set)
{
    bool has_overlap = false;
    bool may_have_runs = job_core_has_job(runs_get_queue(n), job);

    for (size_t i = 0; i < set->schedules_len; i++) {
        has_overlap = has_overlap || set->schedules[i].overlap != TRIGGER_OVERLAP_ALLOW;
        may_have_runs = may_have_runs || set->schedules[i].overlap_of_pipeline;
    }
    if (!has_overlap || !may_have_runs) {
        return;
    }
    LIST_EACH (l, &get_schedules_state(n)->actives) {
        struct active *a = LIST_ITEM(l, struct active, link);
        if (strcmp(a->job, job) != 0) {
            continue;
        }
        report_active_run(n, a, set);
        if (find_present_schedule(set, a->schedule, a->origin) == NULL) {
            runs_overlap_release_permit(n, a->id, &(struct run){ .reason = RUN_REASON_EXIT });
        }
    }
}

/* ---- documents ---- */

static void check_schedule_time_zones(struct node *n, const char *job,
                                      const struct trigger_set *set, struct job_problems *problems)
{
    if (set->schedules_len != 0) {
        triggers_reload_time_zones(n);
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
const struct trigger_zone *triggers_find_zone_or_utc(const char *job, const char *name)
{
    static const char right[] = "right/";
    const struct trigger_zone *zone = trigger_get_utc_zone();

    if (trigger_zone_find(str_of(name), &zone, NULL) != 0 &&
        (!str_starts(str_of(name), right) ||
         trigger_zone_find(str_of(name + sizeof right - 1), &zone, NULL) != 0)) {
        log_error("job '%s': time zone '%s' is not known here: its schedule uses UTC instead", job,
                  name);
    }
    return zone;
}

uint64_t triggers_count_past_occurrences(const struct node *n, const char *job,
                                         const struct trigger_schedule *s, int64_t until_us)
{
    const struct triggers_tally_row row = triggers_read_firing_counts(
        &get_schedules_state(n)->planner, str_of(job), str_of(s->common.id));

    return trigger_count_occurrences_with_tally(&row.tally, s,
                                                triggers_find_zone_or_utc(job, s->zone), until_us);
}

static void plan_job_schedules(struct triggers_schedules *t, const struct trigger_entry *x)
{
    const struct trigger_zone *zones[TRIGGER_PER_JOB_MAX];

    for (size_t i = 0; i < x->set->schedules_len; i++) {
        zones[i] = triggers_find_zone_or_utc(x->name, x->set->schedules[i].zone);
    }
    if (triggers_plan_job_schedules(&t->planner, str_of(x->name), x->set, zones) != 0) {
        log_error("the schedules of job '%s' will not fire: there are too many schedules", x->name);
    }
}

/* Replans all schedules if the host's time zone rules have changed. */
void triggers_reload_time_zones(struct node *n)
{
    const struct trigger_entry *x;
    size_t pos = 0;
    size_t changed = trigger_zones_refresh();

    if (changed == 0) {
        return;
    }
    while ((x = map_next(&n->triggers->jobs, &pos)) != NULL) {
        if (x->set->schedules_len != 0) {
            plan_job_schedules(get_schedules_state(n), x);
        }
    }
    trigger_zones_free_replaced();
    log_info("the rules of %zu time zones have changed; time zone data: %s", changed,
             trigger_get_zone_data_version());
}

static void on_zone_reload_timer(void *n)
{
    triggers_reload_time_zones(n);
}

/* Replans the job, and removes the rows of schedules that it no longer has. */
static void on_job_changed(struct node *n, const struct trigger_entry *before,
                           const struct trigger_entry *now)
{
    if (now != NULL) {
        on_overlap_rule_changed(n, now->name, now->set);
        plan_job_schedules(get_schedules_state(n), now);
    } else {
        (void)triggers_plan_job_schedules(&get_schedules_state(n)->planner, str_of(before->name),
                                          NULL, NULL);
    }
    for (size_t i = 0; before != NULL && i < before->set->schedules_len; i++) {
        const char *id = before->set->schedules[i].common.id;
        char key[TABLE_KEY_MAX + 1];
        if (now == NULL || trigger_find_by_id(now->set, TRIGGER_SCHEDULES, str_of(id)) == NULL) {
            (void)table_remove(n->table, TABLE_SCHEDULE,
                               format_schedule_key(key, str_of(before->name), str_of(id)), NULL,
                               NULL, NULL);
            triggers_publish_schedule_refusal(n, before->name, id, NULL);
            triggers_delete_missed_run_row(n, before->name, id);
            triggers_clear_replaced_runs(n, before->name, id);
        }
    }
}

void triggers_find_next_firing(struct node *n, const char *job, int64_t *at_us)
{
    const struct trigger_set *set = triggers_find(n, str_of(job));

    for (size_t i = 0; set != NULL && i < set->schedules_len; i++) {
        const struct trigger_schedule *s = &set->schedules[i];
        const int64_t at = trigger_plan_get_next_firing_us(get_schedules_state(n)->planner.plan,
                                                           str_of(job), str_of(s->common.id));
        if (at != 0 && at < *at_us && !s->common.paused) {
            *at_us = at;
        }
    }
}

/* ---- for the API ---- */

/* Writes the schedule's next times, both in UTC and in its own zone. */
static void write_next_firing_times(const struct triggers_one *t, struct json_w *w)
{
    const struct trigger_schedule *s = t->item;
    const struct trigger_zone *zone = trigger_get_utc_zone();
    const struct trigger_plan *plan = get_schedules_state(t->node)->planner.plan;
    int64_t at = trigger_plan_get_next_firing_us(plan, str_of(t->job->name), str_of(s->common.id));
    uint64_t left =
        trigger_plan_count_remaining_firings(plan, str_of(t->job->name), str_of(s->common.id));

    (void)trigger_zone_find(str_of(s->zone), &zone, NULL);
    json_kv_arr(w, "next");
    for (uint64_t i = 0; i < NEXT_SHOWN && i < left && at != 0; i++) {
        char text[TIME_TEXT_CAP];
        struct trigger_offset o = trigger_zone_get_utc_offset(zone, at / 1000000);
        int minutes = (o.seconds < 0 ? -o.seconds : o.seconds) / 60;
        struct trigger_civil c = trigger_convert_seconds_to_date(at / 1000000 + o.seconds);
        json_w_obj(w);
        json_kv_time(w, "at", at);
        (void)snprintf(text, sizeof text, "%04d-%02d-%02dT%02d:%02d:%02d%c%02d:%02d",
                       c.year % 10000, c.month, c.day, c.hour, c.minute, c.second,
                       o.seconds < 0 ? '-' : '+', minutes / 60 % 100, minutes % 60);
        json_kv_cstr(w, "local", text);
        json_w_end(w);
        if (!trigger_find_next_occurrence(s, zone, at, &at)) {
            at = 0;
        }
    }
    json_w_end(w);
}

/* Is the registered schedule paused, or has it made all of its `run_times`? */
static bool is_schedule_stopped(const struct node *n, struct str job,
                                const struct trigger_schedule *s)
{
    return s->common.paused ||
           trigger_plan_count_remaining_firings(get_schedules_state(n)->planner.plan, job,
                                                str_of(s->common.id)) == 0;
}

static bool has_only_past_times(const struct node *n, struct str job,
                                const struct trigger_schedule *s)
{
    const struct trigger_zone *zone = trigger_get_utc_zone();
    int64_t next_us;

    if (n->triggers->real == NULL) {
        return !is_schedule_stopped(n, job, s) &&
               trigger_plan_get_next_firing_us(get_schedules_state(n)->planner.plan, job,
                                               str_of(s->common.id)) == 0;
    }
    /* A draft's schedule is not planned. It continues the registered one of its name. */
    const struct trigger_entry *x = map_get(&n->triggers->real->jobs, job);
    for (size_t i = 0; x != NULL && i < x->set->schedules_len; i++) {
        const struct trigger_schedule *old = &x->set->schedules[i];
        if (strcmp(old->common.name, s->common.name) == 0 && is_schedule_stopped(n, job, old)) {
            return false;
        }
    }
    (void)trigger_zone_find(str_of(s->zone), &zone, NULL);
    return !s->common.paused && !trigger_find_next_occurrence(s, zone, s->since_us, &next_us);
}

void triggers_write_schedule_warning(struct node *n, struct str job, size_t i, struct buf *out)
{
    const struct trigger_schedule *s = &triggers_find(n, job)->schedules[i];

    trigger_warn_of_cron_mistake(str_of(s->text), out);
    if (out->len == 0 && has_only_past_times(n, job, s)) {
        (void)buf_adds(out, "all of its times are past: it does not run");
    }
}

static void describe_schedule(const struct triggers_one *t, struct json_w *w)
{
    const struct trigger_schedule *s = t->item;
    const struct trigger_tally tally = triggers_compute_firing_counts(
        &get_schedules_state(t->node)->planner, str_of(t->job->name), str_of(s->common.id));

    json_kv_cstr(w, "cron", s->text);
    json_kv_cstr(w, "time_zone", s->zone);
    json_kv_bool(w, "paused", s->common.paused);
    write_next_firing_times(t, w);
    json_kv_u64(w, "fired", tally.fired);
    json_kv_u64(w, "missed", tally.missed);
    json_kv_u64(w, "skipped", tally.overlapped + tally.paused);
    triggers_write_last_missed_run(t, w);
    triggers_write_schedule_refusal(t, w);
}

static void report_skipped_firings(const struct triggers_one *t, const struct problem_sink *sink)
{
    const struct triggers_tally_row row = triggers_read_firing_counts(
        &get_schedules_state(t->node)->planner, str_of(t->job->name), str_of(t->common->id));
    const unsigned long long skips = row.tally.overlapped_in_row;
    const struct problem p = { PROBLEM_SCHEDULE_SKIPPED, .subject = str_of(t->job->name),
                               .part = str_of(t->common->name), .at_us = row.written_us };

    if (skips != 0 && triggers_get_last_run_time_us(t) <= row.written_us) {
        problem_report(
            sink, p, "%s has skipped %llu time%s of its schedule %s: an earlier run had not ended",
            t->job->name, skips, skips == 1 ? "" : "s", t->common->name);
    }
}

void triggers_report_schedule_problems(struct node *n, const struct problem_sink *sink)
{
    struct triggers_one t = { .node = n, .kind = &triggers_kind_schedules };
    struct triggers_refused r;

    for (size_t pos = 0; triggers_next_schedule_refusal(n, &pos, &r);) {
        const struct problem p = { PROBLEM_SCHEDULE_REFUSED, .subject = r.job, .part = r.schedule };
        problem_report(sink, p, "%.*s is not started by its schedule %.*s: %.*s", STR_ARG(r.job),
                       STR_ARG(r.schedule), STR_ARG(r.reason));
    }
    for (size_t pos = 0; (t.job = map_next(&n->triggers->jobs, &pos)) != NULL;) {
        for (size_t i = 0; i < t.job->set->schedules_len; i++) {
            t.common = &t.job->set->schedules[i].common;
            if (t.job->set->schedules[i].overlap == TRIGGER_OVERLAP_FORBID && !t.common->paused) {
                report_skipped_firings(&t, sink);
            }
            if (t.job->set->schedules[i].overlap == TRIGGER_OVERLAP_REPLACE && !t.common->paused) {
                triggers_report_replaced_runs(&t, sink);
            }
        }
    }
}

bool triggers_schedule_is_active(const struct node *n, struct str job, struct str schedule)
{
    return trigger_plan_get_next_firing_us(get_schedules_state(n)->planner.plan, job, schedule) !=
           0;
}

bool triggers_is_schedule_past(const struct node *n, const char *job,
                               const struct trigger_schedule *s, int64_t planned_us)
{
    const int64_t next_us = trigger_plan_get_next_firing_us(get_schedules_state(n)->planner.plan,
                                                            str_of(job), str_of(s->common.id));

    if (next_us == 0) { /* it is paused, or has no further times */
        return planned_us <= fitness_get_schedule_time_us(n);
    }
    return planned_us < next_us;
}

static void test_schedule(const struct triggers_one *t, const struct triggers_input *in,
                          struct json_w *w)
{
    triggers_write_test_result(w, t, true,
                               "a schedule fires at its planned times, whatever the input");
    write_next_firing_times(t, w);
}

/* ---- metrics ---- */

/* The metric values of one schedule. A time is 0 if there is none. */
struct figures {
    struct telemetry_label labels[TELEMETRY_JOB_LABELS + 1];
    int64_t last_us;
    int64_t next_us;
    uint64_t missed;
};

static void read_schedule_metrics(struct node *n, struct str job, const struct trigger *t,
                                  struct figures *ret)
{
    const struct triggers_planner *p = &get_schedules_state(n)->planner;
    const struct trigger_tally tally = triggers_read_firing_counts(p, job, str_of(t->id)).tally;

    telemetry_job_labels(ret->labels, job);
    ret->labels[TELEMETRY_JOB_LABELS] = (struct telemetry_label){ "schedule", str_of(t->name) };
    ret->next_us = trigger_plan_get_next_firing_us(p->plan, job, str_of(t->id));
    ret->last_us = tally.last_us;
    ret->missed = tally.missed + tally.overlapped;
}

static void write_timestamp_metric(struct buf *out, const char *name, const struct figures *f,
                                   int64_t at_us)
{
    if (at_us > 0) {
        telemetry_prom_seconds(out, name, f->labels, ARRAY_LEN(f->labels), (uint64_t)at_us);
    }
}

void triggers_write_schedule_metrics(struct node *n, struct buf *out)
{
    static const char last[] = "agent_schedule_last_timestamp_seconds";
    static const char next[] = "agent_schedule_next_timestamp_seconds";
    static const char missed[] = "agent_schedule_missed_total";
    const struct trigger_entry *x;
    size_t len = 0;

    if (n->table == NULL || n->closing) {
        return;
    }
    AUTO_MEM struct figures *all = mem_zalloc(METRICS_MAX * sizeof *all);
    for (size_t at = 0; len < METRICS_MAX && (x = map_next(&n->triggers->jobs, &at)) != NULL;) {
        for (size_t i = 0; i < x->set->schedules_len && len < METRICS_MAX; i++) {
            read_schedule_metrics(n, str_of(x->name), &x->set->schedules[i].common, &all[len++]);
        }
    }
    telemetry_prom_family(out, "agent_schedules", TELEMETRY_GAUGE, "Schedules of all jobs.");
    telemetry_prom_u64(out, "agent_schedules", NULL, 0,
                       trigger_plan_count_schedules(get_schedules_state(n)->planner.plan));
    telemetry_prom_family(out, last, TELEMETRY_GAUGE,
                          "When the schedule was last due, whether it fired or missed.");
    for (size_t i = 0; i < len; i++) {
        write_timestamp_metric(out, last, &all[i], all[i].last_us);
    }
    telemetry_prom_family(out, next, TELEMETRY_GAUGE, "When the schedule is due next.");
    for (size_t i = 0; i < len; i++) {
        write_timestamp_metric(out, next, &all[i], all[i].next_us);
    }
    telemetry_prom_family(out, missed, TELEMETRY_COUNTER,
                          "Times at which the schedule was due and no node started a run.");
    for (size_t i = 0; i < len; i++) {
        telemetry_prom_u64(out, missed, all[i].labels, ARRAY_LEN(all[i].labels), all[i].missed);
    }
}

/* ---- startup and shutdown ---- */

static int start_schedules(struct node *n, void *arg, struct err *e)
{
    static const struct triggers_planner_ops ops = { .format_key = format_schedule_key,
                                                     .submit = submit_due_run,
                                                     .accepted = on_run_accepted,
                                                     .refused = on_run_refused };
    struct triggers_schedules *t = arg;

    t->planner = (struct triggers_planner){ .node = n, .scope = &n->scope, .ops = &ops };
    /* no limit here: the run queue bounds the active runs */
    map_init(&t->active, SIZE_MAX, sys_random_u64(), sys_random_u64());
    list_init(&t->actives);
    scope_timer_start(&n->scope, &t->zones_timer, ZONES_MS, ZONES_MS, on_zone_reload_timer, n);
    triggers_planner_init(&t->planner, SCHEDULES_MAX);
    return 0;
}

static void on_jobs_loaded(struct node *n)
{
    struct triggers_schedules *t = get_schedules_state(n);

    triggers_planner_wake(&t->planner);
    if (trigger_plan_count_schedules(t->planner.plan) != 0) {
        log_info("%zu schedules are loaded; time zone data: %s",
                 trigger_plan_count_schedules(t->planner.plan), trigger_get_zone_data_version());
    }
}

static void free_schedules_state(void *arg)
{
    struct triggers_schedules *t = arg;

    LIST_EACH_SAFE (l, &t->actives) {
        mem_free(LIST_ITEM(l, struct active, link));
    }
    map_release(&t->active);
    trigger_plan_free(t->planner.plan);
}

const struct trigger_kind triggers_kind_schedules = {
    .name = "schedule",
    .size = sizeof(struct trigger_draft),
    .name_at = offsetof(struct trigger_draft, name),
    .run = RUN_TRIGGER_SCHEDULE,
    .read = trigger_read_schedule,
    .pack = trigger_compact_schedules,
    .check = check_schedule_time_zones,
    .own_size = sizeof(struct triggers_schedules),
    .start = start_schedules,
    .release = free_schedules_state,
    .loaded = on_jobs_loaded,
    .fitness = on_fitness_changed,
    .changed = on_job_changed,
    .list = describe_schedule,
    .test = test_schedule,
};
