/*
 * Fan-ins that are no joins: jobs that start after several unrelated jobs have ended. A "round"
 * collects one ended run (an "end") of each of those jobs. Each end is a row of the shared table,
 * so the last end finds the others, whichever nodes own the runs and even if some have died. PLACE
 * is the trigger's id.
 *
 *   "JOB/after:PLACE:K"    " RUN NODE": the counted run of the K-th job, and that run's owner
 *   "JOB/after:PLACE:16"   the runs of the last completed round, the latest first
 *   "JOB/after:PLACE:17"   the rounds before that one, the newest first, each after a ';'
 *
 * The node with the latest end starts the job. Each end's outbox entry stays open until its round
 * is over, because a power cut may lose its row, and a node may die before it sees the other rows.
 */
#include <stdio.h>

#include "agent/triggers/after/after.h"
#include "agent/triggers/uv_triggers_internal.h"

enum {
    OVER = TRIGGER_AFTER_JOBS_MAX,
    PAST,
    END_CAP = ULID_TEXT_CAP + 1,
    OVER_CAP = TRIGGER_AFTER_JOBS_MAX * END_CAP,
    PAST_CAP = 512, /* bytes of the row of past rounds: nine rounds of two jobs */
};
_Static_assert(OVER == 16, "a row's key");
_Static_assert(PAST_CAP > OVER_CAP, "the row of past rounds has room for a whole round");

/* The state of one fan-in, as read from its rows. */
struct ends {
    struct trigger_after_count count; /* the ended runs counted since the fan-in last fired */
    struct triggers_follower v[TRIGGER_AFTER_JOBS_MAX];
    bool ours[PAST + 1]; /* per row: this node wrote it */
    size_t last;         /* index in v of the run that was counted last */
    /* The ids of the runs for which the fan-in has already fired, the newest firing first. A ';'
     * separates the firings ("rounds"). */
    char over[OVER_CAP + PAST_CAP];
};

static char *format_ended_run_id(struct ulid run, char dst[END_CAP])
{
    dst[0] = ' ';
    ulid_format(run, dst + 1);
    return dst;
}

/* Finds a run in e->over, among those for which the fan-in has already fired, or returns NULL. A
 * run counts once, however often it is retried. */
static const char *find_run_in_past_rounds(const struct ends *e, struct ulid run)
{
    char text[END_CAP];

    return strstr(e->over, format_ended_run_id(run, text));
}

/* Returns the ids of all runs that fired the fan-in together with the one at `at`, a result of
 * find_run_in_past_rounds(). */
static struct str get_fan_in_round_run_ids(const struct ends *e, const char *at)
{
    while (at != e->over && at[-1] != ';') {
        at--;
    }
    return (struct str){ at, strcspn(at, ";") };
}

void triggers_fill_follower_identity(const struct trigger_entry *x, size_t place, const char *prior,
                                     struct triggers_follower *f)
{
    char id[ULID_TEXT_CAP];
    char retries[16] = "";

    (void)str_copy(f->job, sizeof f->job, str_of(x->name));
    (void)str_copy(f->prior, sizeof f->prior, str_of(prior));
    f->place = (uint32_t)place;
    if (f->user_retries != 0) {
        (void)snprintf(retries, sizeof retries, ":%u", f->user_retries % 100000);
    }
    (void)snprintf(f->key, sizeof f->key, "after:%s:%u:%s%s", x->name, f->place,
                   base_id_text(f->run, id), retries);
}

static struct str format_row_key(char dst[TRIGGERS_KEY_CAP], const struct trigger_entry *x,
                                 size_t place, size_t k)
{
    (void)snprintf(dst, TRIGGERS_KEY_CAP, "%s/after:%zu:%zu", x->name, place, k);
    return str_of(dst);
}

static bool read_fan_in_row(const struct node *n, const struct trigger_entry *x, size_t place,
                            size_t k, struct ends *e, struct table_row_view *row)
{
    char key[TRIGGERS_KEY_CAP];

    if (!table_get(table_core(n->table), TABLE_SCHEDULE, STR(""), format_row_key(key, x, place, k),
                   row)) {
        return false;
    }
    e->ours[k] = str_eqs(row->writer, n->settings.node.name);
    return true;
}

static void write_fan_in_row(struct node *n, const struct trigger_entry *x, size_t place, size_t k,
                             const char *value)
{
    char key[TRIGGERS_KEY_CAP];
    struct err err = { 0 };

    n->triggers->recording = true;
    if (triggers_write_fan_in_row(n, format_row_key(key, x, place, k), str_of(value), &err) != 0) {
        log_warn("cannot store which runs job '%s' still waits for: %s", x->name, err_text(&err));
    }
    n->triggers->recording = false;
}

static void read_fan_in_run_ends(const struct node *n, const struct trigger_entry *x, size_t place,
                                 struct ends *e)
{
    const struct trigger_after *a = trigger_after_find_by_position(x->set, place);
    struct table_row_view row;
    uint64_t latest = 0;

    memset(e, 0, sizeof *e);
    if (read_fan_in_row(n, x, place, OVER, e, &row)) {
        (void)str_copy(e->over, OVER_CAP, row.value);
    }
    if (read_fan_in_row(n, x, place, PAST, e, &row)) {
        (void)str_copy(e->over + strlen(e->over), PAST_CAP, row.value);
    }
    for (size_t k = 0; k < a->jobs_len; k++) {
        struct triggers_follower *o = &e->v[k];
        if (!read_fan_in_row(n, x, place, a->rows[k], e, &row) ||
            ulid_parse(str_slice(row.value, 1, ULID_TEXT_LEN), &o->run) != 0 ||
            find_run_in_past_rounds(e, o->run) != NULL) {
            continue;
        }
        o->end = a->on != TRIGGER_AFTER_ENDED ? a->on : TRIGGER_AFTER_SUCCEEDED;
        triggers_fill_follower_identity(x, place, a->jobs[k], o);
        e->count.seen |= UINT64_C(1) << k;
        e->count.runs[k] = o->run;
        if (row.clock >= latest) {
            latest = row.clock;
            e->last = k;
        }
    }
}

/* Sets f->key, the idempotency key of the run that the fan-in starts; `over` lists the ids of the
 * runs that it waited for. After an outage two nodes may each believe that they have the latest of
 * those. Both derive the key from the lowest id, so the job starts once. */
static void make_idempotency_key(struct str over, struct triggers_follower *f)
{
    struct str lowest = { 0 };
    struct str id;

    while (str_split(&over, ' ', &id)) {
        if (id.n == ULID_TEXT_LEN && (lowest.n == 0 || memcmp(id.p, lowest.p, ULID_TEXT_LEN) < 0)) {
            lowest = id;
        }
    }
    (void)snprintf(f->key, sizeof f->key, "after:%s:%u:%.*s", f->job, f->place, STR_ARG(lowest));
}

/* Writes the row that lists the runs of the fan-in's earlier firings, dropping the oldest if it is
 * full. The row is needed because an ended run can be reported again after the firing: its node
 * died before it marked the outbox entry, or two nodes each ended the run. */
static void store_completed_fan_in_round(struct node *n, const struct trigger_entry *x,
                                         size_t place, const struct ends *e)
{
    struct str rest = str_of(e->over);
    struct str round;
    char past[PAST_CAP];
    size_t len = 0;

    while (str_split(&rest, ';', &round) && len + 1 + round.n < sizeof past) {
        if (round.n != 0) {
            len += (size_t)snprintf(past + len, sizeof past - len, ";%.*s", STR_ARG(round));
        }
    }
    if (len != 0) {
        write_fan_in_row(n, x, place, PAST, past);
    }
}

bool triggers_try_complete_fan_in(struct node *n, const struct trigger_entry *x, size_t place,
                                  struct triggers_follower *ret)
{
    AUTO_BUF struct buf over = BUF_INIT(OVER_CAP);
    const struct trigger_after *a = trigger_after_find_by_position(x->set, place);
    const size_t len = a->jobs_len;
    char text[END_CAP];
    struct ends e;

    read_fan_in_run_ends(n, x, place, &e);
    if (e.count.seen != (UINT64_C(1) << len) - 1 || !e.ours[a->rows[e.last]]) {
        return false;
    }
    for (size_t i = 0; i < len; i++) {
        (void)buf_adds(&over, format_ended_run_id(e.v[(e.last + i) % len].run, text));
    }
    *ret = e.v[e.last];
    make_idempotency_key(buf_str(&over), ret);
    store_completed_fan_in_round(n, x, place, &e);
    write_fan_in_row(n, x, place, OVER, buf_cstr(&over));
    return true;
}

/* Sets the idempotency key f->key for a run that was the last one its fan-in waited for. If the
 * rows no longer list that run, f->key stays as it is, derived from the run's own id. */
void triggers_set_fan_in_idempotency_key(struct node *n, const struct trigger_entry *x,
                                         struct triggers_follower *f)
{
    struct triggers_follower start;
    struct ends e;

    read_fan_in_run_ends(n, x, f->place, &e);
    const char *over = find_run_in_past_rounds(&e, f->run);
    if (over != NULL) {
        make_idempotency_key(get_fan_in_round_run_ids(&e, over), f);
    } else if (triggers_is_run_in_pending_fan_in(n, x, f) &&
               triggers_try_complete_fan_in(n, x, f->place, &start)) {
        memcpy(f->key, start.key, sizeof f->key);
    }
}

bool triggers_is_run_in_pending_fan_in(const struct node *n, const struct trigger_entry *x,
                                       const struct triggers_follower *f)
{
    struct ends e;

    read_fan_in_run_ends(n, x, f->place, &e);
    for (size_t k = 0; k < trigger_after_find_by_position(x->set, f->place)->jobs_len; k++) {
        if ((e.count.seen >> k & 1) != 0 && ulid_eq(e.v[k].run, f->run)) {
            return true;
        }
    }
    return false;
}

uint64_t triggers_get_fan_in_ended_jobs(const struct node *n, const struct trigger_entry *x,
                                        size_t place)
{
    struct ends e;

    read_fan_in_run_ends(n, x, place, &e);
    return e.count.seen;
}

bool triggers_has_fan_in_seen_run(const struct node *n, const struct trigger_entry *x,
                                  const struct triggers_follower *f)
{
    struct ends e;

    read_fan_in_run_ends(n, x, f->place, &e);
    return find_run_in_past_rounds(&e, f->run) != NULL ||
           triggers_is_run_in_pending_fan_in(n, x, f);
}

enum triggers_fan_verdict triggers_record_fan_in_run_end(struct node *n,
                                                         const struct trigger_entry *x,
                                                         struct triggers_follower *f, bool earlier)
{
    const struct trigger_after *a = trigger_after_find_by_position(x->set, f->place);
    struct triggers_follower start;
    char text[END_CAP];
    char value[END_CAP + sizeof n->settings.node.name];
    struct ends e;

    read_fan_in_run_ends(n, x, f->place, &e);
    const char *over = find_run_in_past_rounds(&e, f->run);
    /* The fan-in has already fired, and this run, the last one that it waited for, is reported
     * again. Submit the job again with the same idempotency key: the run's node may have died
     * between recording the firing and starting the job. */
    if (over != NULL && get_fan_in_round_run_ids(&e, over).p == over &&
        (earlier || f->user_retries == 0)) {
        make_idempotency_key(get_fan_in_round_run_ids(&e, over), f);
        return TRIGGERS_FAN_START;
    }
    bool is_late = over != NULL;
    for (size_t k = 0; k < a->jobs_len; k++) {
        /* Also too late if a newer run of the same job was counted while this node was down. */
        is_late = is_late || (earlier && strcmp(a->jobs[k], f->prior) == 0 &&
                              memcmp(e.v[k].run.b, f->run.b, sizeof f->run.b) > 0);
    }
    if (is_late ||
        trigger_after_record_run_end(a, f->prior, f->run, &e.count) == TRIGGER_AFTER_AGAIN) {
        if (!is_late) {
            triggers_count_skipped_step(n, f, &a->common);
        }
        return TRIGGERS_FAN_SURPLUS;
    }
    /* The value includes this node's name, because the table ignores a write of an unchanged value.
     * So a node that has adopted the run becomes the row's writer, and starts the job in place of
     * the former owner. */
    (void)snprintf(value, sizeof value, "%s %s", format_ended_run_id(f->run, text),
                   n->settings.node.name);
    for (size_t k = 0; k < a->jobs_len; k++) {
        if (strcmp(a->jobs[k], f->prior) == 0) {
            write_fan_in_row(n, x, f->place, a->rows[k], value);
        }
    }
    if (!triggers_try_complete_fan_in(n, x, f->place, &start)) {
        return TRIGGERS_FAN_COUNTED;
    }
    memcpy(f->key, start.key, sizeof f->key);
    return TRIGGERS_FAN_START;
}

const struct trigger_entry *triggers_find_fan_in_by_row_key(const struct node *n, struct str key,
                                                            size_t *ret_place)
{
    struct str job;
    struct str text;
    uint64_t place;

    if (!str_split(&key, '/', &job) || !str_split(&key, ':', &text) || !str_eqs(text, "after") ||
        !str_split(&key, ':', &text) || str_u64(text, &place) != 0) {
        return NULL;
    }
    const struct trigger_entry *x = triggers_find_indexed_job(n, job);
    const struct trigger_after *a =
        x != NULL ? trigger_after_find_by_position(x->set, place) : NULL;
    if (a == NULL || a->jobs_len == 1) {
        return NULL;
    }
    *ret_place = (size_t)place;
    return x;
}

void triggers_delete_fan_in_rows(struct node *n, const struct trigger_entry *x, size_t place)
{
    char key[TRIGGERS_KEY_CAP];

    for (size_t k = 0; k <= PAST; k++) {
        (void)table_remove(n->table, TABLE_SCHEDULE, format_row_key(key, x, place, k), NULL, NULL,
                           NULL);
    }
}
