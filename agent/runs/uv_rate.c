/*
 * Jobs with a `rate`: the queue starts what it is granted (agent/jobs/job_core_rate.c). Who grants
 * is one node of the cluster for each job and key, its keeper (rate.h, uv_rate_keep.c); a node
 * alone is its own.
 *
 *   queue wants -- starts of the store are known? -- keeper grants -- GRANT -- runs are placed
 *                                                                              started, or given
 * back
 */
#include <stdio.h>
#include <string.h>

#include "agent/cluster/rows.h"
#include "agent/runs/uv_rate_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    JOBS_MAX = 1048576,
    TAPS_MAX = 262144,
    STORED_MS = 100, /* what has started is in the store by then */
    UNUSED_MS = 1000,
    SILENT_MS = 300, /* a keeper that took longer is named */
    SWEEP = 1024,
    TIMER_MS = 5, /* between looks at all that wait */
};

/* This machine may have started later than runs that still count. */
#define BEFORE_MS (48 * 3600 * UINT64_C(1000))

uint64_t rates_now_ms(const struct node *n)
{
    return loop_now_ms(n->loop) + BEFORE_MS;
}

/* ---- jobs ---- */

static void set_gone(struct rated *j, bool gone)
{
    struct runs_rates *r = j->node->runs->rates;

    r->gone_len = r->gone_len - (j->gone ? 1 : 0) + (gone ? 1 : 0);
    j->gone = gone;
}

static void read_row(struct node *n, struct rated *j)
{
    struct table_row_view row;
    struct job *job = NULL;

    if (table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(j->name), &row) &&
        row_job_parse(row.key, row.value, &job, NULL) == 0) {
        j->rate[0] = job->rate;
        j->rate[1] = job->rate_per_key;
    }
    set_gone(j, job == NULL);
    job_free(job);
}

static struct rated *job_new(struct node *n, struct str name)
{
    struct rated *j = base_new(sizeof *j, "a job's rate");

    j->node = n;
    /* What has started just now may not be in the store yet. */
    j->read_ms = n->ready ? 0 : rates_now_ms(n) + STORED_MS;
    run_set_text(j->name, sizeof j->name, name);
    if (map_add(&n->runs->rates->jobs, str_of(j->name), j) != 0) {
        base_out_of_memory("a job's rate");
    }
    return j;
}

struct rated *rates_job(struct node *n, struct str name)
{
    struct rated *j = map_get(&n->runs->rates->jobs, name);

    if (j == NULL) {
        j = job_new(n, name);
        read_row(n, j);
    }
    return j;
}

unsigned runs_rates_of(struct node *n, const char *job)
{
    const struct rated *j = job[0] != '\0' ? rates_job(n, str_of(job)) : NULL;

    return j == NULL ? 0
                     : (j->rate[0].starts != 0 ? JOB_RATED : 0U) |
                           (j->rate[1].starts != 0 ? JOB_RATED_BY_KEY : 0U);
}

static bool is_same(const struct job_rate *a, const struct job_rate *b)
{
    return a->starts == b->starts && a->period_ms == b->period_ms;
}

void runs_rate_job(struct node *n, const struct job *job)
{
    struct rated *j = map_get(&n->runs->rates->jobs, str_of(job->name));
    struct job_event ev = { .type = JOB_EV_RATES, .job = job->name };
    struct rate_tap *t;

    j = j != NULL ? j : job_new(n, str_of(job->name));
    set_gone(j, false);
    if (is_same(&j->rate[0], &job->rate) && is_same(&j->rate[1], &job->rate_per_key)) {
        return;
    }
    j->rate[0] = job->rate;
    j->rate[1] = job->rate_per_key;
    j->since_ms = job->revision > 1 ? rates_now_ms(n) : 0; /* a new job has no starts yet */
    j->read_ms = job->revision > 1 ? j->since_ms + STORED_MS : 0;
    j->starts = RATED_UNREAD;
    ev.rates = runs_rates_of(n, job->name);
    runs_step_job(n, &ev);
    for (size_t i = 0; (t = map_next(&n->runs->rates->taps, &i)) != NULL;) {
        if (t->job == j) {
            t->ask_ms = t->next_ms = 0;
            rates_soon(n, t);
        }
    }
}

void runs_rate_job_gone(struct node *n, const char *name)
{
    struct rated *j = map_get(&n->runs->rates->jobs, str_of(name));

    if (j != NULL) {
        set_gone(j, true); /* the runs that it has keep to its rate */
    }
}

/* ---- taps ---- */

struct rate_tap *rates_tap(struct node *n, struct rated *j, const char *key)
{
    struct runs_rates *r = n->runs->rates;
    char name[sizeof(((struct rate_tap *)0)->name)];

    (void)snprintf(name, sizeof name, "%s#%s", j->name, key);
    struct rate_tap *t = map_get(&r->taps, str_of(name));
    if (t != NULL) {
        return t;
    }
    t = base_new(sizeof *t, "a job's rate");
    list_init(&t->link);
    t->job = j;
    memcpy(t->name, name, sizeof name);
    run_set_text(t->key, sizeof t->key, str_of(key));
    for (size_t i = 0; i < RATE_KEEPERS; i++) {
        t->keepers[i].tap = t;
    }
    t->first_ms = r->members_ms;
    if (map_add(&r->taps, str_of(t->name), t) != 0) {
        if (base_may_warn(n)) {
            log_warn("job '%s' waits: this node counts %d rates already", j->name, TAPS_MAX);
        }
        r->full = true;
        return mem_free(t);
    }
    if (rate_book_part(&t->book, n->id32) == NULL) {
        base_out_of_memory("a job's rate");
    }
    j->taps++;
    return t;
}

static void tap_free(struct rate_tap *t)
{
    list_remove(&t->link);
    for (size_t i = 0; i < RATE_KEEPERS; i++) {
        t->keepers[i].call = peer_cancel(t->keepers[i].call);
    }
    rate_book_release(&t->book);
    t->job->taps--;
    mem_free(t);
}

static void started(struct node *n, struct rate_tap *t, uint64_t at_ms, uint32_t starts)
{
    if (rate_log_add(&t->book.v[0].log, at_ms, starts, rates_of(t)->period_ms, rates_now_ms(n)) !=
        0) {
        base_out_of_memory("a job's rate");
    }
}

static void changed(struct node *n, struct rate_tap *t)
{
    t->version++;
    t->version_ms = rates_now_ms(n);
    rates_soon(n, t);
}

static void on_soon(void *arg);
static void on_timer(void *arg);

void rates_soon(struct node *n, struct rate_tap *t)
{
    list_remove(&t->link);
    list_push_back(&n->runs->rates->now, &t->link);
    scope_defer_post(&n->scope, &n->runs->rates->soon, on_soon, n->runs->rates);
}

/* ---- starts before this life, or before there was a rate ---- */

static void take_starts(struct rated *j, const struct job_start *v, size_t len)
{
    struct node *n = j->node;
    uint64_t now_ms = rates_now_ms(n);
    int64_t now_us = sys_wall_us();

    for (size_t i = 0; i < len; i++) {
        uint64_t ago_ms = now_us > v[i].at_us ? (uint64_t)(now_us - v[i].at_us) / 1000 : 0;
        const char *const keys[] = { "", v[i].profile };
        for (size_t k = 0; k < 2; k++) {
            bool counts = j->rate[k].starts != 0 && ago_ms < j->rate[k].period_ms &&
                          (k == 0 || v[i].profile[0] != '\0');
            struct rate_tap *t = counts ? rates_tap(n, j, keys[k]) : NULL;
            if (t != NULL) {
                started(n, t, now_ms - ago_ms, 1);
                changed(n, t);
            }
        }
    }
}

static void on_starts(void *arg, int status, const struct job_start *v, size_t len)
{
    struct rated *j = arg;
    struct node *n = j->node;
    struct rate_tap *t;

    if (status != 0) {
        if (base_may_warn(n)) {
            log_warn("job '%s' waits: when its runs started could not be read: %s", j->name,
                     err_name(status));
        }
        j->read_ms = rates_now_ms(n) + UNUSED_MS;
    }
    if (j->starts == RATED_READING) { /* else its rate is another one by now */
        j->starts = status == 0 ? RATED_READ : RATED_UNREAD;
        take_starts(j, v, status == 0 ? len : 0);
    }
    for (size_t i = 0; (t = map_next(&n->runs->rates->taps, &i)) != NULL;) {
        if (t->job == j) {
            rates_soon(n, t);
        }
    }
}

bool rates_know(struct rated *j)
{
    struct node *n = j->node;
    uint64_t longest = 0;
    struct rate_tap *t;

    if (j->starts != RATED_UNREAD || rates_now_ms(n) < j->read_ms) {
        return j->starts == RATED_READ;
    }
    for (size_t i = 0; (t = map_next(&n->runs->rates->taps, &i)) != NULL;) {
        if (t->job == j) {
            t->book.v[0].log.len = 0; /* the store has them, and what starts from now on is added */
        }
    }
    for (size_t i = 0; i < 2; i++) {
        longest = j->rate[i].period_ms > longest ? j->rate[i].period_ms : longest;
    }
    j->starts = RATED_READING;
    base_asked(job_store_starts(n->store, &n->scope, str_of(j->name),
                                sys_wall_us() - (int64_t)(longest * 1000), on_starts, j));
    return false;
}

/* ---- the queue ---- */

void runs_rate_hear(struct node *n)
{
    struct job_rate_news news;

    while (job_core_rate_news(queue_of(n), &news)) {
        struct rated *j = rates_job(n, str_of(news.job));
        struct rate_tap *t = rates_tap(n, j, news.key);
        if (t == NULL) {
            continue;
        }
        struct rate_part *own = &t->book.v[0];
        bool is_new = own->open != news.may + news.open || news.started != 0;
        t->wants = news.wants;
        t->may = news.may;
        own->open = news.may + news.open;
        if (news.started != 0 && j->starts != RATED_UNREAD) {
            started(n, t, rates_now_ms(n), news.started);
        }
        if (is_new) {
            changed(n, t);
        } else {
            rates_soon(n, t);
        }
    }
}

void rates_give(struct node *n, struct rate_tap *t, uint32_t starts)
{
    struct job_event ev = {
        .type = JOB_EV_GRANT, .job = t->job->name, .key = t->key, .starts = starts
    };

    t->may_ms = rates_now_ms(n);
    t->ask_ms = starts == 0 ? t->may_ms + UNUSED_MS : t->may_ms;
    runs_step_job(n, &ev);
}

/* When it is to be looked at again; UINT64_MAX: when something comes. */
static uint64_t go_on(struct node *n, struct rate_tap *t)
{
    uint64_t now = rates_now_ms(n);

    if (rates_of(t)->starts == 0) {
        if (t->wants != 0 || t->may != 0) { /* it has had one: whoever waits for it goes on */
            rates_give(n, t, 0);
        }
        return UINT64_MAX;
    }
    if (!rates_know(t->job)) {
        return t->job->starts == RATED_UNREAD ? t->job->read_ms : UINT64_MAX;
    }
    if (t->may != 0 && now >= t->may_ms + UNUSED_MS) {
        rates_give(n, t, 0); /* others may have a use for them */
        return now;
    }
    if (t->wants != 0 && t->may == 0 && now >= t->ask_ms) {
        rates_ask(n, t);
    }
    uint64_t due = rates_tell(n, t);
    if (t->may != 0 && t->may_ms + UNUSED_MS < due) {
        due = t->may_ms + UNUSED_MS;
    }
    return t->wants != 0 && t->may == 0 && t->ask_ms < due ? t->ask_ms : due;
}

static void timer_at(struct runs_rates *r, uint64_t due_ms)
{
    uint64_t now = rates_now_ms(r->node);

    if (r->timer_ms == 0 || due_ms < r->timer_ms) {
        r->timer_ms = due_ms > now + TIMER_MS ? due_ms : now + TIMER_MS;
        scope_timer_start(&r->node->scope, &r->timer, r->timer_ms - now, 0, on_timer, r);
    }
}

static void on_soon(void *arg)
{
    struct runs_rates *r = arg;
    struct list todo;

    list_init(&todo);
    list_move_all(&todo, &r->now);
    while (!list_empty(&todo)) {
        struct rate_tap *t = LIST_ITEM(todo.next, struct rate_tap, link);
        list_remove(&t->link);
        t->due_ms = go_on(r->node, t);
        if (t->due_ms != UINT64_MAX && list_empty(&t->link)) { /* else it has news already */
            list_push_back(&r->later, &t->link);
            timer_at(r, t->due_ms);
        }
    }
}

static void on_timer(void *arg)
{
    struct runs_rates *r = arg;
    uint64_t now = rates_now_ms(r->node);
    uint64_t next = UINT64_MAX;

    r->timer_ms = 0;
    LIST_EACH_SAFE (l, &r->later) {
        struct rate_tap *t = LIST_ITEM(l, struct rate_tap, link);
        if (t->due_ms <= now) {
            rates_soon(r->node, t);
        } else if (t->due_ms < next) {
            next = t->due_ms;
        }
    }
    if (next != UINT64_MAX) {
        timer_at(r, next);
    }
}

/* ---- for people ---- */

static const struct rate_tap *tap_find(const struct node *n, const char *job, const char *key)
{
    char name[sizeof(((struct rate_tap *)0)->name)];

    (void)snprintf(name, sizeof name, "%s#%s", job, key);
    return map_get(&n->runs->rates->taps, str_of(name));
}

/* "0.3 s", "5.4 s", "59m 58s" */
static const char *time_text(uint64_t ms, char dst[32])
{
    if (ms < 60000) {
        (void)snprintf(dst, 32, "%u.%u s", (unsigned)((ms + 99) / 1000),
                       (unsigned)((ms + 99) / 100 % 10));
        return dst;
    }
    return str_fmt_duration(dst, 32, ms * 1000);
}

static bool say(const struct node *n, const struct rate_tap *t, char dst[RUN_DETAIL_CAP])
{
    uint64_t now = rates_now_ms(n);
    struct str peer = { "", 0 };
    char text[32];

    if (t == NULL || t->wants == 0 || t->may != 0 || rates_of(t)->starts == 0) {
        return false;
    }
    if (t->silent_ms != 0 && now >= t->silent_ms + SILENT_MS) {
        const char *name = t->keepers_len != 0 ? member_name(n, t->keepers[0].node) : NULL;
        peer = name != NULL ? str_of(name) : peer;
        (void)snprintf(dst, RUN_DETAIL_CAP,
                       "waits for its rate: node '%.*s', which counts the starts, has not answered "
                       "for %s",
                       STR_ARG(peer), time_text(now - t->silent_ms, text));
    } else if (t->next_ms > now) {
        (void)snprintf(dst, RUN_DETAIL_CAP, "waits for its rate, %s until the next start",
                       time_text(t->next_ms - now, text));
    } else {
        (void)snprintf(dst, RUN_DETAIL_CAP, "waits for its rate");
    }
    return true;
}

bool runs_rate_why(const struct node *n, const struct run *run, char dst[RUN_DETAIL_CAP])
{
    return run->state == RUN_QUEUED && run->job[0] != '\0' && run->retry_at_us <= sys_wall_us() &&
           (say(n, tap_find(n, run->job, ""), dst) ||
            (run->profile[0] != '\0' && say(n, tap_find(n, run->job, run->profile), dst)));
}

void runs_rate_say(const struct node *n, struct run *run)
{
    char text[RUN_DETAIL_CAP];

    if (run->detail[0] == '\0' && runs_rate_why(n, run, text)) {
        run_set_text(run->detail, sizeof run->detail, str_of(text));
    }
}

/* ---- all the time ---- */

static bool is_idle(struct node *n, struct rate_tap *t)
{
    return list_empty(&t->link) && t->wants == 0 && t->may == 0 && t->keepers[0].call == NULL &&
           t->keepers[1].call == NULL &&
           rate_book_is_empty(&t->book, rates_of(t)->period_ms, rates_now_ms(n));
}

/* A part of all taps at a time. */
static void sweep_taps(struct node *n)
{
    struct runs_rates *r = n->runs->rates;
    struct rate_tap *idle[64];
    size_t len = 0;

    for (size_t i = 0; i < SWEEP && len < ARRAY_LEN(idle); i++) {
        struct rate_tap *t = map_next(&r->taps, &r->sweep);
        if (t == NULL) {
            r->sweep = 0;
            break;
        }
        if (is_idle(n, t)) {
            idle[len++] = t;
        }
    }
    for (size_t i = 0; i < len; i++) {
        (void)map_remove(&r->taps, str_of(idle[i]->name));
        tap_free(idle[i]);
    }
}

static void sweep_jobs(struct node *n)
{
    struct runs_rates *r = n->runs->rates;
    struct rated *gone = NULL;

    for (size_t i = 0; i < SWEEP && r->gone_len != 0 && gone == NULL; i++) {
        struct rated *j = map_next(&r->jobs, &r->sweep_jobs);
        if (j == NULL) {
            r->sweep_jobs = 0;
            break;
        }
        bool is_used =
            j->taps != 0 || j->starts == RATED_READING || job_core_has_job(queue_of(n), j->name);
        gone = j->gone && !is_used ? j : NULL;
    }
    if (gone != NULL) {
        r->gone_len--;
        (void)map_remove(&r->jobs, str_of(gone->name));
        mem_free(gone);
    }
}

void runs_rate_look(struct node *n)
{
    struct runs_rates *r = n->runs->rates;

    rates_awake(n);
    rates_members(n);
    sweep_taps(n);
    sweep_jobs(n);
    if (r->full && r->taps.len < TAPS_MAX) {
        r->full = false;
        job_core_rate_again(queue_of(n));
        runs_rate_hear(n);
    }
}

void runs_rate_init(struct node *n)
{
    struct runs_rates *r = base_new(sizeof *r, "the rates");

    n->runs->rates = r;
    r->node = n;
    r->boot = (uint64_t)sys_wall_us();
    r->members_ms = r->start_ms = r->new_ms = r->awake_ms = rates_now_ms(n);
    map_init(&r->jobs, JOBS_MAX, sys_random_u64(), sys_random_u64());
    map_init(&r->taps, TAPS_MAX, sys_random_u64(), sys_random_u64());
    list_init(&r->now);
    list_init(&r->later);
}

void runs_rate_free(struct node *n)
{
    struct runs_rates *r = n->runs->rates;
    void *v;

    for (size_t i = 0; (v = map_next(&r->taps, &i)) != NULL;) {
        struct rate_tap *t = v;
        t->keepers[0].call = t->keepers[1].call = NULL; /* they have ended with the node's scope */
        tap_free(t);
    }
    for (size_t i = 0; (v = map_next(&r->jobs, &i)) != NULL;) {
        mem_free(v);
    }
    map_release(&r->taps);
    map_release(&r->jobs);
    n->runs->rates = mem_free(r);
}
