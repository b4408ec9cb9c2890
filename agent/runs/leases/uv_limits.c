/* The limits in force for each job: those of its document in the shared table, and those of its
 * quota. The limits in a run's record are used only when the table lacks the document. */
#include "agent/runs/leases/uv_limits.h"

#include <string.h>

#include "agent/cluster/rows.h"
#include "common/mem.h"
#include "common/sys/sys.h"

/* Within this time after a job's limits have changed, the other members get the job's row, and the
 * records of recently started attempts reach the store. */
enum { SETTLE_MS = 100 };

/* A job whose document has a limit. */
struct limited {
    char name[RUN_JOB_CAP];
    struct lease_limit limits[LEASE_SCOPES];
    struct buf schedules; /* ids of the schedules with an `overlap`, each terminated by a NUL */
    struct list unread;   /* in runs_limits.unread */
    /* link in runs_limits.deleted once the job is deleted: its remaining runs keep its limits */
    struct list deleted;
};

struct runs_limits {
    struct node *node;
    struct map jobs;
    struct list unread; /* jobs with a rate whose starts are still to be read from the store */
    struct list deleted;
    bool reading;
    uint64_t settled_ms;
    struct scope_timer timer;
};

static struct limited *find_limited_job(const struct node *n, struct str name)
{
    return map_get(&n->runs->limits->jobs, name);
}

unsigned runs_get_job_limits(const struct node *n, const char *job, const struct run *run,
                             struct lease_job *ret)
{
    const struct limited *x = find_limited_job(n, str_of(job));
    struct lease_limit *key = &ret->limits[LEASE_PER_KEY];
    struct lease_limit *whole = &ret->limits[LEASE_PER_JOB];
    struct quota most;

    memset(ret, 0, sizeof *ret);
    if (job[0] == '\0') {
        return 0;
    }
    (void)str_copy(ret->name, sizeof ret->name, str_of(job));
    if (x != NULL) {
        memcpy(ret->limits, x->limits, sizeof ret->limits);
    } else if (run != NULL && (run->policy.concurrency | run->policy.concurrency_per_key) != 0 &&
               !table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(job), NULL)) {
        whole->concurrency = run->policy.concurrency;
        key->concurrency = run->policy.concurrency_per_key;
    }
    const char *prefix = runs_find_quota(n, job, &most);
    if (prefix != NULL) {
        (void)str_copy(ret->quota_prefix, sizeof ret->quota_prefix, str_of(prefix));
        ret->quota = (struct lease_amount){ most.active.runs, most.active.memory_bytes,
                                            most.active.disk_bytes };
    }
    ret->exclusive = prefix != NULL || (whole->concurrency | key->concurrency) != 0 ||
                     (x != NULL && x->schedules.len != 0);
    return (ret->exclusive || (whole->starts | key->starts) != 0 ? JOB_LIMITED : 0U) |
           ((key->concurrency | key->starts) != 0 ? JOB_LIMITED_BY_KEY : 0U) |
           (prefix != NULL ? JOB_LIMITED_BY_QUOTA : 0U);
}

const char *runs_find_schedule_with_overlap_rule(const struct node *n, const struct run *run)
{
    const struct limited *x =
        run->trigger == RUN_TRIGGER_SCHEDULE ? find_limited_job(n, str_of(run->job)) : NULL;
    char id[RUN_JOB_CAP];

    if (x == NULL || x->schedules.len == 0) {
        return "";
    }
    (void)run_read_trigger_id(run, id);
    for (struct str rest = buf_str(&x->schedules), name; str_split(&rest, '\0', &name);) {
        if (name.n != 0 && str_eqs(name, id)) {
            return name.p;
        }
    }
    return "";
}

/* ---- reading past starts from the store ---- */

static uint32_t get_longest_rate_period_ms(const struct limited *x)
{
    const uint32_t key = x->limits[LEASE_PER_KEY].period_ms;
    const uint32_t whole = x->limits[LEASE_PER_JOB].period_ms;

    return key > whole ? key : whole;
}

static void read_next_start_times(void *arg);

/* Counts the attempt starts that were read from the store against their jobs' rate limits. Skips
 * the runs of live members, which report their own starts. */
static void on_start_times_read(void *arg, int status, const struct job_start *v, size_t len)
{
    struct runs_limits *all = arg;
    struct node *n = all->node;
    const int64_t now_us = sys_wall_us();
    struct lease_job job;

    if (status != 0) {
        log_error("jobs may exceed their rate limits for a while, because the start times "
                  "of earlier runs could not be read: %s",
                  err_name(status));
    }
    for (size_t i = 0; i < len; i++) {
        const struct lease_use use = { .id = { v[i].run, v[i].attempt },
                                       .job = &job,
                                       .key = v[i].profile };
        const uint64_t ago_ms = now_us > v[i].at_us ? (uint64_t)(now_us - v[i].at_us) / 1000 : 0;
        if (member_find_live_by_id(n, v[i].owner) == NULL &&
            runs_get_job_limits(n, v[i].job, NULL, &job) != 0) {
            lease_record_attempt_start(runs_refresh_lease_clock(n), &use, ago_ms);
        }
    }
    all->reading = false;
    read_next_start_times(all);
}

/* Reads past attempt starts from the store for the next jobs in `unread`. One pass over the store
 * serves all jobs whose rate limits have the same period. */
static void read_next_start_times(void *arg)
{
    struct runs_limits *all = arg;
    struct node *n = all->node;
    AUTO_BUF struct buf names = BUF_INIT(SIZE_MAX / 2);
    const uint64_t now = loop_now_ms(n->loop);

    if (now < all->settled_ms) {
        scope_timer_start(&n->scope, &all->timer, all->settled_ms - now, 0, read_next_start_times,
                          all);
        return;
    }
    if (all->reading || list_empty(&all->unread) || !n->ready) {
        (void)runs_get_lease_core(n); /* makes the lease core check whether it is ready now */
        return;
    }
    const uint32_t period_ms =
        get_longest_rate_period_ms(LIST_ITEM(all->unread.next, struct limited, unread));
    (void)buf_addc(&names, ' ');
    LIST_EACH_SAFE (pos, &all->unread) {
        struct limited *x = LIST_ITEM(pos, struct limited, unread);
        if (get_longest_rate_period_ms(x) == period_ms) {
            (void)buf_addf(&names, "%s ", x->name);
            list_remove(&x->unread);
        }
    }
    all->reading = true;
    INSIST(buf_error(&names) == 0);
    job_store_starts(n->store, &n->scope, buf_str(&names),
                     sys_wall_us() - (int64_t)period_ms * 1000, on_start_times_read, all);
}

static void schedule_start_time_read(struct runs_limits *all, struct limited *x)
{
    if (get_longest_rate_period_ms(x) != 0 && list_empty(&x->unread)) {
        list_push_back(&all->unread, &x->unread);
    }
}

void runs_limits_load_start_times(struct node *n)
{
    struct runs_limits *all = n->runs->limits;
    struct limited *x;

    for (size_t i = 0; (x = map_next(&all->jobs, &i)) != NULL;) {
        schedule_start_time_read(all, x);
    }
    read_next_start_times(all);
}

bool runs_limits_are_settled(const struct node *n)
{
    const struct runs_limits *all = n->runs->limits;

    return !all->reading && list_empty(&all->unread) && loop_now_ms(n->loop) >= all->settled_ms;
}

/* ---- changes ---- */

/* Notifies the queue and the lease core that the job's document or quota has changed. */
static void notify_limits_changed(struct node *n, const char *job)
{
    struct runs_limits *all = n->runs->limits;
    struct lease_job spec;
    struct job_event ev = { .type = JOB_EV_LIMITS,
                            .job = spec.name,
                            .limits = runs_get_job_limits(n, job, NULL, &spec) };
    const void *pos = NULL;
    struct run run;

    if (ev.limits == 0) {
        lease_drop_job_tickets(runs_get_lease_core(n), job);
    }
    /* Needed even without limits: the lease core keeps its records (tickets) for a schedule's
     * `overlap`, and they may move to another coordinator. */
    lease_update_job_limits(runs_get_lease_core(n), &spec, true);
    if (ev.limits != 0) {
        while (job_core_each_active(get_run_queue(n), job, &pos, &run)) {
            runs_lease_hold_permit(n, &run, run.state == RUN_RUNNING);
        }
        runs_count_replaced_attempts_in_limits(n, &spec);
        all->settled_ms = loop_now_ms(n->loop) + SETTLE_MS;
        read_next_start_times(all);
    }
    n->runs->leases->on_event(n, &ev);
}

static void on_quota_changed(struct node *n, const char *prefix)
{
    AUTO_BUF struct buf names = BUF_INIT(SIZE_MAX / 2);
    struct job_job_counts queued;
    const char *job;

    /* Collect the names of the jobs to notify. The prefix itself is listed too: it stands for the
     * jobs whose runs are only on other members. */
    (void)buf_add(&names, prefix, strlen(prefix) + 1);
    for (const void *pos = NULL; job_core_each(get_run_queue(n), &pos, &queued);) {
        (void)buf_add(&names, queued.job, strlen(queued.job) + 1);
    }
    for (size_t pos = 0; (job = lease_get_next_job_name(runs_get_lease_core(n), &pos)) != NULL;) {
        if (!job_core_has_job(get_run_queue(n), job)) {
            (void)buf_add(&names, job, strlen(job) + 1);
        }
    }
    INSIST(buf_error(&names) == 0);
    for (struct str rest = buf_str(&names), name; str_split(&rest, '\0', &name);) {
        if (str_starts(name, prefix)) {
            notify_limits_changed(n, name.p);
        }
    }
}

static struct limited *find_or_add_job(struct node *n, struct str name)
{
    struct limited *x = find_limited_job(n, name);

    if (x == NULL) {
        x = mem_zalloc(sizeof *x);
        (void)str_copy(x->name, sizeof x->name, name);
        buf_init(&x->schedules, 0);
        list_init(&x->unread);
        list_init(&x->deleted);
        INSIST(map_add(&n->runs->limits->jobs, str_of(x->name), x) == 0);
    }
    return x;
}

static void remove_job_limits(struct node *n, struct limited *x)
{
    (void)map_remove(&n->runs->limits->jobs, str_of(x->name));
    list_remove(&x->unread);
    list_remove(&x->deleted);
    buf_release(&x->schedules);
    mem_free(x);
}

static const struct lease_limit none[LEASE_SCOPES];

static void remove_job_if_unlimited(struct node *n, struct limited *x)
{
    if (x->schedules.len == 0 && memcmp(x->limits, none, sizeof none) == 0) {
        remove_job_limits(n, x);
    }
}

/* Lists the ids (agent/triggers/identity.h) of the job's schedules that have an `overlap`.
 * This does not use agent/triggers, because runs are recovered before the triggers are loaded. */
static void list_schedules_with_overlap_rule(const struct job *job, struct buf *out)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_JSON struct json_doc *ids = NULL;
    const char *ids_text = job->trigger_ids != NULL ? job->trigger_ids : "{}";
    size_t index = 0;

    if (job->triggers == NULL || json_parse(ids_text, strlen(ids_text), NULL, &ids, NULL) != 0 ||
        json_parse(job->triggers, strlen(job->triggers), NULL, &doc, NULL) != 0) {
        return;
    }
    for (const struct json *s = json_first(json_root(doc), "schedules"); s != NULL;
         s = s->next, index++) {
        const char *overlap = json_text(s, "overlap");
        const char *id = json_text(json_at(json_get(json_root(ids), "schedules"), index), "id");
        const char *name = id[0] != '\0' ? id : json_text(s, "name");
        if (overlap[0] != '\0' && strcmp(overlap, "allow") != 0) {
            (void)(name[0] != '\0' ? buf_adds(out, name) : buf_addf(out, "%zu", index));
            (void)buf_addc(out, '\0');
        }
    }
    INSIST(buf_error(out) == 0);
}

/* Takes a job's limits from its row. Returns true if they have changed and may have to count runs
 * that started earlier. */
static bool update_limits_from_job_row(struct node *n, const struct table_row_view *row)
{
    const bool may_have = memmem(row->value.p, row->value.n, "\"concurrency", 12) != NULL ||
                          memmem(row->value.p, row->value.n, "\"rate", 5) != NULL ||
                          memmem(row->value.p, row->value.n, "\"overlap", 8) != NULL;
    struct buf schedules = BUF_INIT(SIZE_MAX / 2);
    struct job *job = NULL;

    if ((!may_have && find_limited_job(n, row->key) == NULL) ||
        row_job_parse(row->key, row->value, &job, NULL) != 0) {
        return false;
    }
    const struct lease_limit limits[LEASE_SCOPES] = {
        [LEASE_PER_KEY] = { job->policy.concurrency_per_key, job->rate_per_key.starts,
                            (uint32_t)job->rate_per_key.period_ms },
        [LEASE_PER_JOB] = { job->policy.concurrency, job->rate.starts,
                            (uint32_t)job->rate.period_ms },
    };
    const bool has_past =
        job->revision > 1 || !n->ready || job_core_has_job(get_run_queue(n), job->name);
    struct limited *x = find_or_add_job(n, row->key);
    list_schedules_with_overlap_rule(job, &schedules);
    const bool differs = memcmp(x->limits, limits, sizeof limits) != 0 ||
                         !str_eq(buf_str(&x->schedules), buf_str(&schedules));

    job_free(job);
    buf_release(&x->schedules);
    x->schedules = schedules;
    memcpy(x->limits, limits, sizeof limits);
    list_remove(&x->deleted);
    if (differs && has_past) {
        schedule_start_time_read(n->runs->limits, x);
    }
    remove_job_if_unlimited(n, x);
    /* The job is new, but the lease core may still have records of a deleted job of the same name.
     */
    if (differs && !has_past) {
        struct lease_job spec;
        char name[RUN_JOB_CAP];
        (void)str_copy(name, sizeof name, row->key);
        (void)runs_get_job_limits(n, name, NULL, &spec);
        lease_update_job_limits(runs_get_lease_core(n), &spec, false);
    }
    return differs && has_past;
}

static void on_job_row_changed(void *arg, const struct table_row_view *row,
                               const struct table_row_view *old)
{
    struct node *n = arg;
    struct limited *x = row == NULL && old != NULL ? find_limited_job(n, old->key) : NULL;
    char name[RUN_JOB_CAP];

    if (x != NULL && list_empty(&x->deleted)) {
        list_push_back(&n->runs->limits->deleted, &x->deleted);
    }
    if (row != NULL && str_copy(name, sizeof name, row->key) == 0 &&
        update_limits_from_job_row(n, row)) {
        notify_limits_changed(n, name);
    }
}

void runs_limits_tick(struct node *n)
{
    struct runs_limits *all = n->runs->limits;

    LIST_EACH_SAFE (pos, &all->deleted) {
        struct limited *x = LIST_ITEM(pos, struct limited, deleted);
        if (!job_core_has_job(get_run_queue(n), x->name)) {
            remove_job_limits(n, x);
        }
    }
    if (!list_empty(&all->unread)) {
        read_next_start_times(all);
    }
}

/* ---- start and end ---- */

int runs_limits_start(struct node *n)
{
    struct runs_limits *all = mem_zalloc(sizeof *all);
    struct table_walk walk = { .type = TABLE_JOB };
    struct table_row_view row;

    n->runs->limits = all;
    all->node = n;
    /* no size limit here: the shared table limits the number of jobs */
    map_init(&all->jobs, SIZE_MAX, sys_random_u64(), sys_random_u64());
    list_init(&all->unread);
    list_init(&all->deleted);
    while (table_next(table_core(n->table), &walk, &row)) {
        (void)(job_name_ok(row.key) && update_limits_from_job_row(n, &row));
    }
    const int rc = table_watch(n->table, &n->scope, TABLE_JOB, on_job_row_changed, n);
    return rc == 0 ? runs_quota_start(n, on_quota_changed) : rc;
}

void runs_limits_free(struct node *n)
{
    struct runs_limits *all = n->runs->limits;
    struct limited *x;

    for (size_t i = 0; (x = map_next(&all->jobs, &i)) != NULL;) {
        buf_release(&x->schedules);
        mem_free(x);
    }
    map_release(&all->jobs);
    n->runs->limits = mem_free(all);
    runs_quota_free(n);
}
