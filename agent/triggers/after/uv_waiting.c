/*
 * The ends of this node's runs that wait for their rounds. Each keeps its outbox entry open until
 * the run of its round exists, and looks at the round's row once a second.
 *
 *   held ─> waiting ─> starts its round (uv_after.c) ─> used, skipped, or waiting again
 */
#include <errno.h>

#include "agent/triggers/after/uv_fan.h"
#include "common/sys/sys.h"

enum { LOOK_MS = 1000, SECOND_US = 1000000 };

struct triggers_waiting {
    struct list held; /* until the shared table has caught up: its rows may be stale */
    struct list waiting;
    struct map starting; /* by key: the one end that submits a round's run for this node */
    struct scope_timer timer;
    bool is_checking; /* whether this node still owns the run of the first end in `held` */
};

static const struct trigger_after *find_fan_in(const struct triggers_fan_end *e)
{
    const struct trigger_after *a =
        trigger_after_find_by_position(triggers_find(e->node, str_of(e->what.job)), e->what.place);

    if (a == NULL || a->jobs_len == 1) {
        return NULL;
    }
    return trigger_after_matches_outcome(a, e->what.prior, e->what.end) ? a : NULL;
}

static void close_end(struct triggers_fan_end *e)
{
    e->is_due = false;
    triggers_close_round_entry(e->open);
    list_remove(&e->link);
    (void)scope_end(scope_of(e));
}

static void on_timer(void *n)
{
    triggers_advance_waiting_ends(n);
}

static void take_step(struct triggers_fan_end *e, const struct trigger_after *a,
                      enum trigger_round_step step)
{
    struct triggers_waiting *w = e->node->triggers->waiting;

    if (step == TRIGGER_ROUND_SKIP) {
        triggers_count_skipped_step(e->node, &e->what, &a->common);
    }
    if (step == TRIGGER_ROUND_SKIP || step == TRIGGER_ROUND_CLOSE) {
        close_end(e);
        return;
    }
    triggers_record_round_number(e->open, e->stored.round);
    e->is_due = step != TRIGGER_ROUND_WAIT;
    if (e->is_due && map_add(&w->starting, str_of(e->key), e) == 0) {
        list_remove(&e->link);
        triggers_start_round(e);
        return;
    }
    if (list_empty(&e->link)) {
        list_push_back(&w->waiting, &e->link);
    }
    if (!scope_timer_active(&w->timer)) {
        scope_timer_start(&e->node->scope, &w->timer, LOOK_MS, 0, on_timer, e->node);
    }
}

static void advance_end(struct triggers_fan_end *e)
{
    const struct trigger_after *a = find_fan_in(e);

    take_step(e, a, a != NULL ? triggers_advance_round(e, a) : TRIGGER_ROUND_CLOSE);
}

static void settle_end(struct triggers_fan_end *e, const struct run *run)
{
    const struct trigger_after *a = find_fan_in(e);

    if (a == NULL || run == NULL) {
        close_end(e);
        return;
    }
    const enum trigger_round_step step = triggers_settle_round(e, a, run);
    if (step == TRIGGER_ROUND_CLOSE && e->is_reloaded) {
        /* An earlier process may have counted a skip, and ended before it had closed the entry. */
        triggers_uncount_skipped_step(e->node, &e->what, &a->common);
    }
    take_step(e, a, step);
}

static bool is_of_fan_in(const struct triggers_fan_end *e, const char *job, size_t place)
{
    return e->what.place == place && strcmp(e->what.job, job) == 0;
}

void triggers_finish_round(struct triggers_fan_end *e, const struct run *run)
{
    struct triggers_waiting *w = e->node->triggers->waiting;

    LIST_EACH_SAFE (l, &w->waiting) {
        struct triggers_fan_end *other = LIST_ITEM(l, struct triggers_fan_end, link);
        if (run == NULL || other->entry.number != e->entry.number ||
            !is_of_fan_in(other, e->what.job, e->what.place)) {
            continue;
        }
        advance_end(other);
        if (other->is_due && strcmp(other->key, e->key) == 0) {
            settle_end(other, run);
        }
    }
    (void)map_remove(&w->starting, str_of(e->key));
    settle_end(e, run);
}

static void check_held_end(struct node *n);

/* A run that has failed over meanwhile is counted by its new owner. */
static void on_held_run_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct triggers_fan_end *e = arg;

    e->node->triggers->waiting->is_checking = false;
    if (!fitness_may_start_runs(e->node)) {
        return;
    }
    list_remove(&e->link);
    if (status == -ENOENT) {
        close_end(e);
    } else {
        advance_end(e);
    }
    check_held_end(e->node);
}

static void check_held_end(struct node *n)
{
    struct triggers_waiting *w = n->triggers->waiting;

    if (!list_empty(&w->held) && !w->is_checking) {
        struct triggers_fan_end *e = LIST_ITEM(w->held.next, struct triggers_fan_end, link);
        w->is_checking = true;
        base_asked(job_store_get_record(n->store, scope_of(e), e->what.run, on_held_run_read, e));
    }
}

void triggers_advance_waiting_ends(struct node *n)
{
    if (n->closing || !fitness_may_start_runs(n)) {
        return;
    }
    LIST_EACH_SAFE (l, &n->triggers->waiting->waiting) {
        advance_end(LIST_ITEM(l, struct triggers_fan_end, link));
    }
    check_held_end(n);
}

/* `agent retry --new` keeps the planned time of the run that it repeats. */
static bool is_repeat(const struct run *run)
{
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(run);

    return run->trigger == RUN_TRIGGER_API && cause.state.n != 0 && str_eqs(cause.job, run->job);
}

void triggers_add_waiting_end(const struct run *run, const struct triggers_fan_end *end)
{
    char schedule[RUN_JOB_CAP];
    struct triggers_waiting *w = end->node->triggers->waiting;
    struct triggers_fan_end *e = scope_open(&end->node->scope, sizeof *e, NULL);

    *e = *end;
    list_init(&e->link);
    e->entry.run = run->id;
    /* A schedule that is fired by hand without a time plans its run for the present microsecond. */
    if (run->trigger == RUN_TRIGGER_SCHEDULE && run->scheduled_us % SECOND_US == 0) {
        e->planned_us = run->scheduled_us;
        e->is_backfill =
            !triggers_is_firing_of_schedule(run, str_of(run_read_trigger_id(run, schedule)));
    } else if (is_repeat(run) && run->scheduled_us % SECOND_US == 0) {
        e->planned_us = run->scheduled_us;
        e->is_backfill = true;
    }
    if (list_empty(&w->held) && fitness_may_start_runs(e->node)) {
        advance_end(e);
    } else {
        list_push_back(&w->held, &e->link);
    }
}

void triggers_drop_waiting_ends(struct node *n, const char *job, size_t place)
{
    LIST_EACH_SAFE (l, &n->triggers->waiting->waiting) {
        struct triggers_fan_end *e = LIST_ITEM(l, struct triggers_fan_end, link);
        if (is_of_fan_in(e, job, place)) {
            close_end(e);
        }
    }
}

static void release_waiting_ends(void *p)
{
    map_release(&((struct triggers_waiting *)p)->starting);
}

void triggers_init_waiting_ends(struct node *n)
{
    struct triggers_waiting *w = scope_alloc(&n->scope, sizeof *w, release_waiting_ends);

    list_init(&w->held);
    list_init(&w->waiting);
    map_init(&w->starting, SIZE_MAX, sys_random_u64(), sys_random_u64());
    n->triggers->waiting = w;
    table_keep_joined(n->table, TABLE_SCHEDULE, triggers_join_round_rows);
}
