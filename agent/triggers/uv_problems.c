/*
 * Schedules and sensors that start no runs, for the list of problems.
 *
 * A schedule's row counts its firings and its missed times, but does not say which came last. So at
 * the first skip after a firing, the node keeps a copy of the previous row as "JOB/skipped:NAME".
 * The schedule is skipping for as long as the copy has the current number of firings. Copies are
 * TABLE_FIRED rows, so uv_last.c deletes them with their job.
 */
#include "agent/triggers/uv_problems.h"

#include <stdio.h>

#include "agent/triggers/uv_triggers_internal.h"

enum { KEY_CAP = TABLE_KEY_MAX + 1, LISTED_MAX = 8192 };
#define SKIPPED "skipped:"

struct counts {
    int64_t fired, missed;
};

static struct counts parse_counts(struct str row)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct counts c = { 0, 0 };

    if (json_parse(row.p, row.n, NULL, &doc, NULL) == 0) {
        (void)json_int(json_get(json_root(doc), "count"), &c.fired);
        (void)json_int(json_get(json_root(doc), "missed"), &c.missed);
    }
    return c;
}

/* Returns how many times were skipped between two rows, or 0 if the schedule fired in between. */
static int64_t count_skips(struct str earlier, struct str later)
{
    const struct counts a = parse_counts(earlier);
    const struct counts b = parse_counts(later);

    return a.fired == b.fired && a.missed >= 0 && b.missed > a.missed ? b.missed - a.missed : 0;
}

static void on_schedule_row(void *arg, const struct table_row_view *row,
                            const struct table_row_view *old)
{
    struct node *n = arg;
    const struct str before = old != NULL ? old->value : STR("{}");
    struct table_row_view copy;
    char key[KEY_CAP];
    struct str job;

    if (row == NULL || !str_eqs(row->writer, n->settings.node.name) ||
        count_skips(before, row->value) == 0) {
        return;
    }
    struct str schedule = row->key;
    (void)str_split(&schedule, '/', &job);
    (void)snprintf(key, sizeof key, "%.*s/" SKIPPED "%.*s", STR_ARG(job), STR_ARG(schedule));
    if (!table_get(table_core(n->table), TABLE_FIRED, STR(""), str_of(key), &copy) ||
        count_skips(copy.value, row->value) == 0) {
        (void)table_write(n->table, TABLE_FIRED, str_of(key), before, NULL, NULL, NULL);
    }
}

int triggers_watch_skips(struct node *n)
{
    return table_watch(n->table, &n->scope, TABLE_SCHEDULE, on_schedule_row, n);
}

/* Returns the members that `write` adds to the trigger in GET /v1/triggers. */
static struct json_doc *describe_trigger(const struct triggers_one *t,
                                         void (*write)(const struct triggers_one *t,
                                                       struct json_w *w))
{
    AUTO_BUF struct buf text = BUF_INIT(LISTED_MAX);
    struct json_doc *doc = NULL;
    struct json_w w;

    json_w_begin(&w, &text);
    write(t, &w);
    json_w_end(&w);
    (void)json_parse(text.data, text.len, NULL, &doc, NULL);
    return doc;
}

/* Has the trigger started a run since then, as `agent trigger fire` does? */
static bool has_run_since(const struct triggers_one *t, int64_t since_ms)
{
    AUTO_JSON struct json_doc *doc = describe_trigger(t, triggers_last_write);
    struct ulid run;

    return doc != NULL &&
           ulid_parse(str_of(json_text(json_get(json_root(doc), "last"), "run")), &run) == 0 &&
           (int64_t)ulid_ms(run) > since_ms;
}

static void report_skips(struct node *n, struct problem p, struct str copy,
                         const struct problem_sink *sink)
{
    const struct triggers_one t = {
        .node = n,
        .job = triggers_entry(n, p.subject),
        .kind = &triggers_kind_schedules,
        .common = trigger_find(triggers_find(n, p.subject), TRIGGER_SCHEDULES, p.part),
    };
    struct table_row_view row;
    char key[KEY_CAP];

    (void)snprintf(key, sizeof key, "%.*s/%.*s", STR_ARG(p.subject), STR_ARG(p.part));
    if (t.common == NULL || t.common->paused ||
        !table_get(table_core(n->table), TABLE_SCHEDULE, STR(""), str_of(key), &row)) {
        return;
    }
    const int64_t skips = count_skips(copy, row.value);
    if (skips != 0 && !has_run_since(&t, row.written_ms)) {
        p.at_us = row.written_ms * 1000;
        problem_report(sink, p, "%s has skipped %lld time%s of its schedule %s", t.job->name,
                       (long long)skips, skips == 1 ? "" : "s", t.common->name);
    }
}

void triggers_report_schedules(struct node *n, const struct problem_sink *sink)
{
    struct table_walk walk = { .type = TABLE_FIRED };
    struct table_row_view row;
    struct triggers_refused r;

    for (size_t pos = 0; triggers_refused_next(n, &pos, &r);) {
        const struct problem p = { PROBLEM_SCHEDULE_REFUSED, .subject = r.job, .part = r.schedule };
        problem_report(sink, p, "%.*s is not started by its schedule %.*s: %.*s", STR_ARG(r.job),
                       STR_ARG(r.schedule), STR_ARG(r.reason));
    }
    while (table_next(table_core(n->table), &walk, &row)) {
        struct problem p = { .code = PROBLEM_SCHEDULE_SKIPPED };
        struct str rest = row.key;
        if (str_split(&rest, '/', &p.subject) && str_starts(rest, SKIPPED)) {
            p.part = str_slice(rest, sizeof SKIPPED - 1, rest.n);
            report_skips(n, p, row.value, sink);
        }
    }
}

static void report_sensor(const struct triggers_one *t, const struct problem_sink *sink)
{
    AUTO_JSON struct json_doc *doc = describe_trigger(t, t->kind->list);
    const char *why = doc != NULL ? json_text(json_root(doc), "problem") : "";
    const struct problem p = { PROBLEM_SENSOR_BLOCKED, .subject = str_of(t->job->name),
                               .part = str_of(t->common->name) };

    if (why[0] != '\0' && !t->common->paused) {
        problem_report(sink, p, "%s is not started by its sensor %s: %s", t->job->name,
                       t->common->name, why);
    }
}

void triggers_report_sensors(struct node *n, const struct problem_sink *sink)
{
    struct triggers_one t = { .node = n, .kind = &triggers_kind_sensors };

    for (size_t pos = 0; (t.job = map_next(&n->triggers->jobs, &pos)) != NULL;) {
        for (size_t i = 0; i < t.job->set->sensors_len; i++) {
            t.item = &t.job->set->sensors[i];
            t.common = &t.job->set->sensors[i].common;
            report_sensor(&t, sink);
        }
    }
}
