/*
 * Fires the schedules of all projects, with the same planner as the schedules of job documents
 * (agent/triggers/uv_planner.h). Every node plans every schedule, the first live member in
 * rendezvous order fires it, and the firing's idempotency key prevents a duplicate run.
 *
 * The planner sees each schedule as a job of its own, named by the id. A schedule's last firing is
 * a separate row, so that a firing never undoes a cancel written on another node at the same time.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/cluster/rows.h"
#include "agent/iron/uv_iron_internal.h"
#include "agent/triggers/uv_planner.h"
#include "common/mem.h"

/* The planner sees each IronWorker schedule as a job with one schedule, which has this name. It is
 * also the trigger name of the runs. */
#define NAME "iron"
/* Key prefix of the TABLE_SCHEDULE rows that hold an IronWorker schedule's last firing. The table's
 * other keys have a '/'. */
#define LAST "iron:"

enum {
    SCHEDULES_MAX = 200000, /* more schedules than fit in the shared table */
    SWEEP_MS = 60 * 1000,
    SECOND_US = 1000000,
};

struct entry {
    struct iron_schedule s;
    size_t bytes;
};

struct iron_plan {
    struct triggers_planner planner;
    struct map entries;
    struct scope scope; /* owns the timers and the firings; iron_stop() ends it */
    struct scope_timer sweep;
};

int64_t iron_plan_now_us(const struct node *n)
{
    return fitness_get_schedule_time_us(n);
}

/* ---- rows ---- */

static struct str format_key(char dst[TABLE_KEY_MAX + 1], struct str id, struct str name)
{
    (void)snprintf(dst, TABLE_KEY_MAX + 1, LAST "%.*s", STR_ARG(id));
    return str_of(dst);
}

/* Parses a row as JSON. Returns NULL if there is no such row. */
static struct json_doc *read_row(const struct iron *x, unsigned type, struct str key)
{
    struct table_row_view row;
    struct json_doc *doc = NULL;

    if (table_get(table_core(x->node->table), type, STR(""), key, &row)) {
        (void)json_parse(row.value.p, row.value.n, NULL, &doc, NULL);
    }
    return doc;
}

int iron_plan_payload(const struct iron *x, const char *id, struct buf *out)
{
    AUTO_JSON struct json_doc *doc = read_row(x, TABLE_IRON, str_of(id));
    return doc != NULL && buf_adds(out, json_text(json_root(doc), "payload")) != 0 ? -ENOMEM : 0;
}

void iron_plan_firings(const struct iron *x, const char *id, struct iron_firings *ret)
{
    const struct triggers_tally_row row =
        triggers_read_firing_counts(&x->plan->planner, str_of(id), STR(NAME));

    *ret = (struct iron_firings){
        .count = row.tally.fired,
        .last_us = row.fired_us,
        .next_us = trigger_plan_get_next_firing_us(x->plan->planner.plan, str_of(id), STR(NAME)),
    };
}

const struct iron_schedule *iron_plan_find(const struct iron *x, struct str id)
{
    const struct entry *e = map_get(&x->plan->entries, id);
    return e != NULL ? &e->s : NULL;
}

const struct iron_schedule *iron_plan_next(const struct iron *x, size_t *pos, size_t *ret_bytes)
{
    const struct entry *e = map_next(&x->plan->entries, pos);

    *ret_bytes = e != NULL ? e->bytes : 0;
    return e != NULL ? &e->s : NULL;
}

/* ---- firing ---- */

static const char *find_job(void *arg, const char *id)
{
    return iron_plan_find(arg, str_of(id))->job;
}

static void submit_due(struct triggers_due *due, const struct trigger_schedule *planned)
{
    AUTO_BUF struct buf payload = BUF_INIT(IRON_SCHEDULE_PAYLOAD_MAX);
    AUTO_BUF struct buf spec = BUF_INIT(2048);
    const struct iron *x = due->planner->arg;
    const struct iron_schedule *s = iron_plan_find(x, str_of(due->times.job));
    struct job *job = iron_job(x->node, str_of(s->job));
    char key[TRIGGER_FIRING_KEY_CAP];

    if (job == NULL) {
        runs_firing_postpone(&due->firing, "there is no such code package");
    } else if (runs_is_job_paused(x->node, job->name) && due->times.missed != 0) {
        triggers_finish_due_firing(due, TRIGGER_PAUSED);
    } else if (runs_is_job_paused(x->node, job->name)) {
        runs_firing_postpone(&due->firing, "");
    } else {
        iron_options_spec(&s->options, job, s->id, &spec);
        INSIST(iron_plan_payload(x, s->id, &payload) == 0);
        INSIST(buf_error(&spec) == 0);
        (void)trigger_format_firing_key(STR("/2"), str_of(s->id), due->times.first_us, key);
        triggers_submit_due_run(due, key, buf_str(&spec), buf_str(&payload));
    }
    job_free(job);
}

/* ---- watching the table ---- */

/* Gives a schedule to the planner. Missed times are made up for with one firing. A one-time
 * schedule is planned as "every minute, one run", and is never too late. */
static void plan(struct iron *x, const struct iron_schedule *s)
{
    const struct trigger_zone *zone = trigger_get_utc_zone();
    const struct trigger_schedule one = {
        .common = { .name = NAME, .id = NAME, .paused = s->cancelled },
        .cron = { .kind = TRIGGER_CRON_EVERY,
                  .every_s = s->every_s != 0 ? (int64_t)s->every_s : IRON_EVERY_MIN_S },
        .catch_up = TRIGGER_CATCH_UP_ONE,
        .start_us = s->start_us,
        .end_us = s->end_us,
        .times = s->every_s != 0 ? s->times : 1,
        .deadline_ms = s->every_s != 0 ? 0 : UINT64_C(1000) * UINT32_MAX,
        .anchor_us = s->updated_us / SECOND_US * SECOND_US - 1,
        .since_us = s->updated_us / SECOND_US * SECOND_US - 1,
    };
    struct trigger_set *set = trigger_make_single_schedule_set(&one);

    INSIST(triggers_plan_job_schedules(&x->plan->planner, str_of(s->id), set, &zone) == 0);
    trigger_set_unref(set);
}

static void schedule_came(void *arg, const struct table_row_view *row,
                          const struct table_row_view *old)
{
    struct iron *x = arg;
    AUTO_JSON struct json_doc *doc = NULL;
    const struct table_row_view *which = row != NULL ? row : old;
    const struct str id = which != NULL ? which->key : STR("");

    if (x->stopped) {
        return;
    }
    struct entry *e = mem_zalloc(sizeof *e);
    mem_free(map_remove(&x->plan->entries, id));
    if (row != NULL && json_parse(row->value.p, row->value.n, NULL, &doc, NULL) == 0 &&
        iron_schedule_parse(row->key, json_root(doc), &e->s) == 0 &&
        map_add(&x->plan->entries, str_of(e->s.id), e) == 0) {
        e->bytes = row->key.n + row->value.n;
        plan(x, &e->s);
    } else {
        mem_free(e);
        (void)triggers_plan_job_schedules(&x->plan->planner, id, NULL, NULL);
    }
}

static void last_came(void *arg, const struct table_row_view *row, const struct table_row_view *old)
{
    struct iron *x = arg;

    if (!x->stopped && row != NULL && str_starts(row->key, LAST)) {
        triggers_merge_firing_counts(&x->plan->planner, str_slice(row->key, strlen(LAST), SIZE_MAX),
                                     STR(NAME));
    }
}

/* ---- removing schedules ---- */

/* Should the schedule be removed? Yes if it ended more than store.retention ago, or if its row
 * arrived after its job (the IronWorker code package) was deleted. */
static bool is_over(const struct iron *x, const struct iron_schedule *s)
{
    const int64_t kept_us = (int64_t)x->node->settings.store.retention_ms * 1000;
    const int64_t before_us = iron_plan_now_us(x->node) - kept_us;
    struct iron_firings firings;
    int64_t deleted_ms = 0;

    if (s->deleted_code[0] == '\0' && table_deleted(table_core(x->node->table), TABLE_JOB, STR(""),
                                                    str_of(s->job), &deleted_ms)) {
        return true;
    }
    if (s->updated_us >= before_us ||
        trigger_plan_get_next_firing_us(x->plan->planner.plan, str_of(s->id), STR(NAME)) != 0) {
        return false;
    }
    iron_plan_firings(x, s->id, &firings);
    return firings.last_us < before_us;
}

static void schedule_remove(struct iron *x, const char *id)
{
    char key[TABLE_KEY_MAX + 1];

    (void)table_remove(x->node->table, TABLE_IRON, str_of(id), NULL, NULL, NULL);
    (void)table_remove(x->node->table, TABLE_SCHEDULE, format_key(key, str_of(id), STR(NAME)), NULL,
                       NULL, NULL);
}

/* Cancels a schedule whose job (the IronWorker code package) was deleted, and drops its payload.
 * The row stays, because clients ask for the schedule and expect "cancelled". */
static void schedule_cancel(struct iron *x, const char *id, const struct job *deleted)
{
    AUTO_JOB_IRON struct job_iron iron = { 0 };
    AUTO_BUF struct buf row = BUF_INIT(IRON_SCHEDULE_PAYLOAD_MAX);
    struct iron_schedule s = *iron_plan_find(x, str_of(id));
    const bool has_name = deleted != NULL && deleted->iron != NULL;

    if (has_name) {
        job_iron_read(deleted, &iron);
    }
    (void)str_copy(s.deleted_code, sizeof s.deleted_code, str_of(has_name ? iron.name : s.job));
    s.cancelled = true;
    s.updated_us = iron_plan_now_us(x->node);
    iron_schedule_row(&s, STR(""), &row);
    if (buf_error(&row) != 0 ||
        table_write(x->node->table, TABLE_IRON, str_of(id), buf_str(&row), NULL, NULL, NULL) != 0) {
        /* The row could not be rewritten. Remove it, or it would fire for a new job of the same
         * name. */
        schedule_remove(x, id);
    }
}

/* Appends the ids of this job's schedules. With an empty job name, appends those for which
 * is_over() is true. */
static void ids_find(const struct iron *x, struct str job, struct buf *ids)
{
    const struct entry *e;

    for (size_t pos = 0; (e = map_next(&x->plan->entries, &pos)) != NULL;) {
        if (job.n != 0 ? str_eqs(job, e->s.job) && e->s.deleted_code[0] == '\0'
                       : is_over(x, &e->s)) {
            (void)buf_add(ids, e->s.id, IRON_ID_CAP);
        }
    }
}

static void job_came(void *arg, const struct table_row_view *row, const struct table_row_view *old)
{
    AUTO_BUF struct buf ids = BUF_INIT((size_t)SCHEDULES_MAX * IRON_ID_CAP);
    struct iron *x = arg;
    struct job *job = NULL;

    if (x->stopped || row != NULL || old == NULL || old->key.n == 0) {
        return;
    }
    ids_find(x, old->key, &ids);
    if (ids.len != 0) {
        (void)row_job_parse(old->key, old->value, &job, NULL);
    }
    for (size_t at = 0; at < ids.len; at += IRON_ID_CAP) {
        schedule_cancel(x, ids.data + at, job);
    }
    job_free(job);
}

static void on_sweep(void *arg)
{
    AUTO_BUF struct buf ids = BUF_INIT((size_t)SCHEDULES_MAX * IRON_ID_CAP);

    ids_find(arg, STR(""), &ids);
    for (size_t at = 0; at < ids.len; at += IRON_ID_CAP) {
        schedule_remove(arg, ids.data + at);
    }
}

/* ---- startup and shutdown ---- */

int iron_plan_start(struct iron *x, struct err *e)
{
    struct iron_plan *p = mem_zalloc(sizeof *p);
    static const struct triggers_planner_ops ops = {
        .format_key = format_key, .submit = submit_due, .find_job = find_job, .records_time = true
    };
    struct table_walk walk = { .type = TABLE_IRON };
    struct table_row_view row;

    x->plan = p;
    map_init(&p->entries, SCHEDULES_MAX, sys_random_u64(), sys_random_u64());
    scope_init(&p->scope, &x->owner);
    scope_timer_start(&p->scope, &p->sweep, SWEEP_MS, SWEEP_MS, on_sweep, x);
    p->planner =
        (struct triggers_planner){ .node = x->node, .scope = &p->scope, .ops = &ops, .arg = x };
    triggers_planner_init(&p->planner, SCHEDULES_MAX);
    int rc = table_watch(x->node->table, &x->node->scope, TABLE_IRON, schedule_came, x);
    rc = rc != 0 ? rc : table_watch(x->node->table, &x->node->scope, TABLE_SCHEDULE, last_came, x);
    rc = rc != 0 ? rc : table_watch(x->node->table, &x->node->scope, TABLE_JOB, job_came, x);
    while (rc == 0 && table_next(table_core(x->node->table), &walk, &row)) {
        schedule_came(x, &row, NULL);
    }
    return rc != 0 ? err_set(e, rc, "cannot start the scheduler of the IronWorker API (/2)") : 0;
}

void iron_plan_stop(struct iron *x)
{
    (void)scope_end(&x->plan->scope);
}

void iron_plan_free(struct iron *x)
{
    map_release_with_values(&x->plan->entries);
    trigger_plan_free(x->plan->planner.plan);
    x->plan = mem_free(x->plan);
}
