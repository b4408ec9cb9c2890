/*
 * The rows of rounds (round.h), and the rounds that are counted. A row's key is
 * "JOB/after:PLACE:HASH:KIND:INDEX". PLACE is the trigger's id. HASH stands for what the trigger
 * waits for, so that an edit begins with new rows. Counted rounds have the KIND "count".
 */
#include "agent/triggers/after/uv_fan.h"

#include <stdio.h>

enum { SECOND_US = 1000000 };

struct triggers_round_key triggers_format_round_prefix(const char *job,
                                                       const struct trigger_after *a,
                                                       const char *kind)
{
    struct triggers_round_key key;

    (void)snprintf(key.text, sizeof key.text, "%s/after:%u:%05x:%s", job, a->place,
                   trigger_after_hash_dependencies(a), kind);
    return key;
}

struct triggers_round_key triggers_format_round_key(const char *job, const struct trigger_after *a,
                                                    const char *kind, uint64_t index)
{
    struct triggers_round_key key = triggers_format_round_prefix(job, a, kind);
    const size_t len = strlen(key.text);

    (void)snprintf(key.text + len, sizeof key.text - len, ":%llu", (unsigned long long)index);
    return key;
}

struct trigger_round triggers_read_round(const struct node *n, struct triggers_round_key key)
{
    struct table_row_view row = { .value = STR("") };

    (void)table_get(table_core(n->table), TABLE_SCHEDULE, STR(""), str_of(key.text), &row);
    return trigger_round_decode(row.value);
}

void triggers_write_fan_in_row(struct triggers_fan_end *e, struct str key, struct str value)
{
    if (triggers_write_row(e->node, TABLE_SCHEDULE, key, value, NULL, NULL, &e->write_error) == 0) {
        (void)table_confirm(e->node->table, NULL, NULL);
    }
}

void triggers_write_round(struct triggers_fan_end *e, struct triggers_round_key key,
                          const struct trigger_round *r)
{
    AUTO_BUF struct buf value = BUF_INIT(TRIGGER_ROUND_BYTES_MAX);

    trigger_round_encode(r, &value);
    triggers_write_fan_in_row(e, str_of(key.text), buf_str(&value));
}

bool triggers_join_round_rows(const struct table_row_view *row, const struct table_row_view *old,
                              struct buf *out)
{
    struct str rest = row->key;
    struct str part;
    size_t parts = 0;

    while (str_split(&rest, ':', &part)) {
        parts++;
    }
    if (parts != 5 || memmem(row->key.p, row->key.n, "/after:", 7) == NULL) {
        return false; /* a schedule's row, or a fan-in's row of release 0.6.0 */
    }
    struct trigger_round joined = trigger_round_decode(row->value);
    const struct trigger_round replaced = trigger_round_decode(old->value);
    const bool has_grown = trigger_round_join(&joined, &replaced);
    trigger_round_encode(&joined, out);
    return has_grown;
}

static void read_all_rounds(const struct node *n, const char *job, const struct trigger_after *a,
                            bool are_planned, struct trigger_round ret[TRIGGER_ROUND_ROWS])
{
    for (size_t i = 0; i < TRIGGER_ROUND_ROWS; i++) {
        ret[i] = triggers_read_round(
            n, triggers_format_round_key(job, a, are_planned ? "time" : "count", i));
    }
    if (!are_planned) {
        triggers_add_old_ends(n, job, a, &ret[1]);
    }
}

uint32_t triggers_list_ended_jobs(const struct node *n, const char *job,
                                  const struct trigger_after *a)
{
    const struct trigger_round frequent =
        triggers_read_round(n, triggers_format_round_key(job, a, "latest", 0));
    const bool is_planned = triggers_has_planned_rounds(n, a);
    const uint32_t given = is_planned ? trigger_round_list_fit_jobs(&frequent) : 0;
    struct trigger_round rounds[TRIGGER_ROUND_ROWS];

    read_all_rounds(n, job, a, is_planned, rounds);
    const uint64_t open = trigger_round_find_open(rounds, trigger_after_list_rows(a) & ~given);
    const struct trigger_round *r = &rounds[open % TRIGGER_ROUND_ROWS];
    return given | (r->number == open ? trigger_round_list_fit_jobs(r) : 0);
}

static enum trigger_round_step advance_counted_round(struct triggers_fan_end *e,
                                                     const struct trigger_after *a)
{
    const uint64_t hash = e->dependencies;
    const uint32_t jobs = trigger_after_list_rows(a);
    struct trigger_round rounds[TRIGGER_ROUND_ROWS];
    bool has_changed;

    read_all_rounds(e->node, e->what.job, a, false, rounds);
    if (!e->is_counted) {
        e->is_counted = true;
        e->revisions = 0;
        e->pairing.last_us = 0;
        e->entry.number = e->stored.round >> 32 == hash ? (uint32_t)e->stored.round : 0;
        const bool is_known = trigger_round_find_end(rounds, &e->entry) != 0;
        if (is_known && e->what.user_retries != 0 && !e->is_reloaded) {
            return TRIGGER_ROUND_CLOSE; /* a run counts once, however often it is retried */
        }
        if (!is_known && e->entry.number == 0 && a->common.paused) {
            return TRIGGER_ROUND_SKIP;
        }
    }
    const enum trigger_round_step step =
        trigger_round_count_end(rounds, jobs, &e->entry, &has_changed);
    const uint64_t number = e->entry.number;
    const struct trigger_round *r = &rounds[number % TRIGGER_ROUND_ROWS];
    e->row = triggers_format_round_key(e->what.job, a, "count", number % TRIGGER_ROUND_ROWS);
    if (has_changed) {
        triggers_write_round(e, e->row, r);
    }
    if (step != TRIGGER_ROUND_SKIP) {
        e->stored.round = hash << 32 | (uint32_t)number;
        e->inputs = trigger_round_list_inputs(r, jobs, &e->entry);
        (void)snprintf(e->key, sizeof e->key, "after:%s:%u:round:%llu", e->what.job, a->place,
                       (unsigned long long)e->stored.round);
    }
    return step;
}

static enum trigger_round_step choose_step(struct triggers_fan_end *e,
                                           const struct trigger_after *a)
{
    const bool is_planned = triggers_has_planned_rounds(e->node, a);
    enum trigger_round_step step;

    if (e->entry.is_unfit && !is_planned) {
        return TRIGGER_ROUND_CLOSE;
    }
    if (!e->entry.is_unfit && triggers_advance_old_round(e, a, &step)) {
        return step;
    }
    if (!is_planned) {
        return advance_counted_round(e, a);
    }
    /* The jobs have got their schedules since this end was counted. */
    if (e->stored.round != 0 && advance_counted_round(e, a) == TRIGGER_ROUND_START) {
        return TRIGGER_ROUND_START;
    }
    e->stored.round = 0;
    e->is_counted = false;
    return triggers_advance_planned_round(e, a);
}

enum trigger_round_step triggers_advance_round(struct triggers_fan_end *e,
                                               const struct trigger_after *a)
{
    if (a == NULL || trigger_after_hash_dependencies(a) != e->dependencies) {
        return TRIGGER_ROUND_CLOSE;
    }
    e->error[0] = '\0';
    e->write_error = (struct err){ .code = 0 };
    const enum trigger_round_step step = choose_step(e, a);
    return e->write_error.code == 0 ? step : TRIGGER_ROUND_WAIT;
}

enum trigger_round_step triggers_settle_round(struct triggers_fan_end *e,
                                              const struct trigger_after *a, const struct run *run)
{
    if (e->error[0] != '\0') {
        /* Two branches may have been retried at once, each before it saw the other's row. */
        const bool is_mended = triggers_advance_round(e, a) == TRIGGER_ROUND_START;
        return is_mended ? TRIGGER_ROUND_WAIT : TRIGGER_ROUND_CLOSE;
    }
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(run);
    struct trigger_round r = triggers_read_round(e->node, e->row);
    if (r.number == e->entry.number && trigger_round_mark_used(&r, &cause.step.inputs)) {
        triggers_write_round(e, e->row, &r);
    }
    return e->is_counted ? trigger_round_settle(&e->entry, &cause.step.inputs)
                         : TRIGGER_ROUND_CLOSE;
}

void triggers_init_fan_end(struct triggers_fan_end *e, const struct trigger_after *a,
                           const struct run *run)
{
    e->entry.run = run->id;
    e->entry.job = (uint8_t)trigger_after_find_row(a, run->job);
    e->dependencies = trigger_after_hash_dependencies(a);
    e->is_backfill = triggers_is_backfill(run);
    if (run->scheduled_us % SECOND_US != 0) {
        return; /* a schedule that is fired by hand without a time plans its run for the present */
    }
    if (run->trigger == RUN_TRIGGER_SCHEDULE || triggers_is_repeat(run) ||
        (run_is_step(run) && !trigger_has_period(triggers_find(e->node, str_of(run->job))))) {
        e->planned_us = run->scheduled_us;
    }
}
