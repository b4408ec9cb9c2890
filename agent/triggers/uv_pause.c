/*
 * Pausing triggers. A pause is a row of the shared table for a job ("report") or one trigger
 * ("report/schedule/nightly"), so it applies on every node and survives restarts. After a resume
 * the row stays and has the time, so that a schedule does not make up for the paused period.
 * A resume while the job is paused has the time of that pause as "despite_us". "incarnation" and
 * "revision" are the job's, and tell the row from that of a later trigger with the same key.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/cluster/uv_fitness.h"
#include "agent/table/uv_table.h"
#include "agent/triggers/identity.h"
#include "agent/triggers/uv_problems.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    KEY_CAP = RUN_JOB_CAP + 16 + TRIGGER_NAME_MAX,
    KEYS_MAX = 1024 * 1024, /* bytes of one job's row keys; the whole table has no more */
};

/* Builds the shared table's key for the pause of one trigger, or of the whole job if kind is NULL.
 */
static char *format_pause_key(char dst[KEY_CAP], const char *job, const struct trigger_kind *kind,
                              const struct trigger *t)
{
    if (kind == NULL) {
        (void)snprintf(dst, KEY_CAP, "%s", job);
    } else {
        (void)snprintf(dst, KEY_CAP, "%s/%s/%s", job, kind->name,
                       triggers_get_table_key(kind->run, t));
    }
    return dst;
}

struct pause {
    bool is_paused;
    int64_t since_us, despite_us;
};

static struct pause read_pause_state(const struct node *n, const char *key)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct pause p = { .is_paused = false };
    struct table_row_view row;

    if (table_get(table_core(n->table), TABLE_PAUSE, STR(""), str_of(key), &row) &&
        json_parse(row.value.p, row.value.n, NULL, &doc, NULL) == 0 &&
        json_int(json_get(json_root(doc), "since_us"), &p.since_us)) {
        p.is_paused = json_flag(json_root(doc), "paused");
        (void)json_int(json_get(json_root(doc), "despite_us"), &p.despite_us);
    }
    return p;
}

static bool is_trigger_newer_than_row(const struct trigger *t, const struct table_row_view *row)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct trigger_origin origin = { 0 };

    if (json_parse(row->value.p, row->value.n, NULL, &doc, NULL) == 0) {
        origin.incarnation = (uint32_t)json_count(json_root(doc), "incarnation");
        origin.revision = (uint32_t)json_count(json_root(doc), "revision");
    }
    /* A row that 0.6.0 or a restore wrote has no incarnation, so only the times can be compared. */
    if (origin.incarnation == 0) {
        return t->created_us > (row->written_ms + 1) * 1000;
    }
    return trigger_is_from_predecessor(origin, t->origin);
}

void triggers_load_paused_flags(const struct node *n, struct trigger_entry *x, size_t kind,
                                const struct table_row_view *removed)
{
    const struct pause whole = read_pause_state(n, x->name);
    char key[KEY_CAP];

    for (size_t i = 0; i < x->set->lists[kind].len; i++) {
        struct trigger *t = trigger_get_by_index(x->set, kind, i);
        if (removed != NULL && !is_trigger_newer_than_row(t, removed)) {
            continue;
        }
        const struct pause one =
            read_pause_state(n, format_pause_key(key, x->name, x->set->kinds[kind], t));
        const bool is_excepted =
            one.despite_us != 0 &&
            one.despite_us == (whole.is_paused ? whole.since_us : whole.despite_us);
        t->paused = t->paused_by_document || one.is_paused || (whole.is_paused && !is_excepted);
        t->resumed_us = one.is_paused ? 0 : one.since_us;
        if (!whole.is_paused && !is_excepted && whole.since_us > t->resumed_us) {
            t->resumed_us = whole.since_us;
        }
    }
}

void triggers_delete_trigger_pause(const struct triggers_one *t)
{
    char key[KEY_CAP];

    (void)table_remove(t->node->table, TABLE_PAUSE,
                       str_of(format_pause_key(key, t->job->name, t->kind, t->common)), NULL, NULL,
                       NULL);
}

void triggers_delete_job_pauses(struct node *n, struct str job)
{
    AUTO_BUF struct buf keys = BUF_INIT(KEYS_MAX);
    struct table_walk walk = { .type = TABLE_PAUSE };
    struct table_row_view row;
    struct str key;

    while (table_next(table_core(n->table), &walk, &row)) {
        struct str rest = str_slice(row.key, job.n, row.key.n);
        if (str_eq(str_slice(row.key, 0, job.n), job) && !str_eqs(rest, "/queue") &&
            (rest.n == 0 || rest.p[0] == '/')) {
            (void)buf_addstr(&keys, row.key);
            (void)buf_addc(&keys, '\n');
        }
    }
    for (struct str rest = buf_str(&keys); str_split(&rest, '\n', &key);) {
        (void)table_remove(n->table, TABLE_PAUSE, key, NULL, NULL, NULL);
    }
}

/* ---- for the list of problems ---- */

static void report_paused_trigger(const struct node *n, const struct trigger_entry *x, size_t kind,
                                  const struct trigger *t, const struct problem_sink *sink)
{
    char key[KEY_CAP];
    char part[KEY_CAP];
    const struct pause one =
        read_pause_state(n, format_pause_key(key, x->name, x->set->kinds[kind], t));

    if (one.is_paused) {
        (void)snprintf(part, sizeof part, "%s/%s", x->set->kinds[kind]->name, t->name);
        const struct problem p = { PROBLEM_TRIGGER_PAUSED, .subject = str_of(x->name),
                                   .part = str_of(part), .at_us = one.since_us };
        problem_report(sink, p, "%s has a paused trigger, %s", x->name, part);
    }
}

static void report_job_pauses(const struct node *n, const struct trigger_entry *x,
                              const struct problem_sink *sink)
{
    bool has_paused = false;

    for (size_t kind = 0; kind < TRIGGER_KINDS_LEN; kind++) {
        for (size_t i = 0; i < x->set->lists[kind].len; i++) {
            const struct trigger *t = trigger_get_by_index(x->set, kind, i);
            if (t->paused && !t->paused_by_document) {
                has_paused = true;
                report_paused_trigger(n, x, kind, t, sink);
            }
        }
    }
    const struct pause whole = has_paused ? read_pause_state(n, x->name) : (struct pause){ 0 };
    if (whole.is_paused) {
        const struct problem p = { PROBLEM_TRIGGER_PAUSED, .subject = str_of(x->name),
                                   .at_us = whole.since_us };
        problem_report(sink, p, "%s has paused triggers", x->name);
    }
}

void triggers_report_pauses(struct node *n, const struct problem_sink *sink)
{
    const struct trigger_entry *x;

    for (size_t pos = 0; (x = map_next(&n->triggers->jobs, &pos)) != NULL;) {
        report_job_pauses(n, x, sink);
    }
}

/* ---- for the API ---- */

static void write_pause_state(const struct triggers_one *t, const char *key, bool paused,
                              struct buf *out)
{
    const struct pause whole = read_pause_state(t->node, t->job->name);
    const bool was_paused = t->kind != NULL ? t->common->paused : whole.is_paused;
    struct pause p = { .is_paused = paused,
                       .since_us = fitness_get_schedule_time_us(t->node),
                       .despite_us = !paused && whole.is_paused ? whole.since_us : 0 };
    struct json_w w;

    if (!paused && !was_paused && fitness_is_active(t->node)) {
        p = read_pause_state(t->node, key); /* a new time would skip the firings that wait */
    }
    json_w_begin(&w, out);
    json_kv_bool(&w, "paused", paused);
    json_kv_int(&w, "since_us", p.since_us);
    if (p.despite_us != 0) {
        json_kv_int(&w, "despite_us", p.despite_us);
    }
    json_kv_u64(&w, "incarnation", t->job->origin.incarnation);
    json_kv_u64(&w, "revision", t->job->origin.revision);
    json_w_end(&w);
}

void triggers_set_paused(struct node *n, const struct caller *caller, struct str trigger,
                         bool paused, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    AUTO_BUF struct buf value = BUF_INIT(256);
    struct triggers_one t;
    char key[KEY_CAP];
    struct err e = { 0 };

    enum answer_code code = triggers_resolve_name(n, trigger, true, &t, &e);
    if (code != ANSWER_OK) {
        query_refuse(q, code, "%s", err_text(&e));
        return;
    }
    if (!paused && t.kind != NULL && t.common->paused_by_document) {
        query_refuse(q, ANSWER_CONFLICT,
                     "the job's document pauses this schedule: remove \"paused\" there");
        return;
    }
    write_pause_state(&t, format_pause_key(key, t.job->name, t.kind, t.common), paused, &value);
    int rc = base_rows_admit(n, caller->prefix, TABLE_PAUSE, str_of(key), value.len, &e);
    rc = rc == 0 ? table_write(n->table, TABLE_PAUSE, str_of(key), buf_str(&value), query_written,
                               q, &e)
                 : rc;
    if (rc != 0) {
        query_refuse(q, rc == -EDQUOT || rc == -E2BIG ? ANSWER_QUEUE_FULL : ANSWER_INTERNAL, "%s",
                     err_text(&e));
        return;
    }
    log_info("trigger '%s' %s", key, paused ? "is paused" : "goes again");
}
