/*
 * The rounds of a fan-in whose jobs are all planned by schedules. A round's number is its last
 * planned time (schedules/pairing.h). The kinds of rows (uv_fan.c) are:
 *
 *   time     the recent rounds
 *   past     a round whose `time` row a later round has taken, as in a backfill
 *   latest   the latest end of each frequent job, ranked by its planned time
 */
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "agent/triggers/after/uv_fan.h"
#include "agent/triggers/after/uv_graph.h"
#include "agent/triggers/identity.h"
#include "agent/triggers/pipelines/uv_pipelines_internal.h"
#include "common/sys/sys.h"

enum {
    SECOND_US = 1000000,
    ASK_MS = 10 * 1000,     /* between searches for a run that has not ended */
    BACKFILL_WAIT_S = 3600, /* a backfill's end waits so long for those of the other jobs */
    PAST_KEPT_MS = 7 * 86400 * 1000,
};

static const struct trigger_entry *find_job(const struct node *n, const struct trigger_after *a,
                                            size_t row)
{
    return triggers_find_planning_job(n, trigger_after_get_job(a, row));
}

/* The jobs of one schedule's pipeline make a join, and rounds only when they are run by hand. */
bool triggers_has_planned_rounds(const struct node *n, const struct trigger_after *a)
{
    bool is_join = true;

    for (size_t row = 0; row < a->jobs_len; row++) {
        if (find_job(n, a, row) == NULL) {
            return false;
        }
        is_join = is_join && find_job(n, a, row) == find_job(n, a, 0);
    }
    return !is_join && cluster_supports_protocol(n, PROTOCOL_0_7);
}

/* Finds the end's round, at first and after an edit of one of the jobs. */
static void update_pairing(struct triggers_fan_end *e, const struct trigger_after *a)
{
    uint64_t revisions = 0;

    for (size_t row = 0; row < a->jobs_len; row++) {
        revisions = map_hash(revisions, 0, &find_job(e->node, a, row)->updated_us, sizeof(int64_t));
    }
    if (revisions == e->revisions) {
        return;
    }
    struct trigger_timetable jobs[TRIGGER_AFTER_JOBS_MAX];
    for (size_t row = 0; row < a->jobs_len; row++) {
        const struct trigger_entry *x = find_job(e->node, a, row);
        jobs[row].schedules = x->set->schedules;
        jobs[row].len = trigger_after_find_row(a, trigger_after_get_job(a, row)) == row
                            ? x->set->schedules_len
                            : 0;
        for (size_t i = 0; i < jobs[row].len; i++) {
            jobs[row].zones[i] = triggers_find_zone_or_utc(x->name, x->set->schedules[i].zone);
        }
    }
    e->pairing = trigger_pair_times(jobs, a->jobs_len, e->entry.job, e->planned_us);
    e->entry.number = (uint64_t)(e->pairing.last_us / SECOND_US);
    e->revisions = revisions;
    e->absent = 0;
    e->is_added = false;
}

/* Reads the entry's round, and adds the entry's end unless its job has a fit end there already. */
static struct trigger_round update_round(struct triggers_fan_end *e, const struct trigger_after *a,
                                         const struct trigger_round_entry *entry, bool may_replace)
{
    const char *job = e->what.job;

    e->row = triggers_format_round_key(job, a, "time", entry->number % TRIGGER_ROUND_ROWS);
    struct trigger_round r = triggers_read_round(e->node, e->row);
    if (r.number > entry->number) {
        e->row = triggers_format_round_key(job, a, "past", entry->number);
        r = triggers_read_round(e->node, e->row);
        if (r.number == 0) {
            triggers_remove_rows(e->node, TABLE_SCHEDULE,
                                 triggers_format_round_prefix(job, a, "past").text,
                                 sys_wall_us() / 1000 - PAST_KEPT_MS);
        }
    }
    if (r.number != entry->number) {
        r = (struct trigger_round){ .number = entry->number };
    }
    if ((may_replace || r.ends[entry->job][0].rank == 0) &&
        trigger_round_add_planned_end(&r, entry)) {
        triggers_write_round(e, e->row, &r);
    }
    return r;
}

/* ---- times that have passed without an end ---- */

struct search {
    struct triggers_fan_end *end;
    uint64_t revisions;
    uint8_t job;
    struct ulid candidate;        /* may be the scheduled run, if its key has expired */
    bool wants_step;              /* the job follows the scheduled one */
    struct trigger_origin origin; /* of the schedule */
};

static bool is_node_missing(const struct node *n)
{
    struct roster_absent absent;

    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        if (absent.counts) {
            return true;
        }
    }
    return false;
}

/* A run that has ended may have no outbox entry for the fan-in: it may be older than the trigger.
 */
static void record_search_result(const struct search *s, const struct run *root,
                                 const struct pipeline_view *v)
{
    struct triggers_fan_end *e = s->end;
    const struct trigger_after *a =
        trigger_after_find_by_position(triggers_find(e->node, str_of(e->what.job)), e->what.place);

    if (a == NULL || s->revisions != e->revisions) {
        return;
    }
    const char *job = trigger_after_get_job(a, s->job);
    const struct pipeline_step *step = v != NULL ? pipeline_find_newest_step(v, job) : NULL;
    const struct run *run = step != NULL ? &step->run : root;
    const bool is_of_time = run != NULL && run->scheduled_us == e->pairing.times[s->job].at_us;
    if (is_of_time && strcmp(run->job, job) == 0 && run_is_ended(run)) {
        const struct trigger_round_entry entry = { .run = run->id,
                                                   .number = e->entry.number,
                                                   .job = s->job,
                                                   .is_unfit =
                                                       !pipeline_run_end_matches_trigger(a, run) };
        (void)update_round(e, a, &entry, false);
    } else if (is_of_time && (v == NULL || v->state == RUN_RUNNING)) {
        e->unfinished[s->job] = run_get_pipeline(run);
    } else if (!is_node_missing(e->node)) {
        e->absent |= 1U << s->job;
    }
}

static void on_candidate_read(void *arg, const struct pipeline_view *v)
{
    const struct search *s = arg;

    if (v->root != NULL &&
        trigger_is_from_predecessor(triggers_get_run_origin(v->root), s->origin)) {
        record_search_result(s, NULL, NULL);
    } else if (!v->lacks_step || v->is_exhaustive) {
        record_search_result(s, v->root, v);
    }
    (void)scope_end(scope_of(arg));
}

static void on_key_checked(void *arg, enum answer_code code, const struct run *run)
{
    struct search *s = arg;

    s->candidate = run != NULL ? run->id : s->candidate;
    if (code == ANSWER_OK && (run == NULL || s->wants_step) && !ulid_is_zero(s->candidate)) {
        pipelines_read_steps_and_state(s->end->node, scope_of(s), s->candidate, on_candidate_read,
                                       s);
        return;
    }
    if (code == ANSWER_OK) {
        record_search_result(s, run, NULL);
    }
    (void)scope_end(scope_of(s));
}

/* A paused or skipped time leaves no trace, except that its idempotency key names no run. Returns
 * false if one of the times is from before its schedule was made. */
static bool search_lacking_runs(struct triggers_fan_end *e, const struct trigger_after *a,
                                uint32_t lacking)
{
    const uint64_t now_ms = loop_now_ms(e->node->loop);

    if (now_ms < e->ask_ms ||
        (e->is_backfill && (sys_wall_us() - e->stored.ended_us) / SECOND_US < BACKFILL_WAIT_S)) {
        return true;
    }
    for (size_t row = 0; row < a->jobs_len; row++) {
        if ((lacking >> row & 1) == 0) {
            continue;
        }
        const struct trigger_entry *x = find_job(e->node, a, row);
        const struct trigger_time time = e->pairing.times[row];
        const struct trigger_schedule *s = &x->set->schedules[time.schedule];
        if (time.at_us <= s->common.created_us && !e->is_backfill) {
            return false;
        }
        if (triggers_is_schedule_past(e->node, x->name, s, time.at_us)) {
            struct search *search = scope_open(scope_of(e), sizeof *search, NULL);
            *search = (struct search){ e,
                                       e->revisions,
                                       (uint8_t)row,
                                       e->unfinished[row],
                                       strcmp(x->name, trigger_after_get_job(a, row)) != 0,
                                       s->common.origin };
            if (ulid_is_zero(search->candidate)) {
                search->candidate =
                    triggers_get_last_run(e->node, x->name, RUN_TRIGGER_SCHEDULE, &s->common);
            }
            e->ask_ms = now_ms + ASK_MS;
            triggers_find_scheduled_run(e->node, scope_of(search), x->name, s, time.at_us,
                                        on_key_checked, search);
        }
    }
    return true;
}

/* ---- the round's run ---- */

static enum trigger_round_step describe_start(struct triggers_fan_end *e,
                                              const struct trigger_after *a,
                                              const struct trigger_round *r)
{
    const struct trigger_round latest =
        triggers_read_round(e->node, triggers_format_round_key(e->what.job, a, "latest", 0));
    const uint32_t frequent = trigger_after_list_rows(a) & ~e->pairing.paired;

    e->inputs = trigger_round_list_inputs(r, e->pairing.paired, &e->entry);
    (void)snprintf(e->key, sizeof e->key, "after:%s:%u:%llu:%llx", e->what.job, a->place,
                   (unsigned long long)r->number,
                   (unsigned long long)map_hash(0, 0, e->inputs.runs, sizeof e->inputs.runs));
    for (size_t row = 0; row < a->jobs_len; row++) {
        if ((frequent >> row & 1) == 0) {
            continue;
        }
        if (latest.ends[row][0].rank + (uint64_t)e->pairing.period_s <= r->number) {
            return TRIGGER_ROUND_WAIT; /* that end is from an earlier period */
        }
        e->inputs.runs[e->inputs.len++] = latest.ends[row][0].run;
    }
    return TRIGGER_ROUND_START;
}

static void describe_failure(struct triggers_fan_end *e, const struct trigger_after *a,
                             const struct trigger_round *r)
{
    const size_t row = (size_t)__builtin_ctz(trigger_round_list_failed_jobs(r, e->absent));
    const struct ulid run = r->ends[row][0].run;

    e->inputs.len = 0;
    (void)snprintf(e->key, sizeof e->key, "after:%s:%u:%llu:failed", e->what.job, a->place,
                   (unsigned long long)r->number);
    if (ulid_is_zero(run)) {
        (void)snprintf(e->error, sizeof e->error, "'%s' has no run for %s: fire that time",
                       trigger_after_get_job(a, row), TIME_TEXT(e->pairing.times[row].at_us));
    } else {
        (void)snprintf(e->error, sizeof e->error, "'%s' has not succeeded: retry its run %s",
                       trigger_after_get_job(a, row), ULID_TEXT(run));
    }
}

static void record_frequent_end(struct triggers_fan_end *e, const struct trigger_after *a)
{
    const struct triggers_round_key row = triggers_format_round_key(e->what.job, a, "latest", 0);
    struct trigger_round latest = triggers_read_round(e->node, row);
    const int64_t at_us = e->planned_us != 0 ? e->planned_us : e->stored.ended_us;
    const struct trigger_round_end end = { e->entry.run, (uint64_t)(at_us / SECOND_US) };

    if (!e->entry.is_unfit && trigger_round_add(&latest, 1, e->entry.job, end)) {
        triggers_write_round(e, row, &latest);
    }
}

enum trigger_round_step triggers_advance_planned_round(struct triggers_fan_end *e,
                                                       const struct trigger_after *a)
{
    const enum trigger_round_step unused =
        e->entry.is_unfit ? TRIGGER_ROUND_CLOSE : TRIGGER_ROUND_SKIP;

    update_pairing(e, a);
    if ((e->pairing.paired >> e->entry.job & 1) == 0) {
        record_frequent_end(e, a);
        return TRIGGER_ROUND_CLOSE;
    }
    if (e->planned_us == 0 || e->entry.number == 0) {
        return unused;
    }
    /* Only a user repeats a round. A time that has fired twice in a failover does not. */
    const bool is_repeat = e->is_backfill || e->what.user_retries != 0;
    const struct trigger_round r = update_round(e, a, &e->entry, is_repeat && !e->is_added);
    const uint32_t lacking = e->pairing.paired & ~trigger_round_list_fit_jobs(&r);
    const enum trigger_round_step step = trigger_round_judge(&r, e->pairing.paired, e->absent);
    e->is_added = e->write_error.code == 0;
    if (step == TRIGGER_ROUND_CLOSE || (e->entry.is_unfit && (lacking >> e->entry.job & 1) == 0)) {
        return TRIGGER_ROUND_CLOSE; /* the round has run, or the time has a run that succeeded */
    }
    if (step == TRIGGER_ROUND_START) {
        return describe_start(e, a, &r);
    }
    if (step == TRIGGER_ROUND_WAIT) {
        return search_lacking_runs(e, a, lacking) ? TRIGGER_ROUND_WAIT : unused;
    }
    if (a->on == TRIGGER_AFTER_FAILED || a->on == TRIGGER_AFTER_MISSED) {
        return unused; /* a period in which some job did not fail is no failure */
    }
    describe_failure(e, a, &r);
    return TRIGGER_ROUND_FAIL;
}
