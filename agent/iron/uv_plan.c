/*
 * Fires the schedules of all projects, with the same planner as the schedules of job documents
 * (agent/triggers/plan.h). Every node plans every schedule, the first live member in rendezvous
 * order fires it, and the firing's idempotency key prevents a duplicate run.
 *
 * The planner sees each schedule as a job of its own, named by the id. A schedule's last firing is
 * a separate row, so that a firing never undoes a cancel written on another node at the same time.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/cluster/rows.h"
#include "agent/cluster/uv_roster.h"
#include "agent/iron/uv_iron_internal.h"
#include "agent/triggers/plan.h"

/* The planner sees each IronWorker schedule as a job with one schedule, which has this name. It is
 * also the trigger name of the runs. */
#define NAME "iron"
/* Key prefix of the TABLE_SCHEDULE rows that hold an IronWorker schedule's last firing. The table's
 * other keys have a '/'. */
#define LAST "iron:"

enum {
    SCHEDULES_MAX = 200000, /* more schedules than fit in the shared table */
    TICK_MAX_MS = 10 * 1000,
    SWEEP_MS = 60 * 1000,
    STEPS_AT_ONCE = 8,
    SECOND_US = 1000000,
};

struct entry {
    struct iron_schedule s;
    size_t bytes;
};

struct firing {
    struct scope_hook end;
    struct iron *iron;
    char id[IRON_ID_CAP];
    int64_t planned_us;
    unsigned tries;
};

struct iron_plan {
    struct trigger_plan *plan;
    struct map entries;
    struct scope scope; /* owns the timers and the firings; iron_stop() ends it */
    struct scope_timer timer, sweep;
    /* record() is writing the row of a last firing, so last_came() ignores that row */
    bool recording;
};

int64_t iron_plan_now_us(const struct node *n)
{
    return fitness_wall_us(n);
}

/* ---- rows ---- */

static struct str last_key(char dst[sizeof LAST + IRON_ID_LEN], const char *id)
{
    (void)snprintf(dst, sizeof LAST + IRON_ID_LEN, LAST "%.24s", id);
    return str_of(dst);
}

/* Parses a row as JSON. Returns NULL if there is no such row. */
static struct json_doc *read_row(const struct iron *x, unsigned type, struct str key)
{
    struct table_row_view row;
    struct json_doc *doc = NULL;

    if (table_get(table_core(x->node->table), type, STR(""), key, &row) &&
        json_parse(row.value.p, row.value.n, NULL, &doc, NULL) == -ENOMEM) {
        base_out_of_memory("a schedule");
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
    char key[sizeof LAST + IRON_ID_LEN];
    AUTO_JSON struct json_doc *doc = read_row(x, TABLE_SCHEDULE, last_key(key, id));
    const struct json *row = doc != NULL ? json_root(doc) : NULL;

    *ret = (struct iron_firings){
        .count = json_count(row, "count"),
        .last_us = (int64_t)json_count(row, "fired_us"),
        .next_us = trigger_plan_next_us(x->plan->plan, str_of(id), STR(NAME)),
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

static void record(struct iron *x, const struct trigger_plan_effect *fx)
{
    AUTO_BUF struct buf row = BUF_INIT(256);
    char key[sizeof LAST + IRON_ID_LEN];
    struct iron_firings before;
    struct err e = { 0 };
    struct json_w w;

    iron_plan_firings(x, fx->job, &before);
    json_w_begin(&w, &row);
    json_kv_int(&w, "planned_us", fx->planned_us);
    json_kv_u64(&w, "count", fx->count);
    json_kv_int(&w, "fired_us",
                fx->count > before.count ? iron_plan_now_us(x->node) : before.last_us);
    json_w_end(&w);
    x->plan->recording = true;
    if (table_write(x->node->table, TABLE_SCHEDULE, last_key(key, fx->job), buf_str(&row), NULL,
                    NULL, &e) != 0) {
        log_warn("the last firing of schedule %s is not kept: %s", fx->job, err_text(&e));
    }
    x->plan->recording = false;
}

/* ---- firing ---- */

static void step(struct iron *x, struct trigger_plan_event *ev);
static void on_time(void *arg);

static void tick_after(struct iron *x, uint64_t ms)
{
    scope_timer_start(&x->plan->scope, &x->plan->timer, ms, 0, on_time, x);
}

static void fired(void *arg, const struct answer_error *error, const struct run *run, bool replayed)
{
    struct firing *f = arg;
    struct trigger_plan_event ev = { .type = TRIGGER_PLAN_FIRED,
                                     .job = str_of(f->id),
                                     .schedule = STR(NAME),
                                     .planned_us = f->planned_us,
                                     .status = error != NULL ? -EAGAIN : 0 };

    if (error != NULL && error->code != ANSWER_IGNORED && f->tries == 0) {
        log_warn("schedule %s could not be fired: %s; trying again", f->id, error->detail);
    }
    scope_hook_remove(&f->end);
    (void)scope_end(scope_of(f));
    step(f->iron, &ev);
}

static void firing_ended(void *arg)
{
    struct firing *f = arg;

    query_forget(f->iron->node, f);
}

static void fire(struct iron *x, const struct trigger_plan_effect *fx)
{
    static const struct answer_error held = { .code = ANSWER_IGNORED };
    AUTO_BUF struct buf payload = BUF_INIT(IRON_SCHEDULE_PAYLOAD_MAX);
    AUTO_BUF struct buf spec = BUF_INIT(2048);
    const struct iron_schedule *s = iron_plan_find(x, str_of(fx->job));
    struct job *job = s != NULL ? iron_job(x->node, str_of(s->job)) : NULL;
    struct firing *f = base_open(&x->plan->scope, sizeof *f, NULL);
    char key[TRIGGER_FIRING_KEY_CAP];
    struct digest hash;

    *f = (struct firing){ .iron = x, .planned_us = fx->planned_us, .tries = fx->tries };
    (void)str_copy(f->id, sizeof f->id, str_of(fx->job));
    scope_hook_add(scope_of(f), &f->end, firing_ended, f);
    if (job == NULL || runs_paused(x->node, job->name)) {
        runs_refuse(x->node, &held, fired, f);
        job_free(job);
        return;
    }
    (void)trigger_firing_key(STR("/2"), str_of(f->id), f->planned_us, key);
    iron_options_spec(&s->options, job, s->id, &spec);
    if (iron_plan_payload(x, s->id, &payload) != 0 || buf_error(&spec) != 0 ||
        digest_of(DIGEST_SHA256, key, strlen(key), &hash) != 0) {
        base_out_of_memory("a firing");
    }
    struct runs_submit_args submit = { .job = str_of(job->name),
                                       .document = buf_str(&spec),
                                       .payload = buf_str(&payload),
                                       .trigger = RUN_TRIGGER_SCHEDULE,
                                       .cause = { .trigger = STR(NAME) },
                                       .scheduled_us = f->planned_us,
                                       .idempotency_key = str_of(key) };
    memcpy(submit.request_hash, hash.b, sizeof submit.request_hash);
    runs_submit(x->node, &submit, fired, f);
    job_free(job);
}

static void step(struct iron *x, struct trigger_plan_event *ev)
{
    AUTO_MEM struct trigger_plan_effects *fx = base_new(sizeof *fx, "the plan of schedules");

    ev->now_us = iron_plan_now_us(x->node);
    if (trigger_plan_step(x->plan->plan, ev, fx) != 0) {
        base_out_of_memory("the plan of schedules");
    }
    for (size_t i = 0; i < fx->n; i++) {
        if (fx->v[i].type == TRIGGER_PLAN_FX_FIRE) {
            fire(x, &fx->v[i]);
        } else if (fx->v[i].type == TRIGGER_PLAN_FX_RECORD) {
            record(x, &fx->v[i]);
        }
    }
    const int64_t at_us = trigger_plan_deadline_us(x->plan->plan);
    const uint64_t ms = at_us <= ev->now_us ? 0 : (uint64_t)(at_us - ev->now_us) / 1000 + 1;
    if (at_us != INT64_MAX) { /* limit the wait, because the wall clock may jump */
        tick_after(x, ms < TICK_MAX_MS ? ms : TICK_MAX_MS);
    }
}

static void on_time(void *arg)
{
    struct iron *x = arg;
    uint32_t ids[MEMBERS_MAX];
    struct trigger_plan_event members = { .type = TRIGGER_PLAN_MEMBERS, .members = ids };
    struct trigger_plan_event tick = { .type = TRIGGER_PLAN_TICK };

    if (!fitness_is_active(x->node)) {
        tick_after(x, TRIGGER_PLAN_RETRY_MS);
        return;
    }
    members.members_len = member_ids(x->node, ids, MEMBERS_MAX);
    step(x, &members);
    for (unsigned i = 0; i < STEPS_AT_ONCE; i++) {
        step(x, &tick);
    }
}

/* ---- watching the table ---- */

static void hear_last(struct iron *x, const char *id)
{
    char key[sizeof LAST + IRON_ID_LEN];
    AUTO_JSON struct json_doc *doc = read_row(x, TABLE_SCHEDULE, last_key(key, id));
    struct trigger_plan_event ev = { .type = TRIGGER_PLAN_LAST,
                                     .job = str_of(id),
                                     .schedule = STR(NAME) };

    if (doc != NULL) {
        ev.planned_us = (int64_t)json_count(json_root(doc), "planned_us");
        ev.count = json_count(json_root(doc), "count");
        step(x, &ev);
    }
}

/* Gives a schedule to the planner. Missed times are made up for with one firing. A one-time
 * schedule is planned as "every minute, one run", so it is tried until it has fired. */
static void plan(struct iron *x, const struct iron_schedule *s)
{
    const struct trigger_zone *zone = trigger_zone_utc();
    const struct trigger_schedule one = {
        .common = { .name = NAME, .paused = s->cancelled },
        .cron = { .kind = TRIGGER_CRON_EVERY,
                  .every_s = s->every_s != 0 ? (int64_t)s->every_s : IRON_EVERY_MIN_S },
        .catch_up = TRIGGER_CATCH_UP_ONE,
        .start_us = s->start_us,
        .end_us = s->end_us,
        .times = s->every_s != 0 ? s->times : 1,
    };
    struct trigger_plan_event ev = { .type = TRIGGER_PLAN_JOB,
                                     .job = str_of(s->id),
                                     .set = trigger_set_of(&one),
                                     .zones = &zone,
                                     .anchor_us = s->updated_us / SECOND_US * SECOND_US - 1 };

    if (ev.set == NULL) {
        base_out_of_memory("a schedule");
    }
    step(x, &ev);
    trigger_set_unref(ev.set);
    hear_last(x, s->id);
}

static void schedule_came(void *arg, const struct table_row_view *row,
                          const struct table_row_view *old)
{
    struct iron *x = arg;
    AUTO_JSON struct json_doc *doc = NULL;
    const struct table_row_view *which = row != NULL ? row : old;
    struct trigger_plan_event gone = { .type = TRIGGER_PLAN_JOB,
                                       .job = which != NULL ? which->key : STR("") };

    if (x->stopped) {
        return;
    }
    struct entry *e = base_new(sizeof *e, "a schedule");
    mem_free(map_remove(&x->plan->entries, gone.job));
    if (row != NULL && json_parse(row->value.p, row->value.n, NULL, &doc, NULL) == 0 &&
        iron_schedule_parse(row->key, json_root(doc), &e->s) == 0 &&
        map_add(&x->plan->entries, str_of(e->s.id), e) == 0) {
        e->bytes = row->key.n + row->value.n;
        plan(x, &e->s);
    } else {
        mem_free(e);
        step(x, &gone);
    }
}

static void last_came(void *arg, const struct table_row_view *row, const struct table_row_view *old)
{
    struct iron *x = arg;
    char id[IRON_ID_CAP];

    if (!x->stopped && !x->plan->recording && row != NULL && str_starts(row->key, LAST) &&
        str_copy(id, sizeof id, str_slice(row->key, strlen(LAST), SIZE_MAX)) == 0) {
        hear_last(x, id);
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
        trigger_plan_next_us(x->plan->plan, str_of(s->id), STR(NAME)) != 0) {
        return false;
    }
    iron_plan_firings(x, s->id, &firings);
    return firings.last_us < before_us;
}

static void schedule_remove(struct iron *x, const char *id)
{
    char key[sizeof LAST + IRON_ID_LEN];

    (void)table_remove(x->node->table, TABLE_IRON, str_of(id), NULL, NULL, NULL);
    (void)table_remove(x->node->table, TABLE_SCHEDULE, last_key(key, id), NULL, NULL, NULL);
}

/* Cancels a schedule whose job (the IronWorker code package) was deleted, and drops its payload.
 * The row stays, because clients ask for the schedule and expect "cancelled". */
static void schedule_cancel(struct iron *x, const char *id, const struct job *deleted)
{
    AUTO_JOB_IRON struct job_iron iron = { 0 };
    AUTO_BUF struct buf row = BUF_INIT(IRON_SCHEDULE_PAYLOAD_MAX);
    struct iron_schedule s = *iron_plan_find(x, str_of(id));
    const bool has_name =
        deleted != NULL && deleted->iron != NULL && job_iron_read(deleted, &iron) == 0;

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
    struct iron_plan *p = base_new(sizeof *p, "the plan of schedules");
    const struct trigger_plan_config config = { .node = x->node->id32,
                                                .max = SCHEDULES_MAX,
                                                .members_max = MEMBERS_MAX,
                                                .k0 = sys_random_u64(),
                                                .k1 = sys_random_u64() };
    struct table_walk walk = { .type = TABLE_IRON };
    struct table_row_view row;

    x->plan = p;
    map_init(&p->entries, SCHEDULES_MAX, config.k0, config.k1);
    scope_init(&p->scope, &x->owner);
    scope_timer_start(&p->scope, &p->sweep, SWEEP_MS, SWEEP_MS, on_sweep, x);
    int rc = trigger_plan_new(&config, &p->plan);
    rc = rc != 0 ? rc : table_watch(x->node->table, &x->node->scope, TABLE_IRON, schedule_came, x);
    rc = rc != 0 ? rc : table_watch(x->node->table, &x->node->scope, TABLE_SCHEDULE, last_came, x);
    rc = rc != 0 ? rc : table_watch(x->node->table, &x->node->scope, TABLE_JOB, job_came, x);
    while (rc == 0 && table_next(table_core(x->node->table), &walk, &row)) {
        schedule_came(x, &row, NULL);
    }
    return rc != 0 ? err_set(e, rc, "plan the schedules of /2") : 0;
}

void iron_plan_stop(struct iron *x)
{
    (void)scope_end(&x->plan->scope);
}

void iron_plan_free(struct iron *x)
{
    struct entry *e;

    for (size_t pos = 0; (e = map_next(&x->plan->entries, &pos)) != NULL;) {
        mem_free(e);
    }
    map_release(&x->plan->entries);
    trigger_plan_free(x->plan->plan);
    x->plan = mem_free(x->plan);
}
