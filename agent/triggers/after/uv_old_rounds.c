/*
 * The rounds of release 0.6.0. They are read for what that release has stored, and written while a
 * member runs it. Their rows are:
 *
 *   "JOB/after:PLACE:K"    " RUN NODE": the counted run of the K-th job
 *   "JOB/after:PLACE:16"   " RUN RUN…": the last round; the owner of its first run starts the job
 *   "JOB/after:PLACE:17"   the rounds before that one, the newest first, each after a ';'
 */
#include <stdio.h>

#include "agent/triggers/after/uv_fan.h"

enum { LAST = 16, PAST = 17, PAST_MAX = 511, TEXT_CAP = 1024 };

static struct str format_row_key(char dst[TRIGGERS_KEY_CAP], const char *job,
                                 const struct trigger_after *a, size_t row)
{
    (void)snprintf(dst, TRIGGERS_KEY_CAP, "%s/after:%u:%zu", job, a->place, row);
    return str_of(dst);
}

static struct str read_row(const struct node *n, const char *job, const struct trigger_after *a,
                           size_t row)
{
    struct table_row_view view = { .value = STR("") };
    char key[TRIGGERS_KEY_CAP];

    (void)table_get(table_core(n->table), TABLE_SCHEDULE, STR(""), format_row_key(key, job, a, row),
                    &view);
    return view.value;
}

/* Returns the ids of the finished round that has this run, or an empty text. */
static struct str find_finished_round(const struct node *n, const char *job,
                                      const struct trigger_after *a, struct ulid run)
{
    struct str round;

    const char *id = ULID_TEXT(run);
    for (size_t row = LAST; row <= PAST; row++) {
        for (struct str rest = read_row(n, job, a, row); str_split(&rest, ';', &round);) {
            if (memmem(round.p, round.n, id, ULID_TEXT_LEN) != NULL) {
                return round;
            }
        }
    }
    return STR("");
}

void triggers_add_old_ends(const struct node *n, const char *job, const struct trigger_after *a,
                           struct trigger_round *r)
{
    struct ulid run;

    for (size_t row = 0; row < a->jobs_len; row++) {
        if (ulid_parse(str_slice(read_row(n, job, a, row), 1, ULID_TEXT_LEN), &run) == 0 &&
            find_finished_round(n, job, a, run).n == 0) {
            (void)trigger_round_add(r, 1, row,
                                    (struct trigger_round_end){ run, TRIGGER_ROUND_FIT });
        }
    }
}

/* Every node derives a round's idempotency key from the lowest of its ids. */
static void make_key(struct triggers_fan_end *e, struct str round)
{
    struct str lowest = STR("~");
    struct str id;

    while (str_split(&round, ' ', &id)) {
        lowest = id.n == ULID_TEXT_LEN && str_cmp(id, lowest) < 0 ? id : lowest;
    }
    (void)snprintf(e->key, sizeof e->key, "after:%s:%u:%.*s", e->what.job, e->what.place,
                   STR_ARG(lowest));
}

static void finish_round(struct triggers_fan_end *e, const struct trigger_after *a,
                         const struct trigger_round *r)
{
    AUTO_BUF struct buf last = BUF_INIT(TEXT_CAP);
    const char *job = e->what.job;
    char key[TRIGGERS_KEY_CAP];
    char past[TEXT_CAP];

    for (size_t i = 0; i < a->jobs_len; i++) {
        const struct ulid run = r->ends[(e->entry.job + i) % a->jobs_len][0].run;
        (void)buf_addf(&last, " %s", ULID_TEXT(run));
    }
    (void)snprintf(past, sizeof past, ";%.*s%.*s", STR_ARG(read_row(e->node, job, a, LAST)),
                   STR_ARG(read_row(e->node, job, a, PAST)));
    while (strlen(past) > PAST_MAX) {
        *strrchr(past, ';') = '\0';
    }
    triggers_write_fan_in_row(e, format_row_key(key, job, a, PAST), str_of(past));
    triggers_write_fan_in_row(e, format_row_key(key, job, a, LAST), buf_str(&last));
    make_key(e, buf_str(&last));
}

static enum trigger_round_step count_end(struct triggers_fan_end *e, const struct trigger_after *a)
{
    struct trigger_round r = { .number = 1 };
    char key[TRIGGERS_KEY_CAP];
    char value[TEXT_CAP];

    triggers_add_old_ends(e->node, e->what.job, a, &r);
    const struct ulid counted = r.ends[e->entry.job][0].run;
    if (!ulid_eq(counted, e->entry.run) && (!ulid_is_zero(counted) || a->common.paused)) {
        return TRIGGER_ROUND_SKIP;
    }
    (void)snprintf(value, sizeof value, " %s %s", ULID_TEXT(e->entry.run),
                   e->node->settings.node.name);
    for (size_t row = 0; row < a->jobs_len; row++) {
        if (strcmp(trigger_after_get_job(a, row), e->what.prior) == 0 &&
            trigger_round_add(&r, 1, row,
                              (struct trigger_round_end){ e->entry.run, TRIGGER_ROUND_FIT })) {
            triggers_write_fan_in_row(e, format_row_key(key, e->what.job, a, row), str_of(value));
        }
    }
    if (trigger_round_list_fit_jobs(&r) != (1U << a->jobs_len) - 1) {
        return TRIGGER_ROUND_WAIT;
    }
    finish_round(e, a, &r);
    return TRIGGER_ROUND_START;
}

bool triggers_advance_old_round(struct triggers_fan_end *e, const struct trigger_after *a,
                                enum trigger_round_step *ret)
{
    const struct str round = find_finished_round(e->node, e->what.job, a, e->entry.run);

    if (round.n != 0) {
        /* The run's last owner may have died before it started the job. */
        const bool is_repeat = e->what.user_retries != 0 && !e->is_reloaded;
        const bool is_first = str_eqs(str_slice(round, 1, ULID_TEXT_LEN), ULID_TEXT(e->entry.run));
        make_key(e, round);
        *ret = is_first && !is_repeat ? TRIGGER_ROUND_START : TRIGGER_ROUND_CLOSE;
        return true;
    }
    if (e->stored.kind == RUN_OUTBOX_FOLLOWER && e->stored.completes_round) {
        memcpy(e->key, e->what.key, sizeof e->key); /* the rows no longer have its round */
        *ret = TRIGGER_ROUND_START;
        return true;
    }
    if (cluster_supports_protocol(e->node, PROTOCOL_0_7) || e->stored.round != 0) {
        return false;
    }
    *ret = count_end(e, a);
    return true;
}

void triggers_delete_old_rounds(struct node *n, const char *job, const struct trigger_after *a)
{
    char key[TRIGGERS_KEY_CAP];

    for (size_t row = 0; row <= PAST; row++) {
        (void)table_remove(n->table, TABLE_SCHEDULE, format_row_key(key, job, a, row), NULL, NULL,
                           NULL);
    }
}
