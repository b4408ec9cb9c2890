/*
 * `after` triggers: starts jobs when other jobs end. The outbox of an ended run (uv_outbox.h) has
 * an entry for each job that follows it. The entry is marked as finished when that job's run is
 * accepted. The new run's idempotency key prevents duplicates.
 *
 *   run ends, is adopted, or is found at startup ─> entry ─┬─ single: the job is submitted ─> mark
 *                                                          └─ fan-in: counted (uv_fan.c)
 *
 * One entry RUN_OUTBOX_AFTER stands for all jobs without an entry of their own. It is used when
 * there are too many such jobs, or when the run ends before the job documents are loaded.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "agent/runs/uv_firing.h"
#include "agent/triggers/after/after.h"
#include "agent/triggers/after/uv_after_payload.h"
#include "agent/triggers/uv_outbox.h"
#include "agent/triggers/uv_problems.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/sys/sys.h"

enum {
    WAITING_MAX = 100000, /* open entries; further ones stay in the store until half are done */
    READ_ERRORS_MAX = 15, /* failed tries to make the payload, before the run fails */
};

/* The per-node state of `after` triggers. */
struct triggers_after {
    struct node *node;
    struct list held;    /* struct following: to be counted when the shared table has caught up */
    struct list counted; /* struct following: counted; their fan-in waits for other jobs */
    struct list waiting; /* struct following: their fan-in's rows are not durable yet */
    struct map *entries; /* struct open_entry by its key */
    bool has_more;       /* the store has open entries that did not fit into `entries` */
    uint64_t files;      /* payload files made so far; numbers their names */
    uint64_t rows_written, rows_durable; /* counts of fan-in row writes */
    /* a store read is checking whether this node still owns the run of the first entry of `held` */
    bool is_checking;
    struct log_limit limit;
};

static struct triggers_after *own(const struct node *n)
{
    return n->triggers->own[TRIGGER_AFTER];
}

/* A waiting outbox entry that is being processed. It has its own scope, which ends when the entry
 * is marked as finished. */
struct open_entry {
    struct node *node;
    struct {
        struct ulid run;
        uint32_t attempt, place, kind;
    } key;
    struct run_outbox_entry entry;
    /* references from struct following and from writes; the last release marks the entry */
    size_t users;
    bool earlier;
};

/* A pending start of a job after a run's end. It has its own scope. */
struct following {
    struct runs_firing firing;
    struct list link; /* in triggers_after.held, .counted or .waiting, until the firing begins */
    struct node *node;
    struct triggers_follower what;
    struct open_entry *entry; /* NULL: the ended run is known only from a fan-in's rows */
    bool fan_in;
    uint64_t rows; /* do not submit before rows_durable reaches this value */
    unsigned read_errors;
    uint32_t awaited; /* the missing node that may have a part of the payload; 0: none */
    struct triggers_payload *payload; /* for the current try; NULL: the job gets no payload */
};

/* ---- outbox entries ---- */

static struct str entry_key(const struct open_entry *x)
{
    return (struct str){ (const char *)&x->key, sizeof x->key };
}

static void take_up(struct node *n);

static void on_marked(void *arg, const struct run *run)
{
    struct open_entry *x = arg;
    struct triggers_after *a = own(x->node);

    (void)map_remove(a->entries, entry_key(x));
    (void)scope_end(scope_of(x));
    if (a->has_more && a->entries->len <= WAITING_MAX / 2) {
        a->has_more = false;
        take_up(a->node);
    }
}

static void entry_release(struct open_entry *x)
{
    if (x != NULL && --x->users == 0) {
        x->entry.state = RUN_OUTBOX_DELIVERED;
        triggers_outbox_change(x->node, scope_of(x), x->key.run, JOB_OUTBOX_MARK, &x->entry, 1,
                               on_marked, x);
    }
}

static void on_noted(void *arg, const struct run *run)
{
    entry_release(arg);
}

/* Records in the outbox entry (as tries = 1) that its run was the last that a fan-in waited for. A
 * delayed start needs this, because later runs may overwrite the fan-in's rows in the table. */
static void note_completed(struct open_entry *x)
{
    if (x != NULL && x->entry.kind == RUN_OUTBOX_FOLLOWER && x->entry.tries == 0) {
        x->entry.tries = 1;
        x->users++;
        triggers_outbox_change(x->node, scope_of(x), x->key.run, JOB_OUTBOX_MARK, &x->entry, 1,
                               on_noted, x);
    }
}

/* ---- cycles ---- */

/* Returns true if job is `start`. Also queues the job for the search, unless this search has
 * visited it. */
static bool look_behind(struct triggers *t, const char *job, const char *start, struct list *behind)
{
    struct trigger_entry *x = map_get(&t->jobs, str_of(job));

    if (x != NULL && x->walk != t->walks) {
        x->walk = t->walks;
        list_push_back(behind, &x->behind);
    }
    return strcmp(job, start) == 0;
}

/* Does a chain of `after` triggers lead from `job` back to `start`? The search visits each job
 * once, however many chains lead to it. */
static bool leads_back(struct triggers *t, const char *job, const char *start)
{
    struct list behind;

    list_init(&behind);
    bool found = look_behind(t, job, start, &behind);
    while (!list_empty(&behind)) {
        struct trigger_entry *x = LIST_ITEM(behind.next, struct trigger_entry, behind);
        list_remove(&x->behind);
        for (size_t i = 0; !found && i < x->set->after_len; i++) {
            const struct trigger_after *a = &x->set->after[i];
            for (size_t k = 0; !found && k < a->jobs_len; k++) {
                found = look_behind(t, a->jobs[k], start, &behind);
            }
        }
    }
    return found;
}

static void check(struct node *n, const char *job, const struct trigger_set *set,
                  struct job_problems *problems)
{
    n->triggers->walks++;
    for (size_t i = 0; i < set->after_len; i++) {
        for (size_t k = 0; k < set->after[i].jobs_len; k++) {
            if (leads_back(n->triggers, set->after[i].jobs[k], job)) {
                char field[64];
                char detail[160];
                (void)snprintf(field, sizeof field, "triggers.after[%zu].%s", i,
                               set->after[i].of_pipeline ? "pipeline" : "job");
                (void)snprintf(detail, sizeof detail,
                               "'%.60s' runs after this job, in the end: a circle",
                               set->after[i].jobs[k]);
                job_problem_add(problems, field, detail);
                return;
            }
        }
    }
}

/* Would starting job after prior form a cycle that runs for ever? check() refuses such a document,
 * but two documents can be applied at the same time. */
static bool is_in_circle(struct node *n, const char *prior, const char *job)
{
    n->triggers->walks++;
    return leads_back(n->triggers, prior, job);
}

void triggers_report_circles(struct node *n, const struct problem_sink *sink)
{
    struct trigger_entry *x;

    for (size_t pos = 0; (x = map_next(&n->triggers->jobs, &pos)) != NULL;) {
        if (x->circle != NULL && is_in_circle(n, x->circle, x->name)) {
            problem_report(sink,
                           (struct problem){ PROBLEM_AFTER_CIRCLE, .subject = str_of(x->name) },
                           "%s is not started after %s: they come after each other, in a circle",
                           x->name, x->circle);
        }
    }
}

/* Returns how the run had ended when it got this outbox entry. */
static enum trigger_after_on classify_end(const struct run *run, const struct run_outbox_entry *end)
{
    if (end->end == RUN_SUCCEEDED) {
        return TRIGGER_AFTER_SUCCEEDED;
    }
    return end->user_retries == 0 && run_read_missed(run).count != 0 ? TRIGGER_AFTER_MISSED
                                                                     : TRIGGER_AFTER_FAILED;
}

/* Does trigger r wait for this end of the run, by the current documents? */
static bool follows(struct node *n, const struct trigger_ref *r, const struct run *run,
                    const struct run_outbox_entry *end)
{
    if (!trigger_after_wants(&r->entry->set->after[r->i], run->job, classify_end(run, end))) {
        return false;
    }
    if (is_in_circle(n, run->job, r->entry->name)) {
        r->entry->circle = r->group->text;
        return false;
    }
    return true;
}

static uint32_t follower_of(const struct trigger_ref *r)
{
    return run_outbox_follower(str_of(r->entry->name), r->entry->set->after[r->i].place);
}

/* Makes an outbox entry for each job that follows `prior`, and returns their number. If there are
 * too many jobs, `rest` (a RUN_OUTBOX_AFTER entry) stands for the remainder. Fan-ins get their own
 * entries first: they may wait for weeks, and jobs that shared their entry would start again once
 * their idempotency keys have expired. */
static size_t entries_for(struct node *n, const struct run *prior,
                          const struct run_outbox_entry *rest,
                          struct run_outbox_entry ret[RUN_OUTBOX_FOLLOWERS_MAX + 1])
{
    const struct trigger_group *g = triggers_group(n, TRIGGER_AFTER, false, prior->job);
    size_t len = 0;

    for (int pass = 0; g != NULL && pass < 2; pass++) {
        LIST_EACH (l, &g->refs) {
            const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
            if ((r->entry->set->after[r->i].jobs_len > 1) != (pass == 0) ||
                !follows(n, r, prior, rest)) {
                continue;
            }
            ret[len] = *rest;
            if (len == RUN_OUTBOX_FOLLOWERS_MAX) {
                return len + 1;
            }
            ret[len].kind = RUN_OUTBOX_FOLLOWER;
            ret[len++].place = follower_of(r);
        }
    }
    return len;
}

size_t triggers_after_entries(struct node *n, const struct run *run,
                              struct run_outbox_entry ret[RUN_OUTBOX_FOLLOWERS_MAX + 1])
{
    const struct run_outbox_entry rest = run_outbox_entry_of(run, RUN_OUTBOX_AFTER, 0);

    if (run->job[0] == '\0') {
        return 0;
    }
    ret[0] = rest;
    return n->triggers->loaded ? entries_for(n, run, &rest, ret) : 1;
}

/* ---- starting jobs ---- */

static void following_end(struct following *f)
{
    entry_release(f->entry);
    list_remove(&f->link);
    (void)scope_end(scope_of(f));
}

/* Releases the entries of `counted` whose runs the job's fan-in with this `place`
 * no longer counts. With x NULL it releases all entries of that fan-in. */
static void fan_sweep(struct node *n, const struct trigger_entry *x, const char *job, size_t place)
{
    LIST_EACH_SAFE (l, &own(n)->counted) {
        struct following *f = LIST_ITEM(l, struct following, link);
        if (f->what.place == place && strcmp(f->what.job, job) == 0 &&
            (x == NULL || trigger_after_find(x->set, place) == NULL ||
             !triggers_fan_counts(n, x, &f->what))) {
            following_end(f);
        }
    }
}

/* Finishes a pending start, because the job has started or never will. */
static void settled(struct following *f)
{
    const struct trigger_entry *x = triggers_entry(f->node, str_of(f->what.job));

    following_end(f);
    if (f->fan_in && x != NULL) {
        fan_sweep(f->node, x, f->what.job, f->what.place);
    }
}

static void finish_firing(struct runs_firing *firing, const struct run *run)
{
    settled((struct following *)firing);
}

static void on_refused(struct runs_firing *firing)
{
    struct following *f = (struct following *)firing;

    f->payload = NULL;
    if (f->fan_in) {
        note_completed(f->entry);
    }
}

/* Returns the follower's `after` trigger in the current document, or NULL if it no longer applies.
 */
static const struct trigger_after *after_of(const struct node *n, const struct triggers_follower *o)
{
    const struct trigger_after *a = trigger_after_find(triggers_find(n, str_of(o->job)), o->place);

    return a != NULL && trigger_after_wants(a, o->prior, o->end) ? a : NULL;
}

static void on_skip_durable(void *arg, int status)
{
    if (!scope_ended(scope_of(arg))) {
        entry_release(arg);
    }
}

/* Keeps the outbox entry open until the count of a skip is durable. */
static void await_count(struct open_entry *x)
{
    if (x != NULL) {
        x->users++;
        if (table_confirm(x->node->table, on_skip_durable, x) != 0) {
            x->users--;
        }
    }
}

/* If the trigger is paused, counts the end as skipped. Only the run's owner may do so. */
static bool count_if_paused(const struct following *f)
{
    const struct trigger_after *a = after_of(f->node, &f->what);

    if (a == NULL || !a->common.paused) {
        return false;
    }
    triggers_count_skipped_step(f->node, &f->what, &a->common);
    return true;
}

/* Submits the following run. prior is the preceding run's record, or NULL if that run was retried
 * or deleted. */
static void submit(struct following *f, const struct run *prior)
{
    const struct trigger_after *a = after_of(f->node, &f->what);
    struct runs_submit_args s = { .cause = { .trigger =
                                                 str_of(a != NULL ? a->common.name : f->what.prior),
                                             .run = f->what.run,
                                             .job = str_of(f->what.prior),
                                             .end = prior },
                                  .idempotency_key = str_of(f->what.key) };

    if (prior != NULL) {
        s.scheduled_us = prior->scheduled_us;
        run_trace_onward(prior, &s.cause.trace);
    }
    if (f->payload != NULL) {
        triggers_payload_give(f->payload, &s);
    }
    triggers_hash(s.idempotency_key, s.request_hash);
    runs_firing_submit(&f->firing, &s);
}

static void on_prior(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct following *f = arg;

    const bool is_adopted = status == -ENOENT && f->entry != NULL; /* by another node */
    if (is_adopted || count_if_paused(f)) {
        await_count(f->entry);
        settled(f);
        return;
    }
    const struct trigger_after *a = after_of(f->node, &f->what);
    if (a != NULL && triggers_payload_is_needed(a) &&
        f->payload == NULL) { /* it was resumed during the read */
        runs_firing_postpone(&f->firing, "");
        return;
    }
    /* Is the record still that of the attempt that ended? A fan-in's rows give no attempt (0). */
    bool same = status == 0 && run_is_ended(run) &&
                (f->what.attempt == 0 || f->what.attempt == run->attempt);
    submit(f, same ? run : NULL);
}

/* Reads the preceding run's record, so that the new run can be told how it ended, and then submits.
 */
static void ask_prior(struct following *f)
{
    base_asked(job_store_get_record(f->node->store, scope_of(f), f->what.run, on_prior, f));
}

/* Submits the run with its payload, or as a run that fails for lack of it, or tries again later. */
static void on_payload(void *arg)
{
    struct following *f = arg;
    const int rc = f->payload->error.code;

    if (f->payload->is_skipped) {
        settled(f);
        return;
    }
    if (rc == 0 || rc == -ENODATA ||
        (rc != -EAGAIN && rc != -ENOSPC && f->read_errors++ >= READ_ERRORS_MAX)) {
        ask_prior(f);
        return;
    }
    f->awaited = f->payload->awaited;
    runs_firing_postpone(&f->firing, err_text(&f->payload->error));
}

/* A paused start is no skip if an earlier process has submitted its run. */
static void on_key_found(void *arg, enum answer_code code, const struct run *run)
{
    struct following *f = arg;

    if (code != ANSWER_OK) {
        runs_firing_postpone(&f->firing, "");
    } else if (run != NULL) {
        settled(f);
    } else {
        ask_prior(f);
    }
}

static void prepare_firing(struct runs_firing *firing)
{
    struct following *f = (struct following *)firing;
    struct node *n = f->node;
    const struct trigger_after *a = after_of(n, &f->what);

    if (a == NULL) {
        settled(f); /* the trigger was removed in the meantime */
    } else if (runs_find_awaited_replica(n, f->what.run) != 0) {
        runs_firing_postpone(firing, "a missing node may have started it");
    } else if (a->common.paused && f->entry != NULL && f->entry->earlier) {
        runs_find_key(n, firing->try_scope, str_of(f->what.key), on_key_found, f);
    } else if (!triggers_payload_is_needed(a) || a->common.paused) {
        ask_prior(f);
    } else if (f->awaited != 0 && member_by_id(n, f->awaited) == NULL &&
               roster_state_of(n, f->awaited) != ROSTER_REMOVED) {
        runs_firing_postpone(firing, NULL);
    } else if (runs_firing_check_admission(firing)) {
        const struct triggers_payload_args args = { a,
                                                    { { f->what.run, f->what.attempt, NULL } },
                                                    ++own(n)->files };
        f->payload = triggers_payload_make(n, firing->try_scope, &args, on_payload, f);
    }
}

/* Begins the firings that no longer wait for the rows of their fan-in. */
static void pump(struct node *n)
{
    static const struct runs_firing_source source = { RUN_TRIGGER_AFTER, prepare_firing,
                                                      finish_firing, on_refused };

    LIST_EACH_SAFE (l, &own(n)->waiting) {
        struct following *f = LIST_ITEM(l, struct following, link);
        if (f->rows > own(n)->rows_durable) {
            return;
        }
        list_remove(l);
        f->firing = (struct runs_firing){ .node = n, .job = f->what.job, .trigger = f->what.prior };
        runs_firing_begin(&f->firing, &source);
    }
}

/* Submits the jobs that waited for a fan-in's row. The members have confirmed the row, so they will
 * not count its runs again even if this node dies after starting the job. status is ignored: a disk
 * error must not hold the job back. */
static void on_row_durable(void *arg, int status)
{
    struct node *n = arg;

    if (!n->closing) {
        own(n)->rows_durable++;
        pump(n);
    }
}

int triggers_after_write(struct node *n, struct str key, struct str value, struct err *e)
{
    int rc = table_write(n->table, TABLE_SCHEDULE, key, value, on_row_durable, n, e);

    own(n)->rows_written += rc == 0 ? 1 : 0;
    return rc;
}

/* ---- processing entries ---- */

static struct following *following_new(struct node *n, const struct triggers_follower *what,
                                       struct open_entry *entry)
{
    struct following *f = base_open(&n->scope, sizeof *f, NULL);

    f->node = n;
    f->what = *what;
    f->entry = entry;
    list_init(&f->link);
    if (entry != NULL) {
        entry->users++;
    }
    return f;
}

static void follow(struct following *f)
{
    struct triggers_after *a = own(f->node);

    f->rows = f->fan_in ? a->rows_written : 0;
    list_remove(&f->link);
    list_push_back(&a->waiting, &f->link);
}

static void fan_count(struct following *f, const struct trigger_entry *job)
{
    enum triggers_fan_verdict verdict = TRIGGERS_FAN_START;

    if (f->entry->entry.tries != 0) {
        triggers_fan_completed(f->node, job, &f->what);
    } else if (!triggers_fan_knows(f->node, job, &f->what) && count_if_paused(f)) {
        verdict = TRIGGERS_FAN_SURPLUS;
    } else {
        verdict = triggers_fan_came(f->node, job, &f->what, f->entry->earlier);
    }
    if (verdict == TRIGGERS_FAN_SURPLUS) {
        await_count(f->entry);
        following_end(f);
    } else if (verdict == TRIGGERS_FAN_START) {
        follow(f);
    } else {
        list_push_back(&own(f->node)->counted, &f->link);
    }
}

static void count_held(void *arg);

static void on_held_record(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct following *f = arg;
    struct triggers_after *a = own(f->node);
    const struct trigger_after *after = after_of(f->node, &f->what);

    a->is_checking = false;
    if (!fitness_may_work(a->node)) {
        return;
    }
    list_remove(&f->link);
    if (status != -ENOENT && after != NULL && after->jobs_len > 1) {
        fan_count(f, triggers_entry(a->node, str_of(f->what.job)));
    } else {
        following_end(f); /* another node has the run now, or the document has changed */
    }
    count_held(a);
    pump(a->node);
}

/* Counts the ended runs in `held` for their fan-ins, one at a time and in order, once the shared
 * table has caught up. A run that has failed over meanwhile is counted by its new owner. */
static void count_held(void *arg)
{
    struct triggers_after *a = arg;

    if (!list_empty(&a->held) && !a->is_checking && fitness_may_work(a->node)) {
        struct following *f = LIST_ITEM(a->held.next, struct following, link);
        a->is_checking = true;
        base_asked(
            job_store_get_record(a->node->store, scope_of(f), f->what.run, on_held_record, f));
    }
}

/* Passes an ended run to one `after` trigger: queues its job, or counts the run for a fan-in.
 * Counting is put off while the shared table may be stale: the fan-in may have fired already. */
static void came(struct open_entry *x, const struct run *prior, const struct trigger_ref *r)
{
    struct node *n = x->node;
    struct triggers_after *a = own(n);
    struct triggers_follower what = { .run = x->key.run,
                                      .attempt = x->entry.attempt,
                                      .user_retries = x->entry.user_retries,
                                      .end = classify_end(prior, &x->entry) };
    const struct trigger_after *after = &r->entry->set->after[r->i];

    triggers_follower_name(r->entry, after->place, prior->job, &what);
    struct following *f = following_new(n, &what, x);
    f->fan_in = after->jobs_len > 1;
    if (!f->fan_in) {
        follow(f);
    } else if (!list_empty(&a->held) || !fitness_may_work(n)) {
        list_push_back(&a->held, &f->link);
    } else {
        fan_count(f, r->entry);
    }
}

/* Does the outbox have a RUN_OUTBOX_FOLLOWER entry of that attempt for trigger r, or for any
 * trigger if r is NULL? */
static bool has_own_entry(const struct run *run, uint32_t attempt, const struct trigger_ref *r)
{
    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *e = &run->outbox.entries[i];
        if (e->kind == RUN_OUTBOX_FOLLOWER && e->attempt == attempt &&
            (r == NULL || e->place == follower_of(r))) {
            return true;
        }
    }
    return false;
}

bool triggers_after_takes_output(const struct node *n, const char *job, bool files)
{
    const struct trigger_group *g = triggers_group(n, TRIGGER_AFTER, false, job);

    if (g == NULL) {
        return false;
    }
    LIST_EACH (l, &g->refs) {
        const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
        const struct trigger_after *after = &r->entry->set->after[r->i];
        if ((after->payload && after->files == files) || (after->when != NULL && !files)) {
            return true;
        }
    }
    return false;
}

static void entry_work(struct open_entry *x, const struct run *run)
{
    const struct trigger_group *g = triggers_group(x->node, TRIGGER_AFTER, false, run->job);

    if (g == NULL) {
        return;
    }
    LIST_EACH (l, &g->refs) {
        const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
        const bool is_meant = x->entry.kind == RUN_OUTBOX_FOLLOWER
                                  ? x->entry.place == follower_of(r)
                                  : !has_own_entry(run, x->entry.attempt, r);
        if (is_meant && follows(x->node, r, run, &x->entry)) {
            came(x, run, r);
        }
    }
}

static void on_named(void *arg, const struct run *run)
{
    struct open_entry *x = arg;

    if (run != NULL) {
        entry_work(x, run);
        triggers_after_take(x->node, run, x->earlier);
    }
    entry_release(x);
}

static void entry_take(struct node *n, const struct run *run, const struct run_outbox_entry *entry,
                       bool earlier)
{
    struct triggers_after *a = own(n);
    struct run_outbox_entry named[RUN_OUTBOX_FOLLOWERS_MAX + 1];
    struct open_entry *x = base_open(&n->scope, sizeof *x, NULL);
    unsigned hidden = 0;

    *x = (struct open_entry){ .node = n,
                              .key = { run->id, entry->attempt, entry->place, entry->kind },
                              .entry = *entry,
                              .users = 1,
                              .earlier = earlier };
    const bool is_taken = map_get(a->entries, entry_key(x)) != NULL;
    if (is_taken || map_add(a->entries, entry_key(x), x) != 0) {
        a->has_more = a->has_more || !is_taken;
        if (!is_taken && log_limit_ok(&a->limit, loop_now_ms(n->loop), &hidden)) {
            log_error("the jobs after a run of '%s' are started later: %d others wait already",
                      run->job, WAITING_MAX);
        }
        (void)scope_end(scope_of(x));
        return;
    }
    /* A run that ended before the documents were loaded gets its per-job entries now. */
    const size_t len = entry->kind == RUN_OUTBOX_AFTER && !has_own_entry(run, entry->attempt, NULL)
                           ? entries_for(n, run, entry, named)
                           : 0;
    if (len != 0) {
        triggers_outbox_change(n, scope_of(x), run->id, JOB_OUTBOX_ADD, named, len, on_named, x);
        return;
    }
    entry_work(x, run);
    entry_release(x);
}

void triggers_after_take(struct node *n, const struct run *run, bool earlier)
{
    if (!n->triggers->loaded || n->closing) {
        return; /* take_up() finds the run in the store later */
    }
    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *entry = &run->outbox.entries[i];
        if (entry->state == RUN_OUTBOX_WAITING &&
            (entry->kind == RUN_OUTBOX_AFTER || entry->kind == RUN_OUTBOX_FOLLOWER)) {
            entry_take(n, run, entry, earlier);
        }
    }
    pump(n);
}

/* Starts a fan-in's job after a row from another node has shown that all its jobs have ended, and
 * the latest of those runs is this node's. */
static void fan_start(struct node *n, const struct triggers_follower *start)
{
    struct following *f = NULL;

    LIST_EACH (l, &own(n)->counted) {
        struct following *counted = LIST_ITEM(l, struct following, link);
        if (ulid_eq(counted->what.run, start->run) && counted->what.place == start->place &&
            strcmp(counted->what.job, start->job) == 0) {
            f = counted;
        }
    }
    f = f != NULL ? f : following_new(n, start, NULL);
    f->fan_in = true;
    memcpy(f->what.key, start->key, sizeof f->what.key);
    follow(f);
    pump(n);
}

void triggers_after_row(void *arg, const struct table_row_view *row,
                        const struct table_row_view *old)
{
    struct node *n = arg;
    struct triggers_follower start;
    size_t place = 0;
    const struct trigger_entry *x = row != NULL && n->triggers->loaded && !n->triggers->recording
                                        ? triggers_fan_of_row(n, row->key, &place)
                                        : NULL;

    if (x != NULL && triggers_fan_all_came(n, x, place, &start)) {
        fan_start(n, &start);
    } else if (x != NULL) {
        fan_sweep(n, x, x->name, place);
    }
}

/* ---- documents ---- */

/* Discards the counted runs of each fan-in that was removed or now waits for something else. */
static void changed(struct node *n, const struct trigger_entry *before,
                    const struct trigger_entry *now)
{
    for (size_t i = 0; before != NULL && i < before->set->after_len; i++) {
        const struct trigger_after *a = &before->set->after[i];
        const struct trigger_after *b = now != NULL ? trigger_after_find(now->set, a->place) : NULL;
        if (a->jobs_len > 1 && (b == NULL || !trigger_after_same(a, b))) {
            triggers_fan_drop(n, before, a->place);
            fan_sweep(n, NULL, before->name, a->place);
        }
    }
}

static const char *text(const void *item, size_t k, bool *ret_pattern)
{
    const struct trigger_after *a = item;

    *ret_pattern = false;
    return k < a->jobs_len ? a->jobs[k] : NULL;
}

/* ---- for the API ---- */

static void list(const struct triggers_one *t, struct json_w *w)
{
    const struct trigger_after *a = t->item;

    json_kv_cstr(w, "on", trigger_after_on_name(a->on));
    json_kv_bool(w, "paused", a->common.paused);
    triggers_write_skips(t, w);
    json_kv_arr(w, "jobs");
    for (size_t i = 0; i < a->jobs_len; i++) {
        json_w_cstr(w, a->jobs[i]);
    }
    json_w_end(w);
}

static void test(const struct triggers_one *t, const struct triggers_input *in, struct json_w *w)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct trigger_after *a = t->item;
    struct str state = { 0 };
    struct str job = { 0 };
    bool named = false;

    if (json_parse(in->body.p, in->body.n, NULL, &doc, NULL) == 0) {
        (void)json_str(json_get(json_root(doc), "state"), &state);
        (void)json_str(json_get(json_root(doc), "job"), &job);
    }
    for (size_t i = 0; i < a->jobs_len; i++) {
        named = named || job.n == 0 || str_eqs(job, a->jobs[i]);
    }
    const enum trigger_after_on how = str_eqs(state, "succeeded") ? TRIGGER_AFTER_SUCCEEDED
                                      : str_eqs(state, "missed")  ? TRIGGER_AFTER_MISSED
                                                                  : TRIGGER_AFTER_FAILED;
    const bool end = trigger_after_wants(a, a->jobs[0], how);
    triggers_verdict(w, t, named && end && state.n != 0,
                     state.n == 0      ? "say how the other job ended: {\"state\": \"succeeded\"}"
                     : !named          ? "it does not come after that job"
                     : !end            ? "it does not come after such an end"
                     : a->jobs_len > 1 ? "it comes when all of its jobs have ended so"
                                       : "it comes after such an end");
}

/* ---- startup and shutdown ---- */

static void on_fitness(struct node *n)
{
    count_held(own(n));
    pump(n);
}

static bool on_open(struct node *n, const struct run *run)
{
    triggers_after_take(n, run, true);
    return true;
}

static void take_up(struct node *n)
{
    runs_outbox_scan(n, JOB_OUTBOX_OPEN, on_open, NULL);
}

static void entries_release(void *p)
{
    map_release(p);
}

static int start(struct node *n, void *arg, struct err *e)
{
    struct triggers_after *a = arg;

    a->node = n;
    a->entries = base_alloc(&n->scope, sizeof *a->entries, entries_release);
    map_init(a->entries, WAITING_MAX, sys_random_u64(), sys_random_u64());
    list_init(&a->held);
    list_init(&a->counted);
    list_init(&a->waiting);
    a->limit = (struct log_limit){ .period_ms = 60000, .burst = 5 };
    return 0;
}

const struct trigger_kind triggers_kind_after = {
    .name = "after",
    .size = sizeof(struct trigger_after),
    .name_at = offsetof(struct trigger_after, jobs),
    .unnamed = true,
    .run = RUN_TRIGGER_AFTER,
    .read = trigger_read_after,
    .forget = trigger_forget_after,
    .check = check,
    .own_size = sizeof(struct triggers_after),
    .start = start,
    .loaded = take_up,
    .fitness = on_fitness,
    .changed = changed,
    .text = text,
    .list = list,
    .test = test,
};
