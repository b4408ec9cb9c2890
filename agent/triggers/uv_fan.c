/*
 * Jobs that come after several others. Which of those have ended stands in the shared table, a row
 * for each: whoever owns the runs, and whoever of them is gone by then, the last end finds the
 * rest.
 *
 *   "JOB/after:PLACE:K"    " RUN": the end of the K-th job that counts
 *   "JOB/after:PLACE:16"   those that the last start was for, the latest first: they are over
 *
 * The node of the latest end starts the job, and owes that in its own store as it does any other.
 * An end is owed there, too, until it is over: a power cut may take its row.
 */
#include <stdio.h>

#include "agent/triggers/after.h"
#include "agent/triggers/uv_triggers_internal.h"

enum {
    OVER = TRIGGER_AFTER_JOBS_MAX,
    END_CAP = ULID_TEXT_CAP + 1,
    OVER_CAP = TRIGGER_AFTER_JOBS_MAX * END_CAP,
};
_Static_assert(OVER == 16, "a row's key");

/* What the rows of one `after` say. */
struct ends {
    struct trigger_after_count count; /* those that are not over */
    struct job_owed v[TRIGGER_AFTER_JOBS_MAX];
    bool ours[OVER + 1]; /* told by this node */
    size_t last;         /* the latest */
    char over[OVER_CAP];
};

static char *end_text(struct ulid run, char dst[END_CAP])
{
    dst[0] = ' ';
    ulid_format(run, dst + 1);
    return dst;
}

/* NULL: it is not over. A run counts once, however often it is tried again. */
static const char *over_at(const struct ends *e, struct ulid run)
{
    char text[END_CAP];

    return strstr(e->over, end_text(run, text));
}

/* What ends owe that a job waits for together. */
static void triggers_fan_key(char dst[JOB_OWED_KEY_CAP], const char *job, size_t place)
{
    (void)snprintf(dst, JOB_OWED_KEY_CAP, "after:%s:%zu", job, place);
}

void triggers_owed_name(const struct trigger_entry *x, size_t place, const char *prior,
                        struct job_owed *o)
{
    char id[ULID_TEXT_CAP];

    (void)str_copy(o->job, sizeof o->job, str_of(x->name));
    (void)str_copy(o->prior, sizeof o->prior, str_of(prior));
    o->place = (uint32_t)place;
    ulid_format(o->run, id);
    (void)snprintf(o->key, sizeof o->key, "after:%s:%zu:%s", x->name, place, id);
    if (x->set->after[place].jobs_len > 1) {
        triggers_fan_key(o->together, x->name, place);
    } else {
        memcpy(o->together, o->key, sizeof o->together);
    }
}

static struct str row_key(char dst[JOB_OWED_KEY_CAP], const struct trigger_entry *x, size_t place,
                          size_t k)
{
    (void)snprintf(dst, JOB_OWED_KEY_CAP, "%s/after:%zu:%zu", x->name, place, k);
    return str_of(dst);
}

static bool row_get(const struct node *n, const struct trigger_entry *x, size_t place, size_t k,
                    struct ends *e, struct table_row_view *row)
{
    char key[JOB_OWED_KEY_CAP];

    if (!table_get(table_core(n->table), TABLE_SCHEDULE, STR(""), row_key(key, x, place, k), row)) {
        return false;
    }
    e->ours[k] = str_eqs(row->writer, n->settings.node.name);
    return true;
}

static void row_put(struct node *n, const struct trigger_entry *x, size_t place, size_t k,
                    const char *value)
{
    char key[JOB_OWED_KEY_CAP];
    struct err err = { 0 };

    n->triggers->recording = true;
    if (triggers_after_write(n, row_key(key, x, place, k), str_of(value), &err) != 0) {
        log_warn("what job '%s' waits for is not kept: %s", x->name, err_text(&err));
    }
    n->triggers->recording = false;
}

static void ends_read(const struct node *n, const struct trigger_entry *x, size_t place,
                      struct ends *e)
{
    const struct trigger_after *a = &x->set->after[place];
    struct table_row_view row;
    uint64_t latest = 0;

    memset(e, 0, sizeof *e);
    if (row_get(n, x, place, OVER, e, &row)) {
        (void)str_copy(e->over, sizeof e->over, row.value);
    }
    for (size_t k = 0; k < a->jobs_len; k++) {
        struct job_owed *o = &e->v[k];
        if (!row_get(n, x, place, k, e, &row) ||
            ulid_parse(str_slice(row.value, 1, ULID_TEXT_LEN), &o->run) != 0 ||
            over_at(e, o->run) != NULL) {
            continue;
        }
        o->succeeded = a->on != TRIGGER_AFTER_FAILED;
        triggers_owed_name(x, place, a->jobs[k], o);
        e->count.seen |= UINT64_C(1) << k;
        e->count.runs[k] = o->run;
        if (row.clock >= latest) {
            latest = row.clock;
            e->last = k;
        }
    }
}

/* From here on the job is owed for all ends of this round, whatever the next one counts. over:
 * those ends. Two nodes may each take theirs for the latest, when one of them was away: both know
 * the run by the same end, the one with the lowest id, so that it comes once. */
static void owe_start(struct node *n, const struct trigger_entry *x, const struct job_owed *end,
                      const char *over, struct job_owed *ret)
{
    struct str rest = str_of(over);
    struct str lowest = { 0 };
    struct str id;

    while (str_split(&rest, ' ', &id)) {
        if (id.n == ULID_TEXT_LEN && (lowest.n == 0 || memcmp(id.p, lowest.p, ULID_TEXT_LEN) < 0)) {
            lowest = id;
        }
    }
    *ret = *end;
    (void)snprintf(ret->key, sizeof ret->key, "after:%s:%u:%.*s", x->name, end->place,
                   STR_ARG(lowest));
    memcpy(ret->together, ret->key, sizeof ret->together);
    base_asked(job_store_owe(n->store, JOB_OWED_TOGETHER, str_of(end->together), ret, 1));
}

/* Have all ended, and the latest here? Then the next round begins. ret NULL: the job is on its way
 * already. */
static bool all_came(struct node *n, const struct trigger_entry *x, size_t place,
                     struct job_owed *ret)
{
    AUTO_BUF struct buf over = BUF_INIT(OVER_CAP);
    const size_t len = x->set->after[place].jobs_len;
    char text[END_CAP];
    struct ends e;

    ends_read(n, x, place, &e);
    if (e.count.seen != (UINT64_C(1) << len) - 1 || !e.ours[e.last]) {
        return false;
    }
    for (size_t i = 0; i < len; i++) {
        (void)buf_adds(&over, end_text(e.v[(e.last + i) % len].run, text));
    }
    if (ret != NULL) {
        owe_start(n, x, &e.v[e.last], buf_cstr(&over), ret);
    }
    row_put(n, x, place, OVER, buf_cstr(&over));
    return true;
}

void triggers_fan_started(struct node *n, const struct trigger_entry *x, const struct job_owed *o)
{
    AUTO_BUF struct buf over = BUF_INIT(OVER_CAP);
    const struct trigger_after *a = &x->set->after[o->place];
    char text[END_CAP];
    struct ends e;

    if (all_came(n, x, o->place, NULL)) {
        return;
    }
    ends_read(n, x, o->place, &e);
    if (over_at(&e, o->run) != NULL || strcmp(e.over, end_text(o->run, text)) > 0) {
        return; /* this round is over, or a later one */
    }
    /* The cut took the round's last rows. What it left must not count for the next round: neither
     * this round's ends, nor the last round's, which those were to replace. */
    (void)buf_adds(&over, text);
    for (size_t k = 0; k < a->jobs_len; k++) {
        const bool counts = (e.count.seen >> k & 1) != 0;
        if (counts && !e.ours[k]) {
            continue; /* it may be of the next round */
        }
        if (strcmp(a->jobs[k], o->prior) == 0) {
            row_put(n, x, o->place, k, end_text(o->run, text));
        } else if (counts || over_at(&e, e.v[k].run) != NULL) {
            (void)buf_adds(&over, end_text(e.v[k].run, text));
        }
    }
    row_put(n, x, o->place, OVER, buf_cstr(&over));
}

bool triggers_fan_came(struct node *n, const struct trigger_entry *x, const struct job_owed *o,
                       bool earlier, struct job_owed *ret)
{
    const struct trigger_after *a = &x->set->after[o->place];
    char text[END_CAP];
    struct ends e;

    ends_read(n, x, o->place, &e);
    const char *over = over_at(&e, o->run);
    if (earlier && over == e.over && e.ours[OVER]) {
        owe_start(n, x, o, e.over, ret); /* the cut came between the row and the store */
        return true;
    }
    bool is_late = over != NULL;
    for (size_t k = 0; k < a->jobs_len; k++) {
        /* The others went on with later runs while this node was away. */
        is_late = is_late || (earlier && strcmp(a->jobs[k], o->prior) == 0 &&
                              memcmp(e.v[k].run.b, o->run.b, sizeof o->run.b) > 0);
    }
    if (is_late || trigger_after_end(a, o->prior, o->run, &e.count) == TRIGGER_AFTER_AGAIN) {
        base_asked(job_store_owe(n->store, JOB_OWED_KEY, str_of(o->key), NULL, 0));
        return false;
    }
    for (size_t k = 0; k < a->jobs_len; k++) {
        if (strcmp(a->jobs[k], o->prior) == 0) {
            row_put(n, x, o->place, k, end_text(o->run, text));
        }
    }
    return all_came(n, x, o->place, ret);
}

bool triggers_fan_row(struct node *n, struct str key, struct job_owed *ret)
{
    char together[JOB_OWED_KEY_CAP];
    struct str job;
    struct str text;
    uint64_t place;
    size_t len = 0;
    struct ends e;

    if (!str_split(&key, '/', &job) || !str_split(&key, ':', &text) || !str_eqs(text, "after") ||
        !str_split(&key, ':', &text) || str_u64(text, &place) != 0) {
        return false;
    }
    const struct trigger_entry *x = triggers_entry(n, job);
    if (x == NULL || place >= x->set->after_len || x->set->after[place].jobs_len == 1) {
        return false;
    }
    if (str_eqs(key, "16")) {
        /* Of this node's ends those are still owed that are not over. */
        ends_read(n, x, place, &e);
        for (size_t k = 0; k < x->set->after[place].jobs_len; k++) {
            if ((e.count.seen >> k & 1) != 0 && e.ours[k]) {
                e.v[len++] = e.v[k];
            }
        }
        triggers_fan_key(together, x->name, place);
        base_asked(job_store_owe(n->store, JOB_OWED_TOGETHER, str_of(together), e.v, len));
    }
    return all_came(n, x, place, ret);
}

void triggers_fan_drop(struct node *n, const struct trigger_entry *x, size_t place)
{
    char key[JOB_OWED_KEY_CAP];

    for (size_t k = 0; k <= OVER; k++) {
        (void)table_remove(n->table, TABLE_SCHEDULE, row_key(key, x, place, k), NULL, NULL, NULL);
    }
    triggers_fan_key(key, x->name, place);
    base_asked(job_store_owe(n->store, JOB_OWED_TOGETHER, str_of(key), NULL, 0));
}
